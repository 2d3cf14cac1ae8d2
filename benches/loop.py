"""The loop of a user: numbers change, and the new x is wanted in NumPy. weir through its Python package beside a kept
factor of SuperLU and of PARDISO, and Krylov methods that start from the x before. All are given the same A and b in turns.

    pip install ./clients/python pypardiso
    python benches/loop.py [--update-tolerance FRACTION] [NAME…]

Linux only. Prints medians in milliseconds of CPU time, including that of weir's server, and how many times as fast weir is as the best of the others.
"""

from __future__ import annotations

import argparse
import subprocess
import tempfile
import time
from collections.abc import Callable
from pathlib import Path
from statistics import median

import numpy as np
import scipy.io
import scipy.sparse
import scipy.sparse.linalg as linalg

import weir
from weir import _server
from weir._binary import find_binary

SCENARIOS = Path(__file__).parent.parent / "scenarios/systems"
SYSTEMS = {
    "a": ["dominant", "--order", "10000", "--entries", "50000"],
    "c": ["poisson-2d", "--side", "1000"],
    "e": [],
    "PageRank": ["page-rank", "--scale", "16"],
    "convection": ["convection-diffusion", "--side", "500"],
    "resistors": ["resistor-graph", "--nodes", "50000"],
}
# Their factors fill memory.
WITHOUT_FACTOR = {"a", "PageRank", "resistors"}
TOLERANCE = 1e-8
# Of larger systems SciPy's incomplete factor takes minutes, and fewer steps have to do.
SMALL = 20_000
# So many steps go before those that are timed.
WARM_UP = 2
SLOW = 10


class Krylov:
    """cg or bicgstab with Jacobi or an incomplete LU factor, from the x before."""

    def __init__(self, matrix: scipy.sparse.csr_array, x: np.ndarray, with_ilu: bool) -> None:
        self.x, self.with_ilu, self.preconditioner = x, with_ilu, None
        self.method = linalg.cg if abs(matrix - matrix.T).max() < 1e-12 else linalg.bicgstab

    def __call__(self, matrix: scipy.sparse.csr_array, b: np.ndarray, matrix_changed: bool) -> np.ndarray:
        if self.preconditioner is None:
            if self.with_ilu:
                apply = linalg.spilu(matrix.tocsc(), drop_tol=1e-3, fill_factor=3).solve
            else:
                inverse = 1 / matrix.diagonal()
                apply = lambda residual: inverse * residual  # noqa: E731
            self.preconditioner = linalg.LinearOperator(matrix.shape, apply)
        self.x, _ = self.method(matrix, b, x0=self.x, rtol=TOLERANCE, M=self.preconditioner, maxiter=2_000)
        return self.x


class SuperLU:
    """A factor that is kept while `A` is."""

    factor: linalg.SuperLU | None = None

    def __call__(self, matrix: scipy.sparse.csr_array, b: np.ndarray, matrix_changed: bool) -> np.ndarray:
        if self.factor is None or matrix_changed:
            self.factor = linalg.splu(matrix.tocsc())
        return self.factor.solve(b)


class Pardiso:
    """The same with MKL PARDISO."""

    def __init__(self) -> None:
        from pypardiso import PyPardisoSolver

        self.solver, self.is_factorized = PyPardisoSolver(), False

    def __call__(self, matrix: scipy.sparse.csr_array, b: np.ndarray, matrix_changed: bool) -> np.ndarray:
        matrix = scipy.sparse.csr_matrix(matrix)
        if not self.is_factorized or matrix_changed:
            self.solver.factorize(matrix)
            self.is_factorized = True
        return self.solver.solve(matrix, b)


def system_of(name: str) -> tuple[scipy.sparse.csr_array, np.ndarray]:
    if name == "e":
        path = SCENARIOS / "case9241pegase.mtx"
    else:
        path = Path(tempfile.gettempdir()) / f"weir-loop-{name}.mtx"
        if not path.exists():
            subprocess.run([find_binary(), "generate", "-o", path, *SYSTEMS[name]], check=True, stdout=subprocess.DEVNULL)
    matrix = scipy.sparse.csr_array(scipy.io.mmread(path))
    matrix.sort_indices()
    return matrix, np.asarray(scipy.io.mmread(path.with_name(f"{path.stem}_b.mtx"))).ravel().copy()


