"""The console's views, run by Node.js with a mock of the admin port."""

import gzip
import json
import shutil
import subprocess
import zlib
from unittest.mock import Mock

import msgspec
import pytest

from quoit.cluster.chronicle import Chronicle, Scene
from quoit.cluster.overview import frame_of
from quoit.cluster.state import LIVE, REMOVED, ClusterState, NodeRecord
from quoit.gateways.admin.overview import _KINDS
from quoit.gateways.admin.page import compressed_files
from quoit.gateways.admin.preview import Action, _Planner
from tests.unit.cluster.large import large_frame, large_member

PAGE = """
const answers = {}, asked = [], given = JSON.parse(process.argv[2]);
async function fetch(path) {
  asked.push(path);
  const [route, query] = path.split('?'), found = answers[route] ?? { keys: [], t: [] };
  const answer = found.call ? found(new URLSearchParams(query)) : found;
  const json = async () => structuredClone(answer);
  return { ok: !answer.status, status: answer.status, headers: new Map(), json };
}
Object.assign(globalThis, {
  document: new EventTarget(), requestAnimationFrame() {}, setInterval() {}, setTimeout() {},
  EventSource: class { addEventListener() {} close() {} }, location: { protocol: 'http:' }, fetch,
});
globalThis.navigator ??= {};
const { ui, connect, frame, logIn, readAddress, recent } = await import('./state.js');
const { DataView, idOf } = await import('./data.js'), { prepare, promises } = await import('./model.js');
const { HistoryView, NodeView, Others, ShardView } = await import('./cluster.js');
const textOf = (part) => (Array.isArray(part) ? part.map(textOf).join('')
  : part?.children ? textOf(part.children) : part || '');
const say = (value) => console.log(JSON.stringify(value)), answered = () => new Promise(setImmediate);
async function visit(hash) {
  location.hash = hash;
  readAddress();
  await answered();
}
async function draw(view) {
  view(frame());
  await answered();
  say(textOf(view(frame())));
}
answers['/v1/session'] = { user: 'ada', may: { read: true } };
"""
VISITS = """
for (const [user, key, text] of given) {
  answers['/v1/session'].user = user;
  answers[`/v1/keys/${idOf(key)}`] = { key, text, type: 'string', size: 1, ttl: -1, shard: 1 };
  await connect();
  await visit(`#/data/0.${idOf(key)}`);
  await draw(DataView);
}
"""
CHRONICLE = """
await connect();
Object.assign(ui, { live: prepare(given.frame), range: 300 });
answers['/v1/events'] = (query) => ({ events: given.events.filter(
  (e) => e.t >= query.get('from') && (query.get('kind') ?? e.kind).includes(e.kind))
  .slice(-(query.get('limit') ?? 500)) });
"""


@pytest.fixture
def tab(tmp_path):
    """Runs a script after PAGE, with a value for `given`, and returns what it says."""
    node = shutil.which("node") or pytest.skip("there is no Node.js on the PATH")
    for name, data in compressed_files().items():
        (tmp_path / name).write_bytes(gzip.decompress(data))
    (tmp_path / "package.json").write_text('{"type": "module"}')

    def run(script, given=None):
        (tmp_path / "page.js").write_text(PAGE + script)
        output = subprocess.check_output([node, tmp_path / "page.js", msgspec.json.encode(given)])
        return [json.loads(line) for line in output.splitlines()]

    return run


@pytest.fixture
def shown(tab):
    """Returns the text of one tab after each visit: (the cookie's user, a key, the value that it gets)."""
    return lambda *visits: tab(VISITS, visits)


def frame_at(t, **changes):
    """A frame of a small cluster, `t` seconds after a midnight."""
    return msgspec.structs.replace(large_frame(3, 2), t=t, oldest=0, **changes)


def seen(t, state):
    return {"t": t, "kind": "seen", "node": 3, "seen": state, "text": "news of n3"}


def start(t):
    return {"t": t, "kind": "start", "node": 1, "text": "n1 started"}


@pytest.mark.slow
def test_a_tab_forgets_its_values_when_another_user_has_logged_in(shown):
    before, after = shown(("ada", "bank", "secret"), ("shop", "bank", None))
    assert "secret" in before and "secret" not in after


@pytest.mark.slow
def test_no_command_is_offered_whose_key_would_steer_a_terminal(shown):
    plain, erasing = shown(("ada", "it's ä", "v"), ("ada", "a\x15b\n", "v"))
    assert "quoit kv get" in plain and "quoit kv get" not in erasing


@pytest.mark.slow
def test_deeply_nested_json_is_shown_as_stored(shown):
    nested = "[" * 500 + "]" * 500
    flat, deep = shown(("ada", "flat", '{"a":[null]}'), ("ada", "deep", nested))
    assert '{\n  "a": [' in flat and nested in deep


@pytest.mark.slow
def test_a_link_to_the_past_shows_the_past_after_a_log_in(tab):
    script = """
    answers['/v1/overview'] = { status: 401 };
    await visit('#/overview?at=1970-01-01T00:01:00Z');
    answers['/v1/overview'] = given[0];
    await logIn({});
    await answered();
    ui.live = prepare(given[1]);
    say(frame().t);
    """
    assert tab(script, [frame_at(60), frame_at(600)]) == [60]


@pytest.mark.slow
@pytest.mark.parametrize(("moment", "at"), [("00:01:00", 60), ("02:00:00", None)])
def test_a_new_tab_follows_the_cluster_if_its_link_names_the_future(tab, moment, at):
    script = """
    const listeners = {};
    EventSource.prototype.addEventListener = (name, listener) => { listeners[name] = listener; };
    answers['/v1/overview'] = given[1];
    await visit(`#/overview?at=1970-01-01T${given[0]}Z`);
    await connect();
    listeners.frame({ data: JSON.stringify(given[1]) });
    say(ui.at);
    """
    assert tab(script, [moment, frame_at(600)]) == [at]


@pytest.mark.slow
def test_a_headline_names_the_moment_of_its_frame(tab):
    """The node was down from the second minute on, so it knows nothing about the fifth."""
    script = """
    await connect();
    answers['/v1/overview'] = given[0];
    ui.live = prepare(given[1]);
    await visit('#/history?at=1970-01-01T00:05:00Z');
    await draw(HistoryView);
    """
    assert tab(script, [frame_at(60), frame_at(600)])[0].startswith("At 00:01:00, ")


@pytest.mark.slow
@pytest.mark.parametrize(
    ("down", "started", "unknown"),
    [
        ([0, None, None, 0, 0, 0], [], True),
        ([None, None, None, 0, 0, 0], [300], True),
        ([None, None, None, 0, 0, 0], [], False),  # Samples do not reach as far back as events.
        ([0, 0, 0, 0, 0, None], [], False),  # The next sample is not due yet.
        ([0, 0, 0, None, None, None], [598], True),  # The first sample follows a start by seconds.
    ],
)
def test_lanes_claim_nothing_about_the_time_when_the_node_was_down(tab, down, started, unknown):
    script = """
    await connect();
    ui.live = prepare(given.frame);
    answers['/v1/history'] = given.rows;
    answers['/v1/events'] = { events: given.events };
    await draw(HistoryView);
    """
    rows = {"t": list(range(0, 600, 100)), "down": down, "lost": down}
    events = [start(t) for t in started]
    (text,) = tab(script, {"frame": frame_at(600), "rows": rows, "events": events})
    assert ("unknown" in text) == unknown


