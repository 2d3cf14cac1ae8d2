//! A cluster node running as a process behind a proxy, with request helpers for tests.

use std::net::SocketAddr;

use rustix::process::Signal;
use serde_json::{Value, json};
use socket2::{Domain, Socket, Type};

use crate::http::swarm::proxy::{PartitionMode, Proxy};
use crate::support::http::client::{Response, get, post_json};
use crate::support::http::process::Process;
use crate::support::redis::Redis;
use crate::support::wait::eventually;

/// Flags for a node with the maximum lease, which does not expire even on a busy machine.
pub(crate) const LONG_LEASE: &str = "--durability sync --lease 10s";
/// Flags for a node with a short lease, which detects changes in the cluster quickly.
pub(crate) const SHORT_LEASE: &str = "--durability sync --lease 300ms";

/// Size of the range of versions, and of frame sequence numbers, that each epoch of a session has.
pub(crate) const NUMBERS_PER_EPOCH: u64 = 10_000_000_000;

/// A server process that other nodes reach through a [`Proxy`].
pub(crate) struct Node {
    pub process: Process,
    /// The address for clients. Partitions do not affect it.
    pub address: SocketAddr,
    pub advertised: SocketAddr,
    proxy: Option<Proxy>,
    flags: String,
    /// Sockets that reserve both ports against other tests while the node is down.
    _ports: [Socket; 2],
}

impl Node {
    /// Starts a node with the given space-separated `flags`.
    pub(crate) fn start(redis: &Redis, flags: &str) -> Self {
        Self::with_store(&redis.address(), flags)
    }

    /// Starts a node that reaches Redis at the URL `store`.
    pub(crate) fn with_store(store: &str, flags: &str) -> Self {
        let ports = [reserve_port(), reserve_port()];
        let [address, advertised] =
            ports.each_ref().map(|port| port.local_addr().unwrap().as_socket().unwrap());
        let flags = format!("--store {store} --advertise {advertised} {flags}");
        let (proxy, process) = launch(address, advertised, &flags);
        Self { process, address, advertised, proxy, flags, _ports: ports }
    }

    pub(crate) fn restart(&mut self) {
        (self.proxy, self.process) = launch(self.address, self.advertised, &self.flags);
    }

    /// Restarts a node that may not become ready.
    pub(crate) fn restart_without_waiting(&mut self) {
        let flags: Vec<&str> = self.flags.split_whitespace().collect();
        self.proxy = Some(Proxy::start(self.advertised, self.address));
        self.process = Process::start_without_waiting(self.address, &flags);
    }

    pub(crate) fn kill(&mut self) {
        self.proxy = None;
        self.process.kill();
    }

    /// Sends SIGTERM, waits for the node to exit and returns its exit code.
    pub(crate) fn drain(&mut self) -> Option<i32> {
        self.process.signal(Signal::TERM);
        let code = self.process.wait().unwrap().code();
        self.proxy = None;
        code
    }

    pub(crate) fn proxy(&self) -> &Proxy {
        self.proxy.as_ref().expect("the node should be running")
    }

    /// Disrupts the connections that `other` opens to this node.
    pub(crate) fn partition_from(&self, other: &Self, mode: PartitionMode) {
        self.proxy().partition(other.process.id(), mode);
    }

    /// Returns the URL that identifies this node in API responses.
    pub(crate) fn name(&self) -> String {
        format!("http://{}", self.advertised)
    }

    /// Waits until this node lists `count` nodes, including itself, and returns the list.
    pub(crate) fn await_nodes(&self, count: usize) -> Vec<Value> {
        eventually("the nodes know each other", || {
            let cluster = get(self.address, "/api/v1/swarm").json();
            cluster["nodes"].as_array().filter(|nodes| nodes.len() == count).cloned()
        })
    }

    /// Opens a session and returns its path.
    pub(crate) fn open(&self, body: &str) -> String {
        let opened = self.retry_on_503(|| post_json(self.address, "/api/v1/sessions", body)).json();
        let id = opened["session_id"].as_str().unwrap_or_else(|| panic!("{opened}"));
        format!("/api/v1/sessions/{id}")
    }

    pub(crate) fn get(&self, path: &str) -> Response {
        self.retry_on_503(|| get(self.address, path))
    }

    /// Retries `send` while it returns 503, as a client would. Short leases can expire on a busy
    /// machine.
    pub(crate) fn retry_on_503(&self, send: impl Fn() -> Response) -> Response {
        let description = format!("{} responds with a status other than 503", self.name());
        eventually(&description, || Some(send()).filter(|response| response.status != 503))
    }

    /// Adds 1 to `b[0]`. `update` supplies any other fields of the request.
    pub(crate) fn add(&self, session: &str, mut update: Value) -> Response {
        update["delta_costs"] = json!({"indices": [0], "values": [1]});
        post_json(self.address, &format!("{session}/costs"), &update.to_string())
    }

    pub(crate) fn solution(&self, session: &str) -> Vec<f64> {
        let state = self.get(&format!("{session}/solution?settled=1")).json();
        assert_eq!(state["settled"], true, "{state}");
        serde_json::from_value(state["x"].clone()).unwrap()
    }

    /// Returns the number of additions applied to an [`IDENTITY`] session.
    pub(crate) fn additions(&self, session: &str) -> i64 {
        self.solution(session)[0].round() as i64
    }
}

/// Returns the JSON fields that form an update's idempotency key.
pub(crate) fn idempotency_key(sequence: u64) -> Value {
    json!({"source_node": "test", "sequence": sequence})
}

fn launch(address: SocketAddr, advertised: SocketAddr, flags: &str) -> (Option<Proxy>, Process) {
    let flags: Vec<&str> = flags.split_whitespace().collect();
    (Some(Proxy::start(advertised, address)), Process::start_at(address, &flags))
}

/// Reserves a free port. It refuses connections until another socket listens on it.
pub(crate) fn reserve_port() -> Socket {
    let socket = Socket::new(Domain::IPV4, Type::STREAM, None).unwrap();
    socket.set_reuse_address(true).unwrap();
    socket.bind(&SocketAddr::from(([127, 0, 0, 1], 0)).into()).unwrap();
    socket
}
