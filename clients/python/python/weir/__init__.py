"""weir keeps ``A x = b`` solved by reusing its work, in three ways.

1. In your unchanged program: ``python -m weir simulation.py`` or ``patch_scipy()`` replaces SciPy's sparse direct
   solvers. You can also call the replacements ``spsolve``, ``splu`` and ``factorized`` directly.
2. As a live system in your code: ``live(A, b)`` takes changes of ``A`` and ``b``, and updates the solution.
   ``network``, ``from_networkx``, ``from_pandapower`` and ``pagerank`` do so for graphs and power grids.
3. Shared on a streaming server: run ``weir serve``, and open live systems there with ``connect(url)``.

``solve`` solves one system and reports its accuracy, and ``solve_batch`` solves many with one sparsity pattern.
``cholesky`` and ``slogdet`` compute Cholesky factors and log-determinants.

===============  ===============================================================
``weir.errors``  The exceptions and the warning.
``weir.config``  The cache of factorizations, and the number of threads.
``weir.grids``   Power grids.
``weir.server``  The client of a shared server.
``weir.types``   The types of results and options.
``weir.aio``     ``solve``, ``live``, ``network`` and ``connect`` for asyncio.
``weir.jax``     Differentiable ``spsolve`` and ``logdet`` for JAX.
``weir.torch``   The same for PyTorch.
===============  ===============================================================

Without a server, the computation runs in this process. It releases the GIL, and Ctrl-C interrupts it.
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

    from weir import config as config
    from weir import errors as errors
    from weir import grids as grids
    from weir import server as server
    from weir import types as types
    from weir._adapters import from_networkx
    from weir._api import live, network, solve
    from weir._errors import SingularMatrix, WeirError, WeirWarning
    from weir._factorization.batch import solve_batch
    from weir._factorization.cholesky import Cholesky, cholesky
    from weir._factorization.drop_ins import Factorization, factorized, slogdet, splu, spsolve
    from weir._grid.opening import from_pandapower
    from weir._live.inputs import Input
    from weir._live.outputs import Edge, Output, Watch
    from weir._live.system import Live
    from weir._live.what_if import Case
    from weir._native import __version__ as __version__
    from weir._pagerank import pagerank
    from weir._patch.magics import load_ipython_extension as load_ipython_extension
    from weir._patch.magics import unload_ipython_extension as unload_ipython_extension
    from weir._patch.patch import patch_scipy
    from weir._remote.server import connect
    from weir._solve import Solution

__all__ = [
    "patch_scipy",
    "spsolve",
    "splu",
    "factorized",
    "cholesky",
    "slogdet",
    "solve_batch",
    "solve",
    "live",
    "network",
    "pagerank",
    "from_networkx",
    "from_pandapower",
    "connect",
    "Live",
    "Solution",
    "Factorization",
    "Cholesky",
    "Case",
    "Edge",
    "Input",
    "Output",
    "Watch",
    "WeirError",
    "SingularMatrix",
    "WeirWarning",
]

# A type checker would accept any attribute of a module that has `__getattr__`.
if not _typing.TYPE_CHECKING:

    def __getattr__(name):
        """Import a submodule on first use, because its dependency is optional or slow to load."""
        if name in ("aio", "jax", "torch"):
            return _importlib.import_module(f"weir.{name}")
        raise AttributeError(f"module 'weir' has no attribute {name!r}")
