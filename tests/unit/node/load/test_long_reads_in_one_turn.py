"""A node sends no heartbeats during a turn, so its long commands must not add up there."""

import pytest

from tests.unit.node.harness import Client, Cluster
from tests.unit.node.load.test_long_commands import slow

READ = "redis.log(redis.LOG_NOTICE, 'run') redis.call('GET', 'expired') "
ENDLESS = READ + "while true do end"


@pytest.fixture
def cluster():
    """Its key `expired` is not deleted yet, and each script uses up the time of a turn."""
    cluster = Cluster()
    client = Client(cluster, cluster.leader())
    library = (
        "#!lua name=library\nredis.register_function"
        f"{{function_name='endless', flags={{'no-writes'}}, callback=function() {ENDLESS} end}}"
    )
    assert client.ask("FUNCTION", "LOAD", library) == b"$7\r\nlibrary\r\n"
    client.ask("SET", "expired", "value", "PX", "1")
    cluster.clock.us += 2_000
    slow(cluster, 100_000)
    return cluster


@pytest.fixture
def runs(cluster):
    """A list that gets an element whenever the leader runs a script."""
    found = []
    context = cluster.nodes[cluster.leader()].replicas[0].runner.context
    context.trace = lambda event, **_: found.append(event)
    return found


@pytest.mark.parametrize("place", ["leader", "follower"])
@pytest.mark.parametrize("words", [("EVAL_RO", ENDLESS), ("FCALL_RO", "endless")])
def test_a_script_that_was_stopped_does_not_run_again_for_an_expired_key(
    cluster, runs, place, words
):
    client = Client(cluster, getattr(cluster, place)())
    assert client.ask(*words, "0").startswith(b"-ERR the script ran for too long")
    assert len(runs) == 1


def test_any_other_error_of_a_long_script_waits_for_the_deletion_of_its_expired_key(cluster):
    client = Client(cluster, cluster.leader())
    assert client.ask("EVAL_RO", READ + "return {err = 'GONE'}", "0") == b"-GONE\r\n"
    assert not client.node.replicas[0].state.counts.get(0)


def most_in_one_turn(cluster, send):
    """Call `send`, and return the most long commands that the leader then runs between two heartbeats."""
    leader = cluster.leader()
    log = cluster.nodes[leader].commands.slow_log
    log.kept.clear()
    counts = []
    turn = cluster.turn

    def counting_turn(number):
        turn(number)
        if number == leader:
            counts.append(len(log.kept))
            log.kept.clear()

    cluster.turn = counting_turn
    send()
    cluster.run()
    cluster.pass_ms(200)
    assert cluster.idle()
    return max(counts)


@pytest.mark.parametrize("place", ["leader", "follower"])
def test_long_reads_of_an_expired_key_take_turns_and_keep_their_order(cluster, place):
    clients = [Client(cluster, getattr(cluster, place)()) for _ in range(10)]

    def send():
        for number, client in enumerate(clients):
            client.send("SUNION", "expired", f"own{number}")
            if number % 2:
                client.send("SET", f"own{number}", "later")

    assert most_in_one_turn(cluster, send) <= 3
    assert [client.replies[1] for client in clients] == [b"*0\r\n"] * 10


@pytest.mark.parametrize("place", ["leader", "follower"])
def test_a_long_read_of_an_expired_key_runs_only_twice(cluster, runs, place):
    client = Client(cluster, getattr(cluster, place)())
    client.send("EVAL_RO", READ + "return redis.call('EXISTS', 'expired')", "0")
    client.ask("SET", "expired", "later")
    cluster.pass_ms(50)
    assert client.replies == {1: b":0\r\n", 2: b"+OK\r\n"}
    assert len(runs) == 2


def test_two_long_reads_and_a_write_can_share_a_turn(cluster):
    """The manual states this limit. Each kind of work has time of its own, so that none starves."""
    Client(cluster, cluster.leader()).ask("DEL", "expired")

    def send():
        for command in ["EVAL_RO", "EVAL"] * 5:
            Client(cluster, cluster.leader()).send(command, READ, "0")

    assert most_in_one_turn(cluster, send) == 3


@pytest.mark.slow
@pytest.mark.parametrize("place", ["leader", "follower"])
@pytest.mark.parametrize("words", [("KEYS", "x*"), ("EVAL_RO", "redis.call('KEYS', 'x*')", "0")])
def test_long_reads_that_keep_meeting_expired_keys_do_not_starve_writes(cluster, place, words):
    steps = 80
    writer = Client(cluster, cluster.leader())
    for step in range(steps):
        writer.send("SET", f"cached{step}", "value", "PX", str(1 + step))
    cluster.run()
    readers = [Client(cluster, getattr(cluster, place)()) for _ in range(12)]
    for step in range(steps):
        for reader in readers:
            if len(reader.replies) == reader.ticket:
                reader.send(*words)
        if step == steps // 2:
            writer.send("SET", "other", "value")
        cluster.clock.us += 1_000
        cluster.step()
    assert writer.replies.get(writer.ticket) == b"+OK\r\n"
    assert all(len(reader.replies) > 1 for reader in readers)


@pytest.mark.parametrize("line", ["WATCH key", "SCAN 0", "GET expired"])
def test_the_long_scripts_of_others_do_not_starve_a_command_that_holds_its_pipeline(cluster, line):
    client, *readers = [Client(cluster, cluster.leader()) for _ in range(5)]
    name, argument = line.split()
    for step in range(30):
        for reader in readers:
            if len(reader.replies) == reader.ticket:
                reader.send("EVAL_RO", "return 1", "0")
        if step == 5 and name == "WATCH":
            client.send_watch(argument)
        elif step == 5:
            client.send(name, argument)
        cluster.step()
    assert client.replies and not client.replies[1].startswith(b"-")


def long_writers(cluster):
    """Twenty clients whose long writes wait in the leader's queue."""
    writers = [Client(cluster, cluster.leader()) for _ in range(20)]
    for writer in writers:
        writer.send("EVAL", "return redis.call('INCR', KEYS[1])", "1", "count")
    return writers


def served_before(client, writers):
    """How many of the writers have their replies when the client has all of its own."""
    for _ in range(100):
        client.cluster.step()
        if len(client.replies) == client.ticket:
            return sum(bool(writer.replies) for writer in writers)
    raise AssertionError("the client gets no reply")


def test_a_watch_does_not_wait_for_long_writes_because_of_another_clients_expired_key(cluster):
    writers = long_writers(cluster)
    other, client = Client(cluster, cluster.leader()), Client(cluster, cluster.leader())
    other.send_watch("expired")
    client.send_watch("key")
    assert served_before(client, writers) < 5


def test_a_read_of_an_expired_key_waits_for_the_writes_that_came_before_it(cluster):
    """The manual states this limit."""
    writers = long_writers(cluster)
    client = Client(cluster, cluster.follower())
    client.send("GET", "expired")
    assert served_before(client, writers) == len(writers)
    assert client.replies == {1: b"$-1\r\n"}


def test_a_read_sees_no_older_data_than_an_earlier_one_that_has_joined_the_queue(cluster):
    long_writers(cluster)
    client = Client(cluster, cluster.leader())
    client.send("EVAL_RO", "return 1", "0")  # The following reads wait for the end of the turn.
    client.send("GET", "expired")
    client.send("GET", "count")
    cluster.pass_ms(500)
    assert client.replies[3] == b"$2\r\n20\r\n"
