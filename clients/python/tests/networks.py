"""An oracle for networks: it rebuilds the system from the edge table, and finds islands by graph search."""

from dataclasses import dataclass, replace
from typing import Any

import numpy as np
from scipy import sparse
from scipy.sparse.csgraph import connected_components
from scipy.sparse.linalg import splu

import weir


@dataclass(frozen=True)
class EdgeTable:
    sources: np.ndarray
    targets: np.ndarray
    weight: np.ndarray
    offset: np.ndarray
    injection: np.ndarray
    ground: int

    def open(self, backend: Any, **options: Any) -> weir.Live:
        return backend.network(
            self.sources, self.targets, self.weight, self.injection, ground=self.ground, offset=self.offset, **options
        )

    def changed(self, column: str, index: Any, value: Any) -> "EdgeTable":
        values = getattr(self, column).copy()
        values[index] = value
        return replace(self, **{column: values})

    def solve(self) -> tuple[np.ndarray, list[tuple[list[int], float]]]:
        """Return the flows, which are NaN in an unbalanced island, and the nodes and the imbalance of each island."""
        n = len(self.injection)
        m = len(self.weight)
        is_on = self.weight != 0
        ends = np.r_[self.sources, self.targets]
        E = sparse.csc_array((np.repeat([1.0, -1.0], m), (np.tile(np.arange(m), 2), ends)), shape=(m, n))

        graph = sparse.coo_array((np.ones(is_on.sum()), (self.sources[is_on], self.targets[is_on])), shape=(n, n))
        count, part = connected_components(graph, directed=False)
        islands = [np.flatnonzero(part == k) for k in range(count) if k != part[self.ground]]

        free = np.delete(np.arange(n), [self.ground, *(nodes[0] for nodes in islands)])
        E = E[:, free]
        offset = self.offset * is_on
        A = sparse.csc_array(E.T @ sparse.diags_array(self.weight) @ E)
        factor = splu(A, permc_spec="MMD_AT_PLUS_A", relax=1, panel_size=1)
        flows = self.weight * (E @ factor.solve(self.injection[free] - E.T @ offset)) + offset

        imbalances = [self.injection[nodes].sum() for nodes in islands]
        for nodes, imbalance in zip(islands, imbalances):
            if abs(imbalance) > 1e-9:
                flows[is_on & np.isin(self.sources, nodes)] = np.nan
        return flows, [(nodes.tolist(), imbalance) for nodes, imbalance in zip(islands, imbalances)]

    def flows(self) -> np.ndarray:
        return self.solve()[0]


def values(outputs: weir.types.OutputValues) -> np.ndarray:
    """Return the values of all outputs but the edges of grounded nodes, with NaN for undetermined ones."""
    # Creating an `OutputValue` for each would double the time of the tests that check millions.
    return np.array([output["value"] for output in outputs._values.values()], float)
