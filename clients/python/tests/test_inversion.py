"""Selected inversion and batches, compared with dense results and with Foster's theorem."""

from pathlib import Path

import numpy as np
import pytest
import scipy.io
from numpy.testing import assert_allclose, assert_array_equal
from scipy import sparse

import weir
from sweep import sample_or_full
from textbook import FAMILIES, is_singular, laplacian

SYSTEMS = Path(__file__).parents[3] / "scenarios/systems"
CASES = Path(__file__).parents[3] / "tests/it/cases"
GRIDS = sorted(path for path in SYSTEMS.glob("*.mtx") if not path.stem.endswith("_b"))


def check_selections(factor, A, inverse, tolerance):
    """Compare with the dense `inverse`. `tolerance` is a number, or has one for each entry."""
    tolerance = np.broadcast_to(tolerance, A.shape)
    assert (abs(factor.inverse_diagonal() - inverse.diagonal()) <= tolerance.diagonal()).all()
    for transposed in False, True:
        Z = factor.selected_inverse(transposed_pattern=transposed)
        pattern = (A.T if transposed else A).asformat(A.format).sorted_indices()
        assert (Z.format, Z.dtype) == (A.format, A.dtype)
        assert_array_equal(Z.indptr, pattern.indptr)
        assert_array_equal(Z.indices, pattern.indices)
        Z = Z.tocoo()
        assert (abs(Z.data - inverse[Z.coords]) <= tolerance[Z.coords]).all()


def first_order_bound(A, inverse):
    """Return how much the inverse can change if the entries of `A` change in their 12th digit."""
    return 1e-12 * (abs(inverse) @ abs(A) @ abs(inverse) + abs(inverse).max(axis=0) * 1e-3)


@pytest.mark.filterwarnings("ignore:the matrix is nearly singular")
@pytest.mark.parametrize("family", [name for name in FAMILIES if not is_singular(name)])
def test_textbook_matrix_has_the_entries_of_the_dense_inverse(family):
    A = FAMILIES[family](350, np.random.default_rng(0))
    inverse = np.linalg.inv(A.toarray())
    # Without a step of refinement, LAPACK's inverse of a badly scaled matrix can miss the bound.
    inverse += inverse @ (np.eye(A.shape[0]) - A @ inverse)
    check_selections(weir.splu(A), A, inverse, first_order_bound(A, inverse))


@pytest.mark.parametrize("unit", [1, 1j])
@pytest.mark.parametrize("array_class", [sparse.csr_array, sparse.csc_array])
def test_random_patterns_that_need_a_matching_or_pivoting(unit, array_class):
    rng = np.random.default_rng(0)
    for n in rng.integers(1, 90, 40):
        dense = (rng.random((n, n)) < rng.uniform(0, 8) / n) * rng.choice([1, -unit], (n, n))
        dense = dense + np.eye(n)[rng.permutation(n)]
        if np.linalg.matrix_rank(dense) == n:
            A = array_class(dense)
            inverse = np.linalg.inv(dense)
            check_selections(weir.splu(A), A, inverse, 1e-10 * abs(inverse).max() ** 2)


def check_in_units(B, rows, cols):
    """Check the inverse of `B` after scaling its rows and columns. The tolerance is in the units of `B`."""
    A = sparse.csc_array(rows[:, None] * B * cols)
    inverse = np.linalg.inv(B)
    units = np.outer(cols, rows)
    weir.config.clear_cache()
    check_selections(weir.splu(A), A, inverse / units, 1e-8 * abs(inverse).max() / units)


@pytest.mark.filterwarnings("ignore:the matrix is nearly singular")
def test_inverse_does_not_depend_on_the_units_of_rows_and_columns():
    check_in_units([[-3, -3, 1], [2, 2, 0], [0, 3, 3]], np.array([1e-3, 1e-17, 1e-10]), np.array([1e17, 1e-8, 1e9]))

    unconverged_equilibrations = 44_855, 65_026, 69_218
    for seed in *unconverged_equilibrations, *range(sample_or_full(300, 20_000)):
        rng = np.random.default_rng(seed)
        n = rng.choice([2, 3, 3, 4, 5, 6, 8, 12, 30])
        B = rng.integers(-3, 4, (n, n)) * (rng.random((n, n)) < rng.uniform(1, 6) / n) + np.eye(n)[rng.permutation(n)]
        if seed % 4 == 0:
            B = B * rng.choice([1, 1j], (n, n))
        if np.linalg.matrix_rank(B) == n:
            rows, cols = 10.0 ** rng.integers(-20, 21, (2, n))
            check_in_units(B, rows, cols)


