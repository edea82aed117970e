"""The mutants of Multi-Paxos. `Mutant` in patch.py explains the fields."""

from tests.mutants.patch import Mutant

__all__ = ["PAXOS_MUTANTS"]

_ACCEPTOR = "quoit.paxos.acceptor"
_ELECTION = "quoit.paxos.election"
_REPLICATION = "quoit.paxos.replication"

_PAXOS = {"consensus": "paxos", "collectors": 0}
_BUSY = {
    **_PAXOS,
    "safety_us": 6_000_000,
    "think_us": 20_000,
    "clients": 8,
    "fault_gap_us": 250_000,
}
_CUTS = {**_BUSY, "faults": ["split", "oneway", "pair", "swizzle"], "fault_length_us": 800_000}
_KILLS = {**_BUSY, "faults": ["kill", "power_cut"], "fault_length_us": 300_000}
_LATE = {
    **_BUSY,
    "faults": ["duplicate", "jitter", "reorder", "split", "kill", "loss"],
    "fault_length_us": 1_500_000,
}
_CHASE = {**_BUSY, "faults": ["chase"], "fault_gap_us": 1_500_000, "shards": 1}
_READS = {**_CHASE, "lease": False, "keys": 3, "clients": 12, "think_us": 10_000}

_GAPS = {
    **_BUSY,
    "faults": ["chase", "loss"],
    "fault_gap_us": 700_000,
    "fault_length_us": 500_000,
    "keys": 4,
    "clients": 12,
    "think_us": 5_000,
    "shards": 1,
}

