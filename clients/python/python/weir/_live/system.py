"""Live systems: the public interface for incremental updates and reads."""

from __future__ import annotations

import copy
import math
from collections.abc import Callable
from contextlib import AbstractContextManager, nullcontext
from dataclasses import dataclass
from html import escape
from types import TracebackType
from typing import Any, NamedTuple, Protocol, TypeVar

import numpy as np
from numpy.typing import DTypeLike
from scipy import sparse

from weir._arrays import (
    Array,
    CompressedMatrix,
    Coords,
    DenseLike,
    IndexLike,
    MatrixLike,
    Vector,
    VectorLike,
    as_compressed,
    as_dense,
    as_floats,
    as_indices,
    as_vector,
)
from weir._errors import Closed, InvalidOption, InvalidSystem, SessionEnded, warn
from weir._live.names import aligned, as_list, has_index, has_labels, reject_mapping
from weir._live.network import NetworkBackend, NetworkMethods
from weir._live.outputs import Watch, WatchSource
from weir._live.states import State
from weir._solve import Undetermined, as_finite_float

MAX_PROBES = 100
INACCURATE = 1e-3
"""The relative error bound from which a block solve warns."""

LiveT = TypeVar("LiveT", bound="Live")
Regroup = Callable[[tuple[Undetermined, ...]], tuple[Undetermined, ...]]


@dataclass(frozen=True, eq=False)
class Entries:
    """Selected entries of a solution, as returned by :meth:`Live.entries`.

    NumPy functions accept this object in place of its `values`, and indexing it indexes them.

    Attributes
    ----------
    indices : ndarray
        Indices of the entries.
    values : ndarray
        Values of the entries.
    error_bounds : ndarray
        Upper bound on the absolute error of each value, or ``inf`` if no bound is known.
    error_bound_kinds : tuple of str
        Kind of each bound: ``"proven"``, ``"probabilistic"``, ``"estimated"`` or ``"none"``.
    methods : tuple of str
        Method that computed each value.
    """

    indices: Array
    values: Array
    error_bounds: Vector
    error_bound_kinds: tuple[str, ...]
    methods: tuple[str, ...]

    def __array__(self, dtype: DTypeLike | None = None, copy: bool | None = None) -> Array:
        return np.array(self.values, dtype) if copy else np.asarray(self.values, dtype)

    def __len__(self) -> int:
        return len(self.values)

    def __getitem__(self, index: Any) -> Any:
        return self.values[index]


@dataclass(frozen=True)
class Verification:
    """The result of :meth:`Live.verify`. Its truth value is `verified`.

    Attributes
    ----------
    verified : bool
        Whether the solution is reported as converged and all checked rows passed.
    score : float
        Fraction of the checked rows that passed.
    rows_checked : int
        Number of rows that were checked.
    faulty_rows : int
        Number of rows that failed.
    first_faulty_row : int or None
        Index of the first row that failed, if any.
    """

    verified: bool
    score: float
    rows_checked: int
    faulty_rows: int
    first_faulty_row: int | None

    def __bool__(self) -> bool:
        return self.verified


class Snapshot(NamedTuple):
    """A read-only solution and its accuracy."""

    x: Vector
    error_bound: float
    error_bound_kind: str
    rounding_limited: bool
    undetermined: tuple[Undetermined, ...]
    doubtful_inputs: int = 0


