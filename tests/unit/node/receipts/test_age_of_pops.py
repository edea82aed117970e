"""A new leader keeps the receipts of all blocking pops for two minutes of its own, at little cost."""

import pytest

from quoit.node.numbering import Claim, Counted
from quoit.shard import forgetting, receipts
from quoit.shard.receipt_format import HEAD
from tests.unit.node.harness import Client, Cluster
from tests.unit.node.held_letters import another_leaders_shard, key_in
from tests.unit.node.receipts.test_receipts import count

PREFIX = receipts.receipts_range(0)[0]
FORGET_MS = 2_000
POPS = (
    "BLPOP {} 0",
    "BRPOP {} 0",
    "BLMPOP 0 2 {} LEFT COUNT 5",
    "BZPOPMIN {} 0",
    "BZPOPMAX {} 0",
    "BZMPOP 0 2 {} MIN COUNT 5",
)


@pytest.mark.slow
@pytest.mark.parametrize("spans", [False, True])
@pytest.mark.parametrize("depth", [0, 1, 2])
def test_a_new_leader_keeps_the_receipt_of_every_kind_of_pop(monkeypatch, spans, depth):
    """With the depth 0, the node numbers the pops. With 2, they are in pipelines."""
    monkeypatch.setattr(forgetting, "FORGET_MS", FORGET_MS)
    cluster = Cluster(shards=4)
    shard = another_leaders_shard(cluster) if spans else 0
    plain, jobs = Client(cluster, cluster.leader()), []
    workers = [(pop, proto) for pop in POPS for proto in (2, 3)]
    for number, (pop, proto) in enumerate(workers):
        empty, queue = key_in(cluster, 0, "empty"), key_in(cluster, shard, f"q{number}-")
        jobs.append(b"job-%d-" % number)
        plain.ask(*(("ZADD", queue, "1") if pop.startswith("BZ") else ("RPUSH", queue)), jobs[-1])
        worker = Client(cluster, cluster.follower())
        worker.session.proto = proto
        if depth:
            claim = Claim(b"worker%02d" % number, 1, depth)
            worker.session.numbering = Counted(claim, 1)
        else:
            # Otherwise the next pop of this node would replace the receipt.
            cluster.members[worker.number].waiting._idle.clear()
        assert jobs[-1] in worker.ask(*pop.format(f"{empty} {queue}").split())
    other = key_in(cluster, 0, "other")
    plain.ask("SET", other, "secret")
    count(plain, 1)
    plain.ask("GETDEL", other)
    for _ in range(12):
        cluster.pass_ms(FORGET_MS // 8, tick_ms=50)
        # The first leader does not forget, as if it could not commit.
        cluster.nodes[cluster.leader()].replicas[0].receipts.forgetting.keep_for_ever()
        Client(cluster, cluster.leader()).ask("SET", other, "v")

    leader = cluster.move_leader()
    Client(cluster, leader).ask("SET", other, "v")

    kept = b"".join(one for _, one in cluster.engines[leader].scan(*receipts.receipts_range(0)))
    assert b"secret" not in kept
    assert [job for job in jobs if job not in kept] == []


class CountedReads(dict):
    reads = 0

    def __getitem__(self, key):
        self.reads += 1
        return super().__getitem__(key)


def after_following(applied):
    """A node that has seen these receipts as a follower at the time 0."""
    counter = forgetting.Forgetting(applied)
    counter.follow(100, 0)
    return counter


def receipts_with(reply, number):
    return {PREFIX + name.to_bytes(10, "big"): HEAD.pack(1, 10) + reply for name in range(number)}


@pytest.mark.parametrize("parts", [1, 4, 20, 39, 200])
def test_a_new_leader_forgets_a_reply_that_has_not_two_or_three_parts(parts):
    applied = receipts_with(b"*%d\r\n" % parts + b":1\r\n" * parts, 1)
    now_ms = forgetting.FORGET_MS
    assert after_following(applied).outdated(now_ms, now_ms * 1000, []) == dict.fromkeys(applied)


def test_a_new_leader_does_not_pass_over_many_kept_receipts_every_second():
    applied = CountedReads(receipts_with(b"*2\r\n:1\r\n:1\r\n", 10_000))
    counter = after_following(applied)
    for second in range(10):
        now_ms = forgetting.FORGET_MS + second * 1000
        assert not counter.outdated(now_ms, now_ms * 1000, [])
    assert applied.reads <= 2 * len(applied)
