"""Subscriptions to the frames of a session on a server."""

from __future__ import annotations

import json
import math
from collections.abc import Generator, Iterator
from dataclasses import replace

import numpy as np

from weir._arrays import Array, Vector
from weir._errors import Closed
from weir._live.names import Id
from weir._live.states import State
from weir._remote.feeds import warn_about_missed_updates
from weir._remote.http import Connection, ConnectionLost, Response
from weir._remote.messages import ErrorBound, ErrorFrame, Frame, StateFrame, parse_time
from weir._remote.session import Session, raise_if_ended

MAX_FOLLOWED_ENTRIES = 10_000
MAX_INDEX_LIST_LENGTH = 7_000
"""Maximum number of characters of the indices in a URL. Proxies limit the request line to about 8 KiB."""


def parse_state(frame: StateFrame, x: Vector, labels: tuple[str, ...] | None = None) -> State:
    """Parse an `iteration_update` or `solution` frame."""
    bound = frame.get("error_bound", ErrorBound(kind="none"))
    return State(
        x=x,
        version=frame["system_version"],
        time=parse_time(frame["timestamp"]),
        iteration=frame["iteration"],
        residual_norm=frame["residual_norm"],
        relative_residual=frame["relative_residual"],
        residual_is_bound=frame.get("residual_is_bound", False),
        converged=frame.get("converged", False),
        error_bound=bound.get("absolute", math.inf),
        error_bound_kind=bound["kind"],
        strategy=frame.get("strategy", {}).get("name"),
        labels=labels,
    )


def is_solver_error(frame: ErrorFrame) -> bool:
    """Return whether a frame reports that the system cannot be solved. Errors of feeds do not stop the solver."""
    return frame["problem"]["category"] != "feed"


class FollowedEntries:
    """A subscriber's copy of all of `x`, or of the entries at `indices`."""

    def __init__(self, indices: Array | None) -> None:
        self._indices = indices
        self._x: Vector = np.zeros(0)
        self._labels: dict[int, str] = {}

    def selection(self) -> str | list[Id]:
        """Return the value of `follow`."""
        if self._indices is None or len(self._indices) > MAX_FOLLOWED_ENTRIES:
            return "all"
        # `progress` would omit the `solution` frame, which is the converged state of the initial solve.
        return self._indices.tolist() or [0]

    def apply(self, frame: Frame) -> None:
        match frame["type"]:
            case "session_opened":
                self._resize(frame["analysis"]["order"])
                self._labels = {}
            case "system_replaced":
                self._resize(frame["unknowns"])
                self._labels = {}
            case "solution" | "snapshot":
                self._resize(frame["unknowns"])
                self._x[frame.get("indices", slice(None))] = frame["x"]
                self._labels = dict(zip(frame.get("indices", range(len(self._x))), frame.get("labels", ())))
            case "iteration_update":
                changes = frame["x_partial"]
                self._resize(changes.get("unknowns", len(self._x)))
                self._x[changes["indices"]] = changes["values"]
                self._labels.update(changes.get("labels", ()))

    def values(self) -> Vector:
        """Return a read-only copy of the followed entries."""
        if (indices := self._indices) is None:
            values = self._x.copy()
        else:
            if indices.dtype == object:
                known = {label: index for index, label in self._labels.items()}
                indices = np.array(
                    [known.get(unknown, len(self._x)) if isinstance(unknown, str) else unknown for unknown in indices]
                )
            values = np.where(indices < len(self._x), self._x.take(indices, mode="clip"), np.nan)
        values.setflags(write=False)
        return values

    def labels(self) -> tuple[str, ...] | None:
        if not self._labels:
            return None
        ids = range(len(self._x)) if self._indices is None else self._indices
        return tuple(unknown if isinstance(unknown, str) else self._labels.get(unknown, "") for unknown in ids)

    def _resize(self, size: int) -> None:
        if size != len(self._x):
            old = self._x[:size]
            self._x = np.zeros(size)
            self._x[: len(old)] = old


class FrameStream:
    """Streams a session's frames over a dedicated connection, which another thread can interrupt."""

    def __init__(self, session: Session, follow: str | list[Id], query: str = "") -> None:
        self._session = session
        self._follow = [json.dumps(follow).encode()]
        self._query = query
        self._connection: Connection | None = None
        self._is_stopped = False
        self._subscribed_id = ""
        self._next_sequence = 0
        """The frame from which a new connection resumes, or 0 to start with the current state."""
        self._end_reason = ""
        self._min_version = 0
        """States of earlier versions lack an update from this client, and are skipped."""

    def _finish(self) -> None:
        self._session.on_close.discard(self.stop)
        if self._connection is not None:
            self._connection.close()

    def _frames(self) -> Iterator[Frame]:
        """Yield frames until the connection ends."""
        try:
            response = self._session.execute(self._subscribe)
            if self._is_stopped:
                return  # `stop` may have interrupted the previous connection instead of this one.
            for line in response.lines():
                frame: Frame = json.loads(line)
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

        target = f"sessions/{session}/stream?at_least={version}{self._query}"
        if session != self._subscribed_id:
            # The stream of a session that has ended would begin with its last `x`.
            self._session.fetch_status(session, version)
            self._min_version = version
            self._end_reason = ""
        elif self._end_reason == "deleted":
            raise_if_ended(self._end_reason)
        elif self._next_sequence:
            target += f"&from_sequence={self._next_sequence}"

        self._connection = server.connect()
        response = server.request(
            "POST", target, self._follow, "application/json", "application/x-ndjson", via=self._connection
        )
        if response.status == 204:
            raise_if_ended(self._end_reason)

        if session != self._subscribed_id:
            self._subscribed_id = session
            self._next_sequence = 0
        return response


class Subscription(FrameStream):
    """Streams a session's states, and reconnects without losing frames."""

    def __init__(self, session: Session, indices: Array | None) -> None:
        self._entries = FollowedEntries(indices)
        super().__init__(session, self._entries.selection())

    def states(self) -> Generator[State]:
        """Yield the current state and then each new one, until the session is closed."""
        self._session.on_close.add(self.stop)
        state = None
        was_marked = False

        try:
            while not self._is_stopped:
                for frame in self._frames():
                    self._next_sequence = frame["sequence"] + 1
                    self._entries.apply(frame)

                    if frame["type"] == "restored":
                        _, self._min_version = self._session.synchronize()
                    elif frame["type"] == "end":
                        self._end_reason = frame["reason"]
                    elif frame["type"] in ("iteration_update", "solution"):
                        if frame["system_version"] >= self._min_version:
                            is_marked = "missed_feed_updates" in frame
                            if is_marked and not was_marked:
                                warn_about_missed_updates()
                            was_marked = is_marked
                            state = parse_state(frame, self._entries.values(), self._entries.labels())
                            yield state
                    elif frame["type"] == "error" and is_solver_error(frame) and state is not None:
                        reason = frame["problem"]["detail"]
                        version = frame["system_version"]
                        yield replace(state, version=version, converged=False, unsolvable_reason=reason)
        except Closed:
            pass
        finally:
            self._finish()
