//! The changes of a live session, in the order in which they count. The life of a change:
//!
//! 1. It arrives and **waits** while a worker has the solve.
//! 2. It **goes out** with the next quantum, unless a run is nearly done that would have to begin anew. There it is
//!    decided whether it counts, by the system and the names of earlier changes; if so, it makes the next version
//!    (`solve/live.rs`). Whoever applies what counted, in the same order, holds the same `A` and `b`, to the bit.
//! 3. It comes back **decided**. What counts goes to the store under a ticket.
//! 4. Its sender is **answered**: at once, or with `sync` when the store has it.
//!
//! A store that has failed has missed something, so it is given the whole session again. Where other nodes could go on
//! with the session meanwhile, answers wait for that, for some seconds at most.

use std::collections::VecDeque;
use std::mem;
use std::time::Duration;

use tokio::sync::oneshot;
use weir_solver::Options;

use crate::ids::FrameSequence;
use crate::policy::durability::{self, AtWork, Durability, Persistence};
use crate::policy::scheduling::QueueLength;
use crate::protocol::feeds::FeedCursor;
use crate::protocol::frame::EndReason;
use crate::protocol::record::{Checkpoint, SessionRecord, UpdateRecord};
use crate::protocol::status::SessionDurability;
use crate::runtime::moment::Moment;
use crate::runtime::storage::StorageFault;
use crate::session::effect::{CostsAnswer, Effect};
use crate::session::messages::{CostVerdicts, CostsUnavailable, Kept};
use crate::session::solve::{CostVerdict, Recording, SourcedDelta};

/// Edits that may wait for one session: a million costs at a time, about 50 MB.
pub const WAITING_EDITS_MAX: usize = 1 << 20;

/// Edits that go with one quantum, unless one batch holds more.
const QUANTUM_EDITS_MAX: usize = 1 << 17;

/// Edits that are answered for and not kept yet, where that may come later.
const UNKEPT_EDITS_MAX: usize = 1 << 20;

/// When a store that others share has failed, who has waited for longer than this does not wait for another try: so that
/// everybody is answered within ten seconds.
const PATIENCE: Duration = Duration::from_secs(4);

/// What is known here of the changes of one session.
pub struct Log {
    waiting: VecDeque<Batch>,
    waiting_edits: usize,
    /// The same number, for the worker that has the solve.
    waiting_for_workers: QueueLength,
    /// Batches that ever arrived, and those that have gone out.
    arrived: u64,
    sent_out: u64,
    /// Senders whose changes are out, in order, and how many each sent.
    out: Vec<(usize, oneshot::Sender<CostsAnswer>)>,
    /// When the first of them came.
    out_since: Moment,
    /// Answers that wait for the store.
    decided: VecDeque<Decided>,
    store: Store,
}

struct Batch {
    changes: Vec<SourcedDelta>,
    edits: usize,
    sender: oneshot::Sender<CostsAnswer>,
    came: Moment,
}

struct Decided {
    ticket: u64,
    since: Moment,
    verdicts: Vec<CostVerdict>,
    sender: oneshot::Sender<CostsAnswer>,
}

/// What the store has of the session, and what is on its way there.
struct Store {
    /// None where nothing is kept.
    durability: Option<Durability>,
    at_work: AtWork,
    /// As the client asked for them.
    options: Options,
    wants_checkpoint: bool,
    /// The ticket of the last whole session that it was given; none since it failed. It has had everything after that.
    base: Option<u64>,
    /// A checkpoint has been kept.
    has_session: bool,
    sent: u64,
    done: u64,
    /// The last ticket with cursors of feeds. These have to be kept even if no update was accepted.
    cursors: u64,
    /// Bytes of the last checkpoint, of the updates after it, and of what is not done yet.
    checkpoint_bytes: u64,
    logged_bytes: u64,
    bytes_out: u64,
    /// What was sent and is not done yet.
    out: VecDeque<Out>,
    unkept_edits: usize,
    /// In a row.
    failures: u32,
    is_retrying: bool,
    /// It has nothing to go on from, and what counts meanwhile waits for the next whole session.
    is_awaited: bool,
}

struct Out {
    ticket: u64,
    edits: usize,
    since: Moment,
}

