"""CLIENT LIST shows which client leaves its output unread."""

from tests.unit.gateways.harness import Place


def test_omem_counts_the_messages_that_a_subscriber_has_not_read() -> None:
    place = Place()
    slow, other = place.client(), place.client()

    def omem() -> int:
        line = other.run("CLIENT", "LIST", "TYPE", "PUBSUB")
        return int(line.split(b" omem=")[1].split()[0])

    slow.run("SUBSCRIBE", "news")
    slow.transport.jammed = True
    for _ in range(3):
        other.run("PUBLISH", "news", b"x" * 100_000)
    unread = omem()
    slow.transport.unjam()
    assert unread == len(slow.taken()) > 300_000
    assert omem() == 0
