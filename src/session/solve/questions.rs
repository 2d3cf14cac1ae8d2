//! Answers to questions about single entries, rows and the matrix, given where the solve is.
//!
//! A solve that is not live keeps no residual of single rows. So a check of it tells only how large the residuals are,
//! and whether rows were altered.

use weir_solver::CancelToken;
use weir_solver::advanced::entries::Patience;
use weir_solver::advanced::{Probed, SolverExt, Work};

use crate::policy::scheduling::{self, Lane};
use crate::policy::verification::{Claim, Verdict};
use crate::runtime::stopwatch::Stopwatch;
use crate::session::question::{
    Answer, EntriesQuestion, EntriesState, MatrixState, ProbedState, Question, Sample,
};
use crate::session::solve::Solve;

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
        let inquiry =
            if entries == 0 { Work::default() } else { self.solver.inquiry_work(entries) };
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

    /// Returns n and the number of stored entries of `A`.
    fn size(&self) -> (usize, usize) {
        (self.solver.order(), self.solver.nonzeros())
    }

    pub(super) fn copy_work(&self) -> u64 {
        (self.solver.order() + self.solver.nonzeros()) as u64
    }

    fn copy_matrix(&self, stopwatch: &mut Stopwatch) -> MatrixState {
        let matrix = self.solver.matrix();
        stopwatch.lap(Work { nonzeros: self.copy_work(), flops: 0 });
        MatrixState { system_version: self.system_version(), matrix }
    }

    /// Looks at rows and judges the state by them.
    pub(super) fn probe(&mut self, sample: &Sample, stopwatch: &mut Stopwatch) -> ProbedState {
        let started = stopwatch.elapsed();
        let (system_version, iteration) = (self.system_version(), self.solver.iteration());
        let claim = Claim {
            order: self.size().0,
            residual_threshold: self.solver.residual_threshold(),
            tolerance: self.solver.options().tolerance,
            x_max: self.solver.x_max(),
            is_settled: self.solver.is_settled(),
        };
        let verdict = judge(&claim, sample, self.solver.probe());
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
        self.become_live();
        let EntriesQuestion { entries, options } = question;
        let started = stopwatch.elapsed();
        let (unknowns, nonzeros) = self.size();
        let (system_version, converged) = (self.system_version(), self.solver.is_settled());
        let deadline = started.saturating_add(options.time_budget);
        let is_patient = || stopwatch.running() < deadline && !unwanted.is_cancelled();
        let mut inquiry = self
            .solver
            .inquire(options.inquiry, Patience(&is_patient))
            .expect("the solver is live");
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
