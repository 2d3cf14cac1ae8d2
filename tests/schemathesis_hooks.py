"""Schemathesis hooks: serializes NDJSON and exported sessions as plain bytes, and limits the length of URLs."""

from urllib.parse import urlencode

import schemathesis

MAX_QUERY_BYTES = 60_000
"""The HTTP parser rejects a URL of 64 KiB before any endpoint sees it, with an empty 400 response."""


@schemathesis.serializer("application/x-ndjson", "application/x-weir-session")
def serialize_bytes(_context, value):
    return value if isinstance(value, bytes) else str(value).encode(errors="replace")


@schemathesis.hook
def filter_query(_context, query):
    return not isinstance(query, dict) or len(urlencode(query, doseq=True, errors="replace")) <= MAX_QUERY_BYTES
