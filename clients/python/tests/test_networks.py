"""Labels, edges, outputs, what-if queries, watches and sensitivities, in this process and on a server."""

import asyncio
import gc
import os
import signal
import subprocess
import sys
import threading
import warnings
import weakref
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

import numpy as np
import pytest
from numpy.testing import assert_allclose

import weir
from helpers import Backend, start_server
from networks import EdgeTable, values
from weir._remote.http import ConnectionLost
from weir._remote.network import parse_what_if

LABELS = ["slack", "north", "south", "east", "far", "spare"]
NAMES = ["L1", "L2", "a,b %2C", "L4", "spur", "tail", "idle"]
LIMITS = [1.02, 1.2, 1.0, 1.0, None, 1.0, np.inf]
# Two parallel edges in a triangle with a phase shifter, two bridges to loads, and a bridge to a node without any.
GRID = EdgeTable(
    sources=np.array([0, 0, 1, 2, 2, 3, 1]),
    targets=np.array([1, 1, 2, 0, 3, 4, 5]),
    weight=np.array([10.0, 5, 8, 4, 6, 3, 2]),
    offset=np.array([0, 0, 0.1, 0, 0, 0.05, 0]),
    injection=np.array([7.0, -0.9, -0.3, -0.2, -0.1, 0]),
    ground=0,
)
NONSYMMETRIC = np.array([[4.0, -1, 0], [-2, 5, -1], [0.5, -1, 3]])


@pytest.fixture
def grid(backend: Backend) -> weir.Live:
    return GRID.open(backend, labels=LABELS, edge_names=NAMES, limit=LIMITS)


def test_flows_follow_updates_of_edges_and_injections(grid: weir.Live) -> None:
    assert_allclose(values(grid.outputs[:]), GRID.flows(), atol=1e-9)
    assert grid.labels == tuple(LABELS)
    assert grid.x[0] == 0

    grid.set_edge(["L1", 3], weight=[0, 7])
    grid.set_edge(NAMES[2], offset=0.3)
    grid.add(["north", 2], [0.5, 0.25])
    grid.set("far", -0.4)

    table = GRID.changed("weight", [0, 3], [0, 7]).changed("offset", 2, 0.3)
    table = table.changed("injection", [1, 2, 4], [-0.9 + 0.5, -0.3 + 0.25, -0.4])
    for index, (name, flow) in enumerate(zip(NAMES, table.flows())):
        output = grid.outputs[name]
        assert output == grid.outputs[index]
        assert output.error_bound_kind == "proven"
        assert abs(output.value - flow) <= output.error_bound + 1e-14 < 1e-6
    assert grid.entries(np.array(["east", "north"])).indices.tolist() == [3, 1]

    injection = table.changed("injection", [0, 3], [0, -3]).injection
    assert grid.update(b=injection) == 1
    assert_allclose(values(grid.outputs[:]), table.changed("injection", 3, -3).flows(), atol=1e-7)
    assert grid.outputs["L2"].state == "violated"
    grid.set_limits("L2", max=100)
    assert (grid.outputs["L2"].state, grid.outputs["L2"].min) == ("within", None)


def test_outputs_are_readable_beside_an_unbalanced_island(grid: weir.Live) -> None:
    grid.set_edge("spur", weight=0)
    with pytest.raises(weir.errors.SolveError, match=r"east|far") as caught:
        grid.x
    assert caught.value.hint.startswith("reconnect the island")
    assert_allclose(values(grid.outputs[:]), GRID.changed("weight", 4, 0).flows(), atol=1e-9)
    assert (grid.outputs["tail"].value, grid.outputs["tail"].state) == (None, "undetermined")


def test_outputs_of_an_inconsistent_matrix_raise_until_it_is_solvable(backend: Backend) -> None:
    with backend.live([[1, -1, 0], [-1, 2, 0], [0, 0, 2]], [1, 0, 4]) as system:
        system.set_outputs([weir.Output("gap", {0: 1, 1: -1}, limit=10)])
        system.set((1, 1), 1)
        for read in (lambda: system.x, lambda: system.outputs["gap"], lambda: system.what_if(weir.Case())):
            with pytest.raises(weir.errors.SolveError) as caught:
                read()
            assert caught.value.reason == "singular"

        system.set((1, 1), 2)
        assert system.outputs["gap"].value == pytest.approx(1)


