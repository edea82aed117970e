"""CLIENT KILL stops the part of a pipeline that still waits on the node."""

from tests.unit.gateways.harness import encode
from tests.unit.gateways.test_gone_while_blocked import Host
from tests.unit.node.harness import Cluster


def killed_during(commands: bytes, host: Host) -> None:
    client = host.client()
    number = int(client.run("CLIENT", "ID")[1:])
    client.send(commands)
    host.client().send(encode("CLIENT", "KILL", "ID", number))
    assert client.transport.closed
    client.lost()
    host.turn()
    assert host.cluster.idle()


def test_the_waiting_writes_of_a_killed_client_do_not_run() -> None:
    host = Host(Cluster(size=1, shards=2))
    killed_during(b"".join(encode("MSET", "a", n, "b", n) for n in range(9)), host)
    other = host.client()
    assert other.run("GET", "a") == other.run("GET", "b") in (b"$-1\r\n", b"$1\r\n0\r\n")


def test_the_running_transaction_of_a_killed_client_publishes_its_message() -> None:
    host = Host(Cluster(size=1, shards=2))
    subscriber = host.client()
    subscriber.run("SUBSCRIBE", "news")
    commands = ["MULTI", "MSET a 1 b 1", "PUBLISH news done", "EXEC"]
    killed_during(b"".join(encode(*one.split()) for one in commands), host)
    assert host.client().run("EXISTS", "a", "b") == b":2\r\n"
    assert b"done" in b"".join(subscriber.transport.writes)
