"""The arguments and the results of a factorization: their precision, their layout, and the warnings about them."""

from __future__ import annotations

from typing import Any

import numpy as np
from scipy import sparse

from weir._arrays import Array, CompressedMatrix, as_dense, as_numbers, compressed, is_complex
from weir._errors import InvalidOption, InvalidSystem
from weir._live.complex import join, split
from weir._solve import Options

NEARLY_SINGULAR = (
    "the matrix is nearly singular or badly scaled, so solutions may be inaccurate; "
    "weir.solve(A, b) gives a diagnosis and an error bound"
)
NO_FACTOR = "the factorization does not fit in memory, so an iterative method is used; see max_memory"

SINGLE_SYMMETRY = 1e-5
"""The relative asymmetry that counts as rounding in single precision. The solver allows 1e-12 in double precision."""

_COMPRESSED = sparse.csr_array, sparse.csc_array, sparse.csr_matrix, sparse.csc_matrix
_DOUBLE = np.dtype(np.float64), np.dtype(np.complex128)


def as_matrix(A: Any) -> tuple[CompressedMatrix, np.dtype[Any]]:
    """Return `A` in CSR or CSC format and double precision, and the type in which SciPy would factorize it."""
    if type(A) in _COMPRESSED and A.data.dtype in _DOUBLE and A.shape == (len(A.indptr) - 1,) * 2:
        if A.indptr[-1] == len(A.data) == len(A.indices):
            return A, A.data.dtype  # The general case takes a tenth of the time of a tiny solve.
    if sparse.issparse(A) and A.shape != (A.shape[0],) * 2:
        raise InvalidSystem(f"can only factor square matrices, but A has shape {A.shape}", "invalid_system")
    dtype = floating_type(A)
    return compressed(A, np.complex128 if dtype.kind == "c" else np.float64), dtype


def without_rounding_asymmetry(matrix: CompressedMatrix, dtype: np.dtype[Any]) -> CompressedMatrix:
    """Return a CSR or CSC `matrix` in which the mirrored entries that agree at the precision `dtype` are conjugates.

    The solver judges symmetry in double precision. The pattern does not change. If no value does, it returns `matrix`.
    """
    if dtype in _DOUBLE or not matrix.nnz or not np.isfinite(matrix.data).all():
        return matrix

    result = matrix.copy()
    result.sum_duplicates()
    entries = result.tocoo()
    values = entries.data
    mirrored = np.asarray(result[entries.col, entries.row]).ravel().conj()

    # An entry that has cancelled has the absolute error of terms as large as the diagonal.
    roots = np.sqrt(abs(result.diagonal()))
    scale = np.maximum(roots[entries.row] * roots[entries.col], np.maximum(abs(values), abs(mirrored)))
    is_rounding = (values != mirrored) & (abs(values - mirrored) <= SINGLE_SYMMETRY * scale)
    if not is_rounding.any():
        return matrix

    # A zero may be absent from the pattern, so it cannot change.
    means = np.where((values == 0) | (mirrored == 0), 0, (values + mirrored) / 2)
    result.data[is_rounding] = rounded(means[is_rounding], dtype)
    return result


def as_rhs(rhs: object, size: int, matrix_type: np.dtype[Any]) -> tuple[Array, np.dtype[Any]]:
    """Return `rhs` as a dense array in double precision, and the type of the solution."""
    if type(rhs) is np.ndarray and rhs.dtype == matrix_type in _DOUBLE and rhs.shape == (size,):
        return rhs, matrix_type
    dtype = np.promote_types(matrix_type, floating_type(rhs))
    b = as_numbers(as_dense(rhs, "b"), "b", dtype=np.complex128 if dtype.kind == "c" else np.float64)
    if b.ndim not in (1, 2) or len(b) != size:
        problem = "object too deep for desired array" if b.ndim > 2 else "b is of incompatible size"
        detail = f"{problem}: expected b as a vector or matrix with {size:,} rows, found shape {b.shape}"
        raise InvalidSystem(detail, "invalid_system")
    return b, dtype


def floating_type(values: object) -> np.dtype[Any]:
    """Return single precision if that holds every value of the type, as it does for ``int16`` and ``bool``."""
    dtype = getattr(values, "dtype", None)
    if not isinstance(dtype, np.dtype):
        return np.dtype("D" if is_complex(values) else "d")
    return np.dtype(dtype.char.replace("G", "D") if dtype.kind == "c" else "f" if dtype.char in "?bBhHef" else "d")


def as_columns(b: Array, matrix_type: np.dtype[Any]) -> Array:
    """Return the columns of `b` one after another. For a real matrix, each part of a complex one is a column."""
    return split(np.atleast_2d(b.T)).ravel() if b.dtype.kind != matrix_type.kind else b.ravel("F")


def shaped_like(b: Array, x: Array) -> Array:
    """Invert :func:`as_columns`."""
    if x.dtype != b.dtype:
        return join(x.reshape(2 * len(np.atleast_2d(b.T)), len(b))).T.reshape(b.shape)
    return x if b.ndim == 1 else x.reshape(b.shape, order="F")


def rounded(x: Array, dtype: np.dtype[Any]) -> Array:
    if x.dtype == dtype:
        return x
    with np.errstate(all="ignore"):
        return x.astype(dtype)


def memory_option(max_memory: object) -> Options:
    if max_memory is None:
        return {}
    if not (isinstance(max_memory, int | float | np.number) and 0 < max_memory < 2**64):
        raise InvalidOption(f"max_memory: expected a positive number of bytes, found {max_memory!r}", "invalid_request")
    return {"max_memory_bytes": int(max_memory)}


def to_sparse(array_class: type, arrays: list[Array], dtype: np.dtype[Any]) -> CompressedMatrix:
    """Return a square CSR or CSC array, from the values, the indices and the pointers of the solver."""
    values, indices, pointers = arrays
    index_type = np.int32 if len(values) < 2**31 else np.int64
    shape = (len(pointers) - 1,) * 2
    return array_class((rounded(values, dtype), indices.astype(index_type), pointers.astype(index_type)), shape)
