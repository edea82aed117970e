"""Claims of the Paxos papers, each with the section that makes it.

PMS: Lamport, *Paxos Made Simple*. FPX: Howard, Malkhi and Spiegelman, *Flexible Paxos*. PML: Chandra,
Griesemer and Redstone, *Paxos Made Live*.
"""

import random
from itertools import combinations, product
from typing import Any

import pytest

from quoit.base import limits
from quoit.base.errors import BadRequest, InvariantViolated, NotLeader
from quoit.paxos.ballots import ballot
from quoit.paxos.messages import (
    Accept,
    Accepted,
    Ask,
    AskReply,
    Beat,
    BeatReply,
    Prepare,
    Promise,
    TakeOver,
)
from quoit.paxos.paxos import FOLLOWER, LEADER, Paxos
from quoit.quorum.agreement import CONFIG, EFFECTS, EMPTY, Entry, HardState
from quoit.quorum.config import CoreConfig
from quoit.quorum.members import MODES, Members, encode_members, quorums
from quoit.quorum.progress import EMPTIES_MAX
from tests.mutants.patch import Mutant, applied

from .cluster import Cluster, Message, T

HUGE = 1 << 60


def value(index: int, term: int, data: bytes) -> Entry:
    return Entry(index, term, EFFECTS, data)


def answers(cluster: Cluster, sender: int, message: Any, to: int = 1) -> list[Any]:
    """What `to` answers, once its disk has written."""
    cluster.deliver((sender, to, message))
    cluster.persist(to)
    found = [body for one, at, body in cluster.bus if (one, at) == (to, sender)]
    cluster.bus.clear()
    return found


def accept(
    cluster: Cluster, term: int, sender: int, data: bytes, prev: tuple[int, int] = (0, 0)
) -> Accepted:
    """Replica 1 is asked to accept an entry behind `prev`."""
    request = Accept(term, *prev, 0, 0, 1, [value(prev[0] + 1, term, data)])
    [answer] = answers(cluster, sender, request)
    assert isinstance(answer, Accepted)
    return answer


def prepare(term: int, last: tuple[int, int] = (0, 0)) -> Prepare:
    """From a candidate that knows nothing to be chosen."""
    return Prepare(term, 0, *last, False)


def held(cluster: Cluster, number: int, index: int = 1) -> Entry | None:
    """What a replica has accepted in an instance."""
    log = cluster.core(number).log
    found: Entry | None = log.slice(index, index + 1, HUGE)[0] if log.last_index >= index else None
    return found


def forget_leader(cluster: Cluster) -> None:
    """Nobody hears a leader for so long that everybody may promise to another."""
    cluster.now_us += 3 * T


# PMS 2.2: P1, an acceptor must accept the first proposal that it receives


def test_p1_the_first_proposal_is_accepted() -> None:
    cluster = Cluster(3, protocol="paxos")
    assert accept(cluster, ballot(1, 2), 2, b"a").ok
    assert held(cluster, 1) == value(1, ballot(1, 2), b"a")


# PMS 2.2: P1a, it accepts n iff it has not responded to a prepare request above n


def test_p1a_nothing_below_the_promise_is_accepted() -> None:
    cluster = Cluster(3, protocol="paxos")
    [promise] = answers(cluster, 3, prepare(ballot(5, 3)))
    assert promise.granted
    answer = accept(cluster, ballot(4, 2), 2, b"late")
    assert (answer.ok, answer.term) == (False, ballot(5, 3))
    assert held(cluster, 1) is None
    assert accept(cluster, ballot(5, 3), 3, b"a").ok


def test_p1a_a_higher_ballot_is_accepted_without_a_promise_to_it() -> None:
    cluster = Cluster(3, protocol="paxos")
    accept(cluster, ballot(1, 2), 2, b"a")
    assert accept(cluster, ballot(2, 3), 3, b"b").ok
    assert held(cluster, 1) == value(1, ballot(2, 3), b"b")
    assert not accept(cluster, ballot(1, 2), 2, b"a").ok


# PMS 2.2, phase 1b: a promise names what was accepted


def test_a_promise_names_every_entry_that_was_accepted() -> None:
    cluster = Cluster(3, protocol="paxos")
    accept(cluster, ballot(1, 2), 2, b"a")
    accept(cluster, ballot(1, 2), 2, b"b", prev=(1, ballot(1, 2)))
    forget_leader(cluster)
    [promise] = answers(cluster, 3, prepare(ballot(2, 3)))
    assert promise.granted
    assert [(one.index, one.term, one.data) for one in promise.entries] == [
        (1, ballot(1, 2), b"a"),
        (2, ballot(1, 2), b"b"),
    ]


