"""Reading of time series of injections from DataFrames."""

from __future__ import annotations

from collections.abc import Mapping
from importlib import import_module
from typing import Any, NamedTuple

import numpy as np

from weir._arrays import Array, Vector
from weir._errors import InvalidOption, InvalidSystem
from weir._grid.devices import SETTABLE, Devices
from weir._live.names import as_list, has_index


class Profiles(NamedTuple):
    """The index of the steps, the rows of some injections, and their power with one column per step."""

    steps: Any
    rows: list[int]
    powers: Vector


def read_profiles(devices: Devices, p_mw: Any) -> Profiles:
    """Read the argument `p_mw` of :meth:`Grid.worst_loadings_over_time`."""
    frames, columns = _active_power_frames(p_mw)
    if not frames or not all(frame.index.equals(frames[0].index) for frame in frames):
        raise InvalidOption("p_mw: expected non-empty frames of active power with the same steps", "invalid_request")
    listed = [devices.find(column, SETTABLE) for column in columns]
    if len(set(listed)) < len(listed):
        raise InvalidOption("p_mw: a device has several columns", "invalid_request")

    steps = frames[0].index
    setpoints = _as_setpoints(np.hstack([frame.to_numpy() for frame in frames]), steps, listed)

    rows: list[int] = []
    powers: list[Vector] = []
    for device, profile in zip(listed, setpoints.T):
        _, device_rows = devices.rows[device]
        rows += device_rows
        powers += devices.terminal_powers(device, profile)
    return Profiles(steps, rows, np.array(powers))


def _active_power_frames(p_mw: Any) -> tuple[list[Any], list[Any]]:
    """Return the non-empty frames of active power, and the devices to which their columns refer."""
    by_key = p_mw if isinstance(p_mw, Mapping) else {None: p_mw}
    frames = []
    columns = []
    for key, frame in by_key.items():
        table, quantity = key if isinstance(key, tuple) else (key, "p_mw")
        if not has_index(frame) or frame.ndim != 2 or quantity not in ("p_mw", "q_mvar", "vm_pu"):
            raise InvalidOption("p_mw: expected a DataFrame, or a dict of them by table", "invalid_request")
        if quantity == "p_mw" and frame.size:
            frames.append(frame)
            columns += [column if table is None else (table, column) for column in as_list(frame.columns)]
    return frames, columns


def _as_setpoints(given: Array, steps: Any, devices: list[str]) -> Vector:
    """Convert values with one row per step and one column per device to finite numbers."""
    numbers = import_module("pandas").to_numeric(given.ravel(), "coerce")
    setpoints: Vector = numbers.astype(float).reshape(given.shape)

    invalid = np.argwhere(~np.isfinite(setpoints))
    if len(invalid):
        step, item = invalid[0]
        detail = f"p_mw of `{devices[item]}` in step {steps[step]}: expected a finite number, found {given[step, item]}"
        raise InvalidSystem(detail, "invalid_system")
    return setpoints
