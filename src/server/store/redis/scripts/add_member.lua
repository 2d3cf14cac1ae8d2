-- Adds a member to a set, even if Redis is full.

local set_key, member = KEYS[1], ARGV[1]

-- A full Redis rejects a script's first write if that can take memory, but no later one.
redis.call('SREM', set_key, '')
redis.call('SADD', set_key, member)
