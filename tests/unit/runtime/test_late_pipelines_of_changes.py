"""The changes of users in a pipeline wait for the cluster's record one after another. So during an outage,
the last one can begin long after its client has given up."""

import pytest

from quoit.cluster.record import UNKNOWN, Proposal
from quoit.cluster.users import AclChange
from quoit.runtime.descriptors import hung_up
from quoit.runtime.pulse import ABSENT_US
from tests.unit.runtime.test_driver import OK, run, until
from tests.unit.runtime.test_late_changes import SlowNode

pytestmark = pytest.mark.slow

_WAIT_US = 4_000_000
_MANY = ABSENT_US // _WAIT_US + 1
_FAILS = b"ACL SETUSER other on\r\n"
_LATE = b"ACL SETUSER shop on\r\n"


@pytest.fixture
def node(tmp_path, monkeypatch):
    node = SlowNode(tmp_path, monkeypatch)
    node.disk_answers.set()
    return node


async def _outage(node, failures, rest, *, hangs_up=False, unread=b""):
    """Send changes that wait for the record in vain, and `rest` behind them. Then the record is back.
    `unread` is sent when the node has stopped reading."""
    users, waiting = node.driver.member.users, []
    catch_up, users.catch_up = users.catch_up, waiting.append
    reader, writer = await node.send(_FAILS * failures + rest)
    await until(lambda: waiting)
    writer.write(unread)
    if hangs_up:
        (client,) = node.gateway.clients.values()
        writer.write_eof()
        await until(lambda: hung_up([client.descriptor()]))
    for left in reversed(range(failures)):
        await until(lambda: waiting)
        node.wait_long(_WAIT_US)
        if not left:
            users.catch_up = catch_up
        waiting.pop()(UNKNOWN)
        node.driver.kick()
        assert (await reader.readline()).startswith(b"-CLUSTERDOWN")
    return reader, writer


@pytest.mark.parametrize(("failures", "hangs_up"), [(2, True), (_MANY, False)])
def test_the_wait_behind_failed_changes_counts(node, failures, hangs_up):
    async def main():
        async with node.serving():
            reader, _ = await _outage(node, failures, _LATE * 2, hangs_up=hangs_up)
            assert (await reader.readline()).startswith(b"-ERR this node took too long")
            assert await reader.readline() == b""
            assert not node.driver.member.users.all

    run(main)


@pytest.mark.parametrize("passes", [0, 1])
@pytest.mark.parametrize("error", [b"-BUSY ", b"-DISKFULL ", b"-NOTYET "])
def test_the_wait_counts_whatever_the_record_has_answered(node, error, passes):
    """A change makes two proposals, of which so many pass."""

    async def main():
        async with node.serving():
            cluster, proposals = node.driver.member.cluster, []
            propose = cluster.propose

            def fail_once(change, done):
                if isinstance(change, AclChange):
                    proposals.append(Proposal(cluster, done))
                    if len(proposals) == passes + 1:
                        return proposals[-1]
                return propose(change, done)

            cluster.propose = fail_once
            reader, _ = await node.send(_FAILS + _LATE)
            await until(lambda: len(proposals) > passes)
            node.wait_long(ABSENT_US)
            proposals[-1].deliver(0, error + b"try again\r\n")
            node.driver.kick()
            assert (await reader.readline()).endswith(b"try again\r\n")
            assert (await reader.readline()).startswith(b"-ERR this node took too long")
            assert not node.driver.member.users.all

    run(main)


def test_a_pipeline_goes_on_after_a_short_outage_however_long_it_takes(node):
    async def main():
        async with node.serving():
            users = node.driver.member.users
            catch_up = users.catch_up
            users.catch_up = lambda done: (node.wait_long(ABSENT_US // 2), catch_up(done))
            reader, _ = await _outage(node, 2, _LATE * 3)
            assert [await reader.readline() for _ in range(3)] == [OK] * 3

    run(main)


def test_a_change_that_is_sent_after_the_failures_is_new(node):
    async def main():
        async with node.serving():
            reader, writer = await _outage(node, _MANY, b"")
            writer.write(_LATE)
            assert await reader.readline() == OK

    run(main)


@pytest.mark.xfail(
    strict=True, raises=AssertionError, reason="a write behind failed changes of users runs late"
)
def test_no_write_runs_long_after_its_client_has_hung_up(node):
    async def main():
        async with node.serving():
            reader, _ = await _outage(node, 2, b"SET k old\r\n", hangs_up=True)
            assert await reader.readline() != OK

    run(main)


@pytest.mark.xfail(
    strict=True,
    raises=AssertionError,
    reason="the wait counts only from when the node reads a change",
)
def test_the_wait_of_a_change_that_the_node_has_not_read_counts(node):
    async def main():
        async with node.serving():
            reader, _ = await _outage(node, _MANY, b"", unread=_LATE)
            assert await reader.readline() != OK

    run(main)


@pytest.mark.xfail(
    strict=True,
    raises=AssertionError,
    reason="the wait behind a change that succeeds does not count",
)
def test_the_wait_behind_a_change_that_a_silent_node_holds_up_counts(node):
    async def main():
        async with node.serving():
            users = node.driver.member.users
            users.received = lambda *_: None  # No node confirms a change.
            _, writer = await node.send(_FAILS + _LATE)
            await until(lambda: any(one.missing for one in users.changes))
            (client,) = node.gateway.clients.values()
            writer.close()
            await until(lambda: hung_up([client.descriptor()]))
            node.wait_long()
            await until(
                lambda: (
                    "shop" in users.all
                    or (client.session.closed and not node.gateway.access.changing)
                )
            )
            assert "shop" not in users.all

    run(main)
