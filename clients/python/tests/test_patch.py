"""`patch_scipy`: the direct solvers, the fallback to SciPy and the report."""

import copy
import ctypes
import itertools
import platform
import signal
import sys
import warnings
from collections.abc import Iterator
from contextlib import contextmanager, nullcontext
from typing import Any

import numpy as np
import pytest
from scipy import integrate, sparse
from scipy.sparse import linalg
from scipy.sparse.linalg import spsolve as alias

import textbook
import weir
from weir import _native
from weir._factorization import reasons
from weir._factorization.cache import CACHE

A = sparse.csc_array([[4.0, 1], [2, 3]])
b = np.array([1.0, 2])
SINGULAR = sparse.csc_array(np.ones((2, 2)))
MESH = (textbook.laplacian(2, "dirichlet", 100) + sparse.diags_array(np.linspace(0, 1, 100))).tocsc()
CALLS = {
    "an alias": lambda: alias(A, [1, 2]),
    "COO": lambda: linalg.spsolve(A.tocoo(), b),
    "CSR": lambda: linalg.factorized(A.tocsr())(b),
    "dense": lambda: linalg.splu(A.toarray()).solve(b, "T"),
    "a list": lambda: linalg.spsolve([[1.0, 2], [3, 4]], b),
    "inverse": lambda: linalg.inv(A.tocsr()).toarray(),
    "singular": lambda: linalg.spsolve(SINGULAR, b),
    "singular factor": lambda: linalg.factorized(SINGULAR),
    "nearly singular": lambda: linalg.spsolve(sparse.csc_array([[1, 1], [1, 1 + 2.0**-46]]), b),
    "NaN": lambda: linalg.splu(A).solve(np.array([np.nan, 1])),
    "overflow": lambda: linalg.spsolve(1e-300 * A, 1e300 * b),
    "wrong shape": lambda: linalg.spsolve(A, np.ones(3)),
    "wrong type": lambda: linalg.splu(A).solve(1j * b),
    "wrong option": lambda: linalg.splu(A, permc_spec="BEST"),
    "wrong keyword": lambda: linalg.spsolve(A, b, tolerance=1),
    "long double": lambda: linalg.spsolve(A.astype(np.longdouble), b),
    "triangular": lambda: linalg.spsolve_triangular(sparse.tril(A, format="csr"), b),
    "triangular COO": lambda: linalg.spsolve_triangular(sparse.triu(A), [1, 2], False),
    "not triangular": lambda: linalg.spsolve_triangular(A, b),
    "triangular, singular": lambda: linalg.spsolve_triangular(sparse.tril(A, -1, format="csr"), b),
    "triangular, NaN": lambda: linalg.spsolve_triangular(sparse.tril(A, format="csr"), b * np.nan),
    "triangular, wrong shape": lambda: linalg.spsolve_triangular(sparse.tril(A, format="csr"), np.ones(3)),
    "own data": lambda: linalg.splu(A).solve(b).flags.owndata,
    "least squares": lambda: linalg.lsqr(A, b)[0],
    "copy": lambda: copy.deepcopy(linalg.factorized(A))(b),
    "class": lambda: isinstance(linalg.splu(A), linalg.SuperLU),
    "eigsh": lambda: linalg.eigsh(MESH, 3, sigma=1)[0],
    "eigs": lambda: np.sort(linalg.eigs(MESH, 3, sigma=1)[0]),
    "solve_ivp": lambda: integrate.solve_ivp(lambda t, y: -A @ y, (0, 1), b, "Radau", jac=-A).y[:, -1],
    "solve_bvp": lambda: integrate.solve_bvp(lambda t, y: y, lambda u, v: u - 1, [0, 1], np.ones((1, 2))).y,
}


