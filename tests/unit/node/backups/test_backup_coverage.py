"""The moments that a backup can restore, from the spans that it has copied."""

import random

import pytest

from quoit.backup import coverage
from quoit.backup.coverage import Span, covered, has_all_slots, joined
from quoit.node.services import history
from tests.unit.node.backups.test_history import archive, back_up, write
from tests.unit.node.harness import Cluster

__all__ = ["archive"]


def test_a_backup_does_not_search_all_spans_for_each_part_of_a_log(archive, monkeypatch):
    cluster, searches = Cluster(1), []
    first = back_up(cluster, archive)
    for number in range(100):
        write(cluster, str(number))

    def counted(ranges):
        searches.append(None)
        return has_all_slots(ranges)

    monkeypatch.setattr(history, "_PART_BYTES", 1)
    monkeypatch.setattr(coverage, "has_all_slots", counted)
    last = back_up(cluster, archive)
    assert last.restores == [(first.moment + 1, last.moment)]
    assert len(searches) < 10


@pytest.mark.slow
def test_a_moment_is_covered_exactly_if_its_spans_have_all_slots():
    rng = random.Random(1)
    for _ in range(1000):
        spans = []
        for _ in range(rng.randrange(25)):
            low, end = sorted(rng.sample([0, 100, 8192, 16384], 2))
            first = rng.randrange(30)
            spans.append(Span(low, end - 1, first, first + rng.randrange(-2, 9)))
        whole = [
            (moment, moment)
            for moment in range(3, 28)
            if has_all_slots(
                (one.slot_low, one.slot_high) for one in spans if one.first <= moment <= one.last
            )
        ]
        assert covered(spans, 3, 27) == joined(whole)
