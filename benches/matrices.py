"""Compares weir with SciPy, KLU, CHOLMOD, UMFPACK and PARDISO on a folder of matrices.

The folder holds `.npz` files from `scipy.sparse.save_npz`, or Matrix Market files (`.mtx`, `.mtx.gz`).
`NAME@1`, `NAME@2` and so on are the successors of `NAME` in a real sequence. Any other matrix gets
successors D A D, with a random diagonal D near the identity. A matrix is skipped if it is not square,
has fewer than 500 rows, or SciPy cannot solve it to three digits.

The tasks, in CPU time on one thread:

    cold         weir.spsolve without its cache; the others analyze, factorize and solve
    auto         weir.solve with its defaults, against the same times of the others
    values       weir.spsolve on the successors; the peers refactorize and solve; SciPy starts again
    solve        one solve with the factor from weir.splu
    solve-none   the same with refine="none"
    solve-extra  the same with refine="extra"

A peer or a drop-in counts only if its normwise backward error is below 1e-10, and its forward error is
below 1e-6 or within 100 times SciPy's. If only a peer's refactorization misses that, it is charged its
cold time. Each solver first runs in a child process with a time limit. Those that finish quickly then
run in interleaved rounds, and their best times count. If SciPy or weir reaches the limit in a cold
solve, it is charged that limit. Any other task that fails or reaches the limit is shown as missing.
"""

from __future__ import annotations

import common  # isort: skip

import argparse
import math
import multiprocessing
import os
import sys
import time
import warnings
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from enum import Enum
from multiprocessing.connection import Connection
from pathlib import Path
from statistics import geometric_mean, median

from scipy.sparse import linalg

import weir
from peers import matrix_files, systems, tasks
from peers.matrix_files import Case
from peers.tasks import Contender, Measurement

MIN_ROWS = 500
# CPU seconds for all tasks of one contender on one matrix.
SCIPY_LIMIT = 3
WEIR_LIMIT = 8
PEER_LIMIT = 3

# What an answer must meet to count. The module's docstring explains them.
MAX_BACKWARD_ERROR = 1e-10
MAX_FORWARD_ERROR = 1e-6
MAX_ERROR_OVER_SCIPY = 100
MAX_SCIPY_ERROR = 1e-3

ROUND_LIMITS = 0.3, 0.1, 0.04
"""A contender takes part in each further round if its first run took fewer CPU seconds than this."""
UNSYMMETRIC_PEERS = "PARDISO", "UMFPACK"
"""These are omitted once a solver for symmetric matrices has succeeded."""
REFINE_OPTIONS = {"solve": {}, "solve-none": {"refine": "none"}, "solve-extra": {"refine": "extra"}}


@dataclass(frozen=True)
class Task:
    label: str
    contender: str
    """The entry of `tasks.WEIR` that performs it."""
    compared_with: str
    """The task of the alternatives."""


TASKS = {
    "cold": Task("cold `spsolve`", "drop-ins", "cold"),
    "auto": Task("cold `weir.solve`", "weir.solve", "cold"),
    "values": Task("`spsolve` with new values", "drop-ins", "values"),
    "solve": Task("one `lu.solve`", "drop-ins", "solve"),
    "solve-none": Task('one `lu.solve`, `refine="none"`', "refine=none", "solve"),
    "solve-extra": Task('one `lu.solve`, `refine="extra"`', "refine=extra", "solve"),
}


# Measurement


class Outcome(Enum):
    FINISHED = "finished"
    FAILED = "failed"
    STOPPED = "stopped at the time limit"


@dataclass
class Run:
    outcome: Outcome
    seconds: float
    """The CPU time of the child process, if it finished."""
    results: dict[str, Measurement]


def send_results(contender: Contender, case: Case, parent: Connection) -> None:
    """Sends each measurement, and then the CPU time of the process."""
    os.dup2(os.open(os.devnull, os.O_WRONLY), 1)  # Some peers do not suit the matrix, and print that.
    try:
        for measurement in contender(case):
            parent.send(measurement)
    except Exception as error:
        if contender in tasks.WEIR.values():
            print(f"weir raised {error!r}", file=sys.stderr)
        sys.exit(1)
    parent.send(time.process_time())


