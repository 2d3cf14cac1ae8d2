//! The actor that obtains quorum certificates for one session. It replicates accepted updates to
//! the validators, proposes a solution, verifies each vote, and waits for a quorum or the deadline.
//!
//! Routine ballots repeat, with a pause between them, until the current solution is certified with
//! the agreement that the session requires. Their tallies are the ones that subscribers get. A
//! client that sends a nonce gets a dedicated ballot, which that client may cut short.
//!
//! Validators never retract a signature. If they have signed a different system for the current
//! version, the session starts a new epoch, which gives it new version numbers.
//!
//! The coordinator maintains its own replica of the system, so the solve never pauses for a digest,
//! and a validator can be sent exactly the version that a proposal refers to.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use actix::{
    Actor, ActorFutureExt, AsyncContext, Context, Handler, Recipient, SpawnHandle, WrapFuture,
};
use tokio::sync::oneshot;
use weir_policy::durability::epoch_of;
use weir_policy::ids::{SessionId, SystemVersion};
use weir_protocol::stream::frame::ConvergenceSignal;
use weir_protocol::verification::certificate::{
    Certificate, Statement, Vote, VoteKind, matrix_digest, vector_digest,
};
use weir_protocol::verification::certification::{CertificateRequest, Certification, Freshness};
use weir_runtime::environment::Environment;
use weir_runtime::event::Event;
use weir_runtime::keyring::Keyring;
use weir_runtime::measurement::Measurement;
use weir_runtime::moment::Moment;
use weir_runtime::seeded_bug::SeededBug;
use weir_runtime::tasks::race;
use weir_session::error::NodeError;
use weir_session::messages::{ClosedVote, FromCoordinator, RequestCertificate, ToCoordinator};
use weir_session::timer::run_later;
use weir_solver::Update;
use weir_solver::advanced::Replica;

use crate::ballot::Ballot;
use crate::evidence::Evidence;
use crate::validator_link::{CallValidator, Round, ValidatorLink, ValidatorReplied};
use crate::validator_message::{Proposal, UpdateBatch};

/// Pause between the end of one routine ballot (a validator vote on a session's solution that no
/// client has requested) and the start of the next.
const BALLOT_INTERVAL: Duration = Duration::from_secs(1);

/// Returns the delay before a session whose `version` is superseded begins a new epoch.
///
/// It is short at first, because a lost takeover usually costs two epochs: validators have signed the
/// next one for another system. It grows with the epoch, so that a session that stays superseded is not
/// restored all the time.
fn new_epoch_delay(version: SystemVersion) -> Duration {
    const DELAY_PER_EPOCH_MS: u64 = 10;
    Duration::from_millis(DELAY_PER_EPOCH_MS * (epoch_of(version.0) + 1)).min(BALLOT_INTERVAL)
}
/// Time without another ballot after which a session no longer counts as lacking a quorum.
const MISSED_QUORUM_EXPIRY: Duration = Duration::from_secs(10);
/// Maximum time for which a session's accepted updates are collected before they are sent to the
/// validators. They are sent earlier if they reach `MAX_BATCH_EDITS`.
const BATCH_WINDOW: Duration = Duration::from_millis(50);
const MAX_BATCH_EDITS: usize = 1 << 13;
/// Maximum number of clients per session that may wait for a certificate without having sent a
/// nonce. The limit for clients with a nonce is lower, because each needs its own vote, which may
/// retain a version of the system.
pub const MAX_WAITING_READERS: usize = 256;
pub const MAX_WAITING_CHALLENGERS: usize = 16;
/// Factor by which the proposed residual bounds are inflated, to allow for different rounding at a
/// validator.
const ROUNDING_MARGIN: f64 = 1.001;

/// What every session on a node needs to have its solutions certified: the environment, the
/// validators' keys, the record of contradictory votes and a callback for reaching validators.
#[derive(Clone)]
pub struct CoordinatorContext {
    pub environment: Environment,
    pub keys: Arc<Keyring>,
    pub evidence: Evidence,
    pub call_validator: CallValidator,
}

