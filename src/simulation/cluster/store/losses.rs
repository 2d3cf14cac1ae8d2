//! What injected faults have destroyed in the simulated store, and which of it a client may miss.
//!
//! A loss is pending until its owner rewrites the session, or another state of the session replaces
//! it. In the second case it becomes a [`Rollback`] only if the owner could not have rewritten it.

use std::collections::BTreeMap;
use std::fmt;
use std::ops::RangeInclusive;
use std::time::Duration;

use weir_policy::ids::{NodeId, SessionId, SystemVersion};
use weir_policy::names::NameTable;
use weir_runtime::event::Event;
use weir_runtime::moment::Moment;

use super::{Contents, SessionEntry, Store, Writer};
use crate::checks::findings::LossCause;

/// Time within which an owner that can reach the store must rewrite lost data.
const REWRITE_TIME: Duration = Duration::from_millis(200);

/// Versions of a session that the store has lost, and that only `owner` can rewrite.
#[derive(Debug, Clone)]
pub(super) struct Loss {
    pub session: SessionId,
    pub owner: Writer,
    pub epoch: u64,
    versions: RangeInclusive<u64>,
    /// The start of `versions`, or an earlier version if the store has also lost its confirmation.
    first_unconfirmed: u64,
    at: Moment,
    /// Whether the owner had closed the session before the loss, and so no longer has it.
    was_closed: bool,
    /// Time of the store's first reply to the owner after the latest loss of data or failed call.
    first_reply_at: Option<Moment>,
    /// How long the owner could reach the store between that loss and that call.
    reachable_before: Duration,
    /// Whether the store had no room when the owner tried to rewrite the session.
    pub was_rejected: bool,
}

impl Loss {
    /// Returns how long the owner could reach the store, given the time of its last reply.
    fn reachable_for(&self, last_reply_at: Moment) -> Duration {
        let current = self.first_reply_at.map(|first| last_reply_at.since(first));
        self.reachable_before + current.unwrap_or_default()
    }
}

/// Versions that an injected fault has destroyed for good. The range is empty if the store lost only
/// a takeover. The session may then issue an epoch, its versions and its frame numbers again.
#[derive(Debug, Clone)]
pub(crate) struct Rollback {
    versions: RangeInclusive<u64>,
    at: Moment,
    pub cause: LossCause,
}

impl Rollback {
    /// Returns whether this includes the update that was sent at `sent_at` and got `version`.
    pub(crate) fn includes(&self, version: SystemVersion, sent_at: Moment) -> bool {
        sent_at <= self.at && self.versions.contains(&version.0)
    }
}

impl fmt::Display for Rollback {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "versions {} to {}", self.versions.start(), self.versions.end())
    }
}

impl Store {
    /// Records that a worker of `node` panics while it has the only copy of `session` in memory.
    pub(crate) fn record_worker_failure(&self, node: NodeId, session: SessionId) {
        self.contents().evidence.dropped.insert((node, session));
    }

    /// Records which sessions `node` evicts and restores. The records do not always show that: the
    /// close marker may have gone to a former primary.
    pub(crate) fn observe_residence(&self, node: NodeId, event: &Event) {
        let (Event::SessionOpened { session, .. } | Event::SessionEvicted { session, .. }) = *event
        else {
            return;
        };

        let mut contents = self.contents();
        let writer = Writer { node, process: contents.processes[&node] };
        if matches!(event, Event::SessionEvicted { .. }) {
            contents.evidence.evicted.insert((writer, session));
        } else {
            contents.evidence.evicted.remove(&(writer, session));
        }
    }

    /// Returns the rollbacks of a session, oldest first.
    pub(crate) fn rollbacks(&self, session: SessionId) -> Vec<Rollback> {
        self.contents().evidence.rollbacks.get(&session).cloned().unwrap_or_default()
    }

    /// Returns the injected fault that has destroyed a stored `version` of a session, if any.
    pub(super) fn loss_cause(
        &self,
        session: SessionId,
        version: SystemVersion,
    ) -> Option<LossCause> {
        let mut rollbacks = self.rollbacks(session).into_iter();
        let rollback = rollbacks.find(|rollback| rollback.versions.contains(&version.0));
        // A loss is still pending if no node has restored the session since.
        let pending = || {
            let contents = self.contents();
            let losses = contents.evidence.losses.iter();
            losses
                .filter(|loss| loss.session == session && loss.versions.contains(&version.0))
                .find_map(|loss| contents.excuse(loss))
        };
        rollback
            .map(|rollback| rollback.cause)
            .or_else(pending)
            .or_else(|| self.absence_cause(session))
    }

