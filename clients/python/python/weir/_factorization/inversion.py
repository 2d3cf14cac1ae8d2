"""Selected inversion, which both kinds of factorization offer."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, TypeVar

import numpy as np
from scipy import sparse

from weir import _native
from weir._arrays import Array, MatrixLike
from weir._errors import InvalidOption, SolveError, warn
from weir._factorization.operands import memory_option, rounded, to_sparse
from weir._solve import Options

T = TypeVar("T")


def warn_before_solves(invert: Callable[[bool], T]) -> T:
    """Return ``invert(False)``, which fails if it would need n slow solves. Then warn, and allow them."""
    try:
        return invert(False)
    except SolveError as error:
        if error.reason not in ("precision_limit", "memory_budget"):
            raise
        cause = "the matrix needs partial pivoting" if error.reason == "precision_limit" else error.args[0]
    warn(f"the entries of the inverse take one solve for each row, which is slow: {cause}")
    return invert(True)


def _as_positions(pattern: object, shape: tuple[int, int]) -> sparse.coo_array:
    """Return the positions of `pattern` as a ``coo_array`` without duplicates."""
    try:
        stored = sparse.coo_array(pattern if sparse.issparse(pattern) else np.asarray(pattern) != 0)
    except (TypeError, ValueError):
        stored = None
    if stored is None or stored.shape != shape:
        found = type(pattern).__name__ if stored is None else f"shape {stored.shape}"
        raise InvalidOption(f"pattern: expected a matrix of shape {shape}, found {found}", "invalid_request")

    positions = sparse.coo_array((np.ones(stored.nnz, bool), (stored.row, stored.col)), shape)
    positions.sum_duplicates()
    return positions


class Invertible:
    """The methods of a factorization that compute entries of the inverse."""

    _dtype: np.dtype[Any]
    _format: str
    _max_memory: int | None
    shape: tuple[int, int]

    def _native_factor(self) -> _native.Factorization:
        raise NotImplementedError

    def _invert(self, method: Callable[[bool, Options], T]) -> T:
        options = memory_option(self._max_memory)
        return warn_before_solves(lambda allows_slow: method(allows_slow, options))

    def inverse_diagonal(self) -> Array:
        """Compute the diagonal of the inverse. It has the cost, the check and the errors of :meth:`selected_inverse`.

        Returns
        -------
        ndarray, shape (n,)
            The diagonal of ``inv(A)``. If `A` is a precision matrix, these are the marginal variances.

        Examples
        --------
        >>> import weir
        >>> weir.splu([[2, 1], [1, 1]]).inverse_diagonal()
        array([1., 2.])
        """
        return rounded(self._invert(self._native_factor().inverse_diagonal), self._dtype)

    def selected_inverse(
        self, pattern: MatrixLike | None = None, *, transposed_pattern: bool = False
    ) -> sparse.csr_array | sparse.csc_array:
        """Compute the entries of the inverse on a sparsity pattern, by default that of `A`.

        An entry outside the pattern is not stored, although it is usually not 0 in the inverse. A formula such as
        ``diag(C @ inv(A) @ C.T)`` is therefore right only with the pattern ``abs(C).T @ abs(C)``.

        The Takahashi equations give them in one to three times the time of the first factorization. The result must
        give the diagonals of ``A @ inv(A)`` and ``inv(A) @ A`` to 10 digits of their terms. Unless `A` is symmetric
        positive definite, a second run with other rounding errors must also agree to 10 digits, or to 6 if solves would
        take more than a second. If not, or if the equations would exceed `max_memory`, each row takes a solve instead.

        Parameters
        ----------
        pattern : sparse array or array_like, shape (n, n), optional
            The positions of the entries: those that a sparse array stores, including explicit zeros, or the nonzeros
            of a dense one. Positions outside the pattern of the factor cost another factorization.
        transposed_pattern : bool, optional
            Whether to use the transposed pattern. Those entries determine ``trace(inv(A) @ B)`` for any `B` with the
            pattern itself.

        Returns
        -------
        csr_array or csc_array, shape (n, n)
            The entries, with sorted indices. The format is CSC if that of `A` is.

        Raises
        ------
        SingularMatrix
            If the matrix is singular to working precision.
        InvalidOption
            If `pattern` does not have the shape of `A`.

        Warns
        -----
        WeirWarning
            Before it starts solves that are expected to take more than a second.

        Examples
        --------
        >>> import weir
        >>> weir.splu([[2, 1], [0, 4]]).selected_inverse().toarray()
        array([[ 0.5  , -0.125],
               [ 0.   ,  0.25 ]])
        """
        if pattern is not None:
            positions = _as_positions(pattern, self.shape)
            return self._inverse_at(positions.T if transposed_pattern else positions)

        factor = self._native_factor()
        arrays = self._invert(lambda *arguments: factor.selected_inverse(bool(transposed_pattern), *arguments))
        # The CSR arrays of the transposed inverse are the CSC arrays of the inverse.
        array_class = sparse.csc_array if transposed_pattern else sparse.csr_array
        return to_sparse(array_class, arrays, self._dtype).asformat(self._format)

    def _inverse_at(self, positions: sparse.coo_array) -> sparse.csr_array | sparse.csc_array:
        factor = self._native_factor()
        rows = positions.row.astype(np.uint32)
        cols = positions.col.astype(np.uint32)
        values = self._invert(lambda *arguments: factor.inverse_entries(rows, cols, *arguments))

        entries = sparse.coo_array((rounded(values, self._dtype), (positions.row, positions.col)), self.shape)
        return entries.asformat(self._format)
