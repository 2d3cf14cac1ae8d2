"""Solve large sparse linear systems ``A x = b``, with error bounds and incremental updates of ``A`` and ``b``.

===============  ==================================================================================
``solve``        Solve a system once, and report the residual, the error bound and the method used.
``live``         Open a live system, whose solution is updated incrementally.
``network``      Open a live system from edges, with named flows, limits and what-if screening.
``pagerank``     Keep the PageRank of a changing graph current, with a proven error bound.
``patch_scipy``  Make a program that calls SciPy's sparse direct solvers use weir instead.
``spsolve``      Drop-in replacement for ``scipy.sparse.linalg.spsolve``.
``factorized``   Drop-in replacement for ``scipy.sparse.linalg.factorized``.
``splu``         Drop-in replacement for ``scipy.sparse.linalg.splu``.
``cholesky``     Factorize a symmetric positive definite matrix, sample from it, and compute variances.
``slogdet``      Compute the sign and the logarithm of a determinant.
``solve_batch``  Solve many systems with one sparsity pattern.
``connect``      Use a shared server. ``Server.open`` gives access to its named live systems.
``weir.aio``     ``solve``, ``live``, ``network`` and ``connect`` for ``asyncio``.
``weir.jax``     Differentiable ``spsolve`` and ``logdet`` for JAX.
``weir.torch``   The same for PyTorch.
===============  ==================================================================================

The computation runs in this process, without holding the GIL, and Ctrl-C interrupts it. ``connect`` returns a
``Server``, whose methods ``solve`` and ``live`` run it on a server instead.
"""

import importlib as _importlib
import sys as _sys
import typing as _typing

# `python -m weir` imports this package before its program starts. That must not load NumPy, whose settings the program
# may still change. Python sets `argv[0]` to "-m" while it looks for the module.
_IS_COMMAND = getattr(_sys, "argv", [])[:1] == ["-m"] and (
    _sys.orig_argv[-len(_sys.argv) :][:1] in (["weir"], ["-mweir"])
)

if not _IS_COMMAND:
    # Under that command, this import patches SciPy. It comes first, so that the patch finds no module half loaded.
    _importlib.import_module("scipy.sparse.linalg")

    from weir._adapters import from_networkx
    from weir._api import live, network, solve
    from weir._batch import solve_batch
    from weir._cache import CacheInfo, cache_info, clear_cache, set_cache_limit
    from weir._certificates import Certificate
    from weir._cholesky import Cholesky, cholesky
    from weir._directory import SessionInfo
    from weir._errors import (
        AuthenticationError,
        Closed,
        InvalidOption,
        InvalidSystem,
        NotPositiveDefinite,
        PermissionDenied,
        QuotaExceeded,
        ServerError,
        SessionEnded,
        SessionExists,
        SessionNotFound,
        SingularMatrix,
        SolveError,
        UnknownName,
        UpdateLost,
        WeirError,
        WeirWarning,
    )
    from weir._feeds import Feed, FeedCursor, FeedInfo
    from weir._grid.contingency import Contingency
    from weir._grid.grid import Grid, from_pandapower
    from weir._grid.results import LoadingSeries, plot_loadings
    from weir._live import Entries, Live, Subscription, Verification
    from weir._native import __version__ as __version__
    from weir._network import Outputs
    from weir._outputs import Edge, Output, OutputValue, OutputValues, Sensitivities, Watch
    from weir._pagerank import PageRank, TopRanks, pagerank
    from weir._patch.magics import load_ipython_extension as load_ipython_extension
    from weir._patch.magics import unload_ipython_extension as unload_ipython_extension
    from weir._patch.patch import Patch, patch_scipy
    from weir._patch.report import CallSite
    from weir._remote import RemoteLive
    from weir._reports import Aggregation
    from weir._scipy import Factorization, Inertia, factorized, slogdet, splu, spsolve
    from weir._server import Server, connect
    from weir._solve import Method, Preconditioner, Solution, Undetermined
    from weir._states import State
    from weir._threads import get_num_threads, set_num_threads
    from weir._what_if import Case, CaseResult, Island, ViolationCounts, WhatIfResults

__all__ = [
    "Aggregation",
    "AuthenticationError",
    "CacheInfo",
    "CallSite",
    "Case",
    "CaseResult",
    "Certificate",
    "Cholesky",
    "Closed",
    "Contingency",
    "Edge",
    "Entries",
    "Factorization",
    "Feed",
    "FeedCursor",
    "FeedInfo",
    "Grid",
    "Inertia",
    "InvalidOption",
    "InvalidSystem",
    "Island",
    "Live",
    "LoadingSeries",
    "Method",
    "NotPositiveDefinite",
    "Output",
    "OutputValue",
    "OutputValues",
    "Outputs",
    "PageRank",
    "Patch",
    "PermissionDenied",
    "Preconditioner",
    "QuotaExceeded",
    "RemoteLive",
    "Sensitivities",
    "Server",
    "ServerError",
    "SessionEnded",
    "SessionExists",
    "SessionInfo",
    "SessionNotFound",
    "SingularMatrix",
    "Solution",
    "SolveError",
    "State",
    "Subscription",
    "TopRanks",
    "Undetermined",
    "UnknownName",
    "UpdateLost",
    "Verification",
    "ViolationCounts",
    "Watch",
    "WeirError",
    "WeirWarning",
    "WhatIfResults",
    "cache_info",
    "cholesky",
    "clear_cache",
    "connect",
    "factorized",
    "from_networkx",
    "from_pandapower",
    "get_num_threads",
    "live",
    "network",
    "pagerank",
    "patch_scipy",
    "plot_loadings",
    "set_cache_limit",
    "set_num_threads",
    "slogdet",
    "solve",
    "solve_batch",
    "splu",
    "spsolve",
]

# A type checker would accept any attribute of a module that has `__getattr__`.
if not _typing.TYPE_CHECKING:

    def __getattr__(name):
        """Import a submodule on first use, because its dependency is optional or slow to load."""
        if name in ("aio", "jax", "torch"):
            return _importlib.import_module(f"weir.{name}")
        raise AttributeError(f"module 'weir' has no attribute {name!r}")