def receive_results(child: Connection, pid: int, limit: float) -> Run:
    """Collects what `send_results` sends, until the child ends or has used `limit` CPU seconds."""
    results = {}
    while True:
        if not child.poll(0.2):
            if common.cpu_time(pid) > limit:
                return Run(Outcome.STOPPED, math.inf, results)
            continue

        try:
            message = child.recv()
        except EOFError:
            return Run(Outcome.FAILED, math.inf, results)
        if not isinstance(message, Measurement):
            return Run(Outcome.FINISHED, message, results)
        results[message.task] = message


def run_in_child(contender: Contender, case: Case, limit: float) -> Run:
    receiver, sender = multiprocessing.Pipe(duplex=False)
    process = multiprocessing.get_context("fork").Process(target=send_results, args=(contender, case, sender))
    process.start()
    sender.close()

    run = receive_results(receiver, process.pid, limit)
    process.kill()
    process.join()
    return run


def accurate_ms(run: Run, task: str, scipy: Run) -> float | None:
    """Returns the time of a task, or None if it is missing or its answer is inaccurate."""
    if task not in run.results:
        return None
    _, ms, errors = run.results[task]

    tolerance = MAX_FORWARD_ERROR
    if reference := scipy.results.get(TASKS[task].compared_with):
        tolerance = max(tolerance, MAX_ERROR_OVER_SCIPY * reference.errors.forward)
    return ms if errors.backward < MAX_BACKWARD_ERROR and errors.forward < tolerance else None


def is_solvable(scipy: Run) -> bool:
    cold = scipy.results.get("cold")
    return scipy.outcome is Outcome.STOPPED or (cold is not None and cold.errors.forward < MAX_SCIPY_ERROR)


def run_peers(peers: dict[str, Contender], case: Case, scipy: Run) -> dict[str, Run]:
    """Runs each peer once, and stops it when it has clearly lost to an earlier one."""
    runs = {}
    limit = PEER_LIMIT
    for name, contender in peers.items():
        has_fast_peer = limit < PEER_LIMIT
        if name in UNSYMMETRIC_PEERS and case.is_symmetric and has_fast_peer:
            continue

        run = run_in_child(contender, case, limit)
        runs[name] = run
        if accurate_ms(run, "cold", scipy) and accurate_ms(run, "values", scipy):
            limit = min(limit, 0.1 + 1.5 * run.seconds)
    return runs


def repeat(contenders: dict[str, Contender], case: Case, runs: dict[str, Run]) -> None:
    """Runs the fast contenders in interleaved rounds, and updates `runs` with their best times."""
    for limit in ROUND_LIMITS:
        for name, contender in contenders.items():
            run = runs[name]
            if run.seconds < limit:
                for measurement in contender(case):
                    best_ms = min(measurement.ms, run.results[measurement.task].ms)
                    run.results[measurement.task] = measurement._replace(ms=best_ms)


def weir_ms(task: str, run: Run, scipy: Run) -> float | None:
    if task not in run.results:
        is_charged = run.outcome is Outcome.STOPPED and TASKS[task].compared_with == "cold"
        return 1e3 * WEIR_LIMIT if is_charged else None
    if task == "auto":  # It stops at its own tolerance.
        return run.results[task].ms
    return accurate_ms(run, task, scipy)


def scipy_ms(task: str, scipy: Run) -> float | None:
    """Returns SciPy's time. A missing factorization is charged the cold time, or else the limit."""
    if task in scipy.results:
        return scipy.results[task].ms
    if task == "solve":
        return None
    cold = scipy.results.get("cold")
    return cold.ms if cold else 1e3 * SCIPY_LIMIT


