"""Every public result of the drop-ins and the factorizations is the same after any earlier calls as without them."""

import warnings
from collections.abc import Callable, Iterator
from typing import Any, NamedTuple

import numpy as np
import pytest
from numpy.testing import assert_allclose, assert_array_equal
from scipy import sparse

import weir
from sweep import sample_or_full

ROUNDING = 1e-11
"""The tolerance per unit of the condition number, relative to the largest entry of a result."""
MAX_TOLERANCE = 1e-3
"""Beyond it, rounding can change all digits, so only patterns, warnings and errors are compared."""

Results = dict[str, Callable[[], Any]]
"""By name, the functions that compute the results of a call."""


def mesh(rng: np.random.Generator) -> Any:
    """Return the Laplacian of a square grid with random weights, which is singular."""
    side = rng.choice([2, 3, 6, 12, 20])
    difference = sparse.diags_array([-1.0, 1.0], offsets=[0, 1], shape=(side - 1, side))
    identity = sparse.eye_array(side)
    incidence = sparse.vstack([sparse.kron(difference, identity), sparse.kron(identity, difference)], "csr")
    A = incidence.T @ sparse.diags_array(rng.integers(1, 9, incidence.shape[0]) / 4) @ incidence
    return sparse.csr_array(A)


def with_entries(A: Any, rows: Any, cols: Any, values: Any) -> Any:
    """Add entries. Unlike a sum, it stores zeros."""
    old = A.tocoo()
    return sparse.csr_array((np.r_[old.data, values], (np.r_[old.row, rows], np.r_[old.col, cols])), A.shape)


def with_diagonal(A: Any, values: Any) -> Any:
    nodes = np.arange(A.shape[0])
    return with_entries(A, nodes, nodes, np.broadcast_to(values, len(nodes)))


def with_values(A: Any, compute: Callable[[Any], Any]) -> Any:
    """Return the matrix with the pattern of `A`, and the values that `compute` returns for its COO form."""
    entries = A.tocoo()
    return sparse.csr_array((compute(entries), entries.coords), A.shape)


