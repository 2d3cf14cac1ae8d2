"""The inputs of a grid, with several writers, against pandapower. A system job installs pandapower."""

import copy
import json
import random
import urllib.error
import urllib.request
from typing import Any

import numpy as np
import pytest
from numpy.testing import assert_allclose

import weir
from helpers import Backend
from sweep import sample_or_full
from test_grid_devices import assert_flows, open_grid
from test_power_grids import load, pandapower_flows
from test_restarts import SharedServer, shared_server  # noqa: F401

pytestmark = [pytest.mark.system, pytest.mark.filterwarnings("ignore")]

START = 1_750_000_000
Reading = tuple[int, str, int, float]
"""The time, the table, the index and the value."""


def post(server: weir.server.Server, values: dict[str, float], time: int | None = None) -> None:
    """Set inputs of the session `grid` without the package."""
    query = "" if time is None else f"?timestamp={1_000 * time}"
    url = f"{server.url}/api/v1/sessions/grid/inputs{query}"
    request = urllib.request.Request(url, json.dumps(values).encode(), {"Content-Type": "application/json"})
    urllib.request.urlopen(request).close()


def bridge(server: weir.server.Server, net: Any) -> weir.grids.Grid:
    return weir.from_pandapower(net, server=weir.connect(server.url), name="grid")


def switched_net(pp: Any, rng: random.Random) -> Any:
    """Return a meshed grid with a switch at each line. Bus 14 has no supply at first."""
    net = load("case14")
    pp.create_sgen(net, 11, 4, name="Wind")
    pp.create_storage(net, 12, 2, 10)
    net.load["scaling"] = [rng.uniform(0.5, 1.5) for _ in net.load.index]
    spur = pp.create_bus(net, net.bus.vn_kv[13])
    pp.create_load(net, spur, 7)
    pp.create_line_from_parameters(net, 13, spur, 1, 0, net.line.x_ohm_per_km.iloc[-1], 0, 1)
    for line, bus in net.line.from_bus.items():
        pp.create_switch(net, bus, line, "l", closed=line != net.line.index[-1], name=f"CB {line}")
    return net


def with_feeder(pp: Any, substation: Any, generation: float) -> Any:
    """Let only the closed breaker supply West, and a line from there a load of 5 MW. `generation` is at West."""
    substation.switch["closed"] = [False, True]
    town = pp.create_bus(substation, 110)
    pp.create_line(substation, 2, town, 10, "149-AL1/24-ST1A 110.0")
    pp.create_load(substation, town, 5)
    pp.create_sgen(substation, 2, generation)
    return substation


def with_link(pp: Any, substation: Any) -> Any:
    """Let only the closed breaker supply West, from which an HVDC link carries 20 MW to East."""
    substation.switch["closed"] = [False, True]
    pp.create_dcline(substation, 2, 1, 20, 0, 0, 1, 1)
    return substation


def random_readings(net: Any, rng: random.Random, start: int) -> list[Reading]:
    readings = []
    for time in range(start, start + 40):
        table = rng.choice(["load", "gen", "sgen", "storage", "switch", "switch", "switch"])
        value = float(rng.random() < 0.6) if table == "switch" else rng.uniform(1, 60)
        readings.append((time, table, rng.choice(list(net[table].index)), value))
    return readings


def deliver(grid: weir.grids.Grid, reading: Reading) -> None:
    time, table, index, value = reading
    if table != "switch":
        grid.set_power((table, index), value, time=time)
    elif value:
        grid.close_switch((table, index), time=time)
    else:
        grid.open_switch((table, index), time=time)


