"""Receipts between nodes of two releases. Replicas merge them when they apply an entry."""

import pytest

from quoit.base.slots import slot_of
from quoit.node.services.participant import Vote
from quoit.shard.holders import HOLDERS_LEVEL
from quoit.shard.receipts import POPPED_BYTES_MAX
from tests.contracts.shop import library
from tests.unit.node.held_letters import HeldLetters, key_in
from tests.upgrade.releases import RELEASED, cluster_of, next_release, released

NEW = 3
"""The node that runs this code."""
HALF = 8192
KEYS = {False: "b", True: "a"}
"""Whether its slot is in the upper half -> a key."""


@pytest.fixture
def releases(old, new):
    if old.protocol < HOLDERS_LEVEL:
        pytest.skip("no void receipts are written beside this release")
    return {1: old, 2: old, NEW: new}


def repeating(cluster, releases, number):
    """A connection of the client whose next command has the number 1, and was sent before."""
    client, numbering = cluster.client(number), releases[number].part("node.numbering")
    client.session.numbering = numbering.Counted(numbering.Claim(b"a-client", 1, again=1), 1)
    return client


def change(cluster, releases, name, *arguments):
    """Change the shards, and let the new node lead them."""
    made = getattr(releases[NEW].part("cluster.changes"), name)(*arguments)
    cluster.members[NEW].cluster.propose(made, lambda outcome: None)
    cluster.pass_ms(3000)
    shards = [shard.id for shard in cluster.members[NEW].cluster.state.shards]
    for shard in shards:
        cluster.lead(NEW, shard)
    return shards


@pytest.mark.slow
@pytest.mark.parametrize("is_given", [False, True])
def test_all_replicas_of_a_merge_keep_the_receipt_of_a_move_and_not_its_void_copy(
    releases, is_given
):
    key = KEYS[is_given]
    assert (slot_of(key.encode()) >= HALF) == is_given
    words = "BLMOVE", key, f"{{{key}}}work", "LEFT", "LEFT", "0"
    cluster = cluster_of(releases)
    cluster.pass_ms(2000)
    cluster.lead(NEW)
    client = repeating(cluster, releases, NEW)
    ticket = client.send(*words)
    cluster.run()
    _, child = change(cluster, releases, "BeginSplit", 0, HALF)
    cluster.client(NEW).ask("RPUSH", key, "one", "two")
    cluster.pass_ms(500)
    assert client.replies[ticket] == b"$3\r\none\r\n"
    assert change(cluster, releases, "BeginMerge", child) == [0]
    cluster.check_replicas()
    for number in releases:
        cluster.lead(number)
        assert repeating(cluster, releases, number).ask(*words) == b"$3\r\none\r\n"


@pytest.mark.slow
@pytest.mark.parametrize("has_led", [False, True])
def test_an_older_leader_keeps_the_receipt_of_a_waiting_pop_unless_it_has_led_before(
    releases, old_commit, monkeypatch, has_led
):
    """This is a limit, which docs/reference/limits.md states."""
    if old_commit != "f5008c81":
        pytest.skip("needs the last release without lasting receipts")
    monkeypatch.setattr(releases[1].part("shard.receipts"), "FORGET_MS", 1_000)
    cluster = cluster_of(releases)
    cluster.pass_ms(2000)
    cluster.lead(NEW)
    other = cluster.client(1)
    repeating(cluster, releases, NEW).send("BLPOP", "b", "0")
    cluster.run()
    replica = cluster.nodes[NEW].replicas[0]
    (key,) = replica.receipts.copy_for(0)
    if has_led:
        cluster.lead(1)
        other.ask("INCR", "busy")
        cluster.lead(NEW)
    cluster.pass_ms(1500)
    # The write comes before the pop's node asks the new leader, which would renew the receipt.
    replica.core.transfer(1, cluster.clock.now_us())
    cluster.run()
    assert cluster.leader() == 1
    assert other.ask("INCR", "busy").startswith(b":")
    assert (key in cluster.nodes[1].replicas[0].receipts.copy_for(0)) != has_led


@pytest.mark.slow
def test_a_seal_holds_whichever_release_leads(releases):
    """No repetition may take an element after the client was told that its time is over."""
    cluster = cluster_of(releases)
    cluster.pass_ms(2000)
    cluster.lead(1)
    client = repeating(cluster, releases, NEW)
    ticket = client.send("BLPOP", "queue", "0.05")
    cluster.pass_ms(100)
    assert client.replies[ticket] == b"*-1\r\n"
    cluster.client(1).ask("RPUSH", "queue", "job")
    for number in releases:
        cluster.lead(number)
        late = repeating(cluster, releases, number)
        ticket = late.send("BLPOP", "queue", "0.05")
        cluster.pass_ms(300)
        assert late.replies[ticket] == b"*-1\r\n"
    assert cluster.client(1).ask("LLEN", "queue") == b":1\r\n"
    cluster.check_replicas()


