"""The worst N-1 loading of each branch, for one state and for a day of 96 steps.

The first is compared with weir's default screening, and the second with pandapower's outage factors and NumPy. Times
are CPU time, and the best of three interleaved rounds. Requires pandapower.
"""

import common  # isort: skip

import argparse
import logging
import time
import warnings

import numpy as np
import pandapower
import pandas
from pandapower import networks
from pandapower.pypower.makeLODF import makeLODF
from pandapower.pypower.makePTDF import makePTDF

import weir

STEPS = 96
ROUNDS = 3


def outage_factors(net, loads, outages):
    """Return the largest flow of each branch in each step. Outage factors do not exist for bridges."""
    model = net._ppc["internal"]
    ptdf = makePTDF(model["baseMVA"], model["bus"], model["branch"], using_sparse_solver=True)
    factors = np.ascontiguousarray(makeLODF(model["branch"], ptdf)[:, outages])
    changes = (net.load.p_mw - loads).to_numpy() @ ptdf[:, net._pd2ppc_lookups["bus"][net.load.bus]].T
    worst = []
    after = np.empty_like(factors)
    for flows in model["branch"][:, 13].real + changes:
        np.multiply(factors, flows[outages], out=after)
        worst.append(np.maximum(flows + after.max(1), -flows - after.min(1)))
    return np.array(worst)


def compare(name):
    net = getattr(networks, name)()
    rng = np.random.default_rng(1)
    pandapower.rundcpp(net)
    grid = weir.from_pandapower(net)
    day = 0.9 + 0.1 * np.sin(np.linspace(0, 2 * np.pi, STEPS))[:, None] + rng.normal(0, 0.02, (STEPS, len(net.load)))
    loads = pandas.DataFrame(day * net.load.p_mw.to_numpy(), columns=net.load.index)

    table = grid.worst_loadings()
    meshed = np.flatnonzero(~table.causes_island)
    cases = [f"{element} {index}" for element, index in table.index[meshed]]
    methods = {
        "default screening": grid.what_if,
        "worst loadings": grid.worst_loadings,
        "a day, outage factors": lambda: outage_factors(net, loads, meshed),
        "a day, weir": lambda: grid.worst_loadings_over_time({"load": loads}, cases, progress=False),
    }

    best = dict.fromkeys(methods, np.inf)
    results = {}
    for _ in range(ROUNDS):
        for label, method in methods.items():
            start = time.process_time()
            results[label] = method()
            best[label] = min(best[label], time.process_time() - start)

    mw_per_percent = grid.outputs.to_pandas()["max"].to_numpy() / table.limit_percent.to_numpy()
    expected = results["a day, outage factors"] / mw_per_percent
    np.testing.assert_allclose(results["a day, weir"].max_loading_percent, expected, atol=1e-5)

    screening, worst, factors, series = best.values()
    ratios = ["", f"{worst / screening:.2f} times the cost", "", f"{factors / series:.1f} times as fast"]
    return [[name, label, common.digits(1e3 * seconds), ratio] for (label, seconds), ratio in zip(best.items(), ratios)]


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("cases", nargs="*", default=["case1354pegase"], help="grids of pandapower.networks")
    warnings.simplefilter("ignore")
    logging.disable(logging.WARNING)
    print(
        common.table(
            ["grid", "task", "ms", "ratio"], [row for case in parser.parse_args().cases for row in compare(case)]
        )
    )
