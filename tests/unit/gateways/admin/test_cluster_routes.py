"""Routes that change the cluster's record, on real admin ports in front of pure nodes."""

import asyncio
import re
import threading
from collections.abc import Awaitable, Callable, Iterator
from typing import Any

import msgspec
import pytest
from aiohttp import web
from aiohttp.test_utils import TestClient, TestServer

from quoit.base.slots import META_SHARD
from quoit.cli.admin_client import AdminError, ask
from quoit.cli.cluster_client import ask_cluster
from quoit.cli.main import dispatch
from quoit.cluster.changes import SetState
from quoit.cluster.messages import OperationRequest
from quoit.gateways.admin.routes import add_routes
from quoit.gateways.admin.server import all_routes
from quoit.node.rollback_guard import Standing
from tests.real.console import Browser
from tests.unit.cli.served import Driver, Served
from tests.unit.cli.test_shard import join_request, post


@pytest.fixture
def served() -> Iterator[Served]:
    found = Served()
    yield found
    found.stop()


def refused(admin: str, path: str, body: Any, words: str, status: int = 409) -> None:
    with pytest.raises(AdminError, match=words) as caught:
        ask(admin, path, body, 10.0)
    assert caught.value.status == status


def change(served: Served, *changes: Any) -> None:
    """Proposed to the record's leader and applied."""
    for one in changes:
        outcomes: list[str] = []
        with served.lock:
            leader = served.cluster.leader(META_SHARD)
            served.cluster.members[leader].cluster.propose(one, outcomes.append)
            served.cluster.pass_ms(300)
        assert outcomes == [""]


@pytest.mark.slow
def test_one_node_is_told_by_name_or_number(served: Served) -> None:
    for name in ("n4", "4"):
        found = ask(served.admins[1], f"/v1/nodes/{name}")
        assert (found["record"]["id"], found["connected"], found["replicas"]) == (4, True, 0)
    refused(served.admins[1], "/v1/nodes/n9", None, "there are: n1, n2, n3, n4, n5", 404)


@pytest.mark.slow
def test_a_node_that_a_quorum_needs_is_not_drained(served: Served) -> None:
    with served.lock:
        served.cluster.stop(3)
    refused(served.admins[5], "/v1/nodes/n2/drain", {}, "n2 is needed: .* 1 of 3 voters .* needs 2")
    # One that votes in nothing may be drained.
    assert ask(served.admins[5], "/v1/nodes/n4/drain", {}, 10.0)["state"] == "draining"


@pytest.mark.slow
def test_nodes_that_cannot_be_reached_hold_nothing_after_a_decommission(served: Served) -> None:
    ask(served.admins[1], "/v1/settings", {"replication_factor": 4}, 10.0)
    with served.lock:
        served.cluster.stop(5)
    path = "/v1/nodes/n4/decommission"
    refused(served.admins[1], path, {}, "n5 cannot be reached, and the remaining nodes are too few")
    ask(served.admins[1], "/v1/settings", {"replication_factor": 3}, 10.0)
    # It keeps nothing, so it may be removed before this is answered.
    assert ask(served.admins[1], path, {}, 10.0)["state"] in ("decommissioning", "removed")


@pytest.mark.slow
def test_two_nodes_are_not_decommissioned_at_once_if_only_one_may_go(served: Served) -> None:
    ask(served.admins[1], "/v1/settings", {"replication_factor": 4}, 10.0)
    answers: list[str] = []

    def leave(name: str, admin: str) -> None:
        try:
            answers.append(ask(admin, f"/v1/nodes/{name}/decommission", {}, 10.0)["name"])
        except AdminError as error:
            answers.append(error.code)

    threads = [
        threading.Thread(target=leave, args=("n4", served.admins[4])),
        threading.Thread(target=leave, args=("n5", served.admins[5])),
    ]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join()
    assert sorted(answers)[0] == "REFUSED"
    assert sorted(answers)[1] in ("n4", "n5")


