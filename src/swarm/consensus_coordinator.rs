//! The actor that has the states of one session certified (plan 3.5). It passes accepted updates on to the witnesses,
//! proposes a solved state, checks each vote, and waits for the quorum or the deadline.
//!
//! Routine ballots follow each other with a pause, until the present state has its certificate. A client that sends a
//! nonce gets a ballot of its own.
//!
//! Witnesses never take a signature back. If they have signed another system for the present version, the session begins
//! a new life, and with it new versions.
//!
//! The coordinator has its own copy of the system. So the solve never stops for a digest, and a witness can be sent the
//! very version that a proposal is about.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use actix::{
    Actor, ActorFutureExt, AsyncContext, Context, Handler, Recipient, SpawnHandle, WrapFuture,
};
use tokio::sync::oneshot;
use weir_solver::Update;
use weir_solver::advanced::Replica;

use crate::ids::{SessionId, SystemVersion};
use crate::protocol::certificate::{
    Certificate, Stance, Statement, Vote, matrix_digest, vector_digest,
};
use crate::protocol::certification::{
    CertificateRequest, Certification, Said, SwarmConsensus, Wanted,
};
use crate::runtime::environment::Environment;
use crate::runtime::event::Event;
use crate::runtime::keys::Keys;
use crate::runtime::tasks::first_of;
use crate::session::messages::{
    AskCertificate, CostsUnavailable, FromCoordinator, QuestionUnavailable, ToCoordinator,
};
use crate::session::timer::run_later;
use crate::swarm::ballot::Ballot;
use crate::swarm::duty::{Proposal, Updates};
use crate::swarm::evidence::Evidence;
use crate::swarm::witness_link::{AskWitness, Motion, WitnessHeard, WitnessLink};

/// Between the end of a routine ballot and the next one.
const PAUSE: Duration = Duration::from_secs(1);
/// Updates are gathered for so long, or until they have so many edits.
const GATHERING: Duration = Duration::from_millis(50);
const GATHERED_EDITS_MAX: usize = 1 << 13;
/// Clients that may wait for a certificate, and for ballots of their own. Each ballot may hold a version of the system.
const READERS_MAX: usize = 256;
const CHALLENGERS_MAX: usize = 16;
/// Claims are rounded up by this factor, so that a witness may round in another way.
const MARGIN: f64 = 1.001;

/// What all coordinators of a node have in common.
#[derive(Clone)]
pub struct Surroundings {
    pub environment: Environment,
    pub keys: Arc<Keys>,
    pub evidence: Evidence,
    pub ask: AskWitness,
}

pub struct ConsensusCoordinator {
    around: Surroundings,
    id: SessionId,
    /// Or why it takes no more questions.
    session: Result<Recipient<FromCoordinator>, CostsUnavailable>,
    /// There while the session runs.
    replica: Option<Replica>,
    version: SystemVersion,
    /// That of the latest ballot.
    proposed: Option<SystemVersion>,
    gathered: Vec<Update>,
    gathered_edits: usize,
    links: Vec<WitnessLink>,
    /// The last vote of each validator.
    votes: BTreeMap<String, Vote>,
    routine: Routine,
    /// Numbers ballots and clients.
    counter: u64,
    ballots: BTreeMap<u64, Open>,
    clients: BTreeMap<u64, Client>,
    /// The latest ballot that has found its quorum, and the latest that is decided either way.
    certified: Option<(u64, Certification)>,
    decided: Option<(u64, Certification)>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Routine {
    AwaitsState,
    AwaitsVotes(u64),
    /// The last ballot takes late votes meanwhile.
    Pauses,
}

struct Open {
    ballot: Ballot,
    /// Witnesses are asked as long as it is held here.
    _motion: Arc<Motion>,
}

struct Client {
    request: CertificateRequest,
    answer: oneshot::Sender<Result<Certification, QuestionUnavailable>>,
    /// Fires when the wait expires or is cancelled.
    deadline: SpawnHandle,
    /// Its own, once there was a solved state.
    ballot: Option<u64>,
    _token: Arc<()>,
}

impl Client {
    /// Whether any certificate of this version would do.
    fn is_served_by(&self, version: Option<SystemVersion>) -> bool {
        matches!(self.request.wanted, Wanted::AtLeast(wanted) if wanted <= version)
    }

