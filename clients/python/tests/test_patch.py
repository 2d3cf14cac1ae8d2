"""`patch_scipy` and `python -m weir`."""

import copy
import subprocess
import sys
import warnings
from pathlib import Path
from typing import Any

import numpy as np
import pytest
import textbook
import weir
from scipy import integrate, sparse
from scipy.sparse import linalg
from scipy.sparse.linalg import spsolve as alias

A, b = sparse.csc_array([[4.0, 1], [2, 3]]), np.array([1.0, 2])
SINGULAR = sparse.csc_array(np.ones((2, 2)))
MESH = (textbook.laplacian(2, "dirichlet", 100) + sparse.diags_array(np.linspace(0, 1, 100))).tocsc()
CALLS = {
    "an alias": lambda: alias(A, [1, 2]),
    "COO": lambda: linalg.spsolve(A.tocoo(), b),
    "CSR": lambda: linalg.factorized(A.tocsr())(b),
    "dense": lambda: linalg.splu(A.toarray()).solve(b, "T"),
    "a list": lambda: linalg.spsolve([[1.0, 2], [3, 4]], b),
    "inverse": lambda: linalg.inv(A.tocsr()).toarray(),
    "singular": lambda: linalg.spsolve(SINGULAR, b),
    "singular factor": lambda: linalg.factorized(SINGULAR),
    "nearly singular": lambda: linalg.spsolve(sparse.csc_array([[1, 1], [1, 1 + 2.0**-46]]), b),
    "NaN": lambda: linalg.splu(A).solve(np.array([np.nan, 1])),
    "overflow": lambda: linalg.spsolve(1e-300 * A, 1e300 * b),
    "wrong shape": lambda: linalg.spsolve(A, np.ones(3)),
    "wrong type": lambda: linalg.splu(A).solve(1j * b),
    "wrong option": lambda: linalg.splu(A, permc_spec="BEST"),
    "wrong keyword": lambda: linalg.spsolve(A, b, tolerance=1),
    "long double": lambda: linalg.spsolve(A.astype(np.longdouble), b),
    "copy": lambda: copy.deepcopy(linalg.factorized(A))(b),
    "class": lambda: isinstance(linalg.splu(A), linalg.SuperLU),
    "eigsh": lambda: linalg.eigsh(MESH, 3, sigma=1)[0],
    "eigs": lambda: np.sort(linalg.eigs(MESH, 3, sigma=1)[0]),
    "solve_ivp": lambda: integrate.solve_ivp(lambda t, y: -A @ y, (0, 1), b, "Radau", jac=-A).y[:, -1],
    "solve_bvp": lambda: integrate.solve_bvp(lambda t, y: y, lambda u, v: u - 1, [0, 1], np.ones((1, 2))).y,
}


def observe(call: Any) -> tuple[Any, list[tuple[type, str]]]:
    """Return the result of a call, and its warnings and error."""
    with warnings.catch_warnings(record=True) as caught:
        warnings.simplefilter("always")
        try:
            result, errors = call(), []
        except Exception as error:
            result, errors = 0, [error]
    return result, [(type(it), str(it)) for it in (*(warning.message for warning in caught), *errors)]


@pytest.mark.parametrize("check", [False, True])
@pytest.mark.parametrize("call", CALLS.values(), ids=CALLS)
def test_a_patched_call_returns_warns_and_raises_like_scipy(call: Any, check: bool) -> None:
    expected, expected_messages = observe(call)
    with weir.patch_scipy(check=check) as patch:
        found, messages = observe(call)
    assert messages == expected_messages
    np.testing.assert_allclose(found, expected, rtol=1e-10, strict=True)
    assert max(site.difference for site in patch.sites) < 1e-10


def test_patches_nest_and_are_undone() -> None:
    original, outer = linalg.spsolve, weir.patch_scipy()
    with weir.patch_scipy() as inner:
        saved = linalg.spsolve
    saved(A, b)
    outer.undo()
    outer.undo()
    saved(A, b)
    assert alias is linalg.spsolve is original is not saved
    assert ([site.calls for site in outer.sites], inner.sites) == ([1], [])


def test_the_check_finds_a_difference() -> None:
    single = textbook.laplacian(1, "dirichlet", 1_000).tocsc().astype("f")
    with weir.patch_scipy(check=True) as patch:
        linalg.splu(single).solve(np.ones(1_000, "f"))
    (site,) = (site for site in patch.sites if site.function == "solve")
    assert 1e-6 < site.difference < 0.1 and site.scipy_seconds > 0 and site.file == __file__


@pytest.mark.parametrize("target", [["program.py"], ["-m", "program"]])
def test_the_command_runs_a_program_and_reports(target: list[str], tmp_path: Path) -> None:
    (tmp_path / "sibling.py").write_text("from scipy.sparse import csc_array\nfrom scipy.sparse.linalg import spsolve")
    (tmp_path / "program.py").write_text(
        "import atexit, pickle, sys; from sibling import *\n"
        "for a in 1., 1., 0.: spsolve(csc_array([[a]]), [1])\n"
        "def finish(): pickle.dumps(finish); print(__name__, *sys.argv[1:])\n"
        "atexit.register(finish); sys.exit(3)"
    )
    command = sys.executable, "-m", "weir", "--check", *target, "--report", "-m"
    result = subprocess.run(command, cwd=tmp_path, capture_output=True, text=True)
    assert (result.returncode, result.stdout) == (3, "__main__ --report -m\n")
    *_, row = result.stderr.splitlines()
    assert "program.py:2" in row and row.endswith("1 reused, 1 factorized, 1 left to SciPy (1 nearly singular)")
