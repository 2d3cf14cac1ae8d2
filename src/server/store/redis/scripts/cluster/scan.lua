-- Returns the next cursor, and the IDs of a page of sessions.
--
-- `SCAN` has no key, so a client of Redis Cluster cannot direct it. The caller therefore passes a key on
-- the primary that it wants to scan, which this script does not use.

local cursor = ARGV[1]

local next_cursor, keys = unpack(redis.call('SCAN', cursor, 'MATCH', 'weir:session:{*}', 'COUNT', 1000))
local sessions = {}
for _, key in ipairs(keys) do
  table.insert(sessions, key:match('{(.*)}'))
end
return { next_cursor, sessions }
