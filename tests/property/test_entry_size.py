"""No batch makes an entry beyond the limit, whatever its commands and however long their keys are."""

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from quoit.base import limits
from quoit.data import commands
from quoit.data.effects import decode_effects, encode_effects
from quoit.data.record import decode_record, expiry_of
from quoit.data.table import COMMANDS
from quoit.data.view import View
from quoit.shard.batch import EXEC, Runner, Transaction
from quoit.shard.items import Item
from quoit.storage.memory import MemoryEngine
from tests.seeds import example_count

_ = commands  # importing the package fills the table

ENTRY_BYTES_MAX = 4_000
PROTO = 2

key = st.builds(lambda name, length: name.ljust(length, b"k"), st.sampled_from([b"a", b"b", b"c", b"d"]),
                st.sampled_from([1, 250, 300, 900]))  # fmt: skip
value = st.sampled_from([b"", b"v", b"v" * 300, b"v" * 2_500])
command = st.one_of(
    st.tuples(st.just(b"SET"), key, value),
    st.tuples(st.just(b"SET"), key, value, st.just(b"PX"), st.sampled_from([b"1", b"1000"])),
    st.lists(st.tuples(key, value), min_size=1, max_size=5).map(
        lambda pairs: (b"MSET", *(part for pair in pairs for part in pair))
    ),
    st.lists(key, min_size=1, max_size=9).map(lambda keys: (b"DEL", *keys)),
    st.lists(key, min_size=1, max_size=9).map(lambda keys: (b"EXISTS", *keys)),
    st.tuples(st.just(b"APPEND"), key, value),
    st.tuples(st.just(b"RENAME"), key, key),
    st.tuples(st.just(b"COPY"), key, key, st.just(b"REPLACE")),
    st.tuples(st.just(b"KEYS"), st.just(b"*")),
    st.tuples(st.just(b"FLUSHDB")),
)
transaction = st.lists(command, min_size=2, max_size=6)


class Shard:
    """Runs batches and applies their effects at once."""

    def __init__(self):
        self.engine = MemoryEngine()
        view = View(self.engine.get, self.engine.scan, 0, 16383)
        self.runner = Runner(view, lambda event, /, **facts: None)
        self.seq = 0
        self.counts = {}

    def run(self, items, now_ms):
        """(size of the entry, replies)"""
        effects, replies = self.runner.batch(items, now_ms, self.seq, self.counts)
        if effects is None:
            return 0, replies
        data = encode_effects(effects)
        effects = decode_effects(data)
        self.seq = effects.seq
        effects.count_into(self.counts)
        self.engine.write(effects.groups())
        return len(data), replies

    def values(self, now_ms):
        """Of the keys that have not expired."""
        return {
            physical: decode_record(raw).payload
            for physical, raw in self.engine.data.items()
            if physical[:1] == b"m" and (not expiry_of(raw) or expiry_of(raw) >= now_ms)
        }


def item(step):
    if isinstance(step, list):
        queued = [(0, COMMANDS[args[0]], list(args)) for args in step]
        return Item(None, 0, EXEC, Transaction({}, queued), 0, PROTO)
    return Item(None, 0, COMMANDS[step[0]], list(step), 0, PROTO)


@pytest.mark.slow
@settings(max_examples=example_count(40, 100))
@given(st.lists(st.lists(command | transaction, min_size=1, max_size=8), max_size=8))
def test_an_entry_never_exceeds_its_limit_and_a_refused_command_changes_nothing(batches):
    unlimited = Shard()
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(limits, "ENTRY_BYTES_MAX", ENTRY_BYTES_MAX)
        shard = Shard()
    for now_ms, steps in enumerate(batches, 1):
        waiting = [item(step) for step in steps]
        while waiting:
            size, replies = shard.run(waiting, now_ms)
            assert size <= ENTRY_BYTES_MAX
            assert replies, "each batch gets on"
            for done, reply in zip(waiting, replies, strict=False):
                # As far as the shard knows, only a full disk can have reduced its limit.
                if not reply.startswith((b"-ERR too much", b"-DISKFULL")):
                    assert unlimited.run([done], now_ms)[1] == [reply]
            waiting = waiting[len(replies) :]
        assert shard.values(now_ms) == unlimited.values(now_ms)
