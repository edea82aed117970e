"""What `quoit backup` keeps where: buckets, keys, and the removal of old backups."""

import errno
import json
import os
import socket
import subprocess
import sys
import tempfile
import time
from contextlib import closing, nullcontext, suppress
from datetime import timedelta
from pathlib import Path
from unittest.mock import Mock

import pytest
import redis

import quoit
from quoit.backup import bucket
from quoit.backup.archive import Archive
from quoit.backup.create import create
from quoit.backup.errors import BackupError, Conflict, Damaged, Refused, Unreachable
from quoit.backup.place import open_place
from quoit.backup.prune import prune
from quoit.backup.restore import replayed
from quoit.backup.sealing import seal, unseal
from quoit.backup.source import Source
from quoit.backup.verify import survey
from quoit.cli.main import dispatch
from quoit.data.keys import physical_key
from quoit.data.record import decode_record
from quoit.runtime.lost import note_loss
from quoit.storage.memory import MemoryEngine
from tests.known_limits import beyond
from tests.real import s3_server
from tests.real.nodes import until
from tests.real.test_command import Serving
from tests.real.test_command import quoit as command
from tests.unit.runtime.test_failed_lookups import failing

pytestmark = pytest.mark.slow

KEY = "k" * 32
HOUR_S = 3600


@pytest.fixture(scope="module")
def store(tmp_path_factory):
    """The address of a store, and a client."""
    url = f"file:{tmp_path_factory.mktemp('store')}/data"
    with closing(quoit.connect(url)) as db:
        db.set("key", "first")
        yield url, db


@pytest.fixture
def backup(store, capsys, monkeypatch):
    """Runs `quoit backup ... --json`, and returns its data or its error."""
    monkeypatch.setenv("QUOIT_URL", store[0])

    def run(*words):
        dispatch(["backup", *map(str, words), "--json"])
        out, err = capsys.readouterr()
        return json.loads(err)["error"] if err else json.loads(out)["data"]

    return run


@pytest.fixture
def s3(monkeypatch):
    for name in list(os.environ):
        if name.startswith("AWS_") or name.lower().endswith("_proxy"):
            monkeypatch.delenv(name)
    with s3_server.serving() as server:
        # With an endpoint and credentials, obstore asks nobody else.
        monkeypatch.setenv("AWS_ENDPOINT_URL", f"http://127.0.0.1:{server.server_port}")
        monkeypatch.setenv("AWS_ACCESS_KEY_ID", s3_server.ACCESS_KEY)
        monkeypatch.setenv("AWS_SECRET_ACCESS_KEY", "dummy")
        monkeypatch.setenv("AWS_ALLOW_HTTP", "true")
        yield server


def newest_value(place, key=None):
    archive, engine = Archive(open_place(str(place)), key), MemoryEngine()
    moment = archive.moments()[-1]
    replayed(archive, archive.chain(moment), engine, moment)
    return decode_record(engine.get(physical_key(0, b"key"))).payload


def files(place):
    return {path for path in place.rglob("*") if path.is_file()}


def let_pass(place, hours):
    for path in files(place):
        then_s = path.stat().st_mtime - hours * HOUR_S
        os.utime(path, (then_s, then_s))


def test_a_bucket_keeps_encrypted_backups_and_loses_old_ones(store, backup, s3, monkeypatch):
    monkeypatch.setenv("QUOIT_KEY", KEY)
    place = "s3://backups/shop"
    assert backup("create", place)["full"]
    store[1].set("key", "in a bucket")
    assert not backup("create", place)["full"]
    assert newest_value(place, KEY.encode()) == b"in a bucket"
    old = set(s3.objects) - {"shop/store"}
    for _ in range(2):
        for name, (data, written) in s3.objects.items():
            s3.objects[name] = (data, written - timedelta(hours=3))
        assert backup("create", place, "--keep", "2h")["full"]
    assert not old & set(s3.objects) and not backup("verify", place)["problems"]
    assert all(data.startswith(b"QBK") for data, _ in s3.objects.values())


