"""The client side of a live session: the system is sent once, followed by incremental updates.

Connections can fail, servers can restart, and sessions can be lost. The client recovers as follows:

- Every update has an idempotency key, `source_node` and `sequence`, so it can be retried.
- Every read and update passes the version of this client's last acknowledged update as `at_least`. The server rejects
  the request if that update was lost, so no read misses an update and no update overtakes a lost one.
- Updates that may not be durable yet stay in a log, which is replayed in order after such a rejection.
- A *private* session that was lost or has timed out is reopened from the local copy of the system.

A session is private if it has no name, this client created it, and no other client is known to use it. Any other
session is *shared*, and is never reopened. So is one with labels, edges, inputs or outputs, which the copy lacks.

The local copy is a cache of one version. Every update increments the version, so the copy is current as long as each
acknowledgement advances the version by one. Otherwise it is discarded, and downloaded when it is needed again. Each
restart begins a new epoch of the session, whose versions start at the next multiple of ten billion.
"""

from __future__ import annotations

import io
import json
import threading
import time
import uuid
from collections import deque
from collections.abc import Callable
from contextlib import suppress
from typing import NoReturn, TypeVar

import numpy as np
from scipy import sparse

from weir._arrays import CompressedMatrix, Coords, Vector, as_vector
from weir._errors import (
    Closed,
    InvalidSystem,
    PermissionDenied,
    RequestRejected,
    ServerError,
    SessionEnded,
    SessionGone,
    UpdateLost,
    VersionLost,
    WeirError,
    ended_error,
    network_replacement_error,
)
from weir._fork import reset_after_fork
from weir._live.outputs import Document
from weir._remote.client import Client
from weir._remote.http import ConnectionLost
from weir._remote.local_copy import LocalCopy
from weir._remote.messages import Acknowledgement, SessionStatus
from weir._remote.npy import NPZ
from weir._remote.solve import encode_system
from weir._remote.updates import Update, increment_update, replacement, set_update
from weir._solve import Options

T = TypeVar("T")

WAIT_MS = 25_000
"""Duration of one long poll. Proxies close connections that have been idle for a minute."""
VERSIONS_PER_EPOCH = 10**10
DURABILITY_MARGIN = 1.0
"""Seconds added to the server's `durable_within_ms` before an update is considered durable."""
MAX_EDITS = 1 << 20
"""Maximum number of entries that one update can edit."""
MAX_LOG_BYTES = 1 << 26
"""Size limit of the replay log."""
UNKNOWN_SIZE = 1 << 31
"""Placeholder for the number of unknowns if the API key lacks the ``read`` permission."""

INTERRUPTIONS = {None, "draining", "evicted", "moved"}
"""End reasons after which a session continues, on the same server or another one."""
LOSSES = {"unknown_session", "deleted", "expired", "idle"}
"""End reasons that a new session for the same system would not immediately repeat."""


