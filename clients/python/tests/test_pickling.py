"""Factorizations, live systems and what-if results can be pickled and copied."""

import copy
import pickle
from typing import Any

import numpy as np
import pytest

import weir

pytestmark = pytest.mark.parametrize(
    "clone", [copy.copy, copy.deepcopy, lambda original: pickle.loads(pickle.dumps(original))]
)


@pytest.mark.parametrize("dtype", "fdD")
def test_a_factorization_keeps_its_type(clone: Any, dtype: str) -> None:
    A = np.array([[2, 1], [0, 4]], dtype)
    b = np.array([3, 4], dtype)
    for solve in (clone(weir.splu(A)).solve, clone(weir.factorized(A))):
        np.testing.assert_array_equal(solve(b), np.ones(2, dtype), strict=True)


@pytest.mark.parametrize("unit", [1, 1j])
def test_a_live_system_is_independent_of_its_copy(clone: Any, unit: complex) -> None:
    original = weir.live(unit * np.eye(2), [1, 2])
    original.set((1, 1), 4 * unit)
    other = clone(original)
    other.set(0, 5)
    assert unit * original.x == pytest.approx([1, 0.5])
    original.close()
    assert unit * other.x == pytest.approx([5, 0.5])


def test_a_network_keeps_its_edits_names_and_results(clone: Any) -> None:
    grid = weir.network([0, 0], [1, 1], [2, 1], [0, 3], ground=0, limit=[4, 2], edge_names=["L1", "L2"], labels=[*"ab"])
    grid.set_edge("L1", weight=5)
    grid.set("b", 6)
    other = clone(grid)
    assert (other.read_edges(), other.labels, other.outputs[:].version) == (grid.read_edges(), ("a", "b"), 2)
    results = clone(other.what_if("each_edge"))
    assert other.x[1] == pytest.approx(1)
    assert len(results) == 2
    assert results["L1"].outputs["L2"].loading == clone(results["L1"]).outputs["L2"].loading == pytest.approx(3)


def test_a_remote_system_says_what_to_do_instead(clone: Any, server: weir.server.Server) -> None:
    with pytest.raises(TypeError, match="session_id"):
        clone(server.live([[1]], [1]))
