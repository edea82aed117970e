"""The mutants of transactions over several shards. `Mutant` in patch.py explains the fields."""

from typing import Any

from tests.mutants.patch import Mutant

__all__ = ["TRANSACTION_MUTANTS"]

_COORDINATOR = "quoit.node.services.coordinator"
_PARTICIPANT = "quoit.node.services.participant"
_LOCKS = "quoit.shard.locks"

_BUSY: dict[str, Any] = {
    "safety_us": 6_000_000, "shards": 4, "clients": 2, "pipeliners": 0, "readers": 0, "collectors": 0,
    "transactors": 12, "think_us": 10_000, "large_values": 0.0, "limits_divisor": 1, "key_bytes": 0,
    "fault_gap_us": 250_000, "fault_length_us": 600_000, "latency_us": 1_000, "pending_commands_max": 10_000,
}  # fmt: skip
_CUTS = {**_BUSY, "faults": ["split", "oneway", "pair", "chase"]}
_KILLS = {**_BUSY, "faults": ["kill", "oust", "pair"]}
_PIPELINES = {
    **_BUSY, "faults": ["jitter"], "clients": 0, "pipeliners": 6, "transactors": 4, "keys": 4,
    "limits_divisor": 4096, "key_bytes": 800,
}  # fmt: skip
"""Pipelines and transactions use the same keys, and batches are small."""
_LOST_LOCK = (
    "tests/unit/node/test_spanning_locks.py"
    "::test_a_transaction_does_not_use_what_it_read_before_its_lock_was_lost"
)

_DEPOSED = "tests/unit/node/test_deposed_homes.py::test_a_deposed_home_"

