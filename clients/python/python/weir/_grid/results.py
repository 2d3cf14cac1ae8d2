"""Loadings as pandas tables, their AC counterparts, and their plot."""

from __future__ import annotations

import copy
from collections.abc import Iterable
from dataclasses import dataclass
from functools import cached_property
from importlib import import_module
from typing import TYPE_CHECKING, Any

import numpy as np

from weir._arrays import Array, Vector
from weir._errors import InvalidSystem
from weir._grid.columns import POWER_SIGNS
from weir._grid.devices import TABLES, Devices
from weir._grid.envelope import RESOLUTION, Envelope
from weir._grid.plans import as_case, is_contingency
from weir._grid.state import State
from weir._grid.table import find
from weir._grid.topology import Topology, shares
from weir._grid.validation import listing, numbers
from weir._live.outputs import MAX_REPR_LINES
from weir._live.what_if import LOSS_RESOLUTION, case_device_name

if TYPE_CHECKING:
    import pandas  # type: ignore[import, unused-ignore]
    from matplotlib.axes import Axes  # type: ignore[import, unused-ignore]

NAMED_LOSSES = 3
"""The number of cases with lost load that a summary of loadings names."""


@dataclass(frozen=True, repr=False, eq=False)
class LoadingSeries:
    """The result of :meth:`Grid.worst_loadings_over_time`. Each frame but `worst` has one row per step.

    Attributes
    ----------
    max_loading_percent : pandas.DataFrame
        The worst loadings, with one column per ``(element, index)``.
    cause : pandas.DataFrame
        The name of the case for each of them, or None if no case changes the loading.
    lost_load_mw, lost_generation_mw : pandas.DataFrame
        One column per case, with the values of :class:`CaseResult`.
    island_excess_mw : pandas.DataFrame
        One column per case, as in :meth:`Grid.worst_loadings`.
    worst : pandas.DataFrame
        One row per branch with its ``name``, its worst ``step``, and its loadings and their cause in that step, as in
        :meth:`Grid.worst_loadings`.
    """

    max_loading_percent: pandas.DataFrame
    cause: pandas.DataFrame
    lost_load_mw: pandas.DataFrame
    lost_generation_mw: pandas.DataFrame
    island_excess_mw: pandas.DataFrame
    worst: pandas.DataFrame
    _device_names: Array
    _cases: Array

    @cached_property
    def cause_name(self) -> pandas.DataFrame:
        """Like `cause`, with the ``name`` of each device that fails."""
        return _frame(self._device_names[self._cases], self.cause.index, self.cause.columns)

    def __repr__(self) -> str:
        shown = self.worst.nlargest(MAX_REPR_LINES, "max_loading_percent").dropna(axis=1, how="all")
        table = shown.drop(columns=["loading_percent", "limit_percent"], errors="ignore")
        title = f"weir.grids.LoadingSeries of {len(self.cause):,} steps and {len(self.lost_load_mw.columns):,} cases"
        notes = _describe_losses(self.lost_load_mw.max(), self.island_excess_mw.max())
        lines = [title, *notes, table.to_string(float_format="{:.1f}".format)]
        return "<" + "\n".join(lines) + ">"


def largest_losses(lost_load: pandas.Series) -> pandas.Series:
    """Return the items of a ``pandas.Series`` of lost load that are not 0, in descending order."""
    return lost_load[lost_load > LOSS_RESOLUTION].sort_values(ascending=False, kind="stable")


def _describe_losses(lost_load: Any, island_excess: Any) -> list[str]:
    """Return lines about the cases that lose load or overtax an island. Loadings alone would make them look mild."""
    lines = []
    for subject, powers in ("lose load", lost_load), ("exceed the power limits of an island", island_excess):
        if powers is not None and len(largest := largest_losses(powers)):
            named = [f"{_label(case)} ({power:,.1f} MW)" for case, power in largest.iloc[:NAMED_LOSSES].items()]
            lines.append(f"cases that {subject}: {len(largest):,}, led by {', '.join(named)}")
    return lines


