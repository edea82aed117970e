"""Reply slots, order, writes, backpressure, the ends of connections."""

import socket
from collections.abc import Callable

import pytest

from quoit.base.errors import Corruption
from quoit.data.table import COMMANDS
from quoit.gateways.resp.own import OWN
from quoit.gateways.resp.splice import elements, end_of
from tests.unit.gateways.harness import Client, FakeNode, Place, encode, key_of_shard

OK = b"+OK\r\n"


@pytest.fixture
def place() -> Place:
    return Place()


@pytest.fixture
def client(place: Place) -> Client:
    return place.client()


@pytest.fixture
def postponed(
    place: Place, monkeypatch: pytest.MonkeyPatch
) -> tuple[Place, Client, Callable[[], None]]:
    """A client whose `INCR late` commands have to wait for the next pass of the event loop, and the function
    that begins this pass."""
    now = [100.0]
    monkeypatch.setattr("quoit.gateways.resp.intake.monotonic", lambda: now[0])
    passes: list[Callable[[], None]] = []
    place.gateway.intake.soon = passes.append
    place.client().send(encode("INCR", "n") * 200)
    now[0] += 1
    client = place.client()
    client.send(encode("INCR", "late") * 200)
    place.host.turn()
    assert not client.transport.reading
    return place, client, lambda: passes.pop(0)()


def test_immediate_replies_are_one_write(place: Place, client: Client) -> None:
    client.run("SET", "a", "1")
    client.send(encode("GET", "a") * 5 + encode("PING") + encode("NOSUCH") + encode("GET"))
    assert len(client.transport.writes) == 1
    assert client.taken().startswith(b"$1\r\n1\r\n" * 5 + b"+PONG\r\n-ERR unknown command")
    kicks = place.host.kicks
    client.send(encode("GET", "a"))
    assert place.host.kicks == kicks, "nothing waits, so no turn is needed"


def test_replies_keep_their_order(place: Place, client: Client) -> None:
    client.send(encode("SET", "a", "1") + encode("PING") + encode("SET", "b", "2"))
    assert client.taken() == b"" and place.host.kicks == 1
    _, *_ = queue = place.host.commands.queue
    assert [item.ticket for item in queue] == [0, 2]
    connection = client.connection
    connection.fill(2, b"+second\r\n")
    connection.flush()
    assert client.taken() == b""
    connection.fill(0, b"+first\r\n")
    connection.flush()
    assert client.transport.writes == [b"+first\r\n+PONG\r\n+second\r\n"]
    place.host.commands.queue.clear()
    client.taken()
    client.send(encode("SET", "a", "1"))
    assert place.host.commands.queue[0].ticket == 3, "tickets never repeat"


def test_a_pipeline_reads_its_own_writes(client: Client) -> None:
    assert client.raw(encode("SET", "a", "1") + encode("GET", "a")) == OK + b"$1\r\n1\r\n"


def test_names_in_any_case(client: Client) -> None:
    assert client.run("set", "a", "1") == OK
    assert client.run("GeT", "a") == b"$1\r\n1\r\n"
    assert b"'nOsuch'" in client.run("nOsuch")


def test_a_client_that_does_not_read() -> None:
    place = Place(unread_bytes_max=100_000)
    client = place.client()
    client.run("SET", "big", b"x" * 50_000)
    client.transport.jammed = True
    client.send(encode("GET", "big") * 100)
    assert not client.transport.reading
    ran = place.host.commands.submitted
    assert ran < 10, "the rest of the pipeline waits"
    client.send(encode("GET", "big") * 3)
    assert place.host.commands.submitted == ran
    client.transport.unjam()
    assert place.host.commands.submitted == 104 and client.transport.reading
    assert len(client.taken()) == 103 * 50_010


def test_a_client_may_send_a_long_pipeline_before_it_reads(place: Place, client: Client) -> None:
    client.run("SET", "big", b"x" * 1000)
    client.transport.jammed = True
    for _ in range(100):
        client.send(encode("GET", "big") * 60)
    client.send(encode("GET", "big"))
    assert client.transport.reading and client.host.commands.submitted > 6001
    client.transport.unjam()
    assert client.taken().count(b"$1000") == 6001


