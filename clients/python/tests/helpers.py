"""A system that changes in time, and what a server says that it has accepted."""

import http.client
import json
import time
from collections.abc import Callable, Iterator
from typing import Any

import numpy as np
from scipy import sparse


class ChangingGrid:
    """A grid of resistors, of which one entry in a hundred is another with each step; some come and go."""

    def __init__(self, seed: int, side: int = 15) -> None:
        self._rng = np.random.default_rng(seed)
        line = sparse.diags_array([-1.0, 2.0, -1.0], offsets=[-1, 0, 1], shape=(side, side))
        grid = sparse.kron(sparse.eye_array(side), line) + sparse.kron(line, sparse.eye_array(side))
        self.A = grid.toarray() + np.eye(side**2)
        self.b = self._rng.standard_normal(side**2)

    def step(self) -> int:
        """Changes it, and answers with the number of entries that differ."""
        stored = np.argwhere(self.A)
        before = self.A.copy(), self.b.copy()
        for row, col in self._rng.choice(stored, len(stored) // 100, replace=False):
            # Never so much that the diagonal does not hold it.
            self.A[row, col] = (
                self.A[row, col] * self._rng.uniform(1, 1.02) if row == col else self._off_diagonal_value()
            )
        row, col = self._rng.choice(len(self.b), 2, replace=False)
        self.A[row, col] = self._off_diagonal_value()
        for index in self._rng.choice(len(self.b), max(len(self.b) // 100, 1), replace=False):
            self.b[index] = self._rng.standard_normal()
        return int((before[0] != self.A).sum() + (before[1] != self.b).sum())

    def _off_diagonal_value(self) -> float:
        return float(self._rng.choice([0.0, self._rng.uniform(-1.0, 0.0)]))

    def assert_solved_by(self, x: np.ndarray) -> None:
        assert np.linalg.norm(self.b - self.A @ x) <= 1.01e-8 * np.linalg.norm(self.b)


def wait_until(condition: Callable[[], Any]) -> None:
    """Asks until it holds.

    Raises
    ------
    AssertionError
        It does not hold after 20 s.
    """
    deadline = time.monotonic() + 20
    while not condition():
        assert time.monotonic() < deadline, "this never happens"


def get_json(url: str, target: str) -> Any:
    """What a server answers to a plain client."""
    connection = http.client.HTTPConnection(url.removeprefix("http://"))
    try:
        connection.request("GET", f"/api/v1/{target}")
        return json.loads(connection.getresponse().read())
    finally:
        connection.close()


def frames(url: str, session: str) -> Iterator[dict[str, Any]]:
    """What a server announces of a session, from the facts so far on."""
    connection = http.client.HTTPConnection(url.removeprefix("http://"))
    try:
        connection.request("GET", f"/api/v1/sessions/{session}/stream?include_solution=false")
        response = connection.getresponse()
        while line := response.readline():
            yield json.loads(line)
    finally:
        connection.close()


class AcceptedEntries:
    """Counts the entries of b and A that the one session of a server accepts, by its own account."""

    def __init__(self, url: str) -> None:
        self._url = url
        (session,) = get_json(url, "status")["sessions"]
        self._session = session["session_id"]
        self._frames = frames(url, self._session)
        next(self._frames)

    def total(self) -> int:
        """Of everything that was accepted up to now."""
        version, total = get_json(self._url, f"status/{self._session}")["system_version"], 0
        for frame in self._frames:
            if frame["type"] == "costs_accepted":
                total += frame["costs"] + frame["entries"]
                if frame["system_version"] >= version:
                    return total
        raise AssertionError("the stream ended")
