"""Fits the simulator's costs to the CPU time of a node with two cores, by nonnegative least squares.

Each measured CPU time gives one linear equation: the steps that the simulator charges to the same threads, times
their costs. No latency enters the fit.
"""

import os
from collections.abc import Mapping
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from pathlib import Path
from statistics import fmean
from typing import NamedTuple

import yaml
from scipy.optimize import nnls

import common
import load_profile
from common import table
from load_profile import Json
from simulated_load import ACTIVE, FULL_RATE, SOLVER, Costs, Load, node_settings, simulate

CORES = 2
SECONDS = 10
RAMP_UP_SECONDS = 10
# The cost of an update falls as the load rises, so these differ only in the share of heavy sessions.
FOLDER_LOADS = [Load(0.4, heavy, seconds=SECONDS) for heavy in (0, 10, 20)]
# Redis matters only near its limit, where many records share one sync.
REDIS_LOAD = Load(1, heavy=0, seconds=SECONDS)
# Failed requests take less CPU time, so a run may have at most this many per update.
MAX_FAILED_SHARE = 0.01

# The load test streams 2 iterations and sends 0.02 requests for probes per update.
ITERATIONS_PER_UPDATE = 2
REQUESTS_PER_UPDATE = 0.02
# The frames that report its iteration and its convergence.
FRAMES_PER_UPDATE = 2
# The solver's cost in the simulations that count its work.
REFERENCE_PICOSECONDS = 1_700

UNKNOWNS: list[Costs] = [
    {SOLVER: 1},
    {"request": 1},
    {"streamed_update": 13, "update_batch": 37, "socket_call": 40},
    {"frame": 1},
    {"handoff": 80, "worker_job": 100},
    {"store_write": 1},
    {"shared_store_write": 1},
]
"""The costs that each unknown multiplies. Those that always occur together keep the ratio of their defaults."""

NO_COSTS: Costs = {name: 0 for unknown in UNKNOWNS for name in unknown}


class Equation(NamedTuple):
    name: str
    # The number by which each cost is multiplied.
    steps: Mapping[str, float]
    measured_us: float


class CpuTimes(NamedTuple):
    """CPU times in µs per update."""

    event_loop: float
    other_threads: float
    redis: float = 0
    generator: float = 0


# Measuring


def stat_fields(path: Path) -> list[str]:
    """Returns the fields of a process or thread in /proc, from the third one on: those after its name."""
    return (path / "stat").read_text().rsplit(") ", 1)[1].split()


def descendants(pid: int) -> dict[int, int]:
    """Returns the parent of each descendant of a process."""
    parents = {}
    for path in Path("/proc").glob("[0-9]*"):
        with suppress(OSError):  # The process has ended.
            parents[int(path.name)] = int(stat_fields(path)[1])

    found: dict[int, int] = {}
    pending = [pid]
    while pending:
        parent = pending.pop()
        children = [child for child in parents if parents[child] == parent]
        found |= dict.fromkeys(children, parent)
        pending += children
    return found


class Snapshot(NamedTuple):
    """The CPU times of a running load test, in seconds."""

    node: float
    # Those of the node's threads that have normal priority, by their IDs.
    threads: dict[str, float]
    redis: float
    generator: float


def snapshot(benchmark: int) -> Snapshot:
    parents = descendants(benchmark)
    commands = {pid: Path(f"/proc/{pid}/cmdline").read_text().split("\0") for pid in parents}
    (node,) = (pid for pid, words in commands.items() if words[1:2] == ["serve"])
    redis = sum(common.cpu_time(pid) for pid, words in commands.items() if "redis-server" in words[0])

    threads = {}
    nice_field = 16
    normal_priority = stat_fields(Path(f"/proc/{node}"))[nice_field]
    for thread in Path(f"/proc/{node}/task").iterdir():
        with suppress(OSError):  # The thread has ended.
            if stat_fields(thread)[nice_field] == normal_priority:
                threads[thread.name] = 1e-9 * int((thread / "schedstat").read_text().split()[0])
    return Snapshot(common.cpu_time(node), threads, redis, common.cpu_time(parents[node]))


def cpu_times(before: Snapshot, after: Snapshot, updates: float) -> CpuTimes:
    """Divides the CPU time among the threads. The only event loop is the busiest thread of normal priority."""
    event_loop = max(seconds - before.threads.get(thread, 0) for thread, seconds in after.threads.items())
    other_threads = after.node - before.node - event_loop
    totals = event_loop, other_threads, after.redis - before.redis, after.generator - before.generator
    return CpuTimes(*(1e6 * seconds / updates for seconds in totals))


