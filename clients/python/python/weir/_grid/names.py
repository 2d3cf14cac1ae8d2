"""The nodes and edges to which devices refer, and the names of devices in results."""

from __future__ import annotations

from collections.abc import Callable, Generator, Iterable, Sequence
from contextlib import closing
from typing import Any

from weir._arrays import Array
from weir._errors import InvalidOption, InvalidSystem
from weir._grid.devices import BRANCHES, Devices
from weir._grid.topology import Topology
from weir._live.names import unknown_name
from weir._live.network import NetworkBackend
from weir._live.numbered import AmbiguousNumbers, ambiguous_number
from weir._live.outputs import Document, OutputValues, WatchSource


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

    other = devices.lookup(item)
    if other and devices.rows[other][0] != "buses":
        hint = "change a load or a generator with set_power"
        raise InvalidSystem(f"expected a bus, found `{other}`", "invalid_system", hint)
    return item


def bus_numbers(topology: Topology, labels: Iterable[str]) -> AmbiguousNumbers:
    """Return the indices of ``net.bus`` that differ from the position of their node among the solver's `labels`."""
    devices = topology.state.devices
    positions = {label: position for position, label in enumerate(labels)}
    numbers = AmbiguousNumbers("node", [])
    for number, bus, node in zip(devices.net.bus.index.tolist(), devices.buses.device, topology.node.tolist()):
        numbers.record(number, bus, positions.get(topology.table.labels[node]) if node >= 0 else None)
    return numbers


def edge_name(topology: Topology, item: Any, weight: float | None = None) -> Any:
    """Return the name of the edge of a branch or a switch, which must be able to take a new `weight`."""
    devices = topology.state.devices
    if isinstance(item, int) and devices.edge_rows.get(f"line {item}", item) != item:
        raise ambiguous_number("edge", item, f"line {item}")
    if isinstance(item, int) and item < len(devices.edge_rows):
        item = devices.edges.name[item]  # The solver's order changes when buses split.

    if item not in devices.edge_rows:
        device = devices.lookup(item, (*BRANCHES, "switch")) or devices.lookup(item)
        if device is None:
            return tuple(node_label(topology, end) for end in item) if isinstance(item, tuple) else item
        item = devices.edges.name[_only_edge(devices, device)]

    if weight and not topology.is_active[devices.edge_rows[item]]:
        detail = f"`{item}` is out of service, behind an open switch or not supplied"
        raise InvalidSystem(detail, "invalid_system", "connect it with restore or close_switch")
    return item


def _only_edge(devices: Devices, device: str) -> int:
    """Return the row of the edge of a branch or a switch, or raise an error if `device` has none or several."""
    kind, rows = devices.rows[device]
    if kind == "edges" and len(rows) == 1:
        return rows[0]
    if kind == "switches" and devices.switches.edge[rows[0]] >= 0:
        return int(devices.switches.edge[rows[0]])

    hints = {"edges": f'name a winding, as in "{device} hv", or use outage', "buses": "use entries or outage"}
    hint = hints.get(kind, "read its power with outputs or what_if, or switch it with outage")
    raise InvalidSystem(f"`{device}` is not a single branch with a flow", "invalid_system", hint)


def edge_row(topology: Topology, update: Document) -> int:
    """Return the row of the edge in an item of ``edge_updates``."""
    rows = topology.state.devices.edge_rows
    name = edge_name(topology, update["edge"], update.get("weight"))

    if isinstance(name, tuple):
        sources, targets = topology.table.ends
        found = topology.table.names[(sources == name[0]) & (targets == name[1])]
        if not len(found) and not update.keys() & {"shift", "offset"}:
            found = topology.table.names[(sources == name[1]) & (targets == name[0])]
        if len(found) == 1:
            name = edge_name(topology, found[0], update.get("weight"))

    if name not in rows:
        raise unknown_name("the name or the ends of one branch", name, rows)
    return rows[name]


class ByDevice:
    """A :class:`NetworkBackend` that also accepts devices in place of labels and names.

    `check_nodes` raises an error for a list of nodes with an integer that could be a bus or a position.
    """

    def __init__(
        self, network: NetworkBackend, topology: Topology, check_nodes: Callable[[Sequence[Any]], None]
    ) -> None:
        self._network = network
        self._topology = topology
        self._check_nodes = check_nodes

    def __getattr__(self, name: str) -> Any:
        return getattr(self._network, name)

    def _edges(self, ids: Any) -> Any:
        return [edge_name(self._topology, item) for item in ids] if isinstance(ids, list) else ids

    def _nodes(self, ids: list[Any]) -> list[Any]:
        self._check_nodes(ids)
        return [node_label(self._topology, item) for item in ids]

    def locate(self, ids: list[Any]) -> Array:
        return self._network.locate(self._nodes(ids))

    def edit(self, document: Document) -> None:
        if document.keys() - {"edge_updates", "limits", "outputs"}:
            hint = "use outage, or edit the net and call update(net)"
            raise InvalidOption(
                "the nodes, edges and inputs of a grid follow from its devices", "invalid_request", hint
            )
        for output in document.get("outputs", ()):
            self._check_nodes(output["indices"])
        for field, key in (("edge_updates", "edge"), ("limits", "output")):
            for item in document.get(field, ()):
                item[key] = edge_name(self._topology, item[key], item.get("weight"))
        self._network.edit(document)

    def outputs(self, ids: Any) -> Any:
        values = self._network.outputs(self._edges(ids))
        values._device_names = self._topology.state.devices.given_names
        return values

    def sensitivities(self, output: Any, largest: int) -> Document:
        result = self._network.sensitivities(edge_name(self._topology, output), largest)
        return result | {"device_names": self._topology.state.devices.given_names}

    def watch(self, names: Any, dead_band: float) -> Any:
        return _NamedWatch(self._network.watch(self._edges(names), dead_band), self._topology.state.devices)

    def what_if(self, cases: Any, report: Any) -> Any:
        if isinstance(report, dict):
            report = {kind: self._nodes(ids) if kind == "entries" else self._edges(ids) for kind, ids in report.items()}
        return self._network.what_if(cases, report)


class _NamedWatch:
    def __init__(self, source: WatchSource[OutputValues], devices: Devices) -> None:
        self._source = source
        self._devices = devices

    def states(self) -> Generator[OutputValues]:
        with closing(self._source.states()) as states:
            for values in states:
                values._device_names = self._devices.given_names
                yield values

    def stop(self) -> None:
        self._source.stop()
