//! Leases in Redis. They have their own connection, so that a renewal never waits behind data, and
//! are renewed even if Redis is out of memory.
//!
//! | key | contents |
//! |---|---|
//! | `weir:{nodes}` | hash: `EXPIRY KEY JSON` by node address, and `created`, the time of the first write |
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
use weir_policy::ownership::StoreRun;

use super::connection::{REPLY_TIMEOUT, RedisConnection, Reply, parse_reply, script};
use super::identity::{Lease, NodeIdentity};
use super::primaries::{MarkerKeys, PrimaryIds};
use super::server_info::ServerInfo;
use crate::storage::{LeaseRenewal, LeaseStore, Peer, SharedSecret, StorageError};

const NODES_KEY: &str = "weir:{nodes}";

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
  redis.call('HSETNX', nodes, 'created', time[1] .. '.' .. time[2])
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
    /// That moment, on the clock of Redis.
    pub now_ms: u64,
    /// Each node's lease and the time until it expires, which is zero if it has.
    pub leases: BTreeMap<SocketAddr, (Lease, Duration)>,
    /// The lease that the command addressed, as it was before.
    previous: Option<(Lease, Duration)>,
    created: Option<String>,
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
        let (now, previous, mut fields): (u64, String, BTreeMap<String, String>) =
            parse_reply(reply?)?;
        let lease = |text: &str| {
            let (expiry, rest) = text.split_once(' ')?;
            let remaining = Duration::from_millis(expiry.parse::<u64>().ok()?.saturating_sub(now));
            Some((serde_json::from_str(rest.split_once(' ')?.1).ok()?, remaining))
        };
        let created = fields.remove("created");
        let leases =
            fields.iter().filter_map(|(node, text)| Some((node.parse().ok()?, lease(text)?)));
        Ok(Self { now_ms: now, leases: leases.collect(), previous: lease(&previous), created })
    }

    /// Returns the lease of `address` and its remaining time, unless it has expired.
    pub(crate) fn valid(&self, address: SocketAddr) -> Option<&(Lease, Duration)> {
        self.leases.get(&address).filter(|(_, remaining)| !remaining.is_zero())
    }
}

/// One node's access to the leases.
pub(crate) struct RedisLeases {
    connection: RedisConnection,
    identity: NodeIdentity,
    published: Arc<Published>,
    /// What the previous renewal saw: the number of connects, the primaries, and the `created` field.
    connects: u64,
    primaries: PrimaryIds,
    created: Option<String>,
    marker_keys: MarkerKeys,
    /// Whether the lease must not be renewed before the primaries are identified, because it may state
    /// an earlier run, for which the other nodes would wait forever.
    is_identification_due: bool,
}

impl RedisLeases {
    pub(crate) fn new(
        connection: RedisConnection,
        identity: NodeIdentity,
        published: Arc<Published>,
    ) -> Self {
        Self {
            connection,
            identity,
            published,
            connects: 0,
            primaries: PrimaryIds::new(),
            created: None,
            marker_keys: MarkerKeys::default(),
            is_identification_due: true,
        }
    }

    /// Records the current primaries. Returns whether one of them has lost its marker.
    fn set_primaries(&mut self, primaries: PrimaryIds) -> bool {
        let previous = std::mem::replace(&mut self.primaries, primaries);
        if !previous.is_empty() && previous != self.primaries {
            self.connection.report_new_primaries();
        }
        previous.iter().any(|(key, before)| {
            self.primaries.get(key).is_some_and(|primary| primary.created != before.created)
        })
    }

    /// Returns a digest of what changes when Redis loses data: the IDs of its processes in a restart or
    /// a failover, and `created` in an erasure.
    fn store_run(&self) -> StoreRun {
        let mut hasher = blake3::Hasher::new();
        let parts = self.primaries.values().flat_map(|primary| [&primary.run_id, &primary.created]);
        for part in parts.chain(&self.created) {
            hasher.update(part.as_bytes());
        }
        let digest = hasher.finalize();
        StoreRun(u64::from_le_bytes(std::array::from_fn(|byte| digest.as_bytes()[byte])))
    }
}

impl LeaseStore for RedisLeases {
    fn renew(&mut self, repaired_run: Option<StoreRun>) -> Result<LeaseRenewal, StorageError> {
        let NodeIdentity { address, key, lease: duration, run, .. } = self.identity;
        let mut identified = None;
        if self.is_identification_due {
            identified = Some(self.marker_keys.identify(&mut self.connection, REPLY_TIMEOUT)?);
        }
        let own =
            self.identity.to_lease(self.published.sessions.load(Ordering::Relaxed), repaired_run);
        let json = serde_json::to_string(&own).expect("a lease is always serializable");
        let mut renew = action("renew", address);
        renew.arg(key_text(key)).arg(duration.as_millis() as u64).arg(json);
        let secret = self.published.secret.get();
        let restore = secret.map(|(secret, created)| secret_command(secret.get(), *created));
        let commands: Vec<Cmd> = [renew].into_iter().chain(restore).collect();
        let mut replies = self.connection.query_all(&commands)?;
        let nodes = Nodes::parse(replies.remove(0))?;
        if let Some(((secret, _), reply)) = secret.zip(replies.pop()) {
            secret.set(parse_secret(reply)?.0);
        }
        let latest = self.marker_keys.identify(&mut self.connection, duration / 4).ok();
        // A primary that does not respond must not delay the renewal twice.
        let infos = latest.as_ref().and_then(|_| self.connection.primaries(duration / 4));
        let run_before = self.store_run();
        let identified = latest.or(identified);
        let is_identified = identified.is_some();
        let was_shard_erased = identified.is_some_and(|primaries| self.set_primaries(primaries));
        let created = std::mem::replace(&mut self.created, nodes.created);
        let store_run = self.store_run();
        let connects = std::mem::replace(&mut self.connects, self.connection.connects);
        let was_held = nodes.previous.is_some_and(|(it, left)| it.run == run && !left.is_zero());
        let is_peer = |it: &Peer| it.address.socket != address && !it.lease_remaining.is_zero();
        let peers = nodes.leases.into_iter().map(|(node, (lease, left))| lease.to_peer(node, left));
        let peers: Vec<Peer> = peers.filter(is_peer).collect();
        let disagrees = |peer: &Peer| peer.repaired_run.is_some_and(|stated| stated != store_run);
        self.is_identification_due = !is_identified && peers.iter().any(disagrees);
        Ok(LeaseRenewal {
            local: own.to_peer(address, duration),
            peers,
            run: store_run,
            store_was_reset: !was_held || store_run != run_before || connects != self.connects,
            was_erased: was_shard_erased || created.is_some() && created != self.created,
            is_full: infos.iter().flatten().any(ServerInfo::is_full),
        })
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
