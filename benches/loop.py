"""Benchmarks the loop of a Python program: change A or b, then read the solution into NumPy.

Each row compares weir with the fastest alternative, which reuses whatever it can: a factorization,
a symbolic analysis or the previous x. All solvers take the same fixed steps, each on its own copy
of the system, in interleaved rounds. Every answer is checked.

Times are mean CPU times per step after a warm-up, so they include work that is amortized over many
steps. The time to open the system, solve it and take the warm-up steps is reported separately.
"From scratch" is the fastest solver that reuses nothing, weir's included. Its time does not depend
on the change, so it solves only the last step of each round.
"""

from __future__ import annotations

import common  # isort: skip

import argparse
import itertools
import math
from collections.abc import Callable, Iterable, Iterator
from dataclasses import dataclass, field
from functools import partial
from statistics import mean

import networkx
import numpy as np
from scipy import sparse
from scipy.sparse import linalg

import weir
from common import digits, table, timed
from peers import changes, systems
from peers.changes import Step
from peers.in_process import (
    TOLERANCE,
    Cholmod,
    IncrementalCholmod,
    Klu,
    Krylov,
    Pardiso,
    Petsc,
    SuperLU,
    has_small_residual,
    is_symmetric,
)

ROUNDS = 8
"""The warm-up and the timed steps each have this many rounds."""
GRACE_MS = 1_000
"""An alternative is stopped once it has taken this much longer than twice the fastest, on the same steps."""
ENTRY_ACCURACY = 1e-6
LIVE_OPTIONS = {"tolerance": TOLERANCE}

Solver = Callable[[Step], np.ndarray]
Opener = Callable[[sparse.csr_array, np.ndarray], Solver]
"""Solves the initial system, and returns the solver of the steps."""
Steps = Callable[[sparse.csr_array, np.ndarray], Iterator[Step]]


def solves(step: Step, x: np.ndarray) -> bool:
    return has_small_residual(step.A, step.b, x)


@dataclass
class Task:
    system: systems.System
    steps: Steps
    warm_up_steps: int
    timed_steps: int
    weir: Opener
    alternatives: dict[str, Opener]
    from_scratch: dict[str, Solver] = field(default_factory=dict)
    is_correct: Callable[[Step, np.ndarray], bool] = solves


# Solvers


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
    solver = create(A)
    x = solver.solve(A, b, None)

    def iterate(step: Step) -> np.ndarray:
        nonlocal x
        x = solver.solve(step.A, step.b, x)
        return x

    return iterate


def factorized(create: Callable, A: sparse.csr_array, b: np.ndarray) -> Solver:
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


# Tasks


def live_task(system: systems.System, steps: Steps, count: int, peers: tuple[str, ...]) -> Task:
    return Task(system, steps, count, count, live, alternatives(peers, system[0]), from_scratch(peers, system[0]))


def edits(name: str, steps: Steps) -> Task:
    system, count, peers = EDITED_SYSTEMS[name]
    return live_task(system(), steps, count, peers)


def line_outages() -> Task:
    return edits("grid", partial(changes.outages, changes.meshed_lines(systems.power_grid()[0])))


def link_edits(name: str, links_per_step: int) -> Task:
    system, count, peers = EDITED_SYSTEMS[name]
    A, b = system()
    links = changes.Links(A, links_per_step, 2 * count)
    task = live_task((links.A, b), links.steps, count, peers)
    without_zeros = links.A.copy()
    # Unlike the alternatives, weir does not know which links will appear.
    without_zeros.eliminate_zeros()
    task.weir = lambda _, b: live(without_zeros, b)
    return task


