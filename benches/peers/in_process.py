"""The alternatives that the Python benchmarks compare weir with, each in its fastest form.

A direct solver analyzes and factorizes a CSR matrix when it is created. `refactorize` takes new
values on the same pattern, and `solve` takes b of shape (n,), or (n, k) in Fortran order.
A and b have the same type, which may be complex except for CHOLMOD, UMFPACK and PETSc.
"""

from __future__ import annotations

import ctypes
import ctypes.util
import functools
import weakref
from ctypes import byref, c_double, c_int, c_size_t, c_void_p

import numpy as np
import pypardiso
from scipy import sparse
from scipy.sparse import linalg

TOLERANCE = 1e-8
BACKWARD_TOLERANCE = 1e-12
MAX_ITERATIONS = 5_000
COMMON_BYTES = 8192
"""More than the size of SuiteSparse's settings structures."""
INT_BYTES = 4

PETSC_DIVERGENCE_TOLERANCE = 1e10
KSP_NORM_UNPRECONDITIONED = 2
SOR_LOCAL_FORWARD_SWEEP = 4

# PARDISO's matrix types.
PARDISO_REAL_DEFINITE = 2
PARDISO_REAL_INDEFINITE = -2
PARDISO_REAL_GENERAL = 11
PARDISO_COMPLEX_SYMMETRIC = 6
PARDISO_COMPLEX_GENERAL = 13
# Its phases.
PARDISO_ANALYZE_AND_FACTORIZE = 12
PARDISO_FACTORIZE = 22
PARDISO_SOLVE = 33
PARDISO_RELEASE = -1
PARDISO_MFLOP = 18
"""The position in `iparm` that requests and returns the operation count, in millions."""

KLU_SCALE_OFFSET = 48
"""The position of `scale` in `klu_common`."""
KLU_NO_SCALING = -1

UMFPACK_CONTROL = 20
"""The length of UMFPACK's settings."""
UMFPACK_IRSTEP = 7
"""The position of the limit on refinement steps in those settings."""
UMFPACK_AT = 1
"""The transposed system, for `umfpack_di_solve`."""

CHOLMOD_FLOPS_OFFSET = 1976
"""The position of `fl` in `cholmod_common`, in SuiteSparse 5."""
# The systems that `cholmod_solve2` solves.
CHOLMOD_A = 0
CHOLMOD_DLT = 3
CHOLMOD_L = 4
# The values of `stype`, `itype`, `xtype` and `dtype` in CHOLMOD's matrices.
CHOLMOD_UNSYMMETRIC = 0
CHOLMOD_UPPER = 1
CHOLMOD_INT = 0
CHOLMOD_REAL = 1
CHOLMOD_DOUBLE = 0


def is_symmetric(A: sparse.csr_array) -> bool:
    """Returns whether A equals its transpose, apart from the rounding errors of its assembly."""
    return bool(abs(A - A.T).max() <= 1e-14 * abs(A.data).max())


def has_small_residual(A: sparse.csr_array, b: np.ndarray, x: np.ndarray, tolerance: float = TOLERANCE) -> bool:
    norms = functools.partial(np.linalg.norm, axis=0)
    return bool(np.all(norms(b - A @ x) <= 10 * tolerance * norms(b)))


def has_small_backward_error(A: sparse.csr_array, b: np.ndarray, x: np.ndarray) -> bool:
    """Checks a solution of a system that is too ill-conditioned for a small residual."""
    scale = linalg.norm(A, np.inf) * abs(x).max(axis=0) + abs(b).max(axis=0)
    return bool(np.isfinite(x).all() and np.all(abs(b - A @ x).max(axis=0) <= BACKWARD_TOLERANCE * scale))


def library_versions() -> dict[str, str]:
    cholmod, suitesparse, petsc = ((c_int * 3)() for _ in range(3))
    _load("cholmod").cholmod_version(cholmod)
    _load("suitesparseconfig").SuiteSparse_version(suitesparse)
    _load("petsc_real").PetscGetVersionNumber(*(byref(petsc, INT_BYTES * part) for part in range(3)), None)
    versions = {"PETSc": petsc, "CHOLMOD": cholmod, "KLU from SuiteSparse": suitesparse}
    return {name: ".".join(map(str, version)) for name, version in versions.items()}


