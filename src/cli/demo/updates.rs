//! The demo's second step, which compares an update with a solve from scratch.

use std::time::Duration;

use serde_json::Value;
use weir_runtime::clock::Clock;

use crate::cli::demo::DemoError;
use crate::cli::demo::client::Response;
use crate::cli::demo::grid::{LiveGrid, TOLERANCE};
use crate::cli::demo::screen::Screen;
use crate::cli::text::format_duration;

const UPDATES: usize = 500;
const SOLVES_FROM_SCRATCH: usize = 5;
const PROBES: usize = 100;

pub(crate) async fn show(
    live: &mut LiveGrid,
    clock: &Clock,
    screen: &mut Screen,
) -> Result<(), DemoError> {
    screen.title(&format!(
        "Change {UPDATES} lines, one at a time, and stream the voltage angle of a bus"
    ));
    let mut solves = vec![];
    for _ in 0..SOLVES_FROM_SCRATCH {
        solves.push(time_solve(live).await?);
    }
    let solve = median(solves);
    let text = format!("{} per solve, not counting the upload", format_duration(solve));
    screen.line("from scratch", &text);

    let streamed = stream_updates(live, clock).await?;
    let update = median(streamed.times);
    let text = format!(
        "{} per update, including HTTP: {:.1} times as fast",
        format_duration(update),
        solve.div_duration_f64(update)
    );
    screen.line("with reuse", &text);

    let solution = live.solution().await?;
    let residual = live.grid().relative_residual(&solution.x);
    let bound = solution.error_bound;
    let claim = format!(
        "the server verifies {PROBES} random rows; {} error bound of x: {:.0e}",
        bound.kind, bound.absolute
    );
    screen.check(live.verify(PROBES).await?, &claim);

    let claim = format!("the client recomputes ‖b − A x‖ / ‖b‖ = {residual:.0e}");
    screen.check(residual <= TOLERANCE && streamed.angle == Some(solution.x[0]), &claim);
    Ok(())
}

/// Solves the grid in a new session, and returns the time that the server reports for it.
async fn time_solve(live: &LiveGrid) -> Result<Duration, DemoError> {
    let mut stream = live.client().post("/api/v1/solve-stream?follow=0", live.grid()).await?;
    let end = wait_for(&mut stream, |frame| frame["reason"] == "converged").await?;
    let milliseconds = end["elapsed_ms"].as_f64().ok_or_else(|| DemoError::server(&end))?;
    Ok(Duration::from_secs_f64(milliseconds / 1e3))
}

struct Streamed {
    /// The time from sending each update until the stream had its solution.
    times: Vec<Duration>,
    /// The latest value of `x[0]` in the stream.
    angle: Option<f64>,
}

async fn stream_updates(live: &mut LiveGrid, clock: &Clock) -> Result<Streamed, DemoError> {
    let mut stream = live.client().get(&live.path("stream?follow=0")).await?;
    let spacing = live.grid().lines() / UPDATES;
    let mut times = vec![];
    let mut angle = None;
    for index in 0..UPDATES {
        let sent = clock.now();
        let version = live.scale_line(index * spacing, 0.9).await?;
        wait_for(&mut stream, |frame| {
            angle = frame["x_partial"]["values"][0].as_f64().or(angle);
            frame["settled_version"] == version
        })
        .await?;
        times.push(clock.now().since(sent));
    }
    Ok(Streamed { times, angle })
}

/// Returns the next frame that meets `condition`.
async fn wait_for(
    stream: &mut Response,
    mut condition: impl FnMut(&Value) -> bool,
) -> Result<Value, DemoError> {
    loop {
        let frame: Value = stream.line().await?;
        if frame["type"] == "error" {
            return Err(DemoError::server(frame));
        }
        if condition(&frame) {
            return Ok(frame);
        }
    }
}

fn median(mut times: Vec<Duration>) -> Duration {
    times.sort_unstable();
    times[times.len() / 2]
}
