"""What only holds in this process: the GIL, Ctrl-C, fork and panics."""

import signal
import subprocess
import sys
import threading
import time
import tracemalloc
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from typing import Any

import numpy as np
import pytest
from scipy import sparse

import textbook
import weir
from helpers import wait_until
from test_process import LAPLACIAN, SLOW_SOLVE, run_forked
from weir import _native


@contextmanager
def when_busy(action: Callable[[], Any], seconds: float = 0.1) -> Iterator[None]:
    """Call `action` in another thread once this one has used `seconds` of CPU time. That thread needs the GIL."""
    start = time.process_time()

    def wait() -> None:
        waiter_start = time.thread_time()

        def time_of_other_threads() -> float:
            return time.process_time() - start - (time.thread_time() - waiter_start)

        wait_until(lambda: time_of_other_threads() > seconds)
        action()

    thread = threading.Thread(target=wait)
    thread.start()
    try:
        yield
    finally:
        thread.join()


def press_ctrl_c() -> None:
    signal.raise_signal(signal.SIGINT)


def test_other_threads_run_during_a_solve() -> None:
    cancellation = _native.Cancellation()
    # The solve is one call that takes minutes, unless Python code in another thread ends it.
    with when_busy(cancellation.cancel), ThreadPoolExecutor(1) as pool:
        error = pool.submit(cancellation.run, lambda: weir.solve(**SLOW_SOLVE)).exception()
    assert error.reason == "cancelled"


def test_ctrl_c_interrupts_an_iteration() -> None:
    with pytest.raises(KeyboardInterrupt), when_busy(press_ctrl_c):
        weir.solve(**SLOW_SOLVE)
    assert weir.solve(np.eye(2), [1, 2]).x.tolist() == [1, 2]
    with pytest.raises(KeyboardInterrupt):
        press_ctrl_c()


def test_ctrl_c_interrupts_a_factorization() -> None:
    rng = np.random.default_rng(0)
    # The factors are nearly dense, and take more than 10¹¹ operations.
    A = sparse.random_array((12_000, 12_000), density=5e-4, rng=rng) + sparse.eye_array(12_000)
    start = time.thread_time()
    with pytest.raises(KeyboardInterrupt), when_busy(press_ctrl_c, seconds=1.0):
        weir.solve(A, np.ones(12_000), method="direct")
    assert time.thread_time() - start < 3


def test_ctrl_c_interrupts_a_selected_inversion() -> None:
    rng = np.random.default_rng(0)
    lu = weir.splu(sparse.random_array((5_000, 5_000), density=6e-4, rng=rng) + 9 * sparse.eye_array(5_000))
    start = time.process_time()
    lu.inverse_diagonal()
    whole = time.process_time() - start
    with pytest.raises(KeyboardInterrupt), when_busy(press_ctrl_c, whole / 10):
        lu.inverse_diagonal()
    assert time.process_time() - start < 1.8 * whole


def test_live_system_continues_after_ctrl_c() -> None:
    with weir.live(**SLOW_SOLVE) as system:
        with pytest.raises(KeyboardInterrupt), when_busy(press_ctrl_c):
            system.x
        system.update(LAPLACIAN + 2 * sparse.eye_array(20_000))
        assert system.x[10_000] == pytest.approx(0.5)


def test_own_signal_handler_runs_and_does_not_end_the_solve() -> None:
    received = []
    previous = signal.signal(signal.SIGINT, lambda *_: received.append(True))
    try:
        with pytest.raises(weir.errors.SolveError, match="time budget"), when_busy(press_ctrl_c, seconds=0.02):
            weir.solve(**SLOW_SOLVE, time_budget=1)
    finally:
        signal.signal(signal.SIGINT, previous)
    assert received == [True]


@pytest.mark.posix
def test_forked_processes_solve_after_a_parallel_solve() -> None:
    A = textbook.heat_step(2, 1.0, 40_000)
    expected = weir.solve(A, np.ones(40_000), method="cg").x

    def solve() -> None:
        np.testing.assert_array_equal(weir.solve(A, np.ones(40_000), method="cg").x, expected)

    def solve_in_two_threads() -> None:
        solve()
        with ThreadPoolExecutor(1) as pool:
            pool.submit(solve).result()

    def solve_and_fork_again() -> None:
        solve_in_two_threads()
        run_forked(solve_in_two_threads)

    run_forked(solve_and_fork_again)


@pytest.mark.posix
def test_system_that_is_in_use_during_a_fork_is_closed_in_the_child() -> None:
    system = weir.live(**SLOW_SOLVE)
    child_passed = threading.Event()

    def use() -> None:
        with pytest.raises(weir.errors.Closed, match="forked"):
            system.add(0, 1.0)

    def fork_and_interrupt() -> None:
        try:
            run_forked(use)
            child_passed.set()
        finally:
            press_ctrl_c()

    with pytest.raises(KeyboardInterrupt), when_busy(fork_and_interrupt):
        system.x
    assert child_passed.is_set()


def test_panic_raises_a_weir_error() -> None:
    with pytest.raises(weir.WeirError, match="out of cheese") as raised:
        _native.panic("out of cheese")
    assert raised.value.reason == "internal_error"


def test_system_is_unusable_after_a_panic() -> None:
    solver = _native.Solver(sparse.eye_array(2, format="csr"), np.ones(2), None, {}, is_live=True)
    with pytest.raises(weir.WeirError, match="panicked: the index"):
        solver.entries(np.array([2]), 1e-3, False, None)
    with pytest.raises(weir.WeirError, match="earlier call"):
        solver.read()


def test_corrupt_sparse_arrays_are_rejected() -> None:
    for name, position, value in (("indices", 1, 7), ("indices", 1, -1), ("indptr", 1, 9)):
        A = sparse.eye_array(3, format="csr")
        getattr(A, name)[position] = value
        with pytest.raises(weir.errors.InvalidSystem):
            weir.solve(A, np.ones(3))


def test_local_change_and_one_entry_allocate_no_array_of_the_size_of_the_system() -> None:
    with weir.live(textbook.heat_step(2, 0.01, 40_000), np.ones(40_000)) as system:
        before = system.entries(7).values[0]
        tracemalloc.start()
        system.add(7, 1.0)
        after = system.entries(7, accuracy=1e-6)
        _, peak = tracemalloc.get_traced_memory()
        tracemalloc.stop()
    assert after.values[0] - before > 0.9
    assert after.methods == ("read",)
    assert peak < 20_000


def test_solving_starts_no_process_and_opens_no_socket() -> None:
    program = """if True:
        import sys, weir
        def forbid(event, arguments):
            assert not event.startswith(("socket.", "subprocess.", "os.fork", "os.posix_spawn")), event
        sys.addaudithook(forbid)
        assert weir.solve([[2]], [1]).x == weir.live([[2]], [1]).x == [0.5]
    """
    subprocess.run([sys.executable, "-c", program], check=True)
