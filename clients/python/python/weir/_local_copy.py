"""The client's cache of `A` and `b`, used to compute differences and to reopen a lost private session."""

from __future__ import annotations

from typing import Any

import numpy as np
from scipy import sparse
from weir._arrays import Matrix, Vector, as_vector
from weir._updates import Coords

ROUNDING = 8 * np.finfo(np.float64).eps
"""Relative rounding error assumed for a value that is a sum of a few terms, as a diagonal entry often is."""


class LocalCopy:
    """The values of `A` and `b`. A method that raises :class:`WeirError` leaves them unchanged."""

    def __init__(self, A: Any, b: Any) -> None:
        self.matrix = Matrix(A)
        self.b = as_vector(b, self.matrix.size).copy()
        # Estimated accumulated rounding error of each entry of A that has been incremented.
        self._rounding = Matrix(sparse.csr_array(self.matrix.array.shape))

    def add(self, coords: Coords, values: Vector) -> Vector:
        """Add to entries, and return the increments to send.

        If an entry of `A` cancels to within its rounding error, its increment is adjusted so that it becomes exactly 0.
        """
        if len(coords) == 1:
            self.b[coords[0]] += values
            return values
        before = self.matrix[coords]
        after = before + values
        # Rounding errors accumulate like a random walk.
        rounding = np.hypot(self._rounding[coords], ROUNDING * np.maximum(np.abs(before), np.abs(after)))
        cancels = np.abs(after) <= rounding
        self._rounding.set(coords, np.where(cancels, 0.0, rounding))
        self.matrix.set(coords, np.where(cancels, 0.0, after))
        return np.where(cancels, -before, values)

    def set(self, coords: Coords, values: Vector) -> None:
        if len(coords) == 1:
            self.b[coords[0]] = values
        else:
            self._clear_rounding(coords)
            self.matrix.set(coords, values)

    def assign(self, A: Any, b: Any) -> list[tuple[Coords, Vector]]:
        """Assign `A` and `b`, unless they are None. Return the changed entries and their new values."""
        new = self.b if b is None else as_vector(b, len(self.b))
        changes: list[tuple[Coords, Vector]] = []
        if A is not None:
            changes.append(self.matrix.replace_with(A))
            self._clear_rounding(changes[0][0])
        indices = np.flatnonzero(new != self.b)
        values = self.b[indices] = new[indices]
        return [*changes, ((indices,), values)]

    def _clear_rounding(self, coords: Coords) -> None:
        """Reset the rounding error of entries that were set, because their values are now exact."""
        if not self._rounding.array.nnz:
            return
        has_rounding = self._rounding[coords] != 0
        self._rounding.set(tuple(part[has_rounding] for part in coords), np.zeros(has_rounding.sum()))
