"""What-if queries of a grid. The losses and the worst loading of a case are computed when they are first read."""

from __future__ import annotations

from functools import cached_property
from typing import Any, NamedTuple

import numpy as np

from weir._arrays import Array, Vector
from weir._errors import InvalidOption, UnknownName
from weir._grid.balances import Balance, Selection
from weir._grid.plans import Planner, after, as_case, as_cases, translated, with_edges
from weir._grid.supply import Supply
from weir._grid.table import Flows
from weir._grid.topology import Losses, Topology
from weir._live.network import NetworkBackend
from weir._live.outputs import Document
from weir._live.what_if import Case, CaseEffects, RawResults

BLOCK_CASES = 64
"""The number of neighboring cases whose effects are computed together."""
WATCHED_BRANCHES = 4
"""Few cases relieve all of this many most loaded branches. Only those cases need all of their flows."""
LISTED_ISLANDS = 20
LISTED_NODES = 100
"""The solver lists as many islands of a case, and nodes of an island."""


class _Record(NamedTuple):
    """What a result needs of a plan, whose topology is too large to retain."""

    document: Document
    edge: int | None = None
    lost: Vector | None = None
    limits: dict[int, Vector] | None = None
    """The limits that differ from those without the case."""
    balances: dict[str, Balance] | None = None
    islands: tuple[Document, ...] = ()
    """Those that keep running. The solver does not report them, because they have a slack."""


