"""Which devices are in service, and the network that they form."""

from __future__ import annotations

import copy
from collections.abc import Mapping
from typing import Any

import numpy as np
from scipy import sparse
from weir._arrays import Array, Vector
from weir._errors import InvalidOption, InvalidSystem
from weir._grid.devices import INJECTIONS, POWER_SIGNS, Devices, listing
from weir._grid.table import Table, find


class State:
    """What can change without editing the net. Modify only a fresh :meth:`copy`."""

    def __init__(self, devices: Devices) -> None:
        self.devices = devices
        self.buses, self.edges = devices.buses.on, devices.edges.on
        self.switches, self.injections = devices.switches.on, devices.injections.on
        self.circuits, self.weight, self.p = devices.edges.circuits, devices.edges.weight, devices.injections.p
        self.offset, self.added = np.zeros(len(self.edges)), np.zeros(len(self.buses))
        self.limits = np.full((2, len(self.edges)), np.nan)
        """The limits that were set directly."""
        self.is_set = np.zeros(len(self.p), bool)
        """Whether a case sets `p`, which a time series then does not."""
        self.shares: dict[int, Vector] = {}
        """For an injection that is out of service, the weights of those that replace it."""

    def copy(self) -> State:
        other = copy.copy(self)
        vars(other).update({name: value.copy() for name, value in vars(self).items() if name != "devices"})
        return other

    def outage(self, device: Any, slack: Any, all_circuits: bool) -> None:
        kind, rows = self.devices.rows[name := self.devices.find(device)]
        if kind == "edges" and self.circuits[rows[0]] > 1 and not all_circuits:
            self.circuits[rows] -= 1
            return
        if kind == "injections" and slack != "single" and self.injections[rows[0]]:
            if np.isfinite(self.devices.injections.angle[rows[0]]):
                hint = 'use slack="single"; the other slack buses then take over'
                raise InvalidOption(f"`{name}` is a slack, whose power cannot be distributed", "invalid_request", hint)
            self.shares |= dict.fromkeys(rows, self._slack_weights(slack))
        getattr(self, kind)[rows] = False

    def _slack_weights(self, slack: Any) -> Vector:
        injections = self.devices.injections
        if isinstance(slack, Mapping):
            weights = np.zeros(len(self.p))
            weights[[self.devices.rows[self.devices.find(it, INJECTIONS[:5])][1][0] for it in slack]] = [
                *slack.values()
            ]
            return weights
        if not injections.slack_weight[np.isinf(injections.angle)].any():
            hint = 'set it, as in net.gen["slack_weight"] = net.gen.max_p_mw, or pass slack={generator: weight}'
            raise InvalidOption("slack: no generator has a slack_weight", "invalid_request", hint)
        return np.asarray(injections.slack_weight)

    def restore(self, device: Any) -> None:
        kind, rows = self.devices.rows[self.devices.find(device)]
        getattr(self, kind)[rows] = True
        if kind == "edges":
            self.circuits[rows] = self.devices.edges.circuits[rows]
            self.weight[rows] = np.where(self.weight[rows] == 0, self.devices.edges.weight[rows], self.weight[rows])
        self.shares = {row: weights for row, weights in self.shares.items() if not self.injections[row]}

    def set_switch(self, switch: Any, is_closed: bool) -> None:
        self.switches[self.devices.rows[self.devices.find(switch, ("switch",))][1]] = is_closed

    def set_power(self, device: Any, p_mw: float) -> None:
        _, rows = self.devices.rows[self.devices.find(device, tuple(POWER_SIGNS))]
        self.p[rows], self.is_set[rows] = p_mw, True


