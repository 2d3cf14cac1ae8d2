"""The devices of a pandapower net, in service or not, and their DC parameters."""

from __future__ import annotations

import copy
from collections.abc import Iterable, Iterator, Mapping
from functools import cached_property
from importlib import import_module
from itertools import repeat
from typing import Any, Literal, SupportsIndex, TypeAlias

import numpy as np

from weir._arrays import Array, Vector
from weir._errors import InvalidOption, InvalidSystem, UnknownName, warn
from weir._grid.columns import (
    POWER_SIGNS,
    device_ids,
    link_powers,
    read_buses,
    read_edges,
    read_injections,
    read_switches,
)
from weir._grid.input_names import InputNames
from weir._grid.parameters import UNSUPPORTED, branch_parameters
from weir._grid.validation import ASYMMETRIC, listing, reject, validate
from weir._live.names import Converted, unknown_name

TRANSFORMERS = ("trafo", "trafo3w")
BRANCHES = ("line", *TRANSFORMERS, "impedance")
SETTABLE = (*POWER_SIGNS, "dcline")
INJECTIONS = (*POWER_SIGNS, "ext_grid", *ASYMMETRIC, "motor", "ward", "xward", "dcline")
TABLES = ("bus", *BRANCHES, "switch", *INJECTIONS)

DeviceLike: TypeAlias = str | tuple[str, SupportsIndex | str]
"""``"line 3"``, a unique name, or a table with an index or a name."""
DevicesLike: TypeAlias = DeviceLike | Iterable[DeviceLike]
Slack: TypeAlias = Literal["single", "distributed"] | Mapping[Any, float]
"""What replaces lost power. A mapping has a weight for each of some devices."""


class Devices:
    """Columns of equal length for each kind of device. A bus is given by its row in `buses`.

    Attributes
    ----------
    buses
        The buses, followed by the star points of three-winding transformers.
    edges
        One row for each branch or winding, and for each bus coupler that has an impedance or `is_ideal`. The latter
        are edges only so that ratings can be checked. `weight` and `rating` are per circuit. `rating` has one row for
        each end, in MW at nominal voltage. The limit is a `share` of it, or a `contingency_share` after an outage.
    switches
        `edge` is the edge that a switch interrupts, or -1 for a coupler that joins `bus` and `other`.
    injections
        Each injects `factor * p` MW. `voltage` is its setpoint or NaN, and `angle` is finite for a slack.
        `limits` has its ``min_p_mw`` and ``max_p_mw``, with pandapower's sign.
        The rows with `is_link` are the from-ends of the HVDC links, followed by their to-ends.
    """

    def __init__(self, net: Any) -> None:
        _check_is_modeled(net)
        self.net = copy.deepcopy(net)
        self._problems = validate(self.net)

        parameters, shunts = branch_parameters(self.net, self._problems)
        self.buses = read_buses(self.net, shunts)
        self.edges = read_edges(self.net, parameters)
        self.edge_rows = {name: row for row, name in enumerate(self.edges.name)}
        self.switches = read_switches(self.net, self.edges)
        self.injections = read_injections(self.net)

    def terminal_powers(self, device: str, p_mw: Any) -> list[Any]:
        """Return `p` for each row of an injection with the setpoint `p_mw`."""
        table, index = device.split()
        return link_powers(self.net.dcline.loc[int(index)], p_mw) if table == "dcline" else [p_mw]

    def slack_weights(self, slack: Slack) -> Vector | None:
        """Return the weight of each injection in a distributed slack, or None for a single one."""
        injections = self.injections
        if isinstance(slack, Mapping):
            weights = np.zeros(len(injections.p))
            for device, weight in slack.items():
                _, rows = self.rows[self.find(device, (*POWER_SIGNS, "ext_grid"))]
                weights[rows] = weight
            return weights

        if slack == "single":
            return None
        if not injections.slack_weight[np.isinf(injections.angle)].any():
            hint = 'set it, as in net.gen["slack_weight"] = net.gen.max_p_mw, or pass slack={generator: weight}'
            raise InvalidOption("slack: no generator has a slack_weight", "invalid_request", hint)
        return np.asarray(injections.slack_weight)

    @cached_property
    def can_balance_island(self) -> Array:
        """For each injection, whether it is a ``gen`` with ``slack=True`` beside an external grid.

        In a net without external grids, such a generator stands for the rest of the system instead.
        """
        is_generator = np.array([device.startswith("gen ") for device in self.injections.device], bool)
        return np.asarray(is_generator & np.isfinite(self.injections.angle) & bool(len(self.net.ext_grid)))

    @cached_property
    def rows(self) -> dict[str, tuple[str, list[int]]]:
        """The kind and the rows of each device. A coupler with an impedance counts as a switch."""
        rows: dict[str, tuple[str, list[int]]] = {}
        for kind in ("buses", "switches", "edges", "injections"):
            for row, device in enumerate(getattr(self, kind).device):
                own_kind, own_rows = rows.setdefault(device, (kind, []))
                if own_kind == kind:
                    own_rows.append(row)
        return rows

    @cached_property
    def names(self) -> dict[str, Any]:
        """The `name` of each device."""
        names: dict[str, Any] = {}
        for kind in TABLES:
            table = self.net[kind]
            names.update(zip(device_ids(kind, table), table.get("name", repeat(None))))
        return names

    @cached_property
    def given_names(self) -> dict[str, str]:
        """The names that are text, of devices and of their windings."""
        names = {device: name for device, name in self.names.items() if isinstance(name, str) and name}
        windings = self.edges.element == "trafo3w"
        for device, edge in zip(self.edges.device[windings], self.edges.name[windings]):
            if device in names:
                names[edge] = names[device] + edge.removeprefix(device)
        return names

    @cached_property
    def inputs(self) -> InputNames:
        return InputNames(self.injections, self.switches, self.edges, self.given_names)

    @cached_property
    def _by_name(self) -> dict[str, list[str]]:
        devices: dict[str, list[str]] = {}
        for device, name in self.names.items():
            if isinstance(name, str | int) and name != "":
                devices.setdefault(str(name), []).append(device)
        return devices

    def lookup(self, item: Any, tables: tuple[str, ...] = TABLES) -> str | None:
        """Return the device in `tables` that `item` refers to, in the form ``"line 3"``, if there is one."""
        if is_device_pair(item):
            table, key = item
            is_name = isinstance(key, str) and not isinstance(key, Converted)
            exact = "" if is_name else f"{table} {key}"
            name = key if is_name else ""
            tables = (table,) if table in tables else ()
        elif isinstance(item, str):
            name = str(item)
            exact = name
        else:
            return None

        candidates = [exact] if exact in self.rows else self._by_name.get(name, [])
        found = [device for device in candidates if device.split()[0] in tables]
        if len(found) > 1:
            hint = "use the table and the index, or the pair (table, name)"
            raise UnknownName(f"`{name}` is the name of several devices: {listing(found)}", "unknown_name", hint)
        return found[0] if found else None

    def find(self, item: Any, tables: tuple[str, ...] = TABLES) -> str:
        """Like `lookup`, but raise :class:`UnknownName`."""
        device = self.lookup(item, tables)
        if device is None:
            raise self._unknown_device(item, tables)
        return device

    def _unknown_device(self, item: Any, tables: tuple[str, ...]) -> UnknownName:
        expected = 'an existing device, such as "line 3"' if tables == TABLES else f"a {' or '.join(tables)}"
        if not isinstance(item, str | tuple):
            return UnknownName(f"expected {expected}, found {item!r}", "unknown_name", "give its table and index")
        if not is_device_pair(item):
            return unknown_name(expected, str(item), self._known_names(tables))

        table = item[0]
        key = item[1]
        if f"{table} {key}" in self.rows and table in tables:
            hint = "give an index as an integer, as in frame.rename(columns=int)"
            return UnknownName(f"no {table} has the name `{key}`", "unknown_name", hint)
        return unknown_name(expected, f"{table} {key}", self._known_names(tables))

    def _known_names(self, tables: tuple[str, ...]) -> Iterator[str]:
        """Iterate over the devices in `tables` and their names."""
        for device, name in self.names.items():
            if device.split()[0] in tables:
                yield device
                if name:
                    yield str(name)

    def find_valid(self, item: Any) -> str:
        """Like `find`, but raise :class:`InvalidSystem` for a device with invalid data."""
        device = self.find(item)
        if device in self._problems:
            reject([(device, self._problems[device])])
        return device


