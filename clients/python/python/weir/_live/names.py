"""Labels of unknowns and names of edges, which can stand wherever an index does."""

from __future__ import annotations

import difflib
import re
import sys
from collections.abc import Hashable, Iterable, Mapping, Sequence
from typing import Any, TypeAlias
from urllib.parse import quote

import numpy as np

from weir._arrays import Array, DenseLike, as_floats
from weir._errors import InvalidSystem, UnknownName

Id = int | str
"""An index, or a label or name."""
EdgeId = Id | tuple[str, str]
"""Also the labels of the two ends of an edge."""

IdLike: TypeAlias = Id | np.integer[Any]
IdsLike: TypeAlias = IdLike | Iterable[IdLike]
NamesLike: TypeAlias = str | Iterable[str]
EdgeLike: TypeAlias = IdLike | tuple[Hashable, ...]
"""An edge or output by its name or index, or an edge by its ends."""
EdgesLike: TypeAlias = EdgeLike | Iterable[EdgeLike]
EndsLike: TypeAlias = IdLike | Iterable[IdLike | None] | None
"""One end of each edge: a node, or None for ground."""
GroundLike: TypeAlias = IdsLike | Mapping[Any, float] | None
"""Grounded nodes, or their potentials. The key type is open, because a mapping is invariant in it."""
LimitsLike: TypeAlias = DenseLike | None
"""One limit, or one for each item. None, NaN and infinity mean no limit."""

MAX_INDEX = 2**31 - 1
_INTEGERS = (int, np.integer)
"""As `int | np.integer` in `as_id`, the union would be built again for each end of each edge."""


def is_single(ids: object) -> bool:
    """Return whether `ids` is one item instead of a collection."""
    return isinstance(ids, str) or not np.iterable(ids)


def as_list(items: Any) -> list[Any]:
    """Convert one item or a collection to a list."""
    if is_single(items):
        return [items]
    return list(items.tolist() if hasattr(items, "tolist") else items)


def as_id(item: object, name: str) -> Id:
    """Return a non-negative index or a string. `name` identifies the argument in error messages."""
    if isinstance(item, str):
        return str(item)
    if isinstance(item, _INTEGERS) and not isinstance(item, bool) and 0 <= item <= MAX_INDEX:
        return int(item)
    detail = f"{name}: expected a string or an index from 0 to {MAX_INDEX}, found {item!r}"
    raise InvalidSystem(detail, "invalid_system")


def reject_mapping(items: object, name: str) -> None:
    """Raise for a mapping, which would be read as its keys and lose its values."""
    if isinstance(items, Mapping):
        hint = 'pass the keys and the values separately, as in set_limits(["L1", "L2"], limit=[100, 80])'
        raise InvalidSystem(f"{name}: expected one item or a list, found a mapping", "invalid_system", hint)


def as_ids(items: object, name: str) -> list[Id]:
    reject_mapping(items, name)
    return [as_id(item, name) for item in as_list(items)]


def edge_name(ends: Iterable[object]) -> str:
    """Return the default name of the edge ``(u, v)``, or ``(u, v, key)`` in a multigraph."""
    return "-".join("ground" if end is None else str(end) for end in ends)


def by_name(item: Any) -> Any:
    """Return the name of an edge that is given by its ends, and any other item unchanged."""
    return edge_name(item) if isinstance(item, tuple) else item


def as_edge_ids(items: object, name: str) -> list[EdgeId]:
    """Like `as_ids`, but a tuple is one edge, given by its ends."""
    reject_mapping(items, name)
    listed = [items] if isinstance(items, tuple) else as_list(items)
    return [(_text(item[0]), _text(item[1])) if _is_pair(item) else as_id(by_name(item), name) for item in listed]


class Converted(str):
    """The text of a number or another object."""


def _text(item: object) -> str:
    return str(item) if isinstance(item, str) else Converted(item)


