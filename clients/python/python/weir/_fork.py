"""The reset of connections, locks and threads in a forked process."""

from __future__ import annotations

import os
import weakref
from typing import Protocol


class _ProcessLocal(Protocol):
    """State that a forked process must reset, because its connections and locks belong to the parent."""

    def reset(self) -> None: ...


_process_locals: weakref.WeakSet[_ProcessLocal] = weakref.WeakSet()


def reset_after_fork(state: _ProcessLocal) -> None:
    """Register `state` to be reset in forked processes."""
    _process_locals.add(state)


def _reset_all() -> None:
    for state in list(_process_locals):
        state.reset()


if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=_reset_all)
