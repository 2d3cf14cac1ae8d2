//! What it costs to keep changes: a Redis' processor time for each, and a change over HTTP with the embedded store.
//!
//! ```text
//! cargo bench --bench keeping                       the Redis; `redis-server` has to be installed
//! cargo bench --bench keeping -- PATH/TO/weir       and changes over HTTP, by turns with another build of weir
//! ```

use std::io::{BufRead, BufReader, Read, Write};
use std::net::{Ipv4Addr, SocketAddr, TcpListener, TcpStream};
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use weir::ids::{PublicKey, SessionId};
use weir::runtime::clock::Clock;
use weir::runtime::storage::redis::{Member, RedisStorage};
use weir::runtime::storage::{Storage, StorageWrite};

const TURNS: usize = 7;
const APPENDS: u64 = 20_000;
const CHANGES: u32 = 2_000;

/// Ends with its owner.
struct Running(Child);

impl Drop for Running {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

fn main() {
    appends();
    let other = std::env::args().skip(1).find(|argument| !argument.starts_with("--"));
    if let Some(other) = other {
        changes(Path::new(&other));
    }
}

fn median(mut values: Vec<f64>) -> f64 {
    values.sort_by(f64::total_cmp);
    values[values.len() / 2]
}

/// The processor time of a Redis for each update that is kept, in microseconds.
fn appends() {
    let free = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).expect("there is a free port");
    let port = free.local_addr().expect("it is bound").port();
    drop(free);
    let mut command = Command::new("redis-server");
    command.args(["--save", "", "--port", &port.to_string()]).stdout(Stdio::piped());
    let mut redis = Running(command.spawn().expect("redis-server is installed"));
    let output = BufReader::new(redis.0.stdout.take().expect("it is piped"));
    output.lines().map_while(Result::ok).find(|line| line.contains("Ready to accept"));
    let address = format!("redis://127.0.0.1:{port}");
    let client = redis::Client::open(address.as_str()).expect("it is an address");
    let mut connection = client.get_connection().expect("it listens");
    let hour = Duration::from_secs(3_600);
    let member = Member {
        key: PublicKey([0; 32]),
        address: ([127, 0, 0, 1], 1).into(),
        is_encrypted: false,
        host: String::new(),
        run: 1,
        lease: hour,
    };
    let mut storage = RedisStorage::open(&address, hour, member).expect("it can be used");
    let session = SessionId::from_random_bits(1);
    let record = vec![7; 120];
    let whole = || StorageWrite::Session { session, life: 0, record: vec![0; 10_000] };
    let (mut as_hashes, mut as_stream) = (vec![], vec![]);
    for _ in 0..TURNS {
        let before = processor_time(&mut connection);
        for number in 0..APPENDS {
            let mut pipeline = redis::pipe();
            pipeline.atomic().hset("session:updates", number, record.as_slice());
            for key in ["session", "session:updates", "session:lives"] {
                pipeline.pexpire(key, 3_600_000).ignore();
            }
            pipeline.exec(&mut connection).expect("it answers");
        }
        redis::cmd("DEL").arg("session:updates").exec(&mut connection).expect("it answers");
        let between = processor_time(&mut connection);
        storage.commit(&[whole()]).expect("it is kept");
        for number in 0..APPENDS {
            let update = StorageWrite::Updates { session, number, record: record.clone() };
            storage.commit(&[update]).expect("it is kept");
        }
        let after = processor_time(&mut connection);
        as_hashes.push((between - before) * 1e6 / APPENDS as f64);
        as_stream.push((after - between) * 1e6 / APPENDS as f64);
    }
    let (was, is) = (median(as_hashes), median(as_stream));
    println!(
        "Redis, for each update: {was:.1} us as hashes with times to live, {is:.1} us as a stream"
    );
}

/// Seconds that a Redis has worked.
fn processor_time(connection: &mut redis::Connection) -> f64 {
    let info: String = redis::cmd("INFO").arg("cpu").query(connection).expect("it answers");
    let seconds = |name: &str| -> f64 {
        let value = info.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(':'));
        value.and_then(|value| value.trim().parse().ok()).expect("Redis tells it")
    };
    seconds("used_cpu_user") + seconds("used_cpu_sys")
}

/// Changes of one number, each kept before the next, by this build and another one in turns.
fn changes(other: &Path) {
    let clock = Clock::system();
    let builds = [Path::new(env!("CARGO_BIN_EXE_weir")), other];
    let mut took = [vec![], vec![]];
    for _ in 0..TURNS {
        for (build, took) in builds.iter().zip(&mut took) {
            took.push(change(build, &clock) * 1e6 / f64::from(CHANGES));
        }
    }
    let [own, others] = took.map(median);
    println!(
        "a change over HTTP, kept in a folder: {own:.0} us, by the other build {others:.0} us"
    );
}

/// Seconds for all changes.
fn change(weir: &Path, clock: &Clock) -> f64 {
    let folder = tempfile::tempdir().expect("there is room");
    let mut command = Command::new(weir);
    command.args(["serve", "--port", "0", "--durability", "sync", "--store"]).arg(folder.path());
    let mut server = Running(command.stdout(Stdio::piped()).spawn().expect("it starts"));
    let mut line = String::new();
    let mut output = BufReader::new(server.0.stdout.take().expect("it is piped"));
    output.read_line(&mut line).expect("it says where it listens");
    let address = line.trim().rsplit('/').next().and_then(|address| address.parse().ok());
    let mut socket =
        TcpStream::connect::<SocketAddr>(address.expect("it listens")).expect("it answers");
    socket.set_nodelay(true).expect("it is open");
    let system = r#"{"matrix": [[4, 1], [1, 3]], "vector": [1, 2], "options": {"live": true}}"#;
    let opened = exchange(&mut socket, "/api/v1/sessions", system);
    let id = opened.split("\"session_id\":\"").nth(1).and_then(|rest| rest.split('"').next());
    let path = format!("/api/v1/sessions/{}/costs", id.expect("it is open"));
    let update = r#"{"delta_costs": {"indices": [0], "values": [0.5]}}"#;
    let began = clock.now();
    for _ in 0..CHANGES {
        let answer = exchange(&mut socket, &path, update);
        assert!(answer.contains("\"kept\""), "{answer}");
    }
    clock.now().since(began).as_secs_f64()
}

fn exchange(socket: &mut TcpStream, path: &str, body: &str) -> String {
    let length = body.len();
    let head = format!(
        "POST {path} HTTP/1.1\r\nhost: 127.0.0.1\r\ncontent-type: application/json\r\ncontent-length: {length}\r\n\r\n"
    );
    socket.write_all((head + body).as_bytes()).expect("it listens");
    let mut answer = vec![];
    let mut some = [0; 4_096];
    while !answer.ends_with(b"}\n") && !answer.ends_with(b"}") {
        let read = socket.read(&mut some).expect("it answers");
        assert!(read > 0, "it has ended");
        answer.extend(&some[..read]);
    }
    String::from_utf8(answer).expect("it is text")
}
