"""The worst loading of each branch over many cases, for one state or for a series of injections.

The solver returns only the flows that could raise a maximum, so the memory does not depend on the number of cases.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from itertools import islice
from typing import Any

import numpy as np

from weir._arrays import Array, Vector
from weir._grid.plans import Plan, Planner
from weir._grid.table import Flows, addition, step_flows
from weir._grid.topology import Losses, Topology
from weir._live.outputs import Document

RESOLUTION = 1e-9
"""A loading must exceed the maximum by this fraction of the rating. Otherwise rounding errors would set records."""
MAX_BLOCK_CASES = 128
VALUES_PER_PASS = 1 << 15
"""Keeps temporary arrays in the cache."""


def rated_edges(topology: Topology) -> Array:
    """Return the edge whose flow each element of `topology.rating` limits."""
    switches = topology.state.devices.switches
    return np.append(np.arange(len(topology.is_active)), switches.edge[switches.rated])


def loadings(topology: Topology, flows: Vector) -> Vector:
    """Return the loadings for all `flows`, with NaN where there is no rating."""
    return np.abs(flows[rated_edges(topology)]) / np.where(np.isinf(topology.rating), np.nan, topology.rating)[:, None]


class Envelope:
    """For each rating and step, the highest `loading` so far or -1, and the case that is its `cause`."""

    def __init__(self, base: Topology, power: Vector, flows: Vector) -> None:
        self._base, self._edges = base, rated_edges(base)
        self.base_loading, self.is_unrated = loadings(base, flows), np.isinf(base.rating)
        self.loading, self.cause = np.full(self.base_loading.shape, -1.0), np.full(self.base_loading.shape, -1)
        self._order = np.argsort(self._edges, kind="stable")
        self._counts = np.bincount(self._edges)
        self._losses = Losses(base, power)
        self._lost: dict[int, Vector] = {}
        self._outages: dict[int, int | None] = {}

    def record_losses(self, numbers: Array, block: list[Plan]) -> None:
        for number, plan in zip(numbers.tolist(), block):
            if plan.topology is None:
                self._outages[number] = plan.edge
            else:
                self._lost[number] = self._losses.of_case(plan.topology.supply)

    def losses(self) -> Vector:
        """Return the lost load and generation, with shape (cases, 2, steps)."""
        lost = np.zeros((len(self._outages) + len(self._lost), 2, len(self.loading.T)))
        cutting, sums = self._losses.of_edges(np.array([*self._outages.values()], int))
        lost[np.array([*self._outages], int)[cutting]] = sums
        for number, sums in self._lost.items():
            lost[number] = sums
        return lost

    def thresholds(self, block: list[Plan], start: Vector | float) -> Vector:
        """Return for each edge the flow that can raise a maximum if it is added to the loading `start`."""
        rating, thresholds = self._base.rating, np.full(len(self._counts), np.inf)
        margin = np.where(self.is_unrated, np.inf, np.fmax((self.loading - start).min(1) + RESOLUTION, 0))
        for plan in block:
            if plan.topology is not None:
                margin[plan.topology.rating != rating] = 0
        np.minimum.at(thresholds, self._edges, margin * rating)
        return thresholds

    def record(
        self, numbers: Array, block: list[Plan], case: Array, edge: Array, flows: Callable[[Array], Any]
    ) -> None:
        """Take in some edges of the cases `numbers`. `flows` returns the flows of a subset of these for all steps."""
        counts, steps = self._counts[edge], len(self.loading.T)
        row = np.repeat(np.arange(len(edge)), counts)
        rated = self._order[(self._counts.cumsum()[edge] - counts.cumsum())[row] + np.arange(len(row))]
        rating, case = self._base.rating[rated], case[row]
        for index, plan in enumerate(block):
            if plan.topology is not None:
                rating[case == index] = plan.topology.rating[rated[case == index]]
        worst, size = self.loading.reshape(-1), max(VALUES_PER_PASS // steps, 1)
        for part in (slice(start, start + size) for start in range(0, len(row), size)):
            loading = np.abs(flows(row[part])) * (1 / rating[part, None])
            higher = np.flatnonzero(loading > self.loading[rated[part]])
            source, step = np.divmod(higher, steps)
            key, loading = rated[part][source] * steps + step, loading.reshape(-1)[higher]
            np.maximum.at(worst, key, loading)
            is_worst = loading == worst[key]
            self.cause.reshape(-1)[key[is_worst]] = numbers[case[part][source[is_worst]]]


def _blocks(base: Topology, cases: list[Any]) -> Iterator[tuple[Array, list[Plan]]]:
    """Iterate over growing blocks of cases and their numbers. In a random order, few cases set a record."""
    order, start = np.random.default_rng(0).permutation(len(cases)), 0
    remaining = map(Planner(base).plan, [cases[index] for index in order.tolist()])
    while block := list(islice(remaining, min(max(start, 1), MAX_BLOCK_CASES))):
        yield order[start : start + len(block)], block
        start += len(block)


def of_state(base: Topology, solver: Flows, cases: list[Any]) -> tuple[Envelope, Array]:
    """Return the envelope of `cases`, and whether each one creates an island."""
    envelope, has_island = Envelope(base, base.power, solver.all([{}])), np.zeros(len(cases), bool)
    for numbers, block in _blocks(base, cases):
        found = solver.above([plan.document for plan in block], envelope.thresholds(block, 0.0))
        case, edge, flows, has_island[numbers] = found
        envelope.record(numbers, block, case, edge, flows[:, None].__getitem__)
        envelope.record_losses(numbers, block)
        for number, plan in zip(numbers, block):
            if plan.topology is not None and plan.topology.supply.running_islands(base.supply):
                has_island[number] = True
    return envelope, has_island


class Series:
    """Screens the steps `p`, which has one row per injection.

    To the other edges, the outage of an edge is an injection of its flow at its ends. The flows that result in the
    changed network are proportional to that injection, so one solve serves all steps.
    """

    def __init__(self, base: Topology, solver: Flows, p: Vector) -> None:
        self._base, self._p, table = base, p, base.table
        power = base.power_for(p)
        self._b = base.b(power)
        zero, grounded = np.zeros_like(table.weight), np.where(np.isinf(table.potential), np.inf, 0)
        self._passive = Flows(table._replace(b=0 * table.b, potential=grounded, shift=zero, offset=zero))
        self._flows = solver.all([{}]) + self._passive.all(list(map(addition, self._b.T - table.b)))
        self.envelope = Envelope(base, power, self._flows)

    def screen(self, cases: list[Any], on_progress: Callable[[int], Any]) -> Envelope:
        edges = np.arange(len(self._flows))
        for numbers, block in _blocks(self._base, cases):
            self._outages(numbers[[it.topology is None for it in block]], [it for it in block if it.topology is None])
            for number, plan in zip(numbers[:, None], block):
                if plan.topology is not None:
                    self.envelope.record(number, [plan], 0 * edges, edges, self._other(plan.topology).__getitem__)
            self.envelope.record_losses(numbers, block)
            on_progress(len(block) * self._p.shape[1])
        return self.envelope

    def _outages(self, numbers: Array, block: list[Plan]) -> None:
        edges = np.array([plan.edge for plan in block], int)
        lost = np.nan_to_num(self._flows[edges])
        peaks = np.abs(lost).max(1)
        cases = list(map(_as_injection, block, self._base.table.ends[:, edges].T.tolist(), peaks.tolist()))
        case, edge, change, _ = self._passive.above(cases, self.envelope.thresholds([], self.envelope.base_loading))
        change, shape = np.where(edge == edges[case], -peaks[case], change), lost / np.where(peaks, peaks, 1)[:, None]
        self.envelope.record(numbers, [], case, edge, lambda k: shape[case[k]] * change[k, None] + self._flows[edge[k]])

    def _other(self, case: Topology) -> Vector:
        """Return all flows in any other case. It is solved for each step only if it connects or splits something."""
        base, old, new = self._base, self._base.table, case.table
        b = case.b(case.power_for(np.where(case.state.is_set[:, None], case.state.p[:, None], self._p)))
        edited = np.flatnonzero((old.weight != new.weight) | (old.shift != new.shift) | (old.offset != new.offset))
        is_same = np.array_equal(base.node, case.node) and np.array_equal(old.potential, new.potential)
        if not is_same or not old.weight[edited].all() or old.offset[edited].any() or new.offset[edited].any():
            return step_flows(new, b)
        flows, change = self._flows.copy(), b - self._b
        flows[edited] *= (new.weight[edited] / old.weight[edited])[:, None]
        flows[edited] -= (new.weight * (new.shift - old.shift))[edited, None]
        for ends, sign in zip(base.node[base.state.devices.edges.ends[:, edited]], (1, -1)):
            np.add.at(change, ends, sign * np.nan_to_num(self._flows[edited] - flows[edited]))
        edits = {"edge_updates": [{"edge": new.names[k], "weight": new.weight[k]} for k in edited]}
        flows += self._passive.all([edits])  # 0, or NaN in an island.
        # Gaussian elimination splits `change` into a few patterns, each with one factor per step.
        floor = 1e-13 * max(np.abs(change).max(), np.abs(self._b).max())
        while abs(change[pivot := np.unravel_index(np.abs(change).argmax(), change.shape)]) > floor:
            pattern, factors = change[:, pivot[1]].copy(), change[pivot[0]] / change[pivot]
            flows += self._passive.all([edits | addition(pattern)]) * factors
            change -= np.outer(pattern, factors)
        return flows


def _as_injection(plan: Plan, ends: list[str], flow: float) -> Document:
    """Return the outage in `plan`, with the changes of the injections that the loss of this `flow` amounts to."""
    indices, values = (ends, [flow, -flow]) if flow else ([], [])
    if plan.shares is not None:
        indices = indices + plan.document["delta_costs"]["indices"]
        values = values + (flow * plan.shares).tolist()
    return plan.document | {"delta_costs": {"indices": indices, "values": values}}
