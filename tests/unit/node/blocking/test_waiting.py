"""Blocking commands get what is pushed, in order and once, whatever becomes of leaders and clients."""

import msgspec
import pytest

from quoit.base import limits
from quoit.node.router import Router
from quoit.node.runner import Ending
from quoit.node.services.participant import Vote
from quoit.node.services.waiting import Waiting
from quoit.node.services.wanted_keys import Ready
from quoit.shard.batch import find
from quoit.shard.items import Item
from quoit.shard.receipts import LEVEL, receipts_range
from tests.contracts.shop import library
from tests.known_limits import beyond
from tests.unit.node.disk.test_full_disk import fill
from tests.unit.node.harness import Client, Cluster
from tests.unit.node.held_letters import HeldLetters, HeldReads, another_leaders_shard, key_in
from tests.unit.node.receipts.test_receipts import count, lose_replies
from tests.unit.node.splits.test_splitting import HALF, split

OK = b"+OK\r\n"
NIL = b"*-1\r\n"


def pair(key, value):
    return b"*2\r\n" + b"".join(b"$%d\r\n%b\r\n" % (len(one), one.encode()) for one in (key, value))


@pytest.fixture
def cluster():
    return Cluster()


def total(cluster, name):
    return sum(node.counters[name] for node in cluster.nodes.values())


@pytest.mark.parametrize("at_leader", [True, False])
@pytest.mark.parametrize("pushed_at_leader", [True, False])
def test_a_client_gets_what_is_pushed_while_it_waits(cluster, at_leader, pushed_at_leader):
    leader, follower = cluster.leader(), cluster.follower()
    client = Client(cluster, leader if at_leader else follower)
    other = Client(cluster, leader if pushed_at_leader else follower)
    ticket = client.send("BLPOP", "q", "0")
    cluster.pass_ms(1_000)
    assert ticket not in client.replies
    assert client.node.pending == 0
    assert other.ask("RPUSH", "q", "a", "b") == b":2\r\n"
    cluster.run()
    assert client.replies[ticket] == pair("q", "a")
    assert other.ask("LRANGE", "q", "0", "-1") == b"*1\r\n$1\r\nb\r\n"
    assert cluster.idle()


def test_a_push_costs_little_while_many_wait(cluster):
    """One attempt for each node that has somebody in line."""
    clients = [Client(cluster, 1 + number % 3) for number in range(12)]
    tickets = [client.send("BLPOP", "q", "0") for client in clients]
    cluster.pass_ms(100)
    before = total(cluster, "batch_commands")
    assert Client(cluster, cluster.leader()).ask("RPUSH", "q", "a") == b":1\r\n"
    cluster.pass_ms(100)
    got = [
        client for client, ticket in zip(clients, tickets, strict=True) if ticket in client.replies
    ]
    assert len(got) == 1
    assert total(cluster, "batch_commands") - before <= 1 + 3 + 1


def test_clients_of_a_node_are_served_in_order(cluster):
    clients = [Client(cluster, cluster.follower()) for _ in range(5)]
    tickets = [client.send("BLPOP", "q", "0") for client in clients]
    cluster.pass_ms(50)
    Client(cluster, cluster.leader()).ask("RPUSH", "q", "0", "1", "2")
    cluster.pass_ms(50)
    replies = [client.replies.get(one) for client, one in zip(clients, tickets, strict=True)]
    assert replies == [pair("q", "0"), pair("q", "1"), pair("q", "2"), None, None]


@pytest.mark.parametrize(
    "same_node", [True, beyond("each node has its own line of blocked clients", False)]
)
def test_the_client_that_has_waited_longest_gets_the_element(cluster, same_node):
    leader, follower = cluster.leader(), cluster.follower()
    early, late = Client(cluster, follower), Client(cluster, follower if same_node else leader)
    ticket = early.send("BLPOP", "q", "0")
    cluster.pass_ms(1_000)
    late.send("BLPOP", "q", "0")
    cluster.pass_ms(1_000)
    Client(cluster, leader).ask("RPUSH", "q", "a")
    cluster.pass_ms(1_000)
    assert (early.replies, late.replies) == ({ticket: pair("q", "a")}, {})


def test_the_time_ends(cluster):
    client = Client(cluster, cluster.follower())
    ticket = client.send("BRPOP", "q", "0.5")
    cluster.pass_ms(400)
    assert ticket not in client.replies
    cluster.pass_ms(200)
    assert client.replies[ticket] == NIL
    Client(cluster, cluster.leader()).ask("RPUSH", "q", "a")
    cluster.run()
    assert client.ask("LLEN", "q") == b":1\r\n"
    assert cluster.idle()


def test_later_commands_of_the_client_wait(cluster):
    client, other = Client(cluster, cluster.follower()), Client(cluster, cluster.leader())
    tickets = [
        client.send(*words) for words in (("BLPOP", "q", "0"), ("GET", "a"), ("SET", "a", "2"))
    ]
    cluster.pass_ms(50)
    other.ask("SET", "a", "1")
    assert not client.replies
    other.ask("RPUSH", "q", "x")
    cluster.pass_ms(50)
    assert [client.replies[one] for one in tickets] == [pair("q", "x"), b"$1\r\n1\r\n", OK]


def test_it_comes_after_earlier_commands_of_the_client(cluster):
    client = Client(cluster, cluster.follower())
    Client(cluster, cluster.leader()).ask("RPUSH", "q", "old")
    tickets = [
        client.send("DEL", "q"),
        client.send("RPUSH", "q", "new"),
        client.send("BLPOP", "q", "0"),
    ]
    cluster.pass_ms(50)
    assert client.replies[tickets[2]] == pair("q", "new")


def test_a_wait_survives_its_leader(cluster):
    client = Client(cluster, cluster.follower())
    ticket = client.send("BLPOP", "q", "0")
    cluster.pass_ms(50)
    cluster.stop(cluster.leader())
    cluster.pass_ms(1_500)
    assert Client(cluster, cluster.leader()).ask("RPUSH", "q", "a") == b":1\r\n"
    cluster.pass_ms(300)
    assert client.replies[ticket] == pair("q", "a")


@pytest.mark.parametrize("was_upgraded", [True, False])
def test_an_element_is_taken_once_although_the_leader_dies_before_it_says_so(cluster, was_upgraded):
    old = cluster.leader()
    client = Client(cluster, cluster.follower())
    if was_upgraded:
        # Somebody has waited here before the cluster's level rose.
        client.node.commands.level = LEVEL - 1
        Client(cluster, client.number).send("BLPOP", "q", "0.01")
        cluster.pass_ms(50)
        client.node.commands.level = LEVEL
    ticket = client.send("BLPOP", "q", "0")
    cluster.pass_ms(50)
    other = Client(cluster, old)
    cluster.edit = lambda source, target, frame: _without_replies(frame, target == client.number)
    other.ask("RPUSH", "q", "a", "b")
    cluster.pass_ms(20)
    assert ticket not in client.replies
    cluster.stop(old)
    cluster.edit = None
    cluster.pass_ms(1_500)
    assert client.replies[ticket] == pair("q", "a")
    assert client.ask("LRANGE", "q", "0", "-1") == b"*1\r\n$1\r\nb\r\n"


def push_and_hold_the_pop(cluster, *values):
    """Push to `q`. The node that waits is told, but no log write finishes after that."""

    def hold(source, target, frame):
        if any(number == Waiting.number for number, _ in frame.services):
            cluster.held = set(cluster.nodes)
        return frame

    cluster.edit = hold
    assert Client(cluster, cluster.leader()).ask("RPUSH", "q", *values)
    cluster.edit = None
    assert cluster.held


def _without_replies(frame, wanted):
    if wanted:
        frame.replies = []
    return frame


def test_an_element_goes_back_if_its_client_has_gone(cluster):
    client, other = Client(cluster, cluster.follower()), Client(cluster, cluster.leader())
    client.send("BLPOP", "q", "0")
    cluster.pass_ms(50)
    push_and_hold_the_pop(cluster, "a", "b")
    client.node.commands.close_session(client.session)
    cluster.held = set()
    cluster.pass_ms(100)
    assert not client.replies
    assert other.ask("LRANGE", "q", "0", "-1") == b"*2\r\n$1\r\na\r\n$1\r\nb\r\n"
    assert cluster.idle()


