//! What the nodes of a world keep their sessions in: one has a disk of its own, several share a store, as a Redis.
//! Promises what a real storage does and no more. A commit whose answer was given outlasts the process. Of those that
//! were on their way when it died the first ones may have been made, and the others not. A shared store can lose what was
//! written last, or all it has.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use rand::RngExt;
use rand_chacha::ChaCha8Rng;

use crate::ids::{NodeId, PublicKey, SessionId};
use crate::policy::access::Tenant;
use crate::policy::roster::{Roster, RosterChange};
use crate::runtime::clock::Clock;
use crate::runtime::moment::Moment;
use crate::runtime::storage::{
    KeptSession, NodeAddress, Peer, Renewal, Storage, StorageFault, StorageWrite, TakenUp, Unkept,
    all_unkept,
};

/// A store that outlasts the processes which write to it; clones are the same one.
#[derive(Debug, Clone)]
pub struct Store(Arc<Mutex<Contents>>);

#[derive(Debug)]
struct Contents {
    clock: Clock,
    draws: ChaCha8Rng,
    /// Where nodes share it.
    lease: Option<Duration>,
    sessions: BTreeMap<SessionId, Kept>,
    leases: BTreeMap<NodeId, Lease>,
    rosters: BTreeMap<Tenant, Roster>,
    /// Who may write for each node: the processes before it are dead.
    processes: BTreeMap<NodeId, u64>,
    /// Those that are on their way, and those that it could still lose; oldest first.
    commits: Vec<Commit>,
    latency: Duration,
    ailments: BTreeMap<NodeId, Ailment>,
    /// How often it has lost something. All connections to it break then.
    losses: u64,
    /// Sessions of which it has lost something that was not written again.
    lost: BTreeMap<SessionId, Loss>,
    /// Those that others have gone on with before that could be.
    gone_for_good: BTreeSet<SessionId>,
    /// Nodes of which a worker has failed with a solve in hand: what it had in memory may be gone.
    forgetful: BTreeSet<NodeId>,
    /// When it has last answered each process.
    answered: BTreeMap<Writer, Moment>,
}

/// Who could write a session again.
#[derive(Debug, Clone, Copy)]
struct Loss {
    life: u64,
    owner: Writer,
    /// When it first had an answer since.
    told: Option<Moment>,
}

/// What ails the way of a node to the store, and until when.
#[derive(Debug, Clone, Copy, Default)]
struct Ailment {
    down_since: Moment,
    down_until: Moment,
    slow_until: Moment,
    slow_latency: Duration,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Lease {
    process: u64,
    until: Moment,
    sessions: usize,
}

/// One process of a node.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Writer {
    node: NodeId,
    process: u64,
}

impl Writer {
    /// No two processes have the same.
    fn key(self) -> PublicKey {
        let mut key = [0; 32];
        key[..2].copy_from_slice(&self.node.0.to_be_bytes());
        key[2..10].copy_from_slice(&self.process.to_be_bytes());
        PublicKey(key)
    }
}

/// Has what its owner has released.
const NOBODY: Writer = Writer { node: NodeId(u16::MAX), process: 0 };

#[derive(Debug, Clone)]
struct Kept {
    /// The fencing token.
    life: u64,
    owner: Writer,
    /// How often it was written to in this life.
    writes: u64,
    session: Arc<Vec<u8>>,
    updates: BTreeMap<u64, Arc<Vec<u8>>>,
    has_ended: bool,
    /// A bit of it is not what was written.
    is_damaged: bool,
}

#[derive(Debug)]
struct Commit {
    node: NodeId,
    done: Moment,
    /// What stood where it wrote.
    before: Vec<(SessionId, Option<Kept>)>,
    /// The losses that it has made good.
    mended: BTreeMap<SessionId, Loss>,
}

/// What happens to a record that is kept.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Damage {
    /// One bit of it becomes another.
    Bit,
    /// Its end is lost.
    End,
}

/// The store as one process has it.
#[derive(Debug)]
pub struct MountedStore {
    store: Store,
    writer: Writer,
    /// The life that it writes for, and how often it has written there.
    held: BTreeMap<SessionId, (u64, u64)>,
    losses_seen: u64,
    answers_after: Duration,
}

/// An owner that is reached for so long writes again what the store has lost.
const REWRITING: Duration = Duration::from_millis(200);

/// What a store may lose that says it has it.
pub const UNSAVED: Duration = Duration::from_millis(100);

