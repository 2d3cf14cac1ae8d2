//! Feed logs in Redis, on a dedicated connection. Each change of a feed is one Lua script and is
//! therefore atomic. The scripts are in `scripts/feeds/`.
//!
//! | key | contents |
//! |---|---|
//! | `weir:feeds:{TENANT}` | hash: `HEAD EXPIRY BYTES live` or `HEAD EXPIRY 0 deleted`, by feed name |
//! | `weir:feeds:{TENANT}:NAME:log` | stream: the entries |
//! | `weir:feeds:{TENANT}:NAME:index` | hash: each entry's content digest and position, by idempotency key |
//! | `weir:feeds:{TENANT}:NAME:holds` | sorted set: `SESSION NAME` of each follower, scored by position |
//! | `weir:feeds:{TENANT}:NAME:log:DIGEST`, `…:index:DIGEST` | temporary: a feed that is being restored |
//! | `weir:feed-tenant:{TENANT}` | the tenant's name; earlier versions did not write it |
//! | `weir:feed-tenants` | set: the names of the tenants that have had a hold |
//! | `weir:feed-followers-known` | present once the followers from format 16 have holds |
//!
//! `TENANT` is a digest of the tenant's name. It is a hash tag, so Redis Cluster places these keys
//! on the same node.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use ::redis::{Cmd, cmd};
use weir_policy::access::Tenant;
use weir_policy::ids::{FeedName, FeedPosition, SessionName};
use weir_protocol::feeds::FeedSummary;

use crate::Inventory;
use crate::feed_log::{
    AppendOutcome, AppendResult, ENTRY_OVERHEAD_BYTES, Entry, FeedError, FeedId, FeedLog,
    FollowerId, Hold, MAX_FEED_BYTES, MAX_FEEDS, MAX_TOMBSTONES, NewEntry, PAGE_BYTES, Page,
};
use crate::redis::connection::{RedisConnection, parse_reply, script};
use crate::redis::hash_tag;
use crate::redis::scan::scan_keys;
use crate::redis::scripts::{
    ADD_MEMBER, APPEND_TO_FEED, CREATE_KEY, DELETE_FEED, HOLD_FEED, LIST_FEEDS, READ_FEED,
    RELEASE_FEED, RESTORE_FEED, STAGE_FEED,
};

const FEEDS_PREFIX: &str = "weir:feeds:";
const TENANT_PREFIX: &str = "weir:feed-tenant:";
const TENANTS_KEY: &str = "weir:feed-tenants";
const FOLLOWERS_KNOWN_KEY: &str = "weir:feed-followers-known";
/// Number of entries that one command stages, which takes Redis a few milliseconds.
const ENTRIES_PER_STAGE: usize = 1_000;
/// Time after which Redis deletes the entries of an interrupted restore.
const STAGED_TIME_TO_LIVE: Duration = Duration::from_secs(600);

/// The status, the head, the outcomes and the followers, as `append.lua` describes them.
type AppendReply = (String, u64, Vec<(u64, bool, bool)>, Vec<String>);

/// Stores feeds (logs of updates that sessions follow) in Redis, so that every node of a cluster
/// can append to and read them.
pub(crate) struct RedisFeeds {
    pub connection: RedisConnection,
    /// Time without a write after which a feed without holds expires.
    pub time_to_live: Duration,
}

impl RedisFeeds {
    /// Returns a command with the keys and arguments of `feed.lua`, to which the caller adds its own.
    fn script(&self, source: &str, feed: &FeedId) -> Cmd {
        self.script_with_keys(source, feed, &[])
    }

    fn script_with_keys(&self, source: &str, feed: &FeedId, more_keys: &[String]) -> Cmd {
        let [log, index, holds] = ["log", "index", "holds"].map(|part| part_key(feed, part));
        let tenant = format!("{TENANT_PREFIX}{}", hash_tag(&feed.tenant));
        let keys = [feeds_key(&feed.tenant), log, index, holds, tenant];

        let mut command = script(source, &[&keys[..], more_keys].concat());
        command.arg(feed.tenant.as_str()).arg(feed.name.as_str());
        command.arg(self.time_to_live.as_millis() as u64).arg(ENTRY_OVERHEAD_BYTES);
        command
    }

    fn strings(&mut self, command: &Cmd) -> Result<Vec<String>, FeedError> {
        Ok(parse_reply(self.connection.query(command)?)?)
    }

    /// Writes `entries` to a temporary log and index, and returns their keys.
    fn stage(&mut self, feed: &FeedId, entries: &[NewEntry]) -> Result<[String; 2], FeedError> {
        // Concurrent restores of different backups must not mix their entries.
        let mut hasher = blake3::Hasher::new();
        for entry in entries {
            hasher.update(&entry.key.to_le_bytes()).update(&entry.record);
        }
        let digest = hasher.finalize();
        let keys = ["log", "index"].map(|part| format!("{}:{digest}", part_key(feed, part)));

        for (index, chunk) in entries.chunks(ENTRIES_PER_STAGE).enumerate() {
            let mut command = script(&STAGE_FEED, &keys);
            command.arg(STAGED_TIME_TO_LIVE.as_millis() as u64).arg(index * ENTRIES_PER_STAGE);
            add_entries(&mut command, chunk);
            self.connection.query(&command)?;
        }
        Ok(keys)
    }

