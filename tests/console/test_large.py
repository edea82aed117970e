"""Clusters that this machine cannot run. A real node serves the page, and the test supplies the frame."""

import msgspec
import pytest

from tests.real.nodes import Cluster
from tests.unit.cluster.large import large_frame

pytestmark = [pytest.mark.long, pytest.mark.real]

DRAW_MS = """async () => {
  const { ui } = await import('/console/state.js'), { prepare } = await import('/console/model.js');
  const frame = await (await fetch('/v1/overview')).json(), start = performance.now();
  ui.live = prepare(frame);
  ui.draw();
  document.body.offsetHeight;
  return Math.round(performance.now() - start);
}"""


@pytest.fixture(scope="module")
def node(browser, tmp_path_factory):
    with Cluster(tmp_path_factory.mktemp("large")).started(1) as cluster:
        yield cluster.nodes[0]


def supply(window, frame):
    body = msgspec.json.encode(frame)
    window.page.route("**/v1/stream", lambda route: route.fulfill(status=503))
    window.page.route("**/v1/overview", lambda route: route.fulfill(body=body))
    window.page.route("**/v1/events?*", lambda route: route.fulfill(json={"events": []}))


def test_200_nodes_and_2000_shards_make_a_small_page(window, node):
    page = window.page
    supply(window, large_frame(200, 2000, down=(3, 9)))
    for view, text in (("overview", "n3 and n9 do not answer"), ("nodes", "n3 and n9 do not answer"),
                       ("shards", "2.000 shards"), ("ring", "each track is a zone")):  # fmt: skip
        window.open(node, view)
        window.says(text, ".head")
        print(f"{view}: a new frame is drawn in {min(page.evaluate(DRAW_MS) for _ in range(3))} ms")
        assert page.locator("*").count() < 2000
        if view in ("overview", "nodes"):
            window.inspect(f"large-{view}")
    page.locator(".sector").first.press("Enter")
    window.says("^1 to 25 of 42$", ".pager span")
    page.get_by_label("Filter").fill("1999")
    page.get_by_role("link", name="shard 1999").click()
    window.says("hard 1999")


def test_an_observer_is_no_voter(window, node):
    frame = large_frame(4, 3)
    for shard in frame.shards:
        shard.members.append(msgspec.structs.replace(shard.members[0], node=4, role="observer"))
    frame.nodes[3].observer = True
    supply(window, frame)
    window.open(node, "ring")
    window.says("Each key is on 3 of 3 nodes and 1 observer")
    window.open(node, "shard/0")
    window.says("It has 3 of 3 replicas, and a write needs 2", ".head")
    window.open(node, "node/n4")
    window.says("As an observer, it has no vote", ".head")


def test_the_ring_does_not_say_that_each_key_is_in_place_when_some_are_lost(window, node):
    supply(window, msgspec.structs.replace(large_frame(4, 3), has_lost=True))
    window.open(node, "ring")
    assert "has lost keys" in window.says(".")


def test_a_move_shows_its_target_even_if_that_has_fallen_silent(window, node):
    frame = large_frame(5, 1)
    holders = {place.node for place in frame.shards[0].members}
    target = next(one for one in frame.nodes if one.id not in holders)
    supply(window, frame)
    window.page.route("**/v1/preview", lambda route: route.fulfill(json={"sentences": []}))
    window.open(node, "shard/0")
    window.page.get_by_role("button", name="Move shard").first.click()
    window.says(target.name, "dialog")
    target.seen = "unreachable"
    frame.cluster = "later"
    supply(window, frame)
    window.says("later", ".whose")
    assert window.page.locator("dialog select").input_value() == target.name


def open_setting(window, node):
    """Open the dialog of a setting, and return the list of its requests, which get no answer."""
    sent = []
    window.page.route("**/v1/settings", lambda route: sent.append(route))
    window.open(node, "settings")
    window.button("Change dead_after_s").click()
    window.page.get_by_label("New value").fill("90")
    window.says("to 90 for all nodes", "dialog")
    return sent


def test_enter_right_after_a_digit_does_not_send_the_value_without_it(window, node):
    sent = open_setting(window, node)
    window.page.get_by_label("New value").evaluate("""(field) => {
      field.value = '900';
      field.dispatchEvent(new Event('input'));
      field.form.requestSubmit();
    }""")
    window.says("to 900 for all nodes", "dialog")
    assert sent == []


def test_an_action_that_fails_after_its_dialog_was_closed_says_so(window, node):
    sent = open_setting(window, node)
    with window.page.expect_request("**/v1/settings"):
        window.button("Do it").click()
    window.button("Close").click()
    window.page.locator("dialog").wait_for(state="detached")
    sent[0].fulfill(status=503, json={"error": {"message": "there is no leader"}})
    window.says("dead_after_s 90: There is no leader", ".note")


def test_escape_closes_a_dialog_whose_button_has_lost_the_focus(window, node):
    open_setting(window, node)
    window.button("Do it").click()
    window.page.wait_for_function("() => document.activeElement === document.body")
    window.press("Escape")
    assert not window.page.locator("dialog[open]").count()


def test_an_event_as_new_as_the_frame_does_not_make_the_page_too_wide(window, node):
    page, frame = window.page, large_frame(4, 3)
    frame.oldest = frame.t - 50
    supply(window, frame)
    samples = {"t": [frame.t - age for age in (40, 30, 20, 10)], "down": [0, None, None, 0]}
    samples |= {"writes": [0] * 4, "lost": [0] * 4}
    page.route("**/v1/history?*", lambda route: route.fulfill(json=samples))
    asked = []
    page.route("**/v1/events?kind=*", lambda route: asked.append(route))
    window.open(node, "history")
    window.says("unknown", ".piece")
    asked[0].fulfill(json={"events": [{"t": frame.t, "node": 1, "seen": "suspect"}]})
    page.locator(".piece.suspect").wait_for()
    window.inspect("newest-event")


def test_long_hosts_names_and_keys_do_not_make_the_page_too_wide(window, node):
    page, frame = window.page, large_frame(4, 3, down=(1,))
    for one in frame.nodes:
        one.name = f"quoit_production_frankfurt_{one.id}"
        one.host = "quoit-0.quoit.production.svc.cluster.local"
    supply(window, frame)
    value = {"key": "k", "type": "hash", "count": 1000, "ttl": -1, "shard": 1}
    page.route("**/v1/keys/*", lambda route: route.fulfill(json=value))
    for view, text in ((f"node/{one.name}", "address"), ("data/0.aw", "lives"), ("ring", "Where")):
        window.open(node, view)
        window.says(text, "main")
        if view == "ring":
            page.get_by_label("Where is this key?").fill("session:" + "0" * 64)
            window.says("is in slot", ".answer")
        for width in (360, 900):
            page.set_viewport_size({"width": width, "height": 800})
            assert page.evaluate("document.documentElement.scrollWidth") <= width, view
