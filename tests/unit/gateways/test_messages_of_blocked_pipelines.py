"""Messages wait with the replies of a blocked pipeline (docs/explanation/what-acknowledged-means.md)."""

import pytest

from tests.known_limits import beyond
from tests.unit.gateways.harness import encode
from tests.unit.gateways.test_gone_while_blocked import Host
from tests.unit.node.harness import Cluster


@pytest.mark.parametrize(
    "is_followed", [False, beyond("it waits behind the replies of later commands", True)]
)
def test_a_blocked_client_gets_an_invalidation_at_once(is_followed: bool) -> None:
    host = Host(Cluster(1))
    worker, other = host.client(), host.client()
    worker.run("HELLO", 3)
    worker.run("CLIENT", "TRACKING", "ON")
    worker.run("GET", "cached")
    first = worker.raw(encode("BLPOP", "jobs", 0) + encode("GET", "cached") * is_followed)
    other.run("SET", "cached", "new")
    assert b"invalidate" in first + worker.taken()
