"""Without a quorum, an answer takes seconds. Until then, the store must not look empty."""

import pytest

from tests.unit.gateways.test_console_scripts import tab

__all__ = ["tab"]


@pytest.mark.slow
@pytest.mark.parametrize("view", ["DataView", "QueuesView"])
@pytest.mark.parametrize("answer", [{"keys": [], "queues": []}, {"status": 503}])
def test_a_list_says_that_it_is_loading_until_the_node_answers(tab, view, answer):
    script = """
    const view = (await import('./data.js'))[given.view];
    answers['/v1/keys'] = answers['/v1/queues'] = given.answer;
    ui.silent = true;
    say(textOf(view()));
    ui.silent = false;
    say(textOf(view()));
    await draw(view);
    """
    texts = tab(script, {"view": view, "answer": answer})
    assert ["Loading" in text for text in texts] == [False, True, False]
