"""Commands that go to every shard carry a copy of their arguments for each."""

import pytest

from quoit.base import limits
from quoit.data.table import COMMANDS
from quoit.node.dispatcher import BUSY
from quoit.wire import resp
from tests.unit.node.harness import Client, Cluster

LONGEST = b"-" * limits.SCRIPT_BYTES_MAX


def beside_a_write(*words):
    """The replies to the command and to another client's SET, on a node with room for four such scripts."""
    cluster = Cluster(shards=9, pending_bytes_max=4 * len(LONGEST))
    client, other = Client(cluster, 1), Client(cluster, 1)
    client.send(*words)
    other.send("SET", "a", "v")
    cluster.pass_ms(100)
    assert cluster.idle()
    return client.replies[1], other.replies[1]


@pytest.mark.parametrize(
    ("command", "head"),
    [
        ("KEYS", b""),
        ("KEYS", b"*"),
        ("script load", b"-"),
        ("FUNCTION LOAD", b"#!lua name=a\n"),
        ("FUNCTION LOAD REPLACE", b"#!lua name=a\n"),
    ],
)
def test_what_is_too_long_is_not_copied_for_each_shard(command, head):
    reply, other = beside_a_write(*command.split(), head + LONGEST)
    assert b"is too long" in reply
    assert other == resp.OK


def test_a_long_file_that_is_no_library_is_not_copied_for_each_shard():
    reply, other = beside_a_write("FUNCTION", "LOAD", b"-" + LONGEST)
    assert (reply, other) == (b"-ERR Missing library metadata\r\n", resp.OK)


@pytest.mark.parametrize("head", [b"#!lua ", b"#!lua\r", b"#!lua flags=", b"#!"])
def test_a_long_script_in_the_line_of_its_shebang_is_not_copied_for_each_shard(head):
    reply, other = beside_a_write("SCRIPT", "LOAD", head + LONGEST)
    assert b"shebang" in reply[:100]
    assert other == resp.OK


@pytest.mark.slow
def test_a_valid_shebang_is_copied_however_long_it_is():
    """limits.md states this."""
    reply, other = beside_a_write("SCRIPT", "LOAD", b"#!lua" + b" " * len(LONGEST) + b"\nreturn 1")
    assert reply.startswith(b"$40")
    assert other == BUSY


def test_the_branches_of_a_library_that_is_too_long_are_not_counted():
    source = b"#!lua name=a\n" + b"or " * len(LONGEST)
    args = [b"FUNCTION", b"LOAD", source]
    client = Client(Cluster(1), 1)
    client.node.commands.submit_transaction(client.session, 1, [(0, COMMANDS[args[0]], args)])
    client.cluster.run()
    assert b"is too long" in client.replies[1]


def test_the_longest_library_is_accepted():
    body = (b"\nredis.register_function('f', function() end)" + LONGEST)[: len(LONGEST)]
    client = Client(Cluster(1), 1)
    assert client.ask("FUNCTION", "LOAD", b"#!lua name=a" + body) == resp.bulk(b"a")


def test_the_longest_pattern_is_accepted():
    assert beside_a_write("KEYS", b"a" * limits.PATTERN_BYTES_MAX) == (b"*0\r\n", resp.OK)


@pytest.mark.slow
def test_the_copies_of_a_valid_script_can_make_a_node_busy():
    """limits.md states this. The first line does not count for the script's length."""
    reply, other = beside_a_write("SCRIPT", "LOAD", b"#!lua\n" + LONGEST[1:])
    assert reply.startswith(b"$40")
    assert other == BUSY
