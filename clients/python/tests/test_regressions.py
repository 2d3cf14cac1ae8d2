"""Inputs from bug reports on which weir used to hang, or return wrong or misleading results.

Expected values come from a closed form, 80-digit arithmetic or SciPy.
"""

import json
from fractions import Fraction
from pathlib import Path
from typing import Any

import numpy as np
import pytest
import scipy.io
from scipy import sparse
from scipy.sparse import linalg

import interfaces
import textbook
import weir
from helpers import Backend
from sweep import sample_or_full

CASES = Path(__file__).parents[3] / "tests/it/cases"
INTERFACES = {
    name: pytest.param(solve, id=name, marks=pytest.mark.server if name in interfaces.WITH_SERVER else ())
    for name, solve in (interfaces.WITH_OPTIONS | interfaces.DROP_INS).items()
}
every_interface = pytest.mark.parametrize("solve", INTERFACES.values())


def case(name: str) -> tuple[sparse.csr_array, np.ndarray]:
    A = sparse.csr_array(scipy.io.mmread(CASES / f"{name}.mtx"), dtype=float)
    return A, scipy.io.mmread(CASES / f"{name}_b.mtx").ravel().astype(float)


def eigenproblem(n: int) -> tuple[sparse.csr_array, np.ndarray, np.ndarray]:
    """Return tridiag(−1, 2, −1), its smoothest eigenvector as b, and the solution."""
    b = np.sin(np.pi * np.arange(1, n + 1) / (n + 1))
    return textbook.second_difference(n, "dirichlet"), b, b / (4 * np.sin(np.pi / (2 * n + 2)) ** 2)


def test_a_live_system_settles_at_the_rounding_floor_and_drop_ins_return(backend: Backend) -> None:
    A, b, expected = eigenproblem(1_000)
    with backend.live(A, np.zeros(len(b)), tolerance=1e-12) as system:
        system.update(b=b)
        result = interfaces.read(system)
    assert result.rounding_limited
    assert result.warning is None
    for x in (result.x, weir.factorized(A)(b), weir.spsolve(A, np.c_[b, b])[:, 1]):
        np.testing.assert_allclose(x, expected, rtol=1e-9)


@pytest.mark.server
def test_a_leaky_chain_settles_at_the_default_tolerance_and_becomes_idle() -> None:
    opened, change = (json.loads((CASES / f"{name}.json").read_text()) for name in ("spin-live", "spin-live-change"))
    data = opened["matrix"]["data"]
    values = data["values"]
    indices = data["col_indices"]
    pointers = data["row_pointers"]

    with interfaces.server().live(sparse.csr_array((values, indices, pointers)), opened["vector"]) as system:
        system.add(change["delta_costs"]["indices"], change["delta_costs"]["values"])
        result = interfaces.read(system)
        assert result.rounding_limited
        assert result.x[0] == pytest.approx(5499999533.378, abs=1e-3)

        # Each verification runs a quantum, in which a session that is not idle would do more work.
        statuses = []
        for _ in range(20):
            assert system.verify()
            statuses.append(json.loads(interfaces.request(f"sessions/{system.session_id}")))
    assert statuses[-1]["settled"]
    assert statuses[-1]["flops"] == statuses[-2]["flops"]


@pytest.mark.parametrize("method", ["hybrid", "direct", "cg", "gmres", "gauss_seidel"])
@pytest.mark.parametrize("solve", [INTERFACES[name] for name in interfaces.WITH_OPTIONS])
def test_an_unreachable_tolerance_gives_the_best_attainable_accuracy(solve: Any, method: str) -> None:
    A = textbook.heat_step(2, 1.0, 400)
    b = np.random.default_rng(0).random(400)
    result = solve(A, b, tolerance=1e-30, method=method)
    assert (result.outcome, result.rounding_limited, result.warning) == ("converged", True, None)
    np.testing.assert_allclose(result.x, linalg.spsolve(A.tocsc(), b), rtol=1e-13)


@pytest.mark.parametrize("value", [None, "off", float("nan"), -1, 1])
def test_an_invalid_update_tolerance_is_rejected_by_name(backend: Backend, value: Any) -> None:
    with pytest.raises(weir.errors.InvalidOption, match="update_tolerance"):
        backend.live([[1]], [1], update_tolerance=value)


