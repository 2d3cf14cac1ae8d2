//! What certificates cost, with four validators: the processor time of a witness in a storm beside that of the owner, and
//! how long a client waits for a new certificate. Medians of five runs. `redis-server` has to be installed.
//!
//! ```text
//! cargo bench --bench certificates
//! ```

mod harness;

use std::fs::File;
use std::os::unix::fs::FileExt;
use std::process::Command;
use std::time::Duration;

use serde_json::json;
use weir::runtime::clock::Clock;
use weir_solver::advanced::LinearSystem;

use harness::http::{Storm, exchange, norm_infinity, open_session_with, send_storm};
use harness::process::{Process, ask};
use harness::{median, timed};

const RUNS: usize = 5;
const CERTIFICATES: usize = 500;

fn main() {
    let (clock, redis) = (Clock::system(), Process::redis());
    // On the disk of the build: a folder in memory would make the ledgers free.
    let folder = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).expect("it can be made");
    std::env::set_current_dir(&folder).expect("it is there");
    let (keys, store) =
        (["1.key", "2.key", "3.key", "4.key"], format!("redis://{}", redis.address));
    for key in keys {
        let made = Command::new(env!("CARGO_BIN_EXE_weir"))
            .args(["keygen", key, "--add", "list"])
            .output();
        assert!(made.is_ok_and(|made| made.status.success()));
    }
    let nodes =
        keys.map(|key| Process::weir(&["--store", &store, "--validators", "list", "--key", key]));

    println!(
        "{:<32} {:>12} {:>10} {:>10} {:>6}",
        "processor time of an update", "uncertified", "owner", "witness", "ratio"
    );
    for letter in ["a", "e"] {
        let system = harness::systems::system(letter);
        for (pace, rate, lines) in
            [("50,000 a second", Some(50_000), 150_000), ("as fast as it goes", None, 600_000)]
        {
            let storm =
                Storm { order: system.order(), scale: norm_infinity(system.rhs()), rate, lines };
            let run = |_| {
                ["live", "swarm_enabled"]
                    .map(|option| work(&clock, &nodes, &system, option, &storm))
            };
            let runs: Vec<_> = (0..RUNS).map(run).collect();
            let [plain, owner, witness] = [(0, 0), (1, 0), (1, 1)].map(|(option, node)| {
                median(&runs.iter().map(|run| run[option][node]).collect::<Vec<_>>())
            });
            let ratio = witness.div_duration_f64(owner);
            println!(
                "{letter}, {pace:<29} {plain:>12.2?} {owner:>10.2?} {witness:>10.2?} {ratio:>6.2}"
            );
        }
    }
    latencies(&clock, &nodes);
}

/// The processor time of the owner and of the busiest other node, for each update, until the last one is solved or certified.
fn work(
    clock: &Clock,
    nodes: &[Process; 4],
    system: &LinearSystem,
    option: &str,
    storm: &Storm,
) -> [Duration; 2] {
    let owner = nodes[0].address;
    let session = open_session_with(owner, system, &json!({ option: true }));
    let result = if option == "live" { "solution?indices=0&" } else { "certificate?" };
    let settle = || {
        let answer =
            exchange(owner, &format!("GET /api/v1/sessions/{session}/{result}settled=1"), b"");
        assert!(answer.starts_with("HTTP/1.1 200"), "{answer}");
    };
    settle();
    let before = nodes.each_ref().map(Process::worked);
    assert_eq!(send_storm(clock, owner, &session, storm).acknowledged.accepted, storm.lines as u64);
    settle();
    let worked = |at: usize| nodes[at].worked().saturating_sub(before[at]) / storm.lines as u32;
    let worked = [worked(0), (1..4).map(worked).max().expect("there are others")];
    exchange(owner, &format!("DELETE /api/v1/sessions/{session}"), b"");
    worked
}

fn latencies(clock: &Clock, nodes: &[Process; 4]) {
    let session = open_session_with(
        nodes[0].address,
        &harness::systems::system("a"),
        &json!({ "swarm_enabled": true }),
    );
    let (mut sockets, file) =
        (nodes.each_ref().map(Process::connect), File::create("bare").expect("it can be made"));
    let change = format!("POST /api/v1/sessions/{session}/costs?wait_ms=10000");
    let mut took = [const { vec![] }; 4];
    for nonce in 0..CERTIFICATES {
        ask(
            &mut sockets[0],
            &change,
            "",
            r#"{"delta_costs": {"indices": [7], "values": [0.001]}}"#,
        );
        let body =
            json!({ "session_id": session, "certificate": true, "nonce": nonce.to_string() })
                .to_string();
        for took in &mut took[..2] {
            let (waited, answer) =
                timed(clock, || ask(&mut sockets[0], "POST /api/v1/verify", "", &body));
            assert!(answer.contains(r#""signed":4"#), "{answer}");
            took.push(waited);
        }
        took[2].push(
            timed(clock, || sockets.each_mut().map(|socket| ask(socket, "GET /nothing", "", ""))).0,
        );
        took[3].push(
            timed(clock, || {
                file.write_all_at(&[1; 128], 0).and_then(|()| file.sync_data()).expect("written")
            })
            .0,
        );
    }
    println!("\n10,000 unknowns, until all four have signed; medians of {CERTIFICATES}");
    let names = [
        "a certificate of a new version",
        "another one of that version",
        "a bare request to each node in turn",
        "a bare sync of the disk",
    ];
    names.iter().zip(&took).for_each(|(name, took)| println!("{name:<36} {:>10.2?}", median(took)));
}
