"""The client inspects the frames of exceptions. Generated code may have None as the name of its module."""

from collections.abc import Iterator

import pytest
import redis

import quoit
from tests.client.fake import HANG_UP, FakeNode


@pytest.fixture
def node() -> Iterator[FakeNode]:
    """A node that recognizes repeated writes, and hangs up on the first command."""
    node = FakeNode(HANG_UP)
    node.once = b":1\r\n"
    yield node
    node.close()


def test_a_write_in_an_except_clause_without_a_module_is_repeated(node: FakeNode) -> None:
    code = "try:\n    raise LookupError\nexcept LookupError:\n    db.set('key', 1)"
    with quoit.connect(f"redis://{node.address}") as db:
        exec(code, {"__name__": None, "db": db})
    assert node.names == [b"SET", b"SET"]


def test_a_failed_login_without_a_module_leaves_a_write_in_doubt(node: FakeNode) -> None:
    class Provider(redis.CredentialProvider):
        def get_credentials(self) -> tuple[str]:
            if node.asked:
                exec("raise LookupError", {"__name__": None})
            return ("sesame",)

    db = quoit.connect(f"redis://{node.address}", credential_provider=Provider())
    with db, pytest.raises(quoit.OutcomeUnknown):
        db.set("key", 1)
