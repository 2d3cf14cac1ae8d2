"""Integers that could be pandapower's index of a device or a position."""

import copy
from typing import Any

import pytest
from numpy.testing import assert_allclose

import weir
from helpers import Backend
from test_grid_devices import open_grid

pytestmark = [pytest.mark.system, pytest.mark.filterwarnings("ignore")]


def chain(pp: Any, buses: list[int], lines: list[int]) -> Any:
    net = pp.create_empty_network()
    pp.create_buses(net, len(buses), 110, index=buses)
    pp.create_lines_from_parameters(net, buses[:-1], buses[1:], 1, 0, 0.4, 0, 1, index=lines)
    pp.create_ext_grid(net, buses[0])
    return net


def test_integer_that_could_be_a_device_or_a_position_is_rejected(pp: Any, backend: Backend) -> None:
    net = chain(pp, [1, 2, 3], [1, 2])
    grid = open_grid(backend, net)
    for call in (
        lambda: grid.add(2, -5),
        lambda: grid.set([2], -5),
        lambda: grid.add(["bus 3", 2], -5),
        lambda: grid.entries([2]),
        lambda: grid.what_if("line 1", report={"entries": [2]}),
        lambda: grid.set_outputs([weir.Output("angle", {2: 1.0})]),
        lambda: weir.from_pandapower(net, outputs=[weir.Output("angle", {2: 1.0})]),
        lambda: grid.set_edge(1, weight=0),
        lambda: grid.what_if(weir.Case().set_edge(1, weight=0)),
        lambda: grid.outputs[1],
    ):
        with pytest.raises(weir.WeirError, match="could mean"):
            call()

    grid.add("bus 2", -5)
    grid.add(("bus", 3), -1)
    grid.add(slice(1, None), -1)
    assert_allclose(grid.b[1:], [-6, -2])
    assert_allclose([output.value for output in grid.outputs[:].values()], [8, 2])


def test_integer_is_accepted_only_while_both_meanings_agree(pp: Any, backend: Backend) -> None:
    net = chain(pp, [0, 1, 2], [0, 1])
    grid = open_grid(backend, net)
    grid.add(2, -5)
    assert grid.outputs[1].value == pytest.approx(5)

    # The solver puts the node of "bus 3" into the position that "bus 2" leaves vacant.
    changed = copy.deepcopy(net)
    changed.bus.loc[2, "in_service"] = False
    pp.create_bus(changed, 110, index=3)
    pp.create_line_from_parameters(changed, 1, 3, 1, 0, 0.4, 0, 1)
    grid.update(changed)
    grid.add(1, -1)
    with pytest.raises(weir.WeirError, match="could mean"):
        grid.add(2, -5)
