"""Networks from NetworkX graphs and pandapower grids. Both packages are optional."""

from __future__ import annotations

import copy
import importlib
import math
from collections import Counter
from typing import Any

import numpy as np
from weir._api import network
from weir._arrays import Array
from weir._errors import InvalidSystem, warn
from weir._live import Live
from weir._names import edge_name as name_by_ends
from weir._names import unknown_name
from weir._server import Server

WINDINGS = ("hv", "mv", "lv")


def from_networkx(
    graph: Any,
    *,
    ground: Any,
    weight: str | None = "weight",
    injection: str | None = "injection",
    offset: str | None = "offset",
    limit: str | None = "limit",
    edge_name: str | None = "name",
    server: Server | None = None,
    **options: Any,
) -> Live:
    """Open a NetworkX graph as a network. The label of a node is ``str(node)``.

    Refer to an integer node by its label, as in ``grid.add("2", 1)``: a number is the position in ``graph.nodes``.
    This function warns if the two differ.

    Parameters
    ----------
    graph : networkx.Graph, DiGraph, MultiGraph or MultiDiGraph
        A flow is positive from ``u`` to ``v``, as ``graph.edges`` lists the edge. Any edge conducts in both directions.
    ground : node or list of nodes
        The nodes whose potential is 0.
    weight, offset, limit, edge_name : str or None, optional
        Names of edge attributes, or None to ignore one. An edge without them has weight 1, offset 0, no limit, and the
        name ``"u-v"``, or ``"u-v-key"`` in a multigraph. Edges that share a name also get that form.
    injection : str or None, optional
        Name of a node attribute. A node without it has no injection.
    server : Server, optional
        Where to open the network. By default it is solved in this process.
    **options
        Other arguments of :func:`weir.network` or :meth:`Server.network`.

    Raises
    ------
    UnknownName
        If no edge or node has a named attribute, other than a default one.
    """
    edges = list(graph.edges(data=True, keys=True) if graph.is_multigraph() else graph.edges(data=True))
    on_edges = {key for edge in edges for key in edge[-1]}
    for name, default in ((weight, "weight"), (offset, "offset"), (limit, "limit"), (edge_name, "name")):
        _check_attribute(name, default, on_edges)
    _check_attribute(injection, "injection", {key for _, data in graph.nodes(data=True) for key in data})
    names = [str(edge[-1].get(edge_name, name_by_ends(edge[:-1]))) for edge in edges]
    uses = Counter(names)
    for index, node in enumerate(graph):
        if isinstance(node, int | np.integer) and node != index:
            warn(f'node {node} has index {index}; a number is an index, so refer to the node by its label "{node}"')
            break
    return (network if server is None else server.network)(
        [str(edge[0]) for edge in edges],
        [str(edge[1]) for edge in edges],
        [edge[-1].get(weight, 1.0) for edge in edges],
        [data.get(injection, 0.0) for _, data in graph.nodes(data=True)],
        ground=[str(node) for node in (ground if isinstance(ground, list | set) else [ground])],
        offset=[edge[-1].get(offset, 0.0) for edge in edges],
        limit=[edge[-1].get(limit) for edge in edges],
        edge_names=[name if uses[name] == 1 else name_by_ends(edge[:-1]) for name, edge in zip(names, edges)],
        labels=[str(node) for node in graph],
        **options,
    )


def _check_attribute(name: str | None, default: str, present: set[Any]) -> None:
    if name not in (None, default, *present):
        raise unknown_name(f"an attribute that the graph has as {default}", str(name), map(str, present))


