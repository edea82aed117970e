"""ZREMRANGEBYSCORE and the like remove more members than one batch can change."""

import pytest

from quoit.base import limits
from quoit.base.slots import slot_of
from quoit.node.numbering import Claim, Counted
from quoit.node.services.participant import End, Granted, Prepare
from quoit.shard import batch
from tests.known_limits import beyond, limit
from tests.unit.node.harness import Client, Cluster
from tests.unit.node.held_letters import HeldLetters, another_leaders_shard, key_in

MEMBERS = 3000
GONE = 1200
IN_PART = b"-UNKNOWN this was applied in part"


@pytest.fixture
def make_cluster(monkeypatch):
    def make(**settings):
        cluster = Cluster(**settings)
        client = Client(cluster, 1)
        pairs = [word for number in range(MEMBERS) for word in (str(number), f"member{number:05}")]
        client.ask("ZADD", "z", *pairs)
        client.ask("ZADD", "flat", *[word if at % 2 else "0" for at, word in enumerate(pairs)])
        monkeypatch.setattr(limits, "ENTRY_BYTES_MAX", 50_000)
        monkeypatch.setattr(limits, "BATCH_BYTES_MAX", 20_000)
        return cluster

    return make


@pytest.mark.parametrize("size", [1, 3])
@pytest.mark.parametrize(
    "command",
    [
        f"ZREMRANGEBYSCORE z -inf ({GONE}",
        f"ZREMRANGEBYRANK z 0 -{MEMBERS - GONE + 1}",
        f"ZREMRANGEBYLEX flat - (member{GONE:05}",
    ],
)
def test_a_command_removes_all_members_in_several_batches(make_cluster, command, size):
    cluster = make_cluster(size=size)
    client, other = Client(cluster, 1), Client(cluster, cluster.leader())
    removal = client.send(*command.split())
    left = client.send("ZCARD", command.split()[1])
    # Writes of others do not wait for the end of it.
    order = []
    for one in (client, other):
        one.fill = lambda ticket, reply, one=one: order.append((one, ticket, reply))
    write = other.send("INCR", "n")
    cluster.run()
    replies = {(one, ticket): reply for one, ticket, reply in order}
    assert replies[client, removal] == b":%d\r\n" % GONE
    assert replies[client, left] == b":%d\r\n" % (MEMBERS - GONE)
    assert order[0][:2] == (other, write)
    assert cluster.idle()


@pytest.mark.slow
def test_two_commands_at_once_both_tell_what_they_have_removed(make_cluster):
    cluster = make_cluster()
    clients = [Client(cluster, number) for number in (1, 2)]
    tickets = [
        client.send("ZREMRANGEBYSCORE", key, "-inf", "+inf" if key == "flat" else "1199")
        for client, key in zip(clients, ("z", "flat"), strict=True)
    ]
    cluster.run()
    replies = [client.replies[ticket] for client, ticket in zip(clients, tickets, strict=True)]
    assert replies == [b":%d\r\n" % GONE, b":%d\r\n" % MEMBERS]


@pytest.mark.parametrize("script", [False, True])
def test_a_transaction_or_script_removes_all_or_nothing(make_cluster, script):
    cluster = make_cluster()
    client = Client(cluster, 1)
    command = f"ZREMRANGEBYSCORE z -inf ({GONE}"
    if script:
        words = ", ".join(f"'{word}'" for word in command.split())
        reply = client.ask("EVAL", f"return redis.call({words})", "1", "z")
    else:
        reply = client.transact("INCR n", command)
    assert reply.startswith(b"-ERR too much would change at once")
    assert client.ask("ZCARD", "z") == b":%d\r\n" % MEMBERS
    assert client.ask("EXISTS", "n") == b":0\r\n"


def test_a_range_that_is_counted_from_the_first_member_is_not_removed_in_parts(make_cluster):
    """After the first part, other members would have its ranks."""
    client = Client(make_cluster(), 1)
    reply = client.ask("ZREMRANGEBYRANK", "z", "0", str(GONE - 1))
    assert reply.startswith(b"-ERR too much would change at once")
    assert client.ask("ZCARD", "z") == b":%d\r\n" % MEMBERS


def remove_a_part(cluster, client):
    """Send a large removal, and stop when the leader has proposed its first batch. Returns the ticket."""
    runner = cluster.nodes[cluster.leader()].replicas[0].runner
    ticket = client.send("ZREMRANGEBYSCORE", "z", "-inf", f"({GONE}")
    while not runner.unfinished:
        cluster.step()
    return ticket


