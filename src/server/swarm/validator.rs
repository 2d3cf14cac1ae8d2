//! The validator actor. It holds replicas of sessions' `A` and `b`, checks a proposed `x` against
//! them, and records each vote in its ledger before releasing the signature. It never solves a
//! system. It runs on a dedicated thread because ledger I/O blocks.
//!
//! Replicas are a cache: the owner resends one that was lost or evicted. Only the ledger must be
//! durable.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use actix::{Actor, AsyncContext, Context, Handler, Message};
use tokio::sync::oneshot;
use weir_policy::durability::epoch_of;
use weir_policy::ids::{SessionId, SystemVersion};
use weir_protocol::verification::certificate::{
    MAX_NONCE_CHARS, Vote, VoteKind, matrix_digest, vector_digest,
};
use weir_protocol::verification::validators::ValidatorSet;
use weir_runtime::config::NodeConfig;
use weir_runtime::environment::Environment;
use weir_runtime::event::Event;
use weir_runtime::keyring::Signer;
use weir_runtime::moment::Moment;
use weir_runtime::seeded_bug::SeededBug;
use weir_solver::Update;
use weir_solver::advanced::Replica;

use crate::evidence::Evidence;
use crate::validator_message::{
    DeclineReason, Proposal, UpdateBatch, ValidatorReply, ValidatorRequest,
};

/// Bytes added to the size of each copy of a session's system when counting it against a
/// validator's memory limit.
const OVERHEAD_BYTES: u64 = 1 << 10;
/// Time beyond the maximum session duration before a validator's full ledger may forget what it
/// signed for a session, to allow for clock errors.
const RETENTION_MARGIN: Duration = Duration::from_secs(3_600);

/// Session owner → Validator: a request to install, update or drop the validator's copy of a
/// session's system, or to vote on a solution. An owner has at most one in flight per session.
#[derive(Message)]
#[rtype(result = "()")]
pub struct ValidatorCall {
    pub session: SessionId,
    pub request: ValidatorRequest,
    pub reply: oneshot::Sender<ValidatorReply>,
}

/// Validator → Validator: syncs the ledger of signed statements to disk, then sends the votes that
/// waited for it. Queued behind pending requests, so that one sync covers all their votes.
#[derive(Message)]
#[rtype(result = "()")]
struct Commit;

/// The actor that verifies proposed solutions and signs votes.
pub struct Validator {
    environment: Environment,
    validators: ValidatorSet,
    signer: Arc<Signer>,
    evidence: Evidence,
    retention: Duration,
    replicas: BTreeMap<SessionId, CachedReplica>,
    bytes: u64,
    max_bytes: u64,
    /// Signed votes, each with its reply channel, that must not be sent until the validator's
    /// ledger has recorded them on disk.
    uncommitted: Vec<(Vote, oneshot::Sender<ValidatorReply>)>,
    /// Whether the validator's last attempt to record a vote in its on-disk ledger failed, so that
    /// an outage is reported only once.
    is_failing: bool,
}

struct CachedReplica {
    replica: Replica,
    version: SystemVersion,
    last_used: Moment,
    /// The latest claim about a solution that the session's owner has signed, retained to detect
    /// whether its next claim contradicts it.
    proposed: Option<Vote>,
}

impl Validator {
    pub fn new(
        environment: Environment,
        config: &NodeConfig,
        validators: ValidatorSet,
        signer: Arc<Signer>,
        evidence: Evidence,
    ) -> Self {
        Self {
            environment,
            validators,
            signer,
            evidence,
            retention: config.max_session_duration.saturating_add(RETENTION_MARGIN),
            replicas: BTreeMap::new(),
            bytes: 0,
            max_bytes: config.max_replica_bytes,
            uncommitted: vec![],
            is_failing: false,
        }
    }

