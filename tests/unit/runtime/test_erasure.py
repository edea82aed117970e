"""Deleted values leave all files of a node. The tests set the clock ahead, and search the files."""

import asyncio
import errno
import json
import os
import re
import secrets
import time
from contextlib import suppress
from types import SimpleNamespace

import pytest

import quoit
from quoit.base.errors import BadRequest, DiskFault
from quoit.cli import auto_join
from quoit.client.simulated import SimulatedCluster
from quoit.cluster.changes import SetState
from quoit.cluster.state import DECOMMISSIONING
from quoit.gateways.resp.gateway import RespGateway, RespSettings
from quoit.node.services import expiry, snapshots
from quoit.node.services.expiry import Expiry
from quoit.node.services.history import LOG, Question
from quoit.node.services.splitting import Splitting
from quoit.node.space import Space
from quoit.runtime import erasure
from quoit.runtime.directory import DirectoryLock
from quoit.runtime.disk import RealDisk
from quoit.runtime.driver import Driver
from quoit.runtime.seams import RealClock
from quoit.shard import forgetting
from quoit.shard.history_clock import HISTORY_LEVEL
from quoit.shard.receipts import LEVEL, Once, receipts_range
from quoit.storage import rocks
from quoit.storage.engine import RocksEngine
from tests.known_limits import beyond
from tests.unit.runtime.test_driver import Client, free_ports, options

DAY_MS = 86_400_000


@pytest.fixture
def later(monkeypatch):
    """Sets the clocks of all nodes ahead by some days."""
    ahead, real = [0], RealClock.wall_ms
    monkeypatch.setattr(RealClock, "wall_ms", lambda self: real(self) + sum(ahead))
    monkeypatch.setattr(erasure, "_LOOK_S", 0.01)
    return lambda days: ahead.append(int(days * DAY_MS))


def files_with(directory, word):
    """Compression may break up a word in a table, so any quarter of it counts."""
    parts = [word[at : at + 12].encode() for at in range(0, 48, 12)]
    found = []
    for place, _, names in os.walk(directory):
        for name in names:
            path = os.path.join(place, name)
            if os.path.isfile(path):
                # The rest of a log segment is empty. A running node may just have removed the file.
                with suppress(FileNotFoundError), open(path, "rb") as file:
                    data = file.read(1 << 20)
                    if any(part in data for part in parts):
                        found.append(os.path.relpath(path, directory))
    return found


async def until(holds):
    end = time.monotonic() + 120
    while not holds():
        assert time.monotonic() < end
        await asyncio.sleep(0.01)


async def flushed(driver):
    done = []
    driver.member.disk.when_flushed(done.append)
    await until(lambda: done)


async def erased(driver, since_ms):
    await until(lambda: driver.erasure.begun_ms > since_ms or driver.erasure.problem)
    assert not driver.erasure.problem
    assert not driver.failed.done()


@pytest.mark.slow
@pytest.mark.parametrize(
    ("nodes", "consensus"),
    [(1, "raft"), (3, "raft"), pytest.param(3, "paxos", marks=pytest.mark.long)],
)
def test_what_was_deleted_leaves_every_file_of_idle_nodes(tmp_path, later, nodes, consensus):
    words = {
        how: secrets.token_urlsafe(36) for how in ("del", "set", "hash", "ttl", "flush", "kept")
    }

    async def main():
        ports = free_ports(nodes)
        settings = {"shards": 2, "consensus": consensus, "election_timeout_us": 1_000_000}
        drivers = [
            Driver(options(tmp_path, n + 1, ports, "rocks", **settings)) for n in range(nodes)
        ]
        for driver in drivers:
            await driver.start()
        client = Client(drivers[0])

        async def do(*command):
            end = time.monotonic() + 120
            while (reply := await client.ask(*command)).startswith(b"-"):
                assert time.monotonic() < end, reply
            return reply

        async def flush_all():
            await until(lambda: len({str(applied(one)) for one in drivers}) == 1)
            for driver in drivers:
                await flushed(driver)

        await do("SET", "flush", words["flush"])
        await flush_all()
        await do("FLUSHALL")
        for how in ("del", "set", "kept"):
            await do("SET", how, words[how])
        await do("SET", "ttl", words["ttl"], "EX", "3600")
        await do("HSET", "hash", "f", words["hash"], *map(str, range(2000)))
        await flush_all()
        await until(lambda: any(".sst" in name for name in files_with(tmp_path, words["set"])))
        await do("GETDEL", "del")
        await do("SET", "set", "new", "GET")
        await do("DEL", "hash")
        await flush_all()
        for how, word in words.items():
            assert any("log" in name for name in files_with(tmp_path, word)), how
        # A follower's round may come before its leader has dropped the replies, but the next one cannot.
        for _ in range(min(nodes, 2)):
            before_ms = drivers[0].clock.wall_ms()
            later(3.5)
            for driver in drivers:
                await erased(driver, before_ms)
        assert words["kept"].encode() in await do("GET", "kept")
        for driver in drivers:
            await driver.stop()
        left = {how for how, word in words.items() if files_with(tmp_path, word)}
        assert left == {"kept"}

    asyncio.run(main())


