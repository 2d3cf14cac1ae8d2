//! The replicas of the shared store, failovers, and partitions with two primaries.
//!
//! As in Redis, replication is asynchronous. The primary has two replicas, which receive each change
//! after a lag, or as soon as a client waits for them. A promoted replica lacks the changes that it has
//! not received. A primary that is cut off stays writable on its side of the partition, and discards
//! its data when the partition heals.
//!
//! The replicas are represented by their position in the primary's undo log.

use std::ops::Range;
use std::time::Duration;

use rand::RngExt;
use weir_policy::access::Tenant;
use weir_policy::ids::{NodeId, SessionId};
use weir_policy::names::NameTable;
use weir_policy::roster::Roster;
use weir_runtime::moment::Moment;
use weir_store::StorageError;

use super::feeds::StoredFeeds;
use super::{Commit, Contents, Lease, SessionEntry, Store};
use crate::checks::findings::LossCause;
use crate::scenario::REPLICAS;

/// The place of a change in the primary's log.
#[derive(Debug, Clone, Copy)]
pub(super) struct LogPosition {
    offset: u64,
    pub completes_at: Moment,
}

/// What a change outside the sessions has replaced.
#[derive(Debug, Clone)]
pub(super) enum Undo {
    Names(NameTable),
    Lease(NodeId, Option<Lease>),
    Format(u8),
    Roster(Tenant, Roster),
    Feeds(StoredFeeds),
}

/// How far the replicas have followed the primary.
#[derive(Debug, Clone, Default)]
pub(super) struct Replication {
    lag: Duration,
    /// Number of changes on the primary.
    offset: u64,
    /// Number of changes that the replicas have acknowledged to a waiting client.
    acknowledged: u64,
    /// The latest period in which the replicas receive nothing.
    stall: Range<Moment>,
    undo_log: Vec<(LogPosition, Undo)>,
    partition: Option<Partition>,
}

/// A zone that is cut off with one node and the primary.
#[derive(Debug, Clone)]
struct Partition {
    node: NodeId,
    since: Moment,
    /// The primary of that zone, once a replica has been promoted in its place.
    former_primary: Option<Box<Contents>>,
    /// What that replica had at its promotion, which is all that the two primaries have in common.
    common: Option<Box<Contents>>,
}

impl Replication {
    pub(super) fn new(lag: Duration) -> Self {
        Self { lag, ..Self::default() }
    }

    pub(super) fn append(&mut self, completes_at: Moment) -> LogPosition {
        self.offset += 1;
        LogPosition { offset: self.offset, completes_at }
    }

    /// Returns whether the replicas have the change at `position`.
    fn has_received(&self, position: LogPosition, now: Moment) -> bool {
        let connected_until = self.disconnected_since(now).unwrap_or(now);
        position.offset <= self.acknowledged
            || position.completes_at.after(self.lag) <= connected_until
    }

    fn disconnected_since(&self, now: Moment) -> Option<Moment> {
        let stalled_since = self.stall.contains(&now).then_some(self.stall.start);
        let isolation =
            self.partition.as_ref().filter(|partition| partition.former_primary.is_none());
        let isolated_since = isolation.map(|partition| partition.since);
        stalled_since.into_iter().chain(isolated_since).min()
    }

    fn connected_replicas(&self, now: Moment) -> u8 {
        match (self.disconnected_since(now), &self.partition) {
            (Some(_), _) => 0,
            (None, Some(_)) => REPLICAS - 1,
            (None, None) => REPLICAS,
        }
    }
}

/// Which primary a node can reach.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Route {
    Primary,
    FormerPrimary,
    None,
}

impl Store {
    /// Makes the replicas receive nothing for `duration`.
    pub fn stall_replicas(&self, duration: Duration) {
        let mut contents = self.contents();
        let now = contents.clock.now();

        let stall = &mut contents.replication.stall;
        if !stall.contains(&now) {
            stall.start = now;
        }
        stall.end = stall.end.max(now.after(duration));
    }

    /// Replaces the primary with a replica. Returns `false`, and does nothing, during a partition,
    /// when the remaining server would be no majority.
    pub fn fail_over(&self) -> bool {
        let mut contents = self.contents();
        let is_possible = contents.replication.partition.is_none();
        if is_possible {
            contents.promote_replica();
        }
        is_possible
    }

    /// Cuts off the primary and `node` from the replicas and all other nodes. Returns the time that
    /// the failure detection takes, or `None` if there is a partition already.
    pub fn isolate_primary(&self, node: NodeId) -> Option<Duration> {
        let mut contents = self.contents();
        if contents.replication.partition.is_some() {
            return None;
        }

        let since = contents.clock.now();
        contents.replication.partition =
            Some(Partition { node, since, former_primary: None, common: None });

        let detection_in_leases = contents.rng.random_range(0.1..1.5);
        contents.lease.map(|lease| lease.mul_f64(detection_in_leases))
    }

    /// Promotes a replica in place of the isolated primary, which keeps serving its node.
    pub fn replace_isolated_primary(&self) {
        let mut contents = self.contents();
        let former_primary = Box::new(contents.clone());
        contents.promote_replica();
        let common = Box::new(contents.clone());

        if let Some(partition) = &mut contents.replication.partition {
            partition.former_primary = Some(former_primary);
            partition.common = Some(common);
        }
    }

