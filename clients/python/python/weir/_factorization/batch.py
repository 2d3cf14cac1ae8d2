"""Batches of matrices with one CSR pattern, as NumPy arrays. `weir.jax` and `weir.torch` compute with them.

The leading axes of all arrays are batch axes, which broadcast. NaN in an argument gives NaN in its result.
"""

from __future__ import annotations

import math
from types import SimpleNamespace
from typing import Any, Literal

import numpy as np

from weir import _native
from weir._arrays import Array, DenseLike, as_numbers
from weir._errors import InvalidOption, InvalidSystem, SingularMatrix, warn
from weir._factorization.cache import CACHE
from weir._factorization.inversion import warn_before_solves
from weir._factorization.operands import NEARLY_SINGULAR, NO_FACTOR, floating_type, memory_option, rounded

_CSR_HINT = "pass the attributes data, indices and indptr of a scipy.sparse.csr_array, in this order"


def solve_batch(
    data: DenseLike,
    indices: DenseLike,
    indptr: DenseLike,
    b: DenseLike,
    *,
    singular: Literal["raise", "nan"] = "raise",
    max_memory: int | None = None,
) -> Array:
    """Solve many systems ``A x = b`` whose matrices have one sparsity pattern.

    The pattern is analyzed once, and the loop runs in Rust. Each solution is checked like one of :func:`splu`.

    Parameters
    ----------
    data : array_like, shape (..., nnz)
        The real or complex values of each matrix.
    indices, indptr : array_like of int, shapes (nnz,) and (n + 1,)
        The pattern in CSR format. The indices of a row may be unsorted, and duplicates are summed.
    b : array_like, shape (..., n)
        The right-hand sides. Their leading axes broadcast with those of `data`. A matrix is factorized only once for
        all its right-hand sides.
    singular : {"raise", "nan"}, optional
        What a matrix causes that is singular to working precision, or whose solution overflows: an error (default), or
        NaN in all of its solutions. For finite arguments, ``np.isnan(x).any(axis=-1)`` then marks exactly these.
    max_memory : int, optional
        See :func:`splu`.

    Returns
    -------
    x : ndarray, shape (..., n)
        The solutions. They have single precision if `data` and `b` do. A system with NaN or infinity gives NaN.

    Raises
    ------
    SingularMatrix
        If a matrix is singular to working precision, unless `singular` is ``"nan"``. The message has its position.
    InvalidOption
        If `singular` or `max_memory` is invalid.
    InvalidSystem
        If a shape or an index is wrong.

    Examples
    --------
    >>> import weir
    >>> weir.solve_batch([[2, 1, 4], [1, 0, 1]], [0, 1, 1], [0, 2, 3], [4, 8])
    array([[1., 2.],
           [4., 8.]])
    >>> weir.solve_batch([[2, 1, 4], [1, 1, 0]], [0, 1, 1], [0, 2, 3], [4, 8], singular="nan")
    array([[ 1.,  2.],
           [nan, nan]])
    """
    if not (isinstance(singular, str) and singular in ("raise", "nan")):
        raise InvalidOption(f'singular: expected "raise" or "nan", found {singular!r}', "invalid_request")
    return Matrices(data, indices, indptr, max_memory, nan_if_singular=singular == "nan").solve(b)


def check_shapes(data: tuple[int, ...], indices: Any, indptr: Any) -> int:
    """Check the shape of `data` against the index arrays, whose values are not read. Return n."""
    for name, array in ("indices", indices), ("indptr", indptr):
        if array.ndim != 1 or (array.size and array.dtype.kind not in "iu"):
            detail = f"expected {name} to be a vector of integers, found {array.dtype} with shape {array.shape}"
            raise InvalidSystem(detail, "invalid_system")
    if data[-1:] != indices.shape or not len(indptr):
        detail = "expected data of shape (..., nnz), indices of shape (nnz,) and indptr of shape (n + 1,)"
        raise InvalidSystem(f"{detail}, found {data}, {indices.shape} and {indptr.shape}", "invalid_system", _CSR_HINT)
    return len(indptr) - 1


def check_pattern(indices: Array, indptr: Array) -> None:
    """Check the values of index arrays whose shapes are right."""
    if indptr[0] != 0 or indptr[-1] != len(indices) or (indptr[:-1] > indptr[1:]).any():
        detail = f"expected indptr to start at 0, never decrease, and end at {len(indices):,}"
        raise InvalidSystem(detail, "invalid_system", _CSR_HINT)
    if len(indices) and not 0 <= indices.min() <= indices.max() < len(indptr) - 1:
        raise InvalidSystem(f"expected indices from 0 to {len(indptr) - 2}, because A must be square", "invalid_system")