impl Log {
    /// Nothing is kept without a durability.
    pub fn new(durability: Option<Durability>, at_work: AtWork, options: Options) -> Self {
        Self {
            waiting: VecDeque::new(),
            waiting_edits: 0,
            waiting_for_workers: QueueLength::default(),
            arrived: 0,
            sent_out: 0,
            out: vec![],
            out_since: Moment::default(),
            decided: VecDeque::new(),
            store: Store {
                durability,
                at_work,
                options,
                wants_checkpoint: false,
                base: None,
                has_session: false,
                sent: 0,
                done: 0,
                cursors: 0,
                checkpoint_bytes: 0,
                logged_bytes: 0,
                bytes_out: 0,
                out: VecDeque::new(),
                unkept_edits: 0,
                failures: 0,
                is_retrying: false,
                is_awaited: false,
            },
        }
    }

    /// The same for a session that has come from the store.
    pub fn came_from_store(mut self) -> Self {
        self.store.has_session = true;
        self
    }

    /// Whether no change waits.
    pub fn is_empty(&self) -> bool {
        self.waiting.is_empty()
    }

    pub fn waiting_edits(&self) -> usize {
        self.waiting_edits
    }

    /// The same, to be read by others at any time.
    pub fn waiting_edits_for_workers(&self) -> QueueLength {
        self.waiting_for_workers.clone()
    }

    pub fn batches_arrived(&self) -> u64 {
        self.arrived
    }

    pub fn batches_sent_out(&self) -> u64 {
        self.sent_out
    }

    /// Changes arrive, and wait, unless too many do already.
    pub fn arrive(
        &mut self,
        changes: Vec<SourcedDelta>,
        sender: oneshot::Sender<CostsAnswer>,
        came: Moment,
        effects: &mut Vec<Effect>,
    ) -> bool {
        // An update without edits waits as long as any other.
        let edits: usize = changes.iter().map(|change| change.edits().max(1)).sum();
        let (pending, pending_max) = (self.waiting_edits, WAITING_EDITS_MAX);
        if pending > 0 && pending + edits > pending_max {
            let full = CostsUnavailable::TooManyPending { pending, pending_max };
            effects.push(Effect::AnswerCosts(sender, Err(full)));
            return false;
        }
        self.waiting_edits += edits;
        self.waiting_for_workers.tell(self.waiting_edits);
        self.arrived += 1;
        self.waiting.push_back(Batch { changes, edits, sender, came });
        true
    }

    /// What goes with the next quantum.
    pub fn send_out(&mut self) -> Vec<SourcedDelta> {
        let mut taken = vec![];
        let mut edits = 0;
        while let Some(batch) = self.waiting.front() {
            if edits > 0 && edits + batch.edits > QUANTUM_EDITS_MAX {
                break;
            }
            let Some(batch) = self.waiting.pop_front() else { break };
            let Batch { changes, edits: more, sender, came } = batch;
            if self.out.is_empty() {
                self.out_since = came;
            }
            edits += more;
            self.waiting_edits -= more;
            self.sent_out += 1;
            self.out.push((changes.len(), sender));
            taken.extend(changes);
        }
        self.waiting_for_workers.tell(self.waiting_edits);
        taken
    }

