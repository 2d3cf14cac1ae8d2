"""A last action of the command's process, at exit or before SIGTERM ends it."""

from __future__ import annotations

import atexit
import importlib
import os
import signal
import sys
import threading
from collections.abc import Callable
from typing import Any


class LastAction:
    """Runs `action` once when this process ends, and never in a forked one.

    A handler takes the place of the default action of SIGTERM. Programs test for ``SIG_DFL``, call the handler that
    they have replaced, or restore ``SIG_DFL`` and raise the signal again. The two functions behind `signal.signal` and
    `signal.getsignal` therefore translate between ``SIG_DFL`` and that handler.
    """

    def __init__(self, action: Callable[[], None]) -> None:
        self._action = action
        self._pid = os.getpid()
        self._is_pending = True
        self._forking = threading.local()
        self._module: Any = importlib.import_module("_signal")
        self._set_handler = self._module.signal
        self._get_handler = self._module.getsignal

    def install(self) -> None:
        atexit.register(self._run)
        if sys.platform == "win32":  # Another process cannot send SIGTERM there.
            return

        self._module.signal = self._set_translated
        self._module.getsignal = lambda number: self._as_seen(self._get_handler(number))
        if signal.getsignal(signal.SIGTERM) == signal.SIG_DFL:
            signal.signal(signal.SIGTERM, signal.SIG_DFL)
        os.register_at_fork(before=self._block, after_in_parent=self._unblock, after_in_child=self._leave_child)

    def _run(self) -> None:
        try:
            if self._is_pending and os.getpid() == self._pid:
                self._action()
        finally:
            self._disarm()

    def _terminate(self, number: int, frame: object) -> None:
        try:
            self._run()
        finally:
            os.kill(os.getpid(), number)

    def _disarm(self) -> None:
        self._is_pending = False
        if self._get_handler(signal.SIGTERM) == self._terminate:
            self._set_handler(signal.SIGTERM, self._module.SIG_DFL)

    def _set_translated(self, number: int, handler: Any) -> Any:
        if self._is_pending and number == signal.SIGTERM and handler == signal.SIG_DFL:
            handler = self._terminate
        return self._as_seen(self._set_handler(number, handler))

    def _as_seen(self, handler: Any) -> Any:
        return self._module.SIG_DFL if handler == self._terminate else handler

    def _block(self) -> None:
        """Defer SIGTERM during a fork. Python discards the signals that a child's handler gets in its first moments."""
        self._forking.mask = signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGTERM])

    def _unblock(self) -> None:
        signal.pthread_sigmask(signal.SIG_SETMASK, self._forking.mask)

    def _leave_child(self) -> None:
        self._disarm()
        self._unblock()
