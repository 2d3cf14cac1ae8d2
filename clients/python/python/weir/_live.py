"""Live systems: the public interface for incremental updates and reads."""

from __future__ import annotations

import math
import weakref
from collections.abc import Callable, Generator
from dataclasses import dataclass
from functools import partial
from html import escape
from types import TracebackType
from typing import Any, Protocol, cast

import numpy as np
from weir import _notebook
from weir._arrays import Array, Vector, as_floats, as_indices
from weir._client import Client
from weir._errors import AttachedSessionEnded, Closed, InvalidSystem, SessionGone, SolveError, error_from_problem, warn
from weir._local_copy import Coords, LocalCopy
from weir._session import Session
from weir._solve import Undetermined, parse_undetermined, solution_warnings
from weir._states import State, Subscription, latest_problem
from weir._updates import Update

WAIT_MS = 25_000
"""Duration of one long poll. Proxies close connections that have been idle for a minute."""
MAX_ENTRIES_PER_REQUEST = 1_000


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


class System(Protocol):
    """The client-side copy of a system. Each modification returns the updates that apply it on the server."""

    @property
    def size(self) -> int: ...

    def add(self, coords: Coords, values: Vector) -> list[Update]: ...

    def set(self, coords: Coords, values: Vector) -> list[Update]: ...

    def replace_with(self, A: Any, b: Any) -> list[Update]: ...


@dataclass(frozen=True)
class _Snapshot:
    """A cached solution, valid until the session's `update_count` changes."""

    update_count: int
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

    def attach(self, session: str) -> Live: ...


