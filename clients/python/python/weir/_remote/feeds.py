"""Feeds: ordered logs of updates that many sessions follow."""

from __future__ import annotations

import threading
import uuid
from collections.abc import Callable
from dataclasses import dataclass
from urllib.parse import quote

import numpy as np

from weir._arrays import Array, Coords, DenseLike, IntegersLike, Vector, as_floats, is_explicit
from weir._errors import InvalidSystem, RequestRejected
from weir._fork import reset_after_fork
from weir._remote.client import Client
from weir._remote.session import UNKNOWN_SIZE
from weir._remote.updates import last_per_group, merge_duplicates, sum_per_group


@dataclass(frozen=True)
class FeedInfo:
    """A feed on a server, as listed by :meth:`Server.feeds`.

    Attributes
    ----------
    name : str
        The name of the feed.
    position : int
        Its latest position. Positions increase, but are not consecutive.
    bytes : int
        The size of the updates that it retains.
    """

    name: str
    position: int
    bytes: int


@dataclass(frozen=True)
class FeedCursor:
    """The progress of a live system in one feed, as returned by :meth:`RemoteLive.feeds`.

    Attributes
    ----------
    name : str
        The name of the feed.
    position : int
        The position up to which the system has read the feed.
    rejected : int
        The number of updates that the system has skipped, because they were invalid for it.
    gaps : int
        The number of times that the feed may have lost updates before the system read them. While it is positive,
        reading the solution raises :class:`ServerError`. :meth:`Live.replace` resets it.
    """

    name: str
    position: int
    rejected: int
    gaps: int


class Feed:
    """A publisher for a named log of updates, as returned by :meth:`Server.feed`.

    Every system that was opened with this name in its `feeds` applies each later update exactly once, in order. A
    system for which an update is invalid skips it. Instances are thread-safe.
    """

    def __init__(self, server: Client, name: str) -> None:
        self._server = server
        self.name = name
        self.reset()
        reset_after_fork(self)

    def reset(self) -> None:
        """Start a new sequence of idempotency keys. Also called after a fork."""
        self._lock = threading.Lock()
        self._source = uuid.uuid4().hex
        self._sequence = 0

    def __repr__(self) -> str:
        return f"<weir.server.Feed {self.name!r}>"

    def add(self, index: IntegersLike, value: DenseLike) -> None:
        """Publish an update that adds values to entries of ``b`` or ``A``.

        Parameters
        ----------
        index : int, array_like of int, or tuple (i, j) of these
            Entries of ``b``, or of ``A`` for a pair. A feed has no size, so indices must be non-negative integers.
        value : float or array_like
            Values to add: one per selected entry, or an array that broadcasts to the selection.

        Raises
        ------
        IndexError
            If an index is not a non-negative integer. Nothing is sent.
        InvalidSystem
            If `value` is not finite and real or has the wrong shape, or there are more than 32,768 entries.
        """
        self._publish_arrays("delta", *_resolve(index, value, sum_per_group))

    def set(self, index: IntegersLike, value: DenseLike) -> None:
        """Publish an update that sets entries of ``b`` or ``A``. See :meth:`add` for the parameters."""
        self._publish_arrays("set", *_resolve(index, value, last_per_group))

    def _publish_arrays(self, prefix: str, coords: Coords, values: Vector) -> None:
        target, names = ("matrix", ("rows", "cols")) if len(coords) == 2 else ("costs", ("indices",))
        arrays = {name: part.tolist() for name, part in zip(names, coords, strict=True)}
        self._publish({f"{prefix}_{target}": arrays | {"values": values.tolist()}})

    def delete(self) -> None:
        """Delete the feed and the updates that it retains. Do nothing if it does not exist.

        A system that has not read all of them has missed updates; see :class:`FeedCursor`. Systems continue to follow
        the name, and a later update creates the feed again.
        """
        self._server.retry(lambda: self._server.request("DELETE", f"feeds/{quote(self.name, safe='')}").read())

    def _publish(self, edits: dict[str, object]) -> None:
        with self._lock:
            self._sequence += 1
            update = {"feed": self.name, "source_node": self._source, "sequence": self._sequence, **edits}
            self._server.retry(lambda: self._server.request_json("POST", "swarm/costs", update))


def list_feeds(server: Client) -> list[FeedInfo]:
    """Implement :meth:`Server.feeds`."""
    feeds = server.retry(lambda: server.request_json("GET", "feeds"))["feeds"]
    return [FeedInfo(feed["feed"], feed["position"], feed["bytes"]) for feed in feeds]


def missed_updates_error() -> RequestRejected:
    """Return the exception for a read of a system that is no longer the one that its publishers intended."""
    hint = "call replace with the current A and b, or delete the session and create it again"
    return RequestRejected("the system has missed updates of a feed, so its solution is unknown", "feed_gap", hint)


def _resolve(
    index: IntegersLike, value: DenseLike, merge: Callable[[Array, Vector, int], Vector]
) -> tuple[Coords, Vector]:
    """Convert an index and its values to distinct entries, without knowing the size of the system."""
    parts = index if isinstance(index, tuple) else (index,)
    if (isinstance(index, tuple) and len(index) != 2) or not all(is_explicit(part, UNKNOWN_SIZE) for part in parts):
        raise IndexError(f"expected non-negative integers or a pair (row, column) of them, found {index!r}")
    values = as_floats(value, "value")
    try:
        coords = np.broadcast_arrays(*(np.array(part, np.int64, ndmin=1) for part in parts))
        values = np.broadcast_to(values, coords[0].shape)
    except ValueError as error:
        raise InvalidSystem(f"the shapes of the index and the values do not match: {error}", "invalid_system") from None
    return merge_duplicates(tuple(part.ravel() for part in coords), values.ravel(), UNKNOWN_SIZE, merge)
