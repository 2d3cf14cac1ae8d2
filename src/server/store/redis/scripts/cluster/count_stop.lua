-- Counts a stopped session whose stored owner was another node. Each node verifies its sessions when a
-- renewal finds that the count has changed.
--
-- Suppose that a session has moved from node A to node B, and Redis loses that. If A returns first, it finds
-- itself as the owner, and serves its older state. B then notices the loss, and stops the session. Reads come
-- from memory, so without this count, A would serve that state until its next write.

local nodes_key = KEYS[1]

-- The deletion lets a full Redis accept the write.
redis.call('HDEL', nodes_key, '')
return redis.call('HINCRBY', nodes_key, 'stops', 1)
