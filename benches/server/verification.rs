//! The latency of `POST /api/v1/verify` when idle and in a cost storm, and the CPU time of a
//! session's automatic checks.

use std::time::{Duration, Instant};

use serde_json::json;

use crate::harness::systems::System;
use crate::harness::{Contender, interleave, percentiles, print_comparison, wall_time};
use crate::http::{Client, Session, Storm};
use crate::start_server;

/// Updates per second in a storm.
const RATE: u64 = 10_000;

pub(crate) fn run(name: System, seconds: u64) {
    let server = start_server();
    let system = name.build();
    let connect = || Client::connect(server.address);
    let storm = |session: &Session| {
        Storm::run(server.address, session, &system, Some(RATE), (RATE * seconds) as usize)
    };

    let session = connect().open_session(&system, json!({}));
    for probes in [10, 100] {
        let verify = || verify(connect(), &session, probes, Duration::from_secs(seconds));
        println!("system {name}, idle, {}", verify());
        std::thread::scope(|scope| {
            scope.spawn(|| storm(&session));
            println!("system {name}, in a storm, {}", verify());
        });
    }
    connect().request(&session.target("DELETE", ""), "");

    let cpu_time = |options| {
        let session = connect().open_session(&system, options);
        let (cpu, _) = server.cpu_time_during(|| storm(&session));
        connect().request(&session.target("DELETE", ""), "");
        cpu
    };
    let contenders = vec![
        Contender::new("without checks", || cpu_time(json!({"verification_enabled": false}))),
        Contender::new("with checks", || cpu_time(json!({"verification_enabled": true}))),
    ];
    print_comparison(
        &format!("system {name}: server CPU time of a storm"),
        &interleave(5, contenders),
    );
}

/// Sends verification requests back to back for `duration`, and summarizes their throughput and
/// latency.
fn verify(mut client: Client, session: &Session, probes: usize, duration: Duration) -> String {
    let body = json!({"session_id": session.id, "probe_count": probes}).to_string();
    let start = Instant::now();
    let mut times = vec![];
    let mut verified = 0;
    while start.elapsed() < duration {
        let (time, response) = wall_time(|| client.request("POST /api/v1/verify", &body));
        verified += usize::from(response.contains(r#""verified":true"#));
        times.push(time);
    }
    let rate = (times.len() * probes) as f64 / start.elapsed().as_secs_f64();
    let count = times.len();
    let latency = percentiles(&times);
    format!("{probes} probes each: {rate:.0} probes/s, {latency}; {verified} of {count} verified")
}
