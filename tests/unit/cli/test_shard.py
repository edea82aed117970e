"""`quoit shard` and `quoit serve --join` against real admin ports in front of pure nodes."""

import http.client
import json
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import msgspec
import pytest

from quoit.base.errors import BadRequest
from quoit.cli import shard_work
from quoit.cli.admin_client import ask
from quoit.cli.config import ServeConfig
from quoit.cli.join import joined
from quoit.cli.main import dispatch
from quoit.node.config import NodeConfig, PeerAddress
from quoit.quorum.agreement import CONFIG
from quoit.quorum.members import decode_members
from quoit.runtime.disk import RealDisk
from quoit.runtime.nodes_file import read_view, view_of, write_view
from quoit.wire.handshake import join_proof
from tests.unit.cli.served import NODES, Served
from tests.unit.node.harness import Client


@pytest.fixture
def served() -> Iterator[Served]:
    found = Served()
    yield found
    found.stop()


def join_request(**fields: Any) -> dict[str, Any]:
    """What a new node posts to /v1/nodes of these nodes."""
    request = {
        "id": 0, "name": "", "host": "10.0.0.9", "peer_port": 1, "resp_port": 2, "admin_port": 3,
        "zone": "", "weight": 1.0, "nonce": "n", **fields,
    }  # fmt: skip
    return {"proof": join_proof(b"test", "test", request), **request}


def quoit(*words: str, admin: str) -> int:
    return dispatch(["shard", *words, "--admin", admin])


def post(admin: str, path: str, body: bytes, **headers: str) -> tuple[int, Any]:
    connection = http.client.HTTPConnection(*admin.split(":"), timeout=60)
    connection.request(
        "POST", path, body, {name.replace("_", "-"): v for name, v in headers.items()}
    )
    answer = connection.getresponse()
    return answer.status, json.loads(answer.read())


@pytest.mark.slow
def test_a_replica_moves_whichever_node_is_asked(
    served: Served, capsys: pytest.CaptureFixture[str]
) -> None:
    with served.lock:
        client = Client(served.cluster, 1)
        assert client.ask("SET", "a", "1") == b"+OK\r\n"
    source = served.leader(0)
    # A node that has nothing to do with the shard, and the move of the leader's own replica.
    assert quoit("move", "0", f"n{source}", "4", admin=served.admins[5]) == 0
    told = capsys.readouterr()
    assert f"move n{source} -> n4 done" in told.out
    assert "step 1 of 4: n4 gets the data" in told.err
    assert served.voters(0) == {1, 2, 3, 4} - {source}
    with served.lock:
        assert Client(served.cluster, source).ask("GET", "a") == b"$1\r\n1\r\n"


@pytest.mark.slow
def test_adding_removing_and_leading(served: Served, capsys: pytest.CaptureFixture[str]) -> None:
    admin = served.admins[4]
    assert quoit("add-replica", "1", "n5", admin=admin) == 0
    assert served.voters(1) == {1, 2, 3, 5}
    other = next(one for one in (1, 2, 3) if one != served.leader(1))
    assert quoit("leader", "1", "--to", str(other), admin=admin) == 0
    assert served.leader(1) == other
    assert quoit("remove-replica", "1", str(other), admin=admin) == 0
    assert served.voters(1) == {1, 2, 3, 5} - {other}
    capsys.readouterr()
    assert quoit("ls", "--json", admin=admin) == 0
    shards = json.loads(capsys.readouterr().out)["data"]
    assert set(shards[1]["replicas"]) == served.voters(1)
    assert quoit("info", "1", "--json", admin=admin) == 0
    members = json.loads(capsys.readouterr().out)["data"]["members"]
    assert {row["node"] for row in members} == served.voters(1)
    assert sorted(row["role"] for row in members) == ["follower", "follower", "leader"]


@pytest.mark.slow
def test_a_dry_run_changes_nothing_and_says_what_stands_against_it(
    served: Served, capsys: pytest.CaptureFixture[str]
) -> None:
    follower = next(one for one in (1, 2, 3) if one != served.leader(0))
    assert quoit("move", "0", str(follower), "4", "--dry-run", admin=served.admins[1]) == 0
    text = capsys.readouterr().out
    assert "1. n4 gets the data\n  2. n4 votes\n" in text and f"3. n{follower} leaves" in text
    assert quoit("remove-replica", "0", "4", "--dry-run", admin=served.admins[1]) == 5
    assert "refused: node 4 is not a member" in capsys.readouterr().out
    assert served.voters(0) == {1, 2, 3}


@pytest.mark.slow
@pytest.mark.parametrize(
    ("words", "code", "said"),
    [
        (("add-replica", "0", "n1"), 5, "already a member"),
        (("add-replica", "0", "n9"), 4, "there is no node 'n9'"),
        (("add-replica", "7", "n4"), 4, "there is no shard 7"),
        (("leader", "0", "--to", "n4"), 5, "is not a voter"),
        (("move", "0", "n5", "n4"), 5, "node 5 is not a member"),
    ],
)
def test_refusals_have_a_reason_and_an_exit_code(
    served: Served, capsys: pytest.CaptureFixture[str], words: tuple[str, ...], code: int, said: str
) -> None:
    assert quoit(*words, admin=served.admins[2]) == code
    assert said in capsys.readouterr().err
    assert served.voters(0) == {1, 2, 3}


