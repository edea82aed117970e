"""`python -bb` raises BytesWarning when bytes are compared with text or numbers. redis-py works there, unless
it has a cache or decodes RESP3."""

import subprocess
import sys
from typing import Any

import pytest

PROGRAM = """
import sys
import quoit

for decodes in (False, True):
    db = quoit.connect(sys.argv[1], protocol=2, decode_responses=decodes)
    db.flushall()
    for id in ("text", b"bytes", 0):
        assert quoit.once(db, id, lambda tx: tx.incr("strict"))
    assert next(quoit.changes(db, "strict", name="strict")).commit()
    # XREAD returns its IDs as bytes.
    for name in (None, "other"):
        assert next(quoit.changes(db, "strict", name=name, start=b"0")).key
    assert db.pipeline().select(1).incr("a").select(0).execute() == [True, 1, True]

subscriber = quoit.connect("memory:", protocol=3).pubsub()
subscriber.subscribe("news")
assert next(subscriber.listen())["type"] == "subscribe"
"""


@pytest.mark.slow
def test_the_client_compares_bytes_only_with_bytes(quoit_server: Any) -> None:
    subprocess.run([sys.executable, "-bb", "-c", PROGRAM, quoit_server.url], check=True)
