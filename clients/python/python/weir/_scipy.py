"""Drop-in replacements for ``spsolve``, ``factorized`` and ``splu`` from ``scipy.sparse.linalg``.

Error messages contain the phrases of SciPy's, because existing programs match them.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from typing import Any

import numpy as np
from scipy import sparse
from scipy.sparse.linalg import MatrixRankWarning
from weir import _native
from weir._arrays import Array, Vector, as_compressed, as_dense, as_floats, check_structure, is_complex
from weir._complex import RealForm, join, split
from weir._errors import InvalidOption, InvalidSystem, SolveError, WeirWarning, warn
from weir._in_process import solve_in_process
from weir._live import INACCURATE

DIRECT = {"method": "direct", "tolerance": 1e-14}
"""The options with which a nearly singular matrix is diagnosed and solved."""

ZERO_ROW_SUM = 1e-14
"""The sum of a row, relative to its norm, that counts as a rounding error."""

SPARSE_COLUMNS_PER_SOLVE = 64
"""A sparse `b` is solved in blocks, so that it is never dense as a whole."""


class SingularMatrix(SolveError, RuntimeError, MatrixRankWarning):  # type: ignore[misc]
    """The matrix of :func:`spsolve`, :func:`factorized` or :func:`splu` is singular.

    It can be caught like SciPy's ``RuntimeError``, like ``MatrixRankWarning`` when that is raised as an error, and like
    ``numpy.linalg.LinAlgError``.
    """


class SingularMatrixWarning(WeirWarning, MatrixRankWarning):  # type: ignore[misc]
    """The matrix of :func:`spsolve` is singular, and the result is one of many solutions."""


def spsolve(
    A: Any, b: Any, permc_spec: str | None = None, use_umfpack: bool = True, *, max_memory: int | None = None
) -> Any:
    """Solve the sparse linear system ``A x = b``, as a drop-in replacement for :func:`scipy.sparse.linalg.spsolve`.

    Parameters
    ----------
    A : sparse array or array_like, shape (n, n)
        Real or complex square matrix.
    b : sparse array or array_like, shape (n,), (n, 1) or (n, k)
        One or more right-hand sides.
    permc_spec, use_umfpack : optional
        Accepted for compatibility with SciPy, and ignored. weir selects its own elimination order.
    max_memory : int, optional
        See :func:`splu`.

    Returns
    -------
    x : ndarray or sparse array
        The solution. If `b` is a vector or a single column, `x` is dense with shape (n,). Otherwise it has the shape of
        `b`, and is sparse if `b` is. It is complex if `A` or `b` is, and has single precision if both do.

    Raises
    ------
    SingularMatrix
        If `A` is singular and no solution was found. SciPy returns NaN or huge entries instead.
    InvalidSystem
        If a shape is wrong, or an entry is not a finite number.

    Warns
    -----
    WeirWarning
        If the solution is not unique or may be inaccurate, or if the factorization does not fit in memory. In the
        first case, the warning is also a ``MatrixRankWarning``.

    See Also
    --------
    splu : Factorize once, and solve many times.
    solve : Select the fastest method, and report the accuracy of the solution.
    """
    is_sparse = sparse.issparse(b)
    if is_sparse and (b.ndim == 1 or b.shape[1] <= 1):
        b, is_sparse = as_dense(b, "b"), b.ndim == 2 and b.shape[1] == 0
    factorization = Factorization(A, max_memory)
    factorization._warn_if_iterative()
    if not is_sparse:
        x = factorization.solve(b)
        return x.ravel() if x.ndim == 2 and x.shape[1] == 1 else x
    columns = sparse.csc_array(check_structure(b, "b"))
    starts = range(0, max(columns.shape[1], 1), SPARSE_COLUMNS_PER_SOLVE)
    solved = (factorization.solve(columns[:, start : start + SPARSE_COLUMNS_PER_SOLVE]) for start in starts)
    result_class = type(A) if sparse.issparse(A) and A.format in ("csr", "csc") else sparse.csc_array
    return result_class(sparse.hstack([sparse.csc_array(x) for x in solved], "csc"))


def splu(
    A: Any,
    permc_spec: str | None = None,
    diag_pivot_thresh: float | None = None,
    relax: int | None = None,
    panel_size: int | None = None,
    options: dict[str, Any] | None = None,
    *,
    max_memory: int | None = None,
) -> Factorization:
    """Factorize a sparse matrix, as a drop-in replacement for :func:`scipy.sparse.linalg.splu`.

    Parameters
    ----------
    A : sparse array or array_like, shape (n, n)
        Real or complex square matrix. It is copied.
    permc_spec, diag_pivot_thresh, relax, panel_size, options : optional
        Accepted for compatibility with SciPy, and ignored. weir selects its own elimination order and pivots.
    max_memory : int, optional
        Memory limit of the factorization, in bytes. Default is 4 GiB.

    Returns
    -------
    Factorization
        An object with a ``solve`` method.

    Raises
    ------
    SingularMatrix
        If `A` is singular, unless its rows sum to zero.
    InvalidSystem
        If `A` is not square, or an entry is not a finite number.

    Warns
    -----
    WeirWarning
        If the factorization does not fit in memory. Each right-hand side is then solved by an iterative method.
        Also if the rows of `A` sum to zero, as in a Laplacian with Neumann boundaries. Each right-hand side is then
        solved from scratch, as by :func:`spsolve`.

    Examples
    --------
    >>> import weir
    >>> lu = weir.splu([[2, 1], [0, 4]])
    >>> lu.solve([3, 4]), lu.solve([2, 5], trans="T")
    (array([1., 1.]), array([1., 1.]))
    """
    factorization = Factorization(A, max_memory)
    factorization._warn_if_iterative()
    factorization._check_rank()
    factorization._matrix = factorization._matrix.copy()
    return factorization


def factorized(A: Any, *, max_memory: int | None = None) -> Callable[..., Array]:
    """Return a function that solves ``A x = b``, as a drop-in replacement for :func:`scipy.sparse.linalg.factorized`.

    It is the ``solve`` method of :func:`splu`, which describes the arguments.

    Examples
    --------
    >>> import weir
    >>> solve = weir.factorized([[4, 1], [1, 3]])
    >>> solve([1, 2]).round(3)
    array([0.091, 0.636])
    """
    return splu(A, max_memory=max_memory).solve


def slogdet(A: Any, *, max_memory: int | None = None) -> tuple[Any, float]:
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
        precision.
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
    return Factorization(A, max_memory).slogdet()


class Factorization:
    """A factorization of a sparse matrix, as returned by :func:`splu`. Threads can use it concurrently.

    Unlike SciPy's ``SuperLU``, it does not expose its factors or permutations.

    Attributes
    ----------
    shape : tuple of int
        Shape of the matrix.
    """

    def __init__(self, A: Any, max_memory: int | None = None) -> None:
        if max_memory is not None and not (isinstance(max_memory, int | float | np.number) and 0 < max_memory < 2**64):
            detail = f"max_memory: expected a positive number of bytes, found {max_memory!r}"
            raise InvalidOption(detail, "invalid_request")
        if sparse.issparse(A) and A.shape != (A.shape[0],) * 2:
            raise InvalidSystem(f"can only factor square matrices, but A has shape {A.shape}", "invalid_system")
        self._options = {} if max_memory is None else {"max_memory_bytes": int(max_memory)}
        self._is_single = _is_single(A)
        self._is_complex = is_complex(A)
        self._matrix = matrix = as_compressed(A, np.complex128 if self._is_complex else np.float64)
        self.shape: tuple[int, int] = matrix.shape
        self._factor: _native.Factorization | _native.ComplexFactorization | None = None
        """None if the matrix appears to be singular."""
        try:
            if self._is_complex:
                self._factor = _native.ComplexFactorization(matrix.real, matrix.imag, self._options)
            else:
                self._factor = _native.Factorization(matrix, self._options)
        except SolveError as error:
            if error.reason != "singular":
                raise

    def _warn_if_iterative(self) -> None:
        if self._factor and self._factor.is_iterative:
            warn("the factorization does not fit in memory, so an iterative method is used; see max_memory")

    def __repr__(self) -> str:
        return f"<weir.Factorization of {self.shape[0]:,} unknowns>"

    def solve(self, rhs: Any, trans: str = "N") -> Array:
        """Solve for one or more right-hand sides, with iterative refinement.

        Parameters
        ----------
        rhs : sparse array or array_like, shape (n,) or (n, k)
            Right-hand sides. Solving many at once is several times faster than one at a time.
        trans : {"N", "T", "H"}, optional
            The system to solve: ``A @ x == rhs`` (default), ``A.T @ x == rhs`` or ``A.T.conj() @ x == rhs``.

        Returns
        -------
        x : ndarray
            The solution, shaped like `rhs`. It is complex if `A` or `rhs` is, and has single precision if both do.

        Warns
        -----
        WeirWarning
            If `x` may have fewer than three correct digits.
        """
        if trans not in ("N", "T", "H", "n", "t", "h"):
            raise InvalidOption(f"trans must be N, T, or H; found {trans!r}", "invalid_request")
        rhs, trans = as_dense(rhs, "b"), trans.upper()
        if type(rhs) is np.ndarray and rhs.dtype == np.float64 and self._factor and not self._is_complex:
            b = rhs  # The solver finds entries that are not finite without a pass of its own.
        else:
            b = as_floats(rhs, "b", dtype=np.complex128 if self._is_complex or is_complex(rhs) else np.float64)
        if b.ndim not in (1, 2) or len(b) != self.shape[0]:
            problem = "object too deep for desired array" if b.ndim > 2 else "b is of incompatible size"
            detail = f"{problem}: expected b as a vector or matrix with {self.shape[0]:,} rows, found shape {b.shape}"
            raise InvalidSystem(detail, "invalid_system")
        x: Array
        if self._is_complex and trans == "H":
            x = self._solve(b.conj(), True).conj()
        elif b.dtype.kind == "c" and not self._is_complex:
            # The real and imaginary parts are separate right-hand sides.
            x = join(self._solve(split(np.atleast_2d(b.T)).T, trans != "N").T).T.reshape(b.shape)
        else:
            x = self._solve(b, trans != "N")
        if self._is_single and _is_single(rhs):
            return x.astype(np.complex64 if x.dtype.kind == "c" else np.float32)
        return x

    def slogdet(self) -> tuple[Any, float]:
        """Return the sign and the logarithm of the determinant, as :func:`slogdet` does.

        It costs about one solve, unless the matrix needs partial pivoting and has to be factorized again.
        """
        real, imaginary, logarithm = self._factor.slogdet() if self._factor else (0.0, 0.0, -np.inf)
        return complex(real, imaginary) if self._is_complex else real, logarithm

    def _solve(self, b: Array, transposed: bool) -> Array:
        if self._factor is not None:
            try:
                x, error = self._factor.solve(b.ravel("F"), transposed)
            except InvalidSystem:
                as_floats(b, "b")  # Its message has the row and the column of the entry.
                raise
            if error < INACCURATE:
                return x if b.ndim == 1 else x.reshape(b.shape, order="F")
        if self._is_complex:
            form = RealForm()
            return form.solve(partial(self._solve_columns, form.matrix(self._matrix)), b, transposed)
        return self._solve_columns(self._matrix, b, transposed)

    def _solve_columns(self, matrix: Any, b: Vector, transposed: bool) -> Vector:
        matrix = matrix.T if transposed else matrix
        solutions = [self._solve_from_scratch(matrix, column) for column in np.atleast_2d(b.T)]
        return np.array(solutions).T.reshape(b.shape)

    def _solve_from_scratch(self, matrix: Any, b: Vector) -> Vector:
        """Solve a nearly singular system. This finds its null space or measures its error, and warns."""
        try:
            return solve_in_process(matrix, b, None, DIRECT | self._options, SingularMatrixWarning).x
        except SolveError as error:
            if error.reason == "singular":
                singular = SingularMatrix(f"Matrix is exactly singular: {error.args[0]}", error.reason, error.hint)
                singular.x = error.x
                raise singular from None
            # SciPy's functions have no tolerance: they return x however ill-conditioned A is.
            if error.reason != "precision_limit" or error.x is None:
                raise
            warn(str(error.args[0]))
            return error.x

    def _check_rank(self) -> None:
        """Raise if the matrix has a null space, except in the cases that SciPy usually accepts.

        These are a matrix that is only nearly singular, and a Laplacian, whose zero pivot rounding tends to hide.
        """
        if self._factor is not None:
            return
        matrix = RealForm().matrix(self._matrix) if self._is_complex else self._matrix
        ones = np.ones(matrix.shape[0])
        norms = abs(matrix) @ ones
        if norms.all() and (abs(matrix @ ones) <= ZERO_ROW_SUM * norms).all():
            warn(
                "the rows of A sum to zero, so solutions are not unique, and each is computed from scratch; "
                "fix one unknown to make solves much faster"
            )
            return
        b = matrix @ np.random.default_rng(0).uniform(1, 2, matrix.shape[0])
        try:
            *_, undetermined, _ = _native.Solver(matrix, b, None, DIRECT | self._options, is_live=False).read()
        except SolveError as error:
            if error.reason == "precision_limit":
                return
            if error.reason != "singular":
                raise
        else:
            if not undetermined:
                return
        hint = "weir.solve(A, b) reports which unknowns are undetermined, and finds a solution if there is one"
        raise SingularMatrix("Factor is exactly singular, or singular to working precision", "singular", hint)


def _is_single(values: Any) -> bool:
    """Return whether single precision holds every value of the type, as it does for ``int16`` and ``bool``."""
    dtype = getattr(values, "dtype", None)
    return isinstance(dtype, np.dtype) and dtype.char in "?bBhHefF"
