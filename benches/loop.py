"""Benchmarks the loop of a Python program: change A or b, then read the solution into NumPy.

    python benches/loop.py [--list] [PATTERN ...]

Each row compares weir with the fastest alternative, which reuses whatever it can: a factorization,
a symbolic analysis or the previous x. "From scratch" is the fastest solver that reuses nothing,
weir's included. All solvers run interleaved on the same A and b, and every answer is checked.

Times are mean CPU times per step, so they include work that is amortized over many steps. The first
half of each solver's steps is a warm-up. The alternatives are factorized before the first step, and
weir factorizes once that has paid off, which is normally during the warm-up.
"""

from __future__ import annotations

import common  # isort: skip

import argparse
import itertools
import math
import sys
import time
from collections.abc import Callable, Iterable, Iterator
from dataclasses import dataclass, field
from fnmatch import fnmatch
from functools import partial
from statistics import mean

import numpy as np
from common import digits, table
from peers import systems
from peers.in_process import TOLERANCE, Cholmod, Klu, Krylov, Pardiso, Petsc, SuperLU, has_small_residual, is_symmetric
from scipy import sparse
from scipy.sparse import linalg

import weir

SECONDS = 0.4
MAX_STEPS = 1_000
ENTRY_ACCURACY = 1e-6
LIVE_OPTIONS = {"tolerance": TOLERANCE}


@dataclass
class Step:
    """The system after a change. If the change is sparse, `amounts` were added in `rows`."""

    A: sparse.csr_array
    b: np.ndarray
    changes_matrix: bool = False
    rows: np.ndarray | None = None
    amounts: np.ndarray | None = None


Solver = Callable[[Step], np.ndarray]


def solves(step: Step, x: np.ndarray) -> bool:
    return has_small_residual(step.A, step.b, x)


@dataclass
class Task:
    steps: Iterator[Step]
    weir: Solver
    alternatives: dict[str, Solver]
    from_scratch: dict[str, Solver] = field(default_factory=dict)
    is_correct: Callable[[Step, np.ndarray], bool] = solves
    min_steps: int = 48
    """Steps that weir takes even after the time limit. Other solvers take two."""


# Solvers


def live(A: sparse.csr_array, b: np.ndarray, read: Callable = lambda system, step: system.x) -> Solver:
    system = weir.live(A, b, **LIVE_OPTIONS)
    system.x

    def solve(step: Step) -> np.ndarray:
        if step.rows is None:
            system.update(step.A if step.changes_matrix else None, step.b)
        else:
            system.add((step.rows, step.rows) if step.changes_matrix else step.rows, step.amounts)
        return read(system, step)

    return solve


def warm_started(solver: Krylov | Petsc, A: sparse.csr_array, b: np.ndarray) -> Solver:
    x = solver.solve(A, b, None)

    def iterate(step: Step) -> np.ndarray:
        nonlocal x
        x = solver.solve(step.A, step.b, x)
        return x

    return iterate


def factorized(peer: type, A: sparse.csr_array) -> Solver:
    solver = Pardiso(A, is_symmetric(A)) if peer is Pardiso else peer(A)
    if peer is Cholmod:
        solver.make_updatable()

    def substitute(step: Step) -> np.ndarray:
        if step.changes_matrix and peer is Cholmod:
            solver.increase_diagonal(step.rows, step.amounts)
        elif step.changes_matrix:
            solver.refactorize(step.A)
        return solver.solve(step.b)

    return substitute


DIRECT_NAMES = {SuperLU: "SciPy splu", Klu: "KLU", Pardiso: "PARDISO", Cholmod: "CHOLMOD"}
DIRECT = (SuperLU, Klu, Pardiso)


