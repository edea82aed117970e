"""What happens if keys are copied back into a running store (docs/how-to/back-up-and-restore.md)."""

from contextlib import closing

import pytest

import quoit
from quoit.backup.archive import Archive
from quoit.backup.create import create
from quoit.backup.place import open_place
from quoit.backup.restore import restore
from quoit.backup.source import Source
from quoit.cli.main import dispatch
from tests.contracts.shop import library
from tests.known_limits import beyond

pytestmark = pytest.mark.slow


@pytest.fixture
def db(tmp_path):
    with closing(quoit.connect(f"file:{tmp_path}/data")) as db:
        yield db


def save(db, tmp_path):
    """Restore the store's present state into the directory `then`."""
    archive = Archive(open_place(str(tmp_path / "backups"), create=True))
    create(Source(db), archive)
    restore(archive, tmp_path / "then")


def copy_back(tmp_path):
    words = ["copy", f"file:{tmp_path}/then", f"file:{tmp_path}/data", "--replace", "--delete"]
    if code := dispatch(words):
        pytest.fail(f"the copy has exited with {code}")


def add_up(db):
    for change in quoit.changes(db, "orders:*", name="revenue", block=False):
        if change.value is not None:
            change.commit(lambda tx, value=int(change.value): tx.incrby("revenue", value))


@pytest.mark.parametrize("resets", [True, beyond("the store keeps its stream of changes", False)])
def test_a_consumer_does_not_count_a_discarded_order(db, tmp_path, resets):
    db.set("orders:1", 30)
    add_up(db)
    save(db, tmp_path)
    db.set("orders:2", 12)
    add_up(db)
    copy_back(tmp_path)
    if resets:
        ((present, _),) = dict(db.xread({"__keyspace@0__:*": "+"})).popitem()[1]
        db.set("changes:revenue", present)
    add_up(db)
    assert db.get("revenue") == b"30"


@pytest.mark.parametrize("deletes", [True, beyond("contracts outlast FLUSHALL", False)])
def test_a_contract_does_not_run_again_for_the_keys_that_come_back(db, tmp_path, deletes):
    db.function_load(library("orders:*", "redis.call('RPUSH', 'mails', key)"))
    db.set("orders:1", 30)
    assert db.lpop("mails") == b"orders:1"
    save(db, tmp_path)
    db.flushall()
    if deletes:
        db.function_delete("rule")
    if code := dispatch(["copy", f"file:{tmp_path}/then", f"file:{tmp_path}/data"]):
        pytest.fail(f"the copy has exited with {code}")
    assert (db.get("orders:1"), db.llen("mails")) == (b"30", 0)
