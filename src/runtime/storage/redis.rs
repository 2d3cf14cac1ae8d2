//! Records in a Redis that several nodes may share, for sessions that are to outlast their machine. What it holds
//! outlasts Redis itself as far as its own settings have it (`appendonly`, `appendfsync`).
//!
//! | key | holds |
//! |---|---|
//! | `weir:session:ID` | a stream: a session as a whole, and its updates since |
//! | `weir:node:ADDRESS` | the lease of a node, which vanishes when it is not renewed |
//! | `weir:of:ADDRESS` | a set of the sessions that a node has written; a hint, the streams decide |
//! | `weir:feeds:…` | feeds; see `redis/feeds.rs` |
//! | `weir:agents:TENANT` | a hash of the keys of agents, by their names |
//! | `weir:secret` | by which all servers know the links that one of them has made |
//! | `weir:nodes` | a set of the addresses that had a lease |
//!
//! Entries have ids of the form `LIFE-NUMBER`, and Redis refuses one that is not greater than all before it. That makes
//! the life of a session its fencing token. Who takes a session up begins the next life with an entry of its own: of two
//! who try, one is refused. So is all that a former owner sends later. Each command has one key, as a Redis Cluster wants
//! it.

mod connection;
mod feeds;
mod member;

use std::collections::BTreeMap;
use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::time::Duration;

use ::redis::{Cmd, Value, cmd};

use crate::ids::{PublicKey, SessionId};
use crate::policy::access::Tenant;
use crate::policy::roster::{Roster, RosterChange};
use crate::runtime::clock::Clock;
use crate::runtime::feed_log::FeedLog;
use crate::runtime::storage::redis::feeds::RedisFeeds;
use crate::runtime::storage::{
    KeptSession, NodeAddress, Peer, Renewal, Storage, StorageFault, StorageWrite, TakenUp, Unkept,
    all_unkept,
};
use connection::{Answer, Link, read};
pub use member::Member;
use member::{Lease, Owner};

/// A session is cut into entries of this size, of which Redis moves each at once.
const PART_BYTES: usize = 16 << 20;

const NODES: &str = "weir:nodes";
const SECRET: &str = "weir:secret";

/// Follows every number of its life: nothing comes after the end of a session.
const LAST: u64 = u64::MAX;

/// How long whoever holds an address is given to say so.
const GREETING_LIMIT: Duration = Duration::from_millis(500);

/// A Redis as one node sees it.
pub struct RedisStorage {
    link: Link,
    member: Member,
    /// Streams that are not written for this long vanish.
    time_to_live: Duration,
    /// How many replicas must have a change before it counts as kept.
    replicas: u32,
    /// Sessions that this process owns, as far as it knows, with the last entry that it has sent of each.
    held: BTreeMap<SessionId, Id>,
}

/// Of an entry.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Id {
    life: u64,
    number: u64,
}

/// What a stream says of its session.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Standing {
    last: Id,
    owner: Option<Owner>,
    has_ended: bool,
}

type Entries = Vec<(String, Vec<(String, Vec<u8>)>)>;

/// Commands that make changes, and how each shows that it has.
#[derive(Default)]
struct Plan {
    commands: Vec<Cmd>,
    expected: Vec<(SessionId, Expected)>,
    /// The last entry before the updates of a session. Without it the Redis has lost something, and they are of no use.
    formers: Vec<(SessionId, Id)>,
    outdated: Vec<Outdated>,
    /// These are not written: nobody here knows what they are changes of.
    unkept: Unkept,
}

/// What came before this entry is of no use once it is there.
#[derive(Debug, Clone, Copy)]
struct Outdated {
    session: SessionId,
    before: Id,
    has_ended: bool,
}

#[derive(Debug, Clone, Copy)]
enum Expected {
    Entry(Id),
    Nothing,
}

impl Plan {
    fn add(&mut self, session: SessionId, expected: Expected, command: Cmd) {
        self.commands.push(command);
        self.expected.push((session, expected));
    }
}

