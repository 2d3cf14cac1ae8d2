//! Byzantine validators.
//!
//! Their actors run the ordinary code. A wrapper around each connection observes incoming messages
//! and rewrites outgoing ones. Byzantine nodes collude: they share their keys and everything that
//! they see.
//!
//! They report the votes that they receive and the data that they forge to the [`Auditor`]. They
//! neither write to the store nor impersonate the current owner of another node's session, because
//! certificates do not protect against those attacks.

mod stream;

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, PoisonError};

use futures_util::future::LocalBoxFuture;
use weir_policy::durability::{epoch_of, epoch_start};
use weir_policy::ids::{NodeId, PublicKey, SessionId, SystemVersion};
use weir_protocol::values::keys::SigningKey;
use weir_protocol::verification::certificate::{
    Statement, ValidatorSignature, Vote, VoteKind, matrix_digest, vector_digest,
};
use weir_runtime::clock::Clock;
use weir_runtime::links::{ByteStream, Links};
use weir_runtime::moment::Moment;
use weir_runtime::traced_message::Label;
use weir_solver::CsrMatrix;
use weir_solver::advanced::{LinearSystem, Replica};
use weir_swarm::message::{CallId, Message, Operation, Request, Response};
use weir_swarm::validator_message::{Proposal, ValidatorReply, ValidatorRequest};

use self::stream::ByzantineStream;
use crate::cluster::audit::Auditor;
use crate::cluster::store::node_at;
use crate::scenario::faults::{FaultKind, FaultPlan};
use crate::trace::Trace;
use crate::trace::details::Activity;

/// Amount that a simulated Byzantine node adds to `x[0]` before it asks validators to certify the
/// falsified solution.
const SOLUTION_ERROR: f64 = 1e-4;

/// Makes the Byzantine nodes of a simulation misbehave: holds their signing keys and scheduled
/// faults, and wraps their connections to rewrite votes and proposals.
#[derive(Debug)]
pub struct Adversary {
    keys: BTreeMap<NodeId, SigningKey>,
    /// The Byzantine faults, sorted by start time.
    faults: Vec<FaultPlan>,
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

/// Observes and rewrites the messages on one connection of a Byzantine node.
struct Interceptor {
    adversary: Arc<Adversary>,
    node: NodeId,
    /// The remote node, known only for outgoing connections.
    peer: Option<NodeId>,
    /// ID of the last injected request. These IDs count down from `u64::MAX`, so the node ignores
    /// the replies.
    last_call: CallId,
    /// The sessions and system versions for which a forged proposal has already been sent on this
    /// connection, so that each is tried only once.
    attempted: BTreeSet<(SessionId, SystemVersion)>,
    /// The peer's most recent proposal, as a signed vote that the `replayed_vote` fault can replay.
    last_proposal: Option<Vote>,
}

impl Adversary {
    pub fn new(
        keys: BTreeMap<NodeId, SigningKey>,
        faults: Vec<FaultPlan>,
        auditor: Auditor,
        clock: Clock,
        trace: Trace,
    ) -> Arc<Self> {
        Arc::new(Self { keys, faults, auditor, clock, trace, fault_counts: Mutex::default() })
    }

    /// Wraps the connections that `node` opens to other nodes, so that Byzantine faults can rewrite
    /// its messages. The wrapper has no effect on an honest node.
    pub(crate) fn wrap_links(
        self: &Arc<Self>,
        node: NodeId,
        inner: Arc<dyn Links>,
    ) -> Arc<dyn Links> {
        Arc::new(ByzantineLinks { inner, adversary: Arc::clone(self), node })
    }

    /// Wraps a connection of `node` in an interceptor that rewrites its votes and proposals, if
    /// that node is Byzantine. `peer` is `None` for an accepted connection.
    pub(crate) fn wrap_stream(
        self: &Arc<Self>,
        node: NodeId,
        peer: Option<NodeId>,
        stream: Box<dyn ByteStream>,
    ) -> Box<dyn ByteStream> {
        if !self.keys.contains_key(&node) {
            return stream;
        }
        let adversary = Arc::clone(self);
        let interceptor = Interceptor {
            adversary,
            node,
            peer,
            last_call: CallId(u64::MAX),
            attempted: BTreeSet::new(),
            last_proposal: None,
        };
        Box::new(ByzantineStream::new(stream, interceptor))
    }

