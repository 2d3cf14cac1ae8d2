//! Which method is in force: the first that suits the matrix as it was last analysed. When the matrix has
//! lost what the choice relies on it is analysed anew, on a snapshot in the background where that takes
//! long; what changes meanwhile is followed.
//!
//! A method that relied on what is lost is not offered until the analysis is home. A method that lost nothing goes on.

use super::{WarmGoal, WarmMethod};
use crate::analysis::Analysis;
use crate::live::report::{SetupKind, StrategyError, WorkEnd, WorkReport};
use crate::live::system::LiveSystem;
use crate::live::system::change_log::ChangeLog;
use crate::live::warm::matrix_class::{ClassTracker, MatrixClass};
use crate::live::warm::run::RunOutcome;
use crate::live::warm::staleness::Staleness;
use crate::method::hybrid::{self, Candidate};
use crate::method::snapshot::Snapshot;
use crate::sparse::system::Rows;
use crate::types::options::Options;
use crate::types::outcome::{MethodError, Preparation, Work};

/// Bytes that it takes beside the matrix, for each row and entry.
const ANALYSIS_ROW_BYTES: u64 = 24;
const ANALYSIS_ENTRY_BYTES: u64 = 4;

/// A look at a matrix, to be taken apart from its engine.
#[derive(Debug)]
pub(crate) struct AnalysisTask {
    snapshot: Snapshot,
    options: Box<Options>,
}

/// What a look at a matrix has found.
#[derive(Debug)]
pub(crate) struct AnalysisResult {
    class_tracker: ClassTracker,
    candidates: Result<Vec<Candidate>, MethodError>,
    work: Work,
}

impl AnalysisTask {
    /// Reads the matrix, O(nnz), and where a method was asked for by name may search for a proof that
    /// it does not suit.
    pub fn run(self) -> AnalysisResult {
        AnalysisResult::new(self.snapshot.rows(), &self.options)
    }

    /// Of the snapshot.
    pub fn version(&self) -> u64 {
        self.snapshot.version()
    }

    /// What it is foreseen to take.
    pub fn work(&self) -> Work {
        analysis_work(self.snapshot.rows().values.len() as u64)
    }

    /// Bytes held at the peak, snapshot included.
    pub fn peak_bytes(&self) -> u64 {
        let rows = self.snapshot.rows();
        self.snapshot.memory_bytes() + analysis_bytes(rows.count(), rows.values.len())
    }
}

impl AnalysisResult {
    fn new(rows: Rows, options: &Options) -> Self {
        let analysis = Analysis::from_rows(rows);
        Self {
            class_tracker: ClassTracker::new(&analysis),
            candidates: hybrid::candidates(&analysis, rows, options),
            work: analysis_work(rows.values.len() as u64),
        }
    }

    /// Bytes held: what is remembered of pairs of entries.
    pub fn memory_bytes(&self) -> u64 {
        size_of::<Self>() as u64
    }

    /// What it took.
    pub fn work(&self) -> Work {
        self.work
    }
}

fn analysis_work(nonzeros: u64) -> Work {
    let nonzeros = Analysis::PASSES * nonzeros;
    Work { nonzeros, flops: nonzeros }
}

fn analysis_bytes(order: usize, nonzeros: usize) -> u64 {
    ANALYSIS_ROW_BYTES * order as u64 + ANALYSIS_ENTRY_BYTES * nonzeros as u64
}

impl WarmMethod {
    /// Whether the matrix, of class `class` now, is to be analysed before the next run.
    pub(super) fn needs_analysis(&self, class: MatrixClass, goal: WarmGoal) -> bool {
        class != self.class && self.run.is_none() && goal.pending != Some(SetupKind::Analysis)
    }

    /// Whether no method is known that may work on the matrix before an analysis comes home.
    pub(super) fn waits_for_analysis(&self, class: MatrixClass, goal: WarmGoal) -> bool {
        goal.pending == Some(SetupKind::Analysis) && class.lacks_properties_of(self.class)
    }

    /// What an analysis is foreseen to take.
    pub(super) fn analysis_work(system: &LiveSystem) -> Work {
        analysis_work(system.matrix().nonzeros() as u64)
    }

    /// Whether an analysis is wanted, and may be made apart.
    pub fn can_detach_analysis(
        &self,
        system: &LiveSystem,
        class: MatrixClass,
        goal: WarmGoal,
    ) -> bool {
        let (order, nonzeros) = (system.order(), system.matrix().nonzeros());
        let bytes = system.snapshot_bytes() + analysis_bytes(order, nonzeros);
        self.needs_analysis(class, goal)
            && !self.analyze_in_foreground
            && self.method.memory_bytes().saturating_add(bytes)
                <= self.choice.options.max_memory_bytes
    }

