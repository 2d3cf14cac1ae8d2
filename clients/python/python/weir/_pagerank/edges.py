"""Directed edges between numbered nodes, as parallel arrays."""

from __future__ import annotations

from dataclasses import dataclass
from typing import Literal

import numpy as np

from weir._arrays import Array, Vector

Repeated = Literal["add", "replace"]

POSITION = np.int32
"""The type of a node's number. SciPy and the solver take it without a conversion."""


@dataclass(frozen=True)
class Edges:
    """Edges in the order of their arrival. A weight that was not given is NaN, until :meth:`resolved` sets it."""

    sources: Array
    targets: Array
    weights: Vector

    def __len__(self) -> int:
        return len(self.sources)

    def __getitem__(self, selection: Array) -> Edges:
        return Edges(self.sources[selection], self.targets[selection], self.weights[selection])

    def followed_by(self, later: Edges) -> Edges:
        return Edges(
            np.concatenate([self.sources, later.sources]),
            np.concatenate([self.targets, later.targets]),
            np.concatenate([self.weights, later.weights]),
        )

    def in_both_directions(self) -> Edges:
        """Insert the reverse of each edge directly after it, except for self-loops."""
        ends = np.column_stack([self.sources, self.targets])
        is_included = np.ones(2 * len(self), bool)
        is_included[1::2] = self.sources != self.targets
        return Edges(ends.ravel(), ends[:, ::-1].ravel(), np.repeat(self.weights, 2))[is_included]

    def resolved(self, repeated: Repeated) -> Edges:
        """Apply the rule for repeated edges and the default weight, and sort by source. The weights are copied."""
        edges = self._sorted_by_source() if repeated == "add" else self._latest()
        return Edges(edges.sources, edges.targets, np.where(np.isnan(edges.weights), 1.0, edges.weights))

    def run_starts(self) -> Array:
        """Return the index of the first edge of each source. The edges must be sorted by source."""
        is_first = np.ones(len(self), bool)
        is_first[1:] = self.sources[1:] != self.sources[:-1]
        return np.flatnonzero(is_first)

    def _sorted_by_source(self) -> Edges:
        if (self.sources[:-1] <= self.sources[1:]).all():
            return self
        return self[_stable_order(self.sources)]

    def _latest(self) -> Edges:
        """Return one edge for each pair of ends, with the last weight that was given."""
        order = np.argsort(~np.isnan(self.weights), kind="stable")
        order = order[_stable_order(self.targets[order])]
        edges = self[order[_stable_order(self.sources[order])]]

        is_last = np.ones(len(edges), bool)
        is_last[:-1] = (edges.sources[:-1] != edges.sources[1:]) | (edges.targets[:-1] != edges.targets[1:])
        return edges[is_last]


def _stable_order(positions: Array) -> Array:
    """Like a stable ``argsort``, but several times faster: it sorts numbers that have their index in the low bits."""
    packed = positions.astype(np.int64)
    packed <<= 32
    packed |= np.arange(len(positions), dtype=np.uint32)
    packed.sort()
    packed &= 0xFFFF_FFFF
    return packed
