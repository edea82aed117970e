"""RocksDB takes some files for its own although it never creates such names."""

from contextlib import closing

import pytest

from quoit.runtime.foreign_data import keep_foreign_data
from quoit.runtime.spares import SparedEngine
from tests.unit.runtime.test_foreign_files import create, files

pytestmark = pytest.mark.slow


def start_twice(home):
    keep_foreign_data(home, lambda text: None)
    for _ in range(2):
        with closing(SparedEngine(str(home / "data"))) as engine:
            engine.fill({b"m1": b"value"})
            engine.flush()


def test_a_file_whose_name_begins_with_log_outlasts_the_starts_of_a_new_node(tmp_path):
    names = ["LOG.txt", "LOGINS.csv", "LOGO.png"]
    create(tmp_path / "data", names)
    start_twice(tmp_path)
    assert [name for name in names if not any(tmp_path.glob(f"data*/{name}"))] == []


def test_a_folder_whose_name_begins_with_log_is_safe_where_it_is(tmp_path):
    create(tmp_path / "data", ["LOGOS/1.png"])
    start_twice(tmp_path)
    assert files(tmp_path / "data" / "LOGOS") == ["1.png"]


@pytest.mark.parametrize("name", ["archive-20240101.log", "archive_5.log"])
def test_an_archived_log_does_not_make_a_new_engine_look_damaged(tmp_path, name):
    """RocksDB reads such a name as `archive/5.log`, and creates no database beside it."""
    create(tmp_path / "data", [name])
    start_twice(tmp_path)
    assert files(tmp_path / "data.before-quoit-1") == [name]
