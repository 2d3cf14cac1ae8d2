"""Selection of the current server: a shared one given by its URL, or a private subprocess."""

from __future__ import annotations

import os
import re
import subprocess
import tempfile
import threading
from _thread import start_new_thread
from collections.abc import Callable
from typing import IO, TYPE_CHECKING, Any, NoReturn, TypeVar

from weir._binary import find_binary
from weir._client import DEFAULT_RETRY_TIMEOUT, Client, Key
from weir._directory import SessionInfo, create_named, create_private, delete_session, list_sessions, open_existing
from weir._errors import PermissionDenied, QuotaExceeded, ServerBusy, ServerError
from weir._http import Address, ConnectionLost
from weir._live import Live
from weir._solve import Method, Preconditioner, as_finite_float, build_options, reject_unknown_options

if TYPE_CHECKING:
    import ssl

T = TypeVar("T")

MAX_STARTS = 3
"""An operation fails after the private server has exited this many times during it."""

SHARED_SERVER_VARIABLES = {
    "WEIR_KEY",
    "WEIR_ACCESS",
    "WEIR_NO_AUTH",
    "WEIR_TLS_CERT",
    "WEIR_TLS_KEY",
    "WEIR_ALERTMANAGER",
    "OTEL_EXPORTER_OTLP_ENDPOINT",
    "OTEL_EXPORTER_OTLP_TRACES_ENDPOINT",
}
"""Variables that configure a shared server. The private server needs no authentication or monitoring."""


class Server(Client):
    """A client for a weir server, as returned by :func:`connect`."""

    def live(
        self,
        A: Any,
        b: Any,
        *,
        name: str | None = None,
        method: Method = "hybrid",
        preconditioner: Preconditioner | None = None,
        tolerance: float = 1e-8,
        update_tolerance: float = 1e-6,
        max_iterations: int | None = None,
        restart: int | None = None,
        damping: float | None = None,
        max_memory: int | None = None,
        **unknown_options: NoReturn,
    ) -> Live:
        """Open a live system on this server. See :func:`weir.live` for the parameters."""
        reject_unknown_options(self.live, unknown_options)
        options = build_options(method, preconditioner, tolerance, max_iterations, None, restart, damping, max_memory)
        options["update_tolerance"] = as_finite_float("update_tolerance", update_tolerance)
        return create_private(self, A, b, options) if name is None else create_named(self, name, A, b, options)

    def open(self, name: str) -> Live:
        """Open a live system that already exists on this server, to read and update it.

        Parameters
        ----------
        name : str
            The name of the session, or the :attr:`Live.session_id` of an unnamed one.

        Returns
        -------
        Live
            The live system. Closing it leaves the session on the server.

        Raises
        ------
        SessionNotFound
            If there is no such live session.
        SessionEnded
            If the session has ended.

        Notes
        -----
        The result is bound to the session that has the name now. If that session is deleted, it raises
        :class:`SessionEnded`, even if the name has been used again.

        A client without the ``read`` permission, such as a meter, can call :meth:`Live.replace`, and :meth:`Live.add`
        and :meth:`Live.set` with non-negative indices. It cannot look up the session, so it is bound only to `name`.

        Examples
        --------
        >>> import weir
        >>> system = weir.live([[2, 0], [0, 4]], [2, 4])
        >>> meter = system.server.open(system.session_id)
        >>> meter.set(0, 6)
        >>> system.x.round(3)
        array([3., 1.])
        """
        return open_existing(self, name)

    def sessions(self) -> list[SessionInfo]:
        """List the sessions of the caller's tenant on all nodes, ordered by name.

        Warns
        -----
        WeirWarning
            If the list may be incomplete, because a node or the store did not respond.
        """
        return list_sessions(self)

    def delete(self, name: str) -> None:
        """Delete the session that has this name or internal ID, in any state. Do nothing if there is none."""
        delete_session(self, name)


