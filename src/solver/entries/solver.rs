//! Entries of one system, asked for one after the other: pushes where rows are dominant by a margin, one
//! solve of the whole system elsewhere and where pushes do not get there in their budget. Owns that choice;
//! the solve and its bounds stand in `solved`.

use crate::analysis::Analysis;
use crate::bounds::ScalingVector;
use crate::bounds::rounding::div_up;
use crate::bounds::search::min_relative_gap;
use crate::entries::full_solve::{Budget, FullSolve};
use crate::entries::{
    AccuracyTarget, Basis, CsrSource, Deadline, EntryEstimate, EntryOutcome, EntryQuery,
    EntryQueryError, PushWorkspace, bidirectional, push,
};
use crate::sparse::system::LinearSystem;
use crate::types::accuracy;
use crate::types::outcome::{MethodError, StopReason};

/// What an answer must be, and what everything together may take.
#[derive(Debug, Clone, Copy, PartialEq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
pub struct EntryOptions {
    pub accuracy: AccuracyTarget,
    /// The probability with which a bound may fail; 0 asks for proofs.
    pub failure_probability: f64,
    /// Of the walks.
    pub seed: u64,
    /// Matrix and factor entries read or written. Hard for pushes and walks; a solve is looked at between
    /// its steps.
    pub max_entries: u64,
    /// For factors and what methods hold, beside two copies of the system.
    pub max_memory_bytes: u64,
}

/// What is known of an error.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "serde", serde(rename_all = "snake_case"))]
pub enum BoundKind {
    /// Every rounding is counted: it cannot fail.
    Proven,
    /// Fails with at most the probability allowed, over the draws of the walks.
    Probabilistic,
    /// What first-order analysis says; nothing is proven.
    Estimated,
    None,
}

impl From<accuracy::BoundKind> for BoundKind {
    fn from(kind: accuracy::BoundKind) -> Self {
        match kind {
            accuracy::BoundKind::Proven => Self::Proven,
            accuracy::BoundKind::Estimated => Self::Estimated,
            accuracy::BoundKind::None => Self::None,
        }
    }
}

impl BoundKind {
    /// The name on the wire.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Proven => "proven",
            Self::Probabilistic => "probabilistic",
            Self::Estimated => "estimated",
            Self::None => "none",
        }
    }
}

/// A way to an entry.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "schemars", derive(schemars::JsonSchema))]
#[cfg_attr(feature = "serde", serde(rename_all = "snake_case"))]
pub enum EntryMethod {
    /// What is known already suffices.
    Read,
    BackwardPush,
    /// Pushes, and walks from what they leave.
    Bidirectional,
    /// A solve with the factor that a session holds.
    FactorUpdate,
    /// The whole system, because that is cheaper.
    Solve,
}

impl EntryMethod {
    /// The name on the wire.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Read => "read",
            Self::BackwardPush => "backward_push",
            Self::Bidirectional => "bidirectional",
            Self::FactorUpdate => "factor_update",
            Self::Solve => "solve",
        }
    }
}

/// One entry, as far as it is known.
#[derive(Debug, Clone, PartialEq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
pub struct EntryResult {
    pub entry: usize,
    /// None where the search ended before anything was known.
    pub value: Option<f64>,
    pub kind: BoundKind,
    /// `|x*_i − value|` is at most this, as `kind` says; infinite where that is none.
    pub bound: f64,
    /// 0 where the bound is proven.
    pub failure_probability: f64,
    pub method: EntryMethod,
    /// For people, most important first.
    pub reasons: Vec<String>,
    /// Matrix and factor entries read or written for this entry.
    pub touched_entries: u64,
    pub pushes: u64,
    pub walks: u64,
    pub outcome: EntryOutcome,
}

/// What was done before the first entry.
#[derive(Debug, Clone, PartialEq)]
pub struct EntrySetup {
    /// For people.
    pub description: String,
    pub touched_entries: u64,
}

