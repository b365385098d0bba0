-- Has wrk deposit 1 into random wallets. Its arguments are the system and the number of wallets.
-- It prints the successes per second, the p99 latency in milliseconds, and the failures.
local system, wallets
local headers = { ["Content-Type"] = "application/json" }

local function put(key, value)
  return ('{"request_put":{"key":"%s","value":"%s"}}'):format(key, value)
end

function init(args)
  system, wallets = args[1], tonumber(args[2])
end

function request()
  -- Eight such characters are also valid base64, which etcd wants.
  local wallet = ("w%07d"):format(math.random(wallets))
  local path, body = "/v1/services/wallet/commands/deposit", ('{"args":["%s","1"]}'):format(wallet)
  if system == "restate" then
    path, body = ("/Wallet/%s/deposit"):format(wallet), "1"
  elseif system == "etcd" then
    local entry = ("%s%08d"):format(wallet, math.random(99999999))
    local puts = { put(wallet .. "bala", "1000"), put(wallet .. "entr", "1000"), put(entry, "1000DEPOSIT1") }
    path, body = "/v3/kv/txn", ('{"success":[%s]}'):format(table.concat(puts, ","))
  end
  return wrk.format("POST", path, headers, body)
end

function done(summary, latency)
  local errors = summary.errors
  local failures = errors.connect + errors.read + errors.write + errors.status + errors.timeout
  local rate = summary.requests / summary.duration * 1e6
  print(("result %.0f %.1f %d"):format(rate, latency:percentile(99) / 1000, failures))
end
