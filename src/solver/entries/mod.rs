//! Single entries of the solution without a full solve: by backward push, which gives a proven
//! bound, or by push followed by random walks, which gives a probabilistic bound. The cost depends
//! on the number of matrix entries touched, not on n.
//!
//! Both methods need a scaling vector `v` with `w = ⟨A⟩ v > 0`, because `|x*_k| ≤ v_k q`, where
//! `q = max_k |b_k| / w_k`, bounds the unexplored part of the solution `x*`. If the caller has an
//! `x` with residual `r`, they are applied to the error `e = x* − x` instead, which solves
//! `A e = r` and has a much smaller `q`.

mod dual;
pub(crate) mod estimates;
mod estimator;
mod full_solve;
mod live;
mod push;
mod sequence;
mod source;
mod target;
mod walk;

pub(crate) use dual::correct_entry;
pub use estimates::Estimates;
pub(crate) use estimates::estimate;
pub use live::LiveEntrySolver;
pub use push::PushWorkspace;
pub use sequence::{
    BoundKind, EntryMethod, EntryOptions, EntryResult, EntrySetup, EntrySolveError, EntrySolver,
};
pub(crate) use source::{CsrSource, EntrySource};
pub use target::{AccuracyTarget, Deadline};

use crate::accuracy::scaling_vector::ScalingVector;

/// A query for the entry `x*_i` of the solution of `A x* = b`, with an accuracy target and a
/// budget.
#[derive(Debug, Clone, Copy)]
pub(crate) struct EntryQuery<'a, S = CsrSource<'a>> {
    pub source: S,
    /// Positive weights `v` under which the matrix of `source` is strictly diagonally dominant by
    /// rows. They bound the influence of the rows that the query does not visit.
    pub scaling: &'a ScalingVector,
    /// Upper bound on `max_k |b − A x|_k / w_k` for the known `x`, or for `x = 0` if there is none.
    /// `w` is that of `scaling`.
    pub quotient: f64,
    pub entry: usize,
    pub accuracy: AccuracyTarget,
    /// Hard limit on the number of matrix entries read.
    pub max_entries: u64,
    /// Factor in (0, 2) that multiplies each backward-push step `s_k / a_kk`, as in SOR. 1 always
    /// converges; larger values (over-relaxation) may be faster, but may diverge, even if `A` is an
    /// M-matrix.
    pub relaxation: f64,
    pub deadline: Deadline<'a>,
}

/// An estimate of one entry. `|x*_i − value| ≤ bound` holds with a probability of at least
/// `1 − failure_probability`.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(crate) struct EntryEstimate {
    pub value: f64,
    pub bound: f64,
    /// Upper bound on the probability that `bound` does not hold. 0 for a proven bound.
    pub failure_probability: f64,
    /// Standard error of the Monte Carlo part of the estimate. 0 if no walks were used.
    pub standard_error: f64,
    /// Number of matrix entries read.
    pub touched_entries: u64,
    pub pushes: u64,
    pub walks: u64,
    pub outcome: EntryOutcome,
}

/// Why the computation of one entry of `x` ended, such as reaching the requested accuracy or
/// running out of work budget or time. The reported error bound is valid in every case.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "schemars", derive(schemars::JsonSchema))]
#[cfg_attr(feature = "serde", serde(rename_all = "snake_case"))]
pub enum EntryOutcome {
    /// The bound meets the requested accuracy.
    Reached,
    /// The work budget ran out before the requested accuracy was reached.
    OverBudget,
    /// The time limit expired before the requested accuracy was reached.
    OutOfTime,
    /// Rounding errors keep the bound above the requested accuracy.
    PrecisionLimit,
    /// No error bound is available.
    Unknown,
}

impl EntryOutcome {
    /// Returns why the computation of a solution entry ended, as the name used in JSON, such as
    /// `over_budget`.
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

/// Why a query for one entry of `x` is invalid: an index or option is out of range, a vector has
/// the wrong length, or the scaling vector is no longer valid.
#[derive(Debug, Clone, PartialEq, thiserror::Error)]
pub enum EntryQueryError {
    /// The requested entry is not an index of `x`.
    #[error("`entry`: expected an index of `x` less than {order}, found {entry}")]
    OutOfRange {
        /// The requested zero-based index.
        entry: usize,
        /// The number of unknowns.
        order: usize,
    },
    /// The scaling vector, on which the error bounds rely, does not prove diagonal dominance for
    /// the current `A`.
    #[error(
        "the scaling vector is no longer valid (violated rows: {rows}); repair it or search for a \
         new one"
    )]
    InvalidScaling {
        /// The number of rows that are not dominant under the scaling.
        rows: usize,
    },
    /// An option of the query is out of range.
    #[error("`{field}` must be {expected}, found {found}")]
    Option {
        /// The name of the option.
        field: &'static str,
        /// A description of the valid values.
        expected: &'static str,
        /// The value that was given.
        found: f64,
    },
}

