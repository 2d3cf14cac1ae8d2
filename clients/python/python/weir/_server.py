"""The server that this process uses: one that was named, or one of its own."""

from __future__ import annotations

import atexit
import json
import os
import re
import subprocess
import tempfile
import threading
import time
import weakref

# Ctrl-C can leave the locks of `threading.Thread` and of futures in disorder. This has none.
from _thread import start_new_thread
from collections.abc import Callable, Sequence
from queue import Empty, SimpleQueue
from typing import IO, TYPE_CHECKING, Any, Protocol, TypeVar

from weir._binary import find_binary
from weir._errors import (
    Busy,
    KeyRefused,
    NotAllowed,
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

    from weir._attached import Attached

T = TypeVar("T")
Key = str | Callable[[], str]
"""A key or token, or what tells the present one."""

PATIENCE = 60.0
"""Seconds for which a server that cannot be reached, or has no room, is tried again."""
STARTS_MAX = 3
"""A server of our own that ends so often while it does one thing is not started for it again."""

OF_SHARED = {"WEIR_KEY", "WEIR_ACCESS", "WEIR_OPEN", "WEIR_TLS_CERT", "WEIR_TLS_KEY"}
"""Variables of servers that others reach. One of our own is reached by this process alone, without a key."""

LEAVING_MAX = 5.0
"""Seconds for which a process that ends waits for a named server to take its leave."""


class Server:
    """A server that was named, and the connections of this process to it: one for each thread."""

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

    def attach(self, session: str) -> Attached:
        """A live system that somebody else has opened here, by the id of its session.

        Each read of its `x` has what all have changed up to then. Who opened it sees changes that are made here when he
        reads `x` after his own next change. His `update` then raises :class:`ChangedByOthers`, and so does his `add` to
        an entry of A that was changed here.

        Raises
        ------
        InvalidOption
            There is no such live session.

        Examples
        --------
        >>> import weir
        >>> theirs = weir.live([[2, 0], [0, 4]], [2, 4])
        >>> ours = theirs.server.attach(theirs.session_id)
        >>> ours.set(0, 6)
        >>> ours.x
        array([3., 1.])
        """
        from weir._attached import attach  # It stands on this module.

        return attach(self, session)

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
        if isinstance(error, KeyRefused) and self._has_other_key(response.address):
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
        is_unwanted = threading.Event()

        def ask() -> None:
            try:
                self.clear()
                answer = self.request("POST", "sessions", body, content_type, "application/json").read()
                answers.append(json.loads(answer)["session_id"])
            except BaseException as error:
                answers.append(error)
            is_there.put(None)
            if is_unwanted.is_set():
                self._abandon_opened(answers)

        # On a thread, because Ctrl-C does not reach that. Here it could come between the answer and its first use.
        try:
            start_new_thread(ask, ())
            is_there.get()
            if isinstance(answers[0], str):
                return answers[0]
            raise answers[0]
        except BaseException:
            is_unwanted.set()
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
        """Ends a session that nobody waits for any more, if it is there."""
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
                pass  # The server ends what nobody uses.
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
            pass  # It has ended already, or the server ends it when nobody uses it.


class OwnServer(Server):
    """A server that starts when it is first needed and ends with this process, however that ends."""

    _process: subprocess.Popen[bytes] | None = None
    _starts = 0

    def __init__(self) -> None:
        super().__init__("http://127.0.0.1")

    def begin(self) -> None:
        super().begin()
        self._starting = threading.Lock()
        if self._process is not None:
            self._process.returncode = 0  # The parent's, and not for us to wait for.
            self._process = None

    def address(self) -> Address:
        with self._starting:
            if not self.is_running():
                self._start()
            return self._address

    def is_running(self) -> bool:
        # A thread waits for its end. `poll` has a lock that Ctrl-C can leave closed for ever.
        return self._process is not None and self._process.returncode is None

    def insist(self, action: Callable[[], T]) -> T:
        starts_max = self._starts + STARTS_MAX

        def unless_it_ends_every_time() -> T:
            if self._starts > starts_max:
                how = self._last_words(self._process)
                raise ServerError(f"our server ended {STARTS_MAX} times while it did this: {how}", "server_ended")
            return action()

        return super().insist(unless_it_ends_every_time)

    def process_id(self) -> int | None:
        """Which process it is; None if it does not run."""
        return self._process.pid if self._process is not None and self.is_running() else None

    def leave(self) -> None:
        """Ends it. It has nothing to put in order."""
        self._is_left = True
        if self._process is not None:
            self._process.kill()
            self._process.wait()

    def _start(self) -> None:
        """Starts it, and waits for the line that says where it listens."""
        binary = find_binary()
        self._starts += 1
        self._log: IO[bytes] = tempfile.TemporaryFile()
        process = subprocess.Popen(
            [binary, "serve", "--bind", "127.0.0.1:0", "--store", "none", "--parent", str(os.getpid())],
            env={name: value for name, value in (_limits() | os.environ).items() if name not in OF_SHARED},
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=self._log,
            # Ctrl-C is for this process, which tells the server what to end.
            start_new_session=True,
        )
        try:
            assert process.stdout is not None
            with process.stdout as output:
                listens = re.search(rb"http://[0-9.:]+", output.readline())
            if listens is None:
                process.wait()
                raise ServerError(f"{binary} does not start: {self._last_words(process)}", "server_ended")
            start_new_thread(process.wait, ())
        except BaseException:
            process.kill()
            process.wait()
            raise
        self._process, self._address = process, Address(listens[0].decode())

    def _last_words(self, process: subprocess.Popen[bytes] | None) -> str:
        """How it ended, and what it wrote before."""
        self._log.seek(0)
        text = self._log.read(10_000).decode("utf-8", "replace").strip()
        code = process.returncode if process else None
        ended = f"killed by signal {-code}, perhaps for want of memory" if code and code < 0 else f"exit code {code}"
        return f"{ended}\n{text}" if text else ended


def _limits() -> dict[str, str]:
    """Limits for one user on his own machine. Those that the environment sets come first."""
    memory = f"{3 * os.sysconf('SC_PHYS_PAGES') * os.sysconf('SC_PAGE_SIZE') // 4}B"
    return {
        "WEIR_MAX_BODY": memory,
        "WEIR_MAX_BODIES": memory,
        "WEIR_MAX_MEMORY": memory,
        "WEIR_MAX_SESSIONS": "100000",
        "WEIR_MAX_SESSION_DURATION": "87600h",
        "WEIR_MAX_IDLE": "87600h",
        "WEIR_RETENTION": "1m",
    }


class _OfProcess(Protocol):
    """What a forked process has to begin anew, because its connections and locks are its parent's."""

    def begin(self) -> None: ...


_of_process: weakref.WeakSet[_OfProcess] = weakref.WeakSet()
_servers: weakref.WeakSet[Server] = weakref.WeakSet()


def begins_in_child(thing: _OfProcess) -> None:
    """Has `thing` begin anew in processes that are forked from this one."""
    _of_process.add(thing)


_choosing = threading.Lock()
_chosen: dict[tuple[str | None, str | None], Server] = {}
_connected: Server | None = None


def connect(
    url: str | None, key: Key | None = None, *, patience: float = PATIENCE, context: ssl.SSLContext | None = None
) -> Server:
    """Has everything that follows use the server at `url`.

    Without it that is the one that ``WEIR_URL`` and ``WEIR_KEY`` name, else one that starts with the first system and
    ends with this process.

    Parameters
    ----------
    url : str or None
        Such as ``http://weir.example:3000``; also ``https``, and with a path. Every request goes to this URL: proxy
        settings and redirects are ignored. None undoes an earlier call.
    key : str or callable, optional
        A key that ``weir key`` has made, or a token. A function without arguments gives the present one. It is called
        now, and again when the server no longer takes that; then everything goes on with the next.
    patience : float, optional
        Seconds for which the server is tried again when it cannot be reached, has no room, or limits how often it may be
        asked.
    context : ssl.SSLContext, optional
        Says which certificates are trusted, such as ``ssl.create_default_context(cafile="ca.pem")``. Without it these are
        the ones that this machine trusts, or that ``SSL_CERT_FILE`` names.

    Raises
    ------
    KeyRefused
        The server wants a key, or another one.
    ServerError
        The server does not answer.
    """
    global _connected
    _connected = None if url is None else _reached(url, key, patience, context)
    return current()


def current() -> Server:
    """The server that new systems are given to."""
    if _connected is not None:
        return _connected
    url = os.environ.get("WEIR_URL") or None
    key = os.environ.get("WEIR_KEY") if url else None
    with _choosing:
        if (url, key) not in _chosen:
            _chosen[url, key] = _reached(url, key, PATIENCE) if url else OwnServer()
        return _chosen[url, key]


def _reached(url: str, key: Key | None, patience: float, context: ssl.SSLContext | None = None) -> Server:
    """The server there. That it answers is looked at once: who has mistyped its name should not wait."""
    server = Server(url, key, patience, context)
    try:
        server.ask("GET", "status")
    except (Busy, NotAllowed, QuotaExceeded):
        pass  # It is there.
    except ConnectionLost as error:
        raise ServerError(str(error), "unreachable") from error
    return server


def _leave_all() -> None:
    for server in list(_servers):
        server.leave()
    # Also those that are first used now: Python starts no more threads.
    Server._is_left = True


def _begin_anew() -> None:
    global _choosing
    _choosing = threading.Lock()
    for thing in list(_of_process):
        thing.begin()


atexit.register(_leave_all)
os.register_at_fork(after_in_child=_begin_anew)
