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
    Busy,
    AuthenticationError,
    QuotaExceeded,
    ServerError,
    SessionGone,
    UpdateLost,
    WeirError,
    error_of,
    warn,
)
from weir._http import Address, AskAgain, Buffer, Connection, ConnectionLost, Response

if TYPE_CHECKING:
    import ssl

T = TypeVar("T")
Key = str | Callable[[], str]
"""A key or token, or what tells the present one."""

PATIENCE = 60.0
"""Seconds for which a server that cannot be reached, or has no room, is tried again."""

LEAVING_MAX = 5.0
"""Seconds for which a process that ends waits for a named server to take its leave."""


class Client:
    """The connections of this process to one server, one per thread."""

    _is_left = False
    _is_slowed = False

    def __init__(
        self, url: str, key: Key | None = None, patience: float = PATIENCE, context: ssl.SSLContext | None = None
    ) -> None:
        self._next_key = key if callable(key) else None
        self._address = Address(url, key() if callable(key) else key, context)
        self._patience = patience
        self.begin()
        begins_in_child(self)
        _servers.add(self)

    def begin(self) -> None:
        """Begins without connections. So does a forked process: those that it sees are its parent's."""
        self._connections: dict[int, Connection] = {}
        self._interrupted: set[int] = set()
        # Of all queues this one alone may be used while Python collects garbage.
        self._abandoned: SimpleQueue[str | None] = SimpleQueue()
        self._has_cleaner = False
        self._cleaned: SimpleQueue[None] = SimpleQueue()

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
        over: Connection | None = None,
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
            connection = over or self._connection()
            response = connection.request(method, f"/api/v1/{target}", body, content_type, accept)
            if response.status < 300:
                break
            try:
                self._refuse(response)
            except AskAgain:
                if over is not None:
                    raise
            except QuotaExceeded as error:
                deadline = deadline or time.monotonic() + self._patience
                self._rest(error, deadline)
        found = response.headers.get("content-type", "nothing")
        if response.status != 204 and accept not in ("*/*", found.partition(";")[0]):
            self.hang_up()
            raise ServerError(f"{self.url} answered {found} in place of {accept}: is it a weir?", "no_weir")
        return response

    def _connection(self) -> Connection:
        """That of this thread."""
        thread = threading.get_ident()
        connection = self._connections.get(thread)
        if connection is None or connection.address is not self._address or not connection.is_usable():
            connection = self._connections[thread] = self.connect()
        return connection

    def _rest(self, error: QuotaExceeded, deadline: float) -> None:
        """Waits until the server may be asked again, or raises the error if that is too late."""
        if time.monotonic() + error.retry_after > deadline:
            raise error
        if not self._is_slowed:
            self._is_slowed = True
            warn(f"{self.url} makes this program wait: {error}; whoever runs it can set others")
        time.sleep(error.retry_after)
        if threading.get_ident() in self._interrupted:
            raise ConnectionLost("interrupted while it waited")

    def _refuse(self, response: Response) -> None:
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
            raise ServerError(f"{self.url} returned a redirect ({response.status}), which is not followed", "redirect", hint)
        error = error_of(response.status, body)
        if isinstance(error, AuthenticationError) and self._has_other_key(response.address):
            raise AskAgain(str(error))
        raise error

    def _has_other_key(self, refused: Address) -> bool:
        """Whether there is another key, which is used from now on. None is asked for in place of one that never was good."""
        if self._next_key is not None and self._address.key == refused.key and refused.is_accepted:
            self._address = Address(self._address.url, self._next_key(), self._address.context)
        return self._address.key != refused.key

    def open(self, body: Sequence[Buffer], content_type: str) -> str:
        """Opens a session that lasts, and answers with its id. If this is interrupted, the session is ended."""
        if not self._has_cleaner:
            start_new_thread(self._clean, ())
            self._has_cleaner = True
        answers: list[str | BaseException] = []
        is_there: SimpleQueue[None] = SimpleQueue()
        is_cancelled = threading.Event()

        def ask() -> None:
            try:
                self.clear()
                answer = self.request("POST", "sessions", body, content_type, "application/json").read()
                answers.append(json.loads(answer)["session_id"])
            except BaseException as error:
                answers.append(error)
            is_there.put(None)
            if is_cancelled.is_set():
                self._abandon_opened(answers)

        # On a thread, because Ctrl-C does not reach that. Here it could come between the answer and its first use.
        try:
            start_new_thread(ask, ())
            is_there.get()
            if isinstance(answers[0], str):
                return answers[0]
            raise answers[0]
        except BaseException:
            is_cancelled.set()
            self._abandon_opened(answers)
            raise

    def ask(self, method: str, target: str, document: Any = None) -> Any:
        """Sends a JSON document, if there is one, and reads one."""
        body = [] if document is None else [json.dumps(document).encode()]
        answer = self.request(method, target, body, "application/json", "application/json").read()
        return json.loads(answer) if answer else None

    def hang_up(self) -> None:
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

    def carry_on(self, thread: int) -> None:
        """Takes an interruption back that came too late."""
        self._interrupted.discard(thread)

    def insist(self, action: Callable[[], T]) -> T:
        """Does what may be done twice, again and again while the server is away or has no room.

        Raises
        ------
        ServerError
            It was away for longer than its patience, or this process has left it.
        """
        thread, deadline, pause = threading.get_ident(), None, 0.0
        while True:
            if self._is_left:
                raise ServerError("the server was left, as this program ends", "server_left")
            try:
                return action()
            except (ConnectionLost, Busy, SessionGone, UpdateLost) as error:
                now = time.monotonic()
                deadline = deadline or now + self._patience
                wait = max(pause, getattr(error, "retry_after", 0.0))
                if now + wait > deadline:
                    if isinstance(error, WeirError):
                        raise
                    detail = f"{error} (tried again for {self._patience:g} s)"
                    raise ServerError(detail, "unreachable") from error
                time.sleep(wait)
                pause = min(2 * pause + 0.01, 1.0)
                if thread in self._interrupted:
                    raise

    def abandon(self, session: str) -> None:
        """Has a session ended soon. Waits for nothing, so that Python may call it as it collects garbage."""
        self._abandoned.put(session)

    def _abandon_opened(self, answers: list[str | BaseException]) -> None:
        """Ends the session of a cancelled `open`, if one was opened."""
        for session in answers:
            if isinstance(session, str):
                self.abandon(session)

    def clear(self) -> None:
        """Ends the sessions that were abandoned, which gives others their memory."""
        try:
            while True:
                self._end(self._abandoned.get_nowait())
        except Empty:
            pass

    def leave(self) -> None:
        """Ends what this process has open there, as far as the server can be reached."""
        if self._has_cleaner:
            self._abandoned.put(None)
            try:
                self._cleaned.get(timeout=LEAVING_MAX)
            except Empty:
                pass  # The server ends idle sessions.
        self._is_left = True

    def _clean(self) -> None:
        while (session := self._abandoned.get()) is not None:
            self._end(session)
        self._cleaned.put(None)

    def _end(self, session: str | None) -> None:
        try:
            if self.is_running():
                self.request("DELETE", f"sessions/{session}").read()
        except (ConnectionLost, WeirError):
            pass  # It has ended already, or the server ends it once it is idle.


class _OfProcess(Protocol):
    """State that a forked process must reset, because its connections and locks belong to the parent."""

    def begin(self) -> None: ...


_of_process: weakref.WeakSet[_OfProcess] = weakref.WeakSet()
_servers: weakref.WeakSet[Client] = weakref.WeakSet()


def begins_in_child(thing: _OfProcess) -> None:
    """Registers `thing` to be reset in forked processes."""
    _of_process.add(thing)


def _leave_all() -> None:
    for server in list(_servers):
        server.leave()
    # Also those that are first used now: Python starts no more threads.
    Client._is_left = True


def _reset_after_fork() -> None:
    for thing in list(_of_process):
        thing.begin()


atexit.register(_leave_all)
os.register_at_fork(after_in_child=_reset_after_fork)
