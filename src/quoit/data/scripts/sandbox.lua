-- The environment of a script: its globals, its limits, and the conversion between values and replies.
--
-- `python` contains functions of interpreter.py, `chunks` the other Lua files, `packing` and `bits` the functions of
-- packing.py. Returns the functions that interpreter.py calls.
--
-- Pass only strings, numbers, booleans and nil to Python. For other values lupa allocates Lua memory while Python code
-- runs, and it aborts the process if there is none.

local python, chunks, packing, bits = ...

local byte, find, format, gsub, sub = string.byte, string.find, string.format, string.gsub, string.sub
local concat, abs, floor, modf = table.concat, math.abs, math.floor, math.modf
local pcall, xpcall, error, type, select, rawget, rawset, setmetatable, setfenv, loadstring =
  pcall, xpcall, error, type, select, rawget, rawset, setmetatable, setfenv, loadstring
local collectgarbage, gethook, sethook, getinfo = collectgarbage, debug.gethook, debug.sethook, debug.getinfo

-- Limits for run time and memory

local FIRST_LOOK = 2000
local EARLY_LOOK = 40 -- for a script that may have long arguments; enough instructions to enter it
local stopped = false -- whether the script must end, so that none of its code may run any more
local env -- the globals of the running script
local proto = 2 -- the client's protocol
local resp = 2 -- the protocol that the script chose with redis.setresp
local origin -- the name of the running chunk: @user_script or @user_function
local loading -- the functions that a library has registered while it is being loaded, else nil

local function stop()
  stopped = true
  error('stopped', 0)
end

-- Make each step of the garbage collector a full collection. Lua does not collect garbage when it reaches the memory
-- limit, and with smaller steps, scripts that process long strings would leave too much garbage.
collectgarbage('setstepmul', 0)

local MEMORY_KB = python.memory_max / 1024

-- Lua collects again when its memory has doubled, which may be beyond the limit. Let it do so halfway to the limit.
local function pace(used_kb)
  local percent = 50 + 50 * MEMORY_KB / used_kb
  collectgarbage('setpause', percent > 200 and 200 or percent < 110 and 110 or percent)
end

local watch -- the hook
local SMALL_KB = 512 -- With less memory than this, no instruction takes long.
local seen_kb = 0 -- the memory in use when the hook last ran, or when the script started
local hook = {pause = FIRST_LOOK} -- the number of instructions that was then allowed until the next look
local held -- the trap (see below) while it must not be collected, else nil

-- Return the result of a Python function, or stop the script if it is true. The result may be a long string, of which
-- the trap (see below) does not tell, because the caller keeps it.
local function given(value, ...)
  if value == true then
    stop()
  end
  local used_kb = collectgarbage('count')
  if used_kb > SMALL_KB then
    pace(used_kb)
    if used_kb > 1.1 * seen_kb then
      if used_kb > MEMORY_KB / 3 then
        collectgarbage() -- Lua may just have collected, and planned the next time at the old pace.
      end
      sethook(watch, '', 1)
    end
  end
  held = nil
  return value, ...
end

-- Stop the script if its time is over. Called where no hook runs: after errors, because the hook itself fails near the
-- limit of the stack, and after functions in C or Python that may take long. `count` is a number of instructions.
local function check(count)
  held = nil -- A caught error may have ended the function that held the trap.
  if python.late(count or 0) then
    stop()
  end
end

-- A single instruction can also copy megabytes, so python.look lets the hook run more often while a script uses much
-- memory. But a script can build long strings before the next call. It allocates much memory then, so let the hook run
-- after each garbage collection, too: that collects the trap, and Lua calls its finalizer.
--
-- An error in a finalizer must not reach Python. So functions that call Python and let it create strings keep the trap
-- in `held` until `given` has the result. A local variable would leave the trap on the stack, where a large frame of the
-- caller or a failed coroutine keeps it alive.
local traps = setmetatable({}, {__mode = 'v'})
local trap_model = newproxy(true)

-- The hook. python.look returns the number of instructions until the next call.
function watch()
  seen_kb = collectgarbage('count')
  local pause = python.look()
  if pause == 0 then
    sethook(watch, '', FIRST_LOOK) -- leave room for ending the script
    stop()
  end
  hook.pause = pause
  traps[1] = traps[1] or newproxy(trap_model)
  sethook(watch, '', pause)
end

getmetatable(trap_model).__gc = function()
  if env then
    pace(collectgarbage('count'))
    sethook(watch, '', 1)
  end
end

local function copy(library)
  local copied = {}
  for name, value in pairs(library) do
    copied[name] = value
  end
  return copied
end

-- Our replacements for functions in C convert their arguments as those do. `place` and `name` are for the error message.
-- Some replacements also accept invalid arguments. They must go on doing so, because stored functions may rely on it.
local take = {}

local function bad_argument(value, place, name, expected)
  return format("bad argument #%d to '%s' (%s expected, got %s)", place, name, expected, type(value))
end

-- Unlike C, this does not cut the number to 32 bits.
function take.integer(value, place, name)
  local whole = modf(tonumber(value) or error(bad_argument(value, place, name, 'number'), 3))
  return (whole > 0 or whole < 0) and whole or 0 -- neither -0 nor NaN
end