TRANSACTION_MUTANTS = [
    Mutant(
        id="xT40",
        what="a home that has just stepped down gives a transaction an id of its successor",
        module=_COORDINATOR,
        function="Coordinator.begin",
        old=" or not replica.core.is_leader",
        new="",
        checks="test",
        test=_DEPOSED + "begins_no_transaction_with_an_id_of_its_successor",
    ),
    Mutant(
        id="xT41",
        what="a home that has just stepped down says that a transaction of its successor was aborted",
        module=_COORDINATOR,
        function="Coordinator._asked",
        old=" or not home.core.is_leader",
        new="",
        checks="test",
        test=_DEPOSED + "does_not_call_a_transaction_of_its_successor_aborted",
    ),
    Mutant(
        id="xT1",
        what="the client is answered when the decision is proposed, not when it is applied",
        module=_COORDINATOR,
        function="Coordinator._decide",
        old="running.phase = DECIDING",
        new="running.phase = DECIDING\n"
        "    self.commands.answer(home, running.item, running.reply)\n"
        "    running.item = None",
        checks="SER",
        options=_CUTS,
    ),
    Mutant(
        id="xT2a",
        what="a vote that does not come counts as yes",
        module=_COORDINATOR,
        function="Coordinator.tick",
        old="            self._try_again(name, running)\n",
        new="            (self._decide if running.phase == PREPARING else self._try_again)(name, running)\n",
        checks="SER",
        options=_CUTS,
    ),
    Mutant(
        id="xT2b",
        what="a participant votes yes when it proposes its intent, not when that is applied",
        module=_PARTICIPANT,
        function="Participant._prepare",
        old="        step = Change(",
        new="        self._vote(replica, peer, message.id, resp.OK)\n        step = Change(",
        checks="SER",
        options=_CUTS,
    ),
    Mutant(
        id="xT3",
        what="a participant that has waited for long aborts by itself",
        module=_PARTICIPANT,
        function="Participant._ask",
        old="self.links.send(home, COORDINATOR, Ask(shard, transaction))",
        new="self._abort(self.shards.serving[shard], transaction)",
        checks="SER",
        options=_CUTS,
    ),
    Mutant(
        id="xT4a",
        what="reads do not wait for intents",
        module=_LOCKS,
        function="Locks.blocks_read",
        old="return bool(self.intents) and",
        new="return False and",
        checks="SER",
        options=_BUSY | {"faults": ["jitter"]},
    ),
    Mutant(
        id="xT4b",
        what="a new leader does not lock the keys of intents",
        module=_LOCKS,
        function="Locks.applied",
        old="self._end_grant(transaction)\n            self._lock(transaction, decode_intent(record).keys)",
        new="led = transaction in self.grants\n"
        "            self._end_grant(transaction)\n"
        "            self._lock(transaction, decode_intent(record).keys if led else [])",
        checks="SER",
        options=_KILLS,
    ),
    Mutant(
        id="xT4c",
        what="locks end when COMMIT is proposed, not when it is applied",
        module=_PARTICIPANT,
        function="Participant._commit",
        old="        locks.ending[transaction] = None\n",
        new="        locks._unlock(transaction)\n",
        checks="SER",
        options=_BUSY | {"faults": ["jitter", "slow_disk"]},
    ),
    Mutant(
        id="xT5a",
        what="the coordinator gives up after it proposed the decision",
        module=_COORDINATOR,
        function="Coordinator.tick",
        old="running.phase in (DECIDING, PAUSING)",
        new="running.phase == PAUSING",
        checks="SER",
        options=_CUTS,
    ),
    Mutant(
        id="xT5b",
        what="a decision is forgotten before all participants have confirmed it",
        module=_COORDINATOR,
        function="Coordinator._forget",
        old="len(committed.confirmed) == len(others)",
        new="True",
        checks="SER",
        options=_KILLS,
    ),
    Mutant(
        id="xT6",
        what="a transaction with an unknown outcome runs again",
        module=_COORDINATOR,
        function="Coordinator._decided",
        old="self.commands.answer(name[0], item, reply)\n            return",
        new="self.commands.redispatch(name[0], item, item.args.until_us)\n            return",
        checks="SER",
        options=_CUTS | {"outcome_wait_us": 300_000},
    ),
    Mutant(
        id="xT7",
        what="an intent is stored although its grant has ended",
        module=_PARTICIPANT,
        function="Participant._prepare",
        old="term == replica.core.term and locks.use(message.id, number)",
        new="locks.use(message.id, number) or message.id not in locks.intents",
        checks="test",
        test=_LOST_LOCK,
    ),
    Mutant(
        id="xT8",
        what="a leader that is older than the transaction says that it was aborted",
        module=_COORDINATOR,
        function="Coordinator._asked",
        old=" or home.core.term < message.id[1]",
        new="",
        checks="test",
        test="tests/unit/node/test_deposed_homes.py::"
        "test_a_leader_that_has_not_heard_of_its_successor_answers_only_for_its_own_term",
    ),
    Mutant(
        id="xT9",
        what="a shard that was only read votes without an entry in its log",
        module=_PARTICIPANT,
        function="Participant._prepare",
        old="    if term == replica.core.term and locks.use(message.id, number):\n",
        new="    if not message.intent.items:\n"
        "        self._vote(replica, peer, message.id, resp.OK)\n"
        "    elif term == replica.core.term and locks.use(message.id, number):\n",
        checks="test",
        test=_LOST_LOCK,
    ),
    Mutant(
        id="xT10",
        what="grants that nobody uses never end",
        module=_PARTICIPANT,
        function="Participant.tick",
        old="now_us >= grant.since_us + _GRANT_US or self._is_over(transaction)",
        new="False",
        checks="EXPECT",
        scenario="locked-by-a-busy-coordinator",
    ),
    Mutant(
        id="xT11",
        what="a read over several shards looks only once",
        module="quoit.node.moment",
        function="_Read._answered",
        old="        self._collect()\n        self.ask(RECHECK)\n",
        new="        self._collect()\n        self._finish(self._run())\n",
        checks="SER",
        options=_BUSY | {"faults": ["jitter"]},
    ),
    Mutant(
        id="xT12",
        what="writes do not wait for the locks in the leader's memory",
        module=_LOCKS,
        function="Locks.admit",
        old="self._blocks(keys, write=item.spec.write)",
        new="self._blocks(keys, write=False)",
        checks="SER",
        options=_BUSY | {"faults": ["jitter"]},
    ),
    Mutant(
        id="xT13",
        what="commands that did not fit into a batch run after later ones of their connections",
        module=_LOCKS,
        function="Locks.put_back",
        old="self.waiting[:0] = [(now_us, item) for item in items]",
        new="self.waiting += [(now_us, item) for item in items]",
        checks="LIN",
        options=_PIPELINES,
    ),
    Mutant(
        id="xT14",
        what="a script finds nothing under a key that it did not name and that is in another shard",
        module="quoit.shard.borrowed",
        function="Borrowed._get",
        old="raise KeyElsewhere([key])",
        new="return None",
        checks="REPLY",
        options=_BUSY
        | {
            "faults": ["jitter"],
            "clients": 1,
            "transactors": 0,
            "commanders": 6,
            "think_us": 5_000,
        },
    ),
    Mutant(
        id="xT15",
        what="only one shard gets a change of the function libraries",
        module=_COORDINATOR,
        function="Coordinator._divide",
        old="if part.slots:",
        new="if part is parts[next(iter(parts))]:",
        checks="REPLY",
        options=_BUSY
        | {
            "faults": ["jitter"],
            "clients": 1,
            "transactors": 0,
            "commanders": 6,
            "think_us": 5_000,
        },
    ),
    Mutant(
        id="xSP1",
        what="later commands of a pipeline reach the target of a MOVE first",
        module="quoit.node.rerouting",
        function="may_spread",
        old="len(router.all_shards) == 1",
        new="True",
        checks="test",
        test="tests/unit/node/test_undeclared_keys.py::test_later_commands_wait_for_one_that_writes_to_another_database",
    ),
    Mutant(
        id="xSP2",
        what="a read trusts versions that it got during a split",
        module="quoit.node.moment",
        function="_Read._answered",
        old="self.map != self.dispatcher.router.changes",
        new="False",
        checks="test",
        test="tests/unit/node/test_spanning_merges.py::test_a_read_sees_one_moment_although_a_shard_splits_before_its_second_round",
    ),
    Mutant(
        id="xSP3",
        what="SCRIPT FLUSH overtakes a script of its own pipeline",
        module="quoit.node.fanout",
        function="begins_script",
        old='origin.spec.name == "SCRIPT"',
        new="False",
        checks="test",
        test="tests/unit/node/test_order_of_scripts.py::test_a_flush_does_not_overtake_a_script_that_waits_for_a_lock",
    ),
    Mutant(
        id="xSP4",
        what="a MULTI with SCRIPT FLUSH runs beside other commands of its pipeline",
        module="quoit.node.parking",
        function="starts_alone",
        old="flushes_scripts(router, item.args)",
        new="False",
        checks="test",
        test="tests/unit/node/test_order_of_scripts.py::test_a_later_script_does_not_overtake_a_flush_that_waits_for_a_lock",
    ),
    Mutant(
        id="xSP5",
        what="a command without keys overtakes one of its pipeline that waits for a lock",
        module="quoit.shard.locks",
        function="Locks.admit",
        old="blocked = item.origin.owner in claims.owners",
        new="blocked = False",
        checks="test",
        test="tests/unit/node/test_order_of_scripts.py::test_a_transaction_without_keys_stays_behind_a_command_that_waits_for_a_lock",
    ),
    Mutant(
        id="xSP6",
        what="a transaction may lock for so long that a repetition is committed well after UNKNOWN",
        module=_COORDINATOR,
        function="Coordinator.tick",
        old="running.since_us + _GIVE_UP_US",
        new="running.since_us + 3 * _GIVE_UP_US",
        checks="test",
        test="tests/unit/node/test_spanning_far.py::test_a_repetition_is_not_committed_long_after_its_reply",
    ),
    Mutant(
        id="xSP7",
        what="the end of its time lets a blocking pop go on that was unblocked",
        module="quoit.node.services.waiting",
        function="Waiting.end",
        old="is_due and not wait.owner.given_up",
        new="is_due",
        checks="test",
        test="tests/unit/node/test_spanning_far.py::test_a_blocking_pop_that_is_unblocked_while_it_locks_takes_nothing",
    ),
    Mutant(
        id="xSP8",
        what="a repetition is told that it changed nothing while its original can still be decided",
        module=_COORDINATOR,
        function="Coordinator._lock_next",
        old="shard, part = list(running.parts.items())[running.locked]",
        new="if self._answer_repeated(name, running): return\n"
        "    shard, part = list(running.parts.items())[running.locked]",
        checks="test",
        test="tests/unit/node/test_spanning_far.py::test_a_repetition_waits_for_the_locks_of_an_original_that_may_still_take_something",
    ),
]
