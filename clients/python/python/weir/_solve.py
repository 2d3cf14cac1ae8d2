"""A single solve: its options and its result."""

from __future__ import annotations

import difflib
import inspect
import math
import numbers
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from typing import Any, Literal, get_args

import numpy as np
from numpy.typing import DTypeLike

from weir._arrays import Array, Vector, VectorLike, as_floats
from weir._errors import InvalidOption, InvalidSystem

Method = Literal["hybrid", "direct", "cg", "bicgstab", "gmres", "jacobi", "gauss_seidel"]
Preconditioner = Literal["none", "jacobi", "ssor", "ilu", "amg"]
BoundKind = Literal["proven", "estimated", "none"]
Options = dict[str, Any]
"""The `options` object of the HTTP API, which the extension module also reads."""


@dataclass(frozen=True)
class Undetermined:
    """A group of unknowns that a singular matrix leaves undetermined: they can change without affecting ``A @ x``.

    Attributes
    ----------
    freedom : {"constant", "arbitrary", "vector"}
        What can be added to the unknowns: the same constant to all of them, arbitrary values (their columns are empty),
        or any multiple of one null vector.
    unknowns : tuple of int
        Indices of the first 100 unknowns of the group.
    count : int
        Total number of unknowns in the group.
    row, col : int
        Adding an entry at ``A[row, col]`` removes this degree of freedom.
    excess : float
        Amount by which ``b[row]`` exceeds the value that the other rows imply. It is 0 if a solution exists.
    labels : tuple of str
        The labels of `unknowns`. It is empty if the system has none.
    """

    freedom: str
    unknowns: tuple[int, ...]
    count: int
    row: int
    col: int
    excess: float
    labels: tuple[str, ...] = ()


@dataclass(frozen=True, eq=False, repr=False)
class Solution:
    """The result of :func:`solve`.

    NumPy functions accept this object in place of its `x`.

    Attributes
    ----------
    x : ndarray, shape (n,)
        The solution vector, of type float64, or complex128 for a complex system.
    residual_norm : float
        The measured residual norm ``norm(b - A @ x)``.
    relative_residual : float
        `residual_norm` divided by ``norm(b)``.
    error_bound : float
        Upper bound on the absolute error of each entry of `x`, or ``inf`` if no bound is known.
    error_bound_kind : {"proven", "estimated", "none"}
        Kind of the bound. A proven bound includes rounding errors.
    rounding_limited : bool
        Whether rounding errors keep the residual above the tolerance. `x` then has the best attainable accuracy.
    method, preconditioner : str
        The method and the preconditioner that produced `x`.
    reasons : tuple of str
        Explanations of why they were selected.
    iterations : int
        Total number of iterations of all methods that were tried.
    elapsed : float
        Seconds from the start of the solve to the solution.
    undetermined : tuple of Undetermined
        Groups of unknowns that a singular matrix leaves undetermined. If there are any, `x` is not unique.
    warnings : tuple of str
        Messages of the warnings that were issued.
    """

    x: Array
    residual_norm: float
    relative_residual: float
    error_bound: float
    error_bound_kind: BoundKind
    rounding_limited: bool
    method: str
    preconditioner: str
    reasons: tuple[str, ...]
    iterations: int
    elapsed: float
    undetermined: tuple[Undetermined, ...]
    warnings: tuple[str, ...]

    def __array__(self, dtype: DTypeLike | None = None, copy: bool | None = None) -> Array:
        if copy is False and dtype not in (None, self.x.dtype):
            raise ValueError("cannot convert the solution to another dtype without a copy; omit copy=False")
        return np.array(self.x, dtype) if copy else np.asarray(self.x, dtype)

    def __len__(self) -> int:
        return len(self.x)

    def __getitem__(self, index: Any) -> Any:
        return self.x[index]

    def __repr__(self) -> str:
        method = describe_method(self.method, self.preconditioner)
        bound = self.error_bound
        kind = self.error_bound_kind
        bound_text = "error unknown" if kind == "none" else f"every entry within {bound:.2g} ({kind})"
        floor = " (the rounding floor, above the tolerance)" if self.rounding_limited else ""
        values = np.array2string(self.x, threshold=6, edgeitems=3, prefix="  x = ")
        effort = f"{self.iterations:,} iterations, {1e3 * self.elapsed:.3g} ms"
        lines = [
            f"Solution of {len(self.x):,} unknowns by {method}, {effort}",
            f"  relative residual {self.relative_residual:.2g}{floor}, {bound_text}",
            *(f"  {warning}" for warning in self.warnings),
            f"  x = {values}",
        ]
        return "\n".join(lines)


def describe_method(method: str, preconditioner: str) -> str:
    """Return a human-readable name for a method and its preconditioner."""
    return method if preconditioner == "none" else f"{method} with {preconditioner}"


