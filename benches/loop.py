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
from typing import NamedTuple

import networkx
import numpy as np
from scipy import sparse
from scipy.sparse import linalg

import weir
from common import digits, table, timed
from peers import changes, systems
from peers.changes import Step
from peers.in_process import TOLERANCE, has_small_residual
from peers.openers import (
    CHOLMOD,
    DIRECT,
    DIRECT_DEFINITE,
    KRYLOV,
    KRYLOV_NONSYMMETRIC,
    LIVE_OPTIONS,
    Opener,
    Solver,
    alternatives,
    factorized,
    from_scratch,
    incremental,
    live,
    scipy_spsolve,
)

ROUNDS = 8
"""The warm-up and the timed steps each have this many rounds."""
GRACE_MS = 1_000
"""An alternative is stopped once it has taken this much longer than twice the fastest, on the same steps."""
ENTRY_ACCURACY = 1e-6
"""The relative accuracy of the rows that read one entry of x."""

Steps = Callable[[sparse.csr_array, np.ndarray], Iterator[Step]]
"""Generates the steps for one copy of the initial A and b."""


def solves(step: Step, x: np.ndarray) -> bool:
    return has_small_residual(step.A, step.b, x)


@dataclass
class Task:
    """One row of the table."""

    system: systems.System
    steps: Steps
    warm_up_steps: int
    timed_steps: int
    weir: Opener
    alternatives: dict[str, Opener]
    from_scratch: dict[str, Solver] = field(default_factory=dict)
    is_correct: Callable[[Step, np.ndarray], bool] = solves


# Tasks


def live_task(system: systems.System, steps: Steps, count: int, peers: tuple[str, ...]) -> Task:
    """Compares `weir.live` with the `peers` on `count` steps, after as many steps of warm-up."""
    A, _ = system
    return Task(
        system,
        steps,
        warm_up_steps=count,
        timed_steps=count,
        weir=live,
        alternatives=alternatives(peers, A),
        from_scratch=from_scratch(peers, A),
    )


def edits(name: str, steps: Steps) -> Task:
    edited = EDITED_SYSTEMS[name]
    return live_task(edited.build(), steps, edited.timed_steps, edited.peers)


def line_outages() -> Task:
    A, _ = systems.power_grid()
    return edits("grid", partial(changes.outages, changes.meshed_lines(A)))


def link_edits(name: str, links_per_step: int) -> Task:
    edited = EDITED_SYSTEMS[name]
    A, b = edited.build()
    links = changes.Links(A, links_per_step, steps=2 * edited.timed_steps)
    task = live_task((links.A, b), links.steps, edited.timed_steps, edited.peers)

    # Unlike the alternatives, weir does not know which links will appear.
    without_zeros = links.A.copy()
    without_zeros.eliminate_zeros()
    task.weir = lambda _, b: live(without_zeros, b)
    return task


def node_edits(pages: int) -> Task:
    """Reads all ranks after a node has left or arrived. BiCGStab is not charged for assembling its matrix."""
    graph = networkx.gnm_random_graph(pages, 10 * pages, seed=1, directed=True)

    def ours(A: sparse.csr_array, b: np.ndarray) -> Solver:
        ranks = weir.pagerank(graph)

        def solve(step: changes.NodeStep) -> np.ndarray:
            if step.links:
                ranks.add_edges_from(step.links)
            else:
                ranks.remove_node(step.node)
            return ranks.to_numpy()

        return solve

    def power_iteration(step: changes.NodeStep) -> np.ndarray:
        ranks = networkx.pagerank(step.graph, tol=TOLERANCE / pages)
        return np.array([ranks[node] for node in step.nodes.tolist()])

    def bicgstab(A: sparse.csr_array, b: np.ndarray) -> Solver:
        x = np.zeros(pages)

        def solve(step: changes.NodeStep) -> np.ndarray:
            found, _ = linalg.bicgstab(step.A, step.b, x[step.nodes], rtol=TOLERANCE)
            x[step.nodes] = found
            return found / found.sum()

        return solve

    def is_correct(step: Step, ranks: np.ndarray) -> bool:
        # The ranks are the solution scaled to a sum of 1, so the scaling is undone first.
        return math.isclose(ranks.sum(), 1) and solves(step, ranks * step.b.sum() / (step.A @ ranks).sum())

    system = systems.link_system(pages, *np.array(graph.edges).T)
    steps = partial(changes.node_churn, graph)
    return Task(
        system,
        steps,
        warm_up_steps=48,
        timed_steps=48,
        weir=ours,
        alternatives={"SciPy bicgstab": bicgstab},
        from_scratch={"NetworkX": power_iteration},
        is_correct=is_correct,
    )