class Backend(Protocol):
    """Where a :class:`Live` is solved: in this process or on a server.

    Arguments are validated: indices are non-negative and in range, values are finite, and a matrix is CSR or CSC.
    An array of indices can also be a result of `NetworkBackend.locate`.
    Arrays may belong to the caller, so a backend copies those that it retains.
    """

    regroup: Regroup
    """Converts the solver's groups of undetermined unknowns to those that `read` returns and warns about."""

    @property
    def lock(self) -> AbstractContextManager[object]:
        """A reentrant lock, which is held from the validation of an update until it is applied."""

    @property
    def size(self) -> int:
        """The number of unknowns when it was last known."""

    @property
    def network(self) -> NetworkBackend: ...

    def current_size(self) -> int:
        """Return the number of unknowns, which another client may have changed."""

    def size_for(self, *indices: IndexLike) -> int:
        """Return the size against which to resolve `indices`."""

    def add(self, coords: Coords, values: Vector) -> None:
        """Add to entries, which may repeat."""

    def set(self, coords: Coords, values: Vector) -> None:
        """Set entries. The last value of a repeated entry is used."""

    def update(self, A: CompressedMatrix | None, b: Vector | None) -> int: ...

    def replace(self, A: CompressedMatrix, b: Vector) -> None: ...

    def read_system(self) -> tuple[sparse.csr_array, Vector]: ...

    def matrix(self) -> CompressedMatrix:
        """Return the current `A`, possibly from a cache. The caller holds the lock, and must not modify the result."""

    def b(self) -> Vector:
        """Like `matrix`, for `b`."""

    def read_b(self) -> Vector:
        """Return a copy of the current `b`, without the offsets of edges and without inputs."""

    def method(self) -> str: ...

    def version(self) -> int: ...

    def read(self) -> Snapshot:
        """Return the solution of the current version, and warn once if it is inaccurate or not unique."""

    def error_bound(self) -> tuple[float, str]:
        """Return the best available bound for the solution that `read` returns, and its kind."""

    def residual_norm(self) -> float: ...

    def solve(self, B: Vector, x0: Vector | None, transposed: bool) -> Vector:
        """Solve for the columns of `B`, of shape (n, k) with k > 0. An iteration may start from `x0`."""

    def entries(self, indices: Array, accuracy: float, is_absolute: bool, confidence: float | None) -> Entries: ...

    def verify(self, rows: Array | None, probes: int | None) -> Verification: ...

    def follow(self, indices: Array | None) -> WatchSource[State]: ...

    def close(self) -> None: ...

    def describe(self) -> str:
        """Return a short description for ``repr``, without solving or querying anything."""

    def render_status(self) -> str:
        """Return the HTML view for a notebook."""


