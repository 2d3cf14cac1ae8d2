"""The sparse Cholesky factorization."""

from __future__ import annotations

from collections.abc import Callable
from functools import cached_property
from typing import Literal, TypeAlias

import numpy as np
from scipy import sparse

from weir import _native
from weir._arrays import Array, DenseLike, IntegersLike, MatrixLike, as_compressed
from weir._errors import InvalidOption, InvalidSystem, warn
from weir._factorization.cache import CACHE
from weir._factorization.inversion import Invertible
from weir._factorization.operands import (
    NEARLY_SINGULAR,
    as_columns,
    as_matrix,
    as_rhs,
    memory_option,
    rounded,
    shaped_like,
    to_sparse,
    without_rounding_asymmetry,
)

Ordering: TypeAlias = Literal["auto", "natural"] | IntegersLike


def cholesky(
    A: MatrixLike,
    *,
    ordering: Ordering = "auto",
    triangle: Literal["lower", "upper"] | None = None,
    max_memory: int | None = None,
) -> Cholesky:
    """Compute the Cholesky factorization ``L @ L.T == A[perm][:, perm]`` of a symmetric positive definite matrix.

    It shares the cache of :func:`splu`, so a call with new values on an earlier pattern reuses the analysis.

    Parameters
    ----------
    A : sparse array or array_like, shape (n, n)
        Real matrix. It is copied, and factorized in double precision.
    ordering : {"auto", "natural"} or array_like of int, optional
        The permutation: weir's own, which reduces the fill (default), the identity, or the given one.
    triangle : {"lower", "upper"}, optional
        Read only the diagonal and this triangle. By default, `A` must be symmetric to 12 digits, or to 5 if it has
        single precision.
    max_memory : int, optional
        Memory limit of the factorization and of a selected inversion, in bytes. By default it follows
        the free memory on Linux, and is 4 GiB elsewhere.

    Raises
    ------
    NotPositiveDefinite
        If `A` is indefinite, or singular to working precision. Its attribute `row` is the row at fault.
    InvalidSystem
        If `A` is not square, real, finite and symmetric.
    InvalidOption
        If another argument is invalid.
    SolveError
        If the factor does not fit in memory.

    Warns
    -----
    WeirWarning
        If `A` is nearly singular, so that solutions may have fewer than three correct digits.

    Examples
    --------
    >>> import weir
    >>> factor = weir.cholesky([[4, 2], [2, 5]], ordering="natural")
    >>> factor.L.toarray()
    array([[2., 0.],
           [1., 2.]])
    >>> factor.solve([6, 7])
    array([1., 1.])
    """
    factor = Cholesky(A, ordering, triangle, max_memory)
    if factor._is_nearly_singular:
        warn(NEARLY_SINGULAR)
    return factor


