"""The translation between changes of devices and readings, which are values of their inputs."""

from __future__ import annotations

import copy
from collections.abc import Mapping
from typing import Any

from weir._errors import InvalidOption, InvalidSystem
from weir._grid.actions import Action
from weir._grid.devices import SETTABLE, Devices
from weir._grid.state import State
from weir._live.names import unknown_name
from weir._live.what_if import Case


def as_readings(devices: Devices, actions: list[Action]) -> dict[str, float] | None:
    """Return the values that `actions` give to inputs, or None if they change anything else."""
    readings = {}
    for action in actions:
        if action.method not in (State.set_power, State.set_switch) or action.slack != "single":
            return None
        tables = SETTABLE if action.method is State.set_power else ("switch",)
        for device, value in action.calls:
            name = devices.inputs.of_device.get(devices.find(device, tables))
            if name is None:
                return None
            readings[name] = float(value)
    return readings


def as_actions(devices: Devices, readings: Mapping[str, float]) -> list[Action]:
    """Invert `as_readings`."""
    names = devices.inputs
    powers: list[tuple[Any, ...]] = []
    positions: list[tuple[Any, ...]] = []
    for name, value in readings.items():
        if name in names.injections:
            powers.append((names.devices[name], value))
        elif name in names.switches:
            positions.append((names.devices[name], _is_closed(name, value)))
        else:
            raise unknown_name("the input of a device", name, names.devices)
    return [Action(State.set_power, powers), Action(State.set_switch, positions)]


def read(state: State) -> dict[str, float]:
    """Return the value of each input."""
    names = state.devices.inputs
    powers = state.p[list(names.injections.values())].tolist()
    positions = state.switches[list(names.switches.values())].astype(float).tolist()
    return dict(zip([*names.injections, *names.switches], powers + positions))


def with_readings(state: State, readings: Mapping[str, float]) -> State:
    """Return a copy of `state` with those of the `readings` for which it has a device."""
    state = state.copy()
    names = state.devices.inputs
    for name, value in readings.items():
        if name in names.injections:
            state.p[names.injections[name]] = value
        elif name in names.switches:
            state.switches[names.switches[name]] = _is_closed(name, value)
    return state


def _is_closed(name: str, value: float) -> bool:
    if value not in (0, 1):
        detail = f"the switch `{name}`: expected the value 0 or 1, found {value:g}"
        raise InvalidSystem(detail, "invalid_system", "set it to 0 for open, or to 1 for closed")
    return bool(value)


def without_inputs(devices: Devices, case: Case) -> Case:
    """Return a case that changes devices instead of setting their inputs, in the order of its calls."""
    if not any(case._inputs.values()):
        return case
    actions = list(case._actions)
    for position, values in reversed(case._inputs.items()):
        actions[position:position] = as_actions(devices, values)

    translated = copy.copy(case)
    translated._inputs = {}
    translated._actions = actions
    return translated


def unordered_change_error() -> InvalidOption:
    detail = "time: only the values of inputs are ordered by time, and this call changes more than those"
    return InvalidOption(detail, "invalid_request", "omit the time")
