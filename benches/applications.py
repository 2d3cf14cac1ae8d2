"""Benchmarks the sequences of sparse systems that real packages solve, such as pandapower, FiPy and QuTiP.

`record` installs the packages into an environment of their own, runs each workload with SciPy, and
stores its calls of the solvers of `scipy.sparse.linalg`. `replay` repeats those calls with each solver,
and reports the solver's CPU time, without the rest of the program. Every replay runs in a new
process, so it starts with empty caches. Every answer is checked. programs.py times the whole workloads.
"""

from __future__ import annotations

import common  # isort: skip

import argparse
import copy
import functools
import math
import multiprocessing
import os
import subprocess
import sys
import venv
import warnings
from collections.abc import Callable, Collection
from concurrent.futures import ProcessPoolExecutor
from statistics import geometric_mean

import numpy as np
from scipy import sparse
from scipy.sparse import linalg

import weir
from common import ROOT, digits, timed
from peers import systems
from peers.in_process import (
    TOLERANCE,
    Cholmod,
    Klu,
    Pardiso,
    has_small_backward_error,
    has_small_residual,
    is_symmetric,
)
from peers.sequences import DropIn, Live, PlainPardiso, Reuse
from workloads import recording
from workloads.programs import ILL_CONDITIONED, WORKLOADS

ENVIRONMENT = ROOT / ".tools/applications/environment"
RECORDINGS = ROOT / ".tools/applications/recordings"
ROUNDS = 3
REPEAT_MS = 1_500
"""A solver takes no further round once it has spent this much time. Its fastest round is reported."""
QUICK = "pandapower_series", "fipy_diffusion", "networkx_current_flow"

SOLVERS = {
    "SciPy": lambda: DropIn(linalg),
    "pypardiso": PlainPardiso,
    "CHOLMOD": lambda: Reuse(lambda A, symmetric: Cholmod(A)),
    "PARDISO Cholesky": lambda: Reuse(functools.partial(Pardiso, definite=True)),
    "PARDISO": lambda: Reuse(Pardiso),
    "KLU": lambda: Reuse(lambda A, symmetric: Klu(A)),
    "drop-in": lambda: DropIn(weir),
    "live": Live,
}
PATCHED = "spsolve", "splu", "spsolve_triangular"
"""The recorded functions that weir replaces without `--iterative`."""
ITERATIVE_PATCH = "patch with --iterative"
"""A further solver, which only programs.py replays."""
CHOLESKY = "CHOLMOD", "PARDISO Cholesky"
WITH_REUSE = *CHOLESKY, "PARDISO", "KLU"
VARIANTS = "drop-in", "live"
"""The solvers that use weir."""

COUNT_COLUMNS = "unknowns", "matrices", "solves"
TIME_COLUMNS = {
    "SciPy": "SciPy (ms)",
    "pypardiso": "pypardiso (ms)",
    "reuse": "best with reuse (ms)",
    "drop-in": "weir's drop-ins (ms)",
    "live": "`weir.live` (ms)",
}


class WrongAnswer(Exception):
    pass


def record(names: Collection[str]) -> None:
    python = ENVIRONMENT / "bin/python"
    if not python.exists():
        venv.create(ENVIRONMENT, with_pip=True)
    print(f"installing the packages into {ENVIRONMENT.relative_to(ROOT)}", file=sys.stderr)
    install = "-m pip install --quiet --no-compile --requirement workloads/requirements.txt".split()
    if subprocess.run([python, *install], cwd=ROOT / "benches").returncode:
        raise SystemExit(f"cannot install the packages; delete {ENVIRONMENT}, and try again with Python 3.11")

    RECORDINGS.mkdir(exist_ok=True)
    for name in names:
        print(f"recording {name}", file=sys.stderr)
        command = [python, "-m", "workloads.recording", name, RECORDINGS / f"{name}.npz"]
        if subprocess.run(command, cwd=ROOT / "benches").returncode:
            raise SystemExit(f"cannot record {name}")


def require_recordings(names: Collection[str]) -> None:
    if missing := [name for name in names if not (RECORDINGS / f"{name}.npz").exists()]:
        raise SystemExit(f"{missing[0]} is not recorded; run `python benches/applications.py record`")


@functools.lru_cache(maxsize=1)
def calls_of(name: str) -> list[recording.Call]:
    return recording.load(RECORDINGS / f"{name}.npz")


def dense(values: np.ndarray | sparse.spmatrix) -> np.ndarray:
    return values.toarray() if sparse.issparse(values) else values


