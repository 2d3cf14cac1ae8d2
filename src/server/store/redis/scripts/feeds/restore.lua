-- Creates a feed from the entries that `stage.lua` has written, and returns a status.

local staged_log_key, staged_index_key = KEYS[6], KEYS[7]
local max_feeds, max_tenant_bytes = tonumber(ARGV[5]), tonumber(ARGV[6])
local count, bytes = tonumber(ARGV[7]), tonumber(ARGV[8])

local function refusal(status)
  redis.call('DEL', staged_log_key, staged_index_key)
  return status
end

if (feed and feed.status == 'live') or redis.call('EXISTS', holds_key) == 1 then
  return refusal('exists')
end

local others = read_feeds().live
if #others >= max_feeds then
  return refusal('too_many')
end
local tenant_bytes = bytes
for _, other in ipairs(others) do
  tenant_bytes = tenant_bytes + other.bytes
end
if count > 0 and tenant_bytes > max_tenant_bytes then
  return refusal('over_quota')
end
if redis.call('XLEN', staged_log_key) ~= count then
  return refusal('incomplete')
end

redis.call('DEL', log_key, index_key)
if count > 0 then
  redis.call('RENAME', staged_log_key, log_key)
  redis.call('RENAME', staged_index_key, index_key)
end
feed = { head = feed and feed.head or now, bytes = bytes, status = 'live' }
store()
return 'restored'
