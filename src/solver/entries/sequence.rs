//! Computes a sequence of entries of one system and chooses the method for each. Uses backward push
//! if the rows are diagonally dominant by a margin. Otherwise, or if pushing exhausts its budget,
//! solves the whole system once (`full_solve`).

use crate::accuracy::ScalingVector;
use crate::accuracy::rounding::div_up;
use crate::analysis::Analysis;
use crate::entries::full_solve::{Budget, FullSolve};
use crate::entries::{
    AccuracyTarget, CsrSource, Deadline, EntryEstimate, EntryOutcome, EntryQuery, EntryQueryError,
    PushWorkspace, bidirectional, entry_seed, push,
};
use crate::sparse::csr::LinearSystem;
use crate::types::error_bound;
use crate::types::outcome::{MethodError, StopReason};

/// Options for computing selected entries of `x`: the accuracy target for each, and the work and
/// memory limits for all of them together.
#[derive(Debug, Clone, Copy, PartialEq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
pub struct EntryOptions {
    /// The error bound at which the computation of an entry stops.
    pub accuracy: AccuracyTarget,
    /// Allowed probability that a bound does not hold. 0 disables probabilistic bounds.
    pub failure_probability: f64,
    /// Seed for the random walks that estimate entries of `x` when probabilistic error bounds are
    /// allowed.
    pub seed: u64,
    /// Maximum number of matrix and factor entries read or written. This is a hard limit for pushes
    /// and walks; a full solve checks it between steps.
    pub max_entries: u64,
    /// Memory limit for factors and work vectors. Does not include two copies of the system.
    pub max_memory_bytes: u64,
}

/// Whether the error bound of a computed entry of `x` is proven, holds with a given probability, is
/// only an estimate, or is missing.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "serde", serde(rename_all = "snake_case"))]
pub enum BoundKind {
    /// A rigorous bound that includes all rounding errors.
    Proven,
    /// A bound from random walks, which fails with at most the allowed probability.
    Probabilistic,
    /// An estimate from first-order error analysis, without a guarantee.
    Estimated,
    /// No bound is known, so the reported bound is infinite.
    None,
}

impl From<error_bound::BoundKind> for BoundKind {
    fn from(kind: error_bound::BoundKind) -> Self {
        match kind {
            error_bound::BoundKind::Proven => Self::Proven,
            error_bound::BoundKind::Estimated => Self::Estimated,
            error_bound::BoundKind::None => Self::None,
        }
    }
}

impl BoundKind {
    /// Returns the kind of error bound as the name used in JSON, such as `proven`.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Proven => "proven",
            Self::Probabilistic => "probabilistic",
            Self::Estimated => "estimated",
            Self::None => "none",
        }
    }
}

/// How one entry of the solution `x` was obtained: read as already known, estimated locally by
/// backward push (with or without random walks), or solved for with an existing factorization or a
/// full solve.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "schemars", derive(schemars::JsonSchema))]
#[cfg_attr(feature = "serde", serde(rename_all = "snake_case"))]
pub enum EntryMethod {
    /// The entry was already known accurately enough, so nothing was computed.
    Read,
    /// A local estimate that pushes residual outward from the entry, and reads only the rows of `A`
    /// that it reaches.
    BackwardPush,
    /// Backward push, followed by random walks that estimate the remainder.
    Bidirectional,
    /// A solve with the session's existing factorization.
    FactorUpdate,
    /// A solve of the whole system.
    Solve,
}

impl EntryMethod {
    /// Returns the method that computed a solution entry as the name used in JSON, such as
    /// `backward_push`.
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

/// A computed entry of the solution, with its error bound and cost.
#[derive(Debug, Clone, PartialEq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
pub struct EntryResult {
    /// The zero-based index of the entry in `x`.
    pub entry: usize,
    /// The computed value of the requested entry of `x`. `None` if the query ended before there was
    /// a usable estimate.
    pub value: Option<f64>,
    /// How reliable `bound` is.
    pub kind: BoundKind,
    /// Bound on `|x*_i − value|`, with the reliability given by `kind`. Infinite if `kind` is
    /// [`BoundKind::None`].
    pub bound: f64,
    /// Upper bound on the probability that a probabilistic bound does not hold. 0 for other kinds.
    pub failure_probability: f64,
    /// How `value` was obtained.
    pub method: EntryMethod,
    /// Human-readable notes on how this entry of `x` was computed, most important first.
    pub reasons: Vec<String>,
    /// Number of matrix and factor entries read or written for this entry.
    pub touched_entries: u64,
    /// Number of backward push operations, each of which reads one row of `A`.
    pub pushes: u64,
    /// Number of random walks. 0 unless the method is bidirectional.
    pub walks: u64,
    /// Whether the requested accuracy was reached, or else what prevented it.
    pub outcome: EntryOutcome,
}

/// The summary and cost of the check for diagonal dominance that decides whether entries of `x` can
/// be estimated locally or need a full solve.
#[derive(Debug, Clone, PartialEq)]
pub struct EntrySetup {
    /// Human-readable statement of whether the rows are diagonally dominant enough to estimate
    /// entries of `x` locally.
    pub description: String,
    /// The work charged for the check, which is two reads of each stored entry of `A`.
    pub touched_entries: u64,
}

/// Why an entry of `x` could not be computed: the query is invalid, or the full solve that it needs
/// failed or could not start.
#[derive(Debug, Clone, PartialEq, thiserror::Error)]
pub enum EntrySolveError {
    /// The index or an option of the query is invalid.
    #[error(transparent)]
    Entry(#[from] EntryQueryError),
    /// The entry requires a full solve, which could not start.
    #[error(
        "this entry requires a full solve, which could not start: {0}; solve the whole \
         system to change solver options or get a diagnosis"
    )]
    Rejected(#[from] MethodError),
    /// The entry requires a full solve, which ended without converging.
    #[error(
        "this entry requires a full solve, which failed: {0}; solve the whole \
         system to change solver options or get a diagnosis"
    )]
    Stopped(#[from] StopReason),
}

