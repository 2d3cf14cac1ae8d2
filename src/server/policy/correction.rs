//! Chooses the correction for a session whose residual drifts.
//!
//! The drift's severity gives a recommendation. Each session's `Corrector` adjusts it according to
//! which corrections would have an effect and which have been tried, and limits their rate.

use std::time::Duration;

use serde::{Deserialize, Serialize};
use weir_solver::advanced::{AvailableCorrections, Correction};

use crate::residuals::MIN_DRIFT;

/// Drift severity below which the recommended correction is only to damp the iteration or remeasure
/// the residual. From here up to `MODERATE_DRIFT` it is ILU preconditioning; above that, a restart.
const MINOR_DRIFT: f64 = 0.2;
const MODERATE_DRIFT: f64 = 0.5;

/// Maximum number of drift corrections, such as solver restarts, that a session may apply in a
/// burst (the size of the token bucket).
const MAX_BURST: f64 = 4.0;

/// Time for a session's rate limiter (a token bucket) to allow one more drift correction.
const REFILL_INTERVAL: Duration = Duration::from_secs(10);

/// The symptom that shows that a solve has gone wrong: a rising residual, a maintained residual
/// that differs from the true one, or corrupted rows.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum DriftKind {
    /// The smoothed residual norm has risen above its minimum so far.
    Trend,
    /// The incrementally maintained residual differs from the true residual.
    Gap,
    /// The true residuals of sampled rows differ from their maintained residuals.
    Untracked,
    /// Sampled rows differ from the system that was accepted.
    Corrupted,
}

impl DriftKind {
    pub const ALL: [Self; 4] = [Self::Trend, Self::Gap, Self::Untracked, Self::Corrupted];

    /// Returns the API name of this kind of drift, such as `residual_trend` or `corrupted_rows`.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Trend => "residual_trend",
            Self::Gap => "residual_gap",
            Self::Untracked => "untracked_rows",
            Self::Corrupted => "corrupted_rows",
        }
    }
}

/// Why a session intervened in its solve, such as by a restart or a method switch: drift,
/// stagnation or divergence.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(into = "&str", try_from = "String")]
pub enum Cause {
    Drift(DriftKind),
    Stagnation,
    Divergence,
}

impl Cause {
    pub const ALL: [Self; 6] = [
        Self::Drift(DriftKind::Trend),
        Self::Drift(DriftKind::Gap),
        Self::Drift(DriftKind::Untracked),
        Self::Drift(DriftKind::Corrupted),
        Self::Stagnation,
        Self::Divergence,
    ];

    /// Returns the API name of this reason for correcting a solve, such as `residual_gap` or
    /// `stagnation`.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Drift(kind) => kind.as_str(),
            Self::Stagnation => "stagnation",
            Self::Divergence => "divergence",
        }
    }
}

impl From<Cause> for &str {
    fn from(cause: Cause) -> Self {
        cause.as_str()
    }
}

impl TryFrom<String> for Cause {
    type Error = &'static str;

    fn try_from(name: String) -> Result<Self, Self::Error> {
        Self::ALL.into_iter().find(|cause| cause.as_str() == name).ok_or("unknown correction cause")
    }
}

/// A sign that a solve has gone wrong (a rising or wrongly tracked residual, or corrupted rows),
/// with its severity.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct Drift {
    pub kind: DriftKind,
    /// Size of the drift, as the residual's relative deviation from its expected value. For
    /// corrupted rows, the fraction of the sampled rows that is affected.
    pub severity: f64,
}

impl Drift {
    /// Returns whether the drift needs a correction: the residual has risen or is mistracked by
    /// more than 10%, or any sampled row is faulty.
    pub fn is_significant(&self) -> bool {
        match self.kind {
            DriftKind::Trend | DriftKind::Gap => self.severity > MIN_DRIFT,
            DriftKind::Untracked | DriftKind::Corrupted => self.severity > 0.0,
        }
    }

    /// Returns the correction (damp, remeasure, precondition, restart or repair) that the drift's
    /// kind and severity suggest, ignoring the session's history.
    pub(crate) fn recommended(&self) -> Correction {
        let is_minor = self.severity < MINOR_DRIFT;
        match self.kind {
            DriftKind::Corrupted => Correction::Repair,
            DriftKind::Trend if is_minor => Correction::Damp,
            DriftKind::Gap | DriftKind::Untracked if is_minor => Correction::Measure,
            DriftKind::Trend | DriftKind::Gap | DriftKind::Untracked => {
                if self.severity < MODERATE_DRIFT {
                    Correction::Precondition
                } else {
                    Correction::Restart
                }
            }
        }
    }
}

/// Chooses how to correct one session's drifting solve: picks a stronger action if the last one did
/// not help, and limits how often corrections run.
#[derive(Debug, Clone)]
pub struct Corrector {
    /// The strongest drift correction, such as damping or a restart, tried since the session was
    /// last solved.
    tried: Option<Correction>,
    /// Number of drift corrections that the rate limiter (a token bucket) still allowed at
    /// `refilled_at`.
    tokens: f64,
    refilled_at: Duration,
}

impl Default for Corrector {
    fn default() -> Self {
        Self { tried: None, tokens: MAX_BURST, refilled_at: Duration::ZERO }
    }
}

