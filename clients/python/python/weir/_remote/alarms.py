"""The alarms of a session on a server: the numbered record of the limits that it has crossed."""

from __future__ import annotations

import json
import math
from collections.abc import Generator, Mapping
from contextlib import suppress
from dataclasses import dataclass
from datetime import datetime
from functools import partial
from typing import TYPE_CHECKING, Literal

from weir._errors import Closed, InvalidOption, WeirError
from weir._live.outputs import Document, LimitState, title
from weir._remote.messages import AlarmPage, parse_time
from weir._remote.reports import to_milliseconds
from weir._remote.session import Session
from weir._solve import BoundKind, Options, as_finite_float

if TYPE_CHECKING:
    from weir._remote.connection import Connection

AlarmVersions = Literal["all", "latest"]

MAX_DELAY = 3_600
"""Maximum `alarm_delay`, in seconds."""
POLL_MS = 5_000
"""Duration of one long poll. It is short, because the poll may wait at a node that has lost the session."""


@dataclass(frozen=True, repr=False)
class Alarm:
    """A change in a system with limits, as returned by :meth:`RemoteLive.alarms`.

    Attributes
    ----------
    id : int
        A session numbers its alarms from 1, without gaps.
    kind : {"state", "limit", "no_solution", "solved"}
        Whether an output has entered another state, its limits have changed, the system has no solution from this
        version on, or it has one again.
    version : int
        The version at which the change happened.
    time : datetime
        When the server applied the update of that version.
    source : str or None
        The sender of that update, or the agent of a report.
    output : str or None
        The name of the edge or output, for the kinds ``"state"`` and ``"limit"``.
    state : {"within", "violated", "uncertain", "undetermined"} or None
        Its new state, for the kind ``"state"``.
    value : float or None
        The value that has this state. None if it is undetermined, or its limits were removed.
    error_bound : float
        Upper bound on the absolute error of `value`, or ``inf`` if no bound is known.
    error_bound_kind : {"proven", "estimated", "none"}
        Kind of the bound.
    min, max : float or None
        The limits of the output at this version.
    doubtful_inputs : int
        The number of inputs whose state was not good, for the kind ``"state"``.
    previous_min, previous_max : float or None
        Its earlier limits, for the kind ``"limit"``.
    detail : str or None
        The reason, for the kind ``"no_solution"``.
    device_name : str or None
        In a grid, the ``name`` of the device.
    earliest_version : int or None
        The first version that may have caused the change, if that is not `version`. Only ``alarm_versions="latest"``
        and ``alarm_delay`` lead to that.
    """

    id: int
    kind: Literal["state", "limit", "no_solution", "solved"]
    version: int
    time: datetime
    source: str | None = None
    output: str | None = None
    state: LimitState | None = None
    value: float | None = None
    error_bound: float = math.inf
    error_bound_kind: BoundKind = "none"
    min: float | None = None
    max: float | None = None
    doubtful_inputs: int = 0
    previous_min: float | None = None
    previous_max: float | None = None
    detail: str | None = None
    device_name: str | None = None
    earliest_version: int | None = None

    def __repr__(self) -> str:
        return f"<weir.types.Alarm {self}>"

    def __str__(self) -> str:
        return f"#{self.id} at version {self.version}: {self._change()}"

    def _change(self) -> str:
        name = title(self.output or "", self.device_name)
        limits = _interval(self.min, self.max)
        match self.kind:
            case "state" if self.value is None:
                return f"{name} {self.state}"
            case "state":
                return f"{name} {self.state}, value {self.value:.6g}, limits {limits}"
            case "limit":
                return f"limits of {name} changed from {_interval(self.previous_min, self.previous_max)} to {limits}"
            case "no_solution":
                return f"no solution: {self.detail}"
        return self.kind


class AlarmsMissed(WeirError):
    """The session has dropped some of the requested alarms, because it retains only its latest ones.

    Read the outputs to learn their current states.

    Attributes
    ----------
    missed : int
        The number of alarms that are gone.
    alarms : list of Alarm
        The alarms that the call has received, but not returned or yielded. They include the first ones after the gap,
        which a busy session may have dropped too by the next call.
    resume_after : int
        The value of `after` that continues after these.
    """

    missed: int
    alarms: list[Alarm]
    resume_after: int


def _interval(low: float | None, high: float | None) -> str:
    return f"[{-math.inf if low is None else low:.6g}, {math.inf if high is None else high:.6g}]"


