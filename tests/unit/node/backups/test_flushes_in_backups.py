"""`quoit backup flushes` finds the last moment at which the keys of a flush were there."""

import json
import os

import pytest

from quoit.backup.archive import Archive
from quoit.backup.create import create
from quoit.backup.errors import Unreadable
from quoit.backup.flushes import Flush, find_flushes
from quoit.backup.place import open_place
from quoit.backup.prune import prune
from quoit.backup.restore import replayed
from quoit.backup.source import Gone, Source
from quoit.cli import backup
from quoit.node.services.participant import Participant, Vote
from quoit.storage.memory import MemoryEngine
from tests.unit.node.backups.test_history import Through, back_up, lose_history, values, write
from tests.unit.node.harness import Client, Cluster
from tests.unit.node.held_letters import HeldLetters
from tests.unit.node.splits.test_splitting import merge, split


@pytest.fixture
def archive(tmp_path):
    return Archive(open_place(str(tmp_path)))


def ask(cluster, *words, db=0):
    client = Client(cluster, 1)
    client.session.db = db
    reply = client.ask(*words)
    assert not reply.startswith(b"-")
    cluster.pass_ms(100)


def keys_at(archive, moment):
    engine = MemoryEngine()
    replayed(archive, archive.chain(archive.moments()[-1]), engine, moment)
    return len(list(engine.scan(b"m", b"n")))


@pytest.mark.parametrize("key", ["b", "c", "a"])
def test_the_moment_before_it_has_the_key_whichever_shard_decides(archive, key):
    """Two of the three shards have no key, so their entries delete nothing."""
    cluster = Cluster(3, shards=3)
    back_up(cluster, archive)
    ask(cluster, "SET", key, "1")
    ask(cluster, "FLUSHALL")
    back_up(cluster, archive)
    [flush], problems = find_flushes(archive)
    assert (flush.databases, flush.keys, problems) == ([0], 1, [])
    assert (keys_at(archive, flush.before), keys_at(archive, flush.before + 1)) == (1, 0)


@pytest.mark.parametrize("shards", [1, 3])
def test_each_flush_is_listed_once_and_other_writes_are_not(archive, shards):
    cluster = Cluster(1, shards=shards)
    back_up(cluster, archive)
    write(cluster, "first")
    ask(cluster, "SET", "other", "1", db=5)
    ask(cluster, "FLUSHALL")
    ask(cluster, "FLUSHALL")
    back_up(cluster, archive)
    write(cluster, "second")
    ask(cluster, "RPUSH", "list", *["x" * 1000] * 100, db=2)
    ask(cluster, "SET", "other", "1", db=5)
    ask(cluster, "DEL", "list", db=2)
    ask(cluster, "FLUSHDB", db=5)
    back_up(cluster, archive)
    first, second = find_flushes(archive)[0]
    assert [(one.databases, one.keys) for one in (first, second)] == [([0, 5], 13), ([5], 1)]
    assert (values(archive, first.before), values(archive, second.before)) == (
        {b"first"},
        {b"second"},
    )
    assert keys_at(archive, second.before) == keys_at(archive, second.moment) + 1


def test_a_split_and_a_merge_are_no_flushes(archive):
    cluster = Cluster()
    back_up(cluster, archive)
    write(cluster, "v")
    split(cluster)
    ask(cluster, "FLUSHALL")
    back_up(cluster, archive)
    write(cluster, "v")
    merge(cluster)
    back_up(cluster, archive)
    assert [one.keys for one in find_flushes(archive)[0]] == [12]


def test_backups_that_overlap_do_not_count_keys_twice(archive):
    cluster = Cluster(1)
    back_up(cluster, archive)
    write(cluster, "v")
    ask(cluster, "FLUSHALL")
    began = []

    def meanwhile(*words):
        if words[0] == "LOG" and not began:
            began.append(True)
            back_up(cluster, archive)
            write(cluster, "later")

    back_up(cluster, archive, before=meanwhile)
    first, *others = map(archive.backup, archive.moments())
    assert [one.previous for one in others] == [first.moment] * 2
    assert [one.keys for one in find_flushes(archive)[0]] == [12]