/// Where the clients of a node reach it.
pub fn address_of(node: NodeId) -> SocketAddr {
    let [high, low] = node.0.to_be_bytes();
    (Ipv4Addr::new(10, 0, high, low + 1), 3000).into()
}

fn reached_at(node: NodeId) -> NodeAddress {
    NodeAddress { socket: address_of(node), is_encrypted: false }
}

/// The node of such an address.
pub fn node_at(address: SocketAddr) -> Option<NodeId> {
    (0..=u16::from(u8::MAX)).map(NodeId).find(|node| address_of(*node) == address)
}

impl Store {
    /// With a `lease` nodes share it.
    pub fn new(
        clock: Clock,
        draws: ChaCha8Rng,
        latency: Duration,
        lease: Option<Duration>,
    ) -> Self {
        Self(Arc::new(Mutex::new(Contents {
            clock,
            draws,
            lease,
            sessions: BTreeMap::new(),
            leases: BTreeMap::new(),
            rosters: BTreeMap::new(),
            processes: BTreeMap::new(),
            commits: vec![],
            latency,
            ailments: BTreeMap::new(),
            losses: 0,
            lost: BTreeMap::new(),
            gone_for_good: BTreeSet::new(),
            forgetful: BTreeSet::new(),
            answered: BTreeMap::new(),
        })))
    }

    /// How long a lease lasts, where nodes share it.
    pub fn lease(&self) -> Option<Duration> {
        self.contents().lease
    }

    /// For the next process of a node; what one before it still writes is lost from now on.
    pub fn mount(&self, node: NodeId) -> MountedStore {
        let mut contents = self.contents();
        let process = contents.processes.entry(node).or_default();
        *process += 1;
        let writer = Writer { node, process: *process };
        let (held, losses_seen) = (BTreeMap::new(), contents.losses);
        drop(contents);
        let (store, answers_after) = (self.clone(), Duration::ZERO);
        MountedStore { store, writer, held, losses_seen, answers_after }
    }

    /// The process that writes for a node has died.
    pub fn unmount(&self, node: NodeId) {
        self.contents().lose_process(node);
    }

    /// Takes and gives nothing to a node for so long.
    pub fn fail_for(&self, node: NodeId, lasts: Duration) {
        let mut contents = self.contents();
        let now = contents.clock.now();
        let ailment = contents.ailments.entry(node).or_default();
        if ailment.down_until <= now {
            ailment.down_since = now;
        }
        ailment.down_until = ailment.down_until.max(now.after(lasts));
    }

    /// In which life it has a session: who writes for an earlier one is no owner any more.
    pub fn life_of(&self, session: SessionId) -> Option<u64> {
        self.contents().sessions.get(&session).map(|kept| kept.life)
    }

    /// Since when a node has got no answer.
    pub fn silent_since(&self, node: NodeId) -> Option<Moment> {
        let contents = self.contents();
        let ailment = contents.ailments.get(&node)?;
        (contents.clock.now() < ailment.down_until).then_some(ailment.down_since)
    }

    /// Needs so much longer for the commits of a node, for so long.
    pub fn slow_down_for(&self, node: NodeId, lasts: Duration, latency: Duration) {
        let mut contents = self.contents();
        let now = contents.clock.now();
        let ailment = contents.ailments.entry(node).or_default();
        ailment.slow_until = ailment.slow_until.max(now.after(lasts));
        ailment.slow_latency = latency;
    }

    /// A worker of the node fails with a solve in hand.
    pub fn note_worker_failure(&self, node: NodeId) {
        self.contents().forgetful.insert(node);
    }

    /// Loses what was written last.
    pub fn lose_latest(&self) {
        let mut contents = self.contents();
        let now = contents.clock.now();
        contents.commits.retain(|commit| commit.done.after(UNSAVED) > now);
        for commit in std::mem::take(&mut contents.commits).into_iter().rev() {
            for (session, before) in commit.before {
                contents.note_loss(session);
                contents.put(session, before);
            }
        }
        contents.losses += 1;
    }

    /// Loses all that it has.
    pub fn lose_all(&self) {
        let mut contents = self.contents();
        let sessions: Vec<SessionId> = contents.sessions.keys().copied().collect();
        sessions.into_iter().for_each(|session| contents.note_loss(session));
        contents.sessions.clear();
        contents.leases.clear();
        contents.rosters.clear();
        contents.commits.clear();
        contents.losses += 1;
    }

