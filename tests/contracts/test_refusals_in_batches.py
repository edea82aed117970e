"""A refused transaction makes the earlier commands of its batch run again, perhaps with another result."""

import pytest

from quoit.data.scripts.cache import TURN_US
from quoit.data.scripts.contracts import Contracts
from tests.contracts.shop import library
from tests.contracts.test_batches import load
from tests.known_limits import beyond
from tests.unit.node.harness import Client, Cluster

IS_FREE = "if redis.call('SISMEMBER', 'free', new) == 0 then return {err='REFUSED taken'} end"
SHOWS_WINNER = "return {err='REFUSED the winner is ' .. redis.call('GET', 'winner')}"
DRAW = "redis.call('SET', 'winner', math.random(1e9))"


def test_a_transaction_is_not_refused_for_a_member_that_nobody_has_taken():
    cluster = Cluster(size=1)
    one, two = Client(cluster, 1), Client(cluster, 1)
    load(one, library("seat", IS_FREE))
    for _ in range(12):
        cluster.clock.wall_shift_ms += 1  # SPOP draws from the time.
        one.ask("SADD", "free", "x", "y")
        popped = one.send("SPOP", "free")
        reply = two.transact("SET seat x")
        assert reply.startswith(b"-EXECABORT") == (one.replies[popped] == b"$1\r\nx\r\n")


@pytest.mark.parametrize("took_us", [0, beyond("a slow refusal is not checked again", TURN_US + 1)])
def test_a_refusal_shows_a_value_that_is_committed(monkeypatch, took_us):
    cluster = Cluster(size=1)
    one, two = Client(cluster, 1), Client(cluster, 1)
    load(one, library("bet", SHOWS_WINNER))
    call = Contracts._call

    def slowly(*args):
        cluster.clock.us += took_us
        call(*args)

    monkeypatch.setattr(Contracts, "_call", slowly)
    one.send("EVAL", DRAW, "1", "winner")
    refusal = two.transact("SET bet 1")
    assert refusal.split()[-1] == one.ask("GET", "winner").split()[-1]