def singular_error(position: tuple[int, ...] = ()) -> SingularMatrix:
    name = f"the matrix at position {', '.join(map(str, position))} of the batch" if position else "the matrix"
    hint = "weir.solve(A, b) reports which unknowns are undetermined"
    if position:
        hint += ', and weir.solve_batch(..., singular="nan") returns the other solutions'
    return SingularMatrix(f"{name} is singular to working precision, or its solution overflows", "singular", hint)


class Matrices:
    """A batch of matrices. With `nan_if_singular`, a singular one gives NaN instead of an error."""

    def __init__(
        self,
        data: DenseLike,
        indices: DenseLike,
        indptr: DenseLike,
        max_memory: int | None = None,
        *,
        nan_if_singular: bool = False,
    ) -> None:
        self._dtype = floating_type(data)
        self._data = as_numbers(data, "data", dtype=_double(self._dtype))
        self._indices = np.asarray(indices)
        self._indptr = np.asarray(indptr)
        self._order = check_shapes(self._data.shape, self._indices, self._indptr)
        check_pattern(self._indices, self._indptr)
        self._shape = self._data.shape[:-1]
        self._options = memory_option(max_memory)
        self._nan_if_singular = nan_if_singular

    def solve(self, b: DenseLike, transposed: bool = False) -> Array:
        """Solve with each matrix, or with its transpose."""
        dtype = np.promote_types(self._dtype, floating_type(b))
        rhs = as_numbers(b, "b", dtype=_double(dtype))
        shape = (*self._broadcast_shape(rhs.shape), self._order)
        if not math.prod(shape):
            return np.empty(shape, dtype)

        # The axes along which the matrices differ come first, so that the right-hand sides of each are adjacent.
        lengths = (1,) * (len(shape) - 1 - len(self._shape)) + self._shape
        axes = [*np.argsort([length == 1 for length in lengths], kind="stable"), len(lengths)]
        columns = np.broadcast_to(rhs, shape).transpose(axes)
        is_finite = np.isfinite(columns).all(axis=-1, keepdims=True)

        batch = self._native_batch(rhs.dtype)
        x = batch.solve(np.where(is_finite, columns, 0).ravel(), transposed, self._options)
        self._report(batch)
        x = np.where(is_finite, x.reshape(columns.shape), np.nan)
        return rounded(x.transpose(np.argsort(axes)), dtype)

    def logdet(self) -> Array:
        """Return the logarithm of the modulus of each determinant."""
        real_type = np.finfo(self._dtype).dtype
        if not math.prod(self._shape):
            return np.empty(self._shape, real_type)
        batch = self._native_batch(self._data.dtype)
        logarithms = batch.logdet(self._options)
        self._report(batch)
        return rounded(logarithms.reshape(self._shape), real_type)

    def transposed_inverse(self) -> Array:
        """Return the entry of the transposed inverse at the position of each value."""
        if not math.prod(self._shape):
            return np.empty(self._data.shape, self._dtype)
        batch = self._native_batch(self._data.dtype)
        values = warn_before_solves(lambda allows_slow: batch.logdet_gradient(allows_slow, self._options))
        self._report(batch)
        return rounded(values.reshape(self._data.shape), self._dtype)

    def _broadcast_shape(self, b: tuple[int, ...]) -> tuple[int, ...]:
        try:
            if b[-1:] == (self._order,):
                return np.broadcast_shapes(self._shape, b[:-1])
        except ValueError:
            pass
        detail = f"expected b to broadcast with the shape {(*self._shape, self._order)}, found {b}"
        raise InvalidSystem(detail, "invalid_system")

    def _native_batch(self, dtype: np.dtype[Any]) -> _native.Batch:
        data = self._data.astype(dtype, copy=False).ravel()
        # SciPy's constructor would take as long as several small solves.
        first = SimpleNamespace(
            format="csr",
            shape=(self._order, self._order),
            data=data[: len(self._indices)],
            indices=self._indices,
            indptr=self._indptr,
        )
        return _native.Batch(CACHE.native, first, data, math.prod(self._shape))

    def _report(self, batch: _native.Batch) -> None:
        if batch.first_singular is not None and not self._nan_if_singular:
            position = np.unravel_index(batch.first_singular, self._shape) if math.prod(self._shape) > 1 else ()
            raise singular_error(tuple(map(int, position)))
        if batch.is_iterative:
            warn(NO_FACTOR)
        if batch.is_nearly_singular:
            warn(NEARLY_SINGULAR)


def _double(dtype: np.dtype[Any]) -> type:
    return np.complex128 if dtype.kind == "c" else np.float64
