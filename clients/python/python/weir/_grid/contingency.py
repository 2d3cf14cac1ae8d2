"""Changes of devices, and their translation into what-if cases."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator, Mapping
from typing import Any, NamedTuple, TypeVar

import numpy as np
from weir._errors import InvalidOption, InvalidSystem
from weir._grid.devices import BRANCHES, Devices, is_device_pair
from weir._grid.state import State, Topology
from weir._grid.table import difference
from weir._names import aligned, as_list, per_item, reject_mapping, unknown_name
from weir._outputs import Document
from weir._what_if import Case

Self = TypeVar("Self", bound="DeviceMethods")
Action = tuple[Any, ...]
"""A method of `State`, a device, and further arguments."""


def as_devices(items: Any) -> list[Any]:
    reject_mapping(items, "devices")
    return [items] if is_device_pair(items) else as_list(items)


class DeviceMethods:
    """A base class of :class:`Grid`, which applies each call atomically, and of :class:`Contingency`."""

    def _act(self: Self, actions: list[Action]) -> Self:
        raise NotImplementedError

    def outage(self: Self, devices: Any, *, slack: Any = "single", all_circuits: bool = False) -> Self:
        """Take devices out of service.

        Parameters
        ----------
        devices : str, tuple, or list of these
            Buses, branches, generators or loads: ``"line 3"``, ``("line", 3)``, or a unique ``name``.
        slack : "single", "distributed" or dict, optional
            What replaces the power of the listed generators and loads: the slack buses (the default), the generators
            and external grids in proportion to their ``slack_weight``, or the devices in a dict in proportion to its
            values. Their power limits are not enforced.
        all_circuits : bool, optional
            Whether a branch with ``parallel > 1`` loses all of its circuits. By default it loses one.
        """
        if isinstance(slack, Mapping):
            slack = dict(zip(slack, weights := per_item(list(slack.values()), len(slack), "slack")))
            is_valid = any(weights) and min(weights) >= 0
        else:
            is_valid = isinstance(slack, str) and slack in ("single", "distributed")
        if not is_valid:
            detail = f'slack: expected "single", "distributed" or a dict of positive weights, found {slack!r}'
            raise InvalidOption(detail, "invalid_request")
        return self._act([(State.outage, device, slack, all_circuits) for device in as_devices(devices)])

    def restore(self: Self, devices: Any) -> Self:
        """Put devices in service, with all of their circuits. Their switches do not change."""
        return self._act([(State.restore, device) for device in as_devices(devices)])

    def open_switch(self: Self, switches: Any) -> Self:
        """Open switches or bus couplers."""
        return self._act([(State.set_switch, switch, False) for switch in as_devices(switches)])

    def close_switch(self: Self, switches: Any) -> Self:
        """Close switches or bus couplers."""
        return self._act([(State.set_switch, switch, True) for switch in as_devices(switches)])

    def set_power(self: Self, devices: Any, p_mw: Any) -> Self:
        """Set ``p_mw`` of loads, generators, static generators or storage units, with pandapower's sign and scaling.

        A device's share of a distributed outage is added to this value, until the lost device is restored.
        """
        listed = as_devices(devices)
        values = per_item(aligned(p_mw, listed, "p_mw"), len(listed), "p_mw")
        return self._act([(State.set_power, *pair) for pair in zip(listed, values)])


class Contingency(DeviceMethods, Case):
    """A :class:`Case` for a :class:`Grid` that can also change devices. Calls can be chained.

    Parameters
    ----------
    name : str, optional
        The name of the case in the results.

    Examples
    --------
    >>> import weir
    >>> weir.Contingency("tower").outage(["line 3", "line 4"]).close_switch("switch 0")
    <weir.Contingency 'tower' with 3 changes>
    """

    def __init__(self, name: str | None = None) -> None:
        super().__init__(name)
        self._actions: list[Action] = []

    def _act(self, actions: list[Action]) -> Contingency:
        self._actions += actions
        return self

    def _count(self) -> int:
        return super()._count() + len(self._actions)

    def _document(self) -> Document:
        raise InvalidOption("a Contingency needs a grid", "invalid_request", "open it with weir.from_pandapower")


class Plan(NamedTuple):
    """A case for the solver. The outage of a single `edge` needs no `topology`, which takes O(n) to compute."""

    document: Document
    edge: int | None
    topology: Topology | None


def as_cases(base: Topology, cases: Any) -> list[Any]:
    """Return a list of devices, lists of devices and :class:`Case` objects."""
    if isinstance(cases, str) and cases == "each_edge":
        return list(dict.fromkeys(base.state.devices.edges.device[base.table.weight != 0]))
    return as_devices(cases)


def as_case(devices: Devices, case: Any) -> Case:
    if isinstance(case, Case):
        return case
    listed = [devices.find(device) for device in as_devices(case)]
    return Contingency(" + ".join(listed)).outage(listed)


def plans(base: Topology, cases: list[Any]) -> Iterator[Plan]:
    devices, is_single = base.state.devices, (base.state.circuits == 1).tolist()
    for case in cases:
        name = device = case
        if not (isinstance(case, str) and case in devices.edge_rows):
            case = as_case(devices, case)
            actions = case._actions if isinstance(case, Contingency) and case._count() == 1 else []
            name, device = case.name, devices.find(actions[0][1]) if actions and actions[0][0] is State.outage else None
        if (edge := devices.edge_rows.get(device)) is not None and is_single[edge]:
            yield Plan({"name": name, "edge_updates": [{"edge": device, "weight": 0.0}]}, edge, None)
        else:
            topology = after(base, as_case(devices, case))
            yield Plan({"name": name} | difference(base.table, topology.table), None, topology)


def documents(base: Topology, cases: list[Any]) -> list[Document]:
    """Return the cases for the solver. One without devices needs only its names translated."""
    planned = plans(base, [case for case in cases if type(case) is not Case])
    return [_translated(base, case) if type(case) is Case else next(planned).document for case in cases]


def _translated(base: Topology, case: Case) -> Document:
    plain = Case(case.name)
    plain._edges = {key: it | {"edge": edge_name(base, key, it.get("weight"))} for key, it in case._edges.items()}
    for bus, value, is_assigned in _bus_edits(base, case):
        (plain.set if is_assigned else plain.add)(base.table.labels[base.node[bus]], value)
    return plain._document()


def changed(state: State, actions: list[Action]) -> State:
    state = state.copy()
    for method, *arguments in actions:
        method(state, *arguments)
    return state


def after(base: Topology, case: Case) -> Topology:
    """Return the topology in a case. Its changes of devices precede its other edits."""
    topology = Topology(changed(base.state, getattr(case, "_actions", [])), base)
    if not Case._count(case):
        return topology
    state = topology.state.copy()
    for update in case._edges.values():
        name = edge_name(topology, update["edge"], update.get("weight"))
        if (edge := state.devices.edge_rows.get(name)) is None:
            raise unknown_name("the name of a branch", name, state.devices.edge_rows)
        if "weight" in update:
            state.weight[edge] = update["weight"] / state.circuits[edge]
        state.offset[edge] = update.get("offset", state.offset[edge])
    for bus, value, is_assigned in _bus_edits(topology, case):
        state.added[bus] += value - is_assigned * topology.table.b[topology.node[bus]]
    return Topology(state, base)


def _bus_edits(topology: Topology, case: Case) -> list[tuple[int, float, bool]]:
    """Return the bus and the value of each edit of `b`, and whether it is an assignment."""
    edits = []
    for position, value in (case._added | case._assigned).items():
        bus = topology.state.devices.find(position if len(position) == 2 else position[0], ("bus",))
        edits.append((supplied_bus(topology, bus), value, position in case._assigned))
    uses = Counter(topology.node[edit[0]] for edit in edits)
    if any(is_assigned and uses[topology.node[bus]] > 1 for bus, _, is_assigned in edits):
        raise InvalidOption("a case sets a node and also edits it by another name", "invalid_request", "use one name")
    return edits


def supplied_bus(topology: Topology, bus: str) -> int:
    """Return the row of a bus that has a node."""
    (row,) = topology.state.devices.rows[bus][1]
    if topology.node[row] < 0:
        raise InvalidSystem(f"`{bus}` is not supplied", "invalid_system", "connect it with restore or close_switch")
    return row


def node_label(topology: Topology, item: Any) -> Any:
    """Return the label of the node of a bus. What is no device is returned unchanged."""
    devices = topology.state.devices
    if bus := devices.lookup(item, ("bus",)):
        return topology.table.labels[topology.node[supplied_bus(topology, bus)]]
    if (other := devices.lookup(item)) and devices.rows[other][0] != "buses":
        hint = "change a load or a generator with set_power"
        raise InvalidSystem(f"expected a bus, found `{other}`", "invalid_system", hint)
    return item


def edge_name(topology: Topology, item: Any, weight: float | None = None) -> Any:
    """Return the name of the edge of a branch or a switch, which must be able to take a new `weight`."""
    devices = topology.state.devices
    if item not in devices.edge_rows:
        if (device := devices.lookup(item, (*BRANCHES, "switch")) or devices.lookup(item)) is None:
            return tuple(node_label(topology, end) for end in item) if isinstance(item, tuple) else item
        kind, rows = devices.rows[device]
        edges = devices.switches.edge[rows] if kind == "switches" else np.array(rows if kind == "edges" else [-1])
        if len(edges) > 1 or edges[0] < 0:
            hint = f'name a winding, as in "{device} hv", or use outage' if len(edges) > 1 else "use outage"
            raise InvalidSystem(f"`{device}` is not a single branch with a flow", "invalid_system", hint)
        item = devices.edges.name[edges[0]]
    if weight and not topology.is_active[devices.edge_rows[item]]:
        detail = f"`{item}` is out of service, behind an open switch or not supplied"
        raise InvalidSystem(detail, "invalid_system", "connect it with restore or close_switch")
    return item