def test_a_bucket_that_cannot_be_used_says_why(backup, s3, monkeypatch):
    assert "does not exist" in backup("create", "s3://other/shop")["message"]
    assert "hidden" not in backup("ls", "s3://name:hidden@backups")["message"]
    s3.overwrites = True
    assert "overwrites" in backup("create", "s3://backups")["message"]
    monkeypatch.setenv("AWS_ACCESS_KEY_ID", "wrong")
    assert "refuses access (InvalidAccessKeyId)" in backup("ls", "s3://backups")["message"]
    monkeypatch.setitem(bucket._RETRIES, "max_retries", 0)
    with socket.socket() as deaf:
        deaf.bind(("127.0.0.1", 0))
        monkeypatch.setenv("AWS_ENDPOINT_URL", f"http://127.0.0.1:{deaf.getsockname()[1]}")
        error = backup("ls", "s3://backups")
        assert error["code"] == "CANNOT_CONNECT" and "does not answer" in error["message"]
        monkeypatch.delenv("AWS_ALLOW_HTTP")
        assert "AWS_ALLOW_HTTP" in backup("ls", "s3://backups")["message"]


def test_an_error_does_not_repeat_the_password_of_the_endpoint(s3, monkeypatch):
    monkeypatch.setitem(bucket._RETRIES, "max_retries", 0)
    with socket.socket() as deaf:
        deaf.bind(("127.0.0.1", 0))
        server = f"127.0.0.1:{deaf.getsockname()[1]}"
        monkeypatch.setenv("AWS_ENDPOINT_URL", f"http://name:hidden@{server}")
        with pytest.raises(Unreachable, match=f"{server} does not answer") as raised:
            open_place("s3://backups").read("store")
    assert "hidden" not in str(raised.value)


@pytest.mark.parametrize(
    "fault", [(503, "SlowDown"), (400, "RequestTimeout"), (409, "ConditionalRequestConflict")]
)
def test_a_write_to_a_bucket_outlasts_errors_that_pass(s3, fault, monkeypatch):
    monkeypatch.setitem(bucket._RETRIES, "max_retries", 0)
    place = open_place("s3://backups")
    assert place.create("first", b"1")
    s3.faults += [fault] * 2
    assert place.create("second", b"2") and place.read("second") == b"2"
    monkeypatch.setattr(bucket, "_PATIENCE_S", 0)
    s3.faults.append(fault)
    with pytest.raises(Unreachable):
        place.create("third", b"3")


def test_an_object_that_keeps_arriving_has_a_time_limit(s3, monkeypatch):
    """The manual states this limit."""
    open_place("s3://backups").create("name", bytes(100))
    send = socket.socket.sendall

    def trickle(connection, data):
        if data != bytes(100):
            send(connection, data)
            return
        with suppress(OSError):
            for _ in data:
                send(connection, b"\0")
                time.sleep(0.05)

    monkeypatch.setattr(socket.socket, "sendall", trickle)
    monkeypatch.setitem(bucket._TIMEOUTS, "timeout", timedelta(seconds=0.3))
    monkeypatch.setitem(bucket._RETRIES, "max_retries", 0)
    with pytest.raises(Unreachable):
        open_place("s3://backups").read("name")


@pytest.mark.parametrize(("variable", "counts"), [("HTTP_PROXY", True), ("AWS_PROXY_URL", False)])
def test_only_the_usual_variables_name_a_proxy(s3, monkeypatch, variable, counts):
    """The manual states this limit."""
    with s3_server.serving() as proxy:
        monkeypatch.setenv(variable, f"http://127.0.0.1:{proxy.server_port}")
        open_place("s3://backups").create("name", b"")
    assert "name" in (proxy if counts else s3).objects


def test_a_place_has_one_key_or_none(tmp_path, backup):
    plain, sealed = tmp_path / "plain", tmp_path / "sealed"
    right, wrong = ("--key-command", f"echo {KEY}"), ("--key-command", f"echo other{KEY}")
    backup("create", plain)
    backup("create", sealed, *right)
    (first,) = sealed.glob("at-*")
    backup("create", sealed, *right)
    first.write_bytes(next(plain.glob("at-*")).read_bytes())
    assert "comes from another place" in backup("verify", sealed, *right)["problems"][0]
    cases = ((plain, right), (sealed, wrong), (sealed, ()))
    for place, key in cases:
        assert backup("restore", place, tmp_path / "then", *key)["code"] == "WRONG_KEY"
    for path in tmp_path.glob("*/at-*"):
        path.unlink()  # The first runs were interrupted.
    before = files(tmp_path)
    for place, key in cases:
        assert backup("create", place, *key)["code"] == "WRONG_KEY"
    assert files(tmp_path) == before


def flip(path, offset):
    data = bytearray(path.read_bytes())
    data[offset] ^= 1
    path.write_bytes(data)


