"""What an operator is told while nodes are frozen, down or out of room."""

import json
import shutil
import subprocess
from importlib.resources import files
from typing import Any
from unittest.mock import Mock

import msgspec
import pytest

from quoit.cli import health, node, shard, status, top
from quoit.cluster.narrator import Narrator
from quoit.cluster.state import ClusterState
from tests.known_limits import beyond
from tests.unit.cluster.large import large_frame


def _status(*states: str, leader: int = 1) -> dict[str, Any]:
    """One shard on all nodes. A frozen node is unreachable, but its connections stay open."""
    peers = [
        {"id": number, "name": f"n{number}", "connected": state != "down",
         "host": f"db{number}", "peer_port": 7401,
         "state": "live" if state == "live" else "unreachable"}
        for number, state in enumerate(states, 1)
    ]  # fmt: skip
    return {
        "peers": peers,
        "shards": [{"leader": leader, "replicas": [one["id"] for one in peers]}],
    }


def test_a_frozen_node_is_neither_live_nor_catching_up() -> None:
    found = _status("live", "frozen", "live")
    for behind in ([], [2]):
        found["shards"][0]["behind"] = behind
        healthy, text = status.sentence(found)
        assert not healthy
        assert text.endswith("2 of 3 nodes live; you can lose no more nodes.")


def test_without_a_quorum_the_nodes_to_bring_back_are_named() -> None:
    assert "Bring back" not in status.sentence(_status("live", "down", "live"))[1]
    text = status.sentence(_status("live", "down", "frozen", leader=0))[1]
    assert (
        "Bring back n2, n3 with the same data (one of them is enough); if they run, check the network."
        in text
    )


def test_without_a_quorum_the_advice_covers_a_frozen_node() -> None:
    text = status.sentence(_status("live", "down", "frozen", leader=0))[1]
    assert text.index("SIGCONT") < text.index("quoit rescue")


def test_a_majority_that_elects_nobody_is_told_to_bring_back_the_other_voter() -> None:
    """A node does not know that the replica of a peer is damaged, so it counts that peer's vote."""
    found = _status("live", "live", "down", "down", leader=0)
    found["shards"][0]["replicas"].remove(4)
    text = status.sentence(found)[1]
    assert "If a shard stays without a leader, bring back n3 with the same data" in text
    assert "`quoit shard info SHARD`" in text
    assert "bring back" not in status.sentence(_status("live", "live", "down"))[1]
    assert "bring back" not in status.sentence(_status("live", "live", "live", leader=0))[1]


def _with_damaged_log(*states: str) -> dict[str, Any]:
    """What n1 reports while its log is damaged and no shard has a leader."""
    found = _status(*states, leader=0) | {"node_id": 1}
    found["shards"][0]["role"] = "damaged"
    found["record"] = dict(found["shards"][0])
    return found


def test_damaged_replicas_get_a_line_of_their_own() -> None:
    lines = health.paragraphs(status.sentence(_with_damaged_log("live", "down", "live"))[1])
    assert "2 of this node's replicas are damaged and cannot vote yet." in lines


def test_a_damaged_node_is_told_to_wait_only_if_others_can_heal_it() -> None:
    advice = "Leave this node and the other voters running so that it can heal, and check its disk."
    assert advice in status.sentence(_with_damaged_log("live", "down", "live"))[1]
    assert "heal" not in status.sentence(_with_damaged_log("live", "live"))[1]
    assert "heal" not in status.sentence(_with_damaged_log("live"))[1]


def test_without_a_quorum_the_operator_is_warned_of_a_start_on_an_empty_directory() -> None:
    text = status.sentence(_status("live", "down", "down", leader=0))[1]
    assert "Leave a node that has lost its disk stopped for now." in text


@pytest.mark.parametrize(
    ("voters", "consensus", "advice"),
    [
        ([[1, 2, 3], [1, 2, 4]], "raft", "n2, n3, n4 with the same data (n2 is enough);"),
        ([[1, 2, 3], [1, 2, 3, 4, 5]], "raft", "n2, n3, n4 with the same data (n2 or n3 is enough);"),
        ([[1, 2, 3], [2, 3, 4]], "raft", "n2, n3, n4 with the same data;"),
        ([[1, 2, 3]], "raft/all", "n2, n3 with the same data;"),
        ([[1, 2]], "raft", "n2 with the same data;"),
    ],
)  # fmt: skip
def test_one_node_is_enough_only_if_it_gives_every_shard_a_quorum(
    voters: list[list[int]], consensus: str, advice: str
) -> None:
    found = _status("live", "down", "down", "down", "live") | {"consensus": consensus}
    found["shards"] = [{"leader": 0, "replicas": one} for one in voters]
    assert f"Bring back {advice}" in status.sentence(found)[1]