def node_edits(pages: int) -> Task:
    """Reads all ranks after a node has left or arrived. BiCGStab is not charged for assembling its matrix."""
    graph = networkx.gnm_random_graph(pages, 10 * pages, seed=1, directed=True)

    def ours(A: sparse.csr_array, b: np.ndarray) -> Solver:
        ranks = weir.pagerank(graph)

        def solve(step: changes.NodeStep) -> np.ndarray:
            ranks.add_edges_from(step.links) if step.links else ranks.remove_node(step.node)
            return ranks.to_numpy()

        return solve

    def power_iteration(step: changes.NodeStep) -> np.ndarray:
        ranks = networkx.pagerank(step.graph, tol=TOLERANCE / pages)
        return np.array([ranks[node] for node in step.nodes.tolist()])

    def bicgstab(A: sparse.csr_array, b: np.ndarray) -> Solver:
        x = np.zeros(pages)

        def solve(step: changes.NodeStep) -> np.ndarray:
            x[step.nodes] = found = linalg.bicgstab(step.A, step.b, x[step.nodes], rtol=TOLERANCE)[0]
            return found / found.sum()

        return solve

    def is_correct(step: Step, ranks: np.ndarray) -> bool:
        return math.isclose(ranks.sum(), 1) and solves(step, ranks * step.b.sum() / (step.A @ ranks).sum())

    system = systems.link_system(pages, *np.array(graph.edges).T)
    steps = partial(changes.node_churn, graph)
    return Task(system, steps, 48, 48, ours, {"SciPy bicgstab": bicgstab}, {"NetworkX": power_iteration}, is_correct)


def new_loads() -> Task:
    return live_task(systems.power_grid(), partial(changes.new_loads, 1), 400, ("CHOLMOD", *DIRECT))


def right_hand_sides(columns: int, count: int) -> Task:
    system = systems.power_grid()
    steps = partial(changes.new_loads, columns)
    peers = alternatives(("CHOLMOD", *DIRECT), system[0])
    return Task(system, steps, count, count, partial(factorized, weir.splu), peers, {"spsolve": scipy_spsolve})


def newton_steps() -> Task:
    iterates = systems.newton_systems()
    steps = [Step(A, b, changes_matrix=True) for A, b in iterates]
    return live_task(iterates[-1], lambda A, b: itertools.cycle(steps), 48, DIRECT)


def tiny_solves() -> Task:
    def steps(A: sparse.csr_array, b: np.ndarray) -> Iterator[Step]:
        return itertools.repeat(Step(A, b))

    def drop_in(step: Step) -> np.ndarray:
        return weir.spsolve(step.A, step.b)

    weir.config.set_cache_limit(0)  # The matrix repeats, which it would not in a program.
    return Task(systems.dominant(30), steps, 800, 800, lambda A, b: drop_in, {"spsolve": lambda A, b: scipy_spsolve})


def heat_equation(side: int, count: int) -> Task:
    system = systems.heat_step(side, 10)
    steps = list(itertools.islice(changes.heat_steps(side, *system), 2 * count))
    return live_task(system, lambda A, b: iter(steps), count, ("CHOLMOD", *DIRECT_DEFINITE, *KRYLOV))


