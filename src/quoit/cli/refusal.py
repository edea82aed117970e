"""Lays out the refusal of a node's data directory for the operator.

A peer sends that refusal as one paragraph (node/rollback_guard.py). It has to fit into the handshake, and the
node keeps it on its disk, so it may come from any release. The node's log has it as it came."""

import re

__all__ = ["for_local_cluster", "laid_out"]

_REFUSAL = re.compile(
    r"(?P<context>.*): (?P<cause>node (?P<node>\d+)'s data directory .*?)\. It may have lost writes "
    r".*\(quoit backup restore\)(?:\. (?P<doubt>.*))?"
)
_ADVICE = """\
It may have lost writes that it acknowledged. Do not start it again with this directory.
If its real directory still exists, as on a disk that is not mounted, start it with that one.
If not, and a majority of the nodes have their data, replace it.
  With auto_join, just start it with an empty directory. Otherwise:
  1. Run `quoit settings rebalance off`.
  2. Remove node_id and peers from its settings; set its ports and zone there instead.
  3. Run `quoit serve --join ANY_NODE` with an empty directory.
     If ANY_NODE is on another machine, get a token there with `quoit node token`.
     If a refused start filled an empty directory, empty it again.
  4. Run `quoit node decommission {node}` and `quoit settings rebalance on`.
Without such a majority, bring back a lost disk, or begin a new cluster from the
  remaining data (`quoit rescue`) or from a backup (`quoit backup restore`)."""
_STEPS_OF_SERVE = re.compile(r"With auto_join, just start it .*?\n    4\. ", re.DOTALL)


def laid_out(message: str) -> str:
    """`message` with its cause on the first line and the steps on indented lines below, if it is such a
    refusal. Any other message is returned as it is."""
    found = _REFUSAL.fullmatch(message)
    if found is None:
        return message
    cause, _, evidence = found["cause"].partition(": ")
    lines = [f"{found['context']}: {cause}."]
    if evidence:
        lines.append(f"{evidence[0].upper()}{evidence[1:]}.")
    if found["doubt"]:  # The operator must read this before following any step.
        lines += re.split(r"(?<=\.) ", f"{found['doubt']}.")
    return "\n  ".join([*lines, *_ADVICE.format(node=found["node"]).splitlines()])


def for_local_cluster(message: str, add: str) -> str:
    """A result of `laid_out` with the steps for a node of `quoit local`, whose user has no settings to edit.
    `add` is the command that adds a node. Any other message is returned as it is."""
    steps = f"1. Run `quoit settings rebalance off`.\n    2. Run `{add}`.\n    3. "
    return _STEPS_OF_SERVE.sub(lambda _: steps, message)
