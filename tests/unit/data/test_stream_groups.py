"""What XINFO tells about the groups of a stream, and what XREAD finds at its end."""

import random

import hiredis
import pytest
from tests.unit.data.conftest import Shard

from quoit.data.collections import stream


def _reply(shard: Shard, text: str) -> object:
    reader = hiredis.Reader()
    reader.feed(shard.run(*text.encode().split()))
    return reader.gets()


@pytest.mark.parametrize("seed", range(10))
def test_the_lag_of_a_group_is_what_it_can_still_read(shard: Shard, seed: int) -> None:
    """Autoscalers start and stop workers by it, also after entries were trimmed or deleted."""
    rng = random.Random(seed)
    _reply(shard, "XGROUP CREATE s g 0 MKSTREAM")
    for number in range(1, 60):
        _reply(shard, f"XADD s {number} f v")
        _reply(
            shard,
            rng.choice(
                (
                    f"XTRIM s MAXLEN {rng.randrange(5)}",
                    f"XDEL s {rng.randrange(1, number + 1)}",
                    f"XGROUP SETID s g {rng.randrange(number + 3)}",
                    "XREADGROUP GROUP g c COUNT 2 STREAMS s >",
                    "XLEN s",
                )
            ),
        )
        [facts] = _reply(shard, "XINFO GROUPS s")  # type: ignore[misc]
        last = facts[facts.index(b"last-delivered-id") + 1].decode()
        waiting = _reply(shard, f"XRANGE s ({last} +")
        assert facts[facts.index(b"lag") + 1] == len(waiting)  # type: ignore[arg-type]


def test_the_last_entry_is_the_last_that_was_not_deleted(shard: Shard) -> None:
    _reply(shard, "XADD s 1 f v")
    _reply(shard, "XADD s 2 f v")
    last = _reply(shard, "XREAD STREAMS s +")
    _reply(shard, "XADD s 3 f v")
    _reply(shard, "XDEL s 3")
    assert _reply(shard, "XREAD STREAMS s +") == last == [[b"s", [[b"2-0", [b"f", b"v"]]]]]
    _reply(shard, "XTRIM s MAXLEN 0")
    assert _reply(shard, "XREAD STREAMS s +") is None


def test_xinfo_looks_at_each_pending_entry_only_once(
    shard: Shard, monkeypatch: pytest.MonkeyPatch
) -> None:
    consumers, each = 60, 12
    add = [b"XADD", b"s", b"*", b"f", b"v"]
    shard.batch(*[add] * (consumers * each), [b"XGROUP", b"CREATE", b"s", b"g", b"0"])
    read = [b"XREADGROUP", b"GROUP", b"g", b"", b"COUNT", b"%d" % each, b"STREAMS", b"s", b">"]
    shard.batch(*[[*read[:3], b"c%d" % number, *read[4:]] for number in range(consumers)])
    looks = []
    decode = stream.decode_pending
    monkeypatch.setattr(stream, "decode_pending", lambda raw: looks.append(raw) or decode(raw))
    for count, shown in ((3, 3), (0, each)):
        looks.clear()
        reply = shard.run("XINFO", "STREAM", "s", "FULL", "COUNT", count)
        own = reply.split(b"$9\r\nconsumers\r\n")[1].split(b"$9\r\npel-count\r\n")[1:]
        assert [one.split(b"\r\n")[3] for one in own] == [b"*%d" % shown] * consumers
        assert len(looks) <= 2 * consumers * each


@pytest.mark.parametrize(
    "again", ["XCLAIM s g c 0 1-0", "XAUTOCLAIM s g c 0 0", "XREADGROUP GROUP g c STREAMS s 0"]
)
def test_the_count_of_deliveries_stays_an_integer_that_clients_can_read(
    shard: Shard, again: str
) -> None:
    most = 2**63 - 1
    _reply(shard, "XADD s 1-0 f v")
    _reply(shard, "XGROUP CREATE s g 0")
    _reply(shard, f"XCLAIM s g c 0 1-0 FORCE RETRYCOUNT {most}")
    _reply(shard, again)
    assert shard.run("XPENDING", "s", "g", "-", "+", 1).endswith(b":%d\r\n" % most)


def test_the_counts_of_added_and_read_entries_stay_integers_that_clients_can_read(
    shard: Shard,
) -> None:
    most = 2**63 - 1
    _reply(shard, "XADD s 1-0 f v")
    _reply(shard, f"XSETID s 1-0 ENTRIESADDED {most}")
    _reply(shard, f"XGROUP CREATE s g 1-0 ENTRIESREAD {most}")
    _reply(shard, "XADD s 2-0 f v")
    _reply(shard, "XREADGROUP GROUP g c STREAMS s >")
    assert b"entries-added\r\n:%d\r\n" % most in shard.run("XINFO", "STREAM", "s")
    assert b"entries-read\r\n:%d\r\n" % most in shard.run("XINFO", "GROUPS", "s")


@pytest.mark.parametrize(
    ("options", "numbers", "passes_others"),
    [
        ("2 2 10", [2], False),
        ("- 3 10", [1, 2], False),
        ("- + 2", [1, 2], False),
        ("3 + 0", [], False),
        ("IDLE 100000 - 2 1", [], False),
        ("- + 3", [1, 2, 200], True),  # The manual states this limit.
    ],
)
def test_xpending_looks_no_further_than_its_range_and_count_for_a_consumer(
    shard: Shard,
    monkeypatch: pytest.MonkeyPatch,
    options: str,
    numbers: list[int],
    passes_others: bool,
) -> None:
    shard.batch(*[[b"XADD", b"s", b"%d" % number, b"f", b"v"] for number in range(1, 201)])
    _reply(shard, "XGROUP CREATE s g 0")
    for name, count in (("own", 2), ("other", 197), ("own", 1)):
        _reply(shard, f"XREADGROUP GROUP g {name} COUNT {count} STREAMS s >")
    looks = []
    decode = stream.decode_pending
    monkeypatch.setattr(stream, "decode_pending", lambda raw: looks.append(raw) or decode(raw))
    rows = _reply(shard, f"XPENDING s g {options} own")
    assert isinstance(rows, list)
    assert [row[0] for row in rows] == [b"%d-0" % number for number in numbers]
    assert (len(looks) > 3) == passes_others


@pytest.mark.parametrize("behind_ms", [1, 300])
def test_a_consumers_times_are_not_negative_in_a_shard_whose_time_is_behind(
    shard: Shard, behind_ms: int
) -> None:
    """A stream keeps its times if it moves between shards whose clocks differ by less than a second. An
    `inactive` of -1 means that the consumer has never got an entry."""
    for text in ("XADD s 1 f v", "XGROUP CREATE s g 0", "XREADGROUP GROUP g c STREAMS s >"):
        _reply(shard, text)
    shard.now_ms -= behind_ms
    facts = [b"name", b"c", b"pending", 1, b"idle", 0, b"inactive", 0]
    assert _reply(shard, "XINFO CONSUMERS s g") == [facts]
