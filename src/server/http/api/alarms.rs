//! `GET /api/v1/sessions/{id}/alarms`: the limits that a session has crossed, in order.

use std::pin::pin;
use std::time::Duration;

use actix_web::http::Method;
use actix_web::web::Path;
use actix_web::{HttpRequest, HttpResponse};
use schemars::JsonSchema;
use serde::Deserialize;
use weir_policy::access::Permission;
use weir_policy::ids::SessionName;
use weir_policy::request_memory::Purpose;
use weir_protocol::alarms::{AlarmsResponse, MAX_LISTED_ALARMS};
use weir_protocol::json::to_reserved_vec;
use weir_protocol::problem::ProblemKind;
use weir_session::query::{AlarmWait, AlarmsQuery};

use crate::access::{Access, AccessRule};
use crate::api::download::{json_head, reserved_response};
use crate::endpoint::Endpoint;
use crate::error::HttpProblem;
use crate::openapi::Tag;
use crate::request::negotiation::negotiate;
use crate::request::params::{DEFAULT_WAIT, VersionParams, WaitMs, params, parse_session_name};

#[derive(Deserialize, JsonSchema)]
struct AlarmParams {
    /// Return the alarms after the one with this `id`.
    #[serde(default)]
    after: u64,
    /// Maximum number of alarms to return.
    #[schemars(range(max = MAX_LISTED_ALARMS), extend("default" = MAX_LISTED_ALARMS))]
    limit: Option<usize>,
    /// If there is no alarm to return, wait this long for one, in milliseconds. 0 returns at once.
    /// Without it, the request waits up to 10 s until all earlier updates have been checked.
    wait_ms: Option<WaitMs>,
    #[serde(flatten)]
    version: VersionParams,
}

impl AlarmParams {
    /// Returns the query, and how long it may wait.
    fn query(&self) -> (AlarmsQuery, Duration) {
        let (wait, timeout) = match self.wait_ms.map(Duration::from) {
            None => (AlarmWait::Check, DEFAULT_WAIT),
            Some(Duration::ZERO) => (AlarmWait::Nothing, DEFAULT_WAIT),
            Some(timeout) => (AlarmWait::Alarm, timeout),
        };
        let limit = self.limit.unwrap_or(MAX_LISTED_ALARMS);
        (AlarmsQuery { after: self.after, limit, wait }, timeout)
    }
}

pub(crate) const GET_ALARMS: Endpoint = Endpoint {
    method: Method::GET,
    path: "/api/v1/sessions/{id}/alarms",
    access: AccessRule::requires(Permission::Read).without_rate_limit(),
    handler: |route| route.to(get_alarms),
    operation: |operation| {
        use ProblemKind::*;
        operation
            .named("getAlarms", Tag::Sessions, "List the alarms")
            .description(
                "Returns the changes of state of the outputs that have a limit, the changes of \
                 those limits, and the versions without a solution, oldest first. To continue, \
                 repeat the request with the last `id` as `after`.",
            )
            .query::<AlarmParams>()
            .json::<AlarmsResponse>(200, "The alarms")
            .problems(&[UnknownSession, InvalidRequest, NotAcceptable, NotLive, SessionEnded])
            .problems(&[SolutionNotReady, TooManySessions, InsufficientMemory, UpgradeIncomplete])
    },
};

async fn get_alarms(
    request: HttpRequest,
    path: Path<String>,
    access: Access,
) -> Result<HttpResponse, HttpProblem> {
    negotiate(&request, &["application/json"])?;
    let name = parse_session_name(&path)?;
    let params: AlarmParams = params(&request)?;
    let access = access.at_least(params.version.at_least);
    access.charge_if_unknown(name, pin!(read_alarms(&access, name, &params))).await
}

async fn read_alarms(
    access: &Access,
    name: SessionName,
    params: &AlarmParams,
) -> Result<HttpResponse, HttpProblem> {
    let session = access.authorize_session(name).await?;
    let (query, timeout) = params.query();
    let list = access.node.alarms(session, query, timeout).await?;
    access.revalidate().await?;

    let list_bytes = list.alarms.iter().map(|alarm| alarm.memory_bytes()).sum();
    let mut memory = access.node.reserve(Purpose::Response, list_bytes)?;
    let text = to_reserved_vec(&AlarmsResponse { session_id: name, list }, &mut memory)?;
    Ok(reserved_response(access, json_head(), text, memory, ()))
}
