"""One HTTP/1.1 connection that stays open.

``http.client`` takes 0.5 ms of processor time to change a number and read a small solution, most of it to parse headers
as if they were mail. This takes a quarter of that. It does what weir needs and no more: no proxies, no redirects, no
compression.
"""

from __future__ import annotations

import select
import socket
import time
import weakref
from collections.abc import Callable, Iterator, Sequence
from typing import TYPE_CHECKING, Any, TypeVar
from urllib.parse import urlsplit

import numpy as np
from weir._errors import ServerError

if TYPE_CHECKING:
    import ssl

Buffer = bytes | memoryview
T = TypeVar("T")

CONNECT_TIMEOUT = 10.0
"""Seconds until a host that does not answer counts as unreachable."""
DEAD_PEER_TIMEOUT = 30
"""Seconds until a host that has vanished is noticed. A server that works for longer than that is waited for."""
MAX_UNCHECKED_IDLE = 1.0
"""A connection that was idle for longer (seconds) is looked at before it is used: the server may have closed it."""
RECEIVE_SIZE = 1 << 16
"""Bytes taken from the socket at a time."""
MAX_HEADER_BYTES = 1 << 20
"""Most bytes of a head."""
MAX_SINGLE_WRITE_BYTES = 1 << 18
"""Up to so many bytes a request is sent as one."""


class ConnectionLost(ConnectionError):
    """The connection broke. Whether the server has acted on the request is unknown."""


class KeyRefreshed(ConnectionLost):
    """The request did nothing. It is retried with another key."""


class Address:
    """Where a server is, and the headers that every request to it has."""

    def __init__(self, url: str, key: str | None = None, context: ssl.SSLContext | None = None) -> None:
        parts = urlsplit(url if "://" in url else f"http://{url}")
        if parts.scheme not in ("http", "https") or not parts.hostname:
            raise ValueError(f"expected the address of a server, such as http://127.0.0.1:3000, found {url!r}")
        if key and not (key.isascii() and key.isprintable()):
            raise ValueError("a key consists of printable ASCII characters")
        self.key = key
        self.was_key_accepted = False
        """Whether the key was good once."""
        self.context = context
        self.uses_tls = parts.scheme == "https"
        self.host = parts.hostname
        self.port = parts.port or (443 if self.uses_tls else 80)
        self.path = parts.path.rstrip("/")
        netloc = parts.netloc.rpartition("@")[2]
        self.url = f"{parts.scheme}://{netloc}{self.path}"
        self.headers = f"host: {netloc}\r\n" + (f"authorization: Bearer {key}\r\n" if key else "")

    def wrap_tls(self, sock: socket.socket) -> socket.socket:
        """A connection through which nobody else can read, if the certificate of the server is trusted."""
        import ssl  # Takes 10 ms to load, and most servers are on this machine.

        if self.context is None:
            # Kept, because it reads all certificates that this machine trusts.
            self.context = ssl.create_default_context()
        try:
            return self.context.wrap_socket(sock, server_hostname=self.host)
        except ssl.SSLCertVerificationError as error:
            # It stays so, and is not worth waiting for.
            raise ServerError(
                f"the certificate of {self.url} is not trusted: {error.verify_message}",
                "untrusted_certificate",
                "name a file with it, or with who vouches for it, in the environment variable SSL_CERT_FILE",
            ) from None


