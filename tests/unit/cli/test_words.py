"""What the commands say: the sentence of status, the demo's arithmetic, errors of kv."""

import json
from itertools import product
from typing import Any

import msgspec
import pytest
import redis

from quoit.base.slots import META_SHARD
from quoit.cli import server
from quoit.cli.main import dispatch
from quoit.cli.status import _show, idle_nodes, sentence, state_of, upgrade_text
from quoit.cli.writers import longest_pause
from quoit.cluster.status import NodeStatus, PeerStatus, ShardStatus
from quoit.gateways.admin.health import leaderless, losses


def _status(leaders: list[int], up: list[int]) -> dict[str, Any]:
    return {
        "peers": [
            {"id": number, "name": f"n{number}", "connected": number in up} for number in (1, 2, 3)
        ],
        "shards": [{"leader": leader, "replicas": [1, 2, 3]} for leader in leaders],
    }


@pytest.mark.parametrize(
    ("leaders", "up", "good", "words"),
    [
        ([1, 2, 3, 1], [1, 2, 3], True, "All 4 shards have a leader; 3 of 3 nodes live; you can "
         "lose 1 more node."),
        ([1, 1], [1, 2], False, "2 of 3 nodes live; you can lose no more nodes."),
        ([1], [1, 2, 3], True, "The only shard has a leader; 3 of 3 nodes live"),
        ([0], [1], False, "The only shard has no leader; 1 of 3 nodes live"),
        ([1, 0], [1, 2, 3], False, "1 of 2 shards has no leader"),
        ([0], [1, 2, 3], False, "no leader; 3 of 3 nodes live; commands that need a missing"),
        ([0, 0], [1], False, "some shards have no quorum and accept no writes or reads."),
        ([1, 1], [1], False, "some shards have no quorum and accept no writes."),
        ([0], [1], False, "the shard has no quorum and accepts no writes or reads."),
        ([1], [1], False, "the shard has no quorum and accepts no writes."),
    ],
)  # fmt: skip
def test_the_sentence_is_true(leaders: list[int], up: list[int], good: bool, words: str) -> None:
    healthy, text = sentence(_status(leaders, up))
    assert healthy is good
    assert words in text


def test_a_new_cluster_says_that_clients_must_wait() -> None:
    healthy, text = sentence({**_status([0], [1]), "missing_founders": ["n2", "n3"]})
    assert not healthy
    assert "no leader, and clients must wait" in text
    assert "has not met n2, n3 yet" in text


def test_slots_that_no_shard_can_serve_are_unhealthy_even_if_all_shards_have_leaders() -> None:
    status = {**_status([1], [1]), "unserved": "no shard can serve the keys in slots 0 to 9"}
    assert sentence(status) == (False, "No shard can serve the keys in slots 0 to 9.")


def _spread(*shards: tuple[int, ...], record: tuple[int, ...] = (1, 2, 3)) -> dict[str, Any]:
    """Four live nodes; the voters of each shard."""
    return {
        "peers": [{"id": one, "name": f"n{one}", "connected": True} for one in (1, 2, 3, 4)],
        "shards": [{"leader": one[0], "replicas": list(one), "learners": []} for one in shards],
        "record": {"leader": record[0], "replicas": list(record), "learners": []},
    }


def test_a_lost_record_is_said_and_is_not_well() -> None:
    status = _spread((2, 3, 4))
    assert sentence(status) == (
        True, "The only shard has a leader; 4 of 4 nodes live; you can lose 1 more node.",
    )  # fmt: skip
    status["record"]["leader"] = 0
    healthy, text = sentence(status)
    assert not healthy
    assert "The cluster's record (on n1, n2, n3) has no leader" in text


