"""Named and opened systems, with other processes as further clients and SciPy as the oracle."""

import asyncio
import multiprocessing
import os
import subprocess
import sys
import textwrap
import threading
from collections.abc import Callable
from datetime import datetime, timezone
from pathlib import Path
from typing import Any
from unittest import mock

import numpy as np
import pytest
from scipy import sparse
from scipy.sparse.linalg import spsolve

import weir
from helpers import ChangingGrid, assert_states_reach, get_json, only_session, wait_until
from test_restarts import SharedServer, shared_server  # noqa: F401
from weir import aio
from weir._remote.connection import Connection, Response
from weir._remote.http import ConnectionLost

pytestmark = pytest.mark.server

A = np.array([[4.0, 1.0, 0.0], [1.0, 3.0, 0.0], [0.0, 1.0, 2.0]])
b = np.array([1.0, 2.0, 3.0])

OPERATIONS: dict[str, Callable[[weir.Live], Any]] = {
    "x": lambda system: system.x,
    "residual_norm": lambda system: system.residual_norm,
    "error_bound": lambda system: system.error_bound,
    "undetermined": lambda system: system.undetermined,
    "len": len,
    "entries": lambda system: system.entries([0]),
    "verify": lambda system: system.verify(),
    "states": lambda system: next(system.states()),
    "read_system": lambda system: system.read_system(),
    "add": lambda system: system.add(0, 1),
    "set": lambda system: system.set((0, 0), 1),
    "update": lambda system: system.update(A, b),
    "replace": lambda system: system.replace(A, b),
}


@pytest.fixture
def remote(shared_server: SharedServer) -> weir.server.Server:  # noqa: F811
    return weir.connect(shared_server.url)


def start(server: weir.server.Server, program: str) -> subprocess.Popen[bytes]:
    """Start another process that runs `program` with the variables `server`, `A` and `b`."""
    setup = f"""
        import gc, weir
        server = weir.connect({server.url!r})
        A = {A.tolist()}
        b = {b.tolist()}
    """
    return subprocess.Popen([sys.executable, "-c", textwrap.dedent(setup) + textwrap.dedent(program)])


def run(server: weir.server.Server, program: str) -> None:
    assert start(server, program).wait() == 0


def assert_holds(system: weir.Live, matrix: Any, vector: Any) -> None:
    """Check that the server has exactly this system, and its solution."""
    found_matrix, found_vector = system.read_system()
    np.testing.assert_array_equal(found_matrix.toarray(), matrix)
    np.testing.assert_array_equal(found_vector, vector)
    np.testing.assert_allclose(system.x, spsolve(sparse.csc_array(matrix), np.array(vector)), atol=1e-6)


def test_named_system_outlives_its_clients_and_a_restart(shared_server: SharedServer) -> None:  # noqa: F811
    server = weir.connect(shared_server.url)
    program = """
        with server.live(A, b, name="with") as system:
            system.add(0, 1)
        server.live(A, b, name="collected").add(0, 1)
        with server.open("with"):
            server.open("collected")
        gc.collect()
        left_open = server.live(A, b, name="exit")
        left_open.add(0, 1)
        unnamed = server.live(A, b)
    """
    run(server, program)
    assert [session.session_id for session in server.sessions()] == ["collected", "exit", "with"]

    wait_until(lambda: all(s["durability"] == "durable" for s in get_json(server.url, "status")["sessions"]))
    shared_server.stop()
    shared_server.start()

    for name in ("collected", "exit", "with"):
        assert_holds(server.open(name), A, b + [1, 0, 0])


def test_creating_again_returns_the_session_unless_the_request_differs(remote: weir.server.Server) -> None:
    run(remote, "server.live(A, b, name='grid').set(0, 9)")
    again = remote.live(sparse.csc_array(A), b, name="grid")
    assert_holds(again, A, [9, 2, 3])
    assert again.update(A, b) == 1
    assert again.session_id == "grid"
    for matrix, vector, options in ((2 * A, b, {}), (A, 2 * b, {}), (A, b, {"tolerance": 1e-6})):
        with pytest.raises(weir.errors.SessionExists):
            remote.live(matrix, vector, name="grid", **options)
    assert_holds(again, A, b)


@pytest.mark.parametrize("name", ["two words", "a/b?c", "é", 65 * "a"])
def test_invalid_name_is_rejected(remote: weir.server.Server, name: str) -> None:
    with pytest.raises(weir.errors.InvalidOption):
        remote.live(A, b, name=name)
    with pytest.raises(weir.errors.SessionNotFound):
        remote.open(name)
    assert remote.sessions() == []


