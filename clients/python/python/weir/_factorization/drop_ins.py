"""Drop-in replacements for ``spsolve``, ``factorized`` and ``splu`` from ``scipy.sparse.linalg``.

Error messages contain the phrases of SciPy's, because existing programs match them. If a matrix is singular to
working precision, SuperLU's rounding decides whether SciPy returns numbers, and its order of elimination decides where
NaN spreads. Those systems are therefore left to SuperLU.
"""

from __future__ import annotations

import copy
from collections.abc import Callable, Mapping
from contextlib import suppress
from functools import cached_property
from typing import Any, Literal, NamedTuple, get_args, overload

import numpy as np
import scipy
from scipy import sparse
from scipy.sparse.linalg import MatrixRankWarning, SuperLU

from weir import _native
from weir._arrays import (
    Array,
    CompressedMatrix,
    DenseLike,
    MatrixLike,
    as_compressed,
    check_structure,
    is_complex,
)
from weir._errors import InvalidOption, InvalidSystem, SingularMatrix, SolveError, WeirError, warn
from weir._factorization import reasons
from weir._factorization.cache import CACHE, EXACTLY_SINGULAR, SCIPY
from weir._factorization.inversion import Invertible
from weir._factorization.operands import (
    NEARLY_SINGULAR,
    NO_FACTOR,
    as_columns,
    as_matrix,
    as_rhs,
    memory_option,
    rounded,
    shaped_like,
    to_sparse,
    without_rounding_asymmetry,
)
from weir._solve import Options

Outcome = tuple[Any, str, bool]
"""A result, how weir obtained it (`CallSite.methods`) or why SciPy did, and whether the matrix is nearly singular."""

Refine = Literal["auto", "extra", "none"]
REFINEMENTS = get_args(Refine)

NO_MEMORY_LIMIT = 1 << 62
"""The `max_memory` of patched calls, for which only the free memory counts."""

SPARSE_COLUMNS_PER_SOLVE = 64
"""A sparse `b` is solved in blocks, so that it is never dense as a whole."""

_ONE = sparse.csc_array([[1.0]])
_DEFAULT_CLASS = SCIPY["spsolve"].__globals__.get("csc_array", sparse.csc_matrix)
"""The class to which the installed SciPy converts other formats. It determines the meaning of ``*`` for a result."""
_HAS_SINGLE_TRIANGULAR = np.lib.NumpyVersion(scipy.__version__) >= "1.14.0"


@overload
def spsolve(
    A: MatrixLike,
    b: DenseLike,
    permc_spec: str | None = None,
    use_umfpack: bool = True,
    *,
    refine: Refine = "auto",
    max_memory: int | None = None,
) -> Array: ...


# The result for a sparse `b` depends on its number of columns.
@overload
def spsolve(
    A: MatrixLike,
    b: MatrixLike,
    permc_spec: str | None = None,
    use_umfpack: bool = True,
    *,
    refine: Refine = "auto",
    max_memory: int | None = None,
) -> Any: ...


def spsolve(
    A: MatrixLike,
    b: MatrixLike,
    permc_spec: str | None = None,
    use_umfpack: bool = True,
    *,
    refine: Refine = "auto",
    max_memory: int | None = None,
) -> Any:
    """Solve the sparse linear system ``A x = b``, as a drop-in replacement for :func:`scipy.sparse.linalg.spsolve`.

    It reuses the factor or the analysis of an earlier matrix where it can. If a factor would be expensive, it iterates
    until the componentwise backward error is that of a direct solver.

    Parameters
    ----------
    A : sparse array or array_like, shape (n, n)
        Real or complex square matrix.
    b : sparse array or array_like, shape (n,), (n, 1) or (n, k)
        One or more right-hand sides.
    permc_spec, use_umfpack : optional
        As in SciPy. weir selects its own elimination order, but tries ``"NATURAL"`` first if that is given.
    refine : {"auto", "extra", "none"}, optional
        See :func:`splu`.
    max_memory : int, optional
        See :func:`splu`.

    Returns
    -------
    x : ndarray or sparse array
        The solution. If `b` is a vector or a single column, `x` is dense with shape (n,). Otherwise it has the shape of
        `b`, and is sparse if `b` is. It is complex if `A` or `b` is, and has single precision if both do.

    Raises
    ------
    InvalidSystem
        If a shape is wrong. NaN and infinity are no error, and propagate as in SciPy.
    SolveError
        If the factorization does not fit in memory, and an iteration is not accurate enough.

    Warns
    -----
    MatrixRankWarning
        If `A` is exactly singular. `x` is then NaN. With a sparse `b`, this raises :class:`SingularMatrix` instead.
    WeirWarning
        If `A` is nearly singular. `x` has a small residual, but may have fewer than three correct digits.

    See Also
    --------
    splu : Factorize once, and solve many times.
    solve : Select the fastest method, and report the accuracy of the solution.
    """
    x, _, is_nearly_singular = solve_once(A, b, permc_spec, max_memory, _check_refine(refine))
    if is_nearly_singular and (sparse.issparse(x) or not np.isnan(x).all()):
        warn(NEARLY_SINGULAR)
    return x


