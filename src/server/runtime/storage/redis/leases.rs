//! Leases in Redis. They have their own connection, so that a renewal never waits behind data, and
//! are renewed even if Redis is out of memory.
//!
//! | key | contents |
//! |---|---|
//! | `weir:{nodes}` | hash: `EXPIRY KEY JSON` by node address |
//! | `weir:{nodes}:secret` | the time of its creation, and the secret for signed links |
//!
//! Times are on the clock of Redis. An expired lease stays until its node's sessions are taken over.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use ::redis::Cmd;
use weir_policy::ids::PublicKey;
use weir_policy::ownership::StoreRun;

use super::connection::{RedisConnection, Reply, parse_reply, script};
use super::identity::{Lease, NodeIdentity};
use super::primaries::{MarkerKeys, Primaries};
use super::server_info::{DurabilitySettings, ServerInfo};
use crate::storage::{LeaseRenewal, LeaseStore, Peer, SharedSecret, StorageError};

const NODES_KEY: &str = "weir:{nodes}";

/// Shortest timeout for a renewal, so that a short lease tolerates a busy Redis.
const MIN_TIMEOUT: Duration = Duration::from_millis(500);

/// Applies an action to one node's lease. Returns the time, the earlier lease and the whole hash.
/// A script that has deleted something may write although Redis is out of memory.
const NODES: &str = "
local nodes, action, address, key, duration, lease = KEYS[1], unpack(ARGV)
local time = redis.call('TIME')
local now = time[1] * 1000 + math.floor(time[2] / 1000)
local before = redis.call('HGET', nodes, address or '') or ''
local expiry, owner = before:match('^(%d+) (%x+) ')
if action == 'renew' then
  redis.call('HDEL', nodes, address)
  redis.call('HSET', nodes, address, string.format('%.0f %s %s', now + duration, key, lease))