impl RedisStorage {
    /// A `redis://` or `rediss://` address; the latter is trusted by the certificates of this machine. With
    /// `?replicas=1` something counts as kept when one replica has it, too. Sessions that are not written for
    /// `time_to_live` vanish: nobody goes on with them.
    ///
    /// # Errors
    /// The address is none, nobody answers there, what answers cannot keep sessions, or another node has the address of
    /// this one.
    pub fn open(
        address: &str,
        time_to_live: Duration,
        member: Member,
    ) -> Result<Self, StorageFault> {
        let (address, replicas) = without_replicas(address)?;
        let mut link = Link::open(&address)?;
        if replicas > 0 && link.is_cluster() {
            return Err(StorageFault::new(
                "`replicas` is not for a Redis Cluster: set its own min-replicas-to-write",
            ));
        }
        refuse_double(&mut link, &member)?;
        let held = BTreeMap::new();
        let mut storage = Self { link, member, time_to_live, replicas, held };
        storage.renew_lease()?;
        Ok(storage)
    }

    fn plan(&mut self, writes: &[StorageWrite]) -> Plan {
        let mut plan = Plan::default();
        for write in writes {
            let session = write.session();
            match write {
                StorageWrite::Session { life, record, .. } => {
                    let held = self.held.entry(session).or_insert(Id { life: *life, number: 0 });
                    let mut book = cmd("SADD");
                    book.arg(sessions_of(self.member.address)).arg(session.to_string());
                    plan.add(session, Expected::Nothing, book);
                    let parts = record.len().div_ceil(PART_BYTES).max(1);
                    let mut first = held.add(session, true);
                    first.arg("owner").arg(self.member.owner().to_string());
                    first.arg("parts").arg(parts);
                    let has_ended = false;
                    plan.outdated.push(Outdated { session, before: *held, has_ended });
                    plan.add(session, Expected::Entry(*held), first);
                    for part in 0..parts {
                        let bytes = &record[part * PART_BYTES..];
                        let mut command = held.add(session, false);
                        command.arg("part").arg(&bytes[..bytes.len().min(PART_BYTES)]);
                        plan.add(session, Expected::Entry(*held), command);
                    }
                    // What comes next asks for the entry before it, which is to be small.
                    let mut seal = held.add(session, false);
                    seal.arg("seal").arg("");
                    plan.add(session, Expected::Entry(*held), seal);
                }
                StorageWrite::Updates { record, .. } => {
                    let Some(held) = self.held.get_mut(&session) else {
                        plan.unkept.insert(session, StorageFault::Forgotten);
                        continue;
                    };
                    if plan.expected.iter().all(|(known, _)| *known != session) {
                        plan.formers.push((session, *held));
                    }
                    let mut command = held.add(session, false);
                    command.arg("update").arg(record.as_slice());
                    plan.add(session, Expected::Entry(*held), command);
                }
                StorageWrite::Forget(_) => {
                    let Some(mut held) = self.held.remove(&session) else { continue };
                    held.number = LAST - 1;
                    let mut command = held.add(session, false);
                    command.arg("end").arg("");
                    let has_ended = true;
                    plan.outdated.push(Outdated { session, before: held, has_ended });
                    plan.add(session, Expected::Entry(held), command);
                }
            }
        }
        plan
    }

    /// What an answer says of a change.
    fn judge(
        &mut self,
        session: SessionId,
        expected: Expected,
        answer: Answer,
    ) -> Result<(), StorageFault> {
        let (id, refusal) = match (expected, answer) {
            (Expected::Nothing, answer) => return answer.map(drop),
            (Expected::Entry(_), Ok(Value::Nil)) => return Err(StorageFault::Forgotten),
            (Expected::Entry(_), Ok(_)) => return Ok(()),
            (Expected::Entry(id), Err(refusal)) => (id, refusal),
        };
        match self.standing(session)? {
            None => Err(StorageFault::Forgotten),
            // It was to end, and has.
            Some(found) if found.has_ended && id.number == LAST => Ok(()),
            Some(found) if found.has_ended || self.is_replaced(id.life, found) => {
                Err(StorageFault::Replaced)
            }
            // It was sent twice.
            Some(found) if found.last >= id => Ok(()),
            Some(_) => Err(refusal),
        }
    }

