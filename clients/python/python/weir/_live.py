"""Systems that stay solved while their numbers change."""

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
"""So long an answer is waited for at a time. Proxies close connections on which nothing moves for a minute."""
MAX_ENTRIES_PER_REQUEST = 1_000
"""Of one request for single entries."""


@dataclass(frozen=True, eq=False)
class Entries:
    """Some entries of a solution. Wherever NumPy takes an array, it stands for its `values`.

    Attributes
    ----------
    indices, values : numpy.ndarray
    error_bounds : numpy.ndarray
        So far each value may be off; infinite where nothing is known.
    error_bound_kinds : tuple of str
        ``"proven"``, ``"probabilistic"``, ``"estimated"`` or ``"none"``, for each.
    methods : tuple of str
        What found each.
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
    """What came of a look at rows of a solution. True if it is what it claims to be.

    Attributes
    ----------
    verified : bool
        It is said to solve the system, and no row speaks against it.
    score : float
        The part of the rows that are as they should be.
    rows_checked, faulty_rows : int
    first_faulty_row : int or None
    """

    verified: bool
    score: float
    rows_checked: int
    faulty_rows: int
    first_faulty_row: int | None

    def __bool__(self) -> bool:
        return self.verified


class System(Protocol):
    """Our copy of the system. What changes it answers with updates that do the same to the server's."""

    @property
    def size(self) -> int: ...

    def add(self, coords: Coords, values: Vector) -> list[Update]: ...

    def set(self, coords: Coords, values: Vector) -> list[Update]: ...

    def replace_with(self, A: Any, b: Any) -> list[Update]: ...