def _label(key: Any) -> str:
    return " ".join(map(str, key)) if isinstance(key, tuple) else str(key)


class CaseNames:
    """The name or else the position of each case, and the names of its devices. Both end with None, for no case."""

    def __init__(self, devices: Devices, cases: list[Any]) -> None:
        names: list[Any] = []
        for index, case in enumerate(cases):
            is_edge = isinstance(case, str) and case in devices.edge_rows
            name = case if is_edge else as_case(devices, case).name
            names.append(index if name is None else name)

        device_names = [case_device_name(name, devices.given_names) for name in names]
        self.names = np.array([*names, None], object)
        self.device_names = np.array([*device_names, None], object)


class Branches:
    """The rows of a table of loadings: the branches and the rated switches. Three windings make one row."""

    def __init__(self, topology: Topology, cases: list[Any]) -> None:
        devices = topology.state.devices
        edges = devices.edges
        rated = devices.switches.rated
        self._windings = np.flatnonzero(edges.element == "trafo3w").reshape(3, -1)
        self._first = np.delete(np.arange(len(edges.name) + len(rated)), self._windings[1:].ravel())

        elements = np.append(edges.element, ["switch"] * len(rated))
        indices = np.append(edges.index, devices.net.switch.index[rated])
        levels = [elements[self._first], indices[self._first]]
        self.index = import_module("pandas").MultiIndex.from_arrays(levels, names=["element", "index"])
        self.devices = np.append(edges.device, devices.switches.device[rated])[self._first]
        self._names = [devices.names[device] for device in self.devices]

        given = np.fmin(*np.abs(topology.state.limits))
        rating = topology.rating[: len(given)]
        is_given = ~np.isnan(given) & np.isfinite(rating)
        share = np.divide(given, rating, out=_lowest_share(edges, cases), where=is_given)
        self.limit = 100 * np.append(share, np.ones(len(rated)))[self._first]

    def select(self, loading: Vector, values: Array) -> Array:
        """Return `values`, which has the shape of `loading`, at the most loaded winding of each row."""
        worst = np.nan_to_num(loading[self._windings]).argmax(0)
        values = values.copy()
        values[self._windings[0]] = np.take_along_axis(values[self._windings], worst[None], 0)[0]
        return np.asarray(values[self._first])

    def percent(self, loading: Vector) -> Vector:
        return np.asarray(100 * self.select(loading, loading))

    def worst(self, envelope: Envelope) -> tuple[Vector, Array]:
        """Return the loadings in percent and the numbers of their cases, which are -1 if no case matters."""
        has_no_loading = (envelope.loading < 0) | envelope.is_unrated[:, None]
        percent = self.percent(np.where(has_no_loading, np.nan, envelope.loading))
        change = percent - self.percent(envelope.base_loading)
        is_flat = np.isnan(percent) | (np.abs(change) < 200 * RESOLUTION)
        return percent, np.where(is_flat, -1, self.select(envelope.loading, envelope.cause))

    def table(self, **columns: Any) -> pandas.DataFrame:
        all_columns = {"name": self._names, **columns, "limit_percent": self.limit}
        return import_module("pandas").DataFrame(all_columns, self.index)

    def worst_loadings(self, envelope: Envelope, has_island: Array, cases: CaseNames) -> pandas.DataFrame:
        base = self.percent(envelope.base_loading)
        percent, cause = self.worst(envelope)

        own_case = find(self.devices, cases.names)
        losses = np.append(envelope.losses()[..., 0], np.full((1, 3), np.nan), 0)
        has_island = np.append(has_island, False)

        def island_columns(numbers: Array) -> dict[str, Array]:
            load, generation, excess = losses[numbers].T
            powers = {"lost_load_mw": load, "lost_generation_mw": generation, "island_excess_mw": excess}
            return {"causes_island": has_island[numbers], **powers}

        loadings = _loading_columns(base[:, 0], percent[:, 0], cause[:, 0], cases)
        table = self.table(**loadings, **island_columns(own_case))

        # No loading shows the violation of a generator, so each case that has one needs a row.
        unlisted = np.setdiff1d(np.flatnonzero(losses[:, 2] > 0), own_case)
        if not len(unlisted):
            return table
        return _with_case_rows(table, unlisted, cases, island_columns(unlisted))

    def series(self, envelopes: Iterable[Envelope], steps: Any, cases: CaseNames) -> LoadingSeries:
        """Join the `envelopes` of consecutive `steps`."""
        chunks = []
        for envelope in envelopes:
            percent, cause = self.worst(envelope)
            chunks.append((self.percent(envelope.base_loading), percent, cause, envelope.losses()))
        base, percent, cause, lost = (np.concatenate(parts, -1) for parts in zip(*chunks))

        worst_step = np.fmax(percent, -1).argmax(1)
        peaks = np.arange(len(percent)), worst_step
        columns = _loading_columns(base[peaks], percent[peaks], cause[peaks], cases)
        return LoadingSeries(
            max_loading_percent=_frame(percent.T, steps, self.index),
            cause=_frame(cases.names[cause.T], steps, self.index),
            lost_load_mw=_frame(lost[:, 0].T, steps, cases.names[:-1]),
            lost_generation_mw=_frame(lost[:, 1].T, steps, cases.names[:-1]),
            island_excess_mw=_frame(lost[:, 2].T, steps, cases.names[:-1]),
            worst=self.table(step=steps[worst_step], **columns),
            _device_names=cases.device_names,
            _cases=cause.T,
        )


