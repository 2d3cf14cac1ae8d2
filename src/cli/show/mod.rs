//! `weir show`: prints one session of a running server, now or at a past point, and follows its alarms.

mod text;

use std::process::ExitCode;
use std::sync::Arc;
use std::time::Duration;

use clap::Args;
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use weir_policy::ids::{SessionName, SystemVersion};
use weir_protocol::alarms::{Alarm, AlarmList};
use weir_protocol::queries::inputs::InputStatus;
use weir_protocol::status::SessionStatus;
use weir_runtime::clock::Clock;
use weir_solver::LimitState;

use crate::cli::api_client::{ApiClient, ApiError};
use crate::cli::output::Stdout;
use crate::cli::{OutputFormat, fail};

/// A past read can include a factorization.
const TIMEOUT: Duration = Duration::from_secs(120);
/// How long one request waits for an alarm, and the pause after one that has failed.
const FOLLOW_WAIT: Duration = Duration::from_secs(20);
const RETRY_DELAY: Duration = Duration::from_secs(1);

/// Show a session's inputs, alarms, agents and solver time
///
/// The API key or token is read from the environment variable WEIR_KEY. It needs the permission `read`.
///
/// Exits with code 0 if the session was read, and 2 if it cannot be.
#[derive(Debug, Args)]
pub(crate) struct ShowArguments {
    /// Name or ID of the session
    #[arg(value_parser = parse_session)]
    session: SessionName,
    /// URL of any node
    #[arg(default_value = "http://127.0.0.1:3000", env = "WEIR_URL")]
    url: String,
    /// Show a past state from the session's history: a version, or a time such as 2027-01-31T14:03:00Z
    #[arg(long, value_name = "VERSION|TIME")]
    at: Option<String>,
    /// Keep running, and print each new alarm
    #[arg(long, conflicts_with = "at")]
    follow: bool,
    /// Maximum number of rows in each table
    #[arg(long, value_name = "COUNT", default_value_t = 20, value_parser = clap::value_parser!(u16).range(1..=1_000))]
    rows: u16,
    /// Print one JSON document, and with --follow one more line for each alarm
    #[arg(long)]
    json: bool,
}

fn parse_session(text: &str) -> Result<SessionName, String> {
    SessionName::new(text).ok_or_else(|| format!("expected {}", SessionName::EXPECTED))
}

/// What is shown of a session.
#[derive(Serialize)]
struct SessionView {
    /// Always the current one.
    status: SessionStatus,
    /// The version of the other fields.
    system_version: SystemVersion,
    converged: bool,
    inputs: Vec<InputStatus>,
    /// The outputs that have a limit, and are not within it.
    outputs: Vec<Output>,
    /// The latest ones, up to that version.
    alarms: Vec<Arc<Alarm>>,
    #[serde(skip)]
    last_alarm: u64,
}

#[derive(Deserialize)]
struct Inputs {
    system_version: SystemVersion,
    inputs: Vec<InputStatus>,
}

#[derive(Deserialize)]
struct Outputs {
    converged: bool,
    outputs: Vec<Output>,
}

#[derive(Serialize, Deserialize)]
struct Output {
    name: String,
    state: LimitState,
    value: Option<f64>,
    error_bound: Option<f64>,
    min: Option<f64>,
    max: Option<f64>,
}

struct SessionClient {
    client: ApiClient,
    session: SessionName,
}

pub(crate) fn run(arguments: &ShowArguments) -> ExitCode {
    let format = OutputFormat::from_json_flag(arguments.json);
    match actix::System::new().block_on(show(arguments, format)) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => fail(format, &error),
    }
}

async fn show(arguments: &ShowArguments, format: OutputFormat) -> Result<(), ApiError> {
    let client = SessionClient {
        client: ApiClient::new(&arguments.url, TIMEOUT),
        session: arguments.session,
    };
    let rows = usize::from(arguments.rows);
    let view = client.view(arguments.at.as_deref(), rows).await?;
    match format {
        OutputFormat::Json => outln!("{}", serde_json::json!(view)),
        OutputFormat::Text => text::print(&view, arguments.at.is_some(), rows),
    }
    if arguments.follow { client.follow(view.last_alarm, format).await } else { Ok(()) }
}