    /// Returns the live feeds in the hash `key`, ordered by name.
    fn list_in(&mut self, key: &str) -> Result<Vec<FeedSummary>, FeedError> {
        let script = script(&LIST_FEEDS, &[key.to_owned()]);
        let mut found: Vec<(String, u64, u64)> = parse_reply(self.connection.query(&script)?)?;
        found.sort();
        let summaries = found.into_iter().map(|(name, head, bytes)| {
            Ok(FeedSummary { feed: parse_name(&name)?, position: FeedPosition(head), bytes })
        });
        summaries.collect()
    }

    /// Returns the tenant whose feeds are in the hash `key`, if Redis or `known` has its name.
    fn tenant_of(
        &mut self,
        key: &str,
        known: &BTreeSet<Tenant>,
    ) -> Result<Option<Tenant>, FeedError> {
        let tenant_key = key.replacen(FEEDS_PREFIX, TENANT_PREFIX, 1);
        let stored: Option<String> =
            parse_reply(self.connection.query(cmd("GET").arg(tenant_key))?)?;
        let find_known = || known.iter().find(|tenant| feeds_key(tenant) == key).cloned();
        Ok(stored.as_deref().map(Tenant::new).or_else(find_known))
    }
}

impl FeedLog for RedisFeeds {
    fn append(
        &mut self,
        feed: &FeedId,
        entries: Vec<NewEntry>,
        max_bytes: u64,
    ) -> Result<AppendResult, FeedError> {
        let mut script = self.script(&APPEND_TO_FEED, feed);
        script.arg(MAX_FEEDS).arg(MAX_FEED_BYTES).arg(max_bytes);
        add_entries(&mut script, &entries);

        let (status, head, found, behind): AppendReply =
            parse_reply(self.connection.write(&script)?)?;
        match status.as_str() {
            "too_many" => return Err(FeedError::TooMany(feed.name.clone())),
            "over_quota" => return Err(FeedError::OverQuota { max_bytes }),
            "too_large" => return Err(FeedError::TooLarge),
            "held" => {
                let followers = parse_followers(&behind)?;
                return Err(FeedError::Held { through: FeedPosition(head), followers });
            }
            _ => {}
        }

        let outcomes =
            found.into_iter().map(|(position, was_known, is_same)| match (was_known, is_same) {
                (false, _) => AppendOutcome::Accepted(FeedPosition(position)),
                (true, true) => AppendOutcome::Duplicate(FeedPosition(position)),
                (true, false) => AppendOutcome::Conflict(FeedPosition(position)),
            });
        Ok(AppendResult { head: FeedPosition(head), outcomes: outcomes.collect() })
    }

    fn restore(
        &mut self,
        feed: &FeedId,
        entries: Vec<NewEntry>,
        max_bytes: u64,
    ) -> Result<(), FeedError> {
        let staged = self.stage(feed, &entries)?;
        let bytes: usize = entries.iter().map(NewEntry::bytes).sum();
        let mut script = self.script_with_keys(&RESTORE_FEED, feed, &staged);
        script.arg(MAX_FEEDS).arg(max_bytes).arg(entries.len()).arg(bytes);

        match parse_reply::<String>(self.connection.write(&script)?)?.as_str() {
            "restored" => Ok(()),
            "exists" => Err(FeedError::Exists(feed.name.clone())),
            "too_many" => Err(FeedError::TooMany(feed.name.clone())),
            "over_quota" => Err(FeedError::OverQuota { max_bytes }),
            _ => Err(FeedError::Store("Redis lost updates while they were restored".to_owned())),
        }
    }

    fn read(&mut self, feed: &FeedId, after: FeedPosition) -> Result<Page, FeedError> {
        let mut script = self.script(&READ_FEED, feed);
        script.arg(after.0).arg(PAGE_BYTES);
        let (head, found): (u64, Vec<(u64, u64, Vec<u8>)>) =
            parse_reply(self.connection.query(&script)?)?;
        let entries = found.into_iter().map(|(previous, position, record)| Entry {
            previous: FeedPosition(previous),
            position: FeedPosition(position),
            record,
        });
        Ok(Page { head: FeedPosition(head), entries: entries.collect() })
    }

    fn heads(&mut self, feeds: &[FeedId]) -> Result<Vec<Option<FeedPosition>>, FeedError> {
        let commands = feeds.chunk_by(|a, b| a.tenant == b.tenant).map(|feeds| {
            let mut command = cmd("HMGET");
            command.arg(feeds_key(&feeds[0].tenant));
            command.arg(Vec::from_iter(feeds.iter().map(|feed| feed.name.as_str())));
            command
        });

        let mut states: Vec<Option<String>> = vec![];
        for reply in self.connection.query_all(&Vec::from_iter(commands))? {
            states.extend(parse_reply::<Vec<Option<String>>>(reply?)?);
        }
        let head = |state: Option<String>| state?.split(' ').next()?.parse().ok().map(FeedPosition);
        Ok(states.into_iter().map(head).collect())
    }

