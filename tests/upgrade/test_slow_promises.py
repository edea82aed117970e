"""With write-all, a follower that is still writing its promise says so with a BeatReply of ballot 0."""

import pytest

from tests.upgrade.releases import cluster_of


@pytest.mark.slow
def test_an_older_leader_ignores_the_reply_of_a_follower_that_still_writes_its_promise(
    old, new, monkeypatch
):
    cluster = cluster_of(
        {1: old, 2: new, 3: new}, consensus="paxos", quorum="all", way_back_us=1 << 50
    )
    cluster.pass_ms(500)
    cluster.lead(2)
    handlers, kind = old.part("paxos.paxos")._HANDLERS, old.part("paxos.messages").BeatReply
    handle, is_unchanged = handlers[kind], []

    def state(core, now_us):
        followers = [(one.round, one.voting, one.match_index) for one in core.progress.values()]
        return core.role, core.term, core.commit_index, core.lease_valid(now_us), followers

    def watched(core, sender, message, now_us):
        before = state(core, now_us)
        handle(core, sender, message, now_us)
        if not message.term:
            is_unchanged.append(state(core, now_us) == before)

    monkeypatch.setitem(handlers, kind, watched)
    cluster.held = {3}
    cluster.nodes[2].replicas[0].core.transfer(1, cluster.clock.now_us())
    cluster.pass_ms(900)
    cluster.held = set()
    cluster.pass_ms(900)
    cluster.settle()
    assert set(is_unchanged) == {True}
    cluster.lead(3)
    assert cluster.client(2).ask("INCR", "k") == b":1\r\n"
