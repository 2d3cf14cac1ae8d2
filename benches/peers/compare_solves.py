#!/usr/bin/env python3
"""Compares weir with SciPy and PETSc, using the same method on the same files. Run by peers.sh.

In each round, every solver runs in its own process. Short solves are repeated and their median is
used. The table shows each solver's best round, because other load can only add time, with the
iteration count in parentheses. Times are CPU time for one thread and wall time for two threads.

A ratio below 1 means that weir (one thread, setup and iterations) is faster. A solver whose true
relative residual exceeds 1e-8 is marked and gets no ratio.
"""
import argparse
import json
import os
import pathlib
import subprocess
import sys

import numpy as np
import scipy.io

HERE = pathlib.Path(__file__).parent
TOLERANCE = 1e-8

# Columns: system; weir's method and preconditioner; SciPy's method and variant; PETSc's KSP, PC and options.
#
# PETSc's Gauss-Seidel checks the residual only if a monitor is set. It therefore runs twice: with `monitor`,
# to detect convergence as the other solvers must, and with a fixed, sufficient number of sweeps.
CASES = [
    ("dominant-10k", "bicgstab jacobi", "bicgstab jacobi", "bcgs jacobi"),
    ("dominant-10k", "bicgstab ilu", None, "bcgs ilu"),
    ("dominant-10k", "gmres jacobi", "gmres jacobi", "gmres jacobi -ksp_gmres_restart 50"),
    ("dominant-10k", "jacobi", None, "richardson jacobi"),
    ("dominant-10k", "gauss_seidel", None, "richardson sor -pc_sor_local_forward monitor"),
    ("dominant-10k", "gauss_seidel", None, "richardson sor -pc_sor_local_forward -ksp_max_it 16"),
    ("dominant-10k", "hybrid", "bicgstab jacobi", "bcgs jacobi"),
    ("dominant-1m", "bicgstab jacobi", "bicgstab jacobi", "bcgs jacobi"),
    ("dominant-1m", "bicgstab ilu", None, "bcgs ilu"),
    ("dominant-1m", "gauss_seidel", None, "richardson sor -pc_sor_local_forward monitor"),
    ("dominant-1m", "gauss_seidel", None, "richardson sor -pc_sor_local_forward -ksp_max_it 17"),
    ("dominant-1m", "hybrid", "bicgstab jacobi", "bcgs ilu"),
    ("poisson2d-1m", "cg jacobi", "cg jacobi", "cg jacobi"),
    ("poisson2d-1m", "cg ilu", None, "cg icc"),
    ("poisson2d-1m", "direct", "direct MMD_AT_PLUS_A", "preonly cholesky -pc_factor_mat_ordering_type nd"),
    ("poisson2d-1m", "cg amg", None, "cg hypre -pc_hypre_type boomeramg"),
    ("poisson2d-1m", "cg amg", None, "cg gamg"),
    ("poisson2d-1m", "hybrid", "direct MMD_AT_PLUS_A", "cg hypre -pc_hypre_type boomeramg"),
    ("poisson3d-1m", "cg jacobi", "cg jacobi", "cg jacobi"),
    ("poisson3d-1m", "cg ilu", None, "cg icc"),
    ("poisson3d-1m", "cg amg", None, "cg hypre -pc_hypre_type boomeramg"),
    ("poisson3d-1m", "cg amg", None, "cg gamg"),
    ("poisson3d-1m", "hybrid", "cg jacobi", "cg hypre -pc_hypre_type boomeramg"),
    ("power-grid", "direct", "direct MMD_AT_PLUS_A", "preonly lu -pc_factor_mat_ordering_type nd"),
    ("power-grid", "direct", "direct COLAMD", "preonly lu -pc_factor_mat_ordering_type qmd"),
    ("power-grid", "hybrid", "direct MMD_AT_PLUS_A", "preonly lu -pc_factor_mat_ordering_type nd"),
    ("convection-250k", "bicgstab amg", None, "bcgs hypre -pc_hypre_type boomeramg"),
    ("convection-250k", "hybrid", "bicgstab jacobi", "bcgs hypre -pc_hypre_type boomeramg"),
]
# Solves per process, and processes per solver.
REPEATS_AND_ROUNDS = {
    "dominant-10k": (21, 5),
    "dominant-1m": (1, 3),
    "poisson2d-1m": (1, 1),
    "poisson3d-1m": (1, 3),
    "power-grid": (21, 5),
    "convection-250k": (3, 3),
}


def convert_to_npz(directory, system):
    """Returns the path of a NumPy copy of the file that weir reads, creating it on first use."""
    converted = directory / f"{system}.npz"
    if not converted.exists():
        matrix = scipy.io.mmread(directory / f"{system}.mtx").tocsr()
        matrix.sort_indices()
        b = np.asarray(scipy.io.mmread(directory / f"{system}_b.mtx"), float).ravel()
        np.savez(converted, indptr=matrix.indptr, indices=matrix.indices, data=matrix.data, b=b)
    return converted


