"""N-1 limits, the ratings of bus couplers and the power limits of islands, against pandapower's power flows."""

import copy
import pickle
from typing import Any

import numpy as np
import pandas as pd
import pytest
from numpy.testing import assert_allclose

import weir
from helpers import Backend
from test_grid_devices import grid_data, open_grid
from test_grid_outages import KA_FOR_100_MW, random_net
from test_power_grids import pandapower_flows

pytestmark = [pytest.mark.system, pytest.mark.filterwarnings("ignore")]


def line_loadings(pp: Any, net: Any) -> pd.Series:
    pp.rundcpp(net, numba=False)
    return net.res_line.loading_percent.fillna(0).rename("line {}".format)


@pytest.mark.parametrize("column", ["max_loading_percent_nminus1", "max_loading_nminus1_percent"])
@pytest.mark.parametrize("seed", range(3))
def test_contingency_limit_applies_to_exactly_the_cases_with_an_outage(
    pp: Any, backend: Backend, seed: int, column: str
) -> None:
    net = random_net(pp, seed)
    net.line.loc[5, "parallel"] = 2
    rng = np.random.default_rng(seed)
    net.line["max_loading_percent"] = rng.uniform(20, 60, 14)
    net.line[column] = np.append(rng.uniform(10, 80, 12), [np.nan, np.nan])
    normal = net.line.max_loading_percent.rename("line {}".format)
    contingency = net.line[column].rename("line {}".format).fillna(normal)

    grid = open_grid(backend, net)
    grid.add("bus 3", -1)
    base = line_loadings(pp, grid.to_pandapower())
    was_violated = base > normal

    outages = [*normal.index, "gen 0", ["line 11", "line 12"], weir.Case().set_edge("line 13", weight=0)]
    others = [weir.Case(), weir.Case().add("bus 4", -30), weir.Case().set_power("load 7", 50)]
    results = grid.what_if(outages + others)
    assert (results.base_violations, results.version) == (was_violated.sum(), grid.version)
    assert [case.violations for case in grid.what_if()] == [case.violations for case in results][:14]

    for case, result in zip(outages + others, results):
        limit = normal if case in others else contingency
        usage = line_loadings(pp, grid.to_pandapower(case)) / limit
        is_reported = usage > np.where(was_violated, base / normal + 0.01, 1)
        assert set(result.outputs) == set(usage.index[is_reported]), case
        assert result.violation_counts.new == (is_reported & ~was_violated).sum()
        assert (result.worst_loading or 0) == pytest.approx(usage.max())

    assert_allclose(grid.worst_loadings().limit_percent, contingency)
    assert_allclose(grid.worst_loadings(others).limit_percent, normal)
    assert_allclose(grid.outputs.to_pandas().loading, base / normal, atol=1e-9)


def test_other_outputs_and_direct_limits_hold_beside_contingency_limits(backend: Backend, substation: Any) -> None:
    substation.line["max_loading_percent_nminus1"] = 150
    grid = open_grid(backend, substation)
    assert grid.what_if().with_violations == 0

    grid.set_outputs([weir.Output("angle", {"bus 1": 1}, limit=0.03)])
    assert list(grid.what_if()[0].outputs) == ["angle"]
    grid.set_limits("Double", limit=110)
    assert grid.what_if(report={"outputs": ["Double"]})[0].outputs["Double"].max == 110


def test_rated_couplers_match_small_impedances_in_rundcpp(pp: Any, backend: Backend) -> None:
    net = grid_data("mixed")
    couplers = net.switch.query("et == 'b' and not z_ohm > 0").index
    unrated = weir.from_pandapower(net)
    net.switch.loc[couplers[::3], "in_ka"] = 0.05
    grid = open_grid(backend, net)

    for case in weir.Case(), "line 1", weir.Case().open_switch(("switch", couplers[-1])):
        (result,) = grid.what_if(case, report={"outputs": "all"})
        flows = pandapower_flows(grid.to_pandapower(case))
        found = [result.outputs[name].value or 0 for name in flows]
        assert_allclose(found, np.nan_to_num([*flows.values()]), atol=1e-3)

    # Nothing else changes: neither the default cases, nor the voltages at which currents are computed.
    assert [case.name for case in grid.what_if()] == [case.name for case in unrated.what_if()]
    expected = unrated.worst_loadings().max_loading_percent
    assert_allclose(grid.worst_loadings().max_loading_percent[expected.index], expected, atol=1e-2)

    resistive = copy.deepcopy(net)
    resistive.switch.loc[couplers, "z_ohm"] = 1e-6
    pp.rundcpp(resistive, numba=False)
    names = [f"switch {index}" for index in couplers[::3]]
    expected = resistive.res_switch.p_from_mw[couplers[::3]].fillna(0)
    assert_allclose(grid.outputs[names].to_pandas().value, expected, atol=1e-2)


def test_overloaded_coupler_is_a_violation_everywhere(pp: Any, backend: Backend, substation: Any) -> None:
    substation.ext_grid["va_degree"] = 30.0
    substation.switch["in_ka"] = [KA_FOR_100_MW / 2, np.nan]
    substation.switch["closed"] = True
    grid = open_grid(backend, substation)
    assert grid.outputs["Coupler"].value == pytest.approx(-40, abs=1e-3)

    assert grid.what_if("Double")[0].outputs["Coupler"].loading == pytest.approx(1.2, abs=1e-4)
    assert grid.worst_loadings().max_loading_percent["switch", 0] == pytest.approx(120, abs=1e-2)
    series = grid.worst_loadings_over_time(pd.DataFrame({"load 0": [60.0, 120.0]}))
    assert_allclose(series.max_loading_percent["switch", 0], [60, 120], atol=1e-2)
    with grid.outage("Double").watch() as alerts:
        assert any("Coupler" in outputs for outputs in alerts)


