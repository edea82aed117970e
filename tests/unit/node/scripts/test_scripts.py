"""Scripts in a cluster: which nodes know them, and that they run once."""

from hashlib import sha1

import pytest

from quoit.node.forwarding import NOT_FORWARDED
from tests.unit.node.harness import Client, Cluster
from tests.unit.node.held_letters import another_leaders_shard, key_in
from tests.unit.node.receipts.test_late_originals import connection
from tests.unit.node.splits.test_merging import give, lead

INCREMENT = "return redis.call('incr', KEYS[1])"
NUMBERS = """#!lua name=numbers
    local last
    redis.register_function('next', function(keys)
      last = (last or redis.call('get', keys[1]) or 0) + 1
      redis.call('set', keys[1], last)
      return last
    end)"""


@pytest.fixture
def cluster():
    return Cluster(shards=4)


def load(client):
    reply = client.ask("SCRIPT", "LOAD", INCREMENT)
    assert reply.startswith(b"$40\r\n")
    return reply[5:45]


def test_a_script_that_was_loaded_on_one_node_runs_on_all(cluster):
    name = load(Client(cluster, 1))
    for number in cluster.nodes:
        client = Client(cluster, number)
        assert client.ask("SCRIPT", "EXISTS", name, "0" * 40) == b"*2\r\n:1\r\n:0\r\n"
        for key in range(10):
            assert client.ask("EVALSHA", name, "1", f"k{key}") == b":%d\r\n" % number
        client.session.db = 3
        assert client.ask("EVALSHA", name, "1", "k") == b":%d\r\n" % number


def test_after_a_restart_clients_have_to_load_it_again(cluster):
    name = load(Client(cluster, 1))
    for number in list(cluster.nodes):
        cluster.power_off(number)
    for number in range(1, cluster.size + 1):
        cluster.start(number)
    cluster.settle()
    client = Client(cluster, 2)
    assert client.ask("EVALSHA", name, "1", "k").startswith(b"-NOSCRIPT")
    assert load(client) == name
    assert Client(cluster, 3).ask("EVALSHA", name, "1", "k") == b":1\r\n"


def test_a_script_is_known_where_it_ran_and_forgotten_everywhere(cluster):
    one, other = Client(cluster, 1), Client(cluster, 2)
    assert one.ask("EVAL", INCREMENT, "1", "k") == b":1\r\n"
    name = load(one)
    assert other.ask("EVALSHA", name, "1", "k") == b":2\r\n"
    assert other.ask("SCRIPT", "FLUSH") == b"+OK\r\n"
    assert one.ask("EVALSHA", name, "1", "k").startswith(b"-NOSCRIPT")


def test_a_script_exists_if_all_leaders_know_it(cluster):
    """redis-py loads the scripts of a pipeline only if they do not exist."""
    client = Client(cluster, 1)
    names = [client.ask("SCRIPT", "LOAD", f"return {number}")[5:45] for number in range(3)]
    far = another_leaders_shard(cluster)
    for shard, name in zip((0, far), names, strict=False):
        cluster.nodes[cluster.leader(shard)].commands.scripts.sources.pop(name)
    assert client.ask("SCRIPT", "EXISTS", *names) == b"*3\r\n:0\r\n:0\r\n:1\r\n"


def test_a_script_may_declare_keys_of_several_shards(cluster):
    client = Client(cluster, 1)
    assert client.ask("EVAL", "return 1", "3", "a", "b", "c") == b":1\r\n"
    assert client.ask("EVAL", "return 1", "2", "{t}a", "{t}b") == b":1\r\n"
    assert client.ask("EVAL", "return 1", "0") == b":1\r\n"


def test_a_script_in_a_transaction(cluster):
    client = Client(cluster, 1)
    name = load(client)
    line = f"EVALSHA {name.decode()} 1 k"
    assert client.transact(line, "GET k", line) == b"*3\r\n:1\r\n$1\r\n1\r\n:2\r\n"


