"""The pytest plugin. Its fixtures are a store in memory and a simulated cluster; cli/testing.py has fixtures
with real processes.

pytest imports this file at every start where quoit is installed, so the file itself imports almost nothing.
"""

import itertools
from collections.abc import Iterator
from typing import TYPE_CHECKING, Any

import pytest

if TYPE_CHECKING:
    import redis
    import redis.asyncio

    from quoit.client.simulated import SimulatedCluster

__all__ = [
    "MemoryStore",
    "marked",
    "pytest_addoption",
    "pytest_configure",
    "quoit_cluster",
    "quoit_memory",
]

_numbers = itertools.count(1)


class MemoryStore:
    """A store in the memory of the test's process.

    url  its address for quoit.connect
    """

    def __init__(self, url: str) -> None:
        self.url = url

    def client(self, **options: Any) -> "redis.Redis":
        """A client of the store. `options` are those of redis.Redis."""
        import quoit

        return quoit.connect(self.url, **options)

    def async_client(self, **options: Any) -> "redis.asyncio.Redis":
        """Like `client`, for asyncio."""
        import quoit

        return quoit.connect_async(self.url, **options)


def pytest_addoption(parser: "pytest.Parser") -> None:
    """Add the option --quoit-seed. pytest calls this."""
    group = parser.getgroup("quoit")
    group.addoption(
        "--quoit-seed",
        type=int,
        default=1,
        metavar="N",
        help="seed of the simulated clusters of quoit_cluster (default: 1)",
    )


def pytest_configure(config: "pytest.Config") -> None:
    """Declare the marker `quoit`. pytest calls this."""
    config.addinivalue_line(
        "markers",
        "quoit(nodes=3, seed=N): the size of this test's quoit cluster, and the seed of a simulated one",
    )


@pytest.fixture
def quoit_memory() -> Iterator[MemoryStore]:
    """A store in memory that no other test uses, so it is empty."""
    from quoit.client.store import forget

    name = f"quoit_memory-{next(_numbers)}"
    yield MemoryStore(f"memory:{name}")
    forget(name)


@pytest.fixture
def quoit_cluster(request: pytest.FixtureRequest) -> Iterator["SimulatedCluster"]:
    """A cluster of three simulated nodes inside the test's process. Time is virtual."""
    from quoit.client.simulated import SimulatedCluster

    given = marked(request, ("nodes", "seed"))
    seed = given.get("seed", request.config.getoption("--quoit-seed"))
    # pytest shows this if the test fails.
    request.node.add_report_section("setup", "quoit", f"Repeat this run with --quoit-seed {seed}\n")
    cluster = SimulatedCluster(nodes=given.get("nodes", 3), seed=seed)
    yield cluster
    cluster.slow_down()


def marked(request: pytest.FixtureRequest, known: tuple[str, ...]) -> dict[str, int]:
    """The arguments of the test's marker `quoit`. Raises UsageError if one of them is not `known`."""
    marker = request.node.get_closest_marker("quoit")
    if marker is None:
        return {}
    unknown = [*map(repr, marker.args), *(name for name in marker.kwargs if name not in known)]
    if unknown:
        raise pytest.UsageError(
            f"@pytest.mark.quoit has no argument {', '.join(unknown)}; {request.fixturename} accepts "
            + " and ".join(f"{name}=NUMBER" for name in known)
        )
    return dict(marker.kwargs)
