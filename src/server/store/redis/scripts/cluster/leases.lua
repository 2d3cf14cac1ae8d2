-- Renews, ends or forgets the lease of one node, or only reads. Returns the time in milliseconds, that
-- node's lease as it was before, and all fields.

-- `key` is the public key of the node's process, and `details` is the lease in JSON.
local action, address, key, duration_ms, details = unpack(ARGV)

local before = redis.call('HGET', nodes_key, address or '') or ''
local stored_expiry_ms, stored_key, stored_details = parse_lease(before)

local function store(expiry_ms, lease_details)
  set_field(address, string.format('%.0f %s %s', expiry_ms, key, lease_details))
end

if action == 'renew' then
  local formats = cjson.decode(details).formats
  -- A node that is refused learns that from the required format among the fields.
  if formats.newest >= required_format then
    store(now_ms + duration_ms, details)
  end
  -- A node uses the features of its oldest format without asking.
  if formats.oldest > required_format then
    set_field('format', formats.oldest)
  end
elseif action == 'end' and stored_key == key then
  -- A node ends the lease of a peer whose port refuses connections. That peer may have restarted meanwhile,
  -- and its new lease has another key. An ended lease stays, so that the peer's sessions are found.
  store(0, stored_details)
elseif action == 'forget' and tonumber(stored_expiry_ms or 0) <= now_ms then
  -- The caller has found no session left. The node may have renewed its lease since.
  redis.call('HDEL', nodes_key, address)
end
return { now_ms, before, redis.call('HGETALL', nodes_key) }
