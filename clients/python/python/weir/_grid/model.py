"""A grid as the solver stores it: the own values of its nodes and edges, and the inputs of its devices."""

from __future__ import annotations

import math
from collections.abc import Callable, Iterable
from dataclasses import dataclass, field, replace
from functools import cached_property
from typing import TypeVar

import numpy as np

from weir._arrays import Vector
from weir._errors import InvalidSystem
from weir._grid import readings
from weir._grid.input_names import GUARD
from weir._grid.state import State
from weir._grid.supply import Supply
from weir._grid.table import Table, difference, find
from weir._grid.topology import Topology
from weir._live.inputs import ValidInputs
from weir._live.outputs import Document

T = TypeVar("T")


@dataclass(frozen=True, eq=False)
class Model:
    """With its inputs applied, the `table` has the flows of a `Topology`.

    Attributes
    ----------
    terms : dict
        For each input, its ``b`` or its ``edges`` as in the HTTP API. That of a device without a node has neither.
    values : dict
        The value of each input.
    guard : str or None
        On a server, the name of one more input. See `shared_model`.
    quorums : dict
        The ``min_reporters`` that other clients have given to inputs.
    expected : dict
        On a server, the values of those inputs on which the `table` depends too. See `shared_model`.
    """

    table: Table
    terms: dict[str, Document] = field(default_factory=dict)
    values: dict[str, float] = field(default_factory=dict)
    guard: str | None = None
    quorums: dict[str, int] = field(default_factory=dict)
    expected: dict[str, float] = field(default_factory=dict)

    @classmethod
    def parse(cls, definition: Document, b: Vector) -> Model:
        inputs = {item["name"]: item for item in definition.get("inputs", ())}
        guard = next(filter(GUARD.fullmatch, inputs), None)
        inputs.pop(guard, None)
        return cls(
            Table.parse(definition, b),
            {name: {key: item[key] for key in ("b", "edges") if item.get(key)} for name, item in inputs.items()},
            {name: item["value"] for name, item in inputs.items()},
            guard,
            {name: item["min_reporters"] for name, item in inputs.items() if item.get("min_reporters")},
            {name: item["expected"] for name, item in inputs.items() if "expected" in item},
        )

    def open(self, network: Callable[..., T], **options: object) -> T:
        """Call `network`, which is :func:`weir.network` or :meth:`Server.network`."""
        inputs = ValidInputs(self._declaration(name) | {"value": self.values[name]} for name in self.terms)
        if self.guard:
            inputs.append({"name": self.guard})
        return self.table.open(network, inputs=inputs or None, **options)

    def _declaration(self, name: str) -> Document:
        """Return the definition of an input without its value. One with edges is a switch."""
        declaration: Document = {"name": name, **self.terms[name]}
        if "edges" in declaration:
            declaration["binary"] = True
        if name in self.expected:
            declaration["expected"] = self.expected[name]
        return declaration

    def _has_definition(self, name: str, other: Model) -> bool:
        return self.terms.get(name) == other.terms[name] and self.expected.get(name) == other.expected.get(name)

    @cached_property
    def _users(self) -> dict[tuple[str, str], list[str]]:
        """The inputs at each ``("b", label)`` and ``("edges", name)``."""
        users: dict[tuple[str, str], list[str]] = {}
        for name, terms in self.terms.items():
            for kind, places in terms.items():
                for place in places:
                    users.setdefault((kind, place), []).append(name)
        return users

    def injected(self, label: str) -> float:
        """Return what the inputs add to `b` at a node."""
        if label in self._slacks:
            return 0.0
        return math.fsum(self.terms[name]["b"][label] * self.values[name] for name in self._inputs_at("b", [label]))

    def factor(self, edge: str) -> float:
        """Return by what the inputs multiply the weight of an edge."""
        return math.prod(self.values[name] for name in self._inputs_at("edges", [edge]))

    @cached_property
    def _slacks(self) -> set[str]:
        return set(self.table.labels[np.isfinite(self.table.potential)])

    def _inputs_at(self, kind: str, places: Iterable[str]) -> list[str]:
        return [name for place in places for name in self._users.get((kind, place), ())]

    def _displaced_by(self, update: Document) -> list[str]:
        """Return the inputs whose nodes or edges `update` removes."""
        at_nodes = self._inputs_at("b", update.get("remove_nodes", ()))
        return at_nodes + self._inputs_at("edges", update.get("remove_edges", ()))

    def has_nodes_of(self, topology: Topology) -> bool:
        """Return whether it has no more nodes than `topology`. On a server, it also has those behind open switches."""
        return len(self.table.labels) == len(topology.table.labels)

    def translate(self, case: Document) -> Document:
        """Make a case for the table of a topology have the same effect on this model, which has the same nodes."""
        edits: Document = {}
        if displaced := self._displaced_by(case):
            edits["remove_inputs"] = displaced

        connected = [update["edge"] for update in case.get("edge_updates", ()) if update.get("weight")]
        if switches := self._inputs_at("edges", connected):
            edits["inputs"] = dict.fromkeys(switches, 1.0)

        if assignments := case.get("b_updates"):
            edits["b_updates"] = [
                item | {"new_value": item["new_value"] - self.injected(item["index"])} for item in assignments
            ]
        return case | edits if edits else case

    def update_to(self, new: Model) -> Document:
        """Return the update from this model to `new`. It sets only those inputs whose values differ."""
        update = difference(self.table, new.table)
        if increments := update.pop("delta_costs", None):
            rows = find(np.array(increments["indices"], object), new.table.labels)
            update["set_costs"] = increments | {"values": new.table.b[rows].tolist()}

        displaced = set(self._displaced_by(update))
        defined = [name for name in new.terms if name in displaced or not self._has_definition(name, new)]
        inputs = {
            "remove_inputs": [name for name in self.terms if name not in new.terms],
            "add_inputs": [self._definition(name, new) for name in defined],
            "inputs": {name: value for name, value in new.values.items() if value != self.values.get(name, value)},
        }
        return update | {key: edits for key, edits in inputs.items() if edits}

    def _definition(self, name: str, new: Model) -> Document:
        """Define an input as in `new`. An existing one keeps its value, which another client may just have set."""
        definition = new._declaration(name)
        if name in self.quorums:
            definition["min_reporters"] = self.quorums[name]
        if name not in self.values:
            definition["value"] = new.values[name]
        return definition


