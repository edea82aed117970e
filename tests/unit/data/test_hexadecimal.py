"""Scores and weights may be hexadecimal, because Redis reads them with strtod."""

import pytest

from quoit.wire import resp


@pytest.mark.parametrize(
    ("text", "score"), [("0x10", b"16"), ("-0X1.8p1", b"-3"), ("+0x.8", b"0.5"), ("0x0p9", b"0")]
)
def test_a_score_may_be_hexadecimal(shard, text, score):
    assert shard.run("ZINCRBY", "z", text, "a") == resp.bulk(score)
    assert shard.run("ZCOUNT", "z", text, text) == resp.ONE


@pytest.mark.parametrize(
    "text", ["ff", "1p3", "0x", "0x.", "0x1p", "0x1 ", "0x1\0", "0x1_0", "0x1p9999", "0xep-9999"]
)
def test_an_invalid_hexadecimal_score_is_refused(shard, text):
    assert shard.run("ZADD", "z", text, "a") == b"-ERR value is not a valid float\r\n"


def test_a_bound_that_is_too_large_for_a_double_is_infinite(shard):
    shard.run("ZADD", "z", "-inf", "a", "inf", "b")
    assert shard.run("ZCOUNT", "z", "-0x1p9999", "0x1p9999") == resp.integer(2)


def test_sort_reads_hexadecimal_elements(shard):
    shard.run("RPUSH", "l", "17", " 0x10", "3")
    assert shard.run("SORT", "l") == resp.bulk_array([b"3", b" 0x10", b"17"])


def test_a_hexadecimal_time_out_is_refused(shard):
    assert shard.run("BLPOP", "l", "0x10").startswith(b"-ERR timeout is not a float")
