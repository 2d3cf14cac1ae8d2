"""`python -m weir`, and the worker processes of its program."""

import ast
import multiprocessing
import os
import py_compile
import subprocess
import sys
import venv
from pathlib import Path

import pytest

from weir._patch.startup import sitecustomize

WORK = """
def solve(value):
    from scipy import sparse
    from scipy.sparse import linalg
    return linalg.spsolve(sparse.csc_array([[float(value)]]), [value])[0]
"""
POOLS = {
    **{
        method: f"import multiprocessing\nwith multiprocessing.get_context({method!r}).Pool(2) as pool: "
        "results = pool.map(solve, values)"
        for method in multiprocessing.get_all_start_methods()
    },
    "concurrent.futures": "import concurrent.futures as futures, multiprocessing\n"
    "results = list(futures.ProcessPoolExecutor(2, multiprocessing.get_context('spawn')).map(solve, values))",
    "joblib": "import joblib\nresults = joblib.Parallel(2)(map(joblib.delayed(solve), values))",
    "Dask": "import distributed\n"
    "with distributed.Client(n_workers=2, threads_per_worker=1, dashboard_address=None) as client: "
    "results = client.gather(client.map(solve, values))",
}


def run(*arguments: str, cwd: Path | None = None, **variables: str) -> subprocess.CompletedProcess[str]:
    command = sys.executable, "-m", "weir", *arguments
    return subprocess.run(command, cwd=cwd, env=os.environ | variables, capture_output=True, text=True, timeout=300)


def count_calls(report: str) -> int:
    assert "left to SciPy" not in report
    return sum(int(row.split()[2]) for row in report.splitlines() if " spsolve " in row)


@pytest.mark.parametrize("target", [["program.py"], ["-m", "program"]])
def test_the_command_runs_a_program_and_reports(target: list[str], tmp_path: Path) -> None:
    (tmp_path / "sibling.py").write_text("from scipy.sparse import csc_array\nfrom scipy.sparse.linalg import spsolve")
    (tmp_path / "program.py").write_text(
        "import atexit, pickle, sys; from sibling import *\n"
        "for a in 1., 1., 0.: spsolve(csc_array([[a]]), [1])\n"
        "def finish(): pickle.dumps(finish); print(__name__, *sys.argv[1:])\n"
        "atexit.register(finish); sys.exit(3)"
    )

    result = run("--check", *target, "--report", "-m", cwd=tmp_path)
    assert result.returncode == 3
    assert result.stdout == "__main__ --report -m\n"

    solved, left = (line for line in result.stderr.splitlines() if "program.py:2 " in line)
    assert solved.endswith("1 reused, 1 factorized, 1 left to SciPy (1 nearly singular)")
    assert left.endswith("fix one unknown")


def test_code_runs_as_with_python() -> None:
    code = "-1; import sys; x: int = 1; print(sys.argv, sys.path[0], __name__, __annotations__, '__file__' in dir())"
    expected = subprocess.run([sys.executable, "-c", code, "-a"], capture_output=True, text=True, check=True)
    assert run("-c", code, "-a").stdout == expected.stdout


@pytest.mark.parametrize("target", [["a.py"], ["a.pyc"], ["-"], ["-u", "-"]], ids=" ".join)
def test_source_bytecode_and_standard_input_run_as_with_python(target: list[str], tmp_path: Path) -> None:
    code = f"{WORK}\nsolve(1); import sys; print(sys.argv, sys.path[0], __file__, __spec__, type(__loader__))"
    (tmp_path / "a.py").write_text(code)
    py_compile.compile(str(tmp_path / "a.py"), str(tmp_path / "a.pyc"))

    def launch(*launcher: str) -> subprocess.CompletedProcess[str]:
        command = sys.executable, *launcher, *target, "-a"
        return subprocess.run(command, cwd=tmp_path, input=code, capture_output=True, text=True, check=True)

    result = launch("-m", "weir", "--report")
    assert result.stdout == launch().stdout
    assert count_calls(result.stderr) == 1


