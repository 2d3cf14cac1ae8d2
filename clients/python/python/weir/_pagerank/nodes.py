"""The positions of the nodes among the unknowns of the linear system."""

from __future__ import annotations

from collections.abc import Hashable, Iterable, Iterator
from itertools import chain, compress, count, repeat
from typing import Any

import numpy as np

from weir._arrays import Array, Vector
from weir._errors import UnknownName, warn
from weir._pagerank.edges import POSITION
from weir._pagerank.weights import Distribution, named


class Nodes:
    """A mapping between nodes and positions. A new node takes the position of a removed one, if there is any."""

    def __init__(self, nodes: list[Hashable], capacity: int) -> None:
        self._positions = dict(zip(nodes, count()))
        self._nodes = np.empty(capacity, object)
        self._nodes[: len(nodes)] = np.fromiter(nodes, object, len(nodes))
        self._vacated: list[int] = []
        self.is_occupied = np.arange(capacity) < len(nodes)

    def __len__(self) -> int:
        return len(self._positions)

    def __contains__(self, node: object) -> bool:
        return node in self._positions

    def at(self, positions: Array) -> list[Any]:
        return list(self._nodes[positions])

    def position(self, node: Hashable) -> int:
        if node not in self._positions:
            raise UnknownName(f"expected a node of the graph, found {node!r}", "unknown_name")
        return self._positions[node]

    def vacancies(self) -> Iterator[int]:
        """Iterate over the positions that the next new nodes take. They can exceed the capacity."""
        return chain(reversed(self._vacated), count(len(self) + len(self._vacated)))

    def place(self, nodes: list[Hashable]) -> tuple[Array, dict[Hashable, int]]:
        """Return the positions of distinct `nodes`, and the new ones among them, which are not added yet."""
        positions = self._find(nodes)
        is_new = positions < 0
        added = dict(zip(compress(nodes, is_new.tolist()), self.vacancies()))
        positions[is_new] = list(added.values())
        return positions, added

    def to_vector(self, distribution: Distribution | None) -> Vector:
        """Return the weight at each position. Without a distribution, each node has the weight 1."""
        if distribution is None:
            return self.is_occupied.astype(np.float64)
        vector = np.zeros(len(self.is_occupied))
        positions, weights = self.locate(distribution)
        vector[positions] = weights
        return vector

    def locate(self, distribution: Distribution) -> tuple[Array, Vector]:
        """Return the positions and the weights of those nodes of `distribution` that are in the graph."""
        positions = self._find(distribution)
        weights = np.fromiter(distribution.values(), np.float64)
        is_known = positions >= 0
        return positions[is_known], weights[is_known]

    def warn_of_unknown(self, distribution: Distribution | None, name: str) -> None:
        """Report the nodes of the option `name` that are not in the graph. It is no error, as in NetworkX."""
        unknown = [node for node in distribution or () if node not in self._positions]
        if unknown:
            warn(f"{name}: these nodes are not in the graph, and have no effect until they are added: {named(unknown)}")

    def grow(self, capacity: int) -> None:
        growth = capacity - len(self._nodes)
        self._nodes = np.concatenate([self._nodes, np.empty(growth, object)])
        self.is_occupied = np.pad(self.is_occupied, (0, growth))

    def add(self, added: dict[Hashable, int]) -> None:
        """Add nodes at the first :meth:`vacancies`."""
        positions = list(added.values())
        self._nodes[positions] = np.fromiter(added, object, len(added))
        self.is_occupied[positions] = True
        self._positions.update(added)

        still_vacant = max(len(self._vacated) - len(added), 0)
        del self._vacated[still_vacant:]

    def remove(self, nodes: Iterable[Hashable]) -> None:
        for node in nodes:
            position = self._positions.pop(node)
            self._nodes[position] = None
            self.is_occupied[position] = False
            self._vacated.append(position)

    def _find(self, nodes: Iterable[Hashable]) -> Array:
        """Return the position of each node, or -1."""
        return np.fromiter(map(self._positions.get, nodes, repeat(-1)), POSITION)
