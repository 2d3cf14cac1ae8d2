//! The actor of a validator. It holds `A` and `b` of sessions, checks an `x` against them, writes down what it is about to
//! sign, and signs. It solves nothing. It has a thread of its own, because its ledger blocks.
//!
//! Copies are a cache: one that is lost or evicted is sent again. Only the ledger has to last.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use actix::{Actor, AsyncContext, Context, Handler, Message};
use tokio::sync::oneshot;
use weir_solver::Update;
use weir_solver::advanced::Replica;

use crate::ids::{SessionId, SystemVersion};
use crate::policy::durability::life_of;
use crate::protocol::certificate::{NONCE_MAX, Stance, Vote, matrix_digest, vector_digest};
use crate::protocol::validators::Validators;
use crate::runtime::config::NodeConfig;
use crate::runtime::environment::Environment;
use crate::runtime::event::Event;
use crate::runtime::keys::Signer;
use crate::runtime::mistake::Mistake;
use crate::runtime::moment::Moment;
use crate::swarm::duty::{Declined, Duty, Proposal, Testimony, Updates};
use crate::swarm::evidence::Evidence;

/// What a copy takes beside its numbers.
const OVERHEAD_BYTES: u64 = 1 << 10;
/// A full ledger keeps a session for so long beyond the longest duration, in case clocks are wrong.
const RETENTION_MARGIN: Duration = Duration::from_secs(3_600);

/// Owner of a session → Witness. An owner has one of these out for each session.
#[derive(Message)]
#[rtype(result = "()")]
pub struct Summon {
    pub session: SessionId,
    pub duty: Duty,
    pub answer: oneshot::Sender<Testimony>,
}

/// Witness → itself, behind what waits in its mailbox: one sync then serves all votes.
#[derive(Message)]
#[rtype(result = "()")]
struct Commit;

pub struct Witness {
    environment: Environment,
    validators: Validators,
    signer: Arc<Signer>,
    evidence: Evidence,
    retention: Duration,
    copies: BTreeMap<SessionId, Held>,
    bytes: u64,
    bytes_max: u64,
    /// Votes that nobody may see before the ledger has them.
    uncommitted: Vec<(Vote, oneshot::Sender<Testimony>)>,
    /// A fault of the ledger is told once.
    is_failing: bool,
}

struct Held {
    replica: Replica,
    version: SystemVersion,
    used: Moment,
    /// What the owner has claimed last.
    proposed: Option<Vote>,
}

impl Witness {
    pub fn new(
        environment: Environment,
        config: &NodeConfig,
        validators: Validators,
        signer: Arc<Signer>,
        evidence: Evidence,
    ) -> Self {
        Self {
            environment,
            validators,
            signer,
            evidence,
            retention: config.session_duration_max.saturating_add(RETENTION_MARGIN),
            copies: BTreeMap::new(),
            bytes: 0,
            bytes_max: config.copies_bytes_max,
            uncommitted: vec![],
            is_failing: false,
        }
    }

    /// `current` is the copy of the session, which is out of the map meanwhile.
    fn carry_out(
        &mut self,
        session: SessionId,
        duty: Duty,
        held: &mut Option<Held>,
    ) -> Result<Option<Vote>, Declined> {
        match duty {
            Duty::Hold(version, _) | Duty::Forget(version)
                if held
                    .as_ref()
                    .is_some_and(|held| life_of(held.version.0) > life_of(version.0)) =>
            {
                return Err(Declined::Superseded);
            }
            Duty::Hold(version, replica) => {
                self.environment.recorder.record(Event::ReplicaFetched { session, version });
                let proposed = held.take().and_then(|held| held.proposed);
                *held = Some(Held { replica, version, used: Moment::default(), proposed });
            }
            Duty::Forget(_) => *held = None,
            Duty::Apply(batches) => {
                batches.iter().try_for_each(|updates| self.apply(session, updates, held))?
            }
            Duty::Check(proposal) => return self.vote(session, &proposal, held.as_mut()).map(Some),
        }
        Ok(None)
    }

    fn apply(
        &self,
        session: SessionId,
        updates: &Updates,
        held: &mut Option<Held>,
    ) -> Result<(), Declined> {
        let Updates { after, deltas } = updates;
        let mut copy = held.take_if(|held| held.version == *after).ok_or(Declined::NoCopy)?;
        let applied = match self.environment.makes(Mistake::MergesAdditions) {
            true => copy.replica.apply(&Update::merged(deltas.clone())),
            false => deltas.iter().try_for_each(|delta| copy.replica.apply(delta)),
        };
        applied.map_err(|_| self.differs(session, *after))?;
        copy.version.0 = after.0.saturating_add(deltas.len() as u64);
        *held = Some(copy);
        Ok(())
    }