@pytest.mark.long
def test_a_node_without_a_majority_erases_what_it_knows_to_be_deleted(tmp_path, later, monkeypatch):
    word = secrets.token_urlsafe(36)
    monkeypatch.setattr(erasure, "_CATCH_UP_S", 0.0)

    async def main():
        ports = free_ports(3)
        drivers = [Driver(options(tmp_path, n, ports, "rocks")) for n in (1, 2, 3)]
        for driver in drivers:
            await driver.start()
        for command in (("SET", "a", word), ("DEL", "a")):
            while (await Client(drivers[0]).ask(*command)).startswith(b"-"):
                pass
        await until(lambda: any(0 in one.node.serving for one in drivers))
        left = next(one for one in drivers if 0 in one.node.serving)
        others = [one for one in drivers if one is not left]
        for driver in others:
            driver.runner.ended = True
        Client(left).send("SET", "b", "never committed")
        await until(lambda: not left.node.replicas[0].core.leader)
        later(4)
        await until(lambda: left.erasure.problem)
        assert "a replica is behind" in left.erasure.problem
        assert not files_with(left.options.data_dir, word)
        for driver in drivers:
            await driver.stop(0)

    asyncio.run(main())


@pytest.mark.slow
def test_no_round_counts_while_a_stuck_merge_keeps_a_deleted_value(tmp_path, later, monkeypatch):
    word = secrets.token_urlsafe(36)
    monkeypatch.setattr(erasure, "_CATCH_UP_S", 3.0)
    monkeypatch.setattr(Splitting, "_take", lambda self, offer: None)

    async def main():
        ports = free_ports(3)
        settings = {"shards": 2, "election_timeout_us": 1_000_000}
        drivers = [Driver(options(tmp_path, n, ports, "rocks", **settings)) for n in (1, 2, 3)]
        for driver in drivers:
            await driver.start()

        def have_reply():
            receipts = [one.member.disk.engine.scan(*receipts_range(1)) for one in drivers]
            return all(any(word.encode() in value for _, value in pairs) for pairs in receipts)

        def have_given():
            for one in drivers:
                if (replica := one.node.serving.get(1)) is not None:
                    one.runner.run(one.member.splitting.give, 1, 0, replica.state.epoch)
            return all(one.node.replicas[1].state.given for one in drivers)

        try:
            # Only a write that another node forwards gets a receipt.
            while not have_reply():
                await until(lambda: any(1 in one.node.serving for one in drivers))
                client = Client(next(one for one in drivers if 1 not in one.node.serving))
                await client.ask("SET", "a", word)
                await client.ask("GETDEL", "a")
                await asyncio.sleep(0.1)
            await until(have_given)
            before_ms = drivers[0].clock.wall_ms()
            later(4)
            rounds = [one.erasure for one in drivers]
            await until(lambda: all(one.problem or one.begun_ms > before_ms for one in rounds))
            assert have_reply()
            assert [one.problem for one in rounds if "merge" not in one.problem] == []
        finally:
            for driver in drivers:
                await driver.stop(0)

    asyncio.run(main())


def applied(driver):
    return sorted((shard, one.state.applied_index) for shard, one in driver.node.replicas.items())


@pytest.mark.slow
def test_a_round_that_was_interrupted_is_repeated_by_the_next_process(tmp_path, later):
    word = secrets.token_urlsafe(36)

    async def started():
        driver = Driver(options(tmp_path, engine="rocks"))
        await driver.start()
        return driver

    async def main():
        driver = await started()
        await Client(driver).ask("SET", "a", word)
        await Client(driver).ask("SET", "b", "stays")
        await driver.stop()
        driver = await started()
        await Client(driver).ask("DEL", "a")
        assert not driver.erasure.is_running
        await driver.stop()
        before_ms = driver.clock.wall_ms()
        later(4)
        driver = await started()
        assert driver.erasure.is_running
        await driver.stop()
        assert files_with(tmp_path, word)
        driver = await started()
        await erased(driver, before_ms)
        assert not files_with(tmp_path, word)
        await driver.stop()
        driver = await started()
        assert not driver.erasure.is_running
        assert await Client(driver).ask("GET", "b") == b"$5\r\nstays\r\n"
        await driver.stop()

    asyncio.run(main())


@pytest.mark.slow
def test_an_old_receipt_loses_its_reply_but_its_write_does_not_run_again(tmp_path, later):
    word = secrets.token_urlsafe(36)

    async def main():
        driver = Driver(options(tmp_path, engine="rocks"))
        await driver.start()
        await driver.serve_directory(RespGateway(RespSettings()))
        await until(lambda: driver.commands.level >= LEVEL)
        store = quoit.connect_async(f"file:{tmp_path}/n1")
        await store.set("a", word)
        await store.getdel("a")
        await store.aclose()
        receipts = driver.node.replicas[0].receipts
        (key,) = [key for key, one in receipts._applied.items() if word.encode() in one]
        again = Once(key[5:], int.from_bytes(receipts._applied[key][:8], "big"), is_again=True)
        before_ms = driver.clock.wall_ms()
        later(3.5)
        await erased(driver, before_ms)
        assert receipts.answer(again, [], None)[0].startswith(b"-UNKNOWN this was applied")
        assert not files_with(tmp_path, word)
        await driver.stop()

    asyncio.run(main())


