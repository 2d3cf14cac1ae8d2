"""Cholesky factors and the diagonal of the inverse, by weir, scikit-sparse 0.4, MUMPS and sparsax."""

from collections.abc import Callable
from statistics import median

import jax
import mumps
import numpy as np
import pandapower
import pandapower.networks
import skfem
import sparsax
from scipy import sparse
from skfem.models.poisson import laplace
from sksparse import cholmod

import weir
from common import timed

from .systems import poisson, poisson_3d

jax.config.update("jax_enable_x64", True)

DEFINITE = "Poisson, triangles", "Matérn field", "3D Poisson"
ROUNDS = 5


def systems() -> dict[str, sparse.csc_array]:
    basis = skfem.Basis(skfem.MeshTri.init_circle(7), skfem.ElementTriP1())
    stiffness = laplace.assemble(basis)
    root = 0.01 * sparse.eye_array(200**2) + poisson(200)[0]
    net = pandapower.networks.case9241pegase()
    pandapower.runpp(net, numba=False, lightsim2grid=False)
    matrices = {
        "Poisson, triangles": skfem.condense((stiffness + stiffness.T) / 2, D=basis.get_dofs(), expand=False),
        "Matérn field": root @ root,
        "3D Poisson": poisson_3d(28)[0],
        "admittance matrix, complex": net._ppc["internal"]["Ybus"],
        "AC Jacobian": net._ppc["internal"]["J"],
    }
    return {name: sparse.csc_array(A).sorted_indices() for name, A in matrices.items()}


def rescaled(A: sparse.csc_array, seed: int) -> sparse.csc_matrix:
    """Returns D A D for a random diagonal D near 1, which changes every value."""
    d = np.random.default_rng(seed).uniform(0.95, 1.05, A.shape[0])
    values = A.data * (d[A.indices] * np.repeat(d, np.diff(A.indptr)))
    return sparse.csc_matrix((values, A.indices.astype(np.int32), A.indptr.astype(np.int32)), A.shape)


def cold(factorize: Callable, A: sparse.csc_matrix) -> tuple[object, float]:
    weir.config.clear_cache()
    return timed(factorize, A)


def cholesky(A: sparse.csc_array) -> dict[str, dict]:
    """Times a first factorization, and one of new values. CHOLMOD gets the better of its two orderings."""
    times: dict[str, list[tuple[float, float]]] = {"weir": [], "amd": [], "metis": []}
    for seed in range(ROUNDS):
        first = rescaled(A, seed)
        second = rescaled(A, ROUNDS + seed)

        _, first_ms = cold(weir.cholesky, first)
        own, second_ms = timed(weir.cholesky, second)
        times["weir"].append((first_ms, second_ms))

        for ordering in "amd", "metis":
            other, first_ms = timed(cholmod.cholesky, first, ordering_method=ordering)
            times[ordering].append((first_ms, timed(other.cholesky_inplace, second)[1]))
            assert np.isclose(own.logdet(), other.logdet(), rtol=1e-9)

    medians = {name: np.median(pairs, axis=0).tolist() for name, pairs in times.items()}
    return {
        task: {
            "n": A.shape[0],
            "weir": medians["weir"][index],
            "alternatives": {"CHOLMOD": min(medians["amd"][index], medians["metis"][index])},
        }
        for index, task in enumerate(["cold", "new values"])
    }


def diagonal(A: sparse.csc_array, is_definite: bool) -> dict:
    """Times the diagonal of the inverse. Each solver has its factor already."""
    A = rescaled(A, 0)
    rounds = []
    for _ in range(ROUNDS):
        lu, splu_ms = cold(weir.splu, A)
        own, own_ms = timed(lu.inverse_diagonal)
        rounds.append((splu_ms, own_ms))
    alternatives = {}
    for name, peer in ({"MUMPS": by_mumps} | ({"sparsax": by_sparsax} if is_definite else {})).items():
        other, alternatives[name] = peer(A, is_definite)
        assert np.allclose(own, other, rtol=1e-7, atol=0), f"{name} disagrees"
    splu_ms, own_ms = map(median, zip(*rounds))
    return {"n": A.shape[0], "weir": own_ms, "splu": splu_ms, "alternatives": alternatives}


def by_mumps(A: sparse.csc_matrix, is_symmetric: bool) -> tuple[np.ndarray, float]:
    n = A.shape[0]
    context = mumps.Context()
    context.set_matrix(A, symmetric=is_symmetric)
    context.factor(ordering="metis")
    result = np.zeros(n, A.dtype)
    pointers = np.arange(1, n + 2, dtype=np.int32)
    rows = np.arange(1, n + 1, dtype=np.int32)
    context.mumps_instance.set_sparse_rhs(pointers, rows, result)
    context.mumps_instance.icntl[30] = 1  # Entries of the inverse instead of solutions.
    context.mumps_instance.job = 3
    return result, timed(context.call)[1]


def by_sparsax(A: sparse.csc_matrix, _is_symmetric: bool) -> tuple[np.ndarray, float]:
    entries = A.tocoo()

    def call(function: Callable) -> np.ndarray:
        return np.asarray(function(entries.row, entries.col, entries.data, n=A.shape[0]))

    call(sparsax.logdet)  # sparsax retains the factor of its last call.
    values, ms = timed(call, sparsax.selinv)
    return values[entries.row == entries.col], ms
