-- Appends entries, and drops the oldest ones beyond the size limit.
--
-- Redis does not undo the writes of a script that gives up, so everything is decided before the first one.
-- Duplicates are identified first: a retry must be recognized even if no limit leaves room for it.
--
-- Returns a status, the head, an outcome for each entry, and no followers. With the status `held`, it
-- returns the last position that it would have to drop instead, and the followers that are before it.

local max_feeds, max_feed_bytes, max_tenant_bytes = tonumber(ARGV[5]), tonumber(ARGV[6]), tonumber(ARGV[7])
-- The remaining arguments are the idempotency key, digest and record of each entry.
local FIRST_ENTRY = 8
-- A value in the index is a digest, followed by the entry's position.
local DIGEST_BYTES = 8

local function refusal(status)
  return { status, 0, {}, {} }
end

local feeds = read_feeds()
local is_new = not feed or feed.status == 'deleted'
if is_new and #feeds.live >= max_feeds then
  return refusal('too_many')
end
feed = feed or { head = now, bytes = 0 }
feed.status = 'live'

-- An outcome is the entry's position, whether its key was known, and whether its digest was the same.
local outcomes = {}
local added = {}
local added_bytes = 0
-- The values for the index, by key. One request can contain a key twice.
local indexed = {}
local head = feed.head
for at = FIRST_ENTRY, #ARGV, 3 do
  local key, digest, record = ARGV[at], ARGV[at + 1], ARGV[at + 2]
  local known = indexed[key] or (not is_new and redis.call('HGET', index_key, key))
  if known then
    local is_same = known:sub(1, DIGEST_BYTES) == digest
    table.insert(outcomes, { known:sub(DIGEST_BYTES + 1), 1, is_same and 1 or 0 })
  else
    local previous = head
    head = math.max(now, head + 1)
    indexed[key] = digest .. text(head)
    added_bytes = added_bytes + size_of(record)
    table.insert(added, { key = key, previous = text(previous), position = text(head), record = record })
    table.insert(outcomes, { text(head), 0, 0 })
  end
end

if added_bytes > max_feed_bytes then
  return refusal('too_large')
end
local tenant_bytes = math.min(feed.bytes + added_bytes, max_feed_bytes)
for _, other in ipairs(feeds.live) do
  if other.name ~= name then
    tenant_bytes = tenant_bytes + other.bytes
  end
end
if #added > 0 and tenant_bytes > max_tenant_bytes then
  return refusal('over_quota')
end

local dropped = {}
local dropped_through = 0
local remaining_bytes = feed.bytes
while remaining_bytes + added_bytes > max_feed_bytes do
  local oldest = entry_after(dropped_through)
  if not oldest then
    -- The log has less than the state says, because it has expired a moment earlier or was lost.
    remaining_bytes = 0
    break
  end
  dropped_through = oldest.position
  remaining_bytes = remaining_bytes - size_of(oldest.record)
  table.insert(dropped, { id = oldest.id, key = oldest.key })
end
if #dropped > 0 then
  local behind = redis.call('ZRANGEBYSCORE', holds_key, '-inf', '(' .. text(dropped_through))
  if #behind > 0 then
    return { 'held', text(dropped_through), {}, behind }
  end
end

-- This is the first write, so a full Redis rejects it, and nothing has changed.
if is_new or #added > 0 then
  store()
else
  store_even_if_full()
end

if is_new then
  redis.call('DEL', log_key, index_key)
end
for _, other in ipairs(feeds.expired) do
  redis.call('HDEL', feeds_key, other.name)
end
for _, entry in ipairs(added) do
  local id = entry.position .. '-0'
  redis.call('XADD', log_key, id, 'previous', entry.previous, 'key', entry.key, 'record', entry.record)
  redis.call('HSET', index_key, entry.key, indexed[entry.key])
end
for _, entry in ipairs(dropped) do
  redis.call('XDEL', log_key, entry.id)
  redis.call('HDEL', index_key, entry.key)
end

feed.head = head
feed.bytes = remaining_bytes + added_bytes
store()
return { 'appended', text(head), outcomes, {} }
