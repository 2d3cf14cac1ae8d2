//! What it costs to know who asks: processor time of a server for each request, with a key and without one.
//!
//! ```text
//! cargo bench --bench access
//! ```

mod harness;

use std::io::Write;
use std::net::TcpStream;

use tempfile::NamedTempFile;
use weir::protocol::access_file::KeyHash;

use harness::process::{Process, ask};

const TURNS: usize = 15;
const REQUESTS: u32 = 10_000;
const KEY: &str = "weir_a-key-for-this-bench-alone";

/// Ends with its owner.
struct Server {
    process: Process,
    socket: TcpStream,
    session: String,
    /// It is read again where it is not what it was.
    _access: Option<NamedTempFile>,
}

impl Server {
    /// One that takes one key, or lets everybody in.
    fn start(key: Option<&str>) -> Self {
        let file = key.map(|key| {
            let file = NamedTempFile::new().expect("there is room");
            let hash = KeyHash::of(key);
            let limits = "limits: {user: {requests: off}, address: {requests: off}}";
            writeln!(&file, "keys: [{{name: a, may: [solve, change], hash: {hash}}}]\n{limits}")
                .expect("there is room");
            file
        });
        let mut arguments = vec!["--store", "none"];
        arguments.extend(
            file.iter().flat_map(|file| ["--access", file.path().to_str().expect("it is text")]),
        );
        let process = Process::weir(&arguments);
        let socket = process.connect();
        let mut server = Self { process, socket, session: String::new(), _access: file };
        let system = r#"{"matrix": [[4, 1], [1, 3]], "vector": [1, 2], "options": {"live": true}}"#;
        let opened = server.ask("POST /api/v1/sessions", system);
        let id = opened.split("\"session_id\":\"").nth(1).and_then(|rest| rest.split('"').next());
        server.session = id.expect("it is open").to_owned();
        server
    }

    fn ask(&mut self, line: &str, body: &str) -> String {
        ask(&mut self.socket, line, &format!("authorization: Bearer {KEY}\r\n"), body)
    }

    /// Microseconds of work for one request.
    fn cost(&mut self, line: &str, body: &str) -> f64 {
        let before = self.process.worked();
        for _ in 0..REQUESTS {
            let answer = self.ask(line, body);
            assert!(answer.starts_with("HTTP/1.1 200 "), "{answer}");
        }
        (self.process.worked() - before).as_secs_f64() * 1e6 / f64::from(REQUESTS)
    }
}

fn main() {
    let (mut open, mut guarded) = (Server::start(None), Server::start(Some(KEY)));
    let change = r#"{"delta_costs": {"indices": [0], "values": [0.5]}}"#;
    for (what, line, body) in [("status", "GET", ""), ("change", "POST", change)] {
        let of = |server: &Server| match line {
            "GET" => format!("GET /api/v1/sessions/{}", server.session),
            _ => format!("POST /api/v1/sessions/{}/costs", server.session),
        };
        let (mut ratios, mut costs) = (vec![], vec![]);
        for turn in 0..TURNS {
            let (without, with) = (of(&open), of(&guarded));
            let [first, second] = match turn % 2 {
                0 => [open.cost(&without, body), guarded.cost(&with, body)],
                _ => {
                    let second = guarded.cost(&with, body);
                    [open.cost(&without, body), second]
                }
            };
            ratios.push(second / first);
            costs.push(first);
        }
        let [ratio, cost] = [ratios, costs].map(|mut values| {
            values.sort_by(f64::total_cmp);
            values[values.len() / 2]
        });
        println!("{what}: {cost:.1} us without a key, {ratio:.3} times as much with one");
    }
}
