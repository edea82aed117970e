"""A fault that passes must not cost a backup, or make a command say what is not so."""

import errno
import os
from pathlib import Path

import pytest
import redis

from quoit.backup.archive import Archive
from quoit.backup.create import create
from quoit.backup.errors import BackupError, Damaged, Unavailable
from quoit.backup.place import open_place
from quoit.backup.restore import restore
from quoit.backup.source import Source
from quoit.backup.verify import survey
from quoit.cli import backup
from tests.unit.node.backups.test_history import Through, back_up, restorable, write
from tests.unit.node.harness import Cluster


def test_an_unreadable_backup_does_not_open_the_place_to_another_past(tmp_path, monkeypatch):
    place, read = open_place(str(tmp_path)), Path.read_bytes
    cluster, older_copy = Cluster(1), Cluster(1)
    for one in (cluster, older_copy):
        write(one, "old")
    for _ in range(5):
        write(cluster, "undone")
    made = back_up(cluster, Archive(place))
    older_copy.pass_ms(100)

    def read_bytes(path):
        if path.name.startswith("at-"):
            raise OSError(errno.EIO, os.strerror(errno.EIO))
        return read(path)

    monkeypatch.setattr(Path, "read_bytes", read_bytes)
    with pytest.raises(BackupError, match="--full"):
        back_up(older_copy, Archive(place))
    assert Archive(place).moments() == [made.moment]


def test_a_run_says_how_to_get_past_a_damaged_object_that_no_backup_names(tmp_path, monkeypatch):
    """`verify` does not read it, as docs/how-to/back-up-and-restore.md states."""
    monkeypatch.setattr("quoit.backup.create._OBJECT_BYTES", 1)
    monkeypatch.setattr("quoit.node.services.history._PART_BYTES", 1)
    cluster, archive = Cluster(1), Archive(open_place(str(tmp_path)))
    back_up(cluster, archive)
    named = set(tmp_path.glob("0/log-*"))
    write(cluster, "new")
    archive.remove(back_up(cluster, archive).moment)  # An interrupted run leaves the same.
    left = min(set(tmp_path.glob("0/log-*")) - named)
    left.write_bytes(b"damage")
    assert not survey(archive, reads_all=True).problems
    with pytest.raises(Damaged, match=f"{left.name} is damaged.*delete"):
        back_up(cluster, archive)
    left.unlink()
    made = back_up(cluster, archive)
    assert [last for _, last in restorable(archive)] == [made.moment]


def test_a_failure_after_a_full_backup_says_that_it_is_complete(tmp_path):
    cluster, archive = Cluster(1), Archive(open_place(str(tmp_path)))
    write(cluster, "old")
    back_up(cluster, archive)
    write(cluster, "new")

    def before(*words):
        if len(archive.moments()) > 1:
            raise redis.ConnectionError("down")

    with pytest.raises(Unavailable, match=r"is complete.*down") as caught:
        create(Source(Through(cluster, 1, before), 0), archive, full=True)
    assert "no backup" not in str(caught.value)
    back_up(cluster, archive)
    assert len(restorable(archive)) == 1


@pytest.mark.parametrize("is_older_copy", [False, True])
def test_a_store_that_is_replaced_during_the_copy_gets_no_backup(tmp_path, is_older_copy):
    cluster, other, archive = Cluster(1), Cluster(1), Archive(open_place(str(tmp_path)))
    if not is_older_copy:
        other.pass_ms(100)
    for one in (cluster, other):
        write(one, "old")
    for _ in range(5):
        write(cluster if is_older_copy else other, "new")

    def before(name, *numbers):
        if name == "BASE":
            client.cluster = other

    client = Through(cluster, 1, before)
    with pytest.raises(BackupError, match="replaced"):
        create(Source(client), archive)
    assert not archive.moments()
    back_up(other if is_older_copy else cluster, archive)


