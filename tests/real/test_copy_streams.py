"""`quoit copy` of unusual streams."""

import pytest

from quoit.copying import reading
from tests.real.test_copy import (  # noqa: F401  (fixtures)
    copy,
    new,
    old,
    servers,
    small_pieces,
    snapshot,
    state,
)

# ruff: noqa: F811  (Tests name the fixtures that are imported.)

pytestmark = pytest.mark.slow

TRIMMED = """
XADD jobs 3-1 n 1 | XADD jobs 500-1 n 2 | XGROUP CREATE jobs g 0 | XREADGROUP GROUP g ann STREAMS jobs >
XTRIM jobs MAXLEN 0 | XSETID jobs 0-1
"""


@pytest.mark.parametrize("length", [1, 5, 300])
@pytest.mark.parametrize("into_redis", [False, True])
def test_a_stream_keeps_a_last_id_that_is_below_a_pending_entry(
    old, new, small_pieces, length, into_redis
):
    source, target = (new, old) if into_redis else (old, new)
    source.play(TRIMMED)
    source.all(("XADD", "jobs", f"{n + 1}-0", "n", n) for n in range(length))
    source.play("XGROUP SETID jobs g 0 | XREADGROUP GROUP g bob COUNT 2 STREAMS jobs >")
    assert copy(source.url, target.url) == 0
    assert snapshot(target) == snapshot(source)


def test_a_stream_keeps_a_last_id_that_is_below_its_greatest_deleted_one(old, new, monkeypatch):
    """Redis 7.0 lets XSETID make such a stream. The server of these tests does not."""
    old.play("XADD jobs 1-1 n 1 | XSETID jobs 9-1")
    parse = reading._stream

    def with_deleted(info):
        return parse(info | {b"max-deleted-entry-id": b"10-1"})

    monkeypatch.setattr(reading, "_stream", with_deleted)
    assert copy(old.url, new.url) == 0
    assert new.call("XADD", "jobs", "9-*", "n", 2) == b"9-2"


def test_a_stream_is_copied_with_a_pending_entry_that_has_no_consumer(old, new, monkeypatch):
    """XNACK of Redis 8.8 makes such an entry. The server of these tests lacks that command."""
    old.play("XADD jobs 1-1 n 1 | XGROUP CREATE jobs g 0 | XREADGROUP GROUP g ann STREAMS jobs >")
    parse = reading._stream

    def released(info):
        reading.facts(info[b"groups"][0])[b"pending"][0][1] = b""
        return parse(info)

    monkeypatch.setattr(reading, "_stream", released)
    assert copy(old.url, new.url) == 0
    assert new.call("XAUTOCLAIM", "jobs", "g", "bob", 0, 0, "JUSTID")[1] == [b"1-1"]


@pytest.mark.parametrize(("fields", "size"), [(3, 11 * 2**20), (2**19, 1)])
def test_an_entry_that_exceeds_a_command_of_quoit_is_named_and_the_other_keys_are_copied(
    old, new, capsys, fields, size
):
    old.call("XADD", "jobs", "1-1", *[b"f", b"x" * size] * fields)
    old.play("SELECT 1 | SET other 1")
    assert copy(old.url, new.url) == 1
    assert "too large for one command" in capsys.readouterr().err
    assert list(snapshot(new)) == ["libraries", (1, b"other")]


@pytest.mark.parametrize(
    "commands",
    [
        "XSETID jobs 1-1 ENTRIESADDED {most} | XADD jobs 2-1 n 2",
        "XSETID jobs 1-1 ENTRIESADDED {most} | XGROUP SETID jobs g 1-1 ENTRIESREAD {most}"
        " | XADD jobs 2-1 n 2 | XREADGROUP GROUP g ann STREAMS jobs >",
        "XCLAIM jobs g ann 0 1-1 RETRYCOUNT {most} | XCLAIM jobs g ann 0 1-1",
    ],
)
def test_a_counter_that_has_overflowed_does_not_set_a_group_back(old, new, capsys, commands):
    old.call("XADD", "jobs", "1-1", "n", 1)
    old.call("XGROUP", "CREATE", "jobs", "g", 0)
    old.call("XREADGROUP", "GROUP", "g", "ann", "STREAMS", "jobs", ">")
    old.all(command.split() for command in commands.format(most=2**63 - 1).split("|"))
    assert copy(old.url, new.url) == 0
    assert "not copied" not in capsys.readouterr().err
    read = ("XREADGROUP", "GROUP", "g", "bob", "STREAMS", "jobs", ">")
    assert new.call(*read) == old.call(*read)
