-- The start of every script for one session. `records.rs` describes the keys and their fields.
--
-- The client sends a command again if its connection breaks, and the first one may still arrive later. So
-- every script must do nothing when it is repeated, however late.

local state_key, log_key = KEYS[1], KEYS[2]

-- Returns the fields that the scripts compare, or nil if the session is missing.
local function read_state()
  local epoch, owner, sequence, parts, confirmations =
    unpack(redis.call('HMGET', state_key, 'epoch', 'owner', 'sequence', 'parts', 'confirmations'))
  if not epoch then
    return nil
  end
  return {
    epoch = tonumber(epoch),
    owner = owner,
    -- Format 16 also has -1.
    sequence = math.max(tonumber(sequence), 0),
    parts = tonumber(parts),
    confirmations = tonumber(confirmations) or 0,
    -- Format 16 has the marker `ended` too.
    is_deleted = owner == 'deleted' or owner == 'ended',
    is_complete = redis.call('LLEN', log_key) == tonumber(parts),
  }
end

-- The reply of a script that has made its change.
local APPLIED = false

-- The reply of one that has not: all fields, which are none for a missing session, and the log's length.
local function current_state()
  return { redis.call('HGETALL', state_key), redis.call('LLEN', log_key) }
end

-- A full Redis rejects a script's first write if that can take memory, but no later one. Takeovers and
-- deletions must work then, because they are how a full Redis is emptied.
local function allow_writes_when_full()
  redis.call('HDEL', state_key, '')
end

local stored = read_state()
