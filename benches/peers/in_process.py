"""The alternatives that loop.py compares weir with, each in its fastest form.

A direct solver analyzes and factorizes a CSR matrix when it is created. `refactorize` takes new
values on the same pattern, and `solve` takes b of shape (n,), or (n, k) in Fortran order.
"""

from __future__ import annotations

import ctypes
import ctypes.util
import weakref
from ctypes import byref, c_int, c_size_t, c_void_p

import numpy as np
from pypardiso import PyPardisoSolver
from scipy import sparse
from scipy.sparse import linalg

TOLERANCE = 1e-8
COMMON_BYTES = 8192
"""More than the size of SuiteSparse's settings structures, which keep their defaults."""


def is_symmetric(A: sparse.csr_array) -> bool:
    return (A != A.T).nnz == 0


def _address(array: np.ndarray) -> c_void_p:
    return c_void_p(array.ctypes.data)


def _load(name: str, *return_pointers: str) -> ctypes.CDLL:
    path = ctypes.util.find_library(name)
    if path is None:
        raise SystemExit(f"lib{name} is not installed; run apt-get install libsuitesparse-dev")
    library = ctypes.CDLL(path)
    for function in return_pointers:
        getattr(library, function).restype = c_void_p
    return library


class Krylov:
    """SciPy's CG or BiCGStab with a Jacobi preconditioner."""

    def __init__(self, A: sparse.csr_array) -> None:
        inverse = 1 / A.diagonal()
        self.method = linalg.cg if is_symmetric(A) else linalg.bicgstab
        self.preconditioner = linalg.LinearOperator(A.shape, lambda r: inverse * r, dtype=float)

    def solve(self, A: sparse.csr_array, b: np.ndarray, x0: np.ndarray | None) -> np.ndarray:
        return self.method(A, b, x0=x0, rtol=TOLERANCE, M=self.preconditioner, maxiter=5_000)[0]


class SuperLU:
    """SciPy's `splu`, tuned for very sparse symmetric patterns. It cannot reuse an analysis."""

    def __init__(self, A: sparse.csr_array) -> None:
        self.refactorize(A)

    def refactorize(self, A: sparse.csr_array) -> None:
        options = {"SymmetricMode": True}
        self.factor = linalg.splu(A.T, "MMD_AT_PLUS_A", 1e-3, relax=1, panel_size=1, options=options)

    def solve(self, b: np.ndarray) -> np.ndarray:
        return self.factor.solve(b, "T")


