"""What a refused `quoit node drain` says."""

import pytest

from tests.unit.cluster.site import Refused, Site


@pytest.mark.slow
def test_a_refused_drain_says_that_it_counts_the_voters_without_the_node():
    site = Site(size=3)
    site.wait(1)
    site.cluster.stop(3)
    site.wait(3)
    with pytest.raises(Refused) as refused:
        site.command("drain", "n2")
    assert str(refused.value) == (
        "n2 is needed: without it, shard 0 would have 1 of 3 voters and needs 2"
    )
