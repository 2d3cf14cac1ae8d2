"""Creating, opening and listing the live sessions of a server."""

from __future__ import annotations

import json
import weakref
from dataclasses import dataclass
from datetime import datetime
from functools import partial
from urllib.parse import quote

from weir._arrays import CompressedMatrix, Vector, check_structure
from weir._errors import PermissionDenied, ServerBusy, SessionGone, SessionNotFound, ended_error
from weir._live.outputs import Document
from weir._remote.backend import RemoteLive
from weir._remote.client import Client
from weir._remote.local_copy import LocalCopy
from weir._remote.messages import BasicStatus, ListedSession, SessionPage, parse_time
from weir._remote.session import INTERRUPTIONS, UNKNOWN_SIZE, Session, delete_if_exists, raise_if_ended
from weir._remote.solve import encode_system
from weir._solve import Options

PAGE_SIZE = 1_000


@dataclass(frozen=True)
class SessionInfo:
    """A session on a server, as listed by :meth:`Server.sessions`.

    Attributes
    ----------
    session_id : str
        The name of the session, or its internal ID if it has none. :meth:`Server.open` accepts both.
    internal_id : str
        An ID that is never reused, unlike a name.
    state : {"running", "live", "evicted", "damaged", "ended"}
        ``"running"`` while it is solving, ``"live"`` while it waits for updates, and ``"evicted"`` while it exists only
        in the store. Opening an evicted session restores it. A ``"damaged"`` one cannot be restored.
    persistent : bool
        Whether it stays until it is deleted.
    last_activity : datetime.datetime or None
        When a client last updated, read or subscribed to it. None if no node has loaded it.
    unknowns : int or None
        The size of its system. None if no node has loaded it.
    """

    session_id: str
    internal_id: str
    state: str
    persistent: bool
    last_activity: datetime | None
    unknowns: int | None


def create(
    server: Client,
    name: str | None,
    A: CompressedMatrix | None,
    b: Vector,
    x0: Vector | None,
    options: Options,
    definition: Document | None,
) -> RemoteLive:
    """Create a session for a validated system. `A` is None if the `definition` has edges.

    A named session is persistent, and may already exist. An unnamed one is deleted with the returned object.
    """
    if name is None and definition is None:
        return _create_private(server, A, b, x0, options)
    options = options | ({"live": True} if name is None else {"session_id": name, "persistent": True})
    request = encode_system(A, b, x0, options) if definition is None else _encode_network(A, b, x0, options, definition)
    if name is not None:
        created = server.retry(lambda: server.request("POST", "sessions", *request, "application/json").read())
        return _from_status(server, json.loads(created))
    session = Session.owned(server, server.retry(lambda: server.open_session(*request)), len(b))
    system = RemoteLive(session)
    weakref.finalize(system, session.abandon)
    return system


def _encode_network(
    A: CompressedMatrix | None, b: Vector, x0: Vector | None, options: Options, definition: Document
) -> tuple[list[bytes], str]:
    """Like `encode_system`, but as JSON, the only format that has labels, edges, inputs and outputs."""
    request = definition | {"vector": b.tolist(), "options": options}
    if A is not None:
        A = check_structure(A, "A").tocsr()
        data = {"values": A.data.tolist(), "col_indices": A.indices.tolist(), "row_pointers": A.indptr.tolist()}
        request["matrix"] = {"rows": len(b), "cols": len(b), "format": "csr", "data": data}
    if x0 is not None:
        request["initial_guess"] = x0.tolist()
    return [json.dumps(request).encode()], "application/json"


def _create_private(server: Client, A: CompressedMatrix, b: Vector, x0: Vector | None, options: Options) -> RemoteLive:
    session = Session.private(server, LocalCopy(A, b), x0, options)
    try:
        session.execute(lambda *_: None)
        if "feeds" in options:
            session.share()
        system = RemoteLive(session)
        weakref.finalize(system, session.abandon)
    except BaseException:
        session.close()
        raise
    return system


def open_existing(server: Client, name: str) -> RemoteLive:
    """Implement :meth:`Server.open`."""
    target = f"sessions/{quote(name, safe='')}"

    def fetch_status() -> BasicStatus:
        try:
            status: BasicStatus = server.request_json("GET", target)
            return status
        except PermissionDenied:
            # An empty batch checks that the session accepts updates. Only the status has the internal ID.
            server.request("POST", f"{target}/costs", [b""], "application/x-ndjson").read()
            return {"session_id": name, "internal_id": name, "unknowns": UNKNOWN_SIZE, "live": True}

    def attempt() -> RemoteLive:
        try:
            status = fetch_status()
        except SessionGone as error:
            if error.reason != "unknown_session":
                raise ended_error(name, error.reason) from None
            hint = "list the sessions with server.sessions(), or create one with server.live(A, b, name=...)"
            raise SessionNotFound(f"{server.url} has no session {name!r}", error.reason, hint) from None

        if not status["live"]:
            hint = "create a live session with server.live(A, b, name=...)"
            raise SessionNotFound(f"session {name!r} is a single solve, not a live system", "not_live", hint)
        if status.get("end_reason") not in INTERRUPTIONS:
            raise ended_error(name, status["end_reason"])
        raise_if_ended(status.get("end_reason"))
        return _from_status(server, status)

    return server.retry(attempt)


def delete_session(server: Client, name: str) -> None:
    """Implement :meth:`Server.delete`."""
    server.retry(partial(delete_if_exists, server, quote(name, safe="")))


def _from_status(server: Client, status: BasicStatus) -> RemoteLive:
    session = Session(server, status["session_id"], status["internal_id"], status["unknowns"])
    session.has_network = "network" in status
    return RemoteLive(session)


def list_sessions(server: Client) -> list[SessionInfo]:
    """Implement :meth:`Server.sessions`."""
    # A session that ends meanwhile can be on two pages.
    statuses: dict[str, ListedSession] = {}
    after = ""
    while True:
        page = server.retry(partial(_complete_page, server, after))
        statuses |= {status["internal_id"]: status for status in page["sessions"]}
        if "next" not in page:
            break
        after = f"&after={quote(page['next'])}"
    return [_parse_info(status) for status in statuses.values()]


def _complete_page(server: Client, after: str) -> SessionPage:
    page: SessionPage = server.request_json("GET", f"sessions?limit={PAGE_SIZE}{after}")
    if "unreachable_nodes" in page or "store_unavailable" in page:
        detail = "the sessions cannot be listed, because a node or the store does not respond"
        raise ServerBusy(detail, "incomplete_list", "retry later; GET /api/v1/sessions lists those that are reachable")
    return page


def _parse_info(status: ListedSession) -> SessionInfo:
    return SessionInfo(
        session_id=status["session_id"],
        internal_id=status["internal_id"],
        state=status["state"],
        persistent=status["persistent"],
        last_activity=parse_time(status["last_activity"]) if "last_activity" in status else None,
        unknowns=status.get("unknowns"),
    )
