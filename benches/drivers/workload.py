"""The system on which interfaces.py times every client, and SciPy's results for it."""

from dataclasses import dataclass, replace

import numpy as np
from numpy.typing import NDArray
from scipy import sparse
from scipy.sparse.linalg import SuperLU, splu

Vector = NDArray[np.float64]
Indices = NDArray[np.int64]

ROW_LENGTH = 50
GROUND = -1
REQUESTS = 50
READS = 10
OUTAGES = 200
MONITORED_EDGES = 20
AGENT_BIASES = {"low": -1.0, "exact": 0.0, "high": 1.0}


@dataclass(frozen=True)
class Network:
    """Edges from `sources` to `targets`, which may be `GROUND`, and the injections `b`."""

    sources: Indices
    targets: Indices
    weights: Vector
    b: Vector

    @property
    def size(self) -> int:
        return len(self.b)

    def incidence(self) -> sparse.csr_array:
        nodes = sparse.eye_array(self.size + 1, self.size, format="csr")  # The last row, `GROUND`, is empty.
        return nodes[self.sources] - nodes[self.targets]

    def matrix(self) -> sparse.csr_array:
        E = self.incidence()
        return (E.T @ sparse.diags_array(self.weights) @ E).tocsr().sorted_indices()

    def target_list(self) -> list[int | None]:
        """Returns the targets as the API takes them, with None for ground."""
        return [None if node == GROUND else node for node in self.targets.tolist()]

    def with_new_b(self, rng: np.random.Generator, count: int | None = None) -> "Network":
        """Returns the network with other values in the first `count` entries of `b`, or in all."""
        b = self.b.copy()
        b[:count] = rng.normal(size=self.size)[:count]
        return replace(self, b=b)

    def with_new_weights(self, rng: np.random.Generator) -> "Network":
        return replace(self, weights=self.weights * rng.uniform(0.9, 1.1, len(self.weights)))

    def factor(self) -> SuperLU:
        return splu(self.matrix().tocsc(), permc_spec="MMD_AT_PLUS_A", options={"SymmetricMode": True})

    def solution(self) -> Vector:
        return np.asarray(self.factor().solve(self.b))

    def outage_flows(self) -> Vector:
        """Returns the flows in the monitored edges after each outage in turn, by the Sherman-Morrison formula."""
        E = self.incidence()[:OUTAGES]
        weights = self.weights[:OUTAGES]
        flows = weights * (E @ self.solution())
        transfers = weights * (E @ self.factor().solve(E.T.toarray())).T
        after = flows + transfers * (flows / (1 - transfers.diagonal()))[:, None]
        np.fill_diagonal(after, 0)
        return np.asarray(after[:, :MONITORED_EDGES].ravel())


def honeycomb(size: int, rng: np.random.Generator) -> Network:
    """Returns a strip of a hexagonal lattice with random weights, in which every seventh node has an edge to ground."""
    nodes = np.arange(size).reshape(-1, ROW_LENGTH)
    has_edge_down = np.indices(nodes[:-1].shape).sum(axis=0) % 2 == 0
    grounded = np.arange(0, size, 7)
    sources = np.r_[nodes[:-1][has_edge_down], nodes[:, :-1].ravel(), grounded]
    targets = np.r_[nodes[1:][has_edge_down], nodes[:, 1:].ravel(), np.full(len(grounded), GROUND)]
    order = rng.permutation(len(sources))
    # Both ends of each row are grounded too, so that no outage cuts off a node.
    ends = nodes[:, [0, -1]].ravel()
    sources = np.r_[sources[order], ends]
    targets = np.r_[targets[order], np.full(len(ends), GROUND)]
    return Network(sources, targets, rng.uniform(0.5, 2, len(sources)), rng.normal(size=size))