    /// Those of a quantum's verdicts that belong to the batch with this number; none unless it was decided there.
    pub fn verdicts_of<'v>(
        &self,
        batch: u64,
        verdicts: &'v [CostVerdict],
    ) -> Option<&'v [CostVerdict]> {
        let behind = self.sent_out.checked_sub(batch)? as usize;
        let at = self.out.len().checked_sub(behind + 1)?;
        let before: usize = self.out[..at].iter().map(|(count, _)| count).sum();
        // As in `take_verdicts`, an empty batch is decided even by a quantum that was not begun.
        verdicts.get(before..).unwrap_or_default().get(..self.out[at].0)
    }

    /// It is decided which of the changes that were out count: answers their senders, when what they sent is kept where
    /// it is to be.
    pub fn take_verdicts(
        &mut self,
        verdicts: Vec<CostVerdict>,
        now: Moment,
        effects: &mut Vec<Effect>,
    ) {
        let mut verdicts = verdicts.into_iter();
        for (count, sender) in mem::take(&mut self.out) {
            let own: Vec<CostVerdict> = verdicts.by_ref().take(count).collect();
            // A quantum that was not begun any more applied nothing.
            if own.len() < count {
                effects.push(Effect::AnswerCosts(sender, Err(CostsUnavailable::Ended)));
                continue;
            }
            match self.store.standing_of(&own, now) {
                Ok(standing) => effects.push(answer(sender, own, standing)),
                Err(ticket) => {
                    let decided = Decided { ticket, since: now, verdicts: own, sender };
                    self.decided.push_back(decided);
                }
            }
        }
    }

    /// Answers those who waited for the store up to this ticket.
    fn release(&mut self, ticket: u64, standing: Persistence, effects: &mut Vec<Effect>) {
        while let Some(decided) = self.decided.pop_front_if(|decided| decided.ticket <= ticket) {
            effects.push(answer(decided.sender, decided.verdicts, Some(standing)));
        }
    }

    /// Answers those who have waited so long for the store that nobody knows whether their changes will last.
    fn release_unsettled(&mut self, waited: Duration, now: Moment, effects: &mut Vec<Effect>) {
        let has_waited = |decided: &mut Decided| now.since(decided.since) >= waited;
        while let Some(decided) = self.decided.pop_front_if(has_waited) {
            let unsettled = Err(CostsUnavailable::Unsettled);
            effects.push(Effect::AnswerCosts(decided.sender, unsettled));
        }
    }

    /// Answers everybody whose changes are undecided that nothing of theirs was applied, and why.
    pub fn refuse_all(&mut self, refusal: CostsUnavailable, effects: &mut Vec<Effect>) {
        let waiting = self.waiting.drain(..).map(|batch| batch.sender);
        let undecided = self.out.drain(..).map(|(_, sender)| sender).chain(waiting);
        effects.extend(undecided.map(|sender| Effect::AnswerCosts(sender, Err(refusal))));
        self.waiting_edits = 0;
        self.waiting_for_workers.tell(0);
    }

    /// When the first of the changes came that were out last.
    pub fn out_since(&self) -> Moment {
        self.out_since
    }

    /// What the next quantum is to write down.
    pub fn recording(&self) -> Recording {
        let Store { base, wants_checkpoint, .. } = &self.store;
        Recording { updates: base.is_some(), checkpoint: *wants_checkpoint }
    }

    /// Whether a quantum is to be asked for to that end.
    pub fn is_due(&self) -> bool {
        self.store.wants_checkpoint
    }

    /// Has the next quantum take a checkpoint.
    pub fn want_checkpoint(&mut self) {
        self.store.wants_checkpoint = true;
    }

    /// Whether the store has all of the session.
    pub fn is_complete(&self) -> bool {
        let Store { base, done, sent, failures, .. } = &self.store;
        base.is_some() && done == sent && *failures == 0
    }

    /// Whether all of the session would outlast the process; none where nothing is kept.
    pub fn durability(&self) -> Option<SessionDurability> {
        self.store.durability?;
        Some(match self.store.failures {
            0 if self.is_complete() => SessionDurability::Durable,
            0 => SessionDurability::Pending,
            _ => SessionDurability::NotDurable,
        })
    }

    /// Whether the store has anything to go on from, or is about to; what it has missed since it failed is not
    /// in that.
    pub fn is_in_store(&self) -> bool {
        self.store.has_session || self.store.base.is_some() && self.store.failures == 0
    }

    /// Whether the session goes on after a stop with all that counted. A store that fails may have lost it.
    pub fn outlasts_a_stop(&self) -> bool {
        self.is_in_store() && self.store.failures == 0
    }

    /// Bytes of checkpoints on their way to the store.
    pub fn bytes(&self) -> u64 {
        self.store.bytes_out
    }

    /// As the client asked for them, where the session is kept.
    pub fn kept_options(&self) -> Option<&Options> {
        self.store.durability.map(|_| &self.store.options)
    }

    /// Whether the store has failed, and has not been given the session since.
    pub fn has_gap(&self) -> bool {
        self.store.durability.is_some() && self.store.base.is_none()
    }

    /// Gives the store the whole session, in the place of all before it.
    pub fn keep_session(&mut self, record: SessionRecord, now: Moment, effects: &mut Vec<Effect>) {
        let store = &mut self.store;
        let Checkpoint { matrix, rhs, reports, .. } = &record.checkpoint;
        store.checkpoint_bytes =
            12 * matrix.nnz() as u64 + 20 * rhs.len() as u64 + reports.memory_bytes();
        (store.logged_bytes, store.wants_checkpoint) = (0, false);
        store.bytes_out += store.checkpoint_bytes;
        let ticket = store.next_ticket(0, now);
        store.base = Some(ticket);
        if !record.stream.feeds.is_empty() {
            store.cursors = ticket;
        }
        // What is out is bounded: one checkpoint at a time, and answers wait for the rest.
        effects.push(Effect::Keep { ticket, what: Kept::Session(Box::new(record)) });
    }

    /// Gives the store the updates that count since it had the whole, and the cursors if one has moved.
    pub fn keep_updates(
        &mut self,
        updates: Vec<UpdateRecord>,
        cursors: Vec<FeedCursor>,
        now: Moment,
        effects: &mut Vec<Effect>,
    ) {
        const EDIT_BYTES: usize = 24;
        const REPORT_BYTES: usize = 256;
        let store = &mut self.store;
        if updates.is_empty() && cursors.is_empty() || store.base.is_none() {
            return;
        }
        let edits: usize = updates.iter().map(|update| update.delta.len().max(1)).sum();
        store.logged_bytes += (EDIT_BYTES * (edits + updates.len() + cursors.len())) as u64;
        let reports = updates.iter().filter_map(|update| update.report.as_ref());
        store.logged_bytes +=
            reports.map(|it| (REPORT_BYTES + EDIT_BYTES * it.costs.len()) as u64).sum::<u64>();
        let is_long = durability::wants_checkpoint(store.logged_bytes, store.checkpoint_bytes);
        // Not before the last one has been written.
        store.wants_checkpoint |= is_long && store.bytes_out == 0;
        let ticket = store.next_ticket(edits, now);
        if !cursors.is_empty() {
            store.cursors = ticket;
        }
        effects.push(Effect::Keep { ticket, what: Kept::Updates(updates, cursors) });
    }

    /// Says with which frame the session is closed, where it is to go on from the store.
    pub fn keep_closing(&mut self, last: FrameSequence, now: Moment, effects: &mut Vec<Effect>) {
        if self.store.base.is_some() {
            let ticket = self.store.next_ticket(0, now);
            effects.push(Effect::Keep { ticket, what: Kept::Closing(last) });
        }
    }

    /// The session has ended: nothing of it is kept, unless it ended with its node.
    pub fn close(
        &mut self,
        why: EndReason,
        last: FrameSequence,
        now: Moment,
        effects: &mut Vec<Effect>,
    ) {
        self.store.wants_checkpoint = false;
        self.release_stranded(now, effects);
        match why {
            _ if self.store.durability.is_none() => {}
            EndReason::Draining => self.keep_closing(last, now, effects),
            // That was done before, or is another node's now.
            EndReason::Evicted | EndReason::Moved => {}
            _ => effects.push(Effect::Forget),
        }
    }

    /// Answers those who wait for the next checkpoint of a session that has ended: it does not come any more.
    pub fn release_stranded(&mut self, now: Moment, effects: &mut Vec<Effect>) {
        if self.store.is_awaited && self.store.base.is_none() {
            self.release_unsettled(Duration::ZERO, now, effects);
        }
    }

    /// The store has done, or not, everything up to this ticket.
    pub fn take_kept(
        &mut self,
        ticket: u64,
        kept: Result<(), StorageFault>,
        now: Moment,
        effects: &mut Vec<Effect>,
    ) -> StoreNews {
        let store = &mut self.store;
        store.done = store.done.max(ticket);
        while let Some(out) = store.out.pop_front_if(|out| out.ticket <= ticket) {
            store.unkept_edits -= out.edits;
        }
        // Before its base is done, an answer is about what came before that.
        let is_current = store.base.is_some_and(|base| base <= ticket);
        if is_current {
            store.bytes_out = 0;
        }
        let fault = match kept {
            Ok(()) => {
                store.has_session |= is_current;
                let had_failed = is_current && mem::take(&mut store.failures) > 0;
                store.is_awaited &= !is_current;
                self.release(ticket, Persistence::Durable, effects);
                return if had_failed { StoreNews::IsBack } else { StoreNews::None };
            }
            Err(StorageFault::Replaced) => {
                self.release_unsettled(Duration::ZERO, now, effects);
                return StoreNews::Replaced;
            }
            Err(fault) => fault,
        };
        let is_shared = matches!(fault, StorageFault::CutOff(_) | StorageFault::Forgotten);
        if store.base.is_none() && store.is_awaited && fault == StorageFault::Forgotten {
            // It is back.
            store.wants_checkpoint = true;
            return StoreNews::Forgotten;
        }
        if !is_current {
            // Whoever waits waits for the base.
            if !is_shared {
                self.release(ticket, Persistence::NotDurable, effects);
            }
            return StoreNews::None;
        }
        (store.base, store.is_awaited) = (None, is_shared);
        if fault == StorageFault::Forgotten {
            store.wants_checkpoint = true;
            return StoreNews::Forgotten;
        }
        match is_shared {
            true => self.release_unsettled(PATIENCE, now, effects),
            false => {
                let sent = store.sent;
                self.release(sent, Persistence::NotDurable, effects);
            }
        }
        StoreNews::Failed(fault)
    }

    /// The store has failed once more: whether that is new, and when it is to be tried again, unless that is known.
    pub fn note_failure(&mut self) -> (bool, Option<Duration>) {
        let store = &mut self.store;
        let is_new = store.failures == 0;
        store.failures = store.failures.saturating_add(1);
        let was_retrying = mem::replace(&mut store.is_retrying, true);
        let pause = match store.is_awaited {
            true => durability::RETRY_WHILE_AWAITED,
            false => durability::retry_after(store.failures),
        };
        (is_new, (!was_retrying).then_some(pause))
    }

    /// The store may be back.
    pub fn retry_store(&mut self) {
        self.store.is_retrying = false;
        self.store.wants_checkpoint |= self.store.base.is_none();
    }
}