@pytest.mark.parametrize(
    ("n", "options", "gained"), [(50, {}, 5e-3), (500, {}, 5e-3), (500, {"update_tolerance": 0}, 0)]
)
def test_a_warm_rod_gains_the_added_heat_unless_the_update_tolerance_is_off(
    backend: Backend, n: int, options: Any, gained: float
) -> None:
    A = textbook.heat_step(1, 0.1, n)
    x = np.full(n, 300.0)
    source = 1e-5 * np.eye(n)[25]
    with backend.live(A, x, **options) as system:
        x = start = system.x
        for _ in range(500):
            system.update(b=x + source)
            x = system.x
    assert (x - start).sum() == pytest.approx(gained, abs=5e-6 if gained else 1e-3)


@pytest.mark.parametrize("n", [2, 1_000])
@pytest.mark.parametrize("huge", [1e9, 1e15])
def test_a_huge_entry_does_not_hide_an_update_of_an_uncoupled_unknown(backend: Backend, n: int, huge: float) -> None:
    A = 2 * sparse.eye_array(n)
    b = np.r_[huge, np.ones(n - 1)]
    solve = weir.factorized(A)
    with backend.live(A, b) as system:
        for value in (1, 2, 3, 5):
            b[1] = value
            system.update(b=b)
            assert system.x[1] == pytest.approx(value / 2, rel=1e-6)
            assert solve(b)[1] == value / 2


@every_interface
def test_uncoupled_blocks_in_different_units_are_each_solved(solve: Any) -> None:
    block = textbook.heat_step(2, 1.0, 400).tocsc()
    load = np.random.default_rng(0).random(400)
    result = solve(sparse.block_diag([block, 3 * block], "csr"), np.r_[1e15 * load, load])
    np.testing.assert_allclose(result.x[400:], linalg.spsolve(3 * block, load), rtol=1e-5)


def test_drop_ins_keep_the_relative_accuracy_of_small_entries() -> None:
    A = textbook.heat_step(2, 1.0, 1_600).tocsc()
    b = np.eye(1_600)[0]
    expected = linalg.spsolve(A, b)
    assert expected.min() == pytest.approx(3.85e-25, rel=1e-2)
    for solve in interfaces.DROP_INS.values():
        np.testing.assert_allclose(solve(A, b).x, expected, rtol=1e-13)


@pytest.mark.parametrize("stencil", [(-101.0, 102.0, -1.0), (-3.0, 4.0, -1.0), (-1.0, 4.0, -3.0)])
def test_drop_ins_keep_small_entries_upstream_of_a_source(stencil: tuple[float, ...]) -> None:
    A = sparse.diags_array(stencil, offsets=[-1, 0, 1], shape=(200, 200), format="csc")
    b = np.eye(200)[100]
    np.testing.assert_allclose(weir.spsolve(A, b), linalg.spsolve(A, b), rtol=1e-11)


def test_a_sparse_inverse_keeps_tiny_entries() -> None:
    A = sparse.csc_array([[1, 0, 0], [-1e-13, 1, 0], [0, -1e9, 1]])
    inverse = weir.spsolve(A, sparse.eye_array(3, format="csc"))
    np.testing.assert_allclose(inverse.toarray(), [[1, 0, 0], [1e-13, 1, 0], [1e-4, 1e9, 1]], rtol=1e-15, atol=1e-30)


@every_interface
def test_a_closed_valve_is_nearly_singular_through_every_interface(solve: Any) -> None:
    result = solve(*case("closed-valve"))
    assert (result.outcome, result.is_unique) == ("converged", True)
    assert "nearly singular" in result.warning
    if solve in interfaces.DROP_INS.values():
        result = solve(*case("closed-valve"), "extra")
    assert result.x[4] == pytest.approx(49.74171425266, abs=1e-10)


@every_interface
def test_a_matrix_that_is_a_few_ulps_from_singular_is_solved_with_a_warning(solve: Any) -> None:
    gap = 2.0**-46
    result = solve(sparse.csr_array([[1, 1], [1, 1 + gap]]), np.array([1.0, 2.0]))
    assert result.outcome == "converged"
    assert "nearly singular" in result.warning
    np.testing.assert_allclose(result.x, [1 - 1 / gap, 1 / gap], rtol=1e-14)


