"""After CLIENT UNBLOCK, no other repetition of the command takes an element."""

import pytest

from quoit.node.numbering import Claim, Counted
from tests.unit.gateways.harness import encode
from tests.unit.gateways.test_gone_while_blocked import Host
from tests.unit.node.harness import Client, Cluster
from tests.unit.node.receipts.test_receipts import count


@pytest.mark.parametrize("is_trying", [False, True])
@pytest.mark.parametrize(("how", "reply"), [("TIMEOUT", b"*-1\r\n"), ("ERROR", b"-UNBLOCKED")])
def test_an_unblocked_pop_takes_nothing_at_another_node(how, reply, is_trying):
    cluster = Cluster()
    host, earlier = Host(cluster), Client(cluster, 2)
    count(earlier, 8, again=1)
    earlier.ask("BLPOP", "jobs", "0")
    worker, other = host.client(), host.client()
    session = worker.connection.session
    session.numbering = Counted(Claim(b"a-client", 8, again=1), 0)
    worker.send(encode("BLPOP", "jobs", 0))
    if not is_trying:
        host.turn()
    wait = host.member.waiting.of[session]
    assert wait.trying == is_trying and wait.is_repeated
    assert other.run("CLIENT", "UNBLOCK", session.id, how) == b":1\r\n"
    assert worker.taken().startswith(reply)
    other.run("RPUSH", "jobs", "job")
    assert other.run("LLEN", "jobs") == b":1\r\n"
    assert cluster.idle()


@pytest.mark.parametrize(
    ("first", "second", "reply"),
    [("ERROR", "TIMEOUT", b"-UNBLOCKED"), ("TIMEOUT", "ERROR", b"*-1\r\n")],
)
def test_only_the_first_unblock_counts_while_an_attempt_is_under_way(first, second, reply):
    cluster = Cluster()
    if cluster.leader() == 1:
        cluster.move_leader()
    host = Host(cluster)
    worker, other = host.client(), host.client()
    session = worker.connection.session
    cluster.slow.add((cluster.leader(), 1))
    worker.send(encode("BLPOP", "jobs", 0))
    counts = [other.run("CLIENT", "UNBLOCK", session.id, how) for how in (first, second)]
    cluster.release()
    host.turn()
    assert worker.taken().startswith(reply)
    assert counts == [b":1\r\n", b":0\r\n"]
    assert cluster.idle()
