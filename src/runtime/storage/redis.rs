//! A store in Redis, which several nodes can share so that sessions survive the loss of a machine.
//! Whether data survives a restart of Redis depends on its `appendonly` and `appendfsync` settings.
//!
//! | key | contents |
//! |---|---|
//! | `weir:session:ID` | stream: a session's checkpoint and later updates |
//! | `weir:node:ADDRESS` | a node's lease, which expires unless it is renewed |
//! | `weir:owned:ADDRESS` | set: the sessions that a node has written; only a hint, as the streams are authoritative |
//! | `weir:feeds:…` | feeds; see `redis/feeds.rs` |
//! | `weir:names:…` | session names; see `redis/names.rs` |
//! | `weir:agents:TENANT` | hash: the public keys of agents, by name |
//! | `weir:secret` | the shared secret with which all nodes verify signed links |
//! | `weir:nodes` | set: the addresses that have held a lease |
//!
//! Stream entry IDs have the form `EPOCH-NUMBER`, and Redis rejects an ID that is not greater than
//! the last one. This makes a session's epoch its fencing token. A node acquires a session by
//! adding the first entry of the next epoch. If two nodes race, one is rejected, and so are all
//! later writes of the former owner. Every command uses a single key, as Redis Cluster requires.

mod connection;
mod feeds;
mod identity;
mod names;

use std::collections::BTreeMap;
use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::time::Duration;

use ::redis::{Cmd, Value, cmd};

use crate::ids::{PublicKey, SessionId, SessionName};
use crate::policy::access::Tenant;
use crate::policy::names::{Binding, NameChange, NameKey};
use crate::policy::roster::{Roster, RosterChange};
use crate::runtime::clock::Clock;
use crate::runtime::feed_log::FeedLog;
use crate::runtime::storage::redis::feeds::RedisFeeds;
use crate::runtime::storage::{
    AcquireOutcome, LeaseRenewal, NodeAddress, Peer, Storage, StorageError, StorageWrite,
    StoredSession, WriteFailures, fail_all,
};
use connection::{RedisConnection, Reply, parse_reply};
pub use identity::NodeIdentity;
use identity::{Lease, Owner};

/// Maximum size of one stream entry of a checkpoint. Checkpoints are split because Redis copies
/// each entry in one operation.
const PART_BYTES: usize = 16 << 20;

const NODES_KEY: &str = "weir:nodes";
const SECRET_KEY: &str = "weir:secret";

/// The sequence number in the ID of the Redis stream entry that marks a session as ended. It is the
/// largest possible, so no write in the same epoch can follow it.
const END_NUMBER: u64 = u64::MAX;

/// Timeout for probing whether another server is running at this node's address.
const HEALTH_CHECK_TIMEOUT: Duration = Duration::from_millis(500);

/// One node's client for a shared Redis store.
pub struct RedisStorage {
    connection: RedisConnection,
    identity: NodeIdentity,
    /// Time after which Redis deletes a session's stored data, unless a new checkpoint refreshes
    /// the expiry.
    time_to_live: Duration,
    /// Number of Redis replicas that must acknowledge a write before it is considered durable.
    replicas: u32,
    /// The sessions that this process believes it owns, each with the ID of the last entry that it
    /// sent to the session's Redis stream.
    owned: BTreeMap<SessionId, EntryId>,
}

/// The ID of a Redis stream entry, formatted as `EPOCH-NUMBER`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct EntryId {
    epoch: u64,
    number: u64,
}

/// What the Redis stream that stores a session currently shows: its last entry ID, the node that
/// owns the session, and whether the session has ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct StreamState {
    last: EntryId,
    owner: Option<Owner>,
    has_ended: bool,
}

type Entries = Vec<(String, Vec<(String, Vec<u8>)>)>;

/// The pipeline of Redis commands that persists a group of session writes, with the expected
/// replies and the checks and trimming to do afterward.
#[derive(Default)]
struct CommitPlan {
    commands: Vec<Cmd>,
    expected: Vec<(SessionId, Expected)>,
    /// For each session, the ID of the Redis stream entry that its new updates are appended after.
    /// If that entry is missing, Redis has lost data and the updates cannot be replayed.
    predecessors: Vec<(SessionId, EntryId)>,
    trim_points: Vec<TrimPoint>,
    /// Sessions whose updates cannot be written to Redis, each with a `DataLost` error, because
    /// this node has neither written a checkpoint for them nor acquired them, or no longer owns
    /// them.
    failures: WriteFailures,
}