class PrivateServer(Server):
    """A server subprocess that starts on first use and exits with this process, even if this process is killed."""

    _process: subprocess.Popen[bytes] | None = None
    _starts = 0
    _unreachable_hint = "weir runs its solver as a local server; check that no firewall blocks 127.0.0.1, then retry"

    def __init__(self) -> None:
        super().__init__("http://127.0.0.1")

    def reset(self) -> None:
        super().reset()
        self._start_lock = threading.Lock()
        if self._process is not None:
            self._process.returncode = (
                0  # The subprocess belongs to the parent, so a forked child must not wait for it.
            )
            self._process = None

    def address(self) -> Address:
        with self._start_lock:
            if not self.is_running():
                self._start()
            return self._address

    def is_running(self) -> bool:
        # A background thread sets `returncode`. `poll` is avoided because Ctrl-C can leave its lock held forever.
        return self._process is not None and self._process.returncode is None

    def retry(self, action: Callable[[], T]) -> T:
        max_starts = self._starts + MAX_STARTS

        def attempt() -> T:
            if self._starts > max_starts:
                report = self._exit_report(self._process)
                raise ServerError(
                    f"weir's solver process exited {MAX_STARTS} times during this operation: {report}",
                    "server_ended",
                    "free some memory or solve a smaller system; if memory is not the cause, report this as a bug",
                )
            return action()

        return super().retry(attempt)

    def process_id(self) -> int | None:
        """Return the PID of the server, or None if it is not running."""
        return self._process.pid if self._process is not None and self.is_running() else None

    def disconnect(self) -> None:
        """Kill the server. It has no durable state, so it needs no graceful shutdown."""
        self._is_disconnected = True
        if self._process is not None:
            self._process.kill()
            self._process.wait()
            self._log.close()

    def _start(self) -> None:
        """Start the server, and read its URL from its first line of output."""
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
            # Shield the server from Ctrl-C. This process handles the signal and cancels the affected solve.
            start_new_session=True,
        )
        try:
            assert process.stdout is not None
            with process.stdout as output:
                url_match = re.search(rb"http://[0-9.:]+", output.readline())
            if url_match is None:
                process.wait()
                hint = "check the WEIR_* environment variables, or reinstall the package"
                raise ServerError(f"{binary} failed to start: {self._exit_report(process)}", "server_ended", hint)
            start_new_thread(process.wait, ())
        except BaseException:
            process.kill()
            process.wait()
            raise
        self._process, self._address = process, Address(url_match[0].decode())

    def _exit_report(self, process: subprocess.Popen[bytes] | None) -> str:
        """Describe the exit status of the server, followed by its error output."""
        self._log.seek(0)
        text = self._log.read(10_000).decode("utf-8", "replace").strip()
        code = process.returncode if process else None
        status = f"killed by signal {-code}, possibly out of memory" if code and code < 0 else f"exit code {code}"
        return f"{status}\n{text}" if text else status


def _default_limits() -> dict[str, str]:
    """Return resource limits for a single user on a local machine. Environment variables override them."""
    memory = f"{3 * os.sysconf('SC_PHYS_PAGES') * os.sysconf('SC_PAGE_SIZE') // 4}B"
    return {
        "WEIR_MAX_BODY": memory,
        "WEIR_MAX_BODY_MEMORY": memory,
        "WEIR_MAX_MEMORY": memory,
        "WEIR_MAX_SESSIONS": "100000",
        "WEIR_MAX_SESSION_DURATION": "87600h",
        "WEIR_MAX_IDLE": "87600h",
        "WEIR_RETENTION": "1m",
        "WEIR_LOG_LEVEL": "error",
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
    """Select the server for all subsequent solves and live systems.

    Without this call, weir uses the server given by ``WEIR_URL`` and ``WEIR_KEY``. If ``WEIR_URL`` is not set, it
    starts a private server on first use, which exits with this process.

    Parameters
    ----------
    url : str or None
        HTTP or HTTPS URL of the server, optionally with a path, such as ``"http://weir.example:3000"``. All requests go
        to this URL: proxy settings are ignored and redirects are not followed. None restores the default server.
    key : str or callable, optional
        An API key created by ``weir key``, a token, or a function without arguments that returns the current one. The
        function is called immediately, and again when the server stops accepting the token. Operations in progress
        continue with the new token.
    retry_timeout : float, optional
        Seconds to keep retrying while the server is unreachable, overloaded or rate limiting this client. It does not
        limit the duration of a solve. Default is 60.
    context : ssl.SSLContext, optional
        TLS configuration, such as ``ssl.create_default_context(cafile="ca.pem")``. By default, the system's CA
        certificates or those in ``SSL_CERT_FILE`` are trusted.

    Returns
    -------
    Server
        The selected server.

    Raises
    ------
    AuthenticationError
        If the server requires authentication, and `key` is missing or invalid.
    ServerError
        If the server is unreachable.
    """
    global _connected
    _connected = None if url is None else _connect_and_check(url, key, retry_timeout, context)
    return current()


def current() -> Server:
    """Return the server to use for new systems."""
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
    """Create a client and check the connection once, without retries, so that a mistyped URL fails immediately."""
    server = Server(url, key, retry_timeout, context)
    try:
        server.request_json("GET", "status")
    except (ServerBusy, PermissionDenied, QuotaExceeded):
        pass  # The server is reachable.
    except ConnectionLost as error:
        hint = "check that the server is running, and the scheme, host and port of the URL in weir.connect or WEIR_URL"
        raise ServerError(str(error), "unreachable", hint) from error
    return server


def _reset_lock() -> None:
    global _defaults_lock
    _defaults_lock = threading.Lock()


os.register_at_fork(after_in_child=_reset_lock)