def meets_tolerance(call: recording.Call, b: np.ndarray, x: np.ndarray) -> bool:
    return has_small_residual(call.A, b, x, call.options.get("rtol", TOLERANCE))


def is_backward_stable(call: recording.Call, b: np.ndarray, x: np.ndarray) -> bool:
    return has_small_backward_error(call.A, b, x)


def bind(call: recording.Call, solver: DropIn, factor: object) -> Callable[[], object]:
    """Returns a function that makes the call with the solver, on copies of the arguments."""
    if call.function == "solve":
        return functools.partial(factor.solve, solver.prepare_rhs(call.b))
    function = solver.splu_with_u if call.reads_u else solver.function(call.function)
    arguments = [solver.prepare(call.A)]
    if call.b is not None:
        arguments.append(solver.prepare_rhs(call.b))
    options = copy.deepcopy(call.options)
    if factor is not None:
        options["M"] = linalg.LinearOperator(call.A.shape, factor.solve, dtype=call.A.dtype)
    return functools.partial(function, *arguments, **options)


def replay(
    calls: list[recording.Call], solver: DropIn, limit_ms: float = math.inf, is_correct: Callable = meets_tolerance
) -> float | None:
    """Returns the solver's time for all calls in milliseconds, or None once it exceeds the limit."""
    # A factor is freed after the last call that uses it.
    last_use = {call.factor: position for position, call in enumerate(calls)}
    factors = {}
    total_ms = 0.0
    for position, call in enumerate(calls):
        result, ms = timed(bind(call, solver, factors.get(call.factor)))
        if call.function in recording.FACTORIZATIONS:
            factors[position] = result
        elif not is_correct(call, dense(call.b), dense(result).reshape(call.b.shape)):
            raise WrongAnswer(f"call {position} has a large residual")

        if last_use[call.factor] == position:
            factors.pop(call.factor, None)
        total_ms += ms
        if total_ms > limit_ms:
            return None
    return total_ms


def replay_in_child(name: str, solver: str, limit_ms: float) -> float | None:
    warnings.simplefilter("ignore")
    os.dup2(os.open(os.devnull, os.O_WRONLY), 1)  # CHOLMOD prints that a matrix is not positive definite.
    if solver in ("drop-in", ITERATIVE_PATCH):  # `spsolve_triangular` has no drop-in by name.
        weir.patch_scipy(iterative=solver == ITERATIVE_PATCH)
    create = SOLVERS["SciPy" if solver == ITERATIVE_PATCH else solver]

    A, b = systems.poisson(10)
    replay([recording.Call("spsolve", A, b=b)], create())  # Loads the library.

    is_correct = is_backward_stable if name in ILL_CONDITIONED else meets_tolerance
    try:
        return replay(calls_of(name), create(), limit_ms, is_correct)
    except (np.linalg.LinAlgError, weir.WeirError) as error:
        raise WrongAnswer(str(error)) from None


def measure(name: str, solver: str, limit_ms: float) -> float | None:
    with ProcessPoolExecutor(1, multiprocessing.get_context("fork")) as process:
        return process.submit(replay_in_child, name, solver, limit_ms).result()


def suitable_solvers(calls: list[recording.Call], matrices: Collection[recording.Matrix]) -> list[str]:
    is_real_symmetric = all(A.dtype == float and is_symmetric(A) for A in matrices)
    unsuitable = ["PARDISO"] if is_real_symmetric else [*CHOLESKY]
    if not any(call.function in PATCHED for call in calls):
        unsuitable.append("drop-in")  # It would run only SciPy's code, and differ only by noise.
    return [solver for solver in SOLVERS if solver not in unsuitable]


def time_limit_ms(solver: str, samples: dict[str, list[float]]) -> float:
    """Only the best solver with reuse is reported, so the others stop once they have clearly lost."""
    if solver not in WITH_REUSE:
        return math.inf
    return 2 * min((ms for rival in WITH_REUSE for ms in samples.get(rival, ())), default=math.inf)


