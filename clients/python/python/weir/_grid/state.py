"""Which devices are in service, and their settings."""

from __future__ import annotations

import copy
from typing import Any

import numpy as np

from weir._grid.devices import SETTABLE, TRANSFORMERS, Devices
from weir._grid.parameters import parameters_at_tap

CONNECTIONS = ("buses", "edges", "switches", "injections", "circuits")
"""The attributes of a state that an outage lowers."""


class State:
    """What can change without editing the net. Modify only a fresh :meth:`copy`."""

    def __init__(self, devices: Devices) -> None:
        self.devices = devices
        self.buses = devices.buses.on
        self.edges = devices.edges.on
        self.switches = devices.switches.on
        self.injections = devices.injections.on
        self.circuits = devices.edges.circuits
        self.weight = devices.edges.weight
        self.shift = devices.edges.shift
        self.nominal = np.array([self.weight, self.shift])
        """The weights and shifts at the current taps, without direct edits."""
        self.offset = np.zeros(len(self.edges))
        self.limits = np.full((2, len(self.edges)), np.nan)
        """The limits that were set directly."""
        self.p = devices.injections.p
        self.is_set = np.zeros(len(self.p), bool)
        """Whether a case sets `p`, which a time series then does not."""
        self.added = np.zeros(len(self.buses))
        self.settings: dict[tuple[str, str], float] = {}
        """The taps and the setpoints of HVDC links that were set, by device and column."""
        self.references = np.zeros(len(self.p), bool)
        """Whether a generator is the slack of its area while that has no other. A distributed outage selects these."""
        self.redispatches: list[Any] = []
        """A `Redispatch` for each outage with a distributed slack that is in effect, in their order."""

    def copy(self) -> State:
        other = copy.copy(self)
        vars(other).update({name: value.copy() for name, value in vars(self).items() if name != "devices"})
        return other

    def including(self, other: State) -> State:
        """Return a state that also has everything in service that `other` has. It is `self` if that adds nothing."""
        arrays = {name: np.fmax(getattr(self, name), getattr(other, name)) for name in CONNECTIONS}
        arrays["weight"] = np.where(self.weight == 0, other.weight, self.weight)
        if all(np.array_equal(array, getattr(self, name), equal_nan=True) for name, array in arrays.items()):
            return self

        union = copy.copy(self)
        vars(union).update(arrays)
        return union

    def outage(self, device: Any, all_circuits: bool) -> None:
        kind, rows = self.devices.rows[self.devices.find(device)]
        if kind == "edges" and self.circuits[rows[0]] > 1 and not all_circuits:
            self.circuits[rows] -= 1
        else:
            getattr(self, kind)[rows] = False

    def restore(self, device: Any) -> None:
        kind, rows = self.devices.rows[self.devices.find_valid(device)]
        getattr(self, kind)[rows] = True
        if kind == "edges":
            self.circuits[rows] = self.devices.edges.circuits[rows]
            self.weight[rows] = np.where(self.weight[rows] == 0, self.nominal[0, rows], self.weight[rows])

    def set_switch(self, switch: Any, is_closed: bool) -> None:
        _, rows = self.devices.rows[self.devices.find(switch, ("switch",))]
        self.switches[rows] = is_closed

    def set_power(self, device: Any, p_mw: float) -> None:
        device = self.devices.find(device, SETTABLE)
        _, rows = self.devices.rows[device]
        self.p[rows] = self.devices.terminal_powers(device, p_mw)
        self.is_set[rows] = True
        if self.devices.injections.is_link[rows[0]]:
            self.settings[device, "p_mw"] = p_mw

    def set_tap(self, transformer: Any, position: float) -> None:
        device = self.devices.find_valid(self.devices.find(transformer, TRANSFORMERS))
        _, rows = self.devices.rows[device]
        parameters = parameters_at_tap(self.devices.net, device, position)
        weight, shift = parameters

        self.nominal[:, rows] = parameters
        self.weight[rows] = np.where(self.weight[rows] == 0, 0, weight)
        self.shift[rows] = shift
        self.settings[device, "tap_pos"] = position
