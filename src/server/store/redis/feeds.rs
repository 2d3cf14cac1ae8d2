//! Feed logs in Redis, on a dedicated connection. Each operation on a feed is one Lua script and is
//! therefore atomic.
//!
//! | key | contents |
//! |---|---|
//! | `weir:feeds:{TENANT}` | hash: `HEAD EXPIRY BYTES live` or `HEAD EXPIRY 0 deleted`, by feed name |
//! | `weir:feeds:{TENANT}:NAME:log` | stream: the entries |
//! | `weir:feeds:{TENANT}:NAME:index` | hash: each entry's content digest and position, by idempotency key |
//! | `weir:feeds:{TENANT}:NAME:holds` | sorted set: `SESSION NAME` of each follower, scored by position |
//! | `weir:feed-tenants` | set: the names of the tenants that have had a hold |
//! | `weir:feed-followers-known` | present once the followers from format 16 have holds |
//!
//! `TENANT` is a digest of the tenant's name. It is a hash tag, so Redis Cluster places these keys
//! on the same node.
//!
//! When Redis is out of memory, it rejects a script only if the script's first write allocates. A
//! script that must work in that state therefore begins with a deletion, and an append does not.

use std::collections::BTreeMap;
use std::time::Duration;

use ::redis::{Cmd, cmd};
use weir_policy::access::Tenant;
use weir_policy::ids::{FeedName, FeedPosition, SessionName};
use weir_protocol::feeds::FeedSummary;

use crate::feed_log::{
    AppendOutcome, AppendResult, ENTRY_OVERHEAD_BYTES, Entry, FeedError, FeedId, FeedLog,
    FollowerId, Hold, MAX_FEED_BYTES, MAX_FEEDS, MAX_TOMBSTONES, NewEntry, PAGE_BYTES, Page,
};
use crate::redis::connection::{RedisConnection, parse_reply, script};
use crate::redis::hash_tag;

const TENANTS_KEY: &str = "weir:feed-tenants";
const FOLLOWERS_KNOWN_KEY: &str = "weir:feed-followers-known";

/// Lua code that starts every script. `parse` returns nothing for a missing or expired feed. A feed
/// with a hold has the expiry `never`, which a Lua number represents exactly.
const TENANT_PRELUDE: &str = "
local feeds = KEYS[1]
local time = redis.call('TIME')
local now, never = time[1] * 1e6 + time[2], 9e15
local function text(number) return string.format('%.0f', number) end
local function parse(name, state)
  local head, expiry, bytes, status = string.match(state or '', '(%d+) (%d+) (%d+) (%a+)')
  if head and tonumber(expiry) > now then
    return {name = name, head = tonumber(head), expiry = tonumber(expiry),
            bytes = tonumber(bytes), status = status}
  end
end
local function load_all()
  local fields, all = redis.call('HGETALL', feeds), {live = {}, deleted = {}, expired = {}}
  for at = 1, #fields, 2 do
    local feed = parse(fields[at], fields[at + 1]) or {name = fields[at], status = 'expired'}
    table.insert(all[feed.status], feed)
  end
  return all
end
";

/// Lua code that follows [`TENANT_PRELUDE`] in the scripts for one feed. `store` writes the feed's
/// state and restarts its time to live, or removes that if the feed has a hold. The tenant's hash
/// lasts as long as any of its feeds. `RedisFeeds::script` supplies the keys and the first three
/// arguments, so those of each script begin at `ARGV[4]`.
const FEED_PRELUDE: &str = "
local log, index, holds = KEYS[2], KEYS[3], KEYS[4]
local name, time_to_live_ms, entry_bytes = ARGV[1], ARGV[2], tonumber(ARGV[3])
local feed = parse(name, redis.call('HGET', feeds, name))
local function is_any_held()
  for _, state in ipairs(redis.call('HVALS', feeds)) do
    local other = parse('', state)
    if other and other.expiry == never then return true end
  end
end
local function store()
  local is_held = redis.call('EXISTS', holds) == 1
  local expiry = is_held and never or now + time_to_live_ms * 1e3
  local state = {text(feed.head), text(expiry), text(feed.bytes), feed.status}
  redis.call('HSET', feeds, name, table.concat(state, ' '))
  if is_held then
    for _, key in ipairs({feeds, log, index}) do redis.call('PERSIST', key) end
    return
  end
  redis.call('PEXPIRE', log, time_to_live_ms)
  redis.call('PEXPIRE', index, time_to_live_ms)
  local remaining_ms = redis.call('PTTL', feeds)
  if remaining_ms < tonumber(time_to_live_ms) and (remaining_ms >= 0 or not is_any_held()) then
    redis.call('PEXPIRE', feeds, time_to_live_ms)
  end
end
local function store_even_if_full()
  redis.call('HDEL', feeds, name)
  store()
end
";