    fn hold(&mut self, feed: &FeedId, holds: &[Hold]) -> Result<(), FeedError> {
        let mut add_tenant = script(&ADD_MEMBER, &[TENANTS_KEY.to_owned()]);
        add_tenant.arg(feed.tenant.as_str());
        let mut add_holds = self.script(&HOLD_FEED, feed);
        for Hold { follower, position } in holds {
            add_holds.arg(member(follower)).arg(position.0);
        }

        for reply in self.connection.write_all(&[add_tenant, add_holds])? {
            reply?;
        }
        Ok(())
    }

    fn release(&mut self, feed: &FeedId, followers: &[FollowerId]) -> Result<(), FeedError> {
        let mut script = self.script(&RELEASE_FEED, feed);
        self.connection.query(script.arg(Vec::from_iter(followers.iter().map(member))))?;
        Ok(())
    }

    fn followers(&mut self) -> Result<BTreeMap<FeedId, Vec<FollowerId>>, FeedError> {
        let mut followers = BTreeMap::new();
        for tenant in self.strings(cmd("SMEMBERS").arg(TENANTS_KEY))? {
            let tenant = Tenant::new(&tenant);
            for name in self.strings(cmd("HKEYS").arg(feeds_key(&tenant)))? {
                let feed = FeedId { tenant: tenant.clone(), name: parse_name(&name)? };
                let holds = part_key(&feed, "holds");
                let members = self.strings(cmd("ZRANGE").arg(holds).arg(0).arg(-1))?;
                if !members.is_empty() {
                    followers.insert(feed, parse_followers(&members)?);
                }
            }
        }
        Ok(followers)
    }

    fn has_unknown_followers(&mut self) -> Result<bool, FeedError> {
        let reply = self.connection.query(cmd("EXISTS").arg(FOLLOWERS_KNOWN_KEY))?;
        Ok(!parse_reply::<bool>(reply)?)
    }

    fn mark_followers_known(&mut self) -> Result<(), FeedError> {
        self.connection.query(&script(&CREATE_KEY, &[FOLLOWERS_KNOWN_KEY.to_owned()]))?;
        Ok(())
    }

    fn list(&mut self, tenant: &Tenant) -> Result<Vec<FeedSummary>, FeedError> {
        self.list_in(&feeds_key(tenant))
    }

    fn list_all(
        &mut self,
        known: &BTreeSet<Tenant>,
    ) -> Result<Inventory<Vec<FeedSummary>>, FeedError> {
        let mut known = known.clone();
        let with_holds = self.strings(cmd("SMEMBERS").arg(TENANTS_KEY))?;
        known.extend(with_holds.iter().map(|name| Tenant::new(name)));

        let mut inventory = Inventory::default();
        for key in scan_keys(&mut self.connection, &format!("{FEEDS_PREFIX}{{*}}"))? {
            let feeds = self.list_in(&key)?;
            if feeds.is_empty() {
                continue;
            }
            match self.tenant_of(&key, &known)? {
                Some(tenant) => drop(inventory.by_tenant.insert(tenant, feeds)),
                None => {
                    inventory.add_without_tenant(&format!("the list of feeds `{key}` in Redis"))
                }
            }
        }
        Ok(inventory)
    }

    fn delete(&mut self, feed: &FeedId) -> Result<(), FeedError> {
        let mut script = self.script(&DELETE_FEED, feed);
        self.connection.write(script.arg(MAX_TOMBSTONES))?;
        Ok(())
    }
}

fn add_entries(command: &mut Cmd, entries: &[NewEntry]) {
    for NewEntry { key, content_digest, record } in entries {
        command.arg(&key.to_le_bytes()[..]).arg(&content_digest.to_le_bytes()[..]).arg(&record[..]);
    }
}

fn feeds_key(tenant: &Tenant) -> String {
    format!("{FEEDS_PREFIX}{}", hash_tag(tenant))
}

fn part_key(feed: &FeedId, part: &str) -> String {
    format!("{}:{}:{part}", feeds_key(&feed.tenant), feed.name)
}

fn parse_name(name: &str) -> Result<FeedName, FeedError> {
    FeedName::new(name).ok_or_else(|| FeedError::Store(format!("invalid feed name `{name}`")))
}

/// Returns a follower's member in the sorted set of holds.
fn member(FollowerId { session, name }: &FollowerId) -> String {
    format!("{session} {name}")
}

/// Returns the followers of `members`, in ascending order.
fn parse_followers(members: &[String]) -> Result<Vec<FollowerId>, FeedError> {
    let parse = |member: &str| {
        let (session, name) = member.split_once(' ')?;
        Some(FollowerId { session: session.parse().ok()?, name: SessionName::new(name)? })
    };
    let mut followers = vec![];
    for member in members {
        let invalid = || FeedError::Store(format!("invalid follower `{member}`"));
        followers.push(parse(member).ok_or_else(invalid)?);
    }
    followers.sort_unstable();
    Ok(followers)
}
