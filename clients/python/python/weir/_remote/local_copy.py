"""The client's cache of `A` and `b`, used to compute differences and to reopen a lost private session."""

from __future__ import annotations

import numpy as np

from weir._arrays import CompressedMatrix, Coords, Matrix, Vector, as_vector

CANCELLATION = 2.0**-42
"""The solver's limit below which a sum in `A` becomes 0, relative to the entry. The copy must have the same values."""


class LocalCopy:
    """The values of `A` and `b`. A method that raises :class:`WeirError` leaves them unchanged."""

    def __init__(self, A: CompressedMatrix, b: Vector) -> None:
        self.matrix = Matrix(A)
        self.b = as_vector(b, self.matrix.size).copy()

    def add(self, coords: Coords, values: Vector) -> None:
        if len(coords) == 1:
            self.b[coords[0]] += values
        else:
            before = self.matrix[coords]
            after = before + values
            self.matrix.set(coords, np.where(np.abs(after) <= CANCELLATION * np.abs(before), 0.0, after))

    def set(self, coords: Coords, values: Vector) -> None:
        if len(coords) == 1:
            self.b[coords[0]] = values
        else:
            self.matrix.set(coords, values)

    def assign(self, A: CompressedMatrix | None, b: Vector | None) -> list[tuple[Coords, Vector]]:
        """Assign `A` and `b`, unless they are None. Return the changed entries and their new values."""
        new = self.b if b is None else as_vector(b, len(self.b))
        changes: list[tuple[Coords, Vector]] = []
        if A is not None:
            changes.append(self.matrix.replace_with(A))
        indices = np.flatnonzero(new != self.b)
        values = self.b[indices] = new[indices]
        return [*changes, ((indices,), values)]
