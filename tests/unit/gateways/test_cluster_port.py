"""The port for clients of Redis Cluster: they ask every master, and must get each key once."""

from collections import Counter
from typing import Any

import msgspec
import pytest

from quoit.cluster.status import NodeStatus, ShardStatus
from quoit.data.users import User, changed
from quoit.gateways.resp.cluster_port import Shares
from quoit.gateways.resp.gateway import RespGateway, RespSettings, Teller
from quoit.gateways.resp.slot_map import SlotMap
from tests.known_limits import beyond
from tests.unit.gateways.harness import FakeTransport, Place, encode
from tests.unit.gateways.test_cluster_map import SHARD, decoded
from tests.unit.node.harness import Cluster
from tests.unit.node.splits.test_splitting import split

KEYS = [f"k{number}" for number in range(60)]
PORTS = {1: 7402, 2: 7412, 3: 7422}


class Gateway(RespGateway):
    """Without the cache of the status, whose age is measured in real time."""

    def status(self, teller: Teller) -> NodeStatus:
        return teller.status()


class Host:
    """One node of the cluster, for its gateway."""

    def __init__(self, cluster: Any, number: int) -> None:
        self.member = cluster.members[number]
        self.commands = self.member.commands

    def kick(self) -> None:
        """The test runs the turns."""

    def crash(self, error: Exception) -> None:
        raise error


class ClusterClient:
    """Has one connection to each node."""

    def __init__(self, cluster: Any) -> None:
        self.cluster = cluster
        self.connections = {}
        self.transports = {}
        for number, member in cluster.members.items():
            member.peers.cluster_ports = dict(PORTS)
            host: Any = Host(cluster, number)
            self.connections[number] = Gateway(RespSettings()).connect_cluster_client(host)
            self.transports[number] = FakeTransport()
            self.connections[number].connection_made(self.transports[number])

    def send(self, node: int, *words: str | bytes | int) -> None:
        self.connections[node].data_received(encode(*words))

    def replies(self, node: int) -> bytes:
        """What the node has answered since the last call."""
        self.cluster.run()
        self.connections[node].flush()
        writes = self.transports[node].writes
        data = b"".join(writes)
        writes.clear()
        return data

    def ask(self, node: int, *words: str | int) -> Any:
        self.send(node, *words)
        return decoded(self.replies(node))

    def ask_all(self, *words: str | int) -> list[Any]:
        return [self.ask(node, *words) for node in self.connections]

    def scan(self, node: int, cursor: str = "0") -> list[str]:
        """All keys from this cursor on."""
        found: list[str] = []
        for _ in range(100):
            cursor, page = self.ask(node, "SCAN", cursor, "COUNT", 7)
            found += page
            if cursor == "0":
                return found
        raise AssertionError("the SCAN does not end")

    def fill(self) -> None:
        """Store the keys, each with its leader's help."""
        for key in KEYS:
            for node in self.connections:
                self.send(node, "SET", key, "v")
                if self.replies(node) == b"+OK\r\n":
                    break


def check_all_once(client: ClusterClient) -> None:
    assert sum(client.ask_all("DBSIZE")) == len(KEYS)
    assert Counter(key for keys in client.ask_all("KEYS", "*") for key in keys) == Counter(KEYS)
    scanned = [key for node in client.connections for key in client.scan(node)]
    assert Counter(scanned) == Counter(KEYS)
    counted = [client.ask(node, "INFO", "keyspace") for node in client.connections]
    sizes = [int(text.split("keys=")[1].split(",")[0]) for text in counted if "keys=" in text]
    assert sum(sizes) == len(KEYS)


def test_every_node_has_all_keys_while_there_is_one_shard() -> None:
    client = ClusterClient(Cluster())
    client.fill()
    assert client.ask_all("DBSIZE") == [len(KEYS)] * 3
    assert [sorted(keys) for keys in client.ask_all("KEYS", "*")] == [sorted(KEYS)] * 3
    assert [sorted(client.scan(node)) for node in client.connections] == [sorted(KEYS)] * 3


@pytest.mark.slow
@pytest.mark.parametrize("shards", [2, 3])
def test_the_masters_together_have_each_key_once_whoever_leads(shards: int) -> None:
    cluster = Cluster(shards=shards)
    client = ClusterClient(cluster)
    client.fill()
    check_all_once(client)
    cluster.move_leader()
    check_all_once(client)
    split(cluster, at=2_000, child=shards)
    check_all_once(client)
    assert cluster.idle()


