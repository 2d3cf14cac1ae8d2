//! A store in Redis, which several nodes can share so that sessions survive the loss of a machine.
//! Whether data survives a restart of Redis depends on its `appendonly` and `appendfsync` settings.
//!
//! | key | contents |
//! |---|---|
//! | `weir:format` | the format version of all other keys |
//! | `weir:session:…` | sessions; see `redis/records.rs` |
//! | `weir:{nodes}…` | leases and the secret for signed links; see `redis/leases.rs` |
//! | `weir:owned:ADDRESS` | set: the sessions that a node has written; only a hint |
//! | `weir:owned:none` | set: the sessions that their owners have released |
//! | `weir:run:…` | a marker on each primary; see `redis/primaries.rs` |
//! | `weir:feeds:…` | feeds; see `redis/feeds.rs` |
//! | `weir:names:…` | session names; see `redis/names.rs` |
//! | `weir:agents:TENANT` | hash: the public keys of agents, by name |
//!
//! Every command uses the keys of one slot, as Redis Cluster requires.

mod connection;
mod endpoint;
mod feeds;
mod identity;
mod leases;
mod names;
mod primaries;
mod read;
mod records;
mod sentinels;
mod server_info;
mod url;

use std::collections::BTreeMap;
use std::io::{Read, Write as _};
use std::net::{SocketAddr, TcpStream};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use ::redis::{Cmd, cmd};
use connection::{REPLY_TIMEOUT, RedisConnection, Reply, parse_reply, script};
use feeds::RedisFeeds;
pub use identity::NodeIdentity;
use leases::{Nodes, Published, RedisLeases};
use primaries::MarkerKeys;
use records::{Claim, Outcome, StoredState, Write, WriteKind};
pub use url::RedisUrl;
use weir_policy::access::Tenant;
use weir_policy::history::{History, TermId, VersionRange};
use weir_policy::ids::{PublicKey, SessionId, SessionName};
use weir_policy::names::{Binding, NameChange, NameKey};
use weir_policy::ownership::Ownership;
use weir_policy::roster::{Roster, RosterChange};
use weir_protocol::storage::record::FORMAT_VERSION;

use crate::clock::Clock;
use crate::feed_log::FeedLog;
use crate::storage::{
    AcquireOutcome, Deletion, LeaseStore, NodeAddress, Orphans, SharedSecret, Storage,
    StorageError, StorageWrite, StoredSession, WriteFailures, check_format, fail_all,
};

/// Timeout for probing whether another server is running at this node's address.
const HEALTH_CHECK_TIMEOUT: Duration = Duration::from_millis(500);

/// Number of commands that are built before they are sent. Each holds its script, of about 2 kB.
const MAX_COMMANDS: usize = 128;

/// Returns the store's format version, which is set first if there is none, even if Redis is full.
const FORMAT: &str = "
if redis.call('EXISTS', KEYS[1]) == 0 then redis.call('DEL', KEYS[1]) redis.call('SET', KEYS[1], ARGV[1]) end
return redis.call('GET', KEYS[1])
";

/// Scans the primary that has the key. Returns the next cursor, and the IDs of a page of sessions.
const SCAN: &str = "
local page = redis.call('SCAN', ARGV[1], 'MATCH', 'weir:session:{*}', 'COUNT', 1000)
for index, key in ipairs(page[2]) do page[2][index] = key:match('{(.*)}') end
return page
";

/// One node's client for a shared Redis store.
pub struct RedisStorage {
    connection: RedisConnection,
    identity: NodeIdentity,
    /// Time after which Redis deletes a session's stored data, unless a new checkpoint refreshes
    /// the expiry.
    time_to_live: Duration,
    /// The sessions that this process believes it owns, each with the sequence number of the last
    /// write that was sent in its epoch, or 0.
    owned: BTreeMap<SessionId, (Claim, u64)>,
    /// The sequence number of the last write of any session.
    sequence: u64,
    discarded: Vec<(SessionId, VersionRange)>,
    /// The number of connects that `has_reconnected` has seen.
    connects: u64,
    published: Arc<Published>,
    leases: Option<RedisLeases>,
}

