//! Senders and listeners that go to any node, as behind a load balancer.

use std::io::{BufRead, BufReader, Lines, Write};
use std::net::{SocketAddr, TcpStream};
use std::sync::Mutex;
use std::sync::atomic::Ordering::SeqCst;
use std::sync::atomic::{AtomicBool, AtomicU64};

use serde_json::{Value, json};

use crate::http::access::code_of;
use crate::http::client::try_post_json;
use crate::http::keeping::ORDER;
use crate::http::swarm::account::{Account, Addition};
use crate::http::swarm::node::{named, pause};
use crate::support::Draws;

/// Numbers of frames in one life of a session.
const LIFE: u64 = 10_000_000_000;

/// Knows which nodes the test has ended. It knows of no other fault.
pub struct Balancer {
    addresses: Vec<SocketAddr>,
    /// How often each node was ended or started again: even while it lives.
    turns: Vec<AtomicU64>,
    /// Senders stop.
    pub is_closed: AtomicBool,
}

impl Balancer {
    pub fn before(addresses: Vec<SocketAddr>) -> Self {
        let turns = addresses.iter().map(|_| AtomicU64::new(0)).collect();
        Self { addresses, turns, is_closed: AtomicBool::new(false) }
    }

    /// Sends nobody to a node meanwhile. Its streams may end.
    pub fn without(&self, node: usize, meanwhile: impl FnOnce()) {
        self.turns[node].fetch_add(1, SeqCst);
        meanwhile();
        self.turns[node].fetch_add(1, SeqCst);
    }

    /// A node that lives, and a way to ask whether it has been ended since.
    fn choose(&self, draws: &mut Draws) -> (SocketAddr, impl Fn() -> bool + use<'_>) {
        pause();
        loop {
            let node = draws.below(self.addresses.len());
            let turn = self.turns[node].load(SeqCst);
            if turn.is_multiple_of(2) {
                return (self.addresses[node], move || self.turns[node].load(SeqCst) != turn);
            }
        }
    }
}

/// A session, and what its clients have noted.
#[derive(Default)]
pub struct Session {
    pub path: String,
    pub account: Mutex<Account>,
    pub heard: Mutex<Heard>,
}

#[derive(Default)]
pub struct Heard {
    pub streams: usize,
    pub frames: usize,
    pub restored: usize,
    pub gaps: usize,
}

pub struct Client<'a> {
    pub balancer: &'a Balancer,
    pub session: &'a Session,
    pub draws: Draws,
    /// The latest version of the system that it was told of.
    pub version: &'a AtomicU64,
}

enum Outcome {
    Kept,
    Unknown,
    Refused,
}