@pytest.mark.parametrize("next_words", [("SET", "a", "1"), ("BLPOP", "full", "0")])
def test_an_element_goes_back_although_its_client_goes_on(cluster, next_words):
    """A program has ended the command with a time limit, and sends the next one at once."""
    first, second = Client(cluster, cluster.follower()), Client(cluster, cluster.leader())
    second.ask("RPUSH", "full", "x")
    count(first, 8)
    first.send("BLPOP", "q", "0")
    cluster.pass_ms(50)
    push_and_hold_the_pop(cluster, "a", "b")
    first.node.commands.close_session(first.session)
    count(second, 9)
    second.send(*next_words)
    cluster.held = set()
    cluster.pass_ms(100)
    assert second.ask("LRANGE", "q", "0", "-1") == b"*2\r\n$1\r\na\r\n$1\r\nb\r\n"
    assert cluster.idle()


@pytest.mark.parametrize("counts", [False, True])
def test_an_element_goes_back_although_its_node_had_to_ask_again(cluster, counts):
    """The client has gone, and the connection to the leader breaks before the reply."""
    client, leader = Client(cluster, cluster.follower()), cluster.leader()
    if counts:
        count(client, 8)
    client.send("BLPOP", "q", "0")
    cluster.pass_ms(50)
    push_and_hold_the_pop(cluster, "a", "b")
    client.node.commands.close_session(client.session)
    lose_replies(cluster, client.number)
    cluster.held = set()
    cluster.run()
    cluster.edit = None
    cluster.disconnect(client.number, leader)
    cluster.connect(client.number, leader)
    cluster.pass_ms(100)
    other = Client(cluster, cluster.leader())
    assert other.ask("LRANGE", "q", "0", "-1") == b"*2\r\n$1\r\na\r\n$1\r\nb\r\n"
    assert cluster.idle()


@pytest.mark.parametrize("gives_up", [False, True])
def test_an_element_goes_back_once_if_two_nodes_got_it_for_a_client(cluster, gives_up):
    """The repetition has run before the original, whose node learns of the element from the receipt."""
    first, second = Client(cluster, cluster.follower()), Client(cluster, cluster.leader())
    second.ask("RPUSH", "q", "a", "b")
    count(first, 8)
    link = first.number, second.number
    cluster.slow = {link}
    first.send("BLPOP", "q", "0")
    cluster.run()
    first.node.commands.close_session(first.session)
    count(second, 8, again=1)
    second.send("BLPOP", "q", "0")
    if gives_up:
        second.node.commands.close_session(second.session)
    cluster.run()
    cluster.slow, cluster.waiting = set(), []
    cluster.disconnect(*link)
    cluster.connect(*link)
    cluster.pass_ms(100)
    left = b"*2\r\n$1\r\na\r\n$1\r\nb\r\n" if gives_up else b"*1\r\n$1\r\nb\r\n"
    assert Client(cluster, second.number).ask("LRANGE", "q", "0", "-1") == left


def test_readers_of_a_stream_all_get_an_entry(cluster):
    clients = [Client(cluster, number) for number in (1, 2, 3, 1)]
    tickets = [client.send("XREAD", "BLOCK", "0", "STREAMS", "s", "$") for client in clients]
    cluster.pass_ms(50)
    assert Client(cluster, cluster.leader()).ask("XADD", "s", "1-1", "k", "v") == b"$3\r\n1-1\r\n"
    cluster.pass_ms(50)
    assert all(b"1-1" in client.replies[one] for client, one in zip(clients, tickets, strict=True))


@pytest.mark.parametrize(
    ("read", "change"),
    [
        ("XREADGROUP GROUP g c BLOCK 0 STREAMS s >", "XGROUP SETID s g 0"),
        ("XREAD BLOCK 0 STREAMS s s 9 1", "XADD s 2 field value"),
    ],
)
def test_a_reader_that_waits_gets_what_a_new_one_would_get(cluster, read, change):
    """Redis 7.0 lets these readers wait on."""
    reader, other = Client(cluster, 1), Client(cluster, 2)
    other.ask("XADD", "s", "1", "field", "value")
    other.ask("XGROUP", "CREATE", "s", "g", "$")
    assert reader.ask(*read.split()) is None
    other.ask(*change.split())
    assert b"value" in reader.replies[reader.ticket]


def test_consumers_of_a_group_share_the_entries(cluster):
    other = Client(cluster, cluster.leader())
    other.ask("XGROUP", "CREATE", "s", "g", "$", "MKSTREAM")
    clients = [Client(cluster, number) for number in (1, 2, 3)]
    words = ("XREADGROUP", "GROUP", "g", "{}", "COUNT", "1", "BLOCK", "0", "STREAMS", "s", ">")
    tickets = [client.send(*(word.format(client.number) for word in words)) for client in clients]
    cluster.pass_ms(300)
    before = total(cluster, "batch_commands")
    cluster.pass_ms(1_000)
    assert total(cluster, "batch_commands") == before, "consumers do not wake one another"
    for number in (1, 2, 3):
        other.ask("XADD", "s", f"{number}-1", "k", "v")
    cluster.pass_ms(100)
    replies = b"".join(client.replies[one] for client, one in zip(clients, tickets, strict=True))
    assert all(replies.count(b"%d-1" % number) == 1 for number in (1, 2, 3))


@pytest.mark.slow
def test_keys_in_several_shards():
    cluster = Cluster(shards=4)
    one, other = key_in(cluster, 0), key_in(cluster, another_leaders_shard(cluster))
    client = Client(cluster, cluster.follower())
    tickets = []
    for key in (other, one):
        tickets.append(client.send("BLPOP", one, other, "0"))
        cluster.pass_ms(300)
        Client(cluster, cluster.leader()).ask("RPUSH", key, "x")
        cluster.pass_ms(1_500)
        assert client.replies[tickets[-1]] == pair(key, "x")
    assert cluster.idle()


@pytest.mark.parametrize("is_far", [False, True])
def test_an_element_from_one_of_several_shards_is_taken_once(is_far):
    """The client's node ends before the reply arrives."""
    cluster = Cluster(shards=4)
    keys = key_in(cluster, 0), key_in(cluster, another_leaders_shard(cluster))
    first, second = Client(cluster, 1), Client(cluster, 2)
    first.ask("RPUSH", keys[is_far], "a", "b")
    count(first, 8)
    assert first.ask("BLPOP", *keys, "0") == pair(keys[is_far], "a")
    count(second, 8, again=1)
    assert second.ask("BLPOP", *keys, "0") == pair(keys[is_far], "a")
    assert second.ask("LRANGE", keys[is_far], "0", "-1") == b"*1\r\n$1\r\nb\r\n"


def test_a_client_that_comes_again_gets_its_element_although_others_wait(cluster):
    """Its first node has ended before the reply arrived. Others wait for the same key at the second one."""
    leader, node = cluster.leader(), cluster.follower()
    first, second, other = (Client(cluster, number) for number in (leader, node, node))
    other.send("BLPOP", "q", "0")
    cluster.pass_ms(50)
    cluster.cut = {(leader, node)}  # The others are not told of the element in time.
    first.ask("RPUSH", "q", "a")
    count(first, 8)
    assert first.ask("BLPOP", "q", "0") == pair("q", "a")
    cluster.cut = set()
    count(second, 8, again=1)
    assert second.ask("BLPOP", "q", "0") == pair("q", "a")
    assert not other.replies


@pytest.mark.parametrize("is_far", [False, True])
@pytest.mark.parametrize("comes_again", [False, True])
def test_an_element_goes_back_to_one_of_several_shards(is_far, comes_again):
    """Unless the client has got it from the receipt."""
    cluster = Cluster(shards=4)
    keys = key_in(cluster, 0), key_in(cluster, another_leaders_shard(cluster))
    first, second = Client(cluster, cluster.leader()), Client(cluster, cluster.follower())
    second.ask("RPUSH", keys[is_far], "a", "b")
    count(first, 8)
    letters = HeldLetters(cluster, Vote)
    first.send("BLPOP", *keys, "0")
    cluster.run()
    cluster.held = set(cluster.nodes)  # The decision is on its way into the log.
    letters.release()
    first.node.commands.close_session(first.session)
    if comes_again:
        count(second, 8, again=1)
        ticket = second.send("BLPOP", *keys, "0")
    cluster.held = set()
    cluster.pass_ms(100)
    if comes_again:
        assert second.replies[ticket] == pair(keys[is_far], "a")
    left = b"*1\r\n$1\r\nb\r\n" if comes_again else b"*2\r\n$1\r\na\r\n$1\r\nb\r\n"
    assert second.ask("LRANGE", keys[is_far], "0", "-1") == left
    assert cluster.idle()