elseif action == 'end' and owner == key then
  redis.call('HDEL', nodes, address)
  redis.call('HSET', nodes, address, '0' .. before:sub(#expiry + 1))
elseif action == 'forget' and tonumber(expiry or 0) <= now then
  redis.call('HDEL', nodes, address)
end
return {now, before, redis.call('HGETALL', nodes)}
";

/// Stores the given secret unless an older one is stored, and returns the older of the two with its
/// time. After Redis has lost the secret, the running nodes thus prevail over one that just started.
const SECRET: &str = "
local created, secret, time = ARGV[1], ARGV[2], redis.call('TIME')
if created == '0' then created = string.format('%.0f', time[1] * 1e6 + time[2]) end
local stored = redis.call('HMGET', KEYS[1], 'created', 'secret')
if stored[1] and tonumber(stored[1]) <= tonumber(created) then return stored end
redis.call('DEL', KEYS[1])
redis.call('HSET', KEYS[1], 'created', created, 'secret', secret)
return {created, secret}
";

/// What a node's lease connection publishes on behalf of its data connection.
#[derive(Default)]
pub(crate) struct Published {
    pub sessions: AtomicUsize,
    /// The secret for signed links and the time of its creation, if the node uses one.
    pub secret: OnceLock<(SharedSecret, u64)>,
}

/// The leases of all nodes at one moment.
pub(crate) struct Nodes {
    /// Each node's lease and the time until it expires, which is zero if it has.
    pub leases: BTreeMap<SocketAddr, (Lease, Duration)>,
    /// The lease that the command addressed, as it was before.
    previous: Option<(Lease, Duration)>,
}

impl Nodes {
    pub(crate) fn read_command() -> Cmd {
        let mut command = script(NODES, &[NODES_KEY.to_owned()]);
        command.arg("read");
        command
    }

    /// Returns the command that removes the lease of `address` if it has expired.
    pub(crate) fn forget_command(address: SocketAddr) -> Cmd {
        action("forget", address)
    }

    pub(crate) fn parse(reply: Reply) -> Result<Self, StorageError> {
        let (now, previous, fields): (u64, String, BTreeMap<String, String>) = parse_reply(reply?)?;
        let lease = |text: &str| {
            let (expiry, rest) = text.split_once(' ')?;
            let remaining = Duration::from_millis(expiry.parse::<u64>().ok()?.saturating_sub(now));
            Some((serde_json::from_str(rest.split_once(' ')?.1).ok()?, remaining))
        };
        let leases =
            fields.iter().filter_map(|(node, text)| Some((node.parse().ok()?, lease(text)?)));
        Ok(Self { leases: leases.collect(), previous: lease(&previous) })
    }

    /// Returns the lease of `address` and its remaining time, unless it has expired.
    pub(crate) fn valid(&self, address: SocketAddr) -> Option<&(Lease, Duration)> {
        self.leases.get(&address).filter(|(_, remaining)| !remaining.is_zero())
    }
}

/// One node's access to the leases.
pub(crate) struct RedisLeases {
    connection: RedisConnection,
    settings: DurabilitySettings,
    identity: NodeIdentity,
    published: Arc<Published>,
    /// The number of connects that the previous renewal saw.
    connects: u64,
    /// The primaries that were last identified.
    primaries: Primaries,
    marker_keys: MarkerKeys,
    /// Whether the lease must not be renewed before the primaries are identified, because it may state
    /// an earlier run, for which the other nodes would wait forever.
    is_identification_due: bool,
    has_failed: bool,
}

impl RedisLeases {
    /// Creates the access with a connection of its own to the Redis of `data`.
    pub(crate) fn new(
        data: &RedisConnection,
        settings: DurabilitySettings,
        identity: NodeIdentity,
        published: Arc<Published>,
    ) -> Self {
        Self {
            connection: data.duplicate_with_timeout(timeout(&identity)),
            settings,
            identity,
            published,
            connects: 0,
            primaries: Primaries::default(),
            marker_keys: MarkerKeys::default(),
            is_identification_due: true,
            has_failed: false,
        }
    }

    /// Returns warnings about the settings of the primaries that were last identified.
    fn warnings(&self) -> Vec<String> {
        let warnings = self.primaries.infos().flat_map(|info| info.warnings(self.settings));
        warnings.collect::<BTreeSet<_>>().into_iter().collect()
    }

    fn identify(&mut self) -> Result<Primaries, StorageError> {
        let primaries = self.marker_keys.identify(&mut self.connection, timeout(&self.identity))?;
        let replicas = primaries.infos().map(ServerInfo::replicas);
        self.settings.known_replicas = replicas.fold(self.settings.known_replicas, u64::max);
        Ok(primaries)
    }

    /// Stores `lease` and the secret, and returns all leases once the replicas have them too.
    fn store_lease(&mut self, lease: &Lease) -> Result<Nodes, StorageError> {
        let json = serde_json::to_string(lease).expect("a lease is always serializable");
        let mut renew = action("renew", self.identity.address);
        renew.arg(key_text(lease.key)).arg(lease.lease_ms).arg(json);

        let secret = self.published.secret.get();
        let restore = secret.map(|(secret, created)| secret_command(secret.get(), *created));
        let commands: Vec<Cmd> = [renew].into_iter().chain(restore).collect();
        let mut replies = self.connection.write_all(&commands)?;

        let nodes = Nodes::parse(replies.remove(0))?;
        if let Some(((secret, _), reply)) = secret.zip(replies.pop()) {
            secret.set(parse_secret(reply)?.0);
        }
        Ok(nodes)
    }

    fn try_renew(&mut self, repaired_run: Option<StoreRun>) -> Result<LeaseRenewal, StorageError> {
        let NodeIdentity { address, lease: duration, run: process, .. } = self.identity;
        let before = self.is_identification_due.then(|| self.identify()).transpose()?;
        let sessions = self.published.sessions.load(Ordering::Relaxed);
        let own = self.identity.to_lease(sessions, repaired_run);
        let nodes = self.store_lease(&own)?;

        // In a Redis Cluster, a primary that does not respond must not cost the lease.
        let identified = match self.identify() {
            Err(_) if self.connection.is_cluster() => before,
            latest => Some(latest?),
        };
        let is_identified = identified.is_some();
        let earlier = identified.map(|latest| std::mem::replace(&mut self.primaries, latest));

        let connects = std::mem::replace(&mut self.connects, self.connection.connects);
        let has_reconnected = connects != self.connects;
        let may_have_lost_writes = match &earlier {
            Some(earlier) => self.primaries.may_have_lost_writes_since(earlier, self.settings),
            None => has_reconnected && !self.settings.survives_failover(),
        };

        let run = self.primaries.run();
        let peers =
            nodes.leases.iter().filter(|(node, (_, left))| **node != address && !left.is_zero());
        let peers: Vec<Peer> =
            peers.map(|(node, (lease, left))| lease.to_peer(*node, *left)).collect();
        let disagrees = |peer: &Peer| peer.repaired_run.is_some_and(|stated| stated != run);
        self.is_identification_due = !is_identified && peers.iter().any(disagrees);

        let was_held =
            nodes.previous.is_some_and(|(lease, left)| lease.run == process && !left.is_zero());
        Ok(LeaseRenewal {
            local: own.to_peer(address, duration),
            peers,
            run,
            has_reconnected,
            was_held,
            may_have_lost_writes,
            was_erased: earlier.is_some_and(|earlier| self.primaries.was_erased_since(&earlier)),
            is_full: self.primaries.infos().any(ServerInfo::is_full),
            warnings: self.warnings(),
        })
    }
}

/// Returns the timeout for each step of a renewal. It leaves time for another attempt on a new
/// connection before the lease expires.
fn timeout(identity: &NodeIdentity) -> Duration {
    MIN_TIMEOUT.max(identity.lease / 3)
}

impl LeaseStore for RedisLeases {
    fn renew(&mut self, repaired_run: Option<StoreRun>) -> Result<LeaseRenewal, StorageError> {
        let previous_run = self.primaries.infos().next().map(|_| self.primaries.run());
        let renewal = self.try_renew(repaired_run);
        let had_failed = std::mem::replace(&mut self.has_failed, renewal.is_err());
        let renewal = renewal?;

        // Outside a cluster, the first connection that reaches a new primary has reset the others.
        let has_new_primary = previous_run.is_some_and(|previous| previous != renewal.run);
        if had_failed || has_new_primary && self.connection.is_cluster() {
            self.connection.reset_others();
        }
        Ok(renewal)
    }

    fn end(&mut self, address: SocketAddr, key: PublicKey) -> Result<(), StorageError> {
        self.connection.query(action("end", address).arg(key_text(key))).map(drop)
    }
}

fn action(name: &str, address: SocketAddr) -> Cmd {
    let mut command = script(NODES, &[NODES_KEY.to_owned()]);
    command.arg(name).arg(address.to_string());
    command
}

fn key_text(key: PublicKey) -> String {
    key.0.iter().map(|byte| format!("{byte:02x}")).collect()
}

/// Returns the command that offers `secret`. `created` is 0 for a new one.
pub(crate) fn secret_command(secret: [u8; 32], created: u64) -> Cmd {
    let mut command = script(SECRET, &[format!("{NODES_KEY}:secret")]);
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
