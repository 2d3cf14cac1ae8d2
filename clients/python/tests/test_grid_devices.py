"""The devices of a grid, against pandapower's own power flows. A system job installs pandapower and SimBench."""

import copy
import pickle
import random
from importlib import import_module
from typing import Any

import numpy as np
import pandas as pd
import pytest
from numpy.testing import assert_allclose
from scipy.sparse.linalg import splu

import weir
from helpers import Backend
from test_power_grids import load, pandapower_flows
from test_restarts import SharedServer, shared_server  # noqa: F401

pytestmark = [pytest.mark.system, pytest.mark.filterwarnings("ignore")]

SIMBENCH = ["1-HV-urban--0-sw", "1-EHV-mixed--0-sw"]
BRANCHES = ("line", "trafo", "trafo3w")


def grid_data(name: str) -> Any:
    """Load a grid. `mixed` has every kind of device that is modeled."""
    if name == "mixed":
        return mixed_net()
    if name in SIMBENCH:
        return import_module("simbench").get_simbench_net(name)
    return load(name)


def mixed_net() -> Any:
    pp = import_module("pandapower")
    net = load("example_multivoltage")
    net.line.loc[3, "in_service"] = False
    net.line.loc[[0, 2], "parallel"] = 2
    net.trafo["parallel"] = 2

    a, b, c = net.line.to_bus[:3]
    pp.create_ext_grid(net, b, vm_pu=1.03, va_degree=2)
    pp.create_switch(net, a, c, "b", z_ohm=2, in_ka=0.3)
    pp.create_switch(net, net.trafo3w.lv_bus[0], 0, "t3", in_ka=1)
    pp.create_dcline(net, a, c, -7, 2, 0.1, 1.03, 1.03)
    pp.create_storage(net, a, 3, 10, scaling=0.5)
    pp.create_motor(net, a, 2, 0.9, efficiency_percent=90, loading_percent=80)
    pp.create_ward(net, c, 1, 0, 2, 0)
    pp.create_shunt(net, c, 0, p_mw=0.5)

    net.switch.loc[net.switch.et == "l", "in_ka"] = 0.2
    return net


def open_grid(backend: Backend, net: Any) -> weir.grids.Grid:
    return weir.from_pandapower(net, server=None if backend is weir else backend)


def assert_flows(outputs: weir.types.OutputValues, net: Any, context: Any) -> None:
    expected = pandapower_flows(net)
    found = [outputs[name].value or 0.0 for name in expected]
    assert_allclose(found, np.nan_to_num([*expected.values()]), rtol=0, atol=1e-5, err_msg=str(context))


def random_change(net: Any, rng: random.Random) -> tuple[Any, ...]:
    """Edit `net`, and return the method of a grid that has the same effect, with its arguments."""
    tables = (*BRANCHES, "switch", "switch", "gen", "sgen", "load", "bus")
    table = rng.choice([name for name in tables if len(net[name])])
    rows = net[table]
    column = "closed" if table == "switch" else "in_service"

    off = list(rows.index[~rows[column].astype(bool)])
    index = rng.choice(off if off and rng.random() < 0.6 else list(rows.index))
    was_on = bool(rows.at[index, column])
    device = rng.choice([f"{table} {index}", (table, index)])
    # pandapower takes a bus for supplied if transformers connect it through one that is out of service.
    if table == "bus" and index in {*net.ext_grid.bus, *net.trafo.hv_bus, *net.trafo.lv_bus}:
        return random_change(net, rng)

    if table == "load" and rng.random() < 0.5:
        rows.at[index, "p_mw"] *= 1.5
        return "set_power", device, rows.at[index, "p_mw"]

    if "parallel" in rows:
        rows["built"] = rows.get("built", rows.parallel)
        if was_on and rows.at[index, "parallel"] > 1:
            rows.at[index, "parallel"] -= 1
            return "outage", device
        rows.at[index, "parallel"] = rows.at[index, "built"]

    rows.at[index, column] = not was_on
    if table == "switch":
        return ("open_switch" if was_on else "close_switch"), device
    return ("outage" if was_on else "restore"), device


