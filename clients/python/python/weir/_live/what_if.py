"""What-if queries: cases, which are evaluated without being applied, and their results."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from functools import cached_property
from html import escape
from typing import TYPE_CHECKING, Any, Literal, NamedTuple, TypeVar

from weir._arrays import DenseLike
from weir._errors import InvalidOption, WeirError, error_from_problem, warn
from weir._grid.actions import Action, DeviceMethods
from weir._live.definition import edge_updates
from weir._live.inputs import input_values
from weir._live.names import (
    EdgeLike,
    EdgesLike,
    Id,
    IdsLike,
    aligned,
    as_edge_ids,
    as_ids,
    by_name,
    is_single,
    per_item,
    unknown_name,
)
from weir._live.outputs import (
    MAX_REPR_LINES,
    Document,
    OutputValues,
    ReportedValues,
    key_of_device,
    listing,
    table,
    title,
    value_row,
    value_table,
)

if TYPE_CHECKING:
    import pandas  # type: ignore[import, unused-ignore]

Report = Literal["limits"] | Mapping[str, EdgesLike]
TIE = 1e-9
"""The relative difference within which two loadings count as equal."""
LOSS_RESOLUTION = 1e-9
"""A lost load of at most this many MW is a rounding error."""

T = TypeVar("T")


class Case(DeviceMethods):
    """Changes that :meth:`Live.what_if` evaluates together. Its methods return the case, so calls can be chained.

    Only a :class:`Grid` accepts a case that changes devices, as :meth:`outage` does.

    Parameters
    ----------
    name : str, optional
        The name of the case in the results.

    Examples
    --------
    >>> import weir
    >>> weir.Case("storm").set_edge(["L1", "L2"], weight=0).add("south", -0.2)
    <weir.Case 'storm' with 3 changes>
    """

    def __init__(self, name: str | None = None) -> None:
        if not isinstance(name, str | None):
            raise InvalidOption(f"name: expected a string, found {name!r}", "invalid_request")
        self.name = name
        self._edges: dict[Id, Document] = {}
        self._added: dict[tuple[Id, ...], float] = {}
        self._assigned: dict[tuple[Id, ...], float] = {}
        self._inputs: dict[int, dict[str, float]] = {}
        """The values of inputs, by the number of `_actions` that precede them."""
        self._actions: list[Action] = []

    def __repr__(self) -> str:
        name = "" if self.name is None else f"{self.name!r} "
        return f"<weir.Case {name}with {self._count():,} changes>"

    def _count(self) -> int:
        device_changes = sum(len(action.calls) for action in self._actions)
        input_changes = sum(len(values) for values in self._inputs.values())
        return device_changes + input_changes + len(self._edges) + len(self._added) + len(self._assigned)

    def _act(self, action: Action) -> Case:
        if action.time is not None:
            raise InvalidOption("time: a case has no time", "invalid_request", "omit it")
        self._actions.append(action)
        return self

    def set_edge(
        self,
        edge: EdgesLike,
        *,
        weight: DenseLike | None = None,
        shift: DenseLike | None = None,
        offset: DenseLike | None = None,
    ) -> Case:
        """Change edges, as :meth:`Live.set_edge` does."""
        for update in edge_updates(edge, weight=weight, shift=shift, offset=offset):
            self._edges.setdefault(update["edge"], {}).update(update)
        return self

    def add(self, index: IdsLike | tuple[IdsLike, IdsLike], value: DenseLike) -> Case:
        """Add to entries of ``b`` or ``A``, as :meth:`Live.add` does, but only by label or non-negative index."""
        for position, term in _entries(index, value):
            values = self._assigned if position in self._assigned else self._added
            values[position] = values.get(position, 0.0) + term
        return self

    def set(self, index: IdsLike | tuple[IdsLike, IdsLike], value: DenseLike) -> Case:
        """Set entries of ``b`` or ``A``, which are selected as in :meth:`add`."""
        for position, new_value in _entries(index, value):
            self._added.pop(position, None)
            self._assigned[position] = new_value
        return self

    def set_inputs(self, values: Mapping[str, float]) -> Case:
        """Set the values of inputs, as :meth:`Live.set_inputs` does. This works even if agents report them."""
        self._inputs.setdefault(len(self._actions), {}).update(input_values(values))
        return self

    def _document(self) -> Document:
        if self._actions:
            hint = "use set_edge(edge, weight=0) for an outage, or open a grid with weir.from_pandapower"
            raise InvalidOption("a case changes devices, but the system has none", "invalid_request", hint)

        document: Document = {} if self.name is None else {"name": self.name}
        if self._edges:
            document["edge_updates"] = list(self._edges.values())
        if inputs := self._inputs.get(0):
            document["inputs"] = dict(inputs)

        for position, value in self._added.items():
            field, keys = ("delta_costs", ["indices"]) if len(position) == 1 else ("delta_matrix", ["rows", "cols"])
            for key, item in zip([*keys, "values"], [*position, value]):
                document.setdefault(field, {}).setdefault(key, []).append(item)

        for position, value in self._assigned.items():
            field, keys = ("b_updates", ["index"]) if len(position) == 1 else ("matrix_updates", ["row", "col"])
            document.setdefault(field, []).append({**dict(zip(keys, position)), "new_value": value})
        return document


def _entries(index: IdsLike | tuple[IdsLike, IdsLike], value: DenseLike) -> Iterator[tuple[tuple[Id, ...], float]]:
    """Pair the positions ``(index,)`` or ``(row, column)`` that `index` selects with their values."""
    parts = index if isinstance(index, tuple) else (index,)
    ids = [as_ids(part, "index") for part in parts]
    lengths = {len(items) for items, part in zip(ids, parts) if not is_single(part)} or {1}
    if len(lengths) > 1 or (isinstance(index, tuple) and len(index) != 2):
        raise IndexError("expected a pair (rows, columns) of equal length as the index of A")
    (count,) = lengths
    columns = [items * count if is_single(part) else items for items, part in zip(ids, parts)]
    return zip(zip(*columns), per_item(aligned(value, ids[0] if len(ids) == 1 else None, "value"), count, "value"))


def case_documents(cases: Any) -> str | list[Document]:
    if isinstance(cases, str) and cases == "each_edge":
        return cases
    documents = []
    for case in [cases] if is_single(cases) else cases:
        if not isinstance(case, Case):
            raise InvalidOption(f'cases: expected "each_edge" or weir.Case objects, found {case!r}', "invalid_request")
        documents.append(case._document())
    return documents


def report_document(report: Report) -> str | Document:
    match list(report.items()) if isinstance(report, Mapping) else report:
        case "limits":
            return "limits"
        case [("outputs", str("all"))]:
            return {"outputs": "all"}
        case [("outputs" | "entries" as kind, ids)]:
            return {str(kind): (as_edge_ids if kind == "outputs" else as_ids)(ids, f"report: {kind}")}
        case [("largest_moves", count)]:
            return {"largest_moves": as_count("largest_moves", count)}
    expected = '"limits", {"outputs": names or "all"}, {"entries": indices} or {"largest_moves": count}'
    raise InvalidOption(f"report: expected {expected}, found {report!r}", "invalid_request")


def as_count(name: str, value: Any) -> int:
    if isinstance(value, bool) or not hasattr(value, "__index__") or not 0 < value < 2**31:
        raise InvalidOption(f"{name}: expected a positive integer, found {value!r}", "invalid_request")
    return int(value)


@dataclass(frozen=True)
class Island:
    """A part of the system that has no connection to ground in a case.

    In a grid with a distributed slack, its generators may keep it running. It is then balanced.

    Attributes
    ----------
    unknowns : tuple of int or str
        Its first 100 unknowns, by label or else by index.
    count : int
        The number of its unknowns.
    imbalance : float
        The sum of its entries of ``b``.
    balanced : bool
        Whether that sum is negligible. Otherwise the flows in the island are undetermined.
    device_names : tuple of str or None
        In a grid, the ``name`` of the bus of each of `unknowns`.
    """

    unknowns: tuple[Id, ...]
    count: int
    imbalance: float
    balanced: bool
    device_names: tuple[str | None, ...] = ()

    def __repr__(self) -> str:
        shown = {name: value for name, value in vars(self).items() if name != "device_names" or any(value)}
        return f"Island({', '.join(f'{name}={value!r}' for name, value in shown.items())})"


class ViolationCounts(NamedTuple):
    """The violations of limits in a case, compared with those without it.

    Attributes
    ----------
    new : int
        Violations that only the case has.
    worse : int
        Existing ones that have grown by at least 1% of the limit.
    remaining : int
        Existing ones that are neither worse nor relieved.
    relieved : int
        Existing ones whose output is now within its limits.
    """

    new: int = 0
    worse: int = 0
    remaining: int = 0
    relieved: int = 0

    def __str__(self) -> str:
        return ", ".join(f"{kind}: {count:,}" for kind, count in self._asdict().items() if count or kind == "new")


@dataclass(frozen=True, eq=False)
class CaseResult:
    """The result of one case of :meth:`Live.what_if`.

    Attributes
    ----------
    name : str or int
        The name of the case or, if it has none, its position.
    outputs : OutputValues
        The values that the report selects. For ``"limits"``, the 20 worst new or worse violations, worst first.
    violations : int or None
        The number of new or worse violations. None if the case failed, or the report is not ``"limits"``.
    violation_counts : ViolationCounts or None
        The numbers of new, worse, remaining and relieved violations. None if `violations` is.
    islands : tuple of Island
        The first 20 islands.
    island_count : int
        The number of islands.
    method : {"compensation", "refinement", "from_scratch"} or None
        How the case was solved, from the cheapest to the most expensive. None if it failed.
    error : WeirError or None
        Why the case is invalid or could not be solved. A failed case has no outputs, which does not mean it is safe.
    device_name : str or None
        In a grid, the ``name`` of the devices after which the case is named.
    worst_loading : float or None
        The highest loading, as a fraction of the limit, among `outputs` and, in a grid, among all supplied branches.
    worst_output : str or None
        The branch or output that has it.
    lost_load_mw, lost_generation_mw : float or None
        In a grid, the power that the devices which fail or are cut off consume and produce without the case. An HVDC
        link counts as neither.
    """

    name: Id
    outputs: OutputValues
    violations: int | None
    violation_counts: ViolationCounts | None
    islands: tuple[Island, ...]
    island_count: int
    method: str | None
    error: WeirError | None
    device_name: str | None
    worst_loading: float | None
    worst_output: str | None
    lost_load_mw: float | None
    lost_generation_mw: float | None

    def __repr__(self) -> str:
        return listing(f"weir.types.CaseResult {self}", self.outputs.values(), len(self.outputs))

    def __str__(self) -> str:
        name = title(self.name, self.device_name)
        if self.error is not None:
            return f"{name}: failed: {self.error.args[0]}"
        first = next(iter(self.outputs.values()), None)
        violations = "" if self.violations is None else f"violations {self.violation_counts}; "
        summary = f"{name}: {violations}islands {self.island_count:,}"
        for kind, lost in ("load", self.lost_load_mw), ("generation", self.lost_generation_mw):
            summary += f"; lost {kind} {lost:.6g} MW" if lost and round(lost, 9) else ""
        if self.worst_loading is not None and self.worst_output not in self.outputs:
            summary += f"; worst loading {self.worst_loading:.0%}"
        return summary if first is None else f"{summary} ({first})"


class CaseEffects(NamedTuple):
    """The last fields of a :class:`CaseResult`, which the solver does not report."""

    worst_loading: float | None = None
    worst_output: str | None = None
    lost_load_mw: float | None = None
    lost_generation_mw: float | None = None


def case_device_name(case: Id, device_names: Mapping[Any, str]) -> str | None:
    """Return the names of the devices in the name of a case, such as ``"line 3 + line 4"``, if they have any."""
    if not device_names or not isinstance(case, str):
        return None
    name = " + ".join(device_names.get(device, device) for device in case.split(" + "))
    return device_names.get(case) if name == case else name


class RawResults(NamedTuple):
    """What a backend returns for a what-if query."""

    version: int
    base_violations: int
    totals: Document
    """The counts ``cases``, ``with_violations``, ``with_islands`` and ``failed``."""
    case: Callable[[int], Document]
    """Decodes one case. Decoding all of them can take longer than solving them."""
    base_undetermined: int
    effects: Callable[[int], CaseEffects] | None = None
    """Those of one case of a grid."""
    lost_load: Callable[[int], float] | None = None
    """That of one case of a grid. It is cheaper than `effects`."""
    device_names: Mapping[Any, str] | None = None
    doubtful_inputs: int = 0


def worst_of_both(losing: list[T], overloading: list[T], count: int) -> list[T]:
    """Return `count` cases of two rankings. Those that lose load come first, but leave half to the others."""
    leading = losing[: (count + 1) // 2]
    selected = list(dict.fromkeys([*leading, *overloading, *losing]))[:count]
    selected_losing = [case for case in losing if case in selected]
    return list(dict.fromkeys([*selected_losing, *selected]))


class WhatIfResults:
    """The results of :meth:`Live.what_if`: one :class:`CaseResult` per case, in order.

    Index it with the name or the position of a case. Cases are decoded when they are accessed.

    Attributes
    ----------
    version : int
        The version of the system from which all cases start.
    base_violations : int
        The number of outputs that violate a limit without any case.
    base_undetermined : int
        The number of outputs whose limits cannot be checked, because of an unbalanced island without any case.
    with_violations : int or None
        The number of cases that have new or worse violations. None if the report is not ``"limits"``.
    with_islands, failed : int
        The numbers of cases that create islands, or failed.
    doubtful_inputs : int
        The number of inputs whose state is not good.
    """

    def __init__(self, raw: RawResults, *, is_counted: bool) -> None:
        self._case = raw.case
        self._count = int(raw.totals["cases"])
        self.version = raw.version
        self.base_violations = raw.base_violations
        self.base_undetermined = raw.base_undetermined
        self.doubtful_inputs = raw.doubtful_inputs
        self._grid_effects = raw.effects
        self._lost_load = raw.lost_load
        self._device_names = raw.device_names or {}
        self.with_violations: int | None = raw.totals["with_violations"] if is_counted else None
        self.with_islands: int = raw.totals["with_islands"]
        self.failed: int = raw.totals["failed"]
        if self.base_undetermined:
            warn(f"the base case has an unbalanced island; limits that cannot be checked: {self.base_undetermined:,}")

    def __getstate__(self) -> dict[str, object]:
        lazy = {"_case": self._case, "_grid_effects": self._grid_effects, "_lost_load": self._lost_load}
        decoded = {name: list(map(get, range(self._count))).__getitem__ for name, get in lazy.items() if get}
        return self.__dict__ | decoded

    def __len__(self) -> int:
        return self._count

    def __iter__(self) -> Iterator[CaseResult]:
        return map(self.__getitem__, range(self._count))

    def __getitem__(self, case: EdgeLike) -> CaseResult:
        case = by_name(case)
        if isinstance(case, str) and case not in self._positions:
            case = key_of_device(case, self._positions, self._device_name)
        if isinstance(case, str) and case not in self._positions:
            raise unknown_name("the name of a case", case, self._positions)
        index = self._positions[case] if isinstance(case, str) else range(self._count)[case]
        result = self._case(index)
        islands = tuple(map(self._island, result.get("islands", ())))
        name, violations, island_count, method, error = self._summary(index, result)
        outputs = ReportedValues(
            result.get("values", ()), self.version, self._device_names, doubtful_inputs=self.doubtful_inputs
        )
        counts = None if violations is None else ViolationCounts(**result.get("violation_counts", {}))
        details = self._device_name(name), *self._effects(index, result)
        return CaseResult(name, outputs, violations, counts, islands, island_count, method, error, *details)

    def _island(self, island: Document) -> Island:
        names = tuple(map(self._device_names.get, island["unknowns"])) if self._device_names else ()
        return Island(tuple(island["unknowns"]), island["count"], island["imbalance"], island["balanced"], names)

    def _device_name(self, case: Id) -> str | None:
        return case_device_name(case, self._device_names)

    def _effects(self, index: int, case: Document) -> CaseEffects:
        effects = self._grid_effects(index) if self._grid_effects else CaseEffects()
        reported = _most_loaded(case)
        if reported and reported["loading"] * (1 + TIE) >= (effects.worst_loading or 0):
            return effects._replace(worst_loading=reported["loading"], worst_output=reported["name"])
        return effects

    def _summary(self, index: int, case: Document) -> tuple[Id, int | None, int, str | None, WeirError | None]:
        problem = case.get("problem")
        error = error_from_problem(problem, problem["detail"]) if problem else case.get("error")
        method = None if error is not None else case.get("method", "compensation")
        violations = None if error is not None or self.with_violations is None else case.get("violations", 0)
        return _name(index, case), violations, case.get("island_count", 0), method, error

    @cached_property
    def _positions(self) -> dict[str, int]:
        return {name: index for index, case in self._documents() if (name := case.get("name")) is not None}

    def _documents(self) -> Iterable[tuple[int, Document]]:
        return enumerate(map(self._case, range(self._count)))

    def worst(self, count: int = 10) -> Sequence[CaseResult]:
        """Return up to `count` cases that lose load, or have new or worse violations.

        Those that lose load come first, by descending ``lost_load_mw``. Outside a pandapower grid, they are the cases
        with an unbalanced island, by its absolute imbalance. The others follow by descending loading of their worst
        output.
        """
        if self.with_violations is None:
            raise InvalidOption("violations were not counted", "invalid_request", 'use report="limits"')
        ranked = list(dict.fromkeys([*self._losing, *self._violating]))
        return [self[index] for index in ranked[:count]]

    @cached_property
    def _losing(self) -> list[int]:
        """The positions of the cases that lose load, worst first."""
        if self._lost_load:
            losses = list(map(self._lost_load, range(self._count)))
            losing = [index for index, lost in enumerate(losses) if lost > LOSS_RESOLUTION]
        else:
            losses = [_unbalanced_total(case) for _, case in self._documents()] if self.with_islands else []
            losing = [index for index, lost in enumerate(losses) if lost]
        return sorted(losing, key=lambda index: -losses[index])

    @cached_property
    def _violating(self) -> list[int]:
        """The positions of the cases with new or worse violations, worst first."""
        if not self.with_violations:
            return []
        loadings = {
            index: _most_loaded(case).get("loading", 0) for index, case in self._documents() if case.get("violations")
        }
        return sorted(loadings, key=lambda index: -loadings[index])

    def _ranks(self, summary: pandas.DataFrame) -> list[float]:
        """Return the place of each case of the `summary`: as in :meth:`worst`, and then by descending loading."""
        solved = summary[summary.error.isna()]
        by_loading = solved.worst_loading.sort_values(ascending=False, kind="stable").index
        ranked = dict.fromkeys([*self._losing, *self._violating, *by_loading])
        places = {index: float(place) for place, index in enumerate(ranked, 1)}
        return [places.get(index, float("nan")) for index in range(self._count)]

    def _totals(self) -> str:
        violations = self.with_violations
        counts = "violations not counted" if violations is None else f"{violations:,} with new or worse violations"
        counts += f", {self.with_islands:,} with islands, {self.failed:,} failed"
        if self._lost_load and self._losing:
            counts += f"; cases that lose load: {len(self._losing):,}"
        if self.base_undetermined:
            counts += f"; {self.base_undetermined:,} limits not checked because of an island in the base case"
        if self.base_violations:
            counts += f"; violations without any case: {self.base_violations:,}"
        if self.doubtful_inputs:
            counts += f"; doubtful inputs: {self.doubtful_inputs:,}"
        return f"{len(self):,} cases: {counts}"

    def _shown(self) -> Sequence[CaseResult]:
        """Return all of a few cases, or else the worst."""
        if len(self) <= 5:
            indices = list(dict.fromkeys([*self._losing, *range(self._count)]))
        else:
            indices = worst_of_both(self._losing, self._violating, MAX_REPR_LINES)
        return [self[index] for index in indices]

    def __repr__(self) -> str:
        heading = f"weir.types.WhatIfResults of {self._totals()}"
        shown = self._shown()
        count = max(len({*self._losing, *self._violating}), len(shown))
        return listing(heading, shown, count) if shown else f"<{heading}>"

    def to_pandas(self) -> pandas.DataFrame:
        """Return a ``pandas.DataFrame`` with one row per reported value, indexed by case and output.

        A case without values, such as one that failed or causes no violation, has no row. :meth:`summary` lists all.
        """
        rows = (
            (_name(index, case), *value_row(value))
            for index, case in self._documents()
            for value in case.get("values", ())
        )
        values = value_table(rows, ["case"], self._device_names)
        if self._device_names:
            values.insert(0, "case_device_name", list(map(self._device_name, values.index.get_level_values("case"))))
        return values

    def summary(self) -> pandas.DataFrame:
        """Return a ``pandas.DataFrame`` with one row per case, indexed by case.

        It has the numbers and names of each :class:`CaseResult`, with NaN for None. ``imbalance`` is that of the least
        balanced island. ``rank`` is 1 for the worst case. It follows :meth:`worst` and then ``worst_loading``, and is
        NaN for a failed case. Do not rank by ``worst_loading`` alone, which is low after a blackout.
        """
        rows = (
            (
                *self._summary(index, case),
                *self._effects(index, case),
                _imbalance(case),
                *ViolationCounts(**case.get("violation_counts", {})),
            )
            for index, case in self._documents()
        )

        counts = list(ViolationCounts._fields)
        losses = ["lost_load_mw", "lost_generation_mw"]
        columns = ["case", "violations", "island_count", "method", "error", *CaseEffects._fields, "imbalance", *counts]
        numbers = dict.fromkeys(("violations", "worst_loading", "imbalance", *losses, *counts), float)
        summary = table(rows, columns).astype(numbers)
        summary.loc[summary.violations.isna(), counts] = float("nan")

        summary["rank"] = self._ranks(summary)
        if self._device_names:
            worst_names = list(map(self._device_names.get, summary["worst_output"]))
            summary.insert(columns.index("worst_output") + 1, "worst_device_name", worst_names)
            summary.insert(0, "device_name", list(map(self._device_name, summary["case"])))
        return summary.drop(columns=[] if self._grid_effects else losses).set_index("case")

    def _repr_html_(self) -> str:
        """Render the totals and the worst cases in a Jupyter notebook."""
        losses = ["lost load (MW)"] if self._lost_load else []
        rows = [["case", "worst output", "value", "loading", *ViolationCounts._fields, "islands", *losses]]

        for case in self._shown():
            name = next(iter(case.outputs), case.worst_output or "")
            first = case.outputs.get(name)
            loading = case.worst_loading if first is None else first.loading
            cells = [
                title(case.name, case.device_name),
                case.error.args[0] if case.error else title(name, self._device_names.get(name)),
                "" if first is None or first.value is None else f"{first.value:.4g}",
                "" if loading is None else f"{loading:.1%}",
                *(case.violation_counts or [""] * 4),
                case.island_count,
            ]
            if losses:
                cells.append("" if case.lost_load_mw is None else f"{case.lost_load_mw:,.1f}")
            rows.append(list(map(str, cells)))

        head, *body = ("".join(f"<td>{escape(cell)}</td>" for cell in row) for row in rows)
        lines = "".join(f"<tr>{row}</tr>" for row in body)
        return f"<p>{self._totals()}</p><table><thead><tr>{head.replace('td>', 'th>')}</tr></thead>{lines}</table>"


def _name(index: int, case: Document) -> Id:
    name: str | None = case.get("name")
    return index if name is None else name


def _most_loaded(case: Document) -> Document:
    """Return the reported value with the highest loading, or an empty document."""
    loaded = (value for value in case.get("values", ()) if value.get("loading") is not None)
    return max(loaded, key=lambda value: value["loading"], default={})


def _unbalanced_total(case: Document) -> float:
    return float(sum(abs(island["imbalance"]) for island in case.get("islands", ()) if not island["balanced"]))


def _imbalance(case: Document) -> float | None:
    return max((island["imbalance"] for island in case.get("islands", ())), key=abs, default=None)