@pytest.mark.slow
@pytest.mark.parametrize(
    ("events", "lane"),
    [
        ([seen(350, "unreachable"), start(450)], "liveunreachablelive"),
        ([seen(350, "unreachable"), start(450), seen(455, "dead")], "liveunreachabledead"),
        ([seen(100, "unreachable"), seen(450, "dead")], "unreachabledead"),
        ([seen(100, "unreachable"), seen(450, "live")], "unreachablelive"),
        ([start(450)], "live"),
    ],
)
def test_a_lane_follows_its_node_across_restarts_and_from_before_it_begins(tab, events, lane):
    """The lanes reach from 300 to 600."""
    script = CHRONICLE + "await draw(HistoryView);"
    (text,) = tab(script, {"frame": frame_at(600), "events": events})
    assert f"n3{lane}no leader" in text


@pytest.mark.slow
def test_views_that_are_opened_while_the_node_is_silent_tell_what_the_page_has_heard(tab):
    script = """
    recent();
    await answered();
    ui.silent = true;
    for (const [hash, view] of [['#/node/n3', NodeView], ['#/shard/1', ShardView]]) {
      await visit(hash);
      await draw(view);
    }
    """
    elected = {"t": 460, "kind": "leader", "node": 2, "shard": 1, "term": 7, "text": ""}
    given = {"frame": frame_at(600), "events": [seen(450, "unreachable"), elected]}
    node, shard = tab(CHRONICLE + script, given)
    assert "liveunreachable" in node and "news of n3" in node
    assert "n2, term 7" in shard


@pytest.mark.slow
def test_a_user_who_loses_its_right_is_not_told_that_the_node_is_silent(tab):
    script = """
    await connect();
    Object.assign(ui, { live: prepare(given), silent: true }); // The stream has ended.
    answers['/v1/session'].may.read = false;
    await connect();
    say([ui.live, ui.silent, ui.session.may.read]);
    """
    assert tab(script, frame_at(60)) == [[None, False, False]]


@pytest.mark.slow
def test_the_button_read_again_reads_again(tab):
    press = """
    const tags = (all) => all.flat(Infinity).flatMap((p) => (p?.children ? [p, ...tags(p.children)] : []));
    answers[`/v1/keys/${idOf('k')}`].text = 'second';
    tags(DataView()).find((tag) => tag.props.onclick && textOf(tag) === 'Read again').props.onclick();
    await draw(DataView);
    """
    _, again = tab(VISITS + press, [("ada", "k", "first")])
    assert "second" in again


@pytest.mark.slow
def test_a_key_that_is_opened_again_is_read_again(shown):
    _, again = shown(("ada", "k", "first"), ("ada", "k", "second"))
    assert "second" in again


@pytest.mark.slow
def test_a_backslash_in_the_beginning_of_a_key_stands_for_itself(tab):
    script = """
    ui.form.search = { match: given };
    DataView();
    say(new URLSearchParams(asked[0].split('?')[1]).get('match'));
    """
    assert tab(script, r"App\Models") == [r"App\\Models*"]
    assert tab(script, r"a\*") == [r"a\*"]


@pytest.mark.slow
def test_a_link_to_another_console_keeps_what_the_view_is_about(tab):
    script = "await visit('#/shard/1'); say(Others(prepare(given)).flat().at(-1).props.href);"
    assert tab(script, frame_at(60))[0].endswith("/#/shard/1")


@pytest.mark.slow
@pytest.mark.parametrize(
    ("known", "visited", "linked"),
    [("0.0.0.0", "db1", "db1"), ("::", "[fd00::1]", "[fd00::1]"), ("fd00::2", "db1", "[fd00::2]")],
)
def test_a_link_to_a_worker_that_listens_everywhere_leads_to_its_machine(
    tab, known, visited, linked
):
    frame = frame_at(60)
    for node in frame.nodes:
        node.host, node.admin_port = known, 7410
    script = """
    location.hostname = given.visited;
    say(Others(prepare(given.frame)).flat().at(-1).props.href);
    """
    (link,) = tab(script, {"frame": frame, "visited": visited})
    assert link.startswith(f"http://{linked}:7410/")


@pytest.mark.slow
def test_no_promise_about_writes_counts_as_held_while_keys_are_lost(tab):
    member = large_member(3, 2)
    member.lost = "some keys in database 0, slot 7"
    script = "const f = prepare(given); say(promises(f)[0].slice(0, 2)); say(f.truth.say);"
    promise, headline = tab(script, frame_of(member, member.status()))
    assert promise == ["No acknowledged write is lost", "bad"] and "has lost keys" in headline


@pytest.mark.slow
@pytest.mark.parametrize("record_leader", [1, 0])
def test_no_shard_can_lose_a_replica_while_another_one_has_a_full_disk(tab, record_leader):
    member = large_member(4, 1)
    member.room.full.add(3)
    status = member.status()
    status.shards[0].leader, status.record.leader = 1, record_leader
    script = "for (const f of given) say(promises(prepare(f)).at(-1).slice(1));"
    assert tab(script, [large_frame(4, 1), frame_of(member, status)]) == [
        ["good", "each shard can lose a replica"],
        ["warn", "writes would stop without n1 or n2"],
    ]


@pytest.mark.slow
def test_writes_are_not_said_to_need_the_voters_of_the_record(tab):
    member = large_member(4, 1)
    status = member.status()
    status.record.leader, status.record.behind = 1, [3]
    frame = frame_of(member, status)
    assert [node.name for node in frame.nodes if not node.may_stop] == ["n1", "n2"]
    [promise] = tab("say(promises(prepare(given)).at(-1));", frame)
    assert promise[1:] == ["good", "each shard can lose a replica"]


@pytest.mark.slow
def test_writes_do_not_count_as_possible_while_all_disks_are_full(tab):
    frame = large_frame(4, 2)
    for node in frame.nodes:
        node.disk, node.free = 10**10, 0
    [(_, level, why)] = tab("say(promises(prepare(given)).at(-1));", frame)
    assert level == "warn" and "disk" in why


@pytest.mark.slow
def test_nodes_that_refuse_writes_are_shown_as_full_whatever_space_they_report(tab):
    member, chronicle = large_member(4, 2), Chronicle()
    member.room.full.update((1, 2, 3))
    frame = frame_of(member, member.status())
    chronicle.add(scene := Scene.of(frame, member.status()))
    assert b'"full"' not in zlib.decompress(scene.frame)
    script = "for (const f of given) say([prepare(f).truth, promises(f).at(-1)[1]]);"
    now, past = tab(script, [frame, chronicle.frame_at(frame.t)])
    assert now == past
    truth, promise = now
    assert (truth["level"], promise) == ("bad", "bad")
    assert truth["say"].endswith("running out of disk space.")
    assert "or about to fail. n1, n2 and n3 have no room for writes." in truth["rest"]


@pytest.mark.slow
def test_a_past_moment_with_full_disks_is_told_in_the_past_tense(tab):
    frame = large_frame(3, 1)
    frame.full = [1, 2]
    script = "say((await import('./model.js')).inThePast(prepare(given).truth.rest));"
    assert tab(script, frame) == [
        "Writes were failing, or about to fail. n1 and n2 had no room for writes."
    ]


@pytest.mark.slow
def test_writes_do_not_count_as_possible_if_they_need_a_full_node_that_is_behind(tab):
    member = large_member(4, 1)
    frame = frame_of(member, member.status())
    [shard] = frame.shards
    full, away = (one for one in shard.members if one.role == "follower")
    frame.full, full.behind = [full.node], True
    script = "say(promises(prepare(given)).at(-1)[1]);"
    assert tab(script, frame) == ["warn"]
    away.behind = True
    next(one for one in frame.nodes if one.id == away.node).seen = "unreachable"
    assert tab(script, frame) == ["bad"]


@pytest.mark.slow
def test_slots_whose_new_shard_is_not_known_yet_are_no_outage_while_all_nodes_answer(tab):
    """A node sees this just after a split."""
    frame = frame_at(60)
    frame.shards[1] = msgspec.structs.replace(frame.shards[1], id=-1, leader=0, needs=1, members=[])
    (truth,) = tab("say(prepare(given).truth);", frame)
    assert "Start" not in truth["advice"] and truth["level"] == "warn"


