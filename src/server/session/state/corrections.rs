//! Drift handling: sends residuals to the drift detector, schedules a correction for the next
//! quantum, and publishes the result.

use std::time::Duration;

use weir_policy::correction::{Cause, Corrector, Drift, DriftKind};
use weir_policy::residuals::Observation;
use weir_protocol::stream::frame::{
    CorrectionApplied, CorrectionCause, CorrectionEffect, FrameBody,
};
use weir_runtime::event::Event;
use weir_solver::advanced::{Correction, CorrectionReport, MethodSwitch, SolverExt, StopReason};

use crate::effect::{Effect, ResidualSamples};
use crate::query::ProbeResult;
use crate::solve::{QuantumReport, Report, Solve};
use crate::state::State;

/// Tracks the drift (a rising or wrong residual, or corrupted rows) detected in one session until a
/// correction has been chosen and applied.
#[derive(Default)]
pub(crate) struct Corrections {
    corrector: Corrector,
    /// A detected residual drift or row corruption for which no correction has been chosen yet.
    pending: Option<Drift>,
    /// The residual drift or row corruption that a worker is correcting now, retained to report it
    /// as the correction's cause.
    in_flight: Option<Drift>,
    /// Whether the method was switched or a correction was applied since residuals were last sent
    /// to the drift detector, which makes the earlier ones irrelevant.
    is_new_run: bool,
}

impl Corrections {
    pub(crate) fn is_due(&self) -> bool {
        self.pending.is_some()
    }

    /// Resets the escalation of corrections once the state meets its tolerance.
    pub(crate) fn on_settled(&mut self) {
        self.corrector.reset_escalation();
    }

    /// Starts a new series of residual samples after a method switch or a correction, and discards
    /// pending drift inferred from the old residuals.
    fn begin_run(&mut self) {
        self.is_new_run = true;
        self.pending.take_if(|pending| matches!(pending.kind, DriftKind::Trend | DriftKind::Gap));
    }

    /// Takes the detected drift and returns the correction, such as a restart, to apply in the
    /// solver's next time slice. `None` if there is no drift, or corrections are disabled or
    /// rate-limited.
    pub(crate) fn take(&mut self, solve: &Solve, now: Duration) -> Option<Correction> {
        let drift = self.pending.take()?;
        let is_allowed = solve.solver().options().auto_correction && !solve.is_retired();
        let correction = if is_allowed {
            self.corrector.decide(drift, solve.solver().state().corrections, now)
        } else {
            None
        };
        self.in_flight = correction.and(Some(drift));
        correction
    }
}

impl State {
    /// Sends a quantum's measured residuals to the drift detector. Call this before its reports are
    /// published.
    pub(super) fn observe(&mut self, report: &QuantumReport, growth_means_divergence: bool) {
        let starts_new_run =
            |report: &Report| matches!(report, Report::Switched { .. } | Report::Corrected { .. });
        if report.reports.iter().any(starts_new_run) {
            self.corrections.begin_run();
        }

        let states: Vec<Observation> = (report.reports.iter())
            .filter_map(|report| match report {
                Report::State(state) => (!state.residual_is_bound).then_some(Observation {
                    iteration: state.iteration,
                    residual_norm: state.residual_norm,
                }),
                Report::Prepared { .. }
                | Report::Agent(_)
                | Report::Replaced(_)
                | Report::Switched { .. }
                | Report::Verified(_)
                | Report::Corrected { .. }
                | Report::Stuck(_)
                | Report::Estimates(_) => None,
            })
            .collect();
        if states.is_empty() && report.residual_gap == 0.0 {
            return;
        }

        self.effects.push(Effect::Observe(ResidualSamples {
            states,
            growth_means_divergence,
            residual_gap: report.residual_gap,
            is_new_run: std::mem::take(&mut self.corrections.is_new_run),
        }));
    }

