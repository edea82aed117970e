"""A copy of a blocking command arrives minutes after its repetition has found nothing."""

import pytest

from quoit.shard import forgetting
from quoit.shard.receipts import OVERTAKEN
from tests.unit.node.blocking.test_delayed_pops import hand_over
from tests.unit.node.blocking.test_late_repetitions import COMMANDS
from tests.unit.node.harness import Client, Cluster
from tests.unit.node.held_letters import key_in
from tests.unit.node.receipts.test_held_back_writes import restart, split_and_merge
from tests.unit.node.receipts.test_late_originals import connection
from tests.unit.node.receipts.test_receipts import count
from tests.unit.node.splits.test_splitting import split

pytestmark = pytest.mark.slow


@pytest.fixture(autouse=True)
def short_lived_receipts(monkeypatch):
    monkeypatch.setattr(forgetting, "FORGET_MS", 300)


def forget(cluster):
    """Let ordinary receipts end in both halves of the slots."""
    for _ in range(3):
        cluster.pass_s(1)
        for key in ("{a}busy", "{b}busy"):
            assert Client(cluster, 2).ask("INCR", key)[:1] == b":"


@pytest.mark.parametrize("line", COMMANDS, ids=lambda line: line.split()[0])
@pytest.mark.parametrize("spans", [False, True])
def test_a_pop_that_a_node_has_numbered_takes_nothing(line, spans):
    cluster = Cluster(shards=2)
    hand_over(cluster, 1)
    keys = key_in(cluster, 0), key_in(cluster, int(spans), "to")
    producer, worker = Client(cluster, 2), Client(cluster, 3)
    for key in keys if line.startswith("X") else ():
        producer.ask("XGROUP", "CREATE", key, "g", "$", "MKSTREAM")
    cluster.slow = {(3, 1)}
    worker.ask(*line.format(*keys, s=0, ms=0).split())
    hand_over(cluster, 2)
    forget(cluster)
    hand_over(cluster, 1)
    producer.ask(*COMMANDS[line].format(*keys).split())
    cluster.release()
    cluster.pass_s(2)
    assert b"job" in worker.replies.get(1, b"")


@pytest.mark.parametrize("depth", [1, 2])
@pytest.mark.parametrize("meanwhile", [restart, split, split_and_merge])
def test_a_first_attempt_takes_nothing_after_the_receipt_of_its_repetition_was_replaced(
    depth, meanwhile
):
    cluster = Cluster()
    abandoned = connection(cluster, 2, depth=depth, again=depth)
    abandoned.ask("BLPOP", "queue", "0")
    abandoned.node.commands.close_session(abandoned.session)
    later = Client(cluster, 2)
    count(later, 8)
    later.ask("RPUSH", "queue", "done", "job")
    assert b"done" in later.ask("BLPOP", "queue", "0")
    meanwhile(cluster)
    forget(cluster)
    assert connection(cluster, 1, depth=depth).ask("BLPOP", "queue", "0") == OVERTAKEN