@pytest.mark.slow
def test_an_older_leader_answers_from_the_receipt_of_a_large_pop(releases):
    job = b"x" * (POPPED_BYTES_MAX - 100)
    cluster = cluster_of(releases)
    cluster.pass_ms(2000)
    cluster.lead(NEW)
    cluster.client(NEW).ask("RPUSH", "queue", job, "next")
    for number in (NEW, 1):
        cluster.lead(number)
        assert job in repeating(cluster, releases, 2).ask("BLPOP", "queue", "0")
    cluster.check_replicas()


@pytest.mark.slow
@pytest.mark.parametrize(("leader", "node"), [(1, NEW), (NEW, 1)])
def test_a_pop_waits_for_two_shards_that_another_release_leads(releases, leader, node):
    cluster = cluster_of(releases)
    cluster.pass_ms(2000)
    cluster.lead(NEW)
    for shard in change(cluster, releases, "BeginSplit", 0, HALF):
        cluster.lead(leader, shard)
    client = cluster.client(node)
    for key in KEYS.values():
        ticket = client.send("BLPOP", *KEYS.values(), "0")
        cluster.pass_ms(100)
        cluster.client(leader).ask("RPUSH", key, "job")
        cluster.run()
        assert client.replies[ticket].endswith(b"job\r\n")


@pytest.mark.parametrize("is_disk_full", [False, True])
def test_an_older_node_gets_a_deletion_through_behind_refused_repetitions(releases, is_disk_full):
    cluster = cluster_of(releases)
    cluster.pass_ms(2000)
    cluster.lead(NEW)
    client, commands = cluster.client(1), cluster.nodes[NEW].commands
    client.ask("SET", "key", "value")
    if is_disk_full:
        for disk in cluster.disks.values():
            disk.full()
        cluster.pass_ms(100)
        cluster.lead(NEW)
    else:
        commands.entry_bytes_max = lambda ends: 4000
    cluster.cut = {(1, NEW)}
    writes = [client.send("SET", "other", "x" * 7000) for _ in range(30)]
    deletion = client.send("DEL", "key")
    cluster.run()
    cluster.disconnect(1, NEW)
    cluster.connect(1, NEW)
    cluster.pass_ms(200)
    assert all(client.replies[ticket].startswith(b"-UNKNOWN") for ticket in writes)
    assert client.replies[deletion] == b":1\r\n"


@pytest.mark.parametrize("next_leader", [NEW, 2])
def test_an_older_nodes_pop_waits_on_if_its_receipt_says_that_it_has_found_nothing(
    releases, next_leader
):
    cluster = cluster_of(releases)
    cluster.pass_ms(2000)
    cluster.lead(NEW)
    worker = cluster.client(1)
    ticket = worker.send("BLPOP", "queue", "0")
    cluster.cut = {(NEW, 1)}
    cluster.pass_ms(20)
    cluster.nodes[1].commands.lost(NEW)
    cluster.pass_ms(50)
    cluster.cut = set()
    cluster.lead(next_leader)
    cluster.nodes[1].commands.lost(NEW)
    cluster.pass_ms(100)
    assert cluster.nodes[next_leader].commands.counters["writes_recognized"] == 1
    cluster.client(2).ask("RPUSH", "queue", "job")
    cluster.pass_ms(100)
    assert cluster.nodes[1].commands.counters["writes_repeated"] == 2
    assert worker.replies[ticket].endswith(b"job\r\n")


@pytest.mark.parametrize("is_taken", [False, True])
def test_an_older_leader_answers_a_probe_and_keeps_no_reply_for_it(releases, monkeypatch, is_taken):
    monkeypatch.setattr(releases[NEW].part("node.services.waiting"), "_RECEIPT_US", 100_000)
    cluster = cluster_of(releases)
    cluster.pass_ms(2000)
    cluster.lead(1)
    worker = repeating(cluster, releases, NEW)
    earlier = [repeating(cluster, releases, NEW), cluster.client(NEW)] if is_taken else []
    for client in (*earlier, worker):
        client.ask("BLMOVE", "{a}queue", "{a}work", "LEFT", "LEFT", "0")
    cluster.pass_ms(500)
    # The next probe finds a list.
    cluster.slow = {(NEW, 1)}
    cluster.pass_ms(250)
    cluster.client(1).ask("RPUSH", "{a}queue", "job")
    cluster.release()
    cluster.pass_ms(500)
    assert worker.replies[1].endswith(b"job\r\n")


