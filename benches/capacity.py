"""Fits the simulator's costs to this machine, compares the simulator with the load test, and predicts larger clusters.

`compare` and `predict` use the stored results of `fit`, and `compare` also those of standalone.py.
"""

import argparse
import math
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor

import common
import cost_fit
import load_profile
import standalone
from common import table
from cost_fit import CORES
from load_profile import SCALES, UPDATES, Json, bold_if, latency_cell, meets_slas
from simulated_load import FULL_RATE, Costs, Load, simulate

# The search for the largest load within the SLAs stays in this range.
MIN_SCALE = 1 / 16
MAX_SCALE = 4
# It ends when a load that meets them and one that misses them are within this factor: after two bisections.
RESOLUTION = 1.2
# The aim for the factor between the simulated and the measured largest load.
AIM = 1.5
SIMULATED_SECONDS = 10

# The nodes, the cores of each, and the load of each.
PREDICTIONS = [(1, 8, Load(scale)) for scale in (1, 2)]
PREDICTIONS += [(4, 2, Load(scale / 4, users=1 / 4)) for scale in (0.5, 1)]
RESOURCES = "cores", "event loops", "store thread", "shared store"

Runs = dict[float, Json]
"""The result of a measurement or a simulation at each scale of the load."""


def bracket(runs: Runs) -> tuple[float, float]:
    """Returns the largest load below every miss of an SLA, or 0, and the smallest load with a miss, or infinity."""
    missed = min((scale for scale, run in runs.items() if not meets_slas(run["client"])), default=math.inf)
    return max((scale for scale in runs if scale < missed), default=0), missed


def search(known: Runs, run: Callable[[float], Json]) -> Runs:
    """Adds runs until they bracket the largest load within the SLAs, or reach an end of the range."""
    runs = dict(known)
    while True:
        met, missed = bracket(runs)
        if missed <= max(RESOLUTION * met, MIN_SCALE) or met >= MAX_SCALE:
            return runs
        if met == 0:
            scale = missed / 2
        elif missed == math.inf:
            scale = 2 * met
        else:
            scale = round(math.sqrt(met * missed), 3)
        runs[scale] = run(scale)


