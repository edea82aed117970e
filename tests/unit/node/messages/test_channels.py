"""Messages reach the subscribers of all nodes, in order, and nobody waits for one that was lost."""

import random

import pytest

from quoit.base import limits
from quoit.data.glob import Glob
from quoit.node.services.channels import Channels
from tests.unit.node.harness import Client, Cluster
from tests.unit.node.held_letters import another_leaders_shard, key_in
from tests.unit.node.receipts.test_receipts import lose_replies

_WRITES_AND_PUBLISHES = "redis.call('SET', KEYS[1], 1) return redis.call('PUBLISH', 'news', 'text')"


class Subscriber:
    """A client of a node. Its replies to SUBSCRIBE come first."""

    def __init__(self, cluster, number, *names):
        self.cluster = cluster
        self.channels = cluster.members[number].channels
        self.got = []
        self.missed = 0
        self.confirmed = False
        self.subscribe(*names)

    def subscribe(self, *names):
        def confirmed():
            self.confirmed = True

        self.confirmed = self.channels.subscribe(self, list(names), confirmed) or self.confirmed

    def receive(self, pattern, name, text):
        self.got.append((pattern, name, text) if pattern is not None else (name, text))

    def miss(self):
        self.missed += 1


@pytest.fixture
def cluster():
    made = Cluster()
    made.pass_ms(50)
    return made


def publish(cluster, number, name, text=b"text"):
    count = cluster.members[number].channels.publish(name, text)
    cluster.run()
    return count


def test_every_node_publishes_to_the_subscribers_of_all(cluster):
    clients = [Subscriber(cluster, number, b"cnews") for number in cluster.nodes]
    cluster.run()
    assert all(client.confirmed for client in clients)
    for number in cluster.nodes:
        assert publish(cluster, number, b"cnews", b"%d" % number) == 3
    assert all(
        sorted(client.got) == [(b"cnews", b"%d" % number) for number in (1, 2, 3)]
        for client in clients
    )


def test_a_subscription_is_confirmed_when_the_other_nodes_know_of_it(cluster):
    cluster.slow = {(1, 2)}
    client = Subscriber(cluster, 1, b"cnews")
    cluster.run()
    assert not client.confirmed
    cluster.release()
    cluster.run()
    assert client.confirmed
    assert publish(cluster, 2, b"cnews") == 1


def test_a_late_answer_to_an_earlier_process_confirms_no_subscriptions(cluster):
    cluster.slow = {(1, 2)}
    for _ in range(5):
        Subscriber(cluster, 1, b"cold")
    cluster.run()
    late = cluster.waiting
    cluster.stop(1)
    cluster.start(1)
    # Node 2 reads the old connection until the new one has ended its handshake.
    for _, _, payload in late:
        cluster.nodes[2].on_frame(1, payload)
    cluster.release()
    cluster.pass_s(2)
    cluster.slow = {(1, 2)}
    client = Subscriber(cluster, 1, b"cnews")
    cluster.run()
    assert not client.confirmed
    cluster.release()
    cluster.run()
    assert client.confirmed and publish(cluster, 2, b"cnews") == 1


def test_a_late_answer_with_a_low_number_confirms_no_subscription_of_the_next_process(cluster):
    cluster.stop(1)
    cluster.slow = {(1, 2)}
    cluster.start(1)
    Subscriber(cluster, 1, b"cold")
    cluster.run()
    late = cluster.waiting
    cluster.stop(1)
    cluster.slow = {(2, 1)}
    cluster.start(1)
    # Node 2 reads the old connection until the new one has ended its handshake.
    for _, _, payload in late:
        cluster.nodes[2].on_frame(1, payload)
    cluster.run()
    cluster.slow.add((1, 2))
    client = Subscriber(cluster, 1, b"cnews")
    cluster.release((2, 1))
    cluster.run()
    assert not client.confirmed, "node 2 would keep its messages to itself"
    cluster.release()
    cluster.run()
    assert client.confirmed and publish(cluster, 2, b"cnews") == 1


def test_a_subscription_does_not_wait_for_ever(cluster):
    cluster.cut = {(1, 2)}
    client = Subscriber(cluster, 1, b"cnews")
    cluster.pass_ms(900)
    assert not client.confirmed
    cluster.pass_ms(300)
    assert client.confirmed


