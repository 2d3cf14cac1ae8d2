//! Senders and subscribers that connect to random nodes, as if behind a load balancer.

use std::io::{BufRead, BufReader, Lines, Write};
use std::net::{SocketAddr, TcpStream};
use std::sync::Mutex;
use std::sync::atomic::Ordering::SeqCst;
use std::sync::atomic::{AtomicBool, AtomicU64};

use serde_json::{Value, json};

use crate::http::swarm::node::{NUMBERS_PER_EPOCH, idempotency_key};
use crate::http::swarm::outcomes::{Addition, Outcomes};
use crate::support::TestRng;
use crate::support::http::access::problem_code;
use crate::support::http::client::try_post_json;
use crate::support::http::persistence::ORDER;
use crate::support::wait::pause;

/// Picks a random running node. It knows which nodes the test has stopped, but not about any other
/// fault.
pub(crate) struct LoadBalancer {
    addresses: Vec<SocketAddr>,
    /// Number of stops plus restarts of each node. The count is even while the node is running.
    generations: Vec<AtomicU64>,
    /// Whether senders should stop.
    pub is_closed: AtomicBool,
}

impl LoadBalancer {
    pub(crate) fn new(addresses: Vec<SocketAddr>) -> Self {
        let generations = addresses.iter().map(|_| AtomicU64::new(0)).collect();
        Self { addresses, generations, is_closed: AtomicBool::new(false) }
    }

    /// Runs `action` with `node` out of rotation. Streams from that node are allowed to end.
    pub(crate) fn with_node_down(&self, node: usize, action: impl FnOnce()) {
        self.generations[node].fetch_add(1, SeqCst);
        action();
        self.generations[node].fetch_add(1, SeqCst);
    }

    /// Returns the address of a running node, and a function that reports whether the node has been
    /// stopped since.
    fn choose(&self, rng: &mut TestRng) -> (SocketAddr, impl Fn() -> bool + use<'_>) {
        pause();
        loop {
            let node = rng.below(self.addresses.len());
            let generation = self.generations[node].load(SeqCst);
            if generation.is_multiple_of(2) {
                return (self.addresses[node], move || {
                    self.generations[node].load(SeqCst) != generation
                });
            }
        }
    }
}

/// A session's path, and the results that its clients have recorded.
#[derive(Default)]
pub(crate) struct Session {
    pub path: String,
    pub outcomes: Mutex<Outcomes>,
    pub stream_stats: Mutex<StreamStats>,
}

#[derive(Default)]
pub(crate) struct StreamStats {
    pub streams: usize,
    pub frames: usize,
    pub restored: usize,
    pub gaps: usize,
}

/// A sender or subscriber of one session.
pub(crate) struct Client<'a> {
    pub balancer: &'a LoadBalancer,
    pub session: &'a Session,
    pub rng: TestRng,
    /// The latest system version reported to this client.
    pub version: &'a AtomicU64,
}

enum Outcome {
    Durable,
    Unknown,
    Rejected,
}

