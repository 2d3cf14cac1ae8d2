"""An index of edges by target, which only the removal of nodes needs."""

from __future__ import annotations

from array import array
from collections.abc import Iterable

import numpy as np
from scipy import sparse

from weir._pagerank.edges import Edges

LOG_DIVISOR = 32
"""The index is stale once its log exceeds this fraction of the graph. That amortizes building it again."""


class Predecessors:
    """A snapshot of the edges by target, and a log of those that were added since. Removals are not recorded."""

    def __init__(self, edges: Edges, capacity: int) -> None:
        entries = (np.ones(len(edges), bool), (edges.targets, edges.sources))
        self._snapshot = sparse.csr_array(entries, shape=(capacity, capacity))
        self._max_logged = (len(edges) + capacity) // LOG_DIVISOR + 64
        self._sources = array("i")
        self._targets = array("i")

    @property
    def is_stale(self) -> bool:
        return len(self._sources) > self._max_logged

    def record(self, sources: Iterable[int], targets: Iterable[int]) -> None:
        self._sources.extend(sources)
        self._targets.extend(targets)

    def candidates(self, target: int) -> set[int]:
        """Return all nodes with an edge to `target`, and some that had one."""
        start, end = self._snapshot.indptr[target : target + 2]
        logged = np.asarray(self._sources)[np.asarray(self._targets) == target]
        return {*self._snapshot.indices[start:end].tolist(), *logged.tolist()}
