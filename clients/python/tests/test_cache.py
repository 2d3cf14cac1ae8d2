"""The drop-ins reuse what they can, and that never changes an answer."""

import multiprocessing
import os
import subprocess
import sys
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from typing import Any

import numpy as np
import pytest
from scipy import sparse
from scipy.sparse import linalg

import textbook
import weir

A = textbook.heat_step(2, 1.0, 2_500).tocsr()
b = np.random.default_rng(0).random(2_500)


@pytest.fixture(autouse=True)
def empty_cache() -> Iterator[None]:
    limit = weir.config.cache_info().limit
    weir.config.set_cache_limit(1 << 30)
    yield
    weir.config.set_cache_limit(limit)


def assert_solves(matrix: Any, rhs: np.ndarray, x: np.ndarray, tolerance: float = 1e-13) -> None:
    assert (abs(rhs - matrix @ x) <= tolerance * (abs(matrix) @ abs(x) + abs(rhs))).all()


def methods(*matrices: Any, rhs: np.ndarray = b) -> list[str]:
    """Solve with each matrix, check the componentwise backward error, and return how it was solved."""
    found: list[str] = []
    for matrix in matrices:
        with weir.patch_scipy() as patch:
            truncated = rhs[: matrix.shape[0]]
            assert_solves(matrix, truncated, linalg.spsolve(matrix, truncated))
        found += patch.sites[0].methods
    return found


def without_edge(matrix: Any, row: int) -> Any:
    result = matrix.copy()
    result[row, row + 1] = result[row + 1, row] = 0
    result.eliminate_zeros()
    return result


def test_contents_decide_what_is_reused() -> None:
    changing = A.copy()
    assert methods(changing, A.tocsc()) == ["factorized", "reused"]
    changing[7, 7] += 1
    assert methods(changing) == ["updated"]
    changing.data *= 2
    assert methods(changing, 1j * A, 1j * A, 2j * A) == ["refactorized", "factorized", "reused", "refactorized"]


def test_dropped_zeros_reuse_the_analysis() -> None:
    found = methods(*(row * without_edge(A, row) for row in range(1, 12)))
    assert set(found[2:]) == {"refactorized"}


def test_alternating_systems_keep_their_factors() -> None:
    cycle = [A, 2 * A, 3 * A, *(A[:size, :size] for size in range(100, 106))]
    methods(*cycle, *cycle)
    for step in range(3):
        assert methods(*cycle, (4 + step) * A)[:2] == ["reused"] * 2
    assert set(methods(*cycle)) == {"reused"}


def test_a_sequence_with_one_pattern_needs_one_entry() -> None:
    methods(A)
    size = weir.config.cache_info().size
    methods(*(step * A for step in range(2, 20)))
    assert weir.config.cache_info().size == size > 0


def test_an_update_leaves_no_trace_of_the_old_entries() -> None:
    coupled = sparse.block_diag([A, A], "lil")
    coupled[2_499, 2_500] = coupled[2_500, 2_499] = -0.7
    coupled = coupled.tocsr()
    rhs = np.r_[1e60 * b, b]
    assert methods(coupled, without_edge(coupled, 2_499), rhs=rhs) == ["factorized", "updated"]


def test_padding_does_not_show_in_the_factors_of_scipy() -> None:
    smaller = without_edge(A, 7).tocsc()
    weir.splu(A)
    assert weir.splu(2 * smaller).nnz == linalg.splu(2 * smaller).nnz


def test_a_returned_factorization_never_changes() -> None:
    lu = weir.splu(A)
    before = lu.solve(b)
    methods(without_edge(A, 3), 2 * A)
    weir.config.clear_cache()
    assert weir.config.cache_info().size == 0
    assert np.array_equal(lu.solve(b), before)


@pytest.mark.parametrize("seed", range(10))
def test_random_sequences_match_dense_solves(seed: int) -> None:
    rng = np.random.default_rng(seed)
    dense = A[:120, :120].toarray()
    if seed % 2 == 1:
        dense = dense[rng.permutation(120)]
    if seed % 3 == 2:
        dense = dense * 1j

    for _ in range(60):
        # Some values change for good, and one entry may be added for this step only.
        positions = rng.permutation(np.argwhere(dense))
        rows, cols = positions[: rng.choice([0, 1, 3, 200])].T
        dense[rows, cols] *= rng.choice([-1, 0.5, 2], len(rows))
        current = dense.copy()
        current[rng.integers(120), rng.integers(120)] += rng.integers(2)

        if (condition := np.linalg.cond(current)) < 1e10:
            lu = weir.splu(sparse.csc_array(current))
            expected = np.linalg.solve(current.T, b[:120])
            assert abs(lu.solve(b[:120], "T") - expected).max() < 1e-14 * condition * abs(expected).max()
            np.testing.assert_allclose(lu.slogdet(), np.linalg.slogdet(current), atol=1e-10 * condition)


def test_a_pattern_with_much_less_fill_gets_its_own_analysis() -> None:
    linked = (A + sparse.random_array(A.shape, density=2e-4, rng=0) / 9).tocsr()
    found = methods(linked, *(step * A for step in range(1, 9)))
    assert found[1] == found[-1] == "refactorized"
    assert found.count("factorized") == 2


def chain(n: int, heads: np.ndarray, tails: np.ndarray, leak: float = 1e-4) -> Any:
    """Return the Laplacian of a chain with shortcuts, plus `leak` on the diagonal."""
    links = sparse.coo_array((np.ones(n - 1 + len(heads)), (np.r_[0 : n - 1, heads], np.r_[1:n, tails])), (n, n))
    return (sparse.diags_array((links + links.T).sum(1) + leak) - links - links.T).tocsc()