class Pardiso:
    """MKL PARDISO, which refactorizes with phase 22."""

    def __init__(self, A: sparse.csr_array) -> None:
        self.mkl, self.order = PyPardisoSolver().libmkl, A.shape[0]
        positions = sparse.csr_array((np.arange(1, A.nnz + 1), A.indices, A.indptr))
        self.kind = c_int(-2 if is_symmetric(A) else 11)
        self.pattern = sparse.triu(positions, format="csr") if self.kind.value == -2 else positions
        self.positions = self.pattern.data - 1
        self.values = A.data[self.positions]
        self.handle, self.settings = np.zeros(64, np.int64), np.zeros(64, np.int32)
        self.mkl.pardisoinit(_address(self.handle), byref(self.kind), _address(self.settings))
        # No iterative refinement unless a pivot was perturbed, and zero-based indices.
        self.settings[7], self.settings[34] = 0, 1
        self._run(12, np.zeros(self.order))

    def __del__(self) -> None:
        self._run(-1, np.zeros(self.order))

    def refactorize(self, A: sparse.csr_array) -> None:
        self.values = A.data[self.positions]
        self._run(22, np.zeros(self.order))

    def solve(self, b: np.ndarray) -> np.ndarray:
        return self._run(33, b)

    def _run(self, phase: int, b: np.ndarray) -> np.ndarray:
        x, error, one = np.empty_like(b), c_int(), byref(c_int(1))
        self.mkl["pardiso"](
            *(_address(self.handle), one, one, byref(self.kind), byref(c_int(phase))),
            byref(c_int(self.order)),
            *map(_address, (self.values, self.pattern.indptr, self.pattern.indices)),
            *(None, byref(c_int(b.size // self.order)), _address(self.settings), byref(c_int(0))),
            *(_address(b), _address(x), byref(error)),
        )
        if error.value:
            raise RuntimeError(f"PARDISO failed in phase {phase} with error {error.value}")
        return x


class Klu:
    """KLU, which refactorizes with the previous pivots. It reads CSR as the transpose in CSC."""

    def __init__(self, A: sparse.csr_array) -> None:
        self.klu, self.order = _load("klu", "klu_analyze", "klu_factor"), A.shape[0]
        self.common = ctypes.create_string_buffer(COMMON_BYTES)
        self.klu.klu_defaults(self.common)
        arrays = [*map(_address, (A.indptr, A.indices, A.data))]
        self.symbolic = c_void_p(self.klu.klu_analyze(self.order, *arrays[:2], self.common))
        self.numeric = c_void_p(self.klu.klu_factor(*arrays, self.symbolic, self.common))
        weakref.finalize(self, self.klu.klu_free_numeric, byref(self.numeric), self.common)

    def refactorize(self, A: sparse.csr_array) -> None:
        arrays = map(_address, (A.indptr, A.indices, A.data))
        self.klu.klu_refactor(*arrays, self.symbolic, self.numeric, self.common)

    def solve(self, b: np.ndarray) -> np.ndarray:
        x, n = b.copy("F"), self.order
        self.klu.klu_tsolve(self.symbolic, self.numeric, n, x.size // n, _address(x), self.common)
        return x


def _fields(kind: type, names: str) -> list[tuple[str, type]]:
    return [(name, kind) for name in names.split()]


class _Sparse(ctypes.Structure):
    _fields_ = [
        *_fields(c_size_t, "nrow ncol nzmax"),
        *_fields(c_void_p, "p i nz x z"),
        *_fields(c_int, "stype itype xtype dtype sorted packed"),
    ]


class _Dense(ctypes.Structure):
    _fields_ = [
        *_fields(c_size_t, "nrow ncol nzmax d"),
        *_fields(c_void_p, "x z"),
        *_fields(c_int, "xtype dtype"),
    ]


class _Factor(ctypes.Structure):
    _fields_ = [*_fields(c_size_t, "n minor"), ("perm", ctypes.POINTER(c_int))]


class Cholmod:
    """CHOLMOD for a symmetric matrix, which updates its factor instead of refactorizing."""

    def __init__(self, A: sparse.csr_array) -> None:
        self.cholmod, self.order = _load("cholmod", "cholmod_analyze"), A.shape[0]
        self.common = ctypes.create_string_buffer(COMMON_BYTES)
        self.cholmod.cholmod_start(self.common)
        matrix = self._columns(A.indptr, A.indices, A.data, symmetry=1)
        self.factor = c_void_p(self.cholmod.cholmod_analyze(matrix, self.common))
        self.cholmod.cholmod_factorize(matrix, self.factor, self.common)
        # An updatable factor is simplicial L D Lᵀ with room in its columns.
        self.cholmod.cholmod_change_factor(1, 0, 0, 0, 0, self.factor, self.common)
        permutation = _Factor.from_address(self.factor.value).perm
        self.position = np.argsort(np.ctypeslib.as_array(permutation, (self.order,))).astype(np.int32)
        self.workspace = c_void_p(), c_void_p()
        weakref.finalize(self, self.cholmod.cholmod_free_factor, byref(self.factor), self.common)

    def increase_diagonal(self, rows: np.ndarray, amounts: np.ndarray) -> None:
        arrays = np.arange(len(rows) + 1, dtype=np.int32), self.position[rows], np.sqrt(amounts)
        self.cholmod.cholmod_updown(1, self._columns(*arrays, symmetry=0), self.factor, self.common)

    def solve(self, b: np.ndarray) -> np.ndarray:
        x, n = np.empty_like(b), self.order
        rhs, result = (_Dense(n, b.size // n, b.size, n, v.ctypes.data, None, 1, 0) for v in (b, x))
        self.cholmod.cholmod_solve2(
            *(0, self.factor, byref(rhs), None, byref(ctypes.pointer(result)), None),
            *(*map(byref, self.workspace), self.common),
        )
        return x

    def _columns(self, pointers: np.ndarray, rows: np.ndarray, values: np.ndarray, symmetry: int):
        arrays = pointers.ctypes.data, rows.ctypes.data, None, values.ctypes.data, None
        sizes = self.order, len(pointers) - 1, len(values)
        return byref(_Sparse(*sizes, *arrays, symmetry, 0, 1, 0, 1, 1))
