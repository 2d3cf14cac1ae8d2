"""Changes of devices, in a live grid or in a case."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from typing import Any, NamedTuple, TypeVar

from weir._arrays import DenseLike
from weir._errors import InvalidOption
from weir._grid.devices import DevicesLike, Slack, is_device_pair
from weir._grid.state import State
from weir._live.inputs import TimeLike
from weir._live.names import aligned, as_list, per_item, reject_mapping

Self = TypeVar("Self", bound="DeviceMethods")


class Action(NamedTuple):
    """Simultaneous `calls` of a method of `State`, each with a device and further arguments."""

    method: Callable[..., None]
    calls: list[tuple[Any, ...]]
    slack: Slack = "single"
    time: TimeLike | None = None


def as_devices(items: Any) -> list[Any]:
    reject_mapping(items, "devices")
    return [items] if is_device_pair(items) else as_list(items)


class DeviceMethods:
    """A base class of :class:`Grid`, which applies each call atomically, and of :class:`Case`."""

    def _act(self: Self, action: Action) -> Self:
        raise NotImplementedError

    def outage(self: Self, devices: DevicesLike, *, slack: Slack = "single", all_circuits: bool = False) -> Self:
        """Take devices out of service. Whatever they cut off is out as well, and so is an HVDC link that ends there.

        Parameters
        ----------
        devices : str, tuple, or list of these
            Buses, branches, generators or loads: ``"line 3"``, ``("line", 3)``, or a unique ``name``.
        slack : "single", "distributed" or dict, optional
            What replaces the power that each remaining island has lost: its slack buses (the default), its generators
            and external grids in proportion to their ``slack_weight``, or the devices in a dict in proportion to its
            values. Unless it is ``"single"``, an island without a slack keeps running if it has a load and a ``gen``
            with a share. The limits ``min_p_mw`` and ``max_p_mw`` are checked only in an island that generators run.
        all_circuits : bool, optional
            Whether a branch with ``parallel > 1`` loses all of its circuits. By default it loses one.
        """
        calls = [(device, all_circuits) for device in as_devices(devices)]
        return self._act(Action(State.outage, calls, _as_slack(slack)))

    def restore(self: Self, devices: DevicesLike) -> Self:
        """Put devices in service, with all of their circuits. Their switches do not change."""
        return self._act(Action(State.restore, [(device,) for device in as_devices(devices)]))

    def open_switch(
        self: Self, switches: DevicesLike, *, slack: Slack = "single", time: TimeLike | None = None
    ) -> Self:
        """Open switches or bus couplers.

        `slack` replaces what they cut off, as in :meth:`outage`. `time` is as in :meth:`set_power`.
        """
        calls = [(switch, False) for switch in as_devices(switches)]
        return self._act(Action(State.set_switch, calls, _as_slack(slack), time))

    def close_switch(self: Self, switches: DevicesLike, *, time: TimeLike | None = None) -> Self:
        """Close switches or bus couplers. `time` is as in :meth:`set_power`."""
        return self._act(Action(State.set_switch, [(switch, True) for switch in as_devices(switches)], time=time))

    def set_power(self: Self, devices: DevicesLike, p_mw: DenseLike, *, time: TimeLike | None = None) -> Self:
        """Set ``p_mw`` of loads, generators, static generators, storage units or HVDC links (``dcline``).

        pandapower's sign, scaling and losses apply. Power limits are not enforced. A device's share of a distributed
        outage is added to this value, until the lost devices are supplied again.

        `time` is when the values were measured, as in :meth:`Live.set_inputs`. Only devices that are inputs accept it.
        """
        return self._act(Action(State.set_power, _with_values(devices, p_mw, "p_mw"), time=time))

    def set_tap(self: Self, transformers: DevicesLike, tap_pos: DenseLike) -> Self:
        """Set ``tap_pos`` of phase shifters or other transformers, within their ``tap_min`` and ``tap_max``.

        pandapower computes the new shift and weight, which takes a few milliseconds for each transformer.
        """
        return self._act(Action(State.set_tap, _with_values(transformers, tap_pos, "tap_pos")))


def _with_values(devices: DevicesLike, values: DenseLike, name: str) -> list[tuple[Any, ...]]:
    listed = as_devices(devices)
    ordered = aligned(values, listed, name)
    return list(zip(listed, per_item(ordered, len(listed), name)))


def _as_slack(slack: Slack) -> Slack:
    if isinstance(slack, Mapping):
        weights = per_item(list(slack.values()), len(slack), "slack")
        slack = dict(zip(slack, weights))
        is_valid = any(weights) and min(weights) >= 0
    else:
        is_valid = isinstance(slack, str) and slack in ("single", "distributed")
    if not is_valid:
        detail = f'slack: expected "single", "distributed" or a dict of positive weights, found {slack!r}'
        raise InvalidOption(detail, "invalid_request")
    return slack