    /// Damages a record of some session; whether anything is kept.
    pub fn damage(&self, damage: Damage) -> bool {
        let mut contents = self.contents();
        let Contents { draws, sessions, .. } = &mut *contents;
        let mut kept: Vec<&mut Kept> = sessions.values_mut().filter(|it| !it.has_ended).collect();
        if kept.is_empty() {
            return false;
        }
        let at = draws.random_range(0..kept.len());
        let kept = &mut kept[at];
        let records = 1 + kept.updates.len();
        let record = match draws.random_range(0..records) {
            0 => &mut kept.session,
            number => kept.updates.values_mut().nth(number - 1).expect("there are more"),
        };
        if record.is_empty() {
            return false;
        }
        match damage {
            Damage::Bit => {
                let bit = draws.random_range(0..8 * record.len());
                Arc::make_mut(record)[bit / 8] ^= 1 << (bit % 8);
            }
            Damage::End => {
                let left = draws.random_range(1..record.len().max(2));
                Arc::make_mut(record).truncate(left);
            }
        }
        kept.is_damaged = true;
        true
    }

    /// Whether updates of the session that were called kept may be missing: what is kept is not what was written, or it
    /// was lost, and whoever had written it could not do so again.
    pub fn may_have_lost(&self, session: SessionId) -> bool {
        let contents = self.contents();
        contents.is_lost(session)
            || contents.gone_for_good.contains(&session)
            || contents.sessions.get(&session).is_some_and(|kept| kept.is_damaged)
    }

    /// Sessions of which anything is kept that could go on.
    pub fn sessions_kept(&self) -> usize {
        let contents = self.contents();
        contents.sessions.values().filter(|kept| !kept.is_damaged && !kept.has_ended).count()
    }

    fn contents(&self) -> MutexGuard<'_, Contents> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Contents {
    fn lose_process(&mut self, node: NodeId) {
        *self.processes.entry(node).or_default() += 1;
        let now = self.clock.now();
        let is_under_way = |commit: &Commit| commit.node == node && commit.done > now;
        let under_way = self.commits.iter().filter(|commit| is_under_way(commit)).count();
        let made = if under_way == 0 { 0 } else { self.draws.random_range(0..=under_way) };
        let undone: Vec<Commit> =
            self.commits.extract_if(.., |commit| is_under_way(commit)).skip(made).collect();
        for commit in undone.into_iter().rev() {
            self.lost.extend(commit.mended);
            for (session, before) in commit.before {
                self.put(session, before);
            }
        }
    }

    fn put(&mut self, session: SessionId, kept: Option<Kept>) {
        match kept {
            Some(kept) => self.sessions.insert(session, kept),
            None => self.sessions.remove(&session),
        };
    }

    /// Its last owner alone can write again what is lost.
    fn note_loss(&mut self, session: SessionId) {
        let Some(kept) = self.sessions.get(&session).filter(|kept| !kept.has_ended) else { return };
        if kept.updates.contains_key(&u64::MAX) {
            // It was closed, and nobody has it in memory.
            self.gone_for_good.insert(session);
        }
        let loss = Loss { life: kept.life, owner: kept.owner, told: None };
        let known = self.lost.entry(session).or_insert(loss);
        if known.life <= loss.life {
            *known = loss;
        }
    }

    /// Whether it has lost something of a session whose owner is away and had no time to write it again.
    fn is_lost(&self, session: SessionId) -> bool {
        let Some(Loss { owner, told, .. }) = self.lost.get(&session) else { return false };
        let answered = self.answered.get(owner).copied().unwrap_or_default();
        let had_time = told.is_some_and(|told| answered >= told.after(REWRITING));
        let is_silent = self.clock.now() >= answered.after(self.lease.unwrap_or_default());
        let is_away = is_silent || self.processes.get(&owner.node) != Some(&owner.process);
        is_away && !had_time || self.forgetful.contains(&owner.node)
    }

    /// Whether `writer` lives, and the store answers it.
    fn check(&mut self, writer: Writer) -> Result<(), StorageFault> {
        let now = self.clock.now();
        let is_down = |ailment: &Ailment| now < ailment.down_until;
        match () {
            () if self.processes.get(&writer.node) != Some(&writer.process) => {
                Err(StorageFault::new("the process is dead"))
            }
            () if self.ailments.get(&writer.node).is_some_and(is_down) => {
                Err(StorageFault::new("the store does not answer"))
            }
            () => {
                self.answered.insert(writer, now);
                let own = self.lost.values_mut().filter(|loss| loss.owner == writer);
                own.for_each(|loss| loss.told = loss.told.or(Some(now)));
                Ok(())
            }
        }
    }

