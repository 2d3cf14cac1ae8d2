//! Entries of one system, asked for one after the other: pushes where rows are dominant by a margin, one
//! solve of the whole system elsewhere and where pushes do not get there in their budget. Owns that choice;
//! the solve and its bounds stand in `solved`.

use crate::analysis::Analysis;
use crate::bounds::Witness;
use crate::bounds::directed::div_up;
use crate::bounds::search::min_relative_gap;
use crate::entries::solved::{Budget, Solved};
use crate::entries::{
    Accuracy, EntryEnd, EntryEstimate, EntryFault, EntryQuery, Known, Patience, PushSpace, Stored,
    bidirectional, push,
};
use crate::sparse::system::LinearSystem;
use crate::types::accuracy;
use crate::types::outcome::{Refusal, StopReason};

/// What an answer must be, and what everything together may take.
#[derive(Debug, Clone, Copy, PartialEq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
pub struct InquiryOptions {
    pub accuracy: Accuracy,
    /// The probability with which a bound may fail; 0 asks for proofs.
    pub failure: f64,
    /// Of the walks.
    pub seed: u64,
    /// Matrix and factor entries read or written. Hard for pushes and walks; a solve is looked at between
    /// its steps.
    pub entries_max: u64,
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
pub struct EntryAnswer {
    pub entry: usize,
    /// None where the search ended before anything was known.
    pub value: Option<f64>,
    pub kind: BoundKind,
    /// `|x*_i − value|` is at most this, as `kind` says; infinite where that is none.
    pub bound: f64,
    /// 0 where the bound is proven.
    pub failure: f64,
    pub method: EntryMethod,
    /// For people, most important first.
    pub reasons: Vec<String>,
    /// Matrix and factor entries read or written for this entry.
    pub touched_entries: u64,
    pub pushes: u64,
    pub walks: u64,
    pub end: EntryEnd,
}

/// What was done before the first entry.
#[derive(Debug, Clone, PartialEq)]
pub struct SetUp {
    /// For people.
    pub finding: String,
    pub touched_entries: u64,
}

/// Why entries cannot be told at all.
#[derive(Debug, Clone, PartialEq, thiserror::Error)]
pub enum InquiryFault {
    #[error(transparent)]
    Entry(#[from] EntryFault),
    /// Only a solve would tell the entry, and it was refused.
    #[error("the system has to be solved for this entry: {0}")]
    Refused(#[from] Refusal),
    #[error("the system has to be solved for this entry: {0}")]
    Stopped(#[from] StopReason),
}

/// From this relative gap on `v = 1` is a good witness, and what is far from an entry hardly matters to it.
const GAP_MIN: f64 = 1.0 / 64.0;

const LOCAL: &str = "what is far from the entry hardly matters to it, and is bounded";

/// Entries of `A x = b`, one at a time.
///
/// Where rows are dominant by a margin, pushes read what lies around an entry, and may read as many entries as
/// `A` has for all entries asked for: a small part of what a solve takes. Elsewhere, and where that does not
/// suffice, the system is solved, once for all entries.
#[derive(Debug)]
pub struct Inquiry<'a> {
    options: InquiryOptions,
    patience: Patience<'a>,
    order: usize,
    set_up: SetUp,
    /// None from when it is solved.
    unsolved: Option<Unsolved>,
    solved: Option<Result<Solved, InquiryFault>>,
    touched_entries: u64,
}

#[derive(Debug)]
struct Unsolved {
    system: LinearSystem,
    /// Where rows are dominant by a margin.
    local: Option<Local>,
}

/// What pushes stand on.
#[derive(Debug)]
struct Local {
    /// `v = 1`.
    witness: Witness,
    relative_gap: f64,
    /// `max_k |b_k| / w_k`, which no entry of `x` exceeds.
    quotient: f64,
    space: PushSpace,
    /// What pushes may still read.
    entries_left: u64,
}

impl<'a> Inquiry<'a> {
    /// Looks whether rows are dominant. One pass over `A`.
    ///
    /// # Errors
    /// [`EntryFault::Option`] for an accuracy or a probability that is none.
    pub fn open(
        system: LinearSystem,
        options: InquiryOptions,
        patience: Patience<'a>,
    ) -> Result<Self, EntryFault> {
        check_options(&options)?;
        let (order, touched_entries) = (system.order(), 2 * system.nonzeros() as u64);
        let local = Local::of(&system);
        let finding = match &local {
            Some(Local { relative_gap, quotient, .. }) => format!(
                "rows are dominant by {relative_gap:.1e} of their diagonal or more; no entry of x is above {quotient:.1e}: proven"
            ),
            None => "rows are not dominant by a margin: the system is solved".to_owned(),
        };
        let set_up = SetUp { finding, touched_entries };
        let unsolved = Some(Unsolved { system, local });
        Ok(Self { options, patience, order, set_up, unsolved, solved: None, touched_entries })
    }

    pub fn set_up(&self) -> &SetUp {
        &self.set_up
    }

    /// Entries read or written so far, by everything.
    pub fn touched_entries(&self) -> u64 {
        self.touched_entries
    }

    /// Tells `x*_entry`. `entries_left` entries will be asked for, this one included, and share what pushes
    /// may read.
    ///
    /// # Errors
    /// See [`InquiryFault`]; where rows are dominant by a margin, only an entry out of range is one.
    pub fn answer(
        &mut self,
        entry: usize,
        entries_left: usize,
    ) -> Result<EntryAnswer, InquiryFault> {
        let order = self.order;
        if entry >= order {
            return Err(EntryFault::OutOfRange { entry, order }.into());
        }
        let pushed = self.push(entry, entries_left)?;
        self.touched_entries += pushed.map_or(0, |found| found.touched_entries);
        match pushed {
            Some(found) if found.end != EntryEnd::OverBudget || !self.can_solve() => {
                Ok(answered(entry, vec![LOCAL.to_owned()], &found))
            }
            Some(found) => Ok(after_pushes(self.read(entry)?, &found)),
            None => self.read(entry),
        }
    }

    fn left(&self) -> u64 {
        self.options.entries_max.saturating_sub(self.touched_entries)
    }

    /// Pushes, with walks from what they leave where a bound may fail; none where they get nowhere.
    fn push(
        &mut self,
        entry: usize,
        entries_left: usize,
    ) -> Result<Option<EntryEstimate>, EntryFault> {
        let left = self.left();
        let Some(Unsolved { system, local: Some(local) }) = &mut self.unsolved else {
            return Ok(None);
        };
        let share = local.entries_left / entries_left.max(1) as u64;
        let known = Known::Nothing { rhs: system.rhs() };
        let query = EntryQuery {
            source: Stored { rows: system.rows(), known },
            witness: &local.witness,
            quotient: local.quotient,
            entry,
            accuracy: self.options.accuracy,
            entries_max: share.min(left),
            relaxation: 1.0,
            patience: self.patience,
        };
        let InquiryOptions { failure, seed, .. } = self.options;
        let seed = seed ^ (entry as u64).wrapping_mul(0x9E37_79B9_7F4A_7C15);
        let found = match failure > 0.0 {
            true => bidirectional(&query, failure, seed, &mut local.space),
            false => push(&query, &mut local.space),
        }?;
        local.entries_left -= found.touched_entries;
        Ok(Some(found))
    }

    /// Whether what is left of the budget allows to begin a solve.
    fn can_solve(&self) -> bool {
        let nonzeros = self.unsolved.as_ref().map_or(0, |unsolved| unsolved.system.nonzeros());
        self.left() > Analysis::PASSES * nonzeros as u64
    }

    /// The entry of the solution of the whole system, which is found now if it was not before.
    fn read(&mut self, entry: usize) -> Result<EntryAnswer, InquiryFault> {
        if self.unsolved.is_some() && !self.can_solve() {
            return Ok(unknown(entry));
        }
        let left = self.left();
        let mut budget = Budget { entries: left, patience: self.patience };
        if let Some(Unsolved { system, .. }) = self.unsolved.take() {
            self.solved = Some(Solved::of(system, &self.options, &mut budget));
        }
        let solved = self.solved.as_mut().expect("what is not unsolved is solved");
        let solved = solved.as_mut().map_err(|fault| fault.clone())?;
        let answer = solved.read(entry, self.options.accuracy, &mut budget);
        let touched_entries = left - budget.entries;
        self.touched_entries += touched_entries;
        Ok(EntryAnswer { touched_entries, ..answer })
    }
}

impl Local {
    /// None where no margin is found. One pass.
    fn of(system: &LinearSystem) -> Option<Self> {
        let rows = system.rows();
        let witness = Witness::prove(rows, vec![1.0; system.order()]).ok()?;
        let relative_gap = min_relative_gap(rows, &witness);
        let quotients = system.rhs().iter().zip(witness.w()).map(|(b, w)| div_up(b.abs(), *w));
        let quotient = quotients.fold(0.0, f64::max);
        if relative_gap < GAP_MIN || !quotient.is_finite() {
            return None;
        }
        let (space, entries_left) = (PushSpace::new(system.order()), system.nonzeros() as u64);
        Some(Self { witness, relative_gap, quotient, space, entries_left })
    }
}

fn check_options(options: &InquiryOptions) -> Result<(), EntryFault> {
    let accuracy = options.accuracy.number();
    if !(accuracy >= 0.0 && accuracy.is_finite()) {
        let expected = "finite, 0 or more";
        return Err(EntryFault::Option { member: "accuracy", expected, found: accuracy });
    }
    if !(0.0..1.0).contains(&options.failure) {
        let expected = "at least 0, below 1";
        return Err(EntryFault::Option { member: "failure", expected, found: options.failure });
    }
    Ok(())
}

fn answered(entry: usize, reasons: Vec<String>, found: &EntryEstimate) -> EntryAnswer {
    EntryAnswer {
        entry,
        value: Some(found.value),
        kind: kind_of(found),
        bound: found.bound,
        failure: found.failure,
        method: match (found.pushes, found.walks) {
            (0, 0) => EntryMethod::Read,
            (_, 0) => EntryMethod::BackwardPush,
            _ => EntryMethod::Bidirectional,
        },
        reasons,
        touched_entries: found.touched_entries,
        pushes: found.pushes,
        walks: found.walks,
        end: found.end,
    }
}

fn kind_of(found: &EntryEstimate) -> BoundKind {
    match found.failure > 0.0 {
        _ if !found.bound.is_finite() => BoundKind::None,
        true => BoundKind::Probabilistic,
        false => BoundKind::Proven,
    }
}

/// Nothing is known, and there is no budget to find anything out.
fn unknown(entry: usize) -> EntryAnswer {
    EntryAnswer {
        entry,
        value: None,
        kind: BoundKind::None,
        bound: f64::INFINITY,
        failure: 0.0,
        method: EntryMethod::Solve,
        reasons: vec!["the budget does not allow a solve".to_owned()],
        touched_entries: 0,
        pushes: 0,
        walks: 0,
        end: EntryEnd::OverBudget,
    }
}

/// What a solve told after pushes were not enough.
fn after_pushes(solved: EntryAnswer, found: &EntryEstimate) -> EntryAnswer {
    let touched_entries = solved.touched_entries + found.touched_entries;
    let mut reasons = vec![format!(
        "pushes touched {} entries, their share, and the bound is {:.1e} by then: the system is solved",
        found.touched_entries, found.bound
    )];
    reasons.extend(solved.reasons.iter().cloned());
    if solved.bound <= found.bound {
        return EntryAnswer { reasons, touched_entries, ..solved };
    }
    let end = solved.end;
    EntryAnswer { touched_entries, end, ..answered(solved.entry, reasons, found) }
}
