//! Periodic verification of a session's state: its schedule, its share of the session's work, and
//! its frames.
//!
//! With the default interval, checks wait for their time budget and run beside the solver. An
//! explicit interval has no budget, and the solver pauses for each check.
//!
//! The final state of a solve needs no periodic verification. All of its rows are checked in the
//! last quantum, which is stronger than any sample.

use std::time::Duration;

use rand::{Rng, RngExt};
use weir_policy::ids::ProbeId;
use weir_policy::verification::{
    CheckBudget, DEFAULT_INTERVAL, DEFAULT_PROBES, JITTER_RANGE, Schedule, can_afford_full_check,
};
use weir_protocol::status::{CheckSummary, VerificationStatus};
use weir_protocol::stream::frame::{FrameBody, LastVerification};
use weir_protocol::stream::options::StreamOptions;
use weir_protocol::verification::VerificationResult;
use weir_runtime::measurement::Measurement;

use crate::effect::Effect;
use crate::messages::{Challenge, Verification};
use crate::query::ProbeResult;
use crate::state::State;
use crate::state::certification::CertificationState;

/// The factor that leaves an explicit interval as it is.
const NO_JITTER: f64 = 1.0;

/// Decides when a session next checks its solution against sampled rows, and holds the time budget
/// for such checks and the last result.
pub(crate) struct VerificationState {
    /// After how many iterations the solution is next verified automatically; `None` if
    /// verification is disabled.
    schedule: Option<Schedule>,
    /// `None` if the interval is explicit.
    budget: Option<CheckBudget>,
    /// Number of states that a live session has published. Each counts as an iteration in the
    /// schedule, because most live work is not iterative.
    states: u64,
    /// Whether the session has requested a periodic check of its solution and is still waiting for
    /// the result.
    is_in_flight: bool,
    last: LastVerification,
    /// The ID reported for the check of the final solution against all rows at the end of a solve.
    final_probe_id: ProbeId,
    /// Unlike `last`, this includes the checks that clients request.
    status: VerificationStatus,
}

impl VerificationState {
    pub(crate) fn new(stream: &StreamOptions, mut rng: impl Rng) -> Self {
        let jitter = rng.random_range(JITTER_RANGE);
        let (schedule, budget) = match stream.verification_interval {
            Some(interval) => (Schedule::every(interval, NO_JITTER), None),
            None => (Schedule::every(DEFAULT_INTERVAL, jitter), Some(CheckBudget::default())),
        };
        Self {
            schedule: stream.verification_enabled.then_some(schedule),
            budget,
            states: 0,
            is_in_flight: false,
            last: LastVerification::default(),
            final_probe_id: ProbeId(rng.next_u64()),
            status: VerificationStatus {
                enabled: stream.verification_enabled,
                ..Default::default()
            },
        }
    }

    /// Returns the last verification result, with `verified` cleared unless the current state meets
    /// its tolerance (`is_settled`).
    pub(crate) fn last(&self, is_settled: bool) -> LastVerification {
        LastVerification {
            verified: self.last.verified.map(|verified| verified && is_settled),
            ..self.last
        }
    }

    /// Counts an iterate that a live session published as one iteration toward its next automatic
    /// verification.
    pub(crate) fn count_state(&mut self) {
        self.states += 1;
    }

    pub(crate) fn count_drift(&mut self) {
        self.status.drift_detections += 1;
    }

    /// Counts the corrections among the frames `bodies`.
    pub(crate) fn count_corrections(&mut self, bodies: &[FrameBody]) {
        let corrections = bodies.iter().filter(|body| matches!(body, FrameBody::Correction(_)));
        self.status.corrections += corrections.count() as u64;
    }

    /// Returns whether a periodic verification is in flight.
    pub(crate) fn is_in_flight(&self) -> bool {
        self.is_in_flight
    }

    /// Returns whether the solver waits for the result of a verification.
    pub(crate) fn is_awaited(&self) -> bool {
        self.is_in_flight && self.budget.is_none()
    }

    /// Returns the iteration at which a solver that has run `iterations` must pause for a check.
    pub(crate) fn pause_iteration(&self, iterations: u64) -> Option<u64> {
        let schedule = self.schedule.filter(|_| self.budget.is_none())?;
        if self.is_in_flight {
            return Some(iterations);
        }
        // A check that could not be run remains due, and must not stop the solve.
        Some(schedule.due_iteration().saturating_sub(self.states).max(iterations + 1))
    }

    fn is_due(&self, iteration: u64) -> bool {
        let counted_iteration = iteration + self.states;
        let is_due = self.schedule.is_some_and(|schedule| schedule.is_due(counted_iteration));
        is_due && !self.is_in_flight && self.budget.is_none_or(|budget| budget.allows_check())
    }

