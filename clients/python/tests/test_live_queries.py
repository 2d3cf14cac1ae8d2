"""Queries of live systems: entries, verification, states and block solves. NumPy is the oracle."""

import threading

import numpy as np
import pytest
from scipy import sparse
from scipy.sparse.linalg import spsolve

import weir
from helpers import Backend, ChangingGrid

A = np.array([[4.0, 1.0, 0.0], [1.0, 3.0, 0.0], [0.0, 1.0, 2.0]])
b = np.array([1.0, 2.0, 3.0])


def test_entries_wait_for_the_solution(backend: Backend) -> None:
    line = sparse.diags_array([-1.0, 2.0, -1.0], offsets=[-1, 0, 1], shape=(60, 60))
    grid = sparse.kronsum(line, line, "csc")
    load = np.ones(3_600)
    expected = spsolve(grid, load)
    with backend.live(grid, load) as system:
        assert system.entries(1_830)[0] == pytest.approx(expected[1_830], rel=1e-3)
        system.update(2 * grid)
        np.testing.assert_allclose(system.entries(slice(700)), expected[:700] / 2, rtol=1e-3)


def test_entries_of_an_unsolvable_system_raise(backend: Backend) -> None:
    with backend.live([[1, 1], [1, 1]], [1, 2]) as system, pytest.raises(weir.errors.SolveError) as raised:
        system.entries(0)
    assert raised.value.reason == "singular"
    assert raised.value.x.shape == (2,)


def test_entries_include_acknowledged_feed_updates(server: weir.server.Server) -> None:
    with server.live(np.eye(2), [1, 1], feeds="loads") as system:
        for value in range(2, 22):
            server.feed("loads").set(1, value)
            assert system.entries(1)[0] == pytest.approx(value, rel=1e-3)


def test_entries_over_http_include_acknowledged_feed_updates(server: weir.server.Server) -> None:
    with server.live(np.eye(2), [1, 1], name="follower", feeds="loads"):
        for value in range(2, 22):
            server.request_json(
                "POST", "swarm/costs", {"feed": "loads", "b_updates": [{"index": 1, "new_value": value}]}
            )
            response = server.request_json("POST", "entries", {"session_id": "follower", "entries": [1]})
            assert response["entries"][0]["value"] == pytest.approx(value, rel=1e-3)


