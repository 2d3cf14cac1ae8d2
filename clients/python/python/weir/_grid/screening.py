"""What-if queries of a grid. The losses and the worst loading of a case are computed when they are first read."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from functools import cached_property
from typing import Any, NamedTuple

import numpy as np

from weir._arrays import Array, Vector
from weir._errors import InvalidOption, UnknownName
from weir._grid.balances import Balance, Selection
from weir._grid.contingency_limits import ContingencyLimits
from weir._grid.islands import island_outputs, with_island_violations
from weir._grid.model import Model
from weir._grid.names import ByDevice
from weir._grid.plans import CasesLike, Planner, after, as_case, as_cases, is_contingency, translated, with_edges
from weir._grid.supply import Supply
from weir._grid.table import Flows, difference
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
    limits: tuple[Array, Vector] | None = None
    """The rows and the values of the limits that the case changes."""
    balances: dict[str, Balance] | None = None
    islands: tuple[Document, ...] = ()
    """Those that keep running. The solver does not report them, because they have a slack."""
    generators: dict[str, Document] | None = None
    """The `island_outputs`, or None if they are those of the base case."""


class Screening:
    """One query, whose `results` refer back to it."""

    def __init__(
        self,
        base: Topology,
        model: Model,
        network: NetworkBackend,
        version: int,
        cases: CasesLike,
        report: str | Document,
        check_nodes: Callable[[Sequence[Any]], None],
    ) -> None:
        devices = base.state.devices
        listed = report.get("outputs") if isinstance(report, dict) else None
        self._base = base
        self._planner = Planner(base)
        self._losses = Losses(base, base.power)
        self._selection = Selection(devices, listed if isinstance(listed, list) else [])
        self._balances = self._selection.balances(base)
        self._generators = island_outputs(base)
        self._limits = ContingencyLimits(base)
        self._is_counted = report == "limits"
        self._records: list[_Record] | None = None
        self._blocks: dict[int, dict[int, CaseEffects]] = {}

        has_other_edges = len(devices.net.trafo3w) or devices.edges.is_ideal.any()
        is_plain = all(self._planner.is_simple) and not (has_other_edges or self._balances or self._limits.differ)
        is_each_edge = isinstance(cases, str) and cases == "each_edge"
        query: Any = cases
        if not (is_plain and is_each_edge):
            self._records = [self._record(case) for case in as_cases(base, cases)]
            query = [record.document for record in self._records]
            if "entries" in report:
                _check_has_angles(query)

        selected = {"outputs": self._selection.ids} if self._balances else report
        raw = None
        if model.has_nodes_of(base) and not self._limits.differ:
            adapted = query if self._records is None else list(map(model.translate, query))
            raw = ByDevice(network, base, check_nodes).what_if(adapted, selected)
        if raw is None or raw.version != version:  # The cases and their losses hold only for the version of `base`.
            copy = ByDevice(self._limits.table.open_copy(network)._network, base, check_nodes)
            raw = copy.what_if(query, _by_label(selected, network, check_nodes))
            raw = raw._replace(version=version, doubtful_inputs=network.doubtful_inputs())
        self._raw: RawResults = raw

    def results(self) -> RawResults:
        with_islands = self._raw.totals["with_islands"] + self._count_unreported_islands()
        with_violations = self._raw.totals.get("with_violations", 0) + self._count_unreported_violations()
        violated_generators = sum(output["state"] == "violated" for output in self._generators.values())
        return self._raw._replace(
            base_violations=self._raw.base_violations + violated_generators,
            totals=self._raw.totals | {"with_islands": with_islands, "with_violations": with_violations},
            case=self._case,
            effects=self._effects,
            lost_load=self._lost_load,
            device_names=self._base.state.devices.given_names,
        )

    def _count_unreported_islands(self) -> int:
        """Return the number of cases whose islands all keep running."""
        count = 0
        for index, record in enumerate(self._records or ()):
            if record.islands:
                case = self._raw.case(index)
                if not (case.get("island_count") or _has_failed(case)):
                    count += 1
        return count

    def _count_unreported_violations(self) -> int:
        """Return the number of cases whose only new or worse violations are those of generators."""
        count = 0
        for index, record in enumerate(self._records or ()):
            if record.generators and not self._raw.case(index).get("violations"):
                count += bool(self._case(index).get("violations"))
        return count

    def _record(self, case: Any) -> _Record:
        base = self._base
        is_outage = is_contingency(case)
        is_plain = isinstance(case, Case) and not case._actions
        if is_plain and not (self._balances or self._generators or (case._edges and base.has_side_effects)):
            return self._plain_record(translated(base, case), None, is_outage=is_outage)

        try:
            plan = self._planner.plan(case)
        except UnknownName:
            if not is_plain:
                raise
            return _Record(translated(base, case))  # The solver reports the unknown edge in the place of the case.

        topology = plan.topology
        if topology is None and self._balances and base.supply.bridges.is_bridge[plan.edge]:
            topology = after(base, as_case(base.state.devices, case))
        if topology is None:
            return self._plain_record(plan.document, plan.edge, is_outage=True)

        table = topology.contingency_table() if is_outage else topology.table
        document = plan.document
        if self._limits.differ:
            document = {"name": document["name"]} | difference(self._limits.table, table)
        return _Record(
            document,
            plan.edge,
            lost=self._losses.of_case(topology.supply),
            limits=self._limits.changes(table),
            balances=self._selection.balances(topology),
            islands=tuple(_island(topology, buses) for buses in topology.supply.running_islands(base.supply)),
            generators=island_outputs(topology),
        )

    def _plain_record(self, document: Document, edge: int | None, *, is_outage: bool) -> _Record:
        """Return the record of a case that changes no rating."""
        edits = self._limits.after_outage if is_outage else self._limits.without_outage
        return _Record(document | edits.document, edge, limits=edits.changes)

    def _record_at(self, index: int, case: Document) -> _Record:
        return self._records[index] if self._records else self._record(case["name"])

    def _case(self, index: int) -> Document:
        case = self._raw.case(index)
        if not (self._records or self._generators) or _has_failed(case):
            return case

        record = self._records[index] if self._records else _Record(case)
        generators = self._generators if record.generators is None else record.generators
        if self._is_counted and (generators or self._generators):
            case = with_island_violations(case, self._generators, generators)
        if self._balances:
            balances = record.balances or self._balances
            values = self._selection.outputs(case.get("values", []), balances, self._balances)
            case["values"] = [value | generators.get(value["name"], {}) for value in values]
        if record.islands:
            islands = [*case.get("islands", ()), *record.islands][:LISTED_ISLANDS]
            return case | {"islands": islands, "island_count": case.get("island_count", 0) + len(record.islands)}
        return case

    def _lost_load(self, index: int) -> float:
        """Return that of `_effects`, without the cost of the worst loading."""
        case = self._raw.case(index)
        if _has_failed(case) or not (self._records or case.get("island_count")):
            return 0.0
        record = self._record_at(index, case)
        return float(self._lost(record, case)[0, 0])

    def _effects(self, index: int) -> CaseEffects:
        start = index - index % BLOCK_CASES
        if start not in self._blocks:
            indices = range(self._raw.totals["cases"])
            self._blocks[start] = self._compute_effects(indices[start:][:BLOCK_CASES])
        return self._blocks[start].get(index, CaseEffects())

    def _compute_effects(self, indices: range) -> dict[int, CaseEffects]:
        cases = {}
        for index in indices:
            case = self._raw.case(index)
            if not _has_failed(case):
                cases[index] = case

        records = [self._record_at(index, case) for index, case in cases.items()]
        worst = self._worst_loadings(records, self._level)

        effects = {}
        for index, record, (loading, branch) in zip(cases, records, worst):
            load, generation = self._lost(record, cases[index])[:, 0].tolist()
            effects[index] = CaseEffects(loading, branch, load, generation)
        return effects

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
        return Flows(self._limits.table)

    @cached_property
    def _level(self) -> float:
        """A loading that some branch reaches in most cases."""
        loadings = np.sort(_loadings(self._flows.all([{}])[:, 0], self._limits.table.limits))
        return 0.99 * float(min(loadings[loadings > 0][-WATCHED_BRANCHES:], default=0))

    def _worst_loadings(self, records: list[_Record], level: float) -> list[tuple[Any, Any]]:
        """Return the highest loading in each case, and its branch. Start with the flows above the loading `level`."""
        case, edge, loadings = self._loadings_above(records, level)
        worst: list[tuple[Any, Any]] = [(None, None)] * len(records)
        for row in _largest_by_group(case, loadings):
            if loadings[row] >= level:
                worst[case[row]] = float(loadings[row]), self._base.table.names[edge[row]]

        missing = [index for index, (loading, _) in enumerate(worst) if loading is None]
        if level and missing:
            relieved = [records[index] for index in missing]
            for index, found in zip(missing, self._worst_loadings(relieved, 0)):
                worst[index] = found
        return worst

    def _loadings_above(self, records: list[_Record], level: float) -> tuple[Array, Array, Vector]:
        """Return the case, edge and loading of the flows that may reach the loading `level`."""
        table = self._limits.table
        thresholds = np.abs(table.limits).min(0)
        thresholds[np.isfinite(thresholds)] *= level
        for record in records:
            if record.limits is not None:
                rows, _ = record.limits
                thresholds[rows] = 0

        case, edge, flows, _ = self._flows.above([record.document for record in records], thresholds)

        limits = table.limits[:, edge]
        for index, record in enumerate(records):
            if record.limits is not None:
                rows, values = record.limits
                is_changed = (case == index) & np.isin(edge, rows)
                limits[:, is_changed] = values[:, np.searchsorted(rows, edge[is_changed])]
        return case, edge, _loadings(flows, limits)


def _by_label(
    report: str | Document, network: NetworkBackend, check_nodes: Callable[[Sequence[Any]], None]
) -> str | Document:
    """Replace the positions in a report by their labels in `network`, because a copy has other positions."""
    if isinstance(report, str) or "entries" not in report:
        return report
    check_nodes(report["entries"])
    labels = dict(enumerate(network.labels() or ()))
    return {"entries": [labels.get(node, node) for node in report["entries"]]}


def _check_has_angles(cases: list[Document]) -> None:
    if any(case.keys() & {"add_nodes", "remove_nodes"} for case in cases):
        detail = "report: angles are not available for a case that splits or joins buses"
        raise InvalidOption(detail, "invalid_request", "apply the case to copy.copy(grid), and read them")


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
    _, first_in_group = np.unique(groups[order], return_index=True)
    return order[first_in_group]
