//! Relayed mode: a second run of the HTTP tests, in which clients connect to a node that owns no
//! sessions.
//!
//! If the environment variable `RELAYED` is set, each test server without its own store becomes a
//! relay node: it shares a Redis store with an [`Owner`] and has a session limit of zero. The owner
//! therefore runs every session, and the relay node forwards requests to it. The tests themselves
//! are unchanged.

use std::net::SocketAddr;
use std::process::Command;
use std::time::Duration;

use rustix::process::Signal;
use serde_json::Value;
use weir_policy::formats::FORMATS;
use weir_policy::ids::PublicKey;
use weir_runtime::config::NodeConfig;
use weir_store::SessionLog;
use weir_store::redis::{NodeIdentity, RedisStorage};

use crate::support::http::process::Process;
use crate::support::redis::Redis;

/// Default lease duration of `weir serve`.
const LEASE: Duration = Duration::from_secs(3);

/// Returns whether the tests are running in relayed mode.
pub(crate) fn is_relayed() -> bool {
    std::env::var_os("RELAYED").is_some()
}

/// Normalizes an acknowledgement to that of a server without a store. In relayed mode the owner has
/// a store, so this asserts that `durability` is present and removes the durability fields.
pub(crate) fn without_durability(mut ack: Value) -> Value {
    if is_relayed() {
        assert!(matches!(ack["durability"].as_str(), Some("pending" | "durable")), "{ack}");
        let fields = ack.as_object_mut().unwrap();
        fields.retain(|name, _| name != "durability" && name != "durable_within_ms");
    }
    ack
}

/// The node that owns the sessions in relayed mode, and the shared Redis server. Dropping it drains
/// the node and checks that it exits successfully.
pub(crate) struct Owner {
    process: Process,
    redis: Redis,
}

impl Owner {
    /// Starts Redis and an owner node with additional `weir serve` arguments.
    pub(crate) fn start(arguments: &[&str]) -> Self {
        let redis = Redis::start();
        let mut command = Command::new(env!("CARGO_BIN_EXE_weir"));
        command.args(["serve", "--port", "0", "--store", &redis.address()]).args(arguments);
        Self { process: Process::spawn_and_await_listening(&mut command), redis }
    }

    /// Starts an owner node with the flags that correspond to `node`. Panics if `node` changes a
    /// setting that is not forwarded.
    pub(crate) fn with_config(node: &NodeConfig) -> Self {
        let NodeConfig { stall_timeout, max_session_duration, max_history_bytes, .. } = *node;
        // Responses are charged to the node that sends them.
        let max_request_memory_bytes = node.max_request_memory_bytes;
        let NodeConfig { event_loops, session_idle_timeout, .. } = *node;
        let defaults =
            NodeConfig { event_loops, max_request_memory_bytes, ..NodeConfig::for_cores(2) };
        let forwarded = NodeConfig {
            stall_timeout,
            max_session_duration,
            session_idle_timeout,
            max_history_bytes,
            ..defaults
        };
        assert_eq!(
            format!("{node:?}"),
            format!("{forwarded:?}"),
            "a test changes a setting that is not forwarded; add its flag here"
        );

        Self::start(&[
            &format!("--workers={}", node.workers),
            &format!("--http-threads={event_loops}"),
            &format!("--stall-timeout={}ms", stall_timeout.as_millis()),
            &format!("--max-session-duration={}ms", max_session_duration.as_millis()),
            &format!("--max-idle={}ms", session_idle_timeout.as_millis()),
            &format!("--history-size={max_history_bytes}B"),
        ])
    }

    pub(crate) fn address(&self) -> SocketAddr {
        self.process.address
    }

    /// Returns the `--store` URL for a relay node.
    pub(crate) fn store_url(&self) -> String {
        self.redis.address()
    }

    /// Opens the shared store for a relay node that runs in the test process.
    pub(crate) fn storage(
        &self,
        address: SocketAddr,
        is_encrypted: bool,
        key: PublicKey,
    ) -> Box<dyn SessionLog> {
        let identity = NodeIdentity {
            name: "front".into(),
            address,
            is_encrypted,
            host: "front".into(),
            run: 1,
            lease: LEASE,
            key,
            formats: FORMATS,
        };
        let time_to_live = Duration::from_secs(3_600);
        let copies = self.redis.recovery_dir();
        Box::new(RedisStorage::open(&self.store_url(), time_to_live, identity, copies).unwrap())
    }
}

impl Drop for Owner {
    fn drop(&mut self) {
        if !std::thread::panicking() {
            self.process.signal(Signal::TERM);
            assert!(self.process.wait().unwrap().success(), "the owner node exits successfully");
        }
    }
}
