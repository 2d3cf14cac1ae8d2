"""Single solves. SciPy is the oracle for shapes and dtypes, and NumPy for values."""

import contextlib
import pickle
import warnings
from dataclasses import dataclass
from typing import Any

import numpy as np
import pytest
from scipy import sparse
from scipy.sparse import linalg

import weir
from helpers import Backend
from sweep import sample_or_full
from test_process import SLOW_SOLVE

FORMATS = ["bsr", "coo", "csc", "csr", "dia", "dok", "lil"]
TYPES = ["?", "i1", "u2", "i4", "i8", "f4", "f8", ">f4", ">f8", ">i4", "g"]


@dataclass
class RandomSystem:
    """A system as dense float arrays (`dense`, `rhs`), and in the form that is passed to the solver (`A`, `b`)."""

    dense: np.ndarray
    rhs: np.ndarray
    A: Any
    b: Any


def random_system(rng: np.random.Generator) -> RandomSystem:
    """Generate a system of small integers, which every dtype can represent and whose rank is unambiguous."""
    n = int(rng.integers(1, 9))
    dense = rng.integers(0, 4, (n, n)) * (rng.random((n, n)) < 0.4)
    if rng.random() < 0.7:
        dense += np.diag(rng.integers(1, 9, n))
    if rng.random() < 0.1:
        dense[rng.integers(n)] = dense[rng.integers(n)]
    dense = dense.astype(rng.choice(TYPES))

    columns = int(rng.choice([0, 1, 3], p=[0.6, 0.2, 0.2]))
    rhs = rng.integers(-9, 9, (n, columns) if columns else n)
    if rng.random() < 0.5:
        # This right-hand side has a solution even if the matrix is singular.
        rhs = dense.astype(int) @ rhs
    rhs = rhs.astype(rng.choice(["i4", "f4", "f8", ">f8"]))
    return RandomSystem(dense.astype(float), rhs.astype(float), random_matrix_form(rng, dense), random_b_form(rng, rhs))


def shuffled_with_duplicates(rng: np.random.Generator, dense: np.ndarray) -> sparse.csr_array:
    """Return a CSR matrix with unsorted indices, in which some entries `v` are split into ``v − 1`` and 1."""
    rows, cols = np.nonzero(dense)
    values = dense[rows, cols]
    is_split = rng.random(len(rows)) < 0.3

    order = rng.permutation(len(rows) + is_split.sum())
    parts = np.concatenate([values - is_split, np.ones(is_split.sum(), values.dtype)])[order].astype(dense.dtype)
    rows = np.concatenate([rows, rows[is_split]])[order]
    cols = np.concatenate([cols, cols[is_split]])[order]

    by_rows = np.argsort(rows, kind="stable")
    pointers = np.concatenate([[0], np.cumsum(np.bincount(rows, minlength=len(dense)))])
    return sparse.csr_array((parts[by_rows], cols[by_rows], pointers), shape=dense.shape)


def random_matrix_form(rng: np.random.Generator, dense: np.ndarray) -> Any:
    """Convert the matrix to a randomly chosen input format."""
    kind = rng.choice(["dense", "list", "array", "matrix", "shuffled"], p=[0.1, 0.1, 0.3, 0.2, 0.3])
    if kind == "dense":
        return dense
    if kind == "list":
        return dense.tolist()

    # SciPy's sparse classes support only the native byte order.
    dense = dense.astype(dense.dtype.newbyteorder("="))
    if kind == "shuffled" and dense.dtype.kind != "b":
        return shuffled_with_duplicates(rng, dense)

    coordinates = sparse.coo_matrix if kind == "matrix" else sparse.coo_array
    return coordinates(dense).asformat(rng.choice(FORMATS))


def random_b_form(rng: np.random.Generator, rhs: np.ndarray) -> Any:
    if rhs.ndim == 2 and rng.random() < 0.3:
        return sparse.csc_array(rhs.astype(rhs.dtype.newbyteorder("=")))
    return rhs.tolist() if rng.random() < 0.2 else rhs


def scipy_solution(system: RandomSystem) -> Any:
    """Return SciPy's solution, after converting the matrix to a type that SciPy supports."""
    dtype = getattr(system.A, "dtype", np.dtype("f8")).newbyteorder("=")
    return linalg.spsolve(sparse.csc_array(system.dense.astype("f8" if dtype == "g" else dtype)), system.b)