def test_a_transaction_is_refused_if_its_leader_does_not_know_a_script():
    cluster = Cluster()
    leader = cluster.leader()
    client = Client(cluster, leader)
    call = f"EVALSHA {load(client).decode()} 1 k"
    cluster.nodes[leader].commands.scripts.clear()
    reply = client.transact("INCR orders", call)
    assert reply.startswith(b"-EXECABORT") and b"NOSCRIPT" in reply
    assert client.ask("GET", "orders") == b"$-1\r\n"
    # By itself, the command has its usual error.
    assert client.ask("EVALSHA", *call.split()[1:]).startswith(b"-NOSCRIPT")
    # These load the script themselves.
    incr = "return(redis.call('incr',KEYS[1]))"
    digest = sha1(incr.encode()).hexdigest()
    assert client.transact(f"EVAL {incr} 1 k", f"EVALSHA {digest} 1 k") == b"*2\r\n:1\r\n:2\r\n"
    cluster.nodes[leader].commands.scripts.clear()
    assert client.transact(f"EVALSHA {digest} 1 k", f"EVAL {incr} 1 k").startswith(b"-EXECABORT")


@pytest.mark.parametrize("sends", ["in a transaction", "alone"])
def test_a_transaction_may_call_a_script_that_the_client_sent_before_the_leader_changed(sends):
    """ioredis sends the source of a script once for each connection, and BullMQ calls the scripts that add a
    flow only in transactions. So it would never learn that the new leader does not know them."""
    cluster = Cluster()
    old = cluster.leader()
    client = Client(cluster, next(number for number in cluster.nodes if number != old))
    incr = "return(redis.call('incr',KEYS[1]))"
    call = f"EVALSHA {sha1(incr.encode()).hexdigest()} 1 k"
    if sends == "alone":
        assert client.ask("EVAL", incr, "1", "k") == b":1\r\n"
    else:
        assert client.transact(f"EVAL {incr} 1 k") == b"*1\r\n:1\r\n"
    for node in cluster.nodes.values():
        if node is not client.node:
            node.commands.scripts.clear()
    assert client.transact(call, "GET k", call) == b"*3\r\n:2\r\n$1\r\n2\r\n:3\r\n"


def test_the_scripts_of_a_transaction_share_one_time_limit():
    cluster = Cluster()
    leader = cluster.leader()
    client = Client(cluster, leader)
    scripts = cluster.nodes[leader].commands.scripts
    scripts.now_us = iter(range(0, 1 << 40, 1000)).__next__
    scripts.run_us_max = 50_000
    call = "EVAL return(redis.call('incr',KEYS[1])) 1 k"
    assert client.transact(call, call) == b"*2\r\n:1\r\n:2\r\n"
    tickets = [client.send("INCR", "before")]
    tickets.append(client.send_exec(*[call] * 40))
    tickets.append(client.send("INCR", "after"))
    cluster.run()
    before, refused, after = [client.replies[ticket] for ticket in tickets]
    assert before == after == b":1\r\n"
    assert refused.startswith(b"-EXECABORT") and b"at most 50 ms together" in refused
    assert client.ask("GET", "k") == b"$1\r\n2\r\n"


BLOCKS = """#!lua name=blocks
local last, free = 0, 0
redis.register_function('take', function(keys, args)
  if free == 0 then last = redis.call('incrby', keys[1], 10) free = 10 end
  free = free - 1
  if args[1] then redis.call('get', args[1]) end
  if args[2] then error('no') end
  return last - free
end)"""


def test_a_function_gives_no_number_twice_after_its_call_was_undone():
    """It takes numbers in blocks of ten and keeps the rest of a block in a variable."""
    cluster = Cluster(shards=4)
    client = Client(cluster, 1)
    client.ask("FUNCTION", "LOAD", BLOCKS)
    numbers = [client.ask("FCALL", "take", "1", "ids")]
    assert client.ask("FCALL", "take", "1", "ids", "ids", "fail").startswith(b"-ERR")
    # A key of another shard makes the node run the batch again.
    others = [f"k{number}" for number in range(8)]
    tickets = []
    for other in others:
        tickets.append(client.send("FCALL", "take", "1", "ids"))
        tickets.append(client.send("FCALL", "take", "1", "ids", other))
    cluster.run()
    numbers += [client.replies[ticket] for ticket in tickets]
    assert all(one.startswith(b":") for one in numbers), numbers
    assert len(set(numbers)) == len(numbers)


