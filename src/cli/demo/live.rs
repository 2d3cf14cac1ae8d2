//! The demo's live session: updates the injections of a power grid through one NDJSON request.

use std::fmt::Write;
use std::time::Duration;

use serde_json::Value;
use weir_runtime::clock::Clock;
use weir_solver::advanced::LinearSystem;

use crate::cli::demo::client::{self, parse_numbers, request};
use crate::cli::demo::systems::{self, Grid};
use crate::cli::demo::{DemoError, TOLERANCE};

/// Number of updates that the demo sends to its live session. Each changes one entry of `b`.
pub const UPDATE_COUNT: usize = 20_000;

/// The result of the demo's live session: how many updates the server accepted, the final solution
/// `x`, and how long sending and solving took.
pub struct LiveResult {
    /// The client's own copy of the system, with all updates applied.
    pub system: LinearSystem,
    /// Number of the demo's updates of `b` that the server acknowledged as accepted.
    pub accepted: u64,
    /// The version of the system that the returned `x` solves. It starts at 0 and grows by one with
    /// each accepted update.
    pub version: u64,
    pub converged: bool,
    pub x: Vec<f64>,
    /// Time from sending the first update to the last acknowledgement.
    pub elapsed: Duration,
    /// Time from the server's acknowledgement of the last update to receiving the solution of the
    /// updated system.
    pub settle_time: Duration,
}

/// Opens a live session for `grid`, applies the same updates to the session and to a local copy of
/// `b`, and fetches the solution of the last version.
pub async fn run(clock: &Clock, base: &str, grid: &Grid) -> Result<LiveResult, DemoError> {
    let options = format!(r#"{{"live": true, "tolerance": {TOLERANCE:e}}}"#);
    let form = grid.multipart_body(Some(&options));
    let content_type = systems::multipart_content_type();
    let opened = ensure_success(
        request(&format!("{base}/api/v1/sessions"), Some((&content_type, form))).await?,
    )?;
    let session = format!("{base}{}", opened.location);
    let (matrix, mut b) = grid.system().into_parts();
    let lines = generate_updates(&mut b);
    let sent = clock.now();
    let costs = format!("{session}/costs");
    let response = ensure_success(request(&costs, Some(("application/x-ndjson", lines))).await?)?;
    let acknowledged = clock.now();
    let is_accepted = |line: &&Value| line["status"] == "accepted";
    let accepted_count = response.lines()?.iter().filter(is_accepted).count() as u64;
    let state =
        ensure_success(request(&format!("{session}/solution?settled=1"), None).await?)?.json()?;
    Ok(LiveResult {
        system: LinearSystem::new(matrix, b).expect("the small updates keep `b` finite"),
        accepted: accepted_count,
        version: state["system_version"].as_u64().unwrap_or(0),
        converged: state["converged"] == true,
        x: parse_numbers(&state["x"]),
        elapsed: acknowledged.since(sent),
        settle_time: clock.now().since(acknowledged),
    })
}

/// Generates the demo's updates as NDJSON, each adding a small value to one entry of `b`, and
/// applies them to the local copy `b`.
fn generate_updates(b: &mut [f64]) -> Vec<u8> {
    let mut lines = String::new();
    for sequence in 0..UPDATE_COUNT {
        let index = sequence * 7_919 % b.len();
        let value = 0.01 * ((sequence % 13) as f64 - 6.0);
        b[index] += value;
        writeln!(lines, r#"{{"delta_costs":{{"indices":[{index}],"values":[{value}]}},"source_node":"demo","sequence":{sequence}}}"#)
            .expect("writing to a string cannot fail");
    }
    lines.into_bytes()
}

/// Returns `response` if its status is 2xx, and [`DemoError::Rejected`] otherwise.
fn ensure_success(response: client::Response) -> Result<client::Response, DemoError> {
    match response.status {
        200..300 => Ok(response),
        status => Err(DemoError::Rejected { status, problem: response.json()? }),
    }
}
