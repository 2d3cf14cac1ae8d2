//! The messages that a client sends over a WebSocket.

use schemars::JsonSchema;

use crate::ids::SessionName;
use crate::protocol::request::costs::{CostReport, CostUpdate};
use crate::protocol::request::network::Id;
use crate::protocol::request::queries::VerifyRequest;
use crate::protocol::request::solve::{Follow, SolveRequest};
use crate::protocol::socket::RequestId;
use crate::protocol::watch::MAX_WATCHED_OUTPUTS;

/// A JSON message from a WebSocket client, such as a request to solve, subscribe, update or verify,
/// with an optional ID to match its response.
#[derive(JsonSchema)]
#[schemars(extend("x-variant-suffix" = "Message"))]
pub struct SocketRequest {
    #[schemars(flatten)]
    pub message: SocketMessage,
    /// A client-chosen ID that is echoed in the response.
    pub request_id: Option<RequestId>,
    /// A system version, for `subscribe`, `verify`, `cost_update` and `cost_report`. The request
    /// fails with `update-lost` if the update that produced this version was lost in a crash or
    /// failover.
    pub at_least: Option<u64>,
}

#[derive(JsonSchema)]
#[schemars(tag = "type", rename_all = "snake_case")]
pub enum SocketMessage {
    SolveRequest(Box<SolveRequest>),
    Subscribe {
        session_id: SessionName,
        /// Sequence number of the first frame to send.
        from_sequence: Option<u64>,
        /// The part of `x` to send, as in the options of a solve.
        follow: Option<Follow>,
        #[schemars(extend("default" = true))]
        include_solution: Option<bool>,
        /// Adds `outputs` frames: `limits` for each change of an output's state, or a list of
        /// outputs for their values after each solved state.
        outputs: Option<Watched>,
        /// With `outputs`: how far a violated output must be inside its limits to count as within
        /// them.
        #[schemars(range(min = 0), extend("default" = 0))]
        dead_band: Option<f64>,
    },
    Unsubscribe {
        session_id: SessionName,
    },
    CostUpdate(Box<CostUpdate>),
    CostReport(Box<CostReport>),
    Verify(VerifyRequest),
    Cancel {
        session_id: SessionName,
    },
    Authorize {
        /// A new API key or token for the same caller. Send it before the current one expires.
        token: String,
    },
    Ping,
}

#[derive(JsonSchema)]
#[schemars(untagged, inline)]
pub enum Watched {
    Limits(#[schemars(extend("const" = "limits"))] String),
    Listed(#[schemars(length(min = 1, max = MAX_WATCHED_OUTPUTS))] Vec<Id>),
}