@pytest.mark.slow
@pytest.mark.parametrize("is_forwarded", [False, True])
def test_a_removal_that_has_begun_does_not_say_that_nothing_was_changed(make_cluster, is_forwarded):
    cluster = make_cluster()
    leader, (near, far) = cluster.leader(), cluster.followers()
    client = Client(cluster, near if is_forwarded else leader)
    ticket = remove_a_part(cluster, client)
    cluster.nodes[leader].replicas[0].return_waiting()
    cluster.turn(leader)
    for frame in cluster.frames:
        cluster.deliver(*frame)
    cluster.frames = []
    for pair in ((leader, near), (leader, far), (near, far)):
        cluster.disconnect(*pair)
    cluster.pass_s(12)
    assert client.replies[ticket].startswith(b"-UNKNOWN maybe applied")


@pytest.mark.slow
@pytest.mark.parametrize("is_forwarded", [False, True])
def test_a_removal_that_is_sent_back_ends_before_the_next_command(make_cluster, is_forwarded):
    cluster = make_cluster()
    leader = cluster.leader()
    client = Client(cluster, cluster.follower() if is_forwarded else leader)
    ticket = remove_a_part(cluster, client)
    cluster.nodes[leader].commands.give_up()
    added = client.send("ZADD", "z", "1199", "new")
    cluster.pass_ms(100)
    assert client.replies[ticket].startswith(b":")
    assert client.replies[added] == b":1\r\n"
    assert client.ask("ZCARD", "z") == b":%d\r\n" % (MEMBERS - GONE + 1)
    assert cluster.idle()


@pytest.mark.slow
def test_a_leader_that_returns_does_not_count_a_part_that_was_never_committed(make_cluster):
    cluster = make_cluster()
    old, others = cluster.leader(), cluster.followers()
    client = Client(cluster, old)
    for other in others:
        cluster.disconnect(old, other)
    ticket = remove_a_part(cluster, client)
    while 0 in cluster.nodes[old].serving or not any(cluster.nodes[one].serving for one in others):
        cluster.pass_ms(10)
    new = cluster.nodes[cluster.leader()].replicas[0]
    for other in others:
        cluster.connect(old, other)
    new.core.transfer(old, cluster.clock.us)
    cluster.pass_ms(500)
    assert cluster.leader() == old
    assert client.replies[ticket] == b":%d\r\n" % GONE


@pytest.mark.slow
@pytest.mark.parametrize("is_forwarded", [False, True])
@pytest.mark.parametrize("is_given_up", [False, True])
def test_a_removal_that_its_client_sends_again_counts_the_parts_of_both_attempts(
    make_cluster, is_forwarded, is_given_up
):
    cluster = make_cluster()
    leader = cluster.leader()
    first, second = (
        Client(cluster, cluster.follower() if is_forwarded else leader) for _ in range(2)
    )
    first.session.numbering = Counted(Claim(b"client-1", 1), 1)
    second.session.numbering = Counted(Claim(b"client-1", 1, again=1), 1)
    remove_a_part(cluster, first)
    if is_given_up:
        cluster.nodes[leader].replicas[0].refuse_queue()
    assert second.ask("ZREMRANGEBYSCORE", "z", "-inf", f"({GONE}") == b":%d\r\n" % GONE
    assert second.ask("ZCARD", "z") == b":%d\r\n" % (MEMBERS - GONE)


def wait_slowly(cluster, is_done):
    """Let each message between nodes take 150 ms until `is_done()`."""
    while not is_done():
        cluster.clock.us += 150_000
        for node in cluster.nodes.values():
            node.tick()
        cluster.step()


@pytest.mark.slow
@pytest.mark.parametrize("is_counted", [False, True])
@pytest.mark.parametrize("is_forwarded", [False, True])
def test_a_slow_removal_spares_members_that_are_added_after_its_reply(
    make_cluster, monkeypatch, is_forwarded, is_counted
):
    cluster = make_cluster()
    monkeypatch.setattr(limits, "BATCH_BYTES_MAX", 8_000)
    client = Client(cluster, cluster.follower() if is_forwarded else cluster.leader())
    other = Client(cluster, cluster.leader())
    if is_counted:
        client.session.numbering = Counted(Claim(b"client-1", 1), 1)
    ticket = client.send("ZREMRANGEBYSCORE", "z", "-inf", f"({GONE}")
    added = client.send("ZADD", "z", "1199", "next")
    wait_slowly(cluster, lambda: ticket in client.replies)
    other.ask("ZADD", "z", "1199", "new")
    assert other.ask("ZMSCORE", "z", "new", "next") == b"*2\r\n" + b"$4\r\n1199\r\n" * 2
    assert client.replies[ticket].startswith(IN_PART if is_forwarded else b":%d\r\n" % GONE)
    assert client.replies[added] == b":1\r\n"
    left = other.ask("ZCOUNT", "z", "-inf", f"({GONE}")
    assert client.ask("ZREMRANGEBYSCORE", "z", "-inf", f"({GONE}") == left


