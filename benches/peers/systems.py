"""The systems of cold.py and loop.py. The generated ones follow the recipes of `weir_solver::gallery`."""

from __future__ import annotations

import tempfile
from pathlib import Path
from unittest import mock

import numpy as np
import scipy.io
from scipy import sparse

System = tuple[sparse.csr_array, np.ndarray]

NEWTON_ITERATES = 4


def canonical(A: sparse.sparray, b: np.ndarray | None = None) -> System:
    """Returns A in canonical CSR form with 32-bit indices, and b, by default uniform in [−1, 1)."""
    A = sparse.csr_array(A)
    A.sum_duplicates()
    A = sparse.csr_array((A.data, A.indices.astype(np.int32), A.indptr.astype(np.int32)), A.shape)
    return A, np.random.default_rng(1).uniform(-1, 1, A.shape[0]) if b is None else b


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
    temperatures = np.random.default_rng(1).uniform(1, 2, side**2)
    return canonical(sparse.eye_array(side**2) + time * _stencil(side), temperatures)


def dominant(order: int) -> System:
    rng = np.random.default_rng(1)
    rows, cols = rng.integers(order, size=(2, 4 * order))
    A = sparse.csr_array((rng.uniform(-1, 1, len(rows)) * (rows != cols), (rows, cols)), (order, order))
    sums = abs(A).sum(axis=1)
    return canonical(A + sparse.diags_array(np.where(sums > 0, sums * rng.uniform(1.05, 2, order), 1)))


def page_rank(scale: int) -> System:
    pages = 1 << scale
    quadrants = np.random.default_rng(1).choice(4, (10 * pages, scale), p=[0.57, 0.19, 0.19, 0.05])
    source, target = (bits @ (1 << np.arange(scale)) for bits in np.divmod(quadrants, 2))
    links = sparse.csr_array((source != target, (target, source)), (pages, pages)).astype(float)
    shares = sparse.diags_array(0.85 / np.maximum(links.sum(axis=0), 1))
    return canonical(sparse.eye_array(pages) - links @ shares, np.full(pages, 0.15 / pages))


def resistors(nodes: int) -> System:
    rng = np.random.default_rng(1)
    start = np.r_[np.arange(nodes), rng.integers(nodes, size=nodes)]
    end = (start + np.r_[np.ones(nodes, int), rng.integers(1, nodes, nodes)]) % nodes
    weights = sparse.csr_array((rng.integers(64, 16_385, 2 * nodes) / 1024, (start, end)), (nodes, nodes))
    weights += weights.T
    laplacian = sparse.diags_array(weights.sum(axis=1)) - weights
    return canonical(laplacian.tocsr()[1:, 1:], np.r_[np.zeros(nodes - 2), 1.0])


def newton_systems() -> list[System]:
    """Returns the first Newton steps of the AC power flow of case9241pegase, on one pattern."""
    cache = Path(tempfile.gettempdir()) / "weir-loop-jacobians.npz"
    if not cache.exists():
        _record_newton_systems(cache)
    with np.load(cache) as file:
        return [
            canonical(sparse.csr_array((values, file["indices"], file["indptr"])), b)
            for values, b in zip(file["values"], file["b"], strict=True)
        ]


def _record_newton_systems(path: Path) -> None:
    import pandapower
    from pandapower import networks
    from pandapower.pypower import newtonpf

    with mock.patch.object(newtonpf, "spsolve", wraps=newtonpf.spsolve) as spsolve:
        pandapower.runpp(networks.case9241pegase(), numba=False)
    steps = [call.args[:2] for call in spsolve.call_args_list[:NEWTON_ITERATES]]
    pattern, _ = canonical(sum(abs(J) for J, _ in steps))
    values = [sparse.csr_array(J)[pattern.tocoo().coords] for J, _ in steps]
    np.savez(path, indptr=pattern.indptr, indices=pattern.indices, values=values, b=[b for _, b in steps])
