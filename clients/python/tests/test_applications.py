"""Libraries that are built on SciPy give the same results with weir's drop-ins. `.ci/run system` installs them."""

from typing import Any
from unittest import mock

import numpy as np
import pytest
import weir
from scipy.sparse import linalg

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

    (found, steps), (expected, expected_steps) = power_flow(weir), power_flow(linalg)
    assert steps == expected_steps > 1
    np.testing.assert_allclose(found, expected, atol=1e-8)


def test_scikit_fem_finds_the_same_temperatures() -> None:
    import skfem
    from skfem.models.poisson import laplace, mass, unit_load

    basis = skfem.Basis(skfem.MeshTri.init_circle(5), skfem.ElementTriP2())
    L, M, load = (form.assemble(basis) for form in (laplace, mass, unit_load))
    # Crank-Nicolson. The boundary condition is a penalty, which makes the matrix badly scaled.
    implicit, explicit = skfem.penalize(M + 0.005 * L, D=basis.get_dofs()), M - 0.005 * L

    def cool_down(module: Any) -> np.ndarray:
        u = skfem.solve(*skfem.condense(L, load, D=basis.get_dofs()), solver=module.spsolve)
        step = module.splu(implicit.tocsc()).solve
        for _ in range(50):
            u = step(explicit @ u)
        return u

    expected = cool_down(linalg)
    assert 0.01 < expected.max() < 0.02
    np.testing.assert_allclose(cool_down(weir), expected, rtol=1e-9, atol=1e-14)
