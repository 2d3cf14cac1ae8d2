"""What-if queries: cases, which are evaluated without being applied, and their results."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from functools import cached_property
from html import escape
from typing import Any, Literal, NamedTuple, TypeVar

from weir._definition import edge_updates
from weir._errors import InvalidOption, WeirError, error_from_problem, warn
from weir._names import Id, aligned, as_edge_ids, as_ids, by_name, is_single, per_item, unknown_name
from weir._outputs import Document, OutputValues, ReportedValues, listing, table, value_row, value_table

Report = Literal["limits"] | Mapping[str, Any]
CaseT = TypeVar("CaseT", bound="Case")


class Case:
    """Changes that :meth:`Live.what_if` evaluates together. Its methods return the case, so calls can be chained.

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

    def __repr__(self) -> str:
        name = "" if self.name is None else f"{self.name!r} "
        return f"<weir.{type(self).__name__} {name}with {self._count():,} changes>"

    def _count(self) -> int:
        return len(self._edges) + len(self._added) + len(self._assigned)

    def set_edge(self: CaseT, edge: Any, *, weight: Any = None, offset: Any = None) -> CaseT:
        """Change edges, as :meth:`Live.set_edge` does."""
        for update in edge_updates(edge, weight, offset):
            self._edges.setdefault(update["edge"], {}).update(update)
        return self

    def add(self: CaseT, index: Any, value: Any) -> CaseT:
        """Add to entries of ``b`` or ``A``, as :meth:`Live.add` does, but only by label or non-negative index."""
        for position, term in _entries(index, value):
            values = self._assigned if position in self._assigned else self._added
            values[position] = values.get(position, 0.0) + term
        return self

    def set(self: CaseT, index: Any, value: Any) -> CaseT:
        """Set entries of ``b`` or ``A``, which are selected as in :meth:`add`."""
        for position, new_value in _entries(index, value):
            self._added.pop(position, None)
            self._assigned[position] = new_value
        return self

    def _document(self) -> Document:
        document: Document = {} if self.name is None else {"name": self.name}
        if self._edges:
            document["edge_updates"] = list(self._edges.values())
        for position, value in self._added.items():
            field, keys = ("delta_costs", ["indices"]) if len(position) == 1 else ("delta_matrix", ["rows", "cols"])
            for key, item in zip([*keys, "values"], [*position, value]):
                document.setdefault(field, {}).setdefault(key, []).append(item)
        for position, value in self._assigned.items():
            field, keys = ("b_updates", ["index"]) if len(position) == 1 else ("matrix_updates", ["row", "col"])
            document.setdefault(field, []).append({**dict(zip(keys, position)), "new_value": value})
        return document


def _entries(index: Any, value: Any) -> Iterator[tuple[tuple[Id, ...], float]]:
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
    """

    unknowns: tuple[Id, ...]
    count: int
    imbalance: float
    balanced: bool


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
    """

    name: Id
    outputs: OutputValues
    violations: int | None
    violation_counts: ViolationCounts | None
    islands: tuple[Island, ...]
    island_count: int
    method: str | None
    error: WeirError | None

    def __repr__(self) -> str:
        return listing(f"weir.CaseResult {self}", self.outputs.values(), len(self.outputs))

    def __str__(self) -> str:
        if self.error is not None:
            return f"{self.name}: failed: {self.error.args[0]}"
        first = next(iter(self.outputs.values()), None)
        violations = "" if self.violations is None else f"violations {self.violation_counts}; "
        summary = f"{self.name}: {violations}islands {self.island_count:,}"
        return summary if first is None else f"{summary} ({first})"