def test_an_older_leader_takes_back_what_the_copy_of_an_abandoned_pop_has_taken(releases):
    cluster = cluster_of(releases)
    cluster.pass_ms(2000)
    cluster.lead(1)
    worker, numbering = cluster.client(NEW), releases[NEW].part("node.numbering")
    worker.session.numbering = numbering.Counted(numbering.Claim(b"a-client", 1), 1)
    cluster.slow = {(NEW, 1)}
    worker.ask("BLPOP", "queue", "0")
    cluster.lead(2)
    cluster.slow.add((NEW, 2))
    cluster.nodes[NEW].commands.close_session(worker.session)
    cluster.lead(1)
    cluster.client(1).ask("RPUSH", "queue", "job")
    cluster.release()
    cluster.pass_ms(1000)
    assert cluster.client(1).ask("LLEN", "queue") == b":1\r\n"


@pytest.mark.slow
@pytest.mark.parametrize("is_repeated", [False, True])
def test_an_older_leader_tells_a_waiting_read_whether_its_pipeline_was_repeated(
    releases, monkeypatch, is_repeated
):
    numbering = releases[NEW].part("node.numbering")
    monkeypatch.setattr(numbering, "FORGET_MS", 1000)
    cluster = cluster_of(releases)
    cluster.pass_ms(2000)
    cluster.lead(1)
    attempts = [cluster.client(NEW) for _ in range(1 + is_repeated)]
    for place, client in enumerate(attempts):
        claim = numbering.Claim(b"a-client", 1, depth=2, again=2 * place)
        client.session.numbering = numbering.Counted(claim, 1)
        client.send("XREAD", "BLOCK", "1500", "STREAMS", "news", "$")
        client.ask("INCR", "done")
    cluster.pass_ms(1600)
    assert attempts[0].replies[2].startswith(b"-CLUSTERDOWN") == is_repeated
    assert attempts[-1].replies == {1: b"*-1\r\n", 2: b":1\r\n"}


@pytest.mark.slow
@pytest.mark.parametrize("is_pushed", [False, True])
def test_an_older_leader_takes_a_late_return_once(releases, monkeypatch, is_pushed):
    monkeypatch.setattr(releases[NEW].part("node.services.returning"), "_LATE_US", 0)
    cluster = cluster_of(releases)
    cluster.pass_ms(2000)
    cluster.lead(1)
    cluster.client(1).ask("RPUSH", "queue", "job")
    worker, numbering = cluster.client(NEW), releases[NEW].part("node.numbering")
    worker.session.numbering = numbering.Counted(numbering.Claim(b"a-client", 1), 1)
    cluster.slow = {(1, NEW)}
    worker.ask("BLPOP", "queue", "0")
    commands = cluster.nodes[NEW].commands
    commands.close_session(worker.session)
    cluster.release()
    cluster.slow = {(NEW, 1)}
    cluster.run()
    # The node stops waiting for the push, so it releases the element next.
    _, sent = commands.forwarder.sent.popitem()
    assert sent.item.once.gives_back
    commands.unknown(sent.shard, sent.item)
    if not is_pushed:
        cluster.waiting.clear()
    cluster.release()
    cluster.pass_ms(1000)
    assert cluster.client(1).ask("LLEN", "queue") == b":1\r\n"


_NO_RECEIPT = pytest.mark.xfail(strict=True, reason="it keeps no receipt for a failed repetition")


@pytest.mark.slow
@pytest.mark.parametrize("commit", [pytest.param("dbf06799", marks=_NO_RECEIPT), RELEASED[-1]])
def test_an_older_leader_stops_a_delayed_return_whose_repetition_has_failed(commit):
    old = released(commit)
    cluster = cluster_of({1: old, 2: old, NEW: next_release(old.protocol)}, shards=2)
    cluster.pass_ms(2000)
    cluster.lead(1)
    cluster.lead(NEW, 1)
    queue, worker = key_in(cluster, 0, "q"), cluster.client(NEW)
    cluster.client(1).ask("RPUSH", queue, "job")
    cluster.slow = {(1, NEW)}
    worker.ask("BLPOP", queue, "0")
    worker.node.commands.close_session(worker.session)
    reply, cluster.waiting, cluster.slow = cluster.waiting, [], set()
    cluster.client(1).ask("FUNCTION", "LOAD", library("q*", "redis.call('KEYS', 'w:*')"))
    # The push is delayed on its way to node 1, and its repetition fails at node 2.
    HeldLetters(cluster, Vote)
    cluster.slow = {(NEW, 1)}
    cluster.frames += reply
    cluster.run()
    cluster.lead(2)
    returns = cluster.members[NEW].waiting.returns
    for _ in range(500):
        if not returns.paused:
            cluster.pass_ms(10)
    assert returns.paused
    cluster.edit = None
    cluster.nodes[2].replicas[0].core.transfer(1, cluster.clock.now_us())
    cluster.pass_ms(30)
    cluster.release()
    cluster.pass_ms(3000)
    assert cluster.client(1).ask("LLEN", queue) == b":1\r\n"