def from_pandapower(net: Any, *, server: Server | None = None, **options: Any) -> Live:
    """Open the DC model of a pandapower grid, the one that ``pandapower.rundcpp`` solves, as a network.

    Flows and injections are in MW, weights in MW per radian, and ``x`` has the voltage angles in radians, relative to
    the first slack bus. The DC model tells nothing about voltage magnitudes, reactive power or losses.

    Parameters
    ----------
    net : pandapower.pandapowerNet
        The grid, which is not modified. Elements that are out of service or not supplied are left out.
    server : Server, optional
        Where to open the network. By default it is solved in this process.
    **options
        Other arguments of :func:`weir.network` or :meth:`Server.network`.

    Raises
    ------
    TypeError
        If `net` is not a pandapower grid.
    InvalidSystem
        If the grid has DC buses.

    Notes
    -----
    Nodes and edges are named by their table and index: ``"bus 7"``, ``"line 3"``, ``"trafo 0"``, ``"trafo3w 0 hv"``.
    Buses that closed switches join are one node, named after the first. A flow is positive from the from-bus or the
    high-voltage side. The limit of a line or transformer is its rating at nominal voltage, scaled by its
    ``max_loading_percent`` if it has one.
    """
    if not isinstance(net, importlib.import_module("pandapower").pandapowerNet):
        found = type(net).__name__
        raise TypeError(f"net: expected a pandapowerNet, found {found}; read a file with pandapower.from_json(path)")
    if len(net.get("bus_dc", ())):
        raise InvalidSystem("grids with DC buses are not supported", "invalid_system", "model DC links as dcline")
    net = copy.deepcopy(net)
    importlib.import_module("pandapower").rundcpp(net, numba=False)
    columns = (importlib.import_module(f"pandapower.pypower.idx_{table}") for table in ("bus", "brch", "gen"))
    buses, branches, generators = columns
    model = net._ppc["internal"]
    bus, branch, generator, slacks = model["bus"].real, model["branch"].real, model["gen"].real, model["ref"]
    sources, targets = branch[:, [branches.F_BUS, branches.T_BUS]].astype(np.int64).T
    tap = branch[:, branches.TAP]
    weight = model["baseMVA"] / (branch[:, branches.BR_X] * np.where(tap == 0, 1, tap))
    # Every slack bus is grounded, so differences between their angles become offsets.
    fixed = np.zeros(len(bus))
    fixed[slacks] = bus[slacks, buses.VA] - bus[slacks[0], buses.VA]
    offset = weight * np.deg2rad(fixed[sources] - fixed[targets] - branch[:, branches.SHIFT])
    generation = np.bincount(generator[:, generators.GEN_BUS].astype(np.int64), generator[:, generators.PG], len(bus))
    names, limits = _branch_names_and_limits(net)
    return (network if server is None else server.network)(
        sources,
        targets,
        weight,
        generation - bus[:, buses.PD] - bus[:, buses.GS],
        ground=slacks,
        offset=offset,
        limit=limits[model["branch_is"]],
        edge_names=names[model["branch_is"]],
        labels=_bus_labels(net, len(bus)),
        **options,
    )


def _bus_labels(net: Any, count: int) -> list[str]:
    """Label the nodes of pandapower's model. It adds some, such as the star point of a three-winding transformer."""
    labels = {net._pd2ppc_lookups["bus"][index]: f"bus {index}" for index in net.bus.index[::-1]}
    return [labels.get(node, f"auxiliary {node}") for node in range(count)]


def _branch_names_and_limits(net: Any) -> tuple[Array, Array]:
    """Return the names and the limits in MW of all branches of pandapower's model, in service or not."""
    count = len(net._ppc["internal"]["branch_is"])
    names, limits = np.empty(count, object), np.full(count, math.inf)
    for element, (start, end) in net._pd2ppc_lookups["branch"].items():
        table = net[element][net._impedance_bb_switches] if element == "switch" else net[element]
        suffixes = [f" {side}" for side in WINDINGS] if element == "trafo3w" else [""]
        names[start:end] = [f"{element} {index}{suffix}" for suffix in suffixes for index in table.index]
        if element == "line":
            voltage = net.bus.vn_kv.loc[table.from_bus].to_numpy()
            ratings = [math.sqrt(3) * voltage * table.max_i_ka * table.df * table.parallel]
        elif element == "trafo":
            ratings = [table.sn_mva * table.df * table.parallel]
        elif element == "trafo3w":
            ratings = [table[f"sn_{side}_mva"] for side in WINDINGS]
        else:
            continue
        share = table.max_loading_percent.fillna(100) / 100 if "max_loading_percent" in table else 1
        limits[start:end] = np.concatenate([rating * share for rating in ratings])
    return names, limits