/// The position of a new checkpoint or end marker in a session's Redis stream. Once it is written,
/// all earlier entries are obsolete and can be removed.
#[derive(Debug, Clone, Copy)]
struct TrimPoint {
    session: SessionId,
    before: EntryId,
    has_ended: bool,
    is_persistent: bool,
}

#[derive(Debug, Clone, Copy)]
enum Expected {
    Entry(EntryId),
    Nothing,
}

impl CommitPlan {
    fn add(&mut self, session: SessionId, expected: Expected, command: Cmd) {
        self.commands.push(command);
        self.expected.push((session, expected));
    }
}

impl RedisStorage {
    /// Connects to a `redis://` or `rediss://` URL and acquires this node's lease.
    ///
    /// TLS connections are verified against the system's root certificates. With `?replicas=N`, a
    /// write is durable only once N replicas have acknowledged it. Sessions that are abandoned for
    /// `time_to_live` expire, unless they are persistent.
    ///
    /// # Errors
    /// Fails if the URL is invalid, Redis is unreachable or unsupported, or another node is using
    /// this node's address.
    pub fn open(
        address: &str,
        time_to_live: Duration,
        identity: NodeIdentity,
    ) -> Result<Self, StorageError> {
        let (address, replicas) = split_replicas_param(address)?;
        let mut connection = RedisConnection::open(&address)?;
        if replicas > 0 && connection.is_cluster() {
            return Err(StorageError::new(
                "the `replicas` parameter is not supported with Redis Cluster; remove it and set \
                 `min-replicas-to-write` in Redis instead",
            ));
        }
        check_address_unused(&mut connection, &identity)?;
        let owned = BTreeMap::new();
        let mut storage = Self { connection, identity, time_to_live, replicas, owned };
        storage.renew_lease()?;
        Ok(storage)
    }

    fn plan(&mut self, writes: &[StorageWrite]) -> CommitPlan {
        let mut plan = CommitPlan::default();
        for write in writes {
            let session = write.session();
            match write {
                StorageWrite::Checkpoint { epoch, is_persistent, record, .. } => {
                    let owned =
                        self.owned.entry(session).or_insert(EntryId { epoch: *epoch, number: 0 });
                    let mut register = cmd("SADD");
                    register.arg(sessions_key(self.identity.address)).arg(session.to_string());
                    plan.add(session, Expected::Nothing, register);
                    let parts = record.len().div_ceil(PART_BYTES).max(1);
                    let mut first = owned.next_xadd(session, true);
                    first.arg("owner").arg(self.identity.owner().to_string());
                    first.arg("parts").arg(parts);
                    let (has_ended, is_persistent) = (false, *is_persistent);
                    plan.trim_points.push(TrimPoint {
                        session,
                        before: *owned,
                        has_ended,
                        is_persistent,
                    });
                    plan.add(session, Expected::Entry(*owned), first);
                    for part in 0..parts {
                        let bytes = &record[part * PART_BYTES..];
                        let mut command = owned.next_xadd(session, false);
                        command.arg("part").arg(&bytes[..bytes.len().min(PART_BYTES)]);
                        plan.add(session, Expected::Entry(*owned), command);
                    }
                    // The next commit may read back the preceding entry, so end with a small one.
                    let mut seal = owned.next_xadd(session, false);
                    seal.arg("seal").arg("");
                    plan.add(session, Expected::Entry(*owned), seal);
                }
                StorageWrite::Updates { record, .. } => {
                    let Some(owned) = self.owned.get_mut(&session) else {
                        plan.failures.insert(session, StorageError::DataLost);
                        continue;
                    };
                    if plan.expected.iter().all(|(known, _)| *known != session) {
                        plan.predecessors.push((session, *owned));
                    }
                    let mut command = owned.next_xadd(session, false);
                    command.arg("update").arg(record.as_slice());
                    plan.add(session, Expected::Entry(*owned), command);
                }
                StorageWrite::Delete(_) => {
                    let Some(mut owned) = self.owned.remove(&session) else { continue };
                    owned.number = END_NUMBER - 1;
                    let mut command = owned.next_xadd(session, false);
                    command.arg("end").arg("");
                    let (has_ended, is_persistent) = (true, false);
                    plan.trim_points.push(TrimPoint {
                        session,
                        before: owned,
                        has_ended,
                        is_persistent,
                    });
                    plan.add(session, Expected::Entry(owned), command);
                }
            }
        }
        plan
    }