    /// That analysis, on a snapshot.
    pub fn detach_analysis(&self, system: &LiveSystem, version: u64) -> AnalysisTask {
        AnalysisTask {
            snapshot: system.snapshot(version),
            options: Box::new(self.choice.options.clone()),
        }
    }

    /// Takes over what an analysis in the background has found; where another method is next, a run of
    /// the one in force ends.
    pub fn install_analysis(
        &mut self,
        system: &mut LiveSystem,
        class_tracker: &mut ClassTracker,
        goal: WarmGoal,
        output: AnalysisResult,
        change_log: &ChangeLog,
    ) -> (WorkReport, Option<RunOutcome>) {
        let mut work = output.work;
        let Some(changes) = change_log.changes(system.matrix()) else {
            self.analyze_in_foreground = true;
            let description = "more has changed meanwhile than an analysis takes in".to_owned();
            return (prepared(description, work), None);
        };
        let class = output.class_tracker.class();
        class_tracker.merge_analysis(output.class_tracker, system.matrix(), &changes);
        let found = output.candidates.as_ref();
        let switches_method = found.is_ok_and(|next| !is_same(&next[0], &self.choice.candidate));
        let ends_run = switches_method && self.run.is_some();
        let outcome = ends_run.then(|| self.end_run(system, goal, &mut work));
        let adopted = self.adopt(class, output.candidates, changes.len() as u64);
        let description = match adopted {
            Ok(()) => self.analysis_description(),
            Err(error) if changes.is_empty() => {
                self.stop = Some(error.clone());
                return (WorkReport { work, end: WorkEnd::Failed(error) }, outcome);
            }
            // It may have been mended meanwhile.
            Err(error) => format!("the matrix was analysed, and has changed since: {error}"),
        };
        (prepared(description, work), outcome)
    }

    /// An analysis will not come home.
    pub fn on_analysis_lost(&mut self) {
        self.analyze_in_foreground = true;
    }

    /// Analyses the matrix here and now. O(nnz).
    pub(super) fn reanalyze(
        &mut self,
        system: &LiveSystem,
        class_tracker: &mut ClassTracker,
        work: &mut Work,
    ) -> WorkEnd {
        let output = AnalysisResult::new(system.matrix().stored_rows(), &self.choice.options);
        *work += output.work;
        let class = output.class_tracker.class();
        class_tracker.merge_analysis(output.class_tracker, system.matrix(), &[]);
        self.analyze_in_foreground = false;
        match self.adopt(class, output.candidates, 0) {
            Ok(()) => {
                let (description, work) = (self.analysis_description(), *work);
                WorkEnd::Prepared(Preparation { description, work })
            }
            Err(error) => {
                self.stop = Some(error.clone());
                WorkEnd::Failed(error)
            }
        }
    }

    fn analysis_description(&self) -> String {
        format!("the matrix was analysed anew: {}", self.choice.candidate.method)
    }

    /// Takes the first of the methods that suit a matrix of class `class`, unless it is in force already;
    /// so many entries have changed since.
    fn adopt(
        &mut self,
        class: MatrixClass,
        found: Result<Vec<Candidate>, MethodError>,
        changed: u64,
    ) -> Result<(), StrategyError> {
        self.class = class;
        self.changed_since_analysis = changed;
        self.choice.candidates =
            found.inspect_err(|_| self.class = MatrixClass::UNSUITABLE)?.into();
        let next = self.choice.candidates.pop_front().expect("there is always a candidate");
        if !is_same(&next, &self.choice.candidate) {
            self.switch_to(next);
        }
        Ok(())
    }

    pub(super) fn switch_to(&mut self, next: Candidate) {
        self.partial_setup = None;
        self.generation += 1;
        self.staleness = Staleness::new(&next);
        self.choice.selection.reasons.clear();
        self.choice.switch_to(next);
        self.method = self.choice.new_method();
    }

    /// The method in force would take too long.
    pub(super) fn switch_to_cheaper(&mut self, reason: String) {
        let next = self.choice.candidates.pop_front();
        let next = next.expect("the last candidate has no limit of operations");
        self.switch_to(next);
        self.choice.selection.reasons.push(reason);
    }
}

fn is_same(a: &Candidate, b: &Candidate) -> bool {
    (a.method, a.preconditioner, a.symmetry_class) == (b.method, b.preconditioner, b.symmetry_class)
}

fn prepared(description: String, work: Work) -> WorkReport {
    WorkReport { work, end: WorkEnd::Prepared(Preparation { description, work }) }
}