/// Smallest relative margin of row diagonal dominance for which backward push is used. With this
/// margin, all ones is a good scaling vector, and distant rows have little influence on an entry.
const MIN_RELATIVE_GAP: f64 = 1.0 / 64.0;

const LOCAL_REASON: &str =
    "computed locally: the influence of distant rows is small and is included in the bound";

/// Computes individual entries of the solution of `A x = b`.
///
/// If the rows are diagonally dominant by a margin, backward push reads only the neighborhood of
/// each entry. All pushes together may read as many entries as `A` has, which is a small fraction
/// of the cost of a solve. If the rows are not dominant, or that budget is not enough, the whole
/// system is solved once for all entries.
#[derive(Debug)]
pub struct EntrySolver<'a> {
    options: EntryOptions,
    deadline: Deadline<'a>,
    order: usize,
    setup: EntrySetup,
    /// The system `A x = b`, while entries can still be estimated locally or a full solve is yet to
    /// start. `None` once the full solve has taken it.
    unsolved: Option<UnsolvedSystem>,
    solved: Option<Result<FullSolve, EntrySolveError>>,
    touched_entries: u64,
}

#[derive(Debug)]
struct UnsolvedSystem {
    system: LinearSystem,
    /// The data for estimating entries of `x` locally by backward push. Present if the rows are
    /// diagonally dominant by a margin.
    push_context: Option<PushContext>,
}

/// What all local (backward push) estimates of entries of one system's solution share: the proof of
/// diagonal dominance, a bound on `|x|`, scratch memory and the remaining work budget.
#[derive(Debug)]
struct PushContext {
    /// The all-ones scaling vector, which holds the proven diagonal dominance gap of each row.
    scaling: ScalingVector,
    relative_gap: f64,
    /// `max_k |b_k| / w_k`, where `w_k` is the diagonal dominance gap of row `k`. An upper bound on
    /// the magnitude of every entry of the solution.
    quotient: f64,
    workspace: PushWorkspace,
    /// Number of matrix entries that pushes may still read.
    push_budget: u64,
}

impl<'a> EntrySolver<'a> {
    /// Creates a solver and checks whether the rows are diagonally dominant by a margin. One pass
    /// over `A`.
    ///
    /// # Errors
    /// Returns [`EntryQueryError::Option`] if the accuracy or the failure probability is out of
    /// range.
    pub fn new(
        system: LinearSystem,
        options: EntryOptions,
        deadline: Deadline<'a>,
    ) -> Result<Self, EntryQueryError> {
        check_options(&options)?;
        let order = system.order();
        let touched_entries = 2 * system.nonzeros() as u64;
        let push_context = PushContext::new(&system);
        let description = match &push_context {
            Some(PushContext { relative_gap, quotient, .. }) => format!(
                "rows are diagonally dominant with a relative gap of at least {relative_gap:.1e}; \
                 every entry of x is proven to be at most {quotient:.1e} in magnitude"
            ),
            None => {
                "rows are not diagonally dominant by a sufficient margin, so the whole system is \
                 solved"
                    .to_owned()
            }
        };
        let setup = EntrySetup { description, touched_entries };
        let unsolved = Some(UnsolvedSystem { system, push_context });
        Ok(Self { options, deadline, order, setup, unsolved, solved: None, touched_entries })
    }

    /// Returns the result and cost of the check for diagonal dominance, which all queries share.
    pub fn setup(&self) -> &EntrySetup {
        &self.setup
    }

    /// Returns the number of entries read or written so far, by the setup and all queries.
    pub fn touched_entries(&self) -> u64 {
        self.touched_entries
    }

    /// Computes one entry of the solution. `remaining_queries` is the number of entries still to be
    /// requested, including this one. They share the remaining push budget equally.
    ///
    /// # Errors
    /// Fails if `entry` is out of range, or if a full solve is needed and fails. See
    /// [`EntrySolveError`].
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