def observe(call: Any) -> tuple[Any, list[tuple[type, str]]]:
    """Return the result of a call, and its warnings and error."""
    result = 0
    errors = []
    with warnings.catch_warnings(record=True) as caught:
        warnings.simplefilter("always")
        try:
            result = call()
        except Exception as error:
            errors.append(error)

    problems = [warning.message for warning in caught] + errors
    return result, [(type(problem), str(problem)) for problem in problems]


@pytest.mark.parametrize("check", [False, True])
@pytest.mark.parametrize("call", CALLS.values(), ids=CALLS)
def test_a_patched_call_returns_warns_and_raises_like_scipy(call: Any, check: bool) -> None:
    expected, expected_messages = observe(call)
    with weir.patch_scipy(check=check) as patch:
        found, messages = observe(call)
    assert messages == expected_messages
    np.testing.assert_allclose(found, expected, rtol=1e-10, strict=True)
    assert all(site.difference < 1e-10 for site in patch.sites)


def test_patches_nest_and_are_undone() -> None:
    original = linalg.spsolve
    outer = weir.patch_scipy()
    with weir.patch_scipy() as inner:
        saved = linalg.spsolve
    saved(A, b)

    outer.undo()
    outer.undo()
    saved(A, b)

    assert linalg.spsolve is original
    assert alias is original
    assert saved is not original
    assert [site.calls for site in outer.sites] == [1]
    assert inner.sites == []


def test_the_check_finds_a_difference() -> None:
    single = textbook.laplacian(1, "dirichlet", 1_000).tocsc().astype("f")
    with weir.patch_scipy(check=True) as patch:
        linalg.splu(single).solve(np.ones(1_000, "f"))
    (site,) = (site for site in patch.sites if site.function == "solve")
    assert 1e-6 < site.difference < 0.1
    assert site.scipy_seconds > 0
    assert site.file == __file__


@pytest.mark.parametrize(("matrix_type", "rhs_type"), list(itertools.product("bqfdFD", "bfdD")))
def test_a_triangular_solve_matches_scipy(matrix_type: str, rhs_type: str) -> None:
    rng = np.random.default_rng(0)
    dense = rng.integers(-1, 2, (6, 6)) * (1 + 1j if matrix_type in "FD" else 1) + 4 * np.eye(6)
    shapes = (6,), (6, 1), (6, 3)
    for layout, lower, unit, shape in itertools.product(("csr", "csc"), (True, False), (True, False), shapes):
        triangle = sparse.tril if lower else sparse.triu
        matrix = triangle(dense.astype(matrix_type), format=layout)
        rhs = rng.integers(1, 9, shape).astype(rhs_type)
        expected = linalg.spsolve_triangular(matrix, rhs, lower, unit_diagonal=unit)

        with weir.patch_scipy() as patch:
            found = linalg.spsolve_triangular(matrix, rhs, lower, unit_diagonal=unit)
        np.testing.assert_allclose(found, expected, rtol=1e-5, atol=1e-6, strict=True)
        assert patch.sites[0].methods == {"substituted": 1}


class PanickingCache:
    """Fails in place of the native cache, which no known input does."""

    def __getattr__(self, name: str) -> Any:
        return lambda *arguments: _native.panic("seeded bug")


@pytest.mark.posix
def test_an_exception_from_a_signal_handler_is_not_an_internal_failure(monkeypatch: pytest.MonkeyPatch) -> None:
    def time_out(*_: Any) -> None:
        raise TimeoutError

    # The signal arrives during weir's attempt.
    monkeypatch.setattr("weir._factorization.drop_ins.memory_option", lambda _: signal.raise_signal(signal.SIGUSR1))
    earlier = signal.signal(signal.SIGUSR1, time_out)
    with weir.patch_scipy(), pytest.raises(TimeoutError):
        linalg.spsolve(A, b)
    signal.signal(signal.SIGUSR1, earlier)