def solve_once(
    A: MatrixLike,
    b: Any,
    permc_spec: str | None,
    max_memory: int | None,
    refine: Refine = "auto",
    *,
    needs_room: bool = False,
) -> Outcome:
    """Work like :func:`spsolve`, without weir's own warning. With `needs_room`, decline if no factor fits in memory."""
    if type(b) is not np.ndarray and sparse.issparse(b) and b.ndim == 2 and b.shape[1] != 1:
        return _solve_for_sparse(Factorization(A, (permc_spec,), max_memory, refine), A, b, needs_room)

    matrix, dtype = as_matrix(A)
    options = _factor_options(max_memory, (permc_spec,))
    rhs, dtype = as_rhs(b, matrix.shape[0], dtype)
    if permc_spec not in (None, "COLAMD", "NATURAL", "MMD_ATA", "MMD_AT_PLUS_A"):
        _check_arguments((permc_spec,))

    try:
        solved = CACHE.native.solve(matrix, as_columns(rhs, matrix.dtype), refine, options, needs_room)
        if solved is None:
            raise reasons.Declined(reasons.MEMORY)
        solution, method, is_nearly_singular = solved
        x: Any = shaped_like(rhs, solution)
    except (InvalidSystem, SolveError) as error:
        if error.reason == "memory_budget":
            raise
        x = None
        method = reason_for(error)
        is_nearly_singular = error.reason == "singular"

    if x is None:
        if not is_nearly_singular:  # Otherwise the solver has validated it.
            check_structure(matrix, "A")
        # Like SciPy, factorize the transpose of a CSR matrix.
        is_csr = getattr(A, "format", None) == "csr"
        try:
            factor = _superlu((matrix.T if is_csr else matrix.tocsc()).astype(dtype, copy=False), (permc_spec,))
            x = factor.solve(rhs.astype(dtype), "T" if is_csr else "N")
        except SingularMatrix as error:
            if EXACTLY_SINGULAR not in str(error):
                raise
            warn("Matrix is exactly singular", MatrixRankWarning)
            x = np.full(rhs.shape, np.nan)

    return rounded(x.ravel() if x.ndim == 2 and x.shape[1] == 1 else x, dtype), method, is_nearly_singular


def _solve_for_sparse(lu: Factorization, A: Any, b: Any, needs_room: bool) -> Outcome:
    if needs_room and lu._method == "iterated":
        raise reasons.Declined(reasons.MEMORY)

    columns = sparse.csc_array(check_structure(b, "b"))
    blocks = []
    for start in range(0, max(columns.shape[1], 1), SPARSE_COLUMNS_PER_SOLVE):
        block = columns[:, start : start + SPARSE_COLUMNS_PER_SOLVE].toarray("F")
        x, *_ = solve_once(A, block, None, lu._max_memory) if lu._method == "iterated" else lu._solve(block, "N")
        blocks.append(_nonzeros_by_column(x.reshape(block.shape)))

    values, rows, counts = map(np.concatenate, zip(*blocks, strict=True))
    pointers = np.zeros(len(counts) + 1, np.int32 if len(values) < 2**31 else np.int64)
    np.cumsum(counts, out=pointers[1:])
    solution = sparse.csc_array((values, rows, pointers), columns.shape)
    result_class = type(A) if sparse.issparse(A) and A.format in ("csr", "csc") else _DEFAULT_CLASS
    return result_class(solution), lu._method, lu._is_nearly_singular


