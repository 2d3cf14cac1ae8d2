-- Reads the state of a session for its owner, and makes any takeover that is under way fail.
--
-- A lease and a session can be on different primaries, so a takeover reads the lease first, and starts the
-- next epoch in a second step. In between, the owner can renew its lease, find that it still has the
-- session, and serve reads again. If the takeover then succeeded, those reads would be stale. The count of
-- confirmations prevents that: `start_epoch.lua` finds it changed, and the other node reads the lease again.

local owner = ARGV[1]

if stored and stored.owner == owner then
  allow_writes_when_full()
  redis.call('HINCRBY', state_key, 'confirmations', 1)
end
return current_state()
