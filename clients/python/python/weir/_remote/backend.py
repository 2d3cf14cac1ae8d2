"""Live systems on a server."""

from __future__ import annotations

import io
import math
from collections.abc import Mapping, Sequence
from contextlib import AbstractContextManager
from dataclasses import dataclass
from functools import partial
from itertools import groupby
from typing import Any, NoReturn, Protocol, cast

import numpy as np
from scipy import sparse

from weir._arrays import Array, CompressedMatrix, Coords, DenseLike, IndexLike, Vector, is_explicit
from weir._errors import InvalidSystem, SolveError, error_from_problem, warn
from weir._live import notebook
from weir._live.inputs import input_values
from weir._live.names import Id, name_list
from weir._live.outputs import Document, Watch
from weir._live.system import INACCURATE, Entries, Live, Regroup, Snapshot, Verification, warn_about_block
from weir._live.what_if import Case
from weir._remote.alarms import Alarm, AlarmReader
from weir._remote.certificates import Certificate, request_certificate
from weir._remote.feeds import FeedCursor, missed_updates_error
from weir._remote.messages import EntriesResponse, Entry, EntryBound, SolutionResponse
from weir._remote.network import RemoteNetwork
from weir._remote.npy import NPZ, npz
from weir._remote.reports import Agent, Signer, join_session, list_agents, remove_agent, send_report
from weir._remote.session import WAIT_MS, Session, raise_if_ended
from weir._remote.solve import parse_undetermined
from weir._remote.streams import MAX_INDEX_LIST_LENGTH, Subscription
from weir._remote.updates import last_per_group, merge_duplicates, sum_per_group
from weir._solve import Undetermined, accuracy_warnings, as_finite_float

MAX_ENTRIES_PER_REQUEST = 600
STATE_HEADERS = (
    "weir-settled",
    "weir-system-version",
    "weir-settled-version",
    "weir-iteration",
    "weir-residual-norm",
    "weir-doubtful-inputs",
)
"""Two responses that agree in these headers have the same `Snapshot`."""


class ServerInterface(Protocol):
    """The public interface of :class:`weir.server.Server`, which is defined in a module that imports this one."""

    @property
    def url(self) -> str: ...

    def open(self, name: str) -> RemoteLive: ...