def test_name_works_without_a_store(server: weir.server.Server) -> None:
    with server.live(A, b, name="storeless") as creator, server.open("storeless") as other:
        assert A @ other.x == pytest.approx(b)
        creator.delete()


@pytest.mark.parametrize("name", ["grid", None])
def test_creator_sees_the_updates_of_another_process(remote: weir.server.Server, name: str | None) -> None:
    with remote.live(A, b, name=name) as creator:
        session = creator.session_id
        assert creator.update(A, b) == 0
        assert creator.x is creator.x

        edit = f"""
            grid = server.open({session!r})
            grid.add((2, 0), 0.5)
            grid.set(1, 7)
            assert grid.update(b=[1, 8, 3]) == 1
        """
        run(remote, edit)
        creator.add((2, 0), 0.25)
        assert_holds(creator, A + [[0, 0, 0], [0, 0, 0], [0.75, 0, 0]], [1, 8, 3])

        assert creator.update(A, b) == 2
        assert_holds(creator, A, b)

        replace = f"""
            grid = server.open({session!r})
            grid.replace([[2, 0, 0, 0], [0, 2, 0, 0], [0, 0, 2, 0], [0, 0, 0, 2]], [2, 4, 6, 8])
        """
        run(remote, replace)
        creator.add(-1, 2)
        assert len(creator) == 4
        assert_holds(creator, 2 * np.eye(4), [2, 4, 6, 10])
        assert creator.update(b=[2, 4, 6, 8]) == 1

        with pytest.raises(weir.errors.InvalidSystem):
            creator.update(A, b)
        with pytest.raises(IndexError):
            creator.add(4, 1)


def test_bounds_describe_the_update_of_another_client(remote: weir.server.Server) -> None:
    reader = remote.live(np.eye(2), [1, 1], name="grid")
    assert reader.undetermined == ()
    remote.open("grid").update([[1, 1], [1, 1]])
    with pytest.warns(weir.WeirWarning, match="not unique"):
        assert len(reader.undetermined) == 1


def test_concurrent_increments_of_several_processes_all_take_effect(remote: weir.server.Server) -> None:
    system = remote.live(A, b, name="grid")
    program = """
        grid = server.open("grid")
        for _ in range(100):
            grid.add((0, 0), 0.5)
            grid.add(1, 1)
    """
    others = [start(remote, program) for _ in range(2)]
    own_increments = 0
    while any(other.poll() is None for other in others):
        system.add((0, 0), 0.5)
        own_increments += 1
    assert [other.returncode for other in others] == [0, 0]
    assert_holds(system, A + np.diag([0.5 * (own_increments + 200), 0, 0]), b + [0, 200, 0])


def test_forked_process_shares_a_named_system(remote: weir.server.Server) -> None:
    with remote.live(A, b, name="grid") as system:
        system.add(0, 1)

        def add_and_close() -> None:
            system.add(0, 2)
            system.close()

        child = multiprocessing.get_context("fork").Process(target=add_and_close)
        child.start()
        child.join()
        system.add(0, 4)
        assert_holds(system, A, b + [7, 0, 0])


def test_replacement_is_applied_once_if_its_acknowledgement_is_lost(
    remote: weir.server.Server, monkeypatch: pytest.MonkeyPatch
) -> None:
    system = remote.live(np.eye(2), [1, 1], name="grid")
    other = weir.server.Server(remote.url).open("grid")
    request = Connection.request

    def lose_acknowledgement(*args: Any) -> None:
        monkeypatch.undo()
        request(*args).read()
        other.add(2, 1)
        raise ConnectionLost("the acknowledgement was lost")

    monkeypatch.setattr(Connection, "request", lose_acknowledgement)
    system.replace(A, b)
    assert_holds(system, A, b + [0, 0, 1])


def test_rejected_replacement_leaves_the_system_usable(tmp_path: Path) -> None:
    with SharedServer(tmp_path, "--max-memory", "4MiB") as server:
        system = server.client.live(np.eye(2), [1, 2], name="grid", method="cg")
        for error, matrix, vector in (
            (weir.errors.InvalidSystem, A, [1, 2]),
            (weir.errors.SolveError, A, b),
            (weir.errors.ServerError, sparse.eye_array(100_000), np.ones(100_000)),
        ):
            with pytest.raises(error):
                system.replace(matrix, vector)
            assert len(system) == 2
            assert_holds(system, np.eye(2), [1, 2])


