-- Returns the number of parts of a log, and those from index `first` on, up to about `budget` bytes.
-- Returns nil if the session has changed since the caller read its state, because the pages of different
-- logs must not be joined.

local epoch, sequence = tonumber(ARGV[1]), tonumber(ARGV[2])
local first, budget = tonumber(ARGV[3]), tonumber(ARGV[4])

if not (stored and stored.is_complete and stored.epoch == epoch and stored.sequence == sequence) then
  return false
end

return { stored.parts, read_page(log_key, stored.parts, first, budget) }