class RemoteLive(Live):
    """A :class:`Live` system on a server, as returned by :meth:`Server.live` and :meth:`Server.open`.

    Notes
    -----
    A system is *shared* if it has a name or comes from :meth:`Server.open`. Every read then queries the server, and
    includes the updates of all clients. Consecutive reads can therefore describe different versions; :meth:`states` and
    :meth:`entries` return values together with their bounds. If the session has ended, every read and update raises
    :class:`SessionEnded`.

    An unnamed system is *private*: its solution is cached until its next update, and if its session is lost or times
    out, it continues in a new one. It becomes shared when its :attr:`session_id` is read, or when it notices an update
    by another client. A system with labels, edges, inputs or outputs is always shared.

    A forked process becomes another client of a shared system, and gets an independent copy of a private one.
    """

    _PUBLIC_NAME = "weir.server.RemoteLive"

    def __init__(self, session: Session) -> None:
        super().__init__(RemoteBackend(session))
        self._session = session

    def __reduce__(self) -> NoReturn:
        raise TypeError("a system on a server cannot be pickled or copied; pass its session_id to Server.open instead")

    @property
    def server(self) -> ServerInterface:
        """The server that hosts this system."""
        return cast(ServerInterface, self._session.server)

    @property
    def session_id(self) -> str:
        """The name of the session, or its ID if it has none. Other clients can pass it to :meth:`Server.open`.

        Raises
        ------
        InvalidSystem
            If the system is complex.
        """
        self._require_real("be shared")
        return self._session.share()

    def alarms(self, after: int = 0) -> list[Alarm]:
        """Wait until the current version has been checked against its limits, and return the alarms, oldest first.

        They include those of all earlier updates, unless `alarm_delay` still postpones them.

        Parameters
        ----------
        after : int, optional
            The `id` of the last alarm that the caller already has. By default, all alarms are returned.

        Raises
        ------
        AlarmsMissed
            If the session no longer has all of them. The exception shows how to continue.
        """
        return AlarmReader(self._session, after, self._device_names()).read_all()

    def follow_alarms(self, after: int = 0) -> Watch[Alarm]:
        """Iterate over past and future alarms, until the system is closed.

        Each alarm is yielded exactly once and in order, also through reconnections and failovers. At most 1,000 are
        buffered for a slow consumer; the others wait on the server.

        Parameters
        ----------
        after : int, optional
            As in :meth:`alarms`.

        Raises
        ------
        AlarmsMissed
            From the iterator, which then ends, if the session no longer has the next alarm. The exception shows how
            to continue.
        """
        return Watch(self, AlarmReader(self._session, after, self._device_names()))

    def _device_names(self) -> Mapping[str, str]:
        """Return the names of the devices that the outputs belong to. Only a grid has any."""
        return {}

    def join(self, agent: str, *, public_key: bytes | str | None = None, time_to_live: float | None = None) -> None:
        """Make `agent` a member of the system before its first report, which would join too.

        Parameters
        ----------
        agent : str
            The name of the agent.
        public_key : bytes or str, optional
            The Ed25519 key that verifies its signed reports: 32 bytes, or the hexadecimal text that ``weir keygen``
            prints. Required if the server has an agent list.
        time_to_live : float, optional
            Seconds of silence after which the agent expires and its values are withdrawn, from 0.1 to 86,400. By
            default, the system's `agent_time_to_live` applies. With an agent list, pass it to :meth:`report` instead.
        """
        self._require_real("have agent reports")
        join_session(self._session, agent, public_key, time_to_live)

    def agents(self) -> list[Agent]:
        """List the active and the departed agents, ordered by name."""
        return list_agents(self._session)

    def remove_agent(self, agent: str) -> None:
        """Withdraw the values of `agent`, and reject its reports until an administrator calls :meth:`join` for it.

        This requires the ``admin`` permission.
        """
        remove_agent(self._session, agent)

    def report(
        self,
        agent: str,
        index: IndexLike | None = None,
        value: DenseLike | None = None,
        *,
        inputs: Mapping[str, float] | None = None,
        confidence: float = 1.0,
        sign: Signer | None = None,
        network_latency: float | None = None,
        time_to_live: float | None = None,
    ) -> None:
        """Report an agent's values for inputs or entries of ``b``. The server sets each to the aggregate of all agents.

        Parameters
        ----------
        agent : str
            The name of the agent.
        index, value
            Entries of ``b`` and their values, as in :meth:`set`. They replace the agent's earlier values for them.
        inputs : mapping of str to float, optional
            The values of inputs, instead of those or in addition.
        confidence : float, optional
            The weight of the values in the ``"weighted_average"``, in [0, 1]. Default is 1.
        sign : callable, optional
            A function that returns the 64-byte Ed25519 signature of a message. The server must know the agent's public
            key, from its agent list, from :meth:`join` or from :meth:`Server.register_agent`.
        network_latency : float, optional
            The agent's own measurement in seconds, which :meth:`agents` shows.
        time_to_live : float, optional
            The agent's time to live from now on, as in :meth:`join`.

        Notes
        -----
        The system becomes shared. Until every agent has withdrawn, an update of what they report is rejected. Unlike
        an update, a report that the server loses in a failover is not replayed, so agents should report periodically.
        """
        if isinstance(index, tuple):
            raise IndexError("expected entries of b, found a tuple; agents cannot report entries of A")
        self._require_real("have agent reports")

        costs = {}
        if index is not None and value is not None:
            coords, values = self._resolve_entries(index, value)
            costs = dict(zip(coords[0].tolist(), values.tolist()))
        elif index is not None or value is not None or inputs is None:
            raise TypeError("report needs an index and a value, or inputs")
        confidence = as_finite_float("confidence", confidence)
        send_report(
            self._session,
            agent,
            costs,
            confidence,
            inputs=None if inputs is None else input_values(inputs),
            sign=sign,
            network_latency=network_latency,
            time_to_live=time_to_live,
        )

    def withdraw(self, agent: str, *, sign: Signer | None = None) -> None:
        """Remove all values of `agent`, which thereby leaves. An entry that is no longer reported keeps its value."""
        self._require_real("have agent reports")
        send_report(self._session, agent, {}, 1.0, sign=sign, withdraw=True)

    def certificate(self, nonce: str | None = None) -> Certificate:
        """Wait for the solution, and have the server's validators verify and sign it.

        Parameters
        ----------
        nonce : str, optional
            A value for the validators to sign with the solution. By default it is random.

        Raises
        ------
        ServerError
            If the system was not opened with ``certified=True``, the server has no validators, or too few signed.
        """
        self._require_real("be certified")
        self._backend.read()
        return request_certificate(self._session, nonce)

    def feeds(self) -> list[FeedCursor]:
        """Return the system's position in each feed that it follows, and its counts of rejected and missed updates.

        This does not wait for the feeds. To include every update that has been published, read :attr:`x` first.
        """
        cursors = self._session.execute(self._session.fetch_status).get("feeds", [])
        return [
            FeedCursor(cursor["feed"], cursor["position"], cursor["rejected"], cursor["gaps"]) for cursor in cursors
        ]

    def delete(self) -> None:
        """Delete the session for all clients, and close this object. Its name can then be used again.

        This also works after :meth:`close`, and does nothing if the session no longer exists.
        """
        self._session.delete()

    def _require_real(self, action: str) -> None:
        if self._dtype is not np.float64:
            detail = f"a complex system cannot {action}, because the server stores only its real form"
            raise InvalidSystem(detail, "invalid_system", "open an equivalent real system instead")


