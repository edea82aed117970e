"""A repetition finds the receipt of its write, whenever the shard splits or merges.

Each write has a slot that depends only on its commands. Its receipt is written by the shard that has this
slot then, a split or merge takes it along, and only the shard that has the slot now runs a repetition.

    first command that uses a shard           slot
    a command with keys                       that of its first key
    DBSIZE, FLUSHDB and the like              the first one of its database
    FLUSHALL, FUNCTION                        0
    none, as with scripts without keys        the first one of the first command's database
"""

from typing import NamedTuple

import pytest

from quoit.base.slots import home_slot, slot_of
from quoit.data.table import COMMANDS
from quoit.node.frames import Frame, encode_frame
from tests.unit.node.harness import Client, Cluster
from tests.unit.node.held_letters import HeldReads
from tests.unit.node.receipts.test_receipts import count, lose_replies
from tests.unit.node.splits.test_splitting import merge, split

pytestmark = pytest.mark.slow

OK = b"+OK\r\n"
ONE = b":1\r\n"
AT = 10_000
"""The first slot of the child. It gets database 1 and the key `a`, and the key STAYS does not move."""
CHILD = 2
STAYS = next(key for key in map("w{}".format, range(99)) if 8192 <= slot_of(key.encode()) < AT)


def script(*calls):
    """An EVAL without keys, which returns the reply to the last of these calls."""
    *before, last = ["redis.call('{}')".format("','".join(call.split())) for call in calls]
    return f"EVAL {';'.join([*before, f'return({last})'])} 0"


class Write(NamedTuple):
    """lines    (database, command). The connection has database `db`, so another one stands for a SELECT
    form     "multi", "alone", or "rights" for a script of a user who may not do everything
    watched  keys of database `db`
    shards   how many there are before the last one splits
    """

    lines: list[tuple[int, str]]
    reply: bytes
    form: str = "multi"
    db: int = 0
    watched: tuple[str, ...] = ()
    shards: int = 2


def multi(*replies):
    return b"*%d\r\n%b" % (len(replies), b"".join(replies))


_OWN = script("INCR n")
_OTHER = script("SELECT 0", f"INCR {STAYS}")
_FAR = script("SELECT 0", "GET b", "GET f", "SELECT 1", "INCR n")
WRITES = {
    "key": Write([(0, "INCR a")], ONE, "alone"),
    "keys": Write([(0, f"MSETNX a 1 {STAYS} 1")], ONE, "alone"),
    "keys-of-two-shards": Write([(0, "MSETNX a 1 b 1")], ONE, "alone"),
    "blocking": Write([(0, f"BLMOVE {{a}}list {STAYS} LEFT LEFT 0")], b"$1\r\n1\r\n", "alone"),
    "script": Write([(1, _OTHER)], ONE, "alone", db=1),
    "script-with-rights": Write([(1, _OTHER)], ONE, "rights", db=1),
    "flush": Write([(1, "FLUSHDB")], OK, "alone", db=1),
    "function": Write([(0, "FUNCTION DELETE lib")], OK, "alone", shards=1),
    "multi": Write([(0, "INCR a"), (0, f"INCR {STAYS}")], multi(ONE, ONE)),
    "multi-on-all-keys": Write([(0, "FLUSHDB"), (0, "INCR a")], multi(OK, ONE), shards=1),
    "multi-on-a-database": Write(
        [(1, "FLUSHDB"), (0, f"INCR {STAYS}")], multi(OK, ONE), watched=(STAYS,)
    ),
    "multi-of-scripts": Write([(1, _OWN)], multi(ONE), db=1),
    "multi-of-scripts-after-select": Write([(1, _OTHER)], multi(ONE)),
    "watched-scripts": Write([(0, script("INCR x"))], multi(ONE), watched=("a", STAYS)),
    "watched-scripts-in-one-shard": Write([(0, _OWN)], multi(ONE), watched=("a",), shards=1),
    "watched-scripts-in-a-database": Write([(1, _FAR)], multi(ONE), db=1, watched=("k",)),
    "watched-scripts-after-select": Write([(1, _OWN)], multi(ONE), watched=(STAYS,)),
}


def send(client, write):
    client.session.db = write.db
    commands = [(db, line.encode().split()) for db, line in write.lines]
    if write.form == "alone":
        return client.send(*commands[0][1])
    queue = [(db, COMMANDS[args[0]], args) for db, args in commands]
    client.ticket += 1
    if write.form == "rights":
        client.node.commands.submit_script(client.session, client.ticket, *queue[0][1:])
    else:
        client.node.commands.submit_transaction(client.session, client.ticket, queue)
    return client.ticket


