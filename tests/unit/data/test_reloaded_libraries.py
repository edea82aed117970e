"""A library is loaded again whenever the effects of a call may be lost, so loading must be cheap."""

from quoit.data.scripts import varargs

LIBRARY = """#!lua name=counter
local count = 0
local function add(a, b, c, d, ...) count = count + ... end
redis.register_function('count', function(_, args)
  add(0, 0, 0, 0, {})
  assert(not args[1])
  return count
end)"""


def test_a_failed_call_resets_the_variables_without_rewriting_the_library(shard, monkeypatch):
    shard.run("FUNCTION", "LOAD", LIBRARY.format(1))
    scanned, tokens = [], varargs._tokens
    monkeypatch.setattr(varargs, "_tokens", lambda source: scanned.append(source) or tokens(source))
    assert shard.run("FCALL", "count", 0, "fail").startswith(b"-ERR")
    assert shard.run("FCALL", "count", 0) == b":1\r\n"
    assert not scanned

    shard.run("FUNCTION", "LOAD", "REPLACE", LIBRARY.format(5))
    assert shard.run("FCALL", "count", 0) == b":5\r\n"
    assert scanned
