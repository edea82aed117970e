"""Builds the directory of a new store from the data of an old one.

The store has one node and one shard, like any new `file:` directory. It is built beside its final place and
renamed at the end, so that no node starts with half of the data.
"""

import asyncio
import errno
import os
import shutil
import tempfile
import threading
import time
from collections import Counter
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor, wait
from contextlib import closing, suppress
from itertools import islice
from pathlib import Path

import msgspec

from quoit.backup.errors import BackupError, Conflict, NoRoom, NotDurable
from quoit.backup.place import sync
from quoit.base.errors import BadRequest
from quoit.base.limits import SLOTS
from quoit.base.slots import META_DB
from quoit.cluster.command import RECORD_KEY, record_in
from quoit.cluster.state import ClusterState, decode_cluster, encode_cluster
from quoit.data.effects import index_keys
from quoit.data.keys import MAIN
from quoit.data.record import decode_record, encode_record
from quoit.data.scripts.library import libraries_range
from quoit.data.tally import keys_of_databases
from quoit.node.config import NodeConfig, PeerAddress
from quoit.runtime.disk import RealDisk
from quoit.runtime.driver import Driver
from quoit.runtime.foreign_data import check_not_inside
from quoit.runtime.options import NodeOptions
from quoit.runtime.record_file import write_record
from quoit.runtime.spares import SparedEngine
from quoit.shard.history_clock import HISTORY_LEVEL
from quoit.shard.splitting import Census
from quoit.shard.state import decode_state, encode_state, state_key
from quoit.storage.api import Engine

__all__ = ["build_store"]

_RECORDS = 5000
_PART_BYTES = 4 * 1024 * 1024
_FULL = "cannot create the new store: the disk is full; make room"
_START_S = 120.0
_POLL_S = 0.005
_NAME_LETTERS = 58
"""An unfinished store keeps so much of its name, which then fits into 255 bytes in any alphabet."""