@pytest.mark.slow
def test_an_answer_that_breaks_off_is_not_taken_for_an_empty_one(tab):
    """Each drawing would fail, so the page could not even say that its node is silent."""
    script = """
    answers['/v1/history'] = { cannotBeRead() {} };
    await draw(HistoryView);
    """
    (text,) = tab(CHRONICLE + script, {"frame": frame_at(600), "events": []})
    assert text.startswith("What happened since")


@pytest.mark.slow
def test_a_key_does_not_show_the_value_that_it_has_in_another_database(tab):
    script = "await visit(`#/data/1.${idOf('k')}`); say(textOf(DataView()));"
    before, loading = tab(VISITS + script, [("ada", "k", "of database 0")])
    assert "of database 0" in before and "of database 0" not in loading


@pytest.mark.slow
def test_the_advice_is_a_sentence_although_no_voter_of_a_shard_is_known(tab):
    frame = large_frame(5, 2, down=(1,))
    frame.shards[1] = msgspec.structs.replace(frame.shards[1], id=-1, leader=0, needs=1, members=[])
    (advice,) = tab("say(prepare(given).truth.advice);", frame)
    assert advice == "Bring back the nodes that do not answer."


@pytest.mark.slow
def test_the_advice_for_an_election_says_what_to_do_if_it_does_not_end(tab):
    """An older release does not say that its log is damaged."""
    script = "given.shards[0].leader = 0; say(prepare(given).truth.advice);"
    assert "quoit status" in tab(script, frame_at(60))[0]


@pytest.mark.slow
def test_an_election_that_damage_blocks_is_not_called_a_matter_of_seconds(tab):
    frame = large_frame(4, 1, down=(1,))
    shard = frame.shards[0]
    shard.leader, frame.nodes[1].damaged = 0, [shard.id]
    script = """
    const f = prepare(given), { level, rest, advice } = f.truth;
    say([level, rest, advice, f.node(2).word]);
    """
    assert tab(script, frame)[0] == [
        "bad",
        "n1 does not answer. n2 is damaged and cannot vote.",
        "Bring back n1 with its data. quoit status says more.",
        "damaged",
    ]


@pytest.mark.slow
@pytest.mark.parametrize("view", ["DataView", "QueuesView"])
def test_a_list_does_not_show_the_rows_of_another_database(tab, view):
    script = """
    const view = (await import('./data.js'))[given], row = { key: 'of database 0', name: 'of database 0' };
    answers['/v1/keys'] = answers['/v1/queues'] = { keys: [row], queues: [row] };
    await draw(view);
    Object.assign(ui, { id: '1', form: { search: { db: '1' } } });
    say(textOf(view()));
    """
    before, loading = tab(script, view)
    assert "of database 0" in before and "of database 0" not in loading


@pytest.mark.slow
def test_a_read_that_a_silent_node_never_answers_does_not_show_the_value_before_it(tab):
    script = """
    answers[`/v1/keys/${idOf('k')}`] = { cannotBeRead() {} };
    await visit(`#/data/1.${idOf('k')}`);
    DataView();
    ui.silent = true;
    await draw(DataView);
    """
    _, failed = tab(VISITS + script, [("ada", "k", "of database 0")])
    assert "did not answer" in failed and "of database 0" not in failed


@pytest.mark.slow
def test_the_open_key_is_not_taken_for_its_namesake_in_the_listed_database(tab):
    listed = "answers['/v1/keys'] = { keys: [{ key: 'k', id: idOf('k') }] };"
    script = """
    for (const db of ['', '1']) {
      ui.form.search = { db };
      await draw(DataView);
      say(JSON.stringify(DataView()).includes('"class":"on"'));
    }
    """
    _, _, marked, text, namesake_marked = tab(listed + VISITS + script, [("ada", "k", "v")])
    assert marked and not namesake_marked and "database0" in text


@pytest.mark.slow
def test_three_nodes_with_missing_copies_get_advice(tab):
    script = """
    for (const s of given.shards) {
      Object.assign(s, { needs: 1, members: s.members.filter((m) => m.node === s.leader) });
    }
    say(prepare(given).truth.advice);
    """
    assert "rebalance" in tab(script, frame_at(60))[0]


@pytest.mark.slow
def test_a_shard_without_a_leader_is_not_shown_as_empty(tab):
    """After a restart, a replica applies its log only when a leader tells it what is committed."""
    script = """
    await connect();
    for (const n of given.nodes) if (n.id !== given.asked) n.seen = 'unreachable';
    Object.assign(given.shards[0], { leader: 0, keys: 0 });
    Object.assign(ui, { live: prepare(given), id: String(given.shards[0].id) });
    await draw(ShardView);
    """
    assert "keys\N{EN DASH}" in tab(script, frame_at(60))[0]


@pytest.mark.slow
def test_without_a_majority_the_console_names_the_rescue(tab):
    script = """
    for (const n of given.nodes) if (n.id !== given.asked) n.seen = 'unreachable';
    say(prepare(given).truth.advice);
    """
    assert "quoit rescue" in tab(script, frame_at(60))[0]


@pytest.mark.slow
def test_events_that_have_not_arrived_are_not_shown_as_none(tab):
    script = """
    await connect();
    ui.live = prepare(given);
    answers['/v1/events'] = { status: 503 };
    say(textOf(HistoryView(frame())));
    await draw(HistoryView);
    answers['/v1/events'] = { events: [] };
    ui.range = 100;
    await draw(HistoryView);
    """
    loading, failed, empty = tab(script, frame_at(600))
    assert "Loading" in loading and "503" in failed and "Nothing in this time" in empty


@pytest.mark.slow
@pytest.mark.parametrize(("leader", "name"), [(3, "n3"), (9, "node 9")])
def test_a_former_leader_has_its_name_only_at_moments_when_it_is_a_member(tab, leader, name):
    event = {"t": 500, "kind": "leader", "shard": 0, "node": leader, "term": 2, "text": ""}
    script = CHRONICLE + "ui.id = '0'; await draw(ShardView);"
    [page] = tab(script, {"frame": frame_at(600), "events": [event]})
    assert f"{name}, term 2" in page


@pytest.mark.slow
def test_the_events_of_one_shard_do_not_pass_for_those_of_the_next(tab):
    script = """
    await connect();
    ui.live = prepare(given);
    answers['/v1/events'] = { events: [] };
    for (const { id } of ui.live.shards) {
      ui.id = String(id);
      say(textOf(ShardView(frame())));
      await draw(ShardView);
    }
    """
    *_, loading, empty = tab(script, frame_at(600))
    assert "Loading" in loading and "not changed in this time" in empty


@pytest.mark.slow
@pytest.mark.parametrize(("kind", "count"), [("leader", 6000), ("note", 600)])
def test_many_later_events_do_not_hide_an_outage(tab, kind, count):
    script = """
    given.events.push(...Array(given.count).fill(given.later));
    Object.assign(ui, { id: 'n3', form: { filter: 'news' } });
    await draw(HistoryView);
    await draw(NodeView);
    """
    events = [seen(400, None) | {"kind": one} for one in _KINDS if one != "leader"]
    later = {"t": 500, "kind": kind, "node": 3, "text": ""}
    given = {"frame": frame_at(600), "events": events, "later": later, "count": count}
    for text in tab(CHRONICLE + script, given):
        assert text.count("news of n3") == len(events)


