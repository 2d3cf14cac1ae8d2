-- Returns the number of parts of a log, and those from index `first` on, up to about `budget` bytes.
-- Returns nil if the session has changed since the caller read its state, because the pages of different
-- logs must not be joined.

local epoch, sequence = tonumber(ARGV[1]), tonumber(ARGV[2])
local first, budget = tonumber(ARGV[3]), tonumber(ARGV[4])

if not (stored and stored.is_complete and stored.epoch == epoch and stored.sequence == sequence) then
  return false
end

-- A part is a few bytes or half a megabyte. Small ones come in runs, and are read 64 at a time.
local page = {}
local count = 1
while budget > 0 and first + #page < stored.parts do
  local from = first + #page
  for _, part in ipairs(redis.call('LRANGE', log_key, from, from + count - 1)) do
    if budget <= 0 then
      break
    end
    page[#page + 1] = part
    budget = budget - #part
    count = #part > 8192 and 1 or 64
  end
end
return { stored.parts, page }
