-- Replacements for find, match, gmatch and gsub that cannot run forever.
--
-- Lua's own functions run in C and cannot be interrupted. A pattern such as ('a*'):rep(20) .. 'b' can take practically
-- forever. We call them if an upper bound of their steps is low enough, which is nearly always true. Otherwise we run
-- the same search in Lua, where a script that takes too long can be stopped.

-- `check` stops the script if its time is over, and `hooked` wraps a callback (see sandbox.lua).
local locate, PATTERN_MAX, STEPS, check, hooked = ...

local MANY = 1e4

local find, match, gmatch, gsub = string.find, string.match, string.gmatch, string.gsub
local byte, char, sub = string.byte, string.char, string.sub

local SPECIAL_OR_ZERO = '[%^%$%*%+%?%.%(%[%%%-%z]'
local OPEN, POSITION = -1, -2

-- Patterns as lists of items {kind, ...}

local classes = {
  __index = function(class, code)
    -- Without the capture at the end, a `$` would match the end of the string.
    local member = find(char(code), '^' .. class.text .. '()') ~= nil
    class[code] = member
    return member
  end,
}

-- The position after the character class at `at`, or nil and an error message if the class is malformed.
local function class_end(pattern, at)
  local first = sub(pattern, at, at)
  if first == '%' then
    if at == #pattern then
      return nil, "malformed pattern (ends with '%')"
    end
    return at + 2
  elseif first ~= '[' then
    return at + 1
  end
  at = at + (sub(pattern, at + 1, at + 1) == '^' and 2 or 1)
  repeat
    local inside = sub(pattern, at, at)
    if inside == '' then
      return nil, "malformed pattern (missing ']')"
    end
    at = at + (inside == '%' and 2 or 1)
  until sub(pattern, at, at) == ']'
  return at + 1
end

