"""`data.damaged` can outlast its rebuild. The next damage then finds that name taken."""

import pytest

from quoit.base.errors import EngineDamaged
from quoit.storage.api import Recovery
from tests.known_limits import beyond
from tests.unit.runtime.test_quarantine import fill, opened


def set_aside(directory, text):
    fill(directory, text)
    opened(directory).found(EngineDamaged("block 7"), 1000)
    opened(directory).repair(lambda: Recovery({}), 1)


@pytest.mark.parametrize(
    "loses_note", [False, beyond("any data.damaged counts as that of an unfinished rebuild", True)]
)
def test_the_engine_is_kept_after_an_earlier_rebuild_has_ended(tmp_path, loses_note):
    set_aside(tmp_path, "old")
    if loses_note:
        (tmp_path / "damage.json").unlink()
    if opened(tmp_path).rebuilding:
        opened(tmp_path).release()
    set_aside(tmp_path, "new")
    assert "new" in [table.read_text() for table in tmp_path.glob("*/*.sst")]
