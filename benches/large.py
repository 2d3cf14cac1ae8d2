"""Benchmarks large systems: time, operations and peak memory of a cold factorization and one solve.

Each solver runs once on each system, in a new process. The times are CPU time on one thread, and wall
time on more. PARDISO and CHOLMOD are given the type of the matrix, and their solutions are refined to
weir's componentwise backward error of 1e-14. A solution that misses it tenfold is reported as a failure.
The matrices are cached in target/large-systems. --quick runs the smallest size of each system.
"""

from __future__ import annotations

import common  # isort: skip

import argparse
import json
import os
import subprocess
import sys
from collections.abc import Iterable
from pathlib import Path
from statistics import geometric_mean

import numpy as np

from peers import large_systems
from peers.large_solvers import SOLVERS, TARGET_BACKWARD_ERROR, MatrixType

CACHE = common.ROOT / "target/large-systems"
LIMIT_SECONDS = 180
"""Wall time after which a solver's process is stopped."""
MAX_BACKWARD_ERROR = 10 * TARGET_BACKWARD_ERROR

SIZES = {
    "elasticity/block": (12, 20, 30),
    "elasticity/pipe": (16, 28, 42),
    "maxwell/block": (12, 20, 28),
    "maxwell/pipe": (16, 28, 40),
    "stokes/block": (8, 12, 15),
    "stokes/pipe": (11, 16, 22),
    "darcy/block": (12, 20, 26),
    "darcy/pipe": (16, 26, 36),
    "oseen/block": (6, 9, 12),
    "oseen/pipe": (9, 13, 18),
    "poisson2d/grid": (300, 600, 1000),
    "poisson3d/grid": (24, 40, 56),
    "staggered-stokes/grid": (16, 24, 32),
}
SYSTEMS = [f"{family}-{size}" for family, sizes in SIZES.items() for size in sizes]
QUICK = [f"{family}-{sizes[0]}" for family, sizes in SIZES.items()]
MATRIX_TYPES = {
    "elasticity": MatrixType.DEFINITE,
    "maxwell": MatrixType.INDEFINITE,
    "stokes": MatrixType.INDEFINITE,
    "darcy": MatrixType.INDEFINITE,
    "oseen": MatrixType.NONSYMMETRIC,
    "poisson2d": MatrixType.DEFINITE,
    "poisson3d": MatrixType.DEFINITE,
    "staggered-stokes": MatrixType.INDEFINITE,
}
WEIR_SOLVERS = ("splu", "spsolve")
PEERS = ("PARDISO", "CHOLMOD")
FACTORIZING_SOLVERS = ("splu", *PEERS)


# Measurement


def measure(solver: str, file: Path, matrix_type: MatrixType, threads: int) -> dict:
    """Runs a solver in a new process. Returns its figures, or the reason for its `failure`."""
    command = [sys.executable, "-m", "peers.large_solvers", solver, file, matrix_type.value, str(threads)]
    environment = os.environ | dict.fromkeys(common.THREAD_LIMITS.split(), str(threads))
    try:
        process = subprocess.run(
            command, cwd=Path(__file__).parent, env=environment, stdout=subprocess.PIPE, timeout=LIMIT_SECONDS
        )
    except subprocess.TimeoutExpired:
        return {"failure": f"stopped after {LIMIT_SECONDS} s"}
    if process.returncode:
        return {"failure": f"exit code {process.returncode}"}

    figures = json.loads(process.stdout.splitlines()[-1])
    if figures["backward_error"] <= MAX_BACKWARD_ERROR:
        return figures
    return {"failure": f"backward error {figures['backward_error']:.0e}"}


def compare(file: Path, matrix_type: MatrixType, threads: int) -> dict:
    with np.load(file) as arrays:
        unknowns = int(arrays["shape"][0])

    solvers = [solver for solver in SOLVERS if solver != "CHOLMOD" or matrix_type is MatrixType.DEFINITE]
    measurements = {solver: measure(solver, file, matrix_type, threads) for solver in solvers}
    return {"unknowns": unknowns, "threads": threads, "solvers": measurements}


def run(names: Iterable[str] = SYSTEMS, threads: int = 1) -> dict:
    results = {}
    for name in names:
        file = large_systems.cached_file(name, CACHE)
        matrix_type = MATRIX_TYPES[name.split("/")[0]]
        results[name] = compare(file, matrix_type, threads)
        common.print_progress(name, milliseconds(results[name], SOLVERS))
    return results


# Tables


def figure(result: dict, solver: str, quantity: str) -> float | None:
    return result["solvers"].get(solver, {}).get(quantity)


def milliseconds(result: dict, solvers: Iterable[str]) -> dict[str, float | None]:
    seconds = {solver: figure(result, solver, "seconds") for solver in solvers if solver in result["solvers"]}
    return {solver: 1e3 * value if value else None for solver, value in seconds.items()}