def test_patterns_and_sharded_channels(cluster):
    client = Subscriber(cluster, 1, b"pn*s", b"cnews", b"snews")
    cluster.run()
    assert [publish(cluster, 2, name) for name in (b"cnews", b"cnets", b"snews", b"snets", b"cx")] == [
        2, 1, 1, 0, 0,
    ]  # fmt: skip
    assert client.got == [
        (b"cnews", b"text"),
        (b"n*s", b"cnews", b"text"),
        (b"n*s", b"cnets", b"text"),
        (b"snews", b"text"),
    ]
    channels = cluster.members[3].channels
    assert (channels.subscriptions(b"c"), channels.subscriptions(b"p")) == (
        {b"news": 1},
        {b"n*s": 1},
    )
    client.channels.unsubscribe(client, [b"cnews", b"pn*s"])
    cluster.run()
    assert publish(cluster, 3, b"cnews") == 0
    assert (channels.subscriptions(b"c"), channels.subscriptions(b"p")) == ({}, {})


def test_a_message_goes_only_to_nodes_that_want_it(cluster):
    Subscriber(cluster, 2, b"cnews")
    cluster.run()
    sent = []

    def watch(source, target, frame):
        sent.extend((source, target) for number, _ in frame.services if number == Channels.number)
        return frame

    cluster.edit = watch
    publish(cluster, 1, b"cnews")
    publish(cluster, 1, b"cother")
    assert sent == [(1, 2)]


def test_subscribers_learn_that_messages_were_lost_with_a_connection(cluster):
    client, other = Subscriber(cluster, 1, b"cnews"), Subscriber(cluster, 3, b"cnews")
    cluster.run()
    cluster.disconnect(1, 2)
    publish(cluster, 2, b"cnews")
    assert (client.got, client.missed) == ([], 0)
    cluster.connect(1, 2)
    cluster.run()
    assert (client.missed, other.missed, len(other.got)) == (1, 0, 1)


def test_nobody_is_disconnected_if_nothing_was_lost(cluster):
    client = Subscriber(cluster, 1, b"cnews")
    cluster.run()
    publish(cluster, 2, b"cnews")
    cluster.disconnect(1, 2)
    cluster.connect(1, 2)
    cluster.run()
    publish(cluster, 2, b"cnews")
    assert (len(client.got), client.missed) == (2, 0)


def test_a_node_that_restarts_counts_anew(cluster):
    client = Subscriber(cluster, 1, b"cnews")
    cluster.run()
    publish(cluster, 2, b"cnews")
    cluster.stop(2)
    cluster.start(2)
    cluster.settle()
    assert publish(cluster, 2, b"cnews") == 1
    assert (len(client.got), client.missed) == (2, 0)


def test_a_node_that_has_just_started_publishes_before_it_knows_the_subscribers(cluster):
    client = Subscriber(cluster, 1, b"cnews")
    cluster.run()
    cluster.stop(2)
    cluster.slow = {(1, 2)}
    cluster.start(2)
    publish(cluster, 2, b"cnews")
    assert (len(client.got), client.missed) == (1, 0)


def test_subscribers_learn_that_a_node_has_published_before_it_was_connected(cluster, monkeypatch):
    client = Subscriber(cluster, 1, b"cnews")
    cluster.run()
    cluster.stop(2)
    with monkeypatch.context() as patch:
        patch.setattr(cluster, "connect", lambda one, other: None)
        cluster.start(2)
    publish(cluster, 2, b"cnews")
    cluster.connect(1, 2)
    cluster.run()
    assert (client.got, client.missed) == ([], 1)


@pytest.mark.slow
def test_subscribers_learn_that_a_new_node_has_published_before_it_was_connected(monkeypatch):
    cluster = Cluster(absent=(3,))
    client = Subscriber(cluster, 1, b"cnews")
    cluster.run()
    with monkeypatch.context() as patch:
        patch.setattr(cluster, "connect", lambda one, other: None)
        cluster.start(3)
    publish(cluster, 3, b"cnews")
    cluster.connect(1, 3)
    cluster.run()
    assert (client.got, client.missed) == ([], 1)


