"""Agents: their membership, and their values for inputs and entries of `b`, which the server aggregates."""

from __future__ import annotations

import struct
import time
import uuid
from collections.abc import Callable
from dataclasses import dataclass
from datetime import datetime
from typing import Literal
from urllib.parse import quote

from weir._errors import PermissionDenied, ServerError
from weir._live.names import Id
from weir._remote.messages import AgentState, SessionStatus, parse_time
from weir._remote.session import Session
from weir._solve import as_finite_float

Aggregation = Literal["weighted_average", "sum", "median", "trimmed_mean", "last"]
Signer = Callable[[bytes], bytes]
"""A function that returns the 64-byte Ed25519 signature of a message."""


@dataclass(frozen=True)
class Agent:
    """An agent that is or was a member of a live system, as returned by :meth:`RemoteLive.agents`.

    Attributes
    ----------
    name : str
        The name under which it reports.
    state : {"active", "silent", "left", "expired", "removed"}
        Only an active or silent agent has values. Those of a silent one count only in a sum.
    since : datetime
        The time at which it entered that state.
    last_heard : datetime
        The time of its latest join or accepted report, by the server's clock.
    reports : int
        The number of its accepted reports.
    confidence : float
        That of its latest report.
    network_latency : float or None
        The latest latency that it has reported, in seconds.
    time_to_live : float or None
        The time of silence after which it expires, in seconds.
    entries : int
        The number of entries of ``b`` for which it has a value.
    deviation : float or None
        The largest absolute difference between one of its values and the aggregate. None without values, and for
        the aggregation ``"sum"``.
    relative_deviation : float or None
        `deviation`, divided by the largest magnitude of those aggregates.
    """

    name: str
    state: AgentState
    since: datetime
    last_heard: datetime
    reports: int
    confidence: float
    network_latency: float | None
    time_to_live: float | None
    entries: int
    deviation: float | None
    relative_deviation: float | None


def to_milliseconds(name: str, seconds: float | None) -> int | None:
    return None if seconds is None else round(1_000 * as_finite_float(name, seconds))


def _to_seconds(milliseconds: float | None) -> float | None:
    return None if milliseconds is None else milliseconds / 1_000


def list_agents(session: Session) -> list[Agent]:
    def fetch(internal_id: str, version: int) -> SessionStatus:
        status: SessionStatus = session.server.request_json("GET", f"sessions/{internal_id}?at_least={version}")
        return status

    status = session.execute(fetch)
    if status.get("agents_unavailable"):
        raise ServerError("the session is too busy to list its agents", "busy", "try again later")

    return [
        Agent(
            name=agent["node_id"],
            state=agent["state"],
            since=parse_time(agent["since"]),
            last_heard=parse_time(agent["last_heard"]),
            reports=agent["reports"],
            confidence=agent["confidence"],
            network_latency=_to_seconds(agent.get("network_latency")),
            time_to_live=_to_seconds(agent.get("time_to_live_ms")),
            entries=agent["entries"],
            deviation=agent.get("deviation"),
            relative_deviation=agent.get("relative_deviation"),
        )
        for agent in status.get("agents", [])
    ]


def encode_key(public_key: bytes | str) -> str:
    """Return the hexadecimal text of a key. The server validates it."""
    return public_key.strip() if isinstance(public_key, str) else bytes(public_key).hex()


def join_session(session: Session, agent: str, public_key: bytes | str | None, time_to_live: float | None) -> None:
    request = {
        "node_id": agent,
        "public_key": None if public_key is None else encode_key(public_key),
        "time_to_live_ms": to_milliseconds("time_to_live", time_to_live),
    }

    def send(internal_id: str, _version: int) -> None:
        session.server.request_json("POST", "swarm/join", request | {"session_id": internal_id})

    session.share()
    session.execute(send)


def remove_agent(session: Session, agent: str) -> None:
    def send(internal_id: str, _version: int) -> None:
        session.server.request("DELETE", f"sessions/{internal_id}/agents/{quote(agent, safe='')}").read()

    session.execute(send)


def send_report(
    session: Session,
    agent: str,
    costs: dict[Id, float],
    confidence: float,
    *,
    sign: Signer | None,
    inputs: dict[str, float] | None = None,
    withdraw: bool = False,
    network_latency: float | None = None,
    time_to_live: float | None = None,
) -> None:
    """Send a report after all pending updates. Its timestamp makes a retry idempotent."""
    time_to_live_ms = to_milliseconds("time_to_live", time_to_live)
    if network_latency is not None:
        network_latency = 1_000 * as_finite_float("network_latency", network_latency)

    with session.lock:
        # Reports are not part of the local copy, so the session can no longer be reopened from it.
        session.share()
        microseconds = session.report_time = max(time.time_ns() // 1_000, session.report_time + 1)
        report: dict[str, object] = {
            "type": "cost_report",
            "node_id": agent,
            "timestamp": microseconds / 1e3,
            "computation_confidence": confidence,
            "withdraw": withdraw,
            "network_latency": network_latency,
            "time_to_live_ms": time_to_live_ms,
            "local_costs": {"indices": list(costs), "values": list(costs.values())},
        }
        if inputs:
            report["inputs"] = inputs

        def send(internal_id: str, version: int) -> None:
            if sign is not None:
                flags = withdraw | (time_to_live_ms is not None) << 1 | bool(inputs) << 2
                head = struct.pack("<qdB", microseconds, confidence, flags)
                if time_to_live_ms is not None:
                    head += struct.pack("<q", time_to_live_ms)
                head += struct.pack("<I", len(costs))
                values = _signed_costs(costs) + (_signed_inputs(inputs) if inputs else b"")
                message = b"weir cost report 1" + _id_bytes(internal_id) + head + values + agent.encode()
                report["signature"] = sign(message).hex()
            session.server.request_json("POST", f"sessions/{internal_id}/costs?at_least={version}", report)

        session.execute(send)


def _signed_costs(costs: dict[Id, float]) -> bytes:
    indices = [2**32 - 1 if isinstance(unknown, str) else unknown for unknown in costs]
    labels = [unknown.encode() for unknown in costs if isinstance(unknown, str)]
    numbers = struct.pack(f"<{len(costs)}I{len(costs)}d", *indices, *costs.values())
    return numbers + b"".join(struct.pack("<I", len(label)) + label for label in labels)


def _signed_inputs(inputs: dict[str, float]) -> bytes:
    items = sorted((name.encode(), value) for name, value in inputs.items())
    encoded = (struct.pack("<I", len(name)) + name + struct.pack("<d", value) for name, value in items)
    return struct.pack("<I", len(items)) + b"".join(encoded)


def _id_bytes(internal_id: str) -> bytes:
    try:
        return uuid.UUID(internal_id).bytes
    except ValueError:
        detail = "a signature covers the session's internal ID, and looking that up requires the read permission"
        raise PermissionDenied(detail, "insufficient_permissions", "open the system by its internal ID") from None
