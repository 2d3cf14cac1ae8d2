"""Live PageRank, compared with NetworkX."""

import copy
import pickle
import random
from concurrent.futures import ThreadPoolExecutor
from typing import Any

import networkx as nx
import numpy as np
import pandas as pd
import pytest

import weir

# Several tests give weights to nodes that they add later.
pytestmark = pytest.mark.filterwarnings("ignore:.*these nodes are not in the graph")

ROWS = [(0, 1, 2), (1, 2, 1), (0, 2, 5), (2, 3, 1)]
FOLLOWERS = [("ann", "bob"), ("bob", "cy"), ("bob", "ann")]
MISSPELLED_SEEDS = {"ann": 1, "bbo": 1}


def assert_matches(ranks: weir.types.PageRank, graph: Any, **arguments: Any) -> None:
    expected = nx.pagerank(graph, tol=1e-15, max_iter=2_000, **arguments)
    assert set(ranks) == set(graph)
    assert len(ranks) == len(graph)
    assert list(ranks.values()) == ranks.to_numpy().tolist()
    assert max(abs(ranks[node] - rank) for node, rank in expected.items()) <= ranks.error_bound < 1e-5


@pytest.mark.parametrize("kind", [nx.Graph, nx.DiGraph, nx.MultiGraph, nx.MultiDiGraph])
@pytest.mark.parametrize(
    "arguments",
    [{}, {"personalization": {0: 1, 33: 2}, "weight": None}, {"alpha": 0.5, "dangling": {0: 1, 5: 3, 34: 1}}],
)
def test_random_changes_match_networkx(kind: Any, arguments: dict[str, Any]) -> None:
    rng = random.Random(1)
    graph = kind(nx.gnm_random_graph(25, 40, seed=1, directed=True))
    ranks = weir.pagerank(graph, **arguments)

    for _ in range(150):
        u = rng.randrange(1, 40)
        v = rng.randrange(40)
        weight = rng.choice([0, 0.1, 1, 7])
        action = rng.random()
        edge = rng.choice(list(graph.edges()))

        for target in (graph, ranks):
            if action < 0.2 and u in target:
                target.remove_node(u)
            elif action < 0.2:
                target.add_node(u)
            elif action < 0.3:
                target.remove_edge(*edge)
            elif action < 0.5:
                target.add_edges_from([edge, (u, v), (v, v)])
            else:
                target.add_edge(u, v, weight=weight)
        assert_matches(ranks, graph, **arguments)

    assert_matches(pickle.loads(pickle.dumps(ranks)), graph, **arguments)
    assert_matches(weir.pagerank(graph, nstart=ranks, **arguments), graph, **arguments)


def test_threads_change_a_large_graph() -> None:
    graph = nx.gnm_random_graph(3_000, 15_000, seed=1, directed=True)
    ranks = weir.pagerank(graph)

    def replace(target: Any, node: int) -> Any:
        target.remove_node(node)
        target.add_edges_from([(str(node), 2_000), (1_000 + node, str(node))])
        return target[str(node)]

    with ThreadPoolExecutor(4) as pool:
        assert min(pool.map(replace, [ranks] * 100, range(100))) > 0
    for node in range(100):
        replace(graph, node)
    assert_matches(ranks, graph)


def test_graph_can_be_rows_an_array_or_columns() -> None:
    graph = nx.DiGraph()
    graph.add_weighted_edges_from(ROWS)
    array = np.array(ROWS)
    for edges in ROWS, array, tuple(array.T):
        assert_matches(weir.pagerank(edges), graph)


def test_graph_can_start_empty() -> None:
    ranks = weir.pagerank([])
    assert dict(ranks) == {}
    assert ranks.top().nodes == ()

    graph = nx.DiGraph()
    graph.add_weighted_edges_from(ROWS)
    ranks.add_edges_from(ROWS)
    assert_matches(ranks, graph)


def test_top_does_not_prove_a_tie() -> None:
    ranks = weir.pagerank(nx.path_graph(3))
    tops = [ranks.top(count) for count in (1, 2, 5)]
    assert [(top.set_is_proven, top.order_is_proven) for top in tops] == [(True, True), (False, False), (True, False)]
    assert dict(tops[0]) == {1: pytest.approx(18 / 37)}