    /// Returns the first epoch of a session that the store has issued twice, after a rollback.
    pub(crate) fn first_reissued_epoch(&self, session: SessionId) -> Option<u64> {
        let contents = self.contents();
        if contents.evidence.rollbacks.get(&session).is_none_or(Vec::is_empty) {
            return None;
        }
        let epochs = contents.evidence.issued_epochs.get(&session)?;
        let repeated = epochs.windows(2).filter(|pair| pair[1] <= pair[0]);
        repeated.map(|pair| pair[1]).min()
    }

    /// Returns why a node may report the session as missing, or `None` if no node may.
    pub(crate) fn absence_cause(&self, session: SessionId) -> Option<LossCause> {
        let contents = self.contents();
        // The response may reach the client after the owner has rewritten the session.
        let is_recent = |at| Some(contents.clock.now().since(at)) < contents.lease;
        let recent = contents.evidence.overlooked.get(&session).filter(|(at, _)| is_recent(*at));
        let corrupted =
            contents.evidence.corrupted.contains(&session).then_some(LossCause::Corrupted);
        corrupted.or(contents.erasure_cause(session)).or(recent.map(|(_, cause)| *cause))
    }
}

impl Contents {
    /// Records a failover or an erasure, after which every node must reconnect.
    pub(super) fn start_run(&mut self) {
        self.runs.current += 1;
        for loss in &mut self.evidence.losses {
            loss.first_reply_at = None;
            loss.reachable_before = Duration::ZERO;
        }
    }

    /// Records that the store has gone back from these `sessions` and `names` to the current ones.
    pub(super) fn record_losses(
        &mut self,
        sessions: BTreeMap<SessionId, SessionEntry>,
        names: NameTable,
    ) {
        self.record_lost_names(names);
        for entry in self.sessions.values_mut() {
            entry.is_checkpoint_due = false;
        }
        for (session, entry) in sessions {
            if entry.has_ended {
                self.record_lost_deletion(session);
                continue;
            }
            let surviving =
                self.sessions.get(&session).filter(|survivor| !survivor.snapshot.is_empty());
            // An earlier loss may have removed the close marker.
            let was_closed = entry.is_closed()
                || self.evidence.evicted.contains(&(entry.owner, session))
                || self.evidence.losses.iter().any(|loss| {
                    loss.was_closed && loss.session == session && loss.epoch >= entry.epoch
                });
            let first_lost = surviving.map_or(0, |survivor| survivor.version + 1);
            let first_unconfirmed = surviving
                .filter(|survivor| survivor.confirmed_version < entry.confirmed_version)
                .map_or(first_lost, |survivor| survivor.confirmed_version + 1);
            self.evidence.losses.push(Loss {
                session,
                owner: entry.owner,
                epoch: entry.epoch,
                versions: first_lost..=entry.version,
                first_unconfirmed,
                at: self.clock.now(),
                was_closed,
                first_reply_at: None,
                reachable_before: Duration::ZERO,
                was_rejected: false,
            });
        }
    }

    /// Records that the store has replied to a process whose connections both work.
    pub(super) fn record_reply(&mut self, writer: Writer) {
        // After its final commit, a process only completes its peers' calls, and can rewrite nothing.
        let shutdown = self.evidence.shutdowns.get(&writer);
        if shutdown.is_some_and(|shutdown| shutdown.finished_at.is_some()) {
            return;
        }

        let now = self.clock.now();
        self.evidence.last_reply_at.insert(writer, now);
        for loss in self.evidence.losses.iter_mut().filter(|loss| loss.owner == writer) {
            loss.first_reply_at.get_or_insert(now);
        }
    }

    /// Records that a call of a process has not reached the store. The time until the next reply does
    /// not count toward [`REWRITE_TIME`].
    pub(super) fn record_failed_call(&mut self, writer: Writer) {
        let last_reply_at = self.evidence.last_reply_at.get(&writer).copied().unwrap_or_default();
        for loss in self.evidence.losses.iter_mut().filter(|loss| loss.owner == writer) {
            loss.reachable_before = loss.reachable_for(last_reply_at);
            loss.first_reply_at = None;
        }
    }

