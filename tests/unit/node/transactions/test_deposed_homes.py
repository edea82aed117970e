"""A leader that has just heard of its successor has the successor's term, but still counts as serving until
its turn ends. It must not speak about transactions in that term."""

import msgspec
import pytest

from quoit.node.frames import Frame, decode_frame, encode_frame
from quoit.node.services.participant import COORDINATOR, PARTICIPANT, Ask, Vote
from tests.unit.node.harness import Client, Cluster
from tests.unit.node.held_letters import HeldLetters, another_leaders_shard, key_in


def depose(cluster, shard):
    """Let the others elect a leader, and give the old one their messages without a turn. Returns it."""
    old = cluster.leader(shard)
    node = cluster.nodes.pop(old)
    cluster.pass_ms(3_000)
    cluster.nodes[old] = node
    term = node.replicas[shard].core.term
    while node.replicas[shard].core.term == term:
        cluster.clock.us += 10_000
        for number in [number for number in cluster.nodes if number != old]:
            cluster.nodes[number].tick()
            cluster.turn(number)
        frames, cluster.frames = cluster.frames, []
        for frame in frames:
            cluster.deliver(*frame)
    assert shard in node.serving
    return old


def letters_for_participants(node):
    """(tag, shard, transaction, ...) of what the node's next turn sends to the participants of peers."""
    frames = [decode_frame(payload) for _, payload in node.end_turn().frames]
    letters = [letter for frame in frames for letter in frame.services]
    return [msgspec.msgpack.decode(letter) for number, letter in letters if number == PARTICIPANT]


@pytest.mark.slow
def test_a_deposed_home_begins_no_transaction_with_an_id_of_its_successor():
    """It would abort the successor's transaction with the same id, even if that is committed."""
    cluster = Cluster(shards=4)
    home = another_leaders_shard(cluster)
    own, other = key_in(cluster, home), key_in(cluster, 0)
    old = depose(cluster, home)
    Client(cluster, old).send_exec(f"INCR {own}", f"INCR {other}")
    assert [one for one in letters_for_participants(cluster.nodes[old]) if one[2][0] == home] == []


@pytest.mark.slow
def test_a_deposed_home_does_not_call_a_transaction_of_its_successor_aborted():
    cluster = Cluster(shards=4)
    old = depose(cluster, 0)
    node = cluster.nodes[old]
    question = msgspec.msgpack.encode(Ask(1, (0, node.replicas[0].core.term, 1)))
    node.on_frame(old % 3 + 1, encode_frame(Frame(services=[(COORDINATOR, question)])))
    assert letters_for_participants(node) == []


def test_a_leader_that_has_not_heard_of_its_successor_answers_only_for_its_own_term():
    cluster = Cluster(shards=4)
    old = cluster.leader(0)
    node = cluster.nodes[old]
    term = node.replicas[0].core.term
    questions = [msgspec.msgpack.encode(Ask(1, (0, one, 1))) for one in (term, term + 1)]
    frame = Frame(services=[(COORDINATOR, question) for question in questions])
    node.on_frame(old % 3 + 1, encode_frame(frame))
    assert [letter[2] for letter in letters_for_participants(node)] == [[0, term, 1]]


@pytest.mark.slow
def test_a_deposed_home_forgets_a_transaction_whose_outcome_it_does_not_learn():
    cluster = Cluster(shards=2)
    home = cluster.leader(0)
    client = Client(cluster, home)
    votes = HeldLetters(cluster, Vote)
    ticket = client.send("MSET", key_in(cluster, 0), "1", key_in(cluster, 1), "1")
    cluster.run()
    assert votes.held
    cluster.cut = {(home, number) for number in cluster.nodes}
    votes.release()

    def without_entries(source, target, frame):
        if target == home:
            frame.core = [pair for pair in frame.core if not getattr(pair[1], "entries", ())]
        return frame

    cluster.edit = without_entries
    cluster.pass_s(5)
    assert client.replies[ticket].startswith(b"-UNKNOWN maybe applied")
    assert not cluster.members[home].coordinator.in_a_hurry
