//! `weir status`: prints the nodes, validators, latencies and sessions of a running server.

use std::process::ExitCode;
use std::time::Duration;

use clap::Args;
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use serde_json::{Value, json};
use weir_protocol::status::HealthStatus;
use weir_protocol::status::cluster::{
    ClusterNode, ClusterStatus, DepartedNode, NodeReport, Severity, Takeover,
};
use weir_solver::advanced::ByteSize;

use crate::cli::api_client::{ApiClient, ApiError};
use crate::cli::text::{Table, format_count, format_duration, format_share, table};
use crate::cli::{OutputFormat, fail};

const TIMEOUT: Duration = Duration::from_secs(15);

/// The number of sessions that are named as the busiest, and the share of a core from which one is.
const BUSIEST_COUNT: usize = 5;
const MIN_BUSY_LOAD: f64 = 0.001;

/// Show a server's nodes, validators, latencies and sessions
///
/// The API key or token is read from the environment variable WEIR_KEY. It needs the permission
/// `metrics`, and `read` for the list of sessions. The server shows the same at /status.
///
/// Exits with code 0 if all is well, 1 if a node is unhealthy, a critical alert is active or a
/// validator is unreachable, and 2 if the status cannot be read.
#[derive(Debug, Args)]
pub(crate) struct StatusArguments {
    /// URL of any node
    #[arg(default_value = "http://127.0.0.1:3000", env = "WEIR_URL")]
    url: String,
    /// Maximum number of sessions to list
    #[arg(long, value_name = "COUNT", default_value_t = 20, value_parser = clap::value_parser!(u16).range(1..=1_000))]
    sessions: u16,
    /// Print one JSON document
    #[arg(long)]
    json: bool,
}