@pytest.mark.parametrize("path", GRIDS, ids=lambda path: path.stem)
def test_effective_resistances_of_a_grid_obey_fosters_theorem(path):
    A = sparse.csc_array(scipy.io.mmread(path))
    lu = weir.splu(A)
    Z = lu.selected_inverse()
    variances = Z.diagonal()
    assert_array_equal(lu.inverse_diagonal(), variances)

    # The sum of conductance times effective resistance over all edges, including those to the ground, is n.
    edges = sparse.triu(A, 1).tocoo()
    resistances = variances[edges.row] + variances[edges.col] - 2 * Z[edges.row, edges.col]
    assert -edges.data @ resistances + A.sum(axis=1) @ variances == pytest.approx(A.shape[0], rel=1e-9)

    columns = np.random.default_rng(0).choice(A.shape[0], 20)
    expected = sparse.linalg.splu(A).solve(sparse.eye_array(A.shape[0], format="csc")[:, columns].toarray())
    assert_allclose(Z[:, columns].toarray(), expected * (A[:, columns] != 0).toarray(), rtol=1e-8, atol=1e-12)


@pytest.mark.parametrize("factorize", [weir.splu, weir.cholesky])
def test_explicit_zeros_select_entries_whatever_the_cache_holds(factorize):
    A = laplacian(2, "dirichlet", 400).tocoo()
    padded = sparse.csr_array((np.r_[A.data, 0, 0], (np.r_[A.row, 0, 7], np.r_[A.col, 399, 250])))
    inverse = np.linalg.inv(A.toarray())
    for matrix in padded, A.tocsr(), padded, padded.astype("f"), A.tocsc():
        check_selections(factorize(matrix), matrix, inverse, 1e-13 if matrix.dtype == "d" else 1e-7)


def check_pattern(factor, pattern, is_selected, inverse, tolerance=1e-12):
    """Check that `pattern` selects exactly the entries `is_selected` of the dense `inverse`."""
    for transposed in False, True:
        Z = factor.selected_inverse(pattern, transposed_pattern=transposed)
        assert Z.has_canonical_format
        assert Z.dtype == inverse.dtype
        Z = Z.tocoo()
        is_stored = np.zeros(Z.shape, bool)
        is_stored[Z.coords] = True
        assert_array_equal(is_stored, is_selected.T if transposed else is_selected)
        assert_allclose(Z.data, inverse[Z.coords], rtol=0, atol=tolerance * abs(inverse).max(initial=0))


def example(kind):
    """Return a matrix with 144 rows, and the function that factorizes it."""
    rng = np.random.default_rng(0)
    mesh = sparse.csr_array(laplacian(2, "dirichlet", 144))
    skew = sparse.random_array(mesh.shape, density=0.01, rng=rng)
    matrices = {
        "cholesky": mesh,
        "indefinite": mesh - 1.1 * sparse.eye_array(144),
        "nonsymmetric": mesh + skew,
        "complex": mesh + 1j * skew,
        "complex symmetric": mesh + 1j * sparse.eye_array(144),
        "permuted": (mesh + skew)[rng.permutation(144)],
        "triangular": sparse.tril(mesh),
        "disconnected": sparse.block_diag([mesh[:72, :72]] * 2),
    }
    return matrices[kind], weir.cholesky if kind == "cholesky" else weir.splu


@pytest.mark.parametrize("format", ["csr", "csc"])
@pytest.mark.parametrize(
    "kind",
    [
        "cholesky",
        "indefinite",
        "nonsymmetric",
        "complex",
        "complex symmetric",
        "permuted",
        "triangular",
        "disconnected",
    ],
)
def test_pattern_selects_entries_inside_and_outside_the_fill(kind, format):
    A, factorize = example(kind)
    factor = factorize(A.asformat(format))
    inverse = np.linalg.inv(A.toarray())
    draws = np.random.default_rng(1).random(A.shape)
    for is_selected in np.triu(A.toarray() != 0), *(draws < density for density in (0, 0.0005, 0.02, 1)):
        check_pattern(factor, sparse.csr_array(is_selected), is_selected, inverse, 1e-10)
    assert factor.selected_inverse(np.eye(144)).format == format
    check_selections(factor, A.asformat(format), inverse, 1e-10 * abs(inverse).max())


