"""Transparent recovery from servers that are killed while a system is being updated."""

import os
import signal
import socket
import subprocess
import sys
import threading
from collections.abc import Callable, Iterator
from datetime import datetime, timezone
from pathlib import Path

import numpy as np
import pytest
import scipy.sparse

import weir
from helpers import ChangingGrid, find_binary, frames, get_json, only_session, wait_until
from sweep import sample_or_full

# Windows collects this module too, and lacks `signal.SIGKILL`.
SIGKILL = 9

pytestmark = pytest.mark.server

STEPS = sample_or_full(120, 500)
KILLS = sample_or_full(6, 25)


class SharedServer:
    """A server with a durable store, which restarts on the same port."""

    def __init__(self, store: Path | str, *flags: str) -> None:
        self._flags = flags
        with socket.create_server(("127.0.0.1", 0)) as free:
            self._port = free.getsockname()[1]
        self._store = store
        self.url = f"http://127.0.0.1:{self._port}"
        self.start()

    def start(self) -> None:
        command = [find_binary(), "serve", "--bind", f"127.0.0.1:{self._port}", *self._flags]
        environment = os.environ | {"WEIR_STORE": str(self._store)}
        self.process = subprocess.Popen(command, env=environment, stdout=subprocess.PIPE, stderr=subprocess.DEVNULL)
        assert self.url.encode() in self.process.stdout.readline()

    def __enter__(self) -> "SharedServer":
        self.client = weir.connect(self.url)
        return self

    def __exit__(self, *_: object) -> None:
        self.stop()

    def stop(self, signum: int = SIGKILL) -> None:
        self.process.send_signal(signum)
        self.process.wait()
        self.process.stdout.close()


@pytest.fixture
def shared_server(tmp_path: Path) -> Iterator[SharedServer]:
    with SharedServer(tmp_path) as server:
        yield server


def solve_all_steps(system: weir.Live, steps: ChangingGrid, kill: Callable[[], None]) -> int:
    """Run all steps while another thread calls `kill` at random points. Return the number of updates."""
    rng = np.random.default_rng(5)
    killed_at = set(rng.choice(STEPS, KILLS, replace=False).tolist())
    reached = threading.Semaphore(0)
    updates = 0
    failures: list[BaseException] = []

    def kill_when_reached() -> None:
        try:
            for _ in range(KILLS):
                reached.acquire()
                kill()
        except BaseException as error:
            failures.append(error)

    killer = threading.Thread(target=kill_when_reached, daemon=True)
    killer.start()
    for number in range(STEPS):
        updates += steps.step() > 0
        if number in killed_at:
            reached.release()
        system.update(steps.A, steps.b)
        steps.assert_solved_by(system.x)
    killer.join()
    assert not failures, failures
    return updates


def test_updates_are_applied_exactly_once_across_restarts(shared_server: SharedServer) -> None:
    steps = ChangingGrid(seed=11)
    durable = 0
    with shared_server.client.live(steps.A, steps.b) as system:
        # A session that is not yet durable would be reopened under a new ID.
        wait_until(lambda: get_json(shared_server.url, "status")["sessions"][0]["durability"] == "durable")
        (session,) = get_json(shared_server.url, "status")["sessions"]
        epoch_start = 0
        stops = 0

        def kill() -> None:
            nonlocal durable, epoch_start, stops
            stops += 1
            # Every fifth stop is graceful, and persists all updates.
            shared_server.stop(signal.SIGTERM if stops % 5 == 0 else SIGKILL)
            shared_server.start()
            # Each update increments the version. Count those of the previous epoch that were persisted, if any.
            stream = frames(shared_server.url, session["session_id"])
            restored = next(frame for frame in stream if frame["type"] == "restored")
            durable += max(restored["durable_version"] - epoch_start, 0)
            epoch_start = restored["system_version"]

        updates = solve_all_steps(system, steps, kill)
        version = get_json(shared_server.url, f"status/{session['session_id']}")["system_version"]
        in_last_epoch = version - epoch_start
        assert durable + in_last_epoch == updates


def test_sessions_are_deleted_when_the_program_exits(shared_server: SharedServer) -> None:
    program = """if True:
        import sys, weir
        server = weir.connect(sys.argv[1])
        left_open = server.live([[2]], [1])
        with server.live([[3]], [1]) as closed:
            assert left_open.x == [0.5]
    """
    subprocess.run([sys.executable, "-c", program, shared_server.url], check=True)
    assert get_json(shared_server.url, "status")["sessions"] == []


