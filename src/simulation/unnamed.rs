//! Counts updates without a name. Nobody may send one again, so its sender may never learn whether it counted.
//!
//! Each adds 1 to a row of `b`, row after row. When all other updates count, `A x − b` shows how often each did.

use weir_solver::{Change, Update};

use crate::policy::durability::{Persistence, life_of};
use crate::policy::invariants::Invariant;
use crate::session::messages::{CostVerdicts, CostsUnavailable};
use crate::session::solve::CostVerdict;
use crate::simulation::findings::Fault;

/// The unnamed updates that a client has sent to one session.
#[derive(Debug)]
pub struct UnnamedUpdates {
    /// n.
    order: usize,
    outcomes: Vec<Outcome>,
}

/// What the sender was told.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Outcome {
    Accepted { life: u64, is_kept: bool },
    Unknown,
    Refused,
}

impl UnnamedUpdates {
    pub fn new(order: usize) -> Self {
        Self { order, outcomes: vec![] }
    }

    /// The one to be sent next.
    pub fn next(&self) -> Update {
        let mut delta = Update::default();
        delta.edit_rhs(self.outcomes.len() % self.order, Change::Add(1.0), None);
        delta
    }

    /// Notes its answer, if it got one.
    pub fn note(&mut self, answer: Option<&Result<CostVerdicts, CostsUnavailable>>) {
        self.outcomes.push(match answer {
            Some(Ok(told)) => match told.verdicts[0] {
                CostVerdict::Accepted { system_version } => Outcome::Accepted {
                    life: life_of(system_version.0),
                    is_kept: told.standing == Some(Persistence::Durable),
                },
                CostVerdict::OutcomeUnknown => Outcome::Unknown,
                _ => Outcome::Refused,
            },
            None | Some(Err(CostsUnavailable::Unsettled)) => Outcome::Unknown,
            Some(Err(_)) => Outcome::Refused,
        });
    }

    /// The store has lost what nobody could write again: no update needs to count any more.
    pub fn excuse_losses(&mut self) {
        let sent = self.outcomes.iter_mut().filter(|outcome| **outcome != Outcome::Refused);
        sent.for_each(|outcome| *outcome = Outcome::Unknown);
    }

    /// The sum of those that count in a solved state of this `life`. `residual` is its `b − A x` without any of them.
    ///
    /// # Errors
    /// One of them counts more or less often than its answer allows.
    pub fn counted(&self, residual: &[f64], life: u64) -> Result<Update, Fault> {
        let must_count = |outcome: &&Outcome| match **outcome {
            Outcome::Accepted { life: accepted_in, is_kept } => is_kept || accepted_in == life,
            Outcome::Unknown | Outcome::Refused => false,
        };
        let mut sum = Update::default();
        for (row, left) in residual.iter().enumerate().take(self.outcomes.len()) {
            let sent = self.outcomes[row..].iter().step_by(self.order);
            let least = sent.clone().filter(must_count).count() as i64;
            let most = sent.filter(|outcome| **outcome != Outcome::Refused).count() as i64;
            let count = -left.round() as i64;
            if !(least..=most).contains(&count) {
                let invariant = match count > most {
                    true => Invariant::UpdatesCountOnce,
                    false => Invariant::AcknowledgedUpdatesCount,
                };
                let detail =
                    format!("{count} unnamed updates count in row {row}, {least} to {most} may");
                return Err((invariant, detail));
            }
            sum.edit_rhs(row, Change::Add(count as f64), None);
        }
        Ok(sum)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_update_may_count_as_often_as_its_answer_says() {
        let check = |outcome, allowed: &[u8]| {
            let sent = UnnamedUpdates { order: 1, outcomes: vec![outcome] };
            let found = (0..3).filter(|count| sent.counted(&[-f64::from(*count)], 1).is_ok());
            assert_eq!(found.collect::<Vec<u8>>(), allowed, "{outcome:?}");
        };
        check(Outcome::Refused, &[0]);
        check(Outcome::Unknown, &[0, 1]);
        check(Outcome::Accepted { life: 0, is_kept: false }, &[0, 1]);
        check(Outcome::Accepted { life: 1, is_kept: false }, &[1]);
        check(Outcome::Accepted { life: 0, is_kept: true }, &[1]);
    }
}