@pytest.mark.parametrize("dtype", ["f", "d"])
@pytest.mark.parametrize("factorize", [weir.splu, weir.cholesky])
def test_pattern_is_what_a_sparse_array_stores_or_the_nonzeros_of_a_dense_one(factorize, dtype):
    A = sparse.csr_array(laplacian(1, "dirichlet", 5)).astype(dtype)
    inverse = np.linalg.inv(A.toarray())
    stored = sparse.coo_array(([0.0, 1, -1, np.nan], ([4, 0, 0, 2], [1, 3, 3, 2])), A.shape)
    is_selected = np.zeros(A.shape, bool)
    is_selected[stored.coords] = True
    for pattern in stored, stored.tocsc(), sparse.csr_matrix(stored), is_selected, (3 * is_selected).tolist():
        check_pattern(factorize(A), pattern, is_selected, inverse, 100 * np.finfo(dtype).eps)
    assert stored.nnz == 4


@pytest.mark.parametrize("factorize", [weir.splu, weir.cholesky])
def test_empty_matrix_has_an_empty_selection(factorize):
    empty = sparse.csr_array((0, 0))
    assert factorize(empty).selected_inverse(empty).shape == (0, 0)


@pytest.mark.parametrize("pattern", [np.eye(3), sparse.eye_array(2, 3), [1, 1], [[1], [1, 1]], True, "all"], ids=repr)
def test_pattern_of_another_shape_is_rejected(pattern):
    with pytest.raises(weir.errors.InvalidOption):
        weir.splu(np.eye(2)).selected_inverse(pattern)


def test_variances_of_predictions_match_solves():
    A = laplacian(2, "dirichlet", 2_500)
    rng = np.random.default_rng(0)
    C = sparse.random_array((40, 2_500), density=0.002, format="csr", rng=rng, data_sampler=rng.standard_normal)
    Z = weir.cholesky(A).selected_inverse(abs(C).T @ abs(C))
    expected = (C @ sparse.linalg.splu(A.tocsc()).solve(C.T.toarray())).diagonal()
    assert_allclose((C @ Z).multiply(C).sum(axis=1), expected, rtol=1e-10)


@pytest.mark.filterwarnings("error")
def test_ill_conditioned_definite_matrix_needs_no_solves():
    """Platzman's model of the oceans, from the Harwell-Boeing collection, has a condition number of 2e11."""
    A = sparse.load_npz(CASES / "plat362.npz")
    diagonal = weir.cholesky(sparse.block_diag([A] * 40)).inverse_diagonal()
    assert_allclose(diagonal, np.tile(np.linalg.inv(A.toarray()).diagonal(), 40), rtol=1e-4)


@pytest.mark.filterwarnings("error")
@pytest.mark.parametrize("shift", [0.5, 0.5 + 0.01j])
def test_large_indefinite_mesh_has_six_digits_without_solves(shift):
    # The eigenvectors of the mesh are products of sines. `squares` has the squared entries of one factor.
    modes = np.pi * np.arange(1, 101) / 101
    line_eigenvalues = 2 - 2 * np.cos(modes)
    eigenvalues = np.add.outer(line_eigenvalues, line_eigenvalues) - shift
    squares = np.sin(np.outer(np.arange(1, 101), modes)) ** 2 * 2 / 101
    expected = (squares @ (1 / eigenvalues) @ squares.T).ravel()
    lu = weir.splu(laplacian(2, "dirichlet", 10_000) - shift * sparse.eye_array(10_000))
    assert_allclose(lu.inverse_diagonal(), expected, atol=1e-6 * abs(expected).max())


def test_unit_vectors_are_solved_although_no_pivots_give_a_small_componentwise_error():
    """The KKT matrix of a quadratic program from the collection of Maros and Mészáros."""
    A = sparse.load_npz(CASES / "qp_QSHIP12L.npz").tocsr()
    b = sparse.eye_array(A.shape[0], format="csr")[:16].toarray()
    x = weir.solve_batch(A.data, A.indices, A.indptr, b)
    assert abs(A @ x.T - b.T).max() < 1e-12 * abs(x).max()


@pytest.mark.filterwarnings("error")
def test_slow_solves_are_announced_before_they_start():
    A = laplacian(2, "dirichlet", 22_500)
    weir.config.clear_cache()
    weir.cholesky(A)
    factor = weir.cholesky(A, max_memory=1.2 * weir.config.cache_info().size)
    with pytest.raises(weir.WeirWarning, match=r"one solve for each row.*memory limit"):
        factor.inverse_diagonal()


