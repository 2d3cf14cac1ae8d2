"""Run a Python program and its worker processes with weir in place of SciPy's sparse direct solvers."""

from __future__ import annotations

import argparse
import builtins
import json
import os
import pkgutil
import runpy
import sys
from importlib.machinery import BuiltinImporter, SourceFileLoader, SourcelessFileLoader
from time import perf_counter
from types import ModuleType
from typing import TYPE_CHECKING, Any, NamedTuple, NoReturn

from weir._patch.startup import _weir_hook

if TYPE_CHECKING:
    from weir._patch.journal import Directory

INTERPRETER_FLAGS = "bBdEiIOPqRsSuv"
"""The letters of Python's options that take no value."""

STDIN = "-"
"""The name of a script that is read from standard input."""

INCOMPLETE = "weir: calls of worker processes may be missing, because their files in TMPDIR were unwritable or damaged"


class CommandLine(NamedTuple):
    """The arguments of the command, by whom they are for."""

    interpreter: list[str]
    own: list[str]
    program: list[str]
    """The script, the module or the code, and its arguments."""


def main() -> None:
    command_line = split_arguments(sys.argv[1:])
    options = parse_options(command_line)
    if command_line.interpreter:
        restart_interpreter(command_line)
    sys.argv[:] = command_line.program

    hook = prepare_hook(options)
    unload_package()
    hook.install()
    run_program(options)


def unload_package() -> None:
    """Let the next import run `weir/__init__.py` in full. For this command it has skipped its imports."""
    loaded = [name for name in sys.modules if name.partition(".")[0] == "weir"]
    for name in loaded:
        del sys.modules[name]


def split_arguments(arguments: list[str]) -> CommandLine:
    """Split the arguments as Python does: letters combine, as in ``-um``, and a value may follow its letter."""
    interpreter: list[str] = []
    own: list[str] = []
    rest = list(arguments)
    while rest and is_option(rest[0]) and not expects_module_or_code(own):
        argument = rest.pop(0)
        option = argument[:2]
        attached = argument[2:]
        if argument == "--":
            break

        if argument in ("-W", "-X", "--check-hash-based-pycs") and rest:
            interpreter += [argument, rest.pop(0)]
        elif option in ("-W", "-X"):
            interpreter.append(argument)
        elif len(option) == 2 and option[1] in INTERPRETER_FLAGS:
            interpreter.append(option)
            if attached:
                rest.insert(0, f"-{attached}")
        elif option in ("-m", "-c"):
            own.append(option)
            if attached:
                rest.insert(0, attached)
        else:
            own.append(argument)
    return CommandLine(interpreter, own, rest)


def is_option(argument: str) -> bool:
    return argument.startswith("-") and argument != STDIN


def expects_module_or_code(options: list[str]) -> bool:
    return options[-1:] in (["-m"], ["-c"])


def parse_options(command_line: CommandLine) -> argparse.Namespace:
    """Return the command's own options. Exit with a usage message if they or the program's name are wrong."""
    usage = (
        "%(prog)s [--report] [--check] [--iterative] [PYTHON OPTION ...] (SCRIPT | -m MODULE | -c CODE) [ARGUMENT ...]"
    )
    parser = argparse.ArgumentParser("python -m weir", usage, __doc__, "WEIR_CACHE=0 turns off the reuse of factors.")
    parser.add_argument("--report", action="store_true", help="print the calls, what was reused, and what to try")
    parser.add_argument("--check", action="store_true", help="also run SciPy, and report differences and the speedup")
    parser.add_argument("--iterative", action="store_true", help="let cg, bicgstab, gmres and minres use a factor")
    parser.add_argument("-m", action="store_true", help="run a module instead of a script, as python -m does")
    parser.add_argument("-c", action="store_true", help="run a string of code instead of a script, as python -c does")
    options = parser.parse_args(command_line.own)

    if not command_line.program:
        parser.error("expected a script, -m and a module, or -c and code")
    target = command_line.program[0]
    is_path = not (options.m or options.c or target == STDIN)
    if is_path and not os.path.exists(target):
        parser.error(f"cannot open {target}: no such file")
    return options


