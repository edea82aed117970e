"""The mutants of reads that accept old data. `Mutant` in patch.py explains the fields."""

from tests.mutants.patch import Mutant

__all__ = ["OLD_READ_MUTANTS"]

_FRESHNESS = "quoit.node.services.freshness"
_OLD_READS = "quoit.node.services.old_reads"
_SCENARIO = "old-reads-cut-off"

OLD_READ_MUTANTS = [
    Mutant(
        id="xOR1",
        what="the age of data counts from the leader's answer instead of the question",
        module=_FRESHNESS,
        function="Freshness._note",
        old="age.proofs.append(proof)",
        new="age.proofs.append(msgspec.structs.replace(proof, asked_us=self.clock.now_us()))",
        checks="OLD",
        scenario=_SCENARIO,
    ),
    Mutant(
        id="xOR2",
        what="a leader says how far its log is committed without proving that it still leads",
        module=_FRESHNESS,
        function="Freshness._answer",
        old="_Question(self, peer, answer).begin(replica)",
        new="self.links.send(peer, self.number, answer)",
        checks="OLD",
        scenario=_SCENARIO,
    ),
    Mutant(
        id="xOR3",
        what="a replica counts as current before it has applied what the leader named",
        module=_FRESHNESS,
        function="Age.catch_up",
        old=" and proofs[0].index <= self.state.applied_index",
        new="",
        checks="OLD",
        scenario=_SCENARIO,
    ),
    Mutant(
        id="xOR4",
        what="a leader's answer may be followed by an older one",
        module=_OLD_READS,
        function="OldReads._note_answer",
        old="times[slot] = max(times.get(slot, _NEVER), at_us)",
        new="pass",
        checks="OLD",
        scenario=_SCENARIO,
    ),
    Mutant(
        id="xOR5",
        what="a client that comes from another node reads older data than it has seen there",
        module=_OLD_READS,
        function="OldReads.accept",
        old="if last_answer_ms is not None:",
        new="if False:",
        checks="OLD",
        scenario=_SCENARIO,
    ),
    Mutant(
        id="xOR6",
        what="an old read ignores the intent of a transaction that may be committed",
        module=_OLD_READS,
        function="OldReads._read",
        old="if locks.intents and locks.blocks_read(Item(None, 0, spec, args, db, proto)):",
        new="if False:",
        checks="OLD",
        scenario=_SCENARIO,
        options={"shards": 4},
    ),
    Mutant(
        id="xBAE1",
        what="an XREAD of keys that are named like streams of changes counts only for the first",
        module="quoit.node.services.feed",
        function="Feed._show_keys",
        old="keys_of(_XREAD, words)",
        new="keys_of(_XREAD, words)[:1]",
        checks="test",
        test="tests/unit/node/agreement/test_old_reads.py::"
        "test_a_client_reads_what_xread_has_shown_of_streams_that_are_named_like_changes",
    ),
    Mutant(
        id="xBDE1",
        what="an old read lacks changes from before the present ID of the stream of changes",
        module="quoit.node.services.feed",
        function="_keys_to_read",
        old="not read.count or ",
        new="",
        checks="test",
        test="tests/unit/node/agreement/test_old_reads.py::test_a_client_reads_all_changes_before_the_present_id",
    ),
    Mutant(
        id="xSQE1",
        what="an old read shows an element of a list that a blocking command has found empty",
        module=_OLD_READS,
        function="OldReads._note_answer",
        old="self.changed(decode_nothing(reply[1:]).keys)",
        new="pass",
        checks="test",
        test="tests/unit/node/agreement/test_old_reads.py::"
        "test_a_client_reads_no_element_of_a_list_that_its_wait_has_found_empty",
    ),
    Mutant(
        id="xORconsole",
        what="a program reads older data than the admin port has shown it",
        module="quoit.gateways.admin.browsers",
        function="is_console",
        old='request.headers.get(CONSOLE_HEADER) == "1" and ',
        new="",
        checks="test",
        test="tests/users/test_console_and_old_reads.py::"
        "test_a_program_reads_nothing_older_than_the_admin_port_has_shown_it",
    ),
    Mutant(
        id="xORexec",
        what="a client reads older data than its transaction wrote through another node",
        module="quoit.client.nodes",
        function="_Node._shows_no_data",
        old=" and self._unread > 0",
        new="",
        checks="test",
        test="tests/client/test_max_age.py::test_a_client_that_moves_sees_its_transaction",
    ),
    Mutant(
        id="xORfrozen",
        what="a leader that was frozen within a turn proves the age of its data by a lease that has ended",
        module=_FRESHNESS,
        function="Freshness._is_after_lease",
        old="ask.asked_us > now_us",
        new="False",
        checks="test",
        test="tests/unit/node/agreement/test_old_reads.py::"
        "test_a_leader_that_was_frozen_within_a_turn_does_not_take_its_data_for_new",
    ),
    Mutant(
        id="xORoverdue",
        what="the first old read trusts the proofs for an overdue pop, and misses a later write",
        module=_OLD_READS,
        function="OldReads._want",
        old="if self.freshness.until_us:",
        new="if False:",
        checks="test",
        test="tests/unit/node/blocking/test_overdue_pops.py::"
        "test_a_client_that_accepts_old_data_sees_its_own_write_after_an_overdue_pop",
    ),
    Mutant(
        id="xORunnoted",
        what="an old read that has waited trusts proofs although replies have gone unnoted",
        module=_OLD_READS,
        function="OldReads.release",
        old="if self.commands.note_answer",
        new="if freshness.until_us",
        checks="test",
        test="tests/unit/node/blocking/test_overdue_pops.py::"
        "test_an_old_read_that_has_waited_for_long_sees_its_own_write_after_an_overdue_pop",
    ),
]
