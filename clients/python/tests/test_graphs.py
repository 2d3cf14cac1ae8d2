"""Adding and removing nodes and edges, and the conventions of NetworkX and pandas."""

import pickle
import random

import networkx as nx
import numpy as np
import pandas as pd
import pytest
import weir
from helpers import Backend
from numpy.testing import assert_allclose


def test_changed_graph_has_the_potentials_of_its_laplacian() -> None:
    rng, graph = random.Random(1), nx.star_graph(["ground", *"abc"])
    grid = weir.from_networkx(graph, ground="ground")
    grid.set(list("abc"), 1)
    for step in range(100):
        node, (old, neighbor) = f"n{step}", rng.sample(list(graph)[1:], 2)
        graph.add_edges_from([(node, "ground"), (node, neighbor)], weight=2)
        grid.add_node(node, 1)
        grid.add_edge(node, ["ground", neighbor, old], 2)
        grid.remove_edge((node, old))
        if step % 2:
            graph.remove_node(old)
            grid.remove_node(old)
        expected = np.linalg.solve(nx.laplacian_matrix(graph).toarray()[1:, 1:], np.ones(len(graph) - 1))
        assert_allclose(grid.entries(list(graph)[1:], accuracy=1e-7), expected, 1e-6)
    copy = pickle.loads(pickle.dumps(grid))
    assert copy.labels == grid.labels and len(grid.what_if("each_edge")) >= graph.number_of_edges()
    assert_allclose(copy.x, grid.x, atol=1e-7)


def test_subscribers_follow_names_and_not_positions() -> None:
    grid = weir.network(["a", "b"], [None, None], 1, [2, 1], labels=["a", "b"], limit=1.5)
    states, watch = grid.states("a"), grid.watch()
    assert next(states).x[0] == pytest.approx(2) and list(next(watch)) == ["0"]
    grid.remove_node("a")
    grid.add_node("c", 5)
    grid.add_edge("c", None, name="new", limit=1.5)
    assert grid.labels == ("c", "b") and np.isnan(next(states).x[0]) and list(next(watch)) == ["new", "0"]


def test_rejected_structural_update_changes_nothing() -> None:
    grid = weir.from_networkx(nx.path_graph("abc"), ground="a", outputs=[weir.Output("y", {"c": 1})])
    for error, call in [
        (weir.InvalidSystem, lambda: grid.add_node(["z", "b"])),
        (weir.InvalidSystem, lambda: grid.remove_node(["b", "a"])),
        (weir.InvalidSystem, lambda: grid.remove_node(["b", "c"])),
        (weir.InvalidSystem, lambda: grid.add_edge("b", "c")),
        (weir.UnknownName, lambda: grid.add_edge("a", ["c", "z"])),
        (weir.UnknownName, lambda: grid.remove_edge([("a", "b"), ("a", "c")])),
    ]:
        with pytest.raises(error):
            call()
    assert (grid.labels, list(grid.read_edges()), grid.read_outputs().version) == (tuple("abc"), ["a-b", "b-c"], 0)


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
    b, labels = pd.Series({"y": 2.0, "x": 1.0}), ["x", "y"]
    for system in backend.live(np.eye(2), b, labels=labels), backend.network(labels, [None] * 2, 1, b, labels=labels):
        assert_allclose([system.x, system.solve(b)], [[1, 2]] * 2)
        system.update(b=2 * b)
        system.add(slice(None), b)
        assert_allclose(system.x, [3, 6])
        with pytest.raises(weir.InvalidSystem):
            system.update(b=b.rename({"x": "z"}))


def test_suggestion_never_has_another_number() -> None:
    system = weir.live([[1]], [1], labels=["bus 190"])
    for label, closest in (("bus 120", None), ("Bus190", "bus 190")):
        with pytest.raises(weir.UnknownName) as caught:
            system.add(label, 1)
        assert caught.value.closest == closest


def test_ambiguous_pandas_index_is_rejected() -> None:
    system, values = weir.live(np.eye(2), [0, 0], labels=["0", "1"]), pd.Series({"1": 5.0, "0": 2.0})
    assert_allclose(system.solve(values.to_frame()), [[2], [5]])
    for call in (
        lambda: system.set(["1", "0"], pd.Series([10, 20])),
        lambda: system.update(b=pd.Series({"0": 1, "1": 1, "z": 1})),
        lambda: weir.Case().set([0, 1], values),
    ):
        with pytest.raises(weir.InvalidSystem):
            call()


def test_pair_of_tuple_nodes_names_an_edge_everywhere() -> None:
    grid, pair = weir.from_networkx(nx.grid_2d_graph(2, 2), ground=(0, 0)), ((0, 1), (1, 0))
    grid.add_edge(*pair, pd.Series({pair: 3}))
    found = grid.read_outputs()[pair], grid.what_if("each_edge")[pair], next(grid.watch(pair))[pair]
    assert [grid.read_edges()[item.name].weight for item in found] == [3] * 3
    with pytest.raises(weir.InvalidSystem):
        grid.remove_edge("ground:(0, 0)")
