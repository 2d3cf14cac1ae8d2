//! `GET /api/v1/sessions/{id}/causes`: why an output has changed, or an alarm was raised.

use actix_web::http::Method;
use actix_web::web::Path;
use actix_web::{HttpRequest, HttpResponse};
use schemars::JsonSchema;
use serde::Deserialize;
use weir_policy::access::Permission;
use weir_policy::ids::{SessionId, SystemVersion};
use weir_protocol::alarms::Alarm;
use weir_protocol::history::{CausesResponse, PastPoint, PointParam};
use weir_protocol::json::to_reserved_vec;
use weir_protocol::parse::Findings;
use weir_protocol::problem::{Problem, ProblemKind};
use weir_session::error::NodeError;
use weir_session::history::CausesQuery;
use weir_session::query::{AlarmWait, AlarmsQuery};

use super::{past_point, read_history};
use crate::access::{Access, AccessRule};
use crate::api::cancel::CancelOnDrop;
use crate::api::download::{json_head, reserved_response};
use crate::endpoint::Endpoint;
use crate::error::HttpProblem;
use crate::openapi::Tag;
use crate::request::decoder::RequestDecoder;
use crate::request::negotiation::negotiate;
use crate::request::params::{DEFAULT_WAIT, parse_session_name, query};

const DEFAULT_CAUSES: usize = 10;
const MAX_CAUSES: usize = 10_000;

#[derive(Deserialize, JsonSchema)]
struct CausesParams {
    /// The `id` of the alarm to explain. It stands for its `output`, and for its version as `at`.
    #[schemars(range(min = 1))]
    alarm: Option<u64>,
    /// The name of the edge or output to explain, instead of `alarm`.
    output: Option<String>,
    /// With `output`: the later version or time. By default, it is the current version.
    at: Option<PointParam>,
    /// The earlier version or time. By default, it is the version before the later one, or before the
    /// `earliest_version` of the alarm.
    since: Option<PointParam>,
    /// Maximum number of causes to return.
    #[schemars(range(max = MAX_CAUSES), extend("default" = DEFAULT_CAUSES))]
    limit: Option<usize>,
}

enum Subject {
    Alarm(u64),
    Output(String, Option<PastPoint>),
}

impl CausesParams {
    /// Returns what to explain, `since` and `limit`.
    fn validate(self, findings: &mut Findings) -> Option<(Subject, Option<PastPoint>, usize)> {
        let subject = match (self.alarm, self.output, self.at) {
            (Some(alarm), None, None) => Subject::Alarm(alarm),
            (None, Some(output), at) => Subject::Output(output, past_point(at, "at", findings)),
            (alarm, ..) => {
                let found = if alarm.is_some() { "both" } else { "neither" };
                findings.reject(
                    "/alarm",
                    "either `alarm`, or `output` with an optional `at`",
                    found,
                );
                return None;
            }
        };
        Some((
            subject,
            past_point(self.since, "since", findings),
            self.limit.unwrap_or(DEFAULT_CAUSES),
        ))
    }
}

pub(crate) const GET_CAUSES: Endpoint = Endpoint {
    method: Method::GET,
    path: "/api/v1/sessions/{id}/causes",
    access: AccessRule::requires(Permission::Read),
    handler: |route| route.to(get_causes),
    operation: |operation| {
        use ProblemKind::*;
        operation
            .named("getCauses", Tag::Sessions, "Find why an output has changed")
            .description(
                "Lists the inputs, edges and entries that have changed between two versions of the \
                 history, ranked by their contributions to one output. The contributions add up to \
                 the change of its value.",
            )
            .query::<CausesParams>()
            .json::<CausesResponse>(200, "The causes")
            .problems(&[
                UnknownSession,
                UnknownName,
                NotInHistory,
                InvalidRequest,
                NotAcceptable,
                NotLive,
            ])
            .problems(&[SessionEnded, SolutionNotReady, Busy, TooManySessions, InsufficientMemory])
            .problems(&[InvalidSystem, Singular, PrecisionLimit, MemoryBudget, UpgradeIncomplete])
            .problems(&[IterationLimit, Breakdown, Indefinite, Diverged, Stagnated])
    },
};