@pytest.mark.slow
def test_a_slow_removal_that_is_repeated_at_a_new_leader_ends_in_time(make_cluster, monkeypatch):
    cluster = make_cluster()
    monkeypatch.setattr(limits, "BATCH_BYTES_MAX", 4_000)
    old, (near, far) = cluster.leader(), cluster.followers()
    client, other = Client(cluster, near), Client(cluster, far)
    ticket = client.send("ZREMRANGEBYSCORE", "z", "-inf", f"({GONE}")
    until_us = cluster.clock.us + 2_400_000
    wait_slowly(cluster, lambda: cluster.clock.us >= until_us)
    cluster.nodes[old].replicas[0].core.transfer(far, cluster.clock.us)
    while not cluster.nodes[far].serving:
        cluster.step()
    wait_slowly(cluster, lambda: ticket in client.replies)
    assert cluster.leader() == far
    other.ask("ZADD", "z", "1199", "new")
    assert other.ask("ZSCORE", "z", "new") == b"$4\r\n1199\r\n"


@pytest.mark.slow
@pytest.mark.parametrize("is_half_closed", [False, True])
def test_a_slow_removal_ends_with_its_next_part_if_its_client_has_hung_up(
    make_cluster, monkeypatch, is_half_closed
):
    cluster = make_cluster()
    monkeypatch.setattr(limits, "BATCH_BYTES_MAX", 4_000)
    client, other = (Client(cluster, cluster.leader()) for _ in range(2))
    remove_a_part(cluster, client)
    until_us = cluster.clock.us + 3_000_000
    wait_slowly(cluster, lambda: cluster.clock.us >= until_us)
    if is_half_closed:
        client.session.ended = True
    else:
        client.node.commands.close_session(client.session)
    other.ask("ZADD", "z", "1199", "new")
    assert other.ask("ZSCORE", "z", "new") == b"$4\r\n1199\r\n"
    assert cluster.idle()


@pytest.mark.slow
@pytest.mark.parametrize("is_half_closed", [False, True])
def test_a_split_gives_the_removal_of_a_client_that_has_hung_up_no_more_time(
    make_cluster, monkeypatch, is_half_closed
):
    cluster = make_cluster(size=1)
    monkeypatch.setattr(limits, "BATCH_BYTES_MAX", 2_000)
    client, other = Client(cluster, 1), Client(cluster, 1)
    ticket = remove_a_part(cluster, client)
    until_us = cluster.clock.us + 3_000_000
    assert cluster.members[1].splitting.begin(0, slot_of(b"z"), 1, 0) == ""
    while cluster.clock.us < until_us:
        wait_slowly(cluster, lambda: cluster.flushes or cluster.clock.us >= until_us)
        if cluster.flushes:
            cluster.flush(1)
    assert 1 in client.node.serving
    assert ticket not in client.replies
    if is_half_closed:
        client.session.ended = True
    else:
        client.node.commands.close_session(client.session)
    other.ask("ZADD", "z", "1199", "new")
    assert other.ask("ZSCORE", "z", "new") == b"$4\r\n1199\r\n"
    assert cluster.idle()


@pytest.mark.slow
@pytest.mark.parametrize("is_half_closed", [False, True])
@pytest.mark.parametrize("pause_us", [0, 2_000_000])
def test_a_slow_removal_runs_to_its_end_if_its_client_sends_it_to_the_leader_again(
    make_cluster, monkeypatch, is_half_closed, pause_us
):
    cluster = make_cluster()
    monkeypatch.setattr(limits, "BATCH_BYTES_MAX", 8_000)
    first, second = (Client(cluster, cluster.leader()) for _ in range(2))
    first.session.numbering = Counted(Claim(b"client-1", 1), 1)
    second.session.numbering = Counted(Claim(b"client-1", 1, again=1), 1)
    remove_a_part(cluster, first)
    until_us = cluster.clock.us + 3_000_000
    wait_slowly(cluster, lambda: cluster.clock.us >= until_us)
    if is_half_closed:
        first.session.ended = True
    else:
        first.node.commands.close_session(first.session)
    wait_slowly(cluster, lambda: cluster.clock.us >= until_us + pause_us)
    assert cluster.idle() == bool(pause_us)
    assert second.ask("ZREMRANGEBYSCORE", "z", "-inf", f"({GONE}") == b":%d\r\n" % GONE
    assert second.ask("ZCARD", "z") == b":%d\r\n" % (MEMBERS - GONE)


