"""The solution and the progress of a live system, as a subscriber receives them."""

from __future__ import annotations

from dataclasses import dataclass
from datetime import datetime

from weir._arrays import Array
from weir._solve import BoundKind


@dataclass(frozen=True, eq=False)
class State:
    """A live system at one point in time, as yielded by :meth:`Live.states`.

    Attributes
    ----------
    x : ndarray
        The followed entries of the solution, as a read-only array. If `converged` is set, they are the server's values
        bit for bit. Otherwise they are only a preview. An entry that has been removed is NaN.
    version : int
        The version of the system. Every update increases it.
    time : datetime.datetime
        When the server published this state.
    iteration : int
        Total number of iterations of all methods since the system was opened.
    residual_norm : float
        The measured residual norm ``norm(b - A @ x)``, or an upper bound on it if `residual_is_bound`.
    relative_residual : float
        `residual_norm` divided by ``norm(b)``.
    residual_is_bound : bool
        Whether the server skipped the measurement after a local change, and reports an upper bound instead.
    converged : bool
        Whether ``x`` solves this version of the system.
    error_bound : float
        Upper bound on the absolute error of each entry of the server's ``x``, or ``inf`` if no bound is known.
    error_bound_kind : {"proven", "estimated", "none"}
        Kind of the bound.
    strategy : {"relaxation", "factor_update", "iteration"} or None
        The strategy that updated the solution, or None if none was needed.
    unsolvable_reason : str or None
        Why this version cannot be solved, for example because it is singular. A later update may fix it.
    labels : tuple of str or None
        The label of each entry of `x`, if the system has labels.
    doubtful_inputs : int
        The number of inputs whose state is not good.
    """

    x: Array
    version: int
    time: datetime
    iteration: int
    residual_norm: float
    relative_residual: float
    residual_is_bound: bool
    converged: bool
    error_bound: float
    error_bound_kind: BoundKind
    strategy: str | None
    unsolvable_reason: str | None = None
    labels: tuple[str, ...] | None = None
    doubtful_inputs: int = 0
