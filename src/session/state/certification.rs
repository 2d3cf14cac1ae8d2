//! The session's side of certification: messages to its consensus coordinator, and the consensus
//! fields of its frames.

use std::sync::Arc;

use weir_solver::advanced::{LinearSystem, Replica};

use super::State;
use super::lifecycle::Lifecycle;
use crate::policy::quorum::quorum_size;
use crate::protocol::certification::SwarmConsensus;
use crate::protocol::record::{Checkpoint, UpdateRecord};
use crate::protocol::warning::Warning;
use crate::session::effect::Effect;
use crate::session::messages::{FromCoordinator, RequestCertificate, ToCoordinator};

/// A session's progress in getting its solution signed by validators: what its coordinator is
/// waiting for, the latest voting result, and the waiting clients.
#[derive(Debug, Default)]
pub struct CertificationState {
    validators: usize,
    /// Whether the consensus coordinator is waiting for an `x` that solves the system, to have
    /// validators certify it.
    coordinator_wants_state: bool,
    /// Whether the current `x` has already been sent to the consensus coordinator for
    /// certification.
    coordinator_has_state: bool,
    consensus: SwarmConsensus,
    /// The validators' voting result as last sent to subscribers in an `iteration_update` frame.
    published: SwarmConsensus,
    /// Counts the clients that are waiting for a certificate: the coordinator holds one clone of
    /// this `Arc` for each.
    waiters: Arc<()>,
}

impl CertificationState {
    pub fn new(validators: usize) -> Self {
        Self { validators, ..Self::default() }
    }

    /// Returns the fraction of validators that forms a quorum.
    pub fn required_agreement(&self) -> f64 {
        quorum_size(self.validators) as f64 / self.validators as f64
    }

    /// Returns the fraction of validators that confirmed the state in the last ballot (round of
    /// voting).
    pub fn agreement(&self) -> f64 {
        self.consensus.agreement_level
    }

    /// Returns whether any client is waiting for a certificate.
    pub fn has_waiters(&self) -> bool {
        Arc::strong_count(&self.waiters) > 1
    }

    /// Returns the validators' latest voting result for the next `iteration_update` frame, and
    /// marks it as published.
    pub fn publish(&mut self) -> SwarmConsensus {
        self.published = self.consensus;
        self.published
    }
}

impl State {
    pub(super) fn missing_validators_warning(&self) -> Option<Warning> {
        (self.stream.swarm_enabled && self.certification.is_none()).then(|| Warning {
            pointer: "/options/swarm_enabled".to_owned(),
            detail:
                "`swarm_enabled` is treated as `live` because the server has no validators; start \
                 it with `weir serve --validators` to get certificates"
                    .to_owned(),
        })
    }

    pub(super) fn start_certification(
        &mut self,
        Checkpoint { matrix, rhs, version, .. }: &Checkpoint,
    ) {
        if self.certification.is_some() {
            let system = LinearSystem::new(matrix.clone(), rhs.clone())
                .expect("the solver has already validated the system");
            self.effects.push(Effect::Certify(ToCoordinator::Opened(*version, system.into())));
        }
    }

    /// Forwards the updates that a quantum accepted to the coordinator.
    pub(super) fn forward_to_coordinator(&mut self, updates: &[UpdateRecord]) {
        let Some(certification) = &mut self.certification else { return };
        certification.coordinator_has_state = false;
        if !updates.is_empty() {
            let accepted = updates.iter().map(|update| update.delta.clone()).collect();
            self.effects.push(Effect::Certify(ToCoordinator::Accepted(accepted)));
        }
    }

    pub(super) fn on_coordinator_message(&mut self, message: FromCoordinator) {
        let Some(certification) = &mut self.certification else { return };
        match message {
            FromCoordinator::WantsState => {
                (certification.coordinator_wants_state, certification.coordinator_has_state) =
                    (true, false)
            }
            FromCoordinator::WantsNextState => certification.coordinator_wants_state = true,
            FromCoordinator::WantsNewEpoch => return self.start_new_epoch(),
            FromCoordinator::Decided(consensus) => certification.consensus = consensus,
        }
        self.advance();
    }

    /// Evicts the session if that loses nothing. The next subscriber or request restores it in a
    /// new epoch.
    fn start_new_epoch(&mut self) {
        if self.is_quiescent() && self.log.is_empty() && self.log.is_fully_persisted() {
            self.evict_now();
        }
    }

    /// Sends a solved state to the coordinator if it is waiting for one, and republishes the state
    /// if the consensus has changed.
    pub(super) fn advance_certification(&mut self) {
        let (Some(certification), Lifecycle::Local(solve)) =
            (&mut self.certification, &mut self.lifecycle)
        else {
            return;
        };
        if !solve.solver().is_settled() {
            return;
        }
        if certification.coordinator_wants_state && !certification.coordinator_has_state {
            (certification.coordinator_wants_state, certification.coordinator_has_state) =
                (false, true);
            self.effects
                .push(Effect::Certify(ToCoordinator::Settled(Arc::new(solve.solver_mut().x()))));
        }
        if certification.published != certification.consensus && !self.eviction.is_closing() {
            solve.request_publish();
        }
    }

    pub(super) fn on_certificate_request(&mut self, request: RequestCertificate) {
        self.record_activity();
        let token =
            self.certification.as_ref().map(|it| Arc::clone(&it.waiters)).unwrap_or_default();
        self.effects.push(Effect::Certify(ToCoordinator::Request(request, token)));
    }

    pub(super) fn end_certification(&mut self) {
        let error = self.certification.as_ref().and(self.update_rejection());
        self.effects.extend(error.map(|error| Effect::Certify(ToCoordinator::Ended(error))));
    }

    /// Estimates the coordinator's memory between ballots: a replica of the system and the
    /// certified `x`.
    pub(super) fn coordinator_bytes(&self) -> u64 {
        let (unknowns, nonzeros) = (self.summary.unknowns, self.summary.nonzeros);
        self.certification
            .as_ref()
            .map_or(0, |_| Replica::estimate_bytes(unknowns, nonzeros) + 8 * unknowns as u64)
    }
}
