-- Returns the store's format, after marking a new store with the caller's.
--
-- An upgrade takes two calls. The first reads the earlier format, and the caller checks that no node still
-- uses it. The second names it as `replaced`, so that it cannot overwrite the mark of a still later version.

local format_key = KEYS[1]
-- `replaced` is empty in the first call.
local current, replaced = ARGV[1], ARGV[2]

local found = redis.call('GET', format_key)
if found and found ~= replaced then
  return found
end

-- The deletion lets a full Redis accept the write.
redis.call('DEL', format_key)
redis.call('SET', format_key, current)
return current