@pytest.mark.slow
def test_a_node_that_keeps_only_the_record_is_not_removed(served: Served) -> None:
    for shard in (0, 1):
        words = ("shard", "move", str(shard), "n1", "n4", "--admin", served.admins[2])
        assert dispatch(list(words)) == 0
    assert ask(served.admins[2], "/v1/nodes/n1")["replicas"] == 0
    refused(served.admins[2], "/v1/nodes/n1/remove", {}, "n1 keeps the cluster's record")
    assert ask(served.admins[2], "/v1/nodes/n5/remove", {}, 10.0)["state"] == "removed"


@pytest.mark.slow
def test_a_dead_node_is_not_removed_while_a_shard_needs_what_it_has(served: Served) -> None:
    for source, to in (("n1", "n4"), ("n2", "n5")):
        words = ("shard", "move", "0", source, to, "--admin", served.admins[3])
        assert dispatch(list(words)) == 0
    with served.lock:
        served.cluster.stop(4)
    change(served, SetState(4, "dead"))
    with served.lock:
        served.cluster.stop(5)
    refused(served.admins[1], "/v1/nodes/n4/remove", {}, "shard 0 has 1 of 3 voters .* needs 2")
    with served.lock:
        served.cluster.start(5)
    assert ask(served.admins[1], "/v1/nodes/n4/remove", {}, 10.0)["state"] == "removed"


@pytest.mark.slow
def test_a_setting_changed_through_an_old_copy_takes_no_other_back(served: Served) -> None:
    with served.lock:
        old = served.cluster.members[5].cluster.state
    ask(served.admins[1], "/v1/settings", {"dead_after_s": 77}, 10.0)
    with served.lock:
        served.cluster.members[5].cluster.state = old
    found = ask(served.admins[5], "/v1/settings", {"rebalance_moves": 9}, 10.0)
    assert (found["dead_after_s"], found["rebalance_moves"]) == (77, 9)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("fields", "words"),
    [
        ({"weight": -1.0}, "a weight must be above 0"),
        ({"weight": 1000.0}, "a weight must be above 0"),
        ({"zone": "a,b:c"}, "is not a valid zone"),
        ({"name": "3"}, "not only digits"),
        ({"name": "my node"}, "is not a valid name"),
        ({"host": ""}, "is not a valid host"),
        ({"peer_port": 70_000}, "70000 is not a valid port"),
        ({"id": 70_000}, "a node's number must be between 1 and 65535"),
        ({"id": 2, "name": "other"}, "number 2 belongs to n2"),
        ({"name": "n2"}, "node 2 is already called n2"),
        ({"token": "guessed"}, "quoit node token"),
    ],
)
def test_who_may_not_join_is_told_why(served: Served, fields: dict[str, Any], words: str) -> None:
    refused(served.admins[2], "/v1/nodes", join_request(**fields), words)
    with served.lock:
        assert len(served.cluster.members[2].cluster.state.nodes) == 5


@pytest.mark.slow
def test_a_node_that_does_not_know_the_secret_gets_no_number(served: Served) -> None:
    """Neither without a proof, nor with one that was recorded and belongs to another address."""
    recorded = join_request()
    for changed in ({"proof": ""}, {"proof": "é"}, {"host": "10.0.0.6"}, {"nonce": "m"}):
        refused(served.admins[2], "/v1/nodes", {**recorded, **changed}, "--secret-file FILE", 403)
    with served.lock:
        assert len(served.cluster.members[2].cluster.state.nodes) == 5


@pytest.mark.slow
def test_a_new_node_is_told_the_directories_of_removed_nodes_too(served: Served) -> None:
    """They can be taken back. Number 9 belongs to no node of the cluster, so it is still free."""
    with served.lock:
        for peer in (2, 5, 9):
            served.cluster.members[1].links.guard.met(peer, Standing(11 * peer, life=1, began=0))
    ask(served.admins[1], "/v1/nodes/n5/remove", {}, 10.0)
    told = ask(served.admins[1], "/v1/nodes", join_request(), 10.0)["directories"]
    assert told.keys() == {"1", "2", "5"}
    assert (told["2"], told["5"]) == (22, 55)