/// The commands that apply the writes of one session.
struct PreparedWrite {
    /// The reply to the first is the outcome.
    commands: Vec<Cmd>,
    /// The session's history if they succeed, or `None` for a deletion.
    history: Option<History>,
    has_staged: bool,
}

impl RedisStorage {
    /// Connects to Redis and acquires this node's lease. See [`RedisUrl::parse`] for the URL.
    ///
    /// TLS connections are verified against the system's root certificates. With `?replicas=N`, a
    /// write or a renewal counts only once N replicas have acknowledged it. Sessions that are abandoned for
    /// `time_to_live` expire, unless they are persistent.
    ///
    /// # Errors
    /// [`StorageError::Partitioned`] if Redis or its replicas are not available yet. Also fails if the
    /// URL is invalid, Redis is unsupported, the store has another format, or another node is using
    /// this node's address.
    pub fn open(
        url: &str,
        time_to_live: Duration,
        identity: NodeIdentity,
    ) -> Result<Self, StorageError> {
        let (mut connection, settings) = RedisConnection::open(RedisUrl::parse(url)?)?;
        check_store_format(&mut connection)?;
        check_address_unused(&mut connection, identity.address)?;
        let published = Arc::<Published>::default();
        let mut leases =
            RedisLeases::new(&connection, settings, identity.clone(), published.clone());
        leases.renew(None)?;
        Ok(Self {
            connects: connection.connects,
            connection,
            identity,
            time_to_live,
            owned: BTreeMap::new(),
            sequence: 0,
            discarded: vec![],
            published,
            leases: Some(leases),
        })
    }

    /// Checks that Redis and its replicas accept writes, without acquiring a lease.
    ///
    /// # Errors
    /// [`StorageError::Partitioned`] if they are not available yet, or another error of
    /// [`open`](Self::open).
    pub fn check_available(url: &str) -> Result<(), StorageError> {
        let (mut connection, _) = RedisConnection::open(RedisUrl::parse(url)?)?;
        connection.write(&Nodes::read_command()).map(drop)
    }

    /// Returns the ID of a new term, and advances the sequence number.
    fn next_term(&mut self) -> TermId {
        self.sequence += 1;
        let digest =
            blake3::hash(format!("{} {}", self.identity.owner(), self.sequence).as_bytes());
        TermId(u64::from_le_bytes(std::array::from_fn(|byte| digest.as_bytes()[byte])))
    }

    /// Returns the history that `session` has after another write, if this process owns it.
    fn next_history(&mut self, session: SessionId, ownership: Ownership) -> Option<History> {
        self.sequence += 1;
        let history = self.history(session)?.clone();
        Some(ownership.extend(history, self.sequence))
    }

    /// Prepares the writes of one session, and stages any large record.
    fn prepare(
        &mut self,
        session: SessionId,
        writes: &[&StorageWrite],
        ownership: Ownership,
    ) -> Result<PreparedWrite, StorageError> {
        let owner = self.identity.owner();
        let mut kind = None;
        let mut records = vec![];
        for write in writes {
            match write {
                StorageWrite::Delete(_) => {
                    let history = self.next_history(session, ownership);
                    return Ok(
                        self.prepare_deletion(session, &Deletion { history, is_final: false })
                    );
                }
                StorageWrite::DeleteAgain { deletion, .. } => {
                    return Ok(self.prepare_deletion(session, deletion));
                }
                StorageWrite::Checkpoint { epoch, is_persistent, record, .. } => {
                    let history = History::new(self.next_term());
                    let claim = Claim { session, epoch: *epoch, owner, history };
                    self.owned.entry(session).or_insert((claim, 0));
                    kind = Some(WriteKind::Replace((!is_persistent).then_some(self.time_to_live)));
                    records = vec![record.as_slice()];
                }
                StorageWrite::Updates { record, .. } => records.push(record),
            }
        }

        let history = self.next_history(session, ownership).ok_or(StorageError::DataLost)?;
        let versions = writes.iter().filter_map(|write| write.version());
        let history = versions.fold(history, History::with_update);

        let (claim, last) = self.owned.get_mut(&session).ok_or(StorageError::DataLost)?;
        let previous = std::mem::replace(last, self.sequence);
        let write = Write {
            claim: Claim { history, ..claim.clone() },
            sequence: self.sequence,
            kind: kind.unwrap_or(WriteKind::Append(previous)),
            records,
        };

        let mut has_staged = false;
        let commit = write.stage(|command| {
            has_staged = true;
            // Waiting keeps the replicas from falling so far behind that lease renewals time out.
            self.connection.write(command)
        });
        if commit.as_ref().err() == Some(&StorageError::Full) {
            // Otherwise the parts expire.
            let _ = self.connection.query(&write.discard_command());
        }

        let register = kind.map(|_| register(owner.address, session));
        let commands = [commit?].into_iter().chain(register).collect();
        Ok(PreparedWrite { commands, history: Some(write.claim.history), has_staged })
    }

