"""Follows docs/networks/mqtt.md with a real Mosquitto, and compares its alarms and causes with pandapower.

tests/tools/http/docs.rs runs the other pages in one shell. This one needs three more terminals, so its blocks are
marked `shell` and `py`, which that test skips. A `plaintext` block has the expected output of the block before it:
its lines must appear in order, and `…` matches any text.

`.ci/run heavy` installs the tools and runs this. TEST_SERVER names the `weir` binary.
"""

import json
import os
import queue
import re
import socket
import subprocess
import sys
import threading
from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path
from typing import Any

import pandapower
import pytest
import urllib3

ROOT = Path(__file__).resolve().parents[2]
WEIR = Path(os.environ.get("TEST_SERVER", ROOT / "target/debug/weir")).resolve()
PAGE = (ROOT / "docs/networks/mqtt.md").read_text()
TIMEOUT_SECONDS = 120

# The commands that get a terminal of their own, each with what it prints once it is ready.
READY = {"mosquitto -p 1883": " running", "weir serve": "is listening on", "python bridge.py": "subscribed"}


class Terminal:
    """A command that runs in the background."""

    def __init__(self, command: str) -> None:
        self._process = subprocess.Popen(
            ["bash", "-c", f"exec {command}"], stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True
        )
        self._lines: queue.Queue[str | None] = queue.Queue()
        threading.Thread(target=self._read, daemon=True).start()

    def _read(self) -> None:
        assert self._process.stdout
        with self._process.stdout as output:
            for line in output:
                print(line, end="")
                self._lines.put(line)
        self._lines.put(None)

    def wait_for(self, text: str) -> None:
        while (line := self._lines.get(timeout=TIMEOUT_SECONDS)) is not None:
            if text in line:
                return
        pytest.fail(f"{self._process.args!r} has exited before it printed {text!r}")

    def kill(self) -> None:
        self._process.kill()
        self._process.wait()


class Tutorial:
    """Runs the page's blocks in the current directory, with free ports instead of theirs."""

    def __init__(self, cleanup: ExitStack) -> None:
        self._cleanup = cleanup
        self.terminals: dict[str, Terminal] = {}
        self.variables: dict[str, Any] = {}
        with socket.create_server(("127.0.0.1", 0)) as first, socket.create_server(("127.0.0.1", 0)) as second:
            self.address = f"127.0.0.1:{first.getsockname()[1]}"
            self._broker_port = str(second.getsockname()[1])

    def follow(self) -> None:
        printed = ""
        for language, text in re.findall(r"^```(\w+)\n(.*?)\n```$", PAGE, re.MULTILINE | re.DOTALL):
            if language == "plaintext":
                assert_lines_in_order(text, printed)
            elif text in READY:
                self.start(text)
            elif language == "shell":
                printed = self.run(text)
            elif "paho.mqtt" in text:
                Path("bridge.py").write_text(self._with_ports(text))
            else:
                exec(self._with_ports(text), self.variables)

    def start(self, command: str) -> None:
        terminal = self.terminals[command] = Terminal(self._with_ports(command))
        self._cleanup.callback(terminal.kill)
        terminal.wait_for(READY[command])

    def run(self, commands: str) -> str:
        shell = ["bash", "-e", "-o", "pipefail", "-c", self._with_ports(commands)]
        done = subprocess.run(shell, capture_output=True, text=True, timeout=TIMEOUT_SECONDS)
        print(done.stdout, done.stderr)
        assert done.returncode == 0, commands
        return done.stdout

    def get(self, path: str) -> Any:
        response = urllib3.request("GET", f"http://{self.address}/api/v1/sessions/{path}", timeout=TIMEOUT_SECONDS)
        assert response.status == 200, response.data
        return response.json()

    def _with_ports(self, text: str) -> str:
        return re.sub(r"\b1883\b", self._broker_port, text).replace("127.0.0.1:3000", self.address)


def assert_lines_in_order(expected_lines: str, printed: str) -> None:
    remaining = iter(printed.splitlines())
    for expected in filter(None, expected_lines.splitlines()):
        pattern = ".*".join(map(re.escape, expected.strip().split("…")))
        assert any(re.fullmatch(pattern, line.strip()) for line in remaining), f"{expected}\nis not in\n{printed}"