class Session:
    """A live session, used by all threads of a process.

    Attributes
    ----------
    name : str or None
        The `session_id` by which other clients can open the session. None until a private session has been opened.
    size : int
        The number of unknowns when it was last known.
    is_shared : bool
        Whether other clients may use the session.
    has_network : bool
        Whether the system had labels, edges, inputs or outputs when that was last known.
    end : SessionEnded or None
        The error of all further operations, once the session is known to have ended.
    on_close : set of callable
        Functions that `close` calls.
    """

    def __init__(self, server: Client, name: str | None, internal_id: str | None, size: int) -> None:
        """Use an existing session, which is shared and outlives this object."""
        self.server = server
        self.name = name
        self._id = internal_id
        self.size = size
        self.is_shared = True
        self.is_closed = False
        self.has_network = False
        self.end: SessionEnded | None = None
        self._is_owner = False

        self._options: Options = {}
        self._x0: Vector | None = None
        self._copy: LocalCopy | None = None
        self._copy_version = 0
        """The version that has the values of the local copy, once the pending updates are applied to it."""
        self._sequence = 0
        self.superseded = 0
        """The number of this client's values that the server has skipped as late."""
        self.report_time = 0
        """The timestamp of this client's latest agent report, in microseconds."""
        self._init_process_state()
        reset_after_fork(self)
        server.dependents.add(self)

    @classmethod
    def private(cls, server: Client, copy: LocalCopy, x0: Vector | None, options: Options) -> Session:
        """Return a private session, which is opened on first use and deleted when it is closed."""
        session = cls(server, None, None, len(copy.b))
        session.is_shared = False
        session._is_owner = True
        session._copy = copy
        session._options = options
        session._x0 = x0
        return session

    @classmethod
    def owned(cls, server: Client, internal_id: str, size: int) -> Session:
        """Return the session of a new unnamed network. It is shared, but is deleted when it is closed."""
        session = cls(server, internal_id, internal_id, size)
        session._is_owner = session.has_network = True
        return session

    def reset(self) -> None:
        """Leave the parent's private session, or become another client of its shared one, after a fork."""
        if self.is_shared:
            self._is_owner = False
            self._copy = None
        else:
            self._id = None
        self._init_process_state()

    def _init_process_state(self) -> None:
        self.lock = threading.RLock()
        self.on_close: set[Callable[[], None]] = set()
        self._source = uuid.uuid4().hex
        self._forget_updates()

    def _forget_updates(self) -> None:
        self._version = 0
        """The version of this client's last acknowledged update."""
        self._unsent: deque[Update] = deque()
        self._log: deque[tuple[int, Update]] = deque()
        """Acknowledged updates, each paired with the version of the preceding one."""
        self._log_bytes = 0

    def share(self) -> str:
        """Return the name of the session, and assume from now on that other clients use it."""
        with self.lock:
            if not self.is_shared:
                self.execute(lambda *_: None)
                self.is_shared = True
            return str(self.name)

    def add(self, coords: Coords, values: Vector) -> None:
        def edit(copy: LocalCopy | None) -> Update:
            if copy:
                copy.add(coords, values)
            return increment_update(coords, values)

        self._edit(len(values), edit)

    def set(self, coords: Coords, values: Vector) -> None:
        def edit(copy: LocalCopy | None) -> Update:
            if copy:
                copy.set(coords, values)
            return set_update((coords, values))

        self._edit(len(values), edit)

    def edit_network(self, document: Document) -> None:
        """Apply an update that may refer to names. The local copy cannot follow it."""
        with self.lock:
            if document.keys() & {"outputs", "add_inputs"}:
                self.share()
            self._apply(lambda _: (Update({}, document), None))
            self.has_network = True

    def _edit(self, count: int, edit: Callable[[LocalCopy | None], Update]) -> None:
        """Apply the update of `count` entries that `edit` returns after making it in the local copy."""
        with self.lock:
            if count <= MAX_EDITS:
                return self._apply(lambda copy: (edit(copy), copy))
            # A replacement would undo concurrent updates by other clients.
            if self.is_shared:
                detail = f"expected at most {MAX_EDITS:,} entries in one update of a shared system, found {count:,}"
                raise InvalidSystem(detail, "invalid_costs", "make several calls, or call update(A, b)")
            current = self.local_copy()
            self._apply(lambda _: (_within_limit(edit(current), current), current))

    def replace(self, A: CompressedMatrix, b: Vector) -> None:
        with self.lock:
            self._apply(lambda copy: (replacement(A, b), copy and LocalCopy(A, b)))
            if self.size != UNKNOWN_SIZE:
                self.size = len(b)

    def update(self, A: CompressedMatrix | None, b: Vector | None) -> int:
        """Set the entries in which `A` and `b` differ from the server's, and return their number."""
        with self.lock:
            count = 0
            if not self.is_shared and (copy := self._copy):
                # Save a round trip by checking the copy afterward.
                count = self._send_differences(copy, A, b)
                if not count:
                    self.synchronize()
                if self._copy is copy:
                    return count
            status, _ = self.synchronize()
            if status.get("network", {}).get("edges"):
                return self._update_injection(A, b)
            return count + self._send_differences(self.local_copy(), A, b)

    def _update_injection(self, A: CompressedMatrix | None, b: Vector | None) -> int:
        """Like `update`, for a system with edges. Its `b` includes their offsets, so it has no local copy."""
        if A is not None:
            raise InvalidSystem("a system with edges does not accept changes of A", "invalid_costs", "call set_edge")
        if b is None:
            return 0
        definition = self.execute(self.download_definition)
        is_changed = as_vector(b, len(definition["vector"])) != definition["vector"]
        is_changed[[grounded["node"] for grounded in definition.get("ground", ())]] = False
        indices = np.flatnonzero(is_changed)
        self.set((indices,), b[indices])
        return len(indices)

    def local_copy(self) -> LocalCopy:
        """Return the local copy, which is downloaded if there is none. The caller holds the lock."""
        return self._copy or self.execute(self._download_copy)

    def _send_differences(self, copy: LocalCopy, A: CompressedMatrix | None, b: Vector | None) -> int:
        count = 0

        def modify(_: LocalCopy | None) -> tuple[Update, LocalCopy]:
            nonlocal count
            edits = set_update(*copy.assign(A, b))
            count = edits.count
            return _within_limit(edits, copy), copy

        try:
            self._apply(modify)
        except InvalidSystem as error:
            if error.reason != "too_many_entries":
                raise
            self._apply(lambda _: (replacement(copy.matrix.array, copy.b), copy))
        return count

    def _apply(self, modify: Callable[[LocalCopy | None], tuple[Update, LocalCopy | None]]) -> None:
        """Apply an update, unless it is empty.

        `modify` returns the update and the local copy with its changes, or raises a :class:`WeirError` without changing
        the copy. If this call is interrupted, the update is either discarded or sent by the next operation.
        """
        with self.lock:
            self._check_open()

            # Ctrl-C can arrive anywhere, so the copy counts as unknown until it agrees with the queue again.
            copy, self._copy = self._copy, None
            try:
                update, copy = modify(copy)
            except WeirError:
                self._copy = copy
                raise

            if update.is_replacement and self.has_network:
                raise network_replacement_error()
            if update.is_replacement or update.count:
                update.sequence = self._sequence = self._sequence + 1
                self._unsent.append(update)

            # One statement, so that Ctrl-C cannot separate the assignments.
            self._copy, self.size = copy, len(copy.b) if copy else self.size
            self.execute(lambda *_: None)

    def update_count(self) -> int:
        """Return the number of updates that this client has made."""
        return self._sequence

    def execute(self, action: Callable[[str, int], T]) -> T:
        """Send all pending updates, then call `action` with the internal ID and the version to pass as `at_least`.

        `action` is called again if the connection, a private session or an update was lost.
        """

        def attempt() -> T:
            with self.lock:
                self._flush()
                session = str(self._id)
                version = self._version
            try:
                return action(session, version)
            except (SessionGone, VersionLost) as error:
                self._recover(session, version, error)
                raise

        return self.server.retry(attempt)

    def synchronize(self) -> tuple[SessionStatus, int]:
        """Replay lost updates. Return the status of the running session, and the version of the last own update."""
        return self.execute(lambda session, version: (self.fetch_status(session, version), version))

    def fetch_status(self, session: str, version: int) -> SessionStatus:
        """Return the status, or raise :class:`SessionGone` if the session has ended. An action for `execute`."""
        status: SessionStatus = self.server.request_json(
            "GET", f"sessions/{session}?at_least={version}&include_agents=false"
        )
        raise_if_ended(status.get("end_reason"))
        self.record_version(session, status["system_version"])
        self.size = status["unknowns"]
        self.has_network = "network" in status
        return status

    def download(self, session: str, version: int) -> tuple[sparse.csr_array, Vector, int]:
        """Return `A`, `b` and their version. An action for `execute`."""
        body = self.server.request("GET", f"sessions/{session}/system?at_least={version}", accept=NPZ).read()
        with np.load(io.BytesIO(body)) as arrays:
            b = arrays["b"]
            A = sparse.csr_array((arrays["data"], arrays["indices"], arrays["indptr"]), shape=(len(b), len(b)))
            return A, b, int(arrays["system_version"])

    def download_definition(self, session: str, version: int) -> Document:
        """Return the system with its labels, edges, inputs and outputs. An action for `execute`."""
        definition: Document = self.server.request_json("GET", f"sessions/{session}/system?at_least={version}")
        return definition

    def _download_own_values(self, session: str, version: int) -> tuple[sparse.csr_array, Vector, int]:
        """Like `download`, but without what inputs add to a system that has no edges."""
        definition = self.download_definition(session, version)
        b = np.array(definition["vector"], float)
        data = definition["matrix"]["data"]
        arrays = np.array(data["values"], float), data["col_indices"], data["row_pointers"]
        return sparse.csr_array(arrays, shape=(len(b), len(b))), b, definition["system_version"]

    def _download_copy(self, session: str, version: int) -> LocalCopy:
        download = self._download_own_values if self.has_network else self.download
        A, b, self._copy_version = download(session, version)
        # One statement, so that Ctrl-C cannot separate the assignments.
        self._copy, self.size = LocalCopy(A, b), len(b)
        return self._copy

    def record_version(self, session: str, version: int) -> None:
        """Record a version that a read has reported."""
        with self.lock:
            # A pending update may already have been applied, if Ctrl-C interrupted its acknowledgement.
            if session == self._id and not self._unsent:
                self._check_copy(version, self._copy_version)

    def _check_copy(self, version: int, expected: int) -> None:
        """Discard the local copy if `version` is later than the one that this client's own updates explain."""
        if self._copy and version > expected:
            self._copy = None
            self.is_shared |= version // VERSIONS_PER_EPOCH == expected // VERSIONS_PER_EPOCH
        self._copy_version = max(self._copy_version, version)

    def close(self) -> None:
        with self.lock:
            self.is_closed = True
            self._copy = None
            self.abandon()
        for callback in list(self.on_close):
            callback()

    def delete(self) -> None:
        """Delete the session on the server, and close it. A session that no longer exists counts as deleted."""
        with self.lock:
            if self._id is not None:
                self.server.retry(lambda: delete_if_exists(self.server, str(self._id)))
            self._is_owner = False
            self.close()

    def abandon(self) -> None:
        """Queue the session for deletion if this object owns it. This is safe to call during garbage collection."""
        if self._is_owner:
            # One statement, so that Ctrl-C cannot separate the assignments.
            session, self._id = self._id, None
            if session is not None:
                self.server.abandon(session)

    def _check_open(self) -> None:
        if self.is_closed:
            raise Closed("the live system is closed; open one with weir.live(A, b) or server.open(name)")
        if self.end is not None:
            raise SessionEnded(*self.end.args)

    def _flush(self) -> None:
        """Send all pending updates, and make sure that a private session could be reopened."""
        self._check_open()
        if self._id is None:
            self._open()
        session = str(self._id)
        try:
            while self._unsent:
                self._send(session, self._unsent[0])
            if not self.is_shared and not self._copy:
                self._download_copy(session, self._version)
        except (SessionGone, VersionLost) as error:
            self._recover(session, self._version, error)
            raise

    def _open(self) -> None:
        """Open a private session from the local copy, which includes all updates."""
        if not self._copy:
            self._end("unknown_session")
        request = encode_system(self._copy.matrix.array, self._copy.b, self._x0, self._options | {"live": True})
        self._forget_updates()
        self._copy_version = 0
        self.name = self._id = self.server.open_session(*request)
        self._x0 = None  # The guess does not apply to a later system that is reopened.

    def _send(self, session: str, update: Update) -> None:
        """Send an update and append it to the replay log."""
        method, target, body, content_type = update.request(self._source, self._version)
        try:
            response = self.server.request(method, f"sessions/{session}/{target}", body, content_type)
        except WeirError as error:
            if update.is_replacement and error.reason == "insufficient_memory":
                # Waiting for memory would block all later operations.
                self._reject(session, update, RequestRejected(*error.args))
            if isinstance(error, RequestRejected | PermissionDenied) or not isinstance(error, ServerError):
                self._reject(session, update, error)
            raise  # The update stays queued for the next attempt or operation.

        ack: Acknowledgement = json.loads(response.read())
        self._check_copy(ack["system_version"], self._copy_version + 1)
        if update.durable_at is None:  # A replay has been counted.
            self.superseded += ack.get("superseded", 0)

        delays = {
            "durable": 0.0,
            "pending": DURABILITY_MARGIN + ack.get("durable_within_ms", 0) / 1e3,
        }
        # A server without a store omits `durability`. It loses whole sessions, so there is nothing to replay.
        update.durable_at = time.monotonic() + delays[ack.get("durability", "durable")]
        update.nbytes = sum(map(len, body))

        self._log.append((self._version, update))
        self._version = ack["system_version"]
        self._unsent.popleft()
        self._log_bytes += update.nbytes
        self._trim_log()

    def _reject(self, session: str, update: Update, error: WeirError) -> NoReturn:
        """Discard a rejected update and all later ones, together with the local copy that includes them."""
        self._copy = None
        self._unsent.clear()
        if not self.is_shared:
            with suppress(WeirError, ConnectionLost):  # The next operation tries again.
                self._download_copy(session, self._version)
        if update.durable_at is not None:
            raise _update_lost(f"it rejected their replay: {error.args[0]}") from error
        raise error

    def _trim_log(self) -> None:
        """Drop durable updates, and the oldest ones beyond the size limit. The latest update is always retained."""
        now = time.monotonic()
        while len(self._log) > 1 and ((self._log[0][1].durable_at or 0) <= now or self._log_bytes > MAX_LOG_BYTES):
            self._log_bytes -= self._log.popleft()[1].nbytes

    def _recover(self, session: str, version: int, error: SessionGone | VersionLost) -> None:
        """Prepare to retry a request that failed for this session and version, unless another thread already has.

        Raises
        ------
        SessionEnded, UpdateLost
            If a retry cannot succeed.
        """
        with self.lock:
            self._check_open()
            if session != self._id:
                return

            if isinstance(error, VersionLost):
                if version == self._version:
                    self._rewind()
                return

            try:
                status: SessionStatus = self.server.request_json("GET", f"sessions/{session}")
                reason = status.get("end_reason")
                is_copy_current = status["system_version"] == self._copy_version
            except (SessionGone, PermissionDenied):
                reason = error.reason
                is_copy_current = True

            if reason is None or reason in INTERRUPTIONS:
                return
            if reason in LOSSES and self._can_reopen() and is_copy_current:
                return self.abandon()
            self._end(reason)

    def _can_reopen(self) -> bool:
        return not self.is_shared and self._copy is not None

    def _end(self, reason: str) -> NoReturn:
        # One statement, so that Ctrl-C cannot separate the assignments.
        self.end, self._copy = ended_error(str(self.name), reason), None
        self._forget_updates()
        raise SessionEnded(*self.end.args) from None

    def _rewind(self) -> None:
        """Queue the log for replay. If the loss reaches further back, reopen the session or report the loss."""
        if self._log:
            unsent = deque([*(update for _, update in self._log), *self._unsent])
            # One statement, so that Ctrl-C cannot separate the assignments.
            self._version, self._unsent, self._log, self._log_bytes = self._log[0][0], unsent, deque(), 0
        elif self._can_reopen():
            self.abandon()
        else:
            self._copy = None
            self._forget_updates()
            raise _update_lost("they are too old to be replayed") from None


def _within_limit(edits: Update, copy: LocalCopy) -> Update:
    """Return `edits` or, if there are too many for one update, a replacement with `copy`, which includes them."""
    return edits if edits.count <= MAX_EDITS else replacement(copy.matrix.array, copy.b)


def delete_if_exists(server: Client, session: str) -> None:
    """Delete a session. An action for `Client.retry`, which would otherwise wait for a missing session to appear."""
    with suppress(SessionGone):
        server.request("DELETE", f"sessions/{session}").read()


def raise_if_ended(end_reason: str | None) -> None:
    """Fail an action of `Session.execute` if its response has an end reason."""
    if end_reason is not None:
        raise SessionGone(f"the session is not running (reason: {end_reason})", end_reason, "repeat the call later")


def _update_lost(cause: str) -> UpdateLost:
    detail = f"the server lost updates from this client in a restart or failover, and {cause}"
    return UpdateLost(detail, "update_lost", "check the system with read_system, and send the missing changes again")