@pytest.mark.parametrize("messages", [0, 1])
def test_subscribers_learn_what_they_have_missed_just_after_their_nodes_start(cluster, messages):
    cluster.stop(1)
    cluster.start(1)
    for other in (2, 3):
        cluster.disconnect(1, other)
    client = Subscriber(cluster, 1, b"cnews")
    assert client.confirmed
    for _ in range(messages):
        publish(cluster, 2, b"cnews")
    cluster.connect(1, 2)
    cluster.run()
    assert (client.got, client.missed) == ([], messages)


def test_a_subscriber_that_waits_for_its_confirmation_after_a_start_has_missed_nothing(cluster):
    cluster.stop(1)
    publish(cluster, 2, b"cnews")
    cluster.start(1)
    client = Subscriber(cluster, 1, b"cnews")
    cluster.run()
    assert (client.confirmed, client.missed) == (True, 0)


def test_a_script_publishes_once_when_its_batch_is_committed(cluster):
    subscriber = Subscriber(cluster, cluster.leader(), b"cnews")
    cluster.run()
    client = Client(cluster, cluster.leader())
    cluster.held = set(cluster.nodes)
    source = "redis.call('SET', KEYS[1], 1) return redis.call('PUBLISH', 'news', 'text')"
    ticket = client.send("EVAL", source, "1", "a")
    cluster.run()
    assert not subscriber.got
    cluster.held = set()
    cluster.run()
    assert client.replies[ticket] == b":1\r\n"
    assert subscriber.got == [(b"cnews", b"text")]


def test_a_script_publishes_nothing_about_a_write_before_it_is_committed(cluster):
    leader = cluster.leader()
    subscriber = Subscriber(cluster, leader, b"cnews")
    cluster.run()
    cluster.held = set(cluster.nodes)
    writes = "redis.call('SET', KEYS[1], 'new') return redis.call('PUBLISH', 'news', 'written')"
    Client(cluster, leader).send("EVAL", writes, "1", "a")
    cluster.turn(leader)
    reads = "return redis.call('PUBLISH', 'news', redis.call('GET', KEYS[1]))"
    Client(cluster, leader).send("EVAL", reads, "1", "a")
    cluster.run()
    assert not subscriber.got
    cluster.held = set()
    cluster.run()
    assert subscriber.got == [(b"cnews", b"written"), (b"cnews", b"new")]


def test_a_script_that_only_reads_may_publish(cluster):
    subscriber = Subscriber(cluster, cluster.leader(), b"cnews")
    cluster.run()
    client = Client(cluster, cluster.leader())
    assert client.ask("EVAL_RO", "return redis.call('PUBLISH', 'news', 'read')", "0") == b":1\r\n"
    assert subscriber.got == [(b"cnews", b"read")]


def test_a_script_over_several_shards_publishes():
    cluster = Cluster(shards=4)
    cluster.pass_ms(50)
    one, other = key_in(cluster, 0), key_in(cluster, another_leaders_shard(cluster))
    subscriber = Subscriber(cluster, 1, b"cnews")
    cluster.run()
    source = (
        "redis.call('SET', KEYS[1], 1) redis.call('SET', KEYS[2], 1) "
        "return redis.call('PUBLISH', 'news', 'text')"
    )
    assert Client(cluster, cluster.follower()).ask("EVAL", source, "2", one, other) == b":1\r\n"
    cluster.run()
    assert subscriber.got == [(b"cnews", b"text")]


def test_a_script_that_is_undone_publishes_nothing(cluster):
    subscriber = Subscriber(cluster, cluster.leader(), b"cnews")
    cluster.run()
    client = Client(cluster, cluster.leader())
    write = "redis.call('SET', KEYS[1], 1) redis.call('PUBLISH', 'news', 'written') "
    for command in ("EVAL", "EVAL_RO"):
        assert (
            client.ask(command, "redis.call('PUBLISH', 'news', 'x') error('no')", "0")[:1] == b"-"
        )
    assert client.ask("EVAL", write + "error('no')", "1", "a").startswith(b"-")
    # Others in its transaction are not undone.
    fails = "EVAL redis.call('PUBLISH','news','x')error('no') 0"
    assert client.transact("EVAL redis.call('PUBLISH','news','kept') 0", fails).startswith(b"*2")
    assert client.ask("GET", "a") == b"$-1\r\n"
    assert subscriber.got == [(b"cnews", b"kept")]