@pytest.mark.parametrize("seed", range(sample_or_full(3, 10)))
def test_spsolve_matches_scipy_or_reports_singularity_on_random_systems(seed: int) -> None:
    rng = np.random.default_rng(seed)
    solved = 0
    singular = 0
    for _ in range(100):
        system = random_system(rng)
        n = len(system.dense)
        rank = np.linalg.matrix_rank(system.dense)
        columns = system.rhs.reshape(n, -1)

        with warnings.catch_warnings(record=True) as caught:
            warnings.simplefilter("always")
            if rank < n:
                with contextlib.suppress(RuntimeError):
                    weir.spsolve(system.A, system.b)
                    assert len(caught) == 1
                    assert "singular" in str(caught[0].message)
                singular += 1
                continue
            x = weir.spsolve(system.A, system.b)

        x_columns = (x.toarray() if sparse.issparse(x) else x).reshape(n, -1)
        tolerance = 1e-5 if x.dtype == np.float32 else 1e-9
        np.testing.assert_allclose(system.dense @ x_columns, columns, atol=tolerance * np.abs(system.dense).sum())

        with warnings.catch_warnings():
            warnings.simplefilter("ignore")
            expected = scipy_solution(system)
        # SciPy promotes small integer types to single precision.
        assert x.dtype == expected.dtype or x.dtype == np.float64, (system, x, expected)
        assert x.shape == expected.shape
        assert sparse.issparse(x) == sparse.issparse(expected)
        assert not caught, [str(warning.message) for warning in caught]
        solved += 1

    assert solved > 50 and singular > 10, (solved, singular)


IDENTITY = np.eye(2)
INVALID_SYSTEMS = {
    "not square": (np.ones((2, 3)), [1, 2], "square matrix"),
    "not a matrix": ([1, 2], [1, 2], "2 dimensions"),
    "three dimensions": (np.ones((2, 2, 2)), [1, 2], "2 dimensions"),
    "ragged": ([[1, 2], [3]], [1, 2], "array of numbers"),
    "strings": ([["a", "b"], ["c", "d"]], [1, 2], "array of numbers"),
    "nan": ([[1, np.nan], [0, 1]], [1, 2], r"A\[0, 1\] is nan"),
    "nan, sparse": (sparse.coo_array(([np.inf, 1.0], ([1, 0], [0, 1]))), [1, 2], r"A\[1, 0\] is inf"),
    "nan in b": (IDENTITY, [1, np.nan], r"b\[1\] is nan"),
    "b is None": (IDENTITY, None, "b is None"),
    "b too long": (IDENTITY, [1, 2, 3], "A has 2 rows"),
    "b is a number": (IDENTITY, 1, "A has 2 rows"),
    "b is empty": (IDENTITY, [], "A has 2 rows"),
}


@pytest.mark.parametrize("case", INVALID_SYSTEMS)
@pytest.mark.parametrize("function", ["solve", "live"])
def test_invalid_system_raises_a_value_error_that_names_the_problem(backend: Backend, case: str, function: str) -> None:
    A, b, pattern = INVALID_SYSTEMS[case]
    with pytest.raises(weir.errors.InvalidSystem, match=pattern) as raised:
        getattr(backend, function)(A, b)
    assert isinstance(raised.value, ValueError)


def test_empty_system_is_rejected(backend: Backend) -> None:
    with pytest.raises(weir.errors.InvalidSystem):
        backend.solve(np.empty((0, 0)), [])


def test_solution_reports_its_accuracy_and_behaves_like_an_array(backend: Backend) -> None:
    rng = np.random.default_rng(1)
    A = sparse.random_array((3000, 3000), density=1e-3, rng=rng) + 9 * sparse.eye_array(3000)
    expected = rng.standard_normal(3000)
    solution = backend.solve(A, A @ expected, tolerance=1e-10)

    assert np.abs(solution.x - expected).max() <= solution.error_bound < 1e-6
    assert solution.relative_residual <= 1e-10
    residual = np.linalg.norm(A @ expected - A @ solution)
    np.testing.assert_allclose(residual, solution.residual_norm, rtol=1e-2, atol=1e-12)
    assert solution.reasons
    assert solution.iterations > 0
    assert solution.elapsed > 0

    assert np.asarray(solution) is solution.x
    assert np.asarray(solution, "f4").dtype == "f4"
    assert len(solution) == 3000
    assert solution[3] == solution.x[3]
    assert (A @ solution).shape == (3000,)

    shown = repr(solution)
    assert "3,000 unknowns" in shown
    assert solution.method in shown
    assert solution.error_bound_kind in shown


