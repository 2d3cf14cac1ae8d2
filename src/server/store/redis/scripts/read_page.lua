-- Returns the length of a log or a segment, and one page of its parts. Unlike `read_log.lua`, this works
-- while the owner appends to it.

local key, first, budget = KEYS[1], tonumber(ARGV[1]), tonumber(ARGV[2])

local length = redis.call('LLEN', key)
return { length, read_page(key, length, first, budget) }