class Live:
    """A linear system whose solution is updated incrementally, as returned by :func:`live`.

    Notes
    -----
    Instances are thread-safe. A forked process gets an independent system with the values at the time of the fork.
    """

    def __init__(self, system: System, session: Session) -> None:
        self._system = system
        self._session = session
        self._latest: _Snapshot | None = None

    def __enter__(self) -> Live:
        return self

    def __exit__(
        self, exc_type: type[BaseException] | None, exc: BaseException | None, traceback: TracebackType | None
    ) -> None:
        self.close()

    def __len__(self) -> int:
        return self._system.size

    def __repr__(self) -> str:
        closed = ", closed" if self._session.is_closed else ""
        return f"<weir.Live of {len(self):,} unknowns, {self._session.update_count():,} updates{closed}>"

    @property
    def server(self) -> ServerInterface:
        """The server that hosts this system."""
        return cast(ServerInterface, self._session.server)

    @property
    def session_id(self) -> str:
        """The ID of the session on the server. Other clients can pass it to :meth:`Server.attach`."""
        return self._session.execute(lambda session, _: session)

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
            If `value` is not finite and real, or has the wrong shape. Nothing is sent.
        UpdateConflict
            If another client has changed one of the selected entries of ``A``. Nothing is added.
        """
        coords, values = self._resolve_entries(index, value)
        coords, values = _merge_duplicates(coords, values, len(self), _sum_per_group)
        self._session.apply(lambda: self._system.add(coords, values))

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
        coords, values = self._resolve_entries(index, value)
        coords, values = _merge_duplicates(coords, values, len(self), _last_per_group)
        self._session.apply(lambda: self._system.set(coords, values))

    def update(self, A: Any = None, b: Any = None) -> int:
        """Replace ``A``, ``b`` or both, sending only the entries that have changed.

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
        UpdateConflict
            If another client has updated the system, so that the difference cannot be computed. If the conflict is
            first detected during this call, the difference from the local copy has already been sent.

        Notes
        -----
        Up to 1,048,576 changed entries are applied atomically. A larger update is split, and the server solves the
        intermediate systems.
        """
        self._session.check_copy()
        count = self._session.apply(lambda: self._system.replace_with(A, b))
        if not count:
            self._session.synchronize()
        self._session.check_copy()
        return count

    def _resolve_entries(self, index: Any, value: Any) -> tuple[tuple[Array, ...], Vector]:
        """Convert a NumPy-style index to flat coordinates, and broadcast `value` to one value per entry."""
        if isinstance(index, tuple):
            if len(index) != 2:
                raise IndexError(
                    f"expected a pair (row, column) as the index of A, found a tuple of length {len(index)}; "
                    "to select entries of b, pass a list"
                )
            parts = [as_indices(index[0], len(self), "row of A"), as_indices(index[1], len(self), "column of A")]
            if any(isinstance(part, slice) for part in index):
                parts = list(np.ix_(*parts))
            coords = tuple(np.broadcast_arrays(*parts))
        else:
            coords = (as_indices(index, len(self), "entry of b"),)
        values, shape = as_floats(value, "value"), coords[0].shape
        if values.size != coords[0].size:
            try:
                values = np.broadcast_to(values, shape)
            except ValueError:
                detail = f"value: expected one number, or shape {shape} to match the index, found shape {values.shape}"
                raise InvalidSystem(detail, "invalid_system") from None
        # `flatten` copies, so the caller cannot modify values that may have to be resent.
        return tuple(part.ravel() for part in coords), values.flatten()

    @property
    def x(self) -> Vector:
        """The solution after all updates made through this object, as a read-only array.

        The first access after an update waits for the solver. The result is cached until the next update through this
        object, and includes the updates that other clients had made when it was fetched.

        Raises
        ------
        SolveError
            If the current system cannot be solved. The system stays open, and a later update can make it solvable.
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

    def states(self) -> Generator[State]:
        """Iterate over the solver's progress until the system is closed.

        Yields
        ------
        State
            The current state, then each new state as it is published.

        Notes
        -----
        States are skipped if the consumer falls behind. The final state of the initial solve is yielded twice, the
        second time with ``converged`` set.
        """
        yield from self.follow().states()

    def follow(self) -> Subscription:
        """Create a subscription to the system's states that another thread can stop.

        Returns
        -------
        Subscription
            Its ``states()`` method behaves like :meth:`states`, and its ``stop()`` method ends the iteration.
        """
        return Subscription(self._session)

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
        selected = as_indices(indices, len(self), "entry of x").ravel()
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
            query = {"rows": as_indices(rows, len(self), "rows").ravel().tolist()}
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
        """Close the system and end its session. A cached solution remains readable."""
        self._session.close()

    def _repr_html_(self) -> str:
        """Render the system's status in a Jupyter notebook."""
        server = self._session.server
        try:
            status, history = self._session.execute(
                lambda session, _: (
                    server.request_json("GET", f"sessions/{session}"),
                    server.request_json("GET", f"sessions/{session}/residuals"),
                )
            )
        except (Closed, AttachedSessionEnded):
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
        if latest is None or latest.update_count != update_count:
            latest = self._latest = self._session.execute(partial(self._fetch, update_count))
        return latest

    def _fetch(self, update_count: int, session: str, version: int) -> _Snapshot:
        """Long-poll for the settled solution of `version` or a later version."""
        server = self._session.server
        target = f"sessions/{session}/solution?settled=1&at_least={version}&wait_ms={WAIT_MS}"
        while True:
            response = server.request("GET", target, accept="application/octet-stream")
            x, headers = response.read_floats(), response.headers
            self._session.record_version(session, int(headers["weir-system-version"]))
            if headers["weir-settled"] == "true":
                break
            self._raise_if_unsolvable(session, version, x)
        undetermined: tuple[Undetermined, ...] = ()
        if headers.get("weir-undetermined", "0") != "0" or "weir-accuracy-warning" in headers:
            state = server.request_json("GET", f"sessions/{session}/solution?indices=0&at_least={version}")
            undetermined = parse_undetermined(state)
            for message in solution_warnings(state):
                warn(message)
        x.setflags(write=False)
        return _Snapshot(
            update_count,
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
        status = server.request_json("GET", f"sessions/{session}?at_least={version}")
        if "unsolvable_reason" in status:
            problem = latest_problem(server, session, status["sequence"])
            error = error_from_problem({"type": "unsolved", **problem}, status["unsolvable_reason"])
            if isinstance(error, SolveError):
                error.x = x if len(x) else None
            raise error
        if "end_reason" in status:
            # The caller sees this only if retrying has failed.
            detail = f"the server ended the session (reason: {status['end_reason']}), and it was not restored in time"
            raise SessionGone(detail, hint="check that the server is running, then repeat the call")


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


def open_live(server: Client, A: Any, b: Any, options: dict[str, Any]) -> Live:
    """Open a live system on `server`."""
    copy = LocalCopy(A, b, options)
    session = Session(server, copy)
    try:
        session.execute(lambda *_: None)
        system = Live(copy, session)
        weakref.finalize(system, session.abandon)
    except BaseException:
        session.close()
        raise
    return system