/// The actor that gets one session's solutions certified: it sends updates and proposed solutions
/// to the validators and collects a quorum of signed votes.
pub struct ConsensusCoordinator {
    context: CoordinatorContext,
    id: SessionId,
    /// The session's mailbox or, after the session has ended, the error to return to clients.
    session: Result<Recipient<FromCoordinator>, NodeError>,
    /// A separate copy of the session's `A` and `b`, used to build proposals and to send to
    /// validators without pausing the solve; present while the session is running.
    replica: Option<Replica>,
    version: SystemVersion,
    /// The version of the session's system for which a solution was most recently put to the
    /// validators' vote.
    proposed_version: Option<SystemVersion>,
    batch: Vec<Update>,
    batch_edits: usize,
    links: Vec<ValidatorLink>,
    /// The latest vote of each validator, by name.
    last_votes: BTreeMap<String, Vote>,
    routine: RoutineState,
    /// The latest version on which a routine ballot reached the required agreement.
    agreed_version: Option<SystemVersion>,
    /// Whether the latest routine ballot closed without a certificate.
    lacks_quorum: bool,
    /// The ID of the latest routine ballot.
    last_routine: u64,
    /// The counter from which IDs are assigned to validator ballots and to clients waiting for a
    /// certificate; holds the last ID used.
    last_id: u64,
    ballots: BTreeMap<u64, OpenBallot>,
    clients: BTreeMap<u64, Client>,
    /// The ID and outcome of the latest ballot that reached a quorum. `decided` is the latest one
    /// that finished, with or without a quorum.
    certified: Option<(u64, Certification)>,
    decided: Option<(u64, Certification)>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum RoutineState {
    AwaitingState,
    AwaitingVotes(u64),
    /// Waiting out the interval before the validators are next asked to vote on the session's
    /// solution. The previous ballot still accepts late votes.
    Paused,
}

struct OpenBallot {
    ballot: Ballot,
    /// When the ballot was opened, until it has reached its quorum.
    opened_at: Option<Moment>,
    /// The convergence signal that awaits the result of a routine ballot.
    signal: Option<ConvergenceSignal>,
    /// Keeps the proposal and its replica alive. Validator links skip a proposal that has been
    /// dropped.
    _round: Arc<Round>,
}

/// A pending client request for a certificate (a quorum of validator signatures on the session's
/// solution), with its reply channel and timeout.
struct Client {
    request: CertificateRequest,
    reply: oneshot::Sender<Result<Certification, NodeError>>,
    /// The handle of the timer that answers a client waiting for a certificate when its timeout
    /// expires or it cancels the request.
    deadline: SpawnHandle,
    /// The ID of the validator vote held just for this client because it sent a nonce; `None`
    /// without a nonce or until a solution is available.
    ballot: Option<u64>,
    _token: Arc<()>,
}

impl Client {
    /// Returns whether a certificate for `version` is recent enough for the request. Always `false`
    /// for a request with a nonce.
    fn is_satisfied_by(&self, version: Option<SystemVersion>) -> bool {
        matches!(self.request.freshness, Freshness::AtLeast(required) if required <= version)
    }

    fn nonce(&self) -> Option<&String> {
        match &self.request.freshness {
            Freshness::Fresh(nonce) => Some(nonce),
            Freshness::AtLeast(_) => None,
        }
    }
}

impl ConsensusCoordinator {
    pub fn new(
        context: CoordinatorContext,
        id: SessionId,
        session: Recipient<FromCoordinator>,
    ) -> Self {
        Self {
            context,
            id,
            session: Ok(session),
            replica: None,
            version: SystemVersion::default(),
            proposed_version: None,
            batch: vec![],
            batch_edits: 0,
            links: vec![],
            last_votes: BTreeMap::new(),
            routine: RoutineState::AwaitingState,
            agreed_version: None,
            lacks_quorum: false,
            last_routine: 0,
            last_id: 0,
            ballots: BTreeMap::new(),
            clients: BTreeMap::new(),
            certified: None,
            decided: None,
        }
    }

