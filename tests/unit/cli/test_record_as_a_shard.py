"""`quoit status` lists `record` among the shards, so people give that word to `quoit shard`."""

import json

import pytest

from quoit.base.slots import META_SHARD
from quoit.cli import shard
from quoit.cli.shared import NOT_FOUND, USAGE
from tests.unit.cli import test_shard
from tests.unit.cli.test_shard import quoit

served = test_shard.served


@pytest.mark.slow
def test_shard_info_shows_the_members_of_the_record(served, capsys):
    assert quoit("info", "record", admin=served.admins[5]) == 0
    title, _, *rows = capsys.readouterr().out.splitlines()
    assert title == f"the cluster's record: led by n{served.leader(META_SHARD)}"
    assert sorted(row.split()[2] for row in rows) == ["follower", "follower", "leader"]
    assert quoit("info", "record", "--json", admin=served.admins[5]) == 0
    members = json.loads(capsys.readouterr().out)["data"]["members"]
    assert {one["node"] for one in members if one["applied_index"]} == {1, 2, 3}


@pytest.mark.parametrize("record", [{}, {"record": None}])
def test_shard_info_says_if_the_node_reports_no_record(record, monkeypatch, capsys):
    monkeypatch.setattr(shard, "_status", lambda *_: {"shards": [], **record})
    assert shard.main(["info", "record"]) == NOT_FOUND
    assert "does not report the cluster's record" in capsys.readouterr().err


@pytest.mark.parametrize(
    ("words", "said"),
    [
        ("leader record --to n1", "quoit shard info record"),
        ("move record n1 n4", "quoit shard info record"),
        ("add-replica record n4", "quoit shard info record"),
        ("remove-replica record n1", "quoit shard info record"),
        ("split record", "quoit shard info record"),
        ("merge record", "quoit shard info record"),
        ("info n1", "quoit shard ls"),
        ("split n1", "quoit shard ls"),
    ],
)
def test_a_word_in_place_of_a_shards_number_leads_to_a_command_that_works(
    words, said, monkeypatch, capsys
):
    monkeypatch.setattr(shard, "_status", lambda *_: pytest.fail("a node was asked"))
    assert shard.main(words.split()) == USAGE
    assert said in capsys.readouterr().err
