-- cmsgpack: MessagePack (https://github.com/msgpack/msgpack/blob/master/spec.md), encoded as in Redis.
-- `struct` encodes floating-point numbers, and `take` converts arguments (see sandbox.lua).

local struct, take = ...

local byte, char, sub, concat, floor = string.byte, string.char, string.sub, table.concat, math.floor

local NESTING_MAX = 16

-- An integer as `size` big-endian bytes.
local function bytes(value, size)
  local codes = {}
  for place = size, 1, -1 do
    codes[place] = value % 256
    value = floor(value / 256)
  end
  return char(unpack(codes))
end

local function integer(value)
  if value >= 0 then
    if value < 0x80 then
      return char(value)
    elseif value < 0x100 then
      return '\204' .. char(value)
    elseif value < 0x10000 then
      return '\205' .. bytes(value, 2)
    elseif value < 2 ^ 32 then
      return '\206' .. bytes(value, 4)
    end
    return '\207' .. bytes(value, 8)
  elseif value >= -0x20 then
    return char(0x100 + value)
  elseif value >= -0x80 then
    return '\208' .. bytes(value, 1)
  elseif value >= -0x8000 then
    return '\209' .. bytes(value, 2)
  elseif value >= -2 ^ 31 then
    return '\210' .. bytes(value, 4)
  end
  return '\211' .. bytes(value, 8)
end

local function number(value)
  if value == floor(value) and value >= -2 ^ 63 and value < 2 ^ 63 then
    return integer(value)
  end
  local short = struct.pack('>f', value)
  if struct.unpack('>f', short) == value then
    return '\202' .. short
  end
  return '\203' .. struct.pack('>d', value)
end

-- The head of a string, an array or a map: `small` and the length in one byte if that is below `limit`, else one of
-- the codes with the length in 1, 2 or 4 bytes.
local function head(length, small, limit, one, two, four)
  if length < limit then
    return char(small + length)
  elseif one and length < 0x100 then
    return char(one, length)
  elseif length < 0x10000 then
    return char(two) .. bytes(length, 2)
  end
  return char(four) .. bytes(length, 4)
end

local function pack(out, value, depth)
  local kind = type(value)
  if kind == 'string' then
    out[#out + 1] = head(#value, 0xA0, 32, 0xD9, 0xDA, 0xDB)
    out[#out + 1] = value
  elseif kind == 'number' then
    out[#out + 1] = number(value)
  elseif kind == 'boolean' then
    out[#out + 1] = value and '\195' or '\194'
  elseif kind ~= 'table' or depth == NESTING_MAX then
    out[#out + 1] = '\192'
  else
    local last, count, array = 0, 0, true
    for key in next, value do
      count = count + 1
      if type(key) ~= 'number' or key < 1 or floor(key) ~= key then
        array = false
      elseif key > last then
        last = key
      end
    end
    if array and last == count then
      out[#out + 1] = head(count, 0x90, 16, nil, 0xDC, 0xDD)
      for place = 1, count do
        pack(out, rawget(value, place), depth + 1)
      end
    else
      out[#out + 1] = head(count, 0x80, 16, nil, 0xDE, 0xDF)
      for key, item in next, value do
        pack(out, key, depth + 1)
        pack(out, item, depth + 1)
      end
    end
  end
end

local function need(text, at, size)
  if at + size - 1 > #text then
    error('Missing bytes in input.')
  end
end

-- Integers of 8 bytes are put together from two halves, so that they are rounded only once.
local function unsigned(text, at, size)
  need(text, at, size)
  if size == 8 then
    return unsigned(text, at, 4) * 2 ^ 32 + unsigned(text, at + 4, 4), at + 8
  end
  local value = 0
  for place = at, at + size - 1 do
    value = value * 256 + byte(text, place)
  end
  return value, at + size
end

local function signed(text, at, size)
  if size == 8 then
    return signed(text, at, 4) * 2 ^ 32 + unsigned(text, at + 4, 4), at + 8
  end
  local half = 2 ^ (8 * size - 1)
  return (unsigned(text, at, size) + half) % (2 * half) - half, at + size
end

local unpack_value

local function string_of(text, at, length)
  need(text, at, length)
  return sub(text, at, at + length - 1), at + length
end

local function array_of(text, at, length)
  local array = {}
  for place = 1, length do
    array[place], at = unpack_value(text, at)
  end
  return array, at
end

local function map_of(text, at, length)
  local map = {}
  for _ = 1, length do
    local key, value
    key, at = unpack_value(text, at)
    value, at = unpack_value(text, at)
    if key ~= nil and key == key then
      map[key] = value
    end
  end
  return map, at
end

-- Code -> size of the length, kind of the data after it
local long = {
  [0xC4] = {1, string_of}, [0xC5] = {2, string_of}, [0xC6] = {4, string_of}, [0xD9] = {1, string_of},
  [0xDA] = {2, string_of}, [0xDB] = {4, string_of}, [0xDC] = {2, array_of}, [0xDD] = {4, array_of},
  [0xDE] = {2, map_of}, [0xDF] = {4, map_of},
}

-- The value at `at`, and the position after it.
function unpack_value(text, at)
  local code
  code, at = unsigned(text, at, 1)
  if code < 0x80 then
    return code, at
  elseif code < 0x90 then
    return map_of(text, at, code - 0x80)
  elseif code < 0xA0 then
    return array_of(text, at, code - 0x90)
  elseif code < 0xC0 then
    return string_of(text, at, code - 0xA0)
  elseif code >= 0xE0 then
    return code - 0x100, at
  elseif code == 0xC0 then
    return nil, at
  elseif code == 0xC2 or code == 0xC3 then
    return code == 0xC3, at
  elseif code == 0xCA or code == 0xCB then
    local size = code == 0xCA and 4 or 8
    need(text, at, size)
    return struct.unpack(size == 4 and '>f' or '>d', sub(text, at, at + size - 1)), at + size
  elseif code >= 0xCC and code <= 0xCF then
    return unsigned(text, at, 2 ^ (code - 0xCC))
  elseif code >= 0xD0 and code <= 0xD3 then
    return signed(text, at, 2 ^ (code - 0xD0))
  elseif long[code] then
    local length
    length, at = unsigned(text, at, long[code][1])
    return long[code][2](text, at, length)
  end
  error('Bad data format in input.')
end

local cmsgpack = {
  _NAME = 'cmsgpack', _VERSION = 'lua-cmsgpack 0.4.0', _DESCRIPTION = 'MessagePack C implementation for Lua',
}

function cmsgpack.pack(...)
  local count = select('#', ...)
  if count == 0 then
    error("bad argument #0 to 'pack' (MessagePack pack needs input.)", 2)
  end
  local out = {}
  for number = 1, count do
    pack(out, (select(number, ...)), 0)
  end
  return concat(out)
end

-- Up to `limit` values from `offset` on, their number, and the offset after them, or -1 at the end of the text.
local function some(text, limit, offset)
  text = take.string(text, 1, 'unpack')
  if limit < 0 or offset < 0 then
    error('Invalid request to unpack with offset of ' .. offset .. ' and limit of ' .. limit .. '.', 3)
  elseif offset > #text then
    error('Start offset ' .. offset .. ' greater than input length ' .. #text .. '.', 3)
  end
  local values, count, at = {}, 0, offset + 1
  while at <= #text and count < limit do
    count = count + 1
    values[count], at = unpack_value(text, at)
  end
  return values, count, at > #text and -1 or at - 1
end

function cmsgpack.unpack(text)
  local values, count = some(text, math.huge, 0)
  return unpack(values, 1, count)
end

function cmsgpack.unpack_one(text, offset)
  local values, count, following = some(text, 1, take.integer(offset or 0, 2, 'unpack_one'))
  return following, unpack(values, 1, count)
end

function cmsgpack.unpack_limit(text, limit, offset)
  limit, offset = take.integer(limit, 2, 'unpack_limit'), take.integer(offset or 0, 3, 'unpack_limit')
  if limit == 0 and offset == 0 then
    return cmsgpack.unpack(text)
  end
  local values, count, following = some(text, limit, offset)
  return following, unpack(values, 1, count)
end

return cmsgpack
