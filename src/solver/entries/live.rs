//! Queries for single entries of a live solution, more accurate than the current `x`.
//!
//! A query tries the current `x` with its error bound, then pushes on the residual, then a solve
//! with the factor. It does not change `x`, so it costs only the entries that it reads.

use crate::accuracy::Residual;
use crate::accuracy::rounding::mul_up;
use crate::driver::Driver;
use crate::entries::estimates::LiveSource;
use crate::entries::{
    BoundKind, Deadline, EntryEstimate, EntryMethod, EntryOptions, EntryOutcome, EntryQuery,
    EntryResult, PushWorkspace, bidirectional, correct_entry, entry_seed, push,
};
use crate::system::System;
use crate::types::orientation::Orientation;
use crate::types::outcome::Work;

/// Maximum matrix entries that the pushes of one query may read: about 5 ms. For more accuracy,
/// settle the whole system.
pub(crate) const MAX_PUSH_ENTRIES: u64 = 1 << 21;

/// The pushes for one entry may read at most 1 / `PUSH_BUDGET_DIVISOR` of the entries that a solve
/// with the factor would.
const PUSH_BUDGET_DIVISOR: u64 = 2;

/// The pushes of one query are predicted to read at most this many times the entries of `A`.
const PREDICTED_PUSH_PASSES: u64 = 8;

/// Computes individual entries of the solution for one version of a live system.
#[derive(Debug)]
pub struct LiveEntrySolver<'a> {
    driver: &'a mut Driver,
    options: EntryOptions,
    deadline: Deadline<'a>,
    /// The factor that, multiplied by entry `i` of the scaling vector, bounds the error of `xᵢ`.
    /// `None` without a valid scaling vector.
    quotient: Option<f64>,
    /// The estimated error of `x`, once a correction without a `quotient` has needed it.
    x_error: Option<f64>,
    workspace: Option<PushWorkspace>,
    touched_entries: u64,
    /// The number of matrix entries that residual pushes may still read to improve the queried
    /// entries of `x`, shared among all of them.
    push_budget: u64,
}

impl<'a> LiveEntrySolver<'a> {
    /// Starts a query on the current version, including updates that are not yet settled.
    pub(crate) fn new(
        driver: &'a mut Driver,
        options: EntryOptions,
        deadline: Deadline<'a>,
    ) -> Self {
        let quotient = driver.current().quotient();
        let push_budget = MAX_PUSH_ENTRIES;
        Self {
            driver,
            options,
            deadline,
            quotient,
            x_error: None,
            workspace: None,
            touched_entries: 0,
            push_budget,
        }
    }

    /// Predicts the maximum work of a query for one entry of `x`.
    pub(crate) fn predicted_work(driver: &Driver) -> Work {
        let pushes = MAX_PUSH_ENTRIES.min(PREDICTED_PUSH_PASSES * driver.nonzeros() as u64);
        Work::from_entries(solve_entries(driver).unwrap_or(0) + pushes)
    }
}

/// Returns the entries that a solve for one entry of `x` reads: the factor twice, and `A` by rows
/// and by columns. `None` without a factor.
fn solve_entries(driver: &Driver) -> Option<u64> {
    Some(driver.last_factor()?.solve_work()?.nonzeros + 2 * driver.nonzeros() as u64)
}

