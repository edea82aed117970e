"""The mutants of the cluster's record, and of entries and states that a node cannot take as they are.

`Mutant` in patch.py explains the fields.
"""

from tests.mutants.patch import Mutant

__all__ = ["RECORD_MUTANTS"]

_RECORD = "quoit.cluster.record"
_REPLICA = "quoit.shard.replica"
_TEST_WRONG_RECORD = "tests/unit/node/damage/test_wrong_record.py::"
_TEST_SHARD_ORDERS = "tests/unit/node/splits/test_shard_orders.py::"
_TEST_SPLITS = "tests/unit/cluster/test_splits.py::"
_TEST_SPLITTING = "tests/unit/node/splits/test_splitting.py::"
_TEST_NEWER_ENTRIES = "tests/unit/node/agreement/test_newer_entries.py::"
_TEST_DRIVER = "tests/unit/runtime/test_driver.py::"
_TEST_MEMBERSHIP = "tests/unit/node/members/test_membership.py::"

RECORD_MUTANTS = [
    Mutant(
        id="xO1",
        what="a replica of the record does not replace the file with which its node has started",
        module=_RECORD,
        function="ClusterRecord.refresh",
        old="must_hear = not self.is_heard and META_SHARD in self.shards.serving",
        new="must_hear = False",
        checks="test",
        test=_TEST_WRONG_RECORD
        + "test_no_data_are_deleted_because_a_file_says_that_their_shard_has_ended",
    ),
    Mutant(
        id="xO1b",
        what="a power cut brings an old record back",
        module=_RECORD,
        function="ClusterRecord.refresh",
        old=" and META_SHARD in self.shards.serving",
        new="",
        checks="test",
        test=_TEST_WRONG_RECORD + "test_a_restart_does_not_bring_an_old_record_back",
    ),
    Mutant(
        id="xO2",
        what="a node keeps a damaged copy of the record that has the right version",
        module=_RECORD,
        function="ClusterRecord.received",
        old="always=not self.is_heard",
        new="always=False",
        checks="test",
        test=_TEST_WRONG_RECORD
        + "test_a_damaged_copy_is_replaced_although_it_has_the_right_version",
    ),
    Mutant(
        id="xO3",
        what="a leader does not learn from the refusal of its copy that a split was committed",
        module="quoit.node.services.snapshot_receiving",
        function="IncomingSnapshots._accept",
        old="replica.core.report_state(peer, chunk.meta.index)",
        new="pass",
        checks="test",
        test=_TEST_SHARD_ORDERS
        + "test_a_leader_that_restarts_before_a_split_learns_of_it_from_a_node_that_needs_a_copy",
    ),
    Mutant(
        id="xO4",
        what="an old report ends a merge",
        module="quoit.cluster.splits",
        function="next_change",
        old="if report.epoch > state.merge_epochs[giver]:",
        new="if True:",
        checks="test",
        test=_TEST_SPLITS + "test_only_a_report_from_after_the_merge_ends_it",
    ),
    Mutant(
        id="xO5",
        what="a crash leaves a child beside a parent that still has its slots",
        module="quoit.shard.state_machine",
        function="StateMachine._apply",
        old="parent that still has its slots.\n"
        "            groups.append(([], {self.state_key: encode_state(state)}))",
        new="parent that still has its slots.",
        checks="test",
        test=_TEST_SPLITTING + "test_no_crash_leaves_a_child_beside_a_parent_that_has_its_slots",
    ),
    Mutant(
        id="xO6",
        what="the log of a shard that ended just before a restart stays",
        module="quoit.node.inventory",
        function="has_place",
        old=" or state.removed",
        new="",
        checks="test",
        test=_TEST_SHARD_ORDERS
        + "test_the_log_of_a_shard_that_ended_just_before_a_restart_is_removed",
    ),
    Mutant(
        id="xO7",
        what="a node skips an entry of a kind that it does not know",
        module="quoit.shard.state_machine",
        function="StateMachine._apply",
        old="elif entry.kind != EMPTY:",
        new="elif False:",
        checks="test",
        test=_TEST_NEWER_ENTRIES + "test_an_entry_of_an_unknown_kind_stops_the_node",
    ),
    Mutant(
        id="xO7b",
        what="a node ignores a field of an entry that it does not know",
        module="quoit.shard.newer",
        function="require_known",
        old="if isinstance(values, list) and any(values[fields:]):",
        new="if False:",
        checks="test",
        test=_TEST_NEWER_ENTRIES + "test_effects_with_an_unknown_field_stop_the_node",
    ),
    Mutant(
        id="xO8",
        what="a node with an old copy of the record stops another one for good",
        module="quoit.runtime.connections",
        function="PeerConnections.peer_refusal",
        old="if gone and not cluster.is_current(self._member.clock.now_us()):",
        new="if False:",
        checks="test",
        test=_TEST_DRIVER + "test_a_node_whose_record_may_be_old_stops_no_other_node_for_good",
    ),
    Mutant(
        id="xO8b",
        what="a node of an older release stays connected to a sealed one",
        module="quoit.runtime.acceptor",
        function="Acceptor._shake",
        old="if self.protocol < self.events.sealed:",
        new="if False:",
        checks="test",
        test="tests/unit/runtime/test_transport.py::"
        "test_an_older_peer_is_cut_off_if_its_own_handshake_seals_the_node",
    ),
    Mutant(
        id="xO9",
        what="a new replica is credited with what an earlier one was about to acknowledge",
        module="quoit.node.disk",
        function="Disk.forget",
        old="self.write_marks = [mark for mark in self.write_marks if mark[0].id != shard]",
        new="pass",
        checks="test",
        test=_TEST_MEMBERSHIP + "test_a_replica_that_ends_takes_back_what_it_was_about_to_say",
    ),
]
