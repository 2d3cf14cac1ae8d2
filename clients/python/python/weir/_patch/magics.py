"""The extension for IPython and Jupyter: ``%load_ext weir``, and the cell magic ``%%weir``."""

from __future__ import annotations

import ast
import functools
import importlib
from typing import Any

from weir._patch.calls import Recorder
from weir._patch.patch import Patch, patch_scipy

OPTIONS = "--check", "--iterative", "--report"
"""The last is the command's, and has no effect."""

_loaded: list[Patch] = []


def load_ipython_extension(shell: Any) -> None:
    """Patch SciPy, and register ``%%weir``. IPython calls this for ``%load_ext weir``."""
    if not _loaded:
        _loaded.append(Patch(Recorder(check=False, iterative=False, has_report=False), report=False))
    magic = functools.update_wrapper(functools.partial(_report_on_cell, shell), _report_on_cell)
    shell.register_magic_function(magic, "cell", "weir")


def unload_ipython_extension(shell: Any) -> None:
    """Undo :func:`load_ipython_extension`. IPython calls this for ``%unload_ext weir``."""
    while _loaded:
        _loaded.pop().undo()
    shell.magics_manager.magics["cell"].pop("weir", None)


def _report_on_cell(shell: Any, line: str, cell: str) -> Any:
    """Run the cell, and display its calls of SciPy's sparse solvers.

    Usage: ``%%weir [--check] [--iterative]``. The options are those of ``weir.patch_scipy``.
    """
    words = line.partition("#")[0].split()
    if unknown := [word for word in words if word not in OPTIONS]:
        usage_error = importlib.import_module("IPython.core.error").UsageError
        raise usage_error(f"unknown option {unknown[0]}; expected --check or --iterative")
    patch = patch_scipy(check="--check" in words, iterative="--iterative" in words)
    try:
        return _run_cell(shell, cell)
    finally:
        patch.undo()
        importlib.import_module("IPython.display").display(patch.report())


def _run_cell(shell: Any, cell: str) -> Any:
    """Run `cell` in the user's namespace, and return the value of its last line. An exception fails the outer cell."""
    # IPython removes the line of the magic, and the blank ones after it.
    skipped = 1 + cell[: len(cell) - len(cell.lstrip())].count("\n")
    source = "\n" * skipped + shell.transform_cell(cell)
    number = len(shell.history_manager.input_hist_raw) - 1
    name = shell.compile.cache(source, number, raw_code=source)
    statements = shell.transform_ast(shell.compile.ast_parse(source, name)).body
    is_silent = not statements or cell.rstrip().endswith(";")
    last = statements.pop() if not is_silent and isinstance(statements[-1], ast.Expr) else None
    namespaces = shell.user_global_ns, shell.user_ns
    exec(shell.compile(ast.Module(statements, []), name, "exec"), *namespaces)
    return last and eval(shell.compile(ast.Expression(last.value), name, "eval"), *namespaces)
