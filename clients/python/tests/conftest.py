"""Fixtures for servers and backends."""

import os
import signal
import socket
import subprocess
from collections.abc import Iterator
from importlib import import_module
from typing import Any

import pytest

import weir
from helpers import Backend, start_server


@pytest.hookimpl(tryfirst=True)
def pytest_collection_modifyitems(items: list[pytest.Function]) -> None:
    for item in items:
        if {"server_process", "redis"} & set(item.fixturenames):
            item.add_marker(pytest.mark.server)


@pytest.fixture(autouse=True)
def no_proxy_variables(monkeypatch: pytest.MonkeyPatch) -> None:
    """Hides the proxy settings of the machine."""
    for name in list(os.environ):
        if name.lower().endswith("_proxy"):
            monkeypatch.delenv(name)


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
def redis(tmp_path_factory: pytest.TempPathFactory, monkeypatch: pytest.MonkeyPatch) -> Iterator[str]:
    """The URL of a Redis server with the settings that a node requires."""
    folder = tmp_path_factory.mktemp("redis")
    monkeypatch.setenv("WEIR_RECOVERY_DIR", str(folder / "recovery"))
    with socket.create_server(("127.0.0.1", 0)) as free:
        port = free.getsockname()[1]
    command = ["redis-server", "--bind", "127.0.0.1", "--port", str(port), "--save", ""]
    command += ["--appendonly", "yes", "--appendfsync", "always"]
    process = subprocess.Popen(command, cwd=folder, stdout=subprocess.PIPE)
    assert any(b"Ready to accept" in line for line in process.stdout)
    yield f"redis://127.0.0.1:{port}"
    process.kill()
    process.wait()
    process.stdout.close()


@pytest.fixture
def pp() -> Any:
    """The module `pandapower`, which only the system jobs install."""
    return import_module("pandapower")


@pytest.fixture
def substation(pp: Any) -> Any:
    """A double line and a spare one feed two coupled busbars. One circuit can carry 89.5 MW."""
    net = pp.create_empty_network()
    pp.create_buses(net, 3, 110, name=["Source", "East", "West"])
    pp.create_ext_grid(net, 0)
    pp.create_load(net, 1, 120, name="East")
    pp.create_lines(net, [0, 0], [1, 2], 10, "149-AL1/24-ST1A 110.0", parallel=[2, 1], name=["Double", "Spare"])
    pp.create_switches(net, [1, 2], [2, 1], ["b", "l"], closed=[True, False], name=["Coupler", "Breaker"])
    return net


# A shell's background jobs ignore SIGINT, which would break the Ctrl-C tests.
signal.signal(signal.SIGINT, signal.default_int_handler)
