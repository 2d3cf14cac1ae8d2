"""The replacements of SciPy's direct solvers."""

from __future__ import annotations

import functools
import inspect
from collections.abc import Callable
from typing import Any

import numpy as np
from scipy import sparse
from scipy.sparse.linalg import SuperLU

from weir._errors import warn
from weir._factorization import reasons
from weir._factorization.cache import SCIPY
from weir._factorization.drop_ins import NO_MEMORY_LIMIT, Factorization, Outcome, Refine, solve_once, solve_triangular
from weir._patch import calls
from weir._patch.calls import MAX_SITES, supported
from weir._patch.report import Key
from weir._patch.wrapper import wrap

FACTOR_ATTRIBUTES = "L", "U", "perm_r", "perm_c", "nnz"

_reading_sites: set[Key] = set()
"""The sites of ``splu`` from whose last factorization the program has read one of :data:`FACTOR_ATTRIBUTES`."""


def _warn_about_format(values: Any, formats: tuple[str, ...], warning: str) -> None:
    if getattr(values, "format", None) not in formats:
        warn(warning, sparse.SparseEfficiencyWarning)


def _spsolve(key: Key, A: Any, b: Any, permc_spec: Any = None, use_umfpack: bool = True) -> Outcome:
    b = supported(calls.as_array(b))
    _warn_about_format(supported(A), ("csc", "csr"), "spsolve requires A be CSC or CSR matrix format")
    if type(b) is not np.ndarray and b.ndim == 2 and b.shape[1] > 1:
        if getattr(A, "format", None) == "csr":
            _warn_about_format(A, ("csc",), "splu converted its input to CSC format")
        _warn_about_format(b, ("csc",), "spsolve is more efficient when sparse b is in the CSC matrix format")
    return solve_once(A, b, permc_spec, NO_MEMORY_LIMIT, needs_room=True)


def _spsolve_triangular(
    key: Key,
    A: Any,
    b: Any,
    lower: bool = True,
    overwrite_A: bool = False,
    overwrite_b: bool = False,
    unit_diagonal: bool = False,
) -> Outcome:
    b = supported(calls.as_array(b))
    if sparse.issparse(b):
        raise reasons.Declined(reasons.UNSUPPORTED)
    x = solve_triangular(supported(A), b, lower=bool(lower), unit_diagonal=bool(unit_diagonal))
    _warn_about_format(A, ("csc", "csr"), "CSC or CSR matrix format is required. Converting to CSC matrix.")
    return x, "substituted", False


def _splu(
    key: Key,
    A: Any,
    permc_spec: Any = None,
    diag_pivot_thresh: Any = None,
    relax: Any = None,
    panel_size: Any = None,
    options: Any = None,
) -> Outcome:
    arguments = permc_spec, diag_pivot_thresh, relax, panel_size, options
    if key in _reading_sites:
        _reading_sites.discard(key)
        return _WatchedSuperLU(SCIPY["splu"](A, *arguments), key), reasons.READS_FACTORS, False
    _warn_about_format(supported(A), ("csc",), "splu converted its input to CSC format")
    lu = _PatchedFactorization(A, arguments, NO_MEMORY_LIMIT)
    if lu._method == "iterated":
        raise reasons.Declined(reasons.MEMORY)
    lu._site = key
    lu._solve_site = "solve", key[1], key[2]
    return lu, lu._method, lu._is_nearly_singular


def _factorized(key: Key, A: Any) -> Outcome:
    lu, method, is_nearly_singular = _splu(key, A)
    return lu.solve, method, is_nearly_singular


def _note_reading(site: Key) -> None:
    if len(_reading_sites) >= MAX_SITES:
        _reading_sites.clear()
    _reading_sites.add(site)


class _PatchedFactorization(Factorization):
    """A factorization that rejects what ``SuperLU`` rejects, records its solves, and passes for a ``SuperLU``."""

    __class__ = SuperLU
    _site: Key
    _solve_site: Key
    _reference: Callable[..., Any] | None = None

    def __deepcopy__(self, memo: Any) -> _PatchedFactorization:
        return self  # It never changes, and a copy of the method `solve` needs this class.

    def _explicit_factors(self) -> Any:
        _note_reading(self._site)
        return self._superlu

    def solve(self, rhs: Any, trans: str = "N", *, refine: Refine | None = None) -> Any:
        def own() -> Outcome:
            b = np.asarray(rhs)
            if b.dtype != self._dtype and not np.can_cast(b.dtype, self._dtype):
                raise reasons.Declined(reasons.UNSUPPORTED)
            x, method, _ = self._solve(b, trans, refine)
            return x if b is rhs or not isinstance(rhs, np.ndarray) else x.view(type(rhs)), method, False

        def theirs() -> Any:
            return self._reference(rhs) if self._reference and trans == "N" else self._superlu.solve(rhs, trans)

        return calls.replace(self._solve_site, own, theirs)


class _WatchedSuperLU:
    """SciPy's factorization for a site that is expected to read its factors. It records whether that happens."""

    __class__ = SuperLU

    def __init__(self, lu: Any, site: Key) -> None:
        self._lu = lu
        self._site = site

    def __deepcopy__(self, memo: Any) -> _WatchedSuperLU:
        return self

    def __reduce__(self) -> Any:
        raise TypeError("cannot pickle 'SuperLU' object")

    def __getattr__(self, name: str) -> Any:
        if name in FACTOR_ATTRIBUTES:
            _note_reading(self._site)
        return getattr(self._lu, name)

    def solve(self, rhs: Any, trans: str = "N") -> Any:
        key = "solve", self._site[1], self._site[2]
        return calls.observe(key, lambda: self._lu.solve(rhs, trans), reasons.READS_FACTORS)


def _decline() -> Outcome:
    raise reasons.Declined(reasons.UNSUPPORTED)


def _replacement(name: str, own: Callable[..., Outcome]) -> Callable[..., Any]:
    keywords = frozenset(own.__code__.co_varnames[1 : own.__code__.co_argcount])
    parameters = inspect.signature(SCIPY[name]).parameters
    other_defaults = {keyword: parameters[keyword].default for keyword in parameters.keys() - keywords}

    def replacement(key: Key, theirs: functools.partial[Any]) -> Any:
        named = theirs.keywords
        if other_defaults:  # A later SciPy may have more parameters.
            named = {
                keyword: value
                for keyword, value in named.items()
                if keyword not in other_defaults or value is not other_defaults[keyword]
            }

        if len(theirs.args) > len(keywords) or not keywords.issuperset(named):
            return calls.replace(key, _decline, theirs)
        return calls.replace(key, functools.partial(own, key, *theirs.args, **named), theirs)

    return wrap(name, replacement)


REPLACEMENTS = {
    "spsolve": _replacement("spsolve", _spsolve),
    "spsolve_triangular": _replacement("spsolve_triangular", _spsolve_triangular),
    "splu": _replacement("splu", _splu),
    "factorized": _replacement("factorized", _factorized),
}
