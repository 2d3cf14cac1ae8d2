"""Measures the capacity of one node, compares the simulator's predictions with it, and predicts larger clusters."""

import argparse
import copy
import re
import shlex
import subprocess
import tempfile
from dataclasses import dataclass
from pathlib import Path

import yaml

import common
import load_profile

SCENARIO = common.ROOT / "scenarios/capacity/full_load.yaml"
UPDATES = "Cost propagation"
# The active users among every 100.
ACTIVE = 60
# The heavy users among every 100 in the shipped scenario.
SHIPPED_HEAVY = 10
# The updates per second of the full load.
FULL_RATE = 5_000
# The simulator's default.
PICOSECONDS_PER_NONZERO = 1_700


@dataclass(frozen=True)
class Load:
    """What each node is offered."""

    # The fraction of the full rates.
    scale: float
    # The heavy users among every 100.
    heavy: int = SHIPPED_HEAVY
    # The fraction of 1,000 sessions.
    users: float = 1


STANDALONE_SCALES = 0.25, 0.5, 0.75, 1, 1.25, 1.5

COMPARISONS = [Load(scale) for scale in (0.4, 0.6, 0.8, 1, 1.25)]
COMPARISONS += [Load(scale, heavy=30) for scale in (0.3, 0.45, 0.6, 0.75, 0.9)]

# The nodes, the cores of each, and the load of each.
PREDICTIONS = [(1, 8, Load(scale)) for scale in (1, 1.5, 2)]
PREDICTIONS += [(4, 2, Load(scale / 4, users=1 / 4)) for scale in (1, 1.5, 2)]
PREDICTIONS += [(10, 8, Load(scale)) for scale in (0.1, 0.3, 0.4)]


def scenario(nodes: int, cores: int, load: Load, cost_factor: float = 1) -> dict:
    """Returns the shipped scenario with other rates and users, and with one copy of them for each node."""
    shipped = yaml.safe_load(SCENARIO.read_text())
    # The size of each group of users, relative to the shipped scenario.
    shares = {"heavy": load.heavy / SHIPPED_HEAVY, "light": (ACTIVE - load.heavy) / (ACTIVE - SHIPPED_HEAVY), "idle": 1}
    sessions = []
    storms = []

    for node in range(nodes):
        for session in copy.deepcopy(shipped["sessions"]):
            name = session["name"]
            factor = load.scale if name == "solve" else shares[name] * load.users
            users = round(factor * session["users"])
            if users > 0:
                sessions.append(session | {"name": f"{name}_{node}", "node": node, "users": users})

        for storm in shipped["faults"]:
            name = storm["session"]
            factor = 1 if name == "idle" else shares[name] * load.scale
            rates = {field: round(factor * storm[field]) for field in ("rate", "verifications") if field in storm}
            if factor > 0:
                storms.append(storm | rates | {"session": f"{name}_{node}", "node": node})

    costs = {
        "picoseconds_per_nonzero": round(cost_factor * PICOSECONDS_PER_NONZERO),
        "cpu_costs": {"factor": cost_factor},
    }
    return shipped | {
        "nodes": nodes,
        "node": shipped["node"] | {"cores": cores} | costs,
        "sessions": sessions,
        "faults": storms,
    }


def simulate(nodes: int, cores: int, load: Load, cost_factor: float = 1) -> tuple[dict, dict[str, int]]:
    """Returns the clients' latency of updates, and the utilization of each resource in percent."""
    with tempfile.TemporaryDirectory() as folder:
        (Path(folder) / "load.yaml").write_text(yaml.safe_dump(scenario(nodes, cores, load, cost_factor)))
        command = [common.SERVER, "simulate", "load.yaml", "--trace", "trace.txt", "--histograms", "load.hlog"]
        run = subprocess.run(command, cwd=folder, capture_output=True, text=True, check=False)
    if run.returncode != 0:
        raise RuntimeError(run.stderr)

    client_table, _ = run.stderr.split("Inside the servers")
    shares = re.findall(r"(cores|event loops|store thread|shared store) (\d+) %", run.stderr)
    return load_profile.parse_latencies(client_table)[UPDATES], {name: int(share) for name, share in shares}


def measure(command: str, load: Load, flags: str) -> dict:
    arguments = f"load {flags} --ramp-up 8 --heavy {load.heavy} --scale {load.scale}"
    output = subprocess.check_output(shlex.split(f"{command} {arguments}"), env=common.ORIGINAL_ENVIRONMENT, text=True)
    return load_profile.parse(output)


def percentiles_cell(percentiles: str) -> str:
    """Formats the load test's `401.44µs, p99 1.33ms` as `401 µs / 1.33 ms`."""
    return " / ".join(f"{float(number):.3g} {unit}" for number, unit in re.findall(r"([\d.]+)([µm]?s)", percentiles))


def standalone(command: str) -> str:
    rows = []
    for scale in STANDALONE_SCALES:
        real = measure(command, Load(scale), "--standalone --seconds 30")
        latency = load_profile.latency_cell(real["client"][UPDATES])
        by_class = (percentiles_cell(real["solved"][name]) for name in ("light", "heavy"))
        rate = FULL_RATE * scale
        cores = f"{real['cores']:.2f}", f"{round(rate / real['cores'], -2):,.0f}"
        rows.append([f"{scale}", f"{rate:,.0f}", latency, *by_class, f"{real['failed']:,}", *cores])

    columns = ["load", "updates/s", "all sessions", "light", "heavy", "failed", "cores used", "updates/s per core used"]
    return common.table(columns, rows)


def compare(command: str, cost_factor: float) -> str:
    rows = []
    for load in COMPARISONS:
        real = measure(command, load, "--nodes 1 --seconds 20")
        latency, shares = simulate(nodes=1, cores=2, load=load, cost_factor=cost_factor)
        latencies = map(load_profile.latency_cell, (real["client"][UPDATES], latency))
        cores = f"{real['cores']:.2f}", f"{2 * shares['cores'] / 100:.2f}"
        rows.append([f"{10 * load.heavy}", f"{load.scale}", *latencies, *cores])

    columns = ["heavy sessions", "load", "measured", "simulated", "cores, measured", "cores, simulated"]
    return common.table(columns, rows)


def predict() -> str:
    resources = ["cores", "event loops", "store thread", "shared store"]
    rows = []
    for nodes, cores, load in PREDICTIONS:
        latency, shares = simulate(nodes, cores, load)
        cluster = f"{nodes} × {cores}", f"{round(1000 * load.users * nodes):,}", f"{load.scale * nodes:g}"
        used = (f"{shares[name]}%" if name in shares else "–" for name in resources)
        rows.append([*cluster, load_profile.latency_cell(latency), *used])

    return common.table(["nodes × cores", "sessions", "load", "simulated", *resources], rows)


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("part", choices=["standalone", "compare", "predict"])
    parser.add_argument("--server-bench", default=load_profile.COMMAND, metavar="COMMAND", help="default: %(default)s")
    parser.add_argument(
        "--cost-factor", type=float, default=1, help="for `compare`: this machine's CPU time over the default costs"
    )
    arguments = parser.parse_args()

    match arguments.part:
        case "standalone":
            print(standalone(arguments.server_bench))
        case "compare":
            print(compare(arguments.server_bench, arguments.cost_factor))
        case "predict":
            print(predict())
