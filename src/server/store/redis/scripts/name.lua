-- Reads, binds, renews or releases one name, like `NameTable::apply`. Returns the binding afterward and
-- whether it is persistent, or nil.

local persistent_key, expiring_key = KEYS[1], KEYS[2]
-- `time_to_live` is empty for a persistent session.
local name, action, session, digest, time_to_live = unpack(ARGV)

local function read()
  local binding = redis.call('HGET', persistent_key, name)
  if binding then
    return binding, 1
  end
  return redis.call('GET', expiring_key), 0
end

local function free()
  redis.call('HDEL', persistent_key, name)
  redis.call('DEL', expiring_key)
end

local function bind()
  -- A session of format 16 can have become persistent. The deletion also lets a full Redis accept the write.
  free()
  local binding = session .. ' ' .. digest
  if time_to_live == '' then
    redis.call('HSET', persistent_key, name, binding)
  else
    redis.call('SET', expiring_key, binding, 'PX', time_to_live)
  end
end

local before = read()
local is_own = before and before:match('^%S+') == session
if action == 'bind' and (is_own or not before) then
  bind()
elseif action == 'renew' and is_own then
  bind()
elseif action == 'release' and is_own then
  free()
end

local binding, is_persistent = read()
return binding and { binding, is_persistent }