    fn prepare_deletion(&self, session: SessionId, deletion: &Deletion) -> PreparedWrite {
        let owner = self.identity.owner();
        let command = records::delete_command(session, deletion, owner, self.time_to_live);
        PreparedWrite { commands: vec![command], history: None, has_staged: false }
    }

    /// Converts the reply to a write of `session`. If it is fenced, notes the versions that are lost.
    fn check_outcome(&mut self, session: SessionId, reply: Reply) -> Result<(), StorageError> {
        match Outcome::parse(reply)? {
            Outcome::Applied => Ok(()),
            Outcome::Lost => Err(StorageError::DataLost),
            Outcome::Fenced(stored) => {
                let histories = self.history(session).zip(stored);
                let lost = histories.and_then(|(own, stored)| own.versions_missing_from(&stored));
                self.discarded.extend(lost.map(|versions| (session, versions)));
                Err(StorageError::Fenced)
            }
        }
    }

    fn set_history(&mut self, session: SessionId, history: History) {
        if let Some((claim, _)) = self.owned.get_mut(&session) {
            claim.history = history;
        }
    }

    fn states(&mut self, sessions: &[SessionId]) -> Result<Vec<Option<StoredState>>, StorageError> {
        let commands: Vec<Cmd> = sessions.iter().copied().map(StoredState::command).collect();
        self.connection.query_all(&commands)?.into_iter().map(StoredState::parse).collect()
    }

    /// Returns `None` if this node may acquire a session in this `state`, or else the outcome to report.
    ///
    /// Redis may have lost a takeover, so a session may be running elsewhere although it is stored
    /// as released, or under this node's address. Unless it is held, acquiring it counts as a takeover.
    fn check_owner(
        &self,
        session: SessionId,
        state: &StoredState,
        nodes: &Nodes,
        allow_takeover: bool,
    ) -> Option<AcquireOutcome> {
        let own = self.identity.address;
        let takeover = (!allow_takeover).then_some(AcquireOutcome::RetryLater);
        let takeover = takeover.filter(|_| state.is_complete);
        let Some(owner) = state.owner else { return takeover };
        if owner.address == own {
            let is_alone = nodes.leases.keys().all(|address| *address == own);
            let is_held =
                self.owned.get(&session).is_some_and(|(claim, _)| claim.epoch == state.epoch);
            return takeover.filter(|_| !is_alone && !is_held);
        }
        match nodes.valid(owner.address).filter(|(lease, _)| lease.run == owner.run) {
            // The owner has missed a renewal, so it is either down or about to renew.
            Some((lease, remaining)) if 2 * remaining.as_millis() < lease.lease_ms.into() => {
                Some(AcquireOutcome::RetryLater)
            }
            Some((lease, _)) => {
                let address =
                    NodeAddress { socket: owner.address, is_encrypted: lease.is_encrypted };
                Some(AcquireOutcome::OwnedBy(address))
            }
            None => takeover,
        }
    }

