"""Systems that scikit-fem assembles, so that not every benchmark comes from weir's own generators."""

import numpy as np
from scipy import sparse
from skfem import (
    Basis,
    BilinearForm,
    ElementTetP1,
    ElementTriP1,
    ElementTriP2,
    ElementVector,
    LinearForm,
    MeshTet,
    MeshTri,
    condense,
)
from skfem.helpers import div
from skfem.models.elasticity import lame_parameters, linear_elasticity
from skfem.models.poisson import laplace, mass, unit_load, vector_laplace

from .systems import System, canonical


def _constrained(A: sparse.sparray, b: np.ndarray, fixed: np.ndarray) -> System:
    """Eliminates the fixed unknowns, and removes the asymmetry that rounding leaves in A."""
    return canonical(*condense((A + A.T) / 2, b, D=fixed, expand=False))


def _cantilever(basis: Basis) -> System:
    stiffness = linear_elasticity(*lame_parameters(1e3, 0.3)).assemble(basis)
    weight = LinearForm(lambda v, _: -v[-1]).assemble(basis)
    return _constrained(stiffness, weight, basis.get_dofs(lambda x: x[0] == 0))


def beam() -> System:
    mesh = MeshTet.init_tensor(np.linspace(0, 4, 49), *[np.linspace(0, 1, 15)] * 2)
    return _cantilever(Basis(mesh, ElementVector(ElementTetP1())))


def plate() -> System:
    mesh = MeshTri.init_tensor(np.linspace(0, 4, 201), np.linspace(0, 1, 51))
    return _cantilever(Basis(mesh, ElementVector(ElementTriP2())))


def disc() -> System:
    basis = Basis(MeshTri.init_circle(7), ElementTriP2())
    return _constrained(laplace.assemble(basis), unit_load.assemble(basis), basis.get_dofs())


def stokes() -> System:
    velocity = Basis(MeshTri().refined(6), ElementVector(ElementTriP2()))
    pressure = velocity.with_element(ElementTriP1())
    B = BilinearForm(lambda u, q, _: div(u) * q).assemble(velocity, pressure)
    A = sparse.bmat([[vector_laplace.assemble(velocity), -B.T], [-B, -1e-6 * mass.assemble(pressure)]], "csr")
    force = LinearForm(lambda v, w: w.x[0] * v[1]).assemble(velocity)
    return _constrained(A, np.r_[force, np.zeros(pressure.N)], velocity.get_dofs().flatten())


def helmholtz() -> System:
    basis = Basis(MeshTri().refined(7), ElementTriP2())
    A = laplace.assemble(basis) - 60.0**2 * mass.assemble(basis)
    return _constrained(A, unit_load.assemble(basis), basis.get_dofs())


def radiation() -> System:
    """Returns the Helmholtz equation with an absorbing boundary, which is complex symmetric."""
    basis = Basis(MeshTri.init_tensor(*[np.linspace(0, 1, 101)] * 2), ElementTriP2())
    A = laplace.assemble(basis) - 60.0**2 * mass.assemble(basis) - 60j * mass.assemble(basis.boundary())
    return canonical((A + A.T) / 2, basis.point_source(np.array([0.3, 0.4])).astype(complex))
