import os
import shutil
from collections.abc import Iterator
from pathlib import Path

import pytest

from quoit.cli.cluster import LocalCluster

PROGRAMS = Path(__file__).parent / "programs"


@pytest.fixture(scope="module")
def programs(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """A directory with the programs and the libraries. Node.js looks for libraries beside the program."""
    libraries = os.environ.get("NODE_MODULES", "")
    if not Path(libraries, "ioredis").exists():
        pytest.skip("there are no libraries for Node.js; `make compat` installs them")
    place = tmp_path_factory.mktemp("programs")
    for program in PROGRAMS.glob("*.mjs"):
        shutil.copy(program, place)
    (place / "node_modules").symlink_to(libraries)
    return place


@pytest.fixture(scope="module")
def shards() -> int:
    return 1


@pytest.fixture(scope="module")
def cluster(tmp_path_factory: pytest.TempPathFactory, shards: int) -> Iterator[LocalCluster]:
    found = LocalCluster(tmp_path_factory.mktemp("compat") / "cluster")
    found.create(3, shards=shards)
    try:
        for node in found.nodes:
            found.launch(node)
        found.wait_ready()
        yield found
    finally:
        for node in found.nodes:
            if found.running(node):
                found.kill(node)
