//! A store in Redis, which several nodes can share so that sessions survive the loss of a machine.
//!
//! | key | contents |
//! |---|---|
//! | `weir:format` | the layout of all other keys; see `layout.rs` |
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
//! [`RedisStorage`] writes sessions in `commit`, takes them over in `acquire`, compares them with its claims
//! in `verify`, and finds them in `listing`. The rules are in `weir_policy::claim`.

mod acquire;
mod agents;
mod checks;
mod commit;
mod connection;
mod copies;
mod endpoint;
mod feeds;
mod history;
mod identity;
mod leases;
mod listing;
mod names;
mod primaries;
mod read;
mod records;
mod scan;
mod scripts;
mod sentinels;
mod server_info;
mod settings;
mod url;
mod verify;

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use ::redis::Cmd;
use checks::{check_address_unused, check_format_known, check_no_earlier_node, check_store_format};
use connection::{RedisConnection, parse_reply};
pub use copies::check_folder as check_recovery_folder;
use feeds::RedisFeeds;
use history::RedisHistory;
pub use identity::NodeIdentity;
use leases::{DatedSecret, Nodes, Published, RedisLeases};
use records::{DeletionScope, Outcome, SessionHash, delete_command, state_command};
use settings::require_safe_settings;
pub use url::RedisUrl;
use weir_policy::access::Tenant;
use weir_policy::claim::Claim;
use weir_policy::formats::FORMATS;
use weir_policy::ids::{SessionId, SessionName};
use weir_policy::names::{Binding, NameChange, NameKey};
use weir_policy::roster::{Roster, RosterChange};
use weir_runtime::clock::Clock;

use crate::feed_log::FeedLog;
use crate::history::History;
use crate::{
    AcquireOutcome, Cluster, Inventory, LeaseStore, SessionLog, SharedSecret, StorageError,
    StorageWrite, StoredSession, WriteFailures,
};

/// Number of commands that are built before they are sent. Each holds its script, of about 2 kB.
const MAX_COMMANDS: usize = 128;

/// One node's client for a shared Redis store.
pub struct RedisStorage {
    connection: RedisConnection,
    identity: NodeIdentity,
    /// Time after which Redis deletes the marker of a deleted session, and the name of one that is not
    /// persistent unless its node renews it.
    time_to_live: Duration,
    /// The folder for the copies of sessions that Redis has lost.
    copies: PathBuf,
    /// The sessions that this process believes it owns.
    claims: BTreeMap<SessionId, Claim>,
    /// The number of connects that `has_reconnected` has seen.
    connects: u64,
    published: Arc<Published>,
    /// `None` after `take_leases`.
    leases: Option<RedisLeases>,
}

impl RedisStorage {
    /// Connects to Redis and acquires this node's lease. See [`RedisUrl::parse`] for the URL.
    ///
    /// TLS connections are verified against the system's root certificates. With `?replicas=N`, a
    /// write or a renewal counts only once N replicas have acknowledged it. The markers of deleted
    /// sessions expire after `time_to_live`. A session that Redis loses is saved in the folder `copies`.
    ///
    /// # Errors
    /// [`StorageError::Partitioned`] if Redis or its replicas are not available yet. Also fails if the
    /// URL is invalid, Redis is unsupported or can lose acknowledged writes, the store has another
    /// format, or another node is using this node's address.
    pub fn open(
        url: &str,
        time_to_live: Duration,
        identity: NodeIdentity,
        copies: PathBuf,
    ) -> Result<Self, StorageError> {
        let mut connection = RedisConnection::open(RedisUrl::parse(url)?)?;
        // A node that is refused must neither write to a store of a later version, nor upgrade one.
        check_format_known(&mut connection, identity.formats)?;
        let primaries = require_safe_settings(&mut connection)?;
        check_no_earlier_node(&mut connection, identity.formats)?;
        check_store_format(&mut connection)?;
        check_address_unused(&mut connection, identity.address)?;

        let published = Arc::<Published>::default();
        let mut leases =
            RedisLeases::new(&connection, primaries, identity.clone(), published.clone());
        leases.renew()?;

        Ok(Self {
            connects: connection.connects,
            connection,
            identity,
            time_to_live,
            copies,
            claims: BTreeMap::new(),
            published,
            leases: Some(leases),
        })
    }

    /// Checks that Redis is safe and accepts replicated writes, without acquiring a lease.
    ///
    /// # Errors
    /// [`StorageError::Partitioned`] if they are not available yet, or another error of
    /// [`open`](Self::open).
    pub fn check_available(url: &str) -> Result<(), StorageError> {
        let mut connection = RedisConnection::open(RedisUrl::parse(url)?)?;
        require_safe_settings(&mut connection)?;
        check_no_earlier_node(&mut connection, FORMATS)?;
        connection.write(&Nodes::read_command()).map(drop)
    }

    /// Reads the stored state of each of `sessions`, in the same order.
    fn read_states(
        &mut self,
        sessions: &[SessionId],
    ) -> Result<Vec<Option<SessionHash>>, StorageError> {
        let commands: Vec<Cmd> = sessions.iter().copied().map(state_command).collect();
        self.connection.query_all(&commands)?.into_iter().map(SessionHash::parse).collect()
    }

