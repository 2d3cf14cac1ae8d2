"""Which buses and injections have a path to a slack. Whatever has none is out, with all of its effects."""

from __future__ import annotations

from functools import cached_property
from typing import NamedTuple

import numpy as np

from weir._arrays import Array, Vector
from weir._grid.graphs import first_connected, search, sum_by
from weir._grid.state import State


class Supply:
    """The connectivity of a state.

    Attributes
    ----------
    joins : ndarray
        For each switch, whether it is a closed ideal coupler.
    first, area : ndarray
        For each bus, the first one to which such couplers connect it, and the first one of its synchronous area.
    is_closed, conducts : ndarray
        For each edge, whether it is switched on, and whether it also has a weight.
    is_supplied : ndarray
        For each bus, whether its area has a slack.
    is_on, is_running, is_slack : ndarray
        For each injection, whether it is switched on, also supplied, and also a slack. An HVDC link switches off unless
        both of its ends are supplied.
    is_reference : ndarray
        For each injection, whether it is a slack only because its area has lost the others.
    """

    def __init__(self, state: State) -> None:
        self.state = state
        edges = state.devices.edges
        switches = state.devices.switches
        injections = state.devices.injections

        coupled = np.array([switches.bus, switches.other])
        self.joins: Array = state.switches & (switches.edge < 0) & state.buses[coupled].all(0)
        self.first = first_connected(coupled[:, self.joins], len(state.buses))

        self.is_closed: Array = state.edges & state.buses[edges.ends].all(0) & (state.circuits > 0)
        self.is_closed[switches.edge[~state.switches & (switches.edge >= 0)]] = False
        self.conducts: Array = self.is_closed & (state.weight != 0)
        self.area = self.areas(self.conducts)

        self.is_on: Array = state.injections & state.buses[injections.bus]
        is_given_slack = self.is_on & np.isfinite(injections.angle)
        self.is_reference = self._active_references(is_given_slack)
        self.is_slack: Array = is_given_slack | self.is_reference
        self.is_supplied: Array = np.isin(self.area, self.area[injections.bus[self.is_slack]])

        terminals = np.flatnonzero(injections.is_link).reshape(2, -1)
        self.is_on[terminals] &= self.is_supplied[injections.bus[terminals]].all(0)
        self.is_running: Array = self.is_on & self.is_supplied[injections.bus]

    def _active_references(self, is_given_slack: Array) -> Array:
        areas = self.area[self.state.devices.injections.bus]
        is_eligible = self.state.references & self.is_on
        if not is_eligible.any():
            return np.asarray(is_eligible)
        return _first_in_group(is_eligible & ~np.isin(areas, areas[is_given_slack]), areas)

    def island_references(self, islands: Array, weights: Vector) -> Array:
        """Return for each injection whether it is the generator that keeps its island running.

        `islands` has a number for each bus that has just lost its slacks, and -1 for the others. An island keeps
        running if it has a load, and a generator with one of the `weights` of a distributed slack.
        """
        injections = self.state.devices.injections
        island = islands[injections.bus]
        is_inside = self.is_on & (island >= 0)

        islands_with_load = islands[self._has_load() & (islands >= 0)]
        is_eligible = is_inside & (weights > 0) & np.isin(island, islands_with_load)
        is_eligible[is_eligible] = [device.startswith("gen ") for device in injections.device[is_eligible]]
        return _first_in_group(is_eligible, island)

    def _has_load(self) -> Array:
        """Return for each bus whether it has anything that `Losses` would count as load.

        A device that normally consumes counts at any setpoint, because a time series may change that.
        """
        state = self.state
        injections = state.devices.injections
        consumes = (injections.factor < 0) | (injections.factor * state.p < 0)
        has_load: Array = state.added < state.devices.buses.shunt
        has_load[injections.bus[self.is_on & consumes & ~injections.is_link]] = True
        return has_load

    def running_islands(self, base: Supply) -> list[Array]:
        """Return the buses of each area that keeps running although it has lost the slacks that it has in `base`."""
        buses = self.state.devices.injections.bus[self.is_reference & ~base.is_reference]
        return [np.flatnonzero(self.area == area) for area in self.area[buses]]

    @cached_property
    def is_island_slack(self) -> Array:
        """For each injection, whether it is a generator that balances an island as its only slack."""
        devices = self.state.devices
        areas = self.area[devices.injections.bus]
        is_only_slack = self.is_slack & (np.bincount(areas, self.is_slack)[areas] == 1)
        return np.asarray(self.is_reference | (is_only_slack & devices.can_balance_island))

    @cached_property
    def is_islanded(self) -> Array:
        """For each bus, whether its area has such a slack."""
        return np.isin(self.area, self.area[self.state.devices.injections.bus[self.is_island_slack]])

    def areas(self, edges: Array) -> Array:
        """Return for each bus the first one to which the selected `edges` and the couplers connect it."""
        ends = self.first[self.state.devices.edges.ends[:, edges]]
        return np.asarray(first_connected(ends, len(self.first))[self.first])

    def power(self, p: Vector, shares: Vector) -> Vector:
        """Return the MW of each injection, with its `shares` of outages. All have one column per step."""
        return np.where(self.is_on[:, None], self.state.devices.injections.factor[:, None] * p + shares, 0)

    def at_buses(self, power: Vector) -> Vector:
        """Return the MW at each bus, for the `power` of each injection."""
        devices = self.state.devices
        fixed = self.state.added - devices.buses.shunt
        return np.asarray(sum_by(devices.injections.bus, power, len(fixed)) + fixed[:, None])

    @cached_property
    def bridges(self) -> Bridges:
        return Bridges(self)