def median_run(runs: list[Json]) -> Json:
    """Returns the middle run. It meets the SLAs if most runs do."""

    def rank(run: Json) -> tuple[bool, float]:
        return meets_slas(run["client"]), float(run["client"][UPDATES]["within"].removesuffix("%"))

    return sorted(runs, key=rank)[(len(runs) - 1) // 2]


def with_generator(fit: Json) -> Costs:
    """Adds the load generator's CPU time to the store thread, which also takes cores but not the event loop."""
    costs: Costs = fit["costs"]
    return costs | {"store_write": costs["store_write"] + fit["generator_us"]}


def compare(command: str, fit: Json, one_node: Json) -> Json:
    def simulate_at(scale: float) -> Json:
        run = simulate(1, CORES, Load(scale, seconds=SIMULATED_SECONDS), with_generator(fit))
        generator = 1e-6 * fit["generator_us"] * FULL_RATE * scale
        return run | {"cores": CORES * run["utilization"]["cores"] / 100 - generator}

    def rows(runs: Runs) -> list[Json]:
        return [{"scale": scale, "client": run["client"], "cores": run["cores"]} for scale, run in runs.items()]

    stored = {scale: median_run(standalone.runs_at(one_node, scale)) for scale in SCALES.values()}
    measured = search(stored, lambda scale: standalone.measure(command, scale))
    with ThreadPoolExecutor(CORES) as pool:
        # The longest simulation starts first.
        scales = sorted(measured, reverse=True)
        simulated = dict(zip(scales, pool.map(simulate_at, scales)))

    return {
        "sync_us": [run["sync_us"] for run in measured.values()],
        "measured": rows(measured),
        "simulated": rows(search(simulated, simulate_at)),
    }


def comparison_summary(measured: Runs, simulated: Runs) -> str:
    def describe(scale: float) -> str:
        if scale == 0:
            return f"below {MIN_SCALE:g}"
        return f"at least {scale:g}" if scale >= MAX_SCALE else f"{scale:g}"

    real, _ = bracket(measured)
    predicted, _ = bracket(simulated)
    loads = f"The largest load within the SLAs is {describe(predicted)} simulated, and {describe(real)} measured."
    if not all(0 < scale < MAX_SCALE for scale in (real, predicted)):
        return f"{loads} **Their ratio is unknown, which misses the aim of a factor of {AIM}.**"

    ratio = predicted / real
    is_missed = max(ratio, 1 / ratio) > AIM
    verdict = f"Simulated over measured: {ratio:.2f}, which {'misses' if is_missed else 'meets'} the aim"
    return f"{loads} {bold_if(is_missed, f'{verdict} of a factor of {AIM}.')}"


def comparison_markdown(results: Json) -> str:
    measured, simulated = ({run["scale"]: run for run in results[side]} for side in ("measured", "simulated"))
    rows = []
    for scale in sorted(measured | simulated):
        runs = measured.get(scale), simulated.get(scale)
        latencies = [latency_cell(run["client"][UPDATES]) if run else "–" for run in runs]
        verdicts = [("met" if meets_slas(run["client"]) else "**missed**") if run else "–" for run in runs]
        cores = [f"{run['cores']:.2f}" if run else "–" for run in runs]
        rows.append([f"{scale:g}", f"{FULL_RATE * scale:,.0f}", *latencies, " / ".join(verdicts), " / ".join(cores)])

    columns = ["load", "updates/s", "measured", "simulated", "SLAs, measured / simulated", "cores used"]
    return f"{table(columns, rows)}\n\n{comparison_summary(measured, simulated)}"


def predict(fit: Json) -> Json:
    def row(prediction: tuple[int, int, Load]) -> Json:
        nodes, cores, load = prediction
        cluster = {"nodes": nodes, "cores": cores, "scale": load.scale * nodes}
        return cluster | simulate(nodes, cores, load, fit["costs"])

    with ThreadPoolExecutor(CORES) as pool:
        return {"rows": list(pool.map(row, PREDICTIONS))}


def prediction_markdown(results: Json) -> str:
    rows = []
    for row in results["rows"]:
        cluster = f"{row['nodes']} × {row['cores']}", f"{row['scale']:g}", f"{FULL_RATE * row['scale']:,.0f}"
        used = (f"{row['utilization'][name]}%" if name in row["utilization"] else "–" for name in RESOURCES)
        rows.append([*cluster, latency_cell(row["client"][UPDATES]), *used])
    return table(["nodes × cores", "load", "updates/s", "simulated", *RESOURCES], rows)


TABLES = {"fit": cost_fit.markdown, "compare": comparison_markdown, "predict": prediction_markdown}
STORED_AS = {"fit": "simulator_costs", "compare": "simulator_comparison", "predict": "simulator_prediction"}


def stored_part(part: str, script: str) -> Json:
    results: dict[str, Json] = common.read_results(common.RESULTS)
    if part not in results:
        raise SystemExit(f"benches/results.json has no part `{part}`; run `python benches/{script} --store`")
    return results[part]


def run(part: str, command: str) -> Json:
    cost_fit.use_two_cores()
    if part == "fit":
        return cost_fit.run(command)

    fit = stored_part(STORED_AS["fit"], "capacity.py fit")
    if part == "compare":
        return compare(command, fit, stored_part("standalone", "standalone.py"))
    return predict(fit)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("part", choices=TABLES)
    load_profile.add_options(parser)
    arguments = parser.parse_args()

    results = run(arguments.part, arguments.server_bench)
    print(TABLES[arguments.part](results))
    if arguments.store:
        common.store(STORED_AS[arguments.part], results)


if __name__ == "__main__":
    main()