@pytest.mark.parametrize("signum", [SIGKILL, signal.SIGTERM])
def test_states_continue_across_restarts(shared_server: SharedServer, signum: int) -> None:
    with shared_server.client.live(np.eye(3), [1, 1, 1]) as system:
        states = system.states()
        for _ in range(3):
            shared_server.stop(signum)
            restarted = datetime.now(timezone.utc)
            shared_server.start()
            system.add(0, 1)
            # After a graceful stop no state is skipped, so the first ones may not have converged.
            assert next(state for state in states if state.time > restarted and state.converged).residual_norm < 1e-7
        np.testing.assert_allclose(system.x, [4, 1, 1])


def test_private_system_continues_on_a_restarted_server_without_a_store() -> None:
    steps = ChangingGrid(seed=12)
    with SharedServer("none") as server, server.client.live(steps.A, steps.b) as system:

        def restart() -> None:
            server.stop()
            server.start()

        solve_all_steps(system, steps, restart)


@pytest.mark.parametrize("by_other_client", [False, True])
def test_update_by_another_client_is_seen_after_a_restart(shared_server: SharedServer, by_other_client: bool) -> None:
    with shared_server.client.live(np.eye(3), [1, 1, 1]) as creator:
        opened = creator.server.open(only_session(shared_server.url))
        creator.add((0, 0), 1)
        writer = opened if by_other_client else creator
        writer.set(0, 5)

        wait_until(lambda: get_json(shared_server.url, "status")["sessions"][0]["durability"] == "durable")
        shared_server.stop()
        shared_server.start()
        creator.add((0, 0), 1)
        np.testing.assert_allclose(creator.x, [5 / 3, 1, 1])
        assert creator.update(np.eye(3), [1, 1, 1]) == 2
        np.testing.assert_allclose(opened.x, [1, 1, 1])


@pytest.fixture
def start_node(redis: str) -> Iterator[Callable[..., SharedServer]]:
    """A function that starts a node on a shared Redis, and waits until it has discovered the earlier nodes."""
    servers: list[SharedServer] = []

    def start(*flags: str, lease: str = "300ms") -> SharedServer:
        servers.append(SharedServer(redis, "--lease", lease, "--durability", "sync", *flags))
        wait_until(lambda: len(get_json(servers[-1].url, "swarm")["nodes"]) == len(servers))
        return servers[-1]

    yield start
    for server in servers:
        server.stop()


@pytest.mark.parametrize("is_lost", [False, True])
def test_states_continue_through_a_relay_when_the_owner_dies(
    start_node: Callable[..., SharedServer], redis: str, is_lost: bool
) -> None:
    owner = start_node(lease="10s")
    relay = start_node("--max-sessions", "0")
    with weir.connect(relay.url).live(np.eye(2), [1, 1]) as system:
        session = only_session(relay.url)
        states = system.states()
        next(states)

        start_node()
        owner.process.send_signal(signal.SIGSTOP)
        if is_lost:
            subprocess.run(["redis-cli", "-u", redis, "DEL", f"weir:session:{{{session}}}"], check=True)
        owner.stop()
        died = datetime.now(timezone.utc)

        system.add(0, 1)
        assert any(state.time > died and state.converged for state in states)
        assert system.x == pytest.approx([2, 1])
        assert (system.session_id != session) == is_lost


def test_two_systems_evict_each_other_when_only_one_fits_in_memory(tmp_path: Path) -> None:
    line = scipy.sparse.diags([-1.0, 2.0, -1.0], [-1, 0, 1], shape=(40, 40))
    A = scipy.sparse.kronsum(line, line, format="csc")
    b = np.ones(1600)
    with SharedServer(tmp_path, "--max-memory", "1200KiB", "--evictable-after", "100ms") as shared_server:
        server = shared_server.client
        with server.live(A, b, method="direct") as first, server.live(A, b, method="direct") as second:
            for _ in range(2):
                b[7] += 1
                for system in (first, second):
                    system.add(7, 1)
                    assert np.linalg.norm(b - A @ system.x) <= 1e-8 * np.linalg.norm(b)
            assert get_json(shared_server.url, "health")["node"]["store"]["restored_sessions"] > 0