def as_initial_guess(x0: VectorLike | None, rows: int, dtype: type = np.float64) -> Vector | None:
    """Convert `x0` to a vector of `dtype`, unless it is None."""
    if x0 is None:
        return None
    guess = as_floats(x0, "x0", dtype=dtype)
    if guess.shape not in ((rows,), (rows, 1)):
        detail = f"A has {rows:,} rows, so x0 must have shape ({rows},); found {guess.shape}"
        raise InvalidSystem(detail, "invalid_system")
    return guess.reshape(rows)


def build_options(
    method: Method,
    preconditioner: Preconditioner | None,
    tolerance: float,
    max_iterations: int | None,
    time_budget: float | None,
    restart: int | None,
    damping: float | None,
    max_memory: int | None,
) -> Options:
    """Convert keyword arguments to the `options` object of the HTTP API."""
    for name, value, names in (("method", method, Method), ("preconditioner", preconditioner, Preconditioner)):
        if value is not None and not isinstance(value, str):
            detail = f"{name}: expected one of {', '.join(get_args(names))}, found {value!r}"
            raise InvalidOption(detail, "invalid_request")
    if time_budget is not None and not time_budget > 0:
        raise InvalidOption(
            f"time_budget: expected a positive number of seconds, found {time_budget}", "invalid_request"
        )

    options = {
        "method": method,
        "preconditioner": preconditioner,
        "tolerance": as_finite_float("tolerance", tolerance),
        "max_iterations": max_iterations and int(max_iterations),
        "time_budget_ms": max(1, round(1e3 * time_budget)) if time_budget and math.isfinite(time_budget) else None,
        "restart": restart and int(restart),
        "damping": damping and float(damping),
        "max_memory_bytes": max_memory and int(max_memory),
    }
    return {name: value for name, value in options.items() if value is not None}


SCIPY_OPTION_NAMES = {"tol": "tolerance", "rtol": "tolerance", "maxiter": "max_iterations", "M": "preconditioner"}
"""SciPy's option names and their equivalents in weir, for suggestions."""


def as_finite_float(name: str, value: object) -> float:
    """Return the value of an option as a float. Raise :class:`InvalidOption` unless it is a finite number."""
    if not isinstance(value, numbers.Real) or not math.isfinite(value):
        raise InvalidOption(f"{name}: expected a finite number, found {value!r}", "invalid_request")
    return float(value)


def reject_unknown_options(function: Callable[..., object], options: Mapping[str, object]) -> None:
    """Raise a :class:`TypeError` with a suggestion if `options`, the unknown keywords of `function`, is not empty."""
    if not options:
        return

    parameters = inspect.signature(function).parameters.values()
    known = [parameter.name for parameter in parameters if parameter.kind is parameter.KEYWORD_ONLY]
    for name in options:
        if name == "time_budget":
            raise TypeError(f"{function.__name__} has no time_budget; omit it (only solve takes that option)")
        if name == "name" and function.__name__ in ("live", "network"):
            call = f"weir.connect(url).{function.__name__}"
            raise TypeError(f"only a system on a server has a name; call {call}(..., name=...)")

        matches = (
            [SCIPY_OPTION_NAMES[name]]
            if name in SCIPY_OPTION_NAMES
            else difflib.get_close_matches(name, known, 1, 0.75)
        )
        hint = f"did you mean {matches[0]}?" if matches else f"valid options are {', '.join(known)}"
        raise TypeError(f"unknown option {name} for weir.{function.__name__}; {hint}")


LIMIT_HINTS = {"max_iterations": "increase max_iterations", "time_budget": "increase time_budget"}
"""Hints for solves that stopped at a limit that the caller controls."""


def accuracy_warnings(undetermined: Sequence[Undetermined], accuracy_warning: str | None) -> list[str]:
    """Return the warnings about the uniqueness and the accuracy of a solution."""
    messages = [_non_uniqueness_warning(undetermined)] if undetermined else []
    return messages + ([accuracy_warning] if accuracy_warning else [])


def _non_uniqueness_warning(undetermined: Sequence[Undetermined]) -> str:
    part = undetermined[0]
    added = {"constant": "a constant", "arbitrary": "arbitrary values"}.get(part.freedom, "a multiple of a null vector")
    names = ", ".join(f"x[{unknown}]" for unknown in (part.labels or part.unknowns)[:5])
    more = f" and {part.count - 5:,} more" if part.count > 5 else ""
    other_parts = f"; other undetermined groups: {len(undetermined) - 1:,}" if len(undetermined) > 1 else ""
    return f"A is singular and the solution is not unique: {added} can be added to {names}{more}{other_parts}"