def test_a_refused_transaction_publishes_nothing(cluster):
    subscriber = Subscriber(cluster, cluster.leader(), b"cnews")
    cluster.run()
    scripts = cluster.nodes[cluster.leader()].commands.scripts
    scripts.now_us = iter(range(0, 1 << 40, 1000)).__next__
    scripts.run_us_max = 50_000
    call = "EVAL redis.call('PUBLISH','news','text') 1 k"
    assert Client(cluster, cluster.leader()).transact(*[call] * 40).startswith(b"-EXECABORT")
    assert not subscriber.got


@pytest.mark.parametrize("command", ["EVAL", "EVAL_RO"])
def test_what_a_script_publishes_is_limited(cluster, command):
    """It stays in memory until the batch is committed."""
    source = "local s = ('x'):rep(6e6) for i = 1, 10 do redis.call('PUBLISH', 'news', s) end"
    reply = Client(cluster, cluster.leader()).ask(command, source, "0")
    assert reply.startswith(b"-ERR too much")


def test_many_names_are_told_in_parts(cluster):
    """A larger frame would break the connection, again and again."""
    names = [b"c%d" % number + b"x" * 60_000 for number in range(40)]
    client = Subscriber(cluster, 1, *names)
    cluster.disconnect(1, 2)
    sizes = []

    def watch(source, target, frame):
        sizes.extend(len(payload) for number, payload in frame.services)
        return frame

    cluster.edit = watch
    cluster.connect(1, 2)
    cluster.run()
    assert 1_000_000 < max(sizes) < 1_200_000
    assert [publish(cluster, number, names[-1]) for number in (2, 3)] == [1, 1]
    assert not client.missed


@pytest.mark.parametrize("restarts", [False, True])
def test_a_message_between_two_parts_of_the_names_arrives(cluster, restarts):
    names = [b"c%d" % number + b"x" * 60_000 for number in range(40)]
    client = Subscriber(cluster, 1, *names)
    cluster.run()
    cluster.slow = {(1, 2)}
    if restarts:
        cluster.stop(2)
        cluster.start(2)
    else:
        cluster.disconnect(1, 2)
        cluster.connect(1, 2)
    cluster.run()
    frames, cluster.waiting = cluster.waiting, []
    assert len(frames) > 1
    for _, _, payload in frames:
        cluster.nodes[2].on_frame(1, payload)
        count = publish(cluster, 2, names[-1])
    assert (len(client.got), client.missed, count) == (len(frames), 0, 1)


def test_many_subscriptions_at_once_are_confirmed_without_much_work(cluster, monkeypatch):
    """After the death of a node, all of its subscribers come to the others at the same time."""
    looks = 0
    is_heard = Channels._is_heard

    def counted(channels, change):
        nonlocal looks
        looks += 1
        return is_heard(channels, change)

    monkeypatch.setattr(Channels, "_is_heard", counted)
    clients = [Subscriber(cluster, 1, b"c%d" % number) for number in range(100)]
    cluster.run()
    assert all(client.confirmed for client in clients)
    assert looks < 500


@pytest.mark.parametrize("command", ["EVAL", "EVAL_RO"])
def test_a_script_that_runs_again_at_the_next_leader_publishes_once(command):
    """The first leader is cut off and cannot prove that it led when the script ran."""
    cluster = Cluster(lease_enabled=False)
    leader, others = cluster.leader(), cluster.followers()
    subscribers = [Subscriber(cluster, number, b"cnews") for number in cluster.nodes]
    cluster.run()
    for other in others:
        cluster.disconnect(leader, other)
    client = Client(cluster, leader)
    ticket = client.send(command, "return redis.call('PUBLISH', 'news', 'text')", "1", "k")
    cluster.pass_ms(800)
    assert not any(subscriber.got for subscriber in subscribers)
    for other in others:
        cluster.connect(leader, other)
    cluster.pass_ms(1_000)
    assert client.replies[ticket].startswith(b":")
    assert [subscriber.got for subscriber in subscribers] == [[(b"cnews", b"text")]] * 3


