"""The power limits of the generators that keep an island running.

Their power follows from the balance of the island, so the solver neither computes nor checks it.
"""

from __future__ import annotations

import math
from collections import Counter

import numpy as np

from weir._arrays import Vector
from weir._grid.columns import POWER_SIGNS
from weir._grid.graphs import sum_by
from weir._grid.topology import Topology
from weir._live.outputs import Document

RESOLUTION = 1e-12
"""The rounding error of a balance, as a fraction of all power in the grid."""
LISTED_VIOLATIONS = 20
WORSENING = 0.01
"""As in the solver, a case lists this many violations, and an existing one if it grows by this part of the limit."""


class IslandPowers:
    """The devices with power limits that balance such islands, for the setpoints `p` with one column per step.

    Attributes
    ----------
    devices : ndarray
        The devices.
    power : ndarray
        Their MW in each step, with pandapower's sign.
    limits : ndarray
        Their ``min_p_mw`` and ``max_p_mw``, with shape (2, devices).
    error : ndarray
        The rounding error of `power` in each step.
    """

    def __init__(self, topology: Topology, p: Vector) -> None:
        supply = topology.supply
        injections = topology.state.devices.injections

        has_share = supply.is_island_slack.copy()
        for redispatch in topology.state.redispatches:
            has_share |= redispatch.weights > 0
        is_limited = np.isfinite(injections.limits).any(0)
        rows = np.flatnonzero(has_share & is_limited & supply.is_running & supply.is_islanded[injections.bus])

        self.devices = injections.device[rows]
        self.limits = injections.limits[:, rows]
        self.power = np.zeros((0, p.shape[1]))
        self.error = np.zeros(p.shape[1])
        if len(rows):
            power = _balanced_power(topology, p)
            signs = np.array([POWER_SIGNS[device.split()[0]] for device in self.devices])
            self.power = signs[:, None] * power[rows]
            self.error = RESOLUTION * np.abs(power).sum(0)

    def excess(self) -> Vector:
        """Return for each step the total MW by which the devices are outside their limits."""
        low, high = self.limits[..., None]
        excess = np.maximum(self.power - high, low - self.power)
        return np.asarray(np.where(excess > self.error, excess, 0).sum(0))


def _balanced_power(topology: Topology, p: Vector) -> Vector:
    """Return the MW of each injection. The slack of an island also supplies what the shares leave over."""
    supply = topology.supply
    power = topology.power_for(p)
    surplus = sum_by(supply.area, supply.at_buses(power), len(supply.area))
    buses = topology.state.devices.injections.bus[supply.is_island_slack]
    power[supply.is_island_slack] -= surplus[supply.area[buses]]
    return power


def island_outputs(topology: Topology) -> dict[str, Document]:
    """Return an output with limits for each device of `IslandPowers`."""
    powers = IslandPowers(topology, topology.state.p[:, None])
    error = float(powers.error[0])

    outputs = {}
    for device, (value,), (low, high) in zip(powers.devices, powers.power.tolist(), powers.limits.T.tolist()):
        limit = low if value < 0 else high
        outputs[device] = {
            "name": device,
            "value": value,
            "error_bound": error,
            "error_bound_kind": "estimated",
            "state": "within" if low - error <= value <= high + error else "violated",
            "min": low if math.isfinite(low) else None,
            "max": high if math.isfinite(high) else None,
            "loading": value / limit if limit and math.isfinite(limit) else None,
        }
    return outputs


def with_island_violations(case: Document, before: dict[str, Document], after: dict[str, Document]) -> Document:
    """Add to the solver's result of a `case` how the `island_outputs` differ from those `before` it."""
    violated_before = {name: output for name, output in before.items() if output["state"] == "violated"}
    violated_after = {name: output for name, output in after.items() if output["state"] == "violated"}
    counts: Counter[str] = Counter(case.get("violation_counts", {}))
    counts["relieved"] += len(violated_before.keys() - violated_after.keys())

    reported = []
    for name, output in violated_after.items():
        kind = _compare(violated_before.get(name), output)
        counts[kind] += 1
        if kind != "remaining":
            reported.append(output | {"base": before.get(name, {}).get("value")})

    values = sorted([*case.get("values", ()), *reported], key=_severity, reverse=True)[:LISTED_VIOLATIONS]
    return case | {"values": values, "violations": counts["new"] + counts["worse"], "violation_counts": dict(counts)}


def _compare(before: Document | None, after: Document) -> str:
    if before is None:
        return "new"
    is_worse = _severity(after) >= _severity(before) + WORSENING
    is_on_other_side = _nearest_limit(before) != _nearest_limit(after)
    return "worse" if is_worse or is_on_other_side else "remaining"


def _nearest_limit(output: Document) -> float:
    limits: list[float] = [output[side] for side in ("min", "max") if output.get(side) is not None]
    return min(limits, key=lambda limit: abs(output["value"] - limit))


def _severity(output: Document) -> float:
    """Return how far a violation is from its limit, as a fraction of that limit, or in MW if that is 0."""
    limit = _nearest_limit(output)
    return float(abs(output["value"] - limit) / (abs(limit) or 1))