PAXOS_MUTANTS = [
    Mutant(
        id="xP1",
        what="a promise is answered before it is durable",
        module=_ELECTION,
        function="on_prepare",
        old="core.send_after_persist(sender, Promise(core.term, True, core.commit_index, entries))",
        new="core.send(sender, Promise(core.term, True, core.commit_index, entries))",
        checks="PROMISE, DUR",
        options=_KILLS,
    ),
    Mutant(
        id="xP1b",
        what="promises are never written down",
        module="quoit.quorum.core",
        function="SharedCore.ready",
        old="hard_state = HardState(self.term, self.vote) if self.hard_dirty else None",
        new="hard_state = None",
        checks="PROMISE, LIVE",
        options=_KILLS,
    ),
    Mutant(
        id="xP2",
        what="what is below the promise is accepted",
        module="quoit.quorum.core",
        function="SharedCore.follow",
        old="if term < self.term:\n        return False",
        new="if term < self.term and sender != self.id:\n"
        "        self.term = self.durable_term = term\n"
        "        self.become_follower(term, sender, now_us)",
        checks="APPLY, CRASH",
        options=_LATE,
    ),
    Mutant(
        id="xP3",
        what="of several logs the oldest is adopted",
        module=_ELECTION,
        function="_newest_log",
        old="return max(",
        new="return min(",
        checks="APPLY, MATCH, DUR",
        options={**_CUTS, "nodes": 5, "replication_factor": 5},
    ),
    Mutant(
        id="xP3b",
        what="a new leader keeps its own log, whatever the promises say",
        module=_ELECTION,
        function="_newest_log",
        old="if promise.granted and promise.entries",
        new="if False",
        checks="APPLY, COMPLETE, DUR",
        options=_CUTS,
    ),
    Mutant(
        id="xP3c",
        what="of several logs the longest is adopted, whatever its last ballot",
        module=_ELECTION,
        function="_newest_log",
        old="(promise.entries[-1].term, promise.entries[-1].index)",
        new="promise.entries[-1].index",
        checks="APPLY, COMPLETE, DUR, CRASH",
        scenario="longest-and-newest-log",
        options={"consensus": "paxos"},
    ),
    Mutant(
        id="xP4",
        what="an acceptor takes all that the leader has chosen for what it holds itself",
        module=_ACCEPTOR,
        function="on_accept",
        old="core.commit_to(min(message.commit, match))",
        new="core.commit_to(min(message.commit, log.last_index))",
        checks="APPLY, CRASH",
        options=_LATE,
    ),
    Mutant(
        id="xP5",
        what="the node is no part of its ballots",
        module="quoit.paxos.core",
        function="Core.next_ballot",
        old="return ballot(self.round_seen + 1, self.id)",
        new="return ballot(self.round_seen + 1, 1)",
        checks="ELECT, CRASH, MATCH",
        options=_CUTS,
    ),
    Mutant(
        id="xP6",
        what="no back-off: proposers duel",
        module="quoit.quorum.core",
        function="SharedCore.reset_election",
        old="self.patience_us = self.rng.randrange(timeout, 2 * timeout)",
        new="self.patience_us = timeout // 60",
        checks="LIVE",
        options={**_KILLS, "latency_us": 5_000},
    ),
    Mutant(
        id="xP7",
        what="write-all with a write quorum that an election need not meet",
        module="quoit.quorum.members",
        function="quorums",
        old="found = Quorums(voters, voters, 1, voters)",
        new="return Quorums(voters, voters // 2 + 1, 1, voters)",
        checks="DUR, COMPLETE, QUORUM, LIN",
        options={**_CUTS, "quorum": "all"},
    ),
    Mutant(
        id="xP8",
        what="an acceptor puts empty entries in the place of what it did not get",
        module=_ACCEPTOR,
        function="on_accept",
        old="log.term(prev) == message.prev_term:\n        core.accept(entries)",
        new="log.term(prev) == message.prev_term or (entries and log.term(prev) is None):\n"
        "        filler = [\n"
        "            type(one)(at, message.prev_term, 1, b'')\n"
        "            for one in entries[:1]\n"
        "            for at in range(log.last_index + 1, prev + 1)\n"
        "        ]\n"
        "        core.accept(filler + entries)",
        checks="MATCH, LIN, DUR",
        options=_GAPS,
    ),
    Mutant(
        id="xP9",
        what="an acceptance is answered before it is durable",
        module=_ACCEPTOR,
        function="on_accept",
        old="core.send_after_persist(\n        sender,\n        Accepted(",
        new="core.send(\n        sender,\n        Accepted(",
        checks="PROMISE, DUR",
        options=_KILLS,
    ),
    Mutant(
        id="xP10",
        what="a leader's own acceptance counts before it is durable",
        module=_REPLICATION,
        function="_accepted",
        old="found[core.id] = core.stable_index",
        new="found[core.id] = core.log.last_index",
        checks="QUORUM, CRASH, DUR",
        options=_KILLS,
    ),
    Mutant(
        id="xP11",
        what="a read is served before the first entry of the leader's ballot is chosen",
        module="quoit.paxos.paxos",
        function="Paxos.can_serve",
        old="return leads and self.term_start <= self.commit_index",
        new="return leads",
        checks="LIN",
        options=_READS,
    ),
    Mutant(
        id="xP12",
        what="a read waits for a round that was sent before it arrived",
        module="quoit.quorum.core",
        function="SharedCore.begin_reads",
        old="round_number = rounds.start(now_us)",
        new="round_number = rounds.current or rounds.start(now_us)",
        checks="READ, LIN",
        options=_READS,
    ),
    Mutant(
        id="xP13",
        what="promises are given while a leader may hold a lease",
        module=_ELECTION,
        function="refuses",
        old="return now_us - contact_us < core.config.election_timeout_us",
        new="return False",
        checks="LEASE, LIN",
        scenario="idle-and-one-pair-cut",
        options={"consensus": "paxos"},
    ),
    Mutant(
        id="xP14",
        what="a late beat of an earlier leadership is answered with its round",
        module="quoit.paxos.acceptor",
        function="on_beat",
        old="round_number = 0  # see on_accept",
        new="round_number = message.round",
        checks="LEASE",
        options={**_CUTS, "faults": ["duplicate", "transfer", "oust"]},
    ),
    Mutant(
        id="xP15",
        what="with write-all a new leader reads before it has applied what was chosen",
        module="quoit.paxos.paxos",
        function="Paxos.lease_valid",
        old="return self.applied_index == self.commit_index",
        new="return True",
        checks="test",
        test="tests/agreement/test_leases.py"
        "::test_a_write_all_leader_does_not_read_before_it_has_applied_what_is_chosen",
    ),
    Mutant(
        id="xP16",
        what="with write-all a replica reads although it has not applied a write",
        module="quoit.paxos.paxos",
        function="Paxos._lacks_no_change",
        old="entry.kind in _CHANGES_NOTHING",
        new="True",
        checks="LIN, TTL",
        options={**_BUSY, "quorum": "all", "faults": ["kill", "pair", "chase"]},
    ),
    Mutant(
        id="xP17",
        what="a candidate overlooks a change of members behind entries that are only on the disk",
        module=_ELECTION,
        function="_open_entries",
        old="while low + len(found) < high:",
        new="if low < high:",
        checks="test",
        test="tests/agreement/test_paxos.py"
        "::test_a_candidate_sees_a_change_behind_entries_that_are_only_on_the_disk",
    ),
    Mutant(
        id="xVA1",
        what="a new leader does not count its acceptances again when replicas are removed",
        module="quoit.paxos.paxos",
        function="Paxos._reconfigure",
        old="replication.maybe_choose(self)",
        new="pass",
        checks="test",
        test="tests/agreement/test_paxos.py"
        "::test_a_leader_serves_once_it_learns_that_the_replica_it_waits_for_was_removed",
    ),
    Mutant(
        id="xXA1",
        what="a candidate learns what is chosen, and still follows older leaders that may lack it",
        module="quoit.paxos.replication",
        function="_learn_as_candidate",
        old="max(core.term, message.term)",
        new="core.term",
        checks="test",
        test="tests/agreement/test_paxos.py"
        "::test_a_candidate_that_learns_of_a_chosen_entry_adopts_the_ballot_and_begins_anew",
    ),
    Mutant(
        id="xBAA1",
        what="a leader announces a removal that the remaining voters do not know to be chosen",
        module="quoit.paxos.paxos",
        function="Paxos._reconfigure",
        old="self.after_removal = replication",
        new="replication",
        checks="test",
        test="tests/agreement/test_paxos.py"
        "::test_a_removed_replica_may_go_only_when_the_others_can_do_without_the_leader",
    ),
    Mutant(
        id="xBAA2",
        what="a write-all leader heals a group of voters of which none is sound",
        module="quoit.paxos.replication",
        function="_heal",
        old=" and any(voter in accepted for voter in others):",
        new=" and others:",
        checks="test",
        test="tests/agreement/test_paxos.py"
        "::test_with_write_all_a_leader_that_is_being_removed_heals_nobody_by_itself",
    ),
    Mutant(
        id="xBBA1",
        what="a write-all leader heals a voter beyond what another damaged one has accepted",
        module="quoit.paxos.replication",
        function="_heal",
        old="core.reached(voter))",
        new="core.stable_index)",
        checks="test",
        test="tests/agreement/test_paxos.py"
        "::test_with_write_all_an_old_leader_heals_nobody_beside_a_voter_that_it_has_healed",
    ),
    Mutant(
        id="xBBA2",
        what="a write-all leader heals a voter that lacks chosen entries, because another one lacks them",
        module="quoit.paxos.replication",
        function="_heal",
        old="if min(matches) < core.commit_index:",
        new="if False:",
        checks="test",
        test="tests/agreement/test_paxos.py"
        "::test_with_write_all_a_damaged_voter_that_lags_lets_nobody_heal_without_chosen_entries",
    ),
    Mutant(
        id="xFit1",
        what="an acceptor encourages a candidate to which it cannot send the missing entries",
        module="quoit.quorum.entry_log",
        function="EntryLog.surely_fits",
        old="low > self.last_index - known and size <= bytes_max",
        new="size <= bytes_max",
        checks="test",
        test="tests/agreement/test_long_logs.py"
        "::test_an_acceptor_reads_no_entries_to_say_that_it_would_promise",
    ),
    Mutant(
        id="xWaClock1",
        what="a write-all follower keeps the wrong time at which it has read, and leads with it",
        module="quoit.shard.clock",
        function="ShardClock.now_ms",
        old="wall_us if leads else 0",
        new="wall_us",
        checks="test",
        test="tests/unit/node/expiry/test_clock_errors.py"
        "::test_a_write_all_follower_forgets_the_wrong_time_at_which_it_has_read",
    ),
    Mutant(
        id="xOldClock2",
        what="a follower does not count the time since the last write",
        module="quoit.shard.replica",
        function="Replica.complete",
        old="self.now_ms()",
        new="pass",
        checks="test",
        test="tests/unit/node/expiry/test_clock_errors.py"
        "::test_a_new_leader_whose_clock_is_behind_counts_the_time_since_the_last_write",
    ),
    Mutant(
        id="xWaEmpty1",
        what="a write-all replica in an emptied directory says that no key exists",
        module="quoit.paxos.paxos",
        function="Paxos.readable",
        old=" or not self.log.last_index",
        new="",
        checks="test",
        test="tests/agreement/test_leases.py"
        "::test_a_write_all_replica_does_not_read_before_a_leader_has_reached_it",
    ),
    Mutant(
        id="xWaSlots",
        what="after a snapshot, a write-all replica says that the keys which were split off do not exist",
        module="quoit.node.services.snapshot_receiving",
        function="IncomingSnapshots._install",
        old="self.shards.follow_slots(replica)",
        new="pass",
        checks="test",
        test="tests/unit/node/agreement/test_write_all_snapshots.py"
        "::test_a_read_that_waited_for_a_snapshot_finds_a_key_that_was_split_off",
    ),
    Mutant(
        id="xWaChoreSlots",
        what="a chore that has waited during a split runs in a shard that no longer has its keys",
        module="quoit.shard.chores",
        function="review_chores",
        old="chore.epoch != state.epoch",
        new="False",
        checks="test",
        test="tests/unit/node/agreement/test_write_all_outages.py"
        "::test_a_chore_is_given_up_when_the_epoch_of_the_slots_changes",
    ),
    Mutant(
        id="xWaChoreLeft",
        what="a chore opens a write although a voter has left since it stored the empty entry",
        module="quoit.shard.chores",
        function="review_chores",
        old="core.hears(core.members.voters, now_us)",
        new="True",
        checks="EXPECT",
        scenario="expired-between-two-outages",
    ),
    Mutant(
        id="xWaChoreProbe",
        what="a chore opens a write as soon as all voters answer heartbeats",
        module="quoit.shard.chores",
        function="begin_chore",
        old="if needs_all and ",
        new="if needs_all and not replica._expects_commit(host.clock.now_us()) and ",
        checks="EXPECT",
        scenario="expired-beside-a-hanging-disk",
    ),
    Mutant(
        id="xFullCampaigns",
        what="a voter without room for a promise campaigns again at once",
        module="quoit.paxos.election",
        function="ask",
        old=" or core.waits_without_room(now_us)",
        new="",
        checks="test",
        test="tests/unit/node/agreement/test_full_candidates.py"
        "::test_a_full_voter_that_always_times_out_first_lets_the_others_elect_a_leader",
    ),
    Mutant(
        id="xFullPauseStays",
        what="the pause of a full voter does not grow",
        module="quoit.paxos.paxos",
        function="Paxos.lacks_room_for",
        old="2 * self.no_room_pause_us",
        new="self.no_room_pause_us",
        checks="test",
        test="tests/unit/node/agreement/test_full_candidates.py"
        "::test_a_full_voter_lets_the_others_elect_leaders_although_its_shards_keep_them_busy_in_turns",
    ),
]
