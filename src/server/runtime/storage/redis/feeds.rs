//! Feed logs in Redis, on a dedicated connection. Each operation on a feed is one Lua script and is
//! therefore atomic.
//!
//! | key | contents |
//! |---|---|
//! | `weir:feeds:{TENANT}` | hash: `HEAD EXPIRY BYTES live` or `HEAD EXPIRY 0 deleted`, by feed name |
//! | `weir:feeds:{TENANT}:NAME:log` | stream: the entries |
//! | `weir:feeds:{TENANT}:NAME:index` | hash: each entry's content digest and position, by idempotency key |
//!
//! `TENANT` is a digest of the tenant's name. It is a hash tag, so Redis Cluster places these keys
//! on the same node.
//!
//! When Redis is out of memory, it rejects a script only if the script's first write allocates. A
//! script that must work in that state therefore begins with a deletion, and an append does not.

use std::time::Duration;

use ::redis::{Cmd, cmd};
use weir_policy::access::Tenant;
use weir_policy::ids::{FeedName, FeedPosition};
use weir_protocol::feeds::FeedSummary;

use crate::feed_log::{
    AppendOutcome, AppendResult, ENTRY_OVERHEAD_BYTES, Entry, FeedError, FeedId, FeedLog,
    MAX_FEED_BYTES, MAX_FEEDS, MAX_TOMBSTONES, NewEntry, PAGE_BYTES, Page,
};
use crate::storage::redis::connection::{RedisConnection, parse_reply};
use crate::storage::redis::hash_tag;

/// Lua code that starts every script. `parse` returns nothing for a missing or expired feed.
const TENANT_PRELUDE: &str = "
local feeds = KEYS[1]
local time = redis.call('TIME')
local now = time[1] * 1e6 + time[2]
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
/// state and extends its time to live. `RedisFeeds::script` supplies the keys and the first three
/// arguments, so those of each script begin at `ARGV[4]`.
const FEED_PRELUDE: &str = "
local log, index = KEYS[2], KEYS[3]
local name, time_to_live_ms, entry_bytes = ARGV[1], ARGV[2], tonumber(ARGV[3])
local feed = parse(name, redis.call('HGET', feeds, name))
local function store()
  local state = {text(feed.head), text(now + time_to_live_ms * 1e3), text(feed.bytes), feed.status}
  redis.call('HSET', feeds, name, table.concat(state, ' '))
  redis.call('PEXPIRE', log, time_to_live_ms)
  redis.call('PEXPIRE', index, time_to_live_ms)
  if redis.call('PTTL', feeds) < tonumber(time_to_live_ms) then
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
/// A value in the index is the 8 bytes of the digest, followed by the position.
const APPEND: &str = "
local max_feeds, max_feed_bytes, max_bytes = tonumber(ARGV[4]), tonumber(ARGV[5]), tonumber(ARGV[6])
local all, is_new = load_all(), not feed or feed.status == 'deleted'
if is_new and #all.live >= max_feeds then return {'too_many', 0, {}} end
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
local total = math.min(bytes, max_feed_bytes)
for _, other in ipairs(all.live) do
  if other.name ~= name then total = total + other.bytes end
end
if #added > 0 and total > max_bytes then return {'over_quota', 0, {}} end

if is_new or #added > 0 then store() else store_even_if_full() end
if is_new then redis.call('DEL', log, index) end
for _, other in ipairs(all.expired) do redis.call('HDEL', feeds, other.name) end
for _, entry in ipairs(added) do
  redis.call('XADD', log, entry.position .. '-0', 'previous', entry.previous, 'key', entry.key, 'record', entry.record)
  redis.call('HSET', index, entry.key, seen[entry.key])
end
while bytes > max_feed_bytes do
  local oldest = redis.call('XRANGE', log, '-', '+', 'COUNT', 1)[1]
  if not oldest then bytes = 0 break end
  redis.call('XDEL', log, oldest[1])
  redis.call('HDEL', index, oldest[2][4])
  bytes = bytes - #oldest[2][6] - entry_bytes
end
feed.head, feed.bytes = head, bytes
store()
return {'appended', text(head), found}
";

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

/// Extends the time to live of a feed or its tombstone.
const KEEP_ALIVE: &str = "if feed then store_even_if_full() end";

/// Replaces a feed with a tombstone, and drops the tombstones beyond a limit that expire first.
const DELETE: &str = "
if not feed or feed.status == 'deleted' then return end
redis.call('DEL', log, index)
local tombstones = load_all().deleted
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
    /// Time without a write after which a feed expires.
    pub time_to_live: Duration,
}

impl RedisFeeds {
    fn script(&self, body: &str, feed: &FeedId) -> Cmd {
        let feeds = feeds_key(&feed.tenant);
        let [log, index] = ["log", "index"].map(|part| format!("{feeds}:{}:{part}", feed.name));
        let mut script = cmd("EVAL");
        script.arg([TENANT_PRELUDE, FEED_PRELUDE, body].concat());
        script.arg(3).arg(feeds).arg(log).arg(index).arg(feed.name.as_str());
        script.arg(self.time_to_live.as_millis() as u64).arg(ENTRY_OVERHEAD_BYTES);
        script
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

        let (status, head, found): (String, u64, Vec<(u64, bool, bool)>) =
            parse_reply(self.connection.write(&script)?)?;
        match status.as_str() {
            "too_many" => return Err(FeedError::TooMany(feed.name.clone())),
            "over_quota" => return Err(FeedError::OverQuota { max_bytes }),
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

    fn keep_alive(&mut self, feed: &FeedId) -> Result<(), FeedError> {
        self.connection.query(&self.script(KEEP_ALIVE, feed))?;
        Ok(())
    }

    fn list(&mut self, tenant: &Tenant) -> Result<Vec<FeedSummary>, FeedError> {
        let mut script = cmd("EVAL");
        script.arg([TENANT_PRELUDE, LIST].concat()).arg(1).arg(feeds_key(tenant));
        let mut found: Vec<(String, u64, u64)> = parse_reply(self.connection.query(&script)?)?;
        found.sort();
        let summaries = found.into_iter().map(|(name, head, bytes)| {
            let feed = FeedName::new(&name)
                .ok_or_else(|| FeedError::Store(format!("invalid feed name `{name}`")))?;
            Ok(FeedSummary { feed, position: FeedPosition(head), bytes })
        });
        summaries.collect()
    }

    fn delete(&mut self, feed: &FeedId) -> Result<(), FeedError> {
        let mut script = self.script(DELETE, feed);
        self.connection.query(script.arg(MAX_TOMBSTONES))?;
        Ok(())
    }
}

fn feeds_key(tenant: &Tenant) -> String {
    format!("weir:feeds:{}", hash_tag(tenant))
}
