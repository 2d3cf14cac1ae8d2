"""Run a Python program with weir in place of SciPy's spsolve, splu and factorized."""

import argparse
import builtins
import os
import pkgutil
import runpy
import sys
from pathlib import Path
from types import ModuleType

from weir._patch import patch_scipy


def main() -> None:
    usage = "%(prog)s [--report] [--check] (SCRIPT | -m MODULE) [ARGUMENT ...]"
    parser = argparse.ArgumentParser("python -m weir", usage, __doc__, "WEIR_CACHE=0 turns off the reuse of factors.")
    parser.add_argument("--report", action="store_true", help="print the calls, their time and what was reused")
    parser.add_argument("--check", action="store_true", help="also run SciPy, and report differences and the speedup")
    parser.add_argument("-m", action="store_true", help="run a module instead of a script, as python -m does")
    start = next((k for k, word in enumerate(sys.argv) if k and not word.startswith("-")), len(sys.argv))
    options, sys.argv[:] = parser.parse_args(sys.argv[1:start]), sys.argv[start:]
    if not sys.argv:
        parser.error("expected a script, or -m and a module")
    target = sys.argv[0]
    if not options.m and not os.path.exists(target):
        parser.error(f"cannot open {target}: no such file")
    patch_scipy(report=options.report or options.check, check=options.check)
    # The public functions of runpy remove this module again, although threads and exit handlers still pickle from it.
    variables = vars(module := ModuleType("__main__"))
    variables["__builtins__"], sys.modules["__main__"] = builtins, module
    run_module = runpy._run_module_as_main  # type: ignore[attr-defined]
    if options.m:
        run_module(target)
    elif pkgutil.get_importer(target):  # A directory or a zip file.
        sys.path.insert(0, target)
        run_module("__main__", alter_argv=False)
    else:
        if not (sys.flags.isolated or getattr(sys.flags, "safe_path", False)):
            sys.path[0] = os.path.dirname(os.path.realpath(target))
        variables["__file__"] = os.path.abspath(target)
        exec(compile(Path(target).read_bytes(), variables["__file__"], "exec"), variables)


if __name__ == "__main__":
    main()
