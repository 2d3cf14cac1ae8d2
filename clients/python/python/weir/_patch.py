"""Replacement of SciPy's sparse direct solvers in a running program, and the report on their calls."""

from __future__ import annotations

import atexit
import functools
import os
import sys
import threading
import warnings
from collections import Counter
from collections.abc import Callable
from dataclasses import dataclass, field
from time import perf_counter
from types import ModuleType
from typing import Any

import numpy as np
from scipy import sparse
from scipy.sparse.linalg import SuperLU
from weir._cache import SCIPY
from weir._errors import InvalidOption, InvalidSystem, SolveError, warn
from weir._scipy import Factorization, Outcome, Refine, SingularMatrix, solve_once

METHODS = ("reused", "updated", "refactorized", "factorized", "iterated", "scipy")
MAX_SITES = 1_000
NO_MEMORY_LIMIT = 1 << 62
SUPPORTED_TYPES = "bBhHiIlLqQfdFD"


@dataclass
class CallSite:
    """The calls of one function from one line of a program, under :func:`patch_scipy`.

    Attributes
    ----------
    function : str
        ``spsolve``, ``splu``, ``factorized``, or ``solve`` for the solves with the factorizations from that line.
    file, line : str, int
        The location of the call.
    calls : int
        The number of calls.
    seconds : float
        Their elapsed time.
    methods : Counter of str
        How many calls ``reused`` a factor, ``updated`` one, ``refactorized`` with an earlier analysis, ``factorized``
        from scratch, ``iterated``, or were left to ``scipy``.
    nearly_singular : int
        The number of matrices that were singular or nearly so.
    scipy_seconds : float
        With `check`, the elapsed time of SciPy for the same calls.
    difference : float
        With `check`, the largest difference from SciPy's solution, relative to its largest entry. It is infinite if
        only one of the two has failed.
    """

    function: str
    file: str
    line: int
    calls: int = 0
    seconds: float = 0.0
    methods: Counter[str] = field(default_factory=Counter)
    nearly_singular: int = 0
    scipy_seconds: float = 0.0
    difference: float = 0.0


class Patch:
    """The effect of :func:`patch_scipy`. As a context manager, it is undone on exit."""

    def __init__(self, report: bool, check: bool) -> None:
        self._prints, self._checks = report, check
        self._start, self._end = perf_counter(), 0.0
        self._sites: dict[tuple[str, str, int], CallSite] = {}

    def __enter__(self) -> Patch:
        return self

    def __exit__(self, *exc_info: object) -> None:
        self.undo()

    def __repr__(self) -> str:
        return f"<weir.Patch, {'active' if self in _active else 'undone'}>"

    @property
    def sites(self) -> list[CallSite]:
        """The statistics of each call site, the slowest first."""
        return sorted(self._sites.values(), key=lambda site: -site.seconds)

    def undo(self) -> None:
        """Restore SciPy's functions, unless another patch is active. Further calls have no effect."""
        if self in _active:
            _active.remove(self)
            if not _active:
                _rebind(REPLACEMENTS, SCIPY)
            if _active:  # Another thread may have patched SciPy in the meantime.
                _rebind(SCIPY, REPLACEMENTS)
            self._end = perf_counter()
            if self._prints:
                atexit.unregister(self.undo)
                print(self.report(), file=sys.stderr)

    def report(self) -> str:
        """Return :attr:`sites` as a table."""
        if not (sites := self.sites):
            return "weir: this process did not call spsolve, splu or factorized; worker processes are not counted"
        checked = ["SciPy (ms)", "speedup", "difference"] if self._checks else []
        rows = [["call site", "function", "calls", "time (ms)", *checked, "how"], *map(self._row, sites)]
        widths = [max(map(len, column)) for column in zip(*rows, strict=True)]
        template = "  ".join(f"{{:{'<' if k < 2 else '>'}{width}}}" for k, width in enumerate(widths[:-1])) + "  {}"
        own, theirs = sum(site.seconds for site in sites), sum(site.scipy_seconds for site in sites)
        elapsed = (self._end or perf_counter()) - self._start - theirs
        total = f"weir: the solver took {1e3 * own:,.1f} ms of the program's {1e3 * elapsed:,.0f} ms"
        if self._checks and own:
            total += f"; SciPy took {1e3 * theirs:,.1f} ms, so the solver's speedup is {theirs / own:.1f}"
        return "\n".join([total, *(template.format(*row) for row in rows)])

    def _row(self, site: CallSite) -> list[str]:
        file = min((site.file.removeprefix(f"{folder}{os.sep}") for folder in (os.curdir, *sys.path) if folder), key=len)
        row = [f"{file}:{site.line}", site.function, f"{site.calls:,}"]
        row.append(f"{1e3 * site.seconds:,.1f}")
        if self._checks:
            row += [f"{1e3 * site.scipy_seconds:,.1f}", f"{site.scipy_seconds / (site.seconds or np.inf):.1f}"]
            row.append(f"{site.difference:.0e}" if site.difference else "0" if "solve" in site.function else "-")
        counts = {name.replace("scipy", "left to SciPy"): site.methods[name] for name in METHODS}
        remark = f" ({site.nearly_singular:,} nearly singular)" if site.nearly_singular else ""
        return [*row, ", ".join(f"{count:,} {name}" for name, count in counts.items() if count) + remark]

    def _site(self, key: tuple[str, str, int]) -> CallSite:
        if key not in self._sites and len(self._sites) >= MAX_SITES:
            key = key[0], "others", 0
        return self._sites.get(key) or self._sites.setdefault(key, CallSite(*key))