def test_rejected_change_is_not_applied() -> None:
    graph = nx.path_graph(3)
    ranks = weir.pagerank(graph, personalization={0: 1})
    for error, change, items in [
        (weir.errors.UnknownName, ranks.remove_nodes_from, [1, 9]),
        (weir.errors.UnknownName, ranks.remove_edges_from, [(0, 1), (0, 2)]),
        (weir.errors.InvalidSystem, ranks.remove_nodes_from, [1, 0]),
        (weir.errors.InvalidSystem, ranks.add_nodes_from, [9, 1]),
        (weir.errors.InvalidSystem, ranks.add_edges_from, [(0, 9), (0, 2, -1)]),
        (weir.errors.InvalidSystem, ranks.add_edges_from, [(0, 9), 2]),
    ]:
        with pytest.raises(error):
            change(items)
        assert_matches(ranks, graph, personalization={0: 1})


def test_copy_is_independent_and_can_become_dense() -> None:
    ranks = weir.pagerank(nx.MultiGraph([(0, 1)]))
    dense = nx.complete_graph(80, nx.MultiGraph)
    other = copy.copy(ranks)
    other.add_edges_from(list(dense.edges())[1:])
    assert_matches(other, dense)
    assert_matches(ranks, nx.path_graph(2))


def test_multigraph_rejects_a_number_that_may_be_a_key_or_a_weight() -> None:
    ranks = weir.pagerank(nx.MultiGraph([(0, 1)]))
    with pytest.raises(weir.errors.InvalidSystem):
        ranks.add_edges_from(nx.complete_graph(3, nx.MultiGraph).edges(keys=True))
    assert_matches(ranks, nx.path_graph(2))


@pytest.mark.parametrize("kind", [nx.Graph, nx.DiGraph, nx.MultiGraph, nx.MultiDiGraph])
@pytest.mark.parametrize("arguments", [{}, {"personalization": {0: 1, 210: 2}, "dangling": {0: 1, 5: 3, 205: 1}}])
def test_tables_of_any_size_match_networkx(kind: Any, arguments: dict[str, Any]) -> None:
    rng = np.random.default_rng(1)
    graph = kind(nx.gnm_random_graph(200, 300, seed=1, directed=True))
    ranks = weir.pagerank(graph, **arguments)

    for step, size in enumerate([1, 4, 4, 8, 150] * 5):
        ends = rng.integers(rng.choice([6, 200 + 5 * step]), size=(2, size))
        weights = rng.choice([0, 0.5, 7], size)
        if step % 3:
            ranks.add_edges_from((*ends, weights))
            graph.add_weighted_edges_from(zip(*ends.tolist(), weights))
        else:
            ranks.add_edges_from(ends.T)
            graph.add_edges_from(ends.T.tolist())

        for target in (graph, ranks):
            target.remove_edge(*ends[:, 0])
            target.remove_nodes_from({ends[1, -1]} - {0})
        assert_matches(ranks, graph, **arguments)


@pytest.mark.parametrize("kind", [nx.MultiGraph, nx.MultiDiGraph])
def test_keys_of_parallel_edges_match_networkx(kind: Any) -> None:
    rng = random.Random(1)
    graph = kind([(0, 1, "a", {"weight": 3}), (0, 1, 2, {}), (0, 1), (1, 2), (1, 2)])
    ranks = weir.pagerank(graph)

    for step in range(200):
        u, v = rng.choices(range(3), k=2)
        key = rng.choice([None, None, "a", 1, 4])
        graph.add_edge(u, v, key, weight=step)
        if key is None:
            ranks.add_edges_from(([u], [v], [step]))
        else:
            ranks.add_edge(u, v, step, key=key)

        u, v, key = rng.choice(list(graph.edges))
        graph.edges[u, v, key]["weight"] = step / 2
        ranks.set_weight(u, v, step / 2, key=key)

        for target in (graph, ranks):
            if step % 50 == 25:
                target.remove_node(u)
            elif step % 2:
                target.remove_edges_from([(u, v, key)])

        for u, v, key, weight in graph.edges(keys=True, data="weight", default=1):
            assert ranks.get_weight(u, v, key=key) == weight

    assert_matches(ranks, graph)


@pytest.mark.parametrize(("kind", "repeated", "total"), [(nx.Graph, "add", 5), (nx.MultiGraph, "replace", 4)])
def test_option_overrides_the_rule_for_repeated_edges(kind: Any, repeated: Any, total: float) -> None:
    ranks = weir.pagerank(nx.path_graph(3, kind), repeated=repeated)
    ranks.add_edge(0, 1, 4)
    assert ranks.get_weight(1, 0) == total

    ranks.set_weight(1, 0, 2)
    assert_matches(ranks, nx.Graph([(0, 1, {"weight": 2}), (1, 2)]))

    ranks.remove_edge(0, 1)
    assert not ranks.has_edge(1, 0)


