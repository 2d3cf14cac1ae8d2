"""What becomes of servers, solves and systems when processes are interrupted, forked or ended."""

import gc
import multiprocessing
import os
import signal
import subprocess
import sys
import threading
from collections.abc import Callable
from pathlib import Path
from typing import Any

import numpy as np
import pytest
import weir
from scipy import sparse
from stepping import asked, wait_until
from sweep import sample_or_full


def are_running(processes: list[str]) -> bool:
    """Whether one of them is left. What has ended and was not waited for is none."""
    listed = subprocess.run(["ps", "-o", "stat=", "-p", ",".join(processes)], capture_output=True, text=True)
    return any(not state.startswith("Z") for state in listed.stdout.split())


def test_many_programs_leave_no_process_behind() -> None:
    side = sample_or_full(5, 10)
    programs = [sys.executable, str(Path(__file__).with_name("programs.py"))]
    output = subprocess.run([*programs, str(side), str(side)], capture_output=True, text=True, check=True, timeout=80)
    servers = output.stdout.split()
    assert len(servers) == len(set(servers)) == side * side, output.stderr
    wait_until(lambda: not are_running(servers))


LINE = sparse.diags_array([-1.0, 2.0, -1.0], offsets=[-1, 0, 1], shape=(20_000, 20_000))

LONG: dict[str, Any] = {
    "A": LINE,
    "b": np.ones(20_000),
    "method": "jacobi",
    "damping": 0.9,
    "tolerance": 1e-12,
    "max_iterations": 10**9,
}
"""What :func:`weir.solve` takes minutes for."""


def when_running(server: weir.Server, act: Callable[[], Any]) -> threading.Thread:
    """Does something as soon as the server works on a system."""

    def wait() -> None:
        wait_until(lambda: any(one["state"] == "running" for one in asked(server.url, "status")["sessions"]))
        act()

    thread = threading.Thread(target=wait)
    thread.start()
    return thread


def test_ctrl_c_ends_a_solve_here_and_on_the_server(server: weir.Server) -> None:
    interrupting = when_running(server, lambda: os.kill(os.getpid(), signal.SIGINT))
    with pytest.raises(KeyboardInterrupt):
        weir.solve(**LONG)
    interrupting.join()
    wait_until(lambda: asked(server.url, "status")["sessions"][0].get("end_reason") == "subscriber_disconnected")
    assert len(weir.solve(np.eye(2), [1, 2])) == 2


def test_ctrl_c_ends_the_wait_for_a_live_system_and_the_system(server: weir.Server) -> None:
    interrupting = when_running(server, lambda: os.kill(os.getpid(), signal.SIGINT))
    with pytest.raises(KeyboardInterrupt), weir.live(**LONG) as system:
        system.x  # noqa: B018
    interrupting.join()
    wait_until(lambda: asked(server.url, "status")["sessions"] == [])


def test_a_change_that_ctrl_c_interrupts_counts_once() -> None:
    with weir.live(LINE, np.zeros(20_000)) as system:
        for number in range(20):
            # Comes wherever it may.
            timer = threading.Timer(0.0005 * number, lambda: os.kill(os.getpid(), signal.SIGINT))
            with pytest.raises(KeyboardInterrupt):
                timer.start()
                system.add(number, 1.0)
                timer.join()
                signal.pause()
        counted = LINE @ system.x
        assert set(np.round(counted[:20], 3)) <= {0.0, 1.0}
        # Whatever came of them, both sides know the same.
        b = np.arange(20_000) % 2
        system.update(b=b)
        np.testing.assert_allclose(LINE @ system.x, b, atol=1e-5)


def interrupted(at: int, action: Callable[[], Any]) -> bool:
    """Whether Ctrl-C came: it does with the call or return of this number in weir's own code."""
    left = at

    def look(frame: Any, event: str, _: Any) -> None:
        nonlocal left
        if frame.f_code.co_filename.startswith(str(Path(weir.__file__).parent)):
            left -= 1
            if left == 0:
                sys.setprofile(None)
                raise KeyboardInterrupt

    sys.setprofile(look)
    try:
        action()
    except KeyboardInterrupt:
        pass
    finally:
        sys.setprofile(None)
    return left <= 0


