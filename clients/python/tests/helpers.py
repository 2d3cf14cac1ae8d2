"""Test helpers: a time-varying system, server processes, and access to the HTTP API without the package's client."""

import http.client
import json
import os
import re
import subprocess
import time
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import numpy as np
from scipy import sparse

import weir

Backend = Any
"""The module `weir` or a `weir.server.Server`. Both have `solve` and `live`."""


def find_binary() -> Path:
    """Return the server executable: `TEST_SERVER` if it is set, or else the one that `cargo build` writes."""
    target = Path(__file__).parents[3] / os.environ.get("CARGO_TARGET_DIR", "target")
    binary = Path(os.environ.get("TEST_SERVER", target / "debug" / "weir")).absolute()
    assert binary.is_file(), f"{binary} does not exist; run `cargo build`, or set TEST_SERVER"
    return binary


def start_server(store: str = "none") -> tuple[subprocess.Popen[bytes], str]:
    """Start a server, which exits with this process at the latest. Return it and its URL."""
    command = [find_binary(), "serve", "--bind", "127.0.0.1:0", "--store", store, "--parent", str(os.getpid())]
    limits = {"WEIR_MAX_SESSIONS": "100000", "WEIR_RETENTION": "1m", "WEIR_LOG_LEVEL": "error"}
    process = subprocess.Popen(command, stdout=subprocess.PIPE, env=os.environ | limits, start_new_session=True)
    with process.stdout as output:
        return process, re.search(rb"http://[0-9.:]+", output.readline())[0].decode()


class ChangingGrid:
    """A resistor grid in which each step changes 1% of the entries, and may add or remove some."""

    def __init__(self, seed: int, side: int = 15) -> None:
        self._rng = np.random.default_rng(seed)
        line = sparse.diags_array([-1.0, 2.0, -1.0], offsets=[-1, 0, 1], shape=(side, side))
        grid = sparse.kron(sparse.eye_array(side), line) + sparse.kron(line, sparse.eye_array(side))
        self.A = grid.toarray() + np.eye(side**2)
        self.b = self._rng.standard_normal(side**2)

    def step(self) -> int:
        """Advance one step, and return the number of changed entries."""
        stored = np.argwhere(self.A)
        old_A = self.A.copy()
        old_b = self.b.copy()

        # The values are limited so that the diagonal stays dominant.
        for row, col in self._rng.choice(stored, len(stored) // 100, replace=False):
            if row == col:
                self.A[row, col] *= self._rng.uniform(1, 1.02)
            else:
                self.A[row, col] = self._off_diagonal_value()
        row, col = self._rng.choice(len(self.b), 2, replace=False)
        self.A[row, col] = self._off_diagonal_value()

        for index in self._rng.choice(len(self.b), max(len(self.b) // 100, 1), replace=False):
            self.b[index] = self._rng.standard_normal()
        return int((old_A != self.A).sum() + (old_b != self.b).sum())

    def _off_diagonal_value(self) -> float:
        return float(self._rng.choice([0.0, self._rng.uniform(-1.0, 0.0)]))

    def assert_solved_by(self, x: np.ndarray) -> None:
        assert np.linalg.norm(self.b - self.A @ x) <= 1.01e-8 * np.linalg.norm(self.b)


def assert_states_reach(
    states: Iterator[weir.types.State], system: weir.Live, indices: Any = slice(None)
) -> weir.types.State:
    """Read `states` up to the solution of the current version, which must equal that of `system` bit for bit."""
    x = system.x
    version = system.server.request_json("GET", f"sessions/{system.session_id}")["system_version"]
    state = next(state for state in states if state.converged and state.version >= version)
    np.testing.assert_array_equal(state.x, x[indices], strict=True)
    return state


def wait_until(condition: Callable[[], Any]) -> None:
    """Poll `condition` until it is true. Fail after 20 s."""
    deadline = time.monotonic() + 20
    while not condition():
        assert time.monotonic() < deadline, "timed out waiting for the condition"


def get_json(url: str, target: str) -> Any:
    """Send a GET request and return the parsed response."""
    connection = http.client.HTTPConnection(url.removeprefix("http://"))
    try:
        connection.request("GET", f"/api/v1/{target}")
        return json.loads(connection.getresponse().read())
    finally:
        connection.close()


def only_session(url: str) -> str:
    """Return the ID of a server's only session. Unlike `Live.session_id`, this leaves a private system private."""
    (session,) = get_json(url, "status")["sessions"]
    return str(session["session_id"])


def frames(url: str, session: str) -> Iterator[dict[str, Any]]:
    """Yield the frames of a session's stream, starting with its retained history."""
    connection = http.client.HTTPConnection(url.removeprefix("http://"))
    try:
        connection.request("GET", f"/api/v1/sessions/{session}/stream?follow=progress")
        response = connection.getresponse()
        while line := response.readline():
            yield json.loads(line)
    finally:
        connection.close()


class AcceptedEntries:
    """Counts the entries of A and b that the server reports as accepted for its only session."""

    def __init__(self, url: str) -> None:
        self._url = url
        self._session = only_session(url)
        self._frames = frames(url, self._session)
        next(self._frames)

    def total(self) -> int:
        """Return the number of entries accepted so far."""
        version = get_json(self._url, f"status/{self._session}")["system_version"]
        total = 0
        for frame in self._frames:
            if frame["type"] == "costs_accepted":
                total += frame["costs"] + frame["entries"]
                if frame["system_version"] >= version:
                    return total
        raise AssertionError("the stream ended")