def _with_case_rows(
    table: pandas.DataFrame, numbers: Array, cases: CaseNames, columns: dict[str, Array]
) -> pandas.DataFrame:
    """Append to a table of branches a row for each of the cases `numbers`, with `columns` and without loadings."""
    pandas = import_module("pandas")
    index = pandas.MultiIndex.from_product([["case"], numbers], names=table.index.names)
    rows = pandas.DataFrame({"name": cases.names[numbers], **columns}, index)
    return pandas.concat([table, rows])


def _lowest_share(edges: Any, cases: list[Any]) -> Vector:
    """Return for each edge the lowest share of its rating that it may carry in one of `cases`."""
    kinds = set(map(is_contingency, cases)) or {False}
    return np.asarray(np.min([edges.contingency_share if kind else edges.share for kind in kinds], 0))


def _loading_columns(base: Vector, worst: Vector, cause: Array, cases: CaseNames) -> dict[str, Array]:
    loadings = {"loading_percent": base, "max_loading_percent": worst}
    return loadings | {"cause": cases.names[cause], "cause_name": cases.device_names[cause]}


def _frame(values: Array, steps: Any, columns: Any) -> pandas.DataFrame:
    return import_module("pandas").DataFrame(values, steps, columns, values.dtype)


def to_net(topology: Topology) -> Any:
    """Return a copy of the net in the state of `topology`."""
    state = topology.state
    devices = state.devices
    is_cut = (state.weight == 0) & ~np.isin(devices.edges.element, ["trafo3w", "switch"])
    _check_has_equivalent(state, is_cut)

    net = copy.deepcopy(devices.net)
    _write_devices(net, topology, is_cut)
    _write_settings(net, topology)
    _write_added_injections(net, topology)
    return net


def _check_has_equivalent(state: State, is_cut: Array) -> None:
    """Reject direct edits of edges, except the shift of a ``trafo`` and the weight 0 of those that are cut."""
    edges = state.devices.edges
    weight, shift = state.nominal
    is_shifted = (state.shift != shift) & (edges.element != "trafo")
    is_scaled = ~np.isclose(state.weight, weight, 1e-12, 0, equal_nan=True)

    edited = edges.name[(is_scaled & ~is_cut) | is_shifted | (state.offset != 0)]
    if len(edited):
        detail = f"pandapower has no equivalent of the weights, shifts or offsets that were set for {listing(edited)}"
        raise InvalidSystem(detail, "invalid_system", "edit the net, and call update(net)")


