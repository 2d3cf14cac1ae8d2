//! Query parameters of the update endpoints.

use actix_web::HttpRequest;
use schemars::JsonSchema;
use serde::Deserialize;
use weir_policy::ids::SessionName;
use weir_protocol::costs::{Time, check_input_time};
use weir_protocol::parse::Findings;
use weir_protocol::problem::Problem;

use crate::api::costs::syntax::Syntax;
use crate::request::params::{WriteOptions, WriteParams, query};

/// The parameters of updates to the session in the path.
#[derive(Debug, Deserialize, JsonSchema)]
pub(crate) struct SessionParams {
    #[serde(flatten)]
    write: WriteParams,
    /// Which lines of an NDJSON stream to acknowledge.
    #[schemars(extend("default" = "each"))]
    acknowledge: Option<AckMode>,
}

/// The parameters of updates to any sessions.
#[derive(Debug, Deserialize, JsonSchema)]
pub(crate) struct SwarmParams {
    /// The target session of all updates. If omitted, each update specifies its own session or feed.
    session_id: Option<SessionName>,
    #[serde(flatten)]
    others: SessionParams,
}

/// The parameters of new values of inputs.
#[derive(Debug, Deserialize, JsonSchema)]
pub(crate) struct InputParams {
    /// When the values were measured, as an RFC 3339 string or milliseconds since the Unix epoch. A
    /// value is skipped if its input has a newer one, from any sender. It applies to all lines of a
    /// stream.
    timestamp: Option<Time>,
    #[serde(flatten)]
    others: SessionParams,
}

/// Whether the server acknowledges every update in an NDJSON request stream, or only the rejected
/// ones.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
#[schemars(inline)]
pub(crate) enum AckMode {
    #[default]
    Each,
    /// Only rejected updates; the final line counts the others. For clients that do not read while
    /// they write.
    Rejected,
}

/// The validated URL of a request with updates.
#[derive(Debug, Clone, Default)]
pub(crate) struct CostParams {
    pub syntax: Syntax,
    pub acknowledge: AckMode,
    pub write: WriteOptions,
}

impl CostParams {
    /// Parses the query parameters. `session` is the session in the path, if any.
    pub(crate) fn parse(
        request: &HttpRequest,
        session: Option<SessionName>,
    ) -> Result<Self, Problem> {
        let validate =
            |params: SessionParams, session: Option<SessionName>, findings: &mut Findings| {
                let write = params.write.validate(request, findings);
                if write.at_least.is_some() && session.is_none() {
                    findings.reject(
                        "/session_id",
                        "a session ID, which `at_least` requires",
                        "nothing",
                    );
                }
                let syntax = Syntax::Updates { session };
                Some(Self { syntax, acknowledge: params.acknowledge.unwrap_or_default(), write })
            };
        match session {
            Some(_) => query(request).read(|params, findings| validate(params, session, findings)),
            None => query(request).read(|params: SwarmParams, findings| {
                validate(params.others, params.session_id, findings)
            }),
        }
    }

    /// Parses the query parameters of a request that sets inputs of `session`.
    pub(crate) fn for_inputs(request: &HttpRequest, session: SessionName) -> Result<Self, Problem> {
        query(request).read(|InputParams { timestamp, others }, findings| {
            let time = timestamp.and_then(|time| time.to_microseconds(findings));
            check_input_time(time, findings);
            Some(Self {
                syntax: Syntax::InputValues { session, time },
                acknowledge: others.acknowledge.unwrap_or_default(),
                write: others.write.validate(request, findings),
            })
        })
    }

    /// Returns the target session of all updates. If `None`, each update specifies its own target.
    pub(super) fn session(&self) -> Option<SessionName> {
        self.syntax.session()
    }
}
