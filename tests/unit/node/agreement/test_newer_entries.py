"""A node that cannot read a log entry of a newer release stops instead of skipping it."""

import msgspec
import pytest

from quoit.base.errors import BadRequest
from quoit.data.effects import Effects, encode_effects
from quoit.quorum.agreement import EFFECTS, EMPTY
from quoit.shard.state import decode_state, state_key
from tests.unit.node.harness import Client, Cluster


def propose(cluster, data, kind):
    """Let the leader put this entry into the log."""
    leader = cluster.nodes[cluster.leader()].replicas[0]
    leader.core.propose(data, cluster.clock.us, kind)
    cluster.run()


def effects(*more):
    """The data of an entry from a release whose effects have these fields as well."""
    known = Effects(1, 10, {0: 1}, [], {b"m\0\0\0k": b"\0" * 8 + b"\1v"}, False)
    return msgspec.msgpack.encode([*msgspec.msgpack.decode(encode_effects(known)), *more])


def test_an_entry_of_an_unknown_kind_stops_the_node():
    cluster = Cluster(1)
    with pytest.raises(BadRequest, match=r"newer release .* upgrade this node"):
        propose(cluster, b"what a later release means", 99)
    # The upgraded node must find the entry again.
    record = cluster.nodes[1].disk.engine.get(state_key(0))
    assert decode_state(record).applied_index < cluster.nodes[1].replicas[0].core.last_index


def test_effects_with_an_unknown_field_stop_the_node():
    cluster = Cluster(1)
    with pytest.raises(BadRequest, match=r"newer release .* upgrade this node"):
        propose(cluster, effects({b"client": 7}), EFFECTS)


def test_an_unknown_field_without_content_does_no_harm():
    cluster = Cluster()
    propose(cluster, effects({}, 0, None), EFFECTS)
    propose(cluster, b"", EMPTY)
    assert Client(cluster, cluster.leader()).ask("DBSIZE") == b":1\r\n"
