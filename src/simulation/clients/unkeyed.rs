//! Tracks updates sent without an idempotency key. They cannot be retried safely, so the sender may
//! never learn whether they were applied.
//!
//! Each one adds 1 to the next row of `b`, in round-robin order. Once all keyed updates are
//! applied, `A x − b`, for a `b` without the unkeyed updates, shows how many were applied in each
//! row.

use weir_policy::invariants::Invariant;
use weir_runtime::moment::Moment;
use weir_session::error::NodeError;
use weir_session::messages::UpdateVerdicts;
use weir_session::solve::UpdateVerdict;
use weir_solver::{Change, Update};

use crate::checks::findings::CheckFailure;
use crate::clients::acknowledgement::Acknowledgement;

/// Tracks the outcomes of the updates that a simulated client has sent to one session without an
/// idempotency key, to check that none is applied twice or wrongly lost.
#[derive(Debug)]
pub(crate) struct UnkeyedUpdates {
    /// Number of unknowns.
    order: usize,
    outcomes: Vec<Outcome>,
}

/// What the sender of an update without an idempotency key learned: that it was accepted (in which
/// epoch, and whether durably), that it was rejected, or nothing.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Outcome {
    Accepted(Acknowledgement),
    Unknown,
    Rejected,
}

impl UnkeyedUpdates {
    pub(crate) fn new(order: usize) -> Self {
        Self { order, outcomes: vec![] }
    }

    /// Returns the next update to send without an idempotency key, which adds 1 to one entry of
    /// `b`, cycling through the rows.
    pub(crate) fn next_update(&self) -> Update {
        let mut update = Update::default();
        update.edit_b(self.outcomes.len() % self.order, Change::Add(1.0), None);
        update
    }

    /// Records whether the update just sent without an idempotency key was accepted, was rejected
    /// or has an unknown outcome. `result` is `None` if there was no response.
    pub(crate) fn record(
        &mut self,
        result: Option<&Result<UpdateVerdicts, NodeError>>,
        sent_at: Moment,
    ) {
        self.outcomes.push(match result {
            Some(Ok(response)) if response.verdicts == [UpdateVerdict::OutcomeUnknown] => {
                Outcome::Unknown
            }
            Some(Ok(response)) => {
                Acknowledgement::new(response, sent_at).map_or(Outcome::Rejected, Outcome::Accepted)
            }
            None | Some(Err(NodeError::InDoubt)) => Outcome::Unknown,
            Some(Err(_)) => Outcome::Rejected,
        });
    }

    /// Returns the sum of the unkeyed updates that are applied in a solved state of `epoch`.
    /// `residual` is that state's `b − A x` for a `b` without any unkeyed updates.
    ///
    /// # Errors
    /// Returns a failure if the number applied in a row is inconsistent with the responses.
    pub(crate) fn applied_sum(&self, residual: &[f64], epoch: u64) -> Result<Update, CheckFailure> {
        let must_be_applied = |outcome: &&Outcome| match **outcome {
            Outcome::Accepted(acknowledgement) => acknowledgement.must_survive(epoch),
            Outcome::Unknown | Outcome::Rejected => false,
        };

        let mut sum = Update::default();
        for (row, value) in residual.iter().enumerate().take(self.outcomes.len()) {
            let sent = self.outcomes[row..].iter().step_by(self.order);
            let min = sent.clone().filter(must_be_applied).count() as i64;
            let max = sent.filter(|outcome| **outcome != Outcome::Rejected).count() as i64;
            let count = -value.round() as i64;
            if !(min..=max).contains(&count) {
                let invariant = if count > max {
                    Invariant::UpdatesApplyOnce
                } else {
                    Invariant::AcknowledgedUpdatesSurvive
                };
                let detail = format!(
                    "{count} unkeyed updates were applied in row {row}, expected {min} to {max}"
                );
                return Err((invariant, detail));
            }
            sum.edit_b(row, Change::Add(count as f64), None);
        }
        Ok(sum)
    }
}

#[cfg(test)]
mod tests {
    use weir_policy::durability::epoch_start;
    use weir_policy::ids::SystemVersion;

    use super::*;

    #[test]
    fn applied_count_must_match_outcome() {
        let check = |outcome, allowed: &[u8]| {
            let sent = UnkeyedUpdates { order: 1, outcomes: vec![outcome] };
            let found = (0..3).filter(|count| sent.applied_sum(&[-f64::from(*count)], 1).is_ok());
            assert_eq!(found.collect::<Vec<u8>>(), allowed, "{outcome:?}");
        };
        let accepted = |epoch, is_durable| {
            let version = SystemVersion(epoch_start(epoch) + 1);
            let sent_at = Moment::default();
            Outcome::Accepted(Acknowledgement { version, sent_at, is_durable })
        };
        check(Outcome::Rejected, &[0]);
        check(Outcome::Unknown, &[0, 1]);
        check(accepted(0, false), &[0, 1]);
        check(accepted(1, false), &[1]);
        check(accepted(0, true), &[1]);
    }
}
