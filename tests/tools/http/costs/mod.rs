//! Tests the endpoints that update `A` and `b` with curl.

mod storms;
