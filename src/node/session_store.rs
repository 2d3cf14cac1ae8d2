//! Keeps sessions beyond the life of the process: turns what they send into records, commits them together,
//! and says when that is done. Has a thread of its own, because storage blocks.
//!
//! Where other nodes share the storage, it renews this node's lease there, so that a node which cannot write owns
//! nothing. What the node may do as far as its lease goes is decided in `policy::ownership`.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use actix::{Actor, AsyncContext, Context, Handler, Message, Recipient, WeakRecipient};

use crate::ids::{PublicKey, SessionId};
use crate::node::messages::{
    AskRoster, CloseStore, LetGo, ListKept, ListOrphans, RefreshPeers, Release, RevokeLease,
    SessionReplaced, SettleStore, TakeUp,
};
use crate::policy::durability::{self, AtWork, Durability};
use crate::policy::ownership::Tenure;
use crate::policy::roster::Roster;
use crate::protocol::record::{UpdateRecord, closing_to_bytes, with_cursors};
use crate::runtime::environment::Environment;
use crate::runtime::event::Event;
use crate::runtime::mistake::Mistake;
use crate::runtime::moment::Moment;
use crate::runtime::storage::{
    Contact, NodeAddress, Peer, Renewal, Storage, StorageFault, StorageWrite, TakenUp, Unkept,
};
use crate::session::messages::{ForgetKept, Keep, KeepDone, Kept};
use crate::session::timer::run_later;

/// More than can have anything on its way.
const FORGOTTEN_MAX: usize = 1_000;
/// More than a swarm has nodes.
const REVOKED_MAX: usize = 1_000;

/// How the keeping goes, and who shares the storage. Written by the store, read by anyone.
#[derive(Debug, Default)]
pub struct StoreHealth {
    is_failing: AtomicBool,
    swarm: Mutex<Option<Swarm>>,
}

/// The nodes that share a storage, as this one has seen them last.
#[derive(Debug, Clone)]
pub struct Swarm {
    pub tenure: Tenure,
    /// This node.
    pub own: Peer,
    pub others: Vec<Peer>,
}

impl StoreHealth {
    pub fn is_failing(&self) -> bool {
        self.is_failing.load(Ordering::Relaxed)
    }

    /// None where this node alone writes to its storage.
    pub fn swarm(&self) -> Option<Swarm> {
        self.lock().clone()
    }

    /// Where clients reach this node.
    pub fn own_address(&self) -> Option<NodeAddress> {
        self.lock().as_ref().map(|swarm| swarm.own.address)
    }

    /// The other node that `is_meant` picks, if it has a lease and links. O(nodes).
    pub fn find_peer(&self, is_meant: impl Fn(&Peer) -> bool) -> Option<Contact> {
        self.lock().as_ref()?.others.iter().find(|peer| is_meant(peer))?.contact()
    }

    /// For how long others may have gone on with this node's sessions, by its own clock; see [`Tenure`].
    pub fn outdated_for(&self, now: Duration) -> Option<Duration> {
        self.lock().as_ref()?.tenure.outdated_for(now)
    }