    /// Ends the partition. A former primary becomes a replica.
    pub fn heal(&self) {
        let mut contents = self.contents();
        let Some(partition) = contents.replication.partition.take() else { return };

        // With replicas to wait for, the former primary has acknowledged nothing.
        if let Some((former_primary, common)) = partition.former_primary.zip(partition.common)
            && contents.plan.replicas == 0
        {
            let is_connected = |node| node == partition.node;
            let evidence = &contents.evidence;
            evidence.record_loss(LossCause::TwoPrimaries, &former_primary, &common, is_connected);
        }
    }

    /// Returns whether a write counts only once replicas have it.
    pub(crate) fn waits_for_replicas(&self) -> bool {
        self.contents().plan.replicas > 0
    }
}

impl Contents {
    pub(super) fn route(&self, node: NodeId) -> Route {
        let Some(partition) = &self.replication.partition else { return Route::Primary };
        let is_isolated = partition.node == node;
        let is_primary_replaced = partition.former_primary.is_some();
        match (is_isolated, is_primary_replaced) {
            (true, false) | (false, true) => Route::Primary,
            (true, true) => Route::FormerPrimary,
            (false, false) => Route::None,
        }
    }

    /// Returns the server to which `node` is, or was last, connected.
    pub(super) fn primary_of(&mut self, node: NodeId) -> &mut Self {
        if self.route(node) != Route::FormerPrimary {
            return self;
        }
        let partition = self.replication.partition.as_mut();
        let former_primary =
            partition.and_then(|partition| partition.former_primary.as_deref_mut());
        former_primary.expect("the route leads to a former primary")
    }

    /// Returns the time since which `node` is cut off from the replicas that its writes need.
    pub(super) fn in_minority_since(&self, node: NodeId) -> Option<Moment> {
        let partition = self.replication.partition.as_ref()?;
        (partition.node == node && self.plan.replicas > 0).then_some(partition.since)
    }

    fn has_enough_replicas(&self) -> bool {
        self.replication.connected_replicas(self.clock.now()) >= self.plan.replicas
    }

    /// Waits until the configured number of replicas have all changes so far, like `WAIT` in Redis.
    ///
    /// # Errors
    /// Fails if too few replicas are connected. The primary keeps the changes.
    pub(super) fn await_replicas(&mut self) -> Result<(), StorageError> {
        if !self.has_enough_replicas() {
            return Err(StorageError::new("too few replicas acknowledged the write"));
        }
        if self.plan.replicas > 0 {
            self.replication.acknowledged = self.replication.offset;
        }
        Ok(())
    }

    /// Logs a change that is made now, and forgets those that can no longer be rolled back.
    pub(super) fn log(&mut self, undo: Undo) {
        let now = self.clock.now();
        let replication = &mut self.replication;

        let mut undo_log = std::mem::take(&mut replication.undo_log);
        undo_log.retain(|(position, _)| !replication.has_received(*position, now));
        undo_log.push((replication.append(now), undo));
        replication.undo_log = undo_log;
    }

    /// Forgets the commits that are complete and replicated.
    pub(super) fn trim_commits(&mut self) {
        let now = self.clock.now();
        let replication = &self.replication;
        self.commits.retain(|Commit { position, .. }| {
            position.completes_at > now || !replication.has_received(*position, now)
        });
    }

    /// Returns a session without the changes that still wait for replicas.
    pub(super) fn acknowledged_entry(&self, session: SessionId) -> Option<&SessionEntry> {
        let now = self.clock.now();
        let is_waiting = |commit: &&Commit| {
            self.plan.replicas > 0 && !self.replication.has_received(commit.position, now)
        };

        let mut undo = self.commits.iter().filter(is_waiting).flat_map(|commit| &commit.undo);
        match undo.find(|(changed, _)| *changed == session) {
            Some((_, before)) => before.as_ref(),
            None => self.sessions.get(&session),
        }
    }

    /// Forgets the log, because the replicas have copied the primary.
    pub(super) fn resynchronize(&mut self) {
        self.commits.clear();
        self.replication.undo_log.clear();
    }

    /// Continues with the data of a replica.
    fn promote_replica(&mut self) {
        let now = self.clock.now();
        let is_lost = |position| !self.replication.has_received(position, now);
        let commits = self.commits.iter().filter(|commit| is_lost(commit.position));
        let commits: Vec<Commit> = commits.cloned().collect();
        let changes = self.replication.undo_log.iter().filter(|(position, _)| is_lost(*position));
        let changes: Vec<Undo> = changes.map(|(_, undo)| undo.clone()).collect();
        self.resynchronize();

        let before = self.clone();
        for (session, entry) in commits.into_iter().rev().flat_map(|commit| commit.undo) {
            self.put(session, entry);
        }
        for undo in changes.into_iter().rev() {
            match undo {
                Undo::Feeds(feeds) => self.feeds = feeds,
                Undo::Names(names) => self.names = names,
                Undo::Lease(node, Some(lease)) => _ = self.leases.insert(node, lease),
                Undo::Lease(node, None) => _ = self.leases.remove(&node),
                Undo::Format(format) => self.required_format = format,
                Undo::Roster(tenant, roster) => _ = self.rosters.insert(tenant, roster),
            }
        }

        self.runs.current += 1;
        // With replicas to wait for, none of these changes was acknowledged.
        if self.plan.replicas == 0 {
            self.record_loss(LossCause::StaleReplica, &before);
        }
    }

    /// Records that this server has lost what it had `before`. A node that is cut off with a former primary
    /// meets its loss when the partition heals.
    pub(super) fn record_loss(&self, cause: LossCause, before: &Self) {
        let isolated = self.replication.partition.as_ref().map(|partition| partition.node);
        self.evidence.record_loss(cause, before, self, |node| Some(node) != isolated);
    }
}
