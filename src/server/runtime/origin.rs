//! The context that connects an event to its cause: the client's request, its trace and its tenant.

use std::sync::Arc;
use std::thread::ThreadId;

use serde::{Deserialize, Serialize};
use weir_policy::access::Tenant;
use weir_policy::ids::SessionName;

/// The client request on whose behalf work is done. It is passed along when a request is relayed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Origin {
    /// The value of the response's `X-Request-Id` header.
    pub request_id: String,
    /// The enclosing span, if the request is traced.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub span: Option<SpanIds>,
    /// The thread that serves the client's connection, if that is on this node.
    #[serde(skip)]
    pub thread: Option<ThreadId>,
}

/// The position of a span in a distributed trace (W3C Trace Context).
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct SpanIds {
    pub trace_id: [u8; 16],
    pub span_id: u64,
    /// 0 for the root of a trace.
    pub parent_id: u64,
}

/// What log lines, alerts and spans report about an event in addition to its own fields.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Scope {
    pub tenant: Option<Tenant>,
    /// The name by which clients know the session.
    pub session: Option<SessionName>,
    /// The current request or, for a session's events, the one that opened or restored it.
    pub origin: Option<Arc<Origin>>,
}

impl Scope {
    pub fn request_id(&self) -> Option<&str> {
        self.origin.as_ref().map(|origin| origin.request_id.as_str())
    }

    pub fn span(&self) -> Option<SpanIds> {
        self.origin.as_ref()?.span
    }
}
