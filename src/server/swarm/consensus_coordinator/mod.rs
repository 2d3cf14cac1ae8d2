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
//!
//! This file has the replication, `ballots` the voting, and `clients` the requests for certificates.

mod ballots;
mod clients;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use actix::{Actor, Context, Handler, Recipient, SpawnHandle};
use ballots::{BallotOutcome, OpenBallot, RoutineBallots};
use clients::{Client, ClientId};
pub use clients::{MAX_WAITING_CHALLENGERS, MAX_WAITING_READERS};
use weir_policy::ids::{SessionId, SystemVersion};
use weir_protocol::verification::certificate::{Certificate, Vote};
use weir_runtime::environment::Environment;
use weir_runtime::event::Event;
use weir_runtime::keyring::Keyring;
use weir_session::error::NodeError;
use weir_session::messages::{FromCoordinator, ToCoordinator};
use weir_session::timer::run_later;
use weir_solver::Update;
use weir_solver::advanced::Replica;

use crate::evidence::Evidence;
use crate::validator_link::{BallotId, CallValidator, ValidatorLink};
use crate::validator_message::UpdateBatch;

/// Maximum time for which a session's accepted updates are collected before they are sent to the
/// validators. They are sent earlier if they reach `MAX_BATCH_EDITS`.
const BATCH_WINDOW: Duration = Duration::from_millis(50);
const MAX_BATCH_EDITS: usize = 1 << 13;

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

    // Replication.
    /// A separate copy of the session's `A` and `b`, used to build proposals and to send to
    /// validators without pausing the solve; present while the session is running.
    replica: Option<Replica>,
    /// The version of `replica`.
    version: SystemVersion,
    /// The updates that `replica` has, but that are not sent to the validators yet.
    batch: Vec<Update>,
    /// The number of edits in `batch`.
    batch_edits: usize,
    /// One for each validator, in the order of their list.
    links: Vec<ValidatorLink>,

    // Ballots.
    ballots: BTreeMap<BallotId, OpenBallot>,
    /// The latest ballot that was opened, and the version of the system that it concerns.
    last_ballot: BallotId,
    proposed_version: Option<SystemVersion>,
    routine: RoutineBallots,
    /// The latest vote of each validator, by name.
    last_votes: BTreeMap<String, Vote>,
    /// The latest ballot that reached a quorum.
    certified: Option<BallotOutcome>,
    /// The latest ballot that reached a quorum or closed.
    decided: Option<BallotOutcome>,

    // The clients that wait for a certificate.
    clients: BTreeMap<ClientId, Client>,
    last_client: ClientId,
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
            routine: RoutineBallots::default(),
            last_ballot: BallotId::default(),
            last_client: ClientId::default(),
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
            self.end(NodeError::Ended, ctx);
            return;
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

    /// Stops certification and fails all waiting clients. The latest certificate is retained only
    /// if `reason` is `NodeError::Ended`.
    fn end(&mut self, reason: NodeError, ctx: &mut Context<Self>) {
        self.session = Err(reason.clone());
        self.replica = None;
        self.decided = None;
        if reason != NodeError::Ended {
            self.certified = None;
        }
        self.links.clear();
        self.clear_missed_quorum();
        self.ballots.clear();
        self.respond(|_, _| true, &Err(reason), ctx);
    }

    fn latest_certificate(&self) -> Option<&Certificate> {
        self.certified.as_ref()?.certification.certificate.as_ref()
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
            ToCoordinator::Request(message, version, token) => {
                self.add_client(message, version, token, ctx)
            }
            ToCoordinator::Ended(reason) => self.end(reason, ctx),
        }
    }
}