@pytest.mark.parametrize("cache", [PanickingCache(), None], ids=["Rust", "Python"])
def test_after_an_internal_failure_scipy_solves_and_the_report_says_so(cache: Any, monkeypatch: Any) -> None:
    line = textbook.laplacian(1, "dirichlet", 1_000).tocsc()
    ones = np.ones(1_000)

    def program() -> Any:
        return linalg.spsolve(line, ones), linalg.splu(line).solve(ones), linalg.cg(line, ones)[0]

    expected = program()
    weir.config.clear_cache()
    monkeypatch.setattr(CACHE, "native", cache)
    with weir.patch_scipy(iterative=True) as patch:
        np.testing.assert_array_equal(program(), expected)

    given = [reason for site in patch.sites for reason in site.reasons]
    assert [reason.partition(":")[0] for reason in given] == [reasons.INTERNAL] * 3
    assert patch.report().count(reasons.INTERNAL) == 3
    CACHE.accounts.clear()


def test_a_site_that_reads_the_factors_gets_scipys_until_it_stops() -> None:
    matrices = [MESH + step * sparse.eye_array(100, format="csc") for step in range(7)]
    with weir.patch_scipy() as patch:
        for step, matrix in enumerate(matrices):
            lu = linalg.splu(matrix)
            assert isinstance(lu, linalg.SuperLU)
            assert lu.shape == (100, 100)
            np.testing.assert_allclose(matrix @ lu.solve(np.ones(100)), 1)
            if step < 4:
                np.testing.assert_allclose(np.log(abs(lu.U.diagonal())).sum(), np.linalg.slogdet(matrix.toarray())[1])

    (site,) = (site for site in patch.sites if site.function == "splu")
    assert site.calls == 7
    # The first is weir's, and so are those after the one that was not read.
    assert site.reasons == {reasons.READS_FACTORS: 4}


def test_the_report_gives_a_reason_and_a_hint_for_each_call_that_is_left_to_scipy() -> None:
    ones = np.ones(100)
    with weir.patch_scipy() as patch, pytest.warns(linalg.MatrixRankWarning):
        linalg.spsolve(MESH, ones)
        linalg.spsolve(SINGULAR, b)
        linalg.cg(MESH, ones)
        linalg.gmres(linalg.aslinearoperator(MESH), ones)
        linalg.lsqr(MESH, ones)

    solved, left = patch.report().split("\n\n")
    assert [row.split()[1] for row in solved.splitlines()[2:]] == ["spsolve"]

    rows = {row.split()[1]: row for row in left.splitlines()[2:]}
    expected = {
        "spsolve": (reasons.SINGULAR, "fix one unknown"),
        "cg": (reasons.ITERATIVE, "--iterative"),
        "gmres": (reasons.OPERATOR, "nothing"),
        "lsqr": (reasons.NO_REPLACEMENT, "nothing"),
    }
    assert rows.keys() == expected.keys()
    for function, (reason, hint) in expected.items():
        assert reason in rows[function]
        assert rows[function].endswith(hint)


def test_the_time_of_a_nested_solver_counts_once(monkeypatch: pytest.MonkeyPatch) -> None:
    ticks = itertools.count()
    monkeypatch.setattr("weir._patch.calls.perf_counter", lambda: next(ticks))
    with weir.patch_scipy() as patch:
        linalg.eigsh(MESH, 3, sigma=1)
    assert {site.function for site in patch.sites} == {"eigsh", "splu", "solve"}
    assert 0 < sum(site.seconds for site in patch.sites) < next(ticks)


def test_inv_and_expm_use_the_patched_solver() -> None:
    with weir.patch_scipy() as patch:
        linalg.inv(MESH)
        linalg.expm(-MESH)
    assert sum(site.calls - site.methods["scipy"] for site in patch.sites) == 2