@pytest.mark.slow
def test_merging_and_splitting_end_when_the_new_slots_are_known(
    served: Served, capsys: pytest.CaptureFixture[str]
) -> None:
    assert quoit("merge", "1", admin=served.admins[4]) == 0
    assert capsys.readouterr().out == "shard 0: slots 0-16383\n"
    assert quoit("split", "0", "--at", "100", admin=served.admins[4]) == 0
    assert capsys.readouterr().out == "shard 0: slots 0-99\nshard 2: slots 100-16383\n"


@pytest.mark.slow
def test_a_merge_ends_although_the_merged_shard_splits_again_at_once(
    served: Served, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    def split_first(admin: str) -> Any:
        served.sleep(1)
        if len(ask(admin, "/v1/ring")["shards"]) == 1:
            ask(admin, "/v1/shards/0/split", {"at": 100})
            served.sleep(1)
        return ask(admin, "/v1/status")

    monkeypatch.setattr("quoit.cli.shard.fetch_status", split_first)
    assert quoit("merge", "1", admin=served.admins[4]) == 0
    assert capsys.readouterr().out == "shard 2: slots 100-16383\n"


@pytest.mark.slow
def test_a_merge_names_the_merged_shard_although_the_asked_node_has_not_heard_of_it(
    served: Served, capsys: pytest.CaptureFixture[str]
) -> None:
    assert quoit("leader", "0", "--to", "n3", admin=served.admins[1]) == 0
    served.sleep(1)
    served.cluster.slow.add((3, 4))
    capsys.readouterr()
    assert quoit("merge", "1", admin=served.admins[4]) == 0
    assert capsys.readouterr().out == "shard 0: slots 0-16383\n"
    assert [one["id"] for one in ask(served.admins[4], "/v1/status")["shards"]] == [0, -1]


@pytest.mark.slow
def test_a_web_page_cannot_begin_an_operation(served: Served) -> None:
    path = "/v1/shards/0/operations"
    body = b'{"kind": "remove-replica", "node": 1}'
    admin = served.admins[served.leader(0)]
    assert post(admin, path, body, Content_Type="text/plain")[0] == 415
    with_origin = {"Content_Type": "application/json", "Origin": "http://127.0.0.1"}
    assert post(admin, path, body, **with_origin)[0] == 415
    status, told = post(admin, path, b'{"kind": 1}', Content_Type="application/json")
    assert (status, told["error"]["code"]) == (400, "BAD_REQUEST")
    assert served.voters(0) == {1, 2, 3}


@pytest.mark.slow
def test_a_node_that_does_not_lead_names_the_one_that_does(served: Served) -> None:
    body = b'{"kind": "add-replica", "node": 4}'
    path = "/v1/shards/0/operations"
    status, told = post(served.admins[5], path, body, Content_Type="application/json")
    leader = served.leader(0)
    assert (status, told["error"]["code"]) == (421, "NOT_LEADER")
    assert (told["error"]["leader"], told["error"]["admin"]) == (leader, served.admins[leader])


@pytest.mark.slow
def test_a_joining_node_takes_over_what_the_cluster_has_in_common(
    served: Served, tmp_path: Path
) -> None:
    config = ServeConfig(node_id=6, join=served.admins[2], data_dir=str(tmp_path), resp_port=9999)
    filled = joined(config)
    view = read_view(RealDisk(str(tmp_path)))
    assert view is not None and view.founders == (1, 2, 3)
    assert (filled.cluster_id, filled.shards, filled.consensus) == ("test", 2, "paxos")
    assert [text.partition("=")[0] for text in filled.peers] == ["6", "1", "2", "3", "4", "5"]
    assert filled.peers[0] == "6=127.0.0.1:7401/9999/7400"
    assert view.own == 6
    # The next one gets the next number, and the same one if it asks again before it has stored that.
    for number in (7, 7):
        place = {"data_dir": str(tmp_path / "new"), "peer_port": 9998}
        config = msgspec.convert({"name": "new", "join": served.admins[2], **place}, ServeConfig)
        filled = joined(config)
        assert (filled.node_id, filled.name) == (number, "new")
        (tmp_path / "new" / "nodes.json").unlink()


def test_the_only_node_of_a_cluster_does_not_join_another_one(tmp_path: Path) -> None:
    own = PeerAddress(1, "n1", "127.0.0.1", 1, 2, 3)
    config = NodeConfig(node_id=1, cluster_id="local", nodes=(own,), founders=(1,))
    write_view(RealDisk(str(tmp_path)), view_of(config, [own]))
    with pytest.raises(BadRequest, match="an empty --data-dir"):
        joined(ServeConfig(join="127.0.0.1:7400", data_dir=str(tmp_path)))
    assert joined(ServeConfig(data_dir=str(tmp_path))).node_id == 1


@pytest.mark.slow
@pytest.mark.parametrize(
    ("changes", "said"),
    [
        ({"node_id": 4}, "node 4 runs already.*leave --node-id out"),
        ({"cluster_id": "shop"}, "the cluster is 'test', not 'shop'"),
        ({"secret": "guessed"}, "another cluster secret.*--secret-file FILE"),
        ({"join": "127.0.0.1:1"}, "no node of a cluster answers"),
    ],
)
def test_what_cannot_join_is_told_why(
    served: Served, tmp_path: Path, changes: dict[str, Any], said: str
) -> None:
    config = ServeConfig(node_id=6, join=served.admins[1], data_dir=str(tmp_path))
    with pytest.raises(BadRequest, match=said):
        joined(msgspec.structs.replace(config, **changes))
    assert read_view(RealDisk(str(tmp_path))) is None
    assert len(served.cluster.members[1].cluster.state.nodes) == NODES


@pytest.mark.slow
def test_an_operation_whose_first_answer_is_lost_is_not_called_refused(
    served: Served, monkeypatch: pytest.MonkeyPatch
) -> None:
    lost: list[Any] = []

    def lose_one(*given: Any, **options: Any) -> Any:
        answer = ask(*given, **options)
        if not lost:
            lost.append(answer)
            raise TimeoutError
        return answer

    monkeypatch.setattr(shard_work, "ask", lose_one)
    assert quoit("add-replica", "0", "n4", admin=served.admins[5]) == 0
    assert served.voters(0) == {1, 2, 3, 4}


@pytest.mark.slow
def test_an_operation_on_a_shard_that_is_merged_meanwhile_ends_with_a_message(
    served: Served, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    def merge_first(admin: str, path: str, *given: Any, **options: Any) -> Any:
        if path.endswith("/operation") and served.cluster.held:
            assert quoit("merge", "1", admin=served.admins[1]) == 0
            served.cluster.held = set()
        return ask(admin, path, *given, **options)

    served.cluster.held = {4}
    monkeypatch.setattr(shard_work, "ask", merge_first)
    assert quoit("add-replica", "1", "n4", admin=served.admins[1]) == 5
    assert "there is no shard 1" in capsys.readouterr().err


@pytest.mark.slow
def test_a_long_operation_is_followed_to_its_end_although_an_answer_is_lost(
    served: Served, monkeypatch: pytest.MonkeyPatch
) -> None:
    lost: list[str] = []
    end_us = served.cluster.clock.us + 3_000_000

    def lose_one(admin: str, path: str, *given: Any, **options: Any) -> Any:
        served.cluster.held = {4} if served.cluster.clock.us < end_us else set()
        if path.endswith("/operation") and not lost:
            lost.append(path)
            raise TimeoutError
        return ask(admin, path, *given, **options)

    monkeypatch.setattr(shard_work, "ask", lose_one)
    monkeypatch.setattr(shard_work, "_PATIENCE_S", 1.0)
    assert quoit("add-replica", "0", "n4", admin=served.admins[1]) == 0
    assert served.voters(0) == {1, 2, 3, 4}


@pytest.mark.slow
@pytest.mark.parametrize("count", [1, 2])
def test_the_leader_moves_although_its_shard_has_too_few_voters(served: Served, count: int) -> None:
    admin, leader = served.admins[5], served.leader(0)
    for node in sorted(served.voters(0) - {leader})[count - 1 :]:
        assert quoit("remove-replica", "0", str(node), admin=admin) == 0
    stay = served.voters(0) - {leader}
    assert quoit("move", "0", str(leader), "n4", admin=admin) == 0
    assert served.voters(0) == {*stay, 4}


@pytest.mark.slow
def test_a_move_keeps_its_source_if_another_voter_has_left_meanwhile(served: Served) -> None:
    admin, leader = served.admins[5], served.leader(0)
    other = min(served.voters(0) - {leader})

    def remove_other(text: str) -> None:
        if "the leader changed" in text:
            assert quoit("remove-replica", "0", str(other), admin=admin) == 0

    move = {"kind": "move", "node": 4, "source": leader}
    with pytest.raises(shard_work.Refused, match="already a member"):
        shard_work.carry_out(admin, 0, move, remove_other, {}, [1, 2, 3])
    assert served.voters(0) == {1, 2, 3, 4} - {other}


@pytest.mark.slow
def test_a_move_changes_one_voter_at_a_time_with_paxos_too(served: Served) -> None:
    assert quoit("move", "0", "n3", "n4", admin=served.admins[5]) == 0
    core = served.cluster.nodes[served.leader(0)].replicas[0].core
    entries = core.entries_between(core.first_index, core.last_index + 1, 1 << 20)
    voters = [set(decode_members(one.data).voters) for one in entries if one.kind == CONFIG]
    assert voters == [{1, 2, 3}, {1, 2, 3, 4}, {1, 2, 4}]
