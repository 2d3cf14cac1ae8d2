-- Follows `tenant.lua` in every script for one feed. The script's own arguments begin at `ARGV[5]`.

local log_key, index_key, holds_key, tenant_key = KEYS[2], KEYS[3], KEYS[4], KEYS[5]
local tenant, name, time_to_live_ms, entry_overhead = ARGV[1], ARGV[2], ARGV[3], tonumber(ARGV[4])

local feed = parse_feed(name, redis.call('HGET', feeds_key, name))

-- Returns the first entry after `position`, or nil.
local function entry_after(position)
  local found = redis.call('XRANGE', log_key, text(position + 1), '+', 'COUNT', 1)[1]
  if not found then
    return nil
  end
  local id, fields = unpack(found)
  -- The names of the fields alternate with their values.
  local _, previous, _, key, _, record = unpack(fields)
  return { id = id, position = tonumber(id:match('^%d+')), previous = previous, key = key, record = record }
end

-- Returns what a record counts toward the limits.
local function size_of(record)
  return #record + entry_overhead
end

local function is_any_feed_held()
  for _, state in ipairs(redis.call('HVALS', feeds_key)) do
    local other = parse_feed('', state)
    if other and other.expiry == NEVER then
      return true
    end
  end
  return false
end

-- Writes the state of `feed` and restarts its time to live, or removes that if the feed has a hold.
local function store()
  local is_held = redis.call('EXISTS', holds_key) == 1
  local expiry = is_held and NEVER or now + time_to_live_ms * 1e3
  local state = { text(feed.head), text(expiry), text(feed.bytes), feed.status }
  redis.call('HSET', feeds_key, name, table.concat(state, ' '))
  redis.call('SETNX', tenant_key, tenant)

  if is_held then
    redis.call('PERSIST', feeds_key)
    redis.call('PERSIST', log_key)
    redis.call('PERSIST', index_key)
    return
  end
  redis.call('PEXPIRE', log_key, time_to_live_ms)
  redis.call('PEXPIRE', index_key, time_to_live_ms)

  -- The tenant's hash must last as long as any of its feeds, so its expiry is only ever postponed. It has
  -- none if it is new, or if a feed has had a hold, which another feed may still have.
  local remaining_ms = redis.call('PTTL', feeds_key)
  local has_expiry = remaining_ms >= 0
  if remaining_ms < tonumber(time_to_live_ms) and (has_expiry or not is_any_feed_held()) then
    redis.call('PEXPIRE', feeds_key, time_to_live_ms)
  end
end

-- A full Redis rejects a script's first write if that can take memory, but no later one. Only new entries
-- and new feeds may fail then, so every other change begins with a deletion.
local function store_even_if_full()
  redis.call('HDEL', feeds_key, name)
  store()
end
