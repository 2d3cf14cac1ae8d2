"""The output of a report, which must neither fail the program nor end up in one of its files."""

from __future__ import annotations

import os
import signal
import sys
from collections.abc import Iterator
from contextlib import contextmanager, suppress

from weir._patch.journal import identify


class StandardError:
    """The standard error that the process has now, even if the program later closes or redirects it."""

    def __init__(self) -> None:
        self._identity: str | None = None
        self._copy = -1
        if sys.__stderr__ is not None:
            with suppress(OSError):
                self._identity = identify(os.fstat(2))
                self._copy = os.dup(2)

        # The copy in a daemon would keep a pipe open, and its reader waiting.
        if hasattr(os, "register_at_fork"):
            os.register_at_fork(after_in_child=self._close_copy)

    def print(self, text: str) -> None:
        """Write a line, unless the program has closed every descriptor of the stream."""
        descriptor = next(filter(self._is_intact, (self._copy, 2)), None)
        if descriptor is not None:
            _write_line(descriptor, text)

    def _is_intact(self, descriptor: int) -> bool:
        try:
            return identify(os.fstat(descriptor)) == self._identity
        except OSError:
            return False

    def _close_copy(self) -> None:
        if self._is_intact(self._copy):
            os.close(self._copy)
        self._copy = -1


def print_to_stderr(text: str) -> None:
    """Write a line to the current ``sys.stderr``, if that is possible."""
    stream = sys.stderr
    if stream is None:
        return

    is_original = stream is sys.__stderr__
    with suppress(OSError, ValueError):
        if is_original:
            stream.flush()
            _write_line(stream.fileno(), text)
        else:
            print(text, file=stream)


def _write_line(descriptor: int, text: str) -> None:
    """Bypass the buffer of ``sys.stderr``: text that cannot be flushed from it would change the exit status."""
    encoding = getattr(sys.__stderr__, "encoding", "utf-8")
    line = f"{text}\n".encode(encoding, "backslashreplace")
    with _without_sigpipe(), suppress(OSError):
        while line:
            line = line[os.write(descriptor, line) :]


@contextmanager
def _without_sigpipe() -> Iterator[None]:
    """Keep a broken pipe from ending a program that has restored the default action of SIGPIPE."""
    if sys.platform == "win32":
        yield
        return

    mask = signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGPIPE])
    try:
        yield
    finally:
        if signal.SIGPIPE in signal.sigpending():
            signal.sigwait([signal.SIGPIPE])
        signal.pthread_sigmask(signal.SIG_SETMASK, mask)
