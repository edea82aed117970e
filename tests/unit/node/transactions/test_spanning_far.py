"""Transactions over several shards whose leaders are far from each other."""

import msgspec
import pytest

from quoit.node.numbering import Claim, Counted
from quoit.node.services.participant import Vote
from tests.unit.node.harness import Client, Cluster
from tests.unit.node.held_letters import HeldLetters, another_leaders_shard
from tests.unit.node.transactions.test_spanning import NIL, OK, key_in, settled


def far_cluster(shards):
    """A cluster, and a key of each shard."""
    cluster = Cluster(shards=shards, election_timeout_us=1_500_000)
    return cluster, [key_in(cluster, shard) for shard in range(shards)]


def forwarding_client(cluster):
    """A client whose node forwards its transactions. It counts its commands, because otherwise the node would
    choose one of its own shards as their home."""
    client = Client(cluster, cluster.follower())
    client.session.numbering = Counted(Claim(b"far away", 1), 1)
    return client


def pass_slowly(cluster, delay_ms, most_ms, is_done=lambda: False):
    """Let time pass in which every frame between nodes takes `delay_ms`."""
    cluster.slow = {(one, other) for one in cluster.nodes for other in cluster.nodes}
    for _ in range(0, most_ms, delay_ms):
        cluster.pass_ms(delay_ms)
        arriving, cluster.waiting = cluster.waiting, []
        for source, target, payload in arriving:
            cluster.nodes[target].on_frame(source, payload)
        if is_done():
            return


def ask_slowly(cluster, client, delay_ms, *words):
    """The reply to a command, if every frame between nodes takes `delay_ms`."""
    ticket = client.send(*words)
    pass_slowly(cluster, delay_ms, 10_000, lambda: ticket in client.replies)
    cluster.release()
    return client.replies.get(ticket)


def commits(cluster):
    """How many transactions over several shards were committed."""
    return sum(node.commands.counters["transactions"] for node in cluster.nodes.values())


def write_everywhere(shards, delay_ms, is_forwarded):
    """The reply to an MSET of a key in each shard, and what the keys have afterwards."""
    cluster, keys = far_cluster(shards)
    client = forwarding_client(cluster) if is_forwarded else Client(cluster, cluster.leader())
    words = [word for key in keys for word in (key, "1")]
    reply = ask_slowly(cluster, client, delay_ms, "MSET", *words)
    assert settled(cluster)
    return reply, {client.ask("GET", key) for key in keys}


@pytest.mark.parametrize("is_forwarded", [False, True])
@pytest.mark.parametrize(("shards", "delay_ms"), [(3, 80), (16, 30)])
def test_a_transaction_over_far_shards_is_committed(shards, delay_ms, is_forwarded):
    assert write_everywhere(shards, delay_ms, is_forwarded) == (OK, {b"$1\r\n1\r\n"})


@pytest.mark.slow
@pytest.mark.parametrize("is_forwarded", [False, True])
def test_a_transaction_that_cannot_get_its_locks_in_time_changes_nothing(is_forwarded):
    reply, values = write_everywhere(24, 150, is_forwarded)
    assert b"nothing was changed" in reply
    assert values == {NIL}


@pytest.mark.slow
@pytest.mark.parametrize("was_applied", [False, True])
def test_a_repetition_that_cannot_get_its_locks_in_time_has_an_unknown_outcome(was_applied):
    """This is a documented limit. A later repetition still counts once."""
    cluster, keys = far_cluster(6)
    lines = [f"INCR {key}" for key in keys]
    first, slow, last = (forwarding_client(cluster) for _ in range(3))
    for client in (slow, last):
        client.session.numbering = Counted(Claim(b"far away", 1, again=1), 1)
    if was_applied:
        first.transact(*lines)
    ticket = slow.send_exec(*lines)
    pass_slowly(cluster, 200, 10_000, lambda: ticket in slow.replies)
    assert slow.replies[ticket].startswith(b"-UNKNOWN maybe applied")
    cluster.release()
    assert last.transact(*lines) == b"*6\r\n" + 6 * b":1\r\n"
    assert settled(cluster)
    assert {last.ask("GET", key) for key in keys} == {b"$1\r\n1\r\n"}


