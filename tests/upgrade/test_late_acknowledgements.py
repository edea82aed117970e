"""A node of an older release loses its log and its mark, and its last replies reach a newer leader only after
the restart."""

import pytest

from tests.unit.node.damage.test_late_acknowledgements import OK, VALUE, without_entry
from tests.upgrade.releases import RELEASED, cluster_of, next_release, released

pytestmark = pytest.mark.slow

LEADER, RUINED, LAGGING = 1, 2, 3


def hold_last_replies(cluster):
    """The frames in which the follower answers a heartbeat, and then acknowledges the leader's probe."""
    progress = cluster.nodes[LEADER].replicas[0].core.progress[RUINED]
    while progress.mode.name != "PROBE":
        cluster.clock.us += 1000
        cluster.nodes[LEADER].tick()
        cluster.step()
    cluster.slow = {(RUINED, LEADER)}
    cluster.held.add(RUINED)
    cluster.pass_ms(100)
    cluster.held.remove(RUINED)
    cluster.run()
    late = [payload for _, _, payload in cluster.waiting]
    cluster.waiting, cluster.slow = [], set()
    return late


def ruin(cluster):
    cluster.power_off(RUINED)
    disk = cluster.disks[RUINED]
    for name, page in disk.written_pages("log") + disk.written_pages("mark"):
        disk.lose(name, page)
    cluster.engines[RUINED] = type(cluster.engines[RUINED])(crashable=True)
    cluster.start(RUINED)


@pytest.mark.parametrize("arrives", ["before the connection", "after it"])
@pytest.mark.parametrize(
    ("commit", "consensus"),
    [
        ("1f326026", "raft"),
        ("1f326026", "paxos"),
        ("ad09b606", "raft"),
        (RELEASED[-1], "raft"),
        (RELEASED[-1], "paxos"),
    ],
)
def test_an_older_voter_heals_only_with_the_entries_that_its_late_acknowledgement_has_committed(
    monkeypatch, commit, consensus, arrives
):
    old = released(commit)
    new = next_release(old.protocol)
    monkeypatch.setattr(new.part("base.limits"), "APPEND_BYTES_MAX", 1500)
    # All disks are those of the leader's release, but the older node has to recognize their faults.
    monkeypatch.setattr(new.part("sim.disk"), "DiskFault", old.part("base.errors").DiskFault)
    releases = {LEADER: new, RUINED: old, LAGGING: new}
    cluster = cluster_of(releases, way_back_us=1 << 50, consensus=consensus)
    cluster.lead(LEADER)
    node, client = cluster.nodes[LEADER], cluster.client(LEADER)
    assert client.ask("SET", "c", VALUE) == OK
    first = node.replicas[0].core.last_index + 1
    cluster.edit = without_entry(first, RUINED)
    cluster.slow = {(LAGGING, LEADER)}
    cluster.client(LEADER).ask("SET", "b", VALUE)
    cluster.edit = without_entry(first + 1, RUINED, LAGGING)
    ticket = client.send("SET", "a", VALUE)
    cluster.run()
    cluster.edit = without_entry(first + 1, LAGGING)
    cluster.waiting, cluster.slow = [], set()
    cluster.cut = {(LAGGING, LEADER)}
    late = hold_last_replies(cluster)
    assert ticket not in client.replies

    def deliver_if(moment):
        for payload in late if arrives == moment else ():
            node.on_frame(RUINED, payload)

    cluster.edit = without_entry(first + 1, RUINED, LAGGING)
    deliver_if("before the connection")  # The leader's next probe waits for the end of its turn.
    ruin(cluster)
    deliver_if("after it")
    cluster.cut = set()
    cluster.pass_ms(400)
    is_counted = (consensus, arrives) != ("raft", "after it")
    assert client.replies.get(ticket) == (OK if is_counted else None)

    cluster.stop(LEADER)
    cluster.edit = None
    cluster.pass_ms(2000)
    cluster.start(LEADER)
    cluster.pass_ms(2000)
    assert VALUE.encode() in cluster.client(LAGGING).ask("GET", "a") or not is_counted
    cluster.pass_ms(1000)
    assert not cluster.nodes[RUINED].replicas[0].core.damaged
