"""The systems of cold.py and loop.py. Most generated ones follow the recipes of `weir_solver::gallery`."""

from __future__ import annotations

import functools
from pathlib import Path
from unittest import mock

import numpy as np
import scipy.io
from scipy import sparse

System = tuple[sparse.csr_array, np.ndarray]

DAMPING = 0.85
NEWTON_ITERATES = 4


def canonical(A: sparse.sparray, b: np.ndarray | None = None) -> System:
    """Returns A in canonical CSR form with 32-bit indices, and b, by default uniform in [−1, 1)."""
    A = sparse.csr_array(A)
    A.sum_duplicates()
    A = sparse.csr_array((A.data, A.indices.astype(np.int32), A.indptr.astype(np.int32)), A.shape)
    if b is None:
        b = np.random.default_rng(1).uniform(-1, 1, A.shape[0])
    return A, b


def on_pattern(A: sparse.sparray, pattern: sparse.csr_array) -> sparse.csr_array:
    """Returns A with an explicit zero wherever the canonical matrix `pattern` has a further entry."""
    values = sparse.csr_array(A)[pattern.tocoo().coords]
    return sparse.csr_array((values, pattern.indices, pattern.indptr), pattern.shape)


def with_diagonal(A: sparse.csr_array) -> sparse.csr_array:
    """Stores the whole diagonal, as PARDISO requires for a symmetric matrix."""
    entries = A.tocoo()
    diagonal = np.arange(A.shape[0])
    positions = np.append(entries.row, diagonal), np.append(entries.col, diagonal)
    values = np.append(entries.data, np.zeros(len(diagonal)))
    return canonical(sparse.coo_array((values, positions), A.shape))[0]


def _stencil(side: int, west: float = 0, south: float = 0) -> sparse.csr_array:
    """Returns the 5-point Laplacian on a square grid, plus upwind convection."""
    lines = [
        sparse.diags_array([-1.0 - wind, 2.0 + wind, -1.0], offsets=[-1, 0, 1], shape=(side, side))
        for wind in (west, south)
    ]
    return sparse.kronsum(*lines, format="csr")


def power_grid() -> System:
    directory = Path(__file__).parents[2] / "scenarios/systems"
    A, b = (scipy.io.mmread(directory / f"case9241pegase{part}.mtx") for part in ("", "_b"))
    return canonical(A, np.ravel(b))


def poisson(side: int) -> System:
    return canonical(_stencil(side))


def poisson_3d(side: int) -> System:
    line = sparse.diags_array([-1.0, 2.0, -1.0], offsets=[-1, 0, 1], shape=(side, side))
    return canonical(sparse.kronsum(_stencil(side), line))


def convection(side: int) -> System:
    return canonical(_stencil(side, 50 / (side + 1), 25 / (side + 1)))


def heat_step(side: int, time: float) -> System:
    """Returns an implicit Euler step of length `time` for the heat equation on a square grid."""
    temperatures = np.random.default_rng(1).uniform(1, 2, side**2)
    return canonical(sparse.eye_array(side**2) + time * _stencil(side), temperatures)


def dominant(order: int) -> System:
    """Returns a random diagonally dominant system, with about five entries per row."""
    rng = np.random.default_rng(1)
    rows, cols = rng.integers(order, size=(2, 4 * order))
    A = sparse.csr_array((rng.uniform(-1, 1, len(rows)) * (rows != cols), (rows, cols)), (order, order))
    sums = abs(A).sum(axis=1)
    return canonical(A + sparse.diags_array(np.where(sums > 0, sums * rng.uniform(1.05, 2, order), 1)))


def link_system(pages: int, source: np.ndarray, target: np.ndarray) -> System:
    """Returns the system whose solution is proportional to PageRank. Repeated links and self-links are ignored."""
    links = sparse.csr_array((source != target, (target, source)), (pages, pages)).astype(float)
    shares = sparse.diags_array(DAMPING / np.maximum(links.sum(axis=0), 1))
    return canonical(sparse.eye_array(pages) - links @ shares, np.full(pages, 0.15 / pages))