def model_without_inputs(topology: Topology) -> Model:
    return Model(topology.table)


def model_with_inputs(topology: Topology) -> Model:
    """Return the model that has the nodes of `topology`. It holds only while no switch changes which are supplied."""
    state = topology.state
    injections = state.devices.injections
    names = state.devices.inputs

    rows = list(names.injections.values())
    nodes = topology.node[injections.bus[rows]]
    coefficients = np.where(topology.supply.is_on[rows] & (nodes >= 0), injections.factor[rows], 0)
    labels = topology.table.labels[nodes]
    terms: dict[str, Document] = {
        name: {"b": {label: coefficient}} if coefficient else {}
        for name, label, coefficient in zip(names.injections, labels, coefficients.tolist())
    }
    for name, row in names.switches.items():
        terms[name] = {"edges": [state.devices.edges.name[state.devices.switches.edge[row]]]}

    own_power = topology.power.copy()
    own_power[rows, 0] -= coefficients * state.p[rows]
    table = topology.table._replace(b=topology.b(own_power)[:, 0], weight=_own_weights(topology))
    return Model(table, terms, readings.read(state))


def _own_weights(topology: Topology) -> Vector:
    state = topology.state
    closed = with_closed_switches(state)
    if closed is state:
        return topology.table.weight
    has_nodes = (topology.node[state.devices.edges.ends] >= 0).all(0)
    return np.where(Supply(closed).is_closed & has_nodes, state.weight * state.circuits, 0)


def with_closed_switches(state: State) -> State:
    """Return the state in which all switches that are inputs are closed. It is `state` itself if they already are."""
    switches = state.devices.inputs.switches
    if state.switches[list(switches.values())].all():
        return state
    return readings.with_readings(state, dict.fromkeys(switches, 1.0))


def follow(topology: Topology, actual: Model, model_of: Callable[[Topology], Model]) -> tuple[Topology, Model]:
    """Return the topology and the model with the inputs of `actual`, and its direct edits of `b`, edges and limits."""
    own = model_of(topology)
    table = actual.table
    node = find(own.table.labels, table.labels)
    edge = find(own.table.names, table.names)
    has_same_nodes = len(node) == len(table.labels) and -1 not in node
    has_same_edges = len(edge) == len(table.names) and -1 not in edge
    if not (has_same_nodes and has_same_edges and (own.table.ends == table.ends[:, edge]).all()):
        raise _edited_error("nodes or edges")
    if own.terms != actual.terms:
        raise _edited_error("definitions of the inputs")

    state = readings.with_readings(topology.state, actual.values)
    edited = table.weight[edge] != own.table.weight
    state.weight[edited] = table.weight[edge][edited] / np.maximum(state.circuits[edited], 1)
    state.shift = table.shift[edge]
    state.offset = table.offset[edge]
    state.limits = np.where(table.limits[:, edge] != own.table.limits, table.limits[:, edge], state.limits)

    topology = Topology(state)
    model = model_of(topology)
    if model.guard != own.guard:
        detail = "another client has opened a switch that cuts off an HVDC link, which the server does not stop"
        raise InvalidSystem(detail, "invalid_system", "close that switch, or call update(net, keep_inputs=True)")
    if not np.allclose(model.table.weight, table.weight[edge], rtol=1e-12, atol=0):
        raise _edited_error("nodes or edges")

    state.added[find(own.table.labels, state.devices.buses.device)] += table.b[node] - model.table.b
    topology.table = topology.table._replace(b=topology.b(topology.power)[:, 0])
    return topology, replace(model, table=model.table._replace(b=table.b[node]), quorums=actual.quorums)


def _edited_error(what: str) -> InvalidSystem:
    detail = f"the {what} of the grid were changed other than through its devices"
    return InvalidSystem(detail, "invalid_system", "call update(net) to make it match a net again")
