-- Adds a part of a large write to its staging list, where no reader sees it. `commit.lua` moves the list
-- to the log. The list expires if its writer fails first.

local staging_key = KEYS[1]
local index, part = tonumber(ARGV[1]), ARGV[2]

-- The list is longer if this command is repeated, and shorter if a failover has lost earlier parts.
if redis.call('LLEN', staging_key) == index then
  redis.call('RPUSH', staging_key, part)
end
redis.call('PEXPIRE', staging_key, 60000)
