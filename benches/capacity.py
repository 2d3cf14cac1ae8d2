"""Compares the simulator's predictions with the server's load test, and predicts larger clusters."""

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


@dataclass(frozen=True)
class Load:
    """What each node is offered."""

    # The fraction of the full rates.
    scale: float
    # The heavy users among every 100.
    heavy: int = 10
    # The fraction of 1,000 sessions.
    users: float = 1


COMPARISONS = [Load(scale) for scale in (0.1, 0.15, 0.2, 0.3, 0.4)]
COMPARISONS += [Load(scale, heavy=30) for scale in (0.05, 0.075, 0.1, 0.15, 0.2)]

# The nodes, the cores of each, and the load of each.
PREDICTIONS = [(1, 8, Load(scale)) for scale in (0.75, 1, 1.25, 1.5)]
PREDICTIONS += [(4, 2, Load(scale / 4, users=1 / 4)) for scale in (0.5, 0.75, 1)]
PREDICTIONS += [(10, 8, Load(scale)) for scale in (0.1, 0.2, 0.3)]


def scenario(nodes: int, cores: int, load: Load) -> dict:
    """Returns the shipped scenario with other rates and users, and with one copy of them for each node."""
    shipped = yaml.safe_load(SCENARIO.read_text())
    shares = {"heavy": load.heavy / 10, "light": (ACTIVE - load.heavy) / (ACTIVE - 10), "idle": 1}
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

    return shipped | {
        "nodes": nodes,
        "node": shipped["node"] | {"cores": cores},
        "sessions": sessions,
        "faults": storms,
    }


def simulate(nodes: int, cores: int, load: Load) -> tuple[dict, dict[str, int]]:
    """Returns the clients' latency of updates, and the utilization of each resource in percent."""
    with tempfile.TemporaryDirectory() as folder:
        (Path(folder) / "load.yaml").write_text(yaml.safe_dump(scenario(nodes, cores, load)))
        command = [common.SERVER, "simulate", "load.yaml", "--trace", "trace.txt", "--histograms", "load.hlog"]
        run = subprocess.run(command, cwd=folder, capture_output=True, text=True, check=False)
    if run.returncode != 0:
        raise RuntimeError(run.stderr)

    client_table, _ = run.stderr.split("Inside the servers")
    shares = re.findall(r"(cores|event loops|store thread|shared store) (\d+) %", run.stderr)
    return load_profile.parse_latencies(client_table)[UPDATES], {name: int(share) for name, share in shares}


def measure(command: str, load: Load) -> dict:
    arguments = f"load --nodes 1 --ramp-up 8 --seconds 20 --heavy {load.heavy} --scale {load.scale}"
    output = subprocess.check_output(shlex.split(f"{command} {arguments}"), env=common.ORIGINAL_ENVIRONMENT, text=True)
    return load_profile.parse(output)


def compare(command: str) -> str:
    rows = []
    for load in COMPARISONS:
        real = measure(command, load)
        latency, shares = simulate(1, 2, load)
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
    parser.add_argument("part", choices=["compare", "predict"])
    parser.add_argument("--server-bench", default=load_profile.COMMAND, metavar="COMMAND", help="default: %(default)s")
    arguments = parser.parse_args()
    print(compare(arguments.server_bench) if arguments.part == "compare" else predict())