@pytest.mark.parametrize("seed", range(sample_or_full(4, 40)))
def test_shuffled_repeated_and_split_readings_give_the_flows_of_the_newest(
    pp: Any,
    shared_server: SharedServer,  # noqa: F811
    seed: int,
) -> None:
    rng = random.Random(seed)
    original = switched_net(pp, rng)
    net = copy.deepcopy(original)
    server = shared_server.client
    bridges = [bridge(server, original) for _ in range(2)]
    local = weir.from_pandapower(original)

    for start in range(START, START + 120, 40):
        readings = random_readings(net, rng, start)
        for _, table, index, value in readings:
            net[table].at[index, "closed" if table == "switch" else "p_mw"] = (
                bool(value) if table == "switch" else value
            )

        deliveries = [reading for reading in readings for _ in range(rng.randint(1, 3))]
        rng.shuffle(deliveries)
        restart = rng.randrange(len(deliveries))
        for number, reading in enumerate(deliveries):
            if number == restart:
                bridges[0] = bridge(server, original)
            time, table, index, value = reading
            if sender := rng.choice([*bridges, None]):
                deliver(sender, reading)
            else:
                post(server, {net[table].name[index] or f"{table} {index}": value}, time)
            deliver(local, reading)

        expected = pandapower_flows(net)
        is_supplied = net.res_bus.va_degree.notna()
        seen = server.open("grid").outputs[:]
        for line, bus in net.line.from_bus.items():
            value = seen[f"line {line}"].value
            if is_supplied[bus] or value is not None:
                assert value == pytest.approx(np.nan_to_num(expected[f"line {line}"]), abs=1e-5)

        for grid in (*bridges, local):
            flows = grid.outputs[list(expected)].to_pandas().value
            assert_allclose(flows, np.nan_to_num([*expected.values()]), atol=1e-5)
            assert_flows(grid.what_if(weir.Case(), report={"outputs": "all"})[0].outputs, net, seed)
            assert grid.outputs["ext_grid 0"].value == pytest.approx(net.res_ext_grid.p_mw[0])
            assert list(grid.to_pandapower().switch.closed) == list(net.switch.closed)


def test_inputs_have_unique_names(pp: Any, backend: Backend, substation: Any) -> None:
    pp.create_loads(substation, [1] * 5, [1, 2, 3, 4, 5], name=["Twin", "Twin", "load 0", "é" * 200, 7], scaling=0.5)
    grid = open_grid(backend, substation)
    values = {name: item.value for name, item in grid.inputs.items() if not name.startswith("grid state")}
    assert values == {"East": 120, "Breaker": 0, "load 1": 1, "load 2": 2, "load 0": 3, "load 4": 4, "load 5": 5}
    assert grid.sensitivities("Double").inputs["load 5"] == pytest.approx(0.5)


def test_reading_goes_to_the_device_with_its_name(pp: Any, backend: Backend, substation: Any) -> None:
    pp.create_loads(substation, [1] * 3, [1, 2, 3])
    substation.load["name"] = ["load 1", "load 2", "load 3", None]
    grid = open_grid(backend, substation)

    grid.set_inputs({"load 1": 77, "load #3": 5}, time=START)
    assert list(grid.to_pandapower().load.p_mw) == [77, 1, 2, 5]
    grid.set_power([("load", "load 3"), ("load", 1)], [30, 20], time=START)
    assert list(grid.to_pandapower().load.p_mw) == [77, 20, 30, 5]
    assert [grid.inputs[f"load {number}"].value for number in (1, 2, 3)] == [77, 20, 30]


def test_late_power_is_counted_once(backend: Backend, substation: Any) -> None:
    grid = open_grid(backend, substation).set_power("East", 1, time=START)
    assert grid.set_power("East", 2, time=START - 1).superseded_values == 1


def test_unusable_names_cause_one_warning(substation: Any) -> None:
    substation.switch["name"] = "Twin"
    with pytest.warns(weir.WeirWarning, match="switch 1") as caught:
        grid = weir.from_pandapower(substation)
        grid.update(substation)
    assert [warning.category for warning in caught].count(weir.WeirWarning) == 1
    assert set(grid.inputs) == {"East", "switch 1"}