    /// Converts Redis's reply to one write for a session into success or a storage error. If Redis
    /// rejected the write, inspects the session's stream to tell a takeover, data loss and a
    /// harmless retry apart.
    fn check_reply(
        &mut self,
        session: SessionId,
        expected: Expected,
        reply: Reply,
    ) -> Result<(), StorageError> {
        let (id, error) = match (expected, reply) {
            (Expected::Nothing, reply) => return reply.map(drop),
            (Expected::Entry(_), Ok(Value::Nil)) => return Err(StorageError::DataLost),
            (Expected::Entry(_), Ok(_)) => return Ok(()),
            (Expected::Entry(id), Err(error)) => (id, error),
        };
        match self.stream_state(session)? {
            None => Err(StorageError::DataLost),
            // The session was being deleted and has already ended.
            Some(found) if found.has_ended && id.number == END_NUMBER => Ok(()),
            Some(found) if found.has_ended || self.is_fenced(id.epoch, found) => {
                Err(StorageError::Fenced)
            }
            // The command was retried, and the first attempt succeeded.
            Some(found) if found.last >= id => Ok(()),
            Some(_) => Err(error),
        }
    }

    /// Checks that each given entry ID still exists in its session's Redis stream, and returns the
    /// sessions for which Redis has lost it.
    fn find_missing(
        &mut self,
        entries: &[(SessionId, EntryId)],
    ) -> Result<Vec<SessionId>, StorageError> {
        let commands = entries.iter().map(|(session, id)| {
            let mut command = cmd("XRANGE");
            command.arg(session_key(*session)).arg(id.to_string()).arg(id.to_string());
            command
        });
        let replies = self.connection.query_all(&commands.collect::<Vec<_>>())?;
        let mut missing = vec![];
        for ((session, _), reply) in entries.iter().zip(replies) {
            missing.extend(parse_reply::<Entries>(reply?)?.is_empty().then_some(*session));
        }
        Ok(missing)
    }

    /// Returns whether another node has acquired the session since this node owned it in `epoch`.
    fn is_fenced(&self, epoch: u64, found: StreamState) -> bool {
        let is_other = |owner| owner != self.identity.owner();
        found.last.epoch > epoch || found.last.epoch == epoch && found.owner.is_some_and(is_other)
    }

    fn stream_state(&mut self, session: SessionId) -> Result<Option<StreamState>, StorageError> {
        let mut last = cmd("XREVRANGE");
        last.arg(session_key(session)).arg("+").arg("-").arg("COUNT").arg(1);
        let entries: Entries = parse_reply(self.connection.query(&last)?)?;
        let Some((id, fields)) = entries.first() else { return Ok(None) };
        let last = EntryId::parse(id)?;
        // The first entry of each epoch identifies its owner.
        let mut first = cmd("XRANGE");
        first.arg(session_key(session)).arg(EntryId { number: 0, ..last }.to_string()).arg("+");
        first.arg("COUNT").arg(1);
        let first: Entries = parse_reply(self.connection.query(&first)?)?;
        let owner = first.first().and_then(|(_, fields)| field(fields, "owner"));
        let has_ended = field(fields, "end").is_some();
        Ok(Some(StreamState { last, owner: owner.and_then(Owner::parse), has_ended }))
    }

    /// Checks the lease of a session's `owner`. Returns `None` if this node may acquire the
    /// session, or else the outcome to report.
    fn check_owner(
        &mut self,
        owner: Owner,
        allow_takeover: bool,
    ) -> Result<Option<AcquireOutcome>, StorageError> {
        // The owner is this node, or an earlier run at the same address.
        if owner.address == self.identity.address {
            return Ok(None);
        }
        let commands = ["GET", "PTTL"].map(|name| {
            let mut command = cmd(name);
            command.arg(lease_key(owner.address));
            command
        });
        let mut replies = self.connection.query_all(&commands)?.into_iter();
        let mut next = || replies.next().unwrap_or(Ok(Value::Nil));
        let (lease, remaining) =
            (parse_reply::<Option<Vec<u8>>>(next()?)?, parse_reply::<i64>(next()?)?);
        let lease = lease.as_deref().and_then(Lease::parse).filter(|it| it.run == owner.run);
        Ok(match lease {
            // The owner has missed a renewal, so it is either down or about to renew.
            Some(lease) if remaining < lease.lease_ms as i64 / 2 => {
                Some(AcquireOutcome::RetryLater)
            }
            Some(Lease { is_encrypted, .. }) => {
                Some(AcquireOutcome::OwnedBy(NodeAddress { socket: owner.address, is_encrypted }))
            }
            None if allow_takeover => None,
            None => Some(AcquireOutcome::RetryLater),
        })
    }

