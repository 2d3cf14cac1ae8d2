"""Compare every interface with an independent oracle on textbook matrices.

The default run is a sample. ``pytest -m system`` runs the full sweep.
"""

import itertools
import warnings
import zlib
from collections.abc import Iterable, Iterator
from dataclasses import dataclass, field, replace
from typing import NamedTuple

import numpy as np
import pytest
from scipy import sparse
from scipy.sparse import linalg

import interfaces
import textbook
import weir
from helpers import Backend
from interfaces import Result
from textbook import EPS, FAMILIES, Oracle, backward_error

SIZES = (12, 196, 216, 484, 529, 1728, 2197, 51_000)
"""On both sides of the solver's thresholds: 200 (always direct), 500 (errors measured by a factorization), 2,000
(multigrid), 32,768 (cheaper bounds) and 50,000 (separator estimate)."""

TOO_MUCH_FILL = ("laplacian-3d", "network-random", "network-clusters")
"""The oracle would need minutes to factorize these at the largest size."""

SIDES = "in-process", "remote"
SINGLE_SOLVES = {"in-process": ["python"], "remote": ["cli", "http", "remote python"]}
TOLERANCES = (1e-6, 1e-8, 1e-10, 1e-12, 1e-15)
BOUND_SLACK = {"proven": 1, "estimated": 10, "none": 1}
"""The factor by which an error may exceed a bound of each kind."""


@dataclass
class Tally:
    """Collects all violations, so that one run shows the whole picture."""

    violations: list[str] = field(default_factory=list)
    false_alarms: list[str] = field(default_factory=list)
    accurate: int = 0

    def check(self, case: str, result: Result, exact: np.ndarray, singular: bool) -> None:
        if result.outcome != "converged" or result.is_unique == singular:
            self.violations.append(f"{case}: {result.outcome}, unique: {result.is_unique}, {result.detail[:200]}")
            return

        size = np.abs(exact).max()
        difference = result.x - exact
        error = np.abs(difference - (difference.mean() if singular else 0)).max()
        # The oracle itself is rounded to 64 bits.
        allowed = BOUND_SLACK[result.bound_kind] * result.bound + 2 * EPS * size
        if error > allowed:
            self.violations.append(f"{case}: error {error:.2g}, {result.bound_kind} bound {result.bound:.2g}")
        if error > 1e-2 * size and not result.warning:
            self.violations.append(f"{case}: relative error {error / size:.2g} without a warning")

        if error < 1e-8 * size:
            self.accurate += 1
            if result.warning:
                self.false_alarms.append(f"{case}: relative error {error / size:.2g}, {result.warning}")

    def finish(self) -> None:
        for false_alarm in self.false_alarms:
            print(false_alarm)
        print(f"{len(self.false_alarms)} of {self.accurate} accurate results have a warning")
        assert not self.violations, "\n".join(self.violations)
        assert len(self.false_alarms) < 0.01 * self.accurate


def balanced(b: np.ndarray) -> np.ndarray:
    """Return a nearby vector whose entries sum to exactly 0."""
    unit = 2.0 ** np.floor(np.log2(np.abs(b).max()) - 30)
    b = np.round((b - b.mean()) / unit) * unit
    b[0] -= b.sum()
    return b


def updates(
    A: sparse.csr_array, b: np.ndarray, singular: bool, rng: np.random.Generator
) -> Iterator[tuple[str, sparse.csr_array, np.ndarray]]:
    """Yield a sequence of updated systems, changing one load, one load by a tiny amount, all loads, and one edge."""
    for name, size in (("load", 2.0**-3), ("tiny load", 2.0**-30)):
        b = b.copy()
        source, sink = rng.choice(len(b), 2, replace=False)
        b[source] += size
        if singular:
            b[sink] -= size
        yield name, A, b

    b = b + rng.standard_normal(len(b))
    b = balanced(b) if singular else b
    yield "all loads", A, b

    edges = sparse.triu(A, 1).tocoo()
    edge = rng.integers(edges.nnz)
    i = edges.row[edge]
    j = edges.col[edge]
    weight = min(abs(A[i, j]), abs(A[j, i])) / 2
    change = sparse.csr_array(([weight, weight, -weight, -weight], ([i, j, i, j], [i, j, j, i])), A.shape)
    # Strengthening an edge keeps an M-matrix nonsingular only if it is scaled symmetrically.
    if abs(A - A.T).max() > 0 or not np.allclose(A[i, i], A[j, j], rtol=1e3, atol=0):
        change = sparse.csr_array(([A[i, i] / 4], ([i], [i])), A.shape)
    yield "entry", sparse.csr_array(A + change), b


