//! Sessions under drawn changes, kills, restarts and bytes that mean nothing, in a house that is too small for them,
//! while their client keeps its own account of `A` and `b`.
//!
//! `SIEGE_SEEDS=1..1000 cargo nextest run siege` plays as many seeds as one likes; with `--success-output final` it
//! tells how much of everything there was.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::time::Duration;

use serde_json::{Value, json};
use weir::runtime::clock::Clock;

use crate::http::client::{get, post_json, request, try_post_json};
use crate::http::process::Process;
use crate::http::siege::limit_files;
use crate::support::{Dense, Draws, dense_solution};
use crate::sweep::sample_or_full;

const ORDER: usize = 5;
const STEPS: usize = 60;
const SESSIONS: usize = 4;
/// Nobody waits longer for a session to come back.
const PATIENCE: Duration = Duration::from_secs(20);

/// A session as its client knows it.
struct Account {
    /// Its address.
    session: String,
    matrix: Dense,
    rhs: Vec<f64>,
    /// Changes sent, which number them.
    sent: u64,
}

/// A change as it is sent, and what comes of it: the system with it, or the status that refuses it.
struct Drawn {
    text: Value,
    outcome: Result<(Dense, Vec<f64>), u64>,
}

/// What happens while a change is sent.
#[derive(Clone, Copy, PartialEq)]
enum Trouble {
    None,
    /// The server is killed.
    Kill,
    /// It is told to stop.
    Stop,
    /// No file may grow.
    FullDisk,
}

struct Siege {
    draws: Draws,
    store: PathBuf,
    server: Process,
    accounts: Vec<Account>,
    clock: Clock,
    /// Since when a session may have to be kept again.
    disk_was_full: bool,
    /// How much of everything there was.
    counts: Counts,
}

type Counts = BTreeMap<&'static str, u64>;

/// Of every size that a system may hold, and larger.
fn draw_value(draws: &mut Draws) -> f64 {
    match draws.below(16) {
        0 | 1 => 0.0,
        2 => 1e-200,
        3 => 1e30,
        4 => -1e30,
        5 => 1e31,
        _ => draws.eighths() * [-1.0, 1.0][draws.below(2)],
    }
}

impl Account {
    fn open(address: SocketAddr, draws: &mut Draws) -> Option<Self> {
        let mut matrix = vec![vec![0.0; ORDER]; ORDER];
        for (row, entries) in matrix.iter_mut().enumerate() {
            entries[(row + 1) % ORDER] = draws.number();
            entries[row] = 2.0 + draws.eighths();
        }
        let rhs: Vec<f64> = (0..ORDER).map(|_| draws.eighths()).collect();
        let system = json!({"matrix": matrix, "vector": rhs, "options": {"live": true}});
        let opened = post_json(address, "/api/v1/sessions", &system.to_string());
        match opened.status {
            201 => {
                Some(Self { session: opened.header("location")?.to_owned(), matrix, rhs, sent: 0 })
            }
            // Nobody rests yet.
            503 | 429 => None,
            status => panic!("{status} to a new session"),
        }
    }

    /// One to three edits of different places.
    fn draw(&self, draws: &mut Draws) -> Drawn {
        let (mut matrix, mut rhs) = (self.matrix.clone(), self.rhs.clone());
        let (mut entries, mut settings, mut rows, mut values) = (vec![], vec![], vec![], vec![]);
        let (mut stale, mut too_large) = (0, 0);
        let places: BTreeSet<usize> =
            (0..1 + draws.below(3)).map(|_| draws.below(ORDER * (ORDER + 1))).collect();
        for place in places {
            let (row, col) = (place % ORDER, place / ORDER);
            let new = draw_value(draws);
            let held = if col == ORDER { &mut rhs[row] } else { &mut matrix[row][col] };
            if col == ORDER && draws.below(2) == 0 {
                *held += new;
                too_large += usize::from(held.abs() > 1e30);
                rows.push(row);
                values.push(new);
                continue;
            }
            let old = match draws.below(8) {
                0 => Some(*held),
                1 => Some(if *held == 7.5 { 1.5 } else { 7.5 }),
                _ => None,
            };
            match old {
                Some(old) if old != *held => stale += 1,
                _ => too_large += usize::from(new.abs() > 1e30),
            }
            *held = new;
            match col {
                ORDER => settings.push(json!({"index": row, "new_value": new, "old_value": old})),
                _ => entries
                    .push(json!({"row": row, "col": col, "new_value": new, "old_value": old})),
            }
        }
        let text = json!({
            "delta_costs": {"indices": rows, "values": values},
            "rhs_updates": settings,
            "matrix_updates": entries,
        });
        let outcome = match (stale, too_large) {
            (0, 0) => Ok((matrix, rhs)),
            (_, 0) => Err(409),
            _ => Err(422),
        };
        Drawn { text, outcome }
    }

