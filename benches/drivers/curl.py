"""The jobs with curl. Bodies are written to files beforehand, and responses are decoded afterward."""

import json
import resource
import subprocess
from collections.abc import Iterable
from pathlib import Path

import numpy as np
from scipy import io, sparse

from drivers.trial import Trial
from drivers.workload import AGENT_BIASES, MONITORED_EDGES, OUTAGES, READS, REQUESTS, Vector

Request = list[str | Path]
"""A path below /api/v1, followed by options of curl."""

JSON = "application/json"
NDJSON = "application/x-ndjson"
BINARY_X = ["--header", "accept: application/octet-stream"]


def children_cpu_time() -> float:
    usage = resource.getrusage(resource.RUSAGE_CHILDREN)
    return usage.ru_utime + usage.ru_stime


def run_curl(trial: Trial, requests: Iterable[Request]) -> tuple[bytes, float]:
    """Sends the requests over one connection. Returns the last response, and curl's own time for all of them."""
    output = trial.folder / "response"
    options: Request = ["--silent", "--show-error", "--fail", "--noproxy", "*", "--write-out", "%{time_total}\n"]
    arguments: Request = []
    for path, *own_options in requests:
        arguments += ["--next", f"{trial.url}/api/v1/{path}", "--output", output, *options, *own_options]
    times = subprocess.check_output(["curl", "--disable", "--fail-early", *arguments[1:]])
    return output.read_bytes(), sum(map(float, times.split()))


def send(trial: Trial, *requests: Request) -> bytes:
    """Sends requests as part of the trial. The elapsed time excludes the start of curl, but its CPU time does not."""
    earlier = trial.elapsed
    with trial.timed(children_cpu_time):
        response, seconds = run_curl(trial, requests)
    trial.elapsed = earlier + seconds
    return response


def send_untimed(trial: Trial, *requests: Request) -> bytes:
    return run_curl(trial, requests)[0]


def file_body(path: Path, content_type: str) -> Request:
    return ["--header", f"content-type: {content_type}", "--data-binary", f"@{path}"]


def json_body(trial: Trial, document: object, name: str = "body") -> Request:
    path = trial.folder / f"{name}.json"
    path.write_text(json.dumps(document))
    return file_body(path, JSON)


def session(trial: Trial, resource: str) -> str:
    return f"sessions/{trial.session_id}/{resource}"


def send_and_read(trial: Trial, *requests: Request) -> Vector:
    return np.frombuffer(send(trial, *requests, [session(trial, "solution"), *BINARY_X]))


def read_and_delete(trial: Trial, created: bytes) -> Vector:
    """Reads the solution of the session that the response `created` describes, and deletes that session."""
    path = f"sessions/{json.loads(created)['session_id']}"
    x = np.frombuffer(send(trial, [f"{path}/solution", *BINARY_X]))
    send_untimed(trial, [path, "--request", "DELETE"])
    return x


def single_updates(b: Vector) -> list[object]:
    return [{"set_costs": {"indices": [index], "values": [value]}} for index, value in enumerate(b.tolist())]


def requests(trial: Trial) -> Vector:
    exchanges: list[Request] = []
    for update in single_updates(trial.network.b[:REQUESTS]):
        exchanges += [[session(trial, "costs"), "--json", json.dumps(update)], [session(trial, "solution"), *BINARY_X]]
    return np.frombuffer(send(trial, *exchanges))


def batch(trial: Trial) -> Vector:
    return send_and_read(trial, [session(trial, "costs"), *json_body(trial, single_updates(trial.network.b))])


def stream(trial: Trial) -> Vector:
    path = trial.folder / "updates.ndjson"
    path.write_text("".join(json.dumps(update) + "\n" for update in single_updates(trial.network.b)))
    return send_and_read(trial, [session(trial, "costs"), *file_body(path, NDJSON)])


def reports(trial: Trial) -> Vector:
    posts: list[Request] = []
    for agent, bias in AGENT_BIASES.items():
        costs = {"indices": list(range(trial.network.size)), "values": (trial.network.b + bias).tolist()}
        report = {"type": "cost_report", "node_id": agent, "local_costs": costs}
        posts.append([session(trial, "costs"), *json_body(trial, report, agent)])
    return send_and_read(trial, *posts)


def inputs(trial: Trial) -> Vector:
    values = {f"load {node}": value for node, value in enumerate(trial.network.b.tolist())}
    return send_and_read(trial, [session(trial, "inputs"), *json_body(trial, values)])