class _Thread(threading.local):
    is_in_scipy = False
    """SciPy's functions call each other, and must then find the originals."""


_active: list[Patch] = []
_thread = _Thread()


def patch_scipy(*, report: bool = False, check: bool = False) -> Patch:
    """Make SciPy's ``spsolve``, ``splu`` and ``factorized`` use weir, in every module and thread of this process.

    This includes modules that have already imported them, and SciPy's own ``solve_ivp``, ``solve_bvp``, ``eigsh`` and
    ``eigs``. A patched function warns and raises only as SciPy's does, and leaves the calls to SciPy that weir does not
    support. Patching scans all modules, which takes some milliseconds.

    Parameters
    ----------
    report : bool, optional
        Whether to print :meth:`Patch.report` to standard error when the patch is undone, or else at exit.
    check : bool, optional
        Whether to run every call with SciPy too, and to record its time and the difference of the solutions.

    Returns
    -------
    Patch
        A context manager with the statistics of the calls. The patch stays in effect until it is undone.

    Examples
    --------
    >>> import scipy.sparse.linalg, weir
    >>> A = scipy.sparse.csc_array([[4.0, 1], [1, 3]])
    >>> with weir.patch_scipy() as patch:
    ...     scipy.sparse.linalg.spsolve(A, [5, 4])
    array([1., 1.])
    >>> patch.sites[0].calls
    1
    """
    patch = Patch(report, check)
    _active.append(patch)
    if report:
        atexit.register(patch.undo)
    _rebind(SCIPY, REPLACEMENTS)
    return patch


def _rebind(old: dict[str, Any], new: dict[str, Any]) -> None:
    """Replace functions in the globals of all modules, under whatever name they have there."""
    substitutes = {id(old[name]): new[name] for name in old}
    for module in sys.modules.copy().values():
        # An ordinary attribute access would load a lazy module.
        variables = object.__getattribute__(module, "__dict__") if issubclass(type(module), ModuleType) else {}
        for name, value in variables.copy().items():
            if id(value) in substitutes:
                variables[name] = substitutes[id(value)]


class _Unsupported(Exception):
    pass


def _in_scipy(call: Callable[[], Any]) -> Any:
    outer, _thread.is_in_scipy = _thread.is_in_scipy, True
    try:
        return call()
    finally:
        _thread.is_in_scipy = outer


def _run(key: tuple[str, str, int], own: Callable[[], Outcome], theirs: Callable[[], Any]) -> Any:
    """Return the result of `own`, or else of `theirs`, and record the call."""
    patches, result, method, is_nearly_singular, start = _active.copy(), None, "scipy", False, perf_counter()
    try:
        try:
            result, method, is_nearly_singular = own()
        except SingularMatrix as error:
            is_nearly_singular = True
            raise RuntimeError(error.args[0]) from None
        except (_Unsupported, InvalidSystem, InvalidOption, SolveError):
            pass
        if result is None:
            result = _in_scipy(theirs)
        return result
    finally:
        seconds = perf_counter() - start
        for patch in patches:
            site = patch._site(key)
            site.calls += 1
            site.seconds += seconds
            site.methods[method] += 1
            site.nearly_singular += is_nearly_singular
            if patch._checks and result is not None:
                _check(site, result, theirs)


def _check(site: CallSite, result: Any, theirs: Callable[[], Any]) -> None:
    with warnings.catch_warnings(), np.errstate(all="ignore"):
        warnings.simplefilter("ignore")
        start = perf_counter()
        try:
            expected = _in_scipy(theirs)
        except (RuntimeError, MemoryError):
            site.difference = np.inf
            return
        site.scipy_seconds += perf_counter() - start
        if isinstance(factorization := getattr(result, "__self__", result), _PatchedFactorization):
            factorization._reference = getattr(expected, "solve", expected)
        elif sparse.issparse(result) or isinstance(result, np.ndarray):
            site.difference = max(site.difference, _difference(result, expected))


