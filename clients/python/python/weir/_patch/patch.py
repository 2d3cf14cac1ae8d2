"""The patch: the rebinding of SciPy's sparse solvers, and its lifetime."""

from __future__ import annotations

import atexit
import os
import sys
from collections.abc import Callable
from time import perf_counter
from types import ModuleType
from typing import Any

from weir._factorization import reasons
from weir._factorization.cache import SCIPY
from weir._factorization.drop_ins import Outcome
from weir._fork import reset_after_fork
from weir._patch import calls, direct, krylov
from weir._patch.journal import Directory, Journal
from weir._patch.report import CallSite, Key, render
from weir._patch.standard_error import print_to_stderr
from weir._patch.wrapper import wrap

OBSERVED = {
    **dict.fromkeys(("bicg", "cgs", "gcrotmk", "lgmres", "qmr", "tfqmr"), reasons.OTHER_ITERATIVE),
    **dict.fromkeys(("expm_multiply", "lsmr", "lsqr"), reasons.NO_REPLACEMENT),
    **dict.fromkeys(("eigs", "eigsh", "lobpcg", "svds"), reasons.NO_REPLACEMENT),
}
"""The solvers that are only timed."""


class Patch:
    """The effect of :func:`patch_scipy`. As a context manager, it is undone on exit."""

    def __init__(self, recorder: calls.Recorder, report: bool) -> None:
        self._recorder = recorder
        self._prints = report
        if report:
            atexit.register(self.undo)
        _activate(recorder)
        self._start = perf_counter()
        self._end = 0.0

    def __enter__(self) -> Patch:
        return self

    def __exit__(self, *exc_info: object) -> None:
        self.undo()

    def __repr__(self) -> str:
        return f"<weir.types.Patch, {'active' if self._recorder in calls.ACTIVE else 'undone'}>"

    @property
    def sites(self) -> list[CallSite]:
        """The statistics of each call site, the slowest first."""
        return sorted(self._recorder.sites.values(), key=lambda site: -site.seconds)

    def undo(self) -> None:
        """Restore SciPy's functions, unless another patch is active. Further calls have no effect."""
        if self._recorder in calls.ACTIVE:
            self._end = perf_counter()
            calls.ACTIVE.remove(self._recorder)
            _update_bindings()
            if self._prints:
                atexit.unregister(self.undo)
                print_to_stderr(self.report())

    def report(self) -> str:
        """Return :attr:`sites` as text, with the reasons for the calls that were left to SciPy.

        A notebook displays the result as tables.
        """
        sites = self.sites
        checking = sum(site.scipy_seconds for site in sites)
        return render(sites, (self._end or perf_counter()) - self._start - checking)


class CommandPatch(calls.Recorder):
    """The patch of ``python -m weir`` in one process. Any but the command's own writes to the `journals` directory."""

    def __init__(
        self, check: bool, iterative: bool, report: bool, journals: list[str] | None, command_pid: int
    ) -> None:
        super().__init__(check, iterative, has_report=report)
        self._journals = Directory(*journals) if journals else None
        self._command_pid = command_pid
        self.reset()
        reset_after_fork(self)
        _activate(self)

    def reset(self) -> None:
        self.sites = {}
        self._journal = Journal(self._journals) if self._journals and os.getpid() != self._command_pid else None

    def record(self, key: Key, seconds: float, outcome: Outcome, comparison: calls.Comparison | None) -> CallSite:
        site = super().record(key, seconds, outcome, comparison)
        if self._journal:
            self._journal.write(site, self.sites.values())
        return site


def patch_scipy(*, report: bool = False, check: bool = False, iterative: bool = False) -> Patch:
    """Make SciPy's sparse direct solvers use weir, in every module and thread of this process.

    It replaces ``spsolve``, ``spsolve_triangular``, ``splu`` and ``factorized``, and times the other solvers of
    ``scipy.sparse.linalg``. This includes modules that have already imported them, and SciPy's own ``solve_ivp``,
    ``solve_bvp``, ``eigsh`` and ``eigs``. A patched function warns and raises only as SciPy's does, and leaves a call
    to SciPy if weir does not support it or fails. Patching scans all modules, which takes some milliseconds.

    To patch worker processes too, run the program with ``python -m weir``. In a notebook, use ``%load_ext weir`` and
    ``%%weir``: patches nest, so a cell that calls this function outside a ``with`` block adds one each time it runs.

    Parameters
    ----------
    report : bool, optional
        Whether to print :meth:`Patch.report` to standard error when the patch is undone, or else at exit.
    check : bool, optional
        Whether to run every call with SciPy too, and to record its time and the difference of the solutions.
    iterative : bool, optional
        Whether ``cg``, ``bicgstab``, ``gmres`` and ``minres`` switch to a factor once their iterations on a sparse
        matrix have cost as much. The result then meets the tolerance, even if the iteration would have stopped early.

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
    return Patch(calls.Recorder(check, iterative, has_report=True), report)


def _activate(recorder: calls.Recorder) -> None:
    calls.ACTIVE.append(recorder)
    _update_bindings()


def _update_bindings() -> None:
    """Bind the wrappers that the active patches need, and SciPy's own functions otherwise."""
    bound = None
    while (needed := _needed_wrappers()) != bound:  # Another thread may start or undo a patch in the meantime.
        _rebind(needed)
        bound = needed


def _needed_wrappers() -> set[str]:
    """Return the names of the functions that an active patch replaces or reports on."""
    names: set[str] = set()
    for recorder in calls.ACTIVE.copy():
        names.update(direct.REPLACEMENTS)
        if recorder.replaces_iterative:
            names.update(krylov.REPLACEMENTS)
        if recorder.has_report:
            names.update(REPLACEMENTS)
    return names


def _rebind(wrapped: set[str]) -> None:
    """Wrap these functions and unwrap the others in the globals of all modules, under whatever name they have there."""
    substitutes = {id(SCIPY[name]): REPLACEMENTS[name] for name in wrapped}
    substitutes |= {id(REPLACEMENTS[name]): SCIPY[name] for name in REPLACEMENTS.keys() - wrapped}
    for module in sys.modules.copy().values():
        # An ordinary attribute access would load a lazy module.
        variables = object.__getattribute__(module, "__dict__") if issubclass(type(module), ModuleType) else {}
        for name, value in variables.copy().items():
            if id(value) in substitutes:
                variables[name] = substitutes[id(value)]


def _observer(name: str) -> Callable[..., Any]:
    return wrap(name, lambda key, theirs: calls.observe(key, theirs, OBSERVED[name]))


REPLACEMENTS = direct.REPLACEMENTS | krylov.REPLACEMENTS | {name: _observer(name) for name in OBSERVED}