@pytest.mark.parametrize("key", [(), ("--key-command", f"echo {KEY}")])
def test_verify_finds_the_damage_that_stops_new_backups(tmp_path, backup, key):
    backup("create", tmp_path, *key)
    flip(tmp_path / "store", -1)
    found = backup("verify", tmp_path, *key)
    assert found["problems"] == [backup("create", tmp_path, *key)["message"]]
    assert found["restores"]
    (tmp_path / "store").unlink()
    assert not backup("verify", tmp_path, *key)["problems"]
    assert not backup("create", tmp_path, *key)["full"]


def test_a_damaged_name_of_the_key_is_not_taken_for_another_key(tmp_path, backup):
    right, wrong = ("--key-command", f"echo {KEY}"), ("--key-command", f"echo other{KEY}")
    backup("create", tmp_path, *right)
    flip(tmp_path / "store", (tmp_path / "store").read_bytes().index(b'": "') - 1)
    assert backup("create", tmp_path, *right)["code"] == "DAMAGED"
    assert "'store' is damaged" in backup("verify", tmp_path, *right)["problems"][0]
    for key in (wrong, ()):
        assert backup("create", tmp_path, *key)["code"] == "WRONG_KEY"


def test_no_change_of_a_sealed_object_goes_unnoticed():
    size, key = 256 * 1024, KEY.encode()
    plain = bytes(3 * size)
    data = seal("name", plain, key)
    assert unseal("name", data, key) == plain
    front, (one, two, three) = (
        data[: -3 * (size + 16)],
        (data[-number * (size + 16) :][: size + 16] for number in (3, 2, 1)),
    )
    for changed in (front, front + one + two, front + two + one + three, data + b"x", data[:5]):
        with pytest.raises(Damaged):
            unseal("name", changed, key)
    with pytest.raises(Damaged):
        unseal("other", data, key)


def test_only_the_owner_can_read_backups_in_a_directory_that_existed(tmp_path, backup):
    tmp_path.chmod(0o755)
    backup("create", tmp_path)
    assert {path.stat().st_mode & 0o077 for path in tmp_path.rglob("*")} == {0}


def test_old_chains_go_and_nothing_else(tmp_path, store, backup):
    moments = []
    for hour in range(0, 30, 2):
        store[1].set("key", hour)
        moments.append(backup("create", tmp_path, "--keep", "7h")["moment"])
        if not hour:
            first = files(tmp_path) - {tmp_path / "store"}
            left, foreign = tmp_path / "store.partial-abc", tmp_path / "0" / "notes"
            left.touch()
            foreign.touch()
        found = backup("verify", tmp_path)
        ((low, high),) = found["restores"]
        assert not found["problems"] and low <= moments[-4:][0] and high == moments[-1]
        assert len(moments) < 8 or low > moments[-8]
        let_pass(tmp_path, 2)
    assert not first & files(tmp_path) and not left.exists() and foreign.exists()
    assert newest_value(tmp_path) == b"28"


@pytest.mark.parametrize("options", [(), ("--full",)])
def test_old_backups_go_after_the_clock_was_ahead_for_one_run(tmp_path, store, backup, options):
    backup("create", tmp_path)
    earlier = files(tmp_path)
    store[1].set("key", "ahead")
    backup("create", tmp_path, *options)
    ahead, ahead_s = files(tmp_path) - earlier, time.time() + 1000 * HOUR_S
    for path in ahead:
        os.utime(path, (ahead_s, ahead_s))
    moments = []
    for _ in range(4):
        let_pass(tmp_path, 3)
        moments.append(backup("create", tmp_path, "--keep", "1h")["moment"])
        assert not backup("verify", tmp_path)["problems"]
    assert moments[0] not in Archive(open_place(str(tmp_path))).moments()
    # The note of a base has none of its data.
    assert ahead & files(tmp_path) <= set(tmp_path.glob("*/base-*"))


@pytest.mark.parametrize(
    "hours", [0, beyond("a run removes backups as if the days of a wrong clock had passed", 72)]
)
def test_young_backups_outlast_a_run_whose_clock_is_ahead(tmp_path, backup, monkeypatch, hours):
    young = [backup("create", tmp_path, "--full")["moment"] for _ in range(3)]
    earlier = files(tmp_path)
    backup("create", tmp_path, "--full")
    ahead_s = time.time() + hours * HOUR_S
    for path in files(tmp_path) - earlier:
        os.utime(path, (ahead_s, ahead_s))
    with monkeypatch.context() as patch:
        patch.setattr("quoit.backup.place.time", Mock(wraps=time, time=lambda: ahead_s))
        prune(Archive(open_place(str(tmp_path))), 24 * HOUR_S)
    left = Archive(open_place(str(tmp_path))).moments()
    if young[-1] not in left or backup("verify", tmp_path)["problems"]:
        pytest.fail("the previous backup must stay, with all that it needs")
    assert set(young) <= set(left)