    /// Starts the epoch of `claim` from the state `parent`, and reads the session's log. Returns `None`
    /// if another node was faster, or the session has ended.
    fn read_log(
        &mut self,
        claim: &Claim,
        parent: &History,
    ) -> Result<Option<Vec<u8>>, StorageError> {
        let mut log = vec![];
        let mut count = 0;
        // Registering first makes sure that a session is found if this node dies now.
        let mut commands = vec![register(claim.owner.address, claim.session)];
        loop {
            commands.push(claim.acquire_command(parent, count));
            let replies = self.connection.write_all(&std::mem::take(&mut commands))?;
            let mut replies = replies.into_iter().collect::<Result<Vec<_>, _>>()?;
            let page = parse_reply(replies.pop().expect("each command has a reply"))?;
            let Some((total, parts)): Option<(usize, Vec<Vec<u8>>)> = page else { return Ok(None) };
            count += parts.len();
            for part in &parts {
                log.extend_from_slice(part);
            }
            if count >= total {
                return Ok(Some(log));
            }
        }
    }

    /// Stops tracking sessions that this node no longer owns, and removes them from its set.
    fn disown(&mut self, sessions: &[SessionId]) {
        for session in sessions {
            self.owned.remove(session);
        }
        let commands: Vec<Cmd> =
            sessions.iter().map(|session| unregister(self.identity.address, *session)).collect();
        // After a failure, `prune_own` removes them.
        let _ = self.connection.query_all(&commands);
        self.publish_count();
    }

    /// Removes the sessions that have ended or have another owner from this node's set, and returns
    /// the rest. Removals do not wait for replicas, so a failover can undo them.
    fn prune_own(&mut self) -> Result<Vec<SessionId>, StorageError> {
        let address = self.identity.address;
        let listed = self.connection.query(cmd("SMEMBERS").arg(sessions_key(address)));
        let (mut own, unheld): (Vec<_>, Vec<_>) = parse_sessions(listed?)?
            .into_iter()
            .partition(|session| self.owned.contains_key(session));

        let is_gone = |state: StoredState| {
            state.has_ended || state.owner.is_some_and(|owner| owner.address != address)
        };
        let mut removals = vec![];
        for (state, session) in self.states(&unheld)?.into_iter().zip(unheld) {
            if state.is_some_and(is_gone) {
                removals.push(unregister(address, session));
            } else {
                own.push(session);
            }
        }
        self.connection.query_all(&removals)?;
        Ok(own)
    }

    fn publish_count(&self) {
        self.published.sessions.store(self.owned.len(), Ordering::Relaxed);
    }

    /// Removes expired sessions from the set of the released ones, which no node maintains.
    fn prune_released(&mut self) -> Result<(), StorageError> {
        let listed =
            parse_sessions(self.connection.query(cmd("SMEMBERS").arg(sessions_key(None)))?)?;
        for (state, session) in self.states(&listed)?.into_iter().zip(listed) {
            if !state.is_some_and(|state| state.is_complete) {
                self.connection.query(&unregister(None, session))?;
            }
        }
        Ok(())
    }

    /// Adds to `orphans` from the set of the node at `address`, which has no lease.
    fn find_orphans(
        &mut self,
        address: SocketAddr,
        limit: usize,
        orphans: &mut Orphans,
    ) -> Result<(), StorageError> {
        let sample =
            self.connection.query(cmd("SRANDMEMBER").arg(sessions_key(address)).arg(limit));
        let sample = parse_sessions(sample?)?;
        let mut cleanup = Vec::from_iter(sample.is_empty().then(|| Nodes::forget_command(address)));
        for (state, session) in self.states(&sample)?.into_iter().zip(sample) {
            let is_its_own =
                |state: &StoredState| state.owner.is_some_and(|owner| owner.address == address);
            match state {
                Some(state) if is_its_own(&state) && state.is_complete => {
                    orphans.stored.push(session);
                    continue;
                }
                Some(state) if !is_its_own(&state) => {}
                Some(_) | None => orphans.lost.push(session),
            }
            cleanup.push(unregister(address, session));
        }
        self.connection.query_all(&cleanup).map(drop)
    }
}

impl Storage for RedisStorage {
    fn advertised_address(&self) -> Option<SocketAddr> {
        Some(self.identity.address)
    }

    fn commit(&mut self, writes: &[StorageWrite]) -> Result<(), WriteFailures> {
        self.commit_as(writes, Ownership::Confirmed)
    }