def alternatives_ms(task: str, scipy: Run, peers: dict[str, Run]) -> dict[str, float | None]:
    """Returns the times of SciPy and of the fastest peer."""
    peer_times = {}
    for name, run in peers.items():
        peer_times[name] = accurate_ms(run, task, scipy)
        if task == "values" and not peer_times[name]:
            peer_times[name] = accurate_ms(run, "cold", scipy)

    times = {"SciPy": scipy_ms(task, scipy)}
    if any(peer_times.values()):
        name, ms = common.fastest(peer_times)
        times[name] = ms
    return times


def forward_errors(case: Case, weir_times: dict[str, float | None]) -> dict[str, float]:
    """Returns the forward errors of SciPy and of the modes of refinement that have a time."""
    A = case.matrices[0]
    b = case.rhs[0]
    reference = linalg.splu(case.csc_matrices[0])
    solutions = {"SciPy": reference.solve(b)}
    for task, options in REFINE_OPTIONS.items():
        if weir_times[task]:
            solutions[task] = weir.splu(A, **options).solve(b)
            weir.config.clear_cache()
    return {name: matrix_files.forward_error(A, b, x, reference) for name, x in solutions.items()}


def compare(case: Case) -> dict | None:
    """Returns the result for one matrix, or None if SciPy cannot solve it."""
    scipy = run_in_child(tasks.scipy_splu, case, SCIPY_LIMIT)
    if not is_solvable(scipy):
        return None

    weir_runs = {name: run_in_child(contender, case, WEIR_LIMIT) for name, contender in tasks.WEIR.items()}
    peers = tasks.peers(case)
    peer_runs = run_peers(peers, case, scipy)
    accurate_peers = {name: peers[name] for name, run in peer_runs.items() if accurate_ms(run, "cold", scipy)}

    contenders = {"SciPy": tasks.scipy_splu} | tasks.WEIR | accurate_peers
    runs = {"SciPy": scipy} | weir_runs | peer_runs
    repeat(contenders, case, runs)

    times = {name: weir_ms(name, weir_runs[task.contender], scipy) for name, task in TASKS.items()}
    return {
        "unknowns": case.order,
        "weir": times,
        "alternatives": {task: alternatives_ms(task, scipy, peer_runs) for task in ("cold", "values", "solve")},
        "forward_errors": forward_errors(case, times) if "cold" in scipy.results else {},
        "wrong": [task for run in weir_runs.values() for task in run.results if not times[task]],
    }


def load_libraries() -> None:
    """Loads the peers' libraries, so that no child process is charged for that."""
    case = Case([systems.poisson(7)[0]])
    for contender in tasks.peers(case).values():
        list(contender(case))


def run(sequences: dict[str, list[Path]]) -> dict:
    load_libraries()
    results = {}
    for name, paths in sequences.items():
        matrices = [matrix_files.read(path) for path in paths]
        order = matrices[0].shape[0]
        if order < MIN_ROWS or any(A.shape != (order, order) for A in matrices):
            print(f"{name}: skipped; it is not square of one size, or has fewer than {MIN_ROWS} rows", file=sys.stderr)
            continue

        with warnings.catch_warnings():
            warnings.simplefilter("ignore")
            result = compare(Case(matrices))
        if result is None:
            print(f"{name}: skipped; it is singular, or too ill-conditioned for SciPy", file=sys.stderr)
            continue

        results[name] = result
        common.print_progress(name, result["weir"])

    if not results:
        raise SystemExit("every matrix was skipped")
    return results


# Tables


def speedup(result: dict, task: str, over: str | None = None) -> float | None:
    """Returns the speedup over one alternative, by default the fastest, or None if a time is missing."""
    times = result["alternatives"][TASKS[task].compared_with]
    other_ms = times[over] if over else min(filter(None, times.values()), default=None)
    ms = result["weir"][task]
    return other_ms / ms if ms and other_ms else None


def speedups(results: dict, task: str, over: str | None = None) -> list[float]:
    return [ratio for result in results.values() if (ratio := speedup(result, task, over))]


