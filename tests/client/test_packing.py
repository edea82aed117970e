"""Connections read the commands that a library has packed back from their bytes."""

from typing import Any

import hiredis
import pytest

from quoit.client.packing import as_pipeline

_GET = hiredis.pack_command(("GET", "a"))
_SET = hiredis.pack_command(("SET", "a", "END"))


def test_only_whole_commands_are_counted() -> None:
    data = _GET + _SET + _GET
    whole = {len(_GET): [b"GET"], len(_GET + _SET): [b"GET", b"SET"]}
    for end in range(len(data)):
        packed = as_pipeline([data[:end]])
        assert (packed.names, packed.is_counted) == (whole.get(end, [""]), end in whole)
        assert as_pipeline([data[:end], data[end:]]).names == [b"GET", b"SET", b"GET"]
        assert as_pipeline([data[end:]]).is_counted == (end in (0, *whole))


def test_an_inline_write_after_a_read_is_not_taken_for_a_read() -> None:
    assert as_pipeline([_GET + b"INCR a\r\n"]).names == [""]


def test_hiredis_gets_a_joined_pipeline_in_pieces(monkeypatch: pytest.MonkeyPatch) -> None:
    """Otherwise the time would grow with the square of its length."""
    reader, sizes = hiredis.Reader(), []

    class Reader:
        gets = reader.gets

        def feed(self, data: Any) -> None:
            sizes.append(len(data))
            reader.feed(data)

    monkeypatch.setattr(hiredis, "Reader", Reader)
    assert as_pipeline([_SET * 10_000]).names == [b"SET"] * 10_000
    assert max(sizes) <= 64 * 1024
