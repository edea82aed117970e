"""Checks that observers have no say, and that they follow every shard in the end.

The watcher's check QUORUM finds an entry that was committed without a quorum of the voters. Together with
`check_members`, it proves that no observer was counted.
"""

from collections.abc import Container, Mapping
from typing import Any

from quoit.cluster.state import HOLDERS, ClusterState
from quoit.paxos.messages import Ask, AskReply, Prepare, Promise
from quoit.quorum.healing import QUESTION
from quoit.quorum.members import Members
from quoit.raft.messages import PreVote, PreVoteReply, RequestVote, RequestVoteReply

__all__ = ["check_following", "check_members", "check_message"]

_OF_ELECTIONS = (
    PreVote, PreVoteReply, RequestVote, RequestVoteReply, Ask, AskReply, Prepare, Promise,
)  # fmt: skip


def check_message(observers: Container[int], sender: int, shard: int, message: Any) -> str:
    """What is wrong if an observer takes part in an election, or "". A damaged one may ask for terms."""
    is_question = isinstance(message, PreVote | Ask) and message.term == QUESTION
    if sender in observers and isinstance(message, _OF_ELECTIONS) and not is_question:
        return f"observer {sender} sends {type(message).__name__} in an election of shard {shard}"
    return ""


def check_members(observers: Container[int], shard: int, members: Members) -> str:
    """What is wrong if an observer is a voter or may become one, or ""."""
    for node in (*members.voters, *members.learners):
        if node in observers:
            return f"observer {node} is a voter or a learner of shard {shard}: {members}"
    return ""


def check_following(
    state: ClusterState, applied: Mapping[int, Mapping[int, int]], commits: Mapping[int, int]
) -> str:
    """What is wrong if an observer that should follow has not applied these indexes, or "".

    applied  observer that runs -> shard -> the index up to which its replica has the data
    commits  shard -> an index that is committed
    """
    for node, replicas in applied.items():
        record = state.node(node)
        if record is None or record.state not in HOLDERS:
            continue
        for shard, index in commits.items():
            if shard not in replicas and not state.has_ended(shard):
                return f"observer {node} has no replica of shard {shard}"
            if replicas.get(shard, index) < index:
                return f"observer {node} has applied {replicas[shard]} of {index} entries of shard {shard}"
    return ""
