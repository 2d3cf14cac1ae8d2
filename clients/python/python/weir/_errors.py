"""Exception classes, and their construction from the server's problem documents (RFC 9457)."""

from __future__ import annotations

import json
import re
import sys
import warnings
from pathlib import Path
from typing import Any, TypedDict

import numpy as np

ARGUMENT_NAMES = {
    "max_memory_bytes": "max_memory",
    "time_budget_ms": "time_budget",
    "options/session_id": "name",
    "cost_aggregation": "aggregation",
    "swarm_enabled": "certified",
    "options/": "",
}
"""The options of the solver and the server, and the arguments of this package that set them."""


def _with_argument_names(message: str) -> str:
    """Replace the names of options in a message with those of the arguments."""
    if "time_budget_ms" in message:  # The search would take a tenth of the time of a small singular solve.
        message = re.sub(
            r"(?<=time_budget_ms: expected )an integer from 1 to (\d+), found (\d+)",
            lambda match: f"at most {int(match[1]) / 1e3:g} seconds, found {int(match[2]) / 1e3:g}",
            message,
        )
    for option, argument in ARGUMENT_NAMES.items():
        message = message.replace(option, argument)
    return message


class WeirError(Exception):
    """Base class of weir's exceptions.

    Attributes
    ----------
    reason : str
        Machine-readable error code, such as ``"invalid_system"``. It is the code of the HTTP API, with underscores
        instead of hyphens. A few codes, such as ``"time_budget"``, have no HTTP equivalent.
    hint : str or None
        A suggested fix, if one is known.
    """

    def __init__(self, message: str, reason: str = "", hint: str | None = None) -> None:
        message = _with_argument_names(message)
        hint = hint and _with_argument_names(hint)
        super().__init__(message, reason, hint)
        self.reason = reason
        self.hint = hint

    def __str__(self) -> str:
        message = str(self.args[0])
        return f"{message}\nHint: {self.hint}" if self.hint and self.hint not in message else message


class InvalidSystem(WeirError, ValueError):
    """`A`, `b` or an update is invalid, for example because of a wrong shape or a non-finite entry."""


class InvalidOption(WeirError, ValueError):
    """An option has an invalid value."""


class UnknownName(WeirError, KeyError):
    """There is no unknown, edge, output or case with this label or name.

    Attributes
    ----------
    closest : str or None
        The most similar name that exists, if any is similar.
    """

    closest: str | None = None


class SolveError(WeirError, np.linalg.LinAlgError):
    """The system has no solution, or the solver failed to find one.

    Attributes
    ----------
    x : ndarray or None
        The best approximation found, if any. It does not solve the system.
    """

    x: np.ndarray[Any, Any] | None = None


class SingularMatrix(SolveError, RuntimeError):
    """The matrix is singular. :func:`splu` raises it if SciPy would raise ``RuntimeError``."""


class NotPositiveDefinite(SolveError):
    """The matrix of :func:`cholesky` is indefinite, or singular to working precision.

    Attributes
    ----------
    row : int
        The row of `A` whose pivot is at fault. It depends on the ordering.
    """

    row: int


class InvalidCertificate(WeirError, ValueError):
    """A certificate does not prove that its `x` solves the system within the tolerance."""


class ServerError(WeirError, ConnectionError):
    """The server is unreachable, or rejected the request."""


class Closed(WeirError, ValueError):
    """The live system has been closed."""


class SessionExists(WeirError):
    """The name belongs to a session that was created with a different system or different options."""


class SessionNotFound(WeirError, LookupError):
    """The server has no live session with this name or ID."""


class SessionEnded(WeirError):
    """The session of a live system has ended, so it has no current solution and accepts no updates.

    Its `reason` is the server's end reason, such as ``"deleted"``, ``"idle"`` or ``"expired"``. It is
    ``"unknown_session"`` if the server no longer has a record of the session.
    """


class UpdateLost(ServerError):
    """Acknowledged updates were lost in a restart or failover, and could not be replayed.

    The system remains usable. The call that raised this error has not sent its own update.
    """


class RequestRejected(ServerError):
    """The server rejected the request, and would also reject a retry."""


class ServerBusy(ServerError):
    """The server is temporarily overloaded or unavailable."""

    retry_after: float = 0.1


class QuotaExceeded(ServerError):
    """The rate limit of the API key or IP address was exceeded, and does not reset within the retry timeout.

    Attributes
    ----------
    retry_after : float
        Seconds until the request can be retried.
    """

    retry_after: float = 1.0


class AuthenticationError(ServerError):
    """The server requires authentication, and the API key or token is missing or invalid."""


