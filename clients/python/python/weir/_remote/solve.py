"""A single solve on a server: its request, its stream of frames and its result."""

from __future__ import annotations

import json
import math
import uuid
from collections.abc import Iterable, Iterator
from functools import partial
from typing import TYPE_CHECKING

from weir._arrays import CompressedMatrix, Vector
from weir._errors import Problem, SessionGone, SolveError, error_from_problem
from weir._remote.client import Client
from weir._remote.http import ConnectionLost
from weir._remote.messages import EndFrame, Frame, MethodInUse, SolutionResponse
from weir._remote.npy import npy, npz, sparse_arrays
from weir._solve import LIMIT_HINTS, Options, Solution, Undetermined, accuracy_warnings

if TYPE_CHECKING:
    from weir._remote.connection import Response

LINGER_MS = 5_000
"""How long a solve continues after its token has expired, so that the client can reconnect with a new one."""


def encode_system(A: CompressedMatrix, b: Vector, x0: Vector | None, options: Options) -> tuple[list[bytes], str]:
    """Encode a system as a multipart form, and return the body and its content type. `A` must be CSR or CSC."""
    matrix = npz(sparse_arrays(A))
    boundary = uuid.uuid4().hex
    parts = {"matrix": matrix, "vector": npy(b), "options": json.dumps(options).encode()}
    if x0 is not None:
        parts["initial_guess"] = npy(x0)
    body: list[bytes] = []
    for name, content in parts.items():
        body.append(f'--{boundary}\r\ncontent-disposition: form-data; name="{name}"\r\n\r\n'.encode())
        body += [content, b"\r\n"]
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


def solve_once(server: Client, A: CompressedMatrix, b: Vector, x0: Vector | None, options: Options) -> Solution:
    """Solve a validated system on `server`."""
    # The stream only reports progress. Fetching x separately in binary is faster.
    stream_options: Options = {"follow": "progress"}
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


def _frames(server: Client, response: Response) -> Iterator[Frame]:
    """Yield the frames of a solve. If the token expires, resume the stream with a new one."""
    while True:
        for line in response.lines():
            frame: Frame = json.loads(line)
            if frame["type"] == "end" and frame["reason"] == "access_ended":
                break
            yield frame
        else:
            return
        target = f"sessions/{frame['session_id']}/stream?follow=progress&from_sequence={frame['sequence'] + 1}"
        response = server.retry(partial(server.request, "GET", target, accept="application/x-ndjson"))


class _SolveSummary:
    """The method, warnings and outcome of a solve, collected from its frames."""

    def __init__(self, frames: Iterable[Frame]) -> None:
        self.end: EndFrame | None = None
        self.problem: Problem | None = None
        self.method = self.preconditioner = ""
        self.reasons: list[str] = []
        self.warnings: list[str] = []

        for frame in frames:
            match frame["type"]:
                case "session_opened":
                    self._record_method(frame)
                    self.reasons += frame["reasons"]
                    self.warnings += [f"{warning['pointer']}: {warning['detail']}" for warning in frame["warnings"]]
                case "prepared":
                    self._record_method(frame)
                case "correction":
                    self._record_method(frame["effect"])
                case "method_changed":
                    self.method = frame["to"]
                    self.preconditioner = frame["preconditioner"]
                    self.reasons.append(frame["reason"])
                case "error":
                    self.problem = frame["problem"]
                case "end":
                    self.end = frame

    def _record_method(self, in_use: MethodInUse) -> None:
        self.method = in_use["method"]
        self.preconditioner = in_use["preconditioner"]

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

        target = f"sessions/{session}/solution?settled=0"
        x = server.request("GET", target, accept="application/octet-stream").read_floats()
        if reason != "converged":
            # A solve that fails sends its problem only if that has a hint.
            category = "unsolvable" if reason in _FAILED_SOLVES else "rejected"
            detail = self.end["detail"]
            problem: Problem = {"type": reason, "category": category, "detail": detail, "hint": LIMIT_HINTS.get(reason)}
            if self.problem is not None:
                problem |= self.problem
            error = error_from_problem(problem, problem["detail"] or detail)
            if isinstance(error, SolveError):
                error.x = x if len(x) else None
            raise error

        state: SolutionResponse = server.request_json("GET", f"sessions/{session}/solution?indices=0")
        bound = state["error_bound"]
        undetermined = parse_undetermined(state)
        self.warnings += accuracy_warnings(undetermined, state.get("accuracy_warning"))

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


def parse_undetermined(state: SolutionResponse) -> tuple[Undetermined, ...]:
    """Parse the undetermined unknowns from the server's solution document."""
    return tuple(
        Undetermined(
            freedom=group["freedom"],
            unknowns=tuple(group["unknowns"]),
            count=group["count"],
            row=group["row"],
            col=group["col"],
            excess=group["excess"],
            labels=tuple(group.get("labels", ())),
        )
        for group in state.get("undetermined", ())
    )