@pytest.mark.slow
def test_a_wait_survives_the_split_of_its_shard(cluster):
    keys = [f"k{number}" for number in range(8)]
    clients = [Client(cluster, 1 + number % 3) for number in range(8)]
    tickets = [client.send("BLPOP", key, "0") for client, key in zip(clients, keys, strict=True)]
    cluster.pass_ms(50)
    split(cluster, at=HALF)
    other = Client(cluster, 1)
    for key in keys:
        other.ask("RPUSH", key, "x")
    cluster.pass_ms(1_000)
    assert [client.replies[one] for client, one in zip(clients, tickets, strict=True)] == [
        pair(key, "x") for key in keys
    ]


def test_nobody_waits_in_a_transaction_or_a_script(cluster):
    client = Client(cluster, cluster.follower())
    assert client.transact("BLPOP q 0") == b"*1\r\n" + NIL
    assert client.ask("EVAL", "return redis.call('BRPOP', KEYS[1], 0)", "1", "q") == b"$-1\r\n"


def test_a_key_of_another_type_wakes_nobody(cluster):
    client, other = Client(cluster, cluster.follower()), Client(cluster, cluster.leader())
    ticket = client.send("BLPOP", "q", "0")
    cluster.pass_ms(50)
    other.ask("SET", "q", "text")
    cluster.pass_ms(100)
    assert ticket not in client.replies
    other.ask("DEL", "q")
    other.ask("RPUSH", "q", "a")
    cluster.pass_ms(1_500)
    assert client.replies[ticket] == pair("q", "a")


@pytest.mark.parametrize(
    ("words", "text"),
    [
        ("BLPOP q x", "ERR timeout is not a float or out of range"),
        ("BLPOP q -1", "ERR timeout is negative"),
        ("XREAD BLOCK x STREAMS s $", "ERR timeout is not an integer or out of range"),
        ("BLMOVE a b LEFT UP 0", "ERR syntax error"),
        ("BLMPOP 0 0 q LEFT", "ERR numkeys should be greater than 0"),
        ("BZMPOP 0 x q MIN", "ERR numkeys should be greater than 0"),
    ],
)
def test_what_makes_no_sense_is_refused(cluster, words, text):
    assert Client(cluster, cluster.follower()).ask(*words.split()) == f"-{text}\r\n".encode()


def test_nobody_waits_behind_others_for_a_key_that_they_do_not_know(cluster):
    first, second = (Client(cluster, cluster.follower()) for _ in range(2))
    other = Client(cluster, cluster.leader())
    first.send("BLPOP", "a", "0")
    cluster.pass_ms(50)
    other.ask("RPUSH", "b", "x")
    assert second.ask("BLPOP", "a", "b", "0") == pair("b", "x")
    other.ask("RPUSH", "b", "y")
    assert second.ask("BLMOVE", "b", "a", "LEFT", "LEFT", "0") == b"$1\r\ny\r\n"
    cluster.run()
    assert first.replies == {1: pair("a", "y")}
    assert cluster.idle()


@pytest.mark.parametrize(
    ("words", "push", "reply"),
    [
        ("BZPOPMIN q 0", "ZADD q 1 x", b"*3\r\n$1\r\nq\r\n$1\r\nx\r\n$1\r\n1\r\n"),
        ("XREAD BLOCK 0 STREAMS q 0", "XADD q 1-1 k v", b"*1\r\n*2\r\n$1\r\nq\r\n"),
    ],
)
def test_commands_for_other_types_are_not_in_the_way(cluster, words, push, reply):
    first, second = (Client(cluster, cluster.follower()) for _ in range(2))
    first.send("BLPOP", "q", "0")
    cluster.pass_ms(50)
    second.send(*words.split())
    cluster.pass_ms(50)
    Client(cluster, cluster.leader()).ask(*push.split())
    cluster.run()
    assert not first.replies
    assert second.replies[1].startswith(reply)


@pytest.mark.parametrize("move", ["BLMOVE q taken LEFT LEFT 0", "BRPOPLPUSH q taken 0"])
def test_a_change_of_type_ends_only_the_moves_that_are_not_behind_a_pop(cluster, move):
    before, pop, behind, other = (Client(cluster, cluster.follower()) for _ in range(4))
    before.ask(*move.split())
    pop.ask("BLPOP", "q", "0")
    behind.ask(*move.split())
    other.ask("SET", "q", "text")
    assert before.replies[1].startswith(b"-WRONGTYPE")
    other.ask("DEL", "q")
    other.ask("RPUSH", "q", "a", "b")
    assert pop.replies[1] == pair("q", "a")
    assert behind.replies[1] == b"$1\r\nb\r\n"


def test_a_command_that_cannot_write_its_element_is_not_in_the_way(cluster):
    first, second = (Client(cluster, cluster.follower()) for _ in range(2))
    other = Client(cluster, cluster.leader())
    first.send("BLMOVE", "q", "text", "LEFT", "LEFT", "0")
    second.send("BLPOP", "q", "0")
    cluster.pass_ms(50)
    other.ask("SET", "text", "x")
    other.ask("RPUSH", "q", "a")
    cluster.run()
    assert first.replies[1].startswith(b"-WRONGTYPE")
    assert second.replies[1] == pair("q", "a")


@pytest.mark.parametrize("words", ["BLPOP q {}", "XREAD BLOCK {}000 STREAMS q $"])
def test_commands_whose_time_is_over_wake_nobody(cluster, words):
    clients = [Client(cluster, cluster.follower()) for _ in range(20)]
    for number, client in enumerate(clients):
        client.send(*words.format(1 + number % 2).split())
    cluster.pass_ms(500)
    before = total(cluster, "batch_commands"), total(cluster, "reads_local")
    cluster.pass_ms(2_000)
    assert all(len(client.replies) == 1 for client in clients)
    assert (total(cluster, "batch_commands"), total(cluster, "reads_local")) == before


@pytest.mark.slow
def test_waits_that_have_ended_are_forgotten(cluster):
    client = Client(cluster, cluster.leader())
    for _ in range(200):
        client.ask("RPUSH", "q", "x")
        client.ask("BLPOP", "q", "1000")
    waiting = cluster.members[client.number].waiting
    assert len(waiting.due) < 150
    assert not (waiting.of or waiting.lines)


def test_an_answer_that_is_lost_with_a_connection_is_asked_for_again(cluster):
    leader, client = cluster.leader(), Client(cluster, cluster.follower())
    client.send("BLPOP", "q", "0")
    cluster.pass_ms(450)
    cluster.disconnect(client.number, leader)
    cluster.pass_ms(50)
    Client(cluster, leader).ask("RPUSH", "q", "a")
    cluster.pass_ms(100)
    cluster.connect(client.number, leader)
    cluster.pass_ms(500)
    assert client.replies == {1: pair("q", "a")}


def test_an_answer_is_asked_for_again_if_only_the_leaders_connection_broke(cluster):
    leader, client = cluster.leader(), Client(cluster, cluster.follower())
    client.send("BLPOP", "q", "0")
    cluster.pass_ms(450)
    cluster.cut = {(leader, client.number)}
    Client(cluster, leader).ask("RPUSH", "q", "a")
    cluster.cut = set()
    for connected in (False, True):
        cluster.members[leader].waiting.connection(client.number, connected, cluster.clock.now_us())
    cluster.pass_ms(500)
    assert client.replies == {1: pair("q", "a")}


@pytest.mark.slow
def test_the_time_ends_although_there_is_no_leader(cluster):
    client = Client(cluster, cluster.follower())
    client.send("BLPOP", "q", "1")
    cluster.pass_ms(50)
    for number in set(cluster.nodes) - {client.number}:
        cluster.disconnect(client.number, number)
    cluster.pass_ms(1_100)
    assert client.replies == {1: NIL}


def test_many_commands_that_fail_at_once_do_not_nest(cluster):
    """Each of them lets the next one try."""
    node = cluster.nodes[cluster.leader()]
    clients = [Client(cluster, cluster.leader()) for _ in range(400)]
    for client in clients:
        client.send("BLMOVE", "q", "r", "LEFT", "LEFT", "0")
    cluster.pass_ms(50)
    node.commands.has_room = False
    message = msgspec.msgpack.encode(Ready([(0, b"q")]))
    cluster.members[cluster.leader()].waiting.received(cluster.leader(), message, 0)
    cluster.run()
    assert all(client.replies[1].startswith(b"-DISKFULL") for client in clients)


