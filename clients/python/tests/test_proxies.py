"""Connections through forward proxies. No test resolves a name or leaves 127.0.0.1."""

import base64
import http.server
import os
import re
import selectors
import socket
import socketserver
import ssl
import subprocess
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager, suppress

import numpy as np
import pytest

import weir
from helpers import find_binary
from test_connecting import check_solve_and_live
from weir._remote.connection import Connection
from weir._remote.http import Address, ConnectionLost

KEY = "a-key-that-only-the-test-server-may-see"
PROXY = "http://proxy.test:3128"


@pytest.fixture(autouse=True)
def resolver(monkeypatch):
    """Maps `localhost` and `direct.test` to 127.0.0.1, and fails the test for any other name, such as `weir.test`."""

    def resolve(host, port, *_):
        assert host in ("127.0.0.1", "localhost", "direct.test")
        return [(socket.AF_INET, socket.SOCK_STREAM, socket.IPPROTO_TCP, "", ("127.0.0.1", port))]

    monkeypatch.setattr(socket, "getaddrinfo", resolve)


@pytest.fixture(scope="module")
def certificate(tmp_path_factory):
    """The files of a self-signed certificate for the server and the proxy, and of its key."""
    folder = tmp_path_factory.mktemp("tls")
    command = "openssl req -x509 -keyout key.pem -out cert.pem -days 2 -nodes -newkey rsa:2048 -subj /CN=weir.test"
    names = ["-addext", "subjectAltName=DNS:weir.test,IP:127.0.0.1"]
    subprocess.run([*command.split(), *names], cwd=folder, check=True, capture_output=True)
    return str(folder / "cert.pem"), str(folder / "key.pem")


@pytest.fixture
def scheme():
    return "http"


@pytest.fixture
def port(scheme, certificate):
    """The port of a server that requires `KEY`."""
    command = [find_binary(), "serve", "--bind", "127.0.0.1:0", "--store", "none", "--parent", str(os.getpid())]
    command += ["--allow-host", "weir.test,direct.test"]
    if scheme == "https":
        command += ["--tls-cert", certificate[0], "--tls-key", certificate[1]]
    with subprocess.Popen(command, stdout=subprocess.PIPE, env=os.environ | {"WEIR_KEY": KEY}) as process:
        try:
            yield int(re.search(rb"://127.0.0.1:(\d+)", process.stdout.readline())[1])
        finally:
            process.kill()


@contextmanager
def serving(handler, certificate=None):
    """Run a server with a thread for each connection, and yield its host and port."""
    with socketserver.ThreadingTCPServer(("127.0.0.1", 0), handler) as listener:
        listener.daemon_threads = True
        if certificate:
            context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
            context.load_cert_chain(*certificate)
            listener.socket = context.wrap_socket(listener.socket, server_side=True)
        threading.Thread(target=listener.serve_forever, args=[0.01]).start()
        try:
            yield f"127.0.0.1:{listener.server_address[1]}"
        finally:
            listener.shutdown()


@contextmanager
def forward_proxy(port, certificate=None):
    """Run a proxy that takes `weir.test` to be `port`. Yield its host and port, and what each connection has sent."""
    traffic = []

    class Handler(socketserver.BaseRequestHandler):
        def handle(self):
            client = self.request
            sent = bytearray()
            traffic.append(sent)
            while b"\r\n\r\n" not in sent and (data := client.recv(1 << 16)):
                sent += data
            if not re.match(rb"CONNECT weir\.test:443 |[A-Z]+ http://weir\.test/", sent):
                client.sendall(b"HTTP/1.1 502 Bad Gateway\r\ncontent-length: 12\r\n\r\nunknown host")
                return

            with suppress(OSError), socket.create_connection(("127.0.0.1", port)) as server:
                if sent.startswith(b"CONNECT"):
                    client.sendall(b"HTTP/1.1 200 OK\r\n\r\n")
                else:
                    server.sendall(sent)
                relay(client, server, sent)

    with serving(Handler, certificate) as location:
        yield location, traffic


