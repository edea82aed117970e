"""Whatever the nodes of a simulated cluster answer from their history was committed."""

import random

import msgspec
import pytest

from quoit.data.effects import decode_effects
from quoit.node.services.history import LOG, SEEK, History, LogPart, Question, Start
from quoit.quorum.agreement import EFFECTS
from quoit.sim.checkers.moments import MomentChecker
from quoit.sim.options import draw
from quoit.sim.run import run

_ASK_US = 300_000


@pytest.mark.long
@pytest.mark.parametrize("seed", [1, 2, 3, 4, 5, 6, 118, 126, 148, 288, 383, 475])
def test_answers_agree_with_what_was_committed(seed, monkeypatch):
    logs, answers, due, rng = {}, [], {}, random.Random(seed)
    tick, committed = History.tick, MomentChecker.committed

    def note(self, shard, entry):
        committed(self, shard, entry)
        logs.update(self.logs)

    def ask(self, now_us):
        tick(self, now_us)
        if logs and now_us >= due.get(self, 0):
            due[self] = now_us + _ASK_US
            shard = rng.choice(sorted(logs))
            entry = rng.choice(list(logs[shard].values()))
            question = Question(LOG, shard, entry.index - 1)
            if rng.random() < 0.5:
                question = Question(SEEK, shard, moment_of(entry))
            self.ask(question, lambda reply: answers.append((question, reply)))

    monkeypatch.setattr(MomentChecker, "committed", note)
    monkeypatch.setattr(History, "tick", ask)
    result = run(draw(seed))
    assert result.failure is None, result.failure
    for question, reply in answers:
        if reply.startswith(b"$"):
            check(question, reply.split(b"\r\n", 1)[1][:-2], logs[question.shard])


def moment_of(entry):
    return decode_effects(entry.data).moment if entry.kind == EFFECTS else 0


def check(question, answer, log):
    if question.kind == LOG:
        entries = msgspec.msgpack.decode(answer, type=LogPart).entries
        for index, entry in enumerate(entries, question.after + 1):
            assert (entry.index, entry.kind, entry.data) == (
                index,
                log[index].kind,
                log[index].data,
            )
        return
    start = msgspec.msgpack.decode(answer, type=Start)
    for index, entry in log.items():
        if moment_of(entry):
            assert (moment_of(entry) <= start.moment) == (index <= start.after)