    /// Whether others have gone on with a session since `writer` did in this life.
    fn is_replaced(&self, session: SessionId, life: u64, writer: Writer) -> bool {
        self.sessions.get(&session).is_some_and(|kept| {
            kept.life > life || kept.life == life && (kept.owner != writer || kept.has_ended)
        })
    }

    fn write(
        &mut self,
        writer: Writer,
        held: &mut BTreeMap<SessionId, (u64, u64)>,
        write: &StorageWrite,
    ) -> Result<(), StorageFault> {
        let session = write.session();
        match write {
            StorageWrite::Session { life, record, .. } => {
                let (life, writes) = held.entry(session).or_insert((*life, 0));
                if self.is_replaced(session, *life, writer) {
                    return Err(StorageFault::Replaced);
                }
                *writes += 1;
                if self.is_lost(session) && self.lost[&session].owner != writer {
                    // Who had it last is away, and comes back to what others have made of it.
                    self.gone_for_good.insert(session);
                }
                let own = |loss: &Loss| (loss.life, loss.owner) == (*life, writer);
                if self.lost.get(&session).is_some_and(own) {
                    self.lost.remove(&session);
                }
                self.sessions.insert(
                    session,
                    Kept {
                        life: *life,
                        owner: writer,
                        writes: *writes,
                        session: Arc::new(record.clone()),
                        updates: BTreeMap::new(),
                        has_ended: false,
                        is_damaged: false,
                    },
                );
            }
            StorageWrite::Updates { number, record, .. } => {
                let Some((life, writes)) = held.get_mut(&session) else {
                    return Err(StorageFault::Forgotten);
                };
                if self.is_replaced(session, *life, writer) {
                    return Err(StorageFault::Replaced);
                }
                let kept = self.sessions.get_mut(&session);
                let is_whole = |kept: &&mut Kept| (kept.life, kept.writes) == (*life, *writes);
                let kept = kept.filter(is_whole).ok_or(StorageFault::Forgotten)?;
                *writes += 1;
                kept.writes = *writes;
                kept.updates.insert(*number, Arc::new(record.clone()));
            }
            StorageWrite::Forget(_) => {
                let own = held.remove(&session);
                let kept = self.sessions.get_mut(&session).filter(|kept| !kept.has_ended);
                let Some(kept) = kept else { return Ok(()) };
                let is_own = match own {
                    Some((life, _)) => kept.life <= life,
                    None => kept.owner.node == writer.node,
                };
                if !is_own {
                    return Err(StorageFault::Replaced);
                }
                (kept.has_ended, kept.session) = (true, Arc::default());
                kept.updates.clear();
            }
        }
        Ok(())
    }
}

impl MountedStore {
    /// The key that its lease shows.
    pub fn key(&self) -> PublicKey {
        self.writer.key()
    }
}

impl Storage for MountedStore {
    fn commit(&mut self, writes: &[StorageWrite]) -> Result<(), Unkept> {
        let mut contents = self.store.contents();
        self.answers_after = Duration::ZERO;
        contents.check(self.writer).map_err(|fault| all_unkept(writes, &fault))?;
        let now = contents.clock.now();
        contents.commits.retain(|commit| commit.done.after(UNSAVED) > now);
        let (mut before, mut unkept) = (vec![], Unkept::new());
        let mut mended = contents.lost.clone();
        for write in writes {
            let session = write.session();
            if before.iter().all(|(known, _)| *known != session) {
                before.push((session, contents.sessions.get(&session).cloned()));
            }
            if let Err(fault) = contents.write(self.writer, &mut self.held, write) {
                if fault == StorageFault::Replaced {
                    self.held.remove(&session);
                }
                unkept.entry(session).or_insert(fault);
            }
        }
        let node = self.writer.node;
        let ailment = contents.ailments.get(&node).copied().unwrap_or_default();
        let latency = match now < ailment.slow_until {
            true => contents.latency + ailment.slow_latency,
            false => contents.latency,
        };
        // One after the other.
        let own = contents.commits.iter().rfind(|commit| commit.node == node);
        let begins = own.map_or(now, |commit| commit.done.max(now));
        let done = begins.after(latency);
        mended.retain(|session, _| !contents.lost.contains_key(session));
        contents.commits.push(Commit { node, done, before, mended });
        self.answers_after = done.since(now);
        if unkept.is_empty() { Ok(()) } else { Err(unkept) }
    }

