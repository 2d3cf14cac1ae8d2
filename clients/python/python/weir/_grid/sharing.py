"""The model of a grid on a server, whose inputs any client may set at any time."""

from __future__ import annotations

import hashlib
from dataclasses import replace

import numpy as np

from weir._errors import InvalidSystem
from weir._grid import readings
from weir._grid.model import Model, model_with_inputs, with_closed_switches
from weir._grid.state import State
from weir._grid.topology import Topology
from weir._live.outputs import Document


def shared_model(topology: Topology) -> Model:
    """Return a model that is right for any values of its inputs, or else for the current ones.

    It has every bus that closing the switches would supply, so setting an input never changes its nodes or edges.
    What open switches cut off is an island. While injections depend on other devices, as after a distributed outage,
    no model is right for all values. The inputs that matter are then `expected` to keep their values. Once one
    changes, the server marks all results as doubtful, until this process sends a new model.

    The rest of the state exists only in this process. The *guard* is an input without effect that is named after a
    hash of that state, by which a client sees whether another one has changed it.
    """
    state = topology.state
    closed = _closed_topology(topology)
    if closed is None:
        without_powers = readings.with_readings(state, dict.fromkeys(state.devices.inputs.injections, 1.0))
        model = model_with_inputs(topology)
        expected = {name: model.values[name] for name in (*_shared_injections(state), *state.devices.inputs.switches)}
        return replace(model, guard=_guard(without_powers), expected=expected)

    values = readings.read(state)
    without_readings = readings.with_readings(state, dict.fromkeys(values, 1.0))
    return replace(model_with_inputs(closed), values=values, guard=_guard(without_readings))


def _shared_injections(state: State) -> list[str]:
    """Return the inputs of the injections on whose power the shares of an outage may depend."""
    injections = state.devices.inputs.injections
    if state.references.any() or any(redispatch.separates_slacks() for redispatch in state.redispatches):
        return list(injections)

    is_lost = np.zeros(len(state.p), bool)
    for before, after, _ in state.redispatches:
        is_lost |= before.is_running != after.is_running
    return [name for name, row in injections.items() if is_lost[row]]


def _closed_topology(topology: Topology) -> Topology | None:
    """Return the topology with closed switches, unless the injections are more than a sum of inputs."""
    state = topology.state
    if state.redispatches or state.references.any():
        return None

    closed_state = with_closed_switches(state)
    try:
        closed = topology if closed_state is state else Topology(closed_state)
    except InvalidSystem:  # A switch would connect a branch without a reactance.
        return None
    has_stopped_link = (closed.supply.is_on != topology.supply.is_on).any()
    return None if has_stopped_link else closed


def _guard(state: State) -> str:
    devices = state.devices
    connections = devices.edges.ends, devices.switches.edge, devices.switches.other, devices.injections.bus
    in_service = state.buses, state.edges, state.switches, state.injections, state.circuits
    settings = state.nominal, state.p, devices.injections.factor, state.references
    shares = (redispatch.weights for redispatch in state.redispatches)

    digest = hashlib.sha256()
    for array in (*connections, *in_service, *settings, *shares):
        digest.update(np.nan_to_num(array).astype("<f8").tobytes())
    return f"grid state {digest.hexdigest()[:16]}"


def guarded(update: Document, old: Model, new: Model) -> Document:
    """Add the replacement of the guard, which fails the whole update if another client has replaced it first."""
    if old.guard == new.guard and not update.keys() - {"inputs", "timestamp"}:
        return update
    added = {"add_inputs": [*update.get("add_inputs", ()), {"name": new.guard}]}
    removed = {"remove_inputs": [old.guard, *update.get("remove_inputs", ())]} if old.guard else {}
    return update | added | removed