    /// Claims a session for this node by adding the first entry of `epoch` to its Redis stream.
    /// Returns `false` if another node started that epoch first or the stream changed concurrently.
    fn begin_epoch(&mut self, session: SessionId, epoch: u64) -> Result<bool, StorageError> {
        let (id, owner) = (EntryId { epoch, number: 0 }, self.identity.owner());
        let mut begin = xadd(session, id, false);
        begin.arg("owner").arg(owner.to_string());
        match self.connection.query(&begin) {
            Ok(reply) => Ok(reply != Value::Nil),
            Err(error) => match self.stream_state(session)? {
                // The command was retried, and the first attempt succeeded.
                Some(found) if found.last == id && found.owner == Some(owner) => Ok(true),
                Some(found) if found.last < id => Err(error),
                Some(_) | None => Ok(false),
            },
        }
    }

    /// Removes the entries before each session's new checkpoint or end marker from its Redis
    /// stream, and refreshes the expiry of a session that is not persistent. Errors are ignored, since leftover entries only
    /// use memory until the next trim.
    fn trim_streams(&mut self, trim_points: &[TrimPoint], failures: &WriteFailures) {
        let mut commands = vec![];
        for TrimPoint { session, before, has_ended, is_persistent } in trim_points {
            if failures.contains_key(session) {
                continue;
            }
            let (mut trim, mut expire) = (cmd("XTRIM"), cmd("PEXPIRE"));
            trim.arg(session_key(*session)).arg("MINID").arg(before.to_string());
            expire.arg(session_key(*session)).arg(self.time_to_live.as_millis() as u64);
            commands.push(trim);
            commands.extend((!is_persistent).then_some(expire));
            if *has_ended {
                commands.push(unregister_session(self.identity.address, &session.to_string()));
            }
        }
        let _ = self.connection.query_all(&commands);
    }

    /// Loads the epoch of a session that is about to be deleted, unless it is already known.
    /// Returns `false` if another node owns the session.
    fn load_epoch(&mut self, session: SessionId) -> Result<bool, StorageError> {
        if self.owned.contains_key(&session) {
            return Ok(true);
        }
        let found = self.stream_state(session)?;
        let is_own = |owner: Owner| owner.address == self.identity.address;
        let Some(found) = found else { return Ok(true) };
        // If the stream has ended, an earlier attempt may have timed out before it could trim it.
        if found.has_ended || found.owner.is_none_or(is_own) {
            self.owned.insert(session, found.last);
            return Ok(true);
        }
        Ok(false)
    }

    /// Stops tracking the sessions that other nodes have taken over.
    fn drop_fenced(&mut self, failures: &WriteFailures) {
        self.owned.retain(|session, _| failures.get(session) != Some(&StorageError::Fenced));
    }

    /// Returns the address of every other node registered in Redis, with its lease, if it still has
    /// one, and the lease's remaining time in milliseconds.
    fn leases(&mut self) -> Result<Vec<(SocketAddr, Option<Lease>, i64)>, StorageError> {
        let mut members = cmd("SMEMBERS");
        members.arg(NODES_KEY);
        let members: Vec<String> = parse_reply(self.connection.query(&members)?)?;
        let peers = members.iter().filter_map(|address| address.parse::<SocketAddr>().ok());
        let peers: Vec<_> = peers.filter(|peer| *peer != self.identity.address).collect();
        let commands = peers.iter().flat_map(|peer| ["GET", "PTTL"].map(|name| (name, peer)));
        let commands = commands.map(|(name, peer)| {
            let mut command = cmd(name);
            command.arg(lease_key(*peer));
            command
        });
        let replies = self.connection.query_all(&commands.collect::<Vec<_>>())?;
        let replies: Vec<Value> = replies.into_iter().collect::<Result<_, _>>()?;
        let leases = peers.into_iter().zip(replies.chunks_exact(2)).map(|(peer, replies)| {
            let lease: Option<Vec<u8>> = parse_reply(replies[0].clone())?;
            let lease = lease.as_deref().and_then(Lease::parse);
            Ok((peer, lease, parse_reply(replies[1].clone())?))
        });
        leases.collect()
    }
}