    fn lock(&self) -> MutexGuard<'_, Option<Swarm>> {
        self.swarm.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The actor that alone touches a storage.
pub struct SessionStore {
    storage: Box<dyn Storage>,
    durability: Durability,
    environment: Environment,
    /// Hears of sessions that others have taken up while nothing of them was here.
    replaced: Recipient<SessionReplaced>,
    health: Arc<StoreHealth>,
    /// Where others share the storage.
    tenure: Option<Tenure>,
    /// When the last try to renew the lease began; if it failed, when it ended.
    renewal_tried: Moment,
    /// Nodes whose leases this one has ended lately. One that has a lease again lives behind a port that refuses.
    revoked: VecDeque<PublicKey>,
    /// What the storage has of the sessions is to be looked at before anything is called kept again.
    is_review_due: bool,
    /// Sessions that were here when the lease ran out: nothing of them is called kept while this node has to be silent.
    doubtful: BTreeSet<SessionId>,
    is_silence_watched: bool,
    /// Read by sessions, which promise nothing while the storage does not answer.
    at_work: AtWork,
    is_closed: bool,
    pending: Vec<StorageWrite>,
    /// The last of what each session has pending.
    waiting: BTreeMap<SessionId, (u64, Recipient<KeepDone>)>,
    /// How to reach those that were given to the storage, and their last ticket.
    owned: BTreeMap<SessionId, (u64, WeakRecipient<KeepDone>)>,
    /// Sessions of which something could not be kept: updates alone would leave a gap.
    broken: BTreeMap<SessionId, StorageFault>,
    /// The latest that were forgotten: what is still on its way of them is not to be kept.
    forgotten: VecDeque<SessionId>,
    /// The latest sessions that others have taken up. What these have sent before they heard of it is not written.
    given_up: VecDeque<SessionId>,
    is_commit_due: bool,
    /// What could not be written is tried again later. New writes do not wait for that.
    is_retry_due: bool,
}

/// SessionStore → itself: commit what is pending. Comes after all messages that wait by then.
#[derive(Message)]
#[rtype(result = "()")]
struct Commit;

impl SessionStore {
    pub fn new(
        storage: Box<dyn Storage>,
        durability: Durability,
        environment: Environment,
        replaced: Recipient<SessionReplaced>,
        at_work: AtWork,
    ) -> (Self, Arc<StoreHealth>) {
        let health = Arc::<StoreHealth>::default();
        let store = Self {
            storage,
            durability,
            environment,
            replaced,
            health: Arc::clone(&health),
            tenure: None,
            renewal_tried: Moment::default(),
            revoked: VecDeque::new(),
            is_review_due: false,
            doubtful: BTreeSet::new(),
            is_silence_watched: false,
            at_work,
            is_closed: false,
            pending: Vec::new(),
            waiting: BTreeMap::new(),
            owned: BTreeMap::new(),
            broken: BTreeMap::new(),
            forgotten: VecDeque::new(),
            given_up: VecDeque::new(),
            is_commit_due: false,
            is_retry_due: false,
        };
        (store, health)
    }

    /// By the node's own clock, as [`Tenure`] counts.
    fn now(&self) -> Duration {
        self.environment.clock.now().since(Moment::default())
    }

    fn commit_soon(&mut self, ctx: &mut Context<Self>) {
        match self.durability {
            Durability::Sync => self.commit_after(Duration::ZERO, ctx),
            // Half of it is left for the commit itself.
            Durability::Interval(within) => self.commit_after(within / 2, ctx),
        }
    }

    fn commit_after(&mut self, pause: Duration, ctx: &mut Context<Self>) {
        if std::mem::replace(&mut self.is_commit_due, true) {
            return;
        }
        match pause {
            Duration::ZERO => ctx.notify(Commit),
            pause => {
                run_later(ctx, &self.environment.clock, pause, |_, ctx| ctx.notify(Commit));
            }
        }
    }

