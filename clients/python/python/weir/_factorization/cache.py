"""What the drop-ins remember between calls."""

from __future__ import annotations

import copy
import os
import threading
from contextlib import suppress
from typing import Any, NamedTuple

import numpy as np
from scipy.sparse import csr_array, linalg

from weir import _native
from weir._arrays import CompressedMatrix
from weir._errors import InvalidOption
from weir._fork import reset_after_fork

SCIPY = {name: getattr(linalg, name) for name in linalg.__all__}
"""SciPy's own functions, where :func:`patch_scipy` does not replace them."""

EXACTLY_SINGULAR = "Factor is exactly singular"

MAX_SUPERLU_FACTORS = 4


class CacheInfo(NamedTuple):
    """The memory of the drop-ins' cache, as returned by :func:`cache_info`.

    Attributes
    ----------
    size, limit : int
        The bytes that the cache holds, and may hold.
    """

    size: int
    limit: int


class _SuperLUEntry(NamedTuple):
    key: tuple[object, ...]
    factor: linalg.SuperLU
    size: int


class Cache:
    """weir's factors, and those of SuperLU for the matrices that weir does not factorize."""

    def __init__(self, limit: int) -> None:
        self.limit = limit
        self.reset()
        reset_after_fork(self)

    def reset(self) -> None:
        """Start empty. A forked process does so, because another thread may have held the lock."""
        native = _native.Cache(self.limit)
        native.make_current()
        self.native = native
        self._superlu: list[_SuperLUEntry] = []
        self.accounts: dict[Any, Any] = {}
        """The work that SciPy's iterative solvers have spent on recent matrices."""

    def size(self) -> int:
        return self.native.memory_bytes() + sum(entry.size for entry in self._superlu)

    def superlu(self, A: CompressedMatrix, arguments: tuple[object, ...]) -> linalg.SuperLU:
        """Return SciPy's ``splu(A, *arguments)`` for a CSC matrix."""
        if threading.current_thread() is not threading.main_thread():
            return _splu(A, arguments)  # SciPy leaks a factor that another thread frees.

        arrays = A.data.tobytes(), A.indices.tobytes(), A.indptr.tobytes()
        key = (A.dtype, repr(arguments), *arrays)
        entries = self._superlu
        found = next((entry for entry in entries if entry.key == key), None)
        if found is None:
            factor = _splu(A, arguments)
            found = _SuperLUEntry(key, factor, (A.dtype.itemsize + 4) * factor.nnz + sum(map(len, arrays)))

        retained = []
        free = self.limit
        for entry in [found, *(entry for entry in entries if entry is not found)][:MAX_SUPERLU_FACTORS]:
            if entry.size <= free:
                retained.append(entry)
                free -= entry.size

        self._superlu = retained
        self.native.set_max_bytes(free)
        return found.factor


def _splu(A: CompressedMatrix, arguments: tuple[object, ...]) -> linalg.SuperLU:
    """Call SuperLU, unless the matrix is structurally singular, which can make it corrupt its memory."""
    from scipy.sparse.csgraph import structural_rank

    if not A.diagonal().all():
        rows = csr_array((A.data.copy(), A.indices.astype(np.int32), A.indptr.astype(np.int32)), A.shape)
        rows.sum_duplicates()  # Duplicates overflow a buffer of `structural_rank`.
        if structural_rank(rows) < A.shape[0]:
            raise RuntimeError(EXACTLY_SINGULAR)
    return SCIPY["splu"](_copy(A), *arguments)


def _copy(A: CompressedMatrix) -> CompressedMatrix:
    """Copy a valid matrix, which ``splu`` would sort in place. ``A.copy()`` takes several times as long."""
    own = copy.copy(A)
    own.data = A.data.copy()
    own.indices = A.indices.copy()
    own.indptr = A.indptr.copy()
    return own


def _as_limit(value: object, name: str) -> int:
    if isinstance(value, bool) or not (isinstance(value, int | float | np.integer) and 0 <= value < 2**64):
        detail = f"{name}: expected a number of bytes, or 0 to turn the cache off, found {value!r}"
        raise InvalidOption(detail, "invalid_request")
    return int(value)


def _initial_limit() -> int:
    value: str | float = os.environ.get("WEIR_CACHE") or 1
    with suppress(ValueError):
        value = float(value)
    return _native.default_cache_limit() if value == 1 else _as_limit(value, "WEIR_CACHE")


def _repair_threading() -> None:
    """Repeat the fork handler of `threading` if SciPy has made it fail, or the child would hang at its exit.

    SciPy leaves a stray exception if one thread forks while a factor of another one exists, as a cached one may.
    """
    if threading.main_thread().ident != threading.get_ident():
        threading._after_fork()  # type: ignore[attr-defined]


CACHE = Cache(_initial_limit())
if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=_repair_threading)


def cache_info() -> CacheInfo:
    """Return the size and the limit of the cache of :func:`spsolve`, :func:`splu` and :func:`factorized`."""
    return CacheInfo(CACHE.size(), CACHE.limit)


def clear_cache() -> None:
    """Free the factors and analyses that the drop-ins remember. Factorizations that they have returned stay valid."""
    CACHE.reset()


def set_cache_limit(limit: float) -> None:
    """Clear the cache of the drop-ins, and set its memory limit.

    Parameters
    ----------
    limit : int
        The limit in bytes, or 0 to turn the cache off. Initially it is the environment variable ``WEIR_CACHE``, or
        a quarter of the free memory if that is unset or 1. Outside Linux, it is then 1 GiB.

    Raises
    ------
    InvalidOption
        If `limit` is negative or not a number.
    """
    CACHE.limit = _as_limit(limit, "limit")
    CACHE.reset()