def test_a_promise_names_nothing_to_a_candidate_whose_log_is_as_new() -> None:
    cluster = Cluster(3, protocol="paxos")
    accept(cluster, ballot(1, 2), 2, b"a")
    forget_leader(cluster)
    [promise] = answers(cluster, 3, prepare(ballot(2, 3), last=(1, ballot(1, 2))))
    assert (promise.granted, promise.entries) == (True, [])


@pytest.mark.parametrize("other", [ballot(5, 2), ballot(4, 3), ballot(1, 3)])
def test_a_ballot_that_is_not_above_the_promise_gets_none_and_hears_why(other: int) -> None:
    """Section 2.3: an acceptor that ignores a request should tell the proposer so."""
    cluster = Cluster(3, protocol="paxos")
    answers(cluster, 3, prepare(ballot(5, 3)))
    [answer] = answers(cluster, 2, prepare(other))
    assert (answer.granted, answer.term) == (False, ballot(5, 3))
    assert cluster.core(1).term == ballot(5, 3)


# PMS 2.2: P2c, a proposal has the value of the highest-numbered one that a quorum accepted, or any. Here
# this is said of whole logs: the one with the greatest last ballot is adopted as it is.

PAST: list[tuple[int, bytes] | None] = [
    None, (ballot(1, 2), b"x"), (ballot(2, 3), b"y"), (ballot(3, 4), b"z"),
]  # fmt: skip


@pytest.mark.parametrize("past", list(product(PAST, repeat=3)))
def test_p2c_the_log_of_the_highest_ballot_is_adopted(
    past: tuple[tuple[int, bytes] | None, ...],
) -> None:
    """Every past of one entry at the three of five that promise."""
    cluster = Cluster(5, protocol="paxos")
    own, *others = past
    if own is not None:
        accept(cluster, own[0], own[0] & 0xFFFF, own[1])
    forget_leader(cluster)
    cluster.tick(1)
    core = cluster.core(1)
    asked = core.next_ballot()
    for peer in (2, 3):
        cluster.deliver((peer, 1, AskReply(asked, True)))
    cluster.persist(1)
    assert core.term == asked
    for peer, one in zip((2, 3), others, strict=True):
        newer = one is not None and (own is None or one > own)
        entries = [value(1, *one)] if one is not None and newer else []
        cluster.deliver((peer, 1, Promise(asked, True, 0, entries)))
    assert core.role == LEADER
    found = [one for one in past if one is not None]
    adopted = [value(1, *max(found))] if found else []
    assert core.log.slice(1, HUGE, HUGE) == [*adopted, Entry(len(adopted) + 1, asked, EMPTY, b"")]


# PMS 2.2: P2a and P2b, once v is chosen, every higher-numbered proposal has the value v

QUORUMS = [(1, 2), (1, 3), (2, 3), (1, 2, 3)]


@pytest.mark.parametrize("got", [(), (2,), (3,), (2, 3)])
@pytest.mark.parametrize("second", QUORUMS)
@pytest.mark.parametrize("third", QUORUMS)
def test_p2_a_chosen_value_stays(
    got: tuple[int, ...], second: tuple[int, ...], third: tuple[int, ...]
) -> None:
    """Replica 1 proposes, `got` accept; then leaders that hear only `second`, then `third`."""
    cluster = Cluster(3, protocol="paxos")
    cluster.elect(1)
    index, origin = cluster.propose(1, b"a")
    late = list(cluster.bus)
    cluster.settle(1, *got)
    chosen = bool(got)
    for quorum in (second, third):
        core = cluster.elect(quorum[-1], *quorum)
        assert core.can_serve()
        found = held(cluster, quorum[-1], index)
        assert found is not None
        if chosen:
            assert found == value(index, origin, b"a")
        known = cluster.committed[index]
        # The first leader's requests come again, and late: they must change nothing.
        cluster.bus.extend(late)
        cluster.settle()
        assert cluster.committed[index] == known
    cluster.run(3_000_000)
    assert all(replica.applied >= index for replica in cluster.replicas.values())


# PMS 2.4: a distinguished proposer


@pytest.mark.parametrize("seed", range(10))
def test_proposers_that_start_together_do_not_duel_for_ever(seed: int) -> None:
    cluster = Cluster(3, protocol="paxos", seed=seed)
    for core in cluster.alive():
        core.election_us = cluster.now_us
    cluster.run(3_000_000)
    assert cluster.leader().can_serve()
    before = cluster.leader().term
    cluster.run(3_000_000)
    assert cluster.leader().term == before


# PMS 2.5: what an acceptor must remember is durable before it answers (for promises, see
# scripts/paxos/promise_is_durable.txt), and ballots are never used again


