"""The memory that all clients of a node hold together: who waits, who is disconnected, and who is not."""

from collections.abc import Callable
from pathlib import Path

import pytest

from quoit.gateways.resp import outlet, room
from tests.unit.gateways.harness import Client, Place, encode

MB = 1024 * 1024
OK = b"+OK\r\n"


class Node(Place):
    """A node whose clients may hold 16 MiB, and whose time passes when a test says so."""

    def __init__(self, **settings: int) -> None:
        super().__init__(**{"all_bytes_max": 16 * MB, **settings})
        self.later: list[tuple[float, Callable[[], None]]] = []
        self.gateway.room.later = lambda seconds, function: self.later.append((seconds, function))

    def go_on(self, within_s: float = 0) -> None:
        """Call what was to be called at once, or within this time."""
        now = [function for seconds, function in self.later if seconds <= within_s]
        self.later = [one for one in self.later if one[0] > within_s]
        for function in now:
            function()

    def wait(self) -> None:
        """Some seconds pass."""
        self.go_on(5)
        self.go_on(0.1)
        self.go_on()

    @property
    def evicted(self) -> int:
        return self.host.commands.counters["clients_evicted"]


@pytest.fixture
def node() -> Node:
    return Node()


def _begin(client: Client, size: int, left: int = 1) -> bytes:
    """Send a SET of `size` bytes but for the last `left` ones, as far as the node reads. Returns the rest."""
    request = encode("SET", "a", b"x" * size)
    while len(request) > left and client.transport.reading:
        part = min(len(request) - left, 256 * 1024)
        client.send(request[:part])
        request = request[part:]
    return request


def test_large_requests_are_read_one_after_the_other_if_there_is_little_room(node: Node) -> None:
    idle = node.client()
    _begin(idle, 12 * MB - 100_000)
    clients = [node.client() for _ in range(4)]
    rests = [_begin(client, 2 * MB) for client in clients]
    for number, client in enumerate(clients):
        assert [one.transport.reading for one in clients[number:]] == [True] + [False] * (
            3 - number
        )
        rest = rests[number]
        while len(rest) > MB:
            client.send(rest[:MB])
            rest = rest[MB:]
        assert client.raw(rest) == OK
        node.go_on()
    assert idle.transport.reading and not node.evicted


