//! A node of a swarm as a process behind its proxy, and what the tests ask of it.

use std::net::SocketAddr;
use std::time::Duration;

use serde_json::{Value, json};
use socket2::{Domain, Socket, Type};

use crate::http::client::{Response, get, post_json};
use crate::http::process::Process;
use crate::http::swarm::proxy::{PartitionMode, Proxy};
use crate::storage::Redis;

/// Flags of a node with the longest lease, which a busy machine does not let lapse.
pub const LONG_LEASE: &str = "--durability sync --lease 10s";
/// Flags of a node that soon notices what others do.
pub const SHORT_LEASE: &str = "--durability sync --lease 300ms";

/// A live system whose solution is `b`.
pub const IDENTITY: &str =
    r#"{"matrix": [[1, 0], [0, 1]], "vector": [0, 1], "options": {"live": true}}"#;

pub struct Node {
    pub process: Process,
    /// Where clients reach it. No cut touches them.
    pub address: SocketAddr,
    pub advertised: SocketAddr,
    proxy: Option<Proxy>,
    flags: String,
    /// They keep both ports from other tests while the node is down.
    _ports: [Socket; 2],
}

impl Node {
    /// `flags` are separated by spaces.
    pub fn start(redis: &Redis, flags: &str) -> Self {
        Self::with_store(&redis.address(), flags)
    }

    /// Starts a node that reaches Redis at this URL.
    pub fn with_store(store: &str, flags: &str) -> Self {
        let ports = [reserve_port(), reserve_port()];
        let [address, advertised] =
            ports.each_ref().map(|port| port.local_addr().unwrap().as_socket().unwrap());
        let flags = format!("--store {store} --advertise {advertised} {flags}");
        let (proxy, process) = launch(address, advertised, &flags);
        Self { process, address, advertised, proxy, flags, _ports: ports }
    }

    pub fn restart(&mut self) {
        (self.proxy, self.process) = launch(self.address, self.advertised, &self.flags);
    }

    pub fn kill(&mut self) {
        self.proxy = None;
        self.process.kill();
    }

    /// Returns its exit code.
    pub fn drain(&mut self) -> Option<i32> {
        self.process.signal("-TERM");
        let code = self.process.wait().unwrap().code();
        self.proxy = None;
        code
    }

    pub fn proxy(&self) -> &Proxy {
        self.proxy.as_ref().expect("the node runs")
    }

    /// Cuts the connections that the other node dials to this one.
    pub fn partition_from(&self, other: &Self, mode: PartitionMode) {
        self.proxy().partition(other.process.id(), mode);
    }

    /// How answers name it.
    pub fn name(&self) -> String {
        format!("http://{}", self.advertised)
    }

    /// Waits until it lists so many nodes, with itself.
    pub fn await_nodes(&self, count: usize) -> Vec<Value> {
        eventually("the nodes know each other", || {
            let cluster = get(self.address, "/api/v1/swarm").json();
            cluster["nodes"].as_array().filter(|nodes| nodes.len() == count).cloned()
        })
    }

    /// Opens a session and returns its path.
    pub fn open(&self, body: &str) -> String {
        let opened = self.retry_on_503(|| post_json(self.address, "/api/v1/sessions", body)).json();
        let id = opened["session_id"].as_str().unwrap_or_else(|| panic!("{opened}"));
        format!("/api/v1/sessions/{id}")
    }

    pub fn get(&self, path: &str) -> Response {
        self.retry_on_503(|| get(self.address, path))
    }

    /// Asks again after a 503, as clients do: on a busy machine short leases lapse.
    pub fn retry_on_503(&self, send: impl Fn() -> Response) -> Response {
        let description = format!("{} answers", self.name());
        eventually(&description, || Some(send()).filter(|response| response.status != 503))
    }

    /// Adds 1 to the first entry of `b`, by an update that has these members beside.
    pub fn add(&self, session: &str, mut update: Value) -> Response {
        update["delta_costs"] = json!({"indices": [0], "values": [1]});
        post_json(self.address, &format!("{session}/costs"), &update.to_string())
    }

    pub fn solution(&self, session: &str) -> Vec<f64> {
        let state = self.get(&format!("{session}/solution?settled=1")).json();
        assert_eq!(state["settled"], true, "{state}");
        serde_json::from_value(state["x"].clone()).unwrap()
    }

    /// How many additions have counted in a session of [`IDENTITY`].
    pub fn additions(&self, session: &str) -> i64 {
        self.solution(session)[0].round() as i64
    }
}

/// The members that give an update a name.
pub fn idempotency_key(sequence: u64) -> Value {
    json!({"source_node": "test", "sequence": sequence})
}

/// Looks until something is found, for a minute at least.
#[track_caller]
pub fn eventually<T>(description: &str, mut poll: impl FnMut() -> Option<T>) -> T {
    for _ in 0..6_000 {
        if let Some(found) = poll() {
            return found;
        }
        pause();
    }
    panic!("it never came true that {description}");
}

#[allow(clippy::disallowed_methods, reason = "a client that waits before it asks again")]
pub fn pause() {
    std::thread::sleep(Duration::from_millis(10));
}

fn launch(address: SocketAddr, advertised: SocketAddr, flags: &str) -> (Option<Proxy>, Process) {
    let flags: Vec<&str> = flags.split_whitespace().collect();
    (Some(Proxy::start(advertised, address)), Process::start_at(address, &flags))
}

/// A free port that refuses connections until somebody listens there.
fn reserve_port() -> Socket {
    let socket = Socket::new(Domain::IPV4, Type::STREAM, None).unwrap();
    socket.set_reuse_address(true).unwrap();
    socket.bind(&SocketAddr::from(([127, 0, 0, 1], 0)).into()).unwrap();
    socket
}