    /// Sessions of which these entries are gone.
    fn lacking(&mut self, entries: &[(SessionId, Id)]) -> Result<Vec<SessionId>, StorageFault> {
        let questions = entries.iter().map(|(session, id)| {
            let mut question = cmd("XRANGE");
            question.arg(key(*session)).arg(id.to_string()).arg(id.to_string());
            question
        });
        let answers = self.link.ask(&questions.collect::<Vec<_>>())?;
        let mut lacking = vec![];
        for ((session, _), answer) in entries.iter().zip(answers) {
            lacking.extend(read::<Entries>(answer?)?.is_empty().then_some(*session));
        }
        Ok(lacking)
    }

    /// Whether somebody has gone on with a session since this node did in this life.
    fn is_replaced(&self, life: u64, found: Standing) -> bool {
        let is_other = |owner| owner != self.member.owner();
        found.last.life > life || found.last.life == life && found.owner.is_some_and(is_other)
    }

    fn standing(&mut self, session: SessionId) -> Result<Option<Standing>, StorageFault> {
        let mut last = cmd("XREVRANGE");
        last.arg(key(session)).arg("+").arg("-").arg("COUNT").arg(1);
        let entries: Entries = read(self.link.ask_one(&last)?)?;
        let Some((id, fields)) = entries.first() else { return Ok(None) };
        let last = Id::parse(id)?;
        // Each owner names itself in its first entry.
        let mut first = cmd("XRANGE");
        first.arg(key(session)).arg(Id { number: 0, ..last }.to_string()).arg("+");
        first.arg("COUNT").arg(1);
        let first: Entries = read(self.link.ask_one(&first)?)?;
        let owner = first.first().and_then(|(_, fields)| field(fields, "owner"));
        let has_ended = field(fields, "end").is_some();
        Ok(Some(Standing { last, owner: owner.and_then(Owner::parse), has_ended }))
    }

    /// Why a session is left to its owner, if it is.
    fn claim_of(
        &mut self,
        owner: Owner,
        from_others: bool,
    ) -> Result<Option<TakenUp>, StorageFault> {
        // This node itself, or the one before it at its address.
        if owner.address == self.member.address {
            return Ok(None);
        }
        let questions = ["GET", "PTTL"].map(|name| {
            let mut question = cmd(name);
            question.arg(lease_of(owner.address));
            question
        });
        let mut answers = self.link.ask(&questions)?.into_iter();
        let mut next = || answers.next().unwrap_or(Ok(Value::Nil));
        let (lease, left) = (read::<Option<Vec<u8>>>(next()?)?, read::<i64>(next()?)?);
        let lease = lease.as_deref().and_then(Lease::parse).filter(|it| it.run == owner.run);
        Ok(match lease {
            // It has missed a renewal: it is gone, or will have its lease again at once.
            Some(lease) if left < lease.lease_ms as i64 / 2 => Some(TakenUp::NotYet),
            Some(Lease { is_encrypted, .. }) => {
                Some(TakenUp::Elsewhere(NodeAddress { socket: owner.address, is_encrypted }))
            }
            None if from_others => None,
            None => Some(TakenUp::NotYet),
        })
    }

    /// Begins a life of a session; false where somebody else has, or has written to it meanwhile.
    fn begin_life(&mut self, session: SessionId, life: u64) -> Result<bool, StorageFault> {
        let (id, owner) = (Id { life, number: 0 }, self.member.owner());
        let mut begin = entry(session, id, false);
        begin.arg("owner").arg(owner.to_string());
        match self.link.ask_one(&begin) {
            Ok(answer) => Ok(answer != Value::Nil),
            Err(refusal) => match self.standing(session)? {
                // Where it was sent twice, the first of them counted.
                Some(found) if found.last == id && found.owner == Some(owner) => Ok(true),
                Some(found) if found.last < id => Err(refusal),
                Some(_) | None => Ok(false),
            },
        }
    }

    /// Removes what is of no use any more. What is left where that fails costs room, until the next time.
    fn tidy(&mut self, outdated: &[Outdated], unkept: &Unkept) {
        let mut commands = vec![];
        for Outdated { session, before, has_ended } in outdated {
            if unkept.contains_key(session) {
                continue;
            }
            let (mut trim, mut expire) = (cmd("XTRIM"), cmd("PEXPIRE"));
            trim.arg(key(*session)).arg("MINID").arg(before.to_string());
            expire.arg(key(*session)).arg(self.time_to_live.as_millis() as u64);
            commands.extend([trim, expire]);
            if *has_ended {
                commands.push(strike(self.member.address, &session.to_string()));
            }
        }
        let _ = self.link.ask(&commands);
    }

