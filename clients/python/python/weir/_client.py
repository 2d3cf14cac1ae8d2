"""The HTTP client of one server: connections, retries, and the cleanup of abandoned sessions."""

from __future__ import annotations

import atexit
import json
import os
import threading
import time
import weakref

# Ctrl-C can leave the locks of `threading.Thread` and of futures in disorder. This has none.
from _thread import start_new_thread
from collections.abc import Callable, Sequence
from queue import Empty, SimpleQueue
from typing import TYPE_CHECKING, Any, Protocol, TypeVar

from weir._errors import (
    AuthenticationError,
    QuotaExceeded,
    ServerBusy,
    ServerError,
    SessionGone,
    UpdateLost,
    WeirError,
    error_from_response,
    warn,
)
from weir._http import Address, Buffer, Connection, ConnectionLost, KeyRefreshed, Response

if TYPE_CHECKING:
    import ssl

T = TypeVar("T")
Key = str | Callable[[], str]
"""A key or token, or what tells the present one."""

DEFAULT_RETRY_TIMEOUT = 60.0
"""Seconds for which a server that cannot be reached, or has no room, is tried again."""

CLEANUP_TIMEOUT = 5.0
"""Seconds for which a process that ends waits for a named server to take its leave."""


class Client:
    """The connections of this process to one server, one per thread."""

    _is_disconnected = False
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
        self.reset()
        reset_after_fork(self)
        _servers.add(self)

    def reset(self) -> None:
        """Begins without connections. So does a forked process: those that it sees are its parent's."""
        self._connections: dict[int, Connection] = {}
        self._interrupted: set[int] = set()
        # Of all queues this one alone may be used while Python collects garbage.
        self._abandoned: SimpleQueue[str | None] = SimpleQueue()
        self._has_cleaner = False
        self._cleaner_done: SimpleQueue[None] = SimpleQueue()

    def __repr__(self) -> str:
        return f"<weir server at {self.url}>"

    @property
    def url(self) -> str:
        """Its address. In a browser it shows what the server does."""
        return self.address().url

    def address(self) -> Address:
        """Where it listens."""
        return self._address

    def is_running(self) -> bool:
        """Whether there can be sessions of this process."""
        return True

    def connect(self) -> Connection:
        """A connection of its own, for what takes long."""
        return Connection(self.address())

    def request(
        self,
        method: str,
        target: str,
        body: Sequence[Buffer] = (),
        content_type: str = "",
        accept: str = "*/*",
        via: Connection | None = None,
    ) -> Response:
        """Asks over the connection of this thread. The body of the answer has to be read before the next request.

        A request that is refused with an old key, or comes too early for the limits of the server, is sent again. So
        others need not be repeated that were made for the same purpose.

        Raises
        ------
        ConnectionLost
            The connection broke; what became of the request is unknown.
        WeirError
            The answer is a problem.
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
        response_type = response.headers.get("content-type", "nothing")
        if response.status != 204 and accept not in ("*/*", response_type.partition(";")[0]):
            self.close_connection()
            raise ServerError(f"{self.url} answered {response_type} in place of {accept}: is it a weir?", "no_weir")
        return response

    def _connection(self) -> Connection:
        """That of this thread."""
        thread = threading.get_ident()
        connection = self._connections.get(thread)
        if connection is None or connection.address is not self._address or not connection.is_usable():
            connection = self._connections[thread] = self.connect()
        return connection

    def _wait_for_quota(self, error: QuotaExceeded, deadline: float) -> None:
        """Waits until the server may be asked again, or raises the error if that is too late."""
        if time.monotonic() + error.retry_after > deadline:
            raise error
        if not self._warned_of_rate_limit:
            self._warned_of_rate_limit = True
            warn(f"{self.url} makes this program wait: {error}; whoever runs it can set others")
        time.sleep(error.retry_after)
        if threading.get_ident() in self._interrupted:
            raise ConnectionLost("interrupted while it waited")

    def _raise_for_status(self, response: Response) -> None:
        """Raises what an answer says that is no success.

        Raises
        ------
        AskAgain
            There is another key, which is used from now on.
        WeirError
            The answer is another problem.
        """
        body = response.read()
        if response.status < 400:
            # Following it could send the key to another host, or without TLS.
            hint = "pass the final URL to weir.connect"
            raise ServerError(
                f"{self.url} returned a redirect ({response.status}), which is not followed", "redirect", hint
            )
        error = error_from_response(response.status, body)
        if isinstance(error, AuthenticationError) and self._refresh_key(response.address):
            raise KeyRefreshed(str(error))
        raise error

    def _refresh_key(self, rejected: Address) -> bool:
        """Whether there is another key, which is used from now on. None is asked for in place of one that never was good."""
        if self._key_provider is not None and self._address.key == rejected.key and rejected.was_key_accepted:
            self._address = Address(self._address.url, self._key_provider(), self._address.context)
        return self._address.key != rejected.key

    def open_session(self, body: Sequence[Buffer], content_type: str) -> str:
        """Opens a session that lasts, and answers with its id. If this is interrupted, the session is ended."""
        if not self._has_cleaner:
            start_new_thread(self._run_cleaner, ())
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

        # On a thread, because Ctrl-C does not reach that. Here it could come between the answer and its first use.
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

    def request_json(self, method: str, target: str, document: Any = None) -> Any:
        """Sends a JSON document, if there is one, and reads one."""
        body = [] if document is None else [json.dumps(document).encode()]
        content = self.request(method, target, body, "application/json", "application/json").read()
        return json.loads(content) if content else None

    def close_connection(self) -> None:
        """Closes the connection of this thread, also within an answer."""
        connection = self._connections.get(threading.get_ident())
        if connection is not None:
            connection.close()

    def interrupt(self, thread: int) -> None:
        """Has another thread give up what it waits for; there :class:`ConnectionLost` is raised."""
        self._interrupted.add(thread)
        connection = self._connections.get(thread)
        if connection is not None:
            connection.interrupt()

    def clear_interrupt(self, thread: int) -> None:
        """Takes an interruption back that came too late."""
        self._interrupted.discard(thread)

    def retry(self, action: Callable[[], T]) -> T:
        """Does what may be done twice, again and again while the server is away or has no room.

        Raises
        ------
        ServerError
            It was away for longer than its patience, or this process has left it.
        """
        thread, deadline, pause = threading.get_ident(), None, 0.0
        while True:
            if self._is_disconnected:
                raise ServerError("the server was left, as this program ends", "server_left")
            try:
                return action()
            except (ConnectionLost, ServerBusy, SessionGone, UpdateLost) as error:
                now = time.monotonic()
                deadline = deadline or now + self._retry_timeout
                wait = max(pause, getattr(error, "retry_after", 0.0))
                if now + wait > deadline:
                    if isinstance(error, WeirError):
                        raise
                    detail = f"{error} (tried again for {self._retry_timeout:g} s)"
                    raise ServerError(detail, "unreachable") from error
                time.sleep(wait)
                pause = min(2 * pause + 0.01, 1.0)
                if thread in self._interrupted:
                    raise

    def abandon(self, session: str) -> None:
        """Has a session ended soon. Waits for nothing, so that Python may call it as it collects garbage."""
        self._abandoned.put(session)

    def _abandon_opened(self, results: list[str | BaseException]) -> None:
        """Ends the session of a cancelled `open`, if one was opened."""
        for session in results:
            if isinstance(session, str):
                self.abandon(session)

    def delete_abandoned(self) -> None:
        """Ends the sessions that were abandoned, which gives others their memory."""
        try:
            while True:
                self._delete_session(self._abandoned.get_nowait())
        except Empty:
            pass

    def disconnect(self) -> None:
        """Ends what this process has open there, as far as the server can be reached."""
        if self._has_cleaner:
            self._abandoned.put(None)
            try:
                self._cleaner_done.get(timeout=CLEANUP_TIMEOUT)
            except Empty:
                pass  # The server ends idle sessions.
        self._is_disconnected = True

    def _run_cleaner(self) -> None:
        while (session := self._abandoned.get()) is not None:
            self._delete_session(session)
        self._cleaner_done.put(None)

    def _delete_session(self, session: str | None) -> None:
        try:
            if self.is_running():
                self.request("DELETE", f"sessions/{session}").read()
        except (ConnectionLost, WeirError):
            pass  # It has ended already, or the server ends it once it is idle.


class _ProcessLocal(Protocol):
    """State that a forked process must reset, because its connections and locks belong to the parent."""

    def reset(self) -> None: ...


_process_locals: weakref.WeakSet[_ProcessLocal] = weakref.WeakSet()
_servers: weakref.WeakSet[Client] = weakref.WeakSet()


def reset_after_fork(state: _ProcessLocal) -> None:
    """Registers `thing` to be reset in forked processes."""
    _process_locals.add(state)


def _disconnect_all() -> None:
    for server in list(_servers):
        server.disconnect()
    # Also those that are first used now: Python starts no more threads.
    Client._is_disconnected = True


def _reset_all() -> None:
    for state in list(_process_locals):
        state.reset()


atexit.register(_disconnect_all)
os.register_at_fork(after_in_child=_reset_all)
