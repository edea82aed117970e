"""What becomes of a WATCH after a reply that is not text; see docs/how-to/errors.md."""

import pytest
import redis

import quoit


def increment_after_an_undecodable_reply(url):
    with quoit.connect(url, decode_responses=True) as db, db.pipeline() as pipe:
        db.set("binary", b"\xff")
        pipe.watch("count")
        with pytest.raises(UnicodeDecodeError):
            pipe.get("binary")
        pipe.multi()
        try:
            pipe.incr("count").execute()
        except redis.WatchError:
            return "refused", db.get("count")
        return "applied", db.get("count")


def test_in_memory_the_transaction_goes_on():
    assert increment_after_an_undecodable_reply("memory:undecodable") == ("applied", "1")


@pytest.mark.slow
def test_in_a_directory_it_is_refused(tmp_path):
    assert increment_after_an_undecodable_reply(f"file:{tmp_path}") == ("refused", None)