function take.string(value, place, name)
  if type(value) ~= 'string' and type(value) ~= 'number' then
    error(bad_argument(value, place, name, 'string'), 3)
  end
  return tostring(value)
end

local base = {
  _VERSION = _VERSION, assert = assert, error = error, getmetatable = getmetatable, ipairs = ipairs, next = next,
  rawequal = rawequal, rawset = rawset, select = select,
  setmetatable = setmetatable, tonumber = tonumber, tostring = tostring, type = type,
}

-- Whether an error is a Python exception (see `located`). The only other userdata, cjson.null, hides its metatable.
local function is_exception(problem)
  return type(problem) == 'userdata' and getmetatable(problem) ~= false
end

local owes_reply = false -- whether a command may have run, and the script does not have its reply yet

-- Whether a script must not catch an error. Redis has no memory limit, so scripts would take that error for another one.
-- For example, a pop whose reply does not fit would look as if it had taken nothing. The same holds if the stack
-- overflows while a reply is converted.
local function is_fatal(problem)
  return owes_reply or problem == 'not enough memory' or is_exception(problem)
end

local function caught(ok, ...)
  if stopped then
    error('stopped', 0)
  end
  if ok then
    return true, ...
  end
  local problem = ...
  if is_fatal(problem) then
    error(problem, 0)
  end
  check()
  local text = type(problem) == 'table' and problem.err
  if type(text) == 'string' then
    return false, text
  end
  if type(problem) == 'string' then
    problem = gsub(problem, '^quoit:%d+: ', '')
  end
  return false, problem
end

function base.pcall(...)
  return caught(pcall(...))
end

-- Lua runs no hooks during an error handler, so call the handler afterwards.
local function handled(handler, ok, ...)
  if stopped then
    error('stopped', 0)
  end
  if ok then
    return true, ...
  end
  if is_fatal((...)) then
    error((...), 0)
  end
  check()
  return false, (select(2, base.pcall(handler, ...)))
end

function base.xpcall(body, handler)
  return handled(handler, pcall(body))
end

function base.collectgarbage(what)
  return what == 'count' and collectgarbage('count') or 0
end

function base.gcinfo()
  return floor(collectgarbage('count'))
end

-- Scripts see the libraries through proxies (see `faces`), which are empty tables.
local behind = {} -- the metatable of a proxy -> its library

function base.pairs(values)
  if getmetatable(values) == false then
    local library = behind[debug.getmetatable(values)]
    if library then
      return pairs(copy(library))
    end
  end
  return pairs(values)
end

local POSITION_MAX = 2 ^ 31 - 2

-- Lua 5.1 crashes when the number of values overflows. It cuts both positions to 32 bits before it counts.
function base.unpack(values, first, last)
  first, last = tonumber(first) or 1, tonumber(last) or #values
  if last - first >= 7999 then
    error('too many results to unpack', 2)
  elseif first == 1 and last == #values then
    return unpack(values) -- each further argument leaves room for one value less
  elseif not (abs(first) <= POSITION_MAX and abs(last) <= POSITION_MAX) then
    error("bad argument to 'unpack' (position out of bounds)", 2)
  end
  return unpack(values, first, last)
end

-- Lua's own loadstring also accepts bytecode, with which a script could read and write all memory of the process.
local function compile(source, name)
  if byte(source) == 27 then
    return nil, 'bytecode is not allowed'
  end
  return loadstring(source, name)
end

function base.loadstring(source, name)
  source = take.string(source, 1, 'loadstring')
  check() -- Python reads the source, which is slow even if it is refused.
  if #source > python.source_max then
    return nil, 'the source is too long'
  elseif python.tangled(source) then
    return nil, 'the source has too many branches'
  end
  held = traps[1]
  local safe = given(python.rewritten(source))
  held = traps[1] -- No finalizer may run during compilation either.
  local chunk, problem = compile(safe, name or source)
  held = nil
  if chunk then
    return setfenv(chunk, env)
  elseif is_fatal(problem) then
    error(problem, 0)
  end
  return nil, problem
end

