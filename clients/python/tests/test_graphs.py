"""Adding and removing nodes and edges, and the conventions of NetworkX and pandas."""

import io
import pickle
import random

import networkx as nx
import numpy as np
import pandas as pd
import pytest
from numpy.testing import assert_allclose

import weir
from helpers import Backend
from weir._remote.npy import NPZ


def test_changed_graph_has_the_potentials_of_its_laplacian(backend: Backend) -> None:
    rng = random.Random(1)
    graph = nx.star_graph(["ground", *"abc"])
    grid = weir.from_networkx(graph, ground="ground", server=None if backend is weir else backend)
    grid.set(list("abc"), 1)

    for step in range(100):
        node = f"n{step}"
        old, neighbor = rng.sample(list(graph)[1:], 2)
        graph.add_edges_from([(node, "ground"), (node, neighbor)], weight=2)
        grid.add_node(node, 1)
        grid.add_edge(node, ["ground", neighbor, old], 2)
        grid.remove_edge((node, old))
        if step % 2:
            graph.remove_node(old)
            grid.remove_node(old)

        expected = np.linalg.solve(nx.laplacian_matrix(graph).toarray()[1:, 1:], np.ones(len(graph) - 1))
        assert_allclose(grid.entries(list(graph)[1:], accuracy=1e-7), expected, 1e-6)

    copy = pickle.loads(pickle.dumps(grid)) if backend is weir else backend.open(grid.session_id)
    assert copy.labels == grid.labels
    assert len(grid.what_if("each_edge")) == graph.number_of_edges()
    assert_allclose(copy.x, grid.x, atol=1e-7)


def test_subscribers_follow_names_and_not_positions() -> None:
    grid = weir.network(["a", "b"], [None, None], 1, [2, 1], labels=["a", "b"], limit=1.5)
    states = grid.states("a")
    watch = grid.watch()
    assert next(states).x[0] == pytest.approx(2)
    assert list(next(watch)) == ["0"]
    grid.remove_node("a")
    grid.add_node("c", 5)
    grid.add_edge("c", None, name="new", limit=1.5)
    assert grid.labels == ("c", "b")
    assert np.isnan(next(states).x[0])
    assert list(next(watch)) == ["new", "0"]


def test_rejected_structural_update_changes_nothing(backend: Backend) -> None:
    server = None if backend is weir else backend
    grid = weir.from_networkx(nx.path_graph("abc"), server=server, ground="a", outputs=[weir.Output("y", {"c": 1})])
    for error, call in [
        (weir.errors.InvalidSystem, lambda: grid.add_node(["z", "b"])),
        (weir.errors.InvalidSystem, lambda: grid.remove_node(["b", "b"])),
        (weir.errors.InvalidSystem, lambda: grid.remove_node(["b", "c"])),
        (weir.errors.InvalidSystem, lambda: grid.add_edge("b", "c")),
        (weir.errors.UnknownName, lambda: grid.add_edge("a", ["c", "z"])),
        (weir.errors.UnknownName, lambda: grid.remove_edge([("a", "b"), ("a", "c")])),
    ]:
        with pytest.raises(error):
            call()
    assert (grid.labels, list(grid.read_edges()), grid.outputs[:].version) == (tuple("abc"), ["a-b", "b-c"], 0)


def test_networkx_conventions_hold(backend: Backend) -> None:
    graph = nx.Graph()
    graph.add_edges_from([(0, 1), (1, 1), (1, 2), (0, 2)], name="High Street", weight=5)
    graph.nodes[2]["injection"] = 1
    grid = weir.from_networkx(graph, ground=0, weight=None, server=None if backend is weir else backend)
    assert grid.what_if("each_edge", report={"outputs": (0, 2)})["1-1"].outputs["0-2"].value == pytest.approx(-2 / 3)
    grid.set_edge((0, 2), weight=0)
    assert_allclose(grid.x, [0, 1, 2], atol=1e-9)


def test_edge_between_grounded_nodes_has_no_flow(backend: Backend) -> None:
    grid = backend.network([0, 0, 1], [1, 2, 2], 1.0, [0, 0, -4], ground=[0, 1])
    assert_allclose([grid.outputs[edge].value for edge in range(3)], [0, 2, 2], atol=1e-9)
    assert grid.what_if("each_edge").failed == 0


def test_series_is_aligned_by_its_index(backend: Backend) -> None:
    b = pd.Series({"y": 2.0, "x": 1.0})
    labels = ["x", "y"]
    for system in backend.live(np.eye(2), b, labels=labels), backend.network(labels, [None] * 2, 1, b, labels=labels):
        assert_allclose([system.x, system.solve(b)], [[1, 2]] * 2)
        system.update(b=2 * b)
        system.add(slice(None), b)
        assert_allclose(system.x, [3, 6])
        with pytest.raises(weir.errors.InvalidSystem):
            system.update(b=b.rename({"x": "z"}))