    /// Returns why the owner cannot be expected to repair `loss`.
    fn excuse(&self, loss: &Loss) -> Option<LossCause> {
        let Loss { session, owner, was_rejected, was_closed, .. } = *loss;
        let last_reply_at = self.evidence.last_reply_at.get(&owner).copied().unwrap_or_default();
        let had_time = loss.reachable_for(last_reply_at) >= REWRITE_TIME;
        if was_closed || self.evidence.dropped.contains(&(owner.node, session)) {
            return Some(LossCause::NotInMemory);
        }
        if had_time && !was_rejected {
            return None;
        }
        self.absence(owner, loss.at)
    }

    /// Returns why other nodes no longer wait for `writer` to repair what was lost at `lost_at`, unless
    /// it has shut down without a repair that it could have made.
    pub(super) fn absence(&self, writer: Writer, lost_at: Moment) -> Option<LossCause> {
        let has_exited = !self.is_running(writer);
        let shutdown = self.evidence.shutdowns.get(&writer);
        match shutdown.filter(|shutdown| has_exited || shutdown.finished_at.is_some()) {
            Some(shutdown) if shutdown.was_hindered => Some(LossCause::UnavailableAtShutdown),
            Some(shutdown) => {
                (shutdown.finished_at <= Some(lost_at)).then_some(LossCause::NotInMemory)
            }
            None if has_exited => Some(LossCause::OwnerFailed),
            None => self.has_lease_expired(writer).then_some(LossCause::OwnerCutOff),
        }
    }

    pub(super) fn has_lease_expired(&self, writer: Writer) -> bool {
        let renewed_at = self.evidence.renewed_at.get(&writer).copied().unwrap_or_default();
        self.clock.now() >= renewed_at.after(self.lease.unwrap_or_default())
    }

    /// Records that a node has looked for a session or its name in vain.
    pub(super) fn record_miss(&mut self, session: SessionId) {
        if let Some(cause) = self.erasure_cause(session) {
            self.evidence.overlooked.insert(session, (self.clock.now(), cause));
        }
    }

    /// Returns why the store has no records of a session, if its last owner has an excuse.
    fn erasure_cause(&self, session: SessionId) -> Option<LossCause> {
        let is_erased = self.sessions.get(&session).is_none_or(|entry| entry.snapshot.is_empty());
        if !is_erased {
            return None;
        }

        // After losing a takeover, the store names a former owner, which no longer has the session.
        let is_of_last_owner = |loss: &&Loss| {
            loss.session == session && !self.evidence.given_up.contains(&(loss.owner, session))
        };
        let loss = self.evidence.losses.iter().rfind(is_of_last_owner)?;
        self.excuse(loss)
    }

    /// Records that the store has accepted the history of `writer` for `session`. If that comes from a
    /// former primary, it now wins over the history that the new primary has lost.
    pub(super) fn record_accepted_history(&mut self, session: SessionId, writer: Writer) {
        // A writer that has evicted the session has no data to put in place of the lost history.
        let was_diverged = self.evidence.diverged.remove(&(writer, session));
        if !was_diverged || self.evidence.evicted.contains(&(writer, session)) {
            return;
        }

        self.overrule_deletions(session, writer);
        let is_overruled = |loss: &mut Loss| loss.session == session && loss.owner != writer;
        for loss in self.evidence.losses.extract_if(.., is_overruled) {
            let versions = loss.first_unconfirmed..=*loss.versions.end();
            let rollback = Rollback { versions, at: loss.at, cause: LossCause::TwoPrimaries };
            self.evidence.rollbacks.entry(session).or_default().push(rollback);
        }
    }

    /// Records that `writer` continues `session` in `epoch`, or from the stored records, so that no
    /// other state can return.
    pub(super) fn supersede(&mut self, session: SessionId, writer: Writer, epoch: Option<u64>) {
        let is_other = |loss: &mut Loss| {
            loss.session == session && (loss.owner, Some(loss.epoch)) != (writer, epoch)
        };
        for loss in Vec::from_iter(self.evidence.losses.extract_if(.., is_other)) {
            let cause = self.excuse(&loss);
            let rollback =
                cause.map(|cause| Rollback { versions: loss.versions, at: loss.at, cause });
            self.evidence.rollbacks.entry(session).or_default().extend(rollback);
        }
    }
}