def test_no_earlier_backup_goes_because_the_clock_was_behind_for_one_run(tmp_path, backup):
    first = backup("create", tmp_path)["moment"]
    earlier = files(tmp_path)
    backup("create", tmp_path, "--full")
    for path in files(tmp_path) - earlier:
        os.utime(path, (0, 0))
    assert prune(Archive(open_place(str(tmp_path))), 24 * HOUR_S) == 0
    for _ in range(2):
        let_pass(tmp_path, 3)
        backup("create", tmp_path, "--full", "--keep", "1d")
    assert first in Archive(open_place(str(tmp_path))).moments()


def test_a_slow_full_backup_is_not_taken_for_one_from_the_future(tmp_path, backup):
    made = [backup("create", tmp_path, "--full")["moment"] for _ in range(3)]
    let_pass(tmp_path, 3)
    (tmp_path / f"at-{made[0]}").touch()
    assert Archive(open_place(str(tmp_path))).ages()[made[0]] < HOUR_S


def test_the_next_run_completes_a_removal_that_was_interrupted(tmp_path, backup, monkeypatch):
    backup("create", tmp_path)
    old = files(tmp_path) - {tmp_path / "store"}
    for _ in range(2):
        let_pass(tmp_path, 3)
        backup("create", tmp_path, "--full")
    before, place = files(tmp_path), open_place(str(tmp_path))
    delete = place.delete

    def delete_only_backups(name):
        if not name.startswith("at-"):
            raise KeyboardInterrupt
        delete(name)

    monkeypatch.setattr(place, "delete", delete_only_backups)
    with pytest.raises(KeyboardInterrupt):
        prune(Archive(place), 0)
    assert not backup("verify", tmp_path)["problems"]
    prune(Archive(open_place(str(tmp_path))), 0)
    assert files(tmp_path) <= before - old and not backup("verify", tmp_path)["problems"]


def test_backups_that_are_removed_while_they_are_verified_are_no_damage(tmp_path, backup):
    made = []
    for _ in range(3):
        let_pass(tmp_path, 3)
        made.append(backup("create", tmp_path, "--full")["moment"])
    archive = Archive(open_place(str(tmp_path)))
    found = survey(archive, reads_all=True, progress=lambda *_: prune(Archive(archive.place), 0))
    assert made[0] not in archive.moments() and not found.problems
    assert found == survey(archive, reads_all=True)


def test_nothing_goes_within_an_hour_or_while_the_newest_backup_is_damaged(tmp_path, backup):
    backup("create", tmp_path)
    old = files(tmp_path)
    let_pass(tmp_path, 0.4)
    assert backup("create", tmp_path, "--full", "--keep", "1s")["removed"] == 0
    let_pass(tmp_path, 2)
    before = files(tmp_path)
    backup("create", tmp_path)
    min((files(tmp_path) - before) & set(tmp_path.glob("0/log-*"))).write_bytes(b"")
    let_pass(tmp_path, 2)
    assert backup("create", tmp_path, "--keep", "1d")["removed"] == 0
    for path in old:
        os.utime(path, (0, 0))
    for path in sorted(tmp_path.glob("at-*"))[:-3]:
        os.utime(path, (0, 0))
    assert backup("create", tmp_path, "--keep", "1d")["code"] == "DAMAGED"
    assert old <= files(tmp_path)
    assert backup("create", tmp_path, "--keep", "1d", "--full")["removed"]


