"""Changes of a system as they are sent."""

from __future__ import annotations

import json
from collections.abc import Mapping
from dataclasses import dataclass

import numpy as np
from weir._arrays import Array, Vector
from weir._http import Buffer
from weir._npy import npz

MAX_EDITS = 1 << 20
"""Of one update."""

NO_INDICES: Array = np.empty(0, np.int64)
NO_VALUES: Vector = np.empty(0)


@dataclass(eq=False)
class Update:
    """Changes that count together.

    Attributes
    ----------
    edits : mapping of arrays
        `delta_indices` and `delta_values` are added to b. Or `rhs_indices` and `rhs_values` set entries of b, and
        `matrix_rows`, `matrix_cols` and `matrix_values` those of A.
    undoing : mapping of arrays
        Those that set everything to what it was before.
    compares : bool
        It counts only if the entries of A are what they were here before.
    sequence : int
        Its number among the updates of its sender.
    version : int
        From its latest acknowledgement; 0 before the first.
    kept_at : float
        When it outlasts the server, by the monotonic clock.
    """

    edits: Mapping[str, Array]
    undo_edits: Mapping[str, Array]
    is_conditional: bool = False
    sequence: int = 0
    version: int = 0
    durable_at: float = 0.0

    @property
    def count(self) -> int:
        """Of entries that it changes."""
        return sum(len(array) for name, array in self.edits.items() if name.endswith("_values"))

    @property
    def nbytes(self) -> int:
        return sum(array.nbytes for array in self.edits.values())

    def to_request(self, source: str) -> tuple[str, list[Buffer], str]:
        """Returns the additional query parameters, the body and the content type of its request."""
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
    """Updates that add to entries of b, which were `before`."""
    return [
        Update(
            {"delta_indices": indices[part], "delta_values": values[part]},
            {"rhs_indices": indices[part], "rhs_values": before[part]},
        )
        for part in _chunks(len(indices), MAX_EDITS)
    ]


def compare_and_set_updates(rows: Array, cols: Array, before: Vector, after: Vector) -> list[Update]:
    """Updates that set entries of A to sums with what they were `before`, and only if that is what they are."""
    return [
        Update(
            _edits(*coords, after[part], NO_INDICES, NO_VALUES),
            _edits(*coords, before[part], NO_INDICES, NO_VALUES),
            is_conditional=True,
        )
        for part in _chunks(len(rows), MAX_EDITS // 4)  # As text they take four times the room.
        for coords in [(rows[part], cols[part])]
    ]


def set_updates(
    A_changes: tuple[Array, Array, Vector, Vector], b_changes: tuple[Array, Vector, Vector]
) -> list[Update]:
    """Updates that set entries of A and b, each given with its place, its value before, and its value now."""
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
