-- Follows `session.lua` in the scripts that take a session from its owner.
--
-- A node of format 12 or 16 can be paused while its lease expires and the store is upgraded. It ignores
-- epochs when it resumes. It compares the field `token` or `history` instead, which this version does not
-- advance, so it would take the session for its own, and overwrite it with its older state.

local has_earlier_writer = redis.call('HEXISTS', state_key, 'token') + redis.call('HEXISTS', state_key, 'history') > 0

-- Format 12 yields to a token above all that it issues. Format 16 yields to a history whose first term it
-- does not know, and cannot acquire a session whose history it cannot parse.
local function fence_earlier_writers()
  if has_earlier_writer then
    redis.call('HSET', state_key, 'token', '9007199254740992', 'history', '0000000000000000:99999999999999:0 upgraded')
  end
end