def apply_changes(target: weir.Case | weir.grids.Grid, changes: list[tuple[Any, ...]]) -> None:
    for method, *arguments in changes:
        getattr(target, method)(*arguments)


def raise_random_reactance(net: Any, grid: weir.grids.Grid, rng: random.Random) -> None:
    """Edit one branch in both `net` and `grid`, unless it is disconnected."""
    table, columns = rng.choice([("line", ["x_ohm_per_km"]), ("trafo", ["vk_percent", "vkr_percent"])])
    index = rng.choice(net[table].index)
    weight = grid.read_edges()[f"{table} {index}"].weight
    if not weight:
        return

    net[table].loc[index, columns] *= 1.25
    if table == "trafo":
        net.trafo.loc[index, ["pfe_kw", "i0_percent"]] /= 1.25
    grid.set_edge((table, index), weight=weight / 1.25)


@pytest.mark.parametrize("name", ["mixed", "case39", "case300", "mv_oberrhein", *SIMBENCH])
def test_random_changes_match_rundcpp_in_a_case_live_and_by_update(backend: Backend, name: str) -> None:
    rng = random.Random(1)
    net = grid_data(name)
    grid = open_grid(backend, net)
    mirror = open_grid(backend, net)

    for _ in range(60 if name == "mixed" else 12):
        changes = [random_change(net, rng) for _ in range(rng.randint(1, 2))]
        case = weir.Case()
        apply_changes(case, changes)
        assert_flows(grid.what_if(case, report={"outputs": "all"})[0].outputs, net, changes)

        apply_changes(grid, changes)
        raise_random_reactance(net, grid, rng)
        mirror.update(net)
        assert_flows(grid.outputs[:], net, changes)
        assert_flows(mirror.outputs[:], net, changes)

    degrees = net.res_bus.va_degree.dropna()
    radians = grid.entries([("bus", bus) for bus in degrees.index], accuracy=1e-9)
    assert_allclose(np.rad2deg(radians), degrees, atol=1e-5)
    assert mirror.update(net) == 0


@pytest.mark.parametrize("name", ["mixed", "case39", "case118", *SIMBENCH])
def test_worst_loadings_match_run_contingency(pp: Any, name: str) -> None:
    net = grid_data(name)
    tables = [table for table in BRANCHES if len(net[table])]
    outages = {table: {"index": net[table].index[net[table].in_service][:100]} for table in tables}
    for table in tables:
        net[table]["max_loading_percent"] = 80.0

    grid = weir.from_pandapower(net)
    devices = [f"{table} {index}" for table in tables for index in outages[table]["index"]]
    found = grid.worst_loadings([weir.Case(device).outage(device, all_circuits=True) for device in devices])

    import_module("pandapower.contingency").run_contingency(net, outages, contingency_evaluation_function=pp.rundcpp)
    for table in tables:
        for column in ("loading_percent", "max_loading_percent"):
            assert_allclose(found.loc[table][column].fillna(0), net[f"res_{table}"][column].fillna(0), atol=1e-5)

    with_cause = found.dropna(subset=["cause"]).groupby("element").head(4)
    for (table, index), row in with_cause.iterrows():
        changed = grid.to_pandapower(weir.Case().outage(row.cause, all_circuits=True))
        pp.rundcpp(changed)
        assert changed[f"res_{table}"].loading_percent[index] == pytest.approx(row.max_loading_percent, abs=1e-5)


