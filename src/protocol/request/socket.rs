//! The messages that a client sends over a WebSocket.

use schemars::JsonSchema;

use crate::ids::SessionId;
use crate::protocol::request::costs::{CostReport, CostUpdate};
use crate::protocol::request::queries::VerifyRequest;
use crate::protocol::request::solve::SolveRequest;
use crate::protocol::socket::RequestId;

/// A request on a WebSocket.
#[derive(JsonSchema)]
#[schemars(extend("x-variant-suffix" = "Message"))]
pub struct SocketRequest {
    #[schemars(flatten)]
    pub message: SocketMessage,
    /// Repeated in the response.
    pub request_id: Option<RequestId>,
    /// For `subscribe`, `verify`, `cost_update` and `cost_report`: fail with `update-lost` if the update of this version
    /// was lost.
    pub at_least: Option<u64>,
}

#[derive(JsonSchema)]
#[schemars(tag = "type", rename_all = "snake_case")]
pub enum SocketMessage {
    SolveRequest(Box<SolveRequest>),
    Subscribe {
        session_id: SessionId,
        /// The first frame to send.
        from_sequence: Option<u64>,
        #[schemars(extend("default" = true))]
        include_solution: Option<bool>,
    },
    Unsubscribe {
        session_id: SessionId,
    },
    CostUpdate(Box<CostUpdate>),
    CostReport(Box<CostReport>),
    Verify(VerifyRequest),
    Cancel {
        session_id: SessionId,
    },
    Authorize {
        /// The same caller's next key or token, sent before the current one expires.
        token: String,
    },
    Ping,
}
