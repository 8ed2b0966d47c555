-- A script for wrk that repeats one kind of request. Arguments: `skerry` or `etcd`; `put`, `get`, `get@SCN` or `patch`;
-- the number of keys, or 0 for a new key each time; the beginning of all keys. Values have 200 bytes. `get+10` writes in
-- 10 of 100 requests. With `get+10~` some keys are used much more often than others (Zipf, exponent 0.99).
-- An optional fifth argument is the seed for the choice of keys.

local base64 = "ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789+/"

local function encode(text)
  local out = {}
  for at = 1, #text, 3 do
    local a, b, c = text:byte(at, at + 2)
    local bits = a * 65536 + (b or 0) * 256 + (c or 0)
    local function digit(shift)
      local place = math.floor(bits / shift) % 64 + 1
      return base64:sub(place, place)
    end
    out[#out + 1] = digit(262144) .. digit(4096) .. (b and digit(64) or "=") .. (c and digit(1) or "=")
  end
  return table.concat(out)
end

local made = 0
-- The moment of reads, an SCN; empty for the present.
local moment = ""
local next_key

local requests = {
  skerry = {
    put = function(value)
      local body = '{"v":"' .. value:sub(1, 200 - #'{"v":""}') .. '"}'
      local headers = { ["Content-Type"] = "application/json", Authorization = wrk.headers.Authorization }
      return function(key) return wrk.format("PUT", "/v1/collections/load/documents/" .. key, headers, body) end
    end,
    get = function()
      local as_of = moment ~= "" and "?as_of=" .. moment or ""
      return function(key) return wrk.format("GET", "/v1/collections/load/documents/" .. key .. as_of) end
    end,
    patch = function(value)
      local body = '{"v":"' .. value .. '"}'
      local headers = { ["Content-Type"] = "application/merge-patch+json" }
      return function(key) return wrk.format("PATCH", "/v1/collections/load/documents/" .. key, headers, body) end
    end,
  },
  etcd = {
    put = function(value)
      local rest = '","value":"' .. encode(value) .. '"}'
      return function(key) return wrk.format("POST", "/v3/kv/put", nil, '{"key":"' .. encode(key) .. rest) end
    end,
    get = function()
      return function(key) return wrk.format("POST", "/v3/kv/range", nil, '{"key":"' .. encode(key) .. '"}') end
    end,
  },
}

local make

-- Draws numbers from 1 to `keys`, number n with a probability in proportion to 1 / n^0.99.
local function zipf(keys)
  local sums, sum = {}, 0
  for key = 1, keys do
    sum = sum + key ^ -0.99
    sums[key] = sum
  end
  return function()
    local drawn, low, high = math.random() * sum, 1, keys
    while low < high do
      local middle = math.floor((low + high) / 2)
      if sums[middle] < drawn then low = middle + 1 else high = middle end
    end
    return low
  end
end

function init(args)
  local system, operation, keys, prefix = args[1], args[2], tonumber(args[3]), args[4]
  local name, puts, skew = operation:match("^(%a+)%+?(%d*)(~?)")
  moment = operation:match("@(.*)") or ""
  math.randomseed(tonumber(args[5]) or 1)
  local value = string.rep("x", 200)
  local main, put = requests[system][name](value), requests[system].put(value)
  local share = tonumber(puts) or 0
  make = function(key) return (math.random(100) <= share and put or main)(key) end
  local draw = skew == "~" and zipf(keys) or function() return math.random(keys) end
  next_key = function()
    if keys > 0 then
      return prefix .. draw()
    end
    made = made + 1
    return prefix .. made
  end
end

function request()
  return make(next_key())
end

function done(summary, latency)
  local errors = summary.errors
  local failed = errors.connect + errors.read + errors.write + errors.status + errors.timeout
  io.write(string.format(
    '{"requests":%d,"micros":%d,"failed":%d,"p50_micros":%d,"p99_micros":%d}\n',
    summary.requests, summary.duration, failed, latency:percentile(50), latency:percentile(99)
  ))
end
