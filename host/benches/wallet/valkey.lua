#!lua name=wallet
-- The deposit of guests/wallet as a function of Valkey.
redis.register_function('deposit', function(keys, args)
  local prefix = '{' .. keys[1] .. '}'
  local balance = redis.call('INCRBY', prefix .. 'balance', args[1])
  local entry = redis.call('INCR', prefix .. 'entries')
  redis.call('SET', prefix .. entry, entry .. ' DEPOSIT ' .. args[1])
  return balance
end)

-- The INCR of guests/counter: a get, an addition and a put.
redis.register_function('add', function(keys)
  local count = (redis.call('GET', keys[1]) or 0) + 1
  redis.call('SET', keys[1], count)
  return count
end)
