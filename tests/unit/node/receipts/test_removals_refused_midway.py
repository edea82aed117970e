"""The repetition of a removal that was refused after its first parts does not say that it changed nothing."""

import pytest

from quoit.base import limits
from quoit.node.services.participant import End
from quoit.shard.receipts import UNCHANGED
from tests.known_limits import beyond
from tests.unit.node.harness import Client, Cluster
from tests.unit.node.held_letters import HeldLetters, key_in
from tests.unit.node.receipts.test_receipts import count
from tests.unit.node.receipts.test_receipts_of_parts import counting

pytestmark = pytest.mark.slow

REMOVAL = "ZREMRANGEBYSCORE", "z", "-inf", "(400"
IN_PART = b"-UNKNOWN this was applied in part"


def filled(monkeypatch, **settings):
    cluster = Cluster(**settings)
    pairs = [word for at in range(1000) for word in (str(at), f"member{at:05}")]
    Client(cluster, 1).ask("ZADD", "z", *pairs)
    monkeypatch.setattr(limits, "REMOVED_MEMBERS_MAX", 10)
    monkeypatch.setattr(limits, "BATCH_BYTES_MAX", 5_000)
    return cluster


def test_a_removal_that_a_stuck_transaction_has_stopped_reports_its_parts(monkeypatch):
    cluster = filled(monkeypatch, shards=2)
    client = Client(cluster, cluster.leader(1))
    count(client, 1, depth=2)
    held = HeldLetters(cluster, End)
    removal = client.send(*REMOVAL)
    cluster.step()
    Client(cluster, cluster.leader(1)).transact(f"INCR {key_in(cluster, 1)}", "ZCARD z")
    cluster.pass_s(1)
    later = client.send("INCR", "{z}n")
    cluster.pass_s(3)
    held.release()
    cluster.pass_ms(100)
    assert client.replies[later] == b":1\r\n"
    assert 600 < int(client.ask("ZCARD", "z")[1:]) < 1000
    assert client.replies[removal].startswith(IN_PART)


@pytest.mark.parametrize(
    ("later", "restarts"),
    [
        (("INCR", "n"), True),
        (REMOVAL, False),
        beyond("the log notes only a session's latest removal in parts", REMOVAL, True),
    ],
)
def test_each_repetition_learns_of_the_parts(monkeypatch, later, restarts):
    cluster = filled(monkeypatch, size=1)
    counting(cluster, 1, depth=2).send(*REMOVAL)
    cluster.step()
    cluster.nodes[1].replicas[0].refuse_queue()
    reply = counting(cluster, 1, place=1, depth=2).ask(*later)
    if restarts:
        cluster.stop(1)
        cluster.start(1)
        cluster.settle()
    for _ in range(2):
        again = counting(cluster, 1, depth=2, again=2)
        assert again.ask(*REMOVAL).startswith(IN_PART)
        assert again.ask(*later) == reply


def test_a_removal_that_never_began_says_so_although_a_later_one_had_parts(monkeypatch):
    cluster = filled(monkeypatch, size=1)
    assert counting(cluster, 1, place=1, depth=2).ask(*REMOVAL) == b":400\r\n"
    assert counting(cluster, 1, depth=2, again=2).ask(*REMOVAL) == UNCHANGED
