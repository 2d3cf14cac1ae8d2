-- Replaces a feed with a tombstone. That keeps the head, so a follower that has read everything continues
-- without a gap if the feed is published to again.

local max_tombstones = tonumber(ARGV[5])

if not feed or feed.status == 'deleted' then
  return
end
redis.call('DEL', log_key, index_key)

-- Of the tombstones without a hold, those that expire first make room for this one.
local tombstones = {}
for _, other in ipairs(read_feeds().deleted) do
  if other.expiry ~= NEVER then
    table.insert(tombstones, other)
  end
end
table.sort(tombstones, function(first, second)
  return first.expiry > second.expiry
end)
for at = max_tombstones, #tombstones do
  redis.call('HDEL', feeds_key, tombstones[at].name)
end

feed.bytes = 0
feed.status = 'deleted'
store()