def _nonzeros_by_column(x: Array) -> tuple[Array, Array, Array]:
    """Return the nonzeros of a matrix, their rows, and their number in each column.

    SciPy's conversion goes through coordinates in the order of the rows, which takes several times as long as a solve.
    """
    height, width = x.shape
    entries = x.ravel("F")
    is_nonzero = entries != 0
    if is_nonzero.all():
        return entries, np.tile(np.arange(height, dtype=np.int32), width), np.full(width, height)

    positions = np.flatnonzero(is_nonzero)
    column_starts = height * np.arange(width + 1)
    counts = np.diff(np.searchsorted(positions, column_starts))
    rows = positions - np.repeat(column_starts[:-1], counts)
    return entries[positions], rows.astype(np.int32), counts


def factorize_within(A: Any, max_work: float) -> tuple[Outcome, tuple[float, float]]:
    """Factorize a regular `A`, unless that would take more than `max_work`.

    The result is None, or a function that solves for a vector without a check. Also return the work of the
    factorization and of a solve, or their predictions.
    """
    matrix, matrix_type = as_matrix(A.astype(float) if A.dtype.kind in "iu" else A)
    found, cost = CACHE.native.factorize_within(matrix, max_work, memory_option(NO_MEMORY_LIMIT))
    if found is None:
        return (None, reasons.MEMORY if cost[0] == np.inf else reasons.CHEAPER, False), cost
    factor, method, is_nearly_singular = found
    if is_nearly_singular:
        return (None, reasons.SINGULAR, True), cost

    def solve(b: Array) -> Array:
        rhs, dtype = as_rhs(b.astype(float) if b.dtype.kind in "iu" else b, matrix.shape[0], matrix_type)
        return rounded(shaped_like(rhs, factor.solve(as_columns(rhs, matrix.dtype), False, "none")), dtype)

    return (solve, method, False), cost


def solve_triangular(A: Any, b: Array, *, lower: bool, unit_diagonal: bool) -> Array:
    """Solve by substitution. Raise :class:`WeirError` unless `A` is triangular and regular."""
    # SciPy divides integers by the diagonal before it chooses a precision.
    matrix, dtype = as_matrix(A.astype(float) if A.dtype.kind in "iu" and not unit_diagonal else A)
    rhs, dtype = as_rhs(b, matrix.shape[0], dtype)
    x = _native.solve_triangular(matrix, as_columns(rhs, matrix.dtype), lower, unit_diagonal)
    return rounded(shaped_like(rhs, x), dtype if _HAS_SINGLE_TRIANGULAR else rhs.dtype)


def reason_for(error: WeirError) -> str:
    """Return the reason to leave a call to SciPy after this `error`."""
    if isinstance(error, InvalidSystem | InvalidOption):
        return reasons.INVALID
    if isinstance(error, SolveError):
        return {"singular": reasons.SINGULAR, "memory_budget": reasons.MEMORY}.get(error.reason, reasons.INACCURATE)
    return f"{reasons.INTERNAL}: the solver panicked"


def splu(
    A: MatrixLike,
    permc_spec: str | None = None,
    diag_pivot_thresh: float | None = None,
    relax: int | None = None,
    panel_size: int | None = None,
    options: Mapping[str, object] | None = None,
    *,
    refine: Refine = "auto",
    max_memory: int | None = None,
) -> Factorization:
    """Factorize a sparse matrix, as a drop-in replacement for :func:`scipy.sparse.linalg.splu`.

    It reuses the factor or the analysis of an earlier matrix where it can.

    Parameters
    ----------
    A : sparse array or array_like, shape (n, n)
        Real or complex square matrix. It is copied.
    permc_spec, diag_pivot_thresh, relax, panel_size, options : optional
        As in SciPy. They determine ``L``, ``U`` and the permutations. For solves, weir selects its own pivots,
        but tries the order ``"NATURAL"`` first if that is given.
    refine : {"auto", "extra", "none"}, optional
        How solutions are checked. ``"auto"`` (default) computes the componentwise backward error, refines while it
        exceeds 1e-14, and takes new pivots if that fails. ``"extra"`` also refines in extended precision, which makes
        the solution accurate to about 1e-16 unless `A` is nearly singular, at two to three times the cost. ``"none"``
        skips the check, as suits a preconditioner or a sampler.
    max_memory : int, optional
        Memory limit of the factorization, in bytes. By default it follows the free memory on Linux, and is
        4 GiB elsewhere.

    Raises
    ------
    SingularMatrix
        If `A` is exactly singular.
    InvalidSystem
        If `A` is not square.
    InvalidOption
        If `refine` or `max_memory` is invalid.
    SolveError
        If there is not even enough memory to iterate.

    Warns
    -----
    WeirWarning
        If the factorization does not fit in memory. Each right-hand side is then solved by an iterative method.
        Also if `A` is nearly singular, so that solutions may have fewer than three correct digits.

    Examples
    --------
    >>> import weir
    >>> lu = weir.splu([[2, 1], [0, 4]])
    >>> lu.solve([3, 4]), lu.solve([2, 5], trans="T")
    (array([1., 1.]), array([1., 1.]))
    """
    lu = Factorization(A, (permc_spec, diag_pivot_thresh, relax, panel_size, options), max_memory, refine)
    if lu._method == "iterated":
        warn(NO_FACTOR)
    if lu._is_nearly_singular:
        warn(NEARLY_SINGULAR)
    return lu