@pytest.mark.slow
def test_a_round_after_a_long_freeze_waits_until_it_may_drop_replies(tmp_path, later, monkeypatch):
    word = secrets.token_urlsafe(36)
    # As in real operation, the replies are spared for twice as long as the replicas get to catch up.
    monkeypatch.setattr(erasure, "_CATCH_UP_S", 2.0)
    monkeypatch.setattr(forgetting, "FORGET_MS", 4000)
    frozen_us, now_us = [], RealClock.now_us
    monkeypatch.setattr(RealClock, "now_us", lambda self: now_us(self) + sum(frozen_us))

    async def main():
        driver = Driver(options(tmp_path, engine="rocks"))
        await driver.start()
        await driver.serve_directory(RespGateway(RespSettings()))
        await until(lambda: driver.commands.level >= LEVEL)
        store = quoit.connect_async(f"file:{tmp_path}/n1")
        await store.set("a", word)
        await store.getdel("a")
        await store.aclose()
        before_ms = driver.clock.wall_ms()
        frozen_us.append(4 * DAY_MS * 1000)
        later(4)
        try:
            await erased(driver, before_ms)
        finally:
            await driver.stop()
        assert not files_with(tmp_path, word)

    asyncio.run(main())


@pytest.mark.slow
def test_a_follower_waits_for_a_leader_that_drops_old_replies_late(tmp_path, later, monkeypatch):
    word = secrets.token_urlsafe(36)
    monkeypatch.setattr(forgetting, "FORGET_MS", 3000)

    async def main():
        ports = free_ports(3)
        drivers = [
            Driver(options(tmp_path, n, ports, "rocks", election_timeout_us=1_000_000))
            for n in (1, 2, 3)
        ]
        for driver in drivers:
            await driver.start()

        def have_reply():
            receipts = [one.member.disk.engine.scan(*receipts_range(0)) for one in drivers]
            return all(any(word.encode() in value for _, value in pairs) for pairs in receipts)

        try:
            await until(lambda: all(one.commands.level >= HISTORY_LEVEL for one in drivers))
            # Only a write that another node forwards gets a receipt.
            while not have_reply():
                client = Client(next(one for one in drivers if 0 not in one.node.serving))
                await client.insist("SET", "a", word)
                await client.insist("GETDEL", "a")
                await asyncio.sleep(0.1)
            for one in drivers:
                if (leader := one.node.serving.get(0)) is not None:
                    leader.receipts.forgetting.was_away(DAY_MS * 1000, one.clock.now_us())
            before_ms = drivers[0].clock.wall_ms()
            later(8)
            for driver in drivers:
                await erased(driver, before_ms)
        finally:
            for driver in drivers:
                await driver.stop(0)
        assert not files_with(tmp_path, word)

    asyncio.run(main())


@pytest.mark.slow
def test_a_round_that_cannot_remove_the_tables_says_so_and_does_not_count(
    tmp_path, later, monkeypatch
):
    async def main():
        driver = Driver(options(tmp_path, engine="rocks"))
        await driver.start()
        await Client(driver).ask("SET", "a", "1")
        monkeypatch.setattr(type(driver.directory.engine), "erase", lambda self: None)
        monkeypatch.setattr(erasure, "_PATIENCE_S", 0.3)
        begun_ms = driver.erasure.begun_ms
        later(4)
        await until(lambda: driver.erasure.problem or driver.erasure.begun_ms != begun_ms)
        assert json.loads((tmp_path / "n1/erased.json").read_text()) == {"begun_ms": begun_ms}
        await driver.stop()

    asyncio.run(main())


@pytest.mark.slow
def test_a_round_fails_if_the_disk_fills_up_in_the_middle_of_it(tmp_path, later, monkeypatch):
    """Otherwise nothing reports that the round is overdue, and the server of a `file:` store never ends."""
    full, free_bytes = [], RealDisk.free_bytes
    monkeypatch.setattr(RealDisk, "free_bytes", lambda self: 0 if full else free_bytes(self))

    def fill_disk(engine):
        patch.setattr(erasure, "_PATIENCE_S", 0.1)
        full.append(True)

    async def main():
        driver = Driver(options(tmp_path, engine="rocks"))
        await driver.start()
        await Client(driver).ask("SET", "a", "1")
        begun_ms = driver.erasure.begun_ms
        patch.setattr(RocksEngine, "erase", fill_disk)
        later(4)
        await until(lambda: driver.erasure.problem)
        assert driver.erasure.problem == "the disk is full"
        assert not driver.erasure.is_running
        patch.undo()
        full.clear()
        await until(lambda: driver.member.disk.space.has_room)
        driver.erasure.problem = ""
        later(1)
        await erased(driver, begun_ms)
        await driver.stop()

    with monkeypatch.context() as patch:
        asyncio.run(main())


