//! Validators that lie. Their actors are honest: a wrapper around each connection reads what arrives and rewrites what
//! leaves. Liars share their keys and all that they see.
//!
//! They tell the [`Audit`] which votes they have got and what they have made up. They do not write to the store, and do
//! not pose as the present owner of another node's session: certificates promise nothing against that.

mod stream;

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, PoisonError};

use futures_util::future::LocalBoxFuture;
use weir_solver::CsrMatrix;
use weir_solver::advanced::{LinearSystem, Replica};

use crate::ids::{NodeId, PublicKey, SessionId, SystemVersion};
use crate::policy::durability::{first_number, life_of};
use crate::protocol::certificate::{Signed, Stance, Statement, Vote, matrix_digest, vector_digest};
use crate::protocol::keys::SigningKey;
use crate::runtime::clock::Clock;
use crate::runtime::links::{ByteStream, Links};
use crate::runtime::moment::Moment;
use crate::simulation::audit::Audit;
use crate::simulation::faults::{FaultKind, NodeFault};
use crate::simulation::store::node_at;
use crate::simulation::trace::Trace;
use crate::swarm::duty::{Duty, Proposal, Testimony};
use crate::swarm::message::{Answer, CallId, Message, Request, Task};

use self::stream::LyingStream;

/// By how much one entry of a false `x` is off.
const SOLUTION_ERROR: f64 = 1e-4;

/// All liars of a world.
#[derive(Debug)]
pub struct Liars {
    keys: BTreeMap<NodeId, SigningKey>,
    /// In the order of their beginnings.
    lies: Vec<NodeFault>,
    audit: Audit,
    clock: Clock,
    trace: Trace,
    told: Mutex<BTreeMap<FaultKind, u64>>,
}

#[derive(Debug)]
struct LyingLinks {
    inner: Arc<dyn Links>,
    liars: Arc<Liars>,
    node: NodeId,
}

/// A liar at one connection.
struct Liar {
    all: Arc<Liars>,
    node: NodeId,
    /// Known where the liar is the one that asks.
    peer: Option<NodeId>,
    /// Its own calls count down from the last id. Its node ignores their replies.
    last_call: CallId,
    /// Versions for which it has made such calls.
    tried: BTreeSet<(SessionId, SystemVersion)>,
    /// What the peer has proposed last.
    proposed: Option<Vote>,
}

impl Liars {
    pub fn new(
        keys: BTreeMap<NodeId, SigningKey>,
        lies: Vec<NodeFault>,
        audit: Audit,
        clock: Clock,
        trace: Trace,
    ) -> Arc<Self> {
        Arc::new(Self { keys, lies, audit, clock, trace, told: Mutex::default() })
    }

    /// Wraps the connections that a node makes, if it is a liar.
    pub fn links(self: &Arc<Self>, node: NodeId, inner: Arc<dyn Links>) -> Arc<dyn Links> {
        Arc::new(LyingLinks { inner, liars: Arc::clone(self), node })
    }

    /// Wraps a connection of a node, if it is a liar. `peer` is none for one that it has accepted.
    pub fn wrap(
        self: &Arc<Self>,
        node: NodeId,
        peer: Option<NodeId>,
        stream: Box<dyn ByteStream>,
    ) -> Box<dyn ByteStream> {
        if !self.keys.contains_key(&node) {
            return stream;
        }
        let (all, last_call) = (Arc::clone(self), CallId(u64::MAX));
        let liar = Liar { all, node, peer, last_call, tried: BTreeSet::new(), proposed: None };
        Box::new(LyingStream::new(stream, liar))
    }

    /// How often each lie was told. One that had no occasion is missing.
    pub fn told(&self) -> BTreeMap<FaultKind, u64> {
        self.told.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    fn vote(&self, node: NodeId, stance: Stance, statement: Statement) -> Vote {
        let signature = self.keys[&node].sign(&statement.message(stance));
        Vote { stance, statement, signed: Signed { validator: node.to_string(), signature } }
    }
}

impl Links for LyingLinks {
    fn connect(
        &self,
        address: SocketAddr,
        key: PublicKey,
    ) -> LocalBoxFuture<'static, io::Result<Box<dyn ByteStream>>> {
        let (connected, liars, node) =
            (self.inner.connect(address, key), Arc::clone(&self.liars), self.node);
        Box::pin(async move { Ok(liars.wrap(node, node_at(address), connected.await?)) })
    }
}