@pytest.mark.parametrize("parent_calls", [0, 1])
@pytest.mark.parametrize("pool", POOLS)
def test_workers_are_patched_and_reported(pool: str, parent_calls: int, tmp_path: Path) -> None:
    body = f"values = range(1, 9)\n{'solve(1)' * parent_calls}\n{POOLS[pool]}\nassert results == [1] * 8"
    indented = body.replace("\n", "\n    ")
    (tmp_path / "program.py").write_text(f"{WORK}\nif __name__ == '__main__':\n    {indented}")
    result = run("--report", "program.py", cwd=tmp_path)
    assert result.returncode == 0, result.stderr
    assert count_calls(result.stderr) == 8 + parent_calls


def test_nothing_is_imported_before_the_program_imports_scipy(tmp_path: Path) -> None:
    check = "import sys; assert not {'numpy', 'scipy', 'weir'} & set(sys.modules)"
    program = (
        f"{check}; import os, subprocess; subprocess.run([sys.executable, '-c', {check!r}], check=True)\n"
        "os.environ.pop('RAYON_NUM_THREADS', None); os.environ['OMP_NUM_THREADS'] = '7'\n"
        "import weir; assert weir.config.get_num_threads() == 7"
    )
    result = run("--report", "-c", program, TMPDIR=str(tmp_path))
    assert result.returncode == 0, result.stderr
    assert not list(tmp_path.iterdir())


@pytest.mark.parametrize("first", ["weir", "weir._factorization.drop_ins", "scipy.sparse.csgraph", "scipy.integrate"])
def test_any_order_of_imports_is_patched(first: str) -> None:
    result = run("--report", "-c", f"import {first}\n{WORK}\nsolve(1)")
    assert count_calls(result.stderr) == 1


def test_a_child_still_runs_its_own_sitecustomize(tmp_path: Path) -> None:
    (tmp_path / "sitecustomize.py").write_text("IS_OWN = True")
    child = f"import sitecustomize; assert sitecustomize.IS_OWN\n{WORK}\nsolve(1)"
    program = f"import subprocess, sys; subprocess.run([sys.executable, '-c', {child!r}], check=True)"
    result = run("--report", "-c", program, PYTHONPATH=str(tmp_path))
    assert result.returncode == 0, result.stderr
    assert count_calls(result.stderr) == 1


def test_another_installation_of_python_is_not_patched(tmp_path: Path) -> None:
    venv.create(tmp_path)
    python = str(tmp_path / ("Scripts" if os.name == "nt" else "bin") / "python")
    child = f"import sys; sys.path += {sys.path!r}\n{WORK}\nsolve(1); assert 'weir' not in sys.modules"
    result = run("-c", f"import subprocess; subprocess.run([{python!r}, '-c', {child!r}], check=True)")
    assert result.stderr == ""
    assert result.returncode == 0


def test_the_startup_file_has_only_the_syntax_of_old_interpreters() -> None:
    tree = ast.parse(Path(sitecustomize.__file__).read_text(), feature_version=(3, 4))
    later_syntax = ast.ImportFrom, ast.JoinedStr, ast.AnnAssign, ast.FunctionDef
    assert not any(isinstance(node, later_syntax) for node in ast.walk(tree))


@pytest.mark.parametrize(
    "options",
    [
        ["-u", "-c"],
        ["-uOOc"],
        ["-W", "error", "-Xutf8", "-X", "faulthandler", "-c"],
        ["-bWignore", "--", "a.py"],
        ["-uma"],
    ],
    ids=" ".join,
)
def test_options_of_the_interpreter_take_effect(options: list[str], tmp_path: Path) -> None:
    code = f"{WORK}\nsolve(1); import sys; print(sys.flags, sys.warnoptions, sys._xoptions, sys.stdout.write_through)"
    code += "; print(sys.argv)"
    (tmp_path / "a.py").write_text(code)
    inline_code = [code] if options[-1].endswith("c") else []
    arguments = [*options, *inline_code, "-u", "--report"]

    expected = subprocess.run([sys.executable, *arguments], cwd=tmp_path, capture_output=True, text=True, check=True)
    result = run("--report", *arguments, cwd=tmp_path)
    assert result.stdout == expected.stdout
    assert count_calls(result.stderr) == 1
