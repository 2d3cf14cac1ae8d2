"""The matrices of large.py: finite elements on two unstructured meshes, and finite differences on grids.

A name is KIND/DOMAIN-SIZE. For a mesh, SIZE is the number of elements per unit length. For a grid, it
is the number of points or cells per side.
"""

from __future__ import annotations

import functools
import hashlib
from collections.abc import Callable
from dataclasses import dataclass
from importlib.metadata import version
from pathlib import Path
from typing import Any

import numpy as np
import skfem
from scipy import sparse
from skfem.helpers import curl, div, dot, grad
from skfem.models.poisson import laplace

from . import systems

AXES = range(3)
BOUNDARY_TOLERANCE = 1e-9
LAME_RATIO = 1.5
"""λ / μ for a Poisson's ratio of 0.3."""
SQUARED_WAVENUMBER = 60
VISCOSITY = 0.02


# Meshes


@dataclass(frozen=True)
class Geometry:
    """A solid. The predicates take coordinates of shape (3, k)."""

    draw: Callable[[Any], None]
    """Adds the solid to Gmsh's OpenCASCADE kernel."""
    is_clamped: Callable[[np.ndarray], np.ndarray]
    is_outlet: Callable[[np.ndarray], np.ndarray]


def _draw_block(shapes: Any) -> None:
    """Draws a 2 × 1 × 1 block with three bores and a cavity."""
    block = shapes.addBox(0, 0, 0, 2, 1, 1)
    holes = [
        shapes.addCylinder(0.4, 0.5, -1, 0, 0, 3, 0.15),
        shapes.addCylinder(1.6, -1, 0.5, 0, 3, 0, 0.2),
        shapes.addCylinder(1.15, 0.25, -1, 0, 0, 3, 0.08),
        shapes.addSphere(0.9, 0.65, 0.5, 0.15),
    ]
    shapes.cut([(3, block)], [(3, hole) for hole in holes])


def _draw_pipe(shapes: Any) -> None:
    """Draws the interior of a U-bend, six times as long as it is wide. Both ends are in the plane y = 0."""
    shapes.addTorus(0, 0, 0, r1=1, r2=0.25, angle=np.pi)


GEOMETRIES = {
    "block": Geometry(
        draw=_draw_block,
        is_clamped=lambda x: x[0] < BOUNDARY_TOLERANCE,
        is_outlet=lambda x: x[0] > 2 - BOUNDARY_TOLERANCE,
    ),
    "pipe": Geometry(
        draw=_draw_pipe,
        is_clamped=lambda x: (x[1] < BOUNDARY_TOLERANCE) & (x[0] > 0),
        is_outlet=lambda x: (x[1] < BOUNDARY_TOLERANCE) & (x[0] < 0),
    ),
}


def tetrahedra(geometry: Geometry, density: int) -> skfem.MeshTet:
    """Meshes a solid with Gmsh's defaults, and preserves Gmsh's order of the nodes."""
    import gmsh  # It needs OpenGL's libraries, which the other benchmarks do not.

    gmsh.initialize()
    try:
        gmsh.option.setNumber("General.Terminal", 0)
        gmsh.option.setNumber("Mesh.MeshSizeMax", 1 / density)
        geometry.draw(gmsh.model.occ)
        gmsh.model.occ.synchronize()
        gmsh.model.mesh.generate(3)
        tags, coordinates, _ = gmsh.model.mesh.getNodes()
        _, corner_tags = gmsh.model.mesh.getElementsByType(gmsh.model.mesh.getElementType("Tetrahedron", 1))
    finally:
        gmsh.finalize()

    points_by_tag = np.zeros((int(tags.max()) + 1, 3))
    points_by_tag[tags] = coordinates.reshape(-1, 3)

    used_tags, corners = np.unique(corner_tags, return_inverse=True)
    points = points_by_tag[used_tags]
    cells = corners.reshape(-1, 4).astype(np.int32)
    return skfem.MeshTet(np.ascontiguousarray(points.T), np.ascontiguousarray(cells.T))


