"""The devices that are inputs of the solver, and the names of those inputs."""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Mapping
from typing import Any

import numpy as np

from weir._grid.columns import POWER_SIGNS

MAX_NAME_BYTES = 256
GUARD = re.compile(r"grid state [0-9a-f]{16}")
"""The name of the input that stands for all other devices on a server. See `shared_model`."""


class InputNames:
    """The inputs of the ``p_mw`` of devices, and of the switches at edges.

    An HVDC link is not linear in its setpoint, and an ideal coupler changes the nodes or the ratings, so they have
    none. Neither has a device whose invalid data would make the system invalid.

    Attributes
    ----------
    injections, switches : dict of str to int
        The row of the device of each input.
    devices : dict of str to str
        The device of each input.
    of_device : dict of str to str
        The input of each device that has one.
    """

    def __init__(self, injections: Any, switches: Any, edges: Any, given_names: Mapping[str, str]) -> None:
        is_settable = np.array([device.partition(" ")[0] in POWER_SIGNS for device in injections.device], bool)
        injection_rows = np.flatnonzero(is_settable & np.isfinite(injections.p * injections.factor))
        is_switchable = np.append(np.isfinite(edges.weight) & ~edges.is_ideal, False)  # -1 selects no edge.
        switch_rows = np.flatnonzero(is_switchable[switches.edge])

        self.of_device = _names([*injections.device[injection_rows], *switches.device[switch_rows]], given_names)
        self.devices = {name: device for device, name in self.of_device.items()}
        self.injections = {self.of_device[injections.device[row]]: row for row in injection_rows.tolist()}
        self.switches = {self.of_device[switches.device[row]]: row for row in switch_rows.tolist()}


def _names(devices: list[str], given_names: Mapping[str, str]) -> dict[str, str]:
    """Name each device by its ``name``, unless another one has that as its name or in the form ``"load 3"``."""
    names = {device: given_names.get(device, device) for device in devices}
    uses = Counter([*devices, *names.values()])
    return {device: name if uses[name] == 1 and _is_valid(name) else device for device, name in names.items()}


def _is_valid(name: str) -> bool:
    encoded = name.encode(errors="replace")
    return len(encoded) <= MAX_NAME_BYTES and encoded.decode() == name and not GUARD.fullmatch(name)
