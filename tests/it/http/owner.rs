//! The second pass of these tests, in which clients ask a node that owns no session.
//!
//! With `RELAYED` set, a server without a store of its own becomes a front: it shares a Redis with an [`Owner`], and has
//! no room. So the owner opens every session, and the front relays. The tests are the same.

use std::net::SocketAddr;
use std::process::Command;
use std::time::Duration;

use serde_json::Value;
use weir::ids::PublicKey;
use weir::runtime::config::NodeConfig;
use weir::runtime::storage::Storage;
use weir::runtime::storage::redis::{NodeIdentity, RedisStorage};

use crate::http::process::Process;
use crate::storage::Redis;

/// That of `weir serve`.
const LEASE: Duration = Duration::from_secs(3);

/// Whether this is the second pass.
pub fn is_relayed() -> bool {
    std::env::var_os("RELAYED").is_some()
}

/// An acknowledgement as a server without a store gives it. The owner has a store, so it must name a durability.
pub fn without_durability(mut ack: Value) -> Value {
    if is_relayed() {
        assert!(matches!(ack["durability"].as_str(), Some("pending" | "durable")), "{ack}");
        let fields = ack.as_object_mut().unwrap();
        fields.retain(|name, _| name != "durability" && name != "durable_within_ms");
    }
    ack
}

/// The node behind a front, and their Redis. Dropping it drains it, and checks that it ends well.
pub struct Owner {
    process: Process,
    redis: Redis,
}

impl Owner {
    /// One with these arguments of `weir serve`.
    pub fn start(arguments: &[&str]) -> Self {
        let redis = Redis::with_settings(vec!["--appendfsync".into(), "no".into()]);
        let mut command = Command::new(env!("CARGO_BIN_EXE_weir"));
        command.args(["serve", "--port", "0", "--store", &redis.address()]).args(arguments);
        Self { process: Process::spawn_and_await_listening(&mut command), redis }
    }

    /// One with these settings.
    pub fn with_config(node: &NodeConfig) -> Self {
        let NodeConfig { stall_timeout, max_session_duration, max_history_bytes, .. } = *node;
        let defaults = NodeConfig::for_cores(2);
        let forwarded =
            NodeConfig { stall_timeout, max_session_duration, max_history_bytes, ..defaults };
        assert_eq!(*node, forwarded, "each setting that a test changes needs its flag here");
        Self::start(&[
            &format!("--workers={}", node.workers),
            &format!("--stall-timeout={}ms", stall_timeout.as_millis()),
            &format!("--max-session-duration={}ms", max_session_duration.as_millis()),
            &format!("--history-size={max_history_bytes}B"),
        ])
    }

    /// The `--store` of a front.
    pub fn store_url(&self) -> String {
        self.redis.address()
    }

    /// The same for a front in this process.
    pub fn storage(
        &self,
        address: SocketAddr,
        is_encrypted: bool,
        key: PublicKey,
    ) -> Box<dyn Storage> {
        let identity =
            NodeIdentity { address, is_encrypted, host: "front".into(), run: 1, lease: LEASE, key };
        Box::new(
            RedisStorage::open(&self.store_url(), Duration::from_secs(3_600), identity).unwrap(),
        )
    }
}

impl Drop for Owner {
    fn drop(&mut self) {
        if !std::thread::panicking() {
            self.process.signal("-TERM");
            assert!(self.process.wait().unwrap().success(), "the owner ends well");
        }
    }
}