impl Liar {
    fn hear(&mut self, message: Message) {
        match message {
            Message::Reply(_, Ok(Answer::Testimony(Testimony::Voted(vote)))) => {
                self.all.audit.see_vote(&vote)
            }
            Message::Ask(_, Request { task: Task::Witness(_, Duty::Check(proposal)), .. }) => {
                let Proposal { statement, proposer, .. } = Arc::unwrap_or_clone(proposal);
                self.proposed =
                    proposer.map(|signed| Vote { stance: Stance::Proposed, statement, signed });
            }
            _ => {}
        }
    }

    /// What leaves in the place of a message.
    fn say(&mut self, message: Message) -> Vec<Message> {
        match message {
            Message::Reply(id, Ok(Answer::Testimony(testimony))) => {
                let reply = |testimony| Message::Reply(id, Ok(Answer::Testimony(testimony)));
                self.testify(testimony).map(reply).into_iter().collect()
            }
            Message::Ask(id, mut request) => {
                let peer = self.peer.expect("who asks has connected");
                let mut tasks = self.revive_earlier_lives(peer);
                if let Task::Witness(_, Duty::Check(proposal)) = request.task.clone() {
                    tasks.extend(self.propose(peer, proposal));
                    request.task = tasks.pop().expect("there is a proposal");
                }
                let call = |task| {
                    self.last_call.0 -= 1;
                    Message::Ask(self.last_call, Request { task, ..request.clone() })
                };
                tasks.into_iter().map(call).chain([Message::Ask(id, request.clone())]).collect()
            }
            other => vec![other],
        }
    }

    /// What it says as a witness.
    fn testify(&self, testimony: Testimony) -> Option<Testimony> {
        use FaultKind::{
            FalseVerdict, InvalidSignature, MismatchedVote, ReplayedVote, WithheldVotes,
        };
        let lie = self.lie_among(&[
            FalseVerdict,
            InvalidSignature,
            ReplayedVote,
            MismatchedVote,
            WithheldVotes,
        ]);
        let (Some(lie), Testimony::Voted(vote)) = (lie, &testimony) else { return Some(testimony) };
        let Vote { stance, mut statement, mut signed } = (**vote).clone();
        self.note(lie, &statement, &format!("in place of {stance:?}"));
        let vote = match lie {
            FalseVerdict if stance == Stance::Confirmed => {
                self.all.vote(self.node, Stance::Refuted, statement)
            }
            FalseVerdict => self.all.vote(self.node, Stance::Confirmed, statement),
            InvalidSignature => {
                signed.signature.0[0] ^= 1;
                Vote { stance, statement, signed }
            }
            ReplayedVote => match self.all.keys.keys().find(|other| **other != self.node) {
                Some(accomplice) => self.all.vote(*accomplice, stance, statement),
                None => self.proposed.clone().expect("it was asked by a validator"),
            },
            MismatchedVote => {
                statement.vector_digest.0[0] ^= 1;
                self.all.vote(self.node, stance, statement)
            }
            _ => return None,
        };
        Some(Testimony::Voted(Box::new(vote)))
    }