def test_readers_of_streams_in_several_shards():
    cluster = Cluster(shards=4)
    one, other = key_in(cluster, 0), key_in(cluster, another_leaders_shard(cluster))
    client = Client(cluster, 1)
    client.send("XREAD", "BLOCK", "0", "STREAMS", one, other, "$", "$")
    cluster.pass_ms(300)
    Client(cluster, 2).ask("XADD", one, "1-1", "k", "v")
    cluster.pass_ms(1_500)
    assert b"1-1" in client.replies[1]


@pytest.mark.slow
def test_consumers_of_streams_in_several_shards_do_not_wake_one_another():
    cluster = Cluster(shards=4)
    keys = key_in(cluster, 0), key_in(cluster, another_leaders_shard(cluster))
    for key in keys:
        Client(cluster, 2).ask("XGROUP", "CREATE", key, "g", "$", "MKSTREAM")
    clients = [Client(cluster, number) for number in (1, 2, 3)]
    for client in clients:
        client.send("XREADGROUP", "GROUP", "g", "c", "BLOCK", "0", "STREAMS", *keys, ">", ">")
    cluster.pass_ms(300)
    Client(cluster, 2).ask("XADD", keys[1], "1-1", "k", "v")
    cluster.pass_ms(1_500)
    assert sum(len(client.replies) for client in clients) == 1


def test_a_group_may_have_the_name_of_an_option(cluster):
    client = Client(cluster, cluster.follower())
    for name in ("block", "streams"):
        client.ask("XGROUP", "CREATE", "s", name, "$", "MKSTREAM")
        assert client.ask("XREADGROUP", "GROUP", name, "c", "STREAMS", "s", ">") == NIL
        ticket = client.send("XREADGROUP", "GROUP", name, "c", "BLOCK", "9", "STREAMS", "s", ">")
        assert ticket not in client.replies
        cluster.pass_ms(50)
        assert client.replies[ticket] == NIL


def test_a_node_of_an_older_release_cannot_let_its_clients_wait(cluster):
    """It would give them the answer that is only for nodes."""
    client = Client(cluster, cluster.follower())
    args = b"XREAD BLOCK 100 STREAMS s $".split()
    client.node.commands.dispatch(0, Item(client.session, 1, find(b"XREAD"), args, 0, 2), False)
    cluster.run()
    assert client.replies[1].startswith(b"-ERR BLOCK is possible when")


@pytest.mark.parametrize("gets_something", [True, False])
def test_a_node_that_stops_sends_its_clients_elsewhere(cluster, gets_something):
    client = Client(cluster, cluster.follower())
    waiting = cluster.members[client.number].waiting
    client.send("BLPOP", "q", "0")
    cluster.pass_ms(50)
    closed = []
    if gets_something:
        push_and_hold_the_pop(cluster, "a")
    assert waiting.leave(client.session, lambda: closed.append(True))
    cluster.held = set()
    cluster.run()
    assert (client.replies, closed) == (
        ({1: pair("q", "a")}, []) if gets_something else ({1: b""}, [True])
    )


@pytest.mark.parametrize("repeats_first", [True, False])
def test_a_client_that_lost_only_its_connection_gets_an_element_once(cluster, repeats_first):
    """Its first node gives the element back, and the second one finds the receipt."""
    client, again = Client(cluster, cluster.follower()), Client(cluster, cluster.leader())
    count(client, 8)
    client.send("BLPOP", "q", "0")
    cluster.pass_ms(50)
    push_and_hold_the_pop(cluster, "a", "b")
    client.node.commands.close_session(client.session)
    count(again, 8, again=1)
    if repeats_first:
        # The leader answers from the receipt before it hears that the first node does not need the element.
        cluster.cut = {(cluster.leader(), client.number)}
        cluster.held = set()
        cluster.run()
        assert again.ask("BLPOP", "q", "0") == pair("q", "a")
        cluster.cut = set()
        cluster.disconnect(client.number, cluster.leader())
        cluster.connect(client.number, cluster.leader())
        cluster.pass_ms(200)
    else:
        cluster.held = set()
        cluster.run()
        assert again.ask("BLPOP", "q", "0") == pair("q", "a")
    assert again.ask("LRANGE", "q", "0", "-1") == b"*1\r\n$1\r\nb\r\n"
    assert cluster.idle()


def test_a_client_that_sends_nothing_more_does_not_wait(cluster):
    """It has probably gone, and would take an element that nobody reads."""
    clients = [Client(cluster, cluster.follower()) for _ in range(3)]
    waiting = cluster.members[cluster.follower()].waiting
    clients[0].send("BLPOP", "q", "0")
    clients[1].send("BLPOP", "q", "0")
    cluster.pass_ms(50)
    push_and_hold_the_pop(cluster, "a", "b")
    for client in clients:
        client.session.ended = True
        waiting.end(client.session)
    cluster.held = set()
    cluster.run()
    assert [client.replies for client in clients] == [{1: NIL}, {1: NIL}, {}]
    assert [clients[2].ask("BLPOP", "q", "0") for _ in range(3)] == [
        pair("q", "a"),
        pair("q", "b"),
        NIL,
    ]
    assert cluster.idle()


BOTH = b"*2\r\n$1\r\na\r\n$1\r\nb\r\n"


def pop_unnoticed(cluster, client):
    """Let the client wait, and commit a pop for it of which its node does not hear."""
    client.send("BLPOP", "q", "0.5")
    cluster.pass_ms(50)
    push_and_hold_the_pop(cluster, "a", "b")
    lose_replies(cluster, client.number)
    cluster.held = set()
    cluster.pass_ms(50)
    assert Client(cluster, cluster.leader()).ask("LLEN", "q") == b":1\r\n"
    cluster.edit = None


@pytest.mark.slow
@pytest.mark.parametrize("leaves", [True, False])
@pytest.mark.parametrize("without_leader_ms", [0, 8_000])
def test_an_element_goes_back_if_the_wait_ends_while_the_leader_changes(
    cluster, leaves, without_leader_ms
):
    """The client leaves, or its time is over."""
    old, client = cluster.leader(), Client(cluster, cluster.follower())
    (third,) = set(cluster.nodes) - {old, client.number}
    pop_unnoticed(cluster, client)
    if leaves:
        client.node.commands.close_session(client.session)
    cluster.pass_ms(500)
    cluster.stop(old)
    cluster.disconnect(client.number, third)
    cluster.pass_ms(without_leader_ms)
    cluster.connect(client.number, third)
    cluster.pass_ms(3_000)
    assert client.replies.get(1, b"-")[:1] == b"-"
    assert Client(cluster, third).ask("LRANGE", "q", "0", "-1") == BOTH
    assert cluster.idle()


@pytest.mark.slow
def test_an_element_goes_back_although_the_leader_that_took_it_for_its_client_is_cut_off(cluster):
    old = cluster.leader()
    client, other = Client(cluster, old), Client(cluster, cluster.follower())
    other.ask("RPUSH", "q", "a", "b")
    peers = sorted(set(cluster.nodes) - {old})
    cluster.cut = {(peer, old) for peer in peers}
    client.send("BLPOP", "q", "0")
    cluster.run()
    client.node.commands.close_session(client.session)
    cluster.cut |= {(old, peer) for peer in peers}
    cluster.pass_ms(8_000)
    assert other.ask("LLEN", "q") == b":1\r\n"
    cluster.cut = set()
    cluster.pass_ms(4_000)
    assert other.ask("LRANGE", "q", "0", "-1") == BOTH


@pytest.mark.slow
def test_an_element_goes_back_when_the_disk_has_room_again(cluster, monkeypatch):
    client, other = Client(cluster, cluster.follower()), Client(cluster, cluster.leader())
    client.send("BLPOP", "q", "0")
    cluster.pass_ms(50)
    push_and_hold_the_pop(cluster, "a", "b")
    client.node.commands.close_session(client.session)
    with monkeypatch.context() as patch:
        full = property(lambda _: False, lambda _, value: None)
        patch.setattr(type(other.node.commands), "has_room", full, raising=False)
        cluster.held = set()
        cluster.pass_ms(500)
        assert other.ask("LLEN", "q") == b":1\r\n"
    cluster.pass_ms(500)
    assert other.ask("LRANGE", "q", "0", "-1") == BOTH


def left_in(cluster, key="q"):
    return Client(cluster, cluster.leader()).ask("LRANGE", key, "0", "-1")


def abandon(client, *, sees_only_the_end_of_input=False):
    if sees_only_the_end_of_input:
        client.session.ended = True
        client.cluster.members[client.number].waiting.end(client.session)
    else:
        client.node.commands.close_session(client.session)


