-- cjson: a replacement for the library lua-cjson, which is part of Redis.

-- `check` stops a script whose time is over, and `take` converts arguments (see sandbox.lua). `null` is that of an
-- earlier instance of the library, or nil.
local check, take, null = ...

local find, format, gsub, byte, char, sub = string.find, string.format, string.gsub, string.byte, string.char, string.sub
local concat, floor = table.concat, math.floor

if not null then
  null = newproxy(true)
  local methods = getmetatable(null)
  methods.__metatable = false
  function methods.__tostring()
    return 'userdata: (nil)' -- In Redis it is a null pointer.
  end
end

local DEFAULTS = {
  decode_depth = 1000, encode_depth = 1000, precision = 14, invalid_encode = false, invalid_decode = true,
  sparse_convert = false, sparse_ratio = 2, sparse_safe = 10, keep_buffer = true,
}
local settings = DEFAULTS

-- Encoding

local escapes = {
  ['"'] = '\\"', ['\\'] = '\\\\', ['/'] = '\\/', ['\b'] = '\\b', ['\t'] = '\\t', ['\n'] = '\\n', ['\f'] = '\\f',
  ['\r'] = '\\r', ['\127'] = '\\u007f',
}
for code = 0, 31 do
  escapes[char(code)] = escapes[char(code)] or format('\\u%04x', code)
end

local SPECIAL = '[%c"\\/]'
local LONG = 2e4