@pytest.mark.slow
def test_a_function_gives_no_number_twice_after_its_leader_has_lost_a_batch():
    cluster = Cluster()
    first, others = cluster.leader(), cluster.followers()
    client = Client(cluster, first)
    client.ask("FUNCTION", "LOAD", BLOCKS)
    for other in others:
        cluster.disconnect(first, other)
    assert client.ask("FCALL", "take", "1", "ids") is None
    cluster.pass_ms(2000)
    for other in others:
        cluster.connect(first, other)
    cluster.pass_ms(100)
    # The next leader takes the block that the lost batch had taken, and gives out more than one number of it.
    assert cluster.leader() != first
    numbers = [client.ask("FCALL", "take", "1", "ids") for _ in range(3)]
    while cluster.leader() != first:
        cluster.move_leader()
    client = Client(cluster, first)
    numbers += [client.ask("FCALL", "take", "1", "ids") for _ in range(25)]
    assert len(set(numbers)) == len(numbers)


@pytest.mark.slow
def test_a_shard_without_a_leader_does_not_keep_scripts_from_the_others():
    cluster = Cluster(shards=4, replication_factor=1, leader_wait_us=100_000)
    gone = cluster.leader(0)
    client = Client(cluster, next(number for number in cluster.nodes if number != gone))
    cluster.stop(gone)
    ticket = client.send("SCRIPT", "LOAD", INCREMENT)
    cluster.pass_ms(1000)
    name = client.replies[ticket][5:45]
    replies = []
    for key in range(10):
        ticket = client.send("EVALSHA", name, "1", f"k{key}")
        cluster.pass_ms(300)
        replies.append(client.replies[ticket])
    assert replies.count(b":1\r\n") > 2 and any(one.startswith(b"-CLUSTERDOWN") for one in replies)


LIBRARY = """#!lua name=counting
redis.register_function('add', function(keys, args) return redis.call('incrby', keys[1], args[1]) end)"""


@pytest.mark.slow
def test_a_library_is_on_every_shard_and_survives_restarts_and_flushes(cluster):
    client = Client(cluster, 1)
    assert client.ask("FUNCTION", "LOAD", LIBRARY) == b"$8\r\ncounting\r\n"
    assert client.ask("FUNCTION", "LOAD", LIBRARY) == b"$8\r\ncounting\r\n"
    other = client.ask("FUNCTION", "LOAD", LIBRARY + " ")
    assert other.startswith(b"-ERR Library 'counting' already")
    for key in range(10):
        assert Client(cluster, 2).ask("FCALL", "add", "1", f"k{key}", "5") == b":5\r\n"
    for number in list(cluster.nodes):
        cluster.power_off(number)
    for number in range(1, cluster.size + 1):
        cluster.start(number)
    cluster.settle()
    client = Client(cluster, 3)
    assert client.ask("FLUSHALL") == b"+OK\r\n"
    for key in range(10):
        assert client.ask("FCALL", "add", "1", f"k{key}", "2") == b":2\r\n"
    assert client.ask("DBSIZE") == b":10\r\n"
    assert client.ask("FUNCTION", "DELETE", "counting") == b"+OK\r\n"
    assert client.ask("FCALL", "add", "1", "k", "2") == b"-ERR Function not found\r\n"
    assert client.ask("FUNCTION", "LIST") == b"*0\r\n"


def test_a_new_leader_gives_scripts_no_time_of_the_previous_one_again():
    cluster = Cluster()
    call = "redis.call('RPUSH', KEYS[1], table.concat(redis.call('TIME'), ' ')) return 1"
    for _ in range(4):
        client = Client(cluster, cluster.leader())
        tickets = [client.send("EVAL", call, "1", "times") for _ in range(5)]
        cluster.run()
        assert [client.replies[ticket] for ticket in tickets] == [b":1\r\n"] * 5
        # The clock of the next leader is behind.
        cluster.clock.wall_shift_ms -= 5_000
        cluster.move_leader()
    times = client.ask("LRANGE", "times", "0", "-1").split(b"\r\n")[2::2]
    moments = [tuple(map(int, one.split())) for one in times]
    assert len(moments) == 20 and moments == sorted(set(moments))