class Topology:
    """The network of a state. Closed ideal couplers join buses into one node, which is named after the first.

    Buses without a path to a slack are left out, unless `base` has them. A case thus reports them as islands.

    Attributes
    ----------
    node : ndarray
        For each bus, its row in `table.labels`, or -1.
    is_active : ndarray
        For each edge, whether it conducts. The others remain in `table` with weight 0.
    rating : ndarray
        In MW, for each edge and then for each rated switch at the end of an edge.
    """

    def __init__(self, state: State, base: Topology | None = None) -> None:
        self.state, devices = state, state.devices
        switches, injections = devices.switches, devices.injections
        is_on = state.injections & state.buses[injections.bus]
        is_slack = is_on & np.isfinite(injections.angle)
        joins = state.switches & (switches.edge < 0) & state.buses[switches.bus] & state.buses[switches.other]
        first = _first_connected(np.array([switches.bus, switches.other])[:, joins], len(state.buses))
        self.is_active: Array = self._closed_edges(base)
        self._area = _first_connected(first[devices.edges.ends[:, self.is_active]], len(first))[first]
        sources = injections.bus[is_slack]
        self.is_supplied: Array = np.isin(self._area, self._area[sources])
        if base is not None:
            sources = np.append(sources, np.flatnonzero((base.node >= 0) & state.buses))
        elif not len(sources):
            raise InvalidSystem("no slack is in service", "invalid_system", "add an ext_grid, or a gen with slack=True")
        is_present = np.isin(self._area, self._area[sources])
        is_node = is_present & (first == np.arange(len(first)))
        self.node: Array = np.where(is_present, np.cumsum(is_node)[first] - 1, -1)
        self.is_active &= is_present[devices.edges.ends[0]]
        self._potential = np.full(is_node.sum(), np.inf)
        self._potential[self.node[injections.bus[is_slack]][::-1]] = injections.angle[is_slack][::-1]
        # Like `rundcpp`, currents are computed at the voltage setpoints, and at nominal voltage elsewhere.
        voltage, controls = np.ones(len(first)), is_on & np.isfinite(injections.voltage)
        voltage[first[injections.bus[controls]]] = injections.voltage[controls]
        own = (devices.edges.rating * voltage[first[devices.edges.ends]]).min(0) * state.circuits
        edge, at_bus = switches.edge[switches.rated], voltage[first[switches.bus[switches.rated]]]
        lower = voltage[first[devices.edges.ends[:, edge]]].min(0)
        at_switch = np.where(devices.edges.element[edge] == "line", lower, at_bus)
        self.rating: Vector = np.append(own, switches.rating[switches.rated] * at_switch)
        self.table = self._table(devices.buses.device[is_node])

    def _closed_edges(self, base: Topology | None) -> Array:
        state, edges, switches = self.state, self.state.devices.edges, self.state.devices.switches
        is_closed: Array = state.edges & state.buses[edges.ends].all(0) & (state.circuits > 0)
        is_closed[switches.edge[~state.switches & (switches.edge >= 0)]] = False
        if base is not None and len(state.devices.net.trafo3w):
            # One winding stays connected, without a flow, so that a star point is not reported as an island.
            windings = np.flatnonzero(edges.element == "trafo3w").reshape(3, -1)
            usable = (base.is_active & state.buses[edges.ends].all(0))[windings] & ~is_closed[windings].any(0)
            is_closed[windings[usable & (usable.cumsum(0) == 1)]] = True
        return is_closed

    def _table(self, labels: Array) -> Table:
        state, edges, switches = self.state, self.state.devices.edges, self.state.devices.switches
        weight = np.where(self.is_active, state.weight * state.circuits, 0)
        if len(bad := edges.name[~np.isfinite(weight)]):
            hint = "give them a reactance, or replace them by closed switches"
            raise InvalidSystem(f"these branches have no reactance: {listing(bad)}", "invalid_system", hint)
        limit = self.rating[: len(weight)] * np.where(edges.share > 0, edges.share, np.inf)
        np.minimum.at(limit, switches.edge[switches.rated], self.rating[len(weight) :])
        ends, b = np.append(labels, np.array([None]))[self.node[edges.ends]], self.b(state.p[:, None])[:, 0]
        limits = np.where(np.isnan(state.limits), [-limit, limit], state.limits)
        return Table(labels, b, self._potential, edges.name, ends, weight, edges.shift, state.offset, limits)

    def redispatch(self, p: Vector) -> Vector:
        """Return the MW that each injection takes over from others. `p` has one column per step."""
        state, injections, added = self.state, self.state.devices.injections, np.zeros_like(p)
        areas, is_on = self._area[injections.bus], state.injections.copy()
        is_on[list(state.shares)] = True
        for row, weights in state.shares.items():
            lost, added[row], is_on[row] = injections.factor[row] * p[row] + added[row], 0, False
            if (weights := weights * (is_on & (areas == areas[row]))).any():
                added += np.outer(weights / weights.sum(), lost)
        return added

    def b(self, p: Vector) -> Vector:
        """Return the injection at each node. `p` and the result have one column per step."""
        state, injections = self.state, self.state.devices.injections
        power = np.where(state.injections[:, None], injections.factor[:, None] * p, 0) + self.redispatch(p)
        count, node = len(self._potential) + 1, self.node[injections.bus] + 1
        b = sparse.csc_array((np.ones(len(p)), node, np.arange(len(p) + 1)), (count, len(p))) @ power
        b += np.bincount(self.node + 1, state.added - state.devices.buses.shunt, count)[:, None]
        return np.where(np.isinf(self._potential)[:, None], b[1:], 0)

    def with_added(self, added: Vector) -> Topology:
        """Return a copy with other added injections. Its `table` is out of date until :meth:`with_values`."""
        other = copy.copy(self)
        other.state = copy.copy(self.state)
        other.state.added = added
        return other

    def with_values(self, actual: Table) -> Topology:
        """Return the topology that includes the direct edits of `b`, edges and limits that `actual` has."""
        own, state = self.table, self.state.copy()
        node, edge = find(own.labels, actual.labels), find(own.names, actual.names)
        is_same = (
            (len(node), len(edge)) == (len(actual.labels), len(actual.names)) and -1 not in node and -1 not in edge
        )
        if not is_same or (own.ends != actual.ends[:, edge]).any() or actual.weight[edge][~self.is_active].any():
            detail = "the nodes or edges of the grid were changed other than through its devices"
            raise InvalidSystem(detail, "invalid_system", "call update(net) to make it match a net again")
        state.added[find(own.labels, state.devices.buses.device)] += actual.b[node] - self.b(state.p[:, None])[:, 0]
        edited = actual.weight[edge] != own.weight
        state.weight[edited], state.offset = actual.weight[edge][edited] / state.circuits[edited], actual.offset[edge]
        state.limits = np.where(actual.limits[:, edge] != own.limits, actual.limits[:, edge], state.limits)
        return Topology(state)


def _first_connected(ends: Array, count: int) -> Array:
    """Return for each of `count` buses the first one to which the links `ends` connect it."""
    from scipy.sparse.csgraph import connected_components

    if not ends.size:
        return np.arange(count)
    parts = connected_components(sparse.csr_array((np.ones(ends.shape[1]), ends), (count, count)), directed=False)[1]
    return np.asarray(np.unique(parts, return_index=True)[1][parts])