def is_device_pair(item: Any) -> bool:
    return isinstance(item, tuple) and len(item) == 2 and isinstance(item[0], str) and item[0] in TABLES


def _check_is_modeled(net: Any) -> None:
    """Reject a net whose flows would be wrong."""
    if not isinstance(net, import_module("pandapower").pandapowerNet):
        found = type(net).__name__
        raise TypeError(f"net: expected a pandapowerNet, found {found}; read a file with pandapower.from_json(path)")

    if unsupported := _list_in_service(net, UNSUPPORTED):
        hint = "take them out of service, or replace them by dcline or impedance elements"
        raise InvalidSystem(f"these elements are not modeled: {unsupported}", "invalid_system", hint)
    _check_controllers(net)


def _check_controllers(net: Any) -> None:
    """Reject the controllers in service, except those that move taps to hold a voltage, which converters add."""
    controllers = net.controller[net.controller.in_service.astype(bool)]
    if not len(controllers):
        return

    control = import_module("pandapower.control")
    holds_voltage = [
        type(item) in (control.DiscreteTapControl, control.ContinuousTapControl) for item in controllers.object
    ]
    others = device_ids("controller", controllers[~np.array(holds_voltage)])
    if len(others):
        hint = "apply them with pandapower.runpp(net, run_control=True), then set net.controller.in_service = False"
        raise InvalidSystem(f"these controllers are not modeled: {listing(others)}", "invalid_system", hint)
    names = listing(device_ids("controller", controllers))
    warn(f"the DC model has no voltages, so these controllers do not move their taps: {names}")


def _list_in_service(net: Any, tables: tuple[str, ...]) -> str:
    listings = []
    for kind in tables:
        table = net.get(kind, ())
        if not len(table):
            continue
        in_service = table[table.in_service.astype(bool)]
        if len(in_service):
            listings.append(listing(device_ids(kind, in_service)))
    return "; ".join(listings)
