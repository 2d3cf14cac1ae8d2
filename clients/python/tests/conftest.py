"""Fixtures for servers and backends."""

import signal
import socket
import subprocess
from collections.abc import Iterator

import pytest

import weir
from helpers import Backend, start_server


@pytest.hookimpl(tryfirst=True)
def pytest_collection_modifyitems(items: list[pytest.Function]) -> None:
    for item in items:
        if {"server_process", "redis"} & set(item.fixturenames):
            item.add_marker(pytest.mark.server)


@pytest.fixture
def server_process() -> Iterator[tuple[subprocess.Popen[bytes], str]]:
    """The process and the URL of a server for one test."""
    process, url = start_server()
    yield process, url
    process.kill()
    process.wait()


@pytest.fixture
def server(server_process: tuple[subprocess.Popen[bytes], str]) -> weir.server.Server:
    """A client of a server for one test."""
    return weir.connect(server_process[1])


@pytest.fixture(params=["in-process", pytest.param("remote", marks=pytest.mark.server)])
def backend(request: pytest.FixtureRequest) -> Backend:
    """Runs a test twice: with the functions of `weir`, and with the methods of a server."""
    return weir if request.param == "in-process" else request.getfixturevalue("server")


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
