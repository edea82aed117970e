"""Limits that docs/explanation/storage-and-damage.md states for real files."""

import errno
import os
import random
import shutil
import tracemalloc
from contextlib import closing

import pytest
from msgspec.structs import replace
from rocksdict import BottommostLevelCompaction, CompactOptions

from quoit.base.errors import BadRequest, DiskFull, EngineDamaged
from quoit.cli.config import settled
from quoit.cli.worker_settings import check_directory
from quoit.data.effects import index_keys
from quoit.data.record import STRING, encode_record
from quoit.runtime import alone, salvage
from quoit.runtime.disk import RealDisk
from quoit.runtime.lost import find_losses
from quoit.runtime.manifest import check_manifest
from quoit.runtime.quarantine import Quarantine
from quoit.runtime.spares import SparedEngine
from quoit.runtime.table_end import find_sessions, renew_ends
from quoit.shard.state import encode_state, state_key
from quoit.storage.engine import RocksEngine
from quoit.storage.log import Log
from tests.known_limits import beyond
from tests.sleeping import replace_sleep
from tests.unit.cli.test_repair_later_writes import repaired, spliced_jobs
from tests.unit.runtime.test_limits_of_a_salvage import KEYS, STATE, damage, lost_among, start
from tests.unit.runtime.test_lost_pages import PAGES, add_table, opened
from tests.unit.runtime.test_passing_read_errors import Outage, fail_preads
from tests.unit.runtime.test_salvage import log_between
from tests.unit.runtime.test_spares import tables, wait_until
from tests.unit.runtime.test_table_end import read_all
from tests.unit.storage.helpers import entries, update, write

BLOCK = 4096
SEGMENT_BYTES = 4 << 20


def fill_disk(monkeypatch, *, overwrites_in_place):
    """No block is free. Btrfs writes a reserved block in place only once, and then needs a new one."""
    pwrite, fallocate = os.pwrite, os.posix_fallocate
    full = OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))

    def blocks(descriptor, offset, size):
        first, end = offset // BLOCK * BLOCK, -(-(offset + size) // BLOCK) * BLOCK
        if end - BLOCK >= os.fstat(descriptor).st_size:
            raise full
        return os.pread(descriptor, end - first, first)

    def write_blocks(descriptor, data, offset):
        if any(blocks(descriptor, offset, len(data))) and not overwrites_in_place:
            raise full
        return pwrite(descriptor, data, offset)

    def reserve(descriptor, offset, size):
        blocks(descriptor, offset, size)
        fallocate(descriptor, offset, size)

    monkeypatch.setattr(os, "pwrite", write_blocks)
    monkeypatch.setattr(os, "posix_fallocate", reserve)
    monkeypatch.setattr(RealDisk, "free_bytes", lambda disk: 0)


@pytest.fixture(
    params=["ext4", beyond("the reserve does not work on Btrfs", "Btrfs", raises=DiskFull)]
)
def full_log(request, tmp_path, monkeypatch):
    """A log with one entry and its reserve, on a disk that other programs have filled."""
    log, _ = Log.open(RealDisk(str(tmp_path)), SEGMENT_BYTES)
    with closing(log):
        write(log, update(0, entries(1, 2), hard=(1, 1)))
        assert log.reserve()
        fill_disk(monkeypatch, overwrites_in_place=request.param == "ext4")
        yield log


def test_the_log_writes_into_its_reserve(full_log):
    write(full_log, update(0, entries(2, 3)))


def test_the_log_starts_in_its_reserve(full_log, tmp_path):
    full_log.close()
    log, recovery = Log.open(RealDisk(str(tmp_path)), SEGMENT_BYTES)
    log.close()
    assert recovery.shards[0].entries == entries(1, 2)


@pytest.mark.parametrize(
    "blocks",
    [2, beyond("a table with one block of records gets no new end", 1, raises=EngineDamaged)],
)
def test_a_table_without_its_footer_can_be_read_again(tmp_path, blocks):
    """The footer has a number that changes all checksums. One block fits any number, even if damaged."""
    rng = random.Random(1)
    records = {key: rng.randbytes(BLOCK) for key in KEYS[:blocks]}
    with closing(RocksEngine(str(tmp_path))) as engine:
        engine.fill(dict(records))
        engine.flush()
    (table,) = tmp_path.glob("*.sst")
    table.write_bytes(table.read_bytes()[:-50] + bytes(50))
    renew_ends(tmp_path, find_sessions(tmp_path))
    assert read_all(tmp_path) == records


def without_filters(open_engine):
    def opening(data):
        engine = open_engine(data)
        # A scan does not use the filters.
        engine.get = lambda key: dict(engine.scan(key, key + b"\0")).get(key)
        return engine

    return opening


@pytest.mark.slow
@pytest.mark.parametrize("failures", [1, beyond("a salvage reads a filter only twice", 2)])
def test_an_unreadable_filter_hides_no_key_of_an_older_table(tmp_path, monkeypatch, failures):
    key = KEYS[0]
    add_table(tmp_path, 0, STATE, [key])
    damage(tmp_path, add_table(tmp_path, 0, replace(STATE, applied_index=9), KEYS[1:]))
    with monkeypatch.context() as patch:
        for name in ("open_damaged", "MendedEngine")[:failures]:
            patch.setattr(salvage, name, without_filters(getattr(salvage, name)))
        # The log cannot replace the damaged table.
        Quarantine(str(tmp_path), alone=True, node=1).repair(lambda: log_between(9, 9), 1)
    assert lost_among(tmp_path, KEYS[1:])
    if not lost_among(tmp_path, [key]):
        with opened(tmp_path) as engine:
            assert engine.read(key) == b"p"


