"""People copy names and addresses from the tables of `quoit status`."""

import msgspec
import pytest

from quoit.cli import node, status
from tests.unit.cluster.large import large_member


def shown(capsys, **changes):
    found = msgspec.to_builtins(large_member(3, 2).status())
    for peer in found["peers"]:
        peer.update(resp_port=7379, admin_port=7400, **changes)
    status._show(found, "", [])
    return capsys.readouterr().out


@pytest.mark.parametrize("is_terminal", [False, True])
def test_long_names_and_addresses_are_not_cut(capsys, monkeypatch, is_terminal):
    monkeypatch.setenv("COLUMNS", "80")
    monkeypatch.setattr("rich.console.Console.is_terminal", is_terminal)
    host = "quoit-0.quoit.default.svc.cluster.local"
    text = shown(capsys, host=host, name="shop-production-eu-central-1")
    assert f"{host}:7379  {host}:7400" in text and "…" not in text


def test_an_ipv6_address_has_brackets(capsys):
    assert "[fd00::1]:7379  [fd00::1]:7400" in shown(capsys, host="fd00::1")


def test_quoit_node_also_puts_an_ipv6_address_in_brackets(capsys, monkeypatch):
    record = {
        "name": "n1", "id": 1, "state": "live", "zone": "", "weight": 1, "since_ms": 0, "version": "",
        "host": "fd00::1", "resp_port": 7379, "admin_port": 7400, "peer_port": 7401,
    }  # fmt: skip
    one = {"record": record, "connected": True, "seen": "live", "replicas": 1, "leads": 1}
    answers = iter([[one], one])
    monkeypatch.setattr(node, "ask_cluster", lambda *_, **__: next(answers))
    node.list_nodes()
    node.info("n1")
    text = capsys.readouterr().out
    assert text.count("[fd00::1]:") == text.count("fd00") == 4


def test_long_names_do_not_break_a_row_of_shards_in_two(capsys, monkeypatch):
    """The slots 8192-16383 would read as 8192-1638."""
    monkeypatch.setenv("COLUMNS", "70")
    name = "ip-10-0-12-131.ec2.internal"
    rows = [line.split()[:4] for line in shown(capsys, name=name).splitlines()]
    assert any(row[:2] == ["1", "8192-16383"] and name in row for row in rows)


@pytest.mark.parametrize(("leader", "keys"), [(0, "-"), (1, "0")])
def test_a_shard_without_a_leader_is_not_shown_as_empty(capsys, leader, keys):
    shard = {"id": 0, "slot_low": 0, "slot_high": 9, "role": "follower", "leader": leader}
    shard |= {"replicas": [1], "learners": [], "term": 1, "applied_index": 0, "keys": {}}
    status._show({"peers": [], "shards": [shard], "consensus": "raft"}, "", [])
    assert capsys.readouterr().out.split()[-1] == keys


def test_a_long_summary_has_a_line_for_each_sentence(capsys) -> None:
    short, long = ["No leader.", "Start n2."], ["Bring back n2 (10.0.0.2) with its data."] * 8
    for sentences, lines in ((short, [" ".join(short)]), (long, long)):
        status._show({"peers": [], "shards": [], "consensus": "raft"}, " ".join(sentences), [])
        assert capsys.readouterr().out.splitlines()[: len(lines)] == lines
