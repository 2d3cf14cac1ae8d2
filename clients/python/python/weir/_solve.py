"""A single solve: its options, its request and its result."""

from __future__ import annotations

import difflib
import inspect
import json
import math
import numbers
import uuid
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from functools import partial
from typing import Any, Literal, get_args

import numpy as np

from weir._arrays import Array, Vector, as_floats
from weir._errors import InvalidOption, InvalidSystem, SessionGone, SolveError, error_from_problem, warn
from weir._remote.client import Client
from weir._remote.http import Buffer, ConnectionLost, Response
from weir._remote.npy import npy, npz, sparse_arrays

Method = Literal["hybrid", "direct", "cg", "bicgstab", "gmres", "jacobi", "gauss_seidel"]
Preconditioner = Literal["none", "jacobi", "ssor", "ilu", "amg"]
BoundKind = Literal["proven", "estimated", "none"]

LINGER_MS = 5_000
"""How long a solve continues after its token has expired, so that the client can reconnect with a new one."""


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

    def __array__(self, dtype: Any = None, copy: bool | None = None) -> Array:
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


def as_initial_guess(x0: Any, rows: int, dtype: type = np.float64) -> Vector | None:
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
) -> dict[str, Any]:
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


def as_finite_float(name: str, value: Any) -> float:
    """Return the value of an option as a float. Raise :class:`InvalidOption` unless it is a finite number."""
    if not isinstance(value, numbers.Real) or not math.isfinite(value):
        raise InvalidOption(f"{name}: expected a finite number, found {value!r}", "invalid_request")
    return float(value)


def reject_unknown_options(function: Callable[..., Any], options: Mapping[str, object]) -> None:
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


def encode_system(A: Any, b: Vector, x0: Vector | None, options: dict[str, Any]) -> tuple[list[Buffer], str]:
    """Encode a system as a multipart form, and return the body and its content type. `A` must be CSR or CSC."""
    matrix = npz(sparse_arrays(A))
    boundary = uuid.uuid4().hex
    parts: dict[str, list[Buffer]] = {"matrix": matrix, "vector": npy(b), "options": [json.dumps(options).encode()]}
    if x0 is not None:
        parts["initial_guess"] = npy(x0)
    body: list[Buffer] = []
    for name, content in parts.items():
        body.append(f'--{boundary}\r\ncontent-disposition: form-data; name="{name}"\r\n\r\n'.encode())
        body += [*content, b"\r\n"]
    return [*body, f"--{boundary}--\r\n".encode()], f"multipart/form-data; boundary={boundary}"


_RETRY_HINT = "repeat the call, or pass a larger retry_timeout to weir.connect"

_FAILED_SOLVES = {
    "max_iterations",
    "time_budget",
    "breakdown",
    "indefinite",
    "diverged",
    "stagnated",
    "singular",
    "precision_limit",
    "unsuitable_preconditioner",
    "memory_budget",
}
"""The end reasons of a solve that has found no solution."""

_LOST_SOLVES = {
    "draining": ("the server is shutting down", "repeat the call after it has restarted, or use another server"),
    "expired": ("it reached the server's time limit", "ask the server's operator to increase --max-session-duration"),
    "deleted": ("its session was deleted", _RETRY_HINT),
    "lost": ("its session was lost or became unreachable", _RETRY_HINT),
}
"""The cause and the hint for each reason for which the server ends a solve that is then retried."""


def solve_once(server: Client, A: Any, b: Vector, x0: Vector | None, options: dict[str, Any]) -> Solution:
    """Solve a validated system on `server`."""
    # The stream only reports progress. Fetching x separately in binary is faster.
    stream_options: dict[str, Any] = {"follow": "progress"}
    if server.address().key:
        stream_options["linger_ms"] = LINGER_MS
    body, content_type = encode_system(A, b, x0, stream_options | options)

    def attempt() -> Solution:
        response = server.request("POST", "solve-stream", body, content_type, "application/x-ndjson")
        try:
            # On any exception, including Ctrl-C, disconnect: the server then cancels the solve.
            summary = _SolveSummary(_frames(server, response))
        except BaseException:
            server.close_connection()
            raise
        try:
            return summary.solution(server)
        except SessionGone as error:
            raise ConnectionLost("the server discarded the solution before it was read", _RETRY_HINT) from error

    return server.retry(attempt)