-- Lua 5.1 is not safe if other code runs during compilation, so read the whole source first.
function base.load(reader, name)
  if type(reader) ~= 'function' and type(reader) ~= 'table' then
    error(bad_argument(reader, 1, 'load', 'function'), 2)
  end
  local parts = {}
  repeat
    local ok, part
    if coroutine.running() then
      ok, part = true, reader() -- It may yield, which pcall would prevent.
    else
      ok, part = base.xpcall(reader, function(problem)
        return problem -- pcall would look into a table.
      end)
    end
    if not ok then
      return nil, part
    elseif part ~= nil and type(part) ~= 'string' and type(part) ~= 'number' then
      return nil, 'reader function must return a string'
    end
    parts[#parts + 1] = part
  until part == nil or part == ''
  return base.loadstring(concat(parts), name or '=(load)')
end

local threads = copy(coroutine)

local HOOKS_MAX = 1000
local hooks = 0 -- how many coroutines have been created since `forget_hooks`

-- Lua keeps the hook of each coroutine in a table of the registry, and never removes it. Replace that table. The caller
-- must set its own hook again, and the coroutines that libraries have kept get theirs when they are resumed.
local function forget_hooks()
  local registry = debug.getregistry()
  for key, value in next, registry do
    if type(key) == 'userdata' and type(value) == 'table' and select(2, next(value)) == watch then
      registry[key] = {}
    end
  end
  hooks = 0
end

-- Lua ends the process if it finds no memory on behalf of a coroutine that is not running, because nothing can catch that
-- error. So coroutine.resume must never have to enlarge the stack of its coroutine. A suspended one has room for 20
-- values. More values travel in a table, behind the mark PACKED, and the coroutine unpacks them itself.
local UNPACKED_MAX = 16
-- Nor must coroutine.resume have to create its error messages, so the mark keeps these strings alive.
local PACKED = {'C stack overflow', 'error in error handling'}

local function received(...)
  if ... == PACKED then
    local _, values, count = ...
    -- The three arguments of unpack count towards its limit of 8,000 values.
    return values[1], values[2], values[3], unpack(values, 4, count)
  end
  return ...
end

function threads.yield(...)
  return received(coroutine.yield(...))
end

function threads.create(body)
  local is_valid = type(body) == 'function' and getinfo(body, 'S').what ~= 'C'
  local thread = coroutine.create(is_valid and function(...)
    return body(received(...))
  end)
  hooks = hooks + 1
  sethook(thread, watch, '', FIRST_LOOK)
  return thread
end

-- Whether the hook of a coroutine is forgotten, or was set for less memory than the script uses now. Takes the results of
-- gethook.
local function is_behind(known, _, count)
  return not known or count > 1.1 * hook.pause
end

local function resumed(ok, ...)
  if stopped then
    error('stopped', 0)
  elseif not ok then
    if is_fatal((...)) then
      error((...), 0)
    end
    check()
  end
  -- If the trap was collected as the coroutine failed, its finalizer has asked a hook that will never run for a new one.
  if not traps[1] or is_behind(gethook()) then
    sethook(watch, '', 1)
  end
  return ok, ...
end

-- Each coroutine counts its instructions from the start, so the hook never runs in short ones. Nor does it learn
-- that another one has made long strings. So the hook runs after a switch if the memory has grown meanwhile.
local resumes = 0

function threads.resume(thread, ...)
  resumes = resumes + 1
  if resumes % 50 == 0 then
    check(1000)
  end
  if type(thread) == 'thread' then
    local status = coroutine.status(thread)
    if status ~= 'suspended' then -- Lua would enlarge its stack before it says so.
      return resumed(false, 'cannot resume ' .. status .. ' coroutine')
    elseif is_behind(gethook(thread)) then
      sethook(thread, watch, '', 1)
    end
  end
  local count = select('#', ...)
  if count > UNPACKED_MAX then
    return resumed(coroutine.resume(thread, PACKED, {...}, count))
  end
  return resumed(coroutine.resume(thread, ...))
end

local function passed(ok, ...)
  if not ok then
    error((...), 0)
  end
  return ...
end

function threads.wrap(body)
  local thread = threads.create(body)
  return function(...)
    return passed(threads.resume(thread, ...))
  end
end

-- Python gets a copy of each string, even if all arguments are the same one. So the sum of their lengths counts: stop the
-- script if `size` bytes are too many.
local function check_size(size)
  if size > python.memory_max then
    error('not enough memory', 0)
  end
end

-- Functions of a library in Python return nil and a message instead of raising an error.
local function checked(value, ...)
  if value == nil then
    error((...), 3)
  end
  return value, ...
end

-- The place of the last optional argument, for the functions that have any.
local LAST_OPTIONAL = {band = math.huge, bor = math.huge, bxor = math.huge, tohex = 2, unpack = 3}

-- Python gets only strings and numbers. Any other value is an error, unless the function has no use for it. To find that
-- out, call the function with the arguments before that value, which is at `place`.
local function call_without(place, name, body, ...)
  local args = {...}
  if place > (LAST_OPTIONAL[name] or 0) then
    held = traps[1]
    local results = {given(body(unpack(args, 1, place - 1)))}
    if results[1] ~= nil then
      return results
    end
  end
  error(bad_argument(args[place], place, name, 'number'), 3)
end

local function imported(functions)
  local library = {}
  for name, body in pairs(functions) do
    library[name] = function(...)
      local size = 0
      for number = 1, select('#', ...) do
        local value = select(number, ...)
        local kind = type(value)
        if kind == 'string' then
          size = size + #value
        elseif kind ~= 'number' and not (value == nil and number == 3 and name == 'unpack') then
          check_size(size)
          return unpack(call_without(number, name, body, ...))
        end
      end
      check_size(size)
      held = traps[1]
      return checked(given(body(...)))
    end
  end
  return library
end

local cjson, reset_json = chunks.json(check, take)
function cjson.new()
  local other = chunks.json(check, take, cjson.null)
  other.new = cjson.new
  return other
end

local libraries = {bit = imported(bits), cjson = cjson, struct = imported(packing)}
libraries.cmsgpack = chunks.msgpack(libraries.struct, take)

-- Wrap a callback that may be in C, because the hook runs only in Lua code. An error about its arguments would name the
-- variable through which it is called, so keep it in a table.
local function hooked(callback)
  local nameless = {callback}
  return function(...)
    return nameless[1](...)
  end
end

local strings = copy(string)
strings.dump = nil
setmetatable(strings, {__index = {['...'] = select}}) -- See varargs.py.
for name, value in pairs(chunks.patterns(python.locate, python.pattern_max, 1e7, check, hooked)) do
  strings[name] = value
end
strings.gfind = strings.gmatch -- its name in Lua 5.0

function strings.lower(text)
  local lower = string.lower(text)
  if #lower > 1e4 then
    check()
  end
  return lower
end

function strings.upper(text)
  local upper = string.upper(text)
  if #upper > 1e4 then
    check()
  end
  return upper
end

function strings.reverse(text)
  local reversed = string.reverse(text)
  if #reversed > 1e4 then
    check()
  end
  return reversed
end

local FEW = 8

-- Call this before a function in C gets more than FEW arguments that it may convert to numbers. All of them can be the
-- same long string, which it then reads each time.
local function check_arguments(...)
  local args, size = {...}, 0
  for number = 1, select('#', ...) do
    if type(args[number]) == 'string' then
      size = size + #args[number]
    end
  end
  check_size(size)
  if size > 1e4 then
    check()
  end
end

function strings.char(...)
  if select('#', ...) > FEW then
    check_arguments(...)
  end
  return string.char(...)
end

function strings.format(...)
  if select('#', ...) > FEW then
    check_arguments(...)
  end
  local text = string.format(...)
  if #text > 1e4 then
    check()
  end
  return text
end

-- Lua's own function has no limit, and appends long texts byte by byte.
function strings.rep(text, count)
  count = take.integer(count, 2, 'rep')
  if type(text) ~= 'string' then
    text = take.string(text, 1, 'rep')
    count = abs(count) < 2 ^ 63 and (count + 2 ^ 31) % 2 ^ 32 - 2 ^ 31 or 0 -- Earlier releases let C cut it to 32 bits.
  end
  if text == '' or count <= 0 then
    return ''
  elseif #text * count > python.memory_max then
    error('not enough memory', 0)
  elseif #text * count > 1e4 then
    check()
  end
  if #text * count < 1e5 then
    return string.rep(text, count)
  end
  local block, copies, parts = text, 1, {}
  while #block < 5e4 do
    block, copies = block .. block, copies * 2
  end
  for number = 1, floor(count / copies) do
    parts[number] = block
  end
  parts[#parts + 1] = string.rep(text, count % copies)
  return concat(parts)
end

local tables = copy(table)

local ELEMENT_BYTES = 16

-- Call this before a function in C goes through all positions of a table. A table with holes can have a length of a
-- billion and take no memory, so it counts as if it had no holes.
local function check_length(values)
  if type(values) == 'table' and #values > 1e4 then
    check_size(#values * ELEMENT_BYTES)
    check()
  end
end

local function less(one, other)
  return one < other
end

local SORT_BYTES_MAX = 2e7
local COMPARISON_BYTES = 4 -- A comparison of numbers takes as long as that of this many bytes.

-- Whether table.sort may compare the values itself, in C, where no hook runs. For some orders of the values, the number
-- of comparisons grows with the square of their number. Tables are compared by a metamethod, which may be in C, too.
local function is_quick(values)
  local longest = math.min(SORT_BYTES_MAX / (#values * #values) - COMPARISON_BYTES, 1000)
  if longest < 0 then
    return false
  end
  for place = 1, #values do
    local value = rawget(values, place)
    if type(value) ~= 'number' and (type(value) ~= 'string' or #value > longest) then
      return false
    end
  end
  return true
end

function tables.sort(values, before)
  check_length(values)
  if type(before) == 'function' and getinfo(before, 'S').what == 'C' then
    before = hooked(before)
  end
  if before ~= nil or type(values) ~= 'table' or #values < 20 and is_quick(values) then
    return table.sort(values, before)
  end
  table.sort(values, not is_quick(values) and less or nil)
  check()
end

function tables.concat(...)
  local text = table.concat(...)
  if #text > 1e4 then
    check()
  end
  return text
end

function tables.maxn(values)
  local last = table.maxn(values)
  check()
  return last
end

-- A running node of an older release reads this file after an installation, and does not load shifts.lua.
local shifts = chunks.shifts and chunks.shifts(hook, check, check_length, python.seed) or {}
for name, value in pairs(shifts) do
  tables[name] = value
end

-- If `visit` is in C, too, Lua's own function can go through nested tables without ever running the hook.
function tables.foreach(values, visit)
  return table.foreach(values, type(visit) == 'function' and hooked(visit) or visit)
end

function tables.foreachi(values, visit)
  check_length(values)
  return table.foreachi(values, type(visit) == 'function' and hooked(visit) or visit)
end

local numbers = copy(math)

function numbers.max(...)
  if select('#', ...) > FEW then
    check_arguments(...)
  end
  return math.max(...)
end

function numbers.min(...)
  if select('#', ...) > FEW then
    check_arguments(...)
  end
  return math.min(...)
end

-- The random numbers of Redis, which are those of lrand48. The state has 48 bits and is stored in two halves, because
-- products of the whole state would exceed the 53 bits that a Lua number can represent exactly.
--
-- Scripts build identifiers from these numbers. So each one goes on where the last has ended, and none gets the numbers
-- of another. Only a script that chooses a seed has a state of its own.

local common -- the state {high, low} that scripts share, or nil before the first number
local chosen -- the state of the running script if it has called math.randomseed, else nil

local function seed(value)
  value = take.integer(value, 1, 'randomseed')
  value = abs(value) < math.huge and value % 2 ^ 32 or 0
  chosen = {floor(value / 2 ^ 8), value % 2 ^ 8 * 2 ^ 16 + 0x330E}
end

local function random()
  common = common or {python.seed(), python.seed()}
  local state = chosen or common
  local high, low = state[1], state[2]
  local product = low * 0xECE66D + (low * 0x5DE + high * 0xECE66D) % 2 ^ 24 * 2 ^ 24 + 0xB
  high, low = floor(product / 2 ^ 24) % 2 ^ 24, product % 2 ^ 24
  state[1], state[2] = high, low
  return (high * 2 ^ 7 + floor(low / 2 ^ 17)) % 0x7fffffff / 0x7fffffff
end

numbers.randomseed = seed

function numbers.random(first, last)
  local drawn = random()
  first, last = tonumber(first), tonumber(last)
  if not first then
    return drawn
  end
  if not last then
    first, last = 1, first
  end
  first, last = modf(first), (modf(last))
  if first > last then
    error("bad argument to 'random' (interval is empty)", 2)
  end
  return floor(drawn * (last - first + 1)) + first
end

-- Converting replies to Lua values

local parse

local function parse_items(raw, at, count)
  local items = {}
  for number = 1, count do
    items[number], at = parse(raw, at)
  end
  return items, at
end

-- The value of the reply at `at`, and the position after the reply.
function parse(raw, at)
  local kind = sub(raw, at, at)
  local line_end = find(raw, '\r\n', at, true)
  local head = sub(raw, at + 1, line_end - 1)
  local after = line_end + 2
  if kind == ':' then
    return tonumber(head), after
  elseif kind == '$' or kind == '=' then
    local length = tonumber(head)
    if length < 0 then
      return false, after
    end
    local text = sub(raw, after, after + length - 1)
    if kind == '=' then
      text = {verbatim_string = {format = sub(text, 1, 3), string = sub(text, 5)}}
    end
    return text, after + length + 2
  elseif kind == '*' then
    if head == '-1' then
      return false, after
    end
    return parse_items(raw, after, tonumber(head))
  elseif kind == '+' then
    return {ok = head}, after
  elseif kind == '-' then
    return {err = head}, after
  elseif kind == '#' then
    return head == 't', after
  elseif kind == ',' then
    return {double = tonumber(head) or (head == 'inf' and 1 / 0 or head == '-inf' and -1 / 0 or 0 / 0)}, after
  elseif kind == '(' then
    return {big_number = head}, after
  elseif kind == '%' or kind == '~' then
    local items, map = {}, kind == '%'
    for _ = 1, tonumber(head) do
      local item
      item, after = parse(raw, after)
      if map then
        items[item], after = parse(raw, after)
      else
        items[item] = true
      end
    end
    return {[map and 'map' or 'set'] = items}, after
  end
  return nil, after
end

-- The table `redis`

local redis = {
  LOG_DEBUG = 0, LOG_VERBOSE = 1, LOG_NOTICE = 2, LOG_WARNING = 3,
  REPL_NONE = 0, REPL_AOF = 1, REPL_SLAVE = 2, REPL_REPLICA = 2, REPL_ALL = 3,
  REDIS_VERSION = python.version, REDIS_VERSION_NUM = python.version_number,
}

local MANY = 4000 -- arguments that one call of Python gets at most

local function fail(text)
  error({err = 'ERR ' .. text}, 0)
end

function redis.pcall(...)
  if loading then
    fail("Script attempted to access nonexistent global variable 'call'")
  end
  local count = select('#', ...)
  if count == 0 then
    return {err = 'ERR Please specify at least one argument for this redis lib call'}
  end
  local args, size = {...}, 0
  for number = 1, count do
    local arg = args[number]
    local kind = type(arg)
    if kind == 'string' then
      size = size + #arg
    elseif kind ~= 'number' then
      return {err = 'ERR Lua redis lib command arguments must be strings or integers'}
    end
  end
  check_size(size)
  held = traps[1]
  local value, raw
  owes_reply = true
  if count < MANY then
    value, raw = given(python.call(...))
  else
    -- Lua passes up to 7,999 values of a table to a function, but lupa fails with somewhat fewer.
    local first = 1
    while count - first >= MANY do
      python.prepend(unpack(args, first, first + MANY - 1))
      first = first + MANY
    end
    value, raw = given(python.call(unpack(args, first, count)))
  end
  if raw then
    value = parse(raw, 1)
  end
  owes_reply = false
  return value
end

function redis.call(...)
  local reply = redis.pcall(...)
  if type(reply) == 'table' and reply.err then
    error(reply, 0)
  end
  return reply
end

-- The text from `from` on, without line breaks at its ends.
local function trimmed(text, from)
  local first = find(text, '[^\r\n]', from)
  if #text > 1e4 then
    check()
  end
  return first and string.match(text, '^.*[^\r\n]', first) or ''
end

local function single(field)
  return function(...)
    local text = ...
    if select('#', ...) ~= 1 or type(text) ~= 'string' then
      return {err = 'ERR wrong number or type of arguments'}
    end
    if field == 'err' then
      text = gsub(text, '^%-', '')
      local space = find(text, ' ', 1, true)
      text = space and sub(text, 1, space) .. trimmed(text, space + 1) or 'ERR ' .. trimmed(text, 1)
    end
    return {[field] = text}
  end
end

redis.error_reply, redis.status_reply = single('err'), single('ok')

function redis.sha1hex(...)
  if select('#', ...) ~= 1 then
    fail('wrong number of arguments')
  end
  local kind = type((...))
  local text = (kind == 'string' or kind == 'number') and tostring((...)) or ''
  if #text > 1e4 then
    check()
  end
  held = traps[1]
  return (given(python.sha1hex(text)))
end

function redis.setresp(...)
  local version = modf(tonumber((...)) or 0)
  if select('#', ...) ~= 1 then
    fail('redis.setresp() requires one argument.')
  elseif version ~= 2 and version ~= 3 then
    fail('RESP version must be 2 or 3.')
  end
  resp = version
  python.setresp(version)
end

function redis.log(...)
  local level = ...
  if select('#', ...) < 2 then
    fail('redis.log() requires two arguments or more.')
  elseif not tonumber(level) then
    fail('First argument must be a number (log level).')
  elseif not (tonumber(level) > -1 and tonumber(level) < 4) then
    fail('Invalid log level.')
  end
  local words = {}
  for number = 2, select('#', ...) do
    local word = select(number, ...)
    if type(word) == 'string' or type(word) == 'number' then
      words[#words + 1] = word
    end
  end
  python.log(tonumber(level), concat(words, ' '))
  check()
end

-- This only checks its arguments, because replicas always receive the effects of a script.
function redis.set_repl(...)
  local flags = tonumber((...)) or 0
  if select('#', ...) ~= 1 then
    fail('redis.set_repl() requires one argument.')
  elseif flags <= -1 or flags >= 4 then
    fail('Invalid replication flags. Use REPL_AOF, REPL_REPLICA, REPL_ALL or REPL_NONE.')
  end
end

function redis.replicate_commands()
  return true
end

function redis.breakpoint()
  return false
end

function redis.debug() end

local ARGUMENTS = {function_name = 'string', callback = 'function', flags = 'table', description = 'string'}

-- redis.register_function(name, callback), or a table of named arguments.
function redis.register_function(...)
  if not loading then
    fail('redis.register_function can only be called on FUNCTION LOAD command')
  end
  local name, callback = ...
  local count, flags, description = select('#', ...), {}, nil
  if count < 1 or count > 2 then
    fail('wrong number of arguments to redis.register_function')
  elseif count == 1 then
    if type(name) ~= 'table' then
      fail('calling redis.register_function with a single argument is only applicable to Lua table '
        .. '(representing named arguments).')
    end
    local named = name
    for key, value in next, named do
      if not ARGUMENTS[key] then
        fail('unknown argument given to redis.register_function')
      elseif type(value) ~= ARGUMENTS[key] then
        fail(key .. ' argument given to redis.register_function must be a ' .. ARGUMENTS[key])
      end
    end
    name, callback, description = rawget(named, 'function_name'), rawget(named, 'callback'), rawget(named, 'description')
    flags = rawget(named, 'flags') or flags
    if not name then
      fail('redis.register_function must get a function name argument')
    elseif not callback then
      fail('redis.register_function must get a callback argument')
    end
  elseif type(name) ~= 'string' and type(name) ~= 'number' then
    fail('first argument to redis.register_function must be a string')
  elseif type(callback) ~= 'function' then
    fail('second argument to redis.register_function must be a function')
  end
  name = tostring(name)
  for _, flag in ipairs(flags) do
    if type(flag) ~= 'string' or not python.flag(flag) then
      fail('unknown flag given')
    end
  end
  if find(name, '[^%w_]') or name == '' then
    fail('Function names can only contain letters, numbers, or underscores(_) and must be at least one '
      .. 'character long')
  elseif loading[string.lower(name)] then
    fail('Function already exists in the library')
  end
  loading[string.lower(name)] = callback
  python.register(name, concat(flags, ' '), description)
end

local CONTRACT = {name = 'string', keys = 'string', callback = 'function'}

-- redis.register_contract{name=, keys=, callback=}. See contracts.py.
function redis.register_contract(...)
  if not loading then
    fail('redis.register_contract can only be called on FUNCTION LOAD command')
  end
  local named = ...
  if select('#', ...) ~= 1 or type(named) ~= 'table' then
    fail('redis.register_contract takes one table with name, keys and callback')
  end
  for key in next, named do
    if not CONTRACT[key] then
      fail('unknown argument given to redis.register_contract')
    end
  end
  for _, key in ipairs({'name', 'keys', 'callback'}) do
    if type(rawget(named, key)) ~= CONTRACT[key] then
      fail(key .. ' argument given to redis.register_contract must be a ' .. CONTRACT[key])
    end
  end
  local name, callback = named.name, named.callback
  -- No function has a space in its name, so FCALL cannot call a contract.
  local place = 'contract ' .. name
  if find(name, '[^%w_]') or name == '' or #name > 128 then
    fail('Contract names can only contain letters, numbers, or underscores(_) and must be 1 to 128 '
      .. 'characters long')
  elseif #named.keys > python.pattern_max then
    fail('keys argument given to redis.register_contract is too long')
  elseif loading[place] then
    fail('Contract already exists in the library')
  end
  loading[place] = function(_, args)
    local result = callback(args[1], args[2], args[3])
    local problem = type(result) == 'table' and rawget(result, 'err')
    return type(problem) == 'string' and {err = problem}
  end
  python.contract(name, named.keys)
end

function redis.acl_check_cmd(name, ...)
  if type(name) ~= 'string' or not python.knows(name) then
    fail('Invalid command passed to redis.acl_check_cmd()')
  end
  local args, size = {...}, 0
  for number = 1, select('#', ...) do
    local kind = type(args[number])
    if kind == 'string' then
      size = size + #args[number]
    elseif kind ~= 'number' then
      fail('Lua redis lib command arguments must be strings or integers')
    end
  end
  check_size(size)
  local allowed = python.allows(name, ...)
  check()
  return allowed
end

-- Globals. Every run has its own table of globals with its own read-only proxies of the libraries, so scripts cannot
-- affect each other.

libraries.redis, libraries.server = redis, redis
libraries.string, libraries.table, libraries.math, libraries.coroutine = strings, tables, numbers, threads
libraries.os = {
  clock = function()
    return python.clock()
  end,
}

local function readonly()
  error('Attempt to modify a readonly table', 2)
end

local faces = {}
for name, library in pairs(libraries) do
  faces[name] = {__index = library, __newindex = readonly, __metatable = false}
  behind[faces[name]] = library
end

local world = {__newindex = readonly, __metatable = false}

function world.__index(globals, name)
  local value = base[name]
  if value == nil then
    if not faces[name] then
      error("Script attempted to access nonexistent global variable '" .. tostring(name) .. "'", 2)
    end
    value = setmetatable({}, faces[name])
  end
  rawset(globals, name, value)
  return value
end

-- Reading a missing global is an error, so scripts use rawget to find out what exists.
function base.rawget(...)
  local values, key = ...
  local value = rawget(...)
  if value == nil and getmetatable(values) == false then
    local hidden = debug.getmetatable(values)
    if behind[hidden] then
      return rawget(behind[hidden], key)
    elseif hidden == world and (base[key] or faces[key]) then
      return values[key]
    end
  end
  return value
end

local text_methods = getmetatable('')
text_methods.__index = strings
text_methods.__metatable = false

-- Converting Lua values to replies

local function bulk(text)
  return '$' .. #text .. '\r\n' .. text .. '\r\n'
end

local function line(kind, text)
  return kind .. gsub(text, '[\r\n]', ' ') .. '\r\n'
end

local encode

-- Encode the elements of a set, or the keys and values of a map.
local function encode_keys(out, head, items, values, depth)
  local count = 0
  out[head] = ''
  for key, value in next, items do
    encode(out, key, depth)
    if values then
      encode(out, value, depth)
    end
    count = count + 1
  end
  if proto == 3 then
    out[head] = (values and '%' or '~') .. count .. '\r\n'
  else
    out[head] = '*' .. count * (values and 2 or 1) .. '\r\n'
  end
end

local function encode_table(out, value, depth)
  local head = #out + 1
  local function of(name, kind)
    local field = rawget(value, name)
    return type(field) == kind and field
  end
  if of('err', 'string') then
    out[head] = line('-', value.err)
  elseif of('ok', 'string') then
    out[head] = line('+', value.ok)
  elseif of('double', 'number') then
    held = traps[1]
    local text = given(python.number(value.double))
    out[head] = proto == 3 and ',' .. text .. '\r\n' or bulk(text)
  elseif of('big_number', 'string') then
    out[head] = proto == 3 and line('(', value.big_number) or bulk((gsub(value.big_number, '[\r\n]', ' ')))
  elseif of('verbatim_string', 'table') and type(rawget(value.verbatim_string, 'format')) == 'string'
    and type(rawget(value.verbatim_string, 'string')) == 'string' then
    local text = value.verbatim_string.string
    if proto == 3 then
      text = sub(value.verbatim_string.format .. '   ', 1, 3) .. ':' .. text
      out[head] = '=' .. #text .. '\r\n' .. text .. '\r\n'
    else
      out[head] = bulk(text)
    end
  elseif of('map', 'table') then
    encode_keys(out, head, value.map, true, depth)
  elseif of('set', 'table') then
    encode_keys(out, head, value.set, false, depth)
  else
    local count = 0
    out[head] = ''
    while rawget(value, count + 1) ~= nil do
      count = count + 1
      encode(out, rawget(value, count), depth)
    end
    out[head] = '*' .. count .. '\r\n'
  end
end

function encode(out, value, depth)
  local kind = type(value)
  if kind == 'string' then
    out[#out + 1] = bulk(value)
  elseif kind == 'number' then
    out[#out + 1] = format(':%d\r\n', value)
  elseif kind == 'table' then
    if depth == 1000 then
      error('ERR reached lua stack limit', 0)
    end
    encode_table(out, value, depth + 1)
  elseif kind == 'boolean' and resp == 3 then
    out[#out + 1] = proto == 3 and (value and '#t\r\n' or '#f\r\n') or (value and ':1\r\n' or ':0\r\n')
  elseif value == true then
    out[#out + 1] = ':1\r\n'
  else
    out[#out + 1] = proto == 3 and '_\r\n' or '$-1\r\n'
  end
end

-- Running

local functions = {}

-- The error handler returns {err, line}. It must not call any code of the script, because no hook runs here.
--
-- Python functions raise no exception, except where Python calls them: at its recursion limit, for example. The
-- exception ends the script, and must leave Lua as an error. Otherwise lupa keeps it, and with it the script's arguments.
local function located(problem)
  if is_exception(problem) then
    return problem
  end
  local at
  for level = 2, 9 do
    local frame = getinfo(level, 'Sl')
    if not frame then
      break
    elseif frame.source == origin then
      at = frame.currentline
      break
    end
  end
  if type(problem) == 'table' then
    local text = rawget(problem, 'err')
    return {(type(text) == 'string' or type(text) == 'number') and text or 'ERR unknown error', at}
  end
  -- Replace line numbers within our own libraries, which mean nothing to the author of the script.
  return {'ERR ' .. gsub(tostring(problem), '^quoit:%d+: ', at and sub(origin, 2) .. ':' .. at .. ': ' or ''), at}
end

local function respond(value)
  local kind = type(value)
  if kind == 'string' then
    return bulk(value)
  end
  local out = {}
  encode(out, value, 0)
  return concat(out)
end

-- Compile a script and store it under a name, and drop the one named `oldest`, if any. Returns an error message or nil.
local function define(name, source, oldest)
  if oldest then
    functions[oldest] = nil
  end
  python.begin()
  local chunk, problem = compile(source, '@user_script')
  functions[name] = chunk
  return problem
end

local function globals(own)
  own._G = own
  return setmetatable(own, world)
end

local function start(chunk, client_proto)
  stopped, chosen, loading, proto, resp, origin = false, nil, nil, client_proto, 2, chunk
  owes_reply = false
  reset_json()
  if hooks > HOOKS_MAX then
    forget_hooks()
  end
  held = nil
  -- A coroutine that a library keeps may have the trap in an unused register, so each script gets a new trap. The old
  -- one loses its finalizer, which could otherwise run while Python creates a string.
  local old = traps[1]
  if old then
    debug.setmetatable(old, nil)
  end
  traps[1] = newproxy(trap_model)
  seen_kb = collectgarbage('count')
  hook.pause = seen_kb > SMALL_KB and EARLY_LOOK or FIRST_LOOK
  sethook(watch, '', hook.pause)
  python.begin()
end

-- Returns true and the reply of a script or function, or false and an error message.
local function finish(name, ok, value)
  if ok then
    ok, value = pcall(respond, value)
  elseif type(value) == 'table' then
    value = value[1] .. ' script: ' .. name .. (value[2] and ', on ' .. origin .. ':' .. value[2] .. '.' or '')
  end
  env = nil
  sethook()
  if not ok and is_exception(value) then
    error(value)
  end
  return ok, value
end

local NO_GLOBALS = {}

-- Run a compiled script.
local function run(name, keys, argv, client_proto)
  env = globals({KEYS = keys, ARGV = argv})
  local body = setfenv(functions[name], env)
  start('@user_script', client_proto)
  local ok, value = xpcall(body, located)
  setfenv(body, NO_GLOBALS) -- The compiled script stays, and must not keep its arguments.
  return finish(name, ok, value)
end

-- Digest of a library -> {its globals, its functions}. As in Redis, the globals persist between calls.
local loaded = {}

-- Run the source of a library, which registers its functions. Returns an error message or nil.
local function load_library(digest, source)
  env = globals({}) -- Without it, the trap's finalizer would not ask the hook for a new trap.
  start('@user_function', 2)
  held = traps[1] -- No finalizer may run during compilation.
  local chunk, problem = compile(source, '@user_function')
  held = nil
  problem = problem and 'Error compiling function: ' .. problem
  if chunk then
    loading = {}
    local ok, value = xpcall(setfenv(chunk, env), located)
    if ok then
      loaded[digest] = {env, loading}
    elseif is_exception(value) then
      error(value)
    else
      problem = 'Error registering functions: ' .. (type(value) == 'table' and value[1] or value)
    end
  end
  env, loading = nil, nil
  sethook()
  return problem
end

local function call_function(digest, name, keys, argv, client_proto)
  env = loaded[digest][1]
  local body = loaded[digest][2][name]
  start('@user_function', client_proto)
  return finish(name, xpcall(function()
    return body(keys, argv)
  end, located))
end

-- Collect garbage. With `all`, drop all scripts and libraries first. With `digest`, only drop that library, because
-- hundreds of others may follow.
local function clear(all, digest)
  if all then
    functions, loaded = {}, {}
  elseif digest then
    loaded[digest] = nil
    return
  end
  pcall(error) -- After a stack overflow, Lua may refuse to shrink its stack until it has caught another error.
  collectgarbage()
end

return define, run, load_library, call_function, clear, function()
  env = nil
  sethook()
end
