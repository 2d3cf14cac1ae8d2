//! What a session tells its coordinator, which has its states certified, and what its frames say of that.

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

/// Of a session that has a coordinator.
#[derive(Debug, Default)]
pub struct CertificationState {
    validators: usize,
    /// The coordinator waits for a solved state.
    coordinator_wants_state: bool,
    /// It has the present one.
    coordinator_has_state: bool,
    consensus: SwarmConsensus,
    /// As the last update has said it.
    published: SwarmConsensus,
    /// The coordinator holds a clone for each client that waits.
    waiters: Arc<()>,
}

impl CertificationState {
    pub fn new(validators: usize) -> Self {
        Self { validators, ..Self::default() }
    }

    /// The part of the validators that makes a certificate.
    pub fn required_agreement(&self) -> f64 {
        quorum_size(self.validators) as f64 / self.validators as f64
    }

    /// The part of them that has confirmed the last state that they were asked about.
    pub fn agreement(&self) -> f64 {
        self.consensus.agreement_level
    }

    /// Whether a client waits for a certificate.
    pub fn has_waiters(&self) -> bool {
        Arc::strong_count(&self.waiters) > 1
    }

    /// What an update says.
    pub fn publish(&mut self) -> SwarmConsensus {
        self.published = self.consensus;
        self.published
    }
}

impl State {
    pub(super) fn missing_validators_warning(&self) -> Option<Warning> {
        (self.stream.swarm_enabled && self.certification.is_none()).then(|| Warning {
            pointer: "/options/swarm_enabled".to_owned(),
            detail: "taken as `live`: nothing is certified without `weir serve --validators`"
                .to_owned(),
        })
    }

    pub(super) fn start_certification(
        &mut self,
        Checkpoint { matrix, rhs, version, .. }: &Checkpoint,
    ) {
        if self.certification.is_some() {
            let system =
                LinearSystem::new(matrix.clone(), rhs.clone()).expect("the engine has taken it");
            self.effects.push(Effect::Certify(ToCoordinator::Opened(*version, system.into())));
        }
    }

    /// The solve is back, and has accepted these updates.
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

    /// Leaves for the store if that loses nothing. Whoever listens or asks has it taken up again.
    fn start_new_epoch(&mut self) {
        if self.is_quiescent() && self.log.is_empty() && self.log.is_fully_persisted() {
            self.evict_now();
        }
    }

    /// Gives a solved state to a coordinator that waits for one. Has it announced again if the stream lacks its votes.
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

    /// What the coordinator holds between ballots: a copy of the system, and the certified `x`.
    pub(super) fn coordinator_bytes(&self) -> u64 {
        let (unknowns, nonzeros) = (self.summary.unknowns, self.summary.nonzeros);
        self.certification
            .as_ref()
            .map_or(0, |_| Replica::estimate_bytes(unknowns, nonzeros) + 8 * unknowns as u64)
    }
}
