//! `list_alarms`: the equivalent of `GET /api/v1/sessions/{id}/alarms`.

use std::fmt::Write as _;
use std::sync::Arc;

use futures_util::FutureExt;
use schemars::JsonSchema;
use serde::Deserialize;
use weir_http::request::params::DEFAULT_WAIT;
use weir_policy::access::Permission;
use weir_policy::ids::SessionName;
use weir_protocol::alarms::{Alarm, AlarmKind, AlarmsResponse};
use weir_session::query::{AlarmWait, AlarmsQuery};
use weir_solver::advanced::Decimal;

use crate::output::{Output, describe_value, shorten};
use crate::schema;
use crate::tool::{Call, Effect, Outcome, Tool, session_name};

/// Number of alarms in one result.
const PAGE: usize = 20;
/// Fewer are returned if they take more than this as JSON. The text of a result repeats them.
const MAX_PAGE_BYTES: usize = 7_000;

pub(crate) const TOOL: Tool = Tool {
    name: "list_alarms",
    title: "List alarms",
    description: "Returns the latest 20 crossings of limits, with their times and senders.",
    permission: Permission::Read,
    is_rate_limited: false,
    effect: Effect::ReadOnly,
    input: schema::input::<Arguments>,
    output: schema::output::<AlarmsResponse>,
    run: |call| run(call).boxed_local(),
};

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct Arguments {
    session_id: String,
    /// Start after this `id`, or 0.
    after: Option<u64>,
}

async fn run(mut call: Call) -> Outcome {
    let Arguments { session_id, after } = call.parse()?;
    let name = session_name(&session_id)?;
    call.access.charge_if_unknown(name, Box::pin(list(&call, name, after))).await
}

async fn list(call: &Call, name: SessionName, after: Option<u64>) -> Outcome {
    let node = &call.access.node;
    let session = call.resolve(&name.to_string()).await?;
    let read = |after| {
        let query = AlarmsQuery { after, limit: PAGE, wait: AlarmWait::Check };
        node.alarms(session, query, DEFAULT_WAIT)
    };

    let mut list = read(after.unwrap_or(0)).await?;
    if after.is_none() && list.last_id > PAGE as u64 {
        list = read(list.last_id - PAGE as u64).await?;
    }

    if after.is_some() {
        list.alarms.truncate(count_fitting(list.alarms.iter()));
    } else {
        let omitted = list.alarms.len() - count_fitting(list.alarms.iter().rev());
        list.alarms.drain(..omitted);
    }
    let response = AlarmsResponse { session_id: name, list };
    Ok(Output::new(describe(&response), &response))
}

/// Returns how many of the first `alarms` fit into a result. The first always does.
fn count_fitting<'a>(alarms: impl Iterator<Item = &'a Arc<Alarm>>) -> usize {
    let mut total_bytes = 0;
    let fitting = alarms.enumerate().take_while(|(index, alarm)| {
        total_bytes += serde_json::to_vec(alarm).expect("an alarm has only string keys").len();
        *index == 0 || total_bytes <= MAX_PAGE_BYTES
    });
    fitting.count()
}

fn describe(AlarmsResponse { session_id, list }: &AlarmsResponse) -> String {
    let mut text = format!("Session `{session_id}`: alarms so far: {}.", list.last_id);
    if list.missed > 0 {
        let _ = write!(text, " No longer available: {} before these.", list.missed);
    }
    for alarm in &list.alarms {
        let Alarm { id, time, system_version, source, .. } = &**alarm;
        let sender = source.as_ref().map(|name| format!(", from {name:?}")).unwrap_or_default();
        let version = system_version.0;
        let _ =
            write!(text, "\n{id}. {time}, version {version}{sender}: {}", describe_change(alarm));
    }
    if let Some(last) = list.alarms.last().filter(|last| last.id < list.last_id) {
        let _ = write!(text, "\nFor more, set `after` to {}.", last.id);
    }
    text
}

fn describe_change(alarm: &Alarm) -> String {
    match alarm.kind {
        AlarmKind::State => alarm.output_value().as_ref().map(describe_value).unwrap_or_default(),
        AlarmKind::Limit => format!(
            "the limits of {} changed from {} to {}",
            alarm.output.as_deref().unwrap_or_default(),
            describe_limits(alarm.previous_min, alarm.previous_max),
            describe_limits(alarm.min, alarm.max),
        ),
        AlarmKind::NoSolution => {
            shorten(&format!("no solution: {}", alarm.detail.as_deref().unwrap_or_default()))
        }
        AlarmKind::Solved => "solved again".to_owned(),
    }
}

fn describe_limits(min: Option<f64>, max: Option<f64>) -> String {
    match (min.map(Decimal), max.map(Decimal)) {
        (Some(min), Some(max)) => format!("[{min}, {max}]"),
        (Some(min), None) => format!("at least {min}"),
        (None, Some(max)) => format!("at most {max}"),
        (None, None) => "none".to_owned(),
    }
}