def test_b_and_weights_of_a_grid_include_its_inputs(backend: Backend, substation: Any) -> None:
    grid = open_grid(backend, substation)
    assert list(grid.b) == [0, -120]
    assert grid.read_edges()["line 1"].weight == 0
    assert grid.update(b=grid.b) == 0

    grid.set(1, -100)
    assert grid.outputs["Double"].value == pytest.approx(100)
    grid.update(b=[0, -90])
    grid.set_inputs({"East": 150, "Breaker": 1})
    assert grid.outputs["Spare"].value == pytest.approx(120 / 3)

    cases = [weir.Case().set("East", -30), weir.Case().set_inputs({"East": 60, "Breaker": 0})]
    assert_allclose(grid.what_if(cases, report={"outputs": ["Double"]}).to_pandas().value, [20, 30])


def test_later_call_of_a_case_overrides_an_earlier_one(backend: Backend, substation: Any) -> None:
    grid = open_grid(backend, substation)
    cases = [
        weir.Case().set_inputs({"East": 10, "Breaker": 1}).set_power("East", 60).open_switch("Breaker"),
        weir.Case().set_power("East", 10).close_switch("Breaker").set_inputs({"East": 60, "Breaker": 0}),
        weir.Case().set_inputs({"East": 10}).set_power("East", 20).set_inputs({"East": 60}),
    ]
    substation.load.p_mw = 60.0
    for number, case in enumerate(grid.what_if(cases, report={"outputs": "all"})):
        assert_flows(case.outputs, substation, number)


def test_server_rejects_other_values_of_a_switch(pp: Any, server: weir.server.Server, substation: Any) -> None:
    grid = bridge(server, substation)
    pp.create_switch(substation, 0, 0, "l", name="Added")
    grid.update(substation)
    for name in "Breaker", "Added":
        with pytest.raises(urllib.error.HTTPError):
            post(server, {name: 2})
    assert [grid.inputs[name].value for name in ("Breaker", "Added")] == [0, 1]


def test_tables_warn_of_doubtful_inputs(server: weir.server.Server, substation: Any) -> None:
    grid = weir.from_pandapower(substation, server=server, min_reporters=2)
    grid.report("meter", inputs={"East": 5})
    for call in grid.worst_loadings, grid.to_pandapower:
        with pytest.warns(weir.WeirWarning, match="not good"):
            call()


def test_time_is_rejected_where_it_would_be_ignored(backend: Backend, substation: Any) -> None:
    grid = open_grid(backend, substation)
    for call in (
        lambda: grid.open_switch("Coupler", time=START),
        lambda: weir.Case().set_power("East", 1, time=START),
        lambda: grid.add_inputs(weir.Input("sun")),
        lambda: weir.from_pandapower(substation, inputs=[weir.Input("sun")]),
    ):
        with pytest.raises(weir.errors.InvalidOption):
            call()
    assert grid.version == 0


def test_angles_stay_readable_while_a_switch_cuts_off_buses(pp: Any, backend: Backend) -> None:
    net = switched_net(pp, random.Random(0))
    grid = open_grid(backend, net)
    pp.rundcpp(net)
    degrees = net.res_bus.va_degree.dropna()

    angles = dict(zip(grid.labels, np.rad2deg(grid.x)))
    assert_allclose([angles[f"bus {bus}"] for bus in degrees.index], degrees, atol=1e-6)
    assert np.isnan(angles.get("bus 14", np.nan))
    assert np.rad2deg(grid.entries("bus 13", accuracy=1e-9)[0]) == pytest.approx(degrees[13])
    assert grid.error_bound < 1e-6
    with pytest.raises(weir.errors.InvalidSystem):
        grid.entries("bus 14")


@pytest.mark.parametrize("is_posted", [False, True])
def test_balanced_island_behind_a_switch_has_no_flow_and_no_angles(
    pp: Any, server: weir.server.Server, substation: Any, is_posted: bool
) -> None:
    net = with_feeder(pp, substation, generation=5)
    sender, reader = bridge(server, net), bridge(server, net)
    if is_posted:
        post(server, {"Breaker": 0})
    else:
        sender.open_switch("Breaker", time=START)

    net.switch["closed"] = False
    assert_flows(sender.outputs[:], net, "cut off")
    assert_allclose(np.rad2deg(reader.x), net.res_bus.va_degree, atol=1e-6)


