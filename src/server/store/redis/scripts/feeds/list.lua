-- Returns the name, head and size of each live feed.

local summaries = {}
for _, feed in ipairs(read_feeds().live) do
  table.insert(summaries, { feed.name, text(feed.head), text(feed.bytes) })
end
return summaries