impl Corrector {
    /// Forgets which drift corrections were tried, so that the next one starts mild again. Call
    /// this when the session meets its tolerance again.
    pub fn reset_escalation(&mut self) {
        self.tried = None;
    }

    /// Chooses the correction for `drift`, or returns `None` if the rate limit is exhausted.
    ///
    /// `now` is the time since the session was opened. Corrupted rows are always repaired. For
    /// other drift, if a correction has been tried since the session was last solved, a stronger
    /// one is chosen where one is available.
    pub fn decide(
        &mut self,
        drift: Drift,
        available: AvailableCorrections,
        now: Duration,
    ) -> Option<Correction> {
        let refill =
            now.saturating_sub(self.refilled_at).as_secs_f64() / REFILL_INTERVAL.as_secs_f64();
        self.tokens = (self.tokens + refill).min(MAX_BURST);
        self.refilled_at = self.refilled_at.max(now);
        if self.tokens < 1.0 {
            return None;
        }
        self.tokens -= 1.0;

        let recommended = drift.recommended();
        if recommended == Correction::Repair {
            return Some(Correction::Repair);
        }
        let requested = self.tried.map(escalate).map_or(recommended, |next| next.max(recommended));
        let decided = mildest_effective(requested, available);
        self.tried = Some(decided);
        Some(decided)
    }
}

/// Returns the next stronger correction after `tried` has failed. Escalation stops at a method
/// switch.
fn escalate(tried: Correction) -> Correction {
    match tried {
        Correction::Measure | Correction::Damp => Correction::Precondition,
        Correction::Precondition => Correction::Restart,
        Correction::Restart | Correction::SwitchMethod | Correction::Repair => {
            Correction::SwitchMethod
        }
    }
}

/// Returns the mildest effective correction that is at least as strong as `requested`. Falls back
/// to a restart.
fn mildest_effective(requested: Correction, available: AvailableCorrections) -> Correction {
    match requested {
        Correction::Measure => Correction::Measure,
        Correction::Damp if available.can_damp => Correction::Damp,
        Correction::Damp | Correction::Precondition if available.can_precondition => {
            Correction::Precondition
        }
        Correction::SwitchMethod if available.can_switch_method => Correction::SwitchMethod,
        Correction::Damp
        | Correction::Precondition
        | Correction::Restart
        | Correction::SwitchMethod
        | Correction::Repair => Correction::Restart,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ALL: AvailableCorrections =
        AvailableCorrections { can_damp: true, can_precondition: true, can_switch_method: true };

    fn trend(severity: f64) -> Drift {
        Drift { kind: DriftKind::Trend, severity }
    }

    #[test]
    fn severity_selects_the_correction() {
        let check = |kind, severity, expected| {
            let drift = Drift { kind, severity };
            assert_eq!(Corrector::default().decide(drift, ALL, Duration::ZERO), Some(expected));
        };
        check(DriftKind::Trend, 0.15, Correction::Damp);
        check(DriftKind::Gap, 0.15, Correction::Measure);
        for kind in [DriftKind::Trend, DriftKind::Gap, DriftKind::Untracked] {
            check(kind, 0.3, Correction::Precondition);
            check(kind, 0.5, Correction::Restart);
            check(kind, f64::INFINITY, Correction::Restart);
        }
        check(DriftKind::Corrupted, 0.001, Correction::Repair);
    }

    #[test]
    fn small_drift_is_ignored_but_corruption_never_is() {
        assert!(!trend(0.1).is_significant());
        assert!(trend(0.11).is_significant());
        assert!(!Drift { kind: DriftKind::Gap, severity: 0.1 }.is_significant());
        assert!(Drift { kind: DriftKind::Corrupted, severity: 1e-6 }.is_significant());
    }

    #[test]
    fn failed_correction_escalates() {
        let mut corrector = Corrector::default();
        let decide = |corrector: &mut Corrector| corrector.decide(trend(0.15), ALL, Duration::ZERO);
        assert_eq!(decide(&mut corrector), Some(Correction::Damp));
        assert_eq!(decide(&mut corrector), Some(Correction::Precondition));
        corrector.reset_escalation();
        assert_eq!(decide(&mut corrector), Some(Correction::Damp));
        let mut escalated = Corrector { tried: Some(Correction::Restart), ..Corrector::default() };
        assert_eq!(decide(&mut escalated), Some(Correction::SwitchMethod));
    }

    #[test]
    fn ineffective_corrections_are_skipped() {
        let decide = |available, severity| {
            Corrector::default().decide(trend(severity), available, Duration::ZERO)
        };
        let krylov = AvailableCorrections { can_damp: false, ..ALL };
        assert_eq!(decide(krylov, 0.15), Some(Correction::Precondition));
        assert_eq!(decide(AvailableCorrections::default(), 0.15), Some(Correction::Restart));
    }

    #[test]
    fn corrections_are_rate_limited() {
        let mut corrector = Corrector::default();
        let mut corrections = 0;
        for second in 0..600 {
            let now = Duration::from_secs(second);
            for _ in 0..100 {
                corrections += usize::from(corrector.decide(trend(0.3), ALL, now).is_some());
            }
        }
        // A burst of 4, then one every 10 s.
        assert_eq!(corrections, 4 + 59);
    }
}