@pytest.mark.slow
def test_no_step_of_a_round_needs_more_room_than_a_large_disk_keeps_free(tmp_path, monkeypatch):
    monkeypatch.setattr(rocks, "_TABLE_BYTES", 128 * 1024)
    engine = RocksEngine(str(tmp_path))
    engine.write([([], {b"%04d" % number: os.urandom(4096) for number in range(700)})])
    engine.flush()
    engine.erase()
    engine.close()
    # RocksDB begins a new LOG, in which it notes the size of each step.
    engine = RocksEngine(str(tmp_path))
    engine.erase()
    engine.close()
    steps = re.findall(r'"input_data_size": (\d+)', (tmp_path / "LOG").read_text())
    assert max(map(int, steps)) <= engine._room._step_bytes


@pytest.mark.long
def test_the_server_of_a_file_store_finishes_its_round_before_it_ends(tmp_path):
    word = secrets.token_urlsafe(36)

    def visit(work):
        with quoit.connect(f"file:{tmp_path}", idle_s=0) as store:
            work(store)
        asyncio.run(until(is_unused))

    def is_unused():
        try:
            DirectoryLock(tmp_path).release()
        except BadRequest:
            return False
        return True

    visit(lambda store: store.set("a", word))
    visit(lambda store: store.delete("a"))
    assert files_with(tmp_path, word)
    (tmp_path / "erased.json").write_text(f'{{"begun_ms":{int(time.time() * 1000) - 4 * DAY_MS}}}')
    visit(lambda store: store.ping())
    assert not files_with(tmp_path, word)


@pytest.mark.slow
def test_the_history_outlasts_a_round_but_not_the_promise(tmp_path, later):
    word = secrets.token_urlsafe(36)

    async def main():
        driver = Driver(options(tmp_path, 1, free_ports(1), "rocks"))
        await driver.start()
        client, member = Client(driver), driver.member
        await until(lambda: member.commands.level >= HISTORY_LEVEL and 0 in member.shards.serving)

        await log_after(driver, 0)
        assert await client.ask("SET", "key", word) == b"+OK\r\n"
        assert await client.ask("DEL", "key") == b":1\r\n"
        before_ms = driver.clock.wall_ms()
        later(3.5)
        await erased(driver, before_ms)
        assert {name.rpartition(".")[2] for name in files_with(tmp_path, word)} == {"old"}
        assert word.encode() in await log_after(driver, 0)
        later(3.4)
        await until(lambda: not files_with(tmp_path, word))
        assert (await log_after(driver, 0)).startswith(b"-GONE")
        await driver.stop()

    asyncio.run(main())


@pytest.mark.slow
@pytest.mark.parametrize(
    "ahead", [0, beyond("erasure can be late by the days that a clock was ahead", 2.5)]
)
def test_the_history_has_no_value_that_was_deleted_a_week_ago(tmp_path, later, ahead):
    """The clock is `ahead` by so many days during the last round before the deletion."""
    word = secrets.token_urlsafe(36)

    async def main():
        driver = Driver(options(tmp_path, 1, free_ports(1), "rocks"))
        await driver.start()
        client, member = Client(driver), driver.member
        await until(lambda: member.commands.level >= HISTORY_LEVEL and 0 in member.shards.serving)

        async def round_after(days):
            await log_after(driver, 0)
            before_ms = driver.erasure.begun_ms
            later(days)
            await erased(driver, before_ms)

        await round_after(3.5)
        later(-ahead)
        index = member.shards.replicas[0].state.applied_index
        await client.ask("SET", "key", word)
        await client.ask("DEL", "key")
        await round_after(3.5 + ahead)
        found = [word.encode() in await log_after(driver, index)]
        for days in (3.5 - ahead, ahead):
            later(days)
            member.retention.tick(driver.clock.now_us())
            found.append(word.encode() in await log_after(driver, index))
        await driver.stop()
        return found

    at_first, after_a_week, after_the_delay = asyncio.run(main())
    if not at_first or after_the_delay:
        pytest.fail("the history must have the value at first, and lose it after the delay")
    assert not after_a_week


