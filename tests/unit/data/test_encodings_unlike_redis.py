"""`cjson` and `cmsgpack` differ from those of Redis as docs/reference/commands.md says."""

from tests.unit.data.conftest import Shard


def test_cmsgpack_unpacks_binary_strings_and_skips_nil_keys():
    script = "return cjson.encode(cmsgpack.unpack(ARGV[1]))"
    assert Shard().run("EVAL", script, 0, b"\x82\xc0\x01\xc4\x01a\x02") == b'$7\r\n{"a":2}\r\n'


def test_cjson_keeps_a_large_key_beside_a_small_one():
    script = "return cjson.decode(cjson.encode({[2^32 + 1] = 5, [2] = 7}))['4294967297']"
    assert Shard().run("EVAL", script, 0) == b":5\r\n"