class HeldForwards:
    """Holds what a node forwards until `release`, or until a shard is locked for a change of its slots."""

    def __init__(self, cluster, number, *, until_locked=False):
        self.cluster = cluster
        self.number = number
        self.until_locked = until_locked
        self.held = []
        cluster.edit = self._sort

    def _sort(self, source, target, frame):
        if source != self.number:
            return frame
        if frame.forwards:
            self.held.append((source, target, encode_frame(Frame(forwards=frame.forwards))))
            frame.forwards = []
        serving = self.cluster.nodes[target].serving.values()
        is_next = self.held and self.held[0][1] == target
        if self.until_locked and is_next and any(one.splitting for one in serving):
            self.release()
        return frame

    def release(self):
        """The commands arrive, but their replies are lost."""
        lose_replies(self.cluster, self.number)
        held, self.held = self.held, []
        for frame in held:
            self.cluster.deliver(*frame)


def cases():
    """The moment says where the write is when the slots change."""
    for name in WRITES:
        for change, marks in (("split", []), ("merge", [pytest.mark.long])):
            for moment in ("parked", "on-its-way", "queued", "done", "repetition-on-its-way"):
                for counts in (True, False):
                    if counts or moment != "repetition-on-its-way":
                        yield pytest.param(name, change, moment, counts, marks=marks)
    yield pytest.param("watched-scripts-in-a-database", "split", "searching", True)


@pytest.mark.parametrize(("name", "change", "moment", "counts"), list(cases()))
def test_a_write_counts_once_whenever_its_shard_changes(name, change, moment, counts):
    """`counts`: the client repeats the write through another connection. Otherwise its node repeats it."""
    write = WRITES[name]
    cluster = Cluster(shards=write.shards)
    parent = write.shards - 1
    assert min(home_slot(1), slot_of(b"a")) >= AT
    if change == "merge":
        split(cluster, parent, AT, CHILD)
    number = next(number for number, node in cluster.nodes.items() if not node.serving)
    first, second, other = (Client(cluster, number) for _ in range(3))
    other.ask("RPUSH", "{a}list", "1", "2")
    if name == "function":
        other.ask(
            "FUNCTION", "LOAD", "#!lua name=lib\nredis.register_function('f', function() end)"
        )
    other.session.db = 1
    assert other.ask("SET", "earlier", "1") == OK
    first.session.db = write.db
    if write.watched:
        assert first.watch(*map(str.encode, write.watched)) == OK
    if counts:
        count(first, 1)
    count(second, 1, again=1, watched=bool(write.watched))

    def change_slots():
        cluster.run()
        if change == "split":
            split(cluster, parent, AT, CHILD)
        else:
            merge(cluster, CHILD, parent)

    if moment == "repetition-on-its-way":
        held = HeldForwards(cluster, number)
        again = send(second, write)
        change_slots()
        cluster.edit = None
        ticket = send(first, write)
        cluster.pass_ms(100)
        cluster.frames += held.held
    elif moment == "parked":
        first.session.blocked = True
        first.session.sent()
        first.session.hold()
        ticket = send(first, write)
        first.session.came_back()
        change_slots()
        lose_replies(cluster, number)
        first.session.blocked = False
    elif moment == "done":
        lose_replies(cluster, number)
        ticket = send(first, write)
        change_slots()
    else:
        if moment == "searching":
            held = HeldReads(cluster, b"SHOW")
        else:
            held = HeldForwards(cluster, number, until_locked=moment == "queued")
        ticket = send(first, write)
        cluster.run()
        assert held.held
        change_slots()
        held.release()
    cluster.pass_ms(100)
    cluster.edit = None
    assert other.ask("SET", "later", "1") == OK
    for peer in cluster.nodes.keys() - {number}:
        cluster.disconnect(number, peer)
        cluster.connect(number, peer)
    cluster.pass_ms(100)
    if counts and moment != "repetition-on-its-way":
        again = send(second, write)
        cluster.pass_ms(100)
    replies = {first.replies[ticket], *([second.replies[again]] if counts else [])}
    if change == "merge" and write.watched and replies == {b"*-1\r\n"}:
        # A merge forgets the versions of keys that do not exist.
        assert moment != "done"
    else:
        assert replies == {write.reply}
    assert other.ask("EXISTS", "later") == ONE
    assert cluster.idle()
