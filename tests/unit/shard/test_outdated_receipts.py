"""A leader drops receipts at least as fast as its batches add them."""

import pytest

from quoit.base import limits
from quoit.shard import forgetting, pinned
from quoit.shard.forgetting import FORGET_MS, LASTING_MS
from quoit.shard.receipts import FIRST_PLACE, Once, Receipts
from quoit.storage.memory import MemoryEngine

BATCHES = 4


def filled(reply):
    """Receipts from many full batches, each of another session."""
    kept = Receipts(MemoryEngine(), 0)
    names = (number.to_bytes(8, "big") for number in range(3 * BATCHES * limits.BATCH_COMMANDS_MAX))
    kept.forgetting.outdated(0, 0, [])
    kept.apply(kept.note([(Once(name + FIRST_PLACE, 1), reply, None) for name in names], 0))
    return kept


def dropped_in_flight(kept, now_ms):
    """How many receipts each of several batches drops, before any of them is applied."""
    below = []
    for _ in range(BATCHES):
        below.append(kept.forgetting.outdated(now_ms, now_ms * 1000, below))
    assert len(set().union(*below)) == sum(map(len, below))
    return [len(batch) for batch in below]


def test_each_batch_in_flight_deletes_as_many_old_receipts_as_it_can_add():
    assert min(dropped_in_flight(filled(b"+OK\r\n"), FORGET_MS)) >= limits.BATCH_COMMANDS_MAX


def test_each_batch_in_flight_drops_as_many_large_replies_as_it_can_add(monkeypatch):
    monkeypatch.setattr(forgetting, "LARGE_BYTES_MAX", 1024 * 1024)
    assert min(dropped_in_flight(filled(bytes(1100)), 1)) >= limits.BATCH_COMMANDS_MAX


def test_large_jobs_displace_only_the_replies_of_other_large_jobs():
    kept = Receipts(MemoryEngine(), 0)
    jobs = [bytes(2000)] + [bytes(1_000_000)] * 40
    pops = [Once(bytes([number]) * 8 + FIRST_PLACE, 1, is_again=True) for number in range(41)]
    for once, job in zip(pops, jobs, strict=True):
        noted = kept.note([(once, job, None)], 0, room=limits.ENTRY_BYTES_MAX, pops=pops)
        kept.apply(kept.forgetting.outdated(0, 0, []) | noted)
    small, oldest, *_, newest = (kept.answer(once, [], None)[0] for once in pops)
    assert small == jobs[0]
    assert oldest.startswith(b"-UNKNOWN this was applied")
    assert newest == jobs[-1]


def test_a_pipeline_displaces_no_reply_of_a_single_command(monkeypatch):
    monkeypatch.setattr(forgetting, "LARGE_BYTES_MAX", 10_000)
    kept, job = Receipts(MemoryEngine(), 0), bytes(2000)
    places = [b"a worker" + FIRST_PLACE, b"a waiter\xff\1"]
    places += [b"pipeline\0" + bytes([number]) for number in range(20)]
    commands = [Once(place, 1, is_again=True) for place in places]
    for once in commands:
        kept.apply(kept.forgetting.outdated(0, 0, []) | kept.note([(once, job, None)], 0))
    replies = [kept.answer(once, [], None)[0] for once in commands]
    assert replies[:2] == [job, job] and replies[3].startswith(b"-UNKNOWN this was applied")


def test_only_their_age_limits_the_small_replies_of_many_connections(monkeypatch):
    """This is a documented limit."""
    monkeypatch.setattr(forgetting, "LARGE_BYTES_MAX", 10_000)
    kept = filled(bytes(1000))
    assert not any(dropped_in_flight(kept, FORGET_MS - 1000))
    assert all(dropped_in_flight(kept, FORGET_MS))


JOB = b"*2\r\n$1\r\nq\r\n$3\r\njob\r\n"


def pop(worker, attempt, **fields):
    return Once(b"%08d\xff\0" % worker, 1, is_again=attempt % 2 == 1, attempt=attempt, **fields)


