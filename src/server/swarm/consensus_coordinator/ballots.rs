//! The coordinator's ballots: it proposes a solution, counts the votes, and reports the tally.

use std::sync::Arc;
use std::time::Duration;

use actix::{ActorFutureExt, AsyncContext, Context, Handler, WrapFuture};
use weir_policy::durability::epoch_of;
use weir_policy::ids::{SessionId, SystemVersion};
use weir_protocol::stream::frame::ConvergenceSignal;
use weir_protocol::verification::certificate::{
    Certificate, Statement, VoteKind, matrix_digest, vector_digest,
};
use weir_protocol::verification::certification::Certification;
use weir_runtime::event::Event;
use weir_runtime::keyring::Keyring;
use weir_runtime::measurement::Measurement;
use weir_runtime::moment::Moment;
use weir_runtime::seeded_bug::SeededBug;
use weir_session::error::NodeError;
use weir_session::messages::{ClosedVote, FromCoordinator};
use weir_solver::advanced::Replica;

use super::{ConsensusCoordinator, CoordinatorContext};
use crate::ballot::Ballot;
use crate::validator_link::{BallotId, Round, ValidatorReplied};
use crate::validator_message::Proposal;

/// Pause between the end of one routine ballot (a validator vote on a session's solution that no
/// client has requested) and the start of the next.
const BALLOT_INTERVAL: Duration = Duration::from_secs(1);
/// Time without another ballot after which a session no longer counts as lacking a quorum.
const MISSED_QUORUM_EXPIRY: Duration = Duration::from_secs(10);
/// Factor by which the proposed residual bounds are inflated, to allow for different rounding at a
/// validator.
const ROUNDING_MARGIN: f64 = 1.001;

/// The cycle of the routine ballots, and what the latest ones have found.
#[derive(Default)]
pub(super) struct RoutineBallots {
    state: RoutineState,
    last_ballot: BallotId,
    /// The latest version on which one reached the required agreement.
    agreed_version: Option<SystemVersion>,
    /// Whether the latest one closed without a certificate.
    lacks_quorum: bool,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
enum RoutineState {
    /// Waiting for the session to send a solved `x`.
    #[default]
    AwaitingState,
    AwaitingVotes(BallotId),
    /// Waiting out the interval before the validators are next asked to vote on the session's
    /// solution. The previous ballot still accepts late votes.
    Paused,
}

pub(super) struct OpenBallot {
    pub ballot: Ballot,
    /// When the ballot was opened, until it has reached its quorum.
    opened_at: Option<Moment>,
    /// The convergence signal that awaits the result of a routine ballot.
    signal: Option<ConvergenceSignal>,
    /// Keeps the proposal and its replica alive. Validator links skip a proposal that has been
    /// dropped.
    _round: Arc<Round>,
}

/// The tally of a ballot that has reached a quorum or closed.
pub(super) struct BallotOutcome {
    ballot: BallotId,
    pub certification: Certification,
}

impl ConsensusCoordinator {
    /// Proposes the solution `x` to the validators. Opens a routine ballot if one is due and `x`
    /// is not yet agreed on, and one ballot for each client with a nonce that has none.
    pub(super) fn propose(
        &mut self,
        x: Arc<Vec<f64>>,
        signal: ConvergenceSignal,
        ctx: &mut Context<Self>,
    ) {
        let is_current = |certificate: &Certificate| {
            certificate.statement.system_version == self.version
                && certificate.x.as_ref() == Some(&x)
        };
        let mut is_routine = self.routine.state == RoutineState::AwaitingState;
        let has_agreement = self.routine.agreed_version == Some(self.version);
        if is_routine && has_agreement && self.latest_certificate().is_some_and(is_current) {
            self.notify_session(FromCoordinator::WantsNextState);
            is_routine = false;
        }

        let nonces = self.nonces_without_ballot();
        if !is_routine && nonces.is_empty() {
            return;
        }
        let Some(mut replica) = self.replica.take() else { return };

        self.flush_batch();
        let CoordinatorContext { environment, keys, .. } = self.context.clone();
        let id = self.id;
        let version = self.version;
        let build = move || (build_proposal(&keys, id, version, &mut replica, x), replica);
        let built = async move { environment.spawn_blocking(build).await };

        // `wait` leaves new updates in the mailbox, so that they reach the validators after the
        // proposal.
        ctx.wait(built.into_actor(self).map(move |built, coordinator, ctx| {
            let Ok((proposal, replica)) = built else {
                coordinator.end(NodeError::Stopped, ctx);
                return;
            };
            if is_routine {
                let round = coordinator.open_ballot(proposal.clone(), Some(signal), &replica, ctx);
                let ballot = round.ballot;
                coordinator.routine.state = RoutineState::AwaitingVotes(ballot);
                coordinator.routine.last_ballot = ballot;
                coordinator.schedule(round.timeout(), ctx, move |coordinator, ctx| {
                    coordinator.close_ballot(ballot, ctx)
                });
            }
            for (client, nonce) in nonces {
                let mut proposal = proposal.clone();
                proposal.statement.nonce = nonce;
                let ballot = coordinator.open_ballot(proposal, None, &replica, ctx).ballot;
                coordinator.clients.entry(client).and_modify(|client| client.ballot = Some(ballot));
            }
            coordinator.replica = Some(replica);
        }));
    }

