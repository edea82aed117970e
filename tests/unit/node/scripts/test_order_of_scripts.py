"""SCRIPT FLUSH and EVALSHA keep their place in a pipeline, although all shards of a node share one cache."""

import pytest

from quoit.base import limits
from quoit.data.scripts.cache import digest
from quoit.node.services.participant import Vote
from tests.known_limits import beyond
from tests.unit.node.harness import Client, Cluster
from tests.unit.node.held_letters import HeldLetters, another_leaders_shard, key_in

SOURCE = "return 7"
NAME = digest(SOURCE.encode())


@pytest.mark.parametrize("in_multi", [False, True])
@pytest.mark.parametrize("is_parked", [False, True])
@pytest.mark.parametrize("at_leader", [False, True])
def test_a_flush_does_not_overtake_a_script_that_waits_for_a_lock(at_leader, is_parked, in_multi):
    cluster = Cluster(shards=6)
    key, other = key_in(cluster, 0), key_in(cluster, another_leaders_shard(cluster))
    client = Client(cluster, cluster.leader() if at_leader else cluster.follower())
    name = client.ask("SCRIPT", "LOAD", SOURCE).split()[1]
    letters = HeldLetters(cluster, Vote)
    Client(cluster, cluster.leader()).ask("MSET", key, "v", other, "v")
    if is_parked:
        client.send_watch(key_in(cluster, 0, "free"))
    script = client.send("EVALSHA", name, "1", key)
    flush = client.send_exec("SCRIPT FLUSH") if in_multi else client.send("SCRIPT", "FLUSH")
    later = client.send("EVALSHA", name, "1", key)
    cluster.run()
    assert script not in client.replies
    letters.release()
    cluster.pass_ms(100)
    assert client.replies[script] == b":7\r\n"
    assert client.replies[flush].endswith(b"+OK\r\n")
    assert client.replies[later].startswith(b"-NOSCRIPT")
    assert cluster.idle()


@pytest.mark.parametrize("at_leader", [False, True])
def test_a_flush_does_not_limit_the_size_of_its_transactions_keys(monkeypatch, at_leader):
    monkeypatch.setattr(limits, "LENT_BYTES_MAX", 1000)
    cluster = Cluster(shards=2)
    key = key_in(cluster, 0)
    client = Client(cluster, cluster.leader() if at_leader else cluster.follower())
    client.ask("RPUSH", key, "x" * 2000)
    assert client.transact("SCRIPT FLUSH", f"LLEN {key}") == b"*2\r\n+OK\r\n:1\r\n"


def test_a_later_script_does_not_overtake_a_flush_that_waits_for_a_lock():
    cluster = Cluster(shards=6)
    key, other = key_in(cluster, 0), key_in(cluster, another_leaders_shard(cluster))
    client = Client(cluster, cluster.leader())
    name = client.ask("SCRIPT", "LOAD", SOURCE).split()[1]
    beside = next(shard for shard in client.node.commands.serving if shard)
    letters = HeldLetters(cluster, Vote)
    Client(cluster, cluster.leader()).ask("MSET", key, "v", other, "v")
    flush = client.send_exec("SCRIPT FLUSH", f"DEL {key}")
    later = client.send("EVALSHA", name, "1", key_in(cluster, beside))
    cluster.run()
    assert flush not in client.replies
    letters.release()
    cluster.pass_ms(100)
    assert client.replies[later].startswith(b"-NOSCRIPT")


@pytest.mark.parametrize("at_leader", [False, True])
def test_a_transaction_without_keys_stays_behind_a_command_that_waits_for_a_lock(at_leader):
    cluster = Cluster(shards=6)
    key, other = key_in(cluster, 0), key_in(cluster, another_leaders_shard(cluster))
    client = Client(cluster, cluster.leader() if at_leader else cluster.follower())
    letters = HeldLetters(cluster, Vote)
    Client(cluster, cluster.leader()).ask("MSET", key, "v", other, "v")
    script = client.send("EVAL", SOURCE, "1", key)
    exists = client.send_exec(f"SCRIPT EXISTS {digest(SOURCE.encode()).decode()}")
    cluster.run()
    assert script not in client.replies
    letters.release()
    cluster.pass_ms(100)
    assert client.replies[exists] == b"*1\r\n*1\r\n:1\r\n"
    assert cluster.idle()


def send_script(client, command, script, key, in_multi):
    if in_multi:
        return client.send_exec(f"{command} {script} 1 {key}")
    return client.send(command, script, "1", key)


