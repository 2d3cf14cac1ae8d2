"""Schemathesis hooks: serializes NDJSON and exported sessions as plain bytes, and bounds URLs and streams."""

from urllib.parse import urlencode

import schemathesis

MAX_QUERY_BYTES = 60_000
"""The HTTP parser rejects a URL of 64 KiB before any endpoint sees it, with an empty 400 response."""


@schemathesis.serializer("application/x-ndjson", "application/x-weir-session")
def serialize_bytes(_context, value):
    return value if isinstance(value, bytes) else str(value).encode(errors="replace")


@schemathesis.hook
def before_call(_context, case, _kwargs):
    """Give each session a time budget, because the stream of a live one would otherwise never end."""
    if case.method.upper() == "POST" and case.path in ("/api/v1/sessions", "/api/v1/solve-stream"):
        case.query = {"time_budget_ms": 2000, **(case.query or {})}


@schemathesis.hook
def filter_query(_context, query):
    return not isinstance(query, dict) or len(urlencode(query, doseq=True, errors="replace")) <= MAX_QUERY_BYTES