    /// Writes what is pending and answers who waits. Tells what could not be kept or forgotten.
    fn commit(&mut self, ctx: &mut Context<Self>) -> Unkept {
        self.is_commit_due = false;
        let silence = self.silence_left();
        let doubted = match silence.is_zero() {
            true => std::mem::take(&mut self.doubtful),
            false => BTreeSet::new(),
        };
        // What others have made of these meanwhile shows by now.
        self.is_review_due |= !doubted.is_empty();
        if !silence.is_zero() && !std::mem::replace(&mut self.is_silence_watched, true) {
            run_later(ctx, &self.environment.clock, silence, |store, ctx| {
                store.is_silence_watched = false;
                store.commit(ctx);
            });
        }
        if self.is_review_due
            && let Err(fault) = self.review()
        {
            // Or it does not, and who waits cannot be told that a change is kept.
            let doubted = doubted.into_iter().filter(|it| self.waiting.contains_key(it));
            self.broken.extend(doubted.map(|session| (session, fault.clone())));
        }
        let is_update = |write: &StorageWrite| matches!(write, StorageWrite::Updates { .. });
        let writes = std::mem::take(&mut self.pending).into_iter();
        let (later, mut writes): (Vec<_>, Vec<_>) =
            writes.partition(|write| is_update(write) && self.doubtful.contains(&write.session()));
        self.pending = later;
        writes.retain(|write| !(is_update(write) && self.broken.contains_key(&write.session())));
        let unkept = self.write(writes);
        // That somebody else has a session is beyond doubt.
        let is_open = |session: &SessionId| {
            self.doubtful.contains(session)
                && self.broken.get(session) != Some(&StorageFault::Replaced)
        };
        let (waiting, answered): (BTreeMap<_, _>, BTreeMap<_, _>) =
            std::mem::take(&mut self.waiting)
                .into_iter()
                .partition(|(session, _)| is_open(session));
        self.waiting = waiting;
        let answers = answered.into_iter().map(|(session, (ticket, reply_to))| {
            let kept = self.broken.get(&session).cloned().map_or(Ok(()), Err);
            (reply_to, KeepDone { ticket, kept })
        });
        let answers: Vec<_> = answers.collect();
        self.give_up_replaced();
        let is_failing = !self.broken.is_empty() || self.pending.iter().any(|it| !is_update(it));
        self.health.is_failing.store(is_failing, Ordering::Relaxed);
        // One for each session and commit. A session that is gone needs none.
        let answer = move || answers.into_iter().for_each(|(to, answer)| to.do_send(answer));
        match self.storage.answers_after() {
            Duration::ZERO => answer(),
            after => {
                run_later(ctx, &self.environment.clock, after, |_, _| answer());
            }
        }
        unkept
    }

    /// Writes nothing more of sessions that others have taken up. The storage would refuse it, and count as failing for
    /// good. Or it would add it to a later life, once the session is back here.
    fn give_up_replaced(&mut self) {
        let replaced = self.broken.extract_if(.., |_, fault| *fault == StorageFault::Replaced);
        for (session, _) in replaced {
            self.owned.remove(&session);
            self.pending.retain(|write| write.session() != session);
            self.given_up.push_front(session);
        }
        self.given_up.truncate(FORGOTTEN_MAX);
    }

    fn write(&mut self, writes: Vec<StorageWrite>) -> Unkept {
        if writes.is_empty() {
            return Unkept::new();
        }
        self.at_work.begin(self.now());
        let mut unkept = self.storage.commit(&writes).err().unwrap_or_default();
        self.at_work.end();
        unkept.retain(|_, fault| !self.overlooks(fault));
        let unkept =
            unkept.into_iter().map(|(session, fault)| (session, self.seen_from_here(fault)));
        let unkept: Unkept = unkept.collect();
        let mut broken = unkept.clone();
        // A session that has ended must not come back because its store was down at the time.
        for write in writes {
            let StorageWrite::Forget(session) = write else { continue };
            match broken.remove(&session) {
                None => {}
                // It is not gone: another node has it.
                Some(StorageFault::Replaced) => self.forgotten.retain(|it| *it != session),
                Some(_) => self.pending.push(write),
            }
        }
        self.broken.extend(broken);
        unkept
    }

    /// How long nothing may be called kept.
    fn silence_left(&self) -> Duration {
        match &self.tenure {
            Some(tenure) if !self.environment.makes(Mistake::GoesOnWithoutLease) => {
                tenure.silence_left(self.now())
            }
            _ => Duration::ZERO,
        }
    }

    /// Looks at what the storage has of all sessions, and tells those of which it has not what it should. Who waits for
    /// an answer is told with that.
    ///
    /// # Errors
    /// The storage does not answer. It is asked again.
    fn review(&mut self) -> Result<(), StorageFault> {
        let found = self.storage.review();
        let mut found = found.map_err(|fault| self.seen_from_here(fault))?;
        self.is_review_due = false;
        if self.doubtful.is_empty() {
            self.tenure.iter_mut().for_each(Tenure::settle);
        }
        found.retain(|_, fault| !self.overlooks(fault));
        for (session, fault) in found {
            if self.tell(session, &fault) {
                self.broken.insert(session, fault);
            }
        }
        // It may have them again.
        self.pending.extend(self.forgotten.iter().copied().map(StorageWrite::Forget));
        Ok(())
    }

