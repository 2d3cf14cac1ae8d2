-- Stops a session whose owner has found that Redis lacks durable versions of it. Otherwise the next request
-- would restore the older state, and serve it as if it were current. The records stay, for `weir backup
-- --salvage`, until a client deletes the session.
--
-- The stored owner can be another node: Redis may have lost the caller's takeover too. But a later epoch
-- than the caller's is left alone. Its owner has been acknowledging updates while the caller was cut off,
-- and the operator must choose between the two.

local epoch = tonumber(ARGV[1])

if stored and not stored.is_deleted and stored.epoch <= epoch then
  allow_writes_when_full()
  redis.call('HSET', state_key, 'owner', '', 'behind', 1)
end
return APPLIED