@pytest.mark.slow
def test_a_node_that_hears_only_observers_may_be_the_one_that_is_cut_off(tab):
    frame = large_frame(5, 2, down=(1, 2))
    frame.shards = large_frame(4, 2, down=(1, 2)).shards
    for node in frame.nodes[3:]:
        node.observer = True
    assert "they may be frozen, or" in tab("say(prepare(given).truth.advice);", frame)[0]


@pytest.mark.slow
@pytest.mark.parametrize("down", [(1,), (1, 2)])
def test_a_new_cluster_waits_for_all_its_founders(tab, down):
    member = large_member(4, 1, down)
    missing = [f"n{number}" for number in down]
    frame = frame_of(member, msgspec.structs.replace(member.status(), missing_founders=missing))
    frame.shards[0].leader = 0
    script = """
    await connect();
    Object.assign(ui, { live: prepare(given), id: '0' });
    say(ui.live.truth.advice);
    await draw(ShardView);
    """
    for text in tab(script, frame):
        assert f"Start {' and '.join(missing)}, or check the network" in text


@pytest.mark.slow
def test_a_peer_with_another_secret_is_not_just_to_be_started(tab):
    frame = large_frame(4, 1, down=(1,))
    frame.rejected = ["n1"]
    script = "say(prepare(given).truth.advice);"
    (advice,) = tab(script, frame)
    assert "secret" in advice and "Bring back n1" not in advice
    frame.nodes[1].seen = "unreachable"
    (advice,) = tab(script, frame)
    assert "secret" in advice and "n2" in advice


@pytest.mark.slow
@pytest.mark.parametrize(
    ("state", "text"), [("live", "delete its directory"), ("draining", "follows every shard")]
)
def test_the_page_of_an_observer_does_not_say_that_it_leads_or_passes_its_data_on(tab, state, text):
    frame = large_frame(4, 1)
    frame.nodes[3].observer, frame.nodes[3].state = True, state
    script = """
    await connect();
    Object.assign(ui, { live: prepare(given), id: 'n4' });
    await draw(NodeView);
    """
    (page,) = tab(script, frame)
    assert "moves its data" not in page and "leads shards" not in page
    assert text in page


OBSERVED = """
await connect();
given.nodes[3].observer = true;
given.shards[0].members.push({ node: 4, role: 'observer' });
Object.assign(ui, { live: prepare(given), id: 'n4' });
say(ui.live.truth.advice);
await draw(NodeView);
"""


@pytest.mark.slow
def test_a_dead_observer_has_no_replicas_to_rebuild(tab):
    frame = large_frame(4, 1)
    frame.nodes[3].state = "dead"
    _, page = tab(OBSERVED, frame)
    assert "n4 is dead" in page and "not been rebuilt" not in page


@pytest.mark.slow
def test_an_observer_is_not_called_a_needed_voter_while_the_quorum_is_lost(tab):
    _, page = tab(OBSERVED, large_frame(4, 1, down=(2, 3)))
    assert "has no vote" in page and "cannot be spared" not in page


@pytest.mark.slow
@pytest.mark.parametrize(("down", "text"), [((3,), "Bring back n3"), ((), "have caught up")])
def test_maintenance_does_not_wait_for_a_silent_observer(tab, down, text):
    frame = large_frame(4, 1, down)
    frame.nodes[3].seen = "unreachable"
    frame.nodes[0].may_stop = frame.nodes[1].may_stop = False  # n3 is down or behind.
    for place in frame.shards[0].members:
        place.behind = place.node == 3
    advice, _ = tab(OBSERVED, frame)
    assert text in advice and "n4" not in advice


@pytest.mark.slow
def test_writes_are_not_said_to_need_an_observer_while_the_record_has_no_leader(tab):
    frame = large_frame(4, 1)
    frame.record = False
    for node in frame.nodes:
        node.may_stop = False
    *_, promise = tab(OBSERVED + "say(promises(ui.live).at(-1));", frame)
    assert promise[1:] == ["good", "each shard can lose a replica"]


@pytest.mark.slow
def test_a_node_that_was_replaced_at_its_address_is_not_to_be_started(tab):
    frame = large_frame(4, 1, down=(3,))
    frame.nodes[3].host = frame.nodes[2].host
    script = """
    await connect();
    Object.assign(ui, { live: prepare(given), id: 'n3' });
    say(ui.live.truth.advice);
    await draw(NodeView);
    """
    advice, page = tab(script, frame)
    assert "decommission n3" in advice and "Start" not in advice
    assert "Otherwise start n3 at another address" in advice
    assert "quoit node decommission n3" in page


@pytest.mark.slow
@pytest.mark.parametrize(
    ("events", "now", "pieces"),
    [
        ([seen(350, "dead"), start(450), seen(455, "suspect")], "suspect", "dead unknown suspect"),
        ([start(450), seen(455, "suspect")], "suspect", "unknown suspect"),
        ([start(450), seen(500, "suspect")], "suspect", "suspect"),
        ([seen(350, "dead"), start(598)], "suspect", "dead unknown"),
        ([seen(350, "dead"), start(598)], "live", "dead live"),
        ([seen(350, "dead"), start(595), start(598)], "suspect", "dead unknown"),
    ],
)
def test_a_start_does_not_make_a_stopped_peer_look_live(tab, events, now, pieces):
    frame = frame_at(600)
    frame.nodes[2].seen = now
    script = """
    ui.id = 'n3';
    await draw(NodeView);
    say(JSON.stringify(NodeView(frame())).match(/(?<="class":"piece )[a-z]+/g).join(' '));
    """
    assert tab(CHRONICLE + script, {"frame": frame, "events": events})[1] == f"live {pieces}"


@pytest.mark.slow
def test_a_page_that_connects_again_fetches_the_events_that_it_has_missed(tab):
    script = """
    await draw(HistoryView);
    given.events.push(given.missed);
    EventSource.prototype.addEventListener = (name, listener) => name === 'open' && listener();
    await connect();
    await draw(HistoryView);
    """
    given = {"frame": frame_at(600), "events": [], "missed": seen(450, "unreachable")}
    _, text = tab(CHRONICLE + script, given)
    assert "n3liveunreachable" in text and "news of n3" in text


@pytest.mark.slow
def test_the_overview_tells_of_a_certificate_that_expires(tab):
    ends = (0, 40 * 86_400, 5 * 86_400, 59)
    frames = [large_frame(4, 1, down) for down in [()] * len(ends) + [(1, 2)]]
    for frame, end in zip(frames, (*ends, 59), strict=True):
        frame.t, frame.certificate_expires_s = 60, end
    none, far, soon, over, outage = tab("for (const f of given) say(prepare(f).truth);", frames)
    assert none == far and "certificate" not in str(none)
    assert soon["level"] == "ok" and "expires in 5 days" in soon["rest"]
    assert over["level"] == "warn" and over["brief"] == "The certificate of n4 has expired."
    assert outage["level"] == "bad" and "brief" not in outage
    assert "Bring back n1" in outage["advice"] and "tls_cert_file" in outage["advice"]


@pytest.mark.slow
def test_a_removed_voter_is_neither_awaited_nor_to_be_started(tab):
    frames = [large_frame(4, 1, down) for down in ((3,), (2, 3))]
    for frame in frames:
        del frame.nodes[2]
    thin, cut = tab("for (const f of given) say(prepare(f).truth);", frames)
    assert "removed node" in thin["brief"] and "quoit status" in thin["advice"]
    assert cut["advice"].startswith("Bring back n2")


@pytest.mark.slow
@pytest.mark.parametrize("leader", [0, 1])
def test_slots_that_no_shard_will_serve_are_an_outage(tab, leader):
    member = large_member(4, 1)
    member.unserved.owners = [0]
    frame = frame_of(member, member.status())
    frame.shards[0].leader = leader
    truth, promise = tab("say(prepare(given).truth); say(promises(given).at(-1));", frame)
    assert truth["level"] == promise[1] == "bad" and "Waiting does not help" in truth["advice"]


