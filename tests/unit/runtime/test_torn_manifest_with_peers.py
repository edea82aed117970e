"""A power cut tears the last record of the manifest, or damage makes a complete record look like that."""

import asyncio
import errno
import os
import shutil
import tempfile
from contextlib import closing, suppress
from pathlib import Path

import pytest

from quoit.backup.rescue import rescue
from quoit.base.errors import EngineDamaged
from quoit.quorum.agreement import EFFECTS, Entry
from quoit.runtime import newest_tables
from quoit.runtime.disk import Shortage
from quoit.runtime.driver import Driver
from quoit.runtime.quarantine import Quarantine
from quoit.runtime.spares import SparedEngine
from quoit.shard.state import ShardState, encode_state, state_key
from quoit.storage.api import Recovery, ShardRecovery
from quoit.storage.engine import RocksEngine
from tests.known_limits import beyond
from tests.unit.runtime.test_driver import OK, Client, free_ports, options, run, until
from tests.unit.runtime.test_manifest import records

pytestmark = pytest.mark.slow


@pytest.mark.parametrize(("nodes", "rest"), [(1, "zeros"), (3, "missing"), (3, "zeros")])
def test_a_torn_record_of_the_manifest_causes_no_rebuild(tmp_path, nodes, rest):
    ports = free_ports(nodes)

    async def start(number):
        driver = Driver(options(tmp_path, number, ports, "rocks"))
        try:
            await driver.start()
        except EngineDamaged:
            driver.directory.lock.release()
            driver = Driver(options(tmp_path, number, ports, "rocks"))
            await driver.start()
        return driver

    async def life(command, expected):
        drivers = [await start(number) for number in range(1, nodes + 1)]
        try:
            assert not list(tmp_path.glob("*/data.damaged"))
            assert not any(driver.member.rebuilding for driver in drivers)
            assert await Client(drivers[0]).insist(*command.split()) == expected
        finally:
            await asyncio.gather(*(driver.stop() for driver in drivers))

    run(life, "SET a 1", OK)
    tear_manifests(tmp_path, rest)
    run(life, "GET a", b"$1\r\n1\r\n")


@pytest.mark.parametrize(
    ("torn", "patience_s"),
    [(1, 120), beyond("only voters that wait for a snapshot have the whole log", 2, 3)],
)
def test_a_shard_gets_a_leader_after_manifests_without_copies_were_torn(tmp_path, torn, patience_s):
    """The logs are too short for a rebuild. Node 3 has missed the last write, so it cannot lead instead.
    Three seconds are 20 election time-outs."""
    ports = free_ports(3)

    def driver_of(number):
        short = {"flush_log_bytes": 1_000, "log_tail_entries": 1, "log_tail_bytes": 1}
        return Driver(options(tmp_path, number, ports, "rocks", **short))

    async def start(number):
        driver = driver_of(number)
        try:
            await driver.start()
        except EngineDamaged:
            driver.directory.lock.release()
            driver = driver_of(number)
            await driver.start()
        return driver

    async def life(work, *numbers):
        drivers = [await start(number) for number in numbers]
        try:
            await work(drivers)
        finally:
            await asyncio.gather(*(driver.stop(0) for driver in drivers))

    async def write(drivers):
        client = Client(drivers[0])
        while not all(driver.node.replicas[0].core.first_index > 5 for driver in drivers):
            await client.insist("SET", "filler", "x" * 1_000)

    async def write_last(drivers):
        await Client(drivers[0]).insist("SET", "a", "1")

    async def read(drivers):
        with suppress(TimeoutError):
            async with asyncio.timeout(patience_s):
                replies.append(await Client(drivers[2]).insist("GET", "a"))

    replies = []
    run(life, write, 1, 2, 3)
    run(life, write_last, 1, 2)
    for number in range(1, torn + 1):
        shutil.rmtree(tmp_path / f"n{number}" / "data" / "spare")
        tear_manifests(tmp_path, "zeros", f"n{number}")
    run(life, read, 1, 2, 3)
    assert replies == [b"$1\r\n1\r\n"]


def tear_manifests(place, rest, nodes="*"):
    """Append the first bytes of a record to each node's manifest. The `rest` is "zeros" or "missing"."""
    for manifest in place.glob(f"{nodes}/data/MANIFEST-*"):
        data = manifest.read_bytes()
        record = data[records(data)[-1] :]
        written = record[:8].ljust(len(record) if rest == "zeros" else 0, b"\0")
        manifest.write_bytes(data + written)


def files_in(place):
    return {path: path.is_file() and path.read_bytes() for path in place.rglob("*")}


