"""The mutants of moments and restores. `Mutant` in patch.py explains the fields."""

from typing import Any

from tests.mutants.patch import Mutant

__all__ = ["HISTORY_MUTANTS"]

_MACHINE = "quoit.shard.state_machine"
_TESTS = "tests/unit/node/test_history.py::"
_OLD = "tests/unit/node/test_old_segments.py::"

_TRANSFERS: dict[str, Any] = {
    "safety_us": 4_000_000, "clients": 1, "pipeliners": 0, "readers": 0, "collectors": 0, "commanders": 0,
    "repeaters": 0, "bulk": False, "transactors": 8, "think_us": 10_000, "shards": 4, "sealed": True,
    "faults": ["wall_jump", "wrong_clock", "kill"], "weights": [],
}  # fmt: skip

HISTORY_MUTANTS = [
    Mutant(
        id="xHM1",
        what="nodes ignore the moments in frames",
        module="quoit.node.node",
        function="Node.on_frame",
        old="self.links.history_clock.saw(frame.moment)",
        new="pass",
        checks="PAST",
        nodes=5,
        options=_TRANSFERS,
    ),
    Mutant(
        id="xHM2",
        what="a restore drops an intent although it was decided",
        module="quoit.shard.replay",
        function="Replay.finish",
        old="and split_key(key) in decided:",
        new="and not decided:",
        checks="PAST",
        options=_TRANSFERS,
    ),
    Mutant(
        id="xHM3",
        what="a restore completes an intent that was not decided",
        module="quoit.shard.replay",
        function="Replay.finish",
        old=" and split_key(key) in decided:",
        new=":",
        checks="PAST",
        options=_TRANSFERS,
    ),
    Mutant(
        id="xHM4",
        what="TAKE does not bring the giver's moment",
        module=_MACHINE,
        function="StateMachine._take",
        old="state.moment = max(state.moment, take.moment)",
        new="pass",
        checks="PAST",
        test=_TESTS + "test_moments_go_with_the_slots",
    ),
    Mutant(
        id="xHM5",
        what="a child does not begin with its parent's moment",
        module=_MACHINE,
        function="StateMachine._split",
        old="moment=state.moment, ",
        new="",
        checks="PAST",
        test=_TESTS + "test_moments_go_with_the_slots",
    ),
    Mutant(
        id="xHM6",
        what="a node that starts again forgets the moments that it has applied",
        module="quoit.shard.replica",
        function="Replica.complete",
        old="self.host.history_clock.saw(self.state.moment)",
        new="pass",
        checks="PAST",
        test=_TESTS + "test_moments_rise_after_a_restart_with_a_slow_clock",
    ),
    Mutant(
        id="xHM7",
        what="compaction does not note where the history begins",
        module="quoit.node.compaction",
        function="Compaction.note_moment",
        old="known[state.applied_index] = state.moment",
        new="known[state.applied_index] = 0",
        checks="PAST",
        test=_OLD + "test_a_quiet_shard_without_entries_lacks_nothing_after_its_last_write",
    ),
    Mutant(
        id="xHM8",
        what="the history begins later than a reader asked for, and does not say so",
        module="quoit.node.past",
        function="Past._start_in",
        old=" or 0 < moment < min(bounds)",
        new="",
        checks="PAST",
        test=_OLD + "test_history_bytes_removes_the_oldest_entries_and_the_gap_is_reported",
    ),
    Mutant(
        id="xHM9",
        what="a store does not tell a backup that it has lost keys",
        module="quoit.backup.source",
        function="Source.has_lost_keys",
        old='bool(self._ask("LOST"))',
        new="False",
        checks="PAST",
        test="tests/real/test_backup_places.py::test_nothing_goes_while_the_store_has_lost_keys",
    ),
    Mutant(
        id="xHM10",
        what="a round of erasure counts although a follower has not heard of some deletions",
        module="quoit.runtime.erasure",
        function="Erasure._erase",
        old=" and self._has_reached(goals)",
        new="",
        checks="PAST",
        test="tests/unit/runtime/test_erasure.py::"
        "test_a_round_does_not_count_while_a_follower_has_not_heard_of_a_deletion",
    ),
    Mutant(
        id="xHM11",
        what="a backup continues the base of an interrupted run with the log of another past",
        module="quoit.backup.create",
        function="_Run._left_base",
        old=" and self._has_been_at(base.base)",
        new="",
        checks="PAST",
        test="tests/unit/node/test_history.py::"
        "test_a_base_is_not_kept_if_the_store_was_set_back_since",
    ),
    Mutant(
        id="xHM12",
        what="a store that was set back to earlier moments gets a backup that has nothing of it",
        module="quoit.backup.create",
        function="_check_same_store",
        old=" or marks[at.shard].moment <= at.moment",
        new="",
        checks="PAST",
        test="tests/unit/node/test_history.py::"
        "test_a_store_that_was_set_back_to_earlier_moments_is_refused",
    ),
    Mutant(
        id="xHM13",
        what="a backup keeps the base of another past whose moments are the same",
        module="quoit.backup.create",
        function="_Run._has_been_at",
        old=" and effects.seq == head.seq",
        new="",
        checks="PAST",
        test="tests/unit/node/test_history.py::"
        "test_a_base_is_not_kept_if_another_past_has_the_same_moments",
    ),
    Mutant(
        id="xHM14",
        what="a copy does not notice that its target has lost data during the last pass",
        module="quoit.copying.move",
        function="_Work._last_pass",
        old="self._copier.target_may_have_lost_data()",
        new="False",
        checks="PAST",
        test="tests/real/test_copy_target.py::"
        "test_a_target_that_loses_its_data_during_the_last_pass_is_compared_again",
    ),
    Mutant(
        id="xBAH1",
        what="a full backup that another run has overtaken is not continued",
        module="quoit.backup.create",
        function="create",
        old="_to_continue(archive, ages)",
        new="_newest(archive, ages)",
        checks="PAST",
        test="tests/real/test_backup_places.py::"
        "test_a_full_backup_is_continued_although_another_run_has_overtaken_it",
    ),
    Mutant(
        id="xBBH1",
        what="a full disk removes old backups although the store has lost keys",
        module="quoit.cli.backup",
        function="_make_room",
        old=" and not source.has_lost_keys()",
        new="",
        checks="PAST",
        test="tests/real/test_backup_places.py::"
        "test_a_shorter_time_to_keep_makes_room_on_a_full_disk[True]",
    ),
    Mutant(
        id="xRESCUE1",
        what="in a rescue, the longest log counts, even if it is that of a deposed leader",
        module="quoit.backup.survivors",
        function="Remains.__init__",
        old="one: one.last",
        new="one: one.last[1]",
        checks="test",
        test="tests/unit/node/test_survivors.py::"
        "test_the_longer_log_of_a_deposed_leader_does_not_count",
    ),
    Mutant(
        id="xRESCUE2",
        what="in a rescue, a replica that has missed a split keeps both halves",
        module="quoit.backup.survivors",
        function="Remains._rank",
        old="claim.epoch",
        new="-claim.epoch",
        checks="test",
        test="tests/unit/node/test_survivors.py::"
        "test_a_replica_that_has_missed_a_split_revives_nothing_of_the_other_half",
    ),
    Mutant(
        id="xRESCUE3",
        what="in a rescue, half a snapshot counts as data",
        module="quoit.backup.survivors",
        function="Survivor.replicas",
        old=" or state.incomplete",
        new="",
        checks="test",
        test="tests/unit/node/test_survivors.py::test_half_a_snapshot_is_not_taken_for_data",
    ),
    Mutant(
        id="xRESCUEHIDDEN",
        what="in a rescue, an older replica hides the damage in a newer log",
        module="quoit.backup.survivors",
        function="Survivor.has_lost_more_than",
        old="scan.keeps_promises and ",
        new="",
        checks="test",
        test="tests/unit/node/test_survivors.py::"
        "test_an_older_replica_does_not_hide_that_a_damaged_log_had_more",
    ),
    Mutant(
        id="xPRUNEUNREADABLE",
        what="a backup that cannot be read for a moment loses its objects",
        module="quoit.backup.prune",
        function="_readable",
        old="except Unreadable as",
        new="except () as",
        checks="test",
        test="tests/real/test_backup_places.py::test_an_unreadable_backup_keeps_what_it_may_need",
    ),
    Mutant(
        id="xSTATFAILS",
        what="a file whose status cannot be read counts as missing",
        module="quoit.runtime.paths",
        function="status_of",
        old="error.errno not in (",
        new="error.errno not in (errno.EIO, ",
        checks="test",
        test="tests/unit/runtime/test_failed_lookups.py::"
        "test_a_place_lists_all_its_objects_or_fails",
    ),
    Mutant(
        id="xNEWESTUNREADABLE",
        what="one failed read lets a store that was set back into the place",
        module="quoit.backup.create",
        function="create",
        old="if ages and not full:",
        new="if False:",
        checks="test",
        test="tests/unit/node/test_backup_faults.py::"
        "test_an_unreadable_backup_does_not_open_the_place_to_another_past",
    ),
    Mutant(
        id="xZEROSONLY",
        what="a salvage destroys a table that could not be read for a moment",
        module="quoit.runtime.spares",
        function="mend",
        old=".hardlink_to(path)",
        new="",
        checks="test",
        test="tests/unit/runtime/test_salvage.py::"
        "test_an_unreadable_sector_costs_no_more_than_a_changed_one",
    ),
]