    /// Installs, updates or drops the validator's copy of a session's system, or votes on a
    /// proposed solution and returns the vote. `cached` is that copy, which the caller has
    /// temporarily removed from `replicas`.
    fn execute(
        &mut self,
        session: SessionId,
        request: ValidatorRequest,
        cached: &mut Option<CachedReplica>,
    ) -> Result<Option<Vote>, DeclineReason> {
        match request {
            ValidatorRequest::InstallReplica(version, _)
            | ValidatorRequest::DropReplica(version)
                if cached
                    .as_ref()
                    .is_some_and(|cached| epoch_of(cached.version.0) > epoch_of(version.0)) =>
            {
                return Err(DeclineReason::Superseded);
            }
            ValidatorRequest::InstallReplica(version, replica) => {
                self.environment.recorder.record(Event::ReplicaFetched { session, version });
                let proposed = cached.take().and_then(|cached| cached.proposed);
                *cached = Some(CachedReplica {
                    replica,
                    version,
                    last_used: Moment::default(),
                    proposed,
                });
            }
            ValidatorRequest::DropReplica(_) => *cached = None,
            ValidatorRequest::ApplyUpdates(batches) => {
                batches.iter().try_for_each(|batch| self.apply(session, batch, cached))?
            }
            ValidatorRequest::Validate(proposal) => {
                return self.vote(session, &proposal, cached.as_mut()).map(Some);
            }
        }
        Ok(None)
    }

    /// Applies `batch` to the replica if it has the batch's base version. The replica is dropped if an
    /// update fails.
    fn apply(
        &self,
        session: SessionId,
        batch: &UpdateBatch,
        cached: &mut Option<CachedReplica>,
    ) -> Result<(), DeclineReason> {
        let UpdateBatch { base_version, updates } = batch;
        let mut entry = cached
            .take_if(|cached| cached.version == *base_version)
            .ok_or(DeclineReason::NoReplica)?;
        let applied = if self.environment.has_seeded_bug(SeededBug::MergesAdditions) {
            entry.replica.apply(&Update::merged(updates.clone()))
        } else {
            updates.iter().try_for_each(|update| entry.replica.apply(update))
        };
        applied.map_err(|_| self.report_mismatch(session, *base_version))?;
        entry.version.0 = base_version.0.saturating_add(updates.len() as u64);
        *cached = Some(entry);
        Ok(())
    }

    fn vote(
        &mut self,
        session: SessionId,
        proposal: &Proposal,
        mut cached: Option<&mut CachedReplica>,
    ) -> Result<Vote, DeclineReason> {
        let statement = &proposal.statement;
        let proposed = self.validate_proposal(session, proposal)?;
        if let Some((cached, proposed)) = cached.as_mut().zip(proposed.as_ref()) {
            let previous = cached.proposed.replace(proposed.clone());
            let by_same_signer =
                previous.filter(|previous| previous.signed.validator == proposed.signed.validator);
            self.evidence.check_contradiction(proposed, by_same_signer.as_slice());
        }

        if !self.signer.ledger().allows(statement)
            && !self.environment.has_seeded_bug(SeededBug::SkipsLedger)
        {
            return Err(DeclineReason::Superseded);
        }
        let vote = self.signer.vote(self.evaluate(proposal, cached)?, statement.clone());
        let recorded =
            self.signer.ledger().record(statement, self.environment.clock.wall(), self.retention);
        recorded.map_err(|error| self.report_ledger_failure(&error))?;

        if vote.stance == VoteKind::Confirmed {
            let version = statement.system_version;
            self.environment.recorder.record(Event::SolutionConfirmed { session, version });
        }
        if let Some(proposed) = &proposed {
            self.evidence.check_contradiction(proposed, std::slice::from_ref(&vote));
        }
        Ok(vote)
    }

    /// Checks that a proposed solution's statement matches its session, `x` and the validator list,
    /// with finite bounds and a valid signature, if any. Returns the proposer's vote if the
    /// proposal is signed.
    fn validate_proposal(
        &self,
        session: SessionId,
        proposal: &Proposal,
    ) -> Result<Option<Vote>, DeclineReason> {
        let Proposal { statement, x, proposer, .. } = proposal;
        let proposed = proposer.clone().map(|signed| Vote {
            stance: VoteKind::Proposed,
            statement: statement.clone(),
            signed,
        });
        let is_valid = statement.session_id == session
            && statement.validators_digest == self.validators.digest()
            && statement.nonce.chars().count() <= MAX_NONCE_CHARS
            && statement.residual_norm_bound.is_finite()
            && statement.relative_residual_bound.is_finite()
            && statement.unknowns == x.len() as u64
            && statement.solution_digest == vector_digest(x)
            && proposed.iter().all(|vote| vote.has_valid_signature(&self.validators));
        if is_valid { Ok(proposed) } else { Err(DeclineReason::Malformed) }
    }

