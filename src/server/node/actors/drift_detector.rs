//! Residual drift detection. The detector records the residuals that sessions publish and notifies
//! a session when its residual drifts. [`policy::correction`](weir_policy::correction) chooses
//! the correction, and the session applies it.

use std::collections::BTreeMap;

use actix::{Actor, Context, Handler, MessageResult};
use weir_policy::correction::{Drift, DriftKind};
use weir_policy::ids::SessionId;
use weir_policy::residuals::{DriftMonitor, ResidualHistory};
use weir_session::messages::{ClearResiduals, DriftDetected, GetResiduals, Observe};

/// The actor that records each session's residual norms and notifies the session of drift: a rising
/// norm, or a gap between the solver's running residual and the true `b − A x`. It uses at most 24
/// KB per session.
#[derive(Default)]
pub(crate) struct DriftDetector {
    sessions: BTreeMap<SessionId, ObservedSession>,
}

#[derive(Default)]
struct ObservedSession {
    history: ResidualHistory,
    monitor: DriftMonitor,
}

impl ObservedSession {
    /// Records an observation and returns any significant drift. A gap between the maintained and
    /// the true residual takes precedence over a rising residual norm.
    fn observe(&mut self, observation: &Observe) -> Option<Drift> {
        if observation.is_new_run || !observation.growth_means_divergence {
            self.monitor = DriftMonitor::default();
        }
        let mut trend = 0.0;
        for state in &observation.states {
            self.history.push(*state);
            if observation.growth_means_divergence {
                trend = self.monitor.observe(state.residual_norm);
            }
        }
        let gap = Drift { kind: DriftKind::Gap, severity: observation.residual_gap };
        let trend = Drift { kind: DriftKind::Trend, severity: trend };
        [gap, trend].into_iter().find(Drift::is_significant)
    }
}

impl Actor for DriftDetector {
    type Context = Context<Self>;
}

impl Handler<Observe> for DriftDetector {
    type Result = ();

    fn handle(&mut self, observation: Observe, _: &mut Self::Context) {
        let observed = self.sessions.entry(observation.session).or_default();
        if let Some(drift) = observed.observe(&observation) {
            observed.monitor = DriftMonitor::default();
            // If the session has ended, the notification is dropped.
            observation.reply_to.do_send(DriftDetected(drift));
        }
    }
}

impl Handler<GetResiduals> for DriftDetector {
    type Result = MessageResult<GetResiduals>;

    fn handle(&mut self, message: GetResiduals, _: &mut Self::Context) -> Self::Result {
        let observed = self.sessions.get(&message.0);
        MessageResult(observed.map(|observed| observed.history.clone()).unwrap_or_default())
    }
}

impl Handler<ClearResiduals> for DriftDetector {
    type Result = ();

    fn handle(&mut self, message: ClearResiduals, _: &mut Self::Context) {
        self.sessions.remove(&message.0);
    }
}
