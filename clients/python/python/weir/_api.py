"""The entry points ``solve``, ``live`` and ``network``, which run in this process."""

from __future__ import annotations

from collections.abc import Iterable
from typing import NoReturn

from weir._arrays import DenseLike, MatrixLike, VectorLike
from weir._live.complex import open_system, solve_system
from weir._live.definition import edge_definition, matrix_definition
from weir._live.in_process import InProcessBackend, solve_in_process
from weir._live.inputs import Input
from weir._live.names import EndsLike, GroundLike, LimitsLike, NamesLike
from weir._live.outputs import Output
from weir._live.system import Live
from weir._solve import (
    Method,
    Preconditioner,
    Solution,
    as_finite_float,
    build_options,
    reject_unknown_options,
)


def solve(
    A: MatrixLike,
    b: VectorLike,
    *,
    x0: VectorLike | None = None,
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
    """Solve the linear system ``A x = b`` and report the accuracy of the solution.

    Parameters
    ----------
    A : sparse array or array_like, shape (n, n)
        Square matrix of any dtype. Entries may be unsorted, and duplicates are summed. If `A` or `b` is complex, an
        equivalent real system is solved, whose rows and unknowns 2k and 2k + 1 are the two parts of entry k.
    b : array_like, shape (n,) or (n, 1)
        Right-hand side.
    x0 : array_like, shape (n,) or (n, 1), optional
        Initial guess. It is ignored if it is worse than the default, the zero vector.
    method : {"hybrid", "direct", "cg", "bicgstab", "gmres", "jacobi", "gauss_seidel"}, optional
        Solution method. The default, ``"hybrid"``, analyzes `A`, selects one of the other methods, and switches if
        progress stalls. ``"cg"`` requires a symmetric positive definite matrix.
    preconditioner : {"none", "jacobi", "ssor", "ilu", "amg"}, optional
        Preconditioner of an iterative method. By default it is selected automatically.
    tolerance : float, optional
        Relative tolerance. The solve converges when ``norm(b - A @ x) <= tolerance * norm(b)`` and the residual of each
        row is small relative to the scale of that row. If rounding errors make that impossible, the solution has the
        best attainable accuracy and its ``rounding_limited`` is True. Default is 1e-8.
    max_iterations : int, optional
        Maximum number of iterations. Default is 10,000.
    time_budget : float, optional
        Time limit in seconds, checked between steps.
    restart : int, optional
        Number of iterations between restarts of ``"gmres"``.
    damping : float, optional
        Relaxation factor of ``"jacobi"`` and ``"gauss_seidel"``.
    max_memory : int, optional
        Memory limit of the method, in bytes. By default it follows the free memory on Linux, and is
        4 GiB elsewhere.

    Raises
    ------
    SolveError
        If no solution exists or none was found. The exception's ``x`` is the best approximation found.
    InvalidSystem
        If `A` and `b` do not form a square system of finite numbers.
    InvalidOption
        If an option has an invalid value.

    See Also
    --------
    live : Update the solution incrementally as `A` and `b` change.
    spsolve : Drop-in replacement for SciPy's direct solver.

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
    options = build_options(
        method, preconditioner, tolerance, max_iterations, time_budget, restart, damping, max_memory
    )
    return solve_system(lambda A, b, x0: solve_in_process(A, b, x0, options), A, b, x0)


def live(
    A: MatrixLike,
    b: VectorLike,
    *,
    x0: VectorLike | None = None,
    labels: NamesLike | None = None,
    inputs: Iterable[Input] | None = None,
    outputs: Iterable[Output] | None = None,
    method: Method = "hybrid",
    preconditioner: Preconditioner | None = None,
    tolerance: float = 1e-8,
    update_tolerance: float = 1e-4,
    max_iterations: int | None = None,
    restart: int | None = None,
    damping: float | None = None,
    max_memory: int | None = None,
    **unknown_options: NoReturn,
) -> Live:
    """Open a live system, whose solution is updated incrementally as `A` and `b` change.

    Parameters
    ----------
    A : sparse array or array_like, shape (n, n)
        Initial matrix. The system is complex if `A` or `b` is, and only then accepts complex updates.
    b : array_like, shape (n,) or (n, 1)
        Initial right-hand side.
    labels : array_like of str, shape (n,), optional
        A unique label for each unknown of a real system. Labels can stand for indices, and appear in error messages.
    inputs : iterable of Input, optional
        Named numbers on which ``A`` and ``b`` of a real system depend. See :meth:`Live.set_inputs`.
    outputs : iterable of Output, optional
        Named linear functions of ``x``, with optional limits. See :attr:`Live.outputs`.
    x0, method, preconditioner, tolerance, max_iterations, restart, damping, max_memory : optional
        See :func:`weir.solve`.
    update_tolerance : float, optional
        Tolerance relative to the size of an update, in [0, 1). ``x`` always meets `tolerance`. In addition, each row
        that an update reaches is solved until its residual is at most this fraction of the update's mean size, or at
        the rounding floor. This prevents time stepping from losing small increments. 0 disables the criterion: updates
        are then cheaper, and those below ``tolerance * norm(b)`` do not change ``x``. Default is 1e-4.

    Returns
    -------
    Live
        The live system. To free its memory early, use it as a context manager or call its ``close`` method.

    Raises
    ------
    InvalidSystem, InvalidOption
        See :func:`weir.solve`.

    Notes
    -----
    If part of the system has no solution, such as an island of a power grid with unbalanced loads, reading ``x`` raises
    :class:`SolveError`. The exception's ``x`` contains the solution of the other parts.

    Examples
    --------
    >>> import weir
    >>> with weir.live([[4, 1], [1, 3]], [1, 2]) as system:
    ...     before = system.x
    ...     system.add(0, +0.5)                  # b[0] += 0.5
    ...     after = system.x                     # solves the update
    ...     system.update(b=[1, 2])              # returns the number of changed entries
    1
    >>> (after - before).round(3)
    array([ 0.136, -0.045])
    """
    reject_unknown_options(live, unknown_options)
    options = build_options(method, preconditioner, tolerance, max_iterations, None, restart, damping, max_memory)
    options["update_tolerance"] = as_finite_float("update_tolerance", update_tolerance)
    definition, b = matrix_definition(A, b, labels, inputs, outputs)
    return open_system(lambda A, b, x0: Live(InProcessBackend(A, b, x0, options, definition)), A, b, x0)


def network(
    from_: EndsLike,
    to: EndsLike,
    weight: DenseLike,
    b: DenseLike,
    *,
    ground: GroundLike = None,
    shift: DenseLike = 0.0,
    offset: DenseLike = 0.0,
    limit: LimitsLike = None,
    min: LimitsLike = None,
    max: LimitsLike = None,
    edge_names: NamesLike | None = None,
    labels: NamesLike | None = None,
    inputs: Iterable[Input] | None = None,
    outputs: Iterable[Output] | None = None,
    method: Method = "hybrid",
    preconditioner: Preconditioner | None = None,
    tolerance: float = 1e-8,
    update_tolerance: float = 1e-4,
    max_iterations: int | None = None,
    max_memory: int | None = None,
    **unknown_options: NoReturn,
) -> Live:
    """Open a live system for a network, such as a DC power flow, a resistor circuit or a heat conduction model.

    The flow in an edge is ``weight * (x[from_] - x[to] - shift) + offset``. At each node, the flows that leave it add
    up to its entry of ``b``. The unknowns ``x`` are the potentials of the nodes.

    Parameters
    ----------
    from_, to : array_like of int, str or None, shape (m,)
        The ends of each edge: the index or label of a node, or None for ground. Edges may be parallel.
    weight : float or array_like, shape (m,)
        The conductance of each edge. An edge of weight 0 is out of service.
    b : array_like, shape (n,)
        What enters the network at each node.
    ground : int, str, array_like of these, or dict, optional
        Nodes whose potential is fixed, such as the slack bus: at 0, or at their values in a dict. They absorb any
        imbalance, and their entries of ``b`` are ignored.
    shift : float or array_like, shape (m,), optional
        A difference of potential in series with each edge, as from a battery or a phase shifter. Default is 0.
    offset : float or array_like, shape (m,), optional
        A flow in each edge that does not depend on its weight, as from a current source. Default is 0.
    limit, min, max : float or array_like, shape (m,), optional
        Limits of the flows. ``limit=L`` means ``min=-L, max=L``. None, NaN and infinity mean no limit.
    edge_names : array_like of str, shape (m,), optional
        A unique name for each edge. Default is ``"0"``, ``"1"``, and so on.
    labels, inputs, outputs, method, preconditioner, tolerance, update_tolerance, max_iterations, max_memory : optional
        See :func:`weir.live`.

    Returns
    -------
    Live
        The live system. Its ``A`` is changed with :meth:`Live.set_edge`.

    Raises
    ------
    InvalidSystem, InvalidOption, UnknownName
        If an argument is invalid.

    Examples
    --------
    >>> import weir
    >>> grid = weir.network([0, 0], [1, 1], [2, 1], [0, -3], ground=0, edge_names=["L1", "L2"])
    >>> round(grid.outputs["L2"].value, 6)
    1.0
    >>> grid.set_edge("L1", weight=0)
    >>> round(grid.outputs["L2"].value, 6)
    3.0
    """
    reject_unknown_options(network, unknown_options)
    options = build_options(method, preconditioner, tolerance, max_iterations, None, None, None, max_memory)
    options["update_tolerance"] = as_finite_float("update_tolerance", update_tolerance)
    definition, b = edge_definition(
        (from_, to), weight, b, ground, (shift, offset), (limit, min, max), edge_names, labels, inputs, outputs
    )
    return Live(InProcessBackend(None, b, None, options, definition))
