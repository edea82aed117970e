"""A client that hangs up during a blocking command takes no element, even if the node had stopped reading
from it."""

import socket
from collections.abc import Callable
from typing import Any

import pytest

from quoit.gateways.resp.gateway import RespGateway, RespSettings
from tests.unit.gateways.harness import Client, encode
from tests.unit.node.harness import Cluster


class Host:
    """A real node with a gateway. Its turns and timers run when the test says so."""

    def __init__(self, cluster: Cluster | None = None) -> None:
        self.cluster = cluster or Cluster(size=1, pending_commands_min=10)
        self.member = self.cluster.members[1]
        self.commands = self.member.commands
        self.timers: list[Callable[[], None]] = []
        self.gateway = RespGateway(RespSettings())
        self.gateway.events.later = self._later

    def _later(self, seconds: float, call: Callable[[], None]) -> object:
        self.timers.append(call)
        return call

    def client(self) -> Client:
        this: Any = self
        return Client(this, self.gateway, trusted=True)

    def kick(self) -> None:
        """The test runs the turns."""

    def turn(self) -> None:
        for _ in range(20):
            self.cluster.run()
            for connection in list(self.gateway.clients.values()):
                connection.flush()

    def wait(self) -> None:
        """Run the timers that are set."""
        timers, self.timers = self.timers, []
        for call in timers:
            call()
        self.turn()


@pytest.mark.parametrize("hangs_up", [True, False])
def test_a_client_with_many_commands_behind_a_blocking_one_takes_nothing_after_it_has_gone(
    hangs_up: bool,
) -> None:
    host = Host()
    client, other = host.client(), host.client()
    ours, theirs = socket.socketpair()
    with ours, theirs:
        client.transport.socket = ours
        client.raw(encode("BLPOP", "jobs", 0) + encode("GET", "a") * 30)
        assert not client.transport.reading
        host.wait()
        if hangs_up:
            theirs.close()
        host.wait()
        other.run("RPUSH", "jobs", "job")
        assert other.run("LLEN", "jobs") == b":%d\r\n" % hangs_up
        host.wait()
    assert client.transport.closed if hangs_up else client.transport.reading
    if hangs_up:
        client.lost()
        host.wait()
    assert host.cluster.idle() and not host.timers


@pytest.mark.parametrize("before", [b"", encode("SET", "a", 1)])
def test_a_node_with_much_work_keeps_reading_from_a_client_that_only_blocks(before: bytes) -> None:
    """Otherwise it would not hear at once that the client hangs up."""
    host = Host()
    host.commands.load.target = 0
    client = host.client()
    client.raw(before + encode("blpop", "jobs", 0))
    assert client.connection.session in host.member.waiting.of and client.transport.reading


def test_a_killed_client_takes_nothing_while_its_last_replies_are_being_sent() -> None:
    host = Host()
    worker, other = host.client(), host.client()
    worker.raw(encode("BLPOP", "jobs", 0))
    host.turn()
    assert other.run("CLIENT", "KILL", "ID", worker.connection.session.id) == b":1\r\n"
    other.run("RPUSH", "jobs", "job")
    assert other.run("LLEN", "jobs") == b":1\r\n"


@pytest.mark.parametrize("has_waited", [True, False])
def test_a_client_that_hangs_up_while_it_waits_takes_nothing_with_its_next_commands(
    has_waited: bool,
) -> None:
    """A client that ends its input at once may be a script that still reads the replies."""
    host = Host()
    worker, other = host.client(), host.client()
    other.run("RPUSH", "mails", "mail")
    worker.send(encode("BLPOP", "jobs", 0) + encode("BLPOP", "mails", 0))
    if has_waited:
        host.turn()
    assert worker.connection.eof_received()
    host.turn()
    assert other.run("LLEN", "mails") == b":%d\r\n" % has_waited
    assert (b"mail" in worker.taken()) != has_waited
    worker.lost()
    assert not host.member.waiting._gone


