"""Each view of a healthy cluster, by pointer and by keyboard."""

import pytest

from quoit.base.slots import slot_of
from quoit.cli.main import dispatch
from tests.real.nodes import Cluster, client_at, port_of, sure

pytestmark = [pytest.mark.long, pytest.mark.real]

HOSTILE = "<img src=x onerror=\"document.title='run'\"></bdi><b>${1}'"


@pytest.fixture(scope="module")
def cluster(browser, tmp_path_factory):
    with Cluster(tmp_path_factory.mktemp("views")).started(3, shards=6) as found:
        with client_at(port_of(found.nodes[0])) as db:
            sure(lambda: db.set("user:1", '{"name": "Ada", "likes": ["engines"]}', ex=7200))
            sure(lambda: db.hset("cart:1", mapping={"apples": 3, HOSTILE: HOSTILE}))
            sure(lambda: db.set(HOSTILE, HOSTILE))
            sure(lambda: db.set("blob", b"\xff" * 300_000))
            for name in ("mail", HOSTILE):
                sure(lambda name=name: db.sadd("rq:queues", f"rq:queue:{name}"))
                sure(lambda name=name: db.rpush(f"rq:queue:{name}", "a", "b"))
        yield found


VIEWS = {
    "overview": (
        "All 6 shards have a leader.*3 of 3 nodes are live. You can lose any one",
        ".head",
    ),
    "ring": ("Each key is on 3 of 3 nodes", "h1"),
    "nodes": ("All 3 nodes answer", "h1"),
    "node/n2": ("n2 is live and may be stopped", "h1"),
    "shards": ("whole", "td"),
    "shard/0": (r"n\d leads shard 0", "h1"),
    "data/0.dXNlcjox": ('"name": "Ada"', "pre"),
    "queues": (r"\d tasks wait in 2 queues", "h1"),
    "jobs": ("No job is running", "h1"),
    "history": ("started", ".events"),
    "settings": ("replication_factor", "th"),
}


@pytest.mark.parametrize("view", VIEWS)
def test_a_view_tells_the_truth_is_accessible_and_shows_commands_that_work(
    window, cluster, view, monkeypatch
):
    window.open(cluster.nodes[0], view)
    window.says(*VIEWS[view])
    window.inspect(view.partition("/")[0])
    monkeypatch.setenv("QUOIT_ADMIN", cluster.nodes[0]["admin"])
    monkeypatch.setenv("QUOIT_URL", f"redis://{cluster.nodes[0]['resp']}")
    for program, *words in window.commands():
        changes = words[1:2] in (["drain"], ["leader"])
        assert program == "quoit"
        assert dispatch([*words, "--help"] if changes else words) == 0


def test_names_and_values_from_users_stay_text(window, cluster):
    page = window.page
    window.open(cluster.nodes[0], "data")
    page.get_by_label("Keys like").fill("<img")
    page.locator(".keys a", has_text=HOSTILE).first.wait_for()
    page.locator(".keys a").filter(has=page.get_by_text(HOSTILE, exact=True)).click()
    assert window.says("img", "pre") == window.says("img", ".key") == HOSTILE
    assert window.commands() == [["quoit", "kv", "get", HOSTILE]]
    assert page.locator("main img").count() == 0
    for view, where in (("data/0.Y2FydDox", "td"), ("queues", "th"), (f"node/{HOSTILE}", "h1")):
        window.open(cluster.nodes[0], view)
        assert HOSTILE in window.says("img", where)
        assert page.locator("main img").count() == 0


def test_a_large_value_is_read_in_parts(window, cluster):
    window.open(cluster.nodes[0], "data/0.YmxvYg")
    lines = window.says("^00000000  ff ff", "pre").splitlines()
    window.page.locator(".value").get_by_role("button", name="Next").click()
    window.says(f"^{len(lines) * 16:08x}  ff ff", "pre")


def test_typed_text_and_the_focus_survive_new_frames(window, cluster):
    page = window.page
    window.open(cluster.nodes[0], "ring")
    page.get_by_label("Where is this key?").press_sequentially("{ü}1")
    window.press("ArrowLeft")
    now = page.inner_text(".tape-moment b")
    page.locator(".tape-moment b", has_not_text=now).wait_for()
    window.press(":")
    window.says(f"{{ü}}:1 is in slot {slot_of('ü'.encode())},", ".answer")


