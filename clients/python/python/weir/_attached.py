"""Access to live systems that another client has opened."""

from __future__ import annotations

from typing import Any, NoReturn

import numpy as np
from weir._arrays import Array, Vector
from weir._client import Client
from weir._errors import AttachedSessionEnded, InvalidOption, PermissionDenied, ServerError, WeirError
from weir._live import Live
from weir._local_copy import Coords
from weir._session import Session
from weir._updates import NO_INDICES, NO_VALUES, Update, increment_updates, set_updates

UNKNOWN_SIZE = 1 << 31
"""Placeholder for the number of unknowns if the API key lacks the ``read`` permission."""


class NoLocalCopy:
    """Substitute for `LocalCopy` in an attached system, whose `A` and `b` this client does not have."""

    def __init__(self, size: int) -> None:
        self.size = size

    def to_request(self) -> NoReturn:
        hint = "the client that created the system must open it again; then attach to the new session"
        raise AttachedSessionEnded(
            "the session no longer exists, or has lost updates from this client", "unknown_session", hint
        )

    def add(self, coords: Coords, values: Vector) -> list[Update]:
        if len(coords) == 2:
            raise _no_local_copy_error("set the entry instead of adding to it: system.set((i, j), value)")
        return increment_updates(coords[0], values, values)

    def set(self, coords: Coords, values: Vector) -> list[Update]:
        if len(coords) == 2:
            return set_updates((*coords, values, values), (NO_INDICES, NO_VALUES, NO_VALUES))
        return set_updates((NO_INDICES, NO_INDICES, NO_VALUES, NO_VALUES), (coords[0], values, values))

    def replace_with(self, A: Any, b: Any) -> NoReturn:
        raise _no_local_copy_error("update individual entries with add or set, or open a new system with weir.live")

    def undo(self, update: Update) -> None:
        pass


def _no_local_copy_error(hint: str) -> WeirError:
    return WeirError("this operation needs a local copy of A and b, which an attached system lacks", "no_local_copy", hint)


class Attached(Live):
    """A live system that another client has opened, as returned by :meth:`Server.attach`.

    It has the interface of :class:`Live`, with these differences:

    - Every access to `x` queries the server. The other properties describe the `x` that was read last.
    - The client has no copy of ``A`` and ``b``. Therefore :meth:`update` is unavailable, and entries of ``A`` can be
      set but not incremented.
    - :meth:`close` leaves the system running on the server.

    A client without the ``read`` permission, such as a meter, can still update individual entries.
    """

    @property
    def x(self) -> Vector:
        """The current solution, including the updates of all clients, as a read-only array.

        Every access queries the server. The result always reflects the updates made through this object.
        """
        self._latest = None
        return super().x

    def _resolve_entries(self, index: Any, value: Any) -> tuple[tuple[Array, ...], Vector]:
        parts = index if isinstance(index, tuple) else (index,)
        if len(self) == UNKNOWN_SIZE and any(isinstance(p, slice) or np.asarray(p).dtype == bool for p in parts):
            raise PermissionDenied(
                "a slice or mask needs the size of the system, which this API key or token may not read",
                hint="pass explicit indices, or connect with a key that has the read permission",
            )
        return super()._resolve_entries(index, value)


def attach(server: Client, session: str) -> Attached:
    """Implement :meth:`Server.attach`."""

    def fetch_status() -> dict[str, Any]:
        can_update = True
        try:
            try:
                # An empty batch checks that the session accepts updates, without changing it.
                server.request("POST", f"sessions/{session}/costs", [b""], "application/x-ndjson").read()
            except PermissionDenied:
                can_update = False
            status: dict[str, Any] = server.request_json("GET", f"sessions/{session}")
            return status
        except PermissionDenied:
            if not can_update:
                raise
            return {"session_id": session, "unknowns": UNKNOWN_SIZE}
        except ServerError as error:
            if error.reason not in ("unknown_session", "session_ended", "not_live"):
                raise
            detail = f"cannot attach to live session {session}: {error.args[0]}"
            hint = "pass the ID of a running live session, or open a new system with weir.live(A, b)"
            raise InvalidOption(detail, error.reason, hint) from None

    status = server.retry(fetch_status)
    system = NoLocalCopy(status["unknowns"])
    return Attached(system, Session(server, system, attached_id=status["session_id"]))