    fn commit_as(
        &mut self,
        writes: &[StorageWrite],
        ownership: Ownership,
    ) -> Result<(), WriteFailures> {
        let mut by_session: BTreeMap<SessionId, Vec<&StorageWrite>> = BTreeMap::new();
        for write in writes {
            by_session.entry(write.session()).or_default().push(write);
        }

        let fail = |error| fail_all(writes, &error);
        let mut failures = WriteFailures::new();
        let mut commands = vec![];
        let mut sent = vec![];
        let mut replies = vec![];
        for (&session, writes) in &by_session {
            let prepared = match self.prepare(session, writes, ownership) {
                Ok(prepared) => prepared,
                Err(error) => {
                    failures.insert(session, error);
                    continue;
                }
            };
            sent.push((session, prepared.commands.len(), prepared.history));
            commands.extend(prepared.commands);
            // Staged parts would expire behind the large records of other sessions.
            if prepared.has_staged || commands.len() >= MAX_COMMANDS {
                let batch = std::mem::take(&mut commands);
                replies.extend(self.connection.write_all(&batch).map_err(fail)?);
            }
        }
        replies.extend(self.connection.write_all(&commands).map_err(fail)?);

        let mut replies = replies.into_iter();
        let mut gone = vec![];
        for (session, count, history) in sent {
            let reply = replies.next().expect("each command has a reply");
            let outcome = self.check_outcome(session, reply);
            let outcome = replies
                .by_ref()
                .take(count - 1)
                .fold(outcome, |all, reply| all.and(reply.map(drop)));
            match (&outcome, history) {
                (Ok(()), Some(history)) => self.set_history(session, history),
                (Ok(()), None) | (Err(StorageError::Fenced), _) => gone.push(session),
                (Err(_), _) => {}
            }
            failures.extend(outcome.err().map(|error| (session, error)));
        }
        self.disown(&gone);
        if failures.is_empty() { Ok(()) } else { Err(failures) }
    }

    fn sessions(&mut self) -> Result<Vec<SessionId>, StorageError> {
        // Shutdowns fill the set of released sessions, so each startup prunes it.
        self.prune_released()?;
        let mut own = self.prune_own()?;
        own.sort_unstable();
        Ok(own)
    }

    fn all_sessions(&mut self) -> Result<Vec<SessionId>, StorageError> {
        // The nodes' sets are only hints, which a Redis Cluster can lose separately.
        let mut all = vec![];
        for key in MarkerKeys::default().list(&mut self.connection, REPLY_TIMEOUT)? {
            let mut cursor = 0;
            loop {
                let reply =
                    self.connection.query(script(SCAN, std::slice::from_ref(&key)).arg(cursor));
                let (next, page): (u64, ::redis::Value) = parse_reply(reply?)?;
                let page = parse_sessions(page)?;
                for (state, session) in self.states(&page)?.into_iter().zip(page) {
                    if state.is_some_and(|state| !state.has_ended) {
                        all.push(session);
                    }
                }
                cursor = next;
                if cursor == 0 {
                    break;
                }
            }
        }
        all.sort_unstable();
        all.dedup();
        Ok(all)
    }

    fn acquire(
        &mut self,
        session: SessionId,
        allow_takeover: bool,
    ) -> Result<AcquireOutcome, StorageError> {
        let own = self.identity.owner();
        let connects = self.connection.connects;
        loop {
            let commands = [StoredState::command(session), Nodes::read_command()];
            let mut replies = self.connection.query_all(&commands)?;
            let nodes = Nodes::parse(replies.remove(1))?;
            let state = StoredState::parse(replies.remove(0))?;
            // The caller has not seen the leases of a primary that this call has moved to.
            let allow_takeover = allow_takeover && connects == self.connection.connects;
            let refusal = state
                .as_ref()
                .and_then(|state| self.check_owner(session, state, &nodes, allow_takeover));
            if let Some(outcome) = refusal {
                return Ok(outcome);
            }
            let Some(state) = state.filter(|state| state.is_complete) else {
                self.disown(&[session]);
                return Ok(AcquireOutcome::Missing);
            };
            let epoch = state.epoch + 1;
            let term = self.next_term();
            let history = state.history.acquired(self.history(session), term, self.sequence);
            let claim = Claim { session, epoch, owner: own, history };
            let Some(log) = self.read_log(&claim, &state.history)? else { continue };
            self.owned.insert(session, (claim, 0));
            self.publish_count();
            let former = state.owner.map(|owner| owner.address);
            let is_takeover = former != Some(own.address);
            if is_takeover {
                let _ = self.connection.query(&unregister(former, session));
            }
            let (checkpoint, updates) = records::split_log(&log);
            let former_lease =
                former.filter(|_| is_takeover).and_then(|node| nodes.leases.get(&node));
            let previous_owner = former_lease.map(|(lease, _)| lease.name.clone());
            let stored = StoredSession {
                epoch,
                checkpoint,
                updates,
                is_truncated: false,
                is_takeover,
                previous_owner,
            };
            return Ok(AcquireOutcome::Acquired(stored));
        }
    }

