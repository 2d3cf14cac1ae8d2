"""N-1 screening of standard test grids, against SciPy and pandapower. A system job installs pandapower."""

from collections import Counter
from typing import Any

import numpy as np
import pytest

import weir
from helpers import Backend
from networks import EdgeTable, values

pytestmark = pytest.mark.system

# The large grids take minutes on a server, which sends millions of values as JSON.
GRIDS = [(backend, name) for name in ("case118", "case300") for backend in ("in-process", "remote")]
GRIDS += [("in-process", "case1354pegase"), ("in-process", "case2869pegase")]
CASES_PER_CALL = 256


def load(name: str) -> Any:
    from pandapower import networks

    return getattr(networks, name)()


def edge_table(net: Any) -> EdgeTable:
    """Return the DC model per unit, from the matrices and the flows that pandapower has computed."""
    import pandapower

    pandapower.rundcpp(net, numba=False)
    model = net._ppc["internal"]
    sources, targets = model["branch"][:, :2].real.astype(int).T
    weight = np.ravel(model["Bf"].tocsr()[np.arange(len(sources)), sources])
    injection = model["Cft"].T @ model["branch"][:, 13].real / model["baseMVA"]
    return EdgeTable(sources, targets, weight, model["Pfinj"], injection, int(model["ref"][0]))


def pandapower_flows(net: Any) -> dict[str, float]:
    import pandapower

    pandapower.rundcpp(net, numba=False)
    columns = {"line {}": net.res_line.p_from_mw, "trafo {}": net.res_trafo.p_hv_mw}
    columns |= {"impedance {}": net.res_impedance.p_from_mw, "trafo3w {} hv": net.res_trafo3w.p_hv_mw}
    return {name.format(index): flow for name, column in columns.items() for index, flow in column.items()}


@pytest.mark.parametrize(("backend", "name"), GRIDS, indirect=["backend"])
def test_all_outages_match_a_factorization_from_scratch(backend: Backend, name: str) -> None:
    net = load(name)
    grid = weir.from_pandapower(net, server=None if backend is weir else backend)
    table = edge_table(net)
    screening = list(grid.what_if("each_edge"))
    assert len(screening) == len(table.weight)

    largest_error = 0.0
    methods = Counter[str | None]()
    for start in range(0, len(screening), CASES_PER_CALL):
        cases = [weir.Case().set_edge(case.name, weight=0) for case in screening[start : start + CASES_PER_CALL]]
        for edge, case in enumerate(grid.what_if(cases, report={"outputs": "all"}), start):
            expected, islands = table.changed("weight", edge, 0).solve()
            found = values(case.outputs) / net.sn_mva
            np.testing.assert_allclose(found, expected, rtol=0, atol=1e-8, err_msg=str(screening[edge]))
            assert [island.count for island in case.islands] == [len(nodes) for nodes, _ in islands]
            assert screening[edge].islands == case.islands
            largest_error = max(largest_error, np.nanmax(abs(found - expected)))
            methods[case.method] += 1

    bridges = sum(case.island_count > 0 for case in screening)
    print(f"{name}: {bridges} bridges, largest error {largest_error:.1e} per unit, {dict(methods)}")


@pytest.mark.parametrize(("backend", "name"), GRIDS, indirect=["backend"])
def test_sample_of_outages_matches_pandapower(backend: Backend, name: str) -> None:
    net = load(name)
    grid = weir.from_pandapower(net, server=None if backend is weir else backend)
    screening = list(grid.what_if("each_edge"))
    rng = np.random.default_rng(1)
    for has_islands, count in ((False, 6), (True, 3)):
        outages = [case.name for case in screening if bool(case.islands) == has_islands]
        for outage in rng.choice(outages, count, replace=False):
            (case,) = grid.what_if(weir.Case().set_edge(outage, weight=0), report={"outputs": "all"})
            element, index = outage.split()
            net[element].loc[int(index), "in_service"] = False
            expected = pandapower_flows(net)
            net[element].loc[int(index), "in_service"] = True
            # pandapower disconnects an island, and reports no flow in it.
            found = [case.outputs[edge].value or 0.0 for edge in expected]
            np.testing.assert_allclose(found, np.nan_to_num([*expected.values()]), rtol=0, atol=1e-6, err_msg=outage)


def test_a_grid_in_place_of_a_matrix_is_rejected_with_a_hint(backend: Backend) -> None:
    net = load("case9")
    for call in (backend.solve, backend.live, weir.spsolve):
        with pytest.raises(weir.errors.InvalidSystem) as raised:
            call(net, np.ones(9))
        assert "weir.from_pandapower" in str(raised.value.hint)
