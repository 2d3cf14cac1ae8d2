"""Tests that the Python benchmarks measure what they claim. No test asserts a speed."""

import itertools
import json
import subprocess
import sys
from functools import partial
from pathlib import Path
from types import SimpleNamespace

import networkx
import numpy as np
import pytest
import scipy.linalg
from scipy import sparse
from scipy.sparse import linalg

import applications
import cold
import common
import loop
from peers import changes, systems
from peers.in_process import Cholmod, Klu, Pardiso
from peers.sequences import DropIn, Reuse
from workloads import recording


def script(*arguments: object) -> str:
    command = [sys.executable, *map(str, arguments)]
    return subprocess.run(command, cwd=common.ROOT / "benches", check=True, stdout=subprocess.PIPE, text=True).stdout


def small_task(**alternatives: loop.Opener) -> loop.Task:
    return loop.Task(
        systems.poisson(8),
        partial(changes.diagonal_entries, 2),
        warm_up_steps=8,
        timed_steps=16,
        weir=loop.live,
        alternatives=alternatives,
    )


def stale(A: sparse.csr_array, b: np.ndarray) -> loop.Solver:
    """Opens a wrong solver, which returns the initial solution after every step."""
    x = linalg.spsolve(A, b)
    return lambda step: x


def test_newton_systems_are_recorded_although_lightsim2grid_is_installed() -> None:
    import lightsim2grid  # noqa: F401

    (first, first_mismatch), *_, (last, last_mismatch) = systems.newton_systems()
    assert np.array_equal(first.indices, last.indices)
    assert not np.array_equal(first.data, last.data)
    assert abs(last_mismatch).max() < 0.1 * abs(first_mismatch).max()


def test_bicgstab_needs_at_least_40_iterations_on_the_graph_with_communities() -> None:
    iterates = []
    _, status = linalg.bicgstab(*systems.communities(1 << 16), rtol=1e-8, callback=iterates.append)
    assert status == 0
    assert len(iterates) >= 40


@pytest.mark.parametrize("count", [1, 20])
def test_link_edits_give_the_page_rank_of_the_edited_graph(count: int) -> None:
    A, b = systems.communities(300)
    links = changes.Links(A, count, steps=6)
    A = links.A.copy()
    replica = links.A.toarray()
    appeared = 0
    disappeared = 0
    for step in links.steps(A, b):
        before = replica != 0
        np.add.at(replica, step.index, step.amounts)
        after = replica != 0
        appeared += (after & ~before).sum()
        disappeared += (before & ~after).sum()

        graph = networkx.from_numpy_array((replica.T < 0).astype(int), create_using=networkx.DiGraph)
        ranks = networkx.pagerank(graph, tol=1e-14, max_iter=1_000)
        x = linalg.spsolve(step.A, step.b)
        np.testing.assert_allclose(x / x.sum(), [ranks[page] for page in range(300)], rtol=1e-8)
    assert appeared == disappeared == 3 * count


def test_a_line_goes_out_and_comes_back() -> None:
    original, b = systems.power_grid()
    steps = changes.outages(changes.meshed_lines(original), original.copy(), b)
    for _ in range(20):
        assert next(steps).A.count_nonzero() == original.nnz - 2
        assert abs(next(steps).A - original).max() <= 1e-15 * abs(original).max()


@pytest.mark.parametrize("name", ["grid/outage", "grid/100-of-b", "grid/100-of-A", "heat-10k/local"])
def test_every_alternative_follows_the_steps(name: str) -> None:
    task = loop.TASKS[name]()
    for solver, opener in task.alternatives.items():
        assert loop.Run(task, opener).advance(10), solver


def test_all_solvers_take_the_same_steps() -> None:
    seen = {"weir": [], "peer": []}

    def observed(name: str, A: sparse.csr_array, b: np.ndarray) -> loop.Solver:
        def solve(step: changes.Step) -> np.ndarray:
            seen[name].append(step.A.data.tolist())
            return loop.scipy_spsolve(step)

        return solve

    task = small_task(peer=partial(observed, "peer"))
    task.weir = partial(observed, "weir")
    result = loop.measure(task)
    assert seen["weir"] == seen["peer"]
    assert len(set(map(tuple, seen["weir"]))) == 24
    assert result["open"].keys() == seen.keys()