def test_an_acceptance_leaves_when_it_is_durable_and_survives_a_crash() -> None:
    cluster = Cluster(3, protocol="paxos")
    term = ballot(1, 2)
    cluster.deliver((2, 1, Accept(term, 0, 0, 0, 0, 1, [value(1, term, b"a")])))
    assert cluster.bus == []
    cluster.persist(1)
    assert [type(body) for _, _, body in cluster.bus] == [Accepted]
    cluster.crash(1)
    cluster.start(1)
    assert held(cluster, 1) == value(1, term, b"a")


def test_a_proposer_never_uses_a_ballot_twice() -> None:
    cluster = Cluster(3, protocol="paxos")
    seen: list[int] = []
    for _ in range(5):
        forget_leader(cluster)
        cluster.bus.clear()
        cluster.tick(1)
        core = cluster.core(1)
        cluster.deliver((2, 1, AskReply(core.next_ballot(), True)))
        assert not any(isinstance(body, Prepare) for _, _, body in cluster.bus), "not durable yet"
        cluster.persist(1)
        seen.extend({body.term for _, _, body in cluster.bus if isinstance(body, Prepare)})
        cluster.crash(1)
        cluster.start(1)
    assert len(seen) == 5
    assert seen == sorted(set(seen))
    assert {one & 0xFFFF for one in seen} == {1}


def test_the_leaders_own_acceptance_counts_when_it_is_durable() -> None:
    cluster = Cluster(3, protocol="paxos")
    core = cluster.elect(1)
    index, _ = cluster.propose(1, b"a")
    [request] = [one for one in cluster.bus if one[1] == 2 and isinstance(one[2], Accept)]
    [answer] = answers(cluster, 1, request[2], to=2)
    cluster.deliver((2, 1, answer))
    assert core.commit_index < index
    cluster.persist(1)
    assert core.commit_index == index


# PMS 2.3: learning what is chosen


def test_a_learner_takes_only_the_chosen_entry_for_chosen() -> None:
    """It holds another one, of an older ballot, in the same place."""
    cluster = Cluster(3, protocol="paxos")
    accept(cluster, ballot(1, 2), 2, b"old")
    term = ballot(2, 3)
    core = cluster.core(1)
    answers(cluster, 3, Beat(term, 1, 1, term))
    assert core.commit_index == 0
    answers(cluster, 3, Accept(term, 0, 0, 1, 0, 1, [value(1, term, b"a")]))
    assert core.commit_index == 1
    assert cluster.committed == {1: value(1, term, b"a")}


# PML 5.2: master leases, nobody promises to another while it may support one


def test_nothing_is_promised_while_a_leader_may_hold_a_lease() -> None:
    cluster = Cluster(3, protocol="paxos")
    accept(cluster, ballot(1, 2), 2, b"a")
    request = prepare(ballot(9, 3))
    assert answers(cluster, 3, request) == []
    timeout = cluster.core(1).config.election_timeout_us
    cluster.now_us += timeout - 1
    assert answers(cluster, 3, request) == []
    cluster.now_us += 1
    [promise] = answers(cluster, 3, request)
    assert promise.granted


# PMS 3: a leader runs phase 1 once for all instances. Not in the paper: the order of a leader's entries
# (see quoit.paxos), so there are no gaps to be filled.


def test_phase_1_is_run_once_for_all_instances() -> None:
    cluster = Cluster(3, protocol="paxos")
    core = cluster.elect(1)
    for number in range(20):
        cluster.propose(1, b"%d" % number)
        assert not any(isinstance(body, (Ask, Prepare)) for _, _, body in cluster.bus)
        cluster.settle()
    assert core.commit_index == core.last_index == 21


def test_an_entry_is_accepted_only_behind_the_one_that_precedes_it() -> None:
    cluster = Cluster(3, protocol="paxos")
    term = ballot(1, 3)
    answer = accept(cluster, term, 3, b"second", prev=(1, term))
    assert (answer.ok, answer.match, answer.hint_index) == (False, 1, 0)
    assert cluster.core(1).last_index == 0
    accept(cluster, ballot(1, 2), 2, b"another first")
    assert not accept(cluster, term, 3, b"second", prev=(1, term)).ok
    assert accept(cluster, term, 3, b"first").ok
    assert accept(cluster, term, 3, b"second", prev=(1, term)).ok


def test_what_conflicts_with_the_leaders_log_goes_with_all_that_follows_on_it() -> None:
    cluster = Cluster(3, protocol="paxos")
    old, new = ballot(1, 2), ballot(2, 3)
    for index in range(3):
        accept(cluster, old, 2, b"%d" % index, prev=(index, old if index else 0))
    assert accept(cluster, new, 3, b"new", prev=(1, old)).match == 2
    assert cluster.core(1).last_index == 2
    assert held(cluster, 1, 2) == value(2, new, b"new")