/// Appends entries, and drops the oldest ones beyond the size limit. Duplicates are identified
/// before the first write, so that a retry is recognized even if no limit leaves room for it.
///
/// Takes three limits, and then the key, digest and record of each entry. Returns a status, the head,
/// and for each entry its position, whether its key was known, and whether its digest was the same.
/// With the status `held`, it returns the last position to drop instead, and the followers before it.
/// A value in the index is the 8 bytes of the digest, followed by the position.
const APPEND: &str = "
local max_feeds, max_feed_bytes, max_bytes = tonumber(ARGV[4]), tonumber(ARGV[5]), tonumber(ARGV[6])
local all, is_new = load_all(), not feed or feed.status == 'deleted'
if is_new and #all.live >= max_feeds then return {'too_many', 0, {}, {}} end
feed = feed or {head = now, bytes = 0}
feed.status = 'live'
local head, bytes, found, added, seen = feed.head, feed.bytes, {}, {}, {}
for at = 7, #ARGV, 3 do
  local key, content, record = ARGV[at], ARGV[at + 1], ARGV[at + 2]
  local known = seen[key] or not is_new and redis.call('HGET', index, key)
  if known then
    table.insert(found, {known:sub(9), 1, known:sub(1, 8) == content and 1 or 0})
  else
    local previous = text(head)
    head = math.max(now, head + 1)
    seen[key] = content .. text(head)
    bytes = bytes + #record + entry_bytes
    table.insert(added, {key = key, previous = previous, position = text(head), record = record})
    table.insert(found, {text(head), 0, 0})
  end
end
if bytes - feed.bytes > max_feed_bytes then return {'too_large', 0, {}, {}} end
local total = math.min(bytes, max_feed_bytes)
for _, other in ipairs(all.live) do
  if other.name ~= name then total = total + other.bytes end
end
if #added > 0 and total > max_bytes then return {'over_quota', 0, {}, {}} end

local dropped, through = {}, 0
while bytes > max_feed_bytes do
  local oldest = redis.call('XRANGE', log, text(through + 1), '+', 'COUNT', 1)[1]
  if not oldest then bytes = bytes - feed.bytes break end
  through = tonumber(oldest[1]:sub(1, -3))
  table.insert(dropped, {id = oldest[1], key = oldest[2][4]})
  local freed = #oldest[2][6] + entry_bytes
  bytes, feed.bytes = bytes - freed, feed.bytes - freed
end
if #dropped > 0 then
  local behind = redis.call('ZRANGEBYSCORE', holds, '-inf', '(' .. text(through))
  if #behind > 0 then return {'held', text(through), {}, behind} end
end

if is_new or #added > 0 then store() else store_even_if_full() end
if is_new then redis.call('DEL', log, index) end
for _, other in ipairs(all.expired) do redis.call('HDEL', feeds, other.name) end
for _, entry in ipairs(added) do
  redis.call('XADD', log, entry.position .. '-0', 'previous', entry.previous, 'key', entry.key, 'record', entry.record)
  redis.call('HSET', index, entry.key, seen[entry.key])
end
for _, entry in ipairs(dropped) do
  redis.call('XDEL', log, entry.id)
  redis.call('HDEL', index, entry.key)
end
feed.head, feed.bytes = head, bytes
store()
return {'appended', text(head), found, {}}
";

type AppendReply = (String, u64, Vec<(u64, bool, bool)>, Vec<String>);

/// Returns the head, and the previous position, position and record of the entries after a position,
/// until a budget of bytes is used. A feed that ends before that position has its head moved past it.
const READ: &str = "
local after, budget, found = tonumber(ARGV[4]), tonumber(ARGV[5]), {}
if not feed or feed.head < after then
  if not feed then redis.call('DEL', log, index) end
  feed = feed or {bytes = 0, status = 'live'}
  feed.head = math.max(now, after + 1)
  store_even_if_full()
end
while budget > 0 and after < feed.head do
  local entry = redis.call('XRANGE', log, text(after + 1), '+', 'COUNT', 1)[1]
  if not entry then break end
  after = tonumber(entry[1]:sub(1, -3))
  budget = budget - #entry[2][6] - entry_bytes
  table.insert(found, {entry[2][2], text(after), entry[2][6]})
end
return {text(feed.head), found}
";

/// Adds or advances holds. Takes the follower and the position of each.
const HOLD: &str = "
redis.call('ZREM', holds, '')
local latest = 0
for at = 4, #ARGV, 2 do
  local follower, position = ARGV[at], tonumber(ARGV[at + 1])
  local current = redis.call('ZSCORE', holds, follower)
  if not current or tonumber(current) < position then
    redis.call('ZADD', holds, ARGV[at + 1], follower)
  end
  latest = math.max(latest, position)
end
if not feed then
  redis.call('DEL', log, index)
  feed = {head = math.max(now, latest + 1), bytes = 0, status = 'deleted'}
end
store()
";