def changed(matrix: scipy.sparse.csr_array, b: np.ndarray, what: str, count: int, chance: np.random.Generator) -> None:
    """Changes entries of b by about a hundredth of its largest, or of the diagonal by a hundredth of themselves."""
    if what == "b":
        b[chance.choice(len(b), count, replace=False)] += 0.01 * abs(b).max() * chance.standard_normal(count)
        return
    rows = np.repeat(np.arange(len(b)), np.diff(matrix.indptr))
    diagonal = np.flatnonzero(rows == matrix.indices)
    matrix.data[chance.choice(diagonal, count, replace=False)] *= 1 + 0.01 * chance.random(count)


def cpu_time() -> float:
    """Seconds of CPU time used by this process and by the server that the package has started."""
    # The clock ID that clock_getcpuclockid(3) returns for a process.
    server_clock = ~_server.current().process_id() << 3 | 2
    return time.process_time() + time.clock_gettime(server_clock)


def race(name: str, options: dict[str, float]) -> None:
    matrix, b = system_of(name)
    with weir.live(matrix, b, tolerance=TOLERANCE, **options) as system:
        x = system.x

        def by_weir(matrix: scipy.sparse.csr_array, b: np.ndarray, matrix_changed: bool) -> np.ndarray:
            system.update(matrix if matrix_changed else None, b)
            return system.x

        for what in ("b", "A"):
            contenders: dict[str, Callable[..., np.ndarray]] = {
                "weir": by_weir,
                "Krylov, Jacobi": Krylov(matrix, x, with_ilu=False),
            }
            if len(b) <= SMALL:
                contenders["Krylov, ILU"] = Krylov(matrix, x, with_ilu=True)
            if name not in WITHOUT_FACTOR:
                contenders["PARDISO"] = Pardiso()
            if name == "e":
                # On larger ones it takes several times as long as PARDISO.
                contenders["SuperLU"] = SuperLU()
            for count in (1, 100, len(b) // 100):
                compare(name, what, count, contenders, matrix, b)


def compare(name: str, what: str, count: int, contenders: dict, matrix: scipy.sparse.csr_array, b: np.ndarray) -> None:
    chance = np.random.default_rng(count)
    took: dict[str, list[float]] = {contender: [] for contender in contenders}
    for step in range(WARM_UP + (9 if len(b) <= SMALL else 4)):
        changed(matrix, b, what, count, chance)
        for contender, solve in contenders.items():
            # Who is out of the race is not asked again.
            if step > 1 and min(took[contender]) > SLOW * min(map(min, took.values())):
                continue
            started = cpu_time()
            try:
                x = solve(matrix, b, what == "A")
                took[contender].append(cpu_time() - started)
                is_solved = np.linalg.norm(b - matrix @ x) <= 10 * TOLERANCE * np.linalg.norm(b)
            except RuntimeError:
                # An incomplete factor can be singular where the matrix is not.
                took[contender].append(0)
                is_solved = False
            if not is_solved:
                took[contender][-1] = np.inf
    figures = {contender: 1e3 * median(times[WARM_UP:] or times) for contender, times in took.items()}
    ours = figures.pop("weir")
    best = min(figures, key=figures.__getitem__)
    print(f"| {name} | {count:,} of {what} | {ours:.3g} | {best} {figures[best]:.3g} | {figures[best] / ours:.2g} |", flush=True)


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("names", nargs="*", metavar="NAME", help=f"systems to run, of {', '.join(SYSTEMS)}")
    parser.add_argument("--update-tolerance", type=float, default=argparse.SUPPRESS, help="0 disables it")
    options = vars(parser.parse_args())
    print("| system | changes | weir, ms | best other, ms | times as fast |\n|---|---|---|---|---|")
    for chosen in options.pop("names") or SYSTEMS:
        race(chosen, options)
