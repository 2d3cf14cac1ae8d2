"""The course of a patched call: weir's attempt, the fallback to SciPy, and the record."""

from __future__ import annotations

import sys
import threading
import traceback
import warnings
from collections.abc import Callable
from time import perf_counter
from typing import Any

import numpy as np
from scipy import sparse

from weir._errors import SingularMatrix, WeirError
from weir._factorization import reasons
from weir._factorization.cache import CACHE
from weir._factorization.drop_ins import Outcome, reason_for
from weir._patch.report import METHODS, CallSite, Key

MAX_SITES = 1_000
SUPPORTED_TYPES = "bBhHiIlLqQfdFD"
LIBRARIES = frozenset(("weir", "numpy", "scipy", *sys.stdlib_module_names))
"""The packages whose code runs in a call."""

Comparison = tuple[float, float]
"""SciPy's time for a call in seconds, and the relative difference of its solution."""


class Recorder:
    """The settings of a patch, and the statistics of the calls while it is in :data:`ACTIVE`."""

    def __init__(self, check: bool, iterative: bool, has_report: bool) -> None:
        self.checks = check
        self.replaces_iterative = iterative
        self.has_report = has_report
        self.sites: dict[Key, CallSite] = {}

    def record(self, key: Key, seconds: float, outcome: Outcome, comparison: Comparison | None) -> CallSite:
        if key not in self.sites and len(self.sites) >= MAX_SITES:
            key = key[0], "others", 0
        site = self.sites.get(key) or self.sites.setdefault(key, CallSite(*key))

        _, method, is_nearly_singular = outcome
        site.calls += 1
        site.seconds += seconds
        site.nearly_singular += is_nearly_singular

        if method in METHODS:
            site.methods[method] += 1
        else:
            site.methods["scipy"] += 1
            site.reasons[method] += 1
            site.reason_seconds[method] = site.reason_seconds.get(method, 0.0) + seconds

        if comparison and self.checks:
            site.scipy_seconds += comparison[0]
            site.difference = max(site.difference, comparison[1])
        return site


class _Thread(threading.local):
    is_in_scipy = False
    """SciPy's functions call each other, and must then find the originals."""
    solver_seconds = 0.0
    """The time of all calls that have ended. Its growth during a call is the time of nested ones."""


ACTIVE: list[Recorder] = []
_thread = _Thread()


def call_site(function: str) -> Key | None:
    """Return the site that has called a wrapper, or None if the call is not to be patched."""
    if not ACTIVE or _thread.is_in_scipy:
        return None
    caller = sys._getframe(2).f_back  # Frame 2 is the wrapper, which calls this through its `dispatch`.
    return (function, caller.f_code.co_filename, caller.f_lineno) if caller else (function, "others", 0)


def in_scipy(call: Callable[[], Any]) -> Any:
    outer = _thread.is_in_scipy
    _thread.is_in_scipy = True
    try:
        return call()
    finally:
        _thread.is_in_scipy = outer


def attempt(own: Callable[[], Outcome]) -> Outcome:
    """Return the outcome of `own`. If it fails in any way that SciPy might not, the result is None."""
    try:
        return own()
    except (SingularMatrix, Warning):  # These are SciPy's. A filter can turn a warning into an exception.
        raise
    except reasons.Declined as declined:
        return None, declined.args[0], False
    except MemoryError:
        return None, reasons.MEMORY, False
    except WeirError as error:
        return None, reason_for(error), False
    except Exception as error:
        if _is_from_program(error):
            raise
        return None, f"{reasons.INTERNAL}: {type(error).__name__}", False


def _is_from_program(error: Exception) -> bool:
    """Return whether the program's own code has raised `error`, as a signal handler does for a timeout."""
    modules = (frame.f_globals.get("__name__", "") for frame, _ in traceback.walk_tb(error.__traceback__))
    return any(module.partition(".")[0] not in LIBRARIES for module in modules)


def replace(key: Key, own: Callable[[], Outcome], theirs: Callable[[], Any]) -> Any:
    """Return the result of `own`, or else of `theirs`, and record the call."""

    def call() -> Outcome:
        outcome = attempt(own)
        if outcome[1] == reasons.MEMORY:
            CACHE.reset()  # The factor may fit without the cached ones, and SuperLU's is larger.
            outcome = attempt(own)
        if outcome[0] is not None:
            return outcome

        if outcome[1] == reasons.MEMORY:
            CACHE.reset()  # SciPy needs the memory.
        return in_scipy(theirs), outcome[1], False

    return run(key, call, theirs)


def observe(key: Key, theirs: Callable[[], Any], reason: str) -> Any:
    """Return the result of a solver that is not replaced, and record the call."""
    return run(key, lambda: (theirs(), reason, False), None)


def run(key: Key, call: Callable[[], Outcome], reference: Callable[[], Any] | None) -> Any:
    """Return the result of `call`, and record it. If a patch checks, compare it with that of `reference`."""
    recorders = ACTIVE.copy()
    outcome: Outcome = None, reasons.INVALID, False
    earlier_seconds = _thread.solver_seconds
    start = perf_counter()

    try:
        outcome = call()
        return outcome[0]
    except SingularMatrix as error:
        outcome = None, reasons.SINGULAR, True
        raise RuntimeError(error.args[0]) from None
    finally:
        seconds = perf_counter() - start - (_thread.solver_seconds - earlier_seconds)
        comparison = None
        for recorder in recorders:
            if recorder.checks and reference and comparison is None and outcome[0] is not None:
                comparison = _compare(outcome[0], reference)
            recorder.record(key, seconds, outcome, comparison)
        _thread.solver_seconds = earlier_seconds + perf_counter() - start


def _compare(result: Any, reference: Callable[[], Any]) -> Comparison:
    with warnings.catch_warnings(), np.errstate(all="ignore"):
        warnings.simplefilter("ignore")
        start = perf_counter()
        try:
            expected = in_scipy(reference)
        except (RuntimeError, ValueError, MemoryError):
            return 0.0, np.inf
        seconds = perf_counter() - start

        if isinstance(result, tuple):  # An iterative solver also returns `info`.
            return seconds, _difference(result[0], expected[0])
        if sparse.issparse(result) or isinstance(result, np.ndarray):
            return seconds, _difference(result, expected)

        # The solves of a factorization are compared later. `factorized` returns only the method.
        factorization = getattr(result, "__self__", result)
        if hasattr(factorization, "_reference"):
            factorization._reference = getattr(expected, "solve", expected)
        return seconds, 0.0


def _difference(found: Any, expected: Any) -> float:
    if sparse.issparse(found):
        errors = (found - expected).data
        values = expected.data
    elif (np.isfinite(found) == np.isfinite(expected)).all():
        errors = found - expected
        values = expected
    else:
        return np.inf
    error = abs(errors[np.isfinite(errors)]).max(initial=0)
    size = abs(values[np.isfinite(values)]).max(initial=0)
    return float(error and error / size)


def supported(values: Any) -> Any:
    """Return a sparse or dense array, or decline the call if it is of a foreign type."""
    if not (type(values) is np.ndarray or sparse.issparse(values)) or values.dtype.char not in SUPPORTED_TYPES:
        raise reasons.Declined(reasons.UNSUPPORTED)
    return values


def as_array(b: Any) -> Any:
    """Convert a list or a pandas object to an array, as SciPy does."""
    return np.asarray(b) if isinstance(b, list | tuple) or hasattr(b, "to_numpy") else b
