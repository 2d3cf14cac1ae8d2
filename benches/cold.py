"""Benchmarks cold solves from Python: CPU time from A and b in memory to x, including all setup.

Every solver tries every system in a process of its own, which ends if a solve exceeds the time limit.
weir and the alternatives within a factor of two of the fastest then run further rounds, interleaved.
The alternatives are given the symmetry of A. weir runs with its defaults and detects it. In the rows
named `…-direct`, only direct solvers compete, and weir is asked for one.
"""

import common  # isort: skip

import argparse
import contextlib
import math
import multiprocessing
import os
import signal
import sys
import warnings
from collections.abc import Callable, Iterable
from functools import partial
from multiprocessing.connection import Connection

import numpy as np
import pyamg
from scipy import sparse
from scipy.sparse import linalg

import weir
from peers import finite_elements, systems
from peers.in_process import TOLERANCE, Cholmod, Klu, Krylov, Pardiso, Petsc, SuperLU, has_small_residual, is_symmetric

LIMIT_SECONDS = 3
"""CPU time after which a solve is stopped."""
FAILED = 3
"""The exit code of a child process whose solver has failed, or returned a wrong answer."""
ROUNDS = 2
REPEAT_SECONDS = 0.15
"""In each round, a solve is repeated until this much CPU time is spent. The fastest time is reported."""

SYSTEMS = {
    "grid": systems.power_grid,
    "jacobian": lambda: systems.newton_systems()[0],
    "dominant-10k": partial(systems.dominant, 10_000),
    "dominant-1m": partial(systems.dominant, 1_000_000),
    "pagerank-65k": partial(systems.page_rank, 16),
    "communities-65k": partial(systems.communities, 1 << 16),
    "poisson2d-90k": partial(systems.poisson, 300),
    "poisson2d-1m": partial(systems.poisson, 1_000),
    "poisson3d-216k": partial(systems.poisson_3d, 60),
    "convection-250k": partial(systems.convection, 500),
    "beam": finite_elements.beam,
    "plate": finite_elements.plate,
    "disc": finite_elements.disc,
    "stokes": finite_elements.stokes,
    "helmholtz": finite_elements.helmholtz,
    "helmholtz-complex": finite_elements.radiation,
    "poisson3d-33k-direct": partial(systems.poisson_3d, 32),
    "convection-90k-direct": partial(systems.convection, 300),
}
QUICK = "grid", "jacobian", "dominant-10k"

Solver = Callable[[sparse.csr_array, np.ndarray], np.ndarray]


def alternatives(A: sparse.csr_array, method: str) -> dict[str, Solver]:
    symmetric = is_symmetric(A)
    is_real = not np.iscomplexobj(A)

    def multigrid(setup: Callable) -> Solver:
        return lambda A, b: setup(A).solve(b, tol=TOLERANCE, maxiter=500, accel="cg" if symmetric else "bicgstab")

    def petsc(preconditioner: str) -> Solver:
        return lambda A, b: Petsc(A, symmetric, preconditioner).solve(A, b, None)

    # The order matters: `screen` stops a solver once it has lost to an earlier one.
    solvers = {}
    if symmetric and is_real:
        solvers["CHOLMOD"] = lambda A, b: Cholmod(A).solve(b)
        solvers["PARDISO Cholesky"] = lambda A, b: Pardiso(A, symmetric, definite=True).solve(b)
    solvers["PARDISO"] = lambda A, b: Pardiso(A, symmetric).solve(b)

    if method != "direct" and is_real:
        for preconditioner in ("SOR", "hypre", "ILU", "Jacobi"):
            solvers[f"PETSc {preconditioner}"] = petsc(preconditioner)
        if not symmetric:
            solvers["PETSc forward SOR"] = petsc("forward SOR")

        symmetry = "symmetric" if symmetric else "nonsymmetric"
        solvers["pyamg classical"] = multigrid(pyamg.ruge_stuben_solver)
        solvers["pyamg aggregation"] = multigrid(partial(pyamg.smoothed_aggregation_solver, symmetry=symmetry))
        solvers["SciPy Jacobi"] = lambda A, b: Krylov(A, symmetric).solve(A, b, None)

    solvers["KLU"] = lambda A, b: Klu(A).solve(b)
    solvers["SciPy splu"] = lambda A, b: SuperLU(A).solve(b)
    solvers["SciPy spsolve"] = linalg.spsolve
    return solvers


