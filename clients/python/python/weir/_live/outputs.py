"""Named linear functions of the solution, their values and their sensitivities."""

from __future__ import annotations

import importlib
import math
from collections.abc import Callable, Generator, Iterable, Iterator, Mapping, Sequence
from dataclasses import KW_ONLY, dataclass, fields
from itertools import islice, repeat
from typing import TYPE_CHECKING, Any, Generic, Literal, NamedTuple, Protocol, TypeVar

import numpy as np

from weir._errors import UnknownName, WeirError
from weir._live.names import Id, by_name, unknown_name
from weir._solve import BoundKind

if TYPE_CHECKING:
    import pandas  # type: ignore[import, unused-ignore]

LimitState = Literal["within", "violated", "uncertain", "undetermined"]
Document = dict[str, Any]
"""An object of the HTTP API. The extension module reads and returns the same objects."""

MAX_REPR_LINES = 10
K = TypeVar("K")
T_co = TypeVar("T_co", covariant=True)


@dataclass(frozen=True)
class Output:
    """The definition of an output ``sum(c * x[i] for i, c in terms.items()) + offset``.

    Attributes
    ----------
    name : str
        A name that no other output or edge has.
    terms : mapping of int or str to float
        The coefficient of each unknown, by index or label.
    offset : float
        The constant term.
    limit, min, max : float or None
        Limits of the value. ``limit=L`` means ``min=-L, max=L``.
    """

    name: str
    terms: Mapping[Any, float]  # With `Id` as its key, it would reject a `dict[int, float]`.
    _: KW_ONLY
    offset: float = 0.0
    limit: float | None = None
    min: float | None = None
    max: float | None = None


class Edge(NamedTuple):
    """An edge, as returned by :meth:`Live.read_edges`.

    Attributes
    ----------
    name : str
        The name of the edge and of its flow.
    from_, to : str, int or None
        The ends. Each is a label, or else an index, or None for ground.
    weight, shift, offset : float
        The flow is ``weight * (x[from_] - x[to] - shift) + offset``.
    min, max : float or None
        The limits of the flow.
    """

    name: str
    from_: Id | None
    to: Id | None
    weight: float
    shift: float
    offset: float
    min: float | None
    max: float | None


@dataclass(frozen=True)
class OutputValue:
    """The value of an output, or the flow in an edge.

    Attributes
    ----------
    name : str
        The name of the output or edge.
    value : float or None
        None if it depends on an island whose injections do not balance.
    error_bound : float
        Upper bound on the absolute error of `value`, or ``inf`` if no bound is known.
    error_bound_kind : {"proven", "estimated", "none"}
        Kind of the bound.
    state : {"within", "violated", "uncertain", "undetermined"}
        How the value compares with its limits. It is ``"uncertain"`` if it is within its error bound of a limit, and
        ``"undetermined"`` if there is no value.
    min, max : float or None
        The limits.
    loading : float or None
        The value as a fraction of the limit on its side of 0, if there is one.
    base : float or None
        In the result of a what-if case, the value without the case.
    device_name : str or None
        In a grid, the ``name`` of the device.
    """

    name: str
    value: float | None
    error_bound: float
    error_bound_kind: BoundKind
    state: LimitState
    min: float | None
    max: float | None
    loading: float | None
    base: float | None
    device_name: str | None = None

    def __repr__(self) -> str:
        return f"<weir.types.OutputValue {self}>"

    def __str__(self) -> str:
        name = title(self.name, self.device_name)
        if self.value is None:
            return f"{name}: undetermined"
        loading = "" if self.loading is None else f", {self.loading:.0%} of its limit"
        state = "" if self.state == "within" else f", {self.state}"
        return f"{name}: {self.value:.6g} ± {self.error_bound:.0e}{loading}{state}"


VALUE_COLUMNS = [field.name for field in fields(OutputValue) if field.name != "device_name"]
NUMBER_COLUMNS = {"value", "error_bound", "min", "max", "loading", "base"}


def title(name: Id, device_name: str | None) -> str:
    return str(name) if device_name in (None, name) else f"{name} ({device_name})"


def edge_rows(definition: Document) -> Iterator[Edge]:
    """Iterate over the edges of a system, with labels as their ends if it has any."""
    if columns := definition.get("edges"):
        nodes: dict[int | None, str] = dict(enumerate(definition.get("labels") or ()))
        ends = ([nodes.get(node, node) for node in columns[end]] for end in ("from", "to"))
        numbers = (columns.get(field, repeat(0.0)) for field in Edge._fields[3:])
        yield from map(Edge._make, zip(columns["name"], *ends, *numbers))