def new_loads() -> Task:
    return live_task(systems.power_grid(), partial(changes.new_loads, 1), count=400, peers=("CHOLMOD", *DIRECT))


def right_hand_sides(columns: int, count: int) -> Task:
    A, b = systems.power_grid()
    return Task(
        (A, b),
        partial(changes.new_loads, columns),
        warm_up_steps=count,
        timed_steps=count,
        weir=partial(factorized, weir.splu),
        alternatives=alternatives(("CHOLMOD", *DIRECT), A),
        from_scratch={"spsolve": scipy_spsolve},
    )


def newton_steps() -> Task:
    iterates = systems.newton_systems()
    steps = [Step(A, b, changes_matrix=True) for A, b in iterates]
    return live_task(iterates[-1], lambda A, b: itertools.cycle(steps), count=48, peers=DIRECT)


def tiny_solves() -> Task:
    def steps(A: sparse.csr_array, b: np.ndarray) -> Iterator[Step]:
        return itertools.repeat(Step(A, b))

    def drop_in(step: Step) -> np.ndarray:
        return weir.spsolve(step.A, step.b)

    weir.config.set_cache_limit(0)  # The matrix repeats, which it would not in a program.
    return Task(
        systems.dominant(30),
        steps,
        warm_up_steps=800,
        timed_steps=800,
        weir=lambda A, b: drop_in,
        alternatives={"spsolve": lambda A, b: scipy_spsolve},
    )


def heat_equation(side: int, count: int) -> Task:
    system = systems.heat_step(side, time=10)
    steps = list(itertools.islice(changes.heat_steps(side, *system), 2 * count))
    return live_task(system, lambda A, b: iter(steps), count, ("CHOLMOD", *DIRECT_DEFINITE, *KRYLOV))


