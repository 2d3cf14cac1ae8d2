"""Benchmarks the update loop of a Python program: modify A or b, then read the new x as a NumPy array.

Compares weir's Python package with SuperLU and PARDISO, which reuse their factorization until A
changes, and with Krylov methods that start from the previous x. The solvers run interleaved on the
same A and b.

    pip install ./clients/python pypardiso
    python benches/update_loop.py [--update-tolerance FRACTION] [SYSTEM ...]

Prints the median CPU time per update, including that of the weir server, and weir's speedup over
the fastest alternative. Requires Linux.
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

SYSTEMS_DIR = Path(__file__).parent.parent / "scenarios/systems"
POWER_GRID = "power-grid"
# Arguments of `weir generate`. The power grid is read from a file instead.
SYSTEMS = {
    "dominant-10k": ["dominant", "--order", "10000", "--entries", "50000"],
    "poisson2d-1m": ["poisson-2d", "--side", "1000"],
    POWER_GRID: [],
    "pagerank-65k": ["page-rank", "--scale", "16"],
    "convection-250k": ["convection-diffusion", "--side", "500"],
    "resistors-50k": ["resistor-graph", "--nodes", "50000"],
}
# Factorizing these systems exhausts memory.
SKIP_DIRECT_SOLVERS = {"dominant-10k", "pagerank-65k", "resistors-50k"}
TOLERANCE = 1e-8
# Larger systems run fewer steps, and skip SciPy's incomplete LU, which would take minutes.
MAX_SMALL_ORDER = 20_000
WARM_UP_STEPS = 2
# A solver is dropped once its best time exceeds the overall best by this factor.
MAX_SLOWDOWN = 10


class Krylov:
    """CG or BiCGStab with a Jacobi or incomplete LU preconditioner, starting from the previous x."""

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
    """SuperLU, reusing the factorization until `A` changes."""

    factor: linalg.SuperLU | None = None

    def __call__(self, matrix: scipy.sparse.csr_array, b: np.ndarray, matrix_changed: bool) -> np.ndarray:
        if self.factor is None or matrix_changed:
            self.factor = linalg.splu(matrix.tocsc())
        return self.factor.solve(b)


class Pardiso:
    """MKL PARDISO, reusing the factorization until `A` changes."""

    def __init__(self) -> None:
        from pypardiso import PyPardisoSolver

        self.solver, self.is_factorized = PyPardisoSolver(), False

    def __call__(self, matrix: scipy.sparse.csr_array, b: np.ndarray, matrix_changed: bool) -> np.ndarray:
        matrix = scipy.sparse.csr_matrix(matrix)
        if not self.is_factorized or matrix_changed:
            self.solver.factorize(matrix)
            self.is_factorized = True
        return self.solver.solve(matrix, b)


def load_system(name: str) -> tuple[scipy.sparse.csr_array, np.ndarray]:
    if name == POWER_GRID:
        path = SYSTEMS_DIR / "case9241pegase.mtx"
    else:
        path = Path(tempfile.gettempdir()) / f"weir-loop-{name}.mtx"
        if not path.exists():
            subprocess.run([find_binary(), "generate", "-o", path, *SYSTEMS[name]], check=True, stdout=subprocess.DEVNULL)
    matrix = scipy.sparse.csr_array(scipy.io.mmread(path))
    matrix.sort_indices()
    return matrix, np.asarray(scipy.io.mmread(path.with_name(f"{path.stem}_b.mtx"))).ravel().copy()


def perturb(matrix: scipy.sparse.csr_array, b: np.ndarray, target: str, count: int, rng: np.random.Generator) -> None:
    """Perturbs `count` entries in place: of b by about 1% of its largest entry, or of the diagonal of A by up to 1%."""
    if target == "b":
        b[rng.choice(len(b), count, replace=False)] += 0.01 * abs(b).max() * rng.standard_normal(count)
        return
    rows = np.repeat(np.arange(len(b)), np.diff(matrix.indptr))
    diagonal = np.flatnonzero(rows == matrix.indices)
    matrix.data[rng.choice(diagonal, count, replace=False)] *= 1 + 0.01 * rng.random(count)


def cpu_time() -> float:
    """Returns the CPU time of this process and of the server that the package started, in seconds."""
    # The clock ID that clock_getcpuclockid(3) returns for a process.
    server_clock = ~_server.current().process_id() << 3 | 2
    return time.process_time() + time.clock_gettime(server_clock)


def benchmark(name: str, options: dict[str, float]) -> None:
    matrix, b = load_system(name)
    with weir.live(matrix, b, tolerance=TOLERANCE, **options) as system:
        x = system.x

        def solve_with_weir(matrix: scipy.sparse.csr_array, b: np.ndarray, matrix_changed: bool) -> np.ndarray:
            system.update(matrix if matrix_changed else None, b)
            return system.x

        for target in ("b", "A"):
            contenders: dict[str, Callable[..., np.ndarray]] = {
                "weir": solve_with_weir,
                "Krylov, Jacobi": Krylov(matrix, x, with_ilu=False),
            }
            if len(b) <= MAX_SMALL_ORDER:
                contenders["Krylov, ILU"] = Krylov(matrix, x, with_ilu=True)
            if name not in SKIP_DIRECT_SOLVERS:
                contenders["PARDISO"] = Pardiso()
            if name == POWER_GRID:
                # On larger systems SuperLU is several times slower than PARDISO.
                contenders["SuperLU"] = SuperLU()
            for count in (1, 100, len(b) // 100):
                compare(name, target, count, contenders, matrix, b)


def compare(name: str, target: str, count: int, contenders: dict, matrix: scipy.sparse.csr_array, b: np.ndarray) -> None:
    rng = np.random.default_rng(count)
    samples: dict[str, list[float]] = {contender: [] for contender in contenders}
    for step in range(WARM_UP_STEPS + (9 if len(b) <= MAX_SMALL_ORDER else 4)):
        perturb(matrix, b, target, count, rng)
        for contender, solve in contenders.items():
            if step > 1 and min(samples[contender]) > MAX_SLOWDOWN * min(map(min, samples.values())):
                continue
            started = cpu_time()
            try:
                x = solve(matrix, b, target == "A")
                samples[contender].append(cpu_time() - started)
                is_solved = np.linalg.norm(b - matrix @ x) <= 10 * TOLERANCE * np.linalg.norm(b)
            except RuntimeError:
                # An incomplete factorization can be singular even if the matrix is not.
                samples[contender].append(0)
                is_solved = False
            if not is_solved:
                samples[contender][-1] = np.inf
    medians = {contender: 1e3 * median(times[WARM_UP_STEPS:] or times) for contender, times in samples.items()}
    weir_time = medians.pop("weir")
    best = min(medians, key=medians.__getitem__)
    print(f"| {name} | {count:,} of {target} | {weir_time:.3g} | {best} {medians[best]:.3g} | {medians[best] / weir_time:.2g} |", flush=True)


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("names", nargs="*", metavar="SYSTEM", help=f"any of {', '.join(SYSTEMS)} (default: all)")
    parser.add_argument("--update-tolerance", type=float, default=argparse.SUPPRESS, help="weir's update tolerance; 0 disables it")
    options = vars(parser.parse_args())
    print("| system | edits | weir (ms) | fastest alternative (ms) | speedup |\n|---|---|---|---|---|")
    for name in options.pop("names") or SYSTEMS:
        benchmark(name, options)
