//! What it costs to ask a node that does not have the session, beside asking its owner. The two take turns, and the
//! medians of five pairs count. `redis-server` has to be installed.
//!
//! ```text
//! cargo bench --bench relay
//! ```

mod harness;

use std::io::{Read, Write};
use std::net::TcpListener;
use std::process::Command;
use std::time::Duration;

use serde_json::json;
use weir::protocol::request_text::json_request;
use weir::runtime::clock::Clock;
use weir_solver::advanced::LinearSystem;
use weir_solver::gallery;

use harness::http::{Storm, exchange, norm_infinity, open_session, send_storm};
use harness::process::{Process, ask};
use harness::{median, timed};

const PAIRS: usize = 5;
const SINGLE_UPDATES: usize = 5_000;
const STORM_UPDATES: usize = 300_000;
const ITERATIONS: usize = 200_000;
const DRAINED_SESSIONS: usize = 20;
const UPDATE: &str = r#"{"delta_costs": {"indices": [7], "values": [0.001]}}"#;

/// What one turn has done: so many things, each in this time.
struct Turn {
    count: usize,
    each: Duration,
}

fn main() {
    if harness::arguments() == ["echo"] {
        return echo();
    }
    let (clock, redis) = (Clock::system(), Process::redis());
    let store = format!("redis://{}", redis.address);
    // A node without room has the other one open its sessions.
    let nodes =
        ["1000", "0"].map(|room| Process::weir(&["--store", &store, "--max-sessions", room]));
    let (small, grid) =
        (gallery::poisson_2d(10, 1).expect("it is a system"), harness::systems::system("e"));
    println!(
        "{:<26} {:>11} {:>11} {:>6}   processor time of both nodes",
        "", "owner", "wrong node", "ratio"
    );
    compare("one update", &nodes, |node| one_by_one(&clock, node, &small));
    println!("{:<26} {:>11.2?}", "a bare echo", bare_echo(&clock));
    compare("each update of a storm", &nodes, |node| storm(&clock, node, &grid));
    compare("each frame of a stream", &nodes, |node| frames(&clock, node));
    drop(nodes);
    for sessions in [1, DRAINED_SESSIONS] {
        let took: Vec<_> = (0..PAIRS).map(|_| drain(&clock, &grid, sessions)).collect();
        println!(
            "from SIGTERM until each of {sessions} sessions has taken an update elsewhere: {:.1?}",
            median(&took)
        );
    }
    println!("{:<26} {:>11.2?}", "a bare echo", bare_echo(&clock));
}

fn compare(what: &str, nodes: &[Process; 2], turn: impl Fn(&Process) -> Turn) {
    let worked = || nodes.iter().map(Process::worked).sum::<Duration>();
    let (mut took, mut work) = ([vec![], vec![]], [vec![], vec![]]);
    for at in (0..PAIRS).flat_map(|pair| [pair % 2, 1 - pair % 2]) {
        let before = worked();
        let Turn { count, each } = turn(&nodes[at]);
        took[at].push(each);
        work[at].push(worked().saturating_sub(before) / count as u32);
    }
    let [took, work] = [took, work].map(|turns| {
        let [owner, other] = turns.map(|turns| median(&turns));
        format!("{owner:>11.2?} {other:>11.2?} {:>6.2}", other.div_duration_f64(owner))
    });
    println!("{what:<26} {took} {work}");
}

fn one_by_one(clock: &Clock, node: &Process, system: &LinearSystem) -> Turn {
    let line = format!("POST /api/v1/sessions/{}/costs", open_session(node.address, system));
    let mut socket = node.connect();
    let mut update = || assert!(ask(&mut socket, &line, "", UPDATE).contains("accepted"));
    let took: Vec<_> = (0..SINGLE_UPDATES).map(|_| timed(clock, &mut update).0).collect();
    Turn { count: SINGLE_UPDATES, each: median(&took) }
}

fn storm(clock: &Clock, node: &Process, system: &LinearSystem) -> Turn {
    let (order, scale) = (system.order(), norm_infinity(system.rhs()));
    let storm = Storm { order, scale, rate: None, lines: STORM_UPDATES };
    let sent = send_storm(clock, node.address, &open_session(node.address, system), &storm);
    assert_eq!(sent.acknowledged.accepted, STORM_UPDATES as u64, "{}", sent.acknowledged.last);
    Turn { count: STORM_UPDATES, each: sent.took / STORM_UPDATES as u32 }
}

/// A solve that announces each of its very short iterations. Only the frames that arrive are counted.
fn frames(clock: &Clock, node: &Process) -> Turn {
    let options = json!({
        "max_iterations": ITERATIONS, "update_every": 1, "x_partial_max": 4, "tolerance": 1e-14, "damping": 0.002,
        "verification_enabled": false,
    });
    let body =
        json_request(&gallery::poisson_2d(10, 1).expect("it is a system"), "jacobi", &options);
    let (took, answer) =
        timed(clock, || exchange(node.address, "POST /api/v1/solve-stream", &body));
    assert!(answer.contains(r#""reason":"max_iterations""#), "it has ended early");
    let count = answer.matches("\"sequence\"").count();
    Turn { count, each: took / count as u32 }
}

fn drain(clock: &Clock, system: &LinearSystem, sessions: usize) -> Duration {
    let redis = Process::redis();
    let store = format!("redis://{}", redis.address);
    let [owner, other] = [(); 2].map(|()| Process::weir(&["--store", &store]));
    let sessions: Vec<_> = (0..sessions).map(|_| open_session(owner.address, system)).collect();
    let mut socket = other.connect();
    // Answered when the node has been there for a lease, and may take sessions over.
    ask(&mut socket, "GET /api/v1/sessions/00000000-0000-4000-8000-000000000000", "", "");
    let moved = || {
        owner.terminate();
        for session in sessions {
            let line = format!("POST /api/v1/sessions/{session}/costs");
            // The versions of a second life begin at 10¹⁰.
            while !ask(&mut socket, &line, "", UPDATE).contains(":10000000001") {}
        }
    };
    timed(clock, moved).0
}

/// The median time in which another process sends back as many bytes as an update has.
fn bare_echo(clock: &Clock) -> Duration {
    let echo = Process::of(Command::new(std::env::current_exe().expect("it runs")).arg("echo"));
    let (mut socket, mut bytes) = (echo.connect(), [0; 200]);
    let mut once = || {
        socket.write_all(&bytes).and_then(|()| socket.read_exact(&mut bytes)).expect("it answers")
    };
    median(&(0..SINGLE_UPDATES).map(|_| timed(clock, &mut once).0).collect::<Vec<_>>())
}

fn echo() {
    let listener = TcpListener::bind("127.0.0.1:0").expect("there is a free port");
    println!("{}", listener.local_addr().expect("it is bound"));
    let (socket, _) = listener.accept().expect("the bench connects");
    socket.set_nodelay(true).expect("it is open");
    // It ends with the bench.
    let _ = std::io::copy(&mut &socket, &mut &socket);
}