def take_unnoticed(cluster, node, *words, **claim):
    """A client that counts sends a pop to this node, which does not hear of the outcome."""
    client = Client(cluster, node)
    count(client, 8, **claim)
    lose_replies(cluster, node)
    client.send(*(words or ("BLPOP", "q", "0")))
    cluster.run()
    assert not client.replies
    return client


def replace_leader(cluster, without_leader_ms=0):
    cluster.stop(cluster.leader())
    cluster.edit = None
    one, other = cluster.nodes
    cluster.disconnect(one, other)
    cluster.pass_ms(without_leader_ms, tick_ms=50)
    cluster.connect(one, other)
    cluster.pass_ms(2_500, tick_ms=50)


@pytest.mark.parametrize("half_closed", [False, True])
@pytest.mark.parametrize("without_leader_ms", [0, 8_000])
def test_an_element_goes_back_if_a_client_that_counts_leaves_while_the_leader_changes(
    cluster, without_leader_ms, half_closed
):
    Client(cluster, cluster.leader()).ask("RPUSH", "q", "a", "b")
    client = take_unnoticed(cluster, cluster.follower())
    abandon(client, sees_only_the_end_of_input=half_closed)
    replace_leader(cluster, without_leader_ms)
    assert left_in(cluster) == BOTH
    assert cluster.idle()


def test_an_element_goes_back_if_the_leader_dies_before_it_gets_the_push(cluster):
    client = Client(cluster, cluster.follower())
    Client(cluster, cluster.leader()).ask("RPUSH", "q", "a", "b")
    count(client, 8)

    def lose_pushes(source, target, frame):
        frame.forwards = [one for one in frame.forwards if one[4][0] == b"BLPOP"]
        return frame

    cluster.edit = lose_pushes
    client.send("BLPOP", "q", "0")
    abandon(client)
    cluster.run()
    assert left_in(cluster) == b"*1\r\n$1\r\nb\r\n"
    replace_leader(cluster)
    assert left_in(cluster) == BOTH


@pytest.mark.parametrize("earlier_attempts", [0, 1])
@pytest.mark.parametrize("second_gets_it", [False, True])
def test_a_new_leader_knows_whether_the_client_got_its_element_through_another_node(
    cluster, second_gets_it, earlier_attempts
):
    one, other = cluster.followers()
    Client(cluster, one).ask("RPUSH", "q", "a", "b")
    abandon(take_unnoticed(cluster, one, again=earlier_attempts))
    if second_gets_it:
        second = Client(cluster, other)
        count(second, 8, again=1)
        assert second.ask("BLPOP", "q", "0") == pair("q", "a")
    else:
        abandon(take_unnoticed(cluster, other, again=1))
    replace_leader(cluster)
    assert left_in(cluster) == (b"*1\r\n$1\r\nb\r\n" if second_gets_it else BOTH)
    assert cluster.idle()


def test_an_element_goes_back_if_its_first_node_has_died_and_the_client_leaves_the_second(cluster):
    first = Client(cluster, cluster.leader())
    first.ask("RPUSH", "q", "a", "b")
    count(first, 8)
    assert first.ask("BLPOP", "q", "0") == pair("q", "a")  # This never reaches the client.
    replace_leader(cluster)
    second = Client(cluster, cluster.follower())
    count(second, 8, again=1)
    second.send("BLPOP", "q", "0")
    abandon(second)
    cluster.run()
    assert left_in(cluster) == BOTH


def test_an_element_goes_back_once_although_the_reply_to_the_push_is_lost(cluster):
    """Meanwhile the client has come again, and has taken the element under the same number."""
    one, other = cluster.followers()
    first, second = Client(cluster, one), Client(cluster, other)
    second.ask("RPUSH", "q", "a", "b")

    def keep_only_the_pop(source, target, frame):
        if target == one:
            frame.replies = [reply for reply in frame.replies if reply[1] == pair("q", "a")]
        return frame

    cluster.edit = keep_only_the_pop
    count(first, 8)
    first.send("BLPOP", "q", "0")
    abandon(first)
    cluster.run()
    assert left_in(cluster) == BOTH
    count(second, 8, again=1)
    assert second.ask("BLPOP", "q", "0") == pair("q", "a")
    replace_leader(cluster)
    assert left_in(cluster) == b"*1\r\n$1\r\nb\r\n"


@pytest.mark.parametrize("comes_again", [False, True])
def test_an_element_goes_back_to_another_shard_while_the_leader_changes(comes_again):
    cluster = Cluster(shards=4)
    keys = key_in(cluster, 0), key_in(cluster, another_leaders_shard(cluster))
    one, other = cluster.followers()
    Client(cluster, one).ask("RPUSH", keys[1], "a", "b")
    abandon(take_unnoticed(cluster, one, "BLPOP", *keys, "0"))
    if comes_again:
        second = Client(cluster, other)
        count(second, 8, again=1)
        assert second.ask("BLPOP", *keys, "0") == pair(keys[1], "a")
    replace_leader(cluster)
    assert left_in(cluster, keys[1]) == (b"*1\r\n$1\r\nb\r\n" if comes_again else BOTH)


@pytest.mark.parametrize("comes_again", [False, True])
def test_receipts_name_no_attempts_while_older_releases_may_read_them(cluster, comes_again):
    """The element still goes back if the leader stays."""
    for node in cluster.nodes.values():
        node.commands.level = LEVEL
    (one, other), leader = cluster.followers(), cluster.leader()
    Client(cluster, one).ask("RPUSH", "q", "a", "b")
    abandon(take_unnoticed(cluster, one))
    (kept,) = (
        receipt
        for key, receipt in cluster.engines[leader].scan(*receipts_range(0))
        if b"a-client" in key
    )
    assert kept[16:] == pair("q", "a")
    if comes_again:
        second = Client(cluster, other)
        count(second, 8, again=1)
        assert second.ask("BLPOP", "q", "0") == pair("q", "a")
    cluster.edit = None
    cluster.disconnect(one, leader)
    cluster.connect(one, leader)
    cluster.pass_ms(100)
    assert left_in(cluster) == (b"*1\r\n$1\r\nb\r\n" if comes_again else BOTH)


@pytest.mark.parametrize("shards", [1, 2])
@pytest.mark.parametrize("again", [0, 1])
def test_a_client_that_counts_gets_an_element_after_its_key_had_another_type(shards, again):
    cluster = Cluster(shards=shards)
    keys = [key_in(cluster, shard) for shard in range(shards)]
    client, other = Client(cluster, cluster.follower()), Client(cluster, cluster.leader())
    count(client, 8, again=again)
    client.send("BLPOP", *keys, "0")
    cluster.run()
    other.ask("SET", keys[0], "text")
    other.ask("DEL", keys[0])
    other.ask("RPUSH", keys[0], "a")
    cluster.pass_ms(1_300, tick_ms=50)
    assert client.replies == {1: pair(keys[0], "a")}


@pytest.mark.slow
def test_a_new_reader_of_a_stream_hides_no_entry_from_those_that_waited_before_a_split(cluster):
    first, second = (Client(cluster, cluster.leader()) for _ in range(2))
    words = ("XREAD", "BLOCK", "0", "STREAMS", "a", "$")
    first.send(*words)
    cluster.pass_ms(50)
    assert cluster.members[first.number].splitting.begin(0, HALF, 1, 0) == ""
    waiting = cluster.members[first.number].waiting
    with pytest.MonkeyPatch.context() as patch:
        # All of this happens between two of the node's looks at its lines.
        patch.setattr(waiting, "_look_at_lines", lambda now_us: None)
        cluster.pass_ms(300)
        assert second.ask("XADD", "a", "1-1", "k", "v") == b"$3\r\n1-1\r\n"
        second.ask(*words)
    cluster.pass_s(2)
    assert b"1-1" in first.replies[1]
    before = total(cluster, "reads_local")
    cluster.pass_s(2)
    assert total(cluster, "reads_local") == before, "the second reader does not keep looking"


def test_a_member_that_goes_back_does_not_replace_a_newer_score(cluster):
    client, other = Client(cluster, cluster.follower()), Client(cluster, cluster.leader())
    other.ask("ZADD", "q", "1", "job")
    cluster.slow = {(other.number, client.number)}
    client.send("BZPOPMIN", "q", "0")
    abandon(client)
    cluster.run()
    assert other.ask("ZADD", "q", "9", "job") == b":1\r\n"
    cluster.release()
    cluster.run()
    assert other.ask("ZSCORE", "q", "job") == b"$1\r\n9\r\n"
    assert cluster.idle()


