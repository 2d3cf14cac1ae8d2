-- Stores a secret for signed links, unless an older one is stored. Returns the older of the two, after the
-- time of its creation.
--
-- Each node offers its secret with every renewal. After Redis has lost the secret, a node that starts can
-- store a new one before the running nodes have offered theirs. The older one must then prevail, because
-- the links that clients hold are signed with it.

local secret_key = KEYS[1]
-- `created` is in microseconds, or 0 for a new secret.
local created, secret = ARGV[1], ARGV[2]

if created == '0' then
  local seconds, microseconds = unpack(redis.call('TIME'))
  created = string.format('%.0f', seconds * 1e6 + microseconds)
end

local stored_created, stored_secret = unpack(redis.call('HMGET', secret_key, 'created', 'secret'))
if stored_created and tonumber(stored_created) <= tonumber(created) then
  return { stored_created, stored_secret }
end

-- The deletion lets a full Redis accept the write.
redis.call('DEL', secret_key)
redis.call('HSET', secret_key, 'created', created, 'secret', secret)
return { created, secret }
