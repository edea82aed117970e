"""Connections read the commands that a library has packed back from their bytes."""

import io
from collections.abc import Iterator
from functools import partial
from pathlib import Path
from typing import Any

import hiredis
import pytest

import quoit
from quoit.client.packing import as_pipeline
from quoit.client.simulated import SimulatedCluster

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


@pytest.mark.parametrize("kind", ["memory", "simulated"])
def test_a_library_may_read_its_chunks_into_one_buffer(kind: str, tmp_path: Path) -> None:
    keys = ["a", "b", "c"]
    file = io.BytesIO(b"".join(hiredis.pack_command(("INCR", key)) for key in keys))

    def chunks() -> Iterator[memoryview]:
        buffer = bytearray(len(file.getvalue()) // len(keys))
        while size := file.readinto(buffer):
            yield memoryview(buffer)[:size]

    connect: Any = partial(quoit.connect, f"memory:{tmp_path.name}")
    if kind == "simulated":
        connect = SimulatedCluster(nodes=1).client
    db = connect(single_connection_client=True)
    db.flushall()
    db.connection.send_packed_command(chunks())
    assert [db.connection.read_response() for _ in keys] == [1, 1, 1]
    assert db.mget(keys) == [b"1", b"1", b"1"]
