"""The logs tell an operator to replace a refused node only if `auto_join` does not do it."""

import asyncio
import re
from pathlib import Path
from unittest.mock import MagicMock

import msgspec
import pytest
from structlog.testing import capture_logs

from quoit.cli import process
from quoit.cli.cluster import LocalCluster
from quoit.cli.config import ServeConfig
from quoit.cli.refusal import laid_out
from quoit.cluster.fields import NODE_ID_MAX
from quoit.cluster.record import ClusterRecord
from quoit.cluster.state import REMOVED, ClusterState, NodeRecord
from quoit.node.rollback_guard import RollbackGuard, Standing
from quoit.runtime.disk import RealDisk
from quoit.runtime.record_file import write_record
from quoit.storage.peer_marks import PeerMark, PeerMarks, write_peer_marks
from quoit.wire.handshake import HELLO_BYTES_MAX, Welcome
from tests.known_limits import beyond
from tests.unit.runtime.test_driver import options

_GUARD = RollbackGuard(Standing(1, 1, 0), {2: PeerMark(2, 2, 9)})
EMPTIED = _GUARD.refusal(2, Standing(3, 3, 0))
OLDER = _GUARD.refusal(2, Standing(2, 3, 5))
_RECORD = ClusterState(nodes=(NodeRecord(id=2, name="n2", state=REMOVED),))
GONE = ClusterRecord.refuses(MagicMock(state=_RECORD), 2)


def reason_after(refusal: str, directory: Path, *, auto_join: bool = True) -> str:
    """What the event `node_failed` says. The last message of the process must say the same."""
    write_peer_marks(RealDisk(str(directory)), PeerMarks(refused=refusal))
    settings = ServeConfig(data_dir=str(directory), auto_join=auto_join)

    async def fail() -> str:
        node = process._Process(options(directory), settings, {}, MagicMock())
        node._end = node.driver.connections = node.driver.upkeep = MagicMock()
        node.driver.directory = MagicMock(named=str)
        node.driver.runner = MagicMock(ended=False)
        node.driver._directory_watch = MagicMock(has_lost_log=lambda: False)
        node.driver.failed = asyncio.Future()
        node.driver.fail(f"refused by node 1: {refusal}")
        node._end_if_failed()
        return node._end.call_args.args[0]

    with capture_logs() as logs:
        last = asyncio.run(fail())
    (reason,) = (line["reason"] for line in logs if line["event"] == "node_failed")
    assert last == f"the node stopped itself: {reason}"
    return reason


@pytest.mark.parametrize(
    ("refusal", "cause"),
    [
        (EMPTIED, "node 2's data directory was emptied or replaced"),
        (GONE, "node 2 (n2) was removed from the cluster"),
    ],
    ids=["emptied", "removed"],
)
def test_a_node_that_joins_again_recommends_no_commands(
    tmp_path: Path, refusal: str, cause: str
) -> None:
    reason = reason_after(refusal, tmp_path)
    assert reason.startswith(f"refused by node 1: {cause}. This node now joins again by itself")
    assert "--join" not in reason and "quoit node" not in reason


@pytest.mark.parametrize("refusal", [OLDER, GONE], ids=["older", "removed"])
def test_a_node_that_keeps_its_data_does_not_promise_to_join(tmp_path: Path, refusal: str) -> None:
    write_record(RealDisk(str(tmp_path)), _RECORD)
    assert reason_after(refusal, tmp_path).endswith(refusal)


@pytest.mark.parametrize(
    "refusal", [GONE, beyond("the guard knows only numbers", OLDER)], ids=["removed", "older"]
)
def test_a_refusal_calls_the_node_by_its_name(tmp_path: Path, refusal: str) -> None:
    """docs/how-to/run-a-cluster.md states this limit."""
    write_record(RealDisk(str(tmp_path)), _RECORD)
    assert re.search(r"\bn2\b", laid_out(reason_after(refusal, tmp_path)))


def test_without_the_setting_the_advice_stays(tmp_path: Path) -> None:
    assert reason_after(EMPTIED, tmp_path, auto_join=False).endswith(EMPTIED)


