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
//! | `weir:feed…` | feeds; see `redis/feeds.rs` |
//! | `weir:names:…` | session names; see `redis/names.rs` |
//! | `weir:agents:TENANT` | hash: the public keys of agents, by name |
//!
//! Every command uses the keys of one slot, as Redis Cluster requires.
//!
//! [`RedisStorage`] writes sessions in `commit`, takes them over in `acquire`, and finds them in
//! `listing`. The rules for terms, histories and fencing are those of `policy::ownership` and
//! `policy::history`.

mod acquire;
mod agents;
mod checks;
mod commit;
mod connection;
mod endpoint;
mod feeds;
mod identity;
mod leases;
mod listing;
mod names;
mod primaries;
mod read;
mod records;
mod sentinels;
mod server_info;
mod url;

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use ::redis::Cmd;
use checks::{check_address_unused, check_store_format};
use connection::RedisConnection;
use feeds::RedisFeeds;
pub use identity::NodeIdentity;
use leases::{DatedSecret, Nodes, Published, RedisLeases};
use listing::register;
use records::{Claim, StoredState};
pub use url::RedisUrl;
use weir_policy::access::Tenant;
use weir_policy::history::{History, TermId, VersionRange};
use weir_policy::ids::{SessionId, SessionName};
use weir_policy::names::{Binding, NameChange, NameKey};
use weir_policy::ownership::Ownership;
use weir_policy::roster::{Roster, RosterChange};

use crate::feed_log::FeedLog;
use crate::{
    AcquireOutcome, Deletion, LeaseStore, Orphans, SharedSecret, Storage, StorageError,
    StorageWrite, StoredSession, WriteFailures,
};
use weir_runtime::clock::Clock;

/// Number of commands that are built before they are sent. Each holds its script, of about 2 kB.
const MAX_COMMANDS: usize = 128;

/// One node's client for a shared Redis store.
pub struct RedisStorage {
    connection: RedisConnection,
    identity: NodeIdentity,
    /// Time after which Redis deletes the marker of a deleted or lost session, and the name of one that
    /// is not persistent unless its node binds it again.
    time_to_live: Duration,
    /// The sessions that this process believes it owns.
    owned: BTreeMap<SessionId, OwnedSession>,
    /// The sequence number of the last write of any session.
    sequence: u64,
    /// The versions that fencing has cost, until `take_discarded` reports them.
    discarded: Vec<(SessionId, VersionRange)>,
    /// The number of connects that `has_reconnected` has seen.
    connects: u64,
    published: Arc<Published>,
    /// `None` after `take_leases`.
    leases: Option<RedisLeases>,
}

struct OwnedSession {
    claim: Claim,
    /// The sequence number of the last write that was sent in the claim's epoch, or 0.
    last_write: u64,
}

impl OwnedSession {
    fn new(claim: Claim) -> Self {
        Self { claim, last_write: 0 }
    }
}

impl RedisStorage {
    /// Connects to Redis and acquires this node's lease. See [`RedisUrl::parse`] for the URL.
    ///
    /// TLS connections are verified against the system's root certificates. With `?replicas=N`, a
    /// write or a renewal counts only once N replicas have acknowledged it. The markers of deleted
    /// sessions expire after `time_to_live`.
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

    /// Reads the stored state of each of `sessions`, in the same order.
    fn read_states(
        &mut self,
        sessions: &[SessionId],
    ) -> Result<Vec<Option<StoredState>>, StorageError> {
        let commands: Vec<Cmd> = sessions.iter().copied().map(StoredState::command).collect();
        self.connection.query_all(&commands)?.into_iter().map(StoredState::parse).collect()
    }

    /// Updates the number of sessions that the next lease renewal states.
    fn publish_count(&self) {
        self.published.sessions.store(self.owned.len(), Ordering::Relaxed);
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
        self.commit_writes(writes, ownership)
    }

    fn sessions(&mut self) -> Result<Vec<SessionId>, StorageError> {
        // Shutdowns fill the set of released sessions, so each startup prunes it.
        self.prune_released()?;
        let mut sessions = self.prune_own()?;
        sessions.sort_unstable();
        Ok(sessions)
    }

    fn all_sessions(&mut self) -> Result<Vec<SessionId>, StorageError> {
        self.scan_sessions()
    }

    fn acquire(
        &mut self,
        session: SessionId,
        allow_takeover: bool,
    ) -> Result<AcquireOutcome, StorageError> {
        self.acquire_session(session, allow_takeover)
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
        if let Some(change) = change {
            agents::change_roster(&mut self.connection, tenant, change)?;
        }
        agents::read_roster(&mut self.connection, tenant)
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
        for (state, (name, binding)) in self.read_states(&sessions)?.into_iter().zip(bound) {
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
        let Some(OwnedSession { claim, .. }) = self.owned.remove(&session) else { return Ok(()) };
        self.connection.query(&register(None, session))?;
        self.connection.query(&claim.release_command())?;
        self.disown(&[session]);
        Ok(())
    }

    fn feeds(&self, _: &Clock, time_to_live: Duration) -> Box<dyn FeedLog> {
        Box::new(RedisFeeds { connection: self.connection.duplicate(), time_to_live })
    }

    fn lease(&self) -> Option<Duration> {
        Some(self.identity.lease)
    }

    fn take_leases(&mut self) -> Option<Box<dyn LeaseStore>> {
        self.leases.take().map(|leases| Box::new(leases) as _)
    }

    fn has_reconnected(&mut self) -> bool {
        let has_reconnected = self.connects != self.connection.connects;
        self.connects = self.connection.connects;
        has_reconnected
    }

    fn history(&self, session: SessionId) -> Option<&History> {
        self.owned.get(&session).map(|owned| &owned.claim.history)
    }

    fn take_discarded(&mut self) -> Vec<(SessionId, VersionRange)> {
        std::mem::take(&mut self.discarded)
    }

    fn verify_owned(&mut self, ownership: Ownership) -> Result<WriteFailures, StorageError> {
        check_store_format(&mut self.connection)?;
        let failures = self.verify_claims(ownership)?;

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
        let published =
            self.published.secret.get_or_init(|| DatedSecret { secret: secret.into(), created });
        Ok(published.secret.clone())
    }
}

/// Returns a digest of the tenant's name in braces, which makes Redis Cluster place the keys that
/// contain it on the same node.
fn hash_tag(tenant: &Tenant) -> String {
    format!("{{{}}}", &blake3::hash(tenant.as_str().as_bytes()).to_hex()[..32])
}
