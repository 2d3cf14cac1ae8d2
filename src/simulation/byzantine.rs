//! Validators that lie. Their actors are honest: a wrapper around each connection reads what arrives and rewrites what
//! leaves. Liars share their keys and all that they see.
//!
//! They tell the [`Auditor`] which votes they have got and what they have made up. They do not write to the store, and do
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
use crate::policy::durability::{epoch_of, epoch_start};
use crate::protocol::certificate::{
    Statement, ValidatorSignature, Vote, VoteKind, matrix_digest, vector_digest,
};
use crate::protocol::keys::SigningKey;
use crate::runtime::clock::Clock;
use crate::runtime::links::{ByteStream, Links};
use crate::runtime::moment::Moment;
use crate::simulation::audit::Auditor;
use crate::simulation::faults::{FaultKind, NodeFault};
use crate::simulation::store::node_at;
use crate::simulation::trace::Trace;
use crate::swarm::message::{CallId, Message, Operation, Request, Response};
use crate::swarm::validator_message::{Proposal, ValidatorReply, ValidatorRequest};

use self::stream::ByzantineStream;

/// By how much one entry of a false `x` is off.
const SOLUTION_ERROR: f64 = 1e-4;

/// All liars of a world.
#[derive(Debug)]
pub struct Adversary {
    keys: BTreeMap<NodeId, SigningKey>,
    /// In the order of their beginnings.
    faults: Vec<NodeFault>,
    auditor: Auditor,
    clock: Clock,
    trace: Trace,
    fault_counts: Mutex<BTreeMap<FaultKind, u64>>,
}

#[derive(Debug)]
struct ByzantineLinks {
    inner: Arc<dyn Links>,
    adversary: Arc<Adversary>,
    node: NodeId,
}

/// A liar at one connection.
struct Interceptor {
    adversary: Arc<Adversary>,
    node: NodeId,
    /// Known where the liar is the one that asks.
    peer: Option<NodeId>,
    /// Its own calls count down from the last id. Its node ignores their replies.
    last_call: CallId,
    /// Versions for which it has made such calls.
    attempted: BTreeSet<(SessionId, SystemVersion)>,
    /// What the peer has proposed last.
    last_proposal: Option<Vote>,
}

impl Adversary {
    pub fn new(
        keys: BTreeMap<NodeId, SigningKey>,
        faults: Vec<NodeFault>,
        auditor: Auditor,
        clock: Clock,
        trace: Trace,
    ) -> Arc<Self> {
        Arc::new(Self { keys, faults, auditor, clock, trace, fault_counts: Mutex::default() })
    }

    /// Wraps the connections that a node makes, if it is a liar.
    pub fn wrap_links(self: &Arc<Self>, node: NodeId, inner: Arc<dyn Links>) -> Arc<dyn Links> {
        Arc::new(ByzantineLinks { inner, adversary: Arc::clone(self), node })
    }

    /// Wraps a connection of a node, if it is a liar. `peer` is none for one that it has accepted.
    pub fn wrap_stream(
        self: &Arc<Self>,
        node: NodeId,
        peer: Option<NodeId>,
        stream: Box<dyn ByteStream>,
    ) -> Box<dyn ByteStream> {
        if !self.keys.contains_key(&node) {
            return stream;
        }
        let (adversary, last_call) = (Arc::clone(self), CallId(u64::MAX));
        let interceptor = Interceptor {
            adversary,
            node,
            peer,
            last_call,
            attempted: BTreeSet::new(),
            last_proposal: None,
        };
        Box::new(ByzantineStream::new(stream, interceptor))
    }

    /// How often each lie was told. One that had no occasion is missing.
    pub fn fault_counts(&self) -> BTreeMap<FaultKind, u64> {
        self.fault_counts.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    fn vote(&self, node: NodeId, stance: VoteKind, statement: Statement) -> Vote {
        let signature = self.keys[&node].sign(&statement.signed_bytes(stance));
        Vote {
            stance,
            statement,
            signed: ValidatorSignature { validator: node.to_string(), signature },
        }
    }
}

impl Links for ByzantineLinks {
    fn connect(
        &self,
        address: SocketAddr,
        key: PublicKey,
    ) -> LocalBoxFuture<'static, io::Result<Box<dyn ByteStream>>> {
        let (connected, adversary, node) =
            (self.inner.connect(address, key), Arc::clone(&self.adversary), self.node);
        Box::pin(async move { Ok(adversary.wrap_stream(node, node_at(address), connected.await?)) })
    }
}