def test_suggestion_never_has_another_number() -> None:
    system = weir.live([[1]], [1], labels=["bus 190"])
    for label, closest in (("bus 120", None), ("Bus190", "bus 190")):
        with pytest.raises(weir.errors.UnknownName) as caught:
            system.add(label, 1)
        assert caught.value.closest == closest


def test_ambiguous_pandas_index_is_rejected() -> None:
    system = weir.live(np.eye(2), [0, 0], labels=["0", "1"])
    values = pd.Series({"1": 5.0, "0": 2.0})
    assert_allclose(system.solve(values.to_frame()), [[2], [5]])
    for call in (
        lambda: system.set(["1", "0"], pd.Series([10, 20])),
        lambda: system.update(b=pd.Series({"0": 1, "1": 1, "z": 1})),
        lambda: weir.Case().set([0, 1], values),
    ):
        with pytest.raises(weir.errors.InvalidSystem):
            call()


def test_pair_of_tuple_nodes_names_an_edge_everywhere() -> None:
    grid = weir.from_networkx(nx.grid_2d_graph(2, 2), ground=(0, 0))
    pair = ((0, 1), (1, 0))
    grid.add_edge(*pair, pd.Series({pair: 3}))
    found = grid.outputs[:][pair], grid.what_if("each_edge")[pair], next(grid.watch(pair))[pair]
    assert [grid.read_edges()[item.name].weight for item in found] == [3] * 3


def test_pair_names_an_edge_whatever_its_name(backend: Backend) -> None:
    grid = backend.network(["a", "b"], ["b", "c"], 1, [0, 2, 0], ground={"a": 1, "c": 1}, labels=list("abc"))
    grid.set_edge(("b", "a"), weight=3)
    assert grid.outputs["a", "b"].value == pytest.approx(-1.5)
    assert grid.x == pytest.approx([1, 1.5, 1])
    assert (grid.version, list(grid.b)) == (1, [0, 2, 0])
    assert grid.method != "hybrid"
    with pytest.raises(weir.errors.UnknownName):
        grid.outputs["b", "a"]


def test_label_keeps_its_meaning_when_another_client_moves_it(server: weir.server.Server) -> None:
    system = server.live(np.eye(2), [1, 2], labels=["7", "a,b"])
    other = server.open(system.session_id)
    states = system.states(["7"])
    assert system.entries("7")[0] == pytest.approx(1) == next(state for state in states if state.converged).x[0]

    other.remove_node("7")
    assert np.isnan(next(state for state in states if state.version == 1).x[0])

    other.add_node(["new", "7"], [3, 4])
    other.set((["new", "7"], ["new", "7"]), 1)
    system.add("7", 1)
    assert next(state for state in states if state.converged and state.version == 4).x[0] == pytest.approx(5)

    system.report("meter", "a,b", 6)
    with pytest.raises(weir.errors.InvalidSystem):
        other.remove_node("a,b")

    archive = io.BytesIO()
    np.savez(archive, delta_indices=["new"], delta_values=[0.5])
    server.request("POST", f"sessions/{system.session_id}/costs", [archive.getvalue()], NPZ).read()
    assert_allclose(system.entries(["7", "new", 1]), [5, 3.5, 6])


def test_downloaded_system_with_vacancies_can_be_uploaded(server: weir.server.Server) -> None:
    grid = weir.from_networkx(nx.cycle_graph("abcd"), ground="a", server=server, shift=0.5)
    grid.remove_node("c")
    target = f"sessions/{grid.session_id}/system"
    expected = grid.x
    server.request_json("PUT", target, server.request_json("GET", target))
    assert grid.labels == ("a", "b", "", "d")
    assert grid.x == pytest.approx(expected)
    assert expected.any()
    for method, resource in (("PUT", target), ("POST", "sessions")):
        with pytest.raises(weir.errors.InvalidSystem):
            server.request_json(method, resource, {"matrix": [[2]], "vector": [1], "labels": [""]})


@pytest.mark.server
def test_growth_beyond_the_memory_limit_is_rejected(
    monkeypatch: pytest.MonkeyPatch, request: pytest.FixtureRequest
) -> None:
    monkeypatch.setenv("WEIR_MAX_MEMORY", "30MiB")
    system = request.getfixturevalue("server").live([[1]], [1], labels=["a"])
    with pytest.raises(weir.errors.InvalidSystem, match="memory limit"):
        for step in range(30):
            system.add_node(labels := [f"{step}.{index}" for index in range(10_000)])
            system.set((labels, labels), 1)
    assert step > 1
    assert system.x[0] == pytest.approx(1)


def test_isolated_node_is_diagnosed_by_its_label(backend: Backend) -> None:
    grid = backend.network(["a"], [None], 1, [0], labels=["a"])
    grid.add_node((2, 2))
    with pytest.warns(weir.WeirWarning, match=r"x\[\(2, 2\)\]"):
        assert [part.labels for part in grid.undetermined] == [("(2, 2)",)]
    with pytest.raises(weir.errors.InvalidSystem, match="expected strings"):
        grid.add_edge(1, 0)