@dataclass(frozen=True)
class _Response:
    """A cached solution, with the session's `update_count` and the `STATE_HEADERS` when it was fetched."""

    update_count: int
    headers: list[str | None]
    snapshot: Snapshot
    residual_norm: float


class RemoteBackend:
    """The :class:`Backend` of a session on a server."""

    def __init__(self, session: Session) -> None:
        self._session = session
        self._latest: _Response | None = None
        self.network = RemoteNetwork(session)
        self.regroup: Regroup = tuple

    @property
    def lock(self) -> AbstractContextManager[object]:
        return self._session.lock

    @property
    def size(self) -> int:
        return self._session.size

    def current_size(self) -> int:
        if self._needs_server() and not self._session.is_closed:
            self._session.synchronize()
        return self.size

    def size_for(self, *indices: IndexLike) -> int:
        size = self.size
        if self._needs_server() and not all(is_explicit(index, size) for index in indices):
            return self.current_size()
        return size

    def add(self, coords: Coords, values: Vector) -> None:
        if _has_labels(coords):
            return self.network.edit(Case().add(coords if len(coords) == 2 else coords[0], values)._document())
        self._session.add(*merge_duplicates(coords, values, self.size, sum_per_group))

    def set(self, coords: Coords, values: Vector) -> None:
        if _has_labels(coords):
            return self.network.edit(Case().set(coords if len(coords) == 2 else coords[0], values)._document())
        self._session.set(*merge_duplicates(coords, values, self.size, last_per_group))

    def update(self, A: CompressedMatrix | None, b: Vector | None) -> int:
        return self._session.update(A, b)

    def replace(self, A: CompressedMatrix, b: Vector) -> None:
        self._session.replace(A, b)

    def read_system(self) -> tuple[sparse.csr_array, Vector]:
        self._session.synchronize()
        return self._session.execute(self._session.download)[:2]

    def matrix(self) -> CompressedMatrix:
        return self._session.local_copy().matrix.array

    def b(self) -> Vector:
        return self._session.local_copy().b

    def read_b(self) -> Vector:
        has_network = "network" in self._session.synchronize()[0]
        return np.array(self.network.definition()["vector"], float) if has_network else self.read_system()[1]

    def method(self) -> str:
        return self._session.synchronize()[0]["method"]

    def version(self) -> int:
        return self._session.synchronize()[0]["system_version"]

    def read(self) -> Snapshot:
        return self._read().snapshot

    def error_bound(self) -> tuple[float, str]:
        snapshot = self.read()
        return snapshot.error_bound, snapshot.error_bound_kind

    def residual_norm(self) -> float:
        return self._read().residual_norm

    def has_unique_solution(self) -> bool:
        """Wait for the solution without downloading it, and return whether it exists and is the only one."""
        try:
            _, headers = self._session.execute(partial(self._wait_for_solution, "&indices=0"))
        except SolveError:
            return False
        return headers.get("weir-undetermined", "0") == "0"

    def solve(self, B: Vector, x0: Vector | None, transposed: bool) -> Vector:
        def request(session: str, version: int) -> bytes:
            target = f"sessions/{session}/solve?transposed={int(transposed)}&at_least={version}"
            return self._session.server.request("POST", target, [npz({"b": B})], NPZ, NPZ).read()

        with np.load(io.BytesIO(self._session.execute(request))) as result:
            X: Vector = result["x"]
            bounds = result["error_bounds"]
            sizes = np.abs(X).max(axis=0)
            # The exact solution may be smaller than the computed one by the bound.
            is_inaccurate = (bounds > 0) & (bounds >= INACCURATE * (sizes - bounds))
            warn_about_block(is_iterative=bool(result["iterative"]), is_inaccurate=bool(is_inaccurate.any()))
        return X

    def entries(self, indices: Array, accuracy: float, is_absolute: bool, confidence: float | None) -> Entries:
        query: Document = {"accuracy": {"absolute": accuracy} if is_absolute else accuracy}
        if confidence is not None:
            query["confidence"] = confidence

        results: list[Entry] = []
        for start in range(0, len(indices), MAX_ENTRIES_PER_REQUEST):
            query["entries"] = indices[start : start + MAX_ENTRIES_PER_REQUEST].tolist()
            results += self._solved_entries(query)

        bounds = [entry["error_bound"] for entry in results]
        return Entries(
            indices=np.array([entry["entry"] for entry in results], np.int64),
            values=np.array([_or_default(entry["value"], math.nan) for entry in results]),
            error_bounds=np.array([_or_default(bound.get("absolute"), math.inf) for bound in bounds]),
            error_bound_kinds=tuple(bound["kind"] for bound in bounds),
            methods=tuple(entry["method"] for entry in results),
        )

    def _solved_entries(self, query: Document) -> Sequence[Entry]:
        """Return the results of a query for entries, and wait for the solution if they need it."""
        # Only a wait for the solution includes the updates of feeds, so a shared system always waits.
        if not self._needs_server() and (results := self._final_entries(query)):
            return results
        self._session.execute(partial(self._wait_for_solution, "&indices=0"))
        # If another update has arrived since, waiting again might never end.
        return self._final_entries(query) or self._read_entries(query["entries"])

    def _read_entries(self, ids: list[Id]) -> list[Entry]:
        """Return entries of the next solution, in the form of the results of a query."""
        if len(selection := _selection(ids)) > MAX_INDEX_LIST_LENGTH and (half := len(ids) // 2):
            return self._read_entries(ids[:half]) + self._read_entries(ids[half:])

        def request(session: str, version: int) -> SolutionResponse:
            target = f"sessions/{session}/solution?settled=0&at_least={version}&wait_ms={WAIT_MS}{selection}"
            while True:
                state: SolutionResponse = self._session.server.request_json("GET", target)
                if state["settled"]:
                    return state
                self._raise_if_unsolvable(session, version)

        state = self._session.execute(request)
        bound: EntryBound = {"kind": state["error_bound"]["kind"], "absolute": state["error_bound"].get("absolute")}
        return [
            {"entry": index, "value": value, "error_bound": bound, "method": "read"}
            for index, value in zip(state["indices"], state["x"])
        ]

    def _final_entries(self, query: Document) -> Sequence[Entry] | None:
        """Return the results of a query for entries, if the system is solved or they are proven to be accurate."""
        response: EntriesResponse = self._query("entries", query, "&settled=0")
        results = response["entries"]
        are_accurate = all(
            entry["end"] == "reached" and entry["error_bound"]["kind"] in ("proven", "probabilistic")
            for entry in results
        )
        return results if response["converged"] or are_accurate else None

    def verify(self, rows: Array | None, probes: int | None) -> Verification:
        if rows is not None and not len(rows):
            return Verification(verified=True, score=1.0, rows_checked=0, faulty_rows=0, first_faulty_row=None)

        query: Document = {"exhaustive": True}
        if rows is not None:
            query = {"rows": rows.tolist()}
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

    def follow(self, indices: Array | None) -> Subscription:
        return Subscription(self._session, indices)

    def close(self) -> None:
        self._session.close()

    def describe(self) -> str:
        session = self._session
        subject = f"of {session.size:,} unknowns, {session.update_count():,} updates"
        state = ", closed" if session.is_closed else ", ended" if session.end else ""
        return f"{repr(session.name) if session.is_shared else subject}{state}"

    def render_status(self) -> str:
        server = self._session.server
        status, history = self._session.execute(
            lambda session, version: (
                self._session.fetch_status(session, version),
                server.request_json("GET", f"sessions/{session}/residuals"),
            )
        )
        return notebook.render_status(status, self._session.update_count(), history["residual_norms"])

    def _needs_server(self) -> bool:
        """Return whether the system may have changed without an update through this object."""
        return self._session.is_shared or self._session.end is not None

    def _query(self, target: str, query: Document, parameters: str = "") -> Any:
        """Send a query that is evaluated after all updates made through this object."""
        server = self._session.server
        return self._session.execute(
            lambda session, version: server.request_json(
                "POST", f"{target}?at_least={version}{parameters}", {"session_id": session, **query}
            )
        )

    def _read(self) -> _Response:
        latest = self._latest
        update_count = self._session.update_count()
        if latest is not None and latest.update_count == update_count:
            if not self._needs_server():
                return latest
            _, headers = self._session.execute(partial(self._poll, "&indices=0"))
            if latest.headers == [headers.get(name) for name in STATE_HEADERS]:
                return latest
        latest = self._latest = self._session.execute(partial(self._fetch, update_count))
        return latest

    def _poll(self, query: str, session: str, version: int) -> tuple[Vector, Mapping[str, str]]:
        """Long-poll once for the solution of the current version or a later one. Return `x` and the headers."""
        target = f"sessions/{session}/solution?settled=0&at_least={version}&wait_ms={WAIT_MS}{query}"
        response = self._session.server.request("GET", target, accept="application/octet-stream")
        x = response.read_floats()
        headers = response.headers
        raise_if_ended(headers.get("weir-end-reason"))
        self._session.record_version(session, int(headers["weir-system-version"]))
        if "weir-missed-feed-updates" in headers:
            raise missed_updates_error()
        return x, headers

    def _wait_for_solution(self, query: str, session: str, version: int) -> tuple[Vector, Mapping[str, str]]:
        """Like `_poll`, but wait until the system is solved, and raise if it cannot be."""
        x, headers = self._poll(query, session, version)
        while headers["weir-settled"] != "true":
            self._raise_if_unsolvable(session, version)
            x, headers = self._poll(query, session, version)
        return x, headers

    def _fetch(self, update_count: int, session: str, version: int) -> _Response:
        server = self._session.server
        x, headers = self._wait_for_solution("", session, version)
        undetermined: tuple[Undetermined, ...] = ()
        if headers.get("weir-undetermined", "0") != "0" or "weir-accuracy-warning" in headers:
            target = f"sessions/{session}/solution?settled=0&indices=0&at_least={version}"
            state: SolutionResponse = server.request_json("GET", target)
            undetermined = self.regroup(parse_undetermined(state))
            for message in accuracy_warnings(undetermined, state.get("accuracy_warning")):
                warn(message)
        x.setflags(write=False)
        doubtful_inputs = int(headers.get("weir-doubtful-inputs", 0))
        snapshot = Snapshot(
            x, *_error_bound(headers), "weir-rounding-limited" in headers, undetermined, doubtful_inputs
        )
        state_headers = [headers.get(name) for name in STATE_HEADERS]
        return _Response(update_count, state_headers, snapshot, float(headers["weir-residual-norm"]))

    def _raise_if_unsolvable(self, session: str, version: int) -> None:
        """Raise if the system is unsolvable or the session has ended. Return if it is still being solved."""
        server = self._session.server
        status = self._session.fetch_status(session, version)
        if problem := status.get("unsolvable_problem"):
            error = error_from_problem(problem, problem["detail"])
            if isinstance(error, SolveError):
                target = f"sessions/{session}/solution?settled=0"
                x = server.request("GET", target, accept="application/octet-stream").read_floats()
                error.x = x if len(x) else None
            raise error


def _error_bound(headers: Mapping[str, str]) -> tuple[float, str]:
    return float(headers.get("weir-error-bound", "inf")), headers.get("weir-error-bound-kind", "none")


def _or_default(value: float | None, default: float) -> float:
    return default if value is None else value


def _has_labels(coords: Coords) -> bool:
    return any(part.dtype == object for part in coords)


def _selection(ids: list[Id]) -> str:
    """Return the query parameters that select entries of `x`, in this order."""
    runs = groupby(ids, lambda unknown: "labels" if isinstance(unknown, str) else "indices")
    return "".join(f"&{parameter}={name_list(map(str, items))}" for parameter, items in runs)