@every_interface
def test_a_large_null_space_is_not_mistaken_for_an_inconsistency(solve: Any) -> None:
    A, b = case("hubs")
    result = solve(A, b)
    if solve is interfaces.via_spsolve:
        assert np.isnan(result.x).all()  # As in SciPy.
    elif result.outcome == "converged":
        np.testing.assert_allclose(A @ result.x, b, atol=1e-8)
    elif solve is not interfaces.via_factorized:  # It rejects a singular matrix, whatever b is.
        assert result.is_undecided


@pytest.mark.parametrize(("n", "down", "up"), [(18, 10.0, 1.0), (100, 2.0, 1.0), (100, 1.0, 2.0), (625, 10.0, 9.0)])
@pytest.mark.parametrize("batch", [1, 2])
def test_a_queue_with_drift_is_inconsistent_only_if_it_is(n: int, down: float, up: float, batch: int) -> None:
    rates = sparse.diags_array([down, up], offsets=[-1, 1], shape=(n, n))
    if batch > 1:
        rates = sparse.diags_array([down, 20 * up], offsets=[-1, batch], shape=(n, n))
    Q = sparse.csr_array(rates - sparse.diags_array(rates.sum(axis=1)))
    b = Q @ (np.arange(n) % 7 - 3.0)
    result = interfaces.via_python(Q, b)
    assert (result.outcome, result.is_unique) == ("converged", False)
    np.testing.assert_allclose(Q @ result.x, b, atol=1e-5)
    assert interfaces.via_python(Q, b + 1).is_inconsistent


@pytest.mark.parametrize("gap", [1e-7, 1e-11])
@pytest.mark.parametrize("method", ["hybrid", "cg"])
@pytest.mark.parametrize("solve", [interfaces.via_python, interfaces.via_update])
def test_the_error_bound_covers_a_weak_mode_that_b_does_not_excite(solve: Any, method: str, gap: float) -> None:
    smallest_eigenvalue = 8 * np.sin(np.pi / 62) ** 2
    A = sparse.csr_array(
        textbook.laplacian(2, "dirichlet", 900) - smallest_eigenvalue * (1 - gap) * sparse.eye_array(900)
    )
    b = A @ np.random.default_rng(0).uniform(1, 2, 900)
    result = solve(A, b, method=method)
    assert np.abs(result.x - textbook.Oracle(A).solve(b)).max() <= 10 * result.bound


def test_low_rank_systems_are_called_inconsistent_only_if_they_are() -> None:
    rng = np.random.default_rng(0)
    for _ in range(sample_or_full(8, 25)):
        n = rng.integers(5, 160)
        rank = rng.integers(1, 5)
        left = rng.integers(-2, 3, (n, rank)) * (rng.random((n, rank)) < rng.random())
        right = rng.integers(-2, 3, (n, rank)) * (rng.random((n, rank)) < rng.random())
        is_symmetric = rng.random() < 0.5
        A = sparse.csr_array(left @ (left if is_symmetric else right).T, dtype=float)
        consistent = interfaces.via_python(A, A @ rng.integers(-3, 4, n))
        inconsistent = interfaces.via_python(A, rng.random(n))

        # A null space of up to 64 dimensions is always analyzed.
        may_be_undecided = n > 64
        assert consistent.outcome == "converged" or (may_be_undecided and consistent.is_undecided)
        assert inconsistent.is_inconsistent or (may_be_undecided and inconsistent.is_undecided)


@every_interface
def test_hybrid_factorizes_when_a_weak_link_stalls_cg(solve: Any) -> None:
    result = solve(*case("weak-link"))
    assert (result.outcome, result.warning) == ("converged", None)
    np.testing.assert_allclose(result.x[[0, 219]], [56.520167, 1.10000075e8], rtol=1e-8)


@every_interface
def test_a_tiny_pivot_is_no_reason_for_a_warning(solve: Any) -> None:
    result = solve(*case("tiny-corner"))
    assert (result.outcome, result.warning) == ("converged", None)
    np.testing.assert_allclose(result.x, [1, 2], rtol=1e-15)