@pytest.mark.slow
def test_a_round_does_not_count_while_a_follower_has_not_heard_of_a_deletion(
    tmp_path, later, monkeypatch
):
    word = secrets.token_urlsafe(36)

    async def main():
        ports = free_ports(3)
        drivers = [
            Driver(options(tmp_path, n, ports, "rocks", election_timeout_us=1_000_000))
            for n in (1, 2, 3)
        ]
        for driver in drivers:
            await driver.start()

        async def do(*command):
            while (await Client(drivers[0]).ask(*command)).startswith(b"-"):
                pass

        await do("SET", "a", word)
        await until(lambda: all(one.commands.level >= HISTORY_LEVEL for one in drivers))
        await until(lambda: len({str(applied(one)) for one in drivers}) == 1)
        away = min(drivers, key=lambda one: len(one.node.serving))
        drivers.remove(away)
        await away.stop()
        await do("DEL", "a")
        before_ms = away.clock.wall_ms()
        later(3.5)
        for driver in drivers:
            await erased(driver, before_ms)
        with monkeypatch.context() as patch:
            # The leader is busy with snapshots for other nodes.
            patch.setattr(snapshots, "TRANSFERS_MAX", 0)
            patch.setattr(erasure, "_CATCH_UP_S", 1.0)
            back = Driver(away.options)
            await back.start()
            await until(lambda: back.erasure.problem or back.erasure.begun_ms > before_ms)
        assert files_with(back.options.data_dir, word)
        assert "a replica is behind" in back.erasure.problem
        later(0.5)
        await until(lambda: back.erasure.begun_ms > before_ms)
        assert not files_with(back.options.data_dir, word)
        for driver in (back, *drivers):
            await driver.stop(0)

    asyncio.run(main())


@pytest.mark.slow
def test_a_round_names_expired_data_that_cannot_be_deleted(tmp_path, later, monkeypatch):
    """That happens if a damaged disk has lost the page with an expired field."""
    monkeypatch.setattr(erasure, "_CATCH_UP_S", 0)
    monkeypatch.setattr(erasure.Erasure, "_is_current", lambda self: True)
    monkeypatch.setattr(erasure.Erasure, "_has_reached", lambda self, goals: True)
    monkeypatch.setattr(Expiry, "has_expired", lambda self, before_ms: True)

    async def main():
        driver = Driver(options(tmp_path, engine="rocks"))
        await driver.start()
        since_ms = driver.erasure.begun_ms
        later(4)
        await until(lambda: driver.erasure.problem or driver.erasure.begun_ms > since_ms)
        await driver.stop()
        assert "delete the hashes for which HLEN answers LOST" in driver.erasure.problem

    asyncio.run(main())


@pytest.mark.slow
def test_a_round_that_cannot_be_recorded_does_not_say_that_the_node_stops(tmp_path, later):
    async def main():
        driver = Driver(options(tmp_path, engine="rocks"))
        await driver.start()
        (tmp_path / "n1" / "erased.json.new").mkdir()
        later(30)
        await until(lambda: driver.erasure.problem)
        assert await Client(driver).ask("SET", "a", "1") == b"+OK\r\n"
        await driver.stop()
        return driver.erasure.problem

    assert asyncio.run(main()) == "opening erased.json.new: Is a directory"


@pytest.mark.slow
def test_a_round_waits_until_a_replaced_leader_has_caught_up():
    cluster = SimulatedCluster()
    old, goals = cluster.leader("a"), {}
    served = cluster.served[old]
    parts = SimpleNamespace(_member=served.member, _runner=SimpleNamespace(run=served.machine.post))
    cluster.pause(old)
    cluster.run(3)
    assert cluster.leader("a") != old
    cluster.partition(old)
    assert all(one.core.is_leader for one in served.member.shards.replicas.values())
    assert not erasure.Erasure._has_reached(parts, goals)
    cluster.resume(old)
    for _ in range(5):
        assert not erasure.Erasure._has_reached(parts, goals)
        cluster.run(0.01)
    cluster.heal()
    for _ in range(10):
        erasure.Erasure._has_reached(parts, goals)
        cluster.run(1)
    assert erasure.Erasure._has_reached(parts, goals)


@pytest.mark.slow
@pytest.mark.parametrize(
    "name", ["data/unreadable-000012.sst.orig", "data.new/000012.sst", "data/beside.new/000012.sst"]
)
def test_a_round_names_what_a_salvage_has_left_behind(tmp_path, name):
    async def main():
        driver = Driver(options(tmp_path, engine="rocks"))
        await driver.start()
        left, now_ms = tmp_path / "n1" / name, driver.clock.wall_ms() + 1
        left.parent.mkdir(exist_ok=True)
        left.touch()
        await driver.erasure._try(now_ms)
        problem = driver.erasure.problem
        assert driver.erasure.begun_ms == now_ms
        left.unlink()
        await driver.erasure._try(now_ms)
        await driver.stop()
        assert str(left).removesuffix("/000012.sst") in problem
        assert not driver.erasure.problem

    asyncio.run(main())


@pytest.mark.slow
def test_a_round_neither_erases_nor_names_the_files_of_a_refused_start(tmp_path):
    """A limit: docs/how-to/audit-and-erase.md"""
    word, directory = secrets.token_urlsafe(36), tmp_path / "n1"

    async def started_with_word():
        driver = Driver(options(tmp_path, engine="rocks"))
        await driver.start()
        assert await Client(driver).ask("SET", "a", word) == b"+OK\r\n"
        return driver

    async def main():
        await (await started_with_word()).stop()
        auto_join._set_aside(directory)
        (aside,) = directory.glob("refused-*")
        kept = {f"{aside.name}/{name}" for name in files_with(aside, word)}
        driver = await started_with_word()
        await Client(driver).ask("DEL", "a")
        assert set(files_with(directory, word)) > kept
        await driver.erasure._try(driver.clock.wall_ms() + 1)
        await driver.stop()
        assert not driver.erasure.problem
        assert kept and set(files_with(directory, word)) == kept

    asyncio.run(main())