def test_reads_do_not_download_a_grid_without_islands(
    pp: Any, server: weir.server.Server, substation: Any, monkeypatch: pytest.MonkeyPatch
) -> None:
    net = with_feeder(pp, substation, generation=5)
    grid = bridge(server, net)
    post(server, {"East": 30})
    net.load.loc[0, "p_mw"] = 30

    monkeypatch.setattr(grid._backend.network, "definition", lambda: pytest.fail("downloaded"))
    assert_flows(grid.outputs[:], net, "supplied")
    assert_allclose(np.rad2deg(grid.x), net.res_bus.va_degree, atol=1e-6)


def test_cut_off_line_has_no_flow_while_readings_overtake_each_read(
    pp: Any, server: weir.server.Server, substation: Any, monkeypatch: pytest.MonkeyPatch
) -> None:
    grid = bridge(server, with_feeder(pp, substation, generation=0)).open_switch("Breaker")
    network = grid._backend.network
    outputs = network.outputs

    def overtaken(ids: Any) -> Any:
        post(server, {"East": 30})
        values = outputs(ids)
        post(server, {"East": 30})
        return values

    monkeypatch.setattr(network, "outputs", overtaken)
    assert [output.value for output in grid.outputs[:].values()] == pytest.approx([30, 0, 0])
    assert grid.outputs["line 2"].value == 0


def test_only_one_grid_changes_couplers_while_all_send_readings(server: weir.server.Server, substation: Any) -> None:
    substation.load.bus = 2
    first, second = bridge(server, substation), bridge(server, substation)
    post(server, {"Breaker": 1})
    first.open_switch("Coupler")
    second.set_power("East", 60)
    assert first.outputs["Spare"].value == pytest.approx(60)

    for grid in second, bridge(server, substation):
        for call in (lambda: grid.outage("Double"), lambda: grid.add("West", 1), grid.what_if, grid.to_pandapower):  # noqa: B023
            with pytest.raises(weir.errors.InvalidSystem):
                call()

    substation.switch.loc[0, "closed"] = False
    second.update(substation, keep_inputs=True)
    assert second.outputs["Spare"].value == pytest.approx(60)
    assert second.close_switch("Coupler").outputs["Spare"].value == pytest.approx(20)
    with pytest.raises(weir.errors.InvalidSystem):
        first.outage("Double")


def test_change_that_loses_a_race_is_rejected(
    server: weir.server.Server, substation: Any, monkeypatch: pytest.MonkeyPatch
) -> None:
    first, second = bridge(server, substation), bridge(server, substation)
    network = second._backend.network
    edit = network.edit

    def overtaken(update: Any) -> None:
        first.outage("load 0")
        edit(update)

    monkeypatch.setattr(network, "edit", overtaken)
    with pytest.raises(weir.errors.InvalidSystem):
        second.outage("Double")
    assert first.restore("load 0").close_switch("Breaker").outputs["Spare"].value == pytest.approx(40)


def test_query_that_a_reading_overtakes_describes_one_version(
    server: weir.server.Server, substation: Any, monkeypatch: pytest.MonkeyPatch
) -> None:
    grid = bridge(server, substation)
    grid.outage("Double")
    network = grid._backend.network
    what_if = network.what_if

    def overtaken(*query: Any) -> Any:
        post(server, {"East": 30})
        return what_if(*query)

    monkeypatch.setattr(network, "what_if", overtaken)
    (case,) = grid.what_if(weir.Case().set_power("East", 100), report={"outputs": ["Double"]})
    assert case.outputs["Double"].value == pytest.approx(100)


