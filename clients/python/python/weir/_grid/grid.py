"""The public interface of a power grid."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import replace
from importlib import import_module
from typing import TYPE_CHECKING, Any, cast

import numpy as np

from weir._arrays import Array, DenseLike, IndexLike, Vector, VectorLike, as_vector
from weir._errors import InvalidOption, warn
from weir._grid import envelope, plans
from weir._grid.actions import Action, DeviceMethods, as_devices
from weir._grid.balances import Selection
from weir._grid.devices import BRANCHES, TABLES, Devices, DevicesLike, Slack, is_device_pair
from weir._grid.islands import island_outputs
from weir._grid.model import Model, follow, model_with_inputs, model_without_inputs
from weir._grid.names import ByDevice, bus_numbers
from weir._grid.plans import CaseLike, CasesLike, as_case, as_cases
from weir._grid.profiles import read_profiles
from weir._grid.readings import as_actions, as_readings, unordered_change_error, with_readings
from weir._grid.results import Branches, CaseNames, LoadingSeries, compare_with_ac, largest_losses, to_net
from weir._grid.screening import Screening
from weir._grid.state import State
from weir._grid.table import Flows, difference
from weir._grid.topology import Topology
from weir._grid.validation import listing
from weir._live.in_process import InProcessBackend
from weir._live.inputs import TimeLike, input_values, time_field
from weir._live.names import EdgeId, aligned, has_labels, per_item, unknown_name
from weir._live.network import NetworkBackend
from weir._live.numbered import AmbiguousNumbers, integers_in
from weir._live.outputs import Document, Edge, OutputValues, edge_rows, title
from weir._live.system import Live
from weir._live.what_if import Case, Report, WhatIfResults, as_count, report_document, worst_of_both

if TYPE_CHECKING:
    import pandas  # type: ignore[import, unused-ignore]
    from pandapower import pandapowerNet  # type: ignore[import, unused-ignore]

VALUES_PER_CHUNK = 1 << 21
"""Limits the number of steps times branches that are screened together."""


class Grid(DeviceMethods, Live):
    """A :class:`Live` network with pandapower's devices, as returned by :func:`from_pandapower`.

    A device is ``"line 3"`` or ``("line", 3)``, or else its ``name`` if that is unique. Results are indexed by the
    first form, and show both. Flows and ``b`` are in MW, weights in MW per radian, and the angles ``x`` in radians.

    Notes
    -----
    A flow is positive from the from-bus or the high-voltage side. A three-winding transformer has the flows
    ``"trafo3w 0 hv"``, ``mv`` and ``lv``. The limit of a flow is the branch's rating times its ``max_loading_percent``,
    or the rating of one of its switches if that is lower. In a case that takes anything out of service,
    ``max_loading_percent_nminus1`` takes the place of ``max_loading_percent``.

    Buses that closed switches join are one node, to which each of them refers, unless one of these switches has a
    rating. A bus without supply has no node. An integer is a position, and is rejected if a bus or a line at another
    position has it as its pandapower index.

    ``outputs`` and the report of a case can also name a bus coupler, whose flow is positive from its ``bus``, or any
    injection, such as an external grid. It has pandapower's sign, and that of an HVDC link is ``p_from_mw``.

    Each load, generator, static generator, storage unit and branch switch is one of the :attr:`Live.inputs`. It has
    the ``name`` of its device if no other injection or switch has that. Otherwise it is ``"load 3"``, or ``"load #3"``
    if the former is the name of any device. Its value is ``p_mw``, or 1 for a closed switch and 0 for an open one.
    ``b`` and the weights of a grid include its inputs.
    """

    _PUBLIC_NAME = "weir.grids.Grid"

    _topology: Topology
    _model: Model
    """What the solver has."""
    _known_version: int
    """The version that `_topology` and `_model` describe. One statement sets all, so Ctrl-C cannot split them."""
    _bus_numbers: AmbiguousNumbers | None = None
    """Computed when an integer is first used after a change of the topology."""

    @property
    def _network(self) -> NetworkBackend:
        return cast(NetworkBackend, ByDevice(self._backend.network, self._topology, self._check_nodes))

    def _check_nodes(self, ids: Sequence[Any]) -> None:
        """Reject an integer that could be a bus or a position."""
        if not any(isinstance(item, int) for item in ids):
            return
        with self._backend.lock:
            if self._bus_numbers is None:
                self._bus_numbers = bus_numbers(self._topology, self.labels or ())
            self._bus_numbers.reject(ids)

    def _indices(self, index: Any, name: str) -> Array:
        if is_device_pair(index) or (isinstance(index, list) and any(map(is_device_pair, index))):
            index = [self._topology.state.devices.find(bus, ("bus",)) for bus in as_devices(index)]
        self._check_nodes(integers_in(index))
        return super()._indices(index, name)

    def _resolve_entries(self, index: Any, value: Any) -> Any:
        return super()._resolve_entries([index] if is_device_pair(index) else index, value)

    def _current(self) -> Topology:
        """Return the topology, with the edits that were made without it, possibly by other clients."""
        with self._backend.lock:
            version = self.version
            if version != self._known_version:
                topology, model = self._follow(self._read_model())
                self._bus_numbers = None
                self._topology, self._model, self._known_version = topology, model, version
            return self._topology

    def _model_of(self, topology: Topology) -> Model:
        return model_with_inputs(topology)

    def _follow(self, actual: Model) -> tuple[Topology, Model]:
        return follow(self._topology, actual, model_with_inputs if actual.terms else model_without_inputs)

    def _read_model(self) -> Model:
        return self._parse(self._backend.network.definition())

    def _parse(self, definition: Document) -> Model:
        b = np.array(definition["vector"], float) if "vector" in definition else self._backend.read_b()
        return Model.parse(definition, b)

    def _act(self, action: Action) -> Grid:
        self._apply([action], time_field(action.time))
        return self

    def set_inputs(self, values: Mapping[str, float], time: TimeLike | None = None) -> None:
        """Set powers and switches by the names of their inputs, in one atomic update."""
        self._apply(as_actions(self._topology.state.devices, input_values(values)), time_field(time))

    def _apply(self, actions: list[Action], timestamp: Document) -> None:
        """Apply changes of devices. `timestamp` is empty, or has that field of an update."""
        with self._backend.lock:
            devices = self._topology.state.devices
            readings = as_readings(devices, actions)
            if timestamp:
                if readings is None:
                    raise unordered_change_error()
                times = cast(InProcessBackend, self._backend).input_times
                readings = times.without_late({"inputs": readings} | timestamp)["inputs"]
                actions = as_actions(devices, readings)

            self._current()
            is_linear = bool(self._model.terms) and not self._topology.state.redispatches
            if is_linear and readings and readings.keys() <= devices.inputs.injections.keys():
                self._set_readings(actions, {"inputs": readings} | timestamp)
            else:
                self._change(actions, {"inputs": readings} | timestamp if readings else {})

    def _set_readings(self, actions: list[Action], update: Document) -> None:
        """Apply `actions` whose only effect on the model is that `update` sets its inputs."""
        new = Topology(plans.changed(self._topology.state, actions))
        new.state.is_set[:] = False
        model = replace(self._model, values=self._model.values | update["inputs"])

        self._send(update, self._model, model)
        self._bus_numbers = None
        self._topology, self._model, self._known_version = new, model, self._known_version + 1

    def _change(self, actions: list[Action], fields: Document) -> None:
        old = self._current()
        new = Topology(plans.changed(old.state, actions))
        self._move(self._model, new, fields)
        warn_of_lost_supply(old, new)

    def _edit_edges(self, updates: list[Document]) -> None:
        with self._backend.lock:
            if self._topology.has_side_effects:
                new = Topology(plans.with_edges(self._current(), updates))
                self._move(self._model, new, {})
            else:
                self._network.edit({"edge_updates": updates})

    def _move(self, old: Model, new: Topology, fields: Document) -> Document:
        """Send the update from `old` to `new`, with further `fields`, and return it."""
        new.state.is_set[:] = False
        self._bus_numbers = None
        model = replace(self._model_of(new), quorums=old.quorums)
        update = old.update_to(model) | fields
        is_sent = self._send(update, old, model)
        self._topology, self._model, self._known_version = new, model, self._known_version + is_sent
        return update

    def _send(self, update: Document, old: Model, new: Model) -> bool:
        """Send an update unless it is empty, and return whether it was sent."""
        if update:
            self._backend.network.edit(update)
        return bool(update)

    def _injections(self) -> tuple[Sequence[str], Vector, Model]:
        """Return the labels, the own values of `b`, and a model that has the current inputs."""
        with self._backend.lock:
            return self.labels or (), self._backend.read_b(), self._model

    @property
    def b(self) -> Array:
        """The injection at each node, in MW, as a read-only array. It includes the inputs, and is 0 at a slack."""
        labels, own, model = self._injections()
        b: Vector = own + np.array([model.injected(label) for label in labels])
        b.setflags(write=False)
        return b

    def read_edges(self) -> dict[str, Edge]:
        """Return the current edges by name. One that is out of service or behind an open switch has weight 0."""
        with self._backend.lock:
            definition = self._backend.network.definition()
            model = self._parse(definition)
        return {
            edge.name: edge._replace(weight=edge.weight * model.factor(edge.name)) for edge in edge_rows(definition)
        }

    def add(self, index: IndexLike | DevicesLike, value: DenseLike) -> None:
        """Add to the injections at buses, in MW. They stay with their buses when couplers open."""
        self._inject(index, value, is_assigned=False)

    def set(self, index: IndexLike | DevicesLike, value: DenseLike) -> None:
        """Set the injections at the nodes of buses, in MW. The differences stay with these buses when couplers open."""
        self._inject(index, value, is_assigned=True)

    def _set_totals(self, index: IndexLike, value: DenseLike) -> None:
        """Set own values of `b`, so that its entries with their inputs become `value`."""
        coords, values = self._resolve_entries(index, value)
        if len(coords) == 1:
            labels, _, model = self._injections()
            nodes = [node if isinstance(node, str) else labels[node] for node in coords[0]]
            values = values - [model.injected(node) for node in nodes]
        self._backend.set(coords, values)

    def _inject(self, index: Any, value: DenseLike, *, is_assigned: bool) -> None:
        with self._backend.lock:
            edit = self._set_totals if is_assigned else super().add
            buses = as_devices(index)
            if not (has_labels(buses) or any(map(is_device_pair, buses))):
                return edit(index, value)

            devices = self._topology.state.devices
            rows = _bus_rows(devices, buses)
            # The solver records an injection only by node, and none at a slack.
            nodes = self._topology.node[list(rows.values())]
            has_slack = np.isfinite(self._topology.table.potential[nodes]).any()
            has_coupler = (devices.switches.edge < 0).any()
            if not (has_slack or has_coupler):
                return edit(index, value)

            if is_assigned:
                self._current()
            values = per_item(aligned(value, buses, "value"), len(buses), "value")
            edit(buses, values)

            topology = self._topology
            added = topology.state.added.copy()
            injected = topology.injected(topology.power)[:, 0] if is_assigned else None
            for item, row in rows.items():
                added[row] += values[item]
                if injected is not None:
                    added[row] -= injected[topology.node[row]]
                    injected[topology.node[row]] = values[item]
            self._topology = topology.with_added(added)

    def _outputs(self, ids: list[EdgeId] | None) -> OutputValues:
        selection = Selection(self._topology.state.devices, ids or [])
        lists_islands = ids is None and self._topology.supply.is_island_slack.any()
        if not (selection.devices or lists_islands):
            return self._network.outputs(ids)

        with self._backend.lock:
            return self._outputs_of(self._current(), ids)

    def _outputs_of(self, topology: Topology, ids: list[EdgeId] | None) -> OutputValues:
        """Return the outputs of the version that `_current` has returned. The caller has held the lock since."""
        selection = Selection(topology.state.devices, ids or [])
        balances = selection.balances(topology)
        listed = None if ids is None else selection.ids
        found = self._network.outputs(listed)
        if found.version != self._known_version:
            found = self._outputs_of_copy(topology, listed, found.doubtful_inputs)

        limited = island_outputs(topology)
        if ids is None:
            values = [*found._documents, *limited.values()]
        else:
            values = [limited.get(value["name"], value) for value in selection.outputs(found._documents, balances)]
        return OutputValues(values, found.version, found._device_names, doubtful_inputs=found.doubtful_inputs)

    def _outputs_of_copy(self, topology: Topology, ids: list[Any] | None, doubtful_inputs: int) -> OutputValues:
        """Return the outputs that belong to `topology`, although another client has made an update since."""
        copy = topology.table.open_copy(self._backend.network)
        values: OutputValues = ByDevice(copy._network, topology, self._check_nodes).outputs(ids)
        values.version = self._known_version
        values.doubtful_inputs = doubtful_inputs
        return values

    def update(self, A: pandapowerNet | None = None, b: VectorLike | None = None, *, keep_inputs: bool = False) -> int:
        """Make the grid match an edited pandapower net, in one atomic update of what differs.

        Parameters
        ----------
        A : pandapower.pandapowerNet, optional
            The net, in which anything may have changed. Changes that were made through this object or by other
            clients are overwritten.
        b : array_like, optional
            Instead of a net, the injections, as in :meth:`Live.update`.
        keep_inputs : bool, optional
            Whether the inputs that already exist keep their values, instead of taking those of the net. Use it while
            telemetry sets them.

        Returns
        -------
        int
            The number of edits of nodes, edges and inputs.
        """
        if A is None or b is not None:
            with self._backend.lock:
                return super().update(A, None if b is None else self._own_values(b))

        state = State(Devices(A))
        state.devices.inputs.warn_of_renamed(self._topology.state.devices.inputs.renamed)
        with self._backend.lock:
            old = self._model if self.version == self._known_version else self._read_model()
            update = self._move(old, Topology(with_readings(state, old.values) if keep_inputs else state), {})
        return _count_edits(update)

    def _own_values(self, b: VectorLike) -> Vector:
        """Return the own values that give the injections `b`."""
        labels, own, model = self._injections()
        totals = as_vector(self._aligned(b, "b"), len(own))
        injected = np.array([model.injected(label) for label in labels])
        return np.where(totals == own + injected, own, totals - injected)

    def to_pandapower(self, case: CaseLike | None = None) -> pandapowerNet:
        """Return a copy of the net in its current state, or in one `case` of :meth:`what_if`.

        Added and redistributed injections become static generators.
        """
        base = self._current()
        self._warn_of_doubts()
        return to_net(base if case is None else plans.after(base, as_case(base.state.devices, case)))

    def contingencies(self, *tables: str, slack: Slack = "single", all_circuits: bool = False) -> list[Case]:
        """Return the outage of each device in `tables` that is in service, by default of each branch.

        External grids and slack generators are omitted.
        For example, ``grid.contingencies("line", "gen", slack="distributed")``. See :meth:`outage` for the options.
        """
        for table in tables:
            if table not in TABLES:
                raise unknown_name("the name of a table", table, TABLES)

        selected = tables or BRANCHES
        cases = []
        for device in _devices_that_can_fail(self._current()):
            table, _, _ = device.rpartition(" ")
            if table in selected:
                cases.append(Case(device).outage(device, slack=slack, all_circuits=all_circuits))
        return cases

    def what_if(self, cases: CasesLike = "each_edge", *, report: Report = "limits") -> WhatIfResults:
        """Evaluate cases without applying them, as :meth:`Live.what_if` does.

        Parameters
        ----------
        cases : "each_edge", or one or a list of cases, optional
            A case is a :class:`Case`, a device that fails, or a list of devices that fail
            together. The default is the outage of each branch: one circuit, or a whole three-winding transformer.
        report : "limits" or dict, optional
            See :meth:`Live.what_if`.

        Raises
        ------
        UnknownName, InvalidSystem
            If a case refers to a device that does not exist or cannot take the change.
        """
        selection = report_document(report)
        with self._backend.lock:
            base = self._current()
            screening = Screening(
                base, self._model, self._backend.network, self._known_version, cases, selection, self._check_nodes
            )
        return WhatIfResults(screening.results(), is_counted=selection == "limits")

    def _warn_of_doubts(self) -> None:
        """Warn on behalf of a result that has no ``doubtful_inputs``."""
        if count := self._network.doubtful_inputs():
            warn(f"the result depends on inputs whose state is not good ({count:,}); see Grid.inputs")

    def _snapshot(self) -> tuple[Topology, Flows]:
        with self._backend.lock:
            base = self._current()
            self._warn_of_doubts()
            snapshot = self._backend.queries()[0] if isinstance(self._backend, InProcessBackend) else None
            return base, Flows(base.table) if snapshot is None else Flows(base.table, snapshot, self._model.translate)

    def worst_loadings(self, cases: CasesLike = "each_edge") -> pandas.DataFrame:
        """Find the worst loading of each branch and its cause, like pandapower's ``run_contingency`` with ``rundcpp``.

        It runs in this process, also for a grid on a server, and needs O(branches) memory.

        Parameters
        ----------
        cases : optional
            As in :meth:`what_if`.

        Returns
        -------
        pandas.DataFrame
            One row for each branch and rated switch, indexed by ``element`` and ``index``, so that ``.loc["line"]``
            lines up with ``net.line``. ``loading_percent`` is that of the base case, and ``max_loading_percent`` the
            highest in any case. Both are NaN without a rating. ``cause`` is that case, or None if no case changes the
            loading. ``causes_island`` is whether the case that is named after the branch cuts off buses.
            ``lost_load_mw`` and ``lost_generation_mw`` are those of that case, or NaN if there is none. So is
            ``island_excess_mw``, by which the generators of islands that keep running are outside their power limits.
            ``limit_percent`` is the N-1 limit if all cases are outages, and otherwise the lowest limit that applies.
            Any other case with such an excess adds a row with the ``element`` ``"case"``, its position in `cases` as
            the ``index``, its ``name``, and no loadings.
        """
        base, solver = self._snapshot()
        listed = as_cases(base, cases)
        found, has_island = envelope.of_state(base, solver, listed)
        return Branches(base, listed).worst_loadings(found, has_island, CaseNames(base.state.devices, listed))

    def worst_loadings_over_time(
        self,
        p_mw: pandas.DataFrame | Mapping[Any, pandas.DataFrame],
        cases: CasesLike = "each_edge",
        *,
        progress: bool = True,
    ) -> LoadingSeries:
        """Compute :meth:`worst_loadings` for every step of a time series. The grid does not change.

        Parameters
        ----------
        p_mw : pandas.DataFrame, or dict of them
            One row per step, and one column per device that :meth:`set_power` accepts. A dict has one
            frame per table, whose columns are its indices: ``{"load": frame}``, or ``{("load", "p_mw"): frame}`` as
            SimBench returns it. Other devices keep their power.
        cases : optional
            As in :meth:`what_if`. Outages are solved once for many steps. A case that closes a switch, or splits or
            removes a bus, is solved for each step.
        progress : bool, optional
            Whether to show a progress bar once the call has taken a second. Default is True.
        """
        base, solver = self._snapshot()
        listed = as_cases(base, cases)
        if any(isinstance(case, Case) and case._assigned for case in listed):
            raise InvalidOption("cases: a time series cannot set a bus", "invalid_request", "use add or set_power")

        steps, rows, values = read_profiles(base.state.devices, p_mw)
        values_per_step = max(len(base.rating), len(base.state.p))
        size = max(VALUES_PER_CHUNK // values_per_step, 1)
        chunks = np.hsplit(values, range(size, len(steps), size))

        def screen(chunk: Vector) -> envelope.Envelope:
            p = np.repeat(base.state.p[:, None], chunk.shape[1], 1)
            p[rows] = chunk
            return envelope.Series(base, solver, p).screen(listed, bar.update)

        style = {"unit": " cases", "unit_scale": True, "delay": 1, "disable": not progress}
        with import_module("tqdm.auto").tqdm(total=len(steps) * len(listed), **style) as bar:
            names = CaseNames(base.state.devices, listed)
            return Branches(base, listed).series(map(screen, chunks), steps, names)

    def check_ac(self, cases: int | CasesLike = 5, **options: Any) -> pandas.DataFrame:
        """Run pandapower's AC power flow for some cases, and show the DC and AC loadings side by side.

        Parameters
        ----------
        cases : int, or cases as in :meth:`what_if`, optional
            A number selects that many outages of branches: those that lose the most load, and the causes of the worst
            loadings, about half of each. Default is 5. ``weir.Case()`` is the base case.
        **options
            Arguments of ``pandapower.runpp``.

        Returns
        -------
        pandas.DataFrame
            Indexed by ``case``, ``element`` and ``index``: the branches that are overloaded or the most loaded in
            either model, and the range of the case's voltages. If ``converged`` is False, the AC values are NaN, and
            the case may be a voltage collapse. ``lost_buses`` counts the buses that lose their supply.
        """
        if isinstance(cases, int | np.integer):
            cases = self._worst_outages(cases)
        base, solver = self._snapshot()
        devices = base.state.devices
        listed = as_cases(base, cases) or [Case("base")]
        names = CaseNames(devices, listed)

        tables = []
        for case, device_name in zip(listed, names.device_names):
            topology = plans.after(base, as_case(devices, case))
            branches = Branches(base, [case])
            flows = solver.all([difference(base.table, topology.table)])
            dc = branches.percent(envelope.loadings(topology, flows))
            table = compare_with_ac(topology, branches, dc[:, 0], options)

            is_cut = base.supply.is_supplied & ~topology.supply.is_supplied
            lost_buses = is_cut[: len(devices.net.bus)].sum()
            tables.append(table.assign(lost_buses=lost_buses, case_device_name=device_name))
        return import_module("pandas").concat(tables, keys=list(names.names[:-1]), names=["case"])

    def _worst_outages(self, count: int) -> list[str]:
        """Return the branches whose outages lose the most load or cause the worst loadings, about half of each."""
        worst = self.worst_loadings()
        usage = (worst.max_loading_percent / worst.limit_percent).to_numpy()
        causes = list(worst.cause.iloc[np.argsort(-usage)].dropna().unique())
        losing = [f"{element} {index}" for element, index in largest_losses(worst.lost_load_mw).index]
        return worst_of_both(losing, causes, as_count("cases", count))


def warn_of_lost_supply(old: Topology, new: Topology) -> None:
    devices = new.state.devices
    is_cut_off = old.supply.is_running & ~new.supply.is_running & new.state.injections
    cut_off = dict.fromkeys(devices.injections.device[is_cut_off])
    titles = [title(device, devices.given_names.get(device)) for device in cut_off]
    if titles:
        warn(f"these devices have lost their supply: {listing(titles)}")


def _bus_rows(devices: Devices, items: list[Any]) -> dict[int, int]:
    """Return the row of each of `items` that is a bus, by its position in the list."""
    rows = {}
    for position, item in enumerate(items):
        bus = devices.lookup(item, ("bus",))
        if bus is not None:
            _, bus_rows = devices.rows[bus]
            rows[position] = bus_rows[0]
    return rows


def _count_edits(update: Document) -> int:
    """Count the items in the fields of an update, each of which is a list, a mapping by name, or has columns."""
    count = 0
    for field, edits in update.items():
        items = next(iter(edits.values())) if isinstance(edits, dict) and field != "inputs" else edits
        count += len(items)
    return count


def _devices_that_can_fail(topology: Topology) -> list[str]:
    """Return the devices that are in operation, except for slacks."""
    devices = topology.state.devices
    supply = topology.supply
    operating = [
        *devices.buses.device[topology.node >= 0],
        *devices.edges.device[topology.table.weight != 0],
        *devices.switches.device[topology.state.switches],
        *devices.injections.device[supply.is_running & ~supply.is_slack],
    ]
    return list(dict.fromkeys(operating))
