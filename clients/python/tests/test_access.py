"""Servers that want a key."""

import json
import re
import subprocess
import threading
import urllib.request
from collections.abc import Iterator
from datetime import datetime
from itertools import islice
from pathlib import Path
from typing import Any

import numpy as np
import pytest
import weir
from stepping import wait_until
from test_process import LONG
from weir import _server
from weir._binary import find_binary


class Guarded:
    """A server, and the file of the keys that it takes."""

    def __init__(self, folder: Path, limits: str) -> None:
        self._file = folder / "access.yaml"
        self.operator = self.key("operator", "admin")
        if limits:
            self._file.write_text(self._file.read_text() + f"limits: {limits}\n")
        command = [find_binary(), "serve", "--bind", "127.0.0.1:0", "--store", "none", "--access", str(self._file)]
        self.process = subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.DEVNULL)
        found = re.search(rb"http://[0-9.:]+", self.process.stdout.readline())
        assert found
        self.url = found[0].decode()

    def key(self, name: str, may: str) -> str:
        """A new key, as people make them."""
        command = [find_binary(), "key", "--name", name, "--permissions", may, "--add", str(self._file)]
        return subprocess.run(command, check=True, capture_output=True, text=True).stdout.strip()

    def take_out(self, name: str) -> None:
        lines = self._file.read_text().splitlines()
        self._file.write_text("\n".join(line for line in lines if f'"{name}"' not in line))

    def asked(self, target: str) -> Any:
        """What it answers to its operator, who uses a plain client."""
        headers = {"authorization": f"Bearer {self.operator}"}
        return urllib.request.urlopen(urllib.request.Request(f"{self.url}/api/v1/{target}", headers=headers))

    def sessions(self) -> list[dict[str, Any]]:
        with self.asked("status") as answer:
            return list(json.load(answer)["sessions"])

    def updates(self, session: str, version: int) -> list[datetime]:
        """When each state of a session was announced, up to that of this version."""
        times = []
        with self.asked(f"sessions/{session}/stream?from_sequence=1") as stream:
            for frame in map(json.loads, stream):
                if frame["type"] == "iteration_update":
                    times.append(datetime.fromisoformat(frame["timestamp"].replace("Z", "+00:00")))
                    if frame["system_version"] == version:
                        return times
        raise AssertionError("the stream ended")


@pytest.fixture
def limits() -> str:
    """Those that a server has without others."""
    return ""


@pytest.fixture
def guarded(tmp_path: Path, limits: str) -> Iterator[Guarded]:
    server = Guarded(tmp_path, limits)
    yield server
    weir.connect(None)
    server.process.kill()
    server.process.wait()
    server.process.stdout.close()


def test_a_key_does_what_it_allows_and_the_rest_is_refused_with_the_right_that_it_needs(guarded: Guarded) -> None:
    for key in (None, "weir_x"):
        with pytest.raises(weir.AuthenticationError, match="key"):
            weir.connect(guarded.url, key)
    weir.connect(guarded.url, guarded.key("anna", "solve,change"))
    assert weir.solve(2 * np.eye(2), [2, 4]).x.tolist() == [1, 2]
    with weir.live(2 * np.eye(2), [2, 4]) as ours:
        reader = weir.connect(guarded.url, guarded.key("reader", "read")).attach(ours.session_id)
        assert reader.x.tolist() == [1, 2]
        with pytest.raises(weir.PermissionDenied, match="change") as refused:
            reader.add(0, 1)
        assert refused.value.required_permission == "change"
        with pytest.raises(weir.PermissionDenied) as refused:
            weir.solve(np.eye(2), [1, 1])
        assert refused.value.required_permission == "solve"
        meter = weir.connect(guarded.url, guarded.key("meter", "change")).attach(ours.session_id)
        meter.set([0, 1], [4, 8])
        meter.add(1, 2)
        assert reader.x == pytest.approx([2, 5], rel=1e-7)
        with pytest.raises(weir.PermissionDenied) as refused:
            meter.x  # noqa: B018
        assert refused.value.required_permission == "read"
        with pytest.raises(weir.PermissionDenied, match="each entry"):
            meter.set(slice(None), 1)