def alternatives(peers: tuple[type, ...], A: sparse.csr_array, b: np.ndarray) -> dict[str, Solver]:
    solvers = {DIRECT_NAMES[peer]: factorized(peer, A) for peer in peers if peer in DIRECT_NAMES}
    if Krylov in peers:
        symmetric = is_symmetric(A)
        solvers["SciPy Jacobi"] = warm_started(Krylov(A, symmetric), A, b)
        solvers["PETSc Jacobi"] = warm_started(Petsc(A, symmetric, "jacobi"), A, b)
        solvers["PETSc ILU"] = warm_started(Petsc(A, symmetric, "ilu"), A, b)
    if Petsc in peers:
        solvers["PETSc hypre"] = warm_started(Petsc(A, is_symmetric(A), "hypre"), A, b)
    return solvers


def from_scratch(peers: tuple[type, ...], A: sparse.csr_array) -> dict[str, Solver]:
    solvers: dict[str, Solver] = {"weir.solve": lambda step: weir.solve(step.A, step.b).x}
    if SuperLU in peers:
        solvers["spsolve"] = lambda step: linalg.spsolve(step.A, step.b)
    if Krylov in peers:
        krylov = Krylov(A, is_symmetric(A))
        solvers["cold SciPy Jacobi"] = lambda step: krylov.solve(step.A, step.b, None)
    return solvers


# Tasks


def sparse_changes(A: sparse.csr_array, b: np.ndarray, target: str, count: int) -> Iterator[Step]:
    """Changes entries of b by about 1% of the largest, or raises diagonal entries by up to 1%."""
    rng, scale = np.random.default_rng(count), 0.01 * abs(b).max()
    diagonal = np.flatnonzero(A.tocoo().row == A.indices)
    while True:
        rows = rng.choice(len(b), count, replace=False)
        if target == "b":
            amounts = scale * rng.standard_normal(count)
            b[rows] += amounts
        else:
            amounts = 0.01 * abs(A.data[diagonal[rows]]) * rng.random(count)
            A.data[diagonal[rows]] += amounts
        yield Step(A, b, target == "A", rows, amounts)


def live_task(A: sparse.csr_array, b: np.ndarray, steps: Iterator[Step], peers: tuple[type, ...]) -> Task:
    return Task(steps, live(A, b), alternatives(peers, A, b), from_scratch(peers, A))


def edits(system: Callable[[], systems.System], peers: tuple[type, ...], target: str, count: int) -> Task:
    A, b = system()
    return live_task(A, b, sparse_changes(A, b, target, count), peers)


def new_loads() -> Task:
    A, b = systems.power_grid()
    rng = np.random.default_rng(1)
    steps = (Step(A, b * rng.uniform(0.9, 1.1, len(b))) for _ in itertools.count())
    return live_task(A, b, steps, (*DIRECT, Cholmod))


def right_hand_sides(count: int) -> Task:
    A, b = systems.power_grid()
    rng, peers, factor = np.random.default_rng(1), (*DIRECT, Cholmod), weir.splu(A)
    steps = (Step(A, (b * rng.uniform(0.9, 1.1, (count, len(b)))).T.squeeze()) for _ in itertools.count())
    cold: dict[str, Solver] = {"spsolve": lambda step: linalg.spsolve(step.A, step.b)}
    return Task(steps, lambda step: factor.solve(step.b), alternatives(peers, A, b), cold)


def newton_steps() -> Task:
    iterates = systems.newton_systems()
    steps = itertools.cycle([Step(A, b, changes_matrix=True) for A, b in iterates])
    return live_task(*iterates[-1], steps, DIRECT)


def cold_solves(system: Callable[[], systems.System]) -> Task:
    solvers: dict[str, Solver] = {"spsolve": lambda step: linalg.spsolve(step.A, step.b)}
    return Task(itertools.repeat(Step(*system())), lambda step: weir.spsolve(step.A, step.b), solvers)


