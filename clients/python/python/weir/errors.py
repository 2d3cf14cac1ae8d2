"""The exceptions and the warning."""

from weir._errors import (
    AuthenticationError,
    Closed,
    InvalidCertificate,
    InvalidOption,
    InvalidSystem,
    NotPositiveDefinite,
    PermissionDenied,
    QuotaExceeded,
    RequestRejected,
    ServerBusy,
    ServerError,
    SessionEnded,
    SessionExists,
    SessionGone,
    SessionNotFound,
    SingularMatrix,
    SolveError,
    UnknownName,
    UpdateLost,
    VersionLost,
    WeirError,
    WeirWarning,
)
from weir._remote.alarms import AlarmsMissed

__all__ = [
    "WeirError",
    "InvalidSystem",
    "InvalidOption",
    "UnknownName",
    "SolveError",
    "SingularMatrix",
    "NotPositiveDefinite",
    "InvalidCertificate",
    "Closed",
    "ServerError",
    "AuthenticationError",
    "PermissionDenied",
    "QuotaExceeded",
    "RequestRejected",
    "ServerBusy",
    "SessionGone",
    "VersionLost",
    "UpdateLost",
    "SessionExists",
    "SessionNotFound",
    "SessionEnded",
    "AlarmsMissed",
    "WeirWarning",
]

# A traceback shows the name under which a program can catch the exception.
for _name in __all__:
    globals()[_name].__module__ = __name__