def relay(client, server, sent):
    """Copy bytes in both directions until one side closes, and append those of the client to `sent`."""
    with selectors.DefaultSelector() as selector:
        selector.register(client, selectors.EVENT_READ, server)
        selector.register(server, selectors.EVENT_READ, client)
        while True:
            for ready, _ in selector.select():
                if not (data := ready.fileobj.recv(1 << 16)):
                    return
                if ready.fileobj is client:
                    sent += data
                ready.data.sendall(data)


@pytest.mark.server
@pytest.mark.parametrize("proxy_scheme", ["http", "https"])
@pytest.mark.parametrize("scheme", ["http", "https"])
def test_requests_and_streams_go_through_the_proxy(scheme, proxy_scheme, port, certificate, monkeypatch):
    monkeypatch.setenv("SSL_CERT_FILE", certificate[0])
    with forward_proxy(port, certificate if proxy_scheme == "https" else None) as (proxy, traffic):
        monkeypatch.setenv(f"{scheme.upper()}_PROXY", f"{proxy_scheme}://user:p%40ss@{proxy}")
        with ThreadPoolExecutor() as pool, weir.connect(f"{scheme}://weir.test", KEY) as server:
            check_solve_and_live(server)
            with server.live(np.eye(2), [1, 2]) as system:
                states = system.states()
                system.set(0, 5)
                assert any(state.x[0] == pytest.approx(5) for state in states)
                reader = pool.submit(list, states)
            reader.result(60)

    requests = [sent for sent in traffic if sent]
    assert len(requests) >= 2
    assert all(b"Basic " + base64.b64encode(b"user:p@ss") in sent for sent in requests)
    assert any(KEY.encode() in sent for sent in requests) == (scheme == "http")


@pytest.mark.server
@pytest.mark.parametrize("scheme", ["https"])
def test_tunnel_verifies_the_certificate_of_the_server(port, certificate, monkeypatch):
    with forward_proxy(port) as (proxy, _):
        monkeypatch.setenv("HTTPS_PROXY", proxy)
        with pytest.raises(weir.errors.ServerError) as raised:
            weir.connect("https://weir.test", KEY)
        assert raised.value.reason == "untrusted_certificate"
        context = ssl.create_default_context(cafile=certificate[0])
        check_solve_and_live(weir.connect("https://weir.test", KEY, context=context))


@pytest.mark.server
@pytest.mark.parametrize("host", ["127.0.0.1", "localhost", "direct.test"])
def test_loopback_and_excluded_servers_are_reached_directly(host, port, monkeypatch):
    with forward_proxy(port) as (proxy, traffic):
        monkeypatch.setenv("ALL_PROXY", proxy)
        monkeypatch.setenv("NO_PROXY", "direct.test")
        check_solve_and_live(weir.connect(f"http://{host}:{port}", KEY))
    assert not traffic


@pytest.mark.parametrize("scheme", ["http", "https"])
def test_connect_fails_if_the_proxy_cannot_find_the_server(scheme, monkeypatch):
    with forward_proxy(None) as (proxy, _):
        monkeypatch.setenv("ALL_PROXY", f"http://user:secret@{proxy}")
        with pytest.raises(weir.errors.ServerError, match=f"through the proxy http://{proxy}.*502") as raised:
            weir.connect(f"{scheme}://mistyped.test")
    assert raised.value.reason == "unreachable"
    assert "secret" not in str(raised.value)


@pytest.mark.parametrize(
    "rest", [b"content-length: 2\r\n\r\n{}", b"transfer-encoding: chunked\r\n\r\n2\r\n{}\r\n0\r\n"]
)
def test_response_that_is_cut_at_any_byte_is_a_lost_connection(rest):
    response = b"HTTP/1.1 200 OK\r\ncontent-type: application/json\r\n" + rest

    class Cut(socketserver.StreamRequestHandler):
        def handle(self):
            length = int(self.rfile.readline().split()[1].lstrip(b"/"))
            while self.rfile.readline().strip():
                pass
            self.wfile.write(response[:length])

    with serving(Cut) as location:
        for length in range(len(response)):
            with pytest.raises(ConnectionLost):
                Connection(Address(location)).request("GET", f"/{length}").read()


