"""A stream that was never trimmed gets a limit when it is already large."""

import pytest
from tests.unit.data.conftest import Shard

from quoit.data.commands.streams import entries

LIMIT = 10
STEP = 1000


@pytest.mark.slow
def test_entries_can_be_added_while_the_old_ones_do_not_fit_into_a_batch(
    shard: Shard, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(entries, "_ADD_TRIMS_MAX", STEP)
    add = [b"XADD", b"s", b"*", b"field", b"x" * 600]
    shard.batch(*[add] * (3 * STEP))
    shard.view.bytes_max = 50_000
    for left in (2 * STEP + 1, STEP + 2, LIMIT, LIMIT):
        assert shard.run("XADD", "s", "MAXLEN", LIMIT, "*", "field", "new")[:1] == b"$"
        assert shard.run("XLEN", "s") == b":%d\r\n" % left
