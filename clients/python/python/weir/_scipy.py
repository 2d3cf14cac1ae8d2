"""Drop-in replacements for ``spsolve`` and ``factorized`` from ``scipy.sparse.linalg``."""

from __future__ import annotations

import threading
from collections.abc import Callable
from functools import partial
from typing import Any

import numpy as np
from scipy import sparse
from weir import _server
from weir._arrays import Array, Vector, as_compressed, as_floats
from weir._directory import create_private
from weir._errors import InvalidSystem, SolveError, warn
from weir._solve import solve_once

DIRECT = {"method": "direct", "tolerance": 1e-14, "max_memory_bytes": 1 << 50}
"""The only memory limit is the server's. At a tolerance this close to the rounding floor, a live system solves every
`b` from scratch with its stored factorization. A result therefore does not depend on earlier calls."""

ITERATIVE = DIRECT | {"method": "hybrid"}
"""The options for a matrix whose factorization does not fit in memory."""


def spsolve(A: Any, b: Any, permc_spec: str | None = None, use_umfpack: bool = True) -> Any:
    """Solve the sparse linear system ``A x = b``, as a drop-in replacement for :func:`scipy.sparse.linalg.spsolve`.

    Parameters
    ----------
    A : sparse array or array_like, shape (n, n)
        Real square matrix.
    b : sparse array or array_like, shape (n,), (n, 1) or (n, k)
        One or more right-hand sides.
    permc_spec, use_umfpack : optional
        Accepted for compatibility with SciPy, and ignored. weir selects its own elimination order.

    Returns
    -------
    x : ndarray or sparse array
        The solution. If `b` is a vector or a single column, `x` is dense with shape (n,). Otherwise it has the shape of
        `b`, and is sparse if `b` is. It has single precision if both `A` and `b` do.

    Raises
    ------
    SolveError
        If `A` is singular to working precision and no solution was found. SciPy returns NaN or huge entries instead.

    Warns
    -----
    WeirWarning
        If the solution is not unique or may be inaccurate, or if the factorization does not fit in memory.

    See Also
    --------
    solve : Select the fastest method, and report the accuracy of the solution.

    Notes
    -----
    This function uses a sparse direct factorization with iterative refinement, and falls back to an iterative method if
    the factorization does not fit in memory. It is thread-safe.
    """
    matrix = as_compressed(A)
    is_sparse = sparse.issparse(b)
    columns = as_floats(b.toarray() if is_sparse else b, "b")
    if columns.ndim not in (1, 2) or len(columns) != matrix.shape[0]:
        detail = f"expected b as a vector or matrix with {matrix.shape[0]:,} rows like A, found shape {columns.shape}"
        raise InvalidSystem(detail, "invalid_system")
    dtype = np.float32 if _is_single(A) and _is_single(b) else np.float64
    if columns.ndim == 1 or columns.shape[1] == 1:
        x = _direct_if_it_fits(lambda options: solve_once(_server.current(), matrix, columns.ravel(), options).x)
        return x.astype(dtype, copy=False)
    x = factorized(matrix)(columns).astype(dtype, copy=False)
    if not is_sparse:
        return x
    return A.__class__(x) if sparse.issparse(A) and A.format in ("csr", "csc") else sparse.csc_array(x)


def factorized(A: Any) -> Callable[[Any], Array]:
    """Return a function that solves ``A x = b``, as a drop-in replacement for :func:`scipy.sparse.linalg.factorized`.

    Parameters
    ----------
    A : sparse array or array_like, shape (n, n)
        Real square matrix. It is copied.

    Returns
    -------
    solve : callable
        Thread-safe function that takes ``b`` of shape (n,) or (n, k) and returns ``x`` of the same shape.

    Notes
    -----
    The factorization is the same as in :func:`spsolve`, and is computed once. Each right-hand side costs a round trip
    to the local server, about a millisecond, so small systems are slower than in SciPy.

    Examples
    --------
    >>> import weir
    >>> solve = weir.factorized([[4, 1], [1, 3]])
    >>> solve([1, 2]).round(3)
    array([0.091, 0.636])
    """
    matrix = as_compressed(A).copy()
    rows = matrix.shape[0]
    lock, current = threading.Lock(), DIRECT
    system = create_private(_server.current(), matrix, np.zeros(rows), current)

    def solve_with(b: Vector, options: dict[str, Any]) -> Vector:
        nonlocal system, current
        if options is ITERATIVE and current is DIRECT:
            system.close()
            system, current = create_private(_server.current(), matrix, b, options), options
        system.update(b=b)
        return system.x

    def solve_column(b: Vector) -> Vector:
        with lock:
            return _direct_if_it_fits(partial(solve_with, b))

    def solve(b: Any) -> Array:
        columns = as_floats(b, "b")
        if columns.ndim not in (1, 2) or len(columns) != rows:
            detail = f"expected b as a vector or matrix with {rows:,} rows like A, found shape {columns.shape}"
            raise InvalidSystem(detail, "invalid_system")
        if columns.ndim == 1:
            return solve_column(columns).copy()
        return np.stack([solve_column(b) for b in columns.T], axis=1) if columns.size else columns.copy()

    return solve


def _is_single(values: Any) -> bool:
    dtype = getattr(values, "dtype", None)
    return dtype is not None and dtype.kind == "f" and dtype.itemsize <= 4


def _direct_if_it_fits(solve: Callable[[dict[str, Any]], Vector], options: dict[str, Any] = DIRECT) -> Vector:
    """Call `solve` with the options of a direct solve, and fall back to an iterative one if memory is insufficient."""
    try:
        return solve(options)
    except SolveError as error:
        if error.reason == "memory_budget" and options is DIRECT:
            warn(f"the factorization does not fit in memory, so an iterative method is used: {error.args[0]}")
            return _direct_if_it_fits(solve, ITERATIVE)
        # SciPy's functions have no tolerance: they return x however ill-conditioned A is.
        if error.reason != "precision_limit" or error.x is None:
            raise
        warn(str(error.args[0]))
        return error.x
