"""Receipts keep track of who has the element of a blocking pop, whatever else becomes of them."""

import pytest

from quoit.shard.holders import attempt_number
from quoit.shard.receipts import BLOCKING_PLACES, OVERTAKEN, Once, Receipts
from quoit.storage.memory import MemoryEngine

PLACE = b"a-client" + BLOCKING_PLACES.to_bytes(2, "big")
REPLY = b"*2\r\n$1\r\nq\r\n$1\r\na\r\n"
FIRST, SECOND = attempt_number(5, is_again=False), attempt_number(6, is_again=True)


def pop(attempt):
    return Once(PLACE, 8, is_again=True, attempt=attempt)


def push(attempt):
    return Once(PLACE, 8, gives_back=True, attempt=attempt)


def run(receipts, once):
    """The reply from the receipt, or None if the command has run."""
    answer = receipts.answer(once, [], None)
    if answer is None:
        receipts.apply(receipts.note([(once, REPLY, None)], 1, []))
        return None
    receipts.apply(receipts.amended(once, answer[0], [], 1))
    return answer[0]


@pytest.fixture
def receipts():
    made = Receipts(MemoryEngine(), 0)
    assert run(made, pop(FIRST)) is None
    return made


def test_an_attempt_that_gave_its_element_back_takes_no_other_one(receipts):
    assert run(receipts, push(FIRST)) is None
    assert run(receipts, push(FIRST)) == run(receipts, pop(FIRST)) == OVERTAKEN
    assert run(receipts, pop(SECOND)) is None


def test_a_node_that_has_not_heard_of_the_level_holds_the_element_too(receipts):
    assert run(receipts, pop(0)) == REPLY
    assert run(receipts, push(FIRST)) == OVERTAKEN


def test_an_element_goes_back_although_its_receipt_has_lost_the_reply(receipts):
    receipts.apply(receipts.forgetting.without_replies(2))
    assert not receipts.forgetting.without_replies(2)
    assert run(receipts, pop(SECOND)).startswith(b"-UNKNOWN")
    assert run(receipts, push(FIRST)) is None


def test_a_merge_keeps_the_newer_holders(receipts):
    child = Receipts(MemoryEngine(), 1)
    child.apply(receipts.copy_for(1))
    assert run(child, pop(SECOND)) == REPLY
    assert not child.merge(receipts.copy_for(0).items())
    receipts.apply(receipts.merge(child.copy_for(1).items()))
    assert run(receipts, push(FIRST)) == OVERTAKEN


def test_a_leader_that_lacks_the_pop_lets_the_push_come_again():
    assert run(Receipts(MemoryEngine(), 0), push(FIRST)).startswith(b"-BUSY")


def test_a_leader_that_lacks_the_repetition_lets_its_push_come_again(receipts):
    assert run(receipts, push(SECOND)).startswith(b"-BUSY")


def test_a_release_is_not_confirmed_if_a_push_has_given_the_element_back(receipts):
    release = Once(PLACE, 8, is_kept=True, is_again=True, gives_back=True, attempt=FIRST)
    assert run(receipts, push(FIRST)) is None
    assert run(receipts, release) == OVERTAKEN
