"""The mutants of blocking commands, channels and caches. `Mutant` in patch.py explains the fields."""

from typing import Any

from tests.mutants.patch import Mutant

__all__ = ["MESSAGE_MUTANTS"]

_WAITING = "quoit.node.services.waiting"
_RETURNING = "quoit.node.services.returning"
_CHANNELS = "quoit.node.services.channels"
_TRACKING = "quoit.node.services.tracking"
_REPLICA = "quoit.shard.replica"
_STATE_MACHINE = "quoit.shard.state_machine"

_ALONE: dict[str, Any] = {
    "safety_us": 6_000_000, "clients": 1, "pipeliners": 0, "readers": 0, "collectors": 0, "transactors": 0,
    "commanders": 0, "repeaters": 0, "cachers": 0, "waiters": 0, "subscribers": 0, "bulk": False,
    "think_us": 20_000, "large_values": 0.0, "limits_divisor": 1, "key_bytes": 0, "shards": 2,
    "fault_gap_us": 250_000, "fault_length_us": 600_000, "sealed": True, "mixed_settings": False,
    "pending_commands_max": 10_000, "work_factor": 1, "faults": ["jitter"], "weights": [],
}  # fmt: skip
_WAITERS = {**_ALONE, "waiters": 8}
_BUSY_WAITERS = {**_WAITERS, "think_us": 5_000, "latency_us": 5_000, "faults": ["reset", "chase"]}
"""No process dies, so nothing excuses a lost element."""
_ONE_WAITER = {
    **_ALONE, "waiters": 1, "think_us": 60_000, "safety_us": 15_000_000, "faults": [], "latency_us": 300,
    "jitter_us": 300, "disk_us": 800,
}  # fmt: skip
"""No other client takes the elements beside which it sleeps, and it is fast enough to empty the lists."""
_SUBSCRIBERS = {**_ALONE, "subscribers": 4, "think_us": 10_000}

