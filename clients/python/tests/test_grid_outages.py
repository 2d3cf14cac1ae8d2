"""Outages and remedial actions, against the power balance of each island and a dense model of small random grids."""

import copy
import pickle
from dataclasses import dataclass
from importlib import import_module
from typing import Any

import networkx as nx
import numpy as np
import pandas as pd
import pytest
from numpy.testing import assert_allclose

import weir
from helpers import Backend
from test_grid_devices import assert_flows, grid_data, open_grid

pytestmark = [pytest.mark.system, pytest.mark.filterwarnings("ignore")]

KA_FOR_100_MW = 100 / (np.sqrt(3) * 110)


def random_net(pp: Any, seed: int) -> Any:
    """Return a tree with three more lines, each rated at 100 MW, up to three slacks and up to two HVDC links."""
    rng = np.random.default_rng(seed)
    net = pp.create_empty_network()
    buses = pp.create_buses(net, 12, 110)

    tree = [rng.permutation([bus, rng.integers(bus)]) for bus in buses[1:]]
    chords = [rng.choice(buses, 2, replace=False) for _ in range(3)]
    ends = np.array(tree + chords).T
    pp.create_lines_from_parameters(net, *ends, rng.uniform(1, 9, 14), 0, 0.4, 0, KA_FOR_100_MW)

    pp.create_loads(net, buses, rng.uniform(5, 30, 12))
    pp.create_gens(net, rng.choice(buses, 5), rng.uniform(10, 50, 5), slack_weight=rng.uniform(1, 3, 5))
    for bus in rng.choice(buses, 1 + seed % 3, replace=False):
        pp.create_ext_grid(net, bus, slack_weight=seed % 2)
    for _ in range(seed // 3 % 3):
        pp.create_dcline(net, *rng.choice(buses, 2, replace=False), rng.uniform(-40, 40), 2, 0.5, 1, 1)
    return net


@dataclass
class PowerFlow:
    flows: Any
    slacks: pd.Series
    lost: list[float]


def remaining(net: Any, table: str, failed: list[str]) -> pd.DataFrame:
    """Return the rows of the devices that have not failed, and none of whose buses has."""
    is_intact = np.array([f"{table} {index}" not in failed for index in net[table].index], bool)
    rows = net[table][is_intact]
    has_failed_bus = rows.filter(like="bus").map(lambda bus: f"bus {bus}" in failed).any(axis=1)
    return rows[~has_failed_bus]


def at_buses(rows: pd.DataFrame, buses: list[int]) -> pd.DataFrame:
    return rows[rows.bus.isin(buses)]


def running_islands(net: Any, failed: list[str], is_distributed: bool) -> list[list[int]]:
    """Return the buses of each island that has a slack, or else a generator and a load for a distributed one."""
    lines = remaining(net, "line", failed)
    graph = nx.Graph(zip(lines.from_bus, lines.to_bus))
    graph.add_nodes_from(net.bus.index)

    def has(table: str, buses: set[int]) -> bool:
        return not buses.isdisjoint(remaining(net, table, failed).bus)

    islands = []
    for buses in nx.connected_components(graph):
        is_self_sufficient = has("gen", buses) and has("load", buses)
        if has("ext_grid", buses) or (is_distributed and is_self_sufficient):
            islands.append(list(buses))
    return islands


def add_link_powers(b: np.ndarray, links: pd.DataFrame, supplied: list[int]) -> None:
    for link in links.itertuples():
        if link.from_bus in supplied and link.to_bus in supplied:
            ends = [link.from_bus, link.to_bus]
            sender, receiver = ends if link.p_mw > 0 else reversed(ends)
            b[sender] -= abs(link.p_mw)
            b[receiver] += 0.98 * abs(link.p_mw) - 0.5


def dense_power_flow(net: Any, failed: list[str], before: PowerFlow | None = None) -> PowerFlow:
    """Solve without the `failed` devices. Each island distributes what its slacks lack compared with `before`."""
    islands = running_islands(net, failed, is_distributed=before is not None)
    supplied = [bus for island in islands for bus in island]
    lines = remaining(net, "line", failed)
    slacks = remaining(net, "ext_grid", failed)
    gens = at_buses(remaining(net, "gen", failed), supplied)
    loads = at_buses(remaining(net, "load", failed), supplied)

    b = np.zeros(len(net.bus))
    np.add.at(b, gens.bus, gens.p_mw)
    np.add.at(b, loads.bus, -loads.p_mw)
    add_link_powers(b, remaining(net, "dcline", failed), supplied)

    if before is not None:
        for island in islands:
            own_gens = at_buses(gens, island)
            own_slacks = at_buses(slacks, island)
            missing = -b[island].sum() - before.slacks[own_slacks.index].sum()
            total = own_gens.slack_weight.sum() + own_slacks.slack_weight.sum()
            np.add.at(b, own_gens.bus, missing * own_gens.slack_weight / total)

    incidence = np.eye(len(b))[net.line.from_bus] - np.eye(len(b))[net.line.to_bus]
    weighted = (net.line.index.isin(lines.index) / net.line.length_km.to_numpy())[:, None] * incidence
    references = [island[0] for island in islands if not slacks.bus.isin(island).any()]
    free = np.setdiff1d(supplied, [*slacks.bus, *references]).astype(int)
    flows = weighted[:, free] @ np.linalg.solve(incidence[:, free].T @ weighted[:, free], b[free])

    powers = pd.Series((incidence.T @ flows - b)[slacks.bus], slacks.index)
    lost_load = net.load.p_mw.drop(loads.index).sum()
    lost_generation = net.gen.p_mw.drop(gens.index).sum()
    return PowerFlow(flows, powers, [lost_load, lost_generation])


def expected_outage(net: Any, failed: list[str], slack: str) -> PowerFlow:
    base = dense_power_flow(net, [])
    result = dense_power_flow(net, failed, base if slack == "distributed" else None)
    for power in base.slacks.drop(result.slacks.index):
        result.lost[int(power > 0)] += abs(power)
    return result


def outages(net: Any) -> list[list[str]]:
    single = [[f"{table} {index}"] for table in ("line", "gen", "dcline", "ext_grid") for index in net[table].index]
    return single + [["bus 1"], ["bus 7"], ["line 0", "line 11"], ["line 2", "line 12", "gen 0"]]


def line_flows(outputs: weir.types.OutputValues) -> list[float]:
    return [outputs[f"line {index}"].value or 0.0 for index in range(14)]


@pytest.mark.parametrize("slack", ["single", "distributed"])
@pytest.mark.parametrize("seed", range(9))
def test_outages_balance_each_island_in_a_case_and_live(pp: Any, backend: Backend, seed: int, slack: str) -> None:
    net = random_net(pp, seed)
    grid = open_grid(backend, net)
    base = line_flows(grid.outputs[:])

    cases = [weir.Case().outage(failed, slack=slack) for failed in outages(net)]
    slacks = [f"ext_grid {index}" for index in net.ext_grid.index]
    limit_results = grid.what_if(cases, report="limits")
    flow_results = grid.what_if(cases, report={"outputs": "all"})
    slack_results = grid.what_if(cases, report={"outputs": slacks})

    for failed, limits, flows, powers in zip(outages(net), limit_results, flow_results, slack_results):
        expected = expected_outage(net, failed, slack)
        assert_allclose(line_flows(flows.outputs), expected.flows, atol=1e-7, err_msg=str(failed))
        assert_allclose([limits.lost_load_mw, limits.lost_generation_mw], expected.lost, atol=1e-7)
        assert (limits.worst_loading or 0) == pytest.approx(abs(expected.flows).max() / 100)
        supplied = expected.slacks.reindex(net.ext_grid.index).fillna(0)
        assert_allclose(powers.outputs.to_pandas().value, supplied, atol=1e-7)

        if len(expected.slacks) or expected.flows.any():
            assert_allclose(line_flows(grid.outage(failed, slack=slack).outputs[:]), expected.flows, atol=1e-7)
            assert_allclose(line_flows(grid.restore(failed).outputs[:]), base, atol=1e-7)


@pytest.mark.parametrize("slack", ["single", "distributed"])
@pytest.mark.parametrize("seed", range(9))
def test_outages_balance_each_island_in_worst_loadings_and_in_a_series(pp: Any, seed: int, slack: str) -> None:
    net = random_net(pp, seed)
    rng = np.random.default_rng(seed)
    tables = [table for table in ("load", "gen", "dcline") if len(net[table])]
    profiles = {}
    for table in tables:
        factors = rng.uniform(0.2, 2, (2, len(net[table])))
        profiles[table] = pd.DataFrame(factors) * net[table].p_mw

    cases = [weir.Case(" + ".join(failed)).outage(failed, slack=slack) for failed in outages(net)]
    grid = weir.from_pandapower(net)
    series = grid.worst_loadings_over_time(profiles, cases)
    alone = [grid.worst_loadings_over_time(profiles, case).max_loading_percent.fillna(0) for case in cases]

    for step in range(2):
        for table in tables:
            net[table]["p_mw"] = profiles[table].iloc[step]
        expected = [expected_outage(net, failed, slack) for failed in outages(net)]
        loadings = np.abs([result.flows for result in expected])
        lost = np.array([result.lost for result in expected])

        assert_allclose([frame.iloc[step] for frame in alone], loadings, atol=1e-6)
        assert_allclose(series.max_loading_percent.iloc[step], loadings.max(0), atol=1e-6)
        assert_allclose([series.lost_load_mw.iloc[step], series.lost_generation_mw.iloc[step]], lost.T, atol=1e-7)

        worst = weir.from_pandapower(net).worst_loadings(cases)
        assert_allclose(worst.max_loading_percent, loadings.max(0), atol=1e-6)
        assert_allclose(worst[["lost_load_mw", "lost_generation_mw"]], lost[:14], atol=1e-7)

    assert_allclose(series.worst.max_loading_percent, series.max_loading_percent.max())


@pytest.mark.parametrize("seed", [0, 6, 7])
def test_default_screening_and_a_weight_of_zero_propagate_too(pp: Any, backend: Backend, seed: int) -> None:
    net = random_net(pp, seed)
    grid = open_grid(backend, net)
    edges = grid.read_edges()
    expected = [expected_outage(net, [name], "single") for name in edges]

    for cases in "each_edge", [weir.Case().set_edge(name, weight=0) for name in edges]:
        summary = pickle.loads(pickle.dumps(grid.what_if(cases))).summary()
        assert_allclose(100 * summary.worst_loading, [abs(result.flows).max() for result in expected], atol=1e-7)
        assert_allclose(summary[["lost_load_mw", "lost_generation_mw"]], [result.lost for result in expected])

    for edge, result in zip(edges.values(), expected):
        grid.set_edge(edge.name, weight=0)
        assert_allclose(line_flows(grid.outputs[:]), result.flows, atol=1e-5)
        grid.set_edge(edge.name, weight=edge.weight)


@pytest.fixture
def new_england(pp: Any) -> Any:
    """The 39-bus grid. Its slack is behind "trafo 1", with a load of 9.2 MW."""
    net = import_module("pandapower.networks").case39()
    net.gen["slack_weight"] = net.gen.max_p_mw
    net.ext_grid["slack_weight"] = net.ext_grid.max_p_mw
    return net


@pytest.mark.parametrize(("failed", "lost_load"), [("trafo 1", 0), ("bus 30", 9.2), ("ext_grid 0", 0)])
def test_generators_replace_a_slack_that_is_cut_off(
    pp: Any, backend: Backend, new_england: Any, failed: str, lost_load: float
) -> None:
    grid = open_grid(backend, new_england)
    case = weir.Case(failed).outage(failed, slack="distributed")
    results = grid.what_if(case, report={"outputs": "all"})
    assert results[0].lost_load_mw == pytest.approx(lost_load)
    assert results.with_islands == 1
    assert results[0].island_count == 1
    assert results[0].islands[0].balanced

    net = copy.deepcopy(new_england)
    table, index = failed.split()
    net[table].loc[int(index), "in_service"] = False
    load = net.load.p_mw.sum() - (0 if table == "ext_grid" else 9.2)
    net.gen["p_mw"] += (load - net.gen.p_mw.sum()) * net.gen.slack_weight / net.gen.slack_weight.sum()
    net.gen.loc[5, "slack"] = True

    assert_flows(results[0].outputs, net, "case")
    assert_flows(results[0].outputs, grid.to_pandapower(case), "export")
    assert_flows(grid.outage(failed, slack="distributed").outputs[:], net, "live")
    assert_allclose(grid.outputs[list(net.gen.index.map("gen {}".format))].to_pandas().value, net.gen.p_mw)
    assert_flows(grid.restore(failed).outputs[:], new_england, "restored")


@pytest.mark.parametrize("demand", ["shunt", "sgen"])
def test_island_keeps_running_for_any_kind_of_load(pp: Any, demand: str) -> None:
    net = pp.create_empty_network()
    pp.create_buses(net, 3, 110)
    pp.create_lines_from_parameters(net, [0, 1], [1, 2], 1, 0, 0.4, 0, KA_FOR_100_MW)
    pp.create_ext_grid(net, 0, slack_weight=1)
    pp.create_gen(net, 1, 40, slack_weight=1)
    if demand == "shunt":
        pp.create_shunt(net, 2, q_mvar=0, p_mw=50)
    else:
        pp.create_sgen(net, 2, -50)

    grid = weir.from_pandapower(net)
    cases = [weir.Case().outage(failed, slack="distributed") for failed in ("line 0", "bus 0", "ext_grid 0", "line 1")]
    assert [case.lost_load_mw for case in grid.what_if(cases)] == pytest.approx([0, 0, 0, 50])
    assert grid.outage("line 0", slack="distributed").outputs["gen 0"].value == pytest.approx(50)


def test_island_needs_a_load_and_a_generator_with_a_share(new_england: Any) -> None:
    grid = weir.from_pandapower(new_england)
    slacks = "distributed", {"gen 2": 1}, {"gen 0": 1}, "single"
    cases = [weir.Case("line 21").outage("line 21", slack=slack) for slack in slacks]
    assert [case.lost_load_mw for case in grid.what_if(cases)] == pytest.approx([0, 0, 680, 680])
    assert grid.worst_loadings(cases[0]).causes_island["line", 21]
    assert grid.what_if(weir.Case().outage("trafo 0", slack="distributed"))[0].lost_generation_mw == 250


@pytest.mark.parametrize("seed", [0, 9, 18])
def test_islands_that_keep_running_can_be_joined_in_any_order(pp: Any, seed: int) -> None:
    net = random_net(pp, seed)
    grid = weir.from_pandapower(net)
    base = line_flows(grid.outputs[:])
    without_slack = expected_outage(net, ["ext_grid 0"], "distributed").flows

    for line in net.line.index.map("line {}".format):
        grid.outage("ext_grid 0", slack="distributed").outage(line, slack="distributed")
        assert_allclose(line_flows(grid.restore(line).outputs[:]), without_slack, atol=1e-7)

        grid.outage(line, slack="distributed").restore("ext_grid 0")
        assert_allclose(line_flows(grid.restore(line).outputs[:]), base, atol=1e-7)


def test_cases_that_lose_load_lead_each_listing(backend: Backend, new_england: Any) -> None:
    grid = open_grid(backend, new_england)
    for cases in "each_edge", grid.contingencies():
        results = grid.what_if(cases)
        summary = results.summary().sort_values("rank")
        losing = summary.query("lost_load_mw > 0").lost_load_mw
        assert losing["trafo 1"] == pytest.approx(new_england.load.p_mw.sum() - 9.2)
        assert list(summary.index[: len(losing)]) == list(losing.sort_values(ascending=False, kind="stable").index)

        worst = [case.name for case in pickle.loads(pickle.dumps(results)).worst(46)]
        assert worst == list(summary.query("lost_load_mw > 0 or violations > 0").index)
        assert repr(results).splitlines()[1].startswith("  trafo 1")
        assert "6,245.0" in results._repr_html_()

    assert "trafo 1" in repr(grid.what_if(report={"outputs": ["line 0"]}))


def test_ac_check_starts_with_the_case_that_loses_the_most_load(backend: Backend, new_england: Any) -> None:
    table = open_grid(backend, new_england).check_ac(2, numba=False)
    assert table.index[0][0] == "trafo 1"


def test_summaries_of_loadings_name_the_lost_load(backend: Backend, new_england: Any) -> None:
    grid = open_grid(backend, new_england)
    day = grid.worst_loadings_over_time({"load": new_england.load[["p_mw"]].T})
    assert "trafo 1 (6,245.0 MW)" in repr(day)
    for loadings in day, grid.worst_loadings():
        assert "trafo 1 (6,245.0 MW)" in weir.grids.plot_loadings(loadings).get_title()


def test_many_small_losses_do_not_hide_an_overload(pp: Any, substation: Any) -> None:
    spurs = pp.create_buses(substation, 12, 110)
    pp.create_lines(substation, [0] * 12, spurs, 1, "149-AL1/24-ST1A 110.0")
    pp.create_loads(substation, spurs, 1)
    substation.line["max_loading_percent"] = 100
    assert "Double" in repr(weir.from_pandapower(substation).what_if())


@pytest.fixture
def linked_grid(pp: Any) -> weir.grids.Grid:
    """A city that is fed by "line 0", and by an HVDC link behind "line 1"."""
    net = pp.create_empty_network()
    source, converter, city = pp.create_buses(net, 3, 110)
    pp.create_ext_grid(net, source)
    pp.create_load(net, city, 150)
    pp.create_lines_from_parameters(net, [source, source], [city, converter], 10, 0, 0.4, 0, KA_FOR_100_MW)
    pp.create_dcline(net, converter, city, 100, 5, 1, 1, 1)
    return weir.from_pandapower(net)


def test_hvdc_link_stops_with_its_feeder_and_follows_its_setpoint(linked_grid: weir.grids.Grid) -> None:
    for case, flows in [
        ("line 1", (150, 0)),
        (weir.Case().set_power("dcline 0", 120), (37, 120)),
        (weir.Case().set_power("dcline 0", -20), (170, -18)),
    ]:
        (selected,) = linked_grid.what_if(case, report={"outputs": ["line 0", "dcline 0"]})
        assert_allclose(selected.outputs.to_pandas().value, flows)
        (complete,) = linked_grid.what_if(case, report={"outputs": "all"})
        assert_flows(complete.outputs, linked_grid.to_pandapower(case), case)

    with pytest.warns(weir.WeirWarning, match="dcline 0"):
        linked_grid.outage("line 1")


def test_unknown_edge_fails_only_its_own_case(linked_grid: weir.grids.Grid) -> None:
    assert linked_grid.what_if([weir.Case().set_edge("typo", weight=0), "line 1"]).failed == 1


def test_case_of_a_series_can_remove_the_last_bus(linked_grid: weir.grids.Grid) -> None:
    linked_grid.outage("line 1").outage("line 0")
    blackout = linked_grid.worst_loadings_over_time(pd.DataFrame({"load 0": [1]}), "bus 0")
    assert not blackout.max_loading_percent.any(axis=None)


def test_distributed_slack_ends_when_another_path_restores_the_supply(pp: Any, substation: Any) -> None:
    pp.create_gens(substation, [1, 2], [10, 30], slack_weight=1.0)
    grid = weir.from_pandapower(substation)
    assert grid.open_switch("Coupler", slack="distributed").outputs["gen 0"].value == pytest.approx(25)
    assert grid.close_switch("Breaker").outputs["gen 0"].value == 10
    assert grid.open_switch("Breaker").outputs["ext_grid 0"].value == pytest.approx(110)


def test_distributed_slack_lasts_while_a_later_outage_keeps_the_device_out(pp: Any, substation: Any) -> None:
    pp.create_gens(substation, [1, 2], [10, 30], slack_weight=1.0)
    grid = weir.from_pandapower(substation)
    for first, second in ("Coupler", "gen 1"), ("gen 1", "Coupler"):
        grid.outage(first, slack="distributed").outage(second).restore(first)
        assert grid.outputs["gen 0"].value == pytest.approx(25)
        assert grid.restore(second).outputs["gen 0"].value == 10


@pytest.mark.parametrize(
    ("table", "kind", "percent", "degree"),
    [("trafo", "Ideal", 0, 2), ("trafo", "Ratio", 1.5, 60), ("trafo3w", "Ratio", 2, 30)],
)
def test_tap_matches_rundcpp(pp: Any, backend: Backend, table: str, kind: str, percent: float, degree: float) -> None:
    net = grid_data("mixed")
    pp.create_ext_grid(net, net.trafo3w.mv_bus[0])
    changer = {"changer_type": kind, "step_percent": percent, "step_degree": degree, "side": "hv", "neutral": 0}
    for name, value in (changer | {"pos": 0, "min": -4, "max": 4}).items():
        net[table].loc[0, f"tap_{name}"] = value
    grid = open_grid(backend, net)

    case = weir.Case().outage("line 1").set_tap((table, 0), 3)
    net.line.loc[1, "in_service"] = False
    net[table].loc[0, "tap_pos"] = 3
    (result,) = grid.what_if(case, report={"outputs": "all"})
    assert result.method != "from_scratch"
    assert_flows(result.outputs, net, "case")
    assert_flows(result.outputs, grid.to_pandapower(case), "export")

    series = grid.worst_loadings_over_time({"load": net.load[["p_mw"]].T}, case)
    assert_allclose(series.max_loading_percent[table].iloc[0], net[f"res_{table}"].loading_percent, atol=1e-5)

    assert_flows(grid.outage("line 1").set_tap((table, 0), 3).outputs[:], net, "live")
    grid.set_edge("trafo 0", shift=0.1)
    assert_flows(grid.outputs[:], grid.to_pandapower(), "shift")

    with pytest.raises(weir.errors.InvalidOption):
        grid.set_tap((table, 0), 5)


def test_powers_of_injections_match_rundcpp(pp: Any, backend: Backend) -> None:
    net = grid_data("mixed")
    grid = open_grid(backend, net)
    pp.rundcpp(net)
    for table in "ext_grid", "gen", "load", "storage", "motor":
        outputs = grid.outputs[[(table, index) for index in net[table].index]]
        assert_allclose(outputs.to_pandas().value, net[f"res_{table}"].p_mw, atol=1e-6)


def test_couplers_carry_what_small_impedances_would(backend: Backend) -> None:
    net = grid_data("mixed")
    grid = open_grid(backend, net)
    couplers = net.switch.query("et == 'b' and not z_ohm > 0")
    names = [f"switch {index}" for index in couplers.index]
    found = grid.outputs[names].to_pandas()

    closed = nx.MultiGraph(couplers.query("closed")[["bus", "element"]].to_numpy().tolist())
    bridges = set(map(frozenset, nx.bridges(closed)))
    is_determined = [not row.closed or {row.bus, row.element} in bridges for row in couplers.itertuples()]
    assert list(found.value.notna()) == is_determined
    assert found.value.abs().max() > 1

    resistive = copy.deepcopy(net)
    resistive.switch.loc[couplers.index, "z_ohm"] = 1e-6
    expected = weir.from_pandapower(resistive).outputs[names].to_pandas()
    assert_allclose(found.value[is_determined], expected.value[is_determined], atol=1e-3)


def test_coupler_and_slack_follow_cases_and_injections(pp: Any, backend: Backend, substation: Any) -> None:
    pp.create_switch(substation, 2, 1, "b", closed=False, name="Second")
    grid = open_grid(backend, substation)
    grid.add(["West", "Source"], [-20, -1])
    slack = grid.outputs["ext_grid 0"]
    assert abs(slack.value - 141) <= slack.error_bound < 1e-6

    cases = [weir.Case().close_switch("Breaker"), weir.Case().add("West", 5), "Coupler"]
    results = grid.what_if([*cases, weir.Case().close_switch("Second")], report={"outputs": ["Coupler"]})
    assert_allclose(results.to_pandas().value, [20 - 140 / 3, 15, 0, np.nan])
    assert_allclose(results.to_pandas().base, 20)
    assert grid.what_if("Double", report={"outputs": ["load 0"]})[0].outputs["load 0"].value == 120


def test_results_show_the_names_of_devices(backend: Backend, substation: Any) -> None:
    grid = open_grid(backend, substation)
    results = grid.what_if()
    day = grid.worst_loadings_over_time(pd.DataFrame({"load 0": [60.0, 80.0]}))
    with grid.watch(["Double"]) as watch:
        shown = [next(watch), grid.outputs, results, grid.sensitivities("Double"), day]
    tables = [results.summary(), results.to_pandas(), grid.outputs.to_pandas(), day.cause_name]

    for result in shown:
        assert "Double" in repr(result)
    for table in tables:
        assert "Double" in table.to_string()
    assert "Double" in results._repr_html_()
    assert grid.what_if("Coupler")[0].islands[0].device_names == ("West",)
    assert weir.grids.plot_loadings(day).get_yticklabels()[-1].get_text() == "Double"


def test_results_are_indexed_by_the_names_of_devices(backend: Backend, substation: Any) -> None:
    grid = open_grid(backend, substation)
    assert grid.what_if()["Double"].outputs["Double"].name == "line 0"
    assert grid.sensitivities("Double").b["East"] == pytest.approx(-1)