@pytest.mark.slow
def test_a_failed_log_out_is_told_until_one_succeeds(tab):
    failed, done = tab("""
    const { logOut } = await import('./state.js');
    for (const status of [503, undefined]) {
      answers['/v1/session'].status = status;
      await logOut();
      answers['/v1/session'].status = undefined;
      await connect();
      say(ui.note ?? '');
    }""")
    assert "may still be logged in" in failed and not done


@pytest.mark.slow
def test_a_failed_log_out_is_told_to_a_user_who_may_not_read_and_to_no_other(tab):
    own, other = tab("""
    const { logOut } = await import('./state.js');
    answers['/v1/session'].may.read = false;
    await connect();
    answers['/v1/session'].status = 503;
    await logOut();
    for (const user of ['ada', 'bob']) {
      answers['/v1/session'] = { user, may: { read: false } };
      await connect();
      say(ui.note);
    }""")
    assert "may still be logged in" in own and not other


@pytest.mark.slow
def test_a_preview_without_an_answer_cannot_have_acted(tab):
    script = """
    const { call } = await import('./state.js');
    globalThis.fetch = () => Promise.reject();
    for (const path of given) await call(path, 'POST', {}).catch((error) => say(error.message));
    """
    preview, action = tab(script, ["/v1/preview", "/v1/nodes/3/decommission"])
    assert preview == "The node did not answer." and "may have acted" in action


@pytest.mark.slow
@pytest.mark.parametrize(
    ("events", "last"),
    [([seen(350, "dead")], "00:05:50 to 00:08:20: dead"), ([], "00:00:00 to 00:08:20: live")],
)
def test_the_past_has_a_lane_for_a_node_until_its_removal(tab, events, last):
    script = """
    Object.assign(ui, { at: 400, past: prepare(given.past), id: 'n3' });
    await draw(HistoryView);
    say(JSON.stringify(NodeView(frame())).match(/(?<="title":")00[^"]+/g));
    """
    now = frame_at(600)
    del now.nodes[2]
    removal = {"t": 500, "kind": "removed", "node": 3, "text": "n3 was removed"}
    given = {"frame": now, "past": frame_at(400), "events": [*events, removal, start(550)]}
    history, pieces = tab(CHRONICLE + script, given)
    assert "n3live" in history and pieces[-1] == last


@pytest.mark.slow
def test_queues_admit_an_incomplete_search_while_the_past_is_shown(tab):
    (text,) = tab("""
    answers['/v1/queues'] = { queues: [], complete: false };
    ui.at = 60;
    await draw((await import('./data.js')).QueuesView);
    """)
    assert "those of now" in text and "Not all keys were searched" in text


@pytest.mark.slow
@pytest.mark.parametrize("silent", [False, True])
def test_a_view_shows_the_figures_of_an_earlier_visit_only_if_the_node_is_silent(tab, silent):
    script = """
    const { QueuesView } = await import('./data.js');
    answers['/v1/queues'] = { queues: [{ name: 'mail', key: 'mail', waiting: 7 }] };
    await visit('#/queues');
    await draw(QueuesView);
    await visit('#/overview');
    ui.silent = given;
    await visit('#/queues');
    say(textOf(QueuesView()));
    """
    first, second = tab(script, silent)
    assert "7 tasks wait" in first
    assert ("7 tasks wait" in second) == silent


@pytest.mark.slow
@pytest.mark.parametrize(
    ("size", "text"), [(None, ", \N{EN DASH}"), (0, ", 0 B"), (81_000, ", 81 kB")]
)
def test_the_ring_does_not_show_a_shard_of_unknown_size_as_empty(tab, size, text):
    script = """
    Map.groupBy ??= (items, of) => items.reduce( // Node.js 20 lacks it.
      (map, item, i) => map.set(of(item, i), [...map.get(of(item, i)) ?? [], item]), new Map());
    const { Ring } = await import('./ring.js');
    given.frame.shards[0].bytes = given.size;
    say(textOf(Ring(prepare(given.frame), 0)));
    """
    (ring,) = tab(script, {"frame": frame_at(60), "size": size})
    assert ring.endswith(text)


@pytest.mark.slow
def test_queues_do_not_call_the_next_task_the_oldest(tab):
    """With RQ's `at_front`, the next task is the newest."""
    (text,) = tab("""
    answers['/v1/queues'] = { queues: [{ name: 'mail', key: 'mail', waiting: 2, oldest_s: 0 }] };
    await draw((await import('./data.js')).QueuesView);
    """)
    assert "age of next" in text and "oldest" not in text


@pytest.mark.slow
def test_times_that_are_a_day_old_have_a_date(tab):
    script = """
    ui.range = 604800;
    await draw(HistoryView);
    ui.live.jobs = [{ id: 1, kind: 'rebalance', state: 'done', begun_ms: 9000, limited_by: [], log: [] }];
    await draw((await import('./cluster.js')).JobsView);
    """
    given = {"frame": frame_at(3 * 86400 + 600), "events": [start(60), start(3 * 86400 - 60)]}
    history, jobs = tab(CHRONICLE + script, given)
    assert "since 1970-01-01 00:00." in history and "1970-01-01 00:01:00" in history
    assert "23:59:00" in history and "1970-01-03" not in history
    assert "began 1970-01-01 00:00:09" in jobs


@pytest.mark.slow
def test_an_empty_last_page_does_not_deny_the_keys_before_it(tab):
    first, last = tab("""
    await draw(DataView);
    ui.form.search = { cursors: ['7'] };
    await draw(DataView);
    """)
    assert "No such key" in first and "No further key" in last


@pytest.mark.slow
def test_an_open_value_says_when_it_was_read(tab):
    """It is not read again by itself, so its time to live stands still."""
    script = """
    answers[`/v1/keys/${idOf('lock')}`] = { key: 'lock', type: 'string', ttl: 5 };
    await visit(`#/data/0.${idOf('lock')}`);
    for (const one of given) {
      ui.live = prepare(one);
      await draw(DataView);
    }
    """
    _, later = tab(script, [frame_at(60), frame_at(600)])
    assert "read at00:01:00" in later


@pytest.mark.slow
@pytest.mark.parametrize(("oldest_day", "first_day"), [(0, 3), (8, 8)])
def test_look_back_ends_after_a_week_or_at_the_oldest_state(tab, oldest_day, first_day):
    """console.md states this limit."""
    script = """
    ui.live = prepare({ ...given.frame, oldest: given.oldest });
    const options = (part) => (part?.shape?.name === 'option' ? part.props.value
      : (Array.isArray(part) ? part : part?.children ?? []).flatMap(options));
    ui.range = Math.max(...options(HistoryView(ui.live)));
    say(recent().from / 86400);
    """
    assert tab(script, {"frame": frame_at(10 * 86400), "oldest": oldest_day * 86400}) == [first_day]


@pytest.mark.slow
def test_an_axis_of_several_days_has_one_date_for_each(tab):
    day, week = tab("""
    const { Ticks } = await import('./parts.js');
    for (const to of [86400, 604800]) say(textOf(Ticks({ from: 0, to, x: (t) => 100 * t / to })));
    """)
    assert day == "06:0012:0018:00"
    assert week == "".join(f"01-0{number}" for number in range(2, 8))


@pytest.mark.slow
def test_the_header_and_the_banner_give_old_times_a_date(tab, tmp_path):
    app = tmp_path / "app.js"
    app.write_text(app.read_text().partition("let arrived")[0] + "export { App };")
    script = """
    const { App } = await import('./app.js');
    answers['/v1/session'].may.keys = true;
    await connect();
    await visit('#/data');
    ui.live = prepare(given[0]);
    await draw(App);
    Object.assign(ui, { past: ui.live, at: 60, live: prepare(given[1]), silent: true });
    await draw(App);
    """
    _, text = tab(script, [frame_at(60), frame_at(3 * 86400)])
    assert "saw it at 1970-01-01 00:01:00" in text and "is from 1970-01-01 00:01:00" in text


