"""`quoit backup` with real stores."""

import json
import random
import shutil
import signal
import subprocess
import sys
import threading
import time
from contextlib import closing

import pytest
import redis

import quoit
from quoit.backup.archive import Archive
from quoit.backup.create import create
from quoit.backup.place import open_place
from quoit.backup.restore import replayed, restore
from quoit.backup.source import Source
from quoit.backup.verify import survey
from quoit.cli.cluster import LocalCluster
from quoit.cli.main import dispatch
from quoit.cli.securing import stored_record
from quoit.data.keys import physical_key
from quoit.data.record import decode_record
from quoit.runtime.upkeep import Upkeep
from quoit.storage.memory import MemoryEngine
from tests.real.nodes import Cluster

pytestmark = pytest.mark.slow

LIBRARY = "#!lua name=shop\nredis.register_function('answer', function() return 42 end)"


@pytest.fixture
def backup(capsys):
    """Runs `quoit backup ... --json`, and returns its exit code and its data or error."""

    def run(*words):
        code = dispatch(["backup", *map(str, words), "--json"])
        out, err = capsys.readouterr()
        return code, json.loads(out)["data"] if out else json.loads(err)["error"]

    return run


def test_a_restore_to_a_missing_moment_names_the_nearest_times(tmp_path, backup):
    place, url, then = tmp_path / "backups", f"file:{tmp_path}/data", tmp_path / "then"
    with closing(quoit.connect(url)) as db:
        db.set("key", "v")
        made = backup("create", place, "--url", url)[1]
    assert made["time"] in backup("restore", place, then, "--at", "2200-01-01")[1]["message"]
    message = backup("restore", place, then, "--at", "2020-01-01")[1]["message"]
    first, last = message.partition("can choose any time from ")[2].split(" to ")
    assert last == made["time"]
    assert backup("restore", place, then, "--at", first)[0] == 0


def test_a_restore_to_a_time_after_the_newest_backup_says_to_back_up_first(tmp_path, backup):
    place, url, then = tmp_path / "backups", f"file:{tmp_path}/data", tmp_path / "then"
    with closing(quoit.connect(url)) as db:
        db.set("key", "v")
        moment = backup("create", place, "--url", url)[1]["moment"] + 1
        db.flushall()
        code, error = backup("restore", place, then, "--at", moment)
        assert (code, error["code"]) == (4, "NO_SUCH_MOMENT") and "back it up" in error["message"]
        assert (
            "back it up" not in backup("restore", place, then, "--at", "2020-01-01")[1]["message"]
        )
        backup("create", place, "--url", url)
    assert backup("restore", place, then, "--at", moment)[1]["keys"] == 1


def test_a_restore_leaves_out_what_came_more_than_a_millisecond_after_its_time(tmp_path, backup):
    place, url = tmp_path / "backups", f"file:{tmp_path}/data"
    with closing(quoit.connect(url)) as db:
        db.set("key", "v")
        assert backup("create", place, "--url", url)[0] == 0
        time.sleep(0.1)
        noted_us = time.time_ns() // 1000
        time.sleep(0.002)
        db.flushall()
        backup("create", place, "--url", url)
    assert backup("restore", place, tmp_path / "then", "--at", noted_us)[1]["keys"] == 1


@pytest.mark.long
def test_a_key_that_has_expired_since_the_backup_is_counted_but_gone(tmp_path, backup):
    place, url = tmp_path / "backups", f"file:{tmp_path}/data"
    with closing(quoit.connect(url)) as db:
        db.set("lasting", "v")
        backup("create", place, "--url", url)
        for seconds in (1, 4, 16):  # A busy machine may need longer to take the moment.
            db.set("passing", "v", ex=seconds)
            moment = Source(db).mark(0).position.moment
            if db.exists("passing"):
                break
        backup("create", place, "--url", url)
        time.sleep(seconds)
    assert backup("restore", place, tmp_path / "then", "--at", moment)[1]["keys"] == 2
    with closing(quoit.connect(f"file:{tmp_path}/then")) as db:
        assert db.keys() == [b"lasting"] and db.get("passing") is None