    /// Signs `proposal` and sends it to every validator. Only a routine ballot has a `signal`.
    fn open_ballot(
        &mut self,
        proposal: Proposal,
        signal: Option<ConvergenceSignal>,
        replica: &Replica,
        ctx: &Context<Self>,
    ) -> Arc<Round> {
        self.proposed_version = Some(self.version);
        self.last_ballot = self.last_ballot.next();
        let id = self.last_ballot;

        let CoordinatorContext { environment, keys, .. } = &self.context;
        let proposer = keys
            .signer
            .as_ref()
            .map(|signer| signer.sign(&proposal.statement.signed_bytes(VoteKind::Proposed)));
        let proposal = Arc::new(Proposal { proposer, ..proposal });
        let ballot = Ballot::new(Arc::clone(&proposal), &keys.validators, environment);

        let reply_to = ctx.address().downgrade().recipient();
        let round = Arc::new(Round { ballot: id, proposal, replica: replica.clone(), reply_to });
        for link in &self.links {
            link.propose(&round);
        }

        let opened_at = Some(environment.clock.now());
        self.ballots
            .insert(id, OpenBallot { ballot, opened_at, signal, _round: Arc::clone(&round) });
        round
    }

    /// Stops accepting validators' votes on a proposed solution, and reports the tally to the
    /// session and to the clients waiting for it.
    pub(super) fn close_ballot(&mut self, id: BallotId, ctx: &mut Context<Self>) {
        let Some(OpenBallot { ballot, signal, .. }) = self.ballots.remove(&id) else { return };
        let outcome = ballot.outcome();
        let vote = signal.map(|signal| self.tally(signal, &outcome));
        let is_routine = signal.is_some();
        if is_routine && outcome.certified {
            self.clear_missed_quorum();
        } else if is_routine {
            self.report_missed_quorum(&outcome, ctx);
        }

        if outcome.is_superseded() {
            let delay = new_epoch_delay(ballot.statement().system_version);
            self.schedule(delay, ctx, |coordinator, _| {
                let decided = coordinator.decided.as_ref();
                if decided.is_some_and(|latest| !latest.certification.certified) {
                    coordinator.notify_session(FromCoordinator::WantsNewEpoch);
                }
            });
        }

        self.decide(id, outcome.clone(), ctx);
        if let Some(vote) = vote {
            self.notify_session(FromCoordinator::Voted(vote));
        }
        self.respond(|_, client| client.ballot == Some(id), &Ok(outcome), ctx);
    }

    /// Records the tally of a validator vote that has reached a quorum or closed. If it produced a
    /// certificate, notifies the session and the waiting clients. Called again for late votes.
    fn decide(&mut self, id: BallotId, outcome: Certification, ctx: &mut Context<Self>) {
        let is_latest =
            |other: &Option<BallotOutcome>| other.as_ref().is_none_or(|other| other.ballot <= id);
        // A ballot that requires more than a quorum stays open until its timeout.
        let awaited = self.ballots.get(&id).and_then(|open| open.signal);
        let needs_more_votes = awaited.is_some_and(|signal| !is_agreed(&signal, &outcome));

        if let Some(certificate) = &outcome.certificate
            && is_latest(&self.certified)
        {
            self.notify_session(FromCoordinator::Certified(certificate.statement.system_version));
            self.certified = Some(BallotOutcome { ballot: id, certification: outcome.clone() });
            self.respond_to_readers(ctx);
        }
        if is_latest(&self.decided) {
            self.decided = Some(BallotOutcome { ballot: id, certification: outcome });
        }

        if self.routine.state == RoutineState::AwaitingVotes(id) && !needs_more_votes {
            self.routine.state = RoutineState::Paused;
            self.schedule(BALLOT_INTERVAL, ctx, move |coordinator, ctx| {
                coordinator.close_ballot(id, ctx);
                coordinator.routine.state = RoutineState::AwaitingState;
                coordinator.notify_session(FromCoordinator::WantsState);
            });
        }
    }