MESSAGE_MUTANTS = [
    # Each element is delivered once, or is still there.
    Mutant(
        id="xW11",
        what="a new leader ignores the receipts of pops and pushes",
        module="quoit.shard.receipts",
        function="Receipts.answer",
        old="if receipt is not None and once.number <= _number(receipt):",
        new="if False:",
        checks="WAIT",
        options={**_BUSY_WAITERS, "clients": 0, "faults": ["chase"]},
    ),
    Mutant(
        id="xW12",
        what="nothing is given back",
        module=_WAITING,
        function="Waiting._finish",
        old="self._give_back(wait, reply)",
        new="pass",
        checks="WAIT",
        options=_BUSY_WAITERS,
    ),
    Mutant(
        id="xW13",
        what="a node forgets that it has handed an element over, and gives it back",
        module=_WAITING,
        function="Waiting._finish",
        old="self._idle.append(wait.owner)",
        new="took and self._give_back(wait, reply)",
        checks="WAIT",
        options=_WAITERS,
    ),
    Mutant(
        id="xW14",
        what="a repeated pop gets a new name",
        module="quoit.node.forwarding",
        function="Forwarder._repeat",
        old="once.is_again = True",
        new="once.is_again = True; once.place = once.place[::-1] if sent.item.spec.waits else once.place",
        checks="WAIT",
        options={**_BUSY_WAITERS, "faults": ["reset"], "fault_gap_us": 60_000, "disk_us": 20_000},
    ),
    Mutant(
        id="xW15",
        what="a shard splits while it has receipts, and the new half does not get them",
        module=_STATE_MACHINE,
        function="StateMachine._copies",
        old="self.receipts.copy_for(split.child)",
        new="{}",
        checks="WAIT",
        scenario="split-before-the-reply",
    ),
    Mutant(
        id="xW16",
        what="nobody finds out what a pop with an unknown outcome has taken",
        module=_RETURNING,
        function="Return.find_out",
        old="self.returns.paused.append(self)",
        new="pass",
        checks="WAIT",
        options=_BUSY_WAITERS,
    ),
    Mutant(
        id="xW35",
        what="only the leader's memory knows who has got an element for a client that counts",
        module=_WAITING,
        function="Waiting.begin",
        old="self.commands.level >= HOLDERS_LEVEL",
        new="False",
        checks="WAIT",
        options={**_BUSY_WAITERS, "faults": ["chase"]},
    ),
    Mutant(
        id="xW36",
        what="a receipt does not note that a repetition has got its element",
        module="quoit.shard.receipts",
        function="Receipts.amended",
        old="holders.add(attempt)",
        new="return {}",
        checks="WAIT",
        options=_BUSY_WAITERS,
    ),
    # The clients of a node are served in order.
    Mutant(
        id="xW17",
        what="a new blocking command overtakes those that wait",
        module=_WAITING,
        function="Waiting.begin",
        old="self._line_up(wait)",
        new="self._try(wait)",
        checks="WAIT",
        options=_BUSY_WAITERS,
    ),
    Mutant(
        id="xW18",
        what="a command loses its place in line when the leader changes",
        module=_WAITING,
        function="Waiting._look_at_lines",
        old="line.version = _UNKNOWN",
        new="line.version = _UNKNOWN; one = next(iter(line.waits)); line.waits[one] = line.waits.pop(one)",
        checks="WAIT",
        options=_BUSY_WAITERS,
    ),
    Mutant(
        id="xW19",
        what="the command that came last is served first",
        module=_WAITING,
        function="Waiting._wake",
        old="islice(line.waits,",
        new="islice(reversed(line.waits),",
        checks="WAIT",
        options=_WAITERS,
    ),
    # Nobody sleeps beside an element.
    Mutant(
        id="xW20",
        what="only RPUSH and transactions wake clients, and scripts do not",
        module=_REPLICA,
        function="Replica.complete",
        old="if self.woken:",
        new="""if any(item.spec.name == "EVAL" for batch in self.inflight for item in batch.items):
        self.woken = []
        self.wanted.clear()
    if self.woken:""",
        checks="WAIT",
        options=_ONE_WAITER,
    ),
    Mutant(
        id="xW21",
        what="after a split or a merge, a node goes on waiting for word from the old shard",
        module=_WAITING,
        function="Waiting._look_at_lines",
        old="router.shard(*line.key), router.changes",
        new="line.place[0], router.changes",
        checks="WAIT",
        options={**_ONE_WAITER, "clients": 4, "faults": ["split_shard", "merge_shard"]},
    ),
    Mutant(
        id="xW22",
        what="a change of a key that a transaction had locked wakes nobody",
        module=_STATE_MACHINE,
        function="StateMachine._update_state",
        old="if self.wanted:",
        new="if self.wanted and not effects.transactions:",
        checks="WAIT",
        options=_ONE_WAITER,
    ),
    # Messages arrive once and in order.
    Mutant(
        id="xW23",
        what="SUBSCRIBE is confirmed at once",
        module=_CHANNELS,
        function="Channels.subscribe",
        old="if self._is_heard(self._changes):",
        new="if True:",
        checks="MSG",
        options=_SUBSCRIBERS,
    ),
    Mutant(
        id="xW24",
        what="a peer that has not said what it wants gets no messages",
        module=_CHANNELS,
        function="Channels._send",
        old=" or peer.names is None",
        new="",
        checks="MSG",
        scenario="publishes-right-after-its-start",
    ),
    Mutant(
        id="xW25",
        what="messages travel in urgent frames",
        module=_CHANNELS,
        function="Channels._send",
        old="Published(peer.sent, name, text)",
        new="Published(peer.sent, name, text), urgent=True",
        checks="MSG",
        options={**_SUBSCRIBERS, "limits_divisor": 4096},
    ),
    Mutant(
        id="xW26",
        what="a node ignores that messages are missing",
        module=_CHANNELS,
        function="Channels._miss",
        old="client.miss()",
        new="pass",
        checks="MSG",
        options={**_SUBSCRIBERS, "faults": ["reset"]},
    ),
    Mutant(
        id="xW27",
        what="a message leaves before its write is committed",
        module=_REPLICA,
        function="Replica._propose",
        old="effects.receipts = receipts",
        new="effects.receipts = receipts; self.host.publish(messages); messages = []",
        checks="MSG",
        options=_SUBSCRIBERS,
    ),
    Mutant(
        id="xW28",
        what="a transaction over several shards publishes nothing",
        module="quoit.node.services.coordinator",
        function="Coordinator._decided",
        old="self.commands.publish(running.borrowed.runner.published())",
        new="pass",
        checks="MSG",
        options=_SUBSCRIBERS,
    ),
    Mutant(
        id="xW29",
        what="only the node that got CONFIG SET sends keyspace notifications",
        module="quoit.node.services.notices",
        function="Notices.received",
        old="self._adopt(message)",
        new="self.chosen = message",
        checks="MSG",
        options={**_SUBSCRIBERS, "latency_us": 100, "jitter_us": 50},
    ),
    Mutant(
        id="xW33",
        what="a script that is undone publishes all the same",
        module="quoit.data.scripts.interpreter",
        function="Interpreter._reply",
        old="del messages[published:]",
        new="pass",
        checks="MSG",
        options=_SUBSCRIBERS,
    ),
    Mutant(
        id="xW34",
        what="the messages of a batch are sent twice",
        module="quoit.shard.batch",
        function="Runner.published",
        old="return messages",
        new="return messages * 2",
        checks="MSG",
        options=_SUBSCRIBERS,
    ),
    # Caches hear of changes.
    Mutant(
        id="xW30",
        what="caches are not emptied when the leader changes",
        module=_TRACKING,
        function="Tracking.tick",
        old="has_moved, self._has_moved = self._has_moved, False",
        new="has_moved = self._has_moved = False; self._leaders = changes",
        checks="node",
        scenario="committed-by-the-next-leader",
    ),
    Mutant(
        id="xW31",
        what="the name of a changed key overtakes the reply to its read",
        module="quoit.gateways.resp.outlet",
        function="Outlet.push",
        old="if not count:",
        new="if True:",
        checks="node",
        scenario="named-before-the-reply",
    ),
    Mutant(
        id="xW32",
        what="FLUSHALL and FLUSHDB tell no cache",
        module=_TRACKING,
        function="_keys",
        old="return None",
        new="return []",
        checks="node",
        options={**_ALONE, "cachers": 4, "safety_us": 8_000_000, "faults": []},
    ),
    Mutant(
        id="xW40",
        what="subscribers do not learn that a deposed leader has dropped their messages",
        module=_REPLICA,
        function="Replica.expire_batches",
        old="self.host.drop_messages(orphan.messages)",
        new="pass",
        checks="test",
        test="tests/unit/node/test_channels.py::"
        "test_subscribers_learn_that_a_deposed_leader_has_dropped_a_notification",
    ),
    Mutant(
        id="xW41",
        what="a transaction's messages vanish if the next leader has deleted its decision",
        module="quoit.node.services.coordinator",
        function="Coordinator._decided",
        old="reply in (UNKNOWN, running.reply)",
        new="reply == UNKNOWN",
        checks="test",
        test="tests/unit/node/test_channels.py::"
        "test_subscribers_learn_that_a_deposed_coordinator_has_dropped_a_message",
    ),
    Mutant(
        id="xW42",
        what="the reply to a blocked XREAD stays in a cache although its stream was named before",
        module="quoit.gateways.resp.caching",
        function="Caching.forget",
        old="self._blocked[key] = True",
        new="pass",
        checks="test",
        test="tests/unit/gateways/test_caching.py::"
        "test_a_stream_that_was_named_during_the_wait_is_named_again_after_the_reply",
    ),
    Mutant(
        id="xW45",
        what="a PUBLISH overtakes the messages that wait for this node's subscribers",
        module="quoit.node.services.channels",
        function="Channels.publish",
        old="if not self._queue:",
        new="if True:",
        checks="test",
        test="tests/unit/node/test_channels.py::"
        "test_a_message_neither_overtakes_those_that_wait_nor_reaches_a_later_subscriber",
    ),
    Mutant(
        id="xW46",
        what="an UNSUBSCRIBE overtakes the messages that wait for its client",
        module="quoit.gateways.resp.subscriptions",
        function="Subscriptions.holds",
        old="if command not in _ENDING:",
        new="if True:",
        checks="test",
        test="tests/unit/gateways/test_waiting_messages.py::"
        "test_a_subscription_ends_after_the_messages_that_were_published_before",
    ),
    Mutant(
        id="xW47",
        what="a node that hears of several changes at once overlooks that all keys have changed",
        module="quoit.node.services.tracking",
        function="Tracking._pass_on",
        old="self._forget(None)",
        new="pass",
        checks="test",
        test="tests/unit/node/test_tracking.py::"
        "test_the_changes_that_arrive_together_cost_each_client_one_message",
    ),
    Mutant(
        id="xW47b",
        what="the readers of a key do not hear of a peer's change before its next message",
        module="quoit.node.services.tracking",
        function="Tracking._pass_on",
        old="_notify(self._take_readers(keys))",
        new="self._again += self._take_readers(keys).items()",
        checks="test",
        test="tests/unit/node/test_tracking.py::"
        "test_a_client_hears_of_a_change_before_the_message_that_announces_it",
    ),
]
