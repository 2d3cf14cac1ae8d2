//! Questions about a state, its entries, its rows and its matrix: they wait until the solve can take them with all
//! changes that came before, go with its next quantum, and are answered when it is back.

use std::collections::VecDeque;

use tokio::sync::oneshot;

use crate::protocol::frame::EndReason;
use crate::session::effect::{Answered, Effect};
use crate::session::messages::{CostsUnavailable, QuestionUnavailable};
use crate::session::question::{Answer, Question, Sample};
use crate::session::solve::{QuantumReport, Solve, WorkerFailure};
use crate::session::state::State;
use crate::session::state::life::{Left, Life};

/// Questions that may wait for one session.
const WAITING_MAX: usize = 64;

/// The questions of one session that have no answer yet.
#[derive(Default)]
pub struct PendingQuestions {
    waiting: VecDeque<PendingQuestion>,
    /// Who asked what is out, in order.
    out: Vec<oneshot::Sender<Answered>>,
}

struct PendingQuestion {
    question: Question,
    /// Batches of changes that came before it.
    after: u64,
    asker: oneshot::Sender<Answered>,
}

impl PendingQuestions {
    pub fn is_empty(&self) -> bool {
        self.waiting.is_empty()
    }

    /// Takes out what goes with the next quantum, with which `batches` batches of changes have gone.
    pub fn take(&mut self, batches: u64) -> Vec<Question> {
        let mut taken = Vec::new();
        while self.waiting.front().is_some_and(|waiting| waiting.after <= batches) {
            let Some(PendingQuestion { question, asker, .. }) = self.waiting.pop_front() else {
                break;
            };
            // Who has gone by now needs no answer.
            if !asker.is_closed() {
                taken.push(question);
                self.out.push(asker);
            }
        }
        taken
    }

    /// Answers everybody that there will be no answer, and why.
    pub fn refuse_all(&mut self, refusal: CostsUnavailable, effects: &mut Vec<Effect>) {
        let waiting = self.waiting.drain(..).map(|waiting| waiting.asker);
        let askers = self.out.drain(..).chain(waiting);
        effects.extend(askers.map(|asker| Effect::AnswerQuestion(asker, Err(refusal.into()))));
    }
}

impl State {
    /// Answers those whose questions have come home. A session that is ending mends nothing any more.
    pub(super) fn settle_questions(&mut self, report: &mut QuantumReport, is_ending: bool) {
        let mut answers = std::mem::take(&mut report.answers).into_iter();
        for asker in std::mem::take(&mut self.questions.out) {
            let mut answer = answers.next();
            if let Some(Answer::Probes(state)) = &mut answer {
                state.is_being_corrected = !is_ending && self.note_faults(state);
            }
            // A quantum that was not begun any more answers nothing.
            let answer = answer.ok_or(CostsUnavailable::Ended.into());
            self.effects.push(Effect::AnswerQuestion(asker, answer));
        }
    }

    /// Whether an ended session has kept the system that its solution is of.
    fn can_be_checked(&self) -> bool {
        match &self.life {
            Life::Ended { left: Left::Solve(_), .. } => true,
            // A check, if it was kept.
            Life::Ended { left: Left::Away, .. } => !self.questions.out.is_empty(),
            _ => false,
        }
    }

    /// A solve that comes home to an ended session: with answers if it was sent for them, or with nothing
    /// that anybody still wants.
    pub(super) fn take_home_after_the_end(
        &mut self,
        returned: Result<(Box<Solve>, QuantumReport), WorkerFailure>,
    ) {
        let refusal = self.refusal_of_changes().unwrap_or(CostsUnavailable::Ended);
        self.log.refuse_all(refusal, &mut self.effects);
        match returned {
            Ok((solve, mut report)) if solve.is_retired() => {
                self.settle_questions(&mut report, true);
                self.leave(Left::Solve(solve));
                if !self.questions.is_empty() {
                    self.request_quantum();
                }
            }
            Ok(_) | Err(_) => {
                self.questions.refuse_all(refusal, &mut self.effects);
                self.leave(Left::Nothing);
                self.give_back();
            }
        }
    }

    fn leave(&mut self, solve: Left) {
        if let Life::Ended { left, .. } = &mut self.life {
            *left = solve;
        }
    }

    pub(super) fn take_question(&mut self, question: Question, asker: oneshot::Sender<Answered>) {
        self.questions.waiting.retain(|waiting| !waiting.asker.is_closed());
        if let Some(refusal) = self.refusal_of_question(&question) {
            return self.effects.push(Effect::AnswerQuestion(asker, Err(refusal)));
        }
        if !self.checks.is_out() {
            self.note_wanted();
        }
        let after = self.log.batches_arrived();
        self.questions.waiting.push_back(PendingQuestion { question, after, asker });
        self.request_quantum();
    }

    fn refusal_of_question(&self, question: &Question) -> Option<QuestionUnavailable> {
        let refusal = match (question, &self.life) {
            (Question::Entries(_), _) => self.refusal_of_changes(),
            (Question::Probes(_) | Question::Matrix, life) => match life {
                Life::Home(_) | Life::Away(_) | Life::Lost => None,
                Life::Ended { .. } if self.can_be_checked() => None,
                Life::Ended { reason: EndReason::Evicted | EndReason::Moved, .. } => {
                    Some(CostsUnavailable::Parked)
                }
                Life::Ending(_) | Life::Ended { .. } => Some(CostsUnavailable::Ended),
            },
        };
        if let Some(refusal) = refusal {
            return Some(refusal.into());
        }
        let unknowns = self.summary.unknowns;
        let is_beyond = |row: &u32| *row as usize >= unknowns;
        let is_out_of_range = match question {
            Question::Entries(asked) => asked.entries.iter().any(|entry| *entry >= unknowns),
            Question::Probes(Sample::Probes(probes)) => probes.iter().flatten().any(is_beyond),
            Question::Probes(Sample::All) | Question::Matrix => false,
        };
        if is_out_of_range {
            return Some(QuestionUnavailable::OutOfRange { unknowns });
        }
        let waiting = self.questions.waiting.len();
        (waiting >= WAITING_MAX).then_some(QuestionUnavailable::TooManyWaiting { waiting })
    }
}
