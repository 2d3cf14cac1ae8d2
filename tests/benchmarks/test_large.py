"""Tests that the benchmark of large systems measures what it claims, at tiny sizes. No test asserts a speed."""

from pathlib import Path

import numpy as np
import pytest
from scipy import sparse
from scipy.sparse import linalg

import large
from peers import large_systems, systems
from peers.large_solvers import MatrixType, Problem, RefinedCholmod, RefinedPardiso

TINY_SIZES = {"block": 3, "pipe": 6, "grid": 5}
SADDLE_POINTS = ("stokes", "darcy", "oseen", "staggered-stokes")


def matrix_type_of(A: sparse.csr_array) -> MatrixType:
    asymmetry = abs(A - A.T).max()
    if asymmetry:
        assert asymmetry > 0.01 * abs(A).max()
        return MatrixType.NONSYMMETRIC
    if A.diagonal().min() <= 0:
        return MatrixType.INDEFINITE

    # Without pivoting, the pivots have the signs of the eigenvalues.
    factor = linalg.splu(A.tocsc(), diag_pivot_thresh=0, options={"SymmetricMode": True})
    return MatrixType.DEFINITE if factor.U.diagonal().min() > 0 else MatrixType.INDEFINITE


@pytest.mark.parametrize("family", large.SIZES)
def test_each_system_is_regular_and_has_the_stated_type(family: str) -> None:
    kind, domain = family.split("/")
    A = large_systems.build(f"{family}-{TINY_SIZES[domain]}")
    exact = np.random.default_rng(0).uniform(1, 2, A.shape[0])

    assert matrix_type_of(A) is large.MATRIX_TYPES[kind]
    np.testing.assert_allclose(linalg.spsolve(A, A @ exact), exact, rtol=1e-6)
    assert (A.diagonal() == 0).any() == (kind in SADDLE_POINTS)


@pytest.mark.parametrize("solver_class", [RefinedPardiso, RefinedCholmod])
def test_peers_count_the_operations_of_a_dense_cholesky_factorization(solver_class: type) -> None:
    order = 600
    A, _ = systems.canonical(sparse.csr_array(np.eye(order) + 1))
    solver = solver_class(Problem(A, MatrixType.DEFINITE))
    solver.solve()
    assert solver.operations() == pytest.approx(order**3 / 3, rel=0.3)


def test_every_solver_is_measured_and_weir_counts_operations_like_cholmod(tmp_path: Path) -> None:
    file = tmp_path / "dense.npz"
    A, _ = systems.canonical(sparse.csr_array(600 * np.eye(600) + 1))
    sparse.save_npz(file, A)

    result = large.compare(file, MatrixType.DEFINITE, threads=2)
    assert "wall time on 2 threads. No solver failed." in large.markdown({"row": result})
    assert large.figure(result, "splu", "gflop") == pytest.approx(large.figure(result, "CHOLMOD", "gflop"), rel=0.1)


def test_a_wrong_answer_is_reported_as_a_failure(tmp_path: Path) -> None:
    file = large_systems.cached_file("oseen/pipe-6", tmp_path)

    # With the wrong type, PARDISO reads only the upper triangle.
    measurement = large.measure("PARDISO", file, MatrixType.INDEFINITE, threads=1)
    result = {"unknowns": 1, "threads": 1, "solvers": {"PARDISO": measurement}}
    assert "PARDISO in `row` (backward error" in large.markdown({"row": result})
