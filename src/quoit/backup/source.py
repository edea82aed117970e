"""Reads a store with the command HISTORY, and waits for it while nodes fail and leaders change."""

import time
from collections.abc import Callable
from typing import Any, Protocol

import msgspec
import redis
from redis.exceptions import NoPermissionError, TryAgainError

from quoit.backup.coverage import has_all_slots
from quoit.backup.errors import BackupError, Unavailable
from quoit.cluster.state import ClusterState, decode_cluster
from quoit.node.services.history import BasePart, Head, LogPart

__all__ = ["NO_BACKUP", "WAIT_S", "Gone", "Source"]

WAIT_S = 60.0
_PAUSE_S = 0.05
_SILENT_S = 2.0
NO_BACKUP = "no backup was made: "
_NOT_QUOIT = (
    "the server is not quoit, or is a release without backups. Check the address; "
    "`quoit copy` can save the keys of a Redis"
)


class Gone(Exception):
    """The store no longer has what was asked for."""


class Client(Protocol):
    """What a source needs of redis.Redis."""

    def execute_command(self, *words: Any) -> Any:
        """The reply to one command."""
        ...


class Source:
    """A store. All methods raise Unavailable if there is no progress for `wait_s` seconds, and the errors of
    redis-py if the client may not read the history.

    may_be_replaced  whether the records so far may come from several stores
    _say       is told why the source waits, once for each wait of more than a moment
    _said_end  the end of the last wait that was announced
    """

    def __init__(
        self, client: Client, wait_s: float = WAIT_S, say: Callable[[str], None] | None = None
    ) -> None:
        self._say = say
        self._said_end = 0.0
        self.client = client
        self.wait_s = wait_s
        self.may_be_replaced = False
        self._has_answered = False
        self._record = ClusterState()

    def begin(self) -> list[Head]:
        """The first heads of a run, which say what store it copies. This forgets an earlier copy of the
        record if another store may have had the address then."""
        heads = self.heads()
        record = self._ask_record()
        if not _lags_behind(record, self._record):
            self._record = record
        return heads

    def record(self) -> ClusterState:
        """The newest copy of the cluster's record so far. The node that answers now may be cut off."""
        record = self._ask_record()
        if record.version >= self._record.version:
            self._record = record
        return self._record

    def has_lost_keys(self) -> bool:
        """Whether damage has cost the node that answers some keys (runtime/lost.py), which a base leaves out.
        False if it runs an older release, or if the user has only the subcommands that a backup needs."""
        try:
            return bool(self._ask("LOST"))
        except NoPermissionError:
            return False
        except BackupError as error:
            reason = str(error).removeprefix(NO_BACKUP)
            if "unknown subcommand" in reason:
                return False
            raise type(error)(
                f"the store does not say whether it has lost keys: {reason}"
            ) from None

    def heads(self) -> list[Head]:
        """Heads that have all slots, and all writes that were acknowledged before this call."""
        end_s = time.monotonic() + self.wait_s
        while True:
            found = []
            for shard in self._ask("SHARDS"):
                try:
                    found.append(self.mark(shard))
                except Gone:
                    continue
            found = [head for head in found if head.position.given is None]
            if has_all_slots((head.position.slot_low, head.position.slot_high) for head in found):
                return found
            self.pause(end_s, "a split or a merge does not end")

    def mark(self, shard: int) -> Head:
        """Let the shard write an entry with a new moment. Raises Gone."""
        return msgspec.msgpack.decode(self._ask("PASS", shard), type=Head)

    def log(self, shard: int, after: int) -> LogPart:
        """Some entries after this index. Raises Gone."""
        return msgspec.msgpack.decode(self._ask("LOG", shard, after), type=LogPart)

    def base(self, shard: int, cursor: tuple[int, int, int] | None) -> BasePart:
        """A part of a base; the first one without a cursor. Raises Gone."""
        return msgspec.msgpack.decode(self._ask("BASE", shard, *(cursor or ())), type=BasePart)

    def pause(self, end_s: float, reason: str) -> None:
        """Wait before the next attempt, unless the monotonic clock has reached `end_s`."""
        if time.monotonic() >= end_s:
            raise Unavailable(NO_BACKUP + reason)
        waited_s = time.monotonic() - (end_s - self.wait_s)
        if self._say and waited_s >= _SILENT_S and end_s != self._said_end:
            self._said_end = end_s
            self._say(f"still waiting, for at most {self.wait_s:g} s: {reason}")
        time.sleep(_PAUSE_S)

    def _ask_record(self) -> ClusterState:
        record = decode_cluster(self._ask("RECORD"))
        if self._record.nodes and not _are_related(record, self._record):
            self.may_be_replaced = True
        return record

    def _ask(self, *words: Any) -> Any:
        end_s = time.monotonic() + self.wait_s
        while True:
            try:
                reply = self.client.execute_command("HISTORY", *words)
            except (redis.AuthenticationError, NoPermissionError):
                raise
            except (redis.ConnectionError, redis.TimeoutError) as error:
                if not self._has_answered:
                    raise  # The address is probably wrong.
                self.pause(end_s, str(error))
            except redis.ResponseError as error:
                if str(error).startswith("GONE"):
                    raise Gone(str(error)) from None
                if str(error).startswith("unknown command"):
                    raise BackupError(NO_BACKUP + _NOT_QUOIT) from None
                if not (isinstance(error, TryAgainError) or str(error).startswith("TRYAGAIN")):
                    raise BackupError(f"{NO_BACKUP}{error}") from None
                self.pause(end_s, str(error))
            else:
                self._has_answered = True
                return reply


def _are_related(record: ClusterState, other: ClusterState) -> bool:
    """Whether the records come from one store, or from copies of it. They do not name their store, but the
    nodes of two stores hardly come into their states in the same millisecond. Also False if every node has
    changed its state in between."""
    known = {(node.id, node.since_ms) for node in other.nodes}
    return any((node.id, node.since_ms) in known for node in record.nodes)


def _lags_behind(record: ClusterState, other: ClusterState) -> bool:
    """Whether `record` is an older one of the same cluster. A single node cannot lag, so it was set back."""
    return _are_related(record, other) and len(record.nodes) > 1 and record.version < other.version
