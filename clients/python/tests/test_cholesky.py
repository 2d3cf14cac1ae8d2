"""`weir.cholesky` and `inertia`, compared with NumPy's dense results."""

import pickle
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import numpy as np
import pytest
import scipy.io
from numpy.testing import assert_allclose, assert_array_equal
from scipy import sparse

import weir
from textbook import FAMILIES, backward_error, is_singular, laplacian

SYSTEMS = Path(__file__).parents[3] / "scenarios/systems"
SYMMETRIC = [name for name in FAMILIES if name.startswith(("laplacian", "heat", "network"))]
MESH = laplacian(2, "dirichlet", 400)


@pytest.mark.filterwarnings("ignore::weir.WeirWarning")
@pytest.mark.parametrize("family", SYMMETRIC)
@pytest.mark.parametrize("ordering", ["auto", "natural", "random"])
def test_textbook_matrix_is_the_product_of_its_factors(family, ordering):
    rng = np.random.default_rng(0)
    A = FAMILIES[family](350, rng)
    n = A.shape[0]
    given = {"auto": None, "natural": np.arange(n), "random": rng.permutation(n)}[ordering]
    arguments = {"ordering": given if ordering == "random" else ordering}

    if is_singular(family):
        with pytest.raises(weir.errors.NotPositiveDefinite):
            weir.cholesky(A, **arguments)
        return

    factor = weir.cholesky(A, **arguments)
    if given is not None:
        assert_array_equal(factor.perm, given)
    permuted = A[factor.perm][:, factor.perm]
    L = factor.L
    assert L.format == "csc"
    assert L.has_canonical_format
    assert not sparse.triu(L, 1).nnz
    assert (L.diagonal() > 0).all()

    units = np.sqrt(permuted.diagonal())
    assert abs((L @ L.T - permuted).toarray() / np.outer(units, units)).max() < 1e-14

    b = rng.standard_normal(n)
    assert backward_error(A, b, factor.solve(b)) < 1e-13
    assert backward_error(L, b, factor.solve(b, system="L")) < 1e-13
    assert backward_error(L.T, b, factor.solve(b, system="Lt")) < 1e-13


def test_factor_determinant_and_covariance_match_numpy():
    factor = weir.cholesky(MESH)
    dense = MESH.toarray()
    assert_allclose(factor.L.toarray(), np.linalg.cholesky(dense[factor.perm][:, factor.perm]), atol=1e-14)
    assert factor.logdet() == pytest.approx(np.linalg.slogdet(dense).logabsdet, rel=1e-14)
    root = factor.sample(np.eye(400))
    assert_allclose(root @ root.T, np.linalg.inv(dense), atol=1e-13)
    assert factor.L.nnz < weir.cholesky(MESH, ordering="natural").L.nnz / 1.5


@pytest.mark.parametrize("system", ["A", "L", "Lt"])
def test_right_hand_sides_can_be_blocks_complex_or_sparse(system):
    factor = weir.cholesky(MESH)
    B = np.random.default_rng(0).standard_normal((400, 11))
    X = factor.solve(B, system)
    assert_array_equal(X[:, 10], factor.solve(B[:, 10], system))
    assert_array_equal(factor.solve(sparse.csr_array(B), system), X)
    assert_array_equal(factor.solve(B[:, :5] + 1j * B[:, 5:10], system), X[:, :5] + 1j * X[:, 5:10])
    assert factor.solve(B[:, :0], system).shape == (400, 0)
    assert weir.cholesky(MESH.astype("f")).solve(B.astype("f"), system).dtype == np.float32
    for b in np.ones(399), np.full(400, np.nan):
        with pytest.raises(weir.errors.InvalidSystem):
            factor.solve(b, system)