def test_a_wrong_direction_is_refused_at_once_while_another_client_waits(cluster):
    Client(cluster, 1).ask("BLPOP", "q", "0")
    assert Client(cluster, 1).ask("BLMPOP", "0", "1", "q", "UP") == b"-ERR syntax error\r\n"


@pytest.mark.parametrize("at_leader", [False, True])
def test_a_pop_gets_its_element_after_a_client_has_read_streams_of_several_shards(at_leader):
    cluster = Cluster(shards=2)
    streams, queue = [key_in(cluster, 0), key_in(cluster, 1)], key_in(cluster, 0, "q")
    node = cluster.leader() if at_leader else cluster.follower()
    reader, worker = Client(cluster, node), Client(cluster, node)
    reader.ask("XADD", streams[0], "1-1", "k", "v")
    assert reader.ask("XREAD", "BLOCK", "0", "STREAMS", *streams, "0", "0").startswith(b"*1\r\n")
    reader.ask("RPUSH", queue, "a")
    assert worker.ask("BLPOP", queue, "0") == pair(queue, "a")


def test_a_command_whose_other_key_has_got_another_type_is_not_in_the_way(cluster):
    first, second = (Client(cluster, cluster.follower()) for _ in range(2))
    other = Client(cluster, cluster.leader())
    first.ask("BLPOP", "a", "b", "0")
    second.ask("BLPOP", "b", "0")
    other.ask("SET", "a", "text")
    other.ask("RPUSH", "b", "x", "y")
    assert second.replies == {1: pair("b", "x")}
    other.ask("DEL", "a")
    cluster.pass_ms(1_300, tick_ms=50)
    assert first.replies == {1: pair("b", "y")}
    assert cluster.idle()
    assert not cluster.members[first.number].waiting.lines


def test_the_keys_of_many_waiting_clients_need_not_fit_into_one_frame(cluster, monkeypatch):
    monkeypatch.setattr(limits, "FRAME_BYTES_SOFT", 1_000)
    leader, follower = cluster.leader(), cluster.follower()
    keys = [letter * 900 for letter in "abcdef"]
    for key in keys:
        Client(cluster, follower).ask("BLPOP", key, "0")
    cluster.nodes[leader].replicas[0].wanted.clear()
    cluster.connect(follower, leader)
    cluster.slow.add((follower, leader))
    cluster.pass_ms(10)
    assert max(len(payload) for _, _, payload in cluster.waiting) < 2_000
    cluster.release()
    cluster.run()
    assert len(cluster.nodes[leader].replicas[0].wanted) == len(keys)


def test_the_changes_of_many_keys_need_not_fit_into_one_frame(cluster, monkeypatch):
    monkeypatch.setattr(limits, "FRAME_BYTES_SOFT", 1_000)
    leader, follower = cluster.leader(), cluster.follower()
    for letter in "abcdef":
        Client(cluster, follower).ask("BLPOP", letter * 900, "0")
    cluster.members[leader].waiting.wanted.woken(0, list(cluster.nodes[leader].replicas[0].wanted))
    cluster.turn(leader)
    assert 900 < max(len(payload) for _, _, payload in cluster.frames) < 2_000


@pytest.mark.slow
@pytest.mark.parametrize("line", ["BLPOP a b 0", "BLPOP b a 0", "BLMOVE b a LEFT LEFT 0"])
def test_commands_that_need_a_shard_without_a_leader_are_not_in_the_way(line):
    cluster = Cluster(shards=3, replication_factor=1)
    cluster.pass_ms(300)
    keys = {"a": key_in(cluster, another_leaders_shard(cluster)), "b": key_in(cluster, 0)}
    node, lost = cluster.leader(), cluster.leader(another_leaders_shard(cluster))
    *stuck, last, other = (Client(cluster, node) for _ in range(7))
    for client in stuck:
        client.ask(*(keys.get(word, word) for word in line.split()))
    last.ask("BLPOP", keys["b"], "0")
    cluster.stop(lost)
    cluster.pass_s(2)
    other.send("RPUSH", keys["b"], "x")
    cluster.pass_s(6)
    assert last.replies == {1: pair(keys["b"], "x")}

    last.send("BLPOP", keys["b"], "0")
    cluster.start(lost)
    cluster.pass_s(4)
    other.send("RPUSH", keys["b"], "y")
    cluster.pass_s(2)
    assert [bool(client.replies) for client in stuck] == [True, False, False, False, False]
    assert len(last.replies) == 1


def test_a_new_pop_passes_a_stuck_command_at_once():
    cluster = Cluster(shards=3, replication_factor=1)
    cluster.pass_ms(300)
    shard = another_leaders_shard(cluster)
    lost, key = key_in(cluster, shard), key_in(cluster, 0)
    stuck, worker = (Client(cluster, cluster.leader()) for _ in range(2))
    stuck.ask("BLPOP", lost, key, "0")
    cluster.stop(cluster.leader(shard))
    worker.ask("RPUSH", key, *"xyz")
    cluster.pass_s(2)
    for job in "xyz":
        assert worker.ask("BLPOP", key, "0.5") == pair(key, job)
    assert not stuck.replies


@pytest.mark.slow
@pytest.mark.parametrize("counts", [False, True])
def test_a_writer_whose_leader_does_not_answer_is_told_to_ask_again(cluster, counts):
    client = Client(cluster, cluster.follower())
    if counts:
        count(client, 8)
    lose_replies(cluster, client.number)
    client.send("SQL.BEGIN", "db", "0", "me", "WAIT", "100")
    cluster.pass_s(6)
    assert client.replies == {1: b":1\r\n"}
    cluster.edit = None
    assert client.ask("SQL.BEGIN", "db", "0", "me", "WAIT", "100").startswith(b"*4\r\n")
    assert cluster.idle()


def test_an_element_goes_back_if_a_client_hangs_up_that_has_waited_behind_another(cluster):
    """The attempt that takes the element is its first one."""
    first, second = [Client(cluster, cluster.follower()) for _ in range(2)]
    other = Client(cluster, cluster.leader())
    for client in (first, second):
        client.send("BLPOP", "q", "0")
        cluster.pass_ms(50)
    first.node.commands.close_session(first.session)
    push_and_hold_the_pop(cluster, "a", "b")
    second.session.ended = True
    cluster.members[second.number].waiting.end(second.session)
    cluster.held = set()
    cluster.pass_ms(100)
    assert second.replies == {1: NIL}
    assert other.ask("LRANGE", "q", "0", "-1") == BOTH
    assert cluster.idle()


@pytest.mark.slow
def test_clients_that_wait_behind_another_outlast_a_time_without_a_leader(cluster):
    here = cluster.follower()
    clients = [Client(cluster, here) for _ in range(3)]
    for client, seconds in zip(clients, ("1", "0", "0"), strict=True):
        client.send("BLPOP", "q", seconds)
        cluster.pass_ms(20)
    for other in cluster.nodes.keys() - {here}:
        cluster.disconnect(here, other)
    cluster.pass_s(4)
    assert [client.replies for client in clients] == [{1: NIL}, {}, {}]
    for other in cluster.nodes.keys() - {here}:
        cluster.connect(here, other)
    Client(cluster, cluster.leader()).ask("RPUSH", "q", "a", "b")
    cluster.pass_s(2)
    assert [client.replies[1] for client in clients] == [NIL, pair("q", "a"), pair("q", "b")]


def test_a_client_behind_another_waits_on_while_its_key_has_another_type(cluster):
    first, second, other = [Client(cluster, cluster.follower()) for _ in range(3)]
    for client in (first, second):
        client.send("BLPOP", "q", "0")
        cluster.pass_ms(20)
    other.ask("SET", "q", "text")
    cluster.disconnect(first.number, cluster.leader())
    cluster.pass_ms(20)
    first.node.commands.close_session(first.session)
    cluster.connect(first.number, cluster.leader())
    cluster.pass_ms(300)
    assert not second.replies
    other.ask("DEL", "q")
    other.ask("RPUSH", "q", "a")
    cluster.pass_ms(100)
    assert second.replies == {1: pair("q", "a")}


def pass_commits(cluster, count):
    """Time passes, and each log write takes 10 ms."""
    cluster.held = set(cluster.nodes)
    for _ in range(count):
        cluster.pass_ms(10)
        for number in list(cluster.writes):
            cluster.persist(number)
    cluster.held = set()