    /// Returns how often each Byzantine fault was injected. Kinds that never had an opportunity are
    /// absent.
    pub(crate) fn fault_counts(&self) -> BTreeMap<FaultKind, u64> {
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
        let connected = self.inner.connect(address, key);
        let adversary = Arc::clone(&self.adversary);
        let node = self.node;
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

    /// Returns the messages that a Byzantine node sends in place of `message`: a falsified or
    /// withheld vote, forged proposals, or the original if no fault is active.
    fn rewrite_outgoing(&mut self, message: Message) -> Vec<Message> {
        match message {
            Message::Reply(id, Ok(Response::Validator(validator_reply))) => {
                match self.rewrite_reply(validator_reply) {
                    Some(reply) => vec![Message::Reply(id, Ok(Response::Validator(reply)))],
                    None => vec![],
                }
            }
            Message::Request(id, request) => self.rewrite_request(id, request),
            other => vec![other],
        }
    }

    /// Returns the forged requests that are due, followed by `request`, whose proposal may be replaced.
    fn rewrite_request(&mut self, id: CallId, mut request: Request) -> Vec<Message> {
        let peer = self.peer.expect("requests are sent only on outgoing connections");
        let mut injected = self.propose_stale_epochs(peer);
        if let Operation::Validator(_, ValidatorRequest::Validate(proposal)) =
            request.operation.clone()
        {
            injected.extend(self.rewrite_proposal(peer, proposal));
            request.operation =
                injected.pop().expect("`rewrite_proposal` returns at least one operation");
        }

        let mut messages = vec![];
        for operation in injected {
            self.last_call.0 -= 1;
            let forged = Request { operation, ..request.clone() };
            messages.push(Message::Request(self.last_call, forged));
        }
        messages.push(Message::Request(id, request));
        messages
    }

    /// Falsifies the vote in a Byzantine validator's reply according to the active fault, for
    /// example by inverting its verdict or corrupting its signature. Returns `None` to withhold the
    /// vote.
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
        self.record_fault(fault, &statement, &format!("instead of {stance:?}"));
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
                None => self.last_proposal.clone().expect("a vote follows a signed proposal"),
            },
            MismatchedVote => {
                statement.vector_digest.0[0] ^= 1;
                self.adversary.vote(self.node, stance, statement)
            }
            _ => return None,
        };
        Some(ValidatorReply::Voted(Box::new(vote)))
    }

    /// Returns the requests that a Byzantine session owner sends to the validator `peer` in place
    /// of `proposal`: a wrong `x`, a forged system, or the original if no fault is active. The last
    /// one replaces the proposal in the original request.
    fn rewrite_proposal(&mut self, peer: NodeId, proposal: Arc<Proposal>) -> Vec<Operation> {
        use FaultKind::{DoubleProposal, Equivocation, FalseSolution};
        let statement = &proposal.statement;
        let auditor = self.adversary.auditor.clone();
        let session = statement.session_id;
        let version = statement.system_version;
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
            // Over eight versions, every subset of three validators receives the forged system
            // once.
            (Equivocation, _) if (version.0 >> (peer.0 % 3)) & 1 == 1 => {
                (statement, self.forge(statement).into())
            }
            (DoubleProposal, Some(signed)) => {
                let is_first_attempt = self.attempted.insert((session, signed.system_version));
                if !is_first_attempt {
                    return vec![original];
                }
                (signed, self.forge(signed).into_iter().chain([original]).collect())
            }
            _ => return vec![original],
        };

        auditor.observe_owner_fault(target, self.adversary.clock.now());
        self.record_fault(fault, target, &format!("to {peer}"));
        operations
    }

    /// For each session, proposes a version from the epoch before the latest one in which `peer` is
    /// known to have signed.
    fn propose_stale_epochs(&mut self, peer: NodeId) -> Vec<Operation> {
        let Some(fault) = self.active_fault(&[FaultKind::StaleEpoch]) else { return vec![] };
        let mut operations = vec![];
        for (session, signed) in self.adversary.auditor.latest_votes(peer) {
            let first_of_epoch = epoch_start(epoch_of(signed.system_version.0));
            let Some(system_version) = first_of_epoch.checked_sub(1).map(SystemVersion) else {
                continue;
            };
            let is_first_attempt = self.attempted.insert((session, system_version));
            if !is_first_attempt {
                continue;
            }

            let statement = Statement { system_version, ..signed };
            self.adversary.auditor.observe_stale_epoch(&statement);
            self.record_fault(fault, &statement, &format!("to {peer}"));
            operations.extend(self.forge(&statement));
        }
        operations
    }

    /// Returns operations that replace a validator's replica with the forged system `I x = 1` at
    /// the version of `template`, and propose a true statement about that system.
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
        let system = LinearSystem::new(matrix, ones.clone())
            .expect("the identity system is square and finite");
        self.adversary.auditor.observe_forged_system(&statement, &system);
        let install_replica =
            ValidatorRequest::InstallReplica(statement.system_version, Replica::from(system));
        [
            Operation::Validator(statement.session_id, install_replica),
            self.validate_operation(statement, ones),
        ]
    }

    /// Builds a request, signed by this Byzantine node, that asks a validator to confirm
    /// `statement` for the solution `x`.
    fn validate_operation(&self, statement: Statement, x: Vec<f64>) -> Operation {
        let statement = Statement { solution_digest: vector_digest(&x), ..statement };
        let x = Arc::new(x);
        self.adversary.auditor.observe_solution(&x);
        let Vote { statement, signed, .. } =
            self.adversary.vote(self.node, VoteKind::Proposed, statement);
        let proposal = Proposal { statement, x, proposer: Some(signed), replica_bytes: 0 };
        Operation::Validator(
            proposal.statement.session_id,
            ValidatorRequest::Validate(Arc::new(proposal)),
        )
    }

    /// Returns the fault among `kinds` that is active on this node. If several are, the one that
    /// started last wins.
    fn active_fault(&self, kinds: &[FaultKind]) -> Option<FaultKind> {
        let now = self.adversary.clock.now().since(Moment::default());
        let is_active = |fault: &&FaultPlan| fault.is_active_at(now);
        let of_node = self.adversary.faults.iter().filter(|fault| fault.node() == self.node.0);
        of_node.filter(is_active).map(|fault| fault.kind).rfind(|kind| kinds.contains(kind))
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
        trace.log(clock.now(), &format!("byzantine/{}", self.node), message);
        let text = format!("{detail} at version {}", target.system_version.0);
        let label = Label::new("lie").detail(format!("{} {text}", fault.as_str()));
        trace.log_activity(clock.now(), self.node, Activity::Lie(fault, text), label);
    }
}