@pytest.mark.parametrize("format", ["csr", "csc", "coo"])
def test_asymmetric_matrix_is_rejected_unless_a_triangle_is_named(format):
    expected = np.linalg.cholesky(MESH.toarray())
    for triangle, A in ("lower", MESH + 3 * sparse.triu(MESH, 1)), ("upper", sparse.triu(MESH)):
        with pytest.raises(weir.errors.InvalidSystem, match="not symmetric"):
            weir.cholesky(A.asformat(format))
        factor = weir.cholesky(A.asformat(format), ordering="natural", triangle=triangle)
        assert_allclose(factor.L.toarray(), expected, atol=1e-14)
        assert factor.selected_inverse().nnz == MESH.nnz


def test_indefinite_matrix_names_its_row_and_keeps_its_analysis():
    weir.config.clear_cache()
    A = MESH.tolil()
    A[123, 123] = -1
    with pytest.raises(np.linalg.LinAlgError, match="row 123") as caught:
        weir.cholesky(A)
    assert pickle.loads(pickle.dumps(caught.value)).row == caught.value.row == 123
    assert [weir.cholesky(scale * MESH)._method for scale in (1, 2, 2)] == ["refactorized", "refactorized", "reused"]


def test_factorization_is_unchanged_by_later_calls_threads_and_pickling():
    factor = weir.cholesky(MESH)
    z = np.random.default_rng(0).standard_normal(400)
    expected = factor.sample(z)
    with ThreadPoolExecutor(4) as pool:
        samples = list(pool.map(lambda scale: weir.cholesky(scale**2 * MESH).sample(z) * scale, range(1, 40)))
    assert_allclose(samples, np.broadcast_to(expected, (39, 400)), atol=1e-12)
    assert_array_equal(factor.sample(z), expected)
    assert_allclose(pickle.loads(pickle.dumps(factor)).sample(z), expected, atol=1e-12)


def test_empty_matrix_has_an_empty_factor():
    factor = weir.cholesky(sparse.csc_array((0, 0)))
    assert (factor.L.shape, factor.logdet(), factor.solve([], "L").shape) == ((0, 0), 0, (0,))
    assert factor.inverse_diagonal().shape == factor.perm.shape == (0,)


@pytest.mark.parametrize(
    ("arguments", "error"),
    [
        *(
            ({"ordering": ordering}, weir.errors.InvalidOption)
            for ordering in ("amd", None, [0], [1, 1], [-1, 0], [0.0, 1.0])
        ),
        ({"ordering": [2**32, 1]}, weir.errors.InvalidOption),
        ({"triangle": True}, weir.errors.InvalidOption),
        ({"max_memory": 10}, weir.errors.SolveError),
        *(({"A": A}, weir.errors.InvalidSystem) for A in ([[1j]], [[np.nan]], [[1, 2]])),
        *(({"A": A}, weir.errors.NotPositiveDefinite) for A in ([[0]], [[0, 1], [1, 0]], [[1, 1], [1, 1]])),
    ],
)
def test_invalid_argument_raises_a_typed_error(arguments, error):
    with pytest.raises(error):
        weir.cholesky(**{"A": np.eye(2), **arguments})


def dense_inertia(A):
    eigenvalues = np.linalg.eigvalsh(A)
    return (eigenvalues > 0).sum(), (eigenvalues < 0).sum(), 0


@pytest.mark.filterwarnings("ignore::weir.WeirWarning")
@pytest.mark.parametrize("unit", [1, 1j])
def test_inertia_of_random_matrices_matches_their_eigenvalues(unit):
    rng = np.random.default_rng(0)
    for n in rng.integers(1, 120, 150):
        # Small integers cancel, so that pivots are exactly 0.
        A = np.triu((rng.random((n, n)) < 6 / n) * rng.choice([1, -1, 2 * unit], (n, n)), 1)
        A = A + A.conj().T + np.diag(rng.choice([0, 1, -1], n)) * rng.integers(2)
        if np.linalg.matrix_rank(A) == n:
            assert weir.splu(A).inertia == dense_inertia(A)
        else:
            with pytest.raises(weir.errors.SolveError):
                weir.splu(A).inertia