    fn start_replication(&mut self, version: SystemVersion, replica: Replica) {
        let CoordinatorContext { environment, keys, call_validator, .. } = &self.context;
        let link = |validator| {
            ValidatorLink::start(
                Arc::clone(call_validator),
                environment.clock.clone(),
                validator,
                self.id,
            )
        };
        self.links = (0..keys.validators.all().len()).map(link).collect();
        self.version = version;
        self.replica = Some(replica);
        self.notify_session(FromCoordinator::WantsState);
    }

    fn apply_updates(&mut self, updates: Vec<Update>, ctx: &mut Context<Self>) {
        let Some(replica) = &mut self.replica else { return };
        if updates.iter().any(|update| replica.apply(update).is_err()) {
            // The session accepted an update by comparing against a value that no client sent, so
            // its memory is corrupted.
            self.context
                .environment
                .recorder
                .record(Event::ReplicaMismatch { session: self.id, version: self.version });
            return self.end(NodeError::Ended, ctx);
        }
        if self.batch.is_empty() {
            self.schedule(BATCH_WINDOW, ctx, |coordinator, _| coordinator.flush_batch());
        }
        self.version.0 += updates.len() as u64;
        self.batch_edits += updates.iter().map(|update| update.len().max(1)).sum::<usize>();
        self.batch.extend(updates);
        if self.batch_edits >= MAX_BATCH_EDITS {
            self.flush_batch();
        }
    }

    /// Continues with a new system. A validator finds that its replica is outdated at the next
    /// update or proposal, and is then sent the whole system.
    fn replace_system(&mut self, version: SystemVersion, replica: Replica) {
        if self.replica.is_some() {
            self.flush_batch();
            self.version = version;
            self.replica = Some(replica);
        }
    }

    fn flush_batch(&mut self) {
        let updates = std::mem::take(&mut self.batch);
        let edits = std::mem::take(&mut self.batch_edits);
        if !updates.is_empty() {
            let batch = Arc::new(UpdateBatch {
                base_version: SystemVersion(self.version.0 - updates.len() as u64),
                updates,
            });
            for link in &self.links {
                link.send(&batch, edits);
            }
        }
    }