def factorized(A: MatrixLike, *, refine: Refine = "auto", max_memory: int | None = None) -> Callable[..., Array]:
    """Return a function that solves ``A x = b``, as a drop-in replacement for :func:`scipy.sparse.linalg.factorized`.

    It is the ``solve`` method of :func:`splu`, which describes the arguments.

    Examples
    --------
    >>> import weir
    >>> solve = weir.factorized([[4, 1], [1, 3]])
    >>> solve([1, 2]).round(3)
    array([0.091, 0.636])
    """
    return splu(A, refine=refine, max_memory=max_memory).solve


def slogdet(A: MatrixLike, *, max_memory: int | None = None) -> tuple[Any, float]:
    """Compute the sign and the logarithm of the determinant of a sparse matrix, like :func:`numpy.linalg.slogdet`.

    It costs one factorization. To solve with `A` too, call the ``slogdet`` method of :func:`splu` instead.

    Parameters
    ----------
    A : sparse array or array_like, shape (n, n)
        Real or complex square matrix.
    max_memory : int, optional
        See :func:`splu`.

    Returns
    -------
    sign : float or complex
        1 or -1 for a real matrix, and a number of modulus 1 for a complex one. It is 0 if `A` is singular to working
        precision and its pivots are not reliable. Those of a triangular matrix are.
    logabsdet : float
        The natural logarithm of the absolute value of the determinant, or ``-inf`` if `sign` is 0.

    Raises
    ------
    InvalidSystem
        If `A` is not square, or an entry is not a finite number.
    SolveError
        If the factorization does not fit in memory.

    Examples
    --------
    >>> import weir
    >>> sign, logabsdet = weir.slogdet([[0, 2], [4, 1]])
    >>> sign, round(logabsdet, 4)
    (-1.0, 2.0794)
    """
    options = memory_option(max_memory)
    is_real = not is_complex(A)
    matrix = as_compressed(A, np.float64 if is_real else np.complex128)
    return _determinant(_native.slogdet(matrix, options), matrix.dtype)


def _determinant(parts: tuple[float, float, float], dtype: np.dtype[Any]) -> tuple[Any, float]:
    real, imaginary, logarithm = parts
    return complex(real, imaginary) if dtype.kind == "c" else real, logarithm


class Inertia(NamedTuple):
    """The signs of the eigenvalues of a symmetric matrix, as returned by :attr:`Factorization.inertia`.

    Attributes
    ----------
    positive, negative, zero : int
        The number of eigenvalues of each sign. `zero` is always 0, because a singular matrix is an error.
    """

    positive: int
    negative: int
    zero: int


