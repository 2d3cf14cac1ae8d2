//! Answers to questions about single entries, rows and the matrix, given where the solve is.
//!
//! A solve that is not live keeps no residual of single rows. So a check of it tells only how large the residuals are,
//! and whether rows were altered.

use weir_solver::CancelToken;
use weir_solver::advanced::entries::Patience;
use weir_solver::advanced::{Probed, Work};

use crate::ids::SystemVersion;
use crate::policy::scheduling::{self, Lane};
use crate::policy::verification::{Claim, Verdict};
use crate::runtime::stopwatch::Stopwatch;
use crate::session::question::{
    Answer, EntriesQuestion, EntriesState, MatrixState, ProbedState, Question, Sample,
};
use crate::session::solve::{Keeper, Solve};

impl Solve {
    /// The queue for a quantum that has these questions to answer.
    pub fn lane_of(&self, questions: &[Question]) -> Lane {
        let entries = questions.iter().map(|question| match question {
            Question::Entries(asked) => asked.entries.len(),
            Question::Probes(_) | Question::Matrix => 0,
        });
        let entries: usize = entries.sum();
        let read = questions.iter().map(|question| match question {
            Question::Entries(_) => 0,
            Question::Probes(Sample::All) => look_work(self.size().0, self.size()),
            Question::Probes(Sample::Probes(probes)) => {
                look_work(probes.iter().map(Vec::len).sum(), self.size())
            }
            Question::Matrix => self.copy_work(),
        });
        let nonzeros = read.sum();
        let inquiry = match self.solver.get() {
            _ if entries == 0 => Work::default(),
            Keeper::Live(live) => live.engine().inquiry_work(entries),
            // It is handed over first.
            Keeper::Solving(engine) => {
                Work { nonzeros: 4 * engine.system().nonzeros() as u64, flops: 0 }
            }
        };
        scheduling::lane(inquiry + Work { nonzeros, flops: 2 * nonzeros })
    }

    /// Answers one question after the other. A solve that has not converged yet is handed over for its
    /// entries, as for a change.
    pub(super) fn answer_all(
        &mut self,
        questions: Vec<Question>,
        stopwatch: &mut Stopwatch,
        unwanted: &CancelToken,
    ) -> Vec<Answer> {
        let answer = |question| match question {
            Question::Entries(asked) => Answer::Entries(self.answer(&asked, stopwatch, unwanted)),
            Question::Probes(sample) => Answer::Probes(self.probe(&sample, stopwatch)),
            Question::Matrix => Answer::Matrix(self.copy_matrix(stopwatch)),
        };
        questions.into_iter().map(answer).collect()
    }

    fn copy_work(&self) -> u64 {
        let (order, nonzeros) = self.size();
        (order + nonzeros) as u64
    }

    fn copy_matrix(&self, stopwatch: &mut Stopwatch) -> MatrixState {
        let matrix = match self.solver.get() {
            Keeper::Solving(engine) => engine.system().matrix().clone(),
            Keeper::Live(live) => live.engine().live().matrix().to_matrix(),
        };
        stopwatch.lap(Work { nonzeros: self.copy_work(), flops: 0 });
        MatrixState { system_version: self.system_version(), matrix }
    }

    /// Looks at rows and judges the state by them.
    pub(super) fn probe(&mut self, sample: &Sample, stopwatch: &mut Stopwatch) -> ProbedState {
        let started = stopwatch.elapsed();
        let (system_version, iteration) = (self.system_version(), self.iteration());
        let claim = Claim {
            order: self.size().0,
            residual_threshold: self.residual_threshold(),
            tolerance: self.options().tolerance,
            x_max: self.x_max(),
            is_settled: self.is_converged(),
        };
        let verdict = match self.solver.get_mut() {
            Keeper::Solving(engine) => judge(&claim, sample, engine.probe()),
            Keeper::Live(live) => {
                let live = live.engine().live();
                judge(&claim, sample, |row| live.probe(row))
            }
        };
        let nonzeros = look_work(verdict.rows, self.size());
        stopwatch.lap(Work { nonzeros, flops: 2 * nonzeros });
        let took = stopwatch.elapsed().saturating_sub(started);
        let is_being_corrected = false;
        ProbedState { system_version, iteration, claim, verdict, is_being_corrected, took }
    }

    fn answer(
        &mut self,
        question: &EntriesQuestion,
        stopwatch: &mut Stopwatch,
        unwanted: &CancelToken,
    ) -> EntriesState {
        let live = self.become_live();
        let EntriesQuestion { entries, options } = question;
        let started = stopwatch.elapsed();
        let engine = live.engine_mut();
        let (unknowns, nonzeros) = (engine.order(), engine.nonzeros());
        let (system_version, converged) = (SystemVersion(engine.version()), engine.is_settled());
        let deadline = started.saturating_add(options.time_budget);
        let is_patient = || stopwatch.running() < deadline && !unwanted.is_cancelled();
        let mut inquiry = engine.inquire(options.inquiry, Patience(&is_patient));
        let mut answers = Vec::with_capacity(entries.len());
        let mut lap = stopwatch.running();
        for (at, &entry) in entries.iter().enumerate() {
            // Those beyond the last row were refused before.
            let Some(answer) = inquiry.answer(entry, entries.len() - at) else { continue };
            let now = stopwatch.running();
            answers.push((answer, now.saturating_sub(std::mem::replace(&mut lap, now))));
        }
        let touched_entries = inquiry.touched_entries();
        stopwatch.lap(Work { nonzeros: touched_entries, flops: 2 * touched_entries });
        EntriesState {
            system_version,
            unknowns,
            nonzeros,
            converged,
            entries: answers,
            touched_entries,
            took: stopwatch.elapsed().saturating_sub(started),
        }
    }
}

fn judge(claim: &Claim, sample: &Sample, look: impl Fn(usize) -> Probed) -> Verdict {
    match sample {
        Sample::All => Verdict::of_rows(claim, (0..claim.order).map(look)),
        Sample::Probes(probes) => Verdict::of(claim, probes, look),
    }
}

/// Entries that a look at so many rows of a matrix of this order and so many entries reads, each for its
/// product and for its digest.
fn look_work(rows: usize, (order, nonzeros): (usize, usize)) -> u64 {
    2 * (rows * (1 + nonzeros / order.max(1))) as u64
}