def restart_interpreter(command_line: CommandLine) -> NoReturn:
    """Run the command again with Python's options in front, because they take effect only at startup."""
    launcher = sys.orig_argv[1 : len(sys.orig_argv) - len(sys.argv) + 1]  # It ends with `-m weir`.
    separator = [] if expects_module_or_code(command_line.own) else ["--"]
    command = [sys.executable, *command_line.interpreter, *launcher, *command_line.own, *separator]
    command += command_line.program

    if sys.platform == "win32":  # There, `execv` would let the caller continue at once.
        import subprocess

        sys.exit(subprocess.call(command))
    os.execv(sys.executable, command)


def prepare_hook(options: argparse.Namespace) -> _weir_hook.Hook:
    """Prepare the environment for the descendants of this process, and return the hook for this one."""
    has_report = options.report or options.check
    journals = None
    if has_report:
        from weir._patch.journal import Directory

        journals = Directory.create()

    settings = {
        "prefix": os.path.realpath(sys.prefix),
        "check": options.check,
        "iterative": options.iterative,
        "report": has_report,
        "journals": journals,
        "command_pid": os.getpid(),
    }
    os.environ[_weir_hook.VARIABLE] = json.dumps(settings)
    add_hook_to_python_path()

    hook = _weir_hook.Hook(os.environ[_weir_hook.VARIABLE])
    if has_report:
        report_at_end(hook, journals)
    return hook


def add_hook_to_python_path() -> None:
    hook_folder = os.path.dirname(os.path.abspath(_weir_hook.__file__))
    inherited = os.environ.get("PYTHONPATH")
    os.environ["PYTHONPATH"] = hook_folder + os.pathsep + inherited if inherited else hook_folder
    if sys.flags.ignore_environment or sys.flags.no_site:
        print("weir: with -E, -I or -S, only forked worker processes are patched", file=sys.stderr)


def report_at_end(hook: _weir_hook.Hook, journals: Directory | None) -> None:
    from weir._patch.journal import read_journals
    from weir._patch.report import merge, render
    from weir._patch.standard_error import StandardError
    from weir._patch.termination import LastAction

    start = perf_counter()
    standard_error = StandardError()

    def report() -> None:
        own = list(hook.patch.sites.values()) if hook.patch else []
        elapsed = perf_counter() - start - sum(site.scipy_seconds for site in own)
        workers = read_journals(journals)
        sites = merge(site for process in (own, *workers.processes) for site in process)

        text = render(sites, elapsed, len(workers.processes))
        standard_error.print(text if workers.is_complete else f"{text}\n\n{INCOMPLETE}")
        if journals:
            journals.remove()

    LastAction(report).install()


def run_program(options: argparse.Namespace) -> None:
    # The public functions of runpy remove this module again, although threads and exit handlers still pickle from it.
    module = ModuleType("__main__")
    sys.modules["__main__"] = module
    variables = vars(module)
    variables["__builtins__"] = builtins
    variables["__loader__"] = BuiltinImporter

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
    elif target == STDIN:
        if has_first_folder:
            sys.path[0] = ""
        variables.update(__file__="<stdin>", __cached__=None)
        exec(compile(sys.stdin.buffer.read(), "<stdin>", "exec", dont_inherit=True), variables)
    elif pkgutil.get_importer(target):  # A directory or a zip file.
        sys.path.insert(0, target)
        run_module("__main__", alter_argv=False)
    else:
        if has_first_folder:
            sys.path[0] = os.path.dirname(os.path.realpath(target))
        run_script(os.path.abspath(target), variables)


def run_script(path: str, variables: dict[str, Any]) -> None:
    """Run a file of source code or bytecode."""
    variables.update(__file__=path, __cached__=None)
    if path.endswith(".pyc"):
        variables["__loader__"] = SourcelessFileLoader("__main__", path)
        code = variables["__loader__"].get_code("__main__")
    else:
        # This loader's `get_code` would write the bytecode to `__pycache__`.
        variables["__loader__"] = SourceFileLoader("__main__", path)
        with open(path, "rb") as script:
            code = compile(script.read(), path, "exec", dont_inherit=True)
    exec(code, variables)


if __name__ == "__main__":
    main()