    /// Updates the number of sessions that the next lease renewal states.
    fn publish_count(&self) {
        self.published.sessions.store(self.claims.len(), Ordering::Relaxed);
    }
}

impl SessionLog for RedisStorage {
    fn commit(&mut self, writes: &[StorageWrite]) -> Result<(), WriteFailures> {
        self.commit_writes(writes)
    }

    fn commit_latency(&self) -> Duration {
        Duration::ZERO
    }

    fn describe_failure(&self, error: &StorageError) -> String {
        error.to_string()
    }

    fn sessions(&mut self) -> Result<Vec<SessionId>, StorageError> {
        // Handoffs fill the set of released sessions, so each startup prunes it.
        self.prune_released()?;
        let mut sessions = self.prune_own()?;
        sessions.sort_unstable();
        Ok(sessions)
    }

    fn acquire_all(&mut self) -> Result<Vec<SessionId>, StorageError> {
        self.sessions()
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

    fn history(&mut self, session: SessionId) -> Result<Box<dyn History>, StorageError> {
        Ok(Box::new(RedisHistory { connection: self.connection.duplicate(), session }))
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

    fn all_rosters(&mut self, _: &BTreeSet<Tenant>) -> Result<Inventory<Roster>, StorageError> {
        agents::read_all_rosters(&mut self.connection)
    }

    fn feeds(&self, _: &Clock, time_to_live: Duration) -> Box<dyn FeedLog> {
        Box::new(RedisFeeds { connection: self.connection.duplicate(), time_to_live })
    }

    fn get_or_init_secret(&mut self, candidate: [u8; 32]) -> Result<SharedSecret, StorageError> {
        let reply = self.connection.query(&leases::secret_command(candidate, 0));
        let (secret, created) = leases::parse_secret(reply)?;
        let published =
            self.published.secret.get_or_init(|| DatedSecret { secret: secret.into(), created });
        Ok(published.secret.clone())
    }

    fn require_format(&mut self, format: u8) -> Result<u8, StorageError> {
        parse_reply(self.connection.write(&Nodes::require_format_command(format))?)
    }

    fn cluster(&mut self) -> Option<&mut dyn Cluster> {
        Some(self)
    }

    fn close(&mut self) {}
}

impl Cluster for RedisStorage {
    fn advertised_address(&self) -> SocketAddr {
        self.identity.address
    }

    fn lease_duration(&self) -> Duration {
        self.identity.lease
    }

    fn take_leases(&mut self) -> Option<Box<dyn LeaseStore>> {
        self.leases.take().map(|leases| Box::new(leases) as _)
    }

    fn has_reconnected(&mut self) -> bool {
        let has_reconnected = self.connects != self.connection.connects;
        self.connects = self.connection.connects;
        has_reconnected
    }

    fn verify_owned(&mut self) -> Result<WriteFailures, StorageError> {
        check_store_format(&mut self.connection)?;
        let failures = self.verify_claims()?;

        // A failure breaks the connection, which leads to another verification.
        let _ = self.prune_own();
        Ok(failures)
    }

    fn release(&mut self, session: SessionId) -> Result<(), StorageError> {
        self.release_session(session)
    }

    fn orphans(&mut self, limit: usize) -> Result<Vec<SessionId>, StorageError> {
        let nodes = Nodes::parse(self.connection.query(&Nodes::read_command()))?;
        let mut orphans = vec![];
        for &address in nodes.leases.keys() {
            let room = limit - orphans.len();
            if room > 0 && nodes.valid(address).is_none() && address != self.identity.address {
                orphans.extend(self.find_orphans(address, room)?);
            }
        }
        Ok(orphans)
    }

    fn all_sessions(&mut self) -> Result<Vec<SessionId>, StorageError> {
        self.scan_sessions()
    }

    fn delete_if_missing(&mut self, session: SessionId) -> Result<bool, StorageError> {
        let command = delete_command(session, DeletionScope::Missing, self.time_to_live, &[]);
        Ok(Outcome::parse(self.connection.write(&command))?.is_applied())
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
        for (found, (name, binding)) in self.read_states(&sessions)?.into_iter().zip(bound) {
            match found {
                Some(hash) if hash.state.is_deleted => {
                    let key = NameKey { tenant: tenant.clone(), name };
                    releases.push((key, Some(NameChange::Release(binding.session))));
                }
                Some(_) => existing.push((name, binding)),
                // The session is being created, or its creation was interrupted.
                None => {}
            }
        }
        self.names(&releases)?;
        Ok(existing)
    }

    fn save_copy(&mut self, session: SessionId, export: &[u8]) -> io::Result<String> {
        // Nodes on one machine can share the folder.
        let name = format!("{session}-{:016x}.weir", self.identity.run);
        Ok(copies::save(&self.copies, &name, export)?.display().to_string())
    }
}

/// Returns a digest of the tenant's name in braces, which makes Redis Cluster place the keys that
/// contain it on the same node.
fn hash_tag(tenant: &Tenant) -> String {
    format!("{{{}}}", &blake3::hash(tenant.as_str().as_bytes()).to_hex()[..32])
}
