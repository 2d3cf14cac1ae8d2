-- Raises the required format, unless a node with a valid lease lacks it. Returns the required format.

local format = tonumber(ARGV[1])
if format <= required_format then
  return required_format
end

for _, text in ipairs(redis.call('HVALS', nodes_key)) do
  local expiry_ms, _, details = parse_lease(text)
  if expiry_ms and tonumber(expiry_ms) > now_ms then
    local formats = cjson.decode(details).formats
    if not formats or formats.newest < format then
      return required_format
    end
  end
end

set_field('format', format)
return format