    fn nonce(&self) -> Option<&String> {
        match &self.request.wanted {
            Wanted::Fresh(nonce) => Some(nonce),
            Wanted::AtLeast(_) => None,
        }
    }
}

impl ConsensusCoordinator {
    pub fn new(around: Surroundings, id: SessionId, session: Recipient<FromCoordinator>) -> Self {
        Self {
            around,
            id,
            session: Ok(session),
            replica: None,
            version: SystemVersion::default(),
            proposed: None,
            gathered: vec![],
            gathered_edits: 0,
            links: vec![],
            votes: BTreeMap::new(),
            routine: Routine::AwaitsState,
            counter: 0,
            ballots: BTreeMap::new(),
            clients: BTreeMap::new(),
            certified: None,
            decided: None,
        }
    }

    fn begin(&mut self, version: SystemVersion, replica: Replica) {
        let Surroundings { environment, keys, ask, .. } = &self.around;
        let link = |validator| {
            WitnessLink::start(Arc::clone(ask), environment.clock.clone(), validator, self.id)
        };
        self.links = (0..keys.validators.all().len()).map(link).collect();
        (self.version, self.replica) = (version, Some(replica));
        self.tell(FromCoordinator::WantsState);
    }

    fn accept(&mut self, deltas: Vec<Update>, ctx: &mut Context<Self>) {
        let Some(replica) = &mut self.replica else { return };
        if deltas.iter().any(|delta| replica.apply(delta).is_err()) {
            // The session has compared with a value that nobody has sent: its memory is altered.
            self.around
                .environment
                .recorder
                .record(Event::ReplicaMismatch { session: self.id, version: self.version });
            return self.end(CostsUnavailable::Ended, ctx);
        }
        if self.gathered.is_empty() {
            self.later(GATHERING, ctx, |coordinator, _| coordinator.send_gathered());
        }
        self.version.0 += deltas.len() as u64;
        self.gathered_edits += deltas.iter().map(|delta| delta.len().max(1)).sum::<usize>();
        self.gathered.extend(deltas);
        if self.gathered_edits >= GATHERED_EDITS_MAX {
            self.send_gathered();
        }
    }

    fn send_gathered(&mut self) {
        let (deltas, edits) =
            (std::mem::take(&mut self.gathered), std::mem::take(&mut self.gathered_edits));
        if !deltas.is_empty() {
            let updates = Arc::new(Updates {
                after: SystemVersion(self.version.0 - deltas.len() as u64),
                deltas,
            });
            self.links.iter().for_each(|link| link.send(&updates, edits));
        }
    }

    /// Opens a ballot on a solved state for each who waits for one.
    fn propose(&mut self, x: Arc<Vec<f64>>, ctx: &mut Context<Self>) {
        let is_of_it = |it: &Certificate| {
            it.statement.system_version == self.version && it.x.as_ref() == Some(&x)
        };
        let mut is_routine = self.routine == Routine::AwaitsState;
        if is_routine && self.latest().is_some_and(is_of_it) {
            self.tell(FromCoordinator::WantsNextState);
            is_routine = false;
        }
        let waiting = self.clients.iter().filter(|(_, client)| client.ballot.is_none());
        let nonces: Vec<_> = waiting
            .filter_map(|(number, client)| Some((*number, client.nonce()?.clone())))
            .collect();
        let Some(mut replica) = self.replica.take_if(|_| is_routine || !nonces.is_empty()) else {
            return;
        };
        self.send_gathered();
        let (Surroundings { environment, keys, .. }, id, version) =
            (self.around.clone(), self.id, self.version);
        let claim = move || (claim(&keys, (id, version), &mut replica, x), replica);
        let claimed = async move { environment.aside(claim).await };
        // Updates wait in the mailbox meanwhile, so that they reach the witnesses after the proposal.
        ctx.wait(claimed.into_actor(self).map(move |claimed, coordinator, ctx| {
            let Ok((proposal, replica)) = claimed else {
                return coordinator.end(CostsUnavailable::Stopped, ctx);
            };
            if is_routine {
                let motion = coordinator.open(proposal.clone(), &replica, ctx);
                let ballot = motion.ballot;
                coordinator.routine = Routine::AwaitsVotes(ballot);
                coordinator.later(motion.patience(), ctx, move |coordinator, ctx| {
                    coordinator.close(ballot, ctx)
                });
            }
            for (client, nonce) in nonces {
                let mut proposal = proposal.clone();
                proposal.statement.nonce = nonce;
                let ballot = coordinator.open(proposal, &replica, ctx).ballot;
                coordinator.clients.entry(client).and_modify(|client| client.ballot = Some(ballot));
            }
            coordinator.replica = Some(replica);
        }));
    }