def _address(array: np.ndarray) -> c_void_p:
    return c_void_p(array.ctypes.data)


@functools.cache
def _load(name: str, *return_pointers: str) -> ctypes.CDLL:
    """Loads a shared library. `return_pointers` names its functions that return a pointer instead of an int."""
    path = ctypes.util.find_library(name)
    if path is None:
        raise SystemExit(f"lib{name} is not installed; see benches/README.md")
    library = ctypes.CDLL(path)
    for function in return_pointers:
        getattr(library, function).restype = c_void_p
    return library


class Krylov:
    """SciPy's CG or BiCGStab with a Jacobi preconditioner."""

    def __init__(self, A: sparse.csr_array, symmetric: bool) -> None:
        inverse = 1 / A.diagonal()
        self.method = linalg.cg if symmetric else linalg.bicgstab
        self.preconditioner = linalg.LinearOperator(A.shape, lambda residual: inverse * residual, dtype=float)

    def solve(self, A: sparse.csr_array, b: np.ndarray, x0: np.ndarray | None) -> np.ndarray:
        return self.method(A, b, x0=x0, rtol=TOLERANCE, M=self.preconditioner, maxiter=MAX_ITERATIONS)[0]


class Petsc:
    """PETSc's CG or BiCGStab. It sees changes of `A.data` in place, and reuses its preconditioner."""

    def __init__(self, A: sparse.csr_array, symmetric: bool, preconditioner: str) -> None:
        self.world = self._initialize()
        self.order = A.shape[0]
        self.matrix = c_void_p()
        self.ksp = c_void_p()
        pc = c_void_p()

        arrays = map(_address, (A.indptr, A.indices, A.data))
        self._call("MatCreateSeqAIJWithArrays", self.world, *A.shape, *arrays, byref(self.matrix))

        self._call("KSPCreate", self.world, byref(self.ksp))
        self._call("KSPSetOperators", self.ksp, self.matrix, self.matrix)
        self._call("KSPSetType", self.ksp, b"cg" if symmetric else b"bcgs")
        self._call("KSPSetNormType", self.ksp, KSP_NORM_UNPRECONDITIONED)
        self._call(
            "KSPSetTolerances", self.ksp, *map(c_double, (TOLERANCE, 0, PETSC_DIVERGENCE_TOLERANCE)), MAX_ITERATIONS
        )

        self._call("KSPGetPC", self.ksp, byref(pc))
        kind = "ICC" if symmetric and preconditioner == "ILU" else preconditioner.removeprefix("forward ")
        self._call("PCSetType", pc, kind.lower().encode())
        if preconditioner == "forward SOR":
            self._call("PCSORSetSymmetric", pc, SOR_LOCAL_FORWARD_SWEEP)

        weakref.finalize(self, self._call, "KSPDestroy", byref(self.ksp))
        weakref.finalize(self, self._call, "MatDestroy", byref(self.matrix))

    def solve(self, A: sparse.csr_array, b: np.ndarray, x0: np.ndarray | None) -> np.ndarray:
        x = np.empty_like(b) if x0 is None else x0
        vectors = (c_void_p(), c_void_p())
        for array, vector in zip((b, x), vectors, strict=True):
            self._call("VecCreateSeqWithArray", self.world, 1, self.order, _address(array), byref(vector))
        self._call("KSPSetInitialGuessNonzero", self.ksp, x0 is not None)
        self._call("KSPSolve", self.ksp, *vectors)
        for vector in vectors:
            self._call("VecDestroy", byref(vector))
        return x

    @staticmethod
    @functools.cache
    def _initialize() -> c_void_p:
        Petsc._call("PetscInitializeNoArguments")
        Petsc._call("PetscPopSignalHandler")
        return c_void_p.in_dll(_load("petsc_real"), "PETSC_COMM_WORLD")

    @staticmethod
    def _call(function: str, *arguments: object) -> None:
        if error := getattr(_load("petsc_real"), function)(*arguments):
            raise RuntimeError(f"{function} failed with error {error}")


