"""The state file of a copy serves this release and older ones, which know only the table `owned`."""

import sqlite3
from contextlib import closing

from quoit.copying.ledger import Ledger
from quoit.copying.value import Value, digest, fingerprint

OURS = Value(b"string", b"ours", 5_000)
PERSISTED = Value(b"string", b"ours")
LATER = Value(b"string", b"later")


def test_an_older_release_can_continue_a_copy_and_hand_it_back(tmp_path):
    ledger = Ledger(tmp_path, "job")
    ledger.claim(0, [(b"key", b"", fingerprint(OURS))])
    assert ledger.owns(0, b"key", fingerprint(OURS))
    assert not ledger.owns(0, b"key", fingerprint(PERSISTED))
    ledger.close(remove=False)

    with closing(sqlite3.connect(next(tmp_path.glob("*.sqlite")))) as older, older:
        assert older.execute("SELECT before, after FROM owned").fetchall() == [(b"", digest(OURS))]
        older.execute("UPDATE owned SET after = ?", (digest(LATER),))

    ledger = Ledger(tmp_path, "job")
    assert ledger.owns(0, b"key", fingerprint(LATER))
    assert not ledger.owns(0, b"key", fingerprint(OURS))
    ledger.close(remove=True)
