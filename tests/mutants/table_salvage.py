"""The mutants of salvages and rescues around splits and merges.

`Mutant` in patch.py explains the fields.
"""

from tests.mutants.patch import Mutant

__all__ = ["SALVAGE_MUTANTS"]

_SPARE = "node/damage/test_salvage_with_old_spare.py"
_LOGGED = "node/damage/test_salvage_from_log.py"
_TORN = "runtime/test_torn_manifest_with_peers.py"
_HALVES = "cli/test_repair_before_splits.py"
_RECORD = "cli/test_repair_record.py"
_RESCUE = "node/damage/test_rescue_after_lost_engine.py"


def _mutant(number, what, place, old, new, file, test):
    module, function = place.split(":")
    return Mutant(
        id=f"xSPA{number}", what=what, module=f"quoit.{module}", function=function, old=old, new=new,
        checks="test", test=f"tests/unit/{file}::{test}",
    )  # fmt: skip


SALVAGE_MUTANTS = [
    _mutant(
        1, "an old record deletes the other half of a split", "runtime.own_records:drop_copies",
        "min(halves,", "min([],",
        _SPARE, "test_an_old_state_record_does_not_harm_the_other_half",
    ),
    _mutant(
        2, "a replica with peers replays its log over the other half", "runtime.own_records:drop_copies",
        "halves or is_merged", "is_merged",
        _SPARE, "test_an_old_state_record_does_not_harm_the_other_half",
    ),
    _mutant(
        3, "a half that is being merged again does not show the split", "runtime.own_records:_was_split_from",
        "held_slots(child)[1]", "child.slot_high",
        _SPARE, "test_an_old_state_record_does_not_harm_what_the_other_half_gives_back",
    ),
    _mutant(
        4, "a giver with peers replays its log over the taker", "runtime.own_records:drop_copies",
        "halves or is_merged", "halves",
        _SPARE, "test_a_givers_old_state_record_does_not_harm_a_new_taker",
    ),
    _mutant(
        5, "a giver's old record deletes the taker's data", "runtime.own_records:drop_copies",
        "ranges = []", "pass",
        _SPARE, "test_a_givers_old_state_record_does_not_harm_a_new_taker",
    ),
    _mutant(
        6, "half a snapshot counts as whole", "runtime.own_records:restore_own",
        "states[key].incomplete", "False",
        _SPARE, "test_half_a_snapshot_stays_incomplete",
    ),
    _mutant(
        7, "a removed replica returns", "runtime.own_records:restore_own",
        "key not in states or", "key in states and",
        _SPARE, "test_a_removed_replica_stays_removed",
    ),
    _mutant(
        8, "damage to the cluster's record undoes a split", "runtime.own_records:restore_own",
        "has_all and has_new_slots", "False",
        _SPARE, "test_damage_to_the_clusters_record_does_not_undo_a_split",
    ),
    _mutant(
        9, "a gap without slots counts as lost keys", "runtime.salvage:salvage",
        "overlap([gap], used)", "True",
        "runtime/test_salvage.py", "test_no_key_is_lost_with_the_first_block_of_a_shard_that_peers_have",
    ),
    _mutant(
        10, "a sole voter replays its log over the other half", "runtime.salvage:salvage",
        "advance_states(target, node, log, recovery, first)", "pass",
        _SPARE, "test_a_start_salvages_real_files_with_an_old_spare_copy",
    ),
    _mutant(
        11, "a shard without a spare record replays its whole log", "runtime.old_states:_first_state",
        "shard >= len(first)", "True",
        _SPARE, "test_a_sole_voter_does_not_replay_its_log_over_the_other_half",
    ),
    _mutant(
        12, "the child of a skipped split gets no record", "runtime.old_states:advance_states",
        "one in stored or", "True or",
        _SPARE, "test_a_sole_voter_does_not_replay_its_log_over_the_other_half",
    ),
    _mutant(
        13, "a sole giver replays its log over the taker", "runtime.old_states:_advanced",
        "(SPLIT, GIVE)", "(SPLIT,)",
        _SPARE, "test_a_givers_old_state_record_does_not_harm_a_new_taker",
    ),
    _mutant(
        14, "a salvage skips writes that only the log has", "runtime.old_states:are_held",
        "one.epoch >= epoch", "True",
        _SPARE, "test_a_split_that_only_the_log_has_is_replayed",
    ),
    _mutant(
        15, "a rescue does not report data from before a split", "backup.survivors:Replica._follow_log",
        "self.node.had_entries(what.shard)", "False",
        _RESCUE, "test_old_data_of_a_half_that_has_moved_away_count_as_a_loss",
    ),
    _mutant(
        16, "a rescue replays a log over half a snapshot", "backup.survivors:Survivor.replica",
        "incomplete=True", "incomplete=False",
        _RESCUE, "test_half_a_snapshot_of_the_other_half_is_not_mixed_with_the_log",
    ),
    _mutant(
        17, "an uncommitted split wins a rescue during a merge", "backup.survivors:Remains._rank",
        "not is_overruled", "True",
        "node/damage/test_survivors.py", "test_an_uncommitted_split_does_not_count_during_a_merge",
    ),
    _mutant(
        18, "a rescue does not report data from before a merge", "backup.survivors:Remains.__init__",
        "one.check_gift(halves)", "pass",
        _RESCUE, "test_a_gift_that_was_taken_and_split_off_again_counts_as_a_loss",
    ),
    _mutant(
        19, "a start does not pass the log to the salvage", "runtime.opening:DataDirectory._recover",
        ", disk, first)", ")",
        _SPARE, "test_a_start_salvages_real_files_with_an_old_spare_copy",
    ),
    _mutant(
        20, "a salvage loads the entries of all shards", "storage.salvage:entries_after",
        "1 << 62", "0",
        _SPARE, "test_a_salvage_does_not_load_other_shards_entries",
    ),
    _mutant(
        21, "a giver without any record replays its log over the taker", "runtime.old_states:_note_givers",
        "shard >= len(first)", "True",
        _SPARE, "test_a_giver_without_any_record_does_not_replay_its_log_over_the_taker",
    ),
    _mutant(
        22, "only a split's half can show a shard's first members", "runtime.old_states:_first_state",
        "Members(first[shard].replicas)", "None",
        _SPARE, "test_a_parent_without_any_record_passes_a_split_whose_half_has_changed_members",
    ),
    _mutant(
        23, "a salvage ignores a compacted change of members", "runtime.old_states:latest_voters",
        "len(later.voters) == 1", "False",
        _SPARE, "test_a_compacted_change_of_members_shows_that_an_old_record_has_one_voter",
    ),
    _mutant(
        24, "a former follower replays its log up to a merge", "runtime.old_states:_advanced",
        "state.epoch + 1", "1 << 62",
        _SPARE, "test_a_former_follower_passes_a_merge_if_a_later_half_has_its_own_slots",
    ),
    _mutant(
        25, "a giver keeps a first record that its log does not follow", "runtime.old_states:advance_states",
        "map(state_key, useless)", "()",
        _SPARE, "test_a_joined_node_starts_alone_without_the_record_of_a_giver",
    ),
    _mutant(
        26, "a replica that the spare copy lacks is set aside", "runtime.own_records:may_lack_sole_replica",
        "state_key(shard) not in own", "False",
        _SPARE, "test_an_engine_is_salvaged_if_the_spare_copy_lacks_its_only_shard_without_peers",
    ),
    _mutant(
        61, "expiry removes living fields after a loss", "data.collections.hash:Hash._erase_within",
        "self._erase_expired(together)", "Map._erase(self, together)",
        "data/test_accepted_loss.py", "test_a_lost_field_that_is_written_again_outlives_its_old_time",
    ),
    _mutant(
        62, "intact elements are removed in place of lost ones", "data.collections.tree:Tree.splice",
        "(parent.counts[child] - at)", "0",
        "data/test_accepted_loss.py", "test_the_removal_of_a_range_takes_no_elements_in_place_of_lost_ones",
    ),
    _mutant(
        63, "lost pages pass for empty ones in the slots of an incomplete replica", "runtime.lost:Loss.load",
        "not state.incomplete", "True",
        "runtime/test_lost_pages.py", "test_the_old_record_of_a_giver_hides_no_lost_pages_of_the_taker",
    ),
    _mutant(
        64, "a page that has become empty is lost again", "runtime.lost:Loss.needs_mark",
        "len(self.marks) < _PAGE_MARKS_MAX", "False",
        "runtime/test_lost_pages.py", "test_a_lost_page_that_has_become_empty_is_not_lost_any_more",
    ),
    _mutant(
        97, "damage to the kept manifest hides a loss", "runtime.lost:find_losses",
        "check_manifest(kept, must_be_newest=True)", "pass",
        "runtime/test_lost_pages.py", "test_later_damage_to_the_manifest_of_the_kept_files_hides_no_loss",
    ),
    _mutant(
        98, "a lost key is missing once its block can be read again", "runtime.lost:Loss.has",
        "can_seek(self.old, key)", "False",
        "runtime/test_lost_pages.py", "test_a_loss_stays_when_the_bad_block_can_be_read_again",
    ),
    _mutant(
        99, "a walk skips lost pages once their block can be read again", "runtime.lost:Loss.touches",
        "can_seek(old, page)", "False",
        "runtime/test_lost_pages.py", "test_a_loss_stays_when_the_bad_block_can_be_read_again",
    ),
    _mutant(
        100, "a salvaged key is lost after its deletion", "runtime.lost:Loss.has",
        "can_seek(self.old, key)", "True",
        "runtime/test_lost_pages.py", "test_a_salvaged_key_in_a_gap_is_not_lost_after_its_deletion",
    ),
    _mutant(
        65, "the removal of a lost member takes its neighbour", "data.collections.tree:Tree.remove",
        "page.entries[at : at + 1] != [entry]", "False",
        "data/test_accepted_loss.py", "test_a_member_whose_rank_was_lost_takes_no_other_one_with_it",
    ),
    _mutant(
        27, "a power cut empties the files from before a repair", "cli.repair:_keep",
        '*filter(_can_sync, kept.rglob("*")), ', "",
        "cli/test_repair.py", "test_the_old_files_are_durable_before_a_repair_changes_the_log",
    ),
    _mutant(
        40, "a new half does not inherit its peers", "runtime.own_records:may_lack_sole_replica",
        "inherited.get(shard)", "None",
        _SPARE, "test_halves_that_have_inherited_peers_get_their_data_from_them",
    ),
    _mutant(
        83, "a start takes the ended log of a half for lost changes", "runtime.old_states:advance_states",
        "_note_ended_halves(engine, recovery, first)", "pass",
        _SPARE, "test_a_sole_voter_repeats_a_split_whose_half_it_has_taken_back",
    ),
    _mutant(
        101, "a salvage takes an older value from the log", "runtime.logged_records:_newest",
        " and key not in seen", "",
        _LOGGED, "test_a_lost_record_gets_its_newest_value",
    ),
    _mutant(
        102, "a salvage takes pages of a deleted collection", "runtime.logged_records:_newest",
        "dropped.add(key)", "pass",
        _LOGGED, "test_deleted_records_and_pages_do_not_return",
    ),
    _mutant(
        103, "a salvage takes flushed keys from the log", "runtime.logged_records:_newest",
        "effects.ranges", "()",
        _LOGGED, "test_deleted_records_and_pages_do_not_return",
    ),
    _mutant(
        104, "a salvage takes keys from before a merge", "runtime.logged_records:_last_effects",
        " or entry.kind == TAKE", "",
        _LOGGED, "test_a_key_that_another_shard_has_deleted_does_not_return",
    ),
    _mutant(
        105, "a salvage takes keys of the other half", "runtime.logged_records:logged_records",
        "state.slot_high", "16383",
        _LOGGED, "test_a_key_that_another_shard_has_deleted_does_not_return",
    ),
    _mutant(
        106, "a salvage takes keys from a replaced entry", "runtime.logged_records:_last_effects",
        "is_replaced or ", "",
        _LOGGED, "test_a_log_without_the_last_applied_entry_is_not_used",
    ),
    _mutant(
        107, "a salvage takes keys of an accepted loss", "runtime.logged_records:_last_effects",
        "after, -1", "0, -1",
        _LOGGED, "test_a_key_whose_loss_was_accepted_does_not_return",
    ),
    _mutant(
        108, "a briefly full disk makes a salvage lose keys", "runtime.newest_tables:leave_out_newest",
        "isinstance(failure, DiskFull)", "False",
        "runtime/test_left_out_tables.py", "test_a_full_disk_does_not_pass_for_damage_to_the_older_tables",
    ),
    _mutant(
        109, "a flush that the log lacks is cut off", "runtime.newest_tables:_lacks_nothing",
        "_log_has_rest(recovery, own)", "True",
        _TORN, "test_a_flush_stays_if_the_log_cannot_repeat_it",
    ),
    _mutant(
        110, "a merge without its inputs is cut off", "runtime.newest_tables:_lacks_nothing",
        "engine.sizes().keys() <= set(tables)", "True",
        _TORN, "test_a_merge_stays_if_one_of_its_inputs_is_gone",
    ),
    _mutant(
        111, "a record that the spare copy has is cut off", "runtime.manifest:has_torn_tail",
        "data[:at].startswith(copy)", "True",
        _TORN, "test_a_record_stays_unless_the_spare_copy_ends_before_it",
    ),
    _mutant(
        112, "a rescue ignores a flush that the log lacks", "runtime.newest_tables:before_torn_record",
        "_lacks_nothing(one, tables, read_log())", "True",
        _TORN, "test_a_flush_stays_if_the_log_cannot_repeat_it",
    ),
    _mutant(
        113, "a rescue ignores a flush that marks a replica", "runtime.newest_tables:before_torn_record",
        " and not has_marked_replica(data)", "",
        _TORN, "test_a_rescue_does_not_ignore_a_flush_that_has_marked_a_replica",
    ),
    _mutant(
        120, "a repair drops the users of record.json", "runtime.repaired_record:record_after_loss",
        "if shard != META_SHARD:", "if True:",
        _RECORD, "test_a_restored_store_keeps_its_users_and_settings",
    ),
    _mutant(
        121, "a repair revives the users of an older record.json", "runtime.repaired_record:_updated",
        " or record.version >= copy.version", "",
        _RECORD, "test_an_older_file_does_not_replace_the_record_in_the_log",
    ),
    _mutant(
        122, "a repair takes the users of another store", "runtime.repaired_record:_updated",
        " and own.since_ms == copied.since_ms", "",
        _RECORD, "test_the_file_of_another_store_does_not_replace_the_users",
    ),
    _mutant(
        123, "a repaired record lists a split that was undone", "runtime.repaired_record:record_after_loss",
        "_is_alone(new, node) and", "False and",
        _RECORD, "test_a_split_that_the_repair_undoes_stays_out_of_the_record",
    ),
    _mutant(
        124, "a repair drops the writes to a new half", "storage.salvage:salvage",
        " | _begin_halves(tails, sole)", "",
        _HALVES, "test_a_shard_without_a_gap_keeps_its_writes",
    ),
    _mutant(
        125, "a split after a repair takes the id of a shard", "runtime.repaired_record:_with_slots",
        "if slots == {", "if len(slots) > 1 or slots == {",
        _HALVES, "test_splits_after_a_repair_leave_no_slots_without_a_shard",
    ),
]  # fmt: skip