    fn read(&mut self, session: SessionId) -> Result<Option<StoredSession>, StorageError> {
        self.read_unowned(session)
    }

    fn delete_lost(&mut self, session: SessionId) -> Result<bool, StorageError> {
        let state = StoredState::parse(self.connection.query(&StoredState::command(session)))?;
        if !state.is_some_and(|state| state.is_lost()) {
            return Ok(false);
        }
        let owner = self.identity.owner();
        let deletion = Deletion { history: None, is_final: true };
        let command = records::delete_command(session, &deletion, owner, self.time_to_live);
        self.connection.write(&command)?;
        Ok(true)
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
                    self.connection.write(cmd("HSETNX").arg(&agents).arg(name).arg(&key.0[..]))?
                }
                RosterChange::Remove(name) => {
                    self.connection.write(cmd("HDEL").arg(&agents).arg(name))?
                }
            };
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

    fn names(
        &mut self,
        changes: &[(NameKey, Option<NameChange>)],
    ) -> Result<Vec<Option<Binding>>, StorageError> {
        let batches = changes.chunks(MAX_COMMANDS).map(|batch| self.apply_name_changes(batch));
        Ok(batches.collect::<Result<Vec<_>, _>>()?.concat())
    }

    fn persistent_names(
        &mut self,
        tenant: &Tenant,
    ) -> Result<Vec<(SessionName, Binding)>, StorageError> {
        let bound = self.read_persistent_names(tenant)?;
        let sessions: Vec<SessionId> = bound.iter().map(|(_, binding)| binding.session).collect();

        let mut existing = vec![];
        let mut releases = vec![];
        for (state, (name, binding)) in self.states(&sessions)?.into_iter().zip(bound) {
            if state.is_some_and(|state| state.has_ended) {
                let key = NameKey { tenant: tenant.clone(), name };
                releases.push((key, Some(NameChange::Release(binding.session))));
            } else {
                existing.push((name, binding));
            }
        }
        self.names(&releases)?;
        Ok(existing)
    }

    fn release(&mut self, session: SessionId) -> Result<(), StorageError> {
        let Some((claim, _)) = self.owned.remove(&session) else { return Ok(()) };
        self.connection.query(&register(None, session))?;
        self.connection.query(&claim.release_command())?;
        self.disown(&[session]);
        Ok(())
    }

    fn feeds(&self, _: &Clock, time_to_live: Duration) -> Option<Box<dyn FeedLog>> {
        Some(Box::new(RedisFeeds { connection: self.connection.duplicate(), time_to_live }))
    }

    fn lease(&self) -> Option<Duration> {
        Some(self.identity.lease)
    }

    fn take_leases(&mut self) -> Option<Box<dyn LeaseStore>> {
        self.leases.take().map(|leases| Box::new(leases) as _)
    }

    fn has_reconnected(&mut self) -> bool {
        std::mem::replace(&mut self.connects, self.connection.connects) != self.connects
    }

    fn history(&self, session: SessionId) -> Option<&History> {
        self.owned.get(&session).map(|(claim, _)| &claim.history)
    }

    fn take_discarded(&mut self) -> Vec<(SessionId, VersionRange)> {
        std::mem::take(&mut self.discarded)
    }

    fn verify_owned(&mut self, ownership: Ownership) -> Result<WriteFailures, StorageError> {
        check_store_format(&mut self.connection)?;

        self.sequence += 1;
        let mut commands = vec![];
        let mut histories = vec![];
        for (claim, last_write) in self.owned.values() {
            let history = ownership.extend(claim.history.clone(), self.sequence);
            commands.push(claim.verify_command(*last_write, &history, self.time_to_live));
            commands.push(register(claim.owner.address, claim.session));
            histories.push((claim.session, history));
        }
        let replies = self.connection.write_all(&commands)?.into_iter().step_by(2);
        let replies = replies.collect::<Result<Vec<_>, _>>()?;

        let mut failures = WriteFailures::new();
        let mut fenced = vec![];
        for (reply, (session, history)) in replies.into_iter().zip(histories) {
            let error = self.check_outcome(session, Ok(reply)).err();
            if error == Some(StorageError::Fenced) {
                fenced.push(session);
            } else {
                self.set_history(session, history);
            }
            failures.extend(error.map(|error| (session, error)));
        }
        self.disown(&fenced);
        // A failure breaks the connection, which leads to another verification.
        let _ = self.prune_own();
        Ok(failures)
    }

    fn orphans(&mut self, limit: usize) -> Result<Orphans, StorageError> {
        let nodes = Nodes::parse(self.connection.query(&Nodes::read_command()))?;
        let mut orphans = Orphans::default();
        for &address in nodes.leases.keys() {
            let room = limit - orphans.stored.len();
            if room > 0 && nodes.valid(address).is_none() && address != self.identity.address {
                self.find_orphans(address, room, &mut orphans)?;
            }
        }
        Ok(orphans)
    }

    fn get_or_init_secret(&mut self, candidate: [u8; 32]) -> Result<SharedSecret, StorageError> {
        let reply = self.connection.query(&leases::secret_command(candidate, 0));
        let (secret, created) = leases::parse_secret(reply)?;
        Ok(self.published.secret.get_or_init(|| (secret.into(), created)).0.clone())
    }
}