    /// Records the faulty rows that a probe found as drift. Returns whether drift was recorded,
    /// which requires faulty rows and a running session.
    pub(super) fn record_faults(&mut self, probe: &ProbeResult) -> bool {
        let ProbeResult { claim, verdict, .. } = probe;
        let faults = verdict.faults;
        if !self.is_running() || faults.first_row.is_none() {
            return false;
        }
        let fraction = |rows: usize| rows as f64 / verdict.rows.max(1) as f64;
        let drift = match faults.corrupted {
            0 => {
                let excess = verdict.residual_norm_sampled / claim.residual_threshold - 1.0;
                let severity = excess.max(fraction(faults.untracked + faults.over_tolerance));
                // NaN counts as maximum severity.
                let severity = if severity.is_nan() { f64::INFINITY } else { severity };
                Drift { kind: DriftKind::Untracked, severity }
            }
            corrupted => Drift { kind: DriftKind::Corrupted, severity: fraction(corrupted) },
        };
        self.record_drift(drift);
        true
    }

    fn record_drift(&mut self, drift: Drift) {
        let Drift { kind, severity } = drift;
        self.record(Event::DriftDetected { session: self.id, kind, severity });
        self.verification.count_drift();
        // Corrupted rows take priority: no other correction helps until they are repaired.
        let can_replace =
            self.corrections.pending.is_none_or(|pending| pending.kind != DriftKind::Corrupted);
        if can_replace {
            self.corrections.pending = Some(drift);
        }
    }

    /// Builds the `correction` frame, which gives the cause, the action and its effect.
    pub(super) fn correction_frame(
        &mut self,
        action: Correction,
        corrected: CorrectionReport,
        iteration: u64,
    ) -> FrameBody {
        let drift = self.corrections.in_flight.take();
        self.record(Event::Corrected { session: self.id, correction: action });
        let finite = |norm: f64| norm.is_finite().then_some(norm);
        FrameBody::Correction(Box::new(CorrectionApplied {
            iteration,
            cause: CorrectionCause {
                kind: drift.map_or(Cause::Drift(DriftKind::Gap), |drift| Cause::Drift(drift.kind)),
                severity: drift.and_then(|drift| finite(drift.severity)),
            },
            action,
            effect: CorrectionEffect {
                method: corrected.method,
                preconditioner: corrected.preconditioner,
                damping: corrected.damping,
                tracked_residual_norm: finite(corrected.tracked_norm),
                residual_norm: finite(corrected.residual_norm),
                repaired_rows: corrected.repaired_rows as u64,
            },
        }))
    }

    /// Builds a `correction` frame for a method switch that was caused by stagnation or divergence.
    pub(super) fn switch_correction_frame(
        &self,
        switch: &MethodSwitch,
        iteration: u64,
    ) -> Option<FrameBody> {
        let cause = match switch.cause.as_ref()? {
            StopReason::Stagnated { .. } => Cause::Stagnation,
            StopReason::Diverged { .. } => Cause::Divergence,
            StopReason::IterationLimit { .. }
            | StopReason::Breakdown { .. }
            | StopReason::Indefinite { .. }
            | StopReason::Singular { .. }
            | StopReason::Inconsistent { .. }
            | StopReason::PrecisionLimit { .. }
            | StopReason::Unsuitable { .. }
            | StopReason::OutOfMemoryBudget { .. }
            | StopReason::Corrupted { .. } => return None,
        };
        Some(FrameBody::Correction(Box::new(CorrectionApplied {
            iteration,
            cause: CorrectionCause { kind: cause, severity: None },
            action: Correction::SwitchMethod,
            effect: CorrectionEffect {
                method: switch.to,
                preconditioner: self.summary.preconditioner,
                damping: None,
                tracked_residual_norm: None,
                residual_norm: self.convergence.residual_norm(),
                repaired_rows: 0,
            },
        })))
    }

    pub(super) fn on_drift(&mut self, drift: Drift) {
        if self.is_running() {
            self.record_drift(drift);
            // If the solve is on a worker, the correction goes with the next quantum.
            self.request_quantum();
        }
    }
}