def test_the_clients_of_a_node_share_the_room_for_unread_replies() -> None:
    place = Place(unread_bytes_max=300_000, all_unread_bytes_max=500_000)
    first, second, third = place.client(), place.client(), place.client()
    first.run("SET", "big", b"x" * 50_000)
    for client in (first, second, third):
        client.transport.jammed = True
        for _ in range(4):
            if client.transport.reading:
                client.send(encode("GET", "big"))
    assert [client.transport.reading for client in (first, second, third)] == [True, True, False]
    second.lost()
    third.transport.unjam()
    assert third.transport.reading and place.gateway.unread_bytes == first.transport.buffer
    first.transport.unjam()
    assert not place.gateway.unread_bytes


def test_too_many_unanswered() -> None:
    place = Place(unanswered_max=10)
    client = place.client()
    client.send(encode("SET", "a", "1") * 11)
    assert not client.transport.reading
    place.host.turn()
    assert client.transport.reading and client.taken() == OK * 11


def test_replies_behind_a_slow_one_are_bounded() -> None:
    place = Place(held_bytes_max=200_000)
    client = place.client()
    client.run("SET", "{a}big", b"x" * 50_000)
    node = place.host.commands
    client.send(encode("SET", "{a}slow", "1"))
    waiting, node.queue = node.queue, []
    node.submitted = 0
    client.send(encode("GET", "{a}big") * 100)
    assert node.submitted < 8 and not client.transport.reading
    node.queue = waiting
    place.host.turn()
    assert node.submitted == 100 and client.transport.reading
    assert len(client.taken()) == len(OK) + 100 * 50_010


def test_output_limit_disconnects() -> None:
    place = Place(output_bytes_max=300_000)
    client = place.client()
    client.run("SET", "big", b"x" * 50_000)
    place.host.commands.reads_wait = True
    client.transport.jammed = True
    client.send(encode("GET", "big") * 20)
    place.host.turn()
    assert client.transport.aborted and place.gateway.output_limit_disconnections == 1


def test_lost_while_replies_wait(place: Place, client: Client) -> None:
    client.send(encode("SET", "a", "1"))
    client.lost()
    assert place.host.commands.closed == [1] and not place.gateway.clients
    place.host.turn()
    assert client.taken() == b""
    assert place.client().run("GET", "a") == b"$1\r\n1\r\n", "what was sent goes on"


def test_quit_behind_a_write(place: Place, client: Client) -> None:
    client.send(encode("SET", "a", "1") + encode("QUIT") + encode("SET", "a", "2"))
    client.send(encode("PING"))
    assert not client.transport.closed
    place.host.turn()
    assert client.taken() == OK + OK and client.transport.closed
    assert place.client().run("GET", "a") == b"$1\r\n1\r\n"


def test_a_node_that_stops_ends_connections_between_two_commands() -> None:
    place = Place(unanswered_max=10)
    idle, busy = place.client(), place.client()
    busy.send(encode("INCR", "n") * 15)
    assert not place.gateway.is_quiet()
    place.gateway.leave()
    assert idle.transport.eof_written and not busy.transport.closed
    place.host.turn()
    assert busy.taken() == b"".join(b":%d\r\n" % number for number in range(1, 16))
    # The rest is read and ignored: a reset would overtake the replies.
    assert busy.transport.eof_written and busy.transport.reading
    busy.send(encode("INCR", "n") * 15)
    assert busy.taken() == b"" and not place.host.commands.queue
    assert not place.gateway.is_quiet(), "it still sends"
    assert place.gateway.is_quiet()


def test_clients_of_a_directory_learn_which_commands_a_server_that_ends_did_not_run() -> None:
    place = Place(unanswered_max=1)
    ours, theirs = socket.socketpair()
    with ours, theirs:
        client = place.client(trusted=True)
        client.transport.socket = ours
        client.send(encode("INCR", "n") * 2)
        client.send(encode("MULTI"))
        place.gateway.leave()
        # The client had sent this before, but the server had not read it.
        client.send(encode("INCR", "n") + encode("EXEC"))
        with pytest.raises(BrokenPipeError):
            theirs.send(b"x")
    assert client.connection.eof_received() and not client.transport.closed
    place.host.turn()
    replies = client.taken().split(b"\r\n")[:-1]
    assert replies[:3] == [b":1", b":2", b"+OK"]
    assert [reply[:12] for reply in replies[3:]] == [b"-CLUSTERDOWN"] * 2
    assert client.transport.closed
    assert place.client(trusted=True).run("GET", "n") == b"$1\r\n2\r\n"


