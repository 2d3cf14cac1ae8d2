"""Inputs: named numbers on which a system depends, their values and the times of those."""

from __future__ import annotations

import time as clock
from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import KW_ONLY, dataclass, field
from datetime import datetime, timezone
from typing import Any, Literal, NamedTuple, TypeAlias

from weir._errors import InvalidOption, InvalidSystem
from weir._live.names import EdgesLike, Id, as_edge_ids, as_id, as_ids, as_list, as_names, has_index, per_item
from weir._live.outputs import Document
from weir._solve import as_finite_float

InputState = Literal["good", "stale", "no_quorum", "unexpected"]
TimeLike: TypeAlias = datetime | float
"""A time with a time zone, or seconds since the Unix epoch."""

MAX_REPORTERS = 4_096
"""The most agents that a session can have."""
MAX_SECONDS = 1e11
"""As seconds since the Unix epoch, this is the year 5138. As milliseconds, it is 1973."""
MAX_CLOCK_SKEW = 300
CLOCK_TOLERANCE = 2
"""As on a server, a time may be this many seconds ahead, and is that of a correct clock within that many."""


@dataclass(frozen=True)
class Input:
    """The definition of an input: a named number on which the system depends.

    An entry of ``b`` or ``A`` is its own value, plus ``coefficient * value`` for each input that lists it. The weight
    of an edge is its own weight, times the value of each input that lists it. All other updates change the own values.

    Attributes
    ----------
    name : str
        A name that no other input has.
    value : float or None
        By default an existing input keeps its value. A new one is 1 if it has `entries` or `edges`, and otherwise 0.
    b : mapping of int or str to float
        The coefficient for each entry of ``b``, by index or label.
    entries : mapping of tuple to float
        The coefficient for each entry ``(row, column)`` of ``A``, in a system without edges.
    edges : str, int, tuple, or list of these
        The edges whose weights the value multiplies.
    binary : bool
        Whether every value but 0 and 1 is rejected, as for a breaker.
    expected : float or None
        The value for which the rest of the system was computed. At any other, a server counts the input as doubtful.
    min_reporters : int or None
        How many active agents must report the input before a server changes it. It overrides that of the system.
    """

    name: str
    value: float | None = None
    _: KW_ONLY
    b: Mapping[Any, float] = field(default_factory=dict)
    entries: Mapping[Any, float] = field(default_factory=dict)
    edges: EdgesLike = field(default_factory=list)
    binary: bool = False
    expected: float | None = None
    min_reporters: int | None = None


class Reporter(NamedTuple):
    """An agent's value for an input.

    Attributes
    ----------
    agent : str
        The name of the agent.
    value : float
        The value that it has reported.
    silent : bool
        Whether the agent has stopped reporting.
    """

    agent: str
    value: float
    silent: bool


@dataclass(frozen=True)
class InputValue:
    """The value and the quality of an input, as listed by :attr:`Live.inputs`.

    Attributes
    ----------
    name : str
        The name of the input. An entry of ``b`` that agents report is ``"b[label]"`` or ``"b[index]"``.
    value : float
        Its current value.
    time : datetime.datetime or None
        When the value was measured or, if that is unknown, when it was set. None for that of its first definition.
    state : {"good", "stale", "no_quorum", "unexpected"}
        ``"stale"`` if its agents are silent, and ``"no_quorum"`` if too few report it. It then keeps its value.
        ``"unexpected"`` if it differs from its `Input.expected` value on a server.
    reporters : tuple of Reporter
        The agents that have a value for it.
    """

    name: str
    value: float
    time: datetime | None = None
    state: InputState = "good"
    reporters: tuple[Reporter, ...] = ()


class ValidInputs(list[Document]):
    """Definitions that this package has built. Validating them would take longer than opening a large grid."""


def as_inputs(inputs: Input | Iterable[Input]) -> list[Input]:
    listed = as_list(inputs)
    for item in listed:
        if not isinstance(item, Input):
            raise InvalidSystem(f"inputs: expected weir.Input objects, found {item!r}", "invalid_system")
    return listed


def input_documents(inputs: Input | Iterable[Input], labels: Callable[[], Sequence[str] | None]) -> list[Document]:
    """Validate definitions. `labels` is called only if one has an index of ``b``."""
    if isinstance(inputs, ValidInputs):
        return list(inputs)
    documents = [_input_document(item) for item in as_inputs(inputs)]
    has_indices = any(isinstance(row, int) for document in documents for row in document.get("b", ()))
    if has_indices:
        known = labels()
        for document in documents:
            document["b"] = _by_text(document.get("b", {}), known)
    return documents


def _input_document(item: Input) -> Document:
    (name,) = as_names([item.name], "name of an input")
    document: Document = {"name": name, "edges": as_edge_ids(item.edges, "edges")}
    if item.value is not None:
        (document["value"],) = per_item(item.value, 1, f"value of `{name}`")
    if item.binary not in (False, True):
        raise InvalidOption(f"binary: expected True or False, found {item.binary!r}", "invalid_request")
    if item.binary:
        document["binary"] = True
    if item.expected is not None:
        (document["expected"],) = per_item(item.expected, 1, f"expected value of `{name}`")
    if item.min_reporters is not None:
        document["min_reporters"] = as_quorum(item.min_reporters)

    rows, coefficients = _keys_and_numbers(item.b, "b")
    document["b"] = dict(zip(as_ids(rows, "b"), coefficients))

    positions, coefficients = _keys_and_numbers(item.entries, "entries")
    if not all(isinstance(position, tuple) and len(position) == 2 for position in positions):
        raise InvalidSystem(f"entries of `{name}`: expected pairs (row, column) as keys", "invalid_system")
    if positions:
        rows = [as_id(row, "entries") for row, _ in positions]
        cols = [as_id(col, "entries") for _, col in positions]
        document["matrix"] = {"rows": rows, "cols": cols, "values": coefficients}
    return document


