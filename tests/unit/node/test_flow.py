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


@pytest.mark.parametrize("lease", [True, False])
def test_replies_for_many_clients_of_another_node_do_not_pile_up_at_the_leader(monkeypatch, lease):
    """All of them read a large value at once, which takes longer than a node waits for a reply."""
    monkeypatch.setattr(limits, "REPLIES_TURN_BYTES_MAX", SIZE)
    monkeypatch.setattr(limits, "REPLIES_BYTES_MAX", SIZE)
    cluster, first = made("follower", lease_enabled=lease)
    leader = cluster.nodes[cluster.leader()]
    readers = [Client(cluster, first.number) for _ in range(30)]
    leader.on_busy(first.number, True)
    for reader in readers:
        reader.send("GET", "k1")
    readers[-1].send("SET", "k1", "later")
    cluster.pass_s(6)
    assert len(leader.links.outgoing(first.number).replies) <= 10
    leader.on_busy(first.number, False)
    cluster.pass_ms(500)
    assert {reader.replies[1] for reader in readers} <= {bulk(value(1)), bulk(b"later")}
    assert readers[-1].replies == {1: bulk(value(1)), 2: OK}
    assert cluster.idle()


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
