"""Lua scripts and functions as in Redis 7.2.

cache.py         a node's cache of scripts by SHA1
library.py       how a shard stores libraries of functions
interpreter.py   the Lua runtime, its limits, and the Python functions that Lua calls
calls.py         redis.call: a command within a script
packing.py       the libraries `struct` and `bit`
sandbox.lua      the environment of a script
patterns.lua     string.find and similar functions with bounded run time
shifts.lua       table.insert and table.remove with bounded run time
json.lua, msgpack.lua   the libraries `cjson` and `cmsgpack`
"""
