//! The servers, each a process of its own that ends with the bench, and what each of them must be asked.

use std::io::{BufRead, BufReader};
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use serde_json::json;
use weir_solver::gallery;

use crate::AS_AXUM;
use crate::harness::http::{exchange, open_session_with};
use crate::listener::{Source, Transport};

/// Unknowns of the session that is changed at a steady pace.
const ORDER: usize = 100;

/// Updates that listeners have missed.
const MISSED: u64 = 16_384;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Maker {
    Weir,
    Axum,
    Fastify,
}

pub struct Server {
    pub maker: Maker,
    pub address: SocketAddr,
    child: Child,
}

/// A stream that a server has ready, for as many listeners as like.
pub struct Feed {
    pub address: SocketAddr,
    /// weir's session.
    session: Option<String>,
    load: &'static str,
}

/// Processor time, in all and of the threads that serve connections.
#[derive(Debug, Clone, Copy)]
pub struct Spent {
    pub all: Duration,
    pub serving: Duration,
}

impl Server {
    pub fn weir() -> Self {
        let mut command = Command::new(env!("CARGO_BIN_EXE_weir"));
        command.args(["serve", "--bind", "127.0.0.1:0", "--store", "none", "--http-threads", "1"]);
        // Room for all frames of `missed`.
        command.args(["--history", "64MiB"]);
        Self::start(Maker::Weir, command)
    }

    /// This program once more, with the recorded frames in `folder`.
    pub fn axum(folder: &Path) -> Self {
        let mut command = Command::new(std::env::current_exe().expect("this program"));
        command.arg(AS_AXUM).arg(folder);
        Self::start(Maker::Axum, command)
    }

    /// `None`, and why is said, where Node or its packages are not to be had.
    pub fn fastify(folder: &Path) -> Option<Self> {
        let install = Path::new(env!("CARGO_MANIFEST_DIR")).join("benches/peers/fastify.sh");
        let ready = Command::new(install).stderr(Stdio::inherit()).output().ok()?;
        let program = PathBuf::from(String::from_utf8(ready.stdout).ok()?.trim());
        if !ready.status.success() {
            eprintln!("Fastify is left out");
            return None;
        }
        let mut command = Command::new("node");
        command.arg(program).arg(folder);
        Some(Self::start(Maker::Fastify, command))
    }

    /// Every server says first where it listens.
    fn start(maker: Maker, mut command: Command) -> Self {
        let mut child = command.stdout(Stdio::piped()).spawn().expect("the server starts");
        let mut line = String::new();
        let out = child.stdout.take().expect("piped");
        BufReader::new(out).read_line(&mut line).expect("a line");
        let address = line.trim().rsplit("http://").next().expect("a last part");
        let address = address.parse().unwrap_or_else(|_| panic!("no address: {line}"));
        Self { maker, child, address }
    }

    /// A stream that goes as fast as it is taken. weir announces every `update_every`-th iteration of a system
    /// that it will not have solved within the hour.
    pub fn flood(&self, update_every: u32) -> Feed {
        let open = || self.open_endless(update_every, 1_000_000_000_000);
        Feed {
            address: self.address,
            session: (self.maker == Maker::Weir).then(open),
            load: "flood",
        }
    }

    /// A stream of what has been sent before, up to its end.
    pub fn missed(&self) -> Feed {
        let open = || {
            let session = self.open_endless(1, MISSED);
            let path = format!("GET /api/v1/sessions/{session}");
            while exchange(self.address, &path, b"").contains(r#""state":"running""#) {
                std::thread::yield_now();
            }
            session
        };
        Feed {
            address: self.address,
            session: (self.maker == Maker::Weir).then(open),
            load: "missed",
        }
    }

