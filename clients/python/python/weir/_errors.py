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


class ServerBusy(ServerError):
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


class AttachedSessionEnded(ServerError):
    """The system of somebody else has ended."""


class WeirWarning(UserWarning):
    """Something about a system or its solution that one should know."""


SYSTEM_REASONS = {"invalid_system", "invalid_costs", "malformed_body", "body_too_large"}
OPTION_REASONS = {"invalid_request", "invalid_query"}
SOLVE_REASONS = {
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


ERRORS_BY_STATUS = {
    401: AuthenticationError,
    403: PermissionDenied,
    429: QuotaExceeded,
    502: ServerBusy,
    503: ServerBusy,
    504: ServerBusy,
}
"""What a status means where somebody before the server has answered."""


def error_from_response(status: int, body: bytes | bytearray) -> WeirError:
    """The exception for an answer that is no success."""
    try:
        problem = json.loads(body)
        detail = str(problem["detail"])
    except (ValueError, TypeError, KeyError):
        text = body[:200].decode("utf-8", "replace").strip()
        return ERRORS_BY_STATUS.get(status, ServerError)(f"the server answered with status {status}: {text}")
    return error_from_problem(problem, detail)


def error_from_problem(problem: dict[str, Any], detail: str) -> WeirError:
    """The exception for a problem document."""
    reason = str(problem.get("type", "")).rpartition("/")[2].replace("-", "_")
    classes: list[tuple[set[str], type[WeirError]]] = [
        (SYSTEM_REASONS, InvalidSystem),
        (OPTION_REASONS, InvalidOption),
        (SOLVE_REASONS, SolveError),
        ({"unknown_session", "session_ended"}, SessionGone),
        ({"update_lost"}, UpdateLost),
        ({"version_not_reached"}, ServerBusy),
        ({"stale_costs"}, UpdateConflict),
        ({"authentication_required", "invalid_credentials"}, AuthenticationError),
        ({"insufficient_permissions"}, PermissionDenied),
        ({"quota_exceeded"}, QuotaExceeded),
    ]
    error_class = next((error_class for reasons, error_class in classes if reason in reasons), ServerError)
    never_fits = reason == "insufficient_memory" and "retry_after_s" not in problem
    if error_class is ServerError and problem.get("status") in (429, 503) and not never_fits:
        error_class = ServerBusy
    if error_class is AuthenticationError and "title" in problem:
        detail = f"{problem['title']}: {detail}"
    error = error_class(detail, reason, problem.get("hint"))
    if isinstance(error, PermissionDenied):
        error.required_permission = problem.get("required_permission")
    if isinstance(error, ServerBusy | QuotaExceeded):
        error.retry_after = float(problem.get("retry_after_s", error.retry_after))
    return error


def warn(message: str) -> None:
    """Warns at the line outside of this package that led here."""
    package, level = str(Path(__file__).parent), 1
    frame = sys._getframe()
    while frame.f_back and frame.f_code.co_filename.startswith(package):
        frame, level = frame.f_back, level + 1
    warnings.warn(message, WeirWarning, stacklevel=level)
