//! A minimal blocking HTTP/1.1 client, which leaves most of the CPU to the server.
#![allow(dead_code, reason = "each benchmark target uses only some of these items")]

use std::io::{self, BufRead, BufReader, Cursor, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::{Duration, Instant};

use rand_chacha::ChaCha8Rng;
use rand_chacha::rand_core::SeedableRng;
use serde_json::{Value, json};
use weir_protocol::solve::request_encoder::json_request;
use weir_solver::advanced::LinearSystem;
use weir_solver::advanced::random::{uniform_index, uniform_signed};
use weir_solver::gallery;

pub(crate) const HOST: &str = "host: localhost\r\n";

/// An update of one entry of `b`.
pub(crate) const SMALL_UPDATE: &str = r#"{"delta_costs": {"indices": [7], "values": [0.001]}}"#;

/// Returns a system of 100 unknowns, for measurements of overhead.
pub(crate) fn small_system() -> LinearSystem {
    gallery::poisson_2d(10, 1).expect("the size is in range")
}

/// Returns the body of a request that opens a live session. `extra` adds or overrides options.
pub(crate) fn live_request(system: &LinearSystem, extra: &Value) -> Vec<u8> {
    let mut options = json!({"live": true, "include_solution": false, "max_x_partial_entries": 4});
    for (name, value) in extra.as_object().expect("options are an object") {
        options[name] = value.clone();
    }
    json_request(system, "hybrid", &options)
}

/// Returns the bytes of a request. `target` is the method and the path. `headers` includes `host`.
pub(crate) fn encode_request(target: &str, headers: &str, body: &[u8]) -> Vec<u8> {
    let length = body.len();
    let head = format!(
        "{target} HTTP/1.1\r\n{headers}content-type: application/json\r\n\
         content-length: {length}\r\n\r\n"
    );
    [head.as_bytes(), body].concat()
}

/// Returns the head of a request with a chunked NDJSON body.
pub(crate) fn encode_upload(target: &str, headers: &str) -> String {
    format!(
        "{target} HTTP/1.1\r\n{headers}content-type: application/x-ndjson\r\n\
         transfer-encoding: chunked\r\n\r\n"
    )
}

/// A persistent connection.
pub(crate) struct Client {
    reader: BufReader<TcpStream>,
    /// Extra header lines for every request, each with its line ending.
    pub headers: String,
}

impl Client {
    pub(crate) fn connect(address: SocketAddr) -> Self {
        let socket = TcpStream::connect(address).expect("the server is listening");
        socket.set_nodelay(true).expect("the socket is open");
        Self { reader: BufReader::with_capacity(1 << 16, socket), headers: String::new() }
    }

    /// Sends a request without reading the response. `target` is the method and the path.
    pub(crate) fn send(&mut self, target: &str, body: impl AsRef<[u8]>) {
        self.write(&encode_request(target, &format!("{HOST}{}", self.headers), body.as_ref()));
    }

    /// Sends a request, and returns the status and the body of the response.
    pub(crate) fn try_request(&mut self, target: &str, body: impl AsRef<[u8]>) -> (u64, String) {
        self.send(target, body);
        let head = self.lines().take_while(|line| !line.is_empty());
        let head = Vec::from_iter(head.map(|line| line.to_ascii_lowercase()));
        let mut body = vec![];
        if head.iter().any(|line| line == "transfer-encoding: chunked") {
            while self.read_chunk(&mut body) > 0 {}
        } else {
            let length = head.iter().find_map(|line| number_after(line, "content-length: "));
            self.read_bytes(length.unwrap_or(0), &mut body);
        }
        let status = head.first().and_then(|line| number_after(line, "http/1.1 "));
        (status.expect("the server responds"), String::from_utf8(body).expect("the body is text"))
    }

    /// Sends a request that must succeed, and returns the body of the response.
    pub(crate) fn request(&mut self, target: &str, body: impl AsRef<[u8]>) -> String {
        let (status, body) = self.try_request(target, body);
        assert!(status < 300, "{target}: {status} {body}");
        body
    }

    /// Opens a live session, waits until it is solved, and returns it. `extra` adds or overrides
    /// options.
    pub(crate) fn open_session(&mut self, system: &LinearSystem, extra: Value) -> Session {
        let body = self.request("POST /api/v1/sessions", live_request(system, &extra));
        let opened: Value = serde_json::from_str(&body).expect("the response is JSON");
        let session = Session {
            id: opened["session_id"].as_str().expect("the response has a session ID").to_owned(),
        };
        let solution = session.target("GET", "/solution?indices=0&settled=0&wait_ms=10000");
        while !self.request(&solution, "").contains(r#""converged":true"#) {}
        session
    }

    /// Returns the frames of an NDJSON response, up to and including its `end` frame.
    pub(crate) fn frames(&mut self) -> impl Iterator<Item = String> {
        // Skip the head of the response.
        self.lines().take_while(|header| !header.is_empty()).for_each(drop);

        let mut chunk = Cursor::new(vec![]);
        let mut frames = std::iter::from_fn(move || {
            let mut line = vec![];
            // A large frame spans many chunks.
            while chunk.read_until(b'\n', &mut line).is_ok() && !line.ends_with(b"\n") {
                chunk = Cursor::default();
                if self.read_chunk(chunk.get_mut()) == 0 {
                    return None;
                }
            }
            String::from_utf8(line).ok()
        });

        let mut has_ended = false;
        std::iter::from_fn(move || {
            if has_ended {
                return None;
            }
            let frame = frames.next()?;
            has_ended = is_frame(&frame, "end");
            Some(frame)
        })
    }

    /// Starts a request with a chunked NDJSON body, and returns a second handle for reading the
    /// response.
    pub(crate) fn start_upload(&mut self, target: &str) -> Self {
        self.write(encode_upload(target, HOST).as_bytes());
        let socket = self.reader.get_ref().try_clone().expect("the socket is open");
        Self { reader: BufReader::with_capacity(1 << 16, socket), headers: String::new() }
    }

    /// Uploads `count` lines and ends the body. Line `k` is due `k / rate` seconds after `start`,
    /// or immediately if there is no rate. Returns the due time of each line.
    pub(crate) fn upload(
        &mut self,
        pace: (Instant, Option<u64>),
        count: usize,
        line: impl FnMut(usize) -> String,
    ) -> Vec<Instant> {
        let write = |bytes: &[u8]| self.reader.get_mut().write_all(bytes);
        upload_lines(write, pace, count, line).expect("the connection is open")
    }

    pub(crate) fn into_socket(self) -> TcpStream {
        self.reader.into_inner()
    }

    /// Appends one chunk to `body`, and returns its length.
    fn read_chunk(&mut self, body: &mut Vec<u8>) -> u64 {
        let length = self.lines().next().and_then(|line| u64::from_str_radix(&line, 16).ok());
        let length = length.expect("a chunk starts with its length");
        self.read_bytes(length, body);
        self.lines().next();
        length
    }

    fn read_bytes(&mut self, length: u64, body: &mut Vec<u8>) {
        (&mut self.reader).take(length).read_to_end(body).expect("the connection is open");
    }

    fn lines(&mut self) -> impl Iterator<Item = String> {
        (&mut self.reader).lines().map(|line| line.expect("the connection is open"))
    }

    fn write(&mut self, bytes: &[u8]) {
        self.reader.get_mut().write_all(bytes).expect("the connection is open");
    }
}

/// Passes the chunks of an [`upload`](Client::upload) to `write`, until that fails.
pub(crate) fn upload_lines(
    mut write: impl FnMut(&[u8]) -> io::Result<()>,
    (start, rate): (Instant, Option<u64>),
    count: usize,
    mut line: impl FnMut(usize) -> String,
) -> io::Result<Vec<Instant>> {
    const MAX_CHUNK_LINES: usize = 256;
    const MIN_PAUSE: Duration = Duration::from_micros(500);
    let mut due = Vec::with_capacity(count);
    while due.len() < count {
        let now = Instant::now();
        let due_at = |index| rate.map_or(now, |rate| due_time(start, rate, index));
        let mut chunk = String::new();
        let next = due.len()..count.min(due.len() + MAX_CHUNK_LINES);
        for index in next.take_while(|&index| due_at(index) <= now) {
            chunk += &line(index);
            due.push(due_at(index));
        }
        if !chunk.is_empty() {
            let chunk = format!("{:x}\r\n{chunk}\r\n", chunk.len());
            write(chunk.as_bytes())?;
        }
        if due_at(due.len()) > now {
            std::thread::sleep((due_at(due.len()) - now).max(MIN_PAUSE));
        }
    }
    write(b"0\r\n\r\n")?;
    Ok(due)
}

pub(crate) struct Session {
    pub id: String,
}

impl Session {
    /// Returns the method and path of a request to this session.
    pub(crate) fn target(&self, method: &str, suffix: &str) -> String {
        format!("{method} /api/v1/sessions/{}{suffix}", self.id)
    }
}

/// Returns when line `index` of an upload with `rate` lines per second is due.
pub(crate) fn due_time(start: Instant, rate: u64, index: usize) -> Instant {
    start + Duration::from_micros(index as u64 * 1_000_000 / rate)
}

/// Returns whether `line` is a frame of this type.
pub(crate) fn is_frame(line: &str, kind: &str) -> bool {
    let rest = line.strip_prefix(r#"{"type":""#).and_then(|rest| rest.strip_prefix(kind));
    rest.is_some_and(|rest| rest.starts_with('"'))
}

/// Returns the integer that follows `prefix` in `text`.
pub(crate) fn number_after(text: &str, prefix: &str) -> Option<u64> {
    let (_, rest) = text.split_once(prefix)?;
    let digits = rest.split(|character: char| !character.is_ascii_digit()).next()?;
    digits.parse().ok()
}

/// The time at which a subscriber first saw each version solved, starting with version 1.
#[derive(Default)]
pub(crate) struct SolvedTimes {
    pub times: Vec<Instant>,
}

impl SolvedTimes {
    /// Records the settled version of `frame`, if it is an iteration update.
    pub(crate) fn record(&mut self, frame: &str) {
        // The field follows the entries of `x`, which can be many.
        const TAIL_BYTES: usize = 2_000;
        if is_frame(frame, "iteration_update") {
            let tail = &frame[frame.floor_char_boundary(frame.len().saturating_sub(TAIL_BYTES))..];
            self.record_field(tail, "settled_version");
        }
    }

    /// Records the version in a `field` of `text`.
    pub(crate) fn record_field(&mut self, text: &str, field: &str) {
        let version = number_after(text, &format!(r#""{field}":"#)).unwrap_or(0) as usize;
        if version > self.times.len() {
            self.times.resize(version, Instant::now());
        }
    }
}

/// Returns `‖b‖∞`.
pub(crate) fn b_max(system: &LinearSystem) -> f64 {
    system.b().iter().fold(0.0, |max, value| max.max(value.abs()))
}

/// Returns a generator of NDJSON updates, each of which adds `±1e-4 ‖b‖∞` to a random entry of `b`.
pub(crate) fn update_lines(system: &LinearSystem) -> impl FnMut(usize) -> String + use<> {
    // The server deduplicates updates by source and sequence number, so each generator needs its
    // own source.
    static SOURCES: AtomicU32 = AtomicU32::new(0);
    let source = SOURCES.fetch_add(1, Ordering::Relaxed);
    let order = system.order();
    let size = 1e-4 * b_max(system);
    let mut rng = ChaCha8Rng::seed_from_u64(7);
    move |index| {
        let row = uniform_index(&mut rng, order);
        let value = size.copysign(uniform_signed(&mut rng));
        let delta = format!(r#"{{"indices":[{row}],"values":[{value}]}}"#);
        let sequence = index + 1;
        format!(
            r#"{{"type":"cost_update","delta_costs":{delta},"source_node":"s{source}","sequence":{sequence}}}"#
        ) + "\n"
    }
}

/// A cost storm: many updates through one request.
pub(crate) struct Storm {
    /// The due time of each update. Measuring latency from here avoids coordinated omission when
    /// the client is blocked.
    pub due: Vec<Instant>,
    pub acknowledged: Vec<Instant>,
    pub duration: Duration,
}

impl Storm {
    /// Sends `count` updates at `rate` per second, or as fast as possible. All must be accepted.
    pub(crate) fn run(
        address: SocketAddr,
        session: &Session,
        system: &LinearSystem,
        rate: Option<u64>,
        count: usize,
    ) -> Self {
        let mut client = Client::connect(address);
        let mut response = client.start_upload(&session.target("POST", "/costs"));
        let reader = std::thread::spawn(move || {
            let frames = response.frames().filter(|frame| is_frame(frame, "cost_acknowledgement"));
            let accepted = frames.filter(|frame| frame.contains(r#""status":"accepted""#));
            accepted.map(|_| Instant::now()).collect::<Vec<_>>()
        });
        let start = Instant::now();
        let due = client.upload((start, rate), count, update_lines(system));
        let acknowledged = reader.join().expect("the reader does not panic");
        assert_eq!(acknowledged.len(), count, "not every update was accepted");
        Self { due, acknowledged, duration: start.elapsed() }
    }

    /// Returns the latency of each update, from its due time to its entry in `times`.
    pub(crate) fn latencies(&self, times: &[Instant]) -> Vec<Duration> {
        times.iter().zip(&self.due).map(|(time, due)| *time - *due).collect()
    }
}

/// Returns a solve request that runs `iterations` very short iterations and publishes a frame for
/// each.
pub(crate) fn slow_solve(iterations: u32) -> Vec<u8> {
    let options = json!({
        "max_iterations": iterations, "update_every": 1, "max_x_partial_entries": 4, "tolerance": 1e-14,
        "damping": 1e-3, "verification_enabled": false, "include_solution": false,
    });
    json_request(&small_system(), "jacobi", &options)
}

/// Streams a [`slow_solve`] and returns the number of frames received, which is lower if the server
/// conflates them.
pub(crate) fn count_frames(address: SocketAddr, request: &[u8]) -> u32 {
    let mut client = Client::connect(address);
    client.send("POST /api/v1/solve-stream", request);
    let (count, last) = (1..).zip(client.frames()).last().expect("the stream has frames");
    assert!(last.contains(r#""reason":"max_iterations""#), "the solve ended early: {last}");
    count
}
