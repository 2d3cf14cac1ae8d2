"""Live PageRank, as a labeled system that gains and loses nodes.

With the transition matrix ``P`` and the personalization ``p``, the ranks are proportional to the solution of
``(I - alpha P.T) y = p``. A dangling node has a zero row in ``P``, and normalizing ``y`` redistributes its rank like
``p``. For any other distribution, dangling nodes link to an auxiliary node that links to their targets, which keeps
the matrix sparse. Each of those two steps is damped by ``sqrt(alpha)``, so all columns are diagonally dominant.

Source: Gleich, *PageRank beyond the web*, SIAM Review 57 (2015), section 2.
"""

from __future__ import annotations

import copy
import math
import sys
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass
from enum import Enum
from itertools import chain, compress
from typing import Any

import numpy as np
from scipy import sparse
from weir._arrays import Vector
from weir._errors import InvalidOption, InvalidSystem, UnknownName
from weir._in_process import InProcessBackend
from weir._names import as_list
from weir._solve import as_finite_float, build_options
from weir._what_if import as_count

Links = dict[Any, tuple[float, ...]]
"""The successors of a node, each with the weights of its parallel edges."""


class _Auxiliary(Enum):
    NODE = 0


def pagerank(
    G: Any,
    alpha: float = 0.85,
    personalization: Mapping[Any, float] | None = None,
    max_iter: int | None = None,
    tol: float = 1e-6,
    nstart: Mapping[Any, float] | None = None,
    weight: str | None = "weight",
    dangling: Mapping[Any, float] | None = None,
) -> PageRank:
    """Compute PageRank like ``networkx.pagerank``, and keep it current while the graph changes.

    Parameters
    ----------
    G : networkx graph, tuple of arrays, or iterable of edges
        The graph, which is copied. An undirected edge counts in both directions. Directed edges can also be given as
        a tuple ``(sources, targets)`` or ``(sources, targets, weights)``, or as a list or array of such rows.
    alpha : float, optional
        Damping factor, in [0, 1). Default is 0.85.
    personalization : mapping, optional
        Non-negative teleportation weight of each node, and 0 for the others. By default all nodes have the same.
    max_iter : int, optional
        Maximum number of iterations for one version of the graph. Default is 10,000.
    tol : float, optional
        The ranks are at least as accurate as those of NetworkX with this tolerance: the relative residual is at most
        ``min(tol * (1 - alpha), 1e-8)``. Default is 1e-6.
    nstart : mapping, optional
        Initial guess for the ranks.
    weight : str or None, optional
        The edge attribute with the weight, which is 1 where it is missing. If None, all edges have weight 1.
    dangling : mapping, optional
        The weights of the targets of nodes without outgoing edges. Default is `personalization`. Adding or removing
        one of these targets takes time proportional to their number.

    Returns
    -------
    PageRank
        A mapping from nodes to their ranks. Change the graph through its methods.

    Raises
    ------
    InvalidSystem, InvalidOption
        If a weight is negative or not finite, an option is out of range, or no node of the graph has a positive
        weight in `personalization` or `dangling`.

    Examples
    --------
    >>> import weir
    >>> ranks = weir.pagerank([("a", "b"), ("b", "a")], personalization={"a": 1})
    >>> ranks.add_edge("a", "z")
    >>> ranks.remove_node("b")
    >>> round(ranks["z"], 4), ranks.top(1).nodes
    (0.4595, ('a',))
    """
    if not 0 <= (alpha := as_finite_float("alpha", alpha)) < 1:
        raise InvalidOption(f"alpha: expected at least 0 and less than 1, found {alpha}", "invalid_request")
    if (tol := as_finite_float("tol", tol)) <= 0:
        raise InvalidOption(f"tol: expected more than 0, found {tol}", "invalid_request")
    options = build_options("hybrid", None, min(tol * (1 - alpha), 1e-8), max_iter, None, None, None, None)
    return PageRank(G, alpha, personalization, nstart, weight, dangling, options | {"update_tolerance": 0.0})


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

    Each change is atomic, and costs the outgoing edges of the nodes whose edges it changes. A read solves all earlier
    changes together. Each call is thread-safe. An unknown node or edge raises :class:`UnknownName`.
    """

    def __init__(
        self,
        graph: Any,
        alpha: float,
        personalization: Any,
        nstart: Any,
        weight: str | None,
        dangling: Any,
        options: dict[str, Any],
    ) -> None:
        is_graph = hasattr(graph, "is_multigraph")
        self._is_directed, self._is_multigraph = not is_graph or graph.is_directed(), is_graph and graph.is_multigraph()
        self._alpha, self._weight = alpha, weight
        self._personalization = _distribution(personalization, "personalization")
        self._dangling = _distribution(dangling, "dangling")
        links: dict[Any, Links] = {node: {} for node in chain([_Auxiliary.NODE], graph if is_graph else ())}
        for u, v, given in self._arcs(graph.edges(data=True) if is_graph else _rows(graph)):
            successors = links.setdefault(u, {})
            successors[v] = successors.get(v, ()) + (given or (1.0,))
            links.setdefault(v, {})
        links[_Auxiliary.NODE] = self._dangling_links(links)
        self._links, self._nodes, count = links, list(links), len(links)
        if count > 1:
            self._check_distributions([], [])
        self._positions = {node: position for position, node in enumerate(links)}
        self._labels, self._next_label = dict(zip(links, map(str, range(count)))), count
        self._is_ranked = np.arange(count) > 0
        self._predecessors: dict[Any, set[Any]] = {node: set() for node in links}
        self._solved: tuple[Vector, Vector, float] | None = None
        rows: list[int] = []
        values: list[float] = []
        pointers = [0]
        for node, successors in links.items():
            for successor in successors:
                self._predecessors[successor].add(node)
            column = self._column(node, successors)
            rows += map(self._positions.__getitem__, column)
            values += column.values()
            pointers.append(len(rows))
        A = sparse.csc_array((values, rows, pointers), shape=(count, count)).tocsr()
        b, x0 = np.array([0.0, *map(self._teleportation, self._nodes[1:])]), None
        if guess := _distribution(nstart, "nstart"):
            x0 = np.array([guess.get(node, 0.0) for node in links]) * b.sum() / (1 - alpha) / sum(guess.values())
        self._system = InProcessBackend(A, b, x0, options, {"labels": list(self._labels.values()), "outputs": []})

    def __len__(self) -> int:
        with self._system.lock:
            return len(self._positions) - 1

    def __contains__(self, node: object) -> bool:
        return node in self._positions

    def __iter__(self) -> Iterator[Any]:
        with self._system.lock:
            return iter(list(compress(self._nodes, self._is_ranked.tolist())))

    def __getitem__(self, node: Any) -> float:
        with self._system.lock:
            self._require(node)
            return float(self._solve()[1][self._positions[node]])

    def __copy__(self) -> PageRank:
        with self._system.lock:
            return copy.deepcopy(self)

    def __repr__(self) -> str:
        return f"<weir.PageRank of {len(self):,} nodes>"

    def to_numpy(self) -> Vector:
        """Return all ranks, in the order of ``list(ranks)``. A new node can take the place of a removed one."""
        with self._system.lock:
            ranks: Vector = self._solve()[1][self._is_ranked]
            return ranks

    @property
    def error_bound(self) -> float:
        """A proven upper bound on the absolute error of each rank, including all rounding errors."""
        with self._system.lock:
            y, _, total = self._solve()
            residual = math.sqrt(len(y)) * self._system.residual_norm()
        # Columns are dominant by `margin`, so the 1-norm of the error of y is at most that of the residual divided by
        # it. Normalizing amplifies that error only by 1 / total. `rounding` covers any sum, and the entries of A.
        rounding = 4 * (len(y) + 8) * sys.float_info.epsilon
        margin = (1 - self._alpha) / (1 if self._dangling is None else 2)
        return float((1 + rounding) * (residual + rounding * abs(y).sum()) / margin / total + rounding)

    def top(self, count: int = 10) -> TopRanks:
        """Return the `count` highest ranks, or all if there are fewer, and whether the error bound proves them."""
        count = as_count("count", count)
        with self._system.lock:
            ranks = self.to_numpy()
            best = np.argpartition(-ranks, count)[: count + 1] if count < len(ranks) else np.arange(len(ranks))
            best = best[np.lexsort((best, -ranks[best]))]
            is_apart = -np.diff(ranks[best]) > 2 * self.error_bound
            nodes = tuple(self._nodes[position] for position in np.flatnonzero(self._is_ranked)[best[:count]])
        return TopRanks(nodes, tuple(ranks[best[:count]].tolist()), all(is_apart[count - 1 :]), all(is_apart))

    def has_edge(self, u: Any, v: Any) -> bool:
        """Return whether there is an edge from `u` to `v`."""
        return v in self._links.get(u, ())

    def add_node(self, node: Any) -> None:
        """Add a node without edges. Raise :class:`InvalidSystem` if it exists."""
        self.add_nodes_from([node])

    def add_nodes_from(self, nodes: Iterable[Any]) -> None:
        """Add several nodes, like :meth:`add_node`."""
        with self._system.lock:
            changed: dict[Any, Links] = {}
            for node in nodes:
                if node in self or node in changed:
                    raise InvalidSystem(f"expected a new node, found {node!r} again", "invalid_system")
                changed[node] = {}
            self._apply(changed, [])

    def remove_node(self, node: Any) -> None:
        """Remove a node and its edges. The last one with a weight in `personalization` or `dangling` must remain."""
        self.remove_nodes_from([node])

    def remove_nodes_from(self, nodes: Iterable[Any]) -> None:
        """Remove several nodes, like :meth:`remove_node`."""
        with self._system.lock:
            removed = dict.fromkeys(nodes)
            changed: dict[Any, Links] = {}
            for node in removed:
                self._require(node)
                for predecessor in self._predecessors[node]:
                    if predecessor not in removed:
                        del self._editable(changed, predecessor)[node]
            self._apply(changed, list(removed))

    def add_edge(self, u: Any, v: Any, weight: float | None = None) -> None:
        """Add an edge and any missing end. Outside a multigraph, an existing edge only gets the new `weight`."""
        self.add_edges_from([(u, v, {self._weight: weight})])

    def add_edges_from(self, edges: Iterable[Any]) -> None:
        """Add edges ``(u, v)``, ``(u, v, weight)`` or ``(u, v, attributes)``, like :meth:`add_edge`.

        A multigraph rejects ``(u, v, weight)``, because NetworkX would read the number as a key.
        """
        with self._system.lock:
            changed: dict[Any, Links] = {}
            for u, v, given in self._arcs(as_list(edges)):
                links = self._editable(changed, u)
                old = links.get(v, ())
                links[v] = old + (given or (1.0,)) if self._is_multigraph else given or old or (1.0,)
                if v not in self:
                    self._editable(changed, v)
            self._apply(changed, [])

    def remove_edge(self, u: Any, v: Any) -> None:
        """Remove an edge, but not its ends. Of parallel edges, the last one is removed."""
        self.remove_edges_from([(u, v)])

    def remove_edges_from(self, edges: Iterable[Any]) -> None:
        """Remove edges ``(u, v)``, like :meth:`remove_edge`."""
        with self._system.lock:
            changed: dict[Any, Links] = {}
            for u, v, _ in self._arcs(as_list(edges), sizes=(2,)):
                links = self._editable(changed, u)
                if v not in links:
                    raise UnknownName(f"expected an edge of the graph, found {(u, v)!r}", "unknown_name")
                if remaining := links.pop(v)[:-1]:
                    links[v] = remaining
            self._apply(changed, [])

    def _require(self, node: Any) -> None:
        if node not in self:
            raise UnknownName(f"expected a node of the graph, found {node!r}", "unknown_name")

    def _editable(self, changed: dict[Any, Links], node: Any) -> Links:
        """Return the copy of the links of `node` in `changed`."""
        if node not in changed:
            changed[node] = dict(self._links.get(node, {}))
        return changed[node]

    def _arcs(self, edges: Any, sizes: tuple[int, ...] = (2, 3)) -> Iterator[tuple[Any, Any, tuple[float, ...]]]:
        """Yield each direction of `edges`, with a tuple that has its weight if one is given."""
        for edge in edges:
            if not isinstance(edge, (tuple, list, np.ndarray)) or len(edge) not in sizes:
                raise InvalidSystem(f"expected an edge (u, v), found {edge!r}", "invalid_system")
            u, v, weight = (*edge, None)[:3]
            if self._is_multigraph and not isinstance(weight, dict | None):
                raise InvalidSystem(f"expected (u, v) or (u, v, attributes), found {edge!r}", "invalid_system")
            weight = weight.get(self._weight) if isinstance(weight, dict) else weight
            given = () if weight is None or self._weight is None else (_non_negative(weight, "weight", (u, v)),)
            yield u, v, given
            if not self._is_directed and u != v:
                yield v, u, given

    def _teleportation(self, node: Any) -> float:
        return 1.0 if self._personalization is None else self._personalization.get(node, 0.0)

    def _dangling_links(self, nodes: Iterable[Any]) -> Links:
        return {node: (self._dangling[node],) for node in nodes if node in self._dangling} if self._dangling else {}

    def _check_distributions(self, added: list[Any], removed: list[Any]) -> None:
        toggled = {*added, *removed}
        for name, weights in (("personalization", self._personalization), ("dangling", self._dangling)):
            if weights is not None and not any((node in self._links) != (node in toggled) for node in weights):
                raise InvalidSystem(f"{name}: the graph must have a node with a positive weight", "invalid_system")

    def _column(self, node: Any, links: Links) -> dict[Any, float]:
        """Return the column of `node` in the matrix."""
        column: dict[Any, float] = {}
        if total := math.fsum(chain.from_iterable(links.values())):
            damping = math.sqrt(self._alpha) if node is _Auxiliary.NODE else self._alpha
            column = {target: -damping * (math.fsum(weights) / total) for target, weights in links.items()}
        elif self._dangling is not None:
            column = {_Auxiliary.NODE: -math.sqrt(self._alpha)}
        column[node] = 1.0 + column.get(node, 0.0)
        return column

    def _apply(self, changed: dict[Any, Links], removed: list[Any]) -> None:
        """Give nodes, which may be new, the links in `changed`, and remove nodes to which no others link then."""
        added = [node for node in changed if node not in self]
        if added or removed:
            self._check_distributions(added, removed)
        if targets := self._dangling_links(added):
            self._editable(changed, _Auxiliary.NODE).update(targets)
        labels, gone = {node: str(number) for number, node in enumerate(added, self._next_label)}, set(removed)
        entries = []
        for node, links in changed.items():
            old = dict.fromkeys(self._column(node, self._links[node]), 0.0) if node in self else {}
            col = labels.get(node) or self._labels[node]
            for target, value in (old | self._column(node, links)).items():
                if target not in gone:
                    entries.append({"row": labels.get(target) or self._labels[target], "col": col, "new_value": value})
        update = {
            "remove_nodes": [self._labels[node] for node in removed],
            "add_nodes": list(labels.values()),
            "b_updates": [{"index": label, "new_value": self._teleportation(node)} for node, label in labels.items()],
            "matrix_updates": entries,
        }
        try:
            self._system.edit(update)
            self._record(changed, labels, removed)
        except InvalidSystem:
            raise
        except BaseException:
            self._system.abandon("a change of the graph was interrupted")  # The links may differ from the matrix.
            raise

    def _record(self, changed: dict[Any, Links], labels: dict[Any, str], removed: list[Any]) -> None:
        """Follow an update that the solver has accepted."""
        if growth := self._system.size - len(self._nodes):
            self._nodes += [None] * growth
            self._is_ranked = np.pad(self._is_ranked, (0, growth))
        self._solved, self._next_label = None, self._next_label + len(labels)
        for node, label in labels.items():
            position = self._system.position(label)
            assert position is not None
            self._nodes[position], self._is_ranked[position], self._positions[node] = node, True, position
            self._labels[node], self._links[node], self._predecessors[node] = label, {}, set()
        for node in chain(changed, removed):
            links = changed.get(node, {})
            for target in self._links[node].keys() ^ links.keys():
                self._predecessors[target] ^= {node}
            self._links[node] = links
        for node in removed:
            position = self._positions.pop(node)
            self._nodes[position], self._is_ranked[position] = None, False
            del self._labels[node], self._links[node], self._predecessors[node]

    def _solve(self) -> tuple[Vector, Vector, float]:
        """Return the solution, the rank at each position, and their ratio."""
        y = self._system.read().x
        if self._solved is None:
            ranks = np.maximum(y, 0.0) * self._is_ranked
            total = float(ranks.sum()) or 1.0
            self._solved = y, ranks / total, total
        return self._solved


def _rows(edges: Any) -> Iterable[Any]:
    """Return the edges of a tuple of columns, or of a collection of rows."""
    if not isinstance(edges, tuple):
        return as_list(edges)
    columns = list(map(as_list, edges))
    if len(columns) not in (2, 3) or len(set(map(len, columns))) > 1:
        detail = "expected (sources, targets) or (sources, targets, weights) of equal length"
        raise InvalidSystem(detail, "invalid_system", "pass single edges in a list")
    return zip(*columns)


def _non_negative(value: Any, name: str, owner: Any) -> float:
    try:
        if 0 <= (number := float(value)) <= 1e100:
            return number
    except (TypeError, ValueError, OverflowError):
        pass
    raise InvalidSystem(f"{name} of {owner!r}: expected a number from 0 to 1e100, found {value!r}", "invalid_system")


def _distribution(weights: Any, name: str) -> dict[Any, float] | None:
    """Return the positive values of a mapping or a pandas Series."""
    if weights is None:
        return None
    if not hasattr(weights, "items"):
        raise InvalidOption(f"{name}: expected a mapping from nodes to numbers, found {weights!r}", "invalid_request")
    return {node: number for node, value in weights.items() if (number := _non_negative(value, name, node))}