@pytest.mark.parametrize("has_lost", [False, True])
def test_a_shorter_time_to_keep_makes_room_on_a_full_disk(tmp_path, backup, monkeypatch, has_lost):
    made = []
    for _ in range(4):
        made.append(backup("create", tmp_path, "--full")["moment"])
        let_pass(tmp_path, 24)
    before, new_file = files(tmp_path), tempfile.NamedTemporaryFile

    def if_there_is_room(**options):
        if files(tmp_path) >= before:
            raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))
        return new_file(**options)

    monkeypatch.setattr(tempfile, "NamedTemporaryFile", if_there_is_room)
    monkeypatch.setattr(Source, "has_lost_keys", lambda _: has_lost)
    for words in ((), ("--keep", "7d")):
        assert backup("create", tmp_path, *words)["code"] == "FAILED"
        assert files(tmp_path) == before
    message = backup("create", tmp_path, "--keep", "1h")["message"]
    found = backup("verify", tmp_path)
    left = [one["moment"] for one in found["backups"]]
    assert made[-1] in left and not found["problems"]
    if has_lost:
        assert files(tmp_path) == before
    else:
        assert made[0] not in left and "removed" in message
        assert backup("create", tmp_path, "--keep", "1h")["moment"] > made[-1]


def test_nothing_goes_while_the_store_has_lost_keys(tmp_path, backup, capsys):
    data, place = tmp_path / "data", tmp_path / "place"
    words = ["create", str(place), "--url", f"file:{data}", "--keep", "1h"]
    # This is what the salvage of a damaged engine leaves behind.
    note_loss(data / "data.damaged-1", "a bad block", [(b"m\0\0\0", b"m\0\0\1")])
    with closing(quoit.connect(f"file:{data}")) as db:
        db.set("key", "v")
        for _ in range(3):
            made = backup(*words)
            let_pass(place, 2)
        assert made["removed"] == 0 and made["lost"]
        assert dispatch(["backup", *words]) == 0
    assert "has lost keys" in capsys.readouterr().err
    assert len(list(place.glob("at-*"))) >= 4


@pytest.mark.parametrize(
    "error",
    [
        redis.ResponseError("unknown subcommand 'LOST'. Try HISTORY HELP."),
        redis.exceptions.NoPermissionError("User b has no permissions to run 'history|lost'"),
    ],
)
def test_a_store_that_does_not_tell_of_its_losses_counts_as_whole(error):
    class Older:
        def execute_command(self, *words):
            raise error

    assert not Source(Older()).has_lost_keys()


@pytest.mark.parametrize("lost", [0, 1])
def test_a_chain_that_has_lost_a_backup_is_not_continued(tmp_path, backup, lost):
    for _ in range(3):
        backup("create", tmp_path)
    sorted(tmp_path.glob("at-*"))[lost].unlink()
    assert backup("create", tmp_path)["full"]


def test_a_full_backup_is_continued_although_another_run_has_overtaken_it(tmp_path, store, backup):
    class Slow(Archive):
        def add(self, made):
            for _ in range(0 if made.previous else 3):
                backup("create", tmp_path)
            return super().add(made)

    backup("create", tmp_path)
    next(tmp_path.glob("0/part-*")).write_bytes(b"")
    store[1].set("key", "before")
    create(Source(store[1]), Slow(open_place(str(tmp_path))), full=True)
    for value in (b"after", b"later"):
        store[1].set("key", value)
        assert not backup("create", tmp_path)["full"]
        assert newest_value(tmp_path) == value


def test_a_damaged_backup_does_not_open_the_place_to_another_store(tmp_path, store):
    class Other(Source):
        def heads(self):
            return [
                type(head)(head.position, head.origin + 1, head.seq) for head in super().heads()
            ]

    create(Source(store[1]), Archive(open_place(str(tmp_path))))
    next(tmp_path.glob("at-*")).write_bytes(b"")
    with pytest.raises(Conflict):
        create(Other(store[1]), Archive(open_place(str(tmp_path))))


def test_a_run_whose_objects_were_removed_claims_nothing(tmp_path, store):
    def remove_parts(part, size):
        for path in tmp_path.glob("0/part-*"):
            path.unlink()

    with pytest.raises(BackupError, match="removed meanwhile"):
        create(Source(store[1]), Archive(open_place(str(tmp_path))), progress=remove_parts)
    assert not list(tmp_path.glob("at-*"))


def test_repeated_backups_outlast_an_outage_and_end_on_sigterm(tmp_path, store, backup):
    disk, link, out = tmp_path / "disk", tmp_path / "link", tmp_path / "out"
    disk.mkdir()
    link.symlink_to(disk)
    words = ["backup", "create", link, "--url", store[0], "--every", "0.2s"]
    with (
        out.open("w") as file,
        subprocess.Popen([sys.executable, "-m", "quoit", *words], stdout=file, stderr=file) as run,
    ):
        try:
            until(lambda: "incremental" in out.read_text())
            link.unlink()
            until(lambda: "is not a directory" in out.read_text())
            done = out.read_text().count("backed up")
            store[1].set("key", "later")
            link.symlink_to(disk)
            until(lambda: out.read_text().count("backed up") > done + 1)
        finally:
            run.terminate()
    assert run.returncode == 0 and "Traceback" not in out.read_text()
    assert newest_value(disk) == b"later" and not backup("verify", disk)["problems"]


