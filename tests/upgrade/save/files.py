"""Saves what users keep besides a store: a key directory, a certificate, a recording and a histogram log.

The signing keys are generated for these tests, and protect nothing.
"""

import json
import os
import re
import subprocess
from urllib.request import Request, urlopen

from tests.deploy.conftest import eventually, run

from .server import LONG_LEASE, running_redis, serving

SYSTEM = {"matrix": [[4, 1], [1, 3]], "vector": [1, 2]}
CERTIFICATION = {"session_id": "signed", "certificate": True, "nonce": "saved", "include_solution": True}
TIMED_OPERATIONS = 5


def save_certificate(weir, scratch, target):
    """Runs `weir cluster --validators` in `target`, where it leaves its list, keys and ledgers."""
    command = [weir, "cluster", "--validators", "--port", "0", *LONG_LEASE]
    environment = os.environ | {"XDG_STATE_HOME": str(scratch), "WEIR_LOG_LEVEL": "error"}
    with subprocess.Popen(command, cwd=target, env=environment, stdout=subprocess.PIPE, text=True) as cluster:
        try:
            certificate = certify(read_first_url(cluster.stdout))
        finally:
            cluster.terminate()
            cluster.communicate()

    (target / "certificate.json").write_text(certificate)
    (target / "system.json").write_text(json.dumps({**SYSTEM, "vector": [2, 2]}) + "\n")


def read_first_url(lines):
    """Reads the instructions of `weir cluster` to their end, and returns the URL of its first node."""
    instructions = ""
    for line in lines:
        instructions += line
        if "Ctrl-C" in line:
            return re.search(r"http://127\.0\.0\.1:\d+", instructions)[0]
    raise AssertionError(f"the cluster does not start: {instructions}")


def certify(url):
    """Returns a certificate of an updated system, so that its version is not 0. All validators have signed it."""

    def post(path, body):
        request = Request(f"{url}/api/v1{path}", json.dumps(body).encode(), {"content-type": "application/json"})
        with urlopen(request, timeout=60) as response:
            return response.read().decode()

    def signed_by_all():
        text = post("/verify", CERTIFICATION)
        return text if all(vote["outcome"] == "confirmed" for vote in json.loads(text)["validators"]) else None

    post("/sessions?live=true&swarm_enabled=true", {"session_id": "signed", **SYSTEM})
    post("/sessions/signed/costs", {"delta_costs": {"indices": [0], "values": [1]}})
    return eventually("all validators sign", signed_by_all)


def save_recording(weir, scratch, target):
    """Records every timed operation, and saves the histogram log and the text of the version's own report."""
    recording = target / "recording.ndjson"
    key = scratch / "solo.key"
    validators = scratch / "solo.json"
    run(weir, "keygen", key, "--add", validators)

    flags = ["--validators", validators, "--key", key, "--record", recording]
    with (
        running_redis(scratch / "recorded-redis") as (_, url),
        serving(weir, scratch / "recorded-node", "--store", url, *LONG_LEASE, *flags) as server,
    ):
        server.post("/sessions?live=true&swarm_enabled=true&method=cg", {"session_id": "signed", **SYSTEM})
        with server.request("GET", "/sessions/signed/stream") as stream:
            stream.readline()
        for _ in range(5):
            server.post("/sessions/signed/costs", {"delta_costs": {"indices": [0], "values": [1]}})
            server.read("/sessions/signed/solution?settled=1")
        assert server.post("/verify", CERTIFICATION)["certified"]

    events = [json.loads(line) for line in recording.read_text().splitlines()]
    operations = {event["operation"] for event in events if event["type"] == "latencies"}
    assert len(operations) >= TIMED_OPERATIONS, f"the recording has only the latencies of {operations}"

    report = run(weir, "report", recording.name, "--histograms", "latencies.hlog", "-o", "report.html", cwd=target)
    (target / "report.html").unlink()
    (target / "report.txt").write_text(report)
