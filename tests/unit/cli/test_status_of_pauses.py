"""How promptly `quoit status` and the events tell of a CLIENT PAUSE on another node."""

from types import SimpleNamespace
from unittest.mock import Mock

import msgspec
import pytest

from quoit.cli import status
from quoit.cluster.narrator import Narrator
from quoit.gateways.resp.pause import Pause
from quoit.runtime import chronicler
from tests.unit.cluster.large import large_member


@pytest.mark.parametrize(("before_s", "after_s"), [(0, 60), (60, 0)])
def test_status_waits_for_figures_that_nobody_has_fetched_lately(monkeypatch, before_s, after_s):
    member = large_member(4, 2)
    now_us, age_s, paused_s, frame_of = member.clock.now_us(), 8, before_s, chronicler.frame_of

    def with_pause(*args):
        frame = frame_of(*args)
        frame.nodes[1].reported, frame.nodes[1].paused_s = frame.t - age_s, paused_s
        return frame

    def sleep(seconds):
        nonlocal now_us, age_s, paused_s
        now_us, age_s, paused_s = now_us + int(seconds * 1e6), 0, after_s

    asked = chronicler.Chronicler(member, lambda: None)
    monkeypatch.setattr(type(member.clock), "now_us", lambda _: now_us)
    monkeypatch.setattr(chronicler, "frame_of", with_pause)
    monkeypatch.setattr(status, "time", SimpleNamespace(sleep=sleep))
    monkeypatch.setattr(status, "ask", lambda *_: msgspec.to_builtins(asked.frame()))
    assert ("CLIENT PAUSE" in str(status._troubles("n1:7400"))) == bool(after_s)
    assert asked.frame() is asked.frame()


def test_a_prolonged_pause_has_no_second_event():
    """run-a-cluster.md states this limit."""
    member, narrator, texts = large_member(4, 2), Narrator(), []
    for paused_s in (5, 3600):
        frame = chronicler.frame_of(member, member.status())
        frame.nodes[1].paused_s = paused_s
        texts += [event.text for event in narrator.tell(frame, member.cluster.state)]
    (text,) = (text for text in texts if "PAUSE" in text)
    assert text.endswith("for 5 s")


def test_a_pause_that_ends_between_two_frames_leaves_no_trace():
    """run-a-cluster.md states this limit."""
    pause = Pause(Mock())
    pause.begin(2, writes=False)
    assert pause.left_s()
    pause.end()
    assert not pause.left_s()