impl Storage for RedisStorage {
    fn advertised_address(&self) -> Option<SocketAddr> {
        Some(self.identity.address)
    }

    fn commit(&mut self, writes: &[StorageWrite]) -> Result<(), WriteFailures> {
        let fail = |error: StorageError| fail_all(writes, &error);
        let mut fenced = vec![];
        for write in writes {
            if let StorageWrite::Delete(session) = write
                && !self.load_epoch(*session).map_err(fail)?
            {
                fenced.push((*session, StorageError::Fenced));
            }
        }
        let CommitPlan { commands, expected, predecessors, trim_points, mut failures } =
            self.plan(writes);
        failures.extend(fenced);
        let replies = self.connection.query_all(&commands).map_err(fail)?;
        for ((session, expected), reply) in expected.into_iter().zip(replies) {
            // Only the first failure of each session is informative.
            if !failures.contains_key(&session)
                && let Err(error) = self.check_reply(session, expected, reply)
            {
                failures.insert(session, error);
            }
        }
        if self.connection.may_have_lost_data() {
            for session in self.find_missing(&predecessors).map_err(fail)? {
                failures.entry(session).or_insert(StorageError::DataLost);
            }
        }
        self.connection.await_replicas(self.replicas).map_err(fail)?;
        for TrimPoint { session, .. } in trim_points.iter().filter(|it| it.has_ended) {
            // A delete has succeeded if the stream is already gone.
            if failures.get(session) == Some(&StorageError::DataLost) {
                failures.remove(session);
            }
        }
        if !trim_points.is_empty() {
            self.trim_streams(&trim_points, &failures);
        }
        self.drop_fenced(&failures);
        if failures.is_empty() { Ok(()) } else { Err(failures) }
    }

    fn sessions(&mut self) -> Result<Vec<SessionId>, StorageError> {
        let mut own = cmd("SMEMBERS");
        own.arg(sessions_key(self.identity.address));
        let own: Vec<String> = parse_reply(self.connection.query(&own)?)?;
        let mut own: Vec<SessionId> = own.iter().filter_map(|name| name.parse().ok()).collect();
        own.sort_unstable();
        Ok(own)
    }

    fn acquire(
        &mut self,
        session: SessionId,
        allow_takeover: bool,
    ) -> Result<AcquireOutcome, StorageError> {
        loop {
            let found = self.stream_state(session)?.filter(|found| !found.has_ended);
            let Some(StreamState { last, owner, .. }) = found else {
                self.owned.remove(&session);
                self.connection
                    .query(&unregister_session(self.identity.address, &session.to_string()))?;
                return Ok(AcquireOutcome::Missing);
            };
            if let Some(owner) = owner
                && let Some(claim) = self.check_owner(owner, allow_takeover)?
            {
                return Ok(claim);
            }
            let epoch = last.epoch + 1;
            if !self.begin_epoch(session, epoch)? {
                continue;
            }
            let (mut range, mut register) = (cmd("XRANGE"), cmd("SADD"));
            range.arg(session_key(session)).arg("-").arg("+");
            register.arg(sessions_key(self.identity.address)).arg(session.to_string());
            self.connection.query(&register)?;
            if let Some(owner) = owner.filter(|owner| owner.address != self.identity.address) {
                self.connection.query(&unregister_session(owner.address, &session.to_string()))?;
            }
            let entries: Entries = parse_reply(self.connection.query(&range)?)?;
            self.owned.insert(session, EntryId { epoch, number: 0 });
            return Ok(match decode_stream(entries) {
                Some((checkpoint, updates)) => {
                    let is_truncated = false;
                    AcquireOutcome::Acquired(StoredSession {
                        epoch,
                        checkpoint,
                        updates,
                        is_truncated,
                        is_takeover: owner.is_none_or(|it| it.address != self.identity.address),
                    })
                }
                None => {
                    // The stream has expired or ended in the meantime.
                    self.owned.remove(&session);
                    self.connection
                        .query(&unregister_session(self.identity.address, &session.to_string()))?;
                    AcquireOutcome::Missing
                }
            });
        }
    }

