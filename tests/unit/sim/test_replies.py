"""The checker of random commands: what it accepts, and what it finds."""

import random

import msgspec
import pytest

from quoit.data.commands.dump import seal
from quoit.data.record import HASH, LIST, SET
from quoit.sim.checkers.replies import Verdict, check_replies
from quoit.sim.clock import START_MS
from quoit.sim.commanders import Request, Series
from quoit.sim.history import FAIL, OK, UNKNOWN
from quoit.sim.random_commands import FAMILIES, FORMS, Mixer
from quoit.wire import resp

DEADLINE = START_MS + 1000
HOUR_MS = 3_600_000
FAR_MS = START_MS + 1000 * HOUR_MS
Story = list[tuple[str, bytes | str]]
"""(commands, reply or outcome), one after another, a tenth of a second apart."""


def judge(story: Story, error_ms: int = 0) -> Verdict:
    """The verdict on the story of a client, if clocks were wrong by up to `error_ms`."""
    mixer = Mixer(random.Random(1), "name", bulk=False)
    mixer.deadlines[DEADLINE] = None
    series = Series(mixer, 0)
    for number, (text, result) in enumerate(story):
        commands = [part.encode().split() for part in text.split(";")]
        request = Request(
            commands, ["strings"] * len(commands), len(commands) > 1, number * 100_000
        )
        request.ended_us = request.began_us
        request.outcome = result if isinstance(result, str) else OK
        request.reply = result if isinstance(result, bytes) else b""
        series.requests.append(request)
    return check_replies(series, -error_ms, error_ms)


@pytest.mark.parametrize(
    "story",
    [
        [("INCR n", b":1\r\n"), ("INCR n", FAIL), ("INCR n", b":2\r\n")],
        [("INCR n", UNKNOWN), ("INCR n", b":1\r\n"), ("GET n", b"$1\r\n2\r\n")],
        [("INCR n", UNKNOWN), ("INCR n", b":2\r\n"), ("GET n", b"$1\r\n2\r\n")],
        [("INCR n", UNKNOWN), ("GET n", b"$-1\r\n"), ("GET m", b"$-1\r\n"), ("GET n", b"$1\r\n1\r\n")],
        [("SADD s a;SCARD s", b"*2\r\n:1\r\n:1\r\n"), ("LPOP s", b"-WRONGTYPE Operation against a key "
          b"holding the wrong kind of value\r\n")],
        [("SET k v", b"+OK\r\n"), ("EXPIRE k 864000", b":1\r\n"), ("TTL k", b":863990\r\n")],
    ],
)  # fmt: skip
def test_replies_of_a_single_store_are_right(story: Story) -> None:
    verdict = judge(story)
    assert verdict.problem == ""
    assert verdict.checked == sum(isinstance(result, bytes) for _, result in story)


@pytest.mark.parametrize(
    ("story", "words"),
    [
        ([("INCR n", b":1\r\n"), ("INCR n", b":1\r\n")], "a single store says b':2"),
        ([("INCR n", UNKNOWN), ("GET n", b"$1\r\n2\r\n")], "says b'$-1\\r\\n' or b'$1\\r\\n1"),
        ([("INCR n", UNKNOWN), ("GET n", b"$1\r\n1\r\n"), ("GET n", b"$-1\r\n")], "got b'$-1"),
        ([("INCR n;INCR n", b"*2\r\n:1\r\n:1\r\n")], "MULTI INCR n; INCR n"),
        ([("SET k v", b"+OK\r\n"), ("EXPIRE k 864000", b":1\r\n"), ("TTL k", b":-1\r\n")], "TTL k"),
    ],
)
def test_a_wrong_reply_is_found(story: Story, words: str) -> None:
    assert words in judge(story).problem


def test_a_key_expires_when_a_clock_may_have_reached_its_deadline() -> None:
    alive: Story = [(f"SET k v PXAT {DEADLINE}", b"+OK\r\n"), ("GET k", b"$1\r\nv\r\n")]
    gone: Story = [("GET k", b"$-1\r\n")]
    assert "got b'$-1" in judge(alive + gone).problem
    assert judge(alive + gone, error_ms=2000).problem == ""
    assert judge(alive * 5 + gone * 2).problem == ""
    assert "got b'$1" in judge(alive * 5 + gone * 2 + alive[1:]).problem
    assert "got b'$1" in judge(alive + gone + alive[1:], error_ms=2000).problem


