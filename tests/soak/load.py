"""Runs the steps of clients in the background."""

import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager


@contextmanager
def repeating(steps, interval):
    """Repeats each step in its own thread. Yields an event that is set when one has failed, which stops all."""
    stopped = threading.Event()

    def repeat(step):
        try:
            while not stopped.wait(interval):
                step()
        finally:
            stopped.set()

    with ThreadPoolExecutor(len(steps)) as pool, ExitStack() as cleanup:
        # On exit, the threads are stopped first, and then `result` raises the exception of any that has failed.
        for step in steps:
            thread = pool.submit(repeat, step)
            cleanup.callback(thread.result)
        cleanup.callback(stopped.set)
        yield stopped
