//! The session's side of certification: messages to its consensus coordinator, and the consensus
//! fields of its frames.
//!
//! A certified session signals convergence when the vote on a version is over. Nothing else waits
//! for a vote, and no frame reports the tally of another version.
//!
//! A certificate outlives a crash, so it must name only a version that does too. A solution is
//! therefore proposed only once its version is durable.

use std::sync::Arc;

use weir_policy::ids::SystemVersion;
use weir_policy::quorum::quorum_size;
use weir_protocol::problem::warning::Warning;
use weir_protocol::status::{LastVote, SessionNode};
use weir_protocol::storage::record::{Checkpoint, UpdateRecord};
use weir_protocol::stream::frame::{ConvergenceSignal, FrameBody};
use weir_protocol::verification::certification::SwarmConsensus;
use weir_solver::advanced::{LinearSystem, Replica, SolverExt};

use super::State;
use super::lifecycle::Lifecycle;
use crate::effect::Effect;
use crate::messages::{ClosedVote, FromCoordinator, RequestCertificate, ToCoordinator};
use crate::update_log::StateDurability;

/// A session's progress in getting its solution signed by validators: what its coordinator is
/// waiting for, the latest voting result, and the waiting clients.
#[derive(Debug, Default)]
pub(crate) struct CertificationState {
    /// The names of the validators, in the order of their list.
    validators: Vec<String>,
    /// Fraction of validators that must confirm a solution for it to be signaled as converged.
    required_agreement: f64,
    /// Whether the consensus coordinator is waiting for an `x` that solves the system, to have
    /// validators certify it.
    coordinator_wants_state: bool,
    /// Whether the current `x` has already been sent to the consensus coordinator for
    /// certification.
    coordinator_has_state: bool,
    held: Option<HeldProposal>,
    last_vote: Option<ClosedVote>,
    certified_version: Option<SystemVersion>,
    last_signal: SignalRank,
    /// The validators' voting result as last sent to subscribers in an `iteration_update` frame.
    published: SwarmConsensus,
    /// Counts the clients that are waiting for a certificate: the coordinator holds one clone of
    /// this `Arc` for each.
    waiters: Arc<()>,
}

/// A solution whose version is not durable yet. The session does not wait with it until it is both
/// solved and fully persisted, which under a steady stream of updates it may never be.
#[derive(Debug)]
struct HeldProposal {
    /// The write that makes the version durable.
    ticket: u64,
    proposal: ToCoordinator,
    /// The later changes of the system. The coordinator proposes for the version that it has, so they
    /// must not overtake the proposal.
    later_changes: Vec<ToCoordinator>,
}

/// Orders convergence signals by their version, and within a version puts a converged one last.
#[derive(Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
struct SignalRank {
    version: Option<SystemVersion>,
    converged: bool,
}

impl CertificationState {
    /// Creates the state of a session that requires `agreement` among its `validators`, or else a
    /// quorum.
    pub(crate) fn new(validators: Vec<String>, agreement: Option<f64>) -> Self {
        let quorum = quorum_size(validators.len()) as f64 / validators.len() as f64;
        Self { validators, required_agreement: agreement.unwrap_or(quorum), ..Self::default() }
    }

    pub(crate) fn required_agreement(&self) -> f64 {
        self.required_agreement
    }

    pub(crate) fn certified_version(&self) -> Option<SystemVersion> {
        self.certified_version
    }

    /// Iterates over the validators with their latest votes.
    fn validator_nodes(&self) -> impl Iterator<Item = SessionNode> {
        let last_vote = |index: usize| {
            let vote = self.last_vote.as_ref()?;
            let system_version = vote.signal.settled_version?;
            Some(LastVote { system_version, outcome: vote.outcomes[index] })
        };
        self.validators.iter().enumerate().map(move |(index, name)| SessionNode::Validator {
            name: name.clone(),
            address: None,
            last_vote: last_vote(index),
        })
    }