impl Client<'_> {
    /// Sends updates with idempotency keys, retrying each until it is acknowledged as durable.
    pub(crate) fn send_keyed(mut self) {
        let mut sequence = 0;
        while !self.balancer.is_closed.load(SeqCst) {
            sequence += 1;
            let addition = self.random_addition();
            while !matches!(self.send(addition, idempotency_key(sequence)), Outcome::Durable) {}
            self.session.outcomes.lock().unwrap().durable.push(addition);
        }
    }

    /// Sends updates without idempotency keys, and never retries.
    pub(crate) fn send_unkeyed(mut self) {
        while !self.balancer.is_closed.load(SeqCst) {
            let addition = self.random_addition();
            let outcome = self.send(addition, json!({}));
            let mut outcomes = self.session.outcomes.lock().unwrap();
            match outcome {
                Outcome::Durable => outcomes.durable.push(addition),
                Outcome::Unknown => outcomes.unknown.push(addition),
                Outcome::Rejected => outcomes.rejected += 1,
            }
        }
    }

    fn random_addition(&mut self) -> Addition {
        Addition { row: self.rng.below(ORDER), amount: 1 + self.rng.below(10_000) as i64 }
    }

    fn send(&mut self, Addition { row, amount }: Addition, mut update: Value) -> Outcome {
        update["delta_costs"] = json!({"indices": [row], "values": [amount]});
        let (address, was_stopped) = self.balancer.choose(&mut self.rng);
        let path = format!("{}/costs", self.session.path);
        let Some(response) = try_post_json(address, &path, &update.to_string()) else {
            assert!(was_stopped(), "a running node did not respond to {update}");
            return Outcome::Unknown;
        };
        if response["durability"] == "durable" {
            self.version.store(response["system_version"].as_u64().unwrap(), SeqCst);
            let is_duplicate = response["status"] == "duplicate";
            self.session.outcomes.lock().unwrap().duplicates += usize::from(is_duplicate);
            return Outcome::Durable;
        }
        assert_eq!(response["status"], 503, "{response}");
        if problem_code(&response) == "outcome-unknown" {
            Outcome::Unknown
        } else {
            Outcome::Rejected
        }
    }

    /// Reads the stream until the session is deleted. Switches nodes only if the test has stopped
    /// the current node.
    pub(crate) fn subscribe(mut self) {
        let mut checker = SequenceChecker::default();
        loop {
            let (address, was_stopped) = self.balancer.choose(&mut self.rng);
            let path = format!("{}/stream?from_sequence={}", self.session.path, checker.last + 1);
            let Some(lines) = open_stream(address, &path) else { continue };
            self.session.stream_stats.lock().unwrap().streams += 1;

            let mut last_frame = Value::Null;
            for frame in lines.map_while(|line| serde_json::from_str(&line.ok()?).ok()) {
                checker.check(&frame);
                self.record_frame(&frame);
                last_frame = frame;
            }

            if last_frame["reason"] == "deleted" {
                return;
            }
            assert!(was_stopped(), "the stream from a running node ended after {last_frame}");
            assert!(
                last_frame["type"] != "end" || last_frame["reason"] == "draining",
                "{last_frame}"
            );
            // The frame that accounts for skipped frames may have been lost with the connection.
            checker = SequenceChecker { last: checker.last, ..SequenceChecker::default() };
        }
    }

    fn record_frame(&self, frame: &Value) {
        self.version.fetch_max(frame["system_version"].as_u64().unwrap_or(0), SeqCst);
        let mut stream_stats = self.session.stream_stats.lock().unwrap();
        stream_stats.frames += 1;
        stream_stats.restored += usize::from(frame["type"] == "restored");
        stream_stats.gaps += usize::from(frame["type"] == "gap");
    }
}

/// Checks that no frame is delivered twice, and that every missing frame is accounted for.
#[derive(Default)]
struct SequenceChecker {
    /// The sequence number of the previous frame.
    last: u64,
    /// The number of frames that were left out, and that no later frame has accounted for.
    missing: u64,
    /// Whether frames were missing at the last `costs_accepted`. The frame that replaces them must
    /// arrive before the next `costs_accepted`.
    is_overdue: bool,
}

impl SequenceChecker {
    fn check(&mut self, frame: &Value) {
        let kind = frame["type"].as_str().unwrap();
        let sequence = frame["sequence"].as_u64().unwrap();
        // These frames take no sequence number of their own, so they may repeat the last one.
        let is_numbered = !["snapshot", "gap", "heartbeat", "end"].contains(&kind);
        assert!(sequence >= self.last + u64::from(is_numbered), "after {}: {frame}", self.last);

        self.missing += sequence.saturating_sub(self.last + 1);
        self.missing = match kind {
            "snapshot" | "gap" => 0,
            // After a drain, the stream continues directly with the first frame of the next epoch.
            "session_opened" if sequence / NUMBERS_PER_EPOCH > self.last / NUMBERS_PER_EPOCH => 0,
            _ => self.missing.saturating_sub(frame["skipped"].as_u64().unwrap_or(0)),
        };

        if self.missing == 0 {
            self.is_overdue = false;
        }
        if kind == "costs_accepted" {
            assert!(!self.is_overdue, "missing frames: {}, before {frame}", self.missing);
            self.is_overdue = self.missing > 0;
        }
        self.last = sequence;
    }
}

/// Opens a stream and returns its lines, or `None` if the node is down or responds with 503.
fn open_stream(address: SocketAddr, path: &str) -> Option<Lines<BufReader<TcpStream>>> {
    let mut socket = TcpStream::connect(address).ok()?;
    // HTTP/1.0 avoids chunked encoding.
    socket.write_all(format!("GET {path} HTTP/1.0\r\nhost: {address}\r\n\r\n").as_bytes()).ok()?;
    let mut lines = BufReader::new(socket).lines();
    let status = lines.next()?.ok()?;
    lines.by_ref().map_while(Result::ok).find(String::is_empty)?;
    assert!(status.contains("200") || status.contains("503"), "{status}: {:?}", lines.next());
    status.contains("200").then_some(lines)
}
