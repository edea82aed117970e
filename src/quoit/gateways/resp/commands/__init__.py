"""The commands that the gateway answers itself. Importing this package registers them."""

from quoit.gateways.resp.commands import (
    acl,
    basic,
    client,
    cluster,
    command,
    config,
    history,
    info,
    module,
    pubsub,
    sentinel,
    server,
    slow,
    transactions,
    unsupported,
)

__all__ = [
    "acl",
    "basic",
    "client",
    "cluster",
    "command",
    "config",
    "history",
    "info",
    "module",
    "pubsub",
    "sentinel",
    "server",
    "slow",
    "transactions",
    "unsupported",
]
