"""With the file `whole-pages`, a disk that spoils the page that it writes costs no acknowledged record."""

import random

import pytest

from quoit.storage import log_format as form
from quoit.storage.log import Log
from tests.unit.storage.helpers import entries, new_disk, update, write

SEGMENT_BYTES = 16 * form.PAGE


@pytest.mark.parametrize("seed", range(30))
def test_a_spoiled_page_takes_no_acknowledged_record(seed):
    rng = random.Random(seed)
    disk = new_disk(seed)
    disk.open(form.WHOLE_PAGES, create=True).close()
    log, _ = Log.open(disk, SEGMENT_BYTES)
    acknowledged = entries(1, 2)
    last = write(log, update(new=acknowledged, hard=(1, 1)))
    for index in range(2, rng.randrange(3, 25)):
        new = entries(index, index + 1, size=rng.choice((10, rng.randrange(3950, 4050), 9000)))
        last = write(log, update(new=new))
        acknowledged = acknowledged + new
    disk.crash()
    file = disk.open(form.segment_name(last.segment))
    next_page = (last.offset + len(last.data)) // form.PAGE * form.PAGE
    file.pwrite(next_page, rng.randbytes(form.PAGE))
    file.sync()
    file.close()

    _, found = Log.open(disk, SEGMENT_BYTES)

    assert not found.damaged
    assert found.shards[0].entries == acknowledged
