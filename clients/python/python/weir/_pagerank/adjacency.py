"""Storage of the edges: adjacency lists in flat arrays."""

from __future__ import annotations

import numpy as np

from weir._arrays import Array
from weir._pagerank.edges import POSITION, Edges
from weir._pagerank.links import Keys, Links
from weir._pagerank.predecessors import Predecessors

SPARE_DIVISOR = 2
"""A compaction leaves this fraction of the graph's size free, which amortizes its cost."""


class Adjacency:
    """The outgoing edges of the positions below `capacity`, in 12 bytes per edge.

    The edges of a source are contiguous. When they change, they are written again behind all others. Once the arrays
    are full, a compaction frees the old copies.
    """

    def __init__(self, edges: Edges, capacity: int, keys: dict[int, Keys]) -> None:
        """Take over the arrays of `edges`, which are sorted by source."""
        self.capacity = capacity
        self.keys = keys
        self.edge_count = 0
        self._starts = np.zeros(capacity, np.int64)
        self._degrees = np.zeros(capacity, np.int64)
        self._targets = edges.targets
        self._weights = edges.weights
        self._used = len(edges)
        self._predecessors: Predecessors | None = None
        self._index(edges, 0)

    def max_degree(self) -> int:
        return int(self._degrees.max())

    def has_edge(self, source: int, target: int) -> bool:
        return target in self._targets[self._span(source)]

    def links(self, source: int) -> Links:
        """Return the edges of one source. A position beyond the capacity has none."""
        span = self._span(source) if source < self.capacity else slice(0)
        return Links(self._targets[span].tolist(), self._weights[span].tolist(), self.keys.get(source, {}))

    def edges_from(self, sources: Array) -> Edges:
        degrees = self._degrees[sources]
        offsets = np.cumsum(degrees) - degrees
        slots = np.repeat(self._starts[sources] - offsets, degrees)
        slots += np.arange(len(slots))
        return Edges(np.repeat(sources, degrees), self._targets[slots], self._weights[slots])

    def edges(self) -> Edges:
        """Return all edges, sorted by source."""
        return self.edges_from(np.arange(self.capacity, dtype=POSITION))

    def possible_predecessors(self, target: int) -> set[int]:
        """Return all nodes with an edge to `target`, and some that had one. The first call takes O(edges)."""
        if self._predecessors is None:
            self._predecessors = Predecessors(self.edges(), self.capacity)
        return self._predecessors.candidates(target)

    def set_links(self, source: int, links: Links) -> None:
        """Replace the edges of one source."""
        targets: list[int] = []
        weights: list[float] = []
        for target, parallel in links.weights.items():
            targets += [target] * len(parallel)
            weights += parallel

        span = self._allocate(len(targets))
        self._targets[span] = targets
        self._weights[span] = weights
        self._starts[source] = span.start
        self._degrees[source] = len(targets)
        self.edge_count += len(targets) - len(links.original_targets)

        if links.keys:
            self.keys[source] = links.keys
        else:
            self.keys.pop(source, None)

        added = list(links.weights.keys() - links.original_targets)
        self._record_predecessors([source] * len(added), added)

    def set_edges(self, edges: Edges) -> None:
        """Replace the edges of all sources in `edges`, which are sorted by source. The keys are retained."""
        span = self._allocate(len(edges))
        self._targets[span] = edges.targets
        self._weights[span] = edges.weights
        self._index(edges, span.start)
        self._record_predecessors(edges.sources.tolist(), edges.targets.tolist())

    def _span(self, source: int) -> slice:
        start = self._starts[source]
        return slice(start, start + self._degrees[source])

    def _index(self, edges: Edges, offset: int) -> None:
        """Point the sources of `edges` at their copy, which begins at `offset`."""
        starts = edges.run_starts()
        sources = edges.sources[starts]
        self.edge_count += len(edges) - int(self._degrees[sources].sum())
        self._starts[sources] = offset + starts
        self._degrees[sources] = np.diff(starts, append=len(edges))

    def _allocate(self, count: int) -> slice:
        if self._used + count > len(self._targets):
            self._compact(count + (self.edge_count + self.capacity) // SPARE_DIVISOR + 1024)
        self._used += count
        return slice(self._used - count, self._used)

    def _compact(self, spare: int) -> None:
        if self._used > self.edge_count:
            edges = self.edges()
            self._targets = edges.targets
            self._weights = edges.weights
            self._used = len(edges)
            self._index(edges, 0)
        self._targets = _extended(self._targets[: self._used], spare)
        self._weights = _extended(self._weights[: self._used], spare)

    def _record_predecessors(self, sources: list[int], targets: list[int]) -> None:
        if self._predecessors is not None:
            self._predecessors.record(sources, targets)
            if self._predecessors.is_stale:
                self._predecessors = None


def _extended(array: Array, spare: int) -> Array:
    """Append zeros. Unlike those of ``np.pad``, they occupy no memory until they are written."""
    extended = np.zeros(len(array) + spare, array.dtype)
    extended[: len(array)] = array
    return extended