@pytest.mark.slow
def test_wrong_requests_change_nothing(served: Served) -> None:
    admin = served.admins[3]
    refused(admin, "/v1/nodes/n2/explode", {}, "there are: drain, recommission", 404)
    refused(admin, "/v1/nodes/n2/set", {"zone": "no zone"}, "is not a valid zone")
    refused(admin, "/v1/nodes/n2/set", {"wait": 2}, "the request body is invalid", 400)
    refused(admin, "/v1/settings", {"dead_after": 2}, "there is no setting 'dead_after'", 404)
    refused(admin, "/v1/settings", {"rebalance_latency_ms": 0}, "must be 1 or more, not 0")
    refused(admin, "/v1/settings", {"rebalance": 3}, "a setting is invalid", 400)
    refused(admin, "/v1/tokens", {"minutes": 0}, "a token can be valid for 1 to", 400)
    refused(admin, "/v1/jobs/7", None, "there is no job 7", 404)
    for path in ("/v1/nodes/n2/drain", "/v1/tokens", "/v1/settings", "/v1/ring/apply"):
        headers = {"Content_Type": "application/json", "Origin": "http://127.0.0.1"}
        assert post(admin, path, b"{}", **headers)[0] == 415


@pytest.mark.slow
def test_plans_are_known_where_the_record_is_led(served: Served) -> None:
    leader = served.leader(META_SHARD)
    other = served.admins[5]
    for path, body in (("/v1/ring/plan", None), ("/v1/ring/apply", {}), ("/v1/jobs/1/cancel", {})):
        with pytest.raises(AdminError) as caught:
            ask(other, path, body)
        assert caught.value.status == 421
        assert caught.value.more["admin"] == served.admins[leader]
    # Followed to the leader, and waited for until all shards' leaders have told their members.
    assert ask_cluster(other, "/v1/ring/plan")["copies"] == 2
    refused(served.admins[leader], "/v1/ring/revert", {}, "no job to revert")
    refused(served.admins[leader], "/v1/jobs/1/cancel", {}, "there is no job 1")


@pytest.mark.slow
def test_a_node_elsewhere_needs_a_token(served: Served) -> None:
    """The same handlers, told that the request came from another machine."""

    @web.middleware
    async def elsewhere(
        request: web.Request, handler: Callable[[web.Request], Awaitable[web.StreamResponse]]
    ) -> web.StreamResponse:
        return await handler(request.clone(remote="10.0.0.9"))

    async def main() -> None:
        app = web.Application(middlewares=[elsewhere])
        driver = Driver(served.cluster.nodes[1])
        add_routes(app, all_routes(driver))
        async with TestClient(TestServer(app)) as client:
            answer = await client.post("/v1/nodes", json=join_request())
            told = await answer.json()
            assert (answer.status, told["error"]["code"]) == (403, "TOKEN_NEEDED")
            assert "quoit node token" in told["error"]["message"]

    asyncio.run(main())
    with served.lock:
        assert len(served.cluster.members[1].cluster.state.nodes) == 5


@pytest.mark.slow
@pytest.mark.parametrize(
    ("name", "value", "words"),
    [
        ("dead_after_s", "-1", "must be 1 or more, not -1"),
        ("dead_after_s", "1.5", "must be a whole number"),
        ("dead_after_s", "on", "must be a whole number"),
        ("dead_after_s", "9" * 20, "64 bits"),
        ("dead_after_s", 2**64, "64 bits"),
        ("rebalance", "1", "must be on or off"),
    ],
)
def test_a_preview_says_why_a_value_does_not_fit(
    served: Served, name: str, value: object, words: str
) -> None:
    action = {"action": "set", "name": name, "value": value}
    assert words in ask(served.admins[1], "/v1/preview", action)["refused"]


