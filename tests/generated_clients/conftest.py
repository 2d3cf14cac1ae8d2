"""Generates clients from the OpenAPI document of a running server, and runs a program of `programs/` with each.

`.ci/run generated-clients` installs the tools and runs the tests. TEST_SERVER names the `weir` executable, by default
that of `cargo build`. The generators run as the manual shows, and nothing edits the document or the generated code.
"""

import json
import os
import re
import subprocess
import sys
import urllib.request
from pathlib import Path

import pytest

ROOT = Path(__file__).resolve().parents[2]
PROGRAMS = Path(__file__).resolve().parent / "programs"
WEIR = Path(os.environ.get("TEST_SERVER", ROOT / "target/debug/weir")).resolve()
KEY = "a-key-for-the-generated-clients"

# Debian's Go libraries. The generated client imports gopkg.in/validator.v2.
GO_LIBRARIES = "/usr/share/gocode"


def run(*command, cwd, **variables):
    """Runs a command that must succeed, and returns its standard output."""
    path = f"{Path(sys.executable).parent}{os.pathsep}{os.environ['PATH']}"
    environment = os.environ | {"PATH": path, "no_proxy": "127.0.0.1"} | variables
    done = subprocess.run(command, cwd=cwd, env=environment, capture_output=True, text=True, timeout=600)
    assert done.returncode == 0, f"{command}\n{done.stdout}\n{done.stderr}"
    return done.stdout


class Server:
    """Reads from the server without any generated code."""

    def __init__(self, url):
        self.url = url

    def read(self, path):
        request = urllib.request.Request(f"{self.url}/api/v1/{path}", headers={"Authorization": f"Bearer {KEY}"})
        with urllib.request.build_opener(urllib.request.ProxyHandler({})).open(request, timeout=60) as response:
            return response.read()

    def get(self, path):
        return json.loads(self.read(path))


@pytest.fixture(scope="session")
def server(tmp_path_factory):
    command = [WEIR, "serve", "--port", "0", "--parent", str(os.getpid()), "--store", tmp_path_factory.mktemp("store")]
    environment = os.environ | {"WEIR_KEY": KEY}
    with subprocess.Popen(command, env=environment, stdout=subprocess.PIPE, text=True) as process:
        try:
            yield Server(re.search(r"http://\S+", process.stdout.readline())[0])
        finally:
            process.kill()


def generate(directory, option):
    """Runs the manual's command that has `option`."""
    manual = (ROOT / "docs/server/generate-a-client.md").read_text(encoding="utf-8")
    [command] = [line for line in manual.splitlines() if line.startswith("openapi-") and option in line]
    run(*command.split(), cwd=directory)


def build_go(directory):
    generate(directory, "-g go")
    # With GOPATH instead of modules, the build downloads nothing.
    (directory / "src").mkdir()
    (directory / "weir-go").rename(directory / "src/weir")
    variables = {"GO111MODULE": "off", "GOPATH": f"{directory}{os.pathsep}{GO_LIBRARIES}", "CGO_ENABLED": "0"}
    run("go", "build", "-o", "client", PROGRAMS / "client.go", cwd=directory, **variables)
    return [directory / "client"]


def build_python(directory):
    generate(directory, "-g python")
    return [sys.executable, PROGRAMS / "with_openapi_generator.py"]


def build_python_client(directory):
    generate(directory, "openapi-python-client")
    return [sys.executable, PROGRAMS / "with_openapi_python_client.py"]


BUILDS = {
    "openapi-generator go": build_go,
    "openapi-generator python": build_python,
    "openapi-python-client": build_python_client,
}


@pytest.fixture(scope="session", params=BUILDS)
def client(request, server, tmp_path_factory):
    """A function that runs a scenario of the client's program with some doubles, and returns its report."""
    directory = tmp_path_factory.mktemp("client")
    (directory / "openapi.json").write_bytes(server.read("openapi.json"))
    program = BUILDS[request.param](directory)

    def run_scenario(scenario, *doubles):
        arguments = [server.url, scenario, *(double.hex() for double in doubles)]
        return json.loads(run(*program, *arguments, cwd=directory, WEIR_KEY=KEY, PYTHONPATH="weir-python"))

    return run_scenario