class Cholesky(Invertible):
    """A Cholesky factorization, as returned by :func:`cholesky`. It never changes, and threads can share it.

    Results have single precision if `A` and the right-hand side do. A pickle holds the matrix and the permutation.

    Attributes
    ----------
    shape : tuple of int
        Shape of the matrix.
    """

    def __init__(
        self, A: MatrixLike, ordering: Ordering = "auto", triangle: str | None = None, max_memory: int | None = None
    ) -> None:
        matrix, self._dtype = as_matrix(A)
        if self._dtype.kind == "c":
            raise InvalidSystem("A is complex, but cholesky needs a real matrix", "invalid_system", "use weir.splu(A)")
        if not (triangle is None or (isinstance(triangle, str) and triangle in ("lower", "upper"))):
            raise InvalidOption(f'triangle: expected "lower", "upper" or None, found {triangle!r}', "invalid_request")

        lower = None if triangle is None else triangle == "lower"
        if triangle is None:
            matrix = without_rounding_asymmetry(matrix, self._dtype)
        try:
            found = CACHE.native.cholesky(matrix, _as_ordering(ordering), lower, memory_option(max_memory))
        except InvalidSystem:
            as_compressed(matrix)  # It reports an entry that is not finite by its row and column.
            raise

        self._cholesky, self._method, self._is_nearly_singular = found
        self._factor = self._cholesky.factorization()
        self._format = matrix.format
        self._max_memory = max_memory
        self.shape: tuple[int, int] = matrix.shape

    def _native_factor(self) -> _native.Factorization:
        return self._factor

    def __reduce__(self) -> tuple[object, ...]:
        matrix = to_sparse(sparse.csr_array, self._factor.csr_arrays(), self._dtype).asformat(self._format)
        return Cholesky, (matrix, self.perm, None, self._max_memory)

    def __repr__(self) -> str:
        return f"<weir.Cholesky of {self.shape[0]:,} unknowns>"

    @cached_property
    def L(self) -> sparse.csc_array:
        """The lower triangular factor, as a ``csc_array`` without explicit zeros. The first access copies it."""
        return to_sparse(sparse.csc_array, self._cholesky.lower_arrays(), self._dtype)

    @cached_property
    def perm(self) -> Array:
        """The permutation, as a read-only array of integers: ``L @ L.T == A[perm][:, perm]``."""
        permutation = self._cholesky.permutation().astype(np.intp)
        permutation.flags.writeable = False
        return permutation

    def solve(self, b: MatrixLike, system: Literal["A", "L", "Lt"] = "A") -> Array:
        """Solve for one or more right-hand sides.

        Parameters
        ----------
        b : sparse array or array_like, shape (n,) or (n, k)
            Real or complex right-hand sides. Solving many at once is several times faster than one at a time.
        system : {"A", "L", "Lt"}, optional
            ``A @ x == b`` (default), ``L @ x == b`` or ``L.T @ x == b``. The last two do not apply `perm`. A solve with
            `A` is refined to a componentwise backward error of about 1e-14.

        Returns
        -------
        x : ndarray
            The solution, shaped like `b`.

        Raises
        ------
        InvalidSystem
            If `b` has the wrong shape, or an entry is not finite.
        """
        if not (isinstance(system, str) and system in ("A", "L", "Lt")):
            raise InvalidOption(f'system: expected "A", "L" or "Lt", found {system!r}', "invalid_request")
        if system == "A":
            return self._apply(lambda columns: self._factor.solve(columns, False, "lenient"), b)
        return self._apply(lambda columns: self._cholesky.solve_lower(columns, system == "Lt"), b)

    def sample(self, z: DenseLike) -> Array:
        """Transform standard normal numbers to a sample of the normal distribution with the covariance ``inv(A)``.

        It costs one back substitution: ``x[perm] = solve(z, system="Lt")``.

        Parameters
        ----------
        z : array_like, shape (n,) or (n, k)
            Independent standard normal numbers, such as ``rng.standard_normal((n, k))``.

        Returns
        -------
        x : ndarray
            One sample with mean 0 for each column of `z`, in the numbering of `A`.
        """
        if np.shape(z)[:1] != self.shape[:1]:
            detail = f"expected z with {self.shape[0]:,} rows, found {type(z).__name__} of shape {np.shape(z)}"
            raise InvalidSystem(detail, "invalid_system", "for k samples, pass rng.standard_normal((n, k))")
        return self._apply(self._cholesky.sample, z)

    def logdet(self) -> float:
        """Return the natural logarithm of the determinant of `A`, in O(n) time."""
        return self._cholesky.logdet()

    def _apply(self, operator: Callable[[Array], Array], rhs: MatrixLike) -> Array:
        b, dtype = as_rhs(rhs, self.shape[0], self._dtype)
        return rounded(shaped_like(b, operator(as_columns(b, self._dtype))), dtype)


def _as_ordering(ordering: object) -> str | Array:
    """Return the name of an ordering, or its indices as ``uint32``. The solver checks that they are a permutation."""
    if isinstance(ordering, str) and ordering in ("auto", "natural"):
        return ordering

    try:
        indices = np.asarray(ordering)
    except (TypeError, ValueError):
        indices = np.asarray(None)
    if indices.ndim != 1 or (len(indices) and indices.dtype.kind not in "iu"):
        found = f"an array of {indices.dtype} with shape {indices.shape}" if indices.ndim else f"{ordering!r:.40}"
        detail = f'ordering: expected "auto", "natural" or a vector of row indices, found {found}'
        raise InvalidOption(detail, "invalid_request")

    narrow = indices.astype(np.uint32)
    if (narrow != indices).any():
        detail = f"ordering: expected a permutation of 0 to n − 1, found the index {indices[narrow != indices][0]}"
        raise InvalidOption(detail, "invalid_request")
    return narrow
