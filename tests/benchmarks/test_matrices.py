"""Tests that the benchmark of real matrices measures what it claims. No test asserts a speed."""

import gzip
import json
import shutil
import subprocess
import sys
from collections.abc import Iterator
from fractions import Fraction
from pathlib import Path

import numpy as np
import pytest
import scipy.io
from scipy import sparse
from scipy.sparse import linalg

import common
import matrices
from peers import matrix_files, systems, tasks
from peers.matrix_files import Case, Errors
from peers.tasks import Measurement

ACCURATE = Errors(1e-16, 1e-15)
INACCURATE = Errors(1e-6, 1e-3)


def finished(*measurements: Measurement) -> matrices.Run:
    return matrices.Run(matrices.Outcome.FINISHED, 1, {measurement.task: measurement for measurement in measurements})


def script(root: Path, *arguments: object) -> str:
    command = [sys.executable, root / "benches/matrices.py", *arguments]
    return subprocess.run(command, check=True, stdout=subprocess.PIPE, text=True).stdout


@pytest.fixture
def folder(tmp_path: Path) -> Path:
    """Writes one matrix that is measured, and three that are skipped."""
    folder = tmp_path / "matrices"
    folder.mkdir()
    A, _ = systems.poisson(23)
    sparse.save_npz(folder / "poisson.npz", A)
    sparse.save_npz(folder / "small.npz", A[:50, :50])
    sparse.save_npz(folder / "singular.npz", sparse.diags_array(np.arange(600.0)))
    scipy.io.mmwrite(folder / "vector.mtx", np.ones((600, 1)))
    return folder


def test_a_sequence_is_read_in_numerical_order_from_any_format(tmp_path: Path) -> None:
    A, _ = systems.poisson(3)
    sparse.save_npz(tmp_path / "step.npz", A.tocoo())
    scipy.io.mmwrite(tmp_path / "step@2.mtx", 2 * A.astype(int))
    with gzip.open(tmp_path / "step@10.mtx.gz", "wb") as file:
        scipy.io.mmwrite(file, 3 * A)
    (tmp_path / "notes.txt").touch()
    sequences = matrix_files.find(tmp_path)
    assert list(sequences) == ["step"]
    assert len(sequences["step"]) == 3
    for multiple, path in enumerate(sequences["step"], 1):
        np.testing.assert_array_equal(matrix_files.read(path).toarray(), multiple * A.toarray(), strict=True)


@pytest.mark.parametrize("A", [systems.poisson(6)[0], systems.convection(6)[0], (1 + 1j) * systems.poisson(6)[0]])
def test_every_peer_performs_every_task_accurately(A: sparse.csr_array) -> None:
    case = Case([A])
    assert not np.array_equal(case.matrices[0].data, case.matrices[1].data)
    for name, contender in tasks.peers(case).items():
        errors = {measurement.task: measurement.errors.forward for measurement in contender(case)}
        assert errors.keys() == {"cold", "values", "solve"} and max(errors.values()) < 1e-12, name


@pytest.mark.parametrize("unit", [1, 1j])
def test_the_forward_error_agrees_with_exact_arithmetic_below_the_unit_roundoff(unit: complex) -> None:
    A = sparse.csr_array(unit * np.array([[3.0, 1.0], [0.0, 7.0]]))
    exact = [Fraction(2, 7), Fraction(1, 7)]
    x = np.array([float(entry) for entry in exact])
    expected = max(abs(Fraction(rounded) - entry) for rounded, entry in zip(x, exact)) / max(exact)
    found = matrix_files.forward_error(A, unit * np.ones(2), x, linalg.splu(A.tocsc()))
    assert found == pytest.approx(float(expected), rel=1e-6, abs=0)


def test_an_inaccurate_peer_is_excluded_and_an_inaccurate_refactorization_is_charged_the_cold_time() -> None:
    scipy_run = finished(Measurement("cold", 9, ACCURATE), Measurement("values", 9, ACCURATE))
    peers = {
        "wrong": finished(Measurement("cold", 1, INACCURATE), Measurement("values", 1, INACCURATE)),
        "stale pivots": finished(Measurement("cold", 5, ACCURATE), Measurement("values", 2, INACCURATE)),
    }
    for task in ("cold", "values"):
        assert matrices.alternatives_ms(task, scipy_run, peers) == {"SciPy": 9, "stale pivots": 5}


def test_a_contender_is_stopped_at_its_limit_and_retains_its_earlier_results() -> None:
    def endless(case: Case) -> Iterator[Measurement]:
        yield Measurement("cold", 1, ACCURATE)
        while True:
            pass

    run = matrices.run_in_child(endless, Case([systems.poisson(3)[0]]), 0.1)
    assert run.outcome is matrices.Outcome.STOPPED
    assert list(run.results) == ["cold"]


def test_a_task_that_fails_or_is_inaccurate_is_shown_as_missing(monkeypatch: pytest.MonkeyPatch) -> None:
    def failing(case: Case) -> Iterator[Measurement]:
        raise TypeError("unknown option")

    monkeypatch.setitem(tasks.WEIR, "refine=extra", failing)
    monkeypatch.setitem(tasks.WEIR, "refine=none", lambda case: iter([Measurement("solve-none", 1, INACCURATE)]))
    result = matrices.compare(Case([systems.poisson(6)[0]]))
    assert [task for task, ms in result["weir"].items() if ms is None] == ["solve-none", "solve-extra"]
    assert result["forward_errors"].keys() == {"SciPy", "solve"}
    text = matrices.markdown({"row": result})
    assert '`refine="extra"` | 0 | – |' in text
    assert "solve-none in `row`" in text


def test_unsuitable_matrices_are_skipped_and_saved_results_can_be_compared(folder: Path, tmp_path: Path) -> None:
    saved = tmp_path / "saved.json"
    script(common.ROOT, folder, "--save", saved)
    results = json.loads(saved.read_text())["matrices"]
    assert list(results) == ["poisson"]
    before = matrices.ratio_cell(matrices.speedup(results["poisson"], "cold"))
    assert f"| geometric mean | {before} → " in script(common.ROOT, folder, "poisson", "--compare", saved)


def test_store_replaces_only_the_matrices(folder: Path, tmp_path: Path) -> None:
    root = tmp_path / "repository"
    for part in ("benches", "docs/reference", "docs/images"):
        shutil.copytree(common.ROOT / part, root / part)
    shutil.copy(common.ROOT / "README.md", root)
    script(root, folder, "--store")
    before = common.read_results(common.RESULTS)
    after = common.read_results(root / "benches/results.json")
    assert list(after["matrices"]) == ["poisson"]
    assert all(after[part] == before[part] for part in before.keys() - {"matrices", "setup"})
    assert matrices.markdown(after["matrices"]) in (root / "docs/reference/benchmarks.md").read_text()
    runs = after["setup"]["runs"]
    assert runs["matrices"]["command"] == f"python benches/matrices.py {folder} --store"
    assert runs["cold"] == before["setup"]["runs"]["cold"]