def _by_text(terms: dict[Id, float], labels: Sequence[str] | None) -> dict[str, float]:
    """Key the terms by label, if there are labels. The keys of JSON are text, so an index would be taken for one."""
    converted: dict[str, float] = {}
    for row, coefficient in terms.items():
        if labels and isinstance(row, int) and row >= len(labels):
            raise InvalidSystem(f"b: expected an index less than {len(labels):,}, found {row}", "invalid_system")
        key = labels[row] if labels and isinstance(row, int) else str(row)
        converted[key] = converted.get(key, 0.0) + coefficient
    return converted


def _keys_and_numbers(values: Any, name: str) -> tuple[list[Any], list[float]]:
    """Split a mapping or a pandas Series whose values are finite numbers."""
    if not (isinstance(values, Mapping) or has_index(values)):
        raise InvalidSystem(f"{name}: expected a mapping, found {type(values).__name__}", "invalid_system")
    items = list(values.items())
    try:
        return [key for key, _ in items], per_item([value for _, value in items], len(items), name)
    except InvalidSystem:
        for key, value in items:  # Name the key instead of its position.
            per_item(value, 1, f"{name}[{key!r}]")
        raise


def input_values(values: Mapping[str, float]) -> dict[str, float]:
    """Validate new values of inputs."""
    names, numbers = _keys_and_numbers(values, "inputs")
    return dict(zip(as_names(names, "names of inputs"), numbers))


def as_quorum(count: Any) -> int:
    if isinstance(count, bool) or not hasattr(count, "__index__") or not 1 <= count <= MAX_REPORTERS:
        detail = f"min_reporters: expected an integer from 1 to {MAX_REPORTERS:,}, found {count!r}"
        raise InvalidOption(detail, "invalid_request")
    return int(count)


def time_field(time: TimeLike | None) -> Document:
    """Return the ``timestamp`` of an update, if there is a `time`."""
    if time is None:
        return {}
    if isinstance(time, datetime) and time.utcoffset() is None:
        hint = "give it one, as in time.replace(tzinfo=datetime.timezone.utc)"
        raise InvalidOption(f"time: expected a time zone, found none in {time}", "invalid_request", hint)

    seconds = as_finite_float("time", time.timestamp() if isinstance(time, datetime) else time)
    if seconds < 0:
        raise InvalidOption(f"time: expected seconds since the Unix epoch, found {time}", "invalid_request")
    if seconds > MAX_SECONDS:
        detail = f"time: expected seconds since the Unix epoch, found {time}, which looks like a smaller unit"
        raise InvalidOption(detail, "invalid_request", "divide milliseconds by 1,000")
    return {"timestamp": 1_000 * seconds}


class InputTimes:
    """Orders the values of a system in this process by their times, as a server does. Times are in seconds."""

    superseded = 0
    """The number of values that were skipped."""

    def __init__(self, definition: Document) -> None:
        self._names = {item["name"] for item in definition.get("inputs", ())}
        self._measured: dict[str, float] = {}
        """The latest time that was given with a value."""
        self._times: dict[str, float] = {}

    def without_late(self, update: Document) -> Document:
        """Return `update` without the values of inputs that have newer ones."""
        if "timestamp" not in update:
            return update
        time = update["timestamp"] / 1_000
        now = clock.time()
        if time > now + MAX_CLOCK_SKEW:
            detail = f"time: expected at most {MAX_CLOCK_SKEW} s ahead, found {time - now:,.0f} s"
            raise InvalidSystem(detail, "clock_skew", "check the clock, and give a number in seconds")

        def is_late(name: str) -> bool:
            latest = self._measured.get(name, time)
            is_corrected = latest > now + 2 * CLOCK_TOLERANCE and abs(time - now) <= CLOCK_TOLERANCE
            return time < latest and not is_corrected

        values = update.get("inputs", {})
        remaining = {name: value for name, value in values.items() if not is_late(name)}
        self.superseded += len(values) - len(remaining)
        return update | {"inputs": remaining}

    def record(self, update: Document) -> None:
        """Record an update that was applied. A redefinition with a value sets its input, unlike a first definition."""
        for name in update.get("remove_inputs", ()):
            self._names.discard(name)
            self._measured.pop(name, None)
            self._times.pop(name, None)

        definitions = update.get("add_inputs", ())
        redefined = [item["name"] for item in definitions if "value" in item and item["name"] in self._names]
        self._names.update(item["name"] for item in definitions)

        names = [*redefined, *update.get("inputs", ())]
        times = dict.fromkeys(names, update["timestamp"] / 1_000 if "timestamp" in update else clock.time())
        self._times |= times
        if "timestamp" in update:
            self._measured |= times

    def time(self, name: str) -> datetime | None:
        return datetime.fromtimestamp(self._times[name], timezone.utc) if name in self._times else None