def _parse_alarm(alarm: Document, device_names: Mapping[str, str]) -> Alarm:
    return Alarm(
        version=alarm["system_version"],
        time=parse_time(alarm["time"]),
        device_name=device_names.get(alarm.get("output", "")),
        **{field: alarm[field] for field in Alarm.__dataclass_fields__.keys() & alarm.keys() - {"time"}},
    )


def alarm_options(versions: AlarmVersions | None, dead_band: float | None, delay: float | None) -> Options:
    """Return the options of the HTTP API for those arguments that are given."""
    options: Options = {} if versions is None else {"alarm_versions": versions}
    if dead_band is not None:
        options["alarm_dead_band"] = as_finite_float("alarm_dead_band", dead_band)
    if delay is not None:
        if not 0 <= as_finite_float("alarm_delay", delay) <= MAX_DELAY:
            raise InvalidOption(f"alarm_delay: expected 0 to {MAX_DELAY:,} seconds, found {delay}", "invalid_request")
        options["alarm_delay_ms"] = to_milliseconds("alarm_delay", delay)
    return options


class AlarmReader:
    """Reads the alarms after an ID, one page at a time. A slow consumer only falls behind in the server's log."""

    def __init__(self, session: Session, after: int, device_names: Mapping[str, str]) -> None:
        if isinstance(after, bool) or not hasattr(after, "__index__") or after < 0:
            raise InvalidOption(f"after: expected the id of an alarm or 0, found {after!r}", "invalid_request")
        self._session = session
        self._after = int(after)
        self._device_names = device_names
        self._connection: Connection | None = None
        self._is_stopped = False

    def read_all(self) -> list[Alarm]:
        """Return the alarms up to those of the current version."""
        current = self._session.synchronize()[0]["system_version"]
        alarms: list[Alarm] = []
        while True:
            page, is_checked = self._session.execute(partial(self._request_checked, current))
            self._append(page, alarms)
            if self._after < page["last_id"]:
                continue
            if is_checked:
                return alarms
            # The server waits only 10 s for the check, and not at all if the session has ended, which this raises.
            self._session.synchronize()

    def _request_checked(self, current: int, session: str, version: int) -> tuple[AlarmPage, bool]:
        """Return the next page, and whether the version `current` and this client's updates have been checked."""
        page: AlarmPage = self._session.server.request_json("GET", self._target(session, version))
        return page, page.get("checked_version", -1) >= max(current, version)

    def states(self) -> Generator[Alarm]:
        """Yield each alarm, until `stop` is called or the session is closed."""
        self._session.on_close.add(self.stop)
        try:
            with suppress(Closed):
                while True:
                    alarms: list[Alarm] = []
                    self._append(self._session.execute(self._poll), alarms)
                    yield from alarms
        finally:
            self._session.on_close.discard(self.stop)
            if self._connection is not None:
                self._connection.close()

    def _poll(self, session: str, version: int) -> AlarmPage:
        """Wait for the next page, over a dedicated connection that `stop` can interrupt."""
        server = self._session.server
        connection = self._connection
        is_usable = connection is not None and connection.address is server.address() and connection.is_usable()
        if not (is_usable or self._is_stopped):
            connection = self._connection = server.connect()
        if self._is_stopped:  # `stop` may have interrupted the previous connection instead of this one.
            raise Closed("the iteration has been stopped")

        target = f"{self._target(session, version)}&wait_ms={POLL_MS}"
        page: AlarmPage = json.loads(server.request("GET", target, accept="application/json", via=connection).read())
        return page

    def stop(self) -> None:
        """Stop the iteration from another thread."""
        self._is_stopped = True
        if self._connection is not None:
            self._connection.interrupt()

    def _target(self, session: str, version: int) -> str:
        return f"sessions/{session}/alarms?at_least={version}&after={self._after}"

    def _append(self, page: AlarmPage, alarms: list[Alarm]) -> None:
        """Add `page` to `alarms`, which the caller has yet to receive. After a gap, raise them in an exception."""
        alarms += (_parse_alarm(alarm, self._device_names) for alarm in page["alarms"])
        self._after += page["missed"] + len(page["alarms"])
        if page["missed"]:
            detail = f"the session has dropped {page['missed']:,} of the requested alarms"
            hint = "handle error.alarms, read the outputs for their states, and continue with after=error.resume_after"
            error = AlarmsMissed(detail, "alarms_missed", hint)
            error.missed = page["missed"]
            error.alarms = alarms
            error.resume_after = self._after
            raise error