    /// Finds the life of a session that is to be forgotten, where this process has not had it. False where another node
    /// has it.
    fn find_life(&mut self, session: SessionId) -> Result<bool, StorageFault> {
        if self.held.contains_key(&session) {
            return Ok(true);
        }
        let found = self.standing(session)?.filter(|found| !found.has_ended);
        let is_own = |owner: Owner| owner.address == self.member.address;
        let Some(found) = found else { return Ok(true) };
        if found.owner.is_none_or(is_own) {
            self.held.insert(session, found.last);
            return Ok(true);
        }
        Ok(false)
    }

    /// Others go on with these.
    fn let_go(&mut self, unkept: &Unkept) {
        self.held.retain(|session, _| unkept.get(session) != Some(&StorageFault::Replaced));
    }

    /// Addresses that had a lease, and what is left of it.
    fn leases(&mut self) -> Result<Vec<(SocketAddr, Option<Lease>, i64)>, StorageFault> {
        let mut members = cmd("SMEMBERS");
        members.arg(NODES);
        let members: Vec<String> = read(self.link.ask_one(&members)?)?;
        let others = members.iter().filter_map(|member| member.parse::<SocketAddr>().ok());
        let others: Vec<_> = others.filter(|other| *other != self.member.address).collect();
        let questions = others.iter().flat_map(|other| ["GET", "PTTL"].map(|name| (name, other)));
        let questions = questions.map(|(name, other)| {
            let mut question = cmd(name);
            question.arg(lease_of(*other));
            question
        });
        let answers = self.link.ask(&questions.collect::<Vec<_>>())?;
        let answers: Vec<Value> = answers.into_iter().collect::<Result<_, _>>()?;
        let leases = others.into_iter().zip(answers.chunks_exact(2)).map(|(other, answers)| {
            let lease: Option<Vec<u8>> = read(answers[0].clone())?;
            let lease = lease.as_deref().and_then(Lease::parse);
            Ok((other, lease, read(answers[1].clone())?))
        });
        leases.collect()
    }
}

impl Storage for RedisStorage {
    fn commit(&mut self, writes: &[StorageWrite]) -> Result<(), Unkept> {
        let all = |fault: StorageFault| all_unkept(writes, &fault);
        let mut replaced = vec![];
        for write in writes {
            if let StorageWrite::Forget(session) = write
                && !self.find_life(*session).map_err(all)?
            {
                replaced.push((*session, StorageFault::Replaced));
            }
        }
        let Plan { commands, expected, formers, outdated, mut unkept } = self.plan(writes);
        unkept.extend(replaced);
        let answers = self.link.ask(&commands).map_err(all)?;
        for ((session, expected), answer) in expected.into_iter().zip(answers) {
            // One of those that follow a refused one says no more.
            if !unkept.contains_key(&session)
                && let Err(fault) = self.judge(session, expected, answer)
            {
                unkept.insert(session, fault);
            }
        }
        if self.link.is_doubtful() {
            for session in self.lacking(&formers).map_err(all)? {
                unkept.entry(session).or_insert(StorageFault::Forgotten);
            }
        }
        self.link.await_replicas(self.replicas).map_err(all)?;
        for Outdated { session, .. } in outdated.iter().filter(|it| it.has_ended) {
            // Nothing is left of it that would have to be ended.
            if unkept.get(session) == Some(&StorageFault::Forgotten) {
                unkept.remove(session);
            }
        }
        if !outdated.is_empty() {
            self.tidy(&outdated, &unkept);
        }
        self.let_go(&unkept);
        if unkept.is_empty() { Ok(()) } else { Err(unkept) }
    }

    fn sessions(&mut self) -> Result<Vec<SessionId>, StorageFault> {
        let mut own = cmd("SMEMBERS");
        own.arg(sessions_of(self.member.address));
        let own: Vec<String> = read(self.link.ask_one(&own)?)?;
        let mut own: Vec<SessionId> = own.iter().filter_map(|name| name.parse().ok()).collect();
        own.sort_unstable();
        Ok(own)
    }

