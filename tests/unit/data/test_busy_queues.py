"""A shard lends a busy queue without passing over its deleted pages."""

import random

import pytest
from tests.unit.data.conftest import Shard

from quoit.base import limits
from quoit.data.errors import LOST, CommandError
from quoit.data.view import View
from quoit.shard import excerpts
from quoit.shard.excerpts import Lender

JOB = "x" * 600
QUEUES = {
    "list": ("RPUSH jobs {}", "LPOP jobs"),
    "sorted set": ("ZADD jobs 0 {}", "ZPOPMIN jobs"),
    "stream": ("XADD jobs * job {}", "XTRIM jobs MAXLEN {}"),
}


def busy(kind, length):
    shard = Shard()
    push, pop = QUEUES[kind]
    for number in range(1100):
        shard.run(*push.format(f"{number:04}{JOB}").split())
        if number >= length:
            shard.run(*pop.format(length).split())
    return shard


def lend_without_scan(shard, get=None):
    view = View(get or shard.engine.get, lambda low, high: pytest.fail("scanned"), 0, 16383)
    view.begin_read(lambda: shard.now_ms)
    records, is_excerpt = Lender().lend(view, 0, b"jobs")
    return list(records), is_excerpt


@pytest.mark.slow
@pytest.mark.parametrize("kind", QUEUES)
@pytest.mark.parametrize("length", [1, 20, 420])
def test_a_busy_queue_is_lent_without_a_scan_and_whole_if_it_is_short(kind, length):
    shard = busy(kind, length)
    whole = sorted(shard.engine.items())
    assert lend_without_scan(shard) == ((whole[:1], True) if length > 20 else (whole, False))


def test_pending_entries_alone_can_make_a_stream_busy():
    shard = Shard()
    ids = [f"1-{number}" for number in range(20)]
    for id_ in ids:
        shard.run("XADD", "jobs", id_, "job", "x")
    shard.run("XGROUP", "CREATE", "jobs", "g", "0")
    for _ in range(60):
        shard.run("XACK", "jobs", "g", *ids)
        shard.run("XCLAIM", "jobs", "g", JOB, 0, *ids, "FORCE")
    assert lend_without_scan(shard) == (sorted(shard.engine.items()), False)


@pytest.mark.slow
@pytest.mark.parametrize("kind", ["sorted set", "stream"])
def test_no_page_is_read_if_the_record_shows_a_large_size(kind, monkeypatch):
    monkeypatch.setattr(limits, "WHOLE_BYTES_MAX", 300)
    shard = busy(kind, 20)
    assert lend_without_scan(shard, shard.live().__getitem__) == ([*shard.live().items()], True)


@pytest.mark.slow
@pytest.mark.parametrize("kind", QUEUES)
def test_a_lost_page_is_an_error_until_the_loss_is_accepted(kind):
    shard = busy(kind, 20)
    lost = max(shard.engine)
    del shard.engine[lost]

    def get(address):
        if address == lost:
            raise CommandError(LOST)
        return shard.engine.get(address)

    with pytest.raises(CommandError, match="LOST"):
        lend_without_scan(shard, get)
    assert lend_without_scan(shard) == (sorted(shard.engine.items()), False)


@pytest.mark.slow
@pytest.mark.parametrize(
    "lines",
    [
        ["RPUSH jobs {job} {job}", "LPUSH jobs {job}", "RPOP jobs", "LSET jobs {few} {job}"],
        ["ZADD jobs {few} {job} 2 a{job} 9 b{job}", "ZREMRANGEBYRANK jobs {few} {few}"],
        [
            *["XADD jobs MAXLEN 90 {step} job {job}"] * 3,
            "XGROUP CREATE jobs g{few} 0",
            "XREADGROUP GROUP g{few} c{step} STREAMS jobs >",
            "XGROUP DESTROY jobs g0",
        ],
    ],
)
def test_the_trees_lead_to_the_same_pages_as_a_scan(lines, monkeypatch):
    monkeypatch.setattr(excerpts, "_SCANNED_NUMBERS_MAX", 0)
    monkeypatch.setattr(limits, "WHOLE_BYTES_MAX", 1 << 30)
    rng, shard = random.Random(1), Shard()
    view = shard.view
    for step in range(1, 400):
        job = f"{step}{JOB[: rng.randrange(600)]}"
        line = rng.choice(lines).format(job=job, few=rng.randrange(4), step=step)
        view.begin_batch(shard.now_ms, shard.seq, shard.counts)
        shard.handle(line.encode().split())
        assert list(Lender().lend(view, 0, b"jobs")[0]) == list(view.lend(0, b"jobs"))
        view.finish()
        shard.run(*line.split())


@pytest.mark.slow
def test_a_hash_with_changing_expiry_times_is_still_scanned():
    """docs/reference/limits.md states this limit."""
    shard = Shard()
    for number in range(1100):
        shard.run("HSET", "jobs", f"{number % 20}{JOB}", "x")
        shard.run("HEXPIRE", "jobs", 100 + number, "FIELDS", 1, f"{number % 20}{JOB}")
    with pytest.raises(pytest.fail.Exception, match="scanned"):
        lend_without_scan(shard)
