-- Adds entries to the temporary log and index of a feed that is being restored. One script for a whole feed
-- would block Redis for so long that the leases of nodes could expire.

local log_key, index_key = KEYS[1], KEYS[2]
local time_to_live_ms, position = ARGV[1], tonumber(ARGV[2])

-- The command was repeated, or the earlier entries are gone, which `restore.lua` detects.
if redis.call('XLEN', log_key) ~= position then
  return
end

-- The remaining arguments are the idempotency key, digest and record of each entry.
for at = 3, #ARGV, 3 do
  local key, digest, record = ARGV[at], ARGV[at + 1], ARGV[at + 2]
  local previous = position
  position = position + 1
  redis.call('XADD', log_key, position .. '-0', 'previous', previous, 'key', key, 'record', record)
  redis.call('HSET', index_key, key, digest .. position)
end
redis.call('PEXPIRE', log_key, time_to_live_ms)
redis.call('PEXPIRE', index_key, time_to_live_ms)