def _write_devices(net: Any, topology: Topology, is_cut: Array) -> None:
    """Write which devices are in service, their power and their number of circuits."""
    state = topology.state
    devices = state.devices
    # pandapower would let an HVDC link deliver power although its other end is cut off.
    is_stopped = devices.injections.is_link & ~topology.supply.is_running
    is_on = {
        "buses": state.buses,
        "edges": state.edges & ~is_cut,
        "switches": state.switches,
        "injections": state.injections & ~is_stopped,
    }

    for name in TABLES:
        table = net[name]
        if not len(table):
            continue
        found = [devices.rows[f"{name} {index}"] for index in table.index]
        kind, _ = found[0]
        rows = [device_rows[0] for _, device_rows in found]

        table["closed" if name == "switch" else "in_service"] = is_on[kind][rows]
        if name in POWER_SIGNS:
            table["p_mw"] = state.p[rows]
        elif name in ("line", "trafo"):
            table["parallel"] = state.circuits[rows].astype(int)


def _write_settings(net: Any, topology: Topology) -> None:
    """Write the taps, the setpoints of HVDC links, the slacks of islands and the shifts of transformers."""
    state = topology.state
    for (device, column), value in state.settings.items():
        name, index = device.split()
        net[name][column] = np.where(net[name].index == int(index), value, numbers(net[name], column))

    for device in state.devices.injections.device[topology.supply.is_reference]:
        _, index = device.split()
        net.gen.loc[int(index), "slack"] = True

    _, nominal_shift = state.nominal
    is_trafo = state.devices.edges.element == "trafo"
    net.trafo["shift_degree"] += np.rad2deg(state.shift - nominal_shift)[is_trafo]


def _write_added_injections(net: Any, topology: Topology) -> None:
    """Create a static generator at each bus with added or redistributed power."""
    state = topology.state
    taken = shares(state, state.p[:, None])[:, 0] * topology.supply.is_running
    added = state.added + np.bincount(state.devices.injections.bus, taken, len(state.added))
    buses = np.flatnonzero(np.abs(added) > 1e-9)
    if len(buses):
        import_module("pandapower").create_sgens(net, net.bus.index[buses], added[buses], name="added injection")


def compare_with_ac(topology: Topology, branches: Branches, dc: Vector, options: dict[str, Any]) -> pandas.DataFrame:
    """Return the branches that are overloaded or most loaded in either model."""
    net = to_net(topology)
    has_slack = not np.isinf(topology.table.potential).all()
    if has_slack and _run_ac(net, options):
        ac = _ac_loadings(net, branches.index)
        min_voltage = net.res_bus.vm_pu.min()
        max_voltage = net.res_bus.vm_pu.max()
    else:
        ac = np.full(len(dc), np.nan)
        min_voltage = np.nan
        max_voltage = np.nan

    shown = _critical_rows(branches.table(dc_loading_percent=dc, ac_loading_percent=ac))
    shown = shown.sort_values(["ac_loading_percent", "dc_loading_percent"], ascending=False)
    return shown.assign(converged=not np.isnan(min_voltage), min_vm_pu=min_voltage, max_vm_pu=max_voltage)


def _run_ac(net: Any, options: dict[str, Any]) -> bool:
    """Run the AC power flow, and return whether it converges."""
    pandapower = import_module("pandapower")
    try:
        pandapower.runpp(net, **options)
    except pandapower.LoadflowNotConverged:
        return False
    return True


