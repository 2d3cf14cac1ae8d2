"""Updates of a live system and their wire format."""

from __future__ import annotations

import json
from collections.abc import Mapping
from dataclasses import dataclass

import numpy as np
from weir._arrays import Array, Vector
from weir._http import Buffer
from weir._npy import npz

MAX_EDITS = 1 << 20
"""Maximum number of entries that one update can change."""

NO_INDICES: Array = np.empty(0, np.int64)
NO_VALUES: Vector = np.empty(0)


@dataclass(eq=False)
class Update:
    """A group of edits that the server applies atomically.

    Attributes
    ----------
    edits : mapping of str to ndarray
        Either increments of ``b`` (`delta_indices`, `delta_values`), or new values of ``b`` (`rhs_indices`,
        `rhs_values`) and of ``A`` (`matrix_rows`, `matrix_cols`, `matrix_values`).
    undo_edits : mapping of str to ndarray
        Edits that restore the previous values.
    is_conditional : bool
        Whether the update is a compare-and-set, applied only if the entries of ``A`` still have their previous values.
    sequence : int
        The sender's sequence number for this update.
    version : int
        The system version in its latest acknowledgement, or 0 before the first.
    durable_at : float
        The `time.monotonic` value from which it is considered durable.
    """

    edits: Mapping[str, Array]
    undo_edits: Mapping[str, Array]
    is_conditional: bool = False
    sequence: int = 0
    version: int = 0
    durable_at: float = 0.0

    @property
    def count(self) -> int:
        """The number of entries that this update changes."""
        return sum(len(array) for name, array in self.edits.items() if name.endswith("_values"))

    @property
    def nbytes(self) -> int:
        return sum(array.nbytes for array in self.edits.values())

    def to_request(self, source: str) -> tuple[str, list[Buffer], str]:
        """Return the additional query parameters, the body and the content type of the request."""
        if not self.is_conditional:
            return f"&source_node={source}&sequence={self.sequence}", npz(self.edits), "application/x-npz"
        coords = self.edits["matrix_rows"], self.edits["matrix_cols"]
        columns = (*coords, self.undo_edits["matrix_values"], self.edits["matrix_values"])
        entries = [
            {"row": row, "col": col, "old_value": before, "new_value": after}
            for row, col, before, after in zip(*(column.tolist() for column in columns), strict=True)
        ]
        update = {"source_node": source, "sequence": self.sequence, "matrix_updates": entries}
        return "", [json.dumps(update).encode()], "application/json"


def increment_updates(indices: Array, values: Vector, before: Vector) -> list[Update]:
    """Build updates that add `values` to entries of `b`, whose previous values are `before`."""
    return [
        Update(
            {"delta_indices": indices[part], "delta_values": values[part]},
            {"rhs_indices": indices[part], "rhs_values": before[part]},
        )
        for part in _chunks(len(indices), MAX_EDITS)
    ]


def compare_and_set_updates(rows: Array, cols: Array, before: Vector, after: Vector) -> list[Update]:
    """Build updates that set entries of `A` to `after`, provided that they still equal `before` on the server."""
    return [
        Update(
            _edits(*coords, after[part], NO_INDICES, NO_VALUES),
            _edits(*coords, before[part], NO_INDICES, NO_VALUES),
            is_conditional=True,
        )
        for part in _chunks(len(rows), MAX_EDITS // 4)  # These are sent as JSON, which is four times as large.
        for coords in [(rows[part], cols[part])]
    ]


def set_updates(
    A_changes: tuple[Array, Array, Vector, Vector], b_changes: tuple[Array, Vector, Vector]
) -> list[Update]:
    """Build updates that set entries of `A` and `b`. Each argument holds coordinates, old values and new values."""
    updates = []
    for part in _chunks(len(A_changes[0]) + len(b_changes[0]), MAX_EDITS):
        rows, cols, old, new = (array[part] for array in A_changes)
        rest = slice(max(part.start - len(A_changes[0]), 0), max(part.stop - len(A_changes[0]), 0))
        indices, before, after = (array[rest] for array in b_changes)
        updates.append(Update(_edits(rows, cols, new, indices, after), _edits(rows, cols, old, indices, before)))
    return updates


def _chunks(count: int, size: int) -> list[slice]:
    return [slice(start, start + size) for start in range(0, count, size)]


def _edits(rows: Array, cols: Array, A_values: Vector, indices: Array, b_values: Vector) -> dict[str, Array]:
    edits = {"matrix_rows": rows, "matrix_cols": cols, "matrix_values": A_values} if len(rows) else {}
    return edits | ({"rhs_indices": indices, "rhs_values": b_values} if len(indices) else {})