    /// Confirms or refutes a proposed solution by checking its digests and claimed residual bounds
    /// against the validator's own copy of `A` and `b`. Costs O(nnz).
    fn evaluate(
        &self,
        proposal: &Proposal,
        cached: Option<&mut CachedReplica>,
    ) -> Result<VoteKind, DeclineReason> {
        let Proposal { statement, x, replica_bytes, .. } = proposal;
        if self.environment.has_seeded_bug(SeededBug::SignsWithoutChecking) {
            return Ok(VoteKind::Confirmed);
        }
        let Some(CachedReplica { replica, .. }) =
            cached.filter(|cached| cached.version == statement.system_version)
        else {
            let fits = replica_bytes.saturating_add(OVERHEAD_BYTES) <= self.max_bytes;
            return Err(if fits { DeclineReason::NoReplica } else { DeclineReason::OutOfMemory });
        };
        if [matrix_digest(replica.matrix()), vector_digest(replica.b())]
            != statement.system_digests()
        {
            return Err(self.report_mismatch(statement.session_id, statement.system_version));
        }
        let is_valid = x.len() == replica.b().len() && statement.covers(replica.residual_bounds(x));
        Ok(if is_valid { VoteKind::Confirmed } else { VoteKind::Refuted })
    }

    fn report_mismatch(&self, session: SessionId, version: SystemVersion) -> DeclineReason {
        self.environment.recorder.record(Event::ReplicaMismatch { session, version });
        DeclineReason::NoReplica
    }

    fn report_ledger_failure(&mut self, error: &dyn ToString) -> DeclineReason {
        if !self.is_failing {
            self.is_failing = true;
            self.environment.recorder.record(Event::LedgerFailed { error: error.to_string() });
        }
        DeclineReason::LedgerFailed
    }

    fn remove_replica(&mut self, session: SessionId) -> Option<CachedReplica> {
        self.replicas.remove(&session).inspect(|cached| self.bytes -= cached.bytes())
    }

    /// Caches a validator's copy of a session's `A` and `b`, evicting the least recently used
    /// copies until it fits within the memory limit.
    fn insert_replica(&mut self, session: SessionId, cached: CachedReplica) {
        while self.bytes + cached.bytes() > self.max_bytes
            && let Some((&oldest, _)) =
                self.replicas.iter().min_by_key(|(_, cached)| cached.last_used)
        {
            self.remove_replica(oldest);
        }
        self.bytes += cached.bytes();
        self.replicas
            .insert(session, CachedReplica { last_used: self.environment.clock.now(), ..cached });
    }
}

impl CachedReplica {
    fn bytes(&self) -> u64 {
        self.replica.memory_bytes() + OVERHEAD_BYTES
    }
}

impl Actor for Validator {
    type Context = Context<Self>;
}

impl Handler<ValidatorCall> for Validator {
    type Result = ();

    fn handle(
        &mut self,
        ValidatorCall { session, request, reply }: ValidatorCall,
        ctx: &mut Self::Context,
    ) {
        if reply.is_closed() {
            return;
        }
        let mut cached = self.remove_replica(session);
        let result = self.execute(session, request, &mut cached);
        if let Some(cached) = cached.filter(|cached| cached.bytes() <= self.max_bytes) {
            self.insert_replica(session, cached);
        }
        match result {
            Ok(Some(vote)) => {
                if self.uncommitted.is_empty() {
                    ctx.address().do_send(Commit);
                }
                self.uncommitted.push((vote, reply));
            }
            // The requester may have disconnected.
            Ok(None) => drop(reply.send(ValidatorReply::Done)),
            Err(reason) => drop(reply.send(ValidatorReply::Declined(reason))),
        }
    }
}

impl Handler<Commit> for Validator {
    type Result = ();

    fn handle(&mut self, _: Commit, _: &mut Self::Context) {
        let committed = self.signer.ledger().commit();
        let hint = "check that the `--ledger` file is writable and that its disk has space";
        let committed =
            committed.map_err(|error| self.report_ledger_failure(&format!("{error}; {hint}")));
        self.is_failing = committed.is_err();
        for (vote, reply) in self.uncommitted.drain(..) {
            let response = match committed {
                Ok(()) => ValidatorReply::Voted(Box::new(vote)),
                Err(reason) => ValidatorReply::Declined(reason),
            };
            // The requester may have disconnected.
            drop(reply.send(response));
        }
    }
}
