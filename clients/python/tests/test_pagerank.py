"""Live PageRank, compared with NetworkX."""

import copy
import pickle
import random
from concurrent.futures import ThreadPoolExecutor
from typing import Any

import networkx as nx
import numpy as np
import pytest
import weir


def assert_matches(ranks: weir.PageRank, graph: Any, **arguments: Any) -> None:
    expected = nx.pagerank(graph, tol=1e-15, max_iter=2_000, **arguments)
    assert set(ranks) == set(graph) and len(ranks) == len(graph)
    assert list(ranks.values()) == ranks.to_numpy().tolist()
    assert max(abs(ranks[node] - rank) for node, rank in expected.items()) <= ranks.error_bound < 1e-5


@pytest.mark.parametrize("kind", [nx.Graph, nx.DiGraph, nx.MultiGraph, nx.MultiDiGraph])
@pytest.mark.parametrize(
    "arguments",
    [{}, {"personalization": {0: 1, 33: 2}, "weight": None}, {"alpha": 0.5, "dangling": {0: 1, 5: 3, 34: 1}}],
)
def test_random_changes_match_networkx(kind: Any, arguments: dict[str, Any]) -> None:
    rng, graph = random.Random(1), kind(nx.gnm_random_graph(25, 40, seed=1, directed=True))
    ranks = weir.pagerank(graph, **arguments)
    for _ in range(150):
        u, v, weight, action = rng.randrange(1, 40), rng.randrange(40), rng.choice([0, 0.1, 1, 7]), rng.random()
        edge = rng.choice(list(graph.edges()))
        for target in (graph, ranks):
            if action < 0.2:
                (target.remove_node if u in target else target.add_node)(u)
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


def test_graph_can_be_arrays_or_empty() -> None:
    rows, graph, grown = [(0, 1, 2), (1, 2, 1), (0, 2, 5), (2, 3, 1)], nx.DiGraph(), weir.pagerank([])
    graph.add_weighted_edges_from(rows)
    assert dict(grown) == {} and grown.top().nodes == ()
    grown.add_edges_from(rows)
    for ranks in (grown, *map(weir.pagerank, (rows, np.array(rows), tuple(np.array(rows).T)))):
        assert_matches(ranks, graph)


def test_top_does_not_prove_a_tie() -> None:
    tops = list(map(weir.pagerank(nx.path_graph(3)).top, (1, 2, 5)))
    assert [(top.set_is_proven, top.order_is_proven) for top in tops] == [(True, True), (False, False), (True, False)]
    assert dict(tops[0]) == {1: pytest.approx(18 / 37)}


def test_rejected_change_is_not_applied() -> None:
    graph = nx.path_graph(3)
    ranks = weir.pagerank(graph, personalization={0: 1})
    for error, change, items in [
        (weir.UnknownName, ranks.remove_nodes_from, [1, 9]),
        (weir.UnknownName, ranks.remove_edges_from, [(0, 1), (0, 2)]),
        (weir.InvalidSystem, ranks.remove_nodes_from, [1, 0]),
        (weir.InvalidSystem, ranks.add_nodes_from, [9, 1]),
        (weir.InvalidSystem, ranks.add_edges_from, [(0, 9), (0, 2, -1)]),
        (weir.InvalidSystem, ranks.add_edges_from, [(0, 9), 2]),
    ]:
        with pytest.raises(error):
            change(items)
        assert_matches(ranks, graph, personalization={0: 1})


def test_copy_is_independent_and_can_become_dense() -> None:
    ranks, dense = weir.pagerank(nx.MultiGraph([(0, 1)])), nx.complete_graph(80, nx.MultiGraph)
    other = copy.copy(ranks)
    with pytest.raises(weir.InvalidSystem):
        other.add_edges_from(dense.edges(keys=True))
    other.add_edges_from(list(dense.edges())[1:])
    assert_matches(other, dense)
    assert_matches(ranks, nx.path_graph(2))