    /// Sets everything to what it is, if that is what it was: refused unless the account is right.
    fn audit(&self) -> Drawn {
        self.replacement(&self.matrix, &self.rhs)
    }

    fn replacement(&self, matrix: &Dense, rhs: &[f64]) -> Drawn {
        let changes = matrix.iter().flatten().zip(self.matrix.iter().flatten()).enumerate();
        let entries = changes.map(|(at, (new, old))| {
            json!({"row": at / ORDER, "col": at % ORDER, "new_value": new, "old_value": old})
        });
        let entries: Vec<Value> = entries.collect();
        let settings = rhs.iter().zip(&self.rhs).enumerate();
        let settings = settings
            .map(|(row, (new, old))| json!({"index": row, "new_value": new, "old_value": old}));
        let settings: Vec<Value> = settings.collect();
        let text = json!({"rhs_updates": settings, "matrix_updates": entries});
        Drawn { text, outcome: Ok((matrix.clone(), rhs.to_vec())) }
    }
}

/// A house that is too small for all sessions.
fn start(store: &Path) -> Process {
    let store = store.to_str().unwrap();
    let [room, rest] = [["--max-sessions", "2"], ["--evictable-after", "100ms"]];
    let keeping = ["--store", store, "--durability", "sync"];
    Process::start(&[&keeping[..], &room, &rest].concat())
}

impl Siege {
    fn begin(seed: u64, store: PathBuf) -> Self {
        let mut siege = Self {
            draws: Draws::seeded(seed),
            server: start(&store),
            store,
            accounts: vec![],
            clock: Clock::system(),
            disk_was_full: false,
            counts: Counts::new(),
        };
        siege.open_missing();
        siege
    }

    fn count(&mut self, what: &'static str) {
        *self.counts.entry(what).or_default() += 1;
    }

    fn restart(&mut self) {
        self.server = start(&self.store);
    }

    fn kill_or_not(&mut self) {
        if self.draws.below(2) == 0 {
            self.server.kill();
            self.restart();
        }
    }

    fn open_missing(&mut self) {
        while self.accounts.len() < SESSIONS {
            self.accounts.extend(Account::open(self.server.address, &mut self.draws));
        }
    }

    /// Sends a change until it is answered, whatever happens to the server meanwhile, and checks what comes of it.
    fn send(&mut self, at: usize, drawn: Drawn, trouble: Trouble) {
        let Drawn { mut text, outcome } = drawn;
        self.count(match (&outcome, trouble) {
            (Err(_), _) => "refused changes",
            (Ok(_), Trouble::None) => "changes",
            (Ok(_), Trouble::Kill) => "changes during a kill",
            (Ok(_), Trouble::Stop) => "changes during a stop",
            (Ok(_), Trouble::FullDisk) => "changes on a full disk",
        });
        let account = &mut self.accounts[at];
        account.sent += 1;
        text["source_node"] = "client".into();
        text["sequence"] = account.sent.into();
        let (path, text) = (format!("{}/costs", account.session), text.to_string());
        let begun = self.clock.now();
        let mut answer = match trouble {
            Trouble::None => None,
            Trouble::Kill | Trouble::Stop => {
                self.send_and_end(&path, &text, trouble == Trouble::Kill)
            }
            Trouble::FullDisk => {
                limit_files(&self.server, "0");
                let answer = try_post_json(self.server.address, &path, &text);
                limit_files(&self.server, "unlimited");
                answer
            }
        };
        // A name counts once: it may have counted although its answer was lost, or while there was no room to keep it.
        let mut may_have_counted = trouble != Trouble::None && answer.is_none();
        self.disk_was_full |= trouble == Trouble::FullDisk;
        let answer = loop {
            match answer.take().or_else(|| try_post_json(self.server.address, &path, &text)) {
                // All places are taken, and nobody rests yet.
                Some(answer) if answer["status"] == 503 || answer["status"] == 429 => {}
                Some(answer) if self.disk_was_full && answer["durability"] == "not_durable" => {
                    may_have_counted = true;
                }
                Some(answer) => break answer,
                None => {}
            }
            assert!(self.clock.now().since(begun) < PATIENCE, "no answer to {text}");
        };
        let account = &mut self.accounts[at];
        match outcome {
            Ok((matrix, rhs)) => {
                let status = answer["status"].as_str().unwrap_or_default();
                let is_counted = status == "accepted" || status == "duplicate" && may_have_counted;
                assert!(is_counted, "{answer} to {text}");
                assert_eq!(answer["durability"], "durable", "{answer}");
                (account.matrix, account.rhs) = (matrix, rhs);
            }
            Err(status) => assert_eq!(answer["status"], status, "{answer} to {text}"),
        }
    }

