"""CLIENT PAUSE lets commands wait, and MONITOR shows them."""

import socket
from collections.abc import Callable
from functools import partial
from types import SimpleNamespace

import pytest

from quoit.gateways.resp import pause
from tests.unit.gateways.harness import Place, encode


class Clock:
    """Time passes when the test says so."""

    def __init__(self, place: Place) -> None:
        self.now_s = 100.0
        self.calls: list[tuple[float, Callable[[], None]]] = []
        place.gateway.events.later = self.later

    def later(self, seconds: float, call: Callable[[], None]) -> object:
        self.calls.append((self.now_s + seconds, call))
        return self

    def monotonic(self) -> float:
        return self.now_s

    def wait(self, seconds: float) -> None:
        self.now_s += seconds
        due = [call for end_s, call in self.calls if end_s <= self.now_s]
        self.calls = [one for one in self.calls if one[0] > self.now_s]
        for call in due:
            call()


@pytest.fixture
def place() -> Place:
    return Place()


@pytest.fixture
def clock(place: Place, monkeypatch: pytest.MonkeyPatch) -> Clock:
    made = Clock(place)
    monkeypatch.setattr(pause, "time", made)
    return made


def test_commands_wait_until_the_pause_is_over(place: Place, clock: Clock) -> None:
    admin, client = place.client(), place.client()
    assert admin.run("CLIENT", "PAUSE", "1000") == b"+OK\r\n"
    assert client.raw(encode("SET", "a", "1") + encode("GET", "a")) == b""
    assert place.client().run("PING") == b""
    assert client.connection.waits, "it must not lose its memory to others"
    clock.wait(0.9)
    assert client.raw(encode("INCR", "a")) == b""
    clock.wait(0.2)
    place.host.turn()
    assert client.taken() == b"+OK\r\n$1\r\n1\r\n:2\r\n"


@pytest.mark.parametrize("first", ["PING", "RESET"])
def test_a_pause_does_not_apply_the_limits_of_guests_behind_a_login(first: str) -> None:
    place = Place(password=b"secret")
    clock, client = Clock(place), place.client()
    place.client(trusted=True).run("CLIENT", "PAUSE", "1000")
    replies = client.raw(
        encode(first) + encode("AUTH", "secret") + encode("RPUSH", "a", *range(12))
    )
    assert b":12" not in replies
    clock.wait(2)
    place.host.turn()
    assert (replies + client.taken()).endswith(b"+OK\r\n:12\r\n")


def test_only_writes_wait(place: Place, clock: Clock) -> None:
    admin, client = place.client(), place.client()
    admin.run("CLIENT", "PAUSE", "1000", "WRITE")
    assert client.run("GET", "a") == b"$-1\r\n"
    assert client.raw(encode("GET", "a") + encode("SET", "a", "1") + encode("PING")) == b"$-1\r\n"
    assert admin.run("CLIENT", "UNPAUSE") == b"+OK\r\n"
    place.host.turn()
    assert client.taken() == b"+OK\r\n+PONG\r\n"
    assert client.run("GET", "a") == b"$1\r\n1\r\n"


def test_a_transaction_that_only_reads_does_not_wait_with_the_writes(
    place: Place, clock: Clock
) -> None:
    admin, reader, writer, publisher = (place.client() for _ in range(4))
    writer.raw(encode("MULTI") + encode("GET", "a") + encode("SET", "a", "1"))
    publisher.raw(encode("MULTI") + encode("PUBLISH", "a", "1"))
    admin.run("CLIENT", "PAUSE", "1000", "WRITE")
    assert (writer.run("EXEC"), publisher.run("EXEC")) == (b"", b"")
    reader.raw(encode("MULTI") + encode("GET", "a"))
    assert reader.run("EXEC") == b"*1\r\n$-1\r\n"


def test_the_client_that_ends_a_pause_may_wait_for_replies(place: Place, clock: Clock) -> None:
    """The driver's `kick` runs a turn at once if there is little to do."""
    admin, client = place.client(), place.client()
    admin.run("CLIENT", "PAUSE", "1000", "WRITE")
    client.run("PUBLISH", "a", "b")
    place.host.commands.reads_wait = True
    place.host.kick = place.host.turn  # type: ignore[method-assign]
    admin.send(
        b"".join(encode(*one) for one in (("GET", "a"), ("CLIENT", "UNPAUSE"), ("SET", "a", 1)))
    )
    assert (admin.taken(), client.taken()) == (b"$-1\r\n+OK\r\n+OK\r\n", b":0\r\n")