    /// A fault as it is where others may go on with a session.
    fn seen_from_here(&self, fault: StorageFault) -> StorageFault {
        match fault {
            StorageFault::Failed(why) if self.tenure.is_some_and(|it| it.has_others()) => {
                StorageFault::CutOff(why)
            }
            fault => fault,
        }
    }

    /// Whether this is not noticed, by mistake.
    fn overlooks(&self, fault: &StorageFault) -> bool {
        let environment = &self.environment;
        match fault {
            StorageFault::Replaced => environment.makes(Mistake::GoesOnWithoutLease),
            StorageFault::Forgotten => {
                environment.makes(Mistake::GoesOnWithoutLease)
                    || environment.makes(Mistake::BelievesForgottenLog)
            }
            StorageFault::Failed(_) | StorageFault::CutOff(_) => false,
        }
    }

    /// Tells a session what has become of it in the storage, if it is here. One that waits for an answer is told with
    /// that.
    fn tell(&self, session: SessionId, fault: &StorageFault) -> bool {
        if self.waiting.contains_key(&session) {
            return true;
        }
        let owner = self.owned.get(&session);
        match owner.and_then(|(ticket, owner)| Some((*ticket, owner.upgrade()?))) {
            Some((ticket, owner)) => {
                owner.do_send(KeepDone { ticket, kept: Err(fault.clone()) });
                true
            }
            None if *fault == StorageFault::Replaced => {
                self.replaced.do_send(SessionReplaced(session));
                false
            }
            None => false,
        }
    }

    /// Renews the lease, again and again.
    fn keep_lease(&mut self, ctx: &mut Context<Self>) {
        let Some(lease) = self.storage.lease().filter(|_| !self.is_closed) else { return };
        self.renew_lease(lease, ctx);
        run_later(ctx, &self.environment.clock, lease / 3, Self::keep_lease);
    }

    fn renew_lease(&mut self, lease: Duration, ctx: &mut Context<Self>) {
        // Others would leave its sessions to a node that has let go of them.
        if self.is_closed {
            return;
        }
        let sent = self.now();
        self.at_work.begin(sent);
        let renewal = self.storage.renew_lease();
        self.at_work.end();
        self.renewal_tried =
            Moment::default().after(if renewal.is_ok() { sent } else { self.now() });
        if let Ok(Renewal { own, others, is_anew }) = renewal {
            let has_others = !others.is_empty();
            let begun = || Tenure::begin(lease, sent, has_others);
            let mut tenure = self.tenure.unwrap_or_else(begun);
            self.is_review_due |= tenure.renew(sent, is_anew, has_others);
            self.tenure = Some(tenure);
            if self.is_review_due && !self.silence_left().is_zero() {
                self.doubtful.extend(self.owned.keys());
            }
            self.take_in(Swarm { tenure, own, others });
            let missed = self.broken.iter().filter(|(_, fault)| fault.is_cut_off());
            let missed: Vec<SessionId> = missed.map(|(session, _)| *session).collect();
            for session in missed {
                self.tell(session, &StorageFault::Forgotten);
            }
            if self.is_review_due {
                self.commit(ctx);
            }
        }
    }

    fn take_in(&mut self, swarm: Swarm) {
        let others = swarm.others.clone();
        let before = self.health.lock().replace(swarm);
        let before = before.map_or(vec![], |swarm| swarm.others);
        let is_new =
            |peer: &Peer, among: &[Peer]| among.iter().all(|it| it.address != peer.address);
        let found = others.iter().filter(|peer| is_new(peer, &before));
        let lost = before.iter().filter(|peer| is_new(peer, &others));
        let found = found.map(|peer| Event::PeerFound { peer: peer.address.socket });
        let lost = lost.map(|peer| Event::PeerLost { peer: peer.address.socket });
        found.chain(lost).for_each(|event| self.environment.recorder.record(event));
    }
}

impl Actor for SessionStore {
    type Context = Context<Self>;

