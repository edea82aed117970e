"""What a process needs to run a node. The command line fills it in (cli/config.py)."""

from collections.abc import Callable

import msgspec

from quoit.node.config import NodeConfig
from quoit.runtime.described import Described

__all__ = ["NodeOptions", "TlsOptions"]


class TlsOptions(msgspec.Struct, frozen=True, kw_only=True):
    """Where the certificates of a node come from."""

    ca_file: str
    """The node writes the certificates of its authorities here."""
    authority: bool = True
    """Whether the secret is strong enough for an authority. If not, only `cert_file` gives TLS."""
    secret_file: str = ""
    """The file of the secret, which the node reads again when it changes."""
    cert_file: str = ""
    """A company's certificate for clients and the admin port."""
    key_file: str = ""
    """Its key, unless that is in the same file."""
    names: tuple[str, ...] = ()
    """Further host names and addresses for the node's own certificate."""


class NodeOptions(msgspec.Struct, kw_only=True):
    """The settings of a node, and those that only the runtime needs."""

    node: NodeConfig
    """The driver completes it at the start with what the data directory says of the cluster."""
    secret: bytes
    """The cluster's secret, or several in lines of their own (`secrets_in` in wire/handshake.py)."""
    data_dir: str
    host: str = "127.0.0.1"
    """The address on which the node listens for its peers. They may reach it at another one."""
    peer_port: int = 7401
    """The port on which it listens for them. With 0, it does not listen, because it has no peers."""
    cache_bytes: int = 128 * 1024 * 1024
    """The size of the cache for records that are used often."""
    engine: str = "rocks"
    """`rocks`, or `memory` for tests."""
    restores: bool = False
    """Whether a new directory is for a restored or rescued store (node/rollback_guard.py)."""
    tls: TlsOptions | None = None
    """None if the node has no TLS."""
    why_no_tls: str = ""
    """Why other machines reach this node, or its peers do, without TLS; "" if they do not."""
    secured: bool = False
    """Whether quoit has secured the node by itself (cli/securing.py)."""
    ports_opened_us: int | None = None
    """When a new node opened its ports (cli/listening.py). None if they are not open before it serves."""
    expects_data: bool = False
    """Whether the node has found or joined its cluster during this start, so its directory cannot be new."""
    allows_file_store: bool = True
    """Whether the node may serve a store that a `file:` client has created (cli/empty_directory.py)."""
    shown: Callable[[], list[Described]] = list
    """Returns the settings of `quoit serve` for people, without secrets."""

    @property
    def has_secret(self) -> bool:
        """False if the cluster's name, which anybody can guess, takes the place of the secret."""
        return self.secret != self.node.cluster_id.encode("utf-8", "surrogateescape")
