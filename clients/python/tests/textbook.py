"""Textbook matrix families, and reference solutions that do not depend on weir."""

import decimal
from collections.abc import Callable
from functools import partial
from typing import Any

import numpy as np
from scipy import sparse
from scipy.sparse import linalg

Family = Callable[[int, np.random.Generator], sparse.csr_array]
"""A function that builds a matrix of approximately the given order."""

EPS = np.finfo(float).eps
CORNERS = {
    "dirichlet": (2, 2),
    "neumann": (1, 1),
    "mixed": (2, 1),
    "robin": (1.001, 1.001),
    "periodic": (2, 2),
    "penalty": (1e20, 1),
}
"""The first and the last diagonal entry of the 1D Laplacian, for each kind of boundary condition."""


def second_difference(n: int, boundary: str) -> sparse.csr_array:
    """The 1D Laplacian. It is singular with ``neumann`` and ``periodic`` boundary conditions."""
    first, last = CORNERS[boundary]
    matrix = sparse.diags_array([-1.0, np.r_[first, np.full(n - 2, 2.0), last], -1.0], offsets=[-1, 0, 1], shape=(n, n))
    matrix = matrix.tolil()
    if boundary == "periodic":
        matrix[0, n - 1] = matrix[n - 1, 0] = -1
    return sparse.csr_array(matrix)


def laplacian(dimensions: int, boundary: str, n: int, _rng: np.random.Generator | None = None) -> sparse.csr_array:
    """The Laplacian on a line, a square or a cube."""
    line = second_difference(max(3, round(n ** (1 / dimensions))), boundary)
    matrix = line
    for _ in range(dimensions - 1):
        matrix = sparse.kronsum(matrix, line)
    return sparse.csr_array(matrix)


def heat_step(dimensions: int, step: float, n: int, _rng: np.random.Generator | None = None) -> sparse.csr_array:
    """An implicit Euler step for an insulated body. It conserves the sum of the temperatures."""
    matrix = laplacian(dimensions, "neumann", n)
    return sparse.csr_array(sparse.eye_array(matrix.shape[0]) + step * matrix)


def markov_chain(discount: float, is_transposed: bool, n: int, rng: np.random.Generator) -> sparse.csr_array:
    """``I − discount · P`` for a random walk on a ring with shortcuts, or its transpose as in PageRank."""
    rows = np.repeat(np.arange(n), 3)
    steps = np.c_[np.ones(n, int), rng.integers(-8, 9, n), rng.integers(-30, 31, n)].ravel()
    weights = rng.random((n, 3)) + 0.1
    probabilities = weights / weights.sum(axis=1, keepdims=True)
    P = sparse.csr_array((probabilities.ravel(), (rows, (rows + steps) % n)), (n, n))
    return sparse.csr_array(sparse.eye_array(n) - discount * (P.T if is_transposed else P))


