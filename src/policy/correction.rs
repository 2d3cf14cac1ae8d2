//! What is done about a session that drifts (plan 5.4): the detector recommends by how far it is off,
//! this decides by what would help, what was tried, and how often. One session's state each.

use std::time::Duration;

use serde::{Deserialize, Serialize};
use weir_solver::advanced::{AvailableCorrections, Correction};

use crate::policy::residuals::MIN_DRIFT;

/// Below these parts of drift it is damped, or begun with ILU; from the larger on it is begun anew.
const MINOR_DRIFT: f64 = 0.2;
const MODERATE_DRIFT: f64 = 0.5;

/// Corrections that may follow one another at once.
const MAX_BURST: f64 = 4.0;

/// Until one more may follow.
const REFILL_INTERVAL: Duration = Duration::from_secs(10);

/// Which drift there is.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum DriftKind {
    /// The residual norm grows away from its baseline.
    Trend,
    /// The residual that is kept is not the true one.
    Gap,
    /// Rows that were looked at have another residual than the one kept.
    Untracked,
    /// Rows that were looked at do not hold what was accepted.
    Corrupted,
}

impl DriftKind {
    /// The name on the wire.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Trend => "residual_trend",
            Self::Gap => "residual_gap",
            Self::Untracked => "untracked_rows",
            Self::Corrupted => "corrupted_rows",
        }
    }
}

/// Why a session was corrected.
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

    /// The name on the wire.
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
        Self::ALL.into_iter().find(|cause| cause.as_str() == name).ok_or("unknown cause")
    }
}

/// A drift that was seen.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct Drift {
    pub kind: DriftKind,
    /// In parts of what it should be; of rows that were altered, the part of those looked at.
    pub severity: f64,
}

impl Drift {
    /// Whether it is worth a correction.
    pub fn is_significant(&self) -> bool {
        match self.kind {
            DriftKind::Trend | DriftKind::Gap => self.severity > MIN_DRIFT,
            DriftKind::Untracked | DriftKind::Corrupted => self.severity > 0.0,
        }
    }

    /// What its size asks for, before anything is known of the session.
    pub fn recommended(&self) -> Correction {
        match self.kind {
            DriftKind::Corrupted => Correction::Repair,
            DriftKind::Trend | DriftKind::Gap | DriftKind::Untracked => match () {
                () if self.severity < MINOR_DRIFT && self.kind == DriftKind::Trend => {
                    Correction::Damp
                }
                () if self.severity < MINOR_DRIFT => Correction::Measure,
                () if self.severity < MODERATE_DRIFT => Correction::Precondition,
                () => Correction::Restart,
            },
        }
    }
}

/// What was tried, and what may still be.
#[derive(Debug, Clone)]
pub struct Corrector {
    /// The strongest correction since the session was last solved.
    tried: Option<Correction>,
    /// Corrections that may be made at once, and as of when.
    tokens: f64,
    refilled_at: Duration,
}

impl Default for Corrector {
    fn default() -> Self {
        Self { tried: None, tokens: MAX_BURST, refilled_at: Duration::ZERO }
    }
}

impl Corrector {
    /// The session has come to a state that meets its tolerance: what was tried has helped.
    pub fn reset_escalation(&mut self) {
        self.tried = None;
    }

    /// What is done about a drift, `at` so long after the session's opening. None where too much was done
    /// lately. Where something was tried since the session was last solved, something stronger follows.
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

/// What follows where a correction has not helped.
fn escalate(tried: Correction) -> Correction {
    match tried {
        Correction::Measure | Correction::Damp => Correction::Precondition,
        Correction::Precondition => Correction::Restart,
        Correction::Restart | Correction::SwitchMethod | Correction::Repair => {
            Correction::SwitchMethod
        }
    }
}

/// The mildest from `requested` on that changes anything.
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
        assert!(!trend(0.1).is_significant() && trend(0.11).is_significant());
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
        // Four at once, then one in ten seconds.
        assert_eq!(corrections, 4 + 59);
    }
}
