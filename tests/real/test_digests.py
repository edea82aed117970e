"""A value changes under a real node, with a valid checksum, as after a fault of its memory."""

from contextlib import closing

import pytest

from quoit.storage.engine import RocksEngine
from tests.real.load import Load, check_all
from tests.real.nodes import Cluster, client_at, log_of, port_of, sure, until
from tests.real.test_damage import _is_whole, _lead

pytestmark = [pytest.mark.real, pytest.mark.slow, pytest.mark.long]


class Comparing(Cluster):
    def command(self, node):
        return [*super().command(node), "--digest-interval-s", "2"]


@pytest.mark.parametrize("consensus", ["raft", "paxos"])
def test_a_node_whose_data_differ_replaces_them_after_its_next_start(tmp_path, consensus):
    with Comparing(tmp_path).started(consensus=consensus) as cluster:
        node = cluster.leading()
        client = client_at(port_of(node))
        sure(lambda: client.set("guarded", "value"))
        cluster.stop(node)
        with closing(RocksEngine(f"{node['data']}/data")) as engine:
            ((key, value),) = (pair for pair in engine.scan(b"a", b"z") if b"guarded" in pair[0])
            engine.write([([], {key: value[:-1] + b"?"})])
            engine.flush()
        with Load([port_of(one) for one in cluster.nodes], clients=4) as load:
            cluster.launch(node)
            until(lambda: not cluster.running(node), "the node to stop")
            assert "replaces these data" in log_of(node)
            cluster.launch(node)
            until(lambda: _is_whole(cluster, node), "the node")
            load.progress(150)
        _lead(node)
        assert sure(lambda: client.get("guarded")) == b"value"
        check_all(load, [port_of(node)])
