//! What a session tells its coordinator, which has its states certified, and what its frames say of that.

use std::sync::Arc;

use weir_solver::advanced::{LinearSystem, Replica};

use super::State;
use super::life::Life;
use crate::policy::quorum::quorum_of;
use crate::protocol::certification::SwarmConsensus;
use crate::protocol::record::{Checkpoint, UpdateRecord};
use crate::protocol::warning::Warning;
use crate::session::effect::Effect;
use crate::session::messages::{AskCertificate, FromCoordinator, ToCoordinator};

/// Of a session that has a coordinator.
#[derive(Debug, Default)]
pub struct Certifying {
    validators: usize,
    /// The coordinator waits for a solved state.
    is_wanted: bool,
    /// It has the present one.
    is_known: bool,
    consensus: SwarmConsensus,
    /// As the last update has said it.
    told: SwarmConsensus,
    /// The coordinator holds a clone for each client that waits.
    clients: Arc<()>,
}

impl Certifying {
    pub fn by(validators: usize) -> Self {
        Self { validators, ..Self::default() }
    }

    /// The part of the validators that makes a certificate.
    pub fn required(&self) -> f64 {
        quorum_of(self.validators) as f64 / self.validators as f64
    }

    /// The part of them that has confirmed the last state that they were asked about.
    pub fn reached(&self) -> f64 {
        self.consensus.agreement_level
    }

    /// Whether a client waits for a certificate.
    pub fn is_awaited(&self) -> bool {
        Arc::strong_count(&self.clients) > 1
    }

    /// What an update says.
    pub fn tell(&mut self) -> SwarmConsensus {
        self.told = self.consensus;
        self.told
    }
}

impl State {
    pub(super) fn lack_of_validators(&self) -> Option<Warning> {
        (self.stream.swarm_enabled && self.certifying.is_none()).then(|| Warning {
            pointer: "/options/swarm_enabled".to_owned(),
            detail: "taken as `live`: nothing is certified without `weir serve --validators`"
                .to_owned(),
        })
    }

    pub(super) fn begin_certifying(
        &mut self,
        Checkpoint { matrix, rhs, version, .. }: &Checkpoint,
    ) {
        if self.certifying.is_some() {
            let system =
                LinearSystem::new(matrix.clone(), rhs.clone()).expect("the engine has taken it");
            self.effects.push(Effect::Certify(ToCoordinator::Opened(*version, system.into())));
        }
    }

    /// The solve is back, and has accepted these updates.
    pub(super) fn pass_on(&mut self, updates: &[UpdateRecord]) {
        let Some(certifying) = &mut self.certifying else { return };
        certifying.is_known = false;
        if !updates.is_empty() {
            let deltas = updates.iter().map(|update| update.delta.clone()).collect();
            self.effects.push(Effect::Certify(ToCoordinator::Accepted(deltas)));
        }
    }

    pub(super) fn hear_coordinator(&mut self, news: FromCoordinator) {
        let Some(certifying) = &mut self.certifying else { return };
        match news {
            FromCoordinator::WantsState => {
                (certifying.is_wanted, certifying.is_known) = (true, false)
            }
            FromCoordinator::WantsNextState => certifying.is_wanted = true,
            FromCoordinator::WantsNewLife => return self.begin_new_life(),
            FromCoordinator::Decided(consensus) => certifying.consensus = consensus,
        }
        self.go_on();
    }

    /// Leaves for the store if that loses nothing. Whoever listens or asks has it taken up again.
    fn begin_new_life(&mut self) {
        if self.is_at_rest() && self.log.is_empty() && self.log.is_complete() {
            self.leave_for_store();
        }
    }

    /// Gives a solved state to a coordinator that waits for one. Has it announced again if the stream lacks its votes.
    pub(super) fn go_on_certifying(&mut self) {
        let (Some(certifying), Life::Home(solve)) = (&mut self.certifying, &mut self.life) else {
            return;
        };
        if !solve.solver().is_settled() {
            return;
        }
        if certifying.is_wanted && !certifying.is_known {
            (certifying.is_wanted, certifying.is_known) = (false, true);
            self.effects
                .push(Effect::Certify(ToCoordinator::Settled(Arc::new(solve.solver_mut().x()))));
        }
        if certifying.told != certifying.consensus && !self.parking.is_closing() {
            solve.announce_again();
        }
    }

    pub(super) fn ask_coordinator(&mut self, asked: AskCertificate) {
        self.note_wanted();
        let token = self.certifying.as_ref().map(|it| Arc::clone(&it.clients)).unwrap_or_default();
        self.effects.push(Effect::Certify(ToCoordinator::Asked(asked, token)));
    }

    pub(super) fn end_certifying(&mut self) {
        let why = self.certifying.as_ref().and(self.refusal_of_changes());
        self.effects.extend(why.map(|why| Effect::Certify(ToCoordinator::Ended(why))));
    }

    /// What the coordinator holds between ballots: a copy of the system, and the certified `x`.
    pub(super) fn coordinator_bytes(&self) -> u64 {
        let (unknowns, nonzeros) = (self.summary.unknowns, self.summary.nonzeros);
        self.certifying
            .as_ref()
            .map_or(0, |_| Replica::bytes_of(unknowns, nonzeros) + 8 * unknowns as u64)
    }
}
