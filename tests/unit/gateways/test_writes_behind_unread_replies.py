"""The node accepts writes behind an unanswered command before it can know that they will have to wait."""

import pytest

from tests.known_limits import beyond
from tests.unit.gateways.harness import encode
from tests.unit.gateways.test_gone_while_blocked import Host
from tests.unit.node.harness import Cluster

_KB = 1024
_LARGE = b"x" * 1100 * _KB
"""After such a reply, the leader sends the rest of the pipeline back."""
_VALUE = b"y" * 50 * _KB
_WRITES = 15
_GET = encode("GET", "large")
_SCRIPT = encode("EVAL", "return redis.call('GET', KEYS[1])", 1, "large")
_NO_ROOM = "the node expects no large reply to a write, and accepts any writes behind it"


@pytest.fixture(params=["follower", "leader"])
def host(request):
    cluster = Cluster(pending_bytes_max=960 * _KB)
    while (cluster.leader() == 1) != (request.param == "leader"):
        cluster.move_leader()
    host = Host(cluster)
    host.gateway.settings.unread_bytes_max = len(_LARGE) // 2
    host.client().run("SET", "large", _LARGE)
    return host


def _send(client, requests):
    """Take requests from the list and send them, for as long as the node reads."""
    while requests and client.transport.reading:
        client.send(requests.pop(0))


def _reader(host, read=_GET):
    """A client that has asked for large replies, and will not read them."""
    client = host.client()
    client.transport.jammed = True
    # Without the write, a leader would answer the reads at once.
    client.send(encode("SET", "first", 1) + read * 3)
    return client


def _run_until_stalled(host, clients):
    # As the driver does, send each reply before the next turn.
    for _ in range(30):
        host.cluster.step()
        for client in clients:
            client.connection.flush()
    if not all(client.connection.session.blocked for client in clients):
        pytest.fail("the node does not wait for the clients")
    host.cluster.pass_s(1)
    host.turn()


def _stall(host, early_writes, read=_GET):
    """Return a client that has left replies unread, and the writes that it has yet to send."""
    client, write = _reader(host, read), encode("APPEND", "a", _VALUE)
    requests = [write] * early_writes
    _send(client, requests)
    _run_until_stalled(host, [client])
    return client, requests + [write] * (_WRITES - early_writes)


@pytest.mark.slow
@pytest.mark.parametrize("read", [_GET, beyond(_NO_ROOM, _SCRIPT)], ids=["read", "script"])
def test_a_client_that_stops_reading_slows_down_no_other_pipeline(host, read):
    _stall(host, _WRITES, read)

    before = host.commands.pending
    host.client().send(encode("INCR", "n") * 10)
    assert host.commands.pending - before == 10


@pytest.mark.slow
def test_the_writes_run_once_and_free_their_room_when_the_client_reads(host):
    client, requests = _stall(host, _WRITES)
    assert host.client().run("EXISTS", "a") == b":0\r\n"

    client.transport.unjam()
    for _ in range(_WRITES):
        _send(client, requests)
        host.turn()
    assert host.client().run("STRLEN", "a") == b":%d\r\n" % (_WRITES * len(_VALUE))
    assert host.commands.room() > 1


@pytest.mark.slow
def test_clients_that_stop_reading_together_cause_no_refusals_for_others(host):
    clients = [_reader(host) for _ in range(7)]
    write = encode("SET", "a", _VALUE * 3)
    # All writes become complete in one pass of the event loop.
    for part in (write[:-_KB], write[-_KB:]):
        for client in clients:
            _send(client, [part])
    _run_until_stalled(host, clients)
    assert host.client().run("SET", "b", 1) == b"+OK\r\n"


def test_a_pipeline_without_reads_may_use_more_of_the_room(host):
    requests = [encode("APPEND", "a", _VALUE)] * 9
    _send(host.client(), requests)
    assert host.commands.pending == 9


def test_writes_behind_a_read_go_on_when_it_has_its_reply(host):
    client, write = host.client(), encode("APPEND", "a", _VALUE)
    requests = [write + encode("STRLEN", "a")] * _WRITES
    for _ in range(_WRITES):
        _send(client, requests)
        host.turn()
    lengths = (len(_VALUE) * count for count in range(1, _WRITES + 1))
    assert client.taken() == b"".join(b":%d\r\n" % length * 2 for length in lengths)
    assert client.transport.reading and host.cluster.idle()
