"""Updates and the lifetime of live systems, with NumPy as the oracle."""

import threading
from pathlib import Path
from xml.etree import ElementTree

import numpy as np
import pytest
from scipy import sparse
from scipy.io import mmread

import weir
from helpers import AcceptedEntries, Backend, ChangingGrid, get_json, only_session, wait_until
from sweep import sample_or_full

A = np.array([[4.0, 1.0, 0.0], [1.0, 3.0, 0.0], [0.0, 1.0, 2.0]])
b = np.array([1.0, 2.0, 3.0])


def test_update_counts_and_sends_only_changed_entries_and_solves_every_step(backend: Backend) -> None:
    steps = ChangingGrid(seed=1)
    total_changed = 0
    formats = [sparse.csr_array, sparse.csc_matrix, np.asarray, sparse.coo_array]
    with backend.live(sparse.csr_array(steps.A), steps.b) as system:
        accepted = None if backend is weir else AcceptedEntries(backend.url)
        for number in range(500):
            changed = steps.step()
            convert = formats[number // 125]
            assert system.update(convert(steps.A), steps.b) == changed
            total_changed += changed
            steps.assert_solved_by(system.x)
        if accepted is not None:
            assert accepted.total() == total_changed


def test_add_and_set_support_numpy_indexing(backend: Backend) -> None:
    expected_A = A.copy()
    expected_b = b.copy()
    with backend.live(A, b) as system:

        def check() -> None:
            np.testing.assert_allclose(system.x, np.linalg.solve(expected_A, expected_b), atol=1e-7)

        check()

        system.add(0, +0.5)
        expected_b[0] += 0.5
        check()

        system.add(np.int8(-1), np.float32(2))
        expected_b[-1] += 2
        check()

        system.add([0, 1, 0], [1, 2, 3])
        expected_b += [4, 2, 0]
        check()

        system.set([0, 0], [5, 6])
        expected_b[0] = 6
        check()

        system.set(np.array([True, False, True]).nonzero()[0], 7)
        expected_b[[0, 2]] = 7
        check()

        system.add((0, 1), 0.25)
        expected_A[0, 1] += 0.25
        check()

        system.add(([0, 1, 0, 1], [0, 1, 1, 0]), [1, 1, -1, -1])
        expected_A[:2, :2] += [[1, -1], [-1, 1]]
        check()

        value = np.array([1.0])
        system.add(0, value)
        value[:] = 9
        expected_b[0] += 1
        check()

        system.set((2, 0), -1)
        expected_A[2, 0] = -1
        check()

        system.set((2, [0, 1]), 0)
        expected_A[2, :2] = 0
        check()

        for index in (np.array([2], np.uint8), slice(1, None), [True, False, True]):
            system.add(index, 1)
            expected_b[index] += 1
            check()

        for pair in (np.ix_([0, 1], [0, 1]), (slice(2), [0, 1]), (slice(None), 0), (b > 2, 2)):
            value = np.full_like(expected_A[pair], 0.5)
            value.flat[0] = 1
            system.add(pair, value)
            expected_A[pair] += value
            check()

        system.set((slice(None), slice(None)), A[0] + 9 * np.eye(3))
        expected_A[:, :] = A[0] + 9 * np.eye(3)
        check()

        assert system.update(A, b) == (A != expected_A).sum() + (b != expected_b).sum()
        assert system.update(A, b) == 0
        assert system.update() == 0
        expected_A = A
        expected_b = b
        check()


def test_invalid_update_leaves_the_system_unchanged(backend: Backend) -> None:
    with backend.live(A, b) as system:
        for invalid in (3, -4, [0, 3], (0, 3), (3, 0), (0, 1, 2)):
            with pytest.raises(IndexError):
                system.add(invalid, 1)
        with pytest.raises(TypeError, match=r"integer index.*0.5"):
            system.set(0.5, 1)
        with pytest.raises(weir.errors.UnknownName):
            system.set("bus7", 1)
        with pytest.raises(IndexError, match="mask"):
            system.set([True, False], 1)

        for index, value in [(0, np.nan), (0, 1j), ([0, 1], [1, 2, 3]), ((0, 0), np.inf), (0, "a")]:
            with pytest.raises(weir.errors.InvalidSystem):
                system.set(index, value)

        with pytest.raises(weir.errors.InvalidSystem, match="shape"):
            system.update(np.eye(2))
        with pytest.raises(weir.errors.InvalidSystem):
            system.update(2 * A, [1, 2, np.nan])
        for invalid in (A * [np.nan, 1, 1], np.full((3, 3), np.inf)):
            with pytest.raises(weir.errors.InvalidSystem, match=r"A\[0, 0\]"):
                system.update(invalid, 2 * b)
        for larger_b in (None, b, [1, 2, 3, np.nan], [1, 2, 3, 1e101]):
            with pytest.raises(weir.errors.InvalidSystem):
                system.update(np.eye(4), larger_b)
        with pytest.raises(weir.errors.InvalidSystem, match="shape"):
            system.update(np.eye(2), [1, 2])
        with pytest.raises(weir.errors.InvalidSystem):
            system.add(([0, 1], [0, 1]), [1, 1e101])

        found_A, found_b = system.read_system()
        assert found_A.toarray().tolist() == A.tolist()
        assert found_b.tolist() == b.tolist()
        assert next(system.states()).version == 0
        np.testing.assert_allclose(system.x, np.linalg.solve(A, b))


def test_rejected_update_is_rolled_back(backend: Backend) -> None:
    with backend.live(A, b) as system:
        with pytest.raises(weir.errors.InvalidSystem):
            system.set(0, 1e101)
        with pytest.raises(weir.errors.InvalidSystem):
            system.update(A + 1, b + [0, 0, 1e101])
        assert system.update(A, b) == 0
        np.testing.assert_allclose(system.x, np.linalg.solve(A, b))


def test_oversized_update_is_atomic(backend: Backend, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("weir._remote.session.MAX_EDITS", 4)
    steps = ChangingGrid(seed=4, side=5)
    with backend.live(steps.A, steps.b) as system:
        invalid = np.r_[steps.b[:-1], 1e110]
        for change in (lambda: system.update(2 * steps.A, invalid), lambda: system.add(slice(None), invalid)):
            with pytest.raises(weir.errors.InvalidSystem):
                change()
        found_A, found_b = system.read_system()
        assert (found_A.toarray() == steps.A).all()
        assert (found_b == steps.b).all()

        steps.A *= 2
        assert system.update(steps.A) == np.count_nonzero(steps.A)
        steps.assert_solved_by(system.x)

        system.add(range(10), np.arange(10.0))
        system.set(range(15, 25), 3.0)
        steps.b[:10] += range(10)
        steps.b[15:] = 3
        steps.assert_solved_by(system.x)
        assert next(system.states()).version == 3


def test_shared_system_accepts_an_oversized_update_but_no_oversized_edit(server: weir.server.Server) -> None:
    n = 1_025
    dense = np.ones((n, n)) + 1e5 * np.eye(n)
    with server.live(dense, np.ones(n)) as owner:
        system = server.open(owner.session_id)
        with pytest.raises(weir.errors.InvalidSystem, match="several calls"):
            system.add((slice(None), slice(None)), 1.0)
        assert system.update(2 * dense) == n * n > 2**20
        assert (owner.read_system()[0].toarray() == 2 * dense).all()


def test_update_accepts_a_much_denser_matrix(backend: Backend) -> None:
    dense = np.ones((100, 100)) + 200 * np.eye(100)
    with backend.live(sparse.eye_array(100), np.ones(100)) as system:
        system.add(0, 1.0)
        assert system.update(dense) == 10_000
        assert system.update(dense) == 0
        np.testing.assert_allclose(system.x, np.linalg.solve(dense, np.r_[2, np.ones(99)]), rtol=1e-6)


def test_closing_a_server_closes_its_systems_and_connections(server: weir.server.Server) -> None:
    with weir.connect(server.url) as client:
        system = client.live(A, b)
        session = only_session(server.url)
    assert get_json(server.url, f"status/{session}")["status"] == 404
    assert not any(connection.is_usable() for connection in client._connections.values())
    for use in (lambda: system.x, lambda: client.solve(A, b)):
        with pytest.raises(weir.errors.Closed):
            use()


def test_x_is_read_only_and_cached_until_the_next_update(backend: Backend) -> None:
    with backend.live(A, b) as system:
        x = system.x
        assert system.x is x
        assert not x.flags.writeable
        assert np.abs(x - np.linalg.solve(A, b)).max() <= system.error_bound
        assert system.error_bound_kind in ("proven", "estimated")
        assert system.residual_norm < 1e-7
        system.add(0, 1)
        assert system.x is not x
        last = system.x
    assert system.x is last
    with pytest.raises(weir.errors.Closed):
        system.add(0, 1)
    assert system.x is last


def test_unsolvable_system_raises_until_an_update_fixes_it(backend: Backend) -> None:
    with backend.live([[1, 1], [1, 1]], [1, 1]) as system:
        with pytest.warns(weir.WeirWarning, match="not unique"):
            np.testing.assert_allclose(system.x.sum(), 1)
        (part,) = system.undetermined
        assert part.unknowns == (0, 1)
        system.add(0, 1)
        with pytest.raises(weir.errors.SolveError) as raised:
            system.x
        assert raised.value.x.shape == (2,)
        assert raised.value.reason == "singular"
        assert raised.value.hint
        system.add((0, 0), 1)
        np.testing.assert_allclose(system.x, [1, 0], atol=1e-12)
        assert system.undetermined == ()


def test_update_accepts_a_system_that_has_grown(backend: Backend) -> None:
    with backend.live(A[:2, :2], b[:2]) as system:
        before = system.x
        assert system.update(A, b) == 6 + 3
        assert len(system) == 3
        np.testing.assert_allclose(system.x, np.linalg.solve(A, b))
        system.add(-1, 1.0)
        np.testing.assert_allclose(system.x, np.linalg.solve(A, b + [0, 0, 1]))
        system.replace(A[:2, :2], b[:2])
        np.testing.assert_allclose(system.x, before)


def test_a_notebook_shows_size_method_and_residual(backend: Backend) -> None:
    # The residual of a smaller system can be exactly zero, which the plot leaves out.
    with backend.live(np.eye(30) + np.ones((30, 30)) / 7, np.sqrt(np.arange(30))) as system:
        for _ in range(5):
            system.add(0, 1)
            system.x
        page = ElementTree.fromstring(system._repr_html_())
        texts = " ".join(page.itertext())
        assert "30 unknowns, 900 nonzeros, 5 updates" in texts
        assert "solved" in texts
        assert "direct" in texts
        assert repr(system).endswith(f".{type(system).__name__} of 30 unknowns, 5 updates>")
        if backend is not weir:
            points = page.find(".//polyline").get("points").split()
            assert len(points) >= 2
            assert all(0 <= float(y) <= 80 for _, y in (point.split(",") for point in points))
    assert "5 updates, closed" in system._repr_html_()


def test_threads_can_update_one_system_concurrently(backend: Backend) -> None:
    with backend.live(np.eye(50) * 2, np.zeros(50)) as system:

        def work(thread: int) -> None:
            for number in range(25):
                system.add(thread, 1)
                system.add(49, 1)
                assert system.x[thread] >= (number + 1) / 2 - 1e-6

        threads = [threading.Thread(target=work, args=(thread,)) for thread in range(8)]
        for thread in threads:
            thread.start()
        for thread in threads:
            thread.join()
        np.testing.assert_allclose(system.x[:8], 12.5)
        np.testing.assert_allclose(system.x[49], 100)


def test_unnamed_system_can_be_opened_until_its_creator_closes_it(server: weir.server.Server) -> None:
    with server.live(A, b) as creator:
        session = creator.session_id
        with server.open(session) as opened:
            assert len(opened) == 3
            assert opened.x.tolist() == creator.x.tolist()
            opened.add(0, 0.5)
        np.testing.assert_allclose(creator.x, np.linalg.solve(A, b + [0.5, 0, 0]), atol=1e-7)

        opened = server.open(session)
        states = opened.states()
        next(states)
    with pytest.raises(weir.errors.SessionEnded) as raised:
        list(states)
    assert raised.value.reason == "deleted"

    wait_until(lambda: get_json(server.url, "status")["sessions"] == [])
    server.solve(A, b)
    for name in (session, "nonsense", only_session(server.url)):
        with pytest.raises(weir.errors.SessionNotFound):
            server.open(name)


def test_replaced_private_system_is_reopened_after_a_loss(server: weir.server.Server) -> None:
    with server.live(np.eye(2), [1, 1]) as system:
        system.replace(sparse.csc_array(A), b)
        with pytest.raises(weir.errors.InvalidSystem):
            system.replace(np.eye(4), np.full(4, 1e101))
        server.request("DELETE", f"sessions/{only_session(server.url)}").read()
        system.add(-1, 1)
        np.testing.assert_allclose(system.x, np.linalg.solve(A, b + [0, 0, 1]), atol=1e-7)


def add_lines(system: weir.Live, bus: int, neighbors: np.ndarray, susceptances: np.ndarray) -> None:
    """Add lines from `bus` to its `neighbors`. A negative susceptance removes a line."""
    here = np.full(len(neighbors), bus)
    rows = [*here, *neighbors, *here, *neighbors]
    cols = [*neighbors, *here, *here, *neighbors]
    system.add((rows, cols), [*-susceptances, *-susceptances, *susceptances, *susceptances])


def test_removing_all_lines_isolates_a_bus_and_restoring_them_restores_x(backend: Backend) -> None:
    folder = Path(__file__).parents[3] / "scenarios" / "systems"
    grid = sparse.csr_array(mmread(folder / "ieee118.mtx"))
    load = mmread(folder / "ieee118_b.mtx").ravel()
    rng = np.random.default_rng(1)
    # Skip buses that are connected to the slack bus, which has no row.
    buses = np.flatnonzero((grid.sum(axis=1) < 1e-9) & (load != 0))
    with backend.live(grid, load) as system:
        before = system.x
        for bus in rng.choice(buses, sample_or_full(60, 400)):
            neighbors = rng.permutation(np.setdiff1d(grid[[bus]].indices, [bus]))
            lines = -grid[[bus]].toarray()[0, neighbors]

            # Remove the lines in a random number of batches.
            for part in np.array_split(np.arange(len(neighbors)), rng.integers(1, len(neighbors) + 1)):
                add_lines(system, bus, neighbors[part], -lines[part])
            with pytest.raises(weir.errors.SolveError, match=rf"\b{bus}\b") as raised:
                system.x
            assert raised.value.reason == "singular"

            add_lines(system, bus, neighbors, lines)
            np.testing.assert_allclose(system.x, before, atol=1e-6)


def test_a_penalty_of_1e40_fixes_an_unknown(backend: Backend) -> None:
    with backend.live([[1e40, -1, 0], [-1, 2, -1], [0, -1, 2]], [3e40, 0, 0]) as system:
        np.testing.assert_allclose(system.x, [3, 2, 1], rtol=1e-6)
        system.add((2, 2), 1e40)
        system.add(2, 5e40)
        np.testing.assert_allclose(system.x, [3, 4, 5], rtol=1e-6)


def test_rounding_threshold_depends_only_on_additions_to_the_same_entry(backend: Backend) -> None:
    with backend.live(np.diag([1e20, 1.0, 1e-9]), [1e20, 1.0, 1e-9]) as system:
        # Neither a penalty in the same row nor an overwritten penalty in the same entry may round a small sum to 0.
        system.add((0, 1), 1e-3)
        system.add((1, 1), 1e20)
        system.set((1, 1), 1.0)
        system.add((1, 1), 1e-3 - 1.0)
        system.add((2, 2), 1e-9)
        np.testing.assert_allclose(system.x, [1, 1000, 0.5], rtol=1e-6)


@pytest.mark.parametrize("changed", [0, 1])
def test_private_system_notices_another_client_and_is_no_longer_reopened(
    server: weir.server.Server, changed: int
) -> None:
    with server.live(A, b) as creator:
        opened = server.open(only_session(server.url))
        opened.set((0, 2), 50.0)
        assert creator.update(A, b + [0, 0, changed]) == 1 + changed
        np.testing.assert_allclose(creator.x, np.linalg.solve(A, b + [0, 0, changed]), atol=1e-7)
        opened.set(2, 9.0)
        np.testing.assert_allclose(creator.x, np.linalg.solve(A, [1, 2, 9]), atol=1e-7)
        opened.delete()
        with pytest.raises(weir.errors.SessionEnded):
            creator.add(0, 1.0)