@pytest.mark.parametrize(("delay_ms", "seconds"), [(80, "0.3"), (40, "0.1")])
def test_a_blocking_pop_gets_what_is_there_although_the_locks_outlast_its_time(delay_ms, seconds):
    cluster, keys = far_cluster(4)
    client = Client(cluster, cluster.leader())
    client.ask("RPUSH", keys[-1], "job")
    assert ask_slowly(cluster, client, delay_ms, "BRPOP", *keys, seconds).endswith(b"job\r\n")
    assert settled(cluster)


@pytest.mark.parametrize("unblock_ms", [80, 400], ids=["before its time ends", "afterwards"])
def test_a_blocking_pop_that_is_unblocked_while_it_locks_takes_nothing(unblock_ms):
    cluster, keys = far_cluster(4)
    client = Client(cluster, cluster.leader())
    client.ask("RPUSH", keys[-1], "job")
    ticket = client.send("BRPOP", *keys, "0.1")
    pass_slowly(cluster, 80, unblock_ms)
    cluster.members[client.number].waiting.end(client.session)
    pass_slowly(cluster, 80, 3_000, lambda: ticket in client.replies)
    cluster.release()
    assert client.replies[ticket] == b"*-1\r\n"
    assert settled(cluster)
    assert client.ask("LLEN", keys[-1]) == b":1\r\n"


@pytest.mark.slow
@pytest.mark.parametrize("delay_ms", [30, 150])
def test_a_repetition_is_not_committed_long_after_its_reply(delay_ms):
    """The client waits a second after UNKNOWN, finds that nothing has changed, and sends it again."""
    cluster, keys = far_cluster(10)
    client = forwarding_client(cluster)
    cluster.edit = lambda source, target, frame: msgspec.structs.replace(frame, forwards=[])
    ticket = client.send("MSET", *(word for key in keys for word in (key, "1")))
    cluster.run()
    cluster.edit = None
    pass_slowly(cluster, delay_ms, 10_000, lambda: ticket in client.replies)
    pass_slowly(cluster, delay_ms, 1_000)
    seen = commits(cluster)
    pass_slowly(cluster, delay_ms, 2_000)
    assert commits(cluster) == seen


def test_an_intent_that_is_stored_after_the_abort_ends_at_once():
    """The abort arrives while the intent is on its way into the log. The shard would ask how the transaction
    ended only after an election time-out, and not even reads could use the key until then."""
    cluster = Cluster(shards=3, disk_hang_us=5_000_000)
    keys = [key_in(cluster, shard) for shard in range(3)]
    far = another_leaders_shard(cluster)
    client = Client(cluster, cluster.leader())
    cluster.held = set(cluster.followers(far))
    ticket = client.send("MSET", keys[0], "1", keys[far], "1")
    cluster.pass_ms(1_010)
    assert client.node.commands.counters["transactions_retried"] == 1
    cluster.held = set()
    cluster.pass_ms(100)
    assert client.replies.get(ticket) == OK
    assert settled(cluster)


@pytest.mark.parametrize("fences", [False, True])
def test_a_repetition_waits_for_the_locks_of_an_original_that_may_still_take_something(
    monkeypatch, fences
):
    """The client has left its pop and written something else. That write is in flight when the node sends the
    pop again, and the original is decided on top of it. The node must learn what goes back."""
    if not fences:
        # Older nodes do not look for the receipt once more.
        monkeypatch.setattr("quoit.node.services.returning.Return.fence", lambda _: False)
    cluster, keys = far_cluster(3)
    client = forwarding_client(cluster)
    reader = Client(cluster, client.number)
    reader.ask("RPUSH", keys[0], "job")
    votes = HeldLetters(cluster, Vote)
    client.ask("BLPOP", keys[0], keys[another_leaders_shard(cluster)], "0")
    client.node.commands.close_session(client.session)
    cluster.held = set(cluster.nodes)
    reconnected = Client(cluster, client.number)
    reconnected.session.numbering = Counted(Claim(b"far away", 2), 1)
    reconnected.ask("SET", key_in(cluster, 0, "other"), "1")
    client.node.commands.forwarder.lost(cluster.leader())
    cluster.run()
    votes.release()
    cluster.held = set()
    cluster.pass_ms(500)
    assert reader.ask("LLEN", keys[0]) == b":1\r\n"
    assert settled(cluster)