@pytest.mark.parametrize(
    ("third", "full", "advice"),
    [
        ("live", [2], ", or delete keys."),
        ("down", [2], ". Writes are failing, or about to fail."),
        ("live", [1, 2, 3], ", or delete keys. Writes are failing, or about to fail."),
    ],
)
def test_status_says_that_writes_fail_if_a_quorum_needs_a_full_disk(
    third: str, full: list[int], advice: str
) -> None:
    found = _status("live", "live", third)
    for peer in found["peers"]:
        peer["full"] = peer["id"] in full
    assert status.sentence(found)[1].endswith(f"free some disk space{advice}")


def test_the_advice_names_the_log_where_a_rejected_peer_shows() -> None:
    found = _status("live", "down", "down", leader=0) | {"isolated": True}
    assert "its log may say why" in status.sentence(found)[1]
    assert "log and network" in status._silent_nodes(_status("live", "down", "live"))[0]


def test_a_node_that_hears_the_others_but_cannot_connect_says_to_ask_them() -> None:
    """It is not isolated, and its advice to rescue the data would concern a cluster that works."""
    found = _status("live", "live", "live", leader=0) | {"isolated": False}
    found["peers"][1]["connected"] = False
    assert "ask one of them" not in status.sentence(found)[1]
    found["peers"][2]["connected"] = False
    assert "ask one of them (--admin): they may work without" in status.sentence(found)[1]


def test_a_backup_is_named_only_if_the_nodes_that_answer_are_no_majority() -> None:
    assert "restore a backup" in status.sentence(_status("live", "down", "down", leader=0))[1]
    found = _status("live", "live", "down")
    found["shards"][0]["behind"] = [2]
    for consensus in ("raft", "raft/all"):
        text = status.sentence({**found, "consensus": consensus})[1]
        assert "Bring back n3" in text
        assert "backup" not in text


