"""New values for all of `A`, as in a step of Newton's method: CPU time per step on a server and in-process.

    WEIR_BIN=target/dist/weir python benches/newton.py

A step is `system.update(A)` followed by `system.x`, with the direct method. The server has no store.
"""

import common  # isort: skip

import argparse

import numpy as np
from scipy import sparse

import weir
from common import digits, table

STEPS = 15
ROUNDS = 5


def circuit(nodes: int, rng: np.random.Generator) -> sparse.csr_array:
    """Returns the incidence matrix of a tree with local loops."""
    ends = np.r_[np.arange(1, nodes), rng.integers(1, nodes, nodes // 2)]
    return incidence(ends, np.maximum(ends - rng.integers(1, 20, ends.size), 0))


def mesh(side: int) -> sparse.csr_array:
    nodes = np.arange(side * side).reshape(side, side)
    return incidence(np.r_[nodes[1:].ravel(), nodes[:, 1:].ravel()], np.r_[nodes[:-1].ravel(), nodes[:, :-1].ravel()])


def incidence(first: np.ndarray, second: np.ndarray) -> sparse.csr_array:
    """Returns one row per edge, without the column of node 0, which is grounded."""
    edges = np.arange(first.size)
    return sparse.csr_array((np.repeat([1.0, -1.0], edges.size), (np.r_[edges, edges], np.r_[first, second])))[:, 1:]


def run_steps(system: weir.Live, matrices: list[sparse.csr_array]) -> None:
    for A in matrices:
        system.update(A)
        system.x


def compare(E: sparse.csr_array, server, server_clock, rng: np.random.Generator) -> dict:
    matrices = [(E.T @ sparse.diags_array(1 + 0.1 * rng.random(E.shape[0])) @ E).tocsr() for _ in range(STEPS)]
    b = np.ones(E.shape[1])
    local = weir.live(matrices[-1], b, method="direct")
    remote = server.live(matrices[-1], b, method="direct")
    times = []
    for _ in range(ROUNDS):
        _, in_process = common.timed(run_steps, local, matrices)
        started = server_clock()
        _, client = common.timed(run_steps, remote, matrices)
        times.append([in_process, 1e3 * (server_clock() - started), client])
    residual = np.linalg.norm(b - matrices[-1] @ remote.x)
    assert residual <= 1e-7 * np.linalg.norm(b), f"the server's residual is {residual:.1e}"
    medians = np.median(times, axis=0) / STEPS
    return {"entries": matrices[0].nnz, **dict(zip(["in_process", "server", "client"], medians.tolist()))}


def run() -> dict:
    rng = np.random.default_rng(0)
    systems = {"circuit": circuit(9_000, rng), "large circuit": circuit(100_000, rng), "2D mesh": mesh(150)}
    with common.running_server() as (server, server_clock):
        return {name: compare(E, server, server_clock, rng) for name, E in systems.items()}


def markdown(results: dict) -> str:
    rows = []
    for name, result in results.items():
        times = (digits(result[side]) for side in ("in_process", "server", "client"))
        ratio = result["server"] / result["in_process"]
        rows.append([name, f"{result['entries']:,}", *times, f"{ratio:.1f}" if ratio <= 2 else f"**{ratio:.1f}**"])
    header = ["system", "entries", "in-process (ms)", "server (ms)", "its client (ms)", "server / in-process"]
    return table(header, rows)


def changes(stored: dict, results: dict) -> str:
    before = {name: digits(result["server"]) for name, result in stored.items()}
    rows = [[name, before.get(name, "–"), digits(result["server"])] for name, result in results.items()]
    return table(["server (ms)", "stored", "now"], rows)


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    common.add_store_option(parser)
    arguments = parser.parse_args()
    results = run()
    print(markdown(results))
    if arguments.store:
        common.store("newton", results)
