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
from typing import Any, Literal

import numpy as np
from weir._arrays import Array, Vector
from weir._client import Client
from weir._errors import InvalidOption, SessionGone, SolveError, error_from_problem, warn
from weir._http import Buffer, ConnectionLost, Response
from weir._npy import npy, npz

Method = Literal["hybrid", "direct", "cg", "bicgstab", "gmres", "jacobi", "gauss_seidel"]
Preconditioner = Literal["none", "jacobi", "ilu", "amg"]
BoundKind = Literal["proven", "estimated", "none"]

LINGER_MS = 5_000
"""So long a solve goes on when its token has ended, until the next one is shown."""


@dataclass(frozen=True)
class Undetermined:
    """Unknowns that a singular matrix leaves open: something may be added to them without any row noticing.

    Attributes
    ----------
    freedom : str
        ``"constant"``: the same number to all of them; ``"arbitrary"``: their columns are empty; ``"vector"``: multiples
        of one vector.
    unknowns : tuple of int
        The first 100 of them.
    count : int
        How many there are.
    row, col : int
        With an entry of its own there the matrix leaves them no freedom.
    excess : float
        What ``b[row]`` has beyond what the other rows leave for it; 0 where a solution exists.
    """

    freedom: str
    unknowns: tuple[int, ...]
    count: int
    row: int
    col: int
    excess: float


@dataclass(frozen=True, eq=False, repr=False)
class Solution:
    """What :func:`solve` found. Wherever NumPy takes an array, it stands for its ``x``.

    Attributes
    ----------
    x : numpy.ndarray
        The solution, as a vector.
    residual_norm, relative_residual : float
        ``‖b − A x‖``, measured, and divided by ``‖b‖``.
    error_bound : float
        So far every entry of `x` may be off; infinite where nothing is known.
    error_bound_kind : str
        ``"proven"`` with all rounding counted, ``"estimated"``, or ``"none"``.
    rounding_limited : bool
        Whether rounding errors keep the residual above the tolerance. `x` then has the best attainable accuracy.
    method, preconditioner : str
        What solved it.
    reasons : tuple of str
        Why that was chosen.
    iterations : int
        Of all methods that were tried.
    elapsed : float
        Seconds from the opening of the system to its solution.
    undetermined : tuple of Undetermined
        What a singular matrix leaves open; `x` is then one of many solutions.
    warnings : tuple of str
        What was warned of.
    """

    x: Vector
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
            raise ValueError("another type needs a copy")
        return np.array(self.x, dtype) if copy else np.asarray(self.x, dtype)

    def __len__(self) -> int:
        return len(self.x)

    def __getitem__(self, index: Any) -> Any:
        return self.x[index]

    def __repr__(self) -> str:
        method, bound = describe_method(self.method, self.preconditioner), self.error_bound
        kind = self.error_bound_kind
        bound_text = "error unknown" if kind == "none" else f"every entry within {bound:.2g} ({kind})"
        floor = " (the rounding floor, above the tolerance)" if self.rounding_limited else ""
        values = np.array2string(self.x, threshold=6, edgeitems=3, prefix="  x = ")
        lines = [
            f"Solution of {len(self.x):,} unknowns by {method}, {self.iterations} iterations, {1e3 * self.elapsed:.3g} ms",
            f"  relative residual {self.relative_residual:.2g}{floor}, {bound_text}",
            *(f"  {warning}" for warning in self.warnings),
            f"  x = {values}",
        ]
        return "\n".join(lines)


def describe_method(method: str, preconditioner: str) -> str:
    """What solves a system, for people."""
    return method if preconditioner == "none" else f"{method} with {preconditioner}"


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
    """Options as a server names them."""
    if time_budget is not None and not time_budget > 0:
        raise InvalidOption(f"time_budget: expected seconds, more than 0, found {time_budget}", "invalid_request")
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
"""Names of options there, and here."""


def as_finite_float(name: str, value: Any) -> float:
    """Returns the value of an option as a float. Raises :class:`InvalidOption` unless it is a finite number."""
    if not isinstance(value, numbers.Real) or not math.isfinite(value):
        raise InvalidOption(f"{name}: expected a finite number, found {value!r}", "invalid_request")
    return float(value)


def reject_unknown_options(function: Callable[..., Any], options: Mapping[str, object]) -> None:
    """Raises a :class:`TypeError` for options that `function` does not have, with a suggestion."""
    parameters = inspect.signature(function).parameters.values()
    known = [parameter.name for parameter in parameters if parameter.kind is parameter.KEYWORD_ONLY]
    for name in options:
        matches = (
            [SCIPY_OPTION_NAMES[name]]
            if name in SCIPY_OPTION_NAMES
            else difflib.get_close_matches(name, known, 1, 0.75)
        )
        hint = f"did you mean {matches[0]}?" if matches else f"its options are {', '.join(known)}"
        raise TypeError(f"weir.{function.__name__} has no option {name}: {hint}")