def _is_pair(item: object) -> bool:
    return isinstance(item, tuple) and len(item) == 2 and None not in item


def name_list(names: Iterable[str]) -> str:
    """Encode names for a query string. The server decodes it, splits it at commas, and decodes each name again."""
    return ",".join(quote(name.replace("%", "%25").replace(",", "%2C"), safe="") for name in names)


def has_index(values: object) -> bool:
    """Return whether `values` is a pandas Series or DataFrame."""
    pandas = sys.modules.get("pandas")
    return pandas is not None and isinstance(values, (pandas.Series, pandas.DataFrame))


def aligned(values: Any, labels: Sequence[Any] | None, name: str) -> Any:
    """Return the rows of a pandas object in the order of `labels`, with 0 at vacant positions.

    Other values are unchanged, and so are those with an index of integers that are not the labels.
    """
    if not has_index(values) or labels is None:
        return values

    labels = list(map(by_name, labels))
    wanted = set(labels) - {""}
    keys = [str(key) if str(key) in wanted else str(by_name(key)) for key in values.index]
    rows = {key: row for row, key in enumerate(keys)}
    is_numbered = values.index.dtype.kind in "iu"
    if keys == labels or (is_numbered and wanted.isdisjoint(keys)):
        return values

    if isinstance(values.index, sys.modules["pandas"].RangeIndex) and len(keys) == len(labels):
        problem = "could mean positions or labels"
    elif missing := wanted - rows.keys():
        problem = f"lacks `{min(map(str, missing))}`"
    elif extra := [key for row, key in enumerate(keys) if key and (key not in wanted or rows[key] != row)]:
        problem = f"has an extra `{extra[0]}`"
    else:
        array = values.to_numpy()
        return np.concatenate([array, np.zeros_like(array[:1])])[[rows[label] if label else -1 for label in labels]]
    hint = "index the values by exactly the labels, or pass values.to_numpy() to use them in their order"
    raise InvalidSystem(f"{name}: the pandas index {problem}", "invalid_system", hint)


def as_names(items: object, name: str) -> list[str]:
    """Convert one string or a collection of strings to a list."""
    reject_mapping(items, name)
    names = as_list(items)
    for item in names:
        if not isinstance(item, str):
            hint = "a number always means an index, so convert names to strings, as in map(str, names)"
            raise InvalidSystem(f"{name}: expected strings, found {item!r}", "invalid_system", hint)
    return [str(item) for item in names]


def per_item(values: object, count: int, name: str) -> list[float]:
    """Convert one finite number, or `count` of them, to a list of length `count`."""
    return broadcast(as_floats(values, name), count, name)


def broadcast(array: Array, count: int, name: str) -> list[float]:
    if array.shape not in ((), (count,)):
        raise InvalidSystem(f"{name}: expected one number or {count:,}, found shape {array.shape}", "invalid_system")
    return list(np.broadcast_to(array, count).tolist())


def has_labels(index: object) -> bool:
    """Return whether a NumPy-style index is a label, or a one-dimensional collection that contains one."""
    if isinstance(index, (int, str)):
        return isinstance(index, str)
    if isinstance(index, (list, tuple)):
        return any(isinstance(unknown, str) for unknown in index)
    return getattr(getattr(index, "dtype", None), "kind", "") in ("U", "T", "O") and has_labels(as_list(index))


def unknown_name(expected: str, name: str, known: Iterable[str]) -> UnknownName:
    """Return the exception for a name that is not in `known`, with the closest match that has the same numbers."""
    numbers = re.compile(r"0*(\d+)").findall
    own = numbers(name := str(name))
    matches = difflib.get_close_matches(name, (other for other in known if not own or numbers(other) == own), 1)
    suggestion = f"; did you mean `{matches[0]}`?" if matches else ""
    error = UnknownName(f"expected {expected}, found `{name}`{suggestion}", "unknown_name")
    error.closest = matches[0] if matches else None
    return error