@pytest.mark.parametrize("consensus", ["raft", "paxos", "paxos/all"])
def test_the_sentence_says_that_clients_can_write_only_if_they_can(consensus: str) -> None:
    """Whatever happens to three nodes, `quoit status` agrees with the health checks of the admin port."""
    facts: dict[str, Any] = {"peers": [], "shards": [], "counters": {}, "consensus": consensus}
    facts |= dict.fromkeys(("cluster_id", "node_name", "version"), "x") | {"uptime_ms": 1}
    base = msgspec.convert({**facts, "node_id": 1}, NodeStatus)
    roles = ("follower", "damaged", "incomplete")
    for up2, up3, leader, keeper, role in product((0, 1), (0, 1), (0, 2), (0, 2), roles):
        base.peers = [
            PeerStatus(number, f"n{number}", "h", 1, 2, 3, bool(up), 0)
            for number, up in ((1, 1), (2, up2), (3, up3))
        ]
        shard = ShardStatus(0, 0, 16383, [1, 2, 3], leader, role, 1, 1, 1, 1, 1, {}, 0)
        base.shards = [shard]
        base.record = msgspec.structs.replace(shard, id=META_SHARD, leader=keeper, role="follower")
        stopped = {**leaderless(base), **losses(base)}
        _, text = sentence(msgspec.to_builtins(base))
        assert ("accepts no writes" in text or "no leader;" in text) == (0 in stopped), text
        assert ("can read and write as usual" in text) == (0 not in stopped and not keeper), text


def test_a_record_without_a_leader_does_not_count_in_how_many_nodes_can_be_lost() -> None:
    status = _spread((2, 3, 4), record=(1, 2))
    status["peers"][0]["connected"] = False
    status["record"]["leader"] = 0
    healthy, text = sentence(status)
    assert not healthy and "you can lose 1 more node" in text


def test_the_record_counts_in_how_many_nodes_can_be_lost() -> None:
    status = _spread((2, 3, 4))
    status["peers"][0]["connected"] = False
    assert "you can lose no more nodes" in sentence(status)[1]


def test_no_node_is_called_empty_while_the_voters_of_a_shard_are_unknown() -> None:
    """A damaged only voter never leads, so a node that has restarted does not hear of its shard."""
    status = _spread((1, 2, 3), (4,))
    status["shards"][1].update(id=-1, leader=0, replicas=[])
    assert idle_nodes(status) == []


def test_a_node_that_no_replica_is_left_for_is_told() -> None:
    assert idle_nodes(_spread((1, 2, 3))) == ["n4"]
    assert idle_nodes(_spread((2, 3, 4))) == [], "n1 keeps the cluster's record"
    assert idle_nodes(_spread((1, 2, 3), (1, 2, 3))) == [], "replicas will move to n4"
    moving = _spread((1, 2, 3))
    moving["shards"][0]["learners"] = [4]
    assert idle_nodes(moving) == []
    away = _spread((1, 2, 3))
    away["peers"][3]["connected"] = False
    assert idle_nodes(away) == []


def test_damage_on_this_node_is_said() -> None:
    status = _status([1, 1], [1, 2, 3])
    status["shards"][0]["role"] = "damaged"
    healthy, text = sentence(status)
    assert not healthy and "1 of this node's replicas is damaged" in text
    healthy, text = sentence({**_status([1, 1], [1, 2, 3]), "rebuilding": "block 7"})
    assert not healthy and "it is copying them again" in text


def test_the_dead_are_named_and_count_as_not_live() -> None:
    status = _status([1, 1], [1, 2, 3])
    assert "dead" not in sentence(status)[1]
    status["peers"][2].update(state="dead", returned=False)
    healthy, text = sentence(status)
    assert not healthy and "2 of 3 nodes live" in text and "This node considers n3 dead." in text
    status["peers"][2]["returned"] = True
    assert "This node considers n3 dead, although it has returned." in sentence(status)[1]
    assert "cannot reach a majority" in sentence({**status, "isolated": True})[1]


@pytest.mark.parametrize(
    ("facts", "words"),
    [
        ({"connected": True}, "● live"),
        ({"connected": False, "state": "live"}, "○ not connected"),
        ({"connected": True, "state": "suspect"}, "◐ suspect"),
        ({"connected": False, "state": "unreachable"}, "✕ unreachable"),
        ({"connected": False, "state": "dead", "returned": False}, "✕ dead"),
        ({"connected": True, "state": "dead", "returned": True}, "✕ dead, returned"),
    ],
)
def test_the_state_of_a_node_in_words(facts: dict[str, Any], words: str) -> None:
    assert state_of(facts) == words


SLOTS = (100, 200)


@pytest.mark.parametrize(
    ("moments", "pause"),
    [
        ([], 10.0),
        ([(15.0, 150)], 5.0),
        ([(12.0, 100), (13.0, 200), (19.0, 150)], 6.0),
        ([(12.0, 150), (13.0, 99), (14.0, 201), (18.0, 150)], 6.0),
        ([(1.0, 150), (25.0, 150)], 10.0),
    ],
    ids=["none", "one", "edges count", "other shards do not", "outside the time does not"],
)
def test_the_longest_pause(moments: list[tuple[float, int]], pause: float) -> None:
    assert longest_pause(moments, SLOTS, since=10.0, until=20.0) == pause