class Update(NamedTuple):
    """A system after an update, with its solution."""

    name: str
    A: sparse.csr_array
    b: np.ndarray
    exact: np.ndarray


def check_drop_ins(tally: Tally, case: str, A: sparse.csr_array, b: np.ndarray, exact: np.ndarray) -> None:
    for name, solve in interfaces.DROP_INS.items():
        result = solve(A, b)
        tally.check(f"{case} {name}", replace(result, bound=np.inf), exact, singular=False)
        if (error := backward_error(A, b, result.x)) > 2e-14:
            tally.violations.append(f"{case} {name}: backward error {error:.2g}")

        result = solve(A, b, "extra")
        # A drop-in reports no bound. Unless it warns, extended precision must give it twelve digits.
        result.bound = np.inf if result.warning else 1e-12 * np.abs(exact).max()
        tally.check(f"{case} {name}, extra", result, exact, singular=False)


def run(
    tally: Tally, family: str, size: int, tolerances: Iterable[float], method: str = "hybrid", sides: tuple = SIDES
) -> None:
    """Solve one system of a family, and then its `updates`, through every interface of the given `sides`."""
    rng = np.random.default_rng(zlib.crc32(f"{family} {size}".encode()))
    A = FAMILIES[family](size, rng)
    singular = textbook.is_singular(family)
    b = rng.random(A.shape[0]) if rng.random() < 0.5 else rng.standard_normal(A.shape[0])
    b = balanced(b) if singular else b

    oracle = Oracle(A, singular)
    exact = oracle.solve(b)
    changed = []
    for name, matrix, rhs in updates(A, b, singular, rng):
        matrix_oracle = oracle if matrix is A else Oracle(matrix, singular)
        changed.append(Update(name, matrix, rhs, matrix_oracle.solve(rhs)))

    if method == "hybrid" and "in-process" in sides and not singular:  # The drop-ins diagnose no null space.
        check_drop_ins(tally, f"{family} {size}", A, b, exact)

    for tolerance, side in itertools.product(tolerances, sides):
        case = f"{family} {size} {method} {tolerance:g}"
        options = {"tolerance": tolerance, "method": method}
        for name in SINGLE_SOLVES[side]:
            tally.check(f"{case} {name}", interfaces.WITH_OPTIONS[name](A, b, **options), exact, singular)

        backend = weir if side == "in-process" else interfaces.server()
        with backend.live(A, b, **options) as system:
            tally.check(f"{case} {side} live", interfaces.read(system), exact, singular)
            for update in changed:
                system.update(update.A, update.b)
                tally.check(f"{case} {side} live, {update.name}", interfaces.read(system), update.exact, singular)


@pytest.mark.parametrize("side", ["in-process", pytest.param("remote", marks=pytest.mark.server)])
def test_a_sample_of_every_family_matches_the_oracle(side: str) -> None:
    tally = Tally()
    for family, size, tolerance in zip(FAMILIES, itertools.cycle(SIZES[:-1]), itertools.cycle(TOLERANCES)):
        run(tally, family, size, [tolerance], sides=(side,))
    tally.finish()


@pytest.mark.parametrize(("family", "size"), [("units-blocks", 484), ("markov-1e-06", 51_000)])
def test_drop_ins_are_accurate_on_badly_scaled_and_ill_conditioned_systems(family: str, size: int) -> None:
    tally = Tally()
    run(tally, family, size, [], sides=("in-process",))
    assert not tally.violations


def test_singular_system_is_solved_at_the_rounding_floor() -> None:
    tally = Tally()
    run(tally, "laplacian-2d-periodic", 484, [1e-15], sides=("in-process",))
    assert not tally.violations


def test_solution_with_an_entry_that_underflows_is_returned() -> None:
    A = sparse.csc_array([[1e230, 0.0], [1e229, 1e120]])
    solution = weir.solve(A, np.array([1e-150, 1e-150]))
    np.testing.assert_allclose(solution.x, [0, 9e-271], rtol=1e-14)
    assert solution.rounding_limited


