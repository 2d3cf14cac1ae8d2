"""Live systems: the public interface for incremental updates and reads."""

from __future__ import annotations

import math
from collections.abc import Callable, Generator
from dataclasses import dataclass
from functools import partial
from html import escape
from types import TracebackType
from typing import Any, Protocol, cast

import numpy as np
from weir import _notebook
from weir._arrays import Array, Vector, as_compressed, as_floats, as_indices, as_vector, is_explicit
from weir._errors import Closed, InvalidSystem, SessionEnded, SolveError, error_from_problem, warn
from weir._session import Session, raise_if_ended
from weir._solve import Undetermined, parse_undetermined, solution_warnings
from weir._states import State, Subscription, latest_problem

WAIT_MS = 25_000
"""Duration of one long poll. Proxies close connections that have been idle for a minute."""
MAX_ENTRIES_PER_REQUEST = 1_000
STATE_HEADERS = ("weir-settled", "weir-system-version", "weir-settled-version", "weir-iteration", "weir-residual-norm")
"""Two responses that agree in these headers have the same `x`."""


@dataclass(frozen=True, eq=False)
class Entries:
    """Selected entries of a solution, as returned by :meth:`Live.entries`.

    NumPy functions accept this object in place of its `values`.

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
    values: Vector
    error_bounds: Vector
    error_bound_kinds: tuple[str, ...]
    methods: tuple[str, ...]

    def __array__(self, dtype: Any = None, copy: bool | None = None) -> Array:
        return np.array(self.values, dtype) if copy else np.asarray(self.values, dtype)

    def __len__(self) -> int:
        return len(self.values)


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


@dataclass(frozen=True)
class _Snapshot:
    """A cached solution, with the session's `update_count` and the `STATE_HEADERS` when it was fetched."""

    update_count: int
    headers: list[str | None]
    x: Vector
    residual_norm: float
    error_bound: float
    error_bound_kind: str
    rounding_limited: bool
    undetermined: tuple[Undetermined, ...]


class ServerInterface(Protocol):
    """The public interface of :class:`weir.Server`, which is defined in a module that imports this one."""

    @property
    def url(self) -> str: ...

    def open(self, name: str) -> Live: ...


