"""The entry point ``from_pandapower``."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, cast

from weir._api import network
from weir._errors import InvalidOption, SessionExists
from weir._grid.devices import Devices
from weir._grid.grid import Grid
from weir._grid.model import Model, model_with_inputs, model_without_inputs
from weir._grid.names import bus_numbers
from weir._grid.remote import RemoteGrid
from weir._grid.sharing import shared_model
from weir._grid.state import State
from weir._grid.table import difference
from weir._grid.topology import Topology
from weir._live.definition import output_documents
from weir._live.names import as_list
from weir._live.system import Live
from weir._remote.server import Server

if TYPE_CHECKING:
    from pandapower import pandapowerNet  # type: ignore[import, unused-ignore]


def from_pandapower(net: pandapowerNet, *, server: Server | None = None, **options: Any) -> Grid:
    """Open the DC model of a pandapower grid, the one that ``pandapower.rundcpp`` solves.

    The DC model tells nothing about voltage magnitudes, reactive power or losses; see :meth:`Grid.check_ac`.

    Parameters
    ----------
    net : pandapower.pandapowerNet
        The grid, which is copied.
    server : Server, optional
        Where to open the grid, which is then also a :class:`RemoteLive`. By default it is solved in this process.
    **options
        Other arguments of :func:`weir.network` or :meth:`Server.network`, except `inputs`. With the `name` of
        a session that was created from the same net, the grid continues with the values that its inputs have now.

    Raises
    ------
    TypeError
        If `net` is not a pandapower grid.
    InvalidSystem
        If it has invalid data or no slack, or has DC buses, converters, series compensators (``tcsc``) or
        controllers other than those of taps in service.
    """
    if options.pop("inputs", None) is not None:
        raise InvalidOption("the inputs of a grid follow from its devices", "invalid_request", "omit inputs")

    topology = Topology(State(Devices(net)))
    topology.state.devices.inputs.warn_of_renamed()
    if options.get("outputs") is not None:
        options["outputs"] = as_list(options["outputs"])  # An iterator can be read only once.
        numbers = bus_numbers(topology, topology.table.labels)
        for output in output_documents(options["outputs"]):
            numbers.reject(output["indices"])

    if server is not None:
        return _open_on_server(server, topology, options)
    model = model_with_inputs(topology)
    return _as_grid(model.open(network, **options), Grid, topology, model)


def _open_on_server(server: Server, topology: Topology, options: dict[str, Any]) -> Grid:
    model = shared_model(topology)
    try:
        system = model.open(server.network, **options)
    except SessionExists:  # It may have been created from this net before grids had inputs.
        model = model_without_inputs(topology)
        system = model.open(server.network, **options)

    grid = cast(RemoteGrid, _as_grid(system, RemoteGrid, topology, model))
    if model.guard is None:
        grid._is_foreign = grid.version > 0 and bool(difference(grid._read_model().table, topology.table))
    return grid


def _as_grid(system: Live, kind: type[Grid], topology: Topology, model: Model) -> Grid:
    system.__class__ = kind
    grid = cast(Grid, system)
    grid._topology = topology
    grid._model = model
    grid._known_version = 0
    return grid
