"""Numbering of the nodes in two columns of labels, without running Python code for each edge."""

from __future__ import annotations

import operator
import sys
from collections import defaultdict
from itertools import count
from typing import Any, NamedTuple

import numpy as np

from weir._arrays import Array
from weir._errors import InvalidSystem
from weir._live.names import as_list, has_index
from weir._pagerank.edges import POSITION

MAX_TABLE_ENTRIES_PER_EDGE = 4
"""Integers are numbered with a lookup table if it needs no more memory than the edges."""


class Numbering(NamedTuple):
    """The distinct nodes, and the index among them of each source and target."""

    nodes: list[Any]
    sources: Array
    targets: Array


def number_nodes(sources: Any, targets: Any) -> Numbering:
    """Number the labels in two columns of equal length. Arrays of integers are numbered in ascending order."""
    source_ids = _as_integers(sources)
    target_ids = _as_integers(targets)
    if source_ids is not None and target_ids is not None:
        return _number_integers(source_ids, target_ids)
    if has_index(sources) and has_index(targets) and sources.dtype == targets.dtype:
        return _number_series(sources, targets)
    return _number_objects(as_list(sources), as_list(targets))


def _as_integers(column: Any) -> Array | None:
    """Convert a non-empty array of whole numbers. They are floats if they share an array with the weights."""
    kind = getattr(getattr(column, "dtype", None), "kind", None)
    if kind not in ("i", "u", "f") or not len(column):
        return None

    array = np.asarray(column)
    if array.dtype.kind == "O":
        return None

    with np.errstate(invalid="ignore"):
        integers = array.astype(np.int64, copy=False)
    return integers if array.dtype.kind == "i" or np.array_equal(integers, array) else None


def _number_integers(sources: Array, targets: Array) -> Numbering:
    lowest = min(sources.min(), targets.min())
    highest = max(sources.max(), targets.max())
    if lowest < 0 or highest > MAX_TABLE_ENTRIES_PER_EDGE * len(sources):
        return _number_by_sorting(sources, targets)

    is_node = np.zeros(highest + 1, bool)
    is_node[sources] = True
    is_node[targets] = True
    numbers = np.cumsum(is_node, dtype=POSITION) - 1
    return Numbering(np.flatnonzero(is_node).tolist(), numbers.take(sources), numbers.take(targets))


def _number_by_sorting(sources: Array, targets: Array) -> Numbering:
    """Sort each column separately, which halves the peak memory."""
    source_nodes, source_indices = np.unique(sources, return_inverse=True)
    target_nodes, target_indices = np.unique(targets, return_inverse=True)
    nodes, numbers = np.unique(np.concatenate([source_nodes, target_nodes]), return_inverse=True)
    source_numbers, target_numbers = np.split(numbers.astype(POSITION), [len(source_nodes)])
    return Numbering(nodes.tolist(), source_numbers[source_indices], target_numbers[target_indices])


def _number_series(sources: Any, targets: Any) -> Numbering:
    numbers, nodes = sys.modules["pandas"].concat([sources, targets], ignore_index=True).factorize()
    if (numbers < 0).any():
        raise _missing_node()
    source_numbers, target_numbers = np.split(numbers, 2)
    return Numbering(nodes.tolist(), source_numbers.astype(POSITION), target_numbers.astype(POSITION))


def _number_objects(sources: list[Any], targets: list[Any]) -> Numbering:
    numbers: dict[Any, int] = defaultdict(count().__next__)
    source_numbers = np.fromiter(map(numbers.__getitem__, sources), POSITION, len(sources))
    target_numbers = np.fromiter(map(numbers.__getitem__, targets), POSITION, len(targets))

    not_available = getattr(sys.modules.get("pandas"), "NA", None)
    # NaN differs from itself.
    if None in numbers or not_available in numbers or any(map(operator.ne, numbers, numbers)):
        raise _missing_node()
    return Numbering(list(numbers), source_numbers, target_numbers)


def _missing_node() -> InvalidSystem:
    detail = "expected a source and a target for each edge, found a missing value"
    return InvalidSystem(detail, "invalid_system", "drop those edges, for example with DataFrame.dropna")
