"""The client side of a live session: the system is sent once, followed by incremental updates.

Connections can fail, servers can restart, and sessions can be lost. The client recovers as follows:

- Every update has an idempotency key, `source_node` and `sequence`, so it can be retried.
- Every read and update passes the version of this client's last acknowledged update as `at_least`. The server rejects
  the request if that update was lost, so no read misses an update and no update overtakes a lost one.
- Updates that may not be durable yet stay in a log, which is replayed in order after such a rejection.
- A session that no longer exists is reopened from the local copy of the system.

Each restart begins a new epoch of the session, whose versions start at the next multiple of ten billion.

Within an epoch, every update increments the version. If the version advances by more than this client has sent, another
client has made *foreign* updates, and the local copy no longer matches the server.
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
DURABILITY_MARGIN = 1.0
"""Seconds added to the server's `durable_within_ms` before an update is considered durable."""
STREAM_TIMEOUT = 2.0
"""Seconds after which a silent stream is assumed to be buffered by a proxy."""
MAX_LOG_BYTES = 1 << 26
"""Size limit of the replay log. If older updates are lost, the whole system is sent again."""


class System(Protocol):
    """The local copy of a system, from which a session is opened."""

    def to_request(self) -> tuple[list[Buffer], str]: ...

    def undo(self, update: Update) -> None: ...