    fn record(&mut self, probe: &ProbeResult) {
        let verified = probe.verdict.verified;
        if let Some(schedule) = &mut self.schedule {
            schedule.record_check(probe.iteration + self.states, verified);
        }
        self.last = LastVerification {
            verified: Some(verified),
            score: Some(probe.verdict.score),
            checked_version: Some(probe.system_version),
            checked_iteration: Some(probe.iteration),
        };
    }
}

impl State {
    pub(super) fn verification_status(&self) -> VerificationStatus {
        let certified_version =
            self.certification.as_ref().and_then(CertificationState::certified_version);
        VerificationStatus { certified_version, ..self.verification.status }
    }

    /// Adds an automatic or requested check to the session's status.
    pub(super) fn count_check(&mut self, probe: &ProbeResult) {
        // A client can also request a check after the session has ended.
        let timestamp = self.clock.wall_time(self.now);
        let verdict = &probe.verdict;
        let status = &mut self.verification.status;
        status.checks += 1;
        status.failed_checks += u64::from(verdict.faults.first_row.is_some());
        status.last_check = Some(CheckSummary {
            timestamp,
            checked_version: probe.system_version,
            verified: verdict.verified,
            verification_score: verdict.score,
            rows_probed: verdict.rows,
            faults: verdict.faults,
        });
    }

    /// Adds `work_time` to the verification budget and starts a verification if one is due.
    pub(super) fn verify_if_due(&mut self, work_time: Duration) {
        if let Some(budget) = &mut self.verification.budget {
            budget.record_work(work_time);
        }
        if self.verification.is_due(self.progress.iteration) {
            self.verify(Challenge::Random { probes: DEFAULT_PROBES });
        }
    }

    /// Verifies an idle live session on each heartbeat, because memory corruption affects idle
    /// sessions too. Checks every row if that takes a small fraction of the heartbeat interval.
    pub(super) fn verify_while_idle(&mut self) {
        let is_enabled = self.verification.schedule.is_some() && !self.verification.is_in_flight;
        if is_enabled && self.is_quiescent() {
            let challenge =
                if can_afford_full_check(self.summary.nonzeros, self.limits.heartbeat_interval) {
                    Challenge::Exhaustive
                } else {
                    Challenge::Random { probes: DEFAULT_PROBES }
                };
            self.verify(challenge);
        }
    }

    fn verify(&mut self, challenge: Challenge) {
        self.verification.is_in_flight = true;
        self.effects.push(Effect::Verify(challenge));
    }

    /// Records and publishes a verification result. If there is none, because the session is ending
    /// or overloaded, the verification remains due.
    pub(super) fn on_verified(&mut self, verification: Option<Verification>) {
        let was_awaited = self.verification.is_awaited();
        self.verification.is_in_flight = false;
        if self.has_ended() {
            return;
        }

        if let Some(verification) = verification {
            self.publish_verification(verification);
        }
        if was_awaited {
            self.advance();
        }
    }

    fn publish_verification(&mut self, verification: Verification) {
        if let Some(budget) = &mut self.verification.budget {
            budget.record_check(verification.probe.elapsed);
        }
        self.verification.record(&verification.probe);
        let result = VerificationResult::from(verification);
        self.publish(vec![FrameBody::VerificationResult(Box::new(result))]);
    }

    /// Builds the frame for the exhaustive verification of a solve's final state.
    pub(super) fn verification_frame(&mut self, probe: ProbeResult) -> FrameBody {
        self.verification.record(&probe);
        self.count_check(&probe);
        self.measure(Measurement::Verification {
            outcome: probe.outcome(),
            elapsed: probe.elapsed,
        });
        let verification = Verification {
            probe_id: self.verification.final_probe_id,
            probe,
            is_exhaustive: true,
            escalated: false,
        };
        FrameBody::VerificationResult(Box::new(verification.into()))
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use weir_policy::ids::NodeId;
    use weir_runtime::entropy::Entropy;

    use super::*;

    #[test]
    fn verification_schedule_is_jittered_across_sessions() {
        let entropy = Entropy::seeded(5, NodeId(0));
        let mut due = BTreeMap::<u64, usize>::new();
        for session in 0..1_000 {
            let rng = entropy.stream(&format!("checks of {session}"));
            let mut checks = VerificationState::new(&StreamOptions::default(), rng);
            checks.budget.as_mut().unwrap().record_work(Duration::from_secs(1));
            let first = (0..).find(|&iteration| checks.is_due(iteration));
            *due.entry(first.expect("a verification eventually becomes due")).or_default() += 1;
        }
        // Uniform over 40 iterations gives 25 each; allow five standard deviations.
        assert!(due.keys().all(|first| (80..=120).contains(first)), "{due:?}");
        assert!(due.values().all(|count| *count <= 50), "{due:?}");
    }
}
