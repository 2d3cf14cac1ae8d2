"""The replacements of SciPy's Krylov solvers.

SciPy iterates, and a callback adds up its work. Once the work on one matrix has reached a share of the predicted cost
of a factor, the callback solves with a factor and ends the iteration. Later calls iterate until they have spent that
share of a solve with the factor, because they may start from a good guess.

Work is counted in the solver's unit, the time of one entry in a matrix-vector product. No clock is read, so the same
program gets the same results.
"""

from __future__ import annotations

import functools
import math
from collections.abc import Callable
from dataclasses import dataclass
from typing import Any, NamedTuple

import numpy as np
from scipy import sparse

from weir import _native
from weir._factorization import reasons
from weir._factorization.cache import CACHE
from weir._factorization.drop_ins import Outcome, factorize_within
from weir._patch import calls
from weir._patch.report import Key
from weir._patch.wrapper import wrap

SHARE = 0.6
"""A program that ends just after the switch takes ``1 + 1 / SHARE`` times as long as with SciPy alone. A share of 1
would minimize that, but most programs go on, and gain from an earlier switch."""

MAX_ACCOUNTS = 64
KEYWORDS = frozenset("A b x0 rtol tol atol maxiter M restart callback".split())
"""The arguments that a factor can honor. ``tol`` is the name of ``rtol`` before SciPy 1.12."""

MAX_REFINEMENTS = 2
"""The caller's tolerance replaces the solver's own check, which could factorize again at any cost."""

DEFAULT_TOLERANCE = 1e-5
DEFAULT_RESTART = 20


class Step(NamedTuple):
    """The work of one iteration of SciPy 1.17, rounded down."""

    products: int
    """The number of products with each of `A` and `M`."""
    per_unknown: float
    """The work on vectors, for each of their entries."""
    fixed: float
    """The work of the interpreter."""


STEPS = {
    "cg": Step(1, 2.0, 7_000),
    "bicgstab": Step(2, 5.0, 14_000),
    "minres": Step(1, 6.0, 15_000),
    "gmres": Step(1, 2.0, 15_000),
}
ORTHOGONALIZATION = Step(0, 0.7, 2_500)
"""The work of GMRES for each vector of its basis."""

SPILU_WORK_PER_ENTRY = 30.0
"""The work of ``spilu`` for each entry of its factors, rounded down."""

LOOKUP_PASSES = 6.0
LOOKUP_WORK = 40_000.0
"""The passes over `A`, and the work of the interpreter, to find a factor in the cache and to check its solution."""


@dataclass
class Account:
    """What a factor of one matrix costs, and how much of that the iterations have covered."""

    ordering: float
    """The work of the ordering, with the overhead of any factor."""
    solve: float
    price: float
    """The work of iterating after which to ask for a factor. It is 0 once there is one."""
    credit: float = 0.0
    """The work of the earlier calls that an existing factor would have shortened."""
    operator_work: float = 0.0
    """The work of a preconditioner without entries. It is known only after ``spilu``, and otherwise not counted."""
    reason: str = reasons.CHEAPER
    """Why SciPy finishes the calls."""


class _Solved(BaseException):
    """Ends SciPy's iteration. The argument is the outcome."""


class _Race:
    """One call, in which SciPy's iteration runs until a factor would have been cheaper."""

    def __init__(self, name: str, A: Any, b: Any, options: dict[str, Any]) -> None:
        self._A = A
        self._b = b
        self._options = options
        self._account = _find_account(A)
        self._reason: str | None = None
        self._spent: float = 0.0
        self._steps = 0

        order = A.shape[0]
        matrix_pass = A.nnz + order
        step = STEPS[name]
        M = options.get("M")
        preconditioner = 0 if M is None else M.nnz + order if sparse.issparse(M) else self._account.operator_work
        self._step_work = step.products * (matrix_pass + preconditioner) + step.per_unknown * order + step.fixed
        self._basis_work = ORTHOGONALIZATION.per_unknown * order + ORTHOGONALIZATION.fixed if name == "gmres" else 0.0
        self._restart = options.get("restart") or DEFAULT_RESTART
        self._lookup_work: float = LOOKUP_PASSES * matrix_pass + LOOKUP_WORK

    def run(self, iterate: Callable[..., Any]) -> Outcome:
        try:
            result = iterate(callback=self._count_step)
        except _Solved as solved:
            outcome: Outcome = solved.args[0]
            return outcome
        if self._spent >= (1 + SHARE) * self._solve_work():
            self._account.credit += self._spent
        return result, self._reason or self._account.reason, False

    def _solve_work(self) -> float:
        """Return the work of a solve with an existing factor."""
        return self._account.solve + self._lookup_work

    def _count_step(self, _: Any) -> None:
        self._spent += self._step_work + self._basis_work * (1 + self._steps % self._restart)
        self._steps += 1
        is_paid = self._spent + self._account.credit >= self._account.price
        if not is_paid or self._spent < SHARE * self._solve_work() or self._reason:
            return
        x, method, _ = calls.attempt(self._solve_with_factor)
        if x is not None:
            raise _Solved(((x, 0), method, False))
        if method == reasons.INACCURATE:  # Another call may have a wider tolerance.
            self._reason = method
        elif method != reasons.CHEAPER:
            self._account.price = math.inf
            self._account.reason = method

    def _solve_with_factor(self) -> Outcome:
        account = self._account
        max_work = (self._spent + account.credit) / SHARE - account.ordering
        (solve, method, _), (setup, account.solve) = factorize_within(self._A, max_work)
        if solve is None:
            account.price = SHARE * (account.ordering + setup + account.solve)
            return None, method, False
        x = self._refine(solve)
        account.credit = 0.0
        # A factor that has failed is tried again once the iterations have cost as much as the attempt.
        account.price = (1 + MAX_REFINEMENTS) * self._solve_work() if x is None else 0.0
        return x, reasons.INACCURATE if x is None else method, False

    def _refine(self, solve: Callable[[Any], Any]) -> Any:
        """Return a solution that meets the caller's tolerance, or None."""
        b = np.ravel(self._b)
        relative = self._options.get("rtol", self._options.get("tol", DEFAULT_TOLERANCE))
        absolute = self._options.get("atol")
        x = 0
        residual = b
        with np.errstate(all="ignore"):
            tolerance = max(relative * np.linalg.norm(b), 0.0 if absolute in (None, "legacy") else absolute)
            for _ in range(1 + MAX_REFINEMENTS):
                x = x + solve(residual)
                residual = b - self._A @ x
                if np.linalg.norm(residual) <= tolerance:
                    return x
        return None


