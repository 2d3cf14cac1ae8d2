//! Which agents a node knows, and who has sent a report.
//!
//! With a list, the agents are those of the list, for all tenants; the store has no say. Without one, each tenant has a
//! roster in the store, or in memory where there is no store.
//!
//! The owner of a session checks its reports, so it need not believe a node that relays one.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use crate::ids::{PublicKey, SessionId};
use crate::node::messages::AskRoster;
use crate::node::{Node, NodeError};
use crate::policy::access::{Right, Tenant};
use crate::policy::reports::{AHEAD_MAX, Author, CostReport};
use crate::policy::roster::{Roster, RosterChange, RosterRefusal};
use crate::protocol::costs::signed_bytes;
use crate::protocol::keys::{Hex, VerifyingKey};
use crate::protocol::timestamp::Timestamp;
use crate::runtime::moment::Moment;
use crate::session::solve::SourcedDelta;

/// A copy of a roster is read again after this time. For so long an agent can report that another node has removed.
const COPY_AGE_MAX: Duration = Duration::from_secs(1);
/// How long a report waits for the roster.
const PATIENCE: Duration = Duration::from_secs(2);

#[derive(Debug, Default)]
pub(super) struct Agents {
    listed: Option<Arc<Roster>>,
    /// With the moment at which each is to be read again.
    copies: Mutex<BTreeMap<Tenant, (Arc<Roster>, Moment)>>,
    /// The store is asked for one roster at a time, so strangers cannot crowd out its commits.
    turn: tokio::sync::Mutex<()>,
}