@pytest.mark.parametrize("name", ["mixed", "case118", SIMBENCH[0]])
def test_each_step_of_a_series_matches_its_own_screening(name: str) -> None:
    net = grid_data(name)
    net.gen["slack_weight"] = 1.0
    grid = weir.from_pandapower(net)

    rng = np.random.default_rng(1)
    profiles = {}
    for table in "load", "gen":
        steps = [net[table].p_mw * rng.uniform(-1, 2, len(net[table])) for _ in range(3)]
        profiles[table] = pd.DataFrame(steps)

    others = grid.contingencies("gen", slack="distributed") + grid.contingencies("switch")[::9]
    others += [["line 1", "line 2"], weir.Case().restore("line 3").set_power("load 0", 40)]
    for cases in ("each_edge", others):
        series = grid.worst_loadings_over_time(profiles, cases)
        for step in range(3):
            for table, frame in profiles.items():
                net[table]["p_mw"] = frame.iloc[step]
            expected = weir.from_pandapower(net).worst_loadings(cases)
            assert_allclose(series.max_loading_percent.iloc[step], expected.max_loading_percent, atol=1e-5)
            assert list(series.cause.iloc[step].isna()) == list(expected.cause.isna())


def test_distributed_slack_needs_weights() -> None:
    grid = weir.from_pandapower(load("case39"))
    with pytest.raises(weir.errors.InvalidOption):
        grid.outage("gen 2", slack="distributed")


def test_distributed_slack_shares_the_lost_generation(pp: Any) -> None:
    net = load("case39")
    net.gen["slack_weight"] = net.gen.max_p_mw
    net.ext_grid["slack_weight"] = 500.0
    grid = weir.from_pandapower(net).outage("gen 2", slack="distributed")

    edited = copy.deepcopy(net)
    edited.gen["p_mw"] += net.gen.p_mw[2] * net.gen.max_p_mw / (net.gen.max_p_mw.drop(2).sum() + 500)
    edited.gen.loc[2, "in_service"] = False
    assert_flows(grid.outputs[:], edited, "outage")
    assert_flows(grid.outputs[:], grid.to_pandapower(), "export")

    unpickled = pickle.loads(pickle.dumps(grid))
    assert_flows(unpickled.restore("gen 2").outputs[:], net, "restored")


def test_report_separates_new_worse_remaining_and_relieved(backend: Backend, substation: Any) -> None:
    grid = open_grid(backend, substation)
    (case,) = grid.what_if()
    assert case.violation_counts == (1, 0, 0, 0)
    assert case.outputs["line 0"].loading == pytest.approx(1.340, abs=1e-3)

    actions = [weir.Case().add("West", -9), weir.Case().add("West", 0.01), weir.Case().close_switch("Breaker")]
    results = grid.outage("Double").what_if(actions)
    assert [case.violation_counts for case in results] == [(0, 1, 0, 0), (0, 0, 1, 0), (0, 0, 0, 1)]
    assert "new: 0, remaining: 1" in repr(results)
    assert "relieved" in results._repr_html_()


def test_rejected_change_is_not_applied(backend: Backend, substation: Any) -> None:
    grid = open_grid(backend, substation)
    for error, call in [
        (weir.errors.InvalidSystem, lambda: grid.set_edge("Spare", weight=1)),
        (weir.errors.InvalidSystem, lambda: grid.add("load 0", 1)),
        (weir.errors.UnknownName, lambda: grid.outage(["Double", "East"])),
        (weir.errors.InvalidSystem, lambda: grid.outage("ext_grid 0")),
        (weir.errors.InvalidOption, lambda: grid.remove_node("bus 1")),
    ]:
        with pytest.raises(error):
            call()

    grid.add("West", -5)
    assert grid.outputs["Double"].value == pytest.approx(125)


def test_injection_stays_at_its_bus_and_switch_ratings_count(backend: Backend, substation: Any) -> None:
    substation.switch.loc[1, "in_ka"] = 0.02
    grid = open_grid(backend, substation)
    grid.add(["West", "Source"], -5)
    assert grid.outputs["Double"].value == pytest.approx(125)
    assert grid.x[0] == 0

    spare = grid.close_switch("Breaker").open_switch("Coupler").outputs["line", 1]
    assert spare.value == pytest.approx(5)
    assert spare.state == "violated"


