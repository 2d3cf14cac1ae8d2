"""How each solver performs the tasks of matrices.py. A contender is a function that yields its measurements."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from functools import partial
from statistics import mean
from typing import NamedTuple

import numpy as np
from scipy import sparse
from scipy.sparse import linalg

import weir
from common import timed

from .in_process import Cholmod, Klu, Pardiso, Umfpack
from .matrix_files import Case, Errors
from .systems import with_diagonal

CACHE_BYTES = 1 << 30
"""The default limit of weir's cache."""
SOLVE_REPEATS = 4


class Measurement(NamedTuple):
    task: str
    ms: float
    errors: Errors


Contender = Callable[[Case], Iterator[Measurement]]


def _repeated_solve(task: str, case: Case, step: int, solve: Callable[[np.ndarray], np.ndarray]) -> Measurement:
    solutions, times = zip(*(timed(solve, case.rhs[step]) for _ in range(SOLVE_REPEATS)))
    return Measurement(task, min(times), case.errors(step, solutions[-1]))


def _successors(case: Case, solve: Callable[[int], np.ndarray]) -> Measurement:
    """Times `solve(step)` for each later step. Generated steps are repetitions, so the fastest of them counts."""
    steps = range(1, len(case.matrices))
    solutions, times = zip(*(timed(solve, step) for step in steps))
    worst = np.max([case.errors(step, x) for step, x in zip(steps, solutions)], axis=0)
    return Measurement("values", mean(times) if case.is_real_sequence else min(times), Errors(*worst.tolist()))


def _factorize_and_solve(create: Callable, A: sparse.sparray, b: np.ndarray) -> tuple[object, np.ndarray]:
    factor = create(A)
    return factor, factor.solve(b)


def scipy_splu(case: Case) -> Iterator[Measurement]:
    (factor, x), ms = timed(_factorize_and_solve, linalg.splu, case.csc_matrices[0], case.rhs[0])
    cold = Measurement("cold", ms, case.errors(0, x))
    yield cold
    yield _repeated_solve("solve", case, 0, factor.solve)
    if case.is_real_sequence:
        yield _successors(case, lambda step: linalg.splu(case.csc_matrices[step]).solve(case.rhs[step]))
    else:
        yield cold._replace(task="values")


def weir_drop_ins(case: Case) -> Iterator[Measurement]:
    system = case.matrices[0], case.rhs[0]
    weir.config.set_cache_limit(0)
    x, ms = timed(weir.spsolve, *system)
    yield Measurement("cold", ms, case.errors(0, x))
    weir.config.set_cache_limit(CACHE_BYTES)
    weir.spsolve(*system)
    yield _successors(case, lambda step: weir.spsolve(case.matrices[step], case.rhs[step]))
    yield from weir_splu("solve", case)


def weir_splu(task: str, case: Case, **options: str) -> Iterator[Measurement]:
    step = 0 if case.is_real_sequence else -1  # The cache may still hold the factor of the last matrix.
    factor = weir.splu(case.matrices[step], **options)
    yield _repeated_solve(task, case, step, factor.solve)
    weir.config.clear_cache()


def weir_solve(case: Case) -> Iterator[Measurement]:
    solution, ms = timed(weir.solve, case.matrices[0], case.rhs[0])
    yield Measurement("auto", ms, case.errors(0, solution.x))


WEIR: dict[str, Contender] = {
    "drop-ins": weir_drop_ins,
    "weir.solve": weir_solve,
    "refine=none": partial(weir_splu, "solve-none", refine="none"),
    "refine=extra": partial(weir_splu, "solve-extra", refine="extra"),
}


def _peer(create: Callable, prepare: Callable = lambda A: A) -> Contender:
    """Returns the contender for a direct solver. `prepare` converts each matrix, and is not timed."""

    def run(case: Case) -> Iterator[Measurement]:
        matrices = [prepare(A) for A in case.matrices]
        (solver, x), ms = timed(_factorize_and_solve, create, matrices[0], case.rhs[0])
        yield Measurement("cold", ms, case.errors(0, x))
        yield _repeated_solve("solve", case, 0, solver.solve)

        def refactorize_and_solve(step: int) -> np.ndarray:
            solver.refactorize(matrices[step])
            return solver.solve(case.rhs[step])

        if all(_have_same_pattern(A, matrices[0]) for A in matrices):
            yield _successors(case, refactorize_and_solve)

    return run


def _have_same_pattern(A: sparse.csr_array, B: sparse.csr_array) -> bool:
    return np.array_equal(A.indptr, B.indptr) and np.array_equal(A.indices, B.indices)


def peers(case: Case) -> dict[str, Contender]:
    """Returns the direct solvers that suit the case, those for symmetric matrices first."""
    A = case.matrices[0]
    is_real = not np.iscomplexobj(A)
    suitable = {}
    if case.is_symmetric and is_real and (A.diagonal() > 0).all():
        suitable["PARDISO Cholesky"] = _peer(partial(Pardiso, symmetric=True, definite=True))
    if case.is_symmetric:
        suitable["PARDISO LDL"] = _peer(partial(Pardiso, symmetric=True), with_diagonal)
    if case.is_symmetric and is_real:
        suitable["CHOLMOD"] = _peer(Cholmod)
    suitable["PARDISO"] = _peer(partial(Pardiso, symmetric=False))
    if is_real:
        suitable["UMFPACK"] = _peer(Umfpack)
    suitable["KLU"] = _peer(Klu)
    return suitable
