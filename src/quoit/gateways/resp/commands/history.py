"""HISTORY: what `quoit backup` reads from a store. Except for LOST and SHARDS, each reply is one string of
msgpack. node/services/history.py defines them, and RECORD is the cluster's record (cluster/state.py)."""

from typing import TYPE_CHECKING

import msgspec

from quoit.base.slots import META_SHARD
from quoit.cluster.state import encode_cluster
from quoit.data.commands.parse import integer
from quoit.data.errors import CommandError
from quoit.gateways.resp.own import own
from quoit.node.router import UNHEARD
from quoit.node.services.history import BASE, LOG, PASS, Question
from quoit.wire import resp

if TYPE_CHECKING:
    from quoit.gateways.resp.connection import RespConnection

__all__: list[str] = []

_HELP = (
    "HISTORY <subcommand> [<arg> [value] [opt] ...]. Subcommands are:",
    "BASE <shard> [<node> <copy> <part>]",
    "    The first part of a copy of the shard, or the part that the one before has named.",
    "LOG <shard> <index>",
    "    Some of the shard's committed entries after this one.",
    "LOST",
    "    1 if damage to this node's disk has cost keys and the loss is not accepted yet, otherwise 0.",
    "PASS <shard>",
    "    Writes an entry that changes nothing, and says how far the shard is then.",
    "RECORD",
    "    The cluster's record, with its users and settings.",
    "SHARDS",
    "    The ids of the shards, as far as this node knows them.",
    "HELP",
    "    Prints this help.",
)
_KINDS = {b"BASE": BASE, b"LOG": LOG, b"PASS": PASS}


@own(
    "HISTORY",
    -2,
    group="server",
    flags=("admin",),
    subcommands={"BASE": -3, "HELP": 2, "LOG": 4, "LOST": 2, "PASS": 3, "RECORD": 2, "SHARDS": 2},
    summary="Reads the data and the logs of the shards, for backups.",
)
def history(connection: "RespConnection", args: list[bytes], ticket: int) -> bytes | None:
    """HISTORY subcommand."""
    name, member, commands = args[1].upper(), connection.host.member, connection.host.commands
    if name == b"HELP":
        return resp.simple_array(_HELP)
    if not member.history.is_kept:
        raise CommandError("ERR a store in memory has no history; use a directory or a cluster")
    if name == b"LOST":
        return resp.integer(1 if member.lost else 0)
    if name == b"SHARDS":
        # A backup asks this before it reads the shards, and RECORD afterwards.
        member.users.cluster.ask_peers()
        connection.kick()
        return resp.array(
            [resp.integer(one) for one in commands.router.all_shards if one != UNHEARD]
        )
    if name == b"RECORD":
        if not member.users.has_record:
            raise CommandError("TRYAGAIN this node does not have the cluster's record yet")
        record = msgspec.structs.replace(member.users.cluster.state, tokens={}, jobs=())
        return resp.bulk(encode_cluster(record))
    question = _question(_KINDS[name], [integer(word) for word in args[2:]])
    if ticket < 0:
        raise CommandError("ERR the history cannot be read inside a transaction")

    def go_on(reply: bytes) -> bytes:
        connection.completing = False
        return reply

    # The client's next commands wait, so that it has only one part under way.
    connection.completing = True
    connection.change_reply(ticket, go_on)
    member.history.ask(question, lambda reply: commands.reply(connection.session, ticket, reply))
    connection.kick()
    return None


def _question(kind: int, numbers: list[int]) -> Question:
    shard, *rest = numbers
    if min(numbers) < 0 or shard == META_SHARD or (kind == BASE and len(rest) not in (0, 3)):
        raise CommandError("ERR syntax error")
    if kind == BASE and rest:
        return Question(kind, shard, cursor=(rest[0], rest[1], rest[2]))
    return Question(kind, shard, rest[0] if rest else 0)
