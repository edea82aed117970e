"""Two releases look for a receipt in the same shard (docs/explanation/two-releases-in-one-cluster.md)."""

import pytest

from tests.known_limits import beyond
from tests.upgrade.releases import RELEASED, cluster_of, next_release, released
from tests.upgrade.test_receipts import repeating


@pytest.mark.long
@pytest.mark.parametrize(
    "commit",
    [RELEASED[-1], beyond("it keeps the receipt with the connection's database", "93147119")],
)
def test_a_multi_that_begins_with_select_counts_once_through_both_releases(commit):
    old = released(commit)
    releases = {1: old, 2: old, 3: next_release(old.protocol)}
    cluster = cluster_of(releases, shards=2)
    cluster.pass_ms(2000)
    homes = cluster.nodes[3].commands.router.home
    db = next(one for one in range(2, 16) if homes[one] != homes[1])
    for number in 1, 3:
        client = repeating(cluster, releases, number)
        client.session.db = 1
        script = releases[number].part("data.table").COMMANDS[b"EVAL"]
        queue = [(db, script, [b"EVAL", b"return redis.call('INCR', 'n')", b"0"])]
        client.node.commands.submit_transaction(client.session, 1, queue)
        cluster.pass_ms(200)
        assert client.replies == {1: b"*1\r\n:1\r\n"}