def page_rank(scale: int) -> System:
    """Returns PageRank on an R-MAT graph: each link picks a quadrant of the adjacency matrix, `scale` times over."""
    pages = 1 << scale
    quadrants = np.random.default_rng(1).choice(4, (10 * pages, scale), p=[0.57, 0.19, 0.19, 0.05])
    source_bits, target_bits = np.divmod(quadrants, 2)
    bit_values = 1 << np.arange(scale)
    return link_system(pages, source_bits @ bit_values, target_bits @ bit_values)


def communities(pages: int) -> System:
    """Returns PageRank on a graph like a web crawl, in which a third of the sites link to no other site.

    A fifth of the pages have no links. The others link to the next page of their site, and to further
    pages, mainly the first ones of a site. A closed site gives the link matrix the eigenvalue 1, and
    a cycle of pages gives it others around the unit circle. BiCGStab therefore needs about as many
    iterations as on the crawl cnr-2000, which takes 46.
    """
    rng = np.random.default_rng(1)
    page = np.arange(pages)

    # A site is a range of pages. For each page, `size` and `first` describe its site.
    ends = np.cumsum(3 + rng.lognormal(3, 1.2, pages).astype(int))
    ends = np.append(ends[ends < pages - 2], pages)
    site = np.searchsorted(ends, page, "right")
    size = np.diff(ends, prepend=0)[site]
    first = ends[site] - size

    # Draw the sources of the further links.
    is_closed = (rng.random(len(ends)) < 1 / 3)[site]
    links_per_page = rng.choice([0.1, 4, 12, 30], len(ends))[site]
    linking = page[is_closed | (rng.random(pages) < 0.7)]
    source = np.repeat(linking, rng.geometric(1 / (1 + links_per_page[linking])) - 1)

    # Each target is in the site of its anchor.
    leaves_site = ~is_closed[source] & (rng.random(len(source)) < 0.1)
    anchor = np.where(leaves_site, rng.integers(pages, size=len(source)), source)
    target = first[anchor] + (size[anchor] * rng.random(len(source)) ** 2).astype(int)

    following = first + (page - first + 1) % size
    return link_system(pages, np.append(linking, source), np.append(following[linking], target))


def resistors(nodes: int) -> System:
    """Returns a ring of resistors with as many random chords. Node 0 is grounded, and the last has a unit current."""
    rng = np.random.default_rng(1)
    start = np.r_[np.arange(nodes), rng.integers(nodes, size=nodes)]
    end = (start + np.r_[np.ones(nodes, int), rng.integers(1, nodes, nodes)]) % nodes
    weights = sparse.csr_array((rng.integers(64, 16_385, 2 * nodes) / 1024, (start, end)), (nodes, nodes))
    weights += weights.T
    laplacian = sparse.diags_array(weights.sum(axis=1)) - weights
    return canonical(laplacian.tocsr()[1:, 1:], np.r_[np.zeros(nodes - 2), 1.0])


@functools.cache
def newton_systems() -> list[System]:
    """Returns the first Newton steps of the AC power flow of case9241pegase, on one pattern."""
    import pandapower
    from pandapower import networks
    from pandapower.pypower import newtonpf

    with mock.patch.object(newtonpf, "spsolve", wraps=newtonpf.spsolve) as spsolve:
        # If lightsim2grid is installed, pandapower uses it instead of `spsolve` by default.
        pandapower.runpp(networks.case9241pegase(), numba=False, lightsim2grid=False)

    steps = [spsolve.call_args_list[iterate].args[:2] for iterate in range(NEWTON_ITERATES)]
    pattern, _ = canonical(sum(abs(J) for J, _ in steps))
    return [(on_pattern(J, pattern), b) for J, b in steps]
