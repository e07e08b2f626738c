-- One request with random numbers, for wrk. The arguments are a seed, the body ("" for a GET), a text that every response must contain,
-- and for each `?#` in the body two numbers: it becomes a random number from 1 to the first, times the second.
local threads, ranges, values = {}, {}, {}
local template, expected

function setup(thread)
  table.insert(threads, thread)
  thread:set("number", #threads)
end

function init(args)
  math.randomseed(tonumber(args[1]) + number)
  expected = args[3]
  for i = 4, #args, 2 do table.insert(ranges, {tonumber(args[i]), tonumber(args[i + 1])}) end
  -- Numbers are padded with blanks, so the length is constant and a request costs one call of `format`.
  local place = "?#" .. string.rep(" ", 14)
  local text = args[2] == "" and wrk.format() or wrk.format("POST", nil, {["Content-Type"] = "application/json"}, (args[2]:gsub("%?#", place)))
  template = text:gsub("%%", "%%%%"):gsub("%" .. place, "%%16d")
end

function request()
  for i, range in ipairs(ranges) do values[i] = math.random(range[1]) * range[2] end
  return template:format(unpack(values))
end

function response(status, _, body)
  if status ~= 200 or not body:find(expected, 1, true) then failure = status .. " " .. body end
end

function done(summary, latency)
  for _, thread in ipairs(threads) do
    if thread:get("failure") then print("failure: " .. thread:get("failure")) end
  end
  print(string.format("completed: %d %d", summary.requests, summary.duration))
  for i = 1, #latency do print(string.format("latency: %d %d", latency(i))) end
end