def send_times(solve: Solver, system: systems.System, parent: Connection) -> None:
    """Sends None before each solve, and its time in milliseconds afterward. Exits with `FAILED` if one fails."""
    # Some alternatives do not suit the system, and print that.
    os.dup2(os.open(os.devnull, os.O_WRONLY), 1)
    warnings.showwarning = lambda *_: None
    solve(*systems.poisson(10))  # Loads the library.

    spent = 0.0
    while spent < REPEAT_SECONDS:
        parent.send(None)
        try:
            x, ms = common.timed(solve, *system)
        except ValueError:  # pyamg broke down, or A is not positive definite.
            sys.exit(FAILED)
        if not has_small_residual(*system, x):
            sys.exit(FAILED)
        parent.send(ms)
        spent += ms / 1e3


def measure(solve: Solver, system: systems.System, limit: float) -> float | None:
    """Returns the time in milliseconds, or None if any answer is wrong or the solver exceeds `limit` seconds."""
    receiver, sender = multiprocessing.Pipe(duplex=False)
    process = multiprocessing.get_context("fork").Process(target=send_times, args=(solve, system, sender))
    process.start()
    sender.close()

    # A CPU timer in the child would be simpler, but makes its clock as coarse as the kernel's tick.
    messages = []
    deadline = math.inf
    with contextlib.suppress(EOFError):
        while common.cpu_time(process.pid) < deadline:
            if receiver.poll(0.1):
                messages.append(receiver.recv())
                deadline = common.cpu_time(process.pid) + limit
        process.kill()

    process.join()
    if process.exitcode not in (0, FAILED, -signal.SIGKILL):
        raise SystemExit(f"a solver crashed with exit code {process.exitcode}")
    if process.exitcode == FAILED:
        return None
    return min(filter(None, messages), default=None)


def screen(solvers: dict[str, Solver], system: systems.System) -> dict[str, float | None]:
    """Measures each solver once, and stops it at twice the time of an earlier one.

    The table also shows SciPy's fastest solver, so those of SciPy are compared only with each other.
    """
    times = {}
    for peer, solve in solvers.items():
        limit = LIMIT_SECONDS
        for rival, ms in times.items():
            if ms and (is_scipy(rival) or not is_scipy(peer)):
                limit = min(limit, 2e-3 * ms)
        times[peer] = measure(solve, system, limit)
    return times


def compare(system: systems.System, method: str) -> dict:
    A, b = system
    solvers = alternatives(A, method)
    times = screen(solvers, system)

    _, best = common.fastest(times)
    finalists = [peer for peer, ms in times.items() if ms and ms < 2 * best]
    ours = []
    for _ in range(ROUNDS):
        ours.append(measure(lambda A, b: weir.solve(A, b, method=method).x, system, math.inf))
        for peer in finalists:
            if ms := measure(solvers[peer], system, LIMIT_SECONDS):
                times[peer] = min(times[peer], ms)

    if None in ours:
        raise SystemExit("weir failed or returned a wrong answer; call weir.solve on this system to see why")
    return {"unknowns": len(b), "weir": min(ours), "alternatives": times}


def is_scipy(peer: str) -> bool:
    return peer.startswith("SciPy")


def run(names: Iterable[str] = SYSTEMS) -> dict:
    results = {}
    for name in names:
        results[name] = compare(SYSTEMS[name](), "direct" if name.endswith("-direct") else "hybrid")
        common.print_progress(name, {"weir": results[name]["weir"]} | results[name]["alternatives"])
    return results


def markdown(results: dict) -> str:
    rows = []
    for name, result in results.items():
        scipy = [ms for peer, ms in result["alternatives"].items() if ms and is_scipy(peer)]
        best = common.digits(min(scipy)) if scipy else f"over {common.digits(1e3 * LIMIT_SECONDS)}"
        rows.append([f"`{name}`", f"{result['unknowns']:,}", *common.comparison(result), best])
    columns = ["system", "unknowns", *common.COMPARISON_COLUMNS, "SciPy's fastest (ms)"]
    return common.summary(list(results.values()), "systems") + "\n\n" + common.table(columns, rows)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    common.add_row_options(parser)
    common.add_run_options(parser)
    arguments = parser.parse_args()
    names = common.select(arguments, SYSTEMS, QUICK if arguments.quick else ())
    common.show(arguments, "cold", run(names), markdown)


if __name__ == "__main__":
    main()
