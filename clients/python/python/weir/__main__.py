"""Run a Python program and its worker processes with weir in place of SciPy's sparse direct solvers."""

from __future__ import annotations

import argparse
import atexit
import builtins
import json
import os
import pkgutil
import runpy
import sys
from time import perf_counter
from types import ModuleType

from weir._patch.startup import sitecustomize


def main() -> None:
    options = parse_arguments()
    hook = prepare_hook(options)
    # `weir/__init__.py` has skipped its imports for this command. The next import runs it in full.
    for name in [name for name in sys.modules if name.partition(".")[0] == "weir"]:
        del sys.modules[name]
    hook.install()
    run_program(options)


def parse_arguments() -> argparse.Namespace:
    """Return the options of the command, and leave the program and its arguments in ``sys.argv``."""
    usage = "%(prog)s [--report] [--check] [--iterative] (SCRIPT | -m MODULE | -c CODE) [ARGUMENT ...]"
    parser = argparse.ArgumentParser("python -m weir", usage, __doc__, "WEIR_CACHE=0 turns off the reuse of factors.")
    parser.add_argument("--report", action="store_true", help="print the calls, what was reused, and what to try")
    parser.add_argument("--check", action="store_true", help="also run SciPy, and report differences and the speedup")
    parser.add_argument("--iterative", action="store_true", help="let cg, bicgstab, gmres and minres use a factor")
    parser.add_argument("-m", action="store_true", help="run a module instead of a script, as python -m does")
    parser.add_argument("-c", action="store_true", help="run a string of code instead of a script, as python -c does")
    start = 1
    while start < len(sys.argv) and sys.argv[start].startswith("-") and sys.argv[start - 1] not in ("-m", "-c"):
        start += 1
    options = parser.parse_args(sys.argv[1:start])
    del sys.argv[:start]
    if not sys.argv:
        parser.error("expected a script, -m and a module, or -c and code")
    if not (options.m or options.c or os.path.exists(sys.argv[0])):
        parser.error(f"cannot open {sys.argv[0]}: no such file")
    return options


def prepare_hook(options: argparse.Namespace) -> sitecustomize.Hook:
    """Prepare the environment for the descendants of this process, and return the hook for this one."""
    journals = None
    if options.report or options.check:
        import tempfile

        journals = tempfile.mkdtemp(prefix="weir-")
    settings = {
        "prefix": os.path.realpath(sys.prefix),
        "check": options.check,
        "iterative": options.iterative,
        "journals": journals,
        "command_pid": os.getpid(),
    }
    os.environ[sitecustomize.VARIABLE] = json.dumps(settings)
    folders = os.path.dirname(os.path.abspath(sitecustomize.__file__)), os.environ.get("PYTHONPATH")
    os.environ["PYTHONPATH"] = os.pathsep.join(filter(None, folders))
    if sys.flags.ignore_environment or sys.flags.no_site:
        print("weir: with -E, -I or -S, only forked worker processes are patched", file=sys.stderr)
    hook = sitecustomize.Hook(os.environ[sitecustomize.VARIABLE])
    if journals:
        report_at_exit(hook, journals)
    return hook


def report_at_exit(hook: sitecustomize.Hook, journals: str) -> None:
    import shutil

    from weir._patch.journal import read_journals
    from weir._patch.report import merge, render

    start = perf_counter()
    command_pid = os.getpid()

    def report() -> None:
        if os.getpid() != command_pid:
            return
        own = list(hook.patch.sites.values()) if hook.patch else []
        elapsed = perf_counter() - start - sum(site.scipy_seconds for site in own)
        workers = read_journals(journals)
        shutil.rmtree(journals, ignore_errors=True)
        sites = merge(site for process in (own, *workers) for site in process)
        print(render(sites, elapsed, len(workers)), file=sys.stderr)

    atexit.register(report)


def run_program(options: argparse.Namespace) -> None:
    # The public functions of runpy remove this module again, although threads and exit handlers still pickle from it.
    module = sys.modules["__main__"] = ModuleType("__main__")
    variables = vars(module)
    variables["__builtins__"] = builtins
    run_module = runpy._run_module_as_main  # type: ignore[attr-defined]
    has_first_folder = not (sys.flags.isolated or getattr(sys.flags, "safe_path", False))
    target = sys.argv[0]
    if options.m:
        run_module(target)
    elif options.c:
        sys.argv[0] = "-c"
        if has_first_folder:
            sys.path[0] = ""
        exec(compile(target, "<string>", "exec", dont_inherit=True), variables)
    elif pkgutil.get_importer(target):  # A directory or a zip file.
        sys.path.insert(0, target)
        run_module("__main__", alter_argv=False)
    else:
        if has_first_folder:
            sys.path[0] = os.path.dirname(os.path.realpath(target))
        variables["__file__"] = os.path.abspath(target)
        variables["__cached__"] = None
        with open(target, "rb") as script:
            code = compile(script.read(), variables["__file__"], "exec", dont_inherit=True)
        exec(code, variables)


if __name__ == "__main__":
    main()