def test_a_directory_is_backed_up_and_restored(tmp_path, backup, capsys):
    place, url = tmp_path / "backups", f"file:{tmp_path}/data"
    assert backup("create", place, "--url", url)[1]["code"] == "NO_SUCH_STORE"
    with closing(quoit.connect(url)) as db, closing(quoit.connect(url, db=3)) as third:
        db.mset({f"key:{number}": "old" for number in range(2500)})
        db.rpush("list", *range(3000))
        db.set("passing", "v", ex=100_000)
        third.set("elsewhere", "v")
        db.function_load(LIBRARY)
        db.execute_command(
            "ACL", "SETUSER", "reader", "on", "nopass", "~*", "+@all", "-quoit|admin"
        )
        db.execute_command("ACL", "SETUSER", "shop", "on", "nopass", "~shop:*", "+@all")
        for user in ("reader", "shop"):
            assert b"no permissions" in db.execute_command(
                "ACL", "DRYRUN", user, "HISTORY", "LOG", 0, 0
            )
        users = db.acl_list()
        _, full = backup("create", place, "--url", url)
        db.set("key:1", "new")
        moment = Source(db).mark(0).position.moment
        db.delete("list")
        _, more = backup("create", place, "--url", url)
    assert full["full"] and not more["full"] and more["bytes"] < full["bytes"] / 10
    assert backup("verify", place)[1]["restores"] == [[full["restores"][0][0], more["moment"]]]

    then = tmp_path / "then"
    restored = {"moment": moment, "keys": 2503, "needed_tls": False}
    assert backup("restore", place, then, "--at", moment) == (0, restored)
    shutil.copytree(then, tmp_path / "bare", ignore=shutil.ignore_patterns("data"))
    assert dispatch(["repair", str(tmp_path / "bare")]) != 0, "the log alone does not have the data"
    capsys.readouterr()
    with closing(quoit.connect(f"file:{then}")) as db:
        assert db.mget("key:1", "key:2") == [b"new", b"old"] and db.dbsize() == 2502
        assert db.lrange("list", 0, -1) == [b"%d" % number for number in range(3000)]
        assert db.ttl("passing") > 0 and db.fcall("answer", 0) == 42 and db.acl_list() == users
        # Its history is another one.
        assert backup("create", place, "--url", f"file:{then}")[1]["code"] == "CONFLICT"
    assert backup("restore", place, then)[1]["code"] == "CONFLICT"
    other = tmp_path / "other"
    assert backup("restore", place, other, "--at", "2020-01-01")[1]["code"] == "NO_SUCH_MOMENT"

    damaged = max((place / "0").glob("log-*"))
    damaged.write_bytes(damaged.read_bytes()[:-1])
    code, found = backup("verify", place)
    assert code == 1 and found["problems"] == [f"0/{damaged.name} is damaged"]
    assert all(last < moment for _, last in found["restores"])
    assert backup("restore", place, other)[1]["code"] == "DAMAGED"
    assert sorted(path.name for path in tmp_path.iterdir()) == ["backups", "bare", "data", "then"]


@pytest.mark.real
def test_a_restored_store_keeps_one_copy_if_the_old_one_did(tmp_path, backup):
    class OneCopy(Cluster):
        def command(self, node):
            return [*super().command(node), "--replication-factor", "1"]

    place, then = tmp_path / "backups", tmp_path / "then"
    with OneCopy(tmp_path / "old").started(nodes=1) as old:
        assert backup("create", place, "--url", f"redis://{old.nodes[0]['resp']}")[0] == 0
    assert backup("restore", place, then)[0] == 0
    with closing(quoit.connect(f"file:{then}")) as db:
        assert Source(db).record().settings.replication_factor == 1
    # The banner of a starting node counts these.
    assert [shard.replicas for shard in stored_record(then).shards] == [(1,)]


