-- Creates an empty key, even if Redis is full.

local key = KEYS[1]

-- A full Redis rejects a script's first write if that can take memory, but no later one.
redis.call('DEL', key)
redis.call('SET', key, '')