def returned(workers):
    """Receipts of pops whose jobs have gone back."""
    kept = Receipts(MemoryEngine(), 0)
    kept.forgetting.outdated(0, 0, [])
    for worker in range(workers):
        kept.apply(kept.note([(pop(worker, 2), JOB, None)], 0))
        kept.apply(kept.note([(pop(worker, 2, gives_back=True), b":1\r\n", None)], 0))
    return kept


def left_at(kept, now_ms):
    kept.apply(kept.forgetting.outdated(now_ms, now_ms * 1000, []))
    return len(kept.copy_for(1))


def test_the_receipt_of_a_returned_job_lasts_a_day_and_that_of_a_delivered_one_does_not():
    kept = returned(1)
    kept.apply(kept.note([(pop(1, 2), JOB, None)], 0))
    times = 1000, FORGET_MS, LASTING_MS, LASTING_MS + FORGET_MS, LASTING_MS + 2 * FORGET_MS
    assert [left_at(kept, ms) for ms in times] == [2, 1, 1, 1, 0]


def test_the_oldest_lasting_receipts_go_if_there_are_too_many_but_not_early(monkeypatch):
    monkeypatch.setattr(forgetting, "LASTING_MAX", 3)
    kept = returned(5)
    assert [left_at(kept, ms) for ms in (FORGET_MS - 1000, FORGET_MS)] == [5, 3]
    assert [key[5:13] for key in kept.copy_for(1)] == [b"00000002", b"00000003", b"00000004"]