@pytest.mark.slow
@pytest.mark.parametrize("is_whole", [True, False])
def test_a_pipeline_that_comes_again_learns_that_its_removal_has_ended_early(
    make_cluster, monkeypatch, is_whole
):
    cluster = make_cluster()
    monkeypatch.setattr(limits, "BATCH_BYTES_MAX", 8_000)
    first, second = (Client(cluster, cluster.leader()) for _ in range(2))
    first.session.numbering = Counted(Claim(b"client-1", 1, depth=2), 1)
    second.session.numbering = Counted(Claim(b"client-1", 1, depth=2, again=2), 1)
    last = remove_a_part(cluster, first)
    if is_whole:
        last = first.send("ZADD", "z", "1199", "new")
    first.session.ended = True
    wait_slowly(cluster, lambda: last in first.replies)
    assert second.ask("ZREMRANGEBYSCORE", "z", "-inf", f"({GONE}").startswith(IN_PART)
    assert second.ask("ZADD", "z", "1199", "new") == b":1\r\n"
    assert second.ask("ZSCORE", "z", "new") == b"$4\r\n1199\r\n"


@pytest.mark.slow
def test_a_removal_that_ends_early_sends_its_keyspace_event(make_cluster, monkeypatch):
    cluster = make_cluster()
    monkeypatch.setattr(limits, "BATCH_BYTES_MAX", 8_000)
    client, leader = Client(cluster, cluster.follower()), cluster.nodes[cluster.leader()]
    messages = []
    leader.commands.publish = messages.extend
    leader.replicas[0].runner.notify("Kz")
    ticket = client.send("ZREMRANGEBYSCORE", "z", "-inf", f"({GONE}")
    wait_slowly(cluster, lambda: ticket in client.replies)
    assert client.replies[ticket].startswith(IN_PART)
    assert messages == [(b"c__keyspace@0__:z", b"zremrangebyscore")]


def test_a_removal_that_is_refused_midway_is_not_repeated_after_a_later_command(make_cluster):
    cluster = make_cluster()
    client = Client(cluster, cluster.follower())
    replica = cluster.nodes[cluster.leader()].replicas[0]
    ticket = remove_a_part(cluster, client)
    replica.refuse_queue()
    added = client.send("ZADD", "z", "1199", "member01199")
    cluster.pass_ms(100)
    assert client.replies[ticket].startswith(IN_PART)
    assert client.replies[added] == b":0\r\n"
    assert client.ask("ZSCORE", "z", "member01199") == b"$4\r\n1199\r\n"