@pytest.mark.slow
def test_a_round_does_not_wait_for_files_that_only_look_like_tables(tmp_path, monkeypatch):
    """An archive from macOS has such a file beside each table."""
    monkeypatch.setattr(erasure, "_PATIENCE_S", 20.0)

    async def main():
        driver = Driver(options(tmp_path, engine="rocks"))
        await driver.start()
        foreign = tmp_path / "n1/data/._000012.sst"
        foreign.write_bytes(b"attributes")
        await driver.erasure._try(driver.clock.wall_ms() + 1)
        await driver.stop()
        assert not driver.erasure.problem
        assert foreign.exists()

    asyncio.run(main())


async def log_after(driver, index):
    """The reply to HISTORY LOG for shard 0."""
    replies = []
    while not replies or replies[-1].startswith(b"-TRYAGAIN"):
        count = len(replies)
        driver.member.history.ask(Question(LOG, 0, index), replies.append)
        driver.kick()
        await until(lambda count=count: len(replies) > count)
        await asyncio.sleep(0.01)
    return replies[-1]


@pytest.mark.slow
@pytest.mark.parametrize("cause", ["none", "failed rounds", "a lower setting"])
def test_an_overdue_round_costs_even_the_newest_history(tmp_path, later, monkeypatch, cause):
    """The manual states this limit. A segment counts as old as the last complete round."""
    monkeypatch.setattr(erasure, "_LOOK_S", 1e9)  # The test runs the rounds itself.

    async def main():
        driver = Driver(options(tmp_path, 1, free_ports(1), "rocks"))
        await driver.start()
        if cause == "failed rounds":
            monkeypatch.setattr(erasure, "_CATCH_UP_S", 0)
            monkeypatch.setattr(Expiry, "has_expired", lambda self, before_ms: True)
        for days in (3, 2, 2):
            await log_after(driver, 0)
            await driver.erasure._try(driver.clock.wall_ms())
            later(days)
        if cause == "a lower setting":
            driver.member.retention.settings = lambda: (1 << 30, 2)
        index = driver.node.replicas[0].state.applied_index
        assert await Client(driver).ask("SET", "a", "just written") == b"+OK\r\n"
        await driver.erasure._try(driver.clock.wall_ms())
        driver.member.retention.tick(driver.clock.now_us())
        reply = await log_after(driver, index)
        await driver.stop()
        assert (b"just written" if cause == "none" else b"-GONE") in reply

    asyncio.run(main())


@pytest.mark.slow
def test_a_failed_read_of_the_time_of_the_last_round_costs_no_history(tmp_path, monkeypatch):
    monkeypatch.setattr(erasure.Erasure, "tick", lambda self: None)  # The test runs the round.
    faults = []

    def pread(file, *args, real=os.pread):
        if faults and os.path.samestat(os.fstat(file), (tmp_path / "n1/erased.json").stat()):
            raise faults.pop()
        return real(file, *args)

    monkeypatch.setattr(os, "pread", pread)

    async def main():
        driver = Driver(options(tmp_path, engine="rocks"))
        await driver.start()
        await log_after(driver, 0)
        index = driver.node.replicas[0].state.applied_index
        assert await Client(driver).ask("SET", "a", "just written") == b"+OK\r\n"
        await driver.stop()
        faults.append(OSError(errno.EIO, os.strerror(errno.EIO)))
        driver = Driver(options(tmp_path, engine="rocks"))
        await driver.start()
        await driver.erasure._try(driver.clock.wall_ms())
        driver.member.retention.tick(driver.clock.now_us())
        reply = await log_after(driver, index)
        await driver.stop()
        assert not faults
        assert b"just written" in reply

    asyncio.run(main())


_OVERDUE = pytest.mark.xfail(
    strict=True,
    raises=AssertionError,
    reason="the first changes after a long stop count as old as the last round",
)


@pytest.mark.slow
@pytest.mark.parametrize("days", [1, pytest.param(4, marks=_OVERDUE)])
def test_the_history_has_the_first_changes_after_a_stop(tmp_path, later, monkeypatch, days):
    monkeypatch.setattr(erasure.Erasure, "tick", lambda self: None)  # The test runs the round.

    async def main():
        settings = options(tmp_path, 1, free_ports(1), "rocks")
        driver = Driver(settings)
        await driver.start()
        later(2.7)  # No round is due yet.
        await log_after(driver, 0)
        await driver.stop()
        later(days)
        driver = Driver(settings)
        await driver.start()
        await log_after(driver, 0)
        index = driver.node.replicas[0].state.applied_index
        assert await Client(driver).ask("SET", "a", "just written") == b"+OK\r\n"
        await driver.erasure._try(driver.clock.wall_ms())
        driver.member.retention.tick(driver.clock.now_us())
        reply = await log_after(driver, index)
        await driver.stop()
        assert b"just written" in reply

    asyncio.run(main())


