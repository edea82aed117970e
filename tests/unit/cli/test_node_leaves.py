"""Commands that follow a job: to its end, to its failure, and when the node that was asked goes away."""

import http.client
import json
from collections.abc import Callable, Iterator
from unittest.mock import Mock

import msgspec
import pytest
import typer

from quoit.base.slots import META_SHARD
from quoit.cli import job as job_module
from quoit.cli import shard as shard_module
from quoit.cli.admin_client import AdminError, ask
from quoit.cli.cluster_client import entries
from quoit.cli.config import load
from quoit.cli.main import dispatch
from quoit.cluster.changes import SetState
from quoit.cluster.member import Member
from quoit.cluster.state import DEAD, DRAINING, REMOVED, ClusterState, NodeRecord
from quoit.gateways.admin.health import find_node
from quoit.gateways.admin.nodes import find_record
from quoit.gateways.admin.preview import Action, _Planner
from tests.sleeping import replace_sleep
from tests.unit.cli.served import Served


@pytest.fixture
def served() -> Iterator[Served]:
    found = Served()
    yield found
    found.stop()


def quoit(served: Served, *words: str, node: int = 4) -> int:
    return dispatch([*words, "--admin", served.admins[node]])


@pytest.mark.slow
def test_a_node_may_be_asked_to_decommission_itself(
    served: Served, capsys: pytest.CaptureFixture[str]
) -> None:
    """Its admin port closes when it is removed; the end is learnt from the others."""
    assert quoit(served, "node", "decommission", "n2", "--json", node=2) == 0
    told = json.loads(capsys.readouterr().out)
    assert (told["kind"], told["data"]["state"]) == ("NodeRecord", "removed")
    served.sleep(1)
    assert quoit(served, "node", "ls", node=2) == 3, "its admin port is still open"
    capsys.readouterr()
    assert [one["record"]["id"] for one in ask(served.admins[1], "/v1/nodes")] == [1, 3, 4, 5]
    assert quoit(served, "node", "info", "n2", node=1) == 0
    assert "n2 (number 2): removed" in capsys.readouterr().out


@pytest.mark.slow
def test_a_job_that_waits_says_for_what_and_can_be_cancelled(
    served: Served, capsys: pytest.CaptureFixture[str]
) -> None:
    assert quoit(served, "ring", "plan") == 0
    assert "a replica on n" in capsys.readouterr().out
    with served.lock:
        served.cluster.stop(5)
    assert quoit(served, "ring", "apply", "--no-wait") == 0
    assert "quoit job wait 1" in capsys.readouterr().out
    assert quoit(served, "ring", "apply") == 5
    assert "job 1 (rebalance) is under way" in capsys.readouterr().err
    assert quoit(served, "job", "show") == 0
    assert "job 1 (rebalance): running" in capsys.readouterr().out
    assert quoit(served, "job", "cancel", "1") == 0
    assert "job 1 was cancelled" in capsys.readouterr().out
    assert quoit(served, "job", "wait", "1", "--json") == 1
    job = json.loads(capsys.readouterr().out)["data"]
    assert (job["state"], job["reason"]) == ("cancelled", "cancelled by request")
    assert quoit(served, "job", "cancel", "1") == 5
    assert "job 1 is cancelled" in capsys.readouterr().err


