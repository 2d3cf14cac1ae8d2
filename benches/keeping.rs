//! What it costs to keep changes: a Redis' processor time for each, and a change over HTTP with the embedded store.
//!
//! ```text
//! cargo bench --bench keeping                       the Redis; `redis-server` has to be installed
//! cargo bench --bench keeping -- PATH/TO/weir       and changes over HTTP, by turns with another build of weir
//! ```

mod harness;

use std::path::Path;
use std::process::Command;
use std::time::Duration;

use weir::ids::{PublicKey, SessionId};
use weir::runtime::clock::Clock;
use weir::runtime::storage::redis::{Member, RedisStorage};
use weir::runtime::storage::{Storage, StorageWrite};

use harness::process::{Process, ask};

const TURNS: usize = 7;
const APPENDS: u64 = 20_000;
const CHANGES: u32 = 2_000;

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
    let redis = Process::redis();
    let address = format!("redis://{}", redis.address);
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
    let server = Process::of(&mut command);
    let mut socket = server.connect();
    let system = r#"{"matrix": [[4, 1], [1, 3]], "vector": [1, 2], "options": {"live": true}}"#;
    let opened = ask(&mut socket, "POST /api/v1/sessions", "", system);
    let id = opened.split("\"session_id\":\"").nth(1).and_then(|rest| rest.split('"').next());
    let line = format!("POST /api/v1/sessions/{}/costs", id.expect("it is open"));
    let update = r#"{"delta_costs": {"indices": [0], "values": [0.5]}}"#;
    let began = clock.now();
    for _ in 0..CHANGES {
        let answer = ask(&mut socket, &line, "", update);
        assert!(answer.contains("\"kept\""), "{answer}");
    }
    clock.now().since(began).as_secs_f64()
}