def test_readings_apply_during_a_distributed_outage(server: weir.server.Server) -> None:
    net = load("case39")
    first, second = bridge(server, net), bridge(server, net)
    first.outage("gen 0", slack={"gen 1": 1})

    for sender, power in (first, 150), (second, 200):
        sender.set_power(["gen 0", "load 0"], power)
        shared = copy.deepcopy(net)
        shared.gen.loc[:1, "p_mw"] = [0, net.gen.p_mw[1] + power]
        shared.load.loc[0, "p_mw"] = power
        assert server.open("grid").doubtful_inputs == (sender is second)
        assert_flows(first.outputs[:], shared, "outage")
        assert_flows(server.open("grid").outputs[:], shared, "another client")

    first.restore("gen 0")
    second.set_power("gen 1", 400)
    net.gen.loc[:1, "p_mw"] = [200, 400]
    net.load.loc[0, "p_mw"] = 200
    assert_flows(second.what_if(weir.Case(), report={"outputs": "all"})[0].outputs, net, "restored")


def test_other_clients_see_the_right_flows_or_a_doubt_during_a_distributed_outage(
    pp: Any, server: weir.server.Server
) -> None:
    doubts = []
    for seed, outage in enumerate(["gen 0", ("sgen", 0), "line 3", "trafo 3", "bus 2"]):
        rng = random.Random(seed)
        net = switched_net(pp, rng)
        net.switch["closed"] = True
        net.gen["slack_weight"] = net.gen.max_p_mw
        local = weir.from_pandapower(net).outage(outage, slack="distributed")
        with bridge(server, net).outage(outage, slack="distributed") as grid:
            for name in rng.sample(sorted(local.inputs), 12) + ["gen 0", "Wind"]:
                reading = {name: 0 if name.startswith("CB") else rng.uniform(1, 60)}
                if name.startswith("CB") and not grid._model.expected:
                    continue  # This could leave an island, which other clients cannot solve.
                post(server, reading)
                local.set_inputs(reading)
                expected = {name: output.value for name, output in local.outputs[:].items()}

                other = server.open("grid")
                doubts.append(other.inputs[name].state == "unexpected")
                if not doubts[-1]:
                    assert {name: other.outputs[name].value for name in expected} == pytest.approx(expected, abs=1e-3)

                flows = grid.outputs[:]
                assert {name: flows[name].value for name in expected} == pytest.approx(expected, abs=1e-3)
                assert flows.doubtful_inputs == 0
            server.delete("grid")
    assert 5 < sum(doubts) < len(doubts) / 2


def test_distributed_outage_keeps_readings_with_their_times_and_states(
    server: weir.server.Server, monkeypatch: pytest.MonkeyPatch
) -> None:
    net = load("case39")
    grid = weir.from_pandapower(net, server=server, name="grid", min_reporters=2)
    grid.report("meter", inputs={"load 1": 5})
    network = grid._backend.network
    edit = network.edit

    def overtaken(update: Any) -> None:
        post(server, {"load 0": 77, "gen 0": 100}, START)
        edit(update)

    with monkeypatch.context() as patch:
        patch.setattr(network, "edit", overtaken)
        grid.outage("gen 0", slack={"gen 1": 1})
    net.load.loc[0, "p_mw"] = 77
    net.gen.loc[:1, "p_mw"] = [0, net.gen.p_mw[1] + 100]
    assert_flows(grid.outputs[:], net, "outage")

    grid.restore("gen 0")
    post(server, {"load 0": 1}, START - 1)
    assert (grid.inputs["load 0"].value, grid.inputs["load 1"].state) == (77, "no_quorum")


def test_switch_ends_a_distributed_outage(pp: Any, server: weir.server.Server) -> None:
    net = switched_net(pp, random.Random(0))
    spur = net.switch.index[-1]
    net.switch.loc[spur, "closed"] = True
    grid = bridge(server, net)
    grid.open_switch(("switch", spur), slack={"gen 0": 1})
    post(server, {net.switch.name[spur]: 1})
    assert_flows(grid.outputs[:], net, "reconnected")