@pytest.mark.filterwarnings("ignore::weir.WeirWarning")
@pytest.mark.parametrize("regularization", [1e-4, 1e-8, 1e-12])
def test_inertia_of_an_interior_point_system_is_that_of_its_blocks(regularization):
    rng = np.random.default_rng(0)
    for spread in range(9):
        H = sparse.diags_array(regularization + 10 ** rng.uniform(-spread, spread, 300))
        J = sparse.random_array((120, 300), density=0.02, rng=rng) + sparse.eye_array(120, 300)
        A = sparse.block_array([[-H, J.T], [J, regularization * sparse.eye_array(120)]])
        assert weir.splu(A).inertia == (120, 300, 0)


@pytest.mark.parametrize("name", ["ieee118", "case300", "case1354pegase"])
def test_power_grid_has_a_cholesky_factor_exactly_if_it_has_no_negative_eigenvalue(name):
    A = scipy.io.mmread(SYSTEMS / f"{name}.mtx")
    inertia = weir.splu(A).inertia
    assert inertia == dense_inertia(A.toarray())
    if inertia.negative:
        with pytest.raises(weir.errors.NotPositiveDefinite):
            weir.cholesky(A)
    else:
        assert weir.cholesky(A).logdet() == pytest.approx(np.linalg.slogdet(A.toarray()).logabsdet)


@pytest.mark.parametrize("A", [[[1, 2], [3, 4]], [[1, 1j], [1j, 1]]])
def test_inertia_needs_a_symmetric_or_hermitian_matrix(A):
    with pytest.raises(weir.errors.InvalidSystem):
        weir.splu(A).inertia


def normal_matrix(dtype, weights):
    """Return ``Xᴴ W X``, whose mirrored entries are rounded differently."""
    rng = np.random.default_rng(0)
    X = sparse.random_array((len(weights), 40), density=0.1, format="csr", dtype=dtype, rng=rng)
    A = X.conj().T @ sparse.diags_array(weights.astype(np.float32)) @ X
    assert A.dtype == dtype
    assert (A != A.conj().T).nnz
    return A


@pytest.mark.parametrize("convert", [sparse.csr_array, sparse.csc_matrix, sparse.coo_array, sparse.csr_array.toarray])
@pytest.mark.parametrize("rows", [200, 200_000])
def test_cholesky_judges_symmetry_at_the_precision_of_the_matrix(rows, convert):
    A = normal_matrix(np.float32, np.random.default_rng(1).uniform(0.1, 10, rows)).tocsr()
    factor = weir.cholesky(convert(A))
    assert factor.logdet() == pytest.approx(np.linalg.slogdet(A.toarray().astype(float)).logabsdet)
    assert pickle.loads(pickle.dumps(factor)).logdet() == pytest.approx(factor.logdet(), rel=1e-13)
    with pytest.raises(weir.errors.InvalidSystem):
        weir.cholesky(convert(A.astype(float)))

    A[7, 7] *= 2
    skew = sparse.csr_array(([1e-3 * A[7, 7]], ([7], [9])), A.shape, np.float32)
    for compute in weir.cholesky, lambda matrix: weir.splu(matrix).inertia:
        with pytest.raises(weir.errors.InvalidSystem, match=r"7, 9|9, 7"):
            compute(convert(A + skew))


@pytest.mark.parametrize("dtype", [np.float32, np.complex64])
def test_inertia_judges_symmetry_at_the_precision_of_the_matrix(dtype):
    A = normal_matrix(dtype, np.random.default_rng(1).standard_normal(2_000))
    assert weir.splu(A).inertia == dense_inertia(A.toarray())


def test_rounding_error_whose_mirror_is_not_stored_is_no_asymmetry():
    A = sparse.csr_array(np.array([[4, 1e-7], [0, 1]], np.float32))
    assert weir.cholesky(A).selected_inverse().nnz == 3
    assert weir.splu(A).inertia == (2, 0, 0)