class RawResults(NamedTuple):
    """What a backend returns for a what-if query."""

    version: int
    base_violations: int
    totals: Document
    """The counts ``cases``, ``with_violations``, ``with_islands`` and ``failed``."""
    case: Callable[[int], Document]
    """Decodes one case. Decoding all of them can take longer than solving them."""
    base_undetermined: int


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
    """

    def __init__(self, raw: RawResults, *, is_counted: bool) -> None:
        self._case, self._count = raw.case, int(raw.totals["cases"])
        self.version, self.base_violations = raw.version, raw.base_violations
        self.base_undetermined = raw.base_undetermined
        self.with_violations: int | None = raw.totals["with_violations"] if is_counted else None
        self.with_islands: int = raw.totals["with_islands"]
        self.failed: int = raw.totals["failed"]
        if self.base_undetermined:
            warn(f"the base case has an unbalanced island; limits that cannot be checked: {self.base_undetermined:,}")

    def __getstate__(self) -> dict[str, Any]:
        return self.__dict__ | {"_case": [case for _, case in self._documents()].__getitem__}

    def __len__(self) -> int:
        return self._count

    def __iter__(self) -> Iterator[CaseResult]:
        return map(self.__getitem__, range(self._count))

    def __getitem__(self, case: Id) -> CaseResult:
        case = by_name(case)
        if isinstance(case, str) and case not in self._positions:
            raise unknown_name("the name of a case", case, self._positions)
        index = self._positions[case] if isinstance(case, str) else range(self._count)[case]
        result = self._case(index)
        islands = tuple(
            Island(tuple(island["unknowns"]), island["count"], island["imbalance"], island["balanced"])
            for island in result.get("islands", ())
        )
        name, violations, island_count, method, error = self._summary(index, result)
        outputs = ReportedValues(result.get("values", ()), self.version)
        counts = None if violations is None else ViolationCounts(**result.get("violation_counts", {}))
        return CaseResult(name, outputs, violations, counts, islands, island_count, method, error)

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
        """Return up to `count` cases with new or worse violations, by descending loading of their worst output."""
        if self.with_violations is None:
            raise InvalidOption("violations were not counted", "invalid_request", 'use report="limits"')
        ranked = sorted(
            (-(_loading(case) or 0.0), index) for index, case in self._documents() if case.get("violations")
        )
        return [self[index] for _, index in ranked[:count]]

    def _totals(self) -> str:
        violations = self.with_violations
        counts = "violations not counted" if violations is None else f"{violations:,} with new or worse violations"
        counts += f", {self.with_islands:,} with islands, {self.failed:,} failed"
        if self.base_undetermined:
            counts += f"; {self.base_undetermined:,} limits not checked because of an island in the base case"
        if self.base_violations:
            counts += f"; violations without any case: {self.base_violations:,}"
        return f"{len(self):,} cases: {counts}"

    def _shown(self) -> Sequence[CaseResult]:
        """Return all of a few cases, or else the worst."""
        return list(self) if len(self) <= 5 else self.worst() if self.with_violations else []

    def __repr__(self) -> str:
        title, shown = f"weir.WhatIfResults of {self._totals()}", self._shown()
        return listing(title, shown, max(self.with_violations or 0, len(shown))) if shown else f"<{title}>"

    def to_pandas(self) -> Any:
        """Return a ``pandas.DataFrame`` with one row per reported value, indexed by case and output.

        A case without values, such as one that failed or causes no violation, has no row. :meth:`summary` lists all.
        """
        rows = (
            (_name(index, case), *value_row(value))
            for index, case in self._documents()
            for value in case.get("values", ())
        )
        return value_table(rows, ["case"])

    def summary(self) -> Any:
        """Return a ``pandas.DataFrame`` with one row per case, indexed by case.

        ``worst_loading`` is the largest among the reported values, and ``imbalance`` is that of the least balanced
        island. Either is NaN if there is none. The counts of violations are NaN if they were not counted.
        """
        rows = (
            (
                *self._summary(index, it),
                _loading(it),
                _imbalance(it),
                *ViolationCounts(**it.get("violation_counts", {})),
            )
            for index, it in self._documents()
        )
        counts = list(ViolationCounts._fields)
        columns = ["case", "violations", "island_count", "method", "error", "worst_loading", "imbalance", *counts]
        numbers = dict.fromkeys(("violations", "worst_loading", "imbalance", *counts), float)
        summary = table(rows, columns).astype(numbers)
        summary.loc[summary.violations.isna(), counts] = float("nan")
        return summary.set_index("case")

    def _repr_html_(self) -> str:
        """Render the totals and the worst cases in a Jupyter notebook."""
        rows = [["case", "worst output", "value", "loading", *ViolationCounts._fields, "islands"]]
        for case in self._shown():
            first = next(iter(case.outputs.values()), None)
            value = "" if first is None or first.value is None else f"{first.value:.4g}"
            loading = "" if first is None or first.loading is None else f"{first.loading:.1%}"
            name = case.error.args[0] if case.error else first.name if first else ""
            counts = case.violation_counts or [""] * 4
            rows.append([str(cell) for cell in (case.name, name, value, loading, *counts, case.island_count)])
        head, *body = ("".join(f"<td>{escape(cell)}</td>" for cell in row) for row in rows)
        lines = "".join(f"<tr>{row}</tr>" for row in body)
        return f"<p>{self._totals()}</p><table><thead><tr>{head.replace('td>', 'th>')}</tr></thead>{lines}</table>"


def _name(index: int, case: Document) -> Id:
    name: str | None = case.get("name")
    return index if name is None else name


def _loading(case: Document) -> float | None:
    return max((it["loading"] for it in case.get("values", ()) if it.get("loading") is not None), default=None)


def _imbalance(case: Document) -> float | None:
    return max((island["imbalance"] for island in case.get("islands", ())), key=abs, default=None)
