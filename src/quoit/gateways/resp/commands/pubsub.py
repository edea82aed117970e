"""SUBSCRIBE, PUBLISH and their relatives. A node knows the subscribers of the whole cluster
(node/services/channels.py). Clients can also subscribe to the channels of Redis Sentinel
(sentinel_events.py)."""

from functools import partial
from typing import TYPE_CHECKING

from quoit.base import limits
from quoit.data.glob import Glob
from quoit.gateways.resp.own import own
from quoit.gateways.resp.subscriptions import Subscriptions
from quoit.node.services.channels import CHANNEL, SHARDED
from quoit.wire import resp

if TYPE_CHECKING:
    from quoit.gateways.resp.connection import RespConnection

__all__: list[str] = []


@own(
    "PUBLISH",
    3,
    group="pubsub",
    since="2.0.0",
    flags=("fast",),
    summary="Sends a message to all clients that have subscribed to a channel, on all nodes.",
)
@own(
    "SPUBLISH",
    3,
    keys=(1, 1),
    group="pubsub",
    since="7.0.0",
    flags=("fast",),
    summary="Sends a message to a sharded channel, which is a channel with a name space of its own.",
)
def publish(connection: "RespConnection", args: list[bytes], ticket: int) -> bytes | None:
    """PUBLISH channel message. Returns how many subscriptions get it."""
    kind = CHANNEL if args[0].upper() == b"PUBLISH" else SHARDED

    def run() -> bytes:
        # A transaction has no ticket for its commands, and has already made its changes.
        if ticket >= 0 and not connection.session.may_publish(ticket):
            return b"-ERR this connection is being closed; nothing was published\r\n"
        connection.kick()
        channels, name = connection.host.member.channels, kind + args[1]
        if connection.takes_turns:
            return resp.integer(channels.publish(name, args[2]))
        channels.publish_all([(name, args[2])])
        return resp.integer(channels.receivers(name))

    # Subscribers look at what the client has written before.
    return connection.run_in_order(ticket, run)


def subscribe(connection: "RespConnection", args: list[bytes], ticket: int) -> bytes | None:
    """SUBSCRIBE channel [channel ...], and the same with patterns and sharded channels."""
    found = connection.subscriptions or Subscriptions(connection)
    if not found.has_room(len(args) - 1):
        return b"-ERR too many subscriptions\r\n"
    if max(map(len, args)) > limits.KEY_BYTES_MAX:
        return b"-ERR the name of a channel is too long\r\n"
    verb = args[0].lower()
    if verb == b"psubscribe":
        Glob(max(args[1:], key=len))  # This raises CommandError if it is too long.
    if connection.subscriptions is None:
        connection.subscriptions = found
        connection.refresh()
    connection.gateway.events.subscribed(connection, verb, args[1:])
    names, reply = found.add(verb, args[1:], connection.session.proto)
    if not names:
        return reply
    connection.holds_more()
    connection.kick()
    channels = connection.host.member.channels
    if channels.subscribe(found, names, partial(connection.end_delay, ticket)):
        return reply
    connection.delay(ticket, lambda: reply, len(reply))
    return None


def unsubscribe(connection: "RespConnection", args: list[bytes], ticket: int) -> bytes:
    """UNSUBSCRIBE [channel ...], and the same with patterns and sharded channels."""
    found = connection.subscriptions or Subscriptions(connection)
    names, reply = found.remove(args[0].lower(), args[1:], connection.session.proto)
    if names:
        connection.kick()
        connection.host.member.channels.unsubscribe(found, names)
    if not found:
        connection.unsubscribe()
    return reply


for _name, _since, _what in (
    ("SUBSCRIBE", "2.0.0", "channels"),
    ("PSUBSCRIBE", "2.0.0", "all channels that match a pattern"),
    ("SSUBSCRIBE", "7.0.0", "sharded channels"),
):
    _keys = (1, -1) if _name == "SSUBSCRIBE" else (0, 0)
    own(
        _name,
        -2,
        keys=_keys,
        group="pubsub",
        since=_since,
        flags=("no_multi",),
        summary=f"Subscribes to {_what}.",
    )(subscribe)
    own(
        _name.replace("SUB", "UNSUB"),
        -1,
        keys=_keys,
        group="pubsub",
        since=_since,
        flags=("no_multi",),
        summary=f"Ends subscriptions to {_what}, or all of this kind.",
    )(unsubscribe)


@own(
    "PUBSUB",
    -2,
    group="pubsub",
    since="2.8.0",
    subcommands={
        "CHANNELS": -2, "HELP": 2, "NUMPAT": 2, "NUMSUB": -2, "SHARDCHANNELS": -2, "SHARDNUMSUB": -2,
    },
    summary="What the clients of all nodes have subscribed to.",
)  # fmt: skip
def pubsub(connection: "RespConnection", args: list[bytes], ticket: int) -> bytes:
    """PUBSUB subcommand."""
    name = args[1].upper()
    channels = connection.host.member.channels
    if name == b"HELP":
        return resp.simple_array(_HELP)
    if name == b"NUMPAT":
        return resp.integer(channels.patterns())
    kind = SHARDED if name.startswith(b"SHARD") else CHANNEL
    rights = connection.rights

    def is_shown(word: bytes) -> bool:
        return rights is None or (rights.may_hear(word) and not rights.hides(word))

    if name.endswith(b"NUMSUB"):
        parts = []
        for word in args[2:]:
            count = channels.subscribers(kind + word)
            parts += [resp.bulk(word), resp.integer(count if count and is_shown(word) else 0)]
        return resp.array(parts)
    matches = Glob(args[2]).matches if len(args) > 2 else lambda word: True
    found = channels.subscriptions(kind)
    return resp.bulk_array([word for word in found if is_shown(word) and matches(word)])


_HELP = (
    "PUBSUB <subcommand> [<arg> [value] [opt] ...]. Subcommands are:",
    "CHANNELS [<pattern>]",
    "    The channels with subscribers, on all nodes.",
    "NUMPAT",
    "    The number of patterns to which clients have subscribed.",
    "NUMSUB [<channel> ...]",
    "    The number of subscribers of each channel.",
    "SHARDCHANNELS [<pattern>]",
    "    Like CHANNELS, for sharded channels.",
    "SHARDNUMSUB [<shardchannel> ...]",
    "    Like NUMSUB, for sharded channels.",
    "HELP",
    "    Prints this help.",
)
