-- pgbench's TPC-B-like transaction over Hrana, for wrk. The arguments are "interactive" or "batch", the scale, and the seconds.
-- wrk has one Lua state for each thread, so each connection needs a thread of its own.
local ffi = require("ffi")
ffi.cdef("int clock_gettime(int clock, long *time);")

local threads, clock = {}, ffi.new("long[2]")
local is_batch, scale, deadline, requests, at, baton

local function now()
  ffi.C.clock_gettime(1, clock)
  return tonumber(clock[0]) + tonumber(clock[1]) / 1e9
end

local function statement(sql, ...)
  local args = {...}
  for i, value in ipairs(args) do args[i] = '{"type":"integer","value":"' .. value .. '"}' end
  return '"stmt":{"sql":"' .. sql .. '","args":[' .. table.concat(args, ",") .. ']}'
end

local function start_transaction()
  local aid, tid, bid = math.random(100000 * scale), math.random(10 * scale), math.random(scale)
  local delta = math.random(-5000, 5000)
  local steps = {
    statement("BEGIN IMMEDIATE"),
    statement("UPDATE accounts SET abalance = abalance + ? WHERE aid = ?", delta, aid),
    statement("SELECT abalance FROM accounts WHERE aid = ?", aid),
    statement("UPDATE tellers SET tbalance = tbalance + ? WHERE tid = ?", delta, tid),
    statement("UPDATE branches SET bbalance = bbalance + ? WHERE bid = ?", delta, bid),
    statement("INSERT INTO history (tid, bid, aid, delta, mtime) VALUES (?, ?, ?, ?, CURRENT_TIMESTAMP)", tid, bid, aid, delta),
    statement("COMMIT"),
  }
  for i, step in ipairs(steps) do
    local condition = i > 1 and '"condition":{"type":"ok","step":' .. (i - 2) .. '},' or ""
    steps[i] = '{' .. (is_batch and condition or '"type":"execute",') .. step .. '}'
  end
  if is_batch then
    local rollback = '{"condition":{"type":"not","cond":{"type":"ok","step":6}},' .. statement("ROLLBACK") .. '}'
    steps = {'{"type":"batch","batch":{"steps":[' .. table.concat(steps, ",") .. "," .. rollback .. ']}}'}
  end
  steps[#steps] = steps[#steps] .. ',{"type":"close"}'
  requests, at, baton = steps, 1, "null"
end

function setup(thread)
  table.insert(threads, thread)
  thread:set("seed", os.time() + 1000 * #threads)
end

function init(args)
  is_batch, scale, deadline = args[1] == "batch", tonumber(args[2]), now() + tonumber(args[3])
  committed = 0
  math.randomseed(seed)
  start_transaction()
end

function request()
  return wrk.format("POST", nil, nil, '{"baton":' .. baton .. ',"requests":[' .. requests[at] .. ']}')
end

-- A thread stops between two transactions: one that was left open would delay the next measurement.
function response(status, _, body)
  if status ~= 200 or body:find('"message"', 1, true) then
    failure = body
    wrk.thread:stop()
  elseif at < #requests then
    at, baton = at + 1, body:match('"baton":("[^"]*")')
  elseif now() < deadline then
    committed = committed + 1
    start_transaction()
  else
    wrk.thread:stop()
  end
end

function done()
  local total = 0
  for _, thread in ipairs(threads) do
    total = total + thread:get("committed")
    if thread:get("failure") then print("failure: " .. thread:get("failure")) end
  end
  print("committed: " .. total)
end