@pytest.mark.slow
@pytest.mark.parametrize(
    "can_remove", [True, beyond("a round does not look at the files of the history", False)]
)
def test_a_round_succeeds_only_if_the_overdue_history_is_gone(
    tmp_path, later, monkeypatch, can_remove
):
    word, remove = secrets.token_urlsafe(36), RealDisk.remove

    def failing(disk, name):
        if name.endswith(".old") and not can_remove:
            raise DiskFault("Input/output error")
        remove(disk, name)

    async def main():
        driver = Driver(options(tmp_path, 1, free_ports(1), "rocks"))
        await driver.start()
        client, member = Client(driver), driver.member
        await until(lambda: member.commands.level >= HISTORY_LEVEL and 0 in member.shards.serving)
        await log_after(driver, 0)
        assert await client.ask("SET", "key", word) == b"+OK\r\n"
        assert await client.ask("DEL", "key") == b":1\r\n"
        for _ in range(2):
            later(3.5)
            now_ms = driver.clock.wall_ms()
            await until(lambda ms=now_ms: driver.erasure.begun_ms >= ms or driver.erasure.problem)
        await driver.stop()
        assert driver.erasure.problem or not files_with(tmp_path, word)

    monkeypatch.setattr(RealDisk, "remove", failing)
    asyncio.run(main())


@pytest.mark.slow
@pytest.mark.parametrize("call", ["remove", "list"])
def test_a_round_removes_the_history_that_a_passing_fault_has_left(
    tmp_path, later, monkeypatch, call
):
    """Nobody asks for the history any more, so no later segment leads to another attempt."""
    monkeypatch.setattr(erasure.Erasure, "tick", lambda self: None)  # The test runs the rounds.
    word, real, faults = secrets.token_urlsafe(36), getattr(RealDisk, call), []

    def failing(disk, *name):
        if faults and disk._path.endswith("/log") and all(one.endswith(".old") for one in name):
            raise faults.pop()
        return real(disk, *name)

    async def main():
        driver = Driver(options(tmp_path, 1, free_ports(1), "rocks"))
        await driver.start()
        client, member = Client(driver), driver.member
        await until(lambda: member.commands.level >= HISTORY_LEVEL and 0 in member.shards.serving)
        await log_after(driver, 0)
        assert await client.ask("SET", "key", word) == b"+OK\r\n"
        assert await client.ask("DEL", "key") == b":1\r\n"
        await driver.erasure._try(driver.clock.wall_ms())
        faults.append(DiskFault("Input/output error"))
        later(8)
        await until(lambda: not faults)
        assert {name.rpartition(".")[2] for name in files_with(tmp_path, word)} == {"old"}
        await driver.erasure._try(driver.clock.wall_ms())
        await driver.stop()
        assert not driver.erasure.problem
        assert not files_with(tmp_path, word)

    monkeypatch.setattr(RealDisk, call, failing)
    asyncio.run(main())


@pytest.mark.slow
@pytest.mark.parametrize("is_away", [False, True])
def test_the_name_of_a_deleted_key_with_an_expiry_time_leaves_a_follower(
    tmp_path, later, monkeypatch, is_away
):
    word = secrets.token_urlsafe(36)
    # In a large index, the sweep reaches the name long after the round.
    monkeypatch.setattr(Expiry, "_sweep", lambda self, now_us: None)

    async def main():
        ports = free_ports(3)
        drivers = [
            Driver(options(tmp_path, n, ports, "rocks", election_timeout_us=1_000_000))
            for n in (1, 2, 3)
        ]
        for driver in drivers:
            await driver.start()
        await Client(drivers[0]).insist("SET", word, "1", "EX", "100000000")
        await until(lambda: all(one.commands.level >= HISTORY_LEVEL for one in drivers))
        await until(lambda: len({str(applied(one)) for one in drivers}) == 1)
        follower = min(drivers, key=lambda one: len(one.node.serving))
        drivers.remove(follower)
        if is_away:
            await follower.stop()
        await Client(drivers[0]).insist("DEL", word)
        before_ms = follower.clock.wall_ms()
        later(3.5)
        for driver in drivers:
            await erased(driver, before_ms)
        if is_away:
            follower = Driver(follower.options)
            await follower.start()
        await erased(follower, before_ms)
        engine = follower.directory.engine
        has_name = any(word.encode() in key for key, _ in engine.scan(b"a", b"z"))
        for driver in (follower, *drivers):
            await driver.stop(0)
        assert not has_name

    asyncio.run(main())


@pytest.fixture
def no_sweep(monkeypatch):
    """Only rounds remove leftover entries of the expiry index, one in each step."""
    monkeypatch.setattr(Expiry, "_sweep", lambda self, now_us: None)
    monkeypatch.setattr(expiry, "_PRUNE_US", 0)


def indexed(driver):
    """The end of each entry of the expiry index, which includes the key's name."""
    return [key[9:] for key, _ in driver.member.expiry.engine.scan(b"x", b"y")]