def bulk_update_json(trial: Trial) -> Vector:
    A = trial.network.matrix().tocoo()
    update = {"set_matrix": {"rows": A.row.tolist(), "cols": A.col.tolist(), "values": A.data.tolist()}}
    return send_and_read(trial, [session(trial, "costs"), *json_body(trial, update)])


def bulk_update_npz(trial: Trial) -> Vector:
    A = trial.network.matrix().tocoo()
    path = trial.folder / "update.npz"
    np.savez(path, matrix_rows=A.row, matrix_cols=A.col, matrix_values=A.data)
    return send_and_read(trial, [session(trial, "costs"), *file_body(path, "application/x-npz")])


def system_body(trial: Trial) -> Request:
    A = trial.network.matrix()
    data = {"values": A.data.tolist(), "col_indices": A.indices.tolist(), "row_pointers": A.indptr.tolist()}
    matrix = {"rows": trial.network.size, "cols": trial.network.size, "data": data}
    return json_body(trial, {"matrix": matrix, "vector": trial.network.b.tolist()})


def upload(trial: Trial, body: Request) -> Vector:
    return read_and_delete(trial, send(trial, ["sessions?live=true", *body]))


def upload_json(trial: Trial) -> Vector:
    return upload(trial, system_body(trial))


def upload_npz(trial: Trial) -> Vector:
    matrix = trial.folder / "A.npz"
    vector = trial.folder / "b.npy"
    sparse.save_npz(matrix, trial.network.matrix(), compressed=False)
    np.save(vector, trial.network.b)
    return upload(trial, ["--form", f"matrix=@{matrix}", "--form", f"vector=@{vector}"])


def upload_matrix_market(trial: Trial) -> Vector:
    matrix = trial.folder / "A.mtx"
    vector = trial.folder / "b.mtx"
    io.mmwrite(matrix, trial.network.matrix(), symmetry="general")
    io.mmwrite(vector, trial.network.b[:, None])
    return upload(trial, ["--form", f"matrix=@{matrix}", "--form", f"vector=@{vector}"])


def upload_network(trial: Trial) -> Vector:
    network = trial.network
    edges = {"from": network.sources.tolist(), "to": network.target_list(), "weight": network.weights.tolist()}
    return upload(trial, json_body(trial, {"edges": edges, "vector": network.b.tolist()}))


def solve(trial: Trial) -> Vector:
    frames = map(json.loads, send(trial, ["solve-stream", *system_body(trial)]).splitlines())
    return np.array(next(frame["x"] for frame in frames if frame["type"] == "solution"))


def read_binary(trial: Trial) -> Vector:
    request: Request = [session(trial, "solution"), *BINARY_X]
    return np.frombuffer(send(trial, *[request] * READS))


def read_json(trial: Trial) -> Vector:
    request: Request = [session(trial, "solution")]
    return np.array(json.loads(send(trial, *[request] * READS))["x"])


def what_if(trial: Trial) -> Vector:
    cases = [{"edge_updates": [{"edge": edge, "weight": 0}]} for edge in range(OUTAGES)]
    query = {"cases": cases, "report": {"outputs": list(range(MONITORED_EDGES))}}
    lines = send(trial, [session(trial, "what-if"), *json_body(trial, query)]).splitlines()
    return np.array([output["value"] for line in lines[1:-1] for output in json.loads(line)["values"]])


def past_read(trial: Trial) -> Vector:
    """Reads the version that follows one update of each entry of `b`, after all of them have changed again."""
    send_untimed(trial, [session(trial, "options"), "--request", "PATCH", "--json", '{"history": "1h"}'])
    updates = json_body(trial, single_updates(trial.network.b))
    version = json.loads(send_untimed(trial, [session(trial, "costs"), *updates]))["results"][-1]["system_version"]
    trial.system.set(slice(None), 1.0)
    trial.system.x
    return np.frombuffer(send(trial, [session(trial, f"solution?at={version}"), *BINARY_X]))


def import_request(trial: Trial, exported: bytes) -> Request:
    path = trial.folder / "session.weir"
    path.write_bytes(exported)
    return ["import", *file_body(path, "application/x-weir-session")]


def export_session(trial: Trial) -> Vector:
    exported = send(trial, [session(trial, "export")])
    path = f"sessions/{json.loads(send_untimed(trial, import_request(trial, exported)))['session_id']}"
    x = np.frombuffer(send_untimed(trial, [f"{path}/solution", *BINARY_X]))
    send_untimed(trial, [path, "--request", "DELETE"])
    return x


def import_session(trial: Trial) -> Vector:
    exported = send_untimed(trial, [session(trial, "export")])
    return read_and_delete(trial, send(trial, import_request(trial, exported)))