    /// Returns the result of the vote on `version`, without a tally unless that vote is over.
    fn consensus(&self, version: SystemVersion) -> SwarmConsensus {
        let vote =
            self.last_vote.as_ref().filter(|vote| vote.signal.settled_version == Some(version));
        SwarmConsensus {
            participating_nodes: vote.map(|vote| vote.participants),
            agreement_level: vote.map(|vote| vote.agreement),
            certified_version: self.certified_version,
        }
    }

    /// Adds the agreement on `version` to `signal`, which is no longer converged if that agreement
    /// is unknown or insufficient.
    pub(crate) fn add_agreement(&self, signal: &mut ConvergenceSignal, version: SystemVersion) {
        let agreement = self.consensus(version).agreement_level;
        signal.current_state.swarm_consensus = agreement;
        signal.converged &= agreement.is_some_and(|level| level >= self.required_agreement);
    }

    /// Returns the signal for the last vote if it is due, and marks it as published. A failed vote
    /// is repeated, so a version is signaled a second time if it converges after all.
    fn take_signal(&mut self) -> Option<ConvergenceSignal> {
        let mut signal = self.last_vote.as_ref()?.signal;
        let version = signal.settled_version?;
        self.add_agreement(&mut signal, version);

        let rank = SignalRank { version: Some(version), converged: signal.converged };
        if rank <= self.last_signal {
            return None;
        }
        self.last_signal = rank;
        Some(signal)
    }

    /// Returns whether any client is waiting for a certificate.
    pub(crate) fn has_waiters(&self) -> bool {
        Arc::strong_count(&self.waiters) > 1
    }

    /// Returns the voting result for an `iteration_update` frame of `version`, and marks it as
    /// published.
    pub(crate) fn publish(&mut self, version: SystemVersion) -> SwarmConsensus {
        self.published = self.consensus(version);
        self.published
    }
}

impl State {
    /// Returns the nodes that serve the session. Only the node knows their addresses.
    pub(super) fn swarm_nodes(&self) -> Vec<SessionNode> {
        let certification = self.certification.iter().filter(|_| !self.has_ended());
        let validators = certification.flat_map(CertificationState::validator_nodes);
        [SessionNode::Owner { name: None, address: None }].into_iter().chain(validators).collect()
    }

    pub(super) fn missing_validators_warning(&self) -> Option<Warning> {
        (self.stream.swarm_enabled && self.certification.is_none()).then(|| Warning {
            pointer: "/options/swarm_enabled".to_owned(),
            detail:
                "`swarm_enabled` is treated as `live` because the server has no validators; start \
                 it with `weir serve --validators` to get certificates"
                    .to_owned(),
        })
    }

    /// Sends the coordinator the whole system, as the `message` [`ToCoordinator::Opened`] or
    /// [`ToCoordinator::Replaced`].
    pub(super) fn send_replica(
        &mut self,
        Checkpoint { matrix, b, version, .. }: &Checkpoint,
        message: fn(SystemVersion, Replica) -> ToCoordinator,
    ) {
        if self.certification.is_some() {
            let system = LinearSystem::new(matrix.clone(), b.clone())
                .expect("the solver has already validated the system");
            self.send_change(message(*version, system.into()));
        }
    }

    /// Forwards the updates that a quantum accepted to the coordinator.
    pub(super) fn forward_to_coordinator(&mut self, updates: &[UpdateRecord]) {
        let Some(certification) = &mut self.certification else { return };
        certification.coordinator_has_state = false;
        if !updates.is_empty() {
            let plain =
                updates.iter().map(|record| record.translated.as_ref().unwrap_or(&record.delta));
            let accepted = plain.cloned().collect();
            self.send_change(ToCoordinator::Accepted(accepted));
        }
    }

    fn send_change(&mut self, change: ToCoordinator) {
        match self.certification.as_mut().and_then(|certification| certification.held.as_mut()) {
            Some(held) => held.later_changes.push(change),
            None => self.effects.push(Effect::Certify(change)),
        }
    }