class Live:
    """A linear system whose solution is updated incrementally, as returned by :func:`live` and :meth:`Server.open`.

    Notes
    -----
    A system is *shared* if it has a name or comes from :meth:`Server.open`. Every read then queries the server, and
    includes the updates of all clients. Consecutive reads can therefore describe different versions; :meth:`states` and
    :meth:`entries` return values together with their bounds. If the session has ended, every read and update raises
    :class:`SessionEnded`.

    An unnamed system is *private*: its solution is cached until its next update, and if its session is lost or times
    out, it continues in a new one. It becomes shared when its :attr:`session_id` is read, or when it notices an update
    by another client.

    Instances are thread-safe. A forked process becomes another client of a shared system, and gets an independent copy
    of a private one.
    """

    def __init__(self, session: Session) -> None:
        self._session = session
        self._latest: _Snapshot | None = None

    def __enter__(self) -> Live:
        return self

    def __exit__(
        self, exc_type: type[BaseException] | None, exc: BaseException | None, traceback: TracebackType | None
    ) -> None:
        self.close()

    def __len__(self) -> int:
        if self._needs_server() and not self._session.is_closed:
            self._session.synchronize()
        return self._session.size

    def __bool__(self) -> bool:
        return True  # The default would call `__len__`, which can query the server.

    def __repr__(self) -> str:
        session = self._session
        subject = f"of {session.size:,} unknowns, {session.update_count():,} updates"
        state = ", closed" if session.is_closed else ", ended" if session.end else ""
        return f"<weir.Live {repr(session.name) if session.is_shared else subject}{state}>"

    @property
    def server(self) -> ServerInterface:
        """The server that hosts this system."""
        return cast(ServerInterface, self._session.server)

    @property
    def session_id(self) -> str:
        """The name of the session, or its ID if it has none. Other clients can pass it to :meth:`Server.open`."""
        return self._session.share()

    def add(self, index: Any, value: Any) -> None:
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
            If an index is out of range. Nothing is sent.
        InvalidSystem
            If `value` is not finite and real or has the wrong shape, or if another client has removed a selected entry
            by replacing the system. Nothing is applied.

        Notes
        -----
        The server performs the addition, so concurrent additions by several clients all take effect.

        In a private system, an entry of ``A`` that cancels to within its rounding error becomes exactly 0. In a shared
        system a residue can remain, so remove an entry by setting it to 0.
        """
        with self._session.lock:
            self._session.add(*self._resolve_entries(index, value, _sum_per_group))

    def set(self, index: Any, value: Any) -> None:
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
        with self._session.lock:
            self._session.set(*self._resolve_entries(index, value, _last_per_group))

    def update(self, A: Any = None, b: Any = None) -> int:
        """Assign new values to ``A``, ``b`` or both, sending only the entries that differ from the server's.

        Parameters
        ----------
        A : sparse array or array_like, shape (n, n), optional
            New matrix, which may have a different sparsity pattern. By default the matrix is unchanged.
        b : array_like, shape (n,) or (n, 1), optional
            New right-hand side. By default it is unchanged.

        Returns
        -------
        int
            Number of changed entries in `A` and `b`.

        Raises
        ------
        InvalidSystem
            If an array has the wrong shape or is not finite. Nothing is sent.

        See Also
        --------
        replace : Send a whole system of any size.

        Notes
        -----
        Up to 1,048,576 changed entries are applied atomically. A larger update is split, and the server solves the
        intermediate systems.

        If another client has updated the system, it is downloaded first. An update that another client makes during
        this call is overwritten only in the entries that this call sends.
        """
        return self._session.update(A, b)

    def replace(self, A: Any, b: Any) -> None:
        """Atomically replace the whole system with one of any size and sparsity pattern.

        The session keeps its name, options and subscribers. The solver starts from the old ``x``, truncated or padded
        with zeros, and builds its factorization or preconditioner again.

        Parameters
        ----------
        A : sparse array or array_like, shape (m, m)
            New matrix.
        b : array_like, shape (m,) or (m, 1)
            New right-hand side.

        Raises
        ------
        InvalidSystem, SolveError, ServerError
            If the system is invalid, does not suit the session's method, or does not fit in the server's memory. The
            session is unchanged.

        Examples
        --------
        >>> import weir
        >>> with weir.live([[2]], [2]) as system:
        ...     system.replace([[2, 0], [0, 4]], [2, 8])
        ...     system.x.round(3)
        array([1., 2.])
        """
        matrix = as_compressed(A)
        self._session.replace(matrix, as_vector(b, matrix.shape[0]))

    def read_system(self) -> tuple[Any, Vector]:
        """Download ``A`` and ``b`` of the current version, which includes the updates of all clients.

        Returns
        -------
        A : scipy.sparse.csr_array, shape (n, n)
        b : ndarray, shape (n,)
        """
        self._session.synchronize()
        return self._session.execute(self._session.download)[:2]

    def _needs_server(self) -> bool:
        """Return whether the system may have changed without an update through this object."""
        return self._session.is_shared or self._session.end is not None

    def _size_for(self, *indices: Any) -> int:
        """Return the size against which to resolve `indices`, without a request if the last known one suffices."""
        size = self._session.size
        return len(self) if self._needs_server() and not all(is_explicit(index, size) for index in indices) else size

    def _resolve_entries(
        self, index: Any, value: Any, merge: Callable[[Array, Vector, int], Vector]
    ) -> tuple[tuple[Array, ...], Vector]:
        """Convert a NumPy-style index to distinct coordinates and values, combining duplicates with `merge`."""
        size = self._size_for(*index) if isinstance(index, tuple) else self._size_for(index)
        if isinstance(index, tuple):
            if len(index) != 2:
                raise IndexError(
                    f"expected a pair (row, column) as the index of A, found a tuple of length {len(index)}; "
                    "to select entries of b, pass a list"
                )
            parts = [as_indices(index[0], size, "row of A"), as_indices(index[1], size, "column of A")]
            if any(isinstance(part, slice) for part in index):
                parts = list(np.ix_(*parts))
            coords = tuple(np.broadcast_arrays(*parts))
        else:
            coords = (as_indices(index, size, "entry of b"),)
        values, shape = as_floats(value, "value"), coords[0].shape
        if values.size != coords[0].size:
            try:
                values = np.broadcast_to(values, shape)
            except ValueError:
                detail = f"value: expected one number, or shape {shape} to match the index, found shape {values.shape}"
                raise InvalidSystem(detail, "invalid_system") from None
        # `flatten` copies, so the caller cannot modify values that may have to be resent.
        return _merge_duplicates(tuple(part.ravel() for part in coords), values.flatten(), size, merge)

    @property
    def x(self) -> Vector:
        """The current solution, as a read-only array.

        An access waits until all earlier updates are solved. In a shared system, each access queries the server, so
        store the array in a variable instead of reading ``system.x[i]`` in a loop.

        Raises
        ------
        SolveError
            If the current system cannot be solved. The system stays open, and a later update can make it solvable.
        SessionEnded
            If the session has ended.
        """
        return self._read().x

    @property
    def residual_norm(self) -> float:
        """The measured residual norm ``norm(b - A @ x)``."""
        return self._read().residual_norm

    @property
    def error_bound(self) -> float:
        """Upper bound on the absolute error of each entry of :attr:`x`, or ``inf`` if no bound is known."""
        return self._read().error_bound

    @property
    def error_bound_kind(self) -> str:
        """The kind of :attr:`error_bound`: ``"proven"`` (including rounding errors), ``"estimated"`` or ``"none"``."""
        return self._read().error_bound_kind

    @property
    def rounding_limited(self) -> bool:
        """Whether rounding errors keep the residual above the tolerance, so `x` has the best attainable accuracy."""
        return self._read().rounding_limited

    @property
    def undetermined(self) -> tuple[Undetermined, ...]:
        """Groups of unknowns that a singular matrix leaves undetermined. If there are any, :attr:`x` is not unique."""
        return self._read().undetermined

    def states(self, indices: Any = None) -> Generator[State]:
        """Iterate over the solution and the solver's progress until the system is closed.

        Parameters
        ----------
        indices : int, array_like of int, slice or boolean mask, optional
            Entries of ``x`` to follow, or ``[]`` for only the progress. By default all of ``x`` is followed. For more
            than about 1,000 entries, the server sends all changes of ``x`` and the client selects.

        Yields
        ------
        State
            The current state, then each new state as it is published.

        Raises
        ------
        SessionEnded
            If the session ends, other than by closing or deleting this object.

        Notes
        -----
        The ``x`` of every converged state is exact, also after a reconnect, a failover or a replacement. States are
        skipped if the consumer falls behind. The final state of the initial solve can be yielded twice.
        """
        yield from self.follow(indices).states()

    def follow(self, indices: Any = None) -> Subscription:
        """Create a subscription to the system's states that another thread can stop.

        Parameters
        ----------
        indices : int, array_like of int, slice or boolean mask, optional
            See :meth:`states`.

        Returns
        -------
        Subscription
            Its ``states()`` method behaves like :meth:`states`, and its ``stop()`` method ends the iteration.
        """
        return Subscription(self._session, None if indices is None else self._select(indices, "entry of x"))

    def _select(self, indices: Any, name: str) -> Array:
        return as_indices(indices, self._size_for(indices), name).ravel()

    def entries(
        self,
        indices: Any,
        *,
        accuracy: float = 1e-3,
        absolute_accuracy: float | None = None,
        confidence: float | None = None,
    ) -> Entries:
        """Compute selected entries of the solution, if possible without waiting for the full solution.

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
            The values and their error bounds.
        """
        selected = self._select(indices, "entry of x")
        query: dict[str, Any] = {"accuracy": accuracy if absolute_accuracy is None else {"absolute": absolute_accuracy}}
        if confidence is not None:
            query["confidence"] = confidence
        results: list[dict[str, Any]] = []
        for start in range(0, len(selected), MAX_ENTRIES_PER_REQUEST):
            query["entries"] = selected[start : start + MAX_ENTRIES_PER_REQUEST].tolist()
            results += self._query("entries", query)["entries"]
        bounds = [entry["error_bound"] for entry in results]
        return Entries(
            indices=selected,
            values=np.array([_or_default(entry["value"], math.nan) for entry in results]),
            error_bounds=np.array([_or_default(bound.get("absolute"), math.inf) for bound in bounds]),
            error_bound_kinds=tuple(bound["kind"] for bound in bounds),
            methods=tuple(entry["method"] for entry in results),
        )

    def verify(self, rows: Any = None, *, probes: int | None = None) -> Verification:
        """Verify the solution by recomputing row residuals on the server from the submitted ``A`` and ``b``.

        Parameters
        ----------
        rows : int or array_like of int, optional
            Rows to check, at most 10,000. If neither `rows` nor `probes` is given, all rows are checked.
        probes : int, optional
            Number of random probes, each of which checks up to 100 rows.

        Returns
        -------
        Verification
            The result, which is truthy if the solution passed.
        """
        self._read()
        query: dict[str, Any] = {"exhaustive": True}
        if rows is not None:
            query = {"rows": self._select(rows, "rows").tolist()}
        elif probes is not None:
            query = {"probe_count": probes}
        result = self._query("verify", query)
        faults = result["faults"]
        return Verification(
            verified=result["verified"],
            score=result["verification_score"],
            rows_checked=result["rows_probed"],
            faulty_rows=sum(faults[kind] for kind in ("over_tolerance", "untracked", "corrupted")),
            first_faulty_row=faults["first_row"],
        )

    def close(self) -> None:
        """Stop using the system, and end the iteration of its states.

        A named or opened session stays on the server. An unnamed session is deleted if this object created it. The
        cached solution of a private system remains readable.
        """
        self._session.close()

    def delete(self) -> None:
        """Delete the session for all clients, and close this object. Its name can then be used again.

        This also works after :meth:`close`, and does nothing if the session no longer exists.
        """
        self._session.delete()

    def _repr_html_(self) -> str:
        """Render the system's status in a Jupyter notebook."""
        server = self._session.server
        try:
            status, history = self._session.execute(
                lambda session, version: (
                    self._session.fetch_status(session, version),
                    server.request_json("GET", f"sessions/{session}/residuals"),
                )
            )
        except (Closed, SessionEnded):
            return escape(repr(self))
        return _notebook.render_status(status, self._session.update_count(), history["residual_norms"])

    def _query(self, target: str, query: dict[str, Any]) -> Any:
        """Send a query that is evaluated after all updates made through this object."""
        server = self._session.server
        return self._session.execute(
            lambda session, version: server.request_json(
                "POST", f"{target}?at_least={version}", {"session_id": session, **query}
            )
        )

    def _read(self) -> _Snapshot:
        latest, update_count = self._latest, self._session.update_count()
        if latest is not None and latest.update_count == update_count:
            if not self._needs_server():
                return latest
            _, headers = self._session.execute(partial(self._poll, "&indices=0"))
            if latest.headers == [headers.get(name) for name in STATE_HEADERS]:
                return latest
        latest = self._latest = self._session.execute(partial(self._fetch, update_count))
        return latest

    def _poll(self, query: str, session: str, version: int) -> tuple[Vector, dict[str, str]]:
        """Long-poll once for the solution of the current version or a later one. Return `x` and the headers."""
        target = f"sessions/{session}/solution?settled=1&at_least={version}&wait_ms={WAIT_MS}{query}"
        response = self._session.server.request("GET", target, accept="application/octet-stream")
        x, headers = response.read_floats(), response.headers
        raise_if_ended(headers.get("weir-end-reason"))
        self._session.record_version(session, int(headers["weir-system-version"]))
        return x, headers

    def _fetch(self, update_count: int, session: str, version: int) -> _Snapshot:
        server = self._session.server
        x, headers = self._poll("", session, version)
        while headers["weir-settled"] != "true":
            self._raise_if_unsolvable(session, version, x)
            x, headers = self._poll("", session, version)
        undetermined: tuple[Undetermined, ...] = ()
        if headers.get("weir-undetermined", "0") != "0" or "weir-accuracy-warning" in headers:
            state = server.request_json("GET", f"sessions/{session}/solution?indices=0&at_least={version}")
            undetermined = parse_undetermined(state)
            for message in solution_warnings(state):
                warn(message)
        x.setflags(write=False)
        return _Snapshot(
            update_count,
            [headers.get(name) for name in STATE_HEADERS],
            x,
            residual_norm=float(headers["weir-residual-norm"]),
            error_bound=float(headers.get("weir-error-bound", "inf")),
            error_bound_kind=headers.get("weir-error-bound-kind", "none"),
            rounding_limited="weir-rounding-limited" in headers,
            undetermined=undetermined,
        )

    def _raise_if_unsolvable(self, session: str, version: int, x: Vector) -> None:
        """Raise if the system is unsolvable or the session has ended. Return if it is still being solved."""
        server = self._session.server
        status = self._session.fetch_status(session, version)
        if "unsolvable_reason" in status:
            problem = latest_problem(server, session, status["sequence"])
            error = error_from_problem({"type": "unsolved", **problem}, status["unsolvable_reason"])
            if isinstance(error, SolveError):
                error.x = x if len(x) else None
            raise error


def _or_default(value: float | None, default: float) -> float:
    return default if value is None else value


def _merge_duplicates(
    coords: tuple[Array, ...], values: Vector, size: int, merge: Callable[[Array, Vector, int], Vector]
) -> tuple[tuple[Array, ...], Vector]:
    """Remove duplicate coordinates, combining their values with `merge`."""
    if len(values) < 2:
        return coords, values
    keys, groups = np.unique(coords[0] if len(coords) == 1 else coords[0] * size + coords[1], return_inverse=True)
    if len(keys) == len(values):
        return coords, values
    return (keys,) if len(coords) == 1 else (keys // size, keys % size), merge(groups, values, len(keys))


def _sum_per_group(groups: Array, values: Vector, count: int) -> Vector:
    return np.bincount(groups, values, count).astype(np.float64, copy=False)


def _last_per_group(groups: Array, values: Vector, count: int) -> Vector:
    last = np.empty(count)
    last[groups] = values
    return last