def test_a_script_publishes_once_although_its_reply_was_lost(cluster):
    client, leader = Client(cluster, cluster.follower()), cluster.leader()
    subscriber = Subscriber(cluster, leader, b"cnews")
    cluster.run()
    lose_replies(cluster, client.number)
    ticket = client.send("EVAL", "return redis.call('PUBLISH', 'news', 'text')", "1", "k")
    cluster.run()
    cluster.edit = None
    cluster.disconnect(client.number, leader)
    cluster.connect(client.number, leader)
    cluster.pass_ms(100)
    assert client.replies[ticket] == b":1\r\n"
    assert subscriber.got == [(b"cnews", b"text")]


@pytest.mark.parametrize("text", [b"x" * 100, b""])
def test_subscribers_learn_that_a_slow_connection_has_dropped_the_last_messages(
    cluster, monkeypatch, text
):
    monkeypatch.setattr("quoit.node.services.channels._LATE_BYTES_MAX", 250)
    client = Subscriber(cluster, 2, b"cnews")
    cluster.run()
    cluster.nodes[1].on_busy(2, True)
    for _ in range(20):
        publish(cluster, 1, b"cnews", text)
    cluster.pass_ms(20)
    got = len(client.got)
    assert 0 < got < 20
    cluster.nodes[1].on_busy(2, False)
    cluster.pass_ms(50)
    assert (len(client.got), client.missed) == (got, 1)
    publish(cluster, 1, b"cnews")
    assert (len(client.got), client.missed) == (got + 1, 1)


def cut_off_unheard(cluster, node, *, breaks):
    """The other nodes have got a log write of `node` and are still making it durable. Cut `node` off before
    it hears of the result. Returns a function that ends the cut."""
    others = [one for one in cluster.nodes if one != node]
    for one in others:
        if breaks:
            cluster.disconnect(node, one)
        else:
            cluster.slow |= {(node, one), (one, node)}
    cluster.held = set()

    def heal():
        for one in others if breaks else ():
            cluster.connect(node, one)
        cluster.release()
        cluster.pass_ms(500, 20)

    return heal


@pytest.mark.parametrize("breaks", [False, True])
def test_subscribers_learn_that_a_deposed_leader_has_dropped_a_notification(cluster, breaks):
    old, here = cluster.leader(), cluster.follower()
    cluster.members[here].notices.choose("K$")
    subscribers = [Subscriber(cluster, one, b"c__keyspace@0__:k") for one in (old, here)]
    unconcerned = Subscriber(cluster, cluster.followers()[1], b"cnews")
    cluster.pass_ms(100)
    client = Client(cluster, here)
    cluster.held = set(cluster.followers())
    client.ask("SET", "k", "1")
    heal = cut_off_unheard(cluster, old, breaks=breaks)
    cluster.pass_s(5)
    heal()
    assert client.replies == {1: b"+OK\r\n"}
    assert [(one.got, one.missed) for one in subscribers] == [([], 1)] * 2
    assert breaks or not unconcerned.missed


def test_subscribers_learn_that_a_snapshot_hides_the_outcome_of_a_message(cluster, monkeypatch):
    old = cluster.leader()
    subscriber = Subscriber(cluster, cluster.follower(), b"cnews")
    cluster.held = set(cluster.followers())
    Client(cluster, old).ask("EVAL", _WRITES_AND_PUBLISHES, "1", "k")
    heal = cut_off_unheard(cluster, old, breaks=True)
    cluster.pass_ms(1_500, 20)
    replica = cluster.nodes[old].replicas[0]
    resolve = type(replica)._resolve

    def resolve_without_entry(self, batch):
        with monkeypatch.context() as patch:
            patch.setattr(type(self.core), "term_at", lambda core, index: None)
            resolve(self, batch)

    monkeypatch.setattr(type(replica), "_resolve", resolve_without_entry)
    heal()
    assert (subscriber.got, subscriber.missed) == ([], 1)


