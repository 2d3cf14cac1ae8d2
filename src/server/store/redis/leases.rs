//! Leases in Redis. They have their own connection, so that a renewal never waits behind data, and
//! are renewed even if Redis is out of memory.
//!
//! | key | contents |
//! |---|---|
//! | `weir:{nodes}` | hash: `EXPIRY KEY JSON` by node address; `format`, which a node must support; and `stops`, which makes all nodes verify their sessions when it changes |
//! | `weir:{nodes}:secret` | the time of its creation, and the secret for signed links |
//!
//! Times are on the clock of Redis. An expired lease stays until its node's sessions are taken over.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use ::redis::Cmd;
use weir_policy::ids::PublicKey;

use super::connection::{RedisConnection, Reply, parse_reply, script};
use super::identity::{Lease, NodeIdentity};
use super::primaries::{MarkerKeys, Primaries, PrimaryChange};
use super::scripts::{COUNT_STOP, LEASES, REQUIRE_FORMAT, SECRET};
use super::settings::{Safety, SettingsCheck};
use crate::layout::check_required_format;
use crate::{LeaseRenewal, LeaseStore, Peer, SharedSecret, StorageError};

const NODES_KEY: &str = "weir:{nodes}";

/// Shortest timeout for a renewal, so that a short lease tolerates a busy Redis.
const MIN_TIMEOUT: Duration = Duration::from_millis(500);

/// What a node's lease connection publishes on behalf of its data connection.
#[derive(Default)]
pub(crate) struct Published {
    pub sessions: AtomicUsize,
    /// The secret for signed links, if the node uses one.
    pub secret: OnceLock<DatedSecret>,
}

pub(crate) struct DatedSecret {
    pub secret: SharedSecret,
    /// The time of its creation, in microseconds on the clock of Redis.
    pub created: u64,
}

/// The leases of all nodes at one moment.
pub(crate) struct Nodes {
    /// Includes those that have expired.
    pub leases: BTreeMap<SocketAddr, NodeLease>,
    /// The format that a node must support to get a lease, or 0 before the first one has.
    pub required_format: u8,
    /// The lease that the command addressed, as it was before.
    previous: Option<NodeLease>,
    /// How often a node has stopped a lost session that another one may be serving.
    stops: Option<String>,
}

/// A lease as it was read from Redis.
pub(crate) struct NodeLease {
    pub lease: Lease,
    /// When it expires, in milliseconds on the clock of Redis. Each renewal moves that.
    pub expiry_ms: u64,
    /// The time until it expires, which is zero if it has.
    pub remaining: Duration,
}

impl NodeLease {
    /// Parses `EXPIRY KEY JSON`.
    fn parse(text: &str, now_ms: u64) -> Option<Self> {
        let (expiry_ms, rest) = text.split_once(' ')?;
        let (_key, json) = rest.split_once(' ')?;
        let expiry_ms: u64 = expiry_ms.parse().ok()?;
        let remaining = Duration::from_millis(expiry_ms.saturating_sub(now_ms));
        let lease = serde_json::from_str(json).ok()?;
        Some(Self { lease, expiry_ms, remaining })
    }

    pub(crate) fn is_valid(&self) -> bool {
        !self.remaining.is_zero()
    }
}

impl Nodes {
    pub(crate) fn read_command() -> Cmd {
        let mut command = script(&LEASES, &[NODES_KEY.to_owned()]);
        command.arg("read");
        command
    }

    /// Returns the command that removes the lease of `address` if it has expired.
    pub(crate) fn forget_command(address: SocketAddr) -> Cmd {
        action("forget", address)
    }

    /// Returns the command after which each node verifies its sessions, at its next renewal.
    pub(crate) fn count_stop_command() -> Cmd {
        script(&COUNT_STOP, &[NODES_KEY.to_owned()])
    }

    /// Returns the command that raises the required format if it can, and responds with the result.
    pub(crate) fn require_format_command(format: u8) -> Cmd {
        let mut command = script(&REQUIRE_FORMAT, &[NODES_KEY.to_owned()]);
        command.arg(format);
        command
    }

    pub(crate) fn parse(reply: Reply) -> Result<Self, StorageError> {
        let (now_ms, previous, fields): (u64, String, BTreeMap<String, String>) =
            parse_reply(reply?)?;
        let leases = fields.iter().filter_map(|(address, text)| {
            Some((address.parse().ok()?, NodeLease::parse(text, now_ms)?))
        });
        let required_format = fields.get("format").map_or(Ok(0), |format| format.parse());
        let invalid =
            |_| StorageError::new(format!("invalid field `format` in the Redis key `{NODES_KEY}`"));
        Ok(Self {
            required_format: required_format.map_err(invalid)?,
            leases: leases.collect(),
            previous: NodeLease::parse(&previous, now_ms),
            stops: fields.get("stops").cloned(),
        })
    }

    /// Returns the lease of `address`, unless it has expired.
    pub(crate) fn valid(&self, address: SocketAddr) -> Option<&NodeLease> {
        self.leases.get(&address).filter(|node| node.is_valid())
    }

    /// Returns the nodes that have a valid lease, except for the one at `local`.
    fn peers_of(&self, local: SocketAddr) -> Vec<Peer> {
        self.leases
            .iter()
            .filter(|(address, node)| **address != local && node.is_valid())
            .map(|(address, node)| node.lease.to_peer(*address, node.remaining))
            .collect()
    }
}

/// One node's access to the leases.
pub(crate) struct RedisLeases {
    connection: RedisConnection,
    settings: SettingsCheck,
    identity: NodeIdentity,
    published: Arc<Published>,
    /// The number of connects that the previous renewal saw.
    connects: u64,
    /// The count of stopped sessions that it saw.
    stops: Option<String>,
    /// The primaries as they were last read.
    primaries: Primaries,
    marker_keys: MarkerKeys,
    /// Whether the previous renewal failed.
    has_failed: bool,
}

