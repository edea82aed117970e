"""CLIENT ONCE numbers only the commands that follow it."""

import pytest

from tests.unit.gateways.harness import encode
from tests.unit.gateways.test_gone_while_blocked import Host
from tests.unit.node.blocking.test_delayed_pops import hand_over
from tests.unit.node.harness import Cluster
from tests.unit.node.splits.test_splitting import split


def test_a_change_of_libraries_that_meets_a_split_takes_no_number_from_a_later_claim():
    host = Host(Cluster())
    cluster, client = host.cluster, host.client()
    hand_over(cluster, 2)
    cluster.slow = {(1, 2)}
    client.raw(encode("FUNCTION", "FLUSH") + encode("CLIENT", "ONCE", "a-worker", 1))
    late, cluster.waiting, cluster.slow = cluster.waiting, [], set()
    assert late
    split(cluster)
    cluster.frames += late
    cluster.pass_s(1)
    host.turn()
    assert client.taken() == b"+OK\r\n:1\r\n"


@pytest.mark.parametrize("options", [(), ("QUIET",)])
def test_a_claim_inside_a_transaction_is_refused(options):
    """It has no place among the client's commands there, and EXEC's reply needs an element for it."""
    client = Host().client()
    client.raw(encode("MULTI") + encode("CLIENT", "ONCE", "a-worker", 5, *options))
    assert client.run("EXEC").startswith(b"*1\r\n-ERR ")
    assert not client.connection.session.counts_commands
