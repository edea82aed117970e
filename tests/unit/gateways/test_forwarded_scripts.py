"""A forwarded transaction carries the sources of its scripts and its user's rules, so short commands can fill
the queue to the leader."""

import pytest

from quoit.base import limits
from quoit.data.rights import rights_of
from quoit.data.scripts.cache import digest
from quoit.data.users import Selector, User
from quoit.node.attachments import Attachments
from tests.unit.gateways.harness import encode
from tests.unit.gateways.test_gone_while_blocked import Host
from tests.unit.node.harness import Cluster

_BYTES_MAX = 100_000
_COUNT = 40
_SHORT = b"return redis.call('INCR', 'n')"
_LONG = _SHORT + b" " * 4000
_CALL = encode("EVALSHA", digest(_LONG), 0)
_TRANSACTION = encode("MULTI") + _CALL + encode("EXEC")


@pytest.fixture
def follower():
    cluster = Cluster(pending_bytes_max=_BYTES_MAX)
    if cluster.leader() == 1:
        cluster.move_leader()
    host = Host(cluster)
    host.client().run("EVAL", _LONG, 0)
    host.client().run("DEL", "n")
    return host


def _forwarded_bytes(host):
    frames = host.member.node.links.frames.values()
    return sum(len(word) for frame in frames for *_, args in frame.forwards for word in args)


@pytest.mark.parametrize(
    ("command", "keys"),
    [(_TRANSACTION, ()), (_CALL, ("~n",)), (encode("EVAL", _SHORT, 0), ("~n", "~" + "x" * 4000))],
    ids=["multi", "limited-user", "long-rules"],
)
def test_a_pipeline_of_scripts_waits_instead_of_filling_the_queue(follower, command, keys):
    client = follower.client()
    if keys:
        user = User(selectors=(Selector(commands=("+@all",), keys=keys),))
        client.connection.welcome("shop", rights_of("shop", user))
    client.connection.data_received(command * _COUNT)
    assert 0 < _forwarded_bytes(follower) < _BYTES_MAX
    follower.turn()
    numbers = [int(line[1:]) for line in client.taken().split() if line[:1] == b":"]
    assert numbers == list(range(1, _COUNT + 1))
    assert follower.commands.pending_bytes == 0


def test_each_client_may_forward_one_script_whatever_their_sources_take_together(follower):
    for _ in range(_COUNT):
        follower.client().connection.data_received(_TRANSACTION)
    assert _forwarded_bytes(follower) > _BYTES_MAX
    follower.turn()
    assert follower.client().run("INCRBY", "n", 0) == b":%d\r\n" % _COUNT


def test_copies_of_scripts_take_no_room_from_other_clients(follower):
    follower.client().connection.data_received(_TRANSACTION * _COUNT)
    writers = [follower.client() for _ in range(7)]
    for writer in writers:
        writer.connection.data_received(encode("SET", "k", b"x" * (_BYTES_MAX // 10)))
    follower.turn()
    assert {writer.taken() for writer in writers} == {b"+OK\r\n"}


@pytest.mark.slow
def test_without_a_leader_a_pipeline_of_scripts_fails_together(follower):
    follower.cluster.stop(2)
    follower.cluster.stop(3)
    follower.cluster.pass_s(1)
    client, portions = follower.client(), []
    client.connection.data_received(_TRANSACTION * _COUNT)
    for _ in range(200):
        follower.cluster.pass_ms(100)
        follower.turn()
        portions.append(client.taken().count(b"-CLUSTERDOWN"))
    assert max(portions) == sum(portions) == _COUNT


def test_a_script_that_is_too_long_displaces_no_other_one(follower, monkeypatch):
    monkeypatch.setattr(limits, "SCRIPT_BYTES_MAX", 5000)
    monkeypatch.setattr(limits, "SCRIPTS_BYTES_MAX", 10_000)
    assert b"too long" in follower.client().run("EVAL", _LONG * 2, 0)
    assert list(follower.commands.scripts.sources) == [digest(_LONG)]


@pytest.mark.slow
@pytest.mark.parametrize("reads_again", [True, False], ids=["reads", "disconnects"])
def test_the_scripts_of_a_client_that_stops_reading_slow_down_no_other_pipeline(
    follower, reads_again
):

    def accepted_together():
        before = follower.commands.pending
        follower.client().connection.data_received(encode("SET", "k", 1) * 10)
        count = follower.commands.pending - before
        follower.turn()
        return count

    stalled = follower.client()
    stalled.run("SET", "large", b"x" * 1_000_000)
    stalled.connection.data_received(encode("GET", "large") * 5 + _TRANSACTION * _COUNT)
    stalled.transport.buffer = follower.gateway.settings.unread_bytes_max + 1
    stalled.connection.pause_writing()
    for _ in range(20):
        follower.cluster.pass_s(1)
        follower.turn()
    assert accepted_together() == 10
    if reads_again:
        stalled.transport.unjam()
    else:
        stalled.connection.connection_lost(None)
    follower.turn()
    assert accepted_together() == 10


def test_answered_requests_take_no_room_even_behind_an_unanswered_one():
    unanswered = {1, 2, 3, 4, 5}
    attachments = Attachments(unanswered, 2000)
    assert [attachments.add(request, 1000) for request in (1, 2, 3)] == [True, True, False]
    unanswered -= {2, 3}
    attachments.forget_answered()
    assert attachments.add(4, 1000)
    unanswered -= {1}
    assert attachments.add(5, 1000)