def test_an_entry_of_an_older_ballot_is_not_chosen_by_counting() -> None:
    """Raft, figure 8: entry 2 is on a majority, and yet replica 5, whose log has a greater last ballot,
    could still be elected and replace it."""
    cluster = Cluster(5, protocol="paxos", append_bytes_max=1)
    cluster.elect(1)
    cluster.propose(1, b"old")
    cluster.settle(1, 2)
    cluster.lost = lambda message: isinstance(message[2], Accept)
    cluster.elect(5, 3, 4, 5)

    def has_two(message: Message) -> bool:
        """Entry 2 arrives, and nothing behind it."""
        last: int = cluster.core(message[1]).last_index
        return isinstance(message[2], Accept) and last >= 2

    cluster.lost = has_two
    core = cluster.elect(1, 1, 2, 3, 4)
    assert core.last_index == core.term_start == 3
    assert {held(cluster, number, 2) for number in (1, 2, 3, 4)} == {value(2, ballot(1, 1), b"old")}
    assert core.commit_index == 1
    cluster.lost = lambda message: False
    cluster.run(200_000)
    assert core.commit_index >= 3


def test_members_are_part_of_the_state_and_nothing_is_proposed_past_a_change() -> None:
    """Section 3, with alpha = 1."""
    cluster = Cluster(3, protocol="paxos")
    core = cluster.elect(1)
    index = cluster.change(1, Members((1, 2)))
    with pytest.raises(NotLeader):
        core.propose(b"a", cluster.now_us)
    with pytest.raises(BadRequest):
        core.change(Members((1, 3)), cluster.now_us)
    assert core.members == Members((1, 2, 3)), "not chosen yet"
    cluster.settle()
    assert core.members == Members((1, 2))
    assert core.propose(b"a", cluster.now_us)[0] == index + 2, "after an empty entry"


def test_a_removed_leader_has_no_lease_once_the_change_is_chosen() -> None:
    """The only voter that is left leads as soon as it has restarted, perhaps before the old leader
    has applied the change."""
    cluster = Cluster(2, protocol="paxos")
    core = cluster.elect(1)
    cluster.now_us = core.heartbeat_us
    cluster.tick(1)
    cluster.settle()
    assert core.lease_valid(cluster.now_us)
    core.hold_back(True)
    index = cluster.change(1, Members((2,)))
    cluster.settle()
    assert core.commit_index == index and core.can_serve()
    assert not core.lease_valid(cluster.now_us)


@pytest.mark.parametrize(("quorum", "old", "new"), [("all", 3, (1, 2)), ("majority", 2, (2,))])
def test_a_leader_serves_once_it_learns_that_the_replica_it_waits_for_was_removed(
    quorum: str, old: int, new: tuple[int, ...]
) -> None:
    """The remaining voters have accepted its first entry by then, so no further acceptance will come."""
    cluster = Cluster(old, protocol="paxos", quorum=quorum)
    cluster.elect(1)
    index = cluster.change(1, Members(new))
    cluster.lost = lambda message: (
        isinstance(message[2], TakeOver) or getattr(message[2], "commit", 0) >= index
    )
    cluster.settle()
    assert (cluster.core(1).commit_index, cluster.core(2).commit_index) == (index, index - 1)
    cluster.lost = lambda message: isinstance(message[2], Accept) and message[1] not in new
    cluster.now_us += 3 * T
    core = cluster.elect(2, 1, 2)
    assert not core.can_serve()
    cluster.now_us = core.heartbeat_us
    cluster.tick(2)
    cluster.settle(1, 2)
    assert core.members.voters == new
    assert core.can_serve()


def needs_a_removed_replica(quorum: str) -> Cluster:
    """Replica 1 knows that its removal is chosen, and has compacted it. Replica 2 does not know it, and has
    lost the first entry of its leadership, which replica 1 has."""
    cluster = Cluster(2, protocol="paxos", quorum=quorum)
    cluster.elect(1)
    cluster.lost = lambda message: isinstance(message[2], Beat | TakeOver)
    index = cluster.change(1, Members((2,)))
    cluster.settle()
    cluster.now_us += 3 * T
    cluster.campaign(2)
    while cluster.bus:
        cluster.deliver(cluster.bus.pop(0))
        cluster.persist(1)
        if not cluster.core(2).is_leader:
            cluster.persist(2)
    cluster.crash(2)
    cluster.flush(1)
    cluster.compact(1, index)
    cluster.start(2)
    cluster.drain(2)
    cluster.lost = lambda message: False
    assert cluster.core(2).commit_index < index == cluster.core(1).log.compacted_index
    assert cluster.core(2).last_index < cluster.core(1).last_index
    return cluster


