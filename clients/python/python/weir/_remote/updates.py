"""Updates of a live system and their wire format."""

from __future__ import annotations

import json
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass

import numpy as np

from weir._arrays import Array, CompressedMatrix, Coords, Vector
from weir._live.outputs import Document
from weir._remote.npy import NPZ, npz, sparse_arrays


@dataclass(eq=False)
class Update:
    """A change that the server applies atomically: a group of edits, or a replacement of the whole system.

    Attributes
    ----------
    arrays : mapping of str to ndarray
        The contents of the ``.npz`` archive to send.
    document : dict or None
        Edits that may refer to names, which are sent as JSON instead of `arrays`.
    is_replacement : bool
        Whether the arrays are a system instead of edits.
    sequence : int
        The sender's sequence number for this update.
    durable_at : float or None
        The `time.monotonic` value from which it is considered durable, or None until it is first acknowledged.
    nbytes : int
        The size of its request body, once it has been acknowledged.
    """

    arrays: Mapping[str, Array]
    document: Document | None = None
    is_replacement: bool = False
    sequence: int = 0
    durable_at: float | None = None
    nbytes: int = 0

    @property
    def count(self) -> int:
        """The number of edits."""
        if self.document is not None:
            edits = (items for field, items in self.document.items() if field != "timestamp")
            return sum(map(len, edits)) or 1  # Removing all outputs is an edit too.
        return sum(len(array) for name, array in self.arrays.items() if name.endswith("_values"))

    def request(self, source: str, at_least: int) -> tuple[str, str, Sequence[bytes], str]:
        """Return the HTTP method, the target relative to the session, the body and its content type."""
        query = f"at_least={at_least}&source_node={source}&sequence={self.sequence}"
        if self.document is None:
            method, resource = ("PUT", "system") if self.is_replacement else ("POST", "costs")
            return method, f"{resource}?{query}", [npz(self.arrays)], NPZ
        if "outputs" in self.document:
            return "PUT", f"outputs?{query}", [json.dumps(self.document).encode()], "application/json"
        update = self.document | {"source_node": source, "sequence": self.sequence}
        return "POST", f"costs?at_least={at_least}", [json.dumps(update).encode()], "application/json"


def replacement(A: CompressedMatrix, b: Vector) -> Update:
    """Build the update that replaces the system. It copies the arrays, because it may have to be resent."""
    return Update({name: array.copy() for name, array in (sparse_arrays(A) | {"b": b}).items()}, is_replacement=True)


def increment_update(coords: Coords, values: Vector) -> Update:
    """Build the update that adds `values` to entries of `A` or `b`."""
    if len(coords) == 2:
        return Update({"delta_matrix_rows": coords[0], "delta_matrix_cols": coords[1], "delta_matrix_values": values})
    return Update({"delta_indices": coords[0], "delta_values": values})


def set_update(*changes: tuple[Coords, Vector]) -> Update:
    """Build the update that sets entries. There can be one change for `A` and one for `b`."""
    arrays: dict[str, Array] = {}
    for coords, values in changes:
        names = ("matrix_rows", "matrix_cols", "matrix_values") if len(coords) == 2 else ("b_indices", "b_values")
        if len(values):
            arrays.update(zip(names, (*coords, values), strict=True))
    return Update(arrays)


def merge_duplicates(
    coords: Coords, values: Vector, size: int, merge: Callable[[Array, Vector, int], Vector]
) -> tuple[Coords, Vector]:
    """Remove duplicate coordinates, combining their values with `merge`."""
    # The copies prevent the caller from modifying an update that may have to be resent.
    coords = tuple(part.copy() for part in coords)
    values = values.copy()
    if len(values) < 2:
        return coords, values
    keys, groups = np.unique(coords[0] if len(coords) == 1 else coords[0] * size + coords[1], return_inverse=True)
    if len(keys) == len(values):
        return coords, values
    return (keys,) if len(coords) == 1 else (keys // size, keys % size), merge(groups, values, len(keys))


def sum_per_group(groups: Array, values: Vector, count: int) -> Vector:
    return np.bincount(groups, values, count).astype(np.float64, copy=False)


def last_per_group(groups: Array, values: Vector, count: int) -> Vector:
    last = np.empty(count)
    last[groups] = values
    return last
