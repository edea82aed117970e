"""The receipts of a batch fit into the part of its entry that is kept free for them."""

import pytest

from quoit.base import limits
from quoit.node.numbering import Claim, Counted
from quoit.node.services.participant import Granted
from quoit.shard import forgetting
from quoit.shard.repeats import RECEIPTS_PART
from tests.unit.node.harness import Client, Cluster
from tests.unit.node.held_letters import HeldLetters, key_in


def counting(cluster, depth=1, again=0):
    """A client of the first shard's leader that counts its commands."""
    client = Client(cluster, cluster.leader(0))
    client.session.numbering = Counted(Claim(b"%8d" % cluster.sessions, 1, depth, again), 1)
    return client


def leave_replies(cluster, key, count):
    """Give the key's shard so many receipts with its value."""
    client = counting(cluster, count + 1)
    client.send("INCR", f"{key}:count")
    for _ in range(count):
        client.send("GET", key)
    cluster.run()


@pytest.mark.slow
@pytest.mark.only("raft")
def test_a_crowd_of_repetitions_behind_a_lock_does_not_stop_the_leader(monkeypatch):
    monkeypatch.setattr(forgetting, "LARGE_BYTES_MAX", 1 << 30)
    cluster = Cluster(2, shards=2, segment_bytes=64 << 20)
    assert cluster.leader(0) != cluster.leader(1)
    key, far, value = key_in(cluster, 0), key_in(cluster, 1), "v" * 97
    popped, read = f"{{{key}}}popped", f"{{{key}}}read"
    first = Client(cluster, cluster.leader(0))
    first.ask("MSET", key, value, popped, "p" * 130_000, read, "r" * 1010)
    for _ in range(3):
        leave_replies(cluster, read, 700)
    # The next entry has to drop these replies.
    monkeypatch.setattr(forgetting, "LARGE_BYTES_MAX", 0)

    held = HeldLetters(cluster, Granted)
    first.send("MSET", key, "1", popped, "1", far, "1")
    cluster.run()
    large = bytes((limits.ENTRY_BYTES_MAX - limits.ENTRY_BYTES_MAX // RECEIPTS_PART - 3000) // 4)
    commands = [
        ("MSET", key, value, f"{{{key}}}a", large, f"{{{key}}}b", large),
        ("MSET", key, value, f"{{{key}}}c", large, f"{{{key}}}d", large),
        *[("GETSET", key, value)] * 9990,
        ("GETDEL", popped),
    ]
    crowd = [counting(cluster, again=1) for _ in commands]
    for client, words in zip(crowd, commands, strict=True):
        client.send(*words)
    cluster.run()
    assert not any(client.replies for client in crowd)
    # The transaction gives up its locks, and all who have waited may run at once.
    cluster.pass_ms(1100, tick_ms=100)
    held.release()
    cluster.pass_ms(300, tick_ms=100)
    assert {client.replies[1][:1] for client in crowd} == {b"+", b"$"}
