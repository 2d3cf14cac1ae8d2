-- Removes the holds of the given followers. The feed's time to live starts when it has none left.

for at = 5, #ARGV do
  redis.call('ZREM', holds_key, ARGV[at])
end
if feed then
  store_even_if_full()
end