@pytest.mark.parametrize("has_island", [False, True])
def test_outputs_raise_if_negative_weights_cancel(backend: Backend, has_island: bool) -> None:
    with backend.network([0, 0, 1], [1, 1, 2], [1, 2, 1], [0, 1, 1], ground=0) as grid:
        grid.set_edge([1, 2], weight=[-1, 0 if has_island else 1])
        with pytest.raises(weir.errors.SolveError):
            grid.outputs[:]


def test_outputs_raise_at_the_iteration_limit(backend: Backend) -> None:
    with backend.live(NONSYMMETRIC, np.zeros(3), method="jacobi", max_iterations=2) as system:
        system.set_outputs([weir.Output("first", {0: 1})])
        system.set(0, 1)
        with pytest.raises(weir.errors.SolveError) as expected:
            system.x
        with pytest.raises(weir.errors.SolveError) as caught:
            system.outputs["first"]
        assert caught.value.reason == expected.value.reason


def test_each_outage_matches_a_solve_from_scratch_and_changes_nothing(grid: weir.Live) -> None:
    before = grid.outputs[:]
    results = grid.what_if("each_edge", report={"outputs": "all"})
    screening = grid.what_if("each_edge")
    assert [case.name for case in results] == NAMES

    for edge, case in enumerate(results):
        flows, islands = GRID.changed("weight", edge, 0).solve()
        assert_allclose(values(case.outputs), flows, atol=1e-12)
        assert [(list(island.unknowns), island.imbalance) for island in case.islands] == [
            ([LABELS[node] for node in nodes], pytest.approx(imbalance)) for nodes, imbalance in islands
        ]
        violated = {name for name, flow, limit in zip(NAMES, flows, LIMITS) if abs(flow) > (limit or np.inf)}
        assert set(screening[case.name].outputs) == violated

    assert (screening.with_violations, screening.with_islands, screening.failed) == (1, 3, 0)
    assert [case.name for case in screening.worst()] == ["spur", "tail", "L2"]
    assert "L2: violations new: 1" in repr(screening)
    assert grid.outputs[:].version == before.version == results.version


def test_invalid_case_is_reported_in_its_place(grid: weir.Live) -> None:
    storm = weir.Case("storm").set_edge(["L1", "L4"], weight=0).set("south", 1).add(["south", "far"], -0.5)
    results = grid.what_if([weir.Case().set_edge("spurr", weight=0), storm], report={"outputs": NAMES})
    assert (results.failed, results[0].name, results[0].error.closest) == (1, 0, "spur")
    expected = GRID.changed("weight", [0, 3], 0).changed("injection", [2, 4], [0.5, -0.6]).flows()
    assert_allclose(values(results["storm"].outputs), expected, atol=1e-12)
    assert results[-1].outputs["L2"].base == pytest.approx(GRID.flows()[1])


def test_matrix_system_has_labels_outputs_cases_and_sensitivities(backend: Backend) -> None:
    A = NONSYMMETRIC.copy()
    b = np.array([1.0, 2, 3])
    c = np.array([1.0, 0, -2])
    system = backend.live(A, b, labels=["u", "v", "w"], outputs=[weir.Output("y", {"u": 1, 2: -2}, offset=3, max=0)])

    system.set(("u", "w"), 0.25)
    A[0, 2] = 0.25
    x = np.linalg.solve(A, b)
    z = np.linalg.solve(A.T, c)
    assert (system.outputs["y"].value, system.outputs["y"].state) == (pytest.approx(c @ x + 3), "violated")

    found = system.sensitivities("y")
    assert found.b == pytest.approx(dict(zip("uvw", z)))
    assert found.entries["v", "u"] == pytest.approx(-z[1] * x[0])

    case = weir.Case().add(("v", ["u", "w"]), [1, 2]).set((2, 2), 9).add("u", 1)
    (result,) = system.what_if(case, report={"entries": ["u", 1, "w"]})
    expected = np.linalg.solve(A + [[0, 0, 0], [1, 0, 2], [0, 0, 6]], b + [1, 0, 0])
    assert_allclose(values(result.outputs), expected)


def test_plain_system_answers_cases_and_can_get_outputs(backend: Backend) -> None:
    system = backend.live(NONSYMMETRIC, [1, 2, 3])
    (result,) = system.what_if(weir.Case().add(2, 10), report={"largest_moves": 1})
    assert result.outputs["2"].value == pytest.approx(np.linalg.solve(NONSYMMETRIC, [1, 2, 13])[2])
    system.set_outputs([weir.Output("sum", dict.fromkeys(range(3), 1))])
    system.update(b=[0, 2, 3])
    assert system.outputs["sum"].value == pytest.approx(np.linalg.solve(NONSYMMETRIC, [0, 2, 3]).sum())
    system.set_outputs([])
    assert list(system.outputs) == []


