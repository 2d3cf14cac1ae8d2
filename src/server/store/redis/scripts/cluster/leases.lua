-- Renews, ends or forgets the lease of one node, or only reads. Returns the time in milliseconds, that
-- node's lease as it was before, and all leases. Only the clock of Redis decides whether one has expired.

local nodes_key = KEYS[1]
-- `key` is the public key of the node's process, and `details` is the lease in JSON.
local action, address, key, duration_ms, details = unpack(ARGV)

local seconds, microseconds = unpack(redis.call('TIME'))
local now_ms = seconds * 1000 + math.floor(microseconds / 1000)

local before = redis.call('HGET', nodes_key, address or '') or ''
local stored_expiry_ms, stored_key, stored_details = before:match('^(%d+) (%x+) (.*)')

local function store(expiry_ms, lease_details)
  -- A full Redis rejects a script's first write if that can take memory, but no later one. Leases must
  -- work then, because a node without one could not delete sessions to make room.
  redis.call('HDEL', nodes_key, address)
  redis.call('HSET', nodes_key, address, string.format('%.0f %s %s', expiry_ms, key, lease_details))
end

if action == 'renew' then
  store(now_ms + duration_ms, details)
elseif action == 'end' and stored_key == key then
  -- A node ends the lease of a peer whose port refuses connections. That peer may have restarted meanwhile,
  -- and its new lease has another key. An ended lease stays, so that the peer's sessions are found.
  store(0, stored_details)
elseif action == 'forget' and tonumber(stored_expiry_ms or 0) <= now_ms then
  -- The caller has found no session left. The node may have renewed its lease since.
  redis.call('HDEL', nodes_key, address)
end
return { now_ms, before, redis.call('HGETALL', nodes_key) }
