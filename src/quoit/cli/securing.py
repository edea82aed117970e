"""Completes the settings of a node that other machines can reach, and that lacks a password or a secret.

A new cluster makes both. A node that joins with a token gets them from the cluster, after the token's
fingerprint has shown that it is the right one. Both are kept in the data directory, as `secret` and
`password`; the workers of a machine share those of its directory. Such a node is *secured*: it listens on all
addresses, its admin port is protected instead of hidden, and its cluster begins with `plain` off.

Settings that have all they need stay as they are, but with `auto_join` the node is secured all the same.
"""

import hmac
import os
import secrets
import socket
import ssl
import time
from contextlib import suppress
from pathlib import Path
from typing import Any

import msgspec

from quoit.base.errors import BadRequest, QuoitError
from quoit.base.words import ANYWHERE
from quoit.cli.admin_client import AdminError, ask, fetch_authorities
from quoit.cli.config import WORKER, ServeConfig, is_exposed, node_options, settled, typed
from quoit.cli.credentials import known
from quoit.cli.join import failure_kind
from quoit.cli.listening import Unusable, first_known, known_cluster
from quoit.cli.password import without_password
from quoit.cli.serve_config import HOST_PLACEHOLDER
from quoit.cluster.state import ClusterState
from quoit.data.users import DEFAULT, is_undecided
from quoit.gateways.admin.access import is_loopback
from quoit.gateways.admin.keys import key_of
from quoit.runtime import pem
from quoit.runtime.disk import PatientDisk, RealDisk
from quoit.runtime.encryption import write_ca
from quoit.runtime.nodes_file import ClusterView, view_file
from quoit.runtime.options import NodeOptions, TlsOptions
from quoit.runtime.paths import is_file, matching, may_exist
from quoit.runtime.record_file import read_record
from quoit.storage.small_file import replace_file
from quoit.wire.handshake import STRONG_SECRET_BYTES

__all__ = [
    "Protection",
    "has_weak_password",
    "needs_password",
    "plain_is_off",
    "protect",
    "stored_record",
]

_NAMES = ("secret", "password")
_PATIENCE_S = {"TOKEN_NEEDED": 3.0, "NOT_YET": 15.0}
"""How long to ask again after these errors: a new token has to reach the node, or that waits for a leader."""


class Protection(msgspec.Struct, kw_only=True):
    """How a node is protected."""

    values: dict[str, Any]
    """The settings, completed."""
    home: Path
    """The directory of `secret`, `password` and `ca.pem`."""
    secured: bool = False
    """Whether quoit has provided the secret or the password, or other machines may join by themselves."""
    new: dict[str, str] = {}
    """The files that this start adds to `home`, by name."""
    absent: tuple[str, ...] = ()
    """The files that this start would have read or kept, if `home` had had them."""
    shares_ca: bool = False
    """Whether new workers need the authority that the token has named. Only their supervisor fetches it."""
    on_command_line: bool = False
    """Whether the password is where other accounts can see it."""
    password_ignored: bool = False
    """Whether the cluster's record is known to have another password for `default`."""
    has_failed_to_join: bool = False
    """Whether the node would begin a cluster of its own with what it has got from another one."""

    def check_unchanged(self) -> None:
        """Raise Unusable if one of the `absent` files has appeared, unless it is the one that `save` writes.
        The node would otherwise replace that secret or password, or serve its data without it."""
        for name in self.absent:
            if is_file(self.home / name) and not self._is_saved(name):
                raise Unusable(
                    f"{self.home / name} has appeared during the start, perhaps because its disk was "
                    "mounted late; start the node again"
                )

    def _is_saved(self, name: str) -> bool:
        """Whether the file has what `save` writes. That may have white space, which reading drops."""
        text = pem.trimmed(self.new.get(name, "").encode())
        with suppress(QuoitError, OSError):
            return name in self.new and pem.trimmed(pem.read(str(self.home / name))) == text
        return False

    def save(self) -> None:
        """Write the new files, durably, for their owner alone. Raises DiskFault, or Unusable as
        `check_unchanged` does."""
        self.check_unchanged()
        for name, text in self.new.items():
            replace_file(RealDisk(str(self.home)), name, f"{text}\n".encode())
        if (self.new or self.shares_ca) and known.ca:
            RealDisk(str(self.home))  # This creates the directory.
            with suppress(OSError):  # Workers need it to join. The node writes it as well.
                write_ca(str(self.home / "ca.pem"), known.ca)

    def has_stored(self, name: str, text: str) -> bool:
        """Whether the file `secret` or `password` has this text. The settings may have another one."""
        file = self.home / name
        with suppress(QuoitError, OSError):
            return file.is_file() and _stored(file) == text
        return False

    def options(self, config: ServeConfig, *, tls_only: bool = False) -> NodeOptions:
        """The options for the runtime, with those for TLS. With `tls_only`, even a node that is not secured
        refuses plain connections until it has the cluster's record."""
        options = node_options(config)
        options.tls, options.why_no_tls = self.tls(config)
        if (self.secured or tls_only) and options.tls is not None and options.tls.authority:
            options.node = msgspec.structs.replace(options.node, plain=False)
            options.secured = self.secured
        return options

    def tls(self, config: ServeConfig) -> tuple[TlsOptions | None, str]:
        """The node's TLS, if it has any, and why it has none between nodes although it should."""
        exposed = is_exposed(config) or not is_loopback(config.admin_host)
        if config.plain:
            return None, "it was started with --plain" if exposed else ""
        asked = config.tls_names or config.tls_cert_file or "." in config.join_token
        if not (exposed or asked or self.secured or plain_is_off(config.data_dir)):
            return None, ""
        strong = len(config.secret) >= STRONG_SECRET_BYTES
        why = "" if strong else f"it needs a secret of at least {STRONG_SECRET_BYTES} characters"
        if not strong and not config.tls_cert_file:
            return None, why
        stored = self.home / "secret"
        return TlsOptions(
            ca_file=str(self.home / "ca.pem"),
            authority=strong,
            secret_file=config.secret_file
            or (str(stored) if self.secured and may_exist(stored) else ""),
            cert_file=config.tls_cert_file,
            key_file=config.tls_key_file,
            names=tuple(config.tls_names),
        ), why