    fn open(&mut self, proposal: Proposal, replica: &Replica, ctx: &Context<Self>) -> Arc<Motion> {
        self.proposed = Some(self.version);
        self.counter += 1;
        let Surroundings { environment, keys, .. } = &self.around;
        let proposer =
            keys.own.as_ref().map(|own| own.sign(&proposal.statement.message(Stance::Proposed)));
        let proposal = Arc::new(Proposal { proposer, ..proposal });
        let ballot = Ballot::new(Arc::clone(&proposal), &keys.validators, environment);
        let reply_to = ctx.address().downgrade().recipient();
        let motion =
            Arc::new(Motion { ballot: self.counter, proposal, replica: replica.clone(), reply_to });
        self.links.iter().for_each(|link| link.propose(&motion));
        self.ballots.insert(self.counter, Open { ballot, _motion: Arc::clone(&motion) });
        motion
    }

    /// Takes no more votes on a ballot.
    fn close(&mut self, number: u64, ctx: &mut Context<Self>) {
        let Some(Open { ballot, .. }) = self.ballots.remove(&number) else { return };
        let outcome = ballot.outcome();
        if outcome.is_superseded() {
            // Not at once: the next life may be superseded, too.
            self.later(PAUSE, ctx, |coordinator, _| {
                if coordinator.decided.as_ref().is_some_and(|(_, latest)| !latest.certified) {
                    coordinator.tell(FromCoordinator::WantsNewLife);
                }
            });
        }
        self.decide(number, outcome.clone(), ctx);
        self.answer(|_, client| client.ballot == Some(number), &Ok(outcome), ctx);
    }

    /// A ballot has found its quorum or is over. Late votes bring it here again.
    fn decide(&mut self, number: u64, outcome: Certification, ctx: &mut Context<Self>) {
        let is_latest =
            |other: &Option<(u64, _)>| other.as_ref().is_none_or(|other| other.0 <= number);
        if outcome.certified && is_latest(&self.certified) {
            self.certified = Some((number, outcome.clone()));
            self.answer_readers(ctx);
        }
        if is_latest(&self.decided) {
            let Certification { certified, signed, quorum, .. } = outcome;
            if !certified && self.decided.as_ref().is_none_or(|(_, before)| before.certified) {
                self.around.environment.recorder.record(Event::QuorumMissed {
                    session: self.id,
                    signed,
                    quorum,
                });
            }
            self.decided = Some((number, outcome));
        }
        self.tell_consensus();
        if self.routine == Routine::AwaitsVotes(number) {
            self.routine = Routine::Pauses;
            self.later(PAUSE, ctx, move |coordinator, ctx| {
                coordinator.close(number, ctx);
                coordinator.routine = Routine::AwaitsState;
                coordinator.tell(FromCoordinator::WantsState);
            });
        }
    }

    fn tell_consensus(&self) {
        let Some((_, Certification { signed, validators, .. })) = &self.decided else { return };
        let refuted = validators.iter().filter(|witness| witness.outcome == Said::Refuted).count();
        self.tell(FromCoordinator::Decided(SwarmConsensus {
            participating_nodes: (signed + refuted) as u32,
            agreement_level: *signed as f64 / validators.len() as f64,
            certified_version: self.latest().map(|latest| latest.statement.system_version),
        }));
    }

    fn take_client(&mut self, asked: AskCertificate, _token: Arc<()>, ctx: &mut Context<Self>) {
        let AskCertificate { mut request, answer, cancelled } = asked;
        if request.wanted == Wanted::AtLeast(None) {
            request.wanted = Wanted::AtLeast(Some(self.version));
        }
        self.counter += 1;
        let (number, is_fresh) = (self.counter, matches!(request.wanted, Wanted::Fresh(_)));
        let waiting =
            self.clients.values().filter(|other| other.nonce().is_some() == is_fresh).count();
        let timeout = self.around.environment.clock.sleep(request.patience);
        let over = first_of(timeout, async { drop(cancelled.await) }).into_actor(self);
        let deadline =
            ctx.spawn(over.map(move |(), coordinator, ctx| coordinator.give_up(number, ctx)));
        self.clients.insert(number, Client { request, answer, deadline, ballot: None, _token });
        self.answer_readers(ctx);
        let is_full = waiting >= if is_fresh { CHALLENGERS_MAX } else { READERS_MAX };
        let refusal = match &self.session {
            Err(ended) => (*ended).into(),
            Ok(_) if is_full => QuestionUnavailable::TooManyWaiting { waiting },
            Ok(_) if is_fresh => return self.tell(FromCoordinator::WantsState),
            Ok(_) => return,
        };
        self.answer(|other, _| other == number, &Err(refusal), ctx);
    }