@pytest.mark.parametrize("method", ["hybrid", "cg"])
@pytest.mark.parametrize("scale", [1e-305, 1e-315])
def test_bound_covers_the_error_of_a_solution_near_underflow(method: str, scale: float) -> None:
    A = sparse.diags([-1.0, 3.0, -1.0], [-1, 0, 1], shape=(2_000, 2_000), format="csc")
    b = np.ones(2_000)
    with weir.live(A, b, method=method) as system:
        assert system.x.all()
        system.update(b=scale * b)
        assert system.x.all()
        system.add(7, scale)
        b[7] = 2
        assert np.abs(system.x / scale - linalg.spsolve(A, b)).max() <= system.error_bound / scale


@pytest.mark.system
def test_every_family_matches_the_oracle_at_every_size_and_tolerance() -> None:
    tally = Tally()
    for family, size in itertools.product(FAMILIES, SIZES):
        if size < 10_000:
            run(tally, family, size, TOLERANCES)
        elif not family.startswith(TOO_MUCH_FILL):
            run(tally, family, size, (1e-8, 1e-15))
    tally.finish()


@pytest.mark.system
def test_named_methods_match_the_oracle_down_to_the_rounding_floor() -> None:
    tally = Tally()
    families = ["laplacian-2d-dirichlet", "laplacian-3d-mixed", "heat-1d-1", "heat-2d-0.001"]
    for family, size in itertools.product(families, (196, 529)):
        for method in ("direct", "cg", "bicgstab", "gmres", "gauss_seidel"):
            run(tally, family, size, TOLERANCES, method)
    tally.finish()


def conservation_errors(
    backend: Backend, A: sparse.csr_array, start: np.ndarray, increment: float, **options: object
) -> tuple[float, float]:
    """Run 1,000 implicit steps with a point source. Return the relative error in the heat gained, for weir and splu."""
    steps = 1_000
    source = np.zeros(len(start))
    source[len(start) // 2] = increment * start.mean()
    lu = linalg.splu(A.tocsc())
    x = start
    reference = start
    with backend.live(A, start + source, **options) as system, warnings.catch_warnings():
        warnings.simplefilter("error")
        for _ in range(steps):
            x = system.x
            reference = lu.solve(reference + source)
            system.update(b=x + source)
    weir_error, splu_error = (abs((final - start).sum() / (steps * source.sum()) - 1) for final in (x, reference))
    return weir_error, splu_error


def check_conservation(
    backend: Backend, dimensions: int, size: int, step: float, increment: float, **options: object
) -> None:
    A = textbook.heat_step(dimensions, step, size)
    weir_error, splu_error = conservation_errors(backend, A, np.full(A.shape[0], 300.0), increment, **options)
    assert weir_error <= max(1e-3, 10 * splu_error)


@pytest.mark.parametrize(
    ("dimensions", "size", "step", "increment"),
    [(1, 50, 0.1, 1e-10), (2, 900, 0.25, 1e-10), pytest.param(2, 900, 1, 1e-6, marks=pytest.mark.system)],
)
def test_time_stepping_conserves_small_increments(
    backend: Backend, dimensions: int, size: int, step: float, increment: float
) -> None:
    check_conservation(backend, dimensions, size, step, increment)


@pytest.mark.system
@pytest.mark.parametrize("increment", [1e-3, 1e-5, 1e-7, 1e-10])
@pytest.mark.parametrize("step", [1e-3, 0.25, 10, 1e4])
@pytest.mark.parametrize(("dimensions", "size"), [(1, 50), (1, 1_000), (2, 900), (2, 10_000), (3, 2_744)])
def test_time_stepping_conserves_increments_at_every_size(
    backend: Backend, dimensions: int, size: int, step: float, increment: float
) -> None:
    check_conservation(backend, dimensions, size, step, increment)


@pytest.mark.system
@pytest.mark.parametrize("increment", [1e-5, 1e-10])
@pytest.mark.parametrize("method", ["direct", "cg", "bicgstab", "gmres", "jacobi", "gauss_seidel"])
def test_time_stepping_conserves_increments_with_every_method(backend: Backend, method: str, increment: float) -> None:
    check_conservation(backend, dimensions=2, size=900, step=0.25, increment=increment, method=method)


def test_first_solve_of_a_stationary_method_does_not_hide_small_increments(backend: Backend) -> None:
    check_conservation(backend, dimensions=2, size=900, step=0.25, increment=1e-10, method="jacobi")


def test_a_factorization_conserves_small_increments_during_a_large_transient(backend: Backend) -> None:
    A = textbook.heat_step(1, 0.25, 50)
    weir_error, splu_error = conservation_errors(backend, A, np.linspace(250, 350, 50), 1e-10)
    assert weir_error <= max(1e-3, 10 * splu_error)