@pytest.mark.parametrize(
    ("starts", "rest"), [(True, "zeros"), (False, "zeros"), (False, "missing")]
)
def test_a_directory_with_a_torn_manifest_can_be_rescued(tmp_path, monkeypatch, starts, rest):
    ports = free_ports(2)

    async def life(*numbers):
        drivers = [Driver(options(tmp_path, number, ports, "rocks")) for number in numbers]
        for driver in drivers:
            await driver.start()
        try:
            if len(drivers) > 1:
                assert await Client(drivers[0]).insist("SET", "a", "1") == OK
                await until(lambda: drivers[0].member.cluster.state.nodes)
        finally:
            await asyncio.gather(*(driver.stop() for driver in drivers))

    run(life, 1, 2)
    tear_manifests(tmp_path, rest)
    if starts:
        run(life, 1)
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(tempfile, "tempdir", tempfile.mkdtemp(dir=tmp_path))
    before = files_in(tmp_path / "n1" / "data")
    assert rescue([Path("n1")], tmp_path / "new").keys == 1
    assert starts or files_in(tmp_path / "n1" / "data") == before
    assert not files_in(Path(tempfile.gettempdir()))


def spoil_last_change(place, *, merges=False, spare="older", marks=False):
    """Make an engine that has flushed shard 0 at index 20, and then merges its tables or flushes
    index 30. The end of that change becomes zeros. With `marks`, index 30 is marked as incomplete.
    Returns the tables from before the change."""
    data, before = place / "data", place / "before"

    def flush(index):
        state = encode_state(ShardState(applied_index=index, incomplete=marks and index == 30))
        engine.write([([], {state_key(0): state, b"key": b"%d" % index})])
        engine.flush()

    data.mkdir(exist_ok=True)
    with closing(SparedEngine(str(data))) as engine:
        for key in (b"a", b"b"):
            engine.write([([], {key: b"a table that a scan of the state records does not open"})])
            engine.flush()
            engine._rocks.db.compact_range(key, key)
        flush(20)
        shutil.copytree(data, before)
        if merges:
            engine.erase()
        else:
            flush(30)
    (manifest,) = data.glob("MANIFEST-*")
    content, at = manifest.read_bytes(), (before / manifest.name).stat().st_size
    manifest.write_bytes(content[: at + 20].ljust(len(content), b"\0"))
    if spare == "older manifest":
        shutil.copy(before / "spare" / manifest.name, data / "spare")
    elif spare != "current":
        shutil.rmtree(data / "spare")
    if spare == "older":
        shutil.copytree(before / "spare", data / "spare")
    return [shutil.copyfile(table, data / table.name) for table in before.glob("*.sst")]


def log_with(*starts, damaged=False):
    """A log in which shard N has the entries behind `starts[N]`, up to index 30."""
    shards = {shard: ShardRecovery.empty(shard) for shard in range(len(starts))}
    for log, start in zip(shards.values(), starts, strict=True):
        log.compacted = (start, 1)
        log.entries = [
            Entry(index=at, term=1, kind=EFFECTS, data=b"") for at in range(start + 1, 31)
        ]
    return Recovery(shards, damaged)


def assert_left_alone(place, log, *, alone=False):
    before = files_in(place)
    if not alone:
        with newest_tables.before_torn_record(place / "data", lambda: log) as engine:
            assert engine is None
    assert not Quarantine(str(place), alone=alone).avoid_rebuild(lambda: log)
    assert files_in(place) == before


@pytest.mark.parametrize("merges", [False, True])
@pytest.mark.parametrize("starts", [(20,), (20, 0)], ids=["plain", "new replica"])
def test_a_record_is_cut_off_if_the_log_and_the_older_tables_have_all(tmp_path, merges, starts):
    spoil_last_change(tmp_path, merges=merges)
    assert Quarantine(str(tmp_path), alone=False).avoid_rebuild(lambda: log_with(*starts))
    assert not (tmp_path / "data" / "older").exists()
    with closing(RocksEngine(str(tmp_path / "data"))) as engine:
        assert engine.get(b"key") == b"20"


@pytest.mark.parametrize("merges", [False, True])
def test_a_rescue_reads_the_older_tables_and_changes_no_file(tmp_path, merges):
    spoil_last_change(tmp_path, merges=merges)
    before = files_in(tmp_path)
    with newest_tables.before_torn_record(tmp_path / "data", lambda: log_with(20)) as engine:
        assert engine.get(b"key") == b"20"
        assert engine.get(b"a")
    assert files_in(tmp_path) == before


def test_a_rescue_names_the_directory_of_a_damaged_table(tmp_path):
    """People have to know which one to leave out."""
    _, table, _ = sorted(spoil_last_change(tmp_path))
    table.write_bytes(b"spoiled" + table.read_bytes()[7:])
    reading = newest_tables.before_torn_record(tmp_path / "data", lambda: log_with(20))
    with pytest.raises(EngineDamaged) as raised, reading as engine:
        engine.get(b"b")
    assert str(table) in str(raised.value)


