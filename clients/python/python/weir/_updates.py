"""Changes of a system as they are sent."""

from __future__ import annotations

import json
from collections.abc import Mapping
from dataclasses import dataclass

import numpy as np

from weir._files import npz
from weir._http import Buffer
from weir._systems import Array, Vector

EDITS_MAX = 1 << 20
"""Of one update."""

NONE: Array = np.empty(0, np.int64)
NOTHING: Vector = np.empty(0)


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
    undoing: Mapping[str, Array]
    compares: bool = False
    sequence: int = 0
    version: int = 0
    kept_at: float = 0.0

    @property
    def count(self) -> int:
        """Of entries that it changes."""
        return sum(len(array) for name, array in self.edits.items() if name.endswith("_values"))

    @property
    def nbytes(self) -> int:
        return sum(array.nbytes for array in self.edits.values())

    def form(self, source: str) -> tuple[str, list[Buffer], str]:
        """Returns the additional query parameters, the body and the content type of its request."""
        if not self.compares:
            return f"&source_node={source}&sequence={self.sequence}", npz(self.edits), "application/x-npz"
        places = self.edits["matrix_rows"], self.edits["matrix_cols"]
        columns = (*places, self.undoing["matrix_values"], self.edits["matrix_values"])
        entries = [
            {"row": row, "col": col, "old_value": before, "new_value": after}
            for row, col, before, after in zip(*(column.tolist() for column in columns), strict=True)
        ]
        update = {"source_node": source, "sequence": self.sequence, "matrix_updates": entries}
        return "", [json.dumps(update).encode()], "application/json"


def additions(indices: Array, values: Vector, before: Vector) -> list[Update]:
    """Updates that add to entries of b, which were `before`."""
    return [
        Update(
            {"delta_indices": indices[part], "delta_values": values[part]},
            {"rhs_indices": indices[part], "rhs_values": before[part]},
        )
        for part in _parts(len(indices), EDITS_MAX)
    ]


def sums(rows: Array, cols: Array, before: Vector, after: Vector) -> list[Update]:
    """Updates that set entries of A to sums with what they were `before`, and only if that is what they are."""
    return [
        Update(_edits(*place, after[part], NONE, NOTHING), _edits(*place, before[part], NONE, NOTHING), compares=True)
        for part in _parts(len(rows), EDITS_MAX // 4)  # As text they take four times the room.
        for place in [(rows[part], cols[part])]
    ]


def settings(of_A: tuple[Array, Array, Vector, Vector], of_b: tuple[Array, Vector, Vector]) -> list[Update]:
    """Updates that set entries of A and b, each given with its place, its value before, and its value now."""
    updates = []
    for part in _parts(len(of_A[0]) + len(of_b[0]), EDITS_MAX):
        rows, cols, were, are = (array[part] for array in of_A)
        rest = slice(max(part.start - len(of_A[0]), 0), max(part.stop - len(of_A[0]), 0))
        indices, before, after = (array[rest] for array in of_b)
        updates.append(Update(_edits(rows, cols, are, indices, after), _edits(rows, cols, were, indices, before)))
    return updates


def _parts(count: int, most: int) -> list[slice]:
    return [slice(start, start + most) for start in range(0, count, most)]


def _edits(rows: Array, cols: Array, of_A: Vector, indices: Array, of_b: Vector) -> dict[str, Array]:
    edits = {"matrix_rows": rows, "matrix_cols": cols, "matrix_values": of_A} if len(rows) else {}
    return edits | ({"rhs_indices": indices, "rhs_values": of_b} if len(indices) else {})