    fn roster(
        &mut self,
        tenant: &Tenant,
        change: Option<RosterChange>,
    ) -> Result<Roster, StorageError> {
        let agents = format!("weir:agents:{}", tenant.as_str());
        if let Some(change) = change {
            match change {
                RosterChange::Add(name, key) => {
                    self.connection.query(cmd("HSETNX").arg(&agents).arg(name).arg(&key.0[..]))?
                }
                RosterChange::Remove(name) => {
                    self.connection.query(cmd("HDEL").arg(&agents).arg(name))?
                }
            };
            self.connection.await_replicas(self.replicas)?;
        }
        let stored: BTreeMap<String, Vec<u8>> =
            parse_reply(self.connection.query(cmd("HGETALL").arg(&agents))?)?;
        let keys =
            stored.into_iter().map(|(name, key)| Some((name, PublicKey(key.try_into().ok()?))));
        let roster = keys.collect::<Option<_>>().map(Roster);
        roster.ok_or_else(|| {
            StorageError::new(format!(
                "Redis key `{agents}` contains an invalid public key; delete it and register the \
             agents again"
            ))
        })
    }

    fn name(
        &mut self,
        key: &NameKey,
        change: Option<NameChange>,
    ) -> Result<Option<Binding>, StorageError> {
        self.apply_name_change(key, change)
    }

    fn persistent_names(
        &mut self,
        tenant: &Tenant,
    ) -> Result<Vec<(SessionName, Binding)>, StorageError> {
        self.read_persistent_names(tenant)
    }

    fn release(&mut self, session: SessionId) -> Result<(), StorageError> {
        let Some(owned) = self.owned.remove(&session) else { return Ok(()) };
        let mut clear_owner = xadd(session, EntryId { epoch: owned.epoch + 1, number: 0 }, false);
        clear_owner.arg("owner").arg("");
        self.connection
            .query_all(&[
                clear_owner,
                unregister_session(self.identity.address, &session.to_string()),
            ])
            .map(drop)
    }

    /// Deletes this node's lease, so that other nodes can take over its sessions without waiting
    /// for it to expire.
    fn close(&mut self) {
        let mut release = cmd("DEL");
        release.arg(lease_key(self.identity.address));
        let _ = self.connection.query(&release);
    }

    fn feeds(&self, _: &Clock, time_to_live: Duration) -> Option<Box<dyn FeedLog>> {
        Some(Box::new(RedisFeeds {
            connection: self.connection.duplicate(),
            time_to_live,
            replicas: self.replicas,
        }))
    }

    fn lease(&self) -> Option<Duration> {
        Some(self.identity.lease)
    }

    fn renew_lease(&mut self) -> Result<LeaseRenewal, StorageError> {
        let (mut renew, mut list) = (cmd("SET"), cmd("SADD"));
        renew.arg(lease_key(self.identity.address)).arg(self.identity.lease_json(self.owned.len()));
        renew.arg("PX").arg(self.identity.lease.as_millis() as u64).arg("GET");
        list.arg(NODES_KEY).arg(self.identity.address.to_string());
        let before = self.connection.query_all(&[renew, list])?.swap_remove(0)?;
        let before = parse_reply::<Option<Vec<u8>>>(before)?.as_deref().and_then(Lease::parse);
        let was_held = before.is_some_and(|lease| lease.run == self.identity.run);
        let peers = self.leases()?.into_iter().filter_map(|(socket, lease, remaining)| {
            let Lease { host, sessions, is_encrypted, key, .. } = lease?;
            let address = NodeAddress { socket, is_encrypted };
            let lease_remaining = Duration::from_millis(remaining.max(0) as u64);
            Some(Peer { address, host, sessions, lease_remaining, key })
        });
        let store_was_reset = self.connection.take_reconnected() || !was_held;
        let local = Peer {
            address: NodeAddress {
                socket: self.identity.address,
                is_encrypted: self.identity.is_encrypted,
            },
            host: self.identity.host.clone(),
            sessions: self.owned.len(),
            lease_remaining: self.identity.lease,
            key: Some(self.identity.key),
        };
        Ok(LeaseRenewal { local, peers: peers.collect(), store_was_reset })
    }