def build_store(
    directory: Path, fill: Callable[[Engine], int], moment: int, old: ClusterState
) -> int:
    """Build a store with the users and settings of `old` in a directory that is empty or missing, and return
    the number of its keys. `fill` writes the records and pages as of `moment`, and returns a write counter
    that is not below any of their versions and generations. Raises BackupError or OSError."""
    # Before Python 3.13, `resolve` raises RuntimeError for a loop of links.
    named, directory = directory, Path(os.path.realpath(directory))
    if directory.exists() and (not directory.is_dir() or any(directory.iterdir())):
        raise Conflict(f"{directory} is not empty, so nothing was restored; name a new directory")
    if os.path.ismount(directory):
        raise Conflict(f"{directory} is a mount point; name a new directory inside it")
    try:
        check_not_inside(named)
    except BadRequest as error:
        raise Conflict(str(error)) from None
    directory.parent.mkdir(parents=True, exist_ok=True)
    building = _create_beside(directory)
    try:
        shard = _run_node(building)
        with closing(
            SparedEngine(str(building / "data"), RealDisk(str(building)).free_bytes)
        ) as engine:
            if engine.get(RECORD_KEY) is None:
                # A node ends without an error if its last flush has no room.
                raise NoRoom(_FULL)
            seq = fill(engine)
            state = decode_state(engine.get(state_key(shard)))
            # The old store has gone on counting. Clients that still have pages of a SQLite
            # database from there must never meet the same version again.
            seq = max(seq, time.time_ns() // 1000)
            # Without an origin, the store's own history begins with its first write.
            state.counts, state.seq, state.moment = _index(engine), seq, moment
            # The data count as an entry that no log has. Otherwise a node that loses its engine would apply
            # its log again, and believe that it has everything.
            state.applied_index += 1
            engine.write([([], {state_key(shard): encode_state(state)})])
            write_record(RealDisk(str(building)), _restore_record(engine, old))
            engine.flush()
        _run_node(building)  # This lets the log begin after that entry.
        building.rename(directory)
    finally:
        _remove(building)
    try:
        sync(directory.parent)
    except OSError as error:
        raise NotDurable(
            f"the store in {directory} is complete, but may not outlast a power cut ({error}); "
            "check the disk, and run `sync` before you use it"
        ) from error
    return sum(keys_of_databases(state.counts).values())


def _create_beside(directory: Path) -> Path:
    """Create the directory in which the store is built. Raises BackupError or OSError."""
    prefix = f".{directory.name[:_NAME_LETTERS]}.restoring-"
    try:
        return Path(tempfile.mkdtemp(prefix=prefix, dir=directory.parent))
    except OSError as error:
        if error.errno not in (errno.EACCES, errno.EROFS) or not os.access(directory, os.W_OK):
            raise
        raise BackupError(
            f"nothing was restored, because the store is built beside its target, and {directory.parent} "
            f"cannot be written ({error.strerror}); name a new directory inside {directory}"
        ) from error


def _remove(building: Path) -> None:
    """Remove the unfinished store, which is not encrypted, even if Ctrl-C is pressed once more."""
    try:
        shutil.rmtree(building, ignore_errors=True)
    except KeyboardInterrupt:
        shutil.rmtree(building, ignore_errors=True)
        raise


def _run_node(directory: Path) -> int:
    """Run the directory's node, or a new one, until it serves at a level that allows moments and users.
    Returns the id of its shard."""
    # Signals interrupt only the main thread, which then waits here. A node that was interrupted itself would
    # go on creating files while its directory is removed.
    given_up = threading.Event()
    with ThreadPoolExecutor(1) as thread:
        running = thread.submit(asyncio.run, _start_and_stop(directory, given_up))
        try:
            return running.result()
        finally:
            given_up.set()
            while not running.done():
                with suppress(KeyboardInterrupt):  # The first interrupt is raised after this loop.
                    wait([running])


async def _start_and_stop(directory: Path, given_up: threading.Event) -> int:
    config = NodeConfig(node_id=1, cluster_id="local", nodes=(PeerAddress(1, "n1"),))
    driver = Driver(
        NodeOptions(node=config, secret=b"", data_dir=str(directory), peer_port=0, restores=True)
    )
    await driver.start()
    try:
        member, end_s = driver.member, time.monotonic() + _START_S
        (shard,) = member.commands.router.all_shards
        while member.commands.level < HISTORY_LEVEL or shard not in member.shards.serving:
            is_late = time.monotonic() > end_s
            # Only the time-out decides, because a node that is short of room often gets ready anyway.
            if is_late and not member.disk.space.has_room:
                raise NoRoom(_FULL)
            if driver.failed.done() or given_up.is_set() or is_late:
                reason = driver.failed.result() if driver.failed.done() else "it does not start"
                raise BackupError(f"cannot create the new store: {reason}")
            await asyncio.sleep(_POLL_S)
    finally:
        await driver.stop()
    if driver.failed.done():
        raise BackupError(f"cannot create the new store: {driver.failed.result()}")
    return shard


def _index(engine: Engine) -> dict[int, int]:
    """Write the expiry index, and delete the libraries of all shards but the first. Returns the counts."""
    copies = [libraries_range(slot) for slot in range(1, SLOTS)]
    engine.write([([pair for pair in copies if next(engine.scan(*pair), None)], {})])
    records = engine.scan(MAIN, MAIN + bytes((META_DB,)))
    counts: Counter[int] = Counter()
    while part := _next_part(records):
        census = Census(iter(part.items()))
        census.step(_RECORDS)
        counts.update(census.total())
        engine.write([([], index_keys(part))])
    return dict(counts)


def _next_part(records: Iterator[tuple[bytes, bytes]]) -> dict[bytes, bytes]:
    """The next few records. Their size counts too, because one can hold a string of many megabytes."""
    part, size = {}, 0
    for key, raw in islice(records, _RECORDS):
        part[key] = raw
        size += len(key) + len(raw)
        if size >= _PART_BYTES:
            break
    return part


def _restore_record(engine: Engine, old: ClusterState) -> ClusterState:
    """Put the users and the settings into the new store's record, and return that."""
    raw = engine.get(RECORD_KEY) or b""
    record, stored = decode_cluster(record_in(raw) or b""), decode_record(raw)
    # The new store has no certificates, so it could not be reached without plain connections.
    settings = msgspec.structs.replace(old.settings, plain=True)
    record = msgspec.structs.replace(
        record, version=record.version + 1, users=old.users, settings=settings
    )
    raw = encode_record(stored.type, stored.version, 0, encode_cluster(record))
    engine.write([([], {RECORD_KEY: raw})])
    return record