@pytest.mark.parametrize("in_multi", ["", "EVAL", "EVALSHA"])
@pytest.mark.parametrize("suffix", ["", "_RO"])
@pytest.mark.parametrize("is_parked", [False, True])
@pytest.mark.parametrize("shard", [0, 1])
def test_a_node_knows_the_script_of_an_earlier_eval_in_the_pipeline(
    shard, is_parked, suffix, in_multi
):
    cluster = Cluster(size=1, shards=2)
    client = Client(cluster, 1)
    key, source = key_in(cluster, shard), "return(7)"
    name = digest(source.encode()).decode().upper()
    if is_parked:
        client.send_watch(key_in(cluster, 0, "free"))
    client.send("SET", key, "v")
    client.send("SET", key_in(cluster, 0), "v")
    send_script(client, "EVAL" + suffix, source, key_in(cluster, 0), in_multi == "EVAL")
    call = send_script(client, "EVALSHA" + suffix, name, key, in_multi == "EVALSHA")
    assert client.ask("SET", key, "w", "GET") == b"$1\r\nv\r\n"
    assert client.replies[call].endswith(b":7\r\n")
    assert cluster.idle()


@pytest.mark.parametrize("at_leader", [False, True])
def test_an_evalsha_does_not_overtake_an_eval_that_waits_for_a_lock(at_leader):
    cluster = Cluster(shards=6)
    key, other = key_in(cluster, 0), key_in(cluster, another_leaders_shard(cluster))
    writer = Client(cluster, cluster.leader())
    beside = key_in(cluster, next(shard for shard in writer.node.commands.serving if shard))
    client = Client(cluster, cluster.leader() if at_leader else cluster.follower())
    letters = HeldLetters(cluster, Vote)
    writer.ask("MSET", key, "v", other, "v")
    client.send("EVAL", SOURCE, "1", key)
    call = client.send("EVALSHA", NAME, "1", beside)
    cluster.run()
    letters.release()
    cluster.pass_ms(100)
    assert client.replies[call] == b":7\r\n"
    assert cluster.idle()


def test_an_evalsha_waits_only_for_its_own_script_in_another_shard():
    cluster = Cluster(size=1, shards=2)
    client = Client(cluster, 1)
    other = client.ask("SCRIPT", "LOAD", "return 8").split()[1]
    client.send("EVAL", SOURCE, "1", key_in(cluster, 0))
    client.send("EVALSHA", NAME, "1", key_in(cluster, 0))
    client.send("EVALSHA", other, "1", key_in(cluster, 1))
    assert not client.session.waiting


def test_a_pipeline_remembers_a_limited_number_of_scripts(monkeypatch):
    monkeypatch.setattr("quoit.node.session._SCRIPTS_MAX", 3)
    cluster = Cluster(size=1, shards=2)
    client = Client(cluster, 1)
    calls = [client.send("EVAL", f"return {number}", "1", "key") for number in range(10)]
    assert len(client.session.scripts) == 3
    cluster.pass_ms(100)
    assert [client.replies[call] for call in calls] == [b":%d\r\n" % number for number in range(10)]


@pytest.mark.parametrize("shard", [0, 1])
def test_script_exists_in_a_multi_finds_the_script_of_an_earlier_eval(shard):
    cluster = Cluster(size=1, shards=2)
    client = Client(cluster, 1)
    client.send("SET", key_in(cluster, 0), "v")
    client.send("EVAL", SOURCE, "1", key_in(cluster, shard))
    assert client.transact(f"SCRIPT EXISTS unknown {NAME.decode()}") == b"*1\r\n*2\r\n:0\r\n:1\r\n"


@pytest.mark.parametrize("at_leader", [True, False])
def test_an_evalsha_does_not_wait_for_a_script_that_its_leader_has(at_leader):
    cluster = Cluster(shards=6)
    serving = cluster.nodes[cluster.leader()].commands.serving
    beside = key_in(cluster, next(shard for shard in serving if shard))
    client = Client(cluster, cluster.leader() if at_leader else cluster.follower())
    client.ask("SCRIPT", "LOAD", SOURCE)
    client.send("EVAL", SOURCE, "1", key_in(cluster, 0))
    client.send("EVALSHA", NAME, "1", beside)
    assert not client.session.waiting


def test_a_pipeline_waits_only_once_for_a_new_script():
    cluster = Cluster(size=1, shards=2)
    client = Client(cluster, 1)
    for _ in range(20):
        client.send("EVAL", SOURCE, "1", key_in(cluster, 0))
        client.send("EVALSHA", NAME, "1", key_in(cluster, 1))
    first = client.session.burst
    cluster.run()
    assert list(client.replies.values()) == [b":7\r\n"] * 40
    assert client.session.burst == first + 1