    fn take_up(&mut self, session: SessionId, from_others: bool) -> Result<TakenUp, StorageFault> {
        loop {
            let found = self.standing(session)?.filter(|found| !found.has_ended);
            let Some(Standing { last, owner, .. }) = found else {
                self.held.remove(&session);
                self.link.ask_one(&strike(self.member.address, &session.to_string()))?;
                return Ok(TakenUp::Missing);
            };
            if let Some(owner) = owner
                && let Some(claim) = self.claim_of(owner, from_others)?
            {
                return Ok(claim);
            }
            let life = last.life + 1;
            if !self.begin_life(session, life)? {
                continue;
            }
            let (mut all, mut book) = (cmd("XRANGE"), cmd("SADD"));
            all.arg(key(session)).arg("-").arg("+");
            book.arg(sessions_of(self.member.address)).arg(session.to_string());
            self.link.ask_one(&book)?;
            if let Some(owner) = owner.filter(|owner| owner.address != self.member.address) {
                self.link.ask_one(&strike(owner.address, &session.to_string()))?;
            }
            let entries: Entries = read(self.link.ask_one(&all)?)?;
            self.held.insert(session, Id { life, number: 0 });
            return Ok(match contents(entries) {
                Some((session, updates)) => {
                    let is_cut_short = false;
                    TakenUp::Kept(KeptSession { life, session, updates, is_cut_short })
                }
                None => {
                    // It has vanished meanwhile.
                    self.held.remove(&session);
                    self.link.ask_one(&strike(self.member.address, &session.to_string()))?;
                    TakenUp::Missing
                }
            });
        }
    }

    fn roster(
        &mut self,
        tenant: &Tenant,
        change: Option<RosterChange>,
    ) -> Result<Roster, StorageFault> {
        let agents = format!("weir:agents:{}", tenant.as_str());
        if let Some(change) = change {
            match change {
                RosterChange::Add(name, key) => {
                    self.link.ask_one(cmd("HSETNX").arg(&agents).arg(name).arg(&key.0[..]))?
                }
                RosterChange::Remove(name) => {
                    self.link.ask_one(cmd("HDEL").arg(&agents).arg(name))?
                }
            };
            self.link.await_replicas(self.replicas)?;
        }
        let kept: BTreeMap<String, Vec<u8>> =
            read(self.link.ask_one(cmd("HGETALL").arg(&agents))?)?;
        let keys =
            kept.into_iter().map(|(name, key)| Some((name, PublicKey(key.try_into().ok()?))));
        let roster = keys.collect::<Option<_>>().map(Roster);
        roster.ok_or_else(|| StorageFault::new(format!("`{agents}` holds something else")))
    }

    fn release(&mut self, session: SessionId) -> Result<(), StorageFault> {
        let Some(held) = self.held.remove(&session) else { return Ok(()) };
        let mut nobody = entry(session, Id { life: held.life + 1, number: 0 }, false);
        nobody.arg("owner").arg("");
        self.link.ask(&[nobody, strike(self.member.address, &session.to_string())]).map(drop)
    }

    /// Whoever wants its sessions need not wait until its lease has run out.
    fn close(&mut self) {
        let mut release = cmd("DEL");
        release.arg(lease_of(self.member.address));
        let _ = self.link.ask_one(&release);
    }

    fn feeds(&self, _: &Clock, time_to_live: Duration) -> Option<Box<dyn FeedLog>> {
        Some(Box::new(RedisFeeds {
            link: self.link.another(),
            time_to_live,
            replicas: self.replicas,
        }))
    }

    fn lease(&self) -> Option<Duration> {
        Some(self.member.lease)
    }

