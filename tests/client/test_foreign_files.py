"""A store needs a directory of its own (docs/explanation/storage-and-damage.md)."""

import pytest

import quoit
from tests.known_limits import beyond

pytestmark = [pytest.mark.real, pytest.mark.slow]


@pytest.mark.parametrize(
    "name", ["notes", *(beyond("a node uses this name", one) for one in ("lock", "sock"))]
)
def test_a_new_store_keeps_a_file_that_was_in_its_directory(tmp_path, name):
    file = tmp_path / name
    file.write_bytes(b"mine")
    with quoit.connect(f"file:{tmp_path}?idle_s=0") as db:
        db.set("a", 1)
        assert file.is_file() and file.read_bytes() == b"mine"
