//! One session in a cost storm. Staleness is the time from when an update is due until a subscriber
//! reads a solution that includes it.

use serde_json::{Value, json};

use crate::harness::percentiles;
use crate::harness::systems::System;
use crate::http::{Client, SolvedTimes, Storm, b_max, is_frame};
use crate::start_server;

pub(crate) fn run(name: System, rate: u64, seconds: u64, follow: Option<usize>) {
    let server = start_server();
    let system = name.build();
    let count = (rate * seconds) as usize;
    // Limit each residual entry to 1e-8 ‖b‖∞. The tolerance is relative to ‖b‖₂, so convert it.
    let norm = system.b().iter().map(|value| value * value).sum::<f64>().sqrt();
    let options = json!({"tolerance": 1e-8 * b_max(&system) / norm});
    let mut client = Client::connect(server.address);
    let session = client.open_session(&system, options);

    let list = |count| Vec::from_iter((0..count).map(|k| (k * system.order() / count).to_string()));
    let followed = follow.map_or("all".to_owned(), |count| list(count).join(","));
    client.send(&session.target("GET", &format!("/stream?follow={followed}")), "");
    let subscriber = std::thread::spawn(move || {
        let mut solved = SolvedTimes::default();
        let mut estimated = SolvedTimes::default();
        let mut bounds = vec![];
        let mut frames = client.frames();
        while solved.0.len() < count {
            let frame = frames.next().expect("the stream stays open");
            solved.record(&frame);
            estimated.record(&frame);
            if is_frame(&frame, "estimates") {
                estimated.record_field(Some(&frame), "system_version");
                let frame: Value = serde_json::from_str(&frame).expect("a frame is JSON");
                bounds.extend(
                    frame["error_bounds"].as_array().into_iter().flatten().flat_map(Value::as_f64),
                );
            }
        }
        (solved, estimated, bounds)
    });
    let storm = |rate| Storm::run(server.address, &session, &system, rate, count);
    let (cpu, paced) = server.cpu_time_during(|| storm(Some(rate)));
    let (solved, estimated, mut bounds) = subscriber.join().expect("the subscriber does not panic");
    let per_second = |storm: &Storm| count as f64 / storm.duration.as_secs_f64();

    println!("system {name}: {:.0} updates per second", per_second(&paced));
    println!("  server CPU: {:.0} % of a core", 100.0 * cpu.div_duration_f64(paced.duration));
    println!("  acknowledgement: {}", percentiles(&paced.latencies(&paced.acknowledged)));
    // Skip the first quarter, during which the solver builds its setups.
    println!("  staleness: {}", percentiles(&paced.latencies(&solved.0)[count / 4..]));
    if !bounds.is_empty() {
        bounds.sort_by(f64::total_cmp);
        let staleness = percentiles(&paced.latencies(&estimated.0)[count / 4..]);
        println!("  staleness of estimates: {staleness}");
        println!("  median bound of estimates: {:.1e}", bounds[bounds.len() / 2]);
    }
    println!("  without pacing: {:.0} updates per second", per_second(&storm(None)));
}