@pytest.mark.parametrize("command", ["EVAL", "EVAL_RO", "FCALL_RO"])
def test_scripts_let_the_node_send_its_heartbeats(command):
    cluster = Cluster()
    leader = cluster.leader()
    client, node = Client(cluster, leader), cluster.nodes[leader]
    source = "redis.register_function{function_name='f', callback=tostring, flags={'no-writes'}}"
    assert client.ask("FUNCTION", "LOAD", f"#!lua name=l\n{source}") == b"$1\r\nl\r\n"
    cluster.idle()
    moments = iter(range(0, 1 << 40, 5_000))
    node.commands.scripts.now_us = moments.__next__
    call = [command, "f" if command == "FCALL_RO" else "return 1", "1", "k"]
    began_us = next(moments)
    tickets = [client.send(*call) for _ in range(50)]
    assert next(moments) - began_us < 100_000
    for _ in range(20):
        began_us = next(moments)
        effects = node.end_turn()
        assert next(moments) - began_us < 100_000
        client.replies.update((ticket, reply) for _, ticket, reply in effects.replies)
        answered = sum(ticket in client.replies for ticket in tickets)
        if answered == 50:
            return
        assert effects.more or command != "EVAL", "the node need not wait for its next tick"
    pytest.fail(f"only {answered} scripts have run")


def test_scripts_over_several_shards_let_the_node_send_its_heartbeats():
    """Their locks arrive together."""
    cluster = Cluster(shards=4)
    cluster.pass_ms(50)
    leader, far = cluster.leader(), another_leaders_shard(cluster)
    node, clock = cluster.nodes[leader], cluster.clock

    def now_us():
        clock.us += 2_000
        return clock.us

    node.commands.scripts.now_us = now_us
    spans = [0]

    def measured(function):
        def run(*args):
            began_us = clock.us
            result = function(*args)
            spans.append(clock.us - began_us)
            return result

        return run

    node.on_frame, node.end_turn = measured(node.on_frame), measured(node.end_turn)
    source = "for i = 1, 9 do redis.call('get', KEYS[1]) end return redis.call('incr', KEYS[2])"
    asked = []
    for number in range(12):
        client = Client(cluster, leader)
        keys = key_in(cluster, 0, f"{number}-"), key_in(cluster, far, f"{number}-")
        asked.append((client, client.send("EVAL", source, "2", *keys)))
    for _ in range(20):
        cluster.run()
        cluster.pass_ms(10)
    assert [client.replies.get(ticket) for client, ticket in asked] == [b":1\r\n"] * 12
    assert max(spans) < 100_000


def test_the_libraries_of_a_restore_share_the_time_of_one_command():
    cluster = Cluster()
    client = Client(cluster, cluster.leader())
    for number in range(10):
        source = f"#!lua name=l{number}\nredis.register_function('f{number}', type)"
        client.ask("FUNCTION", "LOAD", source)
    payload = client.ask("FUNCTION", "DUMP").split(b"\r\n", 1)[1][:-2]
    assert client.ask("FUNCTION", "DELETE", "l0") == b"+OK\r\n"
    # Each library seems to take a second or more.
    scripts = client.node.commands.scripts
    scripts.now_us = iter(range(0, 1 << 40, 1_000_000)).__next__
    assert b"ran for too long" in client.ask("FUNCTION", "RESTORE", payload, "FLUSH")
    scripts.now_us = cluster.clock.now_us
    assert client.ask("FCALL", "f0", "0").startswith(b"-ERR Function not found")
    assert client.ask("FCALL", "f9", "0") == b"$5\r\ntable\r\n"


@pytest.mark.parametrize("count", [1, 2])
def test_scripts_of_the_same_millisecond_get_different_random_numbers(cluster, count):
    """Scripts build identifiers from them."""
    client = Client(cluster, 1)
    draw = "return math.random(1e9) .. '-' .. math.random(1e9)"
    replies = [
        client.ask("EVAL", draw, str(count), *[f"k{number + more}" for more in range(count)])
        for number in range(40)
    ]
    assert all(reply[:1] == b"$" for reply in replies)
    assert len(set(replies)) == len(replies)


