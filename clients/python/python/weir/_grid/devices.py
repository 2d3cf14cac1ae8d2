"""The devices of a pandapower net, in service or not, and their DC parameters."""

from __future__ import annotations

import copy
import math
from collections.abc import Mapping
from functools import cached_property
from importlib import import_module
from itertools import chain, repeat
from types import SimpleNamespace
from typing import Any

import numpy as np

from weir._arrays import Array, Vector
from weir._errors import InvalidOption, InvalidSystem, UnknownName, warn
from weir._grid.parameters import IGNORED, UNSUPPORTED, branch_parameters, impedance_couplers
from weir._grid.validation import numbers, reject, validate
from weir._live.names import Converted, unknown_name

TRANSFORMERS = ("trafo", "trafo3w")
BRANCHES = ("line", *TRANSFORMERS, "impedance")
POWER_SIGNS = {"gen": 1, "sgen": 1, "load": -1, "storage": -1}
"""The tables with `p_mw` and `scaling`, and their sign as injections."""
SETTABLE = (*POWER_SIGNS, "dcline")
INJECTIONS = (*POWER_SIGNS, "ext_grid", "motor", "ward", "xward", "dcline")
TABLES = ("bus", *BRANCHES, "switch", *INJECTIONS)
SWITCHED = {"l": "line", "t": "trafo", "t3": "trafo3w", "b": "switch"}
ROOT_3 = math.sqrt(3)