HANGS_UP = """
import signal, sys
from quoit.backup import new_store
from quoit.cli.main import dispatch

signal.signal(signal.SIGHUP, signal.Handlers(int(sys.argv[1])))
new_store._index = lambda engine: signal.raise_signal(signal.SIGHUP) or {}
sys.exit(dispatch(["backup", "restore", *sys.argv[2:]]))
"""


def test_a_restore_whose_terminal_closes_leaves_nothing_or_goes_on_under_nohup(tmp_path, backup):
    place, url, target = tmp_path / "backups", f"file:{tmp_path}/data", tmp_path / "target"
    with closing(quoit.connect(url)) as db:
        db.set("key", "v")
        backup("create", place, "--url", url)
    for handler, code, left in ((signal.SIG_DFL, 130, []), (signal.SIG_IGN, 0, ["then"])):
        words = [sys.executable, "-c", HANGS_UP, str(handler.value), place, target / "then"]
        ended = subprocess.run(words, capture_output=True, check=False)
        assert ([path.name for path in target.iterdir()], ended.returncode) == (left, code)


def test_a_store_in_memory_has_no_history():
    with pytest.raises(redis.ResponseError, match="has no history"):
        quoit.connect("memory:").execute_command("HISTORY", "PASS", 0)


ACCOUNTS = [f"account:{number}" for number in range(60)]
TELLERS = 4


class Bank:
    """Tellers that move money, and count each transfer in the same transaction.

    acknowledged  teller -> its latest count
    """

    def __init__(self, url):
        self.acknowledged = [0] * TELLERS
        self.closed = threading.Event()
        self.threads = [
            threading.Thread(target=self.work, args=(url, teller)) for teller in range(TELLERS)
        ]
        for thread in self.threads:
            thread.start()

    def work(self, url, teller):
        rng = random.Random(teller)
        with closing(quoit.connect(url)) as db:
            while not self.closed.wait(0.005):
                (giver, taker), amount = rng.sample(ACCOUNTS, 2), rng.randint(1, 20)
                transfer = db.pipeline().decrby(giver, amount).incrby(taker, amount)
                try:
                    self.acknowledged[teller] = transfer.incr(f"made:{teller}").execute()[-1]
                except redis.RedisError:
                    continue

    def close(self):
        self.closed.set()
        for thread in self.threads:
            thread.join()


def number_in(engine, key):
    raw = engine.get(physical_key(0, key.encode()))
    return int(decode_record(raw).payload) if raw else 0


@pytest.mark.long
def test_a_bank_has_the_right_sum_at_every_moment(tmp_path):
    cluster = LocalCluster(tmp_path / "cluster")
    cluster.create(3, shards=6)
    try:
        cluster.start()
        url = "redis://" + ",".join(node["resp"] for node in cluster.nodes)
        db = quoit.connect(url)
        db.mset({f"ballast:{number}": "x" * 100 for number in range(5000)})
        db.mset(dict.fromkeys(ACCOUNTS, 100))
        db.function_load(LIBRARY)
        archive = Archive(open_place(str(tmp_path / "backups"), create=True))
        with closing(Bank(url)) as bank:
            floors = _back_up_during_trouble(cluster, db, bank, archive)
    finally:
        for node in cluster.nodes:
            if cluster.running(node):
                cluster.kill(node)
    found, rng = survey(archive, reads_all=True), random.Random(1)
    assert not found.problems
    checked = 0
    for one in found.backups:
        chain = archive.chain(one.moment)
        for low, high in one.restores:
            for moment in {low, high, rng.randint(low, high)}:
                engine = MemoryEngine()
                replayed(archive, chain, engine, moment)
                assert sum(number_in(engine, account) for account in ACCOUNTS) == 6000
                floor = max((counts for at, counts in floors if at <= moment), default=[])
                for teller, count in enumerate(floor):
                    assert number_in(engine, f"made:{teller}") >= count
                checked += 1
    print(len(found.backups), "backups,", checked, "moments,", floors[-1][1], found.restores)
    restore(archive, tmp_path / "then")
    with closing(quoit.connect(f"file:{tmp_path}/then")) as then:
        assert sum(map(int, then.mget(ACCOUNTS))) == 6000 and then.fcall("answer", 0) == 42
        assert then.dbsize() == len(then.keys()) >= 5060


