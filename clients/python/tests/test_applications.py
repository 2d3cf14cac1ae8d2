"""Libraries that are built on SciPy give the same results with weir's drop-ins. A system job installs them."""

import re
import subprocess
import sys
from pathlib import Path
from typing import Any
from unittest import mock
from xml.etree import ElementTree

import numpy as np
import pytest
from scipy.sparse import linalg

import weir

pytestmark = pytest.mark.system


@pytest.mark.parametrize("case", ["case118", "case9241pegase"])
def test_pandapower_finds_the_same_power_flow(case: str) -> None:
    import pandapower
    from pandapower import networks
    from pandapower.pypower import newtonpf

    def power_flow(module: Any) -> tuple[np.ndarray, int]:
        net = getattr(networks, case)()
        with mock.patch.object(newtonpf, "spsolve", wraps=module.spsolve) as spsolve:
            pandapower.runpp(net, numba=False, lightsim2grid=False)
        return net.res_bus[["vm_pu", "va_degree"]].to_numpy(), spsolve.call_count

    found, steps = power_flow(weir)
    expected, expected_steps = power_flow(linalg)
    assert steps == expected_steps > 1
    np.testing.assert_allclose(found, expected, atol=1e-8)


def test_scikit_fem_finds_the_same_temperatures() -> None:
    import skfem
    from skfem.models.poisson import laplace, mass, unit_load

    basis = skfem.Basis(skfem.MeshTri.init_circle(5), skfem.ElementTriP2())
    L, M, load = (form.assemble(basis) for form in (laplace, mass, unit_load))
    # Crank-Nicolson. The boundary condition is a penalty, which makes the matrix badly scaled.
    implicit = skfem.penalize(M + 0.005 * L, D=basis.get_dofs())
    explicit = M - 0.005 * L

    def cool_down(module: Any) -> np.ndarray:
        u = skfem.solve(*skfem.condense(L, load, D=basis.get_dofs()), solver=module.spsolve)
        step = module.splu(implicit.tocsc()).solve
        for _ in range(50):
            u = step(explicit @ u)
        return u

    expected = cool_down(linalg)
    assert 0.01 < expected.max() < 0.02
    np.testing.assert_allclose(cool_down(weir), expected, rtol=1e-9, atol=1e-14)


SUITES = {
    "scipy.sparse.linalg._dsolve.tests.test_linsolve": "",
    "scipy.sparse.linalg._eigen.arpack.tests.test_arpack": "",
    "scipy.sparse.linalg._isolve.tests.test_iterative": "",
    "scipy.sparse.linalg._isolve.tests.test_minres": "",
    "scipy.integrate._ivp.tests.test_ivp": "",
    "scipy.integrate.tests.test_bvp": "",
    "networkx.linalg.tests.test_algebraic_connectivity": "",
    "networkx.algorithms.centrality.tests": "current_flow",
    "quantecon.markov.tests.test_ddp": "",
    "qutip.tests.solver.test_steadystate": "",
    "qutip.tests.core.data.test_linalg": "TestSolve",
}
"""Test modules that packages install, each with the argument of pytest's `-k`."""

KNOWN_FAILURES = {"test_lu_refcount"}
"""The manual explains them."""


@pytest.mark.parametrize("suite", SUITES)
def test_a_package_passes_the_same_tests_under_the_patch(suite: str, tmp_path: Path) -> None:
    def run(*prefix: str) -> tuple[set[tuple[str, str]], str]:
        results = tmp_path / f"{len(prefix)}.xml"
        options = "-q", "-p", "no:cacheprovider", "--pyargs", suite, "-k", SUITES[suite], f"--junitxml={results}"
        command = sys.executable, *prefix, "-m", "pytest", *options
        report = subprocess.run(command, cwd=tmp_path, stderr=subprocess.PIPE, text=True).stderr
        cases = ElementTree.parse(results).iter("testcase")
        return {(case.attrib["classname"], case.attrib["name"]) for case in cases if not len(case)}, report

    expected, _ = run()
    passed, report = run("-m", "weir", "--report", "--iterative")
    assert passed and re.search(r"\d (factorized|ms of the total)", report), report
    assert expected - passed == {case for case in expected if case[1] in KNOWN_FAILURES}
