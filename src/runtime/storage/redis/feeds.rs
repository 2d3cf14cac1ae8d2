//! Feed logs in Redis, on a dedicated connection. Each operation is one Lua script and is therefore
//! atomic.
//!
//! | key | contents |
//! |---|---|
//! | `weir:feeds:{TENANT}` | sorted set: a tenant's feeds, by expiry time |
//! | `weir:feeds:{TENANT}:NAME:log` | stream: the entries |
//! | `weir:feeds:{TENANT}:NAME:index` | hash: `head`, `bytes`, and each entry's content digest and position by idempotency key |
//!
//! `TENANT` is a digest of the tenant's name. It is a hash tag, so Redis Cluster places these keys
//! on the same node.

use std::time::Duration;

use ::redis::{Cmd, cmd};

use crate::ids::FeedPosition;
use crate::runtime::feed_log::{
    AppendOutcome, AppendResult, ENTRY_OVERHEAD_BYTES, Entry, FeedError, FeedId, FeedLog,
    MAX_FEED_BYTES, MAX_FEEDS, NewEntry, PAGE_BYTES, Page,
};
use crate::runtime::storage::redis::connection::{RedisConnection, parse_reply};
use crate::runtime::storage::redis::hash_tag;

/// Lua code that starts both Redis scripts for feeds (append and read). It loads the keys, the time
/// and the feed's latest position, and defines helpers that store that position.
const PRELUDE: &str = "
local feeds, log, index = KEYS[1], KEYS[2], KEYS[3]
local time_to_live_ms, entry_bytes = ARGV[1], tonumber(ARGV[2])
local time = redis.call('TIME')
local now = time[1] * 1e6 + time[2]
local head = tonumber(redis.call('HGET', index, 'head'))
local function text(number) return string.format('%.0f', number) end
local function write_head()
  redis.call('HSET', index, 'head', text(head))
  redis.call('ZADD', feeds, text(now + time_to_live_ms * 1e3), log)
  for _, key in ipairs(KEYS) do redis.call('PEXPIRE', key, time_to_live_ms) end
end
local function reset_log()
  write_head()
  redis.call('DEL', log)
end
";

/// The Lua script that atomically appends updates to a feed in Redis, skips duplicates and drops
/// the oldest updates beyond the size limit. When Redis is out of memory, it rejects a script only
/// if the first write allocates, so the script must not delete anything before that.
const APPEND: &str = "
local max_feeds, max_bytes = tonumber(ARGV[3]), tonumber(ARGV[4])
if not head then
  if redis.call('ZCOUNT', feeds, text(now), '+inf') >= max_feeds then return false end
  head = now
  reset_log()
  redis.call('ZREMRANGEBYSCORE', feeds, '-inf', text(now))
end
local bytes, found = redis.call('HINCRBY', index, 'bytes', 0), {}
for at = 5, #ARGV, 3 do
  local name, content, record = ARGV[at], ARGV[at + 1], ARGV[at + 2]
  local known = redis.call('HGET', index, name)
  if known then
    table.insert(found, {known:sub(9), 1, known:sub(1, 8) == content and 1 or 0})
  else
    local previous = text(head)
    head = math.max(now, head + 1)
    redis.call('XADD', log, text(head) .. '-0', 'previous', previous, 'name', name, 'record', record)
    redis.call('HSET', index, name, content .. text(head))
    bytes = bytes + #record + entry_bytes
    table.insert(found, {text(head), 0, 0})
  end
end
while bytes > max_bytes do
  local oldest = redis.call('XRANGE', log, '-', '+', 'COUNT', 1)[1]
  if not oldest then bytes = 0 break end
  redis.call('XDEL', log, oldest[1])
  redis.call('HDEL', index, oldest[2][4])
  bytes = bytes - #oldest[2][6] - entry_bytes
end
redis.call('HSET', index, 'bytes', text(bytes))
write_head()
return {text(head), found}
";

const READ: &str = "
local after, budget, found = tonumber(ARGV[3]), tonumber(ARGV[4]), {}
if not head or head < after then
  local repair = head and write_head or reset_log
  head = math.max(now, after + 1)
  repair()
end
while budget > 0 and after < head do
  local entry = redis.call('XRANGE', log, text(after + 1), '+', 'COUNT', 1)[1]
  if not entry then break end
  after = tonumber(entry[1]:sub(1, -3))
  budget = budget - #entry[2][6] - entry_bytes
  table.insert(found, {entry[2][2], text(after), entry[2][6]})
end
return {text(head), found}
";

/// The reply of a Redis Lua script that appends to or reads a feed: the feed's latest position, and
/// one item per update appended or read.
type ScriptReply<T> = (u64, Vec<T>);

/// Stores feeds (logs of updates that sessions follow) in Redis, so that every node of a cluster
/// can append to and read them.
pub struct RedisFeeds {
    pub connection: RedisConnection,
    /// Time without a write after which a feed expires.
    pub time_to_live: Duration,
}

impl RedisFeeds {
    fn script(&self, body: &str, feed: &FeedId) -> Cmd {
        let feeds = format!("weir:feeds:{}", hash_tag(&feed.tenant));
        let [log, index] = ["log", "index"].map(|part| format!("{feeds}:{}:{part}", feed.name));
        let mut script = cmd("EVAL");
        script.arg([PRELUDE, body].concat()).arg(3).arg(feeds).arg(log).arg(index);
        script.arg(self.time_to_live.as_millis() as u64).arg(ENTRY_OVERHEAD_BYTES);
        script
    }
}

impl FeedLog for RedisFeeds {
    fn append(&mut self, feed: &FeedId, entries: Vec<NewEntry>) -> Result<AppendResult, FeedError> {
        let mut script = self.script(APPEND, feed);
        script.arg(MAX_FEEDS).arg(MAX_FEED_BYTES);
        for NewEntry { key, content_digest, record } in entries {
            script.arg(&key.to_le_bytes()[..]).arg(&content_digest.to_le_bytes()[..]).arg(record);
        }
        let reply: Option<ScriptReply<(u64, bool, bool)>> =
            parse_reply(self.connection.write(&script)?)?;
        let (head, found) = reply.ok_or_else(|| FeedError::TooMany(feed.name.clone()))?;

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
        let (head, found): ScriptReply<(u64, u64, Vec<u8>)> =
            parse_reply(self.connection.query(&script)?)?;
        let entries = found.into_iter().map(|(previous, position, record)| Entry {
            previous: FeedPosition(previous),
            position: FeedPosition(position),
            record,
        });
        Ok(Page { head: FeedPosition(head), entries: entries.collect() })
    }
}
