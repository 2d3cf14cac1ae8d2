"""Connections to shared servers: URLs, proxies, TLS and retry timeouts."""

import gc
import http.server
import shutil
import ssl
import subprocess
import sys
import threading
import warnings
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import numpy as np
import pytest

import weir
from helpers import get_json, wait_until


class Proxy(http.server.BaseHTTPRequestHandler):
    """A reverse proxy that requires a key, and records the Authorization header of each request."""

    protocol_version = "HTTP/1.1"
    target: weir.server.Server
    seen: list[str | None]

    def do_GET(self) -> None:
        self.seen.append(self.headers["authorization"])
        body = self.rfile.read(int(self.headers["content-length"] or 0))

        if self.headers["authorization"] != "Bearer valid-key":
            self.reply(401, {"content-type": "text/plain"}, b"rejected by the proxy")
            return

        content, response = self.target.retry(lambda: self.forward(body))
        headers = {name: value for name, value in response.headers.items() if name.startswith("weir-")}
        headers["content-type"] = response.headers.get("content-type", "")
        self.reply(response.status, headers, content)

    do_POST = do_DELETE = do_GET

    def forward(self, body: bytes) -> Any:
        """Send the request to the server. Return the content of its response, and the response."""
        path = self.path.removeprefix("/weir/api/v1/")
        chunks = [body] if body else []
        content_type = self.headers["content-type"] if body else ""
        response = self.target.request(self.command, path, chunks, content_type, self.headers["accept"])
        return response.read(), response

    def reply(self, status: int, headers: dict[str, str], content: bytes) -> None:
        self.send_response(status)
        for name, value in headers.items():
            self.send_header(name, value)
        self.send_header("content-length", str(len(content)))
        self.end_headers()
        self.wfile.write(content)

    def log_message(self, *_: object) -> None:
        pass


@contextmanager
def proxied(server: weir.server.Server, certificate: Path | None = None) -> Iterator[tuple[str, list[str | None]]]:
    """Run a proxy in front of `server`. Yield its URL and the list of recorded headers."""
    handler = type("Handler", (Proxy,), {"target": server, "seen": []})
    proxy = http.server.ThreadingHTTPServer(("127.0.0.1", 0), handler)
    proxy.daemon_threads = True
    if certificate is not None:
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        context.load_cert_chain(certificate)
        proxy.socket = context.wrap_socket(proxy.socket, server_side=True)
    threading.Thread(target=proxy.serve_forever).start()
    scheme = "http" if certificate is None else "https"
    try:
        yield f"{scheme}://localhost:{proxy.server_port}/weir/", handler.seen
    finally:
        proxy.shutdown()
        proxy.server_close()


def check_solve_and_live(server: weir.server.Server) -> None:
    assert server.solve(2 * np.eye(2), [2, 4]).x.tolist() == [1, 2]
    with server.live(2 * np.eye(2), [2, 4]) as system:
        system.add(0, 2)
        assert system.x == pytest.approx([2, 2], rel=1e-7)


def test_only_the_methods_of_a_server_send_requests_to_it(server: weir.server.Server) -> None:
    with proxied(server) as (url, seen):
        remote = weir.connect(url, "valid-key")
        assert remote.url == url.rstrip("/")
        assert weir.solve(np.eye(2), [1, 2]).x.tolist() == [1, 2]
        assert len(seen) == 1
        with pytest.raises(TypeError, match=r"weir.connect"):
            weir.live(np.eye(2), [1, 2], name="grid")
        check_solve_and_live(remote)
        # The live session was closed, so only that of the solve remains.
        wait_until(lambda: len(get_json(server.url, "status")["sessions"]) == 1)
        assert set(seen) == {"Bearer valid-key"}
        with pytest.raises(weir.errors.ServerError, match="rejected by the proxy"):
            weir.connect(url, "invalid-key")


def test_tls_requires_a_trusted_certificate(
    server: weir.server.Server, monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    openssl = shutil.which("openssl")
    assert openssl, "this test needs openssl to create a certificate"
    certificate = tmp_path / "both.pem"
    names = ["-subj", "/CN=localhost", "-addext", "subjectAltName=DNS:localhost"]
    options = ["-keyout", "key.pem", "-out", "certificate.pem", "-days", "2", "-nodes", "-newkey", "rsa:2048", *names]
    subprocess.run([openssl, "req", "-x509", *options], cwd=tmp_path, check=True, capture_output=True)
    certificate.write_bytes((tmp_path / "key.pem").read_bytes() + (tmp_path / "certificate.pem").read_bytes())

    with proxied(server, certificate) as (url, _):
        with pytest.raises(weir.errors.ServerError, match=r"(?i)certificate"):
            weir.connect(url, "valid-key")
        trusted = str(tmp_path / "certificate.pem")
        check_solve_and_live(weir.connect(url, "valid-key", context=ssl.create_default_context(cafile=trusted)))
        monkeypatch.setenv("SSL_CERT_FILE", trusted)
        check_solve_and_live(weir.connect(url, "valid-key"))


def test_connect_fails_if_the_url_is_not_a_weir_server() -> None:
    with pytest.raises(weir.errors.ServerError, match="cannot connect"):
        weir.connect("http://127.0.0.1:1")
    with http.server.HTTPServer(("127.0.0.1", 0), http.server.SimpleHTTPRequestHandler) as other:
        threading.Thread(target=other.handle_request).start()
        with pytest.raises(weir.errors.ServerError, match="404"):
            weir.connect(f"http://127.0.0.1:{other.server_port}")
    with pytest.raises(ValueError, match="server URL"):
        weir.connect("ftp://127.0.0.1")


def test_unreachable_server_raises_after_the_retry_timeout(server_process: tuple[Any, str]) -> None:
    process, url = server_process
    system = weir.connect(url, retry_timeout=0.2).live(np.eye(2), [1, 2])
    process.kill()
    process.wait()
    with pytest.raises(weir.errors.ServerError, match=r"0.2 s"):
        system.add(0, 1)


def test_unreferenced_clients_delete_their_sessions_and_end_their_threads(server: weir.server.Server) -> None:
    earlier_threads = set(sys._current_frames())
    for _ in range(20):
        assert weir.connect(server.url).live([[2]], [1]).x == [0.5]

    def have_threads_ended() -> bool:
        gc.collect()
        return set(sys._current_frames()) <= earlier_threads

    wait_until(have_threads_ended)
    wait_until(lambda: server.request_json("GET", "status")["sessions"] == [])


def test_garbage_collected_connections_close_without_a_warning(server: weir.server.Server) -> None:
    with warnings.catch_warnings(record=True) as caught:
        warnings.simplefilter("always")
        other = weir.server.Server(server.url, server.address().key)
        other.request_json("GET", "health")
        cycle: list[object] = [other.connect()]
        cycle.append(cycle)
        del other, cycle
        gc.collect()
    assert not caught