def test_sensitivities_match_finite_differences(grid: weir.Live) -> None:
    found = grid.sensitivities("L2", largest=2)
    step = 1e-7
    output = NAMES.index("L2")

    def difference_quotient(changed: EdgeTable) -> float:
        return (changed.flows()[output] - GRID.flows()[output]) / step

    by_node = {}
    for node, label in enumerate(LABELS):
        by_node[label] = difference_quotient(GRID.changed("injection", node, GRID.injection[node] + step))

    by_edge = {}
    for edge, name in enumerate(NAMES):
        scaled = GRID.changed("weight", edge, GRID.weight[edge] * (1 + step))
        scaled = scaled.changed("offset", edge, GRID.offset[edge] * (1 + step))
        by_edge[name] = difference_quotient(scaled)

    for derivatives, expected in ((found.b, by_node), (found.edges, by_edge)):
        assert derivatives == pytest.approx({name: expected[name] for name in derivatives}, abs=1e-6)
        two_largest = sorted(map(abs, expected.values()), reverse=True)[:2]
        assert_allclose(np.abs([*derivatives.values()]), two_largest, atol=1e-6)


def test_watch_reports_crossings_with_a_dead_band(backend: Backend) -> None:
    line = backend.network([0, 1], [None, None], 1, [0.5, 0], limit=1, edge_names=["limits", "other"])
    with pytest.raises(weir.errors.InvalidOption):
        line.watch("other", dead_band=0.25)

    with line.watch(dead_band=0.25) as alerts, line.watch("limits") as readings, ThreadPoolExecutor(1) as thread:
        assert not next(alerts)
        assert next(readings)["limits"].value == pytest.approx(0.5)

        waiting = thread.submit(next, alerts)
        line.set(0, 2)
        assert {name: alert.state for name, alert in waiting.result(20).items()} == {"limits": "violated"}

        line.set([0, 1], [0.875, -3])
        assert {name: alert.state for name, alert in next(alerts).items()} == {"other": "violated"}

        line.set(0, 0.25)
        assert {name: alert.state for name, alert in next(alerts).items()} == {"limits": "within"}
        assert next(reading for reading in readings if reading.version == 3)["limits"].value == pytest.approx(0.25)

        waiting = thread.submit(list, alerts)
        line.close()
        assert waiting.result(20) == []


def test_watch_reports_what_changed_while_it_was_disconnected(server: weir.server.Server) -> None:
    line = server.network([0, 1, 2], [None] * 3, 1, [2, 2, 0], limit=1)
    with line.watch() as alerts:
        assert list(next(alerts)) == ["0", "1"]
        alerts._source._connection.close()
        line.set([1, 2], [0, 2])
        assert {name: alert.state for name, alert in next(alerts).items()} == {"1": "within", "2": "violated"}


@pytest.mark.server
def test_watch_warns_while_the_server_lacks_memory(
    monkeypatch: pytest.MonkeyPatch, request: pytest.FixtureRequest
) -> None:
    monkeypatch.setenv("WEIR_MAX_REQUEST_MEMORY", "1760KiB")
    server = request.getfixturevalue("server")
    names = [f"{edge:0250}" for edge in range(1_000)]
    star = server.network([0] * 1_000, [None] * 1_000, 1, [0], limit=[1] + [3] * 999, edge_names=names)
    with star.watch() as alerts, warnings.catch_warnings():
        assert not next(alerts)
        # A frame with all edges does not fit. Only the warning reduces the load.
        warnings.simplefilter("always")
        warnings.showwarning = lambda *_: star.set(0, 2_000)
        star.set(0, 4_000)
        states = {}
        while [name for name in states if states[name] == "violated"] != names[:1]:
            states |= {name: output.state for name, output in next(alerts).items()}