@pytest.mark.parametrize(("read", "unit_ms"), [("TTL k", 1000), ("PTTL k", 1)])
def test_clock_faults_that_add_up_widen_the_tolerance(read: str, unit_ms: int) -> None:
    left = b":%d\r\n" % ((864_000_000 - 7 * HOUR_MS) // unit_ms)
    story: Story = [("SET k v EX 864000", b"+OK\r\n"), (read, left)]
    assert judge(story, error_ms=HOUR_MS).problem
    assert not judge(story, error_ms=3 * HOUR_MS).problem


def test_the_checker_gives_up_after_many_unknown_outcomes() -> None:
    verdict = judge([("GET n", b"$-1\r\n"), *[("INCR n", UNKNOWN)] * 3, ("GET n", b"$1\r\n9\r\n")])
    assert verdict.gave_up
    assert (verdict.problem, verdict.checked) == ("", 1)


def test_every_form_can_be_filled_in() -> None:
    for seed in range(12):
        mixer = Mixer(random.Random(seed), "name", bulk=seed == 0)
        mixer.families = list(FAMILIES)
        made = [mixer.next(START_MS, functions=True) for _ in range(200)]
        assert {family for family, _ in made} <= set(FORMS)
        assert not any(b"{}" in word for _, words in made for word in words)


def _dump(**fields: tuple[bytes, int]) -> bytes:
    """The reply of DUMP for a hash whose fields have these values and expiry times."""
    named = {name.encode(): field for name, field in fields.items()}
    return resp.bulk(seal(HASH, msgspec.msgpack.encode(named)))


@pytest.mark.parametrize(
    ("reply", "is_right"),
    [
        (_dump(a=(b"1", FAR_MS), b=(b"2", 0)), True),
        # A shard whose clock is two hours behind has taken the keys (shard/retiming.py).
        (_dump(a=(b"1", FAR_MS - 2 * HOUR_MS), b=(b"2", 0)), True),
        (_dump(a=(b"1", FAR_MS - 24 * HOUR_MS), b=(b"2", 0)), False),
        (_dump(a=(b"1", 0), b=(b"2", 0)), False),
        (_dump(a=(b"1", FAR_MS - 2 * HOUR_MS), b=(b"2", FAR_MS)), False),
        (_dump(a=(b"0", FAR_MS - 2 * HOUR_MS), b=(b"2", 0)), False),
        (_dump(a=(b"1", FAR_MS - 2 * HOUR_MS)), False),
        (resp.bulk(b"damaged"), False),
        (_dump(b=(b"2", 0), a=(b"1", FAR_MS - 2 * HOUR_MS)), False),
    ],
)
def test_fields_may_expire_at_other_times_if_clocks_were_wrong(
    reply: bytes, is_right: bool
) -> None:
    story: Story = [
        ("HSET h a 1 b 2", b":2\r\n"),
        (f"HPEXPIREAT h {FAR_MS} FIELDS 1 a", b"*1\r\n:1\r\n"),
        ("DUMP h", reply),
    ]
    assert (judge(story, error_ms=2 * HOUR_MS).problem == "") == is_right
    assert (judge(story).problem == "") == (reply == _dump(a=(b"1", FAR_MS), b=(b"2", 0)))


def test_a_write_with_an_unknown_outcome_may_have_run_before_a_key_expired() -> None:
    story: Story = [(f"SET k v PXAT {DEADLINE}", b"+OK\r\n"), ("SETNX k w;INCR n", UNKNOWN)]
    story += [("GET other", b"$-1\r\n")] * 12 + [("GET n", b"$1\r\n1\r\n")]
    assert judge([*story, ("GET k", b"$-1\r\n")]).problem == ""
    assert judge([*story, ("GET k", b"$1\r\nw\r\n")]).problem == ""
    assert judge([*story, ("GET k", b"$1\r\nv\r\n")]).problem


@pytest.mark.parametrize("is_due", [False, True])
def test_a_hash_can_vanish_once_its_last_field_has_expired(is_due: bool) -> None:
    story: Story = [
        ("HSET h f v", b":1\r\n"),
        (f"HPEXPIREAT h {DEADLINE} FIELDS 1 f", b"*1\r\n:1\r\n"),
        *(12 if is_due else 2) * [("EXISTS h", b":1\r\n")],
        ("EXISTS h", b":0\r\n"),
    ]
    assert (judge(story).problem == "") == is_due
    assert judge([*story, ("EXISTS h", b":1\r\n")]).problem


def _dump_of(type_: int, elements: bytes) -> bytes:
    return resp.bulk(seal(type_, msgspec.msgpack.encode(elements.split())))


@pytest.mark.parametrize("read", ["SMEMBERS", "SUNION", "SINTER", "SDIFF", "DUMP"])
@pytest.mark.parametrize("members", [b"c a b", b"c a", b"c a d", b"c a b a", b""])
def test_only_the_order_of_a_set_may_differ(read: str, members: bytes) -> None:
    reply = _dump_of(SET, members) if read == "DUMP" else resp.bulk_array(members.split())
    added = ("SADD s a b c", b":3\r\n")
    is_right = members == b"c a b"
    assert (judge([added, (f"{read} s", reply)]).problem == "") == is_right
    for count in (3, 4):
        both = (f"{read} s;SCARD s", resp.array([reply, resp.integer(count)]))
        assert (judge([added, both]).problem == "") == (is_right and count == 3)


@pytest.mark.parametrize(
    ("write", "read", "reply"),
    [
        ("RPUSH k a b", "LRANGE k 0 -1", resp.bulk_array([b"b", b"a"])),
        ("RPUSH k a b", "DUMP k", _dump_of(LIST, b"b a")),
        ("HSET k a 1 b 2", "HKEYS k", resp.bulk_array([b"b", b"a"])),
        ("SADD k a b", "SORT k ALPHA", resp.bulk_array([b"b", b"a"])),
        ("SADD k a b", "DUMP k", _dump_of(LIST, b"a b")),
        ("SADD k a b", "DUMP k", resp.bulk(b"damaged")),
        ("SADD k a b", "SMEMBERS k", b"*2\r\n$1\r\na\r\n:1\r\n"),
    ],
)
def test_other_orders_and_types_are_wrong(write: str, read: str, reply: bytes) -> None:
    assert f"{read} (ok) got" in judge([(write, b":2\r\n"), (read, reply)]).problem