@pytest.mark.parametrize("at_leader", [True, False])
@pytest.mark.parametrize("elements", [1, 100])
def test_a_client_at_the_end_of_a_long_line_gets_nil_only_if_nothing_is_left(
    cluster, at_leader, elements
):
    here = cluster.leader() if at_leader else cluster.follower()
    first, *others, last = (Client(cluster, here) for _ in range(30))
    for client in (first, *others):
        client.ask("BLPOP", "q", "0")
    last.ask("BLPOP", "q", "0.06")
    Client(cluster, here).send("RPUSH", "q", *map(str, range(elements)))
    pass_commits(cluster, 70)
    assert first.replies == {1: pair("q", "0")}
    assert last.replies[1] == (NIL if elements == 1 else pair("q", "29"))


@pytest.mark.parametrize("here", [1, 2, 3])
def test_a_short_wait_for_keys_of_several_shards_gets_what_is_there(here):
    cluster = Cluster(shards=2)
    cluster.pass_ms(300)
    keys = key_in(cluster, 0), key_in(cluster, 1)
    client = Client(cluster, here)
    client.ask("RPUSH", keys[1], "a")
    ticket = client.send("BLPOP", *keys, "0.001")
    pass_commits(cluster, 8)
    assert client.replies[ticket] == pair(keys[1], "a")


@pytest.mark.parametrize("here", [1, 2, 3])
def test_a_short_wait_for_streams_of_several_shards_gets_what_is_there(here):
    cluster = Cluster(shards=2)
    cluster.pass_ms(300)
    keys = key_in(cluster, 0), key_in(cluster, 1)
    client = Client(cluster, here)
    client.ask("XADD", keys[1], "1-1", "field", "value")
    cluster.slow = {(one, other) for one in cluster.nodes for other in cluster.nodes}
    ticket = client.send("XREAD", "BLOCK", "1", "STREAMS", *keys, "0", "0")
    cluster.pass_ms(20)
    cluster.release()
    cluster.pass_ms(50)
    assert client.replies[ticket].endswith(b"value\r\n")


def test_readers_of_a_stream_are_woken_once_for_a_change_that_each_of_them_has_missed(
    cluster, monkeypatch
):
    """The leader answers each of them, and each waking passes over the whole line."""
    leader, follower = cluster.leader(), cluster.follower()
    readers = [Client(cluster, follower) for _ in range(20)]
    tickets = [reader.send("XREAD", "BLOCK", "0", "STREAMS", "s", "0") for reader in readers]
    cluster.slow.add((leader, follower))
    cluster.run()
    Client(cluster, leader).ask("XADD", "s", "1-1", "a", "b")
    wake, woken = Waiting._wake, []
    monkeypatch.setattr(Waiting, "_wake", lambda *args: woken.append(wake(*args)))
    cluster.release()
    cluster.run()
    assert all(b"1-1" in one.replies[ticket] for one, ticket in zip(readers, tickets, strict=True))
    assert len(woken) == 1


@pytest.mark.parametrize(
    ("line", "push"),
    [
        ("BLPOP {0} {1} 1", "RPUSH {1} job"),
        ("BLMOVE {0} {1} LEFT LEFT 1", "RPUSH {0} job"),
        ("XREAD BLOCK 1000 STREAMS {0} {1} $ $", "XADD {1} * name job"),
        ("XREADGROUP GROUP g c BLOCK 1000 STREAMS {0} {1} > >", "XADD {0} * name job"),
    ],
)
def test_a_wait_for_several_shards_gets_what_comes_right_after_it_has_looked(line, push):
    cluster = Cluster(shards=4)
    far = another_leaders_shard(cluster)
    keys = key_in(cluster, 0), key_in(cluster, far)
    (node,) = set(cluster.followers(0)) & set(cluster.followers(far))
    client, other = Client(cluster, node), Client(cluster, cluster.leader(0))
    for key in keys if line.startswith("X") else ():
        other.ask("XGROUP", "CREATE", key, "g", "$", "MKSTREAM")
    cluster.slow.add((other.number, node))
    client.ask(*line.format(*keys).split())
    assert other.ask(*push.format(*keys).split())
    cluster.release()
    cluster.run()
    assert b"job" in client.replies.get(1, b"")


@pytest.mark.slow
@pytest.mark.parametrize("comes_again", [False, True])
def test_a_node_repeats_a_pop_with_an_unknown_outcome_in_its_clients_protocol(cluster, comes_again):
    first, second = Client(cluster, cluster.follower()), Client(cluster, cluster.leader())
    second.ask("ZADD", "z", "1.5", "m")
    first.session.proto = second.session.proto = 3
    count(first, 1)
    cluster.edit = lambda source, target, frame: msgspec.structs.replace(frame, forwards=[])
    first.ask("BZPOPMIN", "z", "0")
    cluster.pass_s(6)
    assert first.replies[1].startswith(b"-UNKNOWN")
    lose_replies(cluster, first.number)
    cluster.pass_s(4)
    assert second.ask("ZCARD", "z") == b":0\r\n"
    if comes_again:
        count(second, 1, again=1)
        assert second.ask("BZPOPMIN", "z", "0").endswith(b"m\r\n,1.5\r\n")
    cluster.edit = None
    cluster.pass_s(5)
    assert second.ask("ZSCORE", "z", "m") == (b"_\r\n" if comes_again else b",1.5\r\n")


@pytest.mark.slow
@pytest.mark.parametrize("counts", [False, True])
def test_a_pop_that_never_ran_costs_no_element_on_a_full_disk(cluster, counts):
    Client(cluster, 1).ask("RPUSH", "q", "a", "b")
    fill(cluster)
    client = Client(cluster, cluster.follower())
    if counts:
        count(client, 1)
    cluster.edit = lambda source, target, frame: msgspec.structs.replace(frame, forwards=[])
    client.ask("BLPOP", "q", "0")
    cluster.pass_s(6)
    assert client.replies[1].startswith(b"-UNKNOWN")
    cluster.edit = None
    cluster.pass_s(6)
    assert left_in(cluster) == BOTH


@pytest.mark.parametrize("pop", ["BLPOP", "BZPOPMIN"])
@pytest.mark.parametrize("result", ["{}", "{'q'}", "{false, 1}", "{'other', 'a', '1'}"])
def test_nothing_goes_back_if_a_pop_has_the_number_of_another_command(cluster, pop, result):
    first, second = Client(cluster, cluster.leader()), Client(cluster, cluster.follower())
    count(first, 1, depth=2)
    first.ask("EVAL", f"return {result}", "1", "q")
    count(second, 1, depth=2, again=2)
    second.send(pop, "q", "0")
    second.node.commands.close_session(second.session)
    cluster.slow.add((first.number, second.number))
    cluster.run()
    # Only the leader's memory says that somebody else has got the reply, too.
    first.node.replicas[0].receipts.step_down(0)
    cluster.release()
    cluster.pass_ms(100)
    assert Client(cluster, 1).ask("DBSIZE") == b":0\r\n"


def test_a_wait_does_not_take_busygroup_in_another_commands_receipt_for_a_refusal(cluster):
    first, second = Client(cluster, cluster.leader()), Client(cluster, cluster.follower())
    first.ask("XGROUP", "CREATE", "s", "g", "0", "MKSTREAM")
    count(first, 1, depth=2)
    error = first.ask("XGROUP", "CREATE", "s", "g", "0")
    count(second, 1, depth=2, again=2)
    cluster.slow.add((second.number, first.number))
    second.ask("XREADGROUP", "GROUP", "g", "c", "BLOCK", "1", "STREAMS", "s")
    cluster.pass_ms(250)
    cluster.release()
    cluster.run()
    assert second.replies[1] == error


@pytest.mark.slow
@pytest.mark.parametrize("counts", [False, True])
def test_an_element_goes_back_although_a_shard_of_its_contract_is_silent_for_seconds(counts):
    cluster = Cluster(shards=2)
    queue, far = key_in(cluster, 0, "q"), another_leaders_shard(cluster)
    rule = "".join(f"redis.call('INCR', '{key_in(cluster, far, name)}') " for name in "mn")
    other = Client(cluster, cluster.leader())
    client = Client(cluster, min(set(cluster.followers()) - {cluster.leader(far)}))
    other.ask("FUNCTION", "LOAD", library("q*", rule))
    other.ask("RPUSH", queue, "a")
    if counts:
        count(client, 1)
    cluster.slow.add((other.number, client.number))
    client.ask("BLPOP", queue, "0")
    assert other.ask("LLEN", queue) == b":0\r\n"
    client.node.commands.close_session(client.session)
    reads = HeldReads(cluster, b"SHOW")
    cluster.release()
    # Two searches fail. The error of a repetition stays in its receipt.
    cluster.pass_s(5)
    reads.release()
    cluster.pass_s(1)
    assert other.ask("LLEN", queue) == b":1\r\n"