@pytest.mark.parametrize("is_looking", [True, False])
def test_a_client_that_a_stopping_node_disconnects_takes_nothing_while_its_last_replies_are_sent(
    is_looking: bool,
) -> None:
    host = Host()
    worker, other = host.client(), host.client()
    other.run("RPUSH", "mails", "mail")
    worker.send(encode("BLPOP", "jobs", 0) + encode("BLPOP", "mails", 0))
    if not is_looking:
        host.turn()
    worker.connection.leave()
    host.turn()
    assert worker.transport.closed and not worker.taken()
    other.run("RPUSH", "jobs", "job")
    assert other.run("LLEN", "jobs") == other.run("LLEN", "mails") == b":1\r\n"
    assert not host.member.waiting.of


def test_an_element_goes_back_if_its_client_is_killed_during_the_first_attempt() -> None:
    host = Host()
    worker, other = host.client(), host.client()
    other.run("RPUSH", "jobs", "job")
    worker.send(encode("BLPOP", "jobs", 0))
    worker.connection.kill()
    host.turn()
    assert other.run("LLEN", "jobs") == b":1\r\n"


def test_a_blocked_client_gets_the_invalidations_that_another_one_redirects_to_it() -> None:
    host = Host()
    target, reader, writer = host.client(), host.client(), host.client()
    target.run("HELLO", 3)
    reader.run("CLIENT", "TRACKING", "ON", "REDIRECT", target.connection.session.id)
    reader.run("GET", "a")
    target.run("BLPOP", "jobs", 0)
    writer.run("SET", "a", 1)
    assert b"invalidate" in target.taken()


def test_a_wrong_blmove_fails_at_once_although_others_wait() -> None:
    host = Host()
    host.client().run("BLPOP", "jobs", 0)
    assert host.client().run("BLMOVE", "jobs", "d", "UP", "LEFT", 0) == b"-ERR syntax error\r\n"


@pytest.mark.parametrize("how", ["leave", "kill"])
@pytest.mark.parametrize("is_looking", [True, False])
def test_nothing_runs_behind_a_blocking_command_whose_client_the_node_disconnects(
    how: str, is_looking: bool
) -> None:
    """The client gets no replies, and may send the whole pipeline again."""
    host = Host()
    worker, other, subscriber = host.client(), host.client(), host.client()
    other.run("RPUSH", "mails", "mail")
    subscriber.run("SUBSCRIBE", "news")
    later = encode("LPOP", "mails") + encode("PUBLISH", "news", "done")
    worker.send(encode("BLPOP", "jobs", 0) + later)
    if not is_looking:
        host.turn()
    getattr(worker.connection, how)()
    host.turn()
    assert worker.transport.closed and not worker.taken()
    worker.lost()
    assert other.run("LLEN", "mails") == b":1\r\n"
    assert not subscriber.taken() and host.cluster.idle()


@pytest.mark.parametrize("how", ["eof_received", "abort", "lost"])
@pytest.mark.parametrize("behind", [1, 30])
def test_nothing_runs_behind_a_blocking_command_whose_client_hangs_up(
    how: str, behind: int
) -> None:
    host = Host()
    worker, other = host.client(), host.client()
    other.run("RPUSH", "mails", "mail")
    worker.send(encode("BLPOP", "jobs", 0) + encode("LPOP", "mails") * behind)
    host.turn()
    if how != "lost":
        getattr(worker.connection, how)()
        host.turn()
    worker.lost()
    host.turn()
    assert other.run("LLEN", "mails") == b":1\r\n"
    assert host.cluster.idle() and not host.member.waiting._gone


def test_a_client_that_was_cut_off_takes_nothing_before_its_transport_reports_the_end() -> None:
    host = Host()
    worker, other = host.client(), host.client()
    worker.send(encode("BLPOP", "jobs", 0))
    host.turn()
    worker.connection.abort()
    other.run("RPUSH", "jobs", "job")
    worker.lost()
    assert other.run("LLEN", "jobs") == b":1\r\n"


