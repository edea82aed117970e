"""A digest keeps the engine's old tables on the disk, and a round of erasure waits for them to go."""

import asyncio
import math

import pytest

from quoit.runtime import erasure
from quoit.runtime.driver import Driver
from tests.unit.runtime.test_driver import Client, options
from tests.unit.runtime.test_erasure import flushed, until


@pytest.mark.slow
@pytest.mark.parametrize("pauses", [2, 40])
def test_a_round_succeeds_although_a_digest_has_begun_before_it(tmp_path, monkeypatch, pauses):
    """The digest rests until the round has waited so many times after it has rewritten the tables. Each of
    these pauses stands for a twentieth of the round's patience."""
    monkeypatch.setattr(erasure, "_LOOK_S", 1e9)  # The test runs the round itself.

    async def main():
        driver = Driver(options(tmp_path, engine="rocks", digest_interval_us=100_000))
        await driver.start()
        try:
            assert await Client(driver).ask("SET", "a", "1") == b"+OK\r\n"
            await flushed(driver)
            digests, rounds = driver.member.digests, driver.erasure
            go_on, pause, erase = digests._continue, rounds._pause, driver.upkeep.erase
            waited = []

            async def counted_pause(end_s, *_):
                waited.append(end_s)
                if len(waited) == pauses:
                    digests._continue = go_on
                is_over = len(waited) < pauses and end_s < math.inf and waited.count(end_s) >= 20
                return await pause(end_s, 0.01) and not is_over

            async def erase_and_count():
                await erase()
                rounds._pause = counted_pause

            digests._continue = lambda now_us: None
            driver.upkeep.erase = erase_and_count
            await until(lambda: 0 in digests.running)
            await rounds._try(driver.clock.wall_ms())
            return rounds.problem
        finally:
            await driver.stop()

    assert asyncio.run(main()) == ""


@pytest.mark.slow
def test_a_round_keeps_no_tables_of_a_digest_that_was_given_up(tmp_path, monkeypatch):
    """A slow follower gives up its digest when the leader asks for the next one."""
    monkeypatch.setattr(erasure, "_LOOK_S", 1e9)  # The test runs the round itself.

    async def main():
        driver = Driver(options(tmp_path, engine="rocks", digest_interval_us=100_000))
        await driver.start()
        try:
            assert await Client(driver).ask("SET", "a", "1") == b"+OK\r\n"
            await flushed(driver)
            digests, rounds = driver.member.digests, driver.erasure
            pause, replica = rounds._pause, driver.member.shards.replicas[0]

            async def replace_digests(end_s, *_):
                if end_s == math.inf:
                    rounds._pause = pause
                    replica.frozen_at = replica.state.applied_index + 1
                    replica.frozen = (replica.frozen_at, replica.records())
                    del digests._continue
                return await pause(end_s)

            digests._continue = lambda now_us: None
            rounds._pause = replace_digests
            await until(lambda: 0 in digests.running)
            await rounds._try(driver.clock.wall_ms())
            return rounds.problem
        finally:
            await driver.stop()

    assert asyncio.run(main()) == ""