def test_a_waiting_pop_renews_its_receipt_soon_only_if_others_could_displace_it(monkeypatch):
    kept = returned(2)
    assert not kept.voided(pop(0, 3), FORGET_MS, [])
    monkeypatch.setattr(forgetting, "LASTING_MAX", 3)
    assert kept.voided(pop(0, 3), FORGET_MS // 4, [])


def test_a_lasting_receipt_loses_its_reply_and_still_beats_an_old_copy():
    kept = Receipts(MemoryEngine(), 0)
    kept.forgetting.outdated(0, 0, [])
    kept.apply(kept.note([(pop(0, 2), JOB, None)], 0))
    copy = kept.copy_for(1)
    kept.apply(kept.note([(pop(0, 2, gives_back=True), b":1\r\n", None)], 0))
    kept.apply(kept.note([(pop(0, 3), JOB.replace(b"job", b"two"), None)], 0))
    assert left_at(kept, FORGET_MS) == 1
    assert not kept.forgetting.outdated(FORGET_MS + 1000, (FORGET_MS + 1000) * 1000, [])
    assert not kept.merge(copy.items())
    assert kept.answer(pop(0, 5), [], None)[0].startswith(b"-UNKNOWN this was applied long ago")


def test_deletions_in_flight_count_against_the_surplus_of_lasting_receipts(monkeypatch):
    monkeypatch.setattr(forgetting, "LASTING_MAX", 6)
    monkeypatch.setattr(forgetting, "_FORGOTTEN_MAX", 2)
    assert dropped_in_flight(returned(9), FORGET_MS) == [2, 1, 0, 0]


def test_erasure_does_not_rewrite_a_void_receipt():
    kept = returned(1)
    assert not kept.forgetting.without_replies(LASTING_MS)
    kept.apply(kept.note([(pop(0, 3), JOB, None)], 0))
    kept.apply(kept.forgetting.without_replies(LASTING_MS))
    assert not any(b"job" in receipt for receipt in kept.copy_for(1).values())


def test_a_leader_looks_through_many_lasting_receipts_less_often():
    kept = returned(3000)
    kept.apply(kept.note([(pop(3000, 2), JOB, None)], 0))
    times_ms = (FORGET_MS - 1000, FORGET_MS, FORGET_MS + 2000)
    assert [left_at(kept, ms) for ms in times_ms] == [3001, 3001, 3000]


def repeat(kept, clients, reply=b"+OK\r\n"):
    """Each of these clients has repeated a write."""
    for client in clients:
        once = Once(b"%08d" % client + FIRST_PLACE, 1, is_again=True)
        kept.apply(kept.note([(once, reply, None)], 0) | kept.pins([once], 0))


def test_a_pin_keeps_the_receipts_of_its_session_for_a_day_but_not_their_replies():
    kept = returned(0)
    repeat(kept, [0], JOB)
    kept.apply(kept.note([(pop(1, 2), JOB, None)], 0))
    assert left_at(kept, FORGET_MS) == 2
    assert not any(b"job" in receipt for receipt in kept.copy_for(1).values())
    times = LASTING_MS, LASTING_MS + FORGET_MS, LASTING_MS + 2 * FORGET_MS
    assert [left_at(kept, ms) for ms in times] == [2, 2, 0]


def test_too_many_pinned_receipts_displace_only_the_oldest_pinned_ones(monkeypatch):
    monkeypatch.setattr(pinned, "PINNED_MAX", 2)
    monkeypatch.setattr(forgetting, "LASTING_MAX", 1)
    kept = returned(1)
    repeat(kept, range(1, 6))
    assert [left_at(kept, ms) for ms in (FORGET_MS - 1000, FORGET_MS)] == [11, 5]
    assert [int(key[5:13]) for key in kept.copy_for(1)] == [0, 4, 4, 5, 5]


@pytest.mark.xfail(strict=True, reason="The day of a pin is measured by the shard's time")
def test_a_pin_stays_when_the_time_jumps_by_days():
    kept = returned(0)
    repeat(kept, [0])
    for ms in (FORGET_MS, 2 * FORGET_MS):
        kept.apply(kept.forgetting.outdated(2 * LASTING_MS + ms, ms * 1000, []))
    assert kept.answer(Once(b"00000000" + FIRST_PLACE, 1), [], None) is not None


def test_a_pin_keeps_a_lasting_receipt_of_which_there_are_too_many(monkeypatch):
    monkeypatch.setattr(forgetting, "LASTING_MAX", 0)
    kept, again = returned(0), pop(0, 3)
    kept.apply(kept.voided(again, 0, []))
    kept.apply(kept.note([(again, JOB, None)], 0) | kept.pins([again], 0))
    left_at(kept, FORGET_MS)
    assert kept.answer(pop(0, 2), [], None) is not None


def test_a_few_pinned_receipts_too_many_do_not_displace_all(monkeypatch):
    monkeypatch.setattr(pinned, "PINNED_MAX", 29)
    kept = returned(0)
    repeat(kept, range(3))
    for client in range(3):
        pipeline = [Once(b"%08d\0%c" % (client, place), 2 + place) for place in range(10)]
        kept.apply(kept.note([(once, b"+OK\r\n", None) for once in pipeline], 0))
    left_at(kept, FORGET_MS)
    assert left_at(kept, FORGET_MS + 1000) == 29 + 3


def test_one_pinned_session_too_many_displaces_only_one(monkeypatch):
    monkeypatch.setattr(pinned, "PINNED_MAX", 2)
    kept = returned(0)
    repeat(kept, [0, 1], JOB)
    assert left_at(kept, FORGET_MS) == 4
    repeat(kept, [2], JOB)
    assert [left_at(kept, times * FORGET_MS) for times in (2, 3)] == [4, 4]


def test_a_leader_does_not_read_pinned_receipts_at_each_look(monkeypatch):
    kept, read = returned(0), []
    repeat(kept, range(100))
    left_at(kept, FORGET_MS)
    for module in (forgetting, pinned):
        monkeypatch.setattr(module, "stamp_of", lambda receipt: read.append(receipt) or 0)
    assert left_at(kept, 2 * FORGET_MS) == 200
    assert len(read) < 10


@pytest.mark.parametrize("is_applied", [False, True])
def test_a_new_receipt_in_the_place_of_a_pinned_one_is_left_alone(monkeypatch, is_applied):
    kept = returned(0)
    repeat(kept, [0], JOB)
    kept.forgetting.outdated(FORGET_MS, FORGET_MS * 1000, [])  # This entry is never committed.
    new = kept.note([(Once(b"00000000" + FIRST_PLACE, 2), JOB, None)], FORGET_MS + 1)
    if is_applied:
        kept.apply(new)
    for most, now_ms in ((1, FORGET_MS + 1000), (0, FORGET_MS + 2000)):
        monkeypatch.setattr(pinned, "PINNED_MAX", most)
        old = kept.forgetting.outdated(now_ms, now_ms * 1000, [] if is_applied else [new])
        assert not old.keys() & new.keys()