def _ac_loadings(net: Any, index: pandas.MultiIndex) -> Vector:
    results = {table: net[f"res_{table}"].reindex(columns=["loading_percent"]) for table in index.unique("element")}
    loadings: Vector = import_module("pandas").concat(results).loading_percent.reindex(index).to_numpy(float)
    return loadings


def _critical_rows(table: pandas.DataFrame) -> pandas.DataFrame:
    """Return the rows that exceed their limit or come closest to it in a column of loadings, or else the first."""
    usage = table.filter(like="loading").div(table.limit_percent, axis=0)
    is_highest = (usage.fillna(-1).rank(method="first", ascending=False) == 1) & usage.notna()
    is_critical = ((usage > 1) | is_highest).any(axis=1)
    return table[is_critical] if is_critical.any() else table[:1]


def plot_loadings(loadings: pandas.DataFrame | LoadingSeries, count: int = 15, *, ax: Axes | None = None) -> Axes:
    """Draw the most loaded branches with Matplotlib: their loading without and with their worst case.

    The title names the cases that lose the most load, if any do.

    Parameters
    ----------
    loadings : pandas.DataFrame or LoadingSeries
        A result of :meth:`Grid.worst_loadings`, or of a time series, which shows each branch in its worst step.
    count : int, optional
        The number of branches. Default is 15.
    ax : matplotlib.axes.Axes, optional
        Where to draw. By default a new figure is created.

    Returns
    -------
    matplotlib.axes.Axes
    """
    lost_load = getattr(loadings, "lost_load_mw", None)
    excess = getattr(loadings, "island_excess_mw", None)
    if isinstance(loadings, LoadingSeries):
        lost_load = loadings.lost_load_mw.max()
        excess = loadings.island_excess_mw.max()
        loadings = loadings.worst
    if "cause_name" not in getattr(loadings, "columns", ()):
        expected = "the result of worst_loadings or worst_loadings_over_time"
        raise TypeError(f"loadings: expected {expected}, found {type(loadings).__name__}")

    table = loadings.nlargest(count, "max_loading_percent")[::-1]
    if ax is None:
        size = (9, 1.3 + 0.3 * len(table))
        ax = import_module("matplotlib.pyplot").subplots(figsize=size, layout="constrained")[1]
    _draw_bars(ax, table)
    _label_axes(ax, table)

    lines = _describe_losses(lost_load, excess)
    if lines:
        ax.set_title("\n".join(lines), fontsize="medium", pad=30)
    return ax


def _draw_bars(ax: Axes, table: pandas.DataFrame) -> None:
    rows = np.arange(len(table))
    worst = table.max_loading_percent.to_numpy()
    is_over = worst > table.limit_percent.to_numpy()
    for selected, color, label in ((is_over, "#d55e00", "worst case, overloaded"), (~is_over, "#9ecae1", "worst case")):
        if selected.any():
            ax.barh(rows[selected], worst[selected], color=color, label=label)

    ax.barh(rows, table.loading_percent, 0.3, color="#1f3b57", label="base case")
    ax.vlines(table.limit_percent, rows - 0.5, rows + 0.5, color="black", label="limit")


def _label_axes(ax: Axes, table: pandas.DataFrame) -> None:
    rows = np.arange(len(table))
    ax.set_yticks(rows, _titles(table.name, map(_label, table.index)))

    titles = _titles(table.cause_name, table.cause)
    if "step" in table:
        titles = [f"{title} at {step}" for title, step in zip(titles, table.step)]
    causes = ax.secondary_yaxis("right")
    causes.set_yticks(rows, titles)
    causes.set_ylabel("cause")

    ax.set(xlabel="DC loading (%)", ymargin=0.01)
    ax.legend(loc="lower center", bbox_to_anchor=(0.5, 1), ncols=4, frameon=False)


def _titles(names: Iterable[Any], defaults: Iterable[Any]) -> list[str]:
    return [_text(name) or _text(default) for name, default in zip(names, defaults)]


def _text(value: Any) -> str:
    return value if isinstance(value, str) else ""
