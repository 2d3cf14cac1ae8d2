//! The overhead of relaying: requests through another node, compared with direct requests to the
//! session's owner.

use std::time::Duration;

use serde_json::json;

use crate::harness::systems::System;
use crate::harness::{median, print_comparison, wall_time};
use crate::http::{Client, SMALL_UPDATE, Storm, count_frames, slow_solve, small_system};
use crate::process::Process;

pub(crate) fn run(count: u32) {
    let redis = Process::redis();
    // The node with `--max-sessions 0` opens its sessions on the other node, so it always relays.
    let nodes = ["1000", "0"]
        .map(|limit| Process::weir(&["--store", &redis.redis_url(), "--max-sessions", limit]));
    compare("single update", &nodes, |node| {
        let mut client = Client::connect(node.address);
        let target = client.open_session(&small_system(), json!({})).target("POST", "/costs");
        let count = count.div_ceil(60);
        (
            wall_time(|| (0..count).for_each(|_| drop(client.request(&target, SMALL_UPDATE)))).0,
            count,
        )
    });
    let grid = System::PowerGrid.build();
    compare("update in a cost storm on power-grid", &nodes, |node| {
        let session = Client::connect(node.address).open_session(&grid, json!({}));
        (Storm::run(node.address, &session, &grid, None, count as usize).duration, count)
    });
    let request = slow_solve(count);
    compare("streamed frame", &nodes, |node| wall_time(|| count_frames(node.address, &request)));
}

/// Runs `work` against both nodes, interleaved, and prints the time per operation. `work` returns
/// its duration and operation count.
fn compare(title: &str, nodes: &[Process; 2], work: impl Fn(&Process) -> (Duration, u32)) {
    let cpu_time = || nodes.iter().map(Process::cpu_time).sum::<Duration>();
    let mut wall = [vec![], vec![]];
    let mut cpu = [vec![], vec![]];
    for node in [0, 1].repeat(5) {
        let before = cpu_time();
        let (duration, count) = work(&nodes[node]);
        wall[node].push(duration / count);
        cpu[node].push(cpu_time().saturating_sub(before) / count);
    }
    for (clock, [owner, relay]) in [("wall time", wall), ("CPU time of both nodes", cpu)] {
        let times = [("owner".to_owned(), median(&owner)), ("relay".to_owned(), median(&relay))];
        print_comparison(&format!("{title}: {clock}"), &times);
    }
}