def test_link_that_a_switch_cuts_off_is_never_wrong(pp: Any, server: weir.server.Server, substation: Any) -> None:
    grid = bridge(server, with_link(pp, substation))

    post(server, {"Breaker": 0})
    with pytest.raises(weir.errors.InvalidSystem):
        grid.what_if()
    assert grid.close_switch("Breaker").outputs["Double"].value == pytest.approx(100)

    assert grid.open_switch("Breaker").outputs["Double"].value == pytest.approx(120)
    post(server, {"Breaker": 1})
    assert server.open("grid").doubtful_inputs == 1
    assert grid.outputs["Double"].value == pytest.approx(100)
    assert grid.open_switch("Breaker").outputs["Double"].value == pytest.approx(120)
    assert grid.close_switch("Breaker").outputs["Double"].value == pytest.approx(100)


def test_timed_reading_stops_a_link_unless_it_is_late(pp: Any, backend: Backend, substation: Any) -> None:
    net = with_link(pp, substation)
    grid = open_grid(backend, net).close_switch("Breaker", time=START)

    grid.set_inputs({"Breaker": 0, "East": 90}, time=START - 1)
    net.load.p_mw = 90.0
    assert_flows(grid.outputs[:], net, "late")

    grid.set_inputs({"Breaker": 0, "East": 70}, time=START + 2)
    grid.close_switch("Breaker", time=START + 1)
    net.load.p_mw = 70.0
    net.switch["closed"] = False
    net.dcline["in_service"] = False
    assert_flows(grid.outputs[:], net, "stopped")
    assert grid.doubtful_inputs == 0


def test_redundant_bridges_stop_a_link_once(
    pp: Any, server: weir.server.Server, substation: Any, monkeypatch: pytest.MonkeyPatch
) -> None:
    net = with_link(pp, substation)
    first, second = bridge(server, net), bridge(server, net)
    network = second._backend.network
    edit = network.edit

    def overtaken(update: Any) -> None:
        first.open_switch("Breaker", time=START)
        edit(update)

    monkeypatch.setattr(network, "edit", overtaken)
    second.open_switch("Breaker", time=START)
    net.switch["closed"] = False
    net.dcline["in_service"] = False
    assert_flows(server.open("grid").outputs[:], net, "stopped")


@pytest.mark.parametrize("time", [None, START])
def test_grid_with_a_link_sends_readings_after_the_outage_of_another(
    pp: Any, server: weir.server.Server, time: int | None
) -> None:
    net = switched_net(pp, random.Random(0))
    pp.create_dcline(net, 3, 4, 20, 0, 0, 1, 1)
    first, second = bridge(server, net), bridge(server, net)
    first.outage("line 3")
    second.set_inputs({"CB 4": 0, "Wind": 9}, time=time)

    net.line.loc[[3, 4], "in_service"] = False
    net.sgen.p_mw = 9.0
    assert_flows(first.outputs[:], net, "both changes")


@pytest.mark.parametrize("has_changed", [False, True])
def test_session_without_inputs_opens_and_gets_them(
    server: weir.server.Server, substation: Any, has_changed: bool
) -> None:
    local = weir.from_pandapower(substation)
    names, sources, targets, weight, _, _, low, high = map(list, zip(*local.read_edges().values()))
    table = {"labels": local.labels, "ground": "bus 0", "edge_names": names, "min": low, "max": high}
    earlier = server.network(sources, targets, weight, local.b, name="grid", **table)
    if has_changed:
        earlier.add("bus 1", -30)

    grid = bridge(server, substation)
    assert grid.outputs["Double"].value == pytest.approx(150 if has_changed else 120)
    if has_changed:
        with pytest.raises(weir.errors.InvalidSystem):
            grid.set_power("East", 150)
        grid.update(substation)

    grid.set_power("East", 150, time=START)
    post(server, {"Breaker": 1})
    assert bridge(server, substation).set_power("East", 150).outputs["Spare"].value == pytest.approx(50)