/// Estimates one entry by backward push, with a proven bound.
///
/// Solves `Aᵀ z = e_i` by pushes on rows, `z_k += s_k / a_kk`, while maintaining `s = e_i − Aᵀ z`.
/// Then `x*_i = zᵀ b + sᵀ x*`, and the second term is at most `q Σ |s_k| v_k`, where `q` is
/// `query.quotient` and `v` is the scaling vector. The bound includes all rounding errors.
/// `workspace` can be reused for queries on systems of the same order.
///
/// # Errors
/// See [`EntryQueryError`].
///
/// Source: Andersen, Borgs, Chayes, Hopcroft, Mirrokni and Teng, *Local computation of PageRank
/// contributions*, WAW 2007, generalized to other matrices.
pub(crate) fn push<S: EntrySource>(
    query: &EntryQuery<S>,
    workspace: &mut PushWorkspace,
) -> Result<EntryEstimate, EntryQueryError> {
    check_query(query)?;
    Ok(estimator::push_only(query, workspace))
}

/// Estimates one entry by backward push followed by random walks (Ulam and von Neumann), with a
/// probabilistic bound.
///
/// Pushes until the predicted cost of the walks is a small fraction of the cost so far, then
/// estimates the remainder with walks. The estimate is unbiased because the invariant of [`push`]
/// is exact. The bound holds with probability `1 − failure_probability` over the random numbers,
/// which ChaCha8 generates from `seed`.
///
/// # Errors
/// See [`EntryQueryError`]. `failure_probability` must be in (0, 1).
///
/// Source: Lofgren, Banerjee and Goel, *Personalized PageRank estimation and search: a
/// bidirectional approach*, WSDM 2016, generalized to other matrices.
pub(crate) fn bidirectional<S: EntrySource>(
    query: &EntryQuery<S>,
    failure_probability: f64,
    seed: u64,
    workspace: &mut PushWorkspace,
) -> Result<EntryEstimate, EntryQueryError> {
    check_query(query)?;
    check_failure_probability(failure_probability)?;
    Ok(estimator::push_and_walk(query, failure_probability, seed, workspace))
}

/// Derives the seed of the walks for one `entry` from the `seed` of its query.
fn entry_seed(seed: u64, entry: usize) -> u64 {
    /// 2⁶⁴ divided by the golden ratio, which spreads consecutive entries over all bits.
    const MULTIPLIER: u64 = 0x9E37_79B9_7F4A_7C15;
    seed ^ (entry as u64).wrapping_mul(MULTIPLIER)
}

fn check_query<S: EntrySource>(query: &EntryQuery<S>) -> Result<(), EntryQueryError> {
    let order = query.source.order();
    assert_eq!(query.scaling.order(), order, "the scaling vector belongs to the matrix");
    if query.entry >= order {
        return Err(EntryQueryError::OutOfRange { entry: query.entry, order });
    }
    if !query.scaling.is_valid() {
        return Err(EntryQueryError::InvalidScaling { rows: query.scaling.violated_rows() });
    }

    let check_option = |field, expected, found, is_valid| {
        if is_valid { Ok(()) } else { Err(EntryQueryError::Option { field, expected, found }) }
    };
    let quotient = query.quotient;
    let weight = query.relaxation;
    check_option(
        "quotient",
        "finite and at least 0",
        quotient,
        quotient >= 0.0 && quotient.is_finite(),
    )?;
    let accuracy = query.accuracy.value();
    check_option("accuracy", "at least 0", accuracy, accuracy >= 0.0)?;
    check_option(
        "relaxation",
        "greater than 0 and less than 2",
        weight,
        weight > 0.0 && weight < 2.0,
    )
}

fn check_failure_probability(failure_probability: f64) -> Result<(), EntryQueryError> {
    if failure_probability > 0.0 && failure_probability < 1.0 {
        return Ok(());
    }
    Err(EntryQueryError::Option {
        field: "failure_probability",
        expected: "greater than 0 and less than 1",
        found: failure_probability,
    })
}