@pytest.mark.slow
def test_small_requests_do_not_wait(node: Node) -> None:
    _begin(node.client(), 13 * MB)
    _begin(node.client(), MB)
    assert node.client().run("SET", "a", b"x" * MB) == OK
    other = node.client()
    assert len(_begin(other, MB // 8)) == 1 and other.transport.reading


def test_clients_that_hold_memory_without_using_it_give_way(node: Node) -> None:
    silent, small, busy, waits = (node.client() for _ in range(4))
    silent.raw(encode("MULTI") + encode("SET", "a", b"x" * 8 * MB))
    small.raw(encode("MULTI") + encode("SET", "a", b"x" * MB))
    more = _begin(busy, 6 * MB, left=MB)
    rest = _begin(waits, 3 * MB)
    assert not waits.transport.reading
    busy.send(more[:1])
    node.wait()
    aborted = [client.transport.aborted for client in (silent, small, busy, waits)]
    assert aborted == [True, False, False, False] and node.evicted == 1
    assert waits.transport.reading and waits.raw(rest) == OK


@pytest.mark.slow
def test_a_client_that_has_sent_during_a_long_script_is_not_idle(node: Node) -> None:
    sender, waits = node.client(), node.client()
    rest = _begin(sender, 14 * MB, left=MB)
    _begin(waits, MB)
    assert not waits.transport.reading
    # After the script, uvloop runs the timers and what they want at once, before it reads any socket.
    node.go_on(5)
    node.go_on()
    assert not node.evicted
    sender.send(rest[: MB // 2])
    node.wait()
    assert sender.raw(rest[MB // 2 :]) == OK and not node.evicted


def test_a_client_is_not_idle_before_the_node_has_read_from_it_again(node: Node) -> None:
    """asyncio's own loop can run two timers without serving a socket in between."""
    first, second, third = (node.client() for _ in range(3))
    stays = node.client()
    stays.run("CLIENT", "NO-EVICT", "ON")
    _begin(stays, 12 * MB - 100_000)
    rests = [_begin(client, MB) for client in (first, second, third)]
    node.go_on(5)
    assert first.raw(rests[0]) == OK
    node.go_on()
    node.go_on(0.1)
    node.go_on()
    assert not second.transport.aborted and second.raw(rests[1]) == OK


def test_a_client_whose_input_has_waited_for_other_pipelines_is_not_idle(
    node: Node, monkeypatch: pytest.MonkeyPatch
) -> None:
    """asyncio's own loop can parse that input and run a timer without serving a socket in between."""
    sender, waits = node.client(), node.client()
    rest = _begin(sender, 14 * MB, left=MB)
    with monkeypatch.context() as patch:
        patch.setattr(node.gateway.intake, "must_wait", lambda go_on: True)
        sender.send(rest[:50_000])
    _begin(waits, MB)
    assert not (sender.transport.reading or waits.transport.reading)
    node.go_on(5)
    sender.connection.go_on()
    node.go_on(0.1)
    assert not node.evicted and sender.raw(rest[50_000:]) == OK


def test_unread_replies_beyond_the_limit_cost_the_largest_client_its_connection(node: Node) -> None:
    node.client().run("SET", "big", b"x" * 4 * MB)
    small, large, last = (node.client() for _ in range(3))
    for client, count in ((small, 1), (large, 2), (last, 1)):
        client.transport.jammed = True
        client.send(encode("GET", "big") * count)
        assert node.evicted == (client is last)
    assert large.transport.aborted and node.gateway.room.total < 16 * MB
    small.transport.unjam()
    assert small.taken().count(b"$4194304") == 1


def test_a_client_that_reads_its_replies_slowly_is_not_idle(node: Node) -> None:
    node.client().run("SET", "big", b"x" * 9 * MB)
    slow, sender, waits = (node.client() for _ in range(3))
    slow.transport.jammed = True
    slow.send(encode("GET", "big"))
    more = _begin(sender, 5 * MB, left=MB)
    _begin(waits, 3 * MB)
    assert not waits.transport.reading
    slow.transport.buffer -= 1000
    sender.send(more[: MB // 2])
    node.wait()
    assert not node.evicted and not waits.transport.reading
    node.wait()
    assert node.evicted == 1 and slow.transport.aborted


def test_a_client_that_reads_only_from_the_kernels_buffer_is_not_idle(
    node: Node, monkeypatch: pytest.MonkeyPatch
) -> None:
    in_kernel = 4 * MB
    monkeypatch.setattr(outlet, "unsent_bytes", lambda descriptor: in_kernel)
    node.client().run("SET", "big", b"x" * 9 * MB)
    slow, sender, waits = (node.client() for _ in range(3))
    slow.transport.jammed = True
    slow.send(encode("GET", "big"))
    more = _begin(sender, 5 * MB, left=MB)
    _begin(waits, 3 * MB)
    in_kernel -= MB // 2
    sender.send(more[: MB // 2])
    node.wait()
    assert not node.evicted and not waits.transport.reading
    node.wait()
    assert slow.transport.aborted


@pytest.mark.slow
def test_room_that_a_slow_reader_makes_lets_others_go_on(node: Node) -> None:
    node.client().run("SET", "big", b"x" * 11 * MB)
    slow, sender, waits = (node.client() for _ in range(3))
    slow.transport.jammed = True
    slow.send(encode("GET", "big"))
    _begin(sender, 3 * MB)
    rest = _begin(waits, MB)
    assert not waits.transport.reading
    slow.transport.buffer = (
        100_000  # This is still above the low-water mark, so the transport says nothing.
    )
    node.wait()
    assert waits.transport.reading and waits.raw(rest) == OK


@pytest.mark.slow
def test_a_client_that_waits_for_the_node_is_not_idle(node: Node) -> None:
    node.client().run("SET", "{a}big", b"x" * 12 * MB)
    patient, sender, waits = (node.client() for _ in range(3))
    patient.send(encode("SET", "{a}slow", 1))
    queue, node.host.commands.queue = node.host.commands.queue, []
    patient.send(encode("GET", "{a}big"))
    _begin(sender, MB)
    _begin(waits, MB)
    assert not waits.transport.reading
    node.wait()
    node.wait()
    assert not patient.transport.aborted
    node.host.commands.queue = queue
    node.host.turn()
    assert patient.taken().startswith(OK + b"$12582912")


def test_a_client_in_a_multi_may_send_exec(node: Node) -> None:
    _begin(node.client(), 12 * MB)
    _begin(node.client(), MB)
    client = node.client()
    client.run("MULTI")
    for _ in range(3):
        client.run("SET", "a", b"x" * 200_000)
    assert client.run("EXEC") == b"*3\r\n" + 3 * OK


def test_a_client_may_ask_to_stay(node: Node) -> None:
    node.client().run("SET", "big", b"x" * 6 * MB)
    stays, other = node.client(), node.client()
    stays.run("CLIENT", "NO-EVICT", "ON")
    for client, count in ((stays, 2), (other, 1)):
        client.transport.jammed = True
        client.send(encode("GET", "big") * count)
    assert other.transport.aborted and not stays.transport.aborted


@pytest.mark.slow
def test_nobody_waits_for_ever_for_a_client_that_may_stay(node: Node) -> None:
    silent, waits = node.client(), node.client()
    silent.run("CLIENT", "NO-EVICT", "ON")
    more = _begin(silent, 12 * MB + 500_000, left=1000)
    rest = _begin(waits, 3 * MB)
    assert not waits.transport.reading
    node.wait()
    assert waits.transport.reading and waits.raw(rest) == OK
    assert silent.raw(more) == OK and not node.evicted


def test_clients_that_may_stay_get_their_turns_at_once_beyond_the_limit() -> None:
    node = Node(all_bytes_max=2 * MB)
    clients = [node.client() for _ in range(12)]
    for client in clients:
        client.run("CLIENT", "NO-EVICT", "ON")
    rests = [_begin(client, 2 * MB if client is clients[0] else MB) for client in clients]
    for client, rest in zip(clients, rests, strict=True):
        assert client.transport.reading and client.raw(rest) == OK
        node.go_on()


def test_a_client_that_sends_slowly_lets_others_go_first(node: Node) -> None:
    stays, slow, quick, last = (node.client() for _ in range(4))
    stays.run("CLIENT", "NO-EVICT", "ON")
    _begin(stays, 12 * MB - 100_000)
    more = _begin(slow, MB, left=1000)
    rests = [_begin(client, MB) for client in (quick, last)]
    assert not quick.transport.reading
    slow.send(more[:1])
    node.wait()
    assert quick.transport.reading
    # It may not send before the others now.
    slow.send(more[1:2])
    assert not slow.transport.reading
    for client, rest in zip((quick, last), rests, strict=True):
        assert client.raw(rest) == OK
        node.go_on()
    assert slow.raw(more[2:]) == OK


@pytest.mark.parametrize("is_busy", [True, False])
def test_a_client_that_waits_keeps_its_turn_unless_it_goes_on_with_small_commands(
    node: Node, is_busy: bool
) -> None:
    stays, first, waits = (node.client() for _ in range(3))
    stays.run("CLIENT", "NO-EVICT", "ON")
    _begin(stays, 12 * MB - 100_000)
    # The subscriptions keep it large after its request is complete.
    first.run("HELLO", 3)
    first.run("SUBSCRIBE", *(f"{number:01000}" for number in range(300)))
    first.send(_begin(first, MB))
    _begin(waits, MB)
    assert not waits.transport.reading
    if is_busy:
        node.host.turn()
        first.send(encode("INCR", "count"))
    node.wait()
    assert waits.transport.reading == is_busy and not node.evicted


def test_a_client_keeps_its_turn_while_the_replies_before_its_large_command_trickle_in(
    node: Node,
) -> None:
    stays, first, waits = (node.client() for _ in range(3))
    stays.run("CLIENT", "NO-EVICT", "ON")
    _begin(stays, 12 * MB - 100_000)
    # The gateway keeps the message until the earlier commands have their replies.
    request = encode("INCR", "count") * 2 + encode("PUBLISH", "news", b"x" * MB)
    first.send(request[:-1])
    first.send(request[-1:])
    _begin(waits, MB)
    slow = node.host.commands.queue.pop()
    node.host.turn()
    assert first.taken() == b":1\r\n"
    node.wait()
    assert not waits.transport.reading
    node.host.commands.queue.append(slow)
    node.host.turn()
    node.go_on()
    assert first.taken() == b":2\r\n:0\r\n" and waits.transport.reading


@pytest.mark.slow
def test_a_client_that_only_reads_its_replies_loses_its_turn(node: Node) -> None:
    node.client().run("SET", "big", b"x" * 14 * MB)
    reader, waits = node.client(), node.client()
    reader.transport.jammed = True
    reader.send(encode("GET", "big"))
    reader.send(encode("PING")[:-1])
    rest = _begin(waits, MB)
    assert not waits.transport.reading
    reader.transport.buffer -= MB // 2
    node.wait()
    assert waits.transport.reading and waits.raw(rest) == OK
    reader.transport.unjam()
    assert reader.raw(b"\n").endswith(b"+PONG\r\n") and not node.evicted


def test_a_client_that_has_become_small_while_it_waited_takes_no_turn(node: Node) -> None:
    node.client().run("SET", "big", b"x" * 150_000)
    first, reader, last = (node.client() for _ in range(3))
    _begin(node.client(), 12 * MB - 100_000)
    rest = _begin(first, MB)
    reader.transport.jammed = True
    reader.send(encode("GET", "big") * 2 + encode("PING")[:-1])
    reader.transport.unjam()
    _begin(last, MB)
    assert not (reader.transport.reading or last.transport.reading)
    assert first.raw(rest) == OK
    node.go_on()
    assert reader.transport.reading and reader.raw(b"\n").endswith(b"+PONG\r\n")
    node.go_on()
    assert last.transport.reading


def test_a_client_that_loses_its_turn_while_its_message_waits_gets_another_one(node: Node) -> None:
    stays, first, second, third = (node.client() for _ in range(4))
    stays.run("CLIENT", "NO-EVICT", "ON")
    _begin(stays, 12 * MB)
    request = encode("INCR", "count") + encode("PUBLISH", "news", b"x" * 300_000)
    first.send(request[:-1])
    first.send(request[-1:])
    queue, node.host.commands.queue = node.host.commands.queue, []
    rest = _begin(second, MB)
    first.send(encode("PING"))
    node.wait()
    more = _begin(first, MB)
    _begin(third, MB)
    assert not first.transport.reading and second.raw(rest) == OK
    node.go_on()
    assert first.transport.reading and not third.transport.reading
    node.host.commands.queue = queue
    assert first.raw(more) == b":1\r\n:0\r\n+PONG\r\n" + OK and not node.evicted


def test_nobody_overtakes_those_who_wait(node: Node) -> None:
    _begin(node.client(), 12 * MB - 100_000)
    first, second, newcomer = (node.client() for _ in range(3))
    rest = _begin(first, MB)
    _begin(second, MB)
    assert first.raw(rest) == OK
    _begin(newcomer, MB)
    node.go_on()
    assert second.transport.reading and not newcomer.transport.reading


def test_the_limit_can_be_changed(node: Node, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(room, "memory_bytes", lambda: 100 * MB)
    client = node.client()
    name = "maxmemory-clients"
    for given, shown, limit in (("5%", "5%", 5 * MB), ("3mb", str(3 * MB), 3 * MB), ("0", "0", 0)):
        assert client.run("CONFIG", "SET", name, given) == OK
        assert client.run("CONFIG", "GET", name).endswith(f"\r\n{shown}\r\n".encode())
        assert node.gateway.room.limit == limit
    for wrong in ("101%", "-1%", "x%", "-1", "%"):
        assert b"memory or percent value" in client.run("CONFIG", "SET", name, wrong)
    _begin(node.client(), 9 * MB)
    assert not node.evicted
    client.run("CONFIG", "SET", name, "8mb")
    assert node.evicted == 1


def test_nobody_is_disconnected_if_the_limit_is_removed_just_before_a_look(node: Node) -> None:
    quiet, sender, waits = (node.client() for _ in range(3))
    quiet.run("SUBSCRIBE", *range(100))
    _begin(sender, 13 * MB)
    _begin(waits, MB)
    node.go_on(5)
    assert node.client().run("CONFIG", "SET", "maxmemory-clients", 0) == OK
    node.go_on()
    node.go_on(0.1)
    node.go_on()
    assert not node.evicted and waits.transport.reading


def test_everything_that_a_client_holds_counts() -> None:
    node = Node(unread_bytes_max=200_000)
    value = b"x" * 100_000
    node.client().run("SET", "a", value)
    sends, queues, reads_nothing, watches = clients = [node.client() for _ in range(4)]
    sends.send(encode("SET", "a", value)[:-1])
    queues.send(encode("MULTI") + encode("SET", "a", value))
    reads_nothing.transport.jammed = True
    reads_nothing.send(encode("GET", "a") * 4 + encode("SET", "a", value))
    watches.run("WATCH", *(f"key{number}" for number in range(1000)))
    held = [client.connection.measure() for client in clients]
    assert min(held) > 100_000 and held[2] > 300_000
    assert node.gateway.room.total == sum(held)
    for client in clients:
        client.lost()
    assert not node.gateway.room.total


def test_the_default_fits_the_machine() -> None:
    assert 0 < room.default_limit() <= room.memory_bytes() // 4


@pytest.mark.parametrize(
    ("own", "limited"),
    [
        ("0::/shop.slice/quoit\n", "shop.slice/memory.max"),
        ("4:cpu,memory:/docker/ab\n0::/\n", "memory/memory.limit_in_bytes"),
        ("4:memory:/shop/quoit\n3:cpu:/\n", "memory/shop/memory.limit_in_bytes"),
    ],
)
def test_the_limit_of_a_container_counts(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, own: str, limited: str
) -> None:
    (tmp_path / "own").write_text(own)
    (tmp_path / limited).parent.mkdir(parents=True, exist_ok=True)
    (tmp_path / limited).write_text(f"{32 * MB}\n")
    monkeypatch.setattr(room, "OWN_GROUPS", tmp_path / "own")
    monkeypatch.setattr(room, "GROUPS", tmp_path)
    assert room.memory_bytes() == 32 * MB
    assert room.default_limit() == 8 * MB


def test_subscriptions_count_until_they_end(node: Node) -> None:
    client = node.client()
    for number in range(100):
        client.run("SUBSCRIBE", f"{number:01000}")
    assert node.gateway.room.total > 100_000
    client.run("UNSUBSCRIBE", *(f"{number:01000}" for number in range(99)))
    assert node.gateway.room.total == 0


@pytest.mark.parametrize("command", ["SUBSCRIBE", "PSUBSCRIBE", "CLIENT TRACKING ON BCAST PREFIX"])
def test_a_client_that_asks_to_hear_of_too_many_names_is_disconnected(command: str) -> None:
    node = Node(all_bytes_max=64 * 1024)
    client, other = node.client(), node.client()
    other.run("SUBSCRIBE", "news")
    for number in range(300):
        if not client.transport.aborted:
            client.run(*command.split(), f"{number:0250}")
    assert client.transport.aborted and not other.transport.aborted
    assert node.evicted == 1 and not node.host.failures
    client.lost()
    assert node.gateway.room.total == 0


def test_input_counts_while_it_waits_for_the_next_pass(
    node: Node, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(node.gateway.intake, "must_wait", lambda reader: True)
    client = node.client()
    pipeline = encode("ECHO", b"x" * 1000) * 100
    client.send(pipeline)
    assert node.gateway.room.total == len(pipeline) and client.connection.waits
    client.connection.go_on()
    assert node.gateway.room.total == 0 and client.transport.reading


def test_commands_that_a_transaction_refuses_take_no_room() -> None:
    node = Node(all_bytes_max=48 * MB)
    loader, listener, writer = (node.client() for _ in range(3))
    listener.run("SUBSCRIBE", *range(100))
    loader.run("MULTI")
    command = encode("SET", "a", b"x" * MB)
    replies = [loader.raw(command) for _ in range(40)]
    assert replies.count(b"+QUEUED\r\n") == 31 and b"too big" in replies[-1]
    # If room seemed scarce, the second large request would wait, and idle clients would have to go.
    rest = _begin(loader, MB)
    _begin(writer, MB)
    loader.raw(rest)
    node.wait()
    assert not listener.transport.aborted
    for _ in range(20):
        assert b"too big" in loader.raw(command)
    assert b"too big" in loader.run("SET", "a", 1)
    assert loader.run("EXEC").startswith(b"-EXECABORT") and not node.evicted