# Finite elements


def _restricted(A: sparse.sparray, free: np.ndarray) -> sparse.csr_array:
    return sparse.csr_array(A)[free][:, free]


def _symmetrized(A: sparse.sparray) -> sparse.sparray:
    """Removes the asymmetry that rounding leaves in an assembled matrix."""
    return (A + A.T) / 2


def _saddle_point(K: sparse.sparray, B: sparse.sparray) -> sparse.sparray:
    return sparse.block_array([[K, B.T], [B, None]])


def _interleaved(blocks: list[list[sparse.sparray]]) -> sparse.sparray:
    """Joins the blocks that couple the components of vector fields, so that a node's components are adjacent."""
    shape = (len(blocks), len(blocks[0]))
    terms = []
    for row, column in np.ndindex(shape):
        position = sparse.coo_array(([1.0], ([row], [column])), shape)
        terms.append(sparse.kron(blocks[row][column], position, "csr"))
    return sum(terms)


def elasticity(mesh: skfem.MeshTet, geometry: Geometry) -> sparse.sparray:
    """Returns linear elasticity with linear elements, clamped at one end. It is positive definite."""
    basis = skfem.Basis(mesh, skfem.ElementTetP1(), intorder=1)
    free = np.flatnonzero(~geometry.is_clamped(mesh.p))

    def derivative_product(row: int, column: int) -> sparse.csr_array:
        form = skfem.BilinearForm(lambda u, v, _: v.grad[row] * u.grad[column])
        return _restricted(form.assemble(basis), free)

    products = [[derivative_product(row, column) for column in AXES] for row in AXES]
    laplacian = sum(products[axis][axis] for axis in AXES)

    blocks = [[LAME_RATIO * products[row][column] + products[column][row] for column in AXES] for row in AXES]
    for axis in AXES:
        blocks[axis][axis] += laplacian
    return _symmetrized(_interleaved(blocks))


def maxwell(mesh: skfem.MeshTet, geometry: Geometry) -> sparse.sparray:
    """Returns a lossless cavity with Nédélec's edge elements. It is real, symmetric and indefinite."""
    edges = skfem.Basis(mesh, skfem.ElementTetN0(), intorder=2)
    form = skfem.BilinearForm(lambda u, v, _: dot(curl(u), curl(v)) - SQUARED_WAVENUMBER * dot(u, v))
    free = edges.complement_dofs(edges.get_dofs())
    return _symmetrized(_restricted(form.assemble(edges), free))


def darcy(mesh: skfem.MeshTet, geometry: Geometry) -> sparse.sparray:
    """Returns the mixed Poisson problem with Raviart-Thomas elements of the lowest order."""
    flux = skfem.Basis(mesh, skfem.ElementTetRT0(), intorder=2)
    pressure = flux.with_element(skfem.ElementTetP0())

    mass = skfem.BilinearForm(lambda u, v, _: dot(u, v)).assemble(flux)
    divergence = skfem.BilinearForm(lambda u, q, _: div(u) * q).assemble(flux, pressure)
    return _symmetrized(_saddle_point(mass, divergence))


def _taylor_hood(velocity: skfem.Basis, momentum: skfem.BilinearForm, geometry: Geometry) -> sparse.sparray:
    """Returns an incompressible flow with an open outlet. `velocity` and `momentum` are those of one component."""
    pressure = velocity.with_element(skfem.ElementTetP1())
    walls = velocity.mesh.facets_satisfying(lambda x: ~geometry.is_outlet(x), boundaries_only=True)
    free = velocity.complement_dofs(velocity.get_dofs(walls))

    def derivative(axis: int) -> sparse.sparray:
        form = skfem.BilinearForm(lambda u, q, _: u.grad[axis] * q)
        return form.assemble(velocity, pressure)[:, free]

    component = _restricted(momentum.assemble(velocity), free)
    components = sparse.kron(component, sparse.eye_array(3), "csr")
    divergence = _interleaved([[derivative(axis) for axis in AXES]])
    return _saddle_point(components, divergence)