@pytest.mark.long
def test_a_store_with_tls_is_backed_up_with_the_credentials_of_the_command(tmp_path):
    place = str(tmp_path / "backups")
    with Serving(tmp_path, "--listen", "0.0.0.0") as node, socket.socket() as deaf:
        deaf.bind(("127.0.0.1", 0))
        url = f"redis://127.0.0.1:{deaf.getsockname()[1]},127.0.0.1:{node.resp}"
        words = ("backup", "create", place, "--url", url, "--ca", str(node.data / "ca.pem"))
        assert command(*words, "--every", "1s", QUOIT_PASSWORD="wrong").returncode == 7
        assert command(*words, QUOIT_PASSWORD_FILE=str(node.data / "password")).returncode == 0
    assert "plain off" in command("backup", "restore", place, str(tmp_path / "then")).stdout


def test_a_backup_of_redis_says_what_to_do():
    class Redis:
        def execute_command(self, *words):
            raise redis.ResponseError("unknown command 'HISTORY', with args beginning with: ")

    with pytest.raises(BackupError, match=r"not quoit.*quoit copy"):
        Source(Redis()).record()


def test_a_restore_into_the_current_directory_says_to_enter_it_again(
    tmp_path, backup, monkeypatch, capsys
):
    backup("create", tmp_path)
    (tmp_path / "then").mkdir()
    monkeypatch.chdir(tmp_path / "then")
    assert dispatch(["backup", "restore", str(tmp_path), "."]) == 0
    assert 'cd "$PWD"' in capsys.readouterr().out


def test_malformed_settings_of_a_bucket_are_refused(s3, monkeypatch):
    for name, value in (
        ("AWS_ENDPOINT_URL", f"127.0.0.1:{s3.server_port}"),
        ("AWS_SESSION_TOKEN", "hidden\n"),
        ("AWS_CONDITIONAL_PUT", "disabled"),
    ):
        with (
            monkeypatch.context() as patch,
            pytest.raises(BackupError, match="environment") as caught,
        ):
            patch.setenv(name, value)
            open_place("s3://backups").create("name", b"")
        assert "hidden" not in str(caught.value)


@pytest.mark.parametrize("folder", ["shop//", "shop/./"])
def test_a_name_that_cannot_be_listed_is_not_taken_for_a_fault_of_the_network(s3, folder):
    open_place("s3://backups/shop").create("name", b"")
    s3.objects[f"{folder}notes"] = s3.objects["shop/name"]
    with pytest.raises(BackupError, match=f"{folder}.*rename or delete"):
        open_place("s3://backups/shop").ages()


def test_a_refusal_is_not_taken_for_a_bucket_that_cannot_be_reached(s3):
    """With --every, the command would otherwise run for ever without making a backup."""
    place = open_place("s3://backups")
    for code in ("ExpiredToken", "InvalidToken"):
        s3.faults.append((400, code))
        with pytest.raises(Refused, match=code):
            place.create("name", b"")
    s3.deletes = False
    with pytest.raises(Refused, match="AccessDenied"):
        place.delete("name")
    with pytest.raises(Refused, match="not a valid address"):
        open_place("s3://backups/a//b")


@pytest.fixture
def unreadable(monkeypatch):
    """The files in this set have a bad sector."""
    paths, read = set(), Path.read_bytes

    def read_bytes(path):
        if path in paths:
            raise OSError(errno.EIO, os.strerror(errno.EIO))
        return read(path)

    monkeypatch.setattr(Path, "read_bytes", read_bytes)
    return paths


def test_an_unreadable_backup_is_named_and_does_not_stop_new_ones(tmp_path, backup, unreadable):
    backup("create", tmp_path)
    (first,) = tmp_path.glob("at-*")
    unreadable.add(first)
    made = backup("create", tmp_path, "--full")
    found = backup("verify", tmp_path)
    assert made["restores"] == found["restores"] and first.name in found["problems"][0]


