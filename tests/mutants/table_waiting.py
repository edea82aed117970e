"""The mutants of how long nodes and clients wait for each other.

`Mutant` in patch.py explains the fields.
"""

from typing import Any

from tests.mutants.patch import Mutant
from tests.mutants.table_messages import MESSAGE_MUTANTS

__all__ = ["WAITING_MUTANTS"]

_CORE = "quoit.quorum.core"
_CONNECTION = "quoit.gateways.resp.connection"
_TEST_KEPT_REPLIES = "tests/unit/node/test_kept_replies.py::"
_TEST_LONG_WORK = "tests/unit/node/test_long_work.py::"
_TEST_EXPIRY = "tests/unit/node/test_expiry.py::"
_TEST_CONNECTION = "tests/unit/gateways/test_connection.py::"
_TEST_DRIVER = "tests/unit/runtime/test_driver.py::"
_TEST_WAITING = "tests/unit/node/test_waiting.py::"
_TEST_GONE = "tests/unit/gateways/test_gone_while_blocked.py::"
_TEST_MESSAGES = "tests/unit/gateways/test_messages.py::"
_WAITING = "quoit.node.services.waiting"
_RETURNING = "quoit.node.services.returning"

_CACHES: dict[str, Any] = {
    "cachers": 4, "clients": 1, "pipeliners": 0, "readers": 0, "collectors": 0, "transactors": 0,
    "commanders": 0, "repeaters": 0, "bulk": False, "think_us": 20_000, "large_values": 0.0,
    "limits_divisor": 1, "key_bytes": 0, "safety_us": 6_000_000, "faults": [], "weights": [],
}  # fmt: skip
"""Quiet runs: most faults empty all caches."""