def test_lagrange_multipliers_beside_a_stiff_material_are_refined_to_full_accuracy() -> None:
    K = 2e11 * textbook.laplacian(2, "neumann", 144)
    constraints = sparse.eye_array(12, 144)
    A = sparse.block_array([[K, constraints.T], [constraints, None]], format="csr")
    # Small integers keep A @ expected exact.
    expected = np.random.default_rng(0).integers(1, 9, 156).astype(float)
    result = interfaces.via_python(A, A @ expected)
    assert np.abs(result.x - expected).max() <= result.bound < 1e-9


@every_interface
def test_a_decay_chain_is_accurate_in_every_entry_without_a_warning(solve: Any) -> None:
    A, b = case("decay-chain")
    expected = [Fraction(b[0]) / Fraction(A[0, 0])]
    for i in range(1, len(b)):
        expected.append(-Fraction(A[i, i - 1]) * expected[-1] / Fraction(A[i, i]))
    result = solve(A, b)
    assert (result.outcome, result.warning) == ("converged", None)
    np.testing.assert_allclose(result.x, np.array(expected, float), rtol=1e-13)


@pytest.mark.parametrize("seed", range(4))
def test_the_diagnosis_does_not_depend_on_row_scaling_or_row_order(seed: int) -> None:
    rng = np.random.default_rng(seed)
    for _ in range(25):
        n = rng.integers(2, 40)
        A = rng.standard_normal((n, n)) * (rng.random((n, n)) < 0.2) + np.diag(3 + rng.random(n))
        b = rng.standard_normal(n)
        scales = 2.0 ** rng.integers(-45, 46, n)
        order = rng.permutation(n)
        expected = np.linalg.solve(A, b)
        result = interfaces.via_python((scales[:, None] * A)[order], (scales * b)[order])
        assert (result.outcome, result.warning) == ("converged", None)
        assert np.abs(result.x - expected).max() <= 1e-12 * np.abs(expected).max()
        assert result.bound <= 1e-12 * np.abs(expected).max()


@pytest.mark.parametrize("method", ["hybrid", "cg"])
def test_the_bound_grows_when_an_update_makes_the_matrix_nearly_singular(backend: Backend, method: str) -> None:
    L = textbook.laplacian(2, "dirichlet", 400)
    x = np.random.default_rng(0).uniform(1, 2, 400)
    smallest_eigenvalue = 8 * np.sin(np.pi / 42) ** 2
    A = L - smallest_eigenvalue * (1 - 1e-8) * sparse.eye_array(400)
    with backend.live(L, L @ x, method=method) as system:
        interfaces.read(system)
        system.update(A, A @ (x + 1))
        result = interfaces.read(system)
    assert np.abs(result.x - linalg.spsolve(A.tocsc(), A @ (x + 1))).max() <= 10 * result.bound + 1e-6


def cavity_steady_state(detuning: float) -> tuple[sparse.csc_array, np.ndarray]:
    """Return the system for the density matrix of a driven, damped cavity with an atom.

    The cavity has 30 levels, and its many-photon states are nearly empty.
    """
    # The lowering operators, and the identity.
    a = sparse.kron(sparse.diags_array(np.sqrt(np.arange(1, 30)), offsets=1), sparse.eye_array(2))
    atom = sparse.kron(sparse.eye_array(30), sparse.eye_array(2, k=1))
    one = sparse.eye_array(60)

    jumps = [0.6 * a, 0.3 * atom]
    H = detuning * (a.T @ a + atom.T @ atom) + a.T @ atom + atom.T @ a + 0.6 * (a + a.T)
    H = H - 0.5j * sum(jump.T @ jump for jump in jumps)
    liouvillian = 1j * (sparse.kron(one, H.conj()) - sparse.kron(H, one)) + sum(sparse.kron(c, c) for c in jumps)

    # The first equation also requires a trace of 1.
    b = np.eye(1, 3600, dtype=complex).ravel()
    return sparse.csc_array(liouvillian + sparse.csr_array(b[:, None]) @ one.reshape(1, -1)), b


@pytest.mark.parametrize("detuning", [-2.0, 1.5, 2.0])
def test_a_solution_that_decays_by_dozens_of_digits_is_not_left_to_scipy(detuning: float) -> None:
    A, b = cavity_steady_state(detuning)
    expected = linalg.spsolve(A, b)
    with weir.patch_scipy() as patch:
        x = linalg.spsolve(A, b)
    assert "scipy" not in patch.sites[0].methods
    assert np.abs(x - expected).max() <= 1e-13