def test_a_node_that_leads_again_does_not_go_on_with_its_old_variables():
    cluster = Cluster()
    client = Client(cluster, 1)
    client.ask("FUNCTION", "LOAD", NUMBERS)
    for number, node in enumerate([1, 2, 1], 1):
        lead(cluster, 0, node)
        assert client.ask("FCALL", "next", "1", "k") == b":%d\r\n" % number


@pytest.mark.slow
def test_variables_are_set_anew_if_another_node_is_the_first_to_lead_a_new_shard():
    cluster = Cluster()
    lead(cluster, 0, 1)
    client = Client(cluster, 1)
    client.ask("FUNCTION", "LOAD", NUMBERS)
    assert client.ask("FCALL", "next", "1", "a") == b":1\r\n"
    cluster.still.add(1)
    cluster.members[1].splitting.begin(0, 8192, 1, 0)
    cluster.pass_s(8)
    cluster.still.clear()
    cluster.pass_s(2)
    assert cluster.leader(0) == 1 != cluster.leader(1)
    assert client.ask("FCALL", "next", "1", "a") == b":2\r\n"
    lead(cluster, 1, 1)
    assert client.ask("FCALL", "next", "1", "a") == b":3\r\n"


def test_variables_are_set_anew_when_a_shard_gives_its_slots_away():
    cluster = Cluster(shards=2)
    lead(cluster, 0, 2)
    lead(cluster, 1, 1)
    client = Client(cluster, 1)
    client.ask("FUNCTION", "LOAD", NUMBERS)
    assert client.ask("FCALL", "next", "1", "a") == b":1\r\n"
    give(cluster, 1, 0)
    cluster.pass_ms(300)
    assert client.ask("FCALL", "next", "1", "a") == b":2\r\n"
    lead(cluster, 0, 1)
    assert client.ask("FCALL", "next", "1", "a") == b":3\r\n"


def test_a_repeated_script_that_copies_a_refusal_of_the_node_gets_unknown_and_runs_once():
    """This limit is in commands.md."""
    cluster = Cluster()
    words = "EVAL", "redis.call('INCR', 'n') return {err = ARGV[1]}", "0", NOT_FORWARDED[1:-2]
    assert connection(cluster, 1).ask(*words) == NOT_FORWARDED
    assert connection(cluster, 2, again=1).ask(*words).startswith(b"-UNKNOWN")
    assert Client(cluster, 1).ask("GET", "n") == b"$1\r\n1\r\n"


def test_a_node_does_not_remember_a_script_that_was_only_loaded_through_it():
    cluster = Cluster()
    here, successor = cluster.followers()
    client = Client(cluster, here)
    call = f"EVALSHA {load(client).decode()} 1 k"
    for number in range(3):  # These displace the spare copy.
        client.ask("SCRIPT", "LOAD", f"return {number}" + " " * 800_000)
    cluster.nodes[cluster.leader()].replicas[0].core.transfer(successor, cluster.clock.us)
    cluster.pass_s(1)
    assert cluster.leader() == successor
    assert client.transact(call).startswith(b"-EXECABORT")


@pytest.mark.parametrize(
    ("steps", "reply"),
    [
        ("fill load drain", b":1\r\n"),
        ("load fill flush drain", b"-NOSCRIPT"),
        ("fill load flush drain", b"-NOSCRIPT"),
    ],
)
def test_the_next_leader_has_the_loaded_scripts_although_its_connection_was_full(steps, reply):
    cluster = Cluster()
    client, successor = Client(cluster, cluster.leader()), cluster.follower()
    for step in steps.split():
        if step == "load":
            name = load(client)
        elif step == "flush":
            client.ask("SCRIPT", "FLUSH")
        else:
            client.node.on_busy(successor, step == "fill")
    cluster.run()
    lead(cluster, 0, successor)
    assert Client(cluster, successor).ask("EVALSHA", name, "1", "k").startswith(reply)
