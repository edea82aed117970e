"""Changes of users have no receipts, so they must not run again after a lost reply."""

import asyncio

import pytest

import quoit
from quoit.client.simulated_lines import _Channel
from tests.client.plain import KINDS, Plain

pytestmark = pytest.mark.slow

CHANGES = [
    (("ACL SETUSER", "shop", "on"), "ACL DELUSER shop"),
    (("ACL", "DELUSER", "shop"), "ACL SETUSER shop on"),
    (("CONFIG SET", "requirepass", "old"), "ACL SETUSER default nopass"),
    (
        (b"config", b"set", b"ACL-pubsub-default", "allchannels"),
        "CONFIG SET acl-pubsub-default resetchannels",
    ),
]


@pytest.fixture(params=KINDS)
def db(request, cluster):
    """A client of either kind whose commands the nodes count."""
    cluster.add("shop", "")
    cluster.run(2)
    with asyncio.Runner() as runner:

        async def wait(awaitable):
            return await awaitable

        client = cluster.client()
        if request.param == "async":
            client = Plain(cluster.async_client(), lambda one: runner.run(wait(one)))
        client.ping()
        yield client
        if request.param == "async":
            client.aclose()


def lose_next_reply(cluster, monkeypatch, meanwhile):
    """Let another client send `meanwhile` instead. Returns a list that gets the record after that."""
    other, wait, records = cluster.line(), _Channel.wait, []

    def lossy(channel, seconds):
        data = wait(channel, seconds)
        if records:
            return data
        cluster.run(1)
        assert other(meanwhile) in (b"OK", 1)
        records.append(cluster.member(1).cluster.state)
        channel.pipe.closed = True
        return b""

    monkeypatch.setattr(_Channel, "wait", lossy)
    return records


@pytest.mark.parametrize("pipelined", [False, True])
@pytest.mark.parametrize(("change", "undo"), CHANGES)
def test_a_repeated_change_does_not_undo_a_later_one(
    cluster, db, monkeypatch, change, undo, pipelined
):
    records = lose_next_reply(cluster, monkeypatch, undo)
    with pytest.raises(quoit.OutcomeUnknown, match="ACL LIST"):
        if pipelined:
            db.pipeline(transaction=False).incr("n").execute_command(*change).execute()
        else:
            db.execute_command(*change)
    cluster.run(1)
    assert [cluster.member(1).cluster.state] == records
    assert db.incr("n") == 1 + pipelined
    assert db.execute_command(*change)


def test_a_question_about_users_is_sent_again(cluster, db, monkeypatch):
    lose_next_reply(cluster, monkeypatch, "ACL DELUSER shop")
    assert db.acl_users() == ["default"]


def test_no_write_runs_behind_a_change_that_was_not_repeated(cluster):
    cluster.add("shop", "")
    cluster.run(2)
    line = cluster.line()
    line.send("CLIENT ONCE 12345678 1 BATCH 2 AGAIN 2 0 QUIET", "ACL DELUSER shop", "SET secret 1")
    assert line.take().startswith("UNKNOWN this ")
    line.take()
    assert cluster.line()("GET secret") is None
