"""Persistent, interruptible HTTP connections, built on urllib3.

The pools of urllib3 are not used: they hide the socket until the response headers have arrived, so another thread could
not abort a long poll. Its connections also follow no redirects, retry nothing and do not read ``.netrc``.
"""

from __future__ import annotations

import http.client
import io
import socket
import ssl
import weakref
from collections.abc import Callable, Iterator, Sequence
from contextlib import suppress
from typing import Any, TypeVar
from urllib.parse import unquote

import numpy as np
from urllib3 import HTTPResponse, make_headers
from urllib3.connection import HTTPConnection, HTTPSConnection, ProxyConfig
from urllib3.exceptions import HTTPError
from urllib3.util.ssltransport import SSLTransport

from weir._arrays import Vector
from weir._errors import ServerError
from weir._remote.http import Address, ConnectionLost, host_and_port

T = TypeVar("T")

CONNECT_TIMEOUT = 10.0
"""Seconds until a connection attempt times out. A response may take any time."""

KEEPALIVE = {"TCP_KEEPIDLE": 15, "TCP_KEEPINTVL": 5, "TCP_KEEPCNT": 3}
"""TCP options that detect a dead host in 30 s. Not every platform has them."""
SOCKET_OPTIONS = [
    *HTTPConnection.default_socket_options,
    (socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1),
    *((socket.IPPROTO_TCP, getattr(socket, name), value) for name, value in KEEPALIVE.items() if hasattr(socket, name)),
]

IO_ERRORS = (OSError, http.client.HTTPException, HTTPError, ValueError)
"""Using a socket that another thread has closed can raise `ValueError`."""

CERTIFICATE_HINTS = {
    9: "check this computer's clock, or wait until the certificate is valid",
    10: "ask the server's operator to renew the certificate, or check this computer's clock",
    62: "use a host name in the URL that the certificate lists",
    64: "use a host name or IP address in the URL that the certificate lists",
}
"""Hints by OpenSSL's verification code: not yet valid, expired, wrong host name and wrong IP address."""
UNKNOWN_ISSUER_HINT = (
    "set SSL_CERT_FILE to a PEM file that contains this certificate or its CA certificate; "
    "if you pass a context to weir.connect, load the file into that context instead"
)


class Connection:
    """A connection to a server, for use by one thread at a time.

    Any failure or interruption closes it, because the next bytes to arrive would belong to the previous response.
    """

    def __init__(self, address: Address) -> None:
        self.address = address
        self._is_open = True
        self.is_response_consumed = True
        """Whether the last response has been read completely."""

        self._http = _unconnected(address)
        # The connection stays open for reuse, so no caller knows when to close it.
        weakref.finalize(self, self._http.close).atexit = False
        # An automatic reconnect would skip the tunnel, and send the key to the proxy itself.
        self._http.auto_open = False
        self._http.response_class = _CompleteResponse

        self._prefix = address.path
        self._headers = {"Authorization": f"Bearer {address.key}"} if address.key else {}
        if address.proxy and address.uses_tls:
            self._http.set_tunnel(address.host, address.port, _proxy_headers(address), address.proxy.scheme)
        elif address.proxy:
            self._prefix = address.url
            self._headers |= _proxy_headers(address)
        self._socket = self._connect()

    def _connect(self) -> socket.socket:
        try:
            self._http.connect()
        except ssl.SSLCertVerificationError as error:
            # This failure is permanent, so it is not reported as a retryable `ConnectionLost`.
            raise ServerError(
                f"the TLS certificate of {self.address.route} is not trusted: {error.verify_message}",
                "untrusted_certificate",
                CERTIFICATE_HINTS.get(error.verify_code, UNKNOWN_ISSUER_HINT),
            ) from None
        except IO_ERRORS as error:
            raise ConnectionLost(f"cannot connect to {self.address.route}: {error.__cause__ or error}") from error

        self._http.timeout = None
        sock: socket.socket | SSLTransport = self._http.sock
        return sock.socket if isinstance(sock, SSLTransport) else sock

    def request(
        self, method: str, target: str, body: Sequence[bytes] = (), content_type: str = "", accept: str = "*/*"
    ) -> Response:
        """Send a request whose body is the concatenation of `body`, and read the response headers."""
        # Some proxies overlook a header in lowercase, and add a second one.
        headers = self._headers | {"Accept": accept, "Content-Length": str(sum(map(len, body)))}
        if body:
            headers["Content-Type"] = content_type

        def exchange() -> HTTPResponse:
            # A server can reject a body before it has received all of it. Otherwise, reading the response fails.
            with suppress(ConnectionError):
                self._http.request(method, self._prefix + target, body, headers, preload_content=False)
            return self._http.getresponse()

        self.is_response_consumed = False
        response = self.closing_on_error(exchange)
        self.address.was_key_accepted |= response.status < 300
        return Response(self, response)

    def is_usable(self) -> bool:
        """Return whether the connection can be reused, as far as is known without sending a request."""
        if self._is_open and not (self.is_response_consumed and self.closing_on_error(lambda: self._http.is_connected)):
            self.close()
        return self._is_open

    def close(self) -> None:
        """Close the connection, from any thread. The server cancels a solve that was streaming over it."""
        self._is_open = False
        # An unfinished response keeps the socket open. Closing that response would break a thread that is reading it.
        self.interrupt()
        self._socket.close()

    def interrupt(self) -> None:
        """Abort another thread's blocking call on this connection, which then raises :class:`ConnectionLost`."""
        with suppress(OSError):  # Already closed.
            # The method of a TLS socket would first turn off encryption, while the other thread may be sending.
            socket.socket.shutdown(self._socket, socket.SHUT_RDWR)

    def closing_on_error(self, action: Callable[..., T], *args: Any) -> T:
        """Call `action`. If it fails, close the connection and convert I/O errors to :class:`ConnectionLost`."""
        try:
            return action(*args)
        except BaseException as error:
            self.close()
            if isinstance(error, IO_ERRORS):
                raise ConnectionLost(f"the connection to {self.address.route} failed: {error!r}") from error
            raise


