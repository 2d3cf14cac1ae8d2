//! The whole system solved for the sake of some entries, as `weir solve` does it. Owns how far the solve has to
//! go for an entry, and keeps to a budget.

use crate::analysis::Analysis;
use crate::cold::Engine;
use crate::entries::inquiry::{BoundKind, EntryAnswer, InquiryFault, InquiryOptions};
use crate::entries::{Accuracy, EntryEnd, EntryMethod, Patience};
use crate::sparse::system::LinearSystem;
use crate::types::accuracy::{self, StatedBound};
use crate::types::options::{MethodName, Options};
use crate::types::outcome::{Outcome, Step, StopReason};

/// Tolerance of a solve for one part of relative accuracy: entries are smaller than `‖x‖∞`, and errors larger than
/// residuals.
const TOLERANCE_PART: f64 = 1e-5;
const TOLERANCE_MIN: f64 = 1e-14;

/// Solves, each from the `x` before, until bounds suffice.
const ROUNDS_MAX: u32 = 3;

/// What a search may still take.
#[derive(Debug)]
pub(super) struct Budget<'a> {
    /// Matrix entries read or written.
    pub entries: u64,
    pub patience: Patience<'a>,
}

/// An `x` of the whole system.
#[derive(Debug)]
pub(super) struct Solved {
    engine: Engine,
    x: Vec<f64>,
    /// Of every entry.
    bound: StatedBound,
    /// How the solve ended.
    end: EntryEnd,
    rounds: u32,
}

impl Solved {
    /// Solves, within the budget.
    ///
    /// # Errors
    /// Where the system is refused, or the solve stops without an answer.
    pub fn of(
        system: LinearSystem,
        options: &InquiryOptions,
        budget: &mut Budget,
    ) -> Result<Self, InquiryFault> {
        let default = Options::default();
        let tolerance = match options.accuracy {
            Accuracy::Absolute(_) => default.tolerance,
            Accuracy::Relative(part) => TOLERANCE_PART * part,
        };
        let solve_options = Options {
            tolerance: tolerance.clamp(TOLERANCE_MIN, default.tolerance),
            max_memory_bytes: options.max_memory_bytes,
            ..default
        };
        budget.take(Analysis::PASSES * system.nonzeros() as u64);
        let analysis = Analysis::of(&system);
        Self::by(Engine::new(system, analysis, None, solve_options)?, 1, budget)
    }

    fn by(mut engine: Engine, rounds: u32, budget: &mut Budget) -> Result<Self, InquiryFault> {
        let end = budget.drive(&mut engine)?;
        budget.take(engine.system().nonzeros() as u64);
        // Only a proof holds for an `x` that is on its way.
        let is_on_its_way = matches!(end, EntryEnd::OverBudget | EntryEnd::OutOfTime);
        let bound = match engine.error_bound() {
            bound if is_on_its_way && bound.kind != accuracy::BoundKind::Proven => {
                StatedBound::NONE
            }
            bound => bound,
        };
        let x = engine.solution().to_vec();
        Ok(Self { engine, x, bound, end, rounds })
    }

    /// One entry of `x` with its bound. Where that does not suffice, the solve goes on, for all entries.
    pub fn read(&mut self, entry: usize, accuracy: Accuracy, budget: &mut Budget) -> EntryAnswer {
        budget.take(1);
        loop {
            let (value, bound) = (self.x[entry], self.bound.absolute);
            let is_reached = bound <= accuracy.of(value, bound);
            let part = accuracy.at_size(value) / bound;
            if is_reached || !self.go_on(part, budget) {
                return self.answer(entry, is_reached);
            }
        }
    }

    /// Solves to a smaller tolerance, so that the bound becomes about `part` of what it is; whether that was worth
    /// a try.
    fn go_on(&mut self, part: f64, budget: &mut Budget) -> bool {
        let options = self.engine.options();
        let tolerance = (0.5 * part * options.tolerance).max(TOLERANCE_MIN);
        // A factorisation has given what there is.
        let is_exact = self.engine.selection().method == MethodName::Direct;
        let can_go_on = self.end == EntryEnd::Reached && !is_exact && self.rounds < ROUNDS_MAX;
        if !can_go_on || !self.bound.absolute.is_finite() || tolerance >= options.tolerance {
            return false;
        }
        self.rounds += 1;
        let options = Options { tolerance, ..options.clone() };
        let (system, analysis) = (self.engine.system().clone(), self.engine.analysis().clone());
        let engine = Engine::new(system, analysis, Some(self.x.clone()), options);
        let closer = engine.map_err(InquiryFault::from);
        let closer = closer.and_then(|engine| Self::by(engine, self.rounds, budget));
        match closer {
            Ok(closer) if closer.bound.absolute < self.bound.absolute => *self = closer,
            Ok(_) | Err(_) => self.rounds = ROUNDS_MAX,
        }
        true
    }

    fn answer(&self, entry: usize, is_reached: bool) -> EntryAnswer {
        let kind = BoundKind::from(self.bound.kind);
        let end = match (is_reached, kind, self.end) {
            (true, _, _) => EntryEnd::Reached,
            (false, BoundKind::None, EntryEnd::Reached) => EntryEnd::Unknown,
            (false, _, EntryEnd::Reached) => EntryEnd::PrecisionLimit,
            (false, _, end) => end,
        };
        // The entry of a solve that came to its end is worth telling without a bound; others are not.
        let is_known = kind != BoundKind::None || self.end == EntryEnd::Reached;
        let selection = self.engine.selection();
        let solved = format!(
            "{} over the whole system, {} iterations",
            selection.method,
            self.engine.iteration()
        );
        let open = self.engine.undetermined().iter().filter(|part| part.may_move(entry));
        EntryAnswer {
            entry,
            value: is_known.then_some(self.x[entry]),
            kind,
            bound: self.bound.absolute,
            failure: 0.0,
            method: EntryMethod::Solve,
            reasons: std::iter::once(solved).chain(open.map(ToString::to_string)).collect(),
            touched_entries: 0,
            pushes: 0,
            walks: 0,
            end,
        }
    }
}

impl Budget<'_> {
    /// Counts work, also where it is more than was left.
    fn take(&mut self, entries: u64) {
        self.entries = self.entries.saturating_sub(entries);
    }

    /// Steps the engine until it or the budget ends.
    fn drive(&mut self, engine: &mut Engine) -> Result<EntryEnd, StopReason> {
        loop {
            let work = engine.next_step_work().nonzeros;
            match () {
                () if !self.patience.lasts() => return Ok(EntryEnd::OutOfTime),
                () if work > self.entries => return Ok(EntryEnd::OverBudget),
                () => self.take(work),
            }
            match engine.step() {
                Step::Finished(Outcome::Converged { .. }) => return Ok(EntryEnd::Reached),
                Step::Finished(Outcome::Stopped(StopReason::PrecisionLimit { .. })) => {
                    return Ok(EntryEnd::PrecisionLimit);
                }
                Step::Finished(Outcome::Stopped(reason)) => return Err(reason),
                Step::Prepared(_) | Step::Iterated(_) | Step::Switched(_) => {}
            }
        }
    }
}
