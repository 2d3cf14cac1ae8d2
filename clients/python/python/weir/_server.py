"""The server that this process uses: one that was named, or one of its own."""

from __future__ import annotations

import os
import re
import subprocess
import tempfile
import threading
from _thread import start_new_thread
from collections.abc import Callable
from typing import IO, TYPE_CHECKING, TypeVar

from weir._attached import Attached, attach
from weir._binary import find_binary
from weir._client import DEFAULT_RETRY_TIMEOUT, Client, Key
from weir._errors import PermissionDenied, QuotaExceeded, ServerBusy, ServerError
from weir._http import Address, ConnectionLost

if TYPE_CHECKING:
    import ssl

T = TypeVar("T")

MAX_STARTS = 3
"""A server of our own that ends so often while it does one thing is not started for it again."""

SHARED_SERVER_VARIABLES = {"WEIR_KEY", "WEIR_ACCESS", "WEIR_NO_AUTH", "WEIR_TLS_CERT", "WEIR_TLS_KEY"}
"""Variables of servers that others reach. One of our own is reached by this process alone, without a key."""


class Server(Client):
    """A weir server. :func:`connect` returns one."""

    def attach(self, session: str) -> Attached:
        """A live system that somebody else has opened here, by the id of its session.

        Each read of its `x` has what all have changed up to then. Who opened it sees changes that are made here when he
        reads `x` after his own next change. His `update` then raises :class:`UpdateConflict`, and so does his `add` to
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
        return attach(self, session)


class PrivateServer(Server):
    """A server that starts when it is first needed and ends with this process, however that ends."""

    _process: subprocess.Popen[bytes] | None = None
    _starts = 0

    def __init__(self) -> None:
        super().__init__("http://127.0.0.1")

    def reset(self) -> None:
        super().reset()
        self._start_lock = threading.Lock()
        if self._process is not None:
            self._process.returncode = 0  # The parent's, and not for us to wait for.
            self._process = None

    def address(self) -> Address:
        with self._start_lock:
            if not self.is_running():
                self._start()
            return self._address

    def is_running(self) -> bool:
        # A thread waits for its end. `poll` has a lock that Ctrl-C can leave closed for ever.
        return self._process is not None and self._process.returncode is None

    def retry(self, action: Callable[[], T]) -> T:
        max_starts = self._starts + MAX_STARTS

        def attempt() -> T:
            if self._starts > max_starts:
                report = self._exit_report(self._process)
                raise ServerError(f"our server ended {MAX_STARTS} times while it did this: {report}", "server_ended")
            return action()

        return super().retry(attempt)

    def process_id(self) -> int | None:
        """Which process it is; None if it does not run."""
        return self._process.pid if self._process is not None and self.is_running() else None

    def disconnect(self) -> None:
        """Ends it. It has nothing to put in order."""
        self._is_disconnected = True
        if self._process is not None:
            self._process.kill()
            self._process.wait()
            self._log.close()

    def _start(self) -> None:
        """Starts it, and waits for the line that says where it listens."""
        binary = find_binary()
        if self._starts:
            self._log.close()
        self._starts += 1
        self._log: IO[bytes] = tempfile.TemporaryFile()
        process = subprocess.Popen(
            [binary, "serve", "--bind", "127.0.0.1:0", "--store", "none", "--parent", str(os.getpid())],
            env={
                name: value
                for name, value in (_default_limits() | os.environ).items()
                if name not in SHARED_SERVER_VARIABLES
            },
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=self._log,
            # Ctrl-C is for this process, which tells the server what to end.
            start_new_session=True,
        )
        try:
            assert process.stdout is not None
            with process.stdout as output:
                url_match = re.search(rb"http://[0-9.:]+", output.readline())
            if url_match is None:
                process.wait()
                raise ServerError(f"{binary} does not start: {self._exit_report(process)}", "server_ended")
            start_new_thread(process.wait, ())
        except BaseException:
            process.kill()
            process.wait()
            raise
        self._process, self._address = process, Address(url_match[0].decode())

    def _exit_report(self, process: subprocess.Popen[bytes] | None) -> str:
        """How it ended, and what it wrote before."""
        self._log.seek(0)
        text = self._log.read(10_000).decode("utf-8", "replace").strip()
        code = process.returncode if process else None
        status = f"killed by signal {-code}, perhaps for want of memory" if code and code < 0 else f"exit code {code}"
        return f"{status}\n{text}" if text else status


def _default_limits() -> dict[str, str]:
    """Limits for one user on his own machine. Those that the environment sets come first."""
    memory = f"{3 * os.sysconf('SC_PHYS_PAGES') * os.sysconf('SC_PAGE_SIZE') // 4}B"
    return {
        "WEIR_MAX_BODY": memory,
        "WEIR_MAX_BODY_MEMORY": memory,
        "WEIR_MAX_MEMORY": memory,
        "WEIR_MAX_SESSIONS": "100000",
        "WEIR_MAX_SESSION_DURATION": "87600h",
        "WEIR_MAX_IDLE": "87600h",
        "WEIR_RETENTION": "1m",
    }


_defaults_lock = threading.Lock()
_default_servers: dict[tuple[str | None, str | None], Server] = {}
_connected: Server | None = None


def connect(
    url: str | None,
    key: Key | None = None,
    *,
    retry_timeout: float = DEFAULT_RETRY_TIMEOUT,
    context: ssl.SSLContext | None = None,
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
    AuthenticationError
        The server wants a key, or another one.
    ServerError
        The server does not answer.
    """
    global _connected
    _connected = None if url is None else _connect_and_check(url, key, retry_timeout, context)
    return current()


def current() -> Server:
    """The server that new systems are given to."""
    if _connected is not None:
        return _connected
    url = os.environ.get("WEIR_URL") or None
    key = os.environ.get("WEIR_KEY") if url else None
    with _defaults_lock:
        if (url, key) not in _default_servers:
            _default_servers[url, key] = _connect_and_check(url, key, DEFAULT_RETRY_TIMEOUT) if url else PrivateServer()
        return _default_servers[url, key]


def _connect_and_check(
    url: str, key: Key | None, retry_timeout: float, context: ssl.SSLContext | None = None
) -> Server:
    """The server there. That it answers is looked at once: who has mistyped its name should not wait."""
    server = Server(url, key, retry_timeout, context)
    try:
        server.request_json("GET", "status")
    except (ServerBusy, PermissionDenied, QuotaExceeded):
        pass  # It is there.
    except ConnectionLost as error:
        raise ServerError(str(error), "unreachable") from error
    return server


def _reset_lock() -> None:
    global _defaults_lock
    _defaults_lock = threading.Lock()


os.register_at_fork(after_in_child=_reset_lock)
