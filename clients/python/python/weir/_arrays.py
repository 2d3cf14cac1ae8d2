"""Validation and conversion of user-supplied arrays, and a mutable sparse matrix that computes differences."""

from __future__ import annotations

import cmath
from collections.abc import Sequence
from typing import Any, Protocol, TypeAlias

import numpy as np
from numpy.typing import ArrayLike
from scipy import sparse

from weir._errors import InvalidSystem

Array = np.ndarray[Any, Any]
Vector = np.ndarray[Any, np.dtype[np.float64]]
Coords = tuple[Array, ...]
"""Positions of entries: ``(indices,)`` for `b`, or ``(rows, cols)`` for `A`."""
CompressedMatrix: TypeAlias = sparse.csr_array | sparse.csc_array | sparse.csr_matrix | sparse.csc_matrix


class SparseMatrix(Protocol):
    """A SciPy sparse array or matrix of any format. This is a protocol because SciPy has no type annotations."""

    def tocsr(self) -> Any: ...


class SupportsArray(Protocol):
    """An array, or an object that NumPy converts to one, such as a pandas Series."""

    def __array__(self) -> Array: ...


DenseLike: TypeAlias = ArrayLike | Sequence[Any]
"""An array_like argument. `ArrayLike` alone makes mypy reject a nested list that mixes integers and floats."""
MatrixLike: TypeAlias = DenseLike | SparseMatrix
"""A sparse or dense matrix."""
VectorLike: TypeAlias = DenseLike | SparseMatrix
"""A vector, or a sparse or dense column."""
IntegersLike: TypeAlias = int | np.integer[Any] | SupportsArray | Sequence["IntegersLike"]
"""An integer or an array_like of them."""
IndexLike: TypeAlias = int | np.integer[Any] | np.bool_ | str | slice | SupportsArray | Sequence["IndexLike"]
"""A NumPy-style index, which may contain labels. A tuple of two selects entries of `A`."""

_INTEGERS = (int, np.integer)
_SHORT = 16
"""Up to this length, a list is checked faster than an array, because each NumPy reduction takes microseconds."""

COMPLEX_HINT = "to give a system complex values, open it with a complex A or b"


def is_complex(values: Any) -> bool:
    """Return whether a number, an array or a nested list has a complex type."""
    try:
        return bool(np.iscomplexobj(values))
    except (TypeError, ValueError):
        return False  # The conversion to real numbers reports what is wrong.


def as_compressed(A: MatrixLike, dtype: type = np.float64) -> CompressedMatrix:
    """Convert `A` to a CSR or CSC matrix of `dtype`, without a copy if it already is one.

    The indices of a real result may be invalid, because the solver checks them. Call :func:`check_structure` before
    passing it to SciPy.

    Raises
    ------
    InvalidSystem
        If `A` is not square and finite, or is complex although `dtype` is not.
    """
    array = compressed(A, dtype)
    if not np.isfinite(array.data).all():
        entries = check_structure(array, "A").tocoo()
        _check_finite(entries.row, entries.col, entries.data)
    return array


def compressed(A: Any, dtype: type = np.float64) -> CompressedMatrix:
    """Like `as_compressed`, but without checking for non-finite entries."""
    if not sparse.issparse(A):
        _check_has_entries(A)
        A = sparse.csr_array(as_numbers(A, "A", 2, dtype))

    if A.ndim != 2 or A.shape[0] != A.shape[1]:
        raise InvalidSystem(f"expected A to be a square matrix, found shape {A.shape}", "invalid_system")
    if A.dtype.kind == "c" and dtype is np.float64:
        raise InvalidSystem("A is complex, but the system is real", "invalid_system", COMPLEX_HINT)

    is_compressed = A.format in ("csr", "csc")
    if is_compressed and A.dtype == dtype == np.float64 and not _has_unused_storage(A):
        return A

    # SciPy's format conversions support only the native byte order.
    A = check_structure(A, "A").astype(dtype, copy=False)
    if not is_compressed:
        return A.tocsr()
    return type(A)((A.data[: A.nnz], A.indices[: A.nnz], A.indptr), shape=A.shape) if _has_unused_storage(A) else A