def test_unknown_names_have_the_closest_match_and_change_nothing(grid: weir.Live) -> None:
    for closest, call in [
        ("spur", lambda: grid.outputs["spurr"]),
        ("spur", lambda: grid.outputs[[0, "spurr"]]),
        ("spur", lambda: grid.set_edge(["L1", "spurr"], weight=0)),
        ("spur", lambda: grid.set_limits("spurr", limit=1)),
        ("spur", lambda: grid.sensitivities("spurr")),
        ("spur", lambda: grid.what_if("each_edge", report={"outputs": ["spurr"]})),
        ("spur", lambda: next(grid.watch("spurr"))),
        ("north", lambda: grid.add(["south", "nort"], 1)),
        ("north", lambda: grid.set_outputs([weir.Output("y", {"nort": 1})])),
    ]:
        with pytest.raises(weir.errors.UnknownName) as caught:
            call()
        assert caught.value.closest == closest
        assert str(caught.value).count("did you mean") == 1

    for call in (lambda: grid.add((1, 1), 1), lambda: grid.update(np.eye(6)), lambda: grid.replace([[1]], [1])):
        with pytest.raises(weir.errors.InvalidSystem):
            call()
    assert grid.outputs[:].version == 0


def test_invalid_definitions_are_rejected(backend: Backend) -> None:
    valid = {"from_": [0, 1], "to": [1, None], "weight": 1, "b": [1, 0]}
    for invalid in [
        {"to": [1]},
        {"to": [1, -1]},
        {"to": [1, 2]},
        {"to": [1.0, None]},
        {"weight": [1, np.nan]},
        {"limit": 1, "max": 1},
        {"limit": -1},
        {"max": -np.inf},
        {"ground": 2},
        {"labels": ["a", "a"]},
        {"labels": [1, 2]},
    ]:
        with pytest.raises(weir.errors.InvalidSystem):
            backend.network(**valid | invalid)

    with pytest.raises(weir.errors.InvalidSystem):
        backend.live([[1j]], [1], labels=["a"])

    for cases, report in (("all", "limits"), ("each_edge", "all"), ("each_edge", {"largest_moves": 0})):
        with pytest.raises(weir.errors.InvalidOption):
            backend.network(**valid).what_if(cases, report=report)
    with pytest.raises(weir.errors.InvalidOption):
        backend.live([[2]], [1]).what_if("each_edge")


@pytest.mark.server
def test_named_network_is_opened_with_its_labels(tmp_path: Path) -> None:
    process, url = start_server(str(tmp_path))
    try:
        GRID.open(weir.connect(url), name="grid", labels=LABELS, edge_names=NAMES).close()
        grid = weir.connect(url).open("grid")
        grid.set("far", -1)
        assert_allclose(values(grid.outputs[:]), GRID.changed("injection", 4, -1).flows(), atol=1e-7)
    finally:
        process.kill()
        process.wait()


def test_response_without_its_final_line_is_an_error() -> None:
    started = b'{"type":"what_if_started","system_version":0,"base_violations":0,"base_undetermined":0,"cases":1}'
    case = b'{"type":"case","index":0}'
    ended = b'{"type":"what_if_ended","cases":1}'
    assert parse_what_if([started, case, ended]).case(0)["index"] == 0
    for incomplete in ([], [started], [started, case], [started, case, ended[:-1]], [started, ended]):
        with pytest.raises(ConnectionLost):
            parse_what_if(incomplete)


@pytest.mark.posix
def test_ctrl_c_interrupts_screening(backend: Backend) -> None:
    nodes = np.arange(20_000)
    ring = backend.network(np.tile(nodes, 3), np.tile(np.roll(nodes, 1), 3), 1, np.ones(len(nodes)), ground=0, limit=1)
    # The timer can fire only if the GIL is released. Screening 60,000 outages of this ring takes many seconds.
    timer = threading.Timer(0.3, os.kill, (os.getpid(), signal.SIGINT))
    with pytest.raises(KeyboardInterrupt):
        timer.start()
        ring.what_if("each_edge")
    assert ring.what_if(weir.Case()).failed == 0


def test_results_convert_to_pandas(grid: weir.Live) -> None:
    assert_allclose(grid.outputs.to_pandas().value[NAMES], GRID.flows(), atol=1e-9)
    results = grid.what_if("each_edge")
    assert results.to_pandas().loc[("L2", "L1"), "value"] == pytest.approx(GRID.changed("weight", 1, 0).flows()[0])
    assert results.summary().island_count.to_dict() == dict(zip(NAMES, [0, 0, 0, 0, 1, 1, 1]))
    assert results.summary().imbalance["spur"] == pytest.approx(GRID.injection[3:5].sum())
    assert results.summary().worst_loading["L2"] == results["L2"].outputs["L1"].loading
    assert grid.what_if([]).to_pandas().empty
    found = grid.sensitivities("L2")
    assert found.to_pandas()["b", "north"] == found.b["north"]