@pytest.mark.slow
def test_the_console_is_not_offered_a_number_that_it_would_round(served: Served) -> None:
    def refusal(value: int) -> str:
        action = {"action": "set", "name": "split_bytes", "value": str(value)}
        return Browser(served.admins[1]).sure("POST", "/v1/preview", action)["refused"]

    assert "use the command" in refusal(2**53 + 1) and not refusal(2**53)
    assert previewed(served, action="set", name="split_bytes", value=2**63 - 1)


@pytest.mark.slow
def test_a_preview_of_an_unknown_action_names_the_known_ones(served: Served) -> None:
    words = "action must be drain, undrain, decommission, move, cancel or set"
    refused(served.admins[1], "/v1/preview", {"action": "stop"}, words, 400)


@pytest.mark.slow
def test_a_preview_warns_if_a_lost_node_would_not_be_replaced_for_days(served: Served) -> None:
    for value, warns in (("7200", False), ("86400000", True)):
        action = {"action": "set", "name": "dead_after_s", "value": value}
        found = ask(served.admins[1], "/v1/preview", action)
        assert not found["refused"]
        assert found["sentences"][-1].endswith("only after 1,000 days.") == warns


@pytest.mark.slow
def test_a_preview_says_that_a_setting_is_empty_already(served: Served) -> None:
    action = {"action": "set", "name": "lead_zones", "value": ""}
    found = ask(served.admins[1], "/v1/preview", action)
    assert found["sentences"] == ["Nothing changes: lead_zones is empty already."]


@pytest.mark.slow
def test_a_preview_says_that_splits_can_change_its_plan(served: Served) -> None:
    """Five nodes have two shards, so they split them unless each node holds all data."""

    def warns(factor: int) -> bool:
        action = {"action": "set", "name": "replication_factor", "value": factor}
        with served.lock:
            leader = served.cluster.leader(META_SHARD)
        return "split" in ask(served.admins[leader], "/v1/preview", action)["sentences"][-1]

    ask(served.admins[1], "/v1/settings", {"replication_factor": 5, "rebalance": True}, 10.0)
    ask(served.admins[1], "/v1/settings", {"split": True}, 10.0)
    assert warns(1) and not warns(6)


def previewed(served: Served, **action: object) -> str:
    found = ask(served.admins[served.leader(META_SHARD)], "/v1/preview", action)
    assert not found["refused"]
    return " ".join(found["sentences"])


@pytest.mark.slow
def test_the_preview_of_rebalancing_names_the_replicas_that_it_deletes(served: Served) -> None:
    ask(served.admins[1], "/v1/settings", {"replication_factor": 1}, 10.0)
    text = previewed(served, action="set", name="rebalance", value="on")
    assert text.count("loses its replica") == 4 and "shards also split" in text


@pytest.mark.slow
def test_the_preview_of_splitting_says_that_data_will_spread(served: Served) -> None:
    ask(served.admins[1], "/v1/settings", {"split": False, "rebalance": True}, 10.0)
    served.sleep(5)
    assert "shards also split" in previewed(served, action="set", name="split", value="on")


@pytest.mark.slow
def test_a_preview_allows_rebalancing_before_all_shards_have_reported(
    served: Served, monkeypatch: pytest.MonkeyPatch
) -> None:
    rebalancer = served.cluster.members[served.leader(META_SHARD)].rebalancer
    seen = msgspec.structs.replace(rebalancer.observed(served.cluster.clock.us), complete=False)
    monkeypatch.setattr("quoit.gateways.admin.preview.observed", lambda member: seen)
    assert "may move" in previewed(served, action="set", name="rebalance", value="on")


@pytest.mark.slow
def test_a_preview_shows_no_moves_for_an_empty_node_while_rebalance_is_off(served: Served) -> None:
    assert "moves from n2" in previewed(served, action="decommission", node="n2")
    assert "moves from" not in previewed(served, action="decommission", node="n4")