class PermissionDenied(ServerError):
    """The API key or token lacks a permission that the operation requires, or the agent may not report.

    Attributes
    ----------
    required_permission : str or None
        The missing permission: ``"read"``, ``"report"``, ``"change"``, ``"solve"``, ``"metrics"`` or ``"admin"``.
    """

    required_permission: str | None = None


class SessionGone(ServerError):
    """The session is not running on the server. The client tries to recover until its retry timeout."""


class VersionLost(ServerError):
    """A version was lost in a restart or failover. The client tries to recover until its retry timeout."""


class WeirWarning(UserWarning):
    """Warning about a system or its solution, such as low accuracy or a solution that is not unique."""


class _Problem(TypedDict):
    type: str
    category: str
    detail: str


class Problem(_Problem, total=False):
    """The fields of a problem document that the client reads."""

    title: str
    hint: str | None
    closest: str
    required_permission: str
    retry_after_s: float


ERRORS_BY_CATEGORY: dict[str, type[WeirError]] = {
    "invalid_data": InvalidSystem,
    "invalid_option": InvalidOption,
    "unknown_name": UnknownName,
    "unsolvable": SolveError,
    "unauthenticated": AuthenticationError,
    "forbidden": PermissionDenied,
    "session_not_found": SessionGone,
    "session_ended": SessionGone,
    "session_exists": SessionExists,
    "update_lost": VersionLost,
    "unavailable": ServerBusy,
    "rate_limited": QuotaExceeded,
    "capacity": ServerBusy,
}
"""Exception classes for the `category` of a problem. Any other is a :class:`RequestRejected`."""

ERRORS_BY_STATUS = {
    401: AuthenticationError,
    403: PermissionDenied,
    429: QuotaExceeded,
    502: ServerBusy,
    503: ServerBusy,
    504: ServerBusy,
}
"""Exception classes for responses without a problem document, such as those of a proxy."""


def error_from_response(status: int, body: bytes) -> WeirError:
    """Return the exception for an unsuccessful response."""
    try:
        problem = json.loads(body)
        detail = str(problem["detail"])
    except (ValueError, TypeError, KeyError):
        text = body[:200].decode("utf-8", "replace").strip()
        return ERRORS_BY_STATUS.get(status, ServerError)(f"the server returned status {status}: {text}")
    return error_from_problem(problem, detail)


def error_from_problem(problem: Problem, detail: str) -> WeirError:
    """Return the exception for a problem document."""
    reason = str(problem.get("type", "")).rpartition("/")[2].replace("-", "_")
    category = problem.get("category", "")
    never_fits = category == "capacity" and "retry_after_s" not in problem
    error_class = RequestRejected if never_fits else ERRORS_BY_CATEGORY.get(category, RequestRejected)

    if error_class is AuthenticationError and "title" in problem:
        detail = f"{problem['title']}: {detail}"
    error = error_class(detail, reason, problem.get("hint"))

    if isinstance(error, UnknownName):
        error.closest = problem.get("closest")
    if isinstance(error, PermissionDenied):
        error.required_permission = problem.get("required_permission")
    if isinstance(error, ServerBusy | QuotaExceeded):
        error.retry_after = float(problem.get("retry_after_s", error.retry_after))
    return error


END_CAUSES = {
    "unknown_session": "it was deleted, or the server has lost or purged it",
    "session_ended": "the reason is in its status, which needs the read permission",
    "deleted": "it was deleted",
    "idle": "it reached the server's idle timeout",
    "expired": "it reached the server's maximum session duration",
    "time_budget": "it used up its time budget",
    "subscriber_disconnected": "the stream that created it was closed",
}


def ended_error(name: str, reason: str) -> SessionEnded:
    """Return the exception for a live session that has ended."""
    cause = END_CAUSES.get(reason, f"it failed with the reason {reason}")
    hint = "create it again; a session from server.live(A, b, name=...) stays until it is deleted"
    return SessionEnded(f"session {name!r} has ended: {cause}", reason, hint)


def network_replacement_error() -> InvalidSystem:
    """Return the exception for a replacement, which would discard labels, edges, inputs and outputs."""
    detail = "a system with labels, edges, inputs or outputs cannot be replaced as a whole"
    return InvalidSystem(detail, "invalid_system", "open a new system, or change this one in smaller updates")


def warn(message: str, category: type[Warning] = WeirWarning) -> None:
    """Issue a warning that is attributed to the first caller outside this package."""
    package = str(Path(__file__).parent)
    level = 1
    frame = sys._getframe()
    while frame.f_back and frame.f_code.co_filename.startswith(package):
        frame = frame.f_back
        level += 1
    warnings.warn(message, category, stacklevel=level)