def test_networkx_graph_has_its_effective_resistance(backend: Backend) -> None:
    import networkx

    graph = networkx.MultiGraph(networkx.grid_2d_graph(3, 3))
    graph.add_edge((0, 0), (0, 1), weight=3, name="bypass", limit=0.1)
    graph.nodes[2, 2]["injection"] = 1
    grid = weir.from_networkx(graph, ground=(0, 0), server=None if backend is weir else backend)
    resistance = np.linalg.inv(networkx.laplacian_matrix(graph).toarray()[1:, 1:])[-1, -1]
    assert grid.entries("(2, 2)")[0] == pytest.approx(resistance)
    assert grid.outputs["bypass"].state == "violated"
    assert grid.outputs["bypass"].value == pytest.approx(3 * grid.outputs["(0, 0)-(0, 1)-0"].value)


def test_networkx_attributes_must_exist_and_integer_nodes_are_labels() -> None:
    import networkx

    for argument in ("weight", "b", "offset", "limit", "edge_name"):
        with pytest.raises(weir.errors.UnknownName):
            weir.from_networkx(networkx.path_graph(3), ground=0, **{argument: "susceptance"})
    path = weir.from_networkx(networkx.path_graph([1, 2, 3]), ground=1)
    path.add("2", -1)
    assert_allclose(values(path.outputs[:]), [1, 0], atol=1e-9)


def test_networkx_integer_that_could_be_a_node_or_an_index_is_rejected(backend: Backend) -> None:
    import networkx

    graph = networkx.path_graph([1, 2, 3])
    networkx.set_edge_attributes(graph, {(1, 2): 1, (2, 3): 2}, "name")
    server = None if backend is weir else backend
    path = weir.from_networkx(graph, ground=1, server=server)
    for call in [
        lambda: path.add(2, -5),
        lambda: path.set(np.array([0, 2]), -5),
        lambda: path.add(["3", 2], -5),
        lambda: path.entries(np.int32(1)),
        lambda: path.states([2]),
        lambda: path.what_if(weir.Case().add(2, -5)),
        lambda: path.what_if(weir.Case().set(2, -5)),
        lambda: path.what_if("each_edge", report={"entries": [2]}),
        lambda: path.set_outputs([weir.Output("level", {2: 1})]),
        lambda: weir.from_networkx(graph, ground=1, server=server, outputs=[weir.Output("level", {2: 1})]),
        lambda: path.outputs[1],
        lambda: path.sensitivities(1),
        lambda: path.set_edge(1, weight=2),
        lambda: path.set_limits(1, limit=2),
        lambda: path.remove_edge(1),
        lambda: path.what_if(weir.Case().set_edge(1, weight=2)),
    ]:
        with pytest.raises(weir.errors.InvalidSystem, match="could mean"):
            call()
    assert path.version == 0

    path.set(slice(1, None), [-5, 0])
    path.set_edge((1, 2), weight=2)
    assert_allclose(path.x, [0, -2.5, -2.5])


def test_networkx_integer_is_accepted_while_it_is_the_index_of_its_node(backend: Backend) -> None:
    import networkx

    path = weir.from_networkx(networkx.path_graph(3), ground=0, server=None if backend is weir else backend)
    path.add(2, -5)
    assert_allclose(path.entries([1, 2]), [-5, -10])

    path.remove_node("2")
    path.add_node(["spur", "2"])
    with pytest.raises(weir.errors.InvalidSystem, match="could mean"):
        path.add(2, -5)


def test_outputs_are_selected_by_a_name_a_list_or_a_full_slice(grid: weir.Live) -> None:
    assert list(grid.outputs[:]) == list(NAMES)
    assert list(grid.outputs[["L2", 0]]) == ["L2", "L1"]
    assert grid.outputs[["L2"]]["L2"].value == grid.outputs["L2"].value
    with pytest.raises(weir.errors.InvalidSystem):
        grid.outputs[1:]


def test_a_case_that_changes_devices_needs_a_grid(grid: weir.Live) -> None:
    with pytest.raises(weir.errors.InvalidOption):
        grid.what_if(weir.Case().outage("L1"))


def test_another_thread_stops_the_states(grid: weir.Live) -> None:
    states = grid.states()
    next(states)
    threading.Thread(target=states.stop).start()
    assert all(state.version == 0 for state in states)


