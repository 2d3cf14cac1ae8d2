"""Tests the simulated load, the fit of the simulator's costs, and the search for the largest load within the SLAs."""

import os
from functools import partial

import pytest
import yaml

import capacity
import common
import cost_fit
from cost_fit import NO_COSTS, CpuTimes, Snapshot
from load_profile import Json
from simulated_load import SOLVER, Costs, Load, node_settings, scenario, simulate

COSTS: Costs = {
    SOLVER: 900,
    "request": 300,
    "streamed_update": 19.5,
    "update_batch": 55.5,
    "socket_call": 60,
    "frame": 12,
    "handoff": 40,
    "worker_job": 50,
    "store_write": 70,
    "shared_store_write": 110,
}


@pytest.fixture
def debug_simulator(monkeypatch: pytest.MonkeyPatch) -> None:
    target = common.ROOT / os.environ.get("CARGO_TARGET_DIR", "target")
    monkeypatch.setattr(common, "SERVER", os.environ.get("WEIR_BIN", target / "debug/weir"))


def total(entries: list[Json], field: str, prefixes: tuple[str, ...]) -> int:
    return sum(entry[field] for entry in entries if (entry.get("session") or entry["name"]).startswith(prefixes))


@pytest.mark.parametrize(
    ("nodes", "load", "sessions", "updates"),
    [
        (1, Load(1), 1_000, 5_000),
        (1, Load(0.2, heavy=30), 1_000, 1_000),
        (1, Load(0.4, heavy=0, seconds=10), 1_000, 2_000),
        (4, Load(0.25, users=0.25), 1_000, 5_000),
        (10, Load(0.3), 10_000, 15_000),
    ],
)
def test_scenario_has_the_stated_sessions_and_rates(nodes: int, load: Load, sessions: int, updates: int) -> None:
    plan = scenario(nodes, 2, load, COSTS)
    assert total(plan["sessions"], "users", ("heavy", "light", "idle")) == sessions
    assert total(plan["faults"], "rate", ("heavy", "light")) == updates
    iterations = 500 * total(plan["sessions"], "users", ("solve",))
    assert iterations == cost_fit.ITERATIONS_PER_UPDATE * updates * load.seconds


@pytest.mark.usefixtures("debug_simulator")
def test_results_of_a_simulation_are_read() -> None:
    results = simulate(2, 2, Load(0.01, users=0.01), COSTS)
    assert results["client"]["Cost propagation"]["count"] == "408"
    assert tuple(results["utilization"]) == capacity.RESOURCES


@pytest.mark.usefixtures("debug_simulator")
def test_equations_count_the_steps_that_the_simulator_charges() -> None:
    load = Load(0.2, users=0.05, seconds=2)
    simulated = cost_fit.simulated_times(load, COSTS)
    for equation in cost_fit.load_equations(load, cost_fit.solver_times(load), simulated):
        # The utilization is rounded to whole percent, and the equations omit the setup of the streamed solves.
        assert cost_fit.time_of(equation, COSTS) == pytest.approx(equation.measured_us, rel=0.1), equation.name


def test_fit_recovers_known_costs() -> None:
    equations = []
    for load in cost_fit.FOLDER_LOADS:
        heavy = load.heavy / 60
        solver = CpuTimes(event_loop=85 * (1 - heavy), other_threads=850 * heavy)
        event_loop = 45 * (1 - heavy) + 0.02 * 300 + 19.5 + 55.5 + 3 * 60 + 4 * 12 + 40 * heavy
        equations += cost_fit.load_equations(load, solver, CpuTimes(event_loop, (450 + 50) * heavy + 70))
    equations += cost_fit.other_equations(12, {"in a stream": 200, "as requests": 305}, 110)
    assert cost_fit.solve(equations) == pytest.approx(COSTS)


def test_fit_gives_no_negative_cost() -> None:
    equations = cost_fit.other_equations(12, {"in a stream": 200, "as requests": 150}, 110)
    assert min(cost_fit.solve(equations).values()) == 0


def test_event_loop_is_the_busiest_thread_of_the_steady_state() -> None:
    before = Snapshot(node=10, threads={"uploads": 8, "loop": 1}, redis=1, generator=2)
    after = Snapshot(node=15, threads={"uploads": 8, "loop": 4, "new": 1}, redis=2, generator=6)
    assert cost_fit.cpu_times(before, after, updates=1e6) == CpuTimes(3, 2, 1, 4)


def test_printed_costs_are_the_simulated_ones() -> None:
    markdown = cost_fit.markdown({"costs": COSTS, "equations": {}, "generator_us": 100})
    printed = yaml.safe_load(markdown.split("```")[1].removeprefix("yaml"))
    assert printed == {"node": node_settings(COSTS)}
    assert printed["node"]["cpu_costs"].keys() == NO_COSTS.keys() - {SOLVER}


def run_of_node(limit: float, scale: float) -> Json:
    return {"client": {"Cost propagation": {"sla": "99 % met" if scale <= limit else "99 % MISSED"}}}


def searched(limit: float) -> capacity.Runs:
    run = partial(run_of_node, limit)
    return capacity.search({scale: run(scale) for scale in (0.25, 0.5, 1)}, run)


@pytest.mark.parametrize("limit", [0.07, 0.2, 0.25, 0.45, 0.6, 0.99, 1.3, 3.9])
def test_search_brackets_the_largest_load(limit: float) -> None:
    met, missed = capacity.bracket(searched(limit))
    assert met <= limit < missed <= capacity.RESOLUTION * met


def test_load_above_a_miss_does_not_count() -> None:
    assert capacity.bracket({0.25: run_of_node(1, 0), 0.5: run_of_node(0, 1), 1: run_of_node(1, 0)}) == (0.25, 0.5)


@pytest.mark.parametrize(
    ("measured", "simulated", "is_missed"),
    [(0.5, 0.72, False), (0.5, 0.36, False), (0.5, 0.85, True), (0.5, 0.3, True), (0, 0.5, True), (9, 9, True)],
)
def test_missed_aim_of_the_simulator_is_bold(measured: float, simulated: float, is_missed: bool) -> None:
    assert ("**" in capacity.comparison_summary(searched(measured), searched(simulated))) == is_missed
