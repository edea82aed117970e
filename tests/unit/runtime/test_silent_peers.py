"""A node that freezes in the middle of a turn sends that turn's frames before it notices the freeze."""

from unittest.mock import Mock

import pytest

from quoit.node.numbering import _BEGIN_MS_MAX
from quoit.node.runner import Runner
from quoit.runtime.seams import RealClock
from quoit.runtime.stalls import Stalls
from quoit.shard.forgetting import FORGET_MS
from quoit.wire.frames import frame
from tests.unit.node.harness import Clock
from tests.unit.runtime.test_transport import accept, accepting, in_loop, introduce

WRITE = frame(b"a forwarded write")


@pytest.fixture
def clock(monkeypatch):
    clock = Clock()
    monkeypatch.setattr(RealClock, "now_us", clock.now_us)
    return clock


def add_stalls(events, clock, frozen=False):
    pulse = Mock(was_frozen=lambda since_us: frozen)
    stalls = Stalls(clock.now_us, Runner(pytest.fail), pulse, Mock(), [])
    events.busy_us = stalls.busy_us
    return stalls


def idle(stalls, clock, seconds):
    for _ in range(seconds * 10):
        stalls.wake()
        clock.us += 100_000


@pytest.mark.parametrize("sent_before", [0, 10])
@pytest.mark.parametrize("age_ms", [0, _BEGIN_MS_MAX], ids=["original", "repetition"])
@in_loop
async def test_a_frame_that_may_be_older_than_receipts_is_not_read(clock, sent_before, age_ms):
    events, acceptor, pipe = accepting()
    acceptor.data_received(frame(introduce(acceptor, pipe)) + WRITE[:sent_before])
    clock.us += (FORGET_MS - age_ms) * 1000
    acceptor.data_received(WRITE[sent_before:])
    assert pipe.aborted and not events.frames

    acceptor, pipe = accept(events, acceptor.accepted)
    acceptor.data_received(frame(introduce(acceptor, pipe)) + frame(b"new"))
    assert events.frames == [(2, b"new")]


@in_loop
async def test_shorter_silences_do_not_add_up(clock):
    events, acceptor, pipe = accepting()
    acceptor.data_received(frame(introduce(acceptor, pipe)))
    for _ in range(6):
        clock.us += FORGET_MS * 200
        acceptor.data_received(WRITE)
    assert len(events.frames) == 6 and not pipe.aborted


@pytest.mark.parametrize(
    ("stall_s", "frozen", "silent_s", "reads"),
    [
        (95, False, 25, False),
        (33, False, 0, True),
        (70, False, 20, True),
        (33, False, 40, False),
        (33, True, 0, False),
    ],
)
@in_loop
async def test_a_busy_node_does_not_take_its_stall_for_silence(
    clock, stall_s, frozen, silent_s, reads
):
    events, acceptor, pipe = accepting()
    stalls = add_stalls(events, clock, frozen)
    acceptor.data_received(frame(introduce(acceptor, pipe)))
    stalls.wake()
    clock.us += stall_s * 1_000_000
    idle(stalls, clock, silent_s)
    acceptor.data_received(frame(b"the reply to a pop"))
    assert bool(events.frames) == reads

    idle(stalls, clock, 31)
    acceptor.data_received(WRITE)
    assert pipe.aborted, "the stall excuses no later silence"


@pytest.mark.parametrize("stalls_s", [[33, 6], [20, 20, 20], [1] * 40])
@in_loop
async def test_several_stalls_before_one_read_are_no_silence(clock, stalls_s):
    events, acceptor, pipe = accepting()
    stalls = add_stalls(events, clock)
    acceptor.data_received(frame(introduce(acceptor, pipe)))
    for _ in range(3):
        for stall_s in stalls_s:
            stalls.wake()
            clock.us += stall_s * 1_000_000
        acceptor.data_received(frame(b"the reply to a pop"))
    assert len(events.frames) == 3 and not pipe.aborted


@pytest.mark.xfail(strict=True, reason="a busy node reads repetitions that are up to 100 s late")
@in_loop
async def test_a_busy_node_reads_no_repetition_that_may_be_older_than_receipts(clock):
    events, acceptor, pipe = accepting()
    add_stalls(events, clock).wake()
    acceptor.data_received(frame(introduce(acceptor, pipe)))
    clock.us += (FORGET_MS - _BEGIN_MS_MAX) * 1000
    acceptor.data_received(WRITE)
    assert not events.frames