def local_changes(side: int, peers: tuple[str, ...]) -> Task:
    """Changes one entry of b in a short heat step, and reads the same entry of x."""
    system = systems.heat_step(side, 0.1)
    reach = 9
    # The influence of a cell falls by a factor of 10 per cell, so a window of b determines the entry.
    # Beyond the boundary, the window sees the odd reflection of b.
    width = 2 * reach + 1
    influence = linalg.spsolve(systems.heat_step(width, 0.1)[0], np.eye(width**2)[width**2 // 2]).reshape(width, width)
    mirror = np.pad(np.pad(np.arange(side), 1), reach - 1, "reflect")
    sign = np.pad(np.pad(np.ones(side), 1), reach - 1, "reflect", reflect_type="odd")

    def is_correct(step: Step, x: np.ndarray) -> bool:
        if len(x) > 1:
            return solves(step, x)
        rows, cols = (slice(start, start + width) for start in divmod(step.index[0], side))
        expected = sign[rows] @ (influence * step.b[side * mirror[rows, None] + mirror[cols]]) @ sign[cols]
        return bool(abs(x[0] - expected) <= 2 * ENTRY_ACCURACY * abs(expected))

    ours = partial(live, read=lambda system, step: system.entries(step.index, accuracy=ENTRY_ACCURACY).values)
    theirs = {"CHOLMOD incremental": partial(incremental, read=lambda solver, step: solver.entry(step.index))}
    theirs |= alternatives(peers, system[0])
    # Rare updates take passes over the whole system, and dominate the mean.
    steps = partial(changes.entries_of_b, 1), 1_000, 10_000
    return Task(system, *steps, ours, theirs, from_scratch(peers, system[0]), is_correct)


EDITED_SYSTEMS = {
    # The system, the number of timed steps, and the alternatives. The others take minutes or exhaust the memory.
    "grid": (systems.power_grid, 400, (*CHOLMOD, *DIRECT)),
    "dominant-10k": (partial(systems.dominant, 10_000), 160, KRYLOV_NONSYMMETRIC),
    "pagerank-65k": (partial(systems.page_rank, 16), 48, KRYLOV_NONSYMMETRIC),
    "communities-65k": (partial(systems.communities, 1 << 16), 48, KRYLOV_NONSYMMETRIC),
    "resistors-50k": (partial(systems.resistors, 50_000), 24, KRYLOV),
    "poisson2d-90k": (partial(systems.poisson, 300), 48, (*CHOLMOD, *DIRECT_DEFINITE, "PETSc hypre")),
    "convection-250k": (partial(systems.convection, 500), 24, ("PETSc hypre", "PARDISO")),
    "poisson2d-1m": (partial(systems.poisson, 1_000), 24, ("CHOLMOD incremental", "PARDISO Cholesky", "PETSc hypre")),
}
EDITS_PER_STEP = {
    "grid": (1, 100),
    "dominant-10k": (1, 100),
    "pagerank-65k": (1, 100),
    "resistors-50k": (1,),
    "poisson2d-90k": (1, 100),
    "convection-250k": (1,),
    "poisson2d-1m": (1,),
}
TASKS: dict[str, Callable[[], Task]] = {
    **{
        f"{name}/{count}-of-{target}": partial(edits, name, partial(change, count))
        for name, counts in EDITS_PER_STEP.items()
        for target, change in (("b", changes.entries_of_b), ("A", changes.diagonal_entries))
        for count in counts
    },
    "pagerank-65k/1-link": partial(link_edits, "pagerank-65k", 1),
    "pagerank-65k/100-links": partial(link_edits, "pagerank-65k", 100),
    "pagerank-30k/1-node": partial(node_edits, 30_000),
    "communities-65k/1-of-b": partial(edits, "communities-65k", partial(changes.entries_of_b, 1)),
    "communities-65k/1-link": partial(link_edits, "communities-65k", 1),
    "communities-65k/100-links": partial(link_edits, "communities-65k", 100),
    "grid/outage": line_outages,
    "grid/new-b": new_loads,
    "grid/splu-1": partial(right_hand_sides, 1, 400),
    "grid/splu-128": partial(right_hand_sides, 128, 16),
    "jacobian/newton": newton_steps,
    "heat-10k/step": partial(heat_equation, 100, 160),
    "heat-90k/step": partial(heat_equation, 300, 48),
    "heat-10k/local": partial(local_changes, 100, (*DIRECT_DEFINITE, *KRYLOV)),
    "heat-1m/local": partial(local_changes, 1_000, KRYLOV),
    "tiny/spsolve": tiny_solves,
}
NOT_IN_MEAN = {"heat-10k/local": "reads one entry", "heat-1m/local": "reads one entry", "tiny/spsolve": "30 unknowns"}
QUICK = (
    "grid/1-of-b",
    "grid/outage",
    "grid/new-b",
    "dominant-10k/1-of-A",
    "pagerank-65k/1-of-b",
    "jacobian/newton",
    "heat-10k/step",
)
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


class Run:
    """The progress of one solver through the steps of a task."""

    def __init__(self, task: Task, opener: Opener) -> None:
        self.task = task
        self.system = [part.copy() for part in task.system]
        self.steps = task.steps(*self.system)
        self.solve, self.opening_ms = timed(opener, *self.system)
        self.times = []
        self.total_ms = 0.0
        self.is_wrong = False

    def advance(self, count: int, limit_ms: float = math.inf) -> bool:
        """Takes `count` steps. Returns False as soon as an answer is wrong or all steps exceed the limit."""
        for _ in range(count):
            self.step = next(self.steps)
            x, ms = timed(self.solve, self.step)
            self.times.append(ms)
            self.total_ms += ms
            self.is_wrong = not self.task.is_correct(self.step, x)
            if self.is_wrong or self.total_ms > limit_ms:
                return False
        return True


def measure(task: Task) -> dict:
    ours = Run(task, task.weir)
    active = {name: Run(task, opener) for name, opener in task.alternatives.items()}
    cold: dict[str, list[float]] = {name: [] for name in task.from_scratch}
    wrong = []

    for count in [task.warm_up_steps // ROUNDS] * ROUNDS + [task.timed_steps // ROUNDS] * ROUNDS:
        if not ours.advance(count):
            raise SystemExit(f"weir returned a wrong answer in step {len(ours.times)}")

        best_ms = math.inf
        for name in sorted(active, key=lambda name: active[name].total_ms):
            if active[name].advance(count, GRACE_MS + 2 * best_ms):
                best_ms = min(best_ms, active[name].total_ms)
            elif active.pop(name).is_wrong:
                wrong.append(name)
        if not active:
            raise SystemExit(f"no alternative is left; wrong answers from {', '.join(wrong)}")

        for name, solve in task.from_scratch.items() if len(ours.times) > task.warm_up_steps else ():
            x, ms = timed(solve, ours.step)
            if not task.is_correct(ours.step, x):
                raise SystemExit(f"{name} returned a wrong answer in step {len(ours.times)}")
            cold[name].append(ms)

    runs = {"weir": ours, **active}
    means = {name: mean(run.times[task.warm_up_steps :]) for name, run in runs.items()}
    return {
        "steps": {"warm_up": task.warm_up_steps, "timed": task.timed_steps},
        "weir": means["weir"],
        "alternatives": {name: means.get(name) for name in task.alternatives},
        "wrong": wrong,
        "open": {name: run.opening_ms + sum(run.times[: task.warm_up_steps]) for name, run in runs.items()},
        "from_scratch": {name: mean(times) for name, times in cold.items()},
    }


def run(names: Iterable[str] = TASKS) -> dict:
    results = {}
    for name in names:
        result = results[name] = measure(TASKS[name]())
        common.print_progress(name, {"weir": result["weir"]} | result["alternatives"])
    return results


def markdown(results: dict) -> str:
    rows = []
    for name, result in results.items():
        label = f"`{name}` ({NOT_IN_MEAN[name]})" if name in NOT_IN_MEAN else f"`{name}`"
        opening = (digits(result["open"][solver]) for solver in ("weir", common.fastest(result["alternatives"])[0]))
        rows.append([label, *common.comparison(result), *opening, common.fastest_cell(result["from_scratch"])])
    opening_columns = "open and warm up: weir (ms)", "open and warm up: alternative (ms)"
    parts = [table(["task", *common.COMPARISON_COLUMNS, *opening_columns, "from scratch (ms)"], rows)]

    if averaged := [result for name, result in results.items() if name not in NOT_IN_MEAN]:
        parts.insert(0, common.summary(averaged, "tasks that read all of a large `x`") + " The target is 3.")

    rows = []
    for name, (other, solver), limit in TARGETS:
        if name in results and other in results:
            times = results[other] | results[other]["alternatives"] | results[other]["from_scratch"]
            cells = ["–", f"at most {limit}: not measured"]
            if times[solver]:
                ratio = results[name]["weir"] / times[solver]
                cells = [digits(ratio), f"at most {limit}: {'met' if ratio <= limit else '**missed**'}"]
            rows.append([f"`{name}`", f"{solver} in `{other}`", *cells])

    targets = [table(["weir in", "compared with", "ratio of times", "target"], rows)] if rows else []
    return "\n\n".join([*parts, *common.wrong_answers(results), *targets])


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    common.add_row_options(parser)
    common.add_run_options(parser)
    parser.add_argument("--update-tolerance", type=float, help="weir's update tolerance; 0 disables it")
    arguments = parser.parse_args()
    if arguments.update_tolerance is not None:
        LIVE_OPTIONS["update_tolerance"] = arguments.update_tolerance
    common.show(arguments, "loop", run(common.select(arguments, TASKS, QUICK if arguments.quick else ())), markdown)


if __name__ == "__main__":
    main()
