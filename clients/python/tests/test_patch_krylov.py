"""`patch_scipy(iterative=True)`."""

from collections import Counter
from collections.abc import Callable
from typing import Any

import numpy as np
import pytest
from scipy import sparse
from scipy.sparse import linalg

import textbook
import weir
from weir._factorization import reasons

NAMES = "cg", "bicgstab", "gmres", "minres"
HARD = textbook.laplacian(1, "dirichlet", 2_000)
EASY = textbook.heat_step(3, 0.1, 8_000)


def rhs(A: Any) -> np.ndarray:
    return np.random.default_rng(0).random(A.shape[0])


def patched(program: Callable[[], Any], **options: bool) -> tuple[Any, Counter[str]]:
    """Return the result of `program` under the patch, and how its calls were solved or why they were not."""
    weir.config.clear_cache()
    with weir.patch_scipy(**{"iterative": True} | options) as patch:
        result = program()

    counts = Counter[str]()
    for site in patch.sites:
        counts += site.methods + site.reasons
    del counts["scipy"]
    return result, counts


def assert_left_to_scipy(program: Callable[[], Any], reason: str, **options: bool) -> None:
    found, counts = patched(program, **options)
    np.testing.assert_equal(found, program())
    assert list(counts) == [reason]


@pytest.mark.parametrize("layout", ["csr", "csc", "dia", "coo"])
@pytest.mark.parametrize("dtype", "qdD")
@pytest.mark.parametrize("name", NAMES)
def test_a_hard_system_switches_to_a_factor_and_meets_the_tolerance(name: str, dtype: str, layout: str) -> None:
    A = HARD.astype(dtype).asformat(layout)
    b = rhs(A)
    if name == "minres" and dtype == "D":
        A = A.real

    results, counts = patched(lambda: [getattr(linalg, name)(A, k * b[:, None], rtol=1e-9) for k in (1, 2)])
    assert counts == {"factorized": 1, "reused": 1}
    for k, (x, info) in enumerate(results, 1):
        assert info == 0
        assert x.shape == b.shape
        assert x.dtype == np.result_type(A.dtype, float)
        assert np.linalg.norm(k * b - A @ x) <= 1e-9 * np.linalg.norm(k * b)


@pytest.mark.parametrize("name", NAMES)
def test_an_easy_system_is_never_factorized(name: str) -> None:
    assert_left_to_scipy(lambda: [getattr(linalg, name)(EASY, rhs(EASY)) for _ in range(200)], reasons.CHEAPER)


def test_the_work_of_calls_adds_up_for_each_matrix() -> None:
    A = textbook.heat_step(2, 10.0, 10_000)
    _, counts = patched(lambda: [linalg.cg(A, rhs(A)) for _ in range(10)])
    assert counts[reasons.CHEAPER] > 0
    assert counts["factorized"] == 1
    assert counts["reused"] > 0

    assert_left_to_scipy(lambda: [linalg.cg(k * A, rhs(A)) for k in range(1, 11)], reasons.CHEAPER)


def test_an_incomplete_factor_counts_as_work_on_its_matrix() -> None:
    A = textbook.laplacian(2, "dirichlet", 10_000)

    def solve(ilu: Any) -> None:
        linalg.gmres(A, rhs(A), M=linalg.LinearOperator(A.shape, ilu.solve), restart=10, maxiter=1)

    earlier = linalg.spilu(A.tocsc())
    _, counts = patched(lambda: solve(earlier))
    assert "factorized" not in counts

    _, counts = patched(lambda: solve(linalg.spilu(A.tocsc())))
    assert "factorized" in counts


def test_a_matrix_that_is_changed_in_place_gets_a_new_factor() -> None:
    A = HARD + sparse.diags_array(np.arange(2_000) / 2**30)
    b = rhs(A)

    def program() -> Any:
        linalg.cg(A, b)
        A.setdiag(A.diagonal()[::-1])  # The sum of the entries stays the same.
        return linalg.cg(A, b, rtol=1e-8)[0]

    x, counts = patched(program)
    assert counts["factorized"] + counts["refactorized"] == 2
    assert np.linalg.norm(b - A @ x) <= 1e-8 * np.linalg.norm(b)