impl SessionClient {
    async fn get<T: DeserializeOwned>(&self, path: &str) -> Result<T, ApiError> {
        self.client.get_json(&format!("/api/v1/sessions/{}{path}", self.session)).await
    }

    async fn view(&self, at: Option<&str>, rows: usize) -> Result<SessionView, ApiError> {
        let status: SessionStatus = self.get("").await?;
        let at = at.map(|at| format!("at={}", utf8_percent_encode(at, NON_ALPHANUMERIC)));
        let Inputs { system_version, inputs } =
            self.get(&format!("/inputs?{}", at.as_deref().unwrap_or_default())).await?;

        // The state of an output without a solution is worth showing too.
        let when = if at.is_some() {
            format!("at={}", system_version.0)
        } else {
            "wait_ms=2000".to_owned()
        };
        let Outputs { converged, outputs } =
            self.get(&format!("/outputs?limited=1&settled=0&{when}")).await?;
        let outputs = outputs.into_iter().filter(|output| output.state != LimitState::Within);

        // A session from a backup numbers its versions from the start, and has alarms from before that.
        let is_until_version =
            |alarm: &Alarm| alarm.system_version <= system_version || alarm.time < status.opened_at;
        let filter = at.map(|_| is_until_version);
        let (alarms, last_alarm) =
            if status.live { self.latest_alarms(filter, rows).await? } else { (vec![], 0) };
        Ok(SessionView {
            status,
            system_version,
            converged,
            inputs,
            outputs: outputs.collect(),
            alarms,
            last_alarm,
        })
    }

    /// Returns the last `count` alarms, of all or of those that pass a `filter`, and the ID of the last one that was read.
    async fn latest_alarms(
        &self,
        filter: Option<impl Fn(&Alarm) -> bool>,
        count: usize,
    ) -> Result<(Vec<Arc<Alarm>>, u64), ApiError> {
        let AlarmList { last_id, .. } = self.get("/alarms?limit=0").await?;
        let mut after = if filter.is_some() { 0 } else { last_id.saturating_sub(count as u64) };
        let mut alarms = vec![];
        while after < last_id {
            let page: AlarmList = self.get(&format!("/alarms?after={after}&wait_ms=0")).await?;
            after = page.alarms.last().map_or(last_id, |last| last.id);
            alarms.extend(
                page.alarms
                    .into_iter()
                    .filter(|alarm| filter.as_ref().is_none_or(|filter| filter(alarm))),
            );
            alarms.drain(..alarms.len().saturating_sub(count));
        }
        Ok((alarms, after))
    }

    /// Prints the alarms `after` an ID as they come, through restarts and failovers.
    async fn follow(&self, mut after: u64, format: OutputFormat) -> Result<(), ApiError> {
        let mut is_failing = false;
        while !Stdout::is_closed() {
            let path = format!("/alarms?after={after}&wait_ms={}", FOLLOW_WAIT.as_millis());
            match self.get::<AlarmList>(&path).await {
                Ok(AlarmList { alarms, missed, .. }) => {
                    is_failing = false;
                    after += missed + alarms.len() as u64;
                    if missed > 0 {
                        errln!("warning: the session no longer has {missed} of the alarms");
                    }
                    for alarm in alarms {
                        match format {
                            OutputFormat::Json => outln!("{}", serde_json::json!(alarm)),
                            OutputFormat::Text => {
                                outln!("{}", text::alarm_cells(&alarm).join("  "))
                            }
                        }
                    }
                }
                Err(
                    error @ (ApiError::Unreachable { .. }
                    | ApiError::Gateway { .. }
                    | ApiError::Problem { can_retry: true, .. }),
                ) => {
                    if !std::mem::replace(&mut is_failing, true) {
                        errln!(
                            "warning: {}; retrying",
                            error.to_string().lines().next().unwrap_or_default()
                        );
                    }
                    Clock::system().sleep(RETRY_DELAY).await;
                }
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }
}