async def with_flushed_names(tmp_path, *names):
    driver = Driver(options(tmp_path, engine="rocks"))
    await driver.start()
    for name in names:
        await Client(driver).insist("SET", name, "1", "EX", "100000000")
    await flushed(driver)
    await Client(driver).insist("FLUSHALL")
    assert len(indexed(driver)) == len(names)
    return driver


def after_each_step(monkeypatch, action):
    prune_index = Expiry.prune_index

    def steps(self):
        for goes_on in prune_index(self):
            action()
            yield goes_on

    monkeypatch.setattr(Expiry, "prune_index", steps)


@pytest.mark.slow
def test_the_name_of_a_flushed_key_with_an_expiry_time_leaves_the_files(tmp_path, no_sweep):
    word = secrets.token_urlsafe(36)

    async def main():
        driver = await with_flushed_names(tmp_path, word)
        client = Client(driver)
        await client.insist("SET", "sooner", "1", "EX", "1000")
        await client.insist("HSET", "later", "f", "1")
        await client.insist("HEXPIRE", "later", "200000000", "FIELDS", "1", "f")
        sooner, _, later = indexed(driver)
        await driver.erasure._try(driver.clock.wall_ms() + 1)
        assert not driver.erasure.problem
        assert indexed(driver) == [sooner, later]
        await driver.stop()
        # The manual names these two as exceptions.
        assert not [one for one in files_with(tmp_path, word) if not re.search("MANIFEST|LOG", one)]

    asyncio.run(main())


@pytest.mark.slow
def test_the_name_of_a_key_with_an_expiry_time_leaves_a_node_after_its_replica(tmp_path, no_sweep):
    async def main():
        ports = free_ports(2)
        settings = {"replication_factor": 1, "election_timeout_us": 1_000_000}
        drivers = [Driver(options(tmp_path, n, ports, "rocks", **settings)) for n in (1, 2)]
        for driver in drivers:
            await driver.start()
        await Client(drivers[0]).insist("SET", "name", "1", "EX", "100000000")
        await until(lambda: any(map(indexed, drivers)))
        old, new = drivers if indexed(drivers[0]) else drivers[::-1]
        outcomes = []
        while "" not in outcomes:
            outcomes.clear()
            change = SetState(old.options.node.node_id, DECOMMISSIONING)
            old.member.cluster.propose(change, outcomes.append)
            await until(lambda: outcomes)
        await until(lambda: 0 not in old.node.replicas)
        await Client(new).insist("DEL", "name")
        assert indexed(old)
        await old.erasure._try(old.clock.wall_ms() + 1)
        assert not old.erasure.problem
        assert not indexed(old)
        for driver in drivers:
            await driver.stop(0)

    asyncio.run(main())


@pytest.mark.slow
def test_a_round_ends_although_the_expiry_index_grows_faster_than_it_is_checked(
    tmp_path, no_sweep, monkeypatch
):
    async def main():
        driver = await with_flushed_names(tmp_path, "a", "b", "c")
        await Client(driver).insist("SET", "last", "1", "EX", "300000000")
        client, replies = Client(driver), []

        def write():
            for _ in range(2):
                replies.append(client.send("SET", f"k{len(replies)}", "1", "EX", "200000000"))

        after_each_step(monkeypatch, lambda: driver.loop.call_soon(write))
        monkeypatch.setattr(erasure, "_PRUNE_PAUSE_S", 0.05)
        await asyncio.wait_for(driver.erasure._try(driver.clock.wall_ms() + 1), 120)
        assert not driver.erasure.problem
        assert await asyncio.gather(*replies) == [b"+OK\r\n"] * 8
        assert len(indexed(driver)) == 9
        await driver.stop()

    asyncio.run(main())


@pytest.mark.slow
@pytest.mark.parametrize("cause", ["a stop", "a full disk"])
def test_a_round_that_ends_within_the_expiry_index_is_repeated(
    tmp_path, later, no_sweep, monkeypatch, cause
):
    async def main():
        driver = await with_flushed_names(tmp_path, "a", "b", "c")
        before_ms, measure = driver.erasure.begun_ms, Space.measure

        def without_room(space, replicas):
            free = measure(space, replicas)
            space.has_room = False
            return free

        def interrupt():
            if cause == "a stop":
                driver.erasure.stop()
            else:
                patch.setattr(Space, "measure", without_room)
                driver.member.disk.space.has_room = False

        with monkeypatch.context() as patch:
            after_each_step(patch, interrupt)
            later(4)
            await until(lambda: len(indexed(driver)) < 3 and not driver.erasure.is_running)
        assert (len(indexed(driver)), driver.erasure.begun_ms) == (2, before_ms)
        assert driver.erasure.problem == ("" if cause == "a stop" else "the disk is full")
        await driver.stop()
        again = Driver(driver.options)  # An open scan would keep the engine locked.
        await again.start()
        await erased(again, before_ms)
        assert not indexed(again)
        await again.stop()

    asyncio.run(main())