class Screening:
    """One query, whose `results` refer back to it."""

    def __init__(self, base: Topology, network: NetworkBackend, cases: Any, report: str | Document) -> None:
        devices = base.state.devices
        listed = report.get("outputs") if isinstance(report, dict) else None
        self._base = base
        self._planner = Planner(base)
        self._losses = Losses(base, base.power)
        self._selection = Selection(devices, listed if isinstance(listed, list) else [])
        self._balances = self._selection.balances(base)
        self._records: list[_Record] | None = None
        self._blocks: dict[int, dict[int, CaseEffects]] = {}
        is_plain = all(self._planner.is_simple) and not len(devices.net.trafo3w) and not self._balances
        if not (is_plain and isinstance(cases, str) and cases == "each_edge"):
            self._records = list(map(self._record, as_cases(base, cases)))
            cases = [record.document for record in self._records]
            if "entries" in report and any(case.keys() & {"add_nodes", "remove_nodes"} for case in cases):
                detail = "report: angles are not available for a case that splits or joins buses"
                raise InvalidOption(detail, "invalid_request", "apply the case to copy.copy(grid), and read them")
        self._raw = network.what_if(cases, {"outputs": self._selection.ids} if self._balances else report)

    def results(self) -> RawResults:
        names = self._base.state.devices.given_names
        split = (self._raw.case(index) for index, record in enumerate(self._records or ()) if record.islands)
        uncounted = sum(not (case.get("island_count") or _has_failed(case)) for case in split)
        totals = self._raw.totals | {"with_islands": self._raw.totals["with_islands"] + uncounted}
        return self._raw._replace(
            totals=totals, case=self._case, effects=self._effects, lost_load=self._lost_load, device_names=names
        )

    def _record(self, case: Any) -> _Record:
        base = self._base
        is_plain = isinstance(case, Case) and not case._actions
        if is_plain and not (self._balances or (case._edges and base.has_side_effects)):
            return _Record(translated(base, case))
        try:
            document, edge, topology, _ = self._planner.plan(case)
        except UnknownName:
            if not is_plain:
                raise
            return _Record(translated(base, case))  # The solver reports the unknown edge in the place of the case.
        if topology is None and self._balances and base.supply.bridges.is_bridge[edge]:
            topology = after(base, as_case(base.state.devices, case))
        if topology is None:
            return _Record(document, edge)
        limits = topology.table.limits
        changed = {row: limits[:, row].copy() for row in np.flatnonzero((limits != base.table.limits).any(0)).tolist()}
        lost = self._losses.of_case(topology.supply)
        islands = tuple(_island(topology, buses) for buses in topology.supply.running_islands(base.supply))
        return _Record(document, edge, lost, changed, self._selection.balances(topology), islands)

    def _case(self, index: int) -> Document:
        case = self._raw.case(index)
        if self._records and self._balances and not _has_failed(case):
            balances = self._records[index].balances or self._balances
            case["values"] = self._selection.outputs(case.get("values", []), balances, self._balances)
        if self._records and (running := self._records[index].islands) and not _has_failed(case):
            islands = [*case.get("islands", ()), *running][:LISTED_ISLANDS]
            return case | {"islands": islands, "island_count": case.get("island_count", 0) + len(running)}
        return case

    def _lost_load(self, index: int) -> float:
        """Return that of `_effects`, without the cost of the worst loading."""
        case = self._raw.case(index)
        if _has_failed(case) or not (self._records or case.get("island_count")):
            return 0.0
        record = self._records[index] if self._records else self._record(case["name"])
        return float(self._lost(record, case)[0, 0])

    def _effects(self, index: int) -> CaseEffects:
        start = index - index % BLOCK_CASES
        if start not in self._blocks:
            self._blocks[start] = self._compute_effects(range(self._raw.totals["cases"])[start:][:BLOCK_CASES])
        return self._blocks[start].get(index, CaseEffects())

    def _compute_effects(self, indices: range) -> dict[int, CaseEffects]:
        cases = {index: case for index in indices if not _has_failed(case := self._raw.case(index))}
        records = [self._records[index] if self._records else self._record(cases[index]["name"]) for index in cases]
        worst = self._worst_loadings(records, self._level)
        return {
            index: CaseEffects(*found, *self._lost(record, case)[:, 0].tolist())
            for (index, case), record, found in zip(cases.items(), records, worst)
        }

    def _lost(self, record: _Record, case: Document) -> Vector:
        if record.lost is not None:
            return record.lost
        if record.edge is not None:
            return np.asarray(self._lost_by_edge[record.edge])
        if not case.get("island_count"):
            return np.zeros((2, 1))
        return self._losses.of_case(Supply(with_edges(self._base, record.document.get("edge_updates", []))))

    @cached_property
    def _lost_by_edge(self) -> Vector:
        lost = np.zeros((len(self._base.is_active), 2, 1))
        bridges, sums = self._losses.of_edges(np.arange(len(lost)))
        lost[bridges] = sums
        return lost

    @cached_property
    def _flows(self) -> Flows:
        return Flows(self._base.table)

    @cached_property
    def _level(self) -> float:
        """A loading that some branch reaches in most cases."""
        loadings = np.sort(_loadings(self._flows.all([{}])[:, 0], self._base.table.limits))
        return 0.99 * float(min(loadings[loadings > 0][-WATCHED_BRANCHES:], default=0))

    def _worst_loadings(self, records: list[_Record], level: float) -> list[tuple[Any, Any]]:
        """Return the highest loading in each case, and its branch. Start with the flows above the loading `level`."""
        table = self._base.table
        thresholds = np.abs(table.limits).min(0)
        thresholds[np.isfinite(thresholds)] *= level
        changed = [(index, *item) for index, record in enumerate(records) for item in (record.limits or {}).items()]
        thresholds[[row for _, row, _ in changed]] = 0
        case, edge, flows, _ = self._flows.above([record.document for record in records], thresholds)
        limits = table.limits[:, edge]
        for index, row, sides in changed:
            limits[:, (case == index) & (edge == row)] = sides[:, None]
        loadings = _loadings(flows, limits)
        worst: list[tuple[Any, Any]] = [(None, None)] * len(records)
        for row in _largest_by_group(case, loadings):
            if loadings[row] >= level:
                worst[case[row]] = float(loadings[row]), table.names[edge[row]]
        if level and (missing := [index for index, (loading, _) in enumerate(worst) if loading is None]):
            for index, found in zip(missing, self._worst_loadings([records[index] for index in missing], 0)):
                worst[index] = found
        return worst


def _island(topology: Topology, buses: Array) -> Document:
    """Describe an island whose generators balance it."""
    labels = topology.table.labels[np.unique(topology.node[buses])]
    return {"unknowns": labels[:LISTED_NODES].tolist(), "count": len(labels), "imbalance": 0.0, "balanced": True}


def _has_failed(case: Document) -> bool:
    return "problem" in case or "error" in case


def _loadings(flows: Vector, limits: Vector) -> Vector:
    """Return each flow as a fraction of the limit on its side of 0, or a negative number if there is none."""
    limit = np.where(flows < 0, limits[0], limits[1])
    has_limit = np.isfinite(limit) & (limit != 0)
    return np.asarray(np.divide(flows + 0.0, limit, out=np.full(len(flows), -1.0), where=has_limit))


def _largest_by_group(groups: Array, values: Vector) -> Array:
    order = np.lexsort((-values, groups))
    return order[np.unique(groups[order], return_index=True)[1]]