@pytest.fixture(scope="module")
def tutorial(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Tutorial]:
    """The tutorial at its end, with the broker, the server and the bridge still running."""
    folder = tmp_path_factory.mktemp("mqtt")
    (folder / "weir").symlink_to(WEIR)
    with pytest.MonkeyPatch.context() as patch, ExitStack() as cleanup:
        tutorial = Tutorial(cleanup)
        for name in list(os.environ):
            if name.startswith("WEIR_") or name.lower().endswith("_proxy"):
                patch.delenv(name)
        patch.chdir(folder)
        patch.setenv("PATH", f"{folder}:{Path(sys.executable).parent}:{os.environ['PATH']}:/usr/sbin")
        patch.setenv("XDG_STATE_HOME", str(folder / "state"))
        patch.setenv("WEIR_BIND", tutorial.address)
        patch.setenv("WEIR_URL", f"http://{tutorial.address}")
        tutorial.follow()
        yield tutorial


@pytest.fixture(scope="module")
def power_flows(tutorial: Tutorial) -> dict[int, Any]:
    """pandapower's table of line results for each version of the session."""
    net = tutorial.variables["net"]
    results = {}
    for version, message in enumerate(Path("readings.txt").read_text().splitlines(), 1):
        values = json.loads(message.split(" ", 1)[1])["values"]
        for table, column in (("load", "p_mw"), ("sgen", "p_mw"), ("switch", "closed")):
            current = net[table][column]
            net[table][column] = net[table].name.map(values).fillna(current.astype(float)).astype(current.dtype)
        pandapower.rundcpp(net, numba=False)
        results[version] = net.res_line.copy()
    return results


@pytest.mark.parametrize(("session", "first_version"), [("hv", 0), ("replay", 1)])
def test_alarms_are_the_overloads_of_pandapower(
    tutorial: Tutorial, power_flows: dict[int, Any], session: str, first_version: int
) -> None:
    expected = []
    overloaded: set[int] = set()
    for version, lines in power_flows.items():
        previous, overloaded = overloaded, set(lines.index[lines.loading_percent > 100])
        for line in sorted(previous ^ overloaded):
            state = "violated" if line in overloaded else "within"
            expected.append((first_version + version, f"line {line}", state, pytest.approx(lines.p_from_mw[line])))

    alarms = tutorial.get(f"{session}/alarms")["alarms"]
    found = [(alarm["system_version"], alarm["output"], alarm["state"], alarm["value"]) for alarm in alarms]
    assert found == expected


@pytest.mark.parametrize("since", [4, 8])
def test_causes_add_up_to_the_change_in_pandapower(tutorial: Tutorial, power_flows: dict[int, Any], since: int) -> None:
    causes = tutorial.get(f"hv/causes?alarm=1&since={since}&limit=1000")["causes"]
    change = power_flows[9].p_from_mw[48] - power_flows[since].p_from_mw[48]
    assert sum(cause["contribution"] for cause in causes) == pytest.approx(change)


def test_replay_has_the_same_system(tutorial: Tutorial) -> None:
    original, replayed = tutorial.get("hv/system?at=13"), tutorial.get("replay/system")
    assert replayed == original | {"system_version": 14}


def test_bridge_survives_bad_messages_and_crashes(tutorial: Tutorial) -> None:
    def publish(payload: str) -> None:
        tutorial.run(f"mosquitto_pub -h 127.0.0.1 -p 1883 -q 1 -t grid/hv/scada -m '{payload}'")

    def reading(minute: int, values: dict[str, float]) -> str:
        return json.dumps({"time": f"2016-02-05T12:{minute:02}:00+01:00", "values": values})

    # The broker queues these for a bridge that has crashed, which then finds the server down.
    tutorial.terminals["python bridge.py"].kill()
    tutorial.terminals["weir serve"].kill()
    publish("not JSON")
    publish(reading(2, {"HV1 Load 1": 7}))
    publish(reading(2, {"HV1 Load 1": 7}))
    publish(reading(1, {"HV1 Load 1": 6, "HV1 Load 2": 5}))
    publish(reading(3, {"no such load": 1}))
    bridge = Terminal("python bridge.py")
    try:
        bridge.wait_for("JSONDecodeError")
        tutorial.start("weir serve")
        bridge.wait_for("no such load")
    finally:
        bridge.kill()

    inputs = tutorial.get("hv/inputs?names=HV1 Load 1,HV1 Load 2")["inputs"]
    assert [found["value"] for found in inputs] == [7, 5]