class Session:
    """A live session, shared by all threads of a process."""

    def __init__(self, server: Client, system: System, attached_id: str | None = None) -> None:
        """Create a session that opens `system` on first use, or that attaches to the existing session `attached_id`."""
        self.server = server
        self._system = system
        self._attached_id = attached_id
        self.is_closed = False
        self._is_copy_ahead = False
        self._sequence = 0
        self._observed = 0, 0
        """The latest version that the server has reported, and the number of foreign updates up to that version.

        They are one tuple because Ctrl-C could arrive between two assignments.
        """
        self.reset()
        reset_after_fork(self)

    def reset(self) -> None:
        """Initialize the state. Also called after a fork, because the inherited session belongs to the parent."""
        self.lock = threading.RLock()
        self._source = uuid.uuid4().hex
        self._switch_to(self._attached_id)

    def _switch_to(self, session: str | None = None) -> None:
        """Switch to `session`, which already contains all updates, and clear the queue and the log."""
        self._id = session
        self._observed = 0, self._observed[1]
        self._version = 0
        """The version of this client's last acknowledged update."""
        self._unsent: deque[Update] = deque()
        self._log: deque[tuple[int, Update]] = deque()
        """Acknowledged updates, each paired with the version of the preceding one."""
        self._log_bytes = 0

    def apply(self, modify_copy: Callable[[], list[Update]]) -> int:
        """Apply updates in order, and return the number of entries that they change.

        `modify_copy` modifies the local copy and returns the corresponding updates, or raises a :class:`WeirError`
        without modifying it. If this call is interrupted, the next operation sends the updates.

        Raises
        ------
        WeirError
            If the server rejects an update. That update and all later ones are rolled back.
        """
        with self.lock:
            self._check_open()
            # Ctrl-C can arrive anywhere. If this flag is still set at the next operation, the whole system is resent.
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
        """Return a counter that increases with every update."""
        return self._sequence + self._is_copy_ahead

    def execute(self, action: Callable[[str, int], T]) -> T:
        """Send all pending updates, then call `action` with the session's ID and the version to pass as `at_least`.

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
        """Record a version that the server has reported."""
        with self.lock:
            if session == self._id:
                self._count_updates(session, version)

    def synchronize(self) -> int:
        """Fetch the server's version and replay lost updates. Return the version of this client's last update."""

        def fetch_version(session: str, version: int) -> int:
            self.record_version(
                session, self.server.request_json("GET", f"sessions/{session}?at_least={version}")["system_version"]
            )
            return version

        return self.execute(fetch_version)

    def check_copy(self) -> None:
        """Check that the local copy matches the server, based on the versions that it has reported so far.

        Raises
        ------
        UpdateConflict
            If another client has updated the system.
        """
        if self._observed[1]:
            # The extra update may be this client's own, if Ctrl-C interrupted its acknowledgement.
            self.execute(lambda *_: None)
        self._raise_on_foreign_updates(
            "update individual entries with add or set, or open a new system with weir.live(A, b)"
        )

    def _raise_on_foreign_updates(
        self, hint: str = "the session cannot be restored from that copy; open a new system with weir.live(A, b)"
    ) -> None:
        """Raise :class:`UpdateConflict` if foreign updates have invalidated the local copy."""
        if self._observed[1] and self._attached_id is None:
            detail = "another client has updated the system, so the local copy of A and b is out of date"
            raise UpdateConflict(detail, "update_conflict", hint)

    def _count_updates(self, session: str, version: int) -> None:
        """Count all new updates up to `version` as foreign. `_send` subtracts this client's own."""
        latest, foreign = self._observed
        epoch_start = version - version % VERSIONS_PER_EPOCH
        if epoch_start > latest:
            # The previous epoch may also have had updates that this client has not seen.
            durable = self._last_durable_version(session, epoch_start)
            foreign += max(durable - max(latest, durable - durable % VERSIONS_PER_EPOCH), 0)
            latest = epoch_start
        self._observed = max(version, latest), foreign + max(version - latest, 0)

    def _last_durable_version(self, session: str, epoch_start: int) -> int:
        """Return the last durable version before the epoch that begins at `epoch_start`, or 0 if it is unknown."""
        connection = self.server.connect()
        connection.set_timeout(STREAM_TIMEOUT)
        try:
            target = f"/api/v1/sessions/{session}/stream?include_solution=false&from_sequence={epoch_start}"
            # The stream of an epoch begins with the frames `session_opened` and `restored`.
            lines = islice(connection.request("GET", target, accept="application/x-ndjson").lines(), 2)
            return max((json.loads(line).get("durable_version", 0) for line in lines), default=0)
        except ConnectionLost as error:
            if isinstance(error.__cause__, TimeoutError):
                return 0  # A buffering proxy is rare, and even rarer in front of a system with two writers.
            raise
        finally:
            connection.close()

    def close(self) -> None:
        with self.lock:
            self.is_closed = True
            self.abandon()

    def abandon(self) -> None:
        """Queue the session for deletion. This never blocks, so it is safe to call during garbage collection."""
        session, self._id = self._id, None
        if session is not None and session != self._attached_id:
            self.server.abandon(session)

    def _check_open(self) -> None:
        if self.is_closed:
            if self._attached_id is not None:
                raise Closed(f"the attached system is closed; attach again with server.attach({self._attached_id!r})")
            raise Closed("the live system is closed; open a new one with weir.live(A, b)")

    def _flush(self) -> None:
        """Send all pending updates. If the server rejects one, roll it back together with all later ones."""
        self._check_open()
        try:
            self._send_all()
        except WeirError as error:
            # After a server error, updates stay queued for the next operation, unless permission was denied.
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
        """Open a new session from the local copy, which includes all updates."""
        request = self._system.to_request()
        self._raise_on_foreign_updates()
        self._switch_to(self.server.open_session(*request))

    def _send(self, session: str, update: Update) -> None:
        """Send an update and append it to the replay log."""
        query, body, content_type = update.to_request(self._source)
        target = f"sessions/{session}/costs?at_least={self._version}{query}"
        try:
            ack = json.loads(self.server.request("POST", target, body, content_type).read())
        except UpdateConflict:
            self._count_updates(session, self.server.request_json("GET", f"sessions/{session}")["system_version"])
            if update.version:
                self.abandon()
                hint = "open a new system with weir.live(A, b)"
                detail = "the server restarted and lost recent updates, which this client could not apply again"
                raise SessionGone(detail, hint=hint) from None
            hint = "set the entries instead of adding to them: system.set((i, j), value)"
            detail = "cannot add to entries of A that another client has changed"
            raise UpdateConflict(detail, "update_conflict", hint) from None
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
        # A server without a store omits `durability`. Its sessions are reopened from the local copy, not replayed.
        update.durable_at = time.monotonic() + delays[ack.get("durability", "durable")]
        self._log.append((self._version, update))
        self._version = version
        self._unsent.popleft()
        self._log_bytes += update.nbytes
        self._trim_log()

    def _trim_log(self) -> None:
        """Drop durable updates, and the oldest ones beyond the size limit. The latest update is always retained."""
        now = time.monotonic()
        while len(self._log) > 1 and (self._log[0][1].durable_at <= now or self._log_bytes > MAX_LOG_BYTES):
            self._log_bytes -= self._log.popleft()[1].nbytes

    def _assign_sequence(self, update: Update) -> None:
        self._sequence += 1
        update.sequence = self._sequence

    def _recover(self, session: str, version: int, error: SessionGone | UpdateLost) -> None:
        """Prepare to retry a request that failed for this session and version, unless another thread already has."""
        with self.lock:
            if session != self._id:
                return
            if isinstance(error, SessionGone):
                if not self._is_draining(session):
                    self._id = None
            elif version == self._version:
                self._rewind()

    def _rewind(self) -> None:
        """Queue the log for replay. If the loss reaches further back, the session is reopened from the local copy."""
        if not self._log:
            return self.abandon()
        unsent = deque([*(update for _, update in self._log), *self._unsent])
        # One statement, so that Ctrl-C cannot separate the assignments.
        self._version, self._unsent, self._log, self._log_bytes = self._log[0][0], unsent, deque(), 0

    def _is_draining(self, session: str) -> bool:
        """Return whether the session has ended only because its server is shutting down."""
        try:
            return bool(self.server.request_json("GET", f"sessions/{session}").get("end_reason") == "draining")
        except ConnectionLost:
            return True  # The retry will find out once the server is back.
        except WeirError:
            return False
