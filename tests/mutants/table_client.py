"""The mutants of the Python client and of stores in memory.

`Mutant` in patch.py explains the fields.
"""

from tests.mutants.patch import Mutant

__all__ = ["CLIENT_MUTANTS"]

_CAREFUL = "quoit.client.careful"
_NUMBERS = "quoit.client.numbers"
_STORE = "quoit.client.store"
_TEST_CAREFUL = "tests/client/test_careful.py::"
_TEST_NUMBERS = "tests/client/test_numbers.py::"
_TEST_MEMORY = "tests/client/test_memory.py::"

CLIENT_MUTANTS = [
    Mutant(
        id="xA1",
        what="the client sends a write again although no node recognizes it",
        module=_CAREFUL,
        function="_Rule._unanswered",
        old="if self._sent in HARMLESS or isinstance(error, FINAL):",
        new="if True:",
        checks="test",
        test=_TEST_CAREFUL + "test_a_write_without_a_clear_answer_is_not_sent_again",
    ),
    Mutant(
        id="xA1b",
        what="the client sends a pipeline again of which a part has arrived",
        module=_CAREFUL,
        function="_Rule._unsent",
        old="if sending is Sent.PIPELINE or complete:",
        new="if complete:",
        checks="test",
        test=_TEST_CAREFUL + "test_a_pipeline_that_was_not_sent_completely_is_not_sent_again",
    ),
    Mutant(
        id="xA1c",
        what="a retry around several commands repeats the number of the first one",
        module=_NUMBERS,
        function="Numbers.can_repeat",
        old="self.busy and self.sends == 1 and self.known",
        new="self.known",
        checks="test",
        test=_TEST_NUMBERS
        + "test_a_library_that_does_not_repeat_a_lost_command_can_send_another_one",
    ),
    Mutant(
        id="xA1d",
        what="a transaction of single commands shifts the replies of its connection",
        module=_CAREFUL,
        function="_Rule._begin",
        old="if self._multi or sending is Sent.STATE:",
        new="if sending is Sent.STATE:",
        checks="test",
        test=_TEST_NUMBERS
        + "test_a_pipeline_in_a_transaction_of_single_commands_gets_its_own_replies",
    ),
    Mutant(
        id="xA1f",
        what="the login of a connection swallows the reply to its SUBSCRIBE",
        module=_CAREFUL,
        function="Careful._introduce",
        old="if self._unread < 0:",
        new="if False:",
        checks="test",
        test=_TEST_NUMBERS + "test_a_subscription_survives_its_connection",
    ),
    Mutant(
        id="xA1g",
        what="a connection that is older than the cluster's upgrade never counts",
        module=_NUMBERS,
        function="Numbers.is_due",
        old="not self.known and time.monotonic() > self._due_s",
        new="False",
        checks="test",
        test=_TEST_NUMBERS + "test_a_connection_to_a_new_cluster_counts_as_soon_as_the_cluster_can",
    ),
    Mutant(
        id="xA1h",
        what="a client stays with a node that cannot learn the outcome of its write",
        module=_CAREFUL,
        function="_Rule._refused",
        old="self.avoid(is_lost=False)",
        new="pass",
        checks="test",
        test="tests/client/test_testing.py::test_a_write_leaves_a_node_that_cannot_learn_its_outcome",
    ),
    Mutant(
        id="xA1u",
        what="a forked child sends UNWATCH on its parent's connection",
        module=_CAREFUL,
        function="_Rule._is_for_nobody",
        old="if self._bound and self._is_foreign():",
        new="if False:",
        checks="test",
        test="tests/client/test_disturbed.py::"
        "test_a_child_that_ends_its_parents_pipeline_leaves_the_keys_watched",
    ),
    Mutant(
        id="xA2",
        what="a forked process writes to its copy of a store in memory",
        module=_STORE,
        function="Store._check",
        old="if self.process != os.getpid():",
        new="if False:",
        checks="test",
        test=_TEST_MEMORY + "test_a_store_refuses_commands_in_another_process",
    ),
    Mutant(
        id="xA3",
        what="the pool hands out a connection in the middle of a transaction",
        module="quoit.client.memory",
        function="_Channel.is_spoiled",
        old="        or (self.left and self.in_transaction())\n",
        new="",
        checks="test",
        test=_TEST_MEMORY + "test_a_pooled_client_can_send_a_transaction_as_single_commands",
    ),
    Mutant(
        id="xA4",
        what="a store in memory loses its data when it starts again",
        module=_STORE,
        function="_Engine.repaired",
        old="twin.get = twin.read = self.data.get",
        new="twin.get = self.data.get",
        checks="test",
        test=_TEST_MEMORY + "test_a_recursion_that_uses_the_store_loses_no_data",
    ),
    Mutant(
        id="xA5",
        what="a client with a cache opens the connection of a lost transaction again",
        module="quoit.client.careful",
        function="_Rule._check_login",
        old="if self._bound:",
        new="if False:",
        checks="test",
        test="tests/client/test_cache.py::"
        "test_a_transaction_fails_if_its_connection_is_closed_after_watch",
    ),
    Mutant(
        id="xA6",
        what="a forked child with a cache reads from its parent's connection",
        module="quoit.client.careful",
        function="Careful._is_foreign",
        old="self.pid != os.getpid()",
        new="False",
        checks="test",
        test="tests/client/test_cache.py::test_a_forked_child_leaves_the_news_to_its_parent",
    ),
    Mutant(
        id="xA7",
        what="a thread gives up its blocking command while another one delivers the reply",
        module="quoit.client.memory",
        function="_Channel.must_wait",
        old="with self.store.lock:",
        new="if True:",
        checks="test",
        test=_TEST_MEMORY
        + "test_a_waiting_thread_gets_the_element_that_another_thread_is_delivering",
    ),
    Mutant(
        id="xA8",
        what="a transaction in memory goes on without its WATCH after its connection was closed",
        module="quoit.client.memory",
        function="_Common._check_transaction",
        old="if self._was_bound:",
        new="if False:",
        checks="test",
        test=_TEST_MEMORY + "test_a_transaction_fails_if_its_client_is_closed_after_watch",
    ),
    Mutant(
        id="xA9",
        what="a client with a cache keeps a retry policy that repeats writes",
        module="quoit.client.caching",
        function="Caching.adopt",
        old="proxy.__class__ = cls",
        new="pass",
        checks="test",
        test="tests/client/test_cache.py::"
        "test_another_retry_policy_does_not_repeat_a_write_in_doubt",
    ),
    Mutant(
        id="xA10",
        what="redis-py's cache answers a read after WATCH",
        module="quoit.client.careful",
        function="_Rule.is_plain",
        old="not self._bound and ",
        new="",
        checks="test",
        test="tests/client/test_cache.py::test_a_read_after_watch_does_not_come_from_the_cache",
    ),
    Mutant(
        id="xA11",
        what="redis-py's cache keeps the values of an interrupted connection for ever",
        module="quoit.client.versions",
        function="ConnectionBase.forget_cached",
        old="if forget is not None:",
        new="if False:",
        checks="test",
        test="tests/client/test_cache.py::"
        "test_the_cache_forgets_what_an_interrupted_connection_has_read",
    ),
    Mutant(
        id="xA12",
        what="redis-py's cache keeps a key that has expired in memory",
        module="quoit.client.memory",
        function="MemoryConnection.pass_time",
        old="channel.store.tick(channel.served)",
        new="pass",
        checks="test",
        test="tests/client/test_cache.py::test_a_cached_key_expires_although_no_command_is_sent",
    ),
    Mutant(
        id="xA13",
        what="redis-py's cache keeps a value whose news were interrupted",
        module="quoit.client.memory",
        function="MemoryConnection.read_response",
        old="self.forget_cached()",
        new="pass",
        checks="test",
        test="tests/client/test_cache.py::"
        "test_an_exception_while_news_are_handled_reaches_the_program",
    ),
    Mutant(
        id="xA14",
        what="a client in memory with a cache gets the replies to an interrupted pipeline",
        module="quoit.client.memory",
        function="MemoryConnection._owed",
        old="replies + self._sock.owes",
        new="1",
        checks="test",
        test="tests/client/test_cache.py::"
        "test_nobody_gets_the_last_replies_to_an_interrupted_pipeline",
    ),
    Mutant(
        id="xA15",
        what="a late reply replaces a newer value in redis-py's cache",
        module="quoit.client.caching",
        function="_View.set",
        old="self.is_reading = True",
        new="pass",
        checks="test",
        test="tests/client/test_cache.py::test_a_late_reply_does_not_replace_a_newer_value",
    ),
    Mutant(
        id="xA16",
        what="a thread that looks for news logs in on the connection of another thread",
        module="quoit.client.memory",
        function="MemoryConnection.can_read",
        old="self.has_cache or ",
        new="",
        checks="test",
        test="tests/client/test_cache.py::"
        "test_a_thread_that_looks_for_news_does_not_open_the_connection_of_another",
    ),
    Mutant(
        id="xA17",
        what="two threads read the news of a connection at once, and lose a message",
        module="quoit.client.caching",
        function="Caching.adopt",
        old="proxy._cache_lock = lock",
        new="proxy._cache_lock = contextlib.nullcontext()",
        checks="test",
        test="tests/client/test_cache.py::"
        "test_two_threads_do_not_receive_news_into_the_same_buffer",
    ),
]