/// Returns a digest of the tenant's name in braces, which makes Redis Cluster place the keys that
/// contain it on the same node.
fn hash_tag(tenant: &Tenant) -> String {
    format!("{{{}}}", &blake3::hash(tenant.as_str().as_bytes()).to_hex()[..32])
}

/// Returns the key of a node's set of sessions, or with `None` that of the released sessions.
fn sessions_key(address: impl Into<Option<SocketAddr>>) -> String {
    address.into().map_or("weir:owned:none".to_owned(), |address| format!("weir:owned:{address}"))
}

/// Returns the command that adds `session` to a node's set, even if Redis is out of memory.
fn register(address: impl Into<Option<SocketAddr>>, session: SessionId) -> Cmd {
    const REGISTER: &str = "redis.call('SREM', KEYS[1], '') redis.call('SADD', KEYS[1], ARGV[1])";
    let mut command = script(REGISTER, &[sessions_key(address)]);
    command.arg(session.to_string());
    command
}

fn unregister(address: impl Into<Option<SocketAddr>>, session: SessionId) -> Cmd {
    let mut command = cmd("SREM");
    command.arg(sessions_key(address)).arg(session.to_string());
    command
}

fn parse_sessions(reply: ::redis::Value) -> Result<Vec<SessionId>, StorageError> {
    Ok(parse_reply::<Vec<String>>(reply)?.iter().filter_map(|id| id.parse().ok()).collect())
}

fn check_store_format(connection: &mut RedisConnection) -> Result<(), StorageError> {
    let format =
        connection.query(script(FORMAT, &["weir:format".to_owned()]).arg(FORMAT_VERSION))?;
    check_format(&parse_reply::<String>(format)?)
}

/// Fails if a running node already holds a lease for this node's address. A stale lease left by a
/// killed node is ignored, because nothing responds at the address.
fn check_address_unused(
    connection: &mut RedisConnection,
    address: SocketAddr,
) -> Result<(), StorageError> {
    let nodes = Nodes::parse(connection.query(&Nodes::read_command()))?;
    match nodes.valid(address).filter(|_| is_reachable(address)) {
        None => Ok(()),
        Some((lease, _)) => Err(StorageError::new(format!(
            "another node, on host {}, is already running at {address}; set `--advertise` to this \
             node's own address",
            lease.host
        ))),
    }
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
