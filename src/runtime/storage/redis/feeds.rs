//! Feeds in a Redis, over a connection of their own. Each call is one script, so it is atomic.
//!
//! | key | holds |
//! |---|---|
//! | `weir:feeds:{TENANT}` | a sorted set: the feeds of a tenant, by when they vanish |
//! | `weir:feeds:{TENANT}:NAME:log` | a stream: the entries |
//! | `weir:feeds:{TENANT}:NAME:index` | a hash: `head`, `bytes`, and content and position of each entry by its name |
//!
//! `TENANT` is a digest of the tenant's name. As a hash tag it puts these keys on one node of a Redis Cluster.

use std::time::Duration;

use ::redis::{Cmd, cmd};

use crate::ids::FeedPosition;
use crate::runtime::feed_log::{
    AppendOutcome, AppendResult, ENTRY_OVERHEAD_BYTES, Entry, FeedError, FeedId, FeedLog,
    MAX_FEED_BYTES, MAX_FEEDS, NewEntry, PAGE_BYTES, Page,
};
use crate::runtime::storage::redis::connection::{RedisConnection, parse_reply};

/// What both scripts begin with.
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
local function begin_anew()
  write_head()
  redis.call('DEL', log)
end
";

/// A full Redis refuses a script only if its first write takes memory. So nothing is removed before that.
const APPEND: &str = "
local feeds_max, bytes_max = tonumber(ARGV[3]), tonumber(ARGV[4])
if not head then
  if redis.call('ZCOUNT', feeds, text(now), '+inf') >= feeds_max then return false end
  head = now
  begin_anew()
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
while bytes > bytes_max do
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
local after, room, found = tonumber(ARGV[3]), tonumber(ARGV[4]), {}
if not head or head < after then
  local mend = head and write_head or begin_anew
  head = math.max(now, after + 1)
  mend()
end
while room > 0 and after < head do
  local entry = redis.call('XRANGE', log, text(after + 1), '+', 'COUNT', 1)[1]
  if not entry then break end
  after = tonumber(entry[1]:sub(1, -3))
  room = room - #entry[2][6] - entry_bytes
  table.insert(found, {entry[2][2], text(after), entry[2][6]})
end
return {text(head), found}
";

/// What a script returns: the head of the feed, and something of each entry.
type ScriptReply<T> = (u64, Vec<T>);

/// The feeds of all nodes that share a Redis.
pub struct RedisFeeds {
    pub connection: RedisConnection,
    /// Feeds that are not written for this long vanish.
    pub time_to_live: Duration,
    /// How many replicas must have an entry before it counts as appended.
    pub replicas: u32,
}

impl RedisFeeds {
    fn script(&self, body: &str, feed: &FeedId) -> Cmd {
        let tenant = blake3::hash(feed.tenant.as_str().as_bytes()).to_hex();
        let feeds = format!("weir:feeds:{{{}}}", &tenant[..32]);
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
            parse_reply(self.connection.query(&script)?)?;
        let (head, found) = reply.ok_or_else(|| FeedError::TooMany(feed.name.clone()))?;
        self.connection.await_replicas(self.replicas)?;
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
