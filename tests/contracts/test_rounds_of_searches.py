"""Each refusal ends a round of the search for a contract's keys (docs/how-to/contracts.md)."""

import hiredis
import pytest

from tests.contracts.shop import library
from tests.contracts.test_batches import load
from tests.known_limits import beyond
from tests.unit.node.harness import Client, Cluster

WRITES = 20


@pytest.mark.parametrize(
    "then", ["", beyond("the search ends at each missing key", "return {err='REFUSED'}")]
)
def test_a_contract_runs_only_a_few_times_for_each_write_of_a_transaction(then):
    client = Client(Cluster(1, shards=2), 1)
    # The search would guess names with consecutive numbers.
    check = f"if redis.call('EXISTS', '{{a}}customer' .. (new * 7 + 1000)) == 0 then {then} end"
    load(client, library("{b}order*", check))
    for number in range(WRITES):
        client.ask("SET", f"{{a}}customer{number * 7 + 1000}", "1")
    reply = client.transact(*(f"SET {{b}}order{number} {number}" for number in range(WRITES)))
    assert reply.count(b"+OK") == WRITES
    reader = hiredis.Reader()
    reader.feed(client.ask("CONTRACTS"))
    calls = sum(row[3] for row in reader.gets())
    assert WRITES <= calls <= 5 * WRITES
