"""A live session on a server: its system is sent once, then what changes.

Connections break, servers restart, and sessions are forgotten. The client recovers as follows:

- Every update has an idempotency key, `source_node` and `sequence`, so it can be retried.
- Every read and update names the version of our last acknowledged update in `at_least`. The server rejects the request
  if that update was lost, so no read misses an update and no update overtakes a lost one.
- Updates that may not be durable yet stay in a log, which is replayed in order after such a rejection.
- A session that is gone is opened again from the client's own copy of the system.

A restart shows in the versions of the session: those of its next life begin at the next ten billion.

Versions count updates. More of them than we have sent are of others, and our copy is then not what the server holds.
"""

from __future__ import annotations

import json
import threading
import time
import uuid
from collections import deque
from collections.abc import Callable
from itertools import islice
from typing import Protocol, TypeVar

from weir._client import Client, reset_after_fork
from weir._errors import Closed, PermissionDenied, ServerError, SessionGone, UpdateConflict, UpdateLost, WeirError
from weir._http import Buffer, ConnectionLost
from weir._updates import Update

T = TypeVar("T")

VERSIONS_PER_EPOCH = 10**10
"""Versions in one life of a session."""
DURABILITY_MARGIN = 1.0
"""Seconds beyond those that the server names until an update counts as kept."""
STREAM_TIMEOUT = 2.0
"""Seconds until a stream that tells nothing counts as held back by a proxy."""
MAX_LOG_BYTES = 1 << 26
"""Of updates that may have to be sent again. Where more were lost, the whole system is sent."""


class System(Protocol):
    """What a session is opened with: our copy of a system."""

    def to_request(self) -> tuple[list[Buffer], str]: ...

    def undo(self, update: Update) -> None: ...