@pytest.mark.slow
def test_the_ring_says_for_which_database_it_finds_a_key(tab):
    script = """
    Map.groupBy ??= (items, keyOf) => items.reduce( // Node.js 20 lacks it.
      (map, item, i) => map.set(keyOf(item, i), [...map.get(keyOf(item, i)) ?? [], item]), new Map());
    const { RingView } = await import('./ring.js');
    await connect();
    Object.assign(ui, { live: prepare(given), form: { key: 'a' } });
    await draw(RingView);
    """
    assert "In database 0, a is in slot 15495" in tab(script, frame_at(60))[0]


@pytest.mark.slow
@pytest.mark.parametrize(
    ("state", "heard", "buttons"),
    [
        ("live", "live", ["Drain", "Decommission"]),
        ("draining", "live", ["Decommission", "Recommission"]),
        ("decommissioning", "live", ["Decommission", "Recommission"]),
        ("decommissioning", "unreachable", ["Decommission", "Recommission"]),
    ],
)
def test_a_node_can_be_decommissioned_after_a_drain_or_a_cancelled_job(tab, state, heard, buttons):
    script = """
    answers['/v1/session'].may.operate = true;
    await connect();
    Object.assign(ui, { live: prepare(given), id: 'n3' });
    await draw(NodeView);
    """
    frame = large_frame(4, 1)
    frame.nodes[2].state, frame.nodes[2].seen = state, heard
    (page,) = tab(script, frame)
    assert [
        one for one in ("Drain", "Decommission", "Recommission") if f"{one}…" in page
    ] == buttons


@pytest.mark.slow
@pytest.mark.parametrize("is_behind", [False, True])
def test_the_advice_is_to_wait_only_if_a_replica_is_behind(tab, is_behind):
    """A node is also needed if it has the only copy of the cluster's record."""
    frame = msgspec.to_builtins(large_frame(4, 2))
    frame["nodes"][0]["may_stop"] = False
    frame["shards"][0]["members"][1]["behind"] = is_behind
    (truth,) = tab("say(prepare(given).truth);", frame)
    assert truth["level"] == "warn"
    assert ("Wait" in truth["advice"]) == ("catching up" in truth["brief"]) == is_behind


@pytest.mark.slow
@pytest.mark.parametrize("is_kept", [True, False])
def test_a_log_in_says_if_the_browser_has_not_kept_its_cookie(tab, is_kept):
    script = """
    const session = answers['/v1/session'];
    answers['/v1/session'] = () => (given || asked.length === 1 ? session : { status: 401 });
    ui.session = null;
    await logIn({});
    await answered();
    say(ui.form.error ?? '');
    """
    (error,) = tab(script, is_kept)
    assert ("cookie" in error) != is_kept


@pytest.mark.slow
@pytest.mark.parametrize(
    ("protocol", "status", "hints"),
    [("http:", 426, ["https://"]), ("https:", 0, ["certificate"]), ("http:", 0, [])],
)
def test_the_banner_says_if_tls_may_hide_a_running_node(tab, tmp_path, protocol, status, hints):
    app = tmp_path / "app.js"
    app.write_text(app.read_text().partition("let arrived")[0] + "export { App };")
    script = """
    const { App } = await import('./app.js'), [live, protocol, status] = given;
    await connect();
    await visit('#/history');
    ui.live = prepare(live);
    location.protocol = protocol;
    answers['/v1/session'] = status ? { status } : () => { throw new TypeError('Failed to fetch'); };
    await connect();
    await draw(App);
    """
    (text,) = tab(script, [frame_at(60), protocol, status])
    assert [hint for hint in ("https://", "certificate") if hint in text] == hints


@pytest.mark.slow
def test_the_console_starts_in_a_browser_that_blocks_site_data(tab):
    script = """
    Object.defineProperty(globalThis, 'localStorage', { get() { throw new Error('Access is denied'); } });
    globalThis.addEventListener = () => {};
    document.documentElement = { dataset: {} };
    location.hash = '';
    await import('./app.js');
    await answered();
    say(ui.session.user);
    """
    assert tab(script) == ["ada"]


@pytest.mark.slow
def test_the_page_of_a_node_puts_its_ipv6_address_in_brackets(tab):
    script = """
    Object.assign(given.frame.nodes[0], { host: 'fd00::1', resp_port: 7379 });
    ui.id = given.frame.nodes[0].name;
    await draw(NodeView);
    """
    (text,) = tab(CHRONICLE + script, {"frame": frame_at(100), "events": []})
    assert "[fd00::1]:7379" in text


@pytest.mark.slow
def test_next_does_not_continue_a_new_search_at_the_cursor_of_the_old_one(tab):
    script = """
    const tags = (all) => all.flat(Infinity).flatMap((p) => (p?.children ? [p, ...tags(p.children)] : []));
    function next() {
      tags(DataView()).find((tag) => tag.props.onclick && textOf(tag) === 'Next').props.onclick();
      say(ui.form.search.cursors ?? []);
    }
    answers['/v1/keys'] = (query) => ({ keys: [], cursor: query.get('match') ? 'new' : 'old' });
    DataView();
    await answered();
    ui.form.search = { match: 'user:' };
    next();
    await answered();
    next();
    next();
    """
    assert tab(script) == [[], ["new"], ["new"]]


@pytest.mark.slow
def test_fast_clicks_neither_skip_nor_repeat_a_part_of_a_value(tab):
    script = """
    const tags = (all) => all.flat(Infinity).flatMap((p) => (p?.children ? [p, ...tags(p.children)] : []));
    answers[`/v1/keys/${idOf('k')}`] = (query) => (
      { key: 'k', type: 'list', count: 9, ttl: -1, shard: 1, next: +query.get('offset') + 1 });
    await visit(`#/data/0.${idOf('k')}`);
    for (const clicks of given) {
      DataView();
      await answered();
      for (const text of clicks) {
        tags(DataView()).find((tag) => tag.props.onclick && textOf(tag) === text).props.onclick();
      }
      say(ui.form.parts);
    }
    """
    clicks = [["Next"], ["Next"], ["Previous", "Next"], ["Next", "Next"], ["Previous", "Previous"]]
    assert tab(script, clicks) == [[1], [1, 2], [1], [1, 2], []]


@pytest.mark.slow
def test_the_time_bar_keeps_its_scale_while_it_is_dragged_from_an_old_moment(tab):
    script = """
    const { show } = await import('./state.js');
    ui.live = prepare({ ...given, oldest: 0 });
    answers['/v1/overview'] = given;
    for (const [t, isDragged] of [[1060], [2000, true], [3000, true], [null, true], [1060], [3000]]) {
      show(t, false, isDragged && recent().from);
      say(recent().from);
    }
    """
    assert tab(script, frame_at(43600)) == [1000, 1000, 1000, 40000, 1000, 2940]


@pytest.mark.slow
def test_an_event_from_before_the_clock_was_set_back_has_its_date(tab):
    script = """
    const { dated } = await import('./parts.js');
    ui.live = { t: 100000 };
    for (const ahead of given) say(dated(ui.live.t + ahead));
    """
    assert tab(script, [-3600, 2, 90000]) == ["02:46:40", "03:46:42", "1970-01-03 04:46:40"]