    fn started(&mut self, ctx: &mut Self::Context) {
        self.keep_lease(ctx);
    }
}

impl Handler<Keep> for SessionStore {
    type Result = ();

    fn handle(&mut self, keep: Keep, ctx: &mut Self::Context) {
        let Keep { session, what, ticket, reply_to } = keep;
        let write = match what {
            _ if self.forgotten.contains(&session) => {
                return reply_to.do_send(KeepDone { ticket, kept: Ok(()) });
            }
            _ if self.given_up.contains(&session) => {
                return reply_to.do_send(KeepDone { ticket, kept: Err(StorageFault::Replaced) });
            }
            Kept::Session(record) => {
                self.broken.remove(&session);
                let life = durability::life_of(record.checkpoint.version.0);
                StorageWrite::Session { session, life, record: record.to_bytes() }
            }
            Kept::Updates(..) | Kept::Closing(_) if self.broken.contains_key(&session) => {
                let fault = self.broken[&session].clone();
                return reply_to.do_send(KeepDone { ticket, kept: Err(fault) });
            }
            Kept::Closing(last) => {
                let record = closing_to_bytes(session, last);
                StorageWrite::Updates { session, number: u64::MAX, record }
            }
            Kept::Updates(updates, cursors) => {
                let record = UpdateRecord::to_bytes(session, &updates);
                let record =
                    if cursors.is_empty() { record } else { with_cursors(&record, &cursors) };
                // Not by version: a cursor also moves past an update that makes none.
                StorageWrite::Updates { session, number: ticket, record }
            }
        };
        self.pending.push(write);
        self.owned.insert(session, (ticket, reply_to.downgrade()));
        self.waiting.insert(session, (ticket, reply_to));
        self.commit_soon(ctx);
    }
}

impl Handler<ForgetKept> for SessionStore {
    type Result = ();

    fn handle(&mut self, forget: ForgetKept, ctx: &mut Self::Context) {
        self.broken.remove(&forget.0);
        self.owned.remove(&forget.0);
        self.forgotten.push_front(forget.0);
        self.forgotten.truncate(FORGOTTEN_MAX);
        self.pending.push(StorageWrite::Forget(forget.0));
        self.commit_soon(ctx);
    }
}

impl Handler<Commit> for SessionStore {
    type Result = ();

    fn handle(&mut self, _: Commit, ctx: &mut Self::Context) {
        self.commit(ctx);
        if !self.pending.is_empty() && !std::mem::replace(&mut self.is_retry_due, true) {
            run_later(ctx, &self.environment.clock, durability::retry_after(1), |store, ctx| {
                store.is_retry_due = false;
                ctx.notify(Commit);
            });
        }
    }
}

impl Handler<SettleStore> for SessionStore {
    type Result = Result<(), StorageFault>;

    fn handle(&mut self, settle: SettleStore, ctx: &mut Self::Context) -> Self::Result {
        self.commit(ctx).remove(&settle.0).map_or(Ok(()), Err)
    }
}

impl Handler<LetGo> for SessionStore {
    type Result = ();

    fn handle(&mut self, _: LetGo, ctx: &mut Self::Context) {
        if self.storage.lease().is_some() {
            self.commit(ctx);
            self.is_closed = true;
            self.storage.close();
        }
    }
}

impl Handler<CloseStore> for SessionStore {
    type Result = usize;

    fn handle(&mut self, _: CloseStore, ctx: &mut Self::Context) -> usize {
        self.commit(ctx);
        self.is_closed = true;
        self.storage.close();
        self.broken.len() + self.pending.len()
    }
}

impl Handler<RefreshPeers> for SessionStore {
    type Result = ();

