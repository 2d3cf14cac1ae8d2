//! The channel from one session to one validator. Updates and proposals are delivered in order, one
//! call at a time.
//!
//! A validator never blocks the session. A slow or unreachable validator misses updates, which are
//! not retransmitted. At the next proposal it reports that it lacks the replica and is sent the
//! whole system.

use std::sync::{Arc, Weak};
use std::time::Duration;

use actix::{Message, WeakRecipient};
use futures_util::future::LocalBoxFuture;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc};
use weir_policy::ids::{SessionId, SystemVersion};
use weir_protocol::verification::certification::DEFAULT_TIMEOUT;
use weir_runtime::clock::Clock;
use weir_solver::advanced::Replica;

use crate::ballot::ValidatorResult;
use crate::validator_message::{
    DeclineReason, Proposal, UpdateBatch, ValidatorReply, ValidatorRequest,
};

/// Maximum number of edits queued for one validator, unless a single batch is larger. Batches are
/// shared among validators.
const MAX_QUEUED_EDITS: usize = 1 << 17;
/// The network speed assumed for sending a copy of `A` and `b` to a validator, when computing the
/// timeout for its vote.
const MIN_TRANSFER_BYTES_PER_SECOND: u64 = 5 << 20;

/// A callback that sends a request to the validator at the given list index. It resolves to `None`
/// if the validator is unreachable, and may never resolve.
pub type CallValidator = Arc<
    dyn Fn(usize, SessionId, ValidatorRequest) -> LocalBoxFuture<'static, Option<ValidatorReply>>
        + Send
        + Sync,
>;

/// Identifies one of a session's ballots. A later ballot has a larger ID.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct BallotId(u64);

impl BallotId {
    pub(crate) fn next(self) -> Self {
        Self(self.0 + 1)
    }
}

/// What is needed to ask each validator for one vote: the proposed solution, a copy of its `A` and
/// `b` for validators that lack one, and where to send the result.
pub struct Round {
    pub ballot: BallotId,
    pub proposal: Arc<Proposal>,
    pub replica: Replica,
    pub reply_to: WeakRecipient<ValidatorReplied>,
}

/// ValidatorLink → ConsensusCoordinator: one validator's vote on a proposed solution, or why it
/// gave none. Sent at most once per ballot.
#[derive(Message)]
#[rtype(result = "()")]
pub struct ValidatorReplied {
    pub ballot: BallotId,
    pub result: ValidatorResult,
}

/// An ordered queue of updates and proposals for one validator. Dropping it tells the validator to
/// drop its replica.
pub(crate) struct ValidatorLink {
    queue: mpsc::UnboundedSender<QueueItem>,
    edit_permits: Arc<Semaphore>,
}

enum QueueItem {
    Updates(Arc<UpdateBatch>, OwnedSemaphorePermit),
    /// A queued request for the validator's vote on a proposed solution. It is skipped if voting
    /// has already closed.
    Round(Weak<Round>),
}

struct LinkTask {
    call: CallValidator,
    clock: Clock,
    validator: usize,
    session: SessionId,
    timeout: Duration,
    /// Whether the validator voted on the last proposal and has applied every batch sent since.
    /// While this is `false`, updates are not sent.
    is_in_sync: bool,
    /// The system version of the last full copy of `A` and `b` sent to the validator, if any.
    installed_version: Option<SystemVersion>,
}

impl Round {
    /// Returns the timeout for a validator's vote, including the time to transfer the replica.
    pub fn timeout(&self) -> Duration {
        DEFAULT_TIMEOUT
            + Duration::from_secs(self.proposal.replica_bytes / MIN_TRANSFER_BYTES_PER_SECOND)
    }
}

impl ValidatorLink {
    /// Spawns a task on the current thread that delivers one session's updates and proposed
    /// solutions to one validator in order, and returns the handle to its queue.
    pub(crate) fn start(
        call: CallValidator,
        clock: Clock,
        validator: usize,
        session: SessionId,
    ) -> Self {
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

    /// Queues updates for a validator to apply to its copy of the session's system, or drops them
    /// if the queue is full.
    pub(crate) fn send(&self, updates: &Arc<UpdateBatch>, edits: usize) {
        let edits = edits.min(MAX_QUEUED_EDITS) as u32;
        if let Ok(permit) = Arc::clone(&self.edit_permits).try_acquire_many_owned(edits) {
            // The task stops only when the node does.
            let _ = self.queue.send(QueueItem::Updates(Arc::clone(updates), permit));
        }
    }

    pub(crate) fn propose(&self, round: &Arc<Round>) {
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

            // Send the collected updates in one call, before a proposal or when no more are queued.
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
        self.timeout = round.timeout();
        self.is_in_sync = false;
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
            let version = proposal.statement.system_version;
            self.installed_version = Some(version);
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
