//! Node identities, leases and session owners as stored in Redis.

use std::net::{Ipv6Addr, SocketAddr, UdpSocket};
use std::time::Duration;

use ::redis::ConnectionAddr;
use serde::{Deserialize, Serialize};
use weir_policy::claim::ProcessId;
use weir_policy::formats::FormatRange;
use weir_policy::ids::PublicKey;

use super::url::RedisUrl;
use crate::{NodeAddress, Peer};

/// What a node publishes about itself in Redis so that other nodes can find it: its address, host
/// name, random process ID, lease duration and public key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NodeIdentity {
    /// The name by which statuses, logs and alerts refer to the node.
    pub name: String,
    /// The address at which clients reach the node. It is unique within the cluster.
    pub address: SocketAddr,
    /// Whether the node serves HTTPS.
    pub is_encrypted: bool,
    /// The host name, for display.
    pub host: String,
    /// A random ID that distinguishes this process from earlier and later ones at the same address.
    pub run: u64,
    /// Lease duration. The node is considered down if it does not renew its lease within this time.
    pub lease: Duration,
    /// The public key that authenticates the node's cluster links.
    pub key: PublicKey,
    pub formats: FormatRange,
}

/// What a node's lease says about it, as stored in JSON.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Lease {
    pub run: u64,
    /// Empty in format 12.
    #[serde(default)]
    pub name: String,
    #[serde(default = "unstated_formats")]
    pub formats: FormatRange,
    pub host: String,
    pub sessions: usize,
    pub lease_ms: u64,

    pub is_encrypted: bool,
    pub key: PublicKey,
}

/// Returns what is known of a node whose lease states no formats.
fn unstated_formats() -> FormatRange {
    FormatRange { oldest: 12, newest: 16 }
}

/// The server process that owns a session in Redis: the node's address and a random ID that changes
/// at each restart.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Owner {
    pub address: SocketAddr,
    pub run: u64,
}

impl NodeIdentity {
    /// Returns the address to advertise for a server bound to `bound`. A wildcard IP address is
    /// replaced by the local address that routes to Redis.
    pub fn advertised_address(redis: &str, bound: SocketAddr) -> SocketAddr {
        let local_ip = || {
            let url = RedisUrl::parse(redis).ok()?;
            let target = match url.hosts[0].addr() {
                ConnectionAddr::Tcp(host, port) | ConnectionAddr::TcpTls { host, port, .. } => {
                    (host.clone(), *port)
                }
                _ => return None,
            };
            // Connecting a UDP socket sends nothing; it only looks up the route.
            let socket = UdpSocket::bind((Ipv6Addr::UNSPECIFIED, 0));
            let socket = socket.or_else(|_| UdpSocket::bind(("0.0.0.0", 0))).ok()?;
            socket.connect(target).ok()?;
            Some(socket.local_addr().ok()?.ip().to_canonical())
        };
        if bound.ip().is_unspecified() {
            SocketAddr::new(local_ip().unwrap_or(bound.ip()), bound.port())
        } else {
            bound
        }
    }

    pub(crate) fn to_lease(&self, sessions: usize) -> Lease {
        Lease {
            run: self.run,
            name: self.name.clone(),
            formats: self.formats,
            host: self.host.clone(),
            sessions,
            lease_ms: self.lease.as_millis() as u64,
            is_encrypted: self.is_encrypted,
            key: self.key,
        }
    }

    pub fn owner(&self) -> Owner {
        Owner { address: self.address, run: self.run }
    }
}

impl Lease {
    pub(crate) fn to_peer(&self, socket: SocketAddr, lease_remaining: Duration) -> Peer {
        Peer {
            name: if self.name.is_empty() { socket.to_string() } else { self.name.clone() },
            address: NodeAddress { socket, is_encrypted: self.is_encrypted },
            host: self.host.clone(),
            sessions: self.sessions,
            lease_remaining,
            key: self.key,
            formats: self.formats,
        }
    }
}

impl std::fmt::Display for Owner {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{} {}", self.address, self.run)
    }
}

impl Owner {
    pub fn process(self) -> ProcessId {
        let digest = blake3::hash(self.to_string().as_bytes());
        ProcessId(u64::from_le_bytes(std::array::from_fn(|byte| digest.as_bytes()[byte])))
    }

    pub fn parse(text: &str) -> Option<Self> {
        let (address, run) = text.split_once(' ')?;
        Some(Self { address: address.parse().ok()?, run: run.parse().ok()? })
    }
}