def test_an_unreadable_backup_keeps_what_it_may_need(tmp_path, backup, unreadable):
    for _ in range(3):
        let_pass(tmp_path, 3)
        backup("create", tmp_path, "--full")
    before = files(tmp_path)
    unreadable.update(sorted(tmp_path.glob("at-*"))[:-1])
    with pytest.raises(BackupError):
        prune(Archive(open_place(str(tmp_path))), 0)
    assert files(tmp_path) == before
    for _ in range(2):
        let_pass(tmp_path, 3)
        backup("create", tmp_path, "--keep", "1h")
    assert not unreadable & files(tmp_path)


@pytest.fixture
def twice(backup, monkeypatch):
    """Runs `quoit backup create --every` for two rounds, and returns its exit code."""
    clock = Mock(monotonic=lambda: 0, sleep=Mock(side_effect=[None, KeyboardInterrupt]))
    monkeypatch.setattr("quoit.cli.backup.time", clock)
    return lambda *words: dispatch(["backup", "create", *map(str, words), "--every", "1s"])


def test_a_refusal_just_after_the_first_backup_does_not_end_repeated_ones(
    tmp_path, twice, monkeypatch, capsys
):
    monkeypatch.setitem(create.__globals__, "_close_chain", Mock(side_effect=[Refused("no"), None]))
    assert twice(tmp_path, "--full") == 0
    assert "incremental" in capsys.readouterr().out


def test_a_write_outlasts_the_renewal_of_a_token(s3, monkeypatch):
    place = open_place("s3://backups")
    assert place.create("first", b"1")
    s3.faults.append((400, "ExpiredToken"))
    assert place.create("second", b"2")
    monkeypatch.setattr(bucket, "_PATIENCE_S", 0)
    s3.faults.append((400, "ExpiredToken"))
    with pytest.raises(Refused):
        place.create("third", b"3")


def test_repeated_backups_outlast_an_error_of_the_disk_of_the_store(tmp_path, twice, monkeypatch):
    errors, real = [OSError(errno.EIO, os.strerror(errno.EIO))], os.stat

    def stat(path, **options):
        if errors and str(path).endswith("/data/log"):
            raise errors.pop()
        return real(path, **options)

    monkeypatch.setattr(os, "stat", stat)
    assert twice(tmp_path) == 0 and len(list(tmp_path.glob("at-*"))) == 1


@pytest.mark.parametrize("back", [1, 2, 3, 4])
def test_a_backup_that_is_listed_but_not_found_keeps_what_it_needs(backup, s3, monkeypatch, back):
    """A proxy may answer 404 while the server behind it restarts."""
    url = "s3://backups/shop"
    for options in (["--full"], ["--full"], [], ["--full"]):
        for name, (data, written) in s3.objects.items():
            s3.objects[name] = (data, written - timedelta(hours=2))
        backup("create", url, *options)
    place, kept = open_place(url), backup("ls", url)["backups"][2:]
    hidden, read = f"at-{kept[-back]['moment']}", s3.RequestHandlerClass.do_GET

    def read_or_miss(request):
        return request.refuse(404, "NotFound") if request.path.endswith(hidden) else read(request)

    with monkeypatch.context() as patch, suppress(Damaged):
        patch.setattr(s3.RequestHandlerClass, "do_GET", read_or_miss)
        prune(Archive(place), HOUR_S)
    found = backup("verify", url)
    assert not found["problems"] and found["backups"][-len(kept) :] == kept


def send_web_page(request):
    page = b"<!doctype html><html><body>Back soon</body></html>"
    request.send_response(200)
    request.send_header("Content-Type", "text/html; charset=utf-8")
    request.send_header("Content-Length", str(len(page)))
    request.end_headers()
    request.wfile.write(page)


@pytest.mark.parametrize("back", [2, 3, 4])
def test_a_web_page_in_place_of_a_backup_costs_no_backup(backup, s3, monkeypatch, back):
    """A proxy may send its own page with status 200 while the server behind it restarts."""
    url = "s3://backups/shop"
    for options in (["--full"], ["--full"], [], ["--full"]):
        for name, (data, written) in s3.objects.items():
            s3.objects[name] = (data, written - timedelta(hours=2))
        backup("create", url, *options)
    kept = backup("ls", url)["backups"][2:]
    hidden, read = f"at-{kept[-back]['moment']}", s3.RequestHandlerClass.do_GET

    def read_or_page(request):
        return send_web_page(request) if request.path.endswith(hidden) else read(request)

    with monkeypatch.context() as patch, suppress(Unreachable):
        patch.setattr(bucket, "_PATIENCE_S", 0)
        patch.setattr(s3.RequestHandlerClass, "do_GET", read_or_page)
        prune(Archive(open_place(url)), HOUR_S)
    found = backup("verify", url)
    assert not found["problems"] and found["backups"][-len(kept) :] == kept