@pytest.mark.slow
def test_who_stops_looking_is_told_how_to_look_again(
    served: Served, capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    with served.lock:
        served.cluster.stop(5)

    def interrupt(seconds: float) -> None:
        raise KeyboardInterrupt

    assert quoit(served, "ring", "apply", "--no-wait") == 0
    monkeypatch.setattr(job_module.time, "sleep", interrupt)
    assert quoit(served, "job", "wait") == 130
    assert "quoit job wait 1" in capsys.readouterr().err
    assert ask(served.admins[1], "/v1/jobs")[0]["state"] == "running"


@pytest.mark.slow
def test_waiting_without_a_number_ends_when_the_cluster_has_nothing_left_to_do(
    served: Served, capsys: pytest.CaptureFixture[str]
) -> None:
    assert quoit(served, "job", "wait") == 0
    assert "no job is running" in capsys.readouterr().out
    assert quoit(served, "settings", "rebalance", "on") == 0
    # The job that this starts may not have begun yet, and may have ended already.
    assert quoit(served, "job", "wait") == 0
    jobs = ask(served.admins[1], "/v1/jobs")
    assert [job["state"] for job in jobs] == ["done"]
    capsys.readouterr()
    assert quoit(served, "job", "wait") == 0
    assert "nothing is left to move" in capsys.readouterr().out


def test_waiting_follows_the_job_that_is_about_to_begin(
    monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    job = {"id": 7, "kind": "rebalance", "node": "", "steps": 2, "done": 2, "moved": 0,
           "reason": ""}  # fmt: skip
    answers = [
        ("/v1/nodes", []),
        ("/v1/ring/plan", {"job": 0, "undecided": "n4 joined, but never connected"}),
        ("/v1/ring", {"shards": [{"id": 0}]}),
        ("/v1/ring/plan", {"job": 6, "undecided": ""}),
        ("/v1/jobs/6?live", {**job, "id": 6, "state": "cancelled", "reason": "superseded"}),
        ("/v1/ring/plan", {"job": 7, "undecided": ""}),
        ("/v1/jobs/7?live", {**job, "state": "done"}),
        ("/v1/ring/plan", {"job": 0, "undecided": ""}),
    ]

    def answer(admin: str, path: str, **_: object) -> object:
        expected, found = answers.pop(0)
        assert path == expected
        return found

    monkeypatch.setattr(job_module, "ask_cluster", answer)
    replace_sleep(monkeypatch, lambda seconds: None)
    assert dispatch(["job", "wait"]) == 0
    assert not answers
    assert "job 7 (rebalance): done, 2 of 2 steps" in capsys.readouterr().err


def test_a_decommission_says_why_it_waits(
    monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    node = {"record": {"id": 3, "name": "n3", "state": "decommissioning", "host": "h",
                       "admin_port": 1}, "connected": True}  # fmt: skip
    job = {"id": 1, "kind": "decommission", "node": "n3", "steps": 2, "done": 0, "moved": 0,
           "state": "running", "now": [], "limited_by": ["node 4 is not connected"]}  # fmt: skip
    jobs = [job, job, job, {**job, "state": "done", "done": 2}]
    clock = [0.0]

    def answer(admin: str, path: str, **_: object) -> object:
        if path == "/v1/nodes?all":
            gone = {**node["record"], "state": "removed"} if clock[0] > 40 else node["record"]
            return [{**node, "record": gone}]
        if path == "/v1/ring/plan":
            return {"undecided": "", "waits_for": ["node 3 has not confirmed yet"]}
        if path == "/v1/ring":
            return {"shards": [{"id": 0}]}
        return [job] if path == "/v1/jobs" else jobs.pop(0)

    def sleep(seconds: float) -> None:
        clock[0] += 5

    monkeypatch.setattr(job_module, "ask_cluster", answer)
    replace_sleep(monkeypatch, sleep)
    monkeypatch.setattr(job_module.time, "monotonic", lambda: clock[0])
    job_module.follow_about("a:1", 3, False, [])
    told = capsys.readouterr()
    assert told.out == "n3 is removed\n"
    assert told.err.splitlines() == [
        "job 1 (decommission of n3): running, 0 of 2 steps",
        "  still waiting: node 4 is not connected",
        "job 1 (decommission of n3): done, 2 of 2 steps",
        "  still waiting: node 3 has not confirmed yet",
    ]


@pytest.mark.slow
def test_a_decommission_need_not_be_waited_for(
    served: Served, capsys: pytest.CaptureFixture[str]
) -> None:
    assert quoit(served, "node", "decommission", "n1", "--no-wait") == 0
    assert "quoit job ls" in capsys.readouterr().out


@pytest.mark.slow
def test_a_node_that_is_called_back_has_not_left(
    served: Served, capsys: pytest.CaptureFixture[str]
) -> None:
    """It keeps everything: the only other place cannot be reached."""
    ask(served.admins[1], "/v1/settings", {"replication_factor": 4}, 10.0)
    with served.lock:
        served.cluster.stop(5)
        leader = served.cluster.members[served.cluster.leader(META_SHARD)]
        leader.cluster.propose(SetState(1, "decommissioning"), lambda outcome: None)
        served.cluster.pass_ms(300)
    assert quoit(served, "node", "drain", "n1") == 5
    assert "quoit node recommission n1" in capsys.readouterr().err
    assert quoit(served, "node", "recommission", "n1") == 0
    nodes = ask(served.admins[1], "/v1/nodes")
    assert nodes[0]["record"]["state"] == "live"
    capsys.readouterr()
    with pytest.raises(job_module.typer.Exit) as left:
        job_module.follow_about(served.admins[4], 1, False, [])
    assert left.value.exit_code == 1
    assert capsys.readouterr().out == "n1 is live\n"


@pytest.mark.slow
def test_setting_nothing_is_a_wrong_use(served: Served, capsys: pytest.CaptureFixture[str]) -> None:
    assert quoit(served, "node", "set", "n1") == 2
    assert "--zone Z --weight W" in capsys.readouterr().err
    assert quoit(served, "node", "info", "no/node") == 4


def test_other_entries_are_the_connected_nodes() -> None:
    record = {"host": "::1", "admin_port": 7400}
    nodes = [
        {"record": record, "connected": True},
        {"record": {**record, "host": "h"}, "connected": False},
        {"record": {**record, "admin_port": 0}, "connected": True},
    ]
    assert entries(nodes) == ["[::1]:7400"]


def test_a_token_may_come_from_the_environment() -> None:
    assert load({}, {"QUOIT_JOIN_TOKEN": "abc", "QUOIT_JOIN": "h:1"}).join_token == "abc"


@pytest.mark.slow
def test_a_node_whose_name_is_the_number_of_another_one_is_not_mistaken(
    served: Served, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Founders may have such names. Node 1 is called 0, node 2 is called 1, and so on."""
    with served.lock:
        for member in served.cluster.members.values():
            state, peers = member.cluster.state, member.peers.nodes
            nodes = tuple(msgspec.structs.replace(one, name=str(one.id - 1)) for one in state.nodes)
            member.cluster.state = msgspec.structs.replace(state, nodes=nodes)
            for number, peer in peers.items():
                peers[number] = msgspec.structs.replace(peer, name=str(number - 1))
    admin, changes = served.admins[1], []

    async def agreed(member: Member, judge: Callable[[ClusterState], object]) -> None:
        changes.append(judge(member.cluster.state))

    monkeypatch.setattr("quoit.gateways.admin.nodes.agreed", agreed)
    ask(admin, "/v1/nodes/0/drain", {})
    assert changes == [SetState(1, DRAINING)]
    path = ask(admin, "/v1/preview", {"action": "drain", "node": "1"})["request"]["path"]
    assert ask(admin, path.removesuffix("/drain"))["record"]["id"] == 2
    assert ask(admin, "/v1/nodes/1?number")["record"]["id"] == 1
    assert shard_module._node(shard_module._names(ask(admin, "/v1/status")), "1", False) == 2
    assert find_node(served.cluster.members[4].status(), "1") == 2


def test_a_name_does_not_become_a_number_when_its_node_is_removed() -> None:
    """Otherwise a decommission that is repeated would remove a second node."""
    place = {"host": "h", "peer_port": 1, "resp_port": 2, "admin_port": 3}
    nodes = (
        NodeRecord(id=1, name="0", **place),
        NodeRecord(id=2, name="1", state=REMOVED, **place),
        NodeRecord(id=3, name="x", **place),
        NodeRecord(id=4, name="x", state=REMOVED, **place),
    )
    found = [find_record(Mock(), ClusterState(nodes=nodes), word).id for word in "10x4"]
    assert found == [2, 1, 3, 4]


@pytest.mark.slow
def test_a_decommission_does_not_report_the_failure_of_an_earlier_job(
    served: Served, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A node was dead while no other could take its replicas. The next plan takes a moment."""
    assert quoit(served, "settings", "replication_factor", "5") == 0
    assert quoit(served, "ring", "apply") == 0
    with served.lock:
        served.cluster.stop(5)
        served.cluster.members[1].cluster.propose(SetState(5, DEAD), lambda outcome: None)
    served.sleep(5)
    assert quoit(served, "ring", "apply") == 1
    monkeypatch.setattr("quoit.cluster.rebalancer._DECIDE_US", 1_000_000)
    assert quoit(served, "settings", "replication_factor", "4") == 0
    assert quoit(served, "node", "decommission", "n5") == 0


@pytest.mark.slow
@pytest.mark.parametrize("command", ["ring apply", "job wait"])
def test_a_job_is_followed_before_the_asked_node_has_heard_of_it(
    command: str, served: Served, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A large record reaches the nodes without a replica of it only once a second."""
    monkeypatch.setattr("quoit.cluster.record._LARGE_BYTES", 0)
    served.sleep(2)
    assert quoit(served, "settings", "dead_after_s", "123") == 0
    if command == "job wait":
        assert quoit(served, "ring", "apply", "--no-wait") == 0
    assert quoit(served, *command.split()) == 0
    assert quoit(served, "job", "wait", "99") == 4


@pytest.mark.slow
def test_a_change_waits_for_the_next_leader_if_the_named_one_has_just_died(served: Served) -> None:
    leader = served.leader(META_SHARD)
    served._in_thread(served.runners.pop(leader).cleanup())
    with served.lock:
        served.cluster.stop(leader)
    other = next(one for one in (1, 2, 3) if one != leader)
    assert quoit(served, "ring", "apply", "--no-wait", node=other) == 0


@pytest.mark.slow
@pytest.mark.parametrize("loss", [TimeoutError(), http.client.RemoteDisconnected()])
def test_a_change_whose_answer_is_lost_is_not_called_retryable(
    loss: Exception,
    served: Served,
    monkeypatch: pytest.MonkeyPatch,
    capsys: pytest.CaptureFixture[str],
) -> None:
    """A program that repeated this command would undo another job."""
    assert quoit(served, "ring", "apply", "--json") == 0
    receive = http.client.HTTPConnection.getresponse

    def lose(connection: http.client.HTTPConnection) -> http.client.HTTPResponse:
        response = receive(connection)
        if response.status == 202:
            response.close()
            raise loss
        return response

    monkeypatch.setattr(http.client.HTTPConnection, "getresponse", lose)
    assert quoit(served, "ring", "revert", "--json") == 3
    assert len(ask(served.admins[1], "/v1/jobs")) == 2
    error = json.loads(capsys.readouterr().err)["error"]
    assert (error["code"], error["retryable"]) == ("MAYBE_APPLIED", False)

    monkeypatch.setattr(http.client.HTTPConnection, "connect", Mock(side_effect=TimeoutError))
    assert quoit(served, "ring", "revert", "--json") == 3
    assert json.loads(capsys.readouterr().err)["error"]["retryable"]


@pytest.mark.slow
def test_the_newest_job_is_cancelled_before_the_asked_node_has_heard_of_it(
    served: Served, monkeypatch: pytest.MonkeyPatch
) -> None:
    assert quoit(served, "ring", "apply") == 0
    monkeypatch.setattr("quoit.cluster.record._LARGE_BYTES", 0)
    served.sleep(2)
    with served.lock:
        served.cluster.stop(5)
    assert quoit(served, "settings", "dead_after_s", "123") == 0
    assert quoit(served, "ring", "revert", "--no-wait") == 0
    assert quoit(served, "job", "cancel") == 0
    assert [job["state"] for job in ask(served.admins[1], "/v1/jobs")] == ["done", "cancelled"]


def test_a_decommission_ends_with_the_removal_although_its_job_goes_on(
    monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    job = {"id": 1, "kind": "decommission", "node": "n3", "steps": 2, "done": 1, "moved": 0,
           "state": "running", "now": [], "limited_by": ["node 4's disk is full"]}  # fmt: skip
    polls = [job] * 3

    def answer(admin: str, path: str, **_: object) -> object:
        if path == "/v1/nodes?all":
            return [
                {
                    "record": {
                        "id": 3,
                        "name": "n3",
                        "state": "decommissioning" if polls else "removed",
                    }
                }
            ]
        return [job] if path == "/v1/jobs" else polls.pop()

    monkeypatch.setattr(job_module, "ask_cluster", answer)
    replace_sleep(monkeypatch, lambda seconds: None)
    job_module.follow_about("a:1", 3, False, [])
    assert capsys.readouterr().out == "n3 is removed\n"


@pytest.mark.slow
def test_a_plan_by_hand_waits_until_a_new_leader_of_the_record_knows_all_loads(
    served: Served,
) -> None:
    served.sleep(2)
    leader = served.leader(META_SHARD)
    rebalancer = served.cluster.members[leader].rebalancer
    rebalancer.began_us = served.cluster.clock.us
    del rebalancer.nodes[5]
    with pytest.raises(AdminError, match="not reported their load") as refused:
        ask(served.admins[leader], "/v1/ring/apply", {})
    assert refused.value.status == 503
    assert quoit(served, "ring", "apply") == 0


def remove_dead(served: Served, number: int) -> None:
    assert quoit(served, "settings", "dead_after_s", "3", node=1) == 0
    with served.lock:
        served.cluster.stop(number)
    served.sleep(12)
    assert quoit(served, "node", "remove", str(number), node=1) == 0


@pytest.mark.slow
def test_the_replicas_of_a_removed_node_can_be_replaced_by_hand(served: Served) -> None:
    remove_dead(served, 3)
    assert quoit(served, "shard", "leader", "0", "--to", "n3") == 5
    assert quoit(served, "shard", "move", "0", "n3", "n4") == 0
    assert quoit(served, "shard", "remove-replica", "1", "3") == 0
    assert (served.voters(0), served.voters(1)) == ({1, 2, 4}, {1, 2})


@pytest.mark.slow
def test_an_empty_plan_does_not_claim_that_no_replica_is_missing(
    served: Served, capsys: pytest.CaptureFixture[str]
) -> None:
    for spare in ("n4", "n5"):
        assert quoit(served, "node", "remove", spare, node=1) == 0
    remove_dead(served, 3)
    assert quoit(served, "ring", "plan", node=1) == 0
    assert capsys.readouterr().out.endswith("nothing to move with the present nodes\n")


@pytest.mark.slow
def test_a_cancelled_decommission_goes_on_only_when_it_is_requested_again(
    served: Served, capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(job_module, "_BEGIN_S", 8.0)
    assert quoit(served, "settings", "rebalance_moves", "1") == 0
    assert quoit(served, "node", "decommission", "n3", "--no-wait") == 0
    while not ask(served.admins[1], "/v1/jobs"):
        served.sleep(0.05)
    assert quoit(served, "job", "cancel") == 0
    with pytest.raises(typer.Exit):
        job_module.follow_about(served.admins[1], 3, False, [])
    assert "job 1 was cancelled; to go on" in capsys.readouterr().err
    assert quoit(served, "node", "decommission", "n3") == 0


@pytest.mark.slow
def test_a_decommission_that_waits_does_not_blame_a_job_that_was_cancelled_before_it(
    served: Served, capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(job_module, "_BEGIN_S", 1.0)
    served.cluster.held = {4, 5}
    assert quoit(served, "ring", "apply", "--no-wait") == 0
    served.sleep(0.5)
    assert quoit(served, "job", "cancel") == 0
    assert quoit(served, "node", "decommission", "n3") == 1
    assert "is under way; the cluster goes on trying" in capsys.readouterr().err


@pytest.mark.parametrize(
    ("state", "replicas", "told"),
    [
        (DEAD, 1, "n2 is dead and still has 1 replica"),
        (DEAD, 0, "nothing is left to move"),
        (REMOVED, 2, "n2 is removed and still has 2 replicas"),
        (REMOVED, 0, "nothing is left to move"),
        (DRAINING, 1, "nothing is left to move"),
    ],
)
def test_waiting_tells_of_replicas_that_stay_on_a_dead_or_removed_node(
    monkeypatch: pytest.MonkeyPatch,
    capsys: pytest.CaptureFixture[str],
    state: str,
    replicas: int,
    told: str,
) -> None:
    record = {"id": 2, "name": "n2", "state": state, "host": "h", "admin_port": 0}
    nodes = [{"record": record, "connected": False, "seen": "live", "replicas": replicas}]
    answers = {
        "/v1/nodes": [] if state == REMOVED else nodes,
        "/v1/nodes?all": nodes,
        "/v1/ring/plan": {"job": 0, "undecided": "", "steps": []},
    }
    monkeypatch.setattr(job_module, "ask_cluster", lambda admin, path, **_: answers[path])
    assert dispatch(["job", "wait", "--admin", "127.0.0.1:0"]) == 0
    assert told in capsys.readouterr().out


@pytest.mark.parametrize(
    ("action", "command"),
    [
        (Action("undrain", node=2), "quoit node recommission 2"),
        (Action("decommission", node=2), "quoit node decommission 2"),
        (Action("decommission", node=3), "quoit node decommission x"),
        (Action("move", shard=0, source=2, to=1), "quoit shard move 0 2 n1"),
    ],
)
def test_a_preview_shows_the_number_of_a_node_whose_name_means_another_one(
    action: Action, command: str
) -> None:
    member = Mock()
    removed = NodeRecord(id=2, name="x", state=REMOVED)
    nodes = (NodeRecord(id=1, name="n1"), removed, NodeRecord(id=3, name="x"))
    member.cluster.state = ClusterState(nodes=nodes)
    assert _Planner(member, Mock()).preview(action)[0].command == command


@pytest.mark.parametrize("source", [1, 2])
def test_a_preview_shows_the_numbers_of_founders_that_share_a_name(source: int) -> None:
    member = Mock()
    nodes = (NodeRecord(id=1, name="x"), NodeRecord(id=2, name="x"), NodeRecord(id=3, name="n3"))
    member.cluster.state = ClusterState(nodes=nodes)
    found, _ = _Planner(member, Mock()).preview(Action("move", shard=0, source=source, to=3))
    assert found.command == f"quoit shard move 0 {source} n3"