impl RedisLeases {
    /// Creates the access with a connection of its own to the Redis of `data`, which has `primaries`.
    pub(crate) fn new(
        data: &RedisConnection,
        primaries: Primaries,
        identity: NodeIdentity,
        published: Arc<Published>,
    ) -> Self {
        Self {
            connection: data.duplicate_with_timeout(timeout(&identity)),
            settings: SettingsCheck::new(),
            identity,
            published,
            connects: 0,
            stops: None,
            primaries,
            marker_keys: MarkerKeys::default(),
            has_failed: false,
        }
    }

    /// Reads the primaries again, and returns how they have changed.
    fn refresh_primaries(&mut self) -> Result<PrimaryChange, StorageError> {
        let timeout = timeout(&self.identity);
        let primaries = match Primaries::read(&mut self.connection, &mut self.marker_keys, timeout)
        {
            Ok(primaries) => primaries,
            // In a Redis Cluster, a primary that does not respond must not cost the lease.
            Err(_) if self.connection.is_cluster() => return Ok(PrimaryChange::None),
            Err(error) => return Err(error),
        };
        let earlier = std::mem::replace(&mut self.primaries, primaries);
        Ok(self.primaries.change_since(&earlier))
    }

    /// Stores `lease` and the secret, and returns all leases once the replicas have them too.
    fn store_lease(&mut self, lease: &Lease) -> Result<Nodes, StorageError> {
        let json = serde_json::to_string(lease).expect("a lease is always serializable");
        let mut renew = action("renew", self.identity.address);
        renew.arg(key_text(lease.key)).arg(lease.lease_ms).arg(json);

        let published = self.published.secret.get();
        let mut commands = vec![renew];
        if let Some(DatedSecret { secret, created }) = published {
            commands.push(secret_command(secret.get(), *created));
        }
        let mut replies = self.connection.write_all(&commands)?;

        let nodes = Nodes::parse(replies.remove(0))?;
        if let Some(published) = published
            && let Some(reply) = replies.pop()
        {
            let (secret_in_force, _) = parse_secret(reply)?;
            published.secret.set(secret_in_force);
        }
        Ok(nodes)
    }

    /// Renews the lease, and compares the primaries with those of the previous renewal.
    fn try_renew(&mut self) -> Result<LeaseRenewal, StorageError> {
        let lease = self.identity.to_lease(self.published.sessions.load(Ordering::Relaxed));
        let nodes = self.store_lease(&lease)?;
        check_required_format(nodes.required_format, self.identity.formats)?;
        let change = self.refresh_primaries()?;
        let has_reconnected = self.connects != self.connection.connects;
        self.connects = self.connection.connects;
        let has_new_stop = self.stops != nodes.stops;
        self.stops.clone_from(&nodes.stops);

        // Outside a cluster, the first connection that reaches a new primary has reset the others.
        if self.has_failed || (change != PrimaryChange::None && self.connection.is_cluster()) {
            self.connection.reset_others();
        }

        let safety = self.settings.run(self.connection.url(), &self.primaries);
        let was_held = nodes
            .previous
            .as_ref()
            .is_some_and(|previous| previous.lease.run == self.identity.run && previous.is_valid());
        Ok(LeaseRenewal {
            local: lease.to_peer(self.identity.address, self.identity.lease),
            peers: nodes.peers_of(self.identity.address),
            required_format: nodes.required_format,
            has_store_changed: has_reconnected || has_new_stop || change != PrimaryChange::None,
            was_held,
            was_erased: change == PrimaryChange::Erasure,
            is_full: self.primaries.is_any_full(),
            is_unsafe: matches!(safety, Safety::Unsafe(_)),
            warnings: Vec::from_iter(safety.warning()),
        })
    }
}

/// Returns the timeout for each step of a renewal. It leaves time for another attempt on a new
/// connection before the lease expires.
fn timeout(identity: &NodeIdentity) -> Duration {
    MIN_TIMEOUT.max(identity.lease / 3)
}

impl LeaseStore for RedisLeases {
    fn renew(&mut self) -> Result<LeaseRenewal, StorageError> {
        let renewal = self.try_renew();
        self.has_failed = renewal.is_err();
        renewal
    }

    fn end(&mut self, address: SocketAddr, key: PublicKey) -> Result<(), StorageError> {
        self.connection.query(action("end", address).arg(key_text(key))).map(drop)
    }
}

fn action(name: &str, address: SocketAddr) -> Cmd {
    let mut command = script(&LEASES, &[NODES_KEY.to_owned()]);
    command.arg(name).arg(address.to_string());
    command
}

fn key_text(key: PublicKey) -> String {
    key.0.iter().map(|byte| format!("{byte:02x}")).collect()
}

/// Returns the command that offers `secret`. `created` is 0 for a new one.
pub(crate) fn secret_command(secret: [u8; 32], created: u64) -> Cmd {
    let mut command = script(&SECRET, &[format!("{NODES_KEY}:secret")]);
    command.arg(created).arg(&secret[..]);
    command
}

/// Returns the secret in force and the time of its creation.
pub(crate) fn parse_secret(reply: Reply) -> Result<([u8; 32], u64), StorageError> {
    let (created, secret): (u64, Vec<u8>) = parse_reply(reply?)?;
    let invalid =
        |_| StorageError::new(format!("invalid Redis key `{NODES_KEY}:secret`; delete it"));
    Ok((secret.try_into().map_err(invalid)?, created))
}
