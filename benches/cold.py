"""Benchmarks cold solves from Python: CPU time from A and b in memory to x, including all setup.

    python benches/cold.py [SYSTEM ...]

Every solver tries every system in a process of its own, which ends if a solve exceeds the time limit.
weir and the alternatives within a factor of two of the fastest then run further rounds, interleaved.
The alternatives are given the symmetry of A. weir runs with its defaults and detects it.
"""

import common  # isort: skip

import contextlib
import math
import multiprocessing
import os
import signal
import sys
import time
from collections.abc import Callable, Iterable
from functools import partial
from multiprocessing.connection import Connection

import numpy as np
import pyamg
from peers import finite_elements, systems
from peers.in_process import TOLERANCE, Cholmod, Klu, Krylov, Pardiso, Petsc, SuperLU, has_small_residual, is_symmetric
from scipy import sparse
from scipy.sparse import linalg

import weir

LIMIT_SECONDS = 3
"""CPU time after which a solve is stopped."""
ROUNDS = 2
REPEAT_SECONDS = 0.15
"""In each round, a solve is repeated until this much CPU time is spent. The fastest time is reported."""

SYSTEMS = {
    "grid": systems.power_grid,
    "jacobian": lambda: systems.newton_systems()[0],
    "dominant-10k": partial(systems.dominant, 10_000),
    "dominant-1m": partial(systems.dominant, 1_000_000),
    "pagerank-65k": partial(systems.page_rank, 16),
    "poisson2d-90k": partial(systems.poisson, 300),
    "poisson2d-1m": partial(systems.poisson, 1_000),
    "poisson3d-216k": partial(systems.poisson_3d, 60),
    "convection-250k": partial(systems.convection, 500),
    "beam": finite_elements.beam,
    "plate": finite_elements.plate,
    "disc": finite_elements.disc,
    "stokes": finite_elements.stokes,
    "helmholtz": finite_elements.helmholtz,
}

Solver = Callable[[sparse.csr_array, np.ndarray], np.ndarray]


def alternatives(symmetric: bool) -> dict[str, Solver]:
    def multigrid(setup: Callable) -> Solver:
        return lambda A, b: setup(A).solve(b, tol=TOLERANCE, maxiter=500, accel="cg" if symmetric else "bicgstab")

    def petsc(preconditioner: str) -> Solver:
        return lambda A, b: Petsc(A, symmetric, preconditioner).solve(A, b, None)

    symmetry = "symmetric" if symmetric else "nonsymmetric"
    return ({"CHOLMOD": lambda A, b: Cholmod(A).solve(b)} if symmetric else {}) | {
        "PARDISO": lambda A, b: Pardiso(A, symmetric).solve(b),
        "PETSc hypre": petsc("hypre"),
        "PETSc ILU": petsc("ilu"),
        "PETSc Jacobi": petsc("jacobi"),
        "pyamg classical": multigrid(pyamg.ruge_stuben_solver),
        "pyamg aggregation": multigrid(partial(pyamg.smoothed_aggregation_solver, symmetry=symmetry)),
        "KLU": lambda A, b: Klu(A).solve(b),
        "SciPy Jacobi": lambda A, b: Krylov(A, symmetric).solve(A, b, None),
        "SciPy splu": lambda A, b: SuperLU(A).solve(b),
        "SciPy spsolve": linalg.spsolve,
    }


def send_times(solve: Solver, system: systems.System, parent: Connection) -> None:
    """Sends None before each solve, and its time in milliseconds afterward."""
    os.dup2(sys.stderr.fileno(), sys.stdout.fileno())  # CHOLMOD prints its warnings.
    solve(*systems.poisson(10))  # Loads the library.
    spent = 0.0
    while spent < REPEAT_SECONDS:
        parent.send(None)
        started = time.process_time()
        try:
            x = solve(*system)
        except ValueError as error:  # pyamg broke down.
            print(error, file=sys.stderr)
            return
        seconds = time.process_time() - started
        if not has_small_residual(*system, x):
            return
        parent.send(1e3 * seconds)
        spent += seconds


def measure(solve: Solver, system: systems.System, limit: float) -> float | None:
    """Returns the time in milliseconds, or None if the solver is wrong or exceeds `limit` seconds."""
    receiver, sender = multiprocessing.Pipe(duplex=False)
    process = multiprocessing.get_context("fork").Process(target=send_times, args=(solve, system, sender))
    process.start()
    sender.close()
    # A CPU timer in the child would be simpler, but makes its clock as coarse as the kernel's tick.
    messages, deadline = [], math.inf
    with contextlib.suppress(EOFError):
        while common.cpu_time(process.pid) < deadline:
            if receiver.poll(0.1):
                messages.append(receiver.recv())
                deadline = common.cpu_time(process.pid) + limit
        process.kill()
    process.join()
    if process.exitcode not in (0, -signal.SIGKILL):
        raise SystemExit(f"a solver crashed with exit code {process.exitcode}")
    return min(filter(None, messages), default=None)


def compare(system: systems.System) -> dict:
    solvers, times = alternatives(is_symmetric(system[0])), {}
    for peer, solve in solvers.items():
        # Stop a solver once it has clearly lost, to another of SciPy's if it is SciPy's.
        rivals = [ms for other, ms in times.items() if ms and (is_scipy(other) or not is_scipy(peer))]
        times[peer] = measure(solve, system, min([LIMIT_SECONDS, *(2e-3 * ms for ms in rivals)]))
    _, best = common.fastest(times)
    finalists = [peer for peer, ms in times.items() if ms and ms < 2 * best]
    ours = []
    for _ in range(ROUNDS):
        ours.append(measure(lambda A, b: weir.solve(A, b).x, system, math.inf))
        for peer in finalists:
            times[peer] = min(times[peer], measure(solvers[peer], system, LIMIT_SECONDS) or math.inf)
    if None in ours:
        raise SystemExit("weir failed or returned a wrong answer")
    return {"unknowns": len(system[1]), "weir": min(ours), "alternatives": times}


def is_scipy(peer: str) -> bool:
    return peer.startswith("SciPy")


def run(names: Iterable[str] = SYSTEMS) -> dict:
    results = {}
    for name in names:
        results[name] = compare(SYSTEMS[name]())
        print(name, *common.comparison(results[name]), sep="\t", file=sys.stderr)
    return results


def markdown(results: dict) -> str:
    rows = []
    for name, result in results.items():
        scipy = [ms for peer, ms in result["alternatives"].items() if ms and is_scipy(peer)]
        best = common.digits(min(scipy)) if scipy else f"over {common.digits(1e3 * LIMIT_SECONDS)}"
        rows.append([f"`{name}`", f"{result['unknowns']:,}", *common.comparison(result), best])
    columns = ["system", "unknowns", *common.COMPARISON_COLUMNS, "SciPy's fastest (ms)"]
    return common.summary(list(results.values()), "systems") + "\n\n" + common.table(columns, rows)


if __name__ == "__main__":
    if unknown := set(sys.argv[1:]) - set(SYSTEMS):
        raise SystemExit(f"unknown system {min(unknown)}; choose from {', '.join(SYSTEMS)}")
    print(markdown(run(sys.argv[1:] or SYSTEMS)))