WAITING_MUTANTS = [
    Mutant(
        id="xY1",
        what="replies that a broken connection has lost are not sent again",
        module="quoit.node.links",
        function="Links.connection",
        old="frame.replies[:0] = replies",
        new="pass",
        checks="test",
        test=_TEST_KEPT_REPLIES + "test_a_small_reply_arrives_on_the_next_connection",
    ),
    Mutant(
        id="xY2",
        what="a busy node accepts more commands than it can run in time",
        module="quoit.node.load",
        function="Load.tick",
        old="self.target = self.least + recent",
        new="self.target = 1 << 30",
        checks="EXPECT",
        scenario="ten-times-too-much",
    ),
    Mutant(
        id="xY3",
        what="a leader without a quorum never steps down if it is late again and again",
        module=_CORE,
        function="SharedCore.was_away",
        old="began_us - self.answered_us <= limits.LONG_WORK_US",
        new="True",
        checks="test",
        test=_TEST_LONG_WORK + "test_a_leader_that_is_always_late_notices_that_it_is_alone",
    ),
    Mutant(
        id="xY3b",
        what="a follower that is late again and again never notices that the leader is dead",
        module=_CORE,
        function="SharedCore.was_away",
        old="began_us - self.waiting_us <= max(4 * self.config.election_timeout_us, 2 * lost_us)",
        new="True",
        checks="test",
        test=_TEST_LONG_WORK + "test_nodes_that_are_always_late_replace_a_dead_leader",
    ),
    Mutant(
        id="xY4",
        what="a leader that works for ever stays the leader",
        module=_CORE,
        function="SharedCore.works",
        old=" and now_us - self.waiting_us <= limits.LONG_WORK_US",
        new="",
        checks="test",
        test=_TEST_LONG_WORK + "test_a_node_that_works_for_ever_loses_its_leadership",
    ),
    Mutant(
        id="xY4b",
        what="a leader without a quorum stays the leader while a follower works for ever",
        module=_CORE,
        function="SharedCore.works",
        old=" and now_us - self.answered_us <= limits.LONG_WORK_US",
        new="",
        checks="test",
        test=_TEST_LONG_WORK + "test_a_busy_voter_does_not_keep_a_leader_without_a_quorum",
    ),
    Mutant(
        id="xY5",
        what="a busy node deletes expired keys more slowly than clients write them",
        module="quoit.node.services.expiry",
        function="Expiry.tick",
        old="0 if self.cursor and is_productive else _PERIOD_US",
        new="_PERIOD_US",
        checks="test",
        test=_TEST_EXPIRY + "test_keys_are_deleted_as_fast_as_a_busy_node_accepts_them",
    ),
    Mutant(
        id="xY6",
        what="input that was postponed before a freeze is run after it",
        module=_CONNECTION,
        function="RespConnection.go_on",
        old="self._look_at_clock()",
        new="pass",
        checks="test",
        test=_TEST_CONNECTION + "test_input_that_was_postponed_before_a_freeze_is_not_run",
    ),
    Mutant(
        id="xY6b",
        what="commands that waited for replies before a freeze are run after it",
        module=_CONNECTION,
        function="RespConnection._continue",
        old="self._look_at_clock()",
        new="pass",
        checks="test",
        test=_TEST_CONNECTION + "test_replies_after_a_freeze_do_not_start_old_commands",
    ),
    Mutant(
        id="xY6c",
        what="what arrived during a freeze is run after it",
        module=_CONNECTION,
        function="RespConnection.data_received",
        old="gateway.on_late()",
        new="pass",
        checks="test",
        test=_TEST_DRIVER
        + "test_a_connection_that_is_read_right_after_a_freeze_runs_no_old_command",
    ),
    Mutant(
        id="xY6d",
        what="commands that waited for a leader before a freeze begin after it",
        module="quoit.runtime.driver",
        function="Driver._turn",
        old="self.wake()",
        new="pass",
        checks="test",
        test=_TEST_DRIVER + "test_a_turn_right_after_a_freeze_begins_no_old_commands",
    ),
    Mutant(
        id="xW0",
        what="a blocking command lines up although one of its keys may have something",
        module=_WAITING,
        function="Waiting.begin",
        old="all(wait.kind",
        new="any(wait.kind",
        checks="test",
        test=_TEST_WAITING + "test_nobody_waits_behind_others_for_a_key_that_they_do_not_know",
    ),
    Mutant(
        id="xW2",
        what="what was taken for a client that has gone does not go back",
        module=_WAITING,
        function="Waiting._finish",
        old="can_return and took",
        new="False",
        checks="test",
        test=_TEST_WAITING + "test_an_element_goes_back_if_its_client_has_gone",
    ),
    Mutant(
        id="xW3",
        what="commands whose time is over wake the next ones",
        module=_WAITING,
        function="Waiting._finish",
        old="and is_due",
        new="",
        checks="test",
        test=_TEST_WAITING + "test_commands_whose_time_is_over_wake_nobody",
    ),
    Mutant(
        id="xW4",
        what="a node does not ask again when a connection comes back",
        module=_WAITING,
        function="Waiting._ask_again",
        old="line.place = (0, 0)",
        new="pass",
        checks="test",
        test=_TEST_WAITING + "test_an_answer_that_is_lost_with_a_connection_is_asked_for_again",
    ),
    Mutant(
        id="xW5",
        what="a client that sends nothing more goes on waiting",
        module=_WAITING,
        function="Waiting.tried",
        old=" or wait.item.origin.ended",
        new="",
        checks="test",
        test=_TEST_WAITING + "test_a_client_that_sends_nothing_more_does_not_wait",
    ),
    Mutant(
        id="xW6",
        what="a node of an older release gets an answer that only newer nodes understand",
        module="quoit.node.forwarding",
        function="_cannot_wait",
        old="return spec.waits(args) is not None",
        new="return False",
        checks="test",
        test=_TEST_WAITING + "test_a_node_of_an_older_release_cannot_let_its_clients_wait",
    ),
    Mutant(
        id="xW7",
        what="a message overtakes what its client has written before",
        module=_CONNECTION,
        function="RespConnection.run_in_order",
        old="if ticket < 0 or not (",
        new="if True or not (",
        checks="test",
        test=_TEST_MESSAGES + "test_a_message_comes_after_what_its_client_has_written_before",
    ),
    Mutant(
        id="xW8",
        what="an element goes back although its client got it through another node",
        module=_RETURNING,
        function="Return._begin_push",
        old="Once(once.place, once.number, gives_back=True, attempt=once.attempt)",
        new="None",
        checks="test",
        test=_TEST_WAITING + "test_a_client_that_lost_only_its_connection_gets_an_element_once",
    ),
    Mutant(
        id="xW9",
        what="nobody tells clients with a cache which keys have changed",
        module="quoit.node.services.tracking",
        function="Tracking.changed",
        old="if not (concerns_own or peers):",
        new="if True:",
        checks="node",
        options=_CACHES,
    ),
    Mutant(
        id="xW37",
        what="a client that hangs up during its first attempt loses the element, although it has waited",
        module=_WAITING,
        function="Waiting._finish",
        old="wait.has_waited or ",
        new="",
        checks="test",
        test=_TEST_WAITING
        + "test_an_element_goes_back_if_a_client_hangs_up_that_has_waited_behind_another",
    ),
    Mutant(
        id="xW43",
        what="a client that is killed before it has waited loses an element",
        module=_WAITING,
        function="Waiting._finish",
        old="session in self._gone",
        new="(session in self._gone and wait.has_waited)",
        checks="test",
        test=_TEST_GONE
        + "test_an_element_goes_back_if_its_client_is_killed_during_the_first_attempt",
    ),
    Mutant(
        id="xW44",
        what="a stopping node pops an element for a client that it has disconnected",
        module=_WAITING,
        function="Waiting.leave",
        old="self._disconnect(wait, close)",
        new="close()",
        checks="test",
        test=_TEST_GONE
        + "test_a_client_that_a_stopping_node_disconnects_takes_nothing_while_its_last_replies_are_sent",
    ),
    Mutant(
        id="xW44b",
        what="the commands behind a blocking one run when the node disconnects their client",
        module=_WAITING,
        function="Waiting.give_up",
        old="session.given_up = True",
        new="pass",
        checks="test",
        test=_TEST_GONE
        + "test_nothing_runs_behind_a_blocking_command_whose_client_the_node_disconnects",
    ),
    Mutant(
        id="xW44c",
        what="the commands behind a reader of changes run when their client hangs up",
        module=_WAITING,
        function="Waiting.has_waited",
        old="is_long and not session.ended",
        new="False",
        checks="test",
        test=_TEST_GONE + "test_nothing_runs_behind_a_reader_of_changes_whose_client_hangs_up",
    ),
    Mutant(
        id="xW44d",
        what="a transaction publishes behind a blocking command whose client has gone",
        module="quoit.gateways.resp.transaction",
        function="Transaction._begin",
        old="self._connection.session.given_up",
        new="False",
        checks="test",
        test=_TEST_GONE
        + "test_a_transaction_of_messages_publishes_nothing_behind_a_blocking_command_that_is_given_up",
    ),
    Mutant(
        id="xW44e",
        what="the messages before a blocking command are lost when their client hangs up",
        module="quoit.gateways.resp.connection",
        function="RespConnection._run_before_wait",
        old="self._ordered[0][0] < blocking",
        new="False",
        checks="test",
        test=_TEST_GONE
        + "test_the_messages_before_a_blocking_command_are_published_although_its_client_hangs_up",
    ),
    Mutant(
        id="xW44f",
        what="the commands behind a reader of changes run if their client hangs up within a second",
        module=_WAITING,
        function="Waiting.note_following",
        old="wait.follows = True",
        new="pass",
        checks="test",
        test=_TEST_GONE + "test_nothing_runs_behind_a_reader_of_changes_whose_client_hangs_up",
    ),
    Mutant(
        id="xW44g",
        what="a stopping node drops the messages and replies before a blocking command",
        module="quoit.gateways.resp.connection",
        function="RespConnection.leave",
        old="bool(self._ordered)",
        new="False",
        checks="test",
        test=_TEST_GONE + "test_a_stopping_node_answers_all_commands_before_a_blocking_one",
    ),
    Mutant(
        id="xW44h",
        what="CLIENT KILL drops a reply that has an element",
        module="quoit.node.dispatcher",
        function="Dispatcher.deliver_now",
        old="session.sink.fill(ticket, reply)",
        new="pass",
        checks="test",
        test=_TEST_GONE + "test_a_killed_client_gets_the_element_or_leaves_it",
    ),
    Mutant(
        id="xW44i",
        what="a client that hangs up during a long first attempt takes the element along",
        module="quoit.node.services.waiting",
        function="Waiting.end_input",
        old="self._note_gone(session)",
        new="pass",
        checks="test",
        test=_TEST_GONE
        + "test_an_element_goes_back_if_its_client_hangs_up_during_a_long_first_attempt",
    ),
    *MESSAGE_MUTANTS,
]