def test_key_is_not_replaced_by_netrc_or_sent_after_a_redirect(monkeypatch, tmp_path):
    netrc = tmp_path / ".netrc"
    netrc.write_text("default login user password secret\n")
    netrc.chmod(0o600)
    monkeypatch.setenv("HOME", str(tmp_path))
    monkeypatch.setenv("NETRC", str(netrc))
    seen = []

    class Redirect(http.server.BaseHTTPRequestHandler):
        def do_GET(self):
            seen.append(self.headers["authorization"])
            self.send_response(307)
            self.send_header("location", f"http://{other}/")
            self.end_headers()

    with ExitStack() as stack, pytest.raises(weir.errors.ServerError) as raised:
        other = stack.enter_context(serving(Redirect))
        weir.connect(stack.enter_context(serving(Redirect)), KEY)
    assert raised.value.reason == "redirect"
    assert seen == [f"Bearer {KEY}"]


@pytest.mark.parametrize(
    "host", "localhost LOCALHOST. app.localhost 127.0.0.1 127.8.9.10 [::1] [::ffff:127.0.0.1] 0.0.0.0".split()
)
def test_no_proxy_is_selected_for_this_machine(host, monkeypatch):
    monkeypatch.setenv("ALL_PROXY", "socks5://proxy.test")
    assert Address(f"http://{host}:3000").proxy is None


@pytest.mark.parametrize(
    ("url", "variables", "is_proxied"),
    [
        ("http://weir.test", {}, False),
        ("http://weir.test", {"http_proxy": "proxy.test:3128"}, True),
        ("http://weir.test", {"HTTPS_PROXY": PROXY}, False),
        ("https://weir.test", {"HTTP_PROXY": PROXY}, False),
        ("https://weir.test", {"HTTPS_PROXY": PROXY, "ALL_PROXY": "http://other.test"}, True),
        ("http://localhost.test", {"ALL_PROXY": PROXY}, True),
        ("http://127.0.0.1.test", {"ALL_PROXY": PROXY}, True),
        ("http://weir.test", {"ALL_PROXY": PROXY, "NO_PROXY": "*"}, False),
        ("http://a.weir.test", {"ALL_PROXY": PROXY, "NO_PROXY": "other.test, .weir.test"}, False),
        ("http://notweir.test", {"ALL_PROXY": PROXY, "NO_PROXY": "weir.test"}, True),
        ("http://weir.test:3000", {"ALL_PROXY": PROXY, "NO_PROXY": "weir.test:3000"}, False),
        ("http://weir.test:3001", {"ALL_PROXY": PROXY, "NO_PROXY": "weir.test:3000"}, True),
        ("http://192.0.2.7", {"ALL_PROXY": PROXY, "NO_PROXY": "weir.test, 192.0.2.0/24"}, False),
        ("http://198.51.100.7", {"ALL_PROXY": PROXY, "NO_PROXY": "192.0.2.0/24"}, True),
        ("http://[2001:db8::7]", {"ALL_PROXY": PROXY, "NO_PROXY": "2001:db8::7"}, False),
    ],
)
def test_environment_selects_the_proxy(url, variables, is_proxied, monkeypatch):
    for name, value in variables.items():
        monkeypatch.setenv(name, value)
    assert Address(url).route == (f"{url} through the proxy {PROXY}" if is_proxied else url)


@pytest.mark.parametrize("proxy", ["socks5://user:secret@proxy.test", "http://user:secret", "http://"])
def test_unsupported_proxy_is_rejected_without_showing_its_password(proxy, monkeypatch):
    monkeypatch.setenv("ALL_PROXY", proxy)
    with pytest.raises(ValueError, match="ALL_PROXY") as raised:
        weir.connect("http://weir.test")
    assert "secret" not in str(raised.value)
