"""Single solves and live systems in this process, by the extension module."""

from __future__ import annotations

import hashlib
import threading
import time
from collections.abc import Callable, Generator
from datetime import datetime, timezone
from typing import Generic, TypeVar

import numpy as np
from scipy import sparse

from weir import _native
from weir._arrays import Array, CompressedMatrix, Coords, IndexLike, Vector
from weir._errors import Closed, SolveError, network_replacement_error, warn
from weir._fork import reset_after_fork
from weir._live import notebook
from weir._live.inputs import InputTimes, InputValue
from weir._live.names import EdgeId, Id, unknown_name
from weir._live.outputs import Document, OutputValues, check_usable_despite
from weir._live.states import State
from weir._live.system import INACCURATE, Entries, Regroup, Snapshot, Verification, warn_about_block
from weir._live.what_if import RawResults
from weir._solve import LIMIT_HINTS, Options, Solution, Undetermined, accuracy_warnings

T = TypeVar("T")

PROBE_ROWS = 100


def solve_in_process(A: CompressedMatrix, b: Vector, x0: Vector | None, options: Options) -> Solution:
    """Solve a validated system once."""
    start = time.perf_counter()
    solver = _native.Solver(A, b, x0, options, is_live=False)

    if "time_budget_ms" in options:
        budget = options["time_budget_ms"] / 1e3
        if not _with_best_iterate(solver, solver.run_for, budget):
            detail = f"the solve did not converge within its time budget of {budget:g} s"
            error = SolveError(detail, "time_budget", LIMIT_HINTS["time_budget"])
            error.x = solver.iterate()
            raise error

    snapshot, warnings = _read(solver)
    status = solver.status()

    return Solution(
        x=snapshot.x,
        residual_norm=status.residual_norm,
        relative_residual=status.relative_residual,
        error_bound=snapshot.error_bound,
        error_bound_kind=status.error_bound_kind,
        rounding_limited=snapshot.rounding_limited,
        method=status.method,
        preconditioner=status.preconditioner,
        reasons=tuple(status.reasons),
        iterations=status.iterations,
        elapsed=time.perf_counter() - start,
        undetermined=snapshot.undetermined,
        warnings=tuple(warnings),
    )


def _with_best_iterate(solver: _native.Solver, method: Callable[..., T], *arguments: object) -> T:
    """Call a method of `solver` that solves the system, and attach the best iterate to a :class:`SolveError`."""
    try:
        return method(*arguments)
    except SolveError as error:
        error.x = solver.iterate()
        error.hint = error.hint or LIMIT_HINTS.get(error.reason)
        raise


def _read(solver: _native.Solver, regroup: Regroup = tuple) -> tuple[Snapshot, list[str]]:
    """Solve the current system, and return the solution and the warnings about it."""
    x, bound, kind, rounding_limited, parts, warning = _with_best_iterate(solver, solver.read)
    if not parts and warning is None:
        return Snapshot(x, bound, kind, rounding_limited, ()), []
    groups = tuple(
        Undetermined(freedom, tuple(unknowns), count, row, col, excess, tuple(solver.labels(unknowns) or ()))
        for freedom, unknowns, count, row, col, excess in parts
    )
    undetermined = regroup(groups)
    return Snapshot(x, bound, kind, rounding_limited, undetermined), accuracy_warnings(undetermined, warning)