class Bridges:
    """The edges whose outage splits a supplied area, and the buses behind each, as seen from its first slack.

    Those buses are a subtree of a depth-first search, and so a range in its order. Each edge joins a bus to one of its
    ancestors. Source: Tarjan, *A note on finding the bridges of a graph*, Information Processing Letters 2 (1974).
    """

    def __init__(self, supply: Supply) -> None:
        devices = supply.state.devices
        edges = np.flatnonzero(supply.conducts & supply.is_supplied[devices.edges.ends[0]])
        ends = supply.first[devices.edges.ends[:, edges]]
        slacks = supply.first[devices.injections.bus[supply.is_slack]]
        _, first_in_area = np.unique(supply.area[slacks], return_index=True)
        positions, stops = search(ends, slacks[first_in_area], len(supply.first))

        # An edge is a bridge if no other one leaves the subtree at its lower end.
        upper, lower = np.sort(positions[ends], axis=0)
        leaving = np.bincount(lower, minlength=len(stops)) - np.bincount(upper, minlength=len(stops))
        totals = np.append(0, leaving.cumsum())
        is_bridge = (totals[stops[lower]] - totals[lower] == 1) & (upper != lower)

        self._positions = positions[supply.first]
        self._ranges = np.zeros((len(supply.conducts), 2), int)
        self._ranges[edges[is_bridge]] = np.column_stack([lower, stops[lower]])[is_bridge]
        self.is_bridge: Array = self._ranges[:, 1] > 0
        self.has_slack = self._has_any(slacks)
        """For each edge, whether a slack is behind it, so that its outage cuts off nothing."""
        self.has_link = self._has_any(devices.injections.bus[supply.is_running & devices.injections.is_link])
        """For each edge, whether an end of an HVDC link is behind it."""

    def _has_any(self, buses: Array) -> Array:
        first, last = np.searchsorted(np.sort(self._positions[buses]), self._ranges.T)
        return np.asarray(last > first)

    def is_behind(self, edge: int) -> Array:
        """Return for each bus whether it is behind `edge`."""
        start, stop = self._ranges[edge]
        return np.asarray((start <= self._positions) & (self._positions < stop))

    def sum_behind(self, bridges: Array, values: Vector) -> Vector:
        """Return for each of `bridges` the sum of the rows of `values` for the buses behind it."""
        # In this order `reduceat` spends no time on the gaps between the ranges.
        order = np.argsort(-self._ranges[bridges, 0])
        ordered = sum_by(self._positions, values, len(values) + 2)
        boundaries = self._ranges[bridges[order]].ravel()
        sums = np.add.reduceat(ordered, boundaries)[::2]
        return np.asarray(sums[np.argsort(order)])


class Redispatch(NamedTuple):
    """An outage whose effect on the balance of each area is shared by its injections, in proportion to `weights`."""

    before: Supply
    after: Supply
    weights: Vector

    @classmethod
    def between(cls, before: State, after: State, weights: Vector) -> Redispatch:
        return cls(_snapshot(before), _snapshot(after), weights)

    def new_references(self) -> Array:
        """Return for each injection whether it must become a slack, so that its island keeps running."""
        is_cut_off = self.before.is_supplied & ~self.after.is_supplied
        return self.after.island_references(np.where(is_cut_off, self.after.area, -1), self.weights)

    def including(self, state: State) -> Redispatch:
        """Return what remains of the outage, given the devices that are in service in a later `state`."""
        after = self.after.state.including(state)
        if after is self.after.state:
            return self
        # A later outage may keep a device out that this one no longer would.
        after.injections &= ~self.before.is_running | self.after.is_running | Supply(state).is_running
        return self.between(self.before.state.including(state), after, self.weights)

    def has_effect(self) -> bool:
        before, after, _ = self
        return not (np.array_equal(before.is_running, after.is_running) and np.array_equal(before.area, after.area))

    def separates_slacks(self) -> bool:
        """Return whether a slack fails, or loses its connection to another."""
        before, after, _ = self
        buses = before.state.devices.injections.bus[before.is_slack]
        has_lost_slack = bool((before.is_slack & ~after.is_slack).any())
        return has_lost_slack or len(set(after.area[buses])) > len(set(before.area[buses]))


def _snapshot(state: State) -> Supply:
    state = state.copy()
    state.redispatches = []
    return Supply(state)


def _first_in_group(is_selected: Array, groups: Array) -> Array:
    """Return the mask of the first selected item of each group."""
    rows = np.flatnonzero(is_selected)
    _, firsts = np.unique(groups[rows], return_index=True)
    is_first = np.zeros(len(groups), bool)
    is_first[rows[firsts]] = True
    return is_first
