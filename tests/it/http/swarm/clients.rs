//! Senders and listeners that go to any node, as behind a load balancer.

use std::io::{BufRead, BufReader, Lines, Write};
use std::net::{SocketAddr, TcpStream};
use std::sync::Mutex;
use std::sync::atomic::Ordering::SeqCst;
use std::sync::atomic::{AtomicBool, AtomicU64};

use serde_json::{Value, json};

use crate::http::access::problem_code;
use crate::http::client::try_post_json;
use crate::http::persistence::ORDER;
use crate::http::swarm::node::{idempotency_key, pause};
use crate::http::swarm::outcomes::{Addition, Outcomes};
use crate::support::TestRng;

/// Numbers of frames in one life of a session.
const NUMBERS_PER_EPOCH: u64 = 10_000_000_000;

/// Knows which nodes the test has ended. It knows of no other fault.
pub struct LoadBalancer {
    addresses: Vec<SocketAddr>,
    /// How often each node was ended or started again: even while it lives.
    generations: Vec<AtomicU64>,
    /// Senders stop.
    pub is_closed: AtomicBool,
}

impl LoadBalancer {
    pub fn new(addresses: Vec<SocketAddr>) -> Self {
        let generations = addresses.iter().map(|_| AtomicU64::new(0)).collect();
        Self { addresses, generations, is_closed: AtomicBool::new(false) }
    }

    /// Sends nobody to a node meanwhile. Its streams may end.
    pub fn with_node_down(&self, node: usize, action: impl FnOnce()) {
        self.generations[node].fetch_add(1, SeqCst);
        action();
        self.generations[node].fetch_add(1, SeqCst);
    }

    /// A node that lives, and a way to ask whether it has been ended since.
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

/// A session, and what its clients have noted.
#[derive(Default)]
pub struct Session {
    pub path: String,
    pub outcomes: Mutex<Outcomes>,
    pub stream_stats: Mutex<StreamStats>,
}

#[derive(Default)]
pub struct StreamStats {
    pub streams: usize,
    pub frames: usize,
    pub restored: usize,
    pub gaps: usize,
}

pub struct Client<'a> {
    pub balancer: &'a LoadBalancer,
    pub session: &'a Session,
    pub rng: TestRng,
    /// The latest version of the system that it was told of.
    pub version: &'a AtomicU64,
}

enum Outcome {
    Durable,
    Unknown,
    Rejected,
}

impl Client<'_> {
    /// Sends each update until it is called kept.
    pub fn send_keyed(mut self) {
        let mut sequence = 0;
        while !self.balancer.is_closed.load(SeqCst) {
            sequence += 1;
            let addition = self.random_addition();
            while !matches!(self.send(addition, idempotency_key(sequence)), Outcome::Durable) {}
            self.session.outcomes.lock().unwrap().durable.push(addition);
        }
    }

    /// Sends each update once.
    pub fn send_unkeyed(mut self) {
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
            assert!(was_stopped(), "a node that lives has not answered {update}");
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

    /// Listens until the session is deleted. It goes to another node only when the test has ended its own.
    pub fn subscribe(mut self) {
        let mut checker = SequenceChecker::default();
        loop {
            let (address, was_stopped) = self.balancer.choose(&mut self.rng);
            let path = format!("{}/stream?from_sequence={}", self.session.path, checker.last + 1);
            let Some(lines) = open_stream(address, &path) else { continue };
            self.session.stream_stats.lock().unwrap().streams += 1;
            let mut last = Value::Null;
            for frame in lines.map_while(|line| serde_json::from_str(&line.ok()?).ok()) {
                checker.check(&frame);
                self.record_frame(&frame);
                last = frame;
            }
            if last["reason"] == "deleted" {
                return;
            }
            assert!(was_stopped(), "a stream at a node that lives has ended after {last}");
            assert!(last["type"] != "end" || last["reason"] == "draining", "{last}");
            // What was to explain missing frames may be lost with the connection.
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

/// Checks that no frame comes twice, and that none is missing without a word.
#[derive(Default)]
struct SequenceChecker {
    last: u64,
    missing: u64,
    /// Frames were missing at the last `costs_accepted`. What replaces them comes before the next one.
    is_overdue: bool,
}

impl SequenceChecker {
    fn check(&mut self, frame: &Value) {
        let (kind, sequence) =
            (frame["type"].as_str().unwrap(), frame["sequence"].as_u64().unwrap());
        let is_numbered = !["snapshot", "gap", "heartbeat", "end"].contains(&kind);
        assert!(sequence >= self.last + u64::from(is_numbered), "after {}: {frame}", self.last);
        self.missing += sequence.saturating_sub(self.last + 1);
        self.missing = match kind {
            "snapshot" | "gap" => 0,
            // After a drain, the first frame of the next life follows the last one.
            _ if sequence % NUMBERS_PER_EPOCH == 1 => 0,
            _ => self.missing.saturating_sub(frame["skipped"].as_u64().unwrap_or(0)),
        };
        self.is_overdue &= self.missing > 0;
        if kind == "costs_accepted" {
            assert!(!self.is_overdue, "{} frames are missing before {frame}", self.missing);
            self.is_overdue = self.missing > 0;
        }
        self.last = sequence;
    }
}

/// The lines of a stream; none if the node is gone or says 503.
fn open_stream(address: SocketAddr, path: &str) -> Option<Lines<BufReader<TcpStream>>> {
    let mut socket = TcpStream::connect(address).ok()?;
    // HTTP/1.0 knows no chunks.
    socket.write_all(format!("GET {path} HTTP/1.0\r\nhost: {address}\r\n\r\n").as_bytes()).ok()?;
    let mut lines = BufReader::new(socket).lines();
    let status = lines.next()?.ok()?;
    lines.by_ref().map_while(Result::ok).find(String::is_empty)?;
    assert!(status.contains("200") || status.contains("503"), "{status}: {:?}", lines.next());
    status.contains("200").then_some(lines)
}