@pytest.mark.parametrize("quorum", MODES)
def test_a_removed_replica_tells_a_candidate_what_it_has_compacted(quorum: str) -> None:
    """Until then it can neither promise, because it cannot send its newer log, nor lead."""
    cluster = needs_a_removed_replica(quorum)
    cluster.run(10 * T)
    assert cluster.leader().id == 2


def test_a_candidate_that_learns_of_a_chosen_entry_adopts_the_ballot_and_begins_anew() -> None:
    """An older leader may lack the entry, and promises so far were for the earlier members."""
    for rounds in (0, 5):
        cluster = needs_a_removed_replica("majority")
        core = cluster.core(2)
        cluster.campaign(2)
        term, index = core.term + ballot(rounds, 0), core.last_index
        cluster.deliver((1, 2, BeatReply(term, 0, index, core.term_at(index), True)))
        assert (core.role, core.term, core.commit_index) == (FOLLOWER, term, index)


# FPX 3: only quorums of the two phases have to meet


@pytest.mark.parametrize("mode", MODES)
@pytest.mark.parametrize("voters", range(1, 8))
def test_every_election_quorum_meets_every_write_quorum(mode: str, voters: int) -> None:
    sizes = quorums(mode, voters)
    nodes = range(voters)
    for one in combinations(nodes, sizes.elect):
        for size in (sizes.write, sizes.confirm):
            assert all(set(one) & set(other) for other in combinations(nodes, size))


@pytest.mark.parametrize("voters", range(2, 8))
@pytest.mark.parametrize(
    ("old", "new"),
    [
        ("Quorums(voters, voters, 1, voters)", "Quorums(voters, voters - 1, 1, voters)"),
        ("Quorums(voters, voters, 1, voters)", "Quorums(voters, voters, 1, voters - 1)"),
        ("Quorums(voters, half, half, half)", "Quorums(voters, voters - half, half, half)"),
    ],
    ids=["write", "confirm", "majority"],
)
def test_settings_whose_quorums_do_not_meet_are_refused(old: str, new: str, voters: int) -> None:
    mutant = Mutant(
        id="fpx", what="quorums that miss one another", module="quoit.quorum.members",
        function="quorums", old=old, new=new, checks="QUORUM",
    )  # fmt: skip
    mode = "majority" if "half" in old else "all"
    quorums(mode, voters)
    with applied(mutant), pytest.raises(InvariantViolated):
        quorums(mode, voters)


def test_an_unknown_kind_of_quorum_is_refused() -> None:
    with pytest.raises(BadRequest):
        quorums("any", 3)


@pytest.mark.parametrize("number", [1, 2, 3])
def test_with_write_all_any_single_replica_knows_all_and_can_lead(number: int) -> None:
    cluster = Cluster(3, protocol="paxos", quorum="all")
    core = cluster.elect(1)
    index, _ = cluster.propose(1, b"a")
    cluster.settle(1, 2)
    assert core.commit_index < index, "two of three are not enough"
    cluster.now_us += core.config.heartbeat_us
    cluster.run(100_000)
    assert core.commit_index == index
    first = core.term
    for other in (1, 2, 3):
        if other != number:
            cluster.crash(other)
    again = cluster.core(number)
    # Nobody answers, so it gives up after a while, and begins again.
    for _ in range(200):
        cluster.run(10_000)
        if again.role == LEADER and again.term > first:
            break
    assert again.role == LEADER
    assert again.term > first
    assert held(cluster, number, index) == value(index, first, b"a")


# PML 5.1: a replica whose disk lost what it had synced takes no part until it is brought past that


def damaged() -> Cluster:
    """Replica 3 of three lost the last of what it had accepted; 1 and 2 go on."""
    cluster = Cluster(3, protocol="paxos")
    cluster.elect(1)
    cluster.propose(1, b"a")
    cluster.settle()
    cluster.forget(3, 1)
    cluster.start(3)
    assert cluster.core(3).damaged
    forget_leader(cluster)
    cluster.bus.clear()
    return cluster


def test_a_damaged_replica_promises_nothing_and_does_not_campaign() -> None:
    cluster = damaged()
    higher = cluster.core(1).next_ballot()
    assert answers(cluster, 1, prepare(higher), to=3) == []
    assert answers(cluster, 1, Ask(higher, 0, 0, 0), to=3) == []
    cluster.tick(3)
    assert cluster.core(3).role == FOLLOWER
    assert cluster.bus == []


