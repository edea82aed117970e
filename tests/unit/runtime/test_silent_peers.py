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
    pulse = Mock(was_frozen=lambda since_us: frozen)
    stalls = Stalls(clock.now_us, Runner(pytest.fail), pulse, Mock(), Mock(), [])
    events.busy_us = stalls.busy_us
    acceptor.data_received(frame(introduce(acceptor, pipe)))
    stalls.wake()
    clock.us += stall_s * 1_000_000
    for _ in range(silent_s):
        stalls.wake()
        clock.us += 1_000_000
    acceptor.data_received(frame(b"the reply to a pop"))
    assert bool(events.frames) == reads

    for _ in range(31):
        clock.us += 1_000_000
        stalls.wake()
    acceptor.data_received(WRITE)
    assert pipe.aborted, "the stall excuses no later silence"