@pytest.mark.slow
@pytest.mark.parametrize(
    "is_copied",
    [True, beyond("the copy names a table that is gone", False, raises=pytest.fail.Exception)],
)
def test_a_cut_manifest_is_noticed_after_the_newest_table_was_deleted(tmp_path, is_copied):
    data = tmp_path / "data"
    # With so little room, merged tables do not wait for the next copy.
    with closing(SparedEngine(str(data), lambda: 200 << 20)) as engine:
        (manifest,) = data.glob("MANIFEST-*")
        empty = manifest.read_bytes()
        engine.fill({b"ma": b"kept"})
        engine.flush()
        older = tables(data)
        engine.fill({b"mz": None})
        engine.flush()
        options = CompactOptions()
        options.set_bottommost_level_compaction(BottommostLevelCompaction.force())
        engine._rocks.db.compact_range(b"mz", b"n", options)
        assert engine.levels().keys() == older
        wait_until(lambda: tables(data) == older)
        if is_copied:
            engine.keep()
        crashed = shutil.copytree(data, tmp_path / "crashed")
    (crashed / manifest.name).write_bytes(empty)
    with pytest.raises(EngineDamaged):
        check_manifest(crashed)


@pytest.mark.slow
@pytest.mark.parametrize("seconds", [0.5, beyond("a salvage tries a block for only a second", 60)])
def test_no_key_stays_lost_after_the_disk_has_recovered(tmp_path, monkeypatch, seconds):
    table = add_table(tmp_path, 0, STATE, KEYS)
    table.write_bytes(damage(tmp_path, table))
    outage = Outage()
    outage.left_s = seconds
    with monkeypatch.context() as patch:
        replace_sleep(patch, outage.sleep)
        fail_preads(table, outage, patch)
        start(tmp_path)
    assert not lost_among(tmp_path, KEYS)


@pytest.mark.slow
@pytest.mark.parametrize(
    "has_index", [True, beyond("only the expiry index says when a lost key ends", False)]
)
def test_a_lost_key_ends_at_its_expiry_time(tmp_path, has_index):
    record = {KEYS[0]: encode_record(STRING, 1, 5_000, b"")}
    # A large page fills the bad block, so that the index begins another one.
    page = {PAGES[0]: bytes(BLOCK if has_index else 1)}
    with closing(SparedEngine(str(tmp_path / "data"))) as engine:
        engine.write(
            [([], {state_key(0): encode_state(STATE), **record, **page, **index_keys(record)})]
        )
        engine.flush()
    damage(tmp_path, max((tmp_path / "data").glob("*.sst")))
    start(tmp_path)
    assert find_losses(tmp_path)[1]
    assert not lost_among(tmp_path, record)


@pytest.mark.slow
@pytest.mark.parametrize(
    "elements", [1_000, beyond("a repair reads a changed collection into memory", 15_000)]
)
def test_a_repair_checks_a_list_with_little_memory(tmp_path, monkeypatch, elements):
    bridge, peaks = alone.bridge, []

    def measured(*args, **options):
        tracemalloc.start()
        try:
            return bridge(*args, **options)
        finally:
            peaks.append(tracemalloc.get_traced_memory()[1])
            tracemalloc.stop()

    monkeypatch.setattr(alone, "bridge", measured)
    stored = spliced_jobs({}, 50, 0, elements).items
    assert repaired(tmp_path, spliced_jobs(stored, 200, 1, 0), stored)
    assert max(peaks) < 2 << 20


@pytest.mark.parametrize(
    "has_list",
    [True, beyond("only workers.json tells of the workers", False, raises=pytest.fail.Exception)],
)
def test_no_new_node_begins_beside_the_directories_of_workers(tmp_path, has_list):
    (tmp_path / "worker-1").mkdir()
    (tmp_path / "worker-1" / "node.json").touch()
    if has_list:
        (tmp_path / "workers.json").write_text('{"node_id": 1, "workers": 2}')
    with pytest.raises(BadRequest, match="workers"):
        check_directory(settled({"data_dir": str(tmp_path)}))


@pytest.mark.slow
@pytest.mark.parametrize(
    "rewrites", [False, beyond("a plain copy can lack the tables that its manifest names", True)]
)
def test_an_unchecked_copy_of_a_running_engine_has_its_keys(tmp_path, rewrites):
    """See docs/how-to/run-a-cluster.md. `cp` finds each file that it has listed, so it reports no error."""
    data, copy = tmp_path / "data", tmp_path / "copy"
    add_table(tmp_path, 0, STATE, KEYS)
    with closing(SparedEngine(str(data))) as engine:
        shutil.copytree(data, copy / "data", ignore=shutil.ignore_patterns("MANIFEST-*", "spare"))
        if rewrites:
            engine.erase()
            engine.keep()
        (manifest,) = data.glob("MANIFEST-*")
        shutil.copy(manifest, copy / "data")
        shutil.copytree(data / "spare", copy / "data" / "spare")
    try:
        lost_among(copy, KEYS)
    except EngineDamaged as error:
        Quarantine(str(copy), alone=True).ask_for_salvage(error)
        start(copy)
    assert len(lost_among(copy, KEYS)) == 0
