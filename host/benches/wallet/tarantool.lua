-- The deposit of guests/wallet, SET and GET as functions of Tarantool. A write is synced on all
-- copies before its reply. The arguments are this server's address, the leader's, and the copies.
local fiber = require('fiber')
local address, leader, copies = arg[1], arg[2], tonumber(arg[3])
local is_leader = address == leader

box.cfg {
  listen = address,
  replication = not is_leader and leader or nil,
  read_only = not is_leader,
  wal_mode = 'fsync',
  memtx_memory = 2 * 1024 ^ 3,
  -- The defaults would throttle 50 pipelines of 16.
  net_msg_max = 4096,
  readahead = 256 * 1024,
  log_level = 3,
}
if is_leader then
  box.schema.user.grant('guest', 'super')
  box.schema.space.create('rows', { is_sync = copies > 1 })
  box.space.rows:create_index('primary', { parts = { 1, 'string' } })
end
local rows = box.space.rows

function SET(key, value)
  rows:replace { key, value }
end

function GET(key)
  return rows:get(key)
end

local function increase(key, amount)
  local old = rows:get(key)
  local new = amount + (old and old[2] or 0)
  rows:replace { key, new }
  return new
end

function DEPOSIT(wallet, amount)
  box.begin()
  local balance = increase(wallet .. 'balance', tonumber(amount))
  local entry = increase(wallet .. 'entries', 1)
  rows:replace { wallet .. entry, entry .. ' DEPOSIT ' .. amount }
  box.commit()
  return balance
end

local function followers()
  local count = 0
  for _, member in pairs(box.info.replication) do
    if member.downstream and member.downstream.status == 'follow' then count = count + 1 end
  end
  return count
end

io.stderr:write('wallet: started\n')
if is_leader then
  while followers() < copies - 1 do fiber.sleep(0.01) end
  box.cfg { replication_synchro_quorum = copies }
  io.stderr:write('wallet: replicated\n')
end