-- Compile a pattern. Like Lua's own functions, end it at a zero byte, and report a malformed item only when the search
-- reaches it.
local function compile(pattern, at)
  pattern = match(pattern, '^%Z*')
  local items = {}
  while at <= #pattern do
    local first, two = sub(pattern, at, at), sub(pattern, at, at + 1)
    local item
    if two == '()' then
      item, at = {'position'}, at + 2
    elseif first == '(' or first == ')' then
      item, at = {first}, at + 1
    elseif two == '%b' then
      item = #pattern < at + 3 and {'broken', 'unbalanced pattern'} or {'balance', byte(pattern, at + 2, at + 3)}
      at = at + 4
    elseif find(two, '^%%%d') then
      item, at = {'back', tonumber(sub(two, 2))}, at + 2
      items.refers_back = true
    elseif first == '$' and at == #pattern then
      item, at = {'end'}, at + 1
    else
      local frontier = two == '%f'
      local begin = frontier and at + 2 or at
      local following, problem = class_end(pattern, begin)
      if frontier and sub(pattern, begin, begin) ~= '[' then
        following, problem = nil, "missing '[' after '%f' in pattern"
      end
      if following then
        local repeats = not frontier and match(pattern, '^[*+?-]', following)
        local set = setmetatable({text = sub(pattern, begin, following - 1)}, classes)
        item = {frontier and 'frontier' or repeats or 'one', set}
        at = following + (repeats and 1 or 0)
      else
        item, at = {'broken', problem}, #pattern + 1
      end
    end
    items[#items + 1] = item
  end
  return items
end

-- An upper bound of the steps of a search is size ^ power * factor. Items that can match in several ways multiply the
-- number of attempts, unless no item after them can fail.
local LONG_CLASS = 50 -- Lua reads a class from its start for each character that it tests.
local weights, known = {}, 0

local function steps(size, pattern)
  local weight = weights[pattern]
  if not weight then
    if #pattern > PATTERN_MAX then
      error('pattern is too long')
    end
    local anchored = byte(pattern) == 94
    weight = {power = anchored and 0 or 1, factor = #pattern + 1, unclosed = 0}
    local fails, is_slow = false, false
    local items = compile(pattern, anchored and 2 or 1)
    for number = #items, 1, -1 do
      local kind, set = items[number][1], items[number][2]
      weight.unclosed = weight.unclosed + (kind == '(' and 1 or kind == ')' and -1 or 0)
      is_slow = is_slow or (kind == '*' or kind == '+') and #set.text > LONG_CLASS
      if kind == '?' and fails then
        weight.factor = weight.factor * 2
      elseif fails and (kind == '*' or kind == '+' or kind == '-') or kind == 'balance' or kind == 'back' then
        weight.power = weight.power + 1
      end
      fails = fails or not (kind == '(' or kind == ')' or kind == 'position' or kind == '*' or kind == '?')
    end
    if is_slow and weight.power == 0 then
      weight.power = 1
    end
    if known == 200 then
      weights, known = {}, 0
    end
    weights[pattern], known = weight, known + 1
  end
  -- Even a single character can be matched by each of the items in turn.
  return (size == 1 and 2 or size) ^ weight.power * weight.factor
end

-- Match `items` at `from`. Returns the position after the match or nil, a function that returns a capture by its
-- number, and the number of captures.
--
-- If a repetition has failed with all its lengths, it also fails from every later position of the same run of
-- characters, unless the pattern refers to a capture. The item remembers that run, so `items` serve only one subject.
local function match_at(subject, items, from)
  local size = #subject
  local starts, ends, level = {}, {}, 0
  local go

  local function keep(number, at, state, following)
    starts[number], ends[number], level = at, state, number
    local stop = go(following, at)
    if not stop then
      level = number - 1
    end
    return stop
  end

  local function failed(item, first, last)
    if not items.refers_back then
      item.first, item.last = first, last
    end
    return nil
  end

  function go(number, at)
    while true do
      local item = items[number]
      if not item then
        return at
      end
      local kind, set = item[1], item[2]
      number = number + 1
      if kind == 'one' then
        if at > size or not set[byte(subject, at)] then
          return nil
        end
        at = at + 1
      elseif item.first and item.first <= at and at <= item.last then
        return nil
      elseif kind == '?' then
        local stop = at <= size and set[byte(subject, at)] and go(number, at + 1)
        if stop then
          return stop
        end
      elseif kind == '*' or kind == '+' then
        local last = set.text == '.' and size + 1 or at
        while last <= size and set[byte(subject, last)] do
          last = last + 1
        end
        for try = last, kind == '+' and at + 1 or at, -1 do
          local stop = go(number, try)
          if stop then
            return stop
          end
        end
        return failed(item, at, last)
      elseif kind == '-' then
        local first = at
        while true do
          local stop = go(number, at)
          if stop then
            return stop
          elseif at > size or not set[byte(subject, at)] then
            return failed(item, first, at)
          end
          at = at + 1
        end
      elseif kind == '(' then
        return keep(level + 1, at, OPEN, number)
      elseif kind == 'position' then
        return keep(level + 1, at, POSITION, number)
      elseif kind == ')' then
        local open = level
        while open > 0 and ends[open] ~= OPEN do
          open = open - 1
        end
        if open == 0 then
          error('invalid pattern capture')
        end
        ends[open] = at
        local stop = go(number, at)
        if not stop then
          ends[open] = OPEN
        end
        return stop
      elseif kind == 'balance' then
        if byte(subject, at) ~= set then
          return nil
        end
        local depth = 1
        at = at + 1
        repeat
          local code = byte(subject, at)
          if not code then
            return nil
          end
          depth = depth + (code == item[3] and -1 or code == set and 1 or 0)
          at = at + 1
        until depth == 0
      elseif kind == 'frontier' then
        if set[at > 1 and byte(subject, at - 1) or 0] or not set[byte(subject, at) or 0] then
          return nil
        end
      elseif kind == 'back' then
        if set == 0 or set > level or ends[set] == OPEN then
          error('invalid capture index')
        end
        local text = sub(subject, starts[set], ends[set] - 1)
        if ends[set] == POSITION or sub(subject, at, at + #text - 1) ~= text then
          return nil
        end
        at = at + #text
      elseif kind == 'broken' then
        error(set)
      elseif at <= size then -- the end
        return nil
      end
    end
  end

  local stop = go(1, from)
  return stop, function(number)
    if number == 0 or level == 0 and number == 1 then
      return sub(subject, from, stop - 1)
    elseif number > level then
      error('invalid capture index')
    elseif ends[number] == OPEN then
      error('unfinished capture')
    end
    return ends[number] == POSITION and starts[number] or sub(subject, starts[number], ends[number] - 1)
  end, level
end

local function captures(capture, first, last)
  if first <= last then
    return capture(first), captures(capture, first + 1, last)
  end
end

local PREFIX_MAX = 8 -- A plain search may compare this many bytes at each position.
local SHORT = 200 -- In so few bytes, a plain search saves less than `prefix_of` costs.

-- Plain text with which each match begins. It may be empty.
local function prefix_of(items)
  local prefix = ''
  for _, item in ipairs(items) do
    if item[1] ~= '(' and item[1] ~= 'position' then
      local plain = item[1] == 'one' and (match(item[2].text, '^[^.]$') or match(item[2].text, '^%%(%p)$'))
      if not plain or #prefix == PREFIX_MAX then
        break
      end
      prefix = prefix .. plain
    end
  end
  return prefix
end

-- The first match at or after `from`. Returns its start and the results of `match_at`.
local function search(subject, items, from, anchored)
  items.prefix = items.prefix or (anchored or #subject < SHORT) and '' or prefix_of(items)
  repeat
    if items.prefix ~= '' then
      local start = find(subject, items.prefix, from, true)
      if (start or #subject) - from > MANY then
        check()
      end
      if not start then
        return nil
      end
      from = start
    end
    local stop, capture, count = match_at(subject, items, from)
    if stop then
      return from, stop, capture, count
    end
    from = from + 1
  until anchored or from > #subject + 1
end

-- The position at which a search begins if a script gives it `from`.
local function position(subject, from)
  from = math.modf(tonumber(from) or 1)
  return from < 0 and math.max(#subject + from + 1, 1) or math.min(from > 1 and from or 1, #subject + 1)
end

local function first_match(subject, pattern, from)
  local anchored = byte(pattern) == 94
  return search(subject, compile(pattern, anchored and 2 or 1), position(subject, from), anchored)
end

-- The position of plain text in a long subject, or 0. `locate` gets a copy of what it searches, and a script that splits
-- the subject searches once for each part. So try the next bytes first.
local function locate_near(subject, text, from)
  local first = position(subject, from)
  local start = locate(sub(subject, first, first + MANY - 1), text, 1)
  return start > 0 and first + start - 1 or locate(subject, text, tonumber(from) or 1)
end

-- Lua's own functions take a number wherever they take a string.
local function text_of(value)
  return type(value) == 'number' and tostring(value) or value
end

-- Whether to call Lua's own function, because it is fast enough or will report an invalid argument.
local function quick(subject, pattern)
  if type(subject) ~= 'string' or type(pattern) ~= 'string' then
    return true
  end
  local count = steps(#subject, pattern)
  if count > MANY then
    check()
  end
  return count < STEPS
end

-- Whether `find` takes all of `pattern` for plain text. Lua sees no special characters after a zero byte.
local function is_plain(pattern)
  local first = match(pattern, SPECIAL_OR_ZERO)
  return not first or first == '\0'
end

local safe = {}

function safe.find(subject, pattern, from, plain)
  subject, pattern = text_of(subject), text_of(pattern)
  if type(pattern) == 'string' and (plain or is_plain(pattern)) then
    if #pattern > MANY or type(subject) == 'string' and #subject > MANY then
      check()
    end
    if type(subject) == 'string' and #subject * #pattern > STEPS then
      local start = locate_near(subject, pattern, from)
      if start == 0 then
        return nil
      end
      return start, start + #pattern - 1
    end
    return find(subject, pattern, from, true)
  elseif quick(subject, pattern) then
    return find(subject, pattern, from)
  end
  local start, stop, capture, count = first_match(subject, pattern, from)
  if start then
    return start, stop - 1, captures(capture, 1, count)
  end
  return nil
end

function safe.match(subject, pattern, from)
  subject, pattern = text_of(subject), text_of(pattern)
  if quick(subject, pattern) then
    return match(subject, pattern, from)
  end
  local start, _, capture, count = first_match(subject, pattern, from)
  if start then
    return captures(capture, 1, math.max(count, 1))
  end
  return nil
end

-- After the last match, each further call of Lua's own iterator searches the rest of the subject again. So scripts
-- never get that iterator, which gsub could call a million times without running the hook.
local function found(...)
  if not ... then
    check()
  end
  return ...
end

function safe.gmatch(subject, pattern)
  subject, pattern = text_of(subject), text_of(pattern)
  if type(pattern) == 'string' and byte(pattern) == 94 then
    pattern = '%' .. pattern -- In gmatch, `^` is no anchor.
  end
  if quick(subject, pattern) then
    local following = gmatch(subject, pattern)
    return function()
      return found(following())
    end
  end
  local items, from = compile(pattern, 1), 1
  return function()
    if from > #subject + 1 then
      return nil
    end
    local start, stop, capture, count = search(subject, items, from, false)
    from = start and (stop > start and stop or stop + 1) or #subject + 2
    if start then
      return captures(capture, 1, math.max(count, 1))
    end
  end
end

-- Whether the replacement may take long although the result is short, because it names captures that can be empty.
local function is_costly(subject, replacement)
  local count = type(subject) == 'string' and type(replacement) == 'string' and #subject * #replacement or 0
  if count > 10 * MANY then
    check()
  end
  return count > 10 * STEPS and find(replacement, '%%%d') ~= nil
end

-- Whether gsub may create many long strings. Lua compares each with all others that have the same hash, so the time can
-- grow with the square of their number.
local function has_many_words(subject, pattern)
  if type(subject) ~= 'string' or #subject <= 10 * MANY or type(pattern) ~= 'string' then
    return false
  end
  return find((gsub(pattern, '%[%^?[%w_ -]+%]', '.')), '[*+-]') -- The dash of a range repeats nothing.
end

function safe.gsub(subject, pattern, replacement, most)
  subject, pattern, replacement = text_of(subject), text_of(pattern), text_of(replacement)
  local given, kind = replacement, type(replacement)
  -- The hook runs only in Lua code. With a metatable, a lookup may pass through many tables.
  if kind == 'table' and (getmetatable(given) ~= nil or has_many_words(subject, pattern)) then
    replacement = function(key)
      return given[key]
    end
  elseif kind == 'function' and has_many_words(subject, pattern) and debug.getinfo(given, 'S').what == 'C' then
    replacement = hooked(given)
  end
  local is_valid = type(pattern) == 'string' and (kind == 'string' or kind == 'table' or kind == 'function')
  if not is_valid or quick(subject, pattern) and not is_costly(subject, replacement) then
    -- A function gets all captures, so Lua refuses one that is not closed. A table needs only the first.
    local is_wrapped = kind == 'table' and replacement ~= given
    if not (is_wrapped and is_valid and type(subject) == 'string' and weights[pattern].unclosed > 0) then
      return gsub(subject, pattern, replacement, most)
    end
  end
  local anchored = byte(pattern) == 94
  local items = compile(pattern, anchored and 2 or 1)
  local out, from, count = {}, 1, 0
  local nameless = {given} -- See `hooked`.
  while count + 1 <= (tonumber(most) or math.huge) do
    local start, stop, capture, level = search(subject, items, from, anchored)
    if not start then
      break
    end
    count = count + 1
    local text
    if kind == 'string' then
      text = gsub(replacement, '%%(.)', function(digit)
        return find(digit, '%d') and tostring(capture(tonumber(digit))) or digit
      end)
    elseif kind == 'table' then
      text = given[capture(1)]
    else
      text = nameless[1](captures(capture, 1, math.max(level, 1)))
    end
    if not text then
      text = sub(subject, start, stop - 1)
    elseif type(text) ~= 'string' and type(text) ~= 'number' then
      error('invalid replacement value (a ' .. type(text) .. ')', 2)
    end
    out[#out + 1] = sub(subject, from, start - 1)
    out[#out + 1] = text
    from = stop
    if stop == start then
      out[#out + 1] = sub(subject, stop, stop)
      from = stop + 1
    end
    if anchored or from > #subject + 1 then
      break
    end
  end
  out[#out + 1] = sub(subject, from)
  return table.concat(out), count
end

return safe