def test_the_master_that_a_client_knows_for_a_tag_may_list_none_of_its_keys() -> None:
    """A documented limit. Otherwise clients that ask all masters would get these keys twice."""
    cluster = Cluster(shards=2)
    client = ClusterClient(cluster)
    node = cluster.leader(0)
    client.ask(node, "SET", "{b}1", "v")
    assert client.ask(node, "KEYS", "{b}*") == ["{b}1"]
    cluster.move_leader()
    assert client.ask(node, "KEYS", "{b}*") == []
    assert client.ask(node, "SCAN", 0, "MATCH", "{b}*") == ["0", []]
    assert sorted(client.ask_all("KEYS", "{b}*")) == [[], [], ["{b}1"]]


def test_scans_that_began_together_return_each_key_once_although_a_leader_changes() -> None:
    cluster = Cluster(shards=3)
    client = ClusterClient(cluster)
    client.fill()
    pages = {node: client.ask(node, "SCAN", 0, "COUNT", 5) for node in client.connections}
    for shard in range(3):
        cluster.move_leader(shard)
    found = [key for _, page in pages.values() for key in page]
    for node, (cursor, _) in pages.items():
        if cursor != "0":
            found += client.scan(node, cursor)
    assert Counter(found) == Counter(KEYS)


@pytest.mark.slow
def test_scans_of_one_master_after_the_other_miss_a_shard_whose_leader_changes() -> None:
    """docs/how-to/connect-redis-clients.md states this limit."""
    cluster = Cluster(shards=3)
    client = ClusterClient(cluster)
    client.fill()
    last = cluster.leader(0)
    found = [key for node in cluster.followers(0) for key in client.scan(node)]
    cluster.move_leader(0)
    found += client.scan(last)
    router = cluster.nodes[last].commands.router
    assert set(found) == {key for key in KEYS if router.shard(0, key.encode()) != 0}


@pytest.mark.slow
def test_a_scan_misses_no_key_if_its_node_starts_again_and_leads_others() -> None:
    cluster = Cluster(shards=3)
    client = ClusterClient(cluster)
    client.fill()
    pages = {node: client.ask(node, "SCAN", 0, "COUNT", 5) for node in client.connections}
    cluster.move_leader()
    again = ClusterClient(cluster)  # The ports have forgotten everything.
    for node in again.connections:
        again.scan(node)
    found = [key for _, page in pages.values() for key in page]
    for node, (cursor, _) in pages.items():
        if cursor != "0":
            found += again.scan(node, cursor)
    assert set(found) == set(KEYS)


@pytest.mark.parametrize(
    ("is_connected", "has_heard"),
    [
        (True, True),
        beyond("the map omits the peers that a node has not reached yet", False, False),
        beyond("the map names the ordinary ports of peers that have not spoken yet", True, False),
    ],
)
def test_a_node_that_has_started_again_names_the_cluster_port_of_each_master(
    is_connected: bool, has_heard: bool
) -> None:
    """Clients keep this map, so they miss keys or get them twice (docs/how-to/connect-redis-clients.md)."""
    cluster = Cluster(shards=3, cluster_port=7402)
    cluster.stop(3)
    cluster.start(3)
    if not is_connected:
        cluster.disconnect(1, 3)
        cluster.disconnect(2, 3)
    if has_heard:
        cluster.run()
    host: Any = Host(cluster, 3)
    connection, transport = Gateway(RespSettings()).connect_cluster_client(host), FakeTransport()
    connection.connection_made(transport)
    connection.data_received(encode("CLUSTER", "SLOTS"))
    masters = [row[2] for row in decoded(b"".join(transport.writes))]
    ports = {name: port for _, port, name, _ in masters}
    assert list(ports.values()) == [7402] * 3