@pytest.mark.slow
def test_a_removal_behind_large_replies_tells_all_that_it_has_removed(make_cluster):
    cluster = make_cluster()
    client = Client(cluster, cluster.follower())
    client.ask("SET", "large", "x" * 20_000)
    # Together with the last read, which shares a batch with the first part, the replies exceed a burst.
    for _ in range(limits.REPLIES_BYTES_MAX // 20_010):
        client.send("GET", "large")
    client.send("INCR", "n")
    client.send("GET", "large")
    removal = client.send("ZREMRANGEBYSCORE", "z", "-inf", f"({GONE}")
    left = client.send("ZCARD", "z")
    cluster.pass_ms(100)
    assert client.replies[removal] == b":%d\r\n" % GONE
    assert client.replies[left] == b":%d\r\n" % (MEMBERS - GONE)
    assert cluster.idle()


@pytest.mark.slow
@pytest.mark.parametrize("step", [Granted, Prepare, End])
def test_a_transaction_and_other_writes_do_not_wait_for_the_end_of_a_removal(make_cluster, step):
    cluster = make_cluster(shards=4)
    shard = cluster.nodes[1].commands.router.shard(0, b"z")
    home = next(one for one in range(4) if cluster.leader(one) != cluster.leader(shard))
    client, other = (Client(cluster, cluster.leader(shard)) for _ in range(2))
    key = key_in(cluster, shard)
    held = HeldLetters(cluster, step)
    Client(cluster, cluster.leader(home)).ask("MSET", key_in(cluster, home), "1", key, "1")
    assert cluster.nodes[client.number].replicas[shard].locks.active
    removal = client.send("ZREMRANGEBYSCORE", "z", "-inf", f"({GONE}")
    added = client.send("ZADD", "z", "0", "new")
    cluster.step()
    writes = [other.send("INCR", one) for one in (key_in(cluster, shard, "n"), key)]
    cluster.edit = None
    cluster.frames += held.held
    while writes[-1] not in other.replies:
        cluster.step()
    assert other.replies == dict(zip(writes, [b":1\r\n", b":2\r\n"], strict=True))
    assert not client.replies
    cluster.run()
    assert client.replies == {removal: b":%d\r\n" % GONE, added: b":1\r\n"}
    assert client.ask("ZCARD", "z") == b":%d\r\n" % (MEMBERS - GONE + 1)


@pytest.mark.slow
@pytest.mark.parametrize("has_locks", [False, True])
def test_a_removal_goes_on_although_each_command_before_it_ends_a_batch(
    make_cluster, monkeypatch, has_locks
):
    cluster = make_cluster(shards=4)
    shard = cluster.nodes[1].commands.router.shard(0, b"z")
    client, *others = (Client(cluster, cluster.leader(shard)) for _ in range(9))
    large = key_in(cluster, shard, "large")
    client.ask("SET", large, "x" * 4000)
    monkeypatch.setattr(limits, "REPLIES_BYTES_MAX", 3000)
    if has_locks:
        home = another_leaders_shard(cluster, shard)
        HeldLetters(cluster, End)
        keys = key_in(cluster, home), key_in(cluster, shard)
        Client(cluster, cluster.leader(home)).ask("MSET", keys[0], "1", keys[1], "1")
    removal = client.send("ZREMRANGEBYSCORE", "z", "-inf", f"({GONE}")
    for step in range(300):
        cluster.step()
        for other in others:
            if not (other.session.under_way or other.session.waiting):
                other.send("GETEX", large, "EX", str(1000 + step))
    assert client.replies.get(removal) == b":%d\r\n" % GONE


@pytest.mark.slow
def test_removals_that_were_given_up_do_not_displace_the_counts_of_others(
    make_cluster, monkeypatch
):
    monkeypatch.setattr(batch, "_UNFINISHED_MAX", 3)
    cluster = make_cluster(size=1)
    first, second = Client(cluster, 1), Client(cluster, 1)
    for _ in range(2):
        first.send("ZREMRANGEBYSCORE", "z", "-inf", f"({GONE}")
        cluster.step()
        cluster.nodes[1].replicas[0].refuse_queue()
        cluster.run()
    left = first.ask("ZCOUNT", "z", "-inf", f"({GONE}")
    first.send("ZREMRANGEBYSCORE", "z", "-inf", f"({GONE}")
    assert second.ask("ZREMRANGEBYLEX", "flat", "-", f"(member{GONE:05}") == b":%d\r\n" % GONE
    assert first.replies[first.ticket] == left


@pytest.mark.slow
@limit("only the last part of a removal sends the event, and only if it changes the key")
def test_a_removal_sends_its_keyspace_event_although_its_last_part_finds_nothing(make_cluster):
    cluster = make_cluster(size=1)
    client, messages = Client(cluster, 1), []
    client.node.commands.publish = messages.extend
    client.node.replicas[0].runner.notify("Kz")
    ticket = remove_a_part(cluster, client)
    Client(cluster, 1).ask("DEL", "z")
    assert 0 < int(client.replies[ticket][1:]) < GONE
    assert messages == [(b"c__keyspace@0__:z", b"zremrangebyscore")]


@pytest.mark.slow
@pytest.mark.parametrize(
    "has_new_leader", [False, beyond("a new leader gives a removal its 3 seconds anew", True)]
)
def test_a_removal_ends_3_seconds_after_it_began_if_its_client_has_hung_up(
    make_cluster, monkeypatch, has_new_leader
):
    cluster = make_cluster()
    monkeypatch.setattr(limits, "BATCH_BYTES_MAX", 4_000)
    client, other = (Client(cluster, cluster.leader()) for _ in range(2))
    remove_a_part(cluster, client)
    began_us = cluster.clock.us
    client.node.commands.close_session(client.session)
    wait_slowly(cluster, lambda: cluster.clock.us >= began_us + 2_400_000)
    if has_new_leader:
        client.node.replicas[0].core.transfer(cluster.follower(), cluster.clock.us)
        for _ in range(10):
            cluster.step()
    wait_slowly(cluster, lambda: cluster.clock.us >= began_us + 4_200_000)
    other.ask("ZADD", "z", "1199", "new")
    assert other.ask("ZSCORE", "z", "new") == b"$4\r\n1199\r\n"