def value_row(value: Document) -> tuple[Any, ...]:
    """Return the fields of an :class:`OutputValue`."""
    bound = value["error_bound"]
    head = value["name"], value["value"], math.inf if bound is None else bound, value["error_bound_kind"]
    return *head, value["state"], value.get("min"), value.get("max"), value.get("loading"), value.get("base")


def _output_value(value: Document, device_names: Mapping[Any, str]) -> OutputValue:
    row: tuple[Any, ...] = (*value_row(value), device_names.get(value["name"]))
    return OutputValue(*row)


def check_usable_despite(error: WeirError, values: Iterable[Document]) -> None:
    """Raise the solver's `error`, unless it is about unbalanced islands of a network.

    The rest of such a network is solved separately, so each of its `values` has an error bound, or is undetermined.
    """
    has_unbounded = any(value["value"] is not None and value["error_bound_kind"] == "none" for value in values)
    if error.reason != "singular" or has_unbounded:
        raise error


def key_of_device(name: object, keys: Iterable[Any], device_name: Callable[[Any], str | None]) -> Any:
    """Return the only one of `keys` whose device has this `name`, or else `name` itself."""
    found = [key for key in keys if device_name(key) == name] if isinstance(name, str) else []
    return found[0] if len(found) == 1 else name


class OutputValues(Mapping[str, OutputValue]):
    """A read-only mapping from names to the :class:`OutputValue` objects of one version.

    In a grid, the unique ``name`` of a device also serves as a key.

    Attributes
    ----------
    version : int
        The version of the system.
    doubtful_inputs : int
        The number of inputs whose state is not good.
    """

    def __init__(
        self,
        values: Iterable[Document],
        version: int,
        device_names: Mapping[Any, str] | None = None,
        *,
        doubtful_inputs: int = 0,
    ) -> None:
        self._documents = list(values)
        self._values = {value["name"]: value for value in self._documents}
        self._device_names = device_names or {}
        self.version = version
        self.doubtful_inputs = doubtful_inputs

    def _key(self, name: object) -> Any:
        name = by_name(name)
        return name if name in self._values else key_of_device(name, self._values, self._device_names.get)

    def __getitem__(self, name: str) -> OutputValue:
        if (name := self._key(name)) not in self._values:
            raise unknown_name("one of these outputs", name, self._values)
        return _output_value(self._values[name], self._device_names)

    def __contains__(self, name: object) -> bool:
        return self._key(name) in self._values

    def __iter__(self) -> Iterator[str]:
        return iter(self._values)

    def __len__(self) -> int:
        return len(self._values)

    def __repr__(self) -> str:
        doubts = f", doubtful inputs: {self.doubtful_inputs:,}" if self.doubtful_inputs else ""
        return listing(f"weir.types.OutputValues of version {self.version}{doubts}", self.values(), len(self))

    def to_pandas(self) -> pandas.DataFrame:
        """Return a ``pandas.DataFrame`` with the attributes of the values as columns, indexed by name."""
        return value_table(map(value_row, self._values.values()), [], self._device_names)


class ReportedValues(OutputValues):
    """The values of a what-if case. An output that is not among them may still exist."""

    def __getitem__(self, name: str) -> OutputValue:
        if name not in self:
            hint = f'if it exists, select it with what_if(..., report={{"outputs": [{name!r}]}})'
            raise UnknownName(f"`{name}` is not among the values that this case reports", "unknown_name", hint)
        return super().__getitem__(name)


class Watch(Generic[T_co]):
    """The iterator that :meth:`Live.states`, :meth:`Live.watch` and :meth:`RemoteLive.follow_alarms` return.

    It starts when its first item is requested. As a context manager, it calls `stop` on exit.
    """

    def __init__(self, system: object, source: WatchSource[T_co]) -> None:
        self._system = system  # Garbage collection would close it.
        self._source = source
        self._changes: Iterator[T_co] = source.states()

    def __iter__(self) -> Watch[T_co]:
        return self

    def __next__(self) -> T_co:
        return next(self._changes)

    def __enter__(self) -> Watch[T_co]:
        return self

    def __exit__(self, *exc_info: object) -> None:
        self.stop()

    def stop(self) -> None:
        """End the iteration. Any thread can call this."""
        self._source.stop()
        # Another thread may be running the generator, so `close` could fail. It closes with its last reference.
        self._changes = iter(())


class WatchSource(Protocol[T_co]):
    def states(self) -> Generator[T_co]: ...

    def stop(self) -> None: ...


class _Largest(dict[K, float]):
    def __init__(self, derivatives: Mapping[K, float], device_names: Mapping[Any, str] | None = None) -> None:
        super().__init__(derivatives)
        self._device_names = device_names or {}

    def __missing__(self, key: K) -> float:
        if (key := key_of_device(key, self, self._device_names.get)) in self:
            return self[key]
        hint = "if it exists, request more with sensitivities(..., largest=count)"
        raise UnknownName(f"{key!r} is not among the {len(self):,} largest derivatives", "unknown_name", hint)