class InProcessBackend:
    """The :class:`Backend` and :class:`NetworkBackend` in this process. Calls take turns, and a read solves."""

    def __init__(
        self, A: CompressedMatrix | None, b: Vector, x0: Vector | None, options: Options, definition: Document | None
    ) -> None:
        """`A` is None if the `definition` has edges."""
        self._solver: _native.Solver | None
        if A is None:
            self._solver = _native.Solver.from_edges(definition, b, options)
        else:
            self._solver = _native.Solver(A, b, x0, options, is_live=True, definition=definition)

        self._options = options
        self.regroup: Regroup = tuple
        self._closed_because = "the live system is closed"
        self.lock = threading.RLock()
        self._subscribers: set[threading.Event] = set()

        self._snapshot: Snapshot | None = None
        self._residual_norm: float | None = None
        self._error_bound: tuple[float, str] | None = None
        self._solved_columns: frozenset[tuple[bool, bytes]] = frozenset()

        self.size = len(b)
        self.input_times = InputTimes(definition or {})
        self._updates = 0
        reset_after_fork(self)

    def __reduce__(self) -> tuple[object, ...]:
        """Describe the current system, which a copy solves again."""
        with self.lock:
            solver = self._open_solver()
            definition = solver.definition()
            b = solver.network_b()
            A, b = self._system(own_values=True) if b is None else (None, b)
            arguments = A, b, solver.iterate(), self._options, definition
            return InProcessBackend, arguments, (solver.version, self._updates, self.input_times)

    def __setstate__(self, state: tuple[int, int, InputTimes]) -> None:
        version, self._updates, self.input_times = state
        self._open_solver().set_initial_version(version)

    def reset(self) -> None:
        """Close the system in a forked process if another thread was using it, because it may be half updated."""
        if self.lock.acquire(blocking=False):
            self.lock.release()
        else:
            self._solver = None
            self._closed_because = "another thread was using the live system when this process was forked"
        self.lock = threading.RLock()
        self._subscribers = set()

    @property
    def network(self) -> InProcessBackend:
        return self

    def current_size(self) -> int:
        return self.size

    def size_for(self, *indices: IndexLike) -> int:
        return self.size

    def add(self, coords: Coords, values: Vector) -> None:
        self._begin_update().add(values, *coords)
        self._updates += 1

    def set(self, coords: Coords, values: Vector) -> None:
        self._begin_update().set(values, *coords)
        self._updates += 1

    def update(self, A: CompressedMatrix | None, b: Vector | None) -> int:
        cache = self._snapshot, self._residual_norm, self._error_bound
        count = self._begin_update().update(A, b)
        if count:
            self._updates += 1
        else:
            self._snapshot, self._residual_norm, self._error_bound = cache
        return count

    def replace(self, A: CompressedMatrix, b: Vector) -> None:
        with self.lock:
            if self._open_solver().has_network:
                raise network_replacement_error()
            solver = self._begin_update()
            try:
                solver.update(A, b)
            finally:
                self.size = solver.order  # Ctrl-C can arrive after the replacement has succeeded.
            self._updates += 1

    def _begin_update(self) -> _native.Solver:
        """Return the solver for an update. The cache is dropped first, because Ctrl-C can arrive at any later point."""
        solver = self._open_solver()
        self._snapshot = self._residual_norm = self._error_bound = None
        self._solved_columns = frozenset()
        if self._subscribers:
            self._wake_subscribers()
        return solver

    def _wake_subscribers(self) -> None:
        for subscriber in tuple(self._subscribers):
            subscriber.set()

    def _open_solver(self) -> _native.Solver:
        if self._solver is None:
            raise Closed(f"{self._closed_because}; open a new one")
        return self._solver

    def read_system(self) -> tuple[sparse.csr_array, Vector]:
        return self._system(own_values=False)

    def _system(self, *, own_values: bool) -> tuple[sparse.csr_array, Vector]:
        with self.lock:
            data, indices, pointers, b = self._open_solver().system(own_values)
        return sparse.csr_array((data, indices, pointers), shape=(len(b), len(b))), b

    def matrix(self) -> CompressedMatrix:
        return self.read_system()[0]

    def b(self) -> Vector:
        return self._open_solver().b()

    def read_b(self) -> Vector:
        with self.lock:
            b = self._open_solver().network_b()
            return self.b() if b is None else b

    def method(self) -> str:
        with self.lock:
            return self._open_solver().status().method

    def version(self) -> int:
        with self.lock:
            return self._open_solver().version

    def read(self) -> Snapshot:
        with self.lock:
            if self._snapshot is None:
                snapshot, warnings = _read(self._open_solver(), self.regroup)
                snapshot.x.setflags(write=False)
                for message in warnings:
                    warn(message)
                self._snapshot = snapshot
            return self._snapshot

    def error_bound(self) -> tuple[float, str]:
        with self.lock:
            snapshot = self.read()
            if self._error_bound is None:
                if snapshot.error_bound_kind != "proven" and self._solver is not None:
                    # The search for a proof can take longer than the solve, so only a caller that wants the bound pays.
                    self._solver.run_until_idle()
                    later, _ = _read(self._solver)
                    snapshot = later if np.array_equal(later.x, snapshot.x) else snapshot
                self._error_bound = snapshot.error_bound, snapshot.error_bound_kind
            return self._error_bound

    def residual_norm(self) -> float:
        with self.lock:
            self.read()
            if self._residual_norm is None:
                self._residual_norm = self._open_solver().status().residual_norm
            return self._residual_norm

    def solve(self, B: Vector, x0: Vector | None, transposed: bool) -> Vector:
        with self.lock:
            if x0 is None:
                X, _, error = self._open_solver().solve_block(B.ravel(order="F"), None, transposed)
            else:
                X, error = self._solve_from(np.ascontiguousarray(B.T), x0.T.copy(), transposed)
        warn_about_block(is_inaccurate=error >= INACCURATE)
        return X.reshape(B.shape, order="F")

    def _solve_from(self, B: Vector, X: Vector, transposed: bool) -> tuple[Vector, float]:
        """Improve the guesses in the rows of `X`, except those that the previous call returned for the same `b`."""
        solver = self._open_solver()

        def key(row: int) -> tuple[bool, bytes]:
            return transposed, hashlib.sha256(B[row].tobytes() + X[row].tobytes()).digest()

        keys = list(map(key, range(len(B)))) if self._solved_columns else [None] * len(B)
        error = 0.0
        if rows := [row for row, known in enumerate(keys) if known not in self._solved_columns]:
            solutions, is_iterative, error = solver.solve_block(B[rows].ravel(), X[rows].ravel(), transposed)
            X[rows] = solutions.reshape(len(rows), -1)
            if is_iterative and error < INACCURATE:
                self._solved_columns = self._solved_columns.intersection(keys).union(map(key, rows))
        return X.ravel(), error

    def entries(self, indices: Array, accuracy: float, is_absolute: bool, confidence: float | None) -> Entries:
        with self.lock:
            solver = self._open_solver()
            found = _with_best_iterate(solver, solver.entries, indices, accuracy, is_absolute, confidence)
        return Entries(indices, *found)

    def verify(self, rows: Array | None, probes: int | None) -> Verification:
        with self.lock:
            solver = self._open_solver()
            if rows is None and probes is not None:
                rng = np.random.default_rng()
                size = self.size
                rows = np.concatenate([rng.choice(size, min(PROBE_ROWS, size), replace=False) for _ in range(probes)])
            rows = np.arange(self.size) if rows is None else np.unique(rows)
            verified, faulty = _with_best_iterate(solver, solver.verify, rows)
        score = 1 - len(faulty) / max(len(rows), 1)
        return Verification(verified, score, len(rows), len(faulty), faulty[0] if faulty else None)

    def labels(self) -> list[str] | None:
        with self.lock:
            return self._open_solver().labels()

    def position(self, label: str) -> int | None:
        with self.lock:
            return self._open_solver().position(label)

    def fixed_positions(self) -> threading.RLock:
        return self.lock

    def locate(self, ids: list[Id]) -> Array:
        positions = [self.position(unknown) if isinstance(unknown, str) else unknown for unknown in ids]
        if None in positions:
            labels = self.labels() or ()
            expected = "a label" if labels else "an index, because the system has no labels"
            raise unknown_name(expected, str(ids[positions.index(None)]), labels)
        return np.array(positions)

    def definition(self) -> Document:
        with self.lock:
            return self._open_solver().definition() or {}

    def edit(self, document: Document) -> None:
        with self.lock:
            document = self.input_times.without_late(document)
            solver = self._begin_update()
            try:
                solver.edit({field: edits for field, edits in document.items() if field != "timestamp"})
            finally:
                self.size = solver.order
            self.input_times.record(document)
            self._updates += 1

    def inputs(self) -> list[InputValue]:
        with self.lock:
            values = self._open_solver().inputs()
            return [InputValue(name, value, self.input_times.time(name)) for name, value in values]

    def superseded_values(self) -> int:
        return self.input_times.superseded

    def doubtful_inputs(self) -> int:
        return 0

    def outputs(self, ids: list[EdgeId] | None) -> OutputValues:
        with self.lock:
            solver = self._open_solver()
            values = solver.outputs(ids)
            try:
                _with_best_iterate(solver, solver.run_until_idle)
            except SolveError as error:
                check_usable_despite(error, values)
            return OutputValues(values, solver.version)

    def queries(self) -> tuple[_native.WhatIf, int]:
        """Return a snapshot that answers queries without the lock, and its version."""
        with self.lock:
            solver = self._open_solver()
            return solver.what_if(), solver.version

    def what_if(self, cases: str | list[Document], report: str | Document) -> RawResults:
        queries, version = self.queries()
        selection = {"outputs": None} if report == {"outputs": "all"} else report
        results = queries.evaluate(None if isinstance(cases, str) else cases, selection)
        return RawResults(version, results.base_violations, results.totals(), results.case, results.base_undetermined)

    def sensitivities(self, output: EdgeId, largest: int) -> Document:
        queries, version = self.queries()
        return queries.sensitivities(output, largest) | {"system_version": version}

    def watch(self, names: list[str] | None, dead_band: float) -> InProcessSubscription[OutputValues]:
        watch = _native.Watch(names, dead_band)

        def observe(solver: _native.Solver) -> OutputValues | None:
            values = solver.observe(watch)
            return None if values is None else OutputValues(values, solver.version)

        return InProcessSubscription(self, observe)

    def follow(self, indices: Array | None) -> InProcessSubscription[State]:
        return InProcessSubscription(self, lambda solver: _state(solver, indices))

    def observations(
        self, observe: Callable[[_native.Solver], T | None], wake: threading.Event, is_stopped: Callable[[], bool]
    ) -> Generator[T]:
        """Yield what `observe` finds in each version. Between versions, wait for `wake`, which every update sets."""
        self._subscribers.add(wake)
        try:
            version = None
            while True:
                with self.lock:
                    wake.clear()
                    if is_stopped() or self._solver is None:
                        return
                    found = None if self._solver.version == version else observe(self._solver)
                    version = self._solver.version

                if found is not None:
                    yield found
                wake.wait()
        finally:
            self._subscribers.discard(wake)

    def close(self) -> None:
        with self.lock:
            if self._solver is not None and self._snapshot is not None:
                self.residual_norm()
            self._solver = None
            self._wake_subscribers()

    def abandon(self, reason: str) -> None:
        """Close the system, and make its last solution unreadable."""
        # One statement, so that Ctrl-C cannot separate the assignments.
        self._solver, self._snapshot, self._closed_because = None, None, reason

    def describe(self) -> str:
        return f"of {self.size:,} unknowns, {self._updates:,} updates{', closed' if self._solver is None else ''}"

    def render_status(self) -> str:
        with self.lock:
            status = self._open_solver().status()
        fields: notebook.Status = {
            "unknowns": self.size,
            "nonzeros": status.nonzeros,
            "settled": status.is_settled,
            "method": status.method,
            "preconditioner": status.preconditioner,
            "residual_norm": status.residual_norm,
        }
        return notebook.render_status(fields, self._updates, [])


