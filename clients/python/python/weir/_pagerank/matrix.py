"""The matrix of PageRank as a linear system.

With the transition matrix ``P`` and the personalization ``p``, the ranks are proportional to the solution of
``(I - alpha P.T) y = p``. A dangling node has a zero row in ``P``, and normalizing ``y`` redistributes its rank like
``p``. For any other distribution, dangling nodes link to an auxiliary node that links to their targets, which keeps
the matrix sparse. Each of those two steps is damped by ``sqrt(alpha)``, so all columns are diagonally dominant.

A vacant position is an isolated node whose personalization is 0, so adding a node changes only ``p``.

Source: Gleich, *PageRank beyond the web*, SIAM Review 57 (2015), section 2.
"""

from __future__ import annotations

import math
from dataclasses import dataclass
from typing import Any, NamedTuple

import numpy as np
from scipy import sparse

from weir._arrays import Array, Vector
from weir._pagerank.edges import POSITION, Edges
from weir._pagerank.links import Links


class Entries(NamedTuple):
    """New values for distinct entries of the matrix, as the arguments of ``InProcessBackend.set``."""

    coords: tuple[Array, Array]
    values: Vector


@dataclass(frozen=True)
class LinkMatrix:
    """The formulas for the entries of the matrix. Its last position is reserved for the auxiliary node."""

    alpha: float
    order: int
    uses_auxiliary: bool

    @property
    def auxiliary(self) -> int:
        return self.order - 1

    @property
    def margin(self) -> float:
        """A lower bound on the diagonal dominance of each column."""
        return (1 - self.alpha) / (2 if self.uses_auxiliary else 1)

    def assemble(self, edges: Edges, dangling: tuple[Array, Vector]) -> sparse.csr_array:
        """Return the matrix for `edges`, which are sorted by source, and the targets and weights in `dangling`."""
        shape = (self.order, self.order)
        starts = edges.run_starts()
        sources = edges.sources[starts]
        values, is_dangling = self._edge_values(edges, starts)

        degrees = np.zeros(self.order + 1, POSITION)
        degrees[sources + 1] = np.diff(starts, append=len(edges))
        links = sparse.csc_array((values, edges.targets, np.cumsum(degrees, dtype=POSITION)), shape=shape).tocsr()
        del values
        links.sum_duplicates()

        rest = sparse.identity(self.order, format="csr")
        if self.uses_auxiliary:
            dangling_nodes = np.delete(np.arange(self.auxiliary), sources[~is_dangling])
            auxiliary_row = _entries(self.auxiliary, dangling_nodes, -math.sqrt(self.alpha))
            for entries in (auxiliary_row, self.auxiliary_column(*dangling)):
                rest = rest + sparse.csr_array((entries.values, entries.coords), shape=shape)
        return links + rest

    def auxiliary_column(self, targets: Array, weights: Vector) -> Entries:
        return _entries(targets, self.auxiliary, -math.sqrt(self.alpha) * (weights / weights.sum()))

    def columns_of_edges(self, edges: Edges) -> Entries:
        """Return the columns of the sources of `edges`, which are sorted by source and include all earlier targets."""
        starts = edges.run_starts()
        sources = edges.sources[starts]
        values, is_dangling = self._edge_values(edges, starts)

        terms = [_entries(edges.targets, edges.sources, values), _entries(sources, sources, 1.0)]
        if self.uses_auxiliary:
            terms.append(_entries(self.auxiliary, sources, -math.sqrt(self.alpha) * is_dangling))
        return self._sum_duplicates(terms)

    def _sum_duplicates(self, terms: list[Entries]) -> Entries:
        cells = np.concatenate([term.coords[0] * self.order + term.coords[1] for term in terms])
        distinct, groups = np.unique(cells, return_inverse=True)
        sums = np.bincount(groups, np.concatenate([term.values for term in terms]))
        return _entries(distinct // self.order, distinct % self.order, sums)

    def columns_of_links(self, changed: dict[int, Links]) -> Entries:
        """Return the columns of edited nodes. For a few edges, Python is several times faster than NumPy."""
        rows: list[int] = []
        cols: list[int] = []
        values: list[float] = []
        for source, links in changed.items():
            column = self._column(source, links)
            rows += column
            cols += [source] * len(column)
            values += column.values()
        return Entries((np.array(rows, np.int64), np.array(cols, np.int64)), np.array(values))

    def _column(self, source: int, links: Links) -> dict[int, float]:
        column = dict.fromkeys(links.original_targets, 0.0)
        weights = list(map(math.fsum, links.weights.values()))
        total = math.fsum(weights)
        if total:
            for target, weight in zip(links.weights, weights):
                column[target] = -self.alpha * (weight / total)

        if self.uses_auxiliary:
            column[self.auxiliary] = 0.0 if total else -math.sqrt(self.alpha)
        column[source] = 1.0 + column.get(source, 0.0)
        return column

    def _edge_values(self, edges: Edges, starts: Array) -> tuple[Vector, Array]:
        """Return the term of each edge, and for each source whether all its weights are 0."""
        totals = np.add.reduceat(edges.weights, starts)
        is_dangling = totals == 0
        totals[is_dangling] = 1.0

        values = np.repeat(totals, np.diff(starts, append=len(edges)))
        np.divide(edges.weights, values, out=values)
        values *= -self.alpha
        return values, is_dangling


def _entries(rows: Any, cols: Any, values: Any) -> Entries:
    """Broadcast arrays and numbers to entries."""
    rows, cols, values = np.broadcast_arrays(rows, cols, values)
    return Entries((rows.astype(np.int64), cols.astype(np.int64)), values.astype(np.float64))
