"""Subscriptions to the frames of a session on a server."""

from __future__ import annotations

import json
import math
import threading
from collections.abc import Generator, Iterator
from dataclasses import replace
from typing import TYPE_CHECKING, Generic, TypeVar

import numpy as np

from weir._arrays import Array, Vector
from weir._errors import Closed
from weir._live.names import Id
from weir._live.states import State
from weir._remote.feeds import missed_updates_error
from weir._remote.http import ConnectionLost
from weir._remote.messages import ErrorBound, ErrorFrame, Frame, StateFrame, parse_time
from weir._remote.session import Session, raise_if_ended

if TYPE_CHECKING:
    from weir._remote.connection import Connection, Response

T = TypeVar("T")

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
        doubtful_inputs=frame.get("doubtful_inputs", 0),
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


class FrameStream(Generic[T]):
    """Follows a session over a dedicated connection, and yields the latest item to a consumer of any speed.

    A thread receives the frames as they arrive. The server conflates them only once the buffers of the sockets are
    full, and those can hold thousands of outdated states.
    """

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

        self._lock = threading.Lock()
        """Guards what `_receive` records and `_take` returns."""
        self._has_news = threading.Event()
        self._has_ended = False
        self._error: BaseException | None = None

    def _receive(self, frame: Frame) -> None:
        """Record a frame, in the receiving thread."""
        raise NotImplementedError

    def _take(self) -> T | None:
        """Return the next item if there is one, in the consumer's thread."""
        raise NotImplementedError

    def _on_connect(self) -> None:
        """Prepare for the frames of a new connection."""

    def states(self) -> Generator[T]:
        """Yield the current item and then the latest one, until the session is closed."""
        threading.Thread(target=self._receive_all, name="weir-stream", daemon=True).start()
        try:
            while True:
                self._has_news.clear()
                has_ended = self._has_ended
                with self._lock:
                    item = self._take()

                if item is not None:
                    yield item
                elif self._error is not None and has_ended:
                    raise self._error
                elif has_ended:
                    return
                else:
                    self._has_news.wait()
        finally:
            self.stop()

    def _receive_all(self) -> None:
        self._session.on_close.add(self.stop)
        try:
            while not self._is_stopped:
                self._on_connect()
                for frame in self._frames():
                    if frame["type"] == "end":
                        self._end_reason = frame["reason"]
                    elif self._has_missed_updates(frame):
                        raise missed_updates_error()
                    with self._lock:
                        self._receive(frame)
                    self._has_news.set()
        except Closed:
            pass
        except BaseException as error:
            self._error = error
        finally:
            self._session.on_close.discard(self.stop)
            if self._connection is not None:
                self._connection.close()
            self._session.server.close_connection()  # This thread has another one for its requests.
            self._has_ended = True
            self._has_news.set()

    def _has_missed_updates(self, frame: Frame) -> bool:
        """Return whether `frame` is a current state of a system that lacks updates of a feed."""
        if frame["type"] == "iteration_update" or frame["type"] == "solution":
            return "missed_feed_updates" in frame and frame["system_version"] >= self._min_version
        return False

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


class Subscription(FrameStream[State]):
    """Streams a session's states, and reconnects without losing frames."""

    def __init__(self, session: Session, indices: Array | None) -> None:
        self._entries = FollowedEntries(indices)
        super().__init__(session, self._entries.selection())
        self._frame: StateFrame | None = None
        """The frame of the latest state, until that is built. Building one copies all followed entries."""
        self._state: State | None = None
        self._is_taken = False

    def _receive(self, frame: Frame) -> None:
        self._next_sequence = frame["sequence"] + 1
        match frame["type"]:
            case "iteration_update" | "solution" if frame["system_version"] >= self._min_version:
                self._entries.apply(frame)
                self._frame = frame
                self._is_taken = False
            case "iteration_update" | "solution" | "snapshot" | "session_opened" | "system_replaced":
                self._latest_state()  # It needs the entries as they are now.
                self._entries.apply(frame)
            case "restored":
                _, self._min_version = self._session.synchronize()
            case "error" if is_solver_error(frame) and (state := self._latest_state()):
                reason = frame["problem"]["detail"]
                self._state = replace(state, version=frame["system_version"], converged=False, unsolvable_reason=reason)
                self._is_taken = False

    def _latest_state(self) -> State | None:
        if self._frame is not None:
            self._state = parse_state(self._frame, self._entries.values(), self._entries.labels())
            self._frame = None
        return self._state

    def _take(self) -> State | None:
        if self._is_taken:
            return None
        self._is_taken = True

        return self._latest_state()
