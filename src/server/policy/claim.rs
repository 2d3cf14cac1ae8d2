//! [`Claim`]: what a process expects a shared store to have of a session that it owns, and what it means
//! if the store has something else.
//!
//! A session has one owner per epoch, who numbers its writes. The store accepts a write only if its own
//! epoch and sequence number are those that the owner expects. A mismatch is usually a takeover. It can
//! also be a store that has lost acknowledged writes, as after `FLUSHALL` or the promotion of a stale
//! replica. Nothing is ever merged or written again then: the owner stops the session, and reports it.

use serde::{Deserialize, Serialize};

use crate::durability::{epoch_of, epoch_start};
use crate::ids::SystemVersion;

/// Number of former owners that a session lists. One that stays frozen while so many other processes own
/// its session reports a loss, although there is none.
const MAX_HANDOVERS: usize = 32;

/// Identifies one run of a node.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct ProcessId(pub u64);

/// The version that a session had in the store when it was taken from `process`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Handover {
    pub process: ProcessId,
    pub version: SystemVersion,
    /// See [`StoredState::author`].
    pub author: Option<ProcessId>,
}

/// What a shared store has of a session, apart from its records.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct StoredState {
    pub epoch: u64,
    /// The number of the last write in that epoch, or 0.
    pub sequence: u64,
    /// `None` if the session was released, stopped or deleted.
    pub owner: Option<ProcessId>,
    /// The version that the last stored update has produced, or 0.
    pub version: SystemVersion,
    /// The process that has written that update. After a rollback, another can issue the same version.
    pub author: Option<ProcessId>,
    /// Newest first, with one entry per process.
    pub handovers: Vec<Handover>,
    /// Whether the log has all its parts.
    pub is_complete: bool,
    pub is_deleted: bool,
    /// Whether the store lacked the session when it was marked as deleted, to free its name.
    pub was_missing: bool,
}

impl StoredState {
    /// Returns the handovers after the session is taken from its owner.
    pub fn next_handovers(&self) -> Vec<Handover> {
        let earlier = self.handovers.iter().filter(|handover| Some(handover.process) != self.owner);
        self.current_handover().into_iter().chain(earlier.copied()).take(MAX_HANDOVERS).collect()
    }

    /// Returns what the owner would hand over now.
    fn current_handover(&self) -> Option<Handover> {
        self.owner.map(|process| Handover { process, version: self.version, author: self.author })
    }
}

/// What a stored state means for a claim.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Verdict {
    /// The process still owns the session, and the store has every write that it has acknowledged.
    Owned,
    /// The process no longer owns the session, but none of its durable versions is missing.
    Superseded,
    /// The store lacks a durable version.
    Lost,
}

/// The state in which a session came to its owner.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
struct Inheritance {
    predecessor: Option<ProcessId>,
    /// The predecessor's last epoch.
    epoch: u64,
    version: SystemVersion,
}

impl Inheritance {
    /// Returns whether the predecessor has reached `handover` from this state with its own updates, in the
    /// same epoch. `author` is that of this state.
    fn leads_to(&self, handover: &Handover, author: Option<ProcessId>) -> bool {
        let is_unchanged = (handover.version, handover.author) == (self.version, author);
        Some(handover.process) == self.predecessor
            && (is_unchanged || handover.author == self.predecessor)
            && handover.version >= self.version
            && epoch_of(handover.version.0) <= self.epoch
    }
}

/// A session as its owner knows it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Claim {
    process: ProcessId,
    epoch: u64,
    /// The number of the last write that was sent.
    sent: u64,
    /// The number of the last write that the store has acknowledged. `None` until a new session is stored.
    acknowledged: Option<u64>,
    /// The version that the last durable update has produced.
    version: SystemVersion,
    /// The process that has written that update.
    author: Option<ProcessId>,
    inherited: Inheritance,
}

impl Claim {
    /// Returns the claim to a session whose first checkpoint has yet to be stored.
    pub fn of_new_session(process: ProcessId) -> Self {
        let version = SystemVersion::default();
        let inherited = Inheritance::default();
        Self { process, epoch: 0, sent: 0, acknowledged: None, version, author: None, inherited }
    }

    /// Returns the claim to the epoch after that of `stored`. `previous` is the claim with which
    /// `process` has owned the session until now, as it does while the session is evicted.
    pub fn after(stored: &StoredState, process: ProcessId, previous: Option<&Self>) -> Self {
        let inherited =
            Inheritance { predecessor: stored.owner, epoch: stored.epoch, version: stored.version };
        Self {
            process,
            epoch: stored.epoch + 1,
            sent: 0,
            acknowledged: Some(0),
            version: stored.version,
            author: stored.author,
            inherited: previous.map_or(inherited, |claim| claim.inherited),
        }
    }

