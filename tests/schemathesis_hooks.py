"""Schemathesis hooks: serializes NDJSON request bodies as plain text."""

import schemathesis


@schemathesis.serializer("application/x-ndjson")
def serialize_ndjson(_context, value):
    return value if isinstance(value, bytes) else str(value).encode(errors="replace")
