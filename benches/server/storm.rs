//! One session in a cost storm. Staleness is the time from when an update is due until a subscriber
//! reads a solution that includes it.

use serde_json::json;

use crate::harness::percentiles;
use crate::harness::systems::System;
use crate::http::{Client, SolvedTimes, Storm, rhs_max};
use crate::start_server;

pub fn run(name: System, rate: u64, seconds: u64) {
    let (server, system) = (start_server(), name.build());
    let count = (rate * seconds) as usize;
    // Limit each residual entry to 1e-8 ‖b‖∞. The tolerance is relative to ‖b‖₂, so convert it.
    let norm = system.rhs().iter().map(|value| value * value).sum::<f64>().sqrt();
    let options = json!({"tolerance": 1e-8 * rhs_max(&system) / norm});
    let mut client = Client::connect(server.address);
    let session = client.open_session(&system, options);

    client.send(&session.target("GET", "/stream"), "");
    let subscriber = std::thread::spawn(move || {
        let (mut solved, mut frames) = (SolvedTimes::default(), client.frames());
        while solved.0.len() < count {
            solved.record(&frames.next().expect("the stream stays open"));
        }
        solved
    });
    let storm = |rate| Storm::run(server.address, &session, &system, rate, count);
    let (cpu, paced) = server.cpu_time_during(|| storm(Some(rate)));
    let solved = subscriber.join().expect("the subscriber does not panic");
    let per_second = |storm: &Storm| count as f64 / storm.duration.as_secs_f64();

    println!("system {name}: {:.0} updates per second", per_second(&paced));
    println!("  server CPU: {:.0} % of a core", 100.0 * cpu.div_duration_f64(paced.duration));
    println!("  acknowledgement: {}", percentiles(&paced.latencies(&paced.acknowledged)));
    // Skip the first quarter, during which the solver builds its setups.
    println!("  staleness: {}", percentiles(&paced.latencies(&solved.0)[count / 4..]));
    println!("  without pacing: {:.0} updates per second", per_second(&storm(None)));
}
