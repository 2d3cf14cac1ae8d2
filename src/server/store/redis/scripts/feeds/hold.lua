-- Adds or advances holds, which keep the entries that a follower has not read. The arguments are the
-- follower and the position of each.

-- The deletion lets a full Redis accept the writes.
redis.call('ZREM', holds_key, '')

local latest = 0
for at = 5, #ARGV, 2 do
  local follower, position = ARGV[at], ARGV[at + 1]
  -- A hold never moves back, because a request that was repeated can arrive late.
  local current = redis.call('ZSCORE', holds_key, follower)
  if not current or tonumber(current) < tonumber(position) then
    redis.call('ZADD', holds_key, position, follower)
  end
  latest = math.max(latest, tonumber(position))
end

-- Holds are found through the tenant's hash, so a missing feed gets a tombstone there.
if not feed then
  redis.call('DEL', log_key, index_key)
  feed = { head = math.max(now, latest + 1), bytes = 0, status = 'deleted' }
end
store()