def ratios_to_pardiso(results: dict, solver: str, quantity: str) -> list[float]:
    ratios = []
    for result in results.values():
        value = figure(result, solver, quantity)
        reference = figure(result, "PARDISO", quantity)
        if value and reference:
            ratios.append(value / reference)
    return ratios


def mean_cell(ratios: list[float]) -> str:
    return f"{geometric_mean(ratios):.2f} ({min(ratios):.2f} to {max(ratios):.2f})" if ratios else "–"


def label(solver: str) -> str:
    return f"`{solver}`" if solver in WEIR_SOLVERS else solver


def summary_table(results: dict) -> str:
    rows = []
    for solver in (*WEIR_SOLVERS, "CHOLMOD"):
        count = len(ratios_to_pardiso(results, solver, "seconds"))
        means = [ratios_to_pardiso(results, solver, quantity) for quantity in ("seconds", "gflop", "megabytes")]
        rows.append([label(solver), str(count), *map(mean_cell, means)])
    return common.table(
        ["relative to PARDISO: geometric mean (range)", "systems", "time", "operations", "memory"], rows
    )


def figure_cell(result: dict, solver: str, quantity: str) -> str:
    """Formats one figure. weir's is bold if it exceeds PARDISO's."""
    if figure(result, solver, "failure"):
        return "**failed**"

    value = figure(result, solver, quantity)
    if value is None:
        return "–"

    reference = figure(result, "PARDISO", quantity)
    is_loss = solver in WEIR_SOLVERS and reference and value > reference
    return f"**{common.digits(value)}**" if is_loss else common.digits(value)


def systems_table(results: dict) -> str:
    rows = []
    for name, result in results.items():
        times = [figure_cell(result, solver, "seconds") for solver in SOLVERS]
        operations = " / ".join(figure_cell(result, solver, "gflop") for solver in FACTORIZING_SOLVERS)
        memory = " / ".join(figure_cell(result, solver, "megabytes") for solver in FACTORIZING_SOLVERS)
        rows.append([f"`{name}`", f"{result['unknowns']:,}", *times, operations, memory])

    time_columns = [f"{label(solver)} (s)" for solver in SOLVERS]
    order = " / ".join(map(label, FACTORIZING_SOLVERS))
    return common.table(["system", "unknowns", *time_columns, f"GFLOP: {order}", f"peak MB: {order}"], rows)


def describe_clock(results: dict) -> str:
    threads = max(result["threads"] for result in results.values())
    return "CPU time on one thread" if threads == 1 else f"wall time on {threads} threads"


def describe_failures(results: dict) -> str:
    failures = []
    for name, result in results.items():
        for solver, measurement in result["solvers"].items():
            if "failure" in measurement:
                failures.append(f"{label(solver)} in `{name}` ({measurement['failure']})")
    return f"**Failed, and omitted from the means:** {', '.join(failures)}." if failures else "No solver failed."


def markdown(results: dict) -> str:
    conditions = f"Times are {describe_clock(results)}. {describe_failures(results)}"
    return "\n\n".join([conditions, summary_table(results), systems_table(results)])


def comparable(results: dict) -> dict:
    """Converts the rows in which a peer succeeded to the form of `common.changes`."""
    rows = {}
    for name, result in results.items():
        alternatives = milliseconds(result, PEERS)
        if any(alternatives.values()):
            rows[name] = {"variants": milliseconds(result, WEIR_SOLVERS), "alternatives": alternatives}
    return rows


def changes(stored: dict, results: dict) -> str:
    """Returns a table of the change of each time, followed by the new results."""
    parts = [common.changes(comparable(stored), comparable(results)), markdown(results)]
    if stored:
        parts.insert(0, f"The earlier times are {describe_clock(stored)}.")
    return "\n\n".join(parts)


# Command line


def parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    common.add_row_options(parser)
    common.add_run_options(parser)
    common.add_store_option(parser)
    parser.add_argument("--threads", type=int, default=1, metavar="N", help="threads of each solver (default: 1)")
    arguments = parser.parse_args()

    if arguments.threads < 1:
        parser.error("--threads must be at least 1")
    if arguments.store and (arguments.patterns or arguments.quick):
        parser.error("--store replaces the results of all systems, so it cannot be combined with a pattern or --quick")
    return arguments


def main() -> None:
    arguments = parse_arguments()
    names = common.select(arguments, SYSTEMS, QUICK if arguments.quick else ())
    results = run(names, arguments.threads)

    common.show(arguments, "large", results, markdown, changes)
    if arguments.store:
        common.store("large", results)


if __name__ == "__main__":
    main()
