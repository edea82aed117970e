"""What the console and `quoit status` say while a damaged replica cannot vote."""

import msgspec
import pytest

from quoit.cli import status
from quoit.cluster.narrator import Narrator
from quoit.cluster.state import ClusterState
from tests.unit.cluster.large import large_frame
from tests.unit.gateways.test_console_scripts import tab

__all__ = ["tab"]

pytestmark = pytest.mark.slow


def frame_with_damage(down):
    """The only shard has the voters n1, n2 and n3, and n2 is damaged."""
    frame = large_frame(4, 1, down=down)
    shard = frame.shards[0]
    shard.leader, frame.nodes[1].damaged = 0, [shard.id]
    return frame


def test_a_damaged_voter_needs_both_others_back(tab):
    (advice,) = tab("say(prepare(given).truth.advice);", frame_with_damage(down=(1, 3)))
    assert advice.startswith("Bring back n1 and n3 with their data.")


def test_the_page_of_the_missing_voter_does_not_advise_to_replace_it(tab):
    script = """
    await connect();
    Object.assign(ui, { live: prepare(given), id: 'n1' });
    await draw(NodeView);
    """
    frame = frame_with_damage(down=(1,))
    frame.record = True
    (page,) = tab(script, frame)
    assert "Its only shard has stopped." in page
    assert "keep the directories of the others" in page and "empty directory" not in page


def test_the_page_of_the_damaged_voter_does_not_offer_to_take_it_out(tab):
    script = """
    await connect();
    Object.assign(ui, { live: prepare(given), id: 'n2' });
    await draw(NodeView);
    """
    (page,) = tab(script, frame_with_damage(down=(1,)))
    assert "n2 has damaged replicas." in page and "out of service" not in page


def test_status_names_the_damaged_node(monkeypatch):
    frame = msgspec.to_builtins(frame_with_damage(down=(1,)))
    monkeypatch.setattr(status, "ask", lambda *_: frame)
    assert status._troubles("n3:7400")[0].startswith("n2 has 1 damaged replica, which cannot vote")


def test_status_does_not_repeat_what_its_summary_says_about_damage(monkeypatch):
    frame = msgspec.to_builtins(frame_with_damage(down=(1,)))
    monkeypatch.setattr(status, "ask", lambda *_: frame)
    for role, lines in (("damaged", 0), ("follower", 1)):
        reported = status._reported_damage({"node_id": 2, "shards": [{"role": role}]})
        assert sum("damaged" in line for line in status._troubles("n2:7400", reported)) == lines


def test_the_events_tell_once_of_damage_and_of_its_end():
    narrator, texts = Narrator(), []
    for damaged, down in ((True, ()), (True, ()), (False, (2,)), (True, ()), (False, ())):
        frame = frame_with_damage(down) if damaged else large_frame(4, 1, down=down)
        texts += [event.text for event in narrator.tell(frame, ClusterState())]
    assert [text for text in texts if "damaged" in text] == [
        "n2 has damaged replicas",
        "n2 reports no more damaged replicas",
    ]
