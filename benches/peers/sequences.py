"""The solvers that applications.py replays a sequence of calls with. Each has SciPy's `spsolve` and `splu`."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass
from functools import partial
from types import SimpleNamespace

import numpy as np
import pypardiso
from scipy import sparse
from scipy.sparse import linalg

import weir

from .in_process import TOLERANCE, is_symmetric
from .systems import canonical


class DropIn:
    """The functions of a module, called as the application calls SciPy's."""

    def __init__(self, module: object) -> None:
        self.spsolve, self.splu = module.spsolve, module.splu

    def prepare(self, A: sparse.spmatrix) -> object:
        """Returns the argument that stands for A in one call. This is not timed."""
        return A.copy()


class _SolvesOnDemand:
    def splu(self, A: object, **options: object) -> SimpleNamespace:
        return SimpleNamespace(solve=partial(self.spsolve, A))


class PlainPardiso:
    """`pypardiso.spsolve`, which reuses the factor of the last matrix. Complex systems go to SciPy."""

    prepare = DropIn.prepare

    def spsolve(self, A: sparse.spmatrix, b: np.ndarray, **options: object) -> np.ndarray:
        return linalg.spsolve(A, b, **options) if np.iscomplexobj(b) else pypardiso.spsolve(A, b)

    def splu(self, A: sparse.spmatrix, **options: object) -> SimpleNamespace:
        return linalg.splu(A, **options) if np.iscomplexobj(A) else SimpleNamespace(solve=pypardiso.factorized(A))


class Live(_SolvesOnDemand):
    """Keeps a live system for each size and type, and passes it every b, and A if it has changed."""

    def __init__(self) -> None:
        self.systems, self.matrices, self.copies = {}, {}, {}

    def prepare(self, A: sparse.spmatrix) -> sparse.spmatrix:
        return self.copies.setdefault(id(A), A.copy())

    def spsolve(self, A: sparse.spmatrix, b: np.ndarray, **options: object) -> np.ndarray:
        key = A.shape, A.dtype, b.dtype
        if key in self.systems:
            self.systems[key].update(None if A is self.matrices[key] else A, b)
        else:
            self.systems[key] = weir.live(A, b, tolerance=TOLERANCE)
        self.matrices[key] = A
        return self.systems[key].x


@dataclass
class KnownMatrix:
    """A matrix in canonical form, with what the author of a program knows about it."""

    A: sparse.csr_array
    is_symmetric: bool
    structure: int
    """Equal for matrices with the same pattern, type and symmetry."""


class Reuse(_SolvesOnDemand):
    """A direct solver with hand-written reuse: one analysis per pattern, and one factorization per matrix."""

    def __init__(self, create: Callable[[sparse.csr_array, bool], object]) -> None:
        self.create, self.matrices, self.structures, self.factors = create, {}, {}, {}

    def prepare(self, A: sparse.spmatrix) -> KnownMatrix:
        if id(A) not in self.matrices:
            matrix, _ = canonical(A.copy())
            symmetric = is_symmetric(matrix)
            key = matrix.indptr.tobytes(), matrix.indices.tobytes(), matrix.dtype, symmetric
            self.matrices[id(A)] = KnownMatrix(matrix, symmetric, self.structures.setdefault(key, len(self.structures)))
        return self.matrices[id(A)]

    def spsolve(self, matrix: KnownMatrix, b: np.ndarray, **options: object) -> np.ndarray:
        solver, factorized = self.factors.get(matrix.structure, (None, None))
        if solver is None:
            solver = self.create(matrix.A, matrix.is_symmetric)
        elif factorized is not matrix:
            solver.refactorize(matrix.A)
        self.factors[matrix.structure] = solver, matrix
        if b.dtype != matrix.A.dtype:
            return solver.solve(b.real.copy()) + 1j * solver.solve(b.imag.copy())
        return solver.solve(b)