class Connection:
    """A connection to a server, for one thread at a time.

    Every failure closes it, an interruption too: what would come next belongs to the request before.
    """

    def __init__(self, address: Address) -> None:
        self.address = address
        self._is_open = True
        self._server_will_close = False
        self.is_response_consumed = True
        """Nothing of an answer is left to be read."""
        try:
            self._socket = _connect(address)
        except OSError as error:
            raise ConnectionLost(f"{address.url} cannot be reached: {error}") from error
        # It is kept for the next request, so nobody knows which one was the last.
        weakref.finalize(self, self._socket.close).atexit = False
        self._received = b""
        self._last_used = time.monotonic()

    def request(
        self, method: str, target: str, body: Sequence[Buffer] = (), content_type: str = "", accept: str = "*/*"
    ) -> Response:
        """Sends a request and reads the head of its answer. Buffers in `body` hold bytes."""
        address, size = self.address, sum(map(len, body))
        self.is_response_consumed = False
        body_headers = f"content-type: {content_type}\r\n" if body else ""
        head = (
            f"{method} {address.path}{target} HTTP/1.1\r\n{address.headers}accept: {accept}\r\n"
            f"{body_headers}content-length: {size}\r\n\r\n"
        ).encode()
        return self.closing_on_error(self._exchange, [head, *body], size)

    def is_usable(self) -> bool:
        """Whether it is still open, as far as one can know without asking."""
        if self._server_will_close or not self.is_response_consumed:
            self.close()
        if self._is_open and time.monotonic() - self._last_used > MAX_UNCHECKED_IDLE:
            # Nothing is due, so what there is to read is the end.
            poll = select.poll()
            poll.register(self._socket, select.POLLIN)
            if poll.poll(0):
                self.close()
        return self._is_open

    def close(self) -> None:
        """Closes it. The server ends the solve that was streamed over it."""
        self._is_open = False
        self._socket.close()

    def interrupt(self) -> None:
        """Ends what another thread is waiting for here. That thread gets :class:`ConnectionLost`."""
        try:
            self._socket.shutdown(socket.SHUT_RDWR)
        except OSError:
            pass  # It was closed already.

    def set_timeout(self, seconds: float) -> None:
        """From now on, silence for so long breaks the connection. The cause is then a :class:`TimeoutError`."""
        self._socket.settimeout(seconds)

    def closing_on_error(self, action: Callable[..., T], *args: Any) -> T:
        """Does something with the connection, and closes it if that fails."""
        try:
            return action(*args)
        except BaseException as error:
            self.close()
            # A file that another thread has closed raises a `ValueError`.
            if isinstance(error, (OSError, ValueError)) and not isinstance(error, ConnectionLost):
                raise ConnectionLost(f"the connection to {self.address.url} broke: {error}") from error
            raise

    def read(self, size: int) -> bytes | bytearray:
        """Exactly so many bytes; with -1 all until the server closes the connection."""
        if size < 0:
            rest = self._received + b"".join(iter(lambda: self._socket.recv(RECEIVE_SIZE), b""))
            self.close()
            return rest
        data = bytearray(size)
        self.read_into(memoryview(data))
        return data

    def read_into(self, buffer: memoryview) -> None:
        """Fills a buffer of bytes."""
        count = min(len(buffer), len(self._received))
        buffer[:count] = self._received[:count]
        self._received = self._received[count:]
        while count < len(buffer):
            received = self._socket.recv_into(buffer[count:])
            if not received:
                raise ConnectionLost(f"{self.address.url} closed the connection within an answer")
            count += received

    def read_until(self, end: bytes) -> str:
        """A part of a head, without its `end`."""
        while (position := self._received.find(end)) < 0:
            received = self._socket.recv(RECEIVE_SIZE)
            if not received or len(self._received) > MAX_HEADER_BYTES:
                raise ConnectionLost(f"{self.address.url} closed the connection")
            self._received += received
        text = self._received[:position].decode("latin-1")
        self._received = self._received[position + len(end) :]
        return text

    def _exchange(self, request: Sequence[Buffer], size: int) -> Response:
        try:
            if size <= MAX_SINGLE_WRITE_BYTES:
                self._socket.sendall(b"".join(request))
            else:
                for piece in request:
                    self._socket.sendall(piece)
        except ConnectionError:
            pass  # A server that refuses a body answers before it has all of it. Else the answer will be missing.
        return self._read_head()

    def _read_head(self) -> Response:
        status = 100
        while status < 200:
            # None of the values that count has capital letters.
            first, *lines = self.read_until(b"\r\n\r\n").lower().split("\r\n")
            status = int(first.split(" ", 2)[1])
        headers = {name: value.strip() for name, _, value in (line.partition(":") for line in lines)}
        self._last_used = time.monotonic()
        self._server_will_close = headers.get("connection") == "close"
        self.address.was_key_accepted |= status < 300
        return Response(self, status, headers)


class Response:
    """What a server answers. Its body has to be read before the connection is used again."""

    def __init__(self, connection: Connection, status: int, headers: dict[str, str]) -> None:
        self.status = status
        self.headers = headers
        self.address = connection.address
        self._connection = connection
        self._is_chunked = headers.get("transfer-encoding") == "chunked"
        self._size = 0 if status in (204, 304) else int(headers.get("content-length", -1))

    def read(self) -> bytes | bytearray:
        """The whole body."""
        if self._is_chunked:
            return b"".join(self._chunks())
        body = self._connection.closing_on_error(self._connection.read, self._size)
        self._connection.is_response_consumed = True
        return body

    def read_floats(self) -> np.ndarray[Any, np.dtype[np.float64]]:
        """The body as an array: 64-bit floats, little-endian."""
        if self._is_chunked or self._size < 0:
            return np.frombuffer(self.read(), "<f8").astype(np.float64)
        values = np.empty(self._size // 8, "<f8")
        self._connection.closing_on_error(self._connection.read_into, values.data.cast("B"))
        self._connection.is_response_consumed = True
        return values.astype(np.float64, copy=False)

    def lines(self) -> Iterator[bytes]:
        """The lines of a stream as they come, without their ends."""
        rest = b""
        for chunk in self._chunks() if self._is_chunked else iter([self.read()]):
            *complete, rest = (rest + chunk).split(b"\n")
            yield from complete
        if rest:
            yield rest

    def _chunks(self) -> Iterator[bytes | bytearray]:
        while chunk := self._connection.closing_on_error(self._read_chunk):
            yield chunk
        self._connection.is_response_consumed = True

    def _read_chunk(self) -> bytes | bytearray:
        connection = self._connection
        size = int(connection.read_until(b"\r\n").partition(";")[0], 16)
        chunk = connection.read(size)
        # After the last chunk there may be more headers.
        while connection.read_until(b"\r\n") and not size:
            pass
        return chunk


def _connect(address: Address) -> socket.socket:
    sock = socket.create_connection((address.host, address.port), CONNECT_TIMEOUT)
    try:
        sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        sock.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
        # Not every system has them.
        for option, value in (("TCP_KEEPIDLE", DEAD_PEER_TIMEOUT // 2), ("TCP_KEEPINTVL", 5), ("TCP_KEEPCNT", 3)):
            if hasattr(socket, option):
                sock.setsockopt(socket.IPPROTO_TCP, getattr(socket, option), value)
        if address.uses_tls:
            sock = address.wrap_tls(sock)
        sock.settimeout(None)
    except BaseException:
        sock.close()
        raise
    return sock
