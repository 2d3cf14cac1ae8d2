"""Behavior of servers, solves and live systems when the Python process is interrupted, forks or exits."""

import gc
import multiprocessing
import os
import signal
import subprocess
import sys
import threading
import zipfile
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import Any

import numpy as np
import pytest
from scipy import sparse

import weir
from helpers import Backend, get_json, wait_until
from sweep import sample_or_full
from weir._remote.npy import npz

LAPLACIAN = sparse.diags_array([-1.0, 2.0, -1.0], offsets=[-1, 0, 1], shape=(20_000, 20_000))

SLOW_SOLVE: dict[str, Any] = {
    "A": LAPLACIAN,
    "b": np.ones(20_000),
    "method": "jacobi",
    "damping": 0.9,
    "tolerance": 1e-12,
    "max_iterations": 10**9,
}
"""Arguments for which :func:`weir.solve` takes minutes."""


def when_running(server: weir.server.Server, action: Callable[[], Any]) -> threading.Thread:
    """Call `action` in a background thread as soon as the server has a running session."""

    def wait() -> None:
        wait_until(lambda: any(session["state"] == "running" for session in get_json(server.url, "status")["sessions"]))
        action()

    thread = threading.Thread(target=wait)
    thread.start()
    return thread


def test_ctrl_c_cancels_a_solve_on_the_server(server: weir.server.Server) -> None:
    interrupter = when_running(server, lambda: os.kill(os.getpid(), signal.SIGINT))
    with pytest.raises(KeyboardInterrupt):
        server.solve(**SLOW_SOLVE)
    interrupter.join()
    wait_until(lambda: get_json(server.url, "status")["sessions"][0].get("end_reason") == "subscriber_disconnected")
    assert len(server.solve(np.eye(2), [1, 2])) == 2


def test_ctrl_c_interrupts_a_read_and_closes_the_live_system(server: weir.server.Server) -> None:
    interrupter = when_running(server, lambda: os.kill(os.getpid(), signal.SIGINT))
    with pytest.raises(KeyboardInterrupt), server.live(**SLOW_SOLVE) as system:
        system.x
    interrupter.join()
    wait_until(lambda: get_json(server.url, "status")["sessions"] == [])


def press_ctrl_c_after(delay: float, action: Callable[[], Any]) -> None:
    """Run `action`, and return once a SIGINT that is sent after `delay` seconds has raised KeyboardInterrupt.

    The exception need not arrive here: Python discards it if it is raised in a finalizer, such as that of a response.
    """
    signals = []

    def interrupt(number: int, _: Any) -> None:
        signals.append(number)
        raise KeyboardInterrupt

    timer = threading.Timer(delay, os.kill, [os.getpid(), signal.SIGINT])
    previous = signal.signal(signal.SIGINT, interrupt)
    try:
        with suppress(KeyboardInterrupt):
            timer.start()
            action()
            timer.join()
            wait_until(lambda: signals)
    finally:
        signal.signal(signal.SIGINT, previous)


@pytest.mark.posix
def test_interrupted_update_is_applied_at_most_once(backend: Backend) -> None:
    with backend.live(LAPLACIAN, np.zeros(20_000)) as system:
        for number in range(20):
            # The signal arrives at a different point of the update each time.
            press_ctrl_c_after(0.0005 * number, partial(system.add, number, 1.0))
        applied = LAPLACIAN @ system.x
        assert set(np.round(applied[:20], 3)) <= {0.0, 1.0}
        # Whichever updates were applied, a later update must find the same differences as the solver.
        b = np.arange(20_000) % 2
        system.update(b=b)
        np.testing.assert_allclose(LAPLACIAN @ system.x, b, atol=1e-5)


def interrupted(event_number: int, action: Callable[[], Any]) -> bool:
    """Run `action`, simulating Ctrl-C at the given call or return in weir's code. Return whether that was reached."""
    remaining = event_number

    def count_down(frame: Any, event: str, _: Any) -> None:
        nonlocal remaining
        if frame.f_code.co_filename.startswith(str(Path(weir.__file__).parent)):
            remaining -= 1
            if remaining == 0:
                sys.setprofile(None)
                raise KeyboardInterrupt

    sys.setprofile(count_down)
    try:
        action()
    except KeyboardInterrupt:
        pass
    finally:
        sys.setprofile(None)
    return remaining <= 0