def heat_entry_oracle(side: int, time: float) -> Callable[[np.ndarray, int], float]:
    """Returns a function of b and a cell that computes that entry of x in a short heat step, without a solve.

    For a `time` of 0.1, the influence of a cell falls by a factor of 10 per cell, so a window of b determines
    the entry. Beyond the boundary, the window sees the odd reflection of b.
    """
    reach = 9
    width = 2 * reach + 1
    window_matrix, _ = systems.heat_step(width, time)
    center = np.eye(width**2)[width**2 // 2]
    influence = linalg.spsolve(window_matrix, center).reshape(width, width)

    # For each position on an axis that is extended by `reach` at both ends, the cell that it reflects, and the sign.
    mirror = np.pad(np.pad(np.arange(side), 1), reach - 1, "reflect")
    sign = np.pad(np.pad(np.ones(side), 1), reach - 1, "reflect", reflect_type="odd")

    def entry(b: np.ndarray, cell: int) -> float:
        row, col = divmod(cell, side)
        rows = slice(row, row + width)
        cols = slice(col, col + width)
        window = b[side * mirror[rows, None] + mirror[cols]]
        return sign[rows] @ (influence * window) @ sign[cols]

    return entry


def local_changes(side: int, peers: tuple[str, ...]) -> Task:
    """Changes one entry of b in a short heat step, and reads the same entry of x."""
    time = 0.1
    A, b = systems.heat_step(side, time)
    expected_entry = heat_entry_oracle(side, time)

    def is_correct(step: Step, x: np.ndarray) -> bool:
        if len(x) > 1:  # Most alternatives can compute only all of x.
            return solves(step, x)
        expected = expected_entry(step.b, step.index[0])
        return bool(abs(x[0] - expected) <= 2 * ENTRY_ACCURACY * abs(expected))

    ours = partial(live, read=lambda system, step: system.entries(step.index, accuracy=ENTRY_ACCURACY).values)
    cholmod = partial(incremental, read=lambda solver, step: solver.entry(step.index))
    return Task(
        (A, b),
        partial(changes.entries_of_b, 1),
        # Rare updates take passes over the whole system, and dominate the mean.
        warm_up_steps=1_000,
        timed_steps=10_000,
        weir=ours,
        alternatives={"CHOLMOD incremental": cholmod} | alternatives(peers, A),
        from_scratch=from_scratch(peers, A),
        is_correct=is_correct,
    )


class EditedSystem(NamedTuple):
    build: Callable[[], systems.System]
    timed_steps: int
    peers: tuple[str, ...]
    """The alternatives that compete. The others take minutes or exhaust the memory."""


class Target(NamedTuple):
    """The largest acceptable ratio of weir's time in `row` to the time of `solver` in `other_row`."""

    row: str
    other_row: str
    solver: str
    max_ratio: float


EDITED_SYSTEMS = {
    "grid": EditedSystem(systems.power_grid, 400, (*CHOLMOD, *DIRECT)),
    "dominant-10k": EditedSystem(partial(systems.dominant, 10_000), 160, KRYLOV_NONSYMMETRIC),
    "pagerank-65k": EditedSystem(partial(systems.page_rank, 16), 48, KRYLOV_NONSYMMETRIC),
    "communities-65k": EditedSystem(partial(systems.communities, 1 << 16), 48, KRYLOV_NONSYMMETRIC),
    "resistors-50k": EditedSystem(partial(systems.resistors, 50_000), 24, KRYLOV),
    "poisson2d-90k": EditedSystem(partial(systems.poisson, 300), 48, (*CHOLMOD, *DIRECT_DEFINITE, "PETSc hypre")),
    "convection-250k": EditedSystem(partial(systems.convection, 500), 24, ("PETSc hypre", "PARDISO")),
    "poisson2d-1m": EditedSystem(
        partial(systems.poisson, 1_000), 24, ("CHOLMOD incremental", "PARDISO Cholesky", "PETSc hypre")
    ),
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
    "grid/splu-1": partial(right_hand_sides, columns=1, count=400),
    "grid/splu-128": partial(right_hand_sides, columns=128, count=16),
    "jacobian/newton": newton_steps,
    "heat-10k/step": partial(heat_equation, side=100, count=160),
    "heat-90k/step": partial(heat_equation, side=300, count=48),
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
    Target("grid/1-of-b", "grid/1-of-b", "SciPy splu", 1 / 4),
    Target("grid/1-of-A", "grid/1-of-b", "SciPy splu", 1 / 4),
    Target("grid/splu-128", "grid/splu-128", "SciPy splu", 1 / 2),
    Target("jacobian/newton", "jacobian/newton", "spsolve", 1 / 5),
    Target("jacobian/newton", "jacobian/newton", "KLU", 2),
    Target("heat-1m/local", "heat-10k/local", "weir", 2),
    Target("tiny/spsolve", "tiny/spsolve", "spsolve", 2),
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


def advance_alternatives(active: dict[str, Run], count: int) -> list[str]:
    """Advances each run, the fastest first, and removes those that are too slow or wrong. Returns the wrong ones."""
    wrong = []
    best_ms = math.inf
    for name in sorted(active, key=lambda name: active[name].total_ms):
        run = active[name]
        if run.advance(count, limit_ms=GRACE_MS + 2 * best_ms):
            best_ms = min(best_ms, run.total_ms)
            continue

        del active[name]
        if run.is_wrong:
            wrong.append(name)
    return wrong


def measure(task: Task) -> dict:
    ours = Run(task, task.weir)
    active = {name: Run(task, opener) for name, opener in task.alternatives.items()}
    from_scratch_times: dict[str, list[float]] = {name: [] for name in task.from_scratch}
    wrong = []

    warm_up_rounds = [task.warm_up_steps // ROUNDS] * ROUNDS
    timed_rounds = [task.timed_steps // ROUNDS] * ROUNDS
    for count in warm_up_rounds + timed_rounds:
        if not ours.advance(count):
            raise SystemExit(f"weir returned a wrong answer in step {len(ours.times)}")

        wrong += advance_alternatives(active, count)
        if not active:
            raise SystemExit(f"no alternative is left; wrong answers from {', '.join(wrong)}")

        if len(ours.times) <= task.warm_up_steps:
            continue
        for name, solve in task.from_scratch.items():
            x, ms = timed(solve, ours.step)
            if not task.is_correct(ours.step, x):
                raise SystemExit(f"{name} returned a wrong answer in step {len(ours.times)}")
            from_scratch_times[name].append(ms)

    runs = {"weir": ours, **active}
    means = {name: mean(run.times[task.warm_up_steps :]) for name, run in runs.items()}
    return {
        "steps": {"warm_up": task.warm_up_steps, "timed": task.timed_steps},
        "weir": means["weir"],
        "alternatives": {name: means.get(name) for name in task.alternatives},
        "wrong": wrong,
        "open": {name: run.opening_ms + sum(run.times[: task.warm_up_steps]) for name, run in runs.items()},
        "from_scratch": {name: mean(times) for name, times in from_scratch_times.items()},
    }


def run(names: Iterable[str] = TASKS) -> dict:
    results = {}
    for name in names:
        result = measure(TASKS[name]())
        results[name] = result
        common.print_progress(name, {"weir": result["weir"]} | result["alternatives"])
    return results


# Tables


def tasks_table(results: dict) -> str:
    rows = []
    for name, result in results.items():
        label = f"`{name}` ({NOT_IN_MEAN[name]})" if name in NOT_IN_MEAN else f"`{name}`"
        fastest, _ = common.fastest(result["alternatives"])
        opening = digits(result["open"]["weir"]), digits(result["open"][fastest])
        rows.append([label, *common.comparison(result), *opening, common.fastest_cell(result["from_scratch"])])

    opening_columns = "open and warm up: weir (ms)", "open and warm up: alternative (ms)"
    return table(["task", *common.COMPARISON_COLUMNS, *opening_columns, "from scratch (ms)"], rows)


def target_row(target: Target, results: dict) -> list[str]:
    labels = [f"`{target.row}`", f"{target.solver} in `{target.other_row}`"]
    other = results[target.other_row]
    times = {"weir": other["weir"]} | other["alternatives"] | other["from_scratch"]
    if not times[target.solver]:
        return [*labels, "–", f"at most {target.max_ratio}: not measured"]

    ratio = results[target.row]["weir"] / times[target.solver]
    verdict = "met" if ratio <= target.max_ratio else "**missed**"
    return [*labels, digits(ratio), f"at most {target.max_ratio}: {verdict}"]


def markdown(results: dict) -> str:
    parts = []
    if averaged := [result for name, result in results.items() if name not in NOT_IN_MEAN]:
        parts.append(common.summary(averaged, "tasks that read all of a large `x`") + " The target is 3.")
    parts.append(tasks_table(results))
    parts += common.wrong_answers(results)

    if targets := [target for target in TARGETS if target.row in results and target.other_row in results]:
        rows = [target_row(target, results) for target in targets]
        parts.append(table(["weir in", "compared with", "ratio of times", "target"], rows))
    return "\n\n".join(parts)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    common.add_row_options(parser)
    common.add_run_options(parser)
    parser.add_argument("--update-tolerance", type=float, help="weir's update tolerance; 0 disables it")
    arguments = parser.parse_args()
    if arguments.update_tolerance is not None:
        LIVE_OPTIONS["update_tolerance"] = arguments.update_tolerance

    names = common.select(arguments, TASKS, QUICK if arguments.quick else ())
    common.show(arguments, "loop", run(names), markdown)


if __name__ == "__main__":
    main()