def test_a_rescue_does_not_ignore_a_flush_that_has_marked_a_replica(tmp_path):
    spoil_last_change(tmp_path, spare="older manifest", marks=True)
    with newest_tables.before_torn_record(tmp_path / "data", lambda: log_with(20)) as engine:
        assert engine is None


@pytest.mark.parametrize(
    "log",
    [log_with(21), log_with(20, 1), log_with(), log_with(20, damaged=True)],
    ids=["shortened", "shortened for a new replica", "empty", "damaged"],
)
def test_a_flush_stays_if_the_log_cannot_repeat_it(tmp_path, log):
    spoil_last_change(tmp_path)
    assert_left_alone(tmp_path, log)


def test_a_merge_stays_if_one_of_its_inputs_is_gone(tmp_path):
    sorted(spoil_last_change(tmp_path, merges=True))[-2].unlink()
    assert_left_alone(tmp_path, log_with(0))


@pytest.mark.parametrize("merges", [False, True])
@pytest.mark.parametrize("spare", ["current", "missing"])
def test_a_record_stays_unless_the_spare_copy_ends_before_it(tmp_path, merges, spare):
    spoil_last_change(tmp_path, merges=merges, spare=spare)
    assert_left_alone(tmp_path, log_with(0))


def test_an_only_voter_leaves_the_record_to_its_salvage(tmp_path):
    spoil_last_change(tmp_path)
    assert_left_alone(tmp_path, log_with(0), alone=True)


def test_a_crash_after_the_cut_leaves_no_links_to_old_tables(tmp_path, monkeypatch):
    """The next start would open the engine at once, so nothing would remove them."""
    spoil_last_change(tmp_path)
    found = []
    monkeypatch.setattr(newest_tables, "cut_torn_tail", lambda data: found.extend(data.iterdir()))
    assert Quarantine(str(tmp_path), alone=False).avoid_rebuild(lambda: log_with(20))
    assert found and tmp_path / "data" / "older" not in found


@pytest.mark.parametrize(
    "spare", ["current", "older manifest", beyond("only the lost table has the mark", "older")]
)
def test_a_flush_stays_if_it_has_marked_a_replica_as_wrong(tmp_path, spare):
    spoil_last_change(tmp_path, spare=spare, marks=True)
    assert_left_alone(tmp_path, log_with(20))


def test_a_record_is_cut_off_although_the_log_was_once_damaged(tmp_path):
    spoil_last_change(tmp_path)
    log = log_with(20)
    log.amnesia = True
    assert Quarantine(str(tmp_path), alone=False).avoid_rebuild(lambda: log)


@pytest.mark.parametrize("has_returned", [False, True])
def test_a_replica_that_was_removed_before_it_was_whole_causes_no_rebuild(tmp_path, has_returned):
    """Its log stays marked as damaged, as after a move that was cancelled."""
    with closing(SparedEngine(str(tmp_path / "data"))) as engine:
        engine.write([([], {state_key(1): encode_state(ShardState(removed=True))})])
        engine.flush()
    spoil_last_change(tmp_path)
    log = log_with(20)
    removed = log.shards[1] = ShardRecovery.empty(1)
    removed.compacted, removed.damaged = (7, int(has_returned)), True
    assert Quarantine(str(tmp_path), alone=False).avoid_rebuild(lambda: log) != has_returned


def lack_descriptors(monkeypatch):
    """The next file that is written cannot be opened."""

    def write_bytes(path, data, real=Path.write_bytes):
        monkeypatch.setattr(Path, "write_bytes", real)
        raise OSError(errno.ENFILE, os.strerror(errno.ENFILE))

    monkeypatch.setattr(Path, "write_bytes", write_bytes)


def test_a_lack_of_descriptors_causes_no_rebuild(tmp_path, monkeypatch):
    spoil_last_change(tmp_path)
    quarantine = Quarantine(str(tmp_path), alone=False)
    lack_descriptors(monkeypatch)
    with suppress(Shortage):
        assert quarantine.avoid_rebuild(lambda: log_with(20))
        return
    assert quarantine.avoid_rebuild(lambda: log_with(20))


def test_a_rescue_does_not_take_a_lack_of_descriptors_for_damage(tmp_path, monkeypatch):
    """It would advise to leave the directory out."""
    spoil_last_change(tmp_path)
    lack_descriptors(monkeypatch)
    reading = newest_tables.before_torn_record(tmp_path / "data", lambda: log_with(20))
    with suppress(Shortage), reading as engine:
        assert engine is not None