@pytest.mark.parametrize("dtype", "fdD")
def test_a_sparse_solution_stores_exactly_its_nonzeros(dtype: str) -> None:
    matrix = sparse.block_diag([MESH, MESH], format="csc", dtype=dtype)
    full = np.ones((200, 70))
    dense = np.hstack([full, np.zeros((200, 70)), np.eye(200)]).astype(dtype)
    with weir.patch_scipy():
        x = linalg.spsolve(matrix, sparse.csc_array(dense))

    expected = np.linalg.solve(matrix.toarray().astype("D"), dense)
    np.testing.assert_allclose(x.toarray(), expected, rtol=1e-5)
    assert (x.dtype, x.indices.dtype, x.nnz) == (dtype, np.int32, np.count_nonzero(expected))
    assert x.has_canonical_format


@contextmanager
def flushing_subnormals() -> Iterator[None]:
    """Set the flags in the C library's `fenv_t`, as JAX and libraries built with fast math do."""
    is_x86 = platform.machine() == "x86_64"
    words = {"linux": 7, "darwin": 1} if is_x86 else {"linux": 0, "darwin": 2}
    word = words[sys.platform]

    library = ctypes.CDLL(None)
    saved = (ctypes.c_uint32 * 8)()
    library.fegetenv(saved)

    flushing = type(saved)(*saved)
    flushing[word] |= 0x8040 if is_x86 else 1 << 24
    library.fesetenv(flushing)
    try:
        assert sys.float_info.min / 2 == 0
        yield
    finally:
        library.fesetenv(saved)


@pytest.mark.parametrize("mode", [nullcontext, pytest.param(flushing_subnormals, marks=pytest.mark.posix)])
@pytest.mark.parametrize("penalty", [1e5, 1e20])
def test_a_solution_that_underflows_is_not_left_to_scipy(penalty: float, mode: Any) -> None:
    cells = np.arange(4_000)
    is_wall = np.isin(cells % 10, (0, 9))
    channel = sparse.kronsum(textbook.laplacian(1, "dirichlet", 10), textbook.laplacian(1, "dirichlet", 400))
    matrix = (0.1 * channel + sparse.diags_array(1 + penalty * is_wall)).tocsc()

    def last_step() -> Any:
        solve = linalg.factorized(matrix)
        x = 1.0 * (cells < 50)
        for _ in range(10):
            x = solve(x)
        return x

    expected = last_step()
    weir.config.clear_cache()
    with mode(), weir.patch_scipy() as patch:
        found = last_step()
    assert expected.min() == 0
    np.testing.assert_allclose(found, expected, rtol=1e-10, atol=1e-250)
    assert not any(site.reasons for site in patch.sites)


NATURAL_SOLVES = {
    "splu": lambda A, b: linalg.splu(A, permc_spec="NATURAL").solve(b),
    "splu's options": lambda A, b: linalg.splu(A, options={"ColPerm": "NATURAL"}).solve(b),
    "spsolve": lambda A, b: linalg.spsolve(A, b, permc_spec="NATURAL"),
    "spsolve, sparse b": lambda A, b: linalg.spsolve(A, sparse.csc_array(np.c_[b, b]), "NATURAL").toarray()[:, 0],
}


@pytest.mark.parametrize("solve", NATURAL_SOLVES.values(), ids=NATURAL_SOLVES)
def test_the_natural_order_keeps_a_nearly_triangular_factor_small(solve: Any) -> None:
    n = 3_000
    links = sparse.triu(sparse.random_array((n, n), density=4 / n, rng=0), 1)
    cycle = sparse.eye_array(n, k=1) + sparse.eye_array(n, k=1 - n)
    matrix = (9 * sparse.eye_array(n) - links - cycle).tocsc()
    superlu_bytes = 12 * linalg.splu(matrix, permc_spec="NATURAL").nnz

    weir.config.clear_cache()
    with weir.patch_scipy() as patch:
        x = solve(matrix, matrix @ np.ones(n))
    np.testing.assert_allclose(x, 1)
    assert not any(site.reasons for site in patch.sites)
    assert 0 < weir.config.cache_info().size < 5 * superlu_bytes