def test_the_keyboard_reaches_views_the_ring_and_the_past(window, cluster):
    page = window.page
    window.open(cluster.nodes[0])
    window.says("have a leader")
    for letter, name in zip(
        "nsdqjheor",
        ["Nodes", "Shards", "Data", "Queues", "Jobs", "History", "Settings", "Overview", "Ring"],
        strict=True,
    ):
        window.press("g", letter)
        window.says(name, "[aria-current]")
    page.locator(".sector[tabindex='0']").focus()
    window.press("ArrowRight", "Enter")
    window.says("shard 1")
    window.press("/", "n", "3")
    window.inspect("find")
    window.press("Enter")
    window.says("^n3 ")
    window.press("?")
    window.says("play the past", "dialog")
    window.press("Escape", "[")
    window.says(r"^At \d\d:\d\d:\d\d, ")
    assert window.button("Drain n3").count() == 0
    window.press("Escape")
    window.says("^n3 ")
    window.tab_to("Moment shown in every view")
    window.press("Home")
    window.says("^At ")
    first = page.inner_text(".tape-moment b")
    window.press("p")
    page.locator(".tape-moment b", has_not_text=first).wait_for()
    window.press("Escape", "t")
    window.says("^n3 ")
    assert page.get_attribute("html", "data-theme") == "dark"


def test_an_action_is_previewed_before_it_is_done(window, cluster):
    window.open(cluster.nodes[0], "node/n3")
    window.says("n3 is live")
    window.tab_to("Drain n3")
    window.press("Enter")
    window.says("quoit node drain n3", "dialog")
    window.inspect("preview")
    window.says("live", "dd .state")
    window.tab_to("Do it")
    window.press("Enter")
    window.says("draining", "dd .state")
    window.button("Recommission n3").click()
    window.button("Do it").click()
    window.says("live", "dd .state")


def test_a_setting_is_changed_only_to_a_value_that_fits(window, cluster):
    window.open(cluster.nodes[0], "settings")
    window.button("Change rebalance_moves").click()
    window.page.get_by_label("New value").fill("many")
    window.says(".", "dialog [role=alert]")
    assert window.button("Do it").is_disabled()
    window.page.get_by_label("New value").fill("4")
    window.says("quoit settings rebalance_moves 4", "dialog")
    window.button("Do it").click()
    window.says("1 setting of the cluster differs")


def test_spaces_and_line_breaks_in_keys_and_elements_are_shown(window, cluster):
    with client_at(port_of(cluster.nodes[0])) as db:
        sure(lambda: db.set("a  b", "v"))
        sure(lambda: db.hset("h", "f", "c  d\ne"))
    window.open(cluster.nodes[0], "data/0.YSAgYg")
    assert window.says("a", "h2.key") == window.says(r"^a\s+b$", ".keys bdi") == "a  b"
    assert window.commands() == [["quoit", "kv", "get", "a  b"]]
    window.open(cluster.nodes[0], "data/0.aA")
    assert window.says(r"^c\s+d", "td bdi") == "c  d\ne"


def test_find_and_the_way_back_to_all_keys_stay_in_the_chosen_database(window, cluster):
    page = window.page
    page.set_viewport_size({"width": 360, "height": 740})
    window.open(cluster.nodes[0], "data/3.YQ")
    window.says("Look at a key")
    window.press("/", "k", "Enter")
    assert page.url.endswith("/data/3.aw")
    page.get_by_role("link", name="All keys").click()
    page.get_by_label("Database").wait_for()
    assert page.get_by_label("Database").input_value() == "3"
    for view, db in (("data", "4"), ("queues", "5")):
        window.open(cluster.nodes[0], view)
        window.says(view.title(), "[aria-current]")
        page.get_by_label("Database").fill(db)
        window.button("Find").click()
        page.get_by_role("combobox").fill("k")
        window.press("Enter")
        assert page.url.endswith(f"/data/{db}.aw")


def test_a_queue_that_the_user_may_not_read_is_not_called_empty(window, cluster):
    queue = {"system": "rq", "name": "mail", "key": "rq:queue:mail", "waiting": None}
    answer = {"queues": [queue], "complete": True}
    window.page.route("**/v1/queues*", lambda route: route.fulfill(json=answer))
    window.open(cluster.nodes[0], "queues")
    window.says("mail", "th")
    assert window.page.inner_text("h1") == "1 queue cannot be read."


def test_the_late_failure_of_an_action_is_visible_on_a_scrolled_page(window, cluster):
    page, held = window.page, []
    page.set_viewport_size({"width": 1200, "height": 600})
    page.route("**/v1/settings", lambda route: held.append(route))
    window.open(cluster.nodes[0], "settings")
    window.button("Change dead_after_s").click()
    page.get_by_label("New value").fill("111")
    window.says("dead_after_s 111", "dialog")
    window.button("Do it").click()
    window.button("Close").click()
    page.locator("dialog").wait_for(state="detached")
    while not held:
        page.wait_for_timeout(10)
    held[0].abort()
    window.says("did not answer", ".note")
    assert page.evaluate("scrollY") > 200
    assert page.locator(".note").bounding_box()["y"] >= 0
