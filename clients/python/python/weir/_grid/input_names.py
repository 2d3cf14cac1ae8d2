"""The devices that are inputs of the solver, and the names of those inputs."""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Container, Mapping
from typing import Any

import numpy as np

from weir._errors import warn
from weir._grid.columns import POWER_SIGNS
from weir._grid.validation import listing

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
    renamed : set of str
        The devices whose ``name`` cannot be that of their input.
    """

    def __init__(self, injections: Any, switches: Any, edges: Any, given_names: Mapping[str, str]) -> None:
        is_settable = np.array([device.partition(" ")[0] in POWER_SIGNS for device in injections.device], bool)
        injection_rows = np.flatnonzero(is_settable & np.isfinite(injections.p * injections.factor))
        is_switchable = np.append(np.isfinite(edges.weight) & ~edges.is_ideal, False)  # -1 selects no edge.
        switch_rows = np.flatnonzero(is_switchable[switches.edge])

        # A reading may also be meant for an injection or a switch that has no input.
        uses = Counter(given_names.get(device) for device in {*injections.device, *switches.device})
        taken = set(given_names.values())
        self.of_device: dict[str, str] = {}
        for device in (*injections.device[injection_rows], *switches.device[switch_rows]):
            name = given_names.get(device)
            self.of_device[device] = name if name and uses[name] == 1 and _is_valid(name) else _fallback(device, taken)

        self.renamed = {device for device, name in self.of_device.items() if given_names.get(device, name) != name}
        self.devices = {name: device for device, name in self.of_device.items()}
        self.injections = {self.of_device[injections.device[row]]: row for row in injection_rows.tolist()}
        self.switches = {self.of_device[switches.device[row]]: row for row in switch_rows.tolist()}

    def warn_of_renamed(self, known: Container[str] = ()) -> None:
        """Warn of the devices whose ``name`` cannot be used, except for the `known` ones."""
        names = [name for device, name in self.of_device.items() if device in self.renamed and device not in known]
        if names:
            warn(f"the names of some devices are repeated, too long or invalid, so their inputs are {listing(names)}")


def _fallback(device: str, taken: Container[str]) -> str:
    """Return ``"load 3"`` or, if that is `taken` as the name of any device, ``"load #3"``."""
    name = device
    while name in taken:
        name = name.replace(" ", " #")
    return name


def _is_valid(name: str) -> bool:
    encoded = name.encode(errors="replace")
    return len(encoded) <= MAX_NAME_BYTES and encoded.decode() == name and not GUARD.fullmatch(name)
