"""Measures one solver on one matrix, and prints the result as JSON. large.py starts a process for each pair.

It does not import `common`, so that the environment determines the number of threads.
"""

from __future__ import annotations

import argparse
import ctypes
import json
import re
import time
from collections.abc import Callable
from enum import Enum
from pathlib import Path

import numpy as np
from scipy import sparse

import weir

from . import systems
from .in_process import Cholmod, StagedPardiso

TARGET_BACKWARD_ERROR = 1e-14
"""The componentwise backward error to which weir refines by default."""
MAX_REFINEMENTS = 12
UNLIMITED_BYTES = 1 << 40
FLOPS_PER_UNIT = 24
"""`flops_per_unit` of `Weights::MULTIFRONTAL` in src/solver/direct/fill.rs."""
SOLVES_PER_SETUP = 6
"""By the same weights, a factorization costs this many solves in addition to its operations."""


class MatrixType(Enum):
    DEFINITE = "definite"
    INDEFINITE = "indefinite"
    NONSYMMETRIC = "nonsymmetric"


class Problem:
    """A system whose solution is uniform in [1, 2)."""

    def __init__(self, A: sparse.csr_array, matrix_type: MatrixType) -> None:
        self.A = A
        self.matrix_type = matrix_type
        self.b = A @ np.random.default_rng(0).uniform(1, 2, A.shape[0])
        self.magnitudes = abs(A)

    def backward_error(self, x: np.ndarray, residual: np.ndarray) -> float:
        """Returns the componentwise backward error of x."""
        return float(np.max(abs(residual) / (self.magnitudes @ abs(x) + abs(self.b))))

    def solve_with_refinement(self, substitute: Callable[[np.ndarray], np.ndarray]) -> np.ndarray:
        """Runs iterative refinement until it reaches the target or stagnates."""
        x = substitute(self.b)
        previous_error = np.inf
        for _ in range(MAX_REFINEMENTS):
            residual = self.b - self.A @ x
            error = self.backward_error(x, residual)
            if not TARGET_BACKWARD_ERROR < error < previous_error:
                break
            x += substitute(residual)
            previous_error = error
        return x


class Solver:
    """Only `solve` is measured. The constructor may convert A to the solver's input format."""

    def __init__(self, problem: Problem) -> None:
        self.problem = problem

    def solve(self) -> np.ndarray:
        raise NotImplementedError

    def operations(self) -> float | None:
        """Returns the floating-point operations of the factorization in `solve`, if they are known."""
        return None


class WeirSplu(Solver):
    def __init__(self, problem: Problem) -> None:
        super().__init__(problem)
        weir.config.set_cache_limit(UNLIMITED_BYTES)  # `operations` must find the factor in the cache.

    def solve(self) -> np.ndarray:
        return weir.splu(self.problem.A).solve(self.problem.b)

    def operations(self) -> float | None:
        """Inverts the private cost model, since weir reports no count. It is valid only for a multifrontal factor."""
        outcome, costs = weir._factorization.drop_ins.factorize_within(self.problem.A, max_work=1.0)
        if outcome[0] is None:
            return None

        setup_cost, solve_cost = costs
        operations = FLOPS_PER_UNIT * (setup_cost - SOLVES_PER_SETUP * solve_cost)
        return operations if operations > 0 else None


class WeirSpsolve(Solver):
    def solve(self) -> np.ndarray:
        return weir.spsolve(self.problem.A, self.problem.b)


class RefinedPardiso(Solver):
    def __init__(self, problem: Problem) -> None:
        super().__init__(problem)
        symmetric = problem.matrix_type is not MatrixType.NONSYMMETRIC
        definite = problem.matrix_type is MatrixType.DEFINITE
        A = systems.with_diagonal(problem.A) if symmetric else problem.A
        self.pardiso = StagedPardiso(A, symmetric=symmetric, definite=definite)

    def solve(self) -> np.ndarray:
        self.pardiso.factorize()
        return self.problem.solve_with_refinement(self.pardiso.solve)

    def operations(self) -> float:
        return self.pardiso.operations()


class RefinedCholmod(Solver):
    def solve(self) -> np.ndarray:
        self.cholmod = Cholmod(self.problem.A)
        return self.problem.solve_with_refinement(self.cholmod.solve)

    def operations(self) -> float:
        return self.cholmod.operations()


SOLVERS = {"splu": WeirSplu, "spsolve": WeirSpsolve, "PARDISO": RefinedPardiso, "CHOLMOD": RefinedCholmod}


def memory_bytes(field: str) -> int:
    status = Path("/proc/self/status").read_text()
    return 1024 * int(re.search(rf"{field}:\s*(\d+)", status)[1])


def reset_peak_memory() -> None:
    ctypes.CDLL(None).malloc_trim(0)  # Otherwise a solver could reuse freed pages without being charged.
    Path("/proc/self/clear_refs").write_text("5")


def measure(solver_class: type[Solver], problem: Problem, clock: Callable[[], float]) -> dict:
    # A small system loads the solver's libraries.
    small_matrix, _ = systems.poisson_3d(10)
    solver_class(Problem(small_matrix, problem.matrix_type)).solve()

    solver = solver_class(problem)
    reset_peak_memory()
    resident_bytes = memory_bytes("VmRSS")

    started = clock()
    x = solver.solve()
    seconds = clock() - started
    peak_bytes = memory_bytes("VmHWM") - resident_bytes

    operations = solver.operations()
    return {
        "seconds": seconds,
        "gflop": operations / 1e9 if operations else None,
        "megabytes": peak_bytes / 1e6,
        "backward_error": problem.backward_error(x, problem.b - problem.A @ x),
    }


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("solver", choices=SOLVERS)
    parser.add_argument("file", type=Path)
    parser.add_argument("matrix_type", type=MatrixType)
    parser.add_argument("threads", type=int)
    arguments = parser.parse_args()

    problem = Problem(sparse.load_npz(arguments.file), arguments.matrix_type)
    clock = time.process_time if arguments.threads == 1 else time.perf_counter
    print(json.dumps(measure(SOLVERS[arguments.solver], problem, clock)))


if __name__ == "__main__":
    main()
