"""The sessions of every saved store. `tests/support/http/saved_stores.rs` relies on these requests.

All are persistent, so no timeout ends them.
"""

import json

# The public key of the first test vector of RFC 8032.
PUBLIC_KEY = "d75a980182b10ab7d54bfed3c964073a0ee172f3daa62325af021a68f707511a"

PAIR = {"matrix": [[4, -1], [-1, 3]], "vector": [3, 2]}
GRID = {
    "labels": ["plant", "city", "mill"],
    "ground": ["plant"],
    "edges": {
        "name": ["L1", "L2", "L3"],
        "from": ["plant", "plant", "mill"],
        "to": ["city", "mill", "city"],
        "weight": [10, 10, 5],
        "limit": [60, 60, 30],
    },
}
CREATIONS = {
    "plain": {**PAIR, "options": {"persistent": True}},
    "named": {
        "session_id": "named",
        "matrix": [[5, -1, 0], [-1, 5, -1], [0, -1, 5]],
        "vector": [1, 2, 3],
        "options": {"persistent": True, "method": "cg", "tolerance": 1e-11, "verification_interval": 40},
    },
    "network": {"session_id": "network", **GRID, "vector": [0, -90, -20], "options": {"persistent": True}},
    "agents": {"session_id": "agents", **PAIR, "options": {"persistent": True, "cost_aggregation": "median"}},
    "follower": {"session_id": "follower", **PAIR, "options": {"persistent": True, "feeds": ["prices"]}},
    "switched": {
        "session_id": "switched",
        **GRID,
        "vector": [0, -10, 0],
        "inputs": [
            {"name": "city load", "value": 50, "b": {"city": -1}},
            {"name": "mill load", "value": 20, "b": {"mill": -1}, "min_reporters": 3},
            {"name": "breaker", "edges": ["L3"]},
        ],
        "options": {"persistent": True, "feeds": ["readings"]},
    },
    "scaled": {
        "session_id": "scaled",
        **PAIR,
        "inputs": [
            {"name": "damping", "value": 2, "matrix": {"rows": [0, 1], "cols": [0, 1], "values": [1, 1]}},
            {"name": "obsolete", "value": 7, "b": {"1": 1}},
        ],
        "options": {"persistent": True, "min_reporters": 2},
    },
}
# 2026-01-01T00:00:00Z, in milliseconds.
READING_TIME = 1_767_225_600_000
KEYED_UPDATE = {"source_node": "meter", "sequence": 1, "delta_costs": {"indices": [0], "values": [0.25]}}
COMPARED_OPTIONS = ["method", "tolerance", "update_tolerance", "max_iterations", "cost_aggregation", "min_reporters"]
COMPARED_FIELDS = ["name", "persistent", "matrix", "b", "network", "feeds", "reports"]


def populate(server):
    """Creates and updates one session of each kind, and returns what a later version must report."""
    ids = {kind: server.post("/sessions", creation)["session_id"] for kind, creation in CREATIONS.items()}

    server.post(f"/sessions/{ids['plain']}/costs", {"matrix_updates": [{"row": 1, "col": 1, "new_value": 4}]})
    version = server.post("/sessions/named/costs", KEYED_UPDATE)["system_version"]
    server.post("/swarm/costs", {"feed": "prices", **KEYED_UPDATE})

    spur = {"name": ["spur"], "from": ["mill"], "to": ["farm"], "weight": [2]}
    server.post("/sessions/network/costs", {"edge_updates": [{"edge": "L3", "weight": 8}]})
    server.post("/sessions/network/costs", {"add_nodes": ["farm"], "add_edges": spur})

    server.post("/swarm/join", {"node_id": "signer", "public_key": PUBLIC_KEY})
    for agent, value in {"north": 4, "south": 5, "faulty": 1e6}.items():
        costs = {"indices": [0], "values": [value]}
        server.post("/sessions/agents/costs", {"type": "cost_report", "node_id": agent, "local_costs": costs})

    populate_inputs(server)

    server.post("/sessions", {"session_id": "deleted", **CREATIONS["plain"]})
    server.text("DELETE", "/sessions/deleted")
    return {"ids": ids, "version_of_named": version, "contents": read_contents(server, ids)}


def populate_inputs(server):
    """Sets, publishes, reports, adds and removes inputs. The one report of `source` has no quorum."""

    def report(session, agent, inputs):
        body = {"type": "cost_report", "node_id": agent, "timestamp": READING_TIME, "inputs": inputs}
        server.post(f"/sessions/{session}/costs", body)

    server.post("/sessions/switched/costs", {"inputs": {"breaker": 0}, "timestamp": READING_TIME})
    reading = {"source_node": "bridge", "sequence": 1, "inputs": {"city load": 70}, "timestamp": READING_TIME}
    server.post("/swarm/costs", {"feed": "readings", **reading})
    for agent, value in {"north": 24, "south": 25, "faulty": 1e6}.items():
        report("switched", agent, {"mill load": value})

    source = {"name": "source", "b": {"0": 2}}
    edits = {"remove_inputs": ["obsolete"], "add_inputs": [source], "inputs": {"damping": 1}}
    server.post("/sessions/scaled/costs", edits)
    report("scaled", "north", {"source": 2})


def read_contents(server, ids):
    agents = server.read("/swarm/agents")["agents"]
    contents = {"registered keys": {agent["node_id"]: agent["public_key"] for agent in agents}}
    with server.request("GET", "/sessions/deleted") as response:
        contents["status of the deleted session"] = response.status

    for kind, session in ids.items():
        contents[f"{kind}: x"] = server.read(f"/sessions/{session}/solution?settled=1")["x"]
        export = json.loads(server.text("GET", f"/sessions/{session}/export").splitlines()[1])
        contents[f"{kind}: options"] = {option: export["options"].get(option) for option in COMPARED_OPTIONS}
        contents |= {f"{kind}: {field}": export[field] for field in COMPARED_FIELDS}

    contents["bytes in each feed"] = {feed["feed"]: feed["bytes"] > 0 for feed in server.read("/feeds")["feeds"]}
    return contents