def measure(command: str, store: str, load: Load) -> tuple[Json, CpuTimes]:
    """Runs the load test, and returns its results and the CPU times of its steady state."""
    duration = f"--ramp-up {RAMP_UP_SECONDS} --seconds {load.seconds}"
    arguments = f"load {store} {duration} --heavy {load.heavy} --scale {load.scale}"
    text = ""
    snapshots = []
    with load_profile.started(command, arguments) as (pid, lines):
        for line in lines:
            text += line
            # These lines are printed just before and just after the steady state.
            if line.startswith(("arrivals:", "solves:")):
                snapshots.append(snapshot(pid))

    results = load_profile.parse(text)
    updates = FULL_RATE * load.scale * load.seconds
    if results["failed"] > MAX_FAILED_SHARE * updates:
        raise SystemExit(f"{results['failed']} requests failed, so the CPU times are invalid; use an idle machine")
    before, after = snapshots
    return results, cpu_times(before, after, updates)


def use_two_cores() -> None:
    """Restricts this process and its children to two cores, on which a node has one event loop."""
    os.sched_setaffinity(0, sorted(os.sched_getaffinity(0))[:CORES])


# Fitting


def simulated_times(load: Load, costs: Costs) -> CpuTimes:
    utilization = simulate(1, CORES, load, costs)["utilization"]
    microseconds_per_percent = 1e4 / (FULL_RATE * load.scale)
    event_loop = utilization["event loops"] * microseconds_per_percent
    return CpuTimes(event_loop, CORES * utilization["cores"] * microseconds_per_percent - event_loop)


def solver_times(load: Load) -> CpuTimes:
    """Returns the solver's time at `REFERENCE_PICOSECONDS`, from a simulation in which nothing else has a cost."""
    return simulated_times(load, NO_COSTS | {SOLVER: REFERENCE_PICOSECONDS})


def load_equations(load: Load, solver: CpuTimes, measured: CpuTimes) -> list[Equation]:
    """Returns the equations of one load. They count the steps of an update that shares none with another."""
    heavy_share = load.heavy / ACTIVE
    event_loop = {
        SOLVER: solver.event_loop / REFERENCE_PICOSECONDS,
        "request": REQUESTS_PER_UPDATE,
        "streamed_update": 1,
        "update_batch": 1,
        # Reading the update, and writing its acknowledgement and its frames.
        "socket_call": 3,
        "frame": FRAMES_PER_UPDATE + ITERATIONS_PER_UPDATE,
        "handoff": heavy_share,
    }
    other_threads = {SOLVER: solver.other_threads / REFERENCE_PICOSECONDS, "worker_job": heavy_share, "store_write": 1}
    sessions = f"{10 * load.heavy} heavy sessions"
    return [
        Equation(f"event loop, with {sessions}", event_loop, measured.event_loop),
        Equation(f"other threads, with {sessions}", other_threads, measured.other_threads),
    ]


def other_equations(iteration_us: float, overhead: dict[str, int], redis_us: float) -> list[Equation]:
    request_instead_of_line = {"request": 1, "streamed_update": -1, "update_batch": -1, "socket_call": -2}
    return [
        Equation("a streamed iteration", {"frame": 1}, iteration_us),
        Equation(
            "a request instead of a line", request_instead_of_line, overhead["as requests"] - overhead["in a stream"]
        ),
        Equation("Redis", {"shared_store_write": 1}, redis_us),
    ]


def time_of(equation: Equation, costs: Costs) -> float:
    return sum(count * costs.get(name, 0) for name, count in equation.steps.items())


def solve(equations: list[Equation]) -> Costs:
    matrix = [[time_of(equation, unknown) for unknown in UNKNOWNS] for equation in equations]
    factors, _ = nnls(matrix, [equation.measured_us for equation in equations])
    return {name: float(factor) * cost for unknown, factor in zip(UNKNOWNS, factors) for name, cost in unknown.items()}


def run(command: str) -> Json:
    runs, times = zip(*(measure(command, "--standalone", load) for load in FOLDER_LOADS))
    _, with_redis = measure(command, "--nodes 1", REDIS_LOAD)
    overhead = load_profile.output(command, f"overhead --rate {round(FULL_RATE * FOLDER_LOADS[0].scale)}")
    with ThreadPoolExecutor(CORES) as pool:
        solvers = list(pool.map(solver_times, FOLDER_LOADS))

    equations = []
    for load, solver, measured in zip(FOLDER_LOADS, solvers, times):
        equations += load_equations(load, solver, measured)
    iteration_us = fmean(run["cpu"]["Iteration update"] for run in runs)
    equations += other_equations(iteration_us, load_profile.parse_cpu_times(overhead), with_redis.redis)

    costs = solve(equations)
    return {
        "sync_us": [run["sync_us"] for run in runs],
        "costs": costs,
        "generator_us": fmean(measured.generator for measured in times),
        "equations": {equation.name: [equation.measured_us, time_of(equation, costs)] for equation in equations},
    }


def markdown(results: Json) -> str:
    settings = yaml.safe_dump({"node": node_settings(results["costs"])}, sort_keys=False)
    rows = [[name, f"{measured:,.0f}", f"{fitted:,.0f}"] for name, (measured, fitted) in results["equations"].items()]
    rows.append(["the load generator", f"{results['generator_us']:,.0f}", "–"])
    return f"```yaml\n{settings}```\n\n{table(['CPU time per update', 'measured (µs)', 'fitted (µs)'], rows)}"
