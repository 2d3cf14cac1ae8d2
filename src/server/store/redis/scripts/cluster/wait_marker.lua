-- A write without lasting effect, which gives `WAIT` something to wait for.
--
-- `WAIT` covers only the earlier writes of its own connection. A command that is repeated on a new
-- connection finds its change made, and writes nothing. `WAIT` would then succeed at once, although the
-- replicas may lack that change. They receive all writes in order, so one that has this key has the change.

local marker_key = KEYS[1]

-- The deletion lets a full Redis accept the write.
redis.call('DEL', marker_key)
redis.call('SET', marker_key, '', 'PX', 1000)