    pub fn epoch(&self) -> u64 {
        self.epoch
    }

    /// Returns the sequence number that the store must have reached, for a checkpoint to replace its log.
    /// Returns `None` for a new session, which the store may lack.
    pub fn acknowledged(&self) -> Option<u64> {
        self.acknowledged
    }

    /// Numbers the next write. `version` is the one that the session has after it, if the write sets one.
    pub fn begin_write(&mut self, version: Option<SystemVersion>) -> WriteId {
        // The first version of an epoch is no update, so a store that lacks it has lost nothing.
        let update = version.filter(|version| version.0 != epoch_start(epoch_of(version.0)));
        self.sent += 1;
        match update {
            Some(version) => WriteId { sequence: self.sent, version, author: Some(self.process) },
            None => WriteId { sequence: self.sent, version: self.version, author: self.author },
        }
    }

    /// Records that `write` is durable.
    pub fn acknowledge(&mut self, write: WriteId) {
        self.acknowledged = Some(write.sequence);
        self.version = write.version;
        self.author = write.author;
    }

    /// Compares this claim with what the store has of the session.
    pub fn judge(&self, stored: Option<&StoredState>) -> Verdict {
        let Some(stored) = stored else {
            return if self.acknowledged.is_some() { Verdict::Lost } else { Verdict::Owned };
        };
        if stored.is_deleted {
            // Another node can notice a loss first, and take it for an interrupted creation.
            let is_lost = stored.was_missing && self.acknowledged.is_some();
            return if is_lost { Verdict::Lost } else { Verdict::Superseded };
        }
        if stored.owner != Some(self.process) {
            return if self.has_survived_in(stored) { Verdict::Superseded } else { Verdict::Lost };
        }

        // The stored epoch is later if this process has acquired its evicted session, and the response
        // was lost.
        let expected = (self.epoch, self.acknowledged.unwrap_or_default());
        if !stored.is_complete || stored.version < self.version {
            Verdict::Lost
        } else if (stored.epoch, stored.sequence) < expected {
            Verdict::Superseded
        } else {
            Verdict::Owned
        }
    }

    /// Returns whether a session that is no longer this process's has its last durable version.
    fn has_survived_in(&self, stored: &StoredState) -> bool {
        let is_clean = |handover: &Handover| {
            handover.process == self.process && handover.version >= self.version
        };
        if stored.handovers.iter().any(is_clean) {
            return true;
        }

        // The store may have lost only the takeover by this process, as it does if that was made on an
        // isolated primary. The session is then unchanged, or the predecessor has continued it. A number alone
        // proves neither, because two primaries can issue one epoch twice, for different updates.
        let is_unchanged = (stored.version, stored.author) == (self.version, self.author);
        let current = stored.current_handover();
        let is_continued = current
            .iter()
            .chain(&stored.handovers)
            .any(|reached| self.inherited.leads_to(reached, self.author));
        self.version == self.inherited.version && (is_unchanged || is_continued)
    }
}