class Devices:
    """Columns of equal length for each kind of device. A bus is given by its row in `buses`.

    Attributes
    ----------
    buses
        The buses, followed by the star points of three-winding transformers.
    edges
        One row for each branch or winding, and for each bus coupler that has an impedance. `weight` and `rating` are
        per circuit. `rating` has one row for each end, in MW at nominal voltage.
    switches
        `edge` is the edge that a switch interrupts, or -1 for an ideal coupler between `bus` and `other`.
    injections
        Each injects `factor * p` MW. `voltage` is its setpoint or NaN, and `angle` is finite for a slack.
        The rows with `is_link` are the from-ends of the HVDC links, followed by their to-ends.
    """

    def __init__(self, net: Any) -> None:
        if not isinstance(net, import_module("pandapower").pandapowerNet):
            found = type(net).__name__
            raise TypeError(
                f"net: expected a pandapowerNet, found {found}; read a file with pandapower.from_json(path)"
            )
        if listed := _in_service(net, UNSUPPORTED):
            hint = "take them out of service, or replace them by dcline or impedance elements"
            raise InvalidSystem(f"these elements are not modeled: {listed}", "invalid_system", hint)
        if listed := _in_service(net, IGNORED):
            warn(f"these elements are not modeled, and are ignored as in rundcpp: {listed}")
        if tables := [it for it in BRANCHES if numbers(net[it], "max_loading_percent_nminus1", 0).any()]:
            warn(f"max_loading_percent_nminus1 of {listing(tables)} is ignored; copy it to max_loading_percent")
        self.net = net = copy.deepcopy(net)
        self._problems = validate(net)
        parameters, shunts = branch_parameters(net, self._problems)
        self.buses = _stack(
            {"device": _names("bus", net.bus), "on": net.bus.in_service, "shunt": shunts},
            {"device": _names("trafo3w", net.trafo3w) + " star", "on": True, "shunt": 0.0},
        )
        self.edges = self._read_edges(parameters)
        self.edge_rows = {name: row for row, name in enumerate(self.edges.name)}
        self.switches, self.injections = self._read_switches(), self._read_injections()

    def _rows(self, buses: Any) -> Array:
        return np.asarray(self.net.bus.index.get_indexer(buses))

    def _kv(self, buses: Any) -> Vector:
        return np.asarray(self.net.bus.vn_kv.to_numpy(float)[self._rows(buses)])

    def _read_edges(self, parameters: dict[str, Array]) -> Any:
        net, kv, parts = self.net, self._kv, []

        def add(kind: str, table: Any, ends: list[Array], rating: list[Any], winding: str = "") -> None:
            count, names = len(table), _names(kind, table)
            (weight, shift), parameters[kind] = np.split(parameters.get(kind, np.empty((2, 0))), [count], 1)
            circuits = numbers(table, "parallel", 1) if kind in ("line", "trafo") else 1.0
            rating = [np.where(np.asarray(it, float) > 0, it * numbers(table, "df", 1), np.inf) for it in rating]
            parts.append(
                {"device": names, "name": names + winding, "element": kind, "index": table.index}
                | {"on": table.get("in_service", True), "ends": ends, "weight": weight, "shift": shift}
                | {"circuits": circuits, "rating": rating, "share": numbers(table, "max_loading_percent", 100) / 100}
            )

        ends = net.line.from_bus, net.line.to_bus
        current = numbers(net.line, "max_i_ka")
        add("line", net.line, [*map(self._rows, ends)], [ROOT_3 * kv(end) * current for end in ends])
        ends, nominal = (net.trafo.hv_bus, net.trafo.lv_bus), (net.trafo.vn_hv_kv, net.trafo.vn_lv_kv)
        add("trafo", net.trafo, [*map(self._rows, ends)], [net.trafo.sn_mva * kv(e) / v for e, v in zip(ends, nominal)])
        stars = len(net.bus) + np.arange(len(net.trafo3w))
        for side, order in (("hv", 1), ("mv", -1), ("lv", -1)):
            bus, power, voltage = (net.trafo3w[column.format(side)] for column in ("{}_bus", "sn_{}_mva", "vn_{}_kv"))
            rating = [power * kv(bus) / voltage, np.inf][::order]
            add("trafo3w", net.trafo3w, [self._rows(bus), stars][::order], rating, f" {side}")
        add(
            "impedance", net.impedance, [*map(self._rows, (net.impedance.from_bus, net.impedance.to_bus))], [np.inf] * 2
        )
        couplers = impedance_couplers(net)
        ends = couplers.bus, couplers.element
        add(
            "switch", couplers, [*map(self._rows, ends)], [ROOT_3 * kv(e) * numbers(couplers, "in_ka", 0) for e in ends]
        )
        return _stack(*parts)

    def _read_switches(self) -> Any:
        table, edges = self.net.switch, self.edges
        buses, names = self._rows(table.bus), _names("switch", table)
        terminals = {
            it: row for end in edges.ends.tolist() if len(table) for row, it in enumerate(zip(edges.device, end))
        }
        is_coupler = (table.et == "b").to_numpy()
        targets = np.where(
            is_coupler, names, [f"{SWITCHED.get(et)} {it}" for et, it in zip(table.et, table.element.astype(int))]
        )
        edge = np.array([terminals.get(terminal, -1) for terminal in zip(targets, buses)], int)
        if len(loose := names[(edge < 0) & ~is_coupler]):
            raise InvalidSystem(
                f"the bus of these switches is not an end of their element: {listing(loose)}", "invalid_system"
            )
        rating = ROOT_3 * self._kv(table.bus) * numbers(table, "in_ka", 0)
        is_rated = (rating > 0) & np.isfinite(rating)
        if len(ideal := names[(edge < 0) & is_rated]):
            warn(f"the ratings of these bus couplers are not checked unless they have a z_ohm: {listing(ideal)}")
        columns = {"device": names, "on": table.closed, "bus": buses, "edge": edge, "rating": rating}
        other = self._rows(table.element.where(is_coupler, table.bus))
        switches = _stack(columns | {"other": other})
        switches.rated = np.flatnonzero(is_rated & ~is_coupler)
        return switches

    def _read_injections(self) -> Any:
        net, parts = self.net, []

        def add(kind: str, p: Any, factor: Any, bus: str = "bus", vm: str = "", angle: Any = np.inf) -> None:
            table = net[kind]
            weight = numbers(table, "slack_weight", 0) if kind in ("gen", "ext_grid") else 0.0
            parts.append(
                {"device": _names(kind, table), "on": table.in_service, "bus": self._rows(table[bus]), "angle": angle}
                | {"p": np.asarray(p, float), "factor": factor * numbers(table, "scaling", 1)}
                | {"voltage": numbers(table, vm, np.nan), "slack_weight": weight, "is_link": kind == "dcline"}
            )

        add("ext_grid", 0, 1, vm="vm_pu", angle=np.deg2rad(numbers(net.ext_grid, "va_degree", 0)))
        add("gen", net.gen.p_mw, 1, vm="vm_pu", angle=np.where(net.gen.slack, 0, np.inf))
        for kind in ("sgen", "load", "storage"):
            add(kind, net[kind].p_mw, POWER_SIGNS[kind])
        add("motor", net.motor.pn_mech_mw * net.motor.loading_percent / net.motor.efficiency_percent, -1)
        for kind in ("ward", "xward"):
            add(kind, net[kind].ps_mw + net[kind].pz_mw, -1)
        for end, power in zip(("from", "to"), _link_powers(net.dcline, net.dcline.p_mw)):
            add("dcline", power, 1, f"{end}_bus", f"vm_{end}_pu")
        return _stack(*parts)

    def terminal_powers(self, device: str, p_mw: Any) -> list[Any]:
        """Return `p` for each row of an injection with the setpoint `p_mw`."""
        table, index = device.split()
        return _link_powers(self.net.dcline.loc[int(index)], p_mw) if table == "dcline" else [p_mw]

    def slack_weights(self, slack: Any) -> Vector | None:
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
    def rows(self) -> dict[str, tuple[str, list[int]]]:
        """The kind and the rows of each device. A coupler with an impedance counts as a switch."""
        rows: dict[str, tuple[str, list[int]]] = {}
        for kind in ("buses", "switches", "edges", "injections"):
            for row, device in enumerate(getattr(self, kind).device):
                if (entry := rows.setdefault(device, (kind, [])))[0] == kind:
                    entry[1].append(row)
        return rows

    @cached_property
    def names(self) -> dict[str, Any]:
        """The `name` of each device."""
        columns = (zip(_names(kind, self.net[kind]), self.net[kind].get("name", repeat(None))) for kind in TABLES)
        return dict(chain.from_iterable(columns))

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
    def _by_name(self) -> dict[str, list[str]]:
        devices: dict[str, list[str]] = {}
        for device, name in self.names.items():
            if isinstance(name, str | int) and name != "":
                devices.setdefault(str(name), []).append(device)
        return devices

    def lookup(self, item: Any, tables: tuple[str, ...] = TABLES) -> str | None:
        """Return the device in `tables` that `item` refers to, in the form ``"line 3"``, if there is one."""
        if is_device_pair(item):
            is_name = isinstance(item[1], str) and not isinstance(item[1], Converted)
            exact, name = ("", item[1]) if is_name else (f"{item[0]} {item[1]}", "")
            tables = tuple(table for table in tables if table == item[0])
        elif isinstance(item, str):
            exact = name = str(item)
        else:
            return None
        found = [exact] if exact in self.rows else self._by_name.get(name, [])
        if len(found := [device for device in found if device.split()[0] in tables]) > 1:
            hint = "use the table and the index, or the pair (table, name)"
            raise UnknownName(f"`{name}` is the name of several devices: {listing(found)}", "unknown_name", hint)
        return found[0] if found else None

    def find(self, item: Any, tables: tuple[str, ...] = TABLES) -> str:
        """Like `lookup`, but raise :class:`UnknownName`."""
        if (device := self.lookup(item, tables)) is None:
            expected = 'an existing device, such as "line 3"' if tables == TABLES else f"a {' or '.join(tables)}"
            if not isinstance(item, str | tuple):
                raise UnknownName(f"expected {expected}, found {item!r}", "unknown_name", "give its table and index")
            if is_device_pair(item) and f"{item[0]} {item[1]}" in self.rows and item[0] in tables:
                hint = "give an index as an integer, as in frame.rename(columns=int)"
                raise UnknownName(f"no {item[0]} has the name `{item[1]}`", "unknown_name", hint)
            known = (str(it) for pair in self.names.items() if pair[0].split()[0] in tables for it in pair if it)
            raise unknown_name(expected, f"{item[0]} {item[1]}" if is_device_pair(item) else str(item), known)
        return device

    def find_valid(self, item: Any) -> str:
        """Like `find`, but raise :class:`InvalidSystem` for a device with invalid data."""
        device = self.find(item)
        if device in self._problems:
            reject([(device, self._problems[device])])
        return device


