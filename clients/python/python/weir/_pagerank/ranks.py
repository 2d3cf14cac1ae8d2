"""The public interface to the ranks of a changing graph."""

from __future__ import annotations

import copy
import math
from collections.abc import Hashable, Iterable, Iterator, Mapping
from contextlib import contextmanager
from dataclasses import dataclass
from importlib import import_module
from typing import TYPE_CHECKING, Any

import numpy as np

from weir._arrays import Array, Vector
from weir._errors import InvalidOption
from weir._live.names import as_list
from weir._live.what_if import as_count
from weir._pagerank.change import Change
from weir._pagerank.rows import Row, check_row, read_multigraph_row, read_row, read_weight
from weir._pagerank.system import RankSystem
from weir._pagerank.tables import EdgesLike, Schema, read_table, rows_to_remove
from weir._pagerank.weights import as_distribution, as_weight

if TYPE_CHECKING:
    import pandas  # type: ignore[import, unused-ignore]


@dataclass(frozen=True)
class TopRanks:
    """The highest ranks, as returned by :meth:`PageRank.top`. Iteration yields pairs of a node and its rank.

    Attributes
    ----------
    nodes, ranks : tuple
        The nodes and their ranks, in descending order.
    set_is_proven : bool
        Whether the error bound proves that every other node has a lower rank. A tie is never proven.
    order_is_proven : bool
        Whether it proves that too, and also the order.
    """

    nodes: tuple[Any, ...]
    ranks: tuple[float, ...]
    set_is_proven: bool
    order_is_proven: bool

    def __iter__(self) -> Iterator[tuple[Any, float]]:
        return zip(self.nodes, self.ranks)


