"""Fuzzes sequences of matrices through the drop-ins' cache, with SciPy as the oracle.

Each seed builds one matrix and changes its values, its pattern, its type or its storage 30 times. The default run is a
sample, and `.ci/run python-sweeps` runs the full sweep.
"""

from collections.abc import Callable
from typing import Any, NamedTuple

import numpy as np
import pytest
from scipy import sparse
from scipy.sparse import csgraph, linalg

import weir
from sweep import sample_or_full
from textbook import backward_error

Rng = np.random.Generator

STEPS = 30
SEEDS_PER_TEST = sample_or_full(4, 300)
MAX_ERROR = 1e-13
"""The limit of 1e-14, with room for the rounding errors of the residual by which the solver checks it."""


def grid(*sides: int) -> Any:
    total = sparse.csr_array((1, 1))
    for side in sides:
        total = sparse.kronsum(total, sparse.diags_array([-1.0, 2.0, -1.0], offsets=[-1, 0, 1], shape=(side, side)))
    return total


def scattered(rng: Rng, rows: int, cols: int, per_row: float) -> Any:
    count = int(rows * per_row)
    positions = rng.integers(rows, size=count), rng.integers(cols, size=count)
    return sparse.csr_array((rng.normal(size=count), positions), (rows, cols))


def saddle_point(rng: Rng) -> Any:
    stiffness = grid(*rng.integers(5, 15, 2))
    n = stiffness.shape[0]
    constraints = sparse.eye_array(n // 3, n) + scattered(rng, n // 3, n, 2) / 3
    regularization = rng.choice([0, 1e-8, 1e-12]) * sparse.eye_array(n // 3)
    return sparse.block_array([[stiffness, constraints.T], [constraints, -regularization]])


def pipe_network(rng: Rng) -> Any:
    heads = np.r_[1:80, rng.integers(1, 80, 8)]
    nodes = sparse.eye_array(80, format="csr")[:, 1:]
    incidence = nodes[heads] - nodes[(heads - rng.integers(1, 12, len(heads))).clip(0)]
    resistances = sparse.diags_array(rng.lognormal(0, 1, len(heads)))
    matrix = sparse.block_array([[None, incidence.T], [incidence, resistances]], format="csr")
    return matrix[rng.permutation(matrix.shape[0])]


def block_triangular(rng: Rng) -> Any:
    blocks = sparse.block_diag([grid(*rng.integers(2, 9, 2)) for _ in range(5)])
    return blocks + sparse.tril(scattered(rng, *blocks.shape, 0.5), -1) / 4


def bordered(rng: Rng) -> Any:
    border = sparse.csr_array(rng.normal(size=(2, 18 * 17)))
    return sparse.block_array([[grid(18, 17), border.T], [border[::-1], None]])


FAMILIES: dict[str, Callable[[Rng], Any]] = {
    "tiny": lambda rng: rng.integers(-3, 4, (4, 4)) + 4 * np.eye(4),
    "chain": lambda rng: grid(rng.integers(20, 200)),
    "mesh": lambda rng: grid(*rng.integers(4, 26, 2)),
    "cube": lambda rng: grid(*rng.integers(5, 9, 3)),
    "pairs": lambda rng: sparse.kron(grid(3, rng.integers(12, 40)), [[1, 0.3], [-0.4, 1]]),
    "random": lambda rng: scattered(rng, 90, 90, 3) + sparse.eye_array(90, format="csr")[rng.permutation(90)],
    "saddle point": saddle_point,
    "pipe network": pipe_network,
    "block triangular": block_triangular,
    "bordered": bordered,
}


def changed(rng: Rng, original: Any) -> Any:
    """Return a CSR matrix with other values, another pattern or another type."""
    A = original.copy()
    n = A.shape[0]
    rows = np.repeat(np.arange(n), np.diff(A.indptr))
    is_diagonal = rows == A.indices
    scales = 10 ** (rng.uniform(-1, 1, n) * rng.uniform(0, 9))

    match rng.choice("few all shift pivots rows cols scale drop add transpose complex symmetric".split()):
        case "few":
            A.data[rng.integers(A.nnz, size=2)] *= rng.choice([-1, 0, 2, 10 ** rng.uniform(-18, 18)])
        case "all":
            A.data *= rng.lognormal(0, rng.choice([1e-6, 0.1, 1, 4]), A.nnz)
        case "shift":
            A.data[is_diagonal] *= rng.uniform(-1, 1)
        case "pivots":
            A.data[is_diagonal & (rng.random(A.nnz) < rng.random())] *= 10 ** rng.uniform(-18, 0)
        case "rows":
            A.data *= scales[rows]
        case "cols":
            A.data *= scales[A.indices]
        case "scale":
            A.data *= rng.choice([-1, 1e-30, 1e30])
        case "drop":
            A.data[~is_diagonal & (rng.random(A.nnz) < rng.uniform(0, 0.25))] = 0
            A.eliminate_zeros()
        case "add":
            A = A + scattered(rng, n, n, 3 / n) * abs(A.data).mean()
        case "transpose":
            A = A.T.tocsr()
        case "complex":
            A = A.astype(complex)
            A.data *= np.exp(1j * rng.uniform(0, 3) * is_diagonal)
        case "symmetric":
            A = sparse.csr_array(A + A.T.conj()) / 2

    # SuperLU passes invalid arguments to BLAS for some structurally singular patterns.
    return A if csgraph.structural_rank(A) == n else original


def stored_differently(rng: Rng, A: Any) -> Any:
    """Return the same matrix by rows or by columns, perhaps with duplicates."""
    A = A.tocsc() if rng.random() < 0.6 else A.copy()
    if rng.random() < 0.1:
        return type(A)((np.repeat(A.data / 2, 2), np.repeat(A.indices, 2), 2 * A.indptr), A.shape)
    return A


def right_hand_sides(rng: Rng, A: Any) -> np.ndarray:
    """Return columns without zeros, so that no row of the componentwise backward error vanishes."""
    shape = A.shape[0], rng.choice([1, 1, 1, 2, 3, 9])
    return (rng.normal(size=shape) * 10 ** (rng.choice([0, 15]) * rng.uniform(-1, 1, shape))).astype(A.dtype)


class EarlierSolve(NamedTuple):
    """A solve whose result must not change when the cache later reuses its factor."""

    lu: weir.Factorization
    b: np.ndarray
    trans: str
    x: np.ndarray

    def is_unchanged(self) -> bool:
        return np.array_equal(self.lu.solve(self.b, self.trans), self.x)


def long_row_allowance(A: Any) -> float:
    """Return the backward error that the manual permits in the longest row of `A`."""
    parts = 2 if A.dtype.kind == "c" else 1
    return parts * np.diff(A.tocsr().indptr).max() * np.finfo(float).eps


def check_sequence(family: str, seed: int) -> int:
    """Check one sequence, and return the number of systems that were compared."""
    rng = np.random.default_rng(seed)
    history = [sparse.csr_array(FAMILIES[family](rng), dtype=float)]
    earlier = None
    weir.config.clear_cache()

    for step in range(STEPS):
        parent = history[-1] if rng.random() < 0.7 else history[rng.integers(len(history))]
        A = changed(rng, parent)
        b = right_hand_sides(rng, A)
        trans = rng.choice(["", "N", "T", "H"]).item()  # The empty string selects `spsolve`.
        oriented = {"T": A.T, "H": A.T.conj()}.get(trans, A)

        try:
            expected = linalg.splu(A.tocsc()).solve(b, trans or "N")
        except RuntimeError:
            continue
        scipy_error = backward_error(oriented, b, expected)
        if not scipy_error < 1e-3:  # The matrix is singular to working precision.
            continue

        history.append(A)
        given = stored_differently(rng, A)
        lu = weir.splu(given) if trans else None
        x = lu.solve(b, trans) if lu else weir.spsolve(given, b).reshape(b.shape)

        # For CSR input, SciPy's `spsolve` factorizes the transpose, and so does the fallback to it.
        if lu is None and given.format == "csr":
            expected = linalg.spsolve(A, b).reshape(b.shape)
            if np.isnan(expected).all() and np.isnan(x).all():  # Both have found a zero pivot in the transpose.
                continue
            scipy_error = max(scipy_error, backward_error(A, b, expected))

        error = backward_error(oriented, b, x)
        limit = max(MAX_ERROR, long_row_allowance(oriented), 2 * scipy_error)
        assert error <= limit, f"seed {seed}, step {step}: {error:.1e}, {scipy_error:.1e}"

        if earlier:
            assert earlier.is_unchanged(), f"seed {seed}, step {step}: a result has changed"
        if lu and step % 5 == 0:
            earlier = EarlierSolve(lu, b, trans, x)
    return len(history) - 1


@pytest.mark.filterwarnings("ignore")
@pytest.mark.parametrize("family", FAMILIES)
def test_every_solution_is_backward_stable_or_as_good_as_scipys(family: str) -> None:
    compared = sum(check_sequence(family, seed) for seed in range(SEEDS_PER_TEST))
    assert compared > 0.4 * STEPS * SEEDS_PER_TEST
