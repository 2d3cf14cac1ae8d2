"""The HTTP client of one server: connections, retries, and the cleanup of abandoned sessions."""

from __future__ import annotations

import atexit
import json
import threading
import time
import weakref

# Ctrl-C can corrupt the internal locks of `threading.Thread` and of futures. `start_new_thread` uses none.
from _thread import start_new_thread
from collections.abc import Callable, Sequence
from functools import partial
from queue import Empty, SimpleQueue
from typing import TYPE_CHECKING, Any, Protocol, TypeVar

from weir._errors import (
    AuthenticationError,
    Closed,
    QuotaExceeded,
    ServerBusy,
    ServerError,
    SessionGone,
    VersionLost,
    WeirError,
    error_from_response,
    warn,
)
from weir._fork import reset_after_fork
from weir._remote.http import Address, ConnectionLost, KeyRefreshed

if TYPE_CHECKING:
    import ssl

    from weir._remote.connection import Connection, Response

T = TypeVar("T")
Key = str | Callable[[], str]
"""An API key or token, or a function that returns the current one."""

DEFAULT_RETRY_TIMEOUT = 60.0
"""Seconds to keep retrying while the server is unreachable or overloaded."""

CLEANUP_TIMEOUT = 5.0
"""Seconds that an exiting process waits for a shared server to delete its sessions."""