def with_edges(A: Any, rng: np.random.Generator, weight: float) -> Any:
    """Add edges of one `weight` between random nodes."""
    u, v = rng.integers(A.shape[0], size=(2, rng.integers(1, 2 + A.shape[0] // 20)))
    return with_entries(A, np.r_[u, v, u, v], np.r_[u, v, v, u], np.repeat([weight, weight, -weight, -weight], len(u)))


def without_couplings(A: Any, rng: np.random.Generator) -> Any:
    """Set the off-diagonal entries in the row and the column of a random node to 0."""
    node = rng.integers(A.shape[0])
    return with_values(A, lambda old: old.data * ((old.row == node) == (old.col == node)))


def pruned(A: Any) -> Any:
    A = A.copy()
    A.eliminate_zeros()
    return A


def scaled(A: Any, rng: np.random.Generator) -> Any:
    units = 2.0 ** rng.integers(-4, 5, A.shape[0])
    return with_values(A, lambda old: old.data * units[old.row] * units[old.col])


def with_zero_row(A: Any, rng: np.random.Generator) -> Any:
    node = rng.integers(A.shape[0])
    return with_values(A, lambda old: old.data * (old.row != node) * (old.col != node))


def with_one_value(A: Any, rng: np.random.Generator, value: float) -> Any:
    node = rng.integers(A.shape[0], size=1)
    return with_entries(A, node, node, [value])


VARIATIONS: dict[str, Callable[[Any, np.random.Generator], Any]] = {
    "same": lambda A, rng: A,
    "one value": lambda A, rng: with_one_value(A, rng, 3.0),
    "penalty": lambda A, rng: with_one_value(A, rng, 1e30),
    "not finite": lambda A, rng: with_one_value(A, rng, np.nan),
    "all values": scaled,
    "added entries": lambda A, rng: with_edges(A, rng, 1.0),
    "added zeros": lambda A, rng: with_edges(A, rng, 0.0),
    "zeroed entries": without_couplings,
    "dropped entries": lambda A, rng: pruned(without_couplings(A, rng)),
    "nonsymmetric": lambda A, rng: with_values(A, lambda old: old.data * np.where(old.row < old.col, 0.5, 1)),
    "lower": lambda A, rng: sparse.tril(A, format="csr"),
    "upper": lambda A, rng: sparse.triu(A, format="csr"),
    "indefinite": lambda A, rng: with_diagonal(A, -rng.uniform(1, 4)),
    "tiny diagonal": lambda A, rng: with_values(A, lambda old: old.data * np.where(old.row == old.col, 1e-13, 1)),
    "random values": lambda A, rng: with_values(A, lambda old: rng.standard_normal(old.nnz)),
    "zero row": with_zero_row,
    "singular": lambda A, rng: with_diagonal(A, -A.sum(axis=1)),
    "nearly singular": lambda A, rng: with_diagonal(A, 1e-13 - A.sum(axis=1)),
    "complex": lambda A, rng: with_diagonal(A, 1j),
    "single": lambda A, rng: A.astype("F" if A.dtype.kind == "c" else "f"),
}


def rhs(A: Any) -> np.ndarray:
    return np.cos(np.arange(2 * A.shape[0])).reshape(-1, 2)


def inverse_results(factor: Any, A: Any) -> Results:
    antidiagonal = sparse.eye_array(A.shape[0], format="csr")[::-1]
    return {
        "solve": lambda: factor.solve(rhs(A)),
        "inverse_diagonal": factor.inverse_diagonal,
        "selected_inverse": factor.selected_inverse,
        "transposed_pattern": lambda: factor.selected_inverse(transposed_pattern=True),
        "pattern": lambda: factor.selected_inverse(antidiagonal),
    }


def lu_results(A: Any, **options: Any) -> Results:
    lu = weir.splu(A, **options)
    attributes = {name: lambda name=name: getattr(lu, name) for name in ("L", "U", "perm_r", "perm_c", "inertia")}
    return inverse_results(lu, A) | attributes | {"adjoint": lambda: lu.solve(rhs(A), "H"), "slogdet": lu.slogdet}


def cholesky_results(A: Any, **options: Any) -> Results:
    factor = weir.cholesky(A, **options)
    return inverse_results(factor, A) | {
        "perm": lambda: factor.perm,
        "L": lambda: factor.L,
        "sample": lambda: factor.sample(rhs(A)),
        "solve L": lambda: factor.solve(rhs(A), "L"),
        "logdet": factor.logdet,
    }


def batch_results(A: Any) -> Results:
    rows = A.tocsr()
    return {"x": lambda: weir.solve_batch([rows.data, 2 * rows.data], rows.indices, rows.indptr, rhs(A).T)}


FUNCTIONS: dict[str, Callable[[Any], Results]] = {
    "spsolve": lambda A: {"x": lambda: weir.spsolve(A, rhs(A)[:, 0])},
    "sparse spsolve": lambda A: {"x": lambda: weir.spsolve(A, sparse.csc_array(rhs(A))).toarray()},
    "factorized": lambda A: {"x": lambda: weir.factorized(A)(rhs(A))},
    "slogdet": lambda A: {"slogdet": lambda: weir.slogdet(A)},
    "solve_batch": batch_results,
    "splu": lu_results,
    "natural splu": lambda A: lu_results(A, permc_spec="NATURAL"),
    "cholesky": cholesky_results,
    "lower cholesky": lambda A: cholesky_results(A, triangle="lower"),
    "upper cholesky": lambda A: cholesky_results(A, triangle="upper"),
    "natural cholesky": lambda A: cholesky_results(A, ordering="natural"),
    "reversed cholesky": lambda A: cholesky_results(A, ordering=np.arange(A.shape[0])[::-1]),
}


class Outcome(NamedTuple):
    value: Any
    events: list[str]
    """The warnings, and any error."""


def observe(compute: Callable[[], Any]) -> Outcome:
    value = None
    errors = []
    with warnings.catch_warnings(record=True) as caught:
        warnings.simplefilter("always")
        try:
            value = compute()
        except (weir.WeirError, RuntimeError) as error:
            errors.append(f"{type(error).__name__}: {error}")
    return Outcome(value, [str(warning.message) for warning in caught] + errors)


class Call(NamedTuple):
    function: str
    variations: list[str]
    matrix: Any

    def __repr__(self) -> str:
        return f"{self.function}({' + '.join(self.variations)}, {self.matrix.format})"

    def run(self) -> dict[str, Outcome]:
        """Return the outcome of the call itself, and that of each result that can be read from it."""
        results, events = observe(lambda: FUNCTIONS[self.function](self.matrix))
        return {"call": Outcome(None, events)} | {name: observe(get) for name, get in (results or {}).items()}

    def tolerance(self) -> float:
        """Return the relative difference that rounding can cause, from the condition of the row-scaled matrix."""
        dense = self.matrix.toarray().astype(complex)
        if self.function in ("lower cholesky", "upper cholesky"):
            lower = np.tril(dense if self.function == "lower cholesky" else dense.T)
            dense = lower + np.tril(lower, -1).T
        if not np.isfinite(dense).all() or not dense.any(axis=1).all():
            return np.inf
        condition = np.linalg.cond(dense / abs(dense).max(axis=1, keepdims=True), 1).real
        return max(ROUNDING * condition, 10 * np.finfo(self.matrix.dtype).eps)


def random_calls(seed: int, count: int) -> Iterator[Call]:
    """Iterate over calls of a few functions with variations of one matrix, so that the cache often has a relative."""
    rng = np.random.default_rng(seed)
    base = with_diagonal(mesh(rng), 0.25)
    functions = rng.choice(list(FUNCTIONS), 3)
    formats = rng.choice(["csr", "csc", "coo"], 2)
    for _ in range(count):
        variations = rng.choice(list(VARIATIONS), rng.choice(3, p=[0.25, 0.5, 0.25])).tolist()
        matrix = base
        for name in variations:
            matrix = VARIATIONS[name](matrix, rng)
        yield Call(str(rng.choice(functions)), variations, matrix.asformat(rng.choice(formats)))


def stored_values(result: Any) -> np.ndarray:
    return np.asarray(result.data if sparse.issparse(result) else result)


def assert_same(found: Outcome, expected: Outcome, tolerance: float, context: str) -> None:
    assert found.events == expected.events, context
    if expected.value is None:
        return

    if sparse.issparse(expected.value):
        assert found.value.format == expected.value.format, context
        assert_array_equal(found.value.indptr, expected.value.indptr, context)
        assert_array_equal(found.value.indices, expected.value.indices, context)

    values = stored_values(found.value)
    reference = stored_values(expected.value)
    assert (values.dtype, values.shape) == (reference.dtype, reference.shape), context
    if reference.dtype.kind == "i":
        assert_array_equal(values, reference, context)
    elif tolerance <= MAX_TOLERANCE:
        scale = abs(reference).max(initial=1)
        assert_allclose(values, reference, rtol=0, atol=tolerance * scale, err_msg=context)


REGRESSION_SEEDS = [440, 1046, 1726]
"""A batch after a singular matrix, the entry that an error names, and the warning after a badly scaled matrix."""


@pytest.mark.parametrize("seed", sorted({*range(sample_or_full(60, 2_000)), *REGRESSION_SEEDS}))
def test_results_do_not_depend_on_earlier_calls(seed: int) -> None:
    calls = list(random_calls(seed, 12))
    weir.config.clear_cache()
    in_sequence = [call.run() for call in calls]

    for position, (call, found) in enumerate(zip(calls, in_sequence)):
        weir.config.clear_cache()
        expected = call.run()
        tolerance = call.tolerance()
        for name in expected:
            assert_same(found[name], expected[name], tolerance, f"{name} of {call} after {calls[:position]}")