/// What the store records of a write, besides its records.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct WriteId {
    /// Counts from 1 in each epoch. A write that appends must follow its predecessor.
    pub sequence: u64,
    /// The [`StoredState::version`] after the write.
    pub version: SystemVersion,
    /// The [`StoredState::author`] after the write.
    pub author: Option<ProcessId>,
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    /// A stored session, with the updates that it contains as an oracle.
    #[derive(Clone, Default)]
    struct Store {
        state: StoredState,
        updates: Vec<usize>,
    }

    struct Owner {
        claim: Claim,
        /// The durable updates, including the inherited ones.
        updates: Vec<usize>,
        /// The last version of its epoch.
        version: u64,
    }

    #[derive(Debug, Clone, Copy)]
    enum Step {
        Acquire,
        Update,
        RollBack(prop::sample::Index),
    }

    fn steps(rollbacks: u32) -> impl Strategy<Value = Vec<(usize, Step)>> {
        let step = prop_oneof![
            2 => Just(Step::Acquire),
            3 => Just(Step::Update),
            rollbacks => any::<prop::sample::Index>().prop_map(Step::RollBack),
        ];
        prop::collection::vec((0..3_usize, step), 0..24)
    }

    /// A verdict on the claim of one process.
    struct Judgment {
        verdict: Verdict,
        /// Whether the store really lacked one of the claim's updates.
        is_missing: bool,
    }

    /// Runs `steps` on three processes. Each judges its claim before its step.
    ///
    /// A process whose updates may have been rolled back is replaced once it has no claim. Otherwise it could
    /// issue the same version again, which no verdict detects.
    fn run(steps: &[(usize, Step)]) -> Vec<Judgment> {
        let state = StoredState { is_complete: true, ..StoredState::default() };
        let mut past = vec![Store { state, updates: vec![] }];
        let mut owners: [Option<Owner>; 3] = Default::default();
        let mut processes = [0, 1, 2].map(ProcessId);
        let mut verdicts = vec![];

        for (number, &(index, step)) in steps.iter().enumerate() {
            let mut store = past.last().unwrap().clone();
            let owner = &mut owners[index];
            if let Some(Owner { claim, updates, .. }) = owner {
                let verdict = claim.judge(Some(&store.state));
                let is_missing = !store.updates.starts_with(updates);
                verdicts.push(Judgment { verdict, is_missing });
                owner.take_if(|_| verdict != Verdict::Owned);
                if verdict == Verdict::Lost {
                    processes[index].0 += 3;
                }
            }
            let process = processes[index];

            match (step, owner.as_mut()) {
                (Step::RollBack(target), _) => {
                    past.truncate(1 + target.index(past.len()));
                    for (process, owner) in processes.iter_mut().zip(&owners) {
                        process.0 += if owner.is_none() { 3 } else { 0 };
                    }
                    continue;
                }
                (Step::Update, Some(Owner { claim, updates, version })) => {
                    *version += 1;
                    let write = claim.begin_write(Some(SystemVersion(*version)));
                    claim.acknowledge(write);
                    updates.push(number);
                    store.updates.push(number);
                    store.state.sequence = write.sequence;
                    store.state.version = write.version;
                    store.state.author = write.author;
                }
                (Step::Acquire | Step::Update, previous) => {
                    let previous = previous.map(|owner| &owner.claim);
                    let claim = Claim::after(&store.state, process, previous);
                    store.state.handovers = store.state.next_handovers();
                    store.state.owner = Some(process);
                    store.state.epoch = claim.epoch();
                    store.state.sequence = 0;
                    let version = epoch_start(claim.epoch());
                    *owner = Some(Owner { claim, updates: store.updates.clone(), version });
                }
            }
            past.push(store);
        }
        verdicts
    }

    proptest! {
        #[test]
        fn takeovers_alone_are_never_a_loss(steps in steps(0)) {
            prop_assert!(run(&steps).iter().all(|judged| judged.verdict != Verdict::Lost));
        }

        #[test]
        fn missing_update_is_a_loss(steps in steps(1)) {
            for judged in run(&steps).iter().filter(|judged| judged.is_missing) {
                prop_assert_eq!(judged.verdict, Verdict::Lost);
            }
        }
    }

    #[test]
    fn rollback_of_a_restore_without_updates_is_no_loss() {
        let owner = Some(ProcessId(1));
        let stored = StoredState { owner, is_complete: true, ..StoredState::default() };
        let mut claim = Claim::after(&stored, ProcessId(1), None);
        let checkpoint = claim.begin_write(Some(SystemVersion(epoch_start(1))));
        claim.acknowledge(checkpoint);

        assert_eq!(claim.judge(Some(&stored)), Verdict::Superseded);
        assert_eq!(claim.judge(None), Verdict::Lost);
    }

    #[test]
    fn inherited_version_that_another_process_has_issued_again_is_a_loss() {
        let written_by = |process| StoredState {
            epoch: 1,
            owner: Some(ProcessId(process)),
            version: SystemVersion(epoch_start(1) + 1),
            author: Some(ProcessId(process)),
            is_complete: true,
            ..StoredState::default()
        };
        let claim = Claim::after(&written_by(1), ProcessId(3), None);

        assert_eq!(claim.judge(Some(&written_by(1))), Verdict::Superseded);
        assert_eq!(claim.judge(Some(&written_by(2))), Verdict::Lost);

        let inherited_by_predecessor = StoredState { owner: Some(ProcessId(1)), ..written_by(2) };
        assert_eq!(claim.judge(Some(&inherited_by_predecessor)), Verdict::Lost);
    }

    #[test]
    fn equal_version_of_another_owner_in_the_same_epoch_is_a_loss() {
        let mut claim = Claim::after(&StoredState::default(), ProcessId(1), None);
        let update = claim.begin_write(Some(SystemVersion(epoch_start(1) + 1)));
        claim.acknowledge(update);

        let stored = StoredState {
            epoch: 1,
            sequence: update.sequence,
            owner: Some(ProcessId(2)),
            version: update.version,
            is_complete: true,
            ..StoredState::default()
        };
        assert_eq!(claim.judge(Some(&stored)), Verdict::Lost);
    }
}
