"""A node without peers whose engine has a bad block starts again by itself, and serves everything else."""

import asyncio
import random
import shutil
from concurrent.futures import Future
from pathlib import Path

import pytest

from quoit.base import limits
from quoit.base.errors import Corruption, DataLost, DiskFault, EngineDamaged
from quoit.cli import main as cli
from quoit.runtime.disk import RealDisk
from quoit.runtime.driver import Driver
from quoit.runtime.options import NodeOptions
from quoit.runtime.own_records import log_has_all, read_log
from quoit.runtime.quarantine import Quarantine
from quoit.runtime.spares import read_own
from tests.unit.runtime.test_driver import OK, Client, options, run

pytestmark = pytest.mark.slow

KEYS = 600
BLOCK = 4096


def value(number: int) -> str:
    return f"value {number} {random.Random(number).randbytes(40).hex()}"


def short(tmp_path: Path) -> NodeOptions:
    """The log forgets early what the engine has."""
    return options(
        tmp_path, engine="rocks", cache_bytes=0,
        flush_log_bytes=20_000, log_tail_entries=5, log_tail_bytes=1000,
    )  # fmt: skip


def long(tmp_path: Path) -> NodeOptions:
    return options(tmp_path, engine="rocks", cache_bytes=0)


async def wait_for_compaction(log, index: int) -> None:
    """A log forgets entries only after a flush, which runs in another thread. The next write syncs that."""
    async with asyncio.timeout(60):
        while log.compacted_index < index:
            await asyncio.sleep(0.005)


async def fill(node: NodeOptions) -> None:
    driver = Driver(node)
    await driver.start()
    client = Client(driver)
    for low in range(0, KEYS, 50):
        sent = [client.send("SET", f"k{number}", value(number)) for number in range(low, low + 50)]
        assert set(await asyncio.gather(*sent)) == {OK}
    if node.node.log_tail_entries < KEYS:
        await wait_for_compaction(driver.node.replicas[0].core.log, 1)
    await client.ask("RPUSH", "list", *[value(number) for number in range(200)])
    await driver.stop()


async def serve(node: NodeOptions) -> Driver:
    """Start the node as its process does, and read everything, until it no longer finds new damage."""
    for _ in range(3):
        driver = Driver(node)
        try:
            await driver.start()
        except EngineDamaged:
            assert driver.heals
            driver.directory.lock.release()
            continue
        client = Client(driver)
        while not all(replica.serving() for replica in driver.node.replicas.values()):
            if driver.failed.done():
                break
            await asyncio.sleep(0.005)
        for words in [("GET", f"k{number}") for number in range(KEYS)] + [
            ("LRANGE", "list", "0", "-1")
        ]:
            try:
                reply = client.send(*words)
            except EngineDamaged as error:
                driver.crash(error)  # As a client's connection does.
                break
            await asyncio.wait([reply, driver.failed], return_when=asyncio.FIRST_COMPLETED)
            if driver.failed.done():
                break
        if not driver.failed.done():
            return driver
        assert driver.heals, driver.failed.result()
        await driver.stop()
    raise AssertionError("the node finds damage again and again")


