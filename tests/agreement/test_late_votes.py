"""Votes and promises count after the time-out, but only once, and for the candidacy that asked for them."""

from types import SimpleNamespace

import pytest

from quoit.base import limits
from quoit.paxos.messages import Accept, AskReply, Beat, BeatReply, Prepare, Promise
from quoit.quorum.agreement import EMPTY, Entry, HardState
from quoit.quorum.core import CANDIDATE, FOLLOWER, PRE_CANDIDATE
from quoit.quorum.members import Members
from quoit.raft.messages import PreVoteReply, RequestVoteReply

from .cluster import Cluster, T

BOTH = pytest.mark.parametrize("protocol", ["raft", "paxos"])


def late_votes(cluster, number, *among):
    """A replica becomes a candidate, and its time runs out before a vote arrives. Returns the votes."""
    late = []

    def is_held(message):
        if is_vote := isinstance(message[2], RequestVoteReply | Promise):
            late.append(message)
        return is_vote

    cluster.lost = is_held
    cluster.campaign(number)
    cluster.settle(*among)
    assert cluster.core(number).role == CANDIDATE
    cluster.lost = lambda message: False
    cluster.campaign(number)
    cluster.bus.clear()
    return late


def deliver(cluster, messages):
    for message in messages:
        cluster.deliver(message)


@BOTH
@pytest.mark.parametrize("suspended", [False, True])
def test_a_late_vote_elects(protocol, suspended):
    cluster = Cluster(3, protocol=protocol)
    core = cluster.core(1)
    votes = late_votes(cluster, 1)
    core.suspended = suspended
    cluster.campaign(1)
    cluster.deliver(votes[0])
    cluster.settle()
    assert core.can_serve()


@BOTH
def test_a_pre_vote_does_not_add_to_late_votes(protocol):
    cluster = Cluster(5, protocol=protocol)
    core = cluster.core(1)
    [vote, _] = late_votes(cluster, 1, 1, 2, 3)
    if protocol == "raft":
        cluster.deliver((4, 1, PreVoteReply(core.term + 1, True)))
    else:
        cluster.deliver((4, 1, AskReply(core.next_ballot(), True)))
    cluster.deliver(vote)
    assert core.role == PRE_CANDIDATE


@BOTH
def test_late_votes_do_not_count_for_the_next_candidacy(protocol):
    cluster = Cluster(3, protocol=protocol)
    votes = late_votes(cluster, 1)
    late_votes(cluster, 1)
    deliver(cluster, votes)
    assert not cluster.core(1).is_leader


@BOTH
@pytest.mark.parametrize("since", ["leads", "stepped down", "restarted"])
def test_late_votes_begin_no_second_leadership_in_a_term(protocol, since):
    """That one would have a lease after a transfer, or put other entries where a crash has lost some."""
    cluster = Cluster(3, protocol=protocol)
    votes = late_votes(cluster, 1)
    deliver(cluster, votes)
    assert cluster.core(1).is_leader
    if since == "stepped down":
        cluster.now_us += 3 * T
        cluster.tick(1)
    elif since == "restarted":
        cluster.crash(1)
        cluster.start(1)
    core = cluster.core(1)
    last = core.last_index
    deliver(cluster, votes)
    assert (core.is_leader, core.last_index) == (since == "leads", last)


def test_a_change_in_a_late_promise_counts_after_another_pre_phase():
    """The candidate's own log does not name these members."""
    cluster = Cluster(5, protocol="paxos", voters=3)
    cluster.elect(3)
    cluster.change(3, Members((3, 4, 5)))
    cluster.settle(2, 3)
    cluster.now_us += 3 * T
    [promise] = late_votes(cluster, 1, 1, 2)
    for _ in range(2):
        cluster.deliver(promise)
        assert not cluster.core(1).is_leader
        cluster.campaign(1)
    assert {to for _, to, body in cluster.bus if isinstance(body, Prepare)} == {4, 5}


def test_a_candidate_keeps_its_ballot_while_it_waits_for_voters_that_a_promise_has_named():
    """Not for ever: they may be gone, and the change may not be needed."""
    cluster = Cluster(5, protocol="paxos", voters=3)
    cluster.elect(3)
    cluster.change(3, Members((3, 4, 5)))
    cluster.settle(2, 3)
    cluster.now_us += 3 * T
    terms = []
    for wait_us in (0, T, limits.LONG_WORK_US):
        cluster.now_us += wait_us
        cluster.campaign(1)
        cluster.settle(1, 2)
        terms.append(cluster.core(1).term)
    assert terms[0] == terms[1] < terms[2]