def best_times(name: str, solvers: list[str]) -> tuple[dict[str, float | None], list[str]]:
    """Replays a workload in interleaved rounds. Returns each solver's best time, and the solvers that were wrong."""
    samples: dict[str, list[float]] = {solver: [] for solver in solvers}
    active = list(solvers)
    wrong = []
    for _ in range(ROUNDS):
        for solver in list(active):
            try:
                ms = measure(name, solver, time_limit_ms(solver, samples))
            except WrongAnswer as error:
                if solver in ("SciPy", "drop-in"):
                    raise SystemExit(f"{solver} returned a wrong answer in {name}: {error}") from None
                if solver == "PARDISO Cholesky":  # A matrix is not positive definite.
                    samples["PARDISO"] = []
                    active.append("PARDISO")
                wrong.append(solver)
                samples[solver] = []
                active.remove(solver)
                continue

            if ms:
                samples[solver].append(ms)
            if not ms or sum(samples[solver]) > REPEAT_MS:
                active.remove(solver)

    return {solver: min(rounds, default=None) for solver, rounds in samples.items()}, wrong


def compare(name: str) -> dict:
    calls = calls_of(name)
    matrices = {id(call.A): call.A for call in calls}.values()
    times, wrong = best_times(name, suitable_solvers(calls, matrices))
    times.setdefault("drop-in", times["SciPy"])

    labeled_times = {f"weir {solver}" if solver in VARIANTS else solver: ms for solver, ms in times.items()}
    common.print_progress(name, labeled_times)
    return {
        "unknowns": max(A.shape[0] for A in matrices),
        "matrices": len(matrices),
        "solves": sum(call.b is not None for call in calls),
        "weir": times["drop-in"],
        "variants": {solver: times[solver] for solver in VARIANTS},
        "alternatives": {solver: ms for solver, ms in times.items() if solver not in VARIANTS},
        "wrong": wrong,
    }


def run(names: Collection[str] = WORKLOADS) -> dict:
    require_recordings(names)
    return {name: compare(name) for name in names}


def times_with_reuse(result: dict) -> dict[str, float | None]:
    return {solver: result["alternatives"].get(solver) for solver in WITH_REUSE}


def time_in_column(result: dict, column: str) -> float | None:
    if column == "reuse":
        return min(filter(None, times_with_reuse(result).values()), default=None)
    return result["variants" if column in VARIANTS else "alternatives"][column]


def time_cell(result: dict, column: str) -> str:
    """Formats one time. weir's is bold if it exceeds SciPy's."""
    if column == "reuse":
        return common.fastest_cell(times_with_reuse(result))
    ms = time_in_column(result, column)
    if not ms:
        return "–"
    is_loss = column in VARIANTS and ms > result["alternatives"]["SciPy"]
    return f"**{digits(ms)}**" if is_loss else digits(ms)


def mean_speedup_cell(results: dict, column: str) -> str:
    speedups = []
    for result in results.values():
        if ms := time_in_column(result, column):
            speedups.append(result["alternatives"]["SciPy"] / ms)
    return f"{geometric_mean(speedups):.2f}" if speedups else "–"


def workloads_table(results: dict) -> str:
    rows = []
    for name, result in results.items():
        counts = [f"{result[column]:,}" for column in COUNT_COLUMNS]
        times = [time_cell(result, column) for column in TIME_COLUMNS]
        rows.append([f"`{name}`", *counts, *times])

    means = [mean_speedup_cell(results, column) for column in TIME_COLUMNS]
    rows.append(["speedup over SciPy, geometric mean", "", "", "", *means])
    return common.table(["workload", *COUNT_COLUMNS, *TIME_COLUMNS.values()], rows)


def markdown(results: dict) -> str:
    summary = common.summary(list(results.values()), "workloads")
    live = [result | {"weir": result["variants"]["live"]} for result in results.values() if result["variants"]["live"]]
    if live:
        summary += f" That is for the drop-ins; `weir.live` has {geometric_mean(map(common.speedup, live)):.2f}."
    return "\n\n".join([summary, workloads_table(results), *common.wrong_answers(results)])


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    commands = parser.add_subparsers(dest="command", required=True)
    text = "install the packages and record the workloads, in .tools/applications (3 GB)"
    common.add_row_options(commands.add_parser("record", help=text, description=text))

    text = "time the solvers on the recordings of `record`"
    replaying = commands.add_parser("replay", help=text, description=text)
    common.add_row_options(replaying)
    common.add_run_options(replaying)
    common.add_store_option(replaying)

    arguments = parser.parse_args()
    if arguments.command == "record":
        record(common.select(arguments, WORKLOADS))
    else:
        names = common.select(arguments, WORKLOADS, QUICK if arguments.quick else ())
        results = run(names)
        common.show(arguments, "applications", results, markdown)
        if arguments.store:
            common.store("applications", common.read_results(common.RESULTS)["applications"] | results)


if __name__ == "__main__":
    main()
