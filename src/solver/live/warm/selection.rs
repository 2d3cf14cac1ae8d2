//! Method selection for a live system. The current method is the first candidate that suited the
//! matrix at its last analysis.
//!
//! When the matrix class changes, the matrix is reanalyzed, in the background if that is slow, and
//! later updates are replayed on the result. A method that relies on a lost property is unavailable
//! until the analysis completes. Any other method keeps running.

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

/// The memory of an analysis, excluding the matrix, in bytes per row and per entry.
const ANALYSIS_ROW_BYTES: u64 = 24;
const ANALYSIS_ENTRY_BYTES: u64 = 4;

/// A background job that analyzes a copy of the updated `A` to choose the solver methods that suit
/// it.
#[derive(Debug)]
pub(crate) struct AnalysisTask {
    snapshot: Snapshot,
    options: Box<Options>,
}

/// The matrix class and the candidate methods that an analysis found.
#[derive(Debug)]
pub(crate) struct AnalysisResult {
    class_tracker: ClassTracker,
    candidates: Result<Vec<Candidate>, MethodError>,
    work: Work,
}

impl AnalysisTask {
    /// Analyzes the snapshot in O(nnz). For an explicitly requested method, it may also search for
    /// a proof that the method is unsuitable.
    pub fn run(self) -> AnalysisResult {
        AnalysisResult::new(self.snapshot.rows(), &self.options)
    }

    /// Returns the version of the system that was copied for this matrix analysis.
    pub fn version(&self) -> u64 {
        self.snapshot.version()
    }

    /// Returns the predicted work of the matrix analysis: a fixed number of passes over `A`.
    pub fn work(&self) -> Work {
        analysis_work(self.snapshot.rows().values.len() as u64)
    }

    /// Returns the peak memory of the matrix analysis in bytes, including its copy of the system.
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

    pub fn memory_bytes(&self) -> u64 {
        size_of::<Self>() as u64
    }

    /// Returns the work that analyzing the matrix took, counted as a fixed number of passes over
    /// `A`.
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
    /// Returns whether the matrix, now of class `class`, must be reanalyzed before the next run.
    pub(super) fn needs_analysis(&self, class: MatrixClass, goal: WarmGoal) -> bool {
        class != self.class && self.run.is_none() && goal.pending != Some(SetupKind::Analysis)
    }

    /// Returns whether the current method must wait for the pending analysis, because the matrix
    /// has lost a property that it may rely on.
    pub(super) fn waits_for_analysis(&self, class: MatrixClass, goal: WarmGoal) -> bool {
        goal.pending == Some(SetupKind::Analysis) && class.lacks_properties_of(self.class)
    }

    /// Returns the predicted work of reanalyzing `A` to choose a solver method.
    pub(super) fn analysis_work(system: &LiveSystem) -> Work {
        analysis_work(system.matrix().nonzeros() as u64)
    }

    /// Returns whether `A` must be reanalyzed to choose a method, and that can run in the
    /// background within the memory limit.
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

    /// Copies the system into a task that reanalyzes `A` in the background to choose a solver
    /// method.
    pub fn detach_analysis(&self, system: &LiveSystem, version: u64) -> AnalysisTask {
        AnalysisTask {
            snapshot: system.snapshot(version),
            options: Box::new(self.choice.options.clone()),
        }
    }

    /// Installs the result of a background analysis. If it selects a different method, the current
    /// run ends.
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
            let description =
                "analysis discarded: the matrix changed too much while it ran".to_owned();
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
            // Later updates may have fixed the problem.
            Err(error) => format!("the matrix has changed since an analysis that found: {error}"),
        };
        (prepared(description, work), outcome)
    }

    /// Records that the background analysis of `A` will never complete, so that the next one runs
    /// in the foreground.
    pub fn on_analysis_lost(&mut self) {
        self.analyze_in_foreground = true;
    }

    /// Analyzes the current `A` in the foreground, and switches to the solver method that suits it
    /// best. O(nnz).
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
        format!("matrix reanalyzed; using `{}`", self.choice.candidate.method)
    }

    /// Adopts the candidates for a matrix of class `class`, and switches to the first unless it is
    /// already in use. `changed` is the number of entries changed since the analysis.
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

    /// Switches to the next candidate because the current method would be too expensive.
    pub(super) fn switch_to_cheaper(&mut self, reason: String) {
        let next = self.choice.candidates.pop_front();
        let next = next.expect("the last candidate has no work limit, so another one follows");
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