class Response:
    """An HTTP response. Its body must be read before the connection is reused."""

    def __init__(self, connection: Connection, response: HTTPResponse) -> None:
        self.status = response.status
        self.headers = response.headers
        self.address = connection.address
        self._connection = connection
        self._response = response

    def read(self) -> bytes:
        """Read the whole body."""
        body = self._connection.closing_on_error(self._response.read)
        self._connection.is_response_consumed = True
        return body

    def read_floats(self) -> Vector:
        """Read the body as an array of little-endian float64 values."""
        return np.frombuffer(self.read(), "<f8").astype(np.float64)

    def lines(self) -> Iterator[bytes]:
        """Yield the lines of a streamed body as they arrive."""
        lines = iter(self._response)
        while line := self._connection.closing_on_error(next, lines, b""):
            yield line
        self._connection.is_response_consumed = True


class _CompleteLines(io.BufferedReader):
    def readline(self, size: int | None = -1, /) -> bytes:
        line = super().readline(size)
        if not line.endswith(b"\n") and len(line) != size:
            raise ConnectionResetError("the connection was closed before the end of the response")
        return line


class _CompleteResponse(http.client.HTTPResponse):
    """Fails if the connection closes within the headers. Its base class would take that for their end."""

    def begin(self) -> None:
        self.fp = _CompleteLines(self.fp.detach())
        super().begin()


def _unconnected(address: Address) -> HTTPConnection:
    """Configure a connection to the server, or to its proxy if it has one."""
    proxy = address.proxy
    host, port = host_and_port(proxy) if proxy else (address.host, address.port)
    # The caller's context is for the server only. It may have a client certificate, or trust only a private CA.
    proxy_context = ssl.create_default_context() if proxy and proxy.scheme == "https" else None
    if address.uses_tls and address.context is None:
        # Cached, because creating a context loads all of the system's CA certificates.
        address.context = ssl.create_default_context()

    context = address.context if address.uses_tls else proxy_context
    if context is None:
        return HTTPConnection(host, port, timeout=CONNECT_TIMEOUT, socket_options=SOCKET_OPTIONS)
    return HTTPSConnection(
        host,
        port,
        timeout=CONNECT_TIMEOUT,
        socket_options=SOCKET_OPTIONS,
        ssl_context=context,
        assert_hostname=None if context.check_hostname else False,
        proxy_config=ProxyConfig(proxy_context, False, None, None),
    )


def _proxy_headers(address: Address) -> dict[str, str]:
    """Return the header for the user and password in the URL of the proxy, if it has them."""
    if not (address.proxy and address.proxy.username):
        return {}
    return make_headers(proxy_basic_auth=unquote(f"{address.proxy.username}:{address.proxy.password or ''}", "latin-1"))