local function quoted(text)
  if #text <= LONG then
    return '"' .. gsub(text, SPECIAL, escapes) .. '"'
  end
  local parts = {}
  for from = 1, #text, LONG do
    check()
    parts[#parts + 1] = gsub(sub(text, from, from + LONG - 1), SPECIAL, escapes)
  end
  return '"' .. concat(parts) .. '"'
end

local function refuse(value, reason)
  error('Cannot serialise ' .. type(value) .. ': ' .. reason)
end

local function number_text(value)
  if value ~= value or value == math.huge or value == -math.huge then
    if settings.invalid_encode == 'null' then
      return 'null'
    elseif not settings.invalid_encode then
      refuse(value, 'must not be NaN or Inf')
    end
    return value ~= value and 'nan' or value > 0 and 'inf' or '-inf'
  end
  return format('%.' .. settings.precision .. 'g', value)
end

-- The length of a table that is encoded as an array, or 0 for other tables. As in Redis, a key that does not fit into an
-- int, such as a time in milliseconds, makes the table an object.
local function array_length(value)
  local last, count = 0, 0
  for key in next, value do
    if type(key) ~= 'number' or key < 1 or key >= 2 ^ 31 or floor(key) ~= key then
      return 0
    end
    last = key > last and key or last
    count = count + 1
  end
  if settings.sparse_ratio > 0 and last > count * settings.sparse_ratio and last > settings.sparse_safe then
    if not settings.sparse_convert then
      refuse(value, 'excessively sparse array')
    end
    return 0
  end
  return last
end

local encode_value

-- These functions append to `out`, which has `count` parts, and return the new count.
local function encode_table(out, count, value, depth)
  if depth > settings.encode_depth then
    error('Cannot serialise, excessive nesting (' .. depth .. ')')
  end
  local length = array_length(value)
  local comma = ''
  if length > 0 then
    out[count + 1] = '['
    count = count + 1
    for place = 1, length do
      out[count + 1] = comma
      count = encode_value(out, count + 1, rawget(value, place), depth)
      comma = ','
    end
    out[count + 1] = ']'
    return count + 1
  end
  out[count + 1] = '{'
  count = count + 1
  for key, item in next, value do
    if type(key) == 'number' then
      key = '"' .. number_text(key) .. '"'
    elseif type(key) == 'string' then
      key = quoted(key)
    else
      refuse(key, 'table key must be a number or string')
    end
    out[count + 1] = comma .. key .. ':'
    count = encode_value(out, count + 1, item, depth)
    comma = ','
  end
  out[count + 1] = '}'
  return count + 1
end

function encode_value(out, count, value, depth)
  local kind = type(value)
  if kind == 'table' then
    return encode_table(out, count, value, depth + 1)
  elseif kind == 'string' then
    out[count + 1] = quoted(value)
  elseif kind == 'number' then
    out[count + 1] = number_text(value)
  elseif kind == 'boolean' then
    out[count + 1] = value and 'true' or 'false'
  elseif value == nil or value == null then
    out[count + 1] = 'null'
  else
    refuse(value, 'type not supported')
  end
  return count + 1
end

-- Decoding

local tokens = {
  ['{'] = 'T_OBJ_BEGIN', ['}'] = 'T_OBJ_END', ['['] = 'T_ARR_BEGIN', [']'] = 'T_ARR_END', [','] = 'T_COMMA',
  [':'] = 'T_COLON', ['"'] = 'T_STRING', [''] = 'T_END', t = 'T_BOOLEAN', f = 'T_BOOLEAN', n = 'T_NULL',
}
local words = {t = {'true', true}, f = {'false', false}, n = {'null', null}}
local specials = {infinity = math.huge, inf = math.huge, nan = math.abs(0 / 0)} -- 0 / 0 may have a sign.
local plain = {b = '\b', f = '\f', n = '\n', r = '\r', t = '\t', ['"'] = '"', ['\\'] = '\\', ['/'] = '/'}

local function fail(expected, found, at)
  error('Expected ' .. expected .. ' but found ' .. found .. ' at character ' .. at)
end

-- The type of the token at `at`, for error messages.
local function token(text, at)
  local first = sub(text, at, at)
  if find(first, '[%d-]') then
    return find(text, '^-?%d', at) and 'T_NUMBER' or 'invalid number'
  elseif words[first] and sub(text, at, at + #words[first][1] - 1) ~= words[first][1] then
    return 'invalid token'
  end
  return tokens[first] or 'invalid token'
end

local function expect(expected, text, at)
  fail(expected, token(text, at), at)
end

local function skip(text, at)
  return find(text, '[^ \t\r\n]', at) or #text + 1
end

local function utf8(code)
  if code < 0x80 then
    return char(code)
  elseif code < 0x800 then
    return char(0xC0 + floor(code / 0x40), 0x80 + code % 0x40)
  elseif code < 0x10000 then
    return char(0xE0 + floor(code / 0x1000), 0x80 + floor(code / 0x40) % 0x40, 0x80 + code % 0x40)
  end
  return char(
    0xF0 + floor(code / 0x40000), 0x80 + floor(code / 0x1000) % 0x40, 0x80 + floor(code / 0x40) % 0x40,
    0x80 + code % 0x40
  )
end

local function unit(text, at)
  local _, _, digits = find(text, '^\\u(%x%x%x%x)', at)
  return digits and tonumber(digits, 16)
end

-- The character of the escape sequence at `at`, and the position after it.
local function unescape(text, at)
  local simple = plain[sub(text, at + 1, at + 1)]
  if simple then
    return simple, at + 2
  elseif sub(text, at + 1, at + 1) ~= 'u' then
    fail('value', 'invalid escape code', at)
  end
  local code = unit(text, at)
  if code and code >= 0xD800 and code < 0xE000 then
    local second = code < 0xDC00 and unit(text, at + 6)
    if second and second >= 0xDC00 and second < 0xE000 then
      return utf8(0x10000 + (code - 0xD800) * 0x400 + second - 0xDC00), at + 12
    end
    code = nil
  end
  if not code then
    fail('value', 'invalid unicode escape code', at)
  end
  return utf8(code), at + 6
end

-- The string whose opening quotation mark is at `at`, and the position after the string.
local function decode_string(text, at)
  local parts, count = nil, 0
  local from = at + 1
  while true do
    local stop = find(text, '["\\%z]', from) or #text + 1
    if stop - from > LONG then
      check()
    end
    local mark = sub(text, stop, stop)
    if mark == '"' then
      if not parts then
        return sub(text, from, stop - 1), stop + 1
      end
      parts[count + 1] = sub(text, from, stop - 1)
      return concat(parts), stop + 1
    elseif mark ~= '\\' then
      fail('value', 'unexpected end of string', stop)
    end
    parts = parts or {}
    parts[count + 1] = sub(text, from, stop - 1)
    parts[count + 2], from = unescape(text, stop)
    count = count + 2
  end
end

local decode_value

local function deeper(depth, at)
  if depth >= settings.decode_depth then
    error('Found too many nested data structures (' .. depth + 1 .. ') at character ' .. at)
  end
  return depth + 1
end

local function decode_object(text, at, depth)
  depth = deeper(depth, at)
  local object = {}
  at = skip(text, at + 1)
  if byte(text, at) == 125 then
    return object, at + 1
  end
  while true do
    if byte(text, at) ~= 34 then
      expect('object key string', text, at)
    end
    local key
    key, at = decode_string(text, at)
    at = skip(text, at)
    if byte(text, at) ~= 58 then
      expect('colon', text, at)
    end
    object[key], at = decode_value(text, skip(text, at + 1), depth)
    at = skip(text, at)
    local mark = byte(text, at)
    if mark == 125 then
      return object, at + 1
    elseif mark ~= 44 then
      expect('comma or object end', text, at)
    end
    at = skip(text, at + 1)
  end
end

local function decode_array(text, at, depth)
  depth = deeper(depth, at)
  local array, count = {}, 0
  at = skip(text, at + 1)
  if byte(text, at) == 93 then
    return array, at + 1
  end
  while true do
    count = count + 1
    array[count], at = decode_value(text, at, depth)
    at = skip(text, at)
    local mark = byte(text, at)
    if mark == 93 then
      return array, at + 1
    elseif mark ~= 44 then
      expect('comma or array end', text, at)
    end
    at = skip(text, at + 1)
  end
end

function decode_value(text, at, depth)
  local first = byte(text, at)
  if first == 34 then
    return decode_string(text, at)
  elseif first == 123 then
    return decode_object(text, at, depth)
  elseif first == 91 then
    return decode_array(text, at, depth)
  end
  local word = words[sub(text, at, at)]
  if word and sub(text, at, at + #word[1] - 1) == word[1] then
    return word[2], at + #word[1]
  end
  local _, stop = find(text, '^[-+]?%d+%.?%d*', at)
  stop = stop or select(2, find(text, '^[-+]%.%d+', at))
  if stop then
    local _, longer = find(text, '^[eE][+-]?%d+', stop + 1)
    stop = longer or stop
    if not settings.invalid_decode and (first == 43 or find(text, '^-?0%d', at)) then
      fail('value', 'invalid number', at)
    end
    if settings.invalid_decode and find(text, '^[-+]?0[xX]%.?%x', at) then
      _, stop = find(text, '^[-+]?0[xX]%x*%.?%x*', at)
      stop = select(2, find(text, '^[pP][+-]?%d+', stop + 1)) or stop
    end
    return tonumber(sub(text, at, stop)), stop + 1
  end
  local _, last, sign, name = find(text, '^([-+]?)(%a+)', at)
  local special = settings.invalid_decode and name and specials[string.lower(name)]
  if not special then
    expect('value', text, at)
  end
  return sign == '-' and -special or special, last + 1
end

-- The library

local cjson = {_NAME = 'cjson', _VERSION = '2.1.0', null = null}

function cjson.encode(...)
  if select('#', ...) ~= 1 then
    error("bad argument #1 to 'encode' (expected 1 argument)", 2)
  end
  local out = {}
  encode_value(out, 0, (...), 0)
  return concat(out)
end

function cjson.decode(...)
  if select('#', ...) ~= 1 then
    error("bad argument #1 to 'decode' (expected 1 argument)", 2)
  end
  local text = take.string((...), 1, 'decode')
  local value, at = decode_value(text, skip(text, 1), 0)
  at = skip(text, at)
  if at <= #text then
    expect('the end', text, at)
  end
  return value
end

local function set(name, value)
  if value ~= nil then
    if settings == DEFAULTS then
      settings = setmetatable({}, {__index = DEFAULTS})
    end
    settings[name] = value
  end
  return settings[name]
end

local function whole(name, low, high)
  return function(value)
    value = value == nil and settings[name] or take.integer(value, 1, '?')
    if value < low or value > high then
      error('bad argument #1 (expected integer between ' .. low .. ' and ' .. high .. ')', 2)
    end
    return set(name, value)
  end
end

local function switch(name, extra)
  return function(value)
    if value == 'off' or value == 'on' then
      value = value == 'on'
    elseif value ~= nil and type(value) ~= 'boolean' and value ~= extra then
      error("bad argument #1 (invalid option '" .. tostring(value) .. "')", 2)
    end
    return set(name, value)
  end
end

cjson.encode_max_depth = whole('encode_depth', 1, 2 ^ 31 - 1)
cjson.decode_max_depth = whole('decode_depth', 1, 2 ^ 31 - 1)
cjson.encode_number_precision = whole('precision', 1, 14)
cjson.encode_keep_buffer = switch('keep_buffer')
cjson.encode_invalid_numbers = switch('invalid_encode', 'null')
cjson.decode_invalid_numbers = switch('invalid_decode')

function cjson.encode_sparse_array(convert, ratio, safe)
  return switch('sparse_convert')(convert), whole('sparse_ratio', 0, 2 ^ 31 - 1)(ratio),
    whole('sparse_safe', 0, 2 ^ 31 - 1)(safe)
end

-- The second function resets the settings that a script has changed.
return cjson, function()
  settings = DEFAULTS
end