    fn answers_after(&self) -> Duration {
        self.answers_after
    }

    fn sessions(&mut self) -> Result<Vec<SessionId>, StorageFault> {
        let mut contents = self.store.contents();
        contents.check(self.writer)?;
        let own = contents
            .sessions
            .iter()
            .filter(|(_, kept)| kept.owner.node == self.writer.node && !kept.session.is_empty());
        Ok(own.map(|(&session, _)| session).collect())
    }

    fn take_up(&mut self, session: SessionId, from_others: bool) -> Result<TakenUp, StorageFault> {
        let mut contents = self.store.contents();
        contents.check(self.writer)?;
        let now = contents.clock.now();
        let kept = contents.sessions.get(&session).filter(|kept| !kept.session.is_empty());
        let Some(kept) = kept.cloned() else {
            self.held.remove(&session);
            return Ok(TakenUp::Missing);
        };
        let (owner, lease) = (kept.owner, contents.leases.get(&kept.owner.node));
        if owner.node != self.writer.node && owner != NOBODY {
            let left = lease.filter(|lease| lease.process == owner.process);
            let left = left.map_or(Duration::ZERO, |lease| lease.until.since(now));
            let half = contents.lease.unwrap_or_default() / 2;
            match () {
                () if left >= half && !left.is_zero() => {
                    return Ok(TakenUp::Elsewhere(reached_at(owner.node)));
                }
                () if !left.is_zero() || !from_others => return Ok(TakenUp::NotYet),
                () => {}
            }
        }
        if contents.is_lost(session) {
            contents.gone_for_good.insert(session);
        }
        // What its former owner wrote is there from now on, and so is the count.
        let others = contents.commits.iter_mut().filter(|commit| commit.node == owner.node);
        others.for_each(|commit| commit.done = commit.done.min(now));
        let node = self.writer.node;
        contents.commits.push(Commit {
            node,
            done: now,
            before: vec![(session, Some(kept.clone()))],
            mended: BTreeMap::new(),
        });
        let life = kept.life + 1;
        let (updates, whole) = (kept.updates.clone(), Arc::clone(&kept.session));
        self.held.insert(session, (life, 0));
        contents.sessions.insert(session, Kept { life, owner: self.writer, writes: 0, ..kept });
        Ok(TakenUp::Kept(KeptSession {
            life,
            session: whole.to_vec(),
            updates: updates.values().map(|record| record.to_vec()).collect(),
            is_cut_short: false,
        }))
    }

    fn roster(
        &mut self,
        tenant: &Tenant,
        change: Option<RosterChange>,
    ) -> Result<Roster, StorageFault> {
        let mut contents = self.store.contents();
        contents.check(self.writer)?;
        let roster = contents.rosters.entry(tenant.clone()).or_default();
        if let Some(change) = change {
            roster.apply(change);
        }
        Ok(roster.clone())
    }

    fn release(&mut self, session: SessionId) -> Result<(), StorageFault> {
        let mut contents = self.store.contents();
        contents.check(self.writer)?;
        if self.held.remove(&session).is_some()
            && let Some(kept) = contents.sessions.get_mut(&session)
            && kept.owner == self.writer
        {
            kept.owner = NOBODY;
        }
        Ok(())
    }

    fn close(&mut self) {
        let mut contents = self.store.contents();
        if contents.check(self.writer).is_ok() {
            contents.leases.remove(&self.writer.node);
        }
    }

    fn lease(&self) -> Option<Duration> {
        self.store.contents().lease
    }

    fn renew_lease(&mut self) -> Result<Renewal, StorageFault> {
        let mut contents = self.store.contents();
        contents.check(self.writer)?;
        let (now, length) = (contents.clock.now(), contents.lease.unwrap_or_default());
        let Writer { node, process } = self.writer;
        let lease = Lease { process, until: now.after(length), sessions: self.held.len() };
        let before = contents.leases.insert(node, lease);
        let was_held = before.is_some_and(|it| it.process == process && it.until > now);
        let is_anew = std::mem::replace(&mut self.losses_seen, contents.losses) != contents.losses;
        let peer = |(node, lease): (&NodeId, &Lease)| Peer {
            address: reached_at(*node),
            host: node.to_string(),
            sessions: lease.sessions,
            lease_left: lease.until.since(now),
            key: Some(Writer { node: *node, process: lease.process }.key()),
        };
        let others = contents.leases.iter().filter(|(other, it)| **other != node && it.until > now);
        let (own, others) = (peer((&node, &lease)), others.map(peer).collect());
        Ok(Renewal { own, others, is_anew: is_anew || !was_held })
    }