def test_deleted_session_has_ended_even_if_its_name_is_used_again(remote: weir.server.Server) -> None:
    creator = remote.live(A, b, name="grid")
    clients = {name: remote.open("grid") for name in OPERATIONS}
    assert all(len(client.x) == 3 for client in clients.values())

    program = """
        server.open("grid").delete()
        server.live(A, [7, 7, 7], name="grid")
    """
    run(remote, program)
    for name, operation in OPERATIONS.items():
        for system in (clients[name], creator):
            with pytest.raises(weir.errors.SessionEnded):
                operation(system)

    creator.delete()
    with remote.open("grid") as recreated:
        assert_holds(recreated, A, [7, 7, 7])
    recreated.delete()
    with pytest.raises(weir.errors.SessionNotFound):
        remote.open("grid")


def test_every_operation_reports_why_the_session_ended() -> None:
    with SharedServer("none", "--max-idle", "2s") as server:
        private = server.client.live(A, b)
        creator = server.client.live(A, b)
        clients = {name: creator.server.open(creator.session_id) for name in OPERATIONS}
        assert all(len(client.x) == 3 for client in clients.values())

        wait_until(lambda: all("end_reason" in status for status in get_json(server.url, "status")["sessions"]))
        for name, operation in OPERATIONS.items():
            for system in (clients[name], creator):
                with pytest.raises(weir.errors.SessionEnded) as raised:
                    operation(system)
                assert raised.value.reason == "idle", name
        with pytest.raises(weir.errors.SessionEnded):
            creator.server.open(creator.session_id)

        private.add(0, 1)
        assert_holds(private, A, b + [1, 0, 0])


def test_private_system_is_not_reopened_without_the_updates_of_another_client() -> None:
    with SharedServer("none", "--max-idle", "1s") as server, server.client.live(A, b) as creator:
        creator.server.open(only_session(server.url)).add(0, 1)
        wait_until(lambda: "end_reason" in get_json(server.url, "status")["sessions"][0])
        with pytest.raises(weir.errors.SessionEnded):
            creator.add(0, 1)


def test_any_end_reason_hides_the_last_solution(remote: weir.server.Server, monkeypatch: pytest.MonkeyPatch) -> None:
    # No request makes a server fail, so the end reason is added to its responses.
    system = remote.live(A, b, name="grid")
    request = remote.request
    request_json = remote.request_json

    def with_end_reason(*args: Any, **kwargs: Any) -> Response:
        response = request(*args, **kwargs)
        response.headers["weir-end-reason"] = "corrupted"
        return response

    monkeypatch.setattr(remote, "request", with_end_reason)
    monkeypatch.setattr(remote, "request_json", lambda *args: request_json(*args) | {"end_reason": "corrupted"})
    with pytest.raises(weir.errors.SessionEnded) as raised:
        system.x
    assert raised.value.reason == "corrupted"


def test_evicted_system_is_restored_by_every_operation(tmp_path: Path) -> None:
    with SharedServer(tmp_path, "--max-idle", "100ms", "--evictable-after", "100ms") as server:
        system = server.client.live(A, b, name="grid")
        for operation in OPERATIONS.values():
            wait_until(lambda: system.server.sessions()[0].state == "evicted")
            operation(system.server.open("grid"))
            wait_until(lambda: system.server.sessions()[0].state == "evicted")
            operation(system)
        assert_holds(system, A, b)