def test_rejected_weight_key_or_personalization_is_not_applied() -> None:
    graph = nx.path_graph(3)
    ranks = weir.pagerank(graph)
    for error, change in [
        (weir.errors.UnknownName, lambda: ranks.set_weight(0, 2, 1)),
        (weir.errors.UnknownName, lambda: ranks.remove_edge(0, 1, "key")),
        (weir.errors.InvalidOption, lambda: ranks.add_edge(0, 9, key="key")),
        (weir.errors.InvalidSystem, lambda: ranks.set_weight(0, 1, -1)),
        (weir.errors.InvalidSystem, lambda: ranks.add_edges_from(([0, 0], [9, 2], [1, -1]))),
        (weir.errors.InvalidSystem, lambda: ranks.set_personalization({9: 1})),
    ]:
        with pytest.raises(error):
            change()
        assert_matches(ranks, graph)


@pytest.mark.parametrize("dangling", [None, {3: 1}])
def test_new_personalization_matches_networkx(dangling: Any) -> None:
    graph = nx.gnm_random_graph(1_000, 3_000, seed=1, directed=True)
    ranks = weir.pagerank(graph, dangling=dangling)
    for step, seeds in enumerate([{0: 1, "new 0": 2}, {5: 1e90}, {7: 1e-90}, None, {1: 1, 2: 0}]):
        ranks.set_personalization(seeds)
        assert_matches(ranks, graph, personalization=seeds, dangling=dangling)
        for target in (graph, ranks):
            target.add_edge(f"new {step}", step)
        assert_matches(ranks, graph, personalization=seeds, dangling=dangling)


def test_threads_grow_the_graph() -> None:
    ranks = weir.pagerank([])

    def extend(node: int) -> float:
        ranks.add_edge(node, node + 1)
        return ranks[node]

    with ThreadPoolExecutor(4) as pool:
        assert min(pool.map(extend, range(300))) > 0
    assert_matches(ranks, nx.path_graph(301, nx.DiGraph))


def test_state_stays_bounded_while_nodes_and_edges_come_and_go() -> None:
    rng = random.Random(1)
    graph = nx.cycle_graph(200, nx.MultiDiGraph)
    ranks = weir.pagerank(graph)

    sizes = []
    for step in range(2_000):
        u, v = rng.sample(range(200), 2)
        ranks.add_edges_from([(u, v), (u, str(step), "key", {}), (str(step), v)])
        ranks.remove_edge(u, v)
        ranks.remove_node(str(step))
        if step % 200 == 0:
            sizes.append(len(pickle.dumps(ranks)))

    assert max(sizes) < 1.3 * sizes[0]
    assert_matches(ranks, graph)


@pytest.mark.parametrize("convert", [dict, pd.Series])
@pytest.mark.parametrize("option", ["personalization", "dangling"])
def test_unknown_seed_is_reported_and_ignored_as_in_networkx(option: str, convert: Any) -> None:
    graph = nx.DiGraph(FOLLOWERS)
    with pytest.warns(weir.WeirWarning, match=f"{option}.*'bbo'"):
        ranks = weir.pagerank(graph, **{option: convert(MISSPELLED_SEEDS)})
    assert_matches(pickle.loads(pickle.dumps(ranks)), graph, **{option: MISSPELLED_SEEDS})

    with pytest.warns(weir.WeirWarning, match="'bbo'"):
        weir.pagerank([], **{option: convert(MISSPELLED_SEEDS)})


@pytest.mark.parametrize("convert", [dict, pd.Series])
@pytest.mark.parametrize("option", ["personalization", "dangling"])
def test_seeds_that_are_all_unknown_are_rejected(option: str, convert: Any) -> None:
    with pytest.raises(weir.errors.InvalidSystem, match="'bbo'"):
        weir.pagerank(nx.DiGraph(FOLLOWERS), **{option: convert({"bbo": 1})})


@pytest.mark.parametrize("convert", [dict, pd.Series])
def test_unknown_seed_in_a_new_personalization_is_reported_and_ignored(convert: Any) -> None:
    graph = nx.DiGraph(FOLLOWERS)
    ranks = weir.pagerank(graph, personalization=convert({"ann": 1}))
    with pytest.warns(weir.WeirWarning, match="'bbo'"):
        ranks.set_personalization(convert(MISSPELLED_SEEDS))
    assert_matches(ranks, graph, personalization=MISSPELLED_SEEDS)
