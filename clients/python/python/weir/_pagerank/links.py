"""The outgoing edges of one node, in a form that is cheap to edit."""

from __future__ import annotations

from collections.abc import Collection, Hashable

Keys = dict[int, tuple[Hashable, ...]]
"""The keys of the first parallel edges to some targets. All other edges have the keys that NetworkX would assign."""


def are_default_keys(keys: Collection[Hashable]) -> bool:
    return list(keys) == list(range(len(keys)))


class Links:
    """A copy of the outgoing edges of a node. `weights` has those of the parallel edges to each target."""

    def __init__(self, targets: list[int], weights: list[float], keys: Keys) -> None:
        self.original_targets = targets
        self.keys = dict(keys)
        self.weights: dict[int, list[float]] = {}
        for target, weight in zip(targets, weights):
            self.weights.setdefault(target, []).append(weight)

    def append(self, target: int, weight: float) -> None:
        """Add a parallel edge with the next free key."""
        self.weights.setdefault(target, []).append(weight)

    def parallel_edges(self, target: int) -> dict[Hashable, float]:
        """Return the weights of the edges to `target` by key, oldest first."""
        weights = self.weights.get(target, [])
        edges = dict(zip(self.keys.get(target, ()), weights))
        key = len(edges)
        for weight in weights[len(edges) :]:
            while key in edges:
                key += 1
            edges[key] = weight
        return edges

    def set_parallel_edges(self, target: int, edges: dict[Hashable, float]) -> None:
        """Replace the edges to `target`."""
        self.weights.pop(target, None)
        self.keys.pop(target, None)
        if edges:
            self.weights[target] = list(edges.values())
        if not are_default_keys(edges):
            self.keys[target] = tuple(edges)

    def clear(self) -> None:
        self.weights.clear()
        self.keys.clear()
