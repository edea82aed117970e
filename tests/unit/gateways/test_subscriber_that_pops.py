"""With RESP3, one connection can subscribe and wait for a job. A lost message ends that connection."""

import pytest

from quoit.gateways.resp.gateway import RespGateway, RespSettings
from tests.unit.gateways.crowd import Host, Visitor
from tests.unit.node.harness import Client, Cluster


def test_a_subscriber_gets_its_job_but_no_further_message_before_it_is_disconnected():
    cluster = Cluster()
    if cluster.leader() == 1:
        cluster.move_leader()
    leader, host, gateway = cluster.leader(), Host(cluster), RespGateway(RespSettings())
    gateway.events.later = gateway.room.later = host.later
    host._adopt(gateway)
    worker, broken = Visitor(host, gateway), []

    def run(ticks):
        for _ in range(ticks):
            worker.arrive()
            for _ in range(4):
                host.step()
            host.tick()

    def lose_the_reply_and_a_message(source, target, frame):
        if broken or target != 1 or not any(b"the job" in reply for _, reply in frame.replies):
            return frame
        broken.append(frame)
        cluster.nodes[leader].on_peer(1, False)
        cluster.members[leader].channels.publish(b"cnews", b"lost")
        cluster.nodes[leader].on_peer(1, True)
        cluster.members[leader].channels.publish(b"cnews", b"after the gap")
        return None

    for command in ("SUBSCRIBE news", "BLPOP jobs 0"):
        worker.send(command)
        run(5)
    Client(cluster, leader).send("RPUSH", "jobs", "the job")
    cluster.edit = lose_the_reply_and_a_message
    run(100)
    assert broken and worker.closing
    assert b"the job" in worker.got and b"after the gap" not in worker.got


def _subscribers(count):
    host, gateway = Host(Cluster(size=1)), RespGateway(RespSettings())
    host._adopt(gateway)
    subscribers = [Visitor(host, gateway) for _ in range(count)]
    for one in subscribers:
        one.send("SUBSCRIBE news")
        one.arrive()
        host.step()
        assert b"subscribe" in one.got
    return host, subscribers


def test_a_lost_message_searches_the_waiting_replies_once_for_all_subscribers(monkeypatch):
    """Thousands of subscribers times thousands of replies would hold up the node for seconds."""
    host, subscribers = _subscribers(5)
    searches = []
    monkeypatch.setattr(type(host.commands), "deliver_now", lambda _, found: searches.append(found))
    host.member.channels.drop([(b"cnews", b"lost")])
    host.step()
    assert all(one.closing for one in subscribers)
    assert len(searches) == 1


@pytest.mark.parametrize("line", ["UNSUBSCRIBE", "QUIT", "PING"])
def test_no_reply_lets_a_subscriber_believe_that_it_has_had_a_lost_message(line):
    host, [subscriber] = _subscribers(1)
    subscriber.got.clear()
    host.member.channels.drop([(b"cnews", b"lost")])
    subscriber.send(line)
    subscriber.arrive()
    host.step()
    assert subscriber.closing and not subscriber.got
