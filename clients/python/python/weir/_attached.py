"""Live systems that somebody else has opened."""

from __future__ import annotations

from typing import Any, NoReturn

from weir._client import Client
from weir._copies import Place
from weir._errors import Ended, InvalidOption, PermissionDenied, ServerError, WeirError
from weir._live import Live
from weir._session import Session
from weir._systems import Array, Vector
from weir._updates import NONE, NOTHING, Update, additions, settings


UNCOUNTED = 1 << 31
"""Stands for the number of unknowns where the key does not allow to read it."""


class Unknown:
    """Stands where the copy of a system is, when there is none."""

    def __init__(self, size: int) -> None:
        self.size = size

    def form(self) -> NoReturn:
        hint = "who opened it can open it again"
        raise Ended("the session is gone, or has lost changes that were made here", "unknown_session", hint)

    def add(self, place: Place, values: Vector) -> list[Update]:
        if len(place) == 2:
            raise _not_known("set the entry to its new value: system.set((i, j), value)")
        return additions(place[0], values, values)

    def set(self, place: Place, values: Vector) -> list[Update]:
        if len(place) == 2:
            return settings((*place, values, values), (NONE, NOTHING, NOTHING))
        return settings((NONE, NONE, NOTHING, NOTHING), (place[0], values, values))

    def become(self, A: Any, b: Any) -> NoReturn:
        raise _not_known("name what changes with add and set, or open a system of your own with weir.live")

    def undo(self, update: Update) -> None:
        pass


def _not_known(hint: str) -> WeirError:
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

    def _place(self, index: Any, value: Any) -> tuple[tuple[Array, ...], Vector]:
        parts = index if isinstance(index, tuple) else (index,)
        if len(self) == UNCOUNTED and any(isinstance(part, slice) for part in parts):
            raise PermissionDenied("this key does not allow to read how many entries that are", hint="name each entry")
        return super()._place(index, value)


def attach(server: Client, session: str) -> Attached:
    """See :meth:`Server.attach`."""

    def look() -> dict[str, Any]:
        can_change = True
        try:
            try:
                # No change at all, which tells whether it takes any.
                server.request("POST", f"sessions/{session}/costs", [b""], "application/x-ndjson").read()
            except PermissionDenied:
                can_change = False
            status: dict[str, Any] = server.ask("GET", f"sessions/{session}")
            return status
        except PermissionDenied:
            if not can_change:
                raise
            return {"session_id": session, "unknowns": UNCOUNTED}
        except ServerError as error:
            if error.reason not in ("unknown_session", "session_ended", "not_live"):
                raise
            raise InvalidOption(f"there is no live session {session}: {error.args[0]}", error.reason) from None

    status = server.insist(look)
    system = Unknown(status["unknowns"])
    return Attached(system, Session(server, system, of_others=status["session_id"]))
