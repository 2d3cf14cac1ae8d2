"""The solvers that applications.py replays a sequence of calls with."""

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
from workloads.recording import KRYLOV

from .in_process import TOLERANCE, is_symmetric
from .systems import canonical, with_diagonal


class DropIn:
    """The functions of a module, called as the application calls SciPy's. SciPy provides those that it lacks."""

    def __init__(self, module: object) -> None:
        self.module = module

    def prepare(self, A: sparse.spmatrix) -> object:
        """Returns the argument that stands for A in one call. This is not timed."""
        return A.copy()

    def prepare_rhs(self, b: np.ndarray | sparse.spmatrix) -> object:
        return b.copy() if sparse.issparse(b) else b.copy("F")

    def function(self, name: str) -> Callable:
        """Returns the replacement of SciPy's function. A Krylov solver returns only x."""
        function = getattr(self.module, name, getattr(linalg, name))
        if name in KRYLOV:
            return lambda A, b, **options: function(A, b, **options)[0]
        return function

    def splu_with_u(self, A: sparse.spmatrix, **options: object) -> object:
        """Factorizes A for a program that reads the pivots from U."""
        factor = self.function("splu")(A, **options)
        factor.U.diagonal()
        return factor


class _Replacement:
    """A solver whose own `spsolve` also replaces SciPy's triangular and Krylov solvers."""

    prepare = DropIn.prepare

    def prepare_rhs(self, b: np.ndarray | sparse.spmatrix) -> np.ndarray:
        return b.toarray("F") if sparse.issparse(b) else b.copy("F")

    def function(self, name: str) -> Callable:
        if name == "spilu":
            return lambda A, **options: None
        return self.splu if name == "splu" else self.spsolve

    def splu_with_u(self, A: sparse.spmatrix, **options: object) -> object:
        return DropIn(linalg).splu_with_u(A, **options)

    def splu(self, A: object, **options: object) -> SimpleNamespace:
        return SimpleNamespace(solve=partial(self.spsolve, A))


class PlainPardiso(_Replacement):
    """`pypardiso.spsolve`, which reuses the factor of the last matrix. Complex systems go to SciPy."""

    def spsolve(self, A: sparse.spmatrix, b: np.ndarray, **options: object) -> np.ndarray:
        return linalg.spsolve(A, b, **options) if np.iscomplexobj(b) else pypardiso.spsolve(A, b)

    def splu(self, A: sparse.spmatrix, **options: object) -> SimpleNamespace:
        return linalg.splu(A, **options) if np.iscomplexobj(A) else SimpleNamespace(solve=pypardiso.factorized(A))


class Live(_Replacement):
    """Keeps a live system for each size and type, and passes it every b, and A if it has changed."""

    def __init__(self) -> None:
        # Both are keyed by the shape of A and the types of A and b.
        self.systems = {}
        self.current_matrices = {}
        self.copies = {}  # By the `id` of the recorded matrix, so that an unchanged A is the same object.

    def prepare(self, A: sparse.spmatrix) -> sparse.spmatrix:
        return self.copies.setdefault(id(A), A.copy())

    def spsolve(self, A: sparse.spmatrix, b: np.ndarray, **options: object) -> np.ndarray:
        key = A.shape, A.dtype, b.dtype
        if b.size > len(b):  # A live system has one right-hand side of its own.
            self.spsolve(A, b[:, 0], **options)
            return self.systems[key].solve(b)

        if key in self.systems:
            self.systems[key].update(None if A is self.current_matrices[key] else A, b)
        else:
            self.systems[key] = weir.live(A, b, tolerance=options.get("rtol", TOLERANCE))
        self.current_matrices[key] = A
        return self.systems[key].x


@dataclass
class KnownMatrix:
    """A matrix in canonical form, with what the author of a program knows about it."""

    A: sparse.csr_array
    is_symmetric: bool
    structure: int
    """Equal for matrices with the same pattern, type and symmetry."""


class Reuse(_Replacement):
    """A direct solver with hand-written reuse: one analysis per pattern, and one factorization per matrix."""

    def __init__(self, create: Callable[[sparse.csr_array, bool], object]) -> None:
        self.create = create
        self.matrices: dict[int, KnownMatrix] = {}  # By the `id` of the recorded matrix.
        self.structures: dict[tuple, int] = {}
        self.factors: dict[int, tuple[object, KnownMatrix]] = {}  # By structure: the solver and its current matrix.

    def prepare(self, A: sparse.spmatrix) -> KnownMatrix:
        if id(A) not in self.matrices:
            matrix, _ = canonical(A.copy())
            symmetric = is_symmetric(matrix)
            if symmetric and not matrix.diagonal().all():
                matrix = with_diagonal(matrix)

            key = matrix.indptr.tobytes(), matrix.indices.tobytes(), matrix.dtype, symmetric
            structure = self.structures.setdefault(key, len(self.structures))
            self.matrices[id(A)] = KnownMatrix(matrix, symmetric, structure)
        return self.matrices[id(A)]

    def splu_with_u(self, matrix: KnownMatrix, **options: object) -> SimpleNamespace:
        self._factorize(matrix)  # The solver's own pivots would serve the program.
        return self.splu(matrix)

    def spsolve(self, matrix: KnownMatrix, b: np.ndarray, **options: object) -> np.ndarray:
        solver = self._factorize(matrix)
        if b.dtype != matrix.A.dtype:
            return solver.solve(b.real.copy()) + 1j * solver.solve(b.imag.copy())
        return solver.solve(b)

    def _factorize(self, matrix: KnownMatrix) -> object:
        solver, factorized = self.factors.get(matrix.structure, (None, None))
        if solver is None:
            solver = self.create(matrix.A, matrix.is_symmetric)
        elif factorized is not matrix:
            solver.refactorize(matrix.A)
        self.factors[matrix.structure] = solver, matrix
        return solver
