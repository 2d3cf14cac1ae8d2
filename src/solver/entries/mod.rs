//! One entry of the solution without solving: backward push (proven), or pushes and walks joined (with a
//! confidence). Cost is counted in matrix entries touched, never in n.
//!
//! Everything rests on a witness: `|x*_k| ≤ v_k q` turns what is left over into a bound. Where the
//! caller holds an `x` with residual `r`, the same is done for the error `e = x* − x`, which solves
//! `A e = r` and has a far smaller `q`.

mod accuracy;
mod dual;
mod estimator;
mod full_solve;
mod push;
mod solver;
mod source;
mod walk;

pub use accuracy::{AccuracyTarget, Deadline};
pub(crate) use dual::correct_entry;
pub use push::PushWorkspace;
pub use solver::{
    BoundKind, EntryMethod, EntryOptions, EntryResult, EntrySetup, EntrySolveError, EntrySolver,
};
pub use source::{Basis, CsrSource, EntrySource};

use crate::bounds::scaling_vector::ScalingVector;

/// What is asked: `x*_i` of `A x* = b` to an accuracy, within a budget.
#[derive(Debug, Clone, Copy)]
pub struct EntryQuery<'a, S = CsrSource<'a>> {
    pub source: S,
    /// Must hold for the matrix of `source`.
    pub scaling: &'a ScalingVector,
    /// At least `max_k |b_k| / w_k`, or `max_k |b − A x|_k / w_k` where an `x` is known: the
    /// [`quotient_max`](super::ErrorBound::quotient_max) of that `x` (of `x = 0`).
    pub quotient: f64,
    pub entry: usize,
    pub accuracy: AccuracyTarget,
    /// Matrix entries that may be read; hard.
    pub max_entries: u64,
    /// Weight of a push, in (0, 2). 1 is safe; more is faster where `A` is an M-matrix.
    pub relaxation: f64,
    pub deadline: Deadline<'a>,
}

/// An answer. `|x*_i − value| ≤ bound`, always or with a confidence.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct EntryEstimate {
    pub value: f64,
    pub bound: f64,
    /// The bound may fail with at most this probability; 0 where it is proven.
    pub failure_probability: f64,
    /// Standard error of the part that was sampled, 0 where nothing was.
    pub standard_error: f64,
    /// Matrix entries read.
    pub touched_entries: u64,
    pub pushes: u64,
    pub walks: u64,
    pub outcome: EntryOutcome,
}

/// How an estimate ended. The bound is true in every case.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "schemars", derive(schemars::JsonSchema))]
#[cfg_attr(feature = "serde", serde(rename_all = "snake_case"))]
pub enum EntryOutcome {
    /// The bound is at most the accuracy asked for.
    Reached,
    /// The budget was used up before.
    OverBudget,
    /// The caller's patience was.
    OutOfTime,
    /// Rounding alone keeps the bound above the accuracy.
    PrecisionLimit,
    /// Nothing bounds the error.
    Unknown,
}

impl EntryOutcome {
    /// The name on the wire.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Reached => "reached",
            Self::OverBudget => "over_budget",
            Self::OutOfTime => "out_of_time",
            Self::PrecisionLimit => "precision_limit",
            Self::Unknown => "unknown",
        }
    }
}

/// A query that cannot be answered.
#[derive(Debug, Clone, PartialEq, thiserror::Error)]
pub enum EntryQueryError {
    #[error("entry {entry} lies outside the {order} unknowns")]
    OutOfRange { entry: usize, order: usize },
    #[error("{field} has length {found}, the system has order {expected}")]
    Length { field: &'static str, expected: usize, found: usize },
    #[error("the witness is sunk in {rows} rows, so nothing bounds the rest")]
    InvalidScaling { rows: usize },
    #[error("`{field}` must be {expected}, found {found}")]
    Option { field: &'static str, expected: &'static str, found: f64 },
}

/// Backward push: a proven bound.
///
/// Solves `Aᵀ z = e_i` by pushes on rows, `z_k += s_k / a_kk`, and keeps `s = e_i − Aᵀ z`, so that
/// `x*_i = zᵀ b + sᵀ x*`, of which the second part is at most `q Σ |s_k| v_k`. Every rounding is in the
/// bound. `space` is scratch that many queries of one order can share.
///
/// # Errors
/// See [`EntryQueryError`].
///
/// Source: Andersen, Borgs, Chayes, Hopcroft, Mirrokni and Teng, *Local computation of PageRank
/// contributions*, WAW 2007, for general `A`.
pub fn push<S: EntrySource>(
    query: &EntryQuery<S>,
    workspace: &mut PushWorkspace,
) -> Result<EntryEstimate, EntryQueryError> {
    check_query(query)?;
    Ok(estimator::push_only(query, workspace))
}

/// Pushes until the walks that finish the job are predicted to cost no more than the pushes so far, then
/// walks from what is left (Ulam and von Neumann). Unbiased, because the invariant of [`push`] is exact: the
/// bound holds with probability `1 − failure` over the draws of ChaCha8 from `seed`.
///
/// # Errors
/// See [`EntryQueryError`]; `failure` must lie in (0, 1).
///
/// Source: Lofgren, Banerjee and Goel, *Personalized PageRank estimation and search: a bidirectional
/// approach*, WSDM 2016, for general `A`.
pub fn bidirectional<S: EntrySource>(
    query: &EntryQuery<S>,
    failure_probability: f64,
    seed: u64,
    workspace: &mut PushWorkspace,
) -> Result<EntryEstimate, EntryQueryError> {
    check_query(query)?;
    check_failure_probability(failure_probability)?;
    Ok(estimator::push_and_walk(query, failure_probability, seed, workspace))
}

fn check_query<S: EntrySource>(query: &EntryQuery<S>) -> Result<(), EntryQueryError> {
    let order = query.source.order();
    let check_length = |field, found| match found == order {
        true => Ok(()),
        false => Err(EntryQueryError::Length { field, expected: order, found }),
    };
    check_length("witness", query.scaling.order())?;
    query.source.lengths().into_iter().try_for_each(|(field, found)| check_length(field, found))?;
    if query.entry >= order {
        return Err(EntryQueryError::OutOfRange { entry: query.entry, order });
    }
    if !query.scaling.is_valid() {
        return Err(EntryQueryError::InvalidScaling { rows: query.scaling.violated_rows() });
    }
    let check_option = |field, expected, found, is_valid| match is_valid {
        true => Ok(()),
        false => Err(EntryQueryError::Option { field, expected, found }),
    };
    let (quotient, weight) = (query.quotient, query.relaxation);
    check_option(
        "quotient",
        "finite, 0 or more",
        quotient,
        quotient >= 0.0 && quotient.is_finite(),
    )?;
    let accuracy = query.accuracy.value();
    check_option("accuracy", "0 or more", accuracy, accuracy >= 0.0)?;
    check_option("relaxation", "between 0 and 2", weight, weight > 0.0 && weight < 2.0)
}

fn check_failure_probability(failure_probability: f64) -> Result<(), EntryQueryError> {
    if failure_probability > 0.0 && failure_probability < 1.0 {
        return Ok(());
    }
    Err(EntryQueryError::Option {
        field: "failure",
        expected: "between 0 and 1",
        found: failure_probability,
    })
}
