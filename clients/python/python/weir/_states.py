"""How a live system goes, as it happens."""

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
    """How far a live system is.

    Attributes
    ----------
    time : datetime.datetime
    iteration : int
        Of all methods since the system was opened.
    residual_norm, relative_residual : float
        ``‖b − A x‖``, measured, and divided by ``‖b‖``.
    converged : bool
        Whether this solves the system as it was at that time.
    error_bound : float
        So far every entry of x may be off; infinite where nothing is known.
    error_bound_kind : str
        ``"proven"``, ``"estimated"`` or ``"none"``.
    strategy : str or None
        What worked: ``"relaxation"``, ``"factor_update"``, ``"iteration"``, or None where nothing had to.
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
    """The state that an `iteration_update` announces."""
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
    """The problem that a session has announced last; an empty one where it has announced none."""
    connection = server.connect()
    problem: dict[str, Any] = {}
    try:
        target = f"sessions/{session}/stream?include_solution=false&from_sequence=1"
        for line in server.request("GET", target, accept="application/x-ndjson", via=connection).lines():
            frame = json.loads(line)
            problem = frame.get("problem", problem)
            # Of a long history there are only the facts, and a `gap` after them.
            if frame["type"] == "gap" or frame["sequence"] >= latest_sequence:
                break
    finally:
        connection.close()
    return problem


class Subscription:
    """Follows a session over a connection of its own, and over lost connections without missing a frame."""

    def __init__(self, session: Session) -> None:
        self._session = session
        self._connection: Connection | None = None
        self._is_stopped = False
        self._subscribed_id = ""
        self._next_sequence = 0
        self._end_reason = ""
        self._min_version = 0
        """States of earlier versions lack an update that was made here, and are skipped."""
        self._latest: State | None = None

    def states(self) -> Generator[State]:
        """The present state, then each that follows, until the session is closed."""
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
                        # Updates of the first solve do not know yet whether they are its last.
                        if self._latest is not None and not self._latest.converged:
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
        """Those that come before the connection breaks."""
        try:
            for line in self._session.execute(self._subscribe).lines():
                frame = json.loads(line)
                yield frame
                if "outdated_ms" in frame:
                    return  # The server may have lost the session. A new connection reaches its current owner.
        except ConnectionLost:
            pass

    def stop(self) -> None:
        """Ends the iteration that another thread is in."""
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
            # All was read, and the end. A server that shuts down goes on with the session when it is back.
            raise (
                ConnectionLost("the server shuts down")
                if self._end_reason == "draining"
                else SessionGone("it has ended")
            )
        self._subscribed_id = session
        return response