    fn vote(
        &mut self,
        session: SessionId,
        proposal: &Proposal,
        mut held: Option<&mut Held>,
    ) -> Result<Vote, Declined> {
        let statement = &proposal.statement;
        let proposed = self.examine(session, proposal)?;
        if let Some((held, proposed)) = held.as_mut().zip(proposed.as_ref()) {
            let before = held.proposed.replace(proposed.clone());
            let own = before.filter(|before| before.signed.validator == proposed.signed.validator);
            self.evidence.compare(proposed, own.as_slice());
        }
        if !self.signer.ledger().allows(statement)
            && !self.environment.makes(Mistake::ForgetsWhatItSigned)
        {
            return Err(Declined::Superseded);
        }
        let vote = self.signer.vote(self.judge(proposal, held)?, statement.clone());
        let noted =
            self.signer.ledger().note(statement, self.environment.clock.wall(), self.retention);
        noted.map_err(|full| self.fail(&full))?;
        proposed.inspect(|proposed| self.evidence.compare(proposed, std::slice::from_ref(&vote)));
        Ok(vote)
    }

    /// Makes sure that a proposal fits together. Gives the vote of its proposer, if it has one.
    fn examine(&self, session: SessionId, proposal: &Proposal) -> Result<Option<Vote>, Declined> {
        let Proposal { statement, x, proposer, .. } = proposal;
        let proposed = proposer.clone().map(|signed| Vote {
            stance: Stance::Proposed,
            statement: statement.clone(),
            signed,
        });
        let fits = statement.session_id == session
            && statement.validators_digest == self.validators.digest()
            && statement.nonce.chars().count() <= NONCE_MAX
            && statement.residual_norm_bound.is_finite()
            && statement.relative_residual_bound.is_finite()
            && statement.unknowns == x.len() as u64
            && statement.solution_digest == vector_digest(x)
            && proposed.iter().all(|vote| vote.is_genuine(&self.validators));
        if fits { Ok(proposed) } else { Err(Declined::Malformed) }
    }

    /// What the copy says of a proposal. O(nnz).
    fn judge(&self, proposal: &Proposal, held: Option<&mut Held>) -> Result<Stance, Declined> {
        let Proposal { statement, x, copy_bytes, .. } = proposal;
        if self.environment.makes(Mistake::SignsUnseen) {
            return Ok(Stance::Confirmed);
        }
        let Some(Held { replica, .. }) =
            held.filter(|held| held.version == statement.system_version)
        else {
            let has_room = copy_bytes.saturating_add(OVERHEAD_BYTES) <= self.bytes_max;
            return Err(if has_room { Declined::NoCopy } else { Declined::NoRoom });
        };
        if [matrix_digest(replica.matrix()), vector_digest(replica.rhs())] != statement.system() {
            return Err(self.differs(statement.session_id, statement.system_version));
        }
        let holds = x.len() == replica.rhs().len() && statement.covers(replica.residual_bounds(x));
        Ok(if holds { Stance::Confirmed } else { Stance::Refuted })
    }

    fn differs(&self, session: SessionId, version: SystemVersion) -> Declined {
        self.environment.recorder.record(Event::ReplicaMismatch { session, version });
        Declined::NoCopy
    }

    fn fail(&mut self, fault: &dyn ToString) -> Declined {
        if !std::mem::replace(&mut self.is_failing, true) {
            self.environment.recorder.record(Event::LedgerFailed { fault: fault.to_string() });
        }
        Declined::LedgerFailed
    }

    fn take_out(&mut self, session: SessionId) -> Option<Held> {
        self.copies.remove(&session).inspect(|held| self.bytes -= held.bytes())
    }

    /// Evicts the copies that were used longest ago, until this one has room.
    fn put_back(&mut self, session: SessionId, held: Held) {
        while self.bytes + held.bytes() > self.bytes_max
            && let Some((&oldest, _)) = self.copies.iter().min_by_key(|(_, held)| held.used)
        {
            self.take_out(oldest);
        }
        self.bytes += held.bytes();
        self.copies.insert(session, Held { used: self.environment.clock.now(), ..held });
    }
}

impl Held {
    fn bytes(&self) -> u64 {
        self.replica.memory_bytes() + OVERHEAD_BYTES
    }
}

impl Actor for Witness {
    type Context = Context<Self>;
}

impl Handler<Summon> for Witness {
    type Result = ();

    fn handle(&mut self, Summon { session, duty, answer }: Summon, ctx: &mut Self::Context) {
        if answer.is_closed() {
            return;
        }
        let mut held = self.take_out(session);
        let done = self.carry_out(session, duty, &mut held);
        if let Some(held) = held.filter(|held| held.bytes() <= self.bytes_max) {
            self.put_back(session, held);
        }
        match done {
            Ok(Some(vote)) => {
                if self.uncommitted.is_empty() {
                    ctx.address().do_send(Commit);
                }
                self.uncommitted.push((vote, answer));
            }
            // Who has gone by now needs no answer.
            Ok(None) => drop(answer.send(Testimony::Done)),
            Err(declined) => drop(answer.send(Testimony::Declined(declined))),
        }
    }
}

impl Handler<Commit> for Witness {
    type Result = ();

    fn handle(&mut self, _: Commit, _: &mut Self::Context) {
        let committed = self.signer.ledger().commit();
        let committed = committed.map_err(|fault| self.fail(&fault));
        self.is_failing = committed.is_err();
        for (vote, answer) in self.uncommitted.drain(..) {
            drop(answer.send(
                committed.map_or_else(Testimony::Declined, |()| Testimony::Voted(Box::new(vote))),
            ));
        }
    }
}