def test_unrated_coupler_does_not_relieve_a_rated_one_in_parallel(pp: Any, substation: Any) -> None:
    pp.create_load(substation, 2, 40)
    pp.create_switch(substation, 1, 2, "b", in_ka=KA_FOR_100_MW / 10)
    assert weir.from_pandapower(substation).outputs["switch 2"].loading == pytest.approx(2)


@pytest.fixture
def feeder(pp: Any) -> Any:
    """A load of 100 MW and two generators of 5 MW each are behind "line 0"."""
    net = pp.create_empty_network()
    pp.create_buses(net, 3, 110)
    pp.create_lines_from_parameters(net, [0, 1], [1, 2], 1, 0, 0.4, 0, 9 * KA_FOR_100_MW)
    pp.create_ext_grid(net, 0, slack_weight=1)
    pp.create_gens(net, [1, 2], 5, slack_weight=[1, 2], min_p_mw=0, max_p_mw=[10, 80])
    pp.create_load(net, 2, 100)
    return net


@pytest.mark.parametrize(("load", "violated"), [(20, []), (100, ["gen 0"]), (160, ["gen 0", "gen 1"]), (1, ["gen 1"])])
def test_island_beyond_the_limits_of_its_generators_is_a_violation(
    pp: Any, backend: Backend, feeder: Any, load: float, violated: list[str]
) -> None:
    feeder.load["p_mw"] = float(load)
    grid = open_grid(backend, feeder)
    case = weir.Case("line 0").outage("line 0", slack="distributed")

    island = copy.deepcopy(feeder)
    island.line.loc[0, "in_service"] = False
    island.ext_grid["in_service"] = False
    island.gen.loc[0, "slack"] = True
    pp.runpp(island, distributed_slack=True, numba=False)
    power = island.res_gen.p_mw.rename("gen {}".format)
    excess = (island.res_gen.p_mw - island.res_gen.p_mw.clip(0, island.gen.max_p_mw)).abs().sum()

    results = pickle.loads(pickle.dumps(grid.what_if([case, "gen 0"])))
    assert (results.with_violations, list(results[0].outputs)) == (bool(violated), violated)
    assert_allclose(results[0].outputs.to_pandas().value, power[violated], atol=1e-6)
    assert grid.worst_loadings(case).island_excess_mw["line", 0] == pytest.approx(excess, abs=1e-6)
    series = grid.worst_loadings_over_time(pd.DataFrame({"load 0": [20.0, load]}), case)
    assert_allclose(series.island_excess_mw["line 0"], [0, excess], atol=1e-6)

    grid.outage("line 0", slack="distributed")
    for outputs in grid.outputs[:], grid.outputs[["gen 0", "gen 1"]]:
        assert [name for name, output in outputs.items() if output.state == "violated"] == violated
    assert grid.what_if([]).base_violations == len(violated)


def test_worst_loadings_report_an_island_violation_whatever_its_case_is_named(feeder: Any) -> None:
    grid = weir.from_pandapower(feeder)
    cases = [weir.Case(name).outage("line 0", slack="distributed") for name in ("storm", None, "line 0")]
    table = grid.worst_loadings(["gen 0", *cases])

    # "gen 0" takes a third of the missing 90 MW, on top of its 5 MW, and may supply 10 MW.
    excess = table.island_excess_mw.dropna()
    assert excess.to_dict() == pytest.approx({("line", 0): 25, ("case", 1): 25, ("case", 2): 25})
    assert table.name["case", 1] == "storm"
    assert table.causes_island.tolist() == [True, False, True, True]
    assert table.loc["line"].index.equals(feeder.line.index)


@pytest.mark.parametrize("load", [40.0, 100.0])
def test_slack_generator_beyond_its_limits_is_a_violation_once_it_runs_an_island(
    pp: Any, backend: Backend, feeder: Any, load: float
) -> None:
    feeder.load["p_mw"] = load
    feeder.gen.loc[1, "slack"] = True
    grid = open_grid(backend, feeder)
    assert grid.what_if([]).base_violations == 0

    def violations(case: Any) -> dict[str, Any]:
        island = grid.to_pandapower(case)
        pp.rundcpp(island, numba=False)
        power = island.res_gen.p_mw[1]
        return {"gen 1": pytest.approx(power)} if power > 80 else {}

    cases = ["line 0", "line 1", "ext_grid 0", weir.Case().set_edge("line 0", weight=0)]
    for case, result in [*zip(cases, grid.what_if(cases)), *zip(cases[:2], grid.what_if())]:
        assert {name: output.value for name, output in result.outputs.items()} == violations(case), case
    assert grid.what_if().with_violations == (2 if load > 80 else 0)
    assert_allclose(grid.worst_loadings().island_excess_mw, np.maximum([load - 85, load - 80], 0))

    grid.set_edge("line 1", weight=0)
    assert grid.outputs[:]["gen 1"].state == ("violated" if load > 80 else "within")


def test_cases_are_compared_with_an_island_that_is_beyond_its_limits_already(feeder: Any) -> None:
    grid = weir.from_pandapower(feeder).outage("line 0", slack="distributed")
    cases = [weir.Case(), weir.Case().add("bus 1", -5), weir.Case().restore("line 0"), "line 1"]
    counts = [case.violation_counts for case in grid.what_if(cases)]
    assert counts == [(0, 0, 1, 0), (0, 1, 0, 0), (0, 0, 0, 1), (0, 0, 0, 1)]