def protect(values: dict[str, Any], flags: dict[str, Any]) -> Protection:
    """Complete the values from all sources, of which `flags` come from the command line. Writes nothing.
    Raises BadRequest if they are invalid, or if a token is of no use."""
    config = typed(values)
    worker = WORKER in os.environ
    home = Path(config.data_dir).parent if worker else Path(config.data_dir)
    # A pipe can be read only once.
    values = {key: value for key, value in values.items() if not _is_pipe(key, config)}
    values.update({name: getattr(config, name) for name in _NAMES if getattr(config, name)})
    first = Path(config.data_dir)
    if config.workers > 1:
        first /= f"worker-{first_known(first, config.workers)[0] + 1}"
    view = known_cluster(first)
    _refuse_placeholder(config, view)
    if "." in config.join_token and config.join.startswith("http://"):
        # Such a token gives access to the secret, so it may only be sent with TLS. Later starts with the same
        # settings ask that address for the other nodes, and it may refuse plain requests.
        values["join"] = config.join.removeprefix("http://")
        config = msgspec.structs.replace(config, join=values["join"])
    missing = [name for name in _NAMES if not getattr(config, name)]
    provided = {name: _stored(home / name) for name in missing if is_file(home / name)}
    absent = [name for name in missing if name not in provided]
    new: dict[str, str] = {}
    ignored = shares_ca = False
    if view is None and config.join and "." in config.join_token and not worker:
        # Find mistakes in the settings before the cluster is asked.
        settled({**values, **dict.fromkeys(missing, "?" * STRONG_SECRET_BYTES)})
        given = _from_cluster(config, missing, provided)
        new = {name: given[name] for name in missing if given}
        ignored, shares_ca = new.get("password") == "", config.workers > 1
        # This start's own password may have been exported for other commands, and be absent from the next.
        if "password" in new or (given and not os.path.lexists(home / "password")):
            new["password"] = given["password"] or secrets.token_hex(16)
    elif is_exposed(config) and (config.auto_join or not config.join):
        alone = len(config.peers) <= 1 and (view is None or len(view.nodes) <= config.workers)
        new = _made(config, provided, alone=alone, founds=view is None)
    absent += [name for name in new if name not in missing and not is_file(home / name)]
    provided.update({name: new[name] for name in missing if name in new})
    values.update(provided)
    for name in provided:
        values.pop(f"{name}_file", None)
    secured = bool(provided) or (config.auto_join and is_exposed(config))
    if secured and is_exposed(config):
        _open_up(values, config)
    if not config.plain and not known.ca:
        pinned = "." in config.join_token and view is None
        is_added = worker and view is None and bool(config.join)
        if provided or pinned or plain_is_off(first) or (is_added and _workers_need_tls(home)):
            with suppress(OSError, ValueError):
                known.ca = (home / "ca.pem").read_text()
    if known.ca:
        known.password, known.token = values.get("password", ""), config.join_token
    secret = values.get("secret", "").encode("utf-8", "surrogateescape")
    known.node_key = key_of(secret, "node") if secret else ""
    founds_alone = view is None and not (config.join or config.auto_join or config.peers)
    has_got_files = all(is_file(home / name) for name in ("secret", "ca.pem"))
    return Protection(
        values=values, home=home, secured=secured, new=new, absent=tuple(absent), shares_ca=shares_ca,
        on_command_line="password" in flags, password_ignored=ignored,
        has_failed_to_join=founds_alone and has_got_files,
    )  # fmt: skip


def _refuse_placeholder(config: ServeConfig, view: ClusterView | None) -> None:
    """Raise BadRequest if the command of `quoit node token` was pasted as it is. A member that has this host
    already must still start."""
    before = [node.host for node in view.nodes if node.id == view.own] if view else []
    if config.join and config.host == HOST_PLACEHOLDER and config.host not in before:
        token = "" if view else ", and the token was not used"
        raise BadRequest(
            f"replace {HOST_PLACEHOLDER} with the name or address at which the other nodes reach this "
            f"machine; nothing was changed{token}"
        )


