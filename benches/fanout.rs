//! A thousand clients at once: sessions of 1,000 rows under a storm, a stream each, beside readers that take
//! nothing. What their updates wait, whether any of them starves, what they hold, and whether all get their
//! end. The server is a process of its own; the clients are two threads of this one.
//!
//! ```text
//! cargo bench --bench fanout
//! cargo bench --bench fanout -- --seconds 20 --rate 10000 --streams 1000 --sessions 100
//! ```
//! Where the machine is a virtual one its host may stop it, which delays all and is nobody's fault in it: how long it
//! stood still is told beside (with `chrt` and `taskset`, and the right to use them).
//!
//! The storm goes on for `--warm-up` seconds before it counts: until sessions remember as many frames as they may
//! and have tried their engines.

mod harness;

use std::io::{BufRead, BufReader, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use weir::runtime::clock::Clock;
use weir::runtime::moment::Moment;
use weir_solver::gallery;

use harness::http::open_session;
use harness::{milliseconds, quantile};

/// Clients that connect and never read.
const STALLED: usize = 10;
const ORDER: usize = 1_000;
/// Between two looks at what is due.
const PACE: Duration = Duration::from_micros(250);

struct Server {
    child: Child,
    address: SocketAddr,
}

impl Server {
    fn start() -> Self {
        let mut child = Command::new(env!("CARGO_BIN_EXE_weir"))
            .args(["serve", "--bind", "127.0.0.1:0", "--store", "none"])
            .args(["--max-sessions", "4000", "--max-streams", "4000"])
            .stdout(Stdio::piped())
            .stderr(Stdio::null())
            .spawn()
            .expect("the server starts");
        let mut line = String::new();
        let out = child.stdout.take().expect("piped");
        BufReader::new(out).read_line(&mut line).expect("a line");
        let address = line.trim().strip_prefix("weir listens on http://").expect("an address");
        Self { child, address: address.parse().expect("an address") }
    }

    /// Bytes of memory that the process has.
    fn resident(&self) -> f64 {
        let path = format!("/proc/{}/status", self.child.id());
        let status = std::fs::read_to_string(path).expect("a process");
        let line = status.lines().find(|line| line.starts_with("VmRSS")).expect("a line");
        let kilobytes = line.split_whitespace().nth(1).expect("a number");
        1_024.0 * kilobytes.parse::<f64>().expect("a number")
    }

    /// Processor time that the process has taken.
    fn processor_time(&self) -> Duration {
        let path = format!("/proc/{}/stat", self.child.id());
        let status = std::fs::read_to_string(path).expect("a process");
        let (_, after_name) = status.rsplit_once(')').expect("a name in brackets");
        let ticks: u64 = after_name
            .split_whitespace()
            .skip(11)
            .take(2)
            .map(|part| part.parse::<u64>().expect("ticks"))
            .sum();
        // Linux counts a hundred a second for everybody.
        Duration::from_millis(10 * ticks)
    }

    /// Ends it in order.
    fn drain(&self) {
        let id = self.child.id().to_string();
        Command::new("kill").args(["-TERM", &id]).status().expect("kill is there");
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// Between two looks at the clock, and what is more than late. To look every millisecond took 1 % of two processors.
const LOOK: Duration = Duration::from_millis(4);
const LATE: Duration = Duration::from_micros(400);

/// When a processor did nothing for anybody: a thread that comes before all others was woken too late. None where
/// no thread may come first.
#[allow(clippy::disallowed_methods, reason = "the machine is in real time")]
fn standstills(
    processor: usize,
    clock: &Clock,
    (from, until): (Moment, Moment),
) -> Option<Vec<Duration>> {
    let own = std::fs::read_link("/proc/thread-self").ok()?;
    let own = own.file_name()?.to_str()?;
    let is_set = |program: &str, asked: [&str; 3]| {
        let mut command = Command::new(program);
        let silent = command.args(asked).stdout(Stdio::null()).stderr(Stdio::null());
        silent.status().is_ok_and(|status| status.success())
    };
    if !is_set("taskset", ["-cp", &processor.to_string(), own])
        || !is_set("chrt", ["-fp", "1", own])
    {
        return None;
    }
    std::thread::sleep(from.since(clock.now()));
    let (mut found, mut before) = (vec![], clock.now());
    while before < until {
        std::thread::sleep(LOOK);
        let now = clock.now();
        found.extend(Some(now.since(before).saturating_sub(LOOK)).filter(|late| *late > LATE));
        before = now;
    }
    Some(found)
}

/// The same for all processors, in a sentence.
#[allow(clippy::disallowed_methods, reason = "the machine is in real time")]
fn watch_machine(clock: &Clock, period: (Moment, Moment)) -> impl FnOnce() -> String + use<> {
    let processors = std::thread::available_parallelism().map_or(1, usize::from);
    let watch = |processor| {
        let clock = clock.clone();
        std::thread::spawn(move || standstills(processor, &clock, period))
    };
    let watches: Vec<_> = (0..processors).map(watch).collect();
    move || {
        let found = watches.into_iter().map(|watch| watch.join().expect("a watch ends"));
        let Some(found) = found.collect::<Option<Vec<_>>>() else {
            return "whether the machine stood still is not known".to_owned();
        };
        let found = found.concat();
        format!(
            "the machine itself stood still for {} of each processor's time, at most {} at once",
            milliseconds(found.iter().sum::<Duration>() / processors as u32),
            milliseconds(found.into_iter().max().unwrap_or_default())
        )
    }
}

/// Updates of all sessions in turn, so many a second.
#[derive(Clone, Copy)]
struct Storm {
    sessions: usize,
    rate: u64,
    began: Moment,
}

impl Storm {
    /// When the update is due that is to be the `at`-th of all.
    fn due(&self, at: u64) -> Moment {
        self.began.after(Duration::from_micros(at * 1_000_000 / self.rate))
    }

    /// When the update is due that makes this version of a session's system.
    fn due_as(&self, session: usize, version: u64) -> Moment {
        self.due((version - 1) * self.sessions as u64 + session as u64)
    }
}

/// What one listener got.
#[derive(Default)]
struct Seen {
    states: u64,
    /// When each version was told.
    told: Vec<Moment>,
    end: String,
}

async fn listen(address: SocketAddr, id: &str) -> tokio::net::TcpStream {
    let mut socket = tokio::net::TcpStream::connect(address).await.expect("connects");
    let head = format!(
        "GET /api/v1/sessions/{id}/stream?include_solution=false HTTP/1.1\r\nhost: {address}\r\n\r\n"
    );
    socket.write_all(head.as_bytes()).await.expect("written");
    socket
}

fn number_after(line: &[u8], name: &str) -> Option<u64> {
    let (_, rest) = std::str::from_utf8(line).ok()?.split_once(name)?;
    let digits = rest.bytes().take_while(u8::is_ascii_digit);
    Some(digits.fold(0, |number, digit| 10 * number + u64::from(digit - b'0')))
}

/// Reads a stream to its end.
async fn follow(mut socket: tokio::net::TcpStream, clock: Clock) -> Seen {
    let mut seen = Seen::default();
    let (mut piece, mut rest) = (vec![0u8; 1 << 14], Vec::new());
    loop {
        let read = socket.read(&mut piece).await.expect("readable");
        let now = clock.now();
        rest.extend_from_slice(&piece[..read]);
        let end = rest.iter().rposition(|&byte| byte == b'\n').map_or(0, |end| end + 1);
        for line in rest[..end].split(|&byte| byte == b'\n') {
            if line.starts_with(br#"{"type":"iteration_update""#) {
                seen.states += 1;
                let settled = number_after(line, r#""settled_version":"#).unwrap_or(0) as usize;
                seen.told.resize(settled.max(seen.told.len()), now);
            } else if line.starts_with(br#"{"type":"end""#) {
                let reason = String::from_utf8_lossy(line);
                let reason = reason.split(r#""reason":""#).nth(1).unwrap_or_default();
                seen.end = reason.split('"').next().unwrap_or_default().to_owned();
            }
        }
        rest.drain(..end);
        if read == 0 || !seen.end.is_empty() {
            return seen;
        }
    }
}

/// Sends so many updates, each when it is due, and tells how many were accepted.
#[allow(clippy::disallowed_methods, reason = "clients live in real time")]
fn send(address: SocketAddr, ids: &[String], storm: &Storm, clock: &Clock, total: u64) -> u64 {
    let mut socket = TcpStream::connect(address).expect("connects");
    socket.set_nodelay(true).expect("a socket option");
    let head = format!(
        "POST /api/v1/swarm/costs?acknowledge=refused HTTP/1.1\r\nhost: {address}\r\n\
         content-type: application/x-ndjson\r\ntransfer-encoding: chunked\r\n\r\n"
    );
    socket.write_all(head.as_bytes()).expect("written");
    let (mut sent, mut lines) = (0u64, Vec::new());
    while sent < total {
        lines.clear();
        while sent < total && storm.due(sent) <= clock.now() {
            let session = sent as usize % ids.len();
            let row = (sent / ids.len() as u64 * 37) % ORDER as u64;
            let value = if sent.is_multiple_of(2) { 1e-4 } else { -1e-4 };
            writeln!(
                lines,
                r#"{{"session_id":"{}","delta_costs":{{"indices":[{row}],"values":[{value}]}}}}"#,
                ids[session]
            )
            .expect("memory");
            sent += 1;
        }
        if !lines.is_empty() {
            let mut chunk = format!("{:x}\r\n", lines.len()).into_bytes();
            chunk.extend_from_slice(&lines);
            chunk.extend_from_slice(b"\r\n");
            socket.write_all(&chunk).expect("written");
        }
        std::thread::sleep(PACE);
    }
    socket.write_all(b"0\r\n\r\n").expect("written");
    let mut answer = Vec::new();
    let mut part = vec![0u8; 1 << 12];
    while number_after(&answer, r#""accepted":"#).is_none() {
        let read = socket.read(&mut part).expect("readable");
        assert!(read > 0, "{}", String::from_utf8_lossy(&answer));
        answer.extend_from_slice(&part[..read]);
    }
    number_after(&answer, r#""accepted":"#).expect("just found")
}

fn argument(name: &str, default: u64) -> u64 {
    let arguments: Vec<String> = std::env::args().collect();
    let at = arguments.iter().position(|argument| argument == name);
    at.map_or(default, |at| arguments[at + 1].parse().expect("a number"))
}

#[allow(clippy::disallowed_methods, reason = "clients live in real time")]
fn main() {
    let streams = argument("--streams", 1_000) as usize;
    let sessions = argument("--sessions", 1_000) as usize;
    let (seconds, rate) = (argument("--seconds", 10), argument("--rate", 10_000));
    let warm_up = argument("--warm-up", 15);
    // Each update is a state for every listener of its session.
    let changes = (rate * sessions as u64 / streams as u64).max(1);
    let clock = Clock::system();
    let server = Server::start();
    let address = server.address;
    let system = gallery::diagonally_dominant(ORDER, 5 * ORDER, 1).expect("in range");

    let empty = server.resident();
    let ids: Vec<String> = (0..sessions).map(|_| open_session(address, &system)).collect();
    let opened = server.resident();
    println!(
        "\nfanout: {sessions} live sessions, n = {ORDER}, nnz = {}, {streams} streams; server process {:.0} MB, \
         {:.0} MB with the sessions",
        5 * ORDER,
        empty / 1e6,
        opened / 1e6
    );
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let runtime = runtime.expect("a runtime");
    let local = tokio::task::LocalSet::new();
    local.block_on(&runtime, async {
        let mut readers = Vec::new();
        for id in ids.iter().cycle().take(streams) {
            let socket = listen(address, id).await;
            readers.push(tokio::task::spawn_local(follow(socket, clock.clone())));
        }
        let mut stalled: Vec<TcpStream> = Vec::new();
        for id in ids.iter().cycle().take(STALLED) {
            let socket = listen(address, id).await;
            stalled.push(socket.into_std().expect("a socket"));
        }
        clock.sleep(Duration::from_secs(2)).await;
        let idle = server.resident();
        println!(
            "  idle: {:.0} MB, {:.0} kB for each stream",
            idle / 1e6,
            (idle - opened) / 1e3 / (streams + STALLED) as f64
        );
        let storm = Storm { sessions, rate: changes, began: clock.now() };
        let uncounted = warm_up * changes;
        let sender = tokio::task::spawn_blocking({
            let (ids, clock) = (ids.clone(), clock.clone());
            move || send(address, &ids, &storm, &clock, uncounted + seconds * changes)
        });
        let counted = (storm.due(uncounted), storm.due(uncounted + seconds * changes));
        let tell_standstills = watch_machine(&clock, counted);
        clock.sleep(Duration::from_secs(warm_up)).await;
        let worked = server.processor_time();
        let accepted = sender.await.expect("the sender ends").saturating_sub(uncounted);
        let took = clock.now().since(storm.due(uncounted)).as_secs_f64();
        clock.sleep(Duration::from_secs(1)).await;
        let (stormy, worked) = (server.resident(), server.processor_time() - worked);
        server.drain();
        let mut seen = Vec::new();
        for reader in readers {
            seen.push(reader.await.expect("a reader ends"));
        }
        drop(stalled);
        let mut latencies = Vec::new();
        let mut by_second = vec![Vec::new(); seconds as usize];
        for (session, seen) in (0..sessions).cycle().zip(&seen) {
            for (version, told) in (1..).zip(&seen.told) {
                let due = storm.due_as(session, version);
                let counted_from = storm.due(uncounted);
                if due >= counted_from {
                    latencies.push(told.since(due));
                    by_second[due.since(counted_from).as_secs() as usize].push(told.since(due));
                }
            }
        }
        // Nothing of a second is told where the server stands still.
        let by_second = by_second.iter().filter(|latencies| !latencies.is_empty());
        let by_second: Vec<Duration> =
            by_second.map(|latencies| quantile(latencies, 0.99)).collect();
        let mut states: Vec<u64> = seen.iter().map(|seen| seen.states).collect();
        states.sort_unstable();
        let ended = seen.iter().filter(|seen| seen.end == "draining").count();
        println!(
            "  storm: {accepted} changes in {took:.1} s ({:.0}/s), {} updates ({:.0}/s) told: after a median of {}, \
             p99 {} ({} in the median second), at worst {}",
            accepted as f64 / took,
            latencies.len(),
            latencies.len() as f64 / took,
            milliseconds(quantile(&latencies, 0.5)),
            milliseconds(quantile(&latencies, 0.99)),
            milliseconds(quantile(&by_second, 0.5)),
            milliseconds(quantile(&latencies, 1.0)),
        );
        println!("  {}", tell_standstills());
        println!(
            "  processor time of the server: {:.0} µs for each update",
            worked.as_secs_f64() * 1e6 / latencies.len() as f64
        );
        println!(
            "  states by stream: least {}, median {}, most {}; {ended} of {streams} got their end; \
             {:.0} MB at the end, beside {STALLED} readers that take nothing",
            states[0],
            states[streams / 2],
            states[streams - 1],
            stormy / 1e6
        );
    });
}
