"""``solve`` and ``live`` for ``asyncio``: the same code, on threads.

A task that is cancelled ends its solve on the server, too.

Examples
--------
>>> import asyncio
>>> from weir import aio
>>> async def main():
...     async with aio.live([[4, 1], [1, 3]], [1, 2]) as system:
...         await system.add(0, +0.5)
...         return await system.x()
>>> asyncio.run(main()).round(3)
array([0.227, 0.591])
"""

from __future__ import annotations

import asyncio
import threading
from collections.abc import AsyncIterator, Callable, Coroutine, Generator
from concurrent.futures import ThreadPoolExecutor
from functools import partial, wraps
from types import TracebackType
from typing import Any, Concatenate, ParamSpec, TypeVar

import weir
from weir import _server
from weir._client import Client, begins_in_child
from weir._states import State
from weir._systems import Vector

__all__ = ["Live", "live", "solve"]

P = ParamSpec("P")
T = TypeVar("T")

THREADS_MAX = 64
"""So many operations are under way at a time. Others wait for their turn."""


class _Threads:
    """Threads for this module alone: those of ``asyncio`` are few, and a solve may hold one for long."""

    def __init__(self) -> None:
        self.begin()
        begins_in_child(self)

    def begin(self) -> None:
        self._executor = ThreadPoolExecutor(THREADS_MAX, "weir")

    async def do(self, server: Client | None, action: Callable[[], T]) -> T:
        """Does something on a thread. If the task is cancelled, the thread gives up what it asks of `server`."""
        lock, at_work = threading.Lock(), set[int]()

        def work() -> T:
            thread = threading.get_ident()
            at_work.add(thread)
            try:
                return action()
            finally:
                with lock:
                    at_work.clear()
                    if server is not None:
                        server.carry_on(thread)

        try:
            return await asyncio.get_running_loop().run_in_executor(self._executor, work)
        except asyncio.CancelledError:
            with lock:
                for thread in at_work:
                    if server is not None:
                        server.interrupt(thread)
            raise


_threads = _Threads()


def _twin(method: Callable[Concatenate[weir.Live, P], T]) -> Callable[Concatenate[Live, P], Coroutine[Any, Any, T]]:
    """A method of :class:`weir.Live`, to be awaited."""

    @wraps(method)
    async def twin(self: Live, /, *arguments: P.args, **named: P.kwargs) -> T:
        return await _threads.do(self._system._session.server, partial(method, self._system, *arguments, **named))

    return twin


class Live:
    """A :class:`weir.Live` whose methods are awaited. What is a property there is a method here."""

    def __init__(self, system: weir.Live) -> None:
        self._system = system

    add = _twin(weir.Live.add)
    set = _twin(weir.Live.set)
    update = _twin(weir.Live.update)
    entries = _twin(weir.Live.entries)
    verify = _twin(weir.Live.verify)
    close = _twin(weir.Live.close)

    async def x(self) -> Vector:
        """See :attr:`weir.Live.x`."""
        return await _threads.do(self._system._session.server, lambda: self._system.x)

    async def residual_norm(self) -> float:
        """See :attr:`weir.Live.residual_norm`."""
        return await _threads.do(self._system._session.server, lambda: self._system.residual_norm)

    async def error_bound(self) -> float:
        """See :attr:`weir.Live.error_bound`."""
        return await _threads.do(self._system._session.server, lambda: self._system.error_bound)

    async def error_bound_kind(self) -> str:
        """See :attr:`weir.Live.error_bound_kind`."""
        return await _threads.do(self._system._session.server, lambda: self._system.error_bound_kind)

    async def rounding_limited(self) -> bool:
        """See :attr:`weir.Live.rounding_limited`."""
        return await _threads.do(self._system._session.server, lambda: self._system.rounding_limited)

    async def undetermined(self) -> tuple[weir.Undetermined, ...]:
        """See :attr:`weir.Live.undetermined`."""
        return await _threads.do(self._system._session.server, lambda: self._system.undetermined)

    async def states(self) -> AsyncIterator[State]:
        """See :meth:`weir.Live.states`."""
        follower = self._system.follow()
        states = follower.states()
        # A thread of its own: it may wait for ever for what others have to do.
        thread = ThreadPoolExecutor(1, "weir-states")
        try:
            while state := await asyncio.get_running_loop().run_in_executor(thread, next, states, None):
                yield state
        finally:
            follower.stop()
            thread.submit(states.close)
            thread.shutdown(wait=False)

    async def __aenter__(self) -> Live:
        return self

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, at: TracebackType | None
    ) -> None:
        await self.close()


class _Opening:
    """What ``live`` returns: to be awaited, or to be entered with ``async with``."""

    def __init__(self, open_: Callable[[], weir.Live]) -> None:
        self._open = open_

    async def _opened(self) -> Live:
        # If it is cancelled it still opens, and ends when Python finds that nobody has it.
        return Live(await _threads.do(None, self._open))

    def __await__(self) -> Generator[Any, None, Live]:
        return self._opened().__await__()

    async def __aenter__(self) -> Live:
        self._live = await self._opened()
        return self._live

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, at: TracebackType | None
    ) -> None:
        await self._live.close()


def _opening(open_: Callable[P, weir.Live]) -> Callable[P, _Opening]:
    @wraps(open_)
    def opening(*arguments: P.args, **named: P.kwargs) -> _Opening:
        return _Opening(partial(open_, *arguments, **named))

    return opening


def _awaited(function: Callable[P, T]) -> Callable[P, Coroutine[Any, Any, T]]:
    @wraps(function)
    async def awaited(*arguments: P.args, **named: P.kwargs) -> T:
        return await _threads.do(_server.current(), partial(function, *arguments, **named))

    return awaited


solve = _awaited(weir.solve)
live = _opening(weir.live)
