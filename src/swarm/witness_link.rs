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
use crate::protocol::certification::DEADLINE;
use crate::runtime::clock::Clock;
use crate::swarm::ballot::Heard;
use crate::swarm::duty::{Declined, Duty, Proposal, Testimony, Updates};

/// Edits that may wait for one witness, unless one batch holds more. All witnesses share the same batches.
const WAITING_EDITS_MAX: usize = 1 << 17;
/// A witness is given time to take a copy at this rate.
const BYTES_PER_SECOND: u64 = 5 << 20;

/// Asks the validator at this place in the list. Resolves to none if that cannot be reached, and may never resolve.
pub type AskWitness =
    Arc<dyn Fn(usize, SessionId, Duty) -> LocalBoxFuture<'static, Option<Testimony>> + Send + Sync>;

/// A proposal with the system that it is about.
pub struct Motion {
    pub ballot: u64,
    pub proposal: Arc<Proposal>,
    pub replica: Replica,
    pub reply_to: WeakRecipient<WitnessHeard>,
}

/// WitnessLink → ConsensusCoordinator, once at most for each ballot.
#[derive(Message)]
#[rtype(result = "()")]
pub struct WitnessHeard {
    pub ballot: u64,
    pub heard: Heard,
}

/// Dropping it has the witness forget its copy.
pub struct WitnessLink {
    queue: mpsc::UnboundedSender<Queued>,
    room: Arc<Semaphore>,
}

enum Queued {
    Updates(Arc<Updates>, OwnedSemaphorePermit),
    /// One whose ballot is over is passed over.
    Motion(Weak<Motion>),
}

struct Sender {
    ask: AskWitness,
    clock: Clock,
    validator: usize,
    session: SessionId,
    patience: Duration,
    /// Whether the witness has had all updates since its last vote.
    is_in_step: bool,
    /// A version of which it was sent a copy.
    copied: Option<SystemVersion>,
}

impl Motion {
    /// How long a witness may take for it.
    pub fn patience(&self) -> Duration {
        DEADLINE + Duration::from_secs(self.proposal.copy_bytes / BYTES_PER_SECOND)
    }
}

impl WitnessLink {
    /// Runs as a task of this thread.
    pub fn start(ask: AskWitness, clock: Clock, validator: usize, session: SessionId) -> Self {
        let (queue, queued) = mpsc::unbounded_channel();
        let sender = Sender {
            ask,
            clock,
            validator,
            session,
            patience: DEADLINE,
            is_in_step: false,
            copied: None,
        };
        actix_rt::spawn(sender.run(queued));
        Self { queue, room: Arc::new(Semaphore::new(WAITING_EDITS_MAX)) }
    }

    /// Leaves them out if too many edits wait already.
    pub fn send(&self, updates: &Arc<Updates>, edits: usize) {
        let edits = edits.min(WAITING_EDITS_MAX) as u32;
        if let Ok(place) = Arc::clone(&self.room).try_acquire_many_owned(edits) {
            // The task ends only with its node.
            let _ = self.queue.send(Queued::Updates(Arc::clone(updates), place));
        }
    }

    pub fn propose(&self, motion: &Arc<Motion>) {
        let _ = self.queue.send(Queued::Motion(Arc::downgrade(motion)));
    }
}

impl Sender {
    async fn run(mut self, mut queue: mpsc::UnboundedReceiver<Queued>) {
        let mut batches = vec![];
        while let Some(queued) = queue.recv().await {
            let motion = match queued {
                Queued::Updates(updates, place) => {
                    batches.push((updates, place));
                    None
                }
                Queued::Motion(motion) => motion.upgrade(),
            };
            if motion.is_some() || queue.is_empty() {
                let (batches, _places): (Vec<_>, Vec<_>) = batches.drain(..).unzip();
                if self.is_in_step && !batches.is_empty() {
                    self.is_in_step = self.is_done(Duty::Apply(batches)).await;
                }
            }
            if let Some(motion) = motion {
                self.put(&motion).await;
            }
        }
        if let Some(version) = self.copied {
            self.is_done(Duty::Forget(version)).await;
        }
    }

    async fn put(&mut self, motion: &Motion) {
        (self.patience, self.is_in_step) = (motion.patience(), false);
        let heard = self.clock.clone().within(self.patience, self.hear(motion)).await;
        if let Some((heard, coordinator)) = heard.zip(motion.reply_to.upgrade()) {
            self.is_in_step = matches!(heard.testimony, Some(Testimony::Voted(_)));
            coordinator.do_send(WitnessHeard { ballot: motion.ballot, heard });
        }
    }

    async fn hear(&mut self, Motion { proposal, replica, .. }: &Motion) -> Heard {
        let mut testimony = self.ask(Duty::Check(Arc::clone(proposal))).await;
        let fetched = testimony == Some(Testimony::Declined(Declined::NoCopy));
        if fetched {
            let version = *self.copied.insert(proposal.statement.system_version);
            testimony = match self.ask(Duty::Hold(version, replica.clone())).await {
                Some(Testimony::Done) => self.ask(Duty::Check(Arc::clone(proposal))).await,
                other => other,
            };
        }
        Heard { validator: self.validator, testimony, fetched }
    }

    async fn is_done(&self, duty: Duty) -> bool {
        self.clock.within(self.patience, self.ask(duty)).await.flatten() == Some(Testimony::Done)
    }

    fn ask(&self, duty: Duty) -> LocalBoxFuture<'static, Option<Testimony>> {
        (self.ask)(self.validator, self.session, duty)
    }
}