def spoil(data: Path, rng: random.Random, kind: str) -> None:
    files = sorted(path for path in data.glob(kind) if path.is_file() and path.stat().st_size)
    chosen = rng.choice(files)
    with open(chosen, "r+b") as file:
        block = rng.randrange(-(-chosen.stat().st_size // BLOCK))
        file.seek(block * BLOCK)
        size = len(file.read(BLOCK))
        file.seek(block * BLOCK)
        file.write(rng.randbytes(size))


@pytest.mark.parametrize(
    ("seed", "kind"),
    [(1, "*.sst"), *[pytest.param(n, "*", marks=pytest.mark.long) for n in range(2, 22)]],
)
def test_a_bad_block_costs_only_its_keys(tmp_path: Path, seed: int, kind: str) -> None:
    async def main() -> None:
        await fill(short(tmp_path))
        spoil(tmp_path / "n1" / "data", random.Random(seed), kind)
        driver = await serve(short(tmp_path))
        client = Client(driver)
        lost = []
        for number in range(KEYS):
            reply = (await client.ask("GET", f"k{number}")).decode()
            if reply.startswith("-LOST"):
                lost.append(f"k{number}")
            else:
                assert value(number) in reply
        if (await client.ask("EXISTS", "list")).startswith(b"-LOST"):
            lost.append("list")
        assert len(lost) < 100
        status = driver.member.status()
        assert not lost or "database 0" in status.lost
        while not driver.node.replicas[0].is_counted:
            await asyncio.sleep(0.005)
        assert await client.ask("DBSIZE") == b":%d\r\n" % (KEYS + 1 - len(lost))
        if lost:
            assert (await client.ask("MGET", "none", lost[0])).startswith(b"-LOST")
            assert await client.ask("SET", lost[0], "new") == OK
            assert await client.ask("GET", lost[0]) == b"$3\r\nnew\r\n"
            assert await client.ask("DEL", *lost) == b":%d\r\n" % len(lost)
            assert await client.ask("GET", lost[-1]) == b"$-1\r\n"
        assert await client.ask("DBSIZE") == b":%d\r\n" % (KEYS + 1 - len(lost))
        await driver.stop()

    run(main)


def test_nothing_is_lost_while_the_log_has_everything(tmp_path: Path) -> None:
    async def main() -> None:
        await fill(long(tmp_path))
        spoil(tmp_path / "n1" / "data", random.Random(1), "*.sst")
        driver = await serve(long(tmp_path))
        client = Client(driver)
        for number in range(KEYS):
            assert value(number).encode() in await client.ask("GET", f"k{number}")
        assert not driver.member.status().lost
        await driver.stop()

    run(main)


def test_nothing_is_lost_with_the_newest_table_while_the_log_has_its_changes(
    tmp_path: Path,
) -> None:
    """The table has no spare copy, as if the power had failed before the node made one."""

    def node() -> NodeOptions:
        return options(
            tmp_path, engine="rocks", cache_bytes=0,
            flush_log_bytes=60_000, log_tail_entries=5, log_tail_bytes=1000,
        )  # fmt: skip

    async def main() -> None:
        await fill(node())
        data = tmp_path / "n1" / "data"
        shutil.rmtree(data / "spare")
        newest = max(data.glob("*.sst"))
        newest.write_bytes(bytes(newest.stat().st_size))
        driver = await serve(node())
        client = Client(driver)
        for number in range(KEYS):
            assert value(number).encode() in await client.ask("GET", f"k{number}")
        assert not driver.member.status().lost
        await driver.stop()

    run(main)


def test_damage_to_log_and_engine_costs_no_write_that_either_has(tmp_path: Path) -> None:
    async def main() -> None:
        await fill(long(tmp_path))
        driver = Driver(long(tmp_path))
        await driver.start()
        assert await Client(driver).ask("SET", "late", "x") == OK  # Only the log has it.
        copy = tmp_path / "copy"
        shutil.copytree(
            tmp_path / "n1", copy / "n1", ignore=shutil.ignore_patterns("*sock*", "*.new")
        )
        await driver.stop()
        Quarantine(str(copy / "n1"), alone=True).found(EngineDamaged("block 7"), 1000, alone=True)
        with open(min((copy / "n1" / "log").glob("*.log")), "r+b") as file:
            file.seek(2000)  # The engine has what is there.
            file.write(b"xxxx")
        client = Client(await serve(long(copy)))
        assert await client.ask("GET", "late") == b"$1\r\nx\r\n"
        assert await client.ask("DBSIZE") == b":%d\r\n" % (KEYS + 2)
        assert "the log was damaged" in client.driver.member.status().mended
        await client.driver.stop()

    run(main)


@pytest.mark.parametrize("settling", [False, True])
def test_damage_that_the_log_meets_while_the_node_runs_costs_no_write(
    tmp_path: Path, settling: bool
) -> None:
    async def main() -> None:
        driver = Driver(long(tmp_path))
        await driver.start()
        client = Client(driver)
        for number in range(20):
            if settling and number == 5:
                # A flush has begun to empty the buffer, so later writes belong to the next one.
                assert not driver.directory.engine.settle(1)
            assert await client.ask("SET", f"k{number}", value(number)) == OK
        with open(min((tmp_path / "n1" / "log").glob("*.log")), "r+b") as file:
            file.seek(file.read().index(value(7).encode()))
            file.write(b"xxxx")
        driver.crash(Corruption("entry 7"))
        # The process ends here, without `stop`.
        copy = tmp_path / "copy"
        shutil.copytree(
            tmp_path / "n1", copy / "n1", ignore=shutil.ignore_patterns("*sock*", "*.new")
        )
        await driver.stop()
        client = Client(await serve(long(copy)))
        assert value(7).encode() in await client.ask("GET", "k7")
        assert await client.ask("DBSIZE") == b":20\r\n"
        await client.driver.stop()

    run(main)


def test_a_node_with_a_damaged_log_waits_until_a_slow_disk_has_all_that_is_in_memory(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """That is what was written during the last flush, and during the one that is under way."""

    async def main() -> None:
        driver = Driver(long(tmp_path))
        await driver.start()
        waits_s: list[float] = []
        with monkeypatch.context() as patch:
            patch.setattr(Future, "result", lambda self, timeout: waits_s.append(timeout))
            driver.crash(Corruption("entry 7"))
        await driver.stop()
        assert waits_s[0] * 5_000_000 >= 2 * limits.WRITTEN_IN_FLUSH_BYTES_MAX

    run(main)


def test_a_log_that_is_gone_does_not_replace_the_engine(tmp_path: Path) -> None:
    async def main() -> None:
        await fill(long(tmp_path))
        recovery = read_log(RealDisk(str(tmp_path / "n1" / "log")))
        own = read_own(tmp_path / "n1" / "data")
        assert log_has_all(recovery, 1, own)
        assert not log_has_all(read_log(RealDisk(str(tmp_path / "none"))), 1, own)
        recovery.shards[0].entries.pop()
        assert not log_has_all(recovery, 1, own)

    run(main)


@pytest.mark.parametrize("also", ["nothing", "data", "record.json*"])
def test_a_node_whose_log_is_gone_says_so_until_the_loss_is_accepted(
    tmp_path: Path, also: str
) -> None:
    place = tmp_path / "n1"
    run(lambda: fill(long(tmp_path)))
    for path in (place / "log", *place.glob(also)):
        shutil.rmtree(path) if path.is_dir() else path.unlink()
    shutil.copytree(place, tmp_path / "copy" / "n1")

    async def refused() -> None:
        driver = Driver(long(tmp_path / "copy"))
        with pytest.raises(DataLost, match=r"nothing is left of it.*--accept-loss"):
            await driver.start()
        driver.directory.engine.close()
        driver.directory.lock.release()

    async def served() -> None:
        client = Client(await serve(long(tmp_path)))
        assert await client.ask("SET", "new", "x") == OK
        assert await client.ask("DBSIZE") == b":%d\r\n" % (1 if also == "data" else KEYS + 2)
        await client.driver.stop()

    run(refused)
    run(refused)
    assert cli.dispatch(["repair", str(tmp_path / "copy" / "n1")]) == 5
    assert cli.dispatch(["repair", str(place), "--accept-loss"]) == 0
    run(served)


def test_a_first_start_that_ended_before_its_first_record_is_no_loss(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def fail(*args: object) -> None:
        raise DiskFault("the power fails")

    async def main() -> None:
        driver = Driver(long(tmp_path))
        with monkeypatch.context() as patch, pytest.raises(DiskFault):
            patch.setattr("quoit.storage.segments.Segments.write", fail)
            await driver.start()
        driver.directory.engine.close()
        driver.directory.lock.release()
        await fill(long(tmp_path))

    run(main)


@pytest.mark.parametrize("damage", ["first block", "a block", "a block, and stale copies", "all"])
def test_an_older_log_loses_no_newer_writes_in_silence(tmp_path: Path, damage: str) -> None:
    place = tmp_path / "n1"
    is_stale = "stale" in damage

    async def main() -> None:
        await fill(long(tmp_path))
        shutil.copytree(place, tmp_path / "before", ignore=shutil.ignore_patterns("*sock*"))
        driver = Driver(long(tmp_path))
        await driver.start()
        words = [
            word for number in range(KEYS) for word in (f"k{number}", value(-1 - number)[::-1])
        ]
        assert await Client(driver).ask("MSET", *words) == OK
        await driver.stop()
        # The node makes no copies while its disk is nearly full.
        for name in ("log", "data/spare") if is_stale else ("log",):
            shutil.rmtree(place / name)
            (tmp_path / "before" / name).rename(place / name)
        newest = max((place / "data").glob("*.sst"))
        with open(newest, "r+b") as file:
            file.seek(5 * BLOCK if damage.startswith("a block") else 0)
            file.write(bytes(newest.stat().st_size if damage == "all" else BLOCK))
        Quarantine(str(place), alone=True).found(EngineDamaged("block 7"), 1000, alone=True)
        client = Client(await serve(long(tmp_path)))
        status = client.driver.member.status()
        replies = [(await client.ask("GET", key)).decode() for key in words[::2]]
        await client.driver.stop()
        if damage == "all":
            assert "older than the data" in status.mended
            assert all(value(number) in reply for number, reply in enumerate(replies))
        else:
            others = [one for one, new in zip(replies, words[1::2], strict=True) if new not in one]
            assert status.lost and len(others) < KEYS // 4
            assert all(reply.startswith("-LOST") for reply in others)

    run(main)