@pytest.mark.parametrize("write_us", [T // 10, 5 * T])
def test_rivals_with_slow_disks_spread_their_next_attempts_over_several_writes(write_us):
    longest = SimpleNamespace(randrange=lambda start, stop: stop - 1)
    cluster = Cluster(2, rng=lambda number: longest)
    core = cluster.core(1)
    cluster.campaign(1)
    cluster.deliver((2, 1, PreVoteReply(1, True)))
    core.promised(HardState(1, 1), write_us)
    cluster.deliver((2, 1, RequestVoteReply(1, False)))
    extra_us = core.election_us - cluster.now_us - 2 * T
    assert extra_us > 2 * write_us if write_us > T else extra_us < 0


@BOTH
def test_a_replica_that_writes_its_vote_neither_campaigns_nor_encourages_others(protocol):
    cluster = Cluster(3, protocol=protocol)
    cluster.campaign(1)
    while not cluster.replicas[2].writes:
        cluster.deliver(cluster.bus.pop(0))
        cluster.persist(1)
    cluster.campaign(2)
    assert cluster.core(2).role == FOLLOWER
    cluster.bus.clear()
    cluster.campaign(1)
    deliver(cluster, [message for message in cluster.bus if message[1] == 2])
    cluster.persist(2)
    [answer] = [body for _, _, body in cluster.bus if isinstance(body, PreVoteReply | AskReply)]
    assert not answer.granted


def test_a_promise_that_is_being_written_keeps_a_write_all_leader_but_confirms_nothing():
    cluster = Cluster(2, protocol="paxos", quorum="all")
    core = cluster.core(1)
    cluster.lost = lambda message: isinstance(message[2], Prepare | Accept)
    cluster.campaign(1)
    cluster.settle()
    replies = []
    for _ in range(4):
        cluster.now_us += T
        cluster.tick(1)
        while cluster.bus:
            message = cluster.bus.pop(0)
            replies += [message[2]] if isinstance(message[2], BeatReply) else []
            cluster.deliver(message)
    assert core.is_leader
    assert {reply.term for reply in replies} == {0}
    assert core.progress[2].round == 0


def test_a_write_all_leader_also_waits_for_the_voter_that_an_open_change_adds():
    cluster = Cluster(2, protocol="paxos", voters=1, quorum="all")
    core = cluster.elect(1)
    cluster.settle()
    cluster.change(1, Members((1, 2)))
    cluster.settle()
    cluster.start(2)
    cluster.lost = lambda message: isinstance(message[2], Prepare | Accept | Beat)
    cluster.elect(1)
    cluster.lost = lambda message: False
    for _ in range(4):
        cluster.now_us += T
        cluster.tick(1)
        while cluster.bus:
            cluster.deliver(cluster.bus.pop(0))
    assert core.is_leader
    cluster.run(T)
    assert core.can_serve()


def test_the_time_of_its_own_slow_promise_does_not_count_against_a_write_all_leader():
    """Its follower says only after a whole time-out that it is still writing."""
    cluster = Cluster(2, protocol="paxos", quorum="all")
    core = cluster.core(1)

    def pass_without_writes(until_us):
        while cluster.now_us < until_us:
            cluster.tick(1)
            while cluster.bus:
                cluster.deliver(cluster.bus.pop(0))
            cluster.now_us += 10_000

    core.rng = SimpleNamespace(randrange=lambda start, stop: stop - 1)
    pass_without_writes(core.election_us + 2 * T - 10_000)
    cluster.persist(1)
    assert core.is_leader
    pass_without_writes(cluster.now_us + 4 * T)
    assert core.is_leader


@pytest.mark.parametrize(
    ("higher", "first", "damaged", "learned"),
    [(0, 1, False, 2), (1, 1, False, 0), (0, 2, False, 0), (0, 1, True, 0)],
)
def test_an_outdated_promise_gives_its_chosen_entries_only_to_a_log_that_they_continue(
    higher, first, damaged, learned
):
    cluster = Cluster(3, protocol="paxos")
    core = cluster.core(1)
    core.become_follower(5, 0, cluster.now_us)
    core.damaged = damaged
    entries = [Entry(index, 2, EMPTY, b"") for index in range(first, 4)]
    core.step(2, Promise(core.term + higher, True, 2, entries), cluster.now_us)
    assert (core.commit_index, core.last_index) == (learned, 3 if learned else 0)


@pytest.mark.parametrize(
    ("quorum", "own", "commit", "taken"),
    [
        ("majority", [1], 1, True),
        ("majority", [1, 2], 0, True),
        ("majority", [2], 0, True),
        ("majority", [1], 0, False),
        ("majority", [1, 1], 1, False),
        ("all", [1], 1, False),
    ],
)
def test_an_outdated_promise_gives_its_open_entries_only_to_a_log_that_they_extend(
    quorum, own, commit, taken
):
    cluster = Cluster(3, protocol="paxos", quorum=quorum)
    core = cluster.core(1)
    core.become_follower(5, 0, cluster.now_us)
    core.accept([Entry(index, term, EMPTY, b"") for index, term in enumerate(own, 1)])
    core.commit_to(1)
    entries = [Entry(index, 2, EMPTY, b"") for index in (2, 3)]
    core.step(2, Promise(core.term, True, commit, entries), cluster.now_us)
    assert (core.commit_index, core.log.terms) == (1, [own[0], 2, 2] if taken else own)
