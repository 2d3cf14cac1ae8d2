-- Returns the parts of the list `key` from index `first` on, up to about `budget` bytes. The list has
-- `length` parts. A part is a few bytes or half a megabyte. Small ones come in runs, and are read 64 at a time.
local function read_page(key, length, first, budget)
  local page = {}
  local count = 1
  while budget > 0 and first + #page < length do
    local from = first + #page
    for _, part in ipairs(redis.call('LRANGE', key, from, from + count - 1)) do
      if budget <= 0 then
        break
      end
      page[#page + 1] = part
      budget = budget - #part
      count = #part > 8192 and 1 or 64
    end
  end
  return page
end
