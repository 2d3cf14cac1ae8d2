//! One session in a cost storm. Staleness is the time from when an update is due until a subscriber
//! reads a solution that includes it.

use serde_json::{Value, json};
use weir_solver::advanced::LinearSystem;

use crate::harness::percentiles;
use crate::harness::systems::System;
use crate::http::{Client, SolvedTimes, Storm, b_max, is_frame};
use crate::start_server;

/// What the subscriber has read during a storm.
#[derive(Default)]
struct Observations {
    solved: SolvedTimes,
    /// When each version was first included in a solution or in estimates.
    estimated: SolvedTimes,
    /// The error bounds of all estimates.
    bounds: Vec<f64>,
}

/// Sends `rate` updates per second for `seconds`, and then as many again without pacing. The
/// subscriber follows `follow` entries of `x`, or else all.
pub(crate) fn run(name: System, rate: u64, seconds: u64, follow: Option<usize>) {
    let server = start_server();
    let system = name.build();
    let count = (rate * seconds) as usize;
    let options = json!({"tolerance": tolerance(&system)});
    let mut client = Client::connect(server.address);
    let session = client.open_session(&system, options);

    let followed = follow_parameter(follow, system.order());
    client.send(&session.target("GET", &format!("/stream?follow={followed}")), "");
    let subscriber = std::thread::spawn(move || observe(client, count));

    let storm = |rate| Storm::run(server.address, &session, &system, rate, count);
    let (cpu, paced) = server.cpu_time_during(|| storm(Some(rate)));
    let observations = subscriber.join().expect("the subscriber does not panic");

    let per_second = |storm: &Storm| count as f64 / storm.duration.as_secs_f64();
    println!("system {name}: {:.0} updates per second", per_second(&paced));
    println!("  server CPU: {:.0} % of a core", 100.0 * cpu.div_duration_f64(paced.duration));
    println!("  acknowledgement: {}", percentiles(&paced.latencies(&paced.acknowledged)));
    print_staleness(&paced, observations);

    let unpaced = storm(None);
    println!("  without pacing: {:.0} updates per second", per_second(&unpaced));
}

/// Returns the tolerance that limits each residual entry to `1e-8 ‖b‖∞`. It is relative to `‖b‖₂`.
fn tolerance(system: &LinearSystem) -> f64 {
    let norm = system.b().iter().map(|value| value * value).sum::<f64>().sqrt();
    1e-8 * b_max(system) / norm
}

/// Returns `all`, or a list of `count` evenly spaced indices below `order`.
fn follow_parameter(count: Option<usize>, order: usize) -> String {
    let Some(count) = count else { return "all".to_owned() };
    let indices = (0..count).map(|position| (position * order / count).to_string());
    Vec::from_iter(indices).join(",")
}

/// Reads the stream that `client` has requested, until `updates` versions are solved.
fn observe(mut client: Client, updates: usize) -> Observations {
    let mut observations = Observations::default();
    let mut frames = client.frames();
    while observations.solved.times.len() < updates {
        let frame = frames.next().expect("the stream stays open");
        observations.solved.record(&frame);
        observations.estimated.record(&frame);

        if is_frame(&frame, "estimates") {
            observations.estimated.record_field(&frame, "system_version");
            let frame: Value = serde_json::from_str(&frame).expect("a frame is JSON");
            let bounds = frame["error_bounds"].as_array().into_iter().flatten();
            observations.bounds.extend(bounds.filter_map(Value::as_f64));
        }
    }
    observations
}

fn print_staleness(storm: &Storm, observations: Observations) {
    let Observations { solved, estimated, mut bounds } = observations;
    // Skip the first quarter, during which the solver builds its setups.
    let warm_up = storm.due.len() / 4;
    println!("  staleness: {}", percentiles(&storm.latencies(&solved.times)[warm_up..]));

    if !bounds.is_empty() {
        bounds.sort_by(f64::total_cmp);
        let staleness = percentiles(&storm.latencies(&estimated.times)[warm_up..]);
        println!("  staleness of estimates: {staleness}");
        println!("  median bound of estimates: {:.1e}", bounds[bounds.len() / 2]);
    }
}
