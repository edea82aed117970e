"""Invalid bytes at the very end of a segment's file. Unlike the simulated disk, a real one refuses to read a
negative number of bytes."""

import os
from contextlib import closing
from pathlib import Path

import pytest

from quoit.runtime.disk import RealDisk
from quoit.storage import log_format as form
from quoit.storage.log import Log
from tests.unit.storage.helpers import SEGMENT_BYTES, entries, update, write


@pytest.mark.parametrize("kept", [1, form.RECORD_HEAD - 1, form.RECORD_HEAD])
def test_a_node_starts_if_a_segment_ends_within_the_head_of_a_record(
    tmp_path: Path, kept: int
) -> None:
    disk = RealDisk(str(tmp_path))
    with closing(Log.open(disk, SEGMENT_BYTES)[0]) as log:
        write(log, update(0, entries(1, 2), hard=(1, 1)))
        last = write(log, update(0, entries(2, 3)))
    os.truncate(tmp_path / form.segment_name(last.segment), last.offset + kept)
    log, recovery = Log.open(disk, SEGMENT_BYTES)
    log.close()
    assert recovery.damaged and recovery.shards[0].entries == entries(1, 2)