def _frames(server: Client, response: Response) -> Iterator[dict[str, Any]]:
    """Yield the frames of a solve. If the token expires, resume the stream with a new one."""
    while True:
        for line in response.lines():
            frame = json.loads(line)
            if frame["type"] == "end" and frame["reason"] == "access_ended":
                break
            yield frame
        else:
            return
        target = f"sessions/{frame['session_id']}/stream?follow=progress&from_sequence={frame['sequence'] + 1}"
        response = server.retry(partial(server.request, "GET", target, accept="application/x-ndjson"))


class _SolveSummary:
    """The method, warnings and outcome of a solve, collected from its frames."""

    def __init__(self, frames: Iterable[dict[str, Any]]) -> None:
        self.end: dict[str, Any] | None = None
        self.problem: dict[str, Any] = {}
        self.method = self.preconditioner = ""
        self.reasons: list[str] = []
        self.warnings: list[str] = []

        for frame in frames:
            match frame["type"]:
                case "session_opened":
                    self.reasons += frame["reasons"]
                    self.warnings += [f"{warning['pointer']}: {warning['detail']}" for warning in frame["warnings"]]
                case "method_changed":
                    self.reasons.append(frame["reason"])
                case "error":
                    self.problem = frame["problem"]
                case "end":
                    self.end = frame

            method = frame.get("effect", frame)
            self.method = frame.get("to") or method.get("method", self.method)
            self.preconditioner = method.get("preconditioner", self.preconditioner)

    def solution(self, server: Client) -> Solution:
        """Fetch the result of the solve.

        Raises
        ------
        SolveError
            If the solve did not converge.
        """
        if self.end is None:
            hint = "check the server's log and the timeouts of any proxy, then repeat the call"
            raise ConnectionLost("the server's response ended before the solve had finished", hint)

        reason = self.end["reason"]
        session = self.end["session_id"]
        if reason in _LOST_SOLVES:
            cause, hint = _LOST_SOLVES[reason]
            raise ConnectionLost(f"the server ended the solve: {cause}", hint)

        x = server.request("GET", f"sessions/{session}/solution", accept="application/octet-stream").read_floats()
        if reason != "converged":
            # A solve that fails sends its problem only if that has a hint.
            category = "unsolvable" if reason in _FAILED_SOLVES else "rejected"
            problem = {"type": reason, "category": category, "hint": LIMIT_HINTS.get(reason), **self.problem}
            error = error_from_problem(problem, self.problem.get("detail") or self.end["detail"])
            if isinstance(error, SolveError):
                error.x = x if len(x) else None
            raise error

        state = server.request_json("GET", f"sessions/{session}/solution?indices=0")
        bound = state["error_bound"]
        undetermined = parse_undetermined(state)
        self.warnings += solution_warnings(state)
        for warning in self.warnings:
            warn(warning)

        return Solution(
            x=x,
            residual_norm=self.end["residual_norm"],
            relative_residual=self.end["relative_residual"],
            error_bound=bound.get("absolute", math.inf),
            error_bound_kind=bound["kind"],
            rounding_limited=state.get("rounding_limited", False),
            method=self.method,
            preconditioner=self.preconditioner,
            reasons=tuple(self.reasons),
            iterations=self.end["iterations"],
            elapsed=self.end["elapsed_ms"] / 1e3,
            undetermined=undetermined,
            warnings=tuple(self.warnings),
        )


LIMIT_HINTS = {"max_iterations": "increase max_iterations", "time_budget": "increase time_budget"}
"""Hints for solves that stopped at a limit that the caller controls."""


def parse_undetermined(state: dict[str, Any]) -> tuple[Undetermined, ...]:
    """Parse the undetermined unknowns from the server's solution document."""
    parts = state.get("undetermined", ())
    return tuple(
        Undetermined(**part | {key: tuple(part.get(key, ())) for key in ("unknowns", "labels")}) for part in parts
    )


def solution_warnings(state: dict[str, Any]) -> list[str]:
    """Return the warnings about uniqueness and accuracy for the server's solution document."""
    return accuracy_warnings(parse_undetermined(state), state.get("accuracy_warning"))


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
