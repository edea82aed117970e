"""Puts back the elements that blocking commands have taken for clients that will never get them.

Nobody waits for the reply to these commands, so nobody else would repeat them. If the outcome of a pop is
unknown, the node first sends it again, until the leader answers from its receipt or runs it. Then it pushes
what the pop has taken, and repeats that in the same way. The receipts make each of them count once.

Nothing is repeated for a client that counts its commands. It may have got the element through another node,
and only the leader of that time knows (shard/receipts.py).
"""

from quoit.data.table import COMMANDS
from quoit.node.dispatcher import UNKNOWN, Dispatcher
from quoit.node.session import Pipeline
from quoit.shard.batch import SPANNING, Transaction
from quoit.shard.items import Item, Origin
from quoit.shard.receipts import FORGET_MS, Once

__all__ = ["RETURNABLE", "Return", "Returns"]

RETURNABLE = ("BLPOP", "BRPOP", "BLMPOP", "BZPOPMIN", "BZPOPMAX", "BZMPOP")
"""What these have taken can be put back. It is safe in another list or in a group after the others."""
_PATIENCE_US = FORGET_MS * 250
"""How long a command is repeated. Its receipt lives much longer."""
_REFUSALS = (b"-BUSY", b"-CLUSTERDOWN", b"-DISKFULL")


class Returns:
    """The elements that are on their way back from one node.

    paused  the returns whose latest command has failed. They go on when `resume` is called
    _count  the newest number of a command
    """

    def __init__(self, commands: Dispatcher) -> None:
        self.commands = commands
        self.paused: list[Return] = []
        self._count = 0

    def number(self, pipeline: Pipeline) -> Once | None:
        """What makes the pipeline's next write recognizable; None if the cluster's level is too low. The node
        needs this even while it leads the shard, because it may lose the leadership before the commit."""
        self._count += 1
        return pipeline.numbering.forwarded(self._count) if pipeline.numbering else None

    def send(self, item: Item) -> None:
        """Run a command, as a transaction if its keys are in several shards."""
        shards = self.commands.router.shards_of(item.db, item.spec, item.args)
        if len(shards) > 1:
            commands = [(item.db, item.spec, item.args)]
            item = item.becomes(SPANNING, Transaction({}, commands, alone=True))
        self.commands.dispatch(shards[0], item, False)

    def resume(self) -> None:
        """Repeat the commands that have failed."""
        paused, self.paused = self.paused, []
        for one in paused:
            one.repeat()


class Return(Origin):
    """One element, or those of one command, on the way back. It keeps the pipeline of the blocking command.

    db, args  the command under way: first the pop, then the push
    once      its number, or None
    sent_us   when it was sent first
    """

    __slots__ = ("_owner", "args", "db", "once", "returns", "sent_us")

    def __init__(self, returns: Returns, owner: Pipeline, db: int, pop: list[bytes]) -> None:
        self.returns = returns
        self._owner = owner
        self.db = db
        self.args = pop
        self.once: Once | None = None
        self.sent_us = 0

    @property
    def owner(self) -> Pipeline:
        """See Origin."""
        return self._owner

    def find_out(self, once: Once, sent_us: int) -> None:
        """Learn what the pop with this number has taken, and put that back."""
        self.once, self.sent_us = once, sent_us
        self.returns.paused.append(self)

    def put_back(self, reply: bytes) -> None:
        """Put back what the pop has taken according to its reply."""
        self.args = _push(self.args, reply)
        self.once = self.returns.number(self._owner)
        self.sent_us = self.returns.commands.clock.now_us()
        self._send()

    def put_back_counted(self, reply: bytes, once: Once, first_key: bytes) -> None:
        """The same if the client has numbered the pop. The leader knows by the pipeline who has got the
        element, and refuses the push if somebody else has it, too."""
        db, commands = self.db, self.returns.commands
        self.args = push = _push(self.args, reply)
        item = Item(self, 0, COMMANDS[push[0]], push, db, 2)
        item.once = Once(once.place, once.number, gives_back=True)
        # The receipt is in the shard of the first key.
        home = commands.router.shard(db, first_key)
        if home != commands.router.shard(db, push[1]):
            first = (db, COMMANDS[b"EXISTS"], [b"EXISTS", first_key])
            item = item.becomes(SPANNING, Transaction({}, [first, (db, item.spec, push)]))
        commands.dispatch(home, item, False)

    def repeat(self) -> None:
        """Send the command again, unless it is too old for that."""
        if self.returns.commands.clock.now_us() < self.sent_us + _PATIENCE_US:
            if self.once is not None:
                self.once = Once(self.once.place, self.once.number, is_again=True)
            self._send()

    def _send(self) -> None:
        spec = COMMANDS[self.args[0].upper()]
        self.returns.send(Item(self, 0, spec, self.args, self.db, 2, self.once))

    def deliver(self, ticket: int, reply: bytes) -> None:
        """See Origin."""
        if not self.sent_us:
            return  # The client counts its commands.
        if reply.startswith(_REFUSALS) or (reply == UNKNOWN and self.once is not None):
            self.returns.paused.append(self)
        elif (
            self.args[0].upper().decode() in RETURNABLE and reply[:1] == b"*" and reply[1:2] != b"-"
        ):
            self.put_back(reply)


def _push(pop: list[bytes], reply: bytes) -> list[bytes]:
    """The command that puts back what a blocking command has taken."""
    name = pop[0].upper()
    key, *taken = _strings(reply)
    if name.startswith(b"BZ"):
        pairs = zip(taken[::2], taken[1::2], strict=True)
        return [b"ZADD", key, *(word for member, score in pairs for word in (score, member))]
    left = name == b"BLPOP" or (name == b"BLMPOP" and pop[3 + int(pop[2])].upper() == b"LEFT")
    return [b"LPUSH" if left else b"RPUSH", key, *reversed(taken)]


def _strings(reply: bytes) -> list[bytes]:
    """All strings and numbers in a reply, however deep they are in its arrays."""
    found = []
    at = 0
    while at < len(reply):
        end = reply.index(b"\r\n", at)
        kind, head = reply[at : at + 1], reply[at + 1 : end]
        at = end + 2
        if kind == b"$":
            found.append(reply[at : at + int(head)])
            at += int(head) + 2
        elif kind != b"*":
            found.append(head)
    return found