class Live(NetworkMethods):
    """A linear system whose solution is updated incrementally, as returned by :func:`live` and :func:`network`.

    Updates return at once. A read solves all earlier updates together, and its result is cached until the next update.
    If the unknowns have labels, every method accepts them in place of indices. ``len(system)`` is the number of
    unknowns. A pandas Series with values for ``b`` is aligned with the labels by its index.

    Notes
    -----
    Instances are thread-safe. A forked process gets an independent copy. A system on a server is a
    :class:`RemoteLive`, which has the same methods.
    """

    _PUBLIC_NAME = "weir.Live"

    def __init__(self, backend: Backend) -> None:
        self._backend = backend
        self._dtype: type = np.float64

    @property
    def _network(self) -> NetworkBackend:
        return self._backend.network

    def __enter__(self: LiveT) -> LiveT:
        return self

    def __exit__(
        self, exc_type: type[BaseException] | None, exc: BaseException | None, traceback: TracebackType | None
    ) -> None:
        self.close()

    def __len__(self) -> int:
        return self._backend.current_size()

    def __copy__(self: LiveT) -> LiveT:
        return copy.deepcopy(self)

    def __bool__(self) -> bool:
        return True  # The default would call `__len__`, which can query a server.

    def __repr__(self) -> str:
        return f"<{self._PUBLIC_NAME} {self._backend.describe()}>"

    def add(self, index: IndexLike, value: DenseLike) -> None:
        """Add values to entries of ``b`` or ``A``.

        Parameters
        ----------
        index : int, array_like of int, slice, boolean mask, or tuple (i, j) of these
            A single index selects entries of ``b``. A pair selects entries of ``A``, as in ``A[i, j]``. If an entry is
            selected more than once, all of its values are added.
        value : float or array_like
            Values to add: one per selected entry, or an array that broadcasts to the selection.

        Raises
        ------
        IndexError
            If an index is out of range. Nothing is applied.
        InvalidSystem
            If `value` is not finite or has the wrong shape, or if another client has removed a selected entry
            by replacing the system. Nothing is applied.

        Notes
        -----
        An entry of ``A`` that cancels to within its rounding error becomes exactly 0. In a shared system, concurrent
        additions by several clients all take effect, and a call accepts at most 1,048,576 entries.
        """
        with self._backend.lock:
            self._backend.add(*self._resolve_entries(index, value))

    def set(self, index: IndexLike, value: DenseLike) -> None:
        """Set entries of ``b`` or ``A``.

        Parameters
        ----------
        index : int, array_like of int, slice, boolean mask, or tuple (i, j) of these
            Entries to set, as in :meth:`add`. Entries of ``A`` may lie outside its sparsity pattern. If an entry is
            selected more than once, its last value is used.
        value : float or array_like
            New values: one per selected entry, or an array that broadcasts to the selection.

        Raises
        ------
        IndexError, InvalidSystem
            See :meth:`add`.
        """
        with self._backend.lock:
            self._backend.set(*self._resolve_entries(index, value))

    def update(self, A: MatrixLike | None = None, b: VectorLike | None = None) -> int:
        """Assign new values to ``A``, ``b`` or both. The work of solving depends on how many entries differ.

        Parameters
        ----------
        A : sparse array or array_like, shape (n, n), optional
            New matrix, which may have a different sparsity pattern. By default the matrix is unchanged. If it has
            more unknowns than the system, `b` is required, and the call is equivalent to :meth:`replace`.
        b : array_like, shape (n,) or (n, 1), optional
            New right-hand side. By default it is unchanged.

        Returns
        -------
        int
            Number of changed entries in `A` and `b`. If the system has grown, all entries count.

        Raises
        ------
        InvalidSystem
            If an array has the wrong shape or is not finite. Nothing is applied.

        See Also
        --------
        replace : Assign a system of any size.

        Notes
        -----
        The update is atomic. On a server, only the changed entries are sent. If another client has updated the system,
        it is downloaded first. An update that another client makes during this call is overwritten only in the entries
        that this call sends. If more than 1,048,576 entries differ, or the matrix has outgrown the server's limit for
        edits, the whole system is sent, as by :meth:`replace`.
        """
        try:
            matrix = None if A is None else as_compressed(A, self._dtype)
        except InvalidSystem as error:
            if b is None and _is_vector(A):
                raise InvalidSystem(error.args[0], error.reason, "to assign only b, call update(b=...)") from None
            raise

        with self._backend.lock:
            size = self._backend.size
            b = self._aligned(b, "b")
            if (matrix is not None and matrix.shape[0] != size) or (b is not None and not _has_length(b, size)):
                size = self._backend.current_size()
            if matrix is None or matrix.shape[0] == size:
                return self._backend.update(matrix, None if b is None else as_vector(b, size, self._dtype))

            if matrix.shape[0] < size or b is None:
                raise InvalidSystem(
                    f"expected A of shape {(size, size)}, or a larger A together with b, found shape {matrix.shape}",
                    "invalid_system",
                    "to remove unknowns, call replace(A, b)"
                    if matrix.shape[0] < size
                    else "to add unknowns, call update(A, b)",
                )
            self.replace(matrix, b)
            return int(matrix.nnz + matrix.shape[0])

    def replace(self, A: MatrixLike, b: VectorLike) -> None:
        """Atomically replace the whole system with one of any size and sparsity pattern.

        The system keeps its options and subscribers. If the size changes, the solver starts from the old ``x``,
        truncated or padded with zeros, and builds its factorization or preconditioner again.

        Parameters
        ----------
        A : sparse array or array_like, shape (m, m)
            New matrix.
        b : array_like, shape (m,) or (m, 1)
            New right-hand side.

        Raises
        ------
        InvalidSystem, ServerError
            If the new system is invalid or does not fit in a server's memory, or if the current one has labels, edges,
            inputs or outputs. Nothing is changed.
        SolveError
            If the requested method does not suit `A`. Nothing is changed. In this process, a matrix of the same size
            may instead be accepted, as by :meth:`update`, and the next read then raises this error.

        Examples
        --------
        >>> import weir
        >>> with weir.live([[2]], [2]) as system:
        ...     system.replace([[2, 0], [0, 4]], [2, 8])
        ...     system.x.round(3)
        array([1., 2.])
        """
        matrix = as_compressed(A, self._dtype)
        self._backend.replace(matrix, as_vector(b, matrix.shape[0], self._dtype))

    def read_system(self) -> tuple[sparse.csr_array, Array]:
        """Return copies of the current ``A`` and ``b``. On a server, they include the updates of all clients.

        This is the system that ``x`` solves, with the effect of its inputs. :meth:`update` takes values without it.

        Returns
        -------
        A : scipy.sparse.csr_array, shape (n, n)
        b : ndarray, shape (n,)
        """
        return self._backend.read_system()

    def _aligned(self, values: Any, name: str, rows: Array | None = None) -> Any:
        """Order a pandas Series by the labels of `rows`, or of all unknowns."""
        if not has_index(values) or self._dtype is not np.float64 or (labels := self.labels) is None:
            return values
        return aligned(
            values,
            labels if rows is None else [row if isinstance(row, str) else labels[row] for row in rows.flat],
            name,
        )

    def _resolve_entries(self, index: IndexLike, value: DenseLike) -> tuple[Coords, Vector]:
        """Convert a NumPy-style index and its values to one-dimensional arrays of equal length."""
        coords: Coords
        if isinstance(index, tuple):
            coords = _resolve_pair(index, self._indices)
        else:
            if has_index(value) and all(isinstance(unknown, str) for unknown in as_list(index)):
                value = np.asarray(aligned(value, as_list(index), "value"))
            coords = (self._indices(index, "entry of b"),)
            value = self._aligned(value, "value", coords[0])

        shape = coords[0].shape
        if shape == (1,) and isinstance(value, float) and math.isfinite(value):
            return coords, np.array([value])

        values = as_floats(value, "value", dtype=self._dtype)
        if values.size != coords[0].size:
            try:
                values = np.broadcast_to(values, shape)
            except ValueError:
                detail = f"value: expected one number, or shape {shape} to match the index, found shape {values.shape}"
                raise InvalidSystem(detail, "invalid_system") from None
        return coords if len(shape) == 1 else tuple(part.ravel() for part in coords), values.ravel()

    @property
    def x(self) -> Array:
        """The current solution, as a read-only array of type float64, or complex128 for a complex system.

        The first access after an update solves it and copies all of ``x``. To read a few entries of a large system,
        :meth:`entries` is faster. In a shared system on a server, each access is a request.

        Raises
        ------
        SolveError
            If the current system cannot be solved. The system stays open, and a later update can make it solvable.
        SessionEnded
            If its session on a server has ended.
        """
        return self._backend.read().x

    @property
    def b(self) -> Array:
        """The current right-hand side, as a read-only array. It does not include inputs, shifts and offsets."""
        b = self._backend.read_b()
        b.setflags(write=False)
        return b

    @property
    def method(self) -> str:
        """The method in use, such as ``"direct"``. If ``"hybrid"`` was requested, it can change with the system."""
        return self._backend.method()

    @property
    def version(self) -> int:
        """The version of the system. It starts at 0, and every update increases it."""
        return self._backend.version()

    @property
    def residual_norm(self) -> float:
        """The measured residual norm ``norm(b - A @ x)``."""
        return self._backend.residual_norm()

    @property
    def error_bound(self) -> float:
        """Upper bound on the absolute error of each entry of :attr:`x`, or ``inf`` if no bound is known."""
        return self._backend.error_bound()[0]

    @property
    def error_bound_kind(self) -> str:
        """The kind of :attr:`error_bound`: ``"proven"`` (including rounding errors), ``"estimated"`` or ``"none"``."""
        return self._backend.error_bound()[1]

    @property
    def rounding_limited(self) -> bool:
        """Whether rounding errors keep the residual above the tolerance, so `x` has the best attainable accuracy."""
        return self._backend.read().rounding_limited

    @property
    def undetermined(self) -> tuple[Undetermined, ...]:
        """Groups of unknowns that a singular matrix leaves undetermined. If there are any, :attr:`x` is not unique."""
        return self._backend.read().undetermined

    @property
    def doubtful_inputs(self) -> int:
        """The number of :attr:`inputs` behind :attr:`x` whose state is not good. Only a server has any."""
        return self._backend.read().doubtful_inputs

    def solve(self, B: MatrixLike, transposed: bool = False, *, x0: DenseLike | None = None) -> Array:
        """Solve for other right-hand sides with the current ``A``, without changing ``b`` or ``x``.

        Parameters
        ----------
        B : sparse array or array_like, shape (n,) or (n, k)
            One or more right-hand sides.
        transposed : bool, optional
            Whether to solve ``A.T @ X = B`` instead of ``A @ X = B``. Default is False.
        x0 : array_like, optional
            Initial guesses in the shape of `B`, such as the solutions before a change. They shorten an iteration, and
            do not affect the accuracy. A solve with a factorization needs none, and a server does not receive them.

        Returns
        -------
        X : ndarray
            The solutions, in the shape of `B`.

        Raises
        ------
        InvalidSystem
            If `B` or `x0` has the wrong shape or is not finite.
        InvalidOption
            If `transposed` is not a bool.
        SolveError
            If ``A`` is singular.

        Notes
        -----
        In this process, it shares the factorization that solves the system, or iterates if a factor would be large.
        A server caches the factorization, and accepts up to 4,096 right-hand sides that fit in its body size
        limit.

        Examples
        --------
        >>> import weir
        >>> weir.live([[2, 1], [0, 4]], [3, 4]).solve([[2, 0], [5, 4]], transposed=True)
        array([[1., 0.],
               [1., 1.]])
        """
        if not isinstance(transposed, bool | np.bool_):
            hint = 'for SciPy\'s trans="N", omit it; for trans="T", pass transposed=True'
            raise InvalidOption(f"transposed: expected True or False, found {transposed!r}", "invalid_request", hint)

        block = as_floats(as_dense(self._aligned(B, "B"), "B"), "B", dtype=self._dtype)
        size = self._backend.size
        if not _has_length(block, size):
            size = self._backend.current_size()
        if block.ndim not in (1, 2) or len(block) != size:
            detail = f"A has {size:,} rows, so B must have shape ({size},) or ({size}, k); found {block.shape}"
            raise InvalidSystem(detail, "invalid_system")

        if x0 is not None:
            x0 = as_floats(as_dense(self._aligned(x0, "x0"), "x0"), "x0", dtype=self._dtype)
            if x0.shape != block.shape:
                raise InvalidSystem(f"x0 must have the shape of B, {block.shape}; found {x0.shape}", "invalid_system")

        if not block.size:
            return block.copy()
        guesses = None if x0 is None else x0.reshape(size, -1)
        return self._backend.solve(block.reshape(size, -1), guesses, bool(transposed)).reshape(block.shape)

    def states(self, indices: IndexLike | None = None) -> Watch[State]:
        """Iterate over the solution and the solver's progress until the system is closed.

        Parameters
        ----------
        indices : int, array_like of int, slice or boolean mask, optional
            Entries of ``x`` to follow, or ``[]`` for only the progress. By default all of ``x`` is followed.

        Returns
        -------
        Watch
            An iterator of :class:`State`: the current state, then each new one.

        Raises
        ------
        SessionEnded
            If its session on a server ends, other than by closing or deleting this object.

        Notes
        -----
        The ``x`` of every converged state is exact, also after a reconnect, a failover or a replacement. States are
        skipped if the consumer falls behind. In this process, the iteration solves each version, and yields its final
        state. A server also yields intermediate states, and can yield the final state of the initial solve twice.
        """
        with self._fixed_positions(indices):
            selected = None if indices is None else self._select(indices, "entry of x")
            if selected is not None and selected.dtype != object and has_labels(indices):
                labels = self.labels or ()
                items = zip(as_list(indices), selected.tolist())
                selected = np.array(
                    [labels[row] if isinstance(unknown, str) else row for unknown, row in items], object
                )
            return Watch(self, self._backend.follow(selected))

    def _fixed_positions(self, indices: object) -> AbstractContextManager[object]:
        """Keep other threads from giving the positions of labels to other nodes."""
        return self._network.fixed_positions() if has_labels(indices) else nullcontext()

    def _select(self, indices: IndexLike, name: str) -> Array:
        return self._indices(indices, name).ravel()

    def _indices(self, index: IndexLike, name: str) -> Array:
        """Convert a NumPy-style index, which may contain labels, to an array for the backend."""
        if isinstance(index, dict):
            reject_mapping(index, "index")
        if not has_labels(index):
            return as_indices(index, self._backend.size_for(index), name)
        ids = [
            str(unknown) if isinstance(unknown, str) else self._indices(unknown, name).item()
            for unknown in as_list(index)
        ]
        return self._network.locate(ids)

    def entries(
        self,
        indices: IndexLike,
        *,
        accuracy: float = 1e-3,
        absolute_accuracy: float | None = None,
        confidence: float | None = None,
    ) -> Entries:
        """Compute selected entries of the solution with their error bounds, without copying all of ``x``.

        Parameters
        ----------
        indices : int, array_like of int, slice or boolean mask
            Entries of ``x`` to compute.
        accuracy : float, optional
            Maximum relative error of each entry. Default is 1e-3.
        absolute_accuracy : float, optional
            Maximum absolute error of each entry. If given, `accuracy` is ignored.
        confidence : float, optional
            Probability with which the error bounds must hold, in [0.5, 1). By default the bounds are proven if
            possible.

        Returns
        -------
        Entries
            The values and their error bounds, which include all earlier updates. A bound exceeds the accuracy if not
            even the solved system can guarantee it, as for the relative accuracy of an entry that is 0.

        Raises
        ------
        InvalidOption
            If an accuracy or the confidence is out of range.
        SolveError
            If the current system cannot be solved.
        """
        if absolute_accuracy is not None:
            accuracy = _check_range("absolute_accuracy", absolute_accuracy, 0, math.inf)
        else:
            accuracy = _check_range("accuracy", accuracy, 0, 1)
        if confidence is not None and not 0.5 <= (confidence := as_finite_float("confidence", confidence)) < 1:
            detail = f"confidence: expected at least 0.5 and less than 1, found {confidence}"
            raise InvalidOption(detail, "invalid_request", "omit it for a proven bound")
        with self._fixed_positions(indices):
            selected = self._select(indices, "entry of x")
            return self._backend.entries(selected, accuracy, absolute_accuracy is not None, confidence)

    def verify(self, rows: IndexLike | None = None, *, probes: int | None = None) -> Verification:
        """Verify the solution by recomputing row residuals from the submitted ``A`` and ``b``.

        Parameters
        ----------
        rows : int or array_like of int, optional
            Rows to check; on a server at most 10,000. If neither `rows` nor `probes` is given, all rows are checked.
        probes : int, optional
            Number of random probes, from 1 to 100, each of which checks up to 100 rows.
        """
        if probes is not None and probes not in range(1, MAX_PROBES + 1):
            raise InvalidOption(f"probes: expected 1 to {MAX_PROBES}, found {probes!r}", "invalid_request")
        self._backend.read()
        return self._backend.verify(None if rows is None else self._select(rows, "rows"), probes and int(probes))

    def close(self) -> None:
        """Free the solver, and end the iteration of the states. A solution that is cached remains readable.

        On a server, a named or opened session stays, and an unnamed one is deleted if this object created it.
        """
        self._backend.close()

    def _repr_html_(self) -> str:
        """Render the system's status in a Jupyter notebook."""
        try:
            return self._backend.render_status()
        except (Closed, SessionEnded):
            return escape(repr(self))


