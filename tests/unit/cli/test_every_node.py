"""Commands that ask other nodes than the one that the user has named."""

import json
from typing import Any

import pytest

from quoit.cli import (
    admin_client,
    audit,
    cluster_client,
    every_node,
    key,
    security_status,
    shard,
    shard_work,
    top,
)
from quoit.cli.admin_client import AdminError
from quoit.cli.credentials import Credentials
from quoit.cli.every_node import Place, ask_each

FIRST = "https://a.test:7400"
PEERS = [
    {"id": number, "name": f"n{number}", "host": host, "admin_port": 7400, "connected": True}
    for number, host in enumerate(("a.test", "b.test"), 1)
]
STATUS = {
    "cluster_id": "c", "node_id": 1, "peers": PEERS,
    "shards": [{"id": 0, "replicas": [1, 2], "learners": [], "role": "follower", "term": 1,
                "last_index": 1, "applied_index": 1}],
}  # fmt: skip
COMMANDS = {
    "audit": lambda: audit.main(["--admin", FIRST]),
    "top": lambda: top._fetch_all(FIRST, False),
    "shard info": lambda: shard.main(["info", "0", "--json", "--admin", FIRST]),
    "shard move": lambda: shard_work.ask_leader(FIRST, 0, {}),
}


@pytest.mark.parametrize("command", COMMANDS)
def test_the_password_goes_to_other_nodes_with_tls_if_the_address_has_https(
    command: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Nodes with a certificate of a public authority need no --ca, so only the address asks for TLS."""
    with_tls = []

    def exchange(connection: Any, admin: str, path: str, body: Any, headers: Any) -> Any:
        if connection.host == "a.test" and body is not None:
            return 421, json.dumps({"error": {"admin": "b.test:7400", "leader": 2}}).encode()
        if connection.host == "b.test" and "Authorization" in headers and path != "/livez":
            with_tls.append(connection._tls is not None)
        return 200, json.dumps([] if path == "/v1/nodes?all" else {**STATUS, "files": []}).encode()

    monkeypatch.setattr(admin_client, "_exchange", exchange)
    for module in (admin_client, cluster_client):
        monkeypatch.setattr(module, "known", Credentials())
    monkeypatch.setenv("QUOIT_PASSWORD", "p")
    monkeypatch.delenv("QUOIT_CA", raising=False)
    COMMANDS[command]()
    assert set(with_tls) == {True}


@pytest.mark.parametrize(("command", "claim"), [("verify", "intact"), ("show", "empty")])
def test_audit_claims_nothing_about_logs_that_it_could_not_read(
    command: str, claim: str, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    def refuse(*_: object) -> None:
        raise AdminError(403, {"message": "this user lacks the right"})

    monkeypatch.setattr(every_node, "ask_cluster", lambda *_, **__: STATUS)
    monkeypatch.setattr(audit, "ask", refuse)
    assert audit.main([command, "--admin", "a.test:7400"]) == 6
    said = "".join(capsys.readouterr())
    assert "lacks the right" in said and claim not in said


def test_audit_says_that_it_skips_an_unreadable_line(monkeypatch, capsys):
    good = b'{"n":1,"at":1.0,"node":"n1","what":"user.add","by":"ann","hash":"00"}'
    monkeypatch.setattr(audit, "places", lambda *_, **__: [Place(1, "n1", "a.test:7400")])
    monkeypatch.setattr(
        audit, "ask", lambda _, path, *__: [] if "nodes" in path else {"files": ["1"]}
    )
    monkeypatch.setattr(audit, "download", lambda *_: good + b"\n" + good[:20] + b"\n")
    assert audit.main(["--admin", "a.test:7400"]) == 0
    shown, said = capsys.readouterr()
    assert "user.add" in shown and "skipped 1 unreadable line of n1" in said


@pytest.mark.parametrize(
    ("error", "reason"),
    [
        (AdminError(403, {"message": "no right"}), "refused at a:1: no right"),
        (PermissionError("wrong password"), "refused at a:1: wrong password"),
        (TimeoutError("timed out"), "no answer at a:1: timed out"),
    ],
)
def test_a_refusal_is_told_apart_from_silence(error, reason):
    def question(node):
        raise error

    assert ask_each([Place(1, "n1", "a:1")], question) == ({}, {"n1": reason})


@pytest.mark.parametrize(
    ("cluster", "node", "is_itself"), [("c", 2, True), ("c", 3, False), ("other", 2, False)]
)
def test_no_other_node_answers_for_one_that_is_away(cluster, node, is_itself, monkeypatch):
    """A replacement often has the old address. Its audit log would look like a forged one."""
    away = {**PEERS[1], "connected": False}
    there = {**STATUS, "cluster_id": cluster, "node_id": node, "node_name": f"n{node}"}

    def exchange(connection, *_):
        status = there if connection.host == "b.test" else {**STATUS, "peers": [PEERS[0], away]}
        return 200, json.dumps(status).encode()

    monkeypatch.setattr(admin_client, "_exchange", exchange)
    answers, silent = ask_each(every_node.places("a.test:7400", as_json=False), lambda _: "log")
    assert (len(answers), list(silent)) == ((2, []) if is_itself else (1, ["n2"]))
    if cluster == "c":
        assert (shard._ask_member("a.test:7400", away, 0) is not None) == is_itself


@pytest.mark.parametrize(
    ("known", "own", "is_itself"),
    [("7", "7", True), ("7", "8", False), ("", "8", True), ("7", "", True)],
)
def test_shard_info_ignores_a_node_of_another_store(known, own, is_itself, monkeypatch):
    """The first node of each store has the same number. Older releases name no directories."""
    there = {**STATUS, "peers": [PEERS[0] | ({"directory": own} if own else {})]}
    monkeypatch.setattr(shard, "fetch_status", lambda *_: there)
    away = {**PEERS[0], "connected": False, "directory": known}
    assert (shard._ask_member("b.test:7400", away, 0) is not None) == is_itself


@pytest.mark.parametrize(
    ("known", "own", "is_itself"),
    [("7", "7", True), ("7", "8", False), ("", "8", True), ("7", "", True)],
)
def test_no_node_of_another_store_answers_for_one_that_is_away(known, own, is_itself, monkeypatch):
    """Most stores have the default name, too."""
    away = {**PEERS[0], "connected": False, "directory": known}
    here = {**STATUS, "node_id": 2, "peers": [away, PEERS[1]]}
    there = {**STATUS, "peers": [PEERS[0] | ({"directory": own} if own else {})]}
    monkeypatch.setattr(every_node, "ask_cluster", lambda *_, **__: here)
    for module in (every_node, security_status):
        monkeypatch.setattr(module, "ask", lambda *_: there)
    monkeypatch.setattr(security_status, "known", Credentials(ca="known"))
    _, silent = ask_each(every_node.places("b.test:7400", as_json=False), lambda _: "log")
    assert list(silent) == ([] if is_itself else ["n1"])
    report = security_status._report("b.test:7400", security_status.Report(here, {}), away)
    assert (report is not None) == is_itself


@pytest.fixture
def namesakes(monkeypatch):
    """The status of two founders with one name. Only the second one encrypts and erases its files."""
    tls = {"enabled": False, "missing": "", "problem": ""}
    peers = [{**peer, "name": "db"} for peer in PEERS]
    status = {**STATUS, "peers": peers, "node_name": "db", "tls": tls}
    status |= {"users_checksum": 1, "record_version": 1}

    def ask(admin, path):
        is_first = admin.startswith("a.test")
        if path == "/v1/status":
            return {**status, "node_id": 1 if is_first else 2}
        return {"encryption": not is_first, "erased_ms": 0, "erase_problem": "full" * is_first}

    monkeypatch.setattr(every_node, "ask_cluster", lambda *_, **__: status)
    monkeypatch.setattr(security_status, "is_here", lambda _: True)
    for module in (key, security_status):
        monkeypatch.setattr(module, "ask", ask)
    return status


def test_key_status_shows_the_failure_of_a_node_that_shares_its_name(namesakes, capsys):
    assert key.main(["status", "--admin", "a.test:7400"]) == 6
    assert "db (node 1) not" in capsys.readouterr().out


def test_status_shows_the_security_of_each_node_that_shares_its_name(namesakes):
    assert security_status.security_lines("a.test:7400", namesakes) == [
        "data at rest: db (node 2) encrypted (fscrypt), db (node 1) not"
    ]