@pytest.mark.parametrize("is_paused", [False, True])
@pytest.mark.parametrize("lines", ["{}", "MULTI;{};EXEC"])
def test_a_pause_can_be_replaced_in_one_pipeline(
    place: Place, clock: Clock, lines: str, is_paused: bool
) -> None:
    admin, reader, writer = place.client(), place.client(), place.client()
    if is_paused:
        admin.run("CLIENT", "PAUSE", "9000", "WRITE")
    commands = lines.format("CLIENT UNPAUSE;CLIENT PAUSE 1000 WRITE").split(";")
    admin.raw(b"".join(encode(*line.split()) for line in commands))
    assert (reader.run("GET", "a"), writer.run("SET", "a", "1")) == (b"$-1\r\n", b"")
    clock.wait(1)
    place.host.turn()
    assert writer.taken() == b"+OK\r\n"


def test_reads_go_on_when_a_pause_is_replaced_by_one_of_writes(place: Place, clock: Clock) -> None:
    admin, reader, writer = place.client(), place.client(), place.client()
    admin.run("CLIENT", "PAUSE", "1000")
    assert (reader.run("GET", "a"), writer.run("SET", "a", "1")) == (b"", b"")
    admin.raw(encode("CLIENT", "UNPAUSE") + encode("CLIENT", "PAUSE", "1000", "WRITE"))
    assert (reader.taken(), writer.taken()) == (b"$-1\r\n", b"")


def test_a_shorter_pause_changes_nothing(place: Place, clock: Clock) -> None:
    admin, client = place.client(), place.client()
    admin.run("CLIENT", "PAUSE", "1000")
    admin.run("CLIENT", "PAUSE", "100", "WRITE")
    clock.wait(0.5)
    assert client.run("GET", "a") == b""
    clock.wait(0.6)
    assert client.taken() == b"$-1\r\n"


def test_a_client_can_leave_during_a_pause(place: Place, clock: Clock) -> None:
    admin, client = place.client(), place.client()
    admin.run("CLIENT", "PAUSE", "1000")
    client.run("SET", "a", "1")
    client.lost()
    clock.wait(2)
    assert admin.run("GET", "a") == b"$-1\r\n"


def test_a_client_that_gives_up_during_a_pause_changes_nothing_later(
    place: Place, clock: Clock
) -> None:
    """It may have written something newer since. Nobody reads from its socket during the pause, so the node
    does not hear that it has hung up."""
    admin, client, patient = place.client(), place.client(), place.client()
    pairs = [socket.socketpair() for _ in range(2)]
    for one, (ours, _) in zip((client, patient), pairs, strict=True):
        one.transport.socket = ours
    admin.run("CLIENT", "PAUSE", "1000", "WRITE")
    client.run("SET", "a", "old")
    patient.run("SET", "b", "1")
    pairs[0][1].close()
    clock.wait(2)
    place.host.turn()
    assert client.transport.closed
    assert admin.run("MGET", "a", "b") == b"*2\r\n$-1\r\n$1\r\n1\r\n"
    for one in (*pairs[1], pairs[0][0]):
        one.close()


def test_a_new_client_can_log_in_and_end_the_pause(clock: Clock) -> None:
    place = Place(password=b"secret")
    place.gateway.events.later = clock.later
    admin = place.client()
    admin.run("AUTH", "secret")
    for login in (encode("AUTH", "secret"), encode("HELLO", "2", "AUTH", "default", "secret")):
        admin.run("CLIENT", "PAUSE", "1000")
        replies = place.client().raw(login + encode("SELECT", "1") + encode("CLIENT", "UNPAUSE"))
        assert replies.endswith(b"+OK\r\n+OK\r\n")


def test_clients_of_a_directory_learn_during_a_pause_that_the_node_stops(
    place: Place, clock: Clock
) -> None:
    admin, client = place.client(), place.client(trusted=True)
    admin.run("CLIENT", "PAUSE", "1000")
    assert client.raw(encode("SET", "a", "1") + encode("SET", "b", "1")) == b""
    place.gateway.leave()
    assert client.taken().count(b"-CLUSTERDOWN the server is closing this connection") == 2


@pytest.mark.parametrize("words", ["PAUSE x", "PAUSE -1", "PAUSE 1 SOME", "PAUSE 1 ALL more"])
def test_a_pause_that_makes_no_sense(place: Place, clock: Clock, words: str) -> None:
    assert place.client().run("CLIENT", *words.split())[:1] == b"-"


def test_a_pause_needs_a_clock(place: Place) -> None:
    client = place.client()
    assert b"without a server" in client.run("CLIENT", "PAUSE", "1000")
    assert client.run("GET", "a") == b"$-1\r\n"