def test_a_wrong_alternative_is_excluded_and_named() -> None:
    result = loop.measure(small_task(KLU=partial(loop.factorized, Klu), stale=stale))
    assert result["alternatives"]["stale"] is None
    assert result["wrong"] == ["stale"]
    assert "stale in `row`" in loop.markdown({"row": result})


@pytest.mark.parametrize(
    "create", [partial(small_task, KLU=partial(loop.factorized, Klu)), loop.TASKS["heat-10k/local"]]
)
def test_a_wrong_answer_of_weir_ends_the_benchmark(create: partial) -> None:
    task = create()

    def stale_entry(A: sparse.csr_array, b: np.ndarray) -> loop.Solver:
        solve = stale(A, b)
        return lambda step: solve(step)[step.index]

    reads_one_entry = task.is_correct is not loop.solves
    task.weir = stale_entry if reads_one_entry else stale
    with pytest.raises(SystemExit, match="wrong answer"):
        loop.measure(task)


def test_rows_that_read_one_entry_are_not_in_the_geometric_mean() -> None:
    def result(ms: float) -> dict:
        return {"weir": 1, "alternatives": {"KLU": ms}, "open": {"weir": 1, "KLU": 1}, "from_scratch": {}, "wrong": []}

    assert "speedups is 2.00" in loop.markdown({"grid/new-b": result(2), "heat-1m/local": result(200)})


@pytest.mark.parametrize("transpose_weight", [1, 0.5])
def test_direct_alternatives_solve_complex_systems(transpose_weight: float) -> None:
    A, b = systems.poisson(6)
    upper = sparse.triu(A, 1) * (1 + 0.5j)
    A, b = systems.canonical(upper + transpose_weight * upper.T + 4j * sparse.eye_array(36), b * (1 - 2j))
    for solve in cold.alternatives(A, "direct").values():
        np.testing.assert_allclose(solve(A, b), np.linalg.solve(A.toarray(), b))


@pytest.fixture
def calls(tmp_path: Path) -> list[recording.Call]:
    """Records SciPy's BDF integrator, which imports `splu` by name and needs no other package."""
    script("-m", "workloads.recording", "scipy_bdf", tmp_path / "calls.npz")
    return recording.load(tmp_path / "calls.npz")


def test_every_solver_replays_a_recording(calls: list[recording.Call]) -> None:
    for solver in applications.SOLVERS.keys() - applications.CHOLESKY:
        assert applications.replay(calls[:20], applications.SOLVERS[solver]()) > 0