def missed_after_restart(
    monkeypatch: pytest.MonkeyPatch, before: list[int], after: list[int]
) -> set[str]:
    """The keys that a SCAN misses if its node leads other shards after a restart, and another SCAN gives
    them the number of the old share."""
    monkeypatch.setattr("quoit.gateways.resp.cluster_port.crc32", lambda _: 0)
    cluster = Cluster(shards=3)
    client = ClusterClient(cluster)
    client.fill()
    monkeypatch.setattr("quoit.gateways.resp.cluster_port.led_here", lambda *_: before)
    led = set(client.scan(1))
    cursor, page = client.ask(1, "SCAN", 0, "COUNT", 5)
    assert cursor != "0"
    monkeypatch.setattr("quoit.gateways.resp.cluster_port.led_here", lambda *_: after)
    again = ClusterClient(cluster)  # The ports have forgotten everything.
    again.scan(1)
    return led - {*page, *again.scan(1, cursor)}


@pytest.mark.slow
def test_an_old_cursor_is_not_taken_for_one_of_a_share_without_its_slot(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    assert not missed_after_restart(monkeypatch, [0], [1])
    assert not missed_after_restart(monkeypatch, [1], [0])


@pytest.mark.slow
def test_a_scan_misses_keys_if_another_share_has_its_number_and_slot_after_a_restart(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """docs/how-to/connect-redis-clients.md states this limit."""
    assert missed_after_restart(monkeypatch, [0, 2], [0])


@pytest.mark.slow
def test_nothing_is_counted_while_a_shard_has_no_leader() -> None:
    """The others would answer without its keys, and the sum would be too small."""
    cluster = Cluster()
    split(cluster, at=2_000, child=1)
    client = ClusterClient(cluster)
    client.fill()
    old = cluster.leader()
    one, other = cluster.followers()
    cluster.stop(old)
    cluster.held = {one, other}
    cluster.pass_ms(900)
    for node in (one, other):
        client.send(node, "DBSIZE")
        client.send(node, "SCAN", 0, "COUNT", 1000)
        assert client.replies(node) == b""
    cluster.held = set()
    cluster.pass_ms(2_000)
    replies = [client.replies(node) for node in (one, other)]
    assert sorted(reply.split(b"\r\n")[0] for reply in replies) == [b":0", b":60"]
    assert sorted(reply.count(b"$") for reply in replies) == [1, 61]


@pytest.mark.slow
@pytest.mark.parametrize("command", ["DBSIZE", "SCAN 0", "KEYS *"])
def test_commands_on_all_keys_that_wait_for_a_leader_do_not_starve_their_pipeline(
    command: str,
) -> None:
    """Programs share a connection. Its writes must not run long after they have given up."""
    cluster = Cluster(shards=2)
    client = ClusterClient(cluster)
    node = cluster.follower(0)
    for other in set(cluster.nodes) - {node}:
        cluster.disconnect(node, other)
    cluster.pass_s(1)
    for _ in range(3):
        client.send(node, *command.split())
        client.send(node, "SET", "b", "1")
        cluster.pass_s(4)
        assert [reply[:12] for reply in client.replies(node).splitlines()] == [b"-CLUSTERDOWN"] * 2
    assert cluster.idle()


@pytest.mark.parametrize("later", [("SET", "b", "1"), ("SELECT", "1")], ids=["SET", "SELECT"])
def test_later_commands_do_not_change_a_scan_that_waits_for_a_leader(later: tuple[str]) -> None:
    cluster = Cluster(shards=2)
    client = ClusterClient(cluster)
    node = cluster.leader(0)
    client.ask(node, "SET", "{b}old", "1")
    commands = cluster.nodes[node].commands
    commands.leader_of = lambda shard: 0 if shard == 1 else commands.leaders.of(shard)
    client.send(node, "SCAN", 0)
    client.send(node, *later)
    cluster.pass_ms(50)
    commands.leader_of = commands.leaders.of
    cluster.pass_ms(50)
    assert client.replies(node) == b"*2\r\n$1\r\n0\r\n*1\r\n$6\r\n{b}old\r\n+OK\r\n"
    assert client.ask(node, "DBSIZE") == (2 if later[0] == "SET" else 0)
    assert cluster.idle()


def test_a_scan_that_waits_for_a_leader_keeps_the_user_who_has_sent_it() -> None:
    cluster = Cluster(shards=2)
    client = ClusterClient(cluster)
    node = cluster.leader(0)
    client.ask(node, "SET", "{b}old", "1")
    logins = client.connections[node].gateway.access.logins
    logins.replace({"shop": changed(User(), ["on", "nopass", "+@all", "~shop:*"])})
    commands = cluster.nodes[node].commands
    commands.leader_of = lambda shard: 0 if shard == 1 else commands.leaders.of(shard)
    client.send(node, "SCAN", 0)
    client.send(node, "AUTH", "shop", "any")
    commands.leader_of = commands.leaders.of
    cluster.pass_ms(50)
    assert client.replies(node) == b"*2\r\n$1\r\n0\r\n*1\r\n$6\r\n{b}old\r\n+OK\r\n"
    assert client.ask(node, "SCAN", 0)[1] == []


def test_a_scan_that_ends_at_a_tick_begins_no_turn_in_it(monkeypatch: pytest.MonkeyPatch) -> None:
    cluster = Cluster(shards=2)
    client = ClusterClient(cluster)
    node = cluster.leader(0)
    commands = cluster.nodes[node].commands
    commands.leader_of = lambda shard: 0
    client.send(node, "SCAN", 0)
    client.send(node, "SET", "b", "1")
    cluster.run()
    commands.leader_of = lambda shard: cluster.follower(0)
    monkeypatch.setattr(Host, "kick", lambda _: pytest.fail("a driver would run a turn at once"))
    commands.tick(cluster.clock.now_us())
    monkeypatch.undo()
    commands.leader_of = commands.leaders.of
    assert client.replies(node) == b"*2\r\n$1\r\n0\r\n*0\r\n+OK\r\n"


def test_commands_for_another_leader_are_redirected_to_its_port() -> None:
    cluster = Cluster()
    client = ClusterClient(cluster)
    leader = cluster.leader()
    one, _ = cluster.followers()
    client.send(one, "SET", "a", "1")
    assert client.replies(one) == b"-MOVED 15495 127.0.0.1:%d\r\n" % PORTS[leader]
    client.send(leader, "SET", "a", "1")
    assert client.replies(leader) == b"+OK\r\n"
    client.send(one, "WATCH", "a")
    assert client.replies(one) == b"+OK\r\n"
    client.send(one, "GET", "a")
    assert client.replies(one) == b"$1\r\n1\r\n"
    client.send(one, "UNWATCH")
    assert client.replies(one) == b"+OK\r\n"
    client.send(one, "GET", "a")
    assert client.replies(one).startswith(b"-MOVED")
    # A node without that port, perhaps of an older release, gets the command as usual.
    for member in cluster.members.values():
        member.peers.cluster_ports.pop(leader)
    client.send(one, "GET", "a")
    assert client.replies(one) == b"$1\r\n1\r\n"


def test_a_client_can_delete_a_library_at_every_master() -> None:
    cluster = Cluster(shards=3)
    client = ClusterClient(cluster)
    code = "#!lua name=l\nredis.register_function('f', function() return 1 end)"
    for words in (("FUNCTION", "LOAD", code), ("FUNCTION", "DELETE", "l")):
        for node in client.connections:
            client.send(node, *words)
            assert not client.replies(node).startswith(b"-")


@pytest.mark.parametrize("policy", ["APPEND", "REPLACE", "FLUSH"])
def test_only_the_first_master_can_append_a_dump_of_libraries(policy: str) -> None:
    """This limit is in docs/how-to/connect-redis-clients.md."""
    client = ClusterClient(Cluster(shards=3))
    code = "#!lua name=l\nredis.register_function('f', function() return 1 end)"
    client.ask(1, "FUNCTION", "LOAD", code)
    client.send(1, "FUNCTION", "DUMP")
    dump = client.replies(1).partition(b"\r\n")[2][:-2]
    client.send(1, "FUNCTION", "FLUSH")
    assert client.replies(1) == b"+OK\r\n"
    for node in client.connections:
        client.send(node, "FUNCTION", "RESTORE", dump, policy)
        is_refused = policy == "APPEND" and node != 1
        assert client.replies(node) == (
            b"-ERR Library l already exists\r\n" if is_refused else b"+OK\r\n"
        )
    assert client.ask_all("FCALL", "f", 0) == [1, 1, 1]


def test_only_this_port_says_that_it_belongs_to_a_cluster() -> None:
    """Some clients check this before they use the map."""
    client = ClusterClient(Cluster())
    assert "redis_mode:cluster\r\n" in client.ask(1, "INFO", "server")
    assert "cluster_enabled:1\r\n" in client.ask(1, "INFO", "cluster")
    client.send(1, "HELLO", 3)
    assert b"$4\r\nmode\r\n$7\r\ncluster\r\n" in client.replies(1)
    ordinary = Place().client()
    assert b"redis_mode:standalone\r\n" in ordinary.run("INFO")
    assert b"cluster_enabled:0\r\n" in ordinary.run("INFO", "cluster")


def test_a_flush_at_one_master_deletes_everything() -> None:
    cluster = Cluster(shards=3)
    client = ClusterClient(cluster)
    client.fill()
    client.send(1, "FLUSHALL")
    assert client.replies(1) == b"+OK\r\n"
    assert client.ask_all("DBSIZE") == [0, 0, 0]


def test_every_node_that_is_online_is_a_master() -> None:
    status = Place().host.commands.status()  # Node 3 is not connected.
    peers = [msgspec.structs.replace(one, cluster_port=PORTS[one.id]) for one in status.peers]
    found = SlotMap(msgspec.structs.replace(status, peers=peers, shards=halves(2)))
    assert found.ranges == [(0, 16382, 2), (16383, 16383, 1)]
    assert [found.node_at(slot) for slot in (0, 16382, 16383)] == [2, 2, 1]


def halves(leader: int) -> list[ShardStatus]:
    """Two shards with the same leader."""
    return [
        msgspec.structs.replace(SHARD, leader=leader, slot_high=99),
        msgspec.structs.replace(SHARD, id=1, leader=leader, slot_low=100),
    ]


def shown(shards: list[ShardStatus], *commands: str) -> list[Any]:
    """What CLUSTER answers if all nodes but one have the port."""
    place = Place()
    status = place.host.commands.status()
    for peer in status.peers[:2]:
        peer.cluster_port = PORTS[peer.id]
    status.shards = shards
    place.host.commands.status = lambda: status  # type: ignore[method-assign]
    client = place.client()
    return [decoded(client.run("CLUSTER", command)) for command in commands]


@pytest.mark.parametrize("port", [0, 7402])
def test_the_map_names_each_slot_once_while_the_node_knows_only_some_splits(port: int) -> None:
    """A node that has restarted knows its own shards first. redis-py raises if a slot has two masters."""
    member = Cluster().members[1]
    member.shards.router.learn(5, 100, 199, 2)
    place = Place()
    status = place.host.commands.status()
    status.peers[0].cluster_port = port
    status.shards = [
        msgspec.structs.replace(one, leader=leader)
        for leader, one in enumerate(member.status().shards, 1)
    ]
    place.host.commands.status = lambda: status  # type: ignore[method-assign]
    client = place.client()
    slots, shards, nodes, info = (
        decoded(client.run("CLUSTER", name)) for name in ("SLOTS", "SHARDS", "NODES", "INFO")
    )
    assert [row[:2] for row in slots] == [row[1] for row in shards] == [[0, 99], [100, 16383]]
    assert [line.split()[-1] for line in nodes.splitlines()[:2]] == ["0-99", "100-16383"]
    assert "cluster_slots_fail:0\r\n" in info


def test_the_map_names_the_ports_for_cluster_clients() -> None:
    slots, shards, nodes = shown(halves(2), "SLOTS", "SHARDS", "NODES")
    assert [(row[:2], [node[1] for node in row[2:]]) for row in slots] == [
        ([0, 16382], [7412]),
        ([16383, 16383], [7402]),
    ]
    assert [(row[1], row[3][0][3]) for row in shards] == [
        ([16383, 16383], 7402),
        ([0, 16382], 7412),
    ]
    assert [line.split()[1].split("@")[0] for line in nodes.splitlines()] == [
        "127.0.0.1:7402", "127.0.0.1:7412", "127.0.0.1:7003",
    ]  # fmt: skip
    # While some nodes have no such port, clients must know those as well, or could lose the way.
    status = Place().host.commands.status()
    status.peers[0].cluster_port = 7402
    found = SlotMap(msgspec.structs.replace(status, shards=halves(1)))
    assert [peer.id for peer in found.replicas] == [2]
    # A leader without the port is named with its ordinary one.
    (slots,) = shown(halves(3), "SLOTS")
    assert slots[0][2][1] == 7003


def test_a_single_shard_has_a_single_master() -> None:
    (slots,) = shown([msgspec.structs.replace(SHARD, leader=2)], "SLOTS")
    ((low, high, master, *replicas),) = slots
    assert (low, high, master[1]) == (0, 16383, 7412)
    assert 7402 in [node[1] for node in replicas]


def test_a_scan_whose_share_is_forgotten_gets_another_number() -> None:
    shares = Shares()
    numbers = [shares.number(((0, high),)) for high in range(200)]
    assert min(numbers) == 1
    assert max(numbers) == 127
    assert shares.number(((0, 199),)) == numbers[-1]
    assert shares.get(numbers[-1]) == ((0, 199),)


def test_a_client_that_is_sent_elsewhere_keeps_the_order_of_its_commands() -> None:
    """It repeats the commands that got MOVED after the replies to the whole pipeline. If the node ran a later
    command for the same key, an older value would replace a newer one."""
    cluster = Cluster(shards=2)
    client = ClusterClient(cluster)
    router = cluster.nodes[1].commands.router
    node = cluster.leader(0)
    if node == cluster.leader(1):
        cluster.move_leader(1)
    own, foreign = (
        next(key for key in KEYS if router.shard(0, key.encode()) == one) for one in (0, 1)
    )
    pipeline = [("SET", foreign, "1"), ("SET", own, "1"), ("SET", foreign, "2"), ("GET", foreign)]
    client.connections[node].data_received(b"".join(encode(*words) for words in pipeline))
    replies = client.replies(node).splitlines()
    assert [reply[:6] for reply in replies] == [b"-MOVED", b"+OK", b"-MOVED", b"-MOVED"]


def test_a_script_of_a_user_with_limited_rights_does_not_overtake_a_redirected_write() -> None:
    cluster = Cluster()
    client = ClusterClient(cluster)
    shop = changed(User(), ["on", "nopass", "+@all", "~shop:*"])
    for node, expected in ((cluster.follower(), b"-MOVED"), (cluster.leader(), b"+OK")):
        client.connections[node].gateway.access.logins.replace({"shop": shop})
        client.send(node, "AUTH", "shop", "any")
        client.send(node, "SET", "shop:a", "old")
        client.send(node, "EVAL", "return redis.call('SET', KEYS[1], 'new')", 1, "shop:a")
        replies = client.replies(node).splitlines()
        assert [reply[:6] for reply in replies] == [b"+OK", expected, expected]
    client.send(cluster.leader(), "EVAL", "return redis.call('GET', 'other')", 1, "shop:a")
    assert client.replies(cluster.leader()).startswith(b"-ERR ACL failure in script")


def test_a_replica_in_the_map_answers_reads_of_clients_that_ask_for_that() -> None:
    """Such a client spreads its reads over the replicas. With MOVED, it would read the map each time."""
    cluster = Cluster()
    client = ClusterClient(cluster)
    replica = cluster.follower()
    client.send(cluster.leader(), "SET", "a", "1")
    assert client.replies(cluster.leader()) == b"+OK\r\n"
    client.send(replica, "READONLY")
    client.send(replica, "GET", "a")
    assert client.replies(replica) == b"+OK\r\n$1\r\n1\r\n"
    client.send(replica, "SET", "a", "2")
    assert client.replies(replica).startswith(b"-MOVED")


def test_client_kill_works_on_this_port() -> None:
    client = ClusterClient(Cluster())
    assert client.ask(1, "CLIENT", "KILL", "SKIPME", "no") == 1
    assert client.transports[1].closed


_OWN_CURSORS = "only a plain SCAN on the cluster port understands that port's cursors"


@pytest.mark.parametrize(
    "way", ["plain", beyond(_OWN_CURSORS, "transaction"), beyond(_OWN_CURSORS, "script")]
)
def test_a_scan_goes_on_at_its_cursor(way: str) -> None:
    client = ClusterClient(Cluster(size=1))
    client.fill()
    cursor, first = client.ask(1, "SCAN", 0, "COUNT", 7)
    scan = ("SCAN", cursor, "COUNT", 1000)
    if way == "transaction":
        for words in (("MULTI",), scan):
            client.send(1, *words)
        assert client.replies(1) == b"+OK\r\n+QUEUED\r\n"
        ((_, rest),) = client.ask(1, "EXEC")
    elif way == "script":
        _, rest = client.ask(1, "EVAL", "return redis.call(unpack(ARGV))", 0, *scan)
    else:
        _, rest = client.ask(1, *scan)
    assert Counter(first + rest) == Counter(KEYS)
