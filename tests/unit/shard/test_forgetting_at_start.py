"""A directory's server trusts the wall clock once, when it starts."""

import pytest

from quoit.shard.forgetting import Forgetting
from quoit.shard.receipt_format import HEAD

NOW_MS = 1_800_000_000_000
HOUR_MS = 3_600_000
OLD, NEW = (b"r\0\0\0\0" + name + b"\0\0" for name in (b"previous", b"present!"))


def receipt(stamp_ms: int) -> bytes:
    return HEAD.pack(1, stamp_ms) + b":1\r\n"


@pytest.mark.parametrize(("age_ms", "deletions"), [(100_000, {}), (HOUR_MS, {OLD: None})])
def test_only_long_outdated_receipts_go_at_once(age_ms: int, deletions: dict[bytes, None]) -> None:
    forgetting = Forgetting({OLD: receipt(NOW_MS - age_ms)})
    forgetting.trust_wall_clock(NOW_MS, 0)
    assert forgetting.outdated(NOW_MS, 0, []) == deletions


def test_new_receipts_stay_if_the_clock_is_set_back_after_the_start() -> None:
    applied = {OLD: receipt(NOW_MS - HOUR_MS)}
    forgetting = Forgetting(applied)
    forgetting.trust_wall_clock(NOW_MS + HOUR_MS, 0)
    applied[NEW] = receipt(NOW_MS)
    assert forgetting.outdated(NOW_MS + 1000, 1_000_000, []) == {OLD: None}
