-- Returns the marker of a primary, which is the time at which a node first asked for it.
--
-- The marker is persisted and replicated like any other key, so it survives a restart and a failover. A
-- node that finds another one than before knows that the primary has lost all of its data.

local marker_key = KEYS[1]

local marker = redis.call('GET', marker_key)
if not marker then
  local seconds, microseconds = unpack(redis.call('TIME'))
  marker = seconds .. '.' .. microseconds
  -- The deletion lets a full Redis accept the write.
  redis.call('DEL', marker_key)
  redis.call('SET', marker_key, marker)
end
return marker