@pytest.mark.slow
@pytest.mark.parametrize("counts", [False, True])
def test_a_node_that_stops_first_puts_back_what_a_pop_with_a_lost_reply_has_taken(counts):
    cluster = Cluster()
    client, other = Client(cluster, cluster.follower()), Client(cluster, cluster.leader())
    other.ask("RPUSH", "q", "a")
    if counts:
        count(client, 1)
    lose_replies(cluster, client.number)
    client.ask("BLPOP", "q", "0")
    assert other.ask("LLEN", "q") == b":0\r\n"
    client.node.begin_stop()
    ending = Ending(client.node, None, cluster.clock.now_us(), 5_000_000)
    cluster.edit = None
    cluster.members[client.number].waiting.leave(client.session, lambda: None)
    while not ending.is_over(cluster.clock.now_us(), turn_due=False):
        cluster.pass_ms(10)
    assert client.replies[1].startswith(b"-UNKNOWN")
    assert cluster.idle()
    cluster.stop(client.number)
    assert other.ask("LLEN", "q") == b":1\r\n"


@pytest.mark.parametrize("counts", [False, True])
@pytest.mark.parametrize("late", [False, True])
def test_an_element_goes_back_once_if_its_contract_needs_too_much_for_a_moment(
    monkeypatch, counts, late
):
    monkeypatch.setattr(limits, "LENT_BYTES_MAX", 2000)
    cluster = Cluster(shards=2)
    queue, far = key_in(cluster, 0, "q"), another_leaders_shard(cluster)
    large = key_in(cluster, far)
    other = Client(cluster, cluster.leader())
    client = Client(cluster, min(set(cluster.followers()) - {cluster.leader(far)}))
    other.ask("FUNCTION", "LOAD", library("q*", f"redis.call('GET', '{large}')"))
    other.ask("RPUSH", queue, "a")
    if counts:
        count(client, 1)
    cluster.slow.add((other.number, client.number))
    client.ask("BLPOP", queue, "0")
    assert other.ask("LLEN", queue) == b":0\r\n"
    client.node.commands.close_session(client.session)
    other.ask("SET", large, "x" * 3000)
    if late:
        cluster.release()
        cluster.run()
    else:
        # The key is gone before the client's node learns that its push has failed.
        for frame in cluster.waiting:
            client.node.on_frame(other.number, frame[2])
        cluster.waiting = []
        cluster.run()
    other.ask("DEL", large)

    def lose_success(source, target, frame):
        frame.replies = [one for one in frame.replies if one[1] != b":1\r\n"]
        return frame

    cluster.edit = lose_success
    cluster.release()
    cluster.pass_ms(300)
    cluster.edit = None
    cluster.disconnect(client.number, other.number)
    cluster.connect(client.number, other.number)
    cluster.pass_s(1)
    assert other.ask("LLEN", queue) == b":1\r\n"


@pytest.mark.parametrize("shards", [1, 2])
def test_a_wait_does_not_look_again_because_another_key_of_its_slot_was_deleted(shards):
    cluster = Cluster(shards=shards)
    queue, far = key_in(cluster, 0, "q"), key_in(cluster, shards - 1)
    client, other = Client(cluster, cluster.follower()), Client(cluster, cluster.leader())
    client.ask("BLPOP", queue, far, "0")
    other.ask("SET", f"{{{queue}}}lock", "1")
    other.ask("DEL", f"{{{queue}}}lock")
    cluster.pass_s(6)
    assert cluster.members[client.number].waiting.of[client.session].attempts == 1
    other.ask("RPUSH", queue, "job")
    assert client.replies[1] == pair(queue, "job")


@pytest.mark.parametrize("shards", [1, 3])
def test_a_client_does_not_pass_another_because_it_is_next_for_an_empty_key(shards):
    cluster = Cluster(shards=shards)
    clients = [Client(cluster, cluster.follower()) for _ in range(3)]
    for client, first in zip(clients, "aca", strict=True):
        client.ask("BLPOP", first, "b", "0")
    Client(cluster, cluster.leader()).ask("RPUSH", "b", "1", "2")
    assert [client.replies.get(1) for client in clients] == [pair("b", "1"), pair("b", "2"), None]


@pytest.mark.parametrize("steps", range(4, 9))
def test_a_wait_is_woken_although_it_has_asked_a_leader_that_did_not_serve_yet(steps):
    cluster = Cluster(shards=2)
    near, far = key_in(cluster, 0), key_in(cluster, 1)
    client = Client(cluster, cluster.followers(1)[-1])
    client.send("BLPOP", near, far, "0")
    for _ in range(steps):
        cluster.step()
    cluster.nodes[cluster.leader(1)].replicas[1].core.transfer(client.number, cluster.clock.us)
    cluster.pass_ms(300)
    Client(cluster, cluster.leader(1)).ask("RPUSH", far, "job")
    assert client.replies.get(1) == pair(far, "job")


@pytest.mark.slow
def test_a_reader_of_several_shards_waits_on_if_an_attempt_gets_no_reply():
    cluster = Cluster(shards=2)
    home = cluster.nodes[1].commands.router.shard(0, b"a")
    (node,) = set(cluster.followers(0)) & set(cluster.followers(1))
    client, writer = Client(cluster, node), Client(cluster, cluster.leader(home))
    client.ask("XREAD", "BLOCK", "0", "STREAMS", "a", "b", "$", "$")
    cluster.edit = lambda source, target, frame: msgspec.structs.replace(frame, replies=[])
    writer.ask("XADD", "a", "1", "field", "news")
    cluster.pass_s(6)
    cluster.edit = None
    cluster.pass_s(6)
    assert b"news" in client.replies[1]


@pytest.mark.parametrize("tag", ["", "{one}"])
def test_waits_for_many_keys_cost_little_while_there_is_no_leader(monkeypatch, tag):
    cluster = Cluster(shards=2)
    (node,) = set(cluster.followers(0)) & set(cluster.followers(1))
    keys = [f"{tag}{number}" for number in range(100)]
    for _ in range(2):
        Client(cluster, node).ask("BLPOP", *keys, "0")
    routed, shards_of = [], Router.shards_of
    monkeypatch.setattr(Router, "shards_of", lambda *args: routed.append(1) or shards_of(*args))
    for other in set(cluster.nodes) - {node}:
        cluster.stop(other)
    cluster.pass_s(4)
    assert len(routed) < len(keys)


@pytest.mark.parametrize("line", ["BRPOPLPUSH a b 0.01", "BLMOVE a b LEFT LEFT 0.01"])
def test_a_move_that_finds_nothing_has_the_same_null_as_in_redis(line):
    cluster = Cluster(size=1)
    client = Client(cluster, 1)
    ticket = client.send(*line.split())
    cluster.pass_ms(50)
    assert client.replies[ticket] == NIL
    assert client.transact(line) == b"*1\r\n$-1\r\n"


def test_a_sql_database_loses_its_lock_when_a_split_moves_it(cluster):
    client = Client(cluster, cluster.leader())
    # Only "a" is in the upper half of the slots.
    for name in "ab":
        granted = client.ask("SQL.BEGIN", name, "0", "first")
        assert client.ask("SQL.BEGIN", name, "0", "second") == b":1\r\n"
    split(cluster, at=HALF)
    assert client.ask("SQL.BEGIN", "a", "0", "second") == granted
    assert client.ask("SQL.BEGIN", "b", "0", "second") == b":1\r\n"


def test_a_reader_that_names_two_groups_does_not_hold_up_the_first_one():
    cluster = Cluster()
    first, second, writer = (Client(cluster, 1) for _ in range(3))
    writer.ask("XGROUP", "CREATE", "s", "g", "$", "MKSTREAM")
    writer.ask("XGROUP", "CREATE", "s", "ahead", "5")
    rest = ("BLOCK", "0", "STREAMS", "s", ">")
    first.ask("XREADGROUP", "GROUP", "g", "c", "GROUP", "ahead", "c", *rest)
    second.ask("XREADGROUP", "GROUP", "g", "d", *rest)
    writer.ask("XADD", "s", "1", "a", "job")
    assert b"job" in second.replies[1]
    assert not first.replies
    assert writer.ask("XREADGROUP", "COUNT", "1", *rest).startswith(b"-ERR Missing GROUP")