@pytest.mark.parametrize("how", ["eof_received", "lost"])
@pytest.mark.parametrize("waited_ms", [300, 1500])
def test_nothing_runs_behind_a_reader_of_changes_whose_client_hangs_up(
    how: str, waited_ms: int
) -> None:
    """Its single attempt lasts as long as it waits, so it is never in line."""
    host = Host()
    worker, other = host.client(), host.client()
    other.run("RPUSH", "mails", "mail")
    read = encode("XREAD", "BLOCK", 0, "STREAMS", "__keyspace@0__:jobs", "$")
    worker.raw(read + encode("LPOP", "mails"))
    host.cluster.pass_ms(waited_ms)
    if how != "lost":
        worker.connection.eof_received()
        host.cluster.pass_ms(300)
    worker.lost()
    host.cluster.pass_ms(300)
    assert other.run("LLEN", "mails") == b":1\r\n"
    assert not host.member.waiting.of


@pytest.mark.parametrize("how", ["eof_received", "leave", "kill"])
def test_a_transaction_of_messages_publishes_nothing_behind_a_blocking_command_that_is_given_up(
    how: str,
) -> None:
    host = Host()
    worker, subscriber = host.client(), host.client()
    subscriber.run("SUBSCRIBE", "news")
    transaction = encode("MULTI") + encode("PUBLISH", "news", "done") + encode("EXEC")
    worker.raw(encode("BLPOP", "jobs", 0) + transaction)
    getattr(worker.connection, how)()
    host.turn()
    worker.lost()
    assert not subscriber.taken()


