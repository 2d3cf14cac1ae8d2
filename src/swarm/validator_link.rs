//! The way from one session to one witness: updates and proposals go in their order, one call at a time.
//!
//! A witness holds up nobody. One that is slow or away misses updates, and nothing is sent again. At the next proposal it
//! says that it has no such copy, and gets the whole system.

use std::sync::{Arc, Weak};
use std::time::Duration;

use actix::{Message, WeakRecipient};
use futures_util::future::LocalBoxFuture;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc};
use weir_solver::advanced::Replica;

use crate::ids::{SessionId, SystemVersion};
use crate::protocol::certification::DEFAULT_TIMEOUT;
use crate::runtime::clock::Clock;
use crate::swarm::ballot::ValidatorResult;
use crate::swarm::validator_message::{
    DeclineReason, Proposal, UpdateBatch, ValidatorReply, ValidatorRequest,
};

/// Edits that may wait for one witness, unless one batch holds more. All witnesses share the same batches.
const MAX_QUEUED_EDITS: usize = 1 << 17;
/// A witness is given time to take a copy at this rate.
const MIN_TRANSFER_BYTES_PER_SECOND: u64 = 5 << 20;

/// Asks the validator at this place in the list. Resolves to none if that cannot be reached, and may never resolve.
pub type CallValidator = Arc<
    dyn Fn(usize, SessionId, ValidatorRequest) -> LocalBoxFuture<'static, Option<ValidatorReply>>
        + Send
        + Sync,
>;

/// A proposal with the system that it is about.
pub struct Round {
    pub ballot: u64,
    pub proposal: Arc<Proposal>,
    pub replica: Replica,
    pub reply_to: WeakRecipient<ValidatorReplied>,
}

/// WitnessLink → ConsensusCoordinator, once at most for each ballot.
#[derive(Message)]
#[rtype(result = "()")]
pub struct ValidatorReplied {
    pub ballot: u64,
    pub result: ValidatorResult,
}

/// Dropping it has the witness forget its copy.
pub struct ValidatorLink {
    queue: mpsc::UnboundedSender<QueueItem>,
    edit_permits: Arc<Semaphore>,
}

enum QueueItem {
    Updates(Arc<UpdateBatch>, OwnedSemaphorePermit),
    /// One whose ballot is over is passed over.
    Round(Weak<Round>),
}

struct LinkTask {
    call: CallValidator,
    clock: Clock,
    validator: usize,
    session: SessionId,
    timeout: Duration,
    /// Whether the witness has had all updates since its last vote.
    is_in_sync: bool,
    /// A version of which it was sent a copy.
    installed_version: Option<SystemVersion>,
}

impl Round {
    /// How long a witness may take for it.
    pub fn timeout(&self) -> Duration {
        DEFAULT_TIMEOUT
            + Duration::from_secs(self.proposal.replica_bytes / MIN_TRANSFER_BYTES_PER_SECOND)
    }
}

impl ValidatorLink {
    /// Runs as a task of this thread.
    pub fn start(call: CallValidator, clock: Clock, validator: usize, session: SessionId) -> Self {
        let (queue, receiver) = mpsc::unbounded_channel();
        let task = LinkTask {
            call,
            clock,
            validator,
            session,
            timeout: DEFAULT_TIMEOUT,
            is_in_sync: false,
            installed_version: None,
        };
        actix_rt::spawn(task.run(receiver));
        Self { queue, edit_permits: Arc::new(Semaphore::new(MAX_QUEUED_EDITS)) }
    }

    /// Leaves them out if too many edits wait already.
    pub fn send(&self, updates: &Arc<UpdateBatch>, edits: usize) {
        let edits = edits.min(MAX_QUEUED_EDITS) as u32;
        if let Ok(permit) = Arc::clone(&self.edit_permits).try_acquire_many_owned(edits) {
            // The task ends only with its node.
            let _ = self.queue.send(QueueItem::Updates(Arc::clone(updates), permit));
        }
    }

    pub fn propose(&self, round: &Arc<Round>) {
        let _ = self.queue.send(QueueItem::Round(Arc::downgrade(round)));
    }
}

impl LinkTask {
    async fn run(mut self, mut queue: mpsc::UnboundedReceiver<QueueItem>) {
        let mut batches = vec![];
        while let Some(item) = queue.recv().await {
            let round = match item {
                QueueItem::Updates(updates, permit) => {
                    batches.push((updates, permit));
                    None
                }
                QueueItem::Round(round) => round.upgrade(),
            };
            if round.is_some() || queue.is_empty() {
                let (batches, _permits): (Vec<_>, Vec<_>) = batches.drain(..).unzip();
                if self.is_in_sync && !batches.is_empty() {
                    self.is_in_sync =
                        self.call_succeeds(ValidatorRequest::ApplyUpdates(batches)).await;
                }
            }
            if let Some(round) = round {
                self.run_round(&round).await;
            }
        }
        if let Some(version) = self.installed_version {
            self.call_succeeds(ValidatorRequest::DropReplica(version)).await;
        }
    }

    async fn run_round(&mut self, round: &Round) {
        (self.timeout, self.is_in_sync) = (round.timeout(), false);
        let result = self.clock.clone().timeout(self.timeout, self.request_vote(round)).await;
        if let Some((result, coordinator)) = result.zip(round.reply_to.upgrade()) {
            self.is_in_sync = matches!(result.reply, Some(ValidatorReply::Voted(_)));
            coordinator.do_send(ValidatorReplied { ballot: round.ballot, result });
        }
    }

    async fn request_vote(&mut self, Round { proposal, replica, .. }: &Round) -> ValidatorResult {
        let mut reply = self.call(ValidatorRequest::Validate(Arc::clone(proposal))).await;
        let replica_fetched = reply == Some(ValidatorReply::Declined(DeclineReason::NoReplica));
        if replica_fetched {
            let version = *self.installed_version.insert(proposal.statement.system_version);
            reply =
                match self.call(ValidatorRequest::InstallReplica(version, replica.clone())).await {
                    Some(ValidatorReply::Done) => {
                        self.call(ValidatorRequest::Validate(Arc::clone(proposal))).await
                    }
                    other => other,
                };
        }
        ValidatorResult { validator: self.validator, reply, replica_fetched }
    }

    async fn call_succeeds(&self, request: ValidatorRequest) -> bool {
        self.clock.timeout(self.timeout, self.call(request)).await.flatten()
            == Some(ValidatorReply::Done)
    }

    fn call(&self, request: ValidatorRequest) -> LocalBoxFuture<'static, Option<ValidatorReply>> {
        (self.call)(self.validator, self.session, request)
    }
}
