"""The load test as a scenario of the simulator."""

import copy
import re
import subprocess
import sys
import tempfile
from dataclasses import dataclass
from pathlib import Path

import yaml

import common
import load_profile
from load_profile import Json

SCENARIO = common.ROOT / "scenarios/capacity/full_load.yaml"
# The active users among every 100.
ACTIVE = 60
# The heavy users among every 100 in the shipped scenario.
SHIPPED_HEAVY = 10
# The duration of the steady state in the shipped scenario.
SHIPPED_SECONDS = 4
# The updates per second of the full load.
FULL_RATE = 5_000
SOLVER = "picoseconds_per_nonzero"

Costs = dict[str, float]
"""The cost of the solver, and in µs the fields of `cpu_costs`."""


@dataclass(frozen=True)
class Load:
    """What each node is offered."""

    # The fraction of the full rates.
    scale: float
    # The heavy users among every 100.
    heavy: int = SHIPPED_HEAVY
    # The fraction of 1,000 sessions.
    users: float = 1
    seconds: int = SHIPPED_SECONDS


def node_settings(costs: Costs) -> Json:
    """Returns the costs as fields of a scenario's `node`."""
    durations = {name: f"{cost:.1f} us" for name, cost in costs.items() if name != SOLVER}
    # A simulated store does not group the writes that arrive during a commit, as a real one does. With the disk's
    # sync time as its latency, it would limit a node to one update per sync.
    store = {"latency": "0 s"}
    return {SOLVER: round(costs[SOLVER]), "cpu_costs": durations, "store": store}


def scenario(nodes: int, cores: int, load: Load, costs: Costs) -> Json:
    """Returns the shipped scenario with other rates and users, and with one copy of them for each node."""
    shipped: Json = yaml.safe_load(SCENARIO.read_text())
    # The size of each group of users, relative to the shipped scenario.
    shares = {"heavy": load.heavy / SHIPPED_HEAVY, "light": (ACTIVE - load.heavy) / (ACTIVE - SHIPPED_HEAVY), "idle": 1}
    duration = f"{load.seconds} s"
    sessions = []
    storms = []

    for node in range(nodes):
        for session in copy.deepcopy(shipped["sessions"]):
            name = session["name"]
            if name == "solve":
                # These users arrive throughout the steady state.
                session["ramp_up"] = duration
                factor = load.scale * load.seconds / SHIPPED_SECONDS
            else:
                factor = shares[name] * load.users
            if users := round(factor * session["users"]):
                sessions.append(session | {"name": f"{name}_{node}", "node": node, "users": users})

        for storm in shipped["faults"]:
            name = storm["session"]
            factor = 1 if name == "idle" else shares[name] * load.scale
            rates = {field: round(factor * storm[field]) for field in ("rate", "verifications") if field in storm}
            if factor > 0:
                storms.append(storm | rates | {"session": f"{name}_{node}", "node": node, "duration": duration})

    settings = shipped["node"] | {"cores": cores} | node_settings(costs)
    return shipped | {"nodes": nodes, "node": settings, "sessions": sessions, "faults": storms}


def simulate(nodes: int, cores: int, load: Load, costs: Costs) -> Json:
    """Returns the latencies of the `client`, and the mean `utilization` of each resource in percent."""
    with tempfile.TemporaryDirectory() as folder:
        (Path(folder) / "load.yaml").write_text(yaml.safe_dump(scenario(nodes, cores, load, costs)))
        arguments = "simulate", "load.yaml", "--trace", "trace.txt", "--histograms", "load.hlog"
        run = subprocess.run([common.SERVER, *arguments], cwd=folder, capture_output=True, text=True, check=False)
    if "Inside the servers" not in run.stderr:
        raise RuntimeError(run.stderr)
    if run.returncode != 0:
        # An overloaded node can exceed the scenario's limits. Its latencies are still a result.
        print(f"warning: the simulation of {load} failed:\n{run.stderr}", file=sys.stderr)

    client_table, _ = run.stderr.split("Inside the servers")
    shares = re.findall(r"(cores|event loops|store thread|shared store) (\d+) %", run.stderr)
    return {
        "client": load_profile.parse_latencies(client_table),
        "utilization": {name: int(share) for name, share in shares},
    }