def _check_has_entries(A: object) -> None:
    """Reject objects that other libraries accept in place of a matrix. Their packages are not imported."""
    classes = {base.__name__ for base in type(A).__mro__}
    if "LinearOperator" in classes:
        detail = "A is a LinearOperator, but weir needs the entries of the matrix"
        raise InvalidSystem(detail, "invalid_system", "build a sparse matrix, such as a scipy.sparse.csr_array")
    if "pandapowerNet" in classes:
        detail = "expected A to be a matrix, found a pandapower grid"
        raise InvalidSystem(detail, "invalid_system", "open the grid with weir.from_pandapower(net)")


def _has_unused_storage(A: CompressedMatrix) -> bool:
    return bool(len(A.indptr) and not A.indptr[-1] == len(A.data) == len(A.indices))


def check_structure(array: Any, name: str) -> Any:
    """Return a sparse array, or raise :class:`InvalidSystem` if it has invalid indices, which would crash SciPy."""

    def require(condition: object, expected: str) -> None:
        if not condition:
            raise InvalidSystem(f"{name} is not a valid {array.format.upper()} array: {expected}", "invalid_system")

    def check_range(indices: Array, size: int) -> None:
        is_in_range = not len(indices) or 0 <= indices.min() <= indices.max() < size
        require(is_in_range, f"expected indices from 0 to {size - 1}")

    rows, cols = (1, *array.shape)[-2:]
    if array.format == "coo":
        for indices, size in ((array.row, rows), (array.col, cols)):
            require(len(indices) == len(array.data), "expected one row and one column for each value")
            check_range(indices, size)
    elif array.format == "dia":
        offsets = np.asarray(array.offsets)
        require(array.data.ndim == 2 and offsets.shape == (len(array.data),), "expected one offset for each diagonal")
        require(len(np.unique(offsets)) == len(offsets), "expected distinct offsets")
    elif array.format in ("csr", "csc", "bsr"):
        height, width = array.blocksize if array.format == "bsr" else (1, 1)
        major, minor = (cols, rows) if array.format == "csc" else (rows // height, cols // width)
        pointers = array.indptr
        stored = min(len(array.indices), len(array.data))
        require(pointers.shape == (major + 1,), f"expected indptr of length {major + 1}")
        is_sorted = pointers[0] == 0 and pointers[-1] <= stored and (pointers[:-1] <= pointers[1:]).all()
        require(is_sorted, f"expected indptr to start at 0, never decrease, and end at {stored} or less")
        check_range(array.indices[: pointers[-1]], minor)
    return array


def as_dense(values: Any, name: str) -> Any:
    """Convert a sparse array to a dense one, and return anything else unchanged."""
    if isinstance(values, np.ndarray) or not sparse.issparse(values):
        return values
    return check_structure(values, name).toarray()


def _check_finite(rows: Array, cols: Array, values: Vector) -> None:
    invalid = np.flatnonzero(~np.isfinite(values))
    if len(invalid):
        entry = f"A[{rows[invalid[0]]}, {cols[invalid[0]]}]"
        raise InvalidSystem(f"expected finite numbers, but {entry} is {values[invalid[0]]}", "invalid_system")


def as_vector(b: object, rows: int, dtype: type = np.float64) -> Vector:
    """Convert `b`, a vector or a sparse or dense column, to a vector of `dtype`.

    Raises
    ------
    InvalidSystem
        If `b` has the wrong length, is not finite, or is complex although `dtype` is not.
    """
    vector = as_floats(as_dense(b, "b"), "b", dtype=dtype)
    if vector.shape not in ((rows,), (rows, 1)):
        detail = f"A has {rows:,} rows, so b must have shape ({rows},); found {vector.shape}"
        hint = "for several right-hand sides, call weir.live(A, B[:, 0]).solve(B), which iterates or factorizes"
        raise InvalidSystem(detail, "invalid_system", hint if vector.ndim == 2 and len(vector) == rows else None)
    return vector.reshape(rows)


def as_numbers(values: object, name: str, dimensions: int | None = None, dtype: type = np.float64) -> Vector:
    """Convert `values` to an array of `dtype` and the same shape, without a copy if it already is one."""
    try:
        array = np.asarray(values)
        if array.dtype.kind == "c" and dtype is np.float64:
            raise InvalidSystem(f"{name} is complex, but the system is real", "invalid_system", COMPLEX_HINT)
        floats: Vector = array.astype(dtype, copy=False)
    except (TypeError, ValueError) as error:
        if isinstance(error, InvalidSystem):
            raise
        detail = f"cannot convert {name} to an array of numbers: {error}"
        hint = "pass a dense array or a list that contains only numbers, with rows of equal length"
        raise InvalidSystem(detail, "invalid_system", hint) from error

    if dimensions is not None and floats.ndim != dimensions:
        raise InvalidSystem(f"expected {name} to have {dimensions} dimensions, found {floats.ndim}", "invalid_system")
    return floats


def as_floats(values: object, name: str, dimensions: int | None = None, dtype: type = np.float64) -> Vector:
    """Like `as_numbers`, but reject NaN and infinity."""
    floats = as_numbers(values, name, dimensions, dtype)
    if floats.ndim == 1 and len(floats) <= _SHORT and cmath.isfinite(sum(floats.tolist())):
        return floats
    if not np.isfinite(floats).all():
        position = np.argwhere(~np.isfinite(floats))[0]
        where = f"{name}[{', '.join(map(str, position))}]" if floats.ndim else name
        found = np.asarray(values)[tuple(position)]
        raise InvalidSystem(f"expected finite numbers, but {where} is {found}", "invalid_system")
    return floats


def as_indices(indices: object, size: int, name: str) -> Array:
    """Convert a NumPy-style index (integers, possibly negative, a slice or a mask) to non-negative int64 indices.

    The result is a copy, so that another thread cannot make it invalid. `name` identifies the index in error messages.

    Raises
    ------
    IndexError
        If an index is out of range, or a mask has the wrong shape.
    TypeError
        If `indices` is not a valid index type.
    """
    if isinstance(indices, _INTEGERS) and -size <= (index := int(indices)) < size:
        return np.array([index % size])
    if isinstance(indices, slice):
        return np.arange(size)[indices]

    array = np.array(indices)
    if array.ndim == 1 and len(array) and array.dtype.kind == "i":
        items = array.tolist() if len(array) <= _SHORT else (array.min(), array.max())
        if min(items) >= 0 and max(items) < size:
            return array.astype(np.int64, copy=False)

    array = np.atleast_1d(array)
    if array.dtype.kind == "b":
        if array.shape != (size,):
            raise IndexError(f"{name}: expected a boolean mask of shape ({size},), found {array.shape}")
        return np.flatnonzero(array)
    if array.size == 0:
        return np.empty(0, np.int64)
    if array.dtype.kind not in "iu":
        found = array.flat[0]
        raise TypeError(f"{name}: expected an integer index, found {found} of type {type(found).__name__}")

    invalid = (array >= size) | (array < -size)
    if invalid.any():
        raise IndexError(f"{name}: expected an index from {-size} to {size - 1}, found {array[invalid][0]}")
    array = array.astype(np.int64, copy=False)
    return np.where(array < 0, array + size, array)


def is_explicit(indices: object, size: int) -> bool:
    """Return whether `indices` consists of integers from 0 to ``size - 1``, whose meaning does not depend on `size`."""
    array = np.asarray(indices)
    return array.dtype.kind in "iu" and bool(((array >= 0) & (array < size)).all())


class Matrix:
    """A mutable copy of `A` in canonical CSR or CSC format: sorted indices and no duplicates.

    As in SciPy, entries that become 0 remain stored.
    """

    def __init__(self, A: MatrixLike) -> None:
        self._array = check_structure(as_compressed(A), "A").copy()
        self._array.sum_duplicates()
        self.size: int = self._array.shape[0]

    @property
    def array(self) -> CompressedMatrix:
        """The underlying SciPy matrix. Callers must not modify it."""
        return self._array

    def __getitem__(self, coords: Coords) -> Vector:
        """Return the values at ``(rows, cols)``, with 0 for entries that are not stored."""
        return _values_at(self._array, *coords)

    def set(self, coords: Coords, values: Vector) -> None:
        """Set the distinct entries at ``(rows, cols)``.

        Takes O(k log r) for k entries in rows of length r, or O(nnz) if an entry has to be inserted.
        """
        rows, cols = coords
        positions, is_stored = _find(self._array, rows, cols)
        if not is_stored.all():
            self._insert(rows[~is_stored], cols[~is_stored], positions[~is_stored])
            positions, _ = _find(self._array, rows, cols)
        self._array.data[positions] = values

    def replace_with(self, A: MatrixLike) -> tuple[tuple[Array, Array], Vector]:
        """Replace the matrix with `A`. Return the coordinates and new values of the changed entries.

        Takes O(nnz), and is fastest if `A` has the same format and sparsity pattern as before.
        """
        new = check_structure(compressed(A), "A")
        if new.shape != (self.size, self.size):
            raise InvalidSystem(
                f"an update cannot resize the matrix: expected shape {(self.size, self.size)}, found {new.shape}",
                "invalid_system",
                "to change the size, call replace(A, b)",
            )

        current = self._array
        new = new.asformat(current.format)
        if not new.has_canonical_format:
            new = new.copy()
            new.sum_duplicates()

        if np.array_equal(new.indptr, current.indptr) and np.array_equal(new.indices, current.indices):
            positions = np.flatnonzero(new.data != current.data)
            major = _major_indices(current, positions)
            minor = current.indices[positions]
            values = new.data[positions]
            rows, cols = (major, minor) if current.format == "csr" else (minor, major)
            # Unchanged entries are already known to be finite.
            _check_finite(rows, cols, values)
            current.data[positions] = values
        else:
            different = (new != current).tocoo()
            rows = different.row.astype(np.int64)
            cols = different.col.astype(np.int64)
            values = _values_at(new, rows, cols)
            _check_finite(rows, cols, values)
            self._array = new.copy()
        return (rows, cols), values

    def _insert(self, rows: Array, cols: Array, positions: Array) -> None:
        """Insert explicit zeros for entries that are not stored yet."""
        current = self._array
        major, minor = (rows, cols) if current.format == "csr" else (cols, rows)
        order = np.lexsort((minor, major))
        insert_at = positions[order]
        added = np.concatenate([[0], np.cumsum(np.bincount(major, minlength=self.size))])
        indices = np.insert(current.indices, insert_at, minor[order])
        data = np.insert(current.data, insert_at, 0.0)
        array = type(current)((data, indices, current.indptr + added.astype(current.indptr.dtype)), shape=current.shape)
        array.has_canonical_format = True
        self._array = array


def _major_indices(array: CompressedMatrix, positions: Array) -> Array:
    """Return the row, or for CSC the column, of each of the ascending `positions` in ``array.data``."""
    if len(positions) < len(array.indptr):
        return np.searchsorted(array.indptr, positions, "right") - 1
    # For a bulk update, listing the rows of all entries is several times faster than a search for each.
    majors = np.arange(len(array.indptr) - 1, dtype=array.indices.dtype)
    return np.repeat(majors, np.diff(array.indptr))[positions]


def _values_at(array: CompressedMatrix, rows: Array, cols: Array) -> Vector:
    """Return the values of `array` at ``(rows, cols)``, with 0 for entries that are not stored."""
    positions, is_stored = _find(array, rows, cols)
    values = np.zeros(len(positions))
    values[is_stored] = array.data[positions[is_stored]]
    return values


def _find(array: CompressedMatrix, rows: Array, cols: Array) -> tuple[Array, Array]:
    """Return the position (or insertion point) of each entry in ``array.data``, and a mask of the stored entries.

    This is a vectorized binary search: O(k log r) for k entries in rows of length r.
    """
    major, minor = (rows, cols) if array.format == "csr" else (cols, rows)
    low = array.indptr[major].astype(np.int64)
    end = array.indptr[major + 1].astype(np.int64)
    high = end
    while (active := low < high).any():
        middle = (low + high) // 2
        is_before = active.copy()
        is_before[active] = array.indices[middle[active]] < minor[active]
        low = np.where(is_before, middle + 1, low)
        high = np.where(active & ~is_before, middle, high)
    is_stored = low < end
    is_stored[is_stored] = array.indices[low[is_stored]] == minor[is_stored]
    return low, is_stored
