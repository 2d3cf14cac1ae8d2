"""Tests of the container image, the Kubernetes manifests, the Compose file, the systemd unit and the load test.

`.ci/run deploy` installs their tools and runs them. TEST_SERVER names the `weir` binary, by default that of
`cargo build`.
"""

import os
import socket
import subprocess
import time
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
WEIR = str(Path(os.environ.get("TEST_SERVER", ROOT / "target/debug/weir")).resolve())
KEY = "a-key-for-the-deployment-tests"


def run(*command, **options):
    """Runs a command that must succeed, and returns its standard output."""
    done = subprocess.run(list(map(str, command)), capture_output=True, text=True, timeout=600, **options)
    assert done.returncode == 0, f"{command}\n{done.stdout}\n{done.stderr}"
    return done.stdout


def free_port():
    with socket.create_server(("127.0.0.1", 0)) as server:
        return server.getsockname()[1]


def eventually(description, poll):
    """Returns the first true result of `poll`."""
    deadline = time.monotonic() + 120
    while not (result := poll()):
        assert time.monotonic() < deadline, f"timed out: {description}"
        time.sleep(0.1)
    return result