    /// Estimates an entry by backward push, followed by random walks if probabilistic bounds are
    /// allowed. Returns `None` if the rows are not dominant enough or the full solve has already
    /// run.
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
        let query = EntryQuery {
            source: CsrSource { rows: system.rows(), b: system.b() },
            scaling: &push_context.scaling,
            quotient: push_context.quotient,
            entry,
            accuracy: self.options.accuracy,
            max_entries: share.min(remaining),
            relaxation: 1.0,
            deadline: self.deadline,
        };

        let EntryOptions { failure_probability, seed, .. } = self.options;
        let seed = entry_seed(seed, entry);
        let estimate = if failure_probability > 0.0 {
            bidirectional(&query, failure_probability, seed, &mut push_context.workspace)?
        } else {
            push(&query, &mut push_context.workspace)?
        };

        push_context.push_budget -= estimate.touched_entries;
        Ok(Some(estimate))
    }

    /// Returns whether the remaining budget is enough to start a full solve.
    fn can_solve(&self) -> bool {
        let nonzeros = self.unsolved.as_ref().map_or(0, |unsolved| unsolved.system.nonzeros());
        self.remaining_budget() > Analysis::PASSES * nonzeros as u64
    }

    /// Reads an entry from the solution of the whole system. The first call runs the solve.
    fn read_from_full_solve(&mut self, entry: usize) -> Result<EntryResult, EntrySolveError> {
        if self.unsolved.is_some() && !self.can_solve() {
            return Ok(over_budget_result(entry));
        }
        let remaining = self.remaining_budget();
        let mut budget = Budget { entries: remaining, deadline: self.deadline };
        if let Some(UnsolvedSystem { system, .. }) = self.unsolved.take() {
            self.solved = Some(FullSolve::new(system, &self.options, &mut budget));
        }
        let solved = self.solved.as_mut().expect("`solved` is set when `unsolved` is taken");
        let solved = solved.as_mut().map_err(|error| error.clone())?;
        let result = solved.read(entry, self.options.accuracy, &mut budget);
        let touched_entries = remaining - budget.entries;
        self.touched_entries += touched_entries;
        Ok(EntryResult { touched_entries, ..result })
    }
}

impl PushContext {
    /// Prepares the data for estimating entries of `x` by backward push. Returns `None` unless the
    /// rows are diagonally dominant by at least `MIN_RELATIVE_GAP`. One pass over `A`.
    fn new(system: &LinearSystem) -> Option<Self> {
        let rows = system.rows();
        let scaling = ScalingVector::verify(rows, vec![1.0; system.order()]).ok()?;
        let relative_gap = scaling.min_relative_gap(rows);
        let quotients = system.b().iter().zip(scaling.w()).map(|(b, w)| div_up(b.abs(), *w));
        let quotient = quotients.fold(0.0, f64::max);
        if relative_gap < MIN_RELATIVE_GAP || !quotient.is_finite() {
            return None;
        }
        let workspace = PushWorkspace::new(system.order());
        let push_budget = system.nonzeros() as u64;
        Some(Self { scaling, relative_gap, quotient, workspace, push_budget })
    }
}

fn check_options(options: &EntryOptions) -> Result<(), EntryQueryError> {
    let accuracy = options.accuracy.value();
    if !(accuracy >= 0.0 && accuracy.is_finite()) {
        let expected = "finite and at least 0";
        return Err(EntryQueryError::Option { field: "accuracy", expected, found: accuracy });
    }
    if !(0.0..1.0).contains(&options.failure_probability) {
        let expected = "at least 0 and less than 1";
        return Err(EntryQueryError::Option {
            field: "failure_probability",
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
    if !estimate.bound.is_finite() {
        BoundKind::None
    } else if estimate.failure_probability > 0.0 {
        BoundKind::Probabilistic
    } else {
        BoundKind::Proven
    }
}

/// Returns a result without a value, for when the budget does not allow any computation.
fn over_budget_result(entry: usize) -> EntryResult {
    EntryResult {
        entry,
        value: None,
        kind: BoundKind::None,
        bound: f64::INFINITY,
        failure_probability: 0.0,
        method: EntryMethod::Solve,
        reasons: vec!["the work budget is too small for a full solve".to_owned()],
        touched_entries: 0,
        pushes: 0,
        walks: 0,
        outcome: EntryOutcome::OverBudget,
    }
}

/// Returns whichever has the tighter bound: the result of the full solve, or the push estimate that
/// preceded it.
fn best_result(solved: EntryResult, estimate: &EntryEstimate) -> EntryResult {
    let touched_entries = solved.touched_entries + estimate.touched_entries;
    let mut reasons = vec![format!(
        "backward push used up its budget ({} entries read) at a bound of {:.1e}, so it fell back \
         to a full solve",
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