    fn revoke_lease(&mut self, address: SocketAddr, key: PublicKey) -> Result<(), StorageFault> {
        let mut contents = self.store.contents();
        contents.check(self.writer)?;
        contents.leases.retain(|&node, &mut Lease { process, .. }| {
            (address_of(node), Writer { node, process }.key()) != (address, key)
        });
        Ok(())
    }

    fn review(&mut self) -> Result<Unkept, StorageFault> {
        let mut contents = self.store.contents();
        contents.check(self.writer)?;
        let fault = |(session, (life, writes)): (&SessionId, &(u64, u64))| {
            let kept = contents.sessions.get(session);
            match () {
                () if contents.is_replaced(*session, *life, self.writer) => {
                    Some((*session, StorageFault::Replaced))
                }
                () if kept.is_some_and(|kept| (kept.life, kept.writes) == (*life, *writes)) => None,
                () => Some((*session, StorageFault::Forgotten)),
            }
        };
        let unkept: Unkept = self.held.iter().filter_map(fault).collect();
        self.held.retain(|session, _| unkept.get(session) != Some(&StorageFault::Replaced));
        Ok(unkept)
    }

    fn orphans(&mut self, limit: usize) -> Result<Vec<SessionId>, StorageFault> {
        let mut contents = self.store.contents();
        contents.check(self.writer)?;
        let now = contents.clock.now();
        let is_alone = |kept: &Kept| {
            let lease = contents.leases.get(&kept.owner.node);
            !lease.is_some_and(|it| it.process == kept.owner.process && it.until > now)
        };
        let orphans = contents.sessions.iter().filter(|(_, kept)| {
            let is_own = kept.owner.node == self.writer.node || kept.owner == NOBODY;
            !kept.session.is_empty() && !is_own && is_alone(kept)
        });
        Ok(orphans.map(|(session, _)| *session).take(limit).collect())
    }
}

#[cfg(test)]
mod tests {
    use rand::SeedableRng;

    use super::*;
    use crate::protocol::timestamp::Timestamp;
    use crate::runtime::timeline::Timeline;

    fn wrote(number: u64) -> StorageWrite {
        let session = SessionId::from_random_bits(1);
        match number {
            0 => StorageWrite::Session { session, life: 0, record: vec![0] },
            _ => StorageWrite::Updates { session, number, record: vec![number as u8] },
        }
    }

    /// Commits four times without waiting for an answer; how many of the updates a process finds that comes
    /// when the first so many answers were there.
    fn found_after(answers: u32, seed: u64) -> usize {
        let timeline = Timeline::default();
        let clock = Clock::scenario(&timeline, Timestamp { unix_microseconds: 0 });
        timeline.runtime().unwrap().block_on(async move {
            let latency = Duration::from_millis(1);
            let store = Store::new(clock.clone(), ChaCha8Rng::seed_from_u64(seed), latency, None);
            let mut first = store.mount(NodeId(0));
            for number in 0..4 {
                first.commit(&[wrote(number)]).unwrap();
                assert_eq!(first.answers_after(), latency * (number as u32 + 1));
            }
            clock.sleep(latency * answers).await;
            store.unmount(NodeId(0));
            let mut second = store.mount(NodeId(0));
            assert!(first.commit(&[wrote(9)]).is_err(), "the dead write nothing");
            let kept = second.take_up(SessionId::from_random_bits(1), false).unwrap().kept();
            kept.map_or(0, |kept| 1 + kept.updates.len())
        })
    }

    #[test]
    fn what_was_answered_is_kept_and_of_the_rest_the_first_ones_may_be() {
        for answers in 0..=4 {
            let found: std::collections::BTreeSet<usize> =
                (0..64).map(|seed| found_after(answers, seed)).collect();
            assert_eq!(found, (answers as usize..=4).collect(), "after {answers} answers");
        }
    }
}