@pytest.mark.parametrize("code", [errno.EACCES, errno.EROFS])
def test_a_restore_that_cannot_write_beside_its_target_says_what_to_do(tmp_path, monkeypatch, code):
    archive, target = Archive(open_place(str(tmp_path))), tmp_path / "empty"
    back_up(Cluster(1), archive)
    target.mkdir()

    def mkdtemp(**_):
        raise OSError(code, os.strerror(code))

    monkeypatch.setattr("tempfile.mkdtemp", mkdtemp)
    with pytest.raises(BackupError, match="name a new directory inside"):
        restore(archive, target)


@pytest.mark.slow
def test_a_restore_replaces_an_empty_target_by_a_private_directory(tmp_path):
    archive, target = Archive(open_place(str(tmp_path))), tmp_path / "empty"
    back_up(Cluster(1), archive)
    target.mkdir(0o750)
    if os.geteuid() == 0:
        os.chown(target, 4321, 8765)
    restore(archive, target)
    assert (target.stat().st_uid, target.stat().st_mode & 0o777) == (os.geteuid(), 0o700)


@pytest.mark.slow
def test_a_restore_into_a_loop_of_links_fails_with_a_message(tmp_path):
    archive, target = Archive(open_place(str(tmp_path))), tmp_path / "loop"
    back_up(Cluster(1), archive)
    target.symlink_to(target)
    with pytest.raises(BackupError, match="cannot restore into"):
        restore(archive, target)
    assert not list(tmp_path.glob(".loop.*"))


@pytest.fixture
def warnings_of(tmp_path, monkeypatch, capsys):
    """Runs `quoit backup create`, which has to succeed, and returns its standard error."""
    client = Through(Cluster(1), 1)
    client.close = lambda: None
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(backup, "_connect", lambda *_: client)
    monkeypatch.setattr(Source, "has_lost_keys", lambda _: False)

    def run(place, *options):
        assert backup.main(["create", place, "--url", "file:./unused", *options]) == 0
        assert list((tmp_path / place).glob("at-*"))
        return capsys.readouterr().err

    return run


@pytest.mark.parametrize("place", ["", "file:./b", "s3:/backups", "ada@host:b", "host:/b"])
def test_a_backup_warns_of_a_place_that_is_probably_a_mistake(warnings_of, place):
    assert warnings_of(place).count("warning") == 1


@pytest.mark.parametrize("place", [".", "./host:/b", "monday-10:15"])
def test_a_backup_does_not_warn_of_an_ordinary_place(warnings_of, place):
    assert "warning" not in warnings_of(place)


@pytest.mark.parametrize("option", ["--key-file", "--key-command"])
def test_a_backup_warns_of_an_empty_option_for_its_key(warnings_of, option):
    assert "not encrypted" in warnings_of("b", option, "")


@pytest.mark.parametrize("variable", ["QUOIT_KEY", "QUOIT_KEY_FILE", "QUOIT_KEY_COMMAND"])
def test_a_backup_warns_of_an_empty_variable_for_its_key(warnings_of, monkeypatch, variable):
    monkeypatch.setenv(variable, "")
    assert "not encrypted" in warnings_of("plain")
    monkeypatch.setenv("QUOIT_KEY", "k" * 32)
    assert "warning" not in warnings_of("encrypted")


@pytest.mark.slow
@pytest.mark.parametrize("target", ["plain", "data/sealed/then", "~/data/sealed/then"])
def test_a_restore_calls_its_directory_not_encrypted_only_if_that_is_so(
    warnings_of, tmp_path, monkeypatch, capsys, target
):
    """A new directory inherits the encryption of its parent."""

    def policy_error(directory):
        return None if tmp_path / "data/sealed" in directory.resolve().parents else errno.ENODATA

    monkeypatch.setattr("quoit.runtime.sealed_directory._policy_error", policy_error)
    monkeypatch.setenv("HOME", str(tmp_path))
    monkeypatch.setenv("QUOIT_KEY", "k" * 32)
    warnings_of("b")
    assert backup.main(["restore", "b", target]) == 0
    assert ("not encrypted" in capsys.readouterr().out) == (target == "plain")