    fn handle(&mut self, refresh: RefreshPeers, ctx: &mut Self::Context) {
        if let Some(lease) = self.storage.lease().filter(|_| self.renewal_tried <= refresh.since) {
            self.renew_lease(lease, ctx);
        }
    }
}

impl Handler<RevokeLease> for SessionStore {
    type Result = ();

    fn handle(
        &mut self,
        RevokeLease(Contact { address, key }): RevokeLease,
        _: &mut Self::Context,
    ) {
        if !self.revoked.contains(&key) {
            self.revoked.push_front(key);
            self.revoked.truncate(REVOKED_MAX);
            // Where that fails, the lease runs out by itself.
            let _ = self.storage.revoke_lease(address.socket, key);
        }
    }
}

impl Handler<AskRoster> for SessionStore {
    type Result = Result<Roster, StorageFault>;

    fn handle(&mut self, ask: AskRoster, _: &mut Self::Context) -> Self::Result {
        self.at_work.begin(self.now());
        let roster = self.storage.roster(&ask.tenant, ask.change);
        self.at_work.end();
        roster
    }
}

impl Handler<ListKept> for SessionStore {
    type Result = Result<Vec<SessionId>, StorageFault>;

    fn handle(&mut self, _: ListKept, _: &mut Self::Context) -> Self::Result {
        self.storage.sessions()
    }
}

impl Handler<ListOrphans> for SessionStore {
    type Result = Result<Vec<SessionId>, StorageFault>;

    fn handle(&mut self, list: ListOrphans, ctx: &mut Self::Context) -> Self::Result {
        match self.stands(Tenure::may_take_over, ctx) {
            true => self.storage.orphans(list.0),
            false => Ok(vec![]),
        }
    }
}

impl Handler<Release> for SessionStore {
    type Result = ();

    fn handle(&mut self, release: Release, ctx: &mut Self::Context) {
        self.end_life(release.0, ctx);
        // Where that fails, others take it up when this node is gone.
        let _ = self.storage.release(release.0);
        self.owned.remove(&release.0);
    }
}

impl Handler<TakeUp> for SessionStore {
    type Result = Result<TakenUp, StorageFault>;

    fn handle(&mut self, take_up: TakeUp, ctx: &mut Self::Context) -> Self::Result {
        if self.forgotten.contains(&take_up.0) {
            return Ok(TakenUp::Missing);
        }
        self.end_life(take_up.0, ctx);
        let taken_up = match self.storage.take_up(take_up.0, false)? {
            TakenUp::NotYet if self.stands(Tenure::may_take_over, ctx) => {
                self.storage.take_up(take_up.0, true)?
            }
            TakenUp::Missing if !self.stands(Tenure::may_deny, ctx) => TakenUp::NotYet,
            taken_up => taken_up,
        };
        if matches!(taken_up, TakenUp::Kept(_)) {
            self.given_up.retain(|session| *session != take_up.0);
        }
        Ok(taken_up)
    }
}

impl SessionStore {
    /// Writes what is left of a session that has ended here and is about to go on. What cannot be written now, while this
    /// node has to be silent, must not get into the next life. Its senders learn that their outcome is unknown.
    fn end_life(&mut self, session: SessionId, ctx: &mut Context<Self>) {
        if self.waiting.contains_key(&session) {
            self.commit(ctx);
        }
        if let Some((ticket, reply_to)) = self.waiting.remove(&session) {
            self.pending.retain(|write| write.session() != session);
            reply_to.do_send(KeepDone { ticket, kept: Err(StorageFault::Replaced) });
        }
    }

    /// Whether this node may do something as far as its lease goes. It is renewed for that: the storage may have lost the
    /// leases of others a moment ago, and with them this one.
    fn stands(&mut self, may: fn(&Tenure, Duration) -> bool, ctx: &mut Context<Self>) -> bool {
        let Some(lease) = self.storage.lease() else { return true };
        if self.environment.makes(Mistake::TakesOverTheLiving) {
            return true;
        }
        self.renew_lease(lease, ctx);
        self.tenure.is_some_and(|tenure| may(&tenure, self.now()))
    }
}