pub(crate) fn run(arguments: &StatusArguments) -> ExitCode {
    let format = OutputFormat::from_json_flag(arguments.json);
    let (cluster, sessions) = match actix::System::new().block_on(fetch(arguments)) {
        Ok(fetched) => fetched,
        Err(error) => return fail(format, &error),
    };
    match format {
        OutputFormat::Json => outln!("{}", to_json(&cluster, sessions)),
        OutputFormat::Text => print(&cluster, &sessions),
    }
    if problems(&cluster).is_empty() { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

/// The first sessions by name, and the busiest of all.
#[derive(Default)]
struct Sessions {
    first: Vec<Value>,
    has_more: bool,
    busiest: Vec<Value>,
    /// Whether a part of the cluster did not respond.
    is_incomplete: bool,
}

async fn fetch(
    arguments: &StatusArguments,
) -> Result<(ClusterStatus, Result<Sessions, ApiError>), ApiError> {
    let client = ApiClient::new(&arguments.url, TIMEOUT);
    let cluster = client.get_json("/api/v1/cluster").await?;
    Ok((cluster, fetch_sessions(&client, arguments.sessions.into()).await))
}

/// Reads all pages of the list of sessions, and keeps the first `count` and the busiest.
async fn fetch_sessions(client: &ApiClient, count: usize) -> Result<Sessions, ApiError> {
    let load = |session: &Value| session["solver_load"].as_f64().unwrap_or_default();
    let mut sessions = Sessions::default();
    let mut path = "/api/v1/sessions?limit=1000".to_owned();
    loop {
        let page: Value = client.get_json(&path).await?;
        let listed = page["sessions"].as_array().map_or(&[][..], Vec::as_slice);
        sessions.is_incomplete |=
            page["unreachable_nodes"].is_array() || page["store_unavailable"] == true;
        sessions.has_more |= sessions.first.len() + listed.len() > count;
        sessions.first.extend(listed.iter().take(count - sessions.first.len()).cloned());

        sessions
            .busiest
            .extend(listed.iter().filter(|session| load(session) >= MIN_BUSY_LOAD).cloned());
        sessions.busiest.sort_by(|one, other| load(other).total_cmp(&load(one)));
        sessions.busiest.truncate(BUSIEST_COUNT);

        let Some(next) = page["next"].as_str() else { return Ok(sessions) };
        path = format!(
            "/api/v1/sessions?limit=1000&after={}",
            utf8_percent_encode(next, NON_ALPHANUMERIC)
        );
    }
}

fn to_json(cluster: &ClusterStatus, sessions: Result<Sessions, ApiError>) -> Value {
    let mut document = json!(cluster);
    document["problems"] = json!(problems(cluster));
    match sessions {
        Ok(Sessions { first, busiest, .. }) => {
            document["sessions"] = first.into();
            document["busiest_sessions"] = busiest.into();
        }
        Err(error) => document["sessions_error"] = error.to_string().into(),
    }
    document
}

fn problems(cluster: &ClusterStatus) -> Vec<String> {
    let mut problems = vec![];
    for node in &cluster.nodes {
        let name = &node.name;
        let Some(NodeReport { status, alerts, .. }) = &node.report else {
            problems.push(format!("{name} is unreachable"));
            continue;
        };
        let critical = alerts.iter().filter(|alert| alert.severity == Severity::Critical);
        problems.extend(critical.map(|alert| format!("{name} reports {}", alert.name)));
        if *status != HealthStatus::Ok {
            problems.push(format!("{name} has the status {}", text(&json!(status))));
        }
    }
    let unreachable = cluster.validators.iter().filter(|validator| validator.address.is_none());
    problems.extend(
        unreachable.map(|validator| format!("validator {} is unreachable", validator.name)),
    );
    if cluster.quorum.is_some_and(|quorum| reachable_validators(cluster) < quorum) {
        problems.push("the validators have no quorum".to_owned());
    }
    problems
}

fn reachable_validators(cluster: &ClusterStatus) -> usize {
    cluster.validators.iter().filter(|validator| validator.address.is_some()).count()
}

fn print(cluster: &ClusterStatus, sessions: &Result<Sessions, ApiError>) {
    match problems(cluster).as_slice() {
        [] => outln!("Healthy"),
        problems => outln!("Needs attention: {}", problems.join("; ")),
    }
    for DepartedNode { name, address, ago_ms, .. } in &cluster.departed_nodes {
        outln!("Node {name} ({address}) has been down for {}.", format_uptime(ago_ms / 1_000));
    }
    print_upgrade(cluster);
    print_takeovers(cluster);
    let warnings =
        cluster.nodes.iter().flat_map(|node| &node.report).flat_map(|report| &report.warnings);
    for warning in std::collections::BTreeSet::from_iter(warnings) {
        outln!("warning: {warning}");
    }
    print_alerts(cluster);

    section("Nodes", nodes_table(cluster));
    if let Some(quorum) = cluster.quorum {
        let reachable = reachable_validators(cluster);
        let all = cluster.validators.len();
        let mut table = table(["name", "address"]);
        for validator in &cluster.validators {
            table.add_row([&validator.name, validator.address.as_deref().unwrap_or("unreachable")]);
        }
        section(&format!("Validators: {reachable} of {all} reachable, {quorum} needed"), table);
    }
    let minutes = cluster.latency_window_ms / 60_000;
    section(&format!("Latencies of the last {minutes} minutes"), latencies_table(cluster));

    match sessions {
        Ok(sessions) => print_sessions(sessions),
        Err(error) => outln!("\nSessions cannot be listed: {error}"),
    }
}

fn print_sessions(Sessions { first, has_more, busiest, is_incomplete }: &Sessions) {
    if !busiest.is_empty() {
        section("Busiest sessions of the last minute", busiest_table(busiest));
    }
    match (first.is_empty(), has_more) {
        (true, _) => outln!("\nSessions: none that this caller can see"),
        (false, false) => section("Sessions", sessions_table(first)),
        (false, true) => section("Sessions (use --sessions to list more)", sessions_table(first)),
    }
    if *is_incomplete {
        outln!("A part of the cluster did not respond, so the list may be incomplete.");
    }
}

fn section(title: &str, table: Table) {
    outln!("\n{title}\n{}", table.trim_fmt());
}

/// Prints which nodes still have to be upgraded, or that all can still go back.
fn print_upgrade(cluster: &ClusterStatus) {
    let newest_of = |node: &ClusterNode| node.formats.map(|formats| formats.newest);
    let Some(newest) = cluster.nodes.iter().filter_map(newest_of).max() else { return };

    let earlier = cluster.nodes.iter().filter(|node| newest_of(node) != Some(newest));
    let names = Vec::from_iter(earlier.map(|node| node.name.as_str()));
    if !names.is_empty() {
        outln!("The features of format {newest} wait for the upgrade of {}.", names.join(", "));
    } else if let Some(format) = cluster.store_format.filter(|format| *format < newest) {
        outln!("No feature of format {newest} is in use, so nodes can go back to format {format}.");
    }
}

fn print_takeovers(cluster: &ClusterStatus) {
    for node in &cluster.nodes {
        let takeovers = node.report.iter().flat_map(|report| &report.takeovers);
        for Takeover { from, sessions, timestamp } in takeovers {
            let noun = if *sessions == 1 { "session" } else { "sessions" };
            let source = from.as_ref().map(|from| format!(" from {from}")).unwrap_or_default();
            outln!("Node {} took over {sessions} {noun}{source} at {timestamp}.", node.name);
        }
    }
}

fn print_alerts(cluster: &ClusterStatus) {
    for node in &cluster.nodes {
        for alert in node.report.iter().flat_map(|report| &report.alerts) {
            let severity = text(&json!(alert.severity));
            let name = &alert.name;
            let count = format_count(alert.occurrences as usize);
            let since = alert.since;
            outln!("\n{severity}: {name} on {}, {count} × since {since}", node.name);
            outln!("  {}\n  hint: {}", alert.description, alert.hint);
        }
    }
}

fn nodes_table(cluster: &ClusterStatus) -> Table {
    let mut table = table([
        "node",
        "address",
        "status",
        "version",
        "uptime",
        "sessions",
        "agents",
        "subscribers",
        "memory",
        "stored",
        "staleness",
    ]);

    let mut nodes = Vec::from_iter(&cluster.nodes);
    nodes.sort_by_key(|node| &node.name);
    for node in nodes {
        let address = node.address.as_deref().unwrap_or("-");
        let Some(report) = &node.report else {
            table.add_row([&node.name, address, "unreachable"]);
            continue;
        };
        let used = ByteSize(report.memory_bytes);
        let limit = ByteSize(report.memory_limit_bytes);
        table.add_row([
            node.name.clone(),
            address.to_owned(),
            text(&json!(report.status)),
            match node.formats {
                Some(formats) => format!("{} (format {formats})", report.version),
                None => report.version.clone(),
            },
            format_uptime(report.uptime_ms / 1_000),
            format_count(report.sessions.active + report.sessions.idle),
            format_count(report.agents),
            format_count(report.subscribers),
            format!("{used} of {limit}"),
            format!("{} of {}", ByteSize(report.stored_bytes), ByteSize(report.stored_limit_bytes)),
            format_ms(Some(report.staleness_ms).filter(|ms| *ms > 0.0)),
        ]);
    }
    table
}

fn latencies_table(cluster: &ClusterStatus) -> Table {
    let mut table = table(["operation", "count", "p50", "p99", "target", "within target"]);
    for latency in &cluster.latencies {
        table.add_row([
            latency.operation.title().to_owned(),
            format_count(latency.count as usize),
            format_ms(latency.p50_ms),
            format_ms(latency.p99_ms),
            format!("{} ms", latency.target_ms),
            latency.within_target.map_or("-".to_owned(), format_share),
        ]);
    }
    table
}

fn busiest_table(sessions: &[Value]) -> Table {
    let mut table = table(["session", "tenant", "share of a core", "solver time", "unknowns"]);
    table.align_left(2);
    for session in sessions {
        table.add_row([
            text(&session["session_id"]),
            text(&session["tenant"]),
            format_share(session["solver_load"].as_f64().unwrap_or_default()),
            format_ms(session["solver_time_ms"].as_f64()),
            text(&session["unknowns"]),
        ]);
    }
    table
}

fn sessions_table(sessions: &[Value]) -> Table {
    let mut columns = vec![
        ("session", "/session_id"),
        ("state", "/state"),
        ("reason", "/end_reason"),
        ("tenant", "/tenant"),
        ("unknowns", "/unknowns"),
        ("agents", "/membership/active"),
        ("version", "/system_version"),
        ("last activity", "/last_activity"),
        ("owner", "/swarm_nodes/0/name"),
    ];
    // An administrator needs it for a named session of another tenant.
    if sessions.iter().any(|session| session["session_id"] != session["internal_id"]) {
        columns.push(("internal ID", "/internal_id"));
    }
    columns.retain(|(_, field)| sessions.iter().any(|session| session.pointer(field).is_some()));

    let mut table = table(columns.iter().map(|(heading, _)| *heading));
    table.align_left(2);
    for session in sessions {
        table.add_row(
            columns.iter().map(|(_, field)| text(session.pointer(field).unwrap_or(&Value::Null))),
        );
    }
    table
}

fn text(value: &Value) -> String {
    match value {
        Value::String(text) => text.clone(),
        Value::Null => "-".to_owned(),
        value => value.to_string(),
    }
}

fn format_ms(milliseconds: Option<f64>) -> String {
    let duration = milliseconds.and_then(|ms| Duration::try_from_secs_f64(ms / 1e3).ok());
    duration.map_or("-".to_owned(), format_duration)
}

fn format_uptime(seconds: u64) -> String {
    match seconds {
        0..120 => format!("{seconds} s"),
        120..7_200 => format!("{} min", seconds / 60),
        7_200..172_800 => format!("{} h", seconds / 3_600),
        _ => format!("{} d", seconds / 86_400),
    }
}
