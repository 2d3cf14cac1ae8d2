"""A change of single nodes and edges, which is validated in full before any of it is applied."""

from __future__ import annotations

from collections.abc import Hashable
from dataclasses import dataclass

from weir._errors import InvalidOption, InvalidSystem, UnknownName
from weir._pagerank.adjacency import Adjacency
from weir._pagerank.edges import Repeated
from weir._pagerank.links import Links
from weir._pagerank.nodes import Nodes
from weir._pagerank.rows import Row


@dataclass(frozen=True)
class GraphKind:
    """How edges are interpreted. `is_multigraph` selects the rows of a NetworkX multigraph, which can have keys."""

    is_directed: bool
    is_multigraph: bool
    repeated: Repeated


class Change:
    """The positions of added and removed nodes, and the new links of each edited position."""

    def __init__(self, nodes: Nodes, adjacency: Adjacency, kind: GraphKind) -> None:
        self.added: dict[Hashable, int] = {}
        self.removed: dict[Hashable, int] = {}
        self.links: dict[int, Links] = {}
        self._nodes = nodes
        self._adjacency = adjacency
        self._kind = kind
        self._vacancies = nodes.vacancies()

    def add_node(self, node: Hashable) -> None:
        if node in self._nodes or node in self.added:
            raise InvalidSystem(f"expected a new node, found {node!r} again", "invalid_system")
        self._place(node)

    def remove_node(self, node: Hashable) -> None:
        position = self._nodes.position(node)
        self.removed[node] = position
        self._links_of(position).clear()
        for source in self._adjacency.possible_predecessors(position):
            if self._adjacency.has_edge(source, position):
                self._links_of(source).set_parallel_edges(position, {})

    def add_edge(self, row: Row) -> None:
        key = row.key
        if self._kind.repeated == "replace":
            if key is not None:
                detail = f"key: expected None, because the graph has no parallel edges; found {key!r}"
                raise InvalidOption(detail, "invalid_request", 'pass repeated="add" to weir.pagerank')
            key = 0

        for source, target in self._directions(row.source, row.target):
            links = self._links_of(source)
            if key is None:
                links.append(target, 1.0 if row.weight is None else row.weight)
            else:
                edges = links.parallel_edges(target)
                edges[key] = edges.get(key, 1.0) if row.weight is None else row.weight
                links.set_parallel_edges(target, edges)

    def remove_edge(self, u: Hashable, v: Hashable, key: Hashable = None) -> None:
        edges = self.existing_edges(u, v, key)
        if key is None:
            edges.popitem()
        else:
            del edges[key]
        self._set_edges(u, v, edges)

    def set_weight(self, u: Hashable, v: Hashable, weight: float, key: Hashable) -> None:
        edges = self.existing_edges(u, v, key)
        if key is None:
            edges = {next(iter(edges)): weight}
        else:
            edges[key] = weight
        self._set_edges(u, v, edges)

    def existing_edges(self, u: Hashable, v: Hashable, key: Hashable) -> dict[Hashable, float]:
        """Return the weights of the edges from `u` to `v` by key. There must be one, with the `key` if it is given."""
        edges = self._links_of(self._nodes.position(u)).parallel_edges(self._nodes.position(v))
        if not edges:
            raise UnknownName(f"expected an edge of the graph, found {(u, v)!r}", "unknown_name")
        if key is not None and key not in edges:
            detail = f"expected a key of the edge {(u, v)!r}, such as {next(iter(edges))!r}; found {key!r}"
            raise UnknownName(detail, "unknown_name")
        return edges

    def _set_edges(self, u: Hashable, v: Hashable, edges: dict[Hashable, float]) -> None:
        for source, target in self._directions(u, v):
            self._links_of(source).set_parallel_edges(target, edges)

    def _directions(self, u: Hashable, v: Hashable) -> list[tuple[int, int]]:
        source = self._place(u)
        target = self._place(v)
        if self._kind.is_directed or source == target:
            return [(source, target)]
        return [(source, target), (target, source)]

    def _place(self, node: Hashable) -> int:
        """Return the position of a node, which is added if it is missing."""
        if node in self._nodes:
            return self._nodes.position(node)
        if node not in self.added:
            self.added[node] = next(self._vacancies)
        return self.added[node]

    def _links_of(self, source: int) -> Links:
        if source not in self.links:
            self.links[source] = self._adjacency.links(source)
        return self.links[source]
