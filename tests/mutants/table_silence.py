"""The mutants of shared beats and silent shards. `Mutant` in patch.py explains the fields."""

from tests.mutants.patch import Mutant

__all__ = ["SILENCE_MUTANTS"]

_SILENCE = "quoit.quorum.silence"
_BEATS = "quoit.node.services.shared_beats"
_SCENARIO = "silent-shards"
_UNIT = "tests/unit/node/agreement/test_silent_shards.py::"

SILENCE_MUTANTS = [
    Mutant(
        id="xQuiet1",
        what="a follower that shares a beat votes although it still hears it",
        module=_SILENCE,
        function="catch_up",
        old="core.contact_us = max(core.contact_us, heard_us)",
        new="pass",
        checks="LEASE",
        scenario=_SCENARIO,
    ),
    Mutant(
        id="xQuiet2",
        what="the lease of a silent leader counts from the answers, not from the beat",
        module=_SILENCE,
        function="_count_answers",
        old="sent.append(answers.sent_us)",
        new="sent.append(answers.heard_us)",
        checks="LEASE",
        scenario=_SCENARIO,
    ),
    Mutant(
        id="xQuiet3",
        what="a silent leader takes its own clock for a quorum",
        module=_SILENCE,
        function="_count_answers",
        old="agreed_value(sent, quorum_size(len(voters)))",
        new="max(sent)",
        checks="LEASE",
        scenario=_SCENARIO,
    ),
    Mutant(
        id="xQuiet4",
        what="followers share the beats of a node that has stopped",
        module=_BEATS,
        function="SharedBeats.keep_time",
        old="if now_us < leader.beat.heard_us + timeout_us:",
        new="if True:",
        checks="LIVE",
        scenario=_SCENARIO,
    ),
    Mutant(
        id="xQuiet5",
        what="a node still answers for a follower that has voted for another leader",
        module=_BEATS,
        function="SharedBeats._answer",
        old=" or leader.beat.is_left",
        new="",
        checks="test",
        test=_UNIT + "test_a_follower_that_has_moved_on_extends_no_lease[raft]",
    ),
    Mutant(
        id="xQuiet6",
        what="a leader stays silent although an answer no longer names it",
        module=_BEATS,
        function="SharedBeats._take_answer",
        old="leadership not in sharing and",
        new="False and",
        checks="test",
        test=_UNIT + "test_a_follower_that_has_moved_on_extends_no_lease[raft]",
    ),
]