def test_a_node_stops_although_it_cannot_read_its_directory(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("quoit.cli.auto_join.read_peer_marks", MagicMock(side_effect=OSError))
    assert reason_after(EMPTIED, tmp_path).endswith(EMPTIED)


def test_the_peers_name_both_ways_because_they_do_not_know_the_setting() -> None:
    assert "auto_join" in EMPTIED and "quoit serve --join" in EMPTIED


def test_the_longest_refusal_fits_into_the_handshake() -> None:
    most = 2**64 - 1
    guard = RollbackGuard(Standing(1, 1, 0), {NODE_ID_MAX: PeerMark(2, 2, most)})
    refusal = guard.refusal(NODE_ID_MAX, Standing(2, 3, most - 1))
    welcome = Welcome(bytes(64), bytes(64), (most, most, most), refusal, 2**32 - 1)
    assert refusal and len(msgspec.msgpack.encode(welcome)) < HELLO_BYTES_MAX


@pytest.mark.parametrize("refusal", [EMPTIED, GONE], ids=["emptied", "removed"])
def test_the_advice_says_what_keeps_the_same_machine_from_joining(refusal: str) -> None:
    assert "empty it again" in refusal and "remove node_id and peers" in refusal


@pytest.mark.parametrize("context", ["refused by node 1", "the cluster refused this node"])
@pytest.mark.parametrize("refusal", [EMPTIED, OLDER], ids=["emptied", "older"])
def test_a_refusal_is_laid_out_in_short_lines_with_all_its_commands(
    context: str, refusal: str
) -> None:
    text = laid_out(f"{context}: {refusal}")
    first, *rest = text.splitlines()
    assert first.startswith(f"{context}: node 2's data directory was") and len(first) < 100
    assert rest and all(line.startswith("  ") and len(line) < 100 for line in rest)
    assert set(re.findall(r"`(.*?)`", text)) >= set(re.findall(r"quoit [^;,)]+", refusal))
    assert ("had reached record 9" in text) is (refusal == OLDER)


@pytest.mark.parametrize("refusal", [EMPTIED, OLDER], ids=["emptied", "older"])
def test_the_right_directory_is_suggested_before_a_replacement(refusal: str) -> None:
    text = laid_out(f"refused by node 1: {refusal}")
    assert text.index("start it with that one") < text.index("replace it")


def test_the_steps_of_a_replacement_mention_the_token() -> None:
    step = "If ANY_NODE is on another machine, get a token there with `quoit node token`."
    assert step in laid_out(f"refused by node 1: {OLDER}")


def test_a_doubt_about_the_refusing_node_comes_before_the_steps() -> None:
    text = laid_out(f"refused by node 4: {OLDER}. But this node has never heard of node 4")
    assert text.index("never heard of node 4.") < text.index("replace it")


def test_other_messages_keep_their_form() -> None:
    assert laid_out(f"refused by node 1: {GONE}") == f"refused by node 1: {GONE}"


def test_a_local_cluster_repeats_all_lines_of_the_last_message(tmp_path: Path) -> None:
    text = "the cause\n  A step.\n    Its details."
    (tmp_path / "log.txt").write_text(f'quoit: earlier\n  more\nquoit: {text}\n{{"event": "x"}}\n')
    assert LocalCluster(tmp_path)._last_words({"data": str(tmp_path)}) == text


@pytest.mark.parametrize("refusal", [EMPTIED, OLDER], ids=["emptied", "older"])
def test_a_local_cluster_names_its_own_command_for_a_replacement(
    refusal: str, tmp_path: Path
) -> None:
    logged = laid_out(f"refused by node 1: {refusal}")
    (tmp_path / "log.txt").write_text(f"quoit: {logged}\n")
    text = LocalCluster(tmp_path)._last_words({"data": str(tmp_path)})
    assert re.findall(r"(?m)^    (\d)\. Run `(.*?)`", text) == [
        ("1", "quoit settings rebalance off"),
        ("2", f"quoit local add --dir {tmp_path}"),
        ("3", "quoit node decommission 2"),
    ]
    assert "quoit serve" not in text and "auto_join" not in text
    assert text.startswith(logged.partition("replace it.")[0])
    assert text.endswith(logged.partition("rebalance on`.")[2])