def stokes(mesh: skfem.MeshTet, geometry: Geometry) -> sparse.sparray:
    """Returns the Stokes equations with Taylor-Hood elements."""
    velocity = skfem.Basis(mesh, skfem.ElementTetP2(), intorder=2)
    return _symmetrized(_taylor_hood(velocity, laplace, geometry))


def oseen(mesh: skfem.MeshTet, geometry: Geometry) -> sparse.sparray:
    """Returns a Picard step of the Navier-Stokes equations with Taylor-Hood elements. It is nonsymmetric.

    The wind is a rotation about the z axis, which follows the pipe with a speed of about 1.
    """

    @skfem.BilinearForm
    def momentum(u: Any, v: Any, point: Any) -> np.ndarray:
        convection = point.x[0] * u.grad[1] - point.x[1] * u.grad[0]
        return VISCOSITY * dot(grad(u), grad(v)) + convection * v

    velocity = skfem.Basis(mesh, skfem.ElementTetP2(), intorder=4)
    return _taylor_hood(velocity, momentum, geometry)


# Grids


def poisson_2d(side: int) -> sparse.sparray:
    return systems.poisson(side)[0]


def poisson_3d(side: int) -> sparse.sparray:
    return systems.poisson_3d(side)[0]


def staggered_stokes(side: int) -> sparse.sparray:
    """Returns the Stokes equations on a staggered cubic grid, with one pressure fixed."""
    first_difference = sparse.diags_array([-1.0, 1.0], offsets=[-1, 0], shape=(side, side - 1))
    laplacians = []
    derivatives = []
    for component in AXES:
        lengths = [side - 1 if axis == component else side for axis in reversed(AXES)]
        lines = [sparse.diags_array([-1.0, 2.0, -1.0], offsets=[-1, 0, 1], shape=(n, n)) for n in lengths]
        laplacians.append(functools.reduce(sparse.kronsum, lines))

        factors = [first_difference if axis == component else sparse.eye_array(side) for axis in AXES]
        derivatives.append(functools.reduce(functools.partial(sparse.kron, format="csr"), factors))

    divergence = sparse.hstack(derivatives, "csr")[1:]
    return _symmetrized(_saddle_point(sparse.block_diag(laplacians), divergence))


# Names and the cache

MESH_KINDS = {"elasticity": elasticity, "maxwell": maxwell, "stokes": stokes, "darcy": darcy, "oseen": oseen}
GRID_KINDS = {"poisson2d": poisson_2d, "poisson3d": poisson_3d, "staggered-stokes": staggered_stokes}


def build(name: str) -> sparse.csr_array:
    kind, discretization = name.split("/")
    domain, size = discretization.split("-")

    if domain == "grid":
        A = GRID_KINDS[kind](int(size))
    else:
        geometry = GEOMETRIES[domain]
        A = MESH_KINDS[kind](tetrahedra(geometry, int(size)), geometry)
    return systems.canonical(A)[0]


def cached_file(name: str, cache: Path) -> Path:
    """Returns the path of a matrix in `cache`, and builds it first unless this module and this Gmsh have done so."""
    source_hash = hashlib.sha256(Path(__file__).read_bytes()).hexdigest()[:12]
    path = cache / f"gmsh-{version('gmsh')}-{source_hash}" / f"{name}.npz"
    if path.exists():
        return path

    # An interrupted run must not leave a truncated matrix.
    unfinished = path.with_suffix(".unfinished.npz")
    path.parent.mkdir(parents=True, exist_ok=True)
    sparse.save_npz(unfinished, build(name), compressed=False)
    return unfinished.replace(path)