def test_update_moves_the_slack_and_adds_devices(pp: Any, backend: Backend, substation: Any) -> None:
    net = substation
    grid = open_grid(backend, net)
    bus = pp.create_bus(net, 110)
    pp.create_line(net, 2, bus, 20, "149-AL1/24-ST1A 110.0")
    pp.create_ext_grid(net, bus, va_degree=1)

    for column, value in (("va_degree", 0.0), ("va_degree", 3.0), ("in_service", False)):
        net.ext_grid.loc[0, column] = value
        assert grid.update(net) > 0
        assert_flows(grid.outputs[:], net, column)


def test_elements_that_are_not_modeled_are_named(pp: Any, substation: Any) -> None:
    import_module("pandapower.control").ConstControl(substation, "load", "p_mw", 0)
    with pytest.raises(weir.errors.InvalidSystem, match="controller 0"):
        weir.from_pandapower(substation)

    pp.create_bus_dc(substation, 320)
    with pytest.raises(weir.errors.InvalidSystem, match="bus_dc 0"):
        weir.from_pandapower(substation)


def test_tap_controller_leaves_its_tap_in_place() -> None:
    net = load("mv_oberrhein")
    import_module("pandapower.control").DiscreteTapControl(net, net.trafo.index[0], 0.99, 1.01)
    with pytest.warns(weir.WeirWarning, match="controller 0"):
        assert_flows(weir.from_pandapower(net).outputs[:], net, "tap controller")


def test_asymmetric_devices_match_runpp(pp: Any, backend: Backend, substation: Any) -> None:
    substation.line[["r_ohm_per_km", "c_nf_per_km"]] = 0.0
    pp.create_asymmetric_load(substation, 1, 1, 2, 4, scaling=0.5)
    pp.create_asymmetric_load(substation, 1, 9, in_service=False)
    pp.create_asymmetric_sgen(substation, 2, 8, 16, 32)
    grid = open_grid(backend, substation)

    for case in weir.Case(), "asymmetric_load 0", weir.Case().restore("asymmetric_load 1"):
        net = grid.to_pandapower(case)
        pp.runpp(net, numba=False)
        names = ["line 0", "asymmetric_load 0", "asymmetric_sgen 0"]
        expected = [net.res_line.p_from_mw[0], net.res_asymmetric_load.p_mw[0], net.res_asymmetric_sgen.p_mw[0]]
        assert_allclose(grid.what_if(case, report={"outputs": names}).to_pandas().value, expected, atol=1e-6)


def test_path_in_place_of_a_net_is_rejected() -> None:
    with pytest.raises(TypeError):
        weir.from_pandapower("case39.json")


def test_ac_check_matches_runpp(pp: Any) -> None:
    net = load("case39")
    grid = weir.from_pandapower(net)
    table = grid.check_ac(2).query("case != 'trafo 1'")  # That outage is a blackout.
    assert table.dc_loading_percent.max() == pytest.approx(grid.worst_loadings().max_loading_percent.max())

    case, element, index = table.index[0]
    failed_table, failed_index = case.split()
    net[failed_table].loc[int(failed_index), "in_service"] = False
    pp.runpp(net)
    assert table.ac_loading_percent.iloc[0] == pytest.approx(net[f"res_{element}"].loading_percent[index])


def test_ac_check_reports_a_collapse() -> None:
    grid = weir.from_pandapower(load("case39"))
    collapse = grid.check_ac(weir.Case().set_power("load 0", 1e5))
    assert len(collapse)
    assert not collapse.converged.any()
    assert collapse.ac_loading_percent.isna().all()