@pytest.mark.slow
def test_a_restore_accepts_a_target_with_a_long_name(tmp_path):
    archive, target = Archive(open_place(str(tmp_path))), tmp_path / ("x" * 250)
    back_up(Cluster(1), archive)
    restore(archive, target)
    assert (target / "log").is_dir()


@pytest.mark.parametrize("option", ["--every", "--keep"])
def test_a_backup_warns_of_an_empty_length_of_time(warnings_of, option):
    assert f"{option} is empty" in warnings_of("b", option, "")


@pytest.mark.slow
@pytest.mark.parametrize("options", [[], ["--at", ""]])
def test_a_restore_warns_of_an_empty_time(warnings_of, capsys, options):
    warnings_of("b")
    assert backup.main(["restore", "b", "then", *options]) == 0
    assert ("--at is empty" in capsys.readouterr().err) == bool(options)


@pytest.mark.parametrize(
    ("at", "warns"), [("1798251902", True), ("1798251902162", True), ("1798251902161999", False)]
)
def test_a_restore_names_the_unit_if_a_number_is_too_small(tmp_path, capsys, at, warns):
    assert backup.main(["restore", str(tmp_path), str(tmp_path / "then"), "--at", at]) != 0
    assert ("microseconds" in capsys.readouterr().err) == warns


@pytest.mark.parametrize(
    ("time", "warns"),
    [
        *((one, True) for one in ("_10-15", " 10.15", " 10,15", " 10:15.30", "+02:00")),
        *((one, False) for one in ("", " 10", "-10:15", " 10:15-05", "T10-05:00", " 10:15:02.114")),
    ],
)
def test_a_restore_says_how_it_reads_a_time_with_other_separators(tmp_path, capsys, time, warns):
    at = f"2026-12-17{time}"
    assert backup.main(["restore", str(tmp_path), str(tmp_path / "then"), "--at", at]) != 0
    said = capsys.readouterr().err
    # Newer versions of Python refuse a fraction without seconds.
    assert (f"--at {at} means" in said or "is not a time" in said) == warns


@pytest.mark.parametrize(
    ("at", "warns"),
    [
        *((one, True) for one in ("20261217101530Z", "202612171015+0100", "20261217T1015.30")),
        *((one, False) for one in ("20261217", "20261217T101530Z", "20261217T101530.5")),
    ],
)
def test_a_restore_says_how_it_reads_a_time_without_separators(tmp_path, capsys, at, warns):
    assert backup.main(["restore", str(tmp_path), str(tmp_path / "then"), "--at", at]) != 0
    said = capsys.readouterr().err
    assert (f"--at {at} means" in said or "is not a time" in said) == warns


@pytest.mark.parametrize(
    ("time", "warns"),
    [
        *((one, True) for one in ("T1015-10", "_1015-00", "T10-1005", "T10-15:10", " 10:15-20")),
        *((one, True) for one in ("T130Z", "T10153Z", " 10:15p+01:00", "T10-10.10")),
        *((one, False) for one in ("T1015-1000", "T1015+10", "T101530-10", "T10:15-10:00")),
        *((one, False) for one in (" 10:15:30 -0500", "T10:15:30,123456789+14:00", " 10:15 Z")),
    ],
)
def test_a_restore_says_how_it_reads_a_time_with_a_doubtful_end(
    tmp_path: Path, capsys: pytest.CaptureFixture[str], time: str, warns: bool
) -> None:
    at = f"2026-12-17{time}"
    assert backup.main(["restore", str(tmp_path), str(tmp_path / "then"), "--at", at]) != 0
    said = capsys.readouterr().err
    assert (f"--at {at} means" in said or "is not a time" in said) == warns
