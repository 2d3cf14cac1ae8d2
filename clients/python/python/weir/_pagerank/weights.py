"""Validation of the weights of edges and nodes."""

from __future__ import annotations

from typing import Any

from weir._errors import InvalidOption, InvalidSystem

MAX_WEIGHT = 1e100
MAX_NAMED_NODES = 5

Distribution = dict[Any, float]
"""The positive weights of some nodes, which need not be in the graph."""


def as_weight(value: Any, name: str, owner: Any) -> float:
    """Convert a weight. `name` and `owner` identify it in the error message."""
    try:
        number = float(value)
    except (TypeError, ValueError, OverflowError):
        raise invalid_weight(value, name, owner) from None
    if not 0 <= number <= MAX_WEIGHT:
        raise invalid_weight(value, name, owner)
    return number


def invalid_weight(value: Any, name: str, owner: Any) -> InvalidSystem:
    return InvalidSystem(f"{name} of {owner!r}: expected a number from 0 to 1e100, found {value!r}", "invalid_system")


def named(nodes: list[Any]) -> str:
    """Return the first of some nodes, for a message."""
    shown = ", ".join(map(repr, nodes[:MAX_NAMED_NODES]))
    omitted = len(nodes) - MAX_NAMED_NODES
    return f"{shown} and {omitted:,} more" if omitted > 0 else shown


def as_distribution(weights: Any, name: str) -> Distribution | None:
    """Return the positive values of a mapping or a pandas Series."""
    if weights is None:
        return None
    if not hasattr(weights, "items"):
        raise InvalidOption(f"{name}: expected a mapping from nodes to numbers, found {weights!r}", "invalid_request")

    distribution: Distribution = {}
    for node, value in weights.items():
        weight = as_weight(value, name, node)
        if weight > 0:
            distribution[node] = weight
    return distribution