def test_a_good_guess_is_returned_although_there_is_a_factor() -> None:
    b = rhs(HARD)
    _, counts = patched(lambda: linalg.cg(HARD, b, linalg.cg(HARD, b)[0]))
    assert counts == {"factorized": 1, reasons.CHEAPER: 1}


@pytest.mark.parametrize("name", NAMES)
def test_info_reports_an_iteration_limit(name: str) -> None:
    b = rhs(HARD)
    short = {"maxiter": 1, "restart": 2} if name == "gmres" else {"maxiter": 1}

    def solve() -> Any:
        return getattr(linalg, name)(HARD, b, **short)

    _, info = solve()
    assert info > 0
    assert_left_to_scipy(solve, reasons.CHEAPER)


@pytest.mark.parametrize("name", NAMES)
def test_an_unattainable_tolerance_is_left_to_scipy(name: str) -> None:
    b = rhs(HARD)
    assert_left_to_scipy(lambda: getattr(linalg, name)(HARD, b, rtol=1e-17, maxiter=200), reasons.INACCURATE)


def test_scipy_continues_on_a_singular_matrix() -> None:
    A = textbook.laplacian(1, "neumann", 2_000)
    assert_left_to_scipy(lambda: linalg.cg(A, A @ rhs(A), rtol=1e-10), reasons.SINGULAR)


def test_scipy_continues_if_the_factor_is_too_large(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("weir._factorization.drop_ins.NO_MEMORY_LIMIT", 1_000)
    assert_left_to_scipy(lambda: linalg.cg(HARD, rhs(HARD)), reasons.MEMORY)


def test_a_switch_never_pays_for_a_second_factor() -> None:
    skew = sparse.diags_array([-1.0, 1.0], offsets=[-1, 1], shape=(20, 20))
    A = sparse.csr_array(sparse.kronsum(sparse.kronsum(skew, skew), skew) + 1e-9 * sparse.eye_array(8_000))
    weir.config.clear_cache()
    with weir.patch_scipy(iterative=True):
        for _ in range(8):
            linalg.gmres(A, rhs(A), maxiter=1)
    one_factor = weir.config.cache_info().size

    # The checked solve adds a second factor, with partial pivoting.
    weir.spsolve(A, rhs(A))
    assert weir.config.cache_info().size > 2 * one_factor


def test_some_calls_are_only_timed() -> None:
    b = rhs(HARD)
    assert_left_to_scipy(lambda: linalg.cg(HARD, b), reasons.ITERATIVE, iterative=False)
    assert_left_to_scipy(lambda: linalg.cg(HARD, b, callback=len), reasons.CALLBACK)
    assert_left_to_scipy(lambda: linalg.cg(linalg.aslinearoperator(HARD), b), reasons.OPERATOR)
    assert_left_to_scipy(lambda: linalg.minres(HARD, b, shift=1e-7), reasons.UNSUPPORTED)


def test_an_error_of_the_preconditioner_is_raised_once() -> None:
    seen = []

    def precondition(residual: np.ndarray) -> None:
        seen.append(residual)
        raise ZeroDivisionError

    M = linalg.LinearOperator(HARD.shape, precondition, dtype=float)
    with pytest.raises(ZeroDivisionError):
        patched(lambda: linalg.cg(HARD, rhs(HARD), M=M))
    assert len(seen) == 1


def test_the_check_compares_with_scipys_iteration() -> None:
    with weir.patch_scipy(iterative=True, check=True) as patch:
        linalg.cg(HARD, rhs(HARD), rtol=1e-8)
    assert 0 < patch.sites[0].difference < 1e-6
