"""Subscriptions to the progress of a live system."""

from __future__ import annotations

import json
import math
from collections.abc import Generator, Iterator
from dataclasses import dataclass, replace
from datetime import datetime
from typing import Any

from weir._client import Client
from weir._errors import AttachedSessionEnded, Closed, SessionGone
from weir._http import Connection, ConnectionLost, Response
from weir._session import Session
from weir._solve import BoundKind


@dataclass(frozen=True)
class State:
    """The progress of a live system at one point in time, as yielded by :meth:`Live.states`.

    Attributes
    ----------
    time : datetime.datetime
        When the server published this state.
    iteration : int
        Total number of iterations of all methods since the system was opened.
    residual_norm : float
        The measured residual norm ``norm(b - A @ x)``.
    relative_residual : float
        `residual_norm` divided by ``norm(b)``.
    converged : bool
        Whether ``x`` solved the system as it was at `time`.
    error_bound : float
        Upper bound on the absolute error of each entry of ``x``, or ``inf`` if no bound is known.
    error_bound_kind : {"proven", "estimated", "none"}
        Kind of the bound.
    strategy : {"relaxation", "factor_update", "iteration"} or None
        The strategy that updated the solution, or None if none was needed.
    """

    time: datetime
    iteration: int
    residual_norm: float
    relative_residual: float
    converged: bool
    error_bound: float
    error_bound_kind: BoundKind
    strategy: str | None


def parse_state(frame: dict[str, Any]) -> State:
    """Parse an `iteration_update` frame."""
    bound = frame.get("error_bound", {"kind": "none"})
    return State(
        time=datetime.fromisoformat(frame["timestamp"].replace("Z", "+00:00")),
        iteration=frame["iteration"],
        residual_norm=frame["residual_norm"],
        relative_residual=frame["relative_residual"],
        converged=frame.get("converged", False),
        error_bound=bound.get("absolute", math.inf),
        error_bound_kind=bound["kind"],
        strategy=frame.get("strategy", {}).get("name"),
    )


def latest_problem(server: Client, session: str, latest_sequence: int) -> dict[str, Any]:
    """Return the last problem document that a session has published, or an empty dict if there is none."""
    connection = server.connect()
    problem: dict[str, Any] = {}
    try:
        target = f"sessions/{session}/stream?include_solution=false&from_sequence=1"
        for line in server.request("GET", target, accept="application/x-ndjson", via=connection).lines():
            frame = json.loads(line)
            problem = frame.get("problem", problem)
            # If the history was truncated, the server replays only its essential frames, followed by a `gap`.
            if frame["type"] == "gap" or frame["sequence"] >= latest_sequence:
                break
    finally:
        connection.close()
    return problem


class Subscription:
    """Streams a session's states over a dedicated connection, and reconnects without losing frames."""

    def __init__(self, session: Session) -> None:
        self._session = session
        self._connection: Connection | None = None
        self._is_stopped = False
        self._subscribed_id = ""
        self._next_sequence = 0
        self._end_reason = ""
        self._min_version = 0
        """States of earlier versions lack an update from this client, and are skipped."""
        self._latest: State | None = None

    def states(self) -> Generator[State]:
        """Yield the current state and then each new one, until the session is closed."""
        try:
            while not self._is_stopped:
                for frame in self._frames():
                    self._next_sequence = frame["sequence"] + 1
                    if frame["type"] == "restored":
                        self._min_version, self._latest = self._session.synchronize(), None
                    elif frame["type"] == "iteration_update" and frame["system_version"] >= self._min_version:
                        self._latest = parse_state(frame)
                        yield self._latest
                    elif frame["type"] == "convergence_signal" and frame["converged"]:
                        # During the initial solve, an `iteration_update` does not yet report convergence.
                        # With validators, the signal can be for an earlier version.
                        is_current = frame.get("settled_version") in (None, frame["system_version"])
                        if is_current and self._latest is not None and not self._latest.converged:
                            self._latest = replace(self._latest, converged=True)
                            yield self._latest
                    elif frame["type"] == "end":
                        self._end_reason = frame["reason"]
        except (Closed, AttachedSessionEnded):
            pass
        finally:
            if self._connection is not None:
                self._connection.close()

    def _frames(self) -> Iterator[dict[str, Any]]:
        """Yield frames until the connection ends."""
        try:
            for line in self._session.execute(self._subscribe).lines():
                frame = json.loads(line)
                yield frame
                if "outdated_ms" in frame:
                    return  # The server may have lost the session. A new connection reaches its current owner.
        except ConnectionLost:
            pass

    def stop(self) -> None:
        """Stop the iteration from another thread."""
        self._is_stopped = True
        if self._connection is not None:
            self._connection.interrupt()

    def _subscribe(self, session: str, version: int) -> Response:
        server = self._session.server
        if self._connection is not None:
            self._connection.close()
        self._connection = server.connect()
        target = f"sessions/{session}/stream?include_solution=false&at_least={version}"
        if session == self._subscribed_id:
            target += f"&from_sequence={self._next_sequence}"
        else:
            self._min_version, self._latest = version, None
        response = server.request("GET", target, accept="application/x-ndjson", via=self._connection)
        if response.status == 204:
            # The stream has ended and all frames were read. A draining server resumes the session after its restart.
            raise (
                ConnectionLost("the server is shutting down")
                if self._end_reason == "draining"
                else SessionGone("the session has ended")
            )
        self._subscribed_id = session
        return response
