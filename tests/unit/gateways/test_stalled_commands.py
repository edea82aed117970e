"""Commands that wait for their own client, perhaps for ever, must not use up the room of the others."""

import msgspec
import pytest

from tests.unit.gateways.harness import Client, encode
from tests.unit.gateways.test_gone_while_blocked import Host
from tests.unit.node.harness import Client as NodeClient
from tests.unit.node.harness import Cluster

KB = 1024
VALUE = b"x" * 300 * KB
"""As the largest request, this is nearly a third of what may wait on the node."""


def _host() -> Host:
    host = Host()
    host.commands.config = msgspec.structs.replace(host.commands.config, pending_bytes_max=960 * KB)
    return host


def _send(client: Client, requests: list[bytes]) -> None:
    """Take requests from the list and send them, for as long as the node reads."""
    while requests and client.transport.reading:
        client.send(requests.pop(0))


@pytest.mark.parametrize("together", [True, False])
def test_transactions_behind_blocking_commands_leave_room_for_the_push_that_ends_them(
    together: bool,
) -> None:
    host = _host()
    workers, other = [host.client() for _ in range(5)], host.client()
    begin = encode("BLPOP", "jobs", 0) + encode("MULTI") + encode("APPEND", "a", VALUE)
    for worker in workers:
        worker.raw(begin + encode("EXEC") if together else begin)
    if not together:
        for worker in workers:
            _send(worker, [encode("EXEC")])
    host.turn()
    assert other.run("SET", "b", 1) == b"+OK\r\n" and host.commands.room() > 1
    assert other.run("RPUSH", "jobs", *"12345") == b":5\r\n"
    assert other.run("STRLEN", "a") == b":%d\r\n" % (5 * len(VALUE))
    assert host.cluster.idle() and all(worker.transport.reading for worker in workers)


@pytest.mark.parametrize("reason", ["blocks", "does not read"])
def test_large_writes_of_a_stalled_client_leave_room_for_the_pipelines_of_others(
    reason: str,
) -> None:
    host = _host()
    host.gateway.settings.unread_bytes_max = 100 * KB
    stalled, other = host.client(), host.client()
    other.run("SET", "big", VALUE)
    if reason == "blocks":
        stalled.send(encode("BLPOP", "jobs", 0))
    else:
        # The writes wait for the WATCH, and then until the client has read the large reply.
        stalled.send(encode("GET", "big") + encode("WATCH", "n"))
    requests = [encode("APPEND", "a", VALUE)] * 4
    _send(stalled, requests)
    if reason == "does not read":
        stalled.transport.buffer = len(VALUE)
        stalled.connection.pause_writing()
    host.turn()
    assert other.run("EXISTS", "a") == b":0\r\n" and host.commands.room() > 1

    stalled.transport.unjam()
    other.run("RPUSH", "jobs", "job")
    for _ in range(4):
        _send(stalled, requests)
        host.turn()
    assert other.run("STRLEN", "a") == b":%d\r\n" % (4 * len(VALUE))


def test_commands_that_lack_a_leader_wait_for_it_together_beside_a_stalled_client() -> None:
    cluster = Cluster(pending_bytes_max=960 * KB)
    stalled, other = NodeClient(cluster, 1), NodeClient(cluster, 1)
    stalled.ask("BLPOP", "jobs", "0")
    stalled.send("SET", "a", "x" * 200 * KB)
    cluster.stop(2)
    cluster.stop(3)
    cluster.pass_s(7)
    other.send("SET", "b", "1")
    has_room_behind = cluster.nodes[1].commands.has_room_behind
    assert other.session.waiting and has_room_behind(other.session)
    assert not has_room_behind(stalled.session)


def test_a_pipeline_of_commands_for_all_shards_does_not_fill_the_node() -> None:
    host = Host(Cluster(size=1, shards=16, pending_commands_min=40, pending_commands_max=200))
    client = host.client()
    assert client.raw(encode("DBSIZE") * 30) == b":0\r\n" * 30
    assert host.cluster.idle() and client.transport.reading


def test_a_pipeline_of_info_does_not_fill_the_node() -> None:
    host = Host(Cluster(size=1, shards=64, pending_commands_max=1_200))
    client = host.client()
    client.run("SET", "a", 1)
    assert client.raw(encode("INFO", "keyspace") * 25).count(b"db0:keys=1,") == 25
    assert host.cluster.idle()


@pytest.mark.parametrize("command", ["WATCH", "SCAN", "RANDOMKEY"])
def test_a_command_that_asks_one_shard_after_the_other_waits_for_no_tick(command: str) -> None:
    cluster = Cluster(size=1, shards=16)
    client, node = NodeClient(cluster, 1), cluster.nodes[1]
    if command == "WATCH":
        ticket = client.send_watch(*"abcdefgh")
    else:
        ticket = client.send(command, *["0"] * (command == "SCAN"))
    client.send("GET", "a")
    # The driver runs another turn only if the node asks for one, or a client has got a reply.
    for _ in range(100):
        effects = node.end_turn()
        if effects.replies or not effects.more:
            break
    assert [number for _, number, _ in effects.replies] == [ticket]
    cluster.run()
    assert cluster.idle() and not node.end_turn().more


def test_each_turn_looks_at_blocked_clients_only_if_they_have_sent_further_commands() -> None:
    """limits.md states this cost, and how to avoid it."""
    host = Host()
    last, followed = host.client(), host.client()
    last.raw(encode("LLEN", "jobs") + encode("BLPOP", "jobs", 0))
    followed.raw(encode("BLPOP", "jobs", 0) + encode("LLEN", "jobs"))
    assert host.client().run("SET", "a", 1) == b"+OK\r\n"
    assert len(host.commands.blocking) == 2
    assert list(host.commands.parking.pipelines) == [followed.connection.session]
