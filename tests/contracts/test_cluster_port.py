"""Commands that look through all shards, at the port on which a node shows only those that it leads."""

import pytest

from quoit.cli.main import dispatch
from tests.contracts.shop import STOCK

WARNING = "port for clients of Redis Cluster"


@pytest.mark.parametrize("protocol", [2, 3])
@pytest.mark.parametrize(
    ("words", "code"), [("contract test shop.lua", 6), ("contract ls", 0), ("kv scan", 0)]
)
def test_a_command_warns_that_it_may_see_only_some_shards(
    cluster, words, code, protocol, tmp_path, monkeypatch, capsys
):
    cluster.add("ada", "~* +scan +dump +pttl +contracts")
    options = {"username": "ada", "password": "any", "protocol": protocol}
    monkeypatch.setattr("quoit.cli.server.connect_url", lambda url: cluster.client(1, **options))
    monkeypatch.chdir(tmp_path)
    (tmp_path / "shop.lua").write_text(STOCK)
    assert dispatch(words.split()) == 0
    assert WARNING not in capsys.readouterr().err

    connect = cluster.connect

    def connect_to_cluster_port(node, pipe):
        connection = connect(node, pipe)
        connection.session.led_only = True
        return connection

    monkeypatch.setattr(cluster, "connect", connect_to_cluster_port)
    assert dispatch(words.split()) == code
    assert WARNING in capsys.readouterr().err
