//! The nodes that share a Redis, as they name themselves there.

use std::net::{Ipv6Addr, SocketAddr, UdpSocket};
use std::time::Duration;

use ::redis::{Client, ConnectionAddr};
use serde::{Deserialize, Serialize};

use crate::ids::PublicKey;

/// How a node presents itself to the others.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NodeIdentity {
    /// Where its clients reach it. No two nodes have the same.
    pub address: SocketAddr,
    /// Whether it speaks HTTPS there.
    pub is_encrypted: bool,
    /// The machine, for people.
    pub host: String,
    /// Tells this run of the node from others at its address.
    pub run: u64,
    /// The node counts as gone when it has not renewed its lease for so long.
    pub lease: Duration,
    /// By which the others know it when they connect.
    pub key: PublicKey,
}

/// What stands under the key of a node. Members that a later version adds are passed over.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Lease {
    pub run: u64,
    pub host: String,
    pub sessions: usize,
    pub lease_ms: u64,
    #[serde(default)]
    pub is_encrypted: bool,
    pub key: Option<PublicKey>,
}

/// Who writes a session: an address and a run.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Owner {
    pub address: SocketAddr,
    pub run: u64,
}

impl NodeIdentity {
    /// Where others reach a server that is bound here: where it listens on all addresses, at the one from which this
    /// machine reaches the Redis.
    pub fn advertised_address(redis: &str, bound: SocketAddr) -> SocketAddr {
        let local_ip = || {
            let client = Client::open(redis).ok()?;
            let target = match client.get_connection_info().addr() {
                ConnectionAddr::Tcp(host, port) | ConnectionAddr::TcpTls { host, port, .. } => {
                    (host.clone(), *port)
                }
                _ => return None,
            };
            // Nothing is sent: the system only looks for the way.
            let socket = UdpSocket::bind((Ipv6Addr::UNSPECIFIED, 0));
            let socket = socket.or_else(|_| UdpSocket::bind(("0.0.0.0", 0))).ok()?;
            socket.connect(target).ok()?;
            Some(socket.local_addr().ok()?.ip().to_canonical())
        };
        match bound.ip().is_unspecified() {
            true => SocketAddr::new(local_ip().unwrap_or(bound.ip()), bound.port()),
            false => bound,
        }
    }

    pub fn lease_json(&self, sessions: usize) -> String {
        let lease_ms = self.lease.as_millis() as u64;
        let (run, host, is_encrypted) = (self.run, self.host.clone(), self.is_encrypted);
        let lease_json = Lease { run, host, sessions, lease_ms, is_encrypted, key: Some(self.key) };
        serde_json::to_string(&lease_json).expect("it has names and numbers alone")
    }

    pub fn owner(&self) -> Owner {
        Owner { address: self.address, run: self.run }
    }
}

impl Lease {
    pub fn parse(text: &[u8]) -> Option<Self> {
        serde_json::from_slice(text).ok()
    }
}

impl std::fmt::Display for Owner {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{} {}", self.address, self.run)
    }
}

impl Owner {
    pub fn parse(text: &[u8]) -> Option<Self> {
        let (address, run) = std::str::from_utf8(text).ok()?.split_once(' ')?;
        Some(Self { address: address.parse().ok()?, run: run.parse().ok()? })
    }
}
