"""What the console advises while a damaged replica cannot vote."""

import pytest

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
    assert advice.startswith("Start n1 and n3 again with their data.")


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