@pytest.mark.slow
def test_the_link_of_a_node_that_shares_its_name_leads_to_that_node(tab):
    script = """
    const { Node } = await import('./parts.js');
    await connect();
    ui.live = prepare(given);
    for (const id of [1, 2, 3]) {
      await visit(Node(id)[0].props.href);
      await draw(NodeView);
    }
    """
    frame = large_frame(3, 1)
    frame.nodes[0].name = frame.nodes[1].name = "db"
    for page, word in zip(tab(script, frame), ("1", "2", "n3"), strict=True):
        assert f"quoit node drain {word}" in page


@pytest.mark.slow
def test_a_peer_with_another_secret_is_not_to_be_started_if_it_shares_its_name(tab):
    frame = large_frame(4, 1, down=(1,))
    frame.nodes[0].name = frame.nodes[1].name = "db"
    frame.rejected = ["db"]
    (advice,) = tab("say(prepare(given).truth.advice);", frame)
    assert "secret" in advice and "Start" not in advice


@pytest.mark.slow
def test_the_number_of_a_node_that_shares_its_name_can_be_another_founders_name(tab):
    """This pins a limit in docs/how-to/console.md."""
    frame, member = large_frame(3, 1), Mock()
    for node, name in zip(frame.nodes, ("db", "db", "1"), strict=True):
        node.name = name
    records = tuple(NodeRecord(id=node.id, name=node.name) for node in frame.nodes)
    member.cluster.state = ClusterState(nodes=records)
    (shown,) = tab("say(prepare(given).node(1).name);", frame)
    found, _ = _Planner(member, Mock()).preview(Action("drain", node=shown))
    assert b"/v1/nodes/3/drain" in msgspec.json.encode(found)


def with_a_removed_voter():
    """A frame whose only shard has the voters 1, 2 and 3, of which 3 is removed. Node 4 is free."""
    frame = large_frame(4, 1, down=(3,))
    del frame.nodes[2]
    return frame


@pytest.mark.slow
def test_a_removed_voter_has_no_link_because_it_has_no_page(tab):
    script = """
    const { Node } = await import('./parts.js');
    ui.live = prepare(given);
    for (const id of [2, 3]) say([textOf(Node(id)), Node(id)[0].props.href]);
    """
    assert tab(script, with_a_removed_voter()) == [["n2", "#/node/n2"], ["node 3", None]]


@pytest.mark.slow
def test_the_replica_of_a_removed_voter_can_be_moved(tab):
    script = """
    Object.assign(ui, { live: prepare(given), id: '0', session: { may: { operate: true } } });
    JSON.stringify(ShardView(ui.live), (name, part) => {
      if (!part?.['aria-label']?.startsWith('Move')) return part;
      part.onclick();
      say(ui.dialog.request);
    });
    """
    member = Mock()
    records = (
        NodeRecord(id=n, name=f"n{n}", state=REMOVED if n == 3 else LIVE) for n in (1, 2, 3, 4)
    )
    member.cluster.state = ClusterState(nodes=tuple(records))
    actions = msgspec.convert(tab(script, with_a_removed_voter()), list[Action])
    bodies = [_Planner(member, Mock()).preview(action)[0].request.body for action in actions]
    assert sorted((body["source"], body["node"]) for body in bodies) == [(1, 4), (2, 4), (3, 4)]


@pytest.mark.slow
def test_the_dash_of_a_lost_queue_is_not_blamed_on_the_users_rights(tab):
    (text,) = tab("""
    answers['/v1/queues'] = { queues: [{ key: 'a', name: 'a', waiting: null }], complete: false };
    await draw((await import('./data.js')).QueuesView);
    """)
    assert "or that cannot be read" in text and "you may not" not in text


@pytest.mark.slow
def test_a_queue_links_to_the_key_that_the_node_names(tab):
    (links,) = tab("""
    answers['/v1/queues'] = { queues: [{ key: 'a', id: '_w' }, { key: 'b', id: null }] };
    const { QueuesView } = await import('./data.js');
    const links = (part) => (Array.isArray(part) ? part.flatMap(links)
      : part?.shape?.name === 'a' ? [part.props.href] : links(part?.children ?? []));
    QueuesView();
    await answered();
    say(links(QueuesView()));
    """)
    assert links == ["#/data/0._w", None]


@pytest.mark.slow
def test_an_event_that_comes_while_the_list_is_on_its_way_is_fetched_too(tab):
    script = """
    const listeners = {};
    EventSource.prototype.addEventListener = (name, listener) => { listeners[name] = listener; };
    performance.now = () => 0;
    await connect();
    recent();
    given.events.push(given.late);
    listeners.event();
    await answered();
    recent();
    await answered();
    const before = asked.length;
    say(recent().told.map((e) => e.seen));
    say(asked.length - before);
    """
    given = {"frame": frame_at(100), "events": [seen(98, "unreachable")], "late": seen(99, "live")}
    assert tab(CHRONICLE + script, given) == [["unreachable", "live"], 0]


@pytest.mark.slow
def test_one_lost_disk_among_three_silent_nodes_is_no_reason_for_a_rescue(tab):
    (advice,) = tab("say(prepare(given).truth.advice);", large_frame(4, 4, down=(1, 2, 3)))
    assert "Bring back n1, n2 and n3" in advice
    assert "If a shard has lost its majority for good, see quoit rescue" in advice


HIDING = """
let streams = 0;
globalThis.EventSource = class extends EventSource { number = ++streams; };
async function hide(hidden) {
  document.hidden = hidden;
  document.dispatchEvent(new Event('visibilitychange'));
  await answered();
}
"""


@pytest.mark.slow
@pytest.mark.parametrize("opening", ["await hide(true); connect();", "connect(); hide(true);"])
def test_a_tab_in_the_background_takes_no_connection_until_it_is_shown(tab, opening):
    script = "await answered(); say(streams); await hide(false); say(streams);"
    assert tab(HIDING + opening + script) == [0, 1]


@pytest.mark.slow
def test_the_title_of_a_hidden_tab_does_not_go_on_saying_that_all_is_well(tab):
    script = """
    await connect();
    document.title = 'All 3 shards have a leader. · quoit';
    await hide(true);
    say(document.title);
    """
    assert tab(HIDING + script) == ["quoit"]


@pytest.mark.slow
@pytest.mark.parametrize("is_asked", [False, True])
def test_the_last_answers_of_a_silent_node_do_not_pass_for_other_ones(tab, is_asked):
    script = """
    answers[`/v1/keys/${idOf('k')}`] = { key: 'k', type: 'string', hex: 'ff', ttl: -1, shard: 1 };
    await visit(`#/data/0.${idOf('k')}`);
    ui.form = { parts: [16], search: { match: 'nobody:' } };
    await draw(DataView);
    globalThis.fetch = () => Promise.reject();
    ui.form = { parts: [16, 32], search: { match: 'user:' } };
    if (given) DataView();
    ui.silent = true;
    await draw(DataView);
    """
    before, after = tab(script, is_asked)
    assert ("00000010  ff" in before, "No such key" in before) == (True, True)
    assert ("00000010  ff" in after, "No such key" in after) == (True, False)


def removal(t, node=3, name="n3"):
    return {"t": t, "kind": "removed", "node": node, "text": f"{name} was removed from the cluster"}


@pytest.mark.slow
@pytest.mark.parametrize(
    ("events", "lanes"),
    [
        ([seen(350, "unreachable"), removal(500)], "n3liveunreachable"),
        ([removal(500, name="the former n2")], "n2live"),
        ([removal(400), removal(500)], "n3live"),
        ([removal(295)], ""),
    ],
)
def test_the_present_has_a_lane_for_a_node_that_was_removed_in_the_time_shown(tab, events, lanes):
    frame = frame_at(600)
    del frame.nodes[2]
    (text,) = tab(CHRONICLE + "await draw(HistoryView);", {"frame": frame, "events": events})
    assert f"n1liven2live{lanes}no leader" in text