/// Why an agent has not joined or left.
#[derive(Debug, Clone, PartialEq, thiserror::Error)]
pub enum AgentError {
    #[error(transparent)]
    Refused(#[from] RosterRefusal),
    #[error(transparent)]
    Node(#[from] NodeError),
}

impl Agents {
    pub fn new(listed: Option<Arc<Roster>>) -> Self {
        Self { listed, ..Self::default() }
    }

    fn copies(&self) -> MutexGuard<'_, BTreeMap<Tenant, (Arc<Roster>, Moment)>> {
        self.copies.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The roster as it was seen last, and whether the caller is to read it again.
    fn recall(&self, tenant: &Tenant, now: Moment) -> (Arc<Roster>, bool) {
        let mut copies = self.copies();
        let (roster, due) = copies.entry(tenant.clone()).or_default();
        let is_due = *due <= now;
        if is_due {
            *due = now.after(COPY_AGE_MAX);
        }
        (Arc::clone(roster), is_due)
    }
}

impl Node {
    /// Whether the node has a list of agents, which must sign their reports.
    pub fn has_listed_agents(&self) -> bool {
        self.parts.agents.listed.is_some()
    }

    /// The agents of the caller's tenant. Reads the store once.
    ///
    /// # Errors
    /// [`NodeError::Forbidden`], [`NodeError::Store`].
    pub async fn agents(&self) -> Result<Arc<Roster>, NodeError> {
        self.require(Right::Change)?;
        self.read_roster(&self.caller.tenant).await
    }

    /// Lets an agent report to the sessions of the caller's tenant, at every node. It may join again. Reads the store, and
    /// writes to it for a new agent.
    ///
    /// # Errors
    /// A [`RosterRefusal`], or those of [`agents`](Self::agents).
    pub async fn join(&self, name: &str, key: PublicKey) -> Result<(), AgentError> {
        self.require(Right::Change)?;
        let _turn = self.parts.agents.turn.lock().await;
        let roster = self.ask_roster(&self.caller.tenant, None).await?;
        roster.admit(name, key)?;
        if !roster.0.contains_key(name) {
            // Another node may have given the name away meanwhile.
            self.change_roster(RosterChange::Add(name.to_owned(), key)).await?.admit(name, key)?;
        }
        Ok(())
    }

    /// Frees the name and the key of an agent, if there is one. Its values stay in their sessions. Writes to the store.
    ///
    /// # Errors
    /// [`RosterRefusal::Fixed`], or those of [`agents`](Self::agents).
    pub async fn remove_agent(&self, name: &str) -> Result<(), AgentError> {
        self.require(Right::Change)?;
        let _turn = self.parts.agents.turn.lock().await;
        self.change_roster(RosterChange::Remove(name.to_owned())).await.map(drop)
    }

    /// Says of each report among these changes who has sent it.
    pub(super) async fn with_authors(
        &self,
        session: SessionId,
        mut changes: Vec<SourcedDelta>,
    ) -> Result<Vec<SourcedDelta>, NodeError> {
        let tenant = self.find(Right::Change, session).await?.tenant.clone();
        let (roster, unknown) = self.roster_for(&tenant, &changes).await;
        let signature_required = self.has_listed_agents();
        let has_signatures = reports(&changes).any(|report| report.signature.is_some());
        let now = self.parts.environment.clock.wall();
        let identify = move || {
            for report in changes.iter_mut().filter_map(|change| change.report.as_deref_mut()) {
                let ahead = report.sent_at.map_or(Duration::ZERO, |unix_microseconds| {
                    Timestamp { unix_microseconds }.since(now)
                });
                report.author = match (roster.0.get(&report.agent), report.signature) {
                    (None, _) => unknown,
                    _ if ahead > AHEAD_MAX => Author::Ahead(ahead),
                    (Some(&key), None) if !signature_required => Author::Agent(key),
                    (Some(&key), _) if has_signed(key, session, report) => Author::Agent(key),
                    (Some(_), _) => Author::Impostor,
                };
            }
            changes
        };
        match has_signatures {
            true => self.parts.environment.aside(identify).await.map_err(|_| NodeError::Stopped),
            false => Ok(identify()),
        }
    }

    /// The roster against which these changes are checked, and who the authors are that it lacks. While the store does
    /// not answer, agents that this node knows go on.
    async fn roster_for(&self, tenant: &Tenant, changes: &[SourcedDelta]) -> (Arc<Roster>, Author) {
        let clock = &self.parts.environment.clock;
        let (copy, is_due) = self.parts.agents.recall(tenant, clock.now());
        if (is_due || reports(changes).any(|report| !copy.0.contains_key(&report.agent)))
            && let Some(Ok(roster)) = clock.within(PATIENCE, self.read_roster(tenant)).await
        {
            return (roster, Author::Stranger);
        }
        (copy, Author::Unchecked)
    }

    async fn read_roster(&self, tenant: &Tenant) -> Result<Arc<Roster>, NodeError> {
        let _turn = self.parts.agents.turn.lock().await;
        self.ask_roster(tenant, None).await
    }

    async fn change_roster(&self, change: RosterChange) -> Result<Arc<Roster>, AgentError> {
        match self.has_listed_agents() {
            true => Err(RosterRefusal::Fixed.into()),
            false => Ok(self.ask_roster(&self.caller.tenant, Some(change)).await?),
        }
    }

    /// The roster after a change. The caller has the turn.
    async fn ask_roster(
        &self,
        tenant: &Tenant,
        change: Option<RosterChange>,
    ) -> Result<Arc<Roster>, NodeError> {
        let (agents, now) = (&self.parts.agents, self.parts.environment.clock.now());
        let roster = match (&agents.listed, &self.parts.store) {
            (Some(listed), _) => Arc::clone(listed),
            (None, Some(store)) => {
                Arc::new(store.address.send(AskRoster { tenant: tenant.clone(), change }).await??)
            }
            (None, None) => {
                let (mut roster, _) = agents.recall(tenant, now);
                if let Some(change) = change {
                    Arc::make_mut(&mut roster).apply(change);
                }
                roster
            }
        };
        agents.copies().insert(tenant.clone(), (Arc::clone(&roster), now.after(COPY_AGE_MAX)));
        Ok(roster)
    }
}

fn reports(changes: &[SourcedDelta]) -> impl Iterator<Item = &CostReport> {
    changes.iter().filter_map(|change| change.report.as_deref())
}

fn has_signed(key: PublicKey, session: SessionId, report: &CostReport) -> bool {
    let signed = VerifyingKey::try_from(Hex(key.0)).ok().zip(report.signature);
    signed.is_some_and(|(key, signature)| {
        key.has_signed(&signed_bytes(session, report), &Hex(*signature))
    })
}
