"""Small writes that store a large element again, as docs/reference/limits.md describes them."""

import pytest
from tests.unit.data.conftest import Shard

LARGE = b"v" * 100_000
ON_GROUPS = [
    "XREADGROUP GROUP workers idle STREAMS jobs >",
    "XAUTOCLAIM jobs workers idle 60000 0",
    "XACK jobs workers 2",
]


class LoggingShard(Shard):
    """Counts the bytes of its effects."""

    logged = 0

    def apply(self, data: bytes) -> None:
        self.logged += len(data)
        super().apply(data)

    def copies(self, command: str) -> int:
        """Run a command, and return how often it has written the large element."""
        self.logged = 0
        assert not self.run(*command.split()).startswith(b"-")
        return self.logged // len(LARGE)


def with_delivered_jobs(*ids: int) -> LoggingShard:
    shard = LoggingShard()
    for id_ in ids:
        shard.run("XADD", "jobs", id_, "body", LARGE)
    shard.run("XGROUP", "CREATE", "jobs", "workers", 0)
    shard.run("XREADGROUP", "GROUP", "workers", "busy", "STREAMS", "jobs", ">")
    return shard


@pytest.mark.parametrize("command", ON_GROUPS)
def test_a_command_on_a_group_writes_the_only_entry_again(command):
    assert with_delivered_jobs(2).copies(command) == 1


@pytest.mark.parametrize("command", ON_GROUPS)
def test_a_command_on_a_group_writes_neither_of_two_entries_again(command):
    assert with_delivered_jobs(1, 2).copies(command) == 0


@pytest.mark.parametrize("add", ["RPUSH key", "LPUSH key", "ZADD key 1", "XADD key * body"])
def test_expire_and_a_new_neighbour_write_a_large_element_again(add):
    shard = LoggingShard()
    shard.run(*add.split(), LARGE)
    assert shard.copies("EXPIRE key 100") == 1
    assert shard.copies(f"{add} small") >= 1
    assert shard.copies("EXPIRE key 200") == 0
