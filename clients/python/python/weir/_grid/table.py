"""The nodes and edges of a network as arrays, their flows, and the update that turns one network into another."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, NamedTuple, TypeVar, cast

import numpy as np

from weir import _native
from weir._api import network
from weir._arrays import Array, Vector
from weir._live.definition import edge_columns, limit_documents
from weir._live.in_process import InProcessBackend
from weir._live.network import NetworkBackend
from weir._live.outputs import Document
from weir._live.system import Live

T = TypeVar("T")


class Table(NamedTuple):
    labels: Array
    b: Vector
    potential: Vector
    """Infinite unless the node is grounded."""
    names: Array
    ends: Array
    """Shape (2, m): labels, or None."""
    weight: Vector
    shift: Vector
    offset: Vector
    limits: Vector
    """Shape (2, m): the minimum and the maximum, which may be infinite."""

    @classmethod
    def parse(cls, definition: Document, b: Vector) -> Table:
        labels = np.array([*definition["labels"], None], object)  # The index -1 selects no node.
        is_node = labels[:-1] != ""
        potential = np.full(len(b), np.inf)
        for grounded in definition.get("ground", ()):
            potential[grounded["node"]] = grounded["potential"]

        edges = definition["edges"]
        names = np.array(edges["name"], object)
        ends = np.nan_to_num(np.array([edges["from"], edges["to"]], float), nan=-1).astype(int)
        limits = np.array([edges["min"], edges["max"]], float)
        zeros = np.zeros(len(names))
        return cls(
            labels=labels[:-1][is_node],
            b=b[is_node],
            potential=potential[is_node],
            names=names,
            ends=labels[ends],
            weight=zeros + edges.get("weight", 0),
            shift=zeros + edges.get("shift", 0),
            offset=zeros + edges.get("offset", 0),
            limits=np.where(np.isnan(limits), [[-np.inf], [np.inf]], limits),
        )

    def open(self, network: Callable[..., T], **options: Any) -> T:
        """Call `network`, which is :func:`weir.network` or :meth:`Server.network`."""
        fixed = np.isfinite(self.potential)
        nodes = {"labels": self.labels, "ground": dict(zip(self.labels[fixed], self.potential[fixed]))}
        edges = {"shift": self.shift, "offset": self.offset, "min": self.limits[0], "max": self.limits[1]}
        return network(*self.ends, self.weight, self.b, edge_names=self.names, **nodes, **edges, **options)

    def open_copy(self, original: NetworkBackend | None = None) -> Live:
        """Open the network in this process, with the other outputs of an `original`."""
        copy = self.open(network)
        definition = {} if original is None else original.definition()
        outputs = [
            output | {"indices": [definition["labels"][index] for index in output["indices"]]}
            for output in definition.get("outputs", ())
        ]
        if outputs:
            copy._network.edit({"outputs": outputs})
        return copy


def find(wanted: Array, names: Any) -> Array:
    """Return the position of each of `wanted` in `names`, or -1."""
    if wanted is names or np.array_equal(wanted, names):
        return np.arange(len(wanted))
    positions = {name: position for position, name in enumerate(names)}
    return np.array([positions.get(name, -1) for name in wanted], int)


def difference(old: Table, new: Table) -> Document:
    """Return the update from `old` to `new`. A node or an edge that cannot be edited is removed and added again."""
    node = find(new.labels, old.labels)
    stays = (node >= 0) & (new.potential == old.potential[node])
    grounded = np.flatnonzero(~stays & np.isfinite(new.potential))

    edge = find(new.names, old.names)
    is_kept = (edge >= 0) & (new.ends == _take(old.ends, edge)).all(0)
    for label in new.labels[~stays & (node >= 0)]:
        is_kept &= (new.ends != label).all(0)

    update: Document = {
        "remove_edges": np.delete(old.names, edge[is_kept]).tolist(),
        "remove_nodes": np.delete(old.labels, node[stays]).tolist(),
        "add_nodes": new.labels[~stays].tolist(),
        "ground": [{"node": new.labels[row], "potential": new.potential[row]} for row in grounded],
        "edge_updates": _edge_updates(old, new, edge, is_kept),
        "limits": _limit_updates(old, new, edge, is_kept),
    }
    if not is_kept.all():
        update["add_edges"] = _added_edges(new, np.flatnonzero(~is_kept))

    change = new.b - np.where(stays, old.b[node], 0)
    if change.any():
        update["delta_costs"] = {"indices": new.labels[change != 0].tolist(), "values": change[change != 0].tolist()}
    return {field: edits for field, edits in update.items() if edits}


def _take(column: Array, positions: Array) -> Array:
    """Index the last axis. The position -1 gives 0."""
    padding = np.zeros((*column.shape[:-1], 1))
    return np.concatenate([column, padding], -1)[..., positions]


def _edge_updates(old: Table, new: Table, old_rows: Array, is_kept: Array) -> list[Document]:
    updates: dict[str, Document] = {}
    for field in "weight", "shift", "offset":
        values = getattr(new, field)
        is_edited = is_kept & (values != _take(getattr(old, field), old_rows))
        for name, value in zip(new.names[is_edited], values[is_edited]):
            updates.setdefault(name, {"edge": name})[field] = value
    return list(updates.values())


def _limit_updates(old: Table, new: Table, old_rows: Array, is_kept: Array) -> list[Document]:
    rows = np.flatnonzero(is_kept & (new.limits != _take(old.limits, old_rows)).any(0))
    limits = limit_documents(None, new.limits[0, rows], new.limits[1, rows], len(rows))
    return [{"output": name, **sides} for name, sides in zip(new.names[rows], limits)]


def _added_edges(table: Table, rows: Array) -> Document:
    ends = (table.ends[0, rows], table.ends[1, rows])
    limits = (None, table.limits[0, rows], table.limits[1, rows])
    return edge_columns(ends, table.weight[rows], table.shift[rows], table.offset[rows], limits, table.names[rows])


class Flows:
    """Evaluates cases on a snapshot, by default of `table`. Edges have their order in `table`.

    `translate` adapts each case to a snapshot that has inputs.
    """

    def __init__(
        self, table: Table, snapshot: _native.WhatIf | None = None, translate: Callable[[Document], Document] = dict
    ) -> None:
        if snapshot is None:
            backend = cast(InProcessBackend, table.open(network)._backend)
            snapshot = backend.queries()[0]
        self._snapshot = snapshot
        self._translate = translate
        self._rows = find(np.array(self._snapshot.edge_names(), object), table.names)

    def above(self, cases: list[Document], thresholds: Vector) -> tuple[Array, Array, Vector, list[int]]:
        """Return the case, edge and value of the flows that reach `thresholds`, and each case's number of islands."""
        cases = list(map(self._translate, cases))
        case, edge, flows, islands = self._snapshot.flows_above(cases, thresholds[self._rows])
        return case, self._rows[edge], flows, islands

    def all(self, cases: list[Document]) -> Vector:
        """Return all flows, with one column per case. Those in an island are NaN."""
        case, edge, values, _ = self.above(cases, np.zeros(len(self._rows)))
        flows = np.full((len(self._rows), len(cases)), np.nan)
        flows[edge, case] = values
        return flows


def step_flows(table: Table, b: Vector) -> Vector:
    """Return all flows for each column of `b`."""
    if not len(b):  # A case can remove the last bus.
        return np.zeros((len(table.names), len(b.T)))
    return Flows(table._replace(b=0 * table.b)).all(list(map(addition, b.T)))


def addition(b: Vector) -> Document:
    return {"delta_costs": {"indices": np.flatnonzero(b).tolist(), "values": b[b != 0].tolist()}}