@pytest.mark.slow
def test_the_preview_of_rebalancing_restores_a_replica_that_was_just_removed(
    served: Served,
) -> None:
    for command in ("settings split off", "ring apply", "shard remove-replica 0 n4"):
        assert dispatch([*command.split(), "--admin", served.admins[1]]) == 0
    text = previewed(served, action="set", name="rebalance", value="on")
    assert "Shard 0 gets a replica on n4" in text


@pytest.mark.slow
def test_a_preview_says_that_moves_under_way_go_on(served: Served) -> None:
    assert dispatch(["node", "decommission", "n3", "--no-wait", "--admin", served.admins[1]]) == 0
    text = previewed(served, action="undrain", node="n3")
    ask(served.admins[1], "/v1/nodes/n3/recommission", {}, 10.0)
    served.sleep(5)
    assert 3 not in served.voters(0)
    assert "Moves that job 1 has begun can still finish" in text


@pytest.mark.slow
def test_a_preview_says_that_the_record_loses_copies_although_rebalance_is_off(
    served: Served,
) -> None:
    text = previewed(served, action="set", name="replication_factor", value=1)
    ask(served.admins[1], "/v1/settings", {"replication_factor": 1}, 10.0)
    served.sleep(10)
    assert len(served.voters(META_SHARD)) == 1
    assert "the cluster's record" in text and "No replica moves" not in text


@pytest.mark.slow
def test_a_preview_says_that_its_plan_ignores_moves_under_way(
    served: Served, monkeypatch: pytest.MonkeyPatch
) -> None:
    assert "under way" not in previewed(served, action="decommission", node="n2")
    rebalancer = served.cluster.members[served.leader(META_SHARD)].rebalancer
    move = OperationRequest(kind="move", shard=0, node=4, source=3)
    with served.lock:
        seen = msgspec.structs.replace(
            rebalancer.observed(served.cluster.clock.us), asked={0: move}
        )
    monkeypatch.setattr("quoit.gateways.admin.preview.observed", lambda member: seen)
    assert "under way" in previewed(served, action="decommission", node="n2")


@pytest.mark.slow
@pytest.mark.parametrize("factor", [3, 1])
def test_the_preview_of_decommissioning_a_dead_node_has_the_steps_of_its_job(
    served: Served, factor: int
) -> None:
    """The job follows a whole new plan, so it can also delete the replicas of healthy nodes."""
    with served.lock:
        served.cluster.stop(3)
    served.sleep(2)
    change(served, SetState(3, "dead"))
    ask(served.admins[1], "/v1/settings", {"replication_factor": factor, "split": False}, 10.0)
    served.sleep(5)
    before = [served.voters(shard) for shard in (0, 1)]
    text = previewed(served, action="decommission", node="n3")
    ask(served.admins[1], "/v1/nodes/n3/decommission", {}, 10.0)
    served.sleep(10)
    for shard, voters in enumerate(before):
        named = re.findall(rf"Shard {shard} (?:moves from|loses its replica on) n(\d)", text)
        assert "3" in named and set(map(int, named)) == voters - served.voters(shard)


@pytest.mark.slow
@pytest.mark.parametrize("is_lost", [True, False])
def test_the_preview_of_a_cancellation_says_if_replicas_would_stay_missing(
    served: Served, is_lost: bool
) -> None:
    if is_lost:
        with served.lock:
            served.cluster.stop(3)
        served.sleep(2)
        change(served, SetState(3, "dead"), SetState(3, "removed"))
    served.cluster.held = {4, 5}
    assert ask_cluster(served.admins[1], "/v1/ring/apply", {}, as_json=False)["job"] == 1
    text = previewed(served, action="cancel", job=1)
    assert ("missing replicas of 2 shards" in text) == ("quoit ring apply" in text) == is_lost