def test_matrix_that_is_singular_to_working_precision_has_no_inverse():
    with pytest.warns(weir.WeirWarning):
        lu = weir.splu(0.1 * laplacian(2, "neumann", 100))
    with pytest.raises(weir.SingularMatrix):
        lu.inverse_diagonal()


SECOND_ROW = slice(4, 8)
"""Its values in a matrix of `random_batch`."""


def random_batch(rng, shape, dtype="d"):
    """Return the values, the indices, the pointers and the dense matrices of a batch with duplicates.

    Each matrix has 9 rows of 4 entries. The last entry of a row is large, and on the diagonal.
    """
    indices = np.c_[rng.integers(9, size=(9, 3)), np.arange(9)].ravel()
    data = rng.standard_normal((*shape, 36)) + np.tile([0, 0, 0, 6], 9)
    if dtype in "FD":
        data = data * np.exp(1j * rng.random(data.shape))
    data = data.astype(dtype)

    dense = np.zeros((*shape, 9, 9), "D")
    np.add.at(dense, (..., np.repeat(np.arange(9), 4), indices), data)
    return data, indices, np.arange(0, 37, 4), dense


@pytest.mark.parametrize("types", ["dd", "ff", "fd", "dD", "Dd", "FF"])
@pytest.mark.parametrize("shapes", [((), ()), ((5,), (5,)), ((5,), ()), ((), (11,)), ((1, 3), (4, 1)), ((0,), ())])
def test_batch_broadcasts_like_numpy(types, shapes):
    rng = np.random.default_rng(0)
    matrix_type, b_type = types
    matrix_batch, b_batch = shapes
    data, indices, indptr, dense = random_batch(rng, matrix_batch, matrix_type)
    b = rng.standard_normal((*b_batch, 9)).astype(b_type) * (1 - 2j if b_type in "FD" else 1)
    x = weir.solve_batch(data, indices, indptr, b)
    assert x.dtype == np.result_type(data, b)
    assert_allclose(x, np.linalg.solve(dense, b[..., None])[..., 0], atol=100 * np.finfo(x.dtype).eps)


@pytest.mark.parametrize("position", [0, 2])
def test_one_bad_system_does_not_affect_the_rest_of_its_batch(position):
    rng = np.random.default_rng(0)
    data, indices, indptr, dense = random_batch(rng, (4, 1))
    b = rng.standard_normal((3, 9))
    expected = np.linalg.solve(dense, b[..., None])[..., 0].real

    # One matrix and one right-hand side are not finite.
    data[position, 0, 5] = np.nan
    b[1, 3] = np.nan
    expected[position] = np.nan
    expected[:, 1] = np.nan
    assert_allclose(weir.solve_batch(data, indices, indptr, b), expected, atol=1e-14)

    data[position, 0, SECOND_ROW] = 0
    with pytest.raises(weir.SingularMatrix, match=f"position {position}, 0 "):
        weir.solve_batch(data, indices, indptr, b)


@pytest.mark.parametrize("dtype", ["d", "F"])
@pytest.mark.parametrize("positions", [[0], [1, 2, 4], [0, 1, 2, 3, 4]])
def test_singular_matrices_of_a_batch_can_give_nan(positions, dtype):
    rng = np.random.default_rng(0)
    data, indices, indptr, dense = random_batch(rng, (5,), dtype)
    b = rng.standard_normal((2, 1, 9))
    expected = np.linalg.solve(dense, b[..., None])[..., 0]
    data[positions, SECOND_ROW] = 0
    expected[:, positions] = np.nan
    assert_allclose(weir.solve_batch(data, indices, indptr, b, singular="nan"), expected, atol=1e-13)
    with pytest.raises(weir.errors.InvalidOption):
        weir.solve_batch(data, indices, indptr, b, singular="ignore")


@pytest.mark.parametrize(
    "changes",
    [{"data": [1]}, {"indices": [0, 2]}, {"indices": [0.0, 1.0]}, {"indptr": [0, 2, 1]}, {"indptr": []}, {"b": [1]}],
    ids=str,
)
def test_invalid_batch_is_rejected(changes):
    with pytest.raises(weir.errors.InvalidSystem):
        weir.solve_batch(**{"data": [1, 1], "indices": [0, 1], "indptr": [0, 1, 2], "b": [1, 1], **changes})