    fn revoke_lease(&mut self, address: SocketAddr, key: PublicKey) -> Result<(), StorageError> {
        if read_lease(&mut self.connection, address)?.is_some_and(|lease| lease.key == Some(key)) {
            // This races with a restart of that node. The new run then finds its lease missing and
            // verifies its sessions.
            self.connection.query(cmd("DEL").arg(lease_key(address)))?;
        }
        Ok(())
    }

    fn verify_owned(&mut self) -> Result<WriteFailures, StorageError> {
        let mut failures = WriteFailures::new();
        for (session, owned) in self.owned.clone() {
            match self.stream_state(session)? {
                Some(found) if self.is_fenced(owned.epoch, found) => {
                    failures.insert(session, StorageError::Fenced);
                }
                Some(found) if found.last >= owned => {}
                Some(_) | None => drop(failures.insert(session, StorageError::DataLost)),
            }
        }
        self.drop_fenced(&failures);
        Ok(failures)
    }

    fn orphans(&mut self, limit: usize) -> Result<Vec<SessionId>, StorageError> {
        let mut orphans = vec![];
        for (address, lease, _) in self.leases()? {
            if lease.is_some() {
                continue;
            }
            let mut sample = cmd("SRANDMEMBER");
            sample.arg(sessions_key(address)).arg(limit);
            let sample: Vec<String> = parse_reply(self.connection.query(&sample)?)?;
            if sample.is_empty() {
                let mut unregister = cmd("SREM");
                unregister.arg(NODES_KEY).arg(address.to_string());
                self.connection.query(&unregister)?;
            }
            for name in sample {
                let session = name.parse::<SessionId>().ok();
                let exists = match session {
                    Some(session) => self.stream_state(session)?.is_some_and(|it| !it.has_ended),
                    None => false,
                };
                match session.filter(|_| exists) {
                    Some(session) => orphans.push(session),
                    None => drop(self.connection.query(&unregister_session(address, &name))?),
                }
            }
        }
        orphans.truncate(limit);
        Ok(orphans)
    }

    fn get_or_init_secret(&mut self, candidate: [u8; 32]) -> Result<[u8; 32], StorageError> {
        let mut set = ::redis::cmd("SET");
        set.arg(SECRET_KEY).arg(&candidate[..]).arg("NX");
        self.connection.query(&set)?;
        let stored: Vec<u8> =
            parse_reply(self.connection.query(::redis::cmd("GET").arg(SECRET_KEY))?)?;
        stored.try_into().map_err(|_| StorageError::new("Redis key `weir:secret` is not a 32-byte secret; delete it so that weir generates a \
             new one"))
    }

    fn warnings(&self) -> Vec<String> {
        self.connection.warnings.clone()
    }
}

impl std::fmt::Display for EntryId {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}-{}", self.epoch, self.number)
    }
}

impl EntryId {
    /// Increments this Redis stream entry ID and returns an `XADD` command that adds an entry with
    /// the new ID to the session's stream. The caller appends the fields.
    fn next_xadd(&mut self, session: SessionId, create_stream: bool) -> Cmd {
        self.number += 1;
        xadd(session, *self, create_stream)
    }

    fn parse(text: &str) -> Result<Self, StorageError> {
        let parsed = || {
            let (epoch, number) = text.split_once('-')?;
            // Real epochs fit in a `u32`.
            let epoch: u32 = epoch.parse().ok()?;
            Some(Self { epoch: epoch.into(), number: number.parse().ok()? })
        };
        parsed().ok_or_else(|| {
            StorageError::new(format!(
                "invalid session stream entry ID `{text}`; make sure that only weir writes to \
             `weir:*` keys in Redis"
            ))
        })
    }
}

/// Returns an `XADD` command without fields. Unless `create_stream` is set, it adds nothing to a
/// missing stream.
fn xadd(session: SessionId, id: EntryId, create_stream: bool) -> Cmd {
    let mut command = cmd("XADD");
    command.arg(session_key(session));
    if !create_stream {
        command.arg("NOMKSTREAM");
    }
    command.arg(id.to_string());
    command
}

fn session_key(session: SessionId) -> String {
    format!("weir:session:{session}")
}