impl Interceptor {
    fn on_incoming(&mut self, message: Message) {
        match message {
            Message::Reply(_, Ok(Response::Validator(ValidatorReply::Voted(vote)))) => {
                self.adversary.auditor.observe_vote(&vote)
            }
            Message::Request(
                _,
                Request {
                    operation: Operation::Validator(_, ValidatorRequest::Validate(proposal)),
                    ..
                },
            ) => {
                let Proposal { statement, proposer, .. } = Arc::unwrap_or_clone(proposal);
                self.last_proposal =
                    proposer.map(|signed| Vote { stance: VoteKind::Proposed, statement, signed });
            }
            _ => {}
        }
    }

    /// What leaves in the place of a message.
    fn rewrite_outgoing(&mut self, message: Message) -> Vec<Message> {
        match message {
            Message::Reply(id, Ok(Response::Validator(validator_reply))) => {
                let reply =
                    |validator_reply| Message::Reply(id, Ok(Response::Validator(validator_reply)));
                self.rewrite_reply(validator_reply).map(reply).into_iter().collect()
            }
            Message::Request(id, mut request) => {
                let peer = self.peer.expect("who asks has connected");
                let mut operations = self.propose_stale_epochs(peer);
                if let Operation::Validator(_, ValidatorRequest::Validate(proposal)) =
                    request.operation.clone()
                {
                    operations.extend(self.rewrite_proposal(peer, proposal));
                    request.operation = operations.pop().expect("there is a proposal");
                }
                let call = |operation| {
                    self.last_call.0 -= 1;
                    Message::Request(self.last_call, Request { operation, ..request.clone() })
                };
                operations
                    .into_iter()
                    .map(call)
                    .chain([Message::Request(id, request.clone())])
                    .collect()
            }
            other => vec![other],
        }
    }

    /// What it says as a witness.
    fn rewrite_reply(&self, reply: ValidatorReply) -> Option<ValidatorReply> {
        use FaultKind::{
            FalseVerdict, InvalidSignature, MismatchedVote, ReplayedVote, WithheldVotes,
        };
        let fault = self.active_fault(&[
            FalseVerdict,
            InvalidSignature,
            ReplayedVote,
            MismatchedVote,
            WithheldVotes,
        ]);
        let (Some(fault), ValidatorReply::Voted(vote)) = (fault, &reply) else {
            return Some(reply);
        };
        let Vote { stance, mut statement, mut signed } = (**vote).clone();
        self.record_fault(fault, &statement, &format!("in place of {stance:?}"));
        let vote = match fault {
            FalseVerdict if stance == VoteKind::Confirmed => {
                self.adversary.vote(self.node, VoteKind::Refuted, statement)
            }
            FalseVerdict => self.adversary.vote(self.node, VoteKind::Confirmed, statement),
            InvalidSignature => {
                signed.signature.0[0] ^= 1;
                Vote { stance, statement, signed }
            }
            ReplayedVote => match self.adversary.keys.keys().find(|other| **other != self.node) {
                Some(other_node) => self.adversary.vote(*other_node, stance, statement),
                None => self.last_proposal.clone().expect("it was asked by a validator"),
            },
            MismatchedVote => {
                statement.vector_digest.0[0] ^= 1;
                self.adversary.vote(self.node, stance, statement)
            }
            _ => return None,
        };
        Some(ValidatorReply::Voted(Box::new(vote)))
    }

    /// What it sends as an owner. The last task stands for the proposal.
    fn rewrite_proposal(&mut self, peer: NodeId, proposal: Arc<Proposal>) -> Vec<Operation> {
        use FaultKind::{DoubleProposal, Equivocation, FalseSolution};
        let (statement, auditor) = (&proposal.statement, self.adversary.auditor.clone());
        let (session, version) = (statement.session_id, statement.system_version);
        auditor.observe_solution(&proposal.x);
        let original =
            Operation::Validator(session, ValidatorRequest::Validate(Arc::clone(&proposal)));
        let Some(fault) = self.active_fault(&[FalseSolution, Equivocation, DoubleProposal]) else {
            return vec![original];
        };
        let signed = auditor.latest_votes(peer).remove(&session);
        let signed =
            signed.filter(|signed| epoch_of(signed.system_version.0) == epoch_of(version.0));
        let (target, operations) = match (fault, &signed) {
            (FalseSolution, _) => {
                let mut x = proposal.x.to_vec();
                x[0] += SOLUTION_ERROR;
                (statement, vec![self.validate_operation(statement.clone(), x)])
            }
            // Over eight versions, each subset of three witnesses gets the other system.
            (Equivocation, _) if version.0 >> (peer.0 % 3) & 1 == 1 => {
                (statement, self.forge(statement).into())
            }
            (DoubleProposal, Some(signed))
                if self.attempted.insert((session, signed.system_version)) =>
            {
                (signed, self.forge(signed).into_iter().chain([original]).collect())
            }
            _ => return vec![original],
        };
        auditor.observe_owner_fault(target, self.adversary.clock.now());
        self.record_fault(fault, target, &format!("to {peer}"));
        operations
    }

