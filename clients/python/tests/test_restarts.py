"""Servers that are killed while a system changes. The user sees none of it."""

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
from stepping import Stepping, asked, frames, wait_until
from sweep import sample_or_full
from weir import _server
from weir._binary import find_binary

STEPS, KILLS = sample_or_full(120, 500), sample_or_full(6, 25)


class Shared:
    """A server that keeps its sessions, and comes back at the same address."""

    def __init__(self, store: Path | str, *flags: str) -> None:
        self._flags = flags
        with socket.create_server(("127.0.0.1", 0)) as free:
            self._port = free.getsockname()[1]
        self._store = store
        self.url = f"http://127.0.0.1:{self._port}"
        self.start()

    def start(self) -> None:
        command = [find_binary(), "serve", "--bind", f"127.0.0.1:{self._port}", "--store", str(self._store)]
        command += self._flags
        self.process = subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.DEVNULL)
        assert b"listens" in self.process.stdout.readline()

    def __enter__(self) -> "Shared":
        weir.connect(self.url)
        return self

    def __exit__(self, *_: object) -> None:
        weir.connect(None)
        self.end()

    def end(self, by: int = signal.SIGKILL) -> None:
        self.process.send_signal(by)
        self.process.wait()
        self.process.stdout.close()


@pytest.fixture
def shared(tmp_path: Path) -> Iterator[Shared]:
    with Shared(tmp_path) as server:
        yield server


def solve_all_steps(system: weir.Live, steps: Stepping, kill: Callable[[], None]) -> int:
    """Goes through all steps while `kill` is called on the way, whatever is under way then; counts the updates."""
    rng = np.random.default_rng(5)
    killed_at, reached, updates = set(rng.choice(STEPS, KILLS, replace=False).tolist()), threading.Semaphore(0), 0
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


def test_a_shared_server_that_is_killed_on_the_way_counts_each_update_once(shared: Shared) -> None:
    steps, kept = Stepping(seed=11), 0
    with weir.live(steps.A, steps.b) as system:
        # What was not yet kept would be opened anew.
        wait_until(lambda: asked(shared.url, "status")["sessions"][0]["durability"] == "durable")
        (session,) = asked(shared.url, "status")["sessions"]
        begins_at = ends = 0

        def kill() -> None:
            nonlocal kept, begins_at, ends
            ends += 1
            # Now and then it is asked to end, and keeps everything.
            shared.end(signal.SIGTERM if ends % 5 == 0 else signal.SIGKILL)
            shared.start()
            # Versions count updates. Of the life before, those that were kept; none if not even its beginning was.
            listening = frames(shared.url, session["session_id"])
            restored = next(frame for frame in listening if frame["type"] == "restored")
            kept += max(restored["durable_version"] - begins_at, 0)
            begins_at = restored["system_version"]

        updates = solve_all_steps(system, steps, kill)
        assert kept + asked(shared.url, f"status/{session['session_id']}")["system_version"] - begins_at == updates


def test_a_program_that_ends_leaves_no_session_behind(shared: Shared) -> None:
    program = """if True:
        import weir
        solve = weir.factorized([[1]])
        left_open = weir.live([[2]], [1])
        with weir.live([[3]], [1]) as closed:
            assert solve([1]) == [1] and left_open.x == [0.5]
    """
    subprocess.run([sys.executable, "-c", program], check=True, env={**os.environ, "WEIR_URL": shared.url})
    assert asked(shared.url, "status")["sessions"] == []


@pytest.mark.parametrize("by", [signal.SIGKILL, signal.SIGTERM])
def test_states_go_on_over_restarts(shared: Shared, by: int) -> None:
    with weir.live(np.eye(3), [1, 1, 1]) as system:
        states = system.states()
        for _ in range(3):
            shared.end(by)
            back = datetime.now(timezone.utc)
            shared.start()
            system.add(0, 1)
            # After an orderly stop no state is left out, so the first ones may be unsolved.
            assert next(state for state in states if state.time > back and state.converged).residual_norm < 1e-7
        np.testing.assert_allclose(system.x, [4, 1, 1])


def test_a_server_of_our_own_that_is_killed_on_the_way_is_not_missed(server: _server.OwnServer) -> None:
    steps = Stepping(seed=12)
    with weir.live(steps.A, steps.b) as system:
        solve_all_steps(system, steps, lambda: os.kill(server.process_id(), signal.SIGKILL))


@pytest.mark.parametrize("is_theirs", [False, True])
def test_what_others_changed_before_a_restart_is_noticed_after_it(shared: Shared, is_theirs: bool) -> None:
    with weir.live(np.eye(3), [1, 1, 1]) as ours:
        theirs = ours.server.attach(ours.session_id)
        ours.add((0, 0), 1)
        (theirs if is_theirs else ours).set(0, 5)
        wait_until(lambda: asked(shared.url, "status")["sessions"][0]["durability"] == "durable")
        shared.end()
        shared.start()
        ours.add((0, 0), 1)
        np.testing.assert_allclose(ours.x, [5 / 3, 1, 1])
        if is_theirs:
            with pytest.raises(weir.UpdateConflict):
                ours.update(np.eye(3))
        else:
            assert ours.update(np.eye(3)) == 1


@pytest.fixture
def join(redis: str) -> Iterator[Callable[..., Shared]]:
    """Starts servers that share a Redis. Each knows those before it."""
    servers: list[Shared] = []

    def start(*flags: str, lease: str = "300ms") -> Shared:
        servers.append(Shared(redis, "--lease", lease, "--durability", "sync", *flags))
        wait_until(lambda: len(asked(servers[-1].url, "swarm")["nodes"]) == len(servers))
        return servers[-1]

    yield start
    weir.connect(None)
    for server in servers:
        server.end()


@pytest.mark.parametrize("is_lost", [False, True])
def test_states_go_on_at_a_relay_when_the_owner_dies(join: Callable[..., Shared], redis: str, is_lost: bool) -> None:
    owner, relay = join(lease="10s"), join("--max-sessions", "0")
    weir.connect(relay.url)
    with weir.live(np.eye(2), [1, 1]) as system:
        session, states = system.session_id, system.states()
        next(states)
        join()
        owner.process.send_signal(signal.SIGSTOP)
        if is_lost:
            subprocess.run(["redis-cli", "-u", redis, "DEL", f"weir:session:{session}"], check=True)
        owner.end()
        died = datetime.now(timezone.utc)
        system.add(0, 1)
        assert any(state.time > died and state.converged for state in states)
        assert system.x == pytest.approx([2, 1])
        assert (system.session_id != session) == is_lost


def test_two_systems_take_turns_on_a_server_that_has_memory_for_one(tmp_path: Path) -> None:
    line = scipy.sparse.diags([-1.0, 2.0, -1.0], [-1, 0, 1], shape=(40, 40))
    A, b = scipy.sparse.kronsum(line, line, format="csc"), np.ones(1600)
    with Shared(tmp_path, "--max-memory", "2500KiB", "--evictable-after", "100ms") as shared:
        with weir.live(A, b, method="direct") as first, weir.live(A, b, method="direct") as second:
            for _ in range(2):
                b[7] += 1
                for system in (first, second):
                    system.add(7, 1)
                    assert np.linalg.norm(b - A @ system.x) <= 1e-8 * np.linalg.norm(b)
            assert asked(shared.url, "health")["node"]["store"]["restored_sessions"] > 0