def test_commands_that_waited_in_the_gateway_during_a_freeze_are_not_run() -> None:
    place = Place(unread_bytes_max=100_000)
    client = place.client()
    client.run("SET", "big", b"x" * 50_000)
    client.transport.jammed = True
    client.send(encode("GET", "big") * 10 + encode("SET", "a", "old"))
    assert not client.transport.reading, "the SET waits"
    place.gateway.drop_old(frozen=True)
    client.transport.unjam()
    place.host.turn()
    assert client.transport.aborted and client.connection.session.given_up
    assert place.client().run("EXISTS", "a") == b":0\r\n"


def freeze(place: Place) -> None:
    """The process stands still for so long that clients may give up. It finds out when it looks at the
    clock."""
    place.gateway.late_ns = 0
    place.gateway.on_late = lambda: place.gateway.drop_old(frozen=True)


def test_replies_after_a_freeze_do_not_start_old_commands() -> None:
    place = Place()
    place.host.commands.free = 5
    client = place.client()
    client.send(encode("INCR", "n") * 100)
    freeze(place)
    place.host.turn()
    place.gateway.on_late = lambda: None
    assert client.transport.aborted and place.client().run("GET", "n") == b"$1\r\n5\r\n"


def test_input_that_was_postponed_before_a_freeze_is_not_run(
    postponed: tuple[Place, Client, Callable[[], None]],
) -> None:
    place, client, go_on = postponed
    freeze(place)
    go_on()
    place.host.turn()
    place.gateway.on_late = lambda: None
    assert client.transport.aborted and place.client().run("EXISTS", "late") == b":0\r\n"