def test_failed_solve_reports_the_reason_and_its_best_iterate(backend: Backend) -> None:
    A = sparse.diags_array([-1.0, 2.0, -1.0], offsets=[-1, 0, 1], shape=(500, 500))
    with pytest.raises(weir.errors.SolveError) as raised:
        backend.solve(A, np.ones(500), method="cg", preconditioner="none", max_iterations=7)
    assert raised.value.reason == "max_iterations"
    assert "max_iterations" in str(raised.value.hint)
    assert raised.value.x is not None
    assert 0 < np.linalg.norm(1 - A @ raised.value.x)
    with pytest.raises(weir.errors.SolveError, match="symmetric") as raised:
        backend.solve([[1, 2], [0, 1]], [1, 1], method="cg")
    assert raised.value.reason == "unsuitable_method"
    assert isinstance(raised.value, np.linalg.LinAlgError)


@pytest.mark.parametrize(
    "options",
    [
        {"method": "cq"},
        {"preconditioner": "ilut"},
        {"tolerance": 2},
        {"max_iterations": -1},
        {"damping": -1.0},
        {"time_budget": -1},
    ],
)
def test_invalid_option_value_is_rejected_by_name(backend: Backend, options: dict[str, Any]) -> None:
    with pytest.raises(weir.errors.InvalidOption, match=next(iter(options))):
        backend.solve(IDENTITY, [1, 2], **options)


@pytest.mark.parametrize("function", ["solve", "live"])
def test_unknown_option_gets_a_suggestion(backend: Backend, function: str) -> None:
    names = {"tol": "tolerance", "rtol": "tolerance", "iterations_max": "max_iterations", "guess": "x0"}
    for name, suggestion in names.items():
        with pytest.raises(TypeError, match=f"option {name} .*{suggestion}"):
            getattr(backend, function)(IDENTITY, [1, 2], **{name: 1})


def test_inverse_of_a_diagonal_matrix_stays_sparse() -> None:
    diagonal = sparse.diags_array(np.full(300, 3.0), format="csc")
    inverse = weir.spsolve(diagonal, sparse.eye_array(300, format="csc"))
    assert inverse.nnz == 300
    assert np.allclose(inverse.diagonal(), 1 / 3)


def test_spsolve_warns_and_returns_at_the_precision_limit() -> None:
    hilbert = 1 / (np.arange(12)[:, None] + np.arange(12) + 1)
    with pytest.warns(weir.WeirWarning):
        x = weir.spsolve(hilbert, np.ones(12))
    # As with SciPy, the residual is as small as the rounding errors in A x allow.
    assert np.abs(1 - hilbert @ x).max() < 1e-15 * 12 * np.abs(x).max()


def test_factorized_copies_the_matrix_and_solves_for_any_b() -> None:
    A = sparse.csc_array([[4.0, 1.0], [1.0, 3.0]])
    solve = weir.factorized(A)
    A.data[:] = 0
    for b in ([1, 2], [0, 0], np.array([[1, 2, 3], [4, 5, 6]])):
        np.testing.assert_allclose(np.array([[4, 1], [1, 3]]) @ solve(b), b, atol=1e-12)
    with pytest.raises(weir.errors.InvalidSystem):
        solve([1, 2, 3])


def test_time_budget_ends_a_solve_with_its_best_iterate(backend: Backend) -> None:
    with pytest.raises(weir.errors.SolveError) as raised:
        backend.solve(**SLOW_SOLVE, time_budget=0.05)
    assert raised.value.reason == "time_budget"
    assert raised.value.x.any()
    assert backend.solve(IDENTITY, [1, 2], time_budget=60).x.tolist() == [1, 2]


def test_initial_guess_saves_iterations(backend: Backend) -> None:
    A = sparse.diags_array([-1.0, 2.0, -1.0], offsets=[-1, 0, 1], shape=(500, 500), format="csc")
    b = np.ones(500)
    options = {"method": "cg", "preconditioner": "none", "max_iterations": 20}
    exact = linalg.spsolve(A, b)
    with pytest.raises(weir.errors.SolveError):
        backend.solve(A, b, **options)
    np.testing.assert_allclose(backend.solve(A, b, x0=exact, **options).x, exact)
    np.testing.assert_allclose(backend.live(A, b, x0=exact, **options).x, exact)
    for invalid in (exact[1:], exact * np.nan):
        with pytest.raises(weir.errors.InvalidSystem, match="x0"):
            backend.solve(A, b, x0=invalid)


def test_exceptions_survive_pickling(backend: Backend) -> None:
    with pytest.raises(weir.errors.SolveError) as raised:
        backend.solve([[0]], [1])
    copy = pickle.loads(pickle.dumps(raised.value))
    assert (str(copy), copy.reason, copy.x) == (str(raised.value), raised.value.reason, raised.value.x)
