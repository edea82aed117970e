"""Commands about the server have no receipts, so they run again (docs/how-to/errors.md)."""

import pytest

from tests.client.test_numbers import cluster, db, losses
from tests.known_limits import beyond

__all__ = ["cluster", "db", "losses"]


@pytest.mark.parametrize("lost", [0, beyond("it runs again if its reply is lost", 1)])
@pytest.mark.parametrize("line", ["SCRIPT FLUSH", "CONFIG SET slowlog-max-len 5"])
def test_a_command_about_the_server_runs_once(cluster, db, losses, line, lost):
    def runs():
        name = f"cmdstat_{line.split()[0].lower()}"
        counts = [cluster.client(number).info("commandstats") for number in (1, 2, 3)]
        return sum(one[name]["calls"] for one in counts if name in one)

    db.ping()
    before = runs()
    losses.left = lost
    db.execute_command(*line.split())
    assert runs() - before == 1