def test_a_monitor_shows_what_others_send(place: Place) -> None:
    watcher, client = place.client(), place.client()
    assert watcher.run("MONITOR") == b"+OK\r\n"
    client.run("SET", "a", b'\x00"\n\xff')
    client.run("HELLO", "3", "AUTH", "default", "secret")
    lines = watcher.taken().splitlines()
    assert [line.split(b"] ")[1] for line in lines] == [b'"SET" "a" "\\x00\\"\\n\\xff"']
    assert b" [0 127.0.0.1:50000] " in lines[0]
    watcher.run("RESET")
    client.run("GET", "a")
    assert watcher.taken() == b""


def test_a_monitor_can_be_found_in_the_list_of_clients(place: Place) -> None:
    place.client().run("MONITOR")
    assert place.client().run("CLIENT", "LIST").count(b" flags=O ") == 1


def test_a_monitor_does_not_get_all_of_a_long_command(place: Place) -> None:
    watcher, client = place.client(), place.client()
    watcher.run("MONITOR")
    client.run(
        "MSET", *(word for number in range(100) for word in (f"k{number}", b"\xff" * 20_000))
    )
    line = watcher.taken()
    assert b'"k0" "' + b"\\xff" * 100 in line
    assert line.endswith(b'""... ""...\r\n')
    assert len(line) < 300_000


def test_clients_are_fast_again_when_the_monitor_has_gone(place: Place) -> None:
    watcher, client = place.client(), place.client()
    watcher.run("MONITOR")
    assert client.connection._special
    watcher.lost()
    assert not client.connection._special


def test_a_pause_ends_although_the_process_stood_still_while_it_began(
    place: Place, clock: Clock
) -> None:
    def later(seconds: float, call: Callable[[], None]) -> object:
        timer = clock.later(seconds, call)
        clock.now_s += 0.005
        return timer

    place.gateway.events.later = later
    place.client().run("CLIENT", "PAUSE", "1000")
    clock.wait(0.996)
    clock.wait(60)
    assert place.client().run("PING") == b"+PONG\r\n"


def test_the_pipelines_that_have_waited_do_not_all_run_in_one_pass_of_the_event_loop(
    place: Place, clock: Clock, monkeypatch: pytest.MonkeyPatch
) -> None:
    admin, *clients, gone, single = (place.client() for _ in range(7))
    admin.run("CLIENT", "PAUSE", "1000")
    for client in (*clients, gone):
        client.send(encode("GET", "a") * 200)
    single.send(encode("GET", "a"))
    node = place.host.commands
    monkeypatch.setattr("quoit.gateways.resp.intake.monotonic", lambda: 1 + node.submitted * 75e-6)
    passes: list[Callable[[], None]] = []
    place.gateway.intake.soon = passes.append
    clock.wait(1)
    assert node.submitted == 401, "the third pipeline came after 30 ms"
    assert all(client.connection.waits for client in clients[2:]), "they are not idle"
    gone.lost()
    while passes:
        passes.pop(0)()
    assert node.submitted == 801
    assert all(one.taken() == b"$-1\r\n" * 200 and one.transport.reading for one in clients)


def test_a_half_closed_client_is_not_told_that_the_node_stops(place: Place, clock: Clock) -> None:
    admin, client = place.client(), place.client(trusted=True)
    ours, theirs = socket.socketpair()
    with ours, theirs:
        client.transport.socket = ours
        admin.run("CLIENT", "PAUSE", "1000")
        client.run("SET", "a", "1")
        theirs.shutdown(socket.SHUT_WR)
        clock.wait(2)
        assert client.taken().startswith(b"-CLUSTERDOWN the server is closing this connection;")
    assert admin.run("GET", "a") == b"$-1\r\n"


@pytest.mark.parametrize(
    ("lines", "left"),
    [
        ("PAUSE 86400000 WRITE;UNPAUSE", 0),
        ("PAUSE 86400000 WRITE", 1),
        ("PAUSE 9000;PAUSE 5000", 1),
    ],
)
def test_repeated_pauses_leave_no_timers_behind(
    place: Place, clock: Clock, lines: str, left: int
) -> None:
    """Each would keep its memory for up to a day, even after its client has gone."""
    timers: list[Callable[[], None]] = []

    def later(seconds: float, call: Callable[[], None]) -> object:
        timers.append(call)
        return SimpleNamespace(cancel=partial(timers.remove, call))

    place.gateway.events.later = later
    admin = place.client()
    for line in lines.split(";") * 10:
        assert admin.run("CLIENT", *line.split()) == b"+OK\r\n"
        clock.wait(0.1)
    assert len(timers) == left
    for call in list(timers):
        call()
    assert admin.run("SET", "a", "1") == b"+OK\r\n"