class _Refusing:
    """A client whose every command meets one error."""

    connection_pool = redis.ConnectionPool()

    def __init__(self, error: Exception) -> None:
        self.error = error

    def execute_command(self, *words: Any) -> Any:
        raise self.error


@pytest.mark.parametrize(
    ("error", "code", "kind", "retryable"),
    [
        (redis.exceptions.ClusterDownError("shard 1 has no leader"), 8, "SHARD_NO_LEADER", True),
        (redis.ResponseError("BUSY too many"), 8, "OVERLOADED", True),
        (redis.ResponseError("UNKNOWN maybe applied: ..."), 1, "MAYBE_APPLIED", False),
        (redis.ResponseError("WRONGTYPE ..."), 1, "REFUSED", False),
        (redis.AuthenticationError("Authentication required."), 7, "UNAUTHENTICATED", False),
        (redis.ConnectionError("refused"), 3, "CANNOT_CONNECT", True),
        (redis.TimeoutError("slow"), 3, "CANNOT_CONNECT", True),
    ],
)
def test_each_error_has_its_code(
    error: Exception,
    code: int,
    kind: str,
    retryable: bool,
    monkeypatch: pytest.MonkeyPatch,
    capsys: pytest.CaptureFixture[str],
) -> None:
    monkeypatch.setattr(server, "connect_url", lambda url: _Refusing(error))
    assert dispatch(["kv", "put", "a", "b", "--json"]) == code
    streams = capsys.readouterr()
    told = json.loads(streams.err)["error"]
    assert (told["code"], told["retryable"]) == (kind, retryable)
    assert streams.out == ""


class _Store:
    """As much of a server as `kv` asks for."""

    def __init__(self) -> None:
        self.data: dict[str, bytes] = {}
        self.words: list[tuple[Any, ...]] = []

    def execute_command(self, *words: Any) -> Any:
        self.words.append(words)
        if words == ("HELLO",):
            return [b"mode", b"standalone"]
        name, key, *rest = words
        if name == "SET":
            if "NX" in rest and key in self.data:
                return None
            self.data[key] = rest[0]
            return b"OK"
        if name == "DEL":
            return int(self.data.pop(key, None) is not None)
        if name == "SCAN":
            # Two steps, as a server with many keys would.
            keys = sorted(name.encode() for name in self.data)
            return (b"7", keys[:2]) if int(key) == 0 else (b"0", keys[2:])
        return self.data.get(key)


@pytest.fixture
def store(monkeypatch: pytest.MonkeyPatch) -> _Store:
    found = _Store()
    monkeypatch.setattr(server, "connect_url", lambda url: found)
    return found


@pytest.mark.parametrize(
    "error",
    [
        redis.ResponseError("unknown command `HELLO`, with args beginning with: "),
        redis.ResponseError("wrong number of arguments for 'hello' command"),
        redis.exceptions.NoPermissionError(
            "this user has no permissions to run the 'hello' command"
        ),
    ],
)
def test_scan_lists_the_keys_of_a_server_that_refuses_hello(
    store: _Store,
    error: Exception,
    monkeypatch: pytest.MonkeyPatch,
    capsys: pytest.CaptureFixture[str],
) -> None:
    execute = store.execute_command

    def refuse_hello(*words: Any) -> Any:
        if words == ("HELLO",):
            raise error
        return execute(*words)

    monkeypatch.setattr(store, "execute_command", refuse_hello)
    store.data["a"] = b"1"
    assert dispatch(["kv", "scan"]) == 0
    assert capsys.readouterr() == ("a\n", "")


def test_values_come_out_as_they_went_in(
    store: _Store, capfdbinary: pytest.CaptureFixture[bytes]
) -> None:
    store.data["raw"] = b"\x00\xff\n"
    assert dispatch(["kv", "get", "raw"]) == 0
    assert capfdbinary.readouterr().out == b"\x00\xff\n"
    assert dispatch(["kv", "get", "raw", "--json"]) == 0
    assert json.loads(capfdbinary.readouterr().out)["data"] == {
        "key": "raw",
        "value_base64": "AP8K",
    }