class Factorization(Invertible):
    """A factorization of a sparse matrix, as returned by :func:`splu`. It never changes, and threads can share it.

    weir's factor does not have the form ``Pr @ A @ Pc == L @ U``. The first access to `L`, `U`, `perm_r`, `perm_c` or
    `nnz` therefore costs a factorization by SciPy. A pickle holds the matrix, which is factorized when it is loaded.

    Attributes
    ----------
    shape : tuple of int
        Shape of the matrix.
    """

    def __init__(
        self, A: MatrixLike, arguments: tuple[object, ...] = (), max_memory: int | None = None, refine: Refine = "auto"
    ) -> None:
        matrix, self._dtype = as_matrix(A)
        self._arguments = _check_arguments(arguments)
        options = _factor_options(max_memory, self._arguments)

        self._max_memory = max_memory
        self._refine = _check_refine(refine)
        self._format = matrix.format
        self.shape: tuple[int, int] = matrix.shape

        self._factor: _native.Factorization | None = None
        self._scipy_factor = None
        try:
            self._factor, self._method, self._is_nearly_singular = CACHE.native.factorize(matrix, options)
        except (InvalidSystem, SolveError) as error:
            if error.reason == "memory_budget":
                raise
            self._method = reason_for(error)
            self._is_nearly_singular = error.reason == "singular"

        if self._factor is None:
            self._matrix = check_structure(matrix, "A").tocsc().astype(self._dtype)
            self._solving_factor = _superlu(self._matrix, self._arguments)

    def _original(self) -> CompressedMatrix:
        if self._factor is None:
            return self._matrix.copy()
        return to_sparse(sparse.csr_array, self._factor.csr_arrays(), self._dtype).tocsc()

    def _native_factor(self) -> _native.Factorization:
        if self._factor is not None:
            return self._factor

        # The cache also rejects a matrix that is only near an earlier singular one, so an empty one decides.
        as_compressed(self._matrix, np.complex128)  # It reports an entry that is not finite.
        matrix, _ = as_matrix(self._matrix)
        try:
            return _native.Cache(0).factorize(matrix, memory_option(self._max_memory))[0]
        except SolveError as error:
            if error.reason == "memory_budget":
                raise
        hint = "if its entries span many orders of magnitude, scale its rows and columns"
        raise SingularMatrix("the matrix is singular to working precision, or too badly scaled", "singular", hint)

    @property
    def _superlu(self) -> SuperLU:
        """SciPy's factorization. It is not taken from the cache, because callers can modify its attributes."""
        if self._scipy_factor is None:
            self._scipy_factor = SCIPY["splu"](self._original(), *self._arguments)
        return self._scipy_factor

    def _explicit_factors(self) -> SuperLU:
        return self._superlu

    @property
    def L(self) -> sparse.csc_array | sparse.csc_matrix:
        """The lower triangular factor with unit diagonal, in CSC format."""
        return self._explicit_factors().L

    @property
    def U(self) -> sparse.csc_array | sparse.csc_matrix:
        """The upper triangular factor, in CSC format."""
        return self._explicit_factors().U

    @property
    def perm_r(self) -> Array:
        """The row permutation: ``Pr[perm_r[i], i] == 1``."""
        permutation: Array = self._explicit_factors().perm_r
        return permutation

    @property
    def perm_c(self) -> Array:
        """The column permutation: ``Pc[i, perm_c[i]] == 1``."""
        permutation: Array = self._explicit_factors().perm_c
        return permutation

    @property
    def nnz(self) -> int:
        """The number of nonzeros in `L` and `U`."""
        return int(self._explicit_factors().nnz)

    def __reduce__(self) -> tuple[object, ...]:
        return Factorization, (self._original().asformat(self._format), self._arguments, self._max_memory, self._refine)

    def __repr__(self) -> str:
        return f"<weir.Factorization of {self.shape[0]:,} unknowns>"

    def solve(self, rhs: MatrixLike, trans: str = "N", *, refine: Refine | None = None) -> Array:
        """Solve for one or more right-hand sides.

        Parameters
        ----------
        rhs : sparse array or array_like, shape (n,) or (n, k)
            Right-hand sides. Solving many at once is several times faster than one at a time.
        trans : {"N", "T", "H"}, optional
            The system to solve: ``A @ x == rhs`` (default), ``A.T @ x == rhs`` or ``A.T.conj() @ x == rhs``.
        refine : {"auto", "extra", "none"}, optional
            The refinement of this call. Default is the one that was passed to :func:`splu`.

        Returns
        -------
        x : ndarray
            The solution, shaped like `rhs`. It is complex if `A` or `rhs` is, and has single precision if both do.
        """
        x: Array = self._solve(rhs, trans, refine)[0]
        return x

    def slogdet(self) -> tuple[Any, float]:
        """Return the sign and the logarithm of the determinant, as :func:`slogdet` does.

        It costs a few solves, or another factorization for a saddle point matrix or inaccurate pivots.
        """
        if self._factor is not None:
            with suppress(SolveError):  # Partial pivoting has found a zero pivot, or does not fit in memory.
                return _determinant(self._factor.slogdet(), self._dtype)
        return slogdet(self._original(), max_memory=self._max_memory)

    @cached_property
    def inertia(self) -> Inertia:
        """The numbers of positive, negative and zero eigenvalues of a real symmetric or complex Hermitian matrix.

        The count is verified, which costs a few solves. A matrix that needs pivoting is factorized up to five more
        times.

        Raises
        ------
        InvalidSystem
            If the matrix is not symmetric, or a complex one is not Hermitian, to 12 digits (5 in single precision).
        SolveError
            If the matrix is singular to working precision, or the count cannot be verified.

        Examples
        --------
        >>> import weir
        >>> weir.splu([[2, 0, 1], [0, 2, 1], [1, 1, 0]]).inertia
        Inertia(positive=2, negative=1, zero=0)
        """
        factor = self._native_factor()
        if np.finfo(self._dtype).dtype == np.float32:
            matrix, _ = as_matrix(self._original())
            symmetric = without_rounding_asymmetry(matrix, self._dtype)
            if symmetric is not matrix:
                factor = Factorization(symmetric, (), self._max_memory)._native_factor()
        return Inertia(*factor.inertia(), 0)

    def _solve(self, rhs: MatrixLike, trans: str, refine: Refine | None = None) -> Outcome:
        if trans not in ("N", "T", "H", "n", "t", "h"):
            raise InvalidOption(f"trans must be N, T, or H; found {trans!r}", "invalid_request")

        b, dtype = as_rhs(rhs, self.shape[0], self._dtype)
        columns = as_columns(b, self._dtype)
        trans = trans.upper()
        is_conjugated = trans == "H" and self._dtype.kind == "c"

        reason = self._method
        if self._factor is not None:
            refine = self._refine if refine is None else _check_refine(refine)
            try:
                given = columns.conj() if is_conjugated else columns
                x = self._factor.solve(given, trans != "N", refine)
            except (InvalidSystem, SolveError) as error:  # `b` or `x` is not finite, or `x` is not backward stable.
                if self._method == "iterated" or error.reason == "memory_budget":
                    raise
                reason = reasons.INVALID if isinstance(error, InvalidSystem) else reasons.INACCURATE
            else:
                return rounded(shaped_like(b, x.conj() if is_conjugated else x), dtype), "reused", False

        factor = self._superlu if self._factor else self._solving_factor
        block = rounded(columns.reshape(-1, len(b)).T, self._dtype)
        x = factor.solve(block, trans).ravel("F").astype(columns.dtype)
        return rounded(shaped_like(b, x), dtype), reason, False


