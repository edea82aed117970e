"""Virtual time passes before each retry in `quoit_cluster` (docs/how-to/test-your-application.md)."""

from concurrent.futures import ThreadPoolExecutor
from threading import Barrier

import pytest
import redis

from tests.known_limits import beyond


@pytest.mark.slow
@pytest.mark.parametrize("threads", [1, beyond("the pauses of threads add up", 10)])
def test_a_lock_outlives_one_retry_of_each_thread(quoit_cluster, threads):
    db, together = quoit_cluster.client(), Barrier(threads)
    connections = [db.connection_pool.make_connection() for _ in range(threads)]

    def fail_once(connection):
        failures = []

        def attempt():
            if not failures:
                together.wait(60)
                raise redis.ConnectionError("the node has died")

        connection.retry.call_with_retry(attempt, failures.append)

    db.set("lock", "held", ex=1)
    with ThreadPoolExecutor(threads) as pool:
        list(pool.map(fail_once, connections))
    assert db.exists("lock")
