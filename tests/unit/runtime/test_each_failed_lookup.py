"""Whichever look at a directory fails, a command reports an error or decides as it would have without it."""

import asyncio
import errno
import itertools
import os
import sys
from contextlib import suppress
from pathlib import Path
from types import SimpleNamespace

import pytest
import typer

from quoit.backup import rescue
from quoit.base.errors import QuoitError
from quoit.cli import auto_join, repair, securing, sql, sqlite_file
from quoit.cli.config import ServeConfig
from quoit.cli.credentials import known
from quoit.cli.join import check_new
from quoit.cli.worker_settings import check_directory
from quoit.client import directory_server
from quoit.runtime import sealed_directory
from quoit.runtime.driver import Driver
from quoit.runtime.foreign_data import keep_foreign_data
from quoit.runtime.former_peers import has_log
from quoit.runtime.manifest import check_manifest
from quoit.runtime.nodes_file import view_file
from quoit.runtime.spares import mend
from quoit.storage.log_format import segment_name
from tests.unit.runtime.test_driver import options
from tests.unit.runtime.test_failed_lookups import failing

WORKERS = {"workers.json": '{"node_id":1,"workers":2}', "worker-1/node.json": ""}


@pytest.fixture
def results(tmp_path, monkeypatch):
    """Runs an action on new copies of some files, while `burst` lookups fail from the first on, then from the
    second on, and so on. Returns the set of its results, without errors."""
    left = length = 0

    def spoiled(real):
        def call(name, **more):
            nonlocal left
            if length and str(name).startswith(str(tmp_path)):
                left -= 1
                if -length <= left < 0:
                    raise OSError(errno.EIO, os.strerror(errno.EIO))
            return real(name, **more)

        return call

    def quiet_glob(path, pattern, real=Path.glob):
        with suppress(OSError):
            yield from real(path, pattern)

    def run(files, action, burst=1):
        nonlocal left, length
        found = set()
        for number in itertools.count():
            home = tmp_path / str(number)
            for name, text in files.items():
                (home / name).parent.mkdir(parents=True, exist_ok=True)
                (home / name).write_text(text)
            left, length = number, burst
            with suppress(QuoitError, OSError, typer.Exit):
                found.add(action(home))
            length = 0
            if left >= 0:
                break
        return found

    for name in ("stat", "lstat", "listdir", "scandir"):
        monkeypatch.setattr(os, name, spoiled(getattr(os, name)))
    if sys.version_info < (3, 14):
        monkeypatch.setattr(Path, "exists", os.path.exists)
        monkeypatch.setattr(Path, "is_file", os.path.isfile)
        monkeypatch.setattr(Path, "glob", quiet_glob)
    return run


def empty(*names):
    return dict.fromkeys(names, "")


@pytest.mark.parametrize("host", ["127.0.0.1", "0.0.0.0"])
def test_a_node_keeps_its_secret_and_its_password(results, monkeypatch, host):
    for name in ("ca", "password", "token", "node_key"):
        monkeypatch.setattr(known, name, "")

    def start(home):
        values = securing.protect({"data_dir": str(home), "host": host}, {}).values
        return values.get("secret"), values.get("password")

    assert results({"secret": "s" * 64, "password": "mine"}, start) == {("s" * 64, "mine")}


def test_a_member_does_not_pass_for_a_new_node(results):
    files = empty("nodes.json", f"log/{segment_name(1)}")
    assert results(files, lambda home: view_file(home) and has_log(home)) == {True}


def test_a_node_does_not_join_under_another_number(results):
    assert not results(empty("node.json"), check_new)


def test_a_refused_member_does_not_set_its_data_aside(results, monkeypatch):
    monkeypatch.setattr(auto_join, "read_peer_marks", lambda disk: SimpleNamespace(refused="old"))

    def replaces(home):
        return auto_join.replaces_lost_disk(ServeConfig(data_dir=str(home), auto_join=True))

    assert results(empty("peers.json", "record.json"), replaces) == {False}


