"""FUNCTION LIST matches the names of libraries, which may have megabytes."""

import itertools

from tests.unit.data.conftest import Shard

from quoit.data.deadline import Deadline


def test_the_deadline_ends_a_slow_pattern_on_a_long_name():
    shard = Shard()
    library = f"#!lua name={'a' * 1_000_000}\nredis.register_function('f', type)"
    shard.run("FUNCTION", "LOAD", library)

    def listed(pattern: bytes) -> bytes:
        shard.view.begin_batch(shard.now_ms, shard.seq, shard.counts)
        shard.view.deadline = Deadline().begin(itertools.count().__next__, 8, 5_000_000)
        return shard.handle([b"FUNCTION", b"LIST", b"LIBRARYNAME", pattern])

    assert listed(b"b*") == b"*0\r\n"
    assert listed(b"*a?b*").startswith(b"-ERR the command ran for too long")


def test_the_deadline_ends_a_slow_pattern_on_many_names_that_each_take_one_step():
    shard = Shard()
    for number in range(20):
        library = f"#!lua name={'a' * 60_000}{number}\nredis.register_function('f{number}', type)"
        shard.run("FUNCTION", "LOAD", library)
    shard.view.begin_batch(shard.now_ms, shard.seq, shard.counts)
    shard.view.deadline = Deadline().begin(itertools.count().__next__, 8, 5_000_000)
    reply = shard.handle([b"FUNCTION", b"LIST", b"LIBRARYNAME", b"*a?b*"])
    assert reply.startswith(b"-ERR the command ran for too long")