def ratio_cell(ratio: float | None) -> str:
    return common.speedup_cell(ratio) if ratio else "–"


def aggregate_cell(aggregate: Callable[[list[float]], float], ratios: list[float]) -> str:
    return ratio_cell(aggregate(ratios) if ratios else None)


def speed_table(results: dict) -> str:
    rows = []
    for name, task in TASKS.items():
        ratios = speedups(results, name)
        over_scipy = aggregate_cell(geometric_mean, speedups(results, name, "SciPy"))
        over_fastest = aggregate_cell(geometric_mean, ratios), aggregate_cell(min, ratios)
        losses = str(sum(ratio < 1 for ratio in ratios)) if ratios else "–"
        rows.append([task.label, str(len(ratios)), over_scipy, *over_fastest, losses])
    columns = "speedup over SciPy", "speedup over the fastest alternative", "minimum", "matrices where weir is slower"
    return common.table(["task", "matrices", *columns], rows)


def accuracy_table(results: dict) -> str:
    rows = []
    for name in ("SciPy", *REFINE_OPTIONS):
        errors = [result["forward_errors"][name] for result in results.values() if name in result["forward_errors"]]
        cells = [f"{aggregate(errors):.0e}" if errors else "–" for aggregate in (median, max)]
        mode = REFINE_OPTIONS.get(name, {}).get("refine", "auto")
        label = "SciPy's `splu`" if name == "SciPy" else f'`weir.splu`, `refine="{mode}"`'
        rows.append([label, str(len(errors)), *cells])
    return common.table(["solver", "matrices", "median forward error", "largest forward error"], rows)


def markdown(results: dict) -> str:
    names = f"The {len(results)} matrices: {', '.join(f'`{name}`' for name in results)}."
    return "\n\n".join([speed_table(results), accuracy_table(results), *common.wrong_answers(results), names])


def details(results: dict) -> str:
    """Returns a table of each matrix's speedups over the fastest alternative, followed by the summary."""
    rows = []
    for name, result in results.items():
        cells = [ratio_cell(speedup(result, task)) for task in TASKS]
        fastest = common.fastest_cell(result["alternatives"]["cold"])
        rows.append([f"`{name}`", f"{result['unknowns']:,}", fastest, *cells])
    table = common.table(["matrix", "unknowns", "fastest cold alternative (ms)", *TASKS], rows)
    return f"{table}\n\n{markdown(results)}"


def changes(stored: dict, results: dict) -> str:
    """Returns a table of the change of each speedup over the fastest alternative, followed by the summary."""

    def change_cells(names: list[str]) -> Iterator[str]:
        for task in TASKS:
            sides = ({name: side[name] for name in names if name in side} for side in (stored, results))
            yield " → ".join(aggregate_cell(geometric_mean, speedups(side, task)) for side in sides)

    rows = [[f"`{name}`", *change_cells([name])] for name in results]
    rows.append(["geometric mean", *change_cells([name for name in results if name in stored])])
    return f"{common.table(['matrix', *TASKS], rows)}\n\n{markdown(results)}"


# Command line


def sequences_in(folder: str) -> dict[str, list[Path]]:
    path = Path(folder).resolve()
    sequences = matrix_files.find(path) if path.is_dir() else {}
    if not sequences:
        raise argparse.ArgumentTypeError(f"{folder} is not a folder with {', '.join(matrix_files.SUFFIXES)} files")
    return sequences


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("sequences", type=sequences_in, metavar="FOLDER", help="the folder with the matrices")
    common.add_row_options(parser)
    common.add_result_options(parser)
    common.add_store_option(parser)
    arguments = parser.parse_args()
    if arguments.store and arguments.patterns:
        parser.error("--store replaces the results of all matrices, so it cannot be combined with a pattern")
    results = run({name: arguments.sequences[name] for name in common.select(arguments, arguments.sequences)})
    common.show(arguments, "matrices", results, details, changes)
    if arguments.store:
        common.store("matrices", results)


if __name__ == "__main__":
    main()