    #[allow(clippy::disallowed_methods, reason = "the moment of the kill is what is drawn")]
    fn send_and_end(&mut self, path: &str, text: &str, is_killed: bool) -> Option<Value> {
        let (address, delay) = (self.server.address, self.draws.below(4_000) as u64);
        let server = &mut self.server;
        let answer = std::thread::scope(|scope| {
            let sent = scope.spawn(move || try_post_json(address, path, text));
            std::thread::sleep(Duration::from_micros(delay));
            match is_killed {
                true => server.kill(),
                false => {
                    server.signal("-TERM");
                    assert!(server.wait().unwrap().success());
                }
            }
            sent.join().unwrap()
        });
        self.restart();
        answer
    }

    fn step(&mut self) {
        let at = self.draws.below(self.accounts.len());
        match self.draws.below(20) {
            0..=3 => {
                let drawn = self.accounts[at].draw(&mut self.draws);
                const TROUBLES: [Trouble; 3] = [Trouble::Kill, Trouble::Stop, Trouble::FullDisk];
                let trouble = TROUBLES[self.draws.below(TROUBLES.len())];
                self.send(at, drawn, trouble);
            }
            4 => {
                self.count("deletions");
                let session = self.accounts.swap_remove(at).session;
                let deletion = format!("DELETE {session}");
                let delete = || request(self.server.address, &deletion, &[], b"").status;
                // What was answered holds, whatever comes next.
                match delete() {
                    204 => {}
                    503 if self.disk_was_full => while !matches!(delete(), 204 | 404) {},
                    status => panic!("{status} to a deletion"),
                }
                self.kill_or_not();
                assert_eq!(get(self.server.address, &session).status, 404);
                self.open_missing();
                self.kill_or_not();
            }
            5 => self.damage(at),
            6..=8 => self.send(at, self.accounts[at].audit(), Trouble::None),
            9..=11 => (0..10).for_each(|_| self.send_nonsense()),
            _ => {
                let drawn = self.accounts[at].draw(&mut self.draws);
                self.send(at, drawn, Trouble::None);
            }
        }
    }

    /// One bit of a session's file is another when the server comes back: that session is gone, and the server says so.
    fn damage(&mut self, at: usize) {
        self.count("damaged files");
        self.server.kill();
        let session = self.accounts.swap_remove(at).session;
        let file = self.store.join(session.rsplit('/').next().unwrap());
        let mut bytes = std::fs::read(&file).unwrap();
        let place = self.draws.below(bytes.len());
        bytes[place] ^= 1 << self.draws.below(8);
        std::fs::write(&file, bytes).unwrap();
        self.restart();
        let health = get(self.server.address, "/api/v1/health").json();
        assert_eq!(health["node"]["store"]["unreadable_sessions"], 1, "{health}");
        assert_eq!(get(self.server.address, &session).status, 404);
        std::fs::remove_file(file).unwrap();
        self.open_missing();
    }