/// What is to be said of the store.
pub enum StoreNews {
    None,
    /// It had failed, and has all of the session again.
    IsBack,
    Failed(StorageFault),
    /// It has to be given the whole session, at once.
    Forgotten,
    /// Another node goes on with the session.
    Replaced,
}

impl Store {
    /// What senders are told of the durability of these changes now, or the ticket that they have to wait for.
    fn standing_of(
        &self,
        verdicts: &[CostVerdict],
        now: Moment,
    ) -> Result<Option<Persistence>, u64> {
        let Some(durability) = self.durability else { return Ok(None) };
        let is_accepted = |verdict: &CostVerdict| {
            matches!(verdict, CostVerdict::Accepted { .. } | CostVerdict::Duplicate { .. })
        };
        match durability {
            _ if !verdicts.iter().any(is_accepted) && self.cursors <= self.done => Ok(None),
            // The next ticket will be that of the whole session.
            _ if self.base.is_none() && self.is_awaited => Err(self.sent + 1),
            _ if self.base.is_none() => Ok(Some(Persistence::NotDurable)),
            _ if self.done == self.sent => Ok(Some(Persistence::Durable)),
            Durability::Interval(within)
                if self.unkept_edits <= UNKEPT_EDITS_MAX && self.is_prompt(within, now) =>
            {
                Ok(Some(Persistence::DurableWithin(within)))
            }
            Durability::Interval(_) | Durability::Sync => Err(self.sent),
        }
    }

    /// Whether it has done all that it should have by now.
    fn is_prompt(&self, within: Duration, now: Moment) -> bool {
        let is_slow = self.at_work.exceeds(within, now.since(Moment::default()));
        let is_overdue = |out: &Out| now.since(out.since) > within;
        self.failures == 0 && !is_slow && !self.out.front().is_some_and(is_overdue)
    }

    fn next_ticket(&mut self, edits: usize, now: Moment) -> u64 {
        self.sent += 1;
        self.unkept_edits += edits;
        self.out.push_back(Out { ticket: self.sent, edits, since: now });
        self.sent
    }
}

fn answer(
    sender: oneshot::Sender<CostsAnswer>,
    verdicts: Vec<CostVerdict>,
    standing: Option<Persistence>,
) -> Effect {
    Effect::AnswerCosts(sender, Ok(CostVerdicts { verdicts, standing }))
}