class Client:
    """HTTP client for one server, with one connection per thread."""

    _is_disconnected = False
    _is_closed = False
    _warned_of_rate_limit = False

    def __init__(
        self,
        url: str,
        key: Key | None = None,
        retry_timeout: float = DEFAULT_RETRY_TIMEOUT,
        context: ssl.SSLContext | None = None,
    ) -> None:
        self._key_provider = key if callable(key) else None
        self._address = Address(url, key() if callable(key) else key, context)
        self._retry_timeout = retry_timeout
        self.dependents: weakref.WeakSet[_Closable] = weakref.WeakSet()
        """The sessions that `close` closes."""
        self.reset()
        reset_after_fork(self)
        _servers.add(self)

    def reset(self) -> None:
        """Initialize the connection state. Also called after a fork, because inherited sockets belong to the parent."""
        self._connections: dict[int, Connection] = {}
        self._interrupted: set[int] = set()
        # `SimpleQueue` is the only queue that is safe to use during garbage collection.
        self._abandoned: SimpleQueue[Callable[[], None] | None] = SimpleQueue()
        self._has_cleaner = False
        self._cleaner_done: SimpleQueue[None] = SimpleQueue()

    def __repr__(self) -> str:
        return f"<weir server at {self.url}>"

    @property
    def url(self) -> str:
        """The base URL of the server. Open it in a browser to see the server's activity."""
        return self.address().url

    def address(self) -> Address:
        """Return the address and credentials of the server."""
        return self._address

    def connect(self) -> Connection:
        """Open a dedicated connection for a long-running request."""
        # Imported here, because a program without a server should not wait for urllib3 to load.
        from weir._remote.connection import Connection

        return Connection(self.address())

    def request(
        self,
        method: str,
        target: str,
        body: Sequence[bytes] = (),
        content_type: str = "",
        accept: str = "*/*",
        via: Connection | None = None,
    ) -> Response:
        """Send a request over `via`, or over this thread's connection. Read the response body before the next request.

        A request that is rejected because of an expired token or a rate limit is retried here, so that the caller does
        not have to repeat the earlier requests of the same operation.

        Raises
        ------
        ConnectionLost
            If the connection failed. The outcome of the request is unknown.
        WeirError
            If the server returned an error.
        """
        deadline = 0.0
        while True:
            connection = via or self._connection()
            response = connection.request(method, f"/api/v1/{target}", body, content_type, accept)
            if response.status < 300:
                break
            try:
                self._raise_for_status(response)
            except KeyRefreshed:
                if via is not None:
                    raise
            except QuotaExceeded as error:
                deadline = deadline or time.monotonic() + self._retry_timeout
                self._wait_for_quota(error, deadline)

        response_type = response.headers.get("content-type", "none")
        if response.status != 204 and accept not in ("*/*", response_type.partition(";")[0].lower()):
            self.close_connection()
            raise ServerError(
                f"expected a response of content type {accept} from {self.url}, found {response_type}",
                "unexpected_response",
                "check that the URL points to a weir server",
            )
        return response

    def _connection(self) -> Connection:
        """Return this thread's connection, reconnecting if necessary."""
        thread = threading.get_ident()
        connection = self._connections.get(thread)
        if connection is None or connection.address is not self._address or not connection.is_usable():
            connection = self._connections[thread] = self.connect()
        return connection

    def _wait_for_quota(self, error: QuotaExceeded, deadline: float) -> None:
        """Sleep until the rate limit allows a retry, or raise `error` if that would be after `deadline`."""
        if time.monotonic() + error.retry_after > deadline:
            raise error
        if not self._warned_of_rate_limit:
            self._warned_of_rate_limit = True
            warn(f"rate limited by {self.url}, waiting to retry (its operator can raise the limits): {error}")
        time.sleep(error.retry_after)
        if threading.get_ident() in self._interrupted:
            raise ConnectionLost("interrupted while waiting for the rate limit; repeat the call if it is still needed")

    def _raise_for_status(self, response: Response) -> None:
        """Raise the exception for an unsuccessful response.

        Raises
        ------
        KeyRefreshed
            If authentication failed and a new key is available for a retry.
        WeirError
            For any other error.
        """
        body = response.read()
        if response.status < 400:
            # Following a redirect could send the key to another host, or without TLS.
            target = response.headers.get("location", "another URL").partition("?")[0].partition("/api/v1/")[0]
            detail = f"{self.url} returned a redirect ({response.status}) to {target}, which is not followed"
            hint = "pass the server's final URL to weir.connect"
            raise ServerError(detail, "redirect", hint)
        error = error_from_response(response.status, body)
        if isinstance(error, AuthenticationError) and self._refresh_key(response.address):
            raise KeyRefreshed(f"{self.url} rejected the API key or token: {error.args[0]}")
        raise error

    def _refresh_key(self, rejected: Address) -> bool:
        """Refresh a rejected key and return whether it changed. A key that was never accepted is not refreshed."""
        if self._key_provider is not None and self._address.key == rejected.key and rejected.was_key_accepted:
            self._address = Address(self._address.url, self._key_provider(), self._address.context)
        return self._address.key != rejected.key

    def open_session(self, body: Sequence[bytes], content_type: str) -> str:
        """Open a session and return its ID. If the call is interrupted, the session is deleted."""
        if not self._has_cleaner:
            weakref.finalize(self, self._abandoned.put, None).atexit = False
            start_new_thread(_run_cleaner, (self._abandoned, self._cleaner_done))
            self._has_cleaner = True
        results: list[str | BaseException] = []
        done: SimpleQueue[None] = SimpleQueue()
        is_cancelled = threading.Event()

        def send() -> None:
            try:
                self.delete_abandoned()
                content = self.request("POST", "sessions", body, content_type, "application/json").read()
                results.append(json.loads(content)["session_id"])
            except BaseException as error:
                results.append(error)
            done.put(None)
            if is_cancelled.is_set():
                self._abandon_opened(results)

        # Ctrl-C only interrupts the main thread, where it could arrive with the response and leak the session.
        try:
            start_new_thread(send, ())
            done.get()
            if isinstance(results[0], str):
                return results[0]
            raise results[0]
        except BaseException:
            is_cancelled.set()
            self._abandon_opened(results)
            raise

    def request_json(self, method: str, target: str, document: object = None) -> Any:
        """Send a request with an optional JSON body, and return the parsed JSON response."""
        body = [] if document is None else [json.dumps(document).encode()]
        content = self.request(method, target, body, "application/json", "application/json").read()
        return json.loads(content) if content else None

    def close_connection(self) -> None:
        """Close this thread's connection, even in the middle of a response."""
        connection = self._connections.get(threading.get_ident())
        if connection is not None:
            connection.close()

    def interrupt(self, thread: int) -> None:
        """Abort the request or wait of another thread, which then raises :class:`ConnectionLost`."""
        self._interrupted.add(thread)
        connection = self._connections.get(thread)
        if connection is not None:
            connection.interrupt()

    def clear_interrupt(self, thread: int) -> None:
        """Discard an interrupt that arrived after the thread had finished its operation."""
        self._interrupted.discard(thread)

    def retry(self, action: Callable[[], T]) -> T:
        """Call the idempotent `action`, retrying with exponential backoff while the server is unreachable or busy.

        Raises
        ------
        ServerError
            If the retry timeout expires, or the client has disconnected.
        """
        thread = threading.get_ident()
        deadline = None
        pause = 0.0
        while True:
            if self._is_closed:
                raise Closed("the connection to the server is closed; open another one with weir.connect(url)")
            if self._is_disconnected:
                hint = "finish all calls to weir, and join the threads that make them, before the program exits"
                raise ServerError("the client has disconnected because Python is shutting down", "disconnected", hint)

            try:
                return action()
            except (ConnectionLost, ServerBusy, SessionGone, VersionLost) as error:
                now = time.monotonic()
                deadline = deadline or now + self._retry_timeout
                wait = max(pause, getattr(error, "retry_after", 0.0))
                if now + wait > deadline:
                    if isinstance(error, WeirError):
                        raise
                    detail = f"{error} (retried for {self._retry_timeout:g} s)"
                    hint = "check that the server is reachable, or pass a larger retry_timeout to weir.connect"
                    if isinstance(error, KeyRefreshed):
                        hint = "repeat the call, which will use the new token from the key function"
                    raise ServerError(detail, "unreachable", getattr(error, "hint", None) or hint) from error

                time.sleep(wait)
                pause = min(2 * pause + 0.01, 1.0)
                if thread in self._interrupted:
                    raise

    def abandon(self, session: str) -> None:
        """Queue a session for deletion. This never blocks, so it is safe to call during garbage collection."""
        self._abandoned.put(partial(self._delete_session, session))

    def _abandon_opened(self, results: list[str | BaseException]) -> None:
        """Queue the session of a cancelled `open_session` for deletion, if one was created."""
        for session in results:
            if isinstance(session, str):
                self.abandon(session)

    def delete_abandoned(self) -> None:
        """Delete all abandoned sessions now, to free their memory on the server."""
        try:
            while delete := self._abandoned.get_nowait():
                delete()
            self._abandoned.put(None)  # The signal to stop is for the cleaner.
        except Empty:
            pass

    def close(self) -> None:
        """Close the live systems of this client, and then its connections. Later calls raise :class:`Closed`."""
        for dependent in list(self.dependents):
            dependent.close()
        self._is_closed = True
        self.disconnect()
        for connection in list(self._connections.values()):
            connection.close()

    def disconnect(self) -> None:
        """Finish deleting abandoned sessions, if the server is reachable, and stop accepting operations."""
        if self._has_cleaner:
            self._has_cleaner = False
            self._abandoned.put(None)
            try:
                self._cleaner_done.get(timeout=CLEANUP_TIMEOUT)
            except Empty:
                pass  # The server expires idle sessions.
        self._is_disconnected = True

    def _delete_session(self, session: str) -> None:
        try:
            self.request("DELETE", f"sessions/{session}").read()
        except (ConnectionLost, WeirError):
            pass  # The session has already ended, or will expire when it is idle.


def _run_cleaner(deletions: SimpleQueue[Callable[[], None] | None], done: SimpleQueue[None]) -> None:
    """Run deletions until None arrives. Only a pending deletion keeps its client from being garbage collected."""
    while delete := deletions.get():
        delete()
        del delete
    done.put(None)


class _Closable(Protocol):
    def close(self) -> None: ...


_servers: weakref.WeakSet[Client] = weakref.WeakSet()


def _disconnect_all() -> None:
    for server in list(_servers):
        server.disconnect()
    # This also covers clients that are created later: Python cannot start threads during shutdown.
    Client._is_disconnected = True


atexit.register(_disconnect_all)