def test_changing_subsets_of_a_pattern_with_much_fill_stop_using_its_analysis() -> None:
    rng = np.random.default_rng(0)
    ends = rng.integers(2_500, size=(2, 1_100))
    methods(chain(2_500, *ends))
    subsets = [chain(2_500, *ends[:, rng.integers(1_100, size=10)]) for _ in range(8)]
    found = methods(*subsets)
    assert found[0] == "refactorized"
    assert "factorized" in found[:5]


@pytest.mark.filterwarnings("ignore::weir.WeirWarning", "ignore::scipy.sparse.linalg.MatrixRankWarning")
@pytest.mark.parametrize("spread", [0, 1], ids=["constant null vector", "varying null vector"])
def test_regular_matrices_are_refactorized_between_singular_ones(spread: int) -> None:
    rng = np.random.default_rng(0)
    laplacian = textbook.laplacian(2, "neumann", 2_500)
    scales = sparse.diags_array(1 + spread * rng.random(2_500))
    singular = [(step * scales @ laplacian @ scales).tocsr() for step in (0.1, 0.3, 0.7)]
    found: list[str] = []
    for matrix in singular[0], singular[1], A, singular[2], 3 * A:
        with weir.patch_scipy() as patch:
            linalg.spsolve(matrix, b)
        found += patch.sites[0].methods
    # A constant null vector is found without an analysis.
    assert found == ["scipy", "scipy", "refactorized" if spread else "factorized", "scipy", "refactorized"]


@pytest.mark.filterwarnings("ignore::weir.WeirWarning")
def test_entries_of_very_different_sizes_give_backward_stable_solutions() -> None:
    rng = np.random.default_rng(0)
    rhs = b[:144]
    for _ in range(400):
        matrix = textbook.laplacian(2, "dirichlet", 144).tocsc()
        matrix.data *= 10 ** rng.uniform(-8, 8, matrix.nnz)
        lu = weir.splu(matrix)
        for oriented, x in ((matrix, lu.solve(rhs)), (matrix.T, lu.solve(rhs, "T"))):
            assert abs(rhs - oriented @ x).max() < 1e-13 * abs(matrix).max() * abs(x).max()


def test_a_pipe_network_is_refactorized_with_its_pivots() -> None:
    rng = np.random.default_rng(0)
    n = 500
    ends = np.r_[1:n, rng.integers(30, n, 30)]
    nodes = sparse.eye_array(n, format="csr")[:, 1:]
    order = rng.permutation(n - 1 + len(ends))
    incidence = nodes[ends] - nodes[(ends - rng.integers(1, 30, len(ends))).clip(0)]
    resistances = rng.lognormal(0, 1, len(ends))

    blocks = ([[None, incidence.T], [incidence, sparse.diags_array(k * resistances)]] for k in range(1, 6))
    found = methods(*(sparse.block_array(layout, format="csr")[order] for layout in blocks))
    assert found == ["factorized"] + ["refactorized"] * 4


def test_an_iteration_resolves_tiny_entries_and_unrelated_units() -> None:
    rng = np.random.default_rng(0)
    n = 6_000
    matrix = (30 * sparse.eye_array(n) - sparse.random_array((n, n), density=6 / n, rng=rng)).tocsr()
    assert methods(matrix, rhs=np.eye(1, n)[0]) == ["iterated"]
    assert methods(sparse.block_diag([matrix] * 2, "csr"), rhs=np.repeat([1e15, 1], n)) == ["iterated"]


def test_an_iteration_that_falls_short_is_followed_by_a_factorization() -> None:
    rng = np.random.default_rng(0)
    n = 2_500
    entries = sparse.random_array((n, n), density=6 / n, rng=rng)
    assert methods((entries + entries.T + sparse.eye_array(n)).tocsr()) == ["factorized"]


@pytest.mark.filterwarnings("ignore::weir.WeirWarning")
def test_the_memory_limit_holds() -> None:
    weir.config.set_cache_limit(1_000_000)
    for side in (*range(20, 30), 90):
        for matrix in (textbook.heat_step(2, 1.0, side**2), 0.1 * textbook.laplacian(2, "neumann", side**2)):
            weir.spsolve(matrix, np.ones(side**2))
            assert 0 < weir.config.cache_info().size <= 1_000_000
    weir.config.set_cache_limit(0)
    assert methods(A, A) == ["factorized"] * 2
    with pytest.raises(weir.errors.InvalidOption):
        weir.config.set_cache_limit(-1)


def test_the_environment_turns_the_cache_off() -> None:
    program = """if True:
        import weir
        weir.splu([[1]])
        assert weir.config.cache_info() == (0, 0)
    """
    subprocess.run([sys.executable, "-c", program], env=os.environ | {"WEIR_CACHE": "0"}, check=True)


def solve_multiple(step: int) -> None:
    matrix = (1 + step % 5) * without_edge(A, step % 3)
    assert_solves(matrix, b, weir.spsolve(matrix, b))


@pytest.mark.posix
def test_threads_and_forked_processes_solve_concurrently() -> None:
    with ThreadPoolExecutor(4) as threads:
        pending = threads.map(solve_multiple, range(300))
        with multiprocessing.get_context("fork").Pool(4) as processes:
            processes.map_async(solve_multiple, range(20)).get(60)
        list(pending)
