"""The mutants of the change feed. `Mutant` in patch.py explains the fields."""

from tests.mutants.patch import Mutant

__all__ = ["FEED_MUTANTS"]

_READER = "quoit.node.services.feed_reader"
_TESTS = "tests/unit/node/test_feed.py::"
_FOLLOWS = _TESTS + "test_a_node_without_replicas_follows_a_split_a_merge_and_a_new_leader"

FEED_MUTANTS = [
    Mutant(
        id="xFE1",
        what="the feed goes on past a shard that lags",
        module=_READER,
        function="FeedReader._ready",
        old="self._reach",
        new="(_ENDLESS, LAST)",
        checks="PAST",
        test=_TESTS + "test_the_feed_waits_for_a_shard_that_lags",
    ),
    Mutant(
        id="xFE2",
        what="the feed skips entries that were compacted",
        module=_READER,
        function="FeedReader._begin",
        old="moment if rest == LAST else moment - 1",
        new="0",
        checks="PAST",
        test=_TESTS + "test_an_id_from_before_the_log_is_gone",
    ),
    Mutant(
        id="xFE3",
        what="the feed accepts an ID from before a restore",
        module=_READER,
        function="FeedReader._begin",
        old="0 < moment < origin",
        new="False",
        checks="PAST",
        test=_TESTS + "test_an_id_of_an_earlier_store_is_gone",
    ),
    Mutant(
        id="xFE4",
        what="the feed does not read the child of a split",
        module=_READER,
        function="FeedReader._read_parts",
        old="self.cursors[what.shard] = _Cursor(what, 0)",
        new="pass",
        checks="PAST",
        test=_TESTS + "test_a_waiting_consumer_follows_a_split",
    ),
    Mutant(
        id="xFE5",
        what="the feed does not read a shard that was merged",
        module=_READER,
        function="FeedReader._seek",
        old="shards.append(giver)",
        new="pass",
        checks="PAST",
        test=_FOLLOWS,
    ),
    Mutant(
        id="xFE6",
        what="a copy empties its target when the master of its source restarts without data",
        module="quoit.copying.store",
        function="_has_left",
        old="identity not in known",
        new="False",
        checks="test",
        test="tests/real/test_copy.py::"
        "test_a_source_that_restarts_without_its_data_does_not_empty_the_target",
    ),
    Mutant(
        id="xCP1",
        what="a copy empties its target when its source has dropped all keys and is then promoted",
        module="quoit.copying.store",
        function="_has_left",
        old="was_replica or ",
        new="",
        checks="test",
        test="tests/real/test_copy.py::"
        "test_a_source_that_restarts_without_its_data_does_not_empty_the_target",
    ),
    Mutant(
        id="xCPnew",
        what="a copy overwrites a key that a client has created since it was read",
        module="quoit.copying.copier",
        function="Copier._write",
        old="and not self._is_asked(values[name])",
        new="and False",
        checks="test",
        test="tests/real/test_copy_target.py::"
        "test_a_key_that_a_client_creates_just_before_the_copy_does_is_left_alone",
    ),
    Mutant(
        id="xCPwatch",
        what="a copy overwrites its own key although a client has changed it since it was read",
        module="quoit.copying.guarding",
        function="_attempt",
        old="store.guarding(db, list(writes))",
        new="store.guarding(db, [b'unused'])",
        checks="test",
        test="tests/real/test_copy_target.py::"
        "test_a_key_of_the_copy_that_a_client_changes_at_the_last_moment_is_left_alone",
    ),
    Mutant(
        id="xCPttl",
        what="a copy undoes a client's change to the expiry of a key, or to a field that expires",
        module="quoit.copying.value",
        function="descends",
        old="len(earlier) == DIGEST_BYTES",
        new="earlier := earlier[:DIGEST_BYTES]",
        checks="test",
        test="tests/real/test_copy_target.py::"
        "test_a_client_that_changes_only_what_expires_makes_the_key_its_own",
    ),
    Mutant(
        id="xCP2",
        what="a copy empties its target when the directory of its source is moved away",
        module="quoit.copying.store",
        function="Store.may_have_lost_data",
        old="not _continues(run_id, self.run_id)",
        new="False",
        checks="test",
        test="tests/real/test_copy.py::"
        "test_a_source_directory_that_is_moved_away_does_not_empty_the_target",
    ),
    Mutant(
        id="xCP3",
        what="the next run of a copy empties its target after the source's node has lost its disk",
        module="quoit.copying.store",
        function="Store.continues",
        old="_continues(self.run_id, run_id)",
        new="True",
        checks="test",
        test="tests/real/test_copy.py::"
        "test_a_node_that_returns_with_an_empty_disk_does_not_empty_the_target",
    ),
    Mutant(
        id="xCP4",
        what="the next run of a copy forgets that its source has followed an empty master",
        module="quoit.copying.copier",
        function="Copier._write",
        old='self._ledger.note("role", "replica")',
        new="pass",
        checks="test",
        test="tests/real/test_copy.py::"
        "test_a_master_that_was_an_empty_servers_replica_does_not_empty_the_target_later",
    ),
    Mutant(
        id="xCP5",
        what="a copy overlooks that its source has followed an empty master and is a master again",
        module="quoit.copying.store",
        function="_has_left",
        old="was_promoted or ",
        new="",
        checks="test",
        test="tests/real/test_copy.py::"
        "test_a_master_that_was_an_empty_servers_replica_unseen_does_not_empty_the_target",
    ),
    Mutant(
        id="xFE7",
        what="a task commits although it has ended the watch of its key",
        module="quoit.client.once_reads",
        function="Reads.may_have_unwatched",
        old="not self._tx.watching or self._may_differ",
        new="False",
        checks="test",
        test="tests/users/test_changes.py::test_a_task_that_ends_its_watch_still_takes_effect_once",
    ),
    Mutant(
        id="xFE8",
        what="the feed begins with a shard that has ended, and misses the one that has its slots",
        module=_READER,
        function="FeedReader._heads",
        old="head.position.shard in taken",
        new="False",
        checks="PAST",
        test=_TESTS + "test_a_merge_and_the_same_split_between_two_heads_hide_no_shard",
    ),
    Mutant(
        id="xFE9",
        what="a copy does not say that its source has lost keys",
        module="quoit.copying.move",
        function="_with_losses",
        old="patiently(source.has_lost_keys)",
        new="False",
        checks="test",
        test="tests/real/test_copy.py::"
        "test_a_source_that_has_lost_keys_is_not_copied_without_a_warning",
    ),
    Mutant(
        id="xDep1",
        what="a deposed leader says where the changes end",
        module="quoit.node.services.history",
        function="History.prove_lead",
        old="replica.core.lease_valid(self.clock.now_us())",
        new="True",
        checks="test",
        test="tests/unit/node/test_deposed_feed.py::test_a_deposed_leader_hides_no_change",
    ),
    Mutant(
        id="xRiv1",
        what="a deposed leader tells its successor where the changes end",
        module="quoit.node.services.history",
        function="History.received",
        old=" or has_rival",
        new="",
        checks="test",
        test="tests/unit/node/test_deposed_feed.py::"
        "test_a_deposed_leader_hides_no_change_that_its_successor_no_longer_has",
    ),
]
