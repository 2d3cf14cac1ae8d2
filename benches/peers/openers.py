"""How each solver of loop.py opens a system, and then takes its steps."""

from __future__ import annotations

from collections.abc import Callable, Iterable
from functools import partial

import numpy as np
from scipy import sparse
from scipy.sparse import linalg

import weir

from .changes import Step
from .in_process import TOLERANCE, Cholmod, IncrementalCholmod, Klu, Krylov, Pardiso, Petsc, SuperLU, is_symmetric

LIVE_OPTIONS = {"tolerance": TOLERANCE}

Solver = Callable[[Step], np.ndarray]
"""Applies a step, and returns what the task reads: x, or entries of it."""
Opener = Callable[[sparse.csr_array, np.ndarray], Solver]
"""Solves the initial system, and returns the solver of the steps."""


def live(A: sparse.csr_array, b: np.ndarray, read: Callable = lambda system, step: system.x) -> Solver:
    system = weir.live(A, b, **LIVE_OPTIONS)
    system.x

    def solve(step: Step) -> np.ndarray:
        if step.index is None:
            system.update(step.A if step.changes_matrix else None, step.b)
        else:
            system.add(step.index, step.amounts)
        return read(system, step)

    return solve


def warm_started(create: Callable, A: sparse.csr_array, b: np.ndarray) -> Solver:
    """Opens an iterative solver that starts from the previous x."""
    solver = create(A)
    x = solver.solve(A, b, None)

    def iterate(step: Step) -> np.ndarray:
        nonlocal x
        x = solver.solve(step.A, step.b, x)
        return x

    return iterate


def factorized(create: Callable, A: sparse.csr_array, b: np.ndarray) -> Solver:
    """Opens a direct solver. When A changes, CHOLMOD updates its factor, and the others refactorize."""
    solver = create(A)
    solver.solve(b)

    def substitute(step: Step) -> np.ndarray:
        if step.changes_matrix and isinstance(solver, Cholmod):
            solver.add_branches(*step.branches)
        elif step.changes_matrix:
            solver.refactorize(step.A)
        return solver.solve(step.b)

    return substitute


def incremental(A: sparse.csr_array, b: np.ndarray, read: Callable = lambda solver, step: solver.solution()) -> Solver:
    """Opens CHOLMOD so that it updates both its factor and the forward substitution."""
    solver = IncrementalCholmod(A, b)
    solver.solution()

    def solve(step: Step) -> np.ndarray:
        if step.changes_matrix:
            solver.add_branches(*step.branches)
        else:
            solver.add_to_b(step.index, step.amounts)
        return read(solver, step)

    return solve


DIRECT = "KLU", "SciPy splu", "PARDISO"
DIRECT_DEFINITE = "KLU", "SciPy splu", "PARDISO Cholesky"
CHOLMOD = "CHOLMOD incremental", "CHOLMOD"
KRYLOV = "PETSc SOR", "PETSc ILU", "PETSc Jacobi", "SciPy Jacobi"
KRYLOV_NONSYMMETRIC = "PETSc forward SOR", *KRYLOV


def alternatives(names: Iterable[str], A: sparse.csr_array) -> dict[str, Opener]:
    symmetric = is_symmetric(A)
    openers = {
        "KLU": partial(factorized, Klu),
        "SciPy splu": partial(factorized, SuperLU),
        "PARDISO": partial(factorized, partial(Pardiso, symmetric=symmetric)),
        "PARDISO Cholesky": partial(factorized, partial(Pardiso, symmetric=True, definite=True)),
        "CHOLMOD": partial(factorized, lambda A: Cholmod(A).make_updatable()),
        "CHOLMOD incremental": incremental,
        "SciPy Jacobi": partial(warm_started, partial(Krylov, symmetric=symmetric)),
    }
    for name in ("SOR", "forward SOR", "ILU", "Jacobi", "hypre"):
        openers[f"PETSc {name}"] = partial(warm_started, partial(Petsc, symmetric=symmetric, preconditioner=name))
    return {name: openers[name] for name in names}


def scipy_spsolve(step: Step) -> np.ndarray:
    return linalg.spsolve(step.A, step.b)


def from_scratch(peers: tuple[str, ...], A: sparse.csr_array) -> dict[str, Solver]:
    solvers: dict[str, Solver] = {"weir.solve": lambda step: weir.solve(step.A, step.b).x}
    if "SciPy splu" in peers:
        solvers["spsolve"] = scipy_spsolve
    if "SciPy Jacobi" in peers:
        krylov = Krylov(A, is_symmetric(A))
        solvers["cold SciPy Jacobi"] = lambda step: krylov.solve(step.A, step.b, None)
    return solvers
