-- Replaces a session with a marker that expires. A session that Redis lacks gets the marker too, which
-- fences a first checkpoint that is still on its way.

-- Who may be the stored owner: one process, or any process at an address. The second is for a session that
-- an earlier run of the caller has left. Both are empty to mark only a missing session.
local owner, address, time_to_live = ARGV[1], ARGV[2], ARGV[3]

if stored and stored.is_deleted then
  return APPLIED
end
if stored then
  local is_permitted = stored.owner ~= '' and (stored.owner == owner or stored.owner:match('^%S+') == address)
  if not is_permitted then
    return current_state()
  end
end

-- The further keys are the set of the session's segments, and those segments.
if stored and redis.call('SCARD', KEYS[3]) ~= #KEYS - 3 then
  return redis.error_reply('ERR the history of the session has changed during its deletion')
end

for _, key in ipairs(KEYS) do
  redis.call('UNLINK', key)
end
redis.call('HSET', state_key, 'epoch', 0, 'owner', 'deleted', 'sequence', 0)
fence_earlier_writers()
if not stored then
  -- If the session has an owner whose writes were acknowledged, that must still find out that they are lost.
  redis.call('HSET', state_key, 'was_missing', 1)
end
redis.call('PEXPIRE', state_key, time_to_live)
return APPLIED