@pytest.mark.only("raft")
@pytest.mark.parametrize("away_ms", [2_500, 5_000])
def test_subscribers_learn_that_a_deposed_coordinator_has_dropped_a_message(away_ms):
    """After the shorter time, the next leader has deleted the decision when the old one applies it."""
    cluster = Cluster(shards=2)
    cluster.pass_ms(300)
    old = cluster.leader()
    keys = key_in(cluster, 0), key_in(cluster, another_leaders_shard(cluster))
    subscriber = Subscriber(cluster, cluster.follower(), b"cnews")
    cluster.run()
    coordinator = cluster.nodes[old].commands.coordinate.__self__
    decide = coordinator._decide

    def decide_slowly(name, running):
        cluster.held = set(cluster.followers())
        decide(name, running)

    coordinator._decide = decide_slowly
    Client(cluster, old).ask("EVAL", _WRITES_AND_PUBLISHES, "2", *keys)
    heal = cut_off_unheard(cluster, old, breaks=False)
    cluster.pass_ms(away_ms, 50)
    heal()
    assert Client(cluster, old).ask("GET", keys[0]) == b"$1\r\n1\r\n"
    assert len(subscriber.got) + subscriber.missed == 1


class Crowd(Subscriber):
    """Stands for so many subscribers that each message takes their node 5 ms."""

    def receive(self, pattern, name, text):
        self.cluster.clock.us += 5000
        self.got.append(text)


_TEXTS = [b"%d" % number for number in range(30)]


def flood(cluster, source, number):
    """Give node `number` many messages at once, from a peer or from a script that it runs."""
    if source == "peer":
        for text in _TEXTS:
            cluster.members[number % 3 + 1].channels.publish(b"cnews", text)
    else:
        script = "for _, text in ipairs(ARGV) do redis.call('PUBLISH', 'news', text) end"
        Client(cluster, number).send("EVAL", script, "1", "key", *_TEXTS)
    cluster.run()


@pytest.mark.parametrize("source", ["peer", "script"])
def test_many_messages_for_many_subscribers_let_the_node_do_its_other_work(cluster, source):
    number = cluster.leader()
    crowd = Crowd(cluster, number, b"cnews")
    cluster.run()
    flood(cluster, source, number)
    assert 0 < len(crowd.got) <= 5
    cluster.pass_ms(10)
    assert 5 < len(crowd.got) <= 10
    cluster.pass_ms(100)
    assert crowd.got == _TEXTS and not crowd.missed


def test_a_message_neither_overtakes_those_that_wait_nor_reaches_a_later_subscriber(cluster):
    crowd = Crowd(cluster, 1, b"cnews")
    cluster.run()
    flood(cluster, "peer", 1)
    assert publish(cluster, 1, b"cnews", b"before") == 1
    late = Subscriber(cluster, 1, b"cnews", b"pn*")
    assert publish(cluster, 1, b"cnews", b"after") == 3
    cluster.pass_ms(100)
    assert crowd.got == [*_TEXTS, b"before", b"after"]
    assert [message[-1] for message in late.got] == [b"after"] * 2


@pytest.mark.parametrize("source", ["peer", "script"])
def test_subscribers_get_all_messages_or_learn_that_too_many_have_waited(
    cluster, source, monkeypatch
):
    """A node can slow down only its own publishers."""
    monkeypatch.setattr("quoit.node.deliveries._BYTES_MAX", 1000)
    number = cluster.leader()
    crowd = Crowd(cluster, number, b"cnews")
    cluster.run()
    flood(cluster, source, number)
    if source == "peer":
        assert crowd.missed
    else:
        assert len(crowd.got) > 20
        cluster.pass_ms(100)
        assert crowd.got == _TEXTS and not crowd.missed


def test_a_message_is_not_compared_with_the_patterns_of_all_other_users(cluster, monkeypatch):
    users = [Subscriber(cluster, 2, b"puser:%d:*" % number) for number in range(100)]
    cluster.run()
    compared, matches = [], Glob.matches
    monkeypatch.setattr(Glob, "matches", lambda *args: compared.append(args) or matches(*args))
    assert publish(cluster, 1, b"cuser:7:mail") == 1
    assert len(users[7].got) == 1 and len(compared) == 2