@pytest.mark.parametrize("command", [status, top])
def test_if_the_asked_node_is_down_the_first_advice_is_to_ask_another(
    command: Any, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    def refuse(admin: str) -> None:
        raise ConnectionRefusedError

    monkeypatch.setattr(command, "fetch_status", refuse)
    assert command.main([]) == 3
    said = capsys.readouterr().err
    assert said.index("ask another node") < said.index("quoit serve")


def test_status_names_each_node_whose_disk_is_almost_full(monkeypatch: pytest.MonkeyPatch) -> None:
    nodes = [
        {"name": f"n{number}", "free": free, "disk": 10**10}
        for number, free in enumerate((10**9, None, 0), 1)
    ]
    monkeypatch.setattr(status, "ask", lambda *_: {"nodes": nodes})
    (line,) = status._troubles("n1:7400")
    assert line.startswith("The disk of n3 is almost full (0 B free)")


def test_the_events_tell_once_that_a_disk_is_almost_full_and_that_it_has_room() -> None:
    narrator, told = Narrator(), []
    for free in (5000, 490, 510, 490, None, 0, 5000):
        frame = large_frame(3, 1)
        frame.nodes[0].disk, frame.nodes[0].free = 10**10, free and free * 10**6
        told += [one.level for one in narrator.tell(frame, ClusterState()) if "disk" in one.text]
    assert told == ["warn", "good"]


@pytest.mark.parametrize("absent_from", [0, 1, 2, 3, 7])
def test_the_events_tell_each_replica_that_differed_also_after_a_restart(absent_from: int) -> None:
    """A leader counts these replicas since its start. Its figures are missing whenever it connects again.
    Those of another node are missing for good from the frame `absent_from` on."""
    narrator, told = Narrator(), []
    for number, differed in enumerate((0, 1, None, 1, None, 0, 1)):
        frame = large_frame(3, 1)
        frame.differed = differed or 0
        frame.nodes[1].reported = None if differed is None else frame.t
        frame.nodes[2].reported = None if number >= absent_from else frame.t
        told.append(sum("differed" in one.text for one in narrator.tell(frame, ClusterState())))
    assert told == [0, 1, 0, 0, 0, 0, 1]


@pytest.mark.parametrize("is_late", [False, beyond("a frame has only the sum of the counts", True)])
def test_a_node_that_starts_does_not_tell_of_an_old_difference(is_late: bool) -> None:
    narrator, first, second = Narrator(), large_frame(3, 1), large_frame(3, 1)
    first.differed, second.differed = int(not is_late), 1
    first.nodes[1].reported = None if is_late else first.t
    narrator.tell(first, ClusterState())
    assert not [one for one in narrator.tell(second, ClusterState()) if "differed" in one.text]


@pytest.mark.slow
@pytest.mark.skipif(not shutil.which("node"), reason="needs Node.js")
def test_the_console_advises_to_free_a_disk_that_is_almost_full() -> None:
    frame = large_frame(3, 1)
    frame.nodes[2].disk, frame.nodes[2].free = 10**10, 0
    model = (files("quoit.gateways.admin") / "console" / "model.js").read_text("utf-8")
    show = f"console.log(JSON.stringify(prepare({msgspec.json.encode(frame).decode()}).truth));"
    said = subprocess.check_output(["node", "--input-type=module"], input=(model + show).encode())
    truth = json.loads(said)
    assert (truth["level"], truth["advice"]) == ("warn", "Free some disk space on n3.")


@pytest.mark.slow
def test_lost_keys_fail_the_check(monkeypatch: pytest.MonkeyPatch) -> None:
    found = {**_status("live"), "lost": "keys in the slots 5-9"}
    monkeypatch.setattr(status, "fetch_status", lambda admin: found)
    monkeypatch.setattr(status, "idle_nodes", lambda found: [])
    assert status.main(["--json"]) == 0
    assert status.main(["--json", "--check"]) == 6


@pytest.mark.parametrize("of_record", [False, True])
def test_a_cluster_is_not_healthy_while_a_removed_node_is_a_voter(of_record: bool) -> None:
    """n4 has replaced n3, which lost its disk. Whoever went on to the next disk would lose the majority."""
    found = _status("live", "live", "live", "live")
    del found["peers"][2]
    found["shards"][0]["replicas"] = [1, 2, 4]
    found["record"] = {"leader": 1, "replicas": [1, 2, 4]}
    assert status.sentence(found)[0]
    (found["record"] if of_record else found["shards"][0]).update(replicas=[1, 2, 3], learners=[4])
    healthy, text = status.sentence(found)
    assert not healthy
    assert "Replicas of a removed node have not been replaced yet" in text
    # The cluster does not take up a cancelled job by itself.
    assert "quoit ring apply" in text


def test_a_cluster_that_accepts_no_writes_is_not_healthy() -> None:
    """A removed node is not listed any more, but it is a voter until it has been replaced."""
    found = {**_status("live", "live"), "consensus": "raft/all"}
    found["shards"][0]["replicas"].append(3)
    healthy, text = status.sentence(found)
    assert "accepts no writes" in text and not healthy


@pytest.mark.parametrize("state", ["down", "frozen"])
def test_status_says_what_to_do_about_a_node_that_does_not_answer(
    state: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    def warnings(found: dict[str, Any]) -> str:
        shown: list[str] = []
        monkeypatch.setattr(status, "fetch_status", lambda _: found)
        monkeypatch.setattr(status, "_show", lambda _found, _text, lines: shown.extend(lines))
        assert status.main([]) == 0
        return "\n".join(shown)

    monkeypatch.setattr(status, "_troubles", lambda *_: [])
    monkeypatch.setattr(status, "ask", lambda *_: {"rebalance": True})
    monkeypatch.setattr(status, "security_lines", lambda *_: [])
    said = warnings(_status("live", state, "live"))
    assert said.startswith("n2 does not answer.")
    assert max(map(len, said.splitlines())) <= 100
    assert len(said.splitlines()) <= 4 and "`quoit node info n2`" in said
    assert not warnings(_status("live", "live", "live"))
    # Without a quorum no node can be replaced, and the summary names those that must return.
    assert not warnings(_status("live", state, state, leader=0))
    found = _status("live", state, "live")
    assert not warnings({**found, "record": {"leader": 0, "replicas": [1, 2]}})


def _info_about_n2(found, monkeypatch, capsys) -> str:
    """What `quoit node info n2` prints. `found` is the status, or the error that the request raises."""
    record = {
        "id": 2, "name": "n2", "state": "live", "since_ms": 0, "zone": "", "weight": 1, "version": "",
        "host": "db2", "resp_port": 7379, "admin_port": 7400, "peer_port": 7401,
    }  # fmt: skip
    one = {"record": record, "connected": False, "seen": "unreachable", "replicas": 1, "leads": 0}
    monkeypatch.setattr(node, "ask_cluster", lambda *_, **__: one)
    monkeypatch.setattr(node, "fetch_status", Mock(side_effect=[found]))
    assert node.main(["info", "n2"]) == 0
    return capsys.readouterr().out


@pytest.mark.parametrize("state", ["down", "frozen"])
def test_the_info_about_a_silent_node_says_how_to_replace_it(state, monkeypatch, capsys):
    said = _info_about_n2(_status("live", state, "live", "down", "live"), monkeypatch, capsys)
    assert max(map(len, said.splitlines())) <= 100
    assert "`quoit node decommission n2`" in said and "n4" not in said
    # A further node would split the data, although one of the nodes is dead.
    assert said.index("rebalance off") < said.index("node token") < said.index("rebalance on")
    # With the old node's number, the new one is refused. With only `peers`, it takes node 1's ports.
    assert "Leave node_id and peers out" in said and "set its ports and zone" in said
    # A node with `auto_join` refuses a token, and would get no data while `rebalance` is off.
    assert "With `auto_join`, just start it" in said.partition("rebalance off")[0]


@pytest.mark.parametrize("found", [_status("live", "down", "down", leader=0), TimeoutError()])
def test_the_info_advises_no_replacement_without_a_known_quorum(found, monkeypatch, capsys):
    said = _info_about_n2(found, monkeypatch, capsys)
    assert "unreachable" in said and "replace" not in said


@pytest.mark.parametrize(
    ("rebalance", "factor", "warns"), [(False, 3, True), (True, 3, False), (False, 1, False)]
)
def test_status_warns_of_missing_copies_that_nobody_will_make(
    rebalance: bool, factor: int, warns: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A store was rescued during the replacement of a node, so `rebalance` is still off."""
    found = _status("live", "live", "live")
    settings = {"rebalance": rebalance, "replication_factor": factor}
    monkeypatch.setattr(status, "ask", lambda *_: settings)
    assert not status._missing_copies("n1:7400", found)
    found["shards"][0]["replicas"] = [1]
    assert ("rebalance on" in "".join(status._missing_copies("n1:7400", found))) == warns


def test_the_replica_of_a_removed_node_is_no_copy(monkeypatch):
    """Node 4 was removed, and n3 has joined in its place while `rebalance` was off."""
    found = _status("live", "live", "live")
    found["shards"][0]["replicas"] = [1, 2, 4]
    monkeypatch.setattr(status, "ask", lambda *_: {"rebalance": False, "replication_factor": 3})
    (line,) = status._missing_copies("n1:7400", found)
    assert "only 2 of 3 copies, because `rebalance` is off" in line


@pytest.mark.parametrize(("hosts", "warns"), [("aaa", False), ("aab", True), ("abc", True)])
def test_status_warns_of_a_single_copy_on_several_machines(hosts, warns, monkeypatch):
    """The first machine had --workers, and the others joined it."""
    found = _status("live", "live", "live")
    found["shards"][0]["replicas"] = [1]
    for peer, host in zip(found["peers"], hosts, strict=True):
        peer["host"] = host
    monkeypatch.setattr(status, "ask", lambda *_: {"rebalance": True, "replication_factor": 1})
    assert ("replication_factor 3" in "".join(status._missing_copies("n1:7400", found))) == warns


def test_status_does_not_take_a_lowered_factor_for_the_number_of_copies(monkeypatch):
    """While `rebalance` is off, the shards keep their replicas."""
    found = _status("live", "live", "live")
    found["shards"][0]["replicas"] = [1, 2]
    found["peers"][0]["host"] = "another"
    monkeypatch.setattr(status, "ask", lambda *_: {"rebalance": False, "replication_factor": 1})
    (line,) = status._missing_copies("n1:7400", found)
    assert line.startswith("The cluster is set to keep only one copy")


def test_without_a_majority_status_names_the_rescue() -> None:
    assert "`quoit rescue`" in status.sentence(_status("live", "down", "down", leader=0))[1]


def test_a_silent_member_is_not_shown_with_an_empty_log(
    monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    found = _status("frozen")
    found["shards"][0].update(id=0, learners=[], slot_low=0, slot_high=16383)
    monkeypatch.setattr(shard, "_status", lambda *_: found)
    monkeypatch.setattr(shard, "_ask_member", lambda *_: None)
    assert shard.main(["info", "0"]) == 0
    assert capsys.readouterr().out.split()[-4:] == ["unknown", "-", "-", "-"]


def test_a_pipe_gets_each_advice_in_one_line(capsys: pytest.CaptureFixture[str]) -> None:
    advice = " Then run ".join(["`quoit settings rebalance off`."] * 20)
    status._show({"peers": [], "shards": [], "consensus": "raft"}, "", [advice])
    assert advice in capsys.readouterr().out.splitlines()


@pytest.mark.parametrize("state", ["unreachable", "dead"])
def test_after_a_replacement_at_the_same_address_only_the_last_steps_are_advised(
    state: str,
) -> None:
    found = _status("live", "live", "down", "live")
    found["peers"][2]["state"] = state
    assert "node token" in status.full_advice(found, 3)
    found["peers"][3]["host"] = "db3"
    (line,) = status._silent_nodes(found)
    assert "n4 has its address" in line and "decommission n3" in line and "node token" not in line
    # n4 may also be an old member that got this address at a restart.
    assert "start n3 at another address" in line


def test_a_dead_node_that_has_returned_needs_no_advice() -> None:
    found = _status("live", "live", "live")
    found["peers"][2].update(state="dead", returned=True)
    assert not status._silent_nodes(found)


def test_a_node_that_has_just_frozen_is_not_said_to_catch_up() -> None:
    found = _status("live", "live", "live")
    found["peers"][1]["state"] = "suspect"
    found["shards"][0]["behind"] = [2]
    healthy, text = status.sentence(found)
    assert not healthy
    assert text.endswith(
        "2 of 3 nodes live; you can lose no more nodes. This node does not hear n2."
    )


@pytest.mark.parametrize(("live", "silent"), [(2, "n3"), (1, "n2, n3")])
def test_a_suspect_node_is_not_live_although_no_leader_misses_it(live: int, silent: str) -> None:
    found = _status("live", "live", "live")
    for peer in found["peers"][live:]:
        peer["state"] = "suspect"
    healthy, text = status.sentence(found)
    assert not healthy
    assert text.endswith(
        f"{live} of 3 nodes live; you can lose no more nodes. This node does not hear {silent}."
    )


def test_a_frozen_node_does_not_answer_again_by_being_declared_dead() -> None:
    found = _status("live", "frozen", "live")
    found["peers"][1]["state"] = "dead"
    assert "you can lose no more nodes" in status.sentence(found)[1]


def test_a_dead_node_whose_replicas_were_rebuilt_needs_no_replacement() -> None:
    found = _status("live", "live", "down", "live")
    found["peers"][2]["state"] = "dead"
    found["shards"][0]["replicas"].remove(3)
    (line,) = status._silent_nodes(found)
    assert "quoit node remove n3" in line and "rebalance" not in line


def test_one_lost_disk_and_one_frozen_node_are_no_reason_for_a_rescue() -> None:
    """A rescue can lose acknowledged writes, whereas the frozen node alone restores the majority."""
    text = status.sentence(_status("live", "down", "frozen", leader=0))[1]
    assert "Only if a shard has lost its majority for good" in text.partition("`quoit rescue`")[0]


@pytest.mark.parametrize("new_host", ["db4", "db3"])
def test_with_write_all_nobody_is_told_to_replace_a_lost_voter(new_host: str) -> None:
    """Its shards cannot change their members without it."""
    found = {**_status("live", "live", "down", "live"), "consensus": "paxos/all"}
    found["peers"][3]["host"] = new_host
    (line,) = status._silent_nodes(found)
    assert "quoit rescue" in line and "decommission" not in line and "auto_join" not in line


@pytest.mark.parametrize("consensus", ["raft", "paxos/all"])
def test_nobody_is_told_to_start_a_node_that_was_refused(consensus: str) -> None:
    (line,) = status._silent_nodes({**_status("live", "down", "live"), "consensus": consensus})
    assert "Unless its log says that it was refused, start it" in line and "lost or refused" in line


def test_a_frozen_node_is_woken_or_ended_before_it_is_started() -> None:
    (line,) = status._silent_nodes(_status("live", "down", "live"))
    assert line.index("SIGCONT") < line.index("SIGKILL") < line.index("start it")