@pytest.mark.parametrize("shard", [1, beyond("the batches of shards run in any order", 0)])
def test_an_evalsha_does_not_find_the_script_of_a_later_eval(shard):
    cluster = Cluster(size=1, shards=2)
    client = Client(cluster, 1)
    client.send("SET", key_in(cluster, 0), "v")
    call = client.send("EVALSHA", NAME, "1", key_in(cluster, 1))
    client.ask("EVAL", SOURCE, "1", key_in(cluster, shard))
    assert client.replies[call].startswith(b"-NOSCRIPT")


def test_an_evalsha_waits_for_a_second_eval_if_the_first_does_not_run():
    cluster = Cluster(size=1, shards=2)
    client = Client(cluster, 1)
    key, source = key_in(cluster, 0), "return(7)"
    client.watch(key.encode())
    Client(cluster, 1).ask("SET", key, "changed")
    aborted = client.send_exec(f"EVAL {source} 1 {key}")
    client.send("EVAL", source, "1", key_in(cluster, 1))
    assert client.ask("EVALSHA", digest(source.encode()), "1", key) == b":7\r\n"
    assert client.replies[aborted] == b"*-1\r\n"


def remote_shards():
    """A cluster, a client, and keys of two shards that one other node leads."""
    cluster = Cluster(shards=6)
    beside = next(shard for shard in cluster.nodes[cluster.leader()].commands.serving if shard)
    return cluster, Client(cluster, cluster.follower()), key_in(cluster, 0), key_in(cluster, beside)


def record_forwards(cluster):
    """A list that gets the names of all commands that nodes forward from now on."""
    names = []

    def record(source, target, frame):
        names.extend(args[0] for *_, args in frame.forwards)
        return frame

    cluster.edit = record
    return names


@pytest.mark.parametrize("in_multi", ["", "EVAL", "EVALSHA"])
@pytest.mark.parametrize("suffix", ["", "_RO"])
def test_a_forwarded_pipeline_switches_between_eval_and_evalsha_in_one_burst(suffix, in_multi):
    cluster, client, key, beside = remote_shards()
    source = "return(7)"
    name = digest(source.encode()).decode().upper()
    client.send("SET", key, "v")
    burst = client.session.burst
    calls = []
    for _ in range(10):
        send_script(client, "EVAL" + suffix, source, key, in_multi == "EVAL")
        calls.append(send_script(client, "EVALSHA" + suffix, name, beside, in_multi == "EVALSHA"))
    cluster.run()
    assert all(client.replies[call].endswith(b":7\r\n") for call in calls)
    assert client.session.burst == burst
    assert cluster.idle()


def test_only_the_first_evalsha_in_a_shard_takes_the_source_along():
    cluster, client, key, beside = remote_shards()
    names = record_forwards(cluster)
    client.send("EVAL", SOURCE, "1", key)
    for one in (key, beside, beside, beside):
        client.send("EVALSHA", NAME, "1", one)
    cluster.run()
    assert client.ask("EVALSHA", NAME, "1", beside) == b":7\r\n"
    assert list(client.replies.values()) == [b":7\r\n"] * 6
    assert names == [b"EVAL", b"EVALSHA", b"EVAL", b"EVALSHA", b"EVALSHA", b"EVALSHA"]


def test_an_evalsha_ro_that_takes_its_source_along_cannot_write():
    _, client, key, beside = remote_shards()
    source = b"return redis.call('INCR', KEYS[1])"
    client.send("EVAL", source, "1", key)
    assert b"not allowed from read-only" in client.ask("EVALSHA_RO", digest(source), "1", beside)


def test_a_forwarded_evalsha_does_not_undo_a_flush_of_its_pipeline():
    _, client, key, beside = remote_shards()
    client.send("EVAL", SOURCE, "1", key)
    client.send("SCRIPT", "FLUSH")
    assert client.ask("EVALSHA", NAME, "1", beside).startswith(b"-NOSCRIPT")


def test_a_forwarded_script_exists_waits_for_an_earlier_eval():
    cluster, client, key, beside = remote_shards()
    client.send("SET", beside, "v")
    client.send("EVAL", SOURCE, "1", key)
    call = client.send_exec(f"SET {beside} w", f"SCRIPT EXISTS {NAME.decode()}")
    assert client.session.waiting
    cluster.run()
    assert client.replies[call] == b"*2\r\n+OK\r\n*1\r\n:1\r\n"


def test_a_pipeline_waits_if_its_copies_of_sources_take_much_room():
    cluster = Cluster(shards=6, pending_bytes_max=80_000)
    client = Client(cluster, cluster.follower())
    source = SOURCE.encode().ljust(11_000)
    client.send("EVAL", source, "1", key_in(cluster, 0))
    for shard in range(1, 6):
        if cluster.leader(shard) == cluster.leader():
            client.send("EVALSHA", digest(source), "1", key_in(cluster, shard))
    assert not client.session.may_run
    cluster.run()
    assert set(client.replies.values()) == {b":7\r\n"}
