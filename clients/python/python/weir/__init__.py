"""Large sparse systems ``A x = b``: solved, told how well, and kept solved while ``A`` and ``b`` change.

===============  =============================================================================================
``solve``        solves once, and tells residual, error bound, method and why
``live``         keeps a system solved while its numbers change
``spsolve``      stands in for that of ``scipy.sparse.linalg``
``factorized``   the same
``connect``      uses a server that runs, in place of one of this process alone; its ``attach`` joins a live system
``weir.aio``     ``solve`` and ``live`` for ``asyncio``
===============  =============================================================================================

The work is done by a server, ``weir``, which comes with this package. It starts with the first system and ends with the
process. Environment variables say otherwise:

- ``WEIR_URL`` and ``WEIR_KEY`` name a server that runs, and the key or token that it wants.
- ``WEIR_BINARY`` names another program to start. Its own variables, such as ``WEIR_MAX_MEMORY``, reach it.
"""

from weir._api import live, solve
from weir._attached import Attached
from weir._errors import (
    AuthenticationError,
    Closed,
    InvalidOption,
    InvalidSystem,
    PermissionDenied,
    QuotaExceeded,
    ServerError,
    SolveError,
    UpdateConflict,
    WeirError,
    WeirWarning,
)
from weir._live import Entries, Live, Verification
from weir._scipy import factorized, spsolve
from weir._server import Server, connect
from weir._solve import Solution, Undetermined
from weir._states import State

__all__ = [
    "Attached",
    "AuthenticationError",
    "Closed",
    "Entries",
    "InvalidOption",
    "InvalidSystem",
    "Live",
    "PermissionDenied",
    "QuotaExceeded",
    "Server",
    "ServerError",
    "Solution",
    "SolveError",
    "State",
    "Undetermined",
    "UpdateConflict",
    "Verification",
    "WeirError",
    "WeirWarning",
    "connect",
    "factorized",
    "live",
    "solve",
    "spsolve",
]
