"""Runs a shortened version of the Artillery load test against a server that requires a key."""

import json
import os
import subprocess

from conftest import KEY, ROOT, WEIR, run

ARTILLERY = ROOT / ".tools/artillery/node_modules/artillery/bin/run"


def test_every_request_of_the_load_test_succeeds(tmp_path):
    variables = os.environ | {"WEIR_KEY": KEY, "ARTILLERY_DISABLE_TELEMETRY": "true", "WEIR_STORE": "none"}
    overrides = json.dumps({"config": {"phases": [{"duration": 10, "arrivalRate": 10}]}})
    with subprocess.Popen([WEIR, "serve", "--port", "0"], env=variables, stdout=subprocess.PIPE, text=True) as server:
        try:
            url = server.stdout.readline().split()[-1]
            flags = ["--target", url, "--overrides", overrides, "--output", "report.json"]
            script = ROOT / "benches/load/artillery-config.yml"
            run("node", ARTILLERY, "run", *flags, script, env=variables, cwd=tmp_path)
        finally:
            server.terminate()
    counters = json.loads((tmp_path / "report.json").read_text())["aggregate"]["counters"]
    outcomes = {name: count for name, count in counters.items() if name.startswith(("http.codes.", "errors."))}
    assert outcomes == {"http.codes.200": 100}
    assert counters["solutions.checked"] == counters["vusers.created_by_name.Streaming solver test"]
    assert counters["vusers.created_by_name.Cost updates"] > 0
