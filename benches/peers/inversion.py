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
    cold_times = {"weir": [], "amd": [], "metis": []}
    new_values_times = {"weir": [], "amd": [], "metis": []}
    for seed in range(ROUNDS):
        first = rescaled(A, seed)
        second = rescaled(A, ROUNDS + seed)

        _, ms = cold(weir.cholesky, first)
        cold_times["weir"].append(ms)
        factor, ms = timed(weir.cholesky, second)
        new_values_times["weir"].append(ms)

        for ordering in "amd", "metis":
            peer_factor, ms = timed(cholmod.cholesky, first, ordering_method=ordering)
            cold_times[ordering].append(ms)
            _, ms = timed(peer_factor.cholesky_inplace, second)
            new_values_times[ordering].append(ms)
            assert np.isclose(factor.logdet(), peer_factor.logdet(), rtol=1e-9)

    def result(times: dict[str, list[float]]) -> dict:
        cholmod_ms = min(median(times["amd"]), median(times["metis"]))
        return {"n": A.shape[0], "weir": median(times["weir"]), "alternatives": {"CHOLMOD": cholmod_ms}}

    return {"cold": result(cold_times), "new values": result(new_values_times)}


def diagonal(A: sparse.csc_array, is_definite: bool) -> dict:
    """Times the diagonal of the inverse. Each solver has its factor already."""
    A = rescaled(A, 0)
    splu_times = []
    diagonal_times = []
    for _ in range(ROUNDS):
        lu, ms = cold(weir.splu, A)
        splu_times.append(ms)
        entries, ms = timed(lu.inverse_diagonal)
        diagonal_times.append(ms)

    peers = {"MUMPS": by_mumps}
    if is_definite:
        peers["sparsax"] = by_sparsax
    alternatives = {}
    for name, peer in peers.items():
        peer_entries, alternatives[name] = peer(A, is_definite)
        assert np.allclose(entries, peer_entries, rtol=1e-7, atol=0), f"{name} disagrees"

    return {"n": A.shape[0], "weir": median(diagonal_times), "splu": median(splu_times), "alternatives": alternatives}


def by_mumps(A: sparse.csc_matrix, is_symmetric: bool) -> tuple[np.ndarray, float]:
    n = A.shape[0]
    context = mumps.Context()
    context.set_matrix(A, symmetric=is_symmetric)
    context.factor(ordering="metis")

    # The pattern of the right-hand side selects the entries: the diagonal, with one-based indices.
    result = np.zeros(n, A.dtype)
    pointers = np.arange(1, n + 2, dtype=np.int32)
    rows = np.arange(1, n + 1, dtype=np.int32)
    context.mumps_instance.set_sparse_rhs(pointers, rows, result)
    context.mumps_instance.icntl[30] = 1  # Entries of the inverse instead of solutions.
    context.mumps_instance.job = 3  # The solve phase.
    _, ms = timed(context.call)
    return result, ms


def by_sparsax(A: sparse.csc_matrix, _is_symmetric: bool) -> tuple[np.ndarray, float]:
    entries = A.tocoo()

    def call(function: Callable) -> np.ndarray:
        return np.asarray(function(entries.row, entries.col, entries.data, n=A.shape[0]))

    call(sparsax.logdet)  # sparsax retains the factor of its last call.
    values, ms = timed(call, sparsax.selinv)
    return values[entries.row == entries.col], ms