def _difference(found: Any, expected: Any) -> float:
    if sparse.issparse(found):
        errors, values = (found - expected).data, expected.data
    elif (np.isfinite(found) == np.isfinite(expected)).all():
        errors, values = found - expected, expected
    else:
        return np.inf
    error, size = (abs(it[np.isfinite(it)]).max(initial=0) for it in (errors, values))
    return float(error and error / size)


def _supported(values: Any, formats: tuple[str, ...], warning: str) -> Any:
    """Return an argument that weir supports, after SciPy's warning about its format."""
    if not (sparse.issparse(values) or type(values) is np.ndarray) or values.dtype.char not in SUPPORTED_TYPES:
        raise _Unsupported
    if formats and getattr(values, "format", None) not in formats:
        warn(warning, sparse.SparseEfficiencyWarning)
    return values


def _spsolve(key: Any, A: Any, b: Any, permc_spec: Any = None, use_umfpack: bool = True) -> Outcome:
    b = _supported(np.asarray(b) if isinstance(b, list | tuple) or hasattr(b, "to_numpy") else b, (), "")
    _supported(A, ("csc", "csr"), "spsolve requires A be CSC or CSR matrix format")
    if sparse.issparse(b) and b.ndim == 2 and b.shape[1] > 1:
        if getattr(A, "format", None) == "csr":
            _supported(A, ("csc",), "splu converted its input to CSC format")
        _supported(b, ("csc",), "spsolve is more efficient when sparse b is in the CSC matrix format")
    return solve_once(A, b, permc_spec, NO_MEMORY_LIMIT)


def _splu(
    key: Any,
    A: Any,
    permc_spec: Any = None,
    diag_pivot_thresh: Any = None,
    relax: Any = None,
    panel_size: Any = None,
    options: Any = None,
) -> Outcome:
    _supported(A, ("csc",), "splu converted its input to CSC format")
    lu = _PatchedFactorization(A, (permc_spec, diag_pivot_thresh, relax, panel_size, options), NO_MEMORY_LIMIT)
    if lu._method == "iterated":
        raise _Unsupported
    lu._key = "solve", key[1], key[2]
    return lu, lu._method, lu._is_nearly_singular


def _factorized(key: Any, A: Any) -> Outcome:
    lu, method, is_nearly_singular = _splu(key, A)
    return lu.solve, method, is_nearly_singular


class _PatchedFactorization(Factorization):
    """A factorization that rejects what ``SuperLU`` rejects, records its solves, and passes for a ``SuperLU``."""

    __class__ = SuperLU
    _key: tuple[str, str, int]
    _reference: Callable[..., Any] | None = None

    def __deepcopy__(self, memo: Any) -> _PatchedFactorization:
        return self  # It never changes, and a copy of the method `solve` needs this class.

    def solve(self, rhs: Any, trans: str = "N", *, refine: Refine | None = None) -> Any:
        def own() -> Outcome:
            b = np.asarray(rhs)
            if b.dtype != self._dtype and not np.can_cast(b.dtype, self._dtype):
                raise _Unsupported
            x, method, _ = self._solve(b, trans, refine)
            return x if b is rhs or not isinstance(rhs, np.ndarray) else x.view(type(rhs)), method, False

        def theirs() -> Any:
            return self._reference(rhs) if self._reference and trans == "N" else self._superlu.solve(rhs, trans)

        return _run(self._key, own, theirs)


def _replacement(name: str, own: Callable[..., Outcome]) -> Callable[..., Any]:
    keywords = frozenset(own.__code__.co_varnames[1 : own.__code__.co_argcount])

    @functools.wraps(SCIPY[name])
    def replacement(*arguments: Any, **named: Any) -> Any:
        theirs = functools.partial(SCIPY[name], *arguments, **named)
        if not _active or _thread.is_in_scipy:
            return theirs()
        caller = sys._getframe().f_back
        key = (name, caller.f_code.co_filename, caller.f_lineno) if caller else (name, "others", 0)
        if len(arguments) > len(keywords) or not keywords.issuperset(named):  # A later SciPy may have more.
            return _run(key, lambda: (None, "scipy", False), theirs)
        return _run(key, functools.partial(own, key, *arguments, **named), theirs)

    return replacement


REPLACEMENTS = {
    "spsolve": _replacement("spsolve", _spsolve),
    "splu": _replacement("splu", _splu),
    "factorized": _replacement("factorized", _factorized),
}
