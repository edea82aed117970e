"""What an upgraded node reports about a shard that an older release leads."""

import pytest

from tests.upgrade.releases import cluster_of


@pytest.mark.slow
def test_a_node_that_catches_up_slowly_names_the_leader(old, new):
    """The oldest releases do not say which voters are behind."""
    cluster = cluster_of({1: old, 2: old, 3: new}, way_back_us=1 << 50)
    cluster.lead(2)
    cluster.stop(3)
    cluster.lead(1)
    frames, deliver = old.part("node.frames"), cluster.deliver

    def deliver_no_entries(source, target, payload):
        if target == 3:
            frame = frames.decode_frame(payload)
            frame.core[:] = [one for one in frame.core if not getattr(one[1], "entries", ())]
            payload = frames.encode_frame(frame)
        deliver(source, target, payload)

    cluster.deliver = deliver_no_entries
    cluster.start(3)
    cluster.pass_ms(6000)
    assert cluster.client(3).ask("SET", "key", "value") == b"+OK\r\n"
    assert cluster.members[3].status().shards[0].leader == 1
    cluster.deliver = deliver
    cluster.pass_ms(2000)
    assert cluster.members[3].status().shards[0].leader == 1