def test_solve_after_ctrl_c_does_not_read_a_stale_response(server: weir.server.Server) -> None:
    # The bytes of this x contain spaces, so a stale body could be misread as a status line.
    x = np.frombuffer(b"a b c d " * 3, "<f8")
    event_number = 1
    while interrupted(event_number, lambda: server.solve(np.eye(3), x)):
        assert server.solve(np.eye(3), 2 * x).x.tolist() == (2 * x).tolist()
        event_number += sample_or_full(23, 5)
    assert event_number > 100


def test_update_is_atomic_under_ctrl_c(backend: Backend) -> None:
    before = (np.eye(2), [1, 1])
    after = (4 * np.eye(2), [2, 2])
    event_number = 1
    seen = set()
    with backend.live(*before) as system:
        while interrupted(event_number, lambda: system.update(*after)):
            seen.add(tuple(system.x.round(6)))
            system.update(*before)
            event_number += 1 if backend is weir else sample_or_full(7, 2)
    assert seen == {(1, 1), (0.5, 0.5)}


@pytest.mark.filterwarnings("ignore::pytest.PytestUnraisableExceptionWarning")
def test_ctrl_c_while_writing_an_archive_is_not_replaced_by_another_error(monkeypatch: pytest.MonkeyPatch) -> None:
    open_member = zipfile.ZipFile.open
    members = []

    def open_and_interrupt(*args: Any, **kwargs: Any) -> None:
        members.append(open_member(*args, **kwargs))
        raise KeyboardInterrupt

    monkeypatch.setattr(zipfile.ZipFile, "open", open_and_interrupt)
    with pytest.raises(KeyboardInterrupt):
        npz({"b": np.ones(2)})
    members.pop().close()


def test_ctrl_c_while_opening_leaks_no_session(server: weir.server.Server) -> None:
    server.live(np.eye(2), [1, 1]).close()
    for number in range(100):
        press_ctrl_c_after(2e-5 * number, lambda: server.live(np.eye(2), [1, 1]))
    gc.collect()
    wait_until(lambda: get_json(server.url, "status")["sessions"] == [])


@pytest.mark.posix
def test_forked_process_gets_its_own_copy_of_a_system(backend: Backend) -> None:
    with backend.live([[2, 0], [0, 4]], [2, 4]) as system:
        system.add(0, 2)
        np.testing.assert_allclose(system.x, [2, 1])

        def child() -> None:
            system.add(1, 4)
            np.testing.assert_allclose([*system.x, *backend.solve(np.eye(1), [1])], [2, 2, 1])
            system.close()

        run_forked(child)
        system.add(0, 2)
        np.testing.assert_allclose(system.x, [3, 1])


def run_forked(function: Callable[[], Any]) -> None:
    """Run `function` in a forked process, and fail if it raises or hangs."""
    process = multiprocessing.get_context("fork").Process(target=function)
    process.start()
    process.join(30)
    process.kill()
    process.join()
    assert process.exitcode == 0


USE_IN_FINALIZER = """
import sys, weir
class Model:
    def __init__(self):
        self.system = weir.connect(sys.argv[1]).live([[2.0]], [1.0])
    def __del__(self):
        self.system.add(0, 1)
model = Model()
"""
USE_IN_ATEXIT = """
import atexit, sys
atexit.register(lambda: server.live([[2.0]], [1.0]))
import weir
server = weir.connect(sys.argv[1])
"""


@pytest.mark.parametrize("program", [USE_IN_FINALIZER, USE_IN_ATEXIT])
def test_use_of_a_server_during_interpreter_shutdown_fails_immediately(
    server: weir.server.Server, program: str
) -> None:
    result = subprocess.run([sys.executable, "-c", program, server.url], capture_output=True, text=True, timeout=20)
    assert "Python is shutting down" in result.stderr
