"""Collections against plain Python values, over random commands, batches, undone commands and expiry."""

import random
from itertools import islice

import pytest

from quoit.data.collections import List, Map, SortedSet, Stream
from quoit.data.collections.sorted_set import pack_score, unpack_score
from quoit.data.effects import decode_effects, encode_effects
from quoit.data.record import HASH, generation_of
from quoit.data.view import View
from quoit.storage.memory import MemoryEngine

DB = 3


class World:
    """A view over an engine, with batches in between that are not applied yet, and what should be there."""

    def __init__(self, seed: int) -> None:
        self.rng = random.Random(seed)
        self.engine = MemoryEngine()
        self.view = View(
            self.engine.get, self.engine.scan, 0, 16383, engine_get_many=self.engine.get_many
        )
        self.seq = 0
        self.below = []
        self.model = {}
        self.names = self.rng.choice((5, 40, 400, 3000))
        self.large = seed % 3 == 0

    def name(self):
        return b"m%d" % self.rng.randrange(self.names)

    def value(self):
        size = self.rng.choice((3, 30, 30, 30, 900)) if self.large else self.rng.randrange(30)
        return self.rng.randbytes(size)

    def batch(self):
        self.view.begin_batch(1, self.seq, {}, list(self.below))
        for _ in range(self.rng.randrange(1, 30)):
            self.command()
        self.check()
        effects = self.view.finish()
        if effects is not None:
            self.seq = effects.seq
            self.below.append(decode_effects(encode_effects(effects)))
        while len(self.below) > self.rng.randrange(4):
            self.engine.write(self.below.pop(0).groups())

    def command(self):
        self.view.command_start()
        key = self.rng.choice((b"hash", b"list", b"zset", b"stream"))
        before = self.model.get(key)
        copied = before.copy() if before is not None else None
        if self.rng.random() < 0.005:
            self.view.delete(DB, key)
            self.model.pop(key, None)
        else:
            getattr(self, f"change_{key.decode()}")()
        if self.rng.random() < 0.05:
            self.view.command_undo()
            self.model.pop(key, None)
            if copied is not None:
                self.model[key] = copied

    def change_hash(self):
        opened, model = Map(self.view, DB, b"hash", HASH), self.model.setdefault(b"hash", {})
        if self.rng.random() < 0.1:
            items = {self.name(): self.value() for _ in range(self.rng.randrange(200))}
            opened.update(items)
            model.update(items)
        for _ in range(self.rng.randrange(1, 9)):
            name = self.name()
            if self.rng.random() < 0.6:
                value = self.value()
                assert opened.set(name, value) == model.get(name)
                model[name] = value
            else:
                assert opened.remove(name) == model.pop(name, None)
        self.saved(opened, b"hash")

    def change_zset(self):
        opened, model = SortedSet(self.view, DB, b"zset"), self.model.setdefault(b"zset", {})
        for _ in range(self.rng.randrange(1, 9)):
            name = self.name()
            if self.rng.random() < 0.6:
                score = float(self.rng.randrange(-25, 25))
                assert opened.set(name, score) == model.get(name)
                model[name] = score
            else:
                assert opened.remove(name) == model.pop(name, None)
        if self.rng.random() < 0.1:
            first, end = sorted(self.rng.randrange(len(model) + 1) for _ in range(2))
            for member in sorted(model, key=lambda member: (model[member], member))[first:end]:
                del model[member]
            opened.drop(first, end)
        if self.rng.random() < 0.05:
            scores = {self.name(): float(rank) for rank in range(self.rng.randrange(100))}
            opened.replace(scores)
            model.clear()
            model.update(scores)
        self.saved(opened, b"zset")

    def change_list(self):
        rng = self.rng
        opened, model = List(self.view, DB, b"list"), self.model.setdefault(b"list", [])
        for _ in range(rng.randrange(1, 9)):
            rank = rng.choice((0, len(model), rng.randrange(len(model) + 1)))
            gone = min(rng.choice((0, 0, 1, 1, rng.randrange(20))), len(model) - rank)
            values = [self.value() for _ in range(rng.choice((0, 1, 1, 1, rng.randrange(30))))]
            opened.splice(rank, gone, values)
            model[rank : rank + gone] = values
        if rng.random() < 0.05:
            first, end = sorted(rng.randrange(len(model) + 1) for _ in range(2))
            opened.keep(first, end)
            model[:] = model[first:end]
        if rng.random() < 0.1:
            ranks = sorted(rng.sample(range(len(model)), rng.randrange(len(model) // 4 + 1)))
            opened.drop(ranks)
            model[:] = [value for rank, value in enumerate(model) if rank not in ranks]
        self.saved(opened, b"list")

    def change_stream(self):
        rng = self.rng
        opened, model = Stream(self.view, DB, b"stream"), self.model.setdefault(b"stream", {})
        for _ in range(rng.randrange(1, 30)):
            if rng.random() < 0.8:
                id_ = (int.from_bytes(opened.last, "big") + rng.randrange(1, 4)).to_bytes(16, "big")
                model[id_] = [b"field", self.value()]
                opened.add(id_, model[id_])
            elif model and rng.random() < 0.8:
                id_ = rng.choice(list(model))
                assert opened.remove(id_) and not opened.remove(id_)
                del model[id_]
            elif rng.random() < 0.3:
                gone = list(model)[: rng.randrange(len(model) + 1)]
                opened.trim(len(gone))
                for id_ in gone:
                    del model[id_]
        opened.save()

    def saved(self, opened, key):
        opened.save()
        assert len(opened) == len(self.model[key])
        if not self.model[key]:
            del self.model[key]

    def check(self):
        hashed = Map(self.view, DB, b"hash", HASH)
        assert dict(hashed.items()) == self.model.get(b"hash", {})
        stream, entries = Stream(self.view, DB, b"stream"), self.model.get(b"stream", {})
        assert list(stream.walk(bytes(16), b"\xff" * 16)) == list(entries.items())
        assert list(stream.walk_back(b"\xff" * 16, bytes(16))) == list(entries.items())[::-1]
        listed, expected = List(self.view, DB, b"list"), self.model.get(b"list", [])
        assert list(listed.walk()) == expected
        ordered = SortedSet(self.view, DB, b"zset")
        scores = self.model.get(b"zset", {})
        members = sorted(scores, key=lambda member: (scores[member], member))
        assert list(ordered.walk()) == [(member, scores[member]) for member in members]
        if expected:
            rank = self.rng.randrange(len(expected))
            assert listed.slice(rank, rank + 5) == expected[rank : rank + 5]
            assert list(listed.walk_back(rank)) == expected[rank::-1]
        if members:
            rank = self.rng.randrange(len(members))
            assert ordered.rank(members[rank]) == rank
            back = [member for member, _ in islice(ordered.walk_back(rank), 5)]
            assert back == members[max(rank - 4, 0) : rank + 1][::-1]


@pytest.mark.slow
@pytest.mark.parametrize(
    "seed",
    [pytest.param(seed, marks=[pytest.mark.long] if seed >= 8 else []) for seed in range(24)],
)
def test_collections_equal_plain_values_and_leave_no_page_behind(seed):
    world = World(seed)
    for _ in range(40):
        world.batch()
    for effects in world.below:
        world.engine.write(effects.groups())
    owned = {
        b"s" + key[1:4] + generation_of(raw).to_bytes(8, "big")
        for key, raw in world.engine.data.items()
        if key[:1] == b"m" and generation_of(raw)
    }
    pages = [key for key in world.engine.data if key[:1] == b"s"]
    assert all(key[:12] in owned for key in pages)


@pytest.mark.slow
def test_a_scan_finds_what_is_there_all_the_time_however_the_map_changes():
    engine = MemoryEngine()
    view = View(engine.get, engine.scan, 0, 16383)
    rng = random.Random(1)
    for _ in range(10):
        view.begin_batch(1, 0, {})
        stays = {b"stays%d" % number: b"" for number in range(rng.choice((3, 300)))}
        opened = Map(view, 0, b"k", HASH)
        opened.update(stays)
        opened.save()
        found, place = {}, 0
        while True:
            place, part = Map(view, 0, b"k", HASH).scan(place, 10, None)
            found |= dict.fromkeys(part)
            if not place:
                break
            opened = Map(view, 0, b"k", HASH)
            for _ in range(rng.randrange(200)):
                name = b"other%d" % rng.randrange(2_000)
                if rng.random() < 0.5:
                    opened.set(name, b"v")
                else:
                    opened.remove(name)
            opened.save()
        assert stays.keys() <= found.keys()


def test_pages_stay_full_while_entries_are_appended():
    engine = MemoryEngine()
    view = View(engine.get, engine.scan, 0, 16383)
    view.begin_batch(1, 0, {})
    for _ in range(1000):
        opened = List(view, 0, b"k")
        opened.insert(len(opened), [b"v" * 38])
        opened.save()
    pages = [page for _, page in view.pages_of(0, b"k", view.get(0, b"k"))]
    # Twelve values fit into a page.
    assert 83 <= len(pages) <= 95


@pytest.mark.slow
def test_every_member_is_drawn_equally_often():
    engine = MemoryEngine()
    view = View(engine.get, engine.scan, 0, 16383)
    view.begin_batch(1, 0, {})
    opened = Map(view, 0, b"k", HASH)
    opened.update({b"%d" % number: b"" for number in range(100)})
    opened.save()
    drawn = [opened.sample(1)[0][0] for _ in range(20_000)]
    counts = sorted(drawn.count(b"%d" % number) for number in range(100))
    assert counts[0] > 130 and counts[-1] < 275


def test_scores_sort_as_bytes_like_the_numbers():
    scores = [float("-inf"), -1e300, -1.5, -5e-324, 0.0, 5e-324, 1.0, 1.5, 1e300, float("inf")]
    packed = [pack_score(score) for score in scores]
    assert packed == sorted(packed)
    assert [unpack_score(one) for one in packed] == scores
    assert pack_score(-0.0) == pack_score(0.0)