    fn renew_lease(&mut self) -> Result<Renewal, StorageFault> {
        let (mut renew, mut list) = (cmd("SET"), cmd("SADD"));
        renew.arg(lease_of(self.member.address)).arg(self.member.lease(self.held.len()));
        renew.arg("PX").arg(self.member.lease.as_millis() as u64).arg("GET");
        list.arg(NODES).arg(self.member.address.to_string());
        let before = self.link.ask(&[renew, list])?.swap_remove(0)?;
        let before = read::<Option<Vec<u8>>>(before)?.as_deref().and_then(Lease::parse);
        let was_held = before.is_some_and(|lease| lease.run == self.member.run);
        let others = self.leases()?.into_iter().filter_map(|(socket, lease, left)| {
            let Lease { host, sessions, is_encrypted, key, .. } = lease?;
            let address = NodeAddress { socket, is_encrypted };
            let lease_left = Duration::from_millis(left.max(0) as u64);
            Some(Peer { address, host, sessions, lease_left, key })
        });
        let is_anew = self.link.was_opened() || !was_held;
        let own = Peer {
            address: NodeAddress {
                socket: self.member.address,
                is_encrypted: self.member.is_encrypted,
            },
            host: self.member.host.clone(),
            sessions: self.held.len(),
            lease_left: self.member.lease,
            key: Some(self.member.key),
        };
        Ok(Renewal { own, others: others.collect(), is_anew })
    }

    fn revoke_lease(&mut self, address: SocketAddr, key: PublicKey) -> Result<(), StorageFault> {
        if lease_at(&mut self.link, address)?.is_some_and(|lease| lease.key == Some(key)) {
            // A new run that has come in between finds its lease gone, and looks at its sessions again.
            self.link.ask_one(cmd("DEL").arg(lease_of(address)))?;
        }
        Ok(())
    }

    fn review(&mut self) -> Result<Unkept, StorageFault> {
        let mut unkept = Unkept::new();
        for (session, held) in self.held.clone() {
            match self.standing(session)? {
                Some(found) if self.is_replaced(held.life, found) => {
                    unkept.insert(session, StorageFault::Replaced);
                }
                Some(found) if found.last >= held => {}
                Some(_) | None => drop(unkept.insert(session, StorageFault::Forgotten)),
            }
        }
        self.let_go(&unkept);
        Ok(unkept)
    }

    fn orphans(&mut self, limit: usize) -> Result<Vec<SessionId>, StorageFault> {
        let mut orphans = vec![];
        for (address, lease, _) in self.leases()? {
            if lease.is_some() {
                continue;
            }
            let mut some = cmd("SRANDMEMBER");
            some.arg(sessions_of(address)).arg(limit);
            let some: Vec<String> = read(self.link.ask_one(&some)?)?;
            if some.is_empty() {
                let mut unlist = cmd("SREM");
                unlist.arg(NODES).arg(address.to_string());
                self.link.ask_one(&unlist)?;
            }
            for name in some {
                let session = name.parse::<SessionId>().ok();
                let is_there = match session {
                    Some(session) => self.standing(session)?.is_some_and(|it| !it.has_ended),
                    None => false,
                };
                match session.filter(|_| is_there) {
                    Some(session) => orphans.push(session),
                    None => drop(self.link.ask_one(&strike(address, &name))?),
                }
            }
        }
        orphans.truncate(limit);
        Ok(orphans)
    }

    fn share_secret(&mut self, offered: [u8; 32]) -> Result<[u8; 32], StorageFault> {
        let mut offer = ::redis::cmd("SET");
        offer.arg(SECRET).arg(&offered[..]).arg("NX");
        self.link.ask_one(&offer)?;
        let kept: Vec<u8> = read(self.link.ask_one(::redis::cmd("GET").arg(SECRET))?)?;
        kept.try_into().map_err(|_| StorageFault::new("`weir:secret` holds something else"))
    }

    fn warnings(&self) -> Vec<String> {
        self.link.warnings.clone()
    }
}

impl std::fmt::Display for Id {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}-{}", self.life, self.number)
    }
}

impl Id {
    /// The command that adds the next entry, whose fields are to follow.
    fn add(&mut self, session: SessionId, makes_stream: bool) -> Cmd {
        self.number += 1;
        entry(session, *self, makes_stream)
    }

    fn parse(text: &str) -> Result<Self, StorageFault> {
        let parsed = || {
            let (life, number) = text.split_once('-')?;
            // Nobody has had so many lives.
            let life: u32 = life.parse().ok()?;
            Some(Self { life: life.into(), number: number.parse().ok()? })
        };
        parsed().ok_or_else(|| StorageFault::new(format!("`{text}` is the id of no entry")))
    }
}

