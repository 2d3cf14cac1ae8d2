-- Writes records, if they follow the stored epoch and sequence number. A checkpoint replaces the log, and
-- updates are appended to it.

local staging_key = KEYS[3]
local owner, epoch, sequence, version = ARGV[1], tonumber(ARGV[2]), tonumber(ARGV[3]), ARGV[4]
local is_checkpoint = ARGV[5] == 'checkpoint'
-- The writer's last durable write, or nil if the session is new.
local acknowledged = tonumber(ARGV[6])
local staged_parts, last_part = tonumber(ARGV[7]), ARGV[8]
local bytes = ARGV[9]
-- The further keys are the set of the session's segments, the new one if `adds_segment`, and those to drop.
local segments_key, adds_segment = KEYS[4], ARGV[10] == '1'
-- The process that has produced `version`, or nil if the session has had no update.
local author = ARGV[11]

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

local function segment_name(key)
  return key:match('[^:]+$')
end

if is_checkpoint then
  -- An earlier attempt may have added the segment since the writer has listed them.
  if adds_segment and stored and redis.call('SADD', segments_key, segment_name(KEYS[5])) == 1 then
    redis.call('RENAME', log_key, KEYS[5])
  end
  for index = adds_segment and 6 or 5, #KEYS do
    redis.call('SREM', segments_key, segment_name(KEYS[index]))
    redis.call('UNLINK', KEYS[index])
  end

  redis.call('RENAME', staging_key, log_key)
  redis.call('HSET', state_key, 'bytes', bytes)
  -- The staging list has an expiry, and so have the sessions of format 16.
  redis.call('PERSIST', log_key)
  redis.call('PERSIST', state_key)
else
  while redis.call('LMOVE', staging_key, log_key, 'LEFT', 'RIGHT') do
  end
  redis.call('HINCRBY', state_key, 'bytes', bytes)
end

redis.call('HSET', state_key, 'epoch', epoch, 'owner', owner, 'sequence', sequence, 'version', version,
  'parts', redis.call('LLEN', log_key))
if author then
  redis.call('HSET', state_key, 'author', author)
end
return APPLIED
