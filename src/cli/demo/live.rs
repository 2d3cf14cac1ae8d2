//! The live session of the demo: a grid whose injections change, as lines of one long request.

use std::fmt::Write;
use std::time::Duration;

use serde_json::Value;
use weir_solver::advanced::LinearSystem;

use crate::cli::demo::client::{self, parse_numbers, request};
use crate::cli::demo::systems::{self, Grid};
use crate::cli::demo::{DemoError, TOLERANCE};
use crate::runtime::clock::Clock;

/// Changes that are sent.
pub const UPDATE_COUNT: usize = 20_000;

/// What came of the changes.
pub struct LiveResult {
    /// The system after the changes, made on this side.
    pub system: LinearSystem,
    /// Acknowledged as accepted.
    pub accepted: u64,
    /// The system version of the solution.
    pub version: u64,
    pub converged: bool,
    pub x: Vec<f64>,
    /// From the first change to the last acknowledgement.
    pub elapsed: Duration,
    /// From then to the solution.
    pub settle_time: Duration,
}

/// Opens a live session of `grid`, changes its right-hand side and one of our own alike, and reads the
/// solution of the last version.
pub async fn run(clock: &Clock, base: &str, grid: &Grid) -> Result<LiveResult, DemoError> {
    let options = format!(r#"{{"live": true, "tolerance": {TOLERANCE:e}}}"#);
    let form = grid.multipart_body(Some(&options));
    let content_type = systems::multipart_content_type();
    let opened = ensure_success(
        request(&format!("{base}/api/v1/sessions"), Some((&content_type, form))).await?,
    )?;
    let session = format!("{base}{}", opened.location);
    let (matrix, mut rhs) = grid.system().into_parts();
    let lines = generate_updates(&mut rhs);
    let sent = clock.now();
    let costs = format!("{session}/costs");
    let response = ensure_success(request(&costs, Some(("application/x-ndjson", lines))).await?)?;
    let acknowledged = clock.now();
    let is_accepted = |line: &&Value| line["status"] == "accepted";
    let accepted_count = response.lines()?.iter().filter(is_accepted).count() as u64;
    let state =
        ensure_success(request(&format!("{session}/solution?settled=1"), None).await?)?.json()?;
    Ok(LiveResult {
        system: LinearSystem::new(matrix, rhs).expect("sums of finite numbers are finite"),
        accepted: accepted_count,
        version: state["system_version"].as_u64().unwrap_or(0),
        converged: state["converged"] == true,
        x: parse_numbers(&state["x"]),
        elapsed: acknowledged.since(sent),
        settle_time: clock.now().since(acknowledged),
    })
}

/// The changes as lines, worked into `rhs` as well.
fn generate_updates(rhs: &mut [f64]) -> Vec<u8> {
    let mut lines = String::new();
    for sequence in 0..UPDATE_COUNT {
        let index = sequence * 7_919 % rhs.len();
        let value = 0.01 * ((sequence % 13) as f64 - 6.0);
        rhs[index] += value;
        writeln!(lines, r#"{{"delta_costs":{{"indices":[{index}],"values":[{value}]}},"source_node":"demo","sequence":{sequence}}}"#)
            .expect("a string takes everything");
    }
    lines.into_bytes()
}

/// The answer, unless it is a problem.
fn ensure_success(response: client::Response) -> Result<client::Response, DemoError> {
    match response.status {
        200..300 => Ok(response),
        status => Err(DemoError::Rejected { status, problem: response.json()? }),
    }
}
