"""Named inputs of live systems, against dense solves of the test's own bookkeeping."""

import copy
import pickle
from datetime import datetime, timedelta, timezone
from typing import Any

import networkx as nx
import numpy as np
import pytest
from numpy.testing import assert_allclose, assert_array_equal

import weir
from helpers import Backend
from test_server_features import signer

A = np.array([[4.0, -1.0], [-1.0, 3.0]])
B = np.array([1.0, 2.0])
NOON = datetime(2025, 6, 1, 12, tzinfo=timezone.utc)


def room(backend: Backend, **options: Any) -> weir.Live:
    inputs = [weir.Input("heater", 2, b={0: 1, 1: 0.5}), weir.Input("fan", entries={(1, 1): 2})]
    return backend.live(A, B, inputs=inputs, **options)


def assert_solves(system: weir.Live, own_A: Any, own_b: Any, heater: float, fan: float) -> None:
    matrix = own_A + np.diag([0, 2 * fan])
    vector = own_b + heater * np.array([1, 0.5])
    assert_allclose(system.x, np.linalg.solve(matrix, vector), rtol=1e-6)
    assert_array_equal(system.read_system()[0].toarray(), matrix)
    assert_array_equal(system.read_system()[1], vector)
    assert_array_equal(system.b, own_b)


def test_inputs_and_own_values_do_not_overwrite_each_other(backend: Backend) -> None:
    system = room(backend)
    assert_solves(system, A, B, heater=2, fan=1)
    assert system.update(A, system.b) == 0

    system.set_inputs({"heater": 6, "fan": 3})
    system.set_inputs({"heater": 6})
    system.add(0, 1)
    assert_solves(system, A, B + [1, 0], heater=6, fan=3)

    # These own values equal the combined ones, which must not be taken for "unchanged".
    combined_A, combined_b = system.read_system()
    assert system.update(combined_A, combined_b) == 3
    assert_solves(system, combined_A.toarray(), combined_b, heater=6, fan=3)
    assert system.update(b=B) == 2

    system.remove_inputs("heater")
    assert_solves(system, combined_A.toarray(), B, heater=0, fan=3)
    assert list(system.inputs) == ["fan"]


def test_system_without_names_can_get_inputs(backend: Backend) -> None:
    system = backend.live(A, B)
    assert system.inputs == {}
    system.add_inputs(weir.Input("heater", 4, b={0: 1, 1: 0.5}))
    assert system.update(b=2 * B) == 2
    assert_solves(system, A, 2 * B, heater=4, fan=0)


def test_older_value_is_skipped_for_its_input_only(backend: Backend) -> None:
    system = room(backend)
    assert system.inputs["heater"].time is None
    system.set_inputs({"heater": 5}, time=NOON)
    earlier = NOON - timedelta(seconds=1)
    system.set_inputs({"heater": 9, "fan": 2}, time=earlier.timestamp())

    assert_solves(system, A, B, heater=5, fan=2)
    assert system.inputs["heater"] == weir.types.InputValue("heater", 5, NOON, "good", ())
    assert system.inputs["fan"].time == earlier


def test_redefinition_with_a_value_sets_its_input(backend: Backend) -> None:
    system = room(backend)
    system.set_inputs({"heater": 5}, time=NOON)
    system.add_inputs([weir.Input("heater"), weir.Input("sun", 1)])
    assert (system.inputs["heater"].time, system.inputs["sun"].time) == (NOON, None)

    system.add_inputs([weir.Input(name, 7) for name in ("heater", "fan", "sun")])
    assert all(item.time is not None and item.time > NOON for item in system.inputs.values())
    system.set_inputs({"heater": 9}, time=NOON - timedelta(seconds=1))
    assert system.inputs["heater"].value == 7


def test_server_doubts_an_input_while_it_differs_from_its_expected_value(backend: Backend) -> None:
    system = backend.live([[1]], [0], inputs=[weir.Input("sun", b={0: 2}, expected=0)])
    assert (system.inputs["sun"].state, system.doubtful_inputs) == ("good", 0)

    system.set_inputs({"sun": 3})
    assert_allclose(system.x, [6])
    quality = ("good", 0) if backend is weir else ("unexpected", 1)
    assert (system.inputs["sun"].state, system.doubtful_inputs) == quality

    system.add_inputs(weir.Input("sun", b={0: 2}, expected=3))
    assert (system.inputs["sun"].state, system.doubtful_inputs) == ("good", 0)


def test_quorum_is_at_most_the_number_of_agents_that_a_session_can_have(backend: Backend) -> None:
    system = room(backend)
    system.add_inputs(weir.Input("sun", min_reporters=4_096))
    with pytest.raises(weir.errors.InvalidOption, match="4,096"):
        system.add_inputs(weir.Input("sun", min_reporters=4_097))


def test_invalid_use_of_inputs_applies_nothing(backend: Backend) -> None:
    system = room(backend, labels=["wall", "air"])
    for call in (
        lambda: system.set_inputs({"heater": 1, "heatr": 1}),
        lambda: system.set_inputs({"heater": np.nan}),
        lambda: system.set_inputs([1]),
        lambda: system.set_inputs({"heater": 1}, time=datetime(2025, 6, 1)),
        lambda: system.set_inputs({"heater": 1}, time=1_000 * NOON.timestamp()),
        lambda: system.add_inputs(weir.Input("sun", b={2: 1})),
        lambda: system.add_inputs(weir.Input("sun", b={"roof": 1})),
        lambda: system.add_inputs(weir.Input("sun", entries={0: 1})),
        lambda: system.add_inputs(weir.Input("sun", min_reporters=0)),
        lambda: system.remove_inputs(["heater", "sun"]),
        lambda: system.remove_node("air"),
        lambda: backend.live(1j * A, B, inputs=[weir.Input("sun")]),
        lambda: backend.live(1j * A, B).add_inputs(weir.Input("sun")),
    ):
        with pytest.raises(weir.WeirError):
            call()
    assert_solves(system, A, B, heater=2, fan=1)