/// Why entries cannot be told at all.
#[derive(Debug, Clone, PartialEq, thiserror::Error)]
pub enum EntrySolveError {
    #[error(transparent)]
    Entry(#[from] EntryQueryError),
    /// Only a solve would tell the entry, and it was refused.
    #[error("the system has to be solved for this entry: {0}")]
    Rejected(#[from] MethodError),
    #[error("the system has to be solved for this entry: {0}")]
    Stopped(#[from] StopReason),
}

/// From this relative gap on `v = 1` is a good witness, and what is far from an entry hardly matters to it.
const MIN_RELATIVE_GAP: f64 = 1.0 / 64.0;

const LOCAL_REASON: &str = "what is far from the entry hardly matters to it, and is bounded";

/// Entries of `A x = b`, one at a time.
///
/// Where rows are dominant by a margin, pushes read what lies around an entry, and may read as many entries as
/// `A` has for all entries asked for: a small part of what a solve takes. Elsewhere, and where that does not
/// suffice, the system is solved, once for all entries.
#[derive(Debug)]
pub struct EntrySolver<'a> {
    options: EntryOptions,
    deadline: Deadline<'a>,
    order: usize,
    setup: EntrySetup,
    /// None from when it is solved.
    unsolved: Option<UnsolvedSystem>,
    solved: Option<Result<FullSolve, EntrySolveError>>,
    touched_entries: u64,
}

#[derive(Debug)]
struct UnsolvedSystem {
    system: LinearSystem,
    /// Where rows are dominant by a margin.
    push_context: Option<PushContext>,
}

/// What pushes stand on.
#[derive(Debug)]
struct PushContext {
    /// `v = 1`.
    scaling: ScalingVector,
    relative_gap: f64,
    /// `max_k |b_k| / w_k`, which no entry of `x` exceeds.
    quotient: f64,
    workspace: PushWorkspace,
    /// What pushes may still read.
    push_budget: u64,
}

impl<'a> EntrySolver<'a> {
    /// Looks whether rows are dominant. One pass over `A`.
    ///
    /// # Errors
    /// [`EntryQueryError::Option`] for an accuracy or a probability that is none.
    pub fn new(
        system: LinearSystem,
        options: EntryOptions,
        deadline: Deadline<'a>,
    ) -> Result<Self, EntryQueryError> {
        check_options(&options)?;
        let (order, touched_entries) = (system.order(), 2 * system.nonzeros() as u64);
        let push_context = PushContext::new(&system);
        let description = match &push_context {
            Some(PushContext { relative_gap, quotient, .. }) => format!(
                "rows are dominant by {relative_gap:.1e} of their diagonal or more; no entry of x is above {quotient:.1e}: proven"
            ),
            None => "rows are not dominant by a margin: the system is solved".to_owned(),
        };
        let setup = EntrySetup { description, touched_entries };
        let unsolved = Some(UnsolvedSystem { system, push_context });
        Ok(Self { options, deadline, order, setup, unsolved, solved: None, touched_entries })
    }

    pub fn setup(&self) -> &EntrySetup {
        &self.setup
    }

    /// Entries read or written so far, by everything.
    pub fn touched_entries(&self) -> u64 {
        self.touched_entries
    }

    /// Tells `x*_entry`. `push_budget` entries will be asked for, this one included, and share what pushes
    /// may read.
    ///
    /// # Errors
    /// See [`EntrySolveError`]; where rows are dominant by a margin, only an entry out of range is one.
    pub fn solve_entry(
        &mut self,
        entry: usize,
        remaining_queries: usize,
    ) -> Result<EntryResult, EntrySolveError> {
        let order = self.order;
        if entry >= order {
            return Err(EntryQueryError::OutOfRange { entry, order }.into());
        }
        let pushed = self.push(entry, remaining_queries)?;
        self.touched_entries += pushed.map_or(0, |estimate| estimate.touched_entries);
        match pushed {
            Some(estimate) if estimate.outcome != EntryOutcome::OverBudget || !self.can_solve() => {
                Ok(result_from_estimate(entry, vec![LOCAL_REASON.to_owned()], &estimate))
            }
            Some(estimate) => Ok(best_result(self.read_from_full_solve(entry)?, &estimate)),
            None => self.read_from_full_solve(entry),
        }
    }

    fn remaining_budget(&self) -> u64 {
        self.options.max_entries.saturating_sub(self.touched_entries)
    }

    /// Pushes, with walks from what they leave where a bound may fail; none where they get nowhere.
    fn push(
        &mut self,
        entry: usize,
        remaining_queries: usize,
    ) -> Result<Option<EntryEstimate>, EntryQueryError> {
        let remaining = self.remaining_budget();
        let Some(UnsolvedSystem { system, push_context: Some(push_context) }) = &mut self.unsolved
        else {
            return Ok(None);
        };
        let share = push_context.push_budget / remaining_queries.max(1) as u64;
        let basis = Basis::Rhs { rhs: system.rhs() };
        let query = EntryQuery {
            source: CsrSource { rows: system.rows(), basis },
            scaling: &push_context.scaling,
            quotient: push_context.quotient,
            entry,
            accuracy: self.options.accuracy,
            max_entries: share.min(remaining),
            relaxation: 1.0,
            deadline: self.deadline,
        };
        let EntryOptions { failure_probability, seed, .. } = self.options;
        let seed = seed ^ (entry as u64).wrapping_mul(0x9E37_79B9_7F4A_7C15);
        let estimate = match failure_probability > 0.0 {
            true => bidirectional(&query, failure_probability, seed, &mut push_context.workspace),
            false => push(&query, &mut push_context.workspace),
        }?;
        push_context.push_budget -= estimate.touched_entries;
        Ok(Some(estimate))
    }

    /// Whether what is left of the budget allows to begin a solve.
    fn can_solve(&self) -> bool {
        let nonzeros = self.unsolved.as_ref().map_or(0, |unsolved| unsolved.system.nonzeros());
        self.remaining_budget() > Analysis::PASSES * nonzeros as u64
    }

    /// The entry of the solution of the whole system, which is found now if it was not before.
    fn read_from_full_solve(&mut self, entry: usize) -> Result<EntryResult, EntrySolveError> {
        if self.unsolved.is_some() && !self.can_solve() {
            return Ok(over_budget_result(entry));
        }
        let remaining = self.remaining_budget();
        let mut budget = Budget { entries: remaining, deadline: self.deadline };
        if let Some(UnsolvedSystem { system, .. }) = self.unsolved.take() {
            self.solved = Some(FullSolve::new(system, &self.options, &mut budget));
        }
        let solved = self.solved.as_mut().expect("what is not unsolved is solved");
        let solved = solved.as_mut().map_err(|error| error.clone())?;
        let result = solved.read(entry, self.options.accuracy, &mut budget);
        let touched_entries = remaining - budget.entries;
        self.touched_entries += touched_entries;
        Ok(EntryResult { touched_entries, ..result })
    }
}

impl PushContext {
    /// None where no margin is found. One pass.
    fn new(system: &LinearSystem) -> Option<Self> {
        let rows = system.rows();
        let scaling = ScalingVector::verify(rows, vec![1.0; system.order()]).ok()?;
        let relative_gap = min_relative_gap(rows, &scaling);
        let quotients = system.rhs().iter().zip(scaling.w()).map(|(b, w)| div_up(b.abs(), *w));
        let quotient = quotients.fold(0.0, f64::max);
        if relative_gap < MIN_RELATIVE_GAP || !quotient.is_finite() {
            return None;
        }
        let (workspace, push_budget) =
            (PushWorkspace::new(system.order()), system.nonzeros() as u64);
        Some(Self { scaling, relative_gap, quotient, workspace, push_budget })
    }
}

fn check_options(options: &EntryOptions) -> Result<(), EntryQueryError> {
    let accuracy = options.accuracy.value();
    if !(accuracy >= 0.0 && accuracy.is_finite()) {
        let expected = "finite, 0 or more";
        return Err(EntryQueryError::Option { field: "accuracy", expected, found: accuracy });
    }
    if !(0.0..1.0).contains(&options.failure_probability) {
        let expected = "at least 0, below 1";
        return Err(EntryQueryError::Option {
            field: "failure",
            expected,
            found: options.failure_probability,
        });
    }
    Ok(())
}

fn result_from_estimate(
    entry: usize,
    reasons: Vec<String>,
    estimate: &EntryEstimate,
) -> EntryResult {
    EntryResult {
        entry,
        value: Some(estimate.value),
        kind: bound_kind(estimate),
        bound: estimate.bound,
        failure_probability: estimate.failure_probability,
        method: match (estimate.pushes, estimate.walks) {
            (0, 0) => EntryMethod::Read,
            (_, 0) => EntryMethod::BackwardPush,
            _ => EntryMethod::Bidirectional,
        },
        reasons,
        touched_entries: estimate.touched_entries,
        pushes: estimate.pushes,
        walks: estimate.walks,
        outcome: estimate.outcome,
    }
}

fn bound_kind(estimate: &EntryEstimate) -> BoundKind {
    match estimate.failure_probability > 0.0 {
        _ if !estimate.bound.is_finite() => BoundKind::None,
        true => BoundKind::Probabilistic,
        false => BoundKind::Proven,
    }
}

/// Nothing is known, and there is no budget to find anything out.
fn over_budget_result(entry: usize) -> EntryResult {
    EntryResult {
        entry,
        value: None,
        kind: BoundKind::None,
        bound: f64::INFINITY,
        failure_probability: 0.0,
        method: EntryMethod::Solve,
        reasons: vec!["the budget does not allow a solve".to_owned()],
        touched_entries: 0,
        pushes: 0,
        walks: 0,
        outcome: EntryOutcome::OverBudget,
    }
}

/// What a solve told after pushes were not enough.
fn best_result(solved: EntryResult, estimate: &EntryEstimate) -> EntryResult {
    let touched_entries = solved.touched_entries + estimate.touched_entries;
    let mut reasons = vec![format!(
        "pushes touched {} entries, their share, and the bound is {:.1e} by then: the system is solved",
        estimate.touched_entries, estimate.bound
    )];
    reasons.extend(solved.reasons.iter().cloned());
    if solved.bound <= estimate.bound {
        return EntryResult { reasons, touched_entries, ..solved };
    }
    let outcome = solved.outcome;
    EntryResult {
        touched_entries,
        outcome,
        ..result_from_estimate(solved.entry, reasons, estimate)
    }
}