def warn_about_block(*, is_inaccurate: bool, is_iterative: bool = False) -> None:
    """Issue the warnings about a block solve. Only a server iterates for lack of memory rather than by choice."""
    if is_iterative:
        warn("the factorization does not fit in memory, so an iterative method is used")
    if is_inaccurate:
        warn("A is ill-conditioned: the solution may have fewer than three correct digits")


def _resolve_pair(index: tuple[IndexLike, ...], resolve: Callable[[IndexLike, str], Array]) -> Coords:
    """Convert an index of `A` to rows and columns of equal shape."""
    if len(index) != 2:
        raise IndexError(
            f"expected a pair (row, column) as the index of A, found a tuple of length {len(index)}; "
            "to select entries of b, pass a list"
        )
    parts: Coords = resolve(index[0], "row of A"), resolve(index[1], "column of A")
    if isinstance(index[0], slice) or isinstance(index[1], slice):
        parts = np.ix_(*parts)
    return parts if parts[0].shape == parts[1].shape else tuple(np.broadcast_arrays(*parts))


def _is_vector(values: object) -> bool:
    """Return whether `values` is a one-dimensional array, a column or a flat list."""
    if isinstance(values, list | tuple):
        return all(map(np.isscalar, values))
    shape: tuple[int, ...] = getattr(values, "shape", ())
    return len(shape) == 1 or (shape[1:] == (1,) and shape[0] > 1)


def _has_length(values: object, length: int) -> bool:
    """Return whether `values` is an array or list with this many rows."""
    if isinstance(values, list):
        return len(values) == length
    return getattr(values, "shape", ())[:1] == (length,)


def _check_range(name: str, value: object, low: float, high: float) -> float:
    """Return an option as a float. Raise :class:`InvalidOption` unless it is strictly between `low` and `high`."""
    number = value if type(value) is float else as_finite_float(name, value)
    if not low < number < high:
        raise InvalidOption(f"{name}: expected more than {low} and less than {high}, found {value}", "invalid_request")
    return number
