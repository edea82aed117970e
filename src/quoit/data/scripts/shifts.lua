-- Replacements for table.insert and table.remove that cannot run for long.
--
-- Lua's own functions shift the elements in C, where no hook runs. To store something in a hole, even nil, Lua may
-- rebuild the whole table, which takes as long as the slowest instruction. So C should pass no more holes than the hook
-- allows instructions. A look at each position would make these functions several times slower. Instead we look at
-- random ones, on average two of that many, and shift in Lua if one of them is a hole.

-- `hook.pause` is the number of instructions between two calls of the hook. `seed` returns a random number.
local hook, check, check_length, seed = ...

local insert, remove, floor, fmod = table.insert, table.remove, math.floor, math.fmod
local rawget, rawset, select, tonumber, type = rawget, rawset, select, tonumber, type
local gethook, sethook = debug.gethook, debug.sethook

local LOOK_INSTRUCTIONS = 25 -- about, for one position
local MODULUS = 2 ^ 31 - 1
local drawn -- the latest number of Park and Miller's generator. Scripts can choose those of math.random.
local ahead = 1 -- how many positions are shifted before the next look, as a share of hook.pause

-- Look at the positions that are due, now that `ahead` is negative. It counts from the end of the table.
local function finds_hole(values)
  local length, pause, behind = #values, hook.pause, ahead
  ahead = 0 -- The script may be stopped before this function ends.
  check_length(values)
  drawn = drawn or seed() + 1
  -- With much memory the hook would run for each look, and take far longer than the shift. Looks are quick whatever the
  -- memory is, so let it run after them instead.
  local instructions = -2 * behind * LOOK_INSTRUCTIONS
  local watch = instructions > pause and gethook()
  if watch then
    sethook(watch, '', instructions)
  end
  local found
  repeat
    found = rawget(values, floor(length + behind * pause)) == nil
    drawn = drawn * 48271 % MODULUS
    behind = behind + drawn / MODULUS
  until found or behind >= 0
  if watch then
    sethook(watch, '', 1)
  end
  if found then
    check()
  else
    ahead = behind
  end
  return found
end

local function insert_slowly(values, position, value)
  for place = #values, position, -1 do
    rawset(values, place + 1, rawget(values, place))
  end
  rawset(values, position, value)
end

local function remove_slowly(values, position)
  local length, removed = #values, rawget(values, position)
  for place = position, length - 1 do
    rawset(values, place, rawget(values, place + 1))
  end
  rawset(values, length, nil)
  return removed
end

local safe = {}

function safe.insert(values, ...)
  local first = select('#', ...) == 2 and tonumber((...))
  if first and type(values) == 'table' then
    local length = #values
    -- All positions down to a negative one have to move, and C would take one from 2^31 on for a negative one.
    if not (first >= -1e4 and first < 2 ^ 31) then
      error("bad argument #2 to 'insert' (position out of bounds)", 2)
    elseif first < length then
      ahead = ahead - (length - first) / hook.pause
      if ahead < 0 and finds_hole(values) then
        return insert_slowly(values, first - fmod(first, 1), (select(2, ...)))
      end
    end
  end
  return insert(values, ...)
end

function safe.remove(values, position)
  if position and type(values) == 'table' then
    local first = position
    if first ~= 1 then
      first = tonumber(first)
      if not first then
        return remove(values, position) -- It raises an error.
      elseif not (first >= 1 and first < #values + 1) then
        return -- C would cut the position to 32 bits.
      end
    end
    local shifted = #values - first
    if shifted > 0 then
      ahead = ahead - shifted / hook.pause
      if ahead < 0 and finds_hole(values) then
        return remove_slowly(values, floor(first))
      end
    end
  end
  return remove(values, position)
end

return safe
