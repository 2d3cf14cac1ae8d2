//! The results of invariant checking: how often each invariant was checked, the violations found,
//! and the acknowledged data that was lost.

use std::cell::{RefCell, RefMut};
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::time::Duration;

use weir_policy::invariants::Invariant;
use weir_runtime::clock::Clock;
use weir_runtime::moment::Moment;

/// A failed correctness check in a simulation: the invariant that was violated, the client or node
/// concerned, and a description.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Violation {
    pub invariant: Invariant,
    /// The simulated client or node at which an invariant was violated, as named in the trace, such
    /// as `client/grid` or `node-0`.
    pub source: String,
    pub detail: String,
    /// The simulated time at which it was observed.
    pub at: Duration,
}

/// A fault that has destroyed data which the store had acknowledged.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum LossCause {
    Erased,
    /// Requires `replicas: 0`.
    StaleReplica,
    /// Requires `replicas: 0`.
    TwoPrimaries,
    /// Comes last, because it is the only cause that does not roll the store back.
    Corrupted,
}

impl LossCause {
    pub fn description(self) -> &'static str {
        match self {
            Self::Erased => "the store was erased",
            Self::StaleReplica => "the store promoted a replica that was behind",
            Self::TwoPrimaries => "the store discarded the writes of a former primary",
            Self::Corrupted => "the store corrupted a record",
        }
    }
}

/// Why an acknowledged update or session is in no state that survives its run.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum LossReason {
    /// A `pending` update was lost before `durable_within_ms` had passed.
    WithinWindow,
    /// A `pending` update could not be written in time.
    StoreFailing,
    /// The acknowledgement did not promise durability, for example because there is no store.
    OnlyInMemory,
    /// The session ended with an error, such as corrupted memory, which its stream has reported.
    SessionFailed,
    Store(LossCause),
    /// No fault has destroyed the data, so the loss is a violation too.
    BrokenPromise,
}

impl LossReason {
    pub fn description(self) -> &'static str {
        match self {
            Self::WithinWindow => "the owner failed within the durability interval",
            Self::StoreFailing => "the store was failing or slow, or the owner was frozen",
            Self::OnlyInMemory => "the owner stopped, and had the only copy in its memory",
            Self::SessionFailed => "the session ended with an error",
            Self::Store(cause) => cause.description(),
            Self::BrokenPromise => "no injected fault explains it",
        }
    }
}

/// An amount of acknowledged data that was lost.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct LossCount {
    /// Includes the updates of lost sessions, and those that a client has sent again.
    pub updates: usize,
    /// Number of live sessions that were lost as a whole.
    pub sessions: usize,
    /// The longest time from an acknowledgement until the last node that had its data lost it.
    pub max_age: Duration,
}

impl LossCount {
    #[must_use]
    pub fn merge(self, other: Self) -> Self {
        Self {
            updates: self.updates + other.updates,
            sessions: self.sessions + other.sessions,
            max_age: self.max_age.max(other.max_age),
        }
    }
}

/// A violated invariant and a description, not yet attributed to a source.
pub type CheckFailure = (Invariant, String);

/// The results of a simulation's correctness checks: how often each invariant was checked, and the
/// violations found.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Findings {
    /// Number of times that each invariant was checked.
    pub check_counts: BTreeMap<Invariant, u64>,
    pub violations: Vec<Violation>,
    /// The causes for which a client missed a durable update or its session.
    pub losses: BTreeSet<LossCause>,
    /// The acknowledged updates and sessions that are in no surviving state.
    pub lost: BTreeMap<LossReason, LossCount>,
}

/// A shared handle through which all simulated clients count their invariant checks and record
/// violations.
#[derive(Clone)]
pub(crate) struct SharedFindings {
    findings: Rc<RefCell<Findings>>,
    clock: Clock,
}

impl SharedFindings {
    pub(crate) fn new(clock: Clock) -> Self {
        Self { findings: Rc::default(), clock }
    }

    /// Records a check that was made now. See [`Findings::record`].
    pub(crate) fn record(
        &self,
        invariants: &[Invariant],
        source: &str,
        failure: Option<CheckFailure>,
    ) {
        self.borrow_mut().record(self.clock.now(), invariants, source, failure);
    }

    /// Records that a client has missed durable data, which `lost` names. Returns a line for the trace.
    pub(crate) fn record_loss(&self, cause: LossCause, lost: &str) -> String {
        self.borrow_mut().losses.insert(cause);
        format!("missed {lost}: {}", cause.description())
    }

    pub(crate) fn borrow_mut(&self) -> RefMut<'_, Findings> {
        self.findings.borrow_mut()
    }
}

impl Findings {
    /// Returns the acknowledged data that was lost for any reason.
    pub fn total_lost(&self) -> LossCount {
        self.lost.values().copied().fold(LossCount::default(), LossCount::merge)
    }

    /// Returns whether acknowledged data was lost, or a client has missed some for a while.
    pub fn has_losses(&self) -> bool {
        !self.lost.is_empty() || !self.losses.is_empty()
    }

    pub(crate) fn count_loss(&mut self, reason: LossReason, count: LossCount) {
        let total = self.lost.entry(reason).or_default();
        *total = total.merge(count);
        if let LossReason::Store(cause) = reason {
            self.losses.insert(cause);
        }
    }

    /// Counts one check of each of `invariants`, and records `failure` as a violation at `source`.
    pub fn record(
        &mut self,
        at: Moment,
        invariants: &[Invariant],
        source: &str,
        failure: Option<CheckFailure>,
    ) {
        for &invariant in invariants {
            *self.check_counts.entry(invariant).or_default() += 1;
        }
        self.violations.extend(failure.map(|(invariant, detail)| Violation {
            invariant,
            source: source.to_owned(),
            detail,
            at: at.since(Moment::default()),
        }));
    }
}