class InProcessSubscription(Generic[T]):
    """The :class:`WatchSource` of a system in this process."""

    def __init__(self, backend: InProcessBackend, observe: Callable[[_native.Solver], T | None]) -> None:
        self._backend = backend
        self._observe = observe
        self._wake = threading.Event()
        self._is_stopped = False

    def states(self) -> Generator[T]:
        """Yield the current state and then each new one, until the system is closed."""
        return self._backend.observations(self._observe, self._wake, lambda: self._is_stopped)

    def stop(self) -> None:
        """Stop the iteration from another thread."""
        self._is_stopped = True
        self._wake.set()


def _state(solver: _native.Solver, indices: Array | None) -> State:
    """Solve the current version, and return its final state. A followed node that was removed has the value NaN."""
    try:
        x = solver.read()[0]
        unsolvable_reason = None
    except SolveError as error:
        x = solver.iterate()
        unsolvable_reason = str(error.args[0])

    if indices is None:
        labels = solver.labels()
    else:
        ids = indices.tolist()
        found = [solver.position(unknown) if isinstance(unknown, str) else unknown for unknown in ids]
        positions = np.array([len(x) if position is None else position for position in found], int)
        labels = solver.labels(np.minimum(positions, len(x) - 1).tolist())
        labels = labels and [unknown if isinstance(unknown, str) else label for unknown, label in zip(ids, labels)]
        x = np.where(positions < len(x), x.take(positions, mode="clip"), np.nan)
    x.setflags(write=False)

    status = solver.status()
    return State(
        x=x,
        version=solver.version,
        time=datetime.now(timezone.utc),
        iteration=status.iterations,
        residual_norm=status.residual_norm,
        relative_residual=status.relative_residual,
        residual_is_bound=False,
        converged=unsolvable_reason is None,
        error_bound=status.error_bound,
        error_bound_kind=status.error_bound_kind,
        strategy=solver.take_strategy(),
        unsolvable_reason=unsolvable_reason,
        labels=None if labels is None else tuple(labels),
    )
