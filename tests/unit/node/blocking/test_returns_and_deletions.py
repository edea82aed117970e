"""A job goes back with an ordinary push, which knows nothing of its key's past."""

import pytest

from tests.known_limits import limit
from tests.unit.node.blocking.test_late_returns import abandon, length
from tests.unit.node.harness import Client, Cluster


@limit("a return creates its key again")
@pytest.mark.parametrize("command", ["DEL q", "FLUSHALL"])
def test_a_job_does_not_return_to_a_deleted_queue(command):
    cluster = Cluster()
    abandon(cluster, cluster.follower())
    Client(cluster, cluster.leader()).ask(*command.split())
    cluster.release()
    cluster.pass_ms(100)
    assert length(cluster) == 0


@limit("a return creates its key without an expiry time")
def test_a_queue_keeps_its_time_to_live_if_its_last_job_returns():
    cluster = Cluster()
    other, worker = Client(cluster, cluster.leader()), Client(cluster, cluster.follower())
    other.transact("RPUSH q job", "EXPIRE q 100")
    cluster.slow.add((other.number, worker.number))
    worker.ask("BLPOP", "q", "0")
    worker.node.commands.close_session(worker.session)
    cluster.release()
    cluster.pass_ms(100)
    assert other.ask("TTL", "q") == b":100\r\n"
