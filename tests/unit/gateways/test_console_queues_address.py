"""The address of Queues has its database, so that Back, a reload and a link show the same queues."""

import pytest

from tests.unit.gateways.test_console_scripts import tab

__all__ = ["tab"]


@pytest.mark.slow
def test_queues_return_to_the_database_that_was_chosen(tab):
    script = """
    const { QueuesView, database } = await import('./data.js');
    globalThis.history = { replaceState(state, title, hash) { location.hash = hash; } };
    const timers = [], inputs = (part) => (Array.isArray(part) ? part.flatMap(inputs)
      : part?.props?.oninput ?? (part?.children ? inputs(part.children) : []));
    answers['/v1/queues'] = (query) => ({ queues: query.get('db') === '1' ? [{ waiting: 7 }] : [] });
    await visit('#/queues');
    globalThis.setTimeout = (run) => timers.push(run);
    inputs(QueuesView())[0]({ target: { value: '1' } });
    for (const run of timers) run();
    const { hash } = location;
    await visit('#/shard/3');
    say(database());
    await visit(hash);
    say(database());
    await draw(QueuesView);
    """
    elsewhere, chosen, text = tab(script)
    assert (elsewhere, chosen) == (0, 1)
    assert "7 tasks wait" in text
