"""The translation of cases into updates for the solver."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable
from typing import Any, NamedTuple, TypeAlias

import numpy as np

from weir._arrays import Vector
from weir._errors import InvalidOption
from weir._grid.actions import Action, as_devices
from weir._grid.devices import Devices, DevicesLike
from weir._grid.names import edge_name, edge_row, supplied_bus
from weir._grid.readings import without_inputs
from weir._grid.state import State
from weir._grid.supply import Redispatch, Supply
from weir._grid.table import difference
from weir._grid.topology import Topology
from weir._live.outputs import Document
from weir._live.what_if import Case

CaseLike: TypeAlias = Case | DevicesLike
"""A case, or the devices that fail in it."""
CasesLike: TypeAlias = CaseLike | Iterable[CaseLike]
"""One or several cases, or ``"each_edge"``."""


class Plan(NamedTuple):
    """A case for the solver. Most outages of a single `edge` need no `topology`, which takes O(n) to compute."""

    document: Document
    edge: int | None = None
    topology: Topology | None = None
    shares: Vector | None = None
    """What each node in the ``delta_costs`` of `document` takes over, per MW that `edge` has carried."""


def as_cases(base: Topology, cases: CasesLike) -> list[Any]:
    """Return a list of devices, lists of devices and :class:`Case` objects."""
    if isinstance(cases, str) and cases == "each_edge":
        edges = base.state.devices.edges
        return list(dict.fromkeys(edges.device[(base.table.weight != 0) & ~edges.is_ideal]))
    devices = base.state.devices
    return [without_inputs(devices, case) if isinstance(case, Case) else case for case in as_devices(cases)]


def as_case(devices: Devices, case: CaseLike) -> Case:
    if isinstance(case, Case):
        return without_inputs(devices, case)
    if isinstance(case, str) and case in devices.edge_rows and case not in devices.rows:
        return Case(case).set_edge(case, weight=0)  # One winding.
    listed = [devices.find(device) for device in as_devices(case)]
    return Case(" + ".join(listed)).outage(listed)


def is_contingency(case: CaseLike) -> bool:
    """Return whether a case takes anything out of service or opens a switch, so that the N-1 limits apply."""
    if not isinstance(case, Case):
        return True
    for method, calls, _, _ in case._actions:
        if method is State.outage or (method is State.set_switch and not all(is_closed for _, is_closed in calls)):
            return True
    return any(update.get("weight") == 0 for update in case._edges.values())


class Planner:
    """Translates the cases of one `base`."""

    def __init__(self, base: Topology) -> None:
        self._base = base
        self._devices = base.state.devices
        is_simple = base.state.circuits == 1
        if base.has_side_effects:
            bridges = base.supply.bridges
            splits_island = bridges.is_bridge & base.supply.is_islanded[self._devices.edges.ends[0]]
            is_simple &= ~(bridges.has_link | bridges.has_slack | splits_island)
        self.is_simple: list[bool] = is_simple.tolist()
        """For each edge, whether its outage with a single slack changes only its weight, to 0."""

    def plan(self, case: Any) -> Plan:
        edge = self._devices.edge_rows.get(case) if isinstance(case, str) else None
        if edge is not None and self.is_simple[edge]:
            return self._outage(case, edge)

        case = as_case(self._devices, case)
        if case._count() == 1 and (plan := self._single_outage(case)):
            return plan

        topology = after(self._base, case)
        return Plan({"name": case.name} | difference(self._base.table, topology.table), topology=topology)

    def _outage(self, name: str | None, edge: int) -> Plan:
        return Plan({"name": name, "edge_updates": [{"edge": self._devices.edges.name[edge], "weight": 0.0}]}, edge)

    def _single_outage(self, case: Case) -> Plan | None:
        match case._actions:
            case [Action(State.outage, [(device, _)], slack)]:
                edge = self._devices.edge_rows.get(self._devices.find(device))
            case _:
                return None
        if edge is None or not self.is_simple[edge]:
            return None

        weights = self._devices.slack_weights(slack)
        supply = self._base.supply
        if weights is None or not supply.bridges.is_bridge[edge]:
            return self._outage(case.name, edge)

        island = np.where(supply.bridges.is_behind(edge), 0, -1)
        keeps_running = supply.bridges.has_slack[edge] or supply.island_references(island, weights).any()
        return None if keeps_running else self._shared_outage(case.name, edge, weights)

    def _shared_outage(self, name: str | None, bridge: int, weights: Vector) -> Plan:
        """Plan the outage of a `bridge`. The rest of its area replaces its flow, in proportion to `weights`."""
        base = self._base
        supply = base.supply
        buses = self._devices.injections.bus
        from_bus = self._devices.edges.ends[0, bridge]
        is_cut = supply.bridges.is_behind(bridge)
        is_remaining = (supply.area == supply.area[from_bus]) & ~is_cut

        rows = np.flatnonzero(weights * supply.is_running * is_remaining[buses])
        fractions = weights[rows] / weights[rows].sum()
        labels = base.table.labels[base.node[buses[rows]]]

        export = base.table.b[np.unique(base.node[is_cut])].sum()
        costs = {"indices": labels.tolist(), "values": (export * fractions).tolist()}
        document = self._outage(name, bridge).document | {"delta_costs": costs}
        return Plan(document, bridge, shares=fractions if is_cut[from_bus] else -fractions)


def translated(base: Topology, case: Case) -> Document:
    """Return a case without devices or side effects, which needs only its names translated."""
    plain = Case(case.name)
    for key, update in case._edges.items():
        plain._edges[key] = update | {"edge": edge_name(base, key, update.get("weight"))}
    for bus, value, is_assigned in _bus_edits(base, case):
        edit = plain.set if is_assigned else plain.add
        edit(base.table.labels[base.node[bus]], value)
    return plain._document()


def changed(state: State, actions: list[Action]) -> State:
    state = state.copy()
    for method, calls, slack, _ in actions:
        weights = state.devices.slack_weights(slack)
        before = state if weights is None else state.copy()
        for arguments in calls:
            method(state, *arguments)
        if weights is not None:
            _add_redispatch(before, state, weights)
        _revise_redispatches(state)
    return state


def _add_redispatch(before: State, state: State, weights: Vector) -> None:
    """Record the outage that has led from `before` to `state`, and give a slack to each island that keeps running."""
    redispatch = Redispatch.between(before, state, weights)
    references = redispatch.new_references()
    if references.any():
        state.references |= references
        redispatch = Redispatch.between(before, state, weights)
    state.redispatches.append(redispatch)


def with_edges(topology: Topology, updates: list[Document]) -> State:
    """Return the state after direct `updates` of edges."""
    state = topology.state.copy()
    for update in updates:
        edge = edge_row(topology, update)
        if "weight" in update:
            state.weight[edge] = update["weight"] / state.circuits[edge]
        state.shift[edge] = update.get("shift", state.shift[edge])
        state.offset[edge] = update.get("offset", state.offset[edge])
    _revise_redispatches(state)
    return state


def _revise_redispatches(state: State) -> None:
    """End the replacement of whatever is supplied again, and release the references that have another slack."""
    if state.references.any():
        supply = Supply(state)
        state.references &= supply.is_reference | ~supply.is_running

    remaining = (redispatch.including(state) for redispatch in state.redispatches)
    state.redispatches = list(filter(Redispatch.has_effect, remaining))


def after(base: Topology, case: Case) -> Topology:
    """Return the topology in a case. Devices change first, then edges, and then the injections at buses."""
    topology = base
    if case._actions:
        topology = Topology(changed(base.state, case._actions), base)
    if case._edges:
        topology = Topology(with_edges(topology, list(case._edges.values())), base)
    if edits := _bus_edits(topology, case):
        state = topology.state.copy()
        injected = topology.injected(topology.power)[:, 0]
        for bus, value, is_assigned in edits:
            state.added[bus] += value - is_assigned * injected[topology.node[bus]]
        topology = Topology(state, base)
    return topology


def _bus_edits(topology: Topology, case: Case) -> list[tuple[int, float, bool]]:
    """Return the bus and the value of each edit of `b`, and whether it is an assignment."""
    edits = []
    for position, value in (case._added | case._assigned).items():
        bus = topology.state.devices.find(position if len(position) == 2 else position[0], ("bus",))
        edits.append((supplied_bus(topology, bus), value, position in case._assigned))

    uses = Counter(topology.node[bus] for bus, _, _ in edits)
    if any(is_assigned and uses[topology.node[bus]] > 1 for bus, _, is_assigned in edits):
        raise InvalidOption("a case sets a node and also edits it by another name", "invalid_request", "use one name")
    return edits