def refined_flows(grid: weir.grids.Grid, slack: str) -> np.ndarray:
    """Return the flows after iterative refinement in extended precision."""
    edges = list(grid.read_edges().values())
    node = {label: index for index, label in enumerate(grid.labels)}
    sources = np.array([node[edge.from_] for edge in edges])
    targets = np.array([node[edge.to] for edge in edges])
    weight = np.array([edge.weight for edge in edges])
    shift = np.array([edge.shift for edge in edges])

    x = grid.x.astype(np.longdouble)
    solve = splu(grid.read_system()[0].tocsc()).solve
    for _ in range(3):
        flows = weight * (x[sources] - x[targets] - shift)
        residual = grid.b.astype(np.longdouble)
        np.add.at(residual, np.append(sources, targets), np.append(-flows, flows))
        residual[node[slack]] = 0
        x += solve(residual.astype(float))
    return flows


@pytest.mark.parametrize("name", ["case300", "case9241pegase"])
def test_bounds_with_negative_reactances_are_small_and_hold(name: str) -> None:
    net = load(name)
    grid = weir.from_pandapower(net)
    edges = grid.read_edges()
    negative = [edge_name for edge_name, edge in edges.items() if edge.weight < 0]
    cases = negative[:5] + list(edges)[:: len(edges) // 8]

    for case in grid.what_if(cases, report={"outputs": "all"}):
        if case.islands:
            continue
        changed = copy.deepcopy(grid).outage(case.name)
        flows = refined_flows(changed, slack=f"bus {net.ext_grid.bus[0]}")

        for outputs in (case.outputs.to_pandas(), changed.outputs.to_pandas()):
            errors = np.abs(outputs.value.to_numpy() - flows)
            print(f"{case.name}: error {errors.max():.1e} MW, bound {outputs.error_bound.max():.1e} MW")
            assert (errors <= outputs.error_bound).all()
            assert outputs.error_bound.max() < 1e-4


def test_reopened_grid_does_not_repeat_a_change(shared_server: SharedServer, substation: Any) -> None:  # noqa: F811
    server = weir.connect(shared_server.url)
    weir.from_pandapower(substation, server=server, name="grid").set_power("load 0", 150)

    grid = weir.from_pandapower(substation, server=server, name="grid")
    assert grid.set_power("load 0", 150).outputs["Double"].value == pytest.approx(150)


def test_numeric_name_is_not_an_index() -> None:
    grid = weir.from_pandapower(load("case39"))
    assert list(grid.entries([("bus", "5"), ("bus", 5)]).indices) == [4, 5]
    with pytest.raises(weir.errors.UnknownName, match="no load has the name `0`"):
        grid.set_power(("load", "0"), 1)


def test_redispatch_is_passed_on() -> None:
    net = load("case39")
    grid = weir.from_pandapower(net)
    grid.outage("gen 0", slack={"gen 1": 1}).outage("gen 1", slack={"gen 2": 1})
    net.gen.loc[:2, "p_mw"] = [0, 0, net.gen.p_mw[:3].sum()]
    assert_flows(grid.outputs[:], net, "chain")


def test_ambiguous_cases_are_rejected(substation: Any) -> None:
    grid = weir.from_pandapower(substation)
    split = weir.Case().open_switch("Coupler")
    for call in (
        lambda: grid.what_if(split, report={"entries": ["West"]}),
        lambda: grid.what_if(weir.Case().set("West", 1).add("East", 1)),
        lambda: grid.worst_loadings_over_time(pd.DataFrame({"load 0": [1]}), weir.Case().set("West", 1)),
    ):
        with pytest.raises(weir.errors.InvalidOption):
            call()


def test_assignment_stays_at_its_bus(substation: Any) -> None:
    grid = weir.from_pandapower(substation)
    grid.set("West", -130)
    assert grid.close_switch("Breaker").open_switch("Coupler").outputs["Spare"].value == pytest.approx(10)


def test_ac_check_reports_a_blackout() -> None:
    grid = weir.from_pandapower(load("case39"))
    assert list(grid.check_ac(["trafo 1"]).lost_buses) == [38]


def test_loadings_of_one_table_can_be_plotted() -> None:
    lines = weir.from_pandapower(load("case39")).worst_loadings().loc["line"]
    axes = weir.grids.plot_loadings(lines, 3)
    assert len(axes.get_yticks()) == 3