/// Adds an entry, to a stream that is there unless it `makes_stream`.
fn entry(session: SessionId, id: Id, makes_stream: bool) -> Cmd {
    let mut command = cmd("XADD");
    command.arg(key(session));
    if !makes_stream {
        command.arg("NOMKSTREAM");
    }
    command.arg(id.to_string());
    command
}

fn key(session: SessionId) -> String {
    format!("weir:session:{session}")
}

fn lease_of(address: SocketAddr) -> String {
    format!("weir:node:{address}")
}

fn lease_at(link: &mut Link, address: SocketAddr) -> Result<Option<Lease>, StorageFault> {
    let lease: Option<Vec<u8>> = read(link.ask_one(cmd("GET").arg(lease_of(address)))?)?;
    Ok(lease.as_deref().and_then(Lease::parse))
}

fn sessions_of(address: SocketAddr) -> String {
    format!("weir:of:{address}")
}

/// Takes a session off the list of a node.
fn strike(address: SocketAddr, session: &str) -> Cmd {
    let mut command = cmd("SREM");
    command.arg(sessions_of(address)).arg(session);
    command
}

fn field<'a>(fields: &'a [(String, Vec<u8>)], name: &str) -> Option<&'a [u8]> {
    fields.iter().find(|(found, _)| found == name).map(|(_, value)| value.as_slice())
}

/// The last session that was written to its end, and the updates since; none where it has ended.
fn contents(entries: Entries) -> Option<(Vec<u8>, Vec<Vec<u8>>)> {
    let (mut kept, mut begun, mut left) = (None, vec![], 0);
    for (_, fields) in entries {
        if let Some(parts) = field(&fields, "parts") {
            (begun, left) = (vec![], std::str::from_utf8(parts).ok()?.parse().ok()?);
        }
        for (name, value) in fields {
            match name.as_str() {
                "part" if left > 0 => {
                    begun.extend(value);
                    left -= 1;
                    if left == 0 {
                        kept = Some((std::mem::take(&mut begun), vec![]));
                    }
                }
                "update" => kept.iter_mut().for_each(|(_, updates)| updates.push(value.clone())),
                "end" => kept = None,
                _ => {}
            }
        }
    }
    kept
}

/// Refuses to start where another node answers at this one's address. A lease that is left of a node which was killed
/// answers nothing.
fn refuse_double(link: &mut Link, member: &Member) -> Result<(), StorageFault> {
    let Some(lease) = lease_at(link, member.address)? else { return Ok(()) };
    if !answers(member.address) {
        return Ok(());
    }
    Err(StorageFault::new(format!(
        "another node, on {}, answers at {}: name this one's own address with --advertise",
        lease.host, member.address
    )))
}

/// Whether a server is heard of at an address within a moment.
fn answers(address: SocketAddr) -> bool {
    let asked = || -> std::io::Result<usize> {
        let mut socket = TcpStream::connect_timeout(&address, GREETING_LIMIT)?;
        socket.set_read_timeout(Some(GREETING_LIMIT))?;
        socket.write_all(b"GET /api/v1/health HTTP/1.0\r\n\r\n")?;
        socket.read(&mut [0; 16])
    };
    asked().is_ok_and(|read| read > 0)
}

/// The address without `replicas`, which is ours, and how many it names.
fn without_replicas(address: &str) -> Result<(String, u32), StorageFault> {
    let Some((place, query)) = address.split_once('?') else { return Ok((address.to_owned(), 0)) };
    let (own, others): (Vec<&str>, Vec<&str>) =
        query.split('&').partition(|item| item.starts_with("replicas="));
    let replicas = match own.first().and_then(|item| item.strip_prefix("replicas=")) {
        None => 0,
        Some(count) => count.parse().map_err(|_| {
            StorageFault::new(format!("`replicas` is a whole number, not `{count}`"))
        })?,
    };
    let others = others.join("&");
    let address = if others.is_empty() { place.to_owned() } else { format!("{place}?{others}") };
    Ok((address, replicas))
}
