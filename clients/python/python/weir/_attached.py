"""Live systems that somebody else has opened."""

from __future__ import annotations

from typing import Any, NoReturn

from weir._arrays import Array, Vector
from weir._client import Client
from weir._errors import AttachedSessionEnded, InvalidOption, PermissionDenied, ServerError, WeirError
from weir._live import Live
from weir._local_copy import Coords
from weir._session import Session
from weir._updates import NO_INDICES, NO_VALUES, Update, increment_updates, set_updates

UNKNOWN_SIZE = 1 << 31
"""Stands for the number of unknowns where the key does not allow to read it."""


class NoLocalCopy:
    """Stands where the copy of a system is, when there is none."""

    def __init__(self, size: int) -> None:
        self.size = size

    def to_request(self) -> NoReturn:
        hint = "who opened it can open it again"
        raise AttachedSessionEnded(
            "the session is gone, or has lost changes that were made here", "unknown_session", hint
        )

    def add(self, coords: Coords, values: Vector) -> list[Update]:
        if len(coords) == 2:
            raise _no_local_copy_error("set the entry to its new value: system.set((i, j), value)")
        return increment_updates(coords[0], values, values)

    def set(self, coords: Coords, values: Vector) -> list[Update]:
        if len(coords) == 2:
            return set_updates((*coords, values, values), (NO_INDICES, NO_VALUES, NO_VALUES))
        return set_updates((NO_INDICES, NO_INDICES, NO_VALUES, NO_VALUES), (coords[0], values, values))

    def replace_with(self, A: Any, b: Any) -> NoReturn:
        raise _no_local_copy_error("name what changes with add and set, or open a system of your own with weir.live")

    def undo(self, update: Update) -> None:
        pass


def _no_local_copy_error(hint: str) -> WeirError:
    return WeirError("the numbers of a system that somebody else has opened are not known here", "not_known", hint)


class Attached(Live):
    """A live system of somebody else. :meth:`Server.attach` gives one.

    It is used as a :class:`Live`, with what follows from others changing it, too:

    - `x` is asked for each time. The other properties are those of the `x` that was read last.
    - What it holds is not known here. So there is no :meth:`update`, and entries of A can be set, not added to.
    - Closing it leaves the system as it is.

    A key that does not allow to read, such as that of a meter, can still change single entries.
    """

    @property
    def x(self) -> Vector:
        """The solution of the system as it is now, whoever has changed it; read-only.

        It has every change that was made here. Each read asks the server anew.
        """
        self._latest = None
        return super().x

    def _resolve_entries(self, index: Any, value: Any) -> tuple[tuple[Array, ...], Vector]:
        parts = index if isinstance(index, tuple) else (index,)
        if len(self) == UNKNOWN_SIZE and any(isinstance(part, slice) for part in parts):
            raise PermissionDenied("this key does not allow to read how many entries that are", hint="name each entry")
        return super()._resolve_entries(index, value)


def attach(server: Client, session: str) -> Attached:
    """See :meth:`Server.attach`."""

    def fetch_status() -> dict[str, Any]:
        can_update = True
        try:
            try:
                # No change at all, which tells whether it takes any.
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
            raise InvalidOption(f"there is no live session {session}: {error.args[0]}", error.reason) from None

    status = server.retry(fetch_status)
    system = NoLocalCopy(status["unknowns"])
    return Attached(system, Session(server, system, attached_id=status["session_id"]))
