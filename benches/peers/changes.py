"""The changes that loop.py makes to a system. Each generator is deterministic, and edits A and b in place."""

from __future__ import annotations

import itertools
from collections.abc import Iterator
from dataclasses import dataclass

import networkx
import numpy as np
from scipy import sparse

from .in_process import Pardiso
from .systems import DAMPING, link_system


@dataclass
class Step:
    """The system after a change. If the change is sparse, `amounts` were added to `b[index]` or `A[index]`."""

    A: sparse.csr_array
    b: np.ndarray
    changes_matrix: bool = False
    index: np.ndarray | tuple[np.ndarray, np.ndarray] | None = None
    amounts: np.ndarray | None = None
    branches: tuple[np.ndarray, np.ndarray] | None = None
    """The same change of a symmetric A, as the arguments of `Cholmod.add_branches`."""


def entries_of_b(count: int, A: sparse.csr_array, b: np.ndarray) -> Iterator[Step]:
    """Changes entries of b by about 1% of the largest."""
    rng = np.random.default_rng(count)
    scale = 0.01 * abs(b).max()
    while True:
        rows = rng.choice(len(b), count, replace=False)
        amounts = scale * rng.standard_normal(count)
        b[rows] += amounts
        yield Step(A, b, index=rows, amounts=amounts)


def diagonal_entries(count: int, A: sparse.csr_array, b: np.ndarray) -> Iterator[Step]:
    """Raises diagonal entries by up to 1%."""
    rng = np.random.default_rng(count)
    diagonal = np.flatnonzero(A.tocoo().row == A.indices)
    while True:
        rows = rng.choice(len(b), count, replace=False)
        amounts = 0.01 * abs(A.data[diagonal[rows]]) * rng.random(count)
        A.data[diagonal[rows]] += amounts
        yield Step(A, b, changes_matrix=True, index=(rows, rows), amounts=amounts, branches=(rows[:, None], amounts))


def new_loads(count: int, A: sparse.csr_array, b: np.ndarray) -> Iterator[Step]:
    """Replaces b by `count` right-hand sides whose entries differ from it by up to 10%."""
    rng = np.random.default_rng(1)
    while True:
        yield Step(A, (b * rng.uniform(0.9, 1.1, (count, len(b)))).T.squeeze())


def heat_steps(side: int, A: sparse.csr_array, temperatures: np.ndarray) -> Iterator[Step]:
    """Takes implicit Euler steps with a source that moves in a circle. Each b is the last x plus the source."""
    solver = Pardiso(A, symmetric=True, definite=True)
    cells = np.arange(side**2)
    for step in itertools.count():
        # Without a moving source, the temperatures decay to one mode, which any method solves at once.
        row, col = side * (0.5 + 0.3 * np.array([np.sin(step / 5), np.cos(step / 5)]))
        source = np.exp(-((cells // side - row) ** 2 + (cells % side - col) ** 2) / side)
        temperatures = solver.solve(temperatures) + source
        yield Step(A, temperatures)


def meshed_lines(A: sparse.csr_array) -> np.ndarray:
    """Returns the two buses of each line whose outage does not split the grid."""
    graph = networkx.from_scipy_sparse_array(sparse.triu(A, 1))
    graph.remove_edges_from(list(networkx.bridges(graph)))
    return np.array(sorted(graph.edges))


def outages(lines: np.ndarray, A: sparse.csr_array, b: np.ndarray) -> Iterator[Step]:
    """Takes one of the lines out, and restores it in the next step. A keeps its pattern."""
    rng = np.random.default_rng(1)
    while True:
        ends = rng.choice(lines)
        index = (ends[[0, 1, 0, 1]], ends[[0, 1, 1, 0]])
        susceptance = -A[tuple(ends)]
        for weight in (-susceptance, susceptance):
            amounts = weight * np.array([1, 1, -1, -1])
            A[index] += amounts
            branches = ends[None], np.array([weight])
            yield Step(A, b, changes_matrix=True, index=index, amounts=amounts, branches=branches)


class Links:
    """Links of a PageRank graph that appear and disappear, in equal numbers.

    Column j of `A` has the entry −DAMPING / (the number of links of page j) in the row of each page that j links to.
    A link is identified by its position in `A.data`.

    The links that will appear are first removed from the graph, but stay in the pattern of `A` as
    explicit zeros. The alternatives therefore never assemble a matrix.
    """

    def __init__(self, A: sparse.csr_array, count: int, steps: int) -> None:
        positions = sparse.csr_array((np.arange(A.nnz), A.indices, A.indptr)).tocsc()
        self.positions_by_column = np.split(positions.data, positions.indptr[1:-1])
        self.A = A.copy()
        self.rows = A.tocoo().row

        all_links = np.flatnonzero(self.rows != A.indices)
        toggled = np.random.default_rng(count).choice(all_links, count * steps, replace=False)
        self._toggle(self.A, toggled[::2])
        self.batches = toggled.reshape(steps, count)

    def steps(self, A: sparse.csr_array, b: np.ndarray) -> Iterator[Step]:
        for links in self.batches:
            index, amounts = self._toggle(A, links)
            yield Step(A, b, changes_matrix=True, index=index, amounts=amounts)

    def _toggle(self, A: sparse.csr_array, links: np.ndarray) -> tuple[tuple[np.ndarray, np.ndarray], np.ndarray]:
        """Adds or removes links, and rescales the other links of their pages. Returns the `index` and `amounts`."""
        entries = np.concatenate([self.positions_by_column[page] for page in np.unique(A.indices[links])])
        entries = entries[self.rows[entries] != A.indices[entries]]
        pages = A.indices[entries]

        will_exist = (A.data[entries] != 0) ^ np.isin(entries, links)
        link_counts = np.bincount(pages, weights=will_exist)[pages].clip(min=1)
        amounts = -DAMPING * will_exist / link_counts - A.data[entries]
        A.data[entries] += amounts

        changed = amounts != 0
        return (self.rows[entries[changed]], pages[changed]), amounts[changed]


@dataclass
class NodeStep(Step):
    """PageRank on the `nodes` that exist after `node` has arrived with `links`, or has left if there are none."""

    graph: networkx.DiGraph | None = None
    nodes: np.ndarray | None = None
    node: int = 0
    links: list[list[int]] | None = None


def node_churn(graph: networkx.DiGraph, *_: object) -> Iterator[NodeStep]:
    """Removes a random node, and then adds it with ten new links in each direction."""
    rng = np.random.default_rng(1)
    pages = np.arange(len(graph))
    links = np.array(graph.edges)
    graph = graph.copy()
    while True:
        node = int(rng.choice(pages))
        links = links[(links != node).all(axis=1)]
        others = np.delete(pages, node)
        graph.remove_node(node)
        renumbered = links - (links > node)
        A, b = link_system(len(others), *renumbered.T)
        yield NodeStep(A, b, graph=graph, nodes=others, node=node)

        sources, targets = rng.choice(others, (2, 10), replace=False).tolist()
        added = [[source, node] for source in sources] + [[node, target] for target in targets]
        links = np.vstack([links, added])
        graph.add_edges_from(added)
        A, b = link_system(len(pages), *links.T)
        yield NodeStep(A, b, graph=graph, nodes=pages, node=node, links=added)
