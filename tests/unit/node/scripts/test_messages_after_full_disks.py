"""A read-only script keeps room for its messages, of which a full disk leaves little."""

from tests.unit.node.disk.test_full_disk import fill
from tests.unit.node.harness import Client, Cluster

PUBLISH = "EVAL_RO", "return redis.call('PUBLISH', 'news', ARGV[1])", "0", "x" * 100_000


def test_a_read_only_script_can_publish_again_when_the_disk_has_room():
    cluster = Cluster(size=1, segment_bytes=1 << 17)
    client = Client(cluster, 1)
    client.ask("SET", "old", "value")
    fill(cluster)
    assert client.ask("DEL", "old") == b":1\r\n"
    refusal = client.ask(*PUBLISH)
    cluster.disks[1].full(False)
    cluster.pass_s(2)
    assert Client(cluster, 1).ask(*PUBLISH) == b":0\r\n"
    assert refusal.startswith(b"-DISKFULL")
