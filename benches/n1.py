"""N-1 screening of a DC power grid from Python: CPU time per outage, for weir and for the alternatives.

    WEIR_BIN=target/dist/weir python benches/n1.py [case1354pegase case9241pegase ...]

Each contender starts from a loaded grid, and its time includes its factorization. weir evaluates all outages with
limits, bridges and error bounds, and a server's CPU time is added to the client's. The alternatives compute only flows,
for a sample of the outages that are not bridges, because all flows of all outages would take gigabytes. `error` is the
largest error of a flow in MW, over a smaller sample, against a factorization from scratch.
"""

import common  # isort: skip

import argparse
import logging
import time
import warnings
from typing import NamedTuple

import numpy as np
import pandapower
from lightsim2grid.algorithm import AlgorithmType
from lightsim2grid.contingencyAnalysis import ContingencyAnalysisCPP
from lightsim2grid.network import init_from_pandapower
from pandapower import networks
from scipy import sparse
from scipy.sparse.linalg import splu

import weir
from common import digits, table

TIMED_OUTAGES = 2_000
CHECKED_OUTAGES = 30
ROUNDS = 3
CASES = "case1354pegase", "case9241pegase"
BLOCK = 16
"""Right-hand sides per solve of the rank-one method."""
FLOW_COLUMN = 13
"""The column `PF` of pandapower's branch table: the real power at the start of each branch."""


class Measurement(NamedTuple):
    seconds_per_outage: float
    error: float


class Grid:
    """The flows are ``weight * (E @ x) + offset`` in MW.

    `x` has the voltage angles, and `E` is the incidence matrix without the slack bus.
    """

    def __init__(self, name):
        self.net = getattr(networks, name)()
        pandapower.rundcpp(self.net, numba=False)

        model = self.net._ppc["internal"]
        incidence = sparse.csr_array(model["Cft"])
        base = model["baseMVA"]
        self.E = incidence[:, np.delete(np.arange(incidence.shape[1]), model["ref"])]
        self.weight = base * incidence.multiply(model["Bf"]).sum(axis=1) / 2
        self.offset = base * model["Pfinj"]
        self.flows = model["branch"][:, FLOW_COLUMN].real

    def factorize(self, weight):
        A = sparse.csc_array(self.E.T @ sparse.diags_array(weight) @ self.E)
        return splu(A, permc_spec="MMD_AT_PLUS_A", diag_pivot_thresh=0.01, options={"SymmetricMode": True})

    def flows_without(self, edge):
        """Return the flows after an outage, from a new factorization."""
        weight = self.weight.copy()
        offset = self.offset.copy()
        weight[edge] = offset[edge] = 0
        x = self.factorize(weight).solve(self.E.T @ (self.flows - offset))
        return weight * (self.E @ x) + offset


def rank_one(grid, edges):
    """Apply the Sherman-Morrison formula to one factorization. Return the CPU time and the flows.

    Let `s` be the flows of a unit transfer between the ends of edge `k`, and `f` those of the intact grid.
    After the outage of `k`, the other edges carry ``f + s * f[k] / (1 - s[k])``.
    """
    start = time.process_time()
    factor = grid.factorize(grid.weight)
    flows = np.empty((len(edges), len(grid.weight)))
    to_flows = sparse.csr_array(sparse.diags_array(grid.weight) @ grid.E)

    for first in range(0, len(edges), BLOCK):
        block = edges[first : first + BLOCK]
        outaged = block, np.arange(len(block))
        shifted = to_flows @ factor.solve(grid.E[block].toarray().T)
        shifted *= grid.flows[block] / (1 - shifted[outaged])
        shifted += grid.flows[:, None]
        shifted[outaged] = 0
        flows[first : first + BLOCK] = shifted.T
    return time.process_time() - start, flows


def lightsim(grid, edges):
    analysis = ContingencyAnalysisCPP(init_from_pandapower(grid.net))
    analysis.change_algorithm(AlgorithmType.DC_KLU)
    analysis.add_multiple_n1(edges.tolist())
    start = time.process_time()
    analysis.compute(np.ones(len(grid.net.bus), complex), 1, 1e-6)
    analysis.compute_power_flows()
    return time.process_time() - start, analysis.get_power_flows()


def screen(grid, server, clock, checked):
    """Return the CPU time of screening, the time including a table of all violations, and the flows of `checked`."""
    with weir.from_pandapower(grid.net, server=server) as system:
        system.error_bound  # Waits for the initial solve.

        start = clock()
        results = system.what_if("each_edge")
        screened = clock()
        results.to_pandas()
        converted = clock()

        assert len(results) == len(grid.weight) and not results.failed
        cases = [weir.Case().set_edge(edge, weight=0) for edge in checked]
        flows = system.what_if(cases, report={"outputs": "all"}).to_pandas().value.to_numpy()
    return screened - start, converted - start, flows.reshape(len(checked), -1)[:, : len(grid.weight)]


def compare(name, server, total_clock):
    grid = Grid(name)
    rng = np.random.default_rng(1)
    results = weir.from_pandapower(grid.net).what_if("each_edge")
    meshed = np.flatnonzero(results.summary().island_count == 0)
    timed = np.sort(rng.permutation(meshed)[:TIMED_OUTAGES])
    checked = np.sort(rng.permutation(timed)[:CHECKED_OUTAGES])
    exact = np.array([grid.flows_without(edge) for edge in checked])

    best = {}

    def record(label, seconds, count, flows):
        measurement = Measurement(seconds / count, abs(flows - exact).max())
        best[label] = min(best.get(label, measurement), measurement)

    backends = [("weir in-process", None, time.process_time), ("weir server", server, total_clock)]
    for _ in range(ROUNDS):
        for label, method in (("lightsim2grid DC", lightsim), ("SciPy rank-one", rank_one)):
            seconds, flows = method(grid, timed)
            record(label, seconds, len(timed), flows[np.isin(timed, checked)])
        for label, backend, clock in backends:
            seconds, with_table, flows = screen(grid, backend, clock, checked)
            record(label, seconds, len(results), flows)
            record(f"{label} + to_pandas", with_table, len(results), flows)

    times = {label: 1e3 * fastest.seconds_per_outage * len(results) for label, fastest in best.items()}
    return {
        "outages": len(results),
        "weir": times["weir in-process"],
        "alternatives": {label: ms for label, ms in times.items() if not label.startswith("weir")},
        "variants": {label: ms for label, ms in times.items() if label.startswith("weir")},
        "errors": {label: fastest.error for label, fastest in best.items()},
    }


def run(cases=CASES):
    warnings.filterwarnings("ignore", module="pandapower|lightsim2grid")
    logging.disable(logging.WARNING)
    with common.running_server() as (client, clock):
        return {case: compare(case, client, lambda: time.process_time() + clock()) for case in cases}


def markdown(results):
    rows = []
    for case, result in results.items():
        _, best = common.fastest(result["alternatives"])
        for index, (label, ms) in enumerate((result["variants"] | result["alternatives"]).items()):
            grid = "" if index else f"`{case}`, {result['outages']:,} outages"
            speedup = common.speedup_cell(best / ms) if label in result["variants"] else ""
            rows.append([grid, label, digits(ms), speedup, f"{result['errors'][label]:.0e}"])
    return table(["grid", "solver", "all outages (ms)", "speedup", "error (MW)"], rows)


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("cases", nargs="*", default=CASES, help="grids of pandapower.networks")
    print(markdown(run(parser.parse_args().cases)))
