"""How much a small change of a large string writes to the log; see docs/decisions.md."""

import random

import pytest

from quoit.node.frames import encode_frame
from tests.known_limits import beyond
from tests.unit.node.harness import Client, Cluster

SIZE = 200_000
WHOLE = "the log has records, not commands"


def bytes_sent_for(cluster, *words):
    sent = []
    cluster.edit = lambda source, target, frame: sent.append(len(encode_frame(frame))) or frame
    assert not Client(cluster, cluster.leader()).ask(*words).startswith(b"-")
    return sum(sent)


@pytest.mark.parametrize(
    "words",
    [
        ("SET", "other", "1"),
        beyond(WHOLE, ("EXPIRE", "large", "100")),
        beyond(WHOLE, ("APPEND", "large", "1")),
    ],
)
def test_a_small_change_sends_little_to_the_followers(words):
    cluster = Cluster()
    assert bytes_sent_for(cluster, "SET", "large", random.Random(1).randbytes(SIZE)) > SIZE
    assert bytes_sent_for(cluster, *words) < SIZE / 10