@pytest.mark.parametrize("how", ["eof_received", "lost"])
def test_the_messages_before_a_blocking_command_are_published_although_its_client_hangs_up(
    how: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    """They wait for later passes of the event loop if they have many receivers."""
    host = Host()
    worker, subscriber = host.client(), host.client()
    subscriber.run("SUBSCRIBE", "news")
    before = encode("SET", "a", 1) + encode("PUBLISH", "news", "before") * 3
    worker.send(before + encode("BLPOP", "jobs", 0) + encode("PUBLISH", "news", "after"))
    monkeypatch.setattr(host.gateway.intake, "give_way", lambda go_on: True)
    host.turn()
    if how != "lost":
        worker.connection.eof_received()
        assert worker.taken() == b"+OK\r\n" + b":1\r\n" * 3
    worker.lost()
    messages = subscriber.taken()
    assert messages.count(b"before") == 3 and b"after" not in messages


def test_a_stopping_node_answers_all_commands_before_a_blocking_one(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """The client would otherwise send the INCR again, which has run."""
    host = Host()
    worker, subscriber = host.client(), host.client()
    subscriber.run("SUBSCRIBE", "news")
    before = encode("SET", "a", 1) + encode("PUBLISH", "news", "before") * 3 + encode("INCR", "a")
    worker.send(before + encode("BLPOP", "jobs", 0) + encode("PUBLISH", "news", "after"))
    monkeypatch.setattr(host.gateway.intake, "give_way", lambda go_on: True)
    host.turn()
    worker.connection.leave()
    assert worker.transport.closed
    assert worker.taken() == b"+OK\r\n" + b":1\r\n" * 3 + b":2\r\n"
    worker.lost()
    messages = subscriber.taken()
    assert messages.count(b"before") == 3 and b"after" not in messages


@pytest.mark.parametrize("before", [b"", encode("SET", "a", 1)])
@pytest.mark.parametrize("steps", range(12))
def test_a_killed_client_gets_the_element_or_leaves_it(steps: int, before: bytes) -> None:
    """A leader's reply waits for the end of the turn, and CLIENT KILL can come first."""
    cluster = Cluster()
    if cluster.leader() == 1:
        cluster.move_leader()
    host = Host(cluster)
    worker, other = host.client(), host.client()
    other.run("RPUSH", "jobs", "work")
    worker.send(before + encode("BLPOP", "jobs", 0))
    for _ in range(steps):
        cluster.step()
    other.run("CLIENT", "KILL", "ID", worker.connection.session.id)
    worker.lost()
    assert (worker.taken() + other.run("LRANGE", "jobs", 0, -1)).count(b"work") == 1
    assert cluster.idle()


@pytest.mark.parametrize("has_waited", [True, False])
def test_an_element_goes_back_if_its_client_hangs_up_during_a_long_first_attempt(
    has_waited: bool,
) -> None:
    """A client that ends its input at once may be a script that still reads the reply."""
    host = Host()
    worker, other = host.client(), host.client()
    other.run("RPUSH", "jobs", "work")
    host.cluster.held.add(1)
    worker.run("BLPOP", "jobs", 0)
    host.cluster.pass_s(has_waited)
    worker.connection.eof_received()
    host.cluster.pass_s(1)
    host.cluster.held.clear()
    host.turn()
    assert (b"work" in worker.taken()) != has_waited
    assert worker.transport.closed
    worker.lost()
    assert other.run("LLEN", "jobs") == b":%d\r\n" % has_waited
    assert host.cluster.idle() and not host.member.waiting._gone


@pytest.mark.parametrize("line", ["BLPOP jobs 0", "BLMOVE jobs taken LEFT LEFT 0"])
def test_a_hang_up_behind_a_full_socket_costs_one_element_unless_it_is_moved(line: str) -> None:
    """A documented limit: TCP sends the end of a connection only after all its data."""
    host = Host()
    client, other = host.client(), host.client()
    with socket.create_server(("127.0.0.1", 0)) as server:
        theirs = socket.create_connection(server.getsockname())
        ours, _ = server.accept()
    with ours, theirs:
        client.transport.socket = ours
        client.raw(encode(*line.split()) + encode("GET", "a") * 30)
        assert not client.transport.reading
        theirs.setblocking(False)
        with pytest.raises(BlockingIOError):
            theirs.sendall(encode("GET", "a") * 2_000_000)
        theirs.close()
        host.wait()
        host.wait()
        other.run("RPUSH", "jobs", "first", "second")
    client.lost()
    host.wait()
    assert other.run("LRANGE", "jobs", 0, -1) == encode("second")
    assert other.run("LLEN", "taken") == b":%d\r\n" % line.startswith("BLMOVE")
    assert host.cluster.idle()


def test_when_a_pause_runs_out_a_half_closed_client_of_a_port_does_not_hear_of_a_missing_leader() -> (
    None
):
    host = Host(Cluster(1, shards=2))
    client, admin = host.client(), host.client()
    client.connection.trusted = False
    ours, theirs = socket.socketpair()
    with ours, theirs:
        client.transport.socket = ours
        client.connection.data_received(encode("SET", "a", 1) + encode("MSET", "a", 2, "b", 2))
        admin.connection.data_received(encode("CLIENT", "PAUSE", 600_000, "WRITE"))
        client.connection.data_received(encode("SET", "a", 3))
        theirs.shutdown(socket.SHUT_WR)
        host.wait()
    assert client.taken().startswith(b"+OK\r\n-CLUSTERDOWN this connection is ending;")
    assert host.client().run("GET", "a") == b"$1\r\n1\r\n"


def test_after_a_pause_a_half_closed_client_hears_why_its_commands_did_not_run() -> None:
    host = Host()
    client, admin = host.client(), host.client()
    ours, theirs = socket.socketpair()
    with ours, theirs:
        client.transport.socket = ours
        pipeline = encode("RPUSH", "jobs", "job") + encode("BLPOP", "jobs", 0)
        client.connection.data_received(pipeline + encode("SET", "a", 1))
        admin.connection.data_received(encode("CLIENT", "PAUSE", 600_000, "WRITE"))
        client.connection.data_received(encode("SET", "a", 2))
        theirs.shutdown(socket.SHUT_WR)
        admin.run("CLIENT", "UNPAUSE")
        host.wait()
        replies = client.taken().splitlines()
    assert replies[-2].startswith(b"-CLUSTERDOWN this connection is ending; nothing was changed")
    assert b"leader" not in b"".join(replies)
    assert admin.run("GET", "a") == b"$-1\r\n"


@pytest.mark.parametrize("hangs_up", [True, False])
def test_a_client_that_hangs_up_during_a_pause_frees_its_place(hangs_up: bool) -> None:
    host = Host()
    client, admin = host.client(), host.client()
    client.connection.trusted = False
    admin.run("CLIENT", "PAUSE", 600_000, "WRITE")
    host.timers.clear()
    ours, theirs = socket.socketpair()
    with ours, theirs:
        client.transport.socket = ours
        client.raw(encode("SET", "a", 1))
        host.wait()
        if hangs_up:
            theirs.close()
        host.wait()
        # A transport that reads finds the end, and closes.
        assert (client.transport.closed or client.transport.reading) == hangs_up
        admin.run("CLIENT", "UNPAUSE")
        host.wait()
    assert admin.run("EXISTS", "a") == b":%d\r\n" % (not hangs_up)


def test_a_paused_write_runs_late_if_a_full_buffer_hides_that_its_client_has_gone() -> None:
    """errors.md and limits.md state this limit."""
    host = Host()
    client, admin = host.client(), host.client()
    admin.run("CLIENT", "PAUSE", 600_000, "WRITE")
    host.timers.clear()
    with socket.create_server(("127.0.0.1", 0)) as listener:
        listener.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 4096)
        with (
            socket.create_connection(listener.getsockname()) as theirs,
            listener.accept()[0] as ours,
        ):
            client.transport.socket = ours
            client.raw(encode("SET", "a", 1))
            theirs.send(encode("SET", "b", bytes(1 << 20)), socket.MSG_DONTWAIT)
            theirs.close()
            host.wait()
            assert client.connection.is_unheard
            admin.run("CLIENT", "UNPAUSE")
            host.wait()
    assert admin.run("EXISTS", "a") == b":1\r\n"


@pytest.mark.parametrize("hangs_up", [True, False])
@pytest.mark.parametrize("behind", [b"", encode("SET", "late", 1)])
def test_a_job_goes_back_if_its_client_has_hung_up_during_a_stall(
    hangs_up: bool, behind: bytes
) -> None:
    """The node learns the pop's outcome before it reads the end of the connection."""
    host = Host()
    worker, other = host.client(), host.client()
    other.run("RPUSH", "jobs", "job")
    ours, theirs = socket.socketpair()
    with ours, theirs:
        worker.transport.socket = ours
        host.cluster.held.add(1)
        worker.raw(encode("BLPOP", "jobs", 0) + behind)
        if hangs_up:
            theirs.close()
        host.cluster.clock.us += 6_000_000
        host.member.long_work.was_away(6_000_000, host.cluster.clock.us)
        host.gateway.drop_old(frozen=False)
        host.cluster.held.clear()
        host.turn()
    assert other.run("LLEN", "jobs") == b":%d\r\n" % hangs_up
    assert other.run("EXISTS", "late") == b":%d\r\n" % (bool(behind) and not hangs_up)
    assert (b"job" in worker.taken()) != hangs_up
    worker.lost()
    assert not host.member.waiting._gone


@pytest.mark.slow
@pytest.mark.parametrize("stall_s", [12, 34])
def test_a_job_is_kept_if_the_leader_closes_its_connection_to_a_busy_node(stall_s: int) -> None:
    """The leader's kernel does so when the busy node's socket has been full for five seconds."""
    cluster = Cluster()
    leader = cluster.move_leader() if cluster.leader() == 1 else cluster.leader()
    host = Host(cluster)
    worker, other = host.client(), host.client()
    assert other.run("RPUSH", "jobs", "work") == b":1\r\n"
    cluster.cut.add((leader, 1))
    assert not worker.run("BLPOP", "jobs", 0)
    busy = cluster.nodes.pop(1)
    cluster.nodes[leader].on_peer(1, False)
    cluster.pass_s(stall_s)
    cluster.nodes[1] = busy
    host.member.long_work.was_away(stall_s * 1_000_000, cluster.clock.us)
    cluster.cut.clear()
    cluster.nodes[leader].on_peer(1, True)
    cluster.pass_s(10)
    host.turn()
    has_got_it = b"work" in worker.taken()
    assert other.run("LLEN", "jobs") == b":%d\r\n" % (not has_got_it)