impl Client<'_> {
    /// Sends each update until it is called kept.
    pub fn send_named(mut self) {
        let mut sequence = 0;
        while !self.balancer.is_closed.load(SeqCst) {
            sequence += 1;
            let addition = self.draw();
            while !matches!(self.send(addition, named(sequence)), Outcome::Kept) {}
            self.session.account.lock().unwrap().kept.push(addition);
        }
    }

    /// Sends each update once.
    pub fn send_unnamed(mut self) {
        while !self.balancer.is_closed.load(SeqCst) {
            let addition = self.draw();
            let outcome = self.send(addition, json!({}));
            let mut account = self.session.account.lock().unwrap();
            match outcome {
                Outcome::Kept => account.kept.push(addition),
                Outcome::Unknown => account.unknown.push(addition),
                Outcome::Refused => account.refused += 1,
            }
        }
    }

    fn draw(&mut self) -> Addition {
        Addition { row: self.draws.below(ORDER), amount: 1 + self.draws.below(10_000) as i64 }
    }

    fn send(&mut self, Addition { row, amount }: Addition, mut update: Value) -> Outcome {
        update["delta_costs"] = json!({"indices": [row], "values": [amount]});
        let (address, was_ended) = self.balancer.choose(&mut self.draws);
        let path = format!("{}/costs", self.session.path);
        let Some(answer) = try_post_json(address, &path, &update.to_string()) else {
            assert!(was_ended(), "a node that lives has not answered {update}");
            return Outcome::Unknown;
        };
        if answer["durability"] == "durable" {
            self.version.store(answer["system_version"].as_u64().unwrap(), SeqCst);
            let is_duplicate = answer["status"] == "duplicate";
            self.session.account.lock().unwrap().duplicates += usize::from(is_duplicate);
            return Outcome::Kept;
        }
        assert_eq!(answer["status"], 503, "{answer}");
        if code_of(&answer) == "outcome-unknown" { Outcome::Unknown } else { Outcome::Refused }
    }

    /// Listens until the session is deleted. It goes to another node only when the test has ended its own.
    pub fn listen(mut self) {
        let mut numbers = Numbers::default();
        loop {
            let (address, was_ended) = self.balancer.choose(&mut self.draws);
            let path = format!("{}/stream?from_sequence={}", self.session.path, numbers.last + 1);
            let Some(lines) = stream(address, &path) else { continue };
            self.session.heard.lock().unwrap().streams += 1;
            let mut last = Value::Null;
            for frame in lines.map_while(|line| serde_json::from_str(&line.ok()?).ok()) {
                numbers.check(&frame);
                self.note(&frame);
                last = frame;
            }
            if last["reason"] == "deleted" {
                return;
            }
            assert!(was_ended(), "a stream at a node that lives has ended after {last}");
            assert!(last["type"] != "end" || last["reason"] == "draining", "{last}");
            // What was to explain missing frames may be lost with the connection.
            numbers = Numbers { last: numbers.last, ..Numbers::default() };
        }
    }

    fn note(&self, frame: &Value) {
        self.version.fetch_max(frame["system_version"].as_u64().unwrap_or(0), SeqCst);
        let mut heard = self.session.heard.lock().unwrap();
        heard.frames += 1;
        heard.restored += usize::from(frame["type"] == "restored");
        heard.gaps += usize::from(frame["type"] == "gap");
    }
}

/// Checks that no frame comes twice, and that none is missing without a word.
#[derive(Default)]
struct Numbers {
    last: u64,
    missing: u64,
    /// Frames were missing at the last `costs_accepted`. What replaces them comes before the next one.
    is_overdue: bool,
}

impl Numbers {
    fn check(&mut self, frame: &Value) {
        let (kind, number) = (frame["type"].as_str().unwrap(), frame["sequence"].as_u64().unwrap());
        let is_numbered = !["snapshot", "gap", "heartbeat", "end"].contains(&kind);
        assert!(number >= self.last + u64::from(is_numbered), "after {}: {frame}", self.last);
        self.missing += number.saturating_sub(self.last + 1);
        self.missing = match kind {
            "snapshot" | "gap" => 0,
            // After a drain, the first frame of the next life follows the last one.
            _ if number % LIFE == 1 => 0,
            _ => self.missing.saturating_sub(frame["skipped"].as_u64().unwrap_or(0)),
        };
        self.is_overdue &= self.missing > 0;
        if kind == "costs_accepted" {
            assert!(!self.is_overdue, "{} frames are missing before {frame}", self.missing);
            self.is_overdue = self.missing > 0;
        }
        self.last = number;
    }
}

/// The lines of a stream; none if the node is gone or says 503.
fn stream(address: SocketAddr, path: &str) -> Option<Lines<BufReader<TcpStream>>> {
    let mut socket = TcpStream::connect(address).ok()?;
    // HTTP/1.0 knows no chunks.
    socket.write_all(format!("GET {path} HTTP/1.0\r\nhost: {address}\r\n\r\n").as_bytes()).ok()?;
    let mut lines = BufReader::new(socket).lines();
    let status = lines.next()?.ok()?;
    lines.by_ref().map_while(Result::ok).find(String::is_empty)?;
    assert!(status.contains("200") || status.contains("503"), "{status}: {:?}", lines.next());
    status.contains("200").then_some(lines)
}