class Session:
    """One live session, for all threads of a process."""

    def __init__(self, server: Client, system: System, attached_id: str | None = None) -> None:
        """`system` is opened when it is needed, unless it is there already, as a session `of_others`."""
        self.server = server
        self._system = system
        self._attached_id = attached_id
        self.is_closed = False
        self._is_copy_ahead = False
        self._sequence = 0
        self._observed = 0, 0
        """The latest version that the server has told, and how many updates up to there are not known to be ours.

        Both at once, because Ctrl-C may come between two assignments.
        """
        self.reset()
        reset_after_fork(self)

    def reset(self) -> None:
        """Begins without a session. So does a forked process: the one that it sees is its parent's."""
        self.lock = threading.RLock()
        self._source = uuid.uuid4().hex
        self._switch_to(self._attached_id)

    def _switch_to(self, session: str | None = None) -> None:
        """Begins with another session, which has every change."""
        self._id = session
        self._observed = 0, self._observed[1]
        self._version = 0
        """The version of our last acknowledged update."""
        self._unsent: deque[Update] = deque()
        self._log: deque[tuple[int, Update]] = deque()
        """Acknowledged updates, each after the version of its predecessor."""
        self._log_bytes = 0

    def apply(self, modify_copy: Callable[[], list[Update]]) -> int:
        """Has updates count, in order, and answers with the number of their edits.

        `alter` makes them in our copy, unless it raises a :class:`WeirError`. If this is interrupted they still count:
        the next use sends them.

        Raises
        ------
        WeirError
            The server refuses one. Neither it nor those after it count.
        """
        with self.lock:
            self._check_open()
            # Ctrl-C may come anywhere. If this still stands at the next use, the system is sent as a whole.
            self._is_copy_ahead = self._attached_id is None
            try:
                updates = modify_copy()
            except WeirError:
                self._is_copy_ahead = False
                raise
            for update in updates:
                self._assign_sequence(update)
                self._unsent.append(update)
            self._is_copy_ahead = False
            self.execute(lambda *_: None)
            return sum(update.count for update in updates)

    def update_count(self) -> int:
        """A number that every change makes larger."""
        return self._sequence + self._is_copy_ahead

    def execute(self, action: Callable[[str, int], T]) -> T:
        """Sends all pending updates, then calls `action` with the session's ID and the version to pass as `at_least`.

        `action` is called again if the connection, the session or an update was lost.
        """

        def attempt() -> T:
            with self.lock:
                self._flush()
                session, version = str(self._id), self._version
            try:
                return action(session, version)
            except (SessionGone, UpdateLost) as error:
                self._recover(session, version, error)
                raise

        return self.server.retry(attempt)

    def record_version(self, session: str, version: int) -> None:
        """Records a version that the server has reported."""
        with self.lock:
            if session == self._id:
                self._count_updates(session, version)

    def synchronize(self) -> int:
        """Reads the server's version and replays lost updates. Returns the version of our last update."""

        def fetch_version(session: str, version: int) -> int:
            self.record_version(
                session, self.server.request_json("GET", f"sessions/{session}?at_least={version}")["system_version"]
            )
            return version

        return self.execute(fetch_version)

    def check_copy(self) -> None:
        """Sees whether our copy is what the server holds, as far as that has told.

        Raises
        ------
        UpdateConflict
            It is not.
        """
        if self._observed[1]:
            # That may be one of ours, whose answer was interrupted.
            self.execute(lambda *_: None)
        self._raise_on_foreign_updates()

    def _raise_on_foreign_updates(self) -> None:
        """Raises if somebody else has changed what we have a copy of."""
        if self._observed[1] and self._attached_id is None:
            hint = "name what changes with add and set, or open a system of your own with weir.live(A, b)"
            detail = "somebody else has changed the system, so its numbers are not known here"
            raise UpdateConflict(detail, "changed_by_others", hint)

    def _count_updates(self, session: str, version: int) -> None:
        """Counts the updates up to a version."""
        latest, foreign = self._observed
        epoch_start = version - version % VERSIONS_PER_EPOCH
        if epoch_start > latest:
            # Of the life before, too, there may be more than we know.
            durable = self._last_durable_version(session, epoch_start)
            foreign += max(durable - max(latest, durable - durable % VERSIONS_PER_EPOCH), 0)
            latest = epoch_start
        self._observed = max(version, latest), foreign + max(version - latest, 0)

    def _last_durable_version(self, session: str, epoch_start: int) -> int:
        """The last version before a life of the session, as that tells at its beginning."""
        connection = self.server.connect()
        connection.set_timeout(STREAM_TIMEOUT)
        try:
            target = f"/api/v1/sessions/{session}/stream?include_solution=false&from_sequence={epoch_start}"
            # It begins with what was opened, and that it was restored.
            lines = islice(connection.request("GET", target, accept="application/x-ndjson").lines(), 2)
            return max((json.loads(line).get("durable_version", 0) for line in lines), default=0)
        except ConnectionLost as error:
            if isinstance(error.__cause__, TimeoutError):
                return 0  # So it stays unknown. Few proxies do that, and fewer systems behind them have two users.
            raise
        finally:
            connection.close()

    def close(self) -> None:
        """Ends the session."""
        with self.lock:
            self.is_closed = True
            self.abandon()

    def abandon(self) -> None:
        """Has the session ended soon. Waits for nothing: Python calls this as it collects garbage."""
        session, self._id = self._id, None
        if session is not None and session != self._attached_id:
            self.server.abandon(session)

    def _check_open(self) -> None:
        if self.is_closed:
            raise Closed("the live system was closed")

    def _flush(self) -> None:
        """Sends what the server does not have. What it refuses is taken back, with all that comes after it."""
        self._check_open()
        try:
            self._send_all()
        except WeirError as error:
            # What could not be sent is sent with the next use, unless it may not be.
            if isinstance(error, ServerError) and not isinstance(error, PermissionDenied):
                raise
            self._is_copy_ahead = self._attached_id is None
            while self._unsent:
                self._system.undo(self._unsent.pop())
            self._is_copy_ahead = False
            raise

    def _send_all(self) -> None:
        if self._is_copy_ahead:
            self._raise_on_foreign_updates()
            self.abandon()
            self._sequence += 1
            self._is_copy_ahead = False
        if self._id is None:
            self._open()
        session = str(self._id)
        try:
            while self._unsent:
                self._send(session, self._unsent[0])
        except (SessionGone, UpdateLost) as error:
            self._recover(session, self._version, error)
            raise

    def _open(self) -> None:
        """Opens a session with the system as it is. That has all changes in it."""
        request = self._system.to_request()
        self._raise_on_foreign_updates()
        self._switch_to(self.server.open_session(*request))

    def _send(self, session: str, update: Update) -> None:
        """Sends an update and notes it in the log."""
        query, body, content_type = update.to_request(self._source)
        target = f"sessions/{session}/costs?at_least={self._version}{query}"
        try:
            ack = json.loads(self.server.request("POST", target, body, content_type).read())
        except UpdateConflict:
            self._count_updates(session, self.server.request_json("GET", f"sessions/{session}")["system_version"])
            if update.version:
                self.abandon()
                raise SessionGone("the server was restarted with an old state") from None
            hint = "set them to their new values: system.set((i, j), value)"
            detail = "somebody else has changed entries of A that this adds to, so their values are not known here"
            raise UpdateConflict(detail, "changed_by_others", hint) from None
        version = ack["system_version"]
        self._count_updates(session, version)
        if version != update.version:
            latest, foreign = self._observed
            self._observed, update.version = (latest, max(foreign - 1, 0)), version
        delays = {
            "durable": 0.0,
            "pending": DURABILITY_MARGIN + ack.get("durable_within_ms", 0) / 1e3,
            "not_durable": float("inf"),
        }
        # Without a store a session ends with its server, and is opened again from our copy.
        update.durable_at = time.monotonic() + delays[ack.get("durability", "durable")]
        self._log.append((self._version, update))
        self._version = version
        self._unsent.popleft()
        self._log_bytes += update.nbytes
        self._trim_log()

    def _trim_log(self) -> None:
        """Drops durable updates, and the oldest ones beyond the size limit. The latest update always stays."""
        now = time.monotonic()
        while len(self._log) > 1 and (self._log[0][1].durable_at <= now or self._log_bytes > MAX_LOG_BYTES):
            self._log_bytes -= self._log.popleft()[1].nbytes

    def _assign_sequence(self, update: Update) -> None:
        self._sequence += 1
        update.sequence = self._sequence

    def _recover(self, session: str, version: int, error: SessionGone | UpdateLost) -> None:
        """Prepares the retry of a request that has failed for this session and version, unless another thread has."""
        with self.lock:
            if session != self._id:
                return
            if isinstance(error, SessionGone):
                if not self._is_draining(session):
                    self._id = None
            elif version == self._version:
                self._rewind()

    def _rewind(self) -> None:
        """Queues the log for replay. If the loss reaches further back, the session is reopened from our copy."""
        if not self._log:
            return self.abandon()
        unsent = deque([*(update for _, update in self._log), *self._unsent])
        # One statement, so that Ctrl-C cannot separate the assignments.
        self._version, self._unsent, self._log, self._log_bytes = self._log[0][0], unsent, deque(), 0

    def _is_draining(self, session: str) -> bool:
        """Whether it has ended only because its server shuts down."""
        try:
            return bool(self.server.request_json("GET", f"sessions/{session}").get("end_reason") == "draining")
        except ConnectionLost:
            return True  # That will show when the server is back.
        except WeirError:
            return False