def _factor_options(max_memory: int | None, arguments: tuple[object, ...]) -> Options:
    """Return the solver's options for the optional `arguments` of ``splu``."""
    options = memory_option(max_memory)
    if not arguments:
        return options

    superlu_options = arguments[-1] if isinstance(arguments[-1], dict) else {}
    ordering = superlu_options.get("ColPerm", arguments[0])
    is_natural = isinstance(ordering, str) and ordering.upper() == "NATURAL"
    return options | {"tries_natural_order": True} if is_natural else options


def _check_refine(refine: Refine) -> Refine:
    if not (isinstance(refine, str) and refine in REFINEMENTS):
        raise InvalidOption(f'refine: expected "auto", "extra" or "none", found {refine!r}', "invalid_request")
    return refine


def _check_arguments(arguments: tuple[object, ...]) -> tuple[object, ...]:
    """Return a copy of the optional arguments of ``splu``, or raise SciPy's error about them."""
    if all(value is None for value in arguments):
        return ()
    SCIPY["splu"](_ONE, *arguments)
    return tuple(map(copy.copy, arguments))


def _superlu(matrix: CompressedMatrix, arguments: tuple[object, ...]) -> SuperLU:
    try:
        return CACHE.superlu(matrix, arguments)
    except RuntimeError as error:
        # The second message is SuperLU's for some structurally singular matrices.
        if not str(error).startswith((EXACTLY_SINGULAR, "failed to factorize")):
            raise
        hint = "weir.solve(A, b) reports which unknowns are undetermined, and finds a solution if there is one"
        raise SingularMatrix(str(error), "singular", hint) from None