    /// Sends the held proposal if its version has become durable, and discards it if the store has
    /// failed. Another one follows once the store has recovered.
    pub(super) fn resume_certification(&mut self) {
        let Some(certification) = &mut self.certification else { return };
        let has_failed = matches!(self.log.state_durability(), StateDurability::Unknown);
        let is_durable = |held: &HeldProposal| self.log.is_durable_through(held.ticket);

        if let Some(held) = certification.held.take_if(|held| has_failed || is_durable(held)) {
            if is_durable(&held) {
                self.effects.push(Effect::Certify(held.proposal));
            } else {
                certification.coordinator_wants_state = true;
                certification.coordinator_has_state = false;
            }
            self.effects.extend(held.later_changes.into_iter().map(Effect::Certify));
        }
        if certification.coordinator_wants_state && !certification.coordinator_has_state {
            self.advance();
        }
    }

    pub(super) fn on_coordinator_message(&mut self, message: FromCoordinator) {
        let Some(certification) = &mut self.certification else { return };
        match message {
            FromCoordinator::WantsState => {
                certification.coordinator_wants_state = true;
                certification.coordinator_has_state = false;
            }
            FromCoordinator::WantsNextState => certification.coordinator_wants_state = true,
            FromCoordinator::WantsNewEpoch => return self.start_new_epoch(),
            FromCoordinator::Certified(version) => certification.certified_version = Some(version),
            FromCoordinator::Voted(vote) => certification.last_vote = Some(vote),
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

    /// Publishes the result of a vote that is over, sends a solved state to the coordinator if it
    /// is waiting for one, and republishes the state if the consensus has changed.
    pub(super) fn advance_certification(&mut self) {
        let may_publish = !self.has_ended() && !self.eviction.is_closing();
        let signal = self.certification.as_mut().filter(|_| may_publish);
        if let Some(signal) = signal.and_then(CertificationState::take_signal) {
            self.publish(vec![FrameBody::ConvergenceSignal(signal)]);
        }

        let (Some(certification), Lifecycle::Local(solve)) =
            (&mut self.certification, &mut self.lifecycle)
        else {
            return;
        };
        if !solve.solver().is_settled() {
            return;
        }

        let version = solve.system_version();
        if may_publish && certification.published != certification.consensus(version) {
            solve.request_publish();
        }

        let is_wanted =
            certification.coordinator_wants_state && !certification.coordinator_has_state;
        if !is_wanted || certification.held.is_some() {
            return;
        }
        let awaited_write = match self.log.state_durability() {
            StateDurability::Final => None,
            StateDurability::AfterWrite { ticket } => Some(ticket),
            StateDurability::Unknown => return,
        };

        certification.coordinator_wants_state = false;
        certification.coordinator_has_state = true;
        let residual_norm = match solve.solver().state().settlement {
            Some(settlement) => settlement.residual_norm,
            None => solve.residual_and_accuracy().0,
        };
        let x = Arc::new(solve.solver_mut().iterate());
        let proposal = ToCoordinator::Settled(x, self.signal(residual_norm, Some(version)));
        match (awaited_write, &mut self.certification) {
            (Some(ticket), Some(certification)) => {
                certification.held = Some(HeldProposal { ticket, proposal, later_changes: vec![] });
            }
            _ => self.effects.push(Effect::Certify(proposal)),
        }
    }

    pub(super) fn on_certificate_request(&mut self, request: RequestCertificate) {
        self.record_activity();
        let version = self.published.system_version;
        let token = self
            .certification
            .as_ref()
            .map(|certification| Arc::clone(&certification.waiters))
            .unwrap_or_default();
        self.effects.push(Effect::Certify(ToCoordinator::Request(request, version, token)));
    }

    pub(super) fn end_certification(&mut self) {
        if self.certification.is_some()
            && let Some(error) = self.update_rejection()
        {
            self.effects.push(Effect::Certify(ToCoordinator::Ended(error)));
        }
    }

    /// Estimates the coordinator's memory between ballots: a replica of the system and the
    /// certified `x`.
    pub(super) fn coordinator_bytes(&self, unknowns: usize, nonzeros: usize) -> u64 {
        self.certification.as_ref().map_or(0, |_| {
            Replica::estimate_bytes(unknowns, nonzeros) + (size_of::<f64>() * unknowns) as u64
        })
    }
}