def test_binary_input_takes_only_0_and_1(backend: Backend) -> None:
    system = backend.live([[1]], [0], inputs=[weir.Input("relay", b={0: 3}, binary=True)])
    system.set_inputs({"relay": 1})
    with pytest.raises(weir.WeirError):
        system.set_inputs({"relay": 2})
    assert_allclose(system.x, [3])


def test_errors_name_the_input_and_the_unit_of_time(backend: Backend) -> None:
    system = room(backend)
    with pytest.raises(weir.errors.InvalidSystem, match="fan"):
        system.set_inputs({"heater": 1, "fan": np.nan})
    with pytest.raises(weir.errors.InvalidOption, match="seconds"):
        system.set_inputs({"heater": 1}, time=1_000 * NOON.timestamp())


def test_late_values_are_counted(backend: Backend) -> None:
    system = room(backend)
    system.set_inputs({"heater": 5}, time=NOON)
    system.set_inputs({"heater": 9, "fan": 2}, time=NOON - timedelta(seconds=1))
    assert system.superseded_values == 1


def test_index_is_not_taken_for_a_label(backend: Backend) -> None:
    system = backend.live(np.eye(2), [0, 0], labels=["1", "0"], inputs=[weir.Input("first", 3, b={0: 1})])
    system.add_inputs(weir.Input("second", 5, b={1: 1}))
    assert_allclose(system.x, [3, 5])

    graph = nx.Graph([(1, 0)])
    with pytest.raises(weir.WeirError, match="could mean"):
        weir.from_networkx(graph, ground=1, inputs=[weir.Input("load", b={0: 1})])
    with pytest.raises(weir.WeirError, match="could mean"):
        weir.from_networkx(graph, ground=1).add_inputs(weir.Input("load", b={0: 1}))


def test_cases_and_sensitivities_have_inputs(backend: Backend) -> None:
    inputs = [weir.Input("load", 3, b={"city": -1}), weir.Input("breaker", edges="L1")]
    names = {"labels": ["plant", "city"], "edge_names": ["L1", "L2"]}
    grid = backend.network([0, 0], [1, 1], [2, 1], [0, 0], ground=0, inputs=inputs, **names)

    (case,) = grid.what_if(weir.Case().set_inputs({"breaker": 0, "load": 6}), report={"outputs": ["L2"]})
    assert case.outputs["L2"].value == pytest.approx(6)
    # The flow is load / (1 + 2 breaker).
    assert grid.sensitivities("L2").inputs == pytest.approx({"load": 1 / 3, "breaker": -2 / 3})


@pytest.mark.parametrize("clone", [copy.copy, lambda original: pickle.loads(pickle.dumps(original))])
def test_copy_has_the_inputs_and_their_times(clone: Any) -> None:
    original = room(weir)
    original.set_inputs({"heater": 5}, time=NOON)
    other = clone(original)
    other.set_inputs({"heater": 9, "fan": 2}, time=NOON - timedelta(seconds=1))
    assert_solves(other, A, B, heater=5, fan=2)
    assert_solves(original, A, B, heater=5, fan=1)


def test_input_is_doubtful_until_a_quorum_reports_it(server: weir.server.Server) -> None:
    system = room(server, min_reporters=3, outputs=[weir.Output("air", {1: 1})])
    system.report("faulty", inputs={"heater": 900})

    assert_solves(system, A, B, heater=2, fan=1)
    heater = system.inputs["heater"]
    assert (heater.state, heater.reporters) == ("no_quorum", (("faulty", 900, False),))
    assert system.doubtful_inputs == system.outputs[:].doubtful_inputs == 1
    assert system.what_if(weir.Case()).doubtful_inputs == system.sensitivities("air").doubtful_inputs == 1
    with system.watch("air") as watch:
        assert next(watch).doubtful_inputs == 1
    with system.states() as states:
        assert next(state for state in states if state.converged).doubtful_inputs == 1

    system.report("north", inputs={"heater": 7})
    system.report("south", inputs={"heater": 8})
    assert_solves(system, A, B, heater=8, fan=1)
    assert (system.inputs["heater"].state, system.doubtful_inputs) == ("good", 0)


def test_signature_covers_inputs(server: weir.server.Server) -> None:
    from nacl.signing import SigningKey  # Not installed where only the in-process tests run.

    system = room(server, labels=["wall", "air"])
    system.add_inputs(weir.Input("été"))
    key = SigningKey.generate()
    system.join("north", public_key=bytes(key.verify_key))
    system.report("north", "wall", 3, inputs={"été": 1, "heater": 4, "fan": 2}, sign=signer(key))
    with pytest.raises(weir.WeirError, match="signature"):
        system.report("north", inputs={"heater": 9}, sign=signer(SigningKey.generate()))
    assert_solves(system, A, np.array([3, 2]), heater=4, fan=2)