    /// Reports a routine ballot that has closed without a quorum. Only the first in a row is an event.
    fn report_missed_quorum(&mut self, outcome: &Certification, ctx: &mut Context<Self>) {
        let recorder = &self.context.environment.recorder;
        recorder.measure(Measurement::BallotFailed);
        if !self.routine.lacks_quorum {
            self.routine.lacks_quorum = true;
            recorder.record(Event::QuorumMissed {
                session: self.id,
                signed: outcome.signed,
                quorum: outcome.quorum,
                reasons: outcome.describe_unconfirmed(),
            });
        }

        let last_ballot = self.last_ballot;
        self.schedule(MISSED_QUORUM_EXPIRY, ctx, move |coordinator, _| {
            // The session has nothing to propose, for example because its system is singular.
            if coordinator.routine.state == RoutineState::AwaitingState
                && coordinator.routine.last_ballot <= last_ballot
            {
                coordinator.clear_missed_quorum();
            }
        });
    }

    /// Records that the session no longer lacks a quorum, if it did.
    pub(super) fn clear_missed_quorum(&mut self) {
        if self.routine.lacks_quorum {
            self.routine.lacks_quorum = false;
            self.context.environment.recorder.record(Event::QuorumRecovered { session: self.id });
        }
    }

    /// Records and returns the final tally of the routine ballot for which `signal` has waited.
    fn tally(&mut self, signal: ConvergenceSignal, outcome: &Certification) -> ClosedVote {
        if is_agreed(&signal, outcome) {
            self.routine.agreed_version = signal.settled_version;
        }
        let repeats_agreement =
            self.context.environment.has_seeded_bug(SeededBug::RepeatsAgreement);
        let tally = match &self.decided {
            Some(previous) if repeats_agreement => &previous.certification,
            _ => outcome,
        };
        ClosedVote {
            signal,
            participants: tally.participants() as u32,
            agreement: tally.agreement(),
            outcomes: tally.validators.iter().map(|report| report.outcome).collect(),
        }
    }
}

/// Returns the delay before a session whose `version` is superseded begins a new epoch.
///
/// It is short at first, because a lost takeover usually costs two epochs: validators have signed the
/// next one for another system. It grows with the epoch, so that a session that stays superseded is not
/// restored all the time.
fn new_epoch_delay(version: SystemVersion) -> Duration {
    const DELAY_PER_EPOCH_MS: u64 = 10;
    Duration::from_millis(DELAY_PER_EPOCH_MS * (epoch_of(version.0) + 1)).min(BALLOT_INTERVAL)
}

/// Returns whether enough validators have confirmed a solution for `signal` to report convergence.
fn is_agreed(signal: &ConvergenceSignal, outcome: &Certification) -> bool {
    signal.criteria.swarm_agreement.is_some_and(|required| outcome.agreement() >= required)
}

/// Builds an unsigned proposal for `x`, with digests and residual bounds but no nonce. Costs
/// O(nnz).
fn build_proposal(
    keys: &Keyring,
    session_id: SessionId,
    system_version: SystemVersion,
    replica: &mut Replica,
    x: Arc<Vec<f64>>,
) -> Proposal {
    let bounds = replica.residual_bounds(&x);
    let statement = Statement {
        validators_digest: keys.validators.digest(),
        session_id,
        system_version,
        matrix_digest: matrix_digest(replica.matrix()),
        vector_digest: vector_digest(replica.b()),
        solution_digest: vector_digest(&x),
        unknowns: x.len() as u64,
        residual_norm_bound: bounds.norm * ROUNDING_MARGIN,
        relative_residual_bound: bounds.relative * ROUNDING_MARGIN,
        nonce: String::new(),
    };
    Proposal { statement, x, proposer: None, replica_bytes: replica.memory_bytes() }
}

impl Handler<ValidatorReplied> for ConsensusCoordinator {
    type Result = ();

    fn handle(
        &mut self,
        ValidatorReplied { ballot: id, result }: ValidatorReplied,
        ctx: &mut Self::Context,
    ) {
        let Some(OpenBallot { ballot, opened_at, .. }) = self.ballots.get_mut(&id) else { return };
        let CoordinatorContext { environment, keys, evidence, .. } = &self.context;
        if let Some(vote) = ballot.record(result, &keys.validators) {
            let previous = self.last_votes.insert(vote.signed.validator.clone(), vote.clone());
            evidence.check_contradiction(&vote, previous.as_slice());
            ballot.report_outvoted(evidence);
        }

        if ballot.is_certified()
            && let Some(opened_at) = opened_at.take()
        {
            let elapsed = environment.clock.now().since(opened_at);
            let Statement { session_id: session, system_version: version, .. } =
                *ballot.statement();
            environment.recorder.measure(Measurement::Certificate { session, version, elapsed });
        }

        if ballot.is_complete() {
            self.close_ballot(id, ctx);
        } else if ballot.is_certified() {
            let outcome = ballot.outcome();
            self.decide(id, outcome, ctx);
        }
    }
}