class PageRank(Mapping[Any, float]):
    """The current ranks of a changing graph, as returned by :func:`pagerank`. They sum to 1.

    Each change is atomic. Its amortized cost is the number of outgoing edges, including parallel ones, of the nodes
    whose edges it changes. A read solves all earlier changes together. Each call is thread-safe. An unknown node, edge
    or key raises :class:`UnknownName`.

    Parallel edges have keys as in a NetworkX multigraph: 0, 1, 2 and so on, unless others are given.
    """

    def __init__(self, system: RankSystem, schema: Schema) -> None:
        self._system = system
        self._schema = schema

    def __len__(self) -> int:
        with self._system.lock:
            return len(self._system.nodes)

    def __contains__(self, node: object) -> bool:
        with self._system.lock:
            return node in self._system.nodes

    def __iter__(self) -> Iterator[Any]:
        with self._system.lock:
            nodes = self._system.nodes
            return iter(nodes.at(nodes.is_occupied))

    def __getitem__(self, node: Hashable) -> float:
        with self._system.lock:
            position = self._system.nodes.position(node)
            return float(self._system.ranks()[position])

    def __copy__(self) -> PageRank:
        with self._system.lock:
            return copy.deepcopy(self)

    def __repr__(self) -> str:
        return f"<weir.types.PageRank of {len(self):,} nodes>"

    def to_numpy(self) -> Vector:
        """Return all ranks, in the order of ``list(ranks)``. A new node can take the place of a removed one."""
        with self._system.lock:
            ranks: Vector = self._system.ranks()[self._system.nodes.is_occupied]
            return ranks

    def to_pandas(self) -> pandas.Series:
        """Return all ranks as a ``pandas.Series``, indexed by node."""
        pandas = import_module("pandas")
        with self._system.lock:
            index = pandas.Index(list(self), name="node", tupleize_cols=False)
            return pandas.Series(self.to_numpy(), index, name="pagerank")

    @property
    def error_bound(self) -> float:
        """A proven upper bound on the absolute error of each rank, including all rounding errors."""
        with self._system.lock:
            return self._system.error_bound()

    def top(self, count: int = 10) -> TopRanks:
        """Return the `count` highest ranks, or all if there are fewer, and whether the error bound proves them."""
        count = as_count("count", count)
        with self._system.lock:
            ranks = self.to_numpy()
            with_runner_up = _highest(ranks, count + 1)
            is_gap_proven = -np.diff(ranks[with_runner_up]) > 2 * self.error_bound

            best = with_runner_up[:count]
            positions = np.flatnonzero(self._system.nodes.is_occupied)[best]
            nodes = self._system.nodes.at(positions)

        return TopRanks(
            nodes=tuple(nodes),
            ranks=tuple(ranks[best].tolist()),
            set_is_proven=all(is_gap_proven[count - 1 :]),
            order_is_proven=all(is_gap_proven),
        )

    def set_personalization(self, personalization: Mapping[Any, float] | None) -> None:
        """Replace the `personalization` of :func:`pagerank`. Only the right-hand side of the system changes."""
        distribution = as_distribution(personalization, "personalization")
        with self._system.lock:
            self._system.set_personalization(distribution)

    def has_edge(self, u: Hashable, v: Hashable) -> bool:
        """Return whether there is an edge from `u` to `v`."""
        with self._system.lock:
            nodes = self._system.nodes
            if u not in nodes or v not in nodes:
                return False
            return self._system.adjacency.has_edge(nodes.position(u), nodes.position(v))

    def get_weight(self, u: Hashable, v: Hashable, *, key: Hashable = None) -> float:
        """Return the total weight of the edges from `u` to `v`, or that of the parallel edge with `key`."""
        with self._system.lock:
            edges = self._system.begin_change().existing_edges(u, v, key)
        return math.fsum(edges.values()) if key is None else edges[key]

    def set_weight(self, u: Hashable, v: Hashable, weight: float, *, key: Hashable = None) -> None:
        """Set the weight of an existing edge. Without a `key`, parallel edges are merged into the oldest one."""
        if self._schema.weight is None:
            detail = "cannot set a weight, because the graph ignores weights"
            raise InvalidOption(detail, "invalid_request", "call weir.pagerank without weight=None")
        with self._changing() as change:
            change.set_weight(u, v, as_weight(weight, "weight", (u, v)), key)

    def add_node(self, node: Hashable) -> None:
        """Add a node without edges. Raise :class:`InvalidSystem` if it exists."""
        self.add_nodes_from([node])

    def add_nodes_from(self, nodes: Iterable[Hashable]) -> None:
        """Add several nodes, like :meth:`add_node`."""
        with self._changing() as change:
            for node in nodes:
                change.add_node(node)

    def remove_node(self, node: Hashable) -> None:
        """Remove a node and its edges. The last one with a weight in `personalization` or `dangling` must remain."""
        self.remove_nodes_from([node])

    def remove_nodes_from(self, nodes: Iterable[Hashable]) -> None:
        """Remove several nodes, like :meth:`remove_node`."""
        with self._changing() as change:
            for node in nodes:
                change.remove_node(node)

    def add_edge(self, u: Hashable, v: Hashable, weight: float | None = None, *, key: Hashable = None) -> None:
        """Add an edge and any missing end.

        If the edge exists, the option `repeated` of :func:`pagerank` applies. A parallel edge whose `key` exists only
        gets the new `weight`.
        """
        with self._changing() as change:
            change.add_edge(Row(u, v, read_weight(u, v, weight, self._schema), key))

    def add_edges_from(self, edges: EdgesLike) -> None:
        """Add edges like :meth:`add_edge`: rows, columns, a DataFrame or a sparse matrix, as for :func:`pagerank`.

        A dense array always has one edge in each row. A NetworkX multigraph also takes rows
        ``(u, v, key, attributes)``. It rejects ``(u, v, weight)``, because NetworkX would read the number as a key.
        """
        table = read_table(edges, self._schema)
        if table is not None:
            with self._system.lock:
                self._system.add_table(table)
            return

        read = read_multigraph_row if self._system.kind.is_multigraph else read_row
        with self._changing() as change:
            for edge in as_list(edges):
                change.add_edge(read(edge, self._schema))

    def remove_edge(self, u: Hashable, v: Hashable, key: Hashable = None) -> None:
        """Remove an edge, but not its ends. Of parallel edges, the one with `key` is removed, or else the newest."""
        with self._changing() as change:
            change.remove_edge(u, v, key)

    def remove_edges_from(self, edges: EdgesLike) -> None:
        """Remove edges like :meth:`remove_edge`: rows ``(u, v)``, two columns, or the edges of a DataFrame.

        A NetworkX multigraph also takes ``(u, v, key)``.
        """
        sizes = (2, 3) if self._system.kind.is_multigraph else (2,)
        with self._changing() as change:
            for edge in rows_to_remove(edges, self._schema):
                check_row(edge, sizes, "(u, v), or (u, v, key) in a NetworkX multigraph")
                change.remove_edge(*edge)

    @contextmanager
    def _changing(self) -> Iterator[Change]:
        """Collect edits, and apply them unless one raises an exception."""
        with self._system.lock:
            change = self._system.begin_change()
            yield change
            self._system.apply(change)


def _highest(ranks: Vector, count: int) -> Array:
    """Return the indices of the `count` highest ranks, or of all if there are fewer, in descending order of rank."""
    indices = np.argpartition(-ranks, count - 1)[:count] if count <= len(ranks) else np.arange(len(ranks))
    return indices[np.lexsort((indices, -ranks[indices]))]
