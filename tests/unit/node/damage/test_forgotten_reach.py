"""A node loses its log and its mark, so nothing says how far it has acknowledged a shard's entries."""

import pytest

from quoit.base import limits
from quoit.storage import log_format as form
from tests.unit.node.damage.test_forgotten_halves import NEW, OK, outlive_leader, ruin
from tests.unit.node.harness import Client, Cluster


@pytest.mark.slow
def test_a_node_without_log_and_mark_does_not_vote_after_the_first_append(monkeypatch):
    monkeypatch.setattr(limits, "APPEND_BYTES_MAX", 1500)
    cluster = Cluster()
    leader = cluster.leader()
    ruined, lagging = cluster.followers()
    client = Client(cluster, leader)
    cluster.disconnect(leader, lagging)
    for key in "bc":
        assert client.ask("SET", key, "x" * 1000) == OK
    assert client.ask("SET", "a", "new") == OK
    ruin(cluster, ruined, cluster.engines[ruined].crash(0))
    core = cluster.nodes[ruined].replicas[0].core
    cluster.edit = lambda source, target, frame: None if core.last_index else frame
    cluster.pass_ms(100)
    assert 0 < core.last_index < cluster.nodes[leader].replicas[0].core.last_index
    assert outlive_leader(cluster, leader, lagging) == NEW


@pytest.mark.slow
@pytest.mark.parametrize("must_term", [0, 1])
def test_such_a_node_does_not_vote_without_an_entry_that_its_old_acknowledgement_commits(
    monkeypatch, must_term
):
    monkeypatch.setattr(limits, "APPEND_BYTES_MAX", 1500)
    cluster = Cluster(size=5, replication_factor=5)
    leader = cluster.leader()
    ruined, slow, *lagging = cluster.followers()
    for node in lagging:
        cluster.disconnect(leader, node)
    cluster.held = {slow}
    client, value = Client(cluster, leader), "n" * 1000
    Client(cluster, leader).ask("SET", "b", value)
    ticket = client.send("SET", "a", value)
    cluster.run()
    index = cluster.nodes[leader].replicas[0].core.last_index
    ruin(cluster, ruined, cluster.engines[ruined].crash(0))
    core = cluster.nodes[ruined].replicas[0].core
    core.must_term = must_term  # Without a term, it waits for one more entry anyway.
    cluster.slow = {(ruined, leader)}
    Client(cluster, leader).ask("SET", "c", "1")
    cluster.held = set()
    cluster.run()
    assert client.replies[ticket] == OK

    def without_that_entry(source, target, frame):
        entries = [entry for _, message in frame.core for entry in getattr(message, "entries", ())]
        return None if any(entry.index == index for entry in entries) else frame

    cluster.edit = without_that_entry
    cluster.release()
    cluster.pass_ms(200)
    cluster.stop(slow)
    assert value.encode() in outlive_leader(cluster, leader, lagging[0])


@pytest.mark.slow
@pytest.mark.only("raft")
@pytest.mark.parametrize("decays", [False, True])
def test_such_a_node_does_not_vote_early_after_another_restart(monkeypatch, decays):
    monkeypatch.setattr(limits, "APPEND_BYTES_MAX", 1500)
    cluster = Cluster()
    leader = cluster.leader()
    ruined, lagging = cluster.followers()
    client, value = Client(cluster, leader), "x" * 1000
    cluster.disconnect(leader, lagging)
    for _ in range(60):
        assert client.ask("SET", "b", value) == OK
    assert client.ask("SET", "a", "new") == OK
    ruin(cluster, ruined, cluster.engines[ruined].crash(0))
    core = cluster.nodes[ruined].replicas[0].core
    cluster.edit = lambda source, target, frame: None if core.last_index else frame
    cluster.pass_ms(100)
    disk, name = cluster.disks[ruined], form.segment_name(cluster.nodes[ruined].disk.log.segment)
    cluster.power_off(ruined)
    if decays:
        disk.flip_at(name, disk.open(name).pread(0, 1 << 20).index(value.encode()))
    cluster.start(ruined)

    def without_the_newest(source, target, frame):
        appends = [one for one in frame.core if getattr(one[1], "entries", ())]
        frame.core[:] = [one for one in frame.core if one not in appends or one[1].prev_index < 50]
        return frame

    cluster.edit = without_the_newest
    cluster.pass_ms(100)
    assert outlive_leader(cluster, leader, lagging) == NEW
