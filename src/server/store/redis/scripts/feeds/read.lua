-- Returns the head, and the entries after a position, up to about `budget` bytes. Each entry is the position
-- of its predecessor, its own, and its record.

local after, budget = tonumber(ARGV[5]), tonumber(ARGV[6])

-- The reader has seen a position that the feed lacks, because it has expired or Redis has lost entries. New
-- entries must come after that position, or the reader would skip them. The moved head shows it a gap.
if not feed or feed.head < after then
  if not feed then
    redis.call('DEL', log_key, index_key)
    feed = { bytes = 0, status = 'live' }
  end
  feed.head = math.max(now, after + 1)
  store_even_if_full()
end

local page = {}
while budget > 0 and after < feed.head do
  local entry = entry_after(after)
  if not entry then
    break
  end
  after = entry.position
  budget = budget - size_of(entry.record)
  table.insert(page, { entry.previous, text(entry.position), entry.record })
end
return { text(feed.head), page }
