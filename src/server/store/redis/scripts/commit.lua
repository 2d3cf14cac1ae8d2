-- Writes records, if they follow the stored epoch and sequence number. A checkpoint replaces the log, and
-- updates are appended to it.

local staging_key = KEYS[3]
local owner, epoch, sequence, version = ARGV[1], tonumber(ARGV[2]), tonumber(ARGV[3]), ARGV[4]
local is_checkpoint = ARGV[5] == 'checkpoint'
-- The writer's last durable write, or nil if the session is new.
local acknowledged = tonumber(ARGV[6])
local staged_parts, last_part = tonumber(ARGV[7]), ARGV[8]
-- The process that has produced `version`, or nil if the session has had no update.
local author = ARGV[9]

local is_own = stored and stored.owner == owner and stored.epoch == epoch
if is_own and stored.sequence >= sequence then
  return APPLIED
end

local function follows_stored_state()
  -- Only a new session may be missing. An owner must not write one again that Redis has lost: another node
  -- may have reported it as unknown meanwhile, and given its name away.
  if not stored then
    return is_checkpoint and not acknowledged
  end
  if not (is_own and stored.is_complete) then
    return false
  end
  -- After a timeout, the owner does not know whether its write has arrived, so it sends a checkpoint, which
  -- is right in both cases. But Redis must have every write that it has acknowledged.
  if is_checkpoint then
    return stored.sequence >= (acknowledged or 0)
  end
  return stored.sequence == sequence - 1
end

if not follows_stored_state() or redis.call('LLEN', staging_key) ~= staged_parts then
  return current_state()
end

-- This is the first write, so a full Redis rejects it, and nothing has changed.
local pushed = redis.pcall('RPUSH', staging_key, last_part)
if type(pushed) == 'table' then
  redis.call('UNLINK', staging_key)
  return pushed
end

if is_checkpoint then
  redis.call('RENAME', staging_key, log_key)
  -- The staging list has an expiry, and so have the sessions of format 16.
  redis.call('PERSIST', log_key)
  redis.call('PERSIST', state_key)
else
  while redis.call('LMOVE', staging_key, log_key, 'LEFT', 'RIGHT') do
  end
end

redis.call('HSET', state_key, 'epoch', epoch, 'owner', owner, 'sequence', sequence, 'version', version,
  'parts', redis.call('LLEN', log_key))
if author then
  redis.call('HSET', state_key, 'author', author)
end
return APPLIED
