"""Merges that meet other splits and merges, or a broken link between the two leaders."""

from itertools import permutations

import pytest

from quoit.cluster.changes import BeginMerge, BeginSplit
from tests.unit.cluster.site import NotYet, Site
from tests.unit.cluster.test_manual_merges import apart, merge
from tests.unit.node.harness import Client

pytestmark = pytest.mark.slow


@pytest.mark.parametrize(
    ("first", "second"),
    [
        *permutations([BeginMerge(1), BeginMerge(2)]),
        *permutations([BeginMerge(1), BeginSplit(0)]),
        *permutations([BeginMerge(1), BeginSplit(1)]),
    ],
    ids=str,
)
def test_a_shard_takes_part_in_one_split_or_merge_at_a_time(first, second):
    """The leaders do not check this. If the lower shard split or gave its slots away meanwhile, it could
    never take those of the upper one."""
    site = Site(size=3, shards=3)
    outcomes = []
    for node, change in enumerate((first, second), 1):
        site.cluster.members[node].cluster.propose(change, outcomes.append)
        site.cluster.run()
    site.until(lambda: len(outcomes) == 2)
    assert sorted(map(bool, outcomes)) == [False, True]
    assert " is being " in max(outcomes)
    site.wait(5)
    site.check_whole()


def leaders_apart():
    """The leaders of the two shards, neither of which leads the record or has the other one's shard."""
    site = apart({4, 5, 6}, spare=1)
    site.join(7)
    site.wait(3)
    upper = next(one for one in (1, 2, 3) if not site.cluster.members[one].cluster.leads)
    site.operate("leader", 1, upper)
    return site, upper, site.cluster.leader(0)


@pytest.mark.parametrize("remedy", ["link", "leader"])
def test_a_merge_waits_for_the_link_between_the_two_leaders(remedy):
    site, upper, lower = leaders_apart()
    site.cluster.disconnect(upper, lower)
    merge(site)
    site.wait(20)
    assert site.state.merges == (1,)
    assert Client(site.cluster, upper).ask("INCR", "a") == b":2\r\n"
    with pytest.raises(NotYet, match="being split or merged"):
        site.command("remove", "n7", at=7)
    mend(site, remedy, upper, lower)


@pytest.mark.parametrize("remedy", ["link", "leader"])
def test_nobody_serves_the_upper_keys_if_that_link_breaks_during_the_merge(remedy):
    site, upper, lower = leaders_apart()
    site.cluster.cut |= {(upper, lower), (lower, upper)}  # Neither has noticed it yet.
    merge(site)
    site.cluster.disconnect(upper, lower)
    site.wait(20)
    client = Client(site.cluster, 7)
    assert client.ask("SET", "b", "1") == b"+OK\r\n"
    ticket = client.send("GET", "a")
    site.wait(6)
    assert client.replies[ticket].startswith(b"-CLUSTERDOWN")
    assert not site.all_well()
    mend(site, remedy, upper, lower)
    assert client.ask("GET", "a") == b"$1\r\n1\r\n"


def mend(site, remedy, upper, lower):
    if remedy == "link":
        site.cluster.connect(upper, lower)
    else:
        site.operate("leader", 0, min({4, 5, 6} - {lower}))
    site.until(lambda: len(site.state.shards) == 1, 10)
