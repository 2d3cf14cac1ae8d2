"""What can go wrong, as exceptions, and how they are made of the problem documents (RFC 9457) of a server."""

from __future__ import annotations

import json
import sys
import warnings
from pathlib import Path
from typing import Any

import numpy as np


class WeirError(Exception):
    """Every error of weir.

    Attributes
    ----------
    reason : str
        What kind of problem it is, in one word for programs, such as ``"singular"``. ``/problems/singular`` on a server
        explains it.
    hint : str or None
        What would work instead, where there is something.
    """

    def __init__(self, message: str, reason: str = "", hint: str | None = None) -> None:
        super().__init__(message, reason, hint)
        self.reason = reason
        self.hint = hint

    def __str__(self) -> str:
        message = str(self.args[0])
        return f"{message}\nWay out: {self.hint}" if self.hint else message


class InvalidSystem(WeirError, ValueError):
    """The arrays are no system of linear equations that weir can take."""


class InvalidOption(WeirError, ValueError):
    """An option has a value that it cannot have."""


class SolveError(WeirError, np.linalg.LinAlgError):
    """The system was not solved.

    Attributes
    ----------
    x : numpy.ndarray or None
        The best that was found, where there is something. It does not solve the system.
    """

    x: np.ndarray[Any, np.dtype[np.float64]] | None = None


class ServerError(WeirError, ConnectionError):
    """The server cannot be reached, cannot be started, or refuses to work."""


class Closed(WeirError, ValueError):
    """The live system was closed."""


class UpdateConflict(WeirError):
    """Somebody else has changed the live system, so its numbers are not known here."""


class Busy(ServerError):
    """The server has no room at the moment."""

    retry_after: float = 0.1


class QuotaExceeded(ServerError):
    """The key or the address has asked the server as often as it may, and no more patience is left to wait.

    Attributes
    ----------
    retry_after : float
        Seconds until it may ask again.
    """

    retry_after: float = 1.0


class AuthenticationError(ServerError):
    """The server wants a key or token, and was shown none or one that is not valid."""


class PermissionDenied(ServerError):
    """The key or token does not allow this.

    Attributes
    ----------
    needs : str or None
        What it would have to allow: ``"read"``, ``"change"``, ``"solve"``, ``"metrics"`` or ``"admin"``.
    """

    required_permission: str | None = None


class SessionGone(ServerError):
    """The server does not know the session any more, or has ended it."""


class UpdateLost(ServerError):
    """An acknowledged update was lost in a restart or failover."""


class Ended(ServerError):
    """The system of somebody else has ended."""


class WeirWarning(UserWarning):
    """Something about a system or its solution that one should know."""


OF_SYSTEM = {"invalid_system", "invalid_costs", "malformed_body", "body_too_large"}
OF_OPTIONS = {"invalid_request", "invalid_query"}
OF_SOLVE = {
    "unsolved",
    "unsuitable_method",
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
"""Why a solve can end without a solution."""


OF_STATUS = {401: AuthenticationError, 403: PermissionDenied, 429: QuotaExceeded, 502: Busy, 503: Busy, 504: Busy}
"""What a status means where somebody before the server has answered."""


def error_of(status: int, body: bytes | bytearray) -> WeirError:
    """The exception for an answer that is no success."""
    try:
        problem = json.loads(body)
        detail = str(problem["detail"])
    except (ValueError, TypeError, KeyError):
        said = body[:200].decode("utf-8", "replace").strip()
        return OF_STATUS.get(status, ServerError)(f"the server answered with status {status}: {said}")
    return error_of_problem(problem, detail)


def error_of_problem(problem: dict[str, Any], detail: str) -> WeirError:
    """The exception for a problem document."""
    reason = str(problem.get("type", "")).rpartition("/")[2].replace("-", "_")
    kinds: list[tuple[set[str], type[WeirError]]] = [
        (OF_SYSTEM, InvalidSystem),
        (OF_OPTIONS, InvalidOption),
        (OF_SOLVE, SolveError),
        ({"unknown_session", "session_ended"}, SessionGone),
        ({"update_lost"}, UpdateLost),
        ({"version_not_reached"}, Busy),
        ({"stale_costs"}, UpdateConflict),
        ({"authentication_required", "invalid_credentials"}, AuthenticationError),
        ({"insufficient_permissions"}, PermissionDenied),
        ({"quota_exceeded"}, QuotaExceeded),
    ]
    kind = next((kind for reasons, kind in kinds if reason in reasons), ServerError)
    never_fits = reason == "insufficient_memory" and "retry_after_s" not in problem
    if kind is ServerError and problem.get("status") in (429, 503) and not never_fits:
        kind = Busy
    if kind is AuthenticationError and "title" in problem:
        detail = f"{problem['title']}: {detail}"
    error = kind(detail, reason, problem.get("hint"))
    if isinstance(error, PermissionDenied):
        error.required_permission = problem.get("required_permission")
    if isinstance(error, Busy | QuotaExceeded):
        error.retry_after = float(problem.get("retry_after_s", error.retry_after))
    return error


def warn(message: str) -> None:
    """Warns at the line outside of this package that led here."""
    package, level = str(Path(__file__).parent), 1
    frame = sys._getframe()
    while frame.f_back and frame.f_code.co_filename.startswith(package):
        frame, level = frame.f_back, level + 1
    warnings.warn(message, WeirWarning, stacklevel=level)
