"""Agent reports: values for entries of `b` that the server aggregates."""

from __future__ import annotations

import struct
import time
import uuid
from collections.abc import Callable
from typing import Any, Literal

from weir._errors import PermissionDenied
from weir._names import Id
from weir._session import Session

Aggregation = Literal["weighted_average", "sum", "median", "trimmed_mean", "last"]
Signer = Callable[[bytes], bytes]
"""A function that returns the 64-byte Ed25519 signature of a message."""


def send_report(
    session: Session,
    agent: str,
    costs: dict[Id, float],
    confidence: float,
    *,
    sign: Signer | None,
    withdraw: bool = False,
) -> None:
    """Send a report after all pending updates. Its timestamp makes a retry idempotent."""
    with session.lock:
        # Reports are not part of the local copy, so the session can no longer be reopened from it.
        session.share()
        microseconds = session.report_time = max(time.time_ns() // 1_000, session.report_time + 1)
        report: dict[str, Any] = {
            "type": "cost_report",
            "node_id": agent,
            "timestamp": microseconds / 1e3,
            "computation_confidence": confidence,
            "withdraw": withdraw,
            "local_costs": {"indices": list(costs), "values": list(costs.values())},
        }

        def send(internal_id: str, version: int) -> None:
            if sign is not None:
                head = struct.pack("<qd?I", microseconds, confidence, withdraw, len(costs))
                message = b"weir cost report 1" + _id_bytes(internal_id) + head + _signed_costs(costs) + agent.encode()
                report["signature"] = sign(message).hex()
            session.server.request_json("POST", f"sessions/{internal_id}/costs?at_least={version}", report)

        session.execute(send)


def _signed_costs(costs: dict[Id, float]) -> bytes:
    indices = [2**32 - 1 if isinstance(item, str) else item for item in costs]
    labels = [item.encode() for item in costs if isinstance(item, str)]
    numbers = struct.pack(f"<{len(costs)}I{len(costs)}d", *indices, *costs.values())
    return numbers + b"".join(struct.pack("<I", len(label)) + label for label in labels)


def _id_bytes(internal_id: str) -> bytes:
    try:
        return uuid.UUID(internal_id).bytes
    except ValueError:
        detail = "a signature covers the session's internal ID, and looking that up requires the read permission"
        raise PermissionDenied(detail, "insufficient_permissions", "open the system by its internal ID") from None
