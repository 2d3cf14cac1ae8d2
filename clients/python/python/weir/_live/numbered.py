"""Networks whose nodes or edges are named by numbers, which a caller could mistake for indices."""

from __future__ import annotations

import re
from collections.abc import Iterable, Mapping
from typing import Any, cast

import numpy as np

from weir._arrays import Array, IndexLike
from weir._errors import InvalidSystem
from weir._live.inputs import Input, as_inputs
from weir._live.names import EdgeId, as_edge_ids, as_ids, has_labels
from weir._live.network import NetworkBackend
from weir._live.outputs import Document, OutputValues
from weir._live.system import Live
from weir._live.what_if import RawResults

INTEGER = re.compile(r"(0|-?[1-9][0-9]*)(\.0)?")
"""The text of a node that equals an integer. To NetworkX, 2.0 and 2 are the same node."""


class AmbiguousNumbers:
    """The integers that name a node or an edge, and would select another one as an index."""

    def __init__(self, kind: str, names: list[str]) -> None:
        self._kind = kind
        self._names: dict[int, str] = {}
        self.add(names, range(len(names)))

    def add(self, names: Iterable[str], positions: Iterable[object]) -> None:
        """Record new names. A position that is not an integer is unknown."""
        for name, position in zip(names, positions):
            match = INTEGER.fullmatch(name)
            if match:
                self.record(int(match[1]), name, position)

    def record(self, number: int, name: str, position: object) -> None:
        """Record that `number` could mean `name`, which is at `position`."""
        if number != position:
            self._names[number] = name

    def reject(self, ids: Iterable[object]) -> None:
        """Raise :class:`InvalidSystem` if one of `ids` is such an integer."""
        if not self._names:
            return
        for item in ids:
            if isinstance(item, int) and item in self._names:
                raise ambiguous_number(self._kind, item, self._names[item])


def ambiguous_number(kind: str, number: int, name: str) -> InvalidSystem:
    detail = f"{number} could mean the {kind} `{name}` or the index {number}"
    return InvalidSystem(detail, "invalid_system", f'refer to each {kind} by a string, such as "{name}"')


def integers_in(index: IndexLike) -> list[int]:
    """Return the integers of a NumPy-style index without labels. `Live._indices` splits up one with labels."""
    if has_labels(index) or (numbers := np.asarray(index)).dtype.kind not in "iu":
        return []
    return list(numbers.ravel().tolist())


def checked_inputs(inputs: Input | Iterable[Input], nodes: AmbiguousNumbers, edges: AmbiguousNumbers) -> list[Input]:
    """Return `inputs` as a list, unless one has an integer that could be a name or an index."""
    listed = as_inputs(inputs)
    for item in listed:
        nodes.reject(as_ids(list(item.b.keys()), "b"))
        edges.reject(as_edge_ids(item.edges, "edges"))
    return listed


class NumberedLive(Live):
    """A :class:`Live` network that rejects an integer which could be a name or an index."""

    _nodes: AmbiguousNumbers
    _edges: AmbiguousNumbers

    @property
    def _network(self) -> NetworkBackend:
        return cast(NetworkBackend, _CheckedNetwork(self._backend.network, self._nodes, self._edges))

    def _indices(self, index: IndexLike, name: str) -> Array:
        self._nodes.reject(integers_in(index))
        return super()._indices(index, name)

    def add_inputs(self, inputs: Input | Iterable[Input]) -> None:
        super().add_inputs(checked_inputs(inputs, self._nodes, self._edges))


class _CheckedNetwork:
    """A :class:`NetworkBackend` that checks the integers in updates and queries."""

    def __init__(self, network: NetworkBackend, nodes: AmbiguousNumbers, edges: AmbiguousNumbers) -> None:
        self._network = network
        self._nodes = nodes
        self._edges = edges

    def __getattr__(self, name: str) -> Any:
        return getattr(self._network, name)

    def edit(self, document: Document) -> None:
        self._check(document)
        self._network.edit(document)

        # A new node can fill any vacant position. On a server, `locate` does not know which.
        if labels := document.get("add_nodes"):
            self._nodes.add(labels, self._network.locate(labels).tolist())
        if names := document.get("add_edges", {}).get("name"):
            self._edges.add(names, [None] * len(names))

    def outputs(self, ids: list[EdgeId] | None) -> OutputValues:
        self._edges.reject(ids or ())
        return self._network.outputs(ids)

    def sensitivities(self, output: EdgeId, largest: int) -> Document:
        self._edges.reject([output])
        return self._network.sensitivities(output, largest)

    def what_if(self, cases: str | list[Document], report: str | Document) -> RawResults:
        if not isinstance(cases, str):
            for case in cases:
                self._check(case)
        if isinstance(report, Mapping):
            self._nodes.reject(report.get("entries", ()))
            self._edges.reject(report.get("outputs", ()))
        return self._network.what_if(cases, report)

    def _check(self, update: Document) -> None:
        """Check the fields of an update or a case. A network has no edits of `A`, and `add_edge` takes only labels."""
        self._nodes.reject(update.get("delta_costs", {}).get("indices", ()))
        self._nodes.reject(edit["index"] for edit in update.get("b_updates", ()))
        for output in update.get("outputs", ()):
            self._nodes.reject(output["indices"])

        self._edges.reject(update.get("remove_edges", ()))
        self._edges.reject(edit["edge"] for edit in update.get("edge_updates", ()))
        self._edges.reject(edit["output"] for edit in update.get("limits", ()))
