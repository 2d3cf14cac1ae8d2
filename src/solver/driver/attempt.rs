//! [`Attempt`]: what is known about the solve of one version.

use super::ladder::{Ladder, Rung};
use super::settings::Settings;
use crate::accuracy::Goal;
use crate::sparse::iterate::Halt;
use crate::types::options::MethodName;
use crate::types::outcome::StopReason;

/// The solve of one version. The next version starts with a new one.
#[derive(Debug, Clone)]
pub(super) struct Attempt {
    pub version: u64,
    pub requirements: Requirements,
    pub ladder: Ladder,
    /// Whether a step was taken. Later updates then wait in the backlog.
    pub is_started: bool,
    pub iterations: IterationCount,
    /// The work on the current rung, without setups.
    pub work: u64,
    /// The work of all iterative methods, with their setups.
    pub iterative_work: u64,
    /// How the engine has ended, until its result is judged.
    pub end: Option<Result<(), Halt>>,
    pub failures: FailureHistory,
}

/// What a version asks for. A version that replaces an unfinished one inherits it.
#[derive(Debug, Clone, Copy)]
pub(super) struct Requirements {
    pub goal: Goal,
    /// Whether no version was solved with this storage. This one is refined to full precision.
    pub is_first: bool,
    /// The number of entries of `A` that were edited.
    pub edited_entries: usize,
}

/// Why the rungs so far have not solved the version.
#[derive(Debug, Clone, Default)]
pub(super) struct FailureHistory {
    /// How the last rung has ended, until the next one has begun and a switch of methods is reported.
    pub latest: Option<SwitchReason>,
    /// The last failure of any method, which is reported if the version fails.
    pub last_failure: Option<StopReason>,
    /// Why the factor has failed. This explains more than the failures of later iterations.
    pub factor_failure: Option<StopReason>,
    /// Whether `x` is acceptable already, and a factor would only add digits.
    pub is_at_floor: bool,
}

/// Why a method was abandoned.
#[derive(Debug, Clone)]
pub(super) struct SwitchReason {
    pub text: String,
    /// `None` if the method was abandoned because of its cost.
    pub cause: Option<StopReason>,
}

/// The iterations of all methods.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct IterationCount {
    total: u64,
    /// The part of `total` that does not count against the limit of this version.
    earlier: u64,
}

impl Attempt {
    pub(crate) fn new(
        version: u64,
        requirements: Requirements,
        iterations: IterationCount,
        rung: Rung,
    ) -> Self {
        Self {
            version,
            requirements,
            ladder: Ladder::starting_at(rung),
            is_started: false,
            iterations,
            work: 0,
            iterative_work: 0,
            end: None,
            failures: FailureHistory::default(),
        }
    }

    pub(crate) fn rung(&self) -> Rung {
        self.ladder.rung()
    }

    /// Returns whether a factor may still take over from the rung.
    pub(crate) fn may_factorize(&self, settings: &Settings) -> bool {
        self.rung() < Rung::LastResort(0)
            && settings.allows_factor()
            && self.failures.factor_failure.is_none()
    }
}

impl Requirements {
    pub(crate) fn new(goal: Goal) -> Self {
        Self { goal, is_first: false, edited_entries: 0 }
    }

    /// Returns whether the version is one of a sequence that leaves most of a matrix of this `order` as
    /// it is, so that a copy of the matrix pays.
    pub(crate) fn is_routine(&self, order: usize) -> bool {
        !self.is_first && self.edited_entries < order
    }
}

impl FailureHistory {
    /// Records that a method has failed for this `reason`.
    pub(crate) fn record_failure(&mut self, reason: StopReason) {
        let text = format!("{reason}; the solve recovers automatically");
        self.latest = Some(SwitchReason { text, cause: Some(reason.clone()) });
        self.last_failure = Some(reason);
    }
}

impl SwitchReason {
    /// Explains why the planner has abandoned `method`.
    pub(crate) fn of_cost(method: MethodName) -> Self {
        let text = if method == MethodName::Direct {
            "a factorization would cost more than iterating"
        } else {
            "convergence is too slow: another method is predicted to cost less"
        };
        Self { text: text.to_owned(), cause: None }
    }
}

impl IterationCount {
    /// Returns the count for a new version, after `total` iterations.
    pub(crate) fn after(total: u64) -> Self {
        Self { total, earlier: total }
    }

    pub(crate) fn total(self) -> u64 {
        self.total
    }

    pub(crate) fn of_version(self) -> u64 {
        self.total - self.earlier
    }

    pub(crate) fn left(self, max_iterations: u64) -> u64 {
        max_iterations.saturating_sub(self.of_version())
    }

    pub(crate) fn add(&mut self, count: u64) {
        self.total += count;
    }
}