@dataclass(frozen=True)
class _Snapshot:
    """The solution of the system after so many changes."""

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
    """A system that stays solved while its numbers change. :func:`live` opens one.

    All threads may use it. A forked process gets a system of its own, equal to this one as it was then.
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
        return f"<weir.Live of {len(self):,} unknowns, {self._session.update_count():,} changes{closed}>"

    @property
    def server(self) -> ServerInterface:
        """Where it is solved."""
        return cast(ServerInterface, self._session.server)

    @property
    def session_id(self) -> str:
        """By this id others find it on its server, such as with :meth:`Server.attach`."""
        return self._session.execute(lambda session, _: session)

    def add(self, index: Any, value: Any) -> None:
        """Add to entries of b, or of A.

        Parameters
        ----------
        index : int, array_like of int, slice, mask, or tuple (i, j) of these
            One of b; a pair is one of A, as in ``A[i, j]``. To an entry that is named twice both values are added.
        value : float or array_like
            One for all entries, one for each, or what NumPy would spread over them.

        Raises
        ------
        IndexError, InvalidSystem
            There is no such entry, or the value is no finite number. Nothing was sent.
        UpdateConflict
            Somebody else has changed one of these entries of A. Nothing was added.
        """
        coords, values = self._resolve_entries(index, value)
        coords, values = _merge_duplicates(coords, values, len(self), _sum_per_group)
        self._session.apply(lambda: self._system.add(coords, values))

    def set(self, index: Any, value: Any) -> None:
        """Set entries of b, or of A.

        Takes and raises what :meth:`add` does. Of an entry that is named twice the last value counts. An entry of A
        need not have been stored.
        """
        coords, values = self._resolve_entries(index, value)
        coords, values = _merge_duplicates(coords, values, len(self), _last_per_group)
        self._session.apply(lambda: self._system.set(coords, values))

    def update(self, A: Any = None, b: Any = None) -> int:
        """Make the system equal to ``A x = b``. Only what differs is sent.

        Parameters
        ----------
        A : sparse or dense, shape (n, n), optional
            Stays as it is, if it is not given. Other entries may be stored than before.
        b : array_like, shape (n,) or (n, 1), optional
            The same.

        Returns
        -------
        int
            How many entries of `A` and `b` differed. They count together, up to 1,048,576 of them; more are sent in
            parts, and the system is solved in between.

        Raises
        ------
        InvalidSystem
            The arrays do not fit, or are not finite. Nothing was sent.
        UpdateConflict
            Somebody else has changed the system, so what differs is not known. If he did it just now, what differed
            before was sent.
        """
        self._session.check_copy()
        count = self._session.apply(lambda: self._system.replace_with(A, b))
        if not count:
            self._session.synchronize()
        self._session.check_copy()
        return count

    def _resolve_entries(self, index: Any, value: Any) -> tuple[tuple[Array, ...], Vector]:
        """The entries that are meant, and a value for each."""
        if isinstance(index, tuple):
            if len(index) != 2:
                raise IndexError(f"expected an index of b, or a pair (row, column) of A, found {len(index)} indices")
            parts = [as_indices(part, len(self)) for part in index]
            if any(isinstance(part, slice) for part in index):
                parts = list(np.ix_(*parts))
            coords = tuple(np.broadcast_arrays(*parts))
        else:
            coords = (as_indices(index, len(self)),)
        values, shape = as_floats(value, "value"), coords[0].shape
        if values.size != coords[0].size:
            try:
                values = np.broadcast_to(values, shape)
            except ValueError:
                detail = f"expected one value, or one for each of {coords[0].size} entries, found {values.size}"
                raise InvalidSystem(detail, "invalid_system") from None
        # A copy, because it may have to be sent again.
        return tuple(part.ravel() for part in coords), values.flatten()

    @property
    def x(self) -> Vector:
        """The solution of the system with every change that was made here; read-only.

        Waits until it is solved, and is kept until the next change that is made here. It has what others had changed
        when it was read.

        Raises
        ------
        SolveError
            Nothing solves the system as it is. The next change may mend that.
        """
        return self._read().x

    @property
    def residual_norm(self) -> float:
        """``‖b − A x‖`` of :attr:`x`, measured."""
        return self._read().residual_norm

    @property
    def error_bound(self) -> float:
        """So far every entry of :attr:`x` may be off; infinite where nothing is known."""
        return self._read().error_bound

    @property
    def error_bound_kind(self) -> str:
        """``"proven"`` with all rounding counted, ``"estimated"``, or ``"none"``."""
        return self._read().error_bound_kind

    @property
    def rounding_limited(self) -> bool:
        """Whether rounding errors keep the residual above the tolerance; :attr:`x` has the best attainable accuracy."""
        return self._read().rounding_limited

    @property
    def undetermined(self) -> tuple[Undetermined, ...]:
        """What a singular matrix leaves open, such as the level of an island: :attr:`x` is then one of many."""
        return self._read().undetermined

    def states(self) -> Generator[State]:
        """The present state, then each that follows, as they happen. Ends when the system is closed.

        Where they come faster than they are taken, some are left out. The last of the first solve comes twice, the
        second time as converged.
        """
        yield from self.follow().states()

    def follow(self) -> Subscription:
        """What :meth:`states` iterates over, for who wants to end that from another thread."""
        return Subscription(self._session)

    def entries(
        self,
        indices: Any,
        *,
        accuracy: float = 1e-3,
        absolute_accuracy: float | None = None,
        confidence: float | None = None,
    ) -> Entries:
        """Some entries of the solution, found without waiting for all of it where that is possible.

        Parameters
        ----------
        indices : int, array_like of int, slice or mask
        accuracy : float, optional
            So far an entry may be off, as a part of itself.
        absolute_accuracy : float, optional
            The same in all, in place of `accuracy`.
        confidence : float, optional
            The bounds hold with this probability, from 0.5 to below 1. Without it they are proven where that is
            possible.
        """
        selected = as_indices(indices, len(self)).ravel()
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
        """Have the server compute rows of the solution afresh, from the numbers that it was sent.

        Parameters
        ----------
        rows : int or array_like of int, optional
            At most 10,000. All rows, if neither they nor `probes` are given.
        probes : int, optional
            So many groups of 100 rows, which the server draws.
        """
        self._read()
        query: dict[str, Any] = {"exhaustive": True}
        if rows is not None:
            query = {"rows": as_indices(rows, len(self)).ravel().tolist()}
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
        """End the system. What was read last can still be read."""
        self._session.close()

    def _repr_html_(self) -> str:
        """How it goes, for notebooks."""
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
        """Puts a question about the session as it is with all changes."""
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
        """Waits for the solution of the system as it is now."""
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
        """Raises what keeps the system from being solved, if it is not time alone."""
        server = self._session.server
        status = server.request_json("GET", f"sessions/{session}?at_least={version}")
        if "unsolvable_reason" in status:
            problem = latest_problem(server, session, status["sequence"])
            error = error_from_problem({"type": "unsolved", **problem}, status["unsolvable_reason"])
            if isinstance(error, SolveError):
                error.x = x if len(x) else None
            raise error
        if "end_reason" in status:
            raise SessionGone(f"the session has ended: {status['end_reason']}")


def _or_default(value: float | None, default: float) -> float:
    return default if value is None else value


def _merge_duplicates(
    coords: tuple[Array, ...], values: Vector, size: int, merge: Callable[[Array, Vector, int], Vector]
) -> tuple[tuple[Array, ...], Vector]:
    """Entries without repetition. Values for the same one are `joined`."""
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
    """Opens a system on a server."""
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