    /// Proposes the solution `x` to the validators. Opens the periodic ballot if one is due and `x`
    /// is not yet agreed on, and one ballot for each client with a nonce that has none.
    fn propose(&mut self, x: Arc<Vec<f64>>, signal: ConvergenceSignal, ctx: &mut Context<Self>) {
        let is_current = |certificate: &Certificate| {
            certificate.statement.system_version == self.version
                && certificate.x.as_ref() == Some(&x)
        };
        let mut is_routine = self.routine == RoutineState::AwaitingState;
        let has_agreement = self.agreed_version == Some(self.version);
        if is_routine && has_agreement && self.latest_certificate().is_some_and(is_current) {
            self.notify_session(FromCoordinator::WantsNextState);
            is_routine = false;
        }

        let waiting = self.clients.iter().filter(|(_, client)| client.ballot.is_none());
        let nonces: Vec<_> =
            waiting.filter_map(|(id, client)| Some((*id, client.nonce()?.clone()))).collect();
        let Some(mut replica) = self.replica.take_if(|_| is_routine || !nonces.is_empty()) else {
            return;
        };

        self.flush_batch();
        let CoordinatorContext { environment, keys, .. } = self.context.clone();
        let id = self.id;
        let version = self.version;
        let build = move || (build_proposal(&keys, (id, version), &mut replica, x), replica);
        let built = async move { environment.spawn_blocking(build).await };

        // `wait` leaves new updates in the mailbox, so that they reach the validators after the
        // proposal.
        ctx.wait(built.into_actor(self).map(move |built, coordinator, ctx| {
            let Ok((proposal, replica)) = built else {
                return coordinator.end(NodeError::Stopped, ctx);
            };
            if is_routine {
                let round = coordinator.open_ballot(proposal.clone(), Some(signal), &replica, ctx);
                let ballot = round.ballot;
                coordinator.routine = RoutineState::AwaitingVotes(ballot);
                coordinator.last_routine = ballot;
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

    fn open_ballot(
        &mut self,
        proposal: Proposal,
        signal: Option<ConvergenceSignal>,
        replica: &Replica,
        ctx: &Context<Self>,
    ) -> Arc<Round> {
        self.proposed_version = Some(self.version);
        self.last_id += 1;
        let CoordinatorContext { environment, keys, .. } = &self.context;
        let proposer = keys
            .signer
            .as_ref()
            .map(|own| own.sign(&proposal.statement.signed_bytes(VoteKind::Proposed)));
        let proposal = Arc::new(Proposal { proposer, ..proposal });
        let ballot = Ballot::new(Arc::clone(&proposal), &keys.validators, environment);
        let reply_to = ctx.address().downgrade().recipient();
        let round =
            Arc::new(Round { ballot: self.last_id, proposal, replica: replica.clone(), reply_to });
        for link in &self.links {
            link.propose(&round);
        }
        let opened_at = Some(environment.clock.now());
        self.ballots.insert(
            self.last_id,
            OpenBallot { ballot, opened_at, signal, _round: Arc::clone(&round) },
        );
        round
    }

    /// Stops accepting validators' votes on a proposed solution, and reports the tally to the
    /// session and to the clients waiting for it.
    fn close_ballot(&mut self, id: u64, ctx: &mut Context<Self>) {
        let Some(OpenBallot { ballot, signal, .. }) = self.ballots.remove(&id) else { return };
        let outcome = ballot.outcome();
        let vote = signal.map(|signal| self.tally(signal, &outcome));
        match (signal, outcome.certified) {
            (Some(_), true) => self.report_quorum(None),
            (Some(_), false) => self.report_missed_quorum(&outcome, ctx),
            (None, _) => {}
        }

        if outcome.is_superseded() {
            self.schedule(
                new_epoch_delay(ballot.statement().system_version),
                ctx,
                |coordinator, _| {
                    if coordinator.decided.as_ref().is_some_and(|(_, latest)| !latest.certified) {
                        coordinator.notify_session(FromCoordinator::WantsNewEpoch);
                    }
                },
            );
        }

        self.decide(id, outcome.clone(), ctx);
        if let Some(vote) = vote {
            self.notify_session(FromCoordinator::Voted(vote));
        }
        self.respond(|_, client| client.ballot == Some(id), &Ok(outcome), ctx);
    }

    /// Records the tally of a validator vote that has reached a quorum or closed. If it produced a
    /// certificate, notifies the session and the waiting clients. Called again for late votes.
    fn decide(&mut self, id: u64, outcome: Certification, ctx: &mut Context<Self>) {
        let is_latest = |other: &Option<(u64, _)>| other.as_ref().is_none_or(|other| other.0 <= id);
        // A ballot that requires more than a quorum stays open until its timeout.
        let awaited = self.ballots.get(&id).and_then(|open| open.signal);
        let needs_more_votes = awaited.is_some_and(|signal| !is_agreed(&signal, &outcome));
        if let Some(certificate) = &outcome.certificate
            && is_latest(&self.certified)
        {
            self.notify_session(FromCoordinator::Certified(certificate.statement.system_version));
            self.certified = Some((id, outcome.clone()));
            self.respond_to_readers(ctx);
        }
        if is_latest(&self.decided) {
            self.decided = Some((id, outcome));
        }
        if self.routine == RoutineState::AwaitingVotes(id) && !needs_more_votes {
            self.routine = RoutineState::Paused;
            self.schedule(BALLOT_INTERVAL, ctx, move |coordinator, ctx| {
                coordinator.close_ballot(id, ctx);
                coordinator.routine = RoutineState::AwaitingState;
                coordinator.notify_session(FromCoordinator::WantsState);
            });
        }
    }

    fn report_missed_quorum(&mut self, outcome: &Certification, ctx: &mut Context<Self>) {
        self.context.environment.recorder.measure(Measurement::BallotFailed);
        self.report_quorum(Some(outcome));
        let last_id = self.last_id;
        self.schedule(MISSED_QUORUM_EXPIRY, ctx, move |coordinator, _| {
            // The session has nothing to propose, for example because its system is singular.
            if coordinator.routine == RoutineState::AwaitingState
                && coordinator.last_routine <= last_id
            {
                coordinator.report_quorum(None);
            }
        });
    }

    /// Records an event if the session has lost its quorum in the ballot `missed`, or regained it.
    fn report_quorum(&mut self, missed: Option<&Certification>) {
        if std::mem::replace(&mut self.lacks_quorum, missed.is_some()) != missed.is_some() {
            let session = self.id;
            self.context.environment.recorder.record(match missed {
                Some(outcome) => Event::QuorumMissed {
                    session,
                    signed: outcome.signed,
                    quorum: outcome.quorum,
                    reasons: outcome.describe_unconfirmed(),
                },
                None => Event::QuorumRecovered { session },
            });
        }
    }

    /// Records and returns the final tally of the routine ballot for which `signal` has waited.
    fn tally(&mut self, signal: ConvergenceSignal, outcome: &Certification) -> ClosedVote {
        if is_agreed(&signal, outcome) {
            self.agreed_version = signal.settled_version;
        }
        let is_stale = self.context.environment.has_seeded_bug(SeededBug::RepeatsAgreement);
        let tally = self.decided.as_ref().filter(|_| is_stale).map_or(outcome, |(_, last)| last);
        ClosedVote {
            signal,
            participants: tally.participants() as u32,
            agreement: tally.agreement(),
            outcomes: tally.validators.iter().map(|report| report.outcome).collect(),
        }
    }

    fn add_client(
        &mut self,
        message: RequestCertificate,
        _token: Arc<()>,
        ctx: &mut Context<Self>,
    ) {
        let RequestCertificate { mut request, reply_to: reply, cancelled } = message;
        if request.freshness == Freshness::AtLeast(None) {
            request.freshness = Freshness::AtLeast(Some(self.version));
        }

        self.last_id += 1;
        let id = self.last_id;
        let is_fresh = matches!(request.freshness, Freshness::Fresh(_));
        let waiting =
            self.clients.values().filter(|other| other.nonce().is_some() == is_fresh).count();
        let timeout = self.context.environment.clock.sleep(request.timeout);
        let expiry = race(timeout, async { drop(cancelled.await) }).into_actor(self);
        let deadline =
            ctx.spawn(expiry.map(move |(), coordinator, ctx| coordinator.expire_client(id, ctx)));
        self.clients.insert(id, Client { request, reply, deadline, ballot: None, _token });
        self.respond_to_readers(ctx);

        let is_full =
            waiting >= if is_fresh { MAX_WAITING_CHALLENGERS } else { MAX_WAITING_READERS };
        let error = match &self.session {
            Err(ended) => ended.clone(),
            Ok(_) if is_full => NodeError::TooManyWaiting { waiting },
            Ok(_) if is_fresh => return self.notify_session(FromCoordinator::WantsState),
            Ok(_) => return,
        };
        self.respond(|other, _| other == id, &Err(error), ctx);
    }

    /// Responds to a client whose wait for a certificate has timed out, with the validators' votes
    /// so far if there are any, and otherwise with an error.
    fn expire_client(&mut self, id: u64, ctx: &mut Context<Self>) {
        let Some(client) = self.clients.get(&id) else { return };
        if let Some(ballot) = client.ballot {
            return self.close_ballot(ballot, ctx);
        }
        let open = self.ballots.values().next_back().map(|open| open.ballot.outcome());
        let decided = self.decided.as_ref().map(|(_, outcome)| outcome.clone());
        let failed = decided
            .into_iter()
            .chain(open)
            .find(|outcome| !outcome.certified && client.is_satisfied_by(self.proposed_version));
        self.respond(|other, _| other == id, &failed.ok_or(NodeError::NotCertifiedYet), ctx);
    }

    fn respond_to_readers(&mut self, ctx: &mut Context<Self>) {
        let Some((_, outcome)) = self.certified.clone() else { return };
        let version = self.latest_certificate().map(|latest| latest.statement.system_version);
        self.respond(|_, client| client.is_satisfied_by(version), &Ok(outcome), ctx);
    }

    fn respond(
        &mut self,
        predicate: impl Fn(u64, &Client) -> bool,
        result: &Result<Certification, NodeError>,
        ctx: &mut Context<Self>,
    ) {
        for (_, Client { request, reply: reply_to, deadline, .. }) in
            self.clients.extract_if(.., |id, client| predicate(*id, client))
        {
            ctx.cancel_future(deadline);
            let mut result = result.clone();
            if !request.include_solution
                && let Ok(certification) = &mut result
                && let Some(certificate) = &mut certification.certificate
            {
                certificate.x = None;
            }
            // The client may have disconnected.
            drop(reply_to.send(result));
        }
    }

    /// Stops certification and fails all waiting clients. The latest certificate is retained only
    /// if `reason` is `NodeError::Ended`.
    fn end(&mut self, reason: NodeError, ctx: &mut Context<Self>) {
        self.session = Err(reason.clone());
        self.replica = None;
        self.decided = None;
        self.certified.take_if(|_| reason != NodeError::Ended);
        self.links.clear();
        self.report_quorum(None);
        self.ballots.clear();
        self.respond(|_, _| true, &Err(reason), ctx);
    }

    fn latest_certificate(&self) -> Option<&Certificate> {
        self.certified.as_ref()?.1.certificate.as_ref()
    }

    fn notify_session(&self, message: FromCoordinator) {
        if let Ok(session) = &self.session {
            session.do_send(message);
        }
    }

    fn schedule(
        &self,
        delay: Duration,
        ctx: &mut Context<Self>,
        callback: impl FnOnce(&mut Self, &mut Context<Self>) + 'static,
    ) -> SpawnHandle {
        run_later(ctx, &self.context.environment.clock, delay, callback)
    }
}

/// Returns whether enough validators have confirmed a solution for `signal` to report convergence.
fn is_agreed(signal: &ConvergenceSignal, outcome: &Certification) -> bool {
    signal.criteria.swarm_agreement.is_some_and(|required| outcome.agreement() >= required)
}

/// Builds an unsigned proposal for `x`, with digests and residual bounds but no nonce. Costs
/// O(nnz).
fn build_proposal(
    keys: &Keyring,
    (session_id, system_version): (SessionId, SystemVersion),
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

impl Actor for ConsensusCoordinator {
    type Context = Context<Self>;
}

impl Handler<ToCoordinator> for ConsensusCoordinator {
    type Result = ();

    fn handle(&mut self, message: ToCoordinator, ctx: &mut Self::Context) {
        match message {
            ToCoordinator::Opened(version, replica) => self.start_replication(version, replica),
            ToCoordinator::Accepted(updates) => self.apply_updates(updates, ctx),
            ToCoordinator::Replaced(version, replica) => self.replace_system(version, replica),
            ToCoordinator::Settled(x, signal) => self.propose(x, signal, ctx),
            ToCoordinator::Request(message, token) => self.add_client(message, token, ctx),
            ToCoordinator::Ended(reason) => self.end(reason, ctx),
        }
    }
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
        if let Some(opened_at) = opened_at.take_if(|_| ballot.is_certified()) {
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
