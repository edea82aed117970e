"""Whom a node trusts when it asks its own cluster: if the files on its machine are out of date, the
authorities that follow from its secret."""

import os
from collections.abc import Callable
from functools import partial
from typing import Any

from quoit.cli import credentials
from quoit.cli.admin_client import AdminError
from quoit.cli.config import WORKER, ServeConfig, secret_of
from quoit.wire.handshake import STRONG_SECRET_BYTES, secrets_in

__all__ = ["ask_as_newcomer", "ask_own_cluster", "authorities_of", "own_authorities"]


def authorities_of(config: ServeConfig, cluster_id: str) -> str:
    """The cluster's authorities in PEM. With them, a node talks only to those who have the secret."""
    from quoit.runtime.authority import Authority

    lines = secrets_in(secret_of(config, cluster_id))
    return "".join(Authority(one, cluster_id).certificate for one in lines)


def own_authorities(config: ServeConfig, cluster_id: str) -> str:
    """The authorities of the node's secret, or "" if it cannot have TLS."""
    has_tls = not config.plain and len(config.secret) >= STRONG_SECRET_BYTES
    return authorities_of(config, cluster_id) if has_tls else ""


def ask_own_cluster(request: Callable[[], Any], authorities: Callable[[], str]) -> Any:
    """The result of `request`. After a refusal, this tries the `authorities` of the node's secret, if it has
    any, and keeps them if they fit. While the node was away, `plain` may have been turned off, or the secret
    may have changed. Its record and `ca.pem` may stay out of date until it gets this answer."""
    try:
        return request()
    except PermissionError as refusal:
        before, own = credentials.known.ca, authorities()
        if not own:
            raise
        credentials.known.ca = own
        try:
            return request()
        except (AdminError, OSError, ValueError):
            credentials.known.ca = before  # The other nodes may have no TLS.
            raise refusal from None


def ask_as_newcomer(config: ServeConfig, request: Callable[[], Any]) -> Any:
    """The result of a new node's `request` to the node at `join`. A worker learns from its machine's files
    whom to trust, and the other workers may not have renewed these yet."""
    if WORKER not in os.environ:
        return request()
    return ask_own_cluster(request, partial(own_authorities, config, config.cluster_id))
