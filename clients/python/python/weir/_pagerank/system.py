"""A graph and the live system for its ranks, which change together."""

from __future__ import annotations

import math
import sys
import threading
from collections.abc import Container, Hashable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass, replace
from itertools import repeat
from typing import Any

import numpy as np

from weir._arrays import Array, Vector
from weir._errors import InvalidSystem
from weir._live.in_process import InProcessBackend
from weir._pagerank.adjacency import Adjacency
from weir._pagerank.change import Change, GraphKind
from weir._pagerank.edges import Edges
from weir._pagerank.matrix import LinkMatrix
from weir._pagerank.nodes import Nodes
from weir._pagerank.tables import EdgeTable
from weir._pagerank.weights import Distribution, named

VACANCY_DIVISOR = 16
"""The system has this fraction of vacant positions for new nodes, which amortizes the cost of growing it."""

REBUILD_DIVISOR = 8
"""The system is assembled again if a table changes more than this fraction of its entries. At three million links,
editing a tenth of them took half as long as an assembly."""


@dataclass(frozen=True)
class Settings:
    """The parameters of the random walk, and the options of the solver."""

    alpha: float
    personalization: Distribution | None
    dangling: Distribution | None
    options: dict[str, Any]


class RankSystem:
    """The nodes, the edges and the solver. The caller holds `lock`."""

    def __init__(self, table: EdgeTable, kind: GraphKind, settings: Settings, guess: Distribution | None) -> None:
        """Take over the arrays of `table`, whose edges are resolved."""
        capacity = _capacity_for(len(table.nodes))
        self.kind = kind
        self.nodes = Nodes(table.nodes, capacity)
        self.adjacency = Adjacency(table.edges, capacity, table.keys)
        self._settings = settings
        if table.nodes:
            self._check_distributions(settings, ())

        self._matrix = LinkMatrix(settings.alpha, capacity, uses_auxiliary=settings.dangling is not None)
        self._y = self._initial_guess(guess) if guess else None
        self._ranks: Vector | None = None
        self._backend = self._open(self._matrix, table.edges)

    @property
    def lock(self) -> threading.RLock:
        return self._backend.lock

    def ranks(self) -> Vector:
        """Solve, and return the rank at each position."""
        y = self._backend.read().x
        if self._ranks is None or y is not self._y:
            self._ranks = None  # Ctrl-C must not leave the old ranks beside the new solution.
            self._y = y
            scores, total = self._scores(y)
            self._ranks = scores / total
        return self._ranks

    def error_bound(self) -> float:
        """Solve, and return an upper bound on the error of each rank."""
        y = self._backend.read().x
        _, total = self._scores(y)
        residual = math.sqrt(len(y)) * self._backend.residual_norm()

        # Columns are dominant by `margin`, so the 1-norm of the error of y is at most that of the residual divided by
        # it. Normalizing amplifies that error only by 1 / total. `rounding` covers any sum over nodes or over the
        # edges of one node, and so the entries of A.
        rounding = 4 * (len(y) + self.adjacency.max_degree() + 8) * sys.float_info.epsilon
        error = (residual + rounding * abs(y).sum()) / self._matrix.margin
        return float((1 + rounding) * error / total + rounding)

    def set_personalization(self, personalization: Distribution | None) -> None:
        settings = replace(self._settings, personalization=personalization)
        if self.nodes:
            self._check_distributions(settings, ())
        self.nodes.warn_of_unknown(personalization, "personalization")

        b = self.nodes.to_vector(personalization)
        with self._updating():
            self._backend.update(None, b)
            self._settings = settings

    def begin_change(self) -> Change:
        return Change(self.nodes, self.adjacency, self.kind)

    def apply(self, change: Change) -> None:
        if change.added or change.removed:
            self._check_distributions(self._settings, change.added | change.removed)
        if not self._has_room(change.added):
            self._rebuild(self.adjacency.edges(), self._capacity_with(change.added), {})

        entries = self._matrix.columns_of_links(change.links)
        with self._updating():
            self._backend.set(*entries)
            for source, links in change.links.items():
                self.adjacency.set_links(source, links)
            self._change_nodes(change.added, change.removed)

    def add_table(self, table: EdgeTable) -> None:
        """Add edges and their missing ends, without running Python code for each."""
        positions, added = self.nodes.place(table.nodes)
        if added:
            self._check_distributions(self._settings, added)

        new = Edges(positions[table.edges.sources], positions[table.edges.targets], table.edges.weights)
        if not self.kind.is_directed:
            new = new.in_both_directions()

        edited = self._edited_edges(new) if self._has_room(added) else None
        if edited is None:
            edges = self.adjacency.edges().followed_by(new).resolved(self.kind.repeated)
            self._rebuild(edges, self._capacity_with(added), added)
            return

        entries = self._matrix.columns_of_edges(edited)
        with self._updating():
            self._backend.set(*entries)
            self.adjacency.set_edges(edited)
            self._change_nodes(added, {})

    def _edited_edges(self, new: Edges) -> Edges | None:
        """Return all edges that the sources of `new` will have, or None if a new assembly is cheaper than edits."""
        limit = (self.adjacency.edge_count + self._matrix.order) // REBUILD_DIVISOR
        if len(new) > limit:
            return None
        edges = self.adjacency.edges_from(np.unique(new.sources)).followed_by(new)
        return edges.resolved(self.kind.repeated) if len(edges) <= limit else None

    @contextmanager
    def _updating(self) -> Iterator[None]:
        """Close the system if an update fails halfway. The solver may reject its first step, which changes nothing."""
        backend = self._backend
        version = backend.version()
        try:
            yield
        except BaseException as error:
            is_rejected = isinstance(error, InvalidSystem) and self._backend is backend and backend.version() == version
            if not is_rejected:
                self._backend.abandon("a change of the graph was interrupted")
            raise

    def _change_nodes(self, added: dict[Hashable, int], removed: dict[Hashable, int]) -> None:
        """Add and remove nodes, with their weights in the distributions."""
        toggled = added | removed
        if not toggled:
            return
        self.nodes.add(added)
        self.nodes.remove(removed)

        positions = np.fromiter(toggled.values(), np.int64)
        b = self.nodes.is_occupied[positions].astype(np.float64)
        if self._settings.personalization is not None:
            b *= np.fromiter(map(self._settings.personalization.get, toggled, repeat(0.0)), np.float64)
        self._backend.set((positions,), b)

        dangling = self._settings.dangling
        if dangling is not None and not dangling.keys().isdisjoint(toggled):
            self._set_auxiliary_column(dangling, vacated=positions[len(added) :])

    def _set_auxiliary_column(self, dangling: Distribution, vacated: Array) -> None:
        """Link the auxiliary node to the nodes of `dangling` in the graph, and no longer to `vacated` positions."""
        targets, weights = self.nodes.locate(dangling)
        targets = np.concatenate([targets, vacated])
        weights = np.pad(weights, (0, len(vacated)))
        self._backend.set(*self._matrix.auxiliary_column(targets, weights))

    def _check_distributions(self, settings: Settings, toggled: Container[Hashable]) -> None:
        """Check that each distribution has a node of the graph, once the `toggled` nodes are added or removed."""
        for name, weights in (("personalization", settings.personalization), ("dangling", settings.dangling)):
            if weights is None:
                continue
            will_have_node = any((node in self.nodes) != (node in toggled) for node in weights)
            if not will_have_node:
                detail = f"{name}: the graph must have a node with a positive weight"
                hint = f"it would have none of {named(list(weights))}" if weights else "give a node a weight"
                raise InvalidSystem(detail, "invalid_system", hint)

    def _has_room(self, added: dict[Hashable, int]) -> bool:
        return len(self.nodes) + len(added) <= self._matrix.auxiliary

    def _capacity_with(self, added: dict[Hashable, int]) -> int:
        return max(self._matrix.order, _capacity_for(len(self.nodes) + len(added)))

    def _rebuild(self, edges: Edges, capacity: int, added: dict[Hashable, int]) -> None:
        """Replace all edges and the solver, and add nodes. O(edges)."""
        matrix = replace(self._matrix, order=capacity)
        adjacency = Adjacency(edges, capacity, self.adjacency.keys)
        backend = self._open(matrix, edges)
        backend.lock = self.lock  # Other threads may be waiting for it.

        with self._updating():
            self.nodes.grow(capacity)
            self.adjacency = adjacency
            self._matrix = matrix
            self._backend = backend
            self._change_nodes(added, {})

    def _open(self, matrix: LinkMatrix, edges: Edges) -> InProcessBackend:
        """Create a solver that starts from the last solution."""
        A = matrix.assemble(edges, self.nodes.locate(self._settings.dangling or {}))
        b = _padded(self.nodes.to_vector(self._settings.personalization), matrix.order)
        x0 = None if self._y is None else _padded(self._y, matrix.order)
        return InProcessBackend(A, b, x0, self._settings.options, None)

    def _initial_guess(self, guess: Distribution) -> Vector:
        total = float(self.nodes.to_vector(self._settings.personalization).sum()) / (1 - self._settings.alpha)
        return self.nodes.to_vector(guess) / sum(guess.values()) * total

    def _scores(self, y: Vector) -> tuple[Vector, float]:
        """Return the ranks before normalization, and their divisor."""
        scores = np.maximum(y, 0.0) * self.nodes.is_occupied
        return scores, float(scores.sum()) or 1.0


def _capacity_for(nodes: int) -> int:
    return nodes + nodes // VACANCY_DIVISOR + 16


def _padded(vector: Vector, length: int) -> Vector:
    return np.concatenate([vector, np.zeros(length - len(vector))])
