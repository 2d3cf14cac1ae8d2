"""The entry points ``solve`` and ``live``, which use the current server."""

from __future__ import annotations

from typing import Any, NoReturn

from weir import _server
from weir._arrays import as_compressed, as_vector
from weir._live import Live, open_live
from weir._solve import (
    Method,
    Preconditioner,
    Solution,
    as_finite_float,
    build_options,
    reject_unknown_options,
    solve_once,
)


def solve(
    A: Any,
    b: Any,
    *,
    method: Method = "hybrid",
    preconditioner: Preconditioner | None = None,
    tolerance: float = 1e-8,
    max_iterations: int | None = None,
    time_budget: float | None = None,
    restart: int | None = None,
    damping: float | None = None,
    max_memory: int | None = None,
    **unknown_options: NoReturn,
) -> Solution:
    """Solve ``A x = b`` and tell how good the solution is.

    Parameters
    ----------
    A : sparse or dense, shape (n, n)
        Real numbers of any type; stored once or several times, in any order.
    b : array_like, shape (n,) or (n, 1)
    method : str, optional
        ``"hybrid"`` looks at `A`, chooses among the others, and changes its mind when progress stalls. ``"cg"`` needs a
        symmetric positive definite matrix.
    preconditioner : str, optional
        What suits, if it is not given.
    tolerance : float, optional
        ``‖b − A x‖`` is at most so many times ``‖b‖``, and no row is far off by its own scale. If rounding errors make
        that impossible, the solution has the best attainable accuracy, and its ``rounding_limited`` is true.
    max_iterations : int, optional
        10,000 if it is not given.
    time_budget : float, optional
        Seconds; looked at between steps.
    restart, damping : optional
        Of ``"gmres"``, and of ``"jacobi"`` and ``"gauss_seidel"``.
    max_memory : int, optional
        Bytes that the method may need; 4 GiB if it is not given.

    Raises
    ------
    SolveError
        No solution exists, or none was found; `x` of the exception is the best there was.
    InvalidSystem, InvalidOption
        There is nothing to be solved like this.
    ServerError
        The server cannot be reached.

    Examples
    --------
    >>> import weir
    >>> solution = weir.solve([[4, 1], [1, 3]], [1, 2])
    >>> solution.x.round(3)
    array([0.091, 0.636])
    >>> solution.method, solution.error_bound < 1e-12
    ('direct', True)
    """
    reject_unknown_options(solve, unknown_options)
    matrix = as_compressed(A)
    options = build_options(
        method, preconditioner, tolerance, max_iterations, time_budget, restart, damping, max_memory
    )
    return solve_once(_server.current(), matrix, as_vector(b, matrix.shape[0]), options)


def live(
    A: Any,
    b: Any,
    *,
    method: Method = "hybrid",
    preconditioner: Preconditioner | None = None,
    tolerance: float = 1e-8,
    update_tolerance: float = 1e-6,
    max_iterations: int | None = None,
    restart: int | None = None,
    damping: float | None = None,
    max_memory: int | None = None,
    **unknown_options: NoReturn,
) -> Live:
    """Open a system that stays solved while its numbers change.

    Takes the arguments of :func:`weir.solve` except `time_budget`, and raises the same errors for invalid input.

    Where a part of the system has no solution, such as an island of a grid whose loads are not in balance, reading `x`
    raises a :class:`SolveError`. That has an `x` of its own, with the parts that are solved.

    Parameters
    ----------
    update_tolerance : float, optional
        After an update, the residual of each row is at most this fraction of the update's mean absolute change, or at
        the rounding floor. This keeps time stepping from losing small increments. In [0, 1). 0 disables the criterion:
        updates are then cheaper, and those below ``tolerance * norm(b)`` do not move `x`.

    Returns
    -------
    Live
        To be closed at the end, best by ``with``.

    Examples
    --------
    >>> import weir
    >>> with weir.live([[4, 1], [1, 3]], [1, 2]) as system:
    ...     before = system.x
    ...     system.add(0, +0.5)                  # b[0] changes
    ...     after = system.x                     # waits until that change is solved
    ...     system.update(b=[1, 2])              # sends only what differs
    1
    >>> (after - before).round(3)
    array([ 0.136, -0.045])
    """
    reject_unknown_options(live, unknown_options)
    options = build_options(method, preconditioner, tolerance, max_iterations, None, restart, damping, max_memory)
    options["update_tolerance"] = as_finite_float("update_tolerance", update_tolerance)
    return open_live(_server.current(), A, b, options)