    /// Tells a client how far it has come without what it wanted.
    fn give_up(&mut self, number: u64, ctx: &mut Context<Self>) {
        let Some(client) = self.clients.get(&number) else { return };
        if let Some(ballot) = client.ballot {
            return self.close(ballot, ctx);
        }
        let open = self.ballots.values().next_back().map(|open| open.ballot.outcome());
        let decided = self.decided.as_ref().map(|(_, outcome)| outcome.clone());
        let failed = decided
            .into_iter()
            .chain(open)
            .find(|outcome| !outcome.certified && client.is_served_by(self.proposed));
        self.answer(
            |other, _| other == number,
            &failed.ok_or(QuestionUnavailable::NotCertifiedYet),
            ctx,
        );
    }

    fn answer_readers(&mut self, ctx: &mut Context<Self>) {
        let Some((_, outcome)) = self.certified.clone() else { return };
        let version = self.latest().map(|latest| latest.statement.system_version);
        self.answer(|_, client| client.is_served_by(version), &Ok(outcome), ctx);
    }

    fn answer(
        &mut self,
        is_meant: impl Fn(u64, &Client) -> bool,
        answer: &Result<Certification, QuestionUnavailable>,
        ctx: &mut Context<Self>,
    ) {
        for (_, Client { request, answer: caller, deadline, .. }) in
            self.clients.extract_if(.., |number, client| is_meant(*number, client))
        {
            ctx.cancel_future(deadline);
            let mut answer = answer.clone();
            if !request.include_solution {
                answer.iter_mut().flat_map(|it| &mut it.certificate).for_each(|it| it.x = None);
            }
            // Who has gone by now needs no answer.
            drop(caller.send(answer));
        }
    }

    /// Keeps the latest certificate, unless the session goes on elsewhere.
    fn end(&mut self, why: CostsUnavailable, ctx: &mut Context<Self>) {
        (self.session, self.replica, self.decided) = (Err(why), None, None);
        self.certified.take_if(|_| why != CostsUnavailable::Ended);
        self.links.clear();
        self.ballots.clear();
        self.answer(|_, _| true, &Err(why.into()), ctx);
    }

    fn latest(&self) -> Option<&Certificate> {
        self.certified.as_ref()?.1.certificate.as_ref()
    }

    fn tell(&self, news: FromCoordinator) {
        if let Ok(session) = &self.session {
            session.do_send(news);
        }
    }

    fn later(
        &self,
        delay: Duration,
        ctx: &mut Context<Self>,
        then: impl FnOnce(&mut Self, &mut Context<Self>) + 'static,
    ) -> SpawnHandle {
        run_later(ctx, &self.around.environment.clock, delay, then)
    }
}

/// What is true of `x`, as a proposal without nonce and signature. O(nnz).
fn claim(
    keys: &Keys,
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
        vector_digest: vector_digest(replica.rhs()),
        solution_digest: vector_digest(&x),
        unknowns: x.len() as u64,
        residual_norm_bound: bounds.norm * MARGIN,
        relative_residual_bound: bounds.relative * MARGIN,
        nonce: String::new(),
    };
    Proposal { statement, x, proposer: None, copy_bytes: replica.memory_bytes() }
}

impl Actor for ConsensusCoordinator {
    type Context = Context<Self>;
}

impl Handler<ToCoordinator> for ConsensusCoordinator {
    type Result = ();

    fn handle(&mut self, news: ToCoordinator, ctx: &mut Self::Context) {
        match news {
            ToCoordinator::Opened(version, replica) => self.begin(version, replica),
            ToCoordinator::Accepted(deltas) => self.accept(deltas, ctx),
            ToCoordinator::Settled(x) => self.propose(x, ctx),
            ToCoordinator::Asked(asked, token) => self.take_client(asked, token, ctx),
            ToCoordinator::Ended(why) => self.end(why, ctx),
        }
    }
}

impl Handler<WitnessHeard> for ConsensusCoordinator {
    type Result = ();

    fn handle(
        &mut self,
        WitnessHeard { ballot: number, heard }: WitnessHeard,
        ctx: &mut Self::Context,
    ) {
        let Some(Open { ballot, .. }) = self.ballots.get_mut(&number) else { return };
        let Surroundings { keys, evidence, .. } = &self.around;
        if let Some(vote) = ballot.count(heard, &keys.validators) {
            let before = self.votes.insert(vote.signed.validator.clone(), vote.clone());
            evidence.compare(&vote, before.as_slice());
            ballot.name_outvoted(evidence);
        }
        if ballot.is_complete() {
            self.close(number, ctx);
        } else if ballot.is_certified() {
            let outcome = ballot.outcome();
            self.decide(number, outcome, ctx);
        }
    }
}
