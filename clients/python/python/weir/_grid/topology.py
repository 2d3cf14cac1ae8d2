"""The network that the devices of a state form, and the power that they inject."""

from __future__ import annotations

import copy

import numpy as np

from weir._arrays import Array, Vector
from weir._errors import InvalidSystem
from weir._grid.graphs import sum_by
from weir._grid.state import State
from weir._grid.supply import Supply
from weir._grid.table import Table, step_flows
from weir._grid.validation import listing


class Topology:
    """The network of a state. Closed ideal couplers join buses into one node, which is named after the first.

    Buses without a path to a slack are left out, unless `base` has them. A case thus reports them as islands.

    Attributes
    ----------
    node : ndarray
        For each bus, its row in `table.labels`, or -1.
    is_active : ndarray
        For each edge, whether it is connected. The others remain in `table` with weight 0.
    rating : ndarray
        In MW, for each edge and then for each rated switch at the end of an edge.
    power : ndarray
        One column with the MW of each injection, without what a slack adds to balance its area.
    """

    def __init__(self, state: State, base: Topology | None = None) -> None:
        supply = Supply(state)
        self.state = state
        self.supply = supply

        self.is_active = self._closed_edges(base)
        is_present = self._present_buses(base)
        is_node = is_present & (supply.first == np.arange(len(is_present)))
        self.node: Array = np.where(is_present, np.cumsum(is_node)[supply.first] - 1, -1)
        self.is_active &= is_present[state.devices.edges.ends[0]]

        injections = state.devices.injections
        slacks = np.flatnonzero(supply.is_slack)[::-1]
        angles = np.where(supply.is_reference, 0, injections.angle)
        self._potential = np.full(is_node.sum(), np.inf)
        self._potential[self.node[injections.bus[slacks]]] = angles[slacks]

        self.rating = self._ratings()
        self.power = self.power_for(state.p[:, None])
        self.table = self._table(state.devices.buses.device[is_node])

    def _closed_edges(self, base: Topology | None) -> Array:
        state = self.state
        edges = state.devices.edges
        is_closed = self.supply.is_closed.copy()
        if base is not None and len(state.devices.net.trafo3w):
            # One winding stays connected, without a flow, so that a star point is not reported as an island.
            windings = np.flatnonzero(edges.element == "trafo3w").reshape(3, -1)
            usable = (base.is_active & state.buses[edges.ends].all(0))[windings] & ~is_closed[windings].any(0)
            is_closed[windings[usable & (usable.cumsum(0) == 1)]] = True
        return is_closed

    def _present_buses(self, base: Topology | None) -> Array:
        supply = self.supply
        sources = self.state.devices.injections.bus[supply.is_slack]
        if base is not None:
            sources = np.append(sources, np.flatnonzero((base.node >= 0) & self.state.buses))
        elif not len(sources):
            raise InvalidSystem("no slack is in service", "invalid_system", "add an ext_grid, or a gen with slack=True")

        area = supply.area if np.array_equal(self.is_active, supply.conducts) else supply.areas(self.is_active)
        return np.isin(area, area[sources])

    def _ratings(self) -> Vector:
        """Like `rundcpp`, compute currents at the voltage setpoints, and at nominal voltage elsewhere."""
        edges = self.state.devices.edges
        switches = self.state.devices.switches
        injections = self.state.devices.injections
        first = self.supply.first
        if edges.is_ideal.any():  # They pass a voltage on, as the couplers that join buses do.
            first = self.supply.areas(edges.is_ideal & self.supply.is_closed)

        controls = self.supply.is_on & np.isfinite(injections.voltage)
        voltage = np.ones(len(first))
        voltage[first[injections.bus[controls]]] = injections.voltage[controls]

        at_ends = voltage[first[edges.ends]]
        own = (edges.rating * at_ends).min(0) * self.state.circuits

        switched = switches.edge[switches.rated]
        at_bus = voltage[first[switches.bus[switches.rated]]]
        at_switch = np.where(edges.element[switched] == "line", at_ends[:, switched].min(0), at_bus)
        return np.append(own, switches.rating[switches.rated] * at_switch)

    def _table(self, labels: Array) -> Table:
        state = self.state
        edges = state.devices.edges

        weight = np.where(self.is_active, state.weight * state.circuits, 0)
        shorted = edges.name[~np.isfinite(weight)]
        if len(shorted):
            hint = "give them a reactance, or replace them by closed switches"
            raise InvalidSystem(f"these branches have no reactance: {listing(shorted)}", "invalid_system", hint)

        limits = self._limits(edges.share)
        ends = np.append(labels, np.array([None]))[self.node[edges.ends]]
        b = self.b(self.power)[:, 0]
        return Table(labels, b, self._potential, edges.name, ends, weight, state.shift, state.offset, limits)

    def _limits(self, share: Vector) -> Vector:
        """Return the limits for a `share` of each edge's rating. Those of switches and direct ones take precedence."""
        switches = self.state.devices.switches
        limit = self.rating[: len(share)] * np.where(share > 0, share, np.inf)
        np.minimum.at(limit, switches.edge[switches.rated], self.rating[len(share) :])
        return np.where(np.isnan(self.state.limits), [-limit, limit], self.state.limits)

    def contingency_table(self) -> Table:
        """Return `table` with the limits that apply after an outage."""
        return self.table._replace(limits=self._limits(self.state.devices.edges.contingency_share))

    @property
    def has_side_effects(self) -> bool:
        """Whether switching an edge can change injections or slacks, or leave an island to a generator."""
        state = self.state
        has_link = state.injections[state.devices.injections.is_link].any()
        has_island_generator = (state.references | state.devices.can_balance_island).any()
        return bool(state.redispatches or has_island_generator or has_link)

    def power_for(self, p: Vector) -> Vector:
        """Return `power` for other setpoints `p`, with one column per step."""
        return self.supply.power(p, shares(self.state, p))

    def at_nodes(self, values: Vector) -> Vector:
        """Sum the rows of `values`, one for each bus, by node."""
        return sum_by(self.node + 1, values, len(self._potential) + 1)[1:]

    def injected(self, power: Vector) -> Vector:
        """Return the MW at each node, for the `power` of each injection."""
        return self.at_nodes(self.supply.at_buses(power))

    def b(self, power: Vector) -> Vector:
        """Like `injected`, but 0 at the nodes of slacks, as in the solver."""
        return np.where(np.isinf(self._potential)[:, None], self.injected(power), 0)

    def slack_power(self, power: Vector) -> Vector:
        """Solve for the MW that each slack adds to its `power`. As in `rundcpp`, those at one node add the same."""
        devices = self.state.devices
        flows = np.nan_to_num(step_flows(self.table, self.b(power)))
        sources, targets = devices.edges.ends
        leaving = sum_by(sources, flows, len(self.node))
        arriving = sum_by(targets, flows, len(self.node))
        deficits = self.at_nodes(leaving - arriving) - self.injected(power)
        return _divide(deficits, self.node[devices.injections.bus], self.supply.is_slack)

    def with_added(self, added: Vector) -> Topology:
        """Return a copy with other added injections. Its `table` is out of date until `model.follow`."""
        other = copy.copy(self)
        other.state = copy.copy(self.state)
        other.state.added = added
        other.supply = copy.copy(self.supply)
        other.supply.state = other.state
        return other