def encode_system(A: Any, b: Vector, options: dict[str, Any]) -> tuple[list[Buffer], str]:
    """A system as a form with files, and its content type. `A` is compressed."""
    arrays = {"indices": A.indices, "indptr": A.indptr, "data": A.data}
    matrix = npz(arrays | {"format": np.array(A.format.encode()), "shape": np.array(A.shape)})
    boundary = uuid.uuid4().hex
    parts: dict[str, list[Buffer]] = {"matrix": matrix, "vector": npy(b), "options": [json.dumps(options).encode()]}
    body: list[Buffer] = []
    for name, content in parts.items():
        body.append(f'--{boundary}\r\ncontent-disposition: form-data; name="{name}"\r\n\r\n'.encode())
        body += [*content, b"\r\n"]
    return [*body, f"--{boundary}--\r\n".encode()], f"multipart/form-data; boundary={boundary}"


def solve_once(server: Client, A: Any, b: Vector, options: dict[str, Any]) -> Solution:
    """Has a server solve a checked system."""
    # Frames tell how it goes; x comes faster in binary.
    stream_options = {"include_solution": False, "max_x_partial_entries": 0}
    if server.address().key:
        stream_options["linger_ms"] = LINGER_MS
    body, content_type = encode_system(A, b, stream_options | options)

    def attempt() -> Solution:
        response = server.request("POST", "solve-stream", body, content_type, "application/x-ndjson")
        try:
            # Ctrl-C passes here, too. When its listener has gone, the server ends the solve.
            summary = _SolveSummary(_frames(server, response))
        except BaseException:
            server.close_connection()
            raise
        try:
            return summary.solution(server)
        except SessionGone as error:
            raise ConnectionLost("the solution was forgotten before it was read") from error

    return server.retry(attempt)


def _frames(server: Client, response: Response) -> Iterator[dict[str, Any]]:
    """The frames of a solve. If its token ends on the way, they go on with the next."""
    while True:
        for line in response.lines():
            frame = json.loads(line)
            if frame["type"] == "end" and frame["reason"] == "access_ended":
                break
            yield frame
        else:
            return
        target = f"sessions/{frame['session_id']}/stream?include_solution=false&from_sequence={frame['sequence'] + 1}"
        response = server.retry(partial(server.request, "GET", target, accept="application/x-ndjson"))


class _SolveSummary:
    """What the frames of a solve say of its course."""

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
        """Fetches what the solve came to.

        Raises
        ------
        SolveError
            That solves nothing.
        """
        if self.end is None:
            raise ConnectionLost("the stream of the solve broke off")
        reason, session = self.end["reason"], self.end["session_id"]
        if reason in ("draining", "expired", "deleted", "lost"):
            raise ConnectionLost(f"the server ended the solve: {self.end['detail']}")
        x = server.request("GET", f"sessions/{session}/solution", accept="application/octet-stream").read_floats()
        if reason != "converged":
            problem = {"type": reason, "hint": LIMIT_HINTS.get(reason), **self.problem}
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


LIMIT_HINTS = {"max_iterations": "raise max_iterations", "time_budget": "raise time_budget"}
"""Where the caller has set the limit."""


def parse_undetermined(state: dict[str, Any]) -> tuple[Undetermined, ...]:
    """What a solution that a server describes leaves open."""
    parts = state.get("undetermined", ())
    return tuple(Undetermined(**{**part, "unknowns": tuple(part["unknowns"])}) for part in parts)


def solution_warnings(state: dict[str, Any]) -> list[str]:
    """What one should know before one relies on a solution that a server describes."""
    undetermined = parse_undetermined(state)
    messages = [_non_uniqueness_warning(undetermined)] if undetermined else []
    return messages + ([state["accuracy_warning"]] if "accuracy_warning" in state else [])


def _non_uniqueness_warning(undetermined: Sequence[Undetermined]) -> str:
    part = undetermined[0]
    added = {"constant": "a constant", "arbitrary": "arbitrary"}.get(part.freedom, "multiples of one vector")
    names = ", ".join(f"x[{unknown}]" for unknown in part.unknowns[:5])
    more = f" and {part.count - 5:,} more" if part.count > 5 else ""
    other_parts = f"; {len(undetermined) - 1} more such parts" if len(undetermined) > 1 else ""
    return f"A is singular and this is one of many solutions: {added} may be added to {names}{more}{other_parts}"