def test_entries_use_the_last_solution_if_updates_keep_overtaking_it(
    server: weir.server.Server, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("weir._remote.backend.RemoteBackend._final_entries", lambda *_: None)
    with server.live(A, b) as system:
        found = system.entries([2, 0, 2])
    np.testing.assert_allclose(found, np.linalg.solve(A, b)[[2, 0, 2]])
    assert found.error_bounds.max() < 1e-6


def test_entries_and_verify_reflect_the_latest_update(backend: Backend) -> None:
    steps = ChangingGrid(seed=3)
    with backend.live(steps.A, steps.b) as system:
        steps.step()
        system.update(steps.A, steps.b)
        x = np.linalg.solve(steps.A, steps.b)

        found = system.entries([3, -1], accuracy=1e-6)
        assert (np.abs(found.values - x[[3, -1]]) <= found.error_bounds).all()
        assert len(np.asarray(found)) == 2
        assert (found.error_bounds <= 1e-6 * np.abs(found.values)).all()
        assert system.entries(range(len(x)), absolute_accuracy=1e-3).indices[-1] == len(x) - 1

        everything = system.verify()
        assert everything
        assert everything.rows_checked == len(x)
        assert everything.faulty_rows == 0
        assert system.verify([0, 2]).rows_checked == 2
        assert system.verify(probes=1)


def test_entries_are_more_accurate_than_x_on_request(backend: Backend) -> None:
    grid = ChangingGrid(seed=5)
    exact = np.linalg.solve(grid.A, grid.b)
    with backend.live(grid.A, grid.b, method="jacobi", tolerance=1e-2, update_tolerance=0) as system:
        with pytest.warns(weir.WeirWarning, match="digits"):
            assert abs(system.x[7] - exact[7]) > 1e-9
        found = system.entries(7, absolute_accuracy=1e-9)
        assert abs(found.values[0] - exact[7]) <= found.error_bounds[0] <= 1e-9
        assert found.methods != ("read",)


def test_verifying_no_rows_succeeds(backend: Backend) -> None:
    with backend.live(A, b) as system:
        assert system.verify([]) == weir.types.Verification(True, 1.0, 0, 0, None)


def test_invalid_query_options_are_rejected_by_name(backend: Backend) -> None:
    with backend.live(A, b) as system:
        for options in ({"accuracy": 1}, {"accuracy": np.nan}, {"absolute_accuracy": 0}, {"confidence": 1}):
            with pytest.raises(weir.errors.InvalidOption, match=next(iter(options))):
                system.entries(0, **options)
        with pytest.raises(weir.errors.InvalidOption, match="probes"):
            system.verify(probes=0)


def test_states_report_each_update_and_end_on_close(backend: Backend) -> None:
    with backend.live(A, b) as system:
        states = system.states()
        assert next(state for state in states if state.converged).iteration > 0
        for _ in range(3):
            system.add(0, 1.0)
            state = next(state for state in states if state.converged)
            assert state.residual_norm <= 1e-7
            assert state.error_bound < 1e-6
    assert all(isinstance(state, weir.types.State) for state in states)


def test_states_follow_updates_by_another_thread_and_report_a_singular_system(backend: Backend) -> None:
    with backend.live(np.eye(2), [1, 1]) as system:
        states = system.states([1])
        assert next(state for state in states if state.converged).x.tolist() == [1]
        threading.Thread(target=system.set, args=((1, 1), 0)).start()
        assert not next(state for state in states if state.unsolvable_reason).converged
        system.set((1, 1), 4)
        assert next(state for state in states if state.converged).x == pytest.approx([0.25])
        threading.Thread(target=system.close).start()
        list(states)


def test_block_solves_use_the_current_matrix_and_change_nothing(backend: Backend) -> None:
    B = np.arange(12.0).reshape(3, 4)
    with backend.live(A, b) as system:
        for matrix in (A, A + np.triu(A)):
            system.update(matrix)
            for block in (B, np.asfortranarray(B), B[:, 1], B[:, :0]):
                np.testing.assert_allclose(system.solve(block), np.linalg.solve(matrix, block), atol=1e-14, strict=True)
            X = system.solve(sparse.csr_array(B), transposed=True)
            np.testing.assert_allclose(X, np.linalg.solve(matrix.T, B), atol=1e-14)
            np.testing.assert_allclose(system.x, np.linalg.solve(matrix, b), atol=1e-7)
        for invalid in (B.T, 1.0, B * np.nan, np.ones((3, 1, 1))):
            with pytest.raises(weir.errors.InvalidSystem):
                system.solve(invalid)
        system.set((2, [1, 2]), 0)
        with pytest.raises(weir.errors.SolveError):
            system.solve(B)


def neighbor_graph_matrix(n: int) -> sparse.csr_array:
    """Return the matrix of label spreading on a random graph, whose factor is expensive."""
    W = sparse.random_array((n, n), density=5 / n, rng=np.random.default_rng(0)) + sparse.eye_array(n)
    scale = sparse.diags_array((W + W.T).sum(1) ** -0.5)
    return sparse.csr_array(sparse.eye_array(n) - 0.9 * scale @ (W + W.T) @ scale)


@pytest.mark.parametrize("transposed", [False, True])
@pytest.mark.parametrize("unit", [1, 1j])
def test_block_solve_starts_from_its_guesses(unit: complex, transposed: bool) -> None:
    A = unit * neighbor_graph_matrix(5_000)
    exact = np.random.default_rng(1).standard_normal((5_000, 3))
    B = A @ exact
    system = weir.live(A, B[:, 0])
    assert not np.array_equal(system.solve(B, transposed), exact)
    X = system.solve(B, transposed, x0=exact)
    assert np.array_equal(X, exact)
    B[7, 1] += 1
    for _ in range(2):
        X = system.solve(B, transposed, x0=X)
        assert abs(system.read_system()[0] @ X - B).max() < 1e-9
        system.add((3, 3), unit)


def test_guesses_of_a_block_solve_are_validated_and_may_be_poor(backend: Backend) -> None:
    system = backend.live([[2, 1], [0, 4]], [3, 4])
    assert np.allclose(system.solve([3, 4], x0=[1e9, 0]), [1, 1])
    for x0 in [1], [[1, 1], [1, 1]], [np.nan, 1]:
        with pytest.raises(weir.errors.InvalidSystem):
            system.solve([3, 4], x0=x0)
