//! Agent registration and the authentication of agents' reports.
//!
//! If the node has a static roster, it applies to all tenants and the store is not consulted.
//! Otherwise each tenant has its own roster in the store, or in memory if there is no store.
//!
//! A name that is in the roster must sign. Any other name may report without a signature, unless the
//! roster is static.
//!
//! The session's owner authenticates reports itself, so it does not have to trust a node that
//! relays them.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use weir_policy::access::{Permission, ScopeError, Tenant};
use weir_policy::ids::{PublicKey, SessionId};
use weir_policy::reports::{Action, Author, CostReport, MAX_CLOCK_SKEW};
use weir_policy::roster::{Roster, RosterChange, RosterError};
use weir_protocol::agents::JoinedSession;
use weir_protocol::costs::signed_bytes;
use weir_protocol::values::keys::{Hex, VerifyingKey};
use weir_protocol::values::timestamp::Timestamp;
use weir_runtime::moment::Moment;
use weir_session::error::NodeError;
use weir_session::query::GetStatus;
use weir_session::solve::{SourcedUpdate, UpdateContent};
use weir_store::Inventory;

use crate::Node;
use crate::messages::{ListRosters, SyncRoster};

/// How long a node caches a tenant's roster (its registered agents and their public keys). An agent
/// removed on another node can keep signing reports for this long, or longer while the store is
/// unavailable.
const ROSTER_CACHE_TTL: Duration = Duration::from_secs(1);
/// Maximum age of a roster that admits unsigned reports. A name that an older one lacks may have
/// registered on another node. It is longer than a lease, so that a brief outage silences no agent.
const MAX_ROSTER_AGE: Duration = Duration::from_secs(10);
/// Timeout for reading the roster (the registered agents and their keys) from the store to
/// authenticate an agent's cost report. After it, the cached roster is used.
const ROSTER_TIMEOUT: Duration = Duration::from_secs(2);

#[derive(Debug, Default)]
pub(crate) struct Agents {
    static_roster: Option<Arc<Roster>>,
    cache: Mutex<BTreeMap<Tenant, CachedRoster>>,
    /// Serializes roster requests to the store, so that reports from unknown agents cannot starve
    /// its commits.
    store_lock: tokio::sync::Mutex<()>,
}

/// A tenant's roster as last read, with the time at which it must be read again.
#[derive(Debug, Clone, Default)]
struct CachedRoster {
    roster: Arc<Roster>,
    /// When the last successful read began.
    read_at: Option<Moment>,
    expires_at: Moment,
}

/// How far a roster shows that a name which it lacks has no key.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Freshness {
    /// It was read after the reports arrived.
    Current,
    /// It is younger than [`MAX_ROSTER_AGE`].
    Recent,
    Outdated,
}

impl CachedRoster {
    fn freshness(&self, now: Moment) -> Freshness {
        if self.read_at.is_some_and(|read_at| now.since(read_at) < MAX_ROSTER_AGE) {
            Freshness::Recent
        } else {
            Freshness::Outdated
        }
    }
}