def _is_pipe(key: str, config: ServeConfig) -> bool:
    return key in ("secret_file", "password_file") and Path(getattr(config, key)).is_fifo()


def _stored(path: Path) -> str:
    text = pem.trimmed(pem.read(str(path))).decode("utf-8", "surrogateescape")
    if not text:
        raise BadRequest(f"{path} is empty; copy it from another node of the cluster")
    return text


def plain_is_off(data_dir: str | Path, *, at_first: bool = False) -> bool:
    """Whether the copy of the cluster's record in this directory has the setting `plain` off. `at_first` is
    the answer while there is none."""
    record = stored_record(data_dir)
    return at_first if record is None or record == ClusterState() else not record.settings.plain


def _workers_need_tls(home: Path) -> bool:
    """Whether a worker of this machine knows that the setting `plain` is off. A new one has no record yet."""
    with suppress(OSError):  # The worker with that directory reports it.
        return any(map(plain_is_off, matching(home, "worker-*[0-9]")))
    return False


def needs_password(config: ServeConfig) -> bool:
    """Whether clients must log in. The node's copy of the cluster's record overrules its settings."""
    record = stored_record(config.data_dir)
    user = record.users.get(DEFAULT) if record is not None else None
    if user is None or (user.on and is_undecided(user)):
        return bool(config.password)
    return not (user.on and user.nopass)


def stored_record(data_dir: str | Path) -> ClusterState | None:
    """The copy of the cluster's record in this directory, or None if it has no readable one."""
    if view_file(data_dir) is None:
        return None
    with suppress(QuoitError):  # The node reports that when it opens the directory.
        return read_record(PatientDisk(str(data_dir)))
    return None


def _made(
    config: ServeConfig, stored: dict[str, str], *, alone: bool, founds: bool
) -> dict[str, str]:
    """What a node lacks and may make by itself. It must not differ from what the other nodes have."""
    secret = config.secret or stored.get("secret", "")
    if config.password and config.workers == 1:
        return {}
    new = {}
    if not secret and alone:
        secret = new["secret"] = secrets.token_hex(32)
    has_password = config.password or "password" in stored
    if not has_password and len(secret) >= STRONG_SECRET_BYTES and (alone or founds):
        # Founders that share a secret get the same password.
        new["password"] = _password_from(secret.split()[0])
    return new


def _password_from(word: str) -> str:
    key = word.encode("utf-8", "surrogateescape")
    return hmac.new(key, b"quoit password 1", "sha256").hexdigest()[:32]


def has_weak_password(config: ServeConfig) -> bool:
    """Whether the password was made from a short word of the secret. Nodes cannot use the whole secret
    instead, because one with a new disk must make the same password as the founders did."""
    short = (word for word in config.secret.split() if len(word) < STRONG_SECRET_BYTES)
    return config.password in map(_password_from, short)


def _open_up(values: dict[str, Any], config: ServeConfig) -> None:
    """Choose the addresses of a secured node. A machine's own name often means a loopback address to it."""
    if config.host in ANYWHERE:
        values["host"] = socket.gethostname()
    values["listen"] = config.listen or ANYWHERE[":" in config.host]
    if not config.plain:
        values.setdefault("admin_host", values["listen"])


def _from_cluster(
    config: ServeConfig, missing: list[str], stored: dict[str, str]
) -> dict[str, str]:
    """Check that the node at `join` has the token's authority, and only then ask it for the secret and the
    password, unless neither is `missing`. `stored` is what an earlier start has got."""
    from quoit.runtime.authority import fingerprint_of

    if config.plain:
        raise BadRequest("this token is for a cluster with TLS; leave out --plain")
    try:
        shown = pem.certificates(fetch_authorities(config.join)["pem"].encode(), config.join)
        wanted = config.join_token.rpartition(".")[2]
        fitting = [one for one in shown if wanted and fingerprint_of(one) == wanted]
        if not fitting:
            raise BadRequest(
                f"{config.join} does not belong to the cluster that made this token, or the token is "
                "incomplete; nothing was sent to it"
            )
        known.ca, known.token = ssl.DER_cert_to_PEM_cert(fitting[0]), config.join_token
        return _ask_for_secrets(config.join) if missing else {}
    except AdminError as error:
        if error.code == "TOKEN_USED" and len(stored) == len(missing):
            return {}  # This node may have used it, and missed the answer.
        raise failure_kind(error)(f"the cluster does not let this node join: {error}") from None
    except (OSError, ValueError) as error:
        raise failure_kind(error)(
            f"no node of a cluster answers with TLS at {without_password(config.join)}: {error}; give "
            "--join the admin address of a running node, as `quoit node token` prints it"
        ) from None


def _ask_for_secrets(join: str) -> dict[str, str]:
    began = time.monotonic()
    while True:
        try:
            given: dict[str, str] = ask(join, "/v1/secrets", {}, 10.0)
            return given
        except AdminError as error:
            if time.monotonic() - began >= _PATIENCE_S.get(error.code, 0.0):
                raise
            time.sleep(0.3)