impl LiveEntrySolver<'_> {
    /// Estimates one entry of the exact solution, with an error bound if possible, or returns
    /// `None` if `entry` is out of range. `entries_left` is the number of entries still to be
    /// queried, including this one; they share the push budget.
    pub fn solve(&mut self, entry: usize, entries_left: usize) -> Option<EntryResult> {
        let mut result = self.read(entry)?;
        if self.is_accurate_enough(&result) {
            result.outcome = EntryOutcome::Reached;
            return Some(result);
        }

        let mut last_outcome = EntryOutcome::Unknown;
        if let Some(found) = self.push(entry, entries_left) {
            result.touched_entries += found.touched_entries;
            result.pushes = found.pushes;
            result.walks = found.walks;
            last_outcome = found.outcome;
            keep_tighter(&mut result, &found);
        }

        if !self.is_accurate_enough(&result) {
            last_outcome = self.correct(&mut result).unwrap_or(last_outcome);
        }

        result.outcome = if self.is_accurate_enough(&result) {
            EntryOutcome::Reached
        } else if result.kind == BoundKind::None {
            EntryOutcome::Unknown
        } else if !self.deadline.has_time_left() {
            EntryOutcome::OutOfTime
        } else if last_outcome == EntryOutcome::Unknown {
            EntryOutcome::PrecisionLimit
        } else {
            last_outcome
        };
        Some(result)
    }

    /// Returns the total number of matrix entries that this query for entries of `x` has read so
    /// far.
    pub fn touched_entries(&self) -> u64 {
        self.touched_entries
    }

    fn is_accurate_enough(&self, result: &EntryResult) -> bool {
        let value = result.value.unwrap_or(0.0);
        result.kind != BoundKind::None
            && result.bound <= self.options.accuracy.max_error(value, result.bound)
    }

    fn remaining_budget(&self) -> u64 {
        self.options.max_entries.saturating_sub(self.touched_entries)
    }

    /// Reads the entry from the current `x`, with its error bound.
    fn read(&mut self, entry: usize) -> Option<EntryResult> {
        if entry >= self.driver.order() {
            return None;
        }

        let (value, bound) = self.driver.read(entry);
        let kind = BoundKind::from(bound.kind);
        let reason = match kind {
            BoundKind::None => "the current x has no error bound".to_owned(),
            _ => format!("the current x is accurate to {:.1e} ({})", bound.absolute, kind.as_str()),
        };
        self.touched_entries += 1;
        let undetermined =
            self.driver.singularity().undetermined.iter().filter(|part| part.may_contain(entry));
        let reasons =
            std::iter::once(reason).chain(undetermined.map(ToString::to_string)).collect();

        Some(EntryResult {
            entry,
            value: Some(value),
            kind,
            bound: bound.absolute,
            failure_probability: 0.0,
            method: EntryMethod::Read,
            reasons,
            touched_entries: 1,
            pushes: 0,
            walks: 0,
            outcome: EntryOutcome::Unknown,
        })
    }

    /// Estimates the entry by pushes on the current residual, followed by random walks if a
    /// probabilistic bound is allowed.
    fn push(&mut self, entry: usize, entries_left: usize) -> Option<EntryEstimate> {
        // Without a scaling vector, the remainder cannot be bounded.
        let quotient = self.quotient?;
        let solve_work = solve_entries(self.driver);
        let share = self.push_budget / entries_left.max(1) as u64;
        let max_entries = share
            .min(self.remaining_budget())
            .min(solve_work.unwrap_or(u64::MAX) / PUSH_BUDGET_DIVISOR);

        let system = &*self.driver.current();
        let query = EntryQuery {
            source: LiveSource::new(system),
            scaling: system.scaling()?,
            quotient,
            entry,
            accuracy: self.options.accuracy,
            max_entries,
            relaxation: 1.0,
            deadline: self.deadline,
        };

        let workspace = self.workspace.get_or_insert_default();
        let EntryOptions { failure_probability, seed, .. } = self.options;
        let seed = entry_seed(seed, entry);
        let found = if failure_probability > 0.0 {
            bidirectional(&query, failure_probability, seed, workspace)
        } else {
            push(&query, workspace)
        };

        let found = found.ok()?;
        self.push_budget = self.push_budget.saturating_sub(found.touched_entries);
        self.touched_entries += found.touched_entries;
        Some(found)
    }

    /// Improves `result` for entry `i` by solving `Aᵀ z = e_i` with the factor, if the budget and
    /// the deadline allow. `x_i + zᵀ r` is then exact up to rounding and the error of `z`, whose
    /// effect is bounded if the error of `x` is.
    fn correct(&mut self, result: &mut EntryResult) -> Option<EntryOutcome> {
        let predicted = solve_entries(self.driver)?;
        if predicted > self.remaining_budget() || !self.deadline.has_time_left() {
            return Some(EntryOutcome::OverBudget);
        }
        let entry = result.entry;
        let x_error = if self.quotient.is_some() { 0.0 } else { self.estimate_error_of_x()? };

        let mut z = vec![0.0; self.driver.order()];
        z[entry] = 1.0;
        // The bound accounts for the residual of `z`, so the factor may belong to an earlier `A`.
        self.driver.updated_factor()?.solve(z.as_chunks_mut::<1>().0, Orientation::Transposed);
        self.driver.current().build_columns();
        self.touched_entries += predicted;
        result.touched_entries += predicted;

        let system = &*self.driver.current();
        // Without a proof, `x` itself is too small a stand-in for its error where a weak link hides a value.
        let quotient = self.quotient;
        let error_bound = |row: usize| match quotient.zip(system.scaling()) {
            Some((quotient, scaling)) => mul_up(quotient, scaling.v()[row]),
            None => system.x()[row].abs().max(x_error),
        };
        let found = correct_entry(
            LiveSource::new(system),
            entry,
            &z,
            |row| adjoint_residual(system, entry, &z, row),
            error_bound,
        )?;

        if found.bound < result.bound {
            result.value = Some(found.value);
            result.bound = found.bound;
            result.kind = if quotient.is_some() { BoundKind::Proven } else { BoundKind::Estimated };
            result.failure_probability = 0.0;
            result.method = EntryMethod::FactorUpdate;
            result.reasons.push(
                "corrected for the residual by a solve with the existing factorization".to_owned(),
            );
        }
        Some(EntryOutcome::PrecisionLimit)
    }

    fn estimate_error_of_x(&mut self) -> Option<f64> {
        if self.x_error.is_none() {
            let solved = self.driver.error_from_updated_factor();
            self.x_error = Some(solved.unwrap_or_else(|| self.driver.error_bound().absolute));
        }
        self.x_error.filter(|error| error.is_finite())
    }
}

/// Returns one row of `e_entry − Aᵀ z`.
fn adjoint_residual(system: &System, entry: usize, z: &[f64], row: usize) -> Residual {
    let unit = if row == entry { 1.0 } else { 0.0 };
    let terms = system.storage().column(row).map(|(other, value)| (value, z[other as usize]));
    Residual::from_terms(unit, terms)
}

/// Replaces `result` with the push estimate if its bound is tighter. If the caller gave a
/// `confidence`, a probabilistic bound may replace a proven one.
fn keep_tighter(result: &mut EntryResult, found: &EntryEstimate) {
    if found.bound >= result.bound {
        return;
    }
    result.value = Some(found.value);
    result.bound = found.bound;
    result.failure_probability = found.failure_probability;
    if found.failure_probability > 0.0 {
        result.kind = BoundKind::Probabilistic;
        result.method = EntryMethod::Bidirectional;
    } else {
        result.kind = BoundKind::Proven;
        result.method = EntryMethod::BackwardPush;
    }
    result.reasons.push(format!("pushes on the current residual: {}", found.pushes));
}