def _link_powers(links: Any, p_mw: Any) -> list[Any]:
    """Return the MW that HVDC links inject at their from-buses and at their to-buses."""
    sent = abs(p_mw)
    received = sent * (1 - links.loss_percent / 100) - links.loss_mw
    return [np.where(p_mw > 0, -sent, received), np.where(p_mw > 0, received, -sent)]


def is_device_pair(item: Any) -> bool:
    return isinstance(item, tuple) and len(item) == 2 and isinstance(item[0], str) and item[0] in TABLES


def listing(names: Any) -> str:
    return ", ".join(names[:5]) + (f" and {len(names) - 5:,} more" if len(names) > 5 else "")


def _in_service(net: Any, tables: tuple[str, ...]) -> str:
    found = (_names(it, net[it][net[it].in_service.astype(bool)]) for it in tables if len(net.get(it, ())))
    return "; ".join(filter(None, map(listing, found)))


def _names(kind: str, table: Any) -> Array:
    return np.array([f"{kind} {index}" for index in table.index], object)


def _stack(*parts: dict[str, Any]) -> Any:
    """Concatenate the columns of `parts` along their last axis. A scalar applies to all rows of its part."""

    def column(part: dict[str, Any], name: str) -> Array:
        values = np.asarray(part[name], {"on": bool, "index": int}.get(name))
        return values if values.ndim else np.full(len(part["device"]), values)

    return SimpleNamespace(**{name: np.concatenate([column(it, name) for it in parts], -1) for name in parts[0]})
