"""Changed keys from keyspace notifications, for sources without a replication stream.

Notifications say nothing about FLUSHALL, or about what consumer groups read and acknowledge. The last pass of
a copy makes up for that. If they are off, the copy switches them on and later off again. The ledger has the
old setting, so the next run puts it back if this one is killed.
"""

import json
import time

from quoit.copying.changes import Line, Listener, Wants
from quoit.copying.copier import patiently
from quoit.copying.errors import Refused, Unsuitable
from quoit.copying.ledger import Ledger
from quoit.copying.store import Store

__all__ = ["SETTING", "Notifications", "restore_setting"]

SETTING = "notify-keyspace-events"
_GET = ("CONFIG", "GET", SETTING)
_CHANNELS = "__keyspace@*__:*"
_NEEDED = "Kg$lshzxet"
_WITHOUT_WRITER = frozenset((b"expired", b"hexpired", b"del", b"evicted", b"keymiss"))
"""Events that also occur while no client writes. `del` follows the expiry of a hash's last field."""
_CHECK_S = 1.0
_CATCH_UP_S = 2.0


def _setting(source: Store) -> str | None:
    """The source's setting, or None if it does not tell. Raises Unreachable."""
    db = source.db or 0
    (reply,) = source.ask(db, [_GET])
    if source.is_quoit and _shown(reply) == "":
        # A node that has just started shows no flags until its peers have told it. DBSIZE waits for them.
        # In the same pipeline, CONFIG would not wait for DBSIZE.
        source.ask(db, [("DBSIZE",)])
        (reply,) = source.ask(db, [_GET])
    return _shown(reply)


def _shown(reply: object) -> str | None:
    return reply[1].decode() if isinstance(reply, list) and reply else None


def _flags(setting: str) -> set[str]:
    return set(setting.replace("A", "g$lshzxetd"))


def restore_setting(source: Store, ledger: Ledger) -> None:
    """Undo what this run or an earlier one has done to the setting, unless somebody has changed it since."""
    if noted := ledger.recall(SETTING):
        found, ours = json.loads(noted)
        if _flags(_setting(source) or "") == _flags(ours):
            source.call(0, "CONFIG", "SET", SETTING, found)
        ledger.note(SETTING, None)


class Notifications(Listener):
    """The changes of any source that has keyspace notifications.

    is_confirmed  False if the source does not tell whether they are switched on
    _silences     how often the thread has found nothing to read
    """

    def __init__(self, source: Store, wants: Wants, ledger: Ledger) -> None:
        super().__init__(source, wants)
        self._ledger = ledger
        self._silences = 0
        self._check_s = 0.0
        self.is_confirmed = False

    def open(self) -> None:
        patiently(self._switch_on)
        try:
            super().open()
        except Refused as error:
            if not str(error).startswith("NOPERM"):
                raise
            raise Refused(
                f"{self._source.says(error)}; for --follow, its user needs the rules "
                f"+psubscribe +ping &{_CHANNELS}"
            ) from None

    def take(self) -> dict[int, list[bytes]] | None:
        # A restart of the source, or the end of another copy, may have switched them off.
        if time.monotonic() >= self._check_s:
            self._switch_on()
        return super().take()

    def catch_up(self) -> None:
        # Notifications have no offset. The first silence may have begun before this call.
        enough, deadline = self._silences + 2, time.monotonic() + _CATCH_UP_S
        self._wait(lambda: self._silences >= enough or time.monotonic() > deadline)

    def close(self) -> None:
        super().close()
        restore_setting(self._source, self._ledger)

    def _switch_on(self) -> None:
        found = _setting(self._source)
        self.is_confirmed = found is not None
        if found is not None and not _flags(found) >= set(_NEEDED):
            # This comes first, because the next call finds the flags on if only the reply gets lost.
            self._lose()
            ours = found + _NEEDED
            self._ledger.note(SETTING, json.dumps([found, ours]))
            reply, after = self._source.ask(0, [("CONFIG", "SET", SETTING, ours), _GET])
            if isinstance(reply, Exception):
                self._ledger.note(SETTING, None)
                raise Unsuitable(f"{self._source.says(reply)}; --follow needs {SETTING} KA there")
            # The source may show other flags than it got: in Redis 6.0, A lacks d, and in 7.0 it hides n.
            self._ledger.note(SETTING, json.dumps([found, _shown(after) or ours]))
        self._check_s = time.monotonic() + _CHECK_S

    def _listen(self, line: Line) -> None:
        line.send(b"PSUBSCRIBE", _CHANNELS.encode())
        for message in line.messages(b"PING"):
            if message is None:
                self._silences += 1
            elif message[0] == b"psubscribe":
                self._opened()
            elif message[0] == b"pmessage":
                db, _, key = message[2].removeprefix(b"__keyspace@").partition(b"__:")
                if db.isdigit():
                    self._add(int(db), key, is_write=message[3] not in _WITHOUT_WRITER)