def test_after_ctrl_c_the_next_solve_gets_its_own_answer() -> None:
    # Read as text, this x has spaces.
    x, at = np.frombuffer(b"a b c d " * 3, "<f8"), 1
    while interrupted(at, lambda: weir.solve(np.eye(3), x)):
        assert weir.solve(np.eye(3), 2 * x).x.tolist() == (2 * x).tolist()
        at += sample_or_full(23, 5)
    assert at > 100


def test_ctrl_c_leaves_an_update_whole_or_undone() -> None:
    before, after, at = (np.eye(2), [1, 1]), (4 * np.eye(2), [2, 2]), 1
    seen = set()
    with weir.live(*before) as system:
        while interrupted(at, lambda: system.update(*after)):
            seen.add(tuple(system.x.round(6)))
            system.update(*before)
            at += sample_or_full(7, 2)
    assert seen == {(1, 1), (0.5, 0.5)}


def test_ctrl_c_leaves_no_system_that_nobody_has(server: weir.Server) -> None:
    weir.live(np.eye(2), [1, 1]).close()
    for number in range(100):
        timer = threading.Timer(2e-5 * number, lambda: os.kill(os.getpid(), signal.SIGINT))
        with pytest.raises(KeyboardInterrupt):
            timer.start()
            weir.live(np.eye(2), [1, 1])
            timer.join()
            signal.pause()
    gc.collect()
    wait_until(lambda: asked(server.url, "status")["sessions"] == [])


def test_a_forked_process_has_systems_and_a_server_of_its_own(server: weir.Server) -> None:
    with weir.live([[2, 0], [0, 4]], [2, 4]) as system:
        system.add(0, 2)
        np.testing.assert_allclose(system.x, [2, 1])

        def child(answers: Any) -> None:
            system.add(1, 4)
            answers.put((list(system.x), list(weir.solve(np.eye(1), [1])), system.server.url))
            system.close()

        forking = multiprocessing.get_context("fork")
        answers = forking.Queue()
        process = forking.Process(target=child, args=(answers,))
        process.start()
        theirs, solved, url = answers.get()
        process.join()
        np.testing.assert_allclose([*theirs, *solved], [2, 2, 1])
        assert url != server.url and process.exitcode == 0
        # Nothing of it reached the server of its parent.
        assert len(asked(server.url, "status")["sessions"]) == 1
        system.add(0, 2)
        np.testing.assert_allclose(system.x, [3, 1])


def test_a_server_that_does_not_start_says_why(server: weir.Server, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("WEIR_MAX_MEMORY", "plenty")
    with pytest.raises(weir.ServerError, match="plenty"):
        weir.solve(np.eye(2), [1, 2])
    monkeypatch.setenv("WEIR_BINARY", "/nowhere/weir")
    with pytest.raises(weir.ServerError, match="WEIR_BINARY"):
        weir.solve(np.eye(2), [1, 2])


def test_our_own_server_speaks_to_us_whatever_others_are_told(
    server: weir.Server, monkeypatch: pytest.MonkeyPatch
) -> None:
    for name in ("WEIR_TLS_CERT", "WEIR_TLS_KEY"):
        monkeypatch.setenv(name, "/nowhere")
    np.testing.assert_allclose(weir.solve(np.eye(2), [1, 2]), [1, 2])


OF_A_MODEL = """
import weir
class Model:
    def __init__(self):
        self.system = weir.live([[2.0]], [1.0])
    def __del__(self):
        self.system.add(0, 1)
model = Model()
"""
AT_LAST = """
import atexit
atexit.register(lambda: weir.live([[2.0]], [1.0]))
import weir
"""


@pytest.mark.parametrize("program", [OF_A_MODEL, AT_LAST])
def test_what_is_used_while_python_ends_fails_at_once(program: str) -> None:
    ended = subprocess.run([sys.executable, "-c", program], capture_output=True, text=True, timeout=20)
    assert "this program ends" in ended.stderr
