-- Starts the next epoch with another owner, or with none to release the session. The state must still be
-- the one that the caller has read. So only one of several nodes takes a session over, and `handovers`,
-- which the caller has derived from that state, names the former owner's last version.

local owner, handovers = ARGV[1], ARGV[2]
local expected = {
  owner = ARGV[3],
  epoch = tonumber(ARGV[4]),
  sequence = tonumber(ARGV[5]),
  confirmations = tonumber(ARGV[6]),
}
local epoch = expected.epoch + 1

if not stored then
  return current_state()
end
if stored.epoch == epoch and stored.owner == owner then
  return APPLIED
end
for field, value in pairs(expected) do
  if stored[field] ~= value then
    return current_state()
  end
end

allow_writes_when_full()
redis.call('HSET', state_key, 'epoch', epoch, 'owner', owner, 'sequence', 0, 'handovers', handovers)
fence_earlier_writers()
return APPLIED
