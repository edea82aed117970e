"""The engine's own files name the first and last key of old tables (docs/how-to/audit-and-erase.md)."""

import pytest

from quoit.data.keys import physical_key
from tests.known_limits import beyond
from tests.unit.runtime.test_lost_pages import opened


@pytest.mark.slow
@pytest.mark.parametrize("restarts", [2, beyond("the name stays until the second restart", 0)])
def test_no_file_has_the_name_of_an_erased_key(tmp_path, restarts):
    with opened(tmp_path) as engine:
        for value in b"v", None:
            engine.write([([], {physical_key(0, b"customer-7"): value})])
            engine.settle(10)
            engine.flush()
        engine.erase()
    for _ in range(restarts):
        with opened(tmp_path):
            pass
    files = (file for file in tmp_path.rglob("*") if file.is_file())
    assert not [file.name for file in files if b"customer-7" in file.read_bytes()]