    /// Two unknowns that hardly get nearer to their solution.
    fn open_endless(&self, update_every: u32, max_iterations: u64) -> String {
        let body = json!({
            "matrix": [[1.0, 0.999_999_999_9], [0.999_999_999_9, 1.0]],
            "vector": [1.0, 2.0],
            "method": "jacobi",
            "options": {
                "update_every": update_every, "max_iterations": max_iterations,
                "tolerance": 1e-12, "auto_correction": false, "verification_enabled": false,
            },
        });
        let answer = exchange(self.address, "POST /api/v1/sessions", body.to_string().as_bytes());
        let id = answer.split(r#""session_id":""#).nth(1).and_then(|rest| rest.split('"').next());
        id.unwrap_or_else(|| panic!("no session is opened: {answer}")).to_owned()
    }

    /// A stream that says something when there is a change.
    pub fn paced(&self) -> Feed {
        let session = (self.maker == Maker::Weir).then(|| {
            let system = gallery::diagonally_dominant(ORDER, 5 * ORDER, 1).expect("in range");
            let options = json!({
                "live": true, "tolerance": 1e-8, "include_solution": false, "x_partial_max": 4,
                "verification_enabled": false,
            });
            open_session_with(self.address, &system, &options)
        });
        Feed { address: self.address, session, load: "paced" }
    }

    pub fn spent(&self) -> Spent {
        let threads = format!("/proc/{}/task", self.child.id());
        let mut threads: Vec<(u32, PathBuf)> = std::fs::read_dir(threads)
            .expect("a process")
            .map(|thread| thread.expect("a thread").path())
            .map(|path| {
                let id = path.file_name().and_then(|name| name.to_str()?.parse().ok());
                (id.expect("a number"), path)
            })
            .collect();
        threads.sort_unstable();
        let read = |path: &PathBuf, file: &str| {
            // A thread may have ended meanwhile.
            std::fs::read_to_string(path.join(file)).unwrap_or_default()
        };
        let on_processor = |path: &PathBuf| {
            let nanoseconds = read(path, "schedstat");
            let nanoseconds = nanoseconds.split(' ').next().and_then(|text| text.parse().ok());
            Duration::from_nanos(nanoseconds.unwrap_or(0))
        };
        let all = threads.iter().map(|(_, path)| on_processor(path)).sum();
        // weir starts its one thread for connections after all of its actors' threads.
        let is_of_actix = |path: &PathBuf| read(path, "comm").starts_with("actix-rt");
        let serving = threads.iter().rev().find(|(_, path)| is_of_actix(path));
        Spent { all, serving: serving.map_or(all, |(_, path)| on_processor(path)) }
    }
}

impl Spent {
    pub fn since(self, before: Self) -> Self {
        Self { all: self.all - before.all, serving: self.serving - before.serving }
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

impl Feed {
    pub fn source(&self, transport: Transport) -> Source {
        let mut subscribe = json!({
            "type": "subscribe", "session_id": self.session, "include_solution": false,
            "request_id": "one of the streams that are measured, over the one connection that it has",
        });
        let mut query = "include_solution=false".to_owned();
        if self.load == "missed" {
            subscribe["from_sequence"] = json!(1);
            query += "&from_sequence=1";
        }
        let path = match (&self.session, transport) {
            (None, _) => format!("/{}/{}", self.load, transport.name()),
            (Some(_), Transport::WebSocket) => "/ws/solver".to_owned(),
            (Some(id), _) => format!("/api/v1/sessions/{id}/stream?{query}"),
        };
        // To the others any message says that they may begin.
        let message = (transport == Transport::WebSocket).then(|| subscribe.to_string());
        Source { path, message }
    }

    /// Where changes are sent, a line each.
    pub fn changes(&self) -> String {
        match &self.session {
            Some(id) => format!("/api/v1/sessions/{id}/costs?acknowledge=refused"),
            None => "/changes".to_owned(),
        }
    }
}

/// A change of the session of [`Server::paced`], to and fro.
pub fn change(number: u64) -> String {
    let (row, value) =
        (number / 2 % ORDER as u64, if number.is_multiple_of(2) { 0.01 } else { -0.01 });
    format!(r#"{{"delta_costs":{{"indices":[{row}],"values":[{value}]}}}}"#) + "\n"
}

impl Drop for Feed {
    fn drop(&mut self) {
        if let Some(id) = &self.session {
            exchange(self.address, &format!("DELETE /api/v1/sessions/{id}"), b"");
        }
    }
}