def test_the_command_names_a_restore_that_brings_the_keys_back(archive, tmp_path, capsys):
    cluster = Cluster(1, shards=2)
    back_up(cluster, archive)
    write(cluster, "v")
    ask(cluster, "FLUSHALL")
    assert backup.main(["flushes", str(tmp_path)]) == 0
    assert capsys.readouterr().out.startswith("found no flush; the newest backup is as of ")
    back_up(cluster, archive)
    assert backup.main(["flushes", str(tmp_path)]) == 0
    line, advice = capsys.readouterr().out.splitlines()
    assert "  12 keys of database 0; just before it: --at " in line
    words = advice.partition("quoit backup ")[2].replace("NEW_DIRECTORY", str(tmp_path / "then"))
    assert backup.main(words.split()) == 0
    assert capsys.readouterr().out.startswith("restored 12 keys")


def test_a_damaged_object_is_reported_and_hides_no_other_flush(archive, tmp_path, capsys):
    cluster = Cluster(1)
    back_up(cluster, archive)
    write(cluster, "v")
    ask(cluster, "FLUSHALL")
    back_up(cluster, archive)
    write(cluster, "v")
    [piece] = back_up(cluster, archive).pieces
    (tmp_path / piece.objects[0].name).write_bytes(b"spoilt")
    assert backup.main(["flushes", str(tmp_path), "--json"]) == 1
    found = json.loads(capsys.readouterr().out)["data"]
    assert [one["keys"] for one in found["flushes"]] == [12]
    assert piece.objects[0].name in found["problems"][0]


def test_backups_that_are_removed_while_they_are_read_are_no_damage(archive, tmp_path):
    cluster = Cluster(1)
    for _ in range(3):
        for path in tmp_path.rglob("*"):
            os.utime(path, (path.stat().st_mtime - 3 * 3600,) * 2)
        create(Source(Through(cluster, 1)), archive, full=True)
        write(cluster, "v")
        ask(cluster, "FLUSHALL")
        back_up(cluster, archive)
    oldest = archive.moments()[0]
    flushes, problems = find_flushes(archive, lambda *_: prune(Archive(archive.place), 0))
    assert oldest not in archive.moments()
    assert (len(flushes), problems) == (2, [])


def test_an_object_that_was_unreadable_only_once_is_reported(archive, monkeypatch):
    cluster = Cluster(1)
    back_up(cluster, archive)
    write(cluster, "v")
    ask(cluster, "FLUSHALL")
    [piece] = back_up(cluster, archive).pieces
    read, failing = archive.place.read, [piece.objects[0].name]

    def read_badly(name):
        if name in failing:
            raise Unreadable(f"{failing.pop()} cannot be read")
        return read(name)

    monkeypatch.setattr(archive.place, "read", read_badly)
    assert find_flushes(archive) == ([], [f"{piece.objects[0].name} cannot be read"])


def test_a_flush_that_no_backup_has_copied_is_not_found(archive):
    cluster = Cluster(1)
    write(cluster, "v")
    back_up(cluster, archive)
    ask(cluster, "FLUSHALL")
    lose_history(cluster)
    create(Source(Through(cluster, 1)), archive, full=True)
    assert find_flushes(archive) == ([], [])


def test_a_place_without_backups_is_an_error(tmp_path, capsys):
    assert backup.main(["flushes", str(tmp_path)]) != 0
    assert "no backups" in capsys.readouterr().err


@pytest.mark.parametrize("shards", [1, 3])
def test_keys_that_are_written_with_a_flush_do_not_lower_its_count(archive, shards):
    cluster = Cluster(1, shards=shards)
    back_up(cluster, archive)
    write(cluster, "v")
    reload = [f"SET new{number} 1" for number in range(20)]
    Client(cluster, 1).transact("FLUSHDB", *reload, "DEL new0", "RPUSH list" + " x" * 5000)
    cluster.pass_ms(100)
    back_up(cluster, archive)
    assert [one.keys for one in find_flushes(archive)[0]] == [12]


def test_the_moment_before_a_flush_is_not_behind_damage(archive, tmp_path):
    cluster = Cluster(1)
    back_up(cluster, archive)
    write(cluster, "first")
    back_up(cluster, archive)
    write(cluster, "second")
    [piece] = back_up(cluster, archive).pieces
    ask(cluster, "FLUSHALL")
    back_up(cluster, archive)
    (tmp_path / piece.objects[0].name).write_bytes(b"spoilt")
    [flush], [_] = find_flushes(archive)
    assert values(archive, flush.before) == {b"first"}


