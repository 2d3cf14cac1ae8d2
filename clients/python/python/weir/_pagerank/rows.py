"""Reading of edges one by one: from rows and NetworkX graphs."""

from __future__ import annotations

from collections.abc import Hashable
from typing import Any, NamedTuple

import numpy as np

from weir._errors import InvalidSystem
from weir._live.names import as_list
from weir._pagerank.edges import POSITION, Edges
from weir._pagerank.links import Keys, are_default_keys
from weir._pagerank.tables import EdgeTable, Schema
from weir._pagerank.weights import as_weight


class Row(NamedTuple):
    """An edge between two nodes. The weight and the key are None unless they were given."""

    source: Hashable
    target: Hashable
    weight: float | None = None
    key: Hashable = None


def check_row(edge: Any, sizes: tuple[int, ...], expected: str) -> None:
    if not isinstance(edge, (tuple, list, np.ndarray)) or len(edge) not in sizes:
        raise InvalidSystem(f"expected an edge {expected}, found {edge!r}", "invalid_system")


def read_weight(u: Hashable, v: Hashable, given: Any, schema: Schema) -> float | None:
    """Return the weight of an edge from a number or a dict of attributes, unless it is missing or ignored."""
    weight = given.get(schema.weight) if isinstance(given, dict) else given
    if weight is None or schema.weight is None:
        return None
    return as_weight(weight, "weight", (u, v))


def read_row(edge: Any, schema: Schema) -> Row:
    check_row(edge, (2, 3), "(u, v), (u, v, weight) or (u, v, attributes)")
    u, v, *rest = edge
    weight = read_weight(u, v, rest[0], schema) if rest else None
    return Row(u, v, weight)


def read_multigraph_row(edge: Any, schema: Schema) -> Row:
    expected = "(u, v), (u, v, attributes) or (u, v, key, attributes)"
    check_row(edge, (2, 3, 4), expected)
    u, v, *rest = edge
    attributes = rest.pop() if rest else {}
    if not isinstance(attributes, dict):
        raise InvalidSystem(f"expected an edge {expected}, found {edge!r}", "invalid_system")

    key = rest[0] if rest else None
    return Row(u, v, read_weight(u, v, attributes, schema), key)


def read_rows(edges: Any, schema: Schema) -> EdgeTable:
    """Read a collection of rows. The nodes are in the order of their first appearance."""
    numbers: dict[Any, int] = {}
    columns = _Columns()
    for edge in as_list(edges):
        row = read_row(edge, schema)
        source = numbers.setdefault(row.source, len(numbers))
        target = numbers.setdefault(row.target, len(numbers))
        columns.append(source, target, row.weight)
    return EdgeTable(list(numbers), columns.to_edges())


def read_networkx(graph: Any, schema: Schema) -> EdgeTable:
    """Read a NetworkX graph. An undirected edge appears in both directions."""
    numbers = {node: number for number, node in enumerate(graph)}
    is_multigraph = graph.is_multigraph()
    columns = _Columns()
    keys: dict[int, Keys] = {}

    for u, successors in graph.adjacency():
        source = numbers[u]
        for v, data in successors.items():
            target = numbers[v]
            parallel_edges = data.values() if is_multigraph else (data,)
            for attributes in parallel_edges:
                columns.append(source, target, read_weight(u, v, attributes, schema))
            if is_multigraph and not are_default_keys(data):
                keys.setdefault(source, {})[target] = tuple(data)
    return EdgeTable(list(numbers), columns.to_edges(), keys)


class _Columns:
    def __init__(self) -> None:
        self._sources: list[int] = []
        self._targets: list[int] = []
        self._weights: list[float] = []

    def append(self, source: int, target: int, weight: float | None) -> None:
        self._sources.append(source)
        self._targets.append(target)
        self._weights.append(np.nan if weight is None else weight)

    def to_edges(self) -> Edges:
        return Edges(np.array(self._sources, POSITION), np.array(self._targets, POSITION), np.array(self._weights))
