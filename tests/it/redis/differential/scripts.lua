-- One script on each line. Each runs with the key `k` and the arguments `10` and `two`.
return {KEYS[1], ARGV[1], ARGV[2], #KEYS, #ARGV}
return {1, 2.9, -2.9, 'a', true, false, {}, {{1}}, nil, 2}
return {ok = 'fine'}
return {err = 'MINE went wrong'}
return {{err = 'MINE inner'}, {ok = 'inner'}}
return redis.error_reply('short')
return redis.error_reply('MINE long')
return redis.status_reply('DONE')
return {double = 1.5}
return {map = {a = 1}}
return {set = {a = true}}
return {big_number = '12345678901234567890123'}
return {verbatim_string = {format = 'txt', string = 'hello'}}
redis.setresp(3) return {true, false, redis.call('GET', 'missing') == nil}
redis.setresp(3) redis.call('HSET', KEYS[1], 'a', 1) return redis.call('HGETALL', KEYS[1])
redis.setresp(3) redis.call('ZADD', KEYS[1], 1.5, 'a') return redis.call('ZRANGE', KEYS[1], 0, -1, 'WITHSCORES')
redis.call('SET', KEYS[1], 0.1) return redis.call('GET', KEYS[1])
redis.call('RPUSH', KEYS[1], 1e15, 2^53, 1e17, -0.5, 1e-7) return redis.call('LRANGE', KEYS[1], 0, -1)
redis.call('SET', KEYS[1], 'kept') error('boom')
redis.call('SET', KEYS[1], 'kept') return redis.call('LPUSH', KEYS[1], 'a')
redis.call('SET', KEYS[1], 'a') return {pcall(redis.call, 'INCR', KEYS[1])}
redis.call('SET', KEYS[1], 'a') return redis.pcall('INCR', KEYS[1]).err
error({err = 'MINE thrown'})
error('no place', 0)
local t = nil return t.x
return 1 + {}
return redis.call()
return redis.call('NOSUCH')
return redis.call('GET')
return redis.call('GET', {})
return redis.call('EVAL', 'return 1', 0)
return redis.call('MULTI')
return {redis.call('PING'), redis.call('ECHO', 'a'), #redis.call('TIME'), redis.call('PUBLISH', 'c', 'm')}
redis.call('SELECT', 3) redis.call('SET', KEYS[1], 'there') return redis.call('DBSIZE')
redis.call('MSET', 'a', 1, 'b', 2) return {redis.call('KEYS', 'a'), redis.call('SCAN', 0, 'MATCH', 'b'), redis.call('FLUSHDB')}
return redis.sha1hex('abc')
return redis.replicate_commands()
leak = 1
return missing
redis.call = nil
string.len = nil
return (pcall(rawset, _G, 'leak', 1))
return (pcall(rawset, redis, 'call', 1))
return (pcall(setmetatable, _G, {}))
return (pcall(function() getmetatable('').__index = nil end))
return os
return loadfile
return loadstring('return 0x10')()
return 1 +
return {0x1000, 0XfF, 0x100000000, '0x10', tonumber('0x10'), tonumber('1e2'), tonumber(' 5 '), tonumber('z', 36)}
return {tostring(1e15), tostring(1e100), tostring(0.1), tostring(-0.0), tostring(2^53), 10 / 4 .. '', ARGV[1] + 1}
return string.format('%d %5.2f %s %q %x %g %.0f %05d', 3, 1.239, true and 'a', 'a"b', 255, 1e20, 2^60, 42)
return {('a,b'):find(','), ('abc'):gsub('%w', '%0%0'), ('x=1'):match('(%w)=(%d)'), ('ab'):rep(2):upper()}
local t = {'b', 'a', 'C'} table.sort(t) table.insert(t, 1, 'z') return {table.concat(t, '-'), table.remove(t), table.getn(t)}
return {math.floor(-1.5), math.max(1, '3'), math.fmod(7, 3), -7 % 3, tostring(math.huge), math.pow(2, 10)}
local t = {} for i = 1, 9000 do t[i] = i end return {select('#', unpack(t, 1, 7000)), (pcall(unpack, t))}
local t = {} for i = 1, 50 do t[1700000000000 + i] = i end return t[1700000000007]
local next = coroutine.wrap(function() coroutine.yield(1) return 2 end) return {next(), next()}
local function deep(n) if n == 0 then return 0 end return 1 + deep(n - 1) end return deep(5000)
local function forever() return 1 + forever() end return (pcall(forever))
return {xpcall(function() error('a', 0) end, function(e) return e .. 'b' end)}
return cjson.encode({1, 'a/"\n\1\255', {}, {a = {true, cjson.null}}, 1.5, 1e100, 12345678901234567})
return cjson.encode({name = 'a', id = 2, data = 'x', opts = 4}) .. cjson.encode({[7.5] = 1})
return cjson.encode({[1] = 1, [3] = 3})
return cjson.encode({[100] = 1})
return cjson.encode(0 / 0)
return cjson.encode(type)
local v = cjson.decode(' {"a": [1, -2.5e1, "\\u00e9\\ud83d\\ude00\\n", null, true], "b": {}} ') return {v.a[1], v.a[2], v.a[3], v.a[4] == cjson.null, #v.a, type(v.b)}
return cjson.decode('nope')
return cjson.decode('')
return {(pcall(cjson.decode, '[1,]')), (pcall(cjson.decode, '{"a" 1}')), (pcall(cjson.decode, '1 2')), 1}
return cmsgpack.pack(1, -1, 200, -200, 70000, 2^40, -2^40, 1.5, 0.1, 1 / 0, 'a', ('x'):rep(40), true, {}, {1, {a = 2}})
return {cmsgpack.unpack(cmsgpack.pack(1, 'a', {1, 2, {3}}, -70000, 2^40))}
return cmsgpack.unpack(cmsgpack.pack({a = {b = 'c'}})).a.b
return {cmsgpack.unpack_one(cmsgpack.pack(7, 8), 0)}
return {cmsgpack.unpack_limit(cmsgpack.pack(7, 8, 9), 2, 1)}
local t = {} t[1] = t return cmsgpack.pack(t)
return cmsgpack.unpack('\146\1')
return struct.pack('>bHi3l<hIfdsc2c0', -1, 513, -2, 2^40, -3, 7, 1.5, 0.1, 'ab', 'xyz', 'rest')
return {struct.unpack('>hBc0sx<I2', '\255\254\2abcd\0\0\1\2')}
return {struct.size('!4bih'), struct.size('bl'), #struct.pack('!bd', 1, 2)}
return (pcall(struct.unpack, 'i', 'ab'))
return {bit.band(255, 15, 7), bit.bor(1, 2^31), bit.bxor(5, 3), bit.bnot(0), bit.lshift(1, 33), bit.rshift(-1, 28), bit.arshift(-256, 4)}
return {bit.rol(0x12345678, 8), bit.ror(1, 1), bit.bswap(0x12345678), bit.tobit(2^32 + 5), bit.tohex(255), bit.tohex(-1, -4)}