def heat_equation(side: int) -> Task:
    A, b = systems.heat_step(side, 10)

    def steps(temperatures: np.ndarray) -> Iterator[Step]:
        solver, cells = Pardiso(A, symmetric=True), np.arange(len(b))
        for step in itertools.count():
            # Without a moving source, the temperatures decay to one mode, which any method solves at once.
            row, col = side * (0.5 + 0.3 * np.array([np.sin(step / 5), np.cos(step / 5)]))
            source = np.exp(-((cells // side - row) ** 2 + (cells % side - col) ** 2) / side)
            temperatures = solver.solve(temperatures) + source
            yield Step(A, temperatures)

    return live_task(A, b, steps(b), (*DIRECT, Cholmod, Krylov))


def local_changes(side: int) -> Task:
    """Changes one entry of b in a short heat step, and reads the same entry of x."""
    A, b = systems.heat_step(side, 0.1)
    peers = (Krylov,) if side > 300 else (*DIRECT, Cholmod, Krylov)

    def is_correct(step: Step, x: np.ndarray) -> bool:
        if len(x) > 1:
            return solves(step, x)
        # The influence of a cell falls by a factor of 10 per cell, so a window determines the entry.
        row, offsets = step.rows[0], np.arange(-9, 10)
        window = (row + side * offsets[:, None] + offsets).ravel()
        window = window[(window >= 0) & (window < len(b))]
        cells = A[window].tocoo()
        local = np.searchsorted(window, cells.col).clip(max=len(window) - 1)
        values = cells.data * (window[local] == cells.col)
        block = sparse.csr_array((values, (cells.row, local)), (len(window),) * 2)
        expected = linalg.spsolve(block, b[window])[window == row]
        return bool(abs(x - expected) <= 2 * ENTRY_ACCURACY * abs(expected))

    solver = live(A, b, lambda system, step: system.entries(step.rows, accuracy=ENTRY_ACCURACY).values)
    steps = sparse_changes(A, b, "b", 1)
    # Rare updates take passes over the whole system, and dominate the mean.
    return Task(steps, solver, alternatives(peers, A, b), from_scratch(peers, A), is_correct, min_steps=20_000)


# The peers that are left out of a system take minutes or exhaust the memory.
EDITED_SYSTEMS = {
    "grid": (systems.power_grid, (*DIRECT, Cholmod), (1, 100)),
    "dominant-10k": (partial(systems.dominant, 10_000), (Krylov,), (1, 100)),
    "pagerank-65k": (partial(systems.page_rank, 16), (Krylov,), (1, 100)),
    "resistors-50k": (partial(systems.resistors, 50_000), (Krylov,), (1,)),
    "poisson2d-90k": (partial(systems.poisson, 300), (*DIRECT, Cholmod, Petsc), (1, 100)),
    "convection-250k": (partial(systems.convection, 500), (Pardiso, Petsc), (1,)),
    "poisson2d-1m": (partial(systems.poisson, 1_000), (Pardiso, Cholmod, Petsc), (1,)),
}
TASKS: dict[str, Callable[[], Task]] = {
    **{
        f"{name}/{count}-of-{target}": partial(edits, system, peers, target, count)
        for name, (system, peers, counts) in EDITED_SYSTEMS.items()
        for target in "bA"
        for count in counts
    },
    "grid/new-b": new_loads,
    "grid/splu-1": partial(right_hand_sides, 1),
    "grid/splu-128": partial(right_hand_sides, 128),
    "jacobian/newton": newton_steps,
    "heat-10k/step": partial(heat_equation, 100),
    "heat-90k/step": partial(heat_equation, 300),
    "heat-10k/local": partial(local_changes, 100),
    "heat-1m/local": partial(local_changes, 1_000),
    "tiny/spsolve": partial(cold_solves, partial(systems.dominant, 30)),
}
TARGETS = [
    # weir's time in a row, another time, and the largest acceptable ratio of the two.
    ("grid/1-of-b", ("grid/1-of-b", "SciPy splu"), 1 / 4),
    ("grid/1-of-A", ("grid/1-of-b", "SciPy splu"), 1 / 4),
    ("grid/splu-128", ("grid/splu-128", "SciPy splu"), 1 / 2),
    ("jacobian/newton", ("jacobian/newton", "spsolve"), 1 / 5),
    ("jacobian/newton", ("jacobian/newton", "KLU"), 2),
    ("heat-1m/local", ("heat-10k/local", "weir"), 2),
    ("tiny/spsolve", ("tiny/spsolve", "spsolve"), 2),
]


# Measurement


def measure(task: Task, seconds: float) -> dict[str, float | None]:
    """Returns each solver's time per step in milliseconds, or None if a peer's answer is wrong."""
    active = {"weir": task.weir, **task.alternatives, **task.from_scratch}
    samples: dict[str, list[float]] = {name: [] for name in active}
    for step in itertools.islice(task.steps, max(MAX_STEPS, task.min_steps)):
        for name, solve in list(active.items()):
            started = time.process_time()
            x = solve(step)
            samples[name].append(time.process_time() - started)
            if not task.is_correct(step, x):
                if name.startswith("weir"):
                    raise SystemExit(f"{name} returned a wrong answer in step {len(samples[name])}")
                print(f"{name} returned a wrong answer and is excluded", file=sys.stderr)
                samples[name].clear()
                del active[name]
            elif sum(samples[name]) > seconds and len(samples[name]) >= (task.min_steps if name == "weir" else 2):
                del active[name]
        if not active:
            break
    return {name: 1e3 * mean(ts[math.ceil(len(ts) / 2) :]) if ts else None for name, ts in samples.items()}


def run(names: Iterable[str] = TASKS, seconds: float = SECONDS) -> dict:
    results = {}
    for name in names:
        task = TASKS[name]()
        times = measure(task, seconds)
        print(name, {solver: ms and digits(ms) for solver, ms in times.items()}, file=sys.stderr)
        results[name] = {
            "weir": times["weir"],
            "alternatives": {solver: times[solver] for solver in task.alternatives},
            "from_scratch": {solver: times[solver] for solver in task.from_scratch},
        }
        del task
    return results


def markdown(results: dict) -> str:
    rows = [
        [f"`{name}`", *common.comparison(result), common.fastest_cell(result["from_scratch"])]
        for name, result in results.items()
    ]
    parts = [table(["task", *common.COMPARISON_COLUMNS, "from scratch (ms)"], rows)]
    if large := [result for name, result in results.items() if name != "tiny/spsolve"]:
        parts.insert(0, common.summary(large, "tasks of 1,000 unknowns or more") + " The target is 3.")
    rows = []
    for name, (other, solver), limit in TARGETS:
        if name in results and other in results:
            times = results[other] | results[other]["alternatives"] | results[other]["from_scratch"]
            ratio = results[name]["weir"] / times[solver]
            verdict = "met" if ratio <= limit else "**missed**"
            rows.append([f"`{name}`", f"{solver} in `{other}`", digits(ratio), f"at most {limit}: {verdict}"])
    return "\n\n".join([*parts, table(["weir in", "compared with", "ratio of times", "target"], rows)])


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("patterns", nargs="*", metavar="PATTERN", help="tasks to run, such as grid or '*/1-of-A'")
    parser.add_argument("--list", action="store_true", help="list the selected tasks instead of running them")
    parser.add_argument("--seconds", type=float, default=SECONDS, help="CPU time per solver and task")
    parser.add_argument("--update-tolerance", type=float, help="weir's update tolerance; 0 disables it")
    arguments = parser.parse_args()
    if arguments.update_tolerance is not None:
        LIVE_OPTIONS["update_tolerance"] = arguments.update_tolerance
    names = []
    for pattern in arguments.patterns or ["*"]:
        matches = [name for name in TASKS if fnmatch(name, pattern) or name.startswith(f"{pattern}/")]
        if not matches:
            parser.error(f"no task matches {pattern}; see --list")
        names += [name for name in matches if name not in names]
    if arguments.list:
        print("\n".join(names))
    else:
        print(markdown(run(names, arguments.seconds)))


if __name__ == "__main__":
    main()