@pytest.mark.parametrize("key", ["a", "b"])
def test_a_flush_is_listed_although_a_shard_has_not_yet_deleted_its_keys(
    archive, tmp_path, capsys, monkeypatch, key
):
    """After a node's failure, a shard can take a while to learn of the decision."""
    cluster = Cluster(1, shards=2)
    back_up(cluster, archive)
    ask(cluster, "SET", key, "1")
    with monkeypatch.context() as patch:
        patch.setattr(Participant, "_commit", lambda *_: None)
        Client(cluster, 1).send("FLUSHALL")
        cluster.pass_ms(100)
        assert keys_at(archive, back_up(cluster, archive).moment) == 0
    [flush], _ = find_flushes(archive)
    assert (flush.databases, flush.is_exact, keys_at(archive, flush.before)) == ([0], False, 1)
    assert backup.main(["flushes", str(tmp_path)]) == 0
    count = "at least 1 key" if key == "b" else "an unknown number of keys"
    assert f"  {count} of database 0; " in capsys.readouterr().out
    cluster.pass_s(3)
    back_up(cluster, archive)
    assert find_flushes(archive)[0] == [Flush(flush.moment, flush.before, [0], 1)]


@pytest.mark.parametrize("first", [0, 1])
def test_the_count_is_not_exact_if_one_shard_was_copied_after_the_flush(archive, first):
    """The shard's log, which no backup has, may be that of the home or of the other one."""
    cluster = Cluster(1, shards=2)
    write(cluster, "v")
    bases = []

    def meanwhile(name, shard=None, *_):
        if name == "BASE":
            bases.append(shard)
            if len(bases) == 2:
                ask(cluster, "FLUSHALL")

    source = Source(Through(cluster, 1, meanwhile))
    heads = source.begin()
    source.begin = lambda: heads[::-1] if first else heads
    create(source, archive)
    [flush], _ = find_flushes(archive)
    assert (bases[0], flush.keys < 12, flush.is_exact) == (first, True, False)


def test_a_flush_is_listed_once_although_the_backups_lack_its_decision(archive):
    cluster = Cluster(1, shards=3)
    write(cluster, "v")

    def meanwhile(*words):
        if words == ("BASE", 0):
            ask(cluster, "FLUSHALL")

    source = Source(Through(cluster, 1, meanwhile))
    heads = source.begin()
    source.begin = lambda: heads[::-1]
    create(source, archive)
    assert len(find_flushes(archive)[0]) == 1


def test_the_count_is_not_exact_if_a_gap_begins_between_the_intent_and_the_decision(archive):
    cluster = Cluster(3, shards=2)
    write(cluster, "v")
    back_up(cluster, archive)
    held = HeldLetters(cluster, Vote)
    assert Client(cluster, cluster.leader(0)).ask("FLUSHALL") is None
    back_up(cluster, archive)
    held.release()
    errors = [Gone("the log was compacted")]

    def meanwhile(*words):
        if words[:2] == ("LOG", 0) and errors:
            raise errors.pop()

    back_up(cluster, archive, before=meanwhile)
    [flush], _ = find_flushes(archive)
    assert (flush.keys < 12, flush.is_exact) == (True, False)
    assert values(archive, flush.before) == {b"v"}


def test_the_count_is_not_exact_if_only_a_base_has_the_intent_of_a_shard(archive, monkeypatch):
    cluster = Cluster(3, shards=2)
    write(cluster, "v")
    held = HeldLetters(cluster, Vote)
    assert Client(cluster, cluster.leader(0)).ask("FLUSHALL") is None
    back_up(cluster, archive)
    with monkeypatch.context() as patch:
        patch.setattr(Participant, "_commit", lambda *_: None)
        held.release()
        assert keys_at(archive, back_up(cluster, archive).moment) == 0
    [flush], _ = find_flushes(archive)
    assert (flush.keys < 12, flush.is_exact) == (True, False)
    cluster.pass_s(3)
    back_up(cluster, archive)
    assert find_flushes(archive)[0] == [Flush(flush.moment, flush.moment - 1, [0], 12)]