def _find_account(A: Any) -> Account:
    """Return the account of `A`. Matrices rarely share one. That costs only time, because the cache compares them."""
    values = A.tocsr().data if A.format in ("lil", "dok") else A.data
    with np.errstate(all="ignore"):
        # The rounding makes the sum independent of the format.
        key = A.shape, A.nnz, f"{abs(values).sum():.10e}"
    accounts = CACHE.accounts
    account: Account | None = accounts.pop(key, None)
    if account is None:
        setup, solve = _native.least_factor_cost(A.shape[0], A.nnz)
        account = Account(setup + LOOKUP_WORK, solve, price=SHARE * (2 * setup + LOOKUP_WORK + solve))
    if len(accounts) >= MAX_ACCOUNTS:
        accounts.pop(list(accounts)[0], None)
    accounts[key] = account
    return account


def _reason_to_observe(arguments: dict[str, Any]) -> str | None:
    """Return why a call with these `arguments` is not replaced, if it is not."""
    A: Any = arguments.get("A")
    b = calls.as_array(arguments.get("b"))
    if not sparse.issparse(A):
        return reasons.OPERATOR
    if arguments.get("callback") is not None:
        return reasons.CALLBACK
    # The others are `callback_type`, `shift`, `show` and `check`, whose defaults have no effect.
    others = (value for name, value in arguments.items() if name not in KEYWORDS and value is not None)
    has_others = any(not np.isscalar(value) or value for value in others)
    if has_others or not isinstance(b, np.ndarray) or not {A.dtype.char, b.dtype.char} <= set(calls.SUPPORTED_TYPES):
        return reasons.UNSUPPORTED
    return None if _is_enabled() else reasons.ITERATIVE


def _is_enabled() -> bool:
    return any(recorder.replaces_iterative for recorder in calls.ACTIVE)


def _replacement(name: str) -> Callable[..., Any]:
    # With any other type, a callback of `gmres` is rare, or changes the meaning of `maxiter`.
    extra = {"callback_type": "pr_norm"} if name == "gmres" else {}

    def replacement(key: Key, theirs: functools.partial[Any]) -> Any:
        arguments = dict(zip(("A", "b", "x0"), theirs.args)) | theirs.keywords
        if reason := reasons.UNSUPPORTED if len(theirs.args) > 3 else _reason_to_observe(arguments):
            return calls.observe(key, theirs, reason)

        def start() -> Outcome:
            return _Race(name, arguments["A"], arguments["b"], arguments), "", False

        def call() -> Outcome:
            race, reason, _ = calls.attempt(start)
            return race.run(functools.partial(theirs, **extra)) if race else (theirs(), reason, False)

        return calls.run(key, call, theirs)

    return wrap(name, replacement)


def _spilu(key: Key, theirs: functools.partial[Any]) -> Any:
    """Run SciPy's function. An incomplete factor is part of the work of iterating on `A`."""
    factor = calls.observe(key, theirs, reasons.NO_REPLACEMENT)
    A = theirs.args[0] if theirs.args else theirs.keywords["A"]
    if _is_enabled() and sparse.issparse(A):
        account = _find_account(A)
        account.credit += SPILU_WORK_PER_ENTRY * factor.nnz
        account.operator_work = factor.nnz
    return factor


REPLACEMENTS = {name: _replacement(name) for name in STEPS} | {"spilu": wrap("spilu", _spilu)}
