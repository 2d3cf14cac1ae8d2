//! Which method is in force: the first that suits the matrix as it was last analysed. When the matrix has
//! lost what the choice relies on it is analysed anew, on a snapshot in the background where that takes
//! long; what changes meanwhile is followed.
//!
//! A method that relied on what is lost is not offered until the analysis is home. A method that lost nothing goes on.

use super::{Aim, Iteration};
use crate::analysis::Analysis;
use crate::live::report::{LiveEnd, LiveStop, LiveWork, SetUpKind};
use crate::live::system::LiveSystem;
use crate::live::system::since::Since;
use crate::live::warm::iteration_run::RunEnd;
use crate::live::warm::standing::{Class, Standing};
use crate::live::warm::wear::Wear;
use crate::method::hybrid::{self, Candidate};
use crate::method::snapshot::Snapshot;
use crate::sparse::system::Rows;
use crate::types::options::Options;
use crate::types::outcome::{Preparation, Refusal, Work};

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
pub(crate) struct AnalysisParts {
    standing: Standing,
    candidates: Result<Vec<Candidate>, Refusal>,
    work: Work,
}

impl AnalysisTask {
    /// Reads the matrix, O(nnz), and where a method was asked for by name may search for a proof that
    /// it does not suit.
    pub fn run(self) -> AnalysisParts {
        AnalysisParts::of(self.snapshot.rows(), &self.options)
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

impl AnalysisParts {
    fn of(rows: Rows, options: &Options) -> Self {
        let analysis = Analysis::of_rows(rows);
        Self {
            standing: Standing::of(&analysis),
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

impl Iteration {
    /// Whether the matrix, of class `class` now, is to be analysed before the next run.
    pub(super) fn wants_analysis(&self, class: Class, aim: Aim) -> bool {
        class != self.class && self.run.is_none() && aim.pending != Some(SetUpKind::Analysis)
    }

    /// Whether no method is known that may work on the matrix before an analysis comes home.
    pub(super) fn waits_for_analysis(&self, class: Class, aim: Aim) -> bool {
        aim.pending == Some(SetUpKind::Analysis) && class.lacks_what(self.class)
    }

    /// What an analysis is foreseen to take.
    pub(super) fn analysis_work(live: &LiveSystem) -> Work {
        analysis_work(live.matrix().nonzeros() as u64)
    }

    /// Whether an analysis is wanted, and may be made apart.
    pub fn can_analyse_apart(&self, live: &LiveSystem, class: Class, aim: Aim) -> bool {
        let (order, nonzeros) = (live.order(), live.matrix().nonzeros());
        let bytes = live.snapshot_bytes() + analysis_bytes(order, nonzeros);
        self.wants_analysis(class, aim)
            && !self.analyses_here
            && self.method.memory_bytes().saturating_add(bytes)
                <= self.choice.options.max_memory_bytes
    }

    /// That analysis, on a snapshot.
    pub fn detach_analysis(&self, live: &LiveSystem, version: u64) -> AnalysisTask {
        AnalysisTask {
            snapshot: live.snapshot(version),
            options: Box::new(self.choice.options.clone()),
        }
    }

    /// Takes over what an analysis in the background has found; where another method is next, a run of
    /// the one in force ends.
    pub fn take_over_analysis(
        &mut self,
        live: &mut LiveSystem,
        standing: &mut Standing,
        aim: Aim,
        parts: AnalysisParts,
        since: &Since,
    ) -> (LiveWork, Option<RunEnd>) {
        let mut work = parts.work;
        let Some(changes) = since.changes(live.matrix()) else {
            self.analyses_here = true;
            let description = "more has changed meanwhile than an analysis takes in".to_owned();
            return (prepared(description, work), None);
        };
        let class = parts.standing.class();
        standing.analysed(parts.standing, live.matrix(), &changes);
        let found = parts.candidates.as_ref();
        let gives_way = found.is_ok_and(|next| !is_same(&next[0], &self.choice.candidate));
        let ends = gives_way && self.run.is_some();
        let run_end = ends.then(|| self.end_run(live, aim, &mut work));
        let adopted = self.adopt(class, parts.candidates, changes.len() as u64);
        let description = match adopted {
            Ok(()) => self.analysed(),
            Err(stop) if changes.is_empty() => {
                self.stop = Some(stop.clone());
                return (LiveWork { work, end: LiveEnd::Failed(stop) }, run_end);
            }
            // It may have been mended meanwhile.
            Err(stop) => format!("the matrix was analysed, and has changed since: {stop}"),
        };
        (prepared(description, work), run_end)
    }

    /// An analysis will not come home.
    pub fn lost_analysis(&mut self) {
        self.analyses_here = true;
    }

    /// Analyses the matrix here and now. O(nnz).
    pub(super) fn choose_anew(
        &mut self,
        live: &LiveSystem,
        standing: &mut Standing,
        work: &mut Work,
    ) -> LiveEnd {
        let parts = AnalysisParts::of(live.matrix().stored_rows(), &self.choice.options);
        *work += parts.work;
        let class = parts.standing.class();
        standing.analysed(parts.standing, live.matrix(), &[]);
        self.analyses_here = false;
        match self.adopt(class, parts.candidates, 0) {
            Ok(()) => {
                let (description, work) = (self.analysed(), *work);
                LiveEnd::Prepared(Preparation { description, work })
            }
            Err(stop) => {
                self.stop = Some(stop.clone());
                LiveEnd::Failed(stop)
            }
        }
    }

    fn analysed(&self) -> String {
        format!("the matrix was analysed anew: {}", self.choice.candidate.method)
    }

    /// Takes the first of the methods that suit a matrix of class `class`, unless it is in force already;
    /// so many entries have changed since.
    fn adopt(
        &mut self,
        class: Class,
        found: Result<Vec<Candidate>, Refusal>,
        changed: u64,
    ) -> Result<(), LiveStop> {
        self.class = class;
        self.changed_since_analysis = changed;
        self.choice.candidates = found.inspect_err(|_| self.class = Class::UNSUITED)?.into();
        let next = self.choice.candidates.pop_front().expect("there is always a candidate");
        if !is_same(&next, &self.choice.candidate) {
            self.take(next);
        }
        Ok(())
    }

    pub(super) fn take(&mut self, next: Candidate) {
        self.begun = None;
        self.generation += 1;
        self.wear = Wear::unknown(&next);
        self.choice.selection.reasons.clear();
        self.choice.take(next);
        self.method = self.choice.method();
    }

    /// The method in force would take too long.
    pub(super) fn take_cheaper(&mut self, why: String) {
        let next = self.choice.candidates.pop_front();
        let next = next.expect("the last candidate has no limit of operations");
        self.take(next);
        self.choice.selection.reasons.push(why);
    }
}

fn is_same(one: &Candidate, other: &Candidate) -> bool {
    (one.method, one.preconditioner, one.shape) == (other.method, other.preconditioner, other.shape)
}

fn prepared(description: String, work: Work) -> LiveWork {
    LiveWork { work, end: LiveEnd::Prepared(Preparation { description, work }) }
}
