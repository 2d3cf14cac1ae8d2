-- The start of every script for feeds. `feeds.rs` describes the keys.
--
-- Positions and expiries are in microseconds on the clock of Redis. A feed that is created again after it
-- has expired or was lost therefore continues beyond its earlier positions, and its followers see a gap.

local feeds_key = KEYS[1]

local seconds, microseconds = unpack(redis.call('TIME'))
local now = seconds * 1e6 + microseconds

-- The expiry of a feed that has a hold. A Lua number represents it exactly.
local NEVER = 9e15

-- Lua would write a large number with an exponent, and round it to 14 digits.
local function text(number)
  return string.format('%.0f', number)
end

-- Parses a field of the tenant's hash. Returns nil for a missing or expired feed: the fields of a hash do
-- not expire by themselves.
local function parse_feed(name, state)
  local head, expiry, bytes, status = string.match(state or '', '(%d+) (%d+) (%d+) (%a+)')
  if not head or tonumber(expiry) <= now then
    return nil
  end
  return { name = name, head = tonumber(head), expiry = tonumber(expiry), bytes = tonumber(bytes), status = status }
end

-- Returns the tenant's feeds by status.
local function read_feeds()
  local fields = redis.call('HGETALL', feeds_key)
  local feeds = { live = {}, deleted = {}, expired = {} }
  for at = 1, #fields, 2 do
    local name, state = fields[at], fields[at + 1]
    local feed = parse_feed(name, state) or { name = name, status = 'expired' }
    table.insert(feeds[feed.status], feed)
  end
  return feeds
end
