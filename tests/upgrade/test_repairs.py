"""An older release serves a directory that this code has repaired."""

import os
import subprocess
import sys

import pytest

from quoit.runtime.driver import Driver
from tests.real.nodes import PATIENCE_S, has_ended, until
from tests.unit.cli.test_repair_before_splits import (
    change_setting,
    live,
    repair_without_data,
    split,
)
from tests.unit.runtime.test_driver import OK, Client
from tests.upgrade.releases import unpack

pytestmark = [pytest.mark.real, pytest.mark.long]

KEYS = [f"k{number}" for number in range(12)]


@pytest.mark.usefixtures("patience")
def test_an_older_release_finds_the_writes_that_a_repair_has_kept_for_new_halves(tmp_path):
    """The repaired log has shards that the engine does not know, and the older release starts first."""

    async def write(driver: Driver) -> None:
        await change_setting(driver)
        for shard, at in ((0, 8192), (1, 12288)):
            await split(driver, shard, at)
            for key in KEYS:
                assert await Client(driver).insist("SET", key, str(at)) == OK

    live(tmp_path, write)
    repair_without_data(tmp_path, has_gap=True)
    read = (
        "import sys, quoit; db = quoit.connect(sys.argv[1]);"
        "print(db.info()['process_id'], *map(int, db.mget(sys.argv[2:])))"
    )
    command = [sys.executable, "-P", "-c", read, f"file:{tmp_path}?idle_s=0", *KEYS]
    environment = os.environ | {"PYTHONPATH": str(unpack("fa51fcca") / "src")}
    output = subprocess.check_output(command, env=environment, timeout=PATIENCE_S)
    pid, *values = map(int, output.split())
    until(lambda: has_ended(pid))
    assert values == [12288] * len(KEYS)
