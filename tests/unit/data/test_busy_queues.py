"""Commands on several shards pass over a queue's deleted pages. docs/reference/limits.md says so."""

import pytest
from tests.unit.data.conftest import Shard

from quoit.data.view import View
from quoit.shard.excerpts import Lender


@pytest.mark.parametrize(
    ("push", "pop"), [("RPUSH jobs", "LPOP jobs"), ("XADD jobs * job", "XTRIM jobs MAXLEN 50")]
)
def test_lending_a_queue_scans_the_addresses_of_its_deleted_pages(push, pop):
    shard = Shard()
    written = set()
    passed = []

    def scan(low, high):
        first, _ = next(shard.scan(low, high))
        passed.extend(address for address in written if low <= address < first)
        return shard.scan(low, high)

    shard.view = View(shard.engine.get, scan, 0, 16383)
    for number in range(300):
        shard.run(*push.split(), bytes(600))
        written.update(shard.engine)
        if number >= 50:
            shard.run(*pop.split())
    assert not passed
    shard.view.begin_read(lambda: shard.now_ms)
    Lender().lend(shard.view, 0, b"jobs")
    assert len(passed) > 150