    /// Requests with bytes that were altered, left out or repeated: refused, and nobody else is disturbed.
    fn send_nonsense(&mut self) {
        self.count("altered requests");
        const REQUESTS: [&[u8]; 5] = [
            b"POST /api/v1/solve-stream HTTP/1.1\r\nhost: localhost\r\ncontent-type: application/json\r\n\
             content-length: 46\r\n\r\n{\"matrix\": [[4, 1], [1, 3]], \"vector\": [1, 2]}",
            b"POST /api/v1/swarm/costs HTTP/1.1\r\nhost: localhost\r\ncontent-type: application/x-ndjson\r\n\
             transfer-encoding: chunked\r\n\r\n31\r\n{\"delta_costs\": {\"indices\": [0], \"values\": [1]}}\n\r\n0\r\n\r\n",
            b"POST /api/v1/verify HTTP/1.1\r\nhost: localhost\r\ncontent-type: application/json\r\n\
             content-length: 59\r\n\r\n{\"matrix\": [[4, 1], [1, 3]], \"vector\": [1, 2], \"x\": [0, 1]}",
            // A whole frame of text, masked with zeros.
            b"GET /ws/solver HTTP/1.1\r\nhost: localhost\r\nconnection: upgrade\r\nupgrade: websocket\r\n\
              sec-websocket-version: 13\r\nsec-websocket-key: dGhlIHNhbXBsZSBub25jZQ==\r\n\r\n\
              \x81\xc7\0\0\0\0{\"type\": \"solve_request\", \"matrix\": [[4, 1], [1, 3]], \"vector\": [1, 2]}",
            b"GET /api/v1/status/00000000-0000-4000-8000-000000000000?x=%zz HTTP/1.1\r\nhost: localhost\r\n\r\n",
        ];
        let draws = &mut self.draws;
        let mut bytes = REQUESTS[draws.below(REQUESTS.len())].to_vec();
        for _ in 0..1 + draws.below(6) {
            let from = draws.below(bytes.len());
            let to = bytes.len().min(from + 1 + draws.below(8));
            match draws.below(4) {
                0 => bytes[from] = draws.below(256) as u8,
                1 => bytes[from] ^= 1 << draws.below(8),
                2 if bytes.len() > 20 => drop(bytes.drain(from..to)),
                _ => {
                    let again = bytes[from..to].to_vec();
                    bytes.splice(from..from, again);
                }
            }
        }
        let mut socket = TcpStream::connect(self.server.address).unwrap();
        // Whether it waits for more is its affair.
        socket.set_read_timeout(Some(Duration::from_millis(20))).unwrap();
        let _ = socket.write_all(&bytes);
        let mut answer = [0; 4_096];
        let read = socket.read(&mut answer).unwrap_or(0);
        let head = String::from_utf8_lossy(&answer[..read]);
        let status = head.split(' ').nth(1).unwrap_or_default();
        let is_fault = status.starts_with('5') && !["501", "503", "505"].contains(&status);
        assert!(!is_fault, "{head} to {}", bytes.escape_ascii());
        assert_eq!(get(self.server.address, "/api/v1/health").status, 200);
    }

    /// Makes every system one that can be solved, and compares what is found.
    fn end(mut self) -> Counts {
        for at in 0..self.accounts.len() {
            let matrix: Dense = (0..ORDER)
                .map(|row| (0..ORDER).map(|col| if row == col { 9.0 } else { 0.5 }).collect())
                .collect();
            let rhs: Vec<f64> = (0..ORDER).map(|row| 1.0 + row as f64).collect();
            let drawn = self.accounts[at].replacement(&matrix, &rhs);
            self.send(at, drawn, Trouble::None);
            let path = format!("{}/solution?settled=1", self.accounts[at].session);
            let begun = self.clock.now();
            let found = loop {
                let answer = get(self.server.address, &path).json();
                if answer["settled"] == true {
                    break answer;
                }
                assert!(self.clock.now().since(begun) < PATIENCE, "never solved: {answer}");
            };
            let expected = dense_solution(&matrix, &rhs).unwrap();
            for (found, expected) in found["x"].as_array().unwrap().iter().zip(expected) {
                assert!(
                    (found.as_f64().unwrap() - expected).abs() < 1e-7,
                    "{found} for {expected}"
                );
            }
        }
        self.counts
    }
}

/// `7`, or `1..1000`.
fn seeds_asked_for() -> Option<Range<u64>> {
    let text = std::env::var("SIEGE_SEEDS").ok()?;
    let number = |text: &str| text.parse().unwrap_or_else(|_| panic!("SIEGE_SEEDS is {text:?}"));
    Some(match text.split_once("..") {
        Some((from, to)) => number(from)..number(to),
        None => number(&text)..number(&text) + 1,
    })
}

#[test]
fn drawn_changes_kills_and_nonsense_leave_every_session_as_its_client_knows_it() {
    let fresh = u64::from(std::process::id());
    let seeds = seeds_asked_for()
        .map_or_else(|| sample_or_full(vec![1], vec![1, 2, 3, 4, fresh]), Iterator::collect);
    let mut counts = Counts::new();
    for seed in seeds {
        println!("so far {counts:?}; again with SIEGE_SEEDS={seed}");
        let folder = tempfile::tempdir().unwrap();
        let mut siege = Siege::begin(seed, folder.path().join("store"));
        (0..STEPS).for_each(|_| siege.step());
        for (what, count) in siege.end() {
            *counts.entry(what).or_default() += count;
        }
    }
    println!("in all {counts:?}");
}