@pytest.mark.slow
@pytest.mark.parametrize("head", [b"", b"x" * 126])
def test_a_message_reaches_each_matching_pattern_in_the_order_of_subscribing(cluster, head):
    rng = random.Random(1)
    client = Subscriber(cluster, 1)
    patterns = []
    for _ in range(500):
        pattern = head + bytes(rng.choices(b"aab**?[]\\", k=rng.randrange(5)))
        if pattern in patterns:
            patterns.remove(pattern)
            client.channels.unsubscribe(client, [b"p" + pattern])
        else:
            patterns.append(pattern)
            client.subscribe(b"p" + pattern)
        name = head + bytes(rng.choices(b"aab*\\", k=rng.randrange(5)))
        client.got.clear()
        assert client.channels.publish(b"c" + name, b"") == len(client.got)
        assert [got[0] for got in client.got] == [p for p in patterns if Glob(p).matches(name)]


def test_a_node_does_not_count_the_subscribers_of_nodes_that_it_cannot_reach(cluster):
    channels = cluster.members[1].channels
    subscriber = Subscriber(cluster, 2, b"cnews")
    cluster.run()
    cluster.disconnect(1, 2)
    assert (channels.subscribers(b"cnews"), channels.subscriptions(b"c")) == (0, {})
    assert publish(cluster, 1, b"cnews") == 0
    cluster.pass_s(2)
    assert not subscriber.missed
    cluster.connect(1, 2)
    cluster.run()
    assert channels.subscribers(b"cnews") == subscriber.missed == 1


def test_a_connection_that_is_often_full_but_keeps_up_drops_no_messages(cluster, monkeypatch):
    """Large replies fill it again as soon as it has room, so neither a tick nor a message finds it free."""
    monkeypatch.setattr("quoit.node.services.channels._LATE_BYTES_MAX", 250)
    client = Subscriber(cluster, 2, b"cnews")
    cluster.run()
    for _ in range(20):
        cluster.nodes[1].on_busy(2, True)
        publish(cluster, 1, b"cnews")
        cluster.nodes[1].on_busy(2, False)
    cluster.pass_ms(50)
    assert (len(client.got), client.missed) == (20, 0)


def test_subscribers_learn_of_dropped_messages_although_each_tick_finds_the_connection_full(
    cluster, monkeypatch
):
    monkeypatch.setattr("quoit.node.services.channels._LATE_BYTES_MAX", 10)
    client = Subscriber(cluster, 2, b"cnews")
    cluster.run()
    cluster.nodes[1].on_busy(2, True)
    publish(cluster, 1, b"cnews")
    cluster.nodes[1].on_busy(2, False)
    cluster.nodes[1].on_busy(2, True)
    cluster.pass_ms(50)
    assert (client.got, client.missed) == ([], 1)


def test_a_node_compiles_only_the_patterns_that_a_message_may_match(cluster, monkeypatch):
    """It gets all patterns of a peer again with each connection, and other clients wait meanwhile."""
    compiled = []
    monkeypatch.setattr(
        "quoit.node.channel_names.Glob", lambda text: compiled.append(text) or Glob(text)
    )
    client = Subscriber(cluster, 2, *[b"puser:%d:*" % number for number in range(100)])
    cluster.run()
    cluster.disconnect(1, 2)
    cluster.connect(1, 2)
    cluster.run()
    for _ in range(3):
        assert publish(cluster, 1, b"cuser:7:mail") == 1
    assert len(client.got) == 3
    assert compiled == [b"user:7:*"] * 2


@pytest.fixture
def many_names(monkeypatch):
    """Names that are together larger than the queue to a peer."""
    monkeypatch.setattr(limits, "FRAME_BYTES_SOFT", 2_000)
    monkeypatch.setattr(limits, "PEER_QUEUE_BYTES_MAX", 64_000)
    return [(b"c%d" % number).ljust(1_000) for number in range(100)]


def _fill_connection(cluster):
    """Let the connection from node 1 to node 2 take nothing more."""
    cluster.slow = {(1, 2)}
    cluster.nodes[1].on_busy(2, True)


def _empty_connection(cluster):
    cluster.release()
    cluster.nodes[1].on_busy(2, False)
    cluster.pass_ms(300)


