"""PageRank by weir, a power iteration in SciPy, igraph (PRPACK) and NetworkX."""

import multiprocessing
import re
from collections.abc import Callable
from concurrent.futures import ProcessPoolExecutor
from functools import partial
from pathlib import Path

import igraph
import networkx
import numpy as np
from scipy import sparse

import weir
from common import timed
from peers.systems import DAMPING, communities

RUNS = 3
TOLERANCE = 1e-8
"""A power iteration stops once a step changes the ranks by this much in the 1-norm."""
MAX_DIFFERENCE = 1e-6
"""The ranks of all solvers must agree within this, in the 1-norm."""

Links = tuple[np.ndarray, np.ndarray]


def random_links(pages: int, degree: int) -> Links:
    """Returns links to random pages, some of which are popular. A power iteration needs only about 20 steps."""
    targets = pages * np.random.default_rng(1).random(pages * degree) ** 3
    return np.repeat(np.arange(pages), degree), targets.astype(int)


def crawl_links(pages: int) -> Links:
    """Returns the links of `communities`, without its isolated pages."""
    A, _ = communities(pages)
    ends = np.concatenate((A.T < 0).tocsr().nonzero())
    _, numbers = np.unique(ends, return_inverse=True)
    sources, targets = np.split(numbers, 2)
    return sources, targets


GRAPHS = {
    "random, small": partial(random_links, 30_000, 5),
    "random": partial(random_links, 300_000, 10),
    "like a web crawl": partial(crawl_links, 450_000),
}


def by_weir(sources: np.ndarray, targets: np.ndarray) -> np.ndarray:
    return weir.pagerank((sources, targets), DAMPING).to_numpy()


def by_scipy(sources: np.ndarray, targets: np.ndarray) -> np.ndarray:
    pages = max(sources.max(), targets.max()) + 1
    P = sparse.csr_array((DAMPING / np.bincount(sources)[sources], (targets, sources)), (pages, pages))
    ranks = np.full(pages, 1 / pages)
    while True:
        previous = ranks
        ranks = P @ previous
        ranks += (1 - ranks.sum()) / pages
        if abs(ranks - previous).sum() <= TOLERANCE:
            return ranks


def by_igraph(sources: np.ndarray, targets: np.ndarray) -> list[float]:
    # igraph reads an iterator of pairs faster than an array.
    graph = igraph.Graph(edges=zip(sources.tolist(), targets.tolist()), directed=True)
    return graph.pagerank(damping=DAMPING)


def compare(solvers: dict[str, Callable], inputs: list[tuple]) -> dict:
    """Returns the best time of each solver in interleaved runs, and checks that their ranks agree."""
    times = dict.fromkeys(solvers, np.inf)
    for arguments in inputs:
        ranks = {}
        for name, solver in solvers.items():
            ranks[name], ms = timed(solver, *arguments)
            times[name] = min(times[name], ms)
        for name in solvers:
            assert abs(ranks["weir"] - ranks[name]).sum() <= MAX_DIFFERENCE, f"weir and {name} disagree"
    return {"weir": times.pop("weir"), "alternatives": times}


def peak_resident_bytes() -> int:
    return 1024 * int(re.search(r"VmHWM:\s*(\d+)", Path("/proc/self/status").read_text())[1])


def memory_of_weir(sources: np.ndarray, targets: np.ndarray) -> int:
    """Returns the peak growth of this process. It must be new, so that it has no freed memory to reuse."""
    by_weir(*random_links(1_000, 5))  # Loads the code.
    Path("/proc/self/clear_refs").write_text("5")  # Resets the peak.
    before = peak_resident_bytes()
    by_weir(sources, targets)
    return peak_resident_bytes() - before


def from_arrays(sources: np.ndarray, targets: np.ndarray) -> dict:
    """Times all work from two arrays to the ranks."""
    result = compare({"weir": by_weir, "SciPy": by_scipy, "igraph": by_igraph}, [(sources, targets)] * RUNS)
    with ProcessPoolExecutor(1, multiprocessing.get_context("spawn")) as process:
        memory = process.submit(memory_of_weir, sources, targets).result()
    return result | {"links": len(sources), "bytes_per_link": memory / len(sources)}


def new_seeds(pages: int) -> dict:
    """Times one query with four new seeds. Each solver has its graph already."""
    graph = networkx.barabasi_albert_graph(pages, 4, seed=1)
    ranks = weir.pagerank(graph, DAMPING)
    converted = igraph.Graph.from_networkx(graph)

    def query_weir(seeds: dict) -> np.ndarray:
        ranks.set_personalization(seeds)
        return ranks.to_numpy()

    def query_networkx(seeds: dict) -> list[float]:
        return list(networkx.pagerank(graph, DAMPING, seeds, tol=TOLERANCE / pages).values())

    def query_igraph(seeds: dict) -> list[float]:
        return converted.personalized_pagerank(damping=DAMPING, reset_vertices=list(seeds))

    queries = [(dict.fromkeys(range(first, pages, pages // 4), 1.0),) for first in range(RUNS)]
    result = compare({"weir": query_weir, "NetworkX": query_networkx, "igraph": query_igraph}, queries)
    return result | {"links": 2 * graph.number_of_edges()}