def test_every_solver_replays_krylov_solvers_sparse_right_hand_sides_and_reads_of_u(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    A, b = systems.poisson(6)
    module = SimpleNamespace(**recording.SCIPY, renamed_splu=linalg.splu)

    def program() -> None:
        module.cg(A, b, x0=b, rtol=1e-3, M=sparse.diags_array(1 / A.diagonal()))
        module.gmres(A, b, rtol=1e-8, M=linalg.LinearOperator(A.shape, module.spilu(A.tocsc()).solve))
        module.spsolve(A.tocsc(), sparse.eye_array(36, format="csc"))
        module.renamed_splu(A.tocsc()).U.diagonal()
        module.spsolve_triangular(sparse.tril(A, format="csr"), b, lower=True)

    # The recorder replaces the functions in every module that it finds.
    monkeypatch.setattr(recording, "sys", SimpleNamespace(modules={"program": module}))
    monkeypatch.setattr(recording, "prepare", lambda name: program)
    recording.record("program", tmp_path / "calls.npz")
    calls = recording.load(tmp_path / "calls.npz")

    cg, _, gmres, spsolve, splu, _ = calls
    assert cg.options["M"].format == "dia"
    assert np.array_equal(cg.options["x0"], b)
    assert calls[gmres.factor].function == "spilu"
    assert sparse.issparse(spsolve.b)
    assert splu.reads_u
    for solver in applications.SOLVERS.keys() - applications.CHOLESKY:
        assert applications.replay(calls, applications.SOLVERS[solver]()) > 0


def test_an_ill_conditioned_replay_is_checked_by_its_backward_error() -> None:
    A = sparse.csr_matrix(scipy.linalg.hilbert(11))
    calls = [recording.Call("spsolve", A, b=np.cos(np.arange(11) * np.pi))]
    with pytest.raises(applications.WrongAnswer):
        applications.replay(calls, DropIn(linalg))
    assert applications.replay(calls, DropIn(linalg), is_correct=applications.is_backward_stable) > 0
    wrong = DropIn(SimpleNamespace(spsolve=lambda A, b: b))
    with pytest.raises(applications.WrongAnswer):
        applications.replay(calls, wrong, is_correct=applications.is_backward_stable)


def test_a_cold_solver_that_is_right_only_once_has_no_time() -> None:
    system = systems.poisson(4)
    solves = itertools.count()

    def right_only_once(A: sparse.csr_array, b: np.ndarray) -> np.ndarray:
        x = linalg.spsolve(A, b)
        # The first solve is of another system, and loads the library.
        return x if next(solves) < 2 else np.zeros_like(x)

    assert cold.measure(right_only_once, system, limit=60) is None
    assert cold.measure(linalg.spsolve, system, limit=60) > 0


def test_a_replay_checks_its_last_answer(calls: list[recording.Call]) -> None:
    solves = itertools.count(1)
    last = sum(call.function == "solve" for call in calls)

    def splu(A: sparse.spmatrix) -> SimpleNamespace:
        factor = linalg.splu(A)

        def solve(b: np.ndarray) -> np.ndarray:
            x = factor.solve(b)
            return x * (1 + 1e-6) if next(solves) == last else x

        return SimpleNamespace(solve=solve)

    with pytest.raises(applications.WrongAnswer, match=f"call {len(calls) - 1} "):
        applications.replay(calls, DropIn(SimpleNamespace(splu=splu, spsolve=None)))


@pytest.mark.parametrize("create", [Klu, Cholmod, partial(Pardiso, symmetric=True, definite=True)])
def test_reuse_analyzes_each_pattern_once(create: type) -> None:
    small, b = systems.poisson(3)
    large, c = systems.poisson(4)
    analyzed = []
    sequence = [(small, b), (large, c), (2 * small, b), (small, 1j * b), (3 * large, c)]

    def analyze(A: sparse.csr_array, symmetric: bool) -> object:
        analyzed.append(A.shape[0])
        return create(A)

    solver = Reuse(analyze)
    applications.replay([recording.Call("spsolve", A, b=rhs) for A, rhs in sequence], solver)
    assert analyzed == [9, 16]


def test_compare_prints_the_change_of_each_row(tmp_path: Path) -> None:
    stored = tmp_path / "stored.json"
    stored.write_text(json.dumps({"loop": {"tiny/spsolve": {"weir": 4_000, "alternatives": {"spsolve": 1_000}}}}))
    output = script("loop.py", "tiny", "grid/splu-1", "--compare", stored, "--save", tmp_path / "new.json")
    assert "| `tiny/spsolve` | 4,000 → " in output
    assert "| 0.25 → " in output
    assert "new row" in output
    assert list(json.loads((tmp_path / "new.json").read_text())["loop"]) == ["tiny/spsolve", "grid/splu-1"]


def test_the_page_shows_the_stored_results_of_every_row() -> None:
    import report

    results = common.read_results(report.RESULTS)
    page = report.PAGE.read_text()
    rows = {"applications": applications.WORKLOADS, "cold": cold.SYSTEMS, "loop": loop.TASKS}
    assert {part: list(results[part]) for part in rows} == {part: list(names) for part, names in rows.items()}
    assert report.TABLES.keys() - results.keys() == set()
    assert page == common.fill(page, report.page_sections(results)), "run `python benches/report.py --redraw`"