def test_a_refused_founder_sets_all_its_files_aside(results):
    def leaves_some(home):
        auto_join._set_aside(home)
        return os.access(home / "node.json", os.F_OK)

    assert results(empty("node.json"), leaves_some) == {False}


def test_an_engine_does_not_pass_for_a_foreign_folder(results):
    def renames(home):
        warnings = []
        keep_foreign_data(home, warnings.append)
        return bool(warnings)

    assert results(empty("data/1.sst", "data/CURRENT", "node.json"), renames, burst=4) == {False}


def test_tables_without_current_never_reach_rocksdb(results):
    """It would delete them."""
    assert not results(empty("1.sst"), check_manifest)


def test_a_salvage_does_not_overlook_the_spare_copies(results, monkeypatch):
    monkeypatch.setattr("quoit.runtime.spares._read_spare", lambda path: (0, b"end"))
    assert results(empty("spare/1.sst"), lambda home: tuple(mend(home))) == {("1.sst",)}


@pytest.mark.parametrize(
    "start",
    [
        lambda home: check_directory(ServeConfig(data_dir=str(home))),
        lambda home: directory_server._options(home).data_dir,
        lambda home: sealed_directory.unseal(home, b"k" * 32),
    ],
    ids=["node", "file", "key"],
)
def test_no_empty_store_begins_beside_workers(results, monkeypatch, start):
    monkeypatch.setattr(sealed_directory, "_unlock", lambda sealed, key: None)
    assert not results(WORKERS, start)


def test_no_workers_begin_beside_a_node(results):
    def start(home):
        return check_directory(ServeConfig(data_dir=str(home), workers=2))

    assert not results(empty("node.json"), start)


def test_a_repair_keeps_the_log_that_it_cuts(results):
    def keeps(home):
        return os.access(repair._keep(home) / "log" / "1.log", os.F_OK)

    assert results(empty("log/1.log"), keeps) == {True}


def test_a_rescue_reads_all_workers(results):
    files = empty("worker-1/nodes.json", "worker-2/nodes.json")
    assert results(files, lambda home: len(rescue._nodes_in(home))) == {2}


def test_a_rescue_tells_of_lost_keys(results):
    def tells(home):
        claim = SimpleNamespace(
            replica=SimpleNamespace(node=SimpleNamespace(name=str(home))), is_outdated=False
        )
        remains = SimpleNamespace(missing=[], damaged=[], forked={}, ahead=[], claims=[claim])
        return any(rescue._losses(remains, has_record=True))

    assert results(empty("data.damaged-1/lost.json"), tells) == {True}


@pytest.mark.parametrize("name", ["db", "db-wal"])
def test_an_export_does_not_overlook_a_file(results, name):
    assert not results({name: "x"}, lambda home: sql._check_target(home / "db", False, True))


def test_an_import_does_not_overlook_a_journal(tmp_path):
    for name in ("db", "db-wal"):
        (tmp_path / name).write_text("x")
    with failing(tmp_path / "db-wal"), pytest.raises(OSError):
        sqlite_file._copy_with_journals(tmp_path / "db", tmp_path / "copy")


def test_the_copy_can_still_replace_a_view_whose_status_cannot_be_read(tmp_path):
    with failing(tmp_path / "nodes.json"):
        assert view_file(tmp_path)


def test_a_failed_start_names_the_path_that_people_know(tmp_path, monkeypatch):
    def denied(directory, pattern):
        raise PermissionError(errno.EACCES, "Permission denied", str(directory))

    monkeypatch.setattr("quoit.runtime.opening.matching", denied)
    driver = Driver(options(tmp_path))
    with pytest.raises(PermissionError) as caught:
        asyncio.run(driver.start())
    driver.directory.lock.release()
    assert str(tmp_path / "n1" / "log") in str(caught.value)
