"""``solve``, ``live``, ``network`` and ``connect`` for ``asyncio``, which run in a thread pool.

Cancelling a task also cancels its solve, in this process or on a server. The properties of a live system, such as
``x``, are coroutine methods here. Use ``size()`` for ``len``, and ``outputs(names)`` for ``outputs[names]``.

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
from collections.abc import AsyncIterator, Callable, Coroutine, Generator, Mapping
from concurrent.futures import ThreadPoolExecutor
from functools import partial, wraps
from types import TracebackType
from typing import Any, Concatenate, Generic, ParamSpec, TypeVar

import weir
from weir import _native
from weir._arrays import Array, DenseLike, IndexLike
from weir._fork import reset_after_fork
from weir._live.names import (
    EdgesLike,
    as_edge_ids,
)
from weir._live.states import State
from weir._remote.client import Client
from weir._remote.reports import Signer

__all__ = ["Feed", "Live", "RemoteLive", "Server", "connect", "live", "network", "solve"]

P = ParamSpec("P")
T = TypeVar("T")
LiveT = TypeVar("LiveT", bound="Live")

MAX_THREADS = 64
"""Maximum number of concurrent operations. Further operations are queued."""


class _Threads:
    """A dedicated thread pool. The default executor of ``asyncio`` is small, and a solve can take a long time."""

    def __init__(self) -> None:
        self.reset()
        reset_after_fork(self)

    def reset(self) -> None:
        self._executor = ThreadPoolExecutor(MAX_THREADS, "weir")

    async def run(self, server: Client | None, action: Callable[[], T]) -> T:
        """Run `action` in the pool. If the task is cancelled, interrupt its solve or its request to `server`."""
        lock = threading.Lock()
        active = set[int]()
        cancellation = _native.Cancellation()

        def work() -> T:
            thread = threading.get_ident()
            active.add(thread)
            try:
                return cancellation.run(action)
            finally:
                with lock:
                    active.clear()
                    if server is not None:
                        server.clear_interrupt(thread)

        try:
            return await asyncio.get_running_loop().run_in_executor(self._executor, work)
        except asyncio.CancelledError:
            cancellation.cancel()
            with lock:
                for thread in active:
                    if server is not None:
                        server.interrupt(thread)
            raise


_threads = _Threads()


def _async_method(
    method: Callable[Concatenate[weir.Live, P], T],
) -> Callable[Concatenate[Live, P], Coroutine[Any, Any, T]]:
    """Wrap a method of :class:`weir.Live` as a coroutine function."""

    @wraps(method)
    async def wrapper(self: Live, /, *args: P.args, **kwargs: P.kwargs) -> T:
        return await _threads.run(self._server, partial(method, self._system, *args, **kwargs))

    return wrapper


class Live:
    """Asynchronous version of :class:`weir.Live`. Its methods are awaited, and its properties become methods."""

    def __init__(self, system: weir.Live, server: Client | None = None) -> None:
        self._system = system
        self._server = server

    add = _async_method(weir.Live.add)
    set = _async_method(weir.Live.set)
    update = _async_method(weir.Live.update)
    replace = _async_method(weir.Live.replace)
    read_system = _async_method(weir.Live.read_system)
    solve = _async_method(weir.Live.solve)
    entries = _async_method(weir.Live.entries)
    verify = _async_method(weir.Live.verify)
    add_node = _async_method(weir.Live.add_node)
    remove_node = _async_method(weir.Live.remove_node)
    add_edge = _async_method(weir.Live.add_edge)
    remove_edge = _async_method(weir.Live.remove_edge)
    set_edge = _async_method(weir.Live.set_edge)
    set_inputs = _async_method(weir.Live.set_inputs)
    add_inputs = _async_method(weir.Live.add_inputs)
    remove_inputs = _async_method(weir.Live.remove_inputs)
    set_outputs = _async_method(weir.Live.set_outputs)
    set_limits = _async_method(weir.Live.set_limits)
    read_edges = _async_method(weir.Live.read_edges)
    what_if = _async_method(weir.Live.what_if)
    sensitivities = _async_method(weir.Live.sensitivities)
    close = _async_method(weir.Live.close)

    async def size(self) -> int:
        """Return the number of unknowns, like ``len`` of a :class:`weir.Live`."""
        return await _threads.run(self._server, partial(len, self._system))

    async def labels(self) -> tuple[str, ...] | None:
        """See :attr:`weir.Live.labels`."""
        return await _threads.run(self._server, lambda: self._system.labels)

    async def b(self) -> Array:
        """See :attr:`weir.Live.b`."""
        return await _threads.run(self._server, lambda: self._system.b)

    async def method(self) -> str:
        """See :attr:`weir.Live.method`."""
        return await _threads.run(self._server, lambda: self._system.method)

    async def version(self) -> int:
        """See :attr:`weir.Live.version`."""
        return await _threads.run(self._server, lambda: self._system.version)

    async def x(self) -> Array:
        """See :attr:`weir.Live.x`."""
        return await _threads.run(self._server, lambda: self._system.x)

    async def residual_norm(self) -> float:
        """See :attr:`weir.Live.residual_norm`."""
        return await _threads.run(self._server, lambda: self._system.residual_norm)

    async def error_bound(self) -> float:
        """See :attr:`weir.Live.error_bound`."""
        return await _threads.run(self._server, lambda: self._system.error_bound)

    async def error_bound_kind(self) -> str:
        """See :attr:`weir.Live.error_bound_kind`."""
        return await _threads.run(self._server, lambda: self._system.error_bound_kind)

    async def rounding_limited(self) -> bool:
        """See :attr:`weir.Live.rounding_limited`."""
        return await _threads.run(self._server, lambda: self._system.rounding_limited)

    async def undetermined(self) -> tuple[weir.types.Undetermined, ...]:
        """See :attr:`weir.Live.undetermined`."""
        return await _threads.run(self._server, lambda: self._system.undetermined)

    async def inputs(self) -> dict[str, weir.types.InputValue]:
        """See :attr:`weir.Live.inputs`."""
        return await _threads.run(self._server, lambda: self._system.inputs)

    async def doubtful_inputs(self) -> int:
        """See :attr:`weir.Live.doubtful_inputs`."""
        return await _threads.run(self._server, lambda: self._system.doubtful_inputs)

    async def superseded_values(self) -> int:
        """See :attr:`weir.Live.superseded_values`."""
        return await _threads.run(self._server, lambda: self._system.superseded_values)

    async def outputs(self, names: EdgesLike | None = None) -> weir.types.OutputValues:
        """Return a mapping of the listed :attr:`weir.Live.outputs`, or of all of them."""
        ids = None if names is None else as_edge_ids(names, "names")
        return await _threads.run(self._server, partial(self._system._outputs, ids))

    def states(self, indices: IndexLike | None = None) -> AsyncIterator[State]:
        """See :meth:`weir.Live.states`."""
        return self._iterate(partial(self._system.states, indices))

    def watch(
        self, names: EdgesLike | None = None, *, dead_band: float = 0.0
    ) -> AsyncIterator[weir.types.OutputValues]:
        """See :meth:`weir.Live.watch`."""
        return self._iterate(partial(self._system.watch, names, dead_band=dead_band))

    async def _iterate(self, subscribe: Callable[[], weir.Watch[T]]) -> AsyncIterator[T]:
        watch = await _threads.run(self._server, subscribe)
        # Use a dedicated thread: it can block indefinitely, waiting for updates that need the shared pool.
        thread = ThreadPoolExecutor(1, "weir-states")
        try:
            while (state := await asyncio.get_running_loop().run_in_executor(thread, next, watch, None)) is not None:
                yield state
        finally:
            watch.stop()
            thread.shutdown(wait=False)

    async def __aenter__(self: LiveT) -> LiveT:
        return self

    async def __aexit__(
        self, exc_type: type[BaseException] | None, exc: BaseException | None, traceback: TracebackType | None
    ) -> None:
        await self.close()


class RemoteLive(Live):
    """Asynchronous version of :class:`weir.server.RemoteLive`."""

    _system: weir.server.RemoteLive

    def __init__(self, system: weir.server.RemoteLive) -> None:
        super().__init__(system, system._session.server)

    async def session_id(self) -> str:
        """See :attr:`weir.server.RemoteLive.session_id`."""
        return await _threads.run(self._server, lambda: self._system.session_id)

    async def alarms(self, after: int = 0) -> list[weir.types.Alarm]:
        """See :meth:`weir.server.RemoteLive.alarms`."""
        return await _threads.run(self._server, partial(self._system.alarms, after))

    def follow_alarms(self, after: int = 0) -> AsyncIterator[weir.types.Alarm]:
        """See :meth:`weir.server.RemoteLive.follow_alarms`."""
        return self._iterate(partial(self._system.follow_alarms, after))

    async def join(
        self, agent: str, *, public_key: bytes | str | None = None, time_to_live: float | None = None
    ) -> None:
        """See :meth:`weir.server.RemoteLive.join`."""
        join = partial(self._system.join, agent, public_key=public_key, time_to_live=time_to_live)
        await _threads.run(self._server, join)

    async def agents(self) -> list[weir.server.Agent]:
        """See :meth:`weir.server.RemoteLive.agents`."""
        return await _threads.run(self._server, self._system.agents)

    async def remove_agent(self, agent: str) -> None:
        """See :meth:`weir.server.RemoteLive.remove_agent`."""
        await _threads.run(self._server, partial(self._system.remove_agent, agent))

    async def report(
        self,
        agent: str,
        index: IndexLike | None = None,
        value: DenseLike | None = None,
        *,
        inputs: Mapping[str, float] | None = None,
        confidence: float = 1.0,
        sign: Signer | None = None,
        network_latency: float | None = None,
        time_to_live: float | None = None,
    ) -> None:
        """See :meth:`weir.server.RemoteLive.report`."""
        report = partial(
            self._system.report,
            agent,
            index,
            value,
            inputs=inputs,
            confidence=confidence,
            sign=sign,
            network_latency=network_latency,
            time_to_live=time_to_live,
        )
        await _threads.run(self._server, report)

    async def withdraw(self, agent: str, *, sign: Signer | None = None) -> None:
        """See :meth:`weir.server.RemoteLive.withdraw`."""
        await _threads.run(self._server, partial(self._system.withdraw, agent, sign=sign))

    async def certificate(self, nonce: str | None = None) -> weir.server.Certificate:
        """See :meth:`weir.server.RemoteLive.certificate`."""
        return await _threads.run(self._server, partial(self._system.certificate, nonce))

    async def feeds(self) -> list[weir.server.FeedCursor]:
        """See :meth:`weir.server.RemoteLive.feeds`."""
        return await _threads.run(self._server, self._system.feeds)

    async def delete(self) -> None:
        """See :meth:`weir.server.RemoteLive.delete`."""
        await _threads.run(self._server, self._system.delete)


class _LiveOpener(Generic[LiveT]):
    """The result of ``live`` or ``open``, which can be awaited or used with ``async with``."""

    def __init__(self, open_: Callable[[], LiveT]) -> None:
        self._open = open_

    async def _open_async(self) -> LiveT:
        # If the task is cancelled, the system still opens, and is closed when it is garbage collected.
        return await _threads.run(None, self._open)

    def __await__(self) -> Generator[Any, None, LiveT]:
        return self._open_async().__await__()

    async def __aenter__(self) -> LiveT:
        self._live = await self._open_async()
        return self._live

    async def __aexit__(
        self, exc_type: type[BaseException] | None, exc: BaseException | None, traceback: TracebackType | None
    ) -> None:
        await self._live.close()


def _async_opener(open_: Callable[P, T], wrap: Callable[[T], LiveT]) -> Callable[P, _LiveOpener[LiveT]]:
    @wraps(open_)
    def wrapper(*args: P.args, **kwargs: P.kwargs) -> _LiveOpener[LiveT]:
        return _LiveOpener(lambda: wrap(open_(*args, **kwargs)))

    return wrapper


def _async_function(function: Callable[P, T], server: Client | None) -> Callable[P, Coroutine[Any, Any, T]]:
    @wraps(function)
    async def wrapper(*args: P.args, **kwargs: P.kwargs) -> T:
        return await _threads.run(server, partial(function, *args, **kwargs))

    return wrapper


class Feed:
    """Asynchronous version of :class:`weir.server.Feed`."""

    def __init__(self, feed: weir.server.Feed, server: Client) -> None:
        self.add = _async_function(feed.add, server)
        self.set = _async_function(feed.set, server)
        self.delete = _async_function(feed.delete, server)


class Server:
    """Asynchronous version of :class:`weir.server.Server`, as returned by :func:`connect`.

    The results of `live` and `open` can be awaited or used with ``async with``.
    """

    def __init__(self, server: weir.server.Server) -> None:
        self._server = server
        self.solve = _async_function(server.solve, server)
        self.live = _async_opener(server.live, RemoteLive)
        self.network = _async_opener(server.network, RemoteLive)
        self.open = _async_opener(server.open, RemoteLive)
        self.register_agent = _async_function(server.register_agent, server)

    def feed(self, name: str) -> Feed:
        """See :meth:`weir.server.Server.feed`."""
        return Feed(self._server.feed(name), self._server)

    async def feeds(self) -> list[weir.server.FeedInfo]:
        """See :meth:`weir.server.Server.feeds`."""
        return await _threads.run(self._server, self._server.feeds)

    async def sessions(self) -> list[weir.server.SessionInfo]:
        """See :meth:`weir.server.Server.sessions`."""
        return await _threads.run(self._server, self._server.sessions)

    async def delete(self, name: str) -> None:
        """See :meth:`weir.server.Server.delete`."""
        await _threads.run(self._server, partial(self._server.delete, name))

    async def close(self) -> None:
        """See :meth:`weir.server.Server.close`."""
        await _threads.run(None, self._server.close)

    async def __aenter__(self) -> Server:
        return self

    async def __aexit__(self, *exc_info: object) -> None:
        await self.close()


def _async_connector(connect: Callable[P, weir.server.Server]) -> Callable[P, Coroutine[Any, Any, Server]]:
    @wraps(connect)
    async def wrapper(*args: P.args, **kwargs: P.kwargs) -> Server:
        return Server(await _threads.run(None, partial(connect, *args, **kwargs)))

    return wrapper


connect = _async_connector(weir.connect)
solve = _async_function(weir.solve, None)
live = _async_opener(weir.live, Live)
network = _async_opener(weir.network, Live)