@pytest.mark.slow
def test_a_node_that_was_taken_back_has_one_lane(tab):
    given = {"frame": frame_at(600), "events": [removal(500)]}
    assert "n2liven3liveno leader" in tab(CHRONICLE + "await draw(HistoryView);", given)[0]


PAGE_OF = """
await connect();
Object.assign(ui, { live: prepare(given[0]), id: given[2] });
await draw({ NodeView, ShardView }[given[1]]);
"""


@pytest.mark.slow
@pytest.mark.parametrize(
    ("shards", "down", "node", "text"),
    [
        (1, (1, 2), "n1", "Its only shard has stopped."),
        (2, (1, 2), "n1", "2 of its 2 shards have stopped."),
        (1, (1,), "n1", "Its only shard goes on without it."),
        (1, (), "n4", "It has no shard."),
    ],
)
def test_the_page_of_a_node_counts_its_shards_in_plain_words(tab, shards, down, node, text):
    assert text in tab(PAGE_OF, [large_frame(4, shards, down), "NodeView", node])[0]


@pytest.mark.slow
@pytest.mark.parametrize(("leads", "text"), [(1, "It leads"), (0, "It does not lead")])
def test_a_node_leads_its_only_shard_or_does_not(tab, leads, text):
    frame = large_frame(4, 1)
    frame.nodes[0].leads = leads
    assert f"{text} its only shard." in tab(PAGE_OF, [frame, "NodeView", "n1"])[0]


@pytest.mark.slow
@pytest.mark.parametrize(
    ("down", "text"), [((), "It has only one replica."), ((1,), "A write needs its only replica.")]
)
def test_the_page_of_a_shard_with_one_replica_does_not_count_it(tab, down, text):
    frame = large_frame(4, 1, down)
    shard = frame.shards[0]
    shard.members, shard.needs, shard.leader = [m for m in shard.members if m.node == 1], 1, 1
    assert text in tab(PAGE_OF, [frame, "ShardView", "0"])[0]


@pytest.mark.slow
def test_the_replicas_of_a_shard_are_not_ascribed_to_its_silent_node(tab):
    (text,) = tab(PAGE_OF, [large_frame(4, 1, down=(3,)), "ShardView", "0"])
    assert "It has 2 of 3 replicas, and a write needs 2. n3 does not answer." in text


@pytest.mark.slow
def test_shards_do_not_go_on_while_they_elect_a_leader(tab):
    frame = large_frame(4, 1, down=(1,))
    frame.shards[0].leader = 1
    (text,) = tab(PAGE_OF, [frame, "NodeView", "n1"])
    assert "Its only shard is electing a leader." in text


@pytest.mark.slow
def test_the_page_of_a_dead_node_tells_that_its_shards_have_stopped(tab):
    frame = large_frame(4, 1, down=(1, 2))
    frame.nodes[0].state = "dead"
    (text,) = tab(PAGE_OF, [frame, "NodeView", "n1"])
    assert "Its only shard has stopped." in text and "quoit node remove" not in text


@pytest.mark.slow
def test_the_advice_for_a_silent_node_covers_a_frozen_process_and_a_lost_disk(tab):
    frame = large_frame(4, 1, down=(3,))
    frame.nodes[2].bytes = frame.nodes[2].free = None
    page, advice = tab(PAGE_OF + "say(ui.live.truth.advice);", [frame, "NodeView", "n3"])
    assert "If it still runs" in page and "\N{EN DASH} free" not in page
    assert "is frozen or has lost its disk" in advice
    assert page.index("SIGCONT") < page.index("start it with its data")


@pytest.mark.slow
@pytest.mark.parametrize("down", [(3,), (2, 3), (1, 2, 3)])
def test_the_overview_does_not_say_to_start_a_node_that_may_be_frozen(tab, down):
    """The start would fail, because the frozen process holds the directory's lock."""
    (advice,) = tab("say(prepare(given).truth.advice);", large_frame(4, 1, down=down))
    assert advice.startswith("Bring back n") and "start" not in advice.lower()


@pytest.mark.slow
def test_the_advice_for_a_silent_node_covers_a_refused_directory(tab):
    (text,) = tab(PAGE_OF, [large_frame(4, 1, down=(3,)), "NodeView", "n3"])
    assert "start it with its data, unless its log says that it was refused." in text


@pytest.mark.slow
def test_a_node_without_its_disk_is_to_stay_stopped_while_shards_have_no_quorum(tab):
    (text,) = tab(PAGE_OF, [large_frame(4, 1, down=(1, 2)), "NodeView", "n1"])
    assert "If its data are lostLeave it stopped" in text and "decommission" not in text


@pytest.mark.slow
@pytest.mark.parametrize("down", [(), (2, 3)])
def test_a_node_that_was_declared_dead_does_not_say_that_it_is_silent(tab, down):
    frame = large_frame(4, 1, down=down)
    frame.asked, frame.nodes[0].state = 1, "dead"
    page, truth = tab(PAGE_OF + "say(ui.live.truth);", [frame, "NodeView", "n1"])
    assert "n1 is dead." in page and "start it with its data" not in page
    assert truth["level"] != "ok" and "Bring back n1" not in truth["advice"]
    if down:
        assert truth["rest"].startswith("n2 and n3 do not answer.")
    else:
        assert truth["say"] == "n1 was declared dead." and "not answer" not in truth["rest"]


@pytest.mark.slow
def test_the_advice_for_a_lost_disk_begins_with_auto_join(tab):
    (text,) = tab(PAGE_OF, [large_frame(4, 1, down=(3,)), "NodeView", "n3"])
    assert "If its data are lostWith auto_join, start it with an empty directory." in text


@pytest.mark.slow
@pytest.mark.parametrize(
    ("begin", "end", "places"),
    [(39, 100, ["60%"]), (58, 100, ["60%"]), (0, 100, ["0%", "60%"]), (39, 61, [])],
)
def test_an_unknown_time_covers_no_label_of_a_lane(tab, begin, end, places):
    """The lane reaches from 0 to 100, and nothing is known from 40 to 60."""
    script = """
    const { Lane } = await import('./parts.js'), [from, to] = given.piece;
    const rows = { t: [0, 20, 40, 60, 80], down: [0, 0, null, 0, 0] }, places = [];
    const lane = Lane({ from: 0, rows, told: [], x: (t) => t }, 'n1', [{ from, to, text: 'live' }]);
    JSON.stringify(lane, (_, part) => {
      if (part?.props?.title && textOf(part).includes('live')) places.push(part.props.style.left);
      return part;
    });
    say(places);
    """
    assert tab(CHRONICLE + script, {"frame": frame_at(100), "piece": [begin, end]}) == [places]


@pytest.mark.slow
def test_a_screen_reader_is_told_when_a_node_falls_silent(tab, tmp_path):
    app = tmp_path / "app.js"
    app.write_text(app.read_text().partition("let arrived")[0] + "export { App };")
    script = """
    const { App } = await import('./app.js');
    await connect();
    await visit('#/history');
    for (const live of given) {
      ui.live = prepare(live);
      JSON.stringify(App(frame()), (_, part) => {
        if (part?.props?.role === 'status' && textOf(part)) say(textOf(part));
        return part;
      });
    }
    """
    said = tab(script, [large_frame(4, 1), large_frame(4, 1, down=(3,))])
    assert said == ["The only shard has a leader.", "n3 does not answer."]


@pytest.mark.slow
def test_shards_at_risk_are_not_said_to_stop_together(tab):
    """They may depend on different nodes, so that no single loss stops them all."""
    script = "const f = prepare(given); for (const s of f.shards) s.tight = true; say(promises(f).at(-1)[2]);"
    assert tab(script, large_frame(6, 6)) == ["6 shards cannot lose a replica"]