async fn get_causes(
    request: HttpRequest,
    path: Path<String>,
    access: Access,
) -> Result<HttpResponse, HttpProblem> {
    negotiate(&request, &["application/json"])?;
    let name = parse_session_name(&path)?;
    let (subject, mut since, limit) = query(&request).read(CausesParams::validate)?;
    let session = access.authorize_session(name).await?;

    let (output, at, alarm) = match subject {
        Subject::Output(output, at) => (output, at, None),
        Subject::Alarm(id) => {
            let (output, alarm) = find_alarm(&access, session, id).await?;
            since = since.or(alarm.earliest_version.map(point_before));
            (output, Some(PastPoint::Version(alarm.system_version)), Some((id, alarm.time)))
        }
    };
    let at = match at {
        Some(at @ PastPoint::Time(_)) if since.is_none() => {
            PastPoint::Version(version_at(&access, session, at).await?)
        }
        Some(at) => at,
        None => PastPoint::Version(access.node.status(session).await?.system_version),
    };
    let since = match (since, at) {
        (Some(since), _) => since,
        (None, PastPoint::Version(version)) => point_before(version),
        (None, _) => at,
    };
    let query = CausesQuery { session: name, output, at, since, limit, alarm };

    let guard = CancelOnDrop::default();
    let decoder = RequestDecoder::clone(&access.decoder);
    let (text, memory) =
        read_history(&access, session, Some(at), guard.token(), move |mut reader, _| {
            let reserve_solver =
                |memory: &mut _, matrix: &_| Ok(decoder.reserve_solver(memory, matrix)?);
            let response = reader.causes(&query, reserve_solver)?;
            let mut memory = reader.into_memory();
            Ok((to_reserved_vec(&response, &mut memory)?, memory))
        })
        .await?;
    access.revalidate().await?;
    Ok(reserved_response(&access, json_head(), text, memory, ()))
}

/// The first version of a session has no predecessor, and so no causes.
fn point_before(version: SystemVersion) -> PastPoint {
    if version.0 > 0 { PastPoint::Before(version) } else { PastPoint::Version(version) }
}

/// Returns the output of an alarm, and the alarm.
async fn find_alarm(
    access: &Access,
    session: SessionId,
    id: u64,
) -> Result<(String, Alarm), Problem> {
    let query = AlarmsQuery { after: id - 1, limit: 1, wait: AlarmWait::Nothing };
    let list =
        access.node.alarms(session, query, DEFAULT_WAIT).await.map_err(|error| match error {
            NodeError::UnknownAlarm { last_id, .. } => {
                NodeError::UnknownAlarm { after: id, last_id }
            }
            error => error,
        })?;
    let alarm =
        list.alarms.first().ok_or(NodeError::UnknownAlarm { after: id, last_id: list.last_id })?;

    let by_output = "ask for an `output`, with a version or time as `at`";
    if alarm.id != id {
        let detail = format!("the session no longer retains alarm {id}");
        return Err(Problem::new(ProblemKind::NotInHistory, detail).with_hint(by_output));
    }
    let output = alarm.output.clone().ok_or_else(|| {
        Problem::new(ProblemKind::InvalidQuery, format!("alarm {id} concerns no output"))
            .with_hint(by_output)
    })?;
    Ok((output, Alarm::clone(alarm)))
}

async fn version_at(
    access: &Access,
    session: SessionId,
    point: PastPoint,
) -> Result<SystemVersion, Problem> {
    let guard = CancelOnDrop::default();
    read_history(access, session, Some(point), guard.token(), move |mut reader, _| {
        Ok(reader.state_at(point)?.version())
    })
    .await
}