@dataclass(frozen=True, repr=False)
class Sensitivities:
    """The largest derivatives of an output, as returned by :meth:`Live.sensitivities`, in order of magnitude.

    Attributes
    ----------
    output : OutputValue
        The output and its current value.
    b : dict of int or str to float
        Derivatives with respect to entries of ``b``, by label or else by index.
    edges : dict of str to float
        Derivatives with respect to ``t`` when the weight and offset of an edge are scaled by ``1 + t``.
    entries : dict of tuple to float
        Derivatives with respect to stored entries ``(row, column)`` of ``A``. Empty for a system with edges.
    inputs : dict of str to float
        Derivatives with respect to the values of inputs.
    version : int
        The version of the system.
    device_names : dict of str to str
        In a grid, the ``name`` of each bus and branch that has one. It also serves as a key if it is unique.
    doubtful_inputs : int
        The number of inputs whose state is not good.
    """

    output: OutputValue
    b: dict[Id, float]
    edges: dict[str, float]
    entries: dict[tuple[Id, Id], float]
    inputs: dict[str, float]
    version: int
    device_names: dict[Id, str]
    doubtful_inputs: int = 0

    def _rows(self) -> list[tuple[str, Any, float]]:
        kinds = "b", "edges", "entries", "inputs"
        return [(kind, name, value) for kind in kinds for name, value in getattr(self, kind).items()]

    def __repr__(self) -> str:
        lines = ""
        for kind, name, derivative in self._rows():
            lines += f"\n  {title(f'{kind}[{name!r}]', self.device_names.get(name))}: {derivative:+.4g}"
        return f"<weir.types.Sensitivities of {self.output}{lines}>"

    def to_pandas(self) -> pandas.Series[float]:
        """Return a ``pandas.Series`` of the derivatives, indexed by their kind, such as ``"b"``, and by name.

        In a grid, ``.rename(device_names, level="name")`` replaces the keys by the names of the devices.
        """
        return table(self._rows(), ["kind", "name", "derivative"]).set_index(["kind", "name"])["derivative"]


def parse_sensitivities(result: Document) -> Sensitivities:
    b = {term["unknown"]: term["derivative"] for term in result["b"]}
    edges = {term["edge"]: term["derivative"] for term in result["edges"]}
    known = result.get("device_names", {})
    names = {key: known[key] for key in (*b, *edges) if key in known}
    return Sensitivities(
        output=_output_value(result["output"], known),
        device_names=names,
        b=_Largest(b, names),
        edges=_Largest(edges, names),
        entries=_Largest({(term["row"], term["col"]): term["derivative"] for term in result["entries"]}),
        inputs=_Largest({term["input"]: term["derivative"] for term in result.get("inputs", ())}),
        version=result["system_version"],
        doubtful_inputs=result.get("doubtful_inputs", 0),
    )


def listing(heading: str, items: Iterable[object], count: int) -> str:
    """Return a ``repr`` with one line for each of the first of `count` items."""
    lines = [heading, *map(str, islice(items, MAX_REPR_LINES))]
    if count > MAX_REPR_LINES:
        lines.append(f"and {count - MAX_REPR_LINES:,} more")
    return "<" + "\n  ".join(lines) + ">"


def table(rows: Iterable[tuple[object, ...]], columns: Sequence[str]) -> pandas.DataFrame:
    """Return a ``pandas.DataFrame``. pandas is optional, so it is imported here."""
    return importlib.import_module("pandas").DataFrame(list(rows), columns=columns)


def value_table(
    rows: Iterable[tuple[object, ...]], outer_index: list[str], device_names: Mapping[Any, str]
) -> pandas.DataFrame:
    """Return a table whose rows are the items of `outer_index` followed by a `value_row`."""
    pandas = importlib.import_module("pandas")
    names = outer_index + VALUE_COLUMNS
    # Columns that have their final types spare pandas `astype` and `set_index`, which take milliseconds on any table.
    cells = np.array(list(rows), object).reshape(-1, len(names))
    columns: dict[str, Any] = dict(zip(names, cells.T))
    columns |= {name: columns[name].astype(float) for name in NUMBER_COLUMNS}
    if device_names:
        columns = {"device_name": list(map(device_names.get, columns["name"])), **columns}

    levels = [pandas.Index(columns.pop(name).tolist(), name=name) for name in (*outer_index, "name")]
    index = pandas.MultiIndex.from_arrays(levels) if outer_index else levels[0]
    return pandas.DataFrame(columns, index)