def test_a_damaged_replica_is_not_counted_and_says_so() -> None:
    cluster = damaged()
    core = cluster.core(1)
    index, term = core.propose(b"b", cluster.now_us)
    entries = core.log.slice(1, index + 1, HUGE)
    [answer] = answers(cluster, 1, Accept(term, 0, 0, 2, 0, 1, entries), to=3)
    assert (answer.ok, answer.voting) == (True, False)
    cluster.persist(1)
    cluster.deliver((3, 1, answer))
    assert core.commit_index < index


def test_a_damaged_replica_counts_again_once_the_others_brought_it_past_what_it_had() -> None:
    cluster = damaged()
    cluster.run(2_000_000)
    core = cluster.core(3)
    assert not core.damaged
    assert core.commit_index >= core.must_reach > 0
    leader = cluster.leader()
    cluster.crash(2 if leader.id != 2 else 1)
    index, _ = leader.propose(b"c", cluster.now_us)
    cluster.run(2_000_000)
    assert max(cluster.committed) >= index, "two of three, one of them healed, are enough"


@pytest.mark.slow
def test_with_write_all_a_replica_that_stays_alone_adds_ever_fewer_entries() -> None:
    cluster = Cluster(2, protocol="paxos", quorum="all")
    core = cluster.elect(1)
    cluster.crash(2)
    while cluster.now_us < 600_000_000:
        cluster.now_us = core.next_deadline_us()
        cluster.tick(1)
        cluster.settle()
        assert core.lease_valid(cluster.now_us)
    assert core.last_index < 300
    cluster.start(2)
    cluster.run(3 * T)
    assert cluster.leader()


def test_with_write_all_the_other_one_of_two_voters_heals_a_damaged_leader() -> None:
    cluster = Cluster(2, protocol="paxos", quorum="all")
    cluster.elect(1)
    index, _ = cluster.propose(1, b"a")
    cluster.settle()
    cluster.forget(1, 1)
    cluster.start(1)
    cluster.run(10 * T)
    assert cluster.leader().id == 2
    assert not cluster.core(1).damaged
    assert held(cluster, 1, index) == cluster.committed[index]


@pytest.mark.parametrize(
    ("voters", "changes"),
    [
        pytest.param(3, [Members((1, 2))], id="removal"),
        pytest.param(1, [Members((1,), (2,)), Members((1, 2))], id="promotion"),
    ],
)
def test_with_write_all_a_leader_that_lost_a_change_of_members_is_healed(
    voters: int, changes: list[Members]
) -> None:
    cluster = Cluster(3, protocol="paxos", voters=voters, quorum="all")
    cluster.elect(1)
    cluster.run(T)
    if voters == 1:
        cluster.start(2)
    for members in changes:
        cluster.change(1, members)
        cluster.run(T)
    cluster.crash(3)
    cluster.forget(1, 1)
    cluster.start(1)
    cluster.run(10 * T)
    assert cluster.leader().id == 2
    assert not cluster.core(1).damaged


@pytest.mark.parametrize(("quorum", "voters"), [("all", 3), ("majority", 4)])
@pytest.mark.parametrize("is_told", [False, True])
def test_a_removed_replica_may_go_only_when_the_others_can_do_without_the_leader(
    quorum: str, voters: int, is_told: bool
) -> None:
    """Its node deletes it when the leader announces the members, which it does once they are durable."""
    cluster = Cluster(voters, protocol="paxos", quorum=quorum)
    leader = cluster.elect(1)
    index = cluster.change(1, leader.members.without(voters))
    cluster.lost = lambda message: not is_told and getattr(message[2], "commit", 0) >= index
    cluster.settle()
    assert voters not in leader.members.voters
    assert leader.members_durable == is_told
    if leader.members_durable:
        cluster.crash(voters)
    cluster.forget(1, leader.last_index - index + 1)
    cluster.replicas[1].disk.chosen = index - 1
    cluster.lost = lambda message: False
    for number in range(1, voters):
        cluster.crash(number)
        cluster.start(number)
    cluster.run(10 * T)
    assert cluster.leader().is_steady
    assert not cluster.core(1).damaged


def test_with_write_all_a_removal_is_announced_at_last_although_a_remaining_voter_is_gone() -> None:
    """If its node has ended that replica, only an announcement begins it again."""
    cluster = Cluster(4, protocol="paxos", quorum="all")
    leader = cluster.elect(1)
    index = cluster.change(1, Members((1, 2, 3)))
    cluster.lost = lambda message: message[1] == 3 and getattr(message[2], "commit", 0) >= index
    cluster.run(T)
    assert not leader.members_durable
    cluster.run(limits.LONG_WORK_US)
    assert leader.can_serve() and leader.members_durable


