"""A client that asks for much gets it as fast as it takes it, and nobody else notices."""

import pytest

from quoit.base import limits
from quoit.node.frames import decode_frame
from quoit.node.links import Links
from quoit.node.rollback_guard import RollbackGuard, Standing
from tests.unit.node.harness import Client, Cluster

OK = b"+OK\r\n"
SIZE = 100_000
COUNT = 300


def value(number):
    return b"%06d" % number * (SIZE // 6)


def bulk(data):
    return b"$%d\r\n%b\r\n" % (len(data), data)


class Reader(Client):
    """A client with few buffers: it takes replies only while a test says so."""

    def __init__(self, cluster, number):
        super().__init__(cluster, number)
        self.reads = True
        self.taken = 0

    def fill(self, ticket, reply):
        super().fill(ticket, reply)
        self.taken += len(reply)
        if not self.reads:
            self.session.blocked = True

    def resume(self):
        self.reads = True
        self.session.blocked = False


@pytest.fixture(params=["leader", "follower"])
def place(request):
    """Where the client is."""
    return request.param


def made(place, **settings):
    """A cluster with ten large values, and a client that reads."""
    cluster = Cluster(**settings)
    reader = Reader(cluster, cluster.leader() if place == "leader" else cluster.follower())
    for number in range(10):
        reader.send("SET", f"k{number}", value(number))
    cluster.pass_ms(50)
    return cluster, reader


def ask_for_much(client, kind="GET"):
    """(ticket, expected reply) of many large reads."""
    asked = []
    for count in range(COUNT):
        number = count % 10
        if kind == "EXEC":
            ticket = client.send_exec(f"GET k{number}")
            asked.append((ticket, b"*1\r\n" + bulk(value(number))))
        elif kind == "MGET":
            ticket = client.send("MGET", f"k{number}", "none")
            asked.append((ticket, b"*2\r\n" + bulk(value(number)) + b"$-1\r\n"))
        else:
            asked.append((client.send("GET", f"k{number}"), bulk(value(number))))
    return asked


def test_the_leader_never_has_much_on_its_way_to_another_node():
    cluster, reader = made("follower")
    leader = cluster.leader()
    sizes = []

    def count(source, target, frame):
        if source == leader and frame.replies:
            sizes.append(sum(len(reply) for _, reply in frame.replies))
        return frame

    cluster.edit = count
    asked = ask_for_much(reader)
    for _ in range(1_000):
        if reader.ticket in reader.replies:
            break
        on_the_way = sum(sizes)
        cluster.turn(leader)
        cluster.turn(reader.number)
        frames, cluster.frames = cluster.frames, []
        for frame in frames:
            cluster.deliver(*frame)
        assert sum(sizes) - on_the_way < 2_000_000
    assert [reader.replies[ticket] for ticket, _ in asked] == [reply for _, reply in asked]


@pytest.mark.slow
@pytest.mark.parametrize(
    ("lease", "kind"),
    [
        (True, "GET"),
        (False, "MGET"),
        (True, "EXEC"),
        pytest.param(False, "GET", marks=pytest.mark.long),
        pytest.param(True, "MGET", marks=pytest.mark.long),
        pytest.param(False, "EXEC", marks=pytest.mark.long),
    ],
)
def test_a_client_that_does_not_read_gets_little_and_later_everything_in_order(place, kind, lease):
    cluster, reader = made(place, lease_enabled=lease)
    reader.reads = False
    reader.taken = 0
    # The write makes reads at the leader join its batch.
    first = reader.send("SET", "a", "1")
    asked = ask_for_much(reader, kind)
    last = reader.send("APPEND", "a", "2")
    # Longer than anything waits for a leader.
    cluster.pass_s(7)
    assert reader.taken < 3 * limits.REPLIES_BYTES_MAX
    other = Client(cluster, reader.number)
    assert other.ask("SET", "b", "1") == OK
    assert other.ask("GET", "a") == bulk(b"1")
    reader.resume()
    cluster.pass_ms(3_000)
    assert (reader.replies[first], reader.replies[last]) == (OK, b":2\r\n")
    assert [reader.replies[ticket] for ticket, _ in asked] == [reply for _, reply in asked]
    assert cluster.idle()


def crowd(monkeypatch, line):
    """A cluster whose leader sends a follower replies only in `send_one_reply`, and twelve clients of that
    follower. The limits are so low that these stand for hundreds. Each has sent `line`."""
    monkeypatch.setattr(limits, "REPLIES_TURN_BYTES_MAX", SIZE // 2)
    cluster, first = made("follower")
    cluster.nodes[cluster.leader()].on_busy(first.number, True)
    clients = [Client(cluster, first.number) for _ in range(12)]
    for client in clients:
        client.send(*line.split())
    return cluster, clients


def send_one_reply(cluster, peer):
    leader = cluster.leader()
    cluster.nodes[leader].on_busy(peer, False)
    cluster.turn(leader)
    cluster.nodes[leader].on_busy(peer, True)


def test_a_small_read_gets_its_turn_among_writes_with_large_replies(monkeypatch):
    line = "GETEX k1 EX 99"
    cluster, clients = crowd(monkeypatch, line)
    small = Client(cluster, clients[0].number)
    cluster.pass_ms(50)
    ticket = small.send("GET", "none")
    for _ in range(3 * len(clients)):
        send_one_reply(cluster, small.number)
        cluster.run()
        for client in clients:
            if client.ticket in client.replies:
                client.send(*line.split())
        cluster.pass_ms(20)
    assert small.replies == {ticket: b"$-1\r\n"}


@pytest.mark.slow
def test_reads_end_although_the_link_is_too_slow_for_their_replies(monkeypatch):
    cluster, clients = crowd(monkeypatch, "GET k1")
    for _ in range(6):
        cluster.pass_s(2)
        send_one_reply(cluster, clients[0].number)
    cluster.run()
    assert all(client.replies for client in clients)


@pytest.mark.slow
def test_little_is_sent_again():
    cluster, reader = made("follower")
    before = reader.node.counters["forwards"]
    ask_for_much(reader)
    cluster.pass_ms(2_000)
    assert reader.ticket in reader.replies
    assert reader.node.counters["forwards"] - before < 4 * COUNT


def test_what_a_client_that_left_wanted_to_read_is_not_read(place):
    cluster, reader = made(place)
    reader.reads = False
    reader.send("SET", "a", "1")
    ask_for_much(reader)
    reader.send("SET", "a", "2")
    cluster.pass_ms(100)
    leader = cluster.nodes[cluster.leader()].replicas[0]
    before = leader.ops
    reader.node.commands.close_session(reader.session)
    cluster.pass_ms(100)
    assert cluster.idle()
    assert leader.ops - before < 50
    assert Client(cluster, reader.number).ask("GET", "a") == bulk(b"2")


@pytest.mark.slow
def test_a_leader_may_change_while_a_client_does_not_read():
    cluster, reader = made("follower")
    reader.reads = False
    asked = ask_for_much(reader)
    cluster.pass_s(7)
    old = cluster.leader()
    new = next(one for one in cluster.followers() if one != reader.number)
    cluster.nodes[old].serving[0].core.transfer(new, cluster.clock.now_us())
    cluster.pass_ms(50)
    assert cluster.leader() == new
    reader.resume()
    cluster.pass_ms(3_000)
    assert [reader.replies[ticket] for ticket, _ in asked] == [reply for _, reply in asked]
    assert cluster.idle()


def test_a_busy_connection_gets_no_frames_that_say_nothing():
    """They would keep it busy, and the replies would wait for ever."""
    outbox = Links(RollbackGuard(Standing(1, 1, 0), {}))
    outbox.connected = {2: 0}
    outbox.busy = {2}
    outbox.outgoing(2).replies.append((1, b"+OK\r\n"))
    assert outbox.drain() == ([], [])
    outbox.busy = set()
    [(peer, payload)], _ = outbox.drain()
    assert (peer, decode_frame(payload).replies) == (2, [(1, b"+OK\r\n")])
