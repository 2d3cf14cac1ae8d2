-- What the scripts of the leases share. Only the clock of Redis decides whether a lease has expired.

local nodes_key = KEYS[1]

local seconds, microseconds = unpack(redis.call('TIME'))
local now_ms = seconds * 1000 + math.floor(microseconds / 1000)

-- The format that a node must support to get a lease. `policy/formats.rs` has the rules.
local required_format = tonumber(redis.call('HGET', nodes_key, 'format') or 0)

-- Returns the expiry of a lease, the public key of its process, and its details in JSON. Returns nil for any
-- other field.
local function parse_lease(text)
  return text:match('^(%d+) (%x+) (.*)')
end

local function set_field(field, value)
  -- A full Redis rejects a script's first write if that can take memory, but no later one. Leases must
  -- work then, because a node without one could not delete sessions to make room.
  redis.call('HDEL', nodes_key, field)
  redis.call('HSET', nodes_key, field, value)
end