def test_sessions_are_listed_across_pages(remote: weir.server.Server, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("weir._remote.directory.PAGE_SIZE", 2)
    names = [f"grid-{number}" for number in range(5)]
    assert all(len(remote.live(A, b, name=name).x) == 3 for name in reversed(names))
    before = datetime.now(timezone.utc)
    assert remote.open("grid-3").update(b=2 * b) == 3
    sessions = remote.sessions()
    assert [(s.session_id, s.persistent, s.unknowns) for s in sessions] == [(name, True, 3) for name in names]
    assert [s.session_id for s in sessions if s.last_activity > before] == ["grid-3"]
    assert remote.open(sessions[1].internal_id).session_id == "grid-1"


def test_incomplete_list_of_sessions_is_retried_and_then_fails(remote: weir.server.Server) -> None:
    system = remote.live(A, b, name="grid")
    assert len(system.x) == 3
    complete = remote.request_json("GET", "sessions")
    incomplete = {"sessions": [], "unreachable_nodes": ["node-2"]}

    with mock.patch.object(weir.server.Server, "request_json", side_effect=[incomplete, complete]):
        assert [session.session_id for session in remote.sessions()] == ["grid"]

    impatient = weir.connect(remote.url, retry_timeout=0)
    with mock.patch.object(weir.server.Server, "request_json", return_value=incomplete):
        with pytest.raises(weir.errors.ServerError) as caught:
            impatient.sessions()
    assert caught.value.reason == "incomplete_list"


WRITER = """
    from helpers import ChangingGrid
    grid = server.open("grid")
    for side in (20, 12, 25):
        steps = ChangingGrid(seed=side, side=side)
        grid.replace(steps.A, steps.b)
        for _ in range(40):
            steps.step()
            grid.update(steps.A, steps.b)
            grid.x
"""


def systems_of_writer() -> list[tuple[Any, np.ndarray]]:
    """Replay `WRITER`, and return `A` and `b` of each version that it creates."""
    systems = []
    for side in (20, 12, 25):
        steps = ChangingGrid(seed=side, side=side)
        systems.append((sparse.csc_array(steps.A), steps.b.copy()))
        for _ in range(40):
            if steps.step() > 0:
                systems.append((sparse.csc_array(steps.A), steps.b.copy()))
    return systems


@pytest.mark.parametrize("indices", [None, [200, 3, 3, 100], []])
@pytest.mark.parametrize("history", ["128KiB", "1KiB"])
def test_states_are_exact_for_a_slow_reader_that_reconnects(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, indices: Any, history: str
) -> None:
    monkeypatch.setenv("PYTHONPATH", str(Path(__file__).parent), prepend=os.pathsep)
    steps = ChangingGrid(seed=0)
    server = SharedServer(tmp_path, "--history-size", history)
    with server, server.client.live(steps.A, steps.b, name="grid") as system:
        selection = slice(None) if indices is None else indices
        slow = system.states(indices)
        reconnecting = system.states(indices)
        first = assert_states_reach(slow, system, selection)
        initial = first.x.copy()
        assert_states_reach(reconnecting, system, selection)

        systems = [(sparse.csc_array(steps.A), steps.b), *systems_of_writer()]
        writer = start(system.server, WRITER)
        for number, state in enumerate(reconnecting):
            if state.converged:
                x = spsolve(*systems[state.version])
                expected = x if indices is None else [x[i] if i < len(x) else np.nan for i in indices]
                np.testing.assert_allclose(state.x, expected, atol=1e-5)
                if state.version == len(systems) - 1:
                    break
            if number % 5 == 0:
                reconnecting._source._connection.close()
        assert writer.wait() == 0

        np.testing.assert_array_equal(state.x, system.x[selection])
        for states in (slow, system.states(indices)):
            assert_states_reach(states, system, selection)
        assert first.x.tolist() == initial.tolist()
        assert not first.x.flags.writeable


def test_late_reader_starts_at_the_solution_and_learns_of_a_singular_system(remote: weir.server.Server) -> None:
    system = remote.live(A, b, name="late")
    expected = system.x
    states = remote.open("late").states([2, 0])
    assert next(states).x.tolist() == expected[[2, 0]].tolist()
    system.replace([[1, -1], [-1, 1]], [1, 0])
    assert not next(state for state in states if state.unsolvable_reason).converged
    for _ in range(2):
        remote.delete("late")
    assert "late" not in [session.session_id for session in remote.sessions()]


def test_deleting_a_missing_session_is_not_retried(remote: weir.server.Server) -> None:
    with mock.patch.object(remote, "request", wraps=remote.request) as request:
        remote.delete("missing")
    assert request.call_count == 1


def test_states_follow_more_indices_than_fit_in_a_url(remote: weir.server.Server) -> None:
    system = remote.live(sparse.eye_array(30_000), np.arange(30_000), name="grid")
    assert_states_reach(system.states(slice(0, None, 2)), system, slice(0, None, 2))


def test_closing_a_named_system_ends_its_states(remote: weir.server.Server) -> None:
    system = remote.live(A, b, name="grid")
    states = system.states()
    assert_states_reach(states, system)
    closer = threading.Thread(target=system.close)
    closer.start()
    assert all(state.converged for state in states)
    closer.join()
    with pytest.raises(weir.errors.Closed):
        system.x


def test_async_clients_share_a_named_system(remote: weir.server.Server) -> None:
    async def main() -> None:
        server = await aio.connect(remote.url)
        async with server.live(np.eye(2), [1, 1], name="grid") as creator:
            assert await creator.session_id() == "grid"
        assert [session.session_id for session in await server.sessions()] == ["grid"]

        async with server.open("grid") as grid:
            await grid.replace(A, b)
            await asyncio.to_thread(run, remote, "server.open('grid').add((2, 2), 2)")
            matrix, vector = await grid.read_system()
            assert matrix[2, 2] == 4
            assert await grid.size() == 3
            with pytest.raises(weir.errors.SessionEnded):
                async for state in grid.states([2]):
                    if state.converged:
                        assert state.x == pytest.approx(spsolve(matrix, vector)[2:])
                        await creator.delete()

    asyncio.run(main())
