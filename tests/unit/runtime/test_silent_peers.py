"""A node that freezes in the middle of a turn sends that turn's frames before it notices the freeze."""

import pytest

from quoit.node.frames import Frame, encode_frame
from quoit.node.numbering import _BEGIN_MS_MAX
from quoit.runtime.seams import RealClock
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


@pytest.mark.xfail(strict=True, reason="after 30 s of standstill, a node drops replies, too")
@in_loop
async def test_a_node_that_was_busy_reads_the_reply_to_its_pop(clock):
    events, acceptor, pipe = accepting()
    acceptor.data_received(frame(introduce(acceptor, pipe)))
    clock.us += 33_000_000
    acceptor.data_received(frame(encode_frame(Frame(replies=[(1, b"$3\r\njob\r\n")]))))
    assert events.frames