@pytest.mark.parametrize("voters", [2, 3, 5])
@pytest.mark.parametrize("leads", [False, True])
def test_with_write_all_one_sound_voter_heals_all_others(voters: int, leads: bool) -> None:
    """It stays in office however long that takes, because a snapshot begins anew with each leader."""
    cluster = Cluster(voters, protocol="paxos", quorum="all")
    cluster.elect(1 if leads else 2)
    index, _ = cluster.propose(cluster.leader().id, b"acknowledged")
    cluster.run(T)
    for number in range(2, voters + 1):
        cluster.forget(number, 1)
        cluster.start(number)
    cluster.lost = lambda message: isinstance(message[2], Accept)
    cluster.run(3 * T)
    term = cluster.core(1).term
    cluster.run(6 * T)
    cluster.lost = lambda message: False
    cluster.run(2 * T)
    assert (cluster.leader().id, cluster.leader().term) == (1, term)
    for core in cluster.alive():
        assert not core.damaged
        assert held(cluster, core.id, index) == cluster.committed[index]


@pytest.mark.parametrize("awaits_answers", [True, False])
def test_with_write_all_an_old_leader_heals_nobody_beside_a_voter_that_it_has_healed(
    awaits_answers: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    """That voter may lead by now. The damaged one has accepted its entry, and has lost its mark, too. The
    wait for fresh answers prevents this as well, and would hide a fault in the other rule."""
    if not awaits_answers:
        monkeypatch.setattr("quoit.paxos.replication._may_be_deposed_by", lambda *_: False)
    cluster = Cluster(5, protocol="paxos", quorum="all")
    old = cluster.elect(1)
    cluster.replicas[2].disk.damaged = (old.last_index + 1, old.term)
    cluster.start(2)
    new = cluster.core(2)
    cluster.lost = lambda message: 2 in message[:2] and not new.damaged
    cluster.run(3 * T)
    assert new.is_leader
    cluster.lost = lambda message: False
    cluster.now_us = new.heartbeat_us
    cluster.tick(2)
    cluster.settle(2, 3)
    assert new.reached(3) == new.term_start
    cluster.replicas[3].disk.hard_state = HardState(old.term, 0)
    cluster.forget(3, 1)
    cluster.start(3)
    cluster.lost = lambda message: 2 in message[:2]
    cluster.run(T)
    assert old.is_leader and cluster.core(3).damaged
    cluster.lost = lambda message: 3 in message[:2]
    cluster.run(T)
    cluster.lost = lambda message: False
    cluster.run(2 * T)
    assert not cluster.core(3).damaged
    assert held(cluster, 3, new.term_start) == cluster.committed[new.term_start]


def test_with_write_all_a_damaged_voter_that_lags_lets_nobody_heal_without_chosen_entries(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """Not even a replica that no longer knows how far its log went, and whose release does not guess it."""
    monkeypatch.setattr(
        "quoit.quorum.healing.assume_reach",
        lambda core, *_: setattr(core, "assumed_term", core.term),
    )
    cluster = Cluster(3, protocol="paxos", quorum="all", append_bytes_max=1)
    cluster.elect(1)
    for _ in range(3):
        index, term = cluster.propose(1, b"acknowledged")
    cluster.settle()
    for number in (2, 3):
        cluster.forget(number, 3)
        cluster.replicas[number].disk.damaged = (0, term)
        cluster.start(number)
    cluster.lost = lambda message: any(e.index == index for e in getattr(message[2], "entries", ()))
    cluster.run(2 * T)
    assert cluster.core(2).damaged and cluster.core(3).damaged


def test_with_write_all_a_leader_that_is_being_removed_heals_nobody_by_itself() -> None:
    """The remaining voters may have gone on without it."""
    cluster = Cluster(3, protocol="paxos", quorum="all")
    leader = cluster.elect(1)
    leader.hold_back(True)
    cluster.change(1, Members((2, 3)))
    cluster.settle()
    for number in (2, 3):
        cluster.forget(number, 1)
        cluster.start(number)
    cluster.run(2 * T)
    assert cluster.core(2).damaged and cluster.core(3).damaged


def test_with_write_all_a_new_learner_does_not_keep_the_sound_voter_from_leading() -> None:
    """A replica that its node has just created counts as damaged, too."""
    cluster = Cluster(3, protocol="paxos", voters=2, quorum="all")
    leader = cluster.elect(1)
    index = cluster.change(1, Members((1, 2), (3,)))
    cluster.run(T)
    cluster.replicas[3].disk.damaged = (index, leader.term)
    cluster.start(3)
    cluster.forget(1, 1)
    cluster.start(1)
    cluster.run(10 * T)
    assert cluster.leader().id == 2
    assert not cluster.core(1).damaged


@pytest.mark.slow
@pytest.mark.parametrize("voters", [3, 5])
def test_with_write_all_the_log_stays_short_while_a_damaged_voter_cannot_heal(voters: int) -> None:
    """It needs all the others, and one of them is away. It lost more entries than the others have."""
    cluster = Cluster(voters, protocol="paxos", quorum="all")
    cluster.elect(1)
    for _ in range(100):
        cluster.propose(1, b"a")
    cluster.settle(1)
    cluster.crash(3)
    cluster.forget(1, 100)
    cluster.start(1)
    cluster.run(20 * T)
    assert cluster.core(2).last_index < 4 * EMPTIES_MAX
    cluster.start(3)
    cluster.run(10 * T)
    assert cluster.leader()
    assert not cluster.core(1).damaged


@pytest.mark.slow
@pytest.mark.parametrize("quorum", MODES)
def test_the_log_stays_short_while_a_damaged_voter_waits_for_a_full_one(quorum: str) -> None:
    """The full one answers heartbeats, so the leader stays in office."""
    cluster = Cluster(3, protocol="paxos", quorum=quorum)
    leader = cluster.elect(1)
    cluster.lost = lambda message: message[1] == 2 and bool(getattr(message[2], "entries", ()))
    cluster.propose(1, b"a")
    cluster.settle()
    cluster.forget(3, 1)
    cluster.start(3)
    cluster.run(4 * T)
    assert leader.last_index < 4 * EMPTIES_MAX
    cluster.lost = lambda message: False
    cluster.run(10 * T)
    assert not cluster.core(3).damaged


def test_a_replica_that_began_again_far_behind_heals_although_the_third_voter_is_full() -> None:
    """Nothing can be chosen until it has healed."""
    cluster = Cluster(3, protocol="paxos")
    leader = cluster.elect(1)
    cluster.lost = lambda message: message[1] == 2 and bool(getattr(message[2], "entries", ()))
    cluster.replicas[3].disk.damaged = (leader.last_index + 3 * EMPTIES_MAX, leader.term)
    cluster.start(3)
    cluster.core(3).keeps_promises = True
    cluster.run(8 * T)
    assert not cluster.core(3).damaged
    assert leader.commit_index == leader.last_index


def test_with_write_all_a_replica_that_began_again_heals_beside_a_damaged_one() -> None:
    """It has forgotten no promise, so it needs only empty entries. The damaged one needs it."""
    cluster = Cluster(5, protocol="paxos", quorum="all")
    leader = cluster.elect(1)
    cluster.replicas[2].disk.damaged = (leader.last_index + 3, leader.term)
    cluster.start(2)
    cluster.core(2).keeps_promises = True
    cluster.forget(3, 1)
    cluster.start(3)
    cluster.run(10 * T)
    assert not any(core.damaged for core in cluster.alive())


def test_a_write_behind_entries_that_are_only_on_the_disk_stops_reads():
    """With write-all, a replica that has started again reads nothing before it has applied such a write."""
    entries = [
        Entry(1, 65537, EFFECTS, b"a"),
        Entry(2, 65537, EMPTY, b""),
        Entry(3, 65537, EFFECTS, b"b"),
    ]

    class Reader:
        def entries(self, low, high, bytes_max):
            return entries[low - 1 : high - 1]

    core = Paxos(
        CoreConfig(node_id=2, quorum="all"),
        members=Members((1, 2)),
        hard_state=HardState(65537, 0),
        entries=list(entries),
        first=(0, 0),
        applied=1,
        loaded_from=3,
        rng=random.Random(1),
        reader=Reader(),
        trace=lambda event, **facts: None,
        now_us=0,
    )
    assert not core.readable()


@pytest.mark.parametrize("loaded_from", [0, 3])
def test_a_candidate_sees_a_change_behind_entries_that_are_only_on_the_disk(loaded_from):
    """After a start, large entries stay on the disk even if they are not known to be chosen."""
    entries = [
        value(1, ballot(1, 1), b"a"),
        value(2, ballot(1, 1), b"large"),
        Entry(3, ballot(1, 1), CONFIG, encode_members(Members((1, 2)))),
    ]

    class Reader:
        def entries(self, low, high, bytes_max):
            return entries[low - 1 : high - 1]

    core = Paxos(
        CoreConfig(node_id=1),
        members=Members((1,), (2,)),
        hard_state=HardState(ballot(1, 1), 0),
        entries=list(entries),
        first=(0, 0),
        applied=1,
        loaded_from=loaded_from,
        rng=random.Random(1),
        reader=Reader(),
        trace=lambda event, **facts: None,
        now_us=0,
    )
    core.tick(core.next_deadline_us())
    if hard_state := core.ready().hard_state:
        core.promised(hard_state)
    assert not core.is_leader, "node 2 may be a voter, and has promised nothing"