class SuperLU:
    """SciPy's `splu`, tuned for very sparse symmetric patterns. It cannot reuse an analysis.

    It reads CSR as the transpose in CSC.
    """

    def __init__(self, A: sparse.csr_array) -> None:
        self.refactorize(A)

    def refactorize(self, A: sparse.csr_array) -> None:
        options = {"SymmetricMode": True}
        self.factor = linalg.splu(A.T, "MMD_AT_PLUS_A", diag_pivot_thresh=1e-3, relax=1, panel_size=1, options=options)

    def solve(self, b: np.ndarray) -> np.ndarray:
        return self.factor.solve(b, "T")


def _pardiso_matrix_type(A: sparse.csr_array, symmetric: bool, definite: bool) -> int:
    if definite:
        return PARDISO_REAL_DEFINITE
    if np.iscomplexobj(A):
        return PARDISO_COMPLEX_SYMMETRIC if symmetric else PARDISO_COMPLEX_GENERAL
    return PARDISO_REAL_INDEFINITE if symmetric else PARDISO_REAL_GENERAL


class Pardiso:
    """MKL PARDISO, which refactorizes with its analysis. `definite` selects Cholesky, for a real symmetric A."""

    def __init__(self, A: sparse.csr_array, symmetric: bool, definite: bool = False) -> None:
        self._prepare(A, symmetric, definite)
        self._run(PARDISO_ANALYZE_AND_FACTORIZE, np.zeros(self.order))

    def _prepare(self, A: sparse.csr_array, symmetric: bool, definite: bool) -> None:
        self.mkl = pypardiso.ps.libmkl
        self.order = A.shape[0]
        self.matrix_type = c_int(_pardiso_matrix_type(A, symmetric, definite))

        # A symmetric matrix is passed as its upper triangle. `self.positions` locates its values in `A.data`.
        positions = sparse.csr_array((np.arange(1, A.nnz + 1), A.indices, A.indptr))
        self.pattern = sparse.triu(positions, format="csr") if symmetric else positions
        self.positions = self.pattern.data - 1
        self.values = A.data[self.positions]

        self.handle = np.zeros(64, np.int64)
        self.settings = np.zeros(64, np.int32)
        self.mkl.pardisoinit(_address(self.handle), byref(self.matrix_type), _address(self.settings))
        self.settings[7] = 0  # No iterative refinement unless a pivot was perturbed.
        self.settings[34] = 1  # Zero-based indices.

    def __del__(self) -> None:
        self._run(PARDISO_RELEASE, np.zeros(self.order))

    def refactorize(self, A: sparse.csr_array) -> None:
        self.values = A.data[self.positions]
        self._run(PARDISO_FACTORIZE, np.zeros(self.order))

    def solve(self, b: np.ndarray) -> np.ndarray:
        return self._run(PARDISO_SOLVE, b)

    def _run(self, phase: int, b: np.ndarray) -> np.ndarray:
        x = np.empty_like(b)
        error = c_int()
        one = byref(c_int(1))
        self.mkl["pardiso"](
            _address(self.handle),
            one,  # The number of factors that the handle stores.
            one,  # The factor to use.
            byref(self.matrix_type),
            byref(c_int(phase)),
            byref(c_int(self.order)),
            _address(self.values),
            _address(self.pattern.indptr),
            _address(self.pattern.indices),
            None,  # No given permutation.
            byref(c_int(b.size // self.order)),  # The number of right-hand sides.
            _address(self.settings),
            byref(c_int(0)),  # No messages.
            _address(b),
            _address(x),
            byref(error),
        )
        if error.value:
            raise np.linalg.LinAlgError(f"PARDISO failed in phase {phase} with error {error.value}")
        return x


class StagedPardiso(Pardiso):
    """PARDISO whose constructor only converts A, so that `factorize` can be measured without that."""

    def __init__(self, A: sparse.csr_array, symmetric: bool, definite: bool) -> None:
        self._prepare(A, symmetric, definite)
        self.settings[PARDISO_MFLOP] = -1

    def factorize(self) -> None:
        self._run(PARDISO_ANALYZE_AND_FACTORIZE, np.zeros(self.order))

    def operations(self) -> float:
        """Returns the floating-point operations of the factorization."""
        return 1e6 * int(self.settings[PARDISO_MFLOP])


class Klu:
    """KLU without scaling, which refactorizes with the previous pivots. It reads CSR as the transpose in CSC."""

    def __init__(self, A: sparse.csr_array) -> None:
        klu = _load("klu", "klu_analyze", "klu_factor", "klu_z_factor")
        self.order = A.shape[0]
        is_complex = np.iscomplexobj(A)
        prefix = "klu_z" if is_complex else "klu"
        factor = getattr(klu, f"{prefix}_factor")
        self._refactor = getattr(klu, f"{prefix}_refactor")
        self._solve = getattr(klu, f"{prefix}_tsolve")
        free = getattr(klu, f"{prefix}_free_numeric")
        # The complex solve has a further argument, which would conjugate the transpose.
        self.conjugate_argument = [0] if is_complex else []

        self.common = ctypes.create_string_buffer(COMMON_BYTES)
        klu.klu_defaults(self.common)
        c_int.from_buffer(self.common, KLU_SCALE_OFFSET).value = KLU_NO_SCALING

        pointers, indices, values = map(_address, (A.indptr, A.indices, A.data))
        self.symbolic = c_void_p(klu.klu_analyze(self.order, pointers, indices, self.common))
        self.numeric = c_void_p(factor(pointers, indices, values, self.symbolic, self.common))
        weakref.finalize(self, free, byref(self.numeric), self.common)

    def refactorize(self, A: sparse.csr_array) -> None:
        self._refactor(*map(_address, (A.indptr, A.indices, A.data)), self.symbolic, self.numeric, self.common)

    def solve(self, b: np.ndarray) -> np.ndarray:
        x = b.copy("F")
        n = self.order
        self._solve(self.symbolic, self.numeric, n, x.size // n, _address(x), *self.conjugate_argument, self.common)
        return x


class Umfpack:
    """UMFPACK without iterative refinement. It reads CSR as the transpose in CSC."""

    def __init__(self, A: sparse.csr_array) -> None:
        self.umfpack = _load("umfpack")
        self.control = (c_double * UMFPACK_CONTROL)()
        self.umfpack.umfpack_di_defaults(self.control)
        self.control[UMFPACK_IRSTEP] = 0
        self.symbolic = c_void_p()
        self.numeric = c_void_p()
        arrays = map(_address, (A.indptr, A.indices, A.data))
        self.umfpack.umfpack_di_symbolic(*A.shape, *arrays, byref(self.symbolic), self.control, None)
        self.refactorize(A)
        weakref.finalize(self, self.umfpack.umfpack_di_free_symbolic, byref(self.symbolic))
        weakref.finalize(self, self.umfpack.umfpack_di_free_numeric, byref(self.numeric))

    def refactorize(self, A: sparse.csr_array) -> None:
        self.umfpack.umfpack_di_free_numeric(byref(self.numeric))
        arrays = map(_address, (A.indptr, A.indices, A.data))
        self.umfpack.umfpack_di_numeric(*arrays, self.symbolic, byref(self.numeric), self.control, None)

    def solve(self, b: np.ndarray) -> np.ndarray:
        """Solves for one right-hand side."""
        x = np.zeros_like(b)
        vectors = _address(x), _address(b)
        self.umfpack.umfpack_di_solve(UMFPACK_AT, None, None, None, *vectors, self.numeric, self.control, None)
        return x


def _fields(kind: type, names: str) -> list[tuple[str, type]]:
    return [(name, kind) for name in names.split()]


class _Sparse(ctypes.Structure):
    """`cholmod_sparse`, a matrix in CSC format. `p`, `i` and `x` are its pointers, rows and values."""

    _fields_ = [
        *_fields(c_size_t, "nrow ncol nzmax"),
        *_fields(c_void_p, "p i nz x z"),
        *_fields(c_int, "stype itype xtype dtype sorted packed"),
    ]


class _Dense(ctypes.Structure):
    """`cholmod_dense`, a matrix in Fortran order. `d` is its leading dimension, and `x` has its values."""

    _fields_ = [
        *_fields(c_size_t, "nrow ncol nzmax d"),
        *_fields(c_void_p, "x z"),
        *_fields(c_int, "xtype dtype"),
    ]


class _Factor(ctypes.Structure):
    """The first fields of `cholmod_factor`."""

    _fields_ = [*_fields(c_size_t, "n minor"), ("perm", ctypes.POINTER(c_int))]


def _dense(values: np.ndarray):
    """Returns a pointer to a `cholmod_dense` that shares the memory of `values`."""
    n = len(values)
    return ctypes.pointer(
        _Dense(n, values.size // n, values.size, n, values.ctypes.data, None, CHOLMOD_REAL, CHOLMOD_DOUBLE)
    )


class Cholmod:
    """CHOLMOD for a symmetric matrix, which can update its factor instead of refactorizing."""

    def __init__(self, A: sparse.csr_array) -> None:
        self.cholmod = _load("cholmod", "cholmod_analyze")
        self.order = A.shape[0]
        self.common = ctypes.create_string_buffer(COMMON_BYTES)
        self.cholmod.cholmod_start(self.common)
        matrix = self._columns(A.indptr, A.indices, A.data, CHOLMOD_UPPER)
        self.factor = c_void_p(self.cholmod.cholmod_analyze(matrix, self.common))
        self.refactorize(A)
        self.workspace = byref(c_void_p()), byref(c_void_p())
        weakref.finalize(self, self.cholmod.cholmod_free_factor, byref(self.factor), self.common)

    def refactorize(self, A: sparse.csr_array) -> None:
        matrix = self._columns(A.indptr, A.indices, A.data, CHOLMOD_UPPER)
        self.cholmod.cholmod_factorize(matrix, self.factor, self.common)

    def operations(self) -> float:
        """Returns the floating-point operations of a factorization, without the zeros in its supernodes."""
        return c_double.from_buffer(self.common, CHOLMOD_FLOPS_OFFSET).value

    def make_updatable(self) -> Cholmod:
        """Converts the factor to simplicial L D Lᵀ with room in its columns."""
        # The zeros are `to_ll`, `to_super`, `to_packed` and `to_monotonic`.
        self.cholmod.cholmod_change_factor(CHOLMOD_REAL, 0, 0, 0, 0, self.factor, self.common)
        permutation = _Factor.from_address(self.factor.value).perm
        self.position = np.argsort(np.ctypeslib.as_array(permutation, (self.order,)))
        """The row of the factor for each row of A."""
        return self

    def add_branches(self, ends: np.ndarray, weights: np.ndarray) -> None:
        """Adds w (eᵢ − eⱼ)(eᵢ − eⱼ)ᵀ for each row (i, j) of `ends`, or w eᵢ eᵢᵀ for each row (i).

        The weights w must all have the same sign.
        """
        count, width = ends.shape
        rows = np.sort(self.position[ends]).astype(np.int32)
        values = np.sqrt(abs(weights))[:, None] * [1, -1][:width]
        pointers = np.arange(0, width * count + 1, width, np.int32)
        self._update(int(weights[0] > 0), self._columns(pointers, rows, values))

    def solve(self, b: np.ndarray) -> np.ndarray:
        x = np.empty_like(b)
        self._substitute(CHOLMOD_A, _dense(b), _dense(x))
        return x

    def _update(self, is_update: int, columns) -> None:
        self.cholmod.cholmod_updown(is_update, columns, self.factor, self.common)

    def _substitute(self, system: int, rhs, result) -> None:
        self.cholmod.cholmod_solve2(system, self.factor, rhs, None, byref(result), None, *self.workspace, self.common)

    def _columns(self, pointers: np.ndarray, rows: np.ndarray, values: np.ndarray, symmetry: int = CHOLMOD_UNSYMMETRIC):
        """Returns a reference to a sorted and packed `cholmod_sparse` that shares the memory of the arrays."""
        arrays = pointers.ctypes.data, rows.ctypes.data, None, values.ctypes.data, None
        sizes = self.order, len(pointers) - 1, values.size
        return byref(_Sparse(*sizes, *arrays, symmetry, CHOLMOD_INT, CHOLMOD_REAL, CHOLMOD_DOUBLE, True, True))


class IncrementalCholmod(Cholmod):
    """CHOLMOD that keeps y = L⁻¹ P b current, so that only the back substitution remains.

    The factorization is P A Pᵀ = L D Lᵀ, and the vectors of this class are in its order.

    A sparse change reaches y along paths of the elimination tree: a change of A through
    `cholmod_updown_solve`, and one of b through the sparse form of `cholmod_solve2`. That form also
    computes single entries of x.
    """

    def __init__(self, A: sparse.csr_array, b: np.ndarray) -> None:
        super().__init__(A)
        self.make_updatable()

        self.y = np.zeros(self.order)
        self.delta = np.zeros(self.order)  # A change of P b. It is zero between calls.
        self.result = np.zeros(self.order)
        self.dense_y = _dense(self.y)
        self.dense_delta = _dense(self.delta)
        self.dense_result = _dense(self.result)

        self.result[self.position] = b
        self._substitute(CHOLMOD_L, self.dense_result, self.dense_y)

        # A sparse solve reads the rows of its right-hand side from the one column of `pattern`, and returns those
        # of its solution in `reach`.
        self.pattern_pointers = np.zeros(2, np.int32)
        self.pattern_rows = np.zeros(self.order, np.int32)
        self.pattern = self._columns(self.pattern_pointers, self.pattern_rows, self.delta)
        self.reach = ctypes.POINTER(_Sparse)()
        self.path_workspace = (byref(c_void_p()), byref(c_void_p()))

    def add_to_b(self, rows: np.ndarray, amounts: np.ndarray) -> None:
        positions = self.position[rows]
        self.delta[positions] = amounts
        self.paths = self._substitute_on_paths(CHOLMOD_L, self.dense_delta, positions)
        self.delta[positions] = 0
        self.y[self.paths] += self.result[self.paths]

    def solution(self) -> np.ndarray:
        self._substitute(CHOLMOD_DLT, self.dense_y, self.dense_result)
        return self.result.take(self.position)

    def entry(self, rows: np.ndarray) -> np.ndarray:
        """Returns the entries of x in the rows that `add_to_b` last changed."""
        self._substitute_on_paths(CHOLMOD_DLT, self.dense_y, self.paths)
        return self.result[self.position[rows]]

    def _update(self, is_update: int, columns) -> None:
        self.cholmod.cholmod_updown_solve(is_update, columns, self.factor, self.dense_y, self.dense_delta, self.common)

    def _substitute_on_paths(self, system: int, rhs, positions: np.ndarray) -> np.ndarray:
        """Solves for the given entries of `rhs`. Returns their paths, the only entries of `result` that are set."""
        self.pattern_pointers[1] = len(positions)
        self.pattern_rows[: len(positions)] = positions
        outputs = byref(self.dense_result), byref(self.reach), *self.path_workspace
        self.cholmod.cholmod_solve2(system, self.factor, rhs, self.pattern, *outputs, self.common)

        reach = self.reach.contents
        length = c_int.from_address(reach.p + INT_BYTES).value  # The end of its one column.
        return np.frombuffer(ctypes.string_at(reach.i, INT_BYTES * length), np.int32)