/// Returns a digest of the tenant's name in braces, which makes Redis Cluster place the keys that
/// contain it on the same node.
fn hash_tag(tenant: &Tenant) -> String {
    format!("{{{}}}", &blake3::hash(tenant.as_str().as_bytes()).to_hex()[..32])
}

fn lease_key(address: SocketAddr) -> String {
    format!("weir:node:{address}")
}

fn read_lease(
    connection: &mut RedisConnection,
    address: SocketAddr,
) -> Result<Option<Lease>, StorageError> {
    let lease: Option<Vec<u8>> =
        parse_reply(connection.query(cmd("GET").arg(lease_key(address)))?)?;
    Ok(lease.as_deref().and_then(Lease::parse))
}

fn sessions_key(address: SocketAddr) -> String {
    format!("weir:owned:{address}")
}

/// Returns the command that removes `session` from a node's set of owned sessions.
fn unregister_session(address: SocketAddr, session: &str) -> Cmd {
    let mut command = cmd("SREM");
    command.arg(sessions_key(address)).arg(session);
    command
}

fn field<'a>(fields: &'a [(String, Vec<u8>)], name: &str) -> Option<&'a [u8]> {
    fields.iter().find(|(found, _)| found == name).map(|(_, value)| value.as_slice())
}

/// Returns the last complete checkpoint and the updates after it, or `None` if there is none or the
/// session has ended.
fn decode_stream(entries: Entries) -> Option<(Vec<u8>, Vec<Vec<u8>>)> {
    let (mut stored, mut partial, mut remaining) = (None, vec![], 0);
    for (_, fields) in entries {
        if let Some(parts) = field(&fields, "parts") {
            (partial, remaining) = (vec![], std::str::from_utf8(parts).ok()?.parse().ok()?);
        }
        for (name, value) in fields {
            match name.as_str() {
                "part" if remaining > 0 => {
                    partial.extend(value);
                    remaining -= 1;
                    if remaining == 0 {
                        stored = Some((std::mem::take(&mut partial), vec![]));
                    }
                }
                "update" => stored.iter_mut().for_each(|(_, updates)| updates.push(value.clone())),
                "end" => stored = None,
                _ => {}
            }
        }
    }
    stored
}

/// Fails if a running node already holds a lease for this node's address. A stale lease left by a
/// killed node is ignored, because nothing responds at the address.
fn check_address_unused(
    connection: &mut RedisConnection,
    identity: &NodeIdentity,
) -> Result<(), StorageError> {
    let Some(lease) = read_lease(connection, identity.address)? else { return Ok(()) };
    if !is_reachable(identity.address) {
        return Ok(());
    }
    Err(StorageError::new(format!(
        "another node, on host {}, is already running at {}; set `--advertise` to this node's own \
         address",
        lease.host, identity.address
    )))
}

/// Returns whether a server at `address` responds within [`HEALTH_CHECK_TIMEOUT`].
fn is_reachable(address: SocketAddr) -> bool {
    let probe = || -> std::io::Result<usize> {
        let mut socket = TcpStream::connect_timeout(&address, HEALTH_CHECK_TIMEOUT)?;
        socket.set_read_timeout(Some(HEALTH_CHECK_TIMEOUT))?;
        socket.write_all(b"GET /api/v1/health HTTP/1.0\r\n\r\n")?;
        socket.read(&mut [0; 16])
    };
    probe().is_ok_and(|read| read > 0)
}

/// Removes weir's own `replicas` parameter from a Redis URL. Returns the remaining URL and the
/// replica count, which defaults to 0.
fn split_replicas_param(address: &str) -> Result<(String, u32), StorageError> {
    let Some((base, query)) = address.split_once('?') else { return Ok((address.to_owned(), 0)) };
    let (own, others): (Vec<&str>, Vec<&str>) =
        query.split('&').partition(|item| item.starts_with("replicas="));
    let replicas = match own.first().and_then(|item| item.strip_prefix("replicas=")) {
        None => 0,
        Some(count) => count.parse().map_err(|_| {
            StorageError::new(format!(
                "invalid `replicas` in the Redis URL: expected a non-negative integer, found \
                 `{count}`"
            ))
        })?,
    };
    let others = others.join("&");
    let address = if others.is_empty() { base.to_owned() } else { format!("{base}?{others}") };
    Ok((address, replicas))
}
