"""What docs/how-to/users.md says about `quoit user add --read-only`."""

import json

import pytest

from quoit.cli import server, user


@pytest.mark.slow
def test_a_reader_may_publish_until_the_documented_rules_forbid_it(cluster, monkeypatch, capsys):
    monkeypatch.setattr(server, "connect_carefully", lambda url: cluster.client(1))
    url = ("--url", "file:unused")
    assert user.main(["add", *url, "reader", "--read-only", "--json"]) == 0
    reader, listener = cluster.line(2), cluster.line(2)
    assert (
        reader("AUTH", "reader", json.loads(capsys.readouterr().out)["data"]["password"]) == b"OK"
    )
    assert reader("SET a 1").startswith("NOPERM")
    listener("SUBSCRIBE news")
    listener("SSUBSCRIBE news")
    ways = (
        "PUBLISH news stop",
        "SPUBLISH news stop",
        "EVAL return(redis.call('publish','news','stop')) 0",
    )
    for way in ways:
        assert reader(way) == 1
        assert listener.take()[1:] == [b"news", b"stop"]

    assert user.main(["set", *url, "reader", "--", "-publish", "-spublish"]) == 0
    for way in ways:
        assert "no permissions" in reader(way)
    assert listener.take(0.5) is ...
    assert reader("GET a") is None