def measure(command, threads):
    environment = os.environ | {
        "RAYON_NUM_THREADS": str(threads),
        "OMP_NUM_THREADS": "1",
        "OPENBLAS_NUM_THREADS": "1",
    }
    try:
        process = subprocess.run(
            command, env=environment, capture_output=True, text=True, timeout=240, check=True
        )
        return json.loads(process.stdout.strip().splitlines()[-1])
    except subprocess.TimeoutExpired:
        return {"error": "timed out after 240 s"}
    except (subprocess.CalledProcessError, json.JSONDecodeError, IndexError) as error:
        lines = (getattr(error, "stderr", "") or str(error)).strip().splitlines()
        return {"error": lines[-1][:60] if lines else "failed"}


def solver_commands(options, case):
    system, weir, scipy_method, petsc = case
    repeats = str(REPEATS_AND_ROUNDS[system][0])
    method, *preconditioner = weir.split()
    file = str(options.systems / f"{system}.mtx")
    weir_command = [options.weir, "file", file, "--method", method, "--repeats", repeats]
    if preconditioner:
        weir_command += ["--preconditioner", preconditioner[0]]
    commands = {"weir, 1 thread": (weir_command, 1), "weir, 2 threads": (weir_command, 2)}
    arrays = str(convert_to_npz(options.systems, system))
    if scipy_method:
        name, variant = scipy_method.split()
        script = str(HERE / "scipy_solve.py")
        commands["SciPy"] = ([sys.executable, script, arrays, name, variant, repeats], 1)
    if petsc and options.petsc:
        ksp, pc, *extra = petsc.split()
        script = str(HERE / "petsc_solve.py")
        commands["PETSc"] = ([options.petsc, script, arrays, ksp, pc, repeats, *extra], 1)
    return commands


def run_case(options, case):
    commands = solver_commands(options, case)
    measurements = {name: [] for name in commands}
    for _ in range(options.rounds or REPEATS_AND_ROUNDS[case[0]][1]):
        for name, (command, threads) in commands.items():
            if not any("error" in result for result in measurements[name]):
                measurements[name].append(measure(command, threads))
    return {
        name: summarize(results, "wall_seconds" if "2 threads" in name else "cpu_seconds")
        for name, results in measurements.items()
    }


def summarize(results, clock):
    errors = [result["error"] for result in results if "error" in result]
    if errors:
        return {"error": errors[0]}
    last = results[-1]
    if not last["relative_residual"] <= TOLERANCE * 1.001:
        return {"error": f"residual {last['relative_residual']:.0e}"}
    return {
        "seconds": min(result[clock] for result in results),
        "iterations": last["iterations"],
    }


def format_result(result):
    if result is None:
        return "–"
    if "error" in result:
        return result["error"]
    return f"{result['seconds'] * 1e3:.3g} ms ({result['iterations']})"


def format_ratio(weir, peer):
    if peer is None or "error" in peer or "error" in weir:
        return "–"
    return f"{weir['seconds'] / peer['seconds']:.2f}"


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--weir", required=True, help="executable of the `solver` benchmark")
    parser.add_argument("--systems", type=pathlib.Path, required=True, help="directory of Matrix Market files")
    parser.add_argument("--petsc", help="Python interpreter with petsc4py")
    parser.add_argument("--rounds", type=int, help="rounds per case (default: depends on the system)")
    known = ", ".join(REPEATS_AND_ROUNDS)
    parser.add_argument("names", nargs="*", metavar="SYSTEM", help=f"any of {known} (default: all)")
    options = parser.parse_args()
    for name in options.names:
        if name not in REPEATS_AND_ROUNDS:
            parser.error(f"unknown system `{name}`; choose from {known}")
    print(
        "| system | weir method | SciPy method | PETSc method | weir, 1 thread | weir, 2 threads"
        " | SciPy | PETSc | weir / SciPy | weir / PETSc |"
    )
    print("|---|---|---|---|---|---|---|---|---|---|", flush=True)
    for case in CASES:
        if options.names and case[0] not in options.names:
            continue
        results = run_case(options, case)
        single_threaded = results["weir, 1 thread"]
        scipy_result, petsc_result = results.get("SciPy"), results.get("PETSc")
        cells = [case[0], case[1], case[2] or "–", case[3] or "–", format_result(single_threaded)]
        cells += [format_result(results["weir, 2 threads"]), format_result(scipy_result), format_result(petsc_result)]
        cells += [format_ratio(single_threaded, scipy_result), format_ratio(single_threaded, petsc_result)]
        print("| " + " | ".join(cells) + " |", flush=True)


main()
