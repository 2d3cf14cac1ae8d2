"""`weir.cholesky`, compared with CHOLMOD through the migration table of the manual."""

import numpy as np
import pytest
from numpy.testing import assert_allclose
from scipy import sparse
from sksparse import cholmod

import weir


def mesh(side: int, dimensions: int) -> sparse.csc_array:
    line = sparse.diags_array([-1.0, 2.0, -1.0], offsets=[-1, 0, 1], shape=(side, side), format="csc")
    return line if dimensions == 1 else sparse.kronsum(mesh(side, dimensions - 1), line, "csc")


def normal_equations() -> sparse.csc_array:
    X = sparse.random_array((900, 600), density=0.004, rng=0)
    return (X.T @ X + sparse.eye_array(600)).tocsc()


@pytest.mark.parametrize("A", [mesh(500, 1), mesh(40, 2), mesh(12, 3), normal_equations()], ids=lambda A: str(A.shape))
@pytest.mark.parametrize("order", ["natural", "amd", "metis"])
def test_factor_in_the_same_order_equals_that_of_cholmod(A, order):
    other = cholmod.cho_factor(A, lower=True, order=order)
    factor = weir.cholesky(A, ordering=other.perm)
    assert abs(factor.L - other.get_factor("LL")).max() < 1e-11
    assert factor.logdet() == pytest.approx(other.logdet(), abs=1e-9)

    b = np.random.default_rng(0).standard_normal(A.shape[0])
    for system in "A", "L", "Lt":
        assert_allclose(factor.solve(b, system), other.solve(b, system=system), rtol=1e-8, atol=1e-10)
    assert_allclose(factor.inverse_diagonal(), other.solve(np.eye(len(b))).diagonal(), rtol=1e-10)


def test_upper_triangle_gives_the_default_result_of_cholmod():
    A = sparse.triu(normal_equations(), format="csc")
    R, perm = cholmod.cholesky(A)
    assert abs(weir.cholesky(A, ordering=perm, triangle="upper").L.T - R).max() < 1e-11
