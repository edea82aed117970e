"""The mutants of commands, scripts and transactions on one shard.

`Mutant` in patch.py explains the fields.
"""

from tests.mutants.patch import Mutant

__all__ = ["COMMAND_MUTANTS"]

_BATCH = "quoit.shard.batch"
_TEST_SCRIPTS = "tests/unit/node/scripts/test_scripts.py::"
_TEST_WHOLE_DATABASES = "tests/unit/node/routing/test_whole_databases.py::"
_TEST_LIBRARIES = "tests/unit/node/scripts/test_libraries.py::"
_TEST_CONNECTION = "tests/unit/gateways/test_connection.py::"
_TEST_LEFTOVER_PAGES = "tests/unit/data/test_leftover_pages.py::"
_TEST_TALLY = "tests/unit/data/test_tally.py::"
_TEST_EXPIRY = "tests/unit/node/expiry/test_expiry.py::"

COMMAND_MUTANTS = [
    Mutant(
        id="xU1",
        what="a new leader gives scripts a time that the previous one has given them",
        module="quoit.shard.clock",
        function="ShardClock.now_ms",
        old="(stamp_ms + 1) * 1000",
        new="stamp_ms * 1000",
        checks="test",
        test="tests/unit/shard/test_clock.py"
        "::test_a_new_leader_goes_on_from_the_last_stamp_until_unix_time_has_caught_up",
    ),
    Mutant(
        id="xOldClock1",
        what="a leader that returns goes on with a wrong time that is not in the log",
        module="quoit.shard.clock",
        function="ShardClock.now_ms",
        old="if not leads and (stamp_ms != self._stamp_ms or seq != self._seq):",
        new="if False:",
        checks="test",
        test="tests/unit/node/expiry/test_clock_errors.py"
        "::test_a_leader_that_returns_has_forgotten_a_wrong_time_that_is_not_in_the_log",
    ),
    Mutant(
        id="xOldClock3",
        what="a follower keeps its time although its leader has written with the same stamp again",
        module="quoit.shard.clock",
        function="ShardClock.now_ms",
        old=" or seq != self._seq",
        new="",
        checks="test",
        test="tests/unit/shard/test_clock.py"
        "::test_a_follower_counts_anew_from_a_write_with_the_same_stamp",
    ),
    Mutant(
        id="xU2",
        what="each script of a transaction may take as long as one alone",
        module=_BATCH,
        function="Runner._transaction",
        old="scripts.used_us > scripts.run_us_max",
        new="False",
        checks="test",
        test=_TEST_SCRIPTS + "test_the_scripts_of_a_transaction_share_one_time_limit",
    ),
    Mutant(
        id="xU3",
        what="a transaction runs although its leader does not know one of the scripts",
        module=_BATCH,
        function="Runner._lacks_script",
        old="if not unknown:",
        new="if True:",
        checks="test",
        test=_TEST_SCRIPTS + "test_a_transaction_is_refused_if_its_leader_does_not_know_a_script",
    ),
    Mutant(
        id="xU4",
        what="a function keeps variables from a batch that was lost",
        module="quoit.shard.replica",
        function="Replica.stop_serving",
        old="self.host.scripts.renew_libraries()",
        new="pass",
        checks="test",
        test=_TEST_SCRIPTS
        + "test_a_function_gives_no_number_twice_after_its_leader_has_lost_a_batch",
    ),
    Mutant(
        id="xUgiven",
        what="a function keeps its variables after a merge",
        module="quoit.node.shards",
        function="Shards.changed",
        old="replica.state.given is not None and replica.was_serving",
        new="False",
        checks="test",
        test=_TEST_SCRIPTS + "test_variables_are_set_anew_when_a_shard_gives_its_slots_away",
    ),
    Mutant(
        id="xUparkedall",
        what="a write-all replica answers a parked read although it lacks the outcome of a write",
        module="quoit.node.parking",
        function="Parking._read_without_leader",
        old="not replica.core.lease_valid(commands.clock.now_us())",
        new="False",
        checks="test",
        test="tests/unit/node/routing/test_parking.py::"
        "test_with_write_all_a_parked_read_misses_no_write_that_the_lost_leader_has_acknowledged",
    ),
    Mutant(
        id="xU5",
        what="a transaction on a whole database runs in a shard that no longer has it",
        module=_BATCH,
        function="Runner._transaction",
        old="if not (spec.first_key or self._has_all(db, spec)):",
        new="if False:",
        checks="test",
        test=_TEST_WHOLE_DATABASES
        + "test_a_shard_does_not_flush_a_database_of_which_it_has_only_a_part",
    ),
    Mutant(
        id="xU6",
        what="a database looks empty in a shard that no longer has it",
        module="quoit.data.commands.keyspace",
        function="_require_home",
        old='if db and not view.owns(db, b""):',
        new="if False:",
        checks="test",
        test=_TEST_WHOLE_DATABASES + "test_a_database_never_looks_empty_because_it_has_moved",
    ),
    Mutant(
        id="xU7",
        what="two versions of a library that are loaded at once replace each other",
        module="quoit.node.fanout",
        function="_Gather.ask",
        old="and (len(router.all_shards) > 1 or self.rights) and not self.apart:",
        new="and False:",
        checks="test",
        test=_TEST_LIBRARIES
        + "test_of_two_versions_that_are_loaded_at_once_all_shards_keep_the_same",
    ),
    Mutant(
        id="xU7b",
        what="a program that loads its library again locks all shards",
        module="quoit.node.services.coordinator",
        function="Coordinator.begin",
        old="if spec is FUNCTION_ALL and [one.upper() for one in args[1:-1]] in _LOADS:",
        new="if False:",
        checks="test",
        test=_TEST_LIBRARIES + "test_nothing_is_locked_to_load_a_library_that_is_loaded",
    ),
    Mutant(
        id="xU8",
        what="commands behind a transaction do not use the database that it selects",
        module="quoit.gateways.resp.connection",
        function="RespConnection._must_wait",
        old="or self.completing",
        new="",
        checks="test",
        test=_TEST_CONNECTION
        + "test_commands_behind_a_transaction_use_the_database_that_it_selects",
    ),
    Mutant(
        id="xU9",
        what="a consumer group leaves pages behind",
        module="quoit.data.collections.stream",
        function="Stream.destroy_group",
        old="group.pending.pack(PAGE_BYTES)",
        new="pass",
        checks="test",
        test=_TEST_LEFTOVER_PAGES + "test_a_consumer_group_leaves_nothing_behind",
    ),
    Mutant(
        id="xU10",
        what="INFO fails if all keys expired in the first second of 1970",
        module="quoit.data.tally",
        function="average_ttl_ms",
        old="counts.get(EXPIRY_S + db, 0)",
        new="counts[EXPIRY_S + db]",
        checks="test",
        test=_TEST_TALLY + "test_keys_that_expired_in_the_first_second_of_1970_have_no_time_left",
    ),
    Mutant(
        id="xU11",
        what="DUMP returns a hash whose last field has just expired",
        module="quoit.data.commands.dump",
        function="dump",
        old="if view.get(context.db, args[1]) is None:",
        new="if False:",
        checks="test",
        test=_TEST_EXPIRY + "test_nobody_gets_a_dump_of_a_hash_whose_last_field_has_expired",
    ),
    Mutant(
        id="xUE1",
        what="a key comes back after an error has said that it is gone",
        module="quoit.shard.batch",
        function="Runner._batch",
        old="if effects is None and saw_expired:",
        new="if False:",
        checks="test",
        test=_TEST_EXPIRY
        + "test_what_an_error_has_reported_as_gone_does_not_come_back_with_another_leader",
    ),
    Mutant(
        id="xVariablesOfFollower",
        what="a write-all leader keeps the variables from its reads as a follower",
        module="quoit.node.shards",
        function="Shards.changed",
        old='serving and self.config.quorum == "all"',
        new="False",
        checks="test",
        test="tests/unit/node/scripts/test_shared_variables.py"
        "::test_a_new_leader_forgets_the_variables_from_its_reads_as_a_write_all_follower",
    ),
    Mutant(
        id="xVariablesInSplit",
        what="variables outlast a split, although another node may lead the new half",
        module="quoit.node.shards",
        function="Shards._take_children",
        old="self.host.scripts.renew_libraries()",
        new="pass",
        checks="test",
        test="tests/unit/node/scripts/test_shared_variables.py"
        "::test_variables_are_set_anew_if_the_first_leader_of_a_new_shard_has_come_and_gone_unseen",
    ),
]
