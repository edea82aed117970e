"""A slow script that runs again can take longer than a node waits for it (docs/how-to/errors.md)."""

import msgspec
import pytest

from quoit.base import limits
from quoit.data.table import COMMANDS
from tests.known_limits import beyond
from tests.unit.node.excerpts.test_excerpts import JOBS
from tests.unit.node.harness import Client, Cluster
from tests.unit.node.held_letters import key_in

SCRIPT = "redis.call('STRLEN', KEYS[1]) return redis.call('INCR', KEYS[2] or ARGV[1])"


@pytest.mark.parametrize(("named", "is_late"), [("2", False), ("1", True)])
def test_a_slow_script_is_committed_late_unless_it_names_its_keys(monkeypatch, named, is_late):
    cluster = Cluster(size=1, shards=2)
    client, spec = Client(cluster, 1), COMMANDS[b"STRLEN"]

    def slowly(view, args, context):
        cluster.clock.us += 3_800_000
        return spec.handler(view, args, context)

    monkeypatch.setitem(COMMANDS, b"STRLEN", msgspec.structs.replace(spec, handler=slowly))
    began_us = cluster.clock.us
    client.ask("EVAL", SCRIPT, named, key_in(cluster, 0), key_in(cluster, 1))
    cluster.pass_ms(50)
    assert client.replies[client.ticket] == b":1\r\n"
    # A node that had forwarded it would have answered UNKNOWN after COMMAND_US.
    assert (cluster.clock.us - began_us > limits.COMMAND_US + 1_000_000) == is_late


@pytest.mark.parametrize("index", [0, beyond("a transaction runs again for a missing page", 10)])
def test_a_slow_transaction_is_committed_while_a_node_would_wait_for_it(monkeypatch, index):
    monkeypatch.setattr(limits, "WHOLE_BYTES_MAX", 1000)
    cluster = Cluster(size=1, shards=2)
    client, spec = Client(cluster, 1), COMMANDS[b"INCR"]
    client.ask("RPUSH", key_in(cluster, 1), *JOBS)

    def slowly(view, args, context):
        cluster.clock.us += 3_800_000
        return spec.handler(view, args, context)

    monkeypatch.setitem(COMMANDS, b"INCR", msgspec.structs.replace(spec, handler=slowly))
    began_us = cluster.clock.us
    client.transact(f"INCR {key_in(cluster, 0)}", f"LINDEX {key_in(cluster, 1)} {index}")
    cluster.pass_ms(50)
    assert client.replies[client.ticket].startswith(b"*2\r\n:1\r\n")
    assert cluster.clock.us - began_us <= limits.COMMAND_US + 1_000_000
