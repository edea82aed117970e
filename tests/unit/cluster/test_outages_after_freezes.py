"""A node that was frozen has not seen when an outage began."""

import pytest

from quoit.runtime import chronicler
from tests.unit.cluster.large import large_member


@pytest.mark.parametrize(
    ("gap_s", "well_s", "length"),
    [
        (60, 0, ""),
        (60, 1, ""),
        (60, 10, "; 1 shard had none for up to 1 s"),
        (10, 0, "; 1 shard had none for up to 1 s"),
    ],
)
def test_a_thawed_node_does_not_claim_to_know_the_length(monkeypatch, gap_s, well_s, length):
    member, now_s, texts = large_member(4, 1), 1000, []
    monkeypatch.setattr(type(member.clock), "now_us", lambda _: now_s * 10**6)
    asked = chronicler.Chronicler(member, lambda: None)
    monkeypatch.setattr(
        asked, "_keep", lambda records: texts.extend(getattr(one, "text", "") for one in records)
    )
    for passed_s, leader in [(10, 1), (10, 1), (gap_s, int(well_s > 0)), (well_s, 0), (1, 1)]:
        now_s += passed_s
        frame, status = asked._look()
        frame.t, frame.record, frame.shards[0].leader = now_s, True, leader
        asked._record(frame, status)
    assert [text for text in texts if text.startswith("all shards")] == [
        f"all shards have a leader again{length}"
    ]