def _back_up_during_trouble(cluster, db, bank, archive):
    """Returns (moment, what the tellers had counted before the backup began) for each backup."""
    floors, over, failures = [], threading.Event(), []

    def back_up():
        try:
            while not over.wait(0.5):
                counts = list(bank.acknowledged)
                floors.append((create(Source(db, 300), archive).moment, counts))
        except Exception as error:
            failures.append(error)

    def wait_for(condition):
        end_s = time.monotonic() + 300
        while not condition():
            assert time.monotonic() < end_s and not failures, failures
            time.sleep(0.1)

    def shards():
        return db.execute_command("HISTORY", "SHARDS")

    thread = threading.Thread(target=back_up)
    thread.start()
    try:
        for trouble in ("kill", "split", "kill", "merge", "split", "merge", "kill", "nothing"):
            done = len(floors)
            wait_for(lambda done=done: len(floors) > done + 1)
            if trouble == "kill":
                victim = cluster.leader(0) or cluster.nodes[0]
                cluster.kill(victim)
                wait_for(lambda done=done: len(floors) > done + 2)
                cluster.launch(victim)
                cluster.wait_ready()
            elif trouble != "nothing":
                before = shards()
                admin = cluster.nodes[0]["admin"]
                words = ["shard", trouble, str(before[2]), "--admin", admin]
                wait_for(lambda old=before, words=words: shards() != old or dispatch(words) == 0)
                wait_for(lambda old=before: len(shards()) != len(old))
    finally:
        over.set()
        thread.join()
    assert not failures
    return floors


@pytest.mark.long
def test_a_restored_sql_database_never_repeats_a_version(tmp_path, backup):
    def commit(db, version, text):
        length, page = 1 << 30, text.ljust(4096, b".")
        return db.execute_command("SQL.COMMIT", "shop", version, "me", 0, length, 70_000, page)

    place, url = tmp_path / "backups", f"file:{tmp_path}/data"
    with closing(quoit.connect(url)) as db:
        first = commit(db, 0, b"first")
        assert backup("create", place, "--url", url)[0] == 0
        kept = commit(db, first, b"kept")
        feed = [(one.key, one.type, one.value) for one in quoit.changes(db, block=False)]
        assert feed == [(b"shop", "string", None)] * 2
        assert backup("create", place, "--url", url)[0] == 0
        later = commit(db, kept, b"later")
    assert backup("restore", place, tmp_path / "then")[0] == 0
    with closing(quoit.connect(f"file:{tmp_path}/then")) as db:
        assert db.execute_command("SQL.READ", "shop", kept, 70_000)[0].startswith(b"kept")
        assert commit(db, kept, b"another") > later
        assert db.execute_command("SQL.PULL", "shop", later)[2] is None


def test_a_restore_without_room_for_its_first_flush_says_so(tmp_path, backup, monkeypatch):
    place, url, target = tmp_path / "backups", f"file:{tmp_path}/data", tmp_path / "target"
    with closing(quoit.connect(url)) as db:
        db.set("key", "v")
        backup("create", place, "--url", url)
    # As on a full disk, the node ends with its records only in the log.
    monkeypatch.setattr(Upkeep, "_empty_buffer", lambda _: None)
    code, error = backup("restore", place, target / "then")
    assert code == 1 and "full" in error["message"] and not list(target.iterdir())


@pytest.mark.parametrize(
    "option", ["colour=red", "max_connections=-1", "protocol=3&cache_config=1"]
)
def test_a_backup_reports_an_option_that_redis_py_refuses(tmp_path, backup, option):
    report = backup("create", tmp_path / "backups", "--url", f"memory:?{option}")[1]
    assert report["code"] == "USAGE"
    assert not (tmp_path / "backups").exists()