def test_put_get_del_and_their_codes(store: _Store, capsys: pytest.CaptureFixture[str]) -> None:
    assert dispatch(["kv", "put", "a", "1", "--ttl", "0.0001"]) == 0
    assert store.words[-1] == ("SET", "a", b"1", "PX", 1)
    assert dispatch(["kv", "put", "a", "2", "--if-absent"]) == 5
    assert store.data["a"] == b"1"
    assert dispatch(["kv", "get", "b"]) == 4
    assert dispatch(["kv", "del", "a", "b"]) == 0
    assert dispatch(["kv", "del", "a"]) == 4
    assert capsys.readouterr().out == ""


def test_scan_follows_the_cursor_and_stops_at_the_limit(
    store: _Store, capsys: pytest.CaptureFixture[str]
) -> None:
    store.data.update(dict.fromkeys("abcd", b""))
    assert dispatch(["kv", "scan"]) == 0
    assert capsys.readouterr().out.split() == ["a", "b", "c", "d"]
    assert dispatch(["kv", "scan", "--limit", "3", "--json"]) == 0
    assert json.loads(capsys.readouterr().out)["data"] == ["a", "b", "c"]
    assert dispatch(["kv", "scan", "--limit", "1"]) == 0
    assert capsys.readouterr().out.split() == ["a"]


def test_an_address_that_is_none_is_a_usage_error() -> None:
    assert dispatch(["kv", "get", "a", "--url", "nonsense"]) == 2


def test_nobody_at_the_address_is_3(capsys: pytest.CaptureFixture[str]) -> None:
    for argv in (
        ["kv", "get", "a", "--url", "redis://127.0.0.1:1/0"],
        ["bench", "--url", "redis://127.0.0.1:1/0"],
        ["status", "--admin", "127.0.0.1:1"],
        ["status", "--admin", "nonsense"],
    ):
        assert dispatch(argv) == 3
        assert capsys.readouterr().out == ""


@pytest.mark.parametrize(
    ("way_back_s", "final", "held_by", "words"),
    [
        (0, False, {}, ""),
        (0, True, {}, ""),
        (3600, False, {}, "waits; all nodes can go back to the older release until 1970-01-0"),
        (0, False, {"n3": "does not answer"}, "which does not answer; until then, all nodes can"),
        (0, True, {"n3": "does not answer"}, "does not answer; no node can go back to the older release"),
    ],
)  # fmt: skip
def test_status_says_what_an_upgrade_waits_for(
    way_back_s: int, final: bool, held_by: dict[str, str], words: str
) -> None:
    upgrade = {"level": 7, "way_back_s": way_back_s, "final": final, "held_by": held_by}
    text = upgrade_text({"level": 6, "upgrade": upgrade}, 86_400)
    assert words in text
    assert bool(text) == bool(words)
    assert upgrade_text({}, 0) == ""


def test_status_shows_paths_as_they_are(capsys: pytest.CaptureFixture[str]) -> None:
    lost = "some keys (the damaged files are in /data[/old]/data.damaged-1)"
    _show({"peers": [], "shards": [], "consensus": "raft"}, lost, [])
    assert "/data[/old]/" in capsys.readouterr().out


@pytest.mark.parametrize(("expires_s", "code"), [(1, 6), (2**40, 0)])
def test_a_node_with_an_expired_certificate_fails_the_check(expires_s, code, monkeypatch, capsys):
    tls = {"certificate_file": "shop.pem", "expires_s": expires_s}
    found = {**_status([1], [1, 2, 3]), "tls": tls}
    monkeypatch.setattr("quoit.cli.status.fetch_status", lambda admin: found)
    assert dispatch(["status", "--check", "--json"]) == code
    assert ("has expired" in capsys.readouterr().out) == bool(code)


def test_status_says_that_a_voter_was_removed(capsys):
    shard = {"id": 0, "slot_low": 0, "slot_high": 9, "role": "none", "leader": 0}
    shards = [{**shard, "replicas": [2, 3], "learners": []}]
    ports = {"resp_port": 7379, "admin_port": 7400}
    peers = [{"id": 2, "name": "n2", "host": "db2", "connected": True, **ports}]
    _show({"peers": peers, "shards": shards, "consensus": "raft"}, "", [])
    # "n2 (removed)" would read as if n2 had been removed.
    assert "n2 3(removed)" in capsys.readouterr().out
