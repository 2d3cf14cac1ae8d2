"""The client-side copy of a live system, used to compute differences and to reopen a lost session."""

from __future__ import annotations

from typing import Any

import numpy as np
from scipy import sparse
from weir._arrays import Array, Matrix, Vector, as_vector
from weir._errors import WeirError
from weir._http import Buffer
from weir._solve import encode_system
from weir._updates import NO_INDICES, NO_VALUES, Update, compare_and_set_updates, increment_updates, set_updates

Coords = tuple[Array, ...]
"""Distinct entries: ``(indices,)`` for `b`, or ``(rows, cols)`` for `A`."""

ROUNDING = 8 * np.finfo(np.float64).eps
"""Relative rounding error assumed for a value that is a sum of a few terms, as a diagonal entry often is."""


class LocalCopy:
    """The values of `A` and `b`. Each modification returns the updates that apply it on the server."""

    def __init__(self, A: Any, b: Any, options: dict[str, Any]) -> None:
        self._matrix = Matrix(A)
        self._b = as_vector(b, self._matrix.size).copy()
        self._options = options
        # Estimated accumulated rounding error of each entry of A that has been incremented.
        self._rounding = Matrix(sparse.csr_array(self._matrix.array.shape))

    @property
    def size(self) -> int:
        return self._matrix.size

    def to_request(self) -> tuple[list[Buffer], str]:
        """Return the body and the content type of the request that opens this system."""
        return encode_system(self._matrix.array, self._b, {**self._options, "live": True})

    def add(self, coords: Coords, values: Vector) -> list[Update]:
        """Add to entries. An entry of `A` that cancels to within its rounding error becomes exactly 0."""
        if len(coords) == 2:
            before = self._matrix[coords]
            after = before + values
            # Rounding errors accumulate like a random walk.
            rounding = np.hypot(self._rounding[coords], ROUNDING * np.maximum(np.abs(before), np.abs(after)))
            after[np.abs(after) <= rounding] = 0.0
            self._rounding.set(*coords, np.where(after == 0, 0.0, rounding))
            self._matrix.set(*coords, after)
            return compare_and_set_updates(*coords, before, after)
        before = self._b[coords[0]]
        self._b[coords[0]] = before + values
        return increment_updates(coords[0], values, before)

    def set(self, coords: Coords, values: Vector) -> list[Update]:
        if len(coords) == 2:
            self._clear_rounding(*coords)
            return set_updates((*coords, self._matrix.set(*coords, values), values), (NO_INDICES, NO_VALUES, NO_VALUES))
        before = self._b[coords[0]]
        self._b[coords[0]] = values
        return set_updates((NO_INDICES, NO_INDICES, NO_VALUES, NO_VALUES), (coords[0], before, values))

    def replace_with(self, A: Any, b: Any) -> list[Update]:
        """Replace `A` and `b`. An argument that is None leaves its part unchanged."""
        new = self._b if b is None else as_vector(b, self.size)
        indices = np.flatnonzero(new != self._b)
        before, after = self._b[indices], new[indices]

        def assign() -> tuple[Array, Array, Vector, Vector]:
            A_changes = (NO_INDICES, NO_INDICES, NO_VALUES, NO_VALUES) if A is None else self._matrix.replace_with(A)
            self._b[indices] = after
            return A_changes

        try:
            A_changes = assign()
        except WeirError:
            raise
        except BaseException:
            # Ctrl-C may have arrived between A and b. Finish the assignment, so that the update stays atomic.
            assign()
            raise
        self._clear_rounding(*A_changes[:2])
        return set_updates(A_changes, (indices, before, after))

    def _clear_rounding(self, rows: Array, cols: Array) -> None:
        """Reset the rounding error of entries that were set, because their values are now exact."""
        if not self._rounding.array.nnz:
            return
        has_rounding = self._rounding[rows, cols] != 0
        self._rounding.set(rows[has_rounding], cols[has_rounding], np.zeros(has_rounding.sum()))

    def undo(self, update: Update) -> None:
        """Roll back `update`, which must be the most recent one."""
        edits = update.undo_edits
        if "matrix_rows" in edits:
            self._matrix.set(edits["matrix_rows"], edits["matrix_cols"], edits["matrix_values"])
        if "rhs_indices" in edits:
            self._b[edits["rhs_indices"]] = edits["rhs_values"]
