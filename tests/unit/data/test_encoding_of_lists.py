"""OBJECT ENCODING of lists whose elements are shorter than an entry of a listpack."""

import pytest


@pytest.mark.parametrize("element", ["", "1"])
def test_each_element_of_a_list_takes_at_least_two_bytes(shard, element):
    shard.run("RPUSH", "list", *[element] * 4_000)
    assert shard.run("OBJECT", "ENCODING", "list") == b"$8\r\nlistpack\r\n"
    shard.run("RPUSH", "list", *[element] * 200)
    assert shard.run("OBJECT", "ENCODING", "list") == b"$9\r\nquicklist\r\n"