@pytest.mark.parametrize("cause", ["connection", "subscriptions", "departures"])
def test_the_names_of_all_subscribers_never_fill_the_queue_to_a_peer(cluster, many_names, cause):
    """A full queue breaks the connection, and the next one would begin with the same names."""
    if cause != "subscriptions":
        client = Subscriber(cluster, 1, *many_names)
        cluster.pass_ms(300)
    if cause == "connection":
        cluster.disconnect(1, 2)
        cluster.connect(1, 2)
    _fill_connection(cluster)
    for name in many_names:
        if cause == "subscriptions":
            Subscriber(cluster, 1, name)
        elif cause == "departures":
            client.channels.unsubscribe(client, [name])
    cluster.pass_ms(100)
    assert sum(len(payload) for _, _, payload in cluster.waiting) < limits.PEER_QUEUE_BYTES_MAX // 4
    _empty_connection(cluster)
    expected = {} if cause == "departures" else {name[1:]: 1 for name in many_names}
    assert cluster.members[2].channels.subscriptions(b"c") == expected


def test_a_subscription_is_not_confirmed_while_its_name_waits_for_a_connection(cluster, many_names):
    cluster.nodes[1].on_busy(2, True)
    client = Subscriber(cluster, 1, *many_names)
    cluster.pass_ms(300)
    assert not client.confirmed
    _empty_connection(cluster)
    assert client.confirmed
    assert publish(cluster, 2, many_names[-1]) == 1


@pytest.mark.parametrize("reconnects", [False, True])
def test_a_slow_peer_learns_the_result_of_all_changes_of_subscriptions(
    cluster, many_names, reconnects
):
    rng = random.Random(1)
    clients = [Subscriber(cluster, 1, *many_names[::step]) for step in (2, 3)]
    own = cluster.members[1].channels
    cluster.pass_ms(300)
    if reconnects:
        cluster.disconnect(1, 2)
        cluster.connect(1, 2)
    _fill_connection(cluster)
    for number in range(500):
        client, names = rng.choice(clients), rng.sample(many_names, 2)
        if rng.random() < 0.5:
            client.subscribe(*names)
        else:
            own.unsubscribe(client, names)
        if number % 50 == 0:
            cluster.nodes[1].on_drained(2)
    _empty_connection(cluster)
    assert cluster.members[2].channels.subscriptions(b"c") == own.subscriptions(b"c")


def test_names_that_come_and_go_do_not_pile_up_for_a_slow_peer(cluster, many_names):
    _fill_connection(cluster)
    for name in many_names:
        client = Subscriber(cluster, 1, name)
        client.channels.unsubscribe(client, [name])
    assert len(cluster.members[1].channels._peers[2].untold) <= 1


def _deliver_first_names(cluster):
    """Let node 2 get only the first part of node 1's names on their new connection, which is slow."""
    cluster.run()
    while cluster.members[2].channels._peers[1].coming is None:
        _, _, payload = cluster.waiting.pop(0)
        cluster.nodes[2].on_frame(1, payload)


def test_a_subscription_waits_for_a_peer_whose_own_names_are_still_coming(cluster, many_names):
    Subscriber(cluster, 1, *many_names)
    cluster.stop(2)
    cluster.slow = {(1, 2)}
    cluster.start(2)
    _deliver_first_names(cluster)
    cluster.pass_ms(1100, tick_ms=100)
    client = Subscriber(cluster, 2, b"cnews")
    cluster.run()
    assert not client.confirmed
    cluster.release()
    cluster.run()
    assert client.confirmed


@pytest.mark.parametrize("is_dropped", [False, True])
def test_a_subscription_misses_nothing_unnoticed_while_its_nodes_names_are_coming(
    cluster, many_names, is_dropped
):
    """The names from the last connection lack it, and its deadline has confirmed it."""
    Subscriber(cluster, 1, *many_names)
    cluster.pass_ms(100)
    cluster.disconnect(1, 2)
    cluster.slow = {(1, 2)}
    cluster.connect(1, 2)
    _deliver_first_names(cluster)
    client = Subscriber(cluster, 1, b"cnews")
    cluster.pass_ms(1100, tick_ms=100)
    assert client.confirmed
    if is_dropped:
        cluster.members[2].channels.drop([(b"cnews", b"text")])
    else:
        publish(cluster, 2, b"cnews")
    cluster.release()
    cluster.pass_ms(100)
    assert (len(client.got), client.missed) == ((0, 1) if is_dropped else (1, 0))
