"""Strings are ordered by their bytes, where Redis uses its locale (docs/reference/commands.md)."""

from quoit.wire import resp


def test_capital_letters_come_first_in_sort_and_in_scripts(shard):
    shard.run("RPUSH", "letters", "b", "A", "a", "B")
    assert shard.run("SORT", "letters", "ALPHA") == resp.bulk_array([b"A", b"B", b"a", b"b"])
    assert shard.run("EVAL", "return 'B' < 'a'", 0) == resp.ONE
