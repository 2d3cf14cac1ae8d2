"""`weir.slogdet`, compared with NumPy and with known eigenvalues."""

import numpy as np
import pytest
from scipy import sparse

import weir


@pytest.mark.parametrize("unit", [1, 1j])
def test_random_matrices_match_numpy(unit):
    rng = np.random.default_rng(0)
    for n in rng.integers(1, 120, 60):
        # Entries of equal size cancel, so that some of these matrices need partial pivoting.
        A = (rng.random((n, n)) < 8 / n) * rng.choice([1, -unit], (n, n)) + np.eye(n)[rng.permutation(n)]
        expected = np.linalg.slogdet(A) if np.linalg.matrix_rank(A) == n else (0, -np.inf)
        found = weir.slogdet(sparse.csc_array(A))
        assert found == pytest.approx(tuple(expected), abs=1e-8)
        assert isinstance(found[0], complex if unit == 1j else float)


@pytest.mark.parametrize("shift", [0, -0.3, 0.5j])
def test_determinant_of_a_mesh_is_the_product_of_its_eigenvalues(shift):
    line = sparse.diags_array([-1.0, 2.0, -1.0], offsets=[-1, 0, 1], shape=(60, 60))
    modes = 2 - 2 * np.cos(np.pi * np.arange(1, 61) / 61)
    eigenvalues = np.add.outer(modes, modes) + shift
    lu = weir.splu(sparse.kronsum(line, line) + shift * sparse.eye_array(3600))
    expected = np.prod(eigenvalues / abs(eigenvalues)), np.log(abs(eigenvalues)).sum()
    assert lu.slogdet() == pytest.approx(expected, abs=1e-7)


@pytest.mark.parametrize("scale", [1e-200, 1e200, 1e-200j, 1e200j])
def test_extreme_entries_do_not_overflow(scale):
    A = scale * np.array([[1, 2, 0], [3, 1, 1], [0, 1, 4]])
    assert weir.slogdet(A) == pytest.approx(tuple(np.linalg.slogdet(A)))


@pytest.mark.parametrize("offset", [1, -1])
@pytest.mark.parametrize("unit", [1, 1j])
def test_triangular_matrix_whose_inverse_overflows_has_a_determinant(unit, offset):
    A = sparse.diags_array([unit + 0.0, -2.0], offsets=[0, offset], shape=(1100, 1100), format="csc")
    assert weir.slogdet(A) == pytest.approx((1, 0), abs=1e-12)


def test_singular_empty_and_invalid_matrices():
    assert weir.slogdet([[1, 2], [2, 4]]) == weir.slogdet([[0j]]) == (0, -np.inf)
    assert weir.slogdet(sparse.csr_array((0, 0))) == (1, 0)
    for A in [[np.nan]], [[1, 2]]:
        with pytest.raises(weir.errors.InvalidSystem):
            weir.slogdet(A)
    with pytest.raises(weir.errors.SolveError, match="memory"):
        weir.slogdet(np.ones((200, 200)) + np.eye(200), max_memory=10_000)
