"""A power grid on a server, which it shares with other clients."""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from dataclasses import replace
from typing import Any, TypeVar, cast

import numpy as np

from weir._arrays import Array, IndexLike, Vector
from weir._errors import InvalidSystem, SolveError, UnknownName
from weir._grid import plans
from weir._grid.actions import Action
from weir._grid.grid import Grid, warn_of_lost_supply
from weir._grid.model import Model, follow, model_without_inputs
from weir._grid.readings import as_actions, as_readings, unordered_change_error
from weir._grid.sharing import guarded, shared_model
from weir._grid.table import find
from weir._grid.topology import Topology
from weir._live.names import EdgeId
from weir._live.outputs import Document, Edge, OutputValues
from weir._live.system import Entries, Live
from weir._remote.backend import RemoteBackend, RemoteLive
from weir._remote.network import RemoteNetwork

T = TypeVar("T")

NO_FLOW = {"value": 0.0, "error_bound": 0.0, "error_bound_kind": "proven"}


class RemoteGrid(Grid, RemoteLive):
    """A grid on a server.

    Any number of clients can set its loads, generators, storage units and branch switches, which are inputs. The state
    of all other devices exists only in the process that has changed it. Any other :class:`Grid` then raises
    :class:`InvalidSystem` for whatever needs that state, until it calls :meth:`Grid.update`.

    Notes
    -----
    A bus that only branch switches cut off keeps its node on the server, where it is an island. Its entry of ``x`` is
    NaN. Watches, :meth:`Live.states` and other clients treat it as in any network.
    """

    _is_foreign = False
    """Whether a session without a guard had been changed before it was opened, so that its devices are unknown."""

    def _model_of(self, topology: Topology) -> Model:
        return shared_model(topology)

    def _device_names(self) -> Mapping[str, str]:
        return self._topology.state.devices.given_names

    def _follow(self, actual: Model) -> tuple[Topology, Model]:
        if actual.guard is None and not (self._is_foreign or self._model.guard):
            return follow(self._topology, actual, model_without_inputs)  # It was created before grids had inputs.
        if actual.guard != (self._model.guard or shared_model(self._topology).guard):
            raise _foreign_error()
        if self._model.expected:
            return self._revise(actual)
        return follow(self._topology, actual, shared_model)

    def _revise(self, actual: Model) -> tuple[Topology, Model]:
        """Follow `actual`, and send what its readings change apart from inputs, such as the shares of an outage."""
        known = self._model.values
        topology, old = follow(self._topology, replace(actual, values=known), shared_model)
        changed = {name: value for name, value in actual.values.items() if value != known[name]}
        if not changed:
            return topology, old

        new = Topology(plans.changed(topology.state, as_actions(topology.state.devices, changed)))
        new.state.is_set[:] = False
        model = replace(shared_model(new), quorums=actual.quorums)
        self._send(replace(old, values=actual.values).update_to(model), old, model)
        return new, model

    def _catch_up(self) -> None:
        """Revise the server's model if it needs that, unless another grid has taken over."""
        if self._model.expected and self._has_guard_of(self._model):
            self._current()

    def _send(self, update: Document, old: Model, new: Model) -> bool:
        try:
            return super()._send(guarded(update, old, new), old, new)
        except UnknownName as error:
            if old.guard and not self._has_guard_of(old):
                raise _foreign_error() from error
            raise

    def _has_guard_of(self, model: Model) -> bool:
        return model.guard is not None and cast(RemoteNetwork, self._backend.network).has_input(model.guard)

    def _apply(self, actions: list[Action], timestamp: Document) -> None:
        with self._backend.lock:
            if self._model.guard is None:
                self._change([], {})
            readings = as_readings(self._topology.state.devices, actions)
            if readings and self._model.expected:
                before = self._topology
                self._send({"inputs": readings} | timestamp, self._model, self._model)
                self._catch_up()
                warn_of_lost_supply(before, self._topology)
            elif readings is None and timestamp:
                raise unordered_change_error()
            elif readings and timestamp:
                self._set_timed_readings(actions, readings, timestamp)
            elif readings is None or self._stops_link(actions, readings):
                self._change(actions, {})
            elif readings:
                self._set_untimed_readings(actions, readings)

    def _opens_switch(self, readings: dict[str, float]) -> bool:
        switches = self._topology.state.devices.inputs.switches
        return any(name in switches and not value for name, value in readings.items())

    def _stops_link(self, actions: list[Action], readings: dict[str, float]) -> bool:
        """Return whether `actions` cut off an HVDC link, which changes more than inputs."""
        if not (self._opens_switch(readings) and self._topology.state.devices.injections.is_link.any()):
            return False
        try:
            old = self._current()
        except InvalidSystem:  # Only the grid that knows the other devices can stop a link.
            return False
        return bool((Topology(plans.changed(old.state, actions)).supply.is_on != old.supply.is_on).any())

    def _set_timed_readings(self, actions: list[Action], readings: dict[str, float], timestamp: Document) -> None:
        """Send values of which the server skips the late ones, so that their effect is known only afterward."""
        may_stop_link = self._stops_link(actions, readings)
        self._send({"inputs": readings} | timestamp, self._model, self._model)
        if may_stop_link:
            with suppress(InvalidSystem):  # A redundant bridge with the same reading may have stopped it first.
                self._stop_cut_off_links()

    def _stop_cut_off_links(self) -> None:
        """Stop the HVDC links that the switches on the server cut off."""
        actual = self._read_model()
        if actual.guard == self._model.guard:
            old = self._topology
            self._bus_numbers = None
            self._topology, self._model = self._revise(actual)
            warn_of_lost_supply(old, self._topology)

    def _set_untimed_readings(self, actions: list[Action], readings: dict[str, float]) -> None:
        """Send values that no newer ones can supersede, and apply them here too, which saves a download."""
        old = None
        if self._opens_switch(readings):
            with suppress(InvalidSystem):  # A reading is right even if the other devices are unknown.
                old = self._current()

        self._set_readings(actions, {"inputs": readings})
        if old is not None:
            warn_of_lost_supply(old, self._topology)

    def _injections(self) -> tuple[Sequence[str], Vector, Model]:
        self._catch_up()
        definition = self._backend.network.definition()
        b = np.array(definition["vector"], float)
        return definition["labels"], b, Model.parse(definition, b)

    def _indices(self, index: Any, name: str) -> Array:
        self._catch_up()
        topology = self._topology
        has_coupler = (topology.state.devices.switches.edge < 0).any()
        if not self._model.has_nodes_of(topology) or (has_coupler and not self._has_guard_of(self._model)):
            self._current()  # Another client may have changed the node of a bus, or whether it is supplied.
        return super()._indices(index, name)

    def _may_have_island(self) -> bool:
        """Return whether switches may have cut off buses. Unlike `_current`, this does not download the network."""
        if not self._model.has_nodes_of(self._topology):
            return True
        has_switch = bool(self._topology.state.devices.inputs.switches)
        return has_switch and not cast(RemoteBackend, self._backend).has_unique_solution()

    def _outputs(self, ids: list[EdgeId] | None) -> OutputValues:
        self._catch_up()
        if ids is None and self._topology.state.devices.can_balance_island.any():
            self._current()
        values = super()._outputs(ids)
        is_complete = all(value["value"] is not None for value in values._documents)
        if is_complete and not self._may_have_island():
            return values

        with self._backend.lock:
            try:
                topology = self._current()
                if self._known_version != values.version:
                    values = self._outputs_of(topology, ids)
            except (InvalidSystem, UnknownName):  # The devices are unknown, or an output uses an unsupplied bus.
                return values

        is_cut_off = dict(zip(topology.table.names, ~topology.is_active))
        documents = [_without_flow(value) if is_cut_off.get(value["name"]) else value for value in values._documents]
        return OutputValues(documents, values.version, values._device_names, doubtful_inputs=values.doubtful_inputs)

    def read_edges(self) -> dict[str, Edge]:
        with self._backend.lock:
            self._catch_up()
            edges = super().read_edges()
            with suppress(InvalidSystem):
                topology = self._current()
                for name in topology.table.names[~topology.is_active]:
                    edges[name] = edges[name]._replace(weight=0.0)
            return edges

    def _solved(self, on_server: Callable[[], T], on_copy: Callable[[Live], T]) -> T:
        """Read from the server or, if buses without supply are islands there, from a copy that lacks them."""
        self._catch_up()
        if not self._may_have_island():
            with suppress(SolveError):
                return on_server()
        with self._backend.lock:
            topology = self._current()
            if self._model.has_nodes_of(topology):
                return on_server()
            with topology.table.open_copy() as copy:
                return on_copy(copy)

    @property
    def x(self) -> Array:
        def in_positions(copy: Live) -> Array:
            rows = find(np.array(self.labels, object), copy.labels)
            x = np.append(copy.x, np.nan)[rows]
            x.setflags(write=False)
            return x

        return self._solved(lambda: self._backend.read().x, in_positions)

    @property
    def error_bound(self) -> float:
        return self._solved(lambda: self._backend.error_bound()[0], lambda copy: copy.error_bound)

    @property
    def error_bound_kind(self) -> str:
        return self._solved(lambda: self._backend.error_bound()[1], lambda copy: copy.error_bound_kind)

    @property
    def doubtful_inputs(self) -> int:
        return self._solved(lambda: self._backend.read().doubtful_inputs, lambda _: self._network.doubtful_inputs())

    def entries(self, indices: IndexLike, **options: Any) -> Entries:
        def by_label(copy: Live) -> Entries:
            labels = self.labels or ()
            nodes = [node if isinstance(node, str) else labels[node] for node in self._select(indices, "entry of x")]
            return replace(copy.entries(nodes, **options), indices=find(np.array(nodes, object), labels))

        return self._solved(lambda: Live.entries(self, indices, **options), by_label)


def _without_flow(output: Document) -> Document:
    low, high = output.get("min"), output.get("max")
    is_violated = (low is not None and low > 0) or (high is not None and high < 0)
    return output | NO_FLOW | {"state": "violated" if is_violated else "within", "loading": 0.0 if high else None}


def _foreign_error() -> InvalidSystem:
    detail = "another client has changed devices that are not inputs, such as a bus coupler or a line"
    hint = "make such changes through one Grid, or take over with update(net, keep_inputs=True) and the current net"
    return InvalidSystem(detail, "invalid_system", hint)
