"""A shard's time never runs backwards, never stands still, and returns to Unix time."""

from quoit.shard.clock import ShardClock
from tests.unit.node.harness import Clock


def test_it_is_unix_time_while_that_moves_forward():
    world = Clock()
    clock = ShardClock(world)
    for step_us in (0, 300, 900, 1_000_000, 3_600_000_000):
        world.us += step_us
        assert clock.now_ms(0) == world.wall_ms()
    world.wall_shift_ms = 5_000
    assert clock.now_ms(0) == world.wall_ms()


def test_a_clock_that_is_set_back_does_not_stop_it():
    world = Clock()
    clock = ShardClock(world)
    before = clock.now_ms(0)
    world.wall_shift_ms = -60_000
    # However often it is asked.
    for passed_ms in range(1, 10_001):
        world.us += 1_000
        assert clock.now_ms(0) == before + passed_ms * 99 // 100


def test_a_new_leader_goes_on_from_the_last_stamp_until_unix_time_has_caught_up():
    world = Clock()
    clock = ShardClock(world)
    stamp = world.wall_ms() + 999
    assert clock.now_ms(stamp) == stamp + 1
    world.us += 50_000_000
    assert clock.now_ms(stamp) == stamp + 49_501 == world.wall_ms() + 500
    world.us += 50_000_000
    assert clock.now_ms(stamp) == world.wall_ms()
    world.us += 1_000_000
    assert clock.now_ms(stamp) == world.wall_ms()


def test_it_follows_a_clock_that_a_test_has_set_to_1970():
    world = Clock()
    world.us += 3_600_000_000
    world.wall_shift_ms = 1_000 - world.wall_ms()
    assert ShardClock(world).now_ms(0) == 1_000


def test_a_follower_whose_clock_runs_fast_does_not_get_ahead_of_its_leader():
    world = Clock()
    clock = ShardClock(world)
    stamp = world.wall_ms() + 3_600_000
    for _ in range(100):
        world.us += 1_010_000
        stamp += 990
        assert clock.now_ms(stamp, leads=False) == stamp + 1


def test_a_follower_counts_anew_from_a_write_with_the_same_stamp():
    world = Clock()
    clock = ShardClock(world)
    stamp = world.wall_ms() + 3_600_000
    clock.now_ms(stamp, 1, leads=False)
    world.us += 1_000_000
    assert clock.now_ms(stamp, 1, leads=False) == stamp + 991
    assert clock.now_ms(stamp, 2, leads=False) == stamp + 1