@pytest.mark.slow
def test_a_bug_in_postponed_input_ends_the_connection(
    postponed: tuple[Place, Client, Callable[[], None]], monkeypatch: pytest.MonkeyPatch
) -> None:
    _, client, go_on = postponed
    monkeypatch.setattr(type(client.connection), "_settle", lambda connection: 1 // 0)
    go_on()
    assert client.transport.aborted


def test_clients_of_a_directory_that_still_wait_after_a_freeze_are_answered(place: Place) -> None:
    pairs = [socket.socketpair() for _ in range(2)]
    waits, gone = place.client(trusted=True), place.client(trusted=True)
    for client, (ours, _) in zip((waits, gone), pairs, strict=True):
        client.transport.socket = ours
    pairs[1][1].close()
    place.gateway.drop_old(frozen=True)
    gone.send(encode("INCR", "n"))
    assert waits.run("INCR", "n") == b":1\r\n"
    for one in (*pairs[0], pairs[1][0]):
        one.close()


def test_a_killed_client_that_does_not_read_is_gone_at_once(place: Place, client: Client) -> None:
    client.run("SET", "big", b"x" * 100_000)
    client.transport.jammed = True
    client.send(encode("GET", "big"))
    other = place.client()
    assert place.client().run("CLIENT", "KILL", "ID", client.connection.session.id) == b":1\r\n"
    assert place.client().run("CLIENT", "KILL", "ID", other.connection.session.id) == b":1\r\n"
    assert client.transport.aborted
    assert other.transport.closed and not other.transport.aborted


def test_protocol_error_behind_a_write(place: Place, client: Client) -> None:
    client.send(encode("SET", "a", "1") + b"*1\r\n:1\r\n")
    assert not client.transport.closed
    place.host.turn()
    assert client.taken() == OK + b"-ERR Protocol error: expected '$', got ':'\r\n"
    assert client.transport.eof_written and not client.transport.aborted


@pytest.mark.parametrize(
    "last",
    [b"*1\r\n:1\r\n", encode("QUIT"), encode("CLIENT", "KILL", "ID", 1, "SKIPME", "no")],
    ids=["protocol error", "QUIT", "CLIENT KILL"],
)
def test_input_after_the_last_command_does_not_cut_off_unread_replies(last: bytes) -> None:
    """A socket that is closed with unread input resets its connection, and drops what it has yet to send."""
    client = Place().client()
    client.run("SET", "big", b"x" * 100_000)
    client.transport.jammed = True
    client.send(encode("GET", "big") + last)
    assert client.transport.eof_written and client.transport.reading
    client.taken()
    assert client.raw(encode("SET", "a", "1")) == b"" and not client.transport.aborted
    assert not client.connection.eof_received()


def test_a_connection_that_ends_with_commands_left_over_closes_when_its_client_does() -> None:
    client = Place(unread_bytes_max=150_000).client()
    client.run("SET", "big", b"x" * 100_000)
    client.transport.jammed = True
    client.send(encode("GET", "big") * 5)
    assert not client.transport.reading
    client.connection.finish()
    client.connection.flush()
    assert client.transport.eof_written and client.transport.reading
    assert not client.connection.eof_received()


def test_half_closed_client_gets_its_replies(place: Place, client: Client) -> None:
    client.send(encode("SET", "a", "1"))
    assert client.connection.eof_received() and client.connection.session.ended
    place.host.turn()
    assert client.taken() == OK and client.transport.closed
    assert not place.client().connection.eof_received()


def test_oversize_value_is_told_and_its_bytes_ignored() -> None:
    place = Place(bulk_bytes_max=1_000_000)
    client = place.client()
    answer = client.raw(b"*3\r\n$3\r\nSET\r\n$1\r\na\r\n$5000000\r\n" + b"x" * 100)
    assert answer == (
        b"-ERR Protocol error: invalid bulk length: an argument has 5000000 bytes, "
        b"and the limit is 1000000\r\n"
    )
    assert client.transport.eof_written and not client.transport.aborted
    for _ in range(50):
        client.send(b"x" * 100_000)
    assert not client.transport.aborted and client.taken() == b""
    for _ in range(40):
        client.send(b"x" * 16_000_000)
    assert client.transport.aborted, "nobody may send for ever"


@pytest.mark.parametrize(
    "start",
    [b"*1048577\r\n", b"SET a " + b"x" * 70_000, b"SET a " + b"x" * 70_000 + b"\r\n"],
    ids=["arguments", "part of a line", "line"],
)
def test_a_client_can_finish_sending_a_command_that_exceeds_a_limit(start: bytes) -> None:
    """After a reset, it would get no error, and send the same transaction again for ever."""
    client, guest = Place().client(), Place(password=b"secret").client()
    assert client.raw(start).startswith(b"-ERR Protocol error")
    assert client.raw(encode("SET", "a", "1")) == b""
    assert client.transport.eof_written and not client.transport.aborted
    assert guest.raw(start).startswith(b"-ERR Protocol error")
    assert guest.transport.closed and not guest.transport.eof_written


def test_too_many_clients() -> None:
    place = Place(clients_max=1)
    place.client()
    second = place.client()
    assert second.taken() == b"-ERR max number of clients reached\r\n"
    assert second.transport.closed and len(place.gateway.clients) == 1
    second.lost()
    assert len(place.gateway.clients) == 1


@pytest.mark.parametrize("error", [Corruption, ZeroDivisionError])
@pytest.mark.parametrize(
    ("method", "commands"),
    [
        ("submit", [["GET", "a"]]),
        ("submit", [["PING"], ["GET", "a"]]),
        ("submit", [["CLUSTER", "COUNTKEYSINSLOT", "1"]]),
        ("submit_transaction", [["MULTI"], ["EXEC"]]),
        ("watch", [["WATCH", "a"]]),
    ],
)
def test_what_the_node_raises_stops_it(
    place: Place, client: Client, monkeypatch: pytest.MonkeyPatch,
    method: str, commands: list[list[str]], error: type[Exception],
) -> None:  # fmt: skip
    def fail(*_: object) -> bytes:
        raise error("bad block")

    monkeypatch.setattr(place.host.commands, method, fail)
    client.send(b"".join(encode(*command) for command in commands))
    assert place.host.failures == ["bad block"]
    assert client.transport.aborted and client.taken() == b""


@pytest.mark.slow
def test_a_bug_in_a_connection_ends_that_connection_only(
    place: Place, monkeypatch: pytest.MonkeyPatch
) -> None:
    def fail(*_: object) -> bytes:
        raise ZeroDivisionError

    other = place.client()
    first = place.client()
    with monkeypatch.context() as patch:
        patch.setitem(OWN, "PING", fail)
        first.send(encode("SET", "a", "1") + encode("PING"))
    second = place.client()
    second.send(encode("SET", "a", "2"))
    second.connection.change_reply(0, fail)
    other.send(encode("GET", "a"))
    place.host.turn()
    for client in (first, second):
        assert client.transport.aborted and client.taken() == b""
    assert other.taken() == b"$1\r\n2\r\n" and not other.transport.closed
    assert not place.host.failures


def test_password_is_compared_whole() -> None:
    place = Place(password=b"secret")
    for wrong in (b"secre", b"secrets", b"", b"Secret"):
        assert place.client().run("AUTH", wrong).startswith(b"-WRONGPASS")
    client = place.client()
    assert client.run("PING").startswith(b"-NOAUTH")
    assert place.host.commands.submitted == 0
    assert client.raw(encode("AUTH", "secret") + encode("GET", "a")) == OK + b"$-1\r\n"


def test_silent_clients(place: Place, client: Client) -> None:
    client.send(encode("CLIENT", "REPLY", "OFF") + encode("SET", "a", "1") * 3 + encode("BAD"))
    place.host.turn()
    assert client.taken() == b"" and client.connection.buffered() == (0, 0, 0)
    assert client.run("CLIENT", "REPLY", "ON") == OK
    assert client.raw(
        encode("CLIENT", "REPLY", "SKIP") + encode("SET", "a", "2") + encode("PING")
    ) == (b"+PONG\r\n")


@pytest.mark.parametrize("others", [b"", encode("SET", "a", "1")])
def test_a_transaction_cannot_skip_the_replies_of_other_commands(
    client: Client, others: bytes
) -> None:
    replies = client.raw(
        encode("MULTI") + others + encode("CLIENT", "REPLY", "SKIP") + encode("EXEC")
    )
    assert [client.run("PING") for _ in range(2)] == [b"+PONG\r\n"] * 2
    assert replies.endswith(b"-ERR CLIENT REPLY SKIP is not possible inside a transaction\r\n")


def test_whether_exec_is_answered_does_not_depend_on_earlier_writes(place: Place) -> None:
    transaction = (
        encode("MULTI")
        + encode("PUBLISH", "news", "1")
        + encode("CLIENT", "REPLY", "OFF")
        + encode("EXEC")
    )
    alone = place.client().raw(transaction)
    assert place.client().raw(encode("SET", "a", "1") + transaction) == b"+OK\r\n" + alone


@pytest.mark.parametrize("before", ["ON", "OFF"])
@pytest.mark.parametrize("inside", ["CLIENT REPLY ON", "CLIENT REPLY OFF", "PING"])
@pytest.mark.parametrize("other", ["PING", "SET a 1", "SET a 1,PUBLISH news 1"])
def test_exec_is_answered_if_replies_are_on_after_it(
    client: Client, before: str, inside: str, other: str
) -> None:
    for line in (f"CLIENT REPLY {before}", "MULTI", *other.split(","), inside):
        client.run(*line.split())
    is_on = (before if inside == "PING" else inside).endswith("ON")
    replies = client.raw(encode("EXEC") + encode("ECHO", "end"))
    assert replies.startswith(b"*") and replies.endswith(b"end\r\n") if is_on else not replies
    assert client.run("CLIENT", "REPLY", "ON") == OK


def test_unwatch_behind_a_watch(place: Place, client: Client) -> None:
    """UNWATCH pipelined behind its WATCH, whose versions come later."""
    client.send(encode("WATCH", "a") + encode("UNWATCH"))
    place.host.turn()
    assert client.taken() == OK + OK and not client.connection.session.watched
    # A WATCH behind the UNWATCH must hold.
    client.send(encode("WATCH", "a") + encode("UNWATCH") + encode("WATCH", "a"))
    place.host.turn()
    client.taken()
    assert (0, b"a") in client.connection.session.watched


def test_pipelined_transaction(place: Place, client: Client) -> None:
    pipeline = [["WATCH", "a"], ["MULTI"], ["PING"], ["SET", "a", "1"], ["GET", "a"], ["EXEC"]]
    client.send(b"".join(encode(*command) for command in pipeline))
    place.host.turn()
    assert client.taken() == (OK + OK + b"+QUEUED\r\n" * 3 + b"*3\r\n+PONG\r\n+OK\r\n$1\r\n1\r\n")


def test_a_transaction_may_use_several_shards_and_databases(place: Place, client: Client) -> None:
    node = place.host.commands
    one, other = key_of_shard(node, 0), key_of_shard(node, 1)
    client.run("MULTI")
    assert client.run("SET", one, "1") == b"+QUEUED\r\n"
    assert client.run("SET", other, "1") == b"+QUEUED\r\n"
    client.run("SELECT", 5)
    assert client.run("SET", other, "1") == b"+QUEUED\r\n"
    assert client.run("EXEC") == b"*4\r\n+OK\r\n+OK\r\n+OK\r\n+OK\r\n"


def _aborted(client: Client, other: Client, *after: tuple[str | int, ...]) -> bytes:
    """Send a transaction whose watched key has changed and the commands `after` it at once."""
    client.run("WATCH", "{a}k")
    other.run("SET", "{a}k", "1")
    pipeline = [
        ("MULTI",),
        ("SELECT", 1),
        ("CLIENT", "SETNAME", "x"),
        ("GET", "{a}k"),
        ("EXEC",),
        *after,
    ]
    return client.raw(b"".join(encode(*command) for command in pipeline))


def test_an_aborted_transaction_changes_nothing_for_the_commands_behind_it(place: Place) -> None:
    client, other = place.client(), place.client()
    queued = OK + b"+QUEUED\r\n" * 3 + b"*-1\r\n"
    assert _aborted(client, other, ("SET", "{a}x", "zero"), ("GET", "{a}x")) == (
        queued + OK + b"$4\r\nzero\r\n"
    )
    assert other.run("GET", "{a}x") == b"$4\r\nzero\r\n", "it is in database 0"
    assert client.run("CLIENT", "GETNAME") == b"$-1\r\n"
    assert _aborted(client, other, ("SELECT", 1)) == queued + OK
    assert client.connection.session.db == 1, "the SELECT behind EXEC counts"


def test_commands_behind_a_transaction_use_the_database_that_it_selects(place: Place) -> None:
    client, other = place.client(), place.client()
    pipeline = [("MULTI",), ("SET", "a", "1"), ("SELECT", 1), ("EXEC",), ("SET", "b", "1")]
    client.send(b"".join(encode(*command) for command in pipeline))
    assert not client.transport.reading, "the database is not known before EXEC has its reply"
    place.host.turn()
    assert client.taken() == OK + b"+QUEUED\r\n" * 2 + b"*2\r\n+OK\r\n+OK\r\n" + OK
    assert client.transport.reading
    assert other.run("EXISTS", "b") == b":0\r\n" and client.run("EXISTS", "b") == b":1\r\n"


def test_a_transaction_that_is_answered_at_once_does_not_stop_the_commands_behind_it(
    place: Place, client: Client, monkeypatch: pytest.MonkeyPatch
) -> None:
    client.run("WATCH", "a")
    monkeypatch.setattr(place.host, "kick", place.host.turn)
    pipeline = [("MULTI",), ("SELECT", 1), ("GET", "a"), ("EXEC",), ("PING",)]
    client.send(b"".join(encode(*command) for command in pipeline))
    assert client.taken().endswith(b"*2\r\n+OK\r\n$-1\r\n+PONG\r\n")
    assert client.transport.reading


def test_a_transaction_without_a_reply_still_selects_its_database(client: Client) -> None:
    client.run("MULTI")
    client.run("SET", "a", "1")
    client.run("SELECT", 1)
    client.run("CLIENT", "REPLY", "OFF")
    assert client.run("EXEC") == b"" and client.connection.session.db == 1


@pytest.mark.slow
def test_transaction_is_bounded(client: Client) -> None:
    client.run("MULTI")
    value = b"x" * (15 << 20)
    assert client.run("SET", "a", value) == b"+QUEUED\r\n"
    assert client.run("SET", "a", value) == b"+QUEUED\r\n"
    assert b"too big" in client.run("SET", "a", value)
    assert client.run("EXEC").startswith(b"-EXECABORT")


def test_what_is_not_supported_is_refused_with_the_reason(client: Client) -> None:
    reason = client.run("SWAPDB", "0", "1")
    assert reason.startswith(b"-ERR SWAPDB is not supported")
    client.run("MULTI")
    assert client.run("SWAPDB", "0", "1") == reason
    assert client.run("EXEC").startswith(b"-EXECABORT")
    assert client.run("EVAL", "return redis.pcall('SWAPDB', '0', '1')", "0")[:25] == reason[:25]


def test_waiting_for_replicas_is_answered_at_once(client: Client) -> None:
    assert client.run("WAIT", "1", "0")[:1] == b":"
    assert client.run("WAITAOF", "1", "1", "0").startswith(b"*2\r\n:1\r\n:")
    for args in (
        ("2", "0", "0"),
        ("1", "-1", "0"),
        ("1", "0", "-1"),
        ("x", "0", "0"),
        ("1", "0", "x"),
    ):
        assert client.run("WAITAOF", *args).startswith(b"-ERR ")


@pytest.mark.parametrize(
    ("consensus", "voters", "count"),
    [("raft", 3, 1), ("paxos", 5, 2), ("paxos/all", 3, 2), ("paxos/all", 0, 0)],
)
def test_wait_counts_the_replicas_that_a_write_needs_beside_the_leader(
    place: Place, consensus: str, voters: int, count: int
) -> None:
    status = place.host.member.status()
    status.consensus = consensus
    for shard in status.shards:
        shard.replicas = list(range(1, voters + 1))
    place.host.member.status = lambda: status  # type: ignore[method-assign]
    client = place.client()
    assert client.run("WAIT", "2", "0") == b":%d\r\n" % count
    assert client.run("WAITAOF", "1", "2", "0") == b"*2\r\n:1\r\n:%d\r\n" % count


@pytest.mark.slow
def test_every_own_command_survives_odd_arguments(place: Place) -> None:
    """No argument list may raise: the gateway would lose the connection."""
    odd = [b"", b"\xff\xfe", b"-1", b"99999999999999999999", b"HELP", b"GET", b"*" * 200, b"ID"]
    for name in OWN:
        for subcommand in (*COMMANDS[name.encode()].subcommands, "NOSUCH"):
            for extra in ([], *([word] for word in odd), odd[:2], odd[2:5], odd):
                client = place.client()
                client.send(encode(name, subcommand, *extra))
                place.host.turn()
                assert not place.host.failures
                client.lost()


def test_exec_survives_every_own_command(place: Place) -> None:
    for name in OWN:
        client = place.client()
        client.run("MULTI")
        client.run(name, *(["x"] * (abs(COMMANDS[name.encode()].arity) - 1)))
        client.run("SET", "a", "1")
        client.run("EXEC")
        client.lost()
        place.host.turn()
    assert place.client().run("PING") == b"+PONG\r\n"


def test_elements() -> None:
    parts = [
        b"+OK\r\n", b":1\r\n", b"$-1\r\n", b"$2\r\n\r\n\r\n", b"*0\r\n", b"*-1\r\n", b"_\r\n",
        b"*2\r\n*1\r\n:1\r\n$1\r\na\r\n", b"%1\r\n+a\r\n*1\r\n:2\r\n", b"~1\r\n#t\r\n", b",1.5\r\n",
        b"=5\r\ntxt:a\r\n", b"-ERR no\r\n",
    ]  # fmt: skip
    data = b"*%d\r\n" % len(parts) + b"".join(parts)
    assert elements(data) == parts
    assert end_of(data, 0) == len(data)
    assert end_of(b"*1\r\n" * 100_000 + b":1\r\n", 0) == 400_004


def test_slot_keys_walk_several_pages(place: Place, client: Client) -> None:
    for number in range(2500):
        client.send(encode("SET", f"{{t}}{number}", "x"))
    place.host.turn()
    client.taken()
    slot = client.run("CLUSTER", "KEYSLOT", "{t}")[1:-2]
    place.host.commands.reads_wait = True
    assert client.raw(encode("CLUSTER", "COUNTKEYSINSLOT", slot) + encode("PING")) == (
        b":2500\r\n+PONG\r\n"
    )
    assert client.run("CLUSTER", "GETKEYSINSLOT", slot, 1200).startswith(b"*1200\r\n")


def test_client_list_knows_everybody(place: Place, client: Client) -> None:
    other = place.client()
    other.run("CLIENT", "SETNAME", "other")
    listing = client.run("CLIENT", "LIST").decode()
    assert "id=1 " in listing and "name=other" in listing
    other.lost()
    assert "name=other" not in client.run("CLIENT", "LIST").decode()


def test_command_table_is_described(client: Client) -> None:
    count = int(client.run("COMMAND", "COUNT")[1:-2])
    assert count == len(COMMANDS) > 80
    assert len(elements(client.run("COMMAND"))) == count
    for proto in (2, 3):
        client.connection.session.proto = proto
        reply = client.run("COMMAND", "DOCS")
        assert end_of(reply, 0) == len(reply)
    assert all(spec.summary for spec in COMMANDS.values())


def test_the_description_of_all_commands_is_made_once(client: Client, monkeypatch) -> None:
    """Hundreds of Cluster clients that start together would stall the node."""
    first = client.run("COMMAND")
    monkeypatch.delattr("quoit.gateways.resp.commands.command._details")
    assert client.run("COMMAND") == client.run("COMMAND", "INFO") == first


def test_info_has_what_exporters_read(client: Client) -> None:
    client.run("SET", "a", "1")
    text = client.run("INFO", "everything").decode()
    for field in (
        "redis_version:7.4", "connected_clients:1", "used_memory:", "maxmemory:0", "role:master",
        "cluster_enabled:0", "total_commands_processed:", "used_cpu_sys:", "# Keyspace", "db0:keys=",
        "# Quoit", "quoit_shards:4", "cmdstat_set:calls=1,", "uptime_in_seconds:61",
    ):  # fmt: skip
        assert field in text, field


def test_fake_node_is_a_node() -> None:
    """The test's node has the methods of the real one, so that these tests mean something."""
    from quoit.cluster.member import Member
    from quoit.node.dispatcher import Dispatcher

    for name in ("submit", "submit_transaction", "watch", "close_session"):
        assert hasattr(Dispatcher, name) and hasattr(FakeNode, name)
    assert hasattr(Member, "status") and hasattr(FakeNode, "status")


def test_a_node_with_much_work_reads_no_more_from_clients_with_long_pipelines() -> None:
    place = Place()
    node = place.host.commands
    node.free = 5
    eager, modest = place.client(), place.client()
    eager.send(encode("INCR", "n") * 100)
    assert len(node.queue) == 5 and not eager.transport.reading
    node.free = 1  # always
    modest.send(encode("INCR", "m"))
    assert len(node.queue) == 6 and modest.transport.reading
    place.host.turn()
    assert modest.taken() == b":1\r\n"
    for _ in range(100):
        place.host.turn()
    assert eager.taken() == b"".join(b":%d\r\n" % number for number in range(1, 101))
    assert eager.transport.reading


def test_a_long_pipeline_is_not_copied_for_each_of_its_commands() -> None:
    place = Place()
    place.host.commands.free = 1
    client = place.client()
    client.send(encode("INCR", "n") * 100)
    backlog = client.connection._backlog
    for left in range(98, 0, -1):
        for session in place.host.commands.turn():
            session.sink.flush()
        assert client.connection._backlog is backlog and len(backlog) == left


def test_a_pass_of_the_event_loop_reads_only_some_pipelines(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    now = [100.0]
    monkeypatch.setattr("quoit.gateways.resp.intake.monotonic", lambda: now[0])
    place = Place()
    passes: list[Callable[[], None]] = []
    place.gateway.intake.soon = passes.append
    node = place.host.commands
    clients = [place.client() for _ in range(4)]
    for client in clients:
        client.send(encode("INCR", "n") * 200)
        now[0] += 0.015
    assert len(node.queue) == 400, "the third came after 30 ms"
    assert [client.transport.reading for client in clients] == [True, True, False, False]
    single = place.client()
    single.send(encode("INCR", "m"))
    assert len(node.queue) == 401
    clients[3].lost()
    place.host.turn()
    assert not clients[2].transport.reading, "its earlier input comes first"
    while passes:
        passes.pop(0)()
    place.host.turn()
    assert clients[2].taken().endswith(b":600\r\n") and clients[2].transport.reading


@pytest.mark.slow
def test_a_bug_in_a_queued_command_of_the_gateway_does_not_stop_the_node(
    place: Place, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setitem(OWN, "PING", lambda *_: 1 // 0)
    client = place.client()
    client.send(encode("MULTI") + encode("PING") + encode("EXEC"))
    assert client.transport.aborted
    assert place.host.failures == []


@pytest.mark.parametrize("name", ["maxclients", "tcp-keepalive"])
def test_a_setting_with_thousands_of_digits_is_refused(place: Place, name: str) -> None:
    change = encode("CONFIG", "SET", name, "000000001" + "0" * 5000)
    reply = place.client().raw(encode("MULTI") + change + encode("EXEC"))
    assert place.host.failures == []
    assert b"argument must be between" in reply


def test_info_answers_in_the_protocol_in_which_it_was_asked() -> None:
    client = Place().client()
    assert client.raw(encode("INFO", "keyspace") + encode("HELLO", 3)).startswith(b"$")
    assert client.raw(encode("INFO", "keyspace") + encode("RESET")).startswith(b"=")


def test_reset_turns_no_evict_and_no_touch_off() -> None:
    client = Place().client()
    client.run("CLIENT", "NO-EVICT", "ON")
    client.run("CLIENT", "NO-TOUCH", "ON")
    assert b" flags=eT " in client.run("CLIENT", "INFO")
    client.run("RESET")
    assert b" flags=N " in client.run("CLIENT", "INFO")