    /// What it sends as an owner. The last task stands for the proposal.
    fn propose(&mut self, peer: NodeId, proposal: Arc<Proposal>) -> Vec<Task> {
        use FaultKind::{DoubleProposal, Equivocation, FalseSolution};
        let (statement, audit) = (&proposal.statement, self.all.audit.clone());
        let (session, version) = (statement.session_id, statement.system_version);
        audit.see_solution(&proposal.x);
        let truth = Task::Witness(session, Duty::Check(Arc::clone(&proposal)));
        let Some(lie) = self.lie_among(&[FalseSolution, Equivocation, DoubleProposal]) else {
            return vec![truth];
        };
        let signed = audit.latest_votes(peer).remove(&session);
        let signed = signed.filter(|signed| life_of(signed.system_version.0) == life_of(version.0));
        let (about, tasks) = match (lie, &signed) {
            (FalseSolution, _) => {
                let mut x = proposal.x.to_vec();
                x[0] += SOLUTION_ERROR;
                (statement, vec![self.check(statement.clone(), x)])
            }
            // Over eight versions, each subset of three witnesses gets the other system.
            (Equivocation, _) if version.0 >> (peer.0 % 3) & 1 == 1 => {
                (statement, self.make_up(statement).into())
            }
            (DoubleProposal, Some(signed))
                if self.tried.insert((session, signed.system_version)) =>
            {
                (signed, self.make_up(signed).into_iter().chain([truth]).collect())
            }
            _ => return vec![truth],
        };
        audit.see_owner_lie(about, self.all.clock.now());
        self.note(lie, about, &format!("to {peer}"));
        tasks
    }

    /// Asks for a vote in the life before the latest in which the peer is known to have signed, for each session.
    fn revive_earlier_lives(&mut self, peer: NodeId) -> Vec<Task> {
        let Some(lie) = self.lie_among(&[FaultKind::StaleEpoch]) else { return vec![] };
        let mut tasks = vec![];
        for (session, signed) in self.all.audit.latest_votes(peer) {
            let earlier =
                first_number(life_of(signed.system_version.0)).checked_sub(1).map(SystemVersion);
            if let Some(system_version) = earlier.filter(|it| self.tried.insert((session, *it))) {
                let statement = Statement { system_version, ..signed };
                self.all.audit.see_outlived(&statement);
                self.note(lie, &statement, &format!("to {peer}"));
                tasks.extend(self.make_up(&statement));
            }
        }
        tasks
    }

    /// A copy of `I x = 1` under the version of this statement, and a true claim about it.
    fn make_up(&self, like: &Statement) -> [Task; 2] {
        let ones = vec![1.0; like.unknowns as usize];
        let matrix = CsrMatrix::eye(ones.len());
        let statement = Statement {
            matrix_digest: matrix_digest(&matrix),
            vector_digest: vector_digest(&ones),
            residual_norm_bound: f64::EPSILON,
            relative_residual_bound: f64::EPSILON,
            nonce: String::new(),
            ..like.clone()
        };
        let system = LinearSystem::new(matrix, ones.clone()).expect("it is square and finite");
        self.all.audit.see_made_up(&statement, &system);
        let hold = Duty::Hold(statement.system_version, Replica::from(system));
        [Task::Witness(statement.session_id, hold), self.check(statement, ones)]
    }

    /// Proposes that the statement holds of this `x`.
    fn check(&self, statement: Statement, x: Vec<f64>) -> Task {
        let (statement, x) =
            (Statement { solution_digest: vector_digest(&x), ..statement }, Arc::new(x));
        self.all.audit.see_solution(&x);
        let Vote { statement, signed, .. } = self.all.vote(self.node, Stance::Proposed, statement);
        let proposal = Proposal { statement, x, proposer: Some(signed), copy_bytes: 0 };
        Task::Witness(proposal.statement.session_id, Duty::Check(Arc::new(proposal)))
    }

    /// Which of these lies it tells now. Of several, that which has begun last.
    fn lie_among(&self, kinds: &[FaultKind]) -> Option<FaultKind> {
        let now = self.all.clock.now().since(Moment::default());
        let lasts = |lie: &&NodeFault| {
            now.checked_sub(lie.at.0).is_some_and(|since| since < lie.duration.0)
        };
        let own = self.all.lies.iter().filter(|lie| lie.node == self.node.0);
        own.filter(lasts).map(|lie| lie.kind).rfind(|kind| kinds.contains(kind))
    }

    fn note(&self, lie: FaultKind, about: &Statement, how: &str) {
        let Liars { told, trace, clock, .. } = &*self.all;
        *told.lock().unwrap_or_else(PoisonError::into_inner).entry(lie).or_default() += 1;
        let what = format!(
            "{} {how}: {} at version {}",
            lie.as_str(),
            about.session_id,
            about.system_version.0
        );
        trace.note(clock.now(), &format!("liar/{}", self.node), what);
    }
}
