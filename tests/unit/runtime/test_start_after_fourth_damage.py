"""After the fourth damage within an hour, the node stays down and tells people how to go on."""

import pytest

from quoit.base.errors import EngineDamaged
from quoit.storage.api import Recovery
from tests.unit.runtime.test_quarantine import HOUR_MS, fill, opened


@pytest.mark.parametrize("later_ms", [HOUR_MS, 60_000])
def test_the_advice_after_the_fourth_damage_leads_to_a_rebuild(tmp_path, later_ms):
    for number in range(3):
        opened(tmp_path).found(EngineDamaged("again"), number)
        opened(tmp_path).repair(lambda: Recovery({}), 1)
        opened(tmp_path).release()
    fill(tmp_path)
    stopped = opened(tmp_path)
    stopped.found(EngineDamaged("again"), 3)
    if "damage.json" in stopped.advice:
        (tmp_path / "damage.json").unlink()

    started = opened(tmp_path)
    started.repair(lambda: Recovery({}), 1)
    assert started.rebuilding or started.found(EngineDamaged("again"), later_ms)