/// The reason why an agent could not be registered or removed.
#[derive(Debug, Clone, PartialEq, thiserror::Error)]
pub enum AgentError {
    #[error(transparent)]
    Rejected(#[from] RosterError),
    #[error(transparent)]
    Node(#[from] NodeError),
}

impl Agents {
    pub(crate) fn new(static_roster: Option<Arc<Roster>>) -> Self {
        Self { static_roster, ..Self::default() }
    }

    fn cache(&self) -> MutexGuard<'_, BTreeMap<Tenant, CachedRoster>> {
        self.cache.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns the cached roster and whether it has expired, in which case the caller should
    /// refresh it. An expired entry is extended, so that only one caller does so.
    fn cached_roster(&self, tenant: &Tenant, now: Moment) -> (CachedRoster, bool) {
        let mut cache = self.cache();
        let cached = cache.entry(tenant.clone()).or_default();
        let is_stale = cached.expires_at <= now;
        if is_stale {
            cached.expires_at = now.after(ROSTER_CACHE_TTL);
        }
        (cached.clone(), is_stale)
    }

    /// Returns the cached roster if its read began after `moment`.
    fn roster_read_after(&self, tenant: &Tenant, moment: Moment) -> Option<Arc<Roster>> {
        let cache = self.cache();
        let cached = cache.get(tenant).filter(|cached| cached.read_at > Some(moment))?;
        Some(Arc::clone(&cached.roster))
    }
}

impl Node {
    /// Returns whether the node has a static roster (a fixed list of permitted agents), in which
    /// case agents must sign their reports.
    pub fn has_static_roster(&self) -> bool {
        self.inner.agents.static_roster.is_some()
    }

    /// Returns the roster (the registered agents and their public keys) of the caller's tenant.
    /// Reads the store at most once.
    ///
    /// # Errors
    /// [`NodeError::Forbidden`], [`NodeError::Store`].
    pub async fn agents(&self) -> Result<Arc<Roster>, NodeError> {
        self.require(Permission::Change)?;
        self.require_whole_tenant(ScopeError::AgentKeys)?;
        self.read_roster(&self.caller.tenant).await
    }

    /// Returns whether the agent `name` has a key in the caller's tenant. Reads the store at most once.
    ///
    /// # Errors
    /// [`NodeError::Forbidden`], [`NodeError::Store`].
    pub async fn is_registered(&self, name: &str) -> Result<bool, NodeError> {
        self.require(Permission::Report)?;
        Ok(self.read_roster(&self.caller.tenant).await?.0.contains_key(name))
    }

    /// Registers an agent, which must then sign its reports to the sessions of the caller's
    /// tenant on every node. Idempotent. Reads the store, and writes to it if the agent is new.
    ///
    /// # Errors
    /// A [`RosterError`], or any error of [`agents`](Self::agents). A caller that is limited to given
    /// sessions can only repeat a registration, because a new key would lock an agent of that name out
    /// of the other sessions.
    pub async fn register_agent(&self, name: &str, key: PublicKey) -> Result<(), AgentError> {
        self.require(Permission::Report)?;
        let _guard = self.inner.agents.store_lock.lock().await;
        let roster = self.sync_roster(&self.caller.tenant, None).await?;
        roster.admit(name, key)?;
        if !roster.0.contains_key(name) {
            self.require_whole_tenant(ScopeError::AgentKeys)?;
            // Check again, because another node may have registered the name concurrently.
            self.change_roster(RosterChange::Add(name.to_owned(), key)).await?.admit(name, key)?;
        }
        Ok(())
    }

    /// Removes an agent if it exists, freeing its name and key. The values it reported remain in
    /// their sessions. Writes to the store.
    ///
    /// Only an administrator may do this, because any client can then report under the name.
    ///
    /// # Errors
    /// [`RosterError::ReadOnly`], or any error of [`agents`](Self::agents).
    pub async fn remove_agent(&self, name: &str) -> Result<(), AgentError> {
        self.require(Permission::Admin)?;
        let _guard = self.inner.agents.store_lock.lock().await;
        self.change_roster(RosterChange::Remove(name.to_owned())).await.map(drop)
    }

    /// Describes one of this node's sessions to an agent that has joined it.
    pub(crate) async fn describe_to_agent(
        &self,
        session: SessionId,
    ) -> Result<JoinedSession, NodeError> {
        let handle = self.find_consistent(Permission::Report, session).await?;
        let status = handle.query(GetStatus).await?;
        // A failover can have lost the join.
        let membership = status.membership.ok_or(NodeError::InDoubt)?;
        Ok(JoinedSession {
            session_id: status.session_id,
            internal_id: status.internal_id,
            system_version: status.system_version,
            unknowns: status.unknowns,
            cost_aggregation: membership.cost_aggregation,
            time_to_live_ms: membership.agent_time_to_live_ms,
        })
    }

    /// Sets the `author` of each agent's cost report in `updates`: the registered agent that sent
    /// it, or why it is not authenticated, such as an unknown agent, a bad signature or clock skew.
    pub(crate) async fn authenticate_reports(
        &self,
        session: SessionId,
        mut updates: Vec<SourcedUpdate>,
    ) -> Result<Vec<SourcedUpdate>, NodeError> {
        let tenant = self.find(Permission::Report, session).await?.tenant.clone();
        let (roster, freshness) = self.roster_for(&tenant, &updates).await;
        let authenticator = Authenticator {
            session,
            roster,
            freshness,
            is_static: self.has_static_roster(),
            is_administrator: self.caller.has_permission(Permission::Admin),
            now: self.inner.environment.clock.wall(),
        };

        for report in reports(&updates) {
            match report.action {
                // Anyone can read a public key, so it does not authorize a time to live.
                Action::Join
                    if report.time_to_live.is_some() && authenticator.must_sign(&report.agent) =>
                {
                    self.require(Permission::Admin)?;
                }
                Action::Report | Action::Join => {}
                Action::Remove | Action::Expire { .. } | Action::Silence { .. } => {
                    self.require(Permission::Admin)?
                }
            }
        }

        let has_signatures = reports(&updates).any(|report| report.signature.is_some());
        let identify = move || {
            for update in &mut updates {
                if let UpdateContent::Report(report) = &mut update.content {
                    report.author = authenticator.author(report);
                }
            }
            updates
        };

        if has_signatures {
            self.inner.environment.spawn_blocking(identify).await.map_err(|_| NodeError::Stopped)
        } else {
            Ok(identify())
        }
    }

    /// Returns the roster for authenticating `updates`. Falls back to the cached roster while the
    /// store is unavailable, so that known agents can keep reporting.
    async fn roster_for(
        &self,
        tenant: &Tenant,
        updates: &[SourcedUpdate],
    ) -> (Arc<Roster>, Freshness) {
        if let Some(static_roster) = &self.inner.agents.static_roster {
            return (Arc::clone(static_roster), Freshness::Current);
        }

        let clock = &self.inner.environment.clock;
        let (cached, is_stale) = self.inner.agents.cached_roster(tenant, clock.now());

        // A signature or a join suggests that the agent has just registered on another node.
        let is_outdated = cached.freshness(clock.now()) == Freshness::Outdated;
        let may_be_missing = |report: &CostReport| {
            !cached.roster.0.contains_key(&report.agent)
                && (is_outdated || report.signature.is_some() || report.action == Action::Join)
        };
        if (is_stale || reports(updates).any(may_be_missing))
            && let Some(Ok(roster)) = clock.timeout(ROSTER_TIMEOUT, self.read_roster(tenant)).await
        {
            return (roster, Freshness::Current);
        }

        let freshness = cached.freshness(clock.now());
        (cached.roster, freshness)
    }

    /// Reads a roster from the store. The callers that wait for the lock together share one read.
    pub(crate) async fn read_roster(&self, tenant: &Tenant) -> Result<Arc<Roster>, NodeError> {
        let agents = &self.inner.agents;
        let called_at = self.inner.environment.clock.now();
        let _guard = agents.store_lock.lock().await;
        match agents.roster_read_after(tenant, called_at) {
            Some(roster) => Ok(roster),
            None => self.sync_roster(tenant, None).await,
        }
    }

    /// Returns the keys that have been registered in any tenant. A static roster is not among them.
    pub(crate) async fn all_rosters(
        &self,
        known: BTreeSet<Tenant>,
    ) -> Result<Inventory<Roster>, NodeError> {
        if let Some(store) = &self.inner.store {
            return Ok(store.address.send(ListRosters { known }).await??);
        }

        let mut inventory = Inventory::default();
        for (tenant, CachedRoster { roster, .. }) in self.inner.agents.cache().iter() {
            if !roster.0.is_empty() && !self.has_static_roster() {
                inventory.by_tenant.insert(tenant.clone(), Roster::clone(roster));
            }
        }
        Ok(inventory)
    }

    async fn change_roster(&self, change: RosterChange) -> Result<Arc<Roster>, AgentError> {
        if self.has_static_roster() {
            Err(RosterError::ReadOnly.into())
        } else {
            Ok(self.sync_roster(&self.caller.tenant, Some(change)).await?)
        }
    }

    /// Adds or removes an agent if `change` is given, then caches and returns the tenant's roster
    /// of registered agents. The caller must hold `store_lock`.
    async fn sync_roster(
        &self,
        tenant: &Tenant,
        change: Option<RosterChange>,
    ) -> Result<Arc<Roster>, NodeError> {
        let agents = &self.inner.agents;
        let now = self.inner.environment.clock.now();
        let roster = match (&agents.static_roster, &self.inner.store) {
            (Some(static_roster), _) => Arc::clone(static_roster),
            (None, Some(store)) => {
                Arc::new(store.address.send(SyncRoster { tenant: tenant.clone(), change }).await??)
            }
            (None, None) => {
                let (CachedRoster { mut roster, .. }, _) = agents.cached_roster(tenant, now);
                if let Some(change) = change {
                    Arc::make_mut(&mut roster).apply(change);
                }
                roster
            }
        };
        let cached = CachedRoster {
            roster: Arc::clone(&roster),
            read_at: Some(now),
            expires_at: now.after(ROSTER_CACHE_TTL),
        };
        agents.cache().insert(tenant.clone(), cached);
        Ok(roster)
    }
}

/// Determines the authors of the reports in one request.
struct Authenticator {
    session: SessionId,
    roster: Arc<Roster>,
    freshness: Freshness,
    /// Whether only the agents in `roster` may report.
    is_static: bool,
    /// Whether the caller has the `admin` permission.
    is_administrator: bool,
    now: Timestamp,
}

impl Authenticator {
    fn must_sign(&self, agent: &str) -> bool {
        self.is_static || self.roster.0.contains_key(agent)
    }

    fn author(&self, report: &CostReport) -> Author {
        let clock_skew = report.sent_at.map_or(Duration::ZERO, |unix_microseconds| {
            Timestamp { unix_microseconds }.duration_since(self.now)
        });
        if clock_skew > MAX_CLOCK_SKEW {
            return Author::ClockSkew(clock_skew);
        }
        // `authenticate_reports` has checked the permission.
        if report.action == Action::Remove {
            return Author::Administrator;
        }

        let Some(&key) = self.roster.0.get(&report.agent) else {
            return self.author_without_key(report);
        };
        if report.action == Action::Join {
            if self.is_administrator { Author::Administrator } else { Author::Listed }
        } else if is_signed_by(key, self.session, report) {
            Author::Agent(key)
        } else {
            Author::BadSignature
        }
    }

    /// Returns the author of a report whose agent is not in the roster.
    fn author_without_key(&self, report: &CostReport) -> Author {
        let needs_key = self.is_static || report.signature.is_some();
        match self.freshness {
            Freshness::Current if needs_key => Author::UnknownAgent,
            Freshness::Recent if needs_key => Author::Unchecked,
            Freshness::Outdated => Author::Unchecked,
            Freshness::Current | Freshness::Recent => {
                let is_privileged = report.action == Action::Join && self.is_administrator;
                if is_privileged { Author::Administrator } else { Author::Unsigned }
            }
        }
    }
}

fn reports(updates: &[SourcedUpdate]) -> impl Iterator<Item = &CostReport> {
    updates.iter().filter_map(|update| update.content.as_report())
}

fn is_signed_by(key: PublicKey, session: SessionId, report: &CostReport) -> bool {
    let signed = VerifyingKey::try_from(Hex(key.0)).ok().zip(report.signature);
    signed.is_some_and(|(key, signature)| {
        key.verify(&signed_bytes(session, report), &Hex(*signature))
    })
}
