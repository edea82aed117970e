"""A node loses its log and its mark, and its last replies reach the leader only after the restart. The
transport allows that, because the leader reads the old connection until the new process has dialed it."""

import pytest

from quoit.base import limits
from quoit.quorum.progress import Mode
from tests.unit.node.damage.test_forgotten_halves import OK, outlive_leader, ruin
from tests.unit.node.harness import Client, Cluster

VALUE = "v" * 600
"""An append has room for two of these."""


def without_entry(index, *targets):
    """An edit that loses the frames which bring this entry to the targets."""

    def edit(source, target, frame):
        entries = [entry for _, message in frame.core for entry in getattr(message, "entries", ())]
        is_lost = target in targets and any(entry.index == index for entry in entries)
        return None if is_lost else frame

    return edit


def hold_last_replies(cluster, leader, follower):
    """The leader probes the follower with the entries that it lacks. The follower answers a heartbeat and
    then acknowledges them. Returns those frames, which do not arrive."""
    progress = cluster.nodes[leader].replicas[0].core.progress[follower]
    while progress.mode is not Mode.PROBE:
        cluster.clock.us += 1000
        cluster.nodes[leader].tick()
        cluster.step()
    cluster.slow = {(follower, leader)}
    cluster.held.add(follower)
    cluster.pass_ms(100)
    cluster.held.remove(follower)
    cluster.run()
    cluster.slow = set()
    return [payload for _, _, payload in cluster.waiting]


@pytest.mark.slow
@pytest.mark.parametrize("arrives", ["before the restart", "before the connection", "after it"])
def test_a_voter_heals_only_with_the_entries_that_its_late_acknowledgement_has_committed(
    monkeypatch, consensus, arrives
):
    monkeypatch.setattr(limits, "APPEND_BYTES_MAX", 1500)
    cluster = Cluster()
    leader, (ruined, lagging) = cluster.leader(), cluster.followers()
    node, client = cluster.nodes[leader], Client(cluster, leader)
    assert client.ask("SET", "c", VALUE) == OK
    first = node.replicas[0].core.last_index + 1
    cluster.edit = without_entry(first, ruined)
    cluster.slow = {(lagging, leader)}
    Client(cluster, leader).ask("SET", "b", VALUE)
    cluster.edit = without_entry(first + 1, ruined, lagging)
    ticket = client.send("SET", "a", VALUE)
    cluster.run()
    cluster.edit = without_entry(first + 1, lagging)
    cluster.waiting, cluster.slow = [], set()
    cluster.cut = {(lagging, leader)}
    late = hold_last_replies(cluster, leader, ruined)
    assert ticket not in client.replies

    def deliver_if(moment):
        for payload in late if arrives == moment else ():
            node.on_frame(ruined, payload)

    cluster.edit = without_entry(first + 1, ruined, lagging)
    deliver_if("before the restart")
    if arrives == "before the restart":
        cluster.turn(leader)
    deliver_if("before the connection")  # The leader's next probe waits for the end of its turn.
    ruin(cluster, ruined)
    deliver_if("after it")
    cluster.cut = set()
    cluster.pass_ms(400)
    is_counted = (consensus, arrives) != ("raft", "after it")
    assert client.replies.get(ticket) == (OK if is_counted else None)
    assert VALUE.encode() in outlive_leader(cluster, leader, lagging) or not is_counted
    cluster.pass_s(1)
    assert not cluster.nodes[ruined].replicas[0].core.damaged