def test_an_endpoint_that_sends_web_pages_is_not_called_damaged(backup, s3, monkeypatch):
    """The manual states that its list of backups is empty."""
    backup("create", "s3://backups")
    monkeypatch.setattr(bucket, "_PATIENCE_S", 0)
    monkeypatch.setattr(s3.RequestHandlerClass, "do_GET", send_web_page)
    assert backup("ls", "s3://backups")["backups"] == []
    for action in ("create", "verify"):
        assert backup(action, "s3://backups").get("code") == "CANNOT_CONNECT"


@pytest.mark.parametrize(
    "is_page", [False, beyond("obstore takes a web page for the end of a list", True)]
)
def test_a_list_in_two_parts_is_whole_or_fails(s3, monkeypatch, is_page):
    def list_one(request, prefix):
        is_first = "continuation-token" not in request.path
        if is_page and not is_first:
            return send_web_page(request)
        more = "<NextContinuationToken>b</NextContinuationToken>" if is_first else ""
        found = (
            f"<Contents><Key>{prefix}{'a' if is_first else 'b'}</Key><Size>1</Size>"
            "<LastModified>2027-01-01T00:00:00Z</LastModified></Contents>"
        )
        return request.reply(200, f"<ListBucketResult>{found}{more}</ListBucketResult>".encode())

    monkeypatch.setattr(bucket, "_PATIENCE_S", 0)
    monkeypatch.setattr(s3.RequestHandlerClass, "list", list_one)
    with suppress(Unreachable) if is_page else nullcontext():
        assert open_place("s3://backups/shop").ages().keys() == {"a", "b"}


def test_a_place_that_becomes_empty_during_a_removal_is_left_alone(tmp_path, backup, monkeypatch):
    """That happens if its disk is unmounted."""
    for _ in range(3):
        let_pass(tmp_path, 3)
        backup("create", tmp_path, "--full")
    archive = Archive(open_place(str(tmp_path)))
    monkeypatch.setattr(archive, "ages", Mock(side_effect=[archive.ages(), {}]))
    assert prune(archive, HOUR_S) == 0


def test_repeated_backups_outlast_a_full_disk_under_their_messages(tmp_path, twice, monkeypatch):
    error = OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))
    full = Mock(write=Mock(side_effect=error), isatty=lambda: False)
    with monkeypatch.context() as patch:
        patch.setattr("quoit.cli.progress._LINE_S", 0)
        patch.setattr(sys, "stdout", full)
        patch.setattr(sys, "stderr", full)
        code = twice(tmp_path)
    assert code == 0 and len(list(tmp_path.glob("at-*"))) == 2


def test_a_restore_whose_last_sync_fails_says_that_the_store_is_there(
    tmp_path, backup, capsys, monkeypatch
):
    backup("create", tmp_path / "place")
    error = OSError(errno.EIO, os.strerror(errno.EIO))
    monkeypatch.setattr("quoit.backup.new_store.sync", Mock(side_effect=error))
    assert "is complete" in backup("restore", tmp_path / "place", tmp_path / "new")["message"]
    assert dispatch(["rescue", str(tmp_path / "new"), "--into", str(tmp_path / "rescued")]) == 1
    said = capsys.readouterr().err
    assert "is complete" in said and "nothing was built" not in said


def test_an_error_of_the_disk_is_not_called_a_missing_store_or_place(tmp_path, store, backup):
    for path in (tmp_path, Path(store[0].removeprefix("file:"), "log")):
        with failing(path):
            assert os.strerror(errno.EIO) in backup("create", tmp_path)["message"]


def test_a_power_cut_cannot_take_the_name_of_a_new_place(tmp_path, monkeypatch):
    """A name is durable once the directory that has it was synced."""
    path, synced = tmp_path / "a" / "b" / "backups", set()
    monkeypatch.setattr(os, "fsync", lambda descriptor: synced.add(os.fstat(descriptor).st_ino))
    open_place(str(path), create=True)
    assert {parent.stat().st_ino for parent in path.parents} <= synced
