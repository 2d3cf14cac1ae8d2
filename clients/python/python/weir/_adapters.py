"""Networks from NetworkX graphs. That package is optional."""

from __future__ import annotations

from collections import Counter
from collections.abc import Hashable, Iterable
from typing import TYPE_CHECKING, Any, cast

from weir._api import network
from weir._live.definition import output_documents
from weir._live.names import as_list, unknown_name
from weir._live.names import edge_name as name_by_ends
from weir._live.numbered import AmbiguousNumbers, NumberedLive, checked_inputs
from weir._live.system import Live
from weir._remote.backend import RemoteLive
from weir._remote.server import Server

if TYPE_CHECKING:
    import networkx  # type: ignore[import, unused-ignore]


class RemoteNumberedLive(NumberedLive, RemoteLive):
    """A graph on a server. To its other clients, a number is always an index."""


def from_networkx(
    graph: networkx.Graph[Any],
    *,
    ground: Hashable | Iterable[Hashable],
    weight: str | None = "weight",
    b: str | None = "injection",
    offset: str | None = "offset",
    limit: str | None = "limit",
    edge_name: str | None = "name",
    server: Server | None = None,
    **options: Any,
) -> Live:
    """Open a NetworkX graph as a network. The label of a node is ``str(node)``.

    Refer to an integer node by its label, as in ``grid.add("2", 1)``. A number is a position in ``graph.nodes``,
    so the network rejects one that is also the label of another node. The same holds for edges that numbers name.

    Parameters
    ----------
    graph : networkx.Graph, DiGraph, MultiGraph or MultiDiGraph
        A flow is positive from ``u`` to ``v``, as ``graph.edges`` lists the edge. Any edge conducts in both directions.
    ground : node or list of nodes
        The nodes whose potential is 0.
    weight, offset, limit, edge_name : str or None, optional
        Names of edge attributes, or None to ignore one. An edge without them has weight 1, offset 0, no limit, and the
        name ``"u-v"``, or ``"u-v-key"`` in a multigraph. Edges that share a name also get that form.
    b : str or None, optional
        Name of a node attribute. A node without it has 0 in ``b``.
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
    _check_attribute(b, "injection", {key for _, data in graph.nodes(data=True) for key in data})

    names = [str(edge[-1].get(edge_name, name_by_ends(edge[:-1]))) for edge in edges]
    uses = Counter(names)
    names = [name if uses[name] == 1 else name_by_ends(edge[:-1]) for name, edge in zip(names, edges)]
    labels = [str(node) for node in graph]

    ambiguous_nodes = AmbiguousNumbers("node", labels)
    ambiguous_edges = AmbiguousNumbers("edge", names)
    if options.get("outputs") is not None:
        options["outputs"] = as_list(options["outputs"])  # An iterator can be read only once.
        for output in output_documents(options["outputs"]):
            ambiguous_nodes.reject(output["indices"])
    if options.get("inputs") is not None:
        options["inputs"] = checked_inputs(options["inputs"], ambiguous_nodes, ambiguous_edges)

    system = (network if server is None else server.network)(
        [str(edge[0]) for edge in edges],
        [str(edge[1]) for edge in edges],
        [edge[-1].get(weight, 1.0) for edge in edges],
        [data.get(b, 0.0) for _, data in graph.nodes(data=True)],
        ground=[str(node) for node in (ground if isinstance(ground, list | set) else [ground])],
        offset=[edge[-1].get(offset, 0.0) for edge in edges],
        limit=[edge[-1].get(limit) for edge in edges],
        edge_names=names,
        labels=labels,
        **options,
    )

    system.__class__ = NumberedLive if server is None else RemoteNumberedLive
    numbered = cast(NumberedLive, system)
    numbered._nodes = ambiguous_nodes
    numbered._edges = ambiguous_edges
    return numbered


def _check_attribute(name: str | None, default: str, present: set[Hashable]) -> None:
    if name not in (None, default, *present):
        raise unknown_name(f"an attribute that the graph has as {default}", str(name), map(str, present))
