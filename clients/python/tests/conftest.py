"""Server fixtures."""

import signal
import socket
import subprocess
from collections.abc import Iterator

import pytest
import weir
from weir import _server


@pytest.fixture
def server(monkeypatch: pytest.MonkeyPatch) -> Iterator[weir.Server]:
    """A private server for one test."""
    private = _server.PrivateServer()
    monkeypatch.setattr(_server, "_connected", private)
    yield private
    private.disconnect()


@pytest.fixture
def redis() -> Iterator[str]:
    """The URL of a Redis server without persistence."""
    with socket.create_server(("127.0.0.1", 0)) as free:
        port = free.getsockname()[1]
    command = ["redis-server", "--bind", "127.0.0.1", "--port", str(port), "--save", "", "--appendonly", "no"]
    process = subprocess.Popen(command, stdout=subprocess.PIPE)
    assert any(b"Ready to accept" in line for line in process.stdout)
    yield f"redis://127.0.0.1:{port}"
    process.kill()
    process.wait()
    process.stdout.close()


# A shell's background jobs ignore SIGINT, which would break the Ctrl-C tests.
signal.signal(signal.SIGINT, signal.default_int_handler)