def shares(state: State, p: Vector) -> Vector:
    """Return the MW that each injection has taken over in outages. `p` and the result have one column per step.

    An area shares what its slacks would otherwise supply in addition. The solver finds the share of a slack itself,
    except that of an island's reference, which can pass this role to another generator.
    """
    buses = state.devices.injections.bus
    count = len(state.buses)
    taken = np.zeros_like(p)
    for redispatch in state.redispatches:
        before, after, weights = redispatch
        if redispatch.separates_slacks() and after.is_slack.any():
            supplied = Topology(before.state).slack_power(before.power(p, taken))
        else:  # Only the total of each area matters.
            supplied = _divide(_deficits(before, before.power(p, taken)), before.area[buses], before.is_slack)

        areas = after.area[buses]
        missing = _deficits(after, after.power(p, taken)) - sum_by(areas, supplied * after.is_slack[:, None], count)
        is_explicit = after.is_reference | ~after.is_slack
        taken += _divide(missing, areas, weights * after.is_running) * is_explicit[:, None]
    return taken


def _deficits(supply: Supply, power: Vector) -> Vector:
    return -sum_by(supply.area, supply.at_buses(power), len(supply.area))


def _divide(amounts: Vector, groups: Array, weights: Array) -> Vector:
    """Divide each row of `amounts` among the injections in its group, in proportion to their `weights`."""
    rows = np.flatnonzero(weights)
    fractions = weights[rows] / np.bincount(groups[rows], weights[rows])[groups[rows]]
    parts = np.zeros((len(groups), amounts.shape[1]))
    parts[rows] = amounts[groups[rows]] * fractions[:, None]
    return parts


class Losses:
    """The load and the generation that cases take out of `base`, whose injections have this `power` in each step.

    A device counts as load while it consumes, and as generation while it produces. An HVDC link counts as neither.
    """

    def __init__(self, base: Topology, power: Vector) -> None:
        devices = base.state.devices
        self._base = base
        self._power = power
        self._counts = base.supply.is_running & ~devices.injections.is_link
        self._fixed = (base.state.added - devices.buses.shunt)[:, None]

    def of_case(self, case: Supply) -> Vector:
        """Return the lost load and the lost generation, with shape (2, steps)."""
        base = self._base.supply
        is_lost = self._counts & ~case.is_running
        power = self._power
        if base.is_slack[is_lost].any():
            power = power + self._base.slack_power(power)

        fixed = self._fixed[base.is_supplied & ~case.is_supplied]
        return np.asarray(_by_sign(power[is_lost]).sum(1) + _by_sign(fixed).sum(1))

    def of_edges(self, edges: Array) -> tuple[Array, Vector]:
        """Return the positions of the `edges` whose outage cuts off buses, and the result of `of_case` for each."""
        bridges = self._base.supply.bridges
        cutting = np.flatnonzero(bridges.is_bridge[edges] & ~bridges.has_slack[edges])
        if not len(cutting):
            return cutting, np.empty((0, 2, self._power.shape[1]))

        buses = self._base.state.devices.injections.bus[self._counts]
        sums = []
        for power, fixed in zip(_by_sign(self._power[self._counts]), _by_sign(self._fixed)):
            at_buses = sum_by(buses, power, len(fixed)) + fixed
            sums.append(bridges.sum_behind(edges[cutting], at_buses))
        return cutting, np.stack(sums, 1)


def _by_sign(power: Vector) -> Vector:
    return np.array([np.maximum(0.0 - power, 0), np.maximum(power, 0)])