    /// Asks for a vote in the life before the latest in which the peer is known to have signed, for each session.
    fn propose_stale_epochs(&mut self, peer: NodeId) -> Vec<Operation> {
        let Some(fault) = self.active_fault(&[FaultKind::StaleEpoch]) else { return vec![] };
        let mut operations = vec![];
        for (session, signed) in self.adversary.auditor.latest_votes(peer) {
            let earlier =
                epoch_start(epoch_of(signed.system_version.0)).checked_sub(1).map(SystemVersion);
            if let Some(system_version) = earlier.filter(|it| self.attempted.insert((session, *it)))
            {
                let statement = Statement { system_version, ..signed };
                self.adversary.auditor.observe_stale_epoch(&statement);
                self.record_fault(fault, &statement, &format!("to {peer}"));
                operations.extend(self.forge(&statement));
            }
        }
        operations
    }

    /// A copy of `I x = 1` under the version of this statement, and a true claim about it.
    fn forge(&self, template: &Statement) -> [Operation; 2] {
        let ones = vec![1.0; template.unknowns as usize];
        let matrix = CsrMatrix::eye(ones.len());
        let statement = Statement {
            matrix_digest: matrix_digest(&matrix),
            vector_digest: vector_digest(&ones),
            residual_norm_bound: f64::EPSILON,
            relative_residual_bound: f64::EPSILON,
            nonce: String::new(),
            ..template.clone()
        };
        let system = LinearSystem::new(matrix, ones.clone()).expect("it is square and finite");
        self.adversary.auditor.observe_forged_system(&statement, &system);
        let install_replica =
            ValidatorRequest::InstallReplica(statement.system_version, Replica::from(system));
        [
            Operation::Validator(statement.session_id, install_replica),
            self.validate_operation(statement, ones),
        ]
    }

    /// Proposes that the statement holds of this `x`.
    fn validate_operation(&self, statement: Statement, x: Vec<f64>) -> Operation {
        let (statement, x) =
            (Statement { solution_digest: vector_digest(&x), ..statement }, Arc::new(x));
        self.adversary.auditor.observe_solution(&x);
        let Vote { statement, signed, .. } =
            self.adversary.vote(self.node, VoteKind::Proposed, statement);
        let proposal = Proposal { statement, x, proposer: Some(signed), replica_bytes: 0 };
        Operation::Validator(
            proposal.statement.session_id,
            ValidatorRequest::Validate(Arc::new(proposal)),
        )
    }

    /// Which of these lies it tells now. Of several, that which has begun last.
    fn active_fault(&self, kinds: &[FaultKind]) -> Option<FaultKind> {
        let now = self.adversary.clock.now().since(Moment::default());
        let is_active = |fault: &&NodeFault| {
            now.checked_sub(fault.at.0).is_some_and(|since| since < fault.duration.0)
        };
        let own = self.adversary.faults.iter().filter(|fault| fault.node == self.node.0);
        own.filter(is_active).map(|fault| fault.kind).rfind(|kind| kinds.contains(kind))
    }

    fn record_fault(&self, fault: FaultKind, target: &Statement, detail: &str) {
        let Adversary { fault_counts, trace, clock, .. } = &*self.adversary;
        *fault_counts.lock().unwrap_or_else(PoisonError::into_inner).entry(fault).or_default() += 1;
        let message = format!(
            "{} {detail}: {} at version {}",
            fault.as_str(),
            target.session_id,
            target.system_version.0
        );
        trace.log(clock.now(), &format!("liar/{}", self.node), message);
    }
}