class Tokens:
    """Gives the present key, as a login service does."""

    def __init__(self, server: Guarded) -> None:
        self._server = server
        self.given = 0
        self.replace()

    def replace(self) -> None:
        """The key that was good up to now no longer is."""
        self.given += 1
        self.present = self._server.key(f"token-{self.given}", "solve,change")
        self._server.take_out(f"token-{self.given - 1}")

    def __call__(self) -> str:
        return self.present


def test_systems_and_their_streams_go_on_when_a_token_is_replaced(guarded: Guarded) -> None:
    tokens = Tokens(guarded)
    weir.connect(guarded.url, tokens)
    with weir.live(2 * np.eye(2), [2, 4]) as system:
        system.add(0, 2)
        states = system.states()
        seen = [next(states)]
        for _ in range(2):
            tokens.replace()
            # The stream has the token before, so it ends. Nobody asks for more of it yet.
            wait_until(lambda: guarded.sessions()[0]["subscribers"] == 0)
            for _ in range(3):
                system.add(0, 2)
                assert system.x[1] == 2
            seen += islice(states, 3)
        assert system.x == pytest.approx([8, 2], rel=1e-7)
        assert [session["session_id"] for session in guarded.sessions()] == [system.session_id]
        times = guarded.updates(system.session_id, 7)
        assert [state.time for state in seen] == times[-7:], "of each change there is one state"


def test_a_solve_outlasts_its_token(guarded: Guarded) -> None:
    tokens = Tokens(guarded)
    server = weir.connect(guarded.url, tokens)

    def replace() -> None:
        wait_until(lambda: any(session["state"] == "running" for session in guarded.sessions()))
        tokens.replace()

    replacing = threading.Thread(target=replace)
    replacing.start()
    with pytest.raises(weir.SolveError) as unsolved:
        weir.solve(**LONG, time_budget=8)
    replacing.join()
    assert unsolved.value.reason == "time_budget"
    assert server.address().key == tokens.present
    (session,) = guarded.sessions()
    assert session["end_reason"] == "time_budget", "it was not begun anew"


def test_a_key_that_is_taken_out_is_refused_wherever_it_is_used(guarded: Guarded) -> None:
    weir.connect(guarded.url, guarded.key("anna", "solve,change"))
    with weir.live(2 * np.eye(2), [2, 4]) as system:
        states = system.states()
        next(states)
        guarded.take_out("anna")
        with pytest.raises(weir.AuthenticationError):
            system.add(0, 1)
        with pytest.raises(weir.AuthenticationError):
            list(states)


@pytest.mark.parametrize("limits", ["{user: {requests: 3/3s}}"])
def test_a_program_that_asks_too_often_waits_and_is_told_why(guarded: Guarded) -> None:
    key = guarded.key("anna", "solve,change")
    weir.connect(guarded.url, key)
    with pytest.warns(weir.WeirWarning, match="limits `user`") as warnings:
        for _ in range(4):
            assert weir.solve(2 * np.eye(2), [2, 4]).x.tolist() == [1, 2]
    assert [warning.category for warning in warnings].count(weir.WeirWarning) == 1
    assert len(guarded.sessions()) == 4, "none was solved twice"
    weir.connect(guarded.url, key, patience=0)
    with pytest.raises(weir.QuotaExceeded) as refused:
        for _ in range(4):
            weir.solve(2 * np.eye(2), [2, 4])
    assert 0 < refused.value.retry_after <= 3


def test_a_server_of_our_own_wants_no_key(server: _server.OwnServer, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("WEIR_KEY", "weir_" + 43 * "x")
    monkeypatch.setenv("WEIR_ACCESS", "/nowhere/access.yaml")
    assert weir.solve(2 * np.eye(2), [2, 4]).x.tolist() == [1, 2]
    assert server.process_id() is not None
