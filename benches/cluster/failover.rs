//! Failover time: from SIGTERM until another node has accepted an update for every session of the
//! stopped node.

use std::time::Duration;

use serde_json::json;

use crate::harness::systems::System;
use crate::harness::{median, wall_time};
use crate::http::{Client, SMALL_UPDATE};
use crate::process::Process;

pub(crate) fn run(sessions: usize) {
    let times: Vec<Duration> = (0..5).map(|_| fail_over(sessions)).collect();
    println!(
        "system power-grid, sessions: {sessions}; median failover time {:.1?}",
        median(&times)
    );
}

fn fail_over(sessions: usize) -> Duration {
    let redis = Process::redis();
    let system = System::PowerGrid.build();
    let [owner, other] = [(); 2].map(|()| Process::weir(&["--store", &redis.redis_url()]));
    let open = |_| Client::connect(owner.address).open_session(&system, json!({}));
    let sessions: Vec<_> = (0..sessions).map(open).collect();
    let mut client = Client::connect(other.address);
    // This request returns once the node has been up for one lease and is allowed to take over
    // sessions.
    client.try_request("GET /api/v1/sessions/00000000-0000-4000-8000-000000000000", "");
    let (time, ()) = wall_time(|| {
        owner.terminate();
        for target in sessions.iter().map(|session| session.target("POST", "/costs")) {
            // The versions of the second epoch start at 10¹⁰.
            while !client.try_request(&target, SMALL_UPDATE).1.contains(":10000000001") {}
        }
    });
    time
}