/// Removes the holds of the given followers.
const RELEASE: &str = "
for at = 4, #ARGV do redis.call('ZREM', holds, ARGV[at]) end
if feed then store_even_if_full() end
";

/// Adds a member to a set, even if Redis is out of memory.
const ADD_MEMBER: &str = "redis.call('SREM', KEYS[1], '') redis.call('SADD', KEYS[1], ARGV[1])";

/// Creates a key, even if Redis is out of memory.
const CREATE_KEY: &str = "redis.call('DEL', KEYS[1]) redis.call('SET', KEYS[1], '')";

/// Replaces a feed with a tombstone. Of the tombstones without a hold, it drops those beyond a limit
/// that expire first.
const DELETE: &str = "
if not feed or feed.status == 'deleted' then return end
redis.call('DEL', log, index)
local tombstones = {}
for _, other in ipairs(load_all().deleted) do
  if other.expiry ~= never then table.insert(tombstones, other) end
end
table.sort(tombstones, function(a, b) return a.expiry > b.expiry end)
for at = tonumber(ARGV[4]), #tombstones do redis.call('HDEL', feeds, tombstones[at].name) end
feed.bytes, feed.status = 0, 'deleted'
store()
";

/// Returns the name, head and size of each live feed.
const LIST: &str = "
local found = {}
for _, feed in ipairs(load_all().live) do
  table.insert(found, {feed.name, text(feed.head), text(feed.bytes)})
end
return found
";

/// Stores feeds (logs of updates that sessions follow) in Redis, so that every node of a cluster
/// can append to and read them.
pub(crate) struct RedisFeeds {
    pub connection: RedisConnection,
    /// Time without a write after which a feed without holds expires.
    pub time_to_live: Duration,
}

impl RedisFeeds {
    fn script(&self, body: &str, feed: &FeedId) -> Cmd {
        let [log, index, holds] = ["log", "index", "holds"].map(|part| part_key(feed, part));
        let mut script = cmd("EVAL");
        script.arg([TENANT_PRELUDE, FEED_PRELUDE, body].concat());
        script.arg(4).arg(feeds_key(&feed.tenant)).arg(log).arg(index).arg(holds);
        script.arg(feed.name.as_str());
        script.arg(self.time_to_live.as_millis() as u64).arg(ENTRY_OVERHEAD_BYTES);
        script
    }

    fn strings(&mut self, command: &Cmd) -> Result<Vec<String>, FeedError> {
        Ok(parse_reply(self.connection.query(command)?)?)
    }
}

impl FeedLog for RedisFeeds {
    fn append(
        &mut self,
        feed: &FeedId,
        entries: Vec<NewEntry>,
        max_bytes: u64,
    ) -> Result<AppendResult, FeedError> {
        let mut script = self.script(APPEND, feed);
        script.arg(MAX_FEEDS).arg(MAX_FEED_BYTES).arg(max_bytes);
        for NewEntry { key, content_digest, record } in entries {
            script.arg(&key.to_le_bytes()[..]).arg(&content_digest.to_le_bytes()[..]).arg(record);
        }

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

    fn read(&mut self, feed: &FeedId, after: FeedPosition) -> Result<Page, FeedError> {
        let mut script = self.script(READ, feed);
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
        let mut add_tenant = script(ADD_MEMBER, &[TENANTS_KEY.to_owned()]);
        add_tenant.arg(feed.tenant.as_str());
        let mut add_holds = self.script(HOLD, feed);
        for Hold { follower, position } in holds {
            add_holds.arg(member(follower)).arg(position.0);
        }

        for reply in self.connection.write_all(&[add_tenant, add_holds])? {
            reply?;
        }
        Ok(())
    }

    fn release(&mut self, feed: &FeedId, followers: &[FollowerId]) -> Result<(), FeedError> {
        let mut script = self.script(RELEASE, feed);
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
        self.connection.query(&script(CREATE_KEY, &[FOLLOWERS_KNOWN_KEY.to_owned()]))?;
        Ok(())
    }

    fn list(&mut self, tenant: &Tenant) -> Result<Vec<FeedSummary>, FeedError> {
        let mut script = cmd("EVAL");
        script.arg([TENANT_PRELUDE, LIST].concat()).arg(1).arg(feeds_key(tenant));
        let mut found: Vec<(String, u64, u64)> = parse_reply(self.connection.query(&script)?)?;
        found.sort();
        let summaries = found.into_iter().map(|(name, head, bytes)| {
            Ok(FeedSummary { feed: parse_name(&name)?, position: FeedPosition(head), bytes })
        });
        summaries.collect()
    }

    fn delete(&mut self, feed: &FeedId) -> Result<(), FeedError> {
        let mut script = self.script(DELETE, feed);
        self.connection.write(script.arg(MAX_TOMBSTONES))?;
        Ok(())
    }
}

fn feeds_key(tenant: &Tenant) -> String {
    format!("weir:feeds:{}", hash_tag(tenant))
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
