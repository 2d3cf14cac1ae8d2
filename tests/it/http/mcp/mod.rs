//! Tests of the MCP server on the wire.

mod cancellation;
mod files;
mod negotiation;
