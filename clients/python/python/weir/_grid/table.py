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
from weir._live.outputs import Document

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
        labels, edges = np.array([*definition["labels"], None], object), definition["edges"]
        potential, nodes = np.full(len(b), np.inf), labels[:-1] != ""
        for grounded in definition.get("ground", ()):
            potential[grounded["node"]] = grounded["potential"]
        ends = labels[np.nan_to_num(np.array([edges["from"], edges["to"]], float), nan=-1).astype(int)]
        names, limits = np.array(edges["name"], object), np.array([edges["min"], edges["max"]], float)
        weight, shift, offset = (np.zeros(len(names)) + edges.get(it, 0) for it in ("weight", "shift", "offset"))
        limits = np.where(np.isnan(limits), [[-np.inf], [np.inf]], limits)
        return cls(labels[:-1][nodes], b[nodes], potential[nodes], names, ends, weight, shift, offset, limits)

    def open(self, network: Callable[..., T], **options: Any) -> T:
        """Call `network`, which is :func:`weir.network` or :meth:`Server.network`."""
        fixed = np.isfinite(self.potential)
        nodes = {"labels": self.labels, "ground": dict(zip(self.labels[fixed], self.potential[fixed]))}
        edges = {"shift": self.shift, "offset": self.offset, "min": self.limits[0], "max": self.limits[1]}
        return network(*self.ends, self.weight, self.b, edge_names=self.names, **nodes, **edges, **options)


def find(wanted: Array, names: Any) -> Array:
    """Return the position of each of `wanted` in `names`, or -1."""
    if wanted is names or np.array_equal(wanted, names):
        return np.arange(len(wanted))
    positions = {name: position for position, name in enumerate(names)}
    return np.array([positions.get(name, -1) for name in wanted], int)


def difference(old: Table, new: Table) -> Document:
    """Return the update from `old` to `new`. A node or an edge that cannot be edited is removed and added again."""
    node, edge = find(new.labels, old.labels), find(new.names, old.names)

    def before(column: Array) -> Array:
        return np.concatenate([column, np.zeros((*column.shape[:-1], 1))], -1)[..., edge]

    stays = (node >= 0) & (new.potential == old.potential[node])
    is_kept = (edge >= 0) & (new.ends == before(old.ends)).all(0)
    for label in new.labels[~stays & (node >= 0)]:
        is_kept &= (new.ends != label).all(0)
    edited: dict[str, Document] = {}
    for field in "weight", "shift", "offset":
        values = getattr(new, field)
        rows = is_kept & (values != before(getattr(old, field)))
        for name, value in zip(new.names[rows], values[rows]):
            edited.setdefault(name, {"edge": name})[field] = value
    limited = np.flatnonzero(is_kept & (new.limits != before(old.limits)).any(0))
    limits = limit_documents(None, new.limits[0, limited], new.limits[1, limited], len(limited))
    grounded = np.flatnonzero(~stays & np.isfinite(new.potential))
    update: Document = {
        "remove_edges": np.delete(old.names, edge[is_kept]).tolist(),
        "remove_nodes": np.delete(old.labels, node[stays]).tolist(),
        "add_nodes": new.labels[~stays].tolist(),
        "ground": [{"node": new.labels[k], "potential": new.potential[k]} for k in grounded],
        "edge_updates": list(edited.values()),
        "limits": [{"output": name, **sides} for name, sides in zip(new.names[limited], limits)],
    }
    if len(k := np.flatnonzero(~is_kept)):
        ends, sides = (new.ends[0, k], new.ends[1, k]), (None, new.limits[0, k], new.limits[1, k])
        update["add_edges"] = edge_columns(ends, new.weight[k], new.shift[k], new.offset[k], sides, new.names[k])
    if (change := new.b - np.where(stays, old.b[node], 0)).any():
        update["delta_costs"] = {"indices": new.labels[change != 0].tolist(), "values": change[change != 0].tolist()}
    return {field: edits for field, edits in update.items() if edits}


class Flows:
    """Evaluates cases on a snapshot, by default of `table`. Edges have their order in `table`."""

    def __init__(self, table: Table, snapshot: _native.WhatIf | None = None) -> None:
        self._snapshot = snapshot or cast(InProcessBackend, table.open(network)._backend).queries()[0]
        self._rows = find(np.array(self._snapshot.edge_names(), object), table.names)

    def above(self, cases: list[Document], thresholds: Vector) -> tuple[Array, Array, Vector, list[int]]:
        """Return the case, edge and value of the flows that reach `thresholds`, and each case's number of islands."""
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