@pytest.mark.parametrize("method", ["states", "watch"])
def test_a_watch_keeps_its_system_open(backend: Backend, method: str) -> None:
    watch = getattr(backend.network([0, 1], [1, 2], [1, 1], [1, 0, 0], ground=2, limit=0.5), method)()
    gc.collect()
    assert next(watch).version == 0


def test_a_stopped_watch_is_released_and_yields_nothing(grid: weir.Live) -> None:
    with grid.states() as states:
        generator = weakref.ref(states._changes)
        next(states)
        for _ in range(5):
            grid.add(1, 1.0)
            assert grid.x.size
        next(states)
    assert generator() is None
    assert list(states) == []


@pytest.mark.parametrize("name", ["", ()])
def test_an_empty_name_is_not_an_output(grid: weir.Live, name: Any) -> None:
    with pytest.raises(weir.errors.UnknownName):
        grid.outputs[name]


def test_mapping_is_not_read_as_its_keys(grid: weir.Live) -> None:
    for call in (
        grid.set_limits,
        lambda given: grid.outputs[given],
        grid.watch,
        lambda given: grid.set_edge(given, weight=0),
        lambda given: grid.add(given, 1),
        lambda given: weir.Case().set_edge(given, weight=0),
        lambda given: weir.Case().add(given, 1),
    ):
        with pytest.raises(weir.errors.InvalidSystem):
            call({"L1": 100})
    assert grid.outputs["L1"].max == LIMITS[0]


def test_screening_reports_limits_that_it_cannot_check(grid: weir.Live) -> None:
    assert grid.what_if("each_edge").base_undetermined == 0
    grid.set_edge("spur", weight=0)
    with pytest.warns(weir.WeirWarning):
        results = grid.what_if("each_edge")
    assert results.base_undetermined == 1
    assert "not checked" in repr(results)


def test_violations_that_were_not_counted_are_none(grid: weir.Live) -> None:
    results = grid.what_if("each_edge", report={"outputs": "all"})
    assert results.with_violations is None
    assert results["L2"].violations is None
    assert results.summary().violations.isna().all()
    assert "violations 0" not in str(results["L2"])
    with pytest.raises(weir.errors.InvalidOption):
        results.worst()
    failed, harmless = grid.what_if([weir.Case().set_edge("spurr", weight=0), weir.Case()])
    assert (failed.violations, harmless.violations) == (None, 0)


def test_values_that_were_not_requested_name_the_argument(grid: weir.Live) -> None:
    with pytest.raises(KeyError, match="largest="):
        grid.sensitivities("L2", largest=1).b["slack"]
    with pytest.raises(KeyError, match="report="):
        grid.what_if("each_edge")["L2"].outputs["L4"]


def test_edges_are_readable(grid: weir.Live) -> None:
    grid.set_edge("L2", weight=0)
    edges = grid.read_edges()
    assert list(edges) == NAMES
    assert edges["L2"] == ("L2", "slack", "north", 0, 0, 0, -1.2, 1.2)
    assert edges["tail"] == weir.Edge("tail", "east", "far", 3, 0, 0.05, -1, 1)


def test_optional_packages_are_not_imported() -> None:
    program = """if True:
        import sys, weir
        assert not {"pandas", "networkx", "pandapower"} & set(sys.modules)
    """
    subprocess.run([sys.executable, "-c", program], check=True)


def test_asyncio_has_networks() -> None:
    async def main() -> Any:
        async with weir.aio.network([0], [None], 1, [0.5], limit=1) as line:
            async for alerts in line.watch():
                if alerts:
                    return alerts["0"].state, (await line.what_if("each_edge")).with_islands
                await line.set(0, 2)

    assert asyncio.run(main()) == ("violated", 1)


def test_shift_changes_in_a_case_and_live(backend: Backend) -> None:
    grid = backend.network([0, 0, 0], [1, 1, 1], 100.0, [0, -90], ground=0, edge_names=["out", "shifter", "line"])
    case = weir.Case().set_edge("out", weight=0).set_edge("shifter", shift=0.2)
    assert grid.what_if(case, report={"outputs": ["line"]})[0].outputs["line"].value == pytest.approx(45 + 20 / 2)
    grid.set_edge("shifter", shift=0.3)
    assert grid.outputs["line"].value == pytest.approx(30 + 30 / 3)
    assert grid.read_edges()["shifter"].shift == 0.3
    with pytest.raises(weir.errors.UnknownName, match="add_edge"):
        grid.set_edge("new", weight=1)
