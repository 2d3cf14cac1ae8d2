-- Returns the next cursor, and a page of the keys that match a pattern.
--
-- `SCAN` has no key, so a client of Redis Cluster cannot direct it. The caller therefore passes a key on
-- the primary that it wants to scan, which this script does not use.

local cursor, pattern = ARGV[1], ARGV[2]

return redis.call('SCAN', cursor, 'MATCH', pattern, 'COUNT', 1000)