def network(shape: str, n: int, rng: np.random.Generator) -> sparse.csr_array:
    """A grounded resistor network whose conductances span 12 orders of magnitude."""
    if shape == "mesh":
        edges = sparse.triu(laplacian(2, "neumann", n), 1).tocoo()
        n = edges.shape[0]
        tails = edges.row
        heads = edges.col
    else:
        # A tree plus random edges. "clusters" is two such graphs with one weak link between them.
        half = n // 2 if shape == "clusters" else 0
        tails = np.tile(np.arange(1, n), 2)
        # Each node has two edges to earlier nodes of its cluster.
        cluster_start = np.where(tails > half, half, 0)
        heads = cluster_start + (rng.random(len(tails)) * (tails - cluster_start)).astype(int)

    conductances = 10 ** rng.uniform(-6, 6, len(tails))
    if shape == "clusters":
        conductances = np.where(tails == n // 2, 1e-6, 10 ** rng.uniform(0, 1, len(tails)))

    weights = sparse.csr_array((conductances, (tails, heads)), (n, n))
    weights = weights + weights.T
    diagonal = weights.sum(axis=1)
    diagonal[0] *= 2
    return sparse.csr_array(sparse.diags_array(diagonal) - weights)


def mixed_units(scaled: str, n: int, rng: np.random.Generator) -> sparse.csr_array:
    """A well-conditioned system whose equations, unknowns or both are in units from 1e-8 to 1e8."""
    matrix = heat_step(2, 1.0, n)
    units = sparse.diags_array(10 ** rng.uniform(-8, 8, matrix.shape[0]))
    if scaled == "blocks":
        units = sparse.diags_array(np.where(np.arange(matrix.shape[0]) < matrix.shape[0] // 2, 1e6, 1e-6))

    if scaled != "columns":
        matrix = units @ matrix
    if scaled != "rows":
        matrix = matrix @ units
    return sparse.csr_array(matrix)


SINGULAR = ("neumann", "periodic")
BOUNDARIES = ("dirichlet", "mixed", "robin", "penalty", *SINGULAR)
FAMILIES: dict[str, Family] = {
    **{f"laplacian-{d}d-{kind}": partial(laplacian, d, kind) for d in (1, 2, 3) for kind in BOUNDARIES},
    **{f"heat-{d}d-{step:g}": partial(heat_step, d, step) for d in (1, 2) for step in (1e-9, 1e-3, 1, 1e3, 1e9)},
    **{
        f"{name}-{gap:g}": partial(markov_chain, 1 - gap, name == "pagerank")
        for name in ("markov", "pagerank")
        for gap in (0.15, 1e-3, 1e-6, 1e-9)
    },
    **{f"network-{shape}": partial(network, shape) for shape in ("mesh", "random", "clusters")},
    **{f"units-{scaled}": partial(mixed_units, scaled) for scaled in ("rows", "columns", "both", "blocks")},
}


def is_singular(family: str) -> bool:
    """Return whether the constant vectors are the null space of the family's matrices."""
    return family.endswith(SINGULAR)


def _split(a: np.ndarray) -> tuple[np.ndarray, np.ndarray]:
    """Split each value into two halves, whose products are exact."""
    scaled = a * (2.0**27 + 1)
    high = scaled - (scaled - a)
    return high, a - high


def _two_product(a: np.ndarray, b: np.ndarray) -> tuple[np.ndarray, np.ndarray]:
    """Return the rounded products and their rounding errors."""
    a_high, a_low = _split(a)
    b_high, b_low = _split(b)
    product = a * b
    return product, a_low * b_low - (((product - a_high * b_high) - a_low * b_high) - a_high * b_low)


def _two_sum(a: np.ndarray, b: np.ndarray) -> tuple[np.ndarray, np.ndarray]:
    """Return the rounded sums and their rounding errors."""
    total = a + b
    rounded_b = total - a
    return total, (a - (total - rounded_b)) + (b - rounded_b)


def exact_residual(A: sparse.csr_array, b: np.ndarray, x: np.ndarray) -> np.ndarray:
    """Compute ``b − A x`` in double-double arithmetic (Dekker 1971; Ogita, Rump and Oishi 2005)."""
    products, product_errors = _two_product(-A.data, x[A.indices])

    # Each pass adds one term to every row that is long enough.
    total = b.copy()
    lost = np.zeros(len(b))
    lengths = np.diff(A.indptr)
    for position in range(lengths.max()):
        rows = np.flatnonzero(lengths > position)
        entries = A.indptr[rows] + position
        total[rows], sum_errors = _two_sum(total[rows], products[entries])
        lost[rows] += sum_errors + product_errors[entries]
    return total + lost


class Oracle:
    """Solves with one matrix to the last digit: SuperLU with extra-precise refinement, or 80-digit elimination.

    For a singular Laplacian, unknown 0 is grounded and the solution with mean 0 is returned.
    """

    def __init__(self, A: sparse.csr_array, singular: bool = False) -> None:
        self.singular = singular
        grounded = 1 if singular else 0
        self.A = sparse.csr_array(A[grounded:, grounded:])
        # All families are M-matrices, for which elimination without pivoting is stable.
        self.lu = linalg.splu(self.A.tocsc(), "MMD_AT_PLUS_A", diag_pivot_thresh=0, options={"SymmetricMode": True})

    def solve(self, b: np.ndarray) -> np.ndarray:
        if not self.singular:
            return self._refined(b)
        x = self._refined(b[1:])
        return np.r_[0, x] - x.sum() / len(b)

    def _refined(self, b: np.ndarray) -> np.ndarray:
        x = self.lu.solve(b)
        for _ in range(30):
            correction = self.lu.solve(exact_residual(self.A, b, x))
            x = x + correction
            if np.abs(correction).max() <= EPS * np.abs(x).max():
                return x
        return self._eliminated(b)

    def _eliminated(self, b: np.ndarray) -> np.ndarray:
        """Solve by Gaussian elimination, row by row, in SuperLU's order. A row maps its columns to its values."""
        order = np.argsort(self.lu.perm_c)
        A = sparse.csr_array(self.A[order][:, order])

        with decimal.localcontext(decimal.Context(prec=80)):
            upper = []
            y = []  # The eliminated right-hand side, which the back substitution overwrites with x.
            for i, value in enumerate(b[order]):
                span = slice(A.indptr[i], A.indptr[i + 1])
                row = dict(zip(A.indices[span].tolist(), map(decimal.Decimal, A.data[span])))
                rhs = decimal.Decimal(value)
                while (k := min(row)) < i:
                    factor = row.pop(k) / upper[k][k]
                    rhs -= factor * y[k]
                    row.update({j: row.get(j, 0) - factor * u for j, u in upper[k].items() if j > k})
                upper.append(row)
                y.append(rhs)

            for i in reversed(range(len(y))):
                y[i] = (y[i] - sum(u * y[j] for j, u in upper[i].items() if j > i)) / upper[i][i]

        x = np.empty(len(y))
        x[order] = [float(value) for value in y]
        return x


def backward_error(A: Any, b: np.ndarray, x: np.ndarray) -> float:
    """Return the componentwise backward error of `x`, with the residual in extended precision where NumPy has it."""
    wide = np.result_type(A.dtype, x.dtype, np.longdouble)
    residual = abs(b - A.astype(wide) @ x.astype(wide))
    size = abs(A).astype(np.longdouble) @ abs(x) + abs(b)
    return float((residual / (size + 1e-290)).max(initial=0))
